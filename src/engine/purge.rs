//! Jobs that are over because an operator says so: QPURGE and CANCEL.
//!
//! QPURGE sets a time in the policy of the queue: jobs that were created until then are over. So it reaches all nodes, those too
//! that are away or join later, and a job cannot come back with any of them. Each node removes its own records. The jobs that
//! wait go at once; those that are delayed, or with workers, by a pass over all jobs. With WHERE the time has a field of
//! its own, whose name ends with the filter.
//!
//! CANCEL is an acknowledgement with another reason: it goes the same way to all nodes that may hold the job. Workers learn
//! of both from the reply to WORKING.

use super::Engine;
use super::effect::{Effects, Outgoing};
use super::job::{Job, JobIndex, QueueId};
use super::persist::Hold;
use super::policy::{Policy, PolicyField};
use super::reply::{Refusal, Reply};
use super::request::JobState;
use crate::bus::{Features, Message, Notice};
use crate::types::value::Value as _;
use crate::types::{
    ArgList, Ctime, EndReason, Filter, JobId, JobImage, Millis, NodeIndex, NodeSet, PolicyRow, UnixMillis,
};

/// How many slots of the job table one call looks at: some 50 µs.
const SLOTS: usize = 1024;

/// Whether a purge until then ends a job that was created at this time; 0 is no purge.
fn was_purged(created: Ctime, purged_until: UnixMillis) -> bool {
    purged_until > UnixMillis(0) && created.millis() <= purged_until
}

/// What the name of a field begins with that holds the time of a purge with a filter.
const PURGED_WHERE: &[u8] = b"purged-until where ";
/// The same for a filter that compares a quoted number as text. Under `PURGED_WHERE` such a value counts as a number: a
/// stored purge must keep its meaning, or an upgrade would delete jobs that it spared. Nodes before 0.2.0 skip this field.
const PURGED_WHERE_TEXT: &[u8] = b"purged-until where-text ";

/// Whether a field holds the time of a purge, with a filter or without.
pub(super) fn is_of_purge(field: &[u8]) -> bool {
    field.starts_with(PolicyField::PurgedUntil.name().as_bytes())
}

/// A QPURGE with a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Purge {
    filter: Filter,
    until: UnixMillis,
}

impl Purge {
    /// The purge that a field of a queue's policy says.
    pub(super) fn read(field: &[u8], value: &[u8]) -> Option<Purge> {
        let filter = match field.strip_prefix(PURGED_WHERE) {
            Some(text) => Filter::parse(text).ok()?.with_numbers_unquoted(),
            None => Filter::parse(field.strip_prefix(PURGED_WHERE_TEXT)?).ok()?,
        };
        Some(Purge { filter, until: UnixMillis::parse(&[value]).ok()? })
    }
}

impl Policy {
    /// Whether a purge has ended a job that was created at this time. `passes` tells whether a filter lets the job pass.
    #[inline]
    pub(super) fn has_purged(&self, created: Ctime, passes: impl Fn(&Filter) -> bool) -> bool {
        was_purged(created, self.purged_until)
            || self.purges.iter().any(|purge| was_purged(created, purge.until) && passes(&purge.filter))
    }

    /// The time of the last purge; 0 if there was none.
    pub(super) fn last_purge(&self) -> UnixMillis {
        self.purges.iter().map(|purge| purge.until).fold(self.purged_until, UnixMillis::max)
    }
}

impl Engine {
    /// QPURGE: ends all jobs of a queue, or of all whose names begin so, that exist now.
    pub(super) fn purge(&mut self, queue: &[u8], filter: Option<&Filter>, out: &mut Effects) -> Reply {
        // This node may have given its last jobs a time that is still to come.
        let until = self.now.max(self.last_ctime.millis());
        let value: Box<[u8]> = until.0.to_string().into_bytes().into();
        let field: Box<[u8]> = match filter {
            Some(filter) if *filter != filter.clone().with_numbers_unquoted() => {
                [PURGED_WHERE_TEXT, filter.text()].concat().into()
            }
            Some(filter) => [PURGED_WHERE, filter.text()].concat().into(),
            None => PolicyField::PurgedUntil.name().as_bytes().into(),
        };
        if !self.queues.policies.has_room_for(queue.len() + field.len() + value.len()) {
            return Reply::Refused(Refusal::PoliciesFull);
        }
        self.hold_replies(Hold::Policy);
        self.change_policy(queue, vec![(field, Some(value))], out);
        self.store_policies(out);
        Reply::Ok
    }

    /// These values were set, here or elsewhere: ends the jobs that they purge.
    pub(super) fn purge_what_was_told(&mut self, rows: &[PolicyRow], out: &mut Effects) {
        for row in rows.iter().filter(|row| is_of_purge(&row.field)) {
            self.date_jobs_after(self.queues.policies.told(&row.queue).last_purge());
            self.purge_cursor = Some(0);
            self.work_by(self.now);
            match row.queue.strip_suffix(b"*") {
                Some(prefix) => {
                    for slot in 0..self.queues.slots() {
                        if let Some((id, _)) = self.queues.slot(slot)
                            && self.queues.name(id).starts_with(prefix)
                        {
                            self.purge_waiting(id, out);
                        }
                    }
                }
                None => self.queues.find(&row.queue).into_iter().for_each(|id| self.purge_waiting(id, out)),
            }
        }
    }

