//! The rows of the replicated policy map, as nodes store and exchange them. Conflicts are resolved by
//! last-writer-wins.
//!
//! Field and value are text, so that a node keeps and passes on what only a newer version understands.

use std::borrow::Cow;
use std::fmt::Write as _;

use super::{NodeId, UnixMillis};

/// One field of the policy of a queue, or of all queues with a common name prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyRow {
    /// The queue's name, or a prefix followed by `*`.
    pub queue: Box<[u8]>,
    /// The name of the field.
    pub field: Box<[u8]>,
    /// The value as text, or `None` if it was deleted. This tombstone is kept so that a node that was offline
    /// cannot bring an older value back.
    pub value: Option<Box<[u8]>>,
    /// When and where the value was set, or `None` if the row applies only to this node.
    pub stamp: Option<Stamp>,
}

/// When and where a value was set: of two values for one field, all nodes keep the one with the greater stamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamp {
    /// The time.
    pub clock: HybridClock,
    /// The node that set the value. It breaks ties between equal times.
    pub node: NodeId,
}

/// A hybrid logical clock: milliseconds since the epoch in the upper 48 bits, a counter in the lower 16.
///
/// A node's next time is later than every time that it has seen, whatever its wall clock says. So a change that was made
/// in knowledge of another one wins over it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HybridClock(pub u64);

impl HybridClock {
    /// The latest valid time, over a thousand years away. Later times are errors, and would leave no range
    /// for further changes.
    pub const LATEST: HybridClock = HybridClock(u64::MAX >> 1);

    /// Returns the wall time, which the clock has above its lowest 16 bits.
    pub(crate) fn millis(self) -> UnixMillis {
        UnixMillis(self.0 >> 16)
    }
}

impl PolicyRow {
    /// The field name of rows that hold a user's ACL rules. In such a row, `queue` holds the user's name.
    pub const USER: &[u8] = b"acl-user";

    /// The field name of the local rows that list the rules which a user has lost (`engine/local/acl_file.rs`).
    #[cfg(feature = "server")]
    pub(crate) const REPLACED_RULES: &[u8] = b"acl-user-replaced";

    #[cfg(feature = "server")]
    pub(crate) fn has_replaced_rules(&self) -> bool {
        *self.field == *PolicyRow::REPLACED_RULES && self.stamp.is_none()
    }

    /// Whether the row holds a user's ACL rules.
    pub fn is_of_user(&self) -> bool {
        *self.field == *PolicyRow::USER
    }

    /// Encodes the row as one word: `queue/field/clock@node/value`. A deleted value is omitted, and a missing
    /// stamp is written as `here`.
    #[cfg(feature = "internals")]
    pub fn word(&self) -> String {
        let mut word = String::new();
        self.borrowed().write_word(&mut word);
        word
    }

    pub(crate) fn borrowed(&self) -> RowRef<'_> {
        RowRef {
            queue: Cow::Borrowed(&self.queue),
            field: &self.field,
            value: self.value.as_deref(),
            stamp: self.stamp,
        }
    }

    /// Reads what [`PolicyRow::word`] wrote; `None` if the word is anything else.
    pub fn parse(word: &str) -> Option<PolicyRow> {
        let mut parts = word.split('/');
        let (queue, field) = (unescaped(parts.next()?)?, unescaped(parts.next()?)?);
        let stamp = match parts.next()? {
            "here" => None,
            stamp => {
                let (clock, node) = stamp.split_once('@')?;
                let clock = HybridClock(clock.parse().ok()?);
                Some(Stamp { clock, node: NodeId::parse(node.as_bytes())? })
            }
        };
        let value = match parts.next() {
            Some(value) => Some(unescaped(value)?),
            None => None,
        };
        parts.next().is_none().then_some(PolicyRow { queue, field, value, stamp })
    }
}

/// A [`PolicyRow`] that borrows its parts, so that a large map is stored without a copy of each.
#[derive(Clone, Debug)]
pub(crate) struct RowRef<'a> {
    pub(crate) queue: Cow<'a, [u8]>,
    pub(crate) field: &'a [u8],
    pub(crate) value: Option<&'a [u8]>,
    pub(crate) stamp: Option<Stamp>,
}

