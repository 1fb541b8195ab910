//! The types of policy fields, and how each is parsed and shown.

use crate::types::value::{Value, ValueError, one};
use crate::types::{Millis, Span32, duration_unit, parse_duration_with_unit};

/// The order in which jobs of equal priority are delivered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum QueueOrder {
    /// Oldest first.
    #[default]
    Fifo,
    /// Newest first.
    Lifo,
}

impl Value for QueueOrder {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        const EXPECTED: &str = "fifo or lifo";
        match one(words, EXPECTED)?.to_ascii_lowercase().as_slice() {
            b"fifo" => Ok(QueueOrder::Fifo),
            b"lifo" => Ok(QueueOrder::Lifo),
            _ => Err(ValueError::Expected(EXPECTED)),
        }
    }

    fn show(&self) -> Vec<u8> {
        match self {
            QueueOrder::Fifo => b"fifo".to_vec(),
            QueueOrder::Lifo => b"lifo".to_vec(),
        }
    }
}

/// What a full queue does when a new job arrives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Overflow {
    /// The producer gets an error.
    #[default]
    Reject,
    /// The oldest job of the lowest priority is dropped.
    DropOldest,
    /// The newest job of the lowest priority is dropped. That is usually the new job.
    DropNewest,
    /// The oldest job of the lowest priority is dead-lettered.
    Dead,
    /// The job of the lowest priority that expires soonest is dropped.
    DropExpiring,
}

impl Overflow {
    pub(crate) const EXPECTED: &str = "one of reject, drop-oldest, drop-newest, dead";
    /// The name of each variant, in the order of declaration.
    const WORDS: [(&str, Overflow); 5] = [
        ("reject", Overflow::Reject),
        ("drop-oldest", Overflow::DropOldest),
        ("drop-newest", Overflow::DropNewest),
        ("dead", Overflow::Dead),
        ("drop-expiring", Overflow::DropExpiring),
    ];
}

impl Value for Overflow {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        // `EXPECTED` is a released error text, so only this one can list `drop-expiring`.
        const DROPS: &str = "one of reject, drop-oldest, drop-newest, drop-expiring, dead";
        let word = one(words, Overflow::EXPECTED)?;
        let expected = if word.starts_with(b"drop") { DROPS } else { Overflow::EXPECTED };
        let found = Overflow::WORDS.iter().find(|(name, _)| name.as_bytes().eq_ignore_ascii_case(word));
        found.map(|(_, overflow)| *overflow).ok_or(ValueError::Expected(expected))
    }

    fn show(&self) -> Vec<u8> {
        let found = Overflow::WORDS.iter().find(|(_, overflow)| overflow == self);
        found.expect("each has a word").0.into()
    }
}

/// A limit of a number of jobs per period. Zero jobs means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rate {
    pub(crate) jobs: u32,
    /// The period, in seconds.
    pub(crate) per: u32,
}

impl Rate {
    /// No limit.
    pub(crate) const NONE: Rate = Rate { jobs: 0, per: 1 };
    const UNITS: [(&str, u32); 4] = [("s", 1), ("m", 60), ("h", 3600), ("d", 86_400)];

    /// Returns how many nanoseconds `jobs` jobs take at this rate, or 0 if there is no limit.
    pub(crate) fn nanos_for(self, jobs: u64) -> u64 {
        self.period_nanos().checked_div(self.jobs.into()).unwrap_or(0).saturating_mul(jobs)
    }

    /// Whether the period is several units, as in `5/30s`.
    pub(crate) fn has_long_period(self) -> bool {
        Rate::UNITS.iter().all(|(_, seconds)| *seconds != self.per)
    }

    /// The period, in nanoseconds.
    pub(crate) fn period_nanos(self) -> u64 {
        u64::from(self.per) * 1_000_000_000
    }
}

/// The default and the least `burst`. It must exceed the delays of timers and messages, or a rate is never reached.
pub(crate) const DEFAULT_BURST: Millis = Millis(100);

/// The name of the shared limit that a queue draws on, if any.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SharedLimit(pub(crate) Option<Box<[u8]>>);

impl Value for SharedLimit {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        const EXPECTED: &str = "a name of 1 to 255 bytes without / and *, or none";
        match one(words, EXPECTED)? {
            name if name.eq_ignore_ascii_case(b"none") => Ok(SharedLimit(None)),
            name if (1..=255).contains(&name.len()) && !name.iter().any(|byte| b"/*".contains(byte)) => {
                Ok(SharedLimit(Some(name.into())))
            }
            _ => Err(ValueError::Expected(EXPECTED)),
        }
    }

    fn show(&self) -> Vec<u8> {
        self.0.as_deref().unwrap_or(b"none").to_vec()
    }
}

