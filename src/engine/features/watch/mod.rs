//! [`JobWatch`] tells WAITJOB and the batches whether and how jobs have ended, at whichever node they are.
//!
//! A user *watches* a job, looks up its fate (`fate.rs`), and looks again whenever the job is among the changed ones. The store
//! reports the changes of this node's jobs. About the others, the watch asks all nodes (`inquiries.rs`). A node that holds an
//! unfinished one *subscribes* the sender to it.
//!
//! | Message | Meaning |
//! | --- | --- |
//! | ASKFATES | asks about jobs, and subscribes to the unfinished ones |
//! | FATES | answers ASKFATES; with round 0, reports that a subscribed job has ended or left |
//!
//! `last_release.rs` has the messages of 0.13.0 that mean the same.

pub(crate) mod fate;
mod inquiries;
mod last_release;

use std::collections::BTreeMap;

pub(crate) use fate::Fate;
pub(crate) use inquiries::ROUND_TIMEOUT;
use inquiries::{Inquiries, Request, Topic};

use crate::bus::Message;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::store::dependencies::Subscribers;
use crate::engine::store::{Reservation, Store};
use crate::types::batch::Curiosity;
use crate::types::extras::MEMBERS;
use crate::types::{Extras, JobId, NodeIndex, NodeSet, UnixMillis, after};

/// The round of a message that answers no request.
const UNASKED: u64 = 0;
/// Beyond this size, an answer leaves the remaining jobs to another round.
const MAX_ANSWER_BYTES: usize = 1 << 20;

/// Stands for a round that begins after some moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticket(u64);

#[derive(Debug, Default)]
pub(crate) struct JobWatch {
    inquiries: Inquiries,
    /// The latest round that each node has answered, and whether any has since [`JobWatch::take_news`].
    answered: BTreeMap<NodeIndex, u64>,
    has_answers: bool,
    reservation: Reservation,
    reserved_bytes: usize,
}

/// What has happened since the users last looked.
pub(crate) struct News {
    /// The watched jobs whose fates may have changed.
    pub(crate) changed: Vec<JobId>,
    /// Whether [`JobWatch::silent_since`] may have changed.
    pub(crate) has_answers: bool,
}

// What users call.
impl JobWatch {
    pub(crate) fn watch(&mut self, store: &mut Store, id: JobId) {
        store.outcomes.dependencies.watch(id);
    }

    pub(crate) fn unwatch(&mut self, store: &mut Store, id: JobId) {
        if store.unwatch(&id) {
            self.inquiries.forget(id);
        }
    }

    /// Returns the fate of a watched job.
    pub(crate) fn fate(&mut self, store: &Store, id: JobId, curiosity: Curiosity) -> Fate {
        if let Some(extras) = fate::certain_fate(store, &id) {
            return Fate::of(extras);
        }
        let elsewhere = match store.membership.is_alone {
            true => Fate::Unknown,
            false => self.inquiries.ask((id, Topic::Fate), curiosity, store.now),
        };
        // Another node may have the outcome of a job whose end this one only remembers.
        match (fate::remembered_end(store, &id), elsewhere) {
            (Some(end), Fate::Unknown) => Fate::Ended(end),
            (_, elsewhere) => elsewhere,
        }
    }

    /// Asks all nodes again about a watched job that has ended, and returns the best report of its end.
    pub(crate) fn best_end(&mut self, store: &Store, id: JobId) -> Fate {
        let elsewhere = match store.membership.is_alone {
            true => Fate::Unknown,
            false => self.inquiries.ask((id, Topic::BestEnd), Curiosity::End, store.now),
        };
        match (fate::certain_fate(store, &id).map(Fate::of), elsewhere) {
            (Some(Fate::Ended(own)), Fate::Ended(other)) if fate::rank(&other) < fate::rank(&own) => {
                Fate::Ended(own)
            }
            (Some(own), Fate::Unknown) => own,
            (_, elsewhere) => elsewhere,
        }
    }

    /// Returns the members of a watched job, or `None` while other nodes have yet to answer. The list is empty if no node has it.
    pub(crate) fn members(&mut self, store: &Store, id: JobId) -> Option<Vec<JobId>> {
        if let Some(list) = fate::known_members(store, &id) {
            return Some(Vec::from_iter(list.as_chunks().0.iter().copied().map(JobId::from_bytes)));
        } else if store.membership.is_alone || store.jobs.find_live(&id).is_some() {
            return Some(Vec::new());
        }
        match self.inquiries.ask((id, Topic::Members), Curiosity::Members, store.now) {
            Fate::Pending => None,
            Fate::Open(extras) | Fate::Ended(extras) => Some(after::members(&extras, 0).collect()),
            Fate::Unknown => Some(Vec::new()),
        }
    }

    /// Begins a round. Links keep their order, so whatever a node has sent until now arrives ahead of its answer.
    pub(crate) fn sync(&mut self, store: &Store) -> Ticket {
        self.inquiries.wants_round |= !store.membership.is_alone;
        Ticket(self.inquiries.last_round + 1)
    }

    /// Returns the nodes that may hold jobs, and have not answered the round of a ticket.
    pub(crate) fn silent_since(&self, local: &Local, Ticket(round): Ticket) -> NodeSet {
        expected_nodes(local).filter(|node| self.answered.get(&node).is_none_or(|answered| *answered < round))
    }

