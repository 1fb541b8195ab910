//! Unique jobs: of all jobs of a queue with the same key, one exists (ADDJOB … DEDUP). Whatever must happen once, though
//! several nodes or several tries may cause it, is such a job.
//!
//! The node that is to add one asks the others whether they know the key: first two of those on which copies of such a job
//! are put, which follow from the key, then the rest. If nobody does, it adds the job. If two nodes look for the same key at
//! the same time, the one that is nearer to the key goes on, and the other one asks again a moment later; but whoever was told
//! already that the key is free goes first.
//!
//! The job's ID follows from its key, and from the minute. So two nodes that cannot talk to each other make the same job if they
//! do so at about the same time, and when they meet there is one job with several holders. An ID that any of the nodes
//! remembers is not used again.

mod asking;
mod show;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rand::Rng as _;

use super::Engine;
use super::effect::Effects;
use super::input::ClientId;
use super::job::JobIndex;
use super::life::Then;
use super::placement::PlaceName;
use super::reply::{Refusal, Reply};
use super::request::{AddJob, AddUnique, JobState, KeyRequest, OnceAdded, Unique};
use crate::bus::KeyStage;
use crate::types::extras::{KEY, KEY_MARK_LEN, WINDOW};
use crate::types::{BodyArg, Extras, JobId, JobImage, KeyMark, Millis, NodeSet, UnixMillis};

/// Nodes that cannot talk to each other make the same job of a key within so long.
const SAME_ID: u64 = 60_000;

/// What a client wants of a key.
#[derive(Debug)]
enum Wish {
    /// That a job has it.
    Add(Box<Addition>),
    /// To see the job that has it.
    Show,
    /// That the job that has it ends.
    Cancel,
}

/// A job that is to be added, as its request says.
#[derive(Debug)]
struct Addition {
    /// Without the name of its queue, which the search has.
    job: AddJob<'static>,
    unique: Unique,
    deadline: UnixMillis,
}

/// Who wants something of a key; nobody, if this node wants it itself, or if the client has gone.
#[derive(Debug)]
struct Asker {
    client: Option<ClientId>,
    wish: Wish,
    bytes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// It is time to begin, or to begin anew.
    Ready,
    /// Other nodes were asked.
    Asking,
    /// Another node goes first.
    GivingWay,
    /// The job is being made.
    Creating,
}

/// One key that is looked for.
#[derive(Debug)]
struct Search {
    queue: Box<[u8]>,
    key: Box<[u8]>,
    askers: VecDeque<Asker>,
    stage: Stage,
    /// Tells answers to this question from late ones to an earlier one.
    question: u64,
    asked: NodeSet,
    /// Those of them that have not answered.
    silent: NodeSet,
    /// The ID of the job if it is a new one.
    id: JobId,
    /// Whether somebody remembers a job with this ID.
    is_used: bool,
    /// The job that is to go when the new one is there.
    replaced: Option<JobId>,
    began: UnixMillis,
    look_at: UnixMillis,
}

