//! Policy changes that are appended to `nodes.conf`, so that storing a change does not rewrite the file.
//!
//! The changes follow the line [`CHANGES_FOLLOW`], after which the parser skips lines that a crash has torn.
//! Each change is a `vars` line with a marker at both ends. Earlier releases skip the markers and read the
//! row, which is correct because the latest stamp wins in any order.
//!
//! A row without a stamp is local: it applies only to this node.

use std::collections::BTreeMap;

use super::row_checksum::write_row;
use crate::types::PolicyRow;

/// The last line of a table to which changes may be appended.
pub const CHANGES_FOLLOW: &str = "vars changes follow";
const BEGIN: &str = "vars change begin policy ";
const END: &str = " change end";

/// Formats changes as lines to append. A row with neither stamp nor value removes a local pause.
pub fn change_lines(rows: &[PolicyRow]) -> String {
    let mut text = String::new();
    rows.iter().for_each(|row| write_row(&mut text, BEGIN, &row.borrowed(), END));
    text
}

/// Returns whether a line is a change, possibly torn or partly zeroed by a crash.
pub(super) fn is_change(line: &str) -> bool {
    line.starts_with(BEGIN) || line.contains('\0')
}

/// Returns whether a crash can have left an appended line like this: cut off at the end of the file, or with a
/// hole of zeros. A single zero inside a line is a flipped bit of a blank instead.
pub(super) fn may_be_torn(line: &str, ends_file: bool) -> bool {
    let has_hole = line.starts_with('\0') || line.ends_with('\0') || line.contains("\0\0");
    has_hole || (ends_file && !line.contains(END))
}

/// Returns the row of a change as text, or `None` if the line is incomplete.
pub(super) fn word_of_change(line: &str) -> Option<&str> {
    line.trim_end().strip_prefix(BEGIN)?.strip_suffix(END).filter(|word| !word.contains('\0'))
}

/// Applies changes to rows. A changed row moves to the end, because a replicated pause cancels an earlier local one.
pub fn apply_changes(rows: &mut Vec<PolicyRow>, changes: Vec<PolicyRow>) {
    if changes.is_empty() {
        return;
    }
    rows.extend(changes);
    let key = |row: &PolicyRow| (row.queue.clone(), row.field.clone(), row.stamp.is_some());
    let last: BTreeMap<_, usize> = rows.iter().enumerate().map(|(at, row)| (key(row), at)).collect();
    // Keeps the last row of each key, unless that row removes a local pause.
    let mut indexes = 0..;
    rows.retain(|row| {
        let is_last = indexes.next() == Some(last[&key(row)]);
        let is_removal = row.stamp.is_none() && row.value.is_none();
        is_last && !is_removal
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bus::NodesConf;
    use crate::types::{HybridClock, NodeId, Stamp};

    #[test]
    fn a_truncated_or_zeroed_file_yields_only_complete_changes() {
        let node = NodeId::from_bytes([1; 20]);
        let row = |clock: u64| PolicyRow {
            queue: (*b"q").into(),
            field: (*b"retry").into(),
            value: Some(format!("{clock}00s").into_bytes().into()),
            stamp: Some(Stamp { clock: HybridClock(clock), node }),
        };
        let table = NodesConf { policies: vec![row(1)], ..NodesConf::alone(node, 7711) };
        let (table, changes) = (format!("{table}{CHANGES_FOLLOW}\n"), change_lines(&[row(2), row(3)]));
        let read =
            |changes: &str| NodesConf::parse(format!("{table}{changes}").as_bytes()).expect(changes).policies;
        for at in 0..=changes.len() {
            let whole = changes[..at].matches(END).count() as u64;
            assert_eq!(read(&changes[..at]), [row(1 + whole)]);
            let hole = "\0".repeat(8.min(changes.len() - at));
            let rows = read(&[&changes[..at], &hole, &changes[at + hole.len()..]].concat());
            assert!([[row(1)], [row(2)], [row(3)]].iter().any(|known| *rows == *known), "{rows:?}");
        }
    }

    fn user() -> PolicyRow {
        let stamp = Stamp { clock: HybridClock(7), node: NodeId::from_bytes([1; 20]) };
        let value = Some((*b"off").into());
        PolicyRow { queue: (*b"default").into(), field: PolicyRow::USER.into(), value, stamp: Some(stamp) }
    }

    /// The lines of two members.
    fn members() -> String {
        let myself = NodesConf::alone(NodeId::from_bytes([1; 20]), 7711);
        format!("{myself}{} 127.0.0.1:7712 noflags 0 0 connected\n", NodeId::from_bytes([2; 20]))
    }

    #[test]
    fn no_flipped_bit_drops_a_user() {
        let stored = NodesConf { policies: vec![user()], ..NodesConf::default() };
        for rows in
            [format!("{stored}{CHANGES_FOLLOW}\n"), format!("{CHANGES_FOLLOW}\n{}", change_lines(&[user()]))]
        {
            let text = format!("{}{rows}", members()).into_bytes();
            assert_eq!(NodesConf::parse(&text).expect("it is intact").policies, [user()]);
            for bit in 0..text.len() * 8 {
                let mut text = text.clone();
                text[bit / 8] ^= 1 << (bit % 8);
                if let Ok(conf) = NodesConf::parse(&text) {
                    assert_eq!(conf.policies, [user()], "{}", text.escape_ascii());
                }
            }
        }
    }

    #[test]
    fn a_row_may_be_deleted_without_its_checksum() {
        for rest in ["", "\n", "vars pauses here\n", "vars changes follow\n", "vars checksum 00000000\n"] {
            let text = format!("{}vars user-checksum 12345678\n{rest}", members());
            assert_eq!(NodesConf::parse(text.as_bytes()).map(|conf| conf.policies), Ok(Vec::new()), "{rest}");
        }
    }
}
