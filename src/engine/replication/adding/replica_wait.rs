//! Makes a new job wait until other nodes have confirmed its replicas (docs/internals/protocol/jobs.md, "Adding a job").
//!
//! This node sends REPLJOB, and each receiver answers GOTJOB (`holders.rs`). While too few have answered in the time
//! that their links need (`patience.rs`), each attempt asks one more node. The wait ends in
//! [`Replicator::on_replicated`], in [`Replicator::fail_replication`], or in [`Replicator::abandon`] if the producer
//! has gone.
//!
//! # When an add is confirmed
//!
//! A job has a *requested* number of replicas and a *minimum*, which is lower only if ADDJOB has no REPLICATE. An
//! *awaited* node could store a replica, has neither confirmed nor refused one, and is not known to be slow or full.
//! The first row that applies decides:
//!
//! | Row | Confirmed replicas | Condition | The add |
//! | --- | --- | --- | --- |
//! | 1 | as requested | only one is requested, or they span zones, or no other zone is awaited | is confirmed |
//! | 2 | at least the minimum | no node is awaited, or [`REPLICA_TIMEOUT`] has passed | is confirmed |
//! | 3 | any | the producer's timeout has not passed | waits |
//! | 4 | at least the minimum | | is confirmed |
//! | 5 | fewer | | gets NOREPL |
//!
//! For example, a job in a cluster of three requests three replicas and has a minimum of two. One peer confirms, and
//! the other stays silent. The add is confirmed when that peer refuses or is found to be slow, and after a second at
//! the latest.
//!
//! A job has *enough* replicas in rows 1 and 2, which [`Replicator::has_enough_replicas`] checks at each answer. The
//! job's timer also checks the other rows, in `rules::next_step`, which has the exceptions to row 5. A confirmed job
//! may still wait for the earlier jobs of its connection (`pipelines.rs`).
//!
//! # State
//!
//! A waiting job is in `Phase::Replicating`, and `pending.rs` has the terms of its wait. A job has only one timer, so
//! its requeue time holds the time of the next attempt.
//!
//! A job's holders are the nodes that were asked for a replica, and usually this node. Its *requester* is whoever must
//! learn the result: a client, a batch or the lookup of a deduplication key.

mod rules;

use super::holders::become_holder;
use super::pending::{ReplicaWait, Requester};
use super::replica_sender::{Demand, Resend, replication_of, send_replicas};
use super::{create, patience, placement};
use crate::engine::api::{ClientId, Effects, Hold, Refusal, Replication};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::replication::add_variants::offers;
use crate::engine::replication::ends::collect;
use crate::engine::runtime::{Event, JobIndex, WaitsFor};
use crate::engine::store::derived::is_resend_key;
use crate::engine::store::{Draft, Due, JobFlags, Phase, Store};
use crate::engine::timeouts::{MIN_PRODUCER_TIMEOUT, REPLICA_TIMEOUT};
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};
use rules::{NextStep, WaitStatus};

/// How long a node that keeps no replica looks for other holders of an ASYNC job.
const ASYNC_PLACEMENT_TIMEOUT: Millis = Millis(1000);

impl Replicator {
    /// Starts the wait of a job that was just inserted, and whose producer waits for its replicas. The job keeps its
    /// order with the other jobs of the connection of `pipeline_of`.
    pub(in crate::engine::replication) fn wait_for_replicas(
        &mut self,
        local: &mut Local,
        index: JobIndex,
        wait: ReplicaWait,
        replication: Replication,
        pipeline_of: Option<ClientId>,
        out: &mut Effects,
    ) {
        debug_assert_ne!(replication, Replication::Async);
        if replication == Replication::OnDisk {
            local.store.jobs.marks(index).flags_mut().insert(JobFlags::ON_DISK);
        }
        if let Some(client) = pipeline_of {
            self.pipelines.push(&local.store, index, client, wait.min_replicas);
        }
        self.begin_replication(local, index, wait, out);
    }

