//! Replicates a batch: the jobs of one ADDJOBS, which are added all or none.
//!
//! One REPLJOBS carries all jobs to each new holder, and one GOTJOBS confirms them. No job is delivered before all have
//! their replicas, and if one fails, all fail. A receiver stores all jobs of the message or none, so the batch also
//! stays whole if this node dies before it has answered its client.
//!
//! Each job of the batch waits like a single job (`adding/replica_wait.rs`). If a node does not answer the first
//! message, the jobs are therefore resent one by one (`batch_parts.rs`). Whatever ends the wait of one job ends it for
//! all.
//!
//! REPLJOBS has the full image of the first job, and only the ID, creation time and body of the others, its *siblings*.

use std::collections::BTreeMap;

use super::batch_parts;
use crate::bus::{Message, Sibling};
use crate::engine::api::{ClientId, Effects, Hold, Outgoing, Refusal, Replication, Reply};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::replication::adding::images::{Report, image_of, possible_receivers};
use crate::engine::replication::adding::pending::{ReplicaWait, Requester};
use crate::engine::replication::adding::replica_receiver::Confirm;
use crate::engine::replication::adding::{
    patience, placement, removed_bindings, replica_receiver, replica_sender, replica_wait,
};
use crate::engine::runtime::{JobIndex, WaitsFor};
use crate::engine::store::{Draft, Due, JobFlags, Phase};
use crate::types::{JobId, JobImage, Millis, NodeIndex, NodeSet};

/// The most body bytes in one REPLJOBS. A larger batch is sent job by job, so that it does not block the link.
const MAX_SINGLE_MESSAGE_BYTES: usize = 1 << 20;
/// How often a job that has its replicas checks whether the rest of its batch has them too.
const RECHECK_INTERVAL: Millis = Millis(50);

/// A batch in which some jobs still lack replicas.
#[derive(Debug)]
struct Batch {
    client: ClientId,
    jobs: Vec<JobIndex>,
    ids: Vec<JobId>,
    /// How many jobs, counted from the first, are known to have their replicas.
    ready: usize,
    /// Whether each job has a timer of its own. Until the second attempt, only the first job has one.
    has_all_timers: bool,
    wait: ReplicaWait,
}

/// The batches that wait for replicas.
#[derive(Debug, Default)]
pub(crate) struct Batches {
    by_number: BTreeMap<u64, Batch>,
    /// The number of the newest batch.
    last: u64,
}

impl Batches {
    pub(crate) fn clear(&mut self) {
        self.by_number.clear();
    }
}

impl Replicator {
    /// Sends the replicas of a new batch, and blocks `client` until they are confirmed. `bytes` is the size of the
    /// bodies.
    pub(crate) fn wait_for_batch(
        &mut self,
        local: &mut Local,
        client: ClientId,
        jobs: Vec<JobIndex>,
        draft: &Draft,
        bytes: usize,
        out: &mut Effects,
    ) {
        debug_assert!(!jobs.is_empty());
        debug_assert_ne!(draft.replication, Replication::Async);
        self.batches.last += 1;
        let number = self.batches.last;
        local.rt.blocked.insert(client, WaitsFor::Batch(number));
        let (requester, replication) = (Requester::Batch(number), draft.replication);
        let sending =
            patience::time_to_send(jobs.iter().map(|job| local.store.jobs[*job].body().len()).sum());
        let wait = ReplicaWait { sending, ..replica_wait::new_wait(&local.store, requester, draft) };
        for index in &jobs {
            if replication == Replication::OnDisk {
                local.store.jobs.marks(*index).flags_mut().insert(JobFlags::ON_DISK);
            }
            local.store.await_replicas(*index);
            self.pending.insert(&mut local.store, *index, wait);
            local.store.set_due(*index, Due::Never);
        }
        let ids = jobs.iter().map(|index| local.store.jobs[*index].id).collect();
        self.batches
            .by_number
            .insert(number, Batch { client, jobs: jobs.clone(), ids, ready: 0, has_all_timers: false, wait });
        // Each job of an ordered group has its own sequence number, which REPLJOBS cannot carry.
        if replication == Replication::Sync
            && bytes <= MAX_SINGLE_MESSAGE_BYTES
            && !local.store.jobs.lacks_sequence_number(jobs[0])
        {
            send_in_one_message(local, &jobs, wait.min_replicas, out);
            replica_wait::schedule_next_attempt(local, jobs[0], wait);
            return self.complete_batch_if_ready(local, number, out);
        }
        batch_parts::mark(local, &jobs);
        for index in jobs {
            self.wait_for_replicas(local, index, wait, replication, None, out);
            // If no other node can be asked, the first job completes or fails the whole batch.
            if !self.batches.by_number.contains_key(&number) {
                break;
            }
        }
    }

