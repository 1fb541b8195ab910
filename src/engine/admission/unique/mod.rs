//! Unique jobs (ADDJOB … DEDUP): a queue has at most one job with a given key. Features that must add a job
//! only once, although several nodes or retries may try, build on this.
//!
//! To add such a job, a node searches for its key. It first asks two of the nodes on which the key's replicas
//! would be placed, and then the rest. If none knows the key, it adds the job. If two nodes search for the
//! same key at once, the one that comes first in the key's hash order continues, and the other retries
//! shortly after. However, a node always continues if the other one has already answered that the key is
//! free.
//!
//! The packages give each task a random key, so that they can send ADDJOB again after a lost reply. No other node can
//! know such a key when it is first sent, so none is asked. The packages mark a repetition with WITHSTATE. A Redis library
//! repeats its command unchanged, which `once.rs` handles.
//!
//! The job gets a random ID like any other, so the end of an earlier job with the same key cannot be mistaken
//! for its end. Only a job from THEN or REPLAY has an ID that is derived from its cause, so that it is added
//! once.
//!
//! Terms:
//!
//! * A *waiter* is a request in the queue of a search. A search always works for its first waiter.
//! * The *window* of a key keeps it reserved after its job has ended, through the job's outcome.
//! * A key is a *cause* (`Unique::is_cause`) if the server made it to name one event, such as a THEN or a run
//!   of a schedule, and no client chose it.
//! * A prepared job waits for its commit, and takes its key only then.
//!
//! `add_unique`, `ask_about_key` and `resolve_key` queue a waiter. The router calls `start_ready_searches` at
//! the end of the same step. `asking.rs` then asks the other nodes, and `resolve.rs` acts on the result.
//! `conflicts.rs` handles a key that is taken between the search and the arrival of the replicas, and
//! `backpressure.rs` delays the job while the other nodes are full. `following.rs` handles REPLACE during a run,
//! and `rerun.rs` RERUN.

mod add_request;
pub(crate) mod asking;
mod backpressure;
mod callbacks;
pub(crate) mod conflicts;
pub(crate) mod following;
mod lookup;
mod once;
mod queries;
mod repeats;
mod replies;
mod rerun;
pub(crate) mod resolve;
pub(crate) mod show;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{defaults, targets};
use crate::bus::KeyStage;
use crate::engine::api::request::ShowGlobal;
use crate::engine::api::request::repeats::Repeat;
use crate::engine::api::{AddJob, AddUnique, ClientId, Effects, OnceAdded, Refusal, Reply, Unique};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::replication::adding::replica_wait;
use crate::engine::runtime::event::Suspension;
use crate::engine::runtime::{JobIndex, Lifecycle, WaitsFor};
use crate::engine::store::Reservation;
use crate::engine::timeouts::KEY_TIMEOUT;
use crate::types::extras::{KEY, PREPARED, REPEATABLE, REPLACES, TOKEN, WINDOW};
use crate::types::{JobId, KeyMark, Millis, NodeSet, UnixMillis, limits};
use lookup::{find_key, is_id_used};
use replies::answer_key;
use resolve::check_predecessor;

/// The operation that a request wants to perform on a key.
#[derive(Debug)]
pub(super) enum KeyOperation {
    /// Add a job with the key, unless one exists.
    Add(Box<AddRequest>),
    /// Give the key to this prepared job. A successor inherits the key, even if the window of an ended job
    /// covers it.
    Commit { job: JobId, replace: bool, is_successor: bool, client: Option<ClientId> },
    /// Show the job that has the key, or pass its ID on to a SHOW … GLOBAL.
    Show(Option<Box<ShowGlobal>>),
    /// Cancel the job that has the key.
    Cancel,
    /// Keep the job that has the key from being retried.
    Supersede(rerun::Newer),
}

impl KeyOperation {
    /// Whether the operation gives the key to a job, so that it conflicts with such operations on other
    /// nodes.
    fn takes_key(&self) -> bool {
        matches!(self, KeyOperation::Add(_) | KeyOperation::Commit { .. })
    }
}

/// A request to add a unique job.
#[derive(Debug)]
pub(super) struct AddRequest {
    /// The job, with an empty queue name. The search holds the name.
    job: AddJob<'static>,
    unique: Unique,
    /// When the producer's timeout ends, or `NEVER`.
    deadline: UnixMillis,
    /// For THEN: the fencing token of the worker that acknowledges the predecessor.
    token: Option<u64>,
}

