//! Scans all jobs after a change to another node.
//!
//! The scan sends a node that has returned the state of all jobs and ends that the two share. It also removes a
//! forgotten node from the jobs' holders, and finds the jobs that lack replicas.
//!
//! A scan visits every slot of the job table once, in bounded batches that `pace.rs` times. An
//! event during a scan starts another scan after it.
//!
//! Jobs refer to nodes by their rows in the node table, so a row can be freed only after a scan has found no
//! reference to it. `lifecycle.rs` reports the changes.

use super::pace::{self, Batch, Pace};
use crate::bus::{Counts, Message};
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::replication::ends::collect;
use crate::engine::replication::{Replicator, ownership, rc1, send};
use crate::engine::runtime::{Bulk, JobIndex};
use crate::engine::store::{Job, JobFlags, JobScan, Phase, Store};
use crate::types::{Ctime, Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// The events that one scan handles.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct NodeEvents {
    /// The nodes that answer again.
    back: NodeSet,
    /// The nodes that were removed from the cluster.
    forgotten: NodeSet,
    /// The nodes that are suspected or have failed, so that their replicas do not count.
    failed: NodeSet,
    /// The nodes that have lost records, and have asked which jobs they should hold (`recovery.rs`).
    lost: NodeSet,
    /// The fan-outs that some nodes may have missed.
    fan_outs: Option<UncertainFanOuts>,
}

/// The nodes that may lack the jobs which topics have fanned out into, and the range of those jobs' creation times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct UncertainFanOuts {
    nodes: NodeSet,
    oldest: Ctime,
    newest: Ctime,
}

impl NodeEvents {
    const NONE: NodeEvents = NodeEvents {
        back: NodeSet::EMPTY,
        forgotten: NodeSet::EMPTY,
        failed: NodeSet::EMPTY,
        lost: NodeSet::EMPTY,
        fan_outs: None,
    };

    /// Returns the holders that must be asked whether they have this job, because it may stem from an uncertain
    /// fan-out.
    fn holders_to_verify(self, job: &Job) -> NodeSet {
        self.fan_outs
            .filter(|uncertain| {
                (uncertain.oldest..=uncertain.newest).contains(&job.ctime) && job.phase != Phase::Ended
            })
            .map_or(NodeSet::EMPTY, |uncertain| uncertain.nodes.intersection(job.holders()))
    }

    /// Returns the nodes all of whose jobs the scan handles.
    fn nodes(self) -> NodeSet {
        self.back.union(self.forgotten).union(self.failed).union(self.lost)
    }
}

/// The progress of the running scan, and the events for the next.
#[derive(Debug, Default)]
pub(crate) struct Resync {
    /// The events of the running scan, if there is one.
    running: Option<NodeEvents>,
    scan: JobScan,
    /// The events of the next scan.
    next: NodeEvents,
    /// When the work continues, if there is any.
    continue_at: Option<UnixMillis>,
    pace: Pace,
    /// The nodes that were pinged after the last batch. Reports are not confirmed, but a PONG shows that they were read.
    pinged: NodeSet,
}

/// How long uncertain fan-outs are collected, so that one scan checks many.
const FAN_OUT_CHECK_DELAY: Millis = Millis(200);
/// The longest time that a handshake takes after a MEET.
const HANDSHAKE_TIME: Millis = Millis(500);

impl Resync {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.continue_at
    }

    /// Whether a scan is running or planned because of a change to a node.
    pub(in crate::engine::replication) fn follows_node_change(&self) -> bool {
        self.running.into_iter().chain([self.next]).any(|events| !events.nodes().is_empty())
    }
}

impl Replicator {
    /// Schedules a scan that sends a returning member what it may have missed.
    pub(in crate::engine::replication) fn peer_is_back(&mut self, store: &mut Store, node: NodeIndex) {
        self.resync.next.back.insert(node);
        self.begin_resync(store);
        self.retry_replication_now(store);
    }

    /// Like `peer_is_back`, for a member that has sent MEET. It had forgotten this node, and has ignored its messages
    /// meanwhile.
    pub(in crate::engine::replication) fn member_meets_again(&mut self, store: &mut Store, node: NodeIndex) {
        self.resync.next.back.insert(node);
        // The member keeps ignoring this node until its handshake is complete.
        let at = *self.resync.continue_at.get_or_insert(store.now + HANDSHAKE_TIME);
        store.agenda.work_by(at);
    }

