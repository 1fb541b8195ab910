//! The breakdown of the memory that counts against `maxmemory`, for INFO and the metrics.

/// Accounted bytes by use. They add up to `used_memory`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemoryParts {
    /// The records and bodies of jobs.
    pub(crate) jobs: u64,
    /// Their attributes, keys, groups and errors.
    pub(crate) job_options: u64,
    /// Set aside for their outcomes, and for the jobs that topics have yet to create.
    pub(crate) reserved: u64,
    /// The records that remain of ended jobs, and deduplication keys within their window.
    pub(crate) outcomes: u64,
    /// The results that workers have reported.
    pub(crate) results: u64,
    /// Ended jobs that `keep-body` retains.
    pub(crate) retained: u64,
    pub(crate) tombstones: u64,
    pub(crate) queues: u64,
    /// Policies, bindings and schedules.
    pub(crate) policies: u64,
    pub(crate) blocked_clients: u64,
    /// The buffers of the links between nodes.
    pub(crate) bus: u64,
    /// Resident memory that no job can use, beyond what is tolerated.
    pub(crate) fragmentation: u64,
    /// This and the next two fields count what was evicted or shortened since startup to free memory for
    /// jobs. They are not part of the sum.
    pub(crate) evicted_results: u64,
    pub(crate) evicted_outcomes: u64,
    pub(crate) shortened_errors: u64,
}

impl MemoryParts {
    /// The largest part, with its name.
    pub(crate) fn largest(&self) -> (&'static str, u64) {
        self.named().into_iter().max_by_key(|(_, bytes)| *bytes).expect("there are parts")
    }

    /// Each part with its name in INFO and in the metrics.
    pub(crate) fn named(&self) -> [(&'static str, u64); 12] {
        [
            ("jobs", self.jobs),
            ("job_options", self.job_options),
            ("reserved", self.reserved),
            ("outcomes", self.outcomes),
            ("results", self.results),
            ("retained", self.retained),
            ("tombstones", self.tombstones),
            ("queues", self.queues),
            ("policies", self.policies),
            ("blocked_clients", self.blocked_clients),
            ("bus", self.bus),
            ("fragmentation", self.fragmentation),
        ]
    }
}
