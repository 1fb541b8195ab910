//! Drains a leaving node: gives all of its jobs to the other nodes. `outcome_transfer.rs` hands over its outcomes.
//!
//! Queued jobs are transferred to another holder at once. Each job then gets as many replicas elsewhere as its producer
//! requested, or as there are nodes to store them. When they are confirmed, this node transfers the job and removes its
//! record. A leased job stays until its lease ends, so that the worker can renew and acknowledge it. Its replicas are
//! made meanwhile, in case this node is stopped earlier.
//!
//! A holder that runs RC1 is not notified that this node's replica is gone, and never replaces it. So a job with such a
//! holder also stays until it ends, unless the other nodes have all requested replicas.
//!
//! The drain scans the job table repeatedly, and limits the number of jobs that await confirmation. A job that no node
//! has taken is tried again in the next scan. `rules.rs` decides what happens to each job.

pub(crate) mod outcome_transfer;
mod rules;

use std::collections::VecDeque;

use super::adding::images::report_of;
use super::adding::{holders, placement, replica_sender};
use super::ends::collect;
use super::ownership::transfer;
use super::{Replicator, rc1};
use crate::bus::{Bid, Message, Notice};
use crate::engine::api::{Effects, JobState, Outgoing, Replication};
use crate::engine::local::Local;
use crate::engine::runtime::{Bulk, JobIndex};
use crate::engine::store::{JobScan, Phase, Store};
use crate::engine::timeouts::TERM_TIMEOUT;
use crate::types::{JobId, JobImage, Millis, NodeIndex, NodeSet, UnixMillis};
use rules::{DrainStep, HeldJob, Owner};

/// The most jobs that await confirmation at a time.
const WINDOW_JOBS: usize = 1000;

/// Returns the most bytes of bodies, or of outcomes, that await confirmation at a time: the transfer window, limited to
/// what links carry in a few milliseconds.
pub(super) fn window_bytes(store: &Store) -> usize {
    store.memory.transfer_window().clamp(256 << 10, 8 << 20) as usize
}

/// The pause after each batch of a scan.
const BATCH_INTERVAL: Millis = Millis(2);
/// The pause between two scans.
const SCAN_INTERVAL: Millis = Millis(100);
/// How long a replica may stay unconfirmed before its job is left to the next scan.
const CONFIRMATION_TIMEOUT: Millis = Millis(1000);
/// How long a leaving node waits before it gives replicas away. Two nodes that leave at the same time must learn of
/// each other first, or each would give its jobs to the other.
const START_DELAY: Millis = Millis(500);
/// How long another leaving node may leave a ping unanswered before it counts as cut off.
const SILENCE_TIMEOUT: Millis = Millis(500);

/// A job whose new replicas are not confirmed yet.
#[derive(Debug)]
struct UnconfirmedJob {
    job: JobId,
    bytes: usize,
    sent_at: UnixMillis,
}

/// The progress of a leaving node.
#[derive(Debug, Default)]
pub(crate) struct Drain {
    /// When the drain continues, or `None` if this node is not leaving.
    continue_at: Option<UnixMillis>,
    /// When this node begins to give replicas away.
    starts_at: UnixMillis,
    scan: JobScan,
    unconfirmed: VecDeque<UnconfirmedJob>,
    /// When the drain began. Cleared when the node is empty for the first time.
    began_at: Option<UnixMillis>,
    given_away: GivenAway,
}

/// What this node has given away since its process started. Holders that were unreachable then still look for those
/// jobs here.
#[derive(Clone, Copy, Debug, Default)]
struct GivenAway {
    /// The nodes that received jobs.
    to: NodeSet,
    /// The creation time of the newest of those jobs.
    youngest: UnixMillis,
}

/// How much more a drain may send before it waits for confirmations.
struct FreeWindow {
    jobs: usize,
    bytes: usize,
}

impl Drain {
    /// Returns when the drain continues. Once this node was found empty, it has work again only if a job arrives.
    pub(crate) fn next_deadline(&self, has_jobs: bool) -> Option<UnixMillis> {
        self.continue_at.filter(|_| has_jobs || self.began_at.is_some())
    }

    /// Stops the drain. The jobs that were given away stay where they are.
    pub(crate) fn stop(&mut self) {
        *self = Drain { given_away: self.given_away, ..Drain::default() };
    }

