//! Schedules: jobs that are added at certain times (CRON). Each time has one job, however many nodes there are.
//!
//! A schedule is three values in the map of policies, which all nodes have: what it says, whether it is paused, and the last
//! time that had its job. So each node knows which time is next. The first node in the order of the schedule's name adds the job
//! and tells the others; they look after it only if they do not hear of it.
//!
//! The job has a key that follows from schedule and time. So a node whose clock is late finds the job that another
//! one has added. Each side of a partition adds its own.

pub(crate) mod commands;
pub(crate) mod health;

use std::collections::{BTreeMap, BTreeSet};

use crate::engine::admission::unique::Searches;
use crate::engine::api::policy::binding::Binding;
use crate::engine::api::schedule::definition::{Missed, Schedule};
use crate::engine::api::schedule::timing::Timing;
use crate::engine::api::{AddUnique, Effects, OnceAdded, Refusal, Unique};
use crate::engine::cluster::placement::PlaceName;
use crate::engine::features::qconf::publish;
use crate::engine::local::Local;
use crate::engine::local::policies::FieldValue;
use crate::engine::replication::Replicator;
use crate::engine::store::Store;
use crate::engine::store::policy::map::SCHEDULE_FIELDS;
use crate::types::extras::{ATTRIBUTES, KEY, Pairs, set_attribute};
use crate::types::{JobId, KeyMark, Millis, NodeIndex, NodeSet, UnixMillis};

/// The field that tells all nodes of a refusal: the time that has no job, and the reason. It is not part of the last run,
/// since a node that is cut off would set that back.
const REFUSED_FIELD: &[u8] = b"cron-refused";

/// How long a job waits for its replicas at most. Then it does without, and repair makes them later.
pub(super) const COPIES_TIME: Millis = Millis(5000);
/// How often a node looks again at a time that has no job yet, though it should.
const LOOK_AGAIN: Millis = Millis(500);
/// The same while the node joins: the others may have added the job while it was down.
const JOINING_LOOK_AGAIN: Millis = Millis(20);
/// How long a node leaves a time to each node before it, once one of them was refused its job.
const AFTER_REFUSAL: Millis = Millis(1000);
/// How late a time may get its job that counts as missed only then.
const IN_TIME: Millis = Millis(60_000);
/// For how long a job keeps its time to itself beyond the next two times: longer than nodes need to hear of it.
const REMEMBERED: Millis = Millis(600_000);

/// What this node is to do for one schedule.
#[derive(Debug)]
struct Plan {
    timing: Timing,
    missed: Missed,
    /// The first time that has no job yet.
    due: Option<UnixMillis>,
    /// When this node noticed that it had come.
    noticed: Option<UnixMillis>,
    look_at: UnixMillis,
    /// This node has settled the time before, when this one had come already. So it leaves this one to nobody.
    is_catching_up: bool,
    /// Why the job for that time was refused last.
    refusal: Option<Refusal>,
}

/// The schedules that are not paused.
#[derive(Debug, Default)]
pub(crate) struct Schedules {
    plans: BTreeMap<Box<[u8]>, Plan>,
    times: BTreeSet<(UnixMillis, Box<[u8]>)>,
    /// How many jobs this node added for schedules since its start.
    added: u64,
    /// How often such a job was refused.
    refused: u64,
}

impl Schedules {
    /// When the next schedule must be looked at.
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.times.first().map(|(at, _)| *at)
    }

    fn look_at(&mut self, name: &[u8], at: UnixMillis) {
        let Some(plan) = self.plans.get_mut(name) else { return };
        let old = std::mem::replace(&mut plan.look_at, at);
        self.times.remove(&(old, name.into()));
        if !at.is_never() {
            self.times.insert((at, name.into()));
        }
    }
}

/// What is known of a schedule, in whatever state.
struct Known {
    schedule: Schedule,
    is_paused: bool,
    /// Times up to here are settled: it did not exist, was paused, or has run.
    settled: UnixMillis,
    /// Times up to here have had their job, or were skipped.
    done_until: UnixMillis,
    /// The last time that had a job, and the job.
    last: Option<(UnixMillis, JobId)>,
}

impl Schedules {
    /// How many schedules there are that are not paused.
    pub(crate) fn active_schedules(&self) -> usize {
        self.plans.len()
    }

