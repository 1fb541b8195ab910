//! Visiting all rows of the map in pieces. Rows that exist throughout are visited once, whatever changes in between.

use std::ops::Bound;

use super::{Name, PolicyMap, rows_of_entry};
use crate::types::policy::RowRef;

/// A piece ends with the first name at which it has so many rows.
const PIECE: usize = 1000;

/// How far a walk has come.
#[derive(Debug, Default)]
pub(crate) struct Cursor {
    /// Queues, prefixes, schedules, or the end.
    table: usize,
    after: Option<Name>,
}

impl PolicyMap {
    /// Shows the next piece. False if none follows.
    pub(crate) fn visit_piece(&self, cursor: &mut Cursor, visit: &mut impl FnMut(RowRef<'_>)) -> bool {
        let mut visited = 0;
        while let Some((entries, name_of)) = self.tables().get(cursor.table) {
            let after = cursor.after.take();
            let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            for (key, entry) in entries.range::<[u8], _>((from, Bound::Unbounded)) {
                visited += rows_of_entry(name_of(key), entry).map(&mut *visit).count();
                if visited >= PIECE {
                    cursor.after = Some(key.clone());
                    return true;
                }
            }
            cursor.table += 1;
        }
        false
    }
}
