//! Remembers from which queues a worker fetches, for the dashboard and for the answer to why a job waits.

use super::Connections;
use crate::engine::{Request, is_derived_queue_hidden_from};

/// The limit for the names of one connection, with their lengths. It holds about 2,000 names of tasks.
const MAX_BYTES: usize = 64 * 1024;

/// The queues, or the pattern, of a client's last GETJOB.
#[derive(Debug, Default)]
pub(in crate::net) struct FetchedQueues {
    /// Each name after its length in two bytes. One buffer is reused, so that a GETJOB allocates nothing.
    names: Vec<u8>,
    /// Whether names were left out because of [`MAX_BYTES`].
    is_truncated: bool,
}

impl FetchedQueues {
    /// Records the queues of a GETJOB, and ignores other requests.
    pub(super) fn note(&mut self, request: &Request<'_>) {
        match request {
            Request::GetJob(get) => self.replace(get.queues.iter()),
            Request::GetFromSources(get) => self.replace(get.sources.iter().map(|source| source.text())),
            _ => {}
        }
    }

    fn replace<'a>(&mut self, names: impl Iterator<Item = &'a [u8]>) {
        self.names.clear();
        self.is_truncated = false;
        for name in names {
            if self.names.len() + size_of::<u16>() + name.len() > MAX_BYTES {
                self.is_truncated = true;
            } else {
                self.names.extend((name.len() as u16).to_le_bytes());
                self.names.extend_from_slice(name);
            }
        }
    }

    pub(in crate::net) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.names[..];
        std::iter::from_fn(move || {
            let (len, behind) = rest.split_first_chunk()?;
            let (name, behind) = behind.split_at_checked(u16::from_le_bytes(*len).into())?;
            rest = behind;
            Some(name)
        })
    }

    /// Whether no GETJOB was recorded.
    pub(in crate::net) fn is_empty(&self) -> bool {
        self.names.is_empty() && !self.is_truncated
    }

    /// Whether all queues of the client's last GETJOB are known.
    pub(in crate::net) fn is_complete(&self) -> bool {
        !self.names.is_empty() && !self.is_truncated
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.names.capacity()
    }
}

impl Connections {
    /// Counts the connections whose last GETJOB has named a queue, or a pattern that matches it. The queue may be a pattern too.
    pub(in crate::net) fn workers_of(&self, queue: &[u8]) -> u64 {
        let is_below = |pattern: &[u8], name: &[u8]| {
            pattern
                .strip_suffix(b"*")
                .is_some_and(|prefix| name.starts_with(prefix) && !is_derived_queue_hidden_from(prefix, name))
        };
        let matches = |source: &[u8]| source == queue || is_below(source, queue) || is_below(queue, source);
        self.iter().filter(|(_, client)| client.fetched_queues().iter().any(matches)).count() as u64
    }
}
