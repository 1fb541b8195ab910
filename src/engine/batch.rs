//! ADDJOBS: jobs that are added together, all or none.
//!
//! One message brings all of them to each node that is to keep copies, and one message confirms them. None is delivered
//! before each has its copies, and if one cannot get them, none comes into being. A node keeps all jobs of such a message or
//! none, so the same holds if the node that adds them dies before its client has an answer.
//!
//! While they wait, each of them is a job that waits for its copies as any other. So whatever is silent at first is asked for
//! each job alone, and whatever else may happen to a waiting job may happen to one of these: then it happens to all.

use std::collections::BTreeMap;

use super::Engine;
use super::effect::{Effects, Outgoing};
use super::input::ClientId;
use super::job::{JobFlags, JobIndex};
use super::life::{Draft, Due, Then};
use super::pending::Waiting;
use super::persist::Hold;
use super::queue::Queue;
use super::replication::Confirm;
use super::reply::{Refusal, Reply};
use super::request::{AddJobs, Replication};
use super::tenants::Usage;
use crate::bus::{Message, Sibling};
use crate::types::{JobId, JobImage, Millis, NodeIndex};

/// Most bytes of bodies that are sent in one message. Longer ones travel alone, so that nothing else waits for them.
const TOGETHER: usize = 1 << 20;
/// How long a job that has its copies waits for the others before it is looked at again.
const LOOK_AGAIN: Millis = Millis(50);

/// Jobs that were added together and do not all have their copies yet.
#[derive(Debug)]
struct Batch {
    client: ClientId,
    jobs: Vec<JobIndex>,
    /// So many from the first on have their copies.
    ready: usize,
    waiting: Waiting,
}

/// All of them, by number.
#[derive(Debug, Default)]
pub(super) struct Batches {
    by_number: BTreeMap<u64, Batch>,
    last: u64,
}

impl Batches {
    /// How many clients wait.
    pub(super) fn len(&self) -> usize {
        self.by_number.len()
    }

    /// The batch for which a client waits.
    pub(super) fn of_client(&self, client: ClientId) -> Option<u64> {
        self.by_number.iter().find(|(_, batch)| batch.client == client).map(|(number, _)| *number)
    }

    /// Forgets all of them, and says whose they were.
    pub(super) fn drain(&mut self) -> Vec<ClientId> {
        std::mem::take(&mut self.by_number).into_values().map(|batch| batch.client).collect()
    }
}

impl Engine {
    /// ADDJOBS.
    pub(super) fn add_jobs(&mut self, client: ClientId, request: AddJobs<'_>, out: &mut Effects) {
        let AddJobs { model, bodies } = request;
        let (queue, maxlen) = (model.queue, model.maxlen);
        let bytes: usize = bodies.iter().map(|body| body.len()).sum();
        let all = Usage { jobs: bodies.len() as u64, bytes: bytes as u64 };
        if let Err(refusal) = self.check_tenants(queue, all) {
            return out.reply(client, Reply::Refused(refusal));
        }
        let len = self.queues.find_queue(queue).map_or(0, |(_, queue)| Queue::len(queue));
        if maxlen.is_some_and(|maxlen| (len + bodies.len()) as u64 > maxlen.get()) {
            return out.reply(client, Reply::Refused(Refusal::QueueTooLong));
        }
        // No refusal may follow: the draft holds the name of the queue, and only a job gives that name back.
        let mut draft = Err(Refusal::OutOfMemory);
        self.draft(model, None, out, |_, checked, _| draft = checked);
        let draft = match draft {
            Ok(draft) => draft,
            Err(refusal) => return out.reply(client, Reply::Refused(refusal)),
        };
        // The draft has paid for one.
        self.charge_tenants(queue, all.jobs.saturating_sub(1));
        let jobs: Vec<JobIndex> = bodies
            .into_iter()
            .map(|body| self.make(Draft { body: body.into_body(), ..draft.clone() }))
            .collect();
        if self.needs_others(&draft) && draft.replication != Replication::Async {
            return self.wait_for_batch(client, jobs, &draft, bytes, out);
        }
        if draft.replication == Replication::OnDisk {
            self.hold_replies(Hold::Disk);
        }
        let ids = jobs.iter().map(|index| self.jobs[*index].id).collect();
        for index in jobs {
            self.begin(index, draft.replicate, draft.kept_here, out);
        }
        out.reply(client, Reply::JobIds(ids));
    }

