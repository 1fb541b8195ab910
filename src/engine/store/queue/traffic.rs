//! The per-queue state for routing jobs between nodes: requests for jobs, the nodes that supply them, and the import
//! rate.

use super::demand::Demand;
use super::line::WaiterKey;
use super::pulls::Pulls;
use super::suppliers::Suppliers;
use super::watchers::Watchers;
use crate::bus::MAX_JOBS;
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

/// One queue's state for routing jobs between nodes.
#[derive(Clone, Debug)]
pub(crate) struct Traffic {
    /// The requests that were broadcast.
    pub(crate) all: Asked,
    pub(crate) pulls: Pulls,
    pub(crate) suppliers: Suppliers,
    pub(crate) watchers: Watchers,
    /// How many jobs the clients that wait outside the line will take (`delivery/getjob/gathering.rs`).
    pub(crate) earmarks: u32,
    /// The `NOHANG` clients that wait for the vote or the permit of a job (`delivery/routing/polls.rs`).
    pub(crate) held_polls: Vec<WaiterKey>,
    /// The requests that were sent to the providers only.
    pub(crate) providers_asked: Asked,
    /// Nodes that sent or offered jobs, and when they last did.
    pub(crate) providers: Vec<(NodeIndex, UnixMillis)>,
    current: Bucket,
    previous: Bucket,
    /// The supply and demand that is reported to nodes that support queue coordinators.
    pub(crate) demand: Demand,
    /// When the queue's supply and demand are next evaluated, if that is scheduled.
    pub(crate) ask_at: Option<UnixMillis>,
}

impl Traffic {
    pub(crate) fn new(now: UnixMillis) -> Traffic {
        let bucket = Bucket { since: now, count: 0 };
        Traffic {
            all: Asked::default(),
            pulls: Pulls::default(),
            suppliers: Suppliers::default(),
            watchers: Watchers::default(),
            earmarks: 0,
            held_polls: Vec::new(),
            providers_asked: Asked::default(),
            providers: Vec::new(),
            current: bucket,
            previous: bucket,
            demand: Demand::new(now),
            ask_at: None,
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

    /// Whether a client or a node follows the queue from outside its line.
    #[inline]
    pub(crate) fn has_followers(&self) -> bool {
        self.earmarks > 0 || !self.held_polls.is_empty() || !self.watchers.is_empty()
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
