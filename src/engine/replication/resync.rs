//! The pass over all jobs after something has happened to a node. It shows a node that is back all jobs and ends that the two
//! share, removes a node that was forgotten from the jobs, and finds the jobs that lack replicas.
//!
//! A pass looks at every slot of the job table once. An event during a pass starts another one after it. One call does a
//! bounded piece of the work, and the pass rests when it has sent many messages.

use super::ends::collect;
use super::{Replicator, legacy, ownership, repair};
use crate::bus::Counts;
use crate::bus::internal::Message;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::runtime::{Event, JobIndex, Lifecycle};
use crate::engine::store::{Job, JobFlags, JobScan, Phase, Store};
use crate::types::{Ctime, Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// A pass rests after it has told others about this many jobs, and for this long: 20,000 jobs per second.
const JOBS_PER_BATCH: usize = 200;
const BATCH_INTERVAL: Millis = Millis(10);

/// What happened to nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct NodeEvents {
    /// They answer again.
    back: NodeSet,
    /// They were forgotten.
    forgotten: NodeSet,
    /// Their copies are lost, or as good as lost.
    failed: NodeSet,
    /// They have lost records, and ask which jobs they should hold.
    lost: NodeSet,
    /// They may lack the bound jobs that were created between these two times.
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

    /// The holders that are to be asked whether they have this job.
    fn holders_to_verify(self, job: &Job) -> NodeSet {
        self.fan_outs
            .filter(|uncertain| {
                (uncertain.oldest..=uncertain.newest).contains(&job.ctime) && job.phase != Phase::Ended
            })
            .map_or(NodeSet::EMPTY, |uncertain| uncertain.nodes.intersection(job.holders()))
    }

    /// The nodes about whose jobs something is to be done.
    fn nodes(self) -> NodeSet {
        self.back.union(self.forgotten).union(self.failed).union(self.lost)
    }
}

/// How far the pass has come, and what the next one is for.
#[derive(Debug, Default)]
pub(crate) struct Resync {
    /// What the pass under way is about.
    running: Option<NodeEvents>,
    scan: JobScan,
    /// What the next pass is about.
    next: NodeEvents,
    /// When it goes on, if there is anything to do.
    continue_at: Option<UnixMillis>,
}

/// How long the doubts about fan-outs are gathered for one pass.
const FAN_OUT_CHECK_DELAY: Millis = Millis(200);
/// How long a handshake takes at most after a MEET.
const HANDSHAKE_TIME: Millis = Millis(500);

impl Resync {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.continue_at
    }

    /// Whether a pass is running or planned because something has happened to a node.
    pub(super) fn follows_node_change(&self) -> bool {
        self.running.into_iter().chain([self.next]).any(|events| !events.nodes().is_empty())
    }
}

impl Replicator {
    /// A member answers again. The next pass tells it what it may have missed.
    pub(super) fn peer_is_back(&mut self, store: &mut Store, node: NodeIndex) {
        self.resync.next.back.insert(node);
        self.begin_resync(store);
        self.retry_replication_now(store);
    }

    /// A member introduces itself as strangers do: it had forgotten this node, with all that this node said meanwhile.
    pub(super) fn member_meets_again(&mut self, store: &mut Store, node: NodeIndex) {
        self.resync.next.back.insert(node);
        // Before its handshake is over it would not listen.
        let at = *self.resync.continue_at.get_or_insert(store.now + HANDSHAKE_TIME);
        store.agenda.work_by(at);
    }

    /// A member was forgotten: it confirms nothing any more, and its copies do not count.
    pub(super) fn peer_is_forgotten(&mut self, store: &mut Store, node: NodeIndex) {
        self.resync.next.forgotten.insert(node);
        self.begin_resync(store);
    }

    /// A member is suspected or has failed: its replicas do not count. Repair needs no majority, since a surplus replica is harmless.
    pub(super) fn peer_has_failed(&mut self, store: &mut Store, node: NodeIndex) {
        self.resync.next.failed.insert(node);
        self.begin_resync(store);
    }

    /// A member has lost records. The next pass tells it of all jobs that it should hold.
    pub(super) fn peer_has_lost_records(&mut self, store: &mut Store, node: NodeIndex) {
        self.resync.next.lost.insert(node);
        self.begin_resync(store);
    }

    /// A holder may have lacked a job for a topic when it fanned out. The bound jobs have the creation time of that job.
    pub(crate) fn check_fan_out(&mut self, store: &mut Store, node: NodeIndex, created: Ctime) {
        let none = UncertainFanOuts { nodes: NodeSet::EMPTY, oldest: created, newest: created };
        let uncertain = self.resync.next.fan_outs.get_or_insert(none);
        uncertain.nodes.insert(node);
        uncertain.oldest = uncertain.oldest.min(created);
        uncertain.newest = uncertain.newest.max(created);
        let at = *self.resync.continue_at.get_or_insert(store.now + FAN_OUT_CHECK_DELAY);
        store.agenda.work_by(at);
    }

