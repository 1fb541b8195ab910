//! Time series of the queues, so that whoever opens the dashboard during an incident sees how it began.
//!
//! While the dashboard is on, the cluster is sampled every two seconds. Two ring buffers keep 15 minutes at that resolution,
//! and six hours at 30 seconds. Together they take at most 10 MB.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval};

use super::cluster::{Cache, QUEUE_CACHE_FACTOR};
use super::sampler::{Sampler, Snapshot};
use super::traffic::{Counters, Interval};
use crate::net::http::App;
use crate::types::{QueueFigures, UnixMillis};

const FINE: Resolution = Resolution { period: Duration::from_secs(2), points: 450 };
const COARSE: Resolution = Resolution { period: Duration::from_secs(30), points: 720 };
/// The most points in a sparkline.
const SPARKLINE: usize = 60;
/// How many queues have their own series: those with the most recent traffic.
const MAX_QUEUES: usize = 200;
/// The factor applied to a queue's recent traffic at each sample. The half-life is about two minutes.
const DECAY: f64 = 0.99;
/// Recent traffic below this is forgotten.
const NEGLIGIBLE: f64 = 0.01;

#[derive(Clone, Copy, Debug)]
struct Resolution {
    period: Duration,
    points: usize,
}

/// One sample.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Point {
    pub(super) waiting: u32,
    pub(super) working: u32,
    /// Jobs in backoff, and dead letters.
    pub(super) failing: u32,
    /// Jobs enqueued and delivered since the previous sample, and deliveries that have failed.
    pub(super) enqueued: u32,
    pub(super) delivered: u32,
    pub(super) failed: u32,
    pub(super) wait: Mean,
    pub(super) run: Mean,
}

impl Point {
    fn new(queue: &QueueFigures, traffic: Counters) -> Point {
        let (clamp, activity) = (|count: u64| u32::try_from(count).unwrap_or(u32::MAX), traffic.activity);
        Point {
            waiting: clamp(queue.len),
            working: clamp(queue.in_flight),
            failing: clamp(queue.retrying + queue.dead),
            enqueued: clamp(traffic.incoming()),
            delivered: clamp(traffic.delivered),
            failed: clamp(activity.failed),
            wait: Mean { sum_ms: activity.wait_ms as f32, count: activity.waits as f32 },
            run: Mean { sum_ms: activity.run_ms as f32, count: activity.runs as f32 },
        }
    }

    fn add(&mut self, other: Point) {
        self.waiting = self.waiting.saturating_add(other.waiting);
        self.working = self.working.saturating_add(other.working);
        self.failing = self.failing.saturating_add(other.failing);
        self.enqueued = self.enqueued.saturating_add(other.enqueued);
        self.delivered = self.delivered.saturating_add(other.delivered);
        self.failed = self.failed.saturating_add(other.failed);
        self.wait.add(other.wait);
        self.run.add(other.run);
    }
}

/// The durations that were measured since the previous sample.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Mean {
    sum_ms: f32,
    count: f32,
}

impl Mean {
    fn add(&mut self, other: Mean) {
        *self = Mean { sum_ms: self.sum_ms + other.sum_ms, count: self.count + other.count };
    }

    /// Returns the mean in whole milliseconds, or `None` if nothing was measured.
    pub(super) fn millis(self) -> Option<u64> {
        (self.count > 0.0).then(|| (self.sum_ms / self.count).round() as u64)
    }
}

/// When a point was taken, and whether a node is missing from it or from its traffic.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) time: UnixMillis,
    pub(super) is_partial: bool,
}

/// The samples in a time range, oldest first.
pub(super) struct Chart {
    pub(super) period: Duration,
    pub(super) samples: Vec<Sample>,
    pub(super) points: Vec<Point>,
}

/// The samples of one queue. A series may be shorter than `Ring::samples`, and is aligned with its end.
#[derive(Debug, Default)]
struct Series {
    points: VecDeque<Point>,
    /// The traffic since the last point.
    pending: Counters,
}

impl Series {
    /// Adds a queue's traffic to the pending counters. If `capacity` is given, also appends a point, and keeps at most
    /// that many points.
    fn push(&mut self, queue: &QueueFigures, traffic: Counters, capacity: Option<usize>) {
        self.pending = self.pending.plus(traffic);
        let Some(capacity) = capacity else { return };
        if self.points.len() >= capacity {
            self.points.pop_front();
        }
        self.points.reserve_exact(capacity - self.points.len());
        self.points.push_back(Point::new(queue, std::mem::take(&mut self.pending)));
    }
}

