//! Cluster-wide queue statistics and job searches.
//!
//! Every node reports one page at a time (`engine/features/query/dashboard.rs`), and the pages are merged here. Queue statistics are cached
//! briefly, so many open dashboards cost no more than one.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

use super::App;
use super::call::Call;
use super::caller::{Caller, queue_of};
use super::mailbox::Unavailable;
use super::response::Response;
use crate::acl::User;
use crate::engine::internal::PAGE_TIMEOUT;
use crate::types::{FoundJob, JobId, JobSearch, NodeId, Piece, QueueFigures, UnixMillis};

/// Queue statistics are cached for this long, or for [`CACHE_FACTOR`] times what it took to gather them.
const MIN_CACHE_TIME: Duration = Duration::from_millis(900);
const CACHE_FACTOR: u32 = 20;
/// The most scans that one search across a user's queues may take.
const MAX_SCOPES: usize = 32;

/// Which nodes a result covers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Sources {
    /// Nodes that have sent all their pages.
    pub(super) nodes: u64,
    /// Members that have not: they are unreachable, slow, or of an older release.
    pub(super) silent: u64,
}

/// All queues of the cluster.
#[derive(Debug)]
pub(super) struct Queues {
    /// Sorted by name.
    pub(super) rows: Vec<QueueFigures>,
    pub(super) totals: QueueFigures,
    pub(super) sources: Sources,
    pub(super) now: UnixMillis,
}

impl Queues {
    /// The queues that a user may read, with their totals.
    pub(super) fn seen_by(self: Rc<Queues>, user: &User) -> Rc<Queues> {
        if user.may_read(b"*") {
            return self;
        }
        let rows: Vec<QueueFigures> =
            self.rows.iter().filter(|row| user.may_read(&row.name)).cloned().collect();
        Rc::new(Queues { totals: totals_of(&rows), rows, sources: self.sources, now: self.now })
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<&QueueFigures> {
        self.rows.binary_search_by(|row| (*row.name).cmp(name)).ok().map(|at| &self.rows[at])
    }
}

fn totals_of<'a>(queues: impl IntoIterator<Item = &'a QueueFigures>) -> QueueFigures {
    let mut totals = QueueFigures::default();
    queues.into_iter().for_each(|queue| totals.add(queue));
    totals.len = totals.len.saturating_sub(totals.letters);
    totals
}

/// The latest queue statistics and when they expire.
#[derive(Default)]
pub(super) struct QueueCache(Mutex<Option<(Rc<Queues>, Instant)>>);

impl QueueCache {
    pub(super) async fn invalidate(&self) {
        *self.0.lock().await = None;
    }
}

/// The result of a job search.
#[derive(Debug, Default)]
pub(super) struct Jobs {
    /// How many jobs match.
    pub(super) matches: u64,
    /// The first of them.
    pub(super) jobs: Vec<FoundJob<'static>>,
    pub(super) sources: Sources,
    pub(super) now: UnixMillis,
    /// The fingerprints of the completion records among the matches, which every holder of a job reports.
    records: HashSet<[u8; 8]>,
}

impl Jobs {
    /// Merges a page in, and narrows the search to jobs that could still be among the first.
    fn merge(&mut self, page: Piece<'static>, search: &mut JobSearch<'static>) {
        self.matches += match page.queues.first() {
            Some(row) => {
                row.name.as_chunks().0.iter().filter(|record| self.records.insert(**record)).count() as u64
            }
            None => page.matches,
        };
        self.jobs.extend(page.jobs);
        self.jobs.sort_unstable_by_key(FoundJob::place);
        if search.latest_first {
            self.jobs.reverse();
        }
        let mut seen = BTreeSet::new();
        self.jobs.retain(|found| seen.insert(found.job.id));
        if self.jobs.len() >= search.most as usize {
            self.jobs.truncate(search.most as usize);
            search.before = self.jobs.last().map(FoundJob::place).or(search.before);
        }
    }
}

impl App {
    pub(super) async fn cluster_queues(&self) -> Result<Rc<Queues>, Unavailable> {
        // Concurrent requests wait for the same scan.
        let mut cache = self.queue_cache.0.lock().await;
        if let Some((queues, _)) = cache.as_ref().filter(|(_, expiry)| *expiry > Instant::now()) {
            return Ok(Rc::clone(queues));
        }
        let begin = Instant::now();
        let mut queues: BTreeMap<Box<[u8]>, QueueFigures> = BTreeMap::new();
        let (sources, now) = self
            .scan_nodes(0, &mut None, |_, page, _| {
                for queue in page.queues {
                    match queues.get_mut(&queue.name) {
                        Some(known) => known.add(&queue),
                        None => drop(queues.insert(queue.name.clone(), queue)),
                    }
                }
            })
            .await?;
        let totals = totals_of(queues.values());
        let rows = queues.into_values().filter(|queue| !only_keeps_letters(queue)).collect();
        let queues = Rc::new(Queues { rows, totals, sources, now });
        // Waiting for a silent node is no work, and must not freeze the dashboard during an outage.
        let work = begin.elapsed().saturating_sub(if sources.silent > 0 {
            Duration::from_millis(PAGE_TIMEOUT.0)
        } else {
            Duration::ZERO
        });
        *cache = Some((Rc::clone(&queues), Instant::now() + MIN_CACHE_TIME.max(work * CACHE_FACTOR)));
        Ok(queues)
    }

