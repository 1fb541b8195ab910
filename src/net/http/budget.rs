//! Limits the memory that commands use in the HTTP thread, from the first byte of a request until its response is sent.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

/// The bytes of each buffer that are exempt from the budget, so that large requests cannot starve small ones.
const FREE_BYTES: usize = 64 * 1024;
const MIN_LIMIT: u64 = 32 << 20;

/// Returns the limit for all buffers together. `client_memory` is `maxmemory-clients`, which also caps the size of a
/// job. The limit is twice that, because a job grows when it is encoded as JSON.
pub(super) fn limit(client_memory: u64) -> usize {
    usize::try_from(client_memory.saturating_mul(2).max(MIN_LIMIT)).unwrap_or(usize::MAX)
}

/// The total number of bytes charged to all buffers.
#[derive(Default)]
pub(super) struct Budget(Arc<AtomicUsize>);

impl Budget {
    pub(super) fn buffer(&self, limit: usize) -> Buffer {
        Buffer { bytes: Vec::new(), max_len: usize::MAX, charged: 0, used: Arc::clone(&self.0), limit }
    }
}

/// Bytes that count against the budget until they are dropped. A write beyond it fails.
pub(super) struct Buffer {
    bytes: Vec<u8>,
    max_len: usize,
    /// What this buffer has added to `used`.
    charged: usize,
    /// The bytes charged by all buffers, which may not exceed `limit`.
    used: Arc<AtomicUsize>,
    limit: usize,
}

impl Buffer {
    /// Sets a size limit for this buffer, in addition to the shared budget.
    pub(super) fn at_most(mut self, max_len: usize) -> Buffer {
        self.max_len = max_len;
        self
    }

    /// Takes the bytes out, and resets `max_len` to unlimited.
    ///
    /// The bytes no longer count against the budget. So the caller must parse or re-encode them, and drop them,
    /// before its task yields.
    pub(super) fn take(&mut self) -> Vec<u8> {
        self.used.fetch_sub(std::mem::take(&mut self.charged), Ordering::Relaxed);
        self.max_len = usize::MAX;
        std::mem::take(&mut self.bytes)
    }

    /// Charges `len` more bytes to the budget, and returns the vector. The caller may append at most `len` bytes.
    pub(super) fn reserve(&mut self, len: usize) -> io::Result<&mut Vec<u8>> {
        let new_len = self.bytes.len() + len;
        let missing = new_len.saturating_sub(FREE_BYTES + self.charged);
        // Charge in steps of at least `FREE_BYTES`, so that most small writes need no new charge.
        let more = if missing > 0 { missing.max(FREE_BYTES) } else { 0 };
        if new_len > self.max_len || (more > 0 && self.used.load(Ordering::Relaxed) + more > self.limit) {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        if more > 0 {
            self.used.fetch_add(more, Ordering::Relaxed);
            self.charged += more;
        }
        Ok(&mut self.bytes)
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
        self.reserve(bytes.len())?.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        // Return the charge to the budget.
        self.take();
    }
}
