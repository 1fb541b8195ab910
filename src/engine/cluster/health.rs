//! Describes what can be wrong with a member.
//!
//! A node that runs may still be of no use. Its link may be down, it may answer late, its memory or disk may be full, or
//! an operator may be draining it. These conditions are independent, so each kind has its own axis here.
//!
//! No single verdict would serve, because each use of a member risks something else. Passing a member over for a new
//! replica costs nothing, so the first sign of trouble suffices. Taking its jobs over may run them twice, so that needs
//! proof. `purposes.rs` therefore derives one set of members for each use, and the rest of the engine sees only those.
//! `purposes.md` has the table of conditions and purposes.
//!
//! `links.rs`, `lag.rs`, `stalls.rs`, `failure.rs` and `presence.rs` collect the evidence.

use super::Cluster;
use crate::bus::Features;
use crate::engine::timeouts::MIN_REQUEST_TIMEOUT;
use crate::types::{NodeSet, UnixMillis};

/// How far this node's connection to a member has come.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) enum Connection {
    /// Its address is known, so a link can be opened.
    Addressed,
    /// Messages can be sent.
    Up,
    /// The link is up, and the member has answered a ping on it.
    Answered,
    /// The link is up, and the member treats this node as a member too. Otherwise it would ignore the messages.
    Mutual,
}

/// How promptly a member answers. Each condition is usually preceded by those above it.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) enum Pace {
    /// Shortly before this time, it has kept a worker waiting in vain, or left a ping unanswered for a moment.
    Late(UnixMillis),
    /// It has answered no replica for a moment, although another member has. It may be in a garbage collection.
    Overdue,
    /// It is overdue, and as many replicas wait for it as this node will buffer.
    Backlogged,
    /// It lags, keeps stalling, or was recently too slow to confirm a replica.
    Slow,
    /// It has let a ping or another request time out, and has not answered in time since.
    Lagging,
    /// It lags, and has exchanged no ping for a while before this time. So the cause is not its disk.
    Unanswering(UnixMillis),
    /// It has left a ping unanswered for `cluster-takeover-timeout`.
    Silent,
    /// It is silent for a majority of the nodes.
    Down,
}

/// What the failure detector says. A member with neither verdict is suspected: it has missed the node timeout here.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) enum Verdict {
    /// It is neither suspected nor failed.
    Trusted,
    /// A majority has suspected it.
    Failed,
}

/// What is known of a member's process.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) enum Process {
    /// It has announced that it has crashed repeatedly.
    InCrashLoop,
    /// It has announced that it has restarted with many jobs, and is learning which have ended.
    CatchingUp,
    /// It has shut down in order, so the state of all its jobs is known.
    Stopped,
    /// By this time, it has stopped or refuses connections.
    Exited(UnixMillis),
    /// Another node has taken its address, and it has not been found elsewhere.
    Replaced,
}

/// What a member lacks for more work.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) enum Capacity {
    /// Its last heartbeat said that it lacks the memory or the disk for replicas.
    AnnouncedFull,
    /// The same as of the last tick, which is faster to read.
    Full,
    /// It refuses new client connections.
    AtMaxClients,
}

/// What the operator intends for a member.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) enum Intent {
    /// It gives its jobs away. A node that was forgotten while leaving keeps this condition.
    Leaving,
}

/// A condition on one axis.
pub(in crate::engine) trait Condition {
    /// Returns the other members that are in it.
    fn members(self, cluster: &Cluster) -> NodeSet;
}

impl Cluster {
    /// Returns the other members that are in a condition. Outside this folder, only monitoring may ask.
    #[inline(always)]
    pub(in crate::engine) fn with(&self, condition: impl Condition) -> NodeSet {
        condition.members(self)
    }

    fn with_last_announced(&self, feature: Features) -> NodeSet {
        self.members()
            .filter(|node| self.table[node].last_features.is_some_and(|last| last.contains(feature)))
    }
}

impl Condition for Connection {
    #[inline(always)]
    fn members(self, cluster: &Cluster) -> NodeSet {
        let sets = cluster.table.sets();
        match self {
            Connection::Addressed => sets.addressed,
            Connection::Up => sets.linked,
            Connection::Answered => sets.answered,
            Connection::Mutual => sets.mutual,
        }
    }
}

impl Condition for Pace {
    #[inline(always)]
    fn members(self, cluster: &Cluster) -> NodeSet {
        let (lag, members) = (&cluster.lag, cluster.members());
        match self {
            Pace::Late(now) => cluster.late_members(now),
            Pace::Overdue => lag.overdue,
            Pace::Backlogged => lag.backlogged,
            Pace::Slow => lag.avoided,
            Pace::Lagging => lag.lagging,
            Pace::Unanswering(now) => lag.lagging.intersection(members).filter(|node| {
                cluster.table[node].last_exchange().is_none_or(|at| now.since(at) >= MIN_REQUEST_TIMEOUT)
            }),
            Pace::Silent => lag.silent,
            Pace::Down => lag.down.intersection(members),
        }
    }
}

impl Condition for Verdict {
    #[inline(always)]
    fn members(self, cluster: &Cluster) -> NodeSet {
        match self {
            Verdict::Trusted => cluster.table.sets().trusted,
            Verdict::Failed => cluster.table.sets().failed,
        }
    }
}

impl Condition for Process {
    fn members(self, cluster: &Cluster) -> NodeSet {
        let members = cluster.members();
        match self {
            Process::InCrashLoop => cluster.with_last_announced(Features::UNSTABLE),
            Process::CatchingUp => cluster.with_last_announced(Features::CATCHING_UP),
            Process::Stopped => members.filter(|node| cluster.stopped_at(node).is_some()),
            Process::Exited(now) => members.filter(|node| cluster.table[node].absence.has_exited(now)),
            Process::Replaced => {
                members.without(cluster.with(Verdict::Trusted)).without(cluster.with(Connection::Addressed))
            }
        }
    }
}

impl Condition for Capacity {
    #[inline(always)]
    fn members(self, cluster: &Cluster) -> NodeSet {
        match self {
            Capacity::AnnouncedFull => cluster.members_with(Features::FULL),
            Capacity::Full => cluster.lag.full,
            Capacity::AtMaxClients => cluster.members_with(Features::AT_MAXCLIENTS),
        }
    }
}

impl Condition for Intent {
    #[inline(always)]
    fn members(self, cluster: &Cluster) -> NodeSet {
        match self {
            Intent::Leaving => cluster.table.sets().leaving,
        }
    }
}
