//! Receives replicas: decides whether this node stores one, stores it, and confirms it.
//!
//! A replica arrives as an image of the job. The image may carry a report with the job's ownership record
//! (`images.rs`). Without one, the job is new and its sender owns it.
//!
//! `repl_job` is the entry point for replicas, and `import` for jobs that move to this node's queue.

use super::holders;
use super::images::report_of;
use crate::bus::{JobReport, Message, Notice, Sibling};
use crate::engine::api::{Effects, Hold, JobState};
use crate::engine::local::Local;
use crate::engine::replication::add_variants::{batch_parts, body_reference, tentative};
use crate::engine::replication::ends::{cancel, collect};
use crate::engine::replication::{Replicator, rc1, send};
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::derived::predecessor_of;
use crate::engine::store::{MemoryLevel, Phase, Store, is_derived};
use crate::types::extras::{DEAD_LETTER, OWNERSHIP, REPEATABLE};
use crate::types::ownership::{Stage, Version};
use crate::types::{JobImage, NodeIndex, NodeSet};

/// The confirmation that the sender of a replica expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Confirm {
    /// None.
    No,
    /// GOTJOB, once the replica is as durable as this node's AOF policy requires.
    Stored,
    /// GOTJOB, once the replica is on disk.
    OnDisk,
}

impl Replicator {
    /// Handles REPLJOB and SYNCJOB: stores the replica, or refuses it. Without a confirmation, the sender asks another
    /// node.
    pub(crate) fn repl_job(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        image: JobImage<'_>,
        confirm: Confirm,
        out: &mut Effects,
    ) {
        self.take_requested_body(&mut local.store, &image);
        local.store.reclaim_memory_and_jobs();
        let name = local.store.queues.find(&image.queue);
        let is_taken = accepts_replicas(local, &image, name)
            || takes_successor(local, &image, name)
            || is_requested(local, sender, &image)
            || needs_no_capacity(local, &image);
        if !is_taken || (confirm == Confirm::OnDisk && !local.store.journal.has_file()) {
            return report_refusal(local, sender, &image);
        }
        // The job belongs to a batch of ADDJOBS, whose parts are collected first.
        if batch_parts::batch_of_part(&image.extras).is_some() {
            self.collect_part(local, sender, &image, confirm, out);
        } else {
            self.take_replica(local, sender, image, name, confirm, out);
        }
    }

    /// Stores and confirms an accepted replica, unless its job has ended. `name` is its queue, if this node knows the
    /// queue.
    #[inline]
    pub(in crate::engine::replication) fn take_replica(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        image: JobImage<'_>,
        name: Option<QueueId>,
        confirm: Confirm,
        out: &mut Effects,
    ) {
        let id = image.id;
        if local.store.queues.is_image_purged(&image, name) {
            return cancel::refuse_purged(local, sender, id, out);
        }
        let known = local.store.jobs.find(&id);
        match known {
            Some(index) => self.merge_image(local, sender, index, &image, out),
            None if local.store.was_removed(&id) => {
                return collect::answer_for_removed_job(local, sender, id, out);
            }
            None if !id.is_at_least_once() && is_outdated(local, &image) => return,
            // The image refers to the body of another job, which is not available here.
            None if body_reference::request_if_missing(local, sender, &image, out) => return,
            None => {
                let others = local.rows_of(&image.nodes);
                let index = self.keep_replica(local, sender, image, name, others);
                self.add_earlier_receivers(local, index);
                // The sender is not both the job's creator and its owner.
                if !id.is_from(&local.nodes.id(sender)) || local.store.jobs[index].owner() != Some(sender) {
                    announce_new_replica(local, sender, index, out);
                }
            }
        }
        // Wait for the AOF even if the replica was here before, since it may not be durable yet.
        local.store.journal.hold_replies(if confirm == Confirm::OnDisk { Hold::Disk } else { Hold::Policy });
        let ended = known
            .and_then(|_| local.store.jobs.find(&id))
            .filter(|index| local.store.jobs[*index].phase == Phase::Ended);
        // If the job has ended here, END precedes GOTJOB, or the sender could deliver the job between the two. An RC1
        // node expects the opposite order.
        let is_end_first = ended.is_some() && local.nodes.current_members().contains(sender);
        if let Some(index) = ended.filter(|_| is_end_first) {
            collect::send_end_to(local, sender, index, out);
        }
        if confirm != Confirm::No {
            send::send_notice(local, sender, id, Notice::GotJob, out);
        }
        if let Some(index) = ended.filter(|_| !is_end_first) {
            collect::send_end_to(local, sender, index, out);
        }
    }

