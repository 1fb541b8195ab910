//! The record of a run that the model checks: requests and replies, the executed schedule, and where each job was
//! stored.
//!
//! The driver records the calls, the operator the timeline of routine operations and faults, and the census the
//! jobs. All times and durations are simulated microseconds, and `Nodes` is a bit set.

use std::fmt;

use disque::aof::SyncPolicy;

use super::super::clock::WALL_AT_START;
use super::super::resp::Value;
use super::disruption::Timeline;
use super::scenario::Nodes;
use super::wait::Success;
use super::{MS, SECOND, Violation};

#[derive(Clone, Debug, Default)]
pub struct History {
    pub calls: Vec<Call>,
    pub jobs: Vec<Job>,
    pub timeline: Timeline,
    pub aof: Option<SyncPolicy>,
    /// The nodes of each zone, including those that join later.
    pub zones: Vec<Nodes>,
    /// When `disque --cluster wait` would have succeeded.
    pub waits: Vec<Success>,
    /// When the run ended.
    pub end: u64,
    /// Violations that were found without the model: panics, failed audits, or a drain that does not finish.
    pub violations: Vec<Violation>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Nil,
    Int(i64),
    Text(String),
    Error(String),
    /// An error of the command parser.
    Invalid(String),
    List(Vec<Reply>),
}

impl Reply {
    pub fn of(value: &Value<'_>) -> Reply {
        match value {
            Value::Nil => Reply::Nil,
            Value::Int(number) => Reply::Int(*number),
            Value::Status(bytes) | Value::Bulk(bytes) => Reply::Text(text(bytes)),
            Value::Error(bytes) => Reply::Error(text(bytes)),
            Value::Array(items) => Reply::List(items.iter().map(Reply::of).collect()),
        }
    }

    pub fn text(&self) -> Option<&str> {
        if let Reply::Text(text) = self { Some(text) } else { None }
    }

    pub fn items(&self) -> &[Reply] {
        if let Reply::List(items) = self { items } else { &[] }
    }

    pub fn text_at(&self, index: usize) -> Option<&str> {
        self.items().get(index)?.text()
    }

    /// The IDs in a reply to ADDJOB, ADDJOBS or ACKJOB … THEN.
    pub fn ids(&self) -> Vec<&str> {
        std::iter::once(self).chain(self.items()).filter_map(Reply::text).filter(|text| is_id(text)).collect()
    }

    /// The token in one job of a reply to GETJOB.
    pub fn token(&self) -> Option<i64> {
        // The queue, the ID and the body come first. Pairs of a name and a value follow.
        let at = self.items().iter().skip(3).position(|item| item.text() == Some("token"))?;
        if let Some(Reply::Int(token)) = self.items().get(at + 4) { Some(*token) } else { None }
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reply::Nil => f.write_str("nil"),
            Reply::Int(number) => write!(f, "{number}"),
            Reply::Text(text) => f.write_str(text),
            Reply::Error(text) | Reply::Invalid(text) => write!(f, "-{text}"),
            Reply::List(items) => {
                write!(f, "[{}]", items.iter().map(Reply::to_string).collect::<Vec<_>>().join(" "))
            }
        }
    }
}

/// A request and its reply. Clients run on the node's machine, so neither spends time on the network.
#[derive(Clone, Debug)]
pub struct Call {
    pub node: usize,
    pub words: Vec<String>,
    pub sent: u64,
    /// When the engine replied, and what. The reply may then wait for the disk.
    pub result: Option<(u64, Reply)>,
    /// When the client had the reply, or lost its connection. `u64::MAX` if neither has happened.
    pub finished: u64,
    /// False if the process ended first.
    pub answered: bool,
    /// The GETJOB or ADDJOB that this call follows.
    pub after: Option<usize>,
}

impl Call {
    pub fn name(&self) -> &str {
        self.word(0)
    }

    pub fn word(&self, index: usize) -> &str {
        self.words.get(index).map_or("", String::as_str)
    }

    /// The arguments without those of a chained ADDJOB.
    fn own_words(&self) -> &[String] {
        &self.words[..self.words.iter().position(|word| word == "THEN").map_or(self.words.len(), |at| at + 1)]
    }

    pub fn has(&self, keyword: &str) -> bool {
        self.own_words().iter().any(|word| word == keyword)
    }

    pub fn option(&self, keyword: &str) -> Option<&str> {
        option(&self.own_words()[1..], keyword)
    }

    /// The reply that the client got.
    pub fn reply(&self) -> Option<&Reply> {
        self.result.as_ref().filter(|_| self.answered).map(|(_, reply)| reply)
    }

