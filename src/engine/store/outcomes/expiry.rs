//! Orders outcomes by time, for expiry and for eviction.
//!
//! Each outcome is in one list, chosen by its [`Class`] and roughly by how long it is kept. A list is sorted by expiry
//! time, which among outcomes with similar lifetimes is also the order of their ages. The oldest outcome of a class is
//! therefore at the front of one of that class's lists.

use std::collections::BTreeSet;

use super::Outcome;
use super::rows::Row;
use crate::engine::store::derived::{is_bare_resend_key, is_key_promised};
use crate::types::extras::{ENDED, ENDED_AT, ENDED_IN, HELD, KEY, RESULT, RETAINED, WINDOW};
use crate::types::{Millis, UnixMillis};

/// Only a result longer than this is evicted separately. Replacing a shorter one by a marker would free almost nothing.
const MAX_SHORT_RESULT_LEN: usize = 128;

/// How an outcome is treated when memory is short.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    /// The outcome has a long result, which may be evicted.
    LongResult,
    /// The outcome may be evicted entirely.
    Plain,
    /// The outcome reserves a key, retains a job, is held for a batch, or is an internal record. It is never evicted.
    Pinned,
    /// The outcome or its result may be evicted, and is on the lists of a tenant (`leftovers.rs`).
    OfTenant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(Rust, packed(4))]
pub(super) struct Entry {
    /// When the outcome expires or, if that is earlier, when it stops being pinned or loses its key.
    pub(super) due: UnixMillis,
    pub(super) row: Row,
}

/// Identifies a list: the class, and the number of binary digits of the outcomes' lifetime.
type ListKey = (Class, u32);

/// The one list of [`Class::OfTenant`], which serves only for expiry.
const OF_TENANT: ListKey = (Class::OfTenant, 0);

#[derive(Debug, Default)]
pub(super) struct Expiry {
    /// There are few lists, so empty ones are not removed.
    lists: Vec<(ListKey, BTreeSet<Entry>)>,
    /// The memory of the outcomes of each class.
    bytes: [usize; 4],
}

impl Expiry {
    /// Adds an outcome to its list, and returns its due time. `is_of_tenant` says whether a tenant has listed it.
    pub(super) fn insert(
        &mut self,
        row: Row,
        outcome: &Outcome,
        is_of_tenant: bool,
        now: UnixMillis,
    ) -> UnixMillis {
        let traits = ExpiryInfo::of(outcome);
        let (name, due) = traits.while_pinned().filter(|(_, due)| *due > now).unwrap_or(traits.unpinned());
        let name = if is_of_tenant { OF_TENANT } else { name };
        self.bytes[name.0 as usize] += outcome.memory_bytes();
        match self.list_mut(name) {
            Some(list) => _ = list.insert(Entry { due, row }),
            None => self.lists.push((name, [Entry { due, row }].into())),
        }
        due
    }

    pub(super) fn remove(&mut self, row: Row, outcome: &Outcome) {
        let traits = ExpiryInfo::of(outcome);
        // The list depends on whether the outcome was still pinned when it was inserted, and whether it had a tenant.
        let places = traits.while_pinned().into_iter().chain([traits.unpinned()]);
        for (name, due) in places.flat_map(|(name, due)| [(name, due), (OF_TENANT, due)]) {
            if self.list_mut(name).is_some_and(|list| list.remove(&Entry { due, row })) {
                self.bytes[name.0 as usize] -= outcome.memory_bytes();
                return;
            }
        }
        unreachable!("every outcome is in a list");
    }

    fn list_mut(&mut self, name: ListKey) -> Option<&mut BTreeSet<Entry>> {
        self.lists.iter_mut().find(|(known, _)| *known == name).map(|(_, list)| list)
    }

    /// Returns the entry that is due next.
    pub(super) fn first(&self) -> Option<Entry> {
        self.lists.iter().filter_map(|(_, list)| list.first()).min().copied()
    }

    /// The first outcome of each list of a class.
    pub(super) fn firsts_of(&self, class: Class) -> impl Iterator<Item = Row> {
        let lists = self.lists.iter().filter(move |(name, _)| name.0 == class);
        lists.filter_map(|(_, list)| list.first()).map(|entry| entry.row)
    }

    /// Returns about `count` of the rows that are due at `from` or later. If more may be left, also returns the `from`
    /// of the next call. Rows with the same due time stay together, because an outcome that is replaced may get another
    /// row.
    pub(super) fn next_rows(&self, from: UnixMillis, count: usize) -> (Vec<Row>, Option<UnixMillis>) {
        let lists = || self.lists.iter().map(|(_, list)| list.range(Entry { due: from, row: Row(0) }..));
        let mut times: Vec<UnixMillis> =
            lists().flat_map(|list| list.take(count)).map(|entry| entry.due).collect();
        times.sort_unstable();
        let last = times.get(count - 1).copied().unwrap_or(UnixMillis::NEVER);
        let entries = lists().flat_map(|list| list.take_while(|entry| { entry.due } <= last));
        (entries.map(|entry| entry.row).collect(), (!last.is_never()).then(|| last + Millis(1)))
    }

