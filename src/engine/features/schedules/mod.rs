//! Schedules (CRON): jobs that are added at set times. Each tick (scheduled time) gets one job in the whole cluster.
//!
//! A schedule is three values in the replicated policy map: its definition, whether it is paused, and its last run.
//! Every node can therefore compute the next tick. The schedule's name determines an order of the nodes. The first node
//! adds the job and notifies the others, which step in only if no notification arrives.
//!
//! The job's deduplication key is derived from the schedule and the tick, so a node whose clock is late finds the job
//! that another node has added. During a network partition, each side adds its own job.
//!
//! Ticks are times of the wall clock, and timers those of the engine (`store/calendar.rs`).

pub(crate) mod commands;
pub(crate) mod declared;
pub(crate) mod health;
mod pile;

use std::collections::{BTreeMap, BTreeSet};

use crate::engine::admission::unique::KeyLookups;
use crate::engine::api::policy::binding::Binding;
use crate::engine::api::schedule::definition::{Missed, Schedule};
use crate::engine::api::schedule::timing::Timing;
use crate::engine::api::{AddUnique, Effects, OnceAdded, Refusal, Unique};
use crate::engine::cluster::placement::RendezvousKey;
use crate::engine::features::qconf::publish;
use crate::engine::local::Local;
use crate::engine::local::policies::FieldValue;
use crate::engine::replication::Replicator;
use crate::engine::store::Store;
use crate::engine::store::policy::map::{MAX_CLOCK_SKEW, SCHEDULE_FIELDS};
use crate::types::extras::{ATTRIBUTES, KEY, Pairs, set_attribute};
use crate::types::{HybridClock, JobId, KeyMark, Millis, NodeIndex, NodeSet, UnixMillis};

/// The policy field that publishes a refusal: the tick that has no job, and the reason. It is separate from the last
/// run, because a partitioned node would otherwise overwrite that with an older value.
const REFUSED_FIELD: &[u8] = b"cron-refused";

/// How long a scheduled job waits for its replicas. After that it is added anyway, and repair creates them later.
pub(super) const COPIES_TIME: Millis = Millis(5000);
/// How often a node rechecks a due tick that has no job yet.
const LOOK_AGAIN: Millis = Millis(500);
/// The recheck interval while the node is joining. Other nodes may have added the job while it was down.
const JOINING_LOOK_AGAIN: Millis = Millis(20);
/// How long a node waits for each node ahead of it in the order, once some node's job for the tick was refused.
const AFTER_REFUSAL: Millis = Millis(1000);
/// A tick counts as missed only when it is later than this.
const IN_TIME: Millis = Millis(60_000);
/// How long a tick's deduplication key lasts beyond the next two ticks. This exceeds the time that nodes need to learn
/// of the job.
const REMEMBERED: Millis = Millis(600_000);

/// This node's timer state for one schedule.
#[derive(Debug)]
struct Plan {
    timing: Timing,
    /// What to do about ticks that have passed without a job.
    missed: Missed,
    /// The first tick that has no job yet.
    due: Option<UnixMillis>,
    /// When this node noticed that the tick was due.
    noticed: Option<UnixMillis>,
    next_check: UnixMillis,
    /// Whether this tick was already due when this node finished the previous one. It then does not wait for other
    /// nodes.
    is_catching_up: bool,
    /// Why the job for this tick was last refused.
    refusal: Option<Refusal>,
}

/// The schedules that are not paused.
#[derive(Debug, Default)]
pub(crate) struct Schedules {
    plans: BTreeMap<Box<[u8]>, Plan>,
    /// The names of the schedules, ordered by their `next_check`.
    times: BTreeSet<(UnixMillis, Box<[u8]>)>,
    /// How many jobs this node added for schedules since its start.
    added: u64,
    /// How often a scheduled job was refused on this node.
    refused: u64,
}

impl Schedules {
    /// Returns when the next schedule must be checked.
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.times.first().map(|(at, _)| *at)
    }

    fn set_next_check(&mut self, name: &[u8], at: UnixMillis) {
        let Some(plan) = self.plans.get_mut(name) else { return };
        let old = std::mem::replace(&mut plan.next_check, at);
        self.times.remove(&(old, name.into()));
        if !at.is_never() {
            self.times.insert((at, name.into()));
        }
    }
}

/// A schedule's state, decoded from the policy map.
struct Known {
    schedule: Schedule,
    is_paused: bool,
    /// Ticks up to this time need no job: the schedule did not exist, was paused, or has already run.
    settled: UnixMillis,
    /// Ticks up to this time got their job or were skipped.
    done_until: UnixMillis,
    /// The last tick that got a job, and that job's ID.
    last: Option<(UnixMillis, JobId)>,
}

