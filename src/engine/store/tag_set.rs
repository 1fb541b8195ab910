//! A bit set of the tags in a list of extras. It is built in one pass, and then answers any number of membership tests.
//!
//! A *tag* is the number that identifies an extra.

use crate::types::Extras;
use crate::types::extras::{Tag, has_common_values};

/// A set with one bit for each tag below 63. All higher tags share the last bit, and cannot be tested singly.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TagSet(u64);

impl TagSet {
    /// The tags whose values many jobs have in common.
    pub(crate) const COMMON: TagSet = {
        let (mut bits, mut tag) = (0, Tag(0));
        while tag.0 < u8::MAX as u16 {
            if has_common_values(tag) {
                bits |= TagSet::new(&[tag]).0;
            }
            tag.0 += 1;
        }
        TagSet(bits)
    };

    pub(crate) const fn new(mut tags: &[Tag]) -> TagSet {
        let mut bits = 0;
        while let [tag, rest @ ..] = tags {
            assert!(tag.0 < 63, "the last bit stands for all other tags");
            bits |= 1 << tag.0;
            tags = rest;
        }
        TagSet(bits)
    }

    #[inline]
    pub(crate) fn of(extras: &Extras<'_>) -> TagSet {
        TagSet(extras.iter().fold(0, |bits, (tag, _)| bits | 1 << tag.0.min(63)))
    }

    #[inline]
    pub(crate) fn has(self, tag: Tag) -> bool {
        self.has_any(&[tag])
    }

    #[inline(always)]
    pub(crate) fn has_any(self, tags: &[Tag]) -> bool {
        self.0 & TagSet::new(tags).0 != 0
    }

    /// Whether every tag of this set is in `other`.
    #[inline]
    pub(crate) fn is_within(self, other: TagSet) -> bool {
        self.0 & !other.0 == 0
    }
}
