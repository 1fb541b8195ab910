//! The pass over all jobs after something has happened to a node. It tells a node that is back which jobs were acknowledged
//! meanwhile, stops waiting for a node that was forgotten, and replaces copies that were lost.
//!
//! A pass looks at every slot of the job table once. An event during a pass starts another one after it. One call does a
//! bounded piece of the work, and the pass rests when it has sent many messages.

use std::collections::VecDeque;

use super::{Replicator, ack, copy, recovery};
use crate::bus::Counts;
use crate::bus::internal::Message;
use crate::engine::api::effect::Effects;
use crate::engine::api::request::states::JobState;
use crate::engine::runtime::event::{Event, Lifecycle};
use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::job::{Job, JobFlags};
use crate::engine::store::job_scan::JobScan;
use crate::engine::store::lifecycle::due::pause_left;
use crate::engine::store::phase::Phase;
use crate::types::{ExpBackoff, JobId, Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// A pass rests after it has told others about this many jobs, and for this long: 20,000 jobs per second.
const BURST: usize = 200;
const REST: Millis = Millis(10);
/// How long after ADDJOB … ASYNC this node checks that the copies exist.
const VERIFY_AFTER: Millis = Millis(3000);
/// Most jobs that wait for this check. Copies of others are only checked after the loss of a node.
const MOST_TO_VERIFY: usize = 1 << 20;
/// How many jobs one call checks.
const VERIFY_PER_ADVANCE: usize = 200;

/// The delay before replicas are asked for again that nobody has confirmed.
const RETRY: ExpBackoff = ExpBackoff::new(Millis(2000), Millis(30_000));

/// What happened to nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Events {
    /// They answer again.
    back: NodeSet,
    /// They were forgotten.
    forgotten: NodeSet,
    /// Their copies are lost, or as good as lost.
    failed: NodeSet,
    /// They have lost records, and ask which jobs they should hold.
    lost: NodeSet,
    /// Replicas were asked for earlier, and may have been refused.
    is_retry: bool,
}

impl Events {
    const NONE: Events = Events {
        back: NodeSet::EMPTY,
        forgotten: NodeSet::EMPTY,
        failed: NodeSet::EMPTY,
        lost: NodeSet::EMPTY,
        is_retry: false,
    };

    /// The nodes about whose jobs something is to be done.
    fn nodes(self) -> NodeSet {
        self.back.union(self.forgotten).union(self.failed).union(self.lost)
    }
}

/// How far the pass has come, and what the next one is for.
#[derive(Debug, Default)]
pub(crate) struct RepairScan {
    /// What the pass under way is about.
    running: Option<Events>,
    scan: JobScan,
    /// What the next pass is about.
    next: Events,
    /// When it goes on, if there is anything to do.
    go_on_at: Option<UnixMillis>,
    /// When a pass looks again at the jobs that lack replicas, and how many such passes came in a row.
    retry_at: Option<UnixMillis>,
    retries: u8,
    /// Jobs whose copies nobody has confirmed, in the order in which they are looked at.
    unverified: VecDeque<(UnixMillis, JobId)>,
}

/// How long a handshake takes at most after a MEET.
const HANDSHAKE: Millis = Millis(500);

impl RepairScan {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        let verify = self.unverified.front().map(|(at, _)| *at);
        [self.go_on_at, self.retry_at, verify].into_iter().flatten().min()
    }

    /// There are no jobs any more.
    pub(super) fn clear_jobs(&mut self) {
        self.unverified = VecDeque::new();
    }
}

impl Replicator {
    /// A member answers again. The next pass tells it what it may have missed.
    pub(super) fn peer_is_back(&mut self, store: &mut Store, node: NodeIndex) {
        self.repair.next.back.insert(node);
        self.begin_repair(store);
        self.hurry_copies(store);
    }

    /// A member introduces itself as strangers do: it had forgotten this node, with all that this node said meanwhile.
    pub(super) fn member_meets_again(&mut self, store: &mut Store, node: NodeIndex) {
        self.repair.next.back.insert(node);
        // Before its handshake is over it would not listen.
        let at = *self.repair.go_on_at.get_or_insert(store.rt.now + HANDSHAKE);
        store.rt.work_by(at);
    }