    /// Schedules a scan that removes a forgotten member from all jobs. Its replicas do not count, and it will confirm
    /// nothing.
    pub(in crate::engine::replication) fn peer_is_forgotten(&mut self, store: &mut Store, node: NodeIndex) {
        self.resync.next.forgotten.insert(node);
        self.begin_resync(store);
    }

    /// Schedules a scan for the jobs of a suspected or failed member, whose replicas do not count. Repair needs no
    /// majority, since a surplus replica is harmless.
    pub(in crate::engine::replication) fn peer_has_failed(&mut self, store: &mut Store, node: NodeIndex) {
        self.resync.next.failed.insert(node);
        self.begin_resync(store);
    }

    /// Schedules a scan that reports to a member all jobs that it should hold.
    pub(super) fn peer_has_lost_records(&mut self, store: &mut Store, node: NodeIndex) {
        self.resync.next.lost.insert(node);
        self.begin_resync(store);
    }

    /// Schedules a check that `node` has the jobs into which a topic job has fanned out, since it may have lacked the
    /// topic job. Those jobs have the topic job's creation time, `created`.
    pub(crate) fn check_fan_out(&mut self, store: &mut Store, node: NodeIndex, created: Ctime) {
        let none = UncertainFanOuts { nodes: NodeSet::EMPTY, oldest: created, newest: created };
        let uncertain = self.resync.next.fan_outs.get_or_insert(none);
        uncertain.nodes.insert(node);
        uncertain.oldest = uncertain.oldest.min(created);
        uncertain.newest = uncertain.newest.max(created);
        let at = *self.resync.continue_at.get_or_insert(store.now + FAN_OUT_CHECK_DELAY);
        store.agenda.work_by(at);
    }

    /// Makes the next scan start now, unless work is already planned.
    fn begin_resync(&mut self, store: &mut Store) {
        if self.resync.continue_at.is_none() {
            self.resync.continue_at = Some(store.now);
            store.agenda.work_by(store.now);
        }
    }

    /// Continues the running scan, or begins the next, if that is due.
    pub(in crate::engine::replication) fn continue_resync(&mut self, local: &mut Local, out: &mut Effects) {
        if local.nodes.references.take_due_check(local.store.now) {
            local.nodes.ask_about_non_members(out);
            self.begin_resync(&mut local.store);
        }
        if self.resync.continue_at.is_none_or(|at| at > local.store.now)
            || !local.rt.windows.is_open(Bulk::Resync)
        {
            return;
        }
        let is_received = self
            .resync
            .pinged
            .intersection(local.nodes.members())
            .iter()
            .all(|node| local.nodes.ping_late_at(node).is_none());
        if let Some(at) = self.resync.pace.wait(&local.store, is_received) {
            self.resync.continue_at = Some(at);
            return;
        }
        let events = match self.resync.running {
            Some(events) => events,
            None => self.begin_scan(local),
        };
        self.scan_batch(local, events, out);
        let busy = self.resync.running.is_some() || self.resync.next != NodeEvents::NONE;
        self.resync.continue_at = busy.then_some(local.store.now);
    }

    /// Starts a scan for the events that have been collected, and returns them.
    fn begin_scan(&mut self, local: &mut Local) -> NodeEvents {
        let events = std::mem::take(&mut self.resync.next);
        self.resync.running = Some(events);
        self.resync.scan = JobScan::START;
        local.nodes.references.begin_pass(events.forgotten);
        events
    }

    /// Handles the next batch of jobs.
    fn scan_batch(&mut self, local: &mut Local, events: NodeEvents, out: &mut Effects) {
        let (nodes, slots, mut referred) =
            (events.nodes(), local.store.agenda.scan_slots.take(), NodeSet::EMPTY);
        let (mut scan, batch_size) = (self.resync.scan, pace::batch_size(&local.store));
        let batch = Batch::collect(&local.store, &mut scan, slots, batch_size, |job| {
            let named = job.named_nodes();
            referred = referred.union(named);
            // A job that was added while nodes were away may have too few replicas, which a returning node can take.
            let lacks_replicas = !events.back.is_empty() && super::needs_repair(local, job);
            !named.intersection(nodes).is_empty()
                || lacks_replicas
                || job.is_ack_placeholder() && !nodes.is_empty()
                || !events.holders_to_verify(job).is_empty()
        });
        self.resync.scan = scan;
        local.rt.windows.count(Bulk::Resync, batch.bytes);
        local.nodes.references.note(referred);
        for index in &batch.jobs {
            resync_job(local, *index, events, out);
        }
        if !self.resync.scan.is_running() {
            self.end_scan(local, events);
        }
        if batch.jobs.len() == batch_size || batch.is_heavy {
            let verifying = events.fan_outs.map_or(NodeSet::EMPTY, |uncertain| uncertain.nodes);
            let pinged =
                events.back.union(events.lost).union(verifying).intersection(local.nodes.recipients());
            send::flush_outbox(local, out);
            local.in_cluster(out, |nodes, step| nodes.ping_unless_pinged(pinged, step));
            // A member that lags must not hold up the scan, which also starts repair.
            let pace = if batch.is_heavy && !local.nodes.unawaited_peers().contains_all(pinged) {
                Pace::after_heavy_batch(local.store.now)
            } else {
                Pace::after(batch.jobs.len(), local.store.now)
            };
            (self.resync.pace, self.resync.pinged) = (pace, pinged);
        }
    }

