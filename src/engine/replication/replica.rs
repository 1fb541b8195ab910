//! The receiving side of replication: whether this node keeps a copy that another one sends, and its confirmation.

use super::copy::{self, Confirm};
use super::{Replicator, ack, batch_parts, cancel, offers, release};
use crate::bus::Notice;
use crate::engine::api::effect::{Effects, Hold};
use crate::engine::api::request::states::JobState;
use crate::engine::runtime::handles::{JobIndex, QueueId};
use crate::engine::store::Store;
use crate::engine::store::derived::is_derived;
use crate::engine::store::job::JobFlags;
use crate::engine::store::lifecycle::due::Due;
use crate::engine::store::memory::MemoryLevel;
use crate::engine::store::phase::Phase;
use crate::types::extras::DEAD_LETTER;
use crate::types::{JobImage, NodeIndex, NodeSet};

impl Replicator {
    /// REPLJOB and SYNCJOB: another node wants a copy to be kept here.
    pub(crate) fn repl_job(
        &mut self,
        store: &mut Store,
        sender: NodeIndex,
        image: JobImage<'_>,
        confirm: Confirm,
        out: &mut Effects,
    ) {
        self.take_requested_body(store, &image);
        // Silence makes the other node ask somebody else.
        let name = store.queues.find(&image.queue);
        let is_taken = takes_copies(store, &image, name) || release::is_requested(store, sender, &image);
        if !is_taken || (confirm == Confirm::OnDisk && !store.has_file()) {
            store.refused_copies.insert(image.id, store.rt.now);
        } else if batch_parts::part_of(&image.extras).is_some() {
            self.take_part(store, sender, &image, confirm, out);
        } else {
            self.take_replica(store, sender, image, name, confirm, out);
        }
    }

    /// Keeps a replica for which there is room. `name` is its queue, if this node knows that.
    #[inline]
    pub(super) fn take_replica(
        &mut self,
        store: &mut Store,
        sender: NodeIndex,
        image: JobImage<'_>,
        name: Option<QueueId>,
        confirm: Confirm,
        out: &mut Effects,
    ) {
        let (id, is_offer) = (image.id, store.can_offer(sender, image.flags));
        if store.is_image_purged(&image, name) {
            return cancel::refuse_purged(store, sender, id, out);
        }
        let known = store.jobs.find(&id);
        match known {
            Some(index) => {
                copy::learn_holders(store, index, &image.nodes, out);
                store.merge_failures(index, &image.extras);
            }
            None if store.recently_removed.contains(&id, store.rt.now) => {
                return ack::answer_for_the_gone(store, sender, id, out);
            }
            None => {
                let index = keep_copy(store, image, name);
                self.recall_takers(store, index);
                if !id.is_from(&store.nodes.id(sender)) {
                    // The creator tells all holders whom it chose; one that makes copies later may not reach all.
                    let others = store.jobs[index].holders().without(NodeSet::only(sender));
                    copy::make_myself_known(store, index, others, out);
                } else if is_offer {
                    offers::copy_is_offer(store, sender, index);
                }
            }
        }
        // A copy that was here before may not be safe yet.
        store.hold_replies(if confirm == Confirm::OnDisk { Hold::Disk } else { Hold::Policy });
        if confirm != Confirm::No {
            store.tell(sender, id, Notice::GotJob, out);
        }
        if let Some(index) = known.and_then(|_| store.jobs.find(&id))
            && store.jobs[index].phase == Phase::Ended
        {
            ack::tell_of_ack(store, sender, index, out);
        }
    }
}

/// Whether copies of such jobs are kept here.
#[inline]
pub(super) fn takes_copies(store: &Store, image: &JobImage<'_>, name: Option<QueueId>) -> bool {
    // A dead letter takes the place of its job, and so needs no more memory.
    let (level, is_letter) = (store.memory_level(), image.extras.get(DEAD_LETTER).is_some());
    // A pause keeps new jobs out. It must not hold up repair, a drain, a dead letter or a status check.
    let is_new = || image.state == JobState::WaitReplication as u8 && !is_derived(&image.extras);
    let has_room = level < MemoryLevel::High || (level == MemoryLevel::High && is_letter);
    !store.disk_fails
        && has_room
        && !store.nodes.is_leaving()
        && image.expires_at > store.rt.now
        && !(store.policy_by_name(name, &image.queue).pause.input && is_new())
}

fn keep_copy(store: &mut Store, image: JobImage<'_>, name: Option<QueueId>) -> JobIndex {
    let others = store.rows_of(&image.nodes);
    keep_copy_of(store, image, name, others)
}

/// Keeps a copy of a job that its creator has sent, and that these other nodes hold.
pub(super) fn keep_copy_of(
    store: &mut Store,
    image: JobImage<'_>,
    name: Option<QueueId>,
    others: NodeSet,
) -> JobIndex {
    let delay = image.delay.millis();
    let index = store.take_copy_of(image, name, others);
    let job = &mut store.jobs[index];
    job.flags.insert(JobFlags::ANNOUNCED);
    if job.is_at_most_once() {
        store.reserve(index);
    } else {
        store.set_due(index, Due::Copied(delay));
    }
    index
}
