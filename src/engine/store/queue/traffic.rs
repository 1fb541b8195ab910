//! One queue's state for routing jobs between nodes (`delivery/routing`), and the rates at which its jobs come and go.

use super::suppliers::Suppliers;
use super::watchers::Watchers;
use crate::bus::MAX_JOBS;
use crate::engine::api::reply::Moved;
use crate::types::{ExpBackoff, Millis, NodeIndex, NodeSet, UnixMillis};

/// The minimum number of jobs to request, which is also used while the consumption rate is unknown.
const MIN_WANTED: u64 = 5;

/// How long a node counts as a provider after its last job, in whole seconds.
const PROVIDER_SECS: u64 = 5;

/// Imports are counted in two buckets of this length.
const BUCKET: Millis = Millis(1000);

/// The import rate is 0 once the current bucket is older than this.
const RATE_WINDOW: Millis = Millis(5000);

/// The minimum period over which an import rate is measured.
const MIN_RATE_WINDOW: Millis = Millis(50);

/// When one kind of request was last sent, and how often it was tried.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Asked {
    last: UnixMillis,
    attempt: u8,
}

impl Asked {
    /// Returns when the next request may be sent.
    pub(crate) fn next(&self, backoff: ExpBackoff) -> UnixMillis {
        self.last + backoff.delay(self.attempt)
    }

    pub(crate) fn asked(&mut self, now: UnixMillis) {
        self.last = now;
        self.attempt = self.attempt.saturating_add(1);
    }
}

/// Jobs counted by time.
#[derive(Clone, Copy, Debug)]
struct Bucket {
    since: UnixMillis,
    count: u64,
}

/// Measures how often workers take a job.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RateMeter {
    /// When the last job was taken.
    pub(crate) last_at: UnixMillis,
    since: UnixMillis,
    count: u32,
    per_sec: u32,
}

impl RateMeter {
    /// The minimum length of a measurement.
    const SPAN: Millis = Millis(20);

    #[inline]
    pub(crate) fn note(&mut self, now: UnixMillis) {
        if now.since(self.since) >= RateMeter::SPAN {
            (self.per_sec, self.since, self.count) = (self.per_sec(now), now, 0);
        }
        (self.count, self.last_at) = (self.count + 1, now);
    }

    fn per_sec(&self, now: UnixMillis) -> u32 {
        match now.since(self.since) {
            age if age < RateMeter::SPAN => self.per_sec,
            age => (u64::from(self.count) * 1000 / age.0) as u32,
        }
    }

    /// Estimates how many jobs were taken during the last `span`. Unlike [`RateMeter::within`], it does not take a single
    /// recent job for a fast pace, so the estimates of many queues can be summed.
    pub(crate) fn during_last(&self, span: Millis, now: UnixMillis) -> u32 {
        let at_steady_pace = u64::from(self.per_sec(now).min(self.per_sec)) * span.0 / 1000;
        if now.since(self.last_at) < span { self.count.max(at_steady_pace as u32) } else { 0 }
    }

    /// Returns how many jobs are likely to be taken within `span`.
    pub(crate) fn within(&self, span: Millis, now: UnixMillis) -> u32 {
        (u64::from(self.per_sec(now)) * span.0 / 1000) as u32
    }
}

/// One queue's state for routing jobs between nodes.
#[derive(Clone, Debug)]
pub(crate) struct Traffic {
    pub(crate) suppliers: Suppliers,
    pub(crate) watchers: Watchers,
    /// How many jobs the fetches that wait for other nodes will take (`delivery/getjob/asking.rs`).
    pub(crate) claimed: u32,
    pub(crate) taken: RateMeter,
    pub(crate) moved: Moved,
    /// When the queue is next reviewed, if that is scheduled.
    pub(crate) review_at: Option<UnixMillis>,
    /// Until when no blocked client is woken for the queue, because the last one has found no job.
    pub(crate) wakes_none_until: UnixMillis,
    /// The requests to all RC1 nodes, and those to the providers among them.
    pub(crate) all: Asked,
    pub(crate) providers_asked: Asked,
    /// Nodes that sent jobs, and when they last did.
    pub(crate) providers: Vec<(NodeIndex, UnixMillis)>,
    current: Bucket,
    previous: Bucket,
}

impl Traffic {
    pub(crate) fn new(now: UnixMillis) -> Traffic {
        let bucket = Bucket { since: now, count: 0 };
        Traffic {
            suppliers: Suppliers::default(),
            watchers: Watchers::default(),
            claimed: 0,
            taken: RateMeter::default(),
            moved: Moved::default(),
            review_at: None,
            wakes_none_until: UnixMillis(0),
            all: Asked::default(),
            providers_asked: Asked::default(),
            providers: Vec::new(),
            current: bucket,
            previous: bucket,
        }
    }

    /// Jobs per second that other nodes send, rounded up.
    pub(crate) fn import_rate(&self, now: UnixMillis) -> u64 {
        if now.since(self.current.since) > RATE_WINDOW {
            return 0;
        }
        let span = now.since(self.previous.since).max(MIN_RATE_WINDOW);
        ((self.previous.count + self.current.count) * 1000).div_ceil(span.0)
    }

    /// Counts an imported job, and resets the backoff of the requests to providers.
    pub(crate) fn count_import(&mut self, now: UnixMillis) {
        if now.since(self.current.since) > BUCKET {
            self.previous = self.current;
            self.current = Bucket { since: now, count: 0 };
        }
        self.current.count += 1;
        self.moved.came += 1;
        self.providers_asked.attempt = 0;
    }

    /// Records that `node` has jobs. A new provider resets the backoff of the broadcasts.
    pub(crate) fn add_provider(&mut self, node: NodeIndex, now: UnixMillis) {
        match self.providers.iter_mut().find(|(provider, _)| *provider == node) {
            Some((_, last)) => *last = now,
            None => {
                self.providers.push((node, now));
                self.all.attempt = 0;
            }
        }
    }

    /// Whether a job has come from another node in this millisecond.
    pub(crate) fn is_importing(&self, now: UnixMillis) -> bool {
        self.providers.iter().any(|(_, last)| *last == now)
    }

    pub(crate) fn purge_providers(&mut self, now: UnixMillis) {
        self.providers.retain(|(_, last)| now.secs().saturating_sub(last.secs()) <= PROVIDER_SECS);
    }

    /// The nodes that sent jobs lately.
    pub(crate) fn provider_set(&self, now: UnixMillis) -> NodeSet {
        let fresh =
            |(_, last): &&(NodeIndex, UnixMillis)| now.secs().saturating_sub(last.secs()) <= PROVIDER_SECS;
        self.providers
            .iter()
            .filter(fresh)
            .fold(NodeSet::EMPTY, |set, (node, _)| set.union(NodeSet::only(*node)))
    }

    /// Returns how many jobs to request from each provider while `waiting` clients wait.
    pub(crate) fn wanted(&self, providers: u32, waiting: u32, now: UnixMillis) -> u32 {
        let by_rate = if providers == 0 { MIN_WANTED } else { self.import_rate(now) / u64::from(providers) };
        by_rate.max(u64::from(waiting)).clamp(MIN_WANTED, u64::from(MAX_JOBS)) as u32
    }
}