impl Schedules {
    /// Returns the number of schedules that are not paused.
    pub(crate) fn active_schedules(&self) -> usize {
        self.plans.len()
    }

    /// How many jobs this node has added for schedules since its start.
    pub(crate) fn scheduled_jobs(&self) -> u64 {
        self.added
    }

    /// Recomputes a schedule's plan after it has changed on this or another node.
    pub(crate) fn schedule_changed(&mut self, store: &mut Store, name: &[u8]) {
        self.set_next_check(name, UnixMillis::NEVER);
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
            next_check: UnixMillis::NEVER,
            is_catching_up: false,
            refusal: None,
        };
        self.plans.insert(name.into(), plan);
        if let Some(due) = due {
            self.plan_schedule(store, name, store.engine_time(due));
        }
    }

    /// Rebuilds the plans of all schedules from the policy map.
    pub(crate) fn load_schedules(&mut self, store: &mut Store) {
        *self = Schedules { added: self.added, refused: self.refused, ..Schedules::default() };
        for name in store.queues.policies.schedules() {
            self.schedule_changed(store, &name);
        }
    }

    /// Sets when a schedule is checked next, and wakes the engine then.
    fn plan_schedule(&mut self, store: &mut Store, name: &[u8], at: UnixMillis) {
        self.set_next_check(name, at);
        store.agenda.work_by(at);
    }

    /// Processes the schedules that are due, within the budget of one step.
    pub(crate) fn run_schedules(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        searches: &mut KeyLookups,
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
                    self.process_tick(local, replicator, searches, &name, out);
                }
                _ => return,
            }
        }
    }

    /// Handles a schedule whose check is due: waits for the nodes ahead of this one, skips missed ticks, or adds a
    /// job.
    fn process_tick(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        searches: &mut KeyLookups,
        name: &[u8],
        out: &mut Effects,
    ) {
        let delay = takeover_delay(local, name);
        let (now, timeout) = (local.store.now, local.rt.settings.node_timeout);
        let (wall_now, store) = (local.store.wall_now(), &local.store);
        let plan = self.plans.get_mut(name).expect("only schedules with a plan have a time");
        let Some(due) = plan.due else { return self.set_next_check(name, UnixMillis::NEVER) };
        let noticed = *plan.noticed.get_or_insert(now);
        // A node that was down or partitioned first waits to learn what the others did meanwhile. Nodes that are
        // answering have already sent that at the start barrier.
        let is_unheard = |node| {
            !local.nodes.current_members().contains(node) || !local.nodes.reliable_owners().contains(node)
        };
        let was_away =
            noticed.since(store.engine_time(due)) > timeout && local.nodes.members().iter().any(is_unheard);
        let acts_at = noticed + if was_away { delay.max(timeout) } else { delay };
        if local.rt.is_joining {
            return self.plan_schedule(&mut local.store, name, now + JOINING_LOOK_AGAIN);
        }
        if acts_at > now && !plan.is_catching_up {
            return self.plan_schedule(&mut local.store, name, acts_at.min(now + LOOK_AGAIN));
        }
        // The first node keeps trying. Any other would only begin a second pile.
        if delay > Millis(0) && is_piling_up(store, name) {
            plan.noticed = None;
            return self.plan_schedule(&mut local.store, name, now + COPIES_TIME);
        }
        // `due` is the first tick without a job, and `last` is the latest tick that has passed.
        let last = plan.timing.last_until(due, wall_now);
        let is_missed = |time| wall_now.since(time) > IN_TIME.max(Millis(4 * timeout.0));
        if plan.missed == Missed::Skip && is_missed(last) {
            return self.schedule_ran(local, name, last, None, out);
        }
        let time = if plan.missed == Missed::All || !is_missed(due) { due } else { last };
        // Check again later in case the job is refused. If it is added, `schedule_ran` replaces this plan.
        self.plan_schedule(&mut local.store, name, now + COPIES_TIME + LOOK_AGAIN);
        self.add_for_schedule(local, replicator, searches, name, time, out);
    }

    /// Adds the job for one tick of a schedule, unless it already exists.
    fn add_for_schedule(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        searches: &mut KeyLookups,
        name: &[u8],
        time: UnixMillis,
        out: &mut Effects,
    ) {
        let Some(Known { schedule, .. }) = known_schedule(&local.store, name) else { return };
        if pile::is_full(&local.store, name, &schedule) {
            return self.schedule_failed(local, name, Refusal::TicksPileUp, out);
        }
        let Some(Plan { timing, .. }) = self.plans.get(name) else { return };
        let interval = timing.after(time).map_or(Millis(0), |next| next.since(time));
        // Wait at most half the interval for replicas. The next tick waits for this one, and a schedule that has fallen
        // behind must be able to catch up.
        let mut job = schedule.job(if interval == Millis(0) {
            COPIES_TIME
        } else {
            COPIES_TIME.min(Millis(interval.0 / 2))
        });
        // Charge the fan-out in advance, because the job may be created later in this step, or when other nodes answer.
        local
            .store
            .agenda
            .effort
            .add_jobs(local.store.queues.policies.binding_bytes(job.queue) / Binding::bytes_for(b""));
        let date = timing.text_of(time);
        // If the job has too many attributes, those that the schedule defines take priority over these two.
        set_attribute(&mut job.extras, b"schedule", name);
        set_attribute(&mut job.extras, b"due", date.as_bytes());
        let unique = schedule.unique().unwrap_or_else(|| Unique {
            key: [name, b" ", date.as_bytes()].concat().into(),
            window: Some(Millis(2 * interval.0 + REMEMBERED.0)),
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

    /// Records the run of a scheduled job that this node has taken over. The node that added it may have stopped before
    /// notifying the others. If the schedule has a `DEDUP` key, nothing else shows that the tick ran once the job has
    /// ended.
    pub(crate) fn job_taken_over(&mut self, local: &mut Local, id: JobId, out: &mut Effects) {
        if let Some((name, time)) = self.open_time_of(&local.store, &id) {
            self.schedule_ran(local, &name, time, Some(id), out);
        }
    }

    /// Returns the schedule and the tick that this job belongs to, if that tick is not yet recorded as run.
    fn open_time_of(&self, store: &Store, id: &JobId) -> Option<(Vec<u8>, UnixMillis)> {
        let job = &store.jobs[store.jobs.find(id)?];
        let extras = store.jobs.extras(job);
        let attribute =
            |name: &[u8]| Some(Pairs::new(extras.get(ATTRIBUTES)?).find(|pair| pair.0 == name)?.1);
        let (name, date) = (attribute(b"schedule")?, attribute(b"due")?);
        let plan = self.plans.get(name)?;
        let due = plan.due.filter(|due| *due <= store.wall_now())?;
        let created = store.wall_now() - store.now.since(job.ctime.millis());
        let times = [due, plan.timing.last_until(due, created.max(due))];
        let time = times.into_iter().find(|time| plan.timing.text_of(*time).as_bytes() == date)?;
        // Check the key and the queue too, because any producer can set the attributes. A producer that can use the key
        // in this queue can block the schedule anyway.
        let schedule = known_schedule(store, name)?.schedule;
        // The stored key begins with a `KeyMark`, which is skipped.
        let has_key = extras.get(KEY)?.get(size_of::<KeyMark>()..) == Some(&schedule.unique()?.key[..]);
        (has_key && store.queues.name_of(job) == Some(schedule.queue())).then(|| (name.to_vec(), time))
    }

    /// Records that a tick got its job or was skipped, and publishes this to all nodes.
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
        let [_, _, run_field] = SCHEDULE_FIELDS;
        let mut values = vec![(run_field.into(), Some(run.into_bytes().into()))];
        values.extend(end_of_refusal(&local.store, name));
        self.update_schedule(local, name, values, out);
        // Persist the run now. Once a job with the schedule's own key has ended, only this record keeps a restarted
        // node from adding it again.
        if known.schedule.unique().is_some() {
            let now = local.store.now;
            local.policies.save_by(&mut local.store, now);
        }
        if let Some(plan) = self.plans.get_mut(name) {
            plan.is_catching_up = plan.due.is_some_and(|due| due <= local.store.wall_now());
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

    /// Records that a scheduled job was refused. It is retried until it is added.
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
        // Only the first node to be refused publishes its reason, so that nodes do not keep overwriting each other's.
        // But a pile keeps the others from stepping in, so that reason gives way to any other.
        let is_outdated = why != Refusal::TicksPileUp && is_piling_up(&local.store, name);
        if let Some(due) = self.plans.get(name).and_then(|plan| plan.due)
            && known_schedule(&local.store, name)
                .is_some_and(|known| is_outdated || published_refusal(&local.store, name, &known).is_none())
        {
            let value = format!("{} {}", due.0, why.reason()).into_bytes();
            publish::change_schedule(local, name, vec![(REFUSED_FIELD.into(), Some(value.into()))], out);
        }
    }
}

/// Returns the published reason why some node could not add the due job.
fn published_refusal<'a>(store: &'a Store, name: &[u8], known: &Known) -> Option<&'a str> {
    let (value, _) = store.queues.policies.schedule(name, REFUSED_FIELD)?;
    let (due, reason) = std::str::from_utf8(value).ok()?.split_once(' ')?;
    (UnixMillis(due.parse().ok()?) > known.settled && !known.is_paused).then_some(reason)
}

