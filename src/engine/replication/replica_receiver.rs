//! The receiving side of replication: whether this node keeps a copy that another one sends, and its confirmation.

use super::ends::collect;
use super::images::report_of;
use super::{Replicator, batch_parts, body_reference, cancel, holders, legacy, offers};
use crate::bus::Notice;
use crate::bus::internal::{JobReport, Message};
use crate::engine::api::{Effects, Hold, JobState};
use crate::engine::local::Local;
use crate::engine::replication::send;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::derived::predecessor_of;
use crate::engine::store::{MemoryLevel, Phase, Store, is_derived};
use crate::types::extras::{DEAD_LETTER, OWNERSHIP, REPEATABLE};
use crate::types::ownership::{Stage, Version};
use crate::types::{JobImage, NodeIndex, NodeSet};

/// What a node that is asked to keep a copy is to tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Confirm {
    /// Nothing.
    No,
    /// That it keeps it.
    Stored,
    /// That it has it on its disk.
    OnDisk,
}

impl Replicator {
    /// REPLJOB and SYNCJOB: another node wants a copy to be kept here.
    pub(crate) fn repl_job(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        image: JobImage<'_>,
        confirm: Confirm,
        out: &mut Effects,
    ) {
        self.take_requested_body(&mut local.store, &image);
        local.store.reclaim_memory(0);
        // Without a confirmation, the other node asks somebody else.
        let name = local.store.queues.find(&image.queue);
        let is_taken = accepts_replicas(local, &image, name)
            || takes_successor(local, &image, name)
            || is_requested(local, sender, &image)
            || needs_no_capacity(local, &image);
        if !is_taken || (confirm == Confirm::OnDisk && !local.store.journal.has_file()) {
            return report_refusal(local, sender, &image);
        }
        if batch_parts::batch_of_part(&image.extras).is_some() {
            self.collect_part(local, sender, &image, confirm, out);
        } else {
            self.take_replica(local, sender, image, name, confirm, out);
        }
    }

    /// Keeps a replica for which there is room. `name` is its queue, if this node knows that.
    #[inline]
    pub(super) fn take_replica(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        image: JobImage<'_>,
        name: Option<QueueId>,
        confirm: Confirm,
        out: &mut Effects,
    ) {
        let (id, is_offer) = (image.id, local.coordinators.can_offer(sender, image.flags));
        if local.store.queues.is_image_purged(&image, name) {
            return cancel::refuse_purged(local, sender, id, out);
        }
        let known = local.store.jobs.find(&id);
        match known {
            Some(index) => self.merge_image(local, sender, index, &image, out),
            None if local.store.was_removed(&id) => {
                return collect::answer_for_removed_job(local, sender, id, out);
            }
            None if body_reference::is_unresolved(local, sender, &image, out) => return,
            None => {
                let others = local.rows_of(&image.nodes);
                let index = self.keep_replica(local, sender, image, name, others);
                self.add_earlier_receivers(local, index);
                if !id.is_from(&local.nodes.id(sender)) || local.store.jobs[index].owner() != Some(sender) {
                    announce_new_replica(local, sender, index, out);
                } else if is_offer {
                    offers::treat_replica_as_offer(local, sender, index);
                }
            }
        }
        // A copy that was here before may not be safe yet.
        local.store.journal.hold_replies(if confirm == Confirm::OnDisk { Hold::Disk } else { Hold::Policy });
        let ended = known
            .and_then(|_| local.store.jobs.find(&id))
            .filter(|index| local.store.jobs[*index].phase == Phase::Ended);
        // The sender would deliver the job between its last confirmation and the end. A legacy one expects that order.
        let is_end_first = ended.is_some() && local.nodes.current().contains(sender);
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

    /// Keeps a replica of a job that is new here, and that these other nodes hold. Without a report, its sender is its first owner.
    #[inline]
    pub(super) fn keep_replica(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        image: JobImage<'_>,
        name: Option<QueueId>,
        others: NodeSet,
    ) -> JobIndex {
        debug_assert!(local.store.jobs.find(&image.id).is_none(), "{} is here already", image.id);
        let report = report_in(&local.store, &image);
        let index = local.store.insert_replica(image, name, others, sender);
        let is_current = report.is_some() || local.nodes.current().contains(sender);
        local.store.begin_as_replica(index, Some(sender), is_current);
        match report {
            None => self.watch(local, index),
            Some(report) => self.begin_with_report(local, sender, index, &report),
        }
        index
    }

    #[inline(never)]
    fn begin_with_report(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        index: JobIndex,
        report: &JobReport,
    ) {
        let record = &report.record;
        if local.store.tombstones.disowned.contains(&report.job, local.store.now) {
            local.store.jobs.contest(index);
        }
        if !record.version.is_implied() {
            self.merge_report(local, sender, index, report);
            return;
        }
        if record.version.owner == Version::UNKNOWN_OWNER {
            local.store.follow_legacy(index, None, record.stage, record.due);
        } else {
            local.follow(index, record);
        }
        self.watch(local, index);
    }

    /// Another replica has come of a job that is here.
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
        if local.store.jobs[index].phase == Phase::Ended || !local.nodes.current().contains(sender) {
            return;
        }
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

    /// YOURJOBS: a job comes from the queue of another node, with the term that its sender has issued unless that is a legacy node.
    pub(crate) fn import(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        image: JobImage<'_>,
        out: &mut Effects,
    ) {
        let (id, name, is_legacy) =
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
                    // A late NACK has asked for a pause while this message waited for the sender's disk.
                    return;
                }
                index
            }
        };
        if (!is_legacy || self.import_from_legacy(local, sender, index, out))
            && !local.store.jobs[index].is_at_most_once()
        {
            // Only RC1 has not noted this holder when it sent the job.
            legacy::announce_as_holder(local, index, local.store.jobs[index].holders(), out);
            let others = local.store.jobs[index].holders().without(NodeSet::only(sender));
            local.nodes.send_if_supported(
                others,
                &Message::Holders { job: id, nodes: vec![local.nodes.me()].into() },
                out,
            );
        }
    }
}

