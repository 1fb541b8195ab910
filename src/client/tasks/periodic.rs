//! Periodic tasks: when they run, and the words that declare their schedules.

use std::time::Duration;

use super::callbacks::{self, Batch};
use crate::client::options::duration;
use crate::client::schedules::timing_words;
use crate::client::{AddOptions, words};

/// Begins the name that the server gives to the schedule of a task.
const PREFIX: &str = "disque-task:";
/// The default backoff of a schedule that ticks more than once an hour. A job that waits for a retry holds up its ticks.
const FREQUENT_BACKOFF: &[u8] = b"1s..1m";

/// When a task runs, for [`Worker::schedule`](super::Worker::schedule). A tick is skipped while the job of the previous
/// one is unfinished.
#[derive(Clone, Debug)]
pub struct Periodic {
    timing: String,
    zone: String,
    /// Empty if it has none.
    name: String,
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
            name: String::new(),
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
        Periodic { name: name.to_owned(), ..self }
    }

    /// `stated` has the options of the task's jobs.
    pub(super) fn declare(self, queue: String, json: String, stated: AddOptions) -> Declaration {
        let separator = if self.name.is_empty() { "" } else { ":" };
        let name = format!("{PREFIX}{queue}{separator}{}", self.name);
        let mut definition = timing_words(&self.timing, &self.zone);
        definition.extend([b"BODY".to_vec(), callbacks::wrap(json, &Batch::default()).into()]);
        if self.is_frequent && !stated.has("BACKOFF") {
            definition.extend(words(&[b"DEFAULT", b"BACKOFF", FREQUENT_BACKOFF]));
        }
        // With a key, the server skips a tick while the previous job is unfinished.
        definition.extend(stated.key(name.as_str()).for_task().words);
        let head = words(&[self.name.as_bytes(), definition.len().to_string().as_bytes()]);
        Declaration { name, queue, words: [head, definition].concat() }
    }
}

/// One schedule of a task.
pub(super) struct Declaration {
    /// Its full name on the server.
    pub(super) name: String,
    pub(super) queue: String,
    /// Its part of CRON DECLARE.
    pub(super) words: Vec<Vec<u8>>,
}
