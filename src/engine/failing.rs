//! Work that fails: what becomes of a job that a worker gives back, or says nothing about until its lease is over.
//!
//! It is tried again, after pauses that grow. When it was handed out as often as its queue allows, or a worker says that it
//! cannot be done, it becomes a *dead letter*: a job with the same body in another queue, where people look at it. The
//! letter's ID is computed from the job's. So two halves of a cluster that both give the job up make one letter, and it can be
//! found again when somebody does the job after all.
//!
//! The job ends only when its letter has its copies. Until then no node delivers it. So one of the two is always there.

use rand::Rng as _;

use super::Engine;
use super::effect::Effects;
use super::job::{Job, JobFlags, JobIndex};
use super::life::{Cause, Then};
use super::persist::Change;
use super::reply::Reply;
use super::request::{Failure, JobState};
use super::successor::{HAND_OVER, Successor, successor_of};
use crate::types::extras::{self, DEAD_LETTER, LAST_ERROR, Pairs};
use crate::types::value::{Value, ValueError, one};
use crate::types::{ArgList, Derivation, EndReason, JobId, Millis, Span32};

/// What a queue says about the pauses between deliveries of a job that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backoff {
    /// Nothing: see [`Engine::pause_after`].
    Default,
    /// The first pause, which doubles up to the longest.
    From {
        /// The first.
        first: Span32,
        /// The longest.
        longest: Span32,
    },
}

impl Value for Backoff {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        const EXPECTED: &str = "the first and the longest pause, as in 10s..1h, or default";
        let word = one(words, EXPECTED)?;
        if word.eq_ignore_ascii_case(b"default") {
            return Ok(Backoff::Default);
        }
        let span = |word: &[u8]| Span32::parse(&[word]).map_err(|_| ValueError::Expected(EXPECTED));
        let (first, longest) = match word.windows(2).position(|dots| dots == b"..") {
            Some(at) => (span(&word[..at])?, span(&word[at + 2..])?),
            None => (span(word)?, span(word)?),
        };
        let is_range = first.millis() <= longest.millis();
        if is_range { Ok(Backoff::From { first, longest }) } else { Err(ValueError::Expected(EXPECTED)) }
    }

    fn show(&self) -> Vec<u8> {
        match self {
            Backoff::Default => b"default".to_vec(),
            Backoff::From { first, longest } => [first.show(), longest.show()].join(&b".."[..]),
        }
    }
}

/// Where the dead letters of a queue go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeadQueue {
    /// Into the queue with its name and `.dead`.
    Default,
    /// Into this one.
    Named(Box<[u8]>),
}

impl DeadQueue {
    fn name_for(&self, queue: &[u8]) -> Vec<u8> {
        match self {
            DeadQueue::Default => [queue, b".dead"].concat(),
            DeadQueue::Named(name) => name.to_vec(),
        }
    }
}

impl Value for DeadQueue {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        let word = one(words, "the name of a queue, or default")?;
        Ok(if word.eq_ignore_ascii_case(b"default") {
            DeadQueue::Default
        } else {
            DeadQueue::Named(word.into())
        })
    }

    fn show(&self) -> Vec<u8> {
        match self {
            DeadQueue::Default => b"default".to_vec(),
            DeadQueue::Named(name) => name.to_vec(),
        }
    }
}

/// Why a job becomes a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Death {
    /// It was handed out as often as its queue allows.
    MaxDeliveries,
    /// A worker said that it cannot be done.
    Rejected,
    /// Nobody had done it when its time to live was over.
    Expired,
    /// Its queue was full.
    NoRoom,
}

impl Death {
    const fn word(self) -> &'static str {
        match self {
            Death::MaxDeliveries => "max-deliveries",
            Death::Rejected => "rejected",
            Death::Expired => "expired",
            Death::NoRoom => "no-room",
        }
    }
}

impl Engine {
    /// NACK: how many of the jobs were given back.
    pub(super) fn nack_jobs(&mut self, ids: ArgList<'_>, failure: Failure<'_>, out: &mut Effects) -> Reply {
        self.count_jobs(ids, |engine, index| engine.give_back(index, failure, out))
    }

