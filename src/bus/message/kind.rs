//! The numbers that identify frames and the entries of a batch. Those of messages come from `table.rs`.

pub(in crate::bus) use super::table::frames::*;
pub(in crate::bus) use super::table::long_entries::*;
pub(in crate::bus) use super::table::short_entries::*;
use super::table::{extensions, frames, long_entries, short_entries};

/// The type of a batch frame. Disque 1.0-rc1 knows only lower numbers, and higher ones exist only inside a batch.
pub(in crate::bus) const BATCH: u16 = 16;
/// Introduces an entry with a length. The entry's own kind follows.
pub(in crate::bus) const WITH_LENGTH: u16 = 31;

// Kinds of `LinkNote`, which are entries with a length too.
pub(in crate::bus) const HOSTNAME: u16 = 120;
pub(in crate::bus) const DUPLICATEID: u16 = 121;
pub(in crate::bus) const TLSPORT: u16 = 122;
pub(in crate::bus) const UNCONFIRMED: u16 = 123;
pub(in crate::bus) const UNINVITED: u16 = 124;
const LINK_NOTES: &[u16] = &[HOSTNAME, DUPLICATEID, TLSPORT, UNCONFIRMED, UNINVITED];

// The numbers of messages that earlier releases had. A new message must not take one.
const RETIRED_SHORT_ENTRIES: &[u16] = &[18];
const RETIRED_LONG_ENTRIES: &[u16] = &[36, 48, 49, 53, 80, 83, 84];
const RETIRED_EXTENSIONS: &[u16] = &[1, 2, 3, 9, 22, 23, 30, 35, 50, 51, 52];

const _: () = {
    check(&[frames::NUMBERS], 0, BATCH - 1);
    check(&[short_entries::NUMBERS, RETIRED_SHORT_ENTRIES], BATCH + 1, WITH_LENGTH - 1);
    check(&[long_entries::NUMBERS, LINK_NOTES, RETIRED_LONG_ENTRIES], WITH_LENGTH + 1, u8::MAX as u16);
    check(&[extensions::NUMBERS, RETIRED_EXTENSIONS], 1, u8::MAX as u16);
};

/// Asserts that the numbers are unique, and between `min` and `max`.
const fn check(mut lists: &[&[u16]], min: u16, max: u16) {
    let mut is_used = [false; 256];
    while let [list, later_lists @ ..] = lists {
        let mut numbers = *list;
        while let [number, later @ ..] = numbers {
            assert!(
                min <= *number && *number <= max,
                "a message's number is outside the range of its section"
            );
            assert!(!is_used[*number as usize], "two messages have the same number");
            is_used[*number as usize] = true;
            numbers = later;
        }
        lists = later_lists;
    }
}
