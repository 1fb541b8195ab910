//! Taking a job from its owner: a holder bids, and owns the job once all other holders have consented or stayed silent.
//!
//! A live owner refuses, unless the bid is for a command: then it hands the job over, so that each command runs at the owner.

use std::collections::{BTreeMap, VecDeque};

use super::super::{Replicator, legacy, repair};
use super::rules::{self, Answer, Rank};
use super::{live_job, report_back, transfer};
use crate::bus::Counts;
use crate::bus::internal::Bid;
use crate::engine::api::effect::Effects;
use crate::engine::runtime::event::Event;
use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::lifecycle::ownership::Todo;
use crate::engine::store::phase::Phase;
use crate::types::extras::{KEY, TARGETS};
use crate::types::ownership::Stage;
use crate::types::{JobId, Millis, NodeIndex, NodeSet, UnixMillis};

/// How long a bidder waits for objections. Must exceed a round trip.
pub(super) const WARNING_TIME: Millis = Millis(500);
/// How long a command waits for its job in all. Then it takes the job, whoever objects.
const COMMAND_TIMEOUT: Millis = Millis(2000);
/// How long a holder that has consented leaves the job to the bidder.
const DEFERENCE: Millis = Millis(1500);
/// How long a hand-off waits after a takeover for its successor to show up.
const HAND_OFF_GRACE: Millis = Millis(2000);

/// Most open bids while the holders answer, so that a busy one is not taken for silent; and while one is silent.
const WINDOW: usize = 2000;
const WINDOW_IN_SILENCE: usize = 50_000;
const TIMEOUTS_AT_ONCE: usize = 1000;

#[derive(Debug)]
struct OpenBid {
    number: u32,
    awaited: NodeSet,
    /// The former owner has consented, so it had not delivered the job in silence.
    owner_consents: bool,
}

/// This node's bids.
#[derive(Debug, Default)]
pub(crate) struct Bids {
    open: BTreeMap<JobId, OpenBid>,
    deadlines: VecDeque<(UnixMillis, JobId, u32)>,
    /// The jobs that commands wait for, and until when.
    wanted: BTreeMap<JobId, UnixMillis>,
    last_number: u32,
    /// Until then a holder is taken to be silent.
    silent_until: UnixMillis,
}

impl Bids {
    pub(in crate::engine::replication) fn next_deadline(&self) -> Option<UnixMillis> {
        self.deadlines.front().map(|(at, ..)| *at)
    }

    /// How many more bids may be opened.
    pub(super) fn room(&self, now: UnixMillis) -> usize {
        (if now < self.silent_until { WINDOW_IN_SILENCE } else { WINDOW }).saturating_sub(self.open.len())
    }

    pub(super) fn is_open(&self, id: &JobId) -> bool {
        !self.open.is_empty() && self.open.contains_key(id)
    }

    pub(in crate::engine::replication) fn is_wanted(&self, id: &JobId) -> bool {
        !self.wanted.is_empty() && self.wanted.contains_key(id)
    }

    /// True if there was a bid.
    pub(in crate::engine::replication) fn withdraw(&mut self, id: &JobId) -> bool {
        self.open.remove(id).is_some()
    }

    /// A job is this node's, or is over: commands may go on.
    #[inline]
    pub(in crate::engine::replication) fn settle(&mut self, store: &mut Store, id: &JobId) {
        if !self.deadlines.is_empty() {
            self.open.remove(id);
            if self.wanted.remove(id).is_some() {
                store.emit(Event::Acquired(*id));
            }
        }
    }

    /// All jobs are gone.
    pub(in crate::engine::replication) fn clear(&mut self, store: &mut Store) {
        std::mem::take(self).wanted.into_keys().for_each(|id| store.emit(Event::Acquired(id)));
    }

    pub(in crate::engine::replication) fn forget_node(&mut self, node: NodeIndex) {
        self.open.values_mut().for_each(|bid| bid.awaited.remove(node));
    }
}

impl Replicator {
    /// Makes this node the owner of a job for a command. If that takes a moment it returns false, and `Event::Acquired` follows.
    pub(crate) fn acquire(&mut self, store: &mut Store, index: JobIndex, out: &mut Effects) -> bool {
        let job = &store.jobs[index];
        if job.is_owned() || job.is_at_most_once() || matches!(job.phase, Phase::Ended | Phase::Replicating) {
            return true;
        }
        let id = job.id;
        if !self.bids.is_wanted(&id) {
            self.bids.wanted.insert(id, store.rt.now + COMMAND_TIMEOUT);
            self.open_bid(store, index, out);
        }
        store.jobs[index].is_owned()
    }

