//! The fields of PULL and SUPPLY, with which busy workers get the jobs of other nodes (`engine/delivery/routing/watching.rs`).

use crate::types::Ctime;

/// A request for jobs of one queue. It also subscribes its sender to the receiver's [`Supply`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pull {
    /// How many jobs workers wait for.
    pub(crate) needed: u32,
    /// How many more they will take soon. If none are needed, only a node without workers sends these.
    pub(crate) extra: u32,
    /// The lowest priority that is of use.
    pub(crate) min_priority: i64,
    /// Whether the sender awaits an answer.
    pub(crate) is_awaited: bool,
    /// Whether the sender knows nothing of the receiver's supply.
    pub(crate) is_first: bool,
}

/// Whether a node has jobs of a queue for the workers of other nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Availability {
    #[default]
    NoJobs = 0,
    /// Its jobs wait for a limit, or for earlier jobs of their groups. The end of a job may release one.
    Held = 1,
    Ready = 2,
}

/// What a node has in one queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Supply {
    pub(crate) availability: Availability,
    /// The priority of its next job, and when its oldest job was created.
    pub(crate) priority: i64,
    pub(crate) oldest: Ctime,
}

impl Supply {
    /// Whether a subscriber that knows `other` needs to be told of this supply. The oldest job changes too often for that.
    pub(crate) fn differs_from(self, other: Supply) -> bool {
        (self.availability, self.priority) != (other.availability, other.priority)
    }
}
