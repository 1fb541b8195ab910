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
use crate::engine::api::effect::Effects;
use crate::engine::replication::{Replicator, quorum};
use crate::engine::store::Store;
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
        self.next_deadline().into_iter().for_each(|at| store.rt.work_by(at));
    }
}

impl Delivery {
    /// GROUP: another node asks or answers.
    pub(crate) fn group_message(
        &mut self,
        store: &mut Store,
        replicator: &mut Replicator,
        sender: NodeIndex,
        word: GroupWord,
        out: &mut Effects,
    ) {
        match word {
            GroupWord::AskClock { question } => {
                let clock = store.next_group_number();
                quorum::say_of_groups(
                    store,
                    NodeSet::only(sender),
                    &GroupWord::Clock { question, clock },
                    out,
                );
            }
            GroupWord::Clock { question, clock } => {
                replicator.clock_was_told(store, sender, question, clock, out)
            }
            GroupWord::AskTurn(motion) => {
                let ballot = self.vote_on(store, sender, &motion, out);
                quorum::say_of_groups(store, NodeSet::only(sender), &GroupWord::Turn(ballot), out);
            }
            GroupWord::Turn(ballot) => self.count_ballot(store, sender, ballot, out),
            GroupWord::AskAgain { token } => self.drop_vote(store, token),
        }
    }

    /// Jobs of groups have come or ended in this step: other jobs may be next now.
    pub(crate) fn follow_groups(&mut self, store: &mut Store, out: &mut Effects) {
        while let Some(group) = store.jobs.groups_mut().pop_changed() {
            self.tell_the_refused(store, group, out);
            if store.jobs.groups().has_members(group)
                && let Some(queue) = store.queues.queue_mut(group.queue)
            {
                queue.follow_group(group, &store.jobs);
                store.signal(group.queue);
            }
        }
    }
}
