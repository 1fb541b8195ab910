//! Forgetting jobs everywhere: ACKJOB, FASTACK, DELJOB, and the collection of acknowledgements from all nodes that may
//! hold a copy (docs/internals/protocol/jobs.md, "Acknowledging").
//!
//! An acknowledged job is kept, without its body, until every node that may hold a copy has confirmed the
//! acknowledgement; else a holder that was away would deliver the job again. Acknowledged is final.

use rand::Rng as _;

use super::{Replicator, copy, handoff, outcome, repair};
use crate::bus::internal::Message;
use crate::bus::{Notice, holders_digest};
use crate::engine::api::effect::{Effects, Hold, Outgoing};
use crate::engine::api::reply::{Refusal, Reply};
use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::details::job_ids;
use crate::engine::store::job::JobFlags;
use crate::engine::store::lifecycle::due::Due;
use crate::engine::store::phase::Phase;
use crate::types::extras::RESULT;
use crate::types::{ArgList, EndReason, ExpBackoff, JobId, Millis, NodeId, NodeIndex, NodeSet};

/// The delay between two attempts to collect.
const COLLECT: ExpBackoff = ExpBackoff::new(Millis(1000), Millis(180_000));

/// Widest addition to a pause, so that many jobs do not come at once.
const PAUSE_JITTER: u64 = 500;

impl Replicator {
    /// ACKJOB: how many of the jobs were known here and not yet acknowledged.
    pub(crate) fn ack_jobs(
        &mut self,
        store: &mut Store,
        ids: ArgList<'_>,
        result: Option<&[u8]>,
        out: &mut Effects,
    ) -> Reply {
        if result.is_some_and(|result| store.exceeds_log_limit(ids.len() * result.len())) {
            return Reply::Refused(Refusal::RecordsTooLarge);
        }
        let mut count = 0;
        // Also of what was done before: that may not be safe yet.
        store.hold_replies(Hold::Policy);
        for text in ids.iter() {
            let Ok(id) = JobId::parse(text) else { continue };
            count += i64::from(self.ack_job(store, id, result, out));
        }
        Reply::Int(count)
    }

    /// A worker has done a job. True if that was news.
    pub(crate) fn ack_job(
        &mut self,
        store: &mut Store,
        id: JobId,
        result: Option<&[u8]>,
        out: &mut Effects,
    ) -> bool {
        self.withdraw_letter(store, &id, out);
        if let Some(result) = result {
            set_result(store, id, result);
        }
        self.acknowledge_by_id(store, id, EndReason::Acknowledged, out)
    }

    /// Acknowledges a job, whether this node knows it or not; true if it does, and that was news.
    pub(crate) fn acknowledge_by_id(
        &mut self,
        store: &mut Store,
        id: JobId,
        why: EndReason,
        out: &mut Effects,
    ) -> bool {
        let Some(index) = store.jobs.find(&id) else {
            ack_unknown(store, id, why, out);
            return false;
        };
        self.ack_known(store, index, why, out)
    }

    pub(crate) fn ack_known(
        &mut self,
        store: &mut Store,
        index: JobIndex,
        why: EndReason,
        out: &mut Effects,
    ) -> bool {
        let id = store.jobs[index].id;
        if store.jobs[index].phase == Phase::Replicating {
            self.ended_while_replicating(store, index, why == EndReason::Acknowledged, out);
            if store.jobs.find(&id) != Some(index) {
                ack_unknown(store, id, why, out);
                return true;
            }
        }
        let job = &store.jobs[index];
        if !job.is_shared() && job.phase != Phase::Ended {
            // Nobody else must know.
            store.end(index, why);
            return true;
        }
        outcome::tell_end_reason(store, index, why, out);
        let news = store.acknowledge(index, why);
        collect(store, index, out);
        news
    }

