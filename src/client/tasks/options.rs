//! The options of a task's jobs. Those of the call win, then those of the task, then the queue's policy, and last the
//! defaults here.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::callbacks::Member;
use super::error::is_outage;
use super::lock;
use crate::client::lease::SERVER_LEASE;
use crate::client::{AddOptions, Client, Error, Resend, lossy, words};
use crate::types::parse_duration;

pub(super) const DEFAULT_ATTEMPTS: u32 = 14;
/// With those attempts, a job outlasts an outage of two hours.
pub(super) const DEFAULT_BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(3600));
/// The default that queued jobs of 0.12.0 have. They have no default backoff.
pub(super) const EARLIER_ATTEMPTS: u32 = 5;
const DEFAULT_KEEP: Duration = Duration::from_secs(3600);
/// For a server of 0.12.0, where a job without a TTL would expire after a day.
const OLD_SERVER_TTL: Duration = Duration::from_secs(30 * 86_400);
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
            .or("KEEP", self.keep, AddOptions::keep);
        let lease = options.duration("RETRY");
        // The server accepts a job that runs at most once only with one replica.
        options =
            options.or("REPLICATE", (lease == Some(Duration::ZERO)).then_some(1), AddOptions::replicate);
        // A worker takes these values for a producer's defaults, and would replace them with those of its task.
        let has_attempts = |usual: u32| options.value("MAXDELIVERIES") == Some(usual.to_string().as_bytes());
        if [DEFAULT_ATTEMPTS, EARLIER_ATTEMPTS].into_iter().any(has_attempts)
            || options.value("BACKOFF").is_some_and(is_default_backoff)
            || lease == Some(SERVER_LEASE)
        {
            options = options.attribute(OWN_OPTIONS.0, OWN_OPTIONS.1);
        }
        options
    }
}

/// The fields that a queue's policy sets.
pub(super) struct Policy {
    fields: BTreeMap<String, String>,
    /// Whether a job without a TTL gets [`OLD_SERVER_TTL`].
    needs_ttl: bool,
}

impl Policy {
    pub(super) fn duration(&self, field: &str) -> Option<Duration> {
        to_duration(self.fields.get(field)?.as_bytes())
    }

    pub(super) fn has_backoff(&self) -> bool {
        self.fields.contains_key("backoff")
    }

    pub(super) fn max_deliveries(&self) -> Option<u64> {
        self.fields.get("max-deliveries")?.parse().ok()
    }

    /// Adds the TTL of a callback on a server of 0.12.0, which outlasts its members. An ID has its job's TTL, up to 45 days.
    pub(super) fn with_ttl_beyond(&self, members: &[Member], stated: AddOptions) -> AddOptions {
        let minutes = members.iter().map(|member| u64::from(member.id.ttl_minutes())).max();
        let ttl = minutes.map(|minutes| OLD_SERVER_TTL + Duration::from_secs(60 * minutes));
        stated.or("TTL", ttl.filter(|_| self.needs_ttl), AddOptions::ttl)
    }

    /// Adds the defaults of those options that neither the application nor this policy has set.
    pub(super) fn with_defaults(&self, stated: AddOptions) -> AddOptions {
        let is_unset = |field| !self.fields.contains_key(field);
        let ttl = stated.duration("TTL").or(self.duration("ttl")).unwrap_or(Duration::MAX);
        // A short TTL keeps the server's lease of a tenth of it, or the job would expire before its retry.
        let lease = (is_unset("retry") && ttl / 10 > DEFAULT_LEASE).then_some(DEFAULT_LEASE);
        // The server counts a TTL from the command, so the delay is added to it.
        let delay = stated.duration("DELAY");
        let own = stated.duration("TTL").filter(|ttl| !ttl.is_zero());
        let extended = delay.zip(own).map(|(delay, ttl)| delay.saturating_add(ttl));
        let old_server_ttl = self.needs_ttl.then(|| OLD_SERVER_TTL + delay.unwrap_or_default());
        // The server would derive the lease from the extended TTL.
        let lease = lease.or(extended.filter(|_| is_unset("retry")).map(|_| (ttl / 10).max(LEASE_MIN)));
        extended
            .into_iter()
            .fold(self.with_default_backoff(stated, DEFAULT_BACKOFF), AddOptions::ttl)
            .or(
                "MAXDELIVERIES",
                is_unset("max-deliveries").then_some(DEFAULT_ATTEMPTS),
                AddOptions::max_deliveries,
            )
            .or("KEEP", is_unset("keep").then_some(DEFAULT_KEEP), AddOptions::keep)
            .or("TTL", old_server_ttl, AddOptions::ttl)
            .or("RETRY", lease, AddOptions::retry)
    }

    /// Adds `backoff`, unless the application or this policy has set one.
    pub(super) fn with_default_backoff(
        &self,
        stated: AddOptions,
        backoff: (Duration, Duration),
    ) -> AddOptions {
        let backoff = (!self.fields.contains_key("backoff")).then_some(backoff);
        stated.or("BACKOFF", backoff, |options, (first, longest)| options.backoff(first, longest))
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
        let fields = read_policy(client, queue)?;
        let needs_ttl = !fields.contains_key("ttl") && client.config.topology.needs_ttl();
        let policy = Arc::new(Policy { fields, needs_ttl });
        lock(&self.0).insert(queue.to_owned(), (Instant::now(), Arc::clone(&policy)));
        Ok(policy)
    }

    /// Like [`Policies::of`], but never fails with `Lost`, which would say that the job may exist.
    pub(super) fn before_add(&self, client: &mut Client, queue: &str) -> Result<Arc<Policy>, Error> {
        self.of(client, queue).map_err(|error| match error {
            Error::Lost { node, reason, .. } => Error::Unreachable { tried: vec![(node, reason)] },
            error => error,
        })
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

    /// Sets an option with `set`, unless it is already set or there is no value.
    fn or<T>(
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

/// Whether a range, as a command or a reply has it, equals [`DEFAULT_BACKOFF`].
pub(super) fn is_default_backoff(range: &[u8]) -> bool {
    let bounds = lossy(range).split("..").map(|bound| to_duration(bound.as_bytes())).collect::<Vec<_>>();
    bounds == [Some(DEFAULT_BACKOFF.0), Some(DEFAULT_BACKOFF.1)]
}

fn to_duration(text: &[u8]) -> Option<Duration> {
    parse_duration(text).ok().map(|millis| Duration::from_millis(millis.0))
}
