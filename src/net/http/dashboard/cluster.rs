//! Cluster-wide queue statistics and job searches.
//!
//! Every node reports one page at a time (`engine/features/query/dashboard.rs`), and the pages are merged here. Queue statistics are cached
//! briefly, so many open dashboards cost no more than one.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

use super::json::state;
use super::pauses;
use crate::acl::User;
use crate::engine::{MAX_JOBS_PER_PAGE, PAGE_TIMEOUT};
use crate::net::http::App;
use crate::net::http::call::Call;
use crate::net::http::caller::{Caller, queue_of};
use crate::net::http::mailbox::Unavailable;
use crate::net::http::response::Response;
use crate::types::criteria::Criteria;
use crate::types::extras::RUN_TIME;
use crate::types::pages::{Answer, Matches, Page, PageRequest};
use crate::types::search::Search;
use crate::types::{FoundJob, JobId, NodeId, QueueFigures, UnixMillis};

/// A scan of the cluster is cached for at least this long.
const MIN_CACHE_TIME: Duration = Duration::from_millis(900);
/// Queue statistics are cached for this multiple of the scan's duration, because open dashboards ask continuously.
pub(super) const QUEUE_CACHE_FACTOR: u32 = 20;
/// The most queues or prefixes that one search scans, for a user who may read only some queues.
const MAX_SCOPES: usize = 32;

/// Which nodes a result covers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::net::http) struct Sources {
    /// Nodes that have sent all their pages.
    pub(in crate::net::http) nodes: u64,
    /// Members that have not sent all their pages: they are unreachable, slow, or run RC1.
    pub(in crate::net::http) silent: u64,
}

/// All queues of the cluster.
#[derive(Debug)]
pub(in crate::net::http) struct Queues {
    /// Sorted by name.
    pub(in crate::net::http) rows: Vec<QueueFigures>,
    /// The queues that `rows` leaves out, because they hold only dead letters. Empty in a restricted user's view.
    pub(in crate::net::http) dead_letter_queues: Vec<QueueFigures>,
    pub(super) totals: QueueFigures,
    pub(in crate::net::http) sources: Sources,
    pub(super) now: UnixMillis,
}

impl Queues {
    /// Returns the queues that `user` may read, with their totals.
    pub(super) fn seen_by(self: Rc<Queues>, user: &User) -> Rc<Queues> {
        if user.may_read(b"*") {
            return self;
        }
        let rows: Vec<QueueFigures> =
            self.rows.iter().filter(|row| user.may_read(&row.name)).cloned().collect();
        Rc::new(Queues {
            totals: totals_of(&rows),
            rows,
            dead_letter_queues: Vec::new(),
            sources: self.sources,
            now: self.now,
        })
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<&QueueFigures> {
        self.rows.binary_search_by(|row| (*row.name).cmp(name)).ok().map(|at| &self.rows[at])
    }
}

pub(super) fn totals_of<'a>(queues: impl IntoIterator<Item = &'a QueueFigures>) -> QueueFigures {
    let mut totals = QueueFigures::default();
    queues.into_iter().for_each(|queue| totals.add(queue));
    // `len` includes the dead letters, which do not count as waiting jobs.
    totals.len = totals.len.saturating_sub(totals.letters);
    totals
}

/// The result of the latest scan of one kind, and when it expires.
pub(in crate::net::http) struct Cache<T>(Mutex<Option<(Rc<T>, Instant)>>);

impl<T> Default for Cache<T> {
    fn default() -> Cache<T> {
        Cache(Mutex::new(None))
    }
}

impl<T> Cache<T> {
    pub(super) async fn invalidate(&self) {
        *self.0.lock().await = None;
    }

    /// Returns the cached result, or else runs `scan` and caches its result for `factor` times its duration. Concurrent
    /// requests wait for the same scan.
    pub(super) async fn get_or_scan(
        &self,
        factor: u32,
        scan: impl Future<Output = Result<(T, Sources), Unavailable>>,
    ) -> Result<Rc<T>, Unavailable> {
        let mut cache = self.0.lock().await;
        if let Some((result, _)) = cache.as_ref().filter(|(_, expiry)| *expiry > Instant::now()) {
            return Ok(Rc::clone(result));
        }
        let begin = Instant::now();
        let (result, sources) = scan.await?;
        // Exclude the wait for a silent node. It causes no load, and a long cache time would freeze the dashboard
        // during an outage.
        let waited = Duration::from_millis(if sources.silent > 0 { PAGE_TIMEOUT.0 } else { 0 });
        let lifetime = MIN_CACHE_TIME.max(begin.elapsed().saturating_sub(waited) * factor);
        Ok(Rc::clone(&cache.insert((Rc::new(result), Instant::now() + lifetime)).0))
    }
}

