//! Jobs that take the place of others: dead letters, and jobs that were moved to another queue.
//!
//! The ID of such a job follows from the ID of the one before it alone. So whoever makes it again makes the same job: the other
//! half of a cut cluster, or an operator who repeats a MOVE that was interrupted, be it to yet another queue.
//!
//! The job before it ends only when the new one has its copies. Until then no node delivers it. If whoever saw to that is gone,
//! each holder looks for itself when that time is over. So one of the two is always there, and both only while nodes are cut
//! off from each other.

use super::Engine;
use super::effect::Effects;
use super::job::JobIndex;
use super::life::{Draft, Due, Then};
use super::persist::Change;
use super::request::{JobState, Replication};
use crate::types::{Derivation, EndReason, Extras, JobId, Millis, NodeSet, Span32};

/// How long no node delivers a job that another one is about to take the place of. Then somebody looks again.
pub(super) const HAND_OVER: Millis = Millis(30_000);

/// In which the new job differs from the one before it.
#[derive(Debug)]
pub(super) struct Successor<'a> {
    pub(super) why: Derivation,
    pub(super) queue: &'a [u8],
    pub(super) extras: Extras<'static>,
    pub(super) ttl: Millis,
    /// Between deliveries, if the job may be delivered more than once.
    pub(super) retry: Span32,
}

/// The ID of the job that takes the place of this one.
pub(super) fn successor_of(job: &JobId, why: Derivation) -> JobId {
    // Not of the queue, which those who do the old job after all, or move it elsewhere, may not know.
    job.derive(why, b"")
}

impl Engine {
    /// The job that takes the place of this one: the same body, on as many nodes, and if possible on the same ones.
    pub(super) fn draft_successor(&mut self, index: JobIndex, mut next: Successor<'_>) -> Draft {
        let queue = self.queues.intern(next.queue);
        self.policy(queue).add_keep(&mut next.extras);
        let job = &self.jobs[index];
        let replicate = u16::from(job.replicate);
        let (id, body, holders) = (successor_of(&job.id, next.why), job.body.clone(), job.holders);
        let retry = if job.is_at_most_once() { Span32::ZERO } else { next.retry };
        Draft {
            id: Some(id),
            holders,
            queue,
            body,
            extras: next.extras,
            ttl: next.ttl,
            delay: Span32::ZERO,
            retry,
            replicate,
            replicate_min: 1,
            replication: Replication::Sync,
            timeout: Millis(0),
            kept_here: !self.keeps_no_copies(replicate),
        }
    }

    /// These nodes are about to hear that the job is over. A holder that was away gets the successor first, on the same link, so
    /// that the holder trades one copy for the other. Returns the nodes that cannot be sent the successor yet, and must keep the job.
    #[cold]
    pub(super) fn send_successor_ahead(
        &mut self,
        index: JobIndex,
        nodes: NodeSet,
        out: &mut Effects,
    ) -> NodeSet {
        let mut unserved = NodeSet::EMPTY;
        let job = &self.jobs[index];
        let (id, is_repeated, nodes) =
            (job.id, job.flags.tries() > 0, nodes.intersection(self.nodes.linked()));
        if nodes.is_empty() || job.is_at_most_once() || job.is_dummy() {
            return unserved;
        }
        for why in [Derivation::DeadLetter, Derivation::Move] {
            let Some(next) = self.jobs.find(&successor_of(&id, why)) else { continue };
            let successor = &mut self.jobs[next];
            // Only the node that made the successor knows which holders have confirmed it, and only until it restarts.
            let may_lack = is_repeated || !successor.confirmed.contains_all(nodes);
            if may_lack && matches!(successor.state, JobState::Active | JobState::Queued) {
                successor.confirmed = successor.confirmed.without(nodes);
                // This node may have heard of some holders of the job only after it made the successor.
                let has_news = !successor.holders.contains_all(nodes);
                successor.holders = successor.holders.union(nodes);
                let missing = u32::from(successor.replicate).saturating_sub(successor.holders.len());
                if has_news {
                    self.mark_changed(next, Change::Holders);
                }
                self.copy_to_more(next, missing, out);
                unserved = nodes.without(self.takers_of(next));
            }
        }
        unserved
    }

    /// Another node says that the job is over. If this node has refused its successor, it keeps the job without delivering
    /// it, and returns true. The sender gets no confirmation, so it offers the successor again.
    #[cold]
    pub(super) fn keep_until_replaced(&mut self, index: JobIndex) -> bool {
        let job = &self.jobs[index];
        let was_refused = |why| {
            let next = successor_of(&job.id, why);
            self.refused_copies.contains(&next, self.now) && !self.remembers(&next)
        };
        let keeps = matches!(job.state, JobState::Active | JobState::Queued)
            && !job.is_at_most_once()
            && !self.nodes.is_leaving()
            && [Derivation::DeadLetter, Derivation::Move].into_iter().any(was_refused);
        if keeps {
            self.take_out_of_queue(index);
            self.set_due(index, Due::HeldElsewhere(HAND_OVER));
            self.mark_changed(index, Change::Standing);
        }
        keeps
    }

    /// After a start: the file does not tell which holders have confirmed the successor of this job, which is over. So the first
    /// word about the job's end counts as a repeated one.
    pub(super) fn doubt_successor(&mut self, index: JobIndex) {
        let id = self.jobs[index].id;
        if [Derivation::DeadLetter, Derivation::Move]
            .into_iter()
            .any(|why| self.jobs.find(&successor_of(&id, why)).is_some())
        {
            self.jobs[index].flags.set_tries(1);
        }
    }

    /// If another job has taken the place of this one, ends it, or waits for the other one's copies. False if there is none.
    pub(super) fn follow_successor(&mut self, index: JobIndex, out: &mut Effects) -> bool {
        let id = self.jobs[index].id;
        for (why, end) in [(Derivation::DeadLetter, EndReason::Dead), (Derivation::Move, EndReason::Moved)] {
            let next = successor_of(&id, why);
            match self.jobs.find(&next).map(|next| self.jobs[next].state) {
                Some(JobState::WaitReplication) => self.set_due(index, Due::HeldBack(HAND_OVER)),
                Some(_) => self.created(Then::End(id, end), next, out),
                None if self.recently_removed.contains(&next, self.now) => {
                    self.created(Then::End(id, end), next, out);
                }
                None => continue,
            }
            return true;
        }
        false
    }
}
