//! Options of the commands that add and fetch jobs.

use std::time::{Duration, SystemTime};

use crate::types::JobId;

/// Options of ADDJOB. What is not set is left to the server, and what is set twice has the later value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddOptions {
    pub(super) timeout: Duration,
    /// The options as arguments of the command.
    pub(super) words: Vec<Vec<u8>>,
    /// Whether DEDUP is set, which makes the command safe to resend.
    pub(super) has_key: bool,
    /// Whether DELAY or AT is set.
    pub(super) is_delayed: bool,
}

impl AddOptions {
    /// Creates options with nothing set. Replication has no timeout on the server, so only the client's reply
    /// timeout applies.
    pub fn new() -> AddOptions {
        AddOptions::default()
    }

    /// Sets how long the server may take to replicate the job.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> AddOptions {
        AddOptions { timeout, ..self }
    }

    /// Sets how many nodes keep a replica.
    #[must_use]
    pub fn replicate(self, replicas: u16) -> AddOptions {
        self.option("REPLICATE", replicas.to_string())
    }

    /// Sets the job's time to live.
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> AddOptions {
        self.option("TTL", duration(ttl))
    }

    /// Sets how long after a delivery an unacknowledged job is delivered again. Zero means never.
    #[must_use]
    pub fn retry(self, retry: Duration) -> AddOptions {
        self.option("RETRY", duration(retry))
    }

    /// Dead-letters the job after this many failed deliveries, overriding its queue's policy. Zero means no limit.
    #[must_use]
    pub fn max_deliveries(self, deliveries: u32) -> AddOptions {
        self.option("MAXDELIVERIES", deliveries.to_string())
    }

    /// Sets the delay after a failed delivery, which doubles from `first` to `longest`, overriding the queue's
    /// `backoff`.
    #[must_use]
    pub fn backoff(self, first: Duration, longest: Duration) -> AddOptions {
        self.option("BACKOFF", format!("{}..{}", duration(first), duration(longest)))
    }

    /// Sets the delay before the first delivery.
    #[must_use]
    pub fn delay(self, delay: Duration) -> AddOptions {
        AddOptions { is_delayed: true, ..self }.option("DELAY", duration(delay))
    }

    /// Sets the time of the first delivery, instead of a delay.
    #[must_use]
    pub fn at(self, time: SystemTime) -> AddOptions {
        let since_1970 = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        AddOptions { is_delayed: true, ..self }.option("AT", since_1970.as_millis().to_string())
    }

    /// Sets how long the nodes keep the job's outcome and result.
    #[must_use]
    pub fn keep(self, keep: Duration) -> AddOptions {
        self.option("KEEP", duration(keep))
    }

    /// Sets a deduplication key. Until the job ends, adding another job with this key to its queue returns the
    /// first job's ID, so the client can safely resend the job after a lost connection.
    #[must_use]
    pub fn key(self, key: impl Into<Vec<u8>>) -> AddOptions {
        AddOptions { has_key: true, ..self }.with_values("DEDUP", vec![key.into()])
    }

    /// Sets how long the key stays reserved, counted from the job's creation, even if the job ends earlier. Choose
    /// a time longer than any in which the client, or a restarted program, may add the job again.
    #[must_use]
    pub fn window(self, window: Duration) -> AddOptions {
        self.option("WINDOW", duration(window))
    }

    /// Replaces the job with this [`key`](AddOptions::key), or runs after it if a worker has it. Where neither is
    /// possible, adding the job fails with [`Error::Refused`](super::Error::Refused). With a delay, that debounces.
    #[must_use]
    pub fn replace(self) -> AddOptions {
        self.flag("REPLACE")
    }

    /// Bounds the debouncing of [`replace`](AddOptions::replace), which it needs. The job is due no later than this long
    /// after the first job of an unbroken series of replacements was added.
    #[must_use]
    pub fn max_wait(self, wait: Duration) -> AddOptions {
        self.option("MAXWAIT", duration(wait))
    }

    /// Makes a run follow this call, even if the job with this [`key`](AddOptions::key) is already running. The runs of
    /// a key are in one [`group`](AddOptions::group), which is the key unless you set one. So they overlap only if the
    /// queue's `group-in-flight` is not 1, or if a run goes on after its job was cancelled or has lost its lease.
    /// A run that fails is not retried if a newer job waits behind it.
    ///
    /// It is for single jobs. With a window, `after`, a barrier, `asynchronous` or a lease of zero, adding the job
    /// fails with [`Error::Invalid`](super::Error::Invalid).
    #[must_use]
    pub fn rerun(self) -> AddOptions {
        self.flag("RERUN")
    }

    /// Jobs with a higher priority are delivered first; 0 if not set.
    #[must_use]
    pub fn priority(self, priority: i16) -> AddOptions {
        self.option("PRIORITY", priority.to_string())
    }

    /// Sets what each delivery counts against a `cost-rate`; 1 if not set.
    #[must_use]
    pub fn cost(self, cost: u32) -> AddOptions {
        self.option("COST", cost.to_string())
    }

    /// Sets a cost for each job of [`Client::add_many`](super::Client::add_many), in the order of their bodies.
    #[must_use]
    pub fn costs(self, costs: &[u32]) -> AddOptions {
        let numbers = [costs.len().to_string()].into_iter().chain(costs.iter().map(u32::to_string));
        self.with_values("COSTS", numbers.map(String::into_bytes).collect())
    }

    /// Puts the job in an ordered group, whose jobs are processed one at a time in the order in which they were
    /// added.
    #[must_use]
    pub fn group(self, group: impl Into<Vec<u8>>) -> AddOptions {
        self.with_values("GROUP", vec![group.into()])
    }

    /// The job is delivered once all earlier jobs of its [`group`](AddOptions::group) have ended.
    #[must_use]
    pub fn barrier(self) -> AddOptions {
        self.flag("BARRIER")
    }

    /// The job is queued once these jobs have ended, however they end.
    #[must_use]
    pub fn after(mut self, jobs: &[JobId]) -> AddOptions {
        // Insert at the front: after an attribute, an empty list would be parsed as another attribute.
        let head = [b"AFTER".to_vec(), jobs.len().to_string().into_bytes()];
        self.words.splice(0..0, head.into_iter().chain(jobs.iter().map(|id| id.text().to_vec())));
        self
    }

    /// Refuses the job if its queue already has this many.
    #[must_use]
    pub fn max_len(self, jobs: u64) -> AddOptions {
        self.option("MAXLEN", jobs.to_string())
    }

    /// Adds an attribute, which travels with the job beside its body.
    #[must_use]
    pub fn attribute(mut self, name: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> AddOptions {
        // Repeat ATTR for each attribute, so that no name is mistaken for an option.
        self.words.extend([b"ATTR".to_vec(), name.into(), value.into()]);
        self
    }

    /// Returns without waiting for the replicas.
    #[must_use]
    pub fn asynchronous(mut self) -> AddOptions {
        self.words.push(b"ASYNC".to_vec());
        self
    }

    pub(super) fn flag(mut self, name: &str) -> AddOptions {
        if !self.has(name) {
            // Insert at the front: after an attribute, the flag would be parsed as another attribute's name.
            self.words.insert(0, name.into());
        }
        self
    }

    pub(super) fn option(self, name: &str, value: String) -> AddOptions {
        self.with_values(name, vec![value.into_bytes()])
    }

    /// Sets an option in place of an earlier one with this name, because the server refuses a repeated option.
    fn with_values(mut self, name: &str, values: Vec<Vec<u8>>) -> AddOptions {
        let mut start = 0_usize;
        let earlier = self.entries().find_map(|entry| {
            let range = start..start + entry.len();
            start = range.end;
            (entry[0] == name.as_bytes()).then_some(range)
        });
        if let Some(earlier) = earlier {
            self.words.drain(earlier);
        }
        self.words.push(name.as_bytes().to_vec());
        self.words.extend(values);
        self
    }

    /// Returns the value of the option with this name, if it is set.
    pub(super) fn value(&self, name: &str) -> Option<&[u8]> {
        Some(self.entries().filter(|entry| entry[0] == name.as_bytes()).last()?.get(1)?)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.entries().any(|entry| entry[0] == name.as_bytes())
    }

    /// Whether the job is to replace or follow the one that has its key.
    #[cfg(feature = "tasks")]
    pub(super) fn replaces(&self) -> bool {
        self.has_key && (self.has("REPLACE") || self.has("RERUN"))
    }

    /// Yields the words of each option: its name, and then its values.
    pub(super) fn entries(&self) -> impl Iterator<Item = &[Vec<u8>]> {
        let mut rest = &self.words[..];
        std::iter::from_fn(move || {
            let values = match &rest.first()?[..] {
                b"ASYNC" | b"BARRIER" | b"IFSUCCEEDED" | b"REPLACE" | b"RERUN" => 0,
                b"ATTR" => 2,
                b"AFTER" | b"COSTS" => 1 + str::from_utf8(rest.get(1)?).ok()?.parse::<usize>().ok()?,
                _ => 1,
            };
            rest.split_off(..=values)
        })
    }
}

