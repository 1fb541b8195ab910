//! The CRON command: sets, shows, pauses, resumes and deletes schedules, or runs one immediately.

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
                    let values = SCHEDULE_FIELDS.map(|field| (field.into(), None));
                    let values =
                        values.into_iter().chain(schedules::end_of_refusal(&local.store, name)).collect();
                    self.update_schedule(local, name, values, out);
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
        let job = schedule.job(COPIES_TIME);
        match admit::validate(local, &job) {
            Err(Refusal::GroupUnconfirmed)
                if job.retry.is_none() && job.replication != Replication::Async =>
            {
                return Reply::Refused(Refusal::ScheduleNeedsLease);
            }
            Err(refusal) => return Reply::Refused(refusal),
            Ok(()) => {}
        }
        if schedules::known_schedule(&local.store, name).is_none_or(|known| known.schedule != *schedule) {
            if let Err(refusal) = targets::check_options(&local.store, &job, schedule.unique().as_ref()) {
                return Reply::Refused(refusal);
            }
            if !local.store.queues.policies.has_capacity_for(name.len() + schedule.bytes().len()) {
                return Reply::Refused(Refusal::PoliciesFull);
            }
            let [definition_field, ..] = SCHEDULE_FIELDS;
            let values = vec![(definition_field.into(), Some(schedule.bytes().into()))];
            self.update_schedule(local, name, values, out);
        }
        local.save_policies(out);
        Reply::Ok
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
