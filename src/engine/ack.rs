//! Forgetting jobs everywhere: ACKJOB, FASTACK, DELJOB, and the collection of acknowledgements from all nodes that may
//! hold a copy (docs/protocol/jobs.md, "Acknowledging").
//!
//! An acknowledged job is kept, without its body, until every node that may hold a copy has confirmed the
//! acknowledgement; else a holder that was away would deliver the job again. Acknowledged is final.

use rand::Rng as _;

use super::Engine;
use super::effect::{Effects, Outgoing};
use super::job::{JobFlags, JobIndex};
use super::life::Due;
use super::persist::Hold;
use super::reply::{Refusal, Reply};
use super::request::JobState;
use crate::bus::{Message, Notice, holders_digest};
use crate::types::extras::RESULT;
use crate::types::{ArgList, EndReason, JobId, Millis, NodeId, NodeIndex, NodeSet};

/// The first pause between two attempts to collect; it doubles.
const FIRST_PAUSE: Millis = Millis(1000);
/// The longest.
const LONGEST_PAUSE: Millis = Millis(180_000);
/// Widest addition to a pause, so that many jobs do not come at once.
const PAUSE_JITTER: u64 = 500;

impl Engine {
    /// ACKJOB: how many of the jobs were known here and not yet acknowledged.
    pub(super) fn ack_jobs(&mut self, ids: ArgList<'_>, result: Option<&[u8]>, out: &mut Effects) -> Reply {
        let mut count = 0;
        // Also of what was done before: that may not be safe yet.
        self.hold_replies(Hold::Policy);
        for text in ids.iter() {
            let Ok(id) = JobId::parse(text) else { continue };
            count += i64::from(self.ack_job(id, result, out));
        }
        Reply::Int(count)
    }

    /// A worker has done a job. True if that was news.
    pub(super) fn ack_job(&mut self, id: JobId, result: Option<&[u8]>, out: &mut Effects) -> bool {
        self.withdraw_letter(&id, out);
        if let Some(result) = result {
            self.set_result(id, result);
        }
        self.acknowledge_by_id(id, EndReason::Acknowledged, out)
    }

    /// Acknowledges a job, whether this node knows it or not; true if it does, and that was news.
    pub(super) fn acknowledge_by_id(&mut self, id: JobId, why: EndReason, out: &mut Effects) -> bool {
        let Some(index) = self.jobs.find(&id) else {
            self.ack_unknown(id, why, out);
            return false;
        };
        self.ack_known(index, why, out)
    }

    pub(super) fn ack_known(&mut self, index: JobIndex, why: EndReason, out: &mut Effects) -> bool {
        let id = self.jobs[index].id;
        if self.jobs[index].state == JobState::WaitReplication {
            // Somebody has worked on it: it exists. Its producer is told first.
            self.exists_already(index, out);
            if self.jobs.find(&id) != Some(index) {
                self.ack_unknown(id, why, out);
                return true;
            }
        }
        let job = &self.jobs[index];
        if !job.is_shared() && job.state != JobState::Acked {
            // Nobody else must know.
            self.end(index, why);
            return true;
        }
        let news = self.acknowledge(index, why);
        self.collect(index, out);
        news
    }

    /// What came out of a job goes into its trace when it ends. If this node does not know the job, others may.
    fn set_result(&mut self, id: JobId, result: &[u8]) {
        match self.jobs.find(&id) {
            Some(index) if self.jobs[index].state != JobState::Acked => {
                self.jobs.set_extra(index, RESULT, result);
            }
            None if !self.nodes.is_alone() && !self.recently_removed.contains(&id, self.now) => {
                self.leave_foreign_trace(id, result);
            }
            _ => {}
        }
    }

    /// FASTACK: deletes jobs everywhere, as well as one message to each node can.
    pub(super) fn fast_ack_jobs(&mut self, ids: ArgList<'_>, out: &mut Effects) -> Reply {
        let mut count = 0;
        self.hold_replies(Hold::Policy);
        for text in ids.iter() {
            let Ok(id) = JobId::parse(text) else { continue };
            self.withdraw_letter(&id, out);
            match self.jobs.find(&id) {
                Some(index) => {
                    count += 1;
                    if self.keep_of(index).is_some() {
                        // All holders must hear how it ended.
                        self.ack_known(index, EndReason::Acknowledged, out);
                    } else {
                        self.end_everywhere(index, out);
                    }
                }
                None => self.tell_all(self.nodes.members(), id, Notice::DelJob, out),
            }
        }
        Reply::Int(count)
    }