    pub fn error(&self) -> Option<&str> {
        match self.reply()? {
            Reply::Error(text) | Reply::Invalid(text) => Some(text),
            _ => None,
        }
    }

    pub fn succeeded(&self) -> bool {
        self.answered && self.error().is_none()
    }

    /// Whether the reply to a NACK says that it has returned its job.
    pub fn has_returned_job(&self) -> bool {
        let state = self.reply().and_then(Reply::text);
        self.reply() == Some(&Reply::Int(1)) || matches!(state, Some("retrying" | "dead" | "cancelled"))
    }

    /// Whether the command may have taken effect. False only if the reply says that nothing was done.
    pub fn may_have_run(&self) -> bool {
        self.reply().and_then(Reply::text) != Some("already-dead")
            && self.error().is_none_or(|error| {
                error.starts_with("NOREPL Timeout")
                    || error.contains("job removed")
                    || error.starts_with("PARTIAL")
                    || error.contains("may have taken effect")
                    || error.contains("error saving")
            })
    }
}

/// Returns the word that follows `keyword`.
pub fn option<'a>(words: &'a [String], keyword: &str) -> Option<&'a str> {
    words.iter().position(|word| word == keyword).and_then(|at| words.get(at + 1)).map(String::as_str)
}

/// Which nodes stored a job from time `at` on. A node that is down counts if its AOF must keep the job.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sample {
    pub at: u64,
    /// The nodes that store a replica.
    pub held: Nodes,
    /// The nodes that have the job in their queue.
    pub queued: Nodes,
}

/// A job that was seen at some node, as JSCAN would show it.
#[derive(Clone, Debug, Default)]
pub struct Job {
    pub id: String,
    pub queue: String,
    pub body: String,
    pub attributes: Vec<(String, String)>,
    pub group: Option<String>,
    pub priority: i64,
    /// For a dead letter: the queue that it names as its origin.
    pub dead_from: Option<String>,
    pub created: u64,
    /// The earliest expiry of any replica.
    pub expires: u64,
    /// The latest expiry of any replica.
    pub expires_last: u64,
    /// The retry time. 0 means at-most-once delivery.
    pub retry: u64,
    pub replicate: u16,
    /// Each change in where the job was stored, in order of time. Never empty.
    pub samples: Vec<Sample>,
}

impl Job {
    /// Returns when the job was first seen at a node, which can be later than `created`.
    pub fn born(&self) -> u64 {
        self.samples[0].at
    }

    /// Returns when its last replica was removed, or `u64::MAX` if one remains.
    pub fn gone(&self) -> u64 {
        self.samples.last().filter(|sample| sample.held == 0).map_or(u64::MAX, |sample| sample.at)
    }

    /// Returns the sample in effect at `time`. It names no nodes if the job did not exist yet.
    pub fn at(&self, time: u64) -> Sample {
        self.samples.iter().rev().find(|sample| sample.at <= time).copied().unwrap_or_default()
    }

    /// Returns the samples that were in effect at any time between `from` and `to`.
    pub fn between(&self, from: u64, to: u64) -> impl Iterator<Item = Sample> {
        let later = self.samples.iter().filter(move |sample| sample.at >= from && sample.at <= to);
        std::iter::once(self.at(from)).chain(later.copied())
    }

    /// Returns every node that had a replica up to `until`.
    pub fn holders(&self, until: u64) -> Nodes {
        self.between(0, until).fold(0, |nodes, sample| nodes | sample.held)
    }

    pub fn attribute(&self, name: &str) -> Option<&str> {
        self.attributes.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }
}

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

pub fn is_id(word: &str) -> bool {
    word.len() == 40 && word.starts_with("D-")
}

/// Parses a duration in the syntax of commands. Returns microseconds.
pub fn duration(text: &str) -> u64 {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let unit = match unit {
        "ms" => MS,
        "m" => 60 * SECOND,
        "h" => 3600 * SECOND,
        "d" => 86_400 * SECOND,
        _ => SECOND,
    };
    number.parse().unwrap_or(1) * unit
}

/// The time between two deliveries at a rate such as `20/s`. `None` for `0`, which is no limit.
pub fn rate_interval(rate: &str) -> Option<u64> {
    let (count, unit) = rate.split_once('/')?;
    Some(duration(unit) / count.parse::<u64>().unwrap_or(1))
}

/// Converts Unix milliseconds to simulated time.
pub fn from_unix_ms(ms: u64) -> u64 {
    ms.saturating_mul(MS).saturating_sub(WALL_AT_START)
}

/// Formats a time for display, in milliseconds as in scenarios.
pub fn ms(time: u64) -> String {
    if time == u64::MAX { "never".to_owned() } else { format!("{:.1}", time as f64 / MS as f64) }
}
