//! The types of policy fields, and how each is parsed and shown.

use crate::types::value::{Value, ValueError, one};
use crate::types::{Millis, Span32, duration_unit};

/// Which of the jobs with one priority is next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum QueueOrder {
    /// The oldest.
    #[default]
    Fifo,
    /// The youngest.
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

/// What is done when a queue has no room for a new job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Overflow {
    /// The producer gets an error.
    #[default]
    Reject,
    /// The oldest of the least urgent jobs ends.
    DropOldest,
    /// The youngest of the least urgent jobs ends, which mostly is the new one.
    DropNewest,
    /// The oldest of the least urgent jobs becomes a dead letter.
    Dead,
    /// Of the least urgent jobs, the one that expires soonest ends.
    DropExpiring,
}

impl Overflow {
    const EXPECTED: &str = "one of reject, drop-oldest, drop-newest, dead";
    /// In the order of the variants.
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
        // `EXPECTED` is a released text, so only this one can name the later value.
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

/// Types of the exported `Policy` that have grown since their release.
pub(crate) mod released {
    use super::{Value, ValueError};

    /// What is done when a queue has no room for a new job.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub enum Overflow {
        /// The producer gets an error.
        #[default]
        Reject,
        /// The oldest of the least urgent jobs ends.
        DropOldest,
        /// The youngest of the least urgent jobs ends.
        DropNewest,
        /// The oldest of the least urgent jobs becomes a dead letter.
        Dead,
    }

    impl Value for Overflow {
        fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
            let all = [Overflow::Reject, Overflow::DropOldest, Overflow::DropNewest, Overflow::Dead];
            let found = all.get(super::Overflow::parse(words)? as usize);
            found.copied().ok_or(ValueError::Expected(super::Overflow::EXPECTED))
        }

        fn show(&self) -> Vec<u8> {
            super::Overflow::WORDS[*self as usize].0.into()
        }
    }
}

/// So many jobs in a time. None if it is zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rate {
    pub(crate) jobs: u32,
    /// Seconds.
    pub(crate) per: u32,
}

impl Rate {
    /// No limit.
    pub const NONE: Rate = Rate { jobs: 0, per: 1 };
    const UNITS: [(&str, u32); 4] = [("s", 1), ("m", 60), ("h", 3600), ("d", 86_400)];

    /// How long so many jobs take at this rate; no time without a limit.
    pub(crate) fn nanos_for(self, jobs: u64) -> u64 {
        self.period_nanos().checked_div(self.jobs.into()).unwrap_or(0).saturating_mul(jobs)
    }

    /// The time that the rate is given for.
    pub(crate) fn period_nanos(self) -> u64 {
        u64::from(self.per) * 1_000_000_000
    }
}

impl Value for Rate {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        const EXPECTED: &str = "a number of jobs per s, m, h or d, as in 100/s, or 0 for no limit";
        let word = one(words, EXPECTED)?;
        let slash = word.iter().position(|byte| *byte == b'/');
        let (number, unit) = slash.map_or((word, &b"s"[..]), |at| (&word[..at], &word[at + 1..]));
        let period = duration_unit(unit);
        let unit = Rate::UNITS.iter().find(|(_, per)| period == Some(Millis::from_secs(u64::from(*per))));
        match (u32::parse(&[number]), unit) {
            (Ok(0), _) => Ok(Rate::NONE),
            (Ok(jobs), Some((_, per))) if slash.is_some() => Ok(Rate { jobs, per: *per }),
            _ => Err(ValueError::Expected(EXPECTED)),
        }
    }

    fn show(&self) -> Vec<u8> {
        let unit = Rate::UNITS.iter().find(|(_, per)| *per == self.per).map_or("s", |(name, _)| name);
        if self.jobs == 0 { b"0".to_vec() } else { format!("{}/{unit}", self.jobs).into_bytes() }
    }
}

/// What a queue says about the pauses between deliveries of a job that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backoff {
    /// Nothing: the first NACK requeues the job at once, later ones back off up to its retry time.
    Default,
    /// The first pause, which doubles up to the longest.
    From {
        /// The first.
        first: Span32,
        /// The longest.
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
pub enum DeadQueue {
    /// Into the queue with its name and `.dead`.
    Default,
    /// Into this one.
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

/// What the groups of a queue do while the cluster is cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupOrder {
    /// Each side goes on with the jobs that it knows.
    Soft,
    /// Only a side with most of the nodes goes on.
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
    fn rates_are_jobs_in_a_time() {
        for (word, stored) in
            [("100/s", "100/s"), ("7/M", "7/m"), ("1000/h", "1000/h"), ("0", "0"), ("0/m", "0")]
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
