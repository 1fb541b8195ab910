//! Coordinates the AOF with the segment files of spilled bodies. A segment may be used only when the log's format can
//! refer to it, and deleted only when the durable AOF no longer does.

use super::{Aof, OpenFile};
use crate::aof::{Seq, SyncPolicy};
use crate::net::storage::Storage;
use crate::types::UnixMillis;

/// Whether records may refer to segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::net) enum References {
    Allowed,
    /// Allowed as soon as a rewrite has started a log in the format that supports references.
    Soon,
    /// The AOF is off or temporary, or the rewrite to that format has just failed.
    Impossible,
}

impl Aof {
    /// Whether the AOF is permanently on and can be written.
    pub(in crate::net::storage) fn is_working(&self) -> bool {
        self.file.as_ref().is_some_and(|file| !file.once && file.failure.is_none())
    }
}

impl OpenFile {
    /// Whether a segment that the engine no longer uses is also unused according to the AOF's records, so
    /// that it can be deleted. If not, that holds again after the next rewrite.
    pub(in crate::net::storage) fn has_all_releases(&self) -> bool {
        !self.awaits_base && !self.keeps_segments
    }

    /// Whether the segments of ended jobs must be emptied, because deleting them would first need disk space that is
    /// not available. Emptying needs no record, because loading drops the jobs of an emptied segment.
    pub(in crate::net::storage) fn must_empty_segments(&self) -> bool {
        !self.awaits_base && (self.is_out_of_space() || (self.keeps_segments && self.is_low_on_space()))
    }

    /// Returns the position after all records so far.
    pub(in crate::net) fn position(&self) -> Seq {
        self.journal.seq()
    }

    /// Whether the log is durable up to `position`. If not, the event loop is woken when the writer makes progress.
    pub(in crate::net::storage) fn await_durable(&mut self, position: Seq) -> bool {
        self.disk.await_progress();
        let is_durable = self.failure.is_none() && self.disk.durable() >= position;
        // Under `appendfsync no` the writer never syncs by itself, so request one sync for this position.
        if !is_durable && self.policy == SyncPolicy::No && self.sync_asked < position {
            self.sync_asked = position;
            self.sync_wanted = self.sync_wanted.max(position);
        }
        is_durable
    }
}

impl Storage {
    /// Returns whether records may refer to a segment that is ready. Requests a rewrite if the log has the format of
    /// earlier releases.
    pub(in crate::net::storage) fn ask_for_references(&mut self, now: UnixMillis) -> References {
        match &mut self.aof.file {
            Some(file) if file.allows_references => References::Allowed,
            Some(file) if file.rewrites.running().is_some_and(|running| running.allows_references) => {
                References::Soon
            }
            // `once` marks an AOF that is on only for a single rewrite.
            Some(file) if !file.once => {
                let has_failed = file.rewrites.is_backing_off(now);
                file.rewrites.ask();
                if has_failed { References::Impossible } else { References::Soon }
            }
            _ => References::Impossible,
        }
    }
}
