//! Supplies job bodies to filters with BODY: limits how much one step parses, because steps must be short, and keeps a
//! small cache of spilled bodies.
//!
//! A *fetch* asks the I/O layer to read several spilled bodies.
//!
//! JSCAN, MOVE, admission and fan-out cannot wait for the disk, but all of them retry. An operation that meets a
//! spilled body requests it along with those that it will need next, and finds them in the cache when it retries. The
//! cache counts against `maxmemory`.

use std::collections::{BTreeMap, VecDeque};

use crate::engine::api::Effects;
use crate::engine::api::spill::{Fetch, Purpose};
use crate::engine::runtime::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::derived::is_derived;
use crate::engine::store::job::Job;
use crate::engine::store::job_table::JobTable;
use crate::engine::store::lifecycle::due::Due;
use crate::engine::store::memory::Memory;
use crate::engine::store::phase::Phase;
use crate::types::{Filter, JobId, JsonBody, Millis, PendingBody, ReadFailure, SpilledBody, UnixMillis};

/// A batch of a scan ends with the body that brings its total to this many bytes.
pub(crate) const PARSED_AT_ONCE: usize = 256 << 10;
/// The overhead that is counted for each body.
const BODY_OVERHEAD: usize = 256;
/// The size of one fetch, unless `maxmemory` is small.
const MAX_FETCH_BYTES: usize = 1 << 20;
/// How many fetches the cache holds, so that scans which run together do not evict each other's bodies.
const FETCHES_CACHED: usize = 4;
/// The maximum number of jobs requested for the next fetch. A caller whose request does not fit asks again later.
const MAX_WANTED: usize = 4096;
/// How long the cache is kept after its last fetch, and how long an unfinished fetch blocks the next one.
const CACHE_TTL: Millis = Millis(60_000);

#[derive(Debug, Default)]
pub(crate) struct FilterBodies {
    cached: BTreeMap<JobId, PendingBody>,
    /// The oldest first.
    order: VecDeque<JobId>,
    bytes: usize,
    /// How many bodies the last fetch returned. They are not evicted, or their scan would never advance.
    last_fetched: usize,
    /// The jobs whose bodies the next fetch reads.
    wanted: Vec<JobId>,
    is_fetching: bool,
    /// When the cache is dropped.
    expires_at: Option<UnixMillis>,
}

impl FilterBodies {
    /// Returns when `Store::fetch_bodies_for_filters` must next run. Time 0 means at once.
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        if self.wanted.is_empty() || self.is_fetching { self.expires_at } else { Some(UnixMillis(0)) }
    }

    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Evicts all bodies except those of the last fetch. Called when memory is low.
    pub(crate) fn keep_last_fetch(&mut self) {
        self.evict(0, self.last_fetched);
    }

    /// Evicts the oldest bodies until at most `max_bytes` or only `min_bodies` remain.
    fn evict(&mut self, max_bytes: usize, min_bodies: usize) {
        while self.bytes > max_bytes
            && self.order.len() > min_bodies
            && let Some(old) = self.order.pop_front().and_then(|job| self.cached.remove(&job))
        {
            self.bytes -= cost(old.wanted());
        }
    }

    /// Returns the cached read of a job's body, unless the body has since moved away from `at`.
    fn get(&self, job: &JobId, at: SpilledBody) -> Option<&PendingBody> {
        self.cached.get(job).filter(|read| read.at() == at)
    }

    /// Returns a job's body for filtering, or `None` if it is spilled and has not been fetched.
    pub(crate) fn body_of<'a>(&'a self, job: &'a Job) -> Option<Result<JsonBody<'a>, ReadFailure>> {
        let bytes = match job.body().bytes() {
            Ok(bytes) => bytes,
            // Filters do not parse a body this long, so it need not be read.
            Err(_) if job.body().len() > JsonBody::MAX_LEN => b"",
            Err(at) => {
                let read = self.get(&job.id, at)?;
                if let Some(failure) = read.failure() {
                    return Some(Err(failure));
                }
                read.bytes()?
            }
        };
        Some(Ok(JsonBody::new(bytes)))
    }

    /// Whether a job within [`Store::filterable_slots`] matches `filter`. A job whose body cannot be read does not.
    pub(crate) fn passes(&self, jobs: &JobTable, job: &Job, filter: &Filter) -> bool {
        self.verdict(jobs, job, filter).unwrap_or(false)
    }

    /// Like [`FilterBodies::passes`], but returns an error if the result depends on a body that cannot be read.
    pub(crate) fn verdict(&self, jobs: &JobTable, job: &Job, filter: &Filter) -> Result<bool, ReadFailure> {
        let extras = jobs.extras(job);
        if !filter.reads_body() {
            return Ok(filter.admits(extras));
        }
        match self.body_of(job) {
            Some(Ok(body)) => Ok(filter.admits_job(extras, &body)),
            Some(Err(failure)) if filter.admits_job(extras, &JsonBody::unknown()) => Err(failure),
            Some(Err(_)) | None => Ok(false),
        }
    }

    /// Drops failed reads from the cache, so that they are retried.
    pub(crate) fn forget_failed_reads(&mut self) {
        let FilterBodies { cached, order, bytes, .. } = self;
        for (_, read) in cached.extract_if(.., |_, read| read.failure().is_some()) {
            *bytes -= cost(read.wanted());
        }
        order.retain(|job| cached.contains_key(job));
    }
}

