//! CRON DECLARE: gives a task exactly the schedules that its workers declare.
//!
//! Each repetition by the version in force (`declarations/versions.rs`) compares the schedules again, and so restores one that
//! was deleted or changed by hand.

use super::{Schedules, commands, known_schedule};
use crate::engine::api::schedule::TaskSchedules;
use crate::engine::api::{Effects, Refusal};
use crate::engine::features::declarations::versions::{Verdict, Version, Versions};
use crate::engine::features::qconf::publish;
use crate::engine::local::Local;
use crate::engine::store::Store;
use crate::engine::store::policy::map::SCHEDULE_FIELDS;
use crate::types::{Extras, Millis};

/// The fields that a task's queue has among those of schedules.
const VERSIONS: &[u8] = b"cron-versions";
const CHALLENGE: &[u8] = b"cron-challenge";
/// A paused schedule that is declared again within this time after its deletion stays paused.
const RESTORE_TIME: Millis = Millis(600_000);

impl Schedules {
    pub(super) fn declare(
        &mut self,
        local: &mut Local,
        task: &TaskSchedules,
        out: &mut Effects,
    ) -> Result<(), Refusal> {
        let TaskSchedules { queue, wildcard, schedules } = task;
        let queue_of = |name: &[u8]| Some(known_schedule(&local.store, name)?.schedule.queue() == &**queue);
        for (name, schedule) in schedules {
            if queue_of(name) == Some(false) {
                return Err(Refusal::ScheduleOfOtherQueue);
            }
            commands::check_definition(local, name, schedule)?;
        }
        let names = local.store.queues.policies.schedules_from(&wildcard[..wildcard.len() - 1]);
        let others = names.filter(|name| !schedules.contains_key(*name) && queue_of(name) == Some(true));
        let undeclared = Vec::from_iter(others.map(<[u8]>::to_vec));
        let version = match schedules.is_empty() {
            true if undeclared.is_empty() => return Ok(()),
            true => Version::EMPTY,
            false => Version::of(schedules.iter().flat_map(|(name, schedule)| [&**name, schedule.bytes()])),
        };
        if !is_in_force(local, queue, version, out) {
            return Ok(());
        }
        for (name, schedule) in schedules {
            let deleted_at =
                local.store.queues.policies.stamp(name, SCHEDULE_FIELDS[0]).map(|it| it.clock.millis());
            let is_restored = deleted_at.is_some_and(|at| local.store.wall_now().since(at) < RESTORE_TIME);
            self.define(local, name, schedule, is_restored, out);
        }
        undeclared.iter().for_each(|name| self.delete(local, name, out));
        local.save_policies(out);
        Ok(())
    }
}

/// Whether the schedules of a task's queue come from CRON DECLARE.
pub(super) fn has_declared_schedules(store: &Store, queue: &[u8]) -> bool {
    versions_of(store, queue).in_force != Version::UNDECLARED
}

/// Handles a worker of 0.13.0 that reads the record of a task (`store/schedule_record.rs`), which it does before it sets or
/// deletes the task's schedules. Returns whether it may go on.
pub(crate) fn may_set_undeclared(local: &mut Local, queue: &[u8], out: &mut Effects) -> bool {
    is_in_force(local, queue, Version::UNDECLARED, out)
}

/// Handles a declaration of `version`, and returns whether that decides the task's schedules now.
fn is_in_force(local: &mut Local, queue: &[u8], version: Version, out: &mut Effects) -> bool {
    let mut versions = versions_of(&local.store, queue);
    let verdict = versions.judge(local, queue, CHALLENGE, version, out);
    if verdict == Verdict::TakesOver {
        let value = versions.stored_with(&Extras::NONE);
        publish::change_schedule(local, queue, vec![(VERSIONS.into(), Some(value))], out);
    }
    verdict != Verdict::Waits
}

fn versions_of(store: &Store, queue: &[u8]) -> Versions {
    Versions::read(store.queues.policies.schedule(queue, VERSIONS).map(|(value, _)| value))
}