    pub(super) fn give_back(&mut self, index: JobIndex, failure: Failure<'_>, out: &mut Effects) -> bool {
        let job = &self.jobs[index];
        // Whoever knows that a job cannot be done may say so late.
        let possible = match job.state {
            JobState::Active => failure.dead || !job.flags.contains(JobFlags::HELD),
            JobState::Queued => failure.dead,
            JobState::WaitReplication | JobState::Acked => false,
        };
        if !possible {
            return false;
        }
        if let Some(error) = failure.reason {
            self.jobs.set_extra(index, LAST_ERROR, &error[..error.len().min(extras::MAX_ERROR_BYTES)]);
            self.mark_changed(index, Change::New);
        }
        let name = self.jobs[index].queue;
        // The name must outlive this job, which may be the last one that refers to it.
        self.queues.retain(name);
        let given_back = failure.dead && self.bury(index, Death::Rejected, Cause::Nack, out) || {
            self.take_out_of_queue(index);
            self.try_again_later(index, Cause::Nack, failure.delay, out)
        };
        if given_back {
            self.queues.open(name, self.now).count_nack();
        }
        self.queues.release(name);
        given_back
    }

    /// The lease of a worker of this node is over, and the job is not done.
    pub(super) fn lease_ran_out(&mut self, index: JobIndex, out: &mut Effects) {
        self.queues.open(self.jobs[index].queue, self.now).count_time_out();
        self.try_again_later(index, Cause::Timer, None, out);
    }

    /// One more delivery has failed: another one follows, at once or after a pause, unless there were enough. `pause` is what
    /// the worker wishes. False if the job cannot be delivered again.
    fn try_again_later(
        &mut self,
        index: JobIndex,
        cause: Cause,
        pause: Option<Millis>,
        out: &mut Effects,
    ) -> bool {
        let failures = self.failures(index) + 1;
        let policy = self.policy(self.jobs[index].queue);
        let limit = policy.max_deliveries;
        if limit > 0 && failures >= limit && self.bury(index, Death::MaxDeliveries, cause, out) {
            return true;
        }
        let pause = pause.unwrap_or_else(|| self.pause_after(index, policy.backoff, cause, failures));
        if pause == Millis(0) {
            self.queue(index, cause, out)
        } else {
            self.hold_back(index, cause, pause, out)
        }
    }

    /// How often the job was delivered in vain, as far as this node knows.
    fn failures(&self, index: JobIndex) -> u32 {
        let job = &self.jobs[index];
        u32::from(job.nacks) + u32::from(job.additional_deliveries)
    }

    /// How long a job waits after so many failures.
    ///
    /// If its queue says nothing about it, the first NACK brings it back to the head of its queue at once, since the next worker
    /// may well do it. A job that fails again and again would keep the others from being done: so it waits for a second, then
    /// twice as long each time, up to its retry time. A worker that died has kept the job for its retry time already.
    fn pause_after(&mut self, index: JobIndex, backoff: Backoff, cause: Cause, failures: u32) -> Millis {
        let job = &self.jobs[index];
        match backoff {
            Backoff::Default if cause != Cause::Nack || job.nacks == 0 => Millis(0),
            Backoff::Default => job.retry.millis().min(doubled(Millis(1000), u32::from(job.nacks) - 1)),
            Backoff::From { first, longest } => {
                let pause = doubled(first.millis(), failures - 1).min(longest.millis()).0;
                // Jobs that failed together must not come back together: up to a tenth more or less.
                let spread = pause / 5;
                Millis(pause - spread / 2 + self.chance.next_u64() % (spread + 1))
            }
        }
    }

    /// Makes a dead letter of the job, and ends the job once the letter has its copies. False if that cannot be: a dead letter
    /// does not die again.
    pub(super) fn bury(&mut self, index: JobIndex, why: Death, cause: Cause, out: &mut Effects) -> bool {
        let job = &self.jobs[index];
        let queue = self.queues.name(job.queue).len();
        if self.is_dead_letter(job) || queue > extras::MAX_DEAD_FROM_BYTES {
            return false;
        }
        let id = job.id;
        // Those that failed, and the one that has just failed.
        let deliveries = self.failures(index) + u32::from(why != Death::NoRoom);
        self.take_out_of_queue(index);
        self.hold_back(index, cause, HAND_OVER, out);
        if !self.follow_successor(index, out) {
            self.write_letter(index, why, deliveries, Then::End(id, EndReason::Dead), out);
        }
        true
    }