    /// How many jobs this node has added for schedules since its start.
    pub(crate) fn scheduled_jobs(&self) -> u64 {
        self.added
    }

    /// Something about a schedule has changed, here or elsewhere.
    pub(crate) fn schedule_changed(&mut self, store: &mut Store, name: &[u8]) {
        self.look_at(name, UnixMillis::NEVER);
        self.plans.remove(name);
        let Some(known) = known_schedule(store, name).filter(|known| !known.is_paused) else {
            store.statistics.schedule_deaths.remove(name);
            return;
        };
        let Some(timing) = known.schedule.timing() else { return };
        let (due, missed) = (timing.after(known.settled), known.schedule.missed());
        let plan = Plan {
            timing,
            missed,
            due,
            noticed: None,
            look_at: UnixMillis::NEVER,
            is_catching_up: false,
            refusal: None,
        };
        self.plans.insert(name.into(), plan);
        if let Some(due) = due {
            self.plan_schedule(store, name, due);
        }
    }

    /// Takes up all schedules of the map.
    pub(crate) fn load_schedules(&mut self, store: &mut Store) {
        *self = Schedules { added: self.added, refused: self.refused, ..Schedules::default() };
        for name in store.queues.policies.schedules() {
            self.schedule_changed(store, &name);
        }
    }

    fn plan_schedule(&mut self, store: &mut Store, name: &[u8], at: UnixMillis) {
        self.look_at(name, at);
        store.agenda.work_by(at);
    }

    /// The time of some schedules has come.
    pub(crate) fn run_schedules(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        searches: &mut Searches,
        out: &mut Effects,
    ) {
        const SCHEDULES_PER_ADVANCE: usize = 100;
        let began = local.store.agenda.effort;
        for _ in 0..SCHEDULES_PER_ADVANCE {
            match self.times.first() {
                Some((at, name))
                    if *at <= local.store.now && !local.store.agenda.effort.is_spent_since(began) =>
                {
                    let name = name.clone();
                    self.attend_to_schedule(local, replicator, searches, &name, out);
                }
                _ => return,
            }
        }
    }

    fn attend_to_schedule(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        searches: &mut Searches,
        name: &[u8],
        out: &mut Effects,
    ) {
        let patience = patience_with(local, name);
        let (now, timeout) = (local.store.now, local.rt.settings.node_timeout);
        let plan = self.plans.get_mut(name).expect("only schedules with a plan have a time");
        let Some(due) = plan.due else { return self.look_at(name, UnixMillis::NEVER) };
        let noticed = *plan.noticed.get_or_insert(now);
        // A node that was away hears first what the others did meanwhile. Those that answer have told it at the start barrier.
        let is_unheard = |node| !local.nodes.current().contains(node) || !local.nodes.is_answering(node);
        let was_away = noticed.since(due) > timeout && local.nodes.members().iter().any(is_unheard);
        let acts_at = noticed + if was_away { patience.max(timeout) } else { patience };
        if local.rt.is_joining {
            return self.plan_schedule(&mut local.store, name, now + JOINING_LOOK_AGAIN);
        }
        if acts_at > now && !plan.is_catching_up {
            return self.plan_schedule(&mut local.store, name, acts_at.min(now + LOOK_AGAIN));
        }
        let last = plan.timing.last_until(due, now);
        let is_missed = |time| now.since(time) > IN_TIME.max(Millis(4 * timeout.0));
        if plan.missed == Missed::Skip && is_missed(last) {
            return self.schedule_ran(local, name, last, None, out);
        }
        let time = if plan.missed == Missed::All || !is_missed(due) { due } else { last };
        self.plan_schedule(&mut local.store, name, now + COPIES_TIME + LOOK_AGAIN);
        self.add_for_schedule(local, replicator, searches, name, time, out);
    }

