//! Unique jobs: of all jobs of a queue with the same key, one exists (ADDJOB … DEDUP). Whatever must happen once, though
//! several nodes or several tries may cause it, is such a job.
//!
//! The node that is to add one asks the others whether they know the key: first two of those on which copies of such a job
//! are put, which follow from the key, then the rest. If nobody does, it adds the job. If two nodes look for the same key at
//! the same time, the one that is nearer to the key goes on, and the other one asks again a moment later; but whoever was told
//! already that the key is free goes first.
//!
//! The job gets a random ID like any other, so the end of an earlier job with the key cannot be taken for its end. Only a job
//! that follows from another one, by THEN or REPLAY, has an ID that derives from that job's: it is added once.

pub(crate) mod asking;
mod repeats;
pub(crate) mod resolve;
pub(crate) mod show;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::admit;
use crate::bus::KeyStage;
use crate::engine::api::request::KeyRequest;
use crate::engine::api::{AddJob, AddUnique, ClientId, Effects, OnceAdded, Refusal, Reply, Unique};
use crate::engine::local::Local;
use crate::engine::replication::{Replicator, copy};
use crate::engine::runtime::event::Suspension;
use crate::engine::runtime::{JobIndex, Lifecycle, WaitsFor};
use crate::engine::store::{Phase, Reservation, Store, successor_of};
use crate::types::extras::{KEY, PREPARED, REPEATABLE, REPLACES, TOKEN, WINDOW};
use crate::types::ownership::Stage;
use crate::types::{Derivation, JobId, KeyMark, NodeSet, UnixMillis, limits};
use resolve::{answer_key, check_predecessor};

/// What a client wants of a key.
#[derive(Debug)]
pub(super) enum Wish {
    /// That a job has it.
    Add(Box<Addition>),
    /// That this prepared job takes it. A successor has been passed the key, whatever windows cover it.
    Commit { job: JobId, replace: bool, is_successor: bool, client: Option<ClientId> },
    /// To see the job that has it.
    Show,
    /// That the job that has it ends.
    Cancel,
}

impl Wish {
    /// Whether the key will have a job afterwards, so that other nodes with such a wish must take turns.
    fn takes_key(&self) -> bool {
        matches!(self, Wish::Add(_) | Wish::Commit { .. })
    }
}

/// A job that is to be added, as its request says.
#[derive(Debug)]
pub(super) struct Addition {
    /// Without the name of its queue, which the search has.
    job: AddJob<'static>,
    unique: Unique,
    deadline: UnixMillis,
    /// For THEN: the token of the worker that ends the job before it.
    token: Option<u64>,
}

impl Addition {
    /// For THEN: the job that ends when this one exists.
    fn predecessor(&self) -> Option<JobId> {
        match self.unique.once_added {
            Some(OnceAdded::EndJob { id, .. }) => Some(id),
            _ => None,
        }
    }

    /// The ID of a job that follows from another one. Unless the client chose the key, that job's ID is a part of it.
    fn derived_id(&self, local: &Local, queue: &[u8]) -> Option<JobId> {
        let cause = match self.unique.once_added {
            Some(OnceAdded::ScheduleRan { .. }) => return None,
            _ if self.unique.is_cause => self.unique.key.to_vec(),
            _ => [&self.unique.key, &self.predecessor()?.text()[..]].concat(),
        };
        Some(JobId::with_key(queue, &cause, 0, !admit::may_come_once(local, queue, &self.job)))
    }

    fn is_prepared(&self) -> bool {
        self.job.extras.get(PREPARED).is_some()
    }

    /// Whether a job with the key makes this one needless. A prepared job may be rolled back, so it stands only for a repetition
    /// of the same cause, and not for another producer's transaction.
    fn is_met_by(&self, known: Known) -> bool {
        Some(known.id) != self.predecessor()
            && (!known.is_prepared || (self.is_prepared() && self.unique.is_cause))
    }
}