    /// FASTACK: deletes jobs everywhere, as well as one message to each node can.
    pub(crate) fn fast_ack_jobs(&mut self, store: &mut Store, ids: ArgList<'_>, out: &mut Effects) -> Reply {
        let mut count = 0;
        store.hold_replies(Hold::Policy);
        for text in ids.iter() {
            let Ok(id) = JobId::parse(text) else { continue };
            self.withdraw_letter(store, &id, out);
            let found = store.jobs.find(&id);
            let phase = found.map(|index| store.jobs[index].phase);
            if phase.is_none_or(|phase| phase == Phase::Ended || phase.is_held()) {
                // It may have a dead letter at other nodes, and DELJOB does not say that a worker has done it.
                store.send_if_supported(
                    store.nodes.members(),
                    &Message::Ended { job: id, reason: EndReason::Acknowledged },
                    out,
                );
            }
            match found {
                Some(index) => {
                    count += 1;
                    if store.keep_of(index).is_some() {
                        // All holders must hear how it ended.
                        self.ack_known(store, index, EndReason::Acknowledged, out);
                    } else {
                        self.end_everywhere(store, index, out);
                    }
                }
                None => store.tell_all(store.nodes.members(), id, Notice::DelJob, out),
            }
        }
        Reply::Int(count)
    }

    /// DELJOB: deletes jobs from this node only.
    pub(crate) fn delete_jobs(&mut self, store: &mut Store, ids: ArgList<'_>, out: &mut Effects) -> Reply {
        store.hold_replies(Hold::Policy);
        let mut count = 0;
        for id in job_ids(ids) {
            let Some(index) = store.jobs.find(&id) else { continue };
            count += 1;
            match store.jobs[index].phase {
                Phase::Replicating => self.give_up(store, index, Refusal::GoneBeforeReplicated, out),
                phase => {
                    if phase == Phase::Ended {
                        // A holder that has not heard of the acknowledgement must not bring the job back.
                        store.recently_removed.insert(id, store.rt.now);
                    }
                    store.end(index, EndReason::Deleted);
                }
            }
        }
        Reply::Int(count)
    }

    /// Ends a job in whatever state here and, without asking back, elsewhere.
    fn end_everywhere(&mut self, store: &mut Store, index: JobIndex, out: &mut Effects) {
        if store.jobs[index].phase == Phase::Replicating {
            self.give_up(store, index, Refusal::GoneBeforeReplicated, out);
        } else {
            store.count_end(index, EndReason::Acknowledged);
            delete_everywhere(store, index, out);
        }
    }

    /// SETACK: another node knows that the job is acknowledged, and wants to know who else does.
    pub(crate) fn set_ack(
        &mut self,
        store: &mut Store,
        sender: NodeIndex,
        id: JobId,
        nodes_known: u32,
        digest: u32,
        done: bool,
        out: &mut Effects,
    ) {
        store.hold_replies(Hold::Policy);
        if done {
            self.withdraw_letter(store, &id, out);
        }
        let Some(index) = store.jobs.find(&id) else {
            // A copy of it may still be on its way here.
            store.recently_removed.insert(id, store.rt.now);
            if done && !id.is_at_least_once() {
                handoff::refuse_late_letter(store, &id);
            }
            if nodes_known > 0 {
                self.name_possible_takers(store, sender, id, out);
            }
            return store.tell(sender, id, Notice::GotAck { known: false }, out);
        };
        if store.jobs[index].phase == Phase::Replicating {
            self.ended_while_replicating(store, index, done, out);
            if store.jobs.find(&id) != Some(index) {
                return store.tell(sender, id, Notice::GotAck { known: true }, out);
            }
        }
        if !done && handoff::keep_until_replaced(store, index) {
            return;
        }
        if nodes_known > 0 && store.jobs[index].is_dummy() {
            // The sender knows the job, and the holders: it collects, and nothing need be remembered here.
            store.recently_removed.insert(id, store.rt.now);
            store.drop_record(index);
            return store.tell(sender, id, Notice::GotAck { known: false }, out);
        }
        if done && nodes_known == 0 && store.is_counted_here(index) {
            // The node that the worker told does not know the job, nor its queue.
            store.count_end(index, EndReason::Acknowledged);
        }

        let news = store.acknowledged_elsewhere(index, done);
        if nodes_known > 0 && !store.jobs[index].is_dummy() {
            store.add_holders(index, NodeSet::only(sender));
        }
        answer_set_ack(store, sender, index, nodes_known, digest, out);
        if news && store.jobs.get(index).is_some_and(|job| job.id == id) {
            collect_later(store, index);
        }
    }