    /// Whether the job is a dead letter. One that came by way of an older node has lost its story, and is known by its queue.
    fn is_dead_letter(&self, job: &Job) -> bool {
        self.jobs.extras(job).get(DEAD_LETTER).is_some()
            || (self.queues.name(job.queue).ends_with(b".dead")
                && self.policy(job.queue).dead_queue == DeadQueue::Default)
    }

    /// A job expires that nobody has done: if its queue wants that, it becomes a dead letter. The caller ends the job.
    pub(super) fn bury_expired(&mut self, index: JobIndex, out: &mut Effects) -> bool {
        let job = &self.jobs[index];
        let wanted = self.policy(job.queue).dead_expired
            && !self.is_dead_letter(job)
            && self.queues.name(job.queue).len() <= extras::MAX_DEAD_FROM_BYTES
            && self.jobs.find(&successor_of(&job.id, Derivation::DeadLetter)).is_none();
        if wanted {
            let deliveries = self.failures(index) + u32::from(job.flags.contains(JobFlags::DELIVERED));
            self.write_letter(index, Death::Expired, deliveries, Then::Nothing, out);
        }
        wanted
    }

    fn write_letter(&mut self, index: JobIndex, why: Death, deliveries: u32, then: Then, out: &mut Effects) {
        let job = &self.jobs[index];
        let policy = self.policy(job.queue);
        let from = self.queues.name(job.queue);
        let to = policy.dead_queue.name_for(from);
        let mut story = Vec::new();
        let (deliveries, added) = (deliveries.to_string(), job.ctime.millis().0.to_string());
        for (name, value) in [
            ("from", from),
            ("reason", why.word().as_bytes()),
            ("deliveries", deliveries.as_bytes()),
            ("added", added.as_bytes()),
        ] {
            Pairs::push(&mut story, (name.as_bytes(), value));
        }
        let mut list = self.jobs.extras(job).for_another_job();
        list.set(DEAD_LETTER, &story);
        let ttl = policy.dead_ttl.millis();
        let letter = successor_of(&job.id, Derivation::DeadLetter);
        tracing::debug!(job = %job.id, %letter, reason = why.word(), "a job became a dead letter");
        let (why, retry) = (Derivation::DeadLetter, super::add::default_retry(ttl));
        let draft = self.draft_successor(index, Successor { why, queue: &to, extras: list, ttl, retry });
        self.create(draft, then, out);
    }

    /// A worker has done an at-most-once job that this node does not hold. The job's dead letter may be on its way here, and
    /// then no node holds that letter.
    #[cold]
    pub(super) fn refuse_late_letter(&mut self, job: &JobId) {
        self.recently_removed.insert(successor_of(job, Derivation::DeadLetter), self.now);
    }

    /// A worker has done a job. If it was given up meanwhile, its dead letter is withdrawn, unless somebody has that already.
    pub(super) fn withdraw_letter(&mut self, job: &JobId, out: &mut Effects) {
        if !self.jobs.has_dead_letters() {
            return;
        }
        let Some(index) = self.jobs.find(&successor_of(job, Derivation::DeadLetter)) else { return };
        let letter = &self.jobs[index];
        match letter.state {
            JobState::WaitReplication => self.abandon(index, out),
            JobState::Acked => {}
            JobState::Active | JobState::Queued if letter.flags.contains(JobFlags::DELIVERED) => {}
            JobState::Active | JobState::Queued => {
                self.acknowledged_elsewhere(index, false);
                self.collect(index, out);
            }
        }
    }
}

/// So long, doubled so many times.
fn doubled(first: Millis, times: u32) -> Millis {
    Millis(first.0.saturating_mul(1 << times.min(40)))
}