/// All keys that are looked for by this node.
#[derive(Debug, Default)]
pub(super) struct Searches {
    by_key: BTreeMap<KeyMark, Search>,
    times: BTreeSet<(UnixMillis, KeyMark)>,
    ready: Vec<KeyMark>,
    last_question: u64,
    bytes: usize,
    /// Nodes that were waited for in vain. They are asked, but nobody waits for them.
    unheard: NodeSet,
    /// How many jobs were added that had a key, and how often there was one already.
    pub(super) totals: KeyTotals,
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
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.times.first().map(|(at, _)| *at)
    }

    /// Whether a search begins in the step at hand.
    pub(super) fn has_news(&self) -> bool {
        !self.ready.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether a job of the replay with this number is being added.
    pub(super) fn adds_for_replay(&self, number: u64) -> bool {
        self.by_key.values().flat_map(|search| &search.askers).any(|asker| match &asker.wish {
            Wish::Add(addition) => {
                matches!(addition.unique.once_added, Some(OnceAdded::Replayed { task }) if task == number)
            }
            Wish::Show | Wish::Cancel => false,
        })
    }

    /// How many clients wait.
    pub(super) fn len(&self) -> usize {
        self.by_key.values().map(|search| search.askers.len()).sum()
    }

    pub(super) fn contains(&self, client: ClientId) -> bool {
        self.by_key.values().any(|search| search.askers.iter().any(|asker| asker.client == Some(client)))
    }

    /// Jobs are added although nobody waits for the answer: who asked may ask again.
    pub(super) fn client_gone(&mut self, client: ClientId) {
        for search in self.by_key.values_mut() {
            search.askers.iter_mut().filter(|asker| asker.client == Some(client)).for_each(|asker| {
                asker.client = None;
            });
        }
    }

    /// Forgets all of them, and says who they were.
    pub(super) fn drain(&mut self) -> Vec<ClientId> {
        let searches = std::mem::take(&mut self.by_key);
        (self.bytes, self.ready) = (0, Vec::new());
        self.times.clear();
        searches.into_values().flat_map(|search| search.askers).filter_map(|asker| asker.client).collect()
    }

    fn plan(&mut self, key: KeyMark, at: UnixMillis) {
        let Some(search) = self.by_key.get_mut(&key) else { return };
        self.times.remove(&(search.look_at, key));
        search.look_at = at;
        if !at.is_never() {
            self.times.insert((at, key));
        }
    }
}

impl Asker {
    fn new(client: Option<ClientId>, wish: Wish) -> Asker {
        let job = match &wish {
            Wish::Add(addition) => size_of::<Addition>() + addition.job.body.len(),
            Wish::Show | Wish::Cancel => 0,
        };
        Asker { client, wish, bytes: size_of::<Asker>() + job }
    }
}

/// The job that has a key, and what is done with it.
type Known = (JobId, KeyStage);

impl Engine {
    /// How many jobs with keys were added here since the start, and how often they were there already.
    pub fn key_totals(&self) -> KeyTotals {
        self.searches.totals
    }

    /// ADDJOB … DEDUP: adds a job, unless there is one with its key.
    pub(super) fn add_unique(&mut self, client: Option<ClientId>, request: AddUnique<'_>, out: &mut Effects) {
        let AddUnique { mut job, unique } = request;
        let key = KeyMark::new(job.queue, &unique.key);
        if !unique.replace
            && !self.searches.by_key.contains_key(&key)
            && let Some(known) = self.find_key(key)
        {
            return self.answer_known(client, known.0, &unique, out);
        }
        let queue: Box<[u8]> = job.queue.into();
        job.extras.set(KEY, &[&key.0[..], &unique.key].concat());
        if let Some(window) = unique.window {
            job.extras.set(WINDOW, &window.0.to_le_bytes());
        }
        let deadline = self.replication_deadline(job.timeout);
        let name = unique.key.clone();
        let body = BodyArg::Kept(job.body.into_body());
        let job = AddJob {
            queue: b"",
            body,
            timeout: job.timeout,
            replicate: job.replicate,
            ttl: job.ttl,
            retry: job.retry,
            delay: job.delay,
            at: job.at,
            maxlen: job.maxlen,
            replication: job.replication,
            extras: job.extras,
        };
        let wish = Wish::Add(Box::new(Addition { job, unique, deadline }));
        self.search(key, &queue, &name, Asker::new(client, wish));
    }

    /// SHOW KEY and CANCEL KEY.
    pub(super) fn ask_about_key(&mut self, client: ClientId, request: &KeyRequest<'_>) {
        let (queue, name, wish) = match request {
            KeyRequest::Show { queue, key } => (queue, key, Wish::Show),
            KeyRequest::Cancel { queue, key } => (queue, key, Wish::Cancel),
        };
        self.search(KeyMark::new(queue, name), queue, name, Asker::new(Some(client), wish));
    }

    /// Looks at a search again at this time; never, if somebody else brings it on.
    fn plan_search(&mut self, key: KeyMark, at: UnixMillis) {
        self.searches.plan(key, at);
        self.work_by(at);
    }