    /// DELJOB: the job is to be forgotten, whatever its state.
    pub(crate) fn del_job_message(&mut self, store: &mut Store, id: JobId, out: &mut Effects) {
        store.recently_removed.insert(id, store.rt.now);
        let Some(index) = store.jobs.find(&id) else { return };
        if store.jobs[index].phase == Phase::Replicating {
            self.give_up(store, index, Refusal::GoneBeforeReplicated, out);
        } else {
            let job = &store.jobs[index];
            // A client has ended it at a node that does not hold it.
            if job.phase != Phase::Ended && store.cancelled.contains(&id, store.rt.now) {
                store.record_outcome(index, EndReason::Cancelled);
            } else if job.phase != Phase::Ended && job.flags.contains(JobFlags::DELIVERED) {
                store.record_outcome(index, EndReason::Acknowledged);
            }
            store.drop_record(index);
        }
    }
}

/// What came out of a job goes into its outcome when it ends. If this node does not know the job, others may.
fn set_result(store: &mut Store, id: JobId, result: &[u8]) {
    match store.jobs.find(&id) {
        Some(index) if store.jobs[index].phase != Phase::Ended => {
            store.jobs.set_extra(index, RESULT, result);
        }
        None if !store.nodes.is_alone() && !store.recently_removed.contains(&id, store.rt.now) => {
            store.record_foreign_outcome(id, result);
        }
        _ => {}
    }
}

/// Forgets a job here, and tells the nodes that may hold a copy to do so too.
pub(super) fn delete_everywhere(store: &mut Store, index: JobIndex, out: &mut Effects) {
    let job = &store.jobs[index];
    let (id, holders) = (job.id, job.holders());
    if job.is_shared() || job.is_dummy() {
        store.recently_removed.insert(id, store.rt.now);
    }
    store.tell_all(holders, id, Notice::DelJob, out);
    store.drop_record(index);
}

/// An acknowledged job's next attempt to collect, unless something happens before.
fn collect_later(store: &mut Store, index: JobIndex) {
    let jitter = store.rt.rng.next_u64() % PAUSE_JITTER;
    let pause = COLLECT.delay(store.jobs[index].flags.tries()).0;
    store.set_due(index, Due::Attempt(store.rt.now + Millis(pause + jitter)));
}

/// The time of an acknowledged job has come: another attempt.
pub(crate) fn on_acked_timer(store: &mut Store, index: JobIndex, out: &mut Effects) {
    let job = &mut store.jobs[index];
    if job.requeue_at <= store.rt.now {
        let tries = job.flags.tries();
        job.flags.set_tries(tries + 1);
        collect(store, index, out);
    }
}

/// Forgets an acknowledged job once every node that may hold a copy has confirmed, else asks those that have not.
/// The sets are compared by their members: equal sizes prove nothing.
pub(crate) fn collect(store: &mut Store, index: JobIndex, out: &mut Effects) {
    if is_collected(store, index) {
        return delete_everywhere(store, index, out);
    }
    let job = &store.jobs[index];
    if store.disk_fails && job.is_dummy() && job.id.is_from(&store.nodes.me()) {
        // The file may still have the job as active. Other nodes would take it for gone, and confirm that to its worker.
        return collect_later(store, index);
    }
    let asked = if job.is_dummy() { store.nodes.members() } else { job.holders() };
    ask_for_ack(store, index, asked.without(job.replicas.acknowledged()), out);
    collect_later(store, index);
}

