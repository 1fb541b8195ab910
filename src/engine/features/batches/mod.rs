//! Batches: a job with AFTER is a *callback*, and the jobs that it names are its *members*. Its *descendants* are the members, their
//! successors, and the members of any *inner* callback among those.
//!
//! Every holder of a callback, or of its dead letter, keeps a *record* of the batch. No member knows about it.
//!
//! 1. The record has a line for each member, which the [`JobWatch`] keeps up to date from the start (`record.rs`, `lines.rs`).
//! 2. The holder keeps a copy of each member's outcome, which is stored like any other and cannot be evicted
//!    (`store/outcomes/holds.rs`). A restarted or new holder rebuilds the record from these copies, so they are its stored form.
//! 3. When all descendants have ended, the owner releases or fails the callback, and gives it the final counts (`release.rs`).
//!
//! An inner callback waits for its own descendants, so the record needs lines for them only if it ends before they do. A record
//! becomes *deep*, with lines for all, when a client counts or cancels them, or when the callback may wait for itself (`cycles.rs`). A long chain
//! of callbacks thus takes no quadratic memory.
//!
//! A client's request (`asking.rs`) is served where the record is (`serving.rs`). `additions.rs` checks new callbacks.
//!
//! | Message | Meaning |
//! | --- | --- |
//! | ASKBATCH | asks for the counts, a page of members, or the cancellation |
//! | BATCHIS | answers ASKBATCH |

mod additions;
mod asking;
mod cycles;
mod lines;
mod record;
mod release;
mod requests;
mod serving;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use additions::Checks;
use asking::Askers;
use lines::{Index, Key, Walk};
use record::{Progress, Purpose, Record, Target};
use release::Gate;
pub(super) use release::enqueue;
use serving::Request;

use super::bulk::by_state::BulkOperations;
use super::watch::{JobWatch, News};
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::runtime::event::Dependency;
use crate::engine::store::outcomes::holds::HOLD_GRACE;
use crate::engine::store::{Reservation, Store};
use crate::types::batch::BatchAct;
use crate::types::extras::{BATCH_COUNTS, GROUP, IF_SUCCEEDED};
use crate::types::{EndReason, JobId, Millis, UnixMillis, after};

/// How many jobs one step looks at, and what a release counts of that.
const JOBS_PER_STEP: usize = 1024;
const RELEASE_COST: usize = 4;
/// How many events are followed up at once while the time stands still, as within one large request or frame.
const EVENTS_AT_ONCE: usize = 64;
/// For so long after the last request, a record keeps the lines that only requests need.
const REQUEST_LIFETIME: Millis = Millis(600_000);
/// How soon a record tries again to expand what it had no memory for.
const RETRY_PERIOD: Millis = Millis(10_000);

/// What batches work with.
pub(crate) struct Context<'a> {
    pub(crate) local: &'a mut Local,
    pub(crate) replicator: &'a mut Replicator,
    pub(crate) watch: &'a mut JobWatch,
    pub(crate) bulk: &'a BulkOperations,
    pub(crate) out: &'a mut Effects,
}

/// A record, and the work on it.
#[derive(Debug)]
struct Batch {
    record: Record,
    /// Whether this node holds the job.
    is_held: bool,
    /// When the record is dropped or, if the job is held, built again without the lines that only requests need.
    expires_at: UnixMillis,
    requests: Vec<Request>,
    gate: Option<Gate>,
    /// Whether the batch is in the list of those that have work, and when its timer fires.
    is_ready: bool,
    wakes_at: UnixMillis,
    /// What it counts against the memory limit.
    bytes: usize,
}

/// The batches that have a record on this node, and the clients that ask about batches.
#[derive(Debug, Default)]
pub(crate) struct Batches {
    by_key: BTreeMap<Key, Box<Batch>>,
    by_job: BTreeMap<JobId, Key>,
    last_key: Key,
    index: Index,
    ready: VecDeque<Key>,
    timers: BTreeSet<(UnixMillis, Key)>,
    /// The batches that wait for the answers to a round.
    syncing: BTreeSet<Key>,
    /// The records whose watches and pins are being undone.
    dropped: VecDeque<(Key, Record)>,
    askers: Askers,
    checks: Checks,
    /// When the last event came, and how many have at that time.
    recent_events: (UnixMillis, usize),
    record_bytes: usize,
    reservation: Reservation,
    reserved_bytes: usize,
}