    fn search(&mut self, key: KeyMark, queue: &[u8], name: &[u8], asker: Asker) {
        self.searches.bytes += asker.bytes;
        let search = self.searches.by_key.entry(key).or_insert_with(|| Search {
            queue: queue.into(),
            key: name.into(),
            askers: VecDeque::new(),
            stage: Stage::Ready,
            question: 0,
            asked: NodeSet::EMPTY,
            silent: NodeSet::EMPTY,
            id: JobId::from_bytes([0; 24]),
            is_used: false,
            replaced: None,
            began: UnixMillis(0),
            look_at: UnixMillis::NEVER,
        });
        search.askers.push_back(asker);
        if search.askers.len() == 1 {
            self.searches.ready.push(key);
        }
    }

    /// The job that has a key, as far as this node knows.
    fn find_key(&self, key: KeyMark) -> Option<Known> {
        let jobs = self.jobs.with_key(key).filter_map(|id| self.jobs.find(&id));
        let alive = jobs.filter(|index| self.jobs[*index].state != JobState::Acked);
        // Of two the later one takes the place of the other.
        if let Some(index) = alive.max_by_key(|index| self.jobs[*index].ctime) {
            let job = &self.jobs[index];
            return Some((job.id, if job.is_in_flight() { KeyStage::Working } else { KeyStage::Waits }));
        }
        self.traces.with_key(key, self.now).map(|id| (id, KeyStage::Over))
    }

    /// Begins or goes on with the searches whose turn it is. False if there were none.
    pub(super) fn go_on_searching(&mut self, out: &mut Effects) -> bool {
        if self.searches.ready.is_empty() {
            return false;
        }
        for key in std::mem::take(&mut self.searches.ready) {
            self.begin_search(key, out);
        }
        true
    }

    /// The time of some searches has come: those who were asked are silent, or those who went first are done.
    pub(super) fn search_again(&mut self, out: &mut Effects) {
        const SEARCHES_PER_ADVANCE: usize = 1000;
        for _ in 0..SEARCHES_PER_ADVANCE {
            let Some((_, key)) = self.searches.times.first().copied().filter(|(at, _)| *at <= self.now)
            else {
                return;
            };
            self.plan_search(key, UnixMillis::NEVER);
            let Some(search) = self.searches.by_key.get_mut(&key) else { continue };
            if search.stage == Stage::Asking {
                let silent = std::mem::take(&mut search.silent);
                self.searches.unheard = self.searches.unheard.union(silent);
                self.ask_on(key, out);
            } else {
                self.begin_search(key, out);
            }
        }
    }

    fn begin_search(&mut self, key: KeyMark, out: &mut Effects) {
        let known = self.find_key(key);
        let Some(search) = self.searches.by_key.get(&key) else { return };
        let Some(asker) = search.askers.front() else { return };
        if let Stage::Asking | Stage::Creating = search.stage {
            return;
        }
        let mut first_id = search.id;
        if let Wish::Add(addition) = &asker.wish {
            if addition.deadline <= self.now && search.stage == Stage::GivingWay {
                return self.end_front(key, out, |engine, client, _, out| {
                    engine.answer_key(client, Reply::Refused(Refusal::NotReplicated), out);
                });
            }
            let number = if addition.unique.is_cause { 0 } else { self.now.0 - self.now.0 % SAME_ID };
            let once = self.may_come_once(&search.queue, &addition.job);
            first_id = JobId::with_key(&search.queue, &search.key, number, !once);
        }
        let is_used = self.remembers(&first_id);
        self.searches.last_question += 1;
        let question = self.searches.last_question;
        let search = self.searches.by_key.get_mut(&key).expect("it was there a moment ago");
        (search.asked, search.silent) = (NodeSet::EMPTY, NodeSet::EMPTY);
        (search.id, search.is_used, search.replaced) = (first_id, is_used, None);
        (search.question, search.stage, search.began) = (question, Stage::Asking, self.now);
        match known {
            Some(known) => self.key_is_known(key, known, None, out),
            None => self.ask_on(key, out),
        }
    }

    /// Whether this node knows, or remembers, a job with this ID.
    pub(super) fn remembers(&self, id: &JobId) -> bool {
        self.jobs.find(id).is_some()
            || self.traces.get(id).is_some()
            || self.recently_removed.contains(id, self.now)
    }

