//! What a job leaves behind when it is over: how and when it ended, and its result.
//!
//! The job itself goes as any other does. Its trace is a row here, at every node that held the job, and in the append-only
//! file. Traces are left by jobs that were added with KEEP, by those whose key stays taken for a while, by those that were
//! acknowledged with a result, and by those for whose end a client waits.

use std::collections::{BTreeMap, BTreeSet};

use super::Engine;
use super::effect::{Effects, Outgoing};
use super::job::{Job, JobFlags, JobIndex};
use super::kept::KeptIndex;
use super::key_index::{KeyIndex, mark_of};
use super::policy::Policy;
use super::reply::JobDetails;
use super::request::JobState;
use super::successor::successor_of;
use crate::bus::{Features, Message};
use crate::types::extras::{ENDED, ENDED_AT, ENDED_IN, KEEP, KEPT, KEY, MAX_ENDED_IN, RESULT, WINDOW};
use crate::types::{
    Ctime, Derivation, EndReason, Extras, JobId, KeyMark, Millis, NodeIndex, NodeSet, UnixMillis,
};

/// How long a trace stays that no KEEP asked for.
const SHORT_KEEP: Millis = Millis(60_000);

/// What a peer must announce to be told of traces.
const TELLS_TRACES: Features = Features::BATCH.and(Features::SKIPS);

/// The place of a trace in a scan: a part of its job's ID that is random, and the ID.
type Key = (u64, JobId);

/// How one job ended.
#[derive(Clone, Debug)]
pub(super) struct Trace {
    /// When it is forgotten.
    pub(super) until: UnixMillis,
    /// Reason, time and result.
    pub(super) extras: Extras<'static>,
}

impl Trace {
    /// Whether a job has left it. Strict groups leave traces too (`groups/voter.rs`), which no client sees.
    pub(super) fn is_of_job(&self) -> bool {
        self.extras.get(ENDED).is_some()
    }
}

/// All traces that this node keeps.
#[derive(Debug, Default)]
pub(super) struct Traces {
    rows: BTreeMap<Key, Trace>,
    ends: BTreeSet<(UnixMillis, Key)>,
    bytes: usize,
    keys: KeyIndex,
    /// Those that tell more than how the job ended.
    pub(super) kept: KeptIndex,
}

fn key_of(id: &JobId) -> Key {
    let [_, _, _, _, random @ ..] = *id.bytes();
    let random = random.first_chunk().expect("20 bytes are left");
    (u64::from_be_bytes(*random), *id)
}

/// What a row counts against the memory limit: an entry in each tree, with the room that trees leave free, and the list.
fn row_bytes(trace: &Trace) -> usize {
    2 * (size_of::<(Key, Trace)>() + size_of::<(UnixMillis, Key)>()) + trace.extras.bytes().len()
}

impl Traces {
    pub(super) fn get(&self, id: &JobId) -> Option<&Trace> {
        if self.rows.is_empty() { None } else { self.rows.get(&key_of(id)) }
    }

    fn insert(&mut self, id: JobId, trace: Trace) {
        let key = key_of(&id);
        self.remove(&id);
        self.bytes += row_bytes(&trace);
        self.ends.insert((trace.until, key));
        self.keys.insert(&trace.extras, id);
        self.kept.insert(&trace.extras, id);
        self.rows.insert(key, trace);
    }

    fn remove(&mut self, id: &JobId) {
        let key = key_of(id);
        if let Some(trace) = self.rows.remove(&key) {
            self.bytes -= row_bytes(&trace);
            self.ends.remove(&(trace.until, key));
            self.keys.remove(&trace.extras, *id);
            self.kept.remove(&trace.extras, *id);
        }
    }

    /// Bytes that all traces count against the memory limit.
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.keys.bytes()
    }

    /// The job that is over and still has this key to itself.
    pub(super) fn with_key(&self, key: KeyMark, now: UnixMillis) -> Option<JobId> {
        let taken = |id: &JobId| {
            let extras = &self.get(id)?.extras;
            Some(UnixMillis(extras.number(ENDED_AT)?) + Millis(extras.number(WINDOW)?))
        };
        self.keys.jobs(key).find(|id| taken(id).is_some_and(|until| until > now))
    }

    pub(super) fn clear(&mut self) {
        *self = Traces::default();
    }

    /// When the next trace is forgotten.
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.ends.first().map(|(at, _)| *at)
    }

    /// Traces from a place on, in an order that does not change.
    pub(super) fn from(&self, place: u64) -> impl Iterator<Item = (u64, JobId, &Trace)> {
        self.rows
            .range((place, JobId::from_bytes([0; 24]))..)
            .map(|((place, id), trace)| (*place, *id, trace))
    }

    /// Recounts the rows.
    pub(super) fn audit(&self) -> Result<(), String> {
        let bytes: usize = self.rows.values().map(row_bytes).sum();
        let keys = self.rows.values().filter(|trace| mark_of(&trace.extras).is_some()).count();
        if keys != self.keys.len() {
            return Err(format!("{keys} traces have keys, {} keys are known", self.keys.len()));
        }
        if bytes != self.bytes || self.rows.len() != self.ends.len() {
            return Err(format!(
                "{} traces hold {bytes} bytes, {} are accounted",
                self.rows.len(),
                self.bytes
            ));
        }
        Ok(())
    }
}

