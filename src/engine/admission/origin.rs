//! Where a new job comes from, and which rules of admission hold for it.
//!
//! `admit` asks the methods of `Origin` which limits to check.

use crate::engine::api::policy::binding::Binding;
use crate::engine::runtime::JobIndex;
use crate::engine::store::derived::derived_suffix;

/// The cause of a new job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// ADDJOB, ADDJOBS, a schedule, or a THEN whose job this node does not hold.
    Client,
    /// ACKJOB … THEN, with the predecessor that this node holds.
    Successor(JobIndex),
    /// An add with REPLACE that does not increase the length of its queue.
    Replacement,
    /// REPLAY, which adds a retained job again.
    Replay,
    /// MOVE or a redrive.
    Move,
    /// A job that has failed for good, on its way to a dead-letter queue.
    DeadLetter,
    /// The transaction status check of a prepared job.
    StatusCheck,
    /// A job of a topic, for one bound queue.
    FanOut,
}

impl Origin {
    /// Whether memory, the disk, pauses, length limits and quotas can refuse the job. MOVE and REPLAY then wait and try again.
    ///
    /// Jobs of the other origins continue work that was already accepted. They count against the limits, but
    /// are never refused.
    #[inline]
    pub(crate) const fn obeys_limits(self) -> bool {
        match self {
            Origin::Client | Origin::Successor(_) | Origin::Replacement | Origin::Replay | Origin::Move => {
                true
            }
            Origin::DeadLetter | Origin::StatusCheck | Origin::FanOut => false,
        }
    }

    /// Whether the job adds to what its task holds, so that it is refused first if that task has filled the node.
    #[inline]
    pub(crate) const fn is_new_work(self) -> bool {
        matches!(self, Origin::Client | Origin::Replay)
    }

    /// Whether the job replaces another one on this node. The node then keeps it even if it is leaving or
    /// short of memory.
    #[inline]
    pub(crate) const fn replaces_source(self) -> bool {
        match self {
            Origin::Move | Origin::DeadLetter | Origin::FanOut => true,
            Origin::Client
            | Origin::Successor(_)
            | Origin::Replacement
            | Origin::Replay
            | Origin::StatusCheck => false,
        }
    }

    /// Returns the job that ends once this one exists, if that entitles the new job to the headroom of a full
    /// node.
    #[inline]
    pub(crate) fn replaced(self, source: Option<JobIndex>) -> Option<JobIndex> {
        match self {
            Origin::Successor(predecessor) => Some(predecessor),
            Origin::Move => source,
            _ => None,
        }
    }

    /// Whether the job waits for capacity in a full queue, regardless of the queue's `overflow` policy.
    #[inline]
    pub(crate) const fn waits_for_capacity(self) -> bool {
        match self {
            Origin::Replay | Origin::Move => true,
            Origin::Client
            | Origin::Successor(_)
            | Origin::Replacement
            | Origin::DeadLetter
            | Origin::StatusCheck
            | Origin::FanOut => false,
        }
    }

    /// Whether a binding of `queue` applies to the job.
    pub(crate) fn follows(self, binding: &Binding, queue: &[u8]) -> bool {
        match self {
            Origin::Client | Origin::Successor(_) | Origin::Replacement | Origin::Replay | Origin::Move => {
                true
            }
            // A wildcard binding does not catch these jobs in queues whose names end with `.dead` or
            // `.check`.
            Origin::DeadLetter | Origin::StatusCheck => binding.is_exact || derived_suffix(queue).is_none(),
            // Never fan out twice, because bindings may form a cycle.
            Origin::FanOut => false,
        }
    }
}
