//! Groups (ADDJOB … GROUP): workers do the jobs of a group one after the other, in the order in which producers added them.
//!
//! The nodes follow Lamport's bakery algorithm, so a group needs no leader, and its jobs may lie on any nodes:
//!
//! 1. A new job draws a *place* above all places that the nodes know (`replication/sequence.rs`).
//! 2. Before a worker gets the job, its node asks the others whether they know an unfinished job with a lower place (`votes.rs`,
//!    and `voter.rs` for the answer).
//!
//! Both steps wait for the nodes that can be reached. In a strict queue these nodes must be a majority, and so must the holders of
//! each job: then every vote meets a holder of every earlier job (docs/internals/protocol/jobs.md, "Groups").
//!
//! A *barrier* (ADDJOB … BARRIER) is voted on whatever `group-in-flight` says, and one earlier job holds it back. A node looks
//! only at the first job of the group, and reports the end of its last earlier one, so a vote costs the same for any batch.

pub(crate) mod voter;
pub(crate) mod votes;

use super::Delivery;
use crate::bus::GroupWord;
use crate::engine::api::Effects;
use crate::engine::api::policy::values::GroupOrder;
use crate::engine::local::Local;
use crate::engine::replication::{Replicator, quorum};
use crate::engine::runtime::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::sequence::group_record_id;
use crate::types::attempts::{self, FailureCause};
use crate::types::extras::HISTORY;
use crate::types::extras::{GROUP, PLACE, TOKEN};
use crate::types::ownership::Stage;
use crate::types::{NodeIndex, NodeSet, UnixMillis};

/// The `in_flight` of a motion for a barrier: any earlier job holds it back, and no later one. Other jobs need no vote under
/// this limit.
const BARRIER_MOTION: u16 = 0;

/// What this node has asked about groups, and what it has been asked.
#[derive(Debug, Default)]
pub(crate) struct Grouping {
    votes: votes::Votes,
    refused: voter::Refused,
    rechecks: voter::Rechecks,
}

impl Grouping {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.votes.next_deadline().into_iter().chain(self.rechecks.first().map(|(at, _)| *at)).min()
    }

    pub(super) fn expect_lost_messages(&mut self, store: &mut Store) {
        self.votes.expect_lost_messages();
        self.next_deadline().into_iter().for_each(|at| store.agenda.work_by(at));
    }
}

impl Delivery {
    /// GROUP: another node asks or answers.
    pub(crate) fn group_message(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        sender: NodeIndex,
        word: GroupWord,
        out: &mut Effects,
    ) {
        match word {
            GroupWord::AskClock { question } => {
                let clock = local.store.next_group_number();
                quorum::send_group_message(
                    local,
                    NodeSet::only(sender),
                    &GroupWord::Clock { question, clock },
                    out,
                );
            }
            GroupWord::Clock { question, clock } => {
                replicator.on_clock_received(local, sender, question, clock, out)
            }
            GroupWord::AskTurn(motion) => {
                let ballot = self.vote_on(local, sender, &motion, out);
                quorum::send_group_message(local, NodeSet::only(sender), &GroupWord::Turn(ballot), out);
            }
            GroupWord::Turn(ballot) => self.count_ballot(local, sender, ballot, out),
            GroupWord::AskAgain { token } => self.drop_vote(&mut local.store, token),
        }
    }

    /// Jobs of groups have come or ended in this step: other jobs may be next now.
    pub(crate) fn follow_groups(&mut self, local: &mut Local, out: &mut Effects) {
        while let Some(group) = local.store.jobs.groups_mut().pop_changed() {
            self.notify_refused_nodes(local, group, out);
            if local.store.jobs.groups().has_members(group)
                && let Some(queue) = local.store.queues.queue_mut(group.queue)
            {
                queue.follow_group(group, &local.store.jobs);
                local.store.signal(group.queue);
            }
        }
    }
}

/// The highest token of a job that this node knows; 0 if it knows none.
fn last_token_of(store: &Store, index: JobIndex) -> u64 {
    let job = &store.jobs[index];
    let extras = store.jobs.extras_at(index);
    let known = extras.number(TOKEN).unwrap_or(0);
    let policy = store.queues.policy(job.queue);
    let is_remembered = policy.group_order == GroupOrder::Strict && policy.group_in_flight == 1;
    let Some(group) = extras.get(GROUP).filter(|_| is_remembered) else { return known };
    // The job's own token does not survive a restart.
    let last = store.outcomes.last_turn(&group_record_id(store.queues.name(job.queue), group));
    if extras.number(PLACE) == Some(last.sequence_number) { known.max(last.token) } else { known }
}

/// Whether a job waits because its last worker has sent NACK. A renewal that was sent just before must not lease the job again.
fn was_given_back(store: &Store, index: JobIndex) -> bool {
    let history = store.jobs.extras_at(index).get(HISTORY).unwrap_or_default();
    match (attempts::entries(history).last().map(|failure| failure.cause), store.jobs[index].stage()) {
        (Some(FailureCause::Nack), Stage::Waiting | Stage::BackingOff) => true,
        // NOCOUNT leaves no entry.
        (None, Stage::BackingOff) => true,
        _ => false,
    }
}

/// Whether a worker with this token may still act on a job that is not over: no other worker can have got the job since.
///
/// Outside groups the token is the number of the attempt, which every holder knows from the job's counters. Versions before
/// 0.3 gave such jobs the token 0.
pub(crate) fn is_token_current(store: &Store, index: JobIndex, token: u64, renews: bool) -> bool {
    let job = &store.jobs[index];
    if store.jobs.member(index).is_some() {
        let last = last_token_of(store, index);
        return last < token || last == token && !(renews && was_given_back(store, index));
    }
    // While the job waits here, the worker of the attempt before is still the last one. But it has no lease to renew.
    let is_unclaimed =
        !renews && matches!(job.stage(), Stage::Waiting | Stage::BackingOff | Stage::HandingOff);
    token == 0 || token.saturating_add(is_unclaimed.into()) > store.jobs.earlier_attempts(index)
}
