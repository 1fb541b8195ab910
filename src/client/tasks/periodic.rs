//! Periodic tasks: their declarations, and the thread that keeps the cluster's schedules in line with them.
//!
//! Setting an identical schedule changes nothing, so any number of workers may do this at once.
//! `docs/internals/workers.md` has the rules.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use sha2::{Digest as _, Sha256};

use super::callbacks;
use super::error::{is_outage, is_ruled_out};
use super::options::{DEFAULT_BACKOFF, Declared};
use super::run::Run;
use super::schedule_owner::Ownership;
use crate::client::options::duration;
use crate::client::{AddOptions, Client, Config, Error, Schedule};

/// Marks the schedules that belong to workers. Others are never changed.
const PREFIX: &str = "disque-task:";
/// The time between two rounds, and the same for a worker whose queues have no schedules.
const INTERVAL: Duration = Duration::from_secs(5);
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// The time until the round after a change of owner. The former owner may have renewed its record at the same moment.
const CONFIRM_AFTER: Duration = Duration::from_millis(500);

/// The default backoff of a schedule that ticks more than once an hour. A job that waits for a retry holds up its ticks.
const FREQUENT_BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// When a task runs, for [`Worker::schedule`](super::Worker::schedule). A tick is skipped while the job of the previous
/// one is unfinished.
#[derive(Clone, Debug)]
pub struct Periodic {
    timing: String,
    zone: String,
    name: Option<String>,
    /// Whether it may tick more than once an hour.
    is_frequent: bool,
}

impl Periodic {
    /// Follows a cron expression, such as `0 9 * * mon-fri`.
    pub fn cron(expression: &str) -> Periodic {
        let fields: Vec<_> = expression.split_whitespace().collect();
        let is_at_most_hourly = match fields[..] {
            [minute, _, _, _, _] => minute.parse::<u8>().is_ok(),
            _ => expression.trim_start().starts_with('@'),
        };
        Periodic {
            timing: expression.to_owned(),
            zone: "UTC".to_owned(),
            name: None,
            is_frequent: !is_at_most_hourly,
        }
    }

    /// Follows a fixed interval.
    pub fn every(interval: Duration) -> Periodic {
        let is_frequent = interval < Duration::from_secs(3600);
        Periodic { is_frequent, ..Periodic::cron(&format!("EVERY {}", duration(interval))) }
    }

    /// Sets the time zone, such as `Europe/Berlin`. The default is UTC.
    #[must_use]
    pub fn zone(self, zone: &str) -> Periodic {
        Periodic { zone: zone.to_owned(), ..self }
    }

    /// Tells several schedules of one task apart.
    #[must_use]
    pub fn name(self, name: &str) -> Periodic {
        Periodic { name: Some(name.to_owned()), ..self }
    }

    pub(super) fn declare(
        self,
        queue: String,
        declared: &Declared,
        json: String,
        own: AddOptions,
    ) -> Declaration {
        let suffix = self.name.as_ref().map(|name| format!(":{name}")).unwrap_or_default();
        let name = format!("{PREFIX}{queue}{suffix}");
        // With a key, the server skips a tick while the previous job is unfinished.
        let options = declared.merge(&own.key(name.as_str()));
        Declaration {
            name,
            queue,
            body: callbacks::wrap(json, &callbacks::Batch::default()),
            options,
            periodic: self,
        }
    }
}

pub(super) struct Declaration {
    pub(super) name: String,
    pub(super) queue: String,
    body: String,
    options: AddOptions,
    periodic: Periodic,
}

/// Reconciles the schedules of the worker's tasks until it stops.
pub(super) fn reconcile(run: &Run, config: Config, declared: &[Declaration]) {
    let mut client = Client::new(config.rounds(1));
    let mut queues: Vec<_> = run.tasks.iter().map(|task| Reconciler::new(&task.queue, declared)).collect();
    let mut has_failed = false;
    while !run.stop.is_stopped() {
        let outcome = round(&mut client, &mut queues);
        let had_failed = std::mem::replace(&mut has_failed, outcome.is_err());
        match outcome {
            Ok(Some(pause)) => client.while_idle(|| run.stop.sleep(pause)),
            Ok(None) => return,
            Err(error) if is_ruled_out(&error) && queues.iter().any(|queue| queue.is_start) => {
                run.fail(error)
            }
            Err(error) => {
                if !had_failed && !declared.is_empty() {
                    tracing::warn!("the worker cannot set its schedules, and keeps trying: {error}");
                }
                queues.iter_mut().flat_map(|queue| &mut queue.ownership).for_each(Ownership::note_outage);
                client.while_idle(|| run.stop.sleep(INTERVAL));
            }
        }
    }
}

/// Returns the time until the next round, if there is one.
fn round(client: &mut Client, queues: &mut [Reconciler<'_>]) -> Result<Option<Duration>, Error> {
    // The list is read before the records, since a new owner writes its record before its schedules.
    let all = match client.schedules() {
        // A worker without periodic tasks needs no permission for CRON, and one with them may be able to set them.
        Err(error) if is_ruled_out(&error) => {
            for queue in queues.iter_mut().filter(|queue| queue.is_start) {
                queue.set(client, &[], Change::All)?;
            }
            return Ok(None);
        }
        outcome => outcome?,
    };
    let mut pause = IDLE_INTERVAL;
    for queue in queues {
        let is_ours = |each: &&Schedule| {
            each.name.starts_with(PREFIX.as_bytes()) && each.queue == queue.name.as_bytes()
        };
        let listed: Vec<_> = all.iter().filter(is_ours).collect();
        if !listed.is_empty() || !queue.declared.is_empty() {
            pause = pause.min(queue.reconcile(client, &listed)?);
        }
        queue.is_start = false;
    }
    Ok(Some(pause))
}

/// Reconciles the schedules of one queue.
struct Reconciler<'a> {
    name: &'a str,
    declared: Vec<&'a Declaration>,
    /// `None` if this user may not read or write the record.
    ownership: Option<Ownership>,
    /// Whether no round has succeeded yet. Only then are schedules changed without knowing that this version is the
    /// newest.
    is_start: bool,
    /// By name, the options that were last sent, and the definition that the server made of them.
    applied: HashMap<&'a str, String>,
    /// The schedules that were paused when they were last listed.
    paused: HashSet<Vec<u8>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Owner,
    NewOwner,
    Follower,
    /// The record cannot be used.
    Unknown,
}