    /// Ends a scan that has seen all jobs, and frees the rows of the node table to which no job refers any more.
    fn end_scan(&mut self, local: &mut Local, events: NodeEvents) {
        self.resync.running = None;
        for node in events.forgotten.iter() {
            let gone = local.nodes.is_forgotten(node);
            if gone && !self.resync.next.nodes().contains(node) {
                local.nodes.release_row(node);
            }
        }
        local.nodes.release_unused_rows(local.store.now);
    }
}

/// Applies the events to one job.
fn resync_job(local: &mut Local, index: JobIndex, events: NodeEvents, out: &mut Effects) {
    let (id, before) = (local.store.jobs[index].id, local.store.jobs[index].holders());
    // A forgotten holder may have given a replica to a node that the others could not reach.
    if !before.intersection(events.forgotten).is_empty() {
        suspect_unknown_holders(local, index);
    }
    local.store.jobs.remove_holders(index, events.forgotten);
    if local.store.jobs[index].owner().is_some_and(|owner| events.forgotten.contains(owner)) {
        local.store.jobs.forget_owner(index);
        local.store.wake_by(index, local.store.now);
    }
    let job = &local.store.jobs[index];
    if job.phase == Phase::Ended {
        let (back, reason) = (job.holders().intersection(events.back), job.end_reason());
        // From now on the end is confirmed by itself, and not in a batch with others.
        local.store.jobs.marks(index).flags_mut().remove(JobFlags::NUMBERED);
        local.store.jobs.reset_confirmation(index, events.lost);
        // A returning holder that has missed the end may have replicated the job to nodes that had confirmed
        // it.
        local.store.jobs.reconfirm_end(index, back);
        if local.store.jobs[index].holders() != before {
            // The forgotten node may soon return with its replica, possibly under another ID.
            local.store.note_removed(id, reason);
        }
        return collect::collect(local, index, out);
    }
    if job.phase == Phase::Replicating {
        // These nodes may have lost a replica that they had confirmed, so the next attempt asks them again.
        local.store.jobs.reset_confirmation(index, events.back.union(events.lost));
    } else {
        let peers = job
            .named_nodes()
            .intersection(events.back.union(events.lost))
            .union(events.holders_to_verify(job));
        ownership::report(local, peers, index);
        remind_rc1(local, index, peers.intersection(local.nodes.rc1_members()), out);
        super::check_replicas(local, index);
    }
}

/// Sends RC1 nodes the state of a job, since they may have queued it meanwhile.
fn remind_rc1(local: &mut Local, index: JobIndex, nodes: NodeSet, out: &mut Effects) {
    if nodes.is_empty() || local.store.jobs[index].is_at_most_once() {
        return;
    }
    rc1::announce_as_holder(local, index, nodes, out);
    rc1::announce(local, nodes, index, Counts::NONE, out);
    let job = &local.store.jobs[index];
    if !matches!(job.phase, Phase::Queued | Phase::Leased) {
        let holders: Vec<NodeId> = job.holders().iter().map(|node| local.nodes.id(node)).collect();
        local.nodes.send_if_supported(nodes, &Message::Holders { job: job.id, nodes: holders.into() }, out);
    }
}

/// Adds all unresponsive members to a job's holders, so that they receive its end.
///
/// Call this when a holder has lost its state, and with it the list of the replicas that it created. Reachable nodes
/// with such a replica make themselves known.
pub(in crate::engine::replication) fn suspect_unknown_holders(local: &mut Local, index: JobIndex) {
    if local.store.jobs[index].id.is_at_least_once() {
        local.store.add_holders(index, local.nodes.absent_peers());
    }
}
