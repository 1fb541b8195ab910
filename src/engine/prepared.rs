//! Prepared jobs (ADDJOB … PREPARED): jobs that exist once their producer says so.
//!
//! A producer that changes its database and adds a job wants both or neither. It adds the job prepared, changes its database,
//! and then says ENQUEUE or CANCEL. Until then the job has its copies, and no worker gets it. If the producer says nothing, since
//! it died, a question appears in a queue of its own: a job with the same body, which names the prepared job. Whoever answers it
//! looks into the database and says ENQUEUE or CANCEL instead of the producer.
//!
//! When each question is due follows from the time of the job's creation, and its ID from its number. So the holders of the job need not
//! agree on who asks. Until the commit, the job's `additional_deliveries` counts the questions that were due while this node ran.

use super::Engine;
use super::effect::Effects;
use super::job::{self, JobFlags, JobIndex};
use super::life::{Cause, Draft, Due, Then};
use super::persist::Change;
use super::request::Replication;
use crate::bus::Message;
use crate::types::extras::{ATTRIBUTES, PREPARED, set_attribute};
use crate::types::{ArgList, Derivation, EndReason, JobId, Millis, Span32, UnixMillis};

/// How often is asked before a prepared job is given up.
const MOST_QUESTIONS: u32 = 15;
/// The longest pause between two questions.
const LONGEST_PAUSE: Millis = Millis(3_600_000);
/// The attribute of a question that names the prepared job.
const ABOUT: &[u8] = b"prepared-job";

/// When a question is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Question {
    /// How many were due before.
    number: u32,
    /// When the next one is.
    next_at: UnixMillis,
}

/// The last question that is due about a job that was created then, and prepared for so long; none if none is yet.
fn last_due(created: UnixMillis, first: Millis, now: UnixMillis) -> (Option<Question>, UnixMillis) {
    let (mut at, mut pause) = (created + first, first);
    if at > now {
        return (None, at);
    }
    for number in 0.. {
        pause = Millis(pause.0.max(1) * 2).min(LONGEST_PAUSE.max(first));
        at += pause;
        if at > now {
            return (Some(Question { number, next_at: at }), at);
        }
        if pause >= LONGEST_PAUSE {
            let further = now.since(at).0 / pause.0 + 1;
            let next_at = at + Millis(further * pause.0);
            return (Some(Question { number: number.saturating_add(further as u32), next_at }), next_at);
        }
    }
    unreachable!("the pause doubles until it is the longest")
}

impl Engine {
    /// A prepared job should be queued: because somebody says so, or because its time has come.
    pub(super) fn queue_prepared(&mut self, index: JobIndex, cause: Cause, out: &mut Effects) -> bool {
        if cause == Cause::Command {
            self.commit(index);
            // The other holders learn by QUEUED that it is prepared no more.
            self.jobs[index].flags.insert(JobFlags::ANNOUNCED);
            return self.queue(index, Cause::Released, out);
        }
        let job = &self.jobs[index];
        let Some(first) = self.jobs.extras(job).number(PREPARED).map(Millis) else { return false };
        let (question, mut next_at) = last_due(job.ctime.millis(), first, self.now);
        // Nobody could answer the questions that were due while this node was down, or that its clock has skipped.
        let asked = u32::from(job.additional_deliveries);
        if question.is_some_and(|question| question.number.min(asked) >= MOST_QUESTIONS) {
            self.ack_known(index, EndReason::Unanswered, out);
            return true;
        }
        if !job.id.is_from(&self.nodes.me()) {
            // The node that added it asks first.
            next_at = next_at + job::SHORTEST_PATIENCE + self.jitter();
        }
        let next = next_at.since(self.now);
        self.set_due(index, Due::In(next));
        self.mark_changed(index, Change::Standing);
        if let Some(question) = question {
            let job = &mut self.jobs[index];
            job.additional_deliveries = job.additional_deliveries.saturating_add(1);
            self.ask_about(index, question, out);
        }
        true
    }

