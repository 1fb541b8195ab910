//! When a holder bids for a job (docs/internals/protocol/jobs.md, "Takeover").
//!
//! Replicas run no timers while their owner answers pings. When it falls silent, a pass sets a timer for each of them. When it is
//! gone, the pass lists them all at once. Bids go out from the oldest job of each queue in turn, while the pass is still running.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use super::super::Replicator;
use super::bids::BID_TIMEOUT;
use super::recheck::Recheck;
use super::rules::Rank;
use super::transfer;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::job::MIN_HOLDER_TIMEOUT;
use crate::engine::store::{Job, JobScan, Phase, Store, Todo};
use crate::types::ownership::{Stage, Version};
use crate::types::{Ctime, JobId, Millis, NodeIndex, NodeSet, UnixMillis};

/// How often the owners are looked at.
const CHECK_INTERVAL: Millis = Millis(100);
const STUB_DELAY: Millis = Millis(100);
/// The longest time between two pings to an owner.
const PING_INTERVAL: Millis = Millis(1000);
/// The shortest time for which a ping is unanswered before its node counts as silent.
const MIN_SILENCE_TIMEOUT: Millis = Millis(250);
/// How long a ping is unanswered before its node loses the jobs that were sent to it after its last answer.
const RECALL_AFTER: Millis = Millis(2000);
/// Widest addition to a timer, so that the holders of a job do not bid at the same instant.
const MAX_JITTER_MS: u64 = 500;
/// How long a holder leaves a job to one that ranks higher.
const LOWER_RANK_DELAY: Millis = Millis(1000);
/// How long after a start a holder that is not a member has to meet this node.
const NON_MEMBER_TIMEOUT: Millis = Millis(3000);
const BIDS_PER_STEP: usize = 500;

/// The owners of this node's replicas, and the replicas that wait for a bid.
#[derive(Debug)]
pub(crate) struct Takeovers {
    /// Whether a node that is gone loses its jobs before their retry time.
    pub(crate) is_fast: bool,
    watched: NodeSet,
    /// The shortest retry time among the replicas of each watched node.
    holder_timeouts: [Millis; NodeSet::CAPACITY as usize],
    /// The watched nodes whose replicas have timers or are listed; and those among them that are gone.
    absent: NodeSet,
    gone: NodeSet,
    /// The watched nodes from which transfers are recalled.
    late: NodeSet,
    check_at: UnixMillis,
    scan: JobScan,
    needs_scan: bool,
    /// The replicas for which this node ranks highest, and the queue whose turn it was last.
    top_ranked: BTreeMap<QueueId, BinaryHeap<Reverse<(Ctime, JobIndex)>>>,
    last_queue: QueueId,
    /// The others, and from when on. They go newest first, so that two holders meet in the middle.
    lower_ranked: Vec<JobIndex>,
    lower_ranked_at: UnixMillis,
    continue_at: UnixMillis,
    recheck: Recheck,
    /// Until then no restored job is resumed that a node outside the cluster holds too.
    awaits_non_members_until: UnixMillis,
}

/// When a replica that is due for a bid gets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BidPriority {
    /// As soon as possible.
    Top,
    /// After [`LOWER_RANK_DELAY`], in which a holder of higher rank can take the job.
    Lower,
}

/// Why this node plans a bid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BidTrigger {
    /// The replica or its owner has changed, which all holders notice at about the same time.
    Change,
    /// The replica's timer has fired. Its jitter has already separated the holders.
    Timer,
}

impl Default for Takeovers {
    fn default() -> Takeovers {
        Takeovers {
            is_fast: true,
            watched: NodeSet::EMPTY,
            holder_timeouts: [Millis(0); NodeSet::CAPACITY as usize],
            absent: NodeSet::EMPTY,
            gone: NodeSet::EMPTY,
            late: NodeSet::EMPTY,
            check_at: UnixMillis(0),
            scan: JobScan::default(),
            needs_scan: false,
            top_ranked: BTreeMap::new(),
            last_queue: QueueId::NONE,
            lower_ranked: Vec::new(),
            lower_ranked_at: UnixMillis(0),
            continue_at: UnixMillis(0),
            recheck: Recheck::default(),
            awaits_non_members_until: UnixMillis(0),
        }
    }
}

