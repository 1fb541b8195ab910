//! Background work: what the engine does now and then, beside requests, messages and the timers of jobs.
//!
//! Each kind is a row of [`ALL`]: when it must go on, and what does it. The engine does not ask them all in every step. It
//! keeps one time, and until then none of them has anything to do. That needs one rule:
//!
//! * Who gives the engine work, or makes it due earlier, says so with `work_by`. [`Engine::audit`] finds work that was
//!   not announced.
//!
//! Work that ends early need not be reported. The engine then looks at its work once in vain.

use super::Engine;
use super::effect::Effects;
use crate::types::{Millis, UnixMillis};

/// One kind of work.
struct Work {
    /// What the audit calls it.
    name: &'static str,
    /// When it must go on, if there is any. Exact or early, never late.
    next: fn(&Engine) -> Option<UnixMillis>,
    /// Does a bounded piece of it, if it is time to.
    go_on: fn(&mut Engine, &mut Effects),
}

/// All kinds, in the order in which they are done.
const ALL: &[Work] = &[
    Work {
        name: "clients whose time to wait is over",
        next: |engine| engine.waiters.next_deadline(),
        go_on: Engine::time_out_waiters,
    },
    Work {
        name: "queues whose meeting point moves",
        next: |engine| engine.meeting_points.has_work().then_some(engine.now + Millis(1)),
        go_on: Engine::move_meeting_points,
    },
    Work {
        name: "queues with traffic between nodes",
        next: |engine| engine.asking.first().map(|(at, _)| *at),
        go_on: Engine::ask_again,
    },
    Work {
        name: "the pass over all jobs after something happened to a node",
        next: |engine| engine.sweep.next_deadline(),
        go_on: Engine::go_on_sweeping,
    },
    Work {
        name: "jobs that a leaving node gives away",
        next: |engine| engine.evacuation.next_deadline(engine.jobs.len() > 0),
        go_on: Engine::go_on_evacuating,
    },
    Work {
        name: "the log's line about expired jobs",
        next: |engine| engine.losses.next_deadline(),
        go_on: |engine, _| engine.report_losses(),
    },
    Work {
        name: "the pass over purged jobs",
        next: |engine| engine.purge_cursor.map(|_| engine.now),
        go_on: Engine::go_on_purging,
    },
    Work {
        name: "traces whose time is over",
        next: |engine| engine.traces.next_deadline(),
        go_on: |engine, _| engine.forget_traces(),
    },
    Work {
        name: "clients that wait for the end of jobs",
        next: |engine| engine.end_waits.next_deadline(),
        go_on: Engine::look_for_ends_again,
    },
    Work {
        name: "keys that are looked for",
        next: |engine| engine.searches.next_deadline(),
        go_on: Engine::search_again,
    },
    Work {
        name: "schedules that are due",
        next: |engine| engine.schedules.next_deadline(),
        go_on: Engine::run_schedules,
    },
    Work { name: "jobs that MOVE moves", next: Engine::next_move, go_on: Engine::go_on_moving },
    Work {
        name: "jobs for the MOVE of another node",
        next: Engine::next_shipment,
        go_on: Engine::go_on_shipping,
    },
    Work { name: "jobs that REPLAY adds", next: Engine::next_replay, go_on: Engine::go_on_replaying },
    Work {
        name: "questions about kept jobs",
        next: |engine| engine.readings.next_deadline(),
        go_on: Engine::read_without_the_silent,
    },
    Work {
        name: "questions to all nodes",
        next: |engine| engine.questions.next_deadline(),
        go_on: Engine::answer_without_the_silent,
    },
    Work {
        name: "orders about all jobs that are looked for",
        next: |engine| engine.orders.next_deadline(),
        go_on: Engine::go_on_with_orders,
    },
    Work {
        name: "questions about groups",
        next: |engine| engine.grouping.next_deadline(),
        go_on: Engine::go_on_grouping,
    },
    Work {
        name: "bound queues that may be idle",
        next: |engine| engine.subscriptions.next_deadline(),
        go_on: Engine::look_at_subscriptions,
    },
    Work {
        name: "jobs of new tenants that are not counted",
        next: |engine| engine.tenants.are_counting().then_some(engine.now),
        go_on: |engine, _| engine.go_on_counting(),
    },
    Work { name: "other nodes", next: |engine| engine.nodes.next_deadline(), go_on: Engine::tick_nodes },
    Work {
        name: "policies that are not stored",
        next: |engine| engine.storing_policies.due(),
        go_on: Engine::save_changed_nodes,
    },
];

impl Engine {
    /// There is background work that must go on at this time, if not before.
    #[inline]
    pub(super) fn work_by(&mut self, at: UnixMillis) {
        self.work_at = self.work_at.min(at);
    }

    /// Does the background work that is due.
    pub(super) fn work_in_background(&mut self, out: &mut Effects) {
        for work in ALL {
            (work.go_on)(self, out);
        }
        self.plan_work();
    }

    /// Finds out anew when background work must go on.
    pub(super) fn plan_work(&mut self) {
        self.work_at = self.next_work().map_or(UnixMillis::NEVER, |(at, _)| at);
    }

    /// The kind of work that must go on first, and when.
    fn next_work(&self) -> Option<(UnixMillis, &'static str)> {
        ALL.iter().filter_map(|work| Some(((work.next)(self)?, work.name))).min()
    }

    /// Looks whether there is work that was not announced.
    pub(super) fn audit_work(&self) -> Result<(), String> {
        match self.next_work() {
            Some((at, name)) if at.max(self.now) < self.work_at => {
                Err(format!("{name}: due at {at:?}, but the engine looks at {:?}", self.work_at))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{EngineSettings, Seed};
    use super::*;
    use crate::bus::NodesConf;
    use crate::types::NodeId;

    #[test]
    fn the_audit_finds_work_that_was_not_announced() {
        let now = UnixMillis(1_800_000_000_000);
        let nodes = NodesConf::alone(NodeId::from_bytes([1; 20]), 7711);
        let mut engine = Engine::new(EngineSettings::default(), &nodes, Seed([1; 32]), now);
        assert_eq!((engine.next_deadline(), engine.audit()), (None, Ok(())), "a new node has nothing to do");
        engine.purge_cursor = Some(0);
        assert!(engine.audit().is_err());
        engine.work_by(now);
        assert_eq!((engine.next_deadline(), engine.audit()), (Some(now), Ok(())));
        engine.advance(now, &mut Effects::new());
        assert_eq!((engine.next_deadline(), engine.audit()), (None, Ok(())), "it is done");
    }
}
