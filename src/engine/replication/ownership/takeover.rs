//! Decides when this node bids for a replica, in order to take it over from its owner (docs/internals/protocol/jobs.md,
//! "Takeover").
//!
//! Replicas run no timers while their owner answers pings. When the owner falls silent, a scan sets a timer for each of
//! its jobs. When it is *gone* (stopped, refusing connections, silent for a majority or forgotten), the scan makes them
//! all due at once. The bids start while the scan is still running, with the oldest job of each queue, and the queues
//! take turns.
//!
//! The holders of a job are ranked by a hash. Only the one of the top rank bids at once, which divides the jobs among
//! them.
//!
//! Other files call `watch` when a replica changes, and background work calls `continue_takeovers`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use super::super::Replicator;
use super::recheck::Recheck;
use super::rules::Rank;
use super::transfer;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::{Job, JobScan, Phase, Store, Todo};
use crate::engine::timeouts::{BID_TIMEOUT, LOWER_RANK_DELAY, MIN_HOLDER_TIMEOUT, RECALL_AFTER};
use crate::types::ownership::{Stage, Version};
use crate::types::{Ctime, JobId, Millis, NodeIndex, NodeSet, UnixMillis};

/// The owners are checked after each tick of the cluster, and at least this often: a node without members has no ticks.
const MAX_CHECK_INTERVAL: Millis = Millis(2000);
/// How often a node that holds its jobs back checks whether it may bid.
const HELD_BACK_PAUSE: Millis = Millis(100);
/// How soon the stub of a transferred at-most-once job repeats its term, once it is watched (`transfer.rs`).
const STUB_DELAY: Millis = Millis(100);
/// The longest time between two pings to an owner.
///
/// The interval is 60% of the shortest RETRY of the owner's jobs if that is less, because a holder must notice the
/// owner's silence before a job is due again.
const PING_INTERVAL: Millis = Millis(1000);
/// The shortest time for which a ping must be unanswered before its node counts as silent.
const MIN_SILENCE_TIMEOUT: Millis = Millis(250);
/// The most that is added to a replica's timer, so that the holders of a job do not bid at the same instant.
const MAX_JITTER_MS: u64 = 500;
/// How long after a start this node waits for holders that are not members to rejoin it.
const NON_MEMBER_TIMEOUT: Millis = Millis(3000);
const BIDS_PER_STEP: usize = 500;

/// The owners of this node's replicas, and the replicas that wait for a bid.
#[derive(Debug)]
pub(crate) struct Takeovers {
    /// Whether a node that is gone loses its jobs before their retry time (`cluster-fast-takeover`).
    pub(crate) is_fast: bool,
    /// The nodes that may own replicas that this node holds.
    watched: NodeSet,
    /// The shortest retry time among the replicas of each watched node, indexed by its row in the node table.
    holder_timeouts: [Millis; NodeSet::CAPACITY as usize],
    /// The watched nodes that cannot be relied on, so that their replicas have timers or wait for a bid.
    absent: NodeSet,
    /// The absent nodes that are gone.
    gone: NodeSet,
    /// The watched nodes that have been silent for [`RECALL_AFTER`].
    late: NodeSet,
    /// The absent nodes, each with the members that still hear it (`cluster/witnesses.rs`).
    witnessed: Vec<(NodeIndex, NodeSet)>,
    /// When the owners are checked next.
    check_at: UnixMillis,
    scan: JobScan,
    /// Whether a scan of all replicas must start, after the running one if there is one.
    needs_scan: bool,
    /// The replicas to bid for at once, by queue and oldest first.
    top_ranked: BTreeMap<QueueId, BinaryHeap<Reverse<(Ctime, JobIndex)>>>,
    /// The queue that the last of those bids came from.
    last_queue: QueueId,
    /// The replicas for which another holder ranks higher. They are taken newest first, so that the two holders work
    /// from opposite ends.
    lower_ranked: Vec<JobIndex>,
    /// When the bids for `lower_ranked` may begin.
    lower_ranked_at: UnixMillis,
    /// The earliest time at which the scan and the bids continue.
    continue_at: UnixMillis,
    recheck: Recheck,
    /// Until this time, this node does not bid for a restored job that a non-member holds too.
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
            witnessed: Vec::new(),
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