/// A request that waits for a key search. `client` is `None` if no client expects a reply from the search.
#[derive(Debug)]
pub(super) struct Waiter {
    client: Option<ClientId>,
    operation: KeyOperation,
    /// The memory that is accounted for the request while it waits.
    reservation: Reservation,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SearchStage {
    /// The search is ready to start or restart.
    Ready,
    /// Other nodes were asked.
    Asking,
    /// Another node won the tie-break, or a tentative job has the key, so this search waits and then restarts.
    Yielding,
    /// The owner of the job that is to be replaced was asked to suspend it.
    Suspending,
    /// The key is free, but the job cannot be created yet (`backpressure.rs`).
    AwaitingCapacity,
    /// The job is being created and replicated.
    Creating,
}

/// The search for one key. Its requests are served in order of arrival.
#[derive(Debug)]
pub(super) struct Search {
    queue: Box<[u8]>,
    key: Box<[u8]>,
    waiters: VecDeque<Waiter>,
    stage: SearchStage,
    /// The request ID, which distinguishes current answers from late ones to an earlier round.
    request_id: u64,
    /// The nodes that were asked since the search last started.
    asked: NodeSet,
    /// The asked nodes that timed out, or were not waited for because they lag.
    timed_out: NodeSet,

    /// The asked nodes whose answers are still awaited.
    silent: NodeSet,
    /// The ID that the job must have, if it is derived.
    derived_id: Option<JobId>,
    /// Whether any node remembers a job with `derived_id`.
    is_used: bool,
    /// The job to cancel once the new one exists.
    replaced: Option<JobId>,
    /// The job that the new one must follow, because a worker has it.
    running: Option<JobId>,
    /// The answer of the replaced job's owner to the request to suspend it.
    suspension: Option<Suspension>,
    /// The wall time by which the MAXWAIT of the replaced job makes the new one due.
    due_by: Option<UnixMillis>,
    /// For THEN: an ended job whose window still covers the key. It satisfies the request unless the
    /// predecessor has the key and passes it on (`is_inherited`).
    ended: Option<Known>,
    /// Whether the predecessor of the THEN was found to have the key.
    is_inherited: bool,
    /// Whether a stall has restarted the search. Only one does, so that an overloaded node still finishes it.
    has_stalled: bool,
    /// When the search last started to ask.
    began: UnixMillis,
    /// When `continue_due_searches` continues the search, or `NEVER`.
    deadline: UnixMillis,
}

impl Search {
    /// Returns the first waiting request, if it is to add a job.
    fn addition(&self) -> Option<&AddRequest> {
        if let KeyOperation::Add(addition) = &self.waiters.front()?.operation { Some(addition) } else { None }
    }

    /// Records that a node has reported a job that does not resolve the search. If that job has the ID that
    /// the new one would get, the ID is used.
    fn note_other_job(&mut self, id: JobId) {
        self.is_used |= self.derived_id == Some(id);
    }
}

/// All key searches that this node is running.
#[derive(Debug, Default)]
pub(crate) struct KeyLookups {
    by_key: BTreeMap<KeyMark, Search>,
    deadlines: BTreeSet<(UnixMillis, KeyMark)>,
    /// The keys whose searches `start_ready_searches` will start.
    ready: Vec<KeyMark>,
    backlog: backpressure::Backlog,
    last_request_id: u64,
    /// Until this time, even a new key is searched for.
    searches_all_until: UnixMillis,
    /// Until this time, the replicas of a repeated job may go to other nodes than those of the first.
    placement_varies_until: UnixMillis,
    /// How many jobs were added that had a key, and how often there was one already.
    pub(crate) totals: KeyTotals,
}

/// Counters of deduplication since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyTotals {
    /// Jobs with a key that were added here.
    pub added: u64,
    /// Requests to add a job that found an existing job with the key.
    pub found: u64,
}

