//! Keeps resident memory near `maxmemory` when the heap is fragmented.
//!
//! A few long-lived jobs can pin the pages between them, and larger jobs cannot use those gaps. The process then holds
//! more memory than the engine accounts for. If that *waste* grows large, the free pages are returned to the system.
//! What remains beyond an allowance counts against `maxmemory`, so that the node refuses jobs before the kernel kills
//! it.

use std::time::{Duration, Instant};

use super::process::resident_bytes;

/// The waste that is tolerated, as a percentage of `maxmemory`. Jobs fill 95%, and the manual advises a container limit
/// of 150%.
const ALLOWED_PERCENT: u64 = 35;
/// The least that is tolerated, for code, stacks and the buffers of the AOF.
const ALLOWED_BYTES: u64 = 32 << 20;
/// A job of one kilobyte can pin a page of four.
const PINNED_PER_USED_BYTE: u64 = 4;
/// The pause between two trims is at least this long, and at least 50 times as long as the last trim took. It ends early
/// if waste alone would make a draining node refuse jobs.
const MIN_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Fragmentation {
    /// The resident memory of the process before it had any job.
    at_start: u64,
    /// The least waste since the last trim.
    least_waste: u64,
    /// The most memory that was in use since the last trim.
    most_used: u64,
    next_trim: Instant,
    trim: Trim,
    /// What counts against `maxmemory` now.
    counted: u64,
}

/// The progress of a trim, which `allocator.rs` spreads over many iterations of the event loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trim {
    Idle,
    Running,
    /// It has ended, and the waste has not been measured since.
    Finished,
}

impl Default for Fragmentation {
    fn default() -> Fragmentation {
        Fragmentation {
            at_start: resident_bytes(),
            least_waste: 0,
            most_used: 0,
            next_trim: Instant::now(),
            trim: Trim::Idle,
            counted: 0,
        }
    }
}

impl Fragmentation {
    /// Measures the waste, asks for a trim if that may help, and returns how many bytes count against `limit`.
    pub(super) fn measure(&mut self, accounted: u64, limit: u64) -> u64 {
        let used = accounted.saturating_sub(self.counted);
        let known = self.at_start + used;
        let waste = if limit == 0 { 0 } else { resident_bytes().saturating_sub(known) };
        if self.trim == Trim::Finished {
            (self.trim, self.least_waste) = (Trim::Idle, waste);
        }
        self.least_waste = self.least_waste.min(waste);
        let has_grown = waste > self.least_waste + (limit / 8).max(ALLOWED_BYTES);
        self.most_used = self.most_used.max(used);
        let excess = excess(waste, used, limit);
        let is_due = (has_grown && waste > limit / 4 || excess > 0) && self.next_trim <= Instant::now();
        if self.trim == Trim::Idle && (is_due || is_trim_urgent(waste, used, self.most_used, limit)) {
            (self.trim, self.most_used) = (Trim::Running, used);
        }
        // Waste that is about to be returned must not make the node refuse jobs or evict results.
        self.counted = if self.trim == Trim::Running { self.counted.min(excess) } else { excess };
        self.counted
    }

    pub(super) fn awaits_release(&self) -> bool {
        self.trim == Trim::Running
    }

    pub(super) fn awaits_measurement(&self) -> bool {
        self.trim == Trim::Finished
    }

    /// Records that the free pages were returned, which took the time `spent`.
    pub(super) fn note_release(&mut self, spent: Duration) {
        if self.trim == Trim::Running {
            (self.trim, self.next_trim) = (Trim::Finished, Instant::now() + MIN_PAUSE.max(50 * spent));
        }
    }
}

/// Whether the node would refuse or evict jobs because of its waste, although it has freed a quarter of its memory since
/// the last trim. Each further trim needs another quarter, so a drain has few of them.
fn is_trim_urgent(waste: u64, used: u64, most_used: u64, limit: u64) -> bool {
    let counted = excess(waste, used, limit);
    counted > 0 && used + counted > limit / 10 * 7 && most_used - used > (most_used / 4).max(limit / 32)
}

/// Returns the waste beyond the allowance. More than half of the limit counts only as far as the jobs in `used` can
/// have pinned it, so that an empty node accepts jobs even where the C library keeps free memory.
fn excess(waste: u64, used: u64, limit: u64) -> u64 {
    let at_most = limit / 2 + used * PINNED_PER_USED_BYTE;
    waste.saturating_sub((limit / 100 * ALLOWED_PERCENT).max(ALLOWED_BYTES)).min(at_most)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_waste_beyond_the_allowance_counts_and_at_most_half_the_limit_on_an_empty_node() {
        let counted = [0, 350, 500, 5000].map(|waste| excess(waste << 20, 0, 1000 << 20) >> 20);
        assert_eq!(counted, [0, 0, 150, 500]);
    }

    #[test]
    fn the_pause_ends_early_only_if_waste_would_refuse_jobs_and_much_was_freed() {
        let is_urgent =
            |waste: u64, most: u64| is_trim_urgent(waste << 20, 200 << 20, most << 20, 1000 << 20);
        assert_eq!([is_urgent(1100, 400), is_urgent(1100, 220), is_urgent(500, 400)], [true, false, false]);
    }

    #[test]
    fn waste_that_jobs_pin_counts_in_full() {
        assert_eq!(excess(1150 << 20, 140 << 20, 1000 << 20) >> 20, 800);
    }
}
