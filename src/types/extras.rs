//! Extras: the optional fields of a job or of its outcome, encoded as a tag-length-value list.
//!
//! The bus, the AOF and the engine pass the list on unchanged, including tags that this version does not
//! know, so a job from a newer node keeps its extras on an older one. `extras/table.rs` declares the tags.
//!
//! The layout of an entry, with little-endian integers:
//!
//! | offset | size | field               |
//! |--------|------|---------------------|
//! | 0      | 2    | tag                 |
//! | 2      | 4    | length of the value |
//! | 6      | …    | the value           |
//!
//! An outcome is the record that remains of an ended job. A dead letter is the job that replaces one that has
//! failed for good. A job that is added to a topic fans out into one job per bound queue. A prepared job is
//! not delivered until its producer commits it.

mod table;

use std::borrow::Cow;
use std::ops::Range;

use super::JobId;
pub use table::*;
use table::{InDerivedJob, in_derived_job};

/// Identifies a kind of extra. A number is never reused for another kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tag(pub u16);

/// In an outcome: the retained job, if its queue retains bodies.
// The released name of `RETAINED`.
#[cfg_attr(not(feature = "internals"), expect(dead_code))]
pub const KEPT: Tag = RETAINED;

/// Describes how replies present one kind of extra.
#[derive(Clone, Copy, Debug)]
pub struct ExtraRow {
    /// The tag.
    pub tag: Tag,
    /// The field name in the reply of SHOW.
    pub name: &'static str,
    /// The type of the value.
    pub kind: ExtraKind,
    /// The maximum length of the value, in bytes.
    #[cfg_attr(not(feature = "internals"), expect(dead_code))]
    pub max_len: usize,
    /// Which replies include the extra.
    pub audience: Audience,
}

/// The type of an extra's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExtraKind {
    /// Names and values, as [`Pairs`] reads them.
    Pairs,
    /// Any text, or bytes.
    Text,
    /// A duration in milliseconds, in eight bytes. Replies show it in seconds.
    Span,
    /// Milliseconds since 1970, eight bytes.
    Instant,
    /// A 16-byte hash followed by text. Replies show only the text.
    Marked,
    /// A signed integer, in eight bytes.
    Integer,
}

/// Which replies include an extra.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Deliveries to workers that ask for it, and replies that inspect the job.
    Workers,
    /// Only replies that inspect the job, such as SHOW.
    Observers,
}

/// The maximum length of a group name, in bytes.
pub const MAX_GROUP: usize = 1024;
/// The maximum length of the value of [`TARGETS`], in bytes.
pub const MAX_TARGETS: usize = 1024 * 1024;
/// The value of `NO_FAN_OUT` in a dead letter that waits for capacity to fan out.
pub(crate) const FAN_OUT_DEFERRED: &[u8] = b"for now";
/// The maximum length of a progress report, in bytes.
pub(crate) const MAX_PROGRESS: usize = 1024;
/// The maximum length of the queue name in an outcome, in bytes.
pub const MAX_ENDED_IN: usize = 4096;
/// The maximum length of a deduplication key, in bytes.
pub const MAX_KEY: usize = 1024;
/// The length of the hash that precedes the key in [`KEY`].
pub const KEY_MARK_LEN: usize = 16;
/// The maximum length of a result, in bytes.
pub const MAX_RESULT: usize = 64 * 1024;
/// Begins what a task stores instead of a result that cannot be stored. The reason follows.
pub(crate) const NO_RESULT: &str = "$disque.no-result ";
/// The maximum number of attributes of one job.
pub const MAX_ATTRIBUTES: usize = 16;
/// The maximum total length of a job's attribute names and values, in bytes.
pub const MAX_ATTRIBUTE_BYTES: usize = 4096;

/// The maximum length of [`LAST_ERROR`], in bytes. Longer reasons are truncated.
pub const MAX_ERROR_BYTES: usize = 4096;

/// The maximum name length of a queue whose jobs can be dead-lettered, in bytes.
pub const MAX_DEAD_FROM_BYTES: usize = 32 * 1024;

