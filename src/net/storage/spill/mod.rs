//! The event loop's interface to the segment files that hold spilled bodies. The loop never blocks on a segment:
//! threads write, read and delete them.
//!
//! * `writes.rs`: new segments, and producers that wait for them;
//! * `reads.rs`: bodies for replies and for the engine, and reads that fail;
//! * `links.rs`: messages to other nodes that wait for their bodies;
//! * `reclaim.rs`: deleting segments.
//!
//! A job's body spills when memory is short: it moves to a numbered segment file, and the records of the
//! append-only file (AOF) refer to it there.

mod links;
mod reads;
mod reclaim;
mod writes;

use std::io;
use std::sync::Arc;

use mio::Waker;

use super::Storage;
use super::aof::AofError;
use crate::aof::{Names, list_segments};
use crate::command::refusal_text;
use crate::config::Configuration;
use crate::disk::{Inventory, OsFiles, SegmentDisk, SegmentResult, SegmentTask};
use crate::engine::{Engine, Refusal};
use crate::net::allocator::MemoryTrimmer;
use crate::net::log_limit::LogLimit;
use crate::net::process::{resident_bytes, spare_descriptors};
use crate::types::{SpillState, SpillStats, UnixMillis};
use links::WaitingMessages;
use reads::Reads;
use reclaim::Reclaim;
use writes::Writes;

pub(crate) struct Spill {
    inventory: Arc<Inventory>,
    /// The directory and the names of the append-only file, which the segments share.
    place: Option<(OsFiles, Names)>,
    /// `None` until there is a segment.
    disk: Option<SegmentDisk>,
    writes: Writes,
    reads: Reads,
    messages: WaitingMessages,
    reclaim: Reclaim,
    log: LogLimit,
}

impl Spill {
    pub(super) fn new(inventory: &Arc<Inventory>) -> Spill {
        Spill {
            inventory: Arc::clone(inventory),
            place: None,
            disk: None,
            writes: Writes::default(),
            reads: Reads::default(),
            messages: WaitingMessages::default(),
            reclaim: Reclaim::default(),
            log: LogLimit::default(),
        }
    }

    /// Returns the location of the segments, if there are any. They cannot move, so the AOF stays with them when `dir`
    /// changes.
    pub(super) fn fixed_location(&self, engine: &Engine) -> Option<(OsFiles, Names)> {
        self.place.clone().filter(|_| engine.segments().exist())
    }

    /// Sets the location in which the AOF is about to be loaded or written, and reports the segment files there to the
    /// engine.
    pub(in crate::net) fn open(
        &mut self,
        files: OsFiles,
        names: Names,
        engine: &mut Engine,
        waker: &Arc<Waker>,
    ) -> Result<(), AofError> {
        let mut found = Vec::new();
        // No segment ties the node to its previous location, so start afresh with the files found here.
        if !engine.segments().exist() {
            self.disk = None;
            for (number, size) in
                list_segments(&mut files.clone().read_only(), &names).map_err(AofError::Io)?
            {
                engine.segments_mut().set_size(number, Some(size));
                found.push(number);
            }
        }
        self.place = Some((files, names));
        self.reclaim.forget_positions();
        if engine.segments().exist() {
            self.start_disk(waker).map_err(AofError::Io)?.submit(SegmentTask::Track(found));
        }
        Ok(())
    }

    /// Takes over the segments, of `bytes` in total, that loading has written.
    pub(super) fn adopt_segments(
        &mut self,
        numbers: Vec<u32>,
        bytes: u64,
        waker: &Arc<Waker>,
    ) -> io::Result<()> {
        self.writes.written_bytes += bytes;
        self.start_disk(waker).map(|disk| disk.submit(SegmentTask::Track(numbers)))
    }

    /// Returns the handle to the segment threads, and starts them if they are not running.
    fn start_disk(&mut self, waker: &Arc<Waker>) -> io::Result<&SegmentDisk> {
        let disk = match self.disk.take() {
            Some(disk) => disk,
            None => {
                let (files, names) = self.place.clone().expect("segments come with an append-only file");
                SegmentDisk::start(
                    files,
                    names,
                    Arc::clone(&self.inventory),
                    spare_descriptors,
                    super::aof::wake(waker),
                )?
            }
        };
        Ok(self.disk.insert(disk))
    }
}