/// The replicas of one job, as reported by each node.
pub(super) struct Replicas {
    pub(super) jobs: Vec<(NodeId, FoundJob<'static>)>,
    pub(in crate::net::http) sources: Sources,
    pub(super) now: UnixMillis,
}

impl Replicas {
    /// Returns the replica with the most informative state. Only the node that has delivered a job knows its run time.
    pub(super) fn best(&self) -> Option<&FoundJob<'static>> {
        self.jobs.iter().map(|(_, job)| job).max_by_key(|job| (state(job).1, job.job.extras.number(RUN_TIME)))
    }
}

/// The result of a job search.
#[derive(Debug, Default)]
pub(super) struct Jobs {
    /// How many jobs match.
    pub(super) matches: u64,
    /// The first matching jobs, up to the search's limit.
    pub(super) jobs: Vec<FoundJob<'static>>,
    pub(in crate::net::http) sources: Sources,
    pub(super) now: UnixMillis,
    /// The fingerprints of the matching completion records. Every holder of a job reports its record, so these are
    /// needed to count each record once.
    records: HashSet<u64>,
}

impl Jobs {
    /// Returns the result of a search by ID.
    pub(super) fn of(job: Option<FoundJob<'static>>, &Replicas { sources, now, .. }: &Replicas) -> Jobs {
        Jobs { matches: job.is_some().into(), jobs: Vec::from_iter(job), sources, now, ..Jobs::default() }
    }

    /// Merges a page in, and narrows the search to jobs that could still be among the first.
    fn merge(&mut self, page: Page, search: &mut Search, is_shown: impl Fn(&FoundJob<'_>) -> bool) {
        let (Matches { count, mut jobs }, fingerprints) = match page {
            Page::Outcomes(matches, fingerprints) => (matches, fingerprints),
            page => (page.into_matches(), Vec::new()),
        };
        // Nodes do not check permissions. If the page has a job that the caller may not see, its count would reveal such
        // jobs, so only the visible ones are counted.
        self.matches += if !jobs.iter().all(&is_shown) {
            jobs.retain(is_shown);
            jobs.len() as u64
        } else if fingerprints.is_empty() {
            count
        } else {
            fingerprints.into_iter().filter(|record| self.records.insert(*record)).count() as u64
        };
        self.jobs.extend(jobs);
        self.jobs.sort_unstable_by_key(FoundJob::place);
        if search.latest_first {
            self.jobs.reverse();
        }
        let mut seen = BTreeSet::new();
        self.jobs.retain(|found| seen.insert(found.job.id));
        // With a full result, later pages need only contain jobs that come before the last one.
        if self.jobs.len() >= search.most as usize {
            self.jobs.truncate(search.most as usize);
            search.before = self.jobs.last().map(FoundJob::place).or(search.before);
        }
    }
}

impl App {
    pub(in crate::net::http) async fn cluster_queues(&self) -> Result<Rc<Queues>, Unavailable> {
        self.queue_cache.get_or_scan(QUEUE_CACHE_FACTOR, self.scan_queues()).await
    }

    /// Scans every node for the statistics of its queues.
    async fn scan_queues(&self) -> Result<(Queues, Sources), Unavailable> {
        let (mut queues, mut holders) = (BTreeMap::new(), BTreeMap::new());
        let take = |_, request: &PageRequest, page, _: &mut _| {
            let Page::Queues(rows) = page else { return };
            for row in rows {
                if matches!(request, PageRequest::Queues { .. }) {
                    *holders.entry(row.name.clone()).or_default() += 1;
                }
                add_row(&mut queues, row);
            }
        };
        let (sources, now) = self.scan_nodes(PageRequest::Tallies { slot: 0 }, take).await?;
        pauses::count_nodes_without_queue(&mut queues, &holders, sources.nodes, self).await?;
        let totals = totals_of(queues.values());
        let (dead_letter_queues, rows) = queues.into_values().partition(holds_only_dead_letters);
        Ok((Queues { rows, dead_letter_queues, totals, sources, now }, sources))
    }

    /// Returns whether some member runs RC1, which answers none of the dashboard's requests.
    pub(super) async fn has_older_member(&self) -> Result<bool, Unavailable> {
        self.event_loop.read(|engine, _| engine.monitoring().has_rc1_member()).await
    }

