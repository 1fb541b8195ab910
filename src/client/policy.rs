//! Queue policies and pauses: the client methods for QCONF and PAUSE.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use super::options::duration;
use super::{Client, Error, Resend, lossy, words};

/// Fields for [`Client::set_policy`]. Those that are not named stay as they are.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Policy {
    words: Vec<Vec<u8>>,
}

impl Policy {
    /// Creates a policy that changes no field.
    pub fn new() -> Policy {
        Policy::default()
    }

    /// Sets any field of QCONF, as in `set("overflow", "drop-oldest")`. It replaces an earlier value of that field.
    #[must_use]
    pub fn set(mut self, field: &str, value: impl Display) -> Policy {
        let earlier =
            self.words.iter().step_by(2).position(|name| name.eq_ignore_ascii_case(field.as_bytes()));
        if let Some(pair) = earlier {
            self.words.drain(2 * pair..2 * pair + 2);
        }
        self.words.extend([field.into(), value.to_string().into()]);
        self
    }

    /// The lease of jobs that are added without one.
    #[must_use]
    pub fn retry(self, retry: Duration) -> Policy {
        self.set("retry", duration(retry))
    }

    /// The TTL of jobs that are added without one.
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Policy {
        self.set("ttl", duration(ttl))
    }

    /// The first and the longest delay between attempts. It doubles in between.
    #[must_use]
    pub fn backoff(self, first: Duration, longest: Duration) -> Policy {
        self.set("backoff", format_args!("{}..{}", duration(first), duration(longest)))
    }

    /// After this many deliveries a job is dead-lettered; 0 is no limit.
    #[must_use]
    pub fn max_deliveries(self, deliveries: u32) -> Policy {
        self.set("max-deliveries", deliveries)
    }

    /// How many jobs the workers of the whole cluster may have at a time; 0 is no limit.
    #[must_use]
    pub fn in_flight(self, jobs: u32) -> Policy {
        self.set("in-flight", jobs)
    }

    /// The shared limit that the queue's jobs draw on. Set its rates like those of a queue.
    #[must_use]
    pub fn limit(self, name: &str) -> Policy {
        self.set("limit", name)
    }

    /// The size of a customer's or a task's part of a limit, beside those of the others.
    #[must_use]
    pub fn weight(self, weight: u32) -> Policy {
        self.set("weight", weight)
    }

    /// How many jobs may wait on each node; 0 is no limit.
    #[must_use]
    pub fn max_length(self, jobs: u64) -> Policy {
        self.set("max-length", jobs)
    }
}

/// What [`Client::pause_for`] stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PauseDirection {
    /// New jobs are refused.
    In,
    /// Workers get no jobs.
    Out,
    /// Both.
    All,
}

impl Client {
    /// PAUSE … FOR: pauses a queue on all nodes for `span`. Does not shorten a pause that ends later. A `span` of zero
    /// does nothing.
    pub fn pause_for(
        &mut self,
        queue: impl AsRef<[u8]>,
        span: Duration,
        direction: PauseDirection,
    ) -> Result<(), Error> {
        if span.is_zero() {
            return Ok(());
        }
        let direction: &[u8] = match direction {
            PauseDirection::In => b"in",
            PauseDirection::Out => b"out",
            PauseDirection::All => b"all",
        };
        let command =
            words(&[b"PAUSE", queue.as_ref(), direction, b"BCAST", b"FOR", duration(span).as_bytes()]);
        self.run(&command, Resend::Safe, Duration::ZERO).map(drop)
    }

    /// QCONF SET, for all nodes. A name that ends with `*` is a prefix.
    pub fn set_policy(&mut self, queue: impl AsRef<[u8]>, policy: &Policy) -> Result<(), Error> {
        if policy.words.is_empty() {
            return Ok(());
        }
        let mut command = words(&[b"QCONF", b"SET", queue.as_ref()]);
        command.extend(policy.words.iter().cloned());
        self.run(&command, Resend::Safe, Duration::ZERO).map(drop)
    }

    /// QCONF GET: the value in effect for each field.
    pub fn policy(&mut self, queue: impl AsRef<[u8]>) -> Result<BTreeMap<String, String>, Error> {
        self.rows(&words(&[b"QCONF", b"GET", queue.as_ref()]), |row| {
            let [field, value, ..] = row.elements()? else { return None };
            Some((lossy(field.bytes()?), lossy(value.bytes()?)))
        })
    }

    /// QCONF DEL: resets these fields, or all if none is named. Returns how many were set.
    pub fn delete_policy(&mut self, queue: impl AsRef<[u8]>, fields: &[&str]) -> Result<u64, Error> {
        let mut command = words(&[b"QCONF", b"DEL", queue.as_ref()]);
        command.extend(fields.iter().map(|field| field.as_bytes().to_vec()));
        self.number(&command, Resend::Safe)
    }
}
