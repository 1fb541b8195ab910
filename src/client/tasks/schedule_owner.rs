//! Decides which version of an application sets the schedules of a queue: the newest one that is running.
//!
//! A *version* is a hash of its declarations, and the later the cluster has first seen it, the newer it is. The owner
//! keeps renewing a *record*, which is a delayed job in `QUEUE.schedules`. An older version takes over once that has
//! stopped. Python and Node.js use the same record.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use serde_json::{Value, json};

use crate::client::{Client, Error, Fields, Reply, Resend, words};

const KEY: &[u8] = b"owner";
/// The seconds for which a record lasts.
const RECORD_TTL: u64 = RECORD_DELAY + 1;
/// The record's delay in seconds. It expires before a worker could get it.
const RECORD_DELAY: u64 = 7 * 86_400;
/// How long the server may take to replicate the record.
const ADD_TIMEOUT: Duration = Duration::from_secs(1);
/// The owner writes its record again after this time.
const RENEW_AFTER: Duration = Duration::from_secs(4);
/// An owner whose record has not changed for this long is gone.
const TAKE_OVER_AFTER: Duration = Duration::from_secs(30);
/// How many versions a record remembers.
const VERSIONS_MAX: usize = 20;

/// One worker's knowledge of one queue. It outlasts a server that loses its data.
pub(super) struct Ownership {
    /// The queue of the record.
    queue: String,
    /// Empty for a worker that declares nothing for the queue. That version is the oldest.
    pub(super) version: String,
    /// The version that was last seen to own the schedules.
    pub(super) owner: Option<String>,
    /// When the cluster first saw each version, in Unix milliseconds.
    first_seen: BTreeMap<String, u64>,
    record: Option<Record>,
    /// Since when the record has not changed. `None` before the first reading.
    unchanged_since: Option<Instant>,
}

struct Record {
    id: String,
    age: Duration,
    owner: String,
    first_seen: BTreeMap<String, u64>,
}

impl Record {
    /// Returns `None` if there is no record, or the reply is some other job.
    fn from_reply(reply: &Reply) -> Option<Record> {
        let shown = Fields::from_reply(reply)?;
        let mut body: Value = serde_json::from_str(&shown.text("body")?).ok()?;
        Some(Record {
            id: shown.text("id")?,
            age: Duration::from_secs(RECORD_TTL.saturating_sub(shown.number("ttl")?.unsigned_abs())),
            owner: body.get("owner")?.as_str()?.to_owned(),
            first_seen: serde_json::from_value(body.get_mut("first_seen")?.take()).ok()?,
        })
    }
}

impl Ownership {
    pub(super) fn new(queue: &str, version: String) -> Ownership {
        let queue = format!("{queue}.schedules");
        Ownership {
            queue,
            version,
            owner: None,
            first_seen: BTreeMap::new(),
            record: None,
            unchanged_since: None,
        }
    }

    pub(super) fn has_newer_owner(&self) -> bool {
        self.owner.as_ref().is_some_and(|owner| self.rank(owner) > self.rank(&self.version))
    }

    pub(super) fn may_lead(&self) -> bool {
        !self.has_newer_owner()
            || self.unchanged_since.is_some_and(|since| since.elapsed() >= TAKE_OVER_AFTER)
    }

    pub(super) fn read(&mut self, client: &mut Client) -> Result<(), Error> {
        let command = words(&[b"SHOW", b"KEY", self.queue.as_bytes(), KEY]);
        let record = Record::from_reply(&client.run(&command, Resend::Safe, Duration::ZERO)?);
        let (now, id) = (Instant::now(), record.as_ref().map(|record| &record.id));
        if self.unchanged_since.is_none() {
            let age = record.as_ref().map_or(Duration::ZERO, |record| record.age.min(TAKE_OVER_AFTER));
            self.unchanged_since = Some(now.checked_sub(age).unwrap_or(now));
        } else if id != self.record.as_ref().map(|record| &record.id) {
            self.unchanged_since = Some(now);
        }
        if let Some(Record { owner, first_seen, .. }) = &record {
            self.owner = Some(owner.clone());
            for (version, time) in first_seen {
                let known = self.first_seen.entry(version.clone()).or_insert(*time);
                *known = (*known).min(*time);
            }
        }
        self.record = record;
        if !self.version.is_empty() && !self.first_seen.contains_key(&self.version) {
            let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
            let after_all = self.first_seen.values().max().map_or(0, |latest| latest.saturating_add(1));
            self.first_seen.insert(self.version.clone(), after_all.max(now.try_into().unwrap_or(u64::MAX)));
        }
        Ok(())
    }

    /// Restarts the wait for a silent owner, which could not renew its record during an outage either.
    pub(super) fn note_outage(&mut self) {
        self.unchanged_since = self.unchanged_since.map(|_| Instant::now());
        self.record = None;
    }

    /// Writes the record, unless another worker of this version just has.
    pub(super) fn write_record(&mut self, client: &mut Client) -> Result<(), Error> {
        if self.record.as_ref().is_some_and(|record| record.owner == self.version && record.age < RENEW_AFTER)
        {
            return Ok(());
        }
        let mut versions: Vec<_> = self.first_seen.keys().cloned().collect();
        versions.sort_by(|a, b| self.rank(b).cmp(&self.rank(a)));
        for old in versions.iter().skip(VERSIONS_MAX).filter(|old| **old != self.version) {
            self.first_seen.remove(old);
        }
        let body = json!({ "owner": self.version, "first_seen": self.first_seen }).to_string();
        let (delay, ttl) = (RECORD_DELAY.to_string(), RECORD_TTL.to_string());
        let timeout = ADD_TIMEOUT.as_millis().to_string();
        let mut command = words(&[b"ADDJOB", self.queue.as_bytes(), body.as_bytes(), timeout.as_bytes()]);
        command.extend(words(&[
            b"DEDUP",
            KEY,
            b"REPLACE",
            b"DELAY",
            delay.as_bytes(),
            b"TTL",
            ttl.as_bytes(),
        ]));
        client.run(&command, Resend::Safe, ADD_TIMEOUT)?;
        self.owner = Some(self.version.clone());
        Ok(())
    }

    pub(super) fn release(&mut self, client: &mut Client) -> Result<(), Error> {
        client.run(&words(&[b"CANCEL", b"KEY", self.queue.as_bytes(), KEY]), Resend::Safe, Duration::ZERO)?;
        self.owner = None;
        Ok(())
    }

    /// A newer version has a greater rank.
    fn rank<'a>(&self, version: &'a str) -> (u64, &'a str) {
        (self.first_seen.get(version).copied().unwrap_or(0), version)
    }
}
