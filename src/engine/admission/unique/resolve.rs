//! Completes a key search: the waiting requests get the job that has the key, or a new job is created for the
//! first of them. `mod.rs` describes the algorithm.
//!
//! A search for a deduplication key ends in `key_is_known` or `key_is_free`. If the key is free,
//! `create_for_key` creates the job, and the router reports the result to `on_job_created`, `key_refused` or
//! `on_replication_timeout`. With REPLACE, the old job's owner is first asked to *suspend* it, so that no
//! worker gets it meanwhile.
//!
//! The ID of a successor (ACKJOB … THEN) is derived from the predecessor's, so that a repetition adds no
//! second job. A prepared job takes its key only at its commit. `KeyStage::Over` is an ended job whose window
//! still reserves the key.

use super::replies::{answer_key, key_reply, note_successor, once_added, refuse};
use super::{
    AddRequest, KeyLookups, KeyOperation, Known, Search, SearchStage, Waiter, callbacks, conflicts, find_key,
    following, show,
};
use crate::bus::KeyStage;
use crate::engine::admission::admit::{self, Spec};
use crate::engine::admission::origin::Origin;
use crate::engine::api::refusal::PartialCause;
use crate::engine::api::request::repeats::Repeat;
use crate::engine::api::{
    AddJob, AddUnique, ClientId, Effects, Hold, OnceAdded, Refusal, Replication, Reply, Unique,
};
use crate::engine::delivery::groups::tokens::{TokenUse, is_token_current};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::replication::adding::create::WaitOptions;
use crate::engine::replication::adding::pending::Requester;
use crate::engine::runtime::event::Suspension;
use crate::engine::runtime::{Event, JobIndex};
use crate::engine::store::derived::mark_of;
use crate::engine::store::{JobFlags, Phase, Store};
use crate::types::extras::{PREPARED, REPEATABLE, REPLACES, TOKEN};
use crate::types::{BodyArg, Extras, JobId, JobImage, KeyMark, Millis, UnixMillis};

impl KeyLookups {
    /// Whether `known` resolves the first waiting request. If not, the search continues as if the key were
    /// free.
    pub(super) fn resolves(&mut self, key: KeyMark, known: Known) -> bool {
        let Some(search) = self.by_key.get_mut(&key) else { return false };
        let addition = match search.waiters.front().map(|waiter| &waiter.operation) {
            Some(KeyOperation::Add(_)) if search.derived_id == Some(known.id) => return true,
            Some(KeyOperation::Add(addition)) => addition,
            Some(KeyOperation::Commit { is_successor, .. }) => return blocks_commit(known, *is_successor),
            Some(KeyOperation::Show(_) | KeyOperation::Cancel | KeyOperation::Supersede(_)) | None => {
                return true;
            }
        };
        // A successor may take the key over from its predecessor, although an ended job still reserves it. So
        // remember the ended job, and keep searching for the predecessor.
        let may_inherit = addition.predecessor().is_some() && !addition.unique.is_cause;
        if may_inherit && known.stage == KeyStage::Over && Some(known.id) != addition.predecessor() {
            search.ended = Some(known);
            return false;
        }
        search.is_inherited |= Some(known.id) == addition.predecessor();
        let is_met = addition.is_met_by(known);
        search.note_other_job(known.id);
        is_met
    }