    /// Inserts the replica of a job that is new here, and that `others` hold too. Without a report, the sender is its
    /// first owner.
    #[inline]
    pub(in crate::engine::replication) fn keep_replica(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        image: JobImage<'_>,
        name: Option<QueueId>,
        others: NodeSet,
    ) -> JobIndex {
        debug_assert!(local.store.jobs.find(&image.id).is_none(), "{} is here already", image.id);
        if image.state == JobState::WaitReplication as u8 {
            local.store.last_new_job_at = local.store.now;
        }
        let report = report_in(&local.store, &image);
        let index = local.store.insert_replica(image, name, others, sender);
        // This node's own link to the sender may be down. Taken for RC1, the sender could not pass the job on or withdraw it.
        let knows_ownership = report.is_some() || local.nodes.was_last_current(sender);
        local.store.begin_as_replica(index, Some(sender), knows_ownership);
        match report {
            None => self.watch(local, index),
            Some(report) => self.begin_with_report(local, sender, index, &report),
        }
        index
    }

    /// Applies the report that came with a new replica.
    #[inline(never)]
    fn begin_with_report(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        index: JobIndex,
        report: &JobReport,
    ) {
        let record = &report.record;
        // This node has recently answered that it lacks the job, which counts as consent to a bid. So a transfer to it
        // may have been outbid.
        if local.store.tombstones.disowned.contains(&report.job, local.store.now) {
            local.store.jobs.contest(index);
        }
        if !record.version.is_implied() {
            self.merge_report(local, sender, index, report);
            return;
        }
        if record.version.owner == Version::UNKNOWN_OWNER {
            local.store.follow_rc1(index, None, record.stage, record.due);
        } else {
            local.follow(index, record);
        }
        self.watch(local, index);
    }

    /// Merges the holders, failures and ownership record of a replica into the job that this node already has.
    #[inline(never)]
    fn merge_image(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        index: JobIndex,
        image: &JobImage<'_>,
        out: &mut Effects,
    ) {
        holders::learn_holders(local, index, &image.nodes, out);
        local.store.merge_failures(index, &image.extras);
        if local.store.jobs[index].phase == Phase::Ended || !local.nodes.current_members().contains(sender) {
            return;
        }
        // An image without a report implies that its sender is the first owner.
        let report = report_in(&local.store, image).unwrap_or_else(|| {
            let mut implied = report_of(local, index);
            implied.record.version = Version { term: 0, owner: local.nodes.id(sender), step: 0 };
            if implied.record.stage == Stage::Dequeued {
                implied.record.stage = Stage::Waiting;
            }
            implied
        });
        self.merge_report(local, sender, index, &report);
    }

    /// Handles a job of YOURJOBS, which moves from another node's queue to this node's. Its report has the term that
    /// makes this node the owner, unless the sender is an RC1 node.
    pub(crate) fn import(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        image: JobImage<'_>,
        out: &mut Effects,
    ) {
        let (id, name, is_rc1) =
            (image.id, local.store.queues.find(&image.queue), image.extras.get(OWNERSHIP).is_none());
        if image.expires_at <= local.store.now {
            return;
        }
        if local.store.queues.is_image_purged(&image, name) {
            return cancel::refuse_purged(local, sender, id, out);
        }
        let index = match local.store.jobs.find(&id) {
            None if local.store.was_removed(&id) => {
                return collect::answer_for_removed_job(local, sender, id, out);
            }
            None => {
                let others = local.rows_of(&image.nodes).union(NodeSet::only(sender));
                let index = self.keep_replica(local, sender, image, name, others);
                self.add_earlier_receivers(local, index);
                index
            }
            Some(index) => {
                self.merge_image(local, sender, index, &image, out);
                let job = &local.store.jobs[index];
                if job.phase == Phase::Ended {
                    return collect::send_end_to(local, sender, index, out);
                }
                if image.nacks < job.nacks() && job.is_held() {
                    // A late NACK has started a backoff while this message waited for the sender's disk.
                    return;
                }
                index
            }
        };
        // A report has already transferred the job above. Without one, `import_from_rc1` queues it.
        if (!is_rc1 || self.import_from_rc1(local, sender, index, out))
            && !local.store.jobs[index].is_at_most_once()
        {
            // Make this node known to the other holders. The sender has listed it already, unless it runs Disque
            // 1.0-rc1.
            rc1::announce_as_holder(local, index, local.store.jobs[index].holders(), out);
            let others = local.store.jobs[index].holders().without(NodeSet::only(sender));
            local.nodes.send_if_supported(
                others,
                &Message::Holders { job: id, nodes: vec![local.nodes.me()].into() },
                out,
            );
        }
    }
}

/// Returns the report that an image carries, if it is valid.
#[inline]
fn report_in(store: &Store, image: &JobImage<'_>) -> Option<JobReport> {
    JobReport::from_bytes(image.extras.get(OWNERSHIP)?, store.now).filter(|report| report.job == image.id)
}

/// Whether the replica of an at-most-once job was sent before this node last became the job's owner.
///
/// The job has since ended or moved on, but the former owner may still repeat the term that it issued. With this
/// replica, that term would queue the job a second time. A job's terms start anew at an RC1 node, so
/// they are neither recorded nor compared while the cluster has one.
#[inline(never)]
pub(in crate::engine::replication) fn is_outdated(local: &Local, image: &JobImage<'_>) -> bool {
    let term = report_in(&local.store, image).map_or(0, |report| report.record.version.term);
    local.nodes.rc1_members().is_empty()
        && local.store.tombstones.contains_term(image.id, image.ctime, term, local.store.now)
}

