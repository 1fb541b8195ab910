//! The rule that holds replies and messages back until the records behind them are as safe as the operator
//! wants.
//!
//! Each engine step, which handles one input, may append records to the append-only file (AOF). Its output
//! gets an `OutputHold`, and may be sent once the writer's `Progress` allows that hold. Both consist of byte
//! positions in the AOF (`Seq`), and position 0 means that there is nothing to wait for.
//!
//! `appendfsync always` waits for the disk. The other policies wait for the kernel, so that what was
//! confirmed survives the end of the process. The SYNC option always waits for the disk.
//!
//! This file does no I/O. The simulator uses it too, so that it tests the rule that ships.

use crate::aof::{Seq, SyncPolicy};
use crate::bus::Message;
use crate::engine;
use crate::types::UnixMillis;

/// Positions in the append-only file, and in the changes to the node table, that must be reached before output goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutputHold {
    /// The position that must be as safe as `appendfsync` says.
    written: Seq,
    /// Like `written`, but waived while the disk fails, except under `always`. These records end jobs, so
    /// their loss only leads to another delivery.
    ended: Seq,
    /// The position that must be synced to the disk.
    durable: Seq,
    /// The number of a change to the node table.
    table: u64,
}

impl OutputHold {
    /// Nothing to wait for.
    pub const NONE: OutputHold = OutputHold { written: Seq(0), ended: Seq(0), durable: Seq(0), table: 0 };

    /// Returns the hold that waits for this change to the node table.
    pub(super) fn of_table(change: u64) -> OutputHold {
        OutputHold { table: change, ..OutputHold::NONE }
    }

    /// The change to the node table that it waits for; 0 if there is none.
    pub(super) fn table(self) -> u64 {
        self.table
    }

    /// Whether it waits for no change to the node table.
    pub(in crate::net) fn awaits_only_records(self) -> bool {
        self.table == 0
    }

    /// Whether it waits for nothing.
    pub fn is_none(self) -> bool {
        self == OutputHold::NONE
    }

    /// Returns the hold that waits for both `self` and `other`.
    #[inline]
    pub fn and(self, other: OutputHold) -> OutputHold {
        OutputHold {
            written: self.written.max(other.written),
            ended: self.ended.max(other.ended),
            durable: self.durable.max(other.durable),
            table: self.table.max(other.table),
        }
    }

    /// What the output of a step waits for, if its records end at `position`.
    #[inline]
    pub fn of_step(wanted: engine::Hold, position: Seq, policy: SyncPolicy, is_failing: bool) -> OutputHold {
        match wanted {
            engine::Hold::No => OutputHold::NONE,
            // While the disk fails, no job is added, and other changes may be lost: a lost acknowledgement only leads to
            // another delivery. `always` does not allow that.
            engine::Hold::Policy if is_failing && policy != SyncPolicy::Always => OutputHold::NONE,
            engine::Hold::Policy => OutputHold { written: position, ..OutputHold::NONE },
            engine::Hold::Disk => OutputHold { written: position, durable: position, ..OutputHold::NONE },
        }
    }

    /// Weakens the hold so that a failing disk lifts it, except under `always`. This suits a step that only
    /// ends jobs.
    #[inline]
    pub fn of_ends(self) -> OutputHold {
        OutputHold { written: Seq(0), ended: self.written.max(self.ended), ..self }
    }

    /// Whether a held message is released when the disk begins to fail. That holds for transfers of at-least-once jobs: if their
    /// records are lost, the jobs are only delivered again.
    pub fn is_lifted_by_failure(message: &Message<'_>) -> bool {
        matches!(message, Message::YourJobs { jobs } if jobs.iter().all(|job| job.id.is_at_least_once()))
    }

    /// Whether it waits for a sync, whatever the policy.
    pub fn needs_sync(self) -> bool {
        self.durable > Seq(0)
    }
}

/// How far the writer of the AOF has got.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// The setting `appendfsync`.
    pub policy: SyncPolicy,
    /// The position up to which the kernel has the records.
    pub written: Seq,
    /// The position up to which the disk has them.
    pub durable: Seq,
    /// Whether a write has failed or is overdue.
    pub is_failing: bool,
}

impl Progress {
    /// How far the log is as safe as `appendfsync` says.
    pub fn safe(self) -> Seq {
        match self.policy {
            SyncPolicy::Always => self.durable,
            SyncPolicy::EverySecond | SyncPolicy::No => self.written,
        }
    }

    /// Whether the AOF lets output with this hold be sent.
    pub fn allows(self, hold: OutputHold) -> bool {
        let safe = self.safe();
        let may_lose_ends = self.is_failing && self.policy != SyncPolicy::Always;
        hold.written <= safe && (hold.ended <= safe || may_lose_ends) && hold.durable <= self.durable
    }
}

/// Converts the writer's position to a time, for `Engine::note_written`.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteClock {
    /// The end of the log at an earlier time, which the writer has yet to reach.
    mark: Option<(Seq, UnixMillis)>,
}

impl WriteClock {
    /// Returns a time before which all records are safe, if it has advanced. `end` is the end of the log at `now`.
    pub fn advance(&mut self, progress: Progress, end: Seq, now: UnixMillis) -> Option<UnixMillis> {
        let reached = self.mark.take_if(|(position, _)| *position <= progress.safe());
        if end <= progress.safe() {
            return Some(now);
        }
        self.mark.get_or_insert((end, now));
        reached.map(|(_, time)| time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acknowledgement_that_meets_a_failure_is_released_and_a_new_job_is_not() {
        for (policy, is_released) in [(SyncPolicy::EverySecond, true), (SyncPolicy::Always, false)] {
            let hold = OutputHold::of_step(engine::Hold::Policy, Seq(5), policy, false);
            let progress = |is_failing| Progress { policy, written: Seq(0), durable: Seq(0), is_failing };
            assert!(!progress(false).allows(hold.of_ends()));
            assert_eq!(progress(true).allows(hold.of_ends()), is_released);
            assert!(!progress(true).allows(hold.of_ends().and(hold)));
        }
    }

    #[test]
    fn output_waits_for_the_kernel_or_for_the_disk() {
        let allows = |wanted, policy, is_failing, written, durable| {
            let progress = Progress { policy, written: Seq(written), durable: Seq(durable), is_failing };
            progress.allows(OutputHold::of_step(wanted, Seq(5), policy, is_failing))
        };
        let (always, second) = (SyncPolicy::Always, SyncPolicy::EverySecond);
        assert!(allows(engine::Hold::No, always, false, 0, 0));
        assert_eq!(
            [4, 5].map(|written| allows(engine::Hold::Policy, second, false, written, 0)),
            [false, true]
        );
        assert_eq!(
            [4, 5].map(|durable| allows(engine::Hold::Policy, always, false, 5, durable)),
            [false, true]
        );
        assert_eq!([4, 5].map(|durable| allows(engine::Hold::Disk, second, true, 5, durable)), [false, true]);
        assert_eq!(
            [always, second].map(|policy| allows(engine::Hold::Policy, policy, true, 0, 0)),
            [false, true]
        );
    }
}
