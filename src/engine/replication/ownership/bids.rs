//! Takes a job from its owner: a holder sends BID to the other holders, and owns the job once each has consented or
//! stayed silent.
//!
//! A live owner refuses the bid. If the bid is for a client's command, the owner transfers the job instead, so that
//! each command runs at the owner. `takeover.rs` decides when to bid without a command, and `resume.rs` how the winner
//! continues the job.
//!
//! A bid carries the bidder's report: what it knows of the owner and the job's state.

use std::collections::{BTreeMap, VecDeque};

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::super::{Replicator, handoff, rc1, repair};
use super::merge::note_arrival;
use super::reports::{live_job, report_back};
use super::resume::{NewDue, Resume, WonJob, resume};
use super::rules::{self, Answer, Rank, ReceivedBid};
use super::transfer;
use crate::bus::Bid;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::replication::adding::images::{ownership_of, report_of};
use crate::engine::runtime::{Event, JobIndex};
use crate::engine::store::{Phase, Queue, Store, Todo};
use crate::engine::timeouts::{BID_TIMEOUT, COMMAND_TIMEOUT, DELAY_AFTER_CONSENT, HAND_OFF_GRACE};
use crate::types::extras::{FAN_OUT_DEFERRED, KEY, NO_FAN_OUT, TARGETS};
use crate::types::{JobId, Millis, NodeIndex, NodeSet, UnixMillis};

/// The most open bids while the holders answer. More could keep a holder so busy that it appears silent.
const MAX_OPEN_BIDS: usize = 2000;
/// The most open bids while a holder is silent, so that each bid takes the whole timeout.
const MAX_OPEN_BIDS_IF_SILENT: usize = 50_000;
/// The most deadlines that one step handles.
const TIMEOUTS_PER_STEP: usize = 1000;

/// A bid that awaits answers.
#[derive(Debug)]
struct OpenBid {
    /// Distinguishes this bid from earlier ones for the same job.
    number: u32,
    /// The holders that have not answered yet.
    awaited: NodeSet,
    /// Whether the former owner has consented, which proves that it has no unannounced lease.
    owner_has_consented: bool,
}

/// An answer that lets a bid proceed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Approval {
    /// CONSENT to the bid with this number.
    Consent(u32),
    /// LACKJOBS: the node has no replica, so it cannot object to any bid.
    NoReplica,
}

/// This node's bids.
#[derive(Debug, Default)]
pub(crate) struct Bids {
    open: HashMap<JobId, OpenBid, FixedState>,
    /// The deadline, job and number of each recent bid, oldest first. An entry outlasts a bid that ends early.
    deadlines: VecDeque<(UnixMillis, JobId, u32)>,
    /// The jobs that commands wait for, each with the end of its [`COMMAND_TIMEOUT`].
    wanted: BTreeMap<JobId, UnixMillis>,
    last_number: u32,
    /// Until this time some holder counts as silent, because a bid has timed out.
    silent_until: UnixMillis,
}

impl Bids {
    pub(in crate::engine::replication) fn next_deadline(&self) -> Option<UnixMillis> {
        self.deadlines.front().map(|(at, ..)| *at)
    }

    /// Returns how many more bids may be opened.
    pub(super) fn free_window(&self, now: UnixMillis) -> usize {
        (if now < self.silent_until { MAX_OPEN_BIDS_IF_SILENT } else { MAX_OPEN_BIDS })
            .saturating_sub(self.open.len())
    }

    pub(super) fn is_open(&self, id: &JobId) -> bool {
        !self.open.is_empty() && self.open.contains_key(id)
    }

    /// Whether a command waits for the job.
    pub(in crate::engine::replication) fn is_wanted(&self, id: &JobId) -> bool {
        !self.wanted.is_empty() && self.wanted.contains_key(id)
    }

    /// Withdraws the bid for a job. Returns whether there was one. A waiting command keeps waiting.
    pub(in crate::engine::replication) fn withdraw(&mut self, id: &JobId) -> bool {
        self.open.remove(id).is_some()
    }

    /// Closes the bid for a job that this node now owns, or that has ended, and resumes the commands that wait for it.
    #[inline]
    pub(in crate::engine::replication) fn settle(&mut self, store: &mut Store, id: &JobId) {
        // Fast path: each open bid and each waiting command has a deadline.
        if !self.deadlines.is_empty() {
            self.open.remove(id);
            if self.wanted.remove(id).is_some() {
                store.emit(Event::Acquired(*id));
            }
        }
    }

