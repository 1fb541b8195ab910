//! The work that an engine step leaves behind: events for the router, queues to serve, and the time at which background
//! work is next due.
//!
//! The router works through the agenda at the end of each step.

use std::collections::VecDeque;

use super::job_scan::ScanSlots;
use crate::engine::runtime::effort::Effort;
use crate::engine::runtime::{Event, QueueId};
use crate::types::UnixMillis;

/// Pending work, and the budgets that limit it.
pub(crate) struct Agenda {
    /// Events that the router has yet to deliver, in order.
    pub(crate) events: VecDeque<Event>,
    /// Queues whose waiting clients or nodes may need to be served at the end of this step, in the order in which the
    /// queues changed.
    pub(crate) ready: Vec<QueueId>,
    /// The earliest time at which background work is due.
    pub(crate) work_at: UnixMillis,
    /// The running total of expensive work, by which loops decide when to stop.
    pub(crate) effort: Effort,
    /// How much of the job table background scans may still visit in this round.
    pub(crate) scan_slots: ScanSlots,
    /// How many milliseconds the wall clock is ahead of the engine's time, for work that is due by the calendar.
    pub(super) wall_ahead: i64,
}

impl Agenda {
    pub(super) fn new() -> Agenda {
        let (events, ready, effort) = Default::default();
        Agenda {
            events,
            ready,
            work_at: UnixMillis::NEVER,
            effort,
            scan_slots: ScanSlots::FULL,
            wall_ahead: 0,
        }
    }

    /// Has a queue served at the end of this step: its waiting clients, its limits, and its reports to other nodes.
    #[inline]
    pub(crate) fn mark_ready(&mut self, queue_id: QueueId) {
        self.ready.push(queue_id);
    }

    /// Schedules background work for `at`, unless it is already due earlier.
    #[inline]
    pub(crate) fn work_by(&mut self, at: UnixMillis) {
        self.work_at = self.work_at.min(at);
    }
}