    /// Resets the state, after all jobs were removed.
    pub(in crate::engine::replication) fn clear(&mut self) {
        *self = Takeovers { is_fast: self.is_fast, ..Takeovers::default() };
    }

    /// Requests a scan that plans the bid of every replica again.
    pub(in crate::engine::replication) fn scan_all(&mut self, store: &mut Store) {
        self.needs_scan |= store.jobs.len() > 0;
        store.agenda.work_by(self.continue_at);
    }

    /// Plans the bids for the jobs that were loaded from the AOF.
    pub(in crate::engine::replication) fn restored(&mut self, store: &mut Store) {
        self.awaits_non_members_until = store.now + NON_MEMBER_TIMEOUT;
        self.scan_all(store);
    }

    /// Checks the owners in the next step, because the state of a node may have changed.
    pub(in crate::engine::replication) fn check_owners_now(&mut self, store: &mut Store) {
        self.check_at = store.now;
        store.agenda.work_by(store.now);
    }

    /// Checks the owners in the next step, if there are any.
    pub(in crate::engine::replication) fn follow_tick(&mut self, store: &mut Store) {
        self.check_at = store.now;
        if !self.watched.is_empty() {
            store.agenda.work_by(store.now);
        }
    }

    pub(in crate::engine::replication) fn forget_node(&mut self, store: &mut Store, node: NodeIndex) {
        self.watched.remove(node);
        self.scan_all(store);
    }

    /// Watches `owner`, closely enough for a replica with this timeout.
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

    /// Returns how long a ping to an owner may be unanswered.
    fn silence_timeout(&self, node: NodeIndex) -> Millis {
        // Leave time for a ping and a bid, so that the job is taken over within its retry time.
        let timeout =
            self.holder_timeouts[usize::from(node.0)].0.saturating_sub(PING_INTERVAL.0 + BID_TIMEOUT.0);
        Millis(timeout).max(MIN_SILENCE_TIMEOUT)
    }

    /// Returns when the owners are checked if no tick comes first. That is when the first of them falls silent or late.
    fn next_check(&self, local: &Local) -> UnixMillis {
        let now = local.store.now;
        let timeouts = self.watched.iter().flat_map(|node| {
            // A ping of this instant is nearly always answered, and the next tick sees it otherwise.
            let sent = local.nodes.unanswered_ping_at(node).filter(|sent| *sent < now);
            sent.into_iter().flat_map(move |sent| [sent + self.silence_timeout(node), sent + RECALL_AFTER])
        });
        timeouts
            .filter(|at| *at > now)
            .chain(self.recheck.next_batch_at())
            .fold(now + MAX_CHECK_INTERVAL, UnixMillis::min)
    }

    /// Returns since when an owner has been silent, or has been ignoring this node, if that has lasted long enough to
    /// matter for its replicas.
    fn silent_since(&self, local: &Local, node: NodeIndex) -> Option<UnixMillis> {
        let silent = local.nodes.silent_since(node, self.silence_timeout(node), local.store.now);
        silent.or_else(|| local.nodes.ignoring_since(node, local.rt.settings.node_timeout.max(RECALL_AFTER)))
    }

    /// Returns since when an owner may have received nothing, if its latest transfers are to be recalled. Its own messages prove
    /// nothing, since a link can break in one direction.
    fn late_since(&self, local: &Local, node: NodeIndex) -> Option<UnixMillis> {
        let silent =
            local.nodes.silent_since(node, RECALL_AFTER, local.store.now).filter(|_| self.is_fast)?;
        Some(local.nodes.answered_ping_at(node).map_or(silent, |at| at.min(silent)))
    }

    /// Whether a job was transferred to a node that has probably never received it.
    fn is_recalled(&self, local: &Local, job: &Job, owner: NodeIndex) -> bool {
        self.late_since(local, owner).is_some_and(|since| job.transferred_at().is_some_and(|at| at >= since))
    }