/// Which of the declared schedules may be set.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    All,
    Missing,
}

impl<'a> Reconciler<'a> {
    fn new(name: &'a str, all: &'a [Declaration]) -> Reconciler<'a> {
        let mut declared: Vec<_> = all.iter().filter(|each| each.queue == name).collect();
        declared.sort_by_key(|each| &each.name);
        let ownership = Some(Ownership::new(name, version_of(&declared)));
        Reconciler {
            name,
            declared,
            ownership,
            is_start: true,
            applied: HashMap::new(),
            paused: HashSet::new(),
        }
    }

    /// Returns the time until the next round.
    fn reconcile(&mut self, client: &mut Client, listed: &[&Schedule]) -> Result<Duration, Error> {
        for Schedule { name, paused, .. } in listed {
            _ = if *paused { self.paused.insert(name.clone()) } else { self.paused.remove(name) };
        }
        let role = self.find_role(client)?;
        if role == Role::Follower {
            return Ok(INTERVAL);
        }
        if role == Role::NewOwner {
            self.applied.clear();
        }
        if role != Role::Unknown || self.is_start {
            self.set(client, listed, Change::All)?;
            self.delete_undeclared(client, listed)?;
        } else if self.ownership.as_ref().is_some_and(|ownership| !ownership.has_newer_owner()) {
            // While the record cannot be written, nothing is changed, or two versions would flap.
            self.set(client, listed, Change::Missing)?;
        }
        if let Some(ownership) =
            self.ownership.as_mut().filter(|_| role != Role::Unknown && self.declared.is_empty())
        {
            ownership.release(client)?;
        }
        Ok(if role == Role::NewOwner { CONFIRM_AFTER } else { INTERVAL })
    }

    /// Reads the queue's record, and renews or takes it if this version is to own the schedules.
    fn find_role(&mut self, client: &mut Client) -> Result<Role, Error> {
        let Some(ownership) = &mut self.ownership else { return Ok(Role::Unknown) };
        let role = ownership.read(client).and_then(|()| {
            let role = match &ownership.owner {
                _ if !ownership.may_lead() => return Ok(Role::Follower),
                None if ownership.version.is_empty() => return Ok(Role::Unknown),
                Some(owner) if *owner != ownership.version => Role::NewOwner,
                _ => Role::Owner,
            };
            ownership.write_record(client).map(|()| role)
        });
        match role {
            Err(error) if is_ruled_out(&error) => {
                let queue = self.name;
                tracing::warn!(
                    "the schedules of {queue} are set only at the start, since {queue}.schedules cannot be used: {error}"
                );
                self.ownership = None;
                Ok(Role::Unknown)
            }
            Err(error @ Error::Refused { .. }) if !is_outage(&error) => Ok(Role::Unknown),
            role => role,
        }
    }

    fn set(&mut self, client: &mut Client, listed: &[&Schedule], change: Change) -> Result<(), Error> {
        for Declaration { name, queue, body, options, periodic } in self.declared.iter().copied() {
            let backoff = if periodic.is_frequent { FREQUENT_BACKOFF } else { DEFAULT_BACKOFF };
            let options = options.clone().with_task_defaults_and_backoff(backoff);
            let found = listed.iter().copied().find(|each| each.name == name.as_bytes());
            let is_current = self.applied.get(name.as_str()) == Some(&describe(&options, found));
            if found.is_some() && (is_current || change == Change::Missing) {
                continue;
            }
            let set = client.set_schedule(name, (&periodic.timing, &periodic.zone), (queue, body), &options);
            set.map_err(|mut error| {
                if let Error::Refused { text, .. } = &mut error {
                    *text = format!("{text} (in the schedule {name})");
                }
                error
            })?;
            if found.is_none() && self.paused.contains(name.as_bytes()) {
                client.pause_schedule(name)?;
            }
            self.applied.insert(name, describe(&options, client.schedule(name).ok().flatten().as_ref()));
        }
        Ok(())
    }

    fn delete_undeclared(&self, client: &mut Client, listed: &[&Schedule]) -> Result<(), Error> {
        let is_declared = |name: &[u8]| self.declared.iter().any(|each| each.name.as_bytes() == name);
        for Schedule { name, .. } in listed.iter().filter(|each| !is_declared(&each.name)) {
            match client.delete_schedule(name) {
                // A user may be allowed only to list schedules.
                Err(error) if !is_ruled_out(&error) => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

fn version_of(declared: &[&Declaration]) -> String {
    let mut hash = Sha256::new();
    for Declaration { name, body, options, periodic, .. } in declared {
        hash.update(
            serde_json::json!([name, periodic.timing, periodic.zone, body, options.words]).to_string(),
        );
    }
    let digits = hash.finalize().into_iter().take(8).map(|byte| format!("{byte:02x}"));
    if declared.is_empty() { String::new() } else { digits.collect() }
}

fn describe(options: &AddOptions, found: Option<&Schedule>) -> String {
    let definition =
        found.map(|found| ["schedule", "tz", "missed", "body", "options"].map(|name| found.fields.get(name)));
    format!("{:?} {definition:?}", options.words)
}