    /// Finds other holders for an ASYNC job that this node is not to keep. The job stays here until they have
    /// confirmed. If none does, it stays permanently, because its producer already has the ID.
    pub(super) fn place_elsewhere(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        debug_assert!(!local.store.jobs[index].holders().contains(NodeIndex::MYSELF));
        // A leaving node can get no more replicas than there are other members.
        let possible = if local.nodes.is_leaving() { local.nodes.members().len().max(1) } else { u32::MAX };
        let (deadline, min_replicas) = (
            local.store.now + ASYNC_PLACEMENT_TIMEOUT,
            possible.min(local.store.jobs[index].replicate().into()),
        );
        let wait = ReplicaWait {
            requester: Requester::Nobody,
            deadline,
            min_replicas,
            min_suffices_at: deadline,
            asked_at: Some(local.store.now),
            sending: patience::time_to_send(local.store.jobs[index].body().len()),
            refused_by: NodeSet::EMPTY,
            reserves_capacity: true,
            asks_all: false,
        };
        if !local.store.jobs[index].is_at_most_once() {
            self.shortage_scan.check_later(&mut local.store, index);
        }
        self.begin_replication(local, index, wait, out);
    }

    /// Registers a job's wait and sends its first replicas. A job of an ordered group first waits for its sequence
    /// number, and then comes here again.
    pub(in crate::engine::replication) fn begin_replication(
        &mut self,
        local: &mut Local,
        index: JobIndex,
        wait: ReplicaWait,
        out: &mut Effects,
    ) {
        debug_assert_ne!(local.store.jobs[index].phase, Phase::Ended);
        local.store.await_replicas(index);
        self.pending.insert(&mut local.store, index, wait);
        if let Requester::Client(client) = wait.requester {
            local.rt.blocked.insert(client, WaitsFor::Replicas(index));
        }
        if local.store.jobs.lacks_sequence_number(index) {
            return self.wait_for_sequence_number(local, index, wait);
        }
        let job = &local.store.jobs[index];
        let replicas = if wait.asks_all { local.nodes.members().len() + 1 } else { job.replicate().into() };
        let wanted = replicas.saturating_sub(job.holders().len());
        // A job that derives from another job inherits that job's holders, which are asked first.
        let resend = if job.is_shared() { Resend::Unconfirmed } else { Resend::No };
        let needed = needed_replicas(local, index, wait, local.store.jobs[index].holders());
        send_replicas(local, index, Demand { wanted, needed }, resend, NodeSet::EMPTY, out);
        if resend == Resend::No && local.coordinators.can_ask(&local.nodes) {
            offers::promise(local, index);
        }
        if self.has_enough_replicas(local, index) {
            self.activate_in_order(local, index, out);
        } else {
            schedule_next_attempt(local, index, wait);
        }
    }

    /// Unregisters a job's wait. Returns who must be notified of the result.
    pub(in crate::engine::replication) fn end_wait(
        &mut self,
        local: &mut Local,
        index: JobIndex,
    ) -> Requester {
        offers::settle_promise(&mut local.store, index);
        self.pipelines.remove(&mut local.store, index);
        let requester = self.pending.remove(&mut local.store, index);
        if let Requester::Client(client) = requester {
            local.rt.blocked.remove(client);
        }
        requester
    }

    /// Whether a waiting job has all replicas that are worth waiting for: rows 1 and 2 of the table in the module
    /// documentation.
    pub(in crate::engine::replication) fn has_enough_replicas(&self, local: &Local, index: JobIndex) -> bool {
        let job = &local.store.jobs[index];
        let confirmed = job.replicas().confirmed().len();
        // Row 1.
        if confirmed >= u32::from(job.replicate()) {
            return !local.nodes.has_zones() || !self.awaits_second_zone(local, index);
        }
        let silent = placement::candidates(local, replication_of(&local.store, index))
            .without(job.replicas().confirmed().union(not_awaited(local, index)));
        // Fast path: row 2 cannot apply yet, so the wait need not be looked up.
        if !silent.is_empty()
            && job.is_in_first_attempt()
            && local.store.now < job.ctime.millis() + REPLICA_TIMEOUT
        {
            return false;
        }
        // Row 2.
        rules::accepts_fewer(&self.pending.of(index), confirmed, silent, local.store.now)
    }

    /// Whether a job with the requested replicas misses row 1, because they are all in one zone, and also row 2,
    /// because a node of another zone is still worth waiting for.
    #[inline(never)]
    fn awaits_second_zone(&self, local: &Local, index: JobIndex) -> bool {
        let job = &local.store.jobs[index];
        let awaited = placement::candidates(local, replication_of(&local.store, index))
            .without(local.nodes.unawaited_targets());
        let (confirmed, now) = (job.replicas().confirmed(), local.store.now);
        let elsewhere = local.nodes.outside_only_zone(confirmed, awaited);
        job.replicate() > 1
            && !elsewhere.is_empty()
            && !rules::accepts_fewer(&self.pending.of(index), confirmed.len(), elsewhere, now)
    }

