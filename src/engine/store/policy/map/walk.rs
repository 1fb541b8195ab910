//! Iterates over all rows of the policy map in batches. A row that exists throughout is visited once, whatever changes
//! between batches.

use std::ops::Bound;

use super::{Name, PolicyMap, rows_of_entry};
use crate::types::policy::RowRef;

/// The number of replicated rows in a batch.
const BATCH_ROWS: usize = 1000;

/// The position of an iteration between batches.
#[derive(Debug, Default)]
pub(crate) struct Cursor {
    /// The index of the current table: queues, prefixes or schedules. A higher value means the end.
    table: usize,
    /// The key of the entry and the field that were visited last.
    after: Option<(Name, Name)>,
}

impl PolicyMap {
    /// Visits the next batch of rows. Returns false if no batch follows.
    pub(crate) fn visit_batch(&self, cursor: &mut Cursor, visit: &mut impl FnMut(RowRef<'_>)) -> bool {
        let mut visited = 0;
        while let Some((entries, name_of)) = self.tables().get(cursor.table) {
            let after = cursor.after.take();
            let from = after.as_ref().map_or(Bound::Unbounded, |(key, _)| Bound::Included(&**key));
            for (key, entry) in entries.range::<[u8], _>((from, Bound::Unbounded)) {
                let last_field = after.as_ref().filter(|(last, _)| last == key).map(|(_, field)| &**field);
                for row in rows_of_entry(name_of(key), entry, last_field) {
                    let field = row.field;
                    // A row without a stamp is a local pause. It does not count, so a batch never ends on
                    // one.
                    visited += usize::from(row.stamp.is_some());
                    visit(row);
                    if visited == BATCH_ROWS {
                        cursor.after = Some((key.clone(), field.into()));
                        return true;
                    }
                }
            }
            cursor.table += 1;
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::api::request::PauseState;
    use crate::types::{HybridClock, NodeId, PolicyRow, Stamp};

    #[test]
    fn batches_are_small_and_have_every_row_once() {
        let stamp = Some(Stamp { clock: HybridClock(1), node: NodeId::from_bytes([1; 20]) });
        let row = |name: &str, field: String| PolicyRow {
            queue: name.as_bytes().into(),
            field: field.as_bytes().into(),
            value: Some(Box::default()),
            stamp,
        };
        let bindings = |name| (0..2 * BATCH_ROWS).map(move |n| row(name, format!("bind/{n}")));
        let rows: Vec<_> =
            ["a", "b", "c*"].into_iter().flat_map(bindings).chain([row("a", "cron".into())]).collect();
        let mut map = PolicyMap::new(&rows);
        map.set_local_pause(b"a", PauseState { input: true, output: false });
        let (mut cursor, mut seen, mut batches) = (Cursor::default(), Vec::new(), 1);
        while map.visit_batch(&mut cursor, &mut |row| seen.push(row.into_row())) {
            batches += 1;
        }
        assert_eq!((batches, seen.len()), (7, rows.len() + 1));
        assert!(map.rows().map(RowRef::into_row).eq(seen));
    }
}