impl Policy {
    /// Gives a new job of the queue the queue's `keep`, unless the job has a KEEP of its own.
    pub(super) fn add_keep(&self, extras: &mut Extras<'_>) {
        if !self.keep.is_zero() && extras.get(KEEP).is_none() {
            extras.set(KEEP, &self.keep.millis().0.to_le_bytes());
        }
    }
}

impl Engine {
    /// Why a job has ended of which this node knows only that it is over, and whether a worker is known to have done it.
    pub(super) fn likely_end(&self, id: &JobId, by_worker: bool) -> EndReason {
        let goes_on = |why| self.remembers(&successor_of(id, why));
        match by_worker {
            false if self.cancelled.contains(id, self.now) => EndReason::Cancelled,
            false if goes_on(Derivation::DeadLetter) => EndReason::Dead,
            false if goes_on(Derivation::Move) => EndReason::Moved,
            _ => EndReason::Acknowledged,
        }
    }

    /// What is known of a job that is over and has left no trace; `None` if the job is not over.
    pub(super) fn ended_unseen(&self, index: JobIndex) -> Option<Extras<'static>> {
        let job = Some(&self.jobs[index]).filter(|job| job.state == JobState::Acked)?;
        let mut extras = Extras::NONE;
        extras.set(ENDED, self.likely_end(&job.id, job.flags.contains(JobFlags::DONE)).word().as_bytes());
        Some(extras)
    }

    /// A job is over: leaves its trace, if somebody is to see it.
    #[inline]
    pub(super) fn leave_trace(&mut self, index: JobIndex, why: EndReason) {
        if self.may_leave_trace(index) {
            self.leave_wanted_trace(index, why);
        }
    }

    /// False for most jobs, whose end nobody is to see.
    #[inline]
    pub(super) fn may_leave_trace(&self, index: JobIndex) -> bool {
        self.jobs[index].has_extras() || !self.end_waits.is_empty()
    }

    fn leave_wanted_trace(&mut self, index: JobIndex, why: EndReason) {
        let job = &self.jobs[index];
        let (id, extras) = (job.id, self.jobs.extras(job));
        let is_waited_for = self.end_waits.is_waited_for(&id);
        if mark_of(extras).is_some() {
            // The next job with this key must not get the same ID.
            self.recently_removed.insert(id, self.now);
        }
        let (keep, result) = (self.keep_of(index), extras.get(RESULT));
        if keep.is_none() && result.is_none() && !is_waited_for {
            return;
        }
        let mut trace = self.end_now(why, result);
        self.note_key(index, &mut trace);
        self.note_queue(index, &mut trace);
        if keep.is_some() {
            self.note_kept(index, why, &mut trace);
        }
        self.keep_trace(id, self.now + keep.unwrap_or(SHORT_KEEP), trace);
    }

    /// How long the job's trace is to stay, if its producer said so.
    pub(super) fn keep_of(&self, index: JobIndex) -> Option<Millis> {
        let keep = self.jobs.extras(&self.jobs[index]).number(KEEP).map(Millis);
        keep.max(self.window_left(index))
    }

    /// For how much longer the job has its key to itself, also if it ends now.
    fn window_left(&self, index: JobIndex) -> Option<Millis> {
        let job = &self.jobs[index];
        let window = Millis(self.jobs.extras(job).number(WINDOW)?);
        Some((job.ctime.millis() + window).since(self.now)).filter(|left| *left > Millis(0))
    }

    /// Notes in the job's trace which key it has, if that stays taken.
    fn note_key(&self, index: JobIndex, trace: &mut Extras<'static>) {
        let extras = self.jobs.extras(&self.jobs[index]);
        if let (Some(left), Some(key)) = (self.window_left(index), extras.get(KEY)) {
            trace.set(KEY, key);
            trace.set(WINDOW, &left.0.to_le_bytes());
        }
    }

    /// Notes the job's queue in its trace, if there are users whose rights depend on it.
    fn note_queue(&self, index: JobIndex, trace: &mut Extras<'static>) {
        if self.knows_users()
            && let Some(queue) = self.queue_name_of(&self.jobs[index])
            && queue.len() <= MAX_ENDED_IN
        {
            trace.set(ENDED_IN, queue);
        }
    }

    /// A client says what came out of a job that this node does not hold: its holders are told.
    pub(super) fn leave_foreign_trace(&mut self, id: JobId, result: &[u8]) {
        let trace = self.end_now(EndReason::Acknowledged, Some(result));
        self.keep_trace(id, self.now + SHORT_KEEP, trace);
    }

    fn end_now(&self, why: EndReason, result: Option<&[u8]>) -> Extras<'static> {
        let mut trace = Extras::NONE;
        trace.set(ENDED, why.word().as_bytes());
        trace.set(ENDED_AT, &self.now.0.to_le_bytes());
        if let Some(result) = result {
            trace.set(RESULT, result);
        }
        trace
    }

    /// Keeps a trace, unless there is one that says as much.
    fn keep_trace(&mut self, id: JobId, mut until: UnixMillis, mut extras: Extras<'static>) {
        if let Some(known) = self.traces.get(&id) {
            let Some(result) = extras.get(RESULT).filter(|_| known.extras.get(RESULT).is_none()) else {
                return;
            };
            let mut more = known.extras.clone();
            more.set(RESULT, result);
            (until, extras) = (until.max(known.until), more);
        }
        self.put_trace(id, until, extras);
        self.end_waits.has_ended(id);
    }

    /// Keeps a trace, here and in the append-only file, in place of the one with its ID.
    pub(super) fn put_trace(&mut self, id: JobId, until: UnixMillis, extras: Extras<'static>) {
        self.log_trace(id, until, &extras);
        self.traces.insert(id, Trace { until, extras });
        self.work_by(until);
    }

    /// Takes up a trace from the append-only file.
    pub(super) fn restore_trace(&mut self, id: JobId, until: UnixMillis, extras: &Extras<'_>) {
        if until > self.now {
            self.traces.insert(id, Trace { until, extras: extras.to_static() });
            self.work_by(until);
        }
    }

    /// Forgets the traces whose time is over.
    pub(super) fn forget_traces(&mut self) {
        const TRACES_PER_ADVANCE: usize = 1000;
        for _ in 0..TRACES_PER_ADVANCE {
            match self.traces.ends.first() {
                Some((until, (_, id))) if *until <= self.now => {
                    let id = *id;
                    self.traces.remove(&id);
                }
                _ => return,
            }
        }
    }

    /// Tells some nodes how a job ended, if that is known. Nodes of older versions are not told: they keep no traces.
    pub(super) fn tell_trace(&mut self, nodes: NodeSet, id: JobId, out: &mut Effects) {
        let Some(trace) = self.traces.get(&id) else { return };
        let (left, mut extras) = (trace.until.since(self.now), trace.extras.clone());
        if extras.get(KEPT).is_some() {
            // Who holds the job has its body.
            extras.remove(KEPT);
        }
        let nodes = nodes.intersection(self.nodes.those_with(TELLS_TRACES));
        self.send_all(nodes, &Message::Trace { job: id, left, extras }, out);
    }

    /// TRACE: how a job ended. Without reason and time: the job is known, and not over.
    pub(super) fn trace_message(&mut self, id: JobId, left: Millis, extras: &Extras<'_>) {
        if extras.is_empty() {
            return self.end_waits.is_open(id);
        }
        let mut extras = extras.to_static();
        let keep = match self.jobs.find(&id) {
            Some(index) => {
                // The sender may know no more of the job than its ID.
                self.note_key(index, &mut extras);
                self.note_queue(index, &mut extras);
                let why = EndReason::ALL.iter().find(|why| extras.get(ENDED) == Some(why.word().as_bytes()));
                // The record of a job that is over has no body any more.
                if let Some(why) = why.filter(|_| self.jobs[index].state != JobState::Acked) {
                    self.note_kept(index, *why, &mut extras);
                }
                self.keep_of(index).unwrap_or(left)
            }
            None if self.end_waits.is_waited_for(&id) => left.min(SHORT_KEEP),
            None => return,
        };
        self.keep_trace(id, self.now + keep, extras);
    }

    /// ASKEND: another node has clients that wait for the end of a job.
    pub(super) fn ask_end(&mut self, sender: NodeIndex, id: JobId, out: &mut Effects) {
        if self.traces.get(&id).is_some() {
            return self.tell_trace(NodeSet::only(sender), id, out);
        }
        let Some(index) = self.jobs.find(&id) else { return };
        let extras = self.ended_unseen(index).unwrap_or(Extras::NONE);
        let message = Message::Trace { job: id, left: SHORT_KEEP, extras };
        self.send(sender, Outgoing::Other(Box::new(message)), out);
    }

    /// Asks all other nodes how a job ended, or whether it is known at all.
    pub(super) fn ask_for_end(&mut self, id: JobId, out: &mut Effects) {
        let nodes = self.nodes.members().intersection(self.nodes.those_with(TELLS_TRACES));
        self.send_all(nodes, &Message::AskEnd { job: id }, out);
    }

    /// A job that is over, as SHOW tells it.
    pub(super) fn trace_details(&self, id: JobId, trace: &Trace) -> JobDetails {
        let job = Job::new(id, Ctime::default(), super::QueueId::NONE, crate::types::Body::copied(b""));
        JobDetails {
            state: JobState::Acked,
            ttl: trace.until.since(self.now),
            nodes_delivered: Vec::new(),
            next_awake: Some(trace.until.since(self.now)),
            extras: trace.extras.clone(),
            ..self.job_details(&job)
        }
    }
}
