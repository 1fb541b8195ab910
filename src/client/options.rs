//! Options of the commands that add and fetch jobs.

use std::time::{Duration, SystemTime};

/// Options of ADDJOB. What is not set is left to the server.
#[derive(Clone, Debug, Default)]
pub struct AddOptions {
    pub(super) timeout: Duration,
    pub(super) words: Vec<Vec<u8>>,
    pub(super) has_key: bool,
    pub(super) is_delayed: bool,
}

impl AddOptions {
    /// Nothing set: no limit of the server's own for the copies but the reply time-out of the client.
    pub fn new() -> AddOptions {
        AddOptions::default()
    }

    /// How long the server may take to make the copies.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> AddOptions {
        AddOptions { timeout, ..self }
    }

    /// How many nodes keep a copy.
    #[must_use]
    pub fn replicate(self, copies: u16) -> AddOptions {
        self.option("REPLICATE", copies.to_string())
    }

    /// How long the job lives at most.
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> AddOptions {
        self.option("TTL", duration(ttl))
    }

    /// After how long without acknowledgement the job is delivered again; zero is never.
    #[must_use]
    pub fn retry(self, retry: Duration) -> AddOptions {
        self.option("RETRY", duration(retry))
    }

    /// After so many failed deliveries the job is dead-lettered, whatever its queue's policy says; zero is no limit.
    #[must_use]
    pub fn max_deliveries(self, deliveries: u32) -> AddOptions {
        self.option("MAXDELIVERIES", deliveries.to_string())
    }

    /// The delay after a failed delivery, which doubles from `first` to `longest`, instead of the queue's `backoff`.
    #[must_use]
    pub fn backoff(self, first: Duration, longest: Duration) -> AddOptions {
        self.option("BACKOFF", format!("{}..{}", duration(first), duration(longest)))
    }

    /// How long to wait before the first delivery.
    #[must_use]
    pub fn delay(self, delay: Duration) -> AddOptions {
        AddOptions { is_delayed: true, ..self }.option("DELAY", duration(delay))
    }

    /// When the job is delivered first, instead of a delay. Servers before 0.2.0 refuse it.
    #[must_use]
    pub fn at(self, time: SystemTime) -> AddOptions {
        let since_1970 = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        AddOptions { is_delayed: true, ..self }.option("AT", since_1970.as_millis().to_string())
    }

    /// How long the nodes remember how the job ended, and its result. Servers before 0.2.0 refuse it.
    #[must_use]
    pub fn keep(self, keep: Duration) -> AddOptions {
        self.option("KEEP", duration(keep))
    }

    /// A key that the job has for itself in its queue: while it is not over, adding another one with this key returns its ID. So the
    /// client sends it again when a connection is lost. Servers before 0.2.0 refuse it.
    #[must_use]
    pub fn key(mut self, key: impl Into<Vec<u8>>) -> AddOptions {
        self.words.extend([b"DEDUP".to_vec(), key.into()]);
        AddOptions { has_key: true, ..self }
    }

    /// For how long the key stays taken, from the creation of the job on, though the job may be over: longer than the client, or the
    /// program after a restart, may add it again.
    #[must_use]
    pub fn window(self, window: Duration) -> AddOptions {
        self.option("WINDOW", duration(window))
    }

    /// Jobs with a higher priority are delivered first; 0 if not set. Servers before 0.2.0 refuse it.
    #[must_use]
    pub fn priority(self, priority: i16) -> AddOptions {
        self.option("PRIORITY", priority.to_string())
    }

    /// Workers do the jobs of a group one after the other, in the order in which they were added. Servers before 0.2.0 refuse it.
    #[must_use]
    pub fn group(mut self, group: impl Into<Vec<u8>>) -> AddOptions {
        self.words.extend([b"GROUP".to_vec(), group.into()]);
        self
    }

    /// The job is delivered once all earlier jobs of its [`group`](AddOptions::group) have ended. Servers up to 0.4.0 refuse it.
    #[must_use]
    pub fn barrier(mut self) -> AddOptions {
        // Behind an attribute the word would be the name of another one.
        self.words.insert(0, b"BARRIER".to_vec());
        self
    }

    /// Refuse the job if its queue has so many.
    #[must_use]
    pub fn max_len(self, jobs: u64) -> AddOptions {
        self.option("MAXLEN", jobs.to_string())
    }

    /// Adds an attribute, which travels with the job beside its body. Servers before 0.2.0 refuse it.
    #[must_use]
    pub fn attribute(mut self, name: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> AddOptions {
        // With a token for each, no name is taken for an option.
        self.words.extend([b"ATTR".to_vec(), name.into(), value.into()]);
        self
    }

    /// Do not wait for the copies.
    #[must_use]
    pub fn asynchronous(mut self) -> AddOptions {
        self.words.push(b"ASYNC".to_vec());
        self
    }

    pub(super) fn option(mut self, name: &str, value: String) -> AddOptions {
        self.words.extend([name.into(), value.into()]);
        self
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
    /// One job, after 5 seconds of waiting at most.
    pub fn new() -> GetOptions {
        GetOptions::default()
    }

    /// Up to so many jobs. They all count as delivered at once.
    #[must_use]
    pub fn count(self, count: u32) -> GetOptions {
        GetOptions { count: count.max(1), ..self }
    }

    /// How long to wait for a first job, in milliseconds at least; zero is not at all.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> GetOptions {
        GetOptions { timeout, ..self }
    }

    /// Tell the attributes of the jobs, too. Servers before 0.2.0 refuse it.
    #[must_use]
    pub fn attributes(self) -> GetOptions {
        GetOptions { attributes: true, ..self }
    }

    /// Tell the token of each delivery, for [`super::Client::ack_fenced`]. Servers before 0.2.0 refuse it.
    #[must_use]
    pub fn tokens(self) -> GetOptions {
        GetOptions { tokens: true, ..self }
    }
}

/// Whole seconds without a unit, which old servers know; milliseconds otherwise.
pub(super) fn duration(duration: Duration) -> String {
    match duration.subsec_millis() {
        0 => duration.as_secs().to_string(),
        _ => format!("{}ms", duration.as_millis()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_a_unit_only_when_seconds_will_not_do() {
        assert_eq!(duration(Duration::from_secs(90)), "90");
        assert_eq!(duration(Duration::from_millis(1500)), "1500ms");
        assert_eq!(duration(Duration::ZERO), "0");
    }
}