    pub(crate) fn take_news(&mut self) -> News {
        let changed = std::mem::take(&mut self.inquiries.changed);
        News { changed, has_answers: std::mem::take(&mut self.has_answers) }
    }

    /// Announces the next deadline, and updates what the tables count against the memory limit. Call this after any use.
    pub(crate) fn settle(&mut self, store: &mut Store) {
        self.next_deadline().into_iter().for_each(|at| store.agenda.work_by(at.max(store.now)));
        store.memory.shrink(&mut self.reservation, self.reserved_bytes);
        self.reserved_bytes = self.inquiries.bytes + store.outcomes.dependencies.bytes();
        store.memory.extend(&mut self.reservation, self.reserved_bytes);
    }
}

// Events and messages.
impl JobWatch {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.inquiries.next_deadline()
    }

    /// Handles a watched job that has ended, has left this node or has got an outcome, and tells its subscribers.
    pub(super) fn job_has_changed(&mut self, local: &mut Local, id: JobId, out: &mut Effects) {
        self.inquiries.forget_fate(id);
        self.inquiries.changed.push(id);
        let subscribers = local.store.outcomes.dependencies.take_subscribers(&id);
        if subscribers.nodes.is_empty() {
            return;
        }
        let end = local.store.outcomes.get(&id).and_then(|_| fate::certain_fate(&local.store, &id));
        // The outcome of a successor must not get lost before the batch has asked for it.
        let successor = end.as_ref().and_then(after::successor_in).filter(|_| subscribers.has_batch);
        if let Some(next) = successor.filter(|next| local.store.jobs.find_live(next).is_some()) {
            local.store.outcomes.dependencies.subscribe(next, subscribers);
        }
        let nodes = subscribers.nodes.intersection(local.nodes.members());
        let old_nodes = nodes.filter(|node| local.nodes.runs_last_release(node));
        last_release::report_change(local, old_nodes, id, out);
        let jobs = vec![(id, end.map_or(Vec::new(), |end| end.bytes().to_vec()))];
        local.nodes.send_if_supported(
            nodes.without(old_nodes),
            &Message::Fates { round: UNASKED, jobs },
            out,
        );
    }

    /// Handles ASKFATES, FATES, and the messages of 0.13.0.
    pub(super) fn on_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        message: Message<'_>,
        out: &mut Effects,
    ) {
        let (round, jobs) = match message {
            Message::AskFates { round, jobs } => return answer(local, sender, round, &jobs, out),
            Message::Fates { round, jobs } => (round, jobs),
            _ => match last_release::on_message(local, sender, message, out) {
                Some(fates) => fates,
                None => return,
            },
        };
        local.store.agenda.effort.add_jobs(jobs.len());
        for (job, report) in &jobs {
            Extras::parse(report).into_iter().for_each(|report| self.inquiries.on_report(*job, &report));
        }
        if round != UNASKED && round <= self.inquiries.last_round {
            let latest = self.answered.entry(sender).or_default();
            (*latest, self.has_answers) = (round.max(*latest), true);
            self.inquiries.note_answer(round, sender, expected_nodes(local));
        }
    }

    /// Asks about all jobs again, because an answer or a subscription may have been lost.
    pub(super) fn messages_may_be_lost(&mut self, store: &mut Store) {
        self.inquiries.restart(store.now);
        self.has_answers = true;
        self.settle(store);
    }

    /// Begins a round if one is due.
    pub(super) fn continue_asking(&mut self, local: &mut Local, out: &mut Effects) {
        let Some(Request { round, jobs }) = self.inquiries.next_request(local.store.now) else { return };
        let nodes = local.nodes.request_recipients();
        let old_nodes = nodes.filter(|node| local.nodes.runs_last_release(node));
        last_release::ask(local, old_nodes, round, &jobs, out);
        local.nodes.send_if_supported(nodes.without(old_nodes), &Message::AskFates { round, jobs }, out);
        self.inquiries.note_answer(round, NodeIndex::MYSELF, expected_nodes(local));
    }
}

/// Returns the members that a round must hear.
fn expected_nodes(local: &Local) -> NodeSet {
    local.nodes.current_or_unknown_members().intersection(local.nodes.possible_holders())
}

/// Answers ASKFATES, and subscribes the sender to the jobs that are unfinished here.
fn answer(local: &mut Local, sender: NodeIndex, round: u64, asked: &[(JobId, Curiosity)], out: &mut Effects) {
    let (store, mut jobs, mut bytes) = (&mut local.store, Vec::new(), 0);
    store.agenda.effort.add_jobs(asked.len());
    for &(id, curiosity) in asked {
        if bytes > MAX_ANSWER_BYTES {
            jobs.extend(store.remembers(&id).then(|| (id, Vec::new())));
            continue;
        }
        let Some(mut report) = fate::certain_fate(store, &id).or_else(|| fate::remembered_end(store, &id))
        else {
            continue;
        };
        if curiosity == Curiosity::Members {
            fate::known_members(store, &id).into_iter().for_each(|list| report.set(MEMBERS, &list));
        } else if fate::end_reason(&report).is_none() && store.jobs.find_live(&id).is_some() {
            let has_batch = curiosity == Curiosity::EndOfMember;
            store.outcomes.dependencies.subscribe(id, Subscribers { has_batch, ..Subscribers::only(sender) });
        }
        bytes += report.bytes().len();
        jobs.push((id, report.bytes().to_vec()));
    }
    local.nodes.send_if_supported(NodeSet::only(sender), &Message::Fates { round, jobs }, out);
}
