//! Progress: a worker that asks, and a job that it may take, do not coexist for long (docs/guarantees.md, "Progress").

use super::super::disruption::{Disruption, Kind};
use super::super::history::{Call, Sample, ms};
use super::super::scenario::Nodes;
use super::super::{MS, SECOND};
use super::{Model, Tracked, names};

/// How long an idle worker may wait in a healthy cluster.
const IDLE_BOUND: u64 = 2 * SECOND;
/// How long a busy worker may pass a job over.
const BUSY_BOUND: u64 = 6 * SECOND;
/// A worker is busy while no more time lies between its fetches.
const BUSY_GAP: u64 = 400 * MS;

impl<'a> Model<'a> {
    pub(super) fn check_progress(&self) {
        let fetches: Vec<&Call> = self.effective("GETJOB").filter(|call| call.succeeded()).collect();
        for job in self.jobs.iter().filter(|job| !job.has_twin && job.group.is_none()) {
            let wants = |call: &&Call| {
                call.option("PATTERN").map_or(call.has(&job.queue), |pattern| names(pattern, &job.queue))
            };
            let fetches: Vec<&Call> = fetches.iter().copied().filter(wants).collect();
            for waits in self.waiting_times(job) {
                fetches.iter().for_each(|call| self.check_idle_worker(job, waits, call));
                self.check_busy_workers(job, waits, &fetches);
            }
        }
    }

    /// From when to when the job waited for a worker, whether or not its node lasted.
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
        let is_queued = |sample: &&Sample| sample.queued & !outdated(sample.at) != 0;
        for from in job.samples.iter().filter(is_queued).map(|sample| sample.at) {
            if times.last().is_some_and(|(_, to)| from <= *to) {
                continue;
            }
            let delivered = job.deliveries.iter().map(|delivery| delivery.at).filter(|at| *at >= from);
            let commands = job
                .effective(&["WORKING", "NACK", "DEQUEUE", "DELJOB"])
                .filter(|call| self.settled(call) >= from);
            let ends = [job.gone(), job.expires, self.history.end];
            times.push((
                from,
                delivered.chain(commands.map(|call| call.sent.max(from))).chain(ends).min().unwrap_or(from),
            ));
        }
        times
    }

    /// Whether nothing but routing can keep the job from a worker.
    fn is_available(&self, job: &Tracked<'a>, from: u64, to: u64) -> bool {
        let policy = |field| self.policies.values(&job.queue, field, from, to);
        !policy("rate").may_be_on()
            && !policy("in-flight").may_be_on()
            && !policy("pause").may_be(&["in", "out", "all"])
            && self.end_of(job, to).is_none()
            && self
                .members(job.family)
                .all(|next| next.index == job.index || !(job.born() + 1..=to).contains(&next.born()))
    }

    /// How much longer a disruption lets a job wait that these nodes hold. `None` if it may last as long as the disruption.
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

    fn check_idle_worker(&self, job: &Tracked<'a>, waits: (u64, u64), call: &Call) {
        let answered = call.result.as_ref().map_or(call.sent, |(at, _)| *at);
        let (from, to) = (waits.0.max(call.sent), waits.1.min(answered));
        if to <= from + IDLE_BOUND {
            return;
        }
        // The guarantee is for one disruption at a time, of a node other than the worker's.
        let bound = match self
            .timeline
            .during(job.born(), to)
            .filter(|entry| entry.overlaps(waits.0, to))
            .collect::<Vec<_>>()[..]
        {
            [] => Some(IDLE_BOUND),
            [entry] if !entry.affects(1 << call.node) && job.retry > 0 => {
                let failover = self.failover_time(entry, job.at(entry.from.max(waits.0)).held);
                failover.map(|time| IDLE_BOUND + (entry.from + time).saturating_sub(from).min(time))
            }
            _ => None,
        };
        if bound.is_some_and(|bound| to > from + bound) && self.is_available(job, waits.0, to) {
            let text = format!(
                "{} waited in {} from {} on, and so did a worker at n{}",
                job.id,
                job.queue,
                ms(from),
                call.node
            );
            self.report("worker-stays-idle", to, &job.body, text);
        }
    }

    /// Workers for which the job's queue comes first keep fetching, and get only jobs that should come after it.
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
                && self.is_available(job, from, last)
            {
                let text =
                    format!("workers have passed over {} in {} since {}", job.id, job.queue, ms(since));
                return self.report("job-starves", last, &job.body, text);
            }
        }
    }
}
