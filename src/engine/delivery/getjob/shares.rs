//! Works out what a fetch would get from each of its queues if the cluster were one node, and what this node lacks for
//! that. `gathering.rs` defines the terms.
//!
//! A single node takes one job from each queue in turn. So for `GETJOB COUNT 4 FROM a b`, with one job in `a` and nine
//! in `b`, the shares are 1 and 3.

use crate::bus::MAX_JOBS;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::suppliers::Supplier;
use crate::engine::store::{Queue, Store};
use crate::types::{NodeSet, UnixMillis};

/// The part of a fetch that falls to one queue.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine::delivery) struct Share {
    pub(super) queue_id: QueueId,
    /// How many jobs the client should get from the queue. With 0, it waits only to learn whether other nodes have any.
    pub(super) jobs: u32,
    /// How many jobs the queue is likely to have for the client.
    pub(in crate::engine::delivery) expected: u32,
    /// Whether the queue has its turn only because of the older jobs of other nodes, although it has jobs here.
    pub(in crate::engine::delivery) is_behind: bool,
    /// If set, the client waits for the open pulls until this node has the share's jobs with at least this priority.
    /// `i64::MIN` accepts any job, and `i64::MAX` in effect waits for the answers.
    pub(super) pulls_for: Option<i64>,
    /// The value of `Limiter::finished` when the client asked for a permit. A refusal that the coordinator sent before
    /// it knew this count is ignored.
    ///
    /// Say that a worker acknowledges a job of a queue with `in-flight 1`, and fetches again at once. An earlier
    /// refusal must not send it to another queue, because its acknowledgement has just freed the permit.
    pub(super) finished_permits: u64,
}

impl Share {
    pub(in crate::engine::delivery) fn new(queue_id: QueueId, expected: u32) -> Share {
        Share {
            queue_id,
            jobs: expected.min(1),
            expected,
            is_behind: false,
            pulls_for: None,
            finished_permits: 0,
        }
    }

    /// How many jobs the share earmarks. That is at least one: a client that only waits to learn of jobs will take one
    /// if there is any.
    pub(super) fn earmarks(&self) -> u32 {
        self.jobs.max(1)
    }
}

/// Divides `count` jobs among the queues, one from each in turn. Each queue that is expected to have a job has got one already.
pub(in crate::engine::delivery) fn divide(shares: &mut [Share], count: u64) {
    let given: u32 = shares.iter().map(|share| share.jobs).sum();
    let mut left = (count.min(MAX_JOBS.into()) as u32).saturating_sub(given);
    while left > 0 {
        let open = shares.iter().filter(|share| share.jobs < share.expected).count() as u32;
        let Some(each) = left.checked_div(open) else { return };
        for share in shares.iter_mut() {
            let more = each.max(1).min(share.expected - share.jobs).min(left);
            (share.jobs, left) = (share.jobs + more, left - more);
        }
    }
}

/// Returns how many jobs a queue is likely to have for one more client, with the help of the nodes in `prompt`.
pub(in crate::engine::delivery) fn expected_jobs(queue: &Queue, prompt: NodeSet, now: UnixMillis) -> u32 {
    let jobs = if suppliers(queue, prompt).next().is_some() { u32::MAX } else { queue.candidate_count() };
    let permits = queue.limiter().map_or(u32::MAX, |limiter| limiter.likely_permits(now));
    jobs.min(permits).saturating_sub(queue.earmarks() + queue.line.len()).max(queue.deliverable_count())
}

/// Returns those of the nodes in `prompt` from which a pull may bring a job.
pub(in crate::engine::delivery) fn suppliers(
    queue: &Queue,
    prompt: NodeSet,
) -> impl Iterator<Item = &Supplier> {
    let known = if queue.policy().pause.output { &[] } else { queue.suppliers() };
    known.iter().filter(move |supplier| {
        prompt.contains(supplier.node) && supplier.is_worth_a_pull(queue.acknowledged())
    })
}

/// An answer of other nodes that a client may wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Jobs,
    Vote,
    Permit,
}

/// Whether a share lacks an answer that has been requested.
pub(super) fn awaits(store: &Store, share: &Share, answer: Answer) -> bool {
    let Some(queue) = store.queues.queue(share.queue_id) else { return false };
    let permits = queue.limiter().map(|limiter| {
        let is_open = limiter.is_refusal_outdated(share.finished_permits);
        (limiter.permits(), if is_open { u32::MAX } else { limiter.likely_permits(store.now) })
    });
    let jobs = share.jobs.min(permits.map_or(u32::MAX, |(_, likely)| likely));
    match answer {
        Answer::Jobs => {
            let (needed, is_open) =
                (jobs.max(1), queue.traffic.as_ref().is_some_and(|traffic| traffic.suppliers.is_awaiting()));
            is_open
                && share
                    .pulls_for
                    .is_some_and(|priority| queue.candidates_from(priority, needed, &store.jobs) < needed)
        }
        Answer::Vote => queue.open_votes() > 0 && queue.voted_count() < jobs,
        Answer::Permit => permits.is_some_and(|(held, _)| held < jobs.min(queue.transferable_count() as u32)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_are_divided_as_if_taken_one_from_each_queue_in_turn() {
        let table: [(&[u32], u64, &[u32]); 6] = [
            (&[9], 4, &[4]),
            (&[9, 9], 5, &[3, 2]),
            (&[1, 9, 0], 4, &[1, 3, 0]),
            (&[2, 3], 50, &[2, 3]),
            (&[u32::MAX, 10, u32::MAX], u64::MAX, &[45, 10, 45]),
            (&[], 3, &[]),
        ];
        for (expected, count, jobs) in table {
            let mut shares = Vec::from_iter(expected.iter().map(|jobs| Share::new(QueueId::NONE, *jobs)));
            divide(&mut shares, count);
            assert_eq!(
                Vec::from_iter(shares.iter().map(|share| share.jobs)),
                jobs,
                "{count} of {expected:?}"
            );
        }
    }
}
