//! What a step leaves for the router and for background work to do.

use std::collections::VecDeque;

use super::job_scan::ScanSlots;
use crate::engine::runtime::effort::Effort;
use crate::engine::runtime::{Event, QueueId};
use crate::types::UnixMillis;

/// Work that is announced and not done yet, and the budgets for it.
pub(crate) struct Agenda {
    /// What the router has yet to deliver, in order.
    pub(crate) events: VecDeque<Event>,
    /// Queues of which something has changed in this step that may concern clients or nodes that wait, in that order.
    pub(crate) ready: Vec<QueueId>,
    /// Until then there is no background work to do.
    pub(crate) work_at: UnixMillis,
    pub(crate) effort: Effort,
    pub(crate) scan_slots: ScanSlots,
}

impl Agenda {
    pub(super) fn new() -> Agenda {
        let (events, ready, effort) = Default::default();
        Agenda { events, ready, work_at: UnixMillis::NEVER, effort, scan_slots: ScanSlots::FULL }
    }

    /// There is background work that must go on at this time, if not before.
    #[inline]
    pub(crate) fn work_by(&mut self, at: UnixMillis) {
        self.work_at = self.work_at.min(at);
    }
}
