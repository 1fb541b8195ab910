//! Derives from the conditions of `health.rs` the set of members for each use, with the reason for it.
//!
//! Each is a row of the table in `purposes.md`, which a test compares with a running cluster. A set has only
//! other members, unless its comment names this node.

use super::Cluster;
use super::health::{Capacity, Connection, Intent, Pace, Process, Verdict};
use crate::types::{NodeIndex, NodeSet, UnixMillis};

const MYSELF: NodeSet = NodeSet::only(NodeIndex::MYSELF);

// Where new replicas go.
impl Cluster {
    /// Returns the members that a job can count on for its replicas. With too few, ADDJOB is refused at once. A link is
    /// not required, because an unsuspected node without one is most likely restarting.
    #[inline]
    pub(crate) fn expected_targets(&self) -> NodeSet {
        self.with(Verdict::Trusted)
            .intersection(self.with(Connection::Addressed))
            .without(self.with(Intent::Leaving))
    }

    /// Returns the expected targets that can be sent a replica now.
    #[inline]
    pub(crate) fn replica_targets(&self) -> NodeSet {
        self.expected_targets().intersection(self.with(Connection::Mutual))
    }

    /// Returns the members that get a replica only if a job would otherwise have too few.
    #[inline]
    pub(crate) fn avoided_targets(&self) -> NodeSet {
        self.with(Pace::Slow).union(self.with(Pace::Backlogged))
    }

    /// Returns the members that will probably refuse a replica. They are asked after the others, but
    /// before the avoided ones, since a refusal comes at once.
    #[inline]
    pub(crate) fn refusing_targets(&self) -> NodeSet {
        self.with(Capacity::Full)
    }

    /// Returns the members for which a job that has its minimum of replicas does not wait, so that one troubled node delays
    /// no producer.
    #[inline]
    pub(crate) fn unawaited_targets(&self) -> NodeSet {
        self.avoided_targets().union(self.refusing_targets()).union(self.with(Pace::Overdue))
    }
}

// Which replicas count.
impl Cluster {
    /// Returns this node and the members whose replicas repair relies on. Repair copies bodies, so it waits for the node
    /// timeout even if a process has exited.
    #[inline]
    pub(crate) fn counted_holders(&self) -> NodeSet {
        self.with(Verdict::Trusted).union(MYSELF)
    }

    /// Returns the counted holders whose replicas are reported as safe. An operator must not take another node away
    /// while one has exited, although repair has not begun.
    pub(crate) fn reported_holders(&self, now: UnixMillis) -> NodeSet {
        self.counted_holders().without(self.with(Process::Exited(now)))
    }

    /// Returns this node and the members that may still hold jobs and act on them. Whatever must not overlook a job waits
    /// for all of these, since a suspicion may be this node's own mistake.
    pub(crate) fn possible_holders(&self) -> NodeSet {
        self.members().without(self.with(Verdict::Failed)).union(MYSELF)
    }

    /// Returns the nodes that give their replicas away, although jobs still list them. They are given no work.
    #[inline]
    pub(crate) fn departing_holders(&self) -> NodeSet {
        self.with(Intent::Leaving)
    }
}

// Who is asked.
impl Cluster {
    /// Returns the members that are sent messages. Even a failed node is, since its link shows that it is back.
    #[inline]
    pub(crate) fn recipients(&self) -> NodeSet {
        self.with(Connection::Up)
    }

    /// Returns the members whose answers are not waited for, by a request that would go on after its timeout anyway.
    #[inline]
    pub(crate) fn unawaited_peers(&self) -> NodeSet {
        self.with(Pace::Lagging)
    }

    /// Returns the members whose jobs, votes and permits a worker does not wait for if it can get another job. Its time is
    /// lost meanwhile, so the first sign of a stall suffices.
    pub(crate) fn passed_over_peers(&self, now: UnixMillis) -> NodeSet {
        self.with(Pace::Late(now))
    }

    /// Returns the members that have lost what they held only in memory. A firewall can refuse connections too, so a majority
    /// must agree.
    pub(crate) fn ended_processes(&self, now: UnixMillis) -> NodeSet {
        self.with(Process::Exited(now)).intersection(self.with(Verdict::Failed))
    }

    /// Returns the members that vote on ordered groups. Full and leaving nodes vote too, because they still hold jobs.
    pub(crate) fn voters(&self) -> NodeSet {
        self.with(Connection::Mutual).intersection(self.current_members())
    }

    /// Returns the members whose reports an empty node awaits before it is ready. A silent one could hold it up for ever.
    pub(crate) fn readiness_sources(&self) -> NodeSet {
        self.reliable_owners().without(self.with(Pace::Silent))
    }
}

// Who is in charge.
impl Cluster {
    /// Returns the members that are left to finish what they have begun with a job, such as a commit or a hand-off.
    pub(crate) fn reliable_owners(&self) -> NodeSet {
        self.with(Verdict::Trusted).intersection(self.with(Connection::Answered))
    }

    /// Whether the jobs of a node are taken over at once. That may run them twice, so this node's own suspicion does not
    /// suffice: the node must have exited, or a majority or the operator must have given it up.
    pub(crate) fn is_lost_owner(&self, node: NodeIndex, now: UnixMillis) -> bool {
        self.with(Verdict::Failed).union(self.with(Pace::Down)).contains(node)
            || self.table.get(node).is_some_and(|row| row.absence.has_exited(now))
            || self.is_forgotten(node)
    }

    /// Returns the members that may coordinate queues. All nodes must choose alike, so a member that only lags for this
    /// one stays a candidate.
    pub(crate) fn coordinator_candidates(&self) -> NodeSet {
        self.replica_targets().without(self.silent_coordinators())
    }

    /// Returns the members to which clients in Sentinel mode may be sent.
    pub(crate) fn sentinel_candidates(&self) -> NodeSet {
        self.peers_on_this_side().without(self.with(Intent::Leaving)).intersection(self.current_members())
    }
}

impl Cluster {
    /// Returns each purpose by its name in the table.
    pub(in crate::engine) fn purposes(&self, now: UnixMillis) -> [(&'static str, NodeSet); 19] {
        [
            ("expected_targets", self.expected_targets()),
            ("replica_targets", self.replica_targets()),
            ("avoided_targets", self.avoided_targets()),
            ("refusing_targets", self.refusing_targets()),
            ("unawaited_targets", self.unawaited_targets()),
            ("counted_holders", self.counted_holders()),
            ("reported_holders", self.reported_holders(now)),
            ("possible_holders", self.possible_holders()),
            ("departing_holders", self.departing_holders()),
            ("recipients", self.recipients()),
            ("unawaited_peers", self.unawaited_peers()),
            ("passed_over_peers", self.passed_over_peers(now)),
            ("ended_processes", self.ended_processes(now)),
            ("voters", self.voters()),
            ("readiness_sources", self.readiness_sources()),
            ("reliable_owners", self.reliable_owners()),
            ("is_lost_owner", self.members().filter(|node| self.is_lost_owner(node, now))),
            ("coordinator_candidates", self.coordinator_candidates()),
            ("sentinel_candidates", self.sentinel_candidates()),
        ]
    }
}
