//! Sends END to the holders of an ended job, and repeats it until each has confirmed it with GOTACK. Then DELJOB
//! removes the job on all of them.
//!
//! For a placeholder, this node asks all members, until a holder answers or none has the job.
//!
//! After an ended job is collected, a tombstone keeps a late replica from reviving it. An RC1 node has its own
//! messages for ends.

use rand::Rng as _;

use super::super::{handoff, rc1};
use super::outcome::known_end;
use super::{NOT_A_HOLDER, bare_end, outcome};
use crate::bus::{End, Notice, holders_digest};
use crate::engine::api::{Effects, Outgoing};
use crate::engine::local::Local;
use crate::engine::replication::repair::pace::attached_bytes;
use crate::engine::replication::repair::resync;
use crate::engine::replication::send;
use crate::engine::runtime::{Bulk, Event, JobIndex};
use crate::engine::store::{Due, JobFlags, Phase};
use crate::engine::timeouts::{END_BACKOFF, END_JITTER_MS};
use crate::types::{EndReason, JobId, JobImage, Millis, NodeIndex, NodeSet};

/// Removes a job here, and sends DELJOB to its other holders.
pub(in crate::engine::replication) fn delete_everywhere(
    local: &mut Local,
    index: JobIndex,
    out: &mut Effects,
) {
    let job = &local.store.jobs[index];
    let (id, holders, is_known_elsewhere) =
        (job.id, job.holders(), job.is_shared() || job.is_ack_placeholder());
    if job.phase != Phase::Ended {
        // DELJOB is not confirmed, so a link that breaks may lose it. The next link then asks again
        // (`repair/recovery.rs`).
        local.nodes.references.note_unanswered(holders);
    }
    send::send_notice_to_all(local, holders, id, Notice::DelJob, out);
    if is_known_elsewhere { local.store.remove_with_tombstone(index) } else { local.store.drop_record(index) }
}

/// Sets the timer that repeats an ended job's END.
pub(in crate::engine::replication) fn collect_later(local: &mut Local, index: JobIndex) {
    collect_after(local, index, END_BACKOFF.delay(local.store.jobs[index].end_repeats()));
}

fn collect_after(local: &mut Local, index: JobIndex, delay: Millis) {
    debug_assert_eq!(local.store.jobs[index].phase, Phase::Ended);
    let jitter = local.rt.rng.next_u64() % END_JITTER_MS;
    local.store.set_due(index, Due::Attempt(local.store.now + Millis(delay.0 + jitter)));
}

/// Handles the timer of an ended job: repeats its END.
pub(crate) fn on_timer(local: &mut Local, index: JobIndex, out: &mut Effects) {
    debug_assert_eq!(local.store.jobs[index].phase, Phase::Ended);
    let job = &local.store.jobs[index];
    if job.requeue_at() > local.store.now {
        return;
    }
    // A node that is catching up gets its ends at its own pace. The timers of a large backlog would flood it.
    let awaited = job.holders().without(job.replicas().acknowledged());
    if !job.is_ack_placeholder() && !awaited.is_empty() && local.rt.catching_up.contains_all(awaited) {
        return collect_later(local, index);
    }
    let repeats = job.end_repeats();
    if !awaited.intersection(local.nodes.recipients()).is_empty() {
        // The first END may still wait on a slow link, and repeating all of them would only lengthen that wait.
        if !local.rt.windows.is_open(Bulk::Ends) {
            return collect_after(local, index, END_BACKOFF.delay(0_u8));
        }
        local.rt.windows.count(Bulk::Ends, JobImage::MIN_LEN as u64 + attached_bytes(&local.store, job));
    }
    local.store.jobs.marks(index).set_end_repeats(repeats + 1);
    collect(local, index, out);
}

/// Deletes an ended job if all holders have confirmed the end. Otherwise sends END to those that have not.
pub(crate) fn collect(local: &mut Local, index: JobIndex, out: &mut Effects) {
    debug_assert_eq!(local.store.jobs[index].phase, Phase::Ended);
    if is_collected(local, index) {
        return delete_everywhere(local, index, out);
    }
    let job = &local.store.jobs[index];
    if local.store.disk.fails && job.is_ack_placeholder() && job.id.is_from(&local.nodes.me()) {
        // The AOF may still have the job as active. Other nodes would consider it ended, and confirm that to its
        // worker.
        return collect_later(local, index);
    }
    let asked = if job.is_ack_placeholder() { local.nodes.members() } else { job.holders() };
    request_confirmation(local, index, asked.without(job.replicas().acknowledged()), out);
    collect_later(local, index);
}

/// Sends END to `nodes`, each in its own protocol. A node on a new link is skipped until it has announced its protocol.
pub(crate) fn request_confirmation(local: &mut Local, index: JobIndex, nodes: NodeSet, out: &mut Effects) {
    debug_assert_eq!(local.store.jobs[index].phase, Phase::Ended);
    // If the job was replaced by a successor, such as its dead letter, the nodes must get that first.
    let plan = handoff::send_successor_ahead(local, index, nodes, out);
    let (nodes, job) = (nodes.without(plan.postponed), &local.store.jobs[index]);
    let (id, reason) = (job.id, job.end_reason());
    let digest = digest_of(local, job.holders());
    let end = End {
        digest,
        is_uncounted: job.is_ack_placeholder(),
        age: job.age_of_fan_out(local.store.now),
        ..bare_end(reason)
    };
    // The outcome goes first on the same link, so a node that confirms the end has the result.
    outcome::announce_outcome(local, nodes, id, out);
    for node in nodes.intersection(local.nodes.current_members()).iter() {
        let end = End { has_successor: plan.must_keep_source.contains(node), ..end };
        local.nodes.send(node, Outgoing::End { job: id, end }, out);
    }
    rc1::send_end(local, nodes.intersection(local.nodes.rc1_members()), index, digest, out);
}