    /// Returns when to bid for a replica, or `None` while its owner can be relied on.
    fn bid_time(&self, local: &Local, job: &Job) -> Option<UnixMillis> {
        let now = local.store.now;
        let is_reliable = |owner| local.nodes.current_or_unknown_members().contains(owner);
        // The time since which the owner has been silent. An owner that announces nothing counts as always silent.
        let since = match job.owner() {
            // The record names this node, but is uncertain, for example after a restart.
            Some(NodeIndex::MYSELF) if job.holders().intersection(local.nodes.non_members()).is_empty() => {
                return Some(now);
            }
            Some(NodeIndex::MYSELF) => return Some(now.max(self.awaits_non_members_until)),
            Some(owner) if self.is_fast && is_watched(job) && local.nodes.is_lost_owner(owner, now) => {
                return Some(now);
            }
            _ if !job.has_announcing_owner() => UnixMillis(0),
            None if self.is_fast => return Some(now),
            Some(owner) if self.is_recalled(local, job, owner) => return Some(now),
            // Only the link to the owner is broken, since another holder still hears it.
            Some(owner) if is_reliable(owner) && is_witnessed(local, job, owner) => return None,
            Some(owner) if is_reliable(owner) => self.silent_since(local, owner)?,
            _ => UnixMillis(0),
        };
        // Wait long enough after the due time to learn that the owner has queued the job.
        let grace = match job.stage() {
            Stage::Waiting | Stage::Dequeued => Millis(0),
            Stage::Leased | Stage::BackingOff | Stage::HandingOff => MIN_HOLDER_TIMEOUT,
            Stage::Delayed | Stage::Prepared => job.holder_timeout(),
        };
        let jitter =
            (job.id.words()[1] ^ u64::from(u32::from_le_bytes(local.nodes.me().prefix()))) % MAX_JITTER_MS;
        let at = (job.requeue_at() + grace).max(since + job.holder_timeout());
        // The bid starts one timeout early, so that it is won on time.
        Some(if at.is_never() { at } else { at + Millis(jitter) - BID_TIMEOUT })
    }

    /// Adds a replica to those that wait for a bid, unless it is among them.
    fn enqueue_bid(&mut self, local: &mut Local, index: JobIndex, priority: BidPriority) {
        let mut job = local.store.jobs.marks(index);
        // `set_todo` returns whether the flag was set before.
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

    /// Returns the next replica to bid for. The queues take turns, and the replicas of lower rank come last.
    fn pop(&mut self, now: UnixMillis) -> Option<JobIndex> {
        let later = self.top_ranked.range(QueueId(self.last_queue.0.saturating_add(1))..).next();
        let Some((&queue, _)) = later.or(self.top_ranked.first_key_value()) else {
            let is_their_turn = !self.scan.is_running() && self.lower_ranked_at <= now;
            return if is_their_turn { self.lower_ranked.pop() } else { None };
        };
        self.last_queue = queue;
        let jobs = self.top_ranked.get_mut(&queue)?;
        let Reverse((_, index)) = jobs.pop()?;
        if jobs.is_empty() {
            self.top_ranked.remove(&queue);
        }
        Some(index)
    }

    /// Updates the state of the owners, and requests a scan if one has become absent, gone or late.
    fn check_owners(&mut self, local: &mut Local) {
        let (now, mut absent, mut gone) = (local.store.now, NodeSet::EMPTY, NodeSet::EMPTY);
        let shortest = self
            .watched
            .iter()
            .map(|node| self.holder_timeouts[usize::from(node.0)])
            .min()
            .unwrap_or(PING_INTERVAL);
        self.watched = self.recheck.advance(local, self.watched, shortest);
        let reliable = local.nodes.members().without(local.nodes.rc1_members());
        let mut late = NodeSet::EMPTY;
        for node in self.watched.iter() {
            late.set(node, self.late_since(local, node).is_some());
            gone.set(node, self.is_fast && local.nodes.is_lost_owner(node, now));
            absent.set(
                node,
                gone.contains(node) || !reliable.contains(node) || self.silent_since(local, node).is_some(),
            );
        }
        let has_lost_witness = (self.witnessed.iter()).any(|(node, witnesses)| {
            absent.contains(*node) && !local.nodes.witnesses(*node).contains_all(*witnesses)
        });
        self.witnessed = absent.iter().map(|node| (node, local.nodes.witnesses(node))).collect();
        if !self.absent.contains_all(absent)
            || !self.gone.contains_all(gone)
            || !self.late.contains_all(late)
            || has_lost_witness
        {
            self.scan_all(&mut local.store);
        }
        (self.absent, self.gone, self.late) = (absent, gone, late);
        self.check_at = self.next_check(local);
        // Ping the owners at least once in 60 % of the shortest retry time.
        local.nodes.watch_closely(self.watched, PING_INTERVAL.min(Millis(shortest.0 / 10 * 6)));
    }
}

/// Whether a job is taken over as soon as its owner is gone. That includes a source that is kept for a node which has replaced it
/// (`handoff.rs`).
#[inline]
fn is_watched(job: &Job) -> bool {
    job.has_announcing_owner() || job.stage() == Stage::HandingOff
}

/// Whether a holder of the job hears its owner.
fn is_witnessed(local: &Local, job: &Job, owner: NodeIndex) -> bool {
    !local.nodes.witnesses(owner).intersection(job.replicas().confirmed()).is_empty()
}

/// Whether no other holder that can take the job ranks higher.
fn ranks_first(local: &Local, job: &Job) -> bool {
    let rank = |node| Rank::of(&job.id, local.nodes.id(node), Version::UNKNOWN_OWNER);
    let rivals = job
        .replicas()
        .confirmed()
        .intersection(local.nodes.current_members())
        .intersection(local.nodes.expected_targets());
    let mut rivals = rivals.iter().filter(|node| !local.nodes.is_lost_owner(*node, local.store.now));
    let own = rank(NodeIndex::MYSELF);
    // A leaving node yields to any rival.
    job.owner() == Some(NodeIndex::MYSELF) || rivals.all(|node| rank(node) < own && !local.nodes.is_leaving())
}

/// Whether a job is active, and another node may own it.
fn is_replica(job: &Job) -> bool {
    !job.is_owned() && !matches!(job.phase, Phase::Ended | Phase::Replicating)
}

impl Replicator {
    /// Ensures that this node bids for a replica in time. Call this when a replica is new or its record has changed.
    #[inline]
    pub(crate) fn watch(&mut self, local: &mut Local, index: JobIndex) {
        let job = &local.store.jobs[index];
        if job.is_at_most_once() {
            if job.is_stub() {
                local.store.wake_by(index, local.store.now + STUB_DELAY);
            }
            return;
        }
        if let Some(owner) = job.owner().filter(|owner| is_watched(job) && *owner != NodeIndex::MYSELF) {
            let (id, holder_timeout, is_announced) =
                (job.id, job.holder_timeout(), job.has_announcing_owner());
            self.takeovers.note_owner(&mut local.store, owner, holder_timeout);
            // The usual case: the owner answers and no command waits, so the replica needs no timer.
            if is_announced
                && !self.takeovers.absent.union(self.takeovers.late).contains(owner)
                && !self.bids.is_wanted(&id)
            {
                return;
            }
        }
        self.plan_bid(local, index, BidTrigger::Change);
    }

