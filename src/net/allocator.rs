//! Returns the memory that removed jobs have freed to the operating system.
//!
//! By itself, glibc's allocator returns only the free memory at the top of its heap, so one small block there pins all
//! the rest. `malloc_trim` returns every free page, but blocks the event loop meanwhile: 40 to 70 µs per megabyte, plus
//! half a microsecond for each gap between the remaining jobs. It is therefore called repeatedly while a backlog
//! drains. Other C libraries return memory by themselves.
//!
//! When much memory becomes free at once, or there are many gaps, one call would block the loop for too long. In that case
//! the free blocks are allocated, a limited number per iteration and the largest first, their pages are released with
//! `madvise`, and finally the blocks are freed again.
//!
//! Such a release ends with any allocator. It keeps a block only if that lies in the heap as it was at the start, which has
//! space for a limited number of them. Every other block makes the next one smaller, down to `MIN_BLOCK_BYTES`.

use std::ops::Range;
use std::time::{Duration, Instant};

use super::fragmentation::Fragmentation;

/// How much must become free before it is returned. That takes about 0.7 ms when jobs leave in order.
const TRIM_THRESHOLD: u64 = 16 << 20;
/// Jobs that leave in random order fragment the heap. If a trim takes longer than this, the next one waits until few
/// jobs are left.
const SLOW_TRIM: Duration = Duration::from_millis(5);
const FEW_JOBS: usize = 10_000;
/// More than this is returned block by block.
const INCREMENTAL_THRESHOLD: u64 = 2 * TRIM_THRESHOLD;
/// `malloc_trim` makes a system call for each gap, so it follows an incremental release only if there are at most this many.
const FEW_GAPS: usize = 1500;
/// glibc may map larger blocks outside its heap, and smaller ones rarely contain a whole page.
const MAX_BLOCK_BYTES: usize = 120 << 10;
const MIN_BLOCK_BYTES: usize = 4224;
/// The time spent on blocks per iteration of the loop, and the pause between two slices. Near `maxmemory` a slice is longer, so
/// that pages are returned faster than clients can fill others.
const SLICE: Duration = Duration::from_micros(500);
const SLICE_NEAR_LIMIT: Duration = Duration::from_millis(4);
const PAUSE: Duration = Duration::from_millis(1);
/// How many blocks are processed between two checks of the clock.
const BLOCKS_PER_CLOCK_CHECK: usize = 16;

/// Decides when to return freed memory to the system.
#[derive(Debug, Default)]
pub(crate) struct MemoryTrimmer {
    /// The peak usage since memory was last returned.
    peak: u64,
    /// Whether a trim would be slow while many jobs remain. See `SLOW_TRIM` and `FEW_GAPS`.
    is_fragmented: bool,
    /// Whether jobs remained when memory was last given back. A few scattered jobs can pin many pages.
    had_jobs: bool,
    release: Option<IncrementalRelease>,
    fragmentation: Fragmentation,
}

/// An incremental release of free memory, block by block.
#[derive(Debug)]
struct IncrementalRelease {
    /// The size of the next block. It shrinks a little whenever no gap can hold it, so that a block nearly fills its gap.
    block_bytes: usize,
    /// The addresses at which gaps may lie. The range never grows. It ends where the top of the heap begins, once a block has
    /// grown the heap.
    heap: Range<usize>,
    /// How many blocks were smaller than the first. That is about the number of gaps.
    gaps: usize,
    /// The time of all slices so far.
    spent: Duration,
    /// The allocated blocks, whose pages were released.
    blocks: Vec<Vec<u8>>,
}

impl MemoryTrimmer {
    /// Records the current memory usage and number of jobs, and returns memory if enough has become free.
    #[inline]
    pub(crate) fn used(&mut self, bytes: u64, jobs: usize) {
        self.peak = self.peak.max(bytes);
        if self.release.is_some() && !self.continue_release(bytes, jobs) {
            return;
        }
        let has_emptied = self.had_jobs && jobs == 0;
        let is_cheap = jobs <= FEW_JOBS || !self.is_fragmented;
        if has_emptied || (self.peak - bytes >= TRIM_THRESHOLD && is_cheap) {
            self.trim(bytes, jobs);
        }
    }

    /// Returns how much fragmentation counts against `limit`, and begins to return free pages if that may help. `accounted`
    /// is the memory of the engine, including the last result, and of the clients.
    pub(super) fn measure_fragmentation(&mut self, accounted: u64, limit: u64) -> u64 {
        let counted = self.fragmentation.measure(accounted, limit);
        if self.fragmentation.awaits_release() {
            self.release.get_or_insert_with(IncrementalRelease::new);
        }
        counted
    }

