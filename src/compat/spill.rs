//! What a driver calls to keep bodies in segment files. One that never sets limits needs none of this.
//!
//! The driver owes the engine three things:
//!
//! 1. It completes the reads of [`Effects::pending_bodies`] before their replies and messages leave, and hands each
//!    [`Fetch`] back to [`resume`].
//! 2. It reports a segment as written only when it is durable, and the log has the format for references.
//! 3. It deletes an [`unused`] segment only when the records so far are durable and no read needs it.

use std::sync::Arc;

use super::engine::{Effects, Engine};
use crate::aof::{NewSegment, Unmoved};
use crate::engine::HandedJob;
use crate::engine::internal::{Effect, Input, SpillInput};
pub use crate::engine::internal::{Fetch, SpillLimits};
use crate::types::{PendingBody, UnixMillis};

/// What a piece of work has led to.
#[derive(Debug)]
#[non_exhaustive]
pub struct Worked {
    /// A segment for the driver to write. It answers with [`written`].
    pub to_write: Option<Arc<NewSegment>>,
    /// How many corrupt bodies were dropped.
    pub corrupt: u64,
}

/// Says when bodies move to segments; `None` stops new segments. The engine must be writing records.
pub fn set_limits(engine: &mut Engine, limits: Option<SpillLimits>) {
    engine.core.segments_mut().set_limits(limits);
}

/// A segment's file has this size, or is gone. Before loading, the driver tells of all that exist.
pub fn set_segment_size(engine: &mut Engine, number: u32, size: Option<u64>) {
    engine.core.segments_mut().set_size(number, size);
}

/// After loading: the segments that jobs refer to and that do not exist.
pub fn missing(engine: &Engine) -> impl Iterator<Item = u32> {
    engine.core.segments().missing()
}

/// After loading: whether the files have references that the engine has dropped, such as those of expired jobs. Then no segment
/// may be deleted before the next rewrite is finished.
pub fn take_skipped_references(engine: &mut Engine) -> bool {
    engine.core.segments_mut().take_skipped_references()
}

/// The segments that nothing refers to any more.
pub fn unused(engine: &Engine) -> impl Iterator<Item = u32> {
    engine.core.segments().unused()
}

/// When [`work`] has something to do. Any step can change that.
pub fn next_work(engine: &Engine) -> Option<UnixMillis> {
    engine.core.segments().next_work()
}

/// Does a bounded piece of spilling or compaction.
pub fn work(engine: &mut Engine, now: UnixMillis, out: &mut Effects) -> Worked {
    step(engine, now, SpillInput::Work, out)
}

/// A segment is durable, but for the bodies that could not be moved into it. `None`: it could not be written, and does not exist.
pub fn written(engine: &mut Engine, now: UnixMillis, number: u32, result: Option<Unmoved>) {
    engine.core.segments_mut().set_written(now, number, result);
}

/// A read has failed. True if the body is corrupt, and this node drops its copy. An unreadable one is requested from other nodes.
pub fn read_failed(engine: &mut Engine, now: UnixMillis, body: &PendingBody, out: &mut Effects) -> bool {
    step(engine, now, SpillInput::ReadFailed(body), out).corrupt > 0
}

/// The reply with a job was not sent, because the job's own body could not be read.
pub fn postpone(engine: &mut Engine, now: UnixMillis, job: &HandedJob, out: &mut Effects) {
    step(engine, now, SpillInput::Postpone(job), out);
}

/// The replies with these jobs still wait for the disk, so their leases must not run out.
pub fn renew_leases(engine: &mut Engine, now: UnixMillis, jobs: &[HandedJob], out: &mut Effects) {
    step(engine, now, SpillInput::RenewLeases(jobs), out);
}

/// All reads of a fetch are complete: goes on with what needed them.
pub fn resume(engine: &mut Engine, now: UnixMillis, fetch: Fetch, out: &mut Effects) {
    step(engine, now, SpillInput::Resume(Box::new(fetch)), out);
}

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