    /// A job has the key: all who wait for that are answered. Whoever wants to replace it has to ask everybody first.
    fn key_is_known(
        &mut self,
        key: KeyMark,
        (id, stage): Known,
        job: Option<&JobImage<'_>>,
        out: &mut Effects,
    ) {
        while let Some(search) = self.searches.by_key.get_mut(&key)
            && let Some(asker) = search.askers.front()
        {
            if let Wish::Add(addition) = &asker.wish
                && addition.unique.replace
                && stage == KeyStage::Waits
            {
                search.replaced = Some(id);
                if search.stage == Stage::Asking && search.silent.is_empty() {
                    self.ask_on(key, out);
                }
                return;
            }
            let is_last = matches!(asker.wish, Wish::Cancel);
            self.end_front(key, out, |engine, client, wish, out| match wish {
                Wish::Add(addition) => engine.answer_known(client, id, &addition.unique, out),
                Wish::Show => {
                    let reply = match job {
                        Some(image) => Reply::Job(Box::new(engine.details_of_image(image))),
                        None => engine.show(Some(id)),
                    };
                    engine.answer_key(client, reply, out);
                }
                Wish::Cancel => {
                    if stage != KeyStage::Over {
                        engine.cancel(&[id], out);
                    }
                    engine.answer_key(client, Reply::Int(i64::from(stage != KeyStage::Over)), out);
                }
            });
            if is_last {
                return;
            }
        }
    }

    /// No node knows the key.
    fn key_is_free(&mut self, key: KeyMark, out: &mut Effects) {
        self.plan_search(key, UnixMillis::NEVER);
        let now = self.now;
        if self.searches.by_key[&key].replaced.is_none()
            && let Some(known) = self.find_key(key)
        {
            // It came while the others were asked.
            return self.key_is_known(key, known, None, out);
        }
        let search = self.searches.by_key.get_mut(&key).expect("its caller has it");
        let asker = search.askers.front_mut().expect("a search has somebody who wants it");
        let Wish::Add(addition) = &mut asker.wish else {
            return self.end_front(key, out, |engine, client, wish, out| {
                let reply = if matches!(wish, Wish::Show) { Reply::NoSuchJob } else { Reply::Int(0) };
                engine.answer_key(client, reply, out);
            });
        };
        if addition.unique.is_cause && search.is_used {
            // It was there and is over: what was to be done because of the cause was done.
            let id = search.id;
            return self.end_front(key, out, |engine, client, wish, out| {
                if let Wish::Add(addition) = wish {
                    engine.answer_known(client, id, &addition.unique, out);
                }
            });
        }
        let extras = std::mem::replace(&mut addition.job.extras, Extras::NONE);
        let body = std::mem::replace(&mut addition.job.body, BodyArg::Borrowed(b""));
        let timeout = match addition.deadline.is_never() {
            true => Millis(0),
            false => Millis(addition.deadline.since(now).0.max(1)),
        };
        let AddJob { replicate, ttl, retry, delay, at, maxlen, replication, .. } = addition.job;
        let queue = search.queue.clone();
        search.stage = Stage::Creating;
        let id = if search.is_used || search.replaced.is_some() {
            // By chance, since a key may get many jobs in one millisecond. No minute begins with an odd number.
            let number = self.ids.next_u64() | 1;
            JobId::with_key(&queue, &search.key, number, search.id.is_at_least_once())
        } else {
            search.id
        };
        search.id = id;
        if self.remembers(&id) {
            return self.key_refused(key, Refusal::NotReplicated, out);
        }
        let request = AddJob {
            queue: &queue,
            body,
            timeout,
            replicate,
            ttl,
            retry,
            delay,
            maxlen,
            replication,
            at,
            extras,
        };
        self.add(request, Some(id), Then::HasKey(key), out);
    }

