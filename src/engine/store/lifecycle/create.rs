//! Creates job records: new jobs from a [`Draft`], replicas from a [`JobImage`], and placeholders for the
//! acknowledgements of unknown jobs.
//!
//! A derived job, such as a dead letter, gets its ID from another job.

use rand::Rng as _;

use super::Cause;
use super::due::Due;
use crate::engine::api::{BodyView, JobBody, Replication};
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::Store;
use crate::engine::store::job::JobFlags;
use crate::engine::store::job_fields::NewJob;
use crate::engine::store::journal::Change;
use crate::engine::store::phase::Phase;
use crate::engine::store::replica_set::ReplicaSet;
use crate::engine::store::tag_set::TagSet;
use crate::types::extras::{
    AFTER, BODY_OF, GROUP, KEEP, OWNERSHIP, PLACE, PREPARED, REPEATABLE, SPILLED, TARGETS, WINDOW,
};
use crate::types::ttl::{NO_TTL_IN_ID, is_unlimited};
use crate::types::{Ctime, EndReason, Extras, JobId, JobImage, Millis, NodeIndex, NodeSet, Span32};
use rand::rngs::StdRng;

/// A job to be created on this node. The author of a draft has already checked that the job is allowed, and has
/// resolved its queue.
#[derive(Clone, Debug)]
pub(crate) struct Draft {
    /// The ID of a job that is derived from another job. With `None`, a new ID is generated.
    pub(crate) id: Option<JobId>,
    /// For a derived job, the holders of the source job. They may create the same job, or have it already.
    pub(crate) holders: NodeSet,
    pub(crate) queue: QueueId,
    /// A preassigned creation time, for a job that is derived from another job or from which others will be derived.
    pub(crate) ctime: Option<Ctime>,
    pub(crate) body: JobBody,
    pub(crate) extras: Extras<'static>,
    pub(crate) ttl: Millis,
    pub(crate) delay: Span32,
    pub(crate) retry: Span32,
    /// The total number of replicas.
    pub(crate) replicate: u16,
    /// The number of replicas that suffices while no more nodes are available. The rest are created when nodes return.
    pub(crate) replicate_min: u16,
    /// The job's first flags.
    pub(crate) flags: JobFlags,
    pub(crate) replication: Replication,
    /// How long replication may take. Zero means no limit.
    pub(crate) timeout: Millis,
    /// Whether this node keeps one of the replicas. A node that is leaving or low on memory places all of them on other
    /// nodes.
    pub(crate) is_stored_locally: bool,
    /// Whether the job counts against the length limit of its queue while it waits for its replicas.
    pub(crate) reserves_capacity: bool,
}

impl Store {
    /// Inserts a new job into the job table. Sets no timer: the caller's next transition does that.
    #[inline(always)]
    pub(crate) fn make(&mut self, draft: Draft, ids: &mut StdRng) -> JobIndex {
        let expires_at = self.now + draft.ttl;
        let ctime = draft.ctime.unwrap_or_else(|| self.new_ctime(draft.queue));
        let confirmed =
            if draft.is_stored_locally { NodeSet::only(NodeIndex::MYSELF) } else { NodeSet::EMPTY };
        // A new ID encodes the job's slot, so the slot is taken first. A derived ID may go into any slot.
        let (slot, id, others) = match draft.id {
            Some(id) => (None, id, draft.holders),
            None => {
                let (node, is_at_least_once) = (self.membership.me.prefix(), !draft.retry.is_zero());
                let ttl = if is_unlimited(draft.ttl) { NO_TTL_IN_ID } else { draft.ttl };
                let mut draw_id = || {
                    let mut random = [0; 18];
                    ids.fill_bytes(&mut random);
                    JobId::new(node, random, ttl, is_at_least_once)
                };
                let (slot, mut id) = self.jobs.take_slot(&draw_id());
                // The task packages display IDs in base64url. Tasks always have extras, so plain jobs are spared the
                // cost of drawing again.
                while !draft.extras.is_empty() && !id.is_url_safe() {
                    id = self.jobs.id_for_slot(slot, &draw_id());
                }
                (Some(slot), id, NodeSet::EMPTY)
            }
        };
        let job = NewJob {
            expires_at,
            replicas: ReplicaSet::new(
                others.without(NodeSet::only(NodeIndex::MYSELF)).union(confirmed),
                confirmed,
            ),
            delay: draft.delay,
            retry: draft.retry,
            replicate: u8::try_from(draft.replicate).unwrap_or(u8::MAX),
            flags: draft.flags,
            ..NewJob::plain(id, ctime, draft.queue, draft.body)
        };
        let job = self.jobs.build(job, self.now);
        let index = match slot {
            Some(slot) => {
                self.jobs.insert_own(slot, job);
                slot
            }
            None => self.jobs.insert(job),
        };
        if !draft.extras.is_empty() {
            self.init_extras(index, draft.extras);
        }
        self.account_for(index);
        index
    }

    /// Stores a new job's extras, and sets up what they need: its phase, its place in a group, and reserved
    /// memory.
    #[inline(never)]
    fn init_extras(&mut self, index: JobIndex, mut extras: Extras<'static>) {
        let tags = TagSet::of(&extras);
        if tags.has_any(&[PREPARED, AFTER, TARGETS]) {
            self.jobs.job_mut(index).phase = Phase::at_rest(&extras);
        }
        // A lone node assigns the sequence number at once. In a cluster it first asks the others
        // (`replication/add_variants/sequence.rs`).
        if tags.has(GROUP) && !tags.has(PLACE) && self.membership.is_alone {
            extras.append(PLACE, &[&self.next_group_number().to_le_bytes()]);
        }
        self.jobs.set_extras(index, extras);
        if tags.has_any(&[KEEP, WINDOW, REPEATABLE, TARGETS]) {
            self.add_group_placeholders(index);
            self.reserve_memory_for(index);
        }
    }