    /// DELJOB: deletes jobs from this node only.
    pub(super) fn delete_jobs(&mut self, ids: ArgList<'_>, out: &mut Effects) -> Reply {
        self.hold_replies(Hold::Policy);
        self.count_jobs(ids, |engine, index| {
            if engine.jobs[index].state == JobState::WaitReplication {
                engine.give_up(index, Refusal::GoneBeforeReplicated, out);
            } else {
                if engine.jobs[index].state == JobState::Acked {
                    // A holder that has not heard of the acknowledgement must not bring the job back.
                    engine.recently_removed.insert(engine.jobs[index].id, engine.now);
                }
                engine.end(index, EndReason::Deleted);
            }
            true
        })
    }

    /// Ends a job in whatever state here and, without asking back, elsewhere.
    fn end_everywhere(&mut self, index: JobIndex, out: &mut Effects) {
        if self.jobs[index].state == JobState::WaitReplication {
            self.give_up(index, Refusal::GoneBeforeReplicated, out);
        } else {
            self.count_end(index, EndReason::Acknowledged);
            self.delete_everywhere(index, out);
        }
    }

    /// Forgets a job here, and tells the nodes that may hold a copy to do so too.
    pub(super) fn delete_everywhere(&mut self, index: JobIndex, out: &mut Effects) {
        let job = &self.jobs[index];
        let (id, holders) = (job.id, job.holders);
        if job.is_shared() || job.is_dummy() {
            self.recently_removed.insert(id, self.now);
        }
        self.tell_all(holders, id, Notice::DelJob, out);
        self.drop_record(index);
    }

    /// An acknowledged job's next attempt to collect, unless something happens before.
    fn collect_later(&mut self, index: JobIndex) {
        let jitter = self.chance.next_u64() % PAUSE_JITTER;
        let pause = (FIRST_PAUSE.0 << self.jobs[index].flags.tries()).min(LONGEST_PAUSE.0);
        self.set_due(index, Due::Attempt(self.now + Millis(pause + jitter)));
    }

    /// The time of an acknowledged job has come: another attempt.
    pub(super) fn on_acked_timer(&mut self, index: JobIndex, out: &mut Effects) {
        let job = &mut self.jobs[index];
        if job.requeue_at <= self.now {
            let tries = job.flags.tries();
            job.flags.set_tries(tries + 1);
            self.collect(index, out);
        }
    }

    /// Forgets an acknowledged job once every node that may hold a copy has confirmed, else asks those that have not.
    /// The sets are compared by their members: equal sizes prove nothing.
    pub(super) fn collect(&mut self, index: JobIndex, out: &mut Effects) {
        if self.is_collected(index) {
            return self.delete_everywhere(index, out);
        }
        let job = &self.jobs[index];
        if self.disk_fails && job.is_dummy() && job.id.is_from(&self.nodes.me()) {
            // The file may still have the job as active. Other nodes would take it for gone, and confirm that to its worker.
            return self.collect_later(index);
        }
        let asked = if job.is_dummy() { self.nodes.members() } else { job.holders };
        self.ask_for_ack(index, asked.without(job.confirmed), out);
        self.collect_later(index);
    }

    /// Tells some nodes that the job is acknowledged, and wants to hear that they know.
    pub(super) fn ask_for_ack(&mut self, index: JobIndex, nodes: NodeSet, out: &mut Effects) {
        let job = &self.jobs[index];
        let (id, delivered) = (job.id, job.holders);
        let (nodes_known, digest) = (delivered.len(), self.digest_of(delivered));
        let done = job.flags.contains(JobFlags::DONE);
        let nodes = if done { nodes } else { nodes.without(self.send_successor_ahead(index, nodes, out)) };
        // First, on the same link: who confirms the acknowledgement knows the result.
        self.tell_trace(nodes, id, out);
        self.tell_all(nodes, id, Notice::SetAck { nodes_known, digest, done }, out);
    }

    fn is_collected(&self, index: JobIndex) -> bool {
        let job = &self.jobs[index];
        // A job that nobody knows is not looked for any more when everybody has said so. A failing node may know it.
        let expected = if job.is_dummy() { self.nodes.members() } else { job.holders };
        job.confirmed.contains_all(expected)
    }

    /// The digest of a set of holders; 0 for none, which stands for "does not know the job".
    fn digest_of(&self, nodes: NodeSet) -> u32 {
        if nodes.is_empty() { 0 } else { holders_digest(nodes.iter().map(|node| self.nodes.id(node))) }
    }

