//! Says why a job waits, or the jobs of a queue. SHOW, QSTAT, the dashboard and the command line all show this answer.
//!
//! A job's owner knows what holds back that one job: its commit, its members, its due time, a pause or its group. What holds back
//! a whole queue follows from the statistics of all nodes, which take one round. Nothing is computed or sent unless somebody asks.

use super::FeatureSet;
use super::batches::Batches;
use crate::engine::api::Effects;
use crate::engine::api::request::ShowPurpose;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::runtime::event::Lookup;
use crate::engine::runtime::{Event, JobIndex};
use crate::engine::store::{Phase, Store};
use crate::types::extras::{GROUP, WHY};
use crate::types::job_view::JobStatus;
use crate::types::why::{WaitReason, Why};
use crate::types::{JobId, QueueFigures};

/// The most jobs that are counted ahead of one in its queue.
const MAX_COUNTED_AHEAD: usize = 1000;

impl FeatureSet {
    /// Adds to a found job why it waits, and then emits [`Event::WaitExplained`].
    pub(crate) fn explain_wait(
        &mut self,
        local: &mut Local,
        delivery: &Delivery,
        mut lookup: Box<Lookup>,
        out: &mut Effects,
    ) {
        let Lookup { request, report, node, .. } = &mut *lookup;
        if matches!(request.purpose, ShowPurpose::Whole | ShowPurpose::Brief) && report.letter.is_none() {
            report.why = match *node == local.nodes.me() {
                true => of_job(&local.store, delivery, &self.batches, &report.job.id),
                false => report.job.extras.get(WHY).and_then(Why::from_bytes),
            };
            report.job.extras.remove(WHY);
            let is_in_line = report.why.as_ref().is_none_or(|why| why.reason == WaitReason::JobsAhead);
            if report.status == JobStatus::Waiting && is_in_line {
                return self.global_queries.ask_for_job(local, lookup, out);
            }
        }
        local.store.emit(Event::WaitExplained(lookup));
    }
}

/// Returns what holds back a job that this node holds. For a job that only waits in line, that is the jobs ahead, which may be none.
pub(crate) fn of_job(store: &Store, delivery: &Delivery, batches: &Batches, id: &JobId) -> Option<Why> {
    let index = store.jobs.find_live(id)?;
    let (job, due) = (&store.jobs[index], store.jobs[index].requeue_at());
    let timed = |reason| {
        let until = (!due.is_never()).then(|| store.wall_now() + due.since(store.now));
        Why { until, ..Why::new(reason) }
    };
    let queue = store.queues.name_of(job)?;
    Some(match job.phase {
        Phase::Prepared => Why::new(WaitReason::Commit),
        Phase::AwaitingJobs => {
            let (count, member) = batches.awaited_by(id);
            let name = member.map(|member| member.text());
            Why {
                amount: count.into(),
                ..Why::naming(WaitReason::Members, name.as_ref().map_or(&[], |name| name))
            }
        }
        // Only the owner knows more.
        _ if !job.is_owned() => return None,
        Phase::Replicating | Phase::Leased | Phase::Ended | Phase::HandingOff => return None,
        Phase::Delayed | Phase::AwaitingFanOut => timed(WaitReason::Delay),
        Phase::BackingOff if store.is_held_back_as_suspect(index) => Why::new(WaitReason::Isolation),
        Phase::BackingOff | Phase::Standby => timed(WaitReason::Backoff),
        Phase::Suspended => pause_of(store, queue, Direction::Input),
        Phase::Queued if store.policy_of(index).pause.output => pause_of(store, queue, Direction::Output),
        Phase::Queued => match delivery.job_ahead_in_group(store, index) {
            Some(earlier) => Why::naming(WaitReason::Group, &earlier.text()),
            None => Why { amount: jobs_ahead(store, index), ..Why::new(WaitReason::JobsAhead) },
        },
    })
}

