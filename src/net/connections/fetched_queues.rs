//! Remembers from which queues a worker fetches, for the dashboard.

use crate::engine::Request;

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

    /// Whether no GETJOB was recorded, because the client has sent none or this node's dashboard is off.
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
