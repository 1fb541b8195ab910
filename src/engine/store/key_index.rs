//! The index of the deduplication keys (ADDJOB … DEDUP) that ended jobs still hold. The job table indexes the keys of
//! unfinished jobs.
//!
//! The *extras* here are the fields of a job's outcome, which is the record of how the job ended
//! (`outcomes.rs`).

use std::collections::BTreeSet;

use crate::types::extras::KEY;
use crate::types::{Extras, JobId, KeyMark};

/// Keys and their jobs. Two jobs have the same key only after a network partition, or while one replaces the other.
#[derive(Debug, Default)]
pub(crate) struct KeyIndex(BTreeSet<(KeyMark, JobId)>);

/// Returns the fixed-size mark that identifies the job's key, if the job has a key.
pub(crate) fn mark_of(extras: &Extras<'_>) -> Option<KeyMark> {
    // The field starts with the mark, a hash of the queue's name and the key. The key itself follows.
    extras.get(KEY)?.first_chunk().copied().map(KeyMark)
}

impl KeyIndex {
    pub(crate) fn insert(&mut self, extras: &Extras<'_>, job: JobId) {
        if let Some(key) = mark_of(extras) {
            self.0.insert((key, job));
        }
    }

    pub(crate) fn remove(&mut self, extras: &Extras<'_>, job: JobId) {
        if let Some(key) = mark_of(extras) {
            self.0.remove(&(key, job));
        }
    }

    /// Returns the ended jobs that have this key.
    pub(crate) fn jobs(&self, key: KeyMark) -> impl Iterator<Item = JobId> {
        let (first, last) = (JobId::from_bytes([0; 24]), JobId::from_bytes([0xff; 24]));
        self.0.range((key, first)..=(key, last)).map(|(_, job)| *job)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// What the entries count against the memory limit, including the unused space in B-tree nodes.
    pub(crate) fn bytes(&self) -> usize {
        self.0.len() * size_of::<(KeyMark, JobId)>() * 3 / 2
    }
}