/// Tells some nodes that the job is acknowledged, and wants to hear that they know.
pub(crate) fn ask_for_ack(store: &mut Store, index: JobIndex, nodes: NodeSet, out: &mut Effects) {
    let job = &store.jobs[index];
    let (id, delivered) = (job.id, job.holders());
    let (nodes_known, digest) = (delivered.len(), digest_of(store, delivered));
    let done = job.flags.contains(JobFlags::DONE);
    let nodes =
        if done { nodes } else { nodes.without(handoff::send_successor_ahead(store, index, nodes, out)) };
    // First, on the same link: who confirms the acknowledgement knows the result.
    outcome::tell_outcome(store, nodes, id, out);
    store.tell_all(nodes, id, Notice::SetAck { nodes_known, digest, done }, out);
}

fn is_collected(store: &Store, index: JobIndex) -> bool {
    let job = &store.jobs[index];
    // A job that nobody knows is not looked for any more when everybody has said so. A failing node may know it.
    if job.is_dummy() {
        return !store.rt.is_joining && job.replicas.acknowledged().contains_all(store.nodes.members());
    }
    job.replicas.acknowledged().contains_all(job.holders())
}

/// The digest of a set of holders; 0 for none, which stands for "does not know the job".
fn digest_of(store: &Store, nodes: NodeSet) -> u32 {
    if nodes.is_empty() { 0 } else { holders_digest(nodes.iter().map(|node| store.nodes.id(node))) }
}

/// ACKJOB of a job that this node does not know: others may know it, now or when they are back. A leaving node
/// remembers the acknowledgement as well, until everybody has heard of it: nobody else would.
fn ack_unknown(store: &mut Store, id: JobId, why: EndReason, out: &mut Effects) {
    // The only holder of an at-most-once job may miss the message, and would then deliver a cancelled job.
    if !id.is_at_least_once() && why == EndReason::Acknowledged {
        return ack_unknown_once(store, id, why, out);
    }
    // Also if the job was removed here a moment ago: that does not prove that all holders know of its end.
    if store.nodes.is_alone() && !store.rt.is_joining {
        return;
    }
    // The ID tells the time to live in whole minutes, rounded down.
    let life = Millis::from_secs((u64::from(id.ttl_minutes()) + 1) * 60);
    let index = store.remember_unknown_ack(id, life);
    if why == EndReason::Acknowledged {
        store.jobs[index].flags.insert(JobFlags::DONE);
    }
    collect(store, index, out);
}

/// The same for an at-most-once job. No node will deliver the job again, so this node remembers nothing. The job's dead
/// letter may be at any node, and only SETACK says that a worker has done the job.
fn ack_unknown_once(store: &mut Store, id: JobId, why: EndReason, out: &mut Effects) {
    let members = store.nodes.members();
    let hear_of_success = if why == EndReason::Acknowledged {
        members.intersection(store.nodes.extended())
    } else {
        NodeSet::EMPTY
    };
    if !hear_of_success.is_empty() {
        handoff::refuse_late_letter(store, &id);
    }
    outcome::tell_outcome(store, members, id, out);
    store.tell_all(hear_of_success, id, Notice::SetAck { nodes_known: 0, digest: 0, done: true }, out);
    store.tell_all(members.without(hear_of_success), id, Notice::DelJob, out);
}