/// Returns the cost of filtering a body of this length. Filters do not parse bodies over the maximum length.
fn cost(len: usize) -> usize {
    BODY_OVERHEAD + if len <= JsonBody::MAX_LEN { len } else { 0 }
}

impl Memory {
    fn fetch_size_for_filters(&self) -> usize {
        (self.transfer_window() as usize / FETCHES_CACHED).clamp(1, MAX_FETCH_BYTES)
    }
}

impl Store {
    /// Determines how far a scan from `cursor` can apply a filter with BODY in this step. Returns the slot before which
    /// the scan must stop, if any, and requests the bodies that are missing from there on.
    pub(crate) fn filterable_slots(
        &mut self,
        cursor: u64,
        slots: usize,
        filter: &Filter,
        is_candidate: impl Fn(&Job) -> bool,
    ) -> Option<u64> {
        let (mut end, mut missing, mut bytes) = (None, Vec::new(), 0);
        self.jobs.scan(cursor, slots, |index, job| {
            // The attributes alone may rule a job out.
            if !is_candidate(job) || !filter.admits_job(self.jobs.extras(job), &JsonBody::unknown()) {
                return true;
            }
            if end.is_none() && bytes >= PARSED_AT_ONCE {
                end = Some(u64::from(index.0));
                return false;
            }
            if self.spill.for_filters.body_of(job).is_none() {
                end.get_or_insert(u64::from(index.0));
                missing.push(index);
            }
            bytes += cost(job.body().len());
            end.is_none() || bytes < MAX_FETCH_BYTES
        });
        self.want_bodies(missing);
        end
    }

    /// Requests the body of a job that is about to enter a topic, and those of the next jobs of its queue.
    pub(crate) fn want_bodies_from(&mut self, job: JobIndex) {
        let queue = self.queues.queue(self.jobs[job].queue);
        let next = queue.into_iter().flat_map(|queue| queue.iter(&self.jobs)).take(MAX_WANTED / 4);
        let wanted = [job].into_iter().chain(next).collect();
        self.want_bodies(wanted);
    }

    /// Lists jobs for the next fetch. Does nothing while a fetch is running, because callers ask again.
    fn want_bodies(&mut self, jobs: Vec<JobIndex>) {
        let bodies = &mut self.spill.for_filters;
        if !bodies.is_fetching && !jobs.is_empty() {
            let room = MAX_WANTED - bodies.wanted.len();
            bodies.wanted.extend(jobs.into_iter().take(room).map(|job| self.jobs[job].id));
            self.agenda.work_by(self.now);
        }
    }

    /// Starts one fetch of the wanted bodies that are not cached, and drops the cache if it has expired.
    pub(crate) fn fetch_bodies_for_filters(&mut self, out: &mut Effects) {
        let fetch_size = self.memory.fetch_size_for_filters();
        let bodies = &mut self.spill.for_filters;
        let wanted = std::mem::take(&mut bodies.wanted);
        if bodies.expires_at.is_some_and(|at| at <= self.now) {
            *bodies = FilterBodies::default();
        }
        let (mut reads, mut bytes) = (BTreeMap::new(), 0);
        for job in wanted.iter().filter_map(|id| self.jobs.find(id)).map(|index| &self.jobs[index]) {
            if let Some(at) = job.body().spilled().filter(|_| job.body().len() <= JsonBody::MAX_LEN)
                && bytes < fetch_size
                && bodies.get(&job.id, at).is_none()
                && reads.insert((at, job.id), PendingBody::whole(job.id, at)).is_none()
            {
                bytes += cost(job.body().len());
            }
        }
        if !reads.is_empty() {
            (bodies.is_fetching, bodies.expires_at) = (true, Some(self.now + CACHE_TTL));
            out.fetch(Fetch { bodies: reads.into_values().collect(), purpose: Purpose::Filters });
        }
    }

    /// Stores the bodies of a completed fetch in the cache.
    pub(crate) fn on_filter_bodies_fetched(&mut self, reads: Vec<PendingBody>) {
        for read in &reads {
            // Wake a waiting fan-out now. By its next timer, the body could have been evicted again.
            let waits = |job: &Job| {
                job.phase == Phase::AwaitingFanOut && job.is_owned() && is_derived(self.jobs.extras(job))
            };
            if let Some(index) = self.jobs.find(&read.job()).filter(|index| waits(&self.jobs[*index])) {
                self.set_due(index, Due::In(Millis(0)));
            }
        }
        let max_bytes = FETCHES_CACHED * self.memory.fetch_size_for_filters();
        let bodies = &mut self.spill.for_filters;
        bodies.last_fetched = reads.len();
        (bodies.is_fetching, bodies.expires_at) = (false, Some(self.now + CACHE_TTL));
        self.agenda.work_by(self.now + CACHE_TTL);
        for read in reads.into_iter().filter(PendingBody::is_complete) {
            bodies.bytes += cost(read.wanted());
            let job = read.job();
            match bodies.cached.insert(job, read) {
                Some(old) => bodies.bytes -= cost(old.wanted()),
                None => bodies.order.push_back(job),
            }
        }
        // A large body fills a whole fetch, so keep a minimum number of bodies regardless of their size.
        bodies.evict(max_bytes, bodies.last_fetched.max(FETCHES_CACHED - 1));
    }
}
