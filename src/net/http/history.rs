//! Time series of the queues, so that whoever opens the dashboard during an incident sees how it began.
//!
//! While the dashboard is on, the cluster is sampled every two seconds. Two ring buffers keep 15 minutes at that resolution,
//! and six hours at 30 seconds. Together they take at most 5 MB.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval};

use super::App;
use super::cluster::Queues;
use crate::types::{EndReason, QueueFigures, UnixMillis};

const FINE: Resolution = Resolution { period: Duration::from_secs(2), points: 450 };
const COARSE: Resolution = Resolution { period: Duration::from_secs(30), points: 720 };
/// The most points in a sparkline.
const SPARKLINE: usize = 60;
/// How many queues have their own series: those that have had the most jobs.
const MAX_QUEUES: usize = 200;

#[derive(Clone, Copy, Debug)]
struct Resolution {
    period: Duration,
    points: usize,
}

/// One sample.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Point {
    pub(super) waiting: u32,
    pub(super) working: u32,
    /// Jobs in backoff, and dead letters.
    pub(super) failing: u32,
    /// Jobs enqueued and delivered since the previous sample.
    pub(super) enqueued: u32,
    pub(super) delivered: u32,
}

impl Point {
    fn add(&mut self, other: Point) {
        self.waiting = self.waiting.saturating_add(other.waiting);
        self.working = self.working.saturating_add(other.working);
        self.failing = self.failing.saturating_add(other.failing);
        self.enqueued = self.enqueued.saturating_add(other.enqueued);
        self.delivered = self.delivered.saturating_add(other.delivered);
    }
}

/// The samples in a time range, oldest first.
pub(super) struct Chart {
    pub(super) period: Duration,
    pub(super) times: Vec<UnixMillis>,
    pub(super) points: Vec<Point>,
}

/// The samples of one queue. The last one belongs to the last of [`Ring::times`].
#[derive(Debug, Default)]
struct Series {
    points: VecDeque<Point>,
    /// The counters at the previous sample.
    counters: (u64, u64),
}

impl Series {
    /// Without `is_comparable`, the counters have jumped for another reason than traffic.
    fn push(&mut self, queue: &QueueFigures, enqueued: u64, is_comparable: bool, capacity: usize) {
        let clamp = |count: u64| u32::try_from(count).unwrap_or(u32::MAX);
        let now = (enqueued, queue.jobs_out);
        let before = std::mem::replace(&mut self.counters, now);
        let before = if is_comparable && !self.points.is_empty() { before } else { now };
        if self.points.len() >= capacity {
            self.points.pop_front();
        }
        self.points.reserve_exact(capacity - self.points.len());
        self.points.push_back(Point {
            waiting: clamp(queue.len),
            working: clamp(queue.in_flight),
            failing: clamp(queue.retrying + queue.dead),
            enqueued: clamp(now.0.saturating_sub(before.0)),
            delivered: clamp(now.1.saturating_sub(before.1)),
        });
    }
}

/// All series at one resolution.
#[derive(Debug)]
struct Ring {
    resolution: Resolution,
    times: VecDeque<UnixMillis>,
    /// How many nodes the last sample covers. The counters of a node that returns are not traffic.
    nodes: u64,
    total: Series,
    queues: BTreeMap<Box<[u8]>, Series>,
}

impl Ring {
    fn new(resolution: Resolution) -> Ring {
        Ring {
            resolution,
            times: VecDeque::new(),
            nodes: 0,
            total: Series::default(),
            queues: BTreeMap::new(),
        }
    }

    fn push(&mut self, sample: &Queues, busiest: &[&QueueFigures]) {
        let Resolution { period, points } = self.resolution;
        // Samples arrive with some jitter, and may come twice from the cache.
        let due = (period - FINE.period / 2).as_millis() as u64;
        if self.times.back().is_some_and(|last| sample.now.0.abs_diff(last.0) < due) {
            return;
        }
        if self.times.len() >= points {
            self.times.pop_front();
        }
        self.times.push_back(sample.now);
        let is_comparable = std::mem::replace(&mut self.nodes, sample.sources.nodes) == self.nodes;
        self.total.push(&sample.totals, sample.totals.jobs_in, is_comparable, points);
        let mut known = std::mem::take(&mut self.queues);
        for queue in busiest {
            let mut series = known.remove(&queue.name).unwrap_or_default();
            series.push(queue, traffic(queue), is_comparable, points);
            self.queues.insert(queue.name.clone(), series);
        }
    }

    /// How many of the latest samples lie in the range.
    fn len_within(&self, range: Option<Duration>) -> usize {
        let (Some(range), Some(last)) = (range, self.times.back()) else { return self.times.len() };
        self.times
            .iter()
            .rev()
            .take_while(|time| u128::from(last.since(**time).0) <= range.as_millis())
            .count()
    }

    fn chart<'a>(&self, range: Option<Duration>, all: impl Iterator<Item = &'a Series>) -> Chart {
        let (most, mut points) = (self.len_within(range), Vec::<Point>::new());
        for series in all {
            points.resize(points.len().max(series.points.len().min(most)), Point::default());
            points.iter_mut().zip(series.points.iter().rev()).for_each(|(sum, point)| sum.add(*point));
        }
        points.reverse();
        let times = self.times.range(self.times.len() - points.len()..).copied().collect();
        Chart { period: self.resolution.period, times, points }
    }
}