    /// Discards all bids and resumes all waiting commands, after all jobs were removed.
    pub(in crate::engine::replication) fn clear(&mut self, store: &mut Store) {
        std::mem::take(self).wanted.into_keys().for_each(|id| store.emit(Event::Acquired(id)));
    }

    pub(in crate::engine::replication) fn forget_node(&mut self, node: NodeIndex) {
        self.open.values_mut().for_each(|bid| bid.awaited.remove(node));
    }
}

impl Replicator {
    /// Makes this node the owner of a job for a command. Returns whether the command can run now. If not,
    /// `Event::Acquired` follows.
    pub(crate) fn acquire(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) -> bool {
        let job = &local.store.jobs[index];
        if job.is_owned() || job.is_at_most_once() || matches!(job.phase, Phase::Ended | Phase::Replicating) {
            return true;
        }
        let id = job.id;
        if !self.bids.is_wanted(&id) {
            self.bids.wanted.insert(id, local.store.now + COMMAND_TIMEOUT);
            self.open_bid(local, index, out);
        }
        local.store.jobs[index].is_owned()
    }

    /// Takes a job without a bid, for a bulk command whose job has an RC1 or unreachable owner. Returns whether it
    /// did.
    pub(crate) fn seize(&mut self, local: &mut Local, index: JobIndex) -> bool {
        let job = &local.store.jobs[index];
        let is_possible = find_replica(&local.store, &job.id).is_some() && !job.is_at_most_once();
        if is_possible {
            self.take_over(local, index);
        }
        is_possible
    }

    /// Bids for a replica, replacing any earlier bid. Wins at once if no holder can answer.
    pub(super) fn open_bid(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        debug_assert!(!local.store.jobs[index].is_owned());
        debug_assert!(!matches!(local.store.jobs[index].phase, Phase::Ended | Phase::Replicating));
        let (job, now) = (&local.store.jobs[index], local.store.now);
        let (id, number) = (job.id, self.bids.last_number.wrapping_add(1));
        let mut awaited = job.holders().without(NodeSet::only(NodeIndex::MYSELF));
        // Do not wait for the holders that are gone.
        awaited.iter().for_each(|node| awaited.set(node, !local.nodes.is_lost_owner(node, now)));
        if self.bids.is_wanted(&id) {
            // RC1 nodes could only object. They are notified of the command's effect instead.
            awaited = awaited.without(local.nodes.rc1_members());
        }
        self.bids.last_number = number;
        self.bids.open.insert(id, OpenBid { number, awaited, owner_has_consented: false });
        self.bids.deadlines.push_back((now + BID_TIMEOUT, id, number));
        local.store.agenda.work_by(now + BID_TIMEOUT);
        if awaited.is_empty() {
            self.take_over(local, index);
        } else if self.bids.is_wanted(&id) && local.nodes.unanswering_peers(now).contains_all(awaited) {
            // These holders answer no pings and their silence would count as consent, so do not keep the client
            // waiting.
            self.send_bid(local, index, awaited, out);
            self.take_over(local, index);
        } else {
            self.send_bid(local, index, awaited, out);
        }
    }

    /// Sends the open bid for a job to `nodes`, each in its own protocol.
    fn send_bid(&mut self, local: &mut Local, index: JobIndex, nodes: NodeSet, out: &mut Effects) {
        let id = local.store.jobs[index].id;
        let Some(open) = self.bids.open.get(&id) else { return };
        let bid = Bid {
            number: open.number,
            is_for_command: self.bids.is_wanted(&id),
            report: report_of(local, index),
        };
        nodes
            .intersection(local.nodes.current_members())
            .iter()
            .for_each(|node| local.rt.outbox.bid(node, bid.clone()));
        rc1::send_bid(local, nodes.intersection(local.nodes.rc1_members()), id, out);
    }

    /// Sends the open bids that await a node again, because its link has just come up.
    pub(in crate::engine::replication) fn repeat_bids(
        &mut self,
        local: &mut Local,
        node: NodeIndex,
        out: &mut Effects,
    ) {
        let open = self.bids.open.iter().filter(|(_, bid)| bid.awaited.contains(node));
        let mut ids = Vec::from_iter(open.map(|(id, _)| *id));
        // The order of a hash table differs between platforms, and the engine must be deterministic.
        ids.sort_unstable();
        for id in ids {
            if let Some(index) = find_replica(&local.store, &id) {
                self.send_bid(local, index, NodeSet::only(node), out);
            }
        }
    }

