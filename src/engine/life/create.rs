//! Making jobs: new ones from a draft, copies from an image, and records that only stand for an acknowledgement.

use rand::Rng as _;

use super::super::Engine;
use super::super::effect::Effects;
use super::super::input::ClientId;
use super::super::job::{Job, JobFlags, JobIndex, QueueId};
use super::super::persist::{Change, Hold};
use super::super::reply::{Refusal, Reply};
use super::super::request::{JobState, Replication};
use super::Due;
use crate::types::extras::GROUP;
use crate::types::{
    Body, Ctime, EndReason, Extras, JobId, JobImage, KeyMark, Millis, NodeIndex, NodeSet, Span32,
};

/// A job that is to come into being here. All questions about it have been answered: whoever makes a draft has checked that
/// the job may be made, and has found its queue.
#[derive(Clone, Debug)]
pub(in super::super) struct Draft {
    /// The ID of a job that follows from another one; others get a new one.
    pub(in super::super) id: Option<JobId>,
    /// Other nodes that may make the same job, or have it already: those that hold the job from which it follows.
    pub(in super::super) holders: NodeSet,
    pub(in super::super) queue: QueueId,
    pub(in super::super) body: Body,
    pub(in super::super) extras: Extras<'static>,
    pub(in super::super) ttl: Millis,
    pub(in super::super) delay: Span32,
    pub(in super::super) retry: Span32,
    /// Copies in all.
    pub(in super::super) replicate: u16,
    /// As many are enough while no more nodes are there; the others are made when nodes return.
    pub(in super::super) replicate_min: u16,
    pub(in super::super) replication: Replication,
    /// How long the copies may take; zero: as long as it takes.
    pub(in super::super) timeout: Millis,
    /// Whether one of the copies is kept here. A node that leaves, or is short of memory, asks others for all of them.
    pub(in super::super) kept_here: bool,
}

/// Who hears that the job exists, or that it does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum Then {
    /// A client, whose reply this is.
    Reply(ClientId),
    /// Nobody: whoever wanted the job has been told that it exists.
    Nothing,
    /// The job from which it follows ends, for this reason.
    End(JobId, EndReason),
    /// Those who look for the job with this key.
    HasKey(KeyMark),
    /// The jobs that were added together with it, in the batch with this number.
    Batch(u64),
}

impl Engine {
    /// Makes a job, and has it copied. It can be delivered once it has its copies, or at once if nobody waits for them.
    ///
    /// Inlined, since a draft is large: ADDJOB fills it in, and moves nothing.
    #[inline(always)]
    pub(in super::super) fn create(&mut self, draft: Draft, then: Then, out: &mut Effects) {
        let Draft { replicate, replicate_min, replication, timeout, kept_here, .. } = draft;
        let needs_others = self.needs_others(&draft);
        let index = self.make(draft);
        if needs_others && replication != Replication::Async {
            return self.wait_for_copies(index, then, timeout, replication, replicate_min, out);
        }
        if replication == Replication::OnDisk {
            self.hold_replies(Hold::Disk);
        }
        let id = self.jobs[index].id;
        self.begin(index, replicate, kept_here, out);
        self.created(then, id, out);
    }

    /// Whether other nodes must keep copies of a new job, or have a say in its place in its group.
    #[inline(always)]
    pub(in super::super) fn needs_others(&self, draft: &Draft) -> bool {
        draft.replicate > 1
            || !draft.kept_here
            || (!draft.extras.is_empty() && !self.nodes.is_alone() && draft.extras.get(GROUP).is_some())
    }

    /// A new job whose producer waits for no copies can be delivered at once.
    #[inline(always)]
    pub(in super::super) fn begin(
        &mut self,
        index: JobIndex,
        replicate: u16,
        kept_here: bool,
        out: &mut Effects,
    ) {
        if kept_here {
            self.start(index, out);
            // One that was added to a topic may be over.
            if replicate > 1 && self.jobs.get(index).is_some() {
                self.copy_in_background(index, out);
            }
        } else {
            self.place_elsewhere(index, out);
        }
    }

    /// Tells who waits that the job exists.
    #[inline]
    pub(in super::super) fn created(&mut self, then: Then, id: JobId, out: &mut Effects) {
        match then {
            Then::Reply(client) => out.reply(client, Reply::JobId(id)),
            Then::Nothing | Then::Batch(_) => {}
            Then::End(parent, why) => self.end_parent(&parent, why, out),
            Then::HasKey(key) => self.key_has_job(key, id, out),
        }
    }

    /// Tells who waits that there will be no job.
    pub(in super::super) fn not_created(&mut self, then: Then, why: Refusal, out: &mut Effects) {
        match then {
            Then::Reply(client) => out.reply(client, Reply::Refused(why)),
            Then::Nothing | Then::End(..) => {}
            Then::HasKey(key) => self.key_refused(key, why, out),
            Then::Batch(batch) => self.refuse_batch(batch, why, out),
        }
    }

    fn end_parent(&mut self, parent: &JobId, why: EndReason, out: &mut Effects) {
        if let Some(index) = self.jobs.find(parent)
            && let JobState::Active | JobState::Queued = self.jobs[index].state
        {
            self.acknowledge(index, why);
            self.collect(index, out);
        }
    }

