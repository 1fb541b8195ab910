//! Counts the jobs that have fewer replicas than requested, for monitoring and for `verification.rs`.
//!
//! The count comes from a paced scan of the job table, so that jobs need no counter of their own. A scan runs after a
//! node has come or gone, when repair finds such a job, and again for as long as there are any. A healthy cluster runs
//! none.
//!
//! A scan takes time, and `disque --cluster wait` must not succeed meanwhile. So a job that lacks a confirmation is also
//! checked by itself after [`TIME_TO_CONFIRM`], and is reported at once if it still does.

use std::collections::VecDeque;

use crate::engine::local::Local;
use crate::engine::replication::ends::responsibility::is_first_of;
use crate::engine::runtime::JobIndex;
use crate::engine::store::{Job, JobScan, Phase, Store};
use crate::types::limits::TIME_TO_CONFIRM;
use crate::types::{Ctime, Millis, NodeIndex, NodeSet, UnixMillis};

/// The pause between two batches of a scan. It limits a scan to a few percent of the time, and to 800,000 jobs per
/// second.
const BATCH_INTERVAL: Millis = Millis(5);

/// The delay before a scan, in which the answers to the latest reports about jobs can arrive.
const SCAN_DELAY: Millis = Millis(300);

/// The most single jobs that one step checks.
const CHECKS_PER_STEP: usize = 2000;

/// The result of the last scan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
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
        let staying = cluster.returnable_members().without(cluster.departing_holders());
        CountedNodes {
            live: cluster.reported_holders(local.store.now),
            max_replicas: staying.len() + u32::from(!cluster.is_leaving()),
            staying,
            zones: cluster.zones_version(),
        }
    }

    /// Whether a job has too few replicas, and this node is the one that counts it. Those of a new job may be on their way.
    fn is_short(self, local: &Local, job: &Job) -> bool {
        let replicas = if is_new(local, job) { job.holders() } else { job.replicas().confirmed() };
        self.are_too_few(local, job, replicas)
    }

    /// Like [`CountedNodes::is_short`], for a job that has these `replicas`.
    fn are_too_few(self, local: &Local, job: &Job, replicas: NodeSet) -> bool {
        let replicas = replicas.intersection(self.live);
        // The owner counts the job. If it is not live, the holder of the highest rank does.
        let is_counted_here = || match job.owner().filter(|owner| self.live.contains(*owner)) {
            Some(owner) => owner == NodeIndex::MYSELF,
            None => is_first_of(local, replicas, job.id),
        };
        local.nodes.missing_replicas(self.wanted(local, job), replicas, self.staying) > 0 && is_counted_here()
    }

    /// Returns how many replicas a job is expected to have.
    fn wanted(self, local: &Local, job: &Job) -> u32 {
        if matches!(job.phase, Phase::Ended | Phase::Replicating) || job.is_at_most_once() {
            return 0;
        }
        self.max_replicas.min(local.replicas_wanted(job).into())
    }
}

/// Whether a job was created within [`TIME_TO_CONFIRM`] of now, by a clock that may be ahead.
fn is_new(local: &Local, job: &Job) -> bool {
    local.store.now.0.abs_diff(job.ctime.millis().0) < TIME_TO_CONFIRM.0
}

/// A job that is reported at the time `at`, unless it has its replicas by then.
#[derive(Clone, Copy, Debug)]
struct Check {
    at: UnixMillis,
    index: JobIndex,
    /// Reveals whether the slot was reused.
    ctime: Ctime,
}

/// The missing replicas that keep a rollout from going on. Only confirmed replicas count.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Gaps {
    /// The live nodes that should take a missing replica, whether or not they have room for it.
    pub(super) needed_nodes: NodeSet,
    /// Whether a job that should have several replicas has only one.
    pub(super) has_last_replicas: bool,
}

impl Gaps {
    fn is_empty(self) -> bool {
        self.needed_nodes.is_empty() && !self.has_last_replicas
    }

    /// Adds what a job lacks. `changed_at` is when a node last came or went.
    fn add(&mut self, local: &Local, job: &Job, nodes: CountedNodes, changed_at: UnixMillis) {
        // Later jobs have lost nothing. A busy node always has some whose confirmations are outstanding.
        if job.ctime.millis() > changed_at && nodes.live.contains_all(job.holders()) {
            return;
        }
        let (wanted, confirmed) =
            (nodes.wanted(local, job), job.replicas().confirmed().intersection(nodes.live));
        let Some(replicas) = replicas_to_check(local, job, confirmed, nodes.live) else { return };
        if local.nodes.missing_replicas(wanted, replicas, nodes.staying) == 0 {
            return;
        }
        let others = nodes.staying.intersection(nodes.live).without(replicas);
        let needed =
            if replicas.len() < wanted { others } else { local.nodes.outside_only_zone(replicas, others) };
        self.needed_nodes = self.needed_nodes.union(needed);
        self.has_last_replicas |= wanted > 1 && replicas.len() < 2;
    }
}

/// Returns the replicas that a job is known to have, or `None` if another node checks the job.
fn replicas_to_check(local: &Local, job: &Job, confirmed: NodeSet, live: NodeSet) -> Option<NodeSet> {
    if job.is_owned() {
        return Some(confirmed);
    }
    // RC1 nodes leave repair to the holder of the highest rank.
    if !job.has_announcing_owner() {
        return is_first_of(local, confirmed, job.id).then_some(confirmed);
    }
    let has_live_owner = job.owner().is_some_and(|owner| owner != NodeIndex::MYSELF && live.contains(owner));
    // Only an owner knows which holders have refused their replicas, and this job has yet to get a new one.
    (!has_live_owner).then_some(NodeSet::only(NodeIndex::MYSELF))
}

