//! The options of a task's jobs. Those of the call win over those of the task. The server applies the queue's policy
//! and the defaults of tasks to the rest.

use std::time::Duration;

use crate::client::{AddOptions, words};
use crate::types::parse_duration;

/// The version of `docs/reference/task-format.md` that this package writes, and the highest that it reads.
pub(super) const TASK_FORMAT: u64 = 1;

/// What the application has stated for all jobs of a task.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Declared {
    pub(super) max_attempts: Option<u32>,
    pub(super) backoff: Option<(Duration, Duration)>,
    pub(super) lease: Option<Duration>,
    pub(super) ttl: Option<Duration>,
    pub(super) keep: Option<Duration>,
    pub(super) time_limit: Option<Duration>,
    pub(super) concurrency: Option<usize>,
    pub(super) enqueue_timeout: Duration,
    pub(super) is_partitioned: bool,
}

impl Declared {
    pub(super) const NOTHING: Declared = Declared {
        max_attempts: None,
        backoff: None,
        lease: None,
        ttl: None,
        keep: None,
        time_limit: None,
        concurrency: None,
        enqueue_timeout: Duration::from_secs(5),
        is_partitioned: false,
    };

    /// Returns all that the application has stated for a job with these options of its own.
    pub(super) fn merge(&self, own: &AddOptions) -> AddOptions {
        self.fill(own.clone()).or("TTL", self.ttl, AddOptions::ttl).with_one_replica_if_needed()
    }

    /// Returns the DECLARE with which a worker states these options for all jobs of its queue.
    pub(super) fn command(&self, queue: &str) -> Vec<Vec<u8>> {
        // Only a producer can make a job run at most once.
        let stated = match self.lease {
            Some(Duration::ZERO) => Declared { lease: None, max_attempts: Some(1), ..*self },
            _ => *self,
        };
        let fair = Vec::from_iter(self.is_partitioned.then(|| b"FAIR".to_vec()));
        [words(&[b"DECLARE", queue.as_bytes()]), stated.fill(AddOptions::new()).words, fair].concat()
    }

    /// Adds the options that both a job and a declaration can have, unless they are set.
    fn fill(&self, options: AddOptions) -> AddOptions {
        options
            .or("MAXDELIVERIES", self.max_attempts, AddOptions::max_deliveries)
            .or("BACKOFF", self.backoff, |options, (first, longest)| options.backoff(first, longest))
            .or("RETRY", self.lease, AddOptions::retry)
            .or("KEEP", self.keep, AddOptions::keep)
    }
}

impl AddOptions {
    /// Marks the job as a task's, which gives it the defaults of tasks.
    pub(super) fn for_task(mut self) -> AddOptions {
        self.words.splice(0..0, words(&[b"TASKFORMAT", TASK_FORMAT.to_string().as_bytes()]));
        // The server counts a TTL from the command, so the delay is added to it.
        match (self.duration("DELAY"), self.duration("TTL")) {
            (Some(delay), Some(ttl)) if !ttl.is_zero() => self.ttl(delay.saturating_add(ttl)),
            _ => self,
        }
    }

    pub(super) fn duration(&self, name: &str) -> Option<Duration> {
        parse_duration(self.value(name)?).ok().map(|millis| Duration::from_millis(millis.0))
    }

    /// The server accepts a job that runs at most once only with one replica.
    fn with_one_replica_if_needed(self) -> AddOptions {
        let replicas = (self.duration("RETRY") == Some(Duration::ZERO)).then_some(1);
        self.or("REPLICATE", replicas, AddOptions::replicate)
    }

    /// Sets an option with `set`, unless it is already set or there is no value.
    pub(super) fn or<T>(
        self,
        name: &str,
        value: Option<T>,
        set: impl FnOnce(AddOptions, T) -> AddOptions,
    ) -> AddOptions {
        match value {
            Some(value) if self.value(name).is_none() => set(self, value),
            _ => self,
        }
    }
}
