//! Asks the other nodes about the watched jobs that this node does not hold.
//!
//! Each round sends one ASKFATES to all nodes. It is complete when every node that has not failed has answered, so a silent
//! node keeps the answer pending. A job that nobody has in two complete rounds in a row is unknown. One round would not do,
//! because the job can move from a node that answers late to one that has answered early.
//!
//! A whole outcome settles an inquiry at once. Any lesser report of an end waits for the rest of its round, since another node
//! may have the result or the successor.
//!
//! A node that has an unfinished job reports its end. In case that report is lost, a slow *poll* asks about all such jobs again.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, RangeInclusive};

use super::fate::{self, Fate};
use crate::types::batch::Curiosity;
use crate::types::extras::{ENDED, MEMBERS};
use crate::types::{Extras, JobId, Millis, NodeIndex, NodeSet, UnixMillis};

/// How many jobs one round asks about.
const JOBS_PER_ROUND: usize = 1024;
/// After this time an incomplete round is repeated, since a node that replaces its link can lose a request unnoticed.
pub(crate) const ROUND_TIMEOUT: Millis = Millis(3000);
/// The time between two polls is at least this much per job, and within the bounds below. It doubles while no new job is asked about.
const POLL_PERIOD_PER_JOB: Millis = Millis(5);
const MIN_POLL_PERIOD: Millis = Millis(5000);
const MAX_POLL_PERIOD: Millis = Millis(600_000);
/// The pause between two rounds of a poll, which leaves the links free for other messages.
const POLL_PAUSE: Millis = Millis(10);

/// What an inquiry is to find out about its job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    Fate,
    /// The best report of its end that any node has, although this node has one.
    BestEnd,
    Members,
}

type Subject = (JobId, Topic);

/// How far the search for one job has come.
#[derive(Debug)]
struct Inquiry {
    answer: Fate,
    /// The best report of an end in the current round, if that is not the answer yet.
    lesser_end: Option<Extras<'static>>,
    /// The number of the current round, or 0.
    round: u64,
    is_queued: bool,
    /// Whether a node has reported the job as unfinished in the current round.
    is_found: bool,
    /// In how many complete rounds in a row nobody had the job.
    misses: u8,
    curiosity: Curiosity,
}

impl Inquiry {
    fn bytes(&self) -> usize {
        let answer =
            if let Fate::Open(extras) | Fate::Ended(extras) = &self.answer { Some(extras) } else { None };
        // A tree is about half full.
        2 * size_of::<(Subject, Inquiry)>() + answer.map_or(0, |extras| extras.bytes().len())
    }
}

#[derive(Debug)]
struct Round {
    subjects: Vec<Subject>,
    answered: NodeSet,
    until: UnixMillis,
}

/// A round that is to be sent.
pub(super) struct Request {
    pub(super) round: u64,
    pub(super) jobs: Vec<(JobId, Curiosity)>,
}

#[derive(Debug, Default)]
pub(super) struct Inquiries {
    by_subject: BTreeMap<Subject, Inquiry>,
    /// The inquiries that wait for a round. Some may no longer exist.
    unasked: VecDeque<Subject>,
    /// The incomplete rounds by their numbers, which grow with time.
    rounds: BTreeMap<u64, Round>,
    pub(super) last_round: u64,
    /// Whether a round is wanted even without jobs.
    pub(super) wants_round: bool,
    /// When the poll starts or continues, the last inquiry that it has reached, and the time since the poll before.
    poll_at: Option<UnixMillis>,
    polled_to: Option<Subject>,
    poll_period: Millis,
    /// The jobs whose answers have changed.
    pub(super) changed: Vec<JobId>,
    pub(super) bytes: usize,
}

fn subjects_of(job: JobId) -> RangeInclusive<Subject> {
    (job, Topic::Fate)..=(job, Topic::Members)
}

