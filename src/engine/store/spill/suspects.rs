//! Segments with read errors. Their jobs must not hold up those behind them.
//!
//! A reply whose body cannot be read costs its connection. So after one read error, a job of that segment is delivered only once
//! a background read has shown that its body is readable, and is held back until then. The suspicion ends when the read that
//! failed last succeeds.

use std::collections::{BTreeMap, BTreeSet};

use crate::engine::api::Effects;
use crate::engine::api::spill::{Fetch, Purpose};
use crate::engine::runtime::JobIndex;
use crate::engine::store::job_table::JobTable;
use crate::engine::store::spill::segments::Segments;
use crate::types::{JobId, PendingBody, SpilledBody};

/// One piece of work probes so many bodies, or ends with the one that reaches so many bytes.
const PROBES_AT_ONCE: usize = 1024;
const PROBE_BYTES: u64 = 1 << 20;

#[derive(Debug, Default)]
pub(crate) struct Suspects {
    /// For each segment, the read that failed last.
    failed: BTreeMap<u32, SpilledBody>,
    /// The bodies in them that were read since.
    readable: BTreeSet<SpilledBody>,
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

    pub(crate) fn note_unreadable(&mut self, segments: &Segments, at: SpilledBody) {
        if segments.contains(at.segment) {
            self.failed.insert(at.segment, at);
            self.readable.remove(&at);
        }
    }

    /// A segment is gone, or readable again.
    pub(crate) fn clear(&mut self, segment: u32) {
        if self.failed.remove(&segment).is_some() {
            self.readable.retain(|at| at.segment != segment);
        }
    }

    /// Whether a job's body must be probed before the job is handed out. If so, it will be.
    pub(crate) fn needs_probe(&mut self, jobs: &JobTable, index: JobIndex) -> bool {
        let job = &jobs[index];
        let is_suspect =
            |at: &SpilledBody| self.failed.contains_key(&at.segment) && !self.readable.contains(at);
        let Some(at) = job.body().spilled().filter(is_suspect) else { return false };
        self.to_probe.insert(at, job.id);
        true
    }

    /// Has the driver read some of the bodies that wait for a probe.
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

    /// The driver has reported the failed ones among these reads already.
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