/// The state of the scan, and its last result.
#[derive(Debug, Default)]
pub(crate) struct ShortageScan {
    last: ReplicaShortage,
    nodes: CountedNodes,
    scan: JobScan,
    /// The count of the running scan so far.
    found: u64,
    /// What the running scan has found so far, and what the last one found.
    found_gaps: Gaps,
    gaps: Gaps,
    /// When a node last came or went.
    changed_at: UnixMillis,
    /// Whether another scan must follow the running one.
    is_requested: bool,
    next_at: Option<UnixMillis>,
    /// Ordered by time.
    checks: VecDeque<Check>,
}

impl ShortageScan {
    pub(in crate::engine::replication) fn next_deadline(&self) -> Option<UnixMillis> {
        self.next_at.into_iter().chain(self.checks.front().map(|check| check.at)).min()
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

    /// Returns the gaps that the last scan found, unless it is outdated.
    pub(super) fn gaps(&self, local: &Local) -> Option<Gaps> {
        (!self.shortage(local).is_outdated).then_some(self.gaps)
    }

    /// Scans the next batch if it is due. While `is_resyncing`, holders may still turn out to lack their replicas
    /// (`resync.rs`), so the scan starts again.
    pub(in crate::engine::replication) fn advance(&mut self, local: &mut Local, is_resyncing: bool) {
        let (now, nodes) = (local.store.now, CountedNodes::of(local));
        if local.store.jobs.len() == 0 || local.nodes.is_alone() {
            *self = ShortageScan { nodes, ..ShortageScan::default() };
            return;
        }
        if nodes != self.nodes || is_resyncing {
            (self.nodes, self.last.is_outdated, self.scan) = (nodes, true, JobScan::default());
            (self.changed_at, self.next_at) = (now, Some(now + SCAN_DELAY));
        }
        self.run_due_checks(local);
        if self.next_at.is_none_or(|at| at > now) {
            return;
        }
        if !self.scan.is_running() {
            (self.scan, self.found, self.is_requested) = (JobScan::START, 0, false);
            self.found_gaps = Gaps::default();
        }
        let slots = local.store.agenda.scan_slots.take();
        self.scan.visit(&local.store.jobs, slots, |_, job| {
            self.found += u64::from(nodes.is_short(local, job));
            self.found_gaps.add(local, job, nodes, self.changed_at);
            true
        });
        self.next_at = if self.scan.is_running() {
            Some(now + BATCH_INTERVAL)
        } else {
            self.last = ReplicaShortage { jobs: self.found, is_outdated: false };
            self.gaps = self.found_gaps;
            (self.found > 0 || !self.gaps.is_empty() || self.is_requested).then_some(now + SCAN_DELAY)
        };
    }

    /// Requests a scan if this job has too few replicas and none is requested yet.
    pub(in crate::engine::replication) fn request_if_short(&mut self, local: &mut Local, index: JobIndex) {
        let job = &local.store.jobs[index];
        // The scan may have passed this job before it lost a replica, or before this node became its owner.
        for gaps in [&mut self.gaps, &mut self.found_gaps] {
            gaps.add(local, job, self.nodes, self.changed_at);
        }
        // A count above zero already stops the operator, and is followed by another scan. That may overlook a new job.
        let needs_check = self.last.jobs == 0 || is_new(local, job);
        if !self.is_requested && (!self.gaps.is_empty() || CountedNodes::of(local).is_short(local, job)) {
            self.request(&mut local.store);
        }
        if needs_check {
            self.check_later(&mut local.store, index);
        }
    }

    fn request(&mut self, store: &mut Store) {
        self.is_requested = true;
        store.agenda.work_by(*self.next_at.get_or_insert(store.now + SCAN_DELAY));
    }

    /// Has a job reported unless its replicas are confirmed within [`TIME_TO_CONFIRM`].
    #[inline]
    pub(in crate::engine::replication) fn check_later(&mut self, store: &mut Store, index: JobIndex) {
        let at = store.now + TIME_TO_CONFIRM;
        self.checks.push_back(Check { at, index, ctime: store.jobs[index].ctime });
        store.agenda.work_by(at);
    }

    /// Raises the count to one, and requests a scan for the true count, if a job has not got its replicas in time.
    fn run_due_checks(&mut self, local: &mut Local) {
        for _ in 0..CHECKS_PER_STEP {
            let Some(check) = self.checks.pop_front_if(|check| check.at <= local.store.now) else { break };
            let job = local.store.jobs.get(check.index).filter(|job| { job.ctime } == check.ctime);
            // Only an ASYNC job is checked while it waits for its holders, and its producer already has the ID.
            let is_short = |job: &Job| {
                job.phase == Phase::Replicating
                    || self.nodes.are_too_few(local, job, job.replicas().confirmed())
            };
            if job.is_some_and(is_short) {
                // A running scan may have passed the job.
                (self.last.jobs, self.found) = (self.last.jobs.max(1), self.found.max(1));
                self.request(&mut local.store);
            }
        }
        if self.checks.is_empty() {
            self.checks.shrink_to_fit();
        }
    }
}
