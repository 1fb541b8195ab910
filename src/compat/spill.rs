//! The released API for spilling job bodies to segment files when memory is short. A driver needs none of
//! this unless it calls [`set_limits`].
//!
//! The driver has three obligations:
//!
//! 1. It completes the reads of [`Effects::pending_bodies`] before their replies and messages are sent, and
//!    passes each [`Fetch`] back to [`resume`].
//! 2. It reports a segment as written only when it is durable, and the log has the format for references.
//! 3. It deletes an [`unused`] segment only when the records so far are durable and no read needs it.

use std::sync::Arc;

use super::engine::{Effects, Engine};
use crate::aof::{NewSegment, Unmoved};
use crate::engine::HandedJob;
use crate::engine::internal::{Effect, Input, SpillInput};
pub use crate::engine::internal::{Fetch, SpillLimits};
use crate::types::{PendingBody, UnixMillis};

/// The result of a call to [`work`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Worked {
    /// A segment that the driver must write, and then report with [`written`].
    pub to_write: Option<Arc<NewSegment>>,
    /// How many corrupt bodies were dropped.
    pub corrupt: u64,
}

/// Sets when bodies move to segments. `None` stops new segments. The engine must be writing records.
pub fn set_limits(engine: &mut Engine, limits: Option<SpillLimits>) {
    engine.core.segments_mut().set_limits(limits);
}

/// Reports the size of a segment's file, or `None` if it is deleted. Before loading, the driver reports all
/// existing segments.
pub fn set_segment_size(engine: &mut Engine, number: u32, size: Option<u64>) {
    engine.core.segments_mut().set_size(number, size);
}

/// Returns the segments that jobs refer to but that do not exist. Call this after loading.
pub fn missing(engine: &Engine) -> impl Iterator<Item = u32> {
    engine.core.segments().missing()
}

/// Returns whether the loaded files have references that the engine has dropped, such as those of expired
/// jobs. If so, no segment may be deleted until the next rewrite is finished.
pub fn take_skipped_references(engine: &mut Engine) -> bool {
    engine.core.segments_mut().take_skipped_references()
}

/// Returns the segments that nothing refers to any more.
pub fn unused(engine: &Engine) -> impl Iterator<Item = u32> {
    engine.core.segments().unused()
}

/// Returns when [`work`] is next due. Any step can change that.
pub fn next_work(engine: &Engine) -> Option<UnixMillis> {
    engine.core.segments().next_work()
}

/// Performs a bounded batch of spilling or compaction.
pub fn work(engine: &mut Engine, now: UnixMillis, out: &mut Effects) -> Worked {
    step(engine, now, SpillInput::Work, out)
}

/// Reports that a segment is durable, except for the bodies in `result`, which could not be moved into it.
/// `None` means that the segment could not be written, and does not exist.
pub fn written(engine: &mut Engine, now: UnixMillis, number: u32, result: Option<Unmoved>) {
    engine.core.segments_mut().set_written(now, number, result);
}

/// Reports a failed read. Returns true if the body is corrupt, and this node drops its replica. An unreadable
/// body is requested from other nodes.
pub fn read_failed(engine: &mut Engine, now: UnixMillis, body: &PendingBody, out: &mut Effects) -> bool {
    step(engine, now, SpillInput::ReadFailed(body), out).corrupt > 0
}

/// Reports that a job was not delivered, because its body could not be read.
pub fn postpone(engine: &mut Engine, now: UnixMillis, job: &HandedJob, out: &mut Effects) {
    step(engine, now, SpillInput::Postpone(job), out);
}

/// Renews the leases of jobs whose replies still wait for the disk, so that they do not expire.
pub fn renew_leases(engine: &mut Engine, now: UnixMillis, jobs: &[HandedJob], out: &mut Effects) {
    step(engine, now, SpillInput::RenewLeases(jobs), out);
}

/// Resumes the work that waited for a fetch, once all its reads are complete.
pub fn resume(engine: &mut Engine, now: UnixMillis, fetch: Fetch, out: &mut Effects) {
    step(engine, now, SpillInput::Resume(Box::new(fetch)), out);
}

/// Passes one input to the internal engine, and returns the effects for which the released `Effect` has no
/// variant.
fn step(engine: &mut Engine, now: UnixMillis, input: SpillInput<'_>, out: &mut Effects) -> Worked {
    let mut worked = Worked { to_write: None, corrupt: 0 };
    for effect in out.record(|out| engine.core.step(now, Input::Spill(input), out)) {
        match effect {
            Effect::WriteSegment(segment) => worked.to_write = Some(Arc::clone(segment)),
            Effect::CorruptBodyDropped => worked.corrupt += 1,
            _ => {}
        }
    }
    worked
}