    /// Answers the waiting requests with the job that has the key. A request to replace that job first has to
    /// ask all nodes.
    ///
    /// `job` is the copy that another node has sent for SHOW KEY. The stage is `Ready` from the second
    /// request on, because `pop_front` sets it. The loop stops after a CANCEL, since the job no longer has
    /// the key then.
    pub(super) fn key_is_known(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        key: KeyMark,
        known: Known,
        job: Option<&JobImage<'_>>,
        out: &mut Effects,
    ) {
        let Known { id, stage, .. } = known;
        while let Some(search) = self.by_key.get_mut(&key)
            && let Some(waiter) = search.waiters.front()
        {
            // Requests behind the first may want something else, and then get their own search.
            let (is_met, replaces) = relation_to(known, &waiter.operation, search.derived_id);
            if search.stage == SearchStage::Ready && !is_met {
                return;
            }
            if known.is_tentative && waiter.operation.takes_key() {
                return self.wait_for_tentative(local, key, id, out);
            }
            // Whether an earlier attempt of the same request added this job.
            let is_own = search.derived_id == Some(id);
            if replaces && self.plan_replacement(key, known) {
                return self.continue_search(local, replicator, key, out);
            }
            let is_rerun = |search: &&Search| {
                search.addition().is_some_and(|it| it.unique.repeat == Some(Repeat::Rerun))
            };
            let rerun_in = self.by_key.get(&key).filter(is_rerun).map(|search| search.queue.clone());
            let (client, operation) = self.pop_front(local, key);
            match operation {
                KeyOperation::Add(addition) if let Some(queue) = &rerun_in => {
                    self.add_second_run(local, replicator, (client, queue), *addition, id, out)
                }
                KeyOperation::Supersede(newer) => newer.supersede(local, id, job),
                KeyOperation::Add(addition)
                    if !is_own
                        && let Some(why) =
                            refusal_unless_repeated(addition.token).or(addition.refusal_to_replace()) =>
                {
                    answer_key(client, Reply::Refused(why), out)
                }
                KeyOperation::Add(it)
                    if !is_own && callbacks::refuse_or_defer(local, client, id, it.terms(), out) => {}
                KeyOperation::Add(addition) => {
                    let id = addition.stand_for(local, key, known, is_own, out);
                    self.answer_known(local, replicator, client, id, &addition.unique, out)
                }
                KeyOperation::Commit { job, client, .. } => {
                    local.store.emit(Event::KeyResolved { job, client, holder: Some(id) })
                }
                KeyOperation::Show(Some(mut show)) => {
                    show.id = Some(id);
                    let Some(client) = client else { continue };
                    local.store.emit(Event::KeyedJobFound { client, show });
                }
                KeyOperation::Show(None) => {
                    let reply = match job {
                        Some(image) => Reply::Job(Box::new(show::details_of_image(&local.store, image))),
                        None => local.show(Some(id)),
                    };
                    local.store.jobs.request_bodies_for_reply(&reply, out);
                    answer_key(client, reply, out);
                }
                KeyOperation::Cancel => {
                    if stage != KeyStage::Over {
                        replicator.cancel(local, &following::jobs_to_cancel(&local.store, key, known), out);
                    }
                    return answer_key(client, Reply::Int(i64::from(stage != KeyStage::Over)), out);
                }
            }
        }
    }

    /// Asks the next nodes, unless the search is over or still waits for answers.
    fn continue_search(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        key: KeyMark,
        out: &mut Effects,
    ) {
        let search = &self.by_key[&key];
        if search.stage == SearchStage::Asking && search.silent.is_empty() {
            self.ask_next_nodes(local, replicator, key, out);
        }
    }

    /// Serves the first waiting request after no node has reported a job that resolves it.
    pub(super) fn key_is_free(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        key: KeyMark,
        out: &mut Effects,
    ) {
        self.schedule_search(local, key, UnixMillis::NEVER);
        let search = &self.by_key[&key];
        if let Some(id) = search.derived_id.filter(|_| search.is_used) {
            // The job for this cause has existed before, so it is not added again.
            if let (client, KeyOperation::Add(addition)) = self.pop_front(local, key) {
                note_successor(local, &addition, id);
                self.answer_known(local, replicator, client, id, &addition.unique, out);
            }
            return;
        }
        if search.replaced.is_none()
            && let Some(known) = find_key(&local.store, key)
            && search.running != Some(known.id)
            && self.resolves(key, known)
        {
            // The job arrived while the other nodes were being asked.
            return self.key_is_known(local, replicator, key, known, None, out);
        }
        let search = &self.by_key[&key];
        // An ended job still reserves the key, and the predecessor has no key to pass on.
        if let Some(known) = search.ended.filter(|_| !search.is_inherited) {
            return self.key_is_known(local, replicator, key, known, None, out);
        }
        // Until its commit, a prepared job leaves the old one as it is.
        let replaces_now =
            |waiter: &Waiter| !matches!(&waiter.operation, KeyOperation::Add(add) if add.is_prepared());
        if let Some(job) = search.replaced
            && search.suspension.is_none()
            && search.waiters.front().is_some_and(replaces_now)
        {
            self.by_key.entry(key).and_modify(|search| search.stage = SearchStage::Suspending);
            return local.store.emit(Event::SuspendForKey { key, job });
        }
        if search.waiters.front().is_some_and(|waiter| matches!(waiter.operation, KeyOperation::Add(_))) {
            if !self.wait_for_capacity(local, replicator, key) {
                self.create_for_key(local, replicator, key, out);
            }
            return;
        }
        let may_hold_it = local.nodes.members().intersection(local.nodes.current_or_unknown_members());
        let answered = search.asked.without(search.timed_out);
        let silent = may_hold_it.without(answered).len();
        let replaced = search.replaced;
        match self.pop_front(local, key) {
            (_, KeyOperation::Commit { job, client, .. }) => {
                if let Some(old) = replaced.filter(|_| is_prepared(&local.store, &job)) {
                    replicator.cancel_replaced(local, old, job, out);
                }
                local.store.emit(Event::KeyResolved { job, client, holder: None });
            }
            (client, KeyOperation::Show(Some(_)))
                if !may_hold_it.intersection(local.nodes.possible_holders()).without(answered).is_empty() =>
            {
                answer_key(client, Reply::Refused(Refusal::JobUnanswered), out)
            }
            (client, KeyOperation::Show(_)) => answer_key(client, Reply::NoSuchJob, out),
            // CANCEL KEY. A node that has not answered may have the job.
            (Some(client), _) if silent > 0 => {
                let cause = PartialCause::Unanswered(silent);
                out.reply(client, Reply::Refused(Refusal::Partial { jobs: 0, cause }));
            }
            (client, _) => answer_key(client, Reply::Int(0), out),
        }
    }