/// Whether some node has refused the due job because too many of the earlier ones wait.
fn is_piling_up(store: &Store, name: &[u8]) -> bool {
    known_schedule(store, name)
        .is_some_and(|known| published_refusal(store, name, &known) == Some(Refusal::TicksPileUp.reason()))
}

/// Returns the change that deletes a schedule's published refusal, if it has one.
fn end_of_refusal(store: &Store, name: &[u8]) -> Option<FieldValue> {
    store.queues.policies.schedule(name, REFUSED_FIELD).map(|_| (REFUSED_FIELD.into(), None))
}

/// Decodes a schedule from the policy map. Returns `None` if it does not exist or cannot be read.
fn known_schedule(store: &Store, name: &[u8]) -> Option<Known> {
    let [definition, state, run] = SCHEDULE_FIELDS.map(|field| store.queues.policies.schedule(name, field));
    let ((definition, set_at), now) = (definition?, store.wall_now());
    // The value is `done_until`, followed by the last tick that got a job and that job's ID.
    let mut words = run.and_then(|(run, _)| std::str::from_utf8(run).ok()).unwrap_or_default().split(' ');
    let mut time = || words.next().and_then(|word| word.parse().ok()).map(UnixMillis);
    let (_, last) = (time(), time());
    let done_until = store.queues.policies.schedule_done_until(name, now);
    let job = words.next().and_then(|id| JobId::parse(id.as_bytes()).ok());
    let changed = set_at.max(state.map_or(HybridClock(0), |(_, since)| since));
    let mut changed_at = UnixMillis(changed.0 >> 16);
    let has_run_since = run.is_some_and(|(_, ran)| ran > changed);
    // Stamps never go back, so they stay in the future after any clock has been there.
    if changed_at > now + MAX_CLOCK_SKEW || (changed_at > now && has_run_since) {
        changed_at = if has_run_since { UnixMillis(0) } else { now };
    }
    let settled = match done_until {
        None if run.is_some() => changed_at.max(now),
        _ => changed_at.max(done_until.unwrap_or_default()),
    };
    Some(Known {
        schedule: Schedule::read(definition)?,
        is_paused: state.is_some_and(|(state, _)| state == b"paused"),
        settled,
        done_until: done_until.unwrap_or_default(),
        last: last.zip(job),
    })
}