impl Batches {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        let at_once = (!self.ready.is_empty() || !self.dropped.is_empty()).then_some(UnixMillis(0));
        let timer = self.timers.first().map(|(at, _)| *at);
        [at_once, timer, self.askers.next_deadline(), self.checks.next_deadline()].into_iter().flatten().min()
    }

    /// Returns how many jobs a callback waits for, and one of them.
    pub(super) fn awaited_by(&self, job: &JobId) -> (u32, Option<JobId>) {
        let Some(Batch { record, .. }) = self.by_job.get(job).map(|key| &*self.by_key[key]) else {
            return (0, None);
        };
        // The members that were added last usually end last. The bound keeps a poll cheap.
        let lines =
            record.lines.iter().rev().take(JOBS_PER_STEP).chain(record.lines.iter().take(JOBS_PER_STEP));
        let mut open = lines.filter(|line| line.standing().progress != Progress::Settled);
        (record.unfinished(), open.next().map(|line| line.job))
    }

    /// Handles an event about a job with members.
    pub(super) fn on_event(&mut self, cx: &mut Context<'_>, event: Dependency) {
        match event {
            Dependency::Held(job) => self.hold(&cx.local.store, job),
            Dependency::Waits(job) => {
                self.by_job.get(&job).copied().into_iter().for_each(|key| self.make_ready(key))
            }
            Dependency::NoLongerHeld(job, why) => self.let_go(&cx.local.store, job, why),
            Dependency::ContinuedAfterCancel(job) => self.cancel_successor(cx, job),
            Dependency::Changed(_) => {}
        }
    }

    /// Begins the record of a job that this node holds, unless it has one.
    fn hold(&mut self, store: &Store, job: JobId) {
        let Some(index) = store.jobs.find_live(&job) else { return };
        let known = self.by_job.get(&job).and_then(|key| self.by_key.get_mut(key));
        match known.filter(|batch| batch.record.purpose != Purpose::Request) {
            Some(batch) => (batch.is_held, batch.expires_at) = (true, UnixMillis::NEVER),
            None => {
                let extras = store.jobs.extras_at(index);
                let purpose = if after::is_callback(extras) { Purpose::Callback } else { Purpose::Follower };
                let mut record = Record::new(job, purpose, None);
                record.has_group = purpose == Purpose::Callback && extras.get(GROUP).is_some();
                if after::is_redriven(extras) && extras.get(IF_SUCCEEDED).is_some() {
                    record.redriven_at = Some(store.jobs[index].ctime.millis());
                }
                let key = self.insert(record, UnixMillis::NEVER);
                self.by_job.insert(job, key);
            }
        }
    }

    /// Handles a job with members that has ended or left. Its record stays for a while if a dead letter or another holder may need
    /// the members' outcomes, or if the final counts are not known yet.
    fn let_go(&mut self, store: &Store, job: JobId, why: Option<EndReason>) {
        // The job may be back, as when the AOF has a second record of it.
        let Some(&key) = self.by_job.get(&job).filter(|_| store.jobs.find_live(&job).is_none()) else {
            return;
        };
        let batch = self.by_key.get_mut(&key).expect("every key has its batch");
        let lives_on = matches!(why, None | Some(EndReason::Dead | EndReason::Moved | EndReason::Deleted));
        let lacks_counts =
            store.outcomes.get(&job).is_some_and(|outcome| outcome.extras.get(BATCH_COUNTS).is_none());
        let lingers = batch.record.purpose == Purpose::Callback && (lives_on || lacks_counts);
        (batch.is_held, batch.expires_at) = (false, store.now + if lingers { HOLD_GRACE } else { Millis(0) });
        self.make_ready(key);
    }

    /// Adds a batch. It is held if it does not expire.
    fn insert(&mut self, record: Record, expires_at: UnixMillis) -> Key {
        let (is_held, requests, wakes_at) = (expires_at.is_never(), Vec::new(), UnixMillis::NEVER);
        let batch =
            Batch { record, is_held, expires_at, requests, gate: None, is_ready: false, wakes_at, bytes: 0 };
        self.last_key += 1;
        self.by_key.insert(self.last_key, Box::new(batch));
        self.make_ready(self.last_key);
        self.last_key
    }

    fn make_ready(&mut self, key: Key) {
        if self.by_key.get_mut(&key).is_some_and(|batch| !std::mem::replace(&mut batch.is_ready, true)) {
            self.ready.push_back(key);
        }
    }

    /// Marks the lines and lists that the changes of watched jobs concern.
    pub(super) fn take_news(&mut self, cx: &mut Context<'_>, news: &News) {
        if news.has_answers {
            std::mem::take(&mut self.syncing).into_iter().for_each(|key| self.make_ready(key));
        }
        for &job in &news.changed {
            for (key, number) in self.index.lines_at(job) {
                let Some(batch) = self.by_key.get_mut(&key) else { continue };
                let line = &mut batch.record.lines[number as usize];
                if line.at == job
                    && line.target != Target::Nothing
                    && !std::mem::replace(&mut line.is_stale, true)
                {
                    batch.record.stale.push_back(number);
                    self.ready.extend((!std::mem::replace(&mut batch.is_ready, true)).then_some(key));
                }
            }
            for (key, lists) in self.index.take_lists(job) {
                match self.by_key.get_mut(&key) {
                    Some(batch) => walk(cx, &mut self.index, key, batch, &mut 0).resume_lists(lists),
                    None => lists.iter().for_each(|list| cx.watch.unwatch(&mut cx.local.store, list.job)),
                }
                self.make_ready(key);
            }
            self.finish_checks(cx, job);
        }
    }

    /// Does the work of an event at once, so that a callback is usually queued in the step that ends its last member. A backlog is left
    /// to the background work.
    pub(super) fn follow_up(&mut self, cx: &mut Context<'_>) {
        let (now, (at, count)) = (cx.local.store.now, self.recent_events);
        self.recent_events = (now, if at == now { count + 1 } else { 1 });
        if self.recent_events.1 <= EVENTS_AT_ONCE {
            self.run(cx, JOBS_PER_STEP / EVENTS_AT_ONCE.min(self.recent_events.1));
        }
    }

    /// Runs one bounded batch of the due work.
    pub(super) fn continue_batches(&mut self, cx: &mut Context<'_>) {
        let now = cx.local.store.now;
        for _ in 0..JOBS_PER_STEP {
            let Some(&(_, key)) = self.timers.first().filter(|(at, _)| *at <= now) else { break };
            self.set_timer(key, UnixMillis::NEVER);
            self.make_ready(key);
        }
        self.askers.time_out(cx.local, cx.out);
        self.checks.time_out(cx.local, cx.watch, now, cx.out);
        self.run(cx, JOBS_PER_STEP);
    }

    /// Works on the ready batches in turn, and then on the dropped records. Each of the two may look at so many jobs.
    fn run(&mut self, cx: &mut Context<'_>, jobs: usize) {
        if cx.local.store.outcomes.dependencies.is_loading {
            return;
        }
        let mut budget = jobs;
        for _ in 0..self.ready.len() {
            let Some(key) = self.ready.pop_front_if(|_| budget > 0) else { break };
            self.visit(cx, key, &mut budget);
            budget = budget.saturating_sub(1);
        }
        let mut rest = jobs;
        while let Some((key, record)) = self.dropped.front_mut() {
            let (store, index, is_urgent) = (&mut cx.local.store, &mut self.index, false);
            if !(Walk { store, watch: cx.watch, index, key: *key, record, is_urgent, budget: &mut rest })
                .dismantle()
            {
                break;
            }
            self.dropped.pop_front();
        }
        cx.local.store.agenda.effort.add_jobs(2 * jobs - budget - rest);
    }

    /// Brings a record up to date, and acts on what it says.
    fn visit(&mut self, cx: &mut Context<'_>, key: Key, budget: &mut usize) {
        let Some(batch) = self.by_key.get_mut(&key) else { return };
        batch.is_ready = false;
        let (now, owned) = (
            cx.local.store.now,
            cx.local.store.jobs.find_waiting(&batch.record.job).filter(|_| batch.is_held),
        );
        let mut lines = walk(cx, &mut self.index, key, batch, budget);
        lines.run();
        let seeks_cycle = owned.is_some() && lines.record.may_have_cycle;
        if seeks_cycle {
            lines.deepen();
            lines.run();
        }
        let mut wakes_at =
            if seeks_cycle && batch.record.has_skipped { now + RETRY_PERIOD } else { UnixMillis::NEVER };
        wakes_at = wakes_at.min(self.serve_requests(cx, key));
        let batch = self.by_key.get_mut(&key).expect("serving removes no batch");
        // A request may have cancelled the job.
        match cx.local.store.jobs.find_waiting(&batch.record.job).filter(|_| owned.is_some()) {
            Some(index) if let Some(other) = cycles::find(&batch.record) => {
                release::break_cycle(cx.local, cx.replicator, other, index, cx.out)
            }
            Some(index) if batch.record.is_complete() => {
                match release::pass_gate(cx.local, cx.watch, cx.bulk, &batch.record, index, &mut batch.gate) {
                    Some(at) => wakes_at = wakes_at.min(at),
                    None => release::conclude(cx.local, cx.replicator, &batch.record, index, cx.out),
                }
                *budget = budget.saturating_sub(RELEASE_COST);
            }
            _ => batch.gate = None,
        }
        if !batch.requests.is_empty() || matches!(batch.gate, Some(Gate::Syncing(..))) {
            self.syncing.insert(key);
        }
        self.close_visit(&mut cx.local.store, key, wakes_at);
    }

    /// Stores the final counts of a job that has ended without them, drops an expired record, and plans the next visit.
    fn close_visit(&mut self, store: &mut Store, key: Key, wakes_at: UnixMillis) {
        let batch = self.by_key.get_mut(&key).expect("the caller has it");
        let (job, record) = (batch.record.job, &batch.record);
        if !batch.is_held
            && record.purpose == Purpose::Callback
            && record.is_complete()
            && let Some(outcome) =
                store.outcomes.get(&job).filter(|outcome| outcome.extras.get(BATCH_COUNTS).is_none())
        {
            let extras = outcome.extras.with(BATCH_COUNTS, &record.count_by_queue().to_bytes());
            store.put_outcome(job, outcome.until, extras);
        }
        let bytes = 2 * (size_of::<Batch>() + size_of::<(JobId, Key)>()) + record.bytes();
        self.record_bytes = self.record_bytes + bytes - std::mem::replace(&mut batch.bytes, bytes);
        let (has_work, is_asked, expires_at) =
            (record.has_work(), !batch.requests.is_empty(), batch.expires_at);
        if expires_at > store.now || is_asked {
            self.set_timer(key, if is_asked { wakes_at } else { wakes_at.min(expires_at) });
            if has_work {
                self.make_ready(key);
            }
        } else if std::mem::take(&mut batch.is_held) {
            // The old record keeps its pins until the new one has its own.
            batch.expires_at = store.now + HOLD_GRACE;
            self.set_timer(key, store.now + HOLD_GRACE);
            self.by_job.remove(&job);
            self.hold(store, job);
        } else {
            self.set_timer(key, UnixMillis::NEVER);
            self.syncing.remove(&key);
            if self.by_job.get(&job) == Some(&key) {
                self.by_job.remove(&job);
            }
            let batch = self.by_key.remove(&key).expect("it was there a moment ago");
            self.record_bytes -= batch.bytes;
            self.dropped.push_back((key, batch.record));
        }
    }

    fn set_timer(&mut self, key: Key, at: UnixMillis) {
        let Some(batch) = self.by_key.get_mut(&key) else { return };
        self.timers.remove(&(std::mem::replace(&mut batch.wakes_at, at), key));
        self.timers.extend((!at.is_never()).then_some((at, key)));
    }

    /// Announces the next deadline, and updates what the tables count against the memory limit. Call this after any change.
    pub(super) fn settle(&mut self, store: &mut Store) {
        self.next_deadline().into_iter().for_each(|at| store.agenda.work_by(at.max(store.now)));
        store.outcomes.dependencies.lacks_pins = !self.ready.is_empty();
        store.memory.shrink(&mut self.reservation, self.reserved_bytes);
        self.reserved_bytes = self.record_bytes + self.index.bytes() + self.checks.bytes;
        store.memory.extend(&mut self.reservation, self.reserved_bytes);
    }

    /// Forgets all records, after the store has dropped its jobs, watches and reservations. The clients get their timeouts.
    pub(super) fn jobs_were_flushed(&mut self, local: &mut Local, watch: &mut JobWatch, out: &mut Effects) {
        self.checks.time_out(local, watch, UnixMillis::NEVER, out);
        *self = Batches { askers: std::mem::take(&mut self.askers), ..Batches::default() };
    }

    /// Stops waiting for the answers of nodes that have gone.
    pub(super) fn messages_may_be_lost(&mut self, local: &mut Local) {
        self.askers.give_up_on_absent_nodes(local);
        std::mem::take(&mut self.syncing).into_iter().for_each(|key| self.make_ready(key));
        self.settle(&mut local.store);
    }
}

fn walk<'a>(
    cx: &'a mut Context<'_>,
    index: &'a mut Index,
    key: Key,
    batch: &'a mut Batch,
    budget: &'a mut usize,
) -> Walk<'a> {
    let is_urgent = batch.requests.iter().any(|request| request.act == BatchAct::Cancel);
    Walk {
        store: &mut cx.local.store,
        watch: cx.watch,
        index,
        key,
        record: &mut batch.record,
        is_urgent,
        budget,
    }
}
