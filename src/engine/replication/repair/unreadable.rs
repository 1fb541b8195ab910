//! Fetches a body from another holder when it was spilled to disk and cannot be read back.
//!
//! The fault may be temporary, and the other holders may have it too. So the replica stays unchanged until a body has
//! arrived. A request that is lost or cannot be answered is repeated when a later read fails.
//!
//! The router calls `request_body` when a read fails. A holder answers in `body_requested` with a replica, whose body
//! `take_requested_body` stores.

use std::collections::BTreeMap;

use crate::bus::Message;
use crate::engine::api::spill::Purpose;
use crate::engine::api::{Effects, Outgoing};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::replication::adding::images::{Report, image_of};
use crate::engine::replication::adding::{holders, removed_bindings, replica_sender};
use crate::engine::runtime::JobIndex;
use crate::engine::store::{BodyReads, MemoryLevel, Phase, Store, successor_of};
use crate::types::{Derivation, JobId, JobImage, Millis, NodeIndex, NodeSet, SpilledBody, UnixMillis};

/// Each body is requested at most once in this time.
const REQUEST_PERIOD: Millis = Millis(1000);
/// No more bodies are requested in a period once they total this many bytes, since each holder reads them into memory.
const BYTES_PER_PERIOD: u64 = 8 << 20;
/// How long a request stays open.
const ANSWER_TIMEOUT: Millis = Millis(60_000);
/// The most open requests, and the most sources that `note_source` remembers.
const MAX_REQUESTS: usize = 10_000;

/// The bodies that this node has requested.
#[derive(Debug, Default)]
pub(in crate::engine::replication) struct BodyRequests {
    open: BTreeMap<JobId, Request>,
    period_ends: UnixMillis,
    period_bytes: u64,
}

#[derive(Debug)]
struct Request {
    made_at: UnixMillis,
    /// The holders that had no link when the request was made. A message with the unreadable body may just have closed
    /// it.
    unsent: NodeSet,
}

impl BodyRequests {
    /// Whether a request may be made now. If so, it counts against the period.
    fn admit(&mut self, id: JobId, at: SpilledBody, now: UnixMillis) -> bool {
        if self.period_ends <= now {
            (self.period_ends, self.period_bytes) = (now + REQUEST_PERIOD, 0);
            self.open.retain(|_, request| now < request.made_at + ANSWER_TIMEOUT);
        }
        let is_due = self
            .open
            .get(&id)
            .map_or(self.open.len() < MAX_REQUESTS, |last| last.made_at + REQUEST_PERIOD <= now);
        let is_admitted = is_due && self.period_bytes < BYTES_PER_PERIOD;
        self.period_bytes += if is_admitted { at.size() } else { 0 };
        is_admitted
    }

    /// Sends a node the requests that have waited for its link.
    pub(in crate::engine::replication) fn send_postponed(
        &mut self,
        local: &mut Local,
        node: NodeIndex,
        out: &mut Effects,
    ) {
        for (id, request) in self.open.iter_mut().filter(|(_, request)| request.unsent.contains(node)) {
            request.unsent.remove(node);
            local.nodes.send_if_supported(
                NodeSet::only(node),
                &Message::NeedBody { job: *id, lacking: None },
                out,
            );
        }
    }
}

impl Replicator {
    /// Asks the other holders for a job's body, if it is still stored at `at`.
    pub(crate) fn request_body(&mut self, local: &mut Local, id: JobId, at: SpilledBody, out: &mut Effects) {
        let store = &local.store;
        let index = store.jobs.find(&id).filter(|index| store.jobs[*index].body().spilled() == Some(at));
        let Some(index) = index else { return };
        // The other holders may not have a dead letter or a moved job yet, but they have its source, with the same
        // body.
        let source = local.spiller.sources.remove(&id);
        for id in source.into_iter().chain(has_replicas(store, index).then_some(id)) {
            let holders = store.jobs.find(&id).map_or(NodeSet::EMPTY, |index| store.jobs[index].holders());
            let (others, now) = (holders.without(NodeSet::only(NodeIndex::MYSELF)), store.now);
            if !others.is_empty() && self.body_requests.admit(id, at, now) {
                let unsent = others.without(local.nodes.recipients());
                self.body_requests.open.insert(id, Request { made_at: now, unsent });
                local.nodes.send_if_supported(others, &Message::NeedBody { job: id, lacking: None }, out);
            }
        }
    }

    /// Takes the body of an arriving replica, if this node has requested it.
    #[inline]
    pub(in crate::engine::replication) fn take_requested_body(
        &mut self,
        store: &mut Store,
        image: &JobImage<'_>,
    ) {
        if !self.body_requests.open.is_empty()
            && image.extras.body_reference().is_none()
            && self.body_requests.open.remove(&image.id).is_some()
        {
            replace_body(store, image);
        }
    }
}

/// Gives the body of a replica to its job, and to that job's dead letter or moved job.
#[cold]
fn replace_body(store: &mut Store, image: &JobImage<'_>) {
    let successors = [Derivation::DeadLetter, Derivation::Move].map(|why| successor_of(&image.id, why));
    for id in successors.into_iter().chain([image.id]) {
        if let Some(index) = store.jobs.find(&id)
            && store.jobs[index].body().len() == image.body.len()
            && store.memory_level() < MemoryLevel::Critical
        {
            store.replace_spilled_body(index, image.body.clone().into());
        }
    }
}

/// Remembers the source of a dead letter or moved job with a spilled body, before that job is sent to holders that may
/// have only the source.
pub(in crate::engine::replication) fn note_source(local: &mut Local, successor: JobIndex, source: JobId) {
    let (job, sources) = (&local.store.jobs[successor], &mut local.spiller.sources);
    if job.body().spilled().is_some() {
        if sources.len() >= MAX_REQUESTS {
            sources.pop_first();
        }
        sources.insert(job.id, source);
    }
}

/// Whether several nodes may store the job's body.
fn has_replicas(store: &Store, index: JobIndex) -> bool {
    let job = &store.jobs[index];
    !matches!(job.phase, Phase::Ended | Phase::Replicating) && !job.is_at_most_once()
}

/// Handles NEEDBODY from a holder that cannot read the body of a job.
pub(crate) fn body_requested(local: &mut Local, sender: NodeIndex, id: JobId, out: &mut Effects) {
    send_body(local, id, sender, &BodyReads::default(), out);
}

/// Answers a request with a replica. A spilled body is read first, because a message whose body cannot be read closes
/// the link.
pub(crate) fn send_body(local: &mut Local, id: JobId, node: NodeIndex, reads: &BodyReads, out: &mut Effects) {
    let Some(index) = local.store.jobs.find(&id).filter(|index| has_replicas(&local.store, *index)) else {
        return;
    };
    let to = local.nodes.id(node);
    // Notes that the body is needed. If it is on disk, `fetch_missing` starts the read, after which the
    // router calls this function again.
    reads.whole(&local.store.jobs[index]);
    if !reads.fetch_missing(|| Purpose::Body { id, to }, out) && !reads.has_failed() {
        holders::learn_holders(local, index, &[to], out);
        removed_bindings::send_ahead(local, index, NodeSet::only(node), out);
        let image = image_of(
            local,
            index,
            replica_sender::delay_for_replicas(&local.store, index),
            Report::attached_if(local.nodes.current_members().contains(node)),
            out,
        );
        local.nodes.send(node, Outgoing::ReplJob { image, no_reply: true, late_holder: false }, out);
    }
}
