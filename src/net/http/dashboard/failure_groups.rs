//! Merges the failure groups of one queue and state, and joins those that differ only in a name or a number.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::failure::{self, FailureGroup};

/// The most groups. The limit is per queue, so that no tenant can crowd out another's groups.
const MAX_GROUPS: usize = 200;
/// The most patterns whose jobs are also counted in the other groups that cover them.
const MAX_PATTERNS: usize = 2000;
/// Groups are joined once this many differ in the same place. Fewer words may well be different causes.
const MIN_NAMES: usize = 4;
/// How many of its names a joined group lists, so that an operator can see what was joined.
const NAMES_LISTED: usize = 6;

/// Jobs that failed alike.
#[derive(Clone)]
pub(super) struct Cause {
    pub(super) group: FailureGroup,
    /// Some of the names for which the pattern has `<name>`.
    pub(super) names: Vec<Vec<u8>>,
}

impl Cause {
    /// Adds the jobs whose `pattern` is covered by this cause's, which is `general`.
    fn add(&mut self, general: &[u8], pattern: &[u8], group: &FailureGroup) {
        self.group.add(group);
        if let Some(name) = failure::covered_name(general, pattern)
            && self.names.len() < NAMES_LISTED
            && !self.names.iter().any(|known| known == name)
        {
            self.names.push(name.to_vec());
        }
    }
}

#[derive(Clone, Default)]
pub(super) struct Causes {
    /// Each job is in one of these. The empty pattern collects what exceeds [`MAX_GROUPS`].
    causes: BTreeMap<Vec<u8>, Cause>,
    /// How many jobs have each pattern, before any were joined.
    counts: BTreeMap<Vec<u8>, u64>,
}