    /// Adds the job for one time of a schedule, unless it is there.
    fn add_for_schedule(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        searches: &mut Searches,
        name: &[u8],
        time: UnixMillis,
        out: &mut Effects,
    ) {
        let Some(Known { schedule, .. }) = known_schedule(&local.store, name) else { return };
        let Some(Plan { timing, .. }) = self.plans.get(name) else { return };
        let pause = timing.after(time).map_or(Millis(0), |next| next.since(time));
        // The next time waits for this one, so a schedule that has fallen behind must be able to catch up.
        let mut job =
            schedule.job(if pause == Millis(0) { COPIES_TIME } else { COPIES_TIME.min(Millis(pause.0 / 2)) });
        // The job may be made later in this step, or when other nodes answer, so its fan-out is charged in advance.
        local
            .store
            .agenda
            .effort
            .add_jobs(local.store.queues.policies.binding_bytes(job.queue) / Binding::bytes_for(b""));
        let date = timing.text_of(time);
        // If there are too many attributes, those of the schedule count more.
        set_attribute(&mut job.extras, b"schedule", name);
        set_attribute(&mut job.extras, b"due", date.as_bytes());
        let unique = schedule.unique().unwrap_or_else(|| Unique {
            key: [name, b" ", date.as_bytes()].concat().into(),
            window: Some(Millis(2 * pause.0 + REMEMBERED.0)),
            is_cause: true,
            ..Unique::default()
        });
        let once_added = Some(OnceAdded::ScheduleRan { schedule: name.into(), time });
        searches.add_unique(
            local,
            replicator,
            None,
            AddUnique { job, unique: Unique { once_added, ..unique } },
            out,
        );
    }

    /// The node that added a job for a schedule may have stopped before it told the others. If the schedule has a `DEDUP` key,
    /// nothing else says that the time has had its job once that is over.
    pub(crate) fn job_taken_over(&mut self, local: &mut Local, id: JobId, out: &mut Effects) {
        if let Some((name, time)) = self.open_time_of(&local.store, &id) {
            self.schedule_ran(local, &name, time, Some(id), out);
        }
    }

    /// The schedule that this job is from, and its time, if that is not known to have a job.
    fn open_time_of(&self, store: &Store, id: &JobId) -> Option<(Vec<u8>, UnixMillis)> {
        let job = &store.jobs[store.jobs.find(id)?];
        let extras = store.jobs.extras(job);
        let attribute =
            |name: &[u8]| Some(Pairs::new(extras.get(ATTRIBUTES)?).find(|pair| pair.0 == name)?.1);
        let (name, date) = (attribute(b"schedule")?, attribute(b"due")?);
        let plan = self.plans.get(name)?;
        let due = plan.due.filter(|due| *due <= store.now)?;
        let times = [due, plan.timing.last_until(due, job.ctime.millis().max(due))];
        let time = times.into_iter().find(|time| plan.timing.text_of(*time).as_bytes() == date)?;
        // Any producer can set attributes. One that can take the key in this queue holds up the schedule anyway.
        let schedule = known_schedule(store, name)?.schedule;
        let has_key = extras.get(KEY)?.get(size_of::<KeyMark>()..) == Some(&schedule.unique()?.key[..]);
        (has_key && store.queues.name_of(job) == Some(schedule.queue())).then(|| (name.to_vec(), time))
    }

    /// A time of a schedule has its job, or was skipped: all nodes hear of it.
    pub(crate) fn schedule_ran(
        &mut self,
        local: &mut Local,
        name: &[u8],
        time: UnixMillis,
        job: Option<JobId>,
        out: &mut Effects,
    ) {
        let Some(known) = known_schedule(&local.store, name) else { return };
        if known.done_until >= time {
            return self.schedule_changed(&mut local.store, name);
        }
        self.added += u64::from(job.is_some());
        let last = job.map(|job| (time, job)).or(known.last);
        let last = last.map_or_else(String::new, |(time, job)| format!(" {} {job}", time.0));
        let run = format!("{}{last}", time.0);
        let [_, _, field] = SCHEDULE_FIELDS;
        let mut values = vec![(field.into(), Some(run.into_bytes().into()))];
        values.extend(end_of_refusal(&local.store, name));
        self.update_schedule(local, name, values, out);
        // Once a job with the schedule's own key is over, only this record keeps a restart from adding it again.
        if known.schedule.unique().is_some() {
            let now = local.store.now;
            local.policies.store_by(&mut local.store, now);
        }
        if let Some(plan) = self.plans.get_mut(name) {
            plan.is_catching_up = plan.due.is_some_and(|due| due <= local.store.now);
        }
    }

