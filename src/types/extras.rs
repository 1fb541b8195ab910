//! What only some jobs have, beside what every job has: a short list of tags with their values.
//!
//! The bus, the append-only file and the engine carry the list as it is, tags included that this version does not know. So
//! a job of a newer node keeps what it has when it passes through an older one. Only [`ROWS`] knows what a tag means.
//!
//! Each entry, all integers little-endian:
//!
//! | offset | size | field               |
//! |--------|------|---------------------|
//! | 0      | 2    | tag                 |
//! | 2      | 4    | length of the value |
//! | 6      | …    | the value           |

use std::borrow::Cow;
use std::ops::Range;

use super::JobId;

/// The number of a kind of extra. Numbers are never given to another kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tag(pub u16);

/// What this version knows about a tag.
#[derive(Clone, Copy, Debug)]
pub struct ExtraRow {
    /// The tag.
    pub tag: Tag,
    /// What people call it: the field of SHOW.
    pub name: &'static str,
    /// What the value is.
    pub kind: ExtraKind,
    /// Most bytes of a value.
    pub max_len: usize,
    /// Who sees it.
    pub audience: Audience,
}

/// What the bytes of a value mean.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExtraKind {
    /// Names and values, as [`Pairs`] reads them.
    Pairs,
    /// Any text, or bytes.
    Text,
    /// Milliseconds, eight bytes; people are told seconds.
    Span,
    /// Milliseconds since 1970, eight bytes.
    Instant,
    /// A mark of 16 bytes, and text. People are told the text.
    Marked,
    /// A whole number with a sign, eight bytes.
    Integer,
}

/// Who sees an extra.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Workers that ask for it with the job, and whoever looks at the job.
    Workers,
    /// Whoever looks at the job.
    Observers,
}

/// Everything that this version knows. A new row is all that bus, file, SHOW and GETJOB … WITHATTRS need.
pub const ROWS: &[ExtraRow] = &[
    ExtraRow {
        tag: ATTRIBUTES,
        name: "attributes",
        kind: ExtraKind::Pairs,
        max_len: MAX_ATTRIBUTE_BYTES + 4 * MAX_ATTRIBUTES,
        audience: Audience::Workers,
    },
    ExtraRow {
        tag: LAST_ERROR,
        name: "last-error",
        kind: ExtraKind::Text,
        max_len: MAX_ERROR_BYTES,
        audience: Audience::Observers,
    },
    ExtraRow {
        tag: DEAD_LETTER,
        name: "dead-letter",
        kind: ExtraKind::Pairs,
        max_len: MAX_DEAD_FROM_BYTES + 200,
        audience: Audience::Observers,
    },
    ExtraRow { tag: KEEP, name: "keep", kind: ExtraKind::Span, max_len: 8, audience: Audience::Observers },
    ExtraRow { tag: ENDED, name: "ended", kind: ExtraKind::Text, max_len: 32, audience: Audience::Observers },
    ExtraRow {
        tag: ENDED_AT,
        name: "ended-at",
        kind: ExtraKind::Instant,
        max_len: 8,
        audience: Audience::Observers,
    },
    ExtraRow {
        tag: RESULT,
        name: "result",
        kind: ExtraKind::Text,
        max_len: MAX_RESULT,
        audience: Audience::Observers,
    },
    ExtraRow {
        tag: KEY,
        name: "key",
        kind: ExtraKind::Marked,
        max_len: KEY_MARK_LEN + MAX_KEY,
        audience: Audience::Observers,
    },
    ExtraRow {
        tag: WINDOW,
        name: "window",
        kind: ExtraKind::Span,
        max_len: 8,
        audience: Audience::Observers,
    },
    ExtraRow {
        tag: PRIORITY,
        name: "priority",
        kind: ExtraKind::Integer,
        max_len: 8,
        audience: Audience::Observers,
    },
    ExtraRow {
        tag: GROUP,
        name: "group",
        kind: ExtraKind::Text,
        max_len: MAX_GROUP,
        audience: Audience::Observers,
    },
    ExtraRow {
        tag: TARGETS,
        name: "targets",
        kind: ExtraKind::Pairs,
        max_len: MAX_TARGETS,
        audience: Audience::Observers,
    },
    ExtraRow {
        tag: PREPARED,
        name: "prepared",
        kind: ExtraKind::Span,
        max_len: 8,
        audience: Audience::Observers,
    },
    ExtraRow {
        tag: MAX_DELIVERIES,
        name: "max-deliveries",
        kind: ExtraKind::Integer,
        max_len: 8,
        audience: Audience::Observers,
    },
    ExtraRow {
        tag: BACKOFF,
        name: "backoff",
        kind: ExtraKind::Text,
        max_len: 64,
        audience: Audience::Observers,
    },
    ExtraRow {
        tag: PROGRESS,
        name: "progress",
        kind: ExtraKind::Text,
        max_len: MAX_PROGRESS,
        audience: Audience::Observers,
    },
    ExtraRow {
        tag: RESULT_DROPPED,
        name: "result-dropped",
        kind: ExtraKind::Text,
        max_len: 32,
        audience: Audience::Observers,
    },
    ExtraRow {
        tag: BARRIER,
        name: "barrier",
        kind: ExtraKind::Integer,
        max_len: 8,
        audience: Audience::Observers,
    },
];

