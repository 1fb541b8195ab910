//! Finds the failure group that the option ERROR names by an example.
//!
//! A *pattern* is an error line with `*` in place of its values (`types/failure/patterns.rs`). A number such as `404`
//! stays in it as a *possible status*, because one line does not reveal whether it is a status code or the number of an
//! order. So before a bulk operation touches a job, it looks at the other failures of the queue, as the dashboard does.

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
    /// The example's pattern with `*` for all its possible statuses: `order * not found` for `order 404 not found`.
    widest: Vec<u8>,
    /// The patterns of the scanned failures that `widest` covers.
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
        self.scan.visit_selected(&local.store.jobs, SLOTS_PER_BATCH, search.dead, |_, job| {
            let patterns = matcher.failure_patterns(local, job).into_iter();
            self.found.extend(patterns.filter(|pattern| failure::covers(&self.widest, pattern)));
            self.found.len() < MAX_PATTERNS && !matcher.is_exhausted()
        });
        (!self.scan.is_running() || self.found.len() >= MAX_PATTERNS)
            .then(|| self.group_of(&search.criteria.error))
    }

    /// Returns the pattern of the example's group. A possible status becomes `*` if the other failures show that it is
    /// an ordinary value. For example, `order 404 not found` becomes `order * not found` in two cases:
    ///
    /// - `order 12345 not found` occurs too. That number is no status, so its pattern has `*` already.
    /// - At least [`MIN_NUMBERS`] different possible statuses occur in that place.
    ///
    /// If only `order 404 not found` and `order 503 not found` occur, they remain two groups.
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the group of `order 404 not found`, if failures with these other numbers occur too.
    fn group_beside(numbers: impl IntoIterator<Item = usize>) -> String {
        let pattern = |number: usize| failure::pattern(format!("order {number} not found").as_bytes());
        let search = GroupSearch {
            scan: JobScan::START,
            widest: failure::without_statuses(&pattern(404)),
            found: numbers.into_iter().chain([404]).map(pattern).collect(),
        };
        String::from_utf8(search.group_of(&pattern(404))).expect("a pattern of text is text")
    }

    #[test]
    fn a_possible_status_is_a_value_beside_another_kind_of_number_or_many_statuses() {
        assert_eq!(group_beside([503]), "order 404 not found");
        assert_eq!(group_beside([12345]), "order * not found");
        assert_eq!(group_beside(500..500 + MIN_NUMBERS - 2), "order 404 not found");
        assert_eq!(group_beside(500..500 + MIN_NUMBERS - 1), "order * not found");
    }
}