#[inline]
fn report_in(store: &Store, image: &JobImage<'_>) -> Option<JobReport> {
    JobReport::from_bytes(image.extras.get(OWNERSHIP)?, store.now).filter(|report| report.job == image.id)
}

/// The creator of a job tells all holders whom it chose. A node that makes copies later may not reach all, or be no owner.
fn announce_new_replica(local: &mut Local, sender: NodeIndex, index: JobIndex, out: &mut Effects) {
    let job = &local.store.jobs[index];
    let (id, others) = (job.id, job.holders().without(NodeSet::only(sender)));
    let owner = job.owner().map_or(NodeSet::EMPTY, NodeSet::only).intersection(others);
    legacy::announce_as_holder(local, index, others, out);
    if id.is_at_least_once() {
        send::send_notice_to_all(local, owner.intersection(local.nodes.current()), id, Notice::GotJob, out);
    }
}

/// Whether this is the replica of an at-most-once job that comes for the workers here. It is taken even if memory is short.
fn is_requested(local: &Local, sender: NodeIndex, image: &JobImage<'_>) -> bool {
    image.retry.is_zero()
        && image.state == JobState::Active as u8
        && !local.nodes.without_leaving(NodeSet::only(sender)).is_empty()
        && !local.nodes.is_leaving()
        && !local.store.disk.fails
        && image.expires_at > local.store.now
}

/// Whether the replica is here already, and stays.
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

/// A node that refuses a new job says that it lacks it. The producer would otherwise wait, and its node take this one for slow.
#[cold]
pub(super) fn report_refusal(local: &mut Local, sender: NodeIndex, image: &JobImage<'_>) {
    if image.state == JobState::WaitReplication as u8
        && local.nodes.current().contains(sender)
        && local.store.jobs.find(&image.id).is_none()
    {
        local.rt.outbox.report_missing(sender, image.id);
    }
}

/// Whether copies of such jobs are kept here.
#[inline]
pub(super) fn accepts_replicas(local: &Local, image: &JobImage<'_>, name: Option<QueueId>) -> bool {
    // A dead letter takes the place of its job, and so needs no more memory.
    let takes_dead_letter = || {
        image.extras.get(DEAD_LETTER).is_some()
            && local.store.memory_level() <= MemoryLevel::High
            && !local.store.disk.fails
            && local.store.disk.allows_successor(2 * (image.body.bytes().len() + image.extras.bytes().len()))
    };
    // A pause keeps new jobs out. It must not hold up repair, a drain, a hand-off or a status check.
    let is_new = || image.state == JobState::WaitReplication as u8 && !is_derived(&image.extras);
    (has_capacity_for_replicas(&local.store) || takes_dead_letter())
        && !local.nodes.is_leaving()
        && image.expires_at > local.store.now
        && !(local.store.queues.policy_by_name(name, &image.queue).pause.input && is_new())
}

/// Whether the replica is of a new successor of THEN, for which the headroom of a full node suffices.
///
/// Its predecessor ends as soon as it has its replicas. Without them, workers could not empty a full cluster.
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

/// Whether memory and disk allow for the replicas of new jobs.
#[inline]
pub(crate) fn has_capacity_for_replicas(store: &Store) -> bool {
    store.memory_level() < MemoryLevel::High && !store.disk.fails && !store.disk.budget.is_low
}