impl Causes {
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], &Cause)> {
        self.causes.iter().map(|(pattern, cause)| (&pattern[..], cause))
    }

    /// Returns the pattern of the cause that has the jobs with `pattern`.
    pub(super) fn group_of(&self, pattern: &[u8]) -> Option<&[u8]> {
        let known = |pattern: &[u8]| self.causes.get_key_value(pattern).map(|(known, _)| known);
        let general = || self.causes.keys().find(|known| failure::covers(known, pattern));
        known(pattern).or_else(general).or_else(|| known(b"")).map(Vec::as_slice)
    }

    /// Returns how many jobs the pattern of a cause selects. Two causes can cover the same job.
    pub(super) fn selected_by(&self, pattern: &[u8]) -> u64 {
        let covered =
            self.counts.iter().filter(|(own, _)| !pattern.is_empty() && failure::covers(pattern, own));
        covered.map(|(_, count)| count).sum::<u64>().max(self.causes[pattern].group.count)
    }

    pub(super) fn add(&mut self, pattern: Vec<u8>, group: FailureGroup) {
        self.count(&pattern, group.count);
        self.add_to_cause(pattern, group);
    }

    fn count(&mut self, pattern: &[u8], jobs: u64) {
        if self.counts.len() < MAX_PATTERNS || self.counts.contains_key(pattern) {
            *self.counts.entry(pattern.to_vec()).or_default() += jobs;
        }
    }

    fn add_to_cause(&mut self, pattern: Vec<u8>, group: FailureGroup) {
        if let Some(cause) = self.causes.get_mut(&pattern) {
            return cause.group.add(&group);
        }
        if let Some((general, cause)) =
            self.causes.iter_mut().find(|(known, _)| failure::covers(known, &pattern))
        {
            return cause.add(general, &pattern, &group);
        }
        if self.causes.len() >= MAX_GROUPS {
            let rest = self.causes.entry(Vec::new()).and_modify(|rest| rest.group.add(&group));
            rest.or_insert(Cause { group, names: Vec::new() });
            return;
        }
        self.causes.insert(pattern.clone(), Cause { group, names: Vec::new() });
        self.join(self.widest_generalization(&pattern).unwrap_or(pattern));
    }

    /// Adds the causes of another queue.
    pub(super) fn merge(&mut self, other: &Causes) {
        other.counts.iter().for_each(|(pattern, jobs)| self.count(pattern, *jobs));
        for (pattern, cause) in other.iter() {
            self.add_to_cause(pattern.to_vec(), cause.group.clone());
            if let Some(merged) = self.causes.get_mut(pattern).filter(|merged| merged.names.is_empty()) {
                merged.names.clone_from(&cause.names);
            }
        }
    }

    /// Returns the generalization of `pattern` that covers the most causes, if they are enough to be joined.
    fn widest_generalization(&self, pattern: &[u8]) -> Option<Vec<u8>> {
        let by_name = failure::generalizations(pattern).map(|general| {
            let names = self.causes.keys().filter_map(|known| failure::covered_name(&general, known));
            // Status codes are no evidence of a name.
            let names: BTreeSet<_> = names.filter(|name| !name.iter().all(u8::is_ascii_digit)).collect();
            (names.len() >= MIN_NAMES).then_some((names.len(), general))
        });
        let by_number = failure::status_generalizations(pattern).map(|general| {
            let covered = self.causes.keys().filter(|known| failure::covers(&general, known)).count();
            (covered >= failure::MIN_NUMBERS).then_some((covered, general))
        });
        by_name.chain(by_number).flatten().max().map(|(_, general)| general)
    }

    /// Replaces the causes that `general` covers with one.
    fn join(&mut self, general: Vec<u8>) {
        let covered: Vec<_> =
            self.causes.extract_if(.., |pattern, _| failure::covers(&general, pattern)).collect();
        let Some((_, first)) = covered.first() else { return };
        let mut joined = Cause { group: FailureGroup { count: 0, ..first.group.clone() }, names: Vec::new() };
        covered.iter().for_each(|(pattern, cause)| joined.add(&general, pattern, &cause.group));
        self.causes.insert(general, joined);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::UnixMillis;
    use crate::types::failure::LastFailure;

    fn causes_of(lines: &[String]) -> Causes {
        let mut causes = Causes::default();
        for line in lines.iter().map(String::as_bytes) {
            let group = FailureGroup::of(LastFailure { line, times: None }, UnixMillis(1));
            causes.add(failure::pattern(line), group);
        }
        causes
    }

    #[test]
    fn a_queue_with_too_many_causes_keeps_its_count() {
        let causes = causes_of(&Vec::from_iter((0..500).map(|code| format!("exit code {code}"))));
        assert_eq!((causes.causes.len(), causes.causes[&b""[..]].group.count), (MAX_GROUPS + 1, 300));
    }

    #[test]
    fn groups_are_joined_from_the_fourth_name_on() {
        let lines = ["ann", "bob", "eve", "joe"].map(|name| format!("no mailbox for {name}"));
        assert_eq!(causes_of(&lines[..3]).causes.len(), 3);
        let joined = &causes_of(&lines).causes[&b"no mailbox for <name>"[..]];
        assert_eq!((joined.group.count, joined.names.join(&b' ')), (4, b"ann bob eve joe".to_vec()));
    }

    #[test]
    fn numbers_that_only_look_like_status_codes_are_one_group() {
        for orders in [vec![404, 503, 17], vec![17, 404, 503], (400..600).collect()] {
            let causes = causes_of(&Vec::from_iter(orders.iter().map(|n| format!("order {n} not found"))));
            let groups = Vec::from_iter(causes.iter().map(|(pattern, cause)| (pattern, cause.group.count)));
            assert_eq!(groups, [(&b"order * not found"[..], orders.len() as u64)]);
        }
    }

    /// Each line of the file is one cause, and its variants differ in the values in braces.
    #[test]
    fn each_message_of_common_libraries_is_one_group_that_selects_its_own_jobs() {
        let values = [
            ("{name}", ["ann", "bob", "zoë", "jean-luc", "mallory", "joe77"]),
            ("{person}", ["Ann Lee", "Bob", "Zoë Ray", "Mary Ann Smith", "Eve Adams", "Joe Bloggs"]),
            (
                "{slug}",
                ["a", "my-first-post", "about-us", "top-10", "über-uns", "ten-long-words-about-nothing"],
            ),
            (
                "{host}",
                ["a.example", "b.example", "hooks.c.example", "d-e.example", "f.example", "s3.example"],
            ),
            ("{n}", ["7", "404", "500", "1234", "99999", "31415926"]),
        ];
        let templates = include_str!("../../../../tests/monitoring/exceptions.txt").lines();
        let templates: Vec<&str> =
            templates.filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
        let variant = |template: &str, at: usize| {
            values.iter().fold(template.to_owned(), |line, (mark, values)| line.replace(mark, values[at]))
        };
        let lines: Vec<String> =
            (0..6).flat_map(|at| templates.iter().map(move |template| variant(template, at))).collect();
        let causes = causes_of(&lines);
        for (pattern, cause) in causes.iter() {
            // The pattern returns as the value of ERROR.
            let wanted = failure::pattern(pattern);
            let selected =
                lines.iter().filter(|line| failure::covers(&wanted, &failure::pattern(line.as_bytes())));
            assert_eq!((cause.group.count, selected.count()), (6, 6), "{}", String::from_utf8_lossy(pattern));
        }
        assert_eq!(causes.causes.len(), templates.len());
    }
}