    /// The job exists that was made for a key.
    pub(super) fn key_has_job(&mut self, key: KeyMark, id: JobId, out: &mut Effects) {
        let Some(search) = self.searches.by_key.get_mut(&key) else { return };
        if search.stage != Stage::Creating || search.id != id {
            return;
        }
        let replaced = search.replaced.take();
        self.searches.totals.added += 1;
        self.end_front(key, out, |engine, client, wish, out| {
            if let Wish::Add(addition) = wish {
                engine.once_added(&addition.unique, id, out);
                let reply = match addition.unique.with_state {
                    true => Reply::JobWithKey { id, is_new: true },
                    false => Reply::JobId(id),
                };
                engine.answer_key(client, reply, out);
            }
        });
        if let Some(old) = replaced {
            self.cancel(&[old], out);
        }
    }

    /// The job for a key cannot be made, or not with as many copies as were asked for.
    pub(super) fn key_refused(&mut self, key: KeyMark, why: Refusal, out: &mut Effects) {
        let is_creating = |search: &Search| search.stage == Stage::Creating;
        if self.searches.by_key.get(&key).is_some_and(is_creating) {
            self.end_front(key, out, |engine, client, _, out| {
                engine.answer_key(client, Reply::Refused(why), out);
            });
        }
    }

    /// The first who waits is answered. The search begins anew for the next one.
    fn end_front(
        &mut self,
        key: KeyMark,
        out: &mut Effects,
        answer: impl FnOnce(&mut Engine, Option<ClientId>, Wish, &mut Effects),
    ) {
        let search = self.searches.by_key.get_mut(&key).expect("somebody waits for it");
        let asker = search.askers.pop_front().expect("somebody waits for it");
        self.searches.bytes -= asker.bytes;
        if search.askers.is_empty() {
            self.plan_search(key, UnixMillis::NEVER);
            self.searches.by_key.remove(&key);
        } else {
            search.stage = Stage::Ready;
            self.searches.ready.push(key);
        }
        answer(self, asker.client, asker.wish, out);
    }

    fn answer_known(&mut self, client: Option<ClientId>, id: JobId, unique: &Unique, out: &mut Effects) {
        // It may not be safe yet.
        self.hold_replies(super::Hold::Policy);
        self.searches.totals.found += 1;
        self.once_added(unique, id, out);
        let reply = match unique.with_state {
            true => Reply::JobWithKey { id, is_new: false },
            false => Reply::JobId(id),
        };
        self.answer_key(client, reply, out);
    }

    /// The job exists: does what was to be done then.
    fn once_added(&mut self, unique: &Unique, job: JobId, out: &mut Effects) {
        match &unique.once_added {
            None => {}
            Some(OnceAdded::EndJob { id, result }) => {
                self.hold_replies(super::Hold::Policy);
                self.ack_job(*id, result.as_deref(), out);
            }
            Some(OnceAdded::Replayed { task }) => self.job_was_replayed(*task),
            Some(OnceAdded::ScheduleRan { schedule, time }) => {
                self.schedule_ran(schedule, *time, Some(job), out);
            }
        }
    }

    fn answer_key(&self, client: Option<ClientId>, reply: Reply, out: &mut Effects) {
        if let Some(client) = client {
            out.reply(client, reply);
        }
    }

    /// So many of the nodes for copies of a job that needs able ones. Of a job with a key those that are nearest to it.
    pub(super) fn choose_holders(&mut self, index: JobIndex, nodes: NodeSet, wanted: u32) -> NodeSet {
        let job = &self.jobs[index];
        let able = nodes.intersection(self.holders_of_keys());
        let Some(key) = self.jobs.extras(job).get(KEY) else { return self.choose(able, wanted) };
        let place = PlaceName::within_queue(self.queues.name(job.queue), &key[KEY_MARK_LEN.min(key.len())..]);
        self.nearest_to(place, able, wanted as usize)
    }

    /// Whether only nodes can hold the job that know what its key is for, or what else it has.
    pub(super) fn needs_able_holders(&self, index: JobIndex) -> bool {
        let job = &self.jobs[index];
        job.has_extras()
            && (self.jobs.extras(job).get(KEY).is_some()
                || self.jobs.member(index).is_some()
                || self.stands_apart(index))
    }
}
