//! Finds the failure group that the option ERROR names by an example.
//!
//! One line does not reveal whether `404` is a status code or the number of an order (`types/failure/patterns.rs`). So
//! before a bulk operation touches a job, it looks at the other failures of the queue, as the dashboard does.

use std::collections::BTreeSet;

use crate::engine::features::query::matcher::JobMatcher;
use crate::engine::local::Local;
use crate::engine::store::{BodyReads, JobScan};
use crate::types::failure::{self, MIN_NUMBERS};
use crate::types::search::Search;

/// How many job slots one batch scans.
const SLOTS_PER_BATCH: usize = 2048;
/// The most patterns that are compared.
const MAX_PATTERNS: usize = 200;

/// A scan for the failures that differ from the example only in their numbers.
#[derive(Debug)]
pub(super) struct GroupSearch {
    scan: JobScan,
    /// The example's pattern, with `*` for its possible statuses.
    widest: Vec<u8>,
    found: BTreeSet<Vec<u8>>,
}

impl GroupSearch {
    /// Returns `None` if the search has no example with a possible status.
    pub(super) fn new(search: &Search) -> Option<GroupSearch> {
        let widest = failure::without_statuses(&search.criteria.error);
        (widest != search.criteria.error).then(|| GroupSearch {
            scan: JobScan::START,
            widest,
            found: BTreeSet::new(),
        })
    }

    /// Scans one batch. Returns the pattern of the group once the scan has ended.
    pub(super) fn advance(&mut self, local: &Local, search: &Search) -> Option<Vec<u8>> {
        let reads = BodyReads::default();
        let matcher = JobMatcher::new(local, search, &reads);
        self.scan.visit(&local.store.jobs, SLOTS_PER_BATCH, |_, job| {
            let patterns = matcher.failure_patterns(local, job).into_iter();
            self.found.extend(patterns.filter(|pattern| failure::covers(&self.widest, pattern)));
            self.found.len() < MAX_PATTERNS && !matcher.is_exhausted()
        });
        (!self.scan.is_running() || self.found.len() >= MAX_PATTERNS)
            .then(|| self.group_of(&search.criteria.error))
    }

    /// Widens a pattern wherever another kind of number, or many possible statuses, occur in the place of one.
    fn group_of(&self, example: &[u8]) -> Vec<u8> {
        let is_common = |general: &Vec<u8>| {
            self.found.iter().filter(|known| failure::covers(general, known)).count() >= MIN_NUMBERS
        };
        let mut pattern = example.to_vec();
        loop {
            let covering =
                self.found.iter().find(|known| **known != pattern && failure::covers(known, &pattern));
            let wider =
                covering.cloned().or_else(|| failure::status_generalizations(&pattern).find(is_common));
            match wider {
                Some(wider) => pattern = wider,
                None => return pattern,
            }
        }
    }
}