    #[inline]
    pub(super) fn bytes_of(&self, class: Class) -> usize {
        self.bytes[class as usize]
    }

    /// Returns the number of outcomes in all lists, and their memory. For audits.
    pub(super) fn totals(&self) -> (usize, usize) {
        (self.lists.iter().map(|(_, list)| list.len()).sum(), self.bytes.iter().sum())
    }
}

/// The properties of an outcome that select its list.
pub(super) struct ExpiryInfo {
    until: UnixMillis,
    ended_at: UnixMillis,
    /// The length of the result, if it is long enough to be evicted separately.
    pub(super) long_result_len: Option<usize>,
    /// Until when the outcome is *pinned*: it must not be evicted entirely, although a long result may be.
    pinned_until: Option<UnixMillis>,
    /// For a held outcome (`holds.rs`): when the hold is checked. Not even its result may be evicted.
    pub(super) held_until: Option<UnixMillis>,
    /// When the outcome's key is removed to save memory, if that is before the outcome expires.
    ///
    /// A package gives each task a random key, so that it can send ADDJOB again after a lost reply. That key is needed
    /// only during its deduplication window. With a window of a minute and a result that is kept for a day, the key
    /// goes a minute after the job's end.
    ///
    /// The key stays if the outcome has no result, as after CANCEL: Django's backend then reads the key to tell whether
    /// the job was one of its tasks. It also stays if it has a label, or if the outcome is pinned.
    pub(super) key_spent_at: Option<UnixMillis>,
}

impl ExpiryInfo {
    pub(super) fn of(Outcome { until, extras }: &Outcome) -> ExpiryInfo {
        let span = |value: &[u8]| value.try_into().ok().map(u64::from_le_bytes).map(Millis);
        let (mut ended_at, mut window, mut queue) = (UnixMillis(0), None, &b""[..]);
        let (mut is_of_job, mut is_retained, mut long_result_len) = (false, false, None);
        let (mut has_result, mut has_bare_key, mut held_until) = (false, false, None);
        for (tag, value) in extras.iter() {
            match tag {
                ENDED => is_of_job = true,
                ENDED_AT => ended_at += span(value).unwrap_or(Millis(0)),
                ENDED_IN => queue = value,
                WINDOW => window = span(value),
                RETAINED => is_retained = true,
                HELD => held_until = span(value).map(|at| UnixMillis(at.0)),
                KEY => has_bare_key = is_bare_resend_key(value),
                RESULT => {
                    has_result = true;
                    long_result_len = Some(value.len()).filter(|len| *len > MAX_SHORT_RESULT_LEN);
                }
                _ => {}
            }
        }
        let promised = window.filter(|_| !has_bare_key && is_key_promised(queue, extras));
        let pinned_until =
            if is_retained || !is_of_job { Some(*until) } else { promised.map(|span| ended_at + span) };
        let key_spent_at = (has_bare_key && has_result && pinned_until.is_none())
            .then(|| ended_at + window.unwrap_or_default())
            .filter(|at| at < until);
        ExpiryInfo { until: *until, ended_at, long_result_len, pinned_until, held_until, key_spent_at }
    }

    pub(super) fn is_pinned_at(&self, now: UnixMillis) -> bool {
        self.while_pinned().is_some_and(|(_, end)| end > now)
    }

    /// Returns the list and due time that apply while the outcome is pinned. An outcome with a long result is
    /// not listed as pinned, because that result may still be evicted.
    fn while_pinned(&self) -> Option<(ListKey, UnixMillis)> {
        let end = self.pinned_until.filter(|_| self.held_until.is_none())?.min(self.until);
        let list = self.long_result_len.map_or((Class::Pinned, 0), |_| self.list(Class::LongResult, end));
        Some((list, end))
    }

    /// Returns the list and due time that apply when the outcome is not pinned.
    fn unpinned(&self) -> (ListKey, UnixMillis) {
        if let Some(at) = self.held_until {
            return ((Class::Pinned, 0), at);
        }
        let class = self.long_result_len.map_or(Class::Plain, |_| Class::LongResult);
        let due = self.key_spent_at.unwrap_or(self.until);
        (self.list(class, due), due)
    }

    fn list(&self, class: Class, due: UnixMillis) -> ListKey {
        (class, u64::BITS - due.since(self.ended_at).0.leading_zeros())
    }
}
