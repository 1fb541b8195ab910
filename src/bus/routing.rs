//! The fields of the messages with which workers get the jobs of other nodes (`engine/delivery/routing`).

use crate::types::Ctime;

/// One row of WANTJOBS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// A queue, or the prefix of [`Want::ReportsByPrefix`].
    pub(crate) name: Box<[u8]>,
    pub(crate) want: Want,
}

/// What a node wants of another node's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Want {
    /// A report of its supply, now and after each change.
    Reports,
    /// The same for all queues with a prefix.
    ReportsByPrefix,
    Jobs(Pull),
    /// Declines an offer. With `is_busy`, the node has no idle worker at all, and will say when it has one.
    Nothing {
        is_busy: bool,
    },
}

/// A request for jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pull {
    /// How many jobs workers wait for.
    pub(crate) needed: u32,
    /// How many more they will take soon.
    pub(crate) extra: u32,
    /// If set, only jobs of at least this priority are of use.
    pub(crate) min_priority: Option<i64>,
    /// If set, the jobs are of use only if the next one was created earlier.
    pub(crate) created_before: Option<Ctime>,
    /// Whether the sender takes these for the receiver's last jobs. If they are, it needs no report.
    pub(crate) is_last: bool,
}

impl Pull {
    /// How many jobs will probably come. Few may have the priority.
    pub(crate) fn likely_jobs(self) -> u32 {
        if self.min_priority.is_some() { self.needed } else { self.jobs() }
    }

    pub(crate) fn jobs(self) -> u32 {
        self.needed.saturating_add(self.extra)
    }
}

/// One row of HAVEJOBS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub(crate) queue: Box<[u8]>,
    pub(crate) supply: Supply,
    /// How many of the jobs that the receiver has pulled will not come.
    pub(crate) missing: u32,
    /// Whether the receiver is told before the other watchers. It must pull the job, or decline it.
    pub(crate) is_offer: bool,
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
pub(crate) struct Supply {
    pub(crate) availability: Availability,
    /// The priority of its next job.
    pub(crate) priority: i64,
    /// When its oldest job was created, and when its next one.
    pub(crate) oldest: Ctime,
    pub(crate) next_created: Ctime,
    /// How many jobs are ready, or wait only for a limit.
    pub(crate) jobs: u32,
    /// Whether workers fetch from the queue at that node too.
    pub(crate) has_workers: bool,
    /// Whether it has groups that take turns, so that their age does not matter.
    pub(crate) takes_turns: bool,
}

impl Supply {
    pub(crate) fn ready_jobs(self) -> u32 {
        if self.availability == Availability::Ready { self.jobs } else { 0 }
    }
}
