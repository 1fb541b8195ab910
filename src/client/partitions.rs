//! Lets a name cover its partitions, the queues `NAME/KEY`. Any name may be that of another program's partitioned task.

use super::error::unless_denied;
use super::{Client, Error};
use crate::types::glob::has_foreign_wildcard;

/// Returns the encoded key if `queue` is a partition of `task`.
pub(super) fn key_in<'a>(task: &[u8], queue: &'a [u8]) -> Option<&'a [u8]> {
    queue.strip_prefix(task)?.strip_prefix(b"/")
}

/// Whether `queue` is the task's own, or one of its partitions.
pub(super) fn covers(task: &[u8], queue: &[u8]) -> bool {
    task == queue || key_in(task, queue).is_some()
}

/// Returns the pattern of a task's partitions.
pub(super) fn pattern(task: &[u8]) -> Vec<u8> {
    [task, b"/*"].concat()
}

impl Client {
    /// Adds up the counts for a queue and for its partitions. Those count only if the user may use them all.
    pub(super) fn sum_with_partitions(
        &mut self,
        queue: &[u8],
        count: impl Fn(&mut Client, &[u8]) -> Result<u64, Error>,
    ) -> Result<u64, Error> {
        let (own, pattern) = (count(self, queue)?, pattern(queue));
        if queue.ends_with(b"*") || has_foreign_wildcard(&pattern) {
            return Ok(own);
        }
        Ok(own + unless_denied(count(self, &pattern))?)
    }
}
