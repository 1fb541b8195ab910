//! The memory that the replies to commands take in the HTTP thread, from their first byte until the response is sent.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

/// So much of each buffer does not count, so that large responses cannot keep small ones out.
const FREE_BYTES: usize = 64 * 1024;
const MIN_LIMIT: u64 = 32 << 20;

/// The limit for all buffers together. It is twice `maxmemory-clients`, because JSON is larger than the largest job.
pub(super) fn limit(client_memory: u64) -> usize {
    usize::try_from(client_memory.saturating_mul(2).max(MIN_LIMIT)).unwrap_or(usize::MAX)
}

/// What all buffers hold together.
#[derive(Default)]
pub(super) struct Budget(Arc<AtomicUsize>);

impl Budget {
    pub(super) fn buffer(&self, limit: usize) -> Buffer {
        Buffer { bytes: Vec::new(), charged: 0, used: Arc::clone(&self.0), limit }
    }
}

/// Bytes that count against the budget until they are dropped. A write beyond it fails.
pub(super) struct Buffer {
    bytes: Vec<u8>,
    charged: usize,
    used: Arc<AtomicUsize>,
    limit: usize,
}

impl Buffer {
    /// Takes the bytes out, and leaves the buffer empty.
    pub(super) fn take(&mut self) -> Vec<u8> {
        self.used.fetch_sub(std::mem::take(&mut self.charged), Ordering::Relaxed);
        std::mem::take(&mut self.bytes)
    }

    pub(super) fn into_bytes(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl io::Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let missing = (self.bytes.len() + bytes.len()).saturating_sub(FREE_BYTES + self.charged);
        if missing > 0 {
            let more = missing.max(FREE_BYTES);
            if self.used.load(Ordering::Relaxed) + more > self.limit {
                return Err(io::ErrorKind::OutOfMemory.into());
            }
            self.used.fetch_add(more, Ordering::Relaxed);
            self.charged += more;
        }
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        self.take();
    }
}