/// Makes this node known as a holder to the owner and to Disque 1.0-rc1 holders. A job's creator sends all holders the
/// full list, but a node that adds replicas later may not reach all of them, and may not be the owner.
fn announce_new_replica(local: &mut Local, sender: NodeIndex, index: JobIndex, out: &mut Effects) {
    let job = &local.store.jobs[index];
    let (id, others) = (job.id, job.holders().without(NodeSet::only(sender)));
    let owner = job.owner().map_or(NodeSet::EMPTY, NodeSet::only).intersection(others);
    rc1::announce_as_holder(local, index, others, out);
    if id.is_at_least_once() {
        send::send_notice_to_all(
            local,
            owner.intersection(local.nodes.current_members()),
            id,
            Notice::GotJob,
            out,
        );
    }
}

/// Whether this is the replica of an at-most-once job that is being transferred for this node's workers. It is accepted
/// even if memory is short.
fn is_requested(local: &Local, sender: NodeIndex, image: &JobImage<'_>) -> bool {
    image.retry.is_zero()
        && image.state == JobState::Active as u8
        && !local.nodes.departing_holders().contains(sender)
        && !local.nodes.is_leaving()
        && !local.store.disk.fails
        && image.expires_at > local.store.now
}

/// Whether this node already has the replica and will keep it, so that confirming it takes no memory.
#[cold]
fn needs_no_capacity(local: &Local, image: &JobImage<'_>) -> bool {
    !local.store.disk.fails
        && !local.nodes.is_leaving()
        && image.id.is_at_least_once()
        && image.state != JobState::WaitReplication as u8
        && local
            .store
            .jobs
            .find(&image.id)
            .is_some_and(|index| matches!(local.store.jobs[index].phase, Phase::Standby | Phase::Queued))
}

/// Answers a refused new job with LACKJOBS. Otherwise the producer would wait, and its node would take this one for
/// slow.
#[cold]
pub(super) fn report_refusal(local: &mut Local, sender: NodeIndex, image: &JobImage<'_>) {
    if image.state == JobState::WaitReplication as u8
        && local.nodes.current_members().contains(sender)
        && local.store.jobs.find(&image.id).is_none()
    {
        local.rt.outbox.report_missing(sender, image.id);
    }
}

/// Answers each job of a refused REPLJOBS.
#[cold]
pub(in crate::engine::replication) fn refuse_batch(
    local: &mut Local,
    sender: NodeIndex,
    first: &JobImage<'_>,
    others: &[Sibling<'_>],
) {
    report_refusal(local, sender, first);
    others.iter().for_each(|job| report_refusal(local, sender, &job.image(first)));
}

/// Whether this node accepts the replica under the ordinary rules.
#[inline]
pub(in crate::engine::replication) fn accepts_replicas(
    local: &Local,
    image: &JobImage<'_>,
    name: Option<QueueId>,
) -> bool {
    // A dead letter replaces its source job, so it needs no additional memory.
    let takes_dead_letter = || {
        image.extras.get(DEAD_LETTER).is_some()
            && local.store.memory_level() <= MemoryLevel::High
            && !local.store.disk.fails
            // The bytes count twice: for the log, and for the next AOF base.
            && local.store.disk.allows_successor(2 * (image.body.bytes().len() + image.extras.bytes().len()))
    };
    // A pause keeps only new jobs out. It must not block repair, a drain, a hand-off or a transaction status check.
    let is_new = || {
        image.state == JobState::WaitReplication as u8
            && !is_derived(&image.extras)
            && !tentative::is_overdue(image, local.store.now)
    };
    (has_capacity_for_replicas(&local.store) || takes_dead_letter())
        && !local.nodes.is_leaving()
        && image.expires_at > local.store.now
        && !(local.store.queues.policy_by_name(name, &image.queue).pause.input && is_new())
}

/// Accepts the replica of a new job of `ACKJOB … THEN`, for which a full node may use its headroom. Returns whether
/// there is capacity for it.
///
/// The preceding job ends as soon as this one has its replicas. Without them, workers could not empty a full cluster.
#[cold]
fn takes_successor(local: &mut Local, image: &JobImage<'_>, name: Option<QueueId>) -> bool {
    let (store, bytes) = (&mut local.store, image.body.len() + image.extras.bytes().len());
    (image.extras.get(REPEATABLE).is_some() || predecessor_of(&image.extras).is_some())
        && image.state == JobState::WaitReplication as u8
        && image.expires_at > store.now
        && !local.nodes.is_leaving()
        && !store.queues.policy_by_name(name, &image.queue).pause.input
        && !store.disk.fails
        && store.reclaim_for_successor(bytes)
        && store.disk.take_for_successor(2 * bytes)
}

/// Whether memory and disk have capacity for the replicas of new jobs.
#[inline]
pub(crate) fn has_capacity_for_replicas(store: &Store) -> bool {
    store.has_memory_for_replicas() && !store.disk.fails && !store.disk.budget.is_low
}