/// Who wants something of a key; nobody, if this node wants it itself, or if the client has gone.
#[derive(Debug)]
pub(super) struct Asker {
    client: Option<ClientId>,
    wish: Wish,
    reservation: Reservation,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SearchStage {
    /// It is time to begin, or to begin anew.
    Ready,
    /// Other nodes were asked.
    Asking,
    /// Another node goes first.
    GivingWay,
    /// The owner of the job that is to be replaced was asked to suspend it.
    Suspending,
    /// The job is being made.
    Creating,
}

/// One key that is looked for.
#[derive(Debug)]
pub(super) struct Search {
    queue: Box<[u8]>,
    key: Box<[u8]>,
    askers: VecDeque<Asker>,
    stage: SearchStage,
    /// Tells answers to this question from late ones to an earlier one.
    question: u64,
    asked: NodeSet,
    /// Those of them that were waited for in vain, or not at all because they lag.
    unheard: NodeSet,

    /// Those of them that have not answered.
    silent: NodeSet,
    /// The ID that the job must have, if it follows from another one.
    derived_id: Option<JobId>,
    /// Whether somebody remembers a job with this ID.
    is_used: bool,
    /// The job that is to go when the new one is there.
    replaced: Option<JobId>,
    /// What its owner has answered.
    suspension: Option<Suspension>,
    /// For THEN: an ended job whose window still covers the key. It counts unless the predecessor has the key, and passes it on.
    ended: Option<Known>,
    is_inherited: bool,
    began: UnixMillis,
    look_at: UnixMillis,
}

impl Search {
    /// A node names a job that does not settle the search.
    fn note_other_job(&mut self, id: JobId) {
        self.is_used |= self.derived_id == Some(id);
    }
}

/// All keys that are looked for by this node.
#[derive(Debug, Default)]
pub(crate) struct Searches {
    by_key: BTreeMap<KeyMark, Search>,
    times: BTreeSet<(UnixMillis, KeyMark)>,
    ready: Vec<KeyMark>,
    last_question: u64,

    /// How many jobs were added that had a key, and how often there was one already.
    pub(crate) totals: KeyTotals,
}

/// Totals since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyTotals {
    /// Jobs with a key that were added here.
    pub added: u64,
    /// Requests to add one that found it.
    pub found: u64,
}

impl Searches {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.times.first().map(|(at, _)| *at)
    }

    /// Whether a search begins in the step at hand.
    pub(crate) fn has_news(&self) -> bool {
        !self.ready.is_empty()
    }

    fn plan(&mut self, key: KeyMark, at: UnixMillis) {
        let Some(search) = self.by_key.get_mut(&key) else { return };
        self.times.remove(&(search.look_at, key));
        search.look_at = at;
        if !at.is_never() {
            self.times.insert((at, key));
        }
    }

    /// Forgets all searches.
    pub(crate) fn clear(&mut self) {
        self.by_key.clear();
        self.times.clear();
        self.ready.clear();
    }
}

impl Asker {
    fn new(client: Option<ClientId>, wish: Wish) -> Asker {
        Asker { client, wish, reservation: Reservation::default() }
    }

    fn bytes(&self) -> usize {
        let job = match &self.wish {
            Wish::Add(addition) => size_of::<Addition>() + addition.job.body.len(),
            Wish::Commit { .. } | Wish::Show | Wish::Cancel => 0,
        };
        size_of::<Asker>() + job
    }
}

/// The job that has a key, and what is done with it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Known {
    id: JobId,
    stage: KeyStage,
    is_prepared: bool,
}