/// The one who knows of most possible holders collects. Peers that tell a digest are told
/// the holders they lack instead, since lists of equal length may differ.
fn answer_set_ack(
    store: &mut Store,
    sender: NodeIndex,
    index: JobIndex,
    nodes_known: u32,
    digest: u32,
    out: &mut Effects,
) {
    let job = &store.jobs[index];
    let (id, holders, is_dummy) = (job.id, job.holders(), job.is_dummy());
    if is_dummy || nodes_known == 0 {
        // A dummy of ours proves nothing: it must not make the sender stop looking. But one who knows
        // only that the job is acknowledged may leave the rest to this node.
        store.tell(sender, id, Notice::GotAck { known: !is_dummy }, out);
        if !is_dummy {
            store.confirm_end(index, NodeSet::only(sender));
            collect(store, index, out);
        }
        return;
    }
    // What it understands may not be known yet on the link to it; then lengths must do.
    if digest != 0 && store.nodes.extended().contains(sender) {
        if digest != digest_of(store, holders) {
            let nodes: Vec<NodeId> = holders.iter().map(|node| store.nodes.id(node)).collect();
            store.nodes.send(
                sender,
                Outgoing::Other(Box::new(Message::Holders { job: id, nodes: nodes.into() })),
                out,
            );
        }
        return store.tell(sender, id, Notice::GotAck { known: true }, out);
    }
    if holders.len() <= nodes_known {
        store.tell(sender, id, Notice::GotAck { known: true }, out);
    } else {
        collect(store, index, out);
    }
}

/// GOTACK: another node knows that the job is acknowledged, or does not know the job.
pub(crate) fn got_ack(store: &mut Store, sender: NodeIndex, id: JobId, known: bool, out: &mut Effects) {
    let Some(index) = store.jobs.find(&id) else { return };
    let job = &store.jobs[index];
    if job.phase != Phase::Ended {
        return;
    }
    if job.is_dummy() && known {
        store.recently_removed.insert(id, store.rt.now);
        return store.drop_record(index);
    }
    if known && !job.is_dummy() {
        store.add_holders(index, NodeSet::only(sender));
    } else if !job.is_dummy() && !job.replicas.acknowledged().contains(sender) {
        repair::suspect_unknown_holders(store, index);
    }
    store.confirm_end(index, NodeSet::only(sender));
    if is_collected(store, index) {
        delete_everywhere(store, index, out);
    }
}

/// HOLDERS: these nodes may hold the job too. No nodes: the sender does not know the job.
pub(crate) fn holders(store: &mut Store, sender: NodeIndex, id: JobId, nodes: &[NodeId], out: &mut Effects) {
    match store.jobs.find(&id) {
        Some(index) if nodes.is_empty() => copy::is_no_holder(store, sender, index, out),
        Some(index) => {
            copy::learn_holders(store, index, nodes, out);
            repair::repair_later_if_responsible(store, index);
        }
        None if nodes.is_empty() => {}
        None => disown(store, sender, id, out),
    }
}

/// A node, which takes this one for a holder, says where a job is that is not known here: it is over, or this node
/// has lost its copy, and a new one may have to be made.
pub(super) fn disown(store: &mut Store, sender: NodeIndex, id: JobId, out: &mut Effects) {
    if store.recently_removed.contains(&id, store.rt.now) {
        answer_for_the_gone(store, sender, id, out);
    } else if store.nodes.extended().intersection(store.nodes.linked()).contains(sender) {
        let message = Message::Holders { job: id, nodes: Vec::new().into() };
        store.nodes.send(sender, Outgoing::Other(Box::new(message)), out);
    } else {
        store.references.note_unanswered(sender);
    }
}

/// Tells one node, which does not seem to know, that the job is acknowledged.
pub(crate) fn tell_of_ack(store: &mut Store, node: NodeIndex, index: JobIndex, out: &mut Effects) {
    if !store.jobs[index].is_dummy() {
        store.add_holders(index, NodeSet::only(node));
    }
    handoff::doubt_successor(store, index, node);
    let is_repeated = store.jobs[index].flags.tries() > 0;
    let again = if is_repeated { store.doubt_end(index, NodeSet::only(node)) } else { NodeSet::EMPTY };
    ask_for_ack(store, index, again.union(NodeSet::only(node)), out);
}

/// A node talks about a job that is unknown here; if it was forgotten a moment ago, it is over.
pub(crate) fn answer_for_the_gone(store: &mut Store, sender: NodeIndex, id: JobId, out: &mut Effects) {
    if store.recently_removed.contains(&id, store.rt.now) {
        store.tell(sender, id, Notice::SetAck { nodes_known: 0, digest: 0, done: false }, out);
    }
}