/// Sets an attribute, replacing any of the same name. Returns false and changes nothing if the attributes
/// would exceed [`MAX_ATTRIBUTES`] or [`MAX_ATTRIBUTE_BYTES`].
pub fn set_attribute(extras: &mut Extras<'_>, name: &[u8], value: &[u8]) -> bool {
    // The totals begin with the new attribute. `replaced` becomes the byte range of its old pair, if any.
    let (mut count, mut bytes, mut at, mut replaced) = (1, name.len() + value.len(), 0, 0..0);
    for (known, old) in Pairs::new(extras.get(ATTRIBUTES).unwrap_or_default()) {
        let len = known.len() + old.len();
        let end = at + 2 * size_of::<u16>() + len;
        if known == name {
            replaced = at..end;
        } else {
            (count, bytes) = (count + 1, bytes + len);
        }
        at = end;
    }
    if count > MAX_ATTRIBUTES || bytes > MAX_ATTRIBUTE_BYTES {
        return false;
    }
    let [name_len, value_len] = [name, value].map(|part| (part.len() as u16).to_le_bytes());
    extras.edit(ATTRIBUTES, replaced, &[&name_len, name, &value_len, value]);
    true
}

/// The length of an entry's header: its tag and its length field.
const HEAD_LEN: usize = 6;

/// The extras of one job. Most jobs have none, and an empty list allocates nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Extras<'a>(Cow<'a, [u8]>);

impl<'a> Extras<'a> {
    /// No extras.
    pub const NONE: Extras<'static> = Extras(Cow::Borrowed(&[]));

    /// The maximum total length of a job's extras: 4 MiB. Only the target lists of a topic exceed 256 KiB.
    pub const MAX_LEN: usize = 4 * 1024 * 1024;

    /// Validates an encoded list. Returns `None` if the lengths do not add up or exceed [`Extras::MAX_LEN`].
    pub fn parse(bytes: &'a [u8]) -> Option<Extras<'a>> {
        let mut rest = bytes;
        while !rest.is_empty() {
            split_entry(&mut rest)?;
        }
        (bytes.len() <= Extras::MAX_LEN).then_some(Extras(Cow::Borrowed(bytes)))
    }

    /// The encoded list.
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns a view of the list that borrows its bytes.
    pub fn borrowed(&self) -> Extras<'_> {
        Extras(Cow::Borrowed(&self.0))
    }