/// All series at one resolution.
#[derive(Debug)]
struct Ring {
    resolution: Resolution,
    samples: VecDeque<Sample>,
    /// Whether a node was missing since the last point.
    is_partial: bool,
    total: Series,
    queues: BTreeMap<Box<[u8]>, Series>,
}

impl Ring {
    fn new(resolution: Resolution) -> Ring {
        Ring {
            resolution,
            samples: VecDeque::new(),
            is_partial: false,
            total: Series::default(),
            queues: BTreeMap::new(),
        }
    }

    /// Adds a sample, which becomes a point if one is due at this resolution. Drops the series of all queues but
    /// `busiest`. While a node is silent, the others fill the remaining places, since only that node may have their queues.
    fn push(&mut self, sample: &Snapshot, busiest: &[&QueueFigures]) {
        let (Resolution { period, points }, traffic) = (self.resolution, &sample.traffic);
        // Samples arrive with some jitter, so a point is due half a sampling period early.
        let due = (period - FINE.period / 2).as_millis() as u64;
        let is_due = self.samples.back().is_none_or(|last| sample.now.0.abs_diff(last.time.0) >= due);
        self.is_partial |= sample.sources.silent > 0;
        if is_due {
            if self.samples.len() >= points {
                self.samples.pop_front();
            }
            self.samples.push_back(Sample { time: sample.now, is_partial: self.is_partial });
            // A node that is missing now is also missing from the next point's traffic.
            self.is_partial = sample.sources.silent > 0;
        }
        let capacity = is_due.then_some(points);
        self.total.push(&sample.totals, traffic.total(|_| true), capacity);
        let mut known = std::mem::take(&mut self.queues);
        for queue in busiest {
            let mut series = known.remove(&queue.name).unwrap_or_default();
            series.push(queue, traffic.of(&queue.name), capacity);
            self.queues.insert(queue.name.clone(), series);
        }
        let places = if sample.sources.silent > 0 { MAX_QUEUES.saturating_sub(busiest.len()) } else { 0 };
        for (name, mut series) in known.into_iter().take(places) {
            series.push(&QueueFigures::default(), Counters::default(), capacity);
            self.queues.insert(name, series);
        }
    }

    /// How many of the latest samples lie in the range.
    fn len_within(&self, range: Option<Duration>) -> usize {
        let (Some(range), Some(last)) = (range, self.samples.back()) else { return self.samples.len() };
        self.samples
            .iter()
            .rev()
            .take_while(|sample| u128::from(last.time.since(sample.time).0) <= range.as_millis())
            .count()
    }

    /// Sums the series `all` point by point, aligned at their latest points.
    fn chart<'a>(&self, range: Option<Duration>, all: impl Iterator<Item = &'a Series>) -> Chart {
        let (most, mut points) = (self.len_within(range), Vec::<Point>::new());
        for series in all {
            points.resize(points.len().max(series.points.len().min(most)), Point::default());
            points.iter_mut().zip(series.points.iter().rev()).for_each(|(sum, point)| sum.add(*point));
        }
        points.reverse();
        let samples = self.samples.range(self.samples.len() - points.len()..).copied().collect();
        Chart { period: self.resolution.period, samples, points }
    }
}

#[derive(Debug)]
pub(in crate::net::http) struct History {
    fine: Ring,
    coarse: Ring,
    /// The traffic between the last two samples.
    traffic: Interval,
    /// An exponential moving sum of each queue's traffic.
    recent: HashMap<Box<[u8]>, f64>,
}

impl Default for History {
    fn default() -> History {
        History {
            fine: Ring::new(FINE),
            coarse: Ring::new(COARSE),
            traffic: Interval::default(),
            recent: HashMap::new(),
        }
    }
}

