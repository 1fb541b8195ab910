//! Reading spilled bodies for replies, messages and the engine.
//!
//! What the page cache has is read on the spot. The rest goes to the threads, and only the connection that needs it waits.
//! A reply cannot be taken back, so a connection whose body cannot be read is closed.

use std::collections::{BTreeMap, BTreeSet};

use super::Spill;
use crate::engine::HandedJob;
use crate::engine::internal::{Effect, Effects, Fetch, Input, SpillInput};
use crate::net::log_limit::Said;
use crate::net::server::Server;
use crate::types::{Millis, PendingBody, ReadFailure, SpillFacts, UnixMillis};

/// How often the leases are renewed of jobs whose replies wait.
const RENEWAL_PERIOD: Millis = Millis(100);
/// Repair rests while the threads have so much to read.
const BEHIND_BYTES: usize = 2 << 20;
/// Fetches beyond this number are dropped, as if the request had been lost.
const MOST_FETCHES: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// How many reads of each segment the threads have.
    pending: BTreeMap<u32, u64>,
    pending_bytes: usize,
    fetches: Vec<Fetch>,
    /// Some fetch may be complete.
    has_news: bool,
    /// The slots of clients whose output has a pending body.
    clients: BTreeSet<u32>,
    renew_at: UnixMillis,
    total: u64,
    cached: u64,
    errors: u64,
    pub(in crate::net) corrupt: u64,
}

impl Reads {
    pub(in crate::net) fn client_waits(&mut self, slot: u32, now: UnixMillis) {
        if self.clients.is_empty() && self.renew_at <= now {
            self.renew_at = now + RENEWAL_PERIOD;
        }
        self.clients.insert(slot);
    }

    pub(super) fn needs(&self, segment: u32) -> bool {
        self.pending.contains_key(&segment)
    }

    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        if self.has_news { Some(UnixMillis(0)) } else { (!self.clients.is_empty()).then_some(self.renew_at) }
    }

    pub(super) fn add_facts(&self, facts: &mut SpillFacts) {
        (facts.reads, facts.cached_reads, facts.pending_reads) =
            (self.total, self.cached, self.pending.values().sum());
        (facts.read_errors, facts.corrupt_bodies) = (self.errors, self.corrupt);
    }
}

impl Spill {
    /// Begins the reads of a step, before its effects are performed.
    #[inline(never)]
    pub(in crate::net) fn begin_reads(&mut self, effects: &mut Effects) {
        let (disk, reads) =
            (self.disk.as_ref().expect("the threads start with the first segment"), &mut self.reads);
        let mut fetches = effects.take_fetches();
        fetches.truncate(MOST_FETCHES - reads.fetches.len());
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
        begin(effects.pending_bodies(), effects.iter().any(|effect| matches!(effect, Effect::Reply { .. })));
        fetches.iter().for_each(|fetch| begin(&fetch.bodies, false));
        reads.has_news |= !fetches.is_empty();
        reads.fetches.append(&mut fetches);
    }
}

impl Server {
    /// Goes on with whatever waited for the reads that are finished.
    pub(super) fn finish_reads(&mut self) {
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
        self.engine.segments_mut().set_reads_behind(reads.pending_bytes > BEHIND_BYTES);
        // Links close first, so that what the engine says about a corrupt body is not lost with them.
        self.release_waiting_messages();
        finished.iter().filter(|body| body.failure().is_some()).for_each(|body| self.read_failed(body));
        if self.spill.reads.renew_at <= self.now && !self.spill.reads.clients.is_empty() {
            self.renew_waiting_leases();
        }
        if !finished.is_empty() {
            std::mem::take(&mut self.spill.reads.clients)
                .into_iter()
                .for_each(|slot| self.clients.mark_dirty(slot));
        }
        if std::mem::take(&mut self.spill.reads.has_news) || !finished.is_empty() {
            self.resume_fetches();
        }
    }

    fn read_failed(&mut self, body: &PendingBody) {
        if body.failure() == Some(ReadFailure::Unreadable) {
            self.spill.reads.errors += 1;
            if let Some(unsaid) = self.spill.log.due(Said::Unreadable, self.now) {
                tracing::error!(job = %body.job(), segment = body.at().segment, unsaid, "a spilled body cannot be read");
            }
        }
        self.step(Input::Spill(SpillInput::ReadFailed(body)), u32::MAX);
    }

    /// The connection of a worker is closed because the body of this job could not be read.
    pub(in crate::net) fn postpone_unread(&mut self, job: &HandedJob) {
        self.step(Input::Spill(SpillInput::Postpone(job)), u32::MAX);
    }

    fn resume_fetches(&mut self) {
        let is_complete = |fetch: &mut Fetch| fetch.bodies.iter().rev().all(PendingBody::is_complete);
        for fetch in self.spill.reads.fetches.extract_if(.., is_complete).collect::<Vec<_>>() {
            self.step(Input::Spill(SpillInput::Resume(Box::new(fetch))), u32::MAX);
        }
    }

    fn renew_waiting_leases(&mut self) {
        let reads = &mut self.spill.reads;
        reads.renew_at = self.now + RENEWAL_PERIOD;
        let waiting = |slot: u32| self.clients.get(slot).filter(|client| client.output.awaits_read());
        reads.clients.retain(|slot| self.clients.get(*slot).is_some());
        let clients = reads.clients.iter().filter_map(|slot| waiting(*slot));
        let jobs: Vec<HandedJob> = clients.flat_map(|client| client.handed.unsent()).collect();
        self.step(Input::Spill(SpillInput::RenewLeases(&jobs)), u32::MAX);
    }
}