impl Storage {
    /// Whether segments can be written, read and deleted.
    #[inline]
    pub(in crate::net) fn can_spill(&self) -> bool {
        self.spill.place.is_some() && self.aof.load.is_none()
    }

    /// Whether the threads for segments are running.
    pub(in crate::net) fn has_segment_threads(&self) -> bool {
        self.spill.disk.is_some()
    }

    /// Whether commands that add jobs wait for the disk.
    #[inline]
    pub(in crate::net) fn throttles(&self) -> bool {
        self.spill.writes.throttles
    }

    /// Handles the reports of the segment threads. Returns the numbers of the segments that could not be written.
    pub(in crate::net) fn take_segment_reports(
        &mut self,
        engine: &mut Engine,
        config: &Configuration,
        trimmer: &mut MemoryTrimmer,
        now: UnixMillis,
    ) -> Vec<u32> {
        let mut failed = Vec::new();
        for report in self.spill.disk.as_ref().map(SegmentDisk::reports).unwrap_or_default() {
            match report {
                SegmentResult::Written { number, size, result: Ok(unmoved) } => {
                    // Trim the heap each time another `maxmemory` bytes of bodies were written.
                    let total = self.spill.writes.written(number, size, unmoved);
                    if total % config.maxmemory.0.max(1) < size {
                        trimmer.give_back_gaps(resident_bytes(), engine.memory_use().total());
                    }
                }
                SegmentResult::Written { number, result: Err(why), .. } => {
                    self.segment_failed(why, now);
                    failed.push(number);
                }
                SegmentResult::Freed(sizes) => self.segments_freed(&sizes, engine, now),
            }
        }
        failed
    }

    /// Returns the next deadline for segment work that no thread will wake the loop for.
    pub(super) fn next_spill_deadline(&self, engine: &Engine) -> Option<UnixMillis> {
        if !self.can_spill() {
            return None;
        }
        let Spill { reads, messages, reclaim, .. } = &self.spill;
        [
            engine.segments().next_work(),
            reads.next_deadline(),
            messages.next_deadline(),
            reclaim.next_deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Returns whether bodies can spill. A failed write counts only while there is still something to write.
    pub(in crate::net) fn spill_state(&self, engine: &Engine, config: &Configuration) -> SpillState {
        let is_on = config.appendonly && config.spill_max_bytes.0 > 0 && config.maxmemory.0 > 0;
        match self.spill.writes.failure {
            _ if !is_on => SpillState::Off,
            _ if engine.segments().is_full() => SpillState::Full,
            Some(failure) if engine.segments().next_work().is_some() || self.spill.writes.is_writing() => {
                failure
            }
            _ => SpillState::Ok,
        }
    }

    pub(in crate::net) fn spill_stats(&self, engine: &Engine, config: &Configuration) -> SpillStats {
        let mut stats = SpillStats {
            state: self.spill_state(engine, config),
            max_bytes: config.spill_max_bytes.0,
            written_bytes: self.spill.writes.written_bytes,
            ..engine.segments().stats()
        };
        self.spill.reads.add_stats(&mut stats);
        stats
    }

    /// Returns the text of the `OOM` error. It says what keeps bodies from spilling, and names the largest use of
    /// memory unless that is jobs or queues.
    #[cold]
    pub(in crate::net) fn out_of_memory_text(&self, engine: &Engine, config: &Configuration) -> String {
        let remedy = match self.spill_state(engine, config) {
            SpillState::Off if !config.appendonly => "With appendonly yes, bodies spill to disk instead",
            SpillState::Off => "With spill-max-bytes above 0, bodies spill to disk instead",
            SpillState::Ok if engine.segments().is_memory_mostly_records() => {
                "Most memory holds job records, options or results, which do not spill to disk; raise maxmemory"
            }
            SpillState::Ok => "Only bodies of 64 bytes or more spill to disk",
            SpillState::Full => "The bodies on disk have reached spill-max-bytes",
            SpillState::DiskFull => "The disk is too full for more bodies",
            SpillState::Error => "Bodies cannot be written to disk; the log says why",
        };
        let text = format!("{}. {remedy}", String::from_utf8_lossy(&refusal_text(Refusal::OutOfMemory)));
        match engine.monitoring().memory_parts().largest() {
            ("jobs" | "queues", _) | (_, 0) => text,
            (part, _) => format!("{text}. The largest part in INFO memory is mem_{part}"),
        }
    }
}
