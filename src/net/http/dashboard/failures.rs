//! The dead letters and retrying jobs of the cluster, grouped by queue and exception, and by schedule.
//!
//! A *group* counts the failed jobs whose errors have the same pattern (`failure::pattern`). Each node reports its
//! groups in pages, and they are merged here.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde_json::{Value, json};

use super::cluster::Sources;
use super::failure_groups::{Cause, Causes};
use super::{json, partitions};
use crate::net::http::App;
use crate::net::http::caller::Caller;
use crate::net::http::mailbox::Unavailable;
use crate::types::UnixMillis;
use crate::types::failure::{FailureGroup, FailureKey};
use crate::types::pages::{Page, PageRequest};

/// A scan is cached for this multiple of its duration. Scans run only while someone has the dashboard open.
const CACHE_FACTOR: u32 = 4;

/// Identifies a set of failed jobs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Scope {
    /// Whether they are dead letters. Otherwise they wait for a retry.
    pub(super) is_dead: bool,
    pub(super) queue: Vec<u8>,
}

/// The result of a scan for failures.
#[derive(Default)]
pub(in crate::net::http) struct Failures {
    queues: BTreeMap<Scope, Causes>,
    /// The failed jobs of each schedule, whatever their exceptions.
    schedules: BTreeMap<Vec<u8>, BTreeMap<Scope, FailureGroup>>,
    /// The prefixes whose queues share their groups, under the name `PREFIX*`.
    folded: Vec<Vec<u8>>,
    pub(super) sources: Sources,
    pub(super) now: UnixMillis,
}

/// One group of the cluster.
pub(super) struct Group<'a> {
    pub(super) scope: &'a Scope,
    pub(super) pattern: &'a [u8],
    pub(super) cause: &'a Cause,
    /// How many jobs the pattern selects.
    pub(super) count: u64,
}

impl Failures {
    /// Merges one node's group into the groups of its queue, and of its schedule if it has one.
    fn add(&mut self, key: FailureKey, group: FailureGroup) {
        let scope = Scope { is_dead: key.is_dead, queue: key.queue };
        if !key.schedule.is_empty() {
            let scopes = self.schedules.entry(key.schedule).or_default();
            scopes
                .entry(scope.clone())
                .and_modify(|known| known.add(&group))
                .or_insert_with(|| group.clone());
        }
        self.queues.entry(scope).or_default().add(key.pattern, group);
    }

    /// Returns the groups of the queues that `is_shown` accepts.
    pub(super) fn groups(&self, is_shown: impl Fn(&[u8]) -> bool) -> Vec<Group<'_>> {
        let scopes = self.queues.iter().filter(|(scope, _)| is_shown(&scope.queue));
        scopes
            .flat_map(|(scope, causes)| {
                causes.iter().map(move |(pattern, cause)| Group {
                    scope,
                    pattern,
                    cause,
                    count: causes.selected_by(pattern),
                })
            })
            .collect()
    }

    /// Returns the names of the queues with failures that the caller may see, each once.
    pub(super) fn queues(&self, caller: &Caller) -> BTreeSet<&[u8]> {
        self.queues.keys().map(|scope| &scope.queue[..]).filter(|name| caller.user.may_read(name)).collect()
    }

    /// Returns the groups that the caller may see, with those of all queues under each of `prefixes` merged.
    pub(super) fn fold(&self, prefixes: &[&[u8]], caller: &Caller) -> Failures {
        let folded = prefixes.iter().map(|prefix| prefix.to_vec()).collect();
        let mut result = Failures { folded, sources: self.sources, now: self.now, ..Failures::default() };
        for (Scope { is_dead, queue: name }, causes) in
            self.queues.iter().filter(|(scope, _)| caller.user.may_read(&scope.queue))
        {
            let scope = Scope { is_dead: *is_dead, queue: result.shown_name(name) };
            result
                .queues
                .entry(scope)
                .and_modify(|known| known.merge(causes))
                .or_insert_with(|| causes.clone());
        }
        result
    }

    /// Returns the name under which the groups of a queue are listed.
    pub(super) fn shown_name(&self, queue: &[u8]) -> Vec<u8> {
        let prefix = self.folded.iter().find(|prefix| queue.starts_with(prefix));
        prefix.map_or_else(|| queue.to_vec(), |prefix| partitions::pattern(prefix))
    }

    /// Returns the name and the pattern of the group that has the dead letters of `queue` with `pattern`.
    pub(super) fn dead_group_of(&self, queue: &[u8], pattern: &[u8]) -> Option<(&[u8], &[u8])> {
        let (scope, causes) =
            self.queues.get_key_value(&Scope { is_dead: true, queue: self.shown_name(queue) })?;
        Some((&scope.queue[..], causes.group_of(pattern)?))
    }

    /// Whether a group's name stands for a prefix.
    pub(super) fn is_sum(&self, name: &[u8]) -> bool {
        self.folded.iter().any(|prefix| name.strip_suffix(b"*") == Some(&prefix[..]))
    }

    /// Returns the failed jobs of a schedule that the caller may see, one entry for each queue and state.
    pub(super) fn of_schedule(&self, name: &[u8], caller: &Caller) -> Value {
        // In reverse order, dead letters come first.
        let scopes = self.schedules.get(name).into_iter().flatten().rev();
        scopes
            .filter(|(scope, _)| caller.user.may_read(&scope.queue))
            .map(|(scope, group)| row(scope, b"", group))
            .collect()
    }
}

impl App {
    /// Returns the failures of all nodes, from the cache if they are recent.
    pub(super) async fn cluster_failures(&self) -> Result<Rc<Failures>, Unavailable> {
        let scan = async {
            let mut failures = Failures::default();
            let (sources, now) = self
                .scan_nodes(PageRequest::Failures { slot: 0 }, |_, _, page, _| {
                    if let Page::Failures(groups) = page {
                        groups.into_iter().for_each(|(key, group)| failures.add(key, group));
                    }
                })
                .await?;
            Ok((Failures { sources, now, ..failures }, sources))
        };
        self.failure_cache.get_or_scan(CACHE_FACTOR, scan).await
    }
}

pub(super) fn row(Scope { is_dead, queue }: &Scope, pattern: &[u8], group: &FailureGroup) -> Value {
    json!({
        "queue": json::bytes(queue),
        "state": if *is_dead { "dead" } else { "retrying" },
        "error": (!pattern.is_empty()).then(|| json::bytes(pattern)),
        "example": String::from_utf8_lossy(&group.example),
        "uniform": group.is_uniform,
        "count": group.count,
        "first": group.first.0,
        "last": group.last.0,
    })
}
