//! Copies on other nodes: REPLJOB and GOTJOB until there are as many as were asked for, further nodes when some stay
//! silent, and giving up (docs/internals/protocol/jobs.md, "Adding a job with copies").
//!
//! While a client waits for the copies of its job, the job is in state `WaitReplication`, and its requeue time is
//! when more is done about it: there is one clock per job.

use super::ends::collect;
use super::ownership::{self, transfer};
use super::pending::{Then, Waiting};
use super::placement::{self, DISK_FEATURES};
use super::replica_sender::{Demand, Resend, replication_of, send_replicas};
use super::{Replicator, create, offers, repair};
use crate::bus::internal::Message;
use crate::engine::api::{Effects, Hold, JobState, Outgoing, Refusal, Replication};
use crate::engine::local::Local;
use crate::engine::runtime::{Event, JobIndex, WaitsFor};
use crate::engine::store::{Draft, Due, JobFlags, Phase, Store};
use crate::types::{ExpBackoff, JobId, Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// RC1 checks timeouts on a tick of this length, so its clients got away with shorter ones.
const MIN_PRODUCER_TIMEOUT: Millis = Millis(100);

/// How long after the last try more nodes are asked, or the silent ones again.
const ATTEMPT_INTERVAL: Millis = Millis(50);
/// Longest time between two tries when there are no more nodes to ask. What a node that is up has not confirmed by
/// then it has refused, and its reason takes time to pass.
const MAX_ATTEMPT_INTERVAL: Millis = Millis(800);

/// How long a node that keeps no copies tries to place a job whose producer does not wait.
const ASYNC_PLACEMENT_TIMEOUT: Millis = Millis(1000);

/// How long a job of ADDJOB without REPLICATE waits for a node that does not answer. Then fewer copies are enough.
const REPLICA_TIMEOUT: Millis = Millis(1000);

/// What a node that is asked to keep a copy is to tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Confirm {
    /// Nothing.
    No,
    /// That it keeps it.
    Kept,
    /// That it has it on its disk.
    OnDisk,
}

impl Replicator {
    /// The client waits until the job, which is new in the table, has its copies: `fewest` if there are no nodes for more.
    pub(super) fn wait_for_replicas(
        &mut self,
        local: &mut Local,
        index: JobIndex,
        waiting: Waiting,
        replication: Replication,
        out: &mut Effects,
    ) {
        if replication == Replication::OnDisk {
            local.store.jobs.marks(index).flags_mut().insert(JobFlags::ON_DISK);
        }
        self.begin_replication(local, index, waiting, out);
    }

    /// Finds other nodes for a job that was added without waiting to a node that keeps no copies. The job stays here
    /// until they have confirmed, and for good if nobody takes it: its producer has the ID already.
    pub(super) fn place_elsewhere(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        let possible = if local.nodes.is_leaving() { local.nodes.members().len().max(1) } else { u32::MAX };
        let (deadline, fewest) = (
            local.store.now + ASYNC_PLACEMENT_TIMEOUT,
            possible.min(local.store.jobs[index].replicate().into()),
        );
        let waiting = Waiting {
            then: Then::Nothing,
            deadline,
            fewest,
            settles_at: deadline,
            full: NodeSet::EMPTY,
            reserves_capacity: true,
        };
        self.begin_replication(local, index, waiting, out);
    }

    pub(super) fn begin_replication(
        &mut self,
        local: &mut Local,
        index: JobIndex,
        waiting: Waiting,
        out: &mut Effects,
    ) {
        local.store.await_replicas(index);
        self.pending.insert(index, &local.store.jobs[index], waiting);
        if let Then::Reply(client) = waiting.then {
            local.rt.blocked.insert(client, WaitsFor::Replicas(index));
        }
        if local.store.jobs.lacks_sequence_number(index) {
            return self.wait_for_sequence_number(local, index, waiting);
        }
        let job = &local.store.jobs[index];
        let wanted = u32::from(job.replicate()).saturating_sub(job.holders().len());
        // The holders of the job from which this one follows are the first to be asked.
        let resend = if job.is_shared() { Resend::Unconfirmed } else { Resend::No };
        if resend == Resend::No && !placement::needs_able_holders(&local.store, index) {
            self.offer_by_replica(local, index);
        }
        let needed = needed_replicas(local, index, waiting, local.store.jobs[index].holders());
        send_replicas(local, index, Demand { wanted, needed }, resend, NodeSet::EMPTY, out);
        if self.has_enough_replicas(local, index) {
            self.replicated(local, index, out);
        } else {
            plan_next_try(local, index, waiting);
        }
    }

    /// The job waits for copies no longer: who is to hear of it.
    pub(super) fn end_waiting(&mut self, local: &mut Local, index: JobIndex) -> Then {
        offers::settle_offer(&mut local.store, index);
        let then = self.pending.remove(index, &local.store.jobs[index]);
        if let Then::Reply(client) = then {
            local.rt.blocked.remove(client);
        }
        then
    }

