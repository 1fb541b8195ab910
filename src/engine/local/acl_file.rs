//! What this node remembers about its ACL file, so that a start can tell a new edit of the file from an old one.
//!
//! A line counts as edited if it differs from the file as this node last read or wrote it. That alone does not make the
//! edit new. Say that an operator adds a user to the file of every node, runs ACL LOAD at another node, and later changes
//! the user's password by a command. This node has never read the line, yet applying it would restore the old password. So
//! the node also remembers the rules that the cluster has replaced since, and each *right* that was lost with them: `on`,
//! `nopass`, a password, a queue pattern, or the list of command rules.
//!
//! Both are stored in the node table, as rows without a stamp.

use std::collections::BTreeSet;
use std::ops::Bound;

use crate::engine::api::input::UserRules;
use crate::types::PolicyRow;
use crate::types::policy::RowRef;

/// How many rows one batch of an iteration visits.
const BATCH_SIZE: usize = 1000;
/// The most users whose replaced rules are remembered, and the most digests of each. Beyond that, only the time of the file
/// shows that an edit is old.
const MAX_USERS: usize = 10_000;
const MAX_REPLACED: usize = 128;
/// The length of the text that [`digest`] returns.
const DIGEST_LEN: usize = 8;

/// This node's record of its ACL file.
#[derive(Debug, Default)]
pub(super) struct AclFile {
    /// Whether this process has an ACL file.
    is_used: bool,
    /// The users of the file when this node last read or wrote it.
    lines: UserRules,
    /// For each user, the digests of the rules and rights that it has had and lost since its line last changed, oldest first.
    replaced: UserRules,
    /// The changed rows that are not saved yet.
    unsaved: Vec<PolicyRow>,
}

/// The position of an iteration over the rows: the last name that was visited in each of the two maps.
#[derive(Debug, Default)]
pub(crate) struct AclFileCursor([Option<Box<[u8]>>; 2]);

impl AclFile {
    pub(super) fn new(rows: Vec<PolicyRow>) -> AclFile {
        let mut file = AclFile::default();
        for row in rows {
            let map = if row.is_of_user() { &mut file.lines } else { &mut file.replaced };
            map.extend(row.value.map(|value| (row.queue, value)));
        }
        file
    }

    pub(super) fn lines(&self) -> &UserRules {
        &self.lines
    }

    /// Whether the user has lost these rules, or this right, since its line last changed. `None` stands for a user that does not exist.
    pub(super) fn was_replaced(&self, name: &[u8], rules: Option<&[u8]>) -> bool {
        let digest = digest(rules);
        self.replaced.get(name).is_some_and(|all| all.chunks(DIGEST_LEN).any(|one| one == digest.as_bytes()))
    }

    /// Whether these are the rules that the user's latest change has replaced.
    pub(super) fn was_replaced_last(&self, name: &[u8], rules: Option<&[u8]>) -> bool {
        self.replaced.get(name).is_some_and(|all| all.ends_with(digest(rules).as_bytes()))
    }

    /// Records that the user has lost `rules` for `new_rules`. An unchanged line is no edit, so its rules are recorded only
    /// to keep others from looking like the latest.
    pub(super) fn note_replaced(&mut self, name: &[u8], rules: Option<&[u8]>, new_rules: Option<&[u8]>) {
        if !self.is_used || (self.line(name) == rules && !self.replaced.contains_key(name)) {
            return;
        }
        let kept = BTreeSet::from_iter(rights_in(new_rules));
        let lost = rights_in(rules).filter(|right| !kept.contains(right)).take(MAX_REPLACED / 4);
        // The digest of the whole rules comes last, for `was_replaced_last`.
        let latest = Vec::from_iter(lost.map(Some).chain([rules]).map(digest));
        let earlier = self.replaced.remove(name).unwrap_or_default();
        let others = earlier.chunks(DIGEST_LEN).filter(|one| latest.iter().all(|new| new.as_bytes() != *one));
        let mut digests = Vec::from_iter(others.flatten().copied().chain(latest.concat().into_bytes()));
        // The oldest rules stay, because an edit of the file usually comes first in a series of changes.
        let (middle, most) = (MAX_REPLACED / 2 * DIGEST_LEN, MAX_REPLACED * DIGEST_LEN);
        if digests.len() > most {
            digests.drain(middle..middle + digests.len() - most);
        }
        if self.replaced.len() >= MAX_USERS
            && let Some(other) = self.replaced.keys().next().cloned()
        {
            self.forget_replaced(&other);
        }
        self.unsaved.push(local_row(name, PolicyRow::REPLACED_RULES, Some(&digests)).into_row());
        self.replaced.insert(name.into(), digests.into());
    }

    /// Records what the file now has for one user.
    pub(super) fn set_line(&mut self, name: Box<[u8]>, rules: Option<Box<[u8]>>) {
        self.forget_replaced(&name);
        self.unsaved.push(local_row(&name, PolicyRow::USER, rules.as_deref()).into_row());
        match rules {
            Some(rules) => self.lines.insert(name, rules),
            None => self.lines.remove(&name),
        };
    }

