//! ADDJOB … AFTER: jobs that wait until other jobs have ended. The manual calls these *awaited jobs* their members.
//!
//! The waiting job asks, and no awaited job knows about it. Only the list of awaited jobs is stored and replicated, so a new
//! owner simply starts from the beginning of the list.
//!
//! 1. The owner walks the list up to the first awaited job that it holds unfinished, and watches that one (`waiters.rs`).
//! 2. It asks the other nodes about the awaited jobs that it does not know (`inquiries.rs`). A node that holds one of them
//!    reports when that job ends or leaves it.
//! 3. When the watched jobs have ended, the walk goes on. At the end of the list the job is released.
//!
//! An awaited job that ends with a successor (`ACKJOB … THEN`) is replaced by that. Its outcome names the successor.
//!
//! A command that cancels or purges an awaited job may remove the waiting job too, and must not start it first. Such an end
//! therefore counts only when the command has reached this node (`inquiries.rs`) and has finished here (`deferred.rs`).
//!
//! | Message | Meaning |
//! | --- | --- |
//! | ASKJOBS | asks which of these jobs are unfinished, and subscribes to those; with round 1, renews their outcomes (`renewal.rs`) |
//! | JOBSTATES | answers ASKJOBS; with round 0, reports the end of a subscribed job |
//! | JOBLEFT | reports that the sender no longer holds a subscribed job, which may live elsewhere or was cancelled or purged |

mod deferred;
mod inquiries;
mod renewal;
mod waiters;

use deferred::Deferred;
use inquiries::Inquiries;
use renewal::RENEWAL_REQUEST_ID;
pub(super) use renewal::Renewal;
use waiters::Waiters;

use super::bulk::by_state::BulkOperations;
use super::{FeatureSet, timers};
use crate::bus::{Counts, Message};
use crate::engine::api::Effects;
use crate::engine::api::request::Order;
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::runtime::JobIndex;
use crate::engine::runtime::event::Dependency;
use crate::engine::store::dependencies::AwaitedState;
use crate::engine::store::{Cause, Due, Reservation, Store};
use crate::types::{JobId, NodeIndex, NodeSet, UnixMillis, after};

/// The round of a JOBSTATES message that answers no request.
const UNASKED: u64 = 0;
/// How many ends of awaited jobs are followed up at once while the time stands still, as within one large request or frame.
const ENDS_AT_ONCE: usize = 64;
/// What an awaited job's end adds to the `Effort` of its request or message, for the lookups in the tables of watches.
const END_EFFORT: usize = 4;

/// The waiting jobs that this node owns, and what it knows about their awaited jobs.
#[derive(Debug, Default)]
pub(crate) struct WaitingJobs {
    waiters: Waiters,
    inquiries: Inquiries,
    /// The ended awaited jobs that a running CANCEL IN may have removed.
    ends: Deferred,
    /// The redriven jobs whose awaited jobs a running ENQUEUE IN may have yet to redrive.
    redriven: Deferred,
    /// When an awaited job last ended, and how many have ended at that time.
    recent_ends: (UnixMillis, usize),
    reservation: Reservation,
    reserved_bytes: usize,
}

impl FeatureSet {
    /// Handles an event of the store about a waiting job or an awaited job.
    pub(crate) fn on_dependency(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        event: Dependency,
        out: &mut Effects,
    ) {
        if let Dependency::AwaitedGone { id, subscribers, .. } = event
            && subscribers.contains(NodeIndex::MYSELF)
        {
            self.statuses.tallies.job_is_gone(id);
        }
        self.waiting_jobs.on_event(local, replicator, &self.bulk, event, out);
    }

