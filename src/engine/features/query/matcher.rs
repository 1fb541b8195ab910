//! Decides which jobs of this node a search finds. The dashboard's lists and the bulk operations share it, so that an action
//! applies to exactly the jobs that were listed.
//!
//! A search has two texts: `find` is looked for in the start of the body, and `contains` (the *needle*) in the whole
//! body. Both are also looked for in the job's key, attributes and last error, as far as a user wrote them
//! (`written.rs`). A page that needs a spilled body is built again after the body was read.

use std::cell::Cell;

use super::dashboard::{reported_state, shown_part, time_of};
use super::written::Sought;
use crate::engine::api::JobState;
use crate::engine::api::request::states::JobStates;
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::engine::store::derived::{dead_letter_source, derived_suffix, is_derived_queue_hidden_from};
use crate::engine::store::{BodyReads, Job, Phase};
use crate::types::RetainedJob;
use crate::types::criteria::Criteria;
use crate::types::extras::{ATTRIBUTES, GROUP, Pairs, RESULT, RETAINED};
use crate::types::failure::{self, LastFailure};
use crate::types::search::{Mode, Search};
use crate::types::text_search::Needle;
use crate::types::{Ctime, Extras, Filter, FilterError, JobId, JsonBody, NodeSet};

/// A page ends at the job where the examined bytes reach this limit, which takes about a millisecond.
const BYTES_PER_PAGE: usize = 256 << 10;
/// The fixed cost, in bytes, of checking one job against an extended criterion.
const BYTES_PER_JOB: usize = 128;

/// A search, prepared for one page of this node.
pub(crate) struct JobMatcher<'a> {
    search: &'a Search,
    /// The text of FIND, unless it is a job ID. The caller looks that job up directly.
    find: &'a [u8],
    pub(super) states: JobStates,
    /// Whether `states` are those that the dashboard shows, which differ for snoozed and prepared jobs, and whether an
    /// error names exactly one failure group.
    is_for_dashboard: bool,
    /// The queue that the jobs are in. Dead letters are selected by the queue that they come from instead.
    queue: Option<QueueId>,
    /// What the names of the queues begin with, if the search's name stands for a prefix.
    prefix: Option<&'a [u8]>,
    reachable: NodeSet,
    needle: Option<Needle>,
    filter: Option<Result<Filter, FilterError>>,
    /// `find` and `contains` if they have the form `name=value`, split once because they may be too long to split for
    /// each job.
    find_attribute: Option<(&'a [u8], &'a [u8])>,
    needle_attribute: Option<(&'a [u8], Needle)>,
    reads: &'a BodyReads,
    /// The bytes examined so far. Spilled bodies count even before they are fetched, so that a second attempt ends at
    /// the same job as the first.
    examined_bytes: Cell<usize>,
}

