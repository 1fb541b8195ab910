//! Purges, as the policy of a queue stores them: a time, and for `QPURGE … WHERE` a filter.
//!
//! QPURGE records that the jobs created up to a time are deleted. The policy reaches all nodes, so each of
//! them can apply the purge, also to a job that arrives later.

use std::sync::Arc;

use super::{Policy, PolicyField};
use crate::types::value::Value as _;
use crate::types::{Ctime, Filter, UnixMillis};

/// Whether a purge up to `purged_until` covers a job with this creation time. A time of 0 means no purge.
pub(crate) fn was_purged(created: Ctime, purged_until: UnixMillis) -> bool {
    purged_until > UnixMillis(0) && created.millis() <= purged_until
}

/// The prefix of the policy fields that hold the time of a filtered purge. The rest of the field's name is
/// the filter.
pub(crate) const PURGED_WHERE: &[u8] = b"purged-until where ";

/// Like [`PURGED_WHERE`], for a filter that compares a quoted number as text. Under `PURGED_WHERE` such a
/// value still counts as a number, because a stored purge must keep its meaning: otherwise an upgrade would
/// delete jobs that it spared.
pub(crate) const PURGED_WHERE_TEXT: &[u8] = b"purged-until where-text ";

/// The policy field of QPURGE … KEYS: the keys of the jobs that ended up to its time are released.
pub(crate) const KEYS_RELEASED: &[u8] = b"purged-until keys";

/// Whether a field holds the time of a purge, with a filter or without.
pub(crate) fn is_purge_field(field: &[u8]) -> bool {
    field.starts_with(PolicyField::PurgedUntil.name().as_bytes())
}

/// A QPURGE with a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Purge {
    filter: Arc<Filter>,
    until: UnixMillis,
}

impl Purge {
    /// Parses a field of a queue's policy. Returns `None` if it is not a valid filtered purge.
    pub(crate) fn read(field: &[u8], value: &[u8]) -> Option<Purge> {
        let filter = match field.strip_prefix(PURGED_WHERE) {
            Some(text) => Filter::parse(text).ok()?.with_numbers_unquoted(),
            None => Filter::parse(field.strip_prefix(PURGED_WHERE_TEXT)?).ok()?,
        };
        // QPURGE refuses such a filter, because a purge is applied where a body on disk cannot be waited for.
        if filter.reads_body() {
            return None;
        }
        Some(Purge { filter: Arc::new(filter), until: UnixMillis::parse(&[value]).ok()? })
    }

    pub(crate) fn until(&self) -> UnixMillis {
        self.until
    }
}

impl Policy {
    /// Adds filtered purges, and keeps the list sorted by time, as `has_purged` and `last_purge` need it.
    pub(crate) fn add_purges(&mut self, purges: impl Iterator<Item = Purge>) {
        self.purges.extend(purges);
        self.purges.sort_by_key(Purge::until);
    }

    /// Whether any purge covers a job with this creation time. `passes` applies a filter to the job.
    #[inline]
    pub(crate) fn has_purged(&self, created: Ctime, passes: impl Fn(&Filter) -> bool) -> bool {
        self.has_purged_since(UnixMillis(0), created, passes)
    }

    /// Like [`Policy::has_purged`], but skips the filtered purges whose time is before `earliest`.
    #[inline]
    pub(crate) fn has_purged_since(
        &self,
        earliest: UnixMillis,
        created: Ctime,
        passes: impl Fn(&Filter) -> bool,
    ) -> bool {
        // Only purges after the job's creation apply, so no filter runs for a new job.
        let applies = |purge: &&Purge| was_purged(created, purge.until) && purge.until >= earliest;
        let mut later = self.purges.iter().rev().take_while(applies);
        was_purged(created, self.purged_until) || later.any(|purge| passes(&purge.filter))
    }

    /// Whether this policy has all purges of the other.
    pub(crate) fn has_purges_of(&self, other: &Policy) -> bool {
        // Both lists are sorted alike, so one pass finds all.
        let mut own = self.purges.iter();
        self.purged_until >= other.purged_until && other.purges.iter().all(|purge| own.any(|it| it == purge))
    }

    /// The time of the last purge; 0 if there was none.
    pub(crate) fn last_purge(&self) -> UnixMillis {
        self.purges.last().map_or(self.purged_until, |purge| purge.until.max(self.purged_until))
    }
}
