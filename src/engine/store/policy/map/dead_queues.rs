//! Tracks the queues that a policy names as its `dead-queue`, so that patterns can skip their dead letters.

use super::{Name, PolicyMap};
use crate::types::PolicyRow;

impl PolicyMap {
    /// Updates the index for a row of `dead-queue` that is about to be set.
    pub(super) fn index_dead_queue(&mut self, row: &PolicyRow) {
        let named = |value: Option<&[u8]>| value.filter(|value| *value != b"default").map(Name::from);
        if let Some(old) = named(self.value(&row.queue, &row.field)) {
            match self.dead_queues.remove(&old) {
                Some(count @ 2..) => _ = self.dead_queues.insert(old, count - 1),
                _ => self.changed_dead_queues.push(old),
            }
        }
        if let Some(new) = named(row.value.as_deref()) {
            self.changed_dead_queues.extend((!self.dead_queues.contains_key(&new)).then(|| new.clone()));
            *self.dead_queues.entry(new).or_default() += 1;
        }
    }
}
