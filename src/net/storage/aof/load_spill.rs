//! Spills bodies to segment files while the AOF loads, for an AOF that was written when the node had more memory.
//!
//! Nothing is logged during the load. The AOF still contains these bodies, so after a crash the new segments are merely
//! unused files. The event loop writes them synchronously, because the loader would have to wait for them anyway.

use std::collections::BTreeSet;

use crate::aof::{FileLayer as _, Names, NewSegment};
use crate::disk::OsFiles;
use crate::engine::{Engine, SpillLimits};
use crate::net::storage::reserve::Usage;
use crate::types::{UnixMillis, size_text};

/// The segments that a load has created. Dropping this value deletes them, so that a failed start leaves none behind.
pub(super) struct LoadSpill {
    files: OsFiles,
    names: Names,
    limits: SpillLimits,
    /// Whether memory has been low. Until then nothing spills, so that an ordinary restart writes no segment.
    has_begun: bool,
    /// The numbers of the segments that this load has written and not deleted.
    made: BTreeSet<u32>,
    written_bytes: u64,
}

impl LoadSpill {
    pub(super) fn new(files: OsFiles, names: Names, limits: SpillLimits) -> LoadSpill {
        LoadSpill { files, names, limits, has_begun: false, made: BTreeSet::new(), written_bytes: 0 }
    }

    /// Spills as many bodies as the limits require. After a failed write, bodies stay in memory until loading has
    /// ended.
    pub(super) fn spill_to_limits(&mut self, engine: &mut Engine, now: UnixMillis) {
        if !self.has_begun {
            if !engine.segments().is_memory_short() {
                return;
            }
            self.has_begun = true;
            engine.segments_mut().set_limits(Some(self.limits));
        }
        if engine.segments().is_full() {
            self.remove_unused(engine);
        }
        while let Some(segment) = engine.segments_mut().spill_while_loading() {
            self.remove_unused(engine);
            let is_written = self.write(&segment, engine);
            // A segment that was written lacks none of its bodies. `None` reports a failed write.
            let lacking_bodies = is_written.then(Vec::new);
            engine.segments_mut().set_written(now, segment.number(), lacking_bodies);
        }
    }

    /// Deletes the new segments that later records have made unused, by ending their jobs or relocating the bodies.
    fn remove_unused(&mut self, engine: &mut Engine) {
        let unused: Vec<u32> = engine.segments().unused().filter(|number| self.has_made(*number)).collect();
        for number in unused {
            if self.files.remove(&self.names.segment(number)).is_ok() {
                self.made.remove(&number);
                engine.segments_mut().set_size(number, None);
            }
        }
    }

    /// Writes a segment, unless that would take disk space reserved for the AOF. Returns whether it was
    /// written.
    fn write(&mut self, segment: &NewSegment, engine: &Engine) -> bool {
        if let Some(disk) = self.files.capacity() {
            let (jobs, compaction) = (engine.segments().footprint(), self.limits.segment_bytes);
            let reserve = Usage { disk, files: 0, jobs, compaction }.reserve();
            if disk.free < reserve.max(segment.size()) {
                tracing::error!(
                    free = size_text(disk.free),
                    reserved = size_text(reserve),
                    "bodies stay in memory: the rest of the disk is reserved for the append-only file"
                );
                return false;
            }
        }
        if let Err(failure) = segment.write(&mut self.files, &self.names) {
            let (call, reason) = (failure.call, failure.reason);
            tracing::error!(call, reason, "bodies stay in memory: a segment cannot be written");
            return false;
        }
        if self.written_bytes == 0 {
            tracing::info!("memory is short, so bodies spill to disk");
        }
        self.made.insert(segment.number());
        self.written_bytes += segment.size();
        true
    }

    /// Whether this load has created a segment with this number. A record that is loaded later may name the same number,
    /// but then means an older segment that no longer exists.
    pub(super) fn has_made(&self, number: u32) -> bool {
        self.made.contains(&number)
    }

    pub(super) fn has_segments(&self) -> bool {
        !self.made.is_empty()
    }

    /// Keeps the segments for the running node, instead of deleting them.
    pub(super) fn keep(mut self) -> KeptSegments {
        KeptSegments {
            numbers: std::mem::take(&mut self.made).into_iter().collect(),
            written_bytes: self.written_bytes,
        }
    }
}

/// The segments that a finished load leaves to the running node.
pub(super) struct KeptSegments {
    pub(super) numbers: Vec<u32>,
    pub(super) written_bytes: u64,
}

impl Drop for LoadSpill {
    fn drop(&mut self) {
        for number in &self.made {
            let _ = self.files.remove(&self.names.segment(*number));
        }
    }
}