    /// New jobs are later than every purge that this node knows of, whatever its clock says.
    pub(super) fn date_jobs_after(&mut self, purged_until: UnixMillis) {
        if purged_until > UnixMillis(0) {
            self.last_ctime = self.last_ctime.max(Ctime(Ctime::at(purged_until + Millis(1)).0 - 1));
        }
    }

    /// Ends the jobs that wait in a queue and were purged. They are among the oldest ones.
    fn purge_waiting(&mut self, name: QueueId, out: &mut Effects) {
        let Some(queue) = self.queues.queue(name) else { return };
        let until = queue.policy.last_purge();
        for index in queue.oldest_while(&self.jobs, |job| was_purged(job.ctime, until)) {
            if self.is_purged(&self.jobs[index]) {
                self.end_purged(index, out);
            }
        }
    }

    /// Goes on with the pass over all jobs, if there is one.
    pub(super) fn go_on_purging(&mut self, out: &mut Effects) {
        let Some(cursor) = self.purge_cursor else { return };
        let mut purged = Vec::new();
        let next = self.jobs.scan(cursor, SLOTS, |index, job| {
            if self.is_purged(job) {
                purged.push(index);
            }
            true
        });
        self.purge_cursor = Some(next).filter(|next| *next > 0);
        for index in purged {
            // Jobs that wait for their copies together end together.
            if self.jobs.get(index).is_some() {
                self.end_purged(index, out);
            }
        }
    }

    /// Whether the queue was purged after the job was created, and the job still is to be delivered.
    pub(super) fn is_purged(&self, job: &Job) -> bool {
        if job.queue == QueueId::NONE || job.state == JobState::Acked {
            return false;
        }
        self.policy(job.queue).has_purged(job.ctime, |filter| filter.admits(self.jobs.extras(job)))
    }

    /// The same for a job that comes from another node or from the file. `name` is that of its queue, if it was found.
    #[inline]
    pub(super) fn is_image_purged(&self, image: &JobImage<'_>, name: Option<QueueId>) -> bool {
        self.policy_by_name(name, &image.queue).has_purged(image.ctime, |filter| filter.admits(&image.extras))
    }

    /// Removes the record of a job. The other holders do the same for themselves, but for those that know of no purge.
    pub(super) fn end_purged(&mut self, index: JobIndex, out: &mut Effects) {
        let job = &self.jobs[index];
        let id = job.id;
        if job.state == JobState::WaitReplication {
            return self.give_up(index, Refusal::GoneBeforeReplicated, out);
        }
        if job.is_in_flight() {
            self.cancelled.insert(id, self.now);
        }
        self.recently_removed.insert(id, self.now);
        let able = self.nodes.those_with(Features::SKIPS).union(NodeSet::only(NodeIndex::MYSELF));
        if !able.contains_all(job.holders) && !job.is_at_most_once() {
            self.acknowledge(index, EndReason::Purged);
            self.collect(index, out);
        } else if self.is_counted_here(index) {
            self.end(index, EndReason::Purged);
        } else {
            self.leave_trace(index, EndReason::Purged);
            self.drop_record(index);
        }
    }

    /// A node sends a job of a queue that was purged after the job was created: it is over, and the sender shall know.
    pub(super) fn refuse_purged(&mut self, sender: NodeIndex, id: JobId, out: &mut Effects) {
        self.recently_removed.insert(id, self.now);
        self.tell(sender, id, Notice::SetAck { nodes_known: 0, digest: 0, done: false }, out);
    }

    /// CANCEL: how many of the jobs were known here and not over yet.
    pub(super) fn cancel_jobs(&mut self, ids: ArgList<'_>, out: &mut Effects) -> Reply {
        let ids: Vec<JobId> = ids.iter().filter_map(|text| JobId::parse(text).ok()).collect();
        Reply::Int(self.cancel(&ids, out))
    }

    /// Ends these jobs everywhere. Returns how many were known here and not over yet.
    pub(super) fn cancel(&mut self, ids: &[JobId], out: &mut Effects) -> i64 {
        self.hold_replies(Hold::Policy);
        self.jobs_were_cancelled(ids);
        for node in self.nodes.those_with(Features::SKIPS).iter() {
            // Whichever node the worker asks. First, so that the holders know why the jobs end.
            let message = Message::Cancelled { jobs: ids.to_vec() };
            self.send(node, Outgoing::Other(Box::new(message)), out);
        }
        ids.iter().map(|id| i64::from(self.acknowledge_by_id(*id, EndReason::Cancelled, out))).sum()
    }

    /// CANCELLED: an operator has ended these jobs.
    pub(super) fn jobs_were_cancelled(&mut self, ids: &[JobId]) {
        ids.iter().for_each(|id| self.cancelled.insert(*id, self.now));
    }

    /// Why WORKING is refused for a job that is over, or not known.
    pub(super) fn why_over(&self, id: Option<JobId>, otherwise: Refusal) -> Reply {
        let cancelled = id.is_some_and(|id| self.cancelled.contains(&id, self.now));
        Reply::Refused(if cancelled { Refusal::Cancelled } else { otherwise })
    }
}
