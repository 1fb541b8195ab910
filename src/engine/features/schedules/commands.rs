//! The CRON command: sets, shows, pauses, resumes and deletes schedules, or runs one immediately.

use super::declared::has_declared_schedules;
use super::{COPIES_TIME, Schedules};
use crate::engine::admission::unique::KeyLookups;
use crate::engine::admission::{add, admit, targets};
use crate::engine::api::reply::ScheduleDetails;
use crate::engine::api::schedule::CronRequest;
use crate::engine::api::schedule::definition::Schedule;
use crate::engine::api::{AddUnique, ClientId, Effects, Refusal, Replication, Reply};
use crate::engine::features::qconf::deletes_unknown_values;
use crate::engine::features::schedules;
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::store::Store;
use crate::engine::store::policy::map::SCHEDULE_FIELDS;
use crate::types::Extras;
use crate::types::extras::LAST_ERROR;

impl Schedules {
    /// Returns all schedules, sorted by name.
    pub(crate) fn schedules(&self, store: &Store) -> Vec<ScheduleDetails> {
        let names = store.queues.policies.schedules();
        names.iter().filter_map(|name| self.schedule_details(store, name)).collect()
    }

    /// Runs a CRON subcommand.
    pub(crate) fn cron(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        searches: &mut KeyLookups,
        client: ClientId,
        request: &CronRequest<'_>,
        out: &mut Effects,
    ) {
        let reply = match request {
            CronRequest::Set { name, schedule } => self.set_schedule(local, name, schedule, out),
            CronRequest::Declare(task) => {
                self.declare(local, task, out).map_or_else(Reply::Refused, |()| Reply::Ok)
            }
            CronRequest::Run { name } => {
                return run_schedule_now(local, replicator, searches, client, name, out);
            }
            CronRequest::List => Reply::Schedules(self.schedules(&local.store)),
            CronRequest::Get { name } => match self.schedule_details(&local.store, name) {
                Some(details) => Reply::Schedule(Box::new(details)),
                None => Reply::NoSuchJob,
            },
            CronRequest::Del { name } => {
                let existed = schedules::known_schedule(&local.store, name).is_some();
                if existed || deletes_unknown_values(local, name) {
                    self.delete(local, name, out);
                    local.save_policies(out);
                }
                Reply::Int(i64::from(existed))
            }
            CronRequest::Pause { name } => self.set_schedule_state(local, name, b"paused", out),
            CronRequest::Resume { name } => self.set_schedule_state(local, name, b"active", out),
        };
        out.reply(client, reply);
    }

    /// Runs CRON SET. Setting an identical schedule changes nothing, so programs can do it at every start.
    fn set_schedule(
        &mut self,
        local: &mut Local,
        name: &[u8],
        schedule: &Schedule,
        out: &mut Effects,
    ) -> Reply {
        if let Err(refusal) = check_definition(local, name, schedule) {
            return Reply::Refused(refusal);
        }
        self.define(local, name, schedule, false, out);
        local.save_policies(out);
        Reply::Ok
    }

    /// Stores a definition, unless the schedule has it already. A deleted schedule keeps its pause only if it `is_restored`.
    pub(super) fn define(
        &mut self,
        local: &mut Local,
        name: &[u8],
        schedule: &Schedule,
        is_restored: bool,
        out: &mut Effects,
    ) {
        let (known, [definition, state, _]) =
            (schedules::known_schedule(&local.store, name), SCHEDULE_FIELDS);
        if known.as_ref().is_none_or(|known| known.schedule != *schedule) {
            let mut values = vec![(definition.into(), Some(schedule.bytes().into()))];
            if known.is_none() && !is_restored && local.store.queues.policies.schedule(name, state).is_some()
            {
                values.push((state.into(), None));
            }
            self.update_schedule(local, name, values, out);
        }
    }

