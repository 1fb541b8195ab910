//! The receiving side of replication: whether this node keeps a copy that another one sends, and its confirmation.

use super::Engine;
use super::effect::Effects;
use super::job::{JobFlags, JobIndex, QueueId};
use super::life::Due;
use super::memory::MemoryLevel;
use super::persist::Hold;
use super::replication::Confirm;
use super::request::JobState;
use crate::bus::Notice;
use crate::types::extras::DEAD_LETTER;
use crate::types::{JobImage, NodeIndex, NodeSet};

impl Engine {
    /// REPLJOB and SYNCJOB: another node wants a copy to be kept here.
    pub(super) fn repl_job(
        &mut self,
        sender: NodeIndex,
        image: JobImage<'_>,
        confirm: Confirm,
        out: &mut Effects,
    ) {
        // Silence makes the other node ask somebody else.
        let name = self.queues.find(&image.queue);
        if !self.takes_copies(&image, name) || (confirm == Confirm::OnDisk && !self.has_file()) {
            return self.refused_copies.insert(image.id, self.now);
        }
        let (id, is_offer) = (image.id, self.can_offer(sender, image.flags));
        if self.is_image_purged(&image, name) {
            return self.refuse_purged(sender, id, out);
        }
        match self.jobs.find(&id) {
            Some(index) => self.learn_holders(index, &image.nodes, out),
            None if self.recently_removed.contains(&id, self.now) => {
                return self.answer_for_the_gone(sender, id, out);
            }
            None => {
                let index = self.keep_copy(image, name);
                self.recall_takers(index);
                if !id.is_from(&self.nodes.id(sender)) {
                    // The creator tells all holders whom it chose; one that makes copies later may not reach all.
                    let others = self.jobs[index].holders.without(NodeSet::only(sender));
                    self.make_myself_known(index, others, out);
                } else if is_offer {
                    self.copy_is_offer(sender, index, out);
                }
            }
        }
        // A copy that was here before may not be safe yet.
        self.hold_replies(if confirm == Confirm::OnDisk { Hold::Disk } else { Hold::Policy });
        if confirm != Confirm::No {
            self.tell(sender, id, Notice::GotJob, out);
        }
        if let Some(index) = self.jobs.find(&id)
            && self.jobs[index].state == JobState::Acked
        {
            self.tell_of_ack(sender, index, out);
        }
    }

    /// Whether copies of such jobs are kept here.
    #[inline]
    pub(super) fn takes_copies(&self, image: &JobImage<'_>, name: Option<QueueId>) -> bool {
        // A dead letter takes the place of its job, and so needs no more memory.
        let level = self.memory_level();
        let has_room = level < MemoryLevel::High
            || (level == MemoryLevel::High && image.extras.get(DEAD_LETTER).is_some());
        !self.disk_fails
            && has_room
            && !self.nodes.is_leaving()
            && image.expires_at > self.now
            && !self.policy_by_name(name, &image.queue).pause.input
    }

    fn keep_copy(&mut self, image: JobImage<'_>, name: Option<QueueId>) -> JobIndex {
        let others = self.rows_of(&image.nodes);
        self.keep_copy_of(image, name, others)
    }

    /// Keeps a copy of a job that its creator has sent, and that these other nodes hold.
    pub(super) fn keep_copy_of(
        &mut self,
        image: JobImage<'_>,
        name: Option<QueueId>,
        others: NodeSet,
    ) -> JobIndex {
        let delay = image.delay.millis();
        let index = self.take_copy_of(image, name, others);
        let job = &mut self.jobs[index];
        job.flags.insert(JobFlags::ANNOUNCED);
        if job.is_at_most_once() {
            job.flags.insert(JobFlags::PARKED);
            self.wake_in_time(index);
        } else {
            self.set_due(index, Due::Copied(delay));
        }
        index
    }
}
