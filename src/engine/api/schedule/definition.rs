//! The stored definition of a schedule (CRON SET): its timing, its queue and its job. Every node keeps it as
//! one value in the policy map.
//!
//! The value uses the tag-length-value encoding of extras. Tags below 1000 are real extras, which the
//! schedule's jobs get. The tags from 1000 on are defined here.

use std::num::{NonZeroU16, NonZeroU64};

use super::timing::{Timing, TimingError};
use crate::engine::api::request::{AddJob, Replication, Unique};
use crate::types::extras::{ExtraKind, Tag};
use crate::types::{BodyArg, Extras, Millis, Span32};

/// What to do about scheduled times at which no node could add the job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Missed {
    /// Add no job, and wait for the next time.
    Skip,
    /// Add one job for all missed times.
    #[default]
    One,
    /// Add a job for each missed time.
    All,
}

impl Missed {
    /// All choices.
    pub const ALL: [Missed; 3] = [Missed::Skip, Missed::One, Missed::All];

    /// The choice's name in CRON SET.
    pub const fn word(self) -> &'static str {
        match self {
            Missed::Skip => "skip",
            Missed::One => "one",
            Missed::All => "all",
        }
    }
}

/// A schedule without its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule(Extras<'static>);

const WHEN: Tag = Tag(1000);
const ZONE: Tag = Tag(1001);
const QUEUE: Tag = Tag(1002);
const BODY: Tag = Tag(1003);
const MISSED: Tag = Tag(1004);
const REPLICATE: Tag = Tag(1005);
const TTL: Tag = Tag(1006);
const RETRY: Tag = Tag(1007);
const DELAY: Tag = Tag(1008);
const MAXLEN: Tag = Tag(1009);
const REPLICATION: Tag = Tag(1010);
const DEDUP: Tag = Tag(1011);
const WINDOW: Tag = Tag(1012);
const REPLACE: Tag = Tag(1013);

/// Each of these tags, with its field name in CRON GET and the type of its value.
const FIELDS: [(Tag, &str, ExtraKind); 14] = [
    (WHEN, "schedule", ExtraKind::Text),
    (ZONE, "tz", ExtraKind::Text),
    (QUEUE, "queue", ExtraKind::Text),
    (BODY, "body", ExtraKind::Text),
    (MISSED, "missed", ExtraKind::Text),
    (REPLICATE, "replicate", ExtraKind::Text),
    (TTL, "ttl", ExtraKind::Span),
    (RETRY, "retry", ExtraKind::Span),
    (DELAY, "delay", ExtraKind::Span),
    (MAXLEN, "maxlen", ExtraKind::Text),
    (REPLICATION, "replication", ExtraKind::Text),
    (DEDUP, "dedup", ExtraKind::Text),
    (WINDOW, "window", ExtraKind::Span),
    (REPLACE, "replace", ExtraKind::Text),
];

impl Schedule {
    /// The maximum size of a schedule in bytes. Every node keeps all schedules in memory, and stores them
    /// with its node table.
    pub const MAX_LEN: usize = 16 * 1024;

    /// Creates a schedule that adds `job`. `when` is a cron expression or an interval, and an empty `zone` means UTC. The
    /// job's AT time and replication timeout are not stored.
    pub fn new(
        when: &str,
        zone: &str,
        missed: Missed,
        job: &AddJob<'_>,
        unique: Option<&Unique>,
    ) -> Result<Schedule, TimingError> {
        let when = Timing::stored_text(when, zone)?;
        let mut list = job.extras.clone();
        let mut set = |tag, value: &[u8]| list.set(tag, value);
        set(WHEN, when.as_bytes());
        set(ZONE, if zone.is_empty() { b"UTC" } else { zone.as_bytes() });
        set(QUEUE, job.queue);
        set(BODY, job.body.bytes());
        set(MISSED, missed.word().as_bytes());
        if let Some(replicas) = job.replicate {
            set(REPLICATE, replicas.to_string().as_bytes());
        }
        let delay = Some(job.delay).filter(|delay| !delay.is_zero());
        let spans =
            [(TTL, job.ttl), (RETRY, job.retry.map(Span32::millis)), (DELAY, delay.map(Span32::millis))];
        for (tag, span) in spans {
            if let Some(span) = span {
                set(tag, &span.0.to_le_bytes());
            }
        }
        if let Some(maxlen) = job.maxlen {
            set(MAXLEN, maxlen.to_string().as_bytes());
        }
        // The stored word is the option of ADDJOB. The option SYNC is `OnDisk`, whereas `Replication::Sync` is the
        // default, which has no option.
        match job.replication {
            Replication::Sync => {}
            Replication::Async => set(REPLICATION, b"async"),
            Replication::OnDisk => set(REPLICATION, b"sync"),
        }
        if let Some(unique) = unique {
            set(DEDUP, &unique.key);
            if let Some(window) = unique.window {
                set(WINDOW, &window.0.to_le_bytes());
            }
            if unique.replace {
                set(REPLACE, b"yes");
            }
        }
        Ok(Schedule(list))
    }