impl Inquiries {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        let at_once = (!self.unasked.is_empty() || self.wants_round).then_some(UnixMillis(0));
        let timeout = self.rounds.first_key_value().map(|(_, round)| round.until);
        [at_once, timeout, self.poll_at].into_iter().flatten().min()
    }

    /// Returns what is known so far, and starts the search unless that is under way.
    pub(super) fn ask(&mut self, subject: Subject, curiosity: Curiosity, now: UnixMillis) -> Fate {
        if let Some(inquiry) = self.by_subject.get_mut(&subject) {
            let answer = inquiry.answer.clone();
            if curiosity == Curiosity::EndOfMember && inquiry.curiosity == Curiosity::End {
                inquiry.curiosity = curiosity;
                self.queue(subject);
            }
            return answer;
        }
        let inquiry = Inquiry {
            answer: Fate::Pending,
            lesser_end: None,
            round: 0,
            is_queued: false,
            is_found: false,
            misses: 0,
            curiosity,
        };
        self.bytes += inquiry.bytes();
        self.by_subject.insert(subject, inquiry);
        self.queue(subject);
        self.poll_period = Millis(0);
        let poll_at = now + self.next_poll_period();
        self.poll_at = Some(self.poll_at.map_or(poll_at, |at| at.min(poll_at)));
        Fate::Pending
    }

    fn next_poll_period(&self) -> Millis {
        let for_jobs = Millis(POLL_PERIOD_PER_JOB.0 * self.by_subject.len() as u64);
        for_jobs.max(Millis(2 * self.poll_period.0)).clamp(MIN_POLL_PERIOD, MAX_POLL_PERIOD)
    }

    /// Has the next round ask again, and makes the current one count for nothing.
    fn queue(&mut self, subject: Subject) {
        if let Some(inquiry) = self.by_subject.get_mut(&subject)
            && !matches!(inquiry.answer, Fate::Ended(_))
            && !std::mem::replace(&mut inquiry.is_queued, true)
        {
            inquiry.round = 0;
            self.unasked.push_back(subject);
        }
    }

    /// Discards the answer about a job's fate, which this node's own replica has outdated.
    pub(super) fn forget_fate(&mut self, job: JobId) {
        self.bytes -= self.by_subject.remove(&(job, Topic::Fate)).map_or(0, |inquiry| inquiry.bytes());
    }

    pub(super) fn forget(&mut self, job: JobId) {
        for (_, inquiry) in self.by_subject.extract_if(subjects_of(job), |_, _| true) {
            self.bytes -= inquiry.bytes();
        }
        if self.by_subject.is_empty() {
            (self.poll_at, self.polled_to) = (None, None);
        }
    }

    /// Makes all incomplete rounds and a poll due.
    pub(super) fn restart(&mut self, now: UnixMillis) {
        self.rounds.values_mut().for_each(|round| round.until = now);
        (self.poll_at, self.polled_to) = (self.poll_at.map(|_| now), None);
    }

    /// Ends a round that has timed out, and begins the next one if anything is due for it.
    pub(super) fn next_request(&mut self, now: UnixMillis) -> Option<Request> {
        if let Some((&number, _)) = self.rounds.first_key_value().filter(|(_, round)| round.until <= now) {
            self.finish_round(number, Completeness::Partial);
        }
        // New jobs come first, so that a poll of many others does not delay them.
        if self.unasked.is_empty() && self.poll_at.is_some_and(|at| at <= now) {
            self.continue_poll(now);
        }
        // Numbers start from the time, so that a late answer from before a restart matches no round.
        let number = (self.last_round + 1).max(now.0 << 10);
        let (mut subjects, mut jobs) = (Vec::new(), Vec::new());
        for subject in self.unasked.drain(..self.unasked.len().min(JOBS_PER_ROUND)) {
            if let Some(inquiry) = self.by_subject.get_mut(&subject).filter(|inquiry| inquiry.is_queued) {
                (inquiry.round, inquiry.is_queued, inquiry.is_found) = (number, false, false);
                subjects.push(subject);
                jobs.push((subject.0, inquiry.curiosity));
            }
        }
        if !std::mem::take(&mut self.wants_round) && jobs.is_empty() {
            return None;
        }
        self.rounds.insert(number, Round { subjects, answered: NodeSet::EMPTY, until: now + ROUND_TIMEOUT });
        self.last_round = number;
        Some(Request { round: number, jobs })
    }

    /// Has the next part of the unfinished and unknown jobs asked about again.
    fn continue_poll(&mut self, now: UnixMillis) {
        let rest = (self.polled_to.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let part = self.by_subject.range(rest).take(JOBS_PER_ROUND);
        let part = Vec::from_iter(part.map(|(subject, inquiry)| (*subject, inquiry.round == 0)));
        self.polled_to = part.get(JOBS_PER_ROUND - 1).map(|(subject, _)| *subject);
        if self.polled_to.is_none() {
            self.poll_period = self.next_poll_period();
        }
        let pause = if self.polled_to.is_some() { POLL_PAUSE } else { self.poll_period };
        self.poll_at = (!self.by_subject.is_empty()).then_some(now + pause);
        for (subject, _) in part.into_iter().filter(|((_, topic), is_idle)| *topic == Topic::Fate && *is_idle)
        {
            self.queue(subject);
        }
    }

    /// Handles what another node has reported about a job, in an answer or by itself.
    pub(super) fn on_report(&mut self, job: JobId, report: &Extras<'_>) {
        for subject in Vec::from_iter(self.by_subject.range(subjects_of(job)).map(|(subject, _)| *subject)) {
            let inquiry = self.by_subject.get_mut(&subject).expect("it was just found");
            let has_ended = report.get(ENDED).is_some();
            match subject.1 {
                _ if matches!(inquiry.answer, Fate::Ended(_)) => {}
                _ if report.is_empty() => {
                    inquiry.misses = 0;
                    self.queue(subject);
                }
                Topic::Members if report.get(MEMBERS).is_some() => {
                    self.answer(subject, Fate::Ended(report.to_static()))
                }
                Topic::Fate if fate::is_whole(report) => {
                    self.answer(subject, Fate::Ended(without_members(report)))
                }
                Topic::Fate if !has_ended => {
                    inquiry.is_found = true;
                    if !matches!(inquiry.answer, Fate::Open(_)) {
                        self.answer(subject, Fate::Open(without_members(report)));
                    }
                }
                Topic::Fate | Topic::BestEnd if has_ended => {
                    if inquiry.lesser_end.as_ref().is_none_or(|known| fate::rank(known) < fate::rank(report))
                    {
                        inquiry.lesser_end = Some(without_members(report));
                    }
                    if inquiry.round == 0 {
                        self.queue(subject);
                    }
                }
                Topic::Fate | Topic::BestEnd | Topic::Members => {}
            }
        }
    }

    fn answer(&mut self, subject: Subject, answer: Fate) {
        let inquiry = self.by_subject.get_mut(&subject).expect("the caller has found it");
        self.bytes -= inquiry.bytes();
        inquiry.answer = answer;
        self.bytes += inquiry.bytes();
        self.changed.push(subject.0);
    }

    /// Notes that a node has answered a round. The round is complete once all of `expected` have.
    pub(super) fn note_answer(&mut self, number: u64, sender: NodeIndex, expected: NodeSet) {
        let Some(round) = self.rounds.get_mut(&number) else { return };
        round.answered.insert(sender);
        if round.answered.contains_all(expected) {
            self.finish_round(number, Completeness::Complete);
        }
    }

    fn finish_round(&mut self, number: u64, completeness: Completeness) {
        for subject in self.rounds.remove(&number).map_or(Vec::new(), |round| round.subjects) {
            let Some(inquiry) = self.by_subject.get_mut(&subject).filter(|it| it.round == number) else {
                continue;
            };
            let is_missed = !inquiry.is_found && completeness == Completeness::Complete;
            (inquiry.round, inquiry.misses) =
                (0, if is_missed { inquiry.misses.saturating_add(1) } else { 0 });
            match inquiry.lesser_end.take() {
                _ if matches!(inquiry.answer, Fate::Ended(_)) => {}
                Some(end) => self.answer(subject, Fate::Ended(end)),
                None if inquiry.is_found => {}
                None if inquiry.misses >= 2 || subject.1 == Topic::BestEnd => {
                    self.answer(subject, Fate::Unknown)
                }
                None => self.queue(subject),
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Completeness {
    Complete,
    Partial,
}

fn without_members(report: &Extras<'_>) -> Extras<'static> {
    report.without(MEMBERS).to_static()
}