    /// Makes a replica wait for a bid if that is due, and otherwise sets its timer if it needs one.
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

    /// Watches a job that this node no longer owns, unless it has changed again since.
    pub(crate) fn became_replica(&mut self, local: &mut Local, id: &JobId) {
        if let Some(index) = local.store.jobs.find(id).filter(|index| is_replica(&local.store.jobs[*index])) {
            self.watch(local, index);
        }
    }

    /// Handles the timer of a replica.
    pub(crate) fn on_replica_timer(&mut self, local: &mut Local, index: JobIndex) {
        debug_assert!(is_replica(&local.store.jobs[index]));
        let job = &local.store.jobs[index];
        if job.is_stub() {
            transfer::repeat_term(local, index);
        } else if !job.is_at_most_once() {
            self.plan_bid(local, index, BidTrigger::Timer);
        }
    }

    /// Checks the owners, continues the scan, and opens the bids that are due.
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
        // Do not bid while this node is joining or has just restarted: the links on which objections would arrive may
        // not be up.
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
        // No bid can be opened now, so pause instead of polling.
        if free_bids == 0 && !self.takeovers.scan.is_running() {
            self.takeovers.continue_at =
                now + if is_held_back && !local.rt.is_joining { HELD_BACK_PAUSE } else { Millis(1) };
        }
        // Free the list's memory.
        if self.takeovers.lower_ranked.is_empty() {
            self.takeovers.lower_ranked = Vec::new();
        }
    }

    /// Bids for a replica that has waited for its turn, if the reason still holds.
    fn bid_if_due(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        // Another job may have the slot by now. The flag shows whether the job in it waits for a bid.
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