    /// Records that a node has no capacity for a waiting job. A job that has its minimum of replicas stops waiting for
    /// that node.
    pub(in crate::engine::replication) fn on_replica_refused(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        index: JobIndex,
        out: &mut Effects,
    ) {
        debug_assert_eq!(local.store.jobs[index].phase, Phase::Replicating);
        let wait = self.pending.of(index);
        if local.store.jobs.lacks_sequence_number(index) {
            return;
        }
        if let Requester::Batch(number) = wait.requester {
            self.batch_refused_by(number, sender);
        }
        let refused_by = wait.refused_by.union(NodeSet::only(sender));
        self.pending.insert(&mut local.store, index, ReplicaWait { refused_by, ..wait });
        local.store.jobs.marks(index).end_first_attempt();
        if self.has_enough_replicas(local, index) {
            self.activate_in_order(local, index, out);
        }
    }

    /// Makes all waiting jobs try again at once, because a node has become reachable.
    pub(in crate::engine::replication) fn retry_replication_now(&mut self, store: &mut Store) {
        for index in self.pending.jobs() {
            self.pending.insert(store, index, ReplicaWait { asked_at: None, ..self.pending.of(index) });
            let mut job = store.jobs.marks(index);
            job.set_replication_attempts(1);
            store.set_due(index, Due::Attempt(store.now));
        }
    }

    /// Sends the replicas of an active job whose producer does not wait. Repair checks them later.
    pub(super) fn replicate_in_background(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        let demand = Demand::in_background(local, index);
        send_replicas(local, index, demand, Resend::No, NodeSet::EMPTY, out);
        let bytes = placement::replica_bytes(&local.store, index);
        local.nodes.note_background_replica(local.store.jobs[index].holders(), bytes, local.store.now);
        self.verify_replicas_later(local, index);
    }

    /// Handles the timer of a waiting job: asks more nodes, or ends the wait.
    pub(crate) fn continue_replication(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        debug_assert_eq!(local.store.jobs[index].phase, Phase::Replicating);
        if local.store.jobs[index].requeue_at() > local.store.now {
            return;
        }
        let wait = self.pending.of(index);
        if local.store.jobs.lacks_sequence_number(index) {
            return self.continue_waiting_for_sequence_number(local, index, wait, out);
        }
        let is_tentative = local.store.jobs[index].is_tentative();
        if is_tentative && wait.requester == Requester::Nobody {
            return self.retry_without_producer(local, index, out);
        }
        self.confirmations.find_overdue(local, index, wait.refused_by, out);
        let is_hopeless = is_hopeless(local, index, wait);
        if !is_hopeless && let Some(until) = self.patient_until(local, index, wait) {
            return continue_at(local, index, wait, until);
        }
        if let Requester::Batch(batch) = wait.requester {
            self.retry_batch_now(local, batch);
        }
        keep_replica_if_stuck(local, index, wait, out);

        let status = WaitStatus {
            requester: wait.requester,
            is_past_deadline: wait.deadline <= local.store.now || is_hopeless,
            has_min_replicas: local.store.jobs[index].replicas().confirmed().len() >= wait.min_replicas,
            has_enough_replicas: self.has_enough_replicas(local, index),
        };
        match rules::next_step(status) {
            NextStep::Activate => self.activate_in_order(local, index, out),
            NextStep::Keep(key) => {
                local.store.emit(Event::KeyedJobLate { key, job: local.store.jobs[index].id });
                if is_tentative {
                    self.wait_without_producer(local, index, out);
                } else {
                    self.on_replicated(local, index, out);
                }
            }
            NextStep::Fail => self.fail_replication(local, index, Refusal::NotReplicated, out),
            NextStep::AskAgain => {
                let asked = ReplicaWait { asked_at: Some(local.store.now), ..wait };
                self.pending.insert(&mut local.store, index, asked);
                ask_again(local, index, wait, out)
            }
        }
    }

