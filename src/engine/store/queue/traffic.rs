//! What a node knows about the traffic of one queue between nodes.

use super::demand::Demand;
use super::pulls::Pulls;
use crate::bus::MAX_JOBS;
use crate::types::{ExpBackoff, Millis, NodeIndex, NodeSet, UnixMillis};

/// How many jobs are asked for when it is not known how fast they are consumed, and at least.
const FEWEST_WANTED: u64 = 5;

/// How long a node counts as a provider after its last job, in whole seconds.
const PROVIDER_SECS: u64 = 5;

/// Imports are counted in two buckets of this length, and forgotten after this time.
const BUCKET: Millis = Millis(1000);

const RATE_WINDOW: Millis = Millis(5000);

/// An import rate is not measured over less.
const SHORTEST_MEASURE: Millis = Millis(50);

/// When and how often one kind of question was asked.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Asked {
    last: UnixMillis,
    attempt: u8,
}

impl Asked {
    /// When the next question may be asked.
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

/// What a node knows about the traffic of one queue between nodes.
#[derive(Clone, Debug)]
pub(crate) struct Traffic {
    pub(crate) all: Asked,
    pub(crate) pulls: Pulls,
    pub(crate) providers_asked: Asked,
    /// Nodes that sent jobs, or said that they have some, and when last.
    pub(crate) providers: Vec<(NodeIndex, UnixMillis)>,
    /// Nodes of version 0.1.0 that asked in vain, and until when they are told of jobs.
    pub(crate) askers: Vec<(NodeIndex, UnixMillis)>,
    current: Bucket,
    previous: Bucket,
    /// What the nodes that know coordinators are told.
    pub(crate) demand: Demand,
    /// When it is looked again whether something is to be said about the queue, if it is.
    pub(crate) ask_at: Option<UnixMillis>,
}

impl Traffic {
    pub(crate) fn new(now: UnixMillis) -> Traffic {
        let bucket = Bucket { since: now, count: 0 };
        Traffic {
            all: Asked::default(),
            pulls: Pulls::default(),
            providers_asked: Asked::default(),
            providers: Vec::new(),
            askers: Vec::new(),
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
        let span = now.since(self.previous.since).max(SHORTEST_MEASURE);
        ((self.previous.count + self.current.count) * 1000).div_ceil(span.0)
    }

    pub(crate) fn count_import(&mut self, now: UnixMillis) {
        if now.since(self.current.since) > BUCKET {
            self.previous = self.current;
            self.current = Bucket { since: now, count: 0 };
        }
        self.current.count += 1;
        self.providers_asked.attempt = 0;
    }

    pub(crate) fn add_provider(&mut self, node: NodeIndex, now: UnixMillis) {
        match self.providers.iter_mut().find(|(provider, _)| *provider == node) {
            Some((_, last)) => *last = now,
            None => {
                self.providers.push((node, now));
                self.all.attempt = 0;
            }
        }
    }

    pub(crate) fn add_asker(&mut self, node: NodeIndex, until: UnixMillis) {
        self.askers.retain(|(asker, _)| *asker != node);
        self.askers.push((node, until));
    }

    /// Whether a node is to be told when there are jobs.
    pub(crate) fn has_askers(&self) -> bool {
        !self.askers.is_empty()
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

    /// How many jobs to ask each provider for, when so many clients wait.
    pub(crate) fn wanted(&self, providers: u32, waiting: u32, now: UnixMillis) -> u32 {
        let by_rate =
            if providers == 0 { FEWEST_WANTED } else { self.import_rate(now) / u64::from(providers) };
        by_rate.max(u64::from(waiting)).clamp(FEWEST_WANTED, u64::from(MAX_JOBS)) as u32
    }
}
