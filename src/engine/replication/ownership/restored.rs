//! Corrects the ownership record that an owner has restored from its AOF, if the other holders know more. `merge.rs`
//! calls this file.
//!
//! The AOF does not store the steps within a term, so a restored record outranks all others of its term. But a power
//! loss can cut off the end of the AOF. The record may then describe a lease or a backoff that ended long ago, and the
//! job would wait for it again.

use super::super::Replicator;
use super::merge::follow;
use super::reports::report_back;
use super::rules::Merge;
use crate::bus::JobReport;
use crate::engine::local::Local;
use crate::engine::replication::adding::images::{ownership_of, report_of};
use crate::engine::runtime::JobIndex;
use crate::types::NodeIndex;
use crate::types::ownership::{Ownership, Stage, Version};

/// Whether `restored` describes a lease or a backoff, and `other` has counted a later attempt in the same term.
fn is_outdated(restored: &Ownership, other: &Ownership) -> bool {
    let counters = |record: &Ownership| (record.nacks, record.additional_deliveries);
    restored.version == Version { step: Version::RESTORED_STEP, ..other.version }
        && matches!(restored.stage, Stage::Leased | Stage::BackingOff)
        && other.stage != Stage::Prepared
        && other.nacks >= restored.nacks
        && other.additional_deliveries >= restored.additional_deliveries
        && counters(other) != counters(restored)
}

impl Replicator {
    /// Merges a report if it, or this node's own record, is an outdated restored one. The result has the restored version, and
    /// the stage and counters of the other record. Returns `None` if neither is outdated.
    #[cold]
    pub(super) fn merge_restored(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        index: JobIndex,
        received: &JobReport,
    ) -> Option<Merge> {
        let (job, own) = (&local.store.jobs[index], ownership_of(local, index));
        if job.is_owned() || job.is_at_most_once() {
            None
        } else if is_outdated(&received.record, &own) {
            // The sender has the outdated record. Merge its version with this node's state, and send the
            // result back.
            let record = Ownership { version: received.record.version, ..own };
            let corrected = JobReport { record, extras: report_of(local, index).extras, ..received.clone() };
            let merged = self.merge_report(local, sender, index, &corrected);
            report_back(local, sender, index);
            Some(merged)
        } else if is_outdated(&own, &received.record) {
            // This node has the outdated record. Keep its version, and adopt the sender's state.
            let corrected = JobReport {
                record: Ownership { version: own.version, ..received.record },
                ..received.clone()
            };
            follow(local, index, &corrected);
            self.record_changed(local, sender, index);
            Some(self.merge_report(local, sender, index, received))
        } else {
            None
        }
    }
}
