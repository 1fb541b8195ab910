//! Checks progress: a waiting worker and a job that it may take do not coexist for long (docs/guarantees.md,
//! "Progress").
//!
//! The *census* records which nodes stored and queued each job. The *timeline* lists the *disruptions* (faults and
//! routine operations), and a period without any is *quiet*. A job's *owner* is the node that is responsible for
//! queueing it. `waits` is the start and end of a period in which a job waited. Quotations are from the manual in
//! `docs/`.

use super::super::disruption::{Disruption, Kind};
use super::super::history::{Call, Sample, ms, rate_interval};
use super::super::scenario::Nodes;
use super::super::{MS, SECOND};
use super::{Model, Tracked, names};

/// How long an idle worker may wait in a healthy cluster.
const IDLE_BOUND: u64 = 2 * SECOND;
/// How long a busy worker may pass a job over.
const BUSY_BOUND: u64 = 6 * SECOND;
/// How long a node in a crash loop must stay up (ten seconds), the others take to learn of that (one), and the
/// coordinator then waits (two), until the node's share of each limit is used again.
const PROBATION: u64 = 13 * SECOND;
/// A worker counts as busy while its fetches are at most this far apart.
const BUSY_GAP: u64 = 400 * MS;

/// A time during which some GETJOB was always waiting at one node.
#[derive(Clone, Copy, Debug)]
struct IdleWorker {
    node: usize,
    from: u64,
    to: u64,
}

/// Joins the fetches that overlap at one node, so that workers with short timeouts count too.
fn idle_workers(fetches: &[&Call]) -> Vec<IdleWorker> {
    let mut workers: Vec<IdleWorker> = Vec::new();
    for call in fetches {
        let (node, from, to) = (call.node, call.sent, call.result.as_ref().map_or(call.sent, |(at, _)| *at));
        // A worker that got a job was not idle before another one came.
        let got_nothing = call.reply().is_some_and(|reply| reply.items().is_empty());
        match workers
            .iter_mut()
            .rfind(|worker| worker.node == node && (worker.from..worker.to).contains(&from))
        {
            Some(worker) if got_nothing => worker.to = worker.to.max(to),
            _ => workers.push(IdleWorker { node, from, to }),
        }
    }
    workers.retain(|worker| worker.to > worker.from + IDLE_BOUND);
    workers
}

/// Returns the periods in which the census shows the job in some node's queue without a delivery.
fn queued_times(job: &Tracked<'_>, end: u64) -> Vec<(u64, u64)> {
    let mut times: Vec<(u64, u64)> = Vec::new();
    for (index, &Sample { at: from, queued, .. }) in job.samples.iter().enumerate() {
        if queued != 0 && times.last().is_none_or(|(_, to)| from >= *to) {
            let unqueued =
                job.samples[index..].iter().filter(|sample| sample.queued == 0).map(|sample| sample.at);
            let delivered = job.deliveries.iter().map(|delivery| delivery.at).filter(|at| *at > from);
            times.push((from, unqueued.chain(delivered).fold(end, u64::min)));
        }
    }
    times
}

impl<'a> Model<'a> {
    pub(super) fn check_progress(&self) {
        let fetches: Vec<&Call> = self.effective("GETJOB").filter(|call| call.succeeded()).collect();
        for job in self.jobs.iter().filter(|job| !job.has_twin) {
            let wants = |call: &&Call| {
                call.option("PATTERN").map_or(call.has(&job.queue), |pattern| names(pattern, &job.queue))
            };
            let fetches: Vec<&Call> = fetches.iter().copied().filter(wants).collect();
            self.check_reachable_job(job, &fetches);
            let workers = idle_workers(&fetches);
            for waits in queued_times(job, self.history.end) {
                workers.iter().for_each(|worker| self.check_idle_worker(job, waits, worker));
            }
            for waits in self.waiting_times(job) {
                for worker in &workers {
                    self.check_forgotten_job(job, waits, worker);
                    self.check_failover(job, waits, worker);
                }
                if job.group.is_none() {
                    self.check_busy_workers(job, waits, &fetches);
                }
            }
        }
    }