    /// Takes a job without asking, for a command on many jobs, if its owner is a legacy node or out of reach. True if it did.
    pub(crate) fn seize(&mut self, store: &mut Store, index: JobIndex) -> bool {
        let job = &store.jobs[index];
        let is_possible = replica(store, &job.id).is_some() && !job.is_at_most_once();
        if is_possible {
            self.win(store, index);
        }
        is_possible
    }

    /// Bids for a replica, in place of any earlier bid.
    pub(super) fn open_bid(&mut self, store: &mut Store, index: JobIndex, out: &mut Effects) {
        let (job, now) = (&store.jobs[index], store.rt.now);
        let (id, number) = (job.id, self.bids.last_number.wrapping_add(1));
        let mut awaited = job.holders().without(NodeSet::only(NodeIndex::MYSELF));
        awaited.iter().for_each(|node| awaited.set(node, !store.nodes.is_gone(node, now)));
        if self.bids.is_wanted(&id) {
            // They could only refuse. They hear of the command's effect.
            awaited = awaited.without(store.nodes.legacy());
        }
        self.bids.last_number = number;
        self.bids.open.insert(id, OpenBid { number, awaited, owner_consents: false });
        self.bids.deadlines.push_back((now + WARNING_TIME, id, number));
        store.rt.work_by(now + WARNING_TIME);
        if awaited.is_empty() {
            self.win(store, index);
        } else {
            self.send_bid(store, index, awaited, out);
        }
    }

    fn send_bid(&mut self, store: &mut Store, index: JobIndex, nodes: NodeSet, out: &mut Effects) {
        let id = store.jobs[index].id;
        let Some(open) = self.bids.open.get(&id) else { return };
        let bid = Bid {
            number: open.number,
            is_for_command: self.bids.is_wanted(&id),
            report: store.report_of(index),
        };
        nodes
            .intersection(store.nodes.current())
            .iter()
            .for_each(|node| store.rt.outbox.bid(node, bid.clone()));
        legacy::warn(store, nodes.intersection(store.nodes.legacy()), id, out);
    }

    /// A link to a node has come up, which open bids could not reach.
    pub(in crate::engine::replication) fn repeat_bids(
        &mut self,
        store: &mut Store,
        node: NodeIndex,
        out: &mut Effects,
    ) {
        let open = self.bids.open.iter().filter(|(_, bid)| bid.awaited.contains(node));
        for index in open.filter_map(|(id, _)| replica(store, id)).collect::<Vec<_>>() {
            self.send_bid(store, index, NodeSet::only(node), out);
        }
    }

    /// BID.
    pub(crate) fn bid_message(&mut self, store: &mut Store, sender: NodeIndex, bid: &Bid, out: &mut Effects) {
        let id = bid.report.job;
        let Some(index) = live_job(store, sender, id, out) else { return };
        if id.is_at_least_once() {
            store.add_holders(index, NodeSet::only(sender));
        }
        let merged = self.merge_report(store, sender, index, &bid.report);
        let job = &store.jobs[index];
        if job.is_at_most_once() && !job.is_owned() || job.phase == Phase::Replicating && bid.is_for_command {
            return;
        }
        let own_rank = self
            .bids
            .is_open(&id)
            .then(|| Rank::of(&id, store.nodes.me(), store.ownership_of(index).version.owner));
        let rank = Rank::of(&id, store.nodes.id(sender), bid.report.record.version.owner);
        let can_hand_over = bid.is_for_command && store.nodes.current().contains(sender);
        match rules::answer(job.is_owned(), merged, own_rank, rank, can_hand_over) {
            Answer::HandOver => {
                store.confirm_replicas(index, NodeSet::only(sender));
                transfer::hand_over(store, index, sender, out);
            }
            Answer::Refuse => {
                store.next_step(index);
                report_back(store, sender, index);
            }
            Answer::Nothing => {}
            Answer::Outbid => self.send_bid(store, index, NodeSet::only(sender), out),
            Answer::Consent => {
                self.bids.withdraw(&id);
                store.contest(index);
                store.jobs[index].set_todo(Todo::Bid, false);
                store.wake_by(index, store.rt.now + DEFERENCE);
                store.rt.outbox.consent(sender, id, bid.number);
            }
        }
    }

    /// CONSENT.
    pub(crate) fn consent_message(&mut self, store: &mut Store, sender: NodeIndex, bids: &[(JobId, u32)]) {
        for (id, number) in bids {
            if let Some(index) = replica(store, id) {
                self.count_answer(store, index, sender, Some(*number));
            }
        }
    }

    /// A node consents to the bid with this number, or has no replica.
    pub(super) fn count_answer(
        &mut self,
        store: &mut Store,
        index: JobIndex,
        node: NodeIndex,
        number: Option<u32>,
    ) {
        let job = &store.jobs[index];
        let Some(bid) =
            self.bids.open.get_mut(&job.id).filter(|bid| number.is_none_or(|number| number == bid.number))
        else {
            return;
        };
        bid.awaited.remove(node);
        bid.owner_consents |= number.is_some() && job.owner() == Some(node);
        if number.is_some() {
            store.confirm_replicas(index, NodeSet::only(node));
        }
        if bid.awaited.is_empty() {
            self.win(store, index);
        }
    }

