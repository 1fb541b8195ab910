//! Keeps a batch (the jobs of one ADDJOBS, see `batch.rs`) whole on the other holders when it is sent job by job, or is
//! withdrawn.
//!
//! A replica that is sent apart from the rest of its batch is a *part*. An extra of the part names the batch. The receiver
//! collects the parts, and stores and confirms them only when it has all.
//!
//! If a batch fails, its node *withdraws* it in one message. A holder then drops the whole batch, unless it has begun to
//! deliver or repair it. In that case, or if the holder misses the message, it delivers the whole batch. A withdrawal leaves
//! no tombstones, because they would keep the same jobs from being stored again.

use std::collections::{BTreeMap, VecDeque};

use crate::bus::Message;
use crate::engine::api::{Effects, Hold, Outgoing};
use crate::engine::local::Local;
use crate::engine::replication::adding::replica_receiver::Confirm;
use crate::engine::replication::{Replicator, repair};
use crate::engine::runtime::JobIndex;
use crate::engine::store::{JobFlags, Phase, Reservation, Store};
use crate::types::extras::BATCH_PART;
use crate::types::{Extras, JobId, JobImage, Millis, NodeIndex, NodeSet, UnixMillis};

/// How long an incomplete batch is kept after its latest part. A withdrawal is kept as long, to be repeated to holders that
/// were unreachable.
const RETENTION_TIME: Millis = Millis(60_000);
const MAX_WITHDRAWALS: usize = 100;

/// The incomplete batches of other nodes, and the withdrawn batches of this node.
#[derive(Debug, Default)]
pub(crate) struct BatchParts {
    /// Keyed by the ID of the batch's first job.
    incomplete: BTreeMap<JobId, Parts>,
    withdrawn: VecDeque<Withdrawal>,
}

/// The parts of one batch that have arrived so far.
#[derive(Debug, Default)]
struct Parts {
    images: BTreeMap<JobId, JobImage<'static>>,
    reservation: Reservation,
    until: UnixMillis,
}

/// A withdrawal that may have to be repeated.
#[derive(Debug)]
struct Withdrawal {
    message: Message<'static>,
    holders: NodeSet,
    until: UnixMillis,
}

impl BatchParts {
    pub(in crate::engine::replication) fn next_deadline(&self) -> Option<UnixMillis> {
        let withdrawn = self.withdrawn.front().map(|withdrawal| withdrawal.until);
        self.incomplete.values().map(|parts| parts.until).chain(withdrawn).min()
    }

    pub(in crate::engine::replication) fn expire(&mut self, store: &mut Store) {
        let now = store.now;
        for (_, parts) in self.incomplete.extract_if(.., |_, parts| parts.until <= now) {
            store.release(parts.reservation);
        }
        while self.withdrawn.pop_front_if(|withdrawal| withdrawal.until <= now).is_some() {}
    }

    /// Asks the holders to drop a batch, and remembers the request so that it can be repeated.
    pub(in crate::engine::replication) fn withdraw(
        &mut self,
        local: &mut Local,
        jobs: &[JobId],
        holders: NodeSet,
        out: &mut Effects,
    ) {
        let [first, others @ ..] = jobs else { return };
        let message = Message::Withdrawn { job: *first, others: others.to_vec() };
        local.nodes.send_if_supported(holders, &message, out);
        if self.withdrawn.len() == MAX_WITHDRAWALS {
            self.withdrawn.pop_front();
        }
        let until = local.store.now + RETENTION_TIME;
        self.withdrawn.push_back(Withdrawal { message, holders, until });
        local.store.agenda.work_by(until);
    }

    /// Repeats a withdrawal to a node that has just confirmed the withdrawn `jobs`. That happens if the jobs travelled on an
    /// older link, and arrived after the withdrawal.
    pub(super) fn withdraw_again(
        &self,
        local: &mut Local,
        node: NodeIndex,
        jobs: &[JobId],
        out: &mut Effects,
    ) {
        let covers_a_job =
            |message: &&Message<'_>| matches!(message, Message::Withdrawn { job, .. } if jobs.contains(job));
        if let Some(message) = self.withdrawn.iter().map(|withdrawal| &withdrawal.message).find(covers_a_job)
        {
            local.nodes.send_if_supported(NodeSet::only(node), message, out);
        }
    }

    /// Repeats the recent withdrawals to a node that has a new link, since it may have missed them.
    pub(in crate::engine::replication) fn repeat_withdrawals(
        &self,
        local: &mut Local,
        node: NodeIndex,
        out: &mut Effects,
    ) {
        let to = NodeSet::only(node).intersection(local.nodes.current_members());
        for withdrawal in &self.withdrawn {
            local.nodes.send_all(withdrawal.holders.intersection(to), &withdrawal.message, out);
        }
    }
}

/// Adds the batch's name to its jobs, before they are sent one by one. Does nothing if a member runs RC1,
/// which would store the name without knowing its meaning.
pub(super) fn mark(local: &mut Local, jobs: &[JobIndex]) {
    if batch_of_part(local.store.jobs.extras(&local.store.jobs[jobs[0]])).is_none()
        && all_support_whole_batches(local)
    {
        let (first_job, len) = (local.store.jobs[jobs[0]].id, jobs.len() as u32);
        let value = [&first_job.bytes()[..], &len.to_le_bytes()].concat();
        jobs.iter().for_each(|index| local.store.jobs.set_extra(*index, BATCH_PART, &value));
    }
}

