//! Encodes a job, and this node's view of it, for other nodes.
//!
//! - An image is the whole job, as REPLJOB and YOURJOBS carry it.
//! - The ownership record names the job's owner and its stage there (`ownership/mod.rs`).
//! - A report is the ownership record, the holders and the extras that can change. STATE and BID carry one, and an
//!   image may.

use crate::bus::JobReport;
use crate::engine::api::effect::{Image, ImageFields};
use crate::engine::api::{BodyView, Effects};
use crate::engine::local::Local;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::{JobFlags, Phase, Store};
use crate::types::extras::{
    BATCH_COUNTS, BATCH_FAILURE, BodyReference, COMMITTED, DELIVERIES, FOLLOWED, HISTORY, KEY, LAST_ERROR,
    MORE_ATTEMPTS, ORIGINAL_DELAY, OWNERSHIP, POSTPONED, PROGRESS, QUEUE_CHECKSUM, TIMEOUTS, TOKEN, Tag,
};
use crate::types::ownership::{Ownership, Version};
use crate::types::{Extras, JobId, Millis, NodeIndex, NodeSet, Span32};

/// The extras that the owner changes while a job is live.
const MUTABLE_EXTRAS: [Tag; 12] = [
    BATCH_COUNTS,
    BATCH_FAILURE,
    COMMITTED,
    FOLLOWED,
    TIMEOUTS,
    DELIVERIES,
    MORE_ATTEMPTS,
    POSTPONED,
    LAST_ERROR,
    HISTORY,
    TOKEN,
    PROGRESS,
];

/// Returns the nodes that can be sent the whole job now. A node on a new link is treated as Disque 1.0-rc1 until it has
/// announced its features, and would get the job without its extras. A later attempt reaches it.
pub(in crate::engine::replication) fn possible_receivers(local: &Local, index: JobIndex) -> NodeSet {
    let linked = local.nodes.recipients();
    if local.store.jobs.extras_at(index).is_empty() {
        linked
    } else {
        linked.without(local.nodes.unknown_members())
    }
}

/// Returns a job's ownership record as it is sent. An RC1 owner issues no versions, so its record has the lowest.
pub(in crate::engine::replication) fn ownership_of(local: &Local, index: JobIndex) -> Ownership {
    let job = &local.store.jobs[index];
    let (term, step) = (job.term(), job.step());
    let version = match job.owner() {
        owner if owner != Some(NodeIndex::MYSELF) && !job.has_announcing_owner() => {
            Version { term: 0, owner: Version::UNKNOWN_OWNER, step: 0 }
        }
        owner => {
            Version { term, owner: owner.map_or(Version::UNKNOWN_OWNER, |node| local.nodes.id(node)), step }
        }
    };
    let (stage, due) = match job.phase {
        Phase::Replicating => (local.store.jobs.first_stage(index), job.end_of_delay(local.store.now)),
        _ => (job.stage(), job.requeue_at()),
    };
    Ownership { version, stage, due, nacks: job.nacks(), additional_deliveries: job.additional_deliveries() }
}

/// Returns this node's report of a live job. It lists the holders, confirmed ones first, unless there are exactly as
/// many as requested and all have confirmed.
pub(in crate::engine::replication) fn report_of(local: &Local, index: JobIndex) -> JobReport {
    let job = &local.store.jobs[index];
    let (holders, mut confirmed) = (job.holders(), job.replicas().confirmed().intersection(job.holders()));
    // The receiver of a transfer relies on these confirmations. It may have checked a restarted holder before it had
    // this job, and would then never learn that the replica is gone.
    if job.is_transferred() {
        confirmed = confirmed.without(local.nodes.unchecked_holders());
    }
    // The usual case, in which the list is left empty.
    let is_regular = holders.len() == u32::from(job.replicate()) && holders == confirmed;
    let listed = confirmed.iter().chain(holders.without(confirmed).iter()).filter(|_| !is_regular);
    let mut extras = Extras::NONE;
    for (tag, value) in local.store.jobs.extras(job).iter().filter(|(tag, _)| MUTABLE_EXTRAS.contains(tag)) {
        extras.set(tag, value);
    }
    if let Some(sum) = queue_checksum(&local.store, index).filter(|_| job.is_owned()) {
        extras.set(QUEUE_CHECKSUM, &sum);
    }
    JobReport {
        job: job.id,
        record: ownership_of(local, index),
        holders: listed.map(|node| local.nodes.id(node)).collect(),
        confirmed: confirmed.len() as u8,
        extras,
    }
}