    /// Returns free memory that the accounted usage does not reveal, for example when job records have replaced spilled
    /// bodies.
    pub(crate) fn give_back_gaps(&mut self, resident: u64, used: u64) {
        if resident.saturating_sub(used) > INCREMENTAL_THRESHOLD {
            self.release.get_or_insert_with(IncrementalRelease::new);
        }
    }

    /// Returns how long the loop may sleep before the next slice of an incremental release, or before its effect is measured.
    pub(crate) fn pause(&self) -> Option<Duration> {
        (self.release.is_some() || self.fragmentation.awaits_measurement()).then_some(PAUSE)
    }

    /// Runs a slice of the incremental release. Returns true if none is running afterwards.
    #[cold]
    fn continue_release(&mut self, bytes: u64, jobs: usize) -> bool {
        self.had_jobs |= jobs > 0;
        let slice = if self.fragmentation.awaits_release() { SLICE_NEAR_LIMIT } else { SLICE };
        let Some(release) = self.release.take_if(|release| release.run_slice(slice)) else { return false };
        self.fragmentation.note_release(release.spent);
        self.is_fragmented = release.gaps > FEW_GAPS;
        if !self.is_fragmented {
            // This returns the pages between the blocks. Those that were already released cost almost nothing.
            self.trim(bytes, jobs);
        }
        self.release.is_none()
    }

    /// Trims the heap, or begins an incremental release if much has become free.
    #[cold]
    fn trim(&mut self, bytes: u64, jobs: usize) {
        self.had_jobs = jobs > 0;
        if std::mem::replace(&mut self.peak, bytes) - bytes > INCREMENTAL_THRESHOLD {
            self.release = Some(IncrementalRelease::new());
            return;
        }
        let begin = Instant::now();
        system::trim_heap();
        self.is_fragmented = begin.elapsed() > SLOW_TRIM && jobs > FEW_JOBS;
    }
}

impl IncrementalRelease {
    fn new() -> IncrementalRelease {
        IncrementalRelease {
            block_bytes: MAX_BLOCK_BYTES,
            heap: system::heap(),
            gaps: 0,
            spent: Duration::ZERO,
            blocks: Vec::new(),
        }
    }

    /// Allocates, releases and frees blocks for the time of `slice`. Returns true when finished.
    fn run_slice(&mut self, slice: Duration) -> bool {
        let begin = Instant::now();
        while begin.elapsed() < slice {
            for _ in 0..BLOCKS_PER_CLOCK_CHECK {
                if self.block_bytes >= MIN_BLOCK_BYTES {
                    self.take_block();
                } else if self.blocks.pop().is_none() {
                    return true;
                }
            }
        }
        self.spent += slice;
        false
    }

    fn take_block(&mut self) {
        let end = self.heap.end.min(system::heap().end);
        let mut block: Vec<u8> = Vec::with_capacity(self.block_bytes);
        let address = block.as_ptr().addr();
        if address < self.heap.start || address + self.block_bytes > end {
            // A block that was mapped below the heap does not show where the gaps end.
            if self.heap.contains(&address) {
                self.heap.end = address;
            }
            self.block_bytes -= self.block_bytes / 128;
            return;
        }
        system::release_pages_of(&mut block);
        self.gaps += usize::from(self.block_bytes < MAX_BLOCK_BYTES);
        self.blocks.push(block);
    }
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod system {
    use std::ffi::{c_int, c_void};
    use std::ops::Range;

    #[expect(
        unsafe_code,
        reason = "declarations of C functions; those that are safe take at most a number and touch no memory in use"
    )]
    unsafe extern "C" {
        safe fn malloc_trim(pad: usize) -> c_int;
        safe fn getpagesize() -> c_int;
        unsafe fn sbrk(increment: isize) -> *mut c_void;
        unsafe fn madvise(address: *mut c_void, length: usize, advice: c_int) -> c_int;
    }

    const MADV_DONTNEED: c_int = 4;

    pub(super) fn trim_heap() {
        malloc_trim(0);
    }

    /// Returns the addresses from the program's data to the program break, between which the main thread's heap lies. Other
    /// mappings may be on either side.
    #[expect(unsafe_code, reason = "an increment of zero only reads the address")]
    pub(super) fn heap() -> Range<usize> {
        static IN_PROGRAM: u8 = 0;
        (&raw const IN_PROGRAM).addr()..unsafe { sbrk(0) }.addr()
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
    pub(super) fn trim_heap() {}

    pub(super) fn heap() -> std::ops::Range<usize> {
        0..0
    }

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