    /// Sets or deletes fields of a schedule in the whole cluster, and plans its next run.
    fn update_schedule(
        &mut self,
        local: &mut Local,
        name: &[u8],
        values: Vec<FieldValue>,
        out: &mut Effects,
    ) {
        publish::change_schedule(local, name, values, out);
        self.schedule_changed(&mut local.store, name);
    }

    /// How often the job of a schedule was refused on this node since its start.
    pub(crate) fn refused_scheduled_jobs(&self) -> u64 {
        self.refused
    }

    /// The job of a schedule was refused. It is tried again until it is added.
    pub(crate) fn schedule_failed(
        &mut self,
        local: &mut Local,
        name: &[u8],
        why: Refusal,
        out: &mut Effects,
    ) {
        self.refused += 1;
        if self.plans.get_mut(name).is_some_and(|plan| plan.refusal.replace(why) != Some(why)) {
            tracing::warn!(schedule = %name.escape_ascii(), reason = why.reason(), "the job of a schedule was refused");
        }
        // Only the first node to be refused tells the others, so that different reasons do not take turns.
        if let Some(due) = self.plans.get(name).and_then(|plan| plan.due)
            && known_schedule(&local.store, name)
                .is_some_and(|known| told_refusal(&local.store, name, &known).is_none())
        {
            let value = format!("{} {}", due.0, why.reason()).into_bytes();
            publish::change_schedule(local, name, vec![(REFUSED_FIELD.into(), Some(value.into()))], out);
        }
    }
}

/// Why some node could not add the job that is due.
fn told_refusal<'a>(store: &'a Store, name: &[u8], known: &Known) -> Option<&'a str> {
    let (value, _) = store.queues.policies.schedule(name, REFUSED_FIELD)?;
    let (due, reason) = std::str::from_utf8(value).ok()?.split_once(' ')?;
    (UnixMillis(due.parse().ok()?) > known.settled && !known.is_paused).then_some(reason)
}

/// The deletion of a schedule's refusal, if it has one.
fn end_of_refusal(store: &Store, name: &[u8]) -> Option<FieldValue> {
    store.queues.policies.schedule(name, REFUSED_FIELD).map(|_| (REFUSED_FIELD.into(), None))
}

fn known_schedule(store: &Store, name: &[u8]) -> Option<Known> {
    let [says, state, run] = SCHEDULE_FIELDS.map(|field| store.queues.policies.schedule(name, field));
    let (says, set_at) = says?;
    // The time until which all is done; then the last one that had a job, and the job.
    let mut words = run.and_then(|(run, _)| std::str::from_utf8(run).ok()).unwrap_or_default().split(' ');
    let mut time = || words.next().and_then(|word| word.parse().ok()).map(UnixMillis);
    let (done_until, last) = (time().unwrap_or(UnixMillis(0)), time());
    let job = words.next().and_then(|id| JobId::parse(id.as_bytes()).ok());
    let state_since = state.map_or(UnixMillis(0), |(_, since)| since);
    Some(Known {
        schedule: Schedule::read(says)?,
        is_paused: state.is_some_and(|(state, _)| state == b"paused"),
        settled: set_at.max(state_since).max(done_until),
        done_until,
        last: last.zip(job),
    })
}

/// How long this node leaves a time to others: those that come before it in the order of the schedule's name.
fn patience_with(local: &Local, name: &[u8]) -> Millis {
    let able = local.nodes.reachable().intersection(local.nodes.holders_of_keys());
    let order =
        local.nodes.homes_of(PlaceName::of_schedule(name), able.union(NodeSet::only(NodeIndex::MYSELF)));
    let place = order.iter().position(|node| *node == NodeIndex::MYSELF).unwrap_or(0);
    // The others leave a leaving node out of the order.
    let before = if local.nodes.is_leaving() { order.len() - 1 } else { place };
    let is_refused = before > 0
        && local.store.queues.policies.schedule(name, REFUSED_FIELD).is_some()
        && known_schedule(&local.store, name)
            .is_some_and(|known| told_refusal(&local.store, name, &known).is_some());
    let each = 2 * local.rt.settings.node_timeout.0;
    Millis(before as u64 * if is_refused { each.min(AFTER_REFUSAL.0) } else { each })
}

/// The queue of the schedule with this name.
pub(crate) fn target_queue(store: &Store, name: &[u8]) -> Option<Vec<u8>> {
    known_schedule(store, name).map(|known| known.schedule.queue().to_vec())
}