    /// Handles one bid of a BID message: merges its report, and answers as [`rules::answer`] decides.
    pub(crate) fn bid_message(&mut self, local: &mut Local, sender: NodeIndex, bid: &Bid, out: &mut Effects) {
        let id = bid.report.job;
        // A bid proves that its sender is running. Bids without a command follow the sender's probes, which have
        // already proved that.
        if bid.is_for_command {
            local.nodes.note_running(sender);
        }
        let Some(index) = live_job(local, sender, id, out) else { return };
        if id.is_at_least_once() {
            local.store.add_holders(index, NodeSet::only(sender));
        }
        if handoff::end_if_replaced(local, index, out) {
            return self.bids.settle(&mut local.store, &id);
        }
        let merged = self.merge_report(local, sender, index, &bid.report);
        let job = &local.store.jobs[index];
        if job.is_at_most_once() && !job.is_owned() || job.phase == Phase::Replicating && bid.is_for_command {
            return;
        }
        let own_rank = self
            .bids
            .is_open(&id)
            .then(|| Rank::of(&id, local.nodes.me(), ownership_of(local, index).version.owner));
        let rank = Rank::of(&id, local.nodes.id(sender), bid.report.record.version.owner);
        let is_for_command = bid.is_for_command && local.nodes.current_members().contains(sender);
        match rules::answer(ReceivedBid { is_owner: job.is_owned(), merged, own_rank, rank, is_for_command })
        {
            Answer::HandOver => {
                local.store.confirm_replicas(index, NodeSet::only(sender));
                transfer::hand_over(local, index, sender, out);
            }
            Answer::Refuse => {
                // A higher version makes the bidder adopt this node's record, which ends its bid.
                local.store.next_step(index);
                report_back(local, sender, index);
            }
            Answer::Nothing => {}
            Answer::Outbid => self.send_bid(local, index, NodeSet::only(sender), out),
            Answer::Consent => {
                self.bids.withdraw(&id);
                // The bidder may become the owner, so a transfer that arrives from the former owner is void.
                local.store.jobs.contest(index);
                local.store.jobs.marks(index).set_todo(Todo::Bid, false);
                local.store.wake_by(index, local.store.now + DELAY_AFTER_CONSENT);
                local.rt.outbox.consent(sender, id, bid.number);
            }
        }
    }

    /// Handles CONSENT, which lists jobs with the numbers of their bids.
    pub(crate) fn consent_message(&mut self, local: &mut Local, sender: NodeIndex, bids: &[(JobId, u32)]) {
        for (id, number) in bids {
            if let Some(index) = find_replica(&local.store, id) {
                self.count_approval(local, index, sender, Approval::Consent(*number));
            }
        }
    }

    /// Counts a node's answer to the open bid for a job, and takes the job if it was the last answer awaited.
    pub(super) fn count_approval(
        &mut self,
        local: &mut Local,
        index: JobIndex,
        node: NodeIndex,
        approval: Approval,
    ) {
        let job = &local.store.jobs[index];
        let Some(bid) = self.bids.open.get_mut(&job.id) else { return };
        match approval {
            Approval::Consent(number) if number != bid.number => return,
            Approval::Consent(_) => {
                bid.owner_has_consented |= job.owner() == Some(node);
                local.store.confirm_replicas(index, NodeSet::only(node));
            }
            Approval::NoReplica => {}
        }
        bid.awaited.remove(node);
        if bid.awaited.is_empty() {
            self.take_over(local, index);
        }
    }

    /// Wins the bids whose timeout has passed, since silence counts as consent.
    pub(in crate::engine::replication) fn time_out_bids(&mut self, local: &mut Local, out: &mut Effects) {
        let now = local.store.now;
        for _ in 0..TIMEOUTS_PER_STEP {
            let Some((at, id, number)) = self.bids.deadlines.pop_front_if(|(at, ..)| *at <= now) else {
                if self.bids.deadlines.is_empty() {
                    self.bids.open.shrink_to_fit();
                }
                return;
            };
            let open = self.bids.open.get(&id).map(|bid| bid.number);
            // Skip the deadline of a bid that was replaced, or that has ended and left no command waiting.
            if open.is_some_and(|open| open != number) || open.is_none() && !self.bids.is_wanted(&id) {
                continue;
            }
            match find_replica(&local.store, &id) {
                // The job is no longer a replica. `Bids::settle` cannot be used, since it does nothing once the last
                // deadline is gone.
                None => {
                    self.bids.open.remove(&id);
                    if self.bids.wanted.remove(&id).is_some() {
                        local.store.emit(Event::Acquired(id));
                    }
                }
                // Either a command still waits after its bid was withdrawn, or this node has stalled and may not have
                // read the answers.
                Some(index) if open.is_none() || now.since(at) > BID_TIMEOUT => {
                    self.bid_again(local, index, out)
                }
                Some(index) => {
                    self.bids.silent_until = now + Millis(2 * BID_TIMEOUT.0);
                    let awaited = self.bids.open.get(&id).map_or(NodeSet::EMPTY, |bid| bid.awaited);
                    reset_silent_confirmations(local, index, awaited);
                    if self.bids.is_wanted(&id) {
                        local.nodes.note_timeout(awaited, at - BID_TIMEOUT, now);
                    }
                    self.take_over(local, index);
                }
            }
        }
    }