impl RowRef<'_> {
    #[cfg(feature = "server")]
    pub(crate) fn into_row(self) -> PolicyRow {
        let RowRef { queue, field, value, stamp } = self;
        PolicyRow { queue: queue.into(), field: field.into(), value: value.map(Box::from), stamp }
    }

    /// Appends the text of [`PolicyRow::word`].
    pub(crate) fn write_word(&self, text: &mut String) {
        for part in [&self.queue, self.field] {
            write_escaped(text, part);
            text.push('/');
        }
        match self.stamp {
            Some(Stamp { clock, node }) => {
                write!(text, "{}@", clock.0).expect("a string takes any text");
                text.push_str(str::from_utf8(&node.text()).expect("hexadecimal digits are ASCII"));
            }
            None => text.push_str("here"),
        }
        if let Some(value) = self.value {
            text.push('/');
            write_escaped(text, value);
        }
    }
}

/// Appends the bytes with percent-encoding. Letters, digits and `-_.:*+=` are not escaped.
fn write_escaped(text: &mut String, bytes: &[u8]) {
    let is_plain = |byte: &u8| {
        byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.' | b':' | b'*' | b'+' | b'=')
    };
    let digit = |value: u8| char::from(super::digits::HEX[usize::from(value)]);
    // Each run is plain bytes followed by at most one byte to escape.
    for run in bytes.split_inclusive(|byte| !is_plain(byte)) {
        let (plain, other) = run.split_at(run.len() - usize::from(!run.last().is_some_and(is_plain)));
        text.push_str(str::from_utf8(plain).expect("plain bytes are ASCII"));
        other.iter().for_each(|byte| text.extend(['%', digit(byte >> 4), digit(byte & 15)]));
    }
}

/// Decodes percent-encoding. Returns `None` if an escape is malformed.
fn unescaped(text: &str) -> Option<Box<[u8]>> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, tail @ ..] = rest {
        rest = tail;
        if *first != b'%' {
            bytes.push(*first);
            continue;
        }
        let digits = rest.split_off(..2)?;
        let digit = |byte: u8| char::from(byte).to_digit(16);
        bytes.push((digit(digits[0])? * 16 + digit(digits[1])?) as u8);
    }
    Some(bytes.into())
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Generates an arbitrary row.
    pub(crate) fn any_row() -> impl Strategy<Value = PolicyRow> {
        let bytes = || vec(any::<u8>(), 0..12).prop_map(Vec::into_boxed_slice);
        let stamp = any::<(u64, [u8; 20])>()
            .prop_map(|(clock, node)| Stamp { clock: HybridClock(clock), node: NodeId::from_bytes(node) });
        let parts = (bytes(), bytes(), proptest::option::of(bytes()), proptest::option::of(stamp));
        parts.prop_map(|(queue, field, value, stamp)| PolicyRow { queue, field, value, stamp })
    }

    #[test]
    fn a_row_is_printed_as_one_escaped_word() {
        let node = NodeId::from_bytes([0xab; 20]);
        let row = PolicyRow {
            queue: (*b"mail.*").into(),
            field: (*b"retry").into(),
            value: Some((*b"5 m").into()),
            stamp: Some(Stamp { clock: HybridClock(7), node }),
        };
        assert_eq!(row.word(), format!("mail.*/retry/7@{node}/5%20m"));
        let deleted = PolicyRow { value: None, stamp: None, ..row };
        assert_eq!(deleted.word(), "mail.*/retry/here");
    }

    proptest! {
        #[test]
        fn every_row_reads_back(row in any_row()) {
            let word = row.word();
            prop_assert!(word.bytes().all(|byte| byte.is_ascii_graphic()), "{word}");
            prop_assert_eq!(PolicyRow::parse(&word), Some(row));
        }

        #[test]
        fn no_text_makes_reading_panic(word in "[a-z0-9/%@]{0,40}|.{0,40}") {
            let _ = PolicyRow::parse(&word);
        }
    }
}