    /// Silence counts as consent.
    pub(in crate::engine::replication) fn time_out_bids(&mut self, store: &mut Store, out: &mut Effects) {
        let now = store.rt.now;
        for _ in 0..TIMEOUTS_AT_ONCE {
            let Some((at, id, number)) = self.bids.deadlines.pop_front_if(|(at, ..)| *at <= now) else {
                return;
            };
            let open = self.bids.open.get(&id).map(|bid| bid.number);
            if open.is_some_and(|open| open != number) || open.is_none() && !self.bids.is_wanted(&id) {
                continue;
            }
            match replica(store, &id) {
                // `settle` looks only while there are deadlines.
                None => {
                    self.bids.open.remove(&id);
                    self.bids.wanted.remove(&id).into_iter().for_each(|_| store.emit(Event::Acquired(id)));
                }
                // This node did not run, and may not have read the answers.
                Some(index) if open.is_none() || now.since(at) > WARNING_TIME => {
                    self.bid_again(store, index, out)
                }
                Some(index) => {
                    self.bids.silent_until = now + Millis(2 * WARNING_TIME.0);
                    self.win(store, index);
                }
            }
        }
    }

    /// A bid has ended without a result, and its reason may still hold.
    pub(super) fn bid_again(&mut self, store: &mut Store, index: JobIndex, out: &mut Effects) {
        let is_overdue =
            self.bids.wanted.get(&store.jobs[index].id).is_some_and(|until| *until <= store.rt.now);
        self.open_bid(store, index, out);
        if is_overdue && !store.jobs[index].is_owned() {
            self.win(store, index);
        }
    }

    fn win(&mut self, store: &mut Store, index: JobIndex) {
        let (job, now) = (&store.jobs[index], store.rt.now);
        let (id, term, is_for_command) =
            (job.id, rules::term_after_bid(job.term()), self.bids.is_wanted(&job.id));
        let consents = self.bids.open.remove(&id).is_some_and(|bid| bid.owner_consents);
        let is_certain = job.has_announcing_owner()
            && (consents
                || job
                    .owner()
                    .is_some_and(|owner| owner == NodeIndex::MYSELF || store.nodes.has_stopped(owner)));
        let (stage, is_due) = (job.stage(), job.requeue_at() <= now);
        let may_be_running = !is_certain
            && (stage == Stage::Waiting || is_due && matches!(stage, Stage::Delayed | Stage::BackingOff));
        let is_timed = stage == Stage::Dequeued || !job.has_announcing_owner();
        let (stage, counts) = match stage {
            _ if job.phase.is_parked() => (stage, Counts::NONE),
            // The command may come from the worker that has the job.
            _ if may_be_running && is_for_command => (Stage::Dequeued, Counts::NONE),
            Stage::Dequeued if is_for_command || !is_due => (stage, Counts::NONE),
            // The token of that worker must not be given out again. The timer then looks at the queue's pause.
            _ if is_timed && (may_be_running || stage == Stage::Dequeued) => {
                (Stage::BackingOff, Counts::DELIVERY)
            }
            Stage::BackingOff if may_be_running => (stage, Counts::DELIVERY),
            _ if may_be_running => (Stage::Waiting, Counts::DELIVERY),
            _ => (stage, Counts::NONE),
        };
        let is_for_topic = job.has_extras() && store.jobs.extras(job).get(TARGETS).is_some();
        let mut job = store.jobs.edit(index);
        // See `Job::may_have_fanned_out`.
        job.set_counters(job.nacks().max((is_for_topic && !is_certain).into()), job.additional_deliveries());
        store.count_attempt(index, counts);
        if counts.delivery || may_be_running && store.jobs[index].has_announcing_owner() {
            store.bring_forward(index, now);
        } else if stage == Stage::HandingOff {
            store.bring_forward(index, now + HAND_OFF_GRACE);
        }
        if counts.delivery {
            store.clear_progress(index);
        }
        store.assume_ownership(index, term, stage);
        store.announce(index, counts);
        repair::check_replicas(store, index);
        if store.jobs.extras_at(index).get(KEY).is_some() {
            store.emit(Event::KeyedJobTakenOver(id));
        }
        if self.bids.wanted.remove(&id).is_some() {
            store.emit(Event::Acquired(id));
        }
    }
}

/// A job that can be bid for.
fn replica(store: &Store, id: &JobId) -> Option<JobIndex> {
    store.jobs.find(id).filter(|index| {
        let job = &store.jobs[*index];
        !job.is_owned() && !matches!(job.phase, Phase::Ended | Phase::Replicating)
    })
}