/// Jobs enqueued in a queue, or published to a topic.
fn traffic(queue: &QueueFigures) -> u64 {
    queue.jobs_in + queue.ended.by(EndReason::Distributed)
}

#[derive(Debug)]
pub(super) struct History {
    fine: Ring,
    coarse: Ring,
}

impl Default for History {
    fn default() -> History {
        History { fine: Ring::new(FINE), coarse: Ring::new(COARSE) }
    }
}

impl History {
    /// The finest ring that has all samples in the range. No range means everything.
    fn ring(&self, range: Option<Duration>) -> &Ring {
        let is_short = range.is_some_and(|range| range <= FINE.period * FINE.points as u32);
        if is_short || self.fine.times.len() < FINE.points { &self.fine } else { &self.coarse }
    }

    /// All queues together, including those without a series of their own.
    pub(super) fn total(&self, range: Option<Duration>) -> Chart {
        let ring = self.ring(range);
        ring.chart(range, std::iter::once(&ring.total))
    }

    /// The sum of the selected queues.
    pub(super) fn sum(&self, range: Option<Duration>, selects: impl Fn(&[u8]) -> bool) -> Chart {
        let ring = self.ring(range);
        ring.chart(range, ring.queues.iter().filter(|(name, _)| selects(name)).map(|(_, series)| series))
    }

    /// A queue's waiting jobs in a few points, each the maximum of its interval.
    pub(super) fn sparkline(&self, queue: &[u8], range: Option<Duration>) -> Vec<u32> {
        let ring = self.ring(range);
        let points = ring.chart(range, ring.queues.get(queue).into_iter()).points;
        let intervals = points.rchunks(points.len().div_ceil(SPARKLINE).max(1)).rev();
        intervals.map(|points| points.iter().map(|point| point.waiting).max().unwrap_or_default()).collect()
    }

    fn push(&mut self, sample: &Queues) {
        let mut busiest: Vec<&QueueFigures> = sample.rows.iter().collect();
        if busiest.len() > MAX_QUEUES {
            busiest.select_nth_unstable_by_key(MAX_QUEUES, |queue| std::cmp::Reverse(traffic(queue)));
            busiest.truncate(MAX_QUEUES);
        }
        self.fine.push(sample, &busiest);
        self.coarse.push(sample, &busiest);
    }
}

/// Samples the cluster whenever the dashboard is on.
pub(super) async fn record(app: Rc<App>) {
    let mut ticks = interval(FINE.period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks.tick().await;
    loop {
        ticks.tick().await;
        if !app.settings().dashboard {
            app.history.take();
        } else if let Ok(sample) = app.cluster_queues().await {
            app.history.borrow_mut().push(&sample);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::cluster::Sources;
    use super::*;

    /// The cluster after `number` periods, in each of which every queue gets one job.
    fn sample(number: u64, queues: u64) -> Queues {
        let queue = |name: String, jobs_in| QueueFigures {
            name: name.into_bytes().into(),
            len: number,
            jobs_in,
            ..Default::default()
        };
        Queues {
            rows: (0..queues).map(|at| queue(format!("q{at}"), at * 1000 + number)).collect(),
            totals: queue(String::new(), queues * number),
            sources: Sources::default(),
            now: UnixMillis(number * 2000),
        }
    }

    #[test]
    fn short_ranges_stay_fine_and_long_ones_reach_back_six_hours() {
        let mut history = History::default();
        (0..=12_000).for_each(|number| history.push(&sample(number, 3)));
        let recent = history.total(Some(Duration::from_secs(300)));
        assert_eq!((recent.period, recent.points.len(), recent.points[0].enqueued), (FINE.period, 151, 3));
        let all = history.total(None);
        assert_eq!(
            (all.period, all.points.len(), all.points[0].enqueued),
            (COARSE.period, COARSE.points, 45)
        );
        assert_eq!(all.times.last(), Some(&UnixMillis(24_000_000)));
        assert_eq!(history.sum(None, |name| name != b"q0").points[0].enqueued, 30);
        assert_eq!(history.sparkline(b"q1", None).len(), SPARKLINE);
    }

    #[test]
    fn only_the_busiest_queues_have_a_series() {
        let mut history = History::default();
        history.push(&sample(1, 300));
        assert_eq!(history.fine.queues.len(), MAX_QUEUES);
        assert!(history.sum(None, |name| name == b"q0").points.is_empty());
        assert_eq!(history.sum(None, |name| name == b"q299").points.len(), 1);
    }

    #[test]
    fn the_counters_of_a_returning_node_are_not_traffic() {
        let mut history = History::default();
        for (number, nodes, jobs_in) in [(0, 2, 10), (1, 2, 15), (2, 3, 9000), (3, 3, 9007)] {
            let mut sample = sample(number, 0);
            (sample.sources.nodes, sample.totals.jobs_in) = (nodes, jobs_in);
            history.push(&sample);
        }
        let enqueued: Vec<u32> = history.total(None).points.iter().map(|point| point.enqueued).collect();
        assert_eq!(enqueued, [0, 5, 0, 7]);
    }
}
