//! The arguments of a GETJOB that lists queues and patterns.

use super::{Wait, With};
use crate::types::Millis;

/// The arguments of GETJOB with QUEUE and PATTERN, or with `FROM PATTERN`.
#[derive(Debug)]
pub struct GetFromSources<'a> {
    /// At least one, in the order in which they are visited.
    pub sources: Vec<Source<&'a [u8]>>,
    /// The maximum number of jobs to return, above zero.
    pub count: u64,
    /// What to do if no job is available.
    pub wait: Wait,
    /// The fields to include in addition to queue, ID and body.
    pub with: With,
    /// The lease duration. `None` means the job's retry time.
    pub lease: Option<Millis>,
}

/// Where a fetch looks for jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source<Text> {
    /// The queue with this name.
    Queue(Text),
    /// All queues with a prefix. The text is the prefix, followed by `*`.
    Pattern(Text),
}

impl<'a> Source<&'a [u8]> {
    /// Returns the name or the pattern.
    #[inline]
    pub fn text(self) -> &'a [u8] {
        let (Source::Queue(text) | Source::Pattern(text)) = self;
        text
    }

    /// Returns the name of the queue, unless this is a pattern.
    #[inline]
    pub(crate) fn queue(self) -> Option<&'a [u8]> {
        if let Source::Queue(name) = self { Some(name) } else { None }
    }

    /// Returns the prefix, if this is a pattern.
    #[inline]
    pub(crate) fn prefix(self) -> Option<&'a [u8]> {
        if let Source::Pattern(pattern) = self { pattern.strip_suffix(b"*") } else { None }
    }

    pub(crate) fn to_owned(self) -> Source<Box<[u8]>> {
        match self {
            Source::Queue(name) => Source::Queue(name.into()),
            Source::Pattern(pattern) => Source::Pattern(pattern.into()),
        }
    }
}

impl Source<Box<[u8]>> {
    pub(crate) fn as_ref(&self) -> Source<&[u8]> {
        match self {
            Source::Queue(name) => Source::Queue(name),
            Source::Pattern(pattern) => Source::Pattern(pattern),
        }
    }
}