    /// Raises a job's number of replicas. The change is not logged, since it follows from the members again after a
    /// restart.
    pub(crate) fn raise_replicate(&mut self, index: JobIndex, replicate: u8) {
        self.jobs.edit(index).raise_replicate(replicate);
    }

    /// Makes a new job wait for its replicas. It is not delivered before it has them.
    pub(crate) fn await_replicas(&mut self, index: JobIndex) {
        self.set_state(index, Phase::Replicating);
    }

    /// Queues a newly created job, at once or when its delay and the jobs that it waits for have ended.
    pub(crate) fn start(&mut self, index: JobIndex) {
        let job = &self.jobs[index];
        if job.delay().is_zero() && job.phase != Phase::AwaitingJobs {
            self.queue(index, Cause::First);
        } else {
            self.set_due(index, Due::Delayed);
            self.begin_awaiting(index);
        }
    }

    /// Inserts a replica received from another node, as an active job. Sets no timer, not even for the expiry, so the
    /// caller must set one.
    ///
    /// This node and `others` are recorded as confirmed holders, and `sender` as the owner. `name` is the job's queue,
    /// if the caller has already resolved it.
    pub(crate) fn insert_replica(
        &mut self,
        image: JobImage<'_>,
        name: Option<QueueId>,
        others: NodeSet,
        sender: NodeIndex,
    ) -> JobIndex {
        let holders = others.union(NodeSet::only(NodeIndex::MYSELF));
        let name = name.unwrap_or_else(|| self.queues.intern(&image.queue));
        let mut extras = image.extras.to_static();
        let mut job = NewJob { owner: sender, ..record_of(image, name, holders) };
        job.flags.remove(JobFlags::DELIVERED);
        job.phase = Phase::at_rest(&extras);
        // The image may name another job with the same body, instead of carrying the body.
        let named = extras.body_reference().and_then(|named| self.referenced_body(named));
        let is_shared = matches!(named, Some(BodyView::Shared(_)));
        if let Some(body) = named {
            job.body = body.into();
        }
        let job = self.jobs.build(job, self.now);
        let index = self.jobs.insert(job);
        if !extras.is_empty() {
            // A reference from another node is meaningless here, and would be mistaken for a local one after a restart.
            extras.remove(SPILLED);
            extras.remove(OWNERSHIP);
            extras.remove(BODY_OF);
            self.jobs.set_extras(index, extras);
            self.add_group_placeholders(index);
            self.reserve_memory_for(index);
        }
        self.account_for(index);
        if !is_shared {
            self.share_replica_body(index);
        }
        index
    }

    /// Inserts a placeholder that remembers, for the duration `life`, the acknowledgement of a job known only by its
    /// ID.
    pub(crate) fn remember_unknown_ack(
        &mut self,
        id: JobId,
        why: Option<EndReason>,
        life: Millis,
    ) -> JobIndex {
        let job = NewJob {
            phase: Phase::Ended,
            expires_at: self.now + life,
            replicas: ReplicaSet::new(NodeSet::EMPTY, NodeSet::only(NodeIndex::MYSELF)),
            ..NewJob::plain(id, Ctime::at(self.now), QueueId::NONE, JobBody::copied(b""))
        };
        let job = self.jobs.build(job, self.now);
        let index = self.jobs.insert(job);
        self.jobs.edit(index).set_end_reason(why);
        self.account_for(index);
        index
    }

    /// Adds a newly inserted job to the memory, phase, queue and tenant counters, and marks it for the journal.
    #[inline(always)]
    pub(crate) fn account_for(&mut self, index: JobIndex) {
        let job = &self.jobs[index];
        self.memory.add_job(job);
        let (phase, queue) = (job.phase, job.queue);
        self.jobs.in_phase[phase as usize] += 1;
        // Fast path for a queue that belongs to no tenant.
        if self.tenants.ignore(queue) {
            self.queues.retain(queue);
        } else if queue != QueueId::NONE {
            self.queues.retain(queue);
            self.tenants.gain(&self.jobs, &self.queues, index);
        }
        if self.jobs[index].has_extras() {
            self.list_job(index);
            self.note_members(index);
        }
        // A leaving node must pass the job on, which its background work does.
        if self.membership.is_leaving {
            self.agenda.work_by(self.now);
        }
        self.journal.mark_changed(index, Change::New);
    }

    /// Activates a job whose replication has completed, with this node as a confirmed holder.
    pub(crate) fn activate(&mut self, index: JobIndex) {
        self.confirm_replicas(index, NodeSet::only(NodeIndex::MYSELF));
        self.set_state(index, Phase::at_rest(self.jobs.extras_at(index)));
        let flags = &mut self.jobs.job_mut(index).flags;
        flags.set_tries(0);
        flags.remove(JobFlags::ON_DISK);
        flags.remove(JobFlags::TENTATIVE);
    }
}

/// Converts a job image into the fields of a new record.
#[inline(always)]
pub(crate) fn record_of(image: JobImage<'_>, queue: QueueId, holders: NodeSet) -> NewJob {
    NewJob {
        expires_at: image.expires_at,
        replicas: ReplicaSet::new(holders, holders),
        delay: image.delay,
        retry: image.retry,
        replicate: u8::try_from(image.replicate).unwrap_or(u8::MAX),
        nacks: image.nacks,
        additional_deliveries: image.additional_deliveries,
        flags: JobFlags::from_wire(image.flags),
        ..NewJob::plain(image.id, image.ctime, queue, image.body.into())
    }
}