    /// Whether this node has been leaving for so long that no at-most-once job can still be in transfer to it.
    pub(super) fn has_waited_for_terms(&self, now: UnixMillis) -> bool {
        self.continue_at.is_some() && now.since(self.starts_at) > TERM_TIMEOUT
    }

    /// Returns how many more jobs and bytes may be sent.
    fn free_window(&self, store: &Store) -> FreeWindow {
        let bytes: usize = self.unconfirmed.iter().map(|job| job.bytes).sum();
        FreeWindow {
            jobs: WINDOW_JOBS.saturating_sub(self.unconfirmed.len()),
            bytes: window_bytes(store).saturating_sub(bytes),
        }
    }

    /// Removes a former member, whose row in the node table is about to be freed.
    pub(crate) fn forget_node(&mut self, node: NodeIndex) {
        self.given_away.to.remove(node);
    }
}

impl Replicator {
    /// Starts the drain, because this node begins to leave or has restarted while leaving.
    pub(super) fn begin_drain(&mut self, store: &mut Store) {
        let (now, starts_at) = (store.now, store.now + START_DELAY);
        self.drain = Drain {
            continue_at: Some(now),
            starts_at,
            scan: JobScan::START,
            began_at: Some(now),
            given_away: self.drain.given_away,
            ..Drain::default()
        };
        self.begin_outcome_transfer(store);
        store.agenda.work_by(now);
    }

    /// Does the next batch of the drain, if it is due.
    pub(super) fn continue_drain(&mut self, local: &mut Local, out: &mut Effects) {
        let now = local.store.now;
        if self.drain.continue_at.is_none_or(|at| at > now) || !local.rt.windows.is_open(Bulk::Drain) {
            return;
        }
        if !local.nodes.is_leaving() {
            self.drain.stop();
            return;
        }
        let mut unconfirmed = std::mem::take(&mut self.drain.unconfirmed);
        unconfirmed.retain(|job| {
            now.since(job.sent_at) < CONFIRMATION_TIMEOUT && local.store.jobs.find(&job.job).is_some()
        });
        self.drain.unconfirmed = unconfirmed;
        if now >= self.drain.starts_at {
            self.hand_over_outcomes(local, out);
        }
        let delay = if self.drain.scan.is_running() {
            self.drain_batch(local, out);
            BATCH_INTERVAL
        } else if !self.drain.unconfirmed.is_empty() {
            // Another scan would only find the unconfirmed jobs again.
            BATCH_INTERVAL
        } else {
            self.drain.scan = JobScan::START;
            SCAN_INTERVAL
        };
        self.drain.continue_at = Some(now + delay);
    }

    /// Logs that this leaving node is empty. Does so once, and not before the jobs in transit to it have had time to
    /// arrive.
    pub(crate) fn report_drained(&mut self, now: UnixMillis) {
        if now >= self.drain.starts_at
            && let Some(began_at) = self.drain.began_at.take()
        {
            let secs = now.since(began_at).0 as f64 / 1000.0;
            tracing::info!(
                "this node is leaving and holds no jobs any more, after {secs:.1} s: it can be stopped"
            );
        }
    }

    /// Scans as many jobs as the window allows.
    fn drain_batch(&mut self, local: &mut Local, out: &mut Effects) {
        let FreeWindow { jobs, bytes } = self.drain.free_window(&local.store);
        if jobs == 0 || bytes == 0 || !local.rt.windows.is_open(Bulk::Drain) {
            return;
        }
        let (mut found, mut found_bytes) = (Vec::new(), 0);
        let slots = local.store.agenda.scan_slots.take();
        self.drain.scan.visit(&local.store.jobs, slots, |index, job| {
            found.push(index);
            found_bytes += job.body().len();
            found.len() < jobs && found_bytes < bytes
        });
        local.rt.windows.count(Bulk::Drain, (found_bytes + found.len() * JobImage::MIN_LEN) as u64);
        for index in found {
            self.drain_job(local, index, out);
        }
    }

