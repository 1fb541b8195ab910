//! Lets the policy of a task cover its partitions.
//!
//! `sync` is the *parent* of the partition `sync/acme`. Its entry ranks like that of a prefix: above `sync*`, and below `sync/*`.
//! `PolicyField::for_partitions` says which of its fields count. Its bindings, purges and quotas never do.

use std::ops::Bound;

use super::entry::Entry;
use super::resolve::Match;
use super::{Name, PolicyMap, split};
use crate::engine::store::derived::derived_suffix;

/// How many levels of a name with several slashes are parents.
const MAX_PARENTS: usize = 4;

/// Returns the parents of a name, the outermost first. A queue of dead letters or status checks has none, just as the policy
/// of `sync` does not cover `sync.dead`.
pub(crate) fn parents_of(name: &[u8]) -> impl Iterator<Item = &[u8]> {
    let slashes = memchr::memchr_iter(b'/', name).take(MAX_PARENTS);
    slashes.filter(move |at| *at > 0 && derived_suffix(name).is_none()).map(move |at| &name[..at])
}

/// Returns the wildcard for the partitions of a task.
pub(crate) fn partitions_of(task: &[u8]) -> Name {
    [task, b"/*"].concat().into()
}

impl PolicyMap {
    /// Returns the entries of a name's parents, the outermost first.
    pub(super) fn parent_matches<'a>(&'a self, name: &'a [u8]) -> impl Iterator<Item = Match<'a>> {
        let parents =
            parents_of(name).filter_map(|parent| Some(Match::of_parent(parent, self.queues.get(parent)?)));
        parents.filter(|found| found.entry.has_effect())
    }

    /// Like [`PolicyMap::matches`], but with the name's parents.
    pub(super) fn matches_with_parents<'a>(
        &'a self,
        name: &'a [u8],
        less_specific_only: bool,
    ) -> Vec<Match<'a>> {
        let mut matches =
            Vec::from_iter(self.matches(name, less_specific_only).chain(self.parent_matches(name)));
        matches.sort_by_key(Match::rank);
        matches
    }

    /// Returns the names below a prefix or a task whose entries pass `test`.
    pub(super) fn names_covered_by(&self, name: &[u8], test: impl Fn(&Entry) -> bool) -> Vec<Name> {
        if split(name).1 {
            return self.names_below(name, test);
        }
        let wildcard = partitions_of(name);
        let own = self.entry(&wildcard).is_some_and(&test).then(|| wildcard.clone());
        own.into_iter().chain(self.names_below(&wildcard, test)).collect()
    }

    /// Whether a policy is set for any partition of a task.
    pub(crate) fn has_rows_for_partitions(&self, task: &[u8]) -> bool {
        let prefix = [task, b"/"].concat();
        [&self.queues, &self.prefixes].into_iter().any(|entries| {
            let from = entries.range::<[u8], _>((Bound::Included(&prefix[..]), Bound::Unbounded));
            from.take_while(|(name, _)| name.starts_with(&prefix)).any(|(_, entry)| entry.has_effect())
        })
    }
}
