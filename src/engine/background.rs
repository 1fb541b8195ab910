//! Schedules background work: everything that the engine does apart from requests, messages and the timers of
//! jobs.
//!
//! Each kind of work is a row of [`ALL`], with its next deadline and the function that runs it. The engine
//! does not poll the rows in every step. It caches the earliest deadline, which requires one rule:
//!
//! Code that creates work, or makes it due earlier, must announce that with `Agenda::work_by`.
//! [`Engine::audit`] finds work that was not announced.
//!
//! Work that ends early need not be reported. It only causes one needless poll.

use super::api::Effects;
use crate::engine::Engine;
use crate::engine::store::job_scan::ScanSlots;
use crate::types::UnixMillis;

/// One kind of work.
struct Work {
    /// Its name in audit errors.
    name: &'static str,
    /// Returns its next deadline, if it has any work. The time may be early, but never late.
    next: fn(&Engine) -> Option<UnixMillis>,
    /// Runs a bounded batch of it, if any is due.
    run: fn(&mut Engine, &mut Effects),
}

/// All kinds, in the order in which they are done.
const ALL: &[Work] = &[
    Work {
        name: "blocked clients",
        next: |engine| engine.local.rt.blocked.next_deadline(),
        run: Engine::time_out_clients,
    },
    Work {
        name: "delivery",
        next: |engine| engine.delivery.next_delivery_work(&engine.local.store),
        run: |engine, out| engine.delivery.do_delivery_work(&mut engine.local, out),
    },
    Work {
        name: "replication",
        next: |engine| engine.replicator.next_replication_work(&engine.local),
        run: |engine, out| {
            engine.replicator.do_replication_work(&mut engine.local, out);
            if engine.local.nodes.is_leaving() && engine.job_count() == 0 {
                engine.replicator.report_drained(engine.local.store.now);
            }
        },
    },
    Work {
        name: "admission",
        next: |engine| engine.searches.next_deadline(),
        run: |engine, out| {
            engine.searches.continue_due_searches(&mut engine.local, &mut engine.replicator, out)
        },
    },
    Work {
        name: "features",
        next: |engine| engine.features.next_feature_work(&engine.local),
        run: |engine, out| {
            engine.features.do_feature_work(
                &mut engine.local,
                &mut engine.replicator,
                &mut engine.searches,
                out,
            )
        },
    },
    Work { name: "other nodes", next: |engine| engine.local.nodes.next_deadline(), run: Engine::tick_nodes },
    Work {
        name: "the store",
        next: |engine| engine.local.store.next_work().into_iter().chain(engine.local.policies.due).min(),
        run: |engine, out| engine.local.do_store_work(out),
    },
];

/// Returns the earliest deadline, and the name of its kind of work.
fn next_work(engine: &Engine) -> Option<(UnixMillis, &'static str)> {
    ALL.iter().filter_map(|work| Some(((work.next)(engine)?, work.name))).min()
}

impl Engine {
    /// Does the background work that is due.
    pub(crate) fn work_in_background(&mut self, out: &mut Effects) {
        // Refill the budget of job slots that the scans of this run share.
        self.local.store.agenda.scan_slots = ScanSlots::FULL;
        for work in ALL {
            (work.run)(self, out);
        }
        // Once the start barrier (`features/joining.rs`) has opened, handle the messages and workers that it held
        // back.
        for (sender, message) in self.features.joining.take_deferred() {
            if let Some(sender) = self.local.nodes.find_member(&sender) {
                self.delivery_message(sender, message, out);
            }
        }
        self.delivery.release_waiters(&mut self.local);
        self.deliver_events(out);
        self.plan_work();
    }

    /// Recomputes the cached deadline of background work.
    pub(crate) fn plan_work(&mut self) {
        self.local.store.agenda.work_at = next_work(self).map_or(UnixMillis::NEVER, |(at, _)| at);
    }

    /// Checks that no work is due before the cached deadline.
    pub(crate) fn audit_work(&self) -> Result<(), String> {
        match next_work(self) {
            Some((at, name)) if at.max(self.local.store.now) < self.local.store.agenda.work_at => {
                Err(format!(
                    "{name}: due at {at:?}, but the engine looks at {:?}",
                    self.local.store.agenda.work_at
                ))
            }
            _ => Ok(()),
        }
    }

    /// Checks the engine's invariants: that the job index, slab, queues, timers, blocked clients, nodes and
    /// memory accounting agree.
    ///
    /// An error names the two things that contradict each other. It always indicates a bug in the engine.
    pub fn audit(&self) -> Result<(), String> {
        self.local.audit()?;
        self.replicator.audit_pending(&self.local.store)?;
        self.delivery.audit_waiters(&self.local)?;
        self.audit_work()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bus::NodesConf;
    use crate::engine::Seed;
    use crate::engine::api::settings::EngineSettings;
    use crate::types::NodeId;

    #[test]
    fn the_audit_finds_work_that_was_not_announced() {
        let now = UnixMillis(1_800_000_000_000);
        let nodes = NodesConf::alone(NodeId::from_bytes([1; 20]), 7711);
        let mut engine = Engine::new(EngineSettings::default(), &nodes, Seed([1; 32]), now);
        assert_eq!((engine.next_deadline(), engine.audit()), (None, Ok(())), "a new node has nothing to do");
        engine.features.purges.queues_were_purged(
            &mut engine.local,
            &mut engine.replicator,
            b"q",
            &mut Effects::new(),
        );
        engine.local.store.agenda.work_at = UnixMillis::NEVER;
        assert!(engine.audit().is_err());
        engine.local.store.agenda.work_by(now);
        assert_eq!((engine.next_deadline(), engine.audit()), (Some(now), Ok(())));
        engine.advance(now, &mut Effects::new());
        assert_eq!((engine.next_deadline(), engine.audit()), (None, Ok(())), "it is done");
    }
}