    /// Repeats a bid that has ended without a result. Takes the job at once if a command has waited too long for it.
    pub(super) fn bid_again(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        let is_overdue =
            self.bids.wanted.get(&local.store.jobs[index].id).is_some_and(|until| *until <= local.store.now);
        self.open_bid(local, index, out);
        if is_overdue && !local.store.jobs[index].is_owned() {
            self.take_over(local, index);
        }
    }

    /// Makes this node the owner of a job for which it has won a bid, or which it takes without one.
    fn take_over(&mut self, local: &mut Local, index: JobIndex) {
        debug_assert_ne!(local.store.jobs[index].phase, Phase::Ended);
        let (job, now) = (&local.store.jobs[index], local.store.now);
        let (id, term, extras) = (job.id, rules::term_after_bid(job.term()), local.store.jobs.extras(job));
        let has_consented = self.bids.open.remove(&id).is_some_and(|bid| bid.owner_has_consented);
        let has_stopped = |owner| owner == NodeIndex::MYSELF || local.nodes.stopped_at(owner).is_some();
        let Resume { stage, counts, due, may_have_fanned_out } = resume(WonJob {
            stage: job.stage(),
            is_due: job.requeue_at() <= now,
            is_parked: job.phase.is_parked(),
            is_for_command: self.bids.is_wanted(&id),
            has_announcing_owner: job.has_announcing_owner(),
            owner_has_yielded: has_consented
                || job.has_announcing_owner() && job.owner().is_some_and(has_stopped),
            is_topic_job: extras.get(TARGETS).is_some(),
            is_fan_out_deferred: extras.get(NO_FAN_OUT) == Some(FAN_OUT_DEFERRED),
        });

        if may_have_fanned_out {
            local.store.jobs.marks(index).mark_possible_fan_out();
        }
        local.store.count_attempt(index, counts);
        match due {
            NewDue::Unchanged => {}
            NewDue::Now => local.store.jobs.bring_forward(index, now),
            NewDue::AfterHandOffGrace => local.store.jobs.bring_forward(index, now + HAND_OFF_GRACE),
        }
        if counts.delivery {
            local.store.clear_progress(index);
        }
        let job = &local.store.jobs[index];
        let is_transfer = job.owner() == Some(NodeIndex::MYSELF) && job.step() == 0;
        local.store.assume_ownership(index, term, stage);
        local.store.announce(index, counts);
        let job = &local.store.jobs[index];
        // A transfer that needed a bid has arrived only now.
        if is_transfer
            && job.phase == Phase::Queued
            && let Some(from) = local.store.queues.queue(job.queue).and_then(Queue::awaited_supplier)
        {
            note_arrival(&mut local.store, from, index);
        }
        repair::check_replicas(local, index);
        if local.store.jobs.extras_at(index).get(KEY).is_some() {
            local.store.emit(Event::KeyedJobTakenOver(id));
        }
        if self.bids.wanted.remove(&id).is_some() {
            local.store.emit(Event::Acquired(id));
        }
    }
}

/// Discards the confirmations of the holders that have not answered a bid, so that repair asks them. A replica lists
/// the nodes that were asked to store the job. If the first owner was lost at that moment, they may never have received
/// it.
fn reset_silent_confirmations(local: &mut Local, index: JobIndex, silent: NodeSet) {
    let job = &local.store.jobs[index];
    if job.is_in_first_term() {
        // The former owner certainly had the job, and RC1 nodes answer a bid only to object.
        let exempt = job.owner().map_or(NodeSet::EMPTY, NodeSet::only).union(local.nodes.rc1_members());
        local.store.jobs.reset_confirmation(index, silent.without(exempt));
    }
}

/// Returns a job if this node can bid for it: it is active, and another node may own it.
fn find_replica(store: &Store, id: &JobId) -> Option<JobIndex> {
    store.jobs.find(id).filter(|index| {
        let job = &store.jobs[*index];
        !job.is_owned() && !matches!(job.phase, Phase::Ended | Phase::Replicating)
    })
}