    /// Takes a new job into the table. What is done with it next also says when it must be looked at.
    #[inline(always)]
    pub(in super::super) fn make(&mut self, draft: Draft) -> JobIndex {
        let (expires_at, ctime) = (self.now + draft.ttl, self.new_ctime());
        let confirmed = if draft.kept_here { NodeSet::only(NodeIndex::MYSELF) } else { NodeSet::EMPTY };
        let (slot, id, others) = match draft.id {
            Some(id) => (None, id, self.inherit_nodes(draft.holders)),
            None => {
                let random_id = self.random_job_id(draft.ttl, !draft.retry.is_zero());
                let (slot, id) = self.jobs.take_slot(&random_id);
                (Some(slot), id, NodeSet::EMPTY)
            }
        };
        let job = Job {
            expires_at,
            holders: others.without(NodeSet::only(NodeIndex::MYSELF)).union(confirmed),
            confirmed,
            delay: draft.delay,
            retry: draft.retry,
            replicate: u8::try_from(draft.replicate).unwrap_or(u8::MAX),
            ..Job::new(id, ctime, draft.queue, draft.body)
        };
        let index = match slot {
            Some(slot) => {
                self.jobs.insert_own(slot, job);
                slot
            }
            None => self.jobs.insert(job),
        };
        if !draft.extras.is_empty() {
            self.jobs.set_extras(index, draft.extras);
            if self.nodes.is_alone() && self.lacks_place(index) {
                self.give_place(index);
            }
        }
        self.account_for(index);
        index
    }

    /// A job that is new in the table waits for its copies, and is not delivered before it has them.
    pub(in super::super) fn await_copies(&mut self, index: JobIndex) {
        self.set_state(index, JobState::WaitReplication);
    }

    /// A job has its copies: it exists from now on, and this node holds one of them.
    pub(in super::super) fn come_into_being(&mut self, index: JobIndex, out: &mut Effects) {
        self.set_state(index, JobState::Active);
        let job = &mut self.jobs[index];
        job.holders.insert(NodeIndex::MYSELF);
        job.confirmed.insert(NodeIndex::MYSELF);
        job.flags.set_tries(0);
        job.flags.remove(JobFlags::ON_DISK);
        if job.lacks_copies() {
            self.verify_copies_later(index);
        }
        self.start(index, out);
    }

    /// Queues a job that is new here, now or when its delay is over.
    fn start(&mut self, index: JobIndex, out: &mut Effects) {
        if self.jobs[index].delay.is_zero() {
            self.queue(index, super::Cause::First, out);
        } else {
            self.set_due(index, Due::Delayed);
        }
    }

    /// Takes a job that came from elsewhere into the table, active and without a time, not even for its end: the
    /// caller sees to it that it is looked at. This node is one of its holders, and believes that the others named have
    /// their copies. `name` is that of its queue if it was found.
    pub(in super::super) fn take_copy(&mut self, image: JobImage<'_>, name: Option<QueueId>) -> JobIndex {
        let others = self.rows_of(&image.nodes);
        self.take_copy_of(image, name, others)
    }

    /// The same if it is known which other nodes hold the job.
    pub(in super::super) fn take_copy_of(
        &mut self,
        image: JobImage<'_>,
        name: Option<QueueId>,
        others: NodeSet,
    ) -> JobIndex {
        let holders = others.union(NodeSet::only(NodeIndex::MYSELF));
        let name = name.unwrap_or_else(|| self.queues.intern(&image.queue));
        let extras = image.extras.to_static();
        let mut job = record_of(image, name, holders);
        job.flags.remove(JobFlags::DELIVERED);
        let index = self.jobs.insert(job);
        self.jobs.set_extras(index, extras);
        self.account_for(index);
        index
    }

    /// Remembers for so long that a job is acknowledged of which this node knows no more than its ID.
    pub(in super::super) fn remember_unknown_ack(&mut self, id: JobId, life: Millis) -> JobIndex {
        let index = self.jobs.insert(Job {
            state: JobState::Acked,
            expires_at: self.now + life,
            confirmed: NodeSet::only(NodeIndex::MYSELF),
            ..Job::new(id, Ctime::at(self.now), QueueId::NONE, Body::copied(b""))
        });
        self.account_for(index);
        index
    }

    /// Takes a job that is new in the table into account.
    #[inline(always)]
    pub(in super::super) fn account_for(&mut self, index: JobIndex) {
        let job = &self.jobs[index];
        self.memory.add_job(job.heap_bytes());
        self.in_state[job.state as usize] += 1;
        if self.tenants.ignore(job.queue) {
            self.queues.retain(job.queue);
        } else if job.queue != QueueId::NONE {
            self.queues.retain(job.queue);
            self.tenants_gain(index);
        }
        if self.nodes.is_leaving() {
            self.work_by(self.now);
        }
        self.mark_changed(index, Change::New);
    }

    /// The raw material of an ID that nobody else has: 144 random bits.
    fn random_job_id(&mut self, ttl: Millis, at_least_once: bool) -> JobId {
        let mut random = [0; 18];
        self.ids.fill_bytes(&mut random);
        JobId::new(self.nodes.me().prefix(), random, ttl, at_least_once)
    }

    /// The current millisecond, or one more than the last creation time, so that no two jobs share one.
    fn new_ctime(&mut self) -> Ctime {
        let ctime = Ctime::at(self.now).max(Ctime(self.last_ctime.0 + 1));
        self.last_ctime = ctime;
        ctime
    }
}

/// The record of a job that came as an image.
pub(in super::super) fn record_of(image: JobImage<'_>, queue: QueueId, holders: NodeSet) -> Job {
    Job {
        expires_at: image.expires_at,
        holders,
        confirmed: holders,
        delay: image.delay,
        retry: image.retry,
        replicate: u8::try_from(image.replicate).unwrap_or(u8::MAX),
        nacks: image.nacks,
        additional_deliveries: image.additional_deliveries,
        flags: JobFlags::from_wire(image.flags),
        ..Job::new(image.id, image.ctime, queue, image.body.into_body())
    }
}
