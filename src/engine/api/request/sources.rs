//! The arguments of a GETJOB that lists queues and patterns.

use std::num::NonZeroU32;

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
    /// Either of those, with CHUNK.
    Chunks {
        /// The name or the pattern.
        text: Text,
        /// Which of the two it is.
        is_pattern: bool,
        /// The bounds of a chunk.
        chunk: Chunk,
    },
}

/// The bounds of the jobs that a worker takes from one queue for one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The most jobs.
    pub size: NonZeroU32,
    /// The most that they may cost together, unless the first costs more.
    pub max_cost: Option<NonZeroU32>,
}

impl<'a> Source<&'a [u8]> {
    /// Returns the name or the pattern.
    #[inline]
    pub fn text(self) -> &'a [u8] {
        let (Source::Queue(text) | Source::Pattern(text) | Source::Chunks { text, .. }) = self;
        text
    }

    /// Returns the name of the queue, unless this is a pattern.
    #[inline]
    pub fn queue(self) -> Option<&'a [u8]> {
        match self {
            Source::Queue(text) | Source::Chunks { text, is_pattern: false, .. } => Some(text),
            _ => None,
        }
    }

    /// Returns the prefix, if this is a pattern.
    #[inline]
    pub(crate) fn prefix(self) -> Option<&'a [u8]> {
        if self.queue().is_none() { self.text().strip_suffix(b"*") } else { None }
    }

    /// Returns the bounds of a chunk, if the source has CHUNK.
    #[inline]
    pub fn chunk(self) -> Option<Chunk> {
        if let Source::Chunks { chunk, .. } = self { Some(chunk) } else { None }
    }

    pub(crate) fn with_chunk(self, chunk: Chunk) -> Source<&'a [u8]> {
        Source::Chunks { text: self.text(), is_pattern: self.queue().is_none(), chunk }
    }

    pub(crate) fn to_owned(self) -> Source<Box<[u8]>> {
        match self {
            Source::Queue(name) => Source::Queue(name.into()),
            Source::Pattern(pattern) => Source::Pattern(pattern.into()),
            Source::Chunks { text, is_pattern, chunk } => {
                Source::Chunks { text: text.into(), is_pattern, chunk }
            }
        }
    }
}

impl Source<Box<[u8]>> {
    pub(crate) fn as_ref(&self) -> Source<&[u8]> {
        match self {
            Source::Queue(name) => Source::Queue(name),
            Source::Pattern(pattern) => Source::Pattern(pattern),
            Source::Chunks { text, is_pattern, chunk } => {
                Source::Chunks { text, is_pattern: *is_pattern, chunk: *chunk }
            }
        }
    }
}