    /// Returns until when a job keeps waiting without another attempt, because the nodes that it has asked would
    /// suffice, and their links are still busy with it.
    fn patient_until(&self, local: &Local, index: JobIndex, wait: ReplicaWait) -> Option<UnixMillis> {
        let (job, now) = (&local.store.jobs[index], local.store.now);
        let holders = job.holders().without(wait.refused_by);
        let silent = holders.without(job.replicas().confirmed()).without(NodeSet::only(NodeIndex::MYSELF));
        let is_needed = job.replicas().confirmed().len() < wait.min_replicas;
        let awaited = if is_needed { silent } else { silent.without(not_awaited(local, index)) };
        let unasked =
            placement::candidates(local, replication_of(&local.store, index)).without(job.holders());
        let can_ask_more = holders.len() < job.replicate().into()
            && !unasked.without(local.nodes.avoided_targets()).is_empty();
        if can_ask_more || holders.len() < wait.min_replicas || self.has_enough_replicas(local, index) {
            return None;
        }
        let until = self.confirmations.expected_until(local, job, awaited, wait.asked_at?, wait.sending)?;
        let min_suffices_at = Some(wait.min_suffices_at).filter(|at| *at > now || !is_needed);
        Some(until.min(wait.deadline).min(min_suffices_at.unwrap_or(wait.deadline)))
            .filter(|until| *until > now)
    }

    /// Fails a waiting job: notifies its requester, and deletes it here and on the nodes that may have a replica.
    pub(crate) fn fail_replication(
        &mut self,
        local: &mut Local,
        index: JobIndex,
        why: Refusal,
        out: &mut Effects,
    ) {
        debug_assert_eq!(local.store.jobs[index].phase, Phase::Replicating);
        let requester = self.end_wait(local, index);
        self.notify_not_created(local, requester, why, out);
        collect::delete_everywhere(local, index, out);
    }

    /// Deletes a waiting job without a reply, because its requester has gone and nobody will learn its ID.
    pub(crate) fn abandon(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        self.end_wait(local, index);
        collect::delete_everywhere(local, index, out);
    }

    /// Ends a job's wait successfully, and notifies its requester. If this node keeps no replica, `index` may be
    /// invalid afterwards.
    pub(crate) fn on_replicated(&mut self, local: &mut Local, index: JobIndex, out: &mut Effects) {
        debug_assert_eq!(local.store.jobs[index].phase, Phase::Replicating);
        if replication_of(&local.store, index) == Replication::OnDisk {
            // The AOF was turned off while the job waited.
            if !local.store.journal.has_file() {
                return self.fail_replication(local, index, Refusal::NoFile, out);
            }
            local.store.journal.hold_replies(Hold::Disk);
        }
        let requester = self.end_wait(local, index);
        if let Requester::Batch(batch) = requester {
            return self.on_part_replicated(local, batch, index, out);
        }
        let id = local.store.jobs[index].id;
        self.finish_replication(local, index, out);
        create::notify_created(local, requester, id, out);
    }

    /// Makes a job deliverable: here, or at another holder if this node keeps no replica.
    #[inline]
    pub(in crate::engine::replication) fn finish_replication(
        &mut self,
        local: &mut Local,
        index: JobIndex,
        out: &mut Effects,
    ) {
        let keeps = local.store.jobs[index].holders().contains(NodeIndex::MYSELF);
        if !keeps {
            if self.transfer_new_job(local, index, out) {
                return;
            }
            // No other holder can take the job, so this node keeps it rather than lose it.
            become_holder(local, index, out);
        }
        self.activate_new_job(local, index);
    }
}

/// Returns the terms on which a job made from `draft` waits for its replicas.
#[inline(always)]
pub(in crate::engine::replication) fn new_wait(
    store: &Store,
    requester: Requester,
    draft: &Draft,
) -> ReplicaWait {
    let min_suffices_at = store.now + REPLICA_TIMEOUT;
    let (deadline, min_replicas) =
        (replication_deadline(store, draft.timeout), u32::from(draft.replicate_min));
    ReplicaWait {
        requester,
        deadline,
        min_replicas,
        min_suffices_at,
        asked_at: Some(store.now),
        sending: patience::time_to_send(draft.body.view().len()),
        refused_by: NodeSet::EMPTY,
        reserves_capacity: draft.reserves_capacity,
        asks_all: false,
    }
}

/// Returns when a producer with this timeout gets NOREPL. A timeout of 0 means never.
pub(crate) fn replication_deadline(store: &Store, timeout: Millis) -> UnixMillis {
    if timeout == Millis(0) { UnixMillis::NEVER } else { store.now + timeout.max(MIN_PRODUCER_TIMEOUT) }
}

/// Whether a producer's wait ends before its timeout, because this node would refuse the job by now. The producer
/// can then try another node.
fn is_hopeless(local: &Local, index: JobIndex, wait: ReplicaWait) -> bool {
    let has_producer = match wait.requester {
        Requester::Client(_) => true,
        Requester::Batch(_) | Requester::KeyLookup(_) => !wait.deadline.is_never(),
        Requester::Nobody => false,
    };
    let is_resendable = || is_resend_key(local.store.jobs.extras_at(index));
    has_producer
        && (local.nodes.is_refused() || local.nodes.hears_fewer_than(wait.min_replicas) && is_resendable())
}