    /// A copy that borrows nothing.
    pub fn to_static(&self) -> Extras<'static> {
        Extras(Cow::Owned(self.0.to_vec()))
    }

    /// All entries, unknown ones included.
    pub fn iter(&self) -> impl Iterator<Item = (Tag, &[u8])> {
        self.entries()
    }

    #[inline]
    fn entries(&self) -> impl Iterator<Item = (Tag, &[u8])> + Clone {
        let mut rest = &*self.0;
        std::iter::from_fn(move || split_entry(&mut rest))
    }

    /// Returns the value of a tag as an unsigned integer, if it has eight bytes.
    pub fn number(&self, tag: Tag) -> Option<u64> {
        self.get(tag)?.try_into().ok().map(u64::from_le_bytes)
    }

    /// Returns the value of a tag as a signed integer, if it has eight bytes.
    pub fn integer(&self, tag: Tag) -> Option<i64> {
        self.number(tag).map(u64::cast_signed)
    }

    /// The value of a tag.
    pub fn get(&self, tag: Tag) -> Option<&[u8]> {
        self.iter().find(|(known, _)| *known == tag).map(|(_, value)| value)
    }

    /// Removes a tag and its value.
    pub fn remove(&mut self, tag: Tag) {
        if self.get(tag).is_some() {
            *self = Extras::collect(self.entries().filter(|(known, _)| *known != tag));
        }
    }

    /// Returns the list without `tag`. Copies the list only if it contains the tag.
    #[inline]
    pub(crate) fn without(&self, tag: Tag) -> Extras<'_> {
        let mut list = self.borrowed();
        if !self.is_empty() && self.get(tag).is_some() {
            list.remove(tag);
        }
        list
    }

    /// Copies the extras for a job that is derived from this one. Omits those that apply only to the
    /// original, such as its key, its counters and its fan-out or transaction state.
    pub fn for_another_job(&self) -> Extras<'static> {
        Extras::collect(self.entries().filter(|(tag, _)| in_derived_job(*tag) == InDerivedJob::Inherited))
    }

    /// Sets the value of a tag, replacing any previous value.
    pub fn set(&mut self, tag: Tag, value: &[u8]) {
        match self.get(tag) {
            Some(old) if matches!(self.0, Cow::Owned(_)) => self.edit(tag, 0..old.len(), &[value]),
            Some(_) => *self = self.with(tag, value),
            None => self.append(tag, &[value]),
        }
    }

    /// Cuts a range out of a tag's value, appends `parts`, and makes it the last entry. This works in place, because a command
    /// may repeat an option any number of times.
    fn edit(&mut self, tag: Tag, cut: Range<usize>, parts: &[&[u8]]) {
        let before = self.entries().take_while(|(known, _)| *known != tag);
        let start: usize = before.map(|(_, value)| HEAD_LEN + value.len()).sum();
        let Some((_, old)) = split_entry(&mut &self.0[start..]) else { return self.append(tag, parts) };
        let (old_len, added) = (old.len(), parts.iter().map(|part| part.len()).sum::<usize>());
        let list = self.0.to_mut();
        // Move the entry to the end of the list. Its value then begins at `at`, right after its length field.
        list[start..].rotate_left(HEAD_LEN + old_len);
        let (at, len) = (list.len() - old_len, old_len - cut.len() + added);
        list[at - size_of::<u32>()..at].copy_from_slice(&(len as u32).to_le_bytes());
        list.drain(at + cut.start..at + cut.end);
        list.reserve_exact(added);
        parts.iter().for_each(|part| list.extend_from_slice(part));
        list.shrink_to_fit();
    }

    /// Appends a tag that is not in the list, with the concatenation of `parts` as its value. Allocates
    /// exactly, because memory accounting ignores spare capacity.
    #[inline]
    pub(crate) fn append(&mut self, tag: Tag, parts: &[&[u8]]) {
        let len: usize = parts.iter().map(|part| part.len()).sum();
        let mut list = Vec::with_capacity(self.0.len() + HEAD_LEN + len);
        list.extend_from_slice(&self.0);
        push_head(&mut list, tag, len);
        parts.iter().for_each(|part| list.extend_from_slice(part));
        self.0 = Cow::Owned(list);
    }

    /// Builds a list from entries with distinct tags.
    #[cfg(feature = "server")]
    pub(crate) fn of(entries: &[(Tag, &[u8])]) -> Extras<'static> {
        Extras::collect(entries.iter().copied())
    }

    fn collect<'v>(entries: impl Iterator<Item = (Tag, &'v [u8])> + Clone) -> Extras<'static> {
        let mut list = Vec::with_capacity(entries.clone().map(|(_, value)| HEAD_LEN + value.len()).sum());
        for (tag, value) in entries {
            push_head(&mut list, tag, value.len());
            list.extend_from_slice(value);
        }
        Extras(Cow::Owned(list))
    }

    /// Returns a copy in which `tag` has this value.
    #[must_use]
    pub fn with(&self, tag: Tag, value: &[u8]) -> Extras<'static> {
        if self.get(tag).is_some() {
            return Extras::collect(self.entries().filter(|(known, _)| *known != tag).chain([(tag, value)]));
        }
        let mut list = self.borrowed();
        list.append(tag, &[value]);
        Extras(Cow::Owned(list.0.into_owned()))
    }

    /// Iterates over the extras that have a row in [`ROWS`], in the order of that table.
    pub fn known(&self) -> impl Iterator<Item = (&'static ExtraRow, &[u8])> {
        ROWS.iter().filter_map(|row| Some((row, self.get(row.tag)?)))
    }
}

#[inline]
fn push_head(list: &mut Vec<u8>, tag: Tag, len: usize) {
    let ([a, b], [c, d, e, f]) = (tag.0.to_le_bytes(), (len as u32).to_le_bytes());
    list.extend_from_slice(&[a, b, c, d, e, f]);
}

/// Takes the first entry off `rest`. Returns `None` if `rest` is empty or the entry is cut off.
fn split_entry<'a>(rest: &mut &'a [u8]) -> Option<(Tag, &'a [u8])> {
    let (tag, tail) = rest.split_first_chunk()?;
    let (len, mut tail) = tail.split_first_chunk()?;
    let value = tail.split_off(..u32::from_le_bytes(*len) as usize)?;
    *rest = tail;
    Some((Tag(u16::from_le_bytes(*tag)), value))
}

/// An iterator over the name-value pairs in one extra. Each name and each value has a two-byte length prefix.
#[derive(Clone, Debug)]
pub struct Pairs<'a>(&'a [u8]);

