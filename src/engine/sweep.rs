//! The pass over all jobs after something has happened to a node. It tells a node that is back which jobs were acknowledged
//! meanwhile, stops waiting for a node that was forgotten, and replaces copies that were lost.
//!
//! A pass looks at every slot of the job table once. An event during a pass starts another one after it. One call does a
//! bounded piece of the work, and the pass rests when it has sent many messages.

use std::cmp::Ordering;
use std::collections::VecDeque;

use super::Engine;
use super::effect::Effects;
use super::job::{Job, JobFlags, JobIndex};
use super::life::pause_left;
use super::request::JobState;
use crate::bus::{Counts, Message, Notice, compare_for_job};
use crate::types::{JobId, Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// How many slots of the job table one call looks at: some 50 µs.
const SLOTS: usize = 1024;
/// A pass rests after it has told others about this many jobs, and for this long: 20,000 jobs per second.
const BURST: usize = 200;
const REST: Millis = Millis(10);
/// How long after ADDJOB … ASYNC this node checks that the copies exist.
const VERIFY_AFTER: Millis = Millis(3000);
/// Most jobs that wait for this check. Copies of others are only checked after the loss of a node.
const MOST_TO_VERIFY: usize = 1 << 20;
/// How many jobs one call checks.
const VERIFY_PER_ADVANCE: usize = 200;

/// How often this node checks whether jobs still refer to strangers.
const STRANGERS_PERIOD: Millis = Millis(60_000);
/// How many slots of the queue table one call looks at.
const QUEUE_SLOTS: usize = 256;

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
}

impl Events {
    const NONE: Events = Events {
        back: NodeSet::EMPTY,
        forgotten: NodeSet::EMPTY,
        failed: NodeSet::EMPTY,
        lost: NodeSet::EMPTY,
    };

    /// The nodes about whose jobs something is to be done.
    fn nodes(self) -> NodeSet {
        self.back.union(self.forgotten).union(self.failed).union(self.lost)
    }
}

/// How far the pass has come, and what the next one is for.
#[derive(Debug, Default)]
pub(super) struct Sweep {
    /// What the pass under way is about.
    running: Option<Events>,
    /// Its place among the queues, which come first, and in the job table.
    queues_seen: usize,
    cursor: u64,
    /// The nodes that jobs of this pass refer to.
    referred: NodeSet,
    /// When this node checks next whether jobs still refer to strangers, if it knows any.
    strangers_at: Option<UnixMillis>,
    /// What the next pass is about.
    next: Events,
    /// When it goes on, if there is anything to do.
    go_on_at: Option<UnixMillis>,
    /// Jobs whose copies nobody has confirmed, in the order in which they are looked at.
    unverified: VecDeque<(UnixMillis, JobId)>,
}

/// How long a handshake takes at most after a MEET.
const HANDSHAKE: Millis = Millis(500);

impl Sweep {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        let verify = self.unverified.front().map(|(at, _)| *at);
        [self.go_on_at, self.strangers_at, verify].into_iter().flatten().min()
    }

    /// A job will refer to a stranger. Returns when this node checks next whether the stranger's row is still needed.
    pub(super) fn refer_to_stranger(&mut self, node: NodeIndex, now: UnixMillis) -> UnixMillis {
        self.referred.insert(node);
        *self.strangers_at.get_or_insert(now + STRANGERS_PERIOD)
    }

    /// There are no jobs any more.
    pub(super) fn clear_jobs(&mut self) {
        self.unverified = VecDeque::new();
    }
}

impl Engine {
    /// A member answers again. The next pass tells it what it may have missed.
    pub(super) fn peer_is_back(&mut self, node: NodeIndex) {
        self.sweep.next.back.insert(node);
        self.begin_sweep();
        self.hurry_copies();
    }

    /// A member introduces itself as strangers do: it had forgotten this node, with all that this node said meanwhile.
    pub(super) fn member_meets_again(&mut self, node: NodeIndex) {
        self.sweep.next.back.insert(node);
        // Before its handshake is over it would not listen.
        let at = *self.sweep.go_on_at.get_or_insert(self.now + HANDSHAKE);
        self.work_by(at);
    }

    /// A member was forgotten: it confirms nothing any more, and its copies do not count.
    pub(super) fn peer_is_forgotten(&mut self, node: NodeIndex) {
        self.sweep.next.forgotten.insert(node);
        self.begin_sweep();
    }

    /// A member is failing: its copies do not count.
    pub(super) fn peer_has_failed(&mut self, node: NodeIndex) {
        self.sweep.next.failed.insert(node);
        self.begin_sweep();
    }

