//! The logical clock that gives grouped jobs their sequence numbers, and their deliveries their fencing tokens.
//!
//! The jobs of a group are delivered in the order of their sequence numbers, which they carry in the extra `PLACE`. A
//! group's last delivery is stored in the table of outcomes, under a [`GroupRecordId`].

use std::collections::BTreeSet;

use super::Store;
use super::job_table::JobTable;
use super::outcomes::Outcomes;
use crate::engine::runtime::JobIndex;
use crate::types::extras::{GROUP, PLACE, Pairs, TARGETS, TOKEN};
use crate::types::{JobId, UnixMillis};

/// The upper bound of the clock. It is not reached before the year 2255, and JavaScript represents all smaller integers
/// exactly. A larger value is an error.
const LATEST: u64 = 1 << 53;

/// The highest sequence number or token that this node has issued or received. It is never behind the time in
/// microseconds when it issues one.
#[derive(Debug, Default)]
pub(crate) struct LogicalClock(u64);

impl LogicalClock {
    pub(crate) fn get(&self) -> u64 {
        self.0
    }

    /// Advances the clock to `clock`, unless it is already further.
    pub(crate) fn observe(&mut self, clock: u64) {
        self.0 = self.0.max(clock.min(LATEST));
    }
}

impl JobTable {
    /// Whether the job names a group but has no sequence number yet.
    #[inline]
    pub(crate) fn lacks_sequence_number(&self, index: JobIndex) -> bool {
        let extras = self.extras_at(index);
        !extras.is_empty() && extras.get(GROUP).is_some() && extras.get(PLACE).is_none()
    }
}

impl Outcomes {
    /// Reads a group's last delivery from its record. All fields are zero if there is none.
    pub(crate) fn last_turn(&self, group: GroupRecordId) -> LastTurn {
        self.get(&group.0).map_or(LastTurn::default(), |outcome| {
            let number = |tag| outcome.extras.number(tag).unwrap_or(0);
            LastTurn { sequence_number: number(PLACE), token: number(TOKEN), until: outcome.until }
        })
    }
}

impl Store {
    /// Returns a number greater than all sequence numbers and tokens that this node knows.
    pub(crate) fn next_group_number(&mut self) -> u64 {
        self.group_clock
            .observe(self.jobs.groups().last_sequence_number().max(self.now.0.saturating_mul(1000)));
        self.group_clock.0 += 1;
        self.group_clock.get()
    }

    /// Gives a job a sequence number after all jobs of its group that this node knows of.
    pub(crate) fn assign_sequence_number(&mut self, index: JobIndex) {
        let sequence_number = self.next_group_number();
        self.jobs.set_extra(index, PLACE, &sequence_number.to_le_bytes());
        self.add_group_placeholders(index);
    }

    /// Reserves the position of a grouped topic job in each bound queue, so that later jobs of its group do not
    /// overtake it while it is delayed or prepared.
    pub(super) fn add_group_placeholders(&mut self, index: JobIndex) {
        let job = &self.jobs[index];
        let extras = self.jobs.extras_at(index);
        // Only a job in a topic has `TARGETS`: the bound queues that will each get a job.
        let Some(targets) = extras.get(TARGETS) else { return };
        let (Some(group), Some(sequence_number)) = (extras.get(GROUP), extras.number(PLACE)) else { return };
        let (id, targets, group) = (job.id, targets.to_vec(), group.to_vec());
        self.remove_group_placeholders(index);
        // A list from another node may name a queue twice. In a topic that is bound to itself, the job is already a
        // entry and needs no placeholder.
        let own = self.jobs.group_entry(index).map(|entry| self.queues.name(entry.group.queue).to_vec());
        let mut seen = BTreeSet::from_iter(own.as_deref());
        for (queue, _) in Pairs::new(&targets).filter(|(queue, _)| seen.insert(*queue)) {
            let queue = self.queues.intern(queue);
            self.queues.retain(queue);
            let position = self.jobs.groups().group(queue, &group).search_key(sequence_number, &id);
            self.jobs.groups_mut().add_placeholder(position.for_job(index));
        }
    }

    pub(super) fn remove_group_placeholders(&mut self, index: JobIndex) {
        for entry in self.jobs.groups_mut().take_placeholders(index) {
            self.queues.release(entry.group.queue);
        }
    }
}

/// The last delivery in a strict group that this node has voted for.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LastTurn {
    pub(crate) sequence_number: u64,
    pub(crate) token: u64,
    pub(crate) until: UnixMillis,
}

/// The key under which a group's state is stored among the outcomes. It has the form of a job ID, but names no job.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupRecordId(JobId);

impl GroupRecordId {
    pub(crate) fn new(queue: &[u8], group: &[u8]) -> GroupRecordId {
        // No job with a key uses the number `u64::MAX`.
        GroupRecordId(JobId::with_key(queue, group, u64::MAX, true))
    }

    pub(crate) fn outcome_id(self) -> JobId {
        self.0
    }
}