    /// The first matching jobs that the caller may see, from all nodes.
    pub(super) async fn cluster_jobs(&self, mut search: Search, caller: &Caller) -> Result<Jobs, Response> {
        // A search names one queue or pattern. For a user who may read only some queues, run one search for each.
        let scopes = if search.queue.is_some() || caller.user.may_read(b"*") {
            vec![search.queue.clone()]
        } else {
            let queues = self.cluster_queues().await?;
            scopes_of(&caller.user, &queues).into_iter().map(Some).collect()
        };
        if scopes.len() > MAX_SCOPES {
            return Err(Response::text(
                400,
                "the user's patterns match too many separate queues; choose one\n",
            ));
        }
        // The results must be in the queue that the search names, except for dead letters, which are stored in another.
        let named = search.queue.clone().filter(|_| !search.dead);
        // A name that ends with `*` is a prefix, unless a queue has exactly that name.
        let prefix = match named.as_deref() {
            Some(name @ [prefix @ .., b'*']) => {
                self.cluster_queues().await?.get(name).is_none().then_some(prefix)
            }
            _ => None,
        };
        let is_named = |queue: Option<&[u8]>| match prefix {
            Some(prefix) => queue.is_some_and(|queue| queue.starts_with(prefix)),
            None => named.is_none() || queue == named.as_deref(),
        };
        let is_shown = |job: &FoundJob<'_>| caller.sees(job) && is_named(queue_of(job));
        let _permit = self.searches.begin(caller).await;
        let mut found = Jobs::default();
        for scope in scopes {
            search.queue = scope;
            let first = PageRequest::Jobs { search: search.clone(), slot: 0 };
            let take = |_, _: &_, page, next: &mut Option<PageRequest>| {
                found.merge(page, &mut search, is_shown);
                if let Some(next) = next.as_mut().and_then(PageRequest::search_mut) {
                    next.before = search.before;
                }
            };
            let (sources, now) = self.scan_nodes(first, take).await?;
            found.now = now;
            // A node that was silent for any scope is missing from the result.
            if sources.silent >= found.sources.silent {
                found.sources = sources;
            }
        }
        Ok(found)
    }