    /// Continues a search after the owner of the job to be replaced has answered the request to suspend it.
    pub(crate) fn suspended(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        key: KeyMark,
        id: JobId,
        (result, due_within): (Suspension, Option<Millis>),
        out: &mut Effects,
    ) {
        let is_awaited =
            |search: &&mut Search| search.stage == SearchStage::Suspending && search.replaced == Some(id);
        let Some(search) = self.by_key.get_mut(&key).filter(is_awaited) else { return };
        (search.stage, search.suspension) = (SearchStage::Asking, Some(result));
        search.due_by = due_within.map(|left| local.store.wall_now() + left);
        // A worker has got the old job meanwhile, so it is not replaced.
        if result == Suspension::Running {
            (search.replaced, search.suspension) = (None, None);
            let known = Known::new(id, KeyStage::Working);
            self.key_is_known(local, replicator, key, known, None, out);
        } else {
            self.key_is_free(local, replicator, key, out);
        }
    }

    /// Creates the job of the first waiting request.
    ///
    /// The job is admitted as a `Replacement`, which skips the length limits, if it does not lengthen the
    /// queue: the old job was taken out of the queue, or the new one is delayed. Its timeout is what is left
    /// of the producer's, but at least 1 ms, because 0 means none.
    pub(super) fn create_for_key(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        key: KeyMark,
        out: &mut Effects,
    ) {
        let (now, wall_now) = (local.store.now, local.store.wall_now());
        if let Some(Waiter { operation: KeyOperation::Add(addition), .. }) = self.by_key[&key].waiters.front()
            && let Err(why) = check_predecessor(&local.store, addition, true)
        {
            return self.refuse_front(local, key, why, out);
        }
        // A schedule with its own DEDUP key has no key for each run, so only its record shows that another
        // node was faster. A deleted schedule has no record.
        if let Some(Waiter { operation: KeyOperation::Add(addition), .. }) = self.by_key[&key].waiters.front()
            && let Some(OnceAdded::ScheduleRan { schedule, time }) = &addition.unique.once_added
            && !local.store.queues.policies.schedule_awaits(schedule, *time, wall_now)
        {
            return drop(self.abandon_front(local, key));
        }
        let search = self.by_key.get_mut(&key).expect("its caller has it");
        let Some(Waiter { operation: KeyOperation::Add(addition), client, .. }) = search.waiters.front_mut()
        else {
            return;
        };
        addition.apply_max_wait(search.due_by, wall_now);
        let origin = match (&addition.unique.once_added, search.suspension) {
            (Some(OnceAdded::Replayed { .. }), _) => Origin::Replay,
            (_, Some(Suspension::Dequeued)) => Origin::Replacement,
            (_, Some(_)) if !addition.job.delay.is_zero() || addition.job.at > Some(wall_now) => {
                Origin::Replacement
            }
            _ => {
                let predecessor = addition.predecessor().and_then(|id| local.store.jobs.find_live(&id));
                predecessor.map_or(Origin::Client, Origin::Successor)
            }
        };
        let is_replacement = addition.is_prepared() && addition.unique.replace;
        let may_withdraw = addition.may_be_withdrawn();
        let mut options = WaitOptions { pipeline_of: *client, asks_all: false };
        let may_have_rival = conflicts::may_have_rival(local, addition, search.asked, search.timed_out);
        let mut extras = std::mem::replace(&mut addition.job.extras, Extras::NONE);
        if is_replacement {
            // Until the commit the old job stays as it is.
            extras.set(REPLACES, &search.replaced.take().map_or(Vec::new(), |old| old.text().to_vec()));
        }
        search.running.into_iter().for_each(|running| following::follow(&mut extras, running));
        let body = std::mem::replace(&mut addition.job.body, BodyArg::Borrowed(b""));
        let timeout = match addition.deadline.is_never() {
            true => Millis(0),
            false => Millis(addition.deadline.since(now).0.max(1)),
        };
        let queue = search.queue.clone();
        let request = AddJob { queue: &queue, body, timeout, extras, ..addition.job };
        search.stage = SearchStage::Creating;
        let id = search.derived_id;
        if id.is_some_and(|id| local.store.remembers(&id)) {
            return self.key_refused(local, key, Refusal::NotReplicated, out);
        }
        match admit::admit(local, replicator, Spec { id, ..Spec::of(request) }, origin) {
            Ok(mut draft) => {
                if may_withdraw && draft.replicate_min > 1 && draft.replication != Replication::Async {
                    draft.flags.insert(JobFlags::TENTATIVE);
                    options.asks_all = may_have_rival;
                }
                replicator.create_with(local, draft, Requester::KeyLookup(key), options, out);
            }
            Err(why) => replicator.notify_not_created(local, Requester::KeyLookup(key), why, out),
        }
    }

