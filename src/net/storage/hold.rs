//! The rule that holds output back until its records are as safe as the operator wants.
//!
//! It compares positions in the append-only file (AOF), and does no I/O. `appendfsync always` waits for the disk. The other
//! policies wait for the kernel, so that what was confirmed survives the end of the process. SYNC always waits for the disk.

use crate::aof::{Seq, SyncPolicy};
use crate::engine;

/// Positions in the append-only file that must be reached before output goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Hold {
    /// As safe as `appendfsync` says.
    written: Seq,
    /// On the disk.
    durable: Seq,
}

impl Hold {
    /// Nothing to wait for.
    pub(crate) const NONE: Hold = Hold { written: Seq(0), durable: Seq(0) };

    pub(in crate::net) fn is_none(self) -> bool {
        self == Hold::NONE
    }

    /// What waits for both.
    #[inline]
    pub(in crate::net) fn and(self, other: Hold) -> Hold {
        Hold { written: self.written.max(other.written), durable: self.durable.max(other.durable) }
    }

    /// What the output of a step waits for, if its records end at `position`.
    #[inline]
    pub(super) fn of_step(wanted: engine::Hold, position: Seq, policy: SyncPolicy, is_failing: bool) -> Hold {
        match wanted {
            engine::Hold::No => Hold::NONE,
            // While the disk fails, no job is added, and other changes may be lost: a lost acknowledgement only leads to
            // another delivery. `always` does not allow that.
            engine::Hold::Policy if is_failing && policy != SyncPolicy::Always => Hold::NONE,
            engine::Hold::Policy => Hold { written: position, ..Hold::NONE },
            engine::Hold::Disk => Hold { written: position, durable: position },
        }
    }

    /// Whether it waits for a sync, whatever the policy.
    pub(super) fn needs_sync(self) -> bool {
        self.durable > Seq(0)
    }
}

/// How far the writer of the AOF has got.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    pub(super) policy: SyncPolicy,
    pub(super) written: Seq,
    pub(super) durable: Seq,
}

impl Progress {
    /// Whether output with this hold may be sent.
    pub(super) fn allows(self, hold: Hold) -> bool {
        let safe = match self.policy {
            SyncPolicy::Always => self.durable,
            SyncPolicy::EverySecond | SyncPolicy::No => self.written,
        };
        hold.written <= safe && hold.durable <= self.durable
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_waits_for_the_kernel_or_for_the_disk() {
        let allows = |wanted, policy, is_failing, written, durable| {
            let progress = Progress { policy, written: Seq(written), durable: Seq(durable) };
            progress.allows(Hold::of_step(wanted, Seq(5), policy, is_failing))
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
