//! A read-only view of the engine for metrics, health checks and the list of workers. The driver uses it
//! between steps.

use std::net::SocketAddr;

use super::api::input::HandedJob;
use super::cluster::health::{Capacity, Pace, Process};
use super::local::Local;
use super::replication::Replicator;
use super::replication::repair::bootstrap::Bootstrap;
use super::replication::repair::shortage_scan::ReplicaShortage;
use crate::types::{JobDurations, JobId, MemoryParts, NodeId, UnixMillis};

/// A view of the engine for monitoring.
#[derive(Clone, Copy)]
pub struct Monitoring<'a>(pub(super) &'a Local, pub(super) &'a Replicator);

/// A member that has failed, was replaced, is refused, is lagging or is in a crash loop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TroubledPeer {
    /// Its identity.
    pub id: NodeId,
    /// Its address and the start of its ID.
    pub name: String,
    /// What is wrong.
    pub trouble: PeerTrouble,
    /// The client address of the non-member that has replaced it, if one has.
    pub(crate) replacement: Option<SocketAddr>,
}

/// What can be wrong with a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerTrouble {
    /// Its process has ended, or it has been silent for the node timeout.
    Failed,
    /// Another node has its address now.
    Replaced,
    /// It runs a release before 0.13.0, and is refused.
    TooOld,
    /// It answers too late, or confirms replicas too late.
    Lagging,
    /// It has crashed repeatedly, and has not stayed up for long yet.
    Unstable,
}