impl Value for Rate {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        const EXPECTED: &str = "a number up to 4294967295 per s, m, h, d or whole seconds, as in 100/s or 5/30s, or 0 for no limit";
        let word = one(words, EXPECTED)?;
        let slash = word.iter().position(|byte| *byte == b'/');
        let (number, unit_name) = slash.map_or((word, &b"s"[..]), |at| (&word[..at], &word[at + 1..]));
        let period = duration_unit(unit_name).or_else(|| parse_duration_with_unit(unit_name).ok());
        let seconds = period.filter(|period| period.0.is_multiple_of(1000)).map(|period| period.0 / 1000);
        match (u32::parse(&[number]), seconds.and_then(|seconds| u32::try_from(seconds).ok())) {
            // Only zero may be written without a unit.
            (Ok(0), _) => Ok(Rate::NONE),
            (Ok(jobs), Some(per @ 1..)) if slash.is_some() => Ok(Rate { jobs, per }),
            _ => Err(ValueError::Expected(EXPECTED)),
        }
    }

    fn show(&self) -> Vec<u8> {
        let largest = Rate::UNITS.into_iter().rfind(|(_, seconds)| self.per.is_multiple_of(*seconds));
        match largest.map(|(unit, seconds)| (self.per / seconds, unit)) {
            Some((1, unit)) if self.jobs > 0 => format!("{}/{unit}", self.jobs).into_bytes(),
            Some((count, unit)) if self.jobs > 0 => format!("{}/{count}{unit}", self.jobs).into_bytes(),
            _ => b"0".to_vec(),
        }
    }
}

/// A queue's backoff: the delays between the deliveries of a failing job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Backoff {
    /// The first NACK requeues the job at once, and later ones back off up to the job's retry time.
    Default,
    /// Exponential backoff, in which the delay doubles after each failure.
    From {
        /// The first delay.
        first: Span32,
        /// The maximum delay.
        longest: Span32,
    },
}

impl Value for Backoff {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        const EXPECTED: &str = "the first and the longest pause, as in 10s..1h, or default";
        let word = one(words, EXPECTED)?;
        if word.eq_ignore_ascii_case(b"default") {
            return Ok(Backoff::Default);
        }
        let span = |word: &[u8]| Span32::parse(&[word]).map_err(|_| ValueError::Expected(EXPECTED));
        let (first, longest) = match word.windows(2).position(|dots| dots == b"..") {
            Some(at) => (span(&word[..at])?, span(&word[at + 2..])?),
            None => (span(word)?, span(word)?),
        };
        let is_range = first.millis() <= longest.millis();
        if is_range { Ok(Backoff::From { first, longest }) } else { Err(ValueError::Expected(EXPECTED)) }
    }

    fn show(&self) -> Vec<u8> {
        match self {
            Backoff::Default => b"default".to_vec(),
            Backoff::From { first, longest } => [first.show(), longest.show()].join(&b".."[..]),
        }
    }
}

/// Where the dead letters of a queue go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DeadQueue {
    /// The queue with the same name plus `.dead`.
    Default,
    /// The queue with this name.
    Named(Box<[u8]>),
}

impl DeadQueue {
    pub(crate) fn name_for(&self, queue: &[u8]) -> Vec<u8> {
        match self {
            DeadQueue::Default => [queue, b".dead"].concat(),
            DeadQueue::Named(name) => name.to_vec(),
        }
    }
}

impl Value for DeadQueue {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        let word = one(words, "the name of a queue, or default")?;
        Ok(if word.eq_ignore_ascii_case(b"default") {
            DeadQueue::Default
        } else {
            DeadQueue::Named(word.into())
        })
    }

    fn show(&self) -> Vec<u8> {
        match self {
            DeadQueue::Default => b"default".to_vec(),
            DeadQueue::Named(name) => name.to_vec(),
        }
    }
}

/// What a topic does with a job that matches no binding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unmatched {
    /// The job becomes a dead letter.
    Dead,
    /// The job ends.
    Drop,
}

impl Value for Unmatched {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        const EXPECTED: &str = "dead or drop";
        match one(words, EXPECTED)?.to_ascii_lowercase().as_slice() {
            b"dead" => Ok(Unmatched::Dead),
            b"drop" => Ok(Unmatched::Drop),
            _ => Err(ValueError::Expected(EXPECTED)),
        }
    }

    fn show(&self) -> Vec<u8> {
        match self {
            Unmatched::Dead => b"dead".to_vec(),
            Unmatched::Drop => b"drop".to_vec(),
        }
    }
}

/// How the groups of a queue behave during a network partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GroupOrder {
    /// Each side continues with the jobs that it knows.
    Soft,
    /// Only a side with a majority of the nodes continues.
    Strict,
}

impl Value for GroupOrder {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        const EXPECTED: &str = "soft or strict";
        match one(words, EXPECTED)?.to_ascii_lowercase().as_slice() {
            b"soft" => Ok(GroupOrder::Soft),
            b"strict" => Ok(GroupOrder::Strict),
            _ => Err(ValueError::Expected(EXPECTED)),
        }
    }

    fn show(&self) -> Vec<u8> {
        match self {
            GroupOrder::Soft => b"soft".to_vec(),
            GroupOrder::Strict => b"strict".to_vec(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_parse_as_jobs_per_unit_of_time() {
        for (word, stored) in
            [("100/s", "100/s"), ("7/MIN", "7/m"), ("1000/h", "1000/h"), ("0", "0"), ("0/m", "0")]
        {
            let rate = Rate::parse(&[word.as_bytes()]).expect(word);
            assert_eq!(rate.show(), stored.as_bytes());
            assert_eq!(Rate::parse(&[stored.as_bytes()]), Ok(rate));
        }
        for word in ["", "100", "/s", "100/y", "-1/s", "1.5/s"] {
            assert!(Rate::parse(&[word.as_bytes()]).is_err(), "{word}");
        }
    }
}
