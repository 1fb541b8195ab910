//! This node's metrics and overview, read from the event loop in small batches.
//!
//! `App` is the HTTP thread's state, and its methods send calls to the event loop.
//! `Mailbox::node_metrics` runs on the event loop, to answer such a call. A *retired* queue is one that was removed as
//! idle while workers still have its jobs.

use std::fs;

use nix::sys::resource::{Resource, getrlimit};

use super::call::Call;
use super::dashboard::policy;
use super::health::Readiness;
use super::mailbox::{Mailbox, Unavailable};
use super::metric_sums::{Sum, Sums};
use super::{App, durations};
use crate::admin::{self, CpuFacts, InfoSource, MetricsSource, NodeCounts, ProcessFacts, QueueMetrics};
use crate::bus::{NodeFlags, NodesConf};
use crate::engine::{Engine, QueueFacts};
use crate::net::process;
use crate::types::{JobDurations, UnixMillis};

/// How many queues one call reads. Each takes up to half a microsecond.
const QUEUES_PER_CALL: usize = 512;
/// The most schedules that one family of metrics names.
const MAX_SCHEDULES: usize = 1000;

/// The sums of `http-metrics-prefixes`.
#[derive(Default)]
pub(super) struct MetricSums {
    queues: Sums<QueueMetrics<'static>>,
    durations: Sums<JobDurations>,
}

/// What the dashboard shows about this node.
#[derive(Clone, Debug)]
pub(in crate::net) struct Overview {
    pub(in crate::net) now: UnixMillis,
    pub(in crate::net) readiness: Readiness,
    pub(in crate::net) nodes: NodesConf,
}

impl App {
    /// All queues of this node in no particular order, and the time.
    async fn local_queues(&self) -> Result<(Vec<QueueFacts>, UnixMillis), Unavailable> {
        let mut queues: Vec<QueueFacts> = Vec::new();
        let (mut from, mut now) = (Some(0), UnixMillis(0));
        while let Some(at) = from {
            let batch = self.event_loop.read(move |engine, now| {
                let mut found = Vec::new();
                let next = engine.queues_from(at, QUEUES_PER_CALL, |queue| found.push(queue));
                // Include retired queues. If their in-flight jobs vanished from the metrics, an autoscaler would remove
                // their workers.
                found.extend(engine.retired_queues(at, QUEUES_PER_CALL));
                (found, next, now)
            });
            let (mut found, next, time) = batch.await?;
            queues.append(&mut found);
            (from, now) = (next, time);
        }
        Ok((queues, now))
    }

    /// Returns the duration histograms of each queue in `queues` that has any.
    async fn durations(&self, queues: &[QueueFacts]) -> Result<Vec<(Box<[u8]>, JobDurations)>, Unavailable> {
        let mut all = Vec::new();
        for batch in queues.chunks(QUEUES_PER_CALL) {
            let names: Vec<_> = batch.iter().map(|queue| queue.name.clone()).collect();
            let found = self.event_loop.read(move |engine, _| {
                let of =
                    |name: Box<[u8]>| engine.monitoring().job_durations(&name).map(|found| (name, found));
                names.into_iter().filter_map(of).collect::<Vec<_>>()
            });
            all.extend(found.await?);
        }
        Ok(all)
    }