    /// Handles ASKJOBS, JOBSTATES and JOBLEFT. The tallies of members subscribe to ends too.
    pub(crate) fn on_awaited_jobs(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        message: Message<'_>,
        out: &mut Effects,
    ) {
        match &message {
            Message::AskJobs { round: RENEWAL_REQUEST_ID, jobs } => {
                return jobs.iter().for_each(|id| self.renewal.renew(local, *id));
            }
            Message::JobStates { round: UNASKED, ended, .. } => {
                ended.iter().for_each(|id| self.statuses.tallies.job_is_gone(*id))
            }
            Message::JobLeft { job } => self.statuses.tallies.job_is_gone(*job),
            _ => {}
        }
        self.waiting_jobs.on_message(local, sender, message, out);
    }
}

impl WaitingJobs {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        let work = self.waiters.has_work().then_some(UnixMillis(0));
        [work, self.inquiries.next_deadline(), self.ends.next_deadline(), self.redriven.next_deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    fn on_event(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        bulk: &BulkOperations,
        event: Dependency,
        out: &mut Effects,
    ) {
        let mut has_backlog = self.waiters.has_work();
        match event {
            Dependency::Waits(job) => match local.store.jobs.find(&job) {
                Some(index) if after::is_redriven(local.store.jobs.extras_at(index)) => {
                    self.redriven.extend([job], local.store.now)
                }
                _ => self.waiters.add(job),
            },
            Dependency::NoLongerWaits(job) => {
                self.waiters.remove(&mut local.store, &mut self.inquiries, &job)
            }
            Dependency::AwaitedGone { id, why, subscribers } => {
                local.store.agenda.effort.add_jobs(END_EFFORT);
                let (at, count) = self.recent_ends;
                self.recent_ends = (local.store.now, if at == local.store.now { count + 1 } else { 1 });
                has_backlog |= self.recent_ends.1 > ENDS_AT_ONCE;
                let state = AwaitedState::after_end(why);
                if !subscribers.is_empty() {
                    let message = match state {
                        AwaitedState::Ended => job_states(&local.store, UNASKED, Vec::new(), vec![id]),
                        _ => Message::JobLeft { job: id },
                    };
                    local.nodes.send_if_supported(subscribers, &message, out);
                }
                match state {
                    AwaitedState::Ended => self.awaited_has_ended(id),
                    AwaitedState::Removed if local.nodes.is_alone() => {
                        self.ends.extend([id], local.store.now)
                    }
                    AwaitedState::Removed if self.waiters.is_awaited(&id) => self.inquiries.confirm_end(id),
                    _ => self.awaited_has_left(id),
                }
            }
        }
        // Usually a job is thus queued in the step that ends its last awaited job. A backlog is left to the background work.
        if !has_backlog {
            self.release_complete_jobs(local, replicator, bulk, out);
        }
        self.settle(&mut local.store);
    }

    /// Handles JOBSTATES, JOBLEFT, and an ASKJOBS that is no renewal.
    fn on_message(&mut self, local: &mut Local, sender: NodeIndex, message: Message<'_>, out: &mut Effects) {
        if let Message::JobStates { successors, .. } = &message {
            successors.iter().for_each(|(id, successor)| self.waiters.note_successor(*id, *successor));
        }
        match message {
            Message::AskJobs { round, jobs } => answer(local, sender, round, jobs, out),
            Message::JobStates { round: UNASKED, ended, .. } => {
                ended.into_iter().for_each(|id| self.awaited_has_ended(id))
            }
            Message::JobStates { round, unfinished, ended, .. } => {
                ended
                    .into_iter()
                    .filter(|id| self.waiters.is_awaited(id))
                    .for_each(|id| self.inquiries.confirm_end(id));
                self.ends
                    .extend(self.inquiries.on_answer(local, sender, round, &unfinished), local.store.now);
            }
            Message::JobLeft { job } => self.awaited_has_left(job),
            _ => unreachable!("the router passes only these messages"),
        }
        self.settle(&mut local.store);
    }

    fn awaited_has_ended(&mut self, id: JobId) {
        self.inquiries.forget(&id);
        self.waiters.awaited_has_ended(id);
    }

    fn awaited_has_left(&mut self, id: JobId) {
        if self.waiters.is_awaited(&id) {
            self.inquiries.ask_again(id);
        }
    }

    /// Asks about all awaited jobs on other nodes again, because an answer or a subscription may have been lost.
    pub(super) fn messages_may_be_lost(&mut self, store: &mut Store) {
        self.inquiries.restart(store.now);
        self.settle(store);
    }

    /// Runs one bounded batch of the due work.
    pub(super) fn continue_waits(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        bulk: &BulkOperations,
        out: &mut Effects,
    ) {
        if self.next_deadline().is_none_or(|at| at > local.store.now) {
            return;
        }
        self.release_complete_jobs(local, replicator, bulk, out);
        self.ends.extend(self.inquiries.send_requests(local, out), local.store.now);
        self.settle(&mut local.store);
    }

    /// Checks one batch of awaited jobs, and releases the jobs whose awaited jobs have all ended.
    fn release_complete_jobs(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        bulk: &BulkOperations,
        out: &mut Effects,
    ) {
        for awaited in self.ends.take_due(|| bulk.busy_since(Order::End), local.store.now) {
            self.awaited_has_ended(awaited);
        }
        for job in self.redriven.take_due(|| bulk.busy_since(Order::Queue), local.store.now) {
            if local.store.jobs.find_waiting(&job).is_some() {
                self.waiters.add(job);
            }
        }
        for job in self.waiters.advance(&mut local.store, &mut self.inquiries) {
            let Some(index) = local.store.jobs.find_waiting(&job) else { continue };
            release(&mut local.store, index);
            // This queues the job like any delayed job, unless its own delay has yet to end.
            timers::on_timer(local, replicator, index, out);
        }
    }

    /// Announces the next deadline, and updates what the tables count against the memory limit.
    fn settle(&mut self, store: &mut Store) {
        self.next_deadline().into_iter().for_each(|at| store.agenda.work_by(at.max(store.now)));
        store.memory.shrink(&mut self.reservation, self.reserved_bytes);
        self.reserved_bytes = self.waiters.bytes()
            + self.inquiries.bytes()
            + self.ends.bytes()
            + self.redriven.bytes()
            + store.outcomes.dependencies.bytes();
        store.memory.extend(&mut self.reservation, self.reserved_bytes);
    }
}

/// Makes a waiting job that this node owns an ordinary delayed job, and tells the other holders.
fn release(store: &mut Store, index: JobIndex) {
    let left = store.jobs[index].requeue_at().since(store.now);
    store.release_from_wait(index);
    store.set_due(index, Due::In(left));
    store.announce(index, Counts::NONE);
}

/// Queues a waiting job at once, for ENQUEUE. Returns false if this node does not own it.
pub(super) fn enqueue(store: &mut Store, index: JobIndex) -> bool {
    if !store.jobs[index].is_owned() {
        return false;
    }
    release(store, index);
    store.queue(index, Cause::Command)
}

/// Answers ASKJOBS, and subscribes the sender to the jobs that are unfinished here.
fn answer(local: &mut Local, sender: NodeIndex, round: u64, jobs: Vec<JobId>, out: &mut Effects) {
    let (mut unfinished, mut ended) = (Vec::new(), Vec::new());
    for id in jobs {
        match local.store.awaited_state(&id) {
            AwaitedState::Ended | AwaitedState::Removed => ended.push(id),
            AwaitedState::Unfinished => {
                local.store.outcomes.dependencies.subscribe(id, sender);
                unfinished.push(id);
            }
            AwaitedState::Unknown => {}
        }
    }
    let message = job_states(&local.store, round, unfinished, ended);
    local.nodes.send_if_supported(NodeSet::only(sender), &message, out);
}

fn job_states(store: &Store, round: u64, unfinished: Vec<JobId>, ended: Vec<JobId>) -> Message<'static> {
    let successors = ended.iter().filter_map(|id| Some((*id, store.successor_after(id)?))).collect();
    Message::JobStates { round, unfinished, ended, successors }
}
