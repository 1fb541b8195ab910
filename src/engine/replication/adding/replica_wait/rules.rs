//! The decisions of a new job's wait for its replicas, as pure functions. `replica_wait.rs` applies them, and has the
//! table whose rows they cite.

use super::super::pending::{ReplicaWait, Requester};
use crate::engine::timeouts::ATTEMPT_INTERVAL;
use crate::types::{ExpBackoff, KeyMark, Millis, NodeSet, UnixMillis};

/// The longest time between two attempts when no node is left to add. A running node that has not confirmed by then
/// has refused the replica, for a reason that takes time to pass.
const MAX_ATTEMPT_INTERVAL: Millis = Millis(800);

/// The state of a wait when the job's timer fires.
#[derive(Clone, Copy, Debug)]
pub(super) struct WaitStatus {
    pub(super) requester: Requester,
    /// Whether the producer's timeout has passed.
    pub(super) is_past_deadline: bool,
    /// Whether the job has the fewest replicas that its producer accepts.
    pub(super) has_min_replicas: bool,
    /// Whether the job has all replicas that are worth waiting for.
    pub(super) has_enough_replicas: bool,
}

/// What a node does when the timer of a waiting job fires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextStep {
    /// It activates the job.
    Activate,
    /// It reports the timeout to the producers of this key, but keeps the job, because other producers of the key may
    /// already know its ID. A tentative job goes on waiting, and any other is activated with too few replicas.
    Keep(KeyMark),
    /// It replies NOREPL and deletes the job.
    Fail,
    /// It asks one more node, and repeats the unconfirmed requests.
    AskAgain,
}

/// Decides what to do when the timer of a waiting job fires.
pub(super) fn next_step(status: WaitStatus) -> NextStep {
    match status.requester {
        // Rows 1 and 2.
        _ if status.has_enough_replicas => NextStep::Activate,
        // Row 3.
        _ if !status.is_past_deadline => NextStep::AskAgain,
        // Row 4.
        _ if status.has_min_replicas => NextStep::Activate,
        // Row 5 has two exceptions, in which a producer may have the job's ID already.
        Requester::Nobody => NextStep::Activate,
        Requester::KeyLookup(key) => NextStep::Keep(key),
        Requester::Client(_) | Requester::Batch(_) => NextStep::Fail,
    }
}

/// Row 2: whether a job with `confirmed` replicas stops waiting for the `silent` nodes.
#[inline]
pub(super) fn accepts_fewer(wait: &ReplicaWait, confirmed: u32, silent: NodeSet, now: UnixMillis) -> bool {
    confirmed >= wait.min_replicas && (wait.refused_by.contains_all(silent) || wait.min_suffices_at <= now)
}

/// Returns the time of the attempt that follows `attempts` earlier ones. `unasked` are the nodes that could still be
/// added. The timer also fires when the minimum begins to suffice, and at the deadline.
#[inline(always)]
pub(super) fn next_attempt_at(
    wait: &ReplicaWait,
    attempts: u8,
    unasked: NodeSet,
    now: UnixMillis,
) -> UnixMillis {
    let delay = if unasked.is_empty() {
        ExpBackoff::new(ATTEMPT_INTERVAL, MAX_ATTEMPT_INTERVAL).delay(attempts)
    } else {
        ATTEMPT_INTERVAL
    };
    let min_suffices_at = Some(wait.min_suffices_at).filter(|at| *at > now);
    (now + delay).min(wait.deadline).min(min_suffices_at.unwrap_or(wait.deadline))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::api::ClientId;
    use crate::types::NodeIndex;

    const PEER: NodeSet = NodeSet::only(NodeIndex(1));
    const WAIT: ReplicaWait = ReplicaWait {
        requester: Requester::Nobody,
        deadline: UnixMillis(5000),
        min_replicas: 2,
        min_suffices_at: UnixMillis(1000),
        asked_at: None,
        sending: Millis(0),
        refused_by: NodeSet::EMPTY,
        reserves_capacity: false,
        asks_all: false,
    };

    #[test]
    fn a_job_fails_only_if_it_is_late_and_nobody_can_know_its_id() {
        let key = KeyMark([1; 16]);
        let late = WaitStatus {
            requester: Requester::Client(ClientId(1)),
            is_past_deadline: true,
            has_min_replicas: false,
            has_enough_replicas: false,
        };
        for (status, expected) in [
            (late, NextStep::Fail),
            (WaitStatus { requester: Requester::Batch(1), ..late }, NextStep::Fail),
            (WaitStatus { requester: Requester::Nobody, ..late }, NextStep::Activate),
            (WaitStatus { requester: Requester::KeyLookup(key), ..late }, NextStep::Keep(key)),
            (WaitStatus { has_min_replicas: true, ..late }, NextStep::Activate),
            (WaitStatus { is_past_deadline: false, has_min_replicas: true, ..late }, NextStep::AskAgain),
            (WaitStatus { is_past_deadline: false, has_enough_replicas: true, ..late }, NextStep::Activate),
        ] {
            assert_eq!(next_step(status), expected, "{status:?}");
        }
    }

    #[test]
    fn the_minimum_suffices_once_the_others_have_refused_or_timed_out() {
        let refused = ReplicaWait { refused_by: PEER, ..WAIT };
        for (wait, confirmed, now, expected) in
            [(WAIT, 2, 999, false), (WAIT, 2, 1000, true), (WAIT, 1, 1000, false), (refused, 2, 0, true)]
        {
            assert_eq!(accepts_fewer(&wait, confirmed, PEER, UnixMillis(now)), expected, "{wait:?} at {now}");
        }
    }

    #[test]
    fn attempts_back_off_only_when_no_node_is_left_to_ask() {
        let nobody = NodeSet::EMPTY;
        for (unasked, now, expected) in
            [(PEER, 0, 50), (nobody, 0, 800), (nobody, 900, 1000), (nobody, 4900, 5000)]
        {
            assert_eq!(next_attempt_at(&WAIT, 9, unasked, UnixMillis(now)), UnixMillis(expected));
        }
    }
}