    /// The body of `/metrics`.
    pub(super) async fn metrics(&self) -> Result<String, Unavailable> {
        let mut sums = self.metric_sums.lock().await;
        let (mut text, started) = self.event_loop.call(Call::Metrics).await?;
        text.push_str(&admin::process_metrics(&process_stats(started.0)));
        // While the AOF loads, the other metrics are still served.
        let (queues, now) = match self.local_queues().await {
            Err(Unavailable::Loading) => (Vec::new(), UnixMillis(0)),
            queues => queues?,
        };
        let settings = self.settings();
        let (limit, prefixes) = (settings.metrics_queues, &settings.metrics_prefixes);
        let mut single = queues.iter().map(|queue| (queue.name.clone(), queue_metrics(queue, now))).collect();
        let summed = sums.queues.extract(&mut single, prefixes);
        text.push_str(&queue_text(&single, &summed, limit));
        let dead = policy::dead_letter_queues(self).await?;
        let dead = dead.iter().filter_map(|name| admin::is_fit_for_label(name)).take(limit);
        text.push_str(&admin::dead_letter_queue_metrics(dead));
        let held = queues.iter().filter_map(|queue| {
            Some((
                admin::is_fit_for_label(queue.budget.as_deref()?)?,
                queue.holdups.limit?,
                queue.holdups.over_limits,
            ))
        });
        text.push_str(&admin::limit_metrics(held, limit));
        let mut single = self.durations(&queues).await?;
        let summed = sums.durations.extract(&mut single, prefixes);
        text.push_str(&durations::text(&single, &summed, limit));
        let troubles = match self.event_loop.read(|engine, _| engine.schedule_troubles()).await {
            Err(Unavailable::Loading) => Default::default(),
            troubles => troubles?,
        };
        let refused = troubles.refused.iter().filter_map(|name| admin::is_fit_for_label(name));
        let dead = troubles.dead.iter().filter_map(|(name, at)| Some((admin::is_fit_for_label(name)?, *at)));
        text.push_str(&admin::schedule_metrics(refused.take(MAX_SCHEDULES), dead.take(MAX_SCHEDULES)));
        Ok(text)
    }
}

