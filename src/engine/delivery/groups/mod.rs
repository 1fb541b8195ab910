//! Ordered groups (`ADDJOB … GROUP`): workers get the jobs of a group one after the other, in the order in which
//! producers added them (docs/internals/protocol/jobs.md, "Groups").
//!
//! The nodes run Lamport's bakery algorithm, so a group needs no leader, and its jobs may be on any nodes:
//!
//! 1. A new job gets a *sequence number* above all that the nodes know (`replication/add_variants/sequence.rs`).
//! 2. Before a worker gets the job, its node calls a vote. It sends a *motion* (ASKTURN) to all nodes, and each *voter*
//!    answers with a *ballot* (TURN) that lists the unfinished jobs which come first.
//!
//! Both steps wait for the reachable nodes. In a strict queue those must be a majority, and so must the holders of
//! each job. Every vote then reaches a holder of every earlier job. A soft queue goes on without a majority.
//!
//! A barrier (`ADDJOB … BARRIER`) needs a vote regardless of `group-in-flight`, and any earlier job blocks it. A voter
//! names only its first earlier job, and reports the end of its last one, so the cost of the vote does not depend on
//! how many jobs come first.
//!
//! Read `store/queue/groups.rs` first, which defines the head of a group and its stages. Then read:
//!
//! 1. `votes.rs`: calls votes and counts their ballots.
//! 2. `voter.rs`: answers motions.
//! 3. `rules.rs`: the decisions of both, as pure functions.
//! 4. `vote_table.rs`: the running votes and their timers.
//! 5. `tokens.rs`: checks the fencing tokens that workers present.
//!
//! Invariants:
//!
//! * Each vote has a number, which becomes the fencing *token* of the delivery.
//! * A vote counts only while the stage of its job names that token. So a vote need not be cancelled when its job ends
//!   or moves.
//! * A voter agrees only to a token above all that it has recorded for the job, or for the job's strict group.

mod blockers;
mod rules;
pub(crate) mod tokens;
mod vote_table;
mod voter;
mod votes;

use std::collections::BTreeMap;

use super::Delivery;
use crate::bus::GroupMessage;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::replication::add_variants::quorum;
use crate::engine::store::job_table::groups::GroupId;
use crate::engine::store::queue::groups::Head;
use crate::engine::store::{Queue, Store};
use crate::types::{NodeIndex, NodeSet, UnixMillis};

/// The votes that this node has called, and the votes that it has blocked as a voter.
#[derive(Debug, Default)]
pub(crate) struct Grouping {
    votes: vote_table::VoteTable,
    blocked: voter::BlockedVotes,
    lease_checks: voter::LeaseChecks,
    /// The token of the last motion that was sent, and of the last ballot of each voter.
    last_motion: u64,
    last_ballots: BTreeMap<NodeIndex, u64>,
}

impl Grouping {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.votes.next_deadline().into_iter().chain(self.lease_checks.first().map(|(at, _)| *at)).min()
    }

    pub(super) fn last_motion(&self) -> u64 {
        self.last_motion
    }

    /// Whether a voter has yet to answer the motion with this token, where 0 stands for none. Each answers in the order of
    /// the motions.
    pub(super) fn awaits_ballots(&self, local: &Local, token: u64) -> bool {
        local.nodes.voters().iter().any(|voter| self.last_ballots.get(&voter).copied().unwrap_or(0) < token)
    }

    /// Lifts the rate limit on the next retry of each blocked vote, because an ASKAGAIN may have been lost.
    pub(super) fn expect_lost_messages(&mut self, store: &mut Store) {
        self.votes.expect_lost_messages();
        self.next_deadline().into_iter().for_each(|at| store.agenda.work_by(at));
    }
}

/// One of the two lines in which a group's jobs wait. Each has its own head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GroupLine {
    Barriers,
    OtherJobs,
}

impl GroupLine {
    /// Returns the first waiting job in this line of a group.
    fn head(self, queue: &Queue, group: GroupId) -> Option<Head> {
        queue.head_of(group, self == GroupLine::Barriers)
    }
}

impl Delivery {
    /// Handles a GROUP message from another node.
    pub(crate) fn group_message(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        sender: NodeIndex,
        message: GroupMessage,
        out: &mut Effects,
    ) {
        match message {
            GroupMessage::AskClock { question: request_id } => {
                let clock = local.store.next_group_number();
                quorum::send_group_message(
                    local,
                    NodeSet::only(sender),
                    &GroupMessage::Clock { question: request_id, clock },
                    out,
                );
            }
            GroupMessage::Clock { question: request_id, clock } => {
                replicator.on_clock_received(local, sender, request_id, clock, out)
            }
            GroupMessage::AskTurn(motion) => {
                let ballot = self.vote_on(local, sender, &motion, out);
                quorum::send_group_message(local, NodeSet::only(sender), &GroupMessage::Turn(ballot), out);
            }
            GroupMessage::Turn(ballot) => {
                self.grouping.last_ballots.insert(sender, ballot.token);
                self.count_ballot(local, sender, ballot, out)
            }
            GroupMessage::AskAgain { token } => self.drop_vote(&mut local.store, token),
        }
    }

    /// Updates the groups in which jobs were added or have ended during this step, since other jobs may be next now.
    pub(crate) fn follow_groups(&mut self, local: &mut Local, out: &mut Effects) {
        while let Some(group) = local.store.jobs.groups_mut().pop_changed() {
            self.notify_refused_nodes(local, group, out);
            if local.store.jobs.groups().has_jobs(group)
                && let Some(queue) = local.store.queues.queue_mut(group.queue)
            {
                queue.follow_group(group, &local.store.jobs);
                local.store.signal(group.queue);
            } else if local
                .store
                .queues
                .slot(group.queue.0 as usize)
                .is_some_and(|(_, queue)| !queue.suppliers().is_empty())
            {
                // The end of the job may have released a held one at another node.
                local.store.signal(group.queue);
            }
        }
    }
}