/// Which jobs go before it, and which behind: the higher the number, the earlier it is done.
pub const PRIORITY: Tag = Tag(23);
/// For how long the job's ID must be remembered after its end, since the THEN that added it may be repeated.
pub(crate) const REPEATABLE: Tag = Tag(40);
/// In a message only: what the sender of a replica knows of the job's owner.
pub(crate) const OWNERSHIP: Tag = Tag(41);
/// In a message only, in place of the body: a [`BodyReference`].
pub(crate) const BODY_OF: Tag = Tag(45);
/// In an owner's report only: a checksum of the queue's name, for a job whose ID does not determine its queue.
pub(crate) const QUEUE_SUM: Tag = Tag(44);
/// The name of the job's group.
pub const GROUP: Tag = Tag(24);
/// Most bytes of that name.
pub const MAX_GROUP: usize = 1024;
/// The job waits until all earlier jobs of its group have ended. The value is 1, in eight bytes.
pub(crate) const BARRIER: Tag = Tag(57);
/// The job's place in its group, eight bytes: workers get the job with the lowest place first. No field of SHOW.
pub const PLACE: Tag = Tag(25);
/// The number of the last delivery of a grouped job, eight bytes. No field of SHOW.
pub const TOKEN: Tag = Tag(26);
/// Names and values that the producer gave.
pub const ATTRIBUTES: Tag = Tag(1);
/// How long the trace of the job stays when it is over.
pub const KEEP: Tag = Tag(4);
/// Why the job is over. This and the next two are of the trace, which stays when the job has gone.
pub const ENDED: Tag = Tag(5);
/// When it ended.
pub const ENDED_AT: Tag = Tag(6);
/// What the worker said came out.
pub const RESULT: Tag = Tag(7);
/// The key that the job has for itself in its queue: its [`KeyMark`](super::KeyMark), and the key.
pub const KEY: Tag = Tag(8);
/// For how long the key is taken, from the creation of the job; of a trace, from the end.
pub const WINDOW: Tag = Tag(9);
/// Of a job that was added to a topic: the queues that get a job each, with its retry time.
pub const TARGETS: Tag = Tag(20);
/// Most bytes of that list.
pub const MAX_TARGETS: usize = 1024 * 1024;
/// Of a job that its producer has not confirmed yet: after what time somebody is asked.
pub const PREPARED: Tag = Tag(21);
/// Of a trace: what is kept of the job whose body its queue keeps. It is read apart, and no field of SHOW.
pub const KEPT: Tag = Tag(22);
/// In the trace of a job: its queue, which decides who may see the trace.
pub const ENDED_IN: Tag = Tag(60);
/// In the outcome of a job: the limit because of which its result was not stored.
pub(crate) const RESULT_DROPPED: Tag = Tag(61);
/// How many leases of the job have run out, eight bytes. Like the tags up to `REPLACES`, it is no field of SHOW.
pub(crate) const TIMEOUTS: Tag = Tag(30);
/// The attempts for which the job's two counters of 16 bits had no room.
pub(crate) const MORE_ATTEMPTS: Tag = Tag(46);
/// The DELAY that the producer gave, in a prepared job and in a replica that was sent with less of it left.
pub(crate) const FIRST_DELAY: Tag = Tag(31);
/// Of a dead letter: the RETRY that its job had of its own, for its redrive.
pub(crate) const FIRST_RETRY: Tag = Tag(32);
/// Of a dead letter: the TTL of its job, if that was longer than its queue's.
pub(crate) const FIRST_TTL: Tag = Tag(42);
/// Of a dead letter: its job had [`STAYS`].
pub(crate) const STAYED: Tag = Tag(43);
/// Of a dead letter that was moved to another queue than its own, and is a live job there: the queue it died in.
pub(crate) const DIED_IN: Tag = Tag(33);
/// Of a job for a topic: the bound queues with a `ttl` of their own, and that time.
pub(crate) const TARGET_TTLS: Tag = Tag(34);
/// The job was put into a topic on purpose, and does not fan out.
pub(crate) const STAYS: Tag = Tag(35);
/// The value of [`STAYS`] in a dead letter that waits for room to fan out.
pub(crate) const FOR_NOW: &[u8] = b"for now";
/// While the job of a batch is replicated alone: the ID of the first job, and the number of jobs in four bytes.
pub(crate) const PART_OF: Tag = Tag(50);
/// The job was prepared, and is committed.
pub(crate) const COMMITTED: Tag = Tag(36);
/// Of a prepared job with REPLACE: the ID of the job that its commit cancels.
pub(crate) const REPLACES: Tag = Tag(37);
/// The job's own `max-deliveries`, eight bytes.
pub(crate) const MAX_DELIVERIES: Tag = Tag(38);
/// The job's own `backoff`, as QCONF GET shows one.
pub(crate) const BACKOFF: Tag = Tag(39);
/// What the worker last reported of the present attempt.
pub(crate) const PROGRESS: Tag = Tag(55);
/// Most bytes of that.
pub(crate) const MAX_PROGRESS: usize = 1024;
/// How often a worker got the job: eight bytes. Counted from the first failure under a delivery limit.
pub(crate) const DELIVERIES: Tag = Tag(47);
/// The job's first and latest failures, as `attempts.rs` encodes them. SHOW has them only on request.
#[cfg(feature = "server")]
pub(crate) const HISTORY: Tag = Tag(58);
/// Of a job that waits for disk space to become a dead letter: why it does, in one byte.
pub(crate) const DYING: Tag = Tag(59);
/// The longest name of a queue that a trace notes.
pub const MAX_ENDED_IN: usize = 4096;
/// In an outcome: the time of a purge that does not remove it, eight bytes. No field of SHOW.
#[cfg(feature = "server")]
pub(crate) const SURVIVES_PURGE: Tag = Tag(65);
/// In a record or an outcome: segment, offset and length of its body, four bytes each, and the segment's key. It never leaves the node.
pub(crate) const SPILLED: Tag = Tag(70);
/// Most bytes of a key.
pub const MAX_KEY: usize = 1024;
/// Length of the mark before a key.
pub const KEY_MARK_LEN: usize = 16;
/// Most bytes of a result.
pub const MAX_RESULT: usize = 64 * 1024;
/// Most attributes of one job.
pub const MAX_ATTRIBUTES: usize = 16;
/// Most bytes of their names and values together.
pub const MAX_ATTRIBUTE_BYTES: usize = 4096;