    /// Deletes a schedule. The pause of a declared one stays, because running workers may restore the schedule.
    pub(super) fn delete(&mut self, local: &mut Local, name: &[u8], out: &mut Effects) {
        let keeps_pause = schedules::known_schedule(&local.store, name).is_some_and(|known| {
            known.is_paused && has_declared_schedules(&local.store, known.schedule.queue())
        });
        let fields = SCHEDULE_FIELDS.into_iter().filter(|field| !keeps_pause || *field != SCHEDULE_FIELDS[1]);
        let values =
            fields.map(|field| (field.into(), None)).chain(schedules::end_of_refusal(&local.store, name));
        self.update_schedule(local, name, values.collect(), out);
    }

    /// Runs CRON PAUSE or CRON RESUME. `state` is `paused` or `active`.
    fn set_schedule_state(
        &mut self,
        local: &mut Local,
        name: &[u8],
        state: &[u8],
        out: &mut Effects,
    ) -> Reply {
        let Some(known) = schedules::known_schedule(&local.store, name) else {
            return Reply::Refused(Refusal::NoSchedule);
        };
        if known.is_paused != (state == b"paused") {
            let [_, state_field, _] = SCHEDULE_FIELDS;
            self.update_schedule(local, name, vec![(state_field.into(), Some(state.into()))], out);
        }
        local.save_policies(out);
        Reply::Ok
    }

    /// Returns what CRON GET shows, including why the schedule's job is being refused on this or another node.
    fn schedule_details(&self, store: &Store, name: &[u8]) -> Option<ScheduleDetails> {
        let known = schedules::known_schedule(store, name)?;
        let timing = known.schedule.timing();
        let date = |time| timing.as_ref().map(|timing| timing.text_of(time));
        let next =
            timing.as_ref().filter(|_| !known.is_paused).and_then(|timing| timing.after(known.settled));
        let own_refusal = self.plans.get(name).and_then(|plan| plan.refusal).map(|why| why.reason());
        let refusal = own_refusal.or(schedules::published_refusal(store, name, &known));
        Some(ScheduleDetails {
            name: name.into(),
            is_paused: known.is_paused,
            next: next.and_then(date),
            last: known.last.and_then(|(time, _)| date(time)),
            last_job: known.last.map(|(_, job)| job),
            schedule: refusal.and_then(|why| with_error(&known.schedule, why)).unwrap_or(known.schedule),
        })
    }
}

/// Checks that a schedule could add its jobs, and that there is space for it.
pub(super) fn check_definition(local: &Local, name: &[u8], schedule: &Schedule) -> Result<(), Refusal> {
    let job = schedule.job(COPIES_TIME);
    match admit::validate(local, &job) {
        Err(Refusal::GroupUnconfirmed) if job.retry.is_none() && job.replication != Replication::Async => {
            return Err(Refusal::ScheduleNeedsLease);
        }
        result => result?,
    }
    if schedules::known_schedule(&local.store, name).is_none_or(|known| known.schedule != *schedule) {
        targets::check_options(&local.store, &job, schedule.unique().as_ref())?;
        if !local.store.queues.policies.has_capacity_for(name.len() + schedule.bytes().len()) {
            return Err(Refusal::PoliciesFull);
        }
    }
    Ok(())
}

/// Runs CRON RUN: adds the schedule's job now, and replies as ADDJOB does.
fn run_schedule_now(
    local: &mut Local,
    replicator: &mut Replicator,
    searches: &mut KeyLookups,
    client: ClientId,
    name: &[u8],
    out: &mut Effects,
) {
    let Some(known) = schedules::known_schedule(&local.store, name) else {
        return out.reply(client, Reply::Refused(Refusal::NoSchedule));
    };
    let job = known.schedule.job(COPIES_TIME);
    match known.schedule.unique() {
        Some(unique) => searches.add_unique(local, replicator, Some(client), AddUnique { job, unique }, out),
        None => add::add_job(local, replicator, client, job, out),
    }
}

/// Returns the schedule with a `last-error` field, as CRON GET shows it while its job is being refused.
fn with_error(schedule: &Schedule, why: &str) -> Option<Schedule> {
    Schedule::read(Extras::parse(schedule.bytes())?.with(LAST_ERROR, why.as_bytes()).bytes())
}