    /// Returns the periods in which the job waited for a worker, whether or not its node stayed up.
    fn waiting_times(&self, job: &Tracked<'a>) -> Vec<(u64, u64)> {
        let mut times: Vec<(u64, u64)> = Vec::new();
        // The census shows a stopped node as it was when it stopped, and a frozen one with jobs that others have delivered since.
        let outdated = |at| {
            let frozen = self.timeline.during(at, at).filter(|entry| entry.kind == Kind::Stall);
            let has_missed = |entry: &&Disruption| {
                job.deliveries.iter().any(|delivery| (entry.from..=at).contains(&delivery.at))
            };
            frozen.filter(has_missed).fold(self.timeline.stopped(at), |nodes, entry| nodes | 1 << entry.node)
        };
        // A command runs at the owner, so it cannot take the job out of its queue after it has been answered.
        let has_run = |call: &Call, by: u64| {
            call.result.as_ref().is_some_and(|(at, _)| *at <= by) && self.timeline.is_quiet(call.sent, by)
        };
        let is_queued = |sample: &&Sample| sample.queued & !outdated(sample.at) != 0;
        for from in job.samples.iter().filter(is_queued).map(|sample| sample.at) {
            if times.last().is_some_and(|(_, to)| from <= *to) {
                continue;
            }
            let delivered = job.deliveries.iter().map(|delivery| delivery.at).filter(|at| *at >= from);
            let commands = job
                .effective(&["WORKING", "NACK", "DEQUEUE", "DELJOB"])
                .filter(|call| self.settled(call) >= from && !has_run(call, from));
            let ends = [job.gone(), job.expires, self.history.end];
            times.push((
                from,
                delivered.chain(commands.map(|call| call.sent.max(from))).chain(ends).min().unwrap_or(from),
            ));
        }
        times
    }

    /// Whether the job, which began to wait at `since`, was still to be delivered at `to`.
    fn is_pending(&self, job: &Tracked<'a>, since: u64, to: u64) -> bool {
        let policy = self.policies.values(&job.queue, "pause", since, to);
        // A job whose owner changes while its queue's input is paused is suspended.
        let may_be_suspended =
            policy.may_be(&["in", "all"]) && job.between(since, to - 1).any(|sample| sample.queued == 0);
        !may_be_suspended
            && self.end_of(job, to).is_none()
            && self.members(job.family).all(|next| {
                // Its successor replaces it. The jobs of other bound queues do not.
                next.index == job.index
                    || !(job.born() + 1..=to).contains(&next.born())
                    || next.origins.iter().all(|entry| entry.source != Some(job.index))
            })
    }

    /// Whether no pause, limit or group can have kept the job from a worker that waited all this time.
    fn is_available(&self, job: &Tracked<'a>, from: u64, to: u64) -> bool {
        let policy = |field| self.policies.values(&job.queue, field, from, to);
        if policy("pause").may_be(&["out", "all"]) {
            return false;
        }
        if !policy("rate").may_be_on() && !policy("in-flight").may_be_on() && job.group.is_none() {
            return true;
        }
        // A limit or a group explains the wait if another job of the queue was delivered, or blocks this one.
        let others = || {
            self.jobs
                .iter()
                .filter(|other| other.queue == job.queue && other.gone() >= from && other.born() <= to)
        };
        // A job that was queued all the time can neither be in flight nor block its group.
        let is_waiting = |other: &&Tracked<'a>| other.between(from, to - 1).all(|sample| sample.queued != 0);
        let has_turn =
            |other: &Tracked<'a>| other.deliveries.iter().any(|delivery| (from..to).contains(&delivery.at));
        let may_be_in_flight = others().filter(|other| !is_waiting(other)).count();
        let interval = policy("rate").set().filter_map(rate_interval).max().unwrap_or(0);
        // The share of a node in a crash loop "goes unused". The other nodes are a majority.
        let usable =
            |limit: usize| if self.may_be_in_crash_loop(from, to) { limit.div_ceil(2) } else { limit };
        !others().any(has_turn)
            && to > from + IDLE_BOUND + interval
            && policy("in-flight").lowest().is_none_or(|limit| may_be_in_flight < usable(limit))
            && (job.group.is_none()
                || others().filter(|other| other.group == job.group).all(|other| is_waiting(&other)))
            && !self.may_wait_for_topic(job, to)
    }

