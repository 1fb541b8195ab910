//! Writing the segments that the engine has built, and making producers wait while the disk is behind.

use std::sync::Arc;

use crate::aof::{Failure, NewSegment, Unmoved};
use crate::disk::{NotWritten, Order};
use crate::engine::internal::{Input, SpillInput, SpillLimits};
use crate::net::log_limit::Said;
use crate::net::process::resident_bytes;
use crate::net::server::Server;
use crate::net::storage::aof::References;
use crate::types::{SpillState, size_text};

#[derive(Debug, Default)]
pub(in crate::net) struct Writes {
    /// Segments that the engine has just built.
    pub(in crate::net) built: Vec<Arc<NewSegment>>,
    /// How many segments the thread has not reported yet.
    ordered: usize,
    /// Durable segments that wait for a log in which records may refer to them.
    durable: Vec<(u32, Unmoved)>,
    /// Why the last segment was not written.
    pub(super) trouble: Option<SpillState>,
    pub(super) throttles: bool,
    pub(super) written_bytes: u64,
}

impl Writes {
    pub(super) fn is_writing(&self) -> bool {
        self.ordered > 0
    }
}

impl Server {
    pub(super) fn write_segments(&mut self) {
        let limits = SpillLimits::new(self.config.maxmemory.0, self.config.spill_max_bytes.0);
        self.engine.segments_mut().set_limits(limits.filter(|_| self.aof.is_working()));
        if !self.spill.writes.durable.is_empty() {
            self.report_durable_segments();
        }
        if self.engine.segments().next_work().is_some_and(|at| at <= self.now) {
            self.step(Input::Spill(SpillInput::Work), u32::MAX);
            std::mem::take(&mut self.spill.writes.built)
                .into_iter()
                .for_each(|segment| self.order_segment(segment));
        }
        let throttles = self.engine.segments().is_behind();
        if std::mem::replace(&mut self.spill.writes.throttles, throttles) && !throttles {
            self.resume_held_clients();
        }
    }

    fn order_segment(&mut self, segment: Arc<NewSegment>) {
        let reserve = if segment.is_compaction() { 0 } else { self.disk_reserve() };
        let (number, size) = (segment.number(), segment.size());
        self.spill.writes.ordered += 1;
        match self.spill.start_disk(&self.waker) {
            Ok(disk) => disk.order(Order::Write { segment, reserve }),
            Err(error) => {
                self.segment_written(number, size, Err(NotWritten::Failed(Failure::new("thread", &error))))
            }
        }
    }

    /// What segments leave free for the append-only file. A base, its log and the next base can each be as large as the memory,
    /// and without room for them no segment could be freed.
    fn disk_reserve(&self) -> u64 {
        let (max, size) = (self.config.maxmemory.0, self.aof.facts(self.now).details.current_size);
        max.saturating_mul(3)
            .saturating_sub(size)
            .max(max)
            .saturating_add(self.config.auto_aof_rewrite_min_size.0.min(max))
    }

    pub(super) fn segment_written(&mut self, number: u32, size: u64, result: Result<Unmoved, NotWritten>) {
        let writes = &mut self.spill.writes;
        writes.ordered -= 1;
        let why = match result {
            Ok(unmoved) => {
                if writes.written_bytes == 0 || writes.trouble.is_some() {
                    tracing::info!("memory is short, so bodies spill to disk");
                }
                writes.trouble = None;
                writes.written_bytes += size;
                // Once for each `maxmemory` of written bodies.
                if writes.written_bytes % self.config.maxmemory.0.max(1) < size {
                    self.slack.give_back_gaps(resident_bytes(), self.engine.memory_use().total());
                }
                return writes.durable.push((number, unmoved));
            }
            Err(why) => why,
        };
        writes.trouble =
            Some(if let NotWritten::NoRoom { .. } = why { SpillState::DiskFull } else { SpillState::Error });
        match why {
            _ if self.spill.log.due(Said::SegmentNotWritten, self.now).is_none() => {}
            NotWritten::NoRoom { free, reserve } => tracing::error!(
                free = size_text(free),
                reserved = size_text(reserve),
                "bodies stay in memory: the rest of the disk is reserved for the append-only file"
            ),
            NotWritten::Failed(Failure { call, reason, .. }) => {
                tracing::error!(call, reason, "bodies stay in memory: a segment cannot be written");
            }
        }
        self.step(Input::Spill(SpillInput::Written { number, result: None }), u32::MAX);
    }

    fn report_durable_segments(&mut self) {
        let references = self.ask_for_references();
        if references == References::Soon {
            return;
        }
        for (number, unmoved) in std::mem::take(&mut self.spill.writes.durable) {
            let unmoved = Some(unmoved).filter(|_| references == References::Allowed);
            let is_unused = unmoved.is_none();
            self.step(Input::Spill(SpillInput::Written { number, result: unmoved }), u32::MAX);
            if is_unused {
                self.spill.writes.trouble = Some(SpillState::Error);
                // Its size does not matter: it is only to be deleted.
                self.engine.segments_mut().set_size(number, Some(0));
            }
        }
    }
}
