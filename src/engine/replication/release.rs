//! An at-most-once job changes its node in two phases, so that neither a lost message nor a restart loses or repeats it.
//!
//! 1. The sender sends a replica, which the receiver keeps reserved. Without a confirmation the sender queues the job again.
//! 2. The sender removes its record and releases the replica. It repeats that until the receiver confirms it.
//!
//! A release is idempotent: it acts only on a reserved replica that names its sender as a holder.

use std::collections::BTreeMap;

use super::Replicator;
use crate::bus::Features;
use crate::bus::internal::Message;
use crate::engine::api::effect::{Effects, Hold, Outgoing};
use crate::engine::api::request::states::JobState;
use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::job::JobFlags;
use crate::engine::store::phase::Phase;
use crate::types::{JobId, JobImage, Millis, NodeIndex, NodeSet, Span32, UnixMillis};

const REPEAT_EVERY: Millis = Millis(200);

/// The releases that their receivers have not confirmed.
#[derive(Debug, Default)]
pub(crate) struct Releases {
    open: BTreeMap<JobId, Release>,
    repeat_at: Option<UnixMillis>,
}

#[derive(Clone, Copy, Debug)]
struct Release {
    to: NodeIndex,
    /// When the receiver is to queue the job.
    due: UnixMillis,
    sent_at: UnixMillis,
    expires_at: UnixMillis,
}

impl Releases {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.repeat_at
    }

    pub(super) fn forget_node(&mut self, node: NodeIndex) {
        self.open.retain(|_, release| release.to != node);
    }

    /// Releases the replica at another node. The caller removes this node's record in the same step.
    pub(super) fn release(
        &mut self,
        store: &mut Store,
        index: JobIndex,
        to: NodeIndex,
        delay: Span32,
        out: &mut Effects,
    ) {
        if !store.nodes.those_with(Features::EXTENSIONS).contains(to) {
            return;
        }
        let (job, now) = (&store.jobs[index], store.rt.now);
        let (id, release) =
            (job.id, Release { to, due: now + delay.millis(), sent_at: now, expires_at: job.expires_at });
        self.open.insert(id, release);
        store.rt.work_by(*self.repeat_at.get_or_insert(now + REPEAT_EVERY));
        send_release(store, id, release, out);
    }

    pub(super) fn repeat(&mut self, store: &mut Store, out: &mut Effects) {
        let now = store.rt.now;
        if self.repeat_at.is_none_or(|at| at > now) {
            return;
        }
        // A job that has come back may be on its way to the same node again, and must not be released there early.
        self.open.retain(|id, release| release.expires_at > now && store.jobs.find(id).is_none());
        self.repeat_at = (!self.open.is_empty()).then(|| now + REPEAT_EVERY);
        // While the disk fails, messages do not wait for it, and a restart could find the job here again.
        if !store.disk_fails {
            for (id, release) in self.open.iter().filter(|(_, release)| release.sent_at + REPEAT_EVERY <= now)
            {
                send_release(store, *id, *release, out);
            }
        }
    }
}

fn send_release(store: &mut Store, id: JobId, release: Release, out: &mut Effects) {
    store.hold_replies(Hold::Policy);
    let delay = release.due.since(store.rt.now);
    store.send_if_supported(NodeSet::only(release.to), &Message::Release { job: id, delay }, out);
}

impl Replicator {
    /// A node has confirmed its reserved replica of an at-most-once job.
    pub(super) fn reservation_confirmed(
        &mut self,
        store: &mut Store,
        sender: NodeIndex,
        index: JobIndex,
        out: &mut Effects,
    ) {
        let can_release = store.nodes.those_with(Features::EXTENSIONS).contains(sender) && !store.disk_fails;
        if can_release {
            self.releases.release(store, index, sender, Span32::ZERO, out);
            store.drop_record(index);
        }
    }

    pub(crate) fn release_confirmed(&mut self, sender: NodeIndex, id: JobId) {
        if self.releases.open.get(&id).is_some_and(|release| release.to == sender) {
            self.releases.open.remove(&id);
        }
    }

    /// How many jobs would be lost if this node stopped for good now, although it has no record of them.
    pub(crate) fn open_releases(&self, store: &Store) -> usize {
        if !store.nodes.is_leaving() {
            return 0;
        }
        self.releases.open.values().filter(|release| store.nodes.alive().contains(release.to)).count()
    }
}

/// Whether this node has sent the replica of the first phase, and waits for its confirmation.
pub(super) fn awaits_reservation(store: &Store, index: JobIndex) -> bool {
    let job = &store.jobs[index];
    job.is_at_most_once() && job.phase == Phase::Delayed && job.flags.contains(JobFlags::HANDED_ON)
}

/// Sends the replica of the first phase.
pub(crate) fn send_reservation(store: &mut Store, id: JobId, to: NodeIndex, out: &mut Effects) {
    if let Some(index) = store.jobs.find(&id).filter(|index| awaits_reservation(store, *index)) {
        let image = store.image_of(index, Span32::ZERO, out);
        store.nodes.send(to, Outgoing::ReplJob { image, no_reply: false, late_holder: false }, out);
    }
}

/// Whether this is the replica of a first phase. This node has asked for the job, and takes it even if memory is short.
pub(super) fn is_requested(store: &Store, sender: NodeIndex, image: &JobImage<'_>) -> bool {
    image.retry.is_zero()
        && image.state == JobState::Active as u8
        && !store.nodes.without_leaving(NodeSet::only(sender)).is_empty()
        && !store.nodes.is_leaving()
        && !store.disk_fails
        && image.expires_at > store.rt.now
}

/// Another node releases a job. Returns the replica that the caller is to queue or delay, if there is one.
pub(crate) fn take_release(
    store: &mut Store,
    sender: NodeIndex,
    id: JobId,
    out: &mut Effects,
) -> Option<JobIndex> {
    store.hold_replies(Hold::Policy);
    store.send_if_supported(NodeSet::only(sender), &Message::Released { job: id }, out);
    store.jobs.find(&id).filter(|index| {
        let job = &store.jobs[*index];
        job.phase == Phase::Reserved && job.holders().contains(sender)
    })
}