    /// ACKJOB of a job that this node does not know: others may know it, now or when they are back. A leaving node
    /// remembers the acknowledgement as well, until everybody has heard of it: nobody else would.
    fn ack_unknown(&mut self, id: JobId, why: EndReason, out: &mut Effects) {
        if !id.is_at_least_once() {
            return self.ack_unknown_once(id, why, out);
        }
        if self.nodes.is_alone() || self.recently_removed.contains(&id, self.now) {
            return;
        }
        // The ID tells the time to live in whole minutes, rounded down.
        let life = Millis::from_secs((u64::from(id.ttl_minutes()) + 1) * 60);
        let index = self.remember_unknown_ack(id, life);
        if why == EndReason::Acknowledged {
            self.jobs[index].flags.insert(JobFlags::DONE);
        }
        self.collect(index, out);
    }

    /// The same for an at-most-once job. No node will deliver the job again, so this node remembers nothing. The job's dead
    /// letter may be at any node, and only SETACK says that a worker has done the job.
    fn ack_unknown_once(&mut self, id: JobId, why: EndReason, out: &mut Effects) {
        let members = self.nodes.members();
        let hear_of_success = if why == EndReason::Acknowledged {
            members.intersection(self.nodes.extended())
        } else {
            NodeSet::EMPTY
        };
        if !hear_of_success.is_empty() {
            self.refuse_late_letter(&id);
        }
        self.tell_trace(members, id, out);
        self.tell_all(hear_of_success, id, Notice::SetAck { nodes_known: 0, digest: 0, done: true }, out);
        self.tell_all(members.without(hear_of_success), id, Notice::DelJob, out);
    }

    /// SETACK: another node knows that the job is acknowledged, and wants to know who else does.
    pub(super) fn set_ack(
        &mut self,
        sender: NodeIndex,
        id: JobId,
        nodes_known: u32,
        digest: u32,
        done: bool,
        out: &mut Effects,
    ) {
        self.hold_replies(Hold::Policy);
        if done {
            self.withdraw_letter(&id, out);
        }
        let Some(index) = self.jobs.find(&id) else {
            // A copy of it may still be on its way here.
            self.recently_removed.insert(id, self.now);
            if done && !id.is_at_least_once() {
                self.refuse_late_letter(&id);
            }
            if nodes_known > 0 {
                self.name_possible_takers(sender, id, out);
            }
            return self.tell(sender, id, Notice::GotAck { known: false }, out);
        };
        if self.jobs[index].state == JobState::WaitReplication {
            // Somebody has worked on it: it exists. Its producer is told first.
            self.exists_already(index, out);
            if self.jobs.find(&id) != Some(index) {
                return self.tell(sender, id, Notice::GotAck { known: true }, out);
            }
        }
        if !done && self.keep_until_replaced(index) {
            return;
        }
        if nodes_known > 0 && self.jobs[index].is_dummy() {
            // The sender knows the job, and the holders: it collects, and nothing need be remembered here.
            self.recently_removed.insert(id, self.now);
            self.drop_record(index);
            return self.tell(sender, id, Notice::GotAck { known: false }, out);
        }
        if done && nodes_known == 0 && self.is_counted_here(index) {
            // The node that the worker told does not know the job, nor its queue.
            self.count_end(index, EndReason::Acknowledged);
        }
        if done && self.jobs[index].flags.contains(JobFlags::PARKED) {
            self.copy_jobs_of(index);
        }
        let news = self.acknowledged_elsewhere(index, done);
        if nodes_known > 0 && !self.jobs[index].is_dummy() {
            self.jobs[index].holders.insert(sender);
        }
        self.answer_set_ack(sender, index, nodes_known, digest, out);
        if news && self.jobs.find(&id) == Some(index) {
            self.collect_later(index);
        }
    }

