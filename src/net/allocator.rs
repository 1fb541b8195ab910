//! Memory that jobs have left goes back to the system.
//!
//! The allocator of the GNU C library gives back by itself only what is free at the end of its heap, and one small block
//! there holds all the rest. It returns every free page when it is asked, and holds up the event loop meanwhile: 40 to
//! 70 µs per megabyte, and half a microsecond for each gap between the jobs that stay. So it is asked in pieces, while a
//! backlog drains. Other C libraries give memory back by themselves.
//!
//! Where much is free at once, asking it would hold up the loop for too long. Then free blocks are taken from the allocator,
//! so many per turn, their pages are given back, and the blocks as well in the end.

use std::time::{Duration, Instant};

/// How much has to become free before the system gets it: some 0.7 ms of work when jobs leave in order.
const PIECE: u64 = 16 << 20;
/// Jobs that leave in no order make gaps everywhere. When looking at those takes longer, the rest waits until few jobs are left.
const LONG: Duration = Duration::from_millis(5);
const FEW_JOBS: usize = 10_000;
/// More than this is given back block by block.
const MUCH: u64 = 2 * PIECE;
/// Blocks of this size are found in most gaps between few jobs.
const BLOCK: usize = 32 << 10;
/// How much of that is done per turn, and the pause in which the loop does other things.
const SLICE: Duration = Duration::from_micros(500);
const PAUSE: Duration = Duration::from_millis(1);
/// How many blocks are looked after between two looks at the clock.
const BLOCKS: usize = 16;

/// What is to be given back.
#[derive(Debug, Default)]
pub(crate) struct Slack {
    /// The most that was in use since memory was given back last.
    peak: u64,
    is_full_of_gaps: bool,
    /// Whether jobs remained when memory was last given back. A few scattered jobs can pin many pages.
    had_jobs: bool,
    emptying: Option<Emptying>,
}

/// Free memory that is given back block by block.
#[derive(Debug)]
struct Emptying {
    /// How many blocks are still to be taken from the allocator.
    to_take: usize,
    /// Blocks without pages.
    blocks: Vec<Vec<u8>>,
}

impl Slack {
    /// So much is in use now, by so many jobs.
    #[inline]
    pub(crate) fn used(&mut self, bytes: u64, jobs: usize) {
        self.peak = self.peak.max(bytes);
        if self.emptying.is_some()
            || self.had_jobs && jobs == 0
            || self.peak - bytes >= PIECE && (jobs <= FEW_JOBS || !self.is_full_of_gaps)
        {
            self.give_back(bytes, jobs);
        }
    }

    /// Gives back free memory that the count in use does not show, as when records have taken the place of spilled bodies.
    pub(crate) fn give_back_gaps(&mut self, resident: u64, used: u64) {
        let free = resident.saturating_sub(used);
        if free > MUCH && self.emptying.is_none() {
            self.emptying = Some(Emptying::new(free));
        }
    }

    /// How long the loop may sleep before more is given back.
    pub(crate) fn pause(&self) -> Option<Duration> {
        self.emptying.is_some().then_some(PAUSE)
    }

    #[cold]
    fn give_back(&mut self, bytes: u64, jobs: usize) {
        let begin = Instant::now();
        if let Some(emptying) = &mut self.emptying {
            if !emptying.go_on(begin) {
                return;
            }
            self.emptying = None;
        } else if self.peak - bytes > MUCH {
            self.emptying = Some(Emptying::new(self.peak - bytes));
            self.peak = bytes;
            return;
        } else {
            self.peak = bytes;
        }
        // What was given back before costs next to nothing.
        system::give_back_all();
        self.had_jobs = jobs > 0;
        self.is_full_of_gaps = begin.elapsed() > LONG && jobs > FEW_JOBS;
    }
}

impl Emptying {
    fn new(bytes: u64) -> Emptying {
        Emptying { to_take: (bytes / BLOCK as u64) as usize, blocks: Vec::new() }
    }

    /// Takes, empties and returns blocks for a while. True if none is left.
    fn go_on(&mut self, begin: Instant) -> bool {
        while begin.elapsed() < SLICE {
            for _ in 0..BLOCKS {
                if self.to_take > 0 {
                    self.to_take -= 1;
                    let mut block = Vec::with_capacity(BLOCK);
                    system::give_back_pages_of(&mut block);
                    self.blocks.push(block);
                } else if self.blocks.pop().is_none() {
                    return true;
                }
            }
        }
        false
    }
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod system {
    use std::ffi::{c_int, c_void};

    #[expect(
        unsafe_code,
        reason = "declarations of C functions; those that are safe take at most a number and touch no memory in use"
    )]
    unsafe extern "C" {
        safe fn malloc_trim(pad: usize) -> c_int;
        safe fn getpagesize() -> c_int;
        unsafe fn madvise(address: *mut c_void, length: usize, advice: c_int) -> c_int;
    }

    const MADV_DONTNEED: c_int = 4;

    pub(super) fn give_back_all() {
        malloc_trim(0);
    }

    /// Gives back the pages that lie within a block.
    #[expect(
        unsafe_code,
        reason = "the pages are within the block, which is empty: nobody reads what they held"
    )]
    pub(super) fn give_back_pages_of(block: &mut Vec<u8>) {
        let page = getpagesize().unsigned_abs() as usize;
        let space = block.spare_capacity_mut();
        let skipped = space.as_ptr().align_offset(page);
        if let Some(pages) = space.get_mut(skipped..) {
            let length = pages.len() / page * page;
            // An error leaves the pages where they are.
            unsafe { madvise(pages.as_mut_ptr().cast(), length, MADV_DONTNEED) };
        }
    }
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
mod system {
    pub(super) fn give_back_all() {}

    pub(super) fn give_back_pages_of(_block: &mut Vec<u8>) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_given_back_once_more_when_the_last_job_of_a_backlog_is_gone() {
        let mut slack = Slack::default();
        for (bytes, jobs) in [(PIECE + 1000, 100_000), (1000, 10), (500, 5)] {
            slack.used(bytes, jobs);
        }
        assert_eq!(slack.peak, 1000);
        slack.used(100, 0);
        assert_eq!(slack.peak, 100);
        for (bytes, jobs) in [(200, 1), (100, 0)] {
            slack.used(bytes, jobs);
        }
        assert_eq!(slack.peak, 200, "a queue that runs empty all the time costs nothing");
    }
}