fn jobs_ahead(store: &Store, index: JobIndex) -> u64 {
    let jobs =
        store.queues.queue(store.jobs[index].queue).into_iter().flat_map(|queue| queue.iter(&store.jobs));
    jobs.take(MAX_COUNTED_AHEAD).take_while(|other| *other != index).count() as u64
}

/// Returns what holds back the waiting jobs of a queue, given the sums of all nodes' statistics.
pub(crate) fn of_queue(store: &Store, queue: &QueueFigures) -> Option<Why> {
    if queue.len == 0 {
        None
    } else if queue.paused_jobs == queue.len {
        Some(pause_of(store, &queue.name, Direction::Output))
    } else if queue.holdups.behind_groups >= queue.len - queue.paused_jobs {
        Some(Why::new(WaitReason::Group))
    } else {
        Some(of_line(store, queue, 0, queue.holdups.groups > 0))
    }
}

/// Completes the answer about a job that waits in line, with the sums of all nodes' statistics for its queue.
pub(super) fn add_queue(store: &Store, lookup: &mut Lookup, queue: &QueueFigures) {
    let report = &mut lookup.report;
    let (ahead, has_group) =
        (report.why.as_ref().map_or(0, |why| why.amount), report.job.extras.get(GROUP).is_some());
    report.why = Some(match queue.len > 0 && queue.paused_jobs == queue.len {
        true => pause_of(store, &queue.name, Direction::Output),
        false => of_line(store, queue, ahead, has_group),
    });
}

/// Returns what holds back a job that nothing of its own does. `ahead` jobs come before it at its node.
fn of_line(store: &Store, queue: &QueueFigures, ahead: u64, has_group: bool) -> Why {
    let draws = store.queues.policies.draws_of(&queue.name);
    let has_idle_worker = queue.blocked > queue.paused_clients;
    let limit = queue.holdups.limit.and_then(|limit| Some((limit, draws.list.get(usize::from(limit.draw))?)));
    if let Some((limit, draw)) = limit {
        return Why {
            amount: limit.debt,
            meter: Some(limit.meter),
            ..Why::naming(WaitReason::Limit, &draw.name)
        };
    }
    if !has_idle_worker && queue.paused_clients > 0 && queue.in_flight == 0 {
        return pause_of(store, &queue.name, Direction::Output);
    }
    if !has_idle_worker {
        let mut why = Why { amount: ahead, ..Why::new(WaitReason::NoWorker) };
        // A worker does not ask for a task of which it runs as many jobs as it may.
        if queue.workers > 0 || queue.in_flight > 0 {
            why.note_worker();
            why.assumes_workers = queue.workers == 0;
        }
        return why;
    }
    match draws.list.iter().rfind(|draw| draw.limits.exist()) {
        _ if has_group && draws.root().is_none() => Why::new(WaitReason::Group),
        _ if ahead > 0 => Why { amount: ahead, ..Why::new(WaitReason::JobsAhead) },
        // The permit has been asked for, and neither granted nor refused yet.
        Some(draw) => Why::naming(WaitReason::Limit, &draw.name),
        None => Why::new(WaitReason::Delivery),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Input,
    Output,
}

/// Names the pause that stops a queue. One that holds only at another node is named by the queue.
fn pause_of(store: &Store, queue: &[u8], direction: Direction) -> Why {
    let (policies, policy) = (&store.queues.policies, store.queues.policy_named(queue));
    let through = policy.paused_limit().or(policy.paused_topic());
    let name =
        through.filter(|_| direction == Direction::Output && !policy.own_pause().output).unwrap_or(queue);
    let [input_ends, output_ends] = policies.ends_of_pause(name);
    let until = if direction == Direction::Input { input_ends } else { output_ends };
    let source = policies.source_of_pause(name, |pause| {
        if direction == Direction::Input { pause.input } else { pause.output }
    });
    Why { until, ..Why::naming(WaitReason::Pause, source.as_deref().unwrap_or(name)) }
}
