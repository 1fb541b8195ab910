//! Returns the memory that removed jobs have freed to the operating system.
//!
//! By itself, glibc's allocator returns only the free memory at the top of its heap, so one small block there pins all
//! the rest. `malloc_trim` returns every free page, but blocks the event loop meanwhile: 40 to 70 µs per megabyte, plus
//! half a microsecond for each gap between the remaining jobs. It is therefore called repeatedly while a backlog
//! drains. Other C libraries return memory by themselves.
//!
//! When much memory becomes free at once, one call would block the loop for too long. In that case the free blocks are
//! allocated, a limited number per iteration, their pages are released with `madvise`, and finally the blocks are freed
//! again.

use std::time::{Duration, Instant};

use super::fragmentation::Fragmentation;
pub(super) use system::trim_heap;

/// How much must become free before it is returned. That takes about 0.7 ms when jobs leave in order.
const TRIM_THRESHOLD: u64 = 16 << 20;
/// Jobs that leave in random order fragment the heap. If a trim takes longer than this, the next one waits until few
/// jobs are left.
const SLOW_TRIM: Duration = Duration::from_millis(5);
const FEW_JOBS: usize = 10_000;
/// More than this is returned block by block.
const INCREMENTAL_THRESHOLD: u64 = 2 * TRIM_THRESHOLD;
/// Most gaps between a few remaining jobs can hold a block of this size.
const BLOCK_BYTES: usize = 32 << 10;
/// The time spent on blocks per iteration of the loop, and the pause between two slices.
const SLICE: Duration = Duration::from_micros(500);
const PAUSE: Duration = Duration::from_millis(1);
/// How many blocks are processed between two checks of the clock.
const BLOCKS_PER_CLOCK_CHECK: usize = 16;

/// Decides when to return freed memory to the system.
#[derive(Debug, Default)]
pub(crate) struct MemoryTrimmer {
    /// The peak usage since memory was last returned.
    peak: u64,
    /// Whether the last trim was slow while many jobs remained. See `SLOW_TRIM`.
    is_fragmented: bool,
    /// Whether jobs remained when memory was last given back. A few scattered jobs can pin many pages.
    had_jobs: bool,
    release: Option<IncrementalRelease>,
    pub(super) fragmentation: Fragmentation,
}

/// An incremental release of free memory, block by block.
#[derive(Debug)]
struct IncrementalRelease {
    /// How many blocks remain to be allocated.
    to_take: usize,
    /// The allocated blocks, whose pages were released.
    blocks: Vec<Vec<u8>>,
}

impl MemoryTrimmer {
    /// Records the current memory usage and number of jobs, and returns memory if enough has become free.
    #[inline]
    pub(crate) fn used(&mut self, bytes: u64, jobs: usize) {
        self.peak = self.peak.max(bytes);
        let has_emptied = self.had_jobs && jobs == 0;
        let is_cheap = jobs <= FEW_JOBS || !self.is_fragmented;
        if self.release.is_some() || has_emptied || (self.peak - bytes >= TRIM_THRESHOLD && is_cheap) {
            self.trim(bytes, jobs);
        }
    }

    /// Returns free memory that the accounted usage does not reveal, for example when job records have replaced spilled
    /// bodies.
    pub(crate) fn give_back_gaps(&mut self, resident: u64, used: u64) {
        let free = resident.saturating_sub(used);
        if free > INCREMENTAL_THRESHOLD && self.release.is_none() {
            self.release = Some(IncrementalRelease::new(free));
        }
    }

    /// Returns how long the loop may sleep before the next slice of an incremental release.
    pub(crate) fn pause(&self) -> Option<Duration> {
        self.release.is_some().then_some(PAUSE)
    }

    /// Continues or begins an incremental release. Trims the heap once that has finished, or if none is needed.
    #[cold]
    fn trim(&mut self, bytes: u64, jobs: usize) {
        let begin = Instant::now();
        if let Some(release) = &mut self.release {
            if !release.run_slice(begin) {
                return;
            }
            self.release = None;
        } else if self.peak - bytes > INCREMENTAL_THRESHOLD {
            self.release = Some(IncrementalRelease::new(self.peak - bytes));
            self.peak = bytes;
            return;
        } else {
            self.peak = bytes;
        }
        // Pages that were already released cost almost nothing here.
        system::trim_heap();
        self.had_jobs = jobs > 0;
        self.is_fragmented = begin.elapsed() > SLOW_TRIM && jobs > FEW_JOBS;
    }
}

impl IncrementalRelease {
    fn new(bytes: u64) -> IncrementalRelease {
        IncrementalRelease { to_take: (bytes / BLOCK_BYTES as u64) as usize, blocks: Vec::new() }
    }

    /// Allocates, releases and frees blocks for one time slice. Returns true when finished.
    fn run_slice(&mut self, begin: Instant) -> bool {
        while begin.elapsed() < SLICE {
            for _ in 0..BLOCKS_PER_CLOCK_CHECK {
                if self.to_take > 0 {
                    self.to_take -= 1;
                    let mut block = Vec::with_capacity(BLOCK_BYTES);
                    system::release_pages_of(&mut block);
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

    pub(in crate::net) fn trim_heap() {
        malloc_trim(0);
    }

    /// Releases the whole pages inside a block.
    #[expect(
        unsafe_code,
        reason = "the pages are within the block, which is empty: nobody reads what they held"
    )]
    pub(super) fn release_pages_of(block: &mut Vec<u8>) {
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
    pub(in crate::net) fn trim_heap() {}

    pub(super) fn release_pages_of(_block: &mut Vec<u8>) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_given_back_once_more_when_the_last_job_of_a_backlog_is_gone() {
        let mut trimmer = MemoryTrimmer::default();
        for (bytes, jobs) in [(TRIM_THRESHOLD + 1000, 100_000), (1000, 10), (500, 5)] {
            trimmer.used(bytes, jobs);
        }
        assert_eq!(trimmer.peak, 1000);
        trimmer.used(100, 0);
        assert_eq!(trimmer.peak, 100);
        for (bytes, jobs) in [(200, 1), (100, 0)] {
            trimmer.used(bytes, jobs);
        }
        assert_eq!(trimmer.peak, 200, "a queue that runs empty all the time costs nothing");
    }
}