impl Searches {
    /// How many jobs with keys were added here since the start, and how often they were there already.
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
        let key = KeyMark::new(job.queue, &unique.key);
        if let Some(id) = repeats::earlier_reply(&local.store, key, &unique) {
            return self.answer_known(local, replicator, client, id, &unique, out);
        }
        let is_plain = !unique.replace && unique.once_added.is_none() && job.extras.get(PREPARED).is_none();
        let mut is_free = false;
        if is_plain && !self.by_key.contains_key(&key) {
            match find_key(&local.store, key) {
                Some(known) if !known.is_prepared => {
                    return self.answer_known(local, replicator, client, known.id, &unique, out);
                }
                known => is_free = known.is_none() && local.nodes.is_alone() && !unique.is_cause,
            }
        }
        let token = job.extras.number(TOKEN);
        if token.is_some() {
            job.extras.remove(TOKEN);
        }
        job.extras.remove(KEY);
        job.extras.append(KEY, &[&key.0, &unique.key]);
        if let Some(window) = unique.window {
            job.extras.set(WINDOW, &window.0.to_le_bytes());
        }
        if !unique.is_cause && matches!(unique.once_added, Some(OnceAdded::EndJob { .. })) {
            job.extras.set(REPEATABLE, &limits::THEN_REPEATABLE.0.to_le_bytes());
        }
        if is_free {
            let reply = self.add_alone(local, replicator, job, &unique, out);
            return answer_key(client, reply, out);
        }
        let queue: Box<[u8]> = job.queue.into();
        let deadline = copy::replication_deadline(&local.store, job.timeout);
        let name = unique.key.clone();
        let addition = Addition { job: job.without_queue(), unique, deadline, token };
        if let Err(why) = check_predecessor(&local.store, &addition, false) {
            return answer_key(client, Reply::Refused(why), out);
        }
        let wish = Wish::Add(Box::new(addition));
        self.search(local, key, &queue, &name, Asker::new(client, wish));
    }

    /// SHOW KEY and CANCEL KEY.
    pub(crate) fn ask_about_key(&mut self, local: &mut Local, client: ClientId, request: &KeyRequest<'_>) {
        let (queue, name, wish) = match request {
            KeyRequest::Show { queue, key } => (queue, key, Wish::Show),
            KeyRequest::Cancel { queue, key } => (queue, key, Wish::Cancel),
        };
        self.search(local, KeyMark::new(queue, name), queue, name, Asker::new(Some(client), wish));
    }

    /// Asks the other nodes about the key of a prepared job that `client` commits. [`Event::KeyClaimed`] tells the result.
    ///
    /// False if there is no key, or nobody to ask.
    ///
    /// [`Event::KeyClaimed`]: crate::engine::runtime::event::Event::KeyClaimed
    pub(crate) fn claim_key(&mut self, local: &mut Local, index: JobIndex, client: Option<ClientId>) -> bool {
        let job = &local.store.jobs[index];
        let extras = local.store.jobs.extras(job);
        let marked = extras.get(KEY).and_then(<[u8]>::split_first_chunk).filter(|_| !local.nodes.is_alone());
        let Some((mark, name)) = marked else { return false };
        let (key, name, queue) = (KeyMark(*mark), name.to_vec(), local.store.queues.name(job.queue).to_vec());
        let (replace, is_successor) = (extras.get(REPLACES).is_some(), extras.get(REPEATABLE).is_some());
        let wish = Wish::Commit { job: job.id, replace, is_successor, client };
        self.search(local, key, &queue, &name, Asker::new(None, wish));
        true
    }

    /// Looks at a search again at this time; never, if somebody else brings it on.
    fn plan_search(&mut self, local: &mut Local, key: KeyMark, at: UnixMillis) {
        self.plan(key, at);
        local.store.agenda.work_by(at);
    }

    fn search(&mut self, local: &mut Local, key: KeyMark, queue: &[u8], name: &[u8], mut asker: Asker) {
        let bytes = asker.bytes();
        local.store.memory.extend(&mut asker.reservation, bytes);
        if let Some(client) = asker.client {
            local.rt.blocked.insert(client, WaitsFor::Key);
        }
        let search = self.by_key.entry(key).or_insert_with(|| Search {
            queue: queue.into(),
            key: name.into(),
            askers: VecDeque::new(),
            stage: SearchStage::Ready,
            question: 0,
            asked: NodeSet::EMPTY,
            unheard: NodeSet::EMPTY,
            silent: NodeSet::EMPTY,
            derived_id: None,
            is_used: false,
            replaced: None,
            suspension: None,
            ended: None,
            is_inherited: false,
            began: UnixMillis(0),
            look_at: UnixMillis::NEVER,
        });
        search.askers.push_back(asker);
        if search.askers.len() == 1 {
            self.ready.push(key);
        }
    }

    /// Begins or goes on with the searches whose turn it is. False if there were none.
    pub(crate) fn go_on_searching(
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

    /// The time of some searches has come: those who were asked are silent, or those who went first are done.
    pub(crate) fn search_again(&mut self, local: &mut Local, replicator: &mut Replicator, out: &mut Effects) {
        const SEARCHES_PER_ADVANCE: usize = 1000;
        for _ in 0..SEARCHES_PER_ADVANCE {
            let Some((_, key)) = self.times.first().copied().filter(|(at, _)| *at <= local.store.now) else {
                return;
            };
            self.plan_search(local, key, UnixMillis::NEVER);
            let Some(search) = self.by_key.get_mut(&key) else { continue };
            if search.stage == SearchStage::Asking {
                let silent = std::mem::take(&mut search.silent);
                search.unheard = search.unheard.union(silent);
                local.nodes.note_timeout(silent, local.store.now - asking::ANSWER_TIME, local.store.now);
                self.ask_on(local, replicator, key, out);
            } else {
                self.begin_search(local, replicator, key, out);
            }
        }
    }

    fn begin_search(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        key: KeyMark,
        out: &mut Effects,
    ) {
        let known = find_key(&local.store, key);
        let Some(search) = self.by_key.get(&key) else { return };
        let Some(asker) = search.askers.front() else { return };
        if let SearchStage::Asking | SearchStage::Suspending | SearchStage::Creating = search.stage {
            return;
        }
        let derived_id = match &asker.wish {
            // Its time has passed while it waited for another node, or behind other requests.
            Wish::Add(addition)
                if addition.deadline <= local.store.now
                    && (search.stage == SearchStage::GivingWay
                        || known.is_none() && !local.nodes.is_alone()) =>
            {
                return self.refuse_front(local, key, Refusal::NotReplicated, out);
            }
            Wish::Add(addition) => addition.derived_id(local, &search.queue),
            Wish::Commit { .. } | Wish::Show | Wish::Cancel => None,
        };
        let is_used = derived_id.is_some_and(|id| is_id_used(&local.store, &id));
        self.last_question += 1;
        let question = self.last_question;
        let search = self.by_key.get_mut(&key).expect("it was there a moment ago");
        (search.asked, search.silent, search.unheard) = (NodeSet::EMPTY, NodeSet::EMPTY, NodeSet::EMPTY);
        (search.derived_id, search.is_used, search.replaced) = (derived_id, is_used, None);
        (search.question, search.stage, search.began) = (question, SearchStage::Asking, local.store.now);
        (search.ended, search.is_inherited, search.suspension) = (None, false, None);
        match known.filter(|known| self.settles(key, *known)) {
            _ if is_used => self.key_is_free(local, replicator, key, out),
            Some(known) => self.key_is_known(local, replicator, key, known, None, out),
            None => self.ask_on(local, replicator, key, out),
        }
    }

    pub(crate) fn admission_hears(&mut self, event: &Lifecycle) {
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
            | Lifecycle::CatchingUp(_)
            | Lifecycle::CoordinatorsChanged
            | Lifecycle::Leaving(_)
            | Lifecycle::PolicyChanged => {}
        }
    }
}

