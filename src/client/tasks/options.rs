//! The options of a task's jobs. Those of the call win, then those of the task, then the queue's policy, and last the
//! defaults here, which the server applies.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::error::is_outage;
use super::lock;
use crate::client::lease::SERVER_LEASE;
use crate::client::options::duration;
use crate::client::{AddOptions, Client, Error, Resend, lossy, words};
use crate::types::parse_duration;

pub(super) const DEFAULT_ATTEMPTS: u32 = 14;
/// With those attempts, a job outlasts an outage of two hours.
pub(super) const DEFAULT_BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(3600));
/// The default that queued jobs of 0.12.0 have. They have no default backoff.
pub(super) const EARLIER_ATTEMPTS: u32 = 5;
const DEFAULT_KEEP: Duration = Duration::from_secs(3600);
const DEFAULT_LEASE: Duration = Duration::from_secs(60);
const LEASE_MIN: Duration = Duration::from_secs(1);
/// The attribute that tells a worker not to apply its task's options to a job, and its value.
pub(super) const OWN_OPTIONS: (&str, &str) = ("disque-options", "own");
/// How long a queue's policy is cached.
const POLICY_LIFETIME: Duration = Duration::from_secs(10);

/// What the application has stated for all jobs of a task.
#[derive(Clone, Copy, Debug)]
pub(super) struct Declared {
    pub(super) max_attempts: Option<u32>,
    pub(super) backoff: Option<(Duration, Duration)>,
    pub(super) lease: Option<Duration>,
    pub(super) ttl: Option<Duration>,
    pub(super) keep: Option<Duration>,
    pub(super) time_limit: Option<Duration>,
    pub(super) concurrency: Option<usize>,
    pub(super) enqueue_timeout: Duration,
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
    };

    /// Returns all that the application has stated for a job with these options of its own.
    pub(super) fn merge(&self, own: &AddOptions) -> AddOptions {
        let mut options = own
            .clone()
            .or("MAXDELIVERIES", self.max_attempts, AddOptions::max_deliveries)
            .or("BACKOFF", self.backoff, |options, (first, longest)| options.backoff(first, longest))
            .or("RETRY", self.lease, AddOptions::retry)
            .or("TTL", self.ttl, AddOptions::ttl)
            .or("KEEP", self.keep, AddOptions::keep)
            .with_one_replica_if_needed();
        let lease = options.duration("RETRY");
        // A worker takes these values for defaults, and would replace them with those of its task.
        if options.value("MAXDELIVERIES") == Some(EARLIER_ATTEMPTS.to_string().as_bytes())
            || lease == Some(SERVER_LEASE)
        {
            options = options.attribute(OWN_OPTIONS.0, OWN_OPTIONS.1);
        }
        options
    }
}

/// The fields that a queue's policy sets.
pub(super) struct Policy(BTreeMap<String, String>);

impl Policy {
    pub(super) fn backoff(&self) -> Option<&String> {
        self.0.get("backoff")
    }

    pub(super) fn max_deliveries(&self) -> Option<u64> {
        self.0.get("max-deliveries")?.parse().ok()
    }
}

impl AddOptions {
    /// Adds the defaults of tasks, which the server applies where the queue's policy sets nothing.
    pub(super) fn with_task_defaults(self) -> AddOptions {
        self.with_task_defaults_and_backoff(DEFAULT_BACKOFF)
    }

    /// Like [`AddOptions::with_task_defaults`], with another default backoff.
    pub(super) fn with_task_defaults_and_backoff(self, (first, longest): (Duration, Duration)) -> AddOptions {
        let (delay, ttl) = (self.duration("DELAY"), self.duration("TTL").filter(|ttl| !ttl.is_zero()));
        // The server counts a TTL from the command, so the delay is added to it.
        let options = delay
            .zip(ttl)
            .map(|(delay, ttl)| delay.saturating_add(ttl))
            .into_iter()
            .fold(self, AddOptions::ttl);
        // A short TTL needs a short lease, or the job would expire before its retry.
        let lease = ttl.map_or(DEFAULT_LEASE, |ttl| (ttl / 10).clamp(LEASE_MIN, DEFAULT_LEASE));
        options
            .or_default("RETRY", duration(lease))
            .or_default("KEEP", duration(DEFAULT_KEEP))
            .or_default("MAXDELIVERIES", DEFAULT_ATTEMPTS.to_string())
            .or_default("BACKOFF", format!("{}..{}", duration(first), duration(longest)))
    }
}

/// A cache of the policies of queues.
#[derive(Default)]
pub(super) struct Policies(Mutex<HashMap<String, (Instant, Arc<Policy>)>>);

impl Policies {
    pub(super) fn of(&self, client: &mut Client, queue: &str) -> Result<Arc<Policy>, Error> {
        if let Some((read_at, policy)) = lock(&self.0).get(queue)
            && read_at.elapsed() < POLICY_LIFETIME
        {
            return Ok(Arc::clone(policy));
        }
        let policy = Arc::new(Policy(read_policy(client, queue)?));
        lock(&self.0).insert(queue.to_owned(), (Instant::now(), Arc::clone(&policy)));
        Ok(policy)
    }
}

fn read_policy(client: &mut Client, queue: &str) -> Result<BTreeMap<String, String>, Error> {
    let reply = match client.run(&words(&[b"QCONF", b"GET", queue.as_bytes()]), Resend::Safe, Duration::ZERO)
    {
        // The user may not read policies.
        Err(error @ Error::Refused { .. }) if !is_outage(&error) => return Ok(BTreeMap::new()),
        outcome => outcome?,
    };
    let fields = reply.elements().unwrap_or_default().iter().filter_map(|row| {
        let [field, value, origin, ..] = row.elements()? else { return None };
        (origin.bytes()? != b"default").then_some((lossy(field.bytes()?), lossy(value.bytes()?)))
    });
    Ok(fields.collect())
}

impl AddOptions {
    pub(super) fn duration(&self, name: &str) -> Option<Duration> {
        to_duration(self.value(name)?)
    }

    /// The server accepts a job that runs at most once only with one replica.
    fn with_one_replica_if_needed(self) -> AddOptions {
        let replicas = (self.duration("RETRY") == Some(Duration::ZERO)).then_some(1);
        self.or("REPLICATE", replicas, AddOptions::replicate)
    }

    fn or_default(mut self, name: &str, value: String) -> AddOptions {
        if self.value(name).is_none() {
            self.words.extend([b"DEFAULT".to_vec(), name.into(), value.into()]);
        }
        self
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

/// Reads a backoff as the server writes it. Returns `None` for `default`.
pub(super) fn to_range(text: &str) -> Option<(Duration, Duration)> {
    let (first, longest) = text.split_once("..").unwrap_or((text, text));
    to_duration(first.as_bytes()).zip(to_duration(longest.as_bytes()))
}

fn to_duration(text: &[u8]) -> Option<Duration> {
    parse_duration(text).ok().map(|millis| Duration::from_millis(millis.0))
}