    fn wait_for_batch(
        &mut self,
        client: ClientId,
        jobs: Vec<JobIndex>,
        draft: &Draft,
        bytes: usize,
        out: &mut Effects,
    ) {
        self.batches.last += 1;
        let number = self.batches.last;
        let (then, replication) = (Then::Batch(number), draft.replication);
        let waiting = self.waiting(then, draft.timeout, draft.replicate_min);
        for index in &jobs {
            if replication == Replication::OnDisk {
                self.jobs[*index].flags.insert(JobFlags::ON_DISK);
            }
            self.await_copies(*index);
            self.pending.insert(*index, waiting);
            self.set_due(*index, Due::Never);
        }
        self.batches.by_number.insert(number, Batch { client, jobs: jobs.clone(), ready: 0, waiting });
        // Jobs of a group differ in their places, for which the common message has no room.
        if replication == Replication::Sync && bytes <= TOGETHER && !self.lacks_place(jobs[0]) {
            self.send_together(&jobs, out);
            self.plan_next_try(jobs[0], waiting);
            return self.look_at_batch(number, out);
        }
        for index in jobs {
            self.wait_for_copies(index, then, draft.timeout, replication, draft.replicate_min, out);
            // If no other node can be asked, the first job settles the whole batch.
            if !self.batches.by_number.contains_key(&number) {
                break;
            }
        }
    }

    /// Asks other nodes for copies of new jobs, each node for copies of all.
    fn send_together(&mut self, jobs: &[JobIndex], out: &mut Effects) {
        let (first, others) = jobs.split_first().expect("a batch has a job");
        let job = &self.jobs[*first];
        let wanted = u32::from(job.replicate).saturating_sub(job.holders.len());
        let candidates = self.candidates(Replication::Sync);
        let chosen = match self.needs_able_holders(*first) {
            true => self.choose_holders(*first, candidates, wanted),
            false => self.choose(candidates, wanted),
        };
        for index in jobs {
            let job = &mut self.jobs[*index];
            job.holders = job.holders.union(chosen);
        }
        let receivers = chosen.intersection(self.takers_of(*first));
        if receivers.is_empty() {
            return;
        }
        let image = self.image_of(*first, self.delay_for_copies(*first), out);
        let siblings = out.add_siblings(others.iter().map(|index| {
            let job = &self.jobs[*index];
            (job.id, job.ctime, &job.body)
        }));
        for node in receivers.iter() {
            self.send(node, Outgoing::ReplJobs { image, siblings }, out);
        }
    }

    /// One of the jobs needs another try: so may the others.
    pub(super) fn hurry_batch(&mut self, number: u64) {
        let Some(batch) = self.batches.by_number.get(&number) else { return };
        for index in batch.jobs.clone() {
            if self.jobs[index].requeue_at.is_never() {
                self.set_due(index, Due::Attempt(self.now));
            }
        }
    }

    /// One of the jobs has its copies. It waits for the others.
    pub(super) fn part_has_copies(&mut self, number: u64, index: JobIndex, out: &mut Effects) {
        let waiting = self.batches.by_number[&number].waiting;
        self.pending.insert(index, waiting);
        self.set_due(index, Due::Attempt(self.now + LOOK_AGAIN));
        self.look_at_batch(number, out);
    }

    /// If all jobs have their copies, they exist from now on.
    fn look_at_batch(&mut self, number: u64, out: &mut Effects) {
        let Some(batch) = self.batches.by_number.get(&number) else { return };
        let is_late = batch.waiting.deadline <= self.now;
        let is_ready = |index: &JobIndex| {
            let is_enough = is_late && self.jobs[*index].confirmed.len() >= batch.waiting.fewest;
            (is_enough || self.has_copies(*index)) && !self.lacks_place(*index)
        };
        let ready =
            batch.ready + batch.jobs[batch.ready..].iter().take_while(|index| is_ready(index)).count();
        if ready == batch.jobs.len() {
            self.batch_exists(number, out);
        } else if let Some(batch) = self.batches.by_number.get_mut(&number) {
            batch.ready = ready;
        }
    }