impl KeyLookups {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.deadlines.first().map(|(at, _)| *at).into_iter().chain(self.backlog.poll_at).min()
    }

    /// Whether a search is ready to start in the current step.
    pub(crate) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    fn set_deadline(&mut self, key: KeyMark, at: UnixMillis) {
        let Some(search) = self.by_key.get_mut(&key) else { return };
        self.deadlines.remove(&(search.deadline, key));
        search.deadline = at;
        if !at.is_never() {
            self.deadlines.insert((at, key));
        }
    }

    /// Handles a stall of this node, if it was so long that others may have stopped waiting for it.
    ///
    /// Every key is then searched for a while. A client that has waited in vain may have sent its job to another node,
    /// and its first request is read only now. The running searches also start again, because the unread answers may say
    /// that a key is free, although it has been taken since.
    pub(crate) fn note_stall(&mut self, now: UnixMillis, stall: Millis) {
        const UNREAD_REQUESTS_TIME: Millis = Millis(10_000);
        if stall < KEY_TIMEOUT {
            return;
        }
        self.searches_all_until = now + UNREAD_REQUESTS_TIME;
        for (key, search) in &mut self.by_key {
            if search.stage == SearchStage::Asking && !search.has_stalled {
                (search.stage, search.has_stalled) = (SearchStage::Ready, true);
                self.ready.push(*key);
            }
        }
    }

    /// Forgets all searches.
    pub(crate) fn clear(&mut self) {
        self.by_key.clear();
        self.deadlines.clear();
        self.ready.clear();
        self.backlog = backpressure::Backlog::default();
    }
}

impl Waiter {
    fn new(client: Option<ClientId>, operation: KeyOperation) -> Waiter {
        Waiter { client, operation, reservation: Reservation::default() }
    }

    fn bytes(&self) -> usize {
        let job = match &self.operation {
            KeyOperation::Add(addition) => size_of::<AddRequest>() + addition.job.body.len(),
            KeyOperation::Commit { .. }
            | KeyOperation::Show(_)
            | KeyOperation::Cancel
            | KeyOperation::Supersede(_) => 0,
        };
        size_of::<Waiter>() + job
    }
}

/// The job that has a key, and its state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Known {
    id: JobId,
    stage: KeyStage,
    is_prepared: bool,
    /// Whether this node has created the job, and may still withdraw it (`conflicts.rs`).
    is_tentative: bool,
    /// The job with the same key that this one waits for (`following.rs`).
    follows: Option<JobId>,
}

impl Known {
    fn new(id: JobId, stage: KeyStage) -> Known {
        Known { id, stage, is_prepared: false, is_tentative: false, follows: None }
    }

    /// Whether the job can be neither rolled back nor withdrawn.
    fn is_final(self) -> bool {
        !self.is_prepared && !self.is_tentative
    }
}

impl KeyLookups {
    /// Returns the counters of deduplication since startup.
    pub(crate) fn key_totals(&self) -> KeyTotals {
        self.totals
    }

    /// ADDJOB … DEDUP: adds a job, unless there is one with its key.
    pub(crate) fn add_unique(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        client: Option<ClientId>,
        request: AddUnique<'_>,
        out: &mut Effects,
    ) {
        let AddUnique { mut job, unique } = request;
        // A stored schedule keeps running, even if its options do not act.
        if client.is_some()
            && let Err(why) = targets::check_options(&local.store, &job, Some(&unique))
        {
            return answer_key(client, Reply::Refused(why), out);
        }
        if defaults::is_unsafe_resend(local, &job, &unique) {
            return answer_key(client, Reply::Refused(Refusal::AtMostOnceResent), out);
        }
        let key = KeyMark::new(job.queue, &unique.key);
        // A repeated THEN that found its key taken gets the same reply as the first time.
        if let Some(id) = repeats::earlier_reply(&local.store, key, &unique) {
            return self.answer_known(local, replicator, client, id, &unique, out);
        }
        // Fast path: a plain request needs no search if this node has the job, or if there is no node to ask.
        let mut is_free = false;
        if is_plain_add(&job, &unique) && !self.by_key.contains_key(&key) {
            match find_key(&local.store, key) {
                Some(known) if known.is_final() => {
                    if callbacks::refuse_or_defer(local, client, known.id, (&unique, &job.extras), out) {
                        return;
                    }
                    return self.answer_known(local, replicator, client, known.id, &unique, out);
                }
                known => is_free = known.is_none() && local.nodes.is_alone() && !unique.is_cause,
            }
        }
        // The fencing token of a THEN travels in the extras of the request, but is no part of the new job.
        let token = job.extras.number(TOKEN);
        if token.is_some() {
            job.extras.remove(TOKEN);
        }
        job.extras.remove(KEY);
        job.extras.append(KEY, &[&key.0, &unique.key]);
        if let Some(window) = unique.window {
            job.extras.set(WINDOW, &window.0.to_le_bytes());
        }
        // The client may repeat the THEN, so the ID of its job must be remembered after that job has ended.
        if !unique.is_cause && matches!(unique.once_added, Some(OnceAdded::EndJob { .. })) {
            job.extras.set(REPEATABLE, &limits::THEN_REPEATABLE.0.to_le_bytes());
        }
        if is_free {
            return self.add_alone(local, replicator, client, AddUnique { job, unique }, out);
        }
        let queue: Box<[u8]> = job.queue.into();
        let deadline = replica_wait::replication_deadline(&local.store, job.timeout);
        let name = unique.key.clone();
        let addition = AddRequest { job: job.without_queue(), unique, deadline, token };
        if let Err(why) = check_predecessor(&local.store, &addition, false) {
            return answer_key(client, Reply::Refused(why), out);
        }
        let operation = KeyOperation::Add(Box::new(addition));
        self.search(local, key, &queue, &name, Waiter::new(client, operation));
    }

