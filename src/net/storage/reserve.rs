//! The disk reserve: new jobs are refused while there is still enough space to finish the existing ones.
//!
//! The reserve covers the records needed to drain the node, a dead letter for each job, one new base and one
//! compaction. Workers therefore never hit a disk that the node has filled itself, and a rewrite can always turn their
//! acknowledgements into free space. This file only decides, and does no I/O. `aof/space.rs` measures and acts.
//!
//! A base is the snapshot of all jobs that a rewrite of the append-only file writes, and the log holds the
//! later changes. A compaction rewrites one segment, a file of spilled job bodies. All sizes are in bytes.

use crate::disk::Capacity;
use crate::engine::{DiskBudget, Footprint};

/// The safety margin is one part in `MARGIN_SHARE` of the file system, within these bounds. It covers what is logged
/// between two measurements.
const MARGIN_SHARE: u64 = 32;
const MIN_MARGIN: u64 = 64 << 10;
const MAX_MARGIN: u64 = 64 << 20;
/// The maximum size of the ballast: space that is preallocated in case another program fills the disk.
const MAX_BALLAST: u64 = 4 << 20;

/// A fraction of a size, given by its divisor.
#[derive(Clone, Copy)]
struct Share(u64);

impl Share {
    const fn of(self, bytes: u64) -> u64 {
        bytes / self.0
    }
}

/// Of the base: the allowance for errors in its estimated size.
const ESTIMATE_ERROR: Share = Share(8);
/// Of the unfinished jobs: the space for successors, such as dead letters, which must be created for another job to end.
const SUCCESSORS: Share = Share(2);
/// Of the base: the dead records that justify a rewrite at `Tight`, so that it writes at most twice what it frees.
const DEAD_WHEN_TIGHT: Share = Share(2);
/// Of the base and of the margin: the dead records that justify a rewrite at `Low`. Both are less than their parts in
/// the log's allowance, so the rewrite begins before that is used up.
const DEAD_WHEN_LOW: (Share, Share) = (Share(16), Share(4));
/// Of the base: what the largest tasks leave to the others, beside one more margin. It is twice the dead records of a rewrite.
const KEPT_FOR_OTHERS: Share = Share(8);
/// Of the margin: what workers may use. The rest stays for what is logged between two measurements.
const FOR_WORKERS: Share = Share(2);
/// Of the margin: the extra space that it takes to leave `Low`, so that the level does not flap.
const HYSTERESIS: Share = Share(4);
/// Of the space above the reserve: what may be logged unmeasured. Each logged byte can add more than one to the reserve.
const UNMEASURED: Share = Share(8);

/// How much of the disk is left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Level {
    #[default]
    Ample,
    /// Less than twice the reserve: dead records are reclaimed early.
    Tight,
    /// Less than the reserve: new jobs and replicas are refused too.
    Low,
}

/// One measurement of disk usage.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usage {
    /// The disk as it will be when all pending records are written, not counting an unfinished base.
    pub(super) disk: Capacity,
    /// The size of the base and the logs.
    pub(super) files: u64,
    /// The estimated size of a base written now (`base`), and of the records that finish all jobs
    /// (`to_drain`).
    pub(super) jobs: Footprint,
    /// The space needed to compact one segment.
    pub(super) compaction: u64,
}

impl Usage {
    pub(super) fn margin(&self) -> u64 {
        (self.disk.total / MARGIN_SHARE).clamp(MIN_MARGIN, MAX_MARGIN)
    }

    pub(super) fn ballast(&self) -> u64 {
        self.margin().min(MAX_BALLAST)
    }

    /// Returns the part of the reserve that the log may use.
    fn log_allowance(&self) -> u64 {
        self.jobs.to_drain.saturating_add(ESTIMATE_ERROR.of(self.jobs.base) + self.margin())
    }

    /// Returns how much must be free for new jobs to be accepted.
    pub(super) fn reserve(&self) -> u64 {
        // The base is for the rewrite. The unfinished jobs count again for their growth, which `budget` allows.
        self.log_allowance().saturating_add(self.jobs.base + self.unfinished() + self.compaction)
    }

    /// Returns the part of the base that unfinished jobs take.
    fn unfinished(&self) -> u64 {
        self.jobs.base.saturating_sub(self.jobs.outcomes)
    }

    /// Whether outcomes take most of the base, and the disk would have room without them.
    pub(super) fn is_filled_by_outcomes(&self) -> bool {
        let Footprint { base, outcomes, .. } = self.jobs;
        let without = Usage {
            disk: Capacity { free: self.disk.free.saturating_add(outcomes), ..self.disk },
            jobs: Footprint { base: self.unfinished(), outcomes: 0, ..self.jobs },
            ..*self
        };
        outcomes > base / 2 && without.level(Level::Low) != Level::Low
    }

    /// Returns the part of the reserve that the ends of all jobs and one base need, with the least margin.
    pub(super) fn essential(&self) -> u64 {
        self.jobs.to_drain.saturating_add(self.jobs.base + FOR_WORKERS.of(self.margin()))
    }