/// Formats separate metrics for the `limit` queues that have received the most jobs, and one sum for the others. This
/// ranking rarely changes between scrapes. The sums of prefixes come on top of the limit.
fn queue_text(
    queues: &[(Box<[u8]>, QueueMetrics<'static>)],
    sums: &[Sum<QueueMetrics<'static>>],
    limit: usize,
) -> String {
    let mut named = Vec::new();
    let mut rest = Vec::new();
    for (name, queue) in queues {
        match admin::is_fit_for_label(name) {
            Some(name) => named.push(QueueMetrics { name, ..*queue }),
            None => rest.push(*queue),
        }
    }
    if named.len() > limit {
        // Rank first the queues that were retired while a long job runs. Their counters were reset, so they would
        // otherwise lose their series.
        let rank = |queue: &QueueMetrics<'_>| (queue.jobs_in == 0 && queue.in_flight > 0, queue.jobs_in);
        named.select_nth_unstable_by_key(limit, |queue| (std::cmp::Reverse(rank(queue)), queue.name));
        rest.extend(named.drain(limit..));
    }
    named.extend(sums.iter().map(|Sum { label, total, queues }| {
        // One paused customer must not raise the alert for a paused queue.
        let are_all = |paused: u64| u64::from(paused > 0 && paused == *queues);
        let (paused_in, paused_out) = (are_all(total.paused_in), are_all(total.paused_out));
        QueueMetrics { name: label, paused_in, paused_out, ..*total }
    }));
    named.sort_unstable_by_key(|queue| queue.name);
    let sum = rest.iter().copied().reduce(|mut sum, queue| {
        sum.add(&queue);
        sum
    });
    admin::queue_metrics(&named, sum.as_ref())
}

/// Returns a queue's metrics without its name.
fn queue_metrics(queue: &QueueFacts, now: UnixMillis) -> QueueMetrics<'static> {
    QueueMetrics {
        name: "",
        jobs: queue.len,
        in_flight: u64::from(queue.in_flight),
        holdups: queue.holdups,
        jobs_in: queue.jobs_in,
        jobs_out: queue.jobs_out,
        jobs_came: queue.moved.came,
        jobs_went: queue.moved.went,
        waiting: u64::from(queue.blocked),
        oldest: queue.oldest.map(|oldest| now.since(oldest)).unwrap_or_default(),
        paused_in: u64::from(queue.pause.input),
        paused_out: u64::from(queue.pause.output),
        ended: queue.ended,
        comings: queue.comings,
    }
}

fn process_stats(started_ms: u64) -> ProcessFacts {
    let (system, user) = process::cpu_micros();
    ProcessFacts {
        cpu_micros: system + user,
        resident_bytes: Some(process::resident_bytes()).filter(|bytes| *bytes > 0),
        open_fds: fs::read_dir("/proc/self/fd").ok().map(|fds| fds.count() as u64),
        max_fds: getrlimit(Resource::RLIMIT_NOFILE).ok().map(|(soft, _)| soft),
        started_ms,
    }
}

impl Mailbox {
    /// Formats the metrics of the node as a whole.
    pub(in crate::net) fn node_metrics(
        &self,
        mut info: InfoSource<'_>,
        engine: &Engine,
        certificate_expiry: Option<UnixMillis>,
    ) -> String {
        let http = self.statistics();
        info.cpu = CpuFacts::default();
        let nodes = node_counts(&engine.known_nodes());
        admin::node_metrics(&MetricsSource {
            info,
            leaving: engine.is_leaving(),
            nodes,
            http: &http,
            refused_scheduled_jobs: engine.schedule_totals().refused,
            certificate_expiry,
        })
    }
}

fn node_counts(nodes: &NodesConf) -> NodeCounts {
    let mut counts = NodeCounts::default();
    for node in &nodes.nodes {
        let count = match node.flags {
            flags if flags.has(NodeFlags::HANDSHAKE) => &mut counts.handshakes,
            flags if flags.has(NodeFlags::FAIL) => &mut counts.failing,
            flags if flags.has(NodeFlags::PFAIL) => &mut counts.suspected,
            _ => &mut counts.good,
        };
        *count += 1;
        counts.leaving += u64::from(node.flags.has(NodeFlags::LEAVING));
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{Moved, PauseState};
    use crate::types::{Comings, Ended};

    fn queue(name: &[u8], jobs_in: u64) -> QueueFacts {
        QueueFacts {
            name: name.into(),
            len: 1,
            in_flight: 3,
            holdups: crate::types::Holdups::default(),
            budget: None,
            blocked: 2,
            jobs_in,
            jobs_out: 0,
            moved: Moved::default(),
            oldest: Some(UnixMillis(1000)),
            pause: PauseState::NONE,
            ended: Ended::default(),
            comings: Comings::default(),
        }
    }

    fn text_of(queues: &[QueueFacts], now: UnixMillis, limit: usize) -> String {
        let metrics = queues.iter().map(|queue| (queue.name.clone(), queue_metrics(queue, now)));
        queue_text(&Vec::from_iter(metrics), &[], limit)
    }

    fn jobs(text: &str) -> Vec<&str> {
        text.lines().filter(|line| line.starts_with("disque_queue_jobs{")).collect()
    }

    #[test]
    fn a_queue_that_was_retired_during_a_long_job_keeps_its_series() {
        let text = text_of(&[queue(b"busy", 9), queue(b"retired", 0)], UnixMillis(0), 1);
        assert!(text.contains("disque_queue_jobs_in_flight{queue=\"retired\"} 3\n"));
    }

    #[test]
    fn the_busiest_queues_are_listed_and_the_rest_summed() {
        let queues = [queue(b"b", 5), queue(b"quiet", 1), queue(b"a", 9), queue(b"\xff", 50)];
        let text = text_of(&queues, UnixMillis(3500), 2);
        let expected = [
            "disque_queue_jobs{queue=\"a\"} 1",
            "disque_queue_jobs{queue=\"b\"} 1",
            "disque_queue_jobs{rest=\"yes\"} 2",
        ];
        assert_eq!(jobs(&text), expected);
        assert!(text.contains("disque_queue_oldest_job_age_seconds{rest=\"yes\"} 2.5\n"));
        assert!(text.contains("disque_queue_jobs_in_flight{rest=\"yes\"} 6\n"));
        assert_eq!(jobs(&text_of(&queues[..3], UnixMillis(0), 3)).len(), 3, "no rest");
        assert_eq!(jobs(&text_of(&queues, UnixMillis(0), 0)), ["disque_queue_jobs{rest=\"yes\"} 4"]);
    }
}
