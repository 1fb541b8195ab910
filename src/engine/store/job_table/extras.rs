//! The side table for what only some jobs have. A flag in the job's record says that there is a row, so that a job without
//! extras costs no look-up.

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::groups::GroupIndex;
use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::job::{Job, JobFlags};
use crate::engine::store::key_index::KeyIndex;
use crate::types::extras::{DEAD_LETTER, KEY};
use crate::types::{Extras, JobId, KeyMark};

/// The extras of all jobs that have any.
#[derive(Debug)]
pub(super) struct ExtrasTable {
    rows: HashMap<JobId, Extras<'static>, FixedState>,
    bytes: usize,
    /// How many of the jobs are dead letters.
    dead_letters: usize,
    /// Those that have keys.
    keys: KeyIndex,
    pub(super) groups: GroupIndex,
}

impl ExtrasTable {
    pub(super) fn new(seed: u64) -> ExtrasTable {
        let rows = HashMap::with_hasher(FixedState::with_seed(seed));
        let groups = GroupIndex::new(FixedState::with_seed(seed));
        ExtrasTable { rows, bytes: 0, dead_letters: 0, keys: KeyIndex::default(), groups }
    }

    pub(super) fn of(&self, job: &Job) -> &Extras<'static> {
        if job.flags.contains(JobFlags::EXTRAS) { &self.rows[&job.id] } else { &Extras::NONE }
    }

    /// Replaces what the job has.
    #[inline(never)]
    pub(super) fn set(&mut self, job: &mut Job, index: JobIndex, extras: Extras<'static>) {
        let old = self.take(job);
        self.groups.follow(job, index, &old, &extras);
        if !extras.is_empty() {
            job.flags.insert(JobFlags::EXTRAS);

            self.bytes += row_bytes(&extras);
            self.dead_letters += usize::from(extras.get(DEAD_LETTER).is_some());
            self.keys.insert(&extras, job.id);
            self.rows.insert(job.id, extras);
        }
    }

    fn take(&mut self, job: &mut Job) -> Extras<'static> {
        if !job.has_extras() {
            return Extras::NONE;
        }
        job.flags.remove(JobFlags::EXTRAS);
        let extras = self.rows.remove(&job.id).expect("the flag says that there is a row");
        self.bytes -= row_bytes(&extras);
        self.dead_letters -= usize::from(extras.get(DEAD_LETTER).is_some());
        self.keys.remove(&extras, job.id);
        extras
    }

    pub(super) fn clear(&mut self) {
        self.rows = HashMap::with_hasher(self.rows.hasher().clone());
        (self.bytes, self.dead_letters, self.keys) = (0, 0, KeyIndex::default());
        self.groups = GroupIndex::new(self.rows.hasher().clone());
    }

    /// Whether any job is a dead letter.
    pub(super) fn has_dead_letters(&self) -> bool {
        self.dead_letters > 0
    }

    /// The jobs with this key.
    pub(super) fn with_key(&self, key: KeyMark) -> impl Iterator<Item = JobId> {
        self.keys.jobs(key)
    }

    /// What all rows count against the memory limit.
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.keys.bytes()
    }

    /// Recounts the rows; `jobs` are all jobs that there are.
    pub(super) fn audit<'a>(&self, jobs: impl Iterator<Item = &'a Job>) -> Result<(), String> {
        let (mut rows, mut bytes, mut keys) = (0, 0, 0);
        for job in jobs.filter(|job| job.flags.contains(JobFlags::EXTRAS)) {
            let Some(extras) = self.rows.get(&job.id) else {
                return Err(format!("{} lacks its extras", job.id));
            };
            (rows, bytes) = (rows + 1, bytes + row_bytes(extras));
            keys += usize::from(extras.get(KEY).is_some());
        }
        if keys != self.keys.len() {
            return Err(format!("{keys} jobs have keys, {} keys are known", self.keys.len()));
        }
        if (rows, bytes) != (self.rows.len(), self.bytes) {
            return Err(format!(
                "{rows} jobs have {bytes} bytes of extras, {} rows with {} bytes exist",
                self.rows.len(),
                self.bytes
            ));
        }
        Ok(())
    }
}

/// The entry in the table, which fills 7/16 to 7/8 of its places, and the block of the list.
fn row_bytes(extras: &Extras<'_>) -> usize {
    size_of::<(JobId, Extras<'_>)>() * 3 / 2
        + (extras.bytes().len() + 8).next_multiple_of(16)
        + GroupIndex::bytes_for(extras)
}