    /// Transfers a queued job to a confirmed holder, and takes the next step towards removing the job's record.
    fn drain_job(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        let job = &local.store.jobs[index];
        let capable = job
            .replicas()
            .confirmed()
            .intersection(target_nodes(local))
            .intersection(local.nodes.current_members());
        if job.phase == Phase::Queued && !job.is_at_most_once() && !capable.is_empty() {
            transfer::hand_to_any(local, index, out);
        }
        if local.store.now < self.drain.starts_at {
            return;
        }
        match rules::drain_step(self.held_job(local, index)) {
            DrainStep::Wait => {}
            DrainStep::Replicate => self.replicate_elsewhere(local, index, out),
            DrainStep::AskOwner(owner) => {
                let bid = Bid { number: 0, is_for_command: false, report: report_of(local, index) };
                local.rt.outbox.bid(owner, bid);
            }
            DrainStep::DropRecord => local.store.drop_record(index),
            // Without a node to drain to, the job stays like all the others.
            DrainStep::DeleteEverywhere if target_nodes(local).is_empty() => {}
            DrainStep::DeleteEverywhere => collect::delete_everywhere(local, index, out),
        }
    }

    /// Gathers the inputs of the decision about one job.
    fn held_job(&self, local: &Local, index: JobIndex) -> HeldJob {
        let job = &local.store.jobs[index];
        let (is_leased, is_at_most_once) = (job.phase == Phase::Leased, job.is_at_most_once());
        let may_hold_key_or_permit =
            || job.has_extras() || local.store.queues.policy(job.queue).may_limit_in_flight();
        HeldJob {
            phase: job.phase,
            is_at_most_once,
            is_owned: job.is_owned(),
            is_stub: job.is_stub(),
            owner: match job.owner().filter(|owner| local.nodes.possible_holders().contains(*owner)) {
                Some(owner) if local.nodes.current_members().contains(owner) => Owner::Answering(owner),
                Some(_) => Owner::Alive,
                None => Owner::Lost,
            },
            has_waited_for_terms: self.drain.has_waited_for_terms(local.store.now),
            is_worth_moving: is_leased
                && is_at_most_once
                && may_hold_key_or_permit()
                && local.nodes.rc1_members().is_empty(),
            has_replicas_elsewhere: is_leased && !is_at_most_once && has_replicas_elsewhere(local, index),
            disk_fails: local.store.disk.fails,
        }
    }

    /// Has all other holders confirm their replicas again, and adds holders if there are too few.
    ///
    /// This node's own list of confirmations is not enough: only the node that sent a replica knows whether it was
    /// confirmed, and a holder may have left since.
    fn replicate_elsewhere(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        debug_assert!(!matches!(local.store.jobs[index].phase, Phase::Ended | Phase::Replicating));
        let possible = possible_holders(local, index);
        let has_too_few_nodes = replicas_needed(local, index) > possible.len();
        // Send nothing if no node can take a replica, or if too few can and all of those have confirmed one.
        if possible.is_empty()
            || has_too_few_nodes && local.store.jobs[index].replicas().confirmed().contains_all(possible)
        {
            return;
        }
        let targets = target_nodes(local);
        let holders = local.store.jobs[index].holders().intersection(targets);
        let missing = local.nodes.missing_replicas(replicas_needed(local, index), holders, possible);
        replica_sender::verify_and_add_replicas(local, index, missing, out);
        self.note_unconfirmed_job(&mut local.store, index);
    }

    /// Counts a job against the window until it is gone or its confirmations time out.
    fn note_unconfirmed_job(&mut self, store: &mut Store, index: JobIndex) {
        let job = &store.jobs[index];
        let unconfirmed = UnconfirmedJob { job: job.id, bytes: job.body().len(), sent_at: store.now };
        self.drain.unconfirmed.push_back(unconfirmed);
    }

    /// Gives a job away if the confirmation that has just arrived was the last one that it needed.
    pub(super) fn on_replicated_elsewhere(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        debug_assert!(local.nodes.is_leaving());
        let state = local.store.jobs[index].state();
        // The other nodes may rely on this replica until they know that this node is leaving.
        if self.drain.starts_at > local.store.now {
            return;
        }
        if matches!(state, JobState::Active | JobState::Queued) && has_replicas_elsewhere(local, index) {
            self.hand_over(local, index, out);
        }
    }

    /// Gives away a job that has enough replicas elsewhere: transfers its ownership if this node has that, and drops
    /// the replica.
    fn hand_over(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        let job = &local.store.jobs[index];
        let (holders, created, is_at_most_once) = (job.holders(), job.ctime.millis(), job.is_at_most_once());
        let is_handed_over = match job.phase {
            // A command is acquiring the job, and would find it gone.
            _ if self.bids.is_wanted(&job.id) => false,
            // A plain replica can go, unless its record names this node as the owner or the job is at-most-once.
            _ if !job.is_owned() => job.owner() != Some(NodeIndex::MYSELF) && !is_at_most_once,
            Phase::HandingOff => false,
            // The job stays until its lease ends.
            Phase::Leased if !is_at_most_once => false,
            _ => transfer::hand_to_any(local, index, out),
        };
        if is_handed_over {
            let GivenAway { to, youngest } = self.drain.given_away;
            self.drain.given_away = GivenAway { to: to.union(holders), youngest: youngest.max(created) };
            if !is_at_most_once {
                holders::give_up_replica(local, index, out);
            }
        }
    }