/// What a worker said when it gave the job back last.
pub const LAST_ERROR: Tag = Tag(2);
/// Most bytes of it. What is longer is cut.
pub const MAX_ERROR_BYTES: usize = 4096;

/// Where a dead letter comes from, and why: `from`, `reason`, `deliveries`, `added`.
pub const DEAD_LETTER: Tag = Tag(3);
/// The longest name of a queue whose jobs can become dead letters.
pub const MAX_DEAD_FROM_BYTES: usize = 32 * 1024;

/// Adds an attribute, in place of the one with its name. False, and nothing is done, if that makes too many or too long ones.
pub fn set_attribute(extras: &mut Extras<'_>, name: &[u8], value: &[u8]) -> bool {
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

/// Length of tag and length.
const HEAD_LEN: usize = 6;

/// The extras of one job; most have none, and then this holds no memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Extras<'a>(Cow<'a, [u8]>);

impl<'a> Extras<'a> {
    /// No extras.
    pub const NONE: Extras<'static> = Extras(Cow::Borrowed(&[]));

    /// Most bytes of all extras of a job together: 4 MiB. Earlier releases read 256 KiB; only a topic's lists exceed that.
    pub const MAX_LEN: usize = 4 * 1024 * 1024;

    /// Reads a list. `None` if the lengths do not add up, or it is longer than any can be.
    pub fn parse(bytes: &'a [u8]) -> Option<Extras<'a>> {
        let mut rest = bytes;
        while !rest.is_empty() {
            split_entry(&mut rest)?;
        }
        (bytes.len() <= Extras::MAX_LEN).then_some(Extras(Cow::Borrowed(bytes)))
    }

    /// The list as it travels.
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The same list, borrowed.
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

    /// The value of a tag that has eight bytes.
    pub fn number(&self, tag: Tag) -> Option<u64> {
        self.get(tag)?.try_into().ok().map(u64::from_le_bytes)
    }

    /// The same with a sign.
    pub fn integer(&self, tag: Tag) -> Option<i64> {
        self.number(tag).map(u64::cast_signed)
    }

    /// The value of a tag.
    pub fn get(&self, tag: Tag) -> Option<&[u8]> {
        self.iter().find(|(known, _)| *known == tag).map(|(_, value)| value)
    }

    /// Takes a tag and its value out.
    pub fn remove(&mut self, tag: Tag) {
        if self.get(tag).is_some() {
            *self = Extras::collect(self.entries().filter(|(known, _)| *known != tag));
        }
    }

    /// The list without a tag; borrowed if it has none such.
    #[inline]
    pub(crate) fn without(&self, tag: Tag) -> Extras<'_> {
        let mut list = self.borrowed();
        if !self.is_empty() && self.get(tag).is_some() {
            list.remove(tag);
        }
        list
    }

    /// A copy for a job that follows from this one, which keeps what is its alone: its key, and what holds it back.
    pub fn for_another_job(&self) -> Extras<'static> {
        let mut list = self.to_static();
        for tag in [
            KEY,
            WINDOW,
            TARGETS,
            PREPARED,
            TOKEN,
            TIMEOUTS,
            MORE_ATTEMPTS,
            DELIVERIES,
            FIRST_DELAY,
            TARGET_TTLS,
            STAYS,
            DYING,
            COMMITTED,
            REPLACES,
            REPEATABLE,
            PROGRESS,
            PART_OF,
        ] {
            if list.get(tag).is_some() {
                list.remove(tag);
            }
        }
        list
    }

    /// Gives a tag a value, instead of the one that it has.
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
        list[start..].rotate_left(HEAD_LEN + old_len);
        let (at, len) = (list.len() - old_len, old_len - cut.len() + added);
        list[at - size_of::<u32>()..at].copy_from_slice(&(len as u32).to_le_bytes());
        list.drain(at + cut.start..at + cut.end);
        list.reserve_exact(added);
        parts.iter().for_each(|part| list.extend_from_slice(part));
        list.shrink_to_fit();
    }

    /// Adds a tag that is not in the list, with a value in several parts. Lists have no spare capacity, which nobody counts.
    #[inline]
    pub(crate) fn append(&mut self, tag: Tag, parts: &[&[u8]]) {
        let len: usize = parts.iter().map(|part| part.len()).sum();
        let mut list = Vec::with_capacity(self.0.len() + HEAD_LEN + len);
        list.extend_from_slice(&self.0);
        push_head(&mut list, tag, len);
        parts.iter().for_each(|part| list.extend_from_slice(part));
        self.0 = Cow::Owned(list);
    }

    /// A list of these entries, whose tags differ.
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

    /// A copy in which a tag has this value.
    #[must_use]
    pub fn with(&self, tag: Tag, value: &[u8]) -> Extras<'static> {
        if self.get(tag).is_some() {
            return Extras::collect(self.entries().filter(|(known, _)| *known != tag).chain([(tag, value)]));
        }
        let mut list = self.borrowed();
        list.append(tag, &[value]);
        Extras(Cow::Owned(list.0.into_owned()))
    }

    /// Those that this version knows, with their rows, in the order of [`ROWS`].
    pub fn known(&self) -> impl Iterator<Item = (&'static ExtraRow, &[u8])> {
        ROWS.iter().filter_map(|row| Some((row, self.get(row.tag)?)))
    }
}

