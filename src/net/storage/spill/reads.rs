//! Reading spilled bodies for replies, messages and the engine.
//!
//! A body in the page cache is read at once. Other reads go to the threads, and only the connection that needs the body
//! waits. A reply cannot be retracted, so a connection whose body cannot be read is closed.
//!
//! A spilled body lies in a segment file instead of in memory. A fetch is work of the engine that resumes
//! once its bodies are read. The event loop calls `begin_reads` after an engine step, and later
//! `take_finished_reads` and `take_complete_fetches`.

use std::collections::BTreeMap;

use crate::engine::{Effect, Effects, Engine, Fetch};
use crate::net::log_limit::LogTopic;
use crate::net::storage::Storage;
use crate::types::{PendingBody, ReadFailure, SpillStats, UnixMillis};

/// Replica repair pauses while the threads have more than this many bytes to read.
const BEHIND_BYTES: usize = 2 << 20;
/// Fetches beyond this number are dropped, as if the request had been lost.
const MAX_FETCHES: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// The number of pending reads of each segment.
    pending: BTreeMap<u32, u64>,
    pending_bytes: usize,
    fetches: Vec<Fetch>,
    /// Whether a fetch may have completed.
    has_news: bool,
    /// For INFO: all reads, those served by the page cache, those that failed, and the corrupt bodies
    /// dropped.
    total: u64,
    cached: u64,
    errors: u64,
    corrupt: u64,
}

impl Reads {
    /// Whether a read from this segment is pending, so that the segment must not be deleted.
    pub(super) fn needs(&self, segment: u32) -> bool {
        self.pending.contains_key(&segment)
    }

    /// Returns time 0, which means at once, if a fetch may have completed.
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.has_news.then_some(UnixMillis(0))
    }

    pub(super) fn add_stats(&self, stats: &mut SpillStats) {
        (stats.reads, stats.cached_reads, stats.pending_reads) =
            (self.total, self.cached, self.pending.values().sum());
        (stats.read_errors, stats.corrupt_bodies) = (self.errors, self.corrupt);
    }
}

impl Storage {
    /// Begins the reads of a step, before its effects are performed.
    #[inline(never)]
    pub(in crate::net) fn begin_reads(&mut self, effects: &mut Effects) {
        let (disk, reads) = (
            self.spill.disk.as_ref().expect("the threads start with the first segment"),
            &mut self.spill.reads,
        );
        let mut fetches = effects.take_fetches();
        fetches.truncate(MAX_FETCHES - reads.fetches.len());
        let mut begin = |bodies: &[PendingBody], is_urgent: bool| {
            let mut waiting = Vec::new();
            for body in bodies.iter().filter(|body| !body.is_complete()) {
                reads.total += 1;
                if disk.read_cached(body) {
                    reads.cached += 1;
                    continue;
                }
                *reads.pending.entry(body.at().segment).or_default() += 1;
                reads.pending_bytes += body.wanted();
                waiting.push(body.clone());
            }
            if !waiting.is_empty() {
                disk.read(waiting, is_urgent);
            }
        };
        // The step's own reads are urgent if a client waits for a reply.
        begin(effects.pending_bodies(), effects.iter().any(|effect| matches!(effect, Effect::Reply { .. })));
        fetches.iter().for_each(|fetch| begin(&fetch.bodies, false));
        reads.has_news |= !fetches.is_empty();
        reads.fetches.append(&mut fetches);
    }

    /// Takes the reads that the threads have finished, successfully or not.
    pub(in crate::net) fn take_finished_reads(&mut self, engine: &mut Engine) -> Vec<PendingBody> {
        let finished = self.spill.disk.as_ref().map(|disk| disk.finished_reads()).unwrap_or_default();
        let reads = &mut self.spill.reads;
        for body in &finished {
            reads.pending_bytes -= body.wanted();
            let count = reads.pending.get_mut(&body.at().segment).expect("every read is counted");
            *count -= 1;
            if *count == 0 {
                reads.pending.remove(&body.at().segment);
            }
        }
        engine.segments_mut().set_reads_behind(reads.pending_bytes > BEHIND_BYTES);
        reads.has_news |= !finished.is_empty();
        finished
    }

    pub(in crate::net) fn count_failed_read(&mut self, body: &PendingBody, now: UnixMillis) {
        if body.failure() == Some(ReadFailure::Unreadable) {
            self.spill.reads.errors += 1;
            if let Some(unsaid) = self.spill.log.due(LogTopic::Unreadable, now) {
                let (file, reason) = body.explanation().unwrap_or_default();
                tracing::error!(job = %body.job(), segment = body.at().segment, file, reason, unsaid, "a spilled body cannot be read");
            }
        }
    }

    pub(in crate::net) fn count_corrupt_body(&mut self) {
        self.spill.reads.corrupt += 1;
    }

    /// The engine's fetches whose bodies have all been read.
    pub(in crate::net) fn take_complete_fetches(&mut self) -> Vec<Fetch> {
        if !std::mem::take(&mut self.spill.reads.has_news) {
            return Vec::new();
        }
        let is_complete = |fetch: &mut Fetch| fetch.bodies.iter().rev().all(PendingBody::is_complete);
        self.spill.reads.fetches.extract_if(.., is_complete).collect()
    }
}