    /// A member was forgotten: it confirms nothing any more, and its copies do not count.
    pub(super) fn peer_is_forgotten(&mut self, store: &mut Store, node: NodeIndex) {
        self.repair.next.forgotten.insert(node);
        self.begin_repair(store);
    }

    /// A member is failing: its copies do not count.
    pub(super) fn peer_has_failed(&mut self, store: &mut Store, node: NodeIndex) {
        self.repair.next.failed.insert(node);
        self.begin_repair(store);
    }

    /// A member has lost records. The next pass tells it of all jobs that it should hold.
    pub(super) fn peer_has_lost(&mut self, store: &mut Store, node: NodeIndex) {
        self.repair.next.lost.insert(node);
        self.begin_repair(store);
    }

    fn begin_repair(&mut self, store: &mut Store) {
        if self.repair.go_on_at.is_none() {
            self.repair.go_on_at = Some(store.rt.now);
            store.rt.work_by(store.rt.now);
        }
    }

    /// Goes on with the pass under way, or begins the next.
    pub(super) fn continue_repair(&mut self, store: &mut Store, out: &mut Effects) {
        self.verify_copies(store, out);
        if self.repair.retry_at.take_if(|at| *at <= store.rt.now).is_some() {
            (self.repair.next.is_retry, self.repair.retries) = (true, self.repair.retries.saturating_add(1));
            self.begin_repair(store);
        }
        if store.references.take_due_check(store.rt.now) {
            store.ask_about_strangers(out);
            self.begin_repair(store);
        }
        if self.repair.go_on_at.is_none_or(|at| at > store.rt.now) {
            return;
        }
        if store.spiller.are_reads_behind {
            self.repair.go_on_at = Some(store.rt.now + REST);
            return;
        }
        let events = match self.repair.running {
            Some(events) => events,
            None => self.begin_pass(store),
        };
        let rest = self.go_through_jobs(store, events, out);
        let busy = self.repair.running.is_some() || self.repair.next != Events::NONE;
        self.repair.go_on_at = busy.then(|| store.rt.now + rest);
    }

    fn begin_pass(&mut self, store: &mut Store) -> Events {
        let events = std::mem::take(&mut self.repair.next);
        self.repair.running = Some(events);
        self.repair.scan = JobScan::START;
        store.references.begin_pass(events.forgotten);
        if !events.back.is_empty() {
            store.emit(Event::Lifecycle(Lifecycle::CatchingUp(events.back)));
        }
        events
    }

    /// Looks at some jobs. How long to rest afterwards.
    fn go_through_jobs(&mut self, store: &mut Store, events: Events, out: &mut Effects) -> Millis {
        let (nodes, slots, mut referred) = (events.nodes(), store.scan_slots.take(), NodeSet::EMPTY);
        let alive = store.nodes.alive();
        let found = self.repair.scan.next(&store.jobs, slots, BURST, |job| {
            let named = job.replicas.named();
            referred = referred.union(named);
            // It was taken with fewer copies than it should have, while nodes were away.
            let lacks_copies =
                (events.is_retry || !events.back.is_empty()) && lacks_live_replicas(job, alive);
            !named.intersection(nodes).is_empty() || lacks_copies || job.is_dummy() && !nodes.is_empty()
        });
        store.references.note(referred);
        if found.iter().any(|index| can_be_repaired(store, *index)) {
            self.retry_repair_later(store);
        }
        for index in &found {
            attend_to(store, *index, events, out);
        }
        if !self.repair.scan.is_running() {
            self.end_pass(store, events);
        }
        if found.len() >= BURST { REST } else { Millis(0) }
    }

    /// The pass has seen all jobs. Frees the rows of nodes to which no job refers any more.
    fn end_pass(&mut self, store: &mut Store, events: Events) {
        self.repair.running = None;
        if self.repair.retry_at.is_none() {
            self.repair.retries = 0;
        }
        for node in events.forgotten.iter() {
            let gone = store.nodes.is_forgotten(node);
            if gone && !self.repair.next.nodes().contains(node) {
                store.nodes.release_row(node);
            }
        }
        store.release_unused_rows();
    }