    /// Makes all jobs of a batch repeat their requests, one by one, because one of them needs another attempt.
    pub(in crate::engine::replication) fn retry_batch_now(&mut self, local: &mut Local, number: u64) {
        let Some(batch) = self.batches.by_number.get_mut(&number) else { return };
        batch_parts::mark(local, &batch.jobs);
        // Each of the timers leads here again.
        if std::mem::replace(&mut batch.has_all_timers, true) {
            return;
        }
        local.store.agenda.effort.add_jobs(batch.jobs.len());
        for &index in &batch.jobs {
            if local.store.jobs[index].requeue_at().is_never() {
                local.store.set_due(index, Due::Attempt(local.store.now));
            }
        }
    }

    /// Records that a node has refused one job of a batch, and thereby all of them.
    pub(in crate::engine::replication) fn batch_refused_by(&mut self, number: u64, node: NodeIndex) {
        self.batches.by_number.entry(number).and_modify(|batch| batch.wait.refused_by.insert(node));
    }

    /// Makes a job that has its replicas wait for the rest of its batch.
    pub(in crate::engine::replication) fn on_part_replicated(
        &mut self,
        local: &mut Local,
        number: u64,
        index: JobIndex,
        out: &mut Effects,
    ) {
        let wait = self.batches.by_number[&number].wait;
        self.pending.insert(&mut local.store, index, wait);
        local.store.set_due(index, Due::Attempt(local.store.now + RECHECK_INTERVAL));
        self.complete_batch_if_ready(local, number, out);
    }

    /// Completes a batch if all of its jobs have their replicas.
    fn complete_batch_if_ready(&mut self, local: &mut Local, number: u64, out: &mut Effects) {
        let Some(batch) = self.batches.by_number.get(&number) else { return };
        let is_late = batch.wait.deadline <= local.store.now;
        let is_ready = |index: &JobIndex| {
            let is_enough =
                is_late && local.store.jobs[*index].replicas().confirmed().len() >= batch.wait.min_replicas;
            (is_enough || self.has_enough_replicas(local, *index))
                && !local.store.jobs.lacks_sequence_number(*index)
        };
        let ready =
            batch.ready + batch.jobs[batch.ready..].iter().take_while(|index| is_ready(index)).count();
        if ready == batch.jobs.len() {
            self.complete_batch(local, number, out);
        } else if let Some(batch) = self.batches.by_number.get_mut(&number) {
            batch.ready = ready;
        }
    }

    /// Activates all jobs of a batch, and replies with their IDs.
    fn complete_batch(&mut self, local: &mut Local, number: u64, out: &mut Effects) {
        let Some(Batch { client, jobs, ids, .. }) = self.batches.by_number.remove(&number) else { return };
        if replica_sender::replication_of(&local.store, jobs[0]) == Replication::OnDisk {
            local.store.journal.hold_replies(Hold::Disk);
        }
        for index in jobs {
            batch_parts::unmark(&mut local.store, index);
            self.end_wait(local, index);
            self.finish_replication(local, index, out);
        }
        local.rt.blocked.answer(client, Reply::JobIds(ids), out);
    }

    /// Activates a waiting job, and the rest of its batch, without further confirmations. A worker may already have
    /// processed the job, so it must count as added.
    pub(in crate::engine::replication) fn complete_without_replicas(
        &mut self,
        local: &mut Local,
        index: JobIndex,
        out: &mut Effects,
    ) {
        match self.pending.batch_of(index) {
            Some(number) => self.complete_batch(local, number, out),
            None => self.on_replicated(local, index, out),
        }
    }

    /// Fails a whole batch because one of its jobs has failed, and replies with the refusal.
    pub(in crate::engine::replication) fn refuse_batch(
        &mut self,
        local: &mut Local,
        number: u64,
        why: Refusal,
        out: &mut Effects,
    ) {
        // After a withdrawal, a holder may still deliver the batch. That must not happen if a client has deleted one of
        // the jobs or they have expired, so then the holders get DELJOB.
        if why == Refusal::NotReplicated {
            self.withdraw_batch(local, number, out);
        }
        if let Some(client) = self.abandon_batch(local, number, out) {
            local.rt.blocked.answer(client, Reply::Refused(why), out);
        }
    }

    /// Asks the other holders to drop all jobs of a batch or none. The caller then abandons the batch.
    pub(in crate::engine::replication) fn withdraw_batch(
        &mut self,
        local: &mut Local,
        number: u64,
        out: &mut Effects,
    ) {
        let Some(batch) = self.batches.by_number.get(&number) else { return };
        if !batch_parts::all_support_whole_batches(local) {
            return;
        }
        let mut holders = NodeSet::EMPTY;
        let store = &mut local.store;
        for id in &batch.ids {
            let Some(index) =
                store.jobs.find(id).filter(|index| store.jobs[*index].phase == Phase::Replicating)
            else {
                continue;
            };
            let others = store.jobs[index].holders().without(NodeSet::only(NodeIndex::MYSELF));
            holders = holders.union(others);
            // Without other holders, abandoning the job sends no DELJOB and leaves no tombstone.
            store.jobs.remove_holders(index, others);
        }
        self.batch_parts.withdraw(local, &batch.ids, holders, out);
    }