impl<'a> JobMatcher<'a> {
    pub(crate) fn new(local: &Local, search: &'a Search, reads: &'a BodyReads) -> JobMatcher<'a> {
        let criteria = &search.criteria;
        let (find, contains): (&[u8], &[u8]) = match criteria.job_id() {
            None => (&criteria.find, &criteria.contains),
            Some(_) if JobId::parse(&criteria.find).is_ok() => (b"", &criteria.contains),
            Some(_) => (&criteria.find, b""),
        };
        let split = |text: &'a [u8]| {
            text.iter().position(|byte| *byte == b'=').map(|at| (&text[..at], &text[at + 1..]))
        };
        let prefix = search.prefix().filter(|_| search.mode == Mode::Prefix);
        let queue = search.queue.as_deref().filter(|_| !search.dead && prefix.is_none());
        JobMatcher {
            search,
            find,
            states: JobStates::from_bits(search.states),
            is_for_dashboard: false,
            queue: queue.map(|name| local.store.queues.find(name).unwrap_or(QueueId::NONE)),
            prefix,
            reachable: local.nodes.query_recipients(),
            needle: (!contains.is_empty()).then(|| Needle::new(contains)),
            filter: (!criteria.filter.is_empty()).then(|| Filter::parse(&criteria.filter)),
            find_attribute: split(find),
            needle_attribute: split(contains).map(|(name, start)| (name, Needle::new(start))),
            reads,
            examined_bytes: Cell::new(0),
        }
    }

    /// Adapts the matcher to the dashboard, for which a name that ends with `*` is always a prefix.
    pub(super) fn for_dashboard(self) -> JobMatcher<'a> {
        let prefix = self.search.prefix();
        JobMatcher { is_for_dashboard: true, queue: self.queue.filter(|_| prefix.is_none()), prefix, ..self }
    }

    /// Returns the time by which the job is sorted, or `None` if the search does not find it on this node.
    pub(crate) fn sort_time_if_match(&self, local: &Local, job: &Job) -> Option<Ctime> {
        if !self.may_be_in_queue(job) {
            return None;
        }
        let (state, part) = reported_state(local, job, self.reachable)?;
        let selected_part = if self.is_for_dashboard { shown_part(&local.store, job, part) } else { part };
        let is_found = self.states.admits(state, selected_part)
            && (state, selected_part) != (JobState::Active, None)
            && self.matches_in_any_state(local, job);
        is_found.then(|| time_of(job, part, local.store.now))
    }

    /// Whether the search finds a job or replica, whatever its state, and whichever node is responsible for it.
    pub(crate) fn matches_in_any_state(&self, local: &Local, job: &Job) -> bool {
        // Only a command that names their queue finds the records of periodic tasks.
        let finds_records = self.queue.is_some() && !self.is_for_dashboard;
        self.may_be_in_queue(job)
            && (finds_records || !local.store.is_schedule_record(job))
            && self.admits_names(local, job)
            && (self.search.criteria.is_empty() || self.meets_criteria(job, local.store.jobs.extras(job)))
    }

    /// Whether this node is the one that reports a job, so that each is counted once.
    pub(crate) fn is_responsible(&self, local: &Local, job: &Job) -> bool {
        reported_state(local, job, self.reachable).is_some()
    }

    fn may_be_in_queue(&self, job: &Job) -> bool {
        self.queue.is_none_or(|queue| queue == job.queue) && job.queue != QueueId::NONE
    }

    /// Returns the patterns that select a job's last failure, if the job is of the search's queue. Another node may be
    /// responsible for it.
    pub(crate) fn failure_patterns(&self, local: &Local, job: &Job) -> Vec<Vec<u8>> {
        let extras = local.store.jobs.extras(job);
        let is_of_queue = self.queue.is_none_or(|queue| queue == job.queue) && self.admits_names(local, job);
        if !is_of_queue || job.phase == Phase::Ended {
            return Vec::new();
        }
        failure::selecting_patterns(extras).inspect(|_| self.charge(BYTES_PER_JOB)).collect()
    }

    /// Returns whether the page has used its budget and must end, so that clients are not delayed.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.examined_bytes.get() >= BYTES_PER_PAGE
    }

    /// Returns whether the search finds a completion record. Records have no attributes, error or group to select them by.
    pub(super) fn admits_outcome(&self, id: JobId, record: &Extras<'_>) -> bool {
        let find = self.find;
        if !self.search.criteria.is_text_only() {
            return false;
        }
        if find.is_empty() && self.needle.is_none() {
            return true;
        }
        let whole = self.reads.outcome(id, record);
        // Charge only the record. Retained bodies on disk are limited separately, by `BodyReads::used_bytes`.
        self.charge(record.bytes().len());
        let retained = whole.get(RETAINED).and_then(RetainedJob::read);
        let has = |sought: Sought<'_>| {
            sought.is_in_extras(&whole)
                || whole.get(RESULT).is_some_and(|result| sought.is_in_body(result))
                || retained
                    .is_some_and(|job| sought.is_in_attributes(job.attributes) || sought.is_in_body(job.body))
        };
        let text = &self.search.criteria.contains;
        (find.is_empty() || has(Sought { text: find, is_in: &|bytes| contains_ascii(bytes, find) }))
            && self
                .needle
                .as_ref()
                .is_none_or(|needle| has(Sought { text, is_in: &|bytes| needle.is_in(bytes) }))
    }

    /// Returns whether the search accepts a job by the prefix of its queue, and a dead letter by its source queue.
    fn admits_names(&self, local: &Local, job: &Job) -> bool {
        let own_queue = || local.store.queues.name_of(job).unwrap_or_default();
        match (dead_letter_source(local.store.jobs.extras(job)), self.prefix) {
            (None, prefix) => {
                !self.search.dead && prefix.is_none_or(|prefix| own_queue().starts_with(prefix))
            }
            (Some(origin), Some(prefix)) if self.search.dead => origin.starts_with(prefix),
            (Some(origin), None) if self.search.dead => {
                self.search.queue.as_deref().is_none_or(|queue| queue == origin)
            }
            // Other searches find a dead letter only if they name the queue that it is in, at least up to its suffix.
            (Some(_), None) => self.search.queue.is_some(),
            (Some(_), Some(prefix)) => {
                own_queue().starts_with(prefix)
                    && derived_suffix(own_queue()).is_some()
                    && !is_derived_queue_hidden_from(prefix, own_queue())
            }
        }
    }

    /// Returns whether a job meets all criteria. Those that need no body are checked first.
    fn meets_criteria(&self, job: &Job, extras: &Extras<'_>) -> bool {
        let Criteria { error, group, ids, .. } = &self.search.criteria;
        let fails_alike = || {
            self.charge(BYTES_PER_JOB);
            if self.is_for_dashboard {
                return LastFailure::of(extras)
                    .is_some_and(|last| failure::covers(error, &failure::pattern(last.line)));
            }
            failure::selecting_patterns(extras).any(|pattern| failure::covers(error, &pattern))
        };
        (ids.is_empty() || ids.contains(&{ job.id }))
            && (group.is_empty() || extras.get(GROUP) == Some(group))
            && (error.is_empty() || fails_alike())
            && self.passes_filter(job, extras)
            && self.has_needle(job, extras)
            && self.has_find_text(job, extras)
    }

    /// Applies the WHERE filter. No job passes a filter that only a later version can parse, and a job does not pass if
    /// the filter needs its body and that is unreadable.
    fn passes_filter(&self, job: &Job, extras: &Extras<'_>) -> bool {
        let Some(filter) = &self.filter else { return true };
        let Ok(filter) = filter else { return false };
        self.charge(BYTES_PER_JOB);
        if !filter.reads_body() {
            return filter.admits(extras);
        }
        // Avoid reading the body if the filter rejects the job whatever the body is.
        if !filter.admits_job(extras, &JsonBody::unknown()) {
            return false;
        }
        if job.body().len() > JsonBody::MAX_LEN {
            return filter.admits(extras);
        }
        let body = self.body(job);
        body.len() == job.body().len() && filter.admits_job(extras, &JsonBody::new(body))
    }

    fn has_needle(&self, job: &Job, extras: &Extras<'_>) -> bool {
        let Some(needle) = &self.needle else { return true };
        self.charge(BYTES_PER_JOB + extras.bytes().len());
        let sought = Sought { text: &self.search.criteria.contains, is_in: &|bytes| needle.is_in(bytes) };
        self.needle_attribute
            .as_ref()
            .is_some_and(|(name, start)| attributes(extras, name).any(|value| start.begins(value)))
            || sought.is_in_extras(extras)
            || sought.is_in_body(self.body(job))
    }

    fn has_find_text(&self, job: &Job, extras: &Extras<'_>) -> bool {
        let text = self.find;
        let begins = |value: &[u8], start: &[u8]| {
            value.get(..start.len()).is_some_and(|part| part.eq_ignore_ascii_case(start))
        };
        let sought = Sought { text, is_in: &|bytes| contains_ascii(bytes, text) };
        text.is_empty()
            || self
                .find_attribute
                .is_some_and(|(name, start)| attributes(extras, name).any(|value| begins(value, start)))
            || sought.is_in_extras(extras)
            || sought.is_in_body(self.reads.head(job))
    }

    /// Returns the whole body, or only its head if it is too long for filters.
    fn body<'j>(&'j self, job: &'j Job) -> &'j [u8] {
        if job.body().len() > JsonBody::MAX_LEN {
            return self.reads.head(job);
        }
        self.charge(job.body().len());
        self.reads.whole(job)
    }

    /// Counts examined bytes against the page's budget.
    fn charge(&self, bytes: usize) {
        self.examined_bytes.update(|examined| examined + bytes);
    }
}

/// Returns the values of the job's attributes that have this name, in any case of ASCII letters.
fn attributes<'e>(extras: &'e Extras<'_>, name: &[u8]) -> impl Iterator<Item = &'e [u8]> {
    let pairs = Pairs::new(extras.get(ATTRIBUTES).unwrap_or_default());
    pairs.filter(move |(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

/// Returns whether `bytes` contain `text`, in any case of ASCII letters.
fn contains_ascii(bytes: &[u8], text: &[u8]) -> bool {
    let [first, ..] = text else { return true };
    let (lower, upper) = (first.to_ascii_lowercase(), first.to_ascii_uppercase());
    memchr::memchr2_iter(lower, upper, bytes)
        .any(|at| bytes[at..].get(..text.len()).is_some_and(|part| part.eq_ignore_ascii_case(text)))
}
