//! Reads and controls schedules. [`Client::set_schedule`] creates them.

use std::time::Duration;

use super::jobs::{job_id, unexpected};
use super::{Client, Error, Fields, JobId, Reply, Resend, words};

/// A schedule, as CRON GET describes it.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Schedule {
    /// Its name.
    pub name: Vec<u8>,
    /// Whether it is paused.
    pub paused: bool,
    /// The cron expression, or `EVERY` and an interval.
    pub schedule: String,
    /// Its time zone.
    pub tz: String,
    /// The queue of its jobs.
    pub queue: Vec<u8>,
    /// The body of its jobs.
    pub body: Vec<u8>,
    /// The next run, in the format of RFC 3339.
    pub next_run: Option<String>,
    /// The last run, in the same format.
    pub last_run: Option<String>,
    /// The job of the last run.
    pub last_job: Option<JobId>,
    /// All fields, including the job options.
    pub fields: Fields,
}

impl Schedule {
    fn from_reply(reply: &Reply) -> Option<Schedule> {
        let fields = Fields::from_reply(reply)?;
        let bytes = |name| Some(fields.get(name)?.bytes()?.to_vec());
        Some(Schedule {
            name: bytes("name")?,
            paused: fields.text("state")? == "paused",
            schedule: fields.text("schedule")?,
            tz: fields.text("tz")?,
            queue: bytes("queue")?,
            body: bytes("body")?,
            next_run: fields.text("next-run"),
            last_run: fields.text("last-run"),
            last_job: fields.get("last-job").and_then(job_id),
            fields,
        })
    }
}

impl Client {
    /// CRON GET: `None` if there is no such schedule.
    pub fn schedule(&mut self, name: impl AsRef<[u8]>) -> Result<Option<Schedule>, Error> {
        let command = words(&[b"CRON", b"GET", name.as_ref()]);
        match self.run(&command, Resend::Safe, Duration::ZERO)? {
            reply if reply.is_nil() => Ok(None),
            reply => Schedule::from_reply(&reply).map(Some).ok_or_else(|| unexpected(&command, &reply)),
        }
    }

    /// CRON LIST.
    pub fn schedules(&mut self) -> Result<Vec<Schedule>, Error> {
        self.rows(&words(&[b"CRON", b"LIST"]), Schedule::from_reply)
    }

    /// CRON PAUSE.
    pub fn pause_schedule(&mut self, name: impl AsRef<[u8]>) -> Result<(), Error> {
        self.run(&words(&[b"CRON", b"PAUSE", name.as_ref()]), Resend::Safe, Duration::ZERO).map(drop)
    }

    /// CRON RESUME.
    pub fn resume_schedule(&mut self, name: impl AsRef<[u8]>) -> Result<(), Error> {
        self.run(&words(&[b"CRON", b"RESUME", name.as_ref()]), Resend::Safe, Duration::ZERO).map(drop)
    }

    /// CRON RUN: adds the schedule's job now.
    pub fn run_schedule(&mut self, name: impl AsRef<[u8]>) -> Result<JobId, Error> {
        let command = words(&[b"CRON", b"RUN", name.as_ref()]);
        let reply = self.run(&command, Resend::Unsafe, Duration::ZERO)?;
        job_id(&reply).ok_or_else(|| unexpected(&command, &reply))
    }

    /// CRON DEL: whether the schedule existed.
    pub fn delete_schedule(&mut self, name: impl AsRef<[u8]>) -> Result<bool, Error> {
        Ok(self.number(&words(&[b"CRON", b"DEL", name.as_ref()]), Resend::Safe)? > 0)
    }
}

/// Returns the words of CRON that say when a schedule ticks.
pub(super) fn timing_words(schedule: &str, zone: &str) -> Vec<Vec<u8>> {
    match schedule.split_once(' ') {
        Some((every, distance)) if every.eq_ignore_ascii_case("EVERY") => {
            words(&[every.as_bytes(), distance.as_bytes(), b"TZ", zone.as_bytes()])
        }
        _ => words(&[schedule.as_bytes(), b"TZ", zone.as_bytes()]),
    }
}
