//! Checks the store's consistency by recomputing its counters and indexes from the job records.
//!
//! The check takes time linear in the number of jobs, so only tests, simulations and DEBUG use it.

use std::collections::BTreeMap;

use super::Store;
use super::lifecycle::due::next_awake;
use super::phase::Phase;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::types::NodeIndex;

impl Store {
    /// Checks that the job table, outcomes, timers, queues, tenants and memory accounting agree with each other.
    pub(crate) fn audit_store(&self) -> Result<(), String> {
        self.jobs.audit()?;
        self.outcomes.audit()?;
        self.audit_leftovers()?;
        self.audit_dependencies()?;
        self.statistics.audit_counts(&self.jobs)?;
        self.wheel.audit(&self.jobs)?;
        self.memory.segments.audit(self.spilled_bodies())?;
        self.tenants.audit(&self.jobs, &self.queues, &self.outcomes)?;
        // For each queue: the references to its name, and its jobs in flight.
        let mut jobs_of: BTreeMap<u32, (u32, u32)> = BTreeMap::new();
        let mut queued_of: BTreeMap<u32, usize> = BTreeMap::new();
        let mut in_phase = [0; Phase::ALL.len()];
        for (index, job) in self.jobs.iter() {
            in_phase[job.phase as usize] += 1;
            if job.queue != QueueId::NONE {
                let (jobs, in_flight) = jobs_of.entry(job.queue.0).or_default();
                *jobs += 1;
                *in_flight += u32::from(job.is_in_flight());
            }
            if job.phase == Phase::Queued {
                *queued_of.entry(job.queue.0).or_default() += 1;
            }
            self.audit_job(index)?;
        }
        self.memory.audit(self.jobs.iter().map(|(_, job)| job))?;
        if in_phase != self.jobs.in_phase {
            return Err(format!("jobs by state: {:?} counted, {in_phase:?} exist", self.jobs.in_phase));
        }
        // A topic job's placeholder in a group also refers to the name of that group's queue.
        for member in self.jobs.groups().placeholders() {
            jobs_of.entry(member.group.queue.0).or_default().0 += 1;
        }
        self.queues.audit(|name| jobs_of.get(&name.0).copied().unwrap_or_default())?;
        self.queues.audit_prefixes(&self.jobs)?;
        for slot in 0..self.queues.slots() {
            let Some((name, queue)) = self.queues.slot(slot) else { continue };
            queue.audit(&self.jobs)?;
            let queued = queued_of.get(&name.0).copied().unwrap_or(0);
            if queue.len() != queued {
                return Err(format!("queue {slot} counts {} jobs, {queued} are queued", queue.len()));
            }
        }
        Ok(())
    }

    /// Checks that a job's timer, phase, owner and holders agree with each other.
    fn audit_job(&self, index: JobIndex) -> Result<(), String> {
        let job = &self.jobs[index];
        let must_wake = next_awake(job);
        // A deadline in the past is met by a timer that fires now.
        if job.awake_at() > must_wake.max(self.now) {
            return Err(format!("job {} wakes at {:?}, not by {must_wake:?}", job.id, job.awake_at()));
        }
        let awaits_replicas = job.phase == Phase::Replicating;
        let is_at_rest = matches!(job.phase, Phase::Standby | Phase::Ended) || job.phase.is_parked();
        if !job.is_owned() && !is_at_rest && !awaits_replicas {
            return Err(format!("job {} is {:?} at a node that does not own it", job.id, job.phase));
        }
        let keeps_nothing =
            !job.holders().contains(NodeIndex::MYSELF) && !awaits_replicas && !job.is_ack_placeholder();
        if keeps_nothing {
            return Err(format!("job {} is held here, but not by its own list", job.id));
        }
        if job.phase == Phase::Queued && self.queues.queue(job.queue).is_none() {
            return Err(format!("job {} is queued in a queue that does not exist", job.id));
        }
        Ok(())
    }
}
