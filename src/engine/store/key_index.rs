//! The keys (ADDJOB … DEDUP) that finished jobs still have. The job table indexes those of unfinished jobs.

use std::collections::BTreeSet;

use crate::types::extras::KEY;
use crate::types::{Extras, JobId, KeyMark};

/// Keys and their jobs. Two jobs have the same key only after the cluster was cut, or while one takes the place of the other.
#[derive(Debug, Default)]
pub(crate) struct KeyIndex(BTreeSet<(KeyMark, JobId)>);

/// The mark of the job's key, if it has one.
pub(crate) fn mark_of(extras: &Extras<'_>) -> Option<KeyMark> {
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

    pub(crate) fn jobs(&self, key: KeyMark) -> impl Iterator<Item = JobId> {
        let (first, last) = (JobId::from_bytes([0; 24]), JobId::from_bytes([0xff; 24]));
        self.0.range((key, first)..=(key, last)).map(|(_, job)| *job)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// What the entries count against the memory limit, with the room that trees leave free.
    pub(crate) fn bytes(&self) -> usize {
        self.0.len() * size_of::<(KeyMark, JobId)>() * 3 / 2
    }
}