/// Asks at least one more node for a replica, repeats the unconfirmed requests, and schedules the next attempt.
fn ask_again(local: &mut Local, index: JobIndex, wait: ReplicaWait, out: &mut Effects) {
    let job = &local.store.jobs[index];
    let wanted = u32::from(job.replicate()).saturating_sub(job.holders().len()).max(1);
    let needed = needed_replicas(local, index, wait, job.replicas().confirmed());
    send_replicas(local, index, Demand { wanted, needed }, Resend::Unconfirmed, NodeSet::EMPTY, out);
    schedule_next_attempt(local, index, wait);
}

/// Returns how many replicas a job needs, besides those at `counted`, before its producer can be answered.
#[inline]
fn needed_replicas(local: &Local, index: JobIndex, wait: ReplicaWait, counted: NodeSet) -> u32 {
    let job = &local.store.jobs[index];
    // A job with SYNC also uses the nodes that are avoided as slow, unless they have stalled.
    let on_disk = || {
        let stalled = not_awaited(local, index).intersection(local.nodes.replica_targets());
        u32::from(job.replicate()).saturating_sub(stalled.len()).max(wait.min_replicas)
    };
    let min_replicas = if job.waits_for_disks() { on_disk() } else { wait.min_replicas };
    min_replicas.saturating_sub(counted.len())
}

/// Returns the nodes for which a job that has its minimum of replicas does not wait. A job with SYNC waits for a slow
/// disk, and so for every node that answers its pings.
#[inline]
fn not_awaited(local: &Local, index: JobIndex) -> NodeSet {
    let nodes = local.nodes.unawaited_targets();
    if local.store.jobs[index].waits_for_disks() {
        local.nodes.with_late_ping(nodes.intersection(local.nodes.members()), local.store.now)
    } else {
        nodes
    }
}

/// Sets the timer of a waiting job for `at`, or for when a holder that the job can do without becomes overdue.
fn continue_at(local: &mut Local, index: JobIndex, wait: ReplicaWait, at: UnixMillis) {
    let job = &local.store.jobs[index];
    let confirmed = job.replicas().confirmed();
    let first_overdue_at = || {
        let awaited = job.holders().without(confirmed).without(not_awaited(local, index));
        if job.waits_for_disks() {
            awaited
                .intersection(local.nodes.members())
                .iter()
                .filter_map(|node| local.nodes.ping_late_at(node))
                .min()
        } else {
            local.nodes.overdue_at(awaited)
        }
    };
    let overdue_at = (confirmed.len() >= wait.min_replicas)
        .then(first_overdue_at)
        .flatten()
        .filter(|overdue_at| *overdue_at > local.store.now);
    local.store.set_due(index, Due::Attempt(overdue_at.map_or(at, |overdue_at| overdue_at.min(at))));
}

/// Counts an attempt, and sets the job's timer for the next one.
pub(in crate::engine::replication) fn schedule_next_attempt(
    local: &mut Local,
    index: JobIndex,
    wait: ReplicaWait,
) {
    let candidates = placement::candidates(local, replication_of(&local.store, index));
    let mut job = local.store.jobs.marks(index);
    let attempts = job.replication_attempts();
    job.set_replication_attempts(attempts + 1);
    let at = rules::next_attempt_at(&wait, attempts, candidates.without(job.holders()), local.store.now);
    continue_at(local, index, wait, at);
}

/// Makes this node a holder of a job that could otherwise wait forever.
///
/// Only jobs that derive from others, such as transaction status checks, wait without a deadline and without a client.
/// A node that was leaving or short of memory when it created one keeps no replica. It does keep one once that
/// condition has ended, or if no other node is reachable.
fn keep_replica_if_stuck(local: &mut Local, index: JobIndex, wait: ReplicaWait, out: &mut Effects) {
    let job = &local.store.jobs[index];
    let may_wait_for_ever = wait.deadline.is_never() && !matches!(wait.requester, Requester::Client(_));
    if !may_wait_for_ever || job.holders().contains(NodeIndex::MYSELF) {
        return;
    }
    if local.nodes.expected_targets().is_empty()
        || !create::keeps_no_replica(local, u16::from(job.replicate()))
    {
        become_holder(local, index, out);
    }
}