    /// Asks the other nodes about the key of a prepared job that `client` commits. [`Event::KeyResolved`]
    /// reports the result.
    ///
    /// Returns false if the job has no key, or if this node is alone.
    ///
    /// [`Event::KeyResolved`]: crate::engine::runtime::event::Event::KeyResolved
    pub(crate) fn resolve_key(
        &mut self,
        local: &mut Local,
        index: JobIndex,
        client: Option<ClientId>,
    ) -> bool {
        let job = &local.store.jobs[index];
        let extras = local.store.jobs.extras(job);
        // The value of `KEY` is the key's 16-byte hash (its mark), followed by the key itself.
        let marked = extras.get(KEY).and_then(<[u8]>::split_first_chunk).filter(|_| !local.nodes.is_alone());
        let Some((mark, name)) = marked else { return false };
        let (key, name, queue) = (KeyMark(*mark), name.to_vec(), local.store.queues.name(job.queue).to_vec());
        let (replace, is_successor) = (extras.get(REPLACES).is_some(), extras.get(REPEATABLE).is_some());
        let operation = KeyOperation::Commit { job: job.id, replace, is_successor, client };
        self.search(local, key, &queue, &name, Waiter::new(None, operation));
        true
    }

    /// Schedules the search's next timeout. Pass `NEVER` if another event will continue it.
    fn schedule_search(&mut self, local: &mut Local, key: KeyMark, at: UnixMillis) {
        self.set_deadline(key, at);
        local.store.agenda.work_by(at);
    }

    /// Appends `waiter` to the search for a key, and creates the search if there is none. `key` is the hash
    /// of `queue` and `name`, and `name` is the key as the client wrote it.
    fn search(&mut self, local: &mut Local, key: KeyMark, queue: &[u8], name: &[u8], mut waiter: Waiter) {
        let bytes = waiter.bytes();
        local.store.memory.extend(&mut waiter.reservation, bytes);
        if let Some(client) = waiter.client {
            local.rt.blocked.insert(client, WaitsFor::Key);
        }
        let search = self.by_key.entry(key).or_insert_with(|| Search {
            queue: queue.into(),
            key: name.into(),
            waiters: VecDeque::new(),
            stage: SearchStage::Ready,
            request_id: 0,
            asked: NodeSet::EMPTY,
            timed_out: NodeSet::EMPTY,
            silent: NodeSet::EMPTY,
            derived_id: None,
            is_used: false,
            replaced: None,
            running: None,
            suspension: None,
            due_by: None,
            ended: None,
            is_inherited: false,
            has_stalled: false,
            began: UnixMillis(0),
            deadline: UnixMillis::NEVER,
        });
        search.waiters.push_back(waiter);
        if search.waiters.len() == 1 {
            self.ready.push(key);
        }
    }

    /// Starts the searches that are ready. Returns false if there were none.
    pub(crate) fn start_ready_searches(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        out: &mut Effects,
    ) -> bool {
        if self.ready.is_empty() {
            return false;
        }
        for key in std::mem::take(&mut self.ready) {
            self.begin_search(local, replicator, key, out);
        }
        true
    }

