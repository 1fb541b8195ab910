//! Flow control for bulk work, so that it sends no faster than the links carry.
//!
//! A link that holds too many bytes is closed (`net/peers/backlog.rs`), and its pings and commands wait behind those bytes.
//! So each kind of bulk work has a *send window*:
//!
//! 1. The work counts the bytes that it sends, and stops when they fill its window.
//! 2. The driver sees the full window, and waits until the links have written what they hold at that moment.
//! 3. It reports that with `Control::LinksWritten`, which empties the full windows.
//!
//! For example, a MOVE of jobs of 1 MB sends two, waits until the sockets have taken them, and sends the next two. Producers
//! that keep a link busy slow it down, but cannot stop it, since their later bytes are not waited for.

/// The kinds of bulk work. Each has its own window, so that a long repair does not starve a MOVE.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Bulk {
    Repair,
    Drain,
    /// Hand-offs of MOVE, and of jobs that have missed a binding.
    Move,
    /// Jobs that another node has asked for, as for its MOVE.
    Shipment,
    /// ENQUEUE IN and CANCEL IN.
    ByState,
    /// ENDs that are repeated, with their results and successors.
    Ends,
    /// The ends and states that a member has missed, after its link was down.
    Resync,
    /// The ends for a member that waits at its start barrier.
    CatchUp,
    Policies,
    /// Forwarded commits that are repeated.
    Commits,
}

const KINDS: usize = Bulk::Commits as usize + 1;
/// The largest window, which a link of 1 Gbit/s carries in 8 ms.
const MAX_SIZE: u64 = 1 << 20;
/// The smallest one. A link may always hold 16 of these.
const MIN_SIZE: u64 = 64 << 10;

/// The bytes that each kind of bulk work has sent since its window was last emptied.
#[derive(Debug)]
pub(crate) struct SendWindows {
    sent: [u64; KINDS],
    size: u64,
    /// Whether the driver has ever sent `Control::LinksWritten`. Otherwise nothing is counted, since nothing would empty a
    /// window. Drivers that use the released API never send it.
    is_enabled: bool,
}

impl SendWindows {
    pub(super) fn new(maxmemory: u64) -> SendWindows {
        SendWindows { sent: [0; KINDS], size: size_for(maxmemory), is_enabled: false }
    }

    pub(crate) fn set_maxmemory(&mut self, maxmemory: u64) {
        self.size = size_for(maxmemory);
    }

    /// Returns how many more bytes this work may send. Its last job may exceed that.
    pub(crate) fn free(&self, work: Bulk) -> u64 {
        if self.is_enabled { self.size.saturating_sub(self.sent[work as usize]) } else { u64::MAX }
    }

    pub(crate) fn is_open(&self, work: Bulk) -> bool {
        self.free(work) > 0
    }

    pub(crate) fn count(&mut self, work: Bulk, bytes: u64) {
        if self.is_enabled {
            self.sent[work as usize] += bytes;
        }
    }

    /// Returns how many windows are full.
    #[inline]
    pub(crate) fn full(&self) -> usize {
        self.sent.iter().filter(|sent| **sent >= self.size).count()
    }

    /// Empties the full windows. The others may have bytes that the driver has not waited for.
    pub(crate) fn empty_full(&mut self) {
        self.sent.iter_mut().filter(|sent| **sent >= self.size).for_each(|sent| *sent = 0);
        self.is_enabled = true;
    }
}

/// Returns a size with which several kinds of work at once stay below a link's bound, a tenth of `maxmemory`.
fn size_for(maxmemory: u64) -> u64 {
    if maxmemory == 0 { MAX_SIZE } else { (maxmemory / 64).clamp(MIN_SIZE, MAX_SIZE) }
}