    /// Whether a node that had restarted and then crashed may still have been on probation until shortly before `to`.
    fn may_be_in_crash_loop(&self, from: u64, to: u64) -> bool {
        let entries = &self.timeline.entries;
        entries.iter().filter(|crash| crash.kind.is_crash() && crash.from <= from).any(|crash| {
            let has_restarted =
                |earlier: &Disruption| earlier.from < crash.from && earlier.affects(crash.nodes);
            to <= crash.until.saturating_add(PROBATION + IDLE_BOUND) && entries.iter().any(has_restarted)
        })
    }

    /// Whether a job in a topic may have been ahead of this one in its group until about `to`. A delayed or prepared job reserves its
    /// position in each bound queue until it fans out.
    fn may_wait_for_topic(&self, job: &Tracked<'a>, to: u64) -> bool {
        let is_bound = |other: &Tracked<'a>| {
            let family = self.family(other);
            let routes = self.policies.routes(&other.queue, &family.attributes, family.sent, other.born());
            routes.may.contains(job.queue.as_str())
        };
        job.group.is_some()
            && self.jobs.iter().any(|other| {
                (other.group == job.group && other.queue != job.queue)
                    && other.born() <= job.born()
                    && other.gone().saturating_add(IDLE_BOUND) >= to
                    && is_bound(other)
            })
    }

    /// Returns the extra wait that a disruption may cause for a job with these holders. `None` if the job may wait for
    /// the whole disruption.
    fn failover_time(&self, entry: &Disruption, holders: Nodes) -> Option<u64> {
        let has_replica = holders & !entry.nodes != 0;
        match entry.kind {
            Kind::Join | Kind::Drain | Kind::Leave | Kind::Remove if has_replica => Some(SECOND),
            Kind::Restart if has_replica => Some(SECOND),
            Kind::Crash | Kind::DiskLoss if has_replica => Some(3 * SECOND),
            Kind::PowerLoss | Kind::NodeLoss | Kind::Stall if has_replica => {
                Some(self.timeline.node_timeout + 2 * SECOND)
            }
            _ => None,
        }
    }

    /// Checks that an idle worker gets a queued job promptly once the cluster has healed, whatever faults came before.
    fn check_idle_worker(&self, job: &Tracked<'a>, waits: (u64, u64), worker: &IdleWorker) {
        for (from, to) in self.timeline.quiet_periods(waits.0.max(worker.from), waits.1.min(worker.to)) {
            if to > from + IDLE_BOUND && self.is_available(job, from, to) {
                self.report_idle_worker(job, worker, from, to);
            }
        }
    }

    /// Like `check_idle_worker`, for a job that has left its queue without a delivery or a command, as in a transfer or
    /// a crash.
    fn check_forgotten_job(&self, job: &Tracked<'a>, waits: (u64, u64), worker: &IdleWorker) {
        // "The job has one replica, so any fault can lose it", also while its replica is on the way to another node.
        let may_be_lost = job.retry == 0 && !self.timeline.is_quiet(waits.0, waits.1);
        if may_be_lost || waits.1.min(worker.to) <= waits.0.max(worker.from) + IDLE_BOUND {
            return;
        }
        // "An owner whose worker has the job keeps it" against a node that has queued it during that lease.
        let earlier = (0..job.deliveries.len()).filter(|number| job.deliveries[*number].at < waits.0);
        let since = earlier.map(|number| self.latest_return(job, number)).fold(waits.0, u64::max);
        if self.is_pending(job, waits.0, waits.1.min(worker.to)) {
            self.check_idle_worker(job, (since, waits.1), worker);
        }
    }

    /// Checks that while one other node is disrupted, its jobs reach an idle worker within the time of a takeover.
    fn check_failover(&self, job: &Tracked<'a>, waits: (u64, u64), worker: &IdleWorker) {
        let (from, to) = (waits.0.max(worker.from), waits.1.min(worker.to));
        if to <= from + IDLE_BOUND || job.retry == 0 || job.group.is_some() {
            return;
        }
        // The bound holds only if there was exactly one disruption.
        let [entry] = self.timeline.during(waits.0, to).collect::<Vec<_>>()[..] else { return };
        let Some(failover) = self.failover_time(entry, job.at(entry.from.max(waits.0)).held) else { return };
        // Add the part of the failover time that remains at `from`.
        let bound = IDLE_BOUND + (entry.from + failover).saturating_sub(from).min(failover);
        if to > from + bound
            && !entry.affects(1 << worker.node)
            && self.is_unlimited(job, waits.0, to)
            && self.is_pending(job, waits.0, to)
        {
            self.report_idle_worker(job, worker, from, to);
        }
    }

    /// Whether the job's queue has neither a limit nor a pause.
    pub(super) fn is_unlimited(&self, job: &Tracked<'a>, from: u64, to: u64) -> bool {
        let policy = |field| self.policies.values(&job.queue, field, from, to);
        !policy("rate").may_be_on()
            && !policy("in-flight").may_be_on()
            && !policy("pause").may_be(&["in", "out", "all"])
    }

    fn report_idle_worker(&self, job: &Tracked<'a>, worker: &IdleWorker, from: u64, to: u64) {
        let (id, queue, node) = (&job.id, &job.queue, worker.node);
        let text = format!("{id} waited in {queue} from {} on, and so did a worker at n{node}", ms(from));
        self.report("worker-stays-idle", to, &job.body, text);
    }

    /// Checks for starvation: workers that list the job's queue first keep fetching, but get only jobs that should come
    /// after it.
    fn check_busy_workers(&self, job: &Tracked<'a>, (from, to): (u64, u64), fetches: &[&Call]) {
        let comes_later = |id: &str| {
            self.jobs
                .iter()
                .filter(|other| other.id == id)
                .all(|other| other.born() > from && other.priority <= job.priority)
        };
        let is_passing_over = |call: &Call| {
            let rows = call.reply().map_or(&[][..], |reply| reply.items());
            (call.has("PATTERN") || call.option("FROM") == Some(&job.queue))
                && !rows.is_empty()
                && rows
                    .iter()
                    .all(|row| row.text_at(0) != Some(&job.queue) || row.text_at(1).is_some_and(comes_later))
        };
        // `since` is the start of the current series of fetches that pass the job over, and `last` is the latest
        // fetch.
        let (mut since, mut last) = (0, 0);
        for call in fetches.iter().filter(|call| (from..to).contains(&call.sent)) {
            if call.sent > last + BUSY_GAP || !is_passing_over(call) {
                since = call.sent;
            }
            last = call.sent;
            let policy = |field| self.policies.values(&job.queue, field, from, last);
            if last > since + BUSY_BOUND
                && self.timeline.is_quiet(from, last)
                && !policy("order").may_be(&["lifo"])
                && self.is_unlimited(job, from, last)
                && self.is_pending(job, from, last)
            {
                let text =
                    format!("workers have passed over {} in {} since {}", job.id, job.queue, ms(since));
                return self.report("job-starves", last, &job.body, text);
            }
        }
    }
}