#[inline]
fn push_head(list: &mut Vec<u8>, tag: Tag, len: usize) {
    let ([a, b], [c, d, e, f]) = (tag.0.to_le_bytes(), (len as u32).to_le_bytes());
    list.extend_from_slice(&[a, b, c, d, e, f]);
}

fn split_entry<'a>(rest: &mut &'a [u8]) -> Option<(Tag, &'a [u8])> {
    let (tag, behind) = rest.split_first_chunk()?;
    let (len, mut behind) = behind.split_first_chunk()?;
    let value = behind.split_off(..u32::from_le_bytes(*len) as usize)?;
    *rest = behind;
    Some((Tag(u16::from_le_bytes(*tag)), value))
}

/// Names and values in one extra: for each, two bytes length and as many bytes.
#[derive(Clone, Debug)]
pub struct Pairs<'a>(&'a [u8]);

impl<'a> Pairs<'a> {
    /// The pairs of a value. What is cut off at its end is no pair.
    pub fn new(value: &'a [u8]) -> Pairs<'a> {
        Pairs(value)
    }

    /// Appends a pair to a value. Neither part may be longer than 65,535 bytes.
    pub fn push(value: &mut Vec<u8>, pair: (&[u8], &[u8])) {
        for part in [pair.0, pair.1] {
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

/// The job whose body a replica has too. It travels as the job's ID and the body's length, in four bytes.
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
    fn a_list_whose_lengths_do_not_add_up_is_none() {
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
            pairs.iter().for_each(|(name, content)| Pairs::push(&mut value, (name, content)));
            let read: Vec<_> = Pairs::new(&value).map(|(name, content)| (name.to_vec(), content.to_vec())).collect();
            prop_assert_eq!(&read, &pairs);
            let read = Pairs::new(&value[..cut.index(value.len() + 1)]).count();
            prop_assert!(read <= pairs.len());
        }
    }
}
