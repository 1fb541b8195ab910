//! What a driver calls to keep bodies in segment files. One that never sets limits needs none of this.
//!
//! The driver owes the engine three things:
//!
//! 1. It completes the reads of [`Effects::pending_bodies`] before their replies and messages leave, and hands each
//!    [`Fetch`] back to [`resume`].
//! 2. It reports a segment as written only when it is durable, and the log has the format for references.
//! 3. It deletes an [`unused`] segment only when the records so far are durable and no read needs it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::api::spill::Purpose;
pub use super::api::spill::{Fetch, SpillLimits};
use super::features::history::read;
use super::features::query::dashboard;
use super::replication::{outcome_transfer, unreadable};
use super::store::spill::reads::BodyReads;
use super::{Effects, Engine, HandedJob};
use crate::aof::{NewSegment, Unmoved};
use crate::types::{
    JobId, NodeId, NodeIndex, PendingBody, ReadFailure, SegmentKey, SpillFacts, SpilledBody, UnixMillis,
};

/// Says when bodies move to segments; `None` stops new segments. The engine must be writing records.
pub fn set_limits(engine: &mut Engine, limits: Option<SpillLimits>) {
    engine.store.set_spill_limits(limits);
}

/// A segment's file has this size, or is gone. Before loading, the driver tells of all that exist.
pub fn set_segment_size(engine: &mut Engine, number: u32, size: Option<u64>) {
    engine.store.memory.segments.set_size(number, size);
}

/// The segments that are as long as a header.
pub(crate) fn header_only(engine: &Engine) -> Vec<u32> {
    engine.store.memory.segments.header_only()
}

/// Before loading: the jobs that records place in this segment have ended.
pub(crate) fn set_emptied(engine: &mut Engine, number: u32, key: SegmentKey) {
    engine.store.memory.segments.set_emptied(number, key);
}

/// The last body that is referred to in each segment. Visits all jobs if there are segments.
pub(crate) fn last_bodies(engine: &Engine) -> impl Iterator<Item = SpilledBody> {
    let mut last = BTreeMap::new();
    for at in engine.store.spilled_bodies().take(engine.store.memory.segments.totals().bodies as usize) {
        last.entry(at.segment).and_modify(|known| *known = at.max(*known)).or_insert(at);
    }
    last.into_values()
}

/// After loading: the segments that jobs refer to and that do not exist.
pub fn missing(engine: &Engine) -> impl Iterator<Item = u32> {
    engine.store.memory.segments.missing()
}

/// After loading: whether the files have references that the engine has dropped, such as those of expired jobs. Then no segment
/// may be deleted before the next rewrite is finished.
pub fn take_skipped_references(engine: &mut Engine) -> bool {
    engine.store.memory.segments.take_skipped()
}

/// The segments that nothing refers to any more.
pub fn unused(engine: &Engine) -> impl Iterator<Item = u32> {
    engine.store.memory.segments.unused()
}

/// Those of them that may be emptied even though the records that released them cannot be written.
pub(crate) fn finished(engine: &Engine) -> impl Iterator<Item = u32> {
    engine.store.memory.segments.finished()
}

/// Whether any segment exists or is being written.
pub(crate) fn has_segments(engine: &Engine) -> bool {
    engine.store.memory.segments.len() > 0
}

pub(crate) fn has_segment(engine: &Engine, number: u32) -> bool {
    engine.store.memory.segments.contains(number)
}

/// Whether new jobs should wait for the disk.
pub(crate) fn is_behind(engine: &Engine) -> bool {
    engine.store.is_spilling_behind()
}

/// Whether the segments have reached their limit.
pub(crate) fn is_full(engine: &Engine) -> bool {
    engine.store.are_segments_full()
}

/// Makes repair rest while many reads are pending.
pub(crate) fn set_reads_behind(engine: &mut Engine, are_behind: bool) {
    engine.store.spiller.are_reads_behind = are_behind;
}

/// The size of the spilled bodies that are referred to.
pub(crate) fn live_bytes(engine: &Engine) -> u64 {
    engine.store.memory.segments.totals().live
}

/// The figures that the engine knows.
pub(crate) fn facts(engine: &Engine) -> SpillFacts {
    let segments = &engine.store.memory.segments;
    let totals = segments.totals();
    SpillFacts {
        bodies: totals.bodies,
        live_bytes: totals.live,
        disk_bytes: totals.size,
        segments: segments.len() as u64,
        ..SpillFacts::default()
    }
}

/// When [`work`] has something to do. Any step can change that.
pub fn next_work(engine: &Engine) -> Option<UnixMillis> {
    engine.store.next_spill_work()
}