    /// A member has lost records. The next pass tells it of all jobs that it should hold.
    pub(super) fn peer_has_lost(&mut self, node: NodeIndex) {
        self.sweep.next.lost.insert(node);
        self.begin_sweep();
    }

    /// Those of a job's nodes that a new job, which follows from that job, may name too. The new job may get a slot that the
    /// pass has left behind, so this does at once what the pass would do.
    pub(super) fn inherit_nodes(&mut self, nodes: NodeSet) -> NodeSet {
        self.sweep.referred = self.sweep.referred.union(nodes);
        nodes.without(self.sweep.running.unwrap_or_default().forgotten)
    }

    fn begin_sweep(&mut self) {
        if self.sweep.go_on_at.is_none() {
            self.sweep.go_on_at = Some(self.now);
            self.work_by(self.now);
        }
    }

    /// Goes on with the pass under way, or begins the next.
    pub(super) fn go_on_sweeping(&mut self, out: &mut Effects) {
        self.verify_copies(out);
        if self.sweep.strangers_at.is_some_and(|at| at <= self.now) {
            self.sweep.strangers_at = None;
            self.begin_sweep();
        }
        if self.sweep.go_on_at.is_none_or(|at| at > self.now) {
            return;
        }
        let events = match self.sweep.running {
            Some(events) => events,
            None => self.begin_pass(),
        };
        let rest =
            if self.go_through_queues(events, out) { self.go_through_jobs(events, out) } else { Millis(0) };
        let busy = self.sweep.running.is_some() || self.sweep.next != Events::NONE;
        self.sweep.go_on_at = busy.then(|| self.now + rest);
    }

    fn begin_pass(&mut self) -> Events {
        let events = std::mem::take(&mut self.sweep.next);
        self.sweep.running = Some(events);
        (self.sweep.queues_seen, self.sweep.cursor, self.sweep.referred) = (0, 0, NodeSet::EMPTY);
        events
    }

    /// True when all queues were looked at.
    fn go_through_queues(&mut self, events: Events, out: &mut Effects) -> bool {
        if events.back.is_empty() {
            return true;
        }
        let end = (self.sweep.queues_seen + QUEUE_SLOTS).min(self.queues.slots());
        for slot in self.sweep.queues_seen..end {
            self.ask_the_returned(slot, events.back, out);
        }
        self.sweep.queues_seen = end;
        end >= self.queues.slots()
    }

    /// Looks at some jobs. How long to rest afterwards.
    fn go_through_jobs(&mut self, events: Events, out: &mut Effects) -> Millis {
        let (mut found, mut last) = (Vec::new(), false);
        let nodes = events.nodes();
        let mut referred = self.sweep.referred;
        let cursor = self.jobs.scan(self.sweep.cursor, SLOTS, |index, job| {
            referred = referred.union(job.holders).union(job.confirmed);
            let concerns = !job.holders.union(job.confirmed).intersection(nodes).is_empty();
            // It was taken with fewer copies than it should have, while nodes were away.
            let lacks_copies = !events.back.is_empty() && job.lacks_copies();
            if concerns || lacks_copies || job.is_dummy() && !nodes.is_empty() {
                found.push(index);
            }
            last = found.len() >= BURST;
            !last
        });
        self.sweep.referred = referred;
        for index in &found {
            self.attend_to(*index, events, out);
        }
        self.sweep.cursor = cursor;
        if cursor == 0 {
            self.end_pass(events);
        }
        if last { REST } else { Millis(0) }
    }

    /// The pass has seen all jobs. Frees the rows of nodes to which no job refers any more.
    fn end_pass(&mut self, events: Events) {
        self.sweep.running = None;
        for node in events.forgotten.iter() {
            let gone = self.nodes.is_forgotten(node);
            if gone && !self.sweep.next.nodes().contains(node) {
                self.nodes.release_row(node);
            }
        }
        for node in self.nodes.strangers().iter() {
            if self.sweep.referred.contains(node) {
                self.sweep.strangers_at.get_or_insert(self.now + STRANGERS_PERIOD);
            } else {
                self.nodes.release_row(node);
            }
        }
    }

