//! Where a new job comes from, and which rules of admission hold for it.

use crate::engine::api::policy::binding::Binding;
use crate::engine::runtime::JobIndex;
use crate::engine::store::derived::derived_suffix;

/// Who asks for a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// ADDJOB, ADDJOBS, a schedule, or a THEN whose job this node does not hold.
    Client,
    /// A THEN, which ends this job of this node.
    Successor(JobIndex),
    /// One of those with REPLACE, whose job makes its queue no longer.
    Replacement,
    Replay,
    /// MOVE or a redrive.
    Move,
    DeadLetter,
    /// The question whether a prepared job is to be committed.
    StatusCheck,
    /// A job of a topic, for one bound queue.
    FanOut,
}

impl Origin {
    /// Whether memory, the disk, pauses, length limits and quotas can refuse the job. MOVE and REPLAY then wait and try again.
    ///
    /// The other jobs were promised already: they count against the limits, and are accepted.
    #[inline]
    pub(crate) const fn obeys_limits(self) -> bool {
        match self {
            Origin::Client | Origin::Successor(_) | Origin::Replacement | Origin::Replay | Origin::Move => {
                true
            }
            Origin::DeadLetter | Origin::StatusCheck | Origin::FanOut => false,
        }
    }

    /// Whether the job takes the place of another one on this node. The node then keeps it even if it is leaving or short of memory.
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

    /// The job that ends when this one exists, if the step may use the headroom of a full node.
    #[inline]
    pub(crate) fn replaced(self, source: Option<JobIndex>) -> Option<JobIndex> {
        match self {
            Origin::Successor(predecessor) => Some(predecessor),
            Origin::Move => source,
            _ => None,
        }
    }

    /// Whether the job waits at a full queue whatever its `overflow` says.
    #[inline]
    pub(crate) const fn waits_for_room(self) -> bool {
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
            Origin::DeadLetter | Origin::StatusCheck => binding.is_exact || derived_suffix(queue).is_none(),
            // Bindings may form a cycle.
            Origin::FanOut => false,
        }
    }
}
