//! Replicating a batch: jobs that ADDJOBS adds together, all or none.
//!
//! One message brings all of them to each node that is to keep copies, and one message confirms them. None is delivered
//! before each has its copies, and if one cannot get them, none comes into being. A node keeps all jobs of such a message or
//! none, so the same holds if the node that adds them dies before its client has an answer.
//!
//! While they wait, each of them is a job that waits for its copies as any other. So whatever is silent at first is asked for
//! each job alone (`batch_parts.rs`), and whatever else may happen to a waiting job may happen to one of these: then it happens to all.

use std::collections::BTreeMap;

use super::images::{Report, image_of, possible_receivers};
use super::pending::{ReplicaWait, Requester};
use super::replica_receiver::Confirm;
use super::{Replicator, batch_parts, placement, replica_receiver, replica_sender, replica_wait};
use crate::bus::Sibling;
use crate::bus::internal::Message;
use crate::engine::api::{ClientId, Effects, Hold, Outgoing, Refusal, Replication, Reply};
use crate::engine::local::Local;
use crate::engine::runtime::{JobIndex, WaitsFor};
use crate::engine::store::{Draft, Due, JobFlags, Phase};
use crate::types::{JobId, JobImage, Millis, NodeIndex, NodeSet};

/// Most bytes of bodies that are sent in one message. Longer ones travel alone, so that nothing else waits for them.
const MAX_SINGLE_MESSAGE_BYTES: usize = 1 << 20;
/// How long a job that has its copies waits for the others before it is looked at again.
const RECHECK_INTERVAL: Millis = Millis(50);

/// Jobs that were added together and do not all have their copies yet.
#[derive(Debug)]
struct Batch {
    client: ClientId,
    jobs: Vec<JobIndex>,
    ids: Vec<JobId>,
    /// So many from the first on have their copies.
    ready: usize,
    wait: ReplicaWait,
}

/// All of them, by number.
#[derive(Debug, Default)]
pub(crate) struct Batches {
    by_number: BTreeMap<u64, Batch>,
    last: u64,
}

impl Batches {
    pub(crate) fn clear(&mut self) {
        self.by_number.clear();
    }
}