impl Takeovers {
    pub(in crate::engine::replication) fn next_deadline(&self) -> Option<UnixMillis> {
        let is_busy = self.needs_scan || self.scan.is_running() || !self.top_ranked.is_empty();
        let lower_ranked =
            (!self.lower_ranked.is_empty()).then_some(self.lower_ranked_at.max(self.continue_at));
        [
            (!self.watched.is_empty()).then_some(self.check_at),
            is_busy.then_some(self.continue_at),
            lower_ranked,
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// All jobs are gone.
    pub(in crate::engine::replication) fn clear(&mut self) {
        *self = Takeovers { is_fast: self.is_fast, ..Takeovers::default() };
    }

    /// All replicas are looked at again.
    pub(in crate::engine::replication) fn scan_all(&mut self, store: &mut Store) {
        self.needs_scan |= store.jobs.len() > 0;
        store.agenda.work_by(self.continue_at);
    }

    /// The append-only file is loaded.
    pub(in crate::engine::replication) fn restored(&mut self, store: &mut Store) {
        self.awaits_non_members_until = store.now + NON_MEMBER_TIMEOUT;
        self.scan_all(store);
    }

    /// Something has happened to a node.
    pub(in crate::engine::replication) fn check_owners_now(&mut self, store: &mut Store) {
        self.check_at = store.now;
        store.agenda.work_by(store.now);
    }

    pub(in crate::engine::replication) fn forget_node(&mut self, store: &mut Store, node: NodeIndex) {
        self.watched.remove(node);
        self.scan_all(store);
    }

    #[inline]
    fn note_owner(&mut self, store: &mut Store, owner: NodeIndex, holder_timeout: Millis) {
        self.recheck.seen.insert(owner);
        let known = &mut self.holder_timeouts[usize::from(owner.0)];
        if !self.watched.contains(owner) || holder_timeout < *known {
            *known = holder_timeout;
            self.watched.insert(owner);
            store.agenda.work_by(self.check_at);
        }
    }

    fn silent_since(&self, local: &Local, node: NodeIndex) -> Option<UnixMillis> {
        let timeout =
            self.holder_timeouts[usize::from(node.0)].0.saturating_sub(PING_INTERVAL.0 + BID_TIMEOUT.0);
        let silent =
            local.nodes.silent_since(node, Millis(timeout).max(MIN_SILENCE_TIMEOUT), local.store.now);
        silent.or_else(|| local.nodes.ignoring_since(node, local.rt.settings.node_timeout.max(RECALL_AFTER)))
    }

    fn late_since(&self, local: &Local, node: NodeIndex) -> Option<UnixMillis> {
        local.nodes.silent_since(node, RECALL_AFTER, local.store.now).filter(|_| self.is_fast)
    }

    /// Whether a job has gone to a node that has probably never read it.
    fn is_recalled(&self, local: &Local, job: &Job, owner: NodeIndex) -> bool {
        self.late_since(local, owner).is_some_and(|since| job.transferred_at().is_some_and(|at| at >= since))
    }

    /// When to bid for a replica; `None` while its owner can be relied on.
    fn bid_time(&self, local: &Local, job: &Job) -> Option<UnixMillis> {
        let (now, is_reliable) =
            (local.store.now, |owner| local.nodes.members().without(local.nodes.legacy()).contains(owner));
        let since = match job.owner() {
            Some(NodeIndex::MYSELF) if job.holders().intersection(local.nodes.non_members()).is_empty() => {
                return Some(now);
            }
            Some(NodeIndex::MYSELF) => return Some(now.max(self.awaits_non_members_until)),
            _ if !job.has_announcing_owner() => UnixMillis(0),
            None if self.is_fast => return Some(now),
            Some(owner) if self.is_fast && local.nodes.is_gone(owner, now) => return Some(now),
            Some(owner) if self.is_recalled(local, job, owner) => return Some(now),
            Some(owner) if is_reliable(owner) => self.silent_since(local, owner)?,
            _ => UnixMillis(0),
        };
        // Late enough to hear that the owner has queued the job.
        let grace = match job.stage() {
            Stage::Waiting | Stage::Dequeued => Millis(0),
            Stage::Leased | Stage::BackingOff | Stage::HandingOff => MIN_HOLDER_TIMEOUT,
            Stage::Delayed | Stage::Prepared => job.holder_timeout(),
        };
        let jitter =
            (job.id.words()[1] ^ u64::from(u32::from_le_bytes(local.nodes.me().prefix()))) % MAX_JITTER_MS;
        let at = (job.requeue_at() + grace).max(since + job.holder_timeout());
        Some(if at.is_never() { at } else { at + Millis(jitter) - BID_TIMEOUT })
    }

    fn enqueue_bid(&mut self, local: &mut Local, index: JobIndex, priority: BidPriority) {
        let mut job = local.store.jobs.marks(index);
        if job.set_todo(Todo::Bid, true) {
            return;
        }
        if priority == BidPriority::Top {
            self.top_ranked.entry(job.queue).or_default().push(Reverse((job.ctime, index)));
        } else {
            if self.lower_ranked.is_empty() {
                self.lower_ranked_at = local.store.now + LOWER_RANK_DELAY;
            }
            self.lower_ranked.push(index);
        }
        local.store.agenda.work_by(self.continue_at);
    }

    /// The next listed job: the queues take turns.
    fn pop(&mut self, now: UnixMillis) -> Option<JobIndex> {
        let later = self.top_ranked.range(QueueId(self.last_queue.0.saturating_add(1))..).next();
        let Some((&queue, _)) = later.or(self.top_ranked.first_key_value()) else {
            return (!self.scan.is_running() && self.lower_ranked_at <= now)
                .then(|| self.lower_ranked.pop())?;
        };
        self.last_queue = queue;
        let jobs = self.top_ranked.get_mut(&queue)?;
        let Reverse((_, index)) = jobs.pop()?;
        if jobs.is_empty() {
            self.top_ranked.remove(&queue);
        }
        Some(index)
    }

    /// Starts a pass if an owner has fallen silent or is gone.
    fn check_owners(&mut self, local: &mut Local) {
        let (now, mut absent, mut gone) = (local.store.now, NodeSet::EMPTY, NodeSet::EMPTY);
        let shortest = self
            .watched
            .iter()
            .map(|node| self.holder_timeouts[usize::from(node.0)])
            .min()
            .unwrap_or(PING_INTERVAL);
        self.watched = self.recheck.advance(local, self.watched, shortest);
        let reliable = local.nodes.members().without(local.nodes.legacy());
        let mut late = NodeSet::EMPTY;
        for node in self.watched.iter() {
            late.set(node, self.late_since(local, node).is_some());
            gone.set(node, self.is_fast && local.nodes.is_gone(node, now));
            absent.set(
                node,
                gone.contains(node) || !reliable.contains(node) || self.silent_since(local, node).is_some(),
            );
        }
        if !self.absent.contains_all(absent) || !self.gone.contains_all(gone) || !self.late.contains_all(late)
        {
            self.scan_all(&mut local.store);
        }
        (self.absent, self.gone, self.late, self.check_at) = (absent, gone, late, now + CHECK_INTERVAL);
        local.nodes.watch_closely(self.watched, PING_INTERVAL.min(Millis(shortest.0 / 10 * 6)));
    }
}

/// Whether no other holder that can take the job ranks higher.
fn ranks_first(local: &Local, job: &Job) -> bool {
    let rank = |node| Rank::of(&job.id, local.nodes.id(node), Version::UNKNOWN_OWNER);
    let rivals =
        job.replicas().confirmed().intersection(local.nodes.current()).intersection(local.nodes.reachable());
    let mut rivals = rivals.iter().filter(|node| !local.nodes.is_gone(*node, local.store.now));
    let own = rank(NodeIndex::MYSELF);
    job.owner() == Some(NodeIndex::MYSELF) || rivals.all(|node| rank(node) < own && !local.nodes.is_leaving())
}

fn is_replica(job: &Job) -> bool {
    !job.is_owned() && !matches!(job.phase, Phase::Ended | Phase::Replicating)
}

impl Replicator {
    /// A replica is new or has a new record: sees to it that this node bids for it in time.
    #[inline]
    pub(crate) fn watch(&mut self, local: &mut Local, index: JobIndex) {
        let job = &local.store.jobs[index];
        if job.is_at_most_once() {
            if job.is_stub() {
                local.store.wake_by(index, local.store.now + STUB_DELAY);
            }
            return;
        }
        if let Some(owner) =
            job.owner().filter(|owner| job.has_announcing_owner() && *owner != NodeIndex::MYSELF)
        {
            let (id, holder_timeout) = (job.id, job.holder_timeout());
            self.takeovers.note_owner(&mut local.store, owner, holder_timeout);
            if !self.takeovers.absent.union(self.takeovers.late).contains(owner) && !self.bids.is_wanted(&id)
            {
                return;
            }
        }
        self.plan_bid(local, index, BidTrigger::Change);
    }

    #[inline(never)]
    fn plan_bid(&mut self, local: &mut Local, index: JobIndex, trigger: BidTrigger) {
        let job = &local.store.jobs[index];
        match self.takeovers.bid_time(local, job) {
            _ if self.bids.is_open(&job.id) => {}
            _ if self.bids.is_wanted(&job.id) => self.takeovers.enqueue_bid(local, index, BidPriority::Top),
            Some(at) if at <= local.store.now => {
                let is_top = trigger == BidTrigger::Timer || ranks_first(local, job);
                self.takeovers.enqueue_bid(
                    local,
                    index,
                    if is_top { BidPriority::Top } else { BidPriority::Lower },
                )
            }
            Some(at) => local.store.wake_by(index, at),
            None => {}
        }
    }

    /// The job is a replica now, unless it has changed again.
    pub(crate) fn became_replica(&mut self, local: &mut Local, id: &JobId) {
        if let Some(index) = local.store.jobs.find(id).filter(|index| is_replica(&local.store.jobs[*index])) {
            self.watch(local, index);
        }
    }

    /// The timer of a replica has fired.
    pub(crate) fn on_replica_timer(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        debug_assert!(is_replica(&local.store.jobs[index]));
        let job = &local.store.jobs[index];
        if job.is_stub() {
            transfer::repeat_term(local, index, out);
        } else if !job.is_at_most_once() {
            self.plan_bid(local, index, BidTrigger::Timer);
        }
    }

    pub(in crate::engine::replication) fn continue_takeovers(
        &mut self,
        local: &mut Local,
        out: &mut Effects,
    ) {
        let now = local.store.now;
        if !self.takeovers.watched.is_empty() && self.takeovers.check_at <= now {
            self.takeovers.check_owners(local);
        }
        if self.takeovers.continue_at > now {
            return;
        }
        if !self.takeovers.scan.is_running() && std::mem::take(&mut self.takeovers.needs_scan) {
            self.takeovers.scan = JobScan::START;
        }
        if self.takeovers.scan.is_running() {
            for index in self.takeovers.scan.next(
                &local.store.jobs,
                local.store.agenda.scan_slots.take(),
                usize::MAX,
                is_replica,
            ) {
                self.watch(local, index);
            }
        }
        // Before the start barrier opens, the links on which objections would come may not be up.
        let is_held_back = local.nodes.holds_back_shared_jobs();
        let free_bids = if local.rt.is_joining || is_held_back {
            0
        } else {
            self.bids.free_window(now).min(BIDS_PER_STEP)
        };
        for _ in 0..free_bids {
            let Some(index) = self.takeovers.pop(now) else { break };
            self.bid_if_due(local, index, out);
        }
        if free_bids == 0 && !self.takeovers.scan.is_running() {
            self.takeovers.continue_at =
                now + if is_held_back && !local.rt.is_joining { CHECK_INTERVAL } else { Millis(1) };
        }
        if self.takeovers.lower_ranked.is_empty() {
            self.takeovers.lower_ranked = Vec::new();
        }
    }

    fn bid_if_due(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        // Another job may have the slot by now.
        if !local.store.jobs.get(index).is_some_and(is_replica)
            || !local.store.jobs.marks(index).set_todo(Todo::Bid, false)
        {
            return;
        }
        let job = &local.store.jobs[index];
        match self.takeovers.bid_time(local, job) {
            _ if self.bids.is_open(&job.id) => {}
            _ if self.bids.is_wanted(&job.id) => self.bid_again(local, index, out),
            Some(at) if at <= local.store.now => self.open_bid(local, index, out),
            Some(at) => local.store.wake_by(index, at),
            None => {}
        }
    }
}