    /// Does for one job what the events ask for.
    fn attend_to(&mut self, index: JobIndex, events: Events, out: &mut Effects) {
        let job = &mut self.jobs[index];
        let (id, before) = (job.id, job.holders);
        job.holders = job.holders.without(events.forgotten);
        job.confirmed = job.confirmed.without(events.forgotten);
        let back = job.holders.intersection(events.back);
        let lost = job.holders.intersection(events.lost);
        if job.state == JobState::Acked {
            job.confirmed = job.confirmed.without(events.lost);
            job.doubt_confirmations(back);
            if job.holders != before {
                // The forgotten node may be back before long, under whatever name, with its copy.
                self.recently_removed.insert(id, self.now);
            }
            return self.collect(index, out);
        }
        if !lost.is_empty() && job.state != JobState::WaitReplication {
            self.remind(index, lost, out);
        }
        match self.jobs[index].state {
            JobState::WaitReplication | JobState::Acked => {}
            JobState::Active if !back.is_empty() => {
                self.make_myself_known(index, back, out);
                self.tell_where_it_is(index, back, out);
                self.repair(index, out);
            }
            JobState::Queued if !back.is_empty() => {
                self.make_myself_known(index, back, out);
                // Each side of a broken link may have queued it meanwhile: let the comparison decide now.
                self.tell_that_queued_to(back, index, Counts::NONE, out);
                self.repair(index, out);
            }
            JobState::Active | JobState::Queued => self.repair(index, out),
        }
    }

    /// Tells nodes that are back about a job that this one has given to a worker, or will be the first to queue: they may
    /// have queued it meanwhile, or know it no more.
    fn tell_where_it_is(&mut self, index: JobIndex, back: NodeSet, out: &mut Effects) {
        let job = &self.jobs[index];
        if job.is_leased(self.now) {
            return self.tell_all(back, job.id, Notice::Working, out);
        }
        if let Some(pause) = pause_left(job, self.now) {
            return self.tell_that_held_to(back, index, pause, Counts::NONE, out);
        }
        let is_first = !job.flags.contains(JobFlags::ANNOUNCED) && !job.requeue_at.is_never();
        let extended = back.intersection(self.nodes.extended());
        if is_first && !extended.is_empty() {
            let (job, nodes) = (job.id, job.holders.iter().map(|node| self.nodes.id(node)));
            let message = Message::Holders { job, nodes: nodes.collect::<Vec<NodeId>>().into() };
            self.send_all(extended, &message, out);
        }
    }

    /// If a job has fewer live copies than were asked for, one of the holders makes more.
    fn repair(&mut self, index: JobIndex, out: &mut Effects) {
        let job = &self.jobs[index];
        if job.is_at_most_once() || !job.is_shared() && job.replicate <= 1 {
            return;
        }
        let live = job.confirmed.intersection(self.live_nodes());
        let missing = u32::from(job.replicate).saturating_sub(live.len());
        if missing > 0 && self.is_first_of(live, job.id) {
            self.copy_to_more(index, missing, out);
        }
    }

    /// This node and the members that are not failing.
    pub(super) fn live_nodes(&self) -> NodeSet {
        self.nodes.alive()
    }

    /// Whether this node wins the comparison among the holders: one of them is to act.
    pub(super) fn is_first_of(&self, holders: NodeSet, id: JobId) -> bool {
        let me = self.nodes.me();
        holders
            .iter()
            .filter(|node| *node != NodeIndex::MYSELF)
            .all(|node| compare_for_job(id, me, self.nodes.id(node)) == Ordering::Greater)
    }

    /// Whether this node does a task that one of the job's holders must do, if these other nodes could do it too.
    pub(super) fn acts_for_holders(&self, job: &Job, others: NodeSet) -> bool {
        self.is_first_of(self.nodes.without_leaving(job.holders.intersection(others)), job.id)
    }

    /// Looks later whether the copies of a job, whose producer did not wait for them, exist.
    pub(super) fn verify_copies_later(&mut self, index: JobIndex) {
        if self.sweep.unverified.len() < MOST_TO_VERIFY {
            let at = self.now + VERIFY_AFTER;
            self.sweep.unverified.push_back((at, self.jobs[index].id));
            self.work_by(at);
        }
    }

    fn verify_copies(&mut self, out: &mut Effects) {
        for _ in 0..VERIFY_PER_ADVANCE {
            match self.sweep.unverified.front() {
                Some(&(at, id)) if at <= self.now => {
                    self.sweep.unverified.pop_front();
                    self.verify(id, out);
                }
                _ => return,
            }
        }
    }

    fn verify(&mut self, id: JobId, out: &mut Effects) {
        let Some(index) = self.jobs.find(&id) else { return };
        let job = &self.jobs[index];
        let missing = u32::from(job.replicate).saturating_sub(job.confirmed.len());
        if missing == 0 || job.state == JobState::Acked {
            return;
        }
        if job.is_leased(self.now) {
            // It will probably be acknowledged before copies are worth their bytes.
            return self.verify_copies_later(index);
        }
        self.copy_to_more(index, missing, out);
    }
}