    /// Whether a job that waits for copies has as many as its producer asked for, or all that can be made now, if that
    /// is enough for the producer.
    pub(super) fn has_enough_replicas(&self, local: &Local, index: JobIndex) -> bool {
        let job = &local.store.jobs[index];
        let copies = job.replicas().confirmed().len();
        if copies >= u32::from(job.replicate()) {
            return true;
        }
        let silent = placement::candidates(local, replication_of(&local.store, index))
            .without(job.replicas().confirmed().union(not_awaited(local, index)));
        // In the usual way others are about to confirm, and the producer's wishes need not be looked up.
        if !silent.is_empty() && job.flags.tries() <= 1 {
            return false;
        }
        let waiting = self.pending.of(index);

        copies >= waiting.fewest
            && (waiting.full.contains_all(silent) || waiting.settles_at <= local.store.now)
    }

    /// A node has no room for a job that waits for copies. Only a job that may settle for fewer does without it.
    pub(super) fn on_replica_refused(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        index: JobIndex,
        out: &mut Effects,
    ) {
        let waiting = self.pending.of(index);
        if local.store.jobs.lacks_sequence_number(index) {
            return;
        }
        if let Then::Batch(number) = waiting.then {
            self.batch_refused_by(number, sender);
        }
        let full = waiting.full.union(NodeSet::only(sender));
        self.pending.insert(index, &local.store.jobs[index], Waiting { full, ..waiting });
        let mut job = local.store.jobs.marks(index);
        let tries = job.flags.tries().max(2);
        job.flags_mut().set_tries(tries);
        if self.has_enough_replicas(local, index) {
            self.replicated(local, index, out);
        }
    }

    /// A node can be talked to again: jobs that wait for copies may get them there.
    pub(super) fn retry_replication_now(&mut self, store: &mut Store) {
        for index in self.pending.jobs() {
            let mut job = store.jobs.marks(index);
            job.flags_mut().set_tries(1);
            store.set_due(index, Due::Attempt(store.now));
        }
    }

    /// Copies for a job whose producer does not wait.
    pub(super) fn replicate_in_background(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        let wanted = u32::from(local.store.jobs[index].replicate())
            .saturating_sub(local.store.jobs[index].holders().len());
        send_replicas(
            local,
            index,
            Demand { wanted, needed: wanted.min(1) },
            Resend::No,
            NodeSet::EMPTY,
            out,
        );
        self.verify_replicas_later(local, index);
    }

    /// The time of a job whose client waits has come: more nodes, or the end.
    pub(crate) fn continue_replication(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        if local.store.jobs[index].requeue_at() > local.store.now {
            return;
        }
        let waiting = self.pending.of(index);
        if local.store.jobs.lacks_sequence_number(index) {
            return self.continue_waiting_for_sequence_number(local, index, waiting, out);
        }
        if let Then::Batch(batch) = waiting.then {
            self.hurry_batch(local, batch);
        }
        keep_after_all(local, index, waiting, out);
        note_slow_holders(local, index, waiting);

        let is_late = waiting.deadline <= local.store.now;
        let is_enough = waiting.then == Then::Nothing
            || local.store.jobs[index].replicas().confirmed().len() >= waiting.fewest;
        if is_late && is_enough || self.has_enough_replicas(local, index) {
            return self.replicated(local, index, out);
        }
        if is_late && let Then::HasKey(key) = waiting.then {
            local.store.emit(Event::KeyedJobLate { key, job: local.store.jobs[index].id });
            return self.replicated(local, index, out);
        }
        if is_late {
            return self.fail_replication(local, index, Refusal::NotReplicated, out);
        }
        let missing = u32::from(local.store.jobs[index].replicate())
            .saturating_sub(local.store.jobs[index].holders().len());
        let needed = needed_replicas(local, index, waiting, local.store.jobs[index].replicas().confirmed());
        send_replicas(
            local,
            index,
            Demand { wanted: missing.max(1), needed },
            Resend::Unconfirmed,
            NodeSet::EMPTY,
            out,
        );
        plan_next_try(local, index, waiting);
    }

    /// The job will not come into being: its client is told, and those who may have a copy.
    pub(crate) fn fail_replication(
        &mut self,
        local: &mut Local,
        index: JobIndex,
        why: Refusal,
        out: &mut Effects,
    ) {
        let then = self.end_waiting(local, index);
        self.not_created(local, then, why, out);
        collect::delete_everywhere(local, index, out);
    }

    /// The client that waits for copies has gone: nobody learns the job's ID.
    pub(crate) fn abandon(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        self.end_waiting(local, index);
        collect::delete_everywhere(local, index, out);
    }