impl History {
    /// The finest ring that has all samples in the range. No range means everything.
    fn ring(&self, range: Option<Duration>) -> &Ring {
        let is_short = range.is_some_and(|range| range <= FINE.period * FINE.points as u32);
        if is_short || self.fine.samples.len() < FINE.points { &self.fine } else { &self.coarse }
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

    /// Returns a queue's waiting jobs, downsampled to a few points. Each is the maximum of its interval's complete samples.
    pub(super) fn sparkline(&self, queue: &[u8], range: Option<Duration>) -> Vec<Option<u32>> {
        let ring = self.ring(range);
        let Chart { points, samples, .. } = ring.chart(range, ring.queues.get(queue).into_iter());
        let all = Vec::from_iter(
            points.iter().zip(samples).map(|(point, it)| (!it.is_partial).then_some(point.waiting)),
        );
        let intervals = all.rchunks(all.len().div_ceil(SPARKLINE).max(1)).rev();
        intervals.map(|points| points.iter().flatten().max().copied()).collect()
    }

    /// Returns the traffic between the last two samples, from which the current rates are computed.
    pub(super) fn traffic(&self) -> &Interval {
        &self.traffic
    }

    fn push(&mut self, sample: &Snapshot) {
        // The cache may return the same sample again.
        if self.fine.samples.back().is_some_and(|last| last.time == sample.now) {
            return;
        }
        self.traffic = sample.traffic.clone();
        let busiest = self.busiest(sample);
        self.fine.push(sample, &busiest);
        self.coarse.push(sample, &busiest);
    }

    /// Chooses the queues that get a series. Among idle queues, those with failed or waiting jobs come first.
    fn busiest<'a>(&mut self, sample: &'a Snapshot) -> Vec<&'a QueueFigures> {
        self.recent.retain(|_, recent| {
            *recent *= DECAY;
            *recent >= NEGLIGIBLE
        });
        for (name, traffic) in &self.traffic.queues {
            *self.recent.entry(name.clone()).or_default() +=
                traffic.incoming() as f64 + traffic.delivered as f64;
        }
        let rank = |queue: &QueueFigures| {
            // Scale to an integer, which can be sorted.
            let recent = self.recent.get(&queue.name).map_or(0, |recent| (recent / NEGLIGIBLE) as u64);
            std::cmp::Reverse((recent, queue.dead + queue.retrying, queue.len, queue.jobs_in))
        };
        let mut ranked: Vec<_> = sample.rows.iter().map(|queue| (rank(queue), queue)).collect();
        if ranked.len() > MAX_QUEUES {
            ranked.select_nth_unstable_by_key(MAX_QUEUES, |(rank, queue)| (*rank, &queue.name));
        }
        ranked.into_iter().take(MAX_QUEUES).map(|(_, queue)| queue).collect()
    }
}

/// Samples the cluster whenever the dashboard is on.
pub(in crate::net::http) async fn record(app: Rc<App>) {
    let mut ticks = interval(FINE.period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The first tick completes at once.
    ticks.tick().await;
    // The cache makes samples rarer while they take long.
    let (mut sampler, cache) = (Sampler::default(), Cache::default());
    loop {
        ticks.tick().await;
        if !app.settings().dashboard {
            // Discard the history.
            (_, sampler) = (app.history.take(), Sampler::default());
            continue;
        }
        let charted = app.history.borrow().fine.queues.keys().cloned().collect();
        if let Ok(sample) = cache.get_or_scan(QUEUE_CACHE_FACTOR, sampler.sample(&app, charted)).await {
            app.history.borrow_mut().push(&sample);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cluster after `number` periods, in each of which every queue gets one job.
    fn sample(number: u64, queues: u64) -> Snapshot {
        sample_of(number, (0..queues).map(|at| (at * 1000 + number, 1)))
    }

    /// Queues q0, q1 and so on, with the jobs enqueued in all, and since the last sample.
    fn sample_of(number: u64, enqueued: impl Iterator<Item = (u64, u64)>) -> Snapshot {
        let mut sample = Snapshot { now: UnixMillis(number * 2000), ..Snapshot::default() };
        for (at, (jobs_in, enqueued)) in enqueued.enumerate() {
            let name: Box<[u8]> = format!("q{at}").into_bytes().into();
            sample.traffic.queues.insert(name.clone(), Counters { enqueued, ..Counters::default() });
            sample.rows.push(QueueFigures { name, len: number, jobs_in, ..Default::default() });
        }
        sample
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
        assert_eq!(all.samples.last().map(|sample| sample.time), Some(UnixMillis(24_000_000)));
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
    fn the_only_busy_queue_gets_a_series_whatever_the_others_have_had() {
        let mut history = History::default();
        for number in 0..2 {
            history.push(&sample_of(number, [(number, number)].into_iter().chain([(1_000_000, 0); 300])));
        }
        assert_eq!(history.sum(None, |name| name == b"q0").points[0].enqueued, 1);
    }
}