impl<'a> Pairs<'a> {
    /// Iterates over the pairs in `value`. A truncated last pair is ignored.
    pub fn new(value: &'a [u8]) -> Pairs<'a> {
        Pairs(value)
    }

    /// Appends a pair to the value of an extra. Neither part may be longer than 65,535 bytes.
    pub fn push(value: &mut Vec<u8>, name: &[u8], content: &[u8]) {
        for part in [name, content] {
            value.extend_from_slice(&(part.len() as u16).to_le_bytes());
            value.extend_from_slice(part);
        }
    }

    fn part(&mut self) -> Option<&'a [u8]> {
        let (len, mut rest) = self.0.split_first_chunk()?;
        let part = rest.split_off(..usize::from(u16::from_le_bytes(*len)))?;
        self.0 = rest;
        Some(part)
    }
}

impl<'a> Iterator for Pairs<'a> {
    type Item = (&'a [u8], &'a [u8]);

    fn next(&mut self) -> Option<(&'a [u8], &'a [u8])> {
        Some((self.part()?, self.part()?))
    }
}

/// Refers to another job that has the same body as a replica. Encoded as that job's ID and the body's length
/// in four bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BodyReference {
    pub(crate) job: JobId,
    pub(crate) len: u32,
}

impl Extras<'_> {
    #[inline]
    pub(crate) fn body_reference(&self) -> Option<BodyReference> {
        let (job, len) = self.get(BODY_OF)?.split_first_chunk()?;
        Some(BodyReference { job: JobId::from_bytes(*job), len: u32::from_le_bytes(len.try_into().ok()?) })
    }

    pub(crate) fn set_body_reference(&mut self, to: BodyReference) {
        self.set(BODY_OF, &[&to.job.bytes()[..], &to.len.to_le_bytes()].concat());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn rows_have_one_tag_and_one_name_each_and_fit_into_a_job() {
        for (n, row) in ROWS.iter().enumerate() {
            assert!(
                ROWS[..n].iter().all(|other| other.tag != row.tag && other.name != row.name),
                "{}",
                row.name
            );
        }
        let all: usize = ROWS.iter().map(|row| HEAD_LEN + row.max_len).sum();
        assert!(all <= Extras::MAX_LEN / 2, "half is left for tags of later versions");
    }

    #[test]
    fn a_value_replaces_the_one_before_and_leaves_unknown_tags_alone() {
        let mut extras = Extras::parse(b"\xff\xff\x01\0\0\0x\x01\0\0\0\0\0").expect("a list");
        extras.set(ATTRIBUTES, b"new");
        assert_eq!(extras.iter().collect::<Vec<_>>(), [(Tag(0xffff), &b"x"[..]), (ATTRIBUTES, b"new")]);
        assert_eq!(
            extras.known().map(|(row, value)| (row.name, value)).collect::<Vec<_>>(),
            [("attributes", &b"new"[..])]
        );
        assert_eq!(Extras::parse(extras.bytes()).as_ref(), Some(&extras));
    }

    #[test]
    fn a_list_with_wrong_lengths_is_refused() {
        for bytes in [&b"\x01"[..], b"\x01\0\x01\0\0\0", b"\x01\0\0\0\0\0\x01", b"\x01\0\xff\xff\xff\xff"] {
            assert_eq!(Extras::parse(bytes), None, "{bytes:?}");
        }
        let mut longest = vec![1, 0];
        longest.extend_from_slice(&(Extras::MAX_LEN as u32 - 6).to_le_bytes());
        longest.resize(Extras::MAX_LEN, 0);
        assert!(Extras::parse(&longest).is_some());
        longest.extend_from_slice(&[1, 0, 0, 0, 0, 0]);
        assert_eq!(Extras::parse(&longest), None);
    }

    proptest! {
        #[test]
        fn pairs_are_read_as_they_were_written(pairs: Vec<(Vec<u8>, Vec<u8>)>, cut: prop::sample::Index) {
            let mut value = Vec::new();
            pairs.iter().for_each(|(name, content)| Pairs::push(&mut value, name, content));
            let read: Vec<_> = Pairs::new(&value).map(|(name, content)| (name.to_vec(), content.to_vec())).collect();
            prop_assert_eq!(&read, &pairs);
            let read = Pairs::new(&value[..cut.index(value.len() + 1)]).count();
            prop_assert!(read <= pairs.len());
        }
    }
}
