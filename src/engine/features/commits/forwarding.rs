//! Forwards commits to the other nodes, and repeats them if a link or a node may have lost them.
//!
//! ENQUEUE at a node without a replica does not wait for the commit, and COMMIT has no reply. A link loses nothing unless it breaks, so
//! the node keeps its recent commits, and sends all of them again when a link or a member has changed. That is harmless,
//! because COMMIT acts only on jobs that are still prepared.

use std::collections::VecDeque;

use crate::bus::Message;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::runtime::Bulk;
use crate::engine::store::Store;
use crate::types::{JobId, Millis, UnixMillis};

/// The most commits that are remembered, in about 3 MB. If an older one was lost, its job stays prepared until its
/// status check.
const MAX_KEPT: usize = 100_000;
/// How many jobs one repeated message names.
const BATCH_SIZE: usize = 1000;
/// The least time between two checks for commits that have arrived.
const CHECK_INTERVAL: Millis = Millis(1000);
/// How long a message may wait for a disk before it reaches its link.
const MAX_SEND_DELAY: Millis = Millis(10_000);

/// The forwarded commits that may not have arrived.
#[derive(Debug, Default)]
pub(crate) struct ForwardedCommits {
    /// The jobs with the times of their last COMMIT, oldest first.
    sent: VecDeque<(JobId, UnixMillis)>,
    /// How many of the oldest have yet to be sent again.
    to_repeat: usize,
    check_at: UnixMillis,
}

impl ForwardedCommits {
    /// Sends COMMIT for these jobs to all nodes.
    pub(super) fn send(&mut self, local: &mut Local, jobs: Vec<JobId>, out: &mut Effects) {
        if jobs.is_empty() || local.nodes.is_alone() {
            return;
        }
        self.sent.extend(jobs.iter().map(|job| (*job, local.store.now)));
        let excess = self.sent.len().saturating_sub(MAX_KEPT);
        self.sent.drain(..excess);
        self.to_repeat = self.to_repeat.saturating_sub(excess);
        local.store.agenda.work_by(self.check_at);
        local.nodes.send_all(local.nodes.request_recipients(), &Message::Commit { jobs }, out);
    }

    /// Makes all kept commits due to be sent again.
    pub(crate) fn messages_may_be_lost(&mut self, store: &mut Store) {
        self.to_repeat = self.sent.len();
        if self.to_repeat > 0 {
            store.agenda.work_by(store.now);
        }
    }

    pub(crate) fn next_deadline(&self, local: &Local) -> Option<UnixMillis> {
        match self.to_repeat {
            0 => (!self.sent.is_empty()).then_some(self.check_at),
            _ => local.rt.windows.is_open(Bulk::Commits).then_some(local.store.now),
        }
    }

    /// Repeats the next batch of commits, or forgets those that have arrived.
    pub(crate) fn continue_forwarding(&mut self, local: &mut Local, out: &mut Effects) {
        if self.next_deadline(local).is_none_or(|at| at > local.store.now) {
            return;
        }
        if self.to_repeat == 0 {
            return self.forget_arrived(local);
        }
        let count = self.to_repeat.min(BATCH_SIZE);
        self.to_repeat -= count;
        let jobs = self.sent.drain(..count).map(|(job, _)| job).collect();
        local.rt.windows.count(Bulk::Commits, (count * size_of::<JobId>()) as u64);
        self.send(local, jobs, out);
    }

    /// Forgets the commits that must have arrived: if their link had broken, it would have timed out by now. Keeps all
    /// while a member is unreachable, since it may own their jobs.
    fn forget_arrived(&mut self, local: &Local) {
        let (now, nodes) = (local.store.now, &local.nodes);
        self.check_at = now + CHECK_INTERVAL;
        if !nodes.reliable_owners().contains_all(nodes.members()) {
            return;
        }
        let arrived_before = now - local.rt.settings.node_timeout - MAX_SEND_DELAY;
        self.sent.drain(..self.sent.partition_point(|(_, at)| *at < arrived_before));
        if self.sent.is_empty() {
            self.sent.shrink_to_fit();
        }
    }
}