    /// Looks later whether the copies of a job, whose producer did not wait for them, exist.
    pub(crate) fn verify_copies_later(&mut self, store: &mut Store, index: JobIndex) {
        if self.repair.unverified.len() < MOST_TO_VERIFY {
            let at = store.rt.now + VERIFY_AFTER;
            self.repair.unverified.push_back((at, store.jobs[index].id));
            store.rt.work_by(at);
        }
    }

    fn verify_copies(&mut self, store: &mut Store, out: &mut Effects) {
        for _ in 0..VERIFY_PER_ADVANCE {
            match self.repair.unverified.front() {
                Some(&(at, id)) if at <= store.rt.now => {
                    self.repair.unverified.pop_front();
                    self.verify(store, id, out);
                }
                _ => return,
            }
        }
    }

    fn verify(&mut self, store: &mut Store, id: JobId, out: &mut Effects) {
        let Some(index) = store.jobs.find(&id) else { return };
        let job = &store.jobs[index];
        let missing = u32::from(job.replicate).saturating_sub(job.replicas.confirmed().len());
        if missing == 0 || job.phase == Phase::Ended {
            return;
        }
        if job.is_leased(store.rt.now) && store.rt.now.since(job.ctime.millis()).0 < 2 * VERIFY_AFTER.0 {
            // It will probably be acknowledged before copies are worth their bytes.
            return self.verify_copies_later(store, index);
        }
        self.retry_repair_later(store);
        copy::copy_to_more(store, index, missing, out);
    }

    /// The node that placed a job has found too few takers, and has not kept the job.
    pub(crate) fn lacks_replicas_message(&mut self, store: &mut Store, id: JobId, out: &mut Effects) {
        if let Some(index) = store.jobs.find(&id).filter(|index| store.jobs[*index].phase != Phase::Ended) {
            probe_holders(store, index, out);
            self.retry_repair_later(store);
        }
    }

    /// Replicas have been asked for: a later pass checks that they exist.
    pub(crate) fn retry_repair_later(&mut self, store: &mut Store) {
        let at = *self.repair.retry_at.get_or_insert(store.rt.now + RETRY.delay(self.repair.retries));
        store.rt.work_by(at);
    }
}

/// Does for one job what the events ask for.
fn attend_to(store: &mut Store, index: JobIndex, events: Events, out: &mut Effects) {
    let (id, before) = (store.jobs[index].id, store.jobs[index].holders());
    let has_lost_holder = !before.intersection(events.forgotten.union(events.failed)).is_empty();
    // It may have given a replica to a node that the others could not reach.
    if !before.intersection(events.forgotten).is_empty() {
        suspect_unknown_holders(store, index);
    }
    store.remove_holders(index, events.forgotten);
    let job = &store.jobs[index];
    let (back, lost) = (job.holders().intersection(events.back), job.holders().intersection(events.lost));
    if job.phase == Phase::Ended {
        store.doubt(index, events.lost);
        store.doubt_end(index, back);
        if store.jobs[index].holders() != before {
            // The forgotten node may be back before long, under whatever name, with its copy.
            store.recently_removed.insert(id, store.rt.now);
        }
        return ack::collect(store, index, out);
    }
    if !lost.is_empty() && job.phase != Phase::Replicating {
        recovery::remind(store, index, lost, out);
    }
    match store.jobs[index].state() {
        JobState::WaitReplication | JobState::Acked => {}
        JobState::Active if !back.is_empty() => {
            copy::make_myself_known(store, index, back, out);
            tell_where_it_is(store, index, back, out);
            repair(store, index, has_lost_holder, out);
        }
        JobState::Queued if !back.is_empty() => {
            copy::make_myself_known(store, index, back, out);
            // Each side of a broken link may have queued it meanwhile: let the comparison decide now.
            store.tell_that_queued_to(back, index, Counts::NONE, out);
            repair(store, index, has_lost_holder, out);
        }
        JobState::Active | JobState::Queued => repair(store, index, has_lost_holder, out),
    }
}

