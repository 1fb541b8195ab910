//! The outcomes of prepared jobs that ended before their commit. They keep the extra `PREPARED`, by which ENQUEUE tells a
//! commit that comes too late from a harmless repetition.

use crate::types::extras::{ENDED, PREPARED};
use crate::types::{EndReason, Extras, Millis};

/// How long such an outcome stays at least. No transaction is expected to last longer.
pub(super) const UNCOMMITTED_KEEP: Millis = Millis(86_400_000);

/// Whether a prepared job that ends for this reason leaves its work undone.
///
/// `Dropped` means that another job has its key, and runs in its place. The other exceptions follow only a commit, which
/// a replica may have missed.
pub(crate) fn loses_work(why: EndReason) -> bool {
    !matches!(why, EndReason::Dropped | EndReason::Acknowledged | EndReason::Distributed | EndReason::Moved)
}

/// Returns why the job of this outcome ended, if that was before its commit.
pub(crate) fn end_before_commit(outcome: &Extras<'_>) -> Option<EndReason> {
    outcome.get(PREPARED)?;
    // A later end, such as an acknowledgement on the other side of a partition, may have revised the reason.
    EndReason::from_name(outcome.get(ENDED)?).filter(|why| loses_work(*why))
}