    fn batch_exists(&mut self, number: u64, out: &mut Effects) {
        let Some(Batch { client, jobs, .. }) = self.batches.by_number.remove(&number) else { return };
        if self.replication_of(jobs[0]) == Replication::OnDisk {
            self.hold_replies(Hold::Disk);
        }
        let ids = jobs.iter().map(|index| self.jobs[*index].id).collect();
        for index in jobs {
            self.end_waiting(index);
            self.set_free(index, out);
        }
        out.reply(client, Reply::JobIds(ids));
    }

    /// Somebody has worked on a job whose copies are not confirmed here: it exists, and so do those that were added with it.
    pub(super) fn exists_already(&mut self, index: JobIndex, out: &mut Effects) {
        match self.pending.batch_of(index) {
            Some(number) => self.batch_exists(number, out),
            None => self.replicated(index, out),
        }
    }

    /// One of the jobs will not come into being: none will.
    pub(super) fn refuse_batch(&mut self, number: u64, why: Refusal, out: &mut Effects) {
        if let Some(client) = self.abandon_batch(number, out) {
            out.reply(client, Reply::Refused(why));
        }
    }

    /// Gives the jobs up, and says who waited for them.
    pub(super) fn abandon_batch(&mut self, number: u64, out: &mut Effects) -> Option<ClientId> {
        let Batch { client, jobs, .. } = self.batches.by_number.remove(&number)?;
        for index in jobs {
            // The one that brought the others down is seen to by whoever gave it up.
            if self.pending.is_waited_for(index) {
                self.abandon(index, out);
            }
        }
        Some(client)
    }

    /// GOTJOBS: a node keeps copies of these jobs, which it got together.
    pub(super) fn got_jobs(&mut self, sender: NodeIndex, jobs: &[JobId], out: &mut Effects) {
        let first = jobs.first().and_then(|id| self.jobs.find(id));
        let batch = first.and_then(|index| self.pending.batch_of(index));
        let whole = batch.and_then(|number| {
            let batch = self.batches.by_number.get(&number)?;
            (batch.jobs.len() == jobs.len()).then(|| (number, batch.jobs.clone()))
        });
        let Some((number, members)) = whole.filter(|(_, members)| !self.jobs[members[0]].waits_for_disks())
        else {
            return jobs.iter().for_each(|id| self.got_job(sender, *id, out));
        };
        for index in members {
            let job = &mut self.jobs[index];
            job.holders.insert(sender);
            job.confirmed.insert(sender);
        }
        self.look_at_batch(number, out);
    }

    /// REPLJOBS: another node wants copies of jobs that were added together.
    pub(super) fn repl_jobs(
        &mut self,
        sender: NodeIndex,
        first: &JobImage<'_>,
        others: &[Sibling<'_>],
        out: &mut Effects,
    ) {
        let name = self.queues.find(&first.queue);
        if !self.takes_copies(first, name) {
            return;
        }
        let purged = self.is_image_purged(first, name);
        let name = self.queues.intern(&first.queue);
        // The name must go again if none of the jobs is kept.
        self.queues.retain(name);
        let holders = self.rows_of(&first.nodes);
        let mut kept = Vec::with_capacity(others.len() + 1);
        let first_body = Sibling { id: first.id, ctime: first.ctime, body: first.body.clone() };
        for job in std::iter::once(&first_body).chain(others) {
            let is_new =
                self.jobs.find(&job.id).is_none() && !self.recently_removed.contains(&job.id, self.now);
            if is_new && !purged {
                self.keep_copy_of(job.image(first), Some(name), holders);
                kept.push(job.id);
            } else {
                self.repl_job(sender, job.image(first), Confirm::Kept, out);
            }
        }
        self.queues.release(name);
        if !kept.is_empty() {
            self.hold_replies(Hold::Policy);
            self.send(sender, Outgoing::Other(Box::new(Message::GotJobs { jobs: kept })), out);
        }
    }
}