    /// Adds a job whose key is free on a node without peers. There is no node to wait for, so no search is
    /// needed.
    pub(super) fn add_alone(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        client: Option<ClientId>,
        AddUnique { job, unique }: AddUnique<'_>,
        out: &mut Effects,
    ) {
        match admit::admit(local, replicator, Spec::of(job), Origin::Client) {
            Ok(draft) => {
                // The job may still want more replicas, but has none to wait for.
                debug_assert!(
                    draft.replicate_min <= 1 && draft.is_stored_locally,
                    "admission refuses what needs a peer"
                );
                let id = replicator.create(local, draft, Requester::Nobody, out);
                self.totals.added += 1;
                once_added(local, replicator, &unique, id, out);
                answer_key(client, key_reply(&unique, id, true), out);
            }
            Err(why) => refuse(local, client, unique.once_added, why, out),
        }
    }

    /// Completes the first waiting request after its job was created, and cancels the job that it replaces.
    pub(crate) fn on_job_created(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        key: KeyMark,
        id: JobId,
        out: &mut Effects,
    ) {
        let Some(search) = self.by_key.get_mut(&key) else { return };
        if search.stage != SearchStage::Creating {
            return;
        }
        let replaced = search.replaced.take();
        search.running.take().into_iter().for_each(|running| local.store.emit(Event::Followed(running)));
        self.totals.added += 1;
        let (client, operation) = self.pop_front(local, key);

        if let KeyOperation::Add(addition) = operation {
            note_successor(local, &addition, id);
            once_added(local, replicator, &addition.unique, id, out);
            self.supersede_other_run(local, &addition.unique, id);
            answer_key(client, key_reply(&addition.unique, id, true), out);
        }

        if let Some(old) = replaced {
            replicator.cancel_replaced(local, old, id, out);
        }
    }

    /// Refuses the first waiting request, because its job could not be created or sufficiently replicated.
    pub(crate) fn key_refused(&mut self, local: &mut Local, key: KeyMark, why: Refusal, out: &mut Effects) {
        let is_creating = |search: &Search| search.stage == SearchStage::Creating;
        if self.by_key.get(&key).is_some_and(is_creating) {
            self.refuse_front(local, key, why, out);
        }
    }