    /// Adds the nodes to which this node has given jobs to the holders of an arriving job, which may have been one of
    /// them. The sender may not know who took the job then, and that node must receive the job's end.
    pub(crate) fn add_earlier_receivers(&mut self, local: &mut Local, index: JobIndex) {
        let (given_away, job) = (self.drain.given_away, &local.store.jobs[index]);
        if !given_away.to.is_empty() && job.ctime.millis() <= given_away.youngest && !job.is_at_most_once() {
            local.store.add_holders(index, given_away.to.intersection(local.nodes.members()));
        }
    }

    /// Whether a message that has waited for the disk confirms a replica that this node has given away meanwhile. The
    /// event loop must drop such a message: its receiver may be leaving by now, and would remove the last replica.
    pub(crate) fn is_withdrawn(&self, store: &Store, message: &Message<'_>) -> bool {
        let confirmed = match message {
            _ if self.drain.given_away.to.is_empty() => &[],
            Message::Notice { job, notice: Notice::GotJob } => std::slice::from_ref(job),
            Message::GotJobs { jobs } => jobs.as_slice(),
            _ => &[],
        };
        confirmed.iter().any(|job| store.jobs.find(job).is_none())
    }

    /// Answers a holder that reports the end of a job which this node lacks, with all nodes that may have received the
    /// job.
    ///
    /// If this node gave the job away while that holder was unreachable, the holder does not know who has it now. It
    /// would remove its record before the end has reached that node.
    pub(super) fn name_possible_receivers(
        &mut self,
        local: &mut Local,
        holder: NodeIndex,
        id: JobId,
        out: &mut Effects,
    ) {
        let may_have_left = local.nodes.is_leaving() || !self.drain.given_away.to.is_empty();
        if may_have_left && local.nodes.current_members().contains(holder) {
            // The node that took the job may be unreachable by now.
            let earlier = self.drain.given_away.to.intersection(local.nodes.members());
            let targets = target_nodes(local).union(earlier).without(NodeSet::only(holder));
            let nodes = targets.iter().map(|node| local.nodes.id(node)).collect::<Vec<_>>().into();
            local.nodes.send(holder, Outgoing::Other(Box::new(Message::Holders { job: id, nodes })), out);
        }
    }
}

/// Returns the nodes that can be given jobs.
pub(super) fn target_nodes(local: &Local) -> NodeSet {
    placement::candidates(local, Replication::Sync)
}

/// Returns the target nodes that hold a replica of the job, or can be asked for one.
fn possible_holders(local: &Local, index: JobIndex) -> NodeSet {
    let capable = target_nodes(local);
    // A job with an RC1 holder gains no other RC1 holder: see `resend_of_existing` in `adding/replica_sender.rs`.
    let new_holders = if rc1::rc1_holders(local, index).is_empty() {
        capable
    } else {
        capable.intersection(local.nodes.current_members())
    };
    capable.intersection(local.store.jobs[index].holders()).union(new_holders)
}

/// Returns how many replicas other nodes must have before this node removes its own.
fn replicas_needed(local: &Local, index: JobIndex) -> u32 {
    let job = &local.store.jobs[index];
    let wanted = u32::from(local.replicas_wanted(job)).max(1);
    if !job.holders().intersection(local.nodes.last_rc1_members()).is_empty() {
        return wanted;
    }
    let expected_back = local.nodes.future_targets(SILENCE_TIMEOUT, local.store.now);
    wanted.min(possible_holders(local, index).union(expected_back).len()).max(1)
}

/// Whether the nodes that can be given jobs have confirmed enough replicas.
fn has_replicas_elsewhere(local: &Local, index: JobIndex) -> bool {
    let replicas = local.store.jobs[index].replicas().confirmed().intersection(target_nodes(local));
    local.nodes.missing_replicas(replicas_needed(local, index), replicas, possible_holders(local, index)) == 0
}
