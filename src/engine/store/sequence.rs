//! The logical clock from which grouped jobs get their sequence numbers, and deliveries their tokens.

use std::collections::BTreeSet;

use super::Store;
use crate::engine::api::policy::values::GroupOrder;
use crate::engine::runtime::handles::JobIndex;
use crate::types::extras::{GROUP, PLACE, Pairs, TARGETS, TOKEN};
use crate::types::ownership::Stage;
use crate::types::{JobId, UnixMillis};

/// No clock gets here before the year 2255, and JavaScript reads all smaller numbers exactly. Greater numbers are mistakes.
const LATEST: u64 = 1 << 53;

/// The highest sequence number or token that this node has given or heard of. It counts microseconds at least.
#[derive(Debug, Default)]
pub(crate) struct LogicalClock(u64);

impl LogicalClock {
    pub(crate) fn get(&self) -> u64 {
        self.0
    }

    pub(crate) fn hear(&mut self, clock: u64) {
        self.0 = self.0.max(clock.min(LATEST));
    }
}

impl Store {
    /// A number above all places and tokens that this node knows.
    pub(crate) fn next_group_number(&mut self) -> u64 {
        self.group_clock.hear(self.jobs.groups().last_place().max(self.rt.now.0.saturating_mul(1000)));
        self.group_clock.0 += 1;
        self.group_clock.get()
    }

    /// Whether the job names a group, and has no place in the group yet.
    #[inline]
    pub(crate) fn lacks_place(&self, index: JobIndex) -> bool {
        let extras = self.jobs.extras_at(index);
        !extras.is_empty() && extras.get(GROUP).is_some() && extras.get(PLACE).is_none()
    }

    /// Puts a job behind all jobs of its group that this node has heard of.
    pub(crate) fn give_place(&mut self, index: JobIndex) {
        let place = self.next_group_number();
        self.jobs.set_extra(index, PLACE, &place.to_le_bytes());
        self.hold_group_places(index);
    }

    /// A grouped job for a topic holds its place in each bound queue, so that later jobs of its group do not overtake it while
    /// it is delayed or prepared.
    pub(super) fn hold_group_places(&mut self, index: JobIndex) {
        let job = &self.jobs[index];
        let extras = self.jobs.extras_at(index);
        let Some(targets) = extras.get(TARGETS) else { return };
        let (Some(group), Some(place)) = (extras.get(GROUP), extras.number(PLACE)) else { return };
        let (id, targets, group) = (job.id, targets.to_vec(), group.to_vec());
        self.release_group_places(index);
        // A list from another node may name a queue twice. In a topic that is bound to itself, the job holds its own place.
        let own = self.jobs.member(index).map(|member| self.queues.name(member.group.queue).to_vec());
        let mut seen = BTreeSet::from_iter(own.as_deref());
        for (queue, _) in Pairs::new(&targets).filter(|(queue, _)| seen.insert(*queue)) {
            let queue = self.queues.intern(queue);
            self.queues.retain(queue);
            let position = self.jobs.groups().group(queue, &group).position(place, &id);
            self.jobs.groups_mut().add_placeholder(position.of(index));
        }
    }

    pub(super) fn release_group_places(&mut self, index: JobIndex) {
        for member in self.jobs.groups_mut().take_placeholders(index) {
            self.queues.release(member.group.queue);
        }
    }

    pub(crate) fn last_turn(&self, outcome: &JobId) -> LastTurn {
        self.outcomes.get(outcome).map_or(LastTurn::default(), |outcome| {
            let number = |tag| outcome.extras.number(tag).unwrap_or(0);
            LastTurn { place: number(PLACE), token: number(TOKEN), until: outcome.until }
        })
    }

    /// The highest token of a job that this node knows; 0 if it knows none.
    pub(crate) fn last_token_of(&self, index: JobIndex) -> u64 {
        let job = &self.jobs[index];
        let extras = self.jobs.extras_at(index);
        let known = extras.number(TOKEN).unwrap_or(0);
        let policy = self.policy(job.queue);
        let is_remembered = policy.group_order == GroupOrder::Strict && policy.group_in_flight == 1;
        let Some(group) = extras.get(GROUP).filter(|_| is_remembered) else { return known };
        // The job's own token does not survive a restart.
        let last = self.last_turn(&group_record_id(self.queues.name(job.queue), group));
        if extras.number(PLACE) == Some(last.place) { known.max(last.token) } else { known }
    }

    /// Whether a worker with this token may still act on a job that is not over: no other worker can have got the job since.
    ///
    /// Outside groups the token is the number of the attempt, which every holder knows from the job's counters. Versions before
    /// 0.3 gave such jobs the token 0.
    pub(crate) fn is_token_current(&self, index: JobIndex, token: u64, renews: bool) -> bool {
        let job = &self.jobs[index];
        if self.jobs.member(index).is_some() {
            return self.last_token_of(index) <= token;
        }
        // While the job waits here, the worker of the attempt before is still the last one. But it has no lease to renew.
        let is_unclaimed =
            !renews && matches!(job.stage(), Stage::Waiting | Stage::BackingOff | Stage::HandingOff);
        token == 0 || token.saturating_add(is_unclaimed.into()) > self.earlier_attempts(index)
    }
}

/// The last turn in a strict group that this node has agreed to.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LastTurn {
    pub(crate) place: u64,
    pub(crate) token: u64,
    pub(crate) until: UnixMillis,
}

/// The ID of a group's outcome. No job with a key has this number.
pub(crate) fn group_record_id(queue: &[u8], group: &[u8]) -> JobId {
    JobId::with_key(queue, group, u64::MAX, true)
}