    /// Returns what workers may log apart from the ends of jobs. It leaves space for those ends, for a base, and for
    /// half of the margin.
    pub(super) fn budget(&self, level: Level) -> DiskBudget {
        let needed = self.log_allowance().saturating_add(self.jobs.base) - FOR_WORKERS.of(self.margin());
        // A running rewrite may hold both a job and its later outcome, so a low disk keeps a share of the outcomes too.
        let protected = if level == Level::Low { self.jobs.base } else { self.unfinished() };
        DiskBudget {
            is_low: level == Level::Low,
            is_nearly_low: self.is_nearly_low(),
            left: self.disk.free.saturating_sub(needed),
            for_successors: SUCCESSORS.of(protected),
        }
    }

    /// Whether unfinished jobs have left so little above the reserve that the tasks which hold most of them are refused. The rest
    /// lasts the other tasks from one rewrite to the next.
    fn is_nearly_low(&self) -> bool {
        let kept = KEPT_FOR_OTHERS.of(self.jobs.base) + self.margin();
        self.unfinished() > self.margin().max(self.jobs.base / 2)
            && self.disk.free < self.reserve().saturating_add(kept)
    }

    /// Classifies the free space.
    pub(super) fn level(&self, before: Level) -> Level {
        let hysteresis = if before == Level::Low { HYSTERESIS.of(self.margin()) } else { 0 };
        match self.disk.free {
            free if free < self.reserve().saturating_add(hysteresis) => Level::Low,
            free if free < self.reserve().saturating_mul(2) => Level::Tight,
            _ => Level::Ample,
        }
    }

    /// Whether a rewrite frees enough to be worth its writes.
    pub(super) fn is_rewrite_useful(&self, level: Level) -> bool {
        let dead = self.files.saturating_sub(self.jobs.base);
        match level {
            Level::Ample => false,
            Level::Tight if !self.is_nearly_low() => {
                dead >= self.log_allowance().max(DEAD_WHEN_TIGHT.of(self.jobs.base))
            }
            Level::Tight | Level::Low => {
                dead >= DEAD_WHEN_LOW.0.of(self.jobs.base) + DEAD_WHEN_LOW.1.of(self.margin())
            }
        }
    }

    /// Whether a base would fit if `more` further bytes were free.
    pub(super) fn fits_base(&self, more: u64) -> bool {
        self.disk.free.saturating_add(more) > self.jobs.base + MIN_MARGIN / 4
    }

    /// Returns how much a compaction may write without using the space needed for a base.
    pub(super) fn compaction_budget(&self) -> u64 {
        self.disk.free.saturating_sub(self.jobs.base + self.margin()) / 2
    }

    /// How much may be logged before the next measurement.
    pub(super) fn unmeasured_bytes(&self) -> u64 {
        UNMEASURED.of(self.disk.free.saturating_sub(self.reserve()).max(self.margin()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    fn usage(free: u64, files: u64, base: u64) -> Usage {
        let jobs = Footprint { base, outcomes: 0, to_drain: base / 8 };
        Usage { disk: Capacity { total: 128 * MB, free }, files, jobs, compaction: 0 }
    }

    #[test]
    fn jobs_are_refused_below_the_reserve_and_accepted_a_little_above_it() {
        let level = |free, before| usage(free, 32 * MB, 32 * MB).level(before);
        assert_eq!(usage(0, 0, 32 * MB).reserve(), 76 * MB);
        assert_eq!([76 * MB - 1, 76 * MB].map(|free| level(free, Level::Tight)), [Level::Low, Level::Tight]);
        assert_eq!([77 * MB - 1, 77 * MB].map(|free| level(free, Level::Low)), [Level::Low, Level::Tight]);
        assert_eq!(
            [152 * MB - 1, 152 * MB].map(|free| level(free, Level::Tight)),
            [Level::Tight, Level::Ample]
        );
    }

    #[test]
    fn outcomes_count_once_and_are_blamed_only_if_they_fill_the_disk() {
        let with = |free, base, outcomes| {
            let jobs = Footprint { base, outcomes, to_drain: 0 };
            Usage { jobs, ..usage(free, base, base) }
        };
        assert_eq!(with(0, 32 * MB, 32 * MB).reserve(), 40 * MB);
        assert!(with(30 * MB, 32 * MB, 32 * MB).is_filled_by_outcomes());
        assert!(!with(50 * MB, 32 * MB, 15 * MB).is_filled_by_outcomes(), "jobs take more");
        assert!(!with(MB, MB, MB).is_filled_by_outcomes(), "another program has filled it");
    }

    #[test]
    fn a_log_that_grows_into_the_reserve_is_rewritten_while_a_base_still_fits() {
        for base in [0, MB, 32 * MB] {
            let reserve = usage(0, base, base).reserve();
            let grown = |bytes: u64| usage(reserve - bytes, base + bytes, base);
            let first =
                (0..reserve).step_by(4096).map(grown).find(|usage| usage.is_rewrite_useful(Level::Low));
            assert!(first.is_some_and(|usage| usage.files > base && usage.fits_base(0)), "{base}");
        }
    }
}