/// The job that has a key, as far as this node knows.
pub(super) fn find_key(store: &Store, key: KeyMark) -> Option<Known> {
    let jobs = store.jobs.with_key(key).filter_map(|id| store.jobs.find(&id)).map(|index| &store.jobs[index]);
    let alive = jobs.filter(|job| job.phase != Phase::Ended && !store.is_purged(job)).map(|job| {
        // To replace a job in hand-off would discard its successor.
        let is_busy = matches!(job.stage(), Stage::Leased | Stage::HandingOff);
        let stage = if is_busy { KeyStage::Working } else { KeyStage::Waits };
        (job.ctime, Known { id: job.id, stage, is_prepared: store.jobs.extras(job).get(PREPARED).is_some() })
    });
    // Of two the later one takes the place of the other.
    let alive = alive.max_by_key(|(ctime, known)| (!known.is_prepared, *ctime)).map(|(_, known)| known);
    let ended = || {
        store.outcomes.with_key(key, store.now).map(|id| Known {
            id,
            stage: KeyStage::Over,
            is_prepared: false,
        })
    };
    alive.filter(|known| !known.is_prepared).or_else(ended).or(alive)
}

/// Whether a new job with a key must not get this ID: it is known here, or IDs that derive from it are.
fn is_id_used(store: &Store, id: &JobId) -> bool {
    let ids = [*id, successor_of(id, Derivation::DeadLetter), successor_of(id, Derivation::Move)];
    // Side by side, so that their cache misses overlap.
    ids.map(|id| store.was_removed(&id)).contains(&true)
        || ids.iter().any(|id| store.jobs.find(id).is_some() || store.outcomes.get(id).is_some())
        || store.tombstones.disowned.contains(id, store.now)
}