impl Monitoring<'_> {
    /// Returns the accounted memory by use.
    pub(crate) fn memory_parts(self) -> MemoryParts {
        self.0.store.memory_parts()
    }

    /// Returns the names of the queues that hold most of this node's job data.
    pub(crate) fn large_queues(self) -> Vec<Vec<u8>> {
        self.0.store.large_queues()
    }

    /// Whether more than half of the jobs of this node are dead letters.
    pub(crate) fn holds_mostly_dead_letters(self) -> bool {
        self.0.store.jobs.are_mostly_dead_letters()
    }

    /// Whether the keys of finished jobs take more than half of the memory in use.
    pub(crate) fn holds_mostly_keys(self) -> bool {
        self.0.store.outcomes.reserving_bytes() as u64 > self.0.store.used_memory() / 2
    }

    /// Returns the histograms of how long a queue's jobs have waited and run, if any job was timed.
    pub(crate) fn job_durations(self, queue: &[u8]) -> Option<JobDurations> {
        Some(self.0.store.queues.find_queue(queue)?.1.timing()?.durations)
    }

    /// Whether this node is new and has met none of its seeds, so that it refuses jobs with the default number of replicas.
    pub(crate) fn lacks_seeds(self) -> bool {
        self.0.nodes.is_alone()
            && self.0.nodes.unmet_seeds() > 0
            && self.0.rt.settings.default_replicate_min > 1
    }

    /// Returns the client address of a seed that this new node cannot meet, because the process there has the same ID.
    pub(crate) fn seed_with_duplicate_id(self) -> Option<SocketAddr> {
        self.0.nodes.seed_with_duplicate_id()
    }

    /// Whether no other node of `cluster-seeds` is running, although this one has waited for the node timeout.
    pub(crate) fn are_seeds_down(self, now: UnixMillis) -> bool {
        self.0.nodes.are_seeds_down(self.0.rt.settings.node_timeout, now)
    }

    /// Whether some member runs Disque 1.0-rc1, or did when it last answered.
    pub(crate) fn has_rc1_member(self) -> bool {
        self.0.nodes.has_rc1_member()
    }

    /// Whether this node has yet to meet a member of its cluster whose release it supports.
    pub(crate) fn awaits_supported_member(self) -> bool {
        self.0.nodes.awaits_supported_member()
    }

    /// Returns the IDs of the members whose wall clocks are far from this node's, and how many milliseconds each is ahead.
    pub(crate) fn skewed_peers(self) -> Vec<(crate::types::NodeId, i64)> {
        self.0.nodes.skewed_members().map(|(node, ahead)| (self.0.nodes.id(node), ahead)).collect()
    }

    /// The time of the wall clock.
    pub(crate) fn wall_now(self) -> crate::types::UnixMillis {
        self.0.store.wall_now()
    }

    /// Whether a job with the default replication would be refused, at once or by its timeout, for lack of nodes.
    pub(crate) fn lacks_nodes(self) -> bool {
        let (nodes, minimum) = (&self.0.nodes, self.0.rt.settings.default_replicate_min);
        let unable = nodes.with(Process::Exited(self.0.store.now)).union(nodes.with(Capacity::AnnouncedFull));
        let replicas = nodes.expected_targets().without(unable).len() + u32::from(!nodes.is_leaving());
        replicas < u32::from(nodes.default_replicate().min(minimum))
    }

    /// How many of this node's jobs have too few replicas.
    pub fn replica_shortage(self) -> ReplicaShortage {
        self.1.shortage_scan.shortage(self.0)
    }

    /// Whether this node has started without jobs, and still waits for the replicas that the members' jobs lack.
    pub fn is_bootstrapping(self) -> bool {
        self.1.bootstrap.wait(self.0).is_some() || self.may_have_unmet_cluster() || self.is_not_joined()
    }

    /// Whether this node accepts jobs on its own, although one of its seeds may be running and waiting to repair.
    fn may_have_unmet_cluster(self) -> bool {
        let nodes = &self.0.nodes;
        matches!(self.1.bootstrap, Bootstrap::Pending { .. })
            && nodes.unmet_seeds() > 0
            && !self.lacks_seeds()
            && nodes.may_seed_be_running()
    }

    /// Says what this node waits for, if it is bootstrapping.
    pub fn bootstrap_obstacle(self) -> Option<String> {
        if self.is_not_joined() {
            let reason = "this node has not joined the cluster that expects a member at its address; \
                          add it with disque --cluster add, or send it CLUSTER READY if it is to stay alone";
            return Some(reason.to_owned());
        }
        let of_seeds =
            || self.may_have_unmet_cluster().then(|| "no node of cluster-seeds has answered".to_owned());
        self.1.bootstrap.wait(self.0).map(|wait| wait.reason(self.0)).or_else(of_seeds)
    }

    /// Says what this node waits for, if its bootstrap takes longer than usual.
    pub(crate) fn lasting_bootstrap_obstacle(self) -> Option<String> {
        self.1.bootstrap.wait(self.0).filter(|wait| wait.is_overdue(self.0)).map(|wait| wait.reason(self.0))
    }

    /// How many members may hold the last replica of a job, because they have not reported since another was lost.
    pub fn unverified_nodes(self) -> u32 {
        self.0.nodes.unverified().len()
    }

    /// Whether jobs may exist only on members that are down.
    pub(crate) fn may_miss_jobs(self) -> bool {
        !self.0.nodes.readiness_sources().contains_all(self.0.nodes.unverified())
    }

    /// How many retryable jobs would be lost with this node, because they have a single replica.
    pub(crate) fn unreplicated_jobs(self) -> u64 {
        self.0.store.jobs.unreplicated()
    }

    /// Whether the other members have removed this node from their cluster.
    pub fn is_removed(self) -> bool {
        self.0.nodes.is_removed()
    }

    /// Whether this node is alone, although a cluster expects a member at its address.
    pub(crate) fn is_not_joined(self) -> bool {
        self.0.nodes.is_not_joined()
    }

    /// Returns the client address of a member of that cluster, if it is known.
    pub(crate) fn expected_by(self) -> Option<SocketAddr> {
        self.0.nodes.expected_by()
    }

    /// Returns the address of this node's port for clients, once it is known.
    pub(crate) fn own_address(self) -> Option<SocketAddr> {
        let me = self.0.nodes.hello_node(crate::types::NodeIndex::MYSELF, &self.0.rt.settings);
        me.ip.map(|ip| SocketAddr::new(ip, me.port))
    }

    /// Whether a client has used a member in Sentinel mode.
    pub(crate) fn is_sentinel_in_use(self) -> bool {
        self.0.nodes.is_sentinel_in_use()
    }

    /// Whether this node announces that it refuses new connections.
    pub(crate) fn is_at_maxclients(self) -> bool {
        self.0.nodes.is_at_maxclients()
    }

    /// The members that this node has trouble with.
    pub fn troubled_peers(self) -> Vec<TroubledPeer> {
        let nodes = &self.0.nodes;
        let failed = nodes.members().without(nodes.reported_holders(self.0.store.now));
        let (unstable, too_old) = (nodes.with(Process::InCrashLoop), nodes.members_of_old_releases());
        let describe = |node| {
            let trouble = match failed.contains(node) {
                true if nodes.with(Process::Replaced).contains(node) => PeerTrouble::Replaced,
                _ if too_old.contains(node) => PeerTrouble::TooOld,
                true => PeerTrouble::Failed,
                false if unstable.contains(node) => PeerTrouble::Unstable,
                false => PeerTrouble::Lagging,
            };
            TroubledPeer {
                id: nodes.id(node),
                name: nodes.name(node),
                trouble,
                replacement: nodes.address_of_replacement(node),
            }
        };
        failed.union(nodes.with(Pace::Slow)).union(unstable).union(too_old).iter().map(describe).collect()
    }

    /// Returns each purpose of `cluster/purposes.md`, and whether it includes this member.
    #[cfg_attr(not(feature = "internals"), allow(dead_code, reason = "only tests ask"))]
    pub fn purposes_of(self, member: &NodeId) -> [(&'static str, bool); 19] {
        let node = self.0.nodes.find_member(member);
        let purposes = self.0.nodes.purposes(self.0.store.now);
        purposes.map(|(name, nodes)| (name, node.is_some_and(|node| nodes.contains(node))))
    }

    /// How many jobs have matched no binding of their topic since the start.
    pub(crate) fn unmatched_jobs(self) -> u64 {
        self.0.store.statistics.unmatched_jobs
    }

    /// Returns the names of the members that report being too full to accept replicas.
    pub(crate) fn full_peers(self) -> Vec<String> {
        let nodes = &self.0.nodes;
        nodes.with(Capacity::AnnouncedFull).iter().map(|node| nodes.name(node)).collect()
    }

    /// Returns the current delivery of a job that is leased from this node.
    pub(crate) fn delivery_of(self, id: &JobId) -> Option<HandedJob> {
        let job = self.0.store.jobs.by_id(id).filter(|job| job.is_in_flight())?;
        Some(HandedJob { id: *id, nacks: job.nacks(), additional_deliveries: job.additional_deliveries() })
    }

    /// Whether the lease of this delivery is still running.
    #[inline]
    pub(crate) fn is_leased(self, handed: &HandedJob) -> bool {
        self.0.store.jobs.find_in_flight(handed).is_some()
    }
}