impl Replicator {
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
        let wait = replica_wait::new_wait(&local.store, requester, draft);
        for index in &jobs {
            if replication == Replication::OnDisk {
                local.store.jobs.marks(*index).flags_mut().insert(JobFlags::ON_DISK);
            }
            local.store.await_replicas(*index);
            self.pending.insert(*index, &local.store.jobs[*index], wait);
            local.store.set_due(*index, Due::Never);
        }
        let ids = jobs.iter().map(|index| local.store.jobs[*index].id).collect();
        self.batches.by_number.insert(number, Batch { client, jobs: jobs.clone(), ids, ready: 0, wait });
        // Jobs of a group differ in their places, for which the common message has no room.
        if replication == Replication::Sync
            && bytes <= MAX_SINGLE_MESSAGE_BYTES
            && !local.store.jobs.lacks_sequence_number(jobs[0])
        {
            send_in_one_message(local, &jobs, out);
            replica_wait::schedule_next_attempt(local, jobs[0], wait);
            return self.complete_batch_if_ready(local, number, out);
        }
        batch_parts::mark(local, &jobs);
        for index in jobs {
            self.wait_for_replicas(local, index, wait, replication, out);
            // If no other node can be asked, the first job settles the whole batch.
            if !self.batches.by_number.contains_key(&number) {
                break;
            }
        }
    }

    /// One of the jobs needs another try: so may the others.
    pub(super) fn retry_batch_now(&mut self, local: &mut Local, number: u64) {
        let Some(batch) = self.batches.by_number.get(&number) else { return };
        batch_parts::mark(local, &batch.jobs);
        for index in batch.jobs.clone() {
            if local.store.jobs[index].requeue_at().is_never() {
                local.store.set_due(index, Due::Attempt(local.store.now));
            }
        }
    }

    /// A node has no room for one of the jobs, and so for none.
    pub(super) fn batch_refused_by(&mut self, number: u64, node: NodeIndex) {
        self.batches.by_number.entry(number).and_modify(|batch| batch.wait.refused_by.insert(node));
    }

    /// One of the jobs has its copies. It waits for the others.
    pub(super) fn on_part_replicated(
        &mut self,
        local: &mut Local,
        number: u64,
        index: JobIndex,
        out: &mut Effects,
    ) {
        let wait = self.batches.by_number[&number].wait;
        self.pending.insert(index, &local.store.jobs[index], wait);
        local.store.set_due(index, Due::Attempt(local.store.now + RECHECK_INTERVAL));
        self.complete_batch_if_ready(local, number, out);
    }

    /// If all jobs have their copies, they exist from now on.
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

    /// Somebody has worked on a job whose copies are not confirmed here: it exists, and so do those that were added with it.
    pub(super) fn complete_without_replicas(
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

    /// One of the jobs will not come into being: none will.
    pub(super) fn refuse_batch(&mut self, local: &mut Local, number: u64, why: Refusal, out: &mut Effects) {
        // Otherwise a client has deleted one of them, or they expire: no holder is to keep any.
        if why == Refusal::NotReplicated {
            self.withdraw_batch(local, number, out);
        }
        if let Some(client) = self.abandon_batch(local, number, out) {
            local.rt.blocked.answer(client, Reply::Refused(why), out);
        }
    }

    /// Asks the other holders to drop all jobs or none. The caller then abandons the batch.
    pub(super) fn withdraw_batch(&mut self, local: &mut Local, number: u64, out: &mut Effects) {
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
            // So no DELJOB is sent, and no tombstone stays.
            store.jobs.remove_holders(index, others);
        }
        self.batch_parts.withdraw(local, &batch.ids, holders, out);
    }

    /// Gives the jobs up, and says who waited for them.
    pub(super) fn abandon_batch(
        &mut self,
        local: &mut Local,
        number: u64,
        out: &mut Effects,
    ) -> Option<ClientId> {
        let Batch { client, jobs, .. } = self.batches.by_number.remove(&number)?;
        for index in jobs {
            // The one that brought the others down is seen to by whoever gave it up.
            if self.pending.is_waited_for(index) {
                self.abandon(local, index, out);
            }
        }
        Some(client)
    }

    /// GOTJOBS: a node keeps copies of these jobs, which it got together.
    pub(crate) fn got_jobs(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        jobs: &[JobId],
        out: &mut Effects,
    ) {
        let first = jobs.first().and_then(|id| local.store.jobs.find(id));
        if first.is_none() {
            self.batch_parts.withdraw_again(local, sender, jobs, out);
        }
        let batch = first.and_then(|index| self.pending.batch_of(index));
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

    /// REPLJOBS: another node wants copies of jobs that were added together.
    pub(crate) fn repl_jobs(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        first: &JobImage<'_>,
        others: &[Sibling<'_>],
        out: &mut Effects,
    ) {
        local.store.reclaim_memory(0);
        let name = local.store.queues.find(&first.queue);
        if !replica_receiver::accepts_replicas(local, first, name) {
            replica_receiver::report_refusal(local, sender, first);
            return others
                .iter()
                .for_each(|job| replica_receiver::report_refusal(local, sender, &job.image(first)));
        }
        let purged = local.store.queues.is_image_purged(first, name);
        let name = local.store.queues.intern(&first.queue);
        // The name must go again if none of the jobs is kept.
        local.store.queues.retain(name);
        let holders = local.rows_of(&first.nodes);
        let mut stored = Vec::with_capacity(others.len() + 1);
        let first_body = Sibling { id: first.id, ctime: first.ctime, body: first.body.clone() };
        for job in std::iter::once(&first_body).chain(others) {
            let is_new = local.store.jobs.find(&job.id).is_none() && !local.store.was_removed(&job.id);
            if is_new && !purged {
                self.keep_replica(local, sender, job.image(first), Some(name), holders);
                stored.push(job.id);
            } else {
                self.repl_job(local, sender, job.image(first), Confirm::Stored, out);
            }
        }
        local.store.queues.release(name);
        if !stored.is_empty() {
            local.store.journal.hold_replies(Hold::Policy);
            local.nodes.send(sender, Outgoing::Other(Box::new(Message::GotJobs { jobs: stored })), out);
        }
    }
}

/// Asks other nodes for copies of new jobs, each node for copies of all.
fn send_in_one_message(local: &mut Local, jobs: &[JobIndex], out: &mut Effects) {
    let (first, others) = jobs.split_first().expect("a batch has a job");
    let job = &local.store.jobs[*first];
    let wanted = u32::from(job.replicate()).saturating_sub(job.holders().len());
    let candidates = placement::candidates(local, Replication::Sync);
    let chosen = match placement::needs_capable_holders(&local.store, *first) {
        true => placement::choose_holders(local, *first, candidates, wanted),
        false => placement::choose(local, candidates, wanted),
    };
    for index in jobs {
        local.store.add_holders(*index, chosen);
    }
    let receivers = chosen.intersection(possible_receivers(local, *first));
    if receivers.is_empty() {
        return;
    }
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