/// What a piece of work has led to.
#[derive(Debug)]
#[non_exhaustive]
pub struct Worked {
    /// A segment for the driver to write. It answers with [`written`].
    pub to_write: Option<Arc<NewSegment>>,
    /// How many corrupt bodies were dropped.
    pub corrupt: u64,
}

/// Does a bounded piece of spilling or compaction.
pub fn work(engine: &mut Engine, now: UnixMillis, out: &mut Effects) -> Worked {
    step(engine, now, out, |engine, out| {
        let done = engine.store.spill_some();
        let dropped = done.corrupt.into_iter().map(|(id, at)| u64::from(drop_body(engine, id, at, out)));
        Worked { corrupt: dropped.sum(), to_write: done.to_write }
    })
}

/// A segment is durable, but for the bodies that could not be moved into it. `None`: it could not be written, and does not exist.
pub fn written(engine: &mut Engine, now: UnixMillis, number: u32, result: Option<Unmoved>) {
    engine.store.rt.now = engine.store.rt.now.max(now);
    engine.store.segment_was_written(number, result);
}

/// A read has failed. True if the body is corrupt, and this node drops its copy. An unreadable one is requested from other nodes.
pub fn read_failed(engine: &mut Engine, now: UnixMillis, body: &PendingBody, out: &mut Effects) -> bool {
    step(engine, now, out, |engine, out| {
        if body.failure() == Some(ReadFailure::Corrupt) {
            return drop_body(engine, body.job(), body.at(), out);
        }
        engine.replicator.request_body(&mut engine.store, body.job(), body.at(), out);
        false
    })
}

/// The reply with a job was not sent, because the job's own body could not be read.
pub fn postpone(engine: &mut Engine, now: UnixMillis, job: &HandedJob, out: &mut Effects) {
    step(engine, now, out, |engine, out| engine.store.postpone_unread(job, out));
}

fn drop_body(engine: &mut Engine, id: JobId, at: SpilledBody, out: &mut Effects) -> bool {
    let was_retained = engine.store.drop_retained_body(id, at);
    if was_retained {
        tracing::error!(job = %id, segment = at.segment, "a spilled body is corrupt; this node retains the job no more");
    }
    engine.replicator.drop_corrupt(&mut engine.store, id, at, out) || was_retained
}

/// The replies with these jobs still wait for the disk, so their leases must not run out.
pub fn renew_leases(engine: &mut Engine, now: UnixMillis, jobs: &[HandedJob], out: &mut Effects) {
    step(engine, now, out, |engine, _| jobs.iter().for_each(|job| engine.store.renew_unsent(job)));
}

/// All reads of a fetch are complete: goes on with what needed them.
pub fn resume(engine: &mut Engine, now: UnixMillis, fetch: Fetch, out: &mut Effects) {
    step(engine, now, out, |engine, out| {
        let Engine { store, replicator, searches, features, .. } = engine;
        let reads = BodyReads::of(fetch.bodies);
        let find = |id: &NodeId| {
            if *id == store.nodes.me() { Some(NodeIndex::MYSELF) } else { store.nodes.find_member(id) }
        };
        match fetch.purpose {
            Purpose::Page { asked_by, question, cursor, search } => {
                let Some(node) = find(&asked_by) else { return };
                dashboard::answer_page(store, node, (question, cursor, search.as_ref()), &reads, out);
            }
            Purpose::Retained { asked_by, question, range } => match find(&asked_by) {
                Some(NodeIndex::MYSELF) => {
                    if let Some(page) = features.readings.answer_myself(store, question, range, &reads, out) {
                        features.replays.replay_page(store, replicator, searches, page, out);
                    }
                }
                Some(node) => read::answer_node(store, node, question, range, &reads, out),
                None => {}
            },
            Purpose::Bulk { asked_by, request } => {
                features.bulk.resume_bulk(store, replicator, (asked_by, request), &reads, out);
            }
            Purpose::Body { id, to } => {
                let Some(node) = find(&to) else { return };
                unreadable::send_body(store, id, node, &reads, out);
            }
            Purpose::Outcome { id, to } => {
                let Some(node) = find(&to) else { return };
                outcome_transfer::send_outcome(store, id, node, &reads, out);
            }
        }
    });
}

/// Runs something as [`Engine::step`] runs an input.
fn step<T>(
    engine: &mut Engine,
    now: UnixMillis,
    out: &mut Effects,
    run: impl FnOnce(&mut Engine, &mut Effects) -> T,
) -> T {
    engine.store.rt.now = engine.store.rt.now.max(now);
    let result = run(engine, out);
    engine.settle(out);
    engine.store.save_changed_nodes(out);
    engine.store.remember(out);
    result
}
