//! Keeps the outcomes of awaited jobs beyond their KEEP, while the job that names them or its dead letter exists.
//!
//! A callback reads these outcomes when it runs, which after a failure can be days later. Each holder of such a job
//! periodically *renews* them, and the owner has the nodes without a replica do the same. When the job is gone, the
//! renewals stop and the outcomes expire.
//!
//! A node that renews an outcome with a successor has all nodes renew that too.

use std::collections::{BTreeSet, VecDeque};

use crate::bus::Message;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::store::{JobScan, Phase, Store};
use crate::types::{JobId, Millis, NodeSet, UnixMillis, after};

/// The request ID (`round`) that marks an ASKJOBS as a renewal.
pub(super) const RENEWAL_REQUEST_ID: u64 = 1;
/// How many awaited jobs one step renews.
const BATCH: usize = 128;
/// The time between two steps.
const PAUSE: Millis = Millis(2);
/// A node passes a successor on only once in this time, although several nodes tell it to. It is less than the time
/// between two scans.
const FOLLOW_INTERVAL: Millis = Millis(60_000);

/// The scan for jobs that have awaited jobs.
#[derive(Debug, Default)]
pub(crate) struct Renewal {
    scan: JobScan,
    /// The awaited jobs that are found but not yet renewed, and the nodes that must be sent each.
    awaited: VecDeque<(JobId, NodeSet)>,
    continue_at: UnixMillis,
    /// The successors that were passed on, and when they are forgotten.
    followed: BTreeSet<JobId>,
    followed_until: UnixMillis,
}

impl Renewal {
    pub(crate) fn next_deadline(&self, store: &Store) -> Option<UnixMillis> {
        if self.is_running() { Some(self.continue_at) } else { store.outcomes.dependencies.renewal_at }
    }

    fn is_running(&self) -> bool {
        self.scan.is_running() || !self.awaited.is_empty()
    }

    /// Runs one bounded batch of the due work.
    pub(crate) fn continue_renewing(&mut self, local: &mut Local, out: &mut Effects) {
        if self.next_deadline(&local.store).is_none_or(|at| at > local.store.now) {
            return;
        }
        if !self.is_running() {
            (self.scan, local.store.outcomes.dependencies.renewal_at) = (JobScan::START, None);
        }
        if self.awaited.is_empty() {
            self.find_awaited(local);
        }
        let (mut jobs, mut nodes) = (Vec::new(), NodeSet::EMPTY);
        for (awaited, others) in Vec::from_iter(self.awaited.drain(..self.awaited.len().min(BATCH))) {
            self.renew(local, awaited);
            jobs.extend((!others.is_empty()).then_some(awaited));
            nodes = nodes.union(others);
        }
        let nodes = nodes.intersection(local.nodes.request_recipients());
        if !nodes.is_empty() {
            local.nodes.send_if_supported(nodes, &Message::AskJobs { round: RENEWAL_REQUEST_ID, jobs }, out);
        }
        self.continue_at = local.store.now + PAUSE;
    }

    /// Renews the outcomes of an awaited job at this node, and has its successor renewed at all nodes.
    pub(crate) fn renew(&mut self, local: &mut Local, awaited: JobId) {
        let Some(successor) = local.store.renew_awaited(awaited) else { return };
        if self.followed_until <= local.store.now {
            (self.followed, self.followed_until) = (BTreeSet::new(), local.store.now + FOLLOW_INTERVAL);
        }
        if self.followed.insert(successor) {
            self.awaited.push_back((successor, local.nodes.members()));
            local.store.agenda.work_by(self.continue_at.max(local.store.now));
        }
    }

    /// Scans the next slots for a batch of awaited jobs, and schedules another scan if it finds any.
    fn find_awaited(&mut self, local: &mut Local) {
        let slots = local.store.agenda.scan_slots.take();
        let (jobs, all) = (&local.store.jobs, local.nodes.members());
        self.scan.visit(jobs, slots, |_, job| {
            if job.has_extras() && job.phase != Phase::Ended {
                let others = if job.is_owned() { all.without(job.holders()) } else { NodeSet::EMPTY };
                self.awaited.extend(after::members(jobs.extras(job), 0).map(|awaited| (awaited, others)));
            }
            self.awaited.len() < BATCH
        });
        if !self.awaited.is_empty() {
            local.store.schedule_renewal();
        }
    }
}