/// Sends END for a job that this node does not hold, to those of `nodes` that speak the ownership protocol.
pub(in crate::engine::replication) fn send_end_as_non_holder(
    local: &mut Local,
    nodes: NodeSet,
    id: JobId,
    reason: Option<EndReason>,
    out: &mut Effects,
) {
    let end = bare_end(reason);
    for node in nodes.intersection(local.nodes.current_members()).iter() {
        local.nodes.send(node, Outgoing::End { job: id, end }, out);
    }
}

/// Notifies all members, once, that a worker has completed an at-most-once job. Any of them may have its dead letter.
pub(super) fn broadcast_at_most_once_ack(local: &mut Local, id: JobId, out: &mut Effects) {
    let end = End { is_uncounted: true, ..bare_end(Some(EndReason::Acknowledged)) };
    outcome::announce_outcome(local, local.nodes.members(), id, out);
    for node in local.nodes.current_members().iter() {
        local.nodes.send(node, Outgoing::End { job: id, end }, out);
    }
    let others = local.nodes.members().without(local.nodes.current_members());
    send::send_notice_to_all(local, others, id, Notice::DelJob, out);
}

/// Whether this node knows the whole cluster, so that a job which no member has exists nowhere.
pub(crate) fn knows_all_members(local: &Local) -> bool {
    !local.rt.is_joining && !local.nodes.has_unmet_members(local.store.now)
}

/// Whether all nodes that may hold an ended job have confirmed its end.
pub(super) fn is_collected(local: &Local, index: JobIndex) -> bool {
    let job = &local.store.jobs[index];
    // A placeholder needs the answer of every member, including failing ones, since any of them may have the job.
    if job.is_ack_placeholder() {
        return knows_all_members(local) && job.replicas().acknowledged().contains_all(local.nodes.members());
    }
    job.replicas().acknowledged().contains_all(job.holders())
}

/// Returns the digest of a set of holders. The empty set of a placeholder has the digest [`NOT_A_HOLDER`].
pub(in crate::engine::replication) fn digest_of(local: &Local, nodes: NodeSet) -> u32 {
    if nodes.is_empty() {
        NOT_A_HOLDER
    } else {
        holders_digest(nodes.iter().map(|node| local.nodes.id(node)))
    }
}

/// Handles GOTACK: the sender has recorded the job's end. `known` says that it holds the job.
pub(crate) fn got_ack(local: &mut Local, sender: NodeIndex, id: JobId, known: bool, out: &mut Effects) {
    let Some(index) = local.store.jobs.find_ended(&id) else {
        return;
    };
    let job = &local.store.jobs[index];
    if job.is_ack_placeholder() && known {
        // A holder collects the confirmations from now on, so the placeholder is no longer needed.
        return local.store.remove_with_tombstone(index);
    }
    if job.end_reason() == Some(EndReason::Distributed)
        && !job.is_ack_placeholder()
        && local.nodes.current_members().contains(sender)
    {
        // A holder that has created its replicas of a topic's bound jobs usually confirms with STORED, so this one may
        // lack them.
        local.store.emit(Event::FanOutUnconfirmed { node: sender, created: job.ctime });
    }
    let job = &local.store.jobs[index];
    if known {
        local.store.add_holders(index, NodeSet::only(sender));
    } else if !job.is_ack_placeholder() && !job.replicas().acknowledged().contains(sender) {
        resync::suspect_unknown_holders(local, index);
    }
    local.store.jobs.confirm_end(index, NodeSet::only(sender));
    if is_collected(local, index) {
        delete_everywhere(local, index, out);
    }
}

/// Sends END to a node that treats an ended job as live, and adds that node to the holders.
pub(crate) fn send_end_to(local: &mut Local, node: NodeIndex, index: JobIndex, out: &mut Effects) {
    debug_assert_eq!(local.store.jobs[index].phase, Phase::Ended);
    if !local.store.jobs[index].is_ack_placeholder() {
        local.store.add_holders(index, NodeSet::only(node));
    }
    // From now on the end is confirmed singly, not as part of a range (`numbering.rs`).
    local.store.jobs.marks(index).flags_mut().remove(JobFlags::NUMBERED);
    let is_repeated = local.store.jobs[index].end_repeats() > 0;
    let must_reconfirm =
        if is_repeated { local.store.jobs.reconfirm_end(index, NodeSet::only(node)) } else { NodeSet::EMPTY };
    request_confirmation(local, index, must_reconfirm.union(NodeSet::only(node)), out);
}

/// Answers a message about a job that has no record here. If the job has a tombstone, notifies the sender that it has
/// ended.
pub(crate) fn answer_for_removed_job(local: &mut Local, sender: NodeIndex, id: JobId, out: &mut Effects) {
    if !local.store.was_removed(&id) {
        return;
    }
    local.nodes.references.note_unanswered(NodeSet::only(sender));
    if local.nodes.current_members().contains(sender) {
        send_end_as_non_holder(local, NodeSet::only(sender), id, known_end(&local.store, &id), out);
    } else {
        rc1::send_end_of_removed_job(local, sender, id, out);
    }
}
