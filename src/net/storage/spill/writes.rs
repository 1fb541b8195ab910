//! Writing the segments that the engine has built, and making producers wait while the disk is behind.
//!
//! A segment is a file to which job bodies spill when memory is short. It goes through `add_segment`,
//! `write_segments`, `Writes::written` and `take_durable_segments`. A compaction is a segment that collects
//! the remaining bodies of older ones, and `Unmoved` lists those that could not be read for it.

use std::sync::Arc;

use crate::aof::{Failure, NewSegment, Unmoved};
use crate::config::Configuration;
use crate::disk::{NotWritten, SegmentTask};
use crate::engine::{Engine, SpillLimits};
use crate::net::log_limit::LogTopic;
use crate::net::reactor::Reactor;
use crate::net::storage::Storage;
use crate::net::storage::aof::References;
use crate::types::{SpillState, UnixMillis, size_text};

#[derive(Debug, Default)]
pub(in crate::net) struct Writes {
    /// Segments that the engine has just built.
    built: Vec<Arc<NewSegment>>,
    /// How many segments the thread has not reported yet.
    in_progress: usize,
    /// Durable segments that wait for a log in which records may refer to them.
    durable: Vec<(u32, Unmoved)>,
    /// Why the last segment was not written.
    pub(super) failure: Option<SpillState>,
    /// Whether commands that add jobs wait for the disk.
    pub(super) throttles: bool,
    pub(super) written_bytes: u64,
}

impl Writes {
    pub(super) fn is_writing(&self) -> bool {
        self.in_progress > 0
    }

    /// Records that a segment is durable. Returns the total bytes written since the start.
    pub(super) fn written(&mut self, number: u32, size: u64, unmoved: Unmoved) -> u64 {
        if self.written_bytes == 0 || self.failure.is_some() {
            tracing::info!("memory is short, so bodies spill to disk");
        }
        self.in_progress -= 1;
        self.failure = None;
        self.written_bytes += size;
        self.durable.push((number, unmoved));
        self.written_bytes
    }
}

impl Storage {
    /// Passes the spill limits to the engine. Nothing spills while the AOF is off or failing.
    pub(in crate::net) fn set_spill_limits(&self, engine: &mut Engine, config: &Configuration) {
        // If spilling is turned off, the existing segments are still compacted.
        let limits = SpillLimits::new(config.maxmemory.0, config.spill_max_bytes.0)
            .or_else(|| engine.segments().exist().then(|| SpillLimits::only_compaction(config.maxmemory.0)));
        engine.segments_mut().set_limits(limits.filter(|_| self.aof.is_working()));
    }

    /// Keeps a segment that the engine has built for [`Storage::write_segments`].
    pub(in crate::net) fn add_segment(&mut self, segment: &Arc<NewSegment>) {
        self.spill.writes.built.push(Arc::clone(segment));
    }

    /// Hands the new segments to the thread. Returns the numbers of those that it cannot take.
    pub(in crate::net) fn write_segments(&mut self, reactor: &Reactor) -> Vec<u32> {
        let mut failed = Vec::new();
        for segment in std::mem::take(&mut self.spill.writes.built) {
            let reserve = self.reserve_beside(&segment);
            self.spill.writes.in_progress += 1;
            match self.spill.start_disk(reactor.waker()) {
                Ok(disk) => disk.submit(SegmentTask::Write { segment, reserve }),
                Err(error) => {
                    self.segment_failed(NotWritten::Failed(Failure::new("thread", &error)), reactor.now());
                    failed.push(segment.number());
                }
            }
        }
        failed
    }

    /// Throttles producers while the disk is behind. Returns true if the throttling has just ended.
    pub(in crate::net) fn update_throttle(&mut self, engine: &Engine) -> bool {
        let throttles = engine.segments().is_behind();
        std::mem::replace(&mut self.spill.writes.throttles, throttles) && !throttles
    }

    pub(super) fn segment_failed(&mut self, why: NotWritten, now: UnixMillis) {
        let writes = &mut self.spill.writes;
        writes.in_progress -= 1;
        writes.failure =
            Some(if let NotWritten::NoSpace { .. } = why { SpillState::DiskFull } else { SpillState::Error });
        match why {
            // Log at a limited rate.
            _ if self.spill.log.due(LogTopic::SegmentNotWritten, now).is_none() => {}
            NotWritten::NoSpace { free, reserve } => tracing::error!(
                free = size_text(free),
                reserved = size_text(reserve),
                "bodies stay in memory: the rest of the disk is reserved for the append-only file"
            ),
            NotWritten::Failed(Failure { call, reason, .. }) => {
                tracing::error!(call, reason, "bodies stay in memory: a segment cannot be written");
            }
        }
    }

    /// Takes the durable segments, once it is known whether records may refer to them. A segment comes with `None` if
    /// they may not.
    pub(in crate::net) fn take_durable_segments(&mut self, now: UnixMillis) -> Vec<(u32, Option<Unmoved>)> {
        if self.spill.writes.durable.is_empty() {
            return Vec::new();
        }
        let is_allowed = match self.ask_for_references(now) {
            References::Soon => return Vec::new(),
            references => references == References::Allowed,
        };
        let durable = std::mem::take(&mut self.spill.writes.durable).into_iter();
        durable.map(|(number, unmoved)| (number, is_allowed.then_some(unmoved))).collect()
    }

    /// Marks a durable segment for deletion, because no record may refer to it.
    pub(in crate::net) fn discard_segment(&mut self, number: u32, engine: &mut Engine) {
        self.spill.writes.failure = Some(SpillState::Error);
        // Telling the engine that the file exists makes it an unused segment. The size does not matter.
        engine.segments_mut().set_size(number, Some(0));
    }
}