    /// Deletes the waiting jobs of a batch. Returns the client that waited for them.
    pub(in crate::engine::replication) fn abandon_batch(
        &mut self,
        local: &mut Local,
        number: u64,
        out: &mut Effects,
    ) -> Option<ClientId> {
        let Batch { client, jobs, .. } = self.batches.by_number.remove(&number)?;
        for index in jobs {
            // The job that made the batch fail has stopped waiting, and the code that failed it handles it.
            if self.pending.is_waited_for(index) {
                self.abandon(local, index, out);
            }
        }
        Some(client)
    }

    /// Handles GOTJOBS: a node has stored the replicas of a batch.
    pub(crate) fn got_jobs(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        jobs: &[JobId],
        out: &mut Effects,
    ) {
        let first = jobs.first().and_then(|id| local.store.jobs.find(id));
        patience::note_confirmation(local, sender, out);
        match first {
            Some(index) => self.compare_holders(local, sender, index),
            // The batch is gone here, perhaps because it was withdrawn.
            None => self.batch_parts.withdraw_again(local, sender, jobs, out),
        }
        let batch = first.and_then(|index| self.pending.batch_of(index));
        // Confirm the batch in one go if the message covers all of it and no job waits for disks. Otherwise go job by
        // job.
        let whole = batch.and_then(|number| {
            let batch = self.batches.by_number.get(&number)?;
            (batch.jobs.len() == jobs.len()).then(|| (number, batch.jobs.clone()))
        });
        let Some((number, members)) =
            whole.filter(|(_, members)| !local.store.jobs[members[0]].waits_for_disks())
        else {
            return jobs.iter().for_each(|id| self.got_job(local, sender, *id, out));
        };
        for index in members {
            local.store.confirm_replicas(index, NodeSet::only(sender));
        }
        self.complete_batch_if_ready(local, number, out);
    }

    /// Handles REPLJOBS: stores the replicas of a batch, all or none, and confirms them.
    pub(crate) fn repl_jobs(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        first: &JobImage<'_>,
        others: &[Sibling<'_>],
        out: &mut Effects,
    ) {
        local.store.reclaim_memory_and_jobs();
        let name = local.store.queues.find(&first.queue);
        if !replica_receiver::accepts_replicas(local, first, name) {
            return replica_receiver::refuse_batch(local, sender, first, others);
        }
        let is_purged = local.store.queues.is_image_purged(first, name);
        let name = local.store.queues.intern(&first.queue);
        // The reference is released below, which removes the queue's name again if no job was stored.
        local.store.queues.retain(name);
        let holders = local.rows_of(&first.nodes);
        let mut stored = Vec::with_capacity(others.len() + 1);
        let first_body = Sibling { id: first.id, ctime: first.ctime, body: first.body.clone() };
        for job in std::iter::once(&first_body).chain(others) {
            let is_new = local.store.jobs.find(&job.id).is_none()
                && !local.store.was_removed(&job.id)
                && (job.id.is_at_least_once() || !replica_receiver::is_outdated(local, &job.image(first)));
            if is_new && !is_purged {
                self.keep_replica(local, sender, job.image(first), Some(name), holders);
                stored.push(job.id);
            } else {
                self.repl_job(local, sender, job.image(first), Confirm::Stored, out);
            }
        }
        local.store.queues.release(name);
        if !stored.is_empty() {
            // Do not confirm the replicas before they are as durable as the AOF policy requires.
            local.store.journal.hold_replies(Hold::Policy);
            local.nodes.send(sender, Outgoing::Other(Box::new(Message::GotJobs { jobs: stored })), out);
        }
    }
}

/// Chooses the same holders for all jobs of a batch, and sends each of them one REPLJOBS.
fn send_in_one_message(local: &mut Local, jobs: &[JobIndex], min_replicas: u32, out: &mut Effects) {
    let (first, others) = jobs.split_first().expect("a batch has a job");
    let job = &local.store.jobs[*first];
    let wanted = u32::from(job.replicate()).saturating_sub(job.holders().len());
    let needed = min_replicas.saturating_sub(job.holders().len());
    let candidates = placement::candidates(local, Replication::Sync);
    let holders = job.holders();
    let eligible = placement::prefer_healthy(local, jobs, candidates, wanted, needed);
    let chosen = placement::choose_first_holders(local, jobs, holders, eligible, wanted);
    let chosen = chosen.union(placement::trial_holders(local, *first, candidates.without(chosen)));
    for index in jobs {
        local.store.add_holders(*index, chosen);
    }
    let receivers = chosen.intersection(possible_receivers(local, *first));
    if receivers.is_empty() {
        return;
    }
    removed_bindings::send_ahead(local, *first, receivers, out);
    let image = image_of(
        local,
        *first,
        replica_sender::delay_for_replicas(&local.store, *first),
        Report::Omitted,
        out,
    );
    let siblings = out.add_siblings(others.iter().map(|index| {
        let job = &local.store.jobs[*index];
        (job.id, job.ctime, job.body())
    }));
    for node in receivers.iter() {
        local.nodes.send(node, Outgoing::ReplJobs { image, siblings }, out);
    }
}