    /// Fetches the replicas of one job from all nodes. `criteria` must select the job by its ID.
    pub(super) async fn replicas(
        &self,
        criteria: Criteria,
        is_shown: impl Fn(&FoundJob<'_>) -> bool,
    ) -> Result<Replicas, Unavailable> {
        let _permit = self.dashboard_scans.acquire().await;
        let (search, mut jobs) = (Search { criteria, most: 1, ..Search::default() }, Vec::new());
        let take = |node, _: &_, page: Page, _: &mut _| {
            jobs.extend(
                page.into_matches().jobs.into_iter().filter(|job| is_shown(job)).map(|job| (node, job)),
            )
        };
        let (sources, now) = self.scan_nodes(PageRequest::Jobs { search, slot: 0 }, take).await?;
        Ok(Replicas { jobs, sources, now })
    }

    /// Returns the state of each job in `ids` that some node knows and that `is_shown` accepts.
    pub(super) async fn states(
        &self,
        ids: &[JobId],
        is_shown: impl Fn(&FoundJob<'_>) -> bool,
    ) -> Result<BTreeMap<JobId, FoundJob<'static>>, Unavailable> {
        let _permit = self.dashboard_scans.acquire().await;
        let mut states = BTreeMap::new();
        for ids in ids.chunks(MAX_JOBS_PER_PAGE) {
            let take = |_, _: &_, page: Page, _: &mut _| {
                for found in page.into_matches().jobs.into_iter().filter(|found| is_shown(found)) {
                    if states.get(&found.job.id).is_none_or(|known| state(known).1 < state(&found).1) {
                        states.insert(found.job.id, found);
                    }
                }
            };
            self.scan_nodes(PageRequest::States(ids.to_vec()), take).await?;
        }
        Ok(states)
    }

    /// Passes the matches of a search to `take`, each once and in no order, until it returns false. Returns the number
    /// of all matches. `take` must check the caller's permissions.
    pub(super) async fn scan_matches(
        &self,
        search: Search,
        mut take: impl FnMut(&FoundJob<'static>) -> bool,
    ) -> Result<(u64, Sources), Unavailable> {
        let search = Search { most: MAX_JOBS_PER_PAGE as u32, ..search };
        let (mut seen, mut matches, mut wants_more) = (HashSet::new(), 0, true);
        let take_page = |_, asked: &PageRequest, page: Page, next: &mut Option<PageRequest>| {
            let PageRequest::Jobs { search, .. } = asked else { return *next = None };
            let Matches { count, jobs } = page.into_matches();
            // A request for the rest of a page gets the count of the whole page again.
            matches += if search.after.is_none() { count } else { 0 };
            if wants_more {
                wants_more = jobs.iter().filter(|found| seen.insert(found.job.id)).all(&mut take);
            }
            // A full page may have omitted matches, so ask for the rest of it before the next page.
            let has_rest = jobs.len() == MAX_JOBS_PER_PAGE && wants_more;
            if has_rest {
                *next = Some(asked.clone());
            }
            if let Some(search) = next.as_mut().and_then(PageRequest::search_mut) {
                search.after = jobs.last().map(FoundJob::place).filter(|_| has_rest);
                // Once `take` has enough, the remaining pages are only counted.
                search.most = if wants_more { search.most } else { 0 };
            }
        };
        let (sources, _) = self.scan_nodes(PageRequest::Jobs { search, slot: 0 }, take_page).await?;
        Ok((matches, sources))
    }

    /// Fetches all pages from `first` on, from all nodes in parallel. `take` gets each page with its node and request,
    /// and may change the request that the node gets next.
    pub(super) async fn scan_nodes(
        &self,
        first: PageRequest,
        mut take: impl FnMut(NodeId, &PageRequest, Page, &mut Option<PageRequest>),
    ) -> Result<(Sources, UnixMillis), Unavailable> {
        let ((nodes, silent), now) = self.event_loop.read(|engine, now| (engine.nodes_to_ask(), now)).await?;
        let mut sources = Sources { nodes: 0, silent };
        let mut open: Vec<(NodeId, PageRequest)> =
            nodes.into_iter().map(|node| (node, first.clone())).collect();
        while !open.is_empty() {
            let mut asked: BTreeMap<NodeId, PageRequest> = open.iter().cloned().collect();
            let requests = std::mem::take(&mut open);
            for (node, Answer { page, mut next }) in
                self.event_loop.call(|to| Call::Pages(requests, to)).await?
            {
                let Some(request) = asked.remove(&node) else { continue };
                take(node, &request, page, &mut next);
                sources.nodes += u64::from(next.is_none());
                open.extend(next.map(|next| (node, next)));
            }
            sources.silent += asked.len() as u64;
        }
        Ok((sources, now))
    }
}

/// Adds a row to the sum of its queue.
pub(super) fn add_row(queues: &mut BTreeMap<Box<[u8]>, QueueFigures>, row: QueueFigures) {
    queues.entry(row.name.clone()).and_modify(|known| known.add(&row)).or_insert(row);
}

/// Disjoint names and `prefix*` patterns that cover all queues that the user may read.
fn scopes_of(user: &User, queues: &Queues) -> Vec<Vec<u8>> {
    // A queue rule has its pattern after `~`. Only patterns with no wildcard before their last byte can be searched
    // for, so the existing queues are added by name.
    let patterns = user.queue_rules().filter_map(|rule| Some(rule.split_once('~')?.1.as_bytes().to_vec()));
    let is_wildcard = |byte: &u8| b"*?[\\".contains(byte);
    let searchable = patterns.filter(|pattern| !pattern.iter().rev().skip(1).any(is_wildcard));
    let existing = queues.rows.iter().map(|row| row.name.to_vec());
    let mut scopes: Vec<Vec<u8>> = searchable.chain(existing).filter(|scope| user.may_read(scope)).collect();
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

/// Whether a queue holds only dead letters. The dashboard hides it, and shows them under their source queue.
pub(super) fn holds_only_dead_letters(queue: &QueueFigures) -> bool {
    let is_meant_for_them = queue.letters > 0 || queue.name.ends_with(b".dead");
    let has_others = queue.len > queue.letters || queue.dead + queue.delayed + queue.retrying > 0;
    is_meant_for_them && !has_others && queue.in_flight + queue.blocked == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_with_only_dead_letters_are_recognized() {
        let queue = |name: &[u8], len, letters| QueueFigures {
            name: name.into(),
            len,
            letters,
            ..Default::default()
        };
        assert!(
            holds_only_dead_letters(&queue(b"a.dead", 3, 3))
                && holds_only_dead_letters(&queue(b"graves", 3, 3))
        );
        assert!(holds_only_dead_letters(&queue(b"a.dead", 0, 0)), "they were sent back");
        assert!(!holds_only_dead_letters(&queue(b"a", 0, 0)) && !holds_only_dead_letters(&queue(b"a", 3, 2)));
        assert!(
            !holds_only_dead_letters(&QueueFigures { blocked: 1, ..queue(b"a.dead", 3, 3) }),
            "a worker looks at them"
        );
    }
}