    /// The one who knows of most possible holders collects. Peers that tell a digest are told
    /// the holders they lack instead, since lists of equal length may differ.
    fn answer_set_ack(
        &mut self,
        sender: NodeIndex,
        index: JobIndex,
        nodes_known: u32,
        digest: u32,
        out: &mut Effects,
    ) {
        let job = &self.jobs[index];
        let (id, holders, is_dummy) = (job.id, job.holders, job.is_dummy());
        if is_dummy || nodes_known == 0 {
            // A dummy of ours proves nothing: it must not make the sender stop looking. But one who knows
            // only that the job is acknowledged may leave the rest to this node.
            self.tell(sender, id, Notice::GotAck { known: !is_dummy }, out);
            if !is_dummy {
                self.jobs[index].confirmed.insert(sender);
                self.collect(index, out);
            }
            return;
        }
        // What it understands may not be known yet on the link to it; then lengths must do.
        if digest != 0 && self.nodes.extended().contains(sender) {
            if digest != self.digest_of(holders) {
                let nodes: Vec<NodeId> = holders.iter().map(|node| self.nodes.id(node)).collect();
                self.send(
                    sender,
                    Outgoing::Other(Box::new(Message::Holders { job: id, nodes: nodes.into() })),
                    out,
                );
            }
            return self.tell(sender, id, Notice::GotAck { known: true }, out);
        }
        if holders.len() <= nodes_known {
            self.tell(sender, id, Notice::GotAck { known: true }, out);
        } else {
            self.collect(index, out);
        }
    }

    /// GOTACK: another node knows that the job is acknowledged, or does not know the job.
    pub(super) fn got_ack(&mut self, sender: NodeIndex, id: JobId, known: bool, out: &mut Effects) {
        let Some(index) = self.jobs.find(&id) else { return };
        let job = &mut self.jobs[index];
        if job.state != JobState::Acked {
            return;
        }
        if job.is_dummy() && known {
            self.recently_removed.insert(id, self.now);
            return self.drop_record(index);
        }
        if known && !job.is_dummy() {
            job.holders.insert(sender);
        }
        job.confirmed.insert(sender);
        if self.is_collected(index) {
            self.delete_everywhere(index, out);
        }
    }

    /// DELJOB: the job is to be forgotten, whatever its state.
    pub(super) fn del_job_message(&mut self, id: JobId, out: &mut Effects) {
        self.recently_removed.insert(id, self.now);
        let Some(index) = self.jobs.find(&id) else { return };
        if self.jobs[index].state == JobState::WaitReplication {
            self.give_up(index, Refusal::GoneBeforeReplicated, out);
        } else {
            let job = &self.jobs[index];
            // A client has ended it at a node that does not hold it.
            if job.state != JobState::Acked && self.cancelled.contains(&id, self.now) {
                self.leave_trace(index, EndReason::Cancelled);
            } else if job.state != JobState::Acked && job.flags.contains(JobFlags::DELIVERED) {
                self.leave_trace(index, EndReason::Acknowledged);
            }
            self.drop_record(index);
        }
    }

    /// HOLDERS: these nodes may hold the job too. No nodes: the sender does not know the job.
    pub(super) fn holders(&mut self, sender: NodeIndex, id: JobId, nodes: &[NodeId], out: &mut Effects) {
        match self.jobs.find(&id) {
            Some(index) if nodes.is_empty() => self.is_no_holder(sender, index, out),
            Some(index) => self.learn_holders(index, nodes, out),
            None if nodes.is_empty() => {}
            None => self.disown(sender, id, out),
        }
    }

    /// A node, which takes this one for a holder, says where a job is that is not known here: it is over, or this node
    /// has lost its copy, and a new one may have to be made.
    pub(super) fn disown(&mut self, sender: NodeIndex, id: JobId, out: &mut Effects) {
        if self.recently_removed.contains(&id, self.now) {
            self.answer_for_the_gone(sender, id, out);
        } else if self.nodes.extended().contains(sender) {
            let message = Message::Holders { job: id, nodes: Vec::new().into() };
            self.send(sender, Outgoing::Other(Box::new(message)), out);
        }
    }

    /// Tells one node, which does not seem to know, that the job is acknowledged.
    pub(super) fn tell_of_ack(&mut self, node: NodeIndex, index: JobIndex, out: &mut Effects) {
        let job = &mut self.jobs[index];
        if !job.is_dummy() {
            job.holders.insert(node);
        }
        let again =
            if job.flags.tries() > 0 { job.doubt_confirmations(NodeSet::only(node)) } else { NodeSet::EMPTY };
        self.ask_for_ack(index, again.union(NodeSet::only(node)), out);
    }

    /// A node talks about a job that is unknown here; if it was forgotten a moment ago, it is over.
    pub(super) fn answer_for_the_gone(&mut self, sender: NodeIndex, id: JobId, out: &mut Effects) {
        if self.recently_removed.contains(&id, self.now) {
            self.tell(sender, id, Notice::SetAck { nodes_known: 0, digest: 0, done: false }, out);
        }
    }
}
