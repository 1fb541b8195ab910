//! Refuses the replicas in a message that was under way for longer than this node's tombstones last.
//!
//! A broken link delivers its buffered messages when it works again. Their jobs may have ended meanwhile, and many later
//! ends may have displaced their tombstones. Storing such a replica would revive its job. Refusing it is safe, because
//! the sender keeps its own replica, and sends the job again if it still needs to.

use super::replica_receiver;
use crate::bus::Message;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::replication::handoff::is_known;
use crate::engine::replication::ownership;
use crate::engine::runtime::Event;
use crate::types::{NodeIndex, UnixMillis};

/// Refuses the replicas of unknown jobs in a message, if this node has dropped tombstones that are younger than the message.
/// Returns what remains of the message.
pub(crate) fn without_late_replicas<'a>(
    local: &mut Local,
    sender: NodeIndex,
    message: Message<'a>,
    sent_at: UnixMillis,
    out: &mut Effects,
) -> Option<Message<'a>> {
    let store = &local.store;
    // The replica of an at-most-once job is also stale if its term is over, and the record of that can be dropped too.
    let is_at_most_once = match &message {
        Message::ReplJob { job, .. } | Message::SyncJob { job } => !job.id.is_at_least_once(),
        Message::ReplJobs { first, .. } => !first.id.is_at_least_once(),
        _ => false,
    };
    let may_lack_past_term = is_at_most_once && sent_at <= store.tombstones.terms_forgotten_until(store.now);
    let may_lack_tombstone = sent_at <= store.tombstones.removed.forgotten_until(store.now);
    if !may_lack_tombstone && !may_lack_past_term {
        return Some(message);
    }
    match message {
        Message::ReplJob { job, .. } | Message::SyncJob { job } if !is_known(store, job.id) => {
            replica_receiver::report_refusal(local, sender, &job);
            None
        }
        Message::ReplJobs { first, others }
            if !is_known(store, first.id) || others.iter().any(|job| !is_known(store, job.id)) =>
        {
            replica_receiver::refuse_batch(local, sender, &first, &others);
            None
        }
        // An at-most-once job is accepted even so. Its sender keeps no replica, so a refusal would lose the job.
        Message::YourJobs { jobs } => {
            let (jobs, late): (Vec<_>, Vec<_>) =
                jobs.into_iter().partition(|job| !job.id.is_at_least_once() || is_known(store, job.id));
            for job in late {
                ownership::report_no_replica(local, sender, job.id, out);
                local.store.emit(Event::TransferredJobEnded { job: job.id, from: sender });
            }
            Some(Message::YourJobs { jobs })
        }
        other => Some(other),
    }
}
