//! Counts the jobs that have fewer replicas than requested, for monitoring and for `bootstrap.rs`.
//!
//! The count comes from a paced scan of the job table, so that jobs need no counter of their own. A scan runs after a
//! node has come or gone, when repair finds such a job, and again for as long as there are any. A healthy cluster runs
//! none.

use super::responsibility::is_first_of;
use crate::bus::Features;
use crate::engine::local::Local;
use crate::engine::runtime::JobIndex;
use crate::engine::store::{Job, JobScan, Phase};
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

/// The pause between two batches of a scan. It limits a scan to a few percent of the time, and to 800,000 jobs per
/// second.
const BATCH_INTERVAL: Millis = Millis(5);

/// The delay before a scan, in which the answers to the latest reports about jobs can arrive.
const SCAN_DELAY: Millis = Millis(300);

/// For this long after a job's creation, a replica counts even if its holder has not confirmed it yet.
///
/// It must be at least `VERIFY_AFTER`, so that an unconfirmed replica of a new job is not reported as missing
/// before repair checks it.
const TIME_TO_CONFIRM: Millis = Millis(3000);

/// The result of the last scan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaShortage {
    /// The number of this node's jobs with too few replicas. Each job counts at one node, so the numbers of all nodes
    /// add up.
    pub jobs: u64,
    /// Whether a node has come or gone since the scan, so that `jobs` may be too low.
    pub is_outdated: bool,
}

/// The nodes against which replicas are counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct CountedNodes {
    /// The nodes whose replicas count.
    live: NodeSet,
    /// How many nodes could hold a replica if all members were up. No job is expected to have more.
    max_replicas: u32,
    /// The other nodes that could hold a replica if all members were up.
    staying: NodeSet,
    /// Changes when the zones do.
    zones: u32,
}

impl CountedNodes {
    fn of(local: &Local) -> CountedNodes {
        let cluster = &local.nodes;
        let staying = cluster.without_leaving(cluster.members()).without(cluster.replaced());
        CountedNodes {
            live: cluster.trusted().without(cluster.exited(local.store.now)),
            max_replicas: staying.len() + u32::from(!cluster.is_leaving()),
            staying,
            zones: cluster.zones_version(),
        }
    }

    /// Returns the nodes with a replica of a job, if they are too few and this node is the one that counts the job.
    fn too_few_replicas(self, local: &Local, job: &Job) -> Option<NodeSet> {
        if matches!(job.phase, Phase::Ended | Phase::Replicating) || job.is_at_most_once() {
            return None;
        }
        let is_new = local.store.now.since(job.ctime.millis()) < TIME_TO_CONFIRM;
        let replicas =
            if is_new { job.holders() } else { job.replicas().confirmed() }.intersection(self.live);
        let wanted = self.max_replicas.min(local.replicas_wanted(job).into());
        let is_counted = local.nodes.missing_replicas(wanted, replicas, self.staying) > 0
            // The owner counts the job. If it is not live, the holder of the highest rank does.
            && match job.owner().filter(|owner| self.live.contains(*owner)) {
                Some(owner) => owner == NodeIndex::MYSELF,
                None => is_first_of(local, replicas, job.id),
            };
        is_counted.then_some(replicas)
    }
}

/// The state of the scan, and its last result.
#[derive(Debug, Default)]
pub(crate) struct ShortageScan {
    last: ReplicaShortage,
    nodes: CountedNodes,
    scan: JobScan,
    /// The count of the running scan so far.
    found: u64,
    /// Whether the running scan, and the last one, have found a job whose missing replica some node could take.
    found_repairable: bool,
    has_repairable: bool,
    /// Whether another scan must follow the running one.
    is_requested: bool,
    next_at: Option<UnixMillis>,
}

impl ShortageScan {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.next_at
    }

    /// Returns the result of the last scan.
    pub(crate) fn shortage(&self, local: &Local) -> ReplicaShortage {
        if local.store.jobs.len() == 0 || local.nodes.is_alone() {
            return ReplicaShortage::default();
        }
        ReplicaShortage {
            is_outdated: self.last.is_outdated || self.nodes != CountedNodes::of(local),
            ..self.last
        }
    }

    /// Whether the last scan is up to date, and has found no job whose missing replica some node could take.
    pub(super) fn finds_nothing_to_repair(&self, local: &Local) -> bool {
        let shortage = self.shortage(local);
        !shortage.is_outdated && (shortage.jobs == 0 || !self.has_repairable)
    }

    /// Scans the next batch if it is due. While `is_resyncing`, holders may still turn out to lack their replicas
    /// (`resync.rs`), so the scan starts again.
    pub(super) fn advance(&mut self, local: &mut Local, is_resyncing: bool) {
        let (now, nodes) = (local.store.now, CountedNodes::of(local));
        if local.store.jobs.len() == 0 || local.nodes.is_alone() {
            *self = ShortageScan { nodes, ..ShortageScan::default() };
            return;
        }
        if nodes != self.nodes || is_resyncing {
            (self.nodes, self.last.is_outdated, self.scan) = (nodes, true, JobScan::default());
            self.next_at = Some(now + SCAN_DELAY);
        }
        if self.next_at.is_none_or(|at| at > now) {
            return;
        }
        if !self.scan.is_running() {
            (self.scan, self.found, self.is_requested) = (JobScan::START, 0, false);
            self.found_repairable = false;
        }
        let slots = local.store.agenda.scan_slots.take();
        let takers = local
            .nodes
            .reachable()
            .intersection(nodes.live)
            .without(local.nodes.members_with(Features::FULL));
        self.scan.visit(&local.store.jobs, slots, |_, job| {
            if let Some(replicas) = nodes.too_few_replicas(local, job) {
                self.found += 1;
                self.found_repairable |= !replicas.contains_all(takers)
                    && local.nodes.missing_replicas(local.replicas_wanted(job).into(), replicas, takers) > 0;
            }
            true
        });
        self.next_at = if self.scan.is_running() {
            Some(now + BATCH_INTERVAL)
        } else {
            self.last = ReplicaShortage { jobs: self.found, is_outdated: false };
            self.has_repairable = self.found_repairable;
            (self.found > 0 || self.is_requested).then_some(now + SCAN_DELAY)
        };
    }

    /// Requests a scan if this job has too few replicas and none is requested yet.
    pub(super) fn request_if_short(&mut self, local: &mut Local, index: JobIndex) {
        if !self.is_requested
            && CountedNodes::of(local).too_few_replicas(local, &local.store.jobs[index]).is_some()
        {
            self.is_requested = true;
            local.store.agenda.work_by(*self.next_at.get_or_insert(local.store.now + SCAN_DELAY));
        }
    }
}
