//! Tracks segment files that had read errors, so that their jobs do not block the jobs behind them. The driver does the
//! reads.
//!
//! A reply whose body cannot be read closes its connection. After one read error, the jobs of that segment are
//! therefore held back until a background read (a probe) shows that their bodies are readable. A segment stops being
//! suspect when the read that failed last succeeds.

use std::collections::{BTreeMap, BTreeSet};

use crate::engine::api::Effects;
use crate::engine::api::spill::{Fetch, Purpose};
use crate::engine::runtime::JobIndex;
use crate::engine::store::job_table::JobTable;
use crate::engine::store::spill::segments::Segments;
use crate::types::{JobId, PendingBody, SpilledBody};

/// One batch probes at most this many bodies, and ends with the body that reaches this many bytes.
const PROBES_AT_ONCE: usize = 1024;
const PROBE_BYTES: u64 = 1 << 20;

#[derive(Debug, Default)]
pub(crate) struct Suspects {
    /// For each segment, the read that failed last.
    failed: BTreeMap<u32, SpilledBody>,
    /// The bodies in suspect segments that were read successfully since.
    readable: BTreeSet<SpilledBody>,
    /// The bodies that wait for a probe, with their jobs.
    to_probe: BTreeMap<SpilledBody, JobId>,
}

impl Suspects {
    pub(super) fn has_probes(&self) -> bool {
        !self.to_probe.is_empty()
    }

    #[inline]
    pub(crate) fn exist(&self) -> bool {
        !self.failed.is_empty()
    }

    pub(in crate::engine::store) fn contains(&self, segment: u32) -> bool {
        self.failed.contains_key(&segment)
    }

    /// Makes the segment of a failed read suspect, unless the segment is gone.
    pub(crate) fn note_unreadable(&mut self, segments: &Segments, at: SpilledBody) {
        if segments.contains(at.segment) {
            self.failed.insert(at.segment, at);
            self.readable.remove(&at);
        }
    }

    /// Clears the suspicion of a segment that is gone or readable again.
    pub(crate) fn clear(&mut self, segment: u32) {
        if self.failed.remove(&segment).is_some() {
            self.readable.retain(|at| at.segment != segment);
        }
    }

    /// Whether a job's body must be probed before the job is delivered. If so, schedules the probe.
    pub(crate) fn needs_probe(&mut self, jobs: &JobTable, index: JobIndex) -> bool {
        let job = &jobs[index];
        let is_suspect =
            |at: &SpilledBody| self.failed.contains_key(&at.segment) && !self.readable.contains(at);
        let Some(at) = job.body().spilled().filter(is_suspect) else { return false };
        self.to_probe.insert(at, job.id);
        true
    }

    /// Asks the driver to read one batch of the bodies that wait for a probe.
    pub(crate) fn begin_probes(&mut self, jobs: &JobTable, out: &mut Effects) {
        let (mut bodies, mut bytes) = (Vec::new(), 0);
        while bodies.len() < PROBES_AT_ONCE
            && bytes < PROBE_BYTES
            && let Some((at, id)) = self.to_probe.pop_first()
        {
            let job = jobs.find(&id).map(|index| &jobs[index]);
            if job.is_some_and(|job| job.body().spilled() == Some(at)) {
                bytes += at.size();
                bodies.push(PendingBody::whole(id, at));
            }
        }
        if !bodies.is_empty() {
            out.fetch(Fetch { bodies, purpose: Purpose::Probe });
        }
    }

    /// Records the successful probes among `bodies`. The driver has already reported the failed ones.
    pub(crate) fn finish_probes(&mut self, bodies: &[PendingBody]) {
        for at in bodies.iter().filter(|body| body.bytes().is_some()).map(PendingBody::at) {
            match self.failed.get(&at.segment) {
                Some(failed) if *failed == at => self.clear(at.segment),
                Some(_) => _ = self.readable.insert(at),
                None => {}
            }
        }
    }
}