    fn begin_resync(&mut self, store: &mut Store) {
        if self.resync.continue_at.is_none() {
            self.resync.continue_at = Some(store.now);
            store.agenda.work_by(store.now);
        }
    }

    /// Goes on with the pass under way, or begins the next.
    pub(super) fn continue_resync(&mut self, local: &mut Local, out: &mut Effects) {
        if local.nodes.references.take_due_check(local.store.now) {
            local.nodes.ask_about_non_members(out);
            self.begin_resync(&mut local.store);
        }
        if self.resync.continue_at.is_none_or(|at| at > local.store.now) {
            return;
        }
        let events = match self.resync.running {
            Some(events) => events,
            None => self.begin_scan(local),
        };
        let delay = self.scan_batch(local, events, out);
        let busy = self.resync.running.is_some() || self.resync.next != NodeEvents::NONE;
        self.resync.continue_at = busy.then(|| local.store.now + delay);
    }

    fn begin_scan(&mut self, local: &mut Local) -> NodeEvents {
        let events = std::mem::take(&mut self.resync.next);
        self.resync.running = Some(events);
        self.resync.scan = JobScan::START;
        local.nodes.references.begin_pass(events.forgotten);
        if !events.back.is_empty() {
            local.store.emit(Event::Lifecycle(Lifecycle::CatchingUp(events.back)));
        }
        events
    }

    /// Looks at some jobs. How long to rest afterwards.
    fn scan_batch(&mut self, local: &mut Local, events: NodeEvents, out: &mut Effects) -> Millis {
        let (nodes, slots, mut referred) =
            (events.nodes(), local.store.agenda.scan_slots.take(), NodeSet::EMPTY);
        let mut scan = self.resync.scan;
        let found = scan.next(&local.store.jobs, slots, JOBS_PER_BATCH, |job| {
            let named = job.named_nodes();
            referred = referred.union(named);
            // It was taken with fewer copies than it should have, while nodes were away.
            let lacks_replicas = !events.back.is_empty() && repair::needs_repair(local, job);
            !named.intersection(nodes).is_empty()
                || lacks_replicas
                || job.is_ack_placeholder() && !nodes.is_empty()
                || !events.holders_to_verify(job).is_empty()
        });
        self.resync.scan = scan;
        local.nodes.references.note(referred);
        for index in &found {
            resync_job(local, *index, events, out);
        }
        if !self.resync.scan.is_running() {
            self.end_scan(local, events);
        }
        if found.len() >= JOBS_PER_BATCH { BATCH_INTERVAL } else { Millis(0) }
    }

    /// The pass has seen all jobs. Frees the rows of nodes to which no job refers any more.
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

/// Does for one job what the events ask for.
fn resync_job(local: &mut Local, index: JobIndex, events: NodeEvents, out: &mut Effects) {
    let (id, before) = (local.store.jobs[index].id, local.store.jobs[index].holders());
    // It may have given a replica to a node that the others could not reach.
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
        local.store.jobs.marks(index).flags_mut().remove(JobFlags::NUMBERED);
        local.store.jobs.reset_confirmation(index, events.lost);
        local.store.jobs.reconfirm_end(index, back);
        if local.store.jobs[index].holders() != before {
            // The forgotten node may be back before long, under whatever name, with its copy.
            local.store.note_removed(id, reason);
        }
        return collect::collect(local, index, out);
    }
    if job.phase == Phase::Replicating {
        // They may have lost a replica that they confirmed, and the next attempt asks them again.
        local.store.jobs.reset_confirmation(index, events.back.union(events.lost));
    } else {
        let peers = job
            .named_nodes()
            .intersection(events.back.union(events.lost))
            .union(events.holders_to_verify(job));
        ownership::report(local, peers, index);
        remind_legacy(local, index, peers.intersection(local.nodes.legacy()), out);
        repair::check_replicas(local, index);
    }
}

/// Legacy nodes may have queued the job meanwhile, or know it no more. One that gets the holders and has no replica says so.
fn remind_legacy(local: &mut Local, index: JobIndex, nodes: NodeSet, out: &mut Effects) {
    if nodes.is_empty() || local.store.jobs[index].is_at_most_once() {
        return;
    }
    legacy::announce_as_holder(local, index, nodes, out);
    legacy::announce(local, nodes, index, Counts::NONE, out);
    let job = &local.store.jobs[index];
    if !matches!(job.phase, Phase::Queued | Phase::Leased) {
        let holders: Vec<NodeId> = job.holders().iter().map(|node| local.nodes.id(node)).collect();
        local.nodes.send_if_supported(nodes, &Message::Holders { job: job.id, nodes: holders.into() }, out);
    }
}

/// A holder has lost its state, and with it the knowledge of replicas that it made. Their holders make themselves known if they
/// can, so only the nodes that are out of reach must be counted in, to hear of the job's end.
pub(super) fn suspect_unknown_holders(local: &mut Local, index: JobIndex) {
    if local.store.jobs[index].id.is_at_least_once() {
        local.store.add_holders(index, local.nodes.unresponsive());
    }
}