    /// ENQUEUE names jobs that this node does not hold. They may be prepared, and whoever answers a question may be at any node.
    pub(super) fn commit_elsewhere(&mut self, ids: ArgList<'_>, out: &mut Effects) {
        let jobs: Vec<JobId> =
            ids.iter().filter_map(|text| JobId::parse(text).ok()).filter(|id| !self.remembers(id)).collect();
        if !jobs.is_empty() {
            self.send_all(self.able_to_tell(), &Message::Commit { jobs }, out);
        }
    }

    /// COMMIT: one holder of each prepared job queues it, and so tells the others.
    pub(super) fn commit_message(&mut self, jobs: &[JobId], out: &mut Effects) {
        for id in jobs {
            let Some(index) = self.jobs.find(id) else { continue };
            let job = &self.jobs[index];
            if self.jobs.extras(job).get(PREPARED).is_some()
                && self.is_first_of(job.confirmed.intersection(self.able_to_tell()), *id)
            {
                self.queue(index, Cause::Command, out);
            }
        }
    }

    /// The producer's change holds, so the job does.
    fn commit(&mut self, index: JobIndex) {
        let mut extras = self.jobs.extras(&self.jobs[index]).clone();
        extras.remove(PREPARED);
        self.jobs[index].flags.remove(JobFlags::PARKED);
        self.jobs[index].additional_deliveries = 0;
        self.jobs.set_extras(index, extras);
        self.mark_changed(index, Change::New);
    }

    /// Another node has the job in its queue, or a worker there has it. If it was prepared, it is no more.
    #[cold]
    #[inline(never)]
    pub(super) fn is_queued_elsewhere(&mut self, index: JobIndex) {
        if self.jobs.extras(&self.jobs[index]).get(PREPARED).is_some() {
            self.commit(index);
            // The time of the next question, which may be an hour away, counts no more.
            let due = if self.jobs[index].is_at_most_once() { Due::Never } else { Due::HandedOn };
            self.set_due(index, due);
        }
    }

    fn ask_about(&mut self, index: JobIndex, question: Question, out: &mut Effects) {
        let job = &self.jobs[index];
        let queue = [self.queues.name(job.queue), b".check"].concat();
        let number = question.number.to_le_bytes();
        let id = job.id.derive(Derivation::Question, &[&queue[..], &number].concat());
        if self.remembers(&id) {
            return;
        }
        let mut extras = crate::types::Extras::NONE;
        if let Some(attributes) = self.jobs.extras(job).get(ATTRIBUTES) {
            extras.set(ATTRIBUTES, attributes);
        }
        let about = job.id.text();
        if !set_attribute(&mut extras, ABOUT, &about) {
            // There is no room beside the job's own, and this one is what counts.
            extras.remove(ATTRIBUTES);
            set_attribute(&mut extras, ABOUT, &about);
        }
        let ttl = question.next_at.since(self.now).max(Millis(1000));
        let (body, holders, replicate) = (job.body.clone(), job.holders, u16::from(job.replicate));
        let draft = Draft {
            id: Some(id),
            holders,
            queue: self.queues.intern(&queue),
            body,
            extras,
            ttl,
            delay: Span32::ZERO,
            retry: super::add::default_retry(ttl),
            replicate,
            replicate_min: 1,
            replication: Replication::Sync,
            timeout: Millis(0),
            kept_here: !self.keeps_no_copies(replicate),
        };
        self.create(draft, Then::Nothing, out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_come_at_growing_intervals_and_then_hourly() {
        let created = UnixMillis(1_800_000_000_000);
        let after = |seconds: u64| {
            let (question, next_at) = last_due(created, Millis(10_000), created + Millis(seconds * 1000));
            (question.map(|question| question.number), next_at.since(created).0 / 1000)
        };
        assert_eq!(after(9), (None, 10));
        assert_eq!(after(10), (Some(0), 30));
        assert_eq!(after(29), (Some(0), 30));
        assert_eq!(after(30), (Some(1), 70));
        assert_eq!(after(70), (Some(2), 150));
        assert_eq!(after(5_110), (Some(8), 8_710));
        assert_eq!(after(8_710), (Some(9), 12_310));
        assert_eq!(after(1_000_000), (Some(284), 1_002_310));
    }
}