    /// Handles a replication timeout of the job for a key. A client is refused, and gets the job when it
    /// retries. A schedule treats the job as created, because its retry would add a second job if the first
    /// had ended by then.
    pub(crate) fn on_replication_timeout(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        key: KeyMark,
        job: JobId,
        out: &mut Effects,
    ) {
        match self.by_key.get(&key).and_then(|search| search.waiters.front()).map(|waiter| &waiter.operation)
        {
            Some(KeyOperation::Add(addition))
                if matches!(addition.unique.once_added, Some(OnceAdded::ScheduleRan { .. }))
                    && local
                        .store
                        .jobs
                        .find(&job)
                        .is_none_or(|index| local.store.jobs[index].phase != Phase::Replicating) =>
            {
                self.on_job_created(local, replicator, key, job, out)
            }
            _ => {
                // The new job stays, so the one that it replaces must not.
                let search = self.by_key.get_mut(&key).filter(|search| search.stage == SearchStage::Creating);
                let (replaced, running) =
                    search.map_or((None, None), |search| (search.replaced.take(), search.running.take()));
                running.into_iter().for_each(|running| local.store.emit(Event::Followed(running)));
                self.key_refused(local, key, Refusal::NotReplicated, out);
                replaced.into_iter().for_each(|old| replicator.cancel_replaced(local, old, job, out));
            }
        }
    }

    /// Refuses the first waiting request.
    pub(super) fn refuse_front(&mut self, local: &mut Local, key: KeyMark, why: Refusal, out: &mut Effects) {
        let (client, operation) = self.abandon_front(local, key);
        let origin =
            if let KeyOperation::Add(addition) = operation { addition.unique.once_added } else { None };
        refuse(local, client, origin, why, out);
    }

    /// Removes the first waiting request, and resumes the job that was suspended for it.
    fn abandon_front(&mut self, local: &mut Local, key: KeyMark) -> (Option<ClientId>, KeyOperation) {
        let search = &self.by_key[&key];
        let store = &mut local.store;
        if let Some((job, how)) = search.replaced.filter(|job| !store.has_ended(job)).zip(search.suspension) {
            store.emit(Event::ResumeSuspended(job, how));
        }
        self.pop_front(local, key)
    }

    /// Removes the first waiting request, which the caller must answer. The search restarts for the next one.
    pub(super) fn pop_front(&mut self, local: &mut Local, key: KeyMark) -> (Option<ClientId>, KeyOperation) {
        let search = self.by_key.get_mut(&key).expect("somebody waits for it");
        let waiter = search.waiters.pop_front().expect("somebody waits for it");
        local.store.release(waiter.reservation);
        if search.waiters.is_empty() {
            self.schedule_search(local, key, UnixMillis::NEVER);
            self.by_key.remove(&key);
        } else {
            search.stage = SearchStage::Ready;
            self.ready.push(key);
        }
        // The job is added even if its client has disconnected, because the client may retry.
        (waiter.client.filter(|client| local.rt.blocked.remove(*client).is_some()), waiter.operation)
    }

    /// Answers a request to add a job with the ID of the existing one, and performs its `OnceAdded` action.
    pub(super) fn answer_known(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        client: Option<ClientId>,
        id: JobId,
        unique: &Unique,
        out: &mut Effects,
    ) {
        // The existing job may not be durable yet.
        local.store.journal.hold_replies(Hold::Policy);
        self.totals.found += 1;
        once_added(local, replicator, unique, id, out);
        answer_key(client, key_reply(unique, id, false), out);
    }
}

/// Replaces the token of a THEN whose predecessor is unknown to all nodes that have answered.
pub(crate) const UNVERIFIED_TOKEN: u64 = u64::MAX;
/// These replace the token, or its absence, if the user's permission for the predecessor is unknown.
const HIDDEN_WITH_TOKEN: u64 = u64::MAX - 1;
const HIDDEN_WITHOUT_TOKEN: u64 = u64::MAX - 2;

/// Makes a THEN succeed only as the repetition of one that has succeeded, and was therefore permitted.
pub(crate) fn allow_only_as_repetition(then: &mut AddUnique<'_>) {
    let token = then.job.extras.get(TOKEN).map_or(HIDDEN_WITHOUT_TOKEN, |_| HIDDEN_WITH_TOKEN);
    then.job.extras.set(TOKEN, &token.to_le_bytes());
}