/// Options of GETJOB.
#[derive(Clone, Copy, Debug)]
pub struct GetOptions {
    pub(super) count: u32,
    pub(super) timeout: Duration,
    pub(super) attributes: bool,
    pub(super) tokens: bool,
}

impl Default for GetOptions {
    fn default() -> GetOptions {
        GetOptions { count: 1, timeout: Duration::from_secs(5), attributes: false, tokens: false }
    }
}

impl GetOptions {
    /// Creates the default options: one job, and a timeout of 5 seconds.
    pub fn new() -> GetOptions {
        GetOptions::default()
    }

    /// Fetches up to this many jobs. The leases of all of them start at once.
    #[must_use]
    pub fn count(self, count: u32) -> GetOptions {
        GetOptions { count: count.max(1), ..self }
    }

    /// Sets how long to wait for the first job. Zero does not wait, and any other value waits at least a
    /// millisecond.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> GetOptions {
        GetOptions { timeout, ..self }
    }

    /// Also fetches the attributes of the jobs.
    #[must_use]
    pub fn attributes(self) -> GetOptions {
        GetOptions { attributes: true, ..self }
    }

    /// Also fetches the fencing token of each delivery, for [`super::Client::ack_fenced`].
    #[must_use]
    pub fn tokens(self) -> GetOptions {
        GetOptions { tokens: true, ..self }
    }
}

/// Formats a duration as an argument: whole seconds without a unit, and otherwise
/// milliseconds.
pub(super) fn duration(duration: Duration) -> String {
    match millis(duration) {
        millis if millis.is_multiple_of(1000) => (millis / 1000).to_string(),
        millis => format!("{millis}ms"),
    }
}

/// Converts a duration to milliseconds. A non-zero duration gives at least 1, since zero often means "never".
pub(super) fn millis(duration: Duration) -> u128 {
    bounded(duration).as_millis().max(u128::from(!duration.is_zero()))
}

/// Limits a duration to a century, so that `Duration::MAX` can stand for "no limit" without an overflow.
pub(super) fn bounded(duration: Duration) -> Duration {
    duration.min(Duration::from_secs(100 * 365 * 86_400))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_a_unit_only_when_seconds_will_not_do() {
        assert_eq!(duration(Duration::from_secs(90)), "90");
        assert_eq!(duration(Duration::from_millis(1500)), "1500ms");
        assert_eq!(duration(Duration::ZERO), "0");
        assert_eq!(duration(Duration::from_micros(500)), "1ms", "RETRY 0 would mean at most once");
    }
}
