//! The names and durability rules of the notices, which are RC1's messages about one job.

use super::Durability::{self, AfterLog, Immediate};
use super::Notice;
use crate::types::JobId;

impl Notice {
    /// Returns the notice's name in the protocol, for display.
    pub const fn name(&self) -> &'static str {
        match self {
            Notice::GotJob => "GOTJOB",
            Notice::Enqueue { .. } => "ENQUEUE",
            Notice::Queued { .. } => "QUEUED",
            Notice::SetAck { .. } => "SETACK",
            Notice::WillQueue => "WILLQUEUE",
            Notice::GotAck { .. } => "GOTACK",
            Notice::DelJob => "DELJOB",
            Notice::Working => "WORKING",
        }
    }

    /// Returns what must be stored before this notice about `job` is sent.
    #[inline]
    pub(crate) fn durability(&self, job: &JobId) -> Durability {
        match self {
            // This hands over an at-most-once job.
            Notice::Enqueue { .. } if !job.is_at_least_once() => AfterLog,
            Notice::GotJob | Notice::GotAck { .. } | Notice::DelJob => AfterLog,
            _ => Immediate,
        }
    }
}