/// Returns a checksum of the queue's name if the job may be the successor of a hand-off, because the two sides of a
/// partition can create the same successor in different queues.
pub(in crate::engine::replication) fn queue_checksum(store: &Store, index: JobIndex) -> Option<[u8; 4]> {
    let job = &store.jobs[index];
    // A job of a fan-out and a job with a key also have derived IDs, but are not successors.
    let may_differ = job.id.may_be_derived()
        && !job.is_at_most_once()
        && job.queue != QueueId::NONE
        && !job.flags.contains(JobFlags::BOUND)
        && store.jobs.extras(job).get(KEY).is_none();
    may_differ.then(|| crc32c::crc32c(store.queues.name(job.queue)).to_le_bytes())
}

/// Whether a replica must carry a report. Without one, the receiver assumes a new job that the sender owns.
#[inline]
pub(super) fn needs_report(local: &Local, index: JobIndex) -> bool {
    let job = &local.store.jobs[index];
    job.phase != Phase::Replicating && !(job.is_owned() && ownership_of(local, index).version.is_implied())
}

/// Whether an image carries this node's report of the job. Only nodes that speak the ownership protocol may get one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine::replication) enum Report {
    Omitted,
    Attached,
}

impl Report {
    #[inline]
    pub(in crate::engine::replication) fn attached_if(condition: bool) -> Report {
        if condition { Report::Attached } else { Report::Omitted }
    }
}

/// A delay above this always travels with a replica, and so does one above a hundredth of the job's TTL.
const LONG_DELAY: Millis = Millis(864_000);

/// Encodes a job and its holders into `out`. `delay` is how long the receiver must wait before it may queue the job.
pub(in crate::engine::replication) fn image_of(
    local: &Local,
    index: JobIndex,
    delay: Span32,
    report: Report,
    out: &mut Effects,
) -> Image {
    image_with_reference(local, index, delay, report, None, out)
}

/// Like [`image_of`], but omits the body if the receiver is to take that of the job `body_of`.
pub(super) fn image_with_reference(
    local: &Local,
    index: JobIndex,
    delay: Span32,
    report: Report,
    body_of: Option<JobId>,
    out: &mut Effects,
) -> Image {
    let job = &local.store.jobs[index];
    let may_be_requeued = job.phase != Phase::Replicating && !job.is_at_most_once();
    let mut flags = job.flags;
    // An RC1 node would write this bit to its AOF, where it has another meaning.
    if flags.contains(JobFlags::GROWS)
        && !local.nodes.current_members().contains_all(local.nodes.recipients())
    {
        flags.remove(JobFlags::GROWS);
    }
    if flags.contains(JobFlags::TENTATIVE)
        && !local.nodes.rc1_members().intersection(job.holders()).is_empty()
    {
        flags.remove(JobFlags::TENTATIVE);
    }
    let fields = ImageFields {
        id: job.id,
        state: job.state() as u8,
        flags: flags.to_wire() | if may_be_requeued { JobFlags::WARNS_ON_WIRE } else { 0 },
        replicate: u16::from(job.replicate()),
        expires_at: job.expires_at(),
        ctime: job.ctime,
        delay,
        retry: job.retry(),
        nacks: job.nacks(),
        additional_deliveries: job.additional_deliveries(),
    };
    let nodes = job.holders().iter().map(|node| local.nodes.id(node));
    let (queue, extras) = (local.store.queues.name_of(job).unwrap_or_default(), local.store.jobs.extras(job));
    // The receiver sees only the remaining delay, but needs the whole delay to compute the job's age for WORKING.
    let is_long =
        job.delay().millis().0 > (job.expires_at().since(job.ctime.millis()).0 / 100).min(LONG_DELAY.0);
    let with_delay = delay != job.delay() && is_long && extras.get(ORIGINAL_DELAY).is_none();
    if !with_delay && report == Report::Omitted && body_of.is_none() {
        return out.add_image(fields, queue, job.body(), nodes, extras);
    }
    let mut extras = extras.clone();
    if with_delay {
        extras.set(ORIGINAL_DELAY, &job.delay().millis().0.to_le_bytes());
    }
    if report == Report::Attached {
        extras.set(OWNERSHIP, &report_of(local, index).to_bytes(local.store.now));
    }
    let Some(other) = body_of else { return out.add_image(fields, queue, job.body(), nodes, &extras) };
    extras.set_body_reference(BodyReference { job: other, len: job.body().len() as u32 });
    out.add_image(fields, queue, BodyView::Small(b""), nodes, &extras)
}

/// Returns the bytes of a job's body, extras and queue name, which are the parts of its image that can be large.
pub(super) fn payload_len(store: &Store, index: JobIndex) -> usize {
    let job = &store.jobs[index];
    job.body().len() + store.jobs.extras(job).bytes().len() + store.queues.name(job.queue).len()
}