/// Removes the batch's name from a job.
pub(in crate::engine::replication) fn unmark(store: &mut Store, index: JobIndex) {
    if batch_of_part(store.jobs.extras_at(index)).is_some() {
        let mut extras = store.jobs.extras_at(index).clone();
        extras.remove(BATCH_PART);
        store.jobs.set_extras(index, extras);
    }
}

/// Whether all members understand parts and withdrawals, as far as is known. RC1 nodes do not.
pub(super) fn all_support_whole_batches(local: &Local) -> bool {
    local.nodes.rc1_members().is_empty()
}

/// Identifies the batch to which a replica belongs.
pub(in crate::engine::replication) struct BatchName {
    first_job: JobId,
    /// The number of jobs in the batch.
    len: usize,
}

/// Returns the batch that a job's extras name, if any.
#[inline]
pub(in crate::engine::replication) fn batch_of_part(extras: &Extras<'_>) -> Option<BatchName> {
    let (id, len) = extras.get(BATCH_PART)?.split_first_chunk()?;
    Some(BatchName {
        first_job: JobId::from_bytes(*id),
        len: u32::from_le_bytes(len.try_into().ok()?) as usize,
    })
}

/// Returns the holders of the first job of this job's batch, so that all parts go to the same nodes. Returns `None` for
/// the first job itself, and for a job that names no batch.
#[inline]
pub(in crate::engine::replication) fn holders_of_first(store: &Store, index: JobIndex) -> Option<NodeSet> {
    let first = batch_of_part(store.jobs.extras_at(index))?.first_job;
    store.jobs.find(&first).filter(|first| *first != index).map(|first| store.jobs[first].holders())
}

impl Replicator {
    /// Collects a replica that names its batch. With the last part, stores and confirms the whole batch.
    #[cold]
    #[inline(never)]
    pub(in crate::engine::replication) fn collect_part(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        image: &JobImage<'_>,
        confirm: Confirm,
        out: &mut Effects,
    ) {
        let Some(BatchName { first_job, len }) = batch_of_part(&image.extras) else { return };
        let mut image = image.to_static();
        image.extras.remove(BATCH_PART);
        let bytes = size_of::<JobImage<'_>>() + image.body.len();
        let until = local.store.now + RETENTION_TIME;
        let parts = self.batch_parts.incomplete.entry(first_job).or_default();
        parts.until = until;
        local.store.agenda.work_by(until);
        if parts.images.insert(image.id, image).is_none() {
            local.store.memory.extend(&mut parts.reservation, bytes);
        }
        if parts.images.len() < len {
            return;
        }
        let parts = self.batch_parts.incomplete.remove(&first_job).expect("it was just found");
        local.store.release(parts.reservation);
        let mut images: Vec<JobImage<'_>> = parts.images.into_values().collect();
        images.sort_by_key(|image| image.ctime);
        let jobs = images.iter().map(|image| image.id).collect();
        for image in images {
            let queue_id = local.store.queues.find(&image.queue);
            self.take_replica(local, sender, image, queue_id, Confirm::No, out);
        }
        local.store.journal.hold_replies(if confirm == Confirm::OnDisk { Hold::Disk } else { Hold::Policy });
        if confirm != Confirm::No {
            local.nodes.send(sender, Outgoing::Other(Box::new(Message::GotJobs { jobs })), out);
        }
    }

    /// Handles the withdrawal of a batch: drops all of its jobs, unless one has been delivered, repaired or taken over.
    pub(crate) fn batch_withdrawn(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        first: JobId,
        others: &[JobId],
        out: &mut Effects,
    ) {
        let store = &mut local.store;
        if let Some(parts) = self.batch_parts.incomplete.remove(&first) {
            store.release(parts.reservation);
        }
        let untouched = |id: &JobId| {
            store.jobs.find(id).filter(|index| {
                let job = &store.jobs[*index];
                !job.is_owned()
                    && job.phase != Phase::Ended
                    && job.is_in_first_term()
                    // Repair replicates jobs singly, to nodes that will not receive the withdrawal.
                    && !job.is_under_repair()
                    && !job.flags.contains(JobFlags::DELIVERED)
                    && (job.phase == Phase::Prepared || (job.nacks(), job.additional_deliveries()) == (0, 0))
            })
        };
        let ids = || std::iter::once(&first).chain(others);
        // If any job is missing or was touched, none is dropped.
        match ids().map(untouched).collect::<Option<Vec<JobIndex>>>() {
            Some(jobs) => jobs.into_iter().for_each(|index| store.drop_record(index)),
            None => ids().for_each(|id| {
                confirm_replicas_again(local, id);
                // The sender has dropped the job, so a holder must take it over. Only an owner repairs.
                if id.is_at_least_once() {
                    self.lack_message(local, sender, *id, out);
                }
            }),
        }
    }
}

/// Marks the other replicas of a job as unconfirmed, so that repair sends the job again. This node keeps the job despite
/// its withdrawal, but the other holders may have dropped it.
fn confirm_replicas_again(local: &mut Local, id: &JobId) {
    if let Some(index) = local.store.jobs.find_live(id) {
        let others = local.store.jobs[index].holders().without(NodeSet::only(NodeIndex::MYSELF));
        local.store.jobs.reset_confirmation(index, others);
        repair::check_replicas(local, index);
    }
}