    /// Decodes a value of the policy map.
    pub(crate) fn read(value: &[u8]) -> Option<Schedule> {
        Some(Schedule(Extras::parse(value)?.to_static()))
    }

    /// The encoded value for the policy map.
    pub fn bytes(&self) -> &[u8] {
        self.0.bytes()
    }

    /// Parses the schedule's timing. Returns `None` if a newer version wrote a form that this one cannot
    /// read.
    pub(crate) fn timing(&self) -> Option<Timing> {
        Timing::parse(self.text(WHEN)?, self.text(ZONE)?).ok()
    }

    pub(crate) fn missed(&self) -> Missed {
        let word = self.text(MISSED);
        Missed::ALL.into_iter().find(|missed| Some(missed.word()) == word).unwrap_or_default()
    }

    /// The queue of its jobs.
    pub fn queue(&self) -> &[u8] {
        self.0.get(QUEUE).unwrap_or_default()
    }

    /// Builds the request for one job of the schedule, with `timeout` as its replication timeout.
    pub(crate) fn job(&self, timeout: Millis) -> AddJob<'_> {
        let mut extras = Extras::NONE;
        self.0.iter().filter(|(tag, _)| *tag < WHEN).for_each(|(tag, value)| extras.set(tag, value));
        let span = |tag| self.0.number(tag).map(Millis);
        AddJob {
            queue: self.queue(),
            body: BodyArg::Borrowed(self.0.get(BODY).unwrap_or_default()),
            timeout,
            replicate: self.number(REPLICATE).and_then(NonZeroU16::new),
            ttl: span(TTL),
            retry: span(RETRY).map(Span32::new),
            delay: span(DELAY).map_or(Span32::ZERO, Span32::new),
            at: None,
            maxlen: self.number(MAXLEN).and_then(NonZeroU64::new),
            replication: match self.text(REPLICATION) {
                Some("async") => Replication::Async,
                Some("sync") => Replication::OnDisk,
                _ => Replication::Sync,
            },
            extras,
        }
    }

    /// Returns the deduplication options of the schedule's jobs, if it has DEDUP.
    pub(crate) fn unique(&self) -> Option<Unique> {
        let key = self.0.get(DEDUP)?.into();
        let (window, replace) = (self.0.number(WINDOW).map(Millis), self.0.get(REPLACE).is_some());
        Some(Unique { key, window, replace, ..Unique::default() })
    }

    /// Returns the name, type and value of each field that is set, for CRON GET.
    pub fn fields(&self) -> impl Iterator<Item = (&'static str, ExtraKind, &[u8])> {
        FIELDS.iter().filter_map(|(tag, name, kind)| Some((*name, *kind, self.0.get(*tag)?)))
    }

    /// Returns the extras of the schedule's jobs. The list also has the tags of this file, which `Extras::known` skips.
    pub fn extras(&self) -> &Extras<'static> {
        &self.0
    }

    fn text(&self, tag: Tag) -> Option<&str> {
        std::str::from_utf8(self.0.get(tag)?).ok()
    }

    fn number<T: std::str::FromStr>(&self, tag: Tag) -> Option<T> {
        self.text(tag)?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::extras::set_attribute;

    #[test]
    fn a_schedule_round_trips_its_job() {
        let mut extras = Extras::NONE;
        set_attribute(&mut extras, b"for", b"sales");
        let job = AddJob {
            queue: b"reports",
            body: BodyArg::Borrowed(b"daily"),
            timeout: Millis(7),
            replicate: NonZeroU16::new(2),
            ttl: Some(Millis(60_000)),
            retry: Some(Span32::ZERO),
            delay: Span32::new(Millis(1500)),
            at: None,
            maxlen: NonZeroU64::new(9),
            replication: Replication::Async,
            extras,
        };
        let unique =
            Unique { key: (*b"one").into(), window: Some(Millis(5)), replace: true, ..Unique::default() };
        let schedule =
            Schedule::new("0 9 * * *", "Europe/Berlin", Missed::All, &job, Some(&unique)).expect("one");
        let read = Schedule::read(schedule.bytes()).expect("what was written");
        assert_eq!(read.missed(), Missed::All);
        assert_eq!(format!("{:?}", read.job(Millis(7))), format!("{job:?}"));
        assert_eq!(format!("{:?}", read.unique()), format!("{:?}", Some(unique)));
        assert!(read.timing().is_some());
    }
}