    /// Records the whole file. The caller must have all rows saved.
    pub(super) fn set_lines(&mut self, lines: UserRules) {
        self.replaced.retain(|name, _| self.lines.get(name) == lines.get(name));
        (self.is_used, self.lines) = (true, lines);
        self.unsaved.clear();
    }

    fn line(&self, name: &[u8]) -> Option<&[u8]> {
        self.lines.get(name).map(|rules| &**rules)
    }

    fn forget_replaced(&mut self, name: &[u8]) {
        if self.replaced.remove(name).is_some() {
            self.unsaved.push(local_row(name, PolicyRow::REPLACED_RULES, None).into_row());
        }
    }

    /// Takes the rows that have changed since the last save.
    pub(super) fn take_unsaved(&mut self) -> Vec<PolicyRow> {
        std::mem::take(&mut self.unsaved)
    }

    /// Returns all rows to store.
    pub(super) fn rows(&self) -> impl Iterator<Item = RowRef<'_>> {
        self.maps().into_iter().flat_map(|(field, map)| rows_after(field, map, None))
    }

    /// Visits the next batch of rows. Returns false if it was the last.
    pub(super) fn visit_batch(&self, cursor: &mut AclFileCursor, visit: &mut impl FnMut(RowRef<'_>)) -> bool {
        self.maps().into_iter().zip(&mut cursor.0).any(|((field, map), after)| {
            let rows: Vec<RowRef<'_>> = rows_after(field, map, after.as_deref()).take(BATCH_SIZE).collect();
            let has_more = rows.len() == BATCH_SIZE;
            if let Some(last) = rows.last() {
                *after = Some((*last.queue).into());
            }
            rows.into_iter().for_each(&mut *visit);
            has_more
        })
    }

    /// Returns the two maps, each with the field name of its rows.
    fn maps(&self) -> [(&'static [u8], &UserRules); 2] {
        [(PolicyRow::USER, &self.lines), (PolicyRow::REPLACED_RULES, &self.replaced)]
    }
}

fn rows_after<'a>(
    field: &'static [u8],
    map: &'a UserRules,
    after: Option<&[u8]>,
) -> impl Iterator<Item = RowRef<'a>> + use<'a> {
    let from = after.map_or(Bound::Unbounded, Bound::Excluded);
    map.range::<[u8], _>((from, Bound::Unbounded))
        .map(move |(name, value)| local_row(name, field, Some(value)))
}

fn local_row<'a>(name: &'a [u8], field: &'static [u8], value: Option<&'a [u8]>) -> RowRef<'a> {
    RowRef { queue: name.into(), field, value, stamp: None }
}

/// Splits stored rules into rights. The command rules come last, and begin with `+@all` or `-@all`.
fn rights_in(rules: Option<&[u8]>) -> impl Iterator<Item = &[u8]> {
    let rules = rules.unwrap_or_default();
    let start =
        rules.windows(3).position(|word| matches!(word, b" +@" | b" -@")).map_or(rules.len(), |at| at + 1);
    let (others, commands) = rules.split_at(start);
    others.split(|byte| *byte == b' ').chain([commands]).filter(|right| !right.is_empty())
}

/// Returns a checksum of a user's rules, in hexadecimal. A user that does not exist has empty rules.
fn digest(rules: Option<&[u8]>) -> String {
    format!("{:08x}", crc32c::crc32c(rules.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_use() -> AclFile {
        let mut file = AclFile::default();
        file.set_lines(UserRules::new());
        file
    }

    #[test]
    fn the_first_and_the_latest_rules_of_a_user_are_remembered_and_stored() {
        let mut file = in_use();
        let rules = |number: usize| format!("on ~{number}").into_bytes();
        (0..1000)
            .for_each(|number| file.note_replaced(b"ann", Some(&rules(number)), Some(&rules(number + 1))));
        let file = AclFile::new(file.rows().map(RowRef::into_row).collect());
        let remembered = (0..1000).filter(|number| file.was_replaced(b"ann", Some(&rules(*number))));
        assert_eq!(Vec::from_iter(remembered), Vec::from_iter((0..32).chain(968..1000)));
    }

    #[test]
    fn the_number_of_users_is_bounded_and_batches_visit_each_once() {
        let mut file = in_use();
        (0..MAX_USERS + 9)
            .for_each(|user| file.note_replaced(user.to_string().as_bytes(), Some(b"on"), None));
        file.set_line((*b"ann").into(), Some((*b"on").into()));
        let (mut cursor, mut visited) = (AclFileCursor::default(), Vec::new());
        while file.visit_batch(&mut cursor, &mut |row| visited.push(row.into_row())) {}
        assert_eq!(visited.len(), MAX_USERS + 1);
        assert_eq!(visited, Vec::from_iter(file.rows().map(RowRef::into_row)));
    }
}