    /// Continues the searches whose timeouts have passed: those that wait for silent nodes, and those that
    /// yielded to another node.
    pub(crate) fn continue_due_searches(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        out: &mut Effects,
    ) {
        const SEARCHES_PER_ADVANCE: usize = 1000;
        self.continue_backlog(local, replicator, out);
        for _ in 0..SEARCHES_PER_ADVANCE {
            let Some((_, key)) = self.deadlines.first().copied().filter(|(at, _)| *at <= local.store.now)
            else {
                return;
            };
            self.schedule_search(local, key, UnixMillis::NEVER);
            let Some(search) = self.by_key.get_mut(&key) else { continue };
            if search.stage == SearchStage::Asking {
                let silent = std::mem::take(&mut search.silent);
                search.timed_out = search.timed_out.union(silent);
                local.nodes.note_timeout(silent, local.store.now - KEY_TIMEOUT, local.store.now);
                self.ask_next_nodes(local, replicator, key, out);
            } else if search.stage == SearchStage::AwaitingCapacity {
                self.refuse_front(local, key, Refusal::NotReplicated, out);
            } else {
                self.begin_search(local, replicator, key, out);
            }
        }
    }

    /// Starts or restarts a search for its first waiter. It looks at this node's jobs first, and asks the
    /// other nodes only if they do not settle the request. Does nothing if the search is already under way.
    fn begin_search(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        key: KeyMark,
        out: &mut Effects,
    ) {
        let known = find_key(&local.store, key);
        let Some(search) = self.by_key.get(&key) else { return };
        let Some(waiter) = search.waiters.front() else { return };
        if !matches!(search.stage, SearchStage::Ready | SearchStage::Yielding) {
            return;
        }
        let derived_id = match &waiter.operation {
            // The request timed out while it waited for another node, or behind other requests.
            KeyOperation::Add(addition)
                if addition.deadline <= local.store.now
                    && (search.stage == SearchStage::Yielding
                        || known.is_none() && !local.nodes.is_alone()) =>
            {
                return self.refuse_front(local, key, Refusal::NotReplicated, out);
            }
            KeyOperation::Add(addition) => addition.derived_id(local, &search.queue),
            KeyOperation::Commit { .. }
            | KeyOperation::Show(_)
            | KeyOperation::Cancel
            | KeyOperation::Supersede(_) => None,
        };
        let is_used = derived_id.is_some_and(|id| is_id_used(&local.store, &id));
        let is_once = search.addition().is_some_and(|addition| addition.unique.repeat == Some(Repeat::Once));
        let is_new = (search.addition().is_some_and(AddRequest::has_new_key)
            || is_once && self.would_meet_first_job(local, key))
            && derived_id.is_none()
            && self.searches_all_until <= local.store.now;
        self.last_request_id += 1;
        let request_id = self.last_request_id;
        let search = self.by_key.get_mut(&key).expect("it was there a moment ago");
        (search.asked, search.silent, search.timed_out) = (NodeSet::EMPTY, NodeSet::EMPTY, NodeSet::EMPTY);
        (search.derived_id, search.is_used, search.replaced) = (derived_id, is_used, None);
        (search.request_id, search.stage, search.began) = (request_id, SearchStage::Asking, local.store.now);
        (search.ended, search.is_inherited, search.suspension, search.running) = (None, false, None, None);
        search.due_by = None;
        match known.filter(|known| self.resolves(key, *known)) {
            // The job has existed before. `key_is_free` replies with its ID, and adds nothing.
            _ if is_used => self.key_is_free(local, replicator, key, out),
            Some(known) => self.key_is_known(local, replicator, key, known, None, out),
            None if is_new => self.key_is_free(local, replicator, key, out),
            None => self.ask_next_nodes(local, replicator, key, out),
        }
    }

    /// Drops all searches when the node's jobs are flushed, and notes the changes of the cluster.
    pub(crate) fn on_lifecycle(&mut self, event: &Lifecycle, now: UnixMillis) {
        match *event {
            Lifecycle::Flushed => self.clear(),
            Lifecycle::Restored
            | Lifecycle::NodeForgotten(_)
            | Lifecycle::NodeBack(_)
            | Lifecycle::NodeAnswers(_)
            | Lifecycle::NodeMeetsAgain(_)
            | Lifecycle::NodeSuspected(_)
            | Lifecycle::Removed
            | Lifecycle::NodeFailed(_)
            | Lifecycle::CoordinatorsChanged
            | Lifecycle::Leaving(_) => self.note_change_of_placement(now),
            Lifecycle::PolicyChanged => {}
        }
    }
}

/// Whether a request only adds a job: it neither prepares it, nor replaces or follows another.
fn is_plain_add(job: &AddJob<'_>, unique: &Unique) -> bool {
    !unique.replace
        && unique.repeat != Some(Repeat::Rerun)
        && matches!(unique.once_added, None | Some(OnceAdded::BatchPart { .. }))
        && job.extras.get(PREPARED).is_none()
}