/// Returns the refusal for a THEN with this token if it is allowed only as a repetition, and is none.
pub(crate) fn refusal_unless_repeated(token: Option<u64>) -> Option<Refusal> {
    match token? {
        HIDDEN_WITH_TOKEN => Some(Refusal::Stale),
        HIDDEN_WITHOUT_TOKEN => Some(Refusal::UnknownJob),
        _ => None,
    }
}

/// Checks that THEN may add its job: the predecessor was not cancelled, and was not delivered to another
/// worker, and the job would not wait for itself.
///
/// A request that is repeated after its success finds the predecessor ended. So a token for an ended
/// predecessor is stale only if `is_new`, which means that the successor is about to be created.
pub(super) fn check_predecessor(store: &Store, addition: &AddRequest, is_new: bool) -> Result<(), Refusal> {
    let Some(id) = addition.predecessor() else { return Ok(()) };
    if store.tombstones.cancelled.contains(&id, store.now) {
        return Err(Refusal::Cancelled);
    }
    if let Some(why) = refusal_unless_repeated(addition.token) {
        return if is_new { Err(why) } else { Ok(()) };
    }
    let alive = store.jobs.find_live(&id);
    let is_stale = addition.token.is_some_and(|token| {
        alive.map_or(is_new, |index| !is_token_current(store, index, token, TokenUse::Other))
    });
    let why =
        if addition.token == Some(UNVERIFIED_TOKEN) { Refusal::OwnerUnanswered } else { Refusal::Stale };
    if is_stale {
        Err(why)
    } else if is_new && callbacks::closes_cycle(store, id, &addition.job.extras) {
        Err(Refusal::Cycle)
    } else {
        Ok(())
    }
}

/// Whether `known` keeps a prepared job from taking the key at its commit. A prepared or tentative job does
/// not, and an ended job does not block a successor.
fn blocks_commit(known: Known, is_successor: bool) -> bool {
    known.is_final() && !(is_successor && known.stage == KeyStage::Over)
}

/// Whether this node holds the job, and it waits for its commit.
pub(crate) fn is_prepared(store: &Store, id: &JobId) -> bool {
    let job = store.jobs.by_id(id);
    job.is_some_and(|job| job.phase != Phase::Ended && store.jobs.extras(job).get(PREPARED).is_some())
}

/// Resolves a prepared job's key against the jobs on this node, and cancels the job that it replaces, if any.
/// Returns false if another job keeps the key, so that the prepared job is not needed.
pub(crate) fn resolve_key_here(
    local: &mut Local,
    replicator: &mut Replicator,
    index: JobIndex,
    out: &mut Effects,
) -> bool {
    let extras = local.store.jobs.extras_at(index);
    let Some(key) = mark_of(extras) else { return true };
    // Only the successor from a THEN has `REPEATABLE`.
    let other =
        find_key(&local.store, key).filter(|known| blocks_commit(*known, extras.get(REPEATABLE).is_some()));
    // Without REPLACE, the job is needed only if the key is free.
    let Some(replaced) = extras.get(REPLACES) else { return other.is_none() };
    let replaced = match other {
        Some(Known { id, stage: KeyStage::Waits, .. }) => Some(id),
        Some(Known { stage: KeyStage::Working, .. }) => None,
        Some(Known { stage: KeyStage::Over, .. }) => return false,
        // No job here has the key, so cancel the one that had it when this job was prepared.
        None => JobId::parse(replaced).ok().filter(|id| !local.store.has_ended(id)),
    };
    if let Some(id) = replaced {
        replicator.cancel_replaced(local, id, local.store.jobs[index].id, out);
    }
    true
}

/// Returns whether the job that has the key already answers a request, and whether the request is to replace that job.
fn relation_to(known: Known, operation: &KeyOperation, derived_id: Option<JobId>) -> (bool, bool) {
    match operation {
        KeyOperation::Add(addition) => (
            addition.is_met_by(known) && addition.predecessor().is_none(),
            addition.unique.replace && derived_id != Some(known.id),
        ),
        KeyOperation::Commit { job, replace, .. } => (false, *replace && *job != known.id),
        KeyOperation::Show(_) | KeyOperation::Cancel | KeyOperation::Supersede(_) => (true, false),
    }
}