/// Tells nodes that are back about a job that is not queued here: they may have queued it meanwhile, or know it no more.
fn tell_where_it_is(store: &mut Store, index: JobIndex, back: NodeSet, out: &mut Effects) {
    let job = &store.jobs[index];
    if job.is_leased(store.rt.now) {
        return store.tell_leased(back, index, out);
    }
    if let Some(pause) = pause_left(job, store.rt.now) {
        return store.tell_that_held_to(back, index, pause, Counts::NONE, out);
    }
    if !job.flags.contains(JobFlags::ANNOUNCED) && !job.requeue_at.is_never() {
        return name_holders(store, index, back, out);
    }
    let others = job.replicas.confirmed().intersection(store.nodes.alive()).without(back);
    if store.is_first_of(others, job.id) {
        // The node that had it in its queue may be among them, and be back without its jobs.
        recovery::remind(store, index, back, out);
    } else if !job.is_at_most_once() {
        // The holder that is to remind them may have no replica itself.
        name_holders(store, index, others, out);
    }
}

/// Sends these nodes the holders of a job. One that has no replica says so.
fn name_holders(store: &mut Store, index: JobIndex, to: NodeSet, out: &mut Effects) {
    let (job, to) = (&store.jobs[index], to.intersection(store.nodes.extended()));
    if !to.is_empty() {
        let nodes: Vec<NodeId> = job.holders().iter().map(|node| store.nodes.id(node)).collect();
        store.nodes.send_all(to, &Message::Holders { job: job.id, nodes: nodes.into() }, out);
    }
}

/// Checks the replicas that this node believes in. A replica lists every node that was asked for one, also those that refused it
/// or have lost it since.
pub(crate) fn probe_holders(store: &mut Store, index: JobIndex, out: &mut Effects) {
    let job = &store.jobs[index];
    if !job.is_at_most_once() && job.phase != Phase::Replicating {
        name_holders(store, index, job.replicas.confirmed().intersection(store.nodes.alive()), out);
    }
}

/// A holder has lost its state, and with it the knowledge of replicas that it made. Their holders make themselves known if they
/// can, so only the nodes that are out of reach must be counted in, to hear of the job's end.
pub(super) fn suspect_unknown_holders(store: &mut Store, index: JobIndex) {
    if store.jobs[index].id.is_at_least_once() {
        store.add_holders(index, store.nodes.unresponsive());
    }
}

/// Another holder has named the holders of a job, which it does when it leaves a repair to this node.
pub(super) fn repair_later_if_responsible(store: &mut Store, index: JobIndex) {
    let job = &store.jobs[index];
    let live = job.replicas.confirmed().intersection(store.nodes.alive());
    if can_be_repaired(store, index) && store.is_first_of(live, job.id) {
        store.emit(Event::ReplicasRequested);
    }
}

/// If a job has fewer live copies than were asked for, one of the holders makes more.
fn repair(store: &mut Store, index: JobIndex, has_lost_holder: bool, out: &mut Effects) {
    let job = &store.jobs[index];
    if job.is_at_most_once() || !job.is_shared() && job.replicate <= 1 {
        return;
    }
    let live = job.replicas.confirmed().intersection(store.nodes.alive());
    let missing = u32::from(job.replicate).saturating_sub(live.len());
    // Only the node that asked for a replica knows that it was not confirmed.
    let is_unconfirmed = !live.contains_all(job.holders().intersection(store.nodes.reachable()));
    let acts = missing > 0 && (is_unconfirmed || store.is_first_of(live, job.id));
    // The responsible holder may have no replica, or may not have seen the event that allows the repair.
    if has_lost_holder || !acts && can_be_repaired(store, index) {
        probe_holders(store, index, out);
    }
    if acts {
        copy::copy_to_more(store, index, missing, out);
    }
}

fn lacks_live_replicas(job: &Job, alive: NodeSet) -> bool {
    let live = job.replicas.confirmed().intersection(alive);
    !matches!(job.phase, Phase::Ended | Phase::Replicating)
        && !job.is_at_most_once()
        && live.len() < u32::from(job.replicate)
}

/// Whether the job lacks replicas, and some node could take one.
fn can_be_repaired(store: &Store, index: JobIndex) -> bool {
    let job = &store.jobs[index];
    lacks_live_replicas(job, store.nodes.alive())
        && !job.replicas.confirmed().contains_all(store.nodes.reachable())
}