    /// GOTJOB: a node keeps a copy.
    pub(crate) fn got_job(&mut self, local: &mut Local, sender: NodeIndex, id: JobId, out: &mut Effects) {
        let Some(index) = local.store.jobs.find(&id) else {
            return answer_late_holder(local, sender, id, out);
        };
        let job = &local.store.jobs[index];
        let phase = job.phase;
        if phase == Phase::Ended {
            return collect::send_end_to(local, sender, index, out);
        }
        if job.waits_for_disks() && !local.nodes.members_with(DISK_FEATURES).contains(sender) {
            return local.store.add_holders(index, NodeSet::only(sender));
        }
        local.store.confirm_replicas(index, NodeSet::only(sender));
        if phase == Phase::Replicating {
            if self.has_enough_replicas(local, index) {
                self.replicated(local, index, out);
            }
        } else if transfer::awaits_reservation(&local.store, index) {
            transfer::hand_over(local, index, sender, out);
        } else if local.nodes.is_leaving() {
            self.on_replicated_elsewhere(local, index, out);
        }
    }

    /// There are as many copies as were asked for: the job exists from now on. It may be gone afterwards, if this
    /// node keeps none.
    pub(crate) fn replicated(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        if replication_of(&local.store, index) == Replication::OnDisk {
            if !local.store.journal.has_file() {
                return self.fail_replication(local, index, Refusal::NoFile, out);
            }
            local.store.journal.hold_replies(Hold::Disk);
        }
        let then = self.end_waiting(local, index);
        if let Then::Batch(batch) = then {
            return self.on_part_replicated(local, batch, index, out);
        }
        let id = local.store.jobs[index].id;
        self.finish_replication(local, index, out);
        create::created(local, then, id, out);
    }

    /// The job can be delivered: here, or, if this node keeps no copy, elsewhere.
    #[inline]
    pub(super) fn finish_replication(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        let keeps = local.store.jobs[index].holders().contains(NodeIndex::MYSELF);
        if !keeps {
            if self.hand_on_new(local, index, out) {
                return;
            }
            // If nobody can take it, it is better here than nowhere.
            become_holder(local, index, out);
        }
        self.activate_new_job(local, index);
    }

    /// HOLDERS: these nodes may hold the job too. No nodes: the sender does not know the job.
    pub(crate) fn holders_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        id: JobId,
        nodes: &[NodeId],
        out: &mut Effects,
    ) {
        match local.store.jobs.find(&id) {
            Some(index) if nodes.is_empty() && self.owner_has_deleted(local, sender, index) => {}
            _ if nodes.is_empty() => self.lack_message(local, sender, id, out),
            Some(index) => {
                learn_holders(local, index, nodes, out);
                repair::check_replicas(local, index);
            }
            None => ownership::disown(local, sender, id, out),
        }
    }
}

/// A replica has arrived after this node gave the job away, or restarted without it. Its holder must not rely on this node, and
/// does not know who got the job since.
#[cold]
fn answer_late_holder(local: &mut Local, holder: NodeIndex, id: JobId, out: &mut Effects) {
    if !local.nodes.current().contains(holder) || !id.is_at_least_once() || local.store.has_ended(&id) {
        return collect::answer_for_removed_job(local, holder, id, out);
    }
    let members = local.nodes.members().union(NodeSet::only(NodeIndex::MYSELF));
    let nodes: Vec<NodeId> = members.iter().map(|node| local.nodes.id(node)).collect();
    local.nodes.send(
        holder,
        Outgoing::Other(Box::new(Message::Holders { job: id, nodes: nodes.into() })),
        out,
    );
    ownership::disown(local, holder, id, out);
}

/// What is known of a job made from this draft while it waits for its replicas.
#[inline(always)]
pub(super) fn wait_terms(store: &Store, then: Then, draft: &Draft) -> Waiting {
    let settles_at = store.now + REPLICA_TIMEOUT;
    let (deadline, fewest) = (replication_deadline(store, draft.timeout), u32::from(draft.replicate_min));
    Waiting {
        then,
        deadline,
        fewest,
        settles_at,
        full: NodeSet::EMPTY,
        reserves_capacity: draft.reserves_capacity,
    }
}

/// When a producer with this timeout gets NOREPL; never for 0.
pub(crate) fn replication_deadline(store: &Store, timeout: Millis) -> UnixMillis {
    if timeout == Millis(0) { UnixMillis::NEVER } else { store.now + timeout.max(MIN_PRODUCER_TIMEOUT) }
}

/// How many replicas a job needs beside those at these nodes before its producer can be answered.
#[inline]
fn needed_replicas(local: &Local, index: JobIndex, waiting: Waiting, counted: NodeSet) -> u32 {
    let job = &local.store.jobs[index];
    let fewest = if job.waits_for_disks() { job.replicate().into() } else { waiting.fewest };
    fewest.saturating_sub(counted.len())
}