    /// The first matching jobs that the caller may see, from all nodes.
    pub(super) async fn cluster_jobs(
        &self,
        search: JobSearch<'static>,
        caller: &Caller,
    ) -> Result<Jobs, Response> {
        let is_by_id = JobId::parse(&search.text).is_ok();
        let scopes = if search.queue.is_some() || is_by_id || caller.user.may_read(b"*") {
            vec![search.queue.clone()]
        } else {
            let queues = self.cluster_queues().await?;
            scopes_of(&caller.user, &queues).into_iter().map(|scope| Some(scope.into())).collect()
        };
        if scopes.len() > MAX_SCOPES {
            return Err(Response::text(
                400,
                "the user's patterns match too many separate queues; choose one\n",
            ));
        }
        // An ID finds its job in any queue, and dead letters lie in another queue than the one that is named.
        let named = search.queue.clone().filter(|_| !is_by_id && !search.dead);
        let is_shown = |job: &FoundJob<'_>| {
            caller.sees(job) && named.as_deref().is_none_or(|named| queue_of(job) == Some(named))
        };
        let _permit = self.dashboard_scans.acquire().await;
        let (mut found, mut search) = (Jobs::default(), Some(search));
        for scope in scopes {
            search.iter_mut().for_each(|search| search.queue.clone_from(&scope));
            (found.sources, found.now) = self
                .scan_nodes(0, &mut search, |_, mut page, search| {
                    // Nodes know no permissions, and those of older releases ignore the queue of completion records.
                    if !page.jobs.iter().all(is_shown) {
                        page.jobs.retain(is_shown);
                        page.matches = page.jobs.len() as u64;
                        page.queues.clear();
                    }
                    found.merge(page, search.as_mut().expect("the scan keeps the search"));
                })
                .await?;
        }
        Ok(found)
    }

    /// One job on each node that knows it.
    pub(super) async fn replicas(
        &self,
        id: &[u8],
    ) -> Result<(Vec<(NodeId, FoundJob<'static>)>, UnixMillis), Unavailable> {
        let _permit = self.dashboard_scans.acquire().await;
        let mut search = Some(JobSearch { text: id.to_vec().into(), most: 1, ..JobSearch::default() });
        let mut found = Vec::new();
        let take = |node, page: Piece<'static>, _: &mut _| {
            found.extend(page.jobs.into_iter().map(|job| (node, job)))
        };
        let (_, now) = self.scan_nodes(0, &mut search, take).await?;
        Ok((found, now))
    }

    /// Fetches all pages from `cursor` on, from all nodes in parallel. `take` may narrow the search.
    pub(super) async fn scan_nodes(
        &self,
        cursor: u64,
        search: &mut Option<JobSearch<'static>>,
        mut take: impl FnMut(NodeId, Piece<'static>, &mut Option<JobSearch<'static>>),
    ) -> Result<(Sources, UnixMillis), Unavailable> {
        let ((nodes, silent), now) = self.event_loop.read(|engine, now| (engine.nodes_to_ask(), now)).await?;
        let mut sources = Sources { nodes: 0, silent };
        let mut open: Vec<(NodeId, u64)> = nodes.into_iter().map(|node| (node, cursor)).collect();
        while !open.is_empty() {
            let (asked, cursors, wanted) = (open.len(), std::mem::take(&mut open), search.clone());
            let pages = self.event_loop.call(|to| Call::Pages { cursors, search: wanted, to }).await?;
            sources.silent += (asked - pages.len()) as u64;
            for (node, page) in pages {
                match page.next {
                    0 => sources.nodes += 1,
                    next => open.push((node, next)),
                }
                take(node, page, search);
            }
        }
        Ok((sources, now))
    }
}

/// Disjoint names and `prefix*` patterns that cover all queues that the user may read.
fn scopes_of(user: &User, queues: &Queues) -> Vec<Vec<u8>> {
    let patterns = user.queue_rules().filter_map(|rule| Some(rule.split_once('~')?.1.as_bytes().to_vec()));
    let plain = patterns.filter(|pattern| !pattern.iter().rev().skip(1).any(|byte| b"*?[\\".contains(byte)));
    let existing = queues.rows.iter().map(|row| row.name.to_vec());
    let mut scopes: Vec<Vec<u8>> = plain.chain(existing).filter(|scope| user.may_read(scope)).collect();
    // A pattern sorts directly before everything that it covers.
    scopes.sort_by(|a, b| {
        let key = |scope| <[u8]>::strip_suffix(scope, b"*").map_or((scope, 1), |prefix| (prefix, 0));
        key(a).cmp(&key(b))
    });
    scopes.dedup_by(|later, kept| {
        later == kept || kept.strip_suffix(b"*").is_some_and(|prefix| later.starts_with(prefix))
    });
    scopes
}

/// Whether a queue only keeps dead letters. They are shown with the queue that they come from.
fn only_keeps_letters(queue: &QueueFigures) -> bool {
    let is_meant_for_them = queue.letters > 0 || queue.name.ends_with(b".dead");
    let has_others = queue.len > queue.letters || queue.dead + queue.delayed + queue.retrying > 0;
    is_meant_for_them && !has_others && queue.in_flight + queue.blocked == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_that_only_keep_dead_letters_are_no_queues_of_their_own() {
        let queue = |name: &[u8], len, letters| QueueFigures {
            name: name.into(),
            len,
            letters,
            ..Default::default()
        };
        assert!(only_keeps_letters(&queue(b"a.dead", 3, 3)) && only_keeps_letters(&queue(b"graves", 3, 3)));
        assert!(only_keeps_letters(&queue(b"a.dead", 0, 0)), "they were sent back");
        assert!(!only_keeps_letters(&queue(b"a", 0, 0)) && !only_keeps_letters(&queue(b"a", 3, 2)));
        assert!(
            !only_keeps_letters(&QueueFigures { blocked: 1, ..queue(b"a.dead", 3, 3) }),
            "a worker looks at them"
        );
    }
}