/// Returns how long this node waits before it handles a tick itself. The wait grows with the number of nodes ahead of
/// it in the order for this schedule's name.
fn takeover_delay(local: &Local, name: &[u8]) -> Millis {
    let able = local.nodes.expected_targets().intersection(local.nodes.current_members());
    let order =
        local.nodes.ranked(RendezvousKey::of_schedule(name), able.union(NodeSet::only(NodeIndex::MYSELF)));
    let place = order.iter().position(|node| *node == NodeIndex::MYSELF).unwrap_or(0);
    // A leaving node goes last, because the other nodes omit it from the order.
    let before = if local.nodes.is_leaving() { order.len() - 1 } else { place };
    let is_refused = before > 0
        && local.store.queues.policies.schedule(name, REFUSED_FIELD).is_some()
        && known_schedule(&local.store, name)
            .is_some_and(|known| published_refusal(&local.store, name, &known).is_some());
    let each = 2 * local.rt.settings.node_timeout.0;
    Millis(before as u64 * if is_refused { each.min(AFTER_REFUSAL.0) } else { each })
}

/// The queue of the schedule with this name.
pub(crate) fn target_queue(store: &Store, name: &[u8]) -> Option<Vec<u8>> {
    known_schedule(store, name).map(|known| known.schedule.queue().to_vec())
}

/// Returns the definitions of all schedules.
pub(crate) fn definitions(store: &Store) -> impl Iterator<Item = Schedule> {
    let names = store.queues.policies.schedules();
    names.into_iter().filter_map(|name| known_schedule(store, &name)).map(|known| known.schedule)
}