/// The nodes that a job does not wait for if it may do with fewer replicas. A job with SYNC waits for all.
#[inline]
fn not_awaited(local: &Local, index: JobIndex) -> NodeSet {
    if local.store.jobs[index].waits_for_disks() {
        NodeSet::EMPTY
    } else {
        local.nodes.avoided().union(local.nodes.full())
    }
}

/// Tells the cluster which holders have let a job wait in vain, so that the next jobs do not wait for them.
fn note_slow_holders(local: &mut Local, index: JobIndex, waiting: Waiting) {
    /// After fewer attempts the job has spent its time on something else, such as its place in its group.
    const MIN_ATTEMPTS: u8 = 4;
    let (job, now) = (&local.store.jobs[index], local.store.now);
    let is_over = waiting.settles_at.min(waiting.deadline) <= now;
    if is_over && job.flags.tries() >= MIN_ATTEMPTS && !job.waits_for_disks() {
        let slow = job.holders().without(job.replicas().confirmed()).without(waiting.full);
        local.nodes.note_unconfirmed(slow, waiting.settles_at - REPLICA_TIMEOUT, now);
    }
}

pub(super) fn plan_next_try(local: &mut Local, index: JobIndex, waiting: Waiting) {
    let candidates = placement::candidates(local, replication_of(&local.store, index));
    let mut job = local.store.jobs.marks(index);
    let tries = job.flags.tries();
    job.flags_mut().set_tries(tries + 1);
    let candidates = candidates.without(job.holders());
    let pause = if candidates.is_empty() {
        ExpBackoff::new(ATTEMPT_INTERVAL, MAX_ATTEMPT_INTERVAL).delay(tries)
    } else {
        ATTEMPT_INTERVAL
    };
    let settles_at = Some(waiting.settles_at).filter(|at| *at > local.store.now);
    let at = (local.store.now + pause).min(waiting.deadline).min(settles_at.unwrap_or(waiting.deadline));
    local.store.set_due(index, Due::Attempt(at));
}

/// Only jobs that follow from others, as status checks do, wait for their copies without a deadline and without a client.
/// A node that was leaving, or short of memory, when it made such a job keeps no copy. It keeps one after all when that is
/// over, or if there is no other node: else the job would wait for ever.
fn keep_after_all(local: &mut Local, index: JobIndex, waiting: Waiting, out: &mut Effects) {
    let job = &local.store.jobs[index];
    let may_wait_for_ever = waiting.deadline.is_never() && !matches!(waiting.then, Then::Reply(_));
    if !may_wait_for_ever || job.holders().contains(NodeIndex::MYSELF) {
        return;
    }
    if local.nodes.reachable().is_empty() || !create::keeps_no_replica(local, u16::from(job.replicate())) {
        become_holder(local, index, out);
    }
}

/// This node keeps a new job whose replicas do not list it. Their holders must learn that, or the job's end would miss this node.
#[cold]
fn become_holder(local: &mut Local, index: JobIndex, out: &mut Effects) {
    let job = &local.store.jobs[index];
    if !job.is_at_most_once() {
        let message = Message::Holders { job: job.id, nodes: vec![local.nodes.me()].into() };
        local.nodes.send_if_supported(job.holders(), &message, out);
    }
    local.store.confirm_replicas(index, NodeSet::only(NodeIndex::MYSELF));
}

/// Drops a replica of a job that lives on elsewhere. The other holders must not count on it, nor take this node for the owner.
pub(super) fn give_up_replica(local: &mut Local, index: JobIndex, out: &mut Effects) {
    let (id, holders) = (local.store.jobs[index].id, local.store.jobs[index].holders());
    local.store.drop_record(index);
    for node in holders.intersection(local.nodes.extended()).iter() {
        ownership::disown(local, node, id, out);
    }
}

/// A job that is known here may be held by these nodes too.
pub(crate) fn learn_holders(local: &mut Local, index: JobIndex, nodes: &[NodeId], out: &mut Effects) {
    let news = local.rows_of(nodes).without(local.store.jobs[index].holders());
    if news.is_empty() {
        return;
    }
    match local.store.jobs[index].state() {
        // A replica counts for the owner only on its holder's word.
        JobState::WaitReplication => local.store.add_holders(index, news),
        JobState::Active | JobState::Queued if local.store.jobs[index].is_owned() => {
            local.store.add_holders(index, news);
            local.store.confirm_replicas(index, news.intersection(local.nodes.legacy()));
        }
        JobState::Active | JobState::Queued => local.store.confirm_replicas(index, news),
        // They have not confirmed the acknowledgement.
        JobState::Acked => {
            local.store.add_holders(index, news.union(NodeSet::only(NodeIndex::MYSELF)));
            collect::ask(local, index, news, out);
        }
    }
}
