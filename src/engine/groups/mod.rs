//! Groups (ADDJOB … GROUP): workers do the jobs of a group one after the other, in the order in which producers added them.
//!
//! The nodes follow Lamport's bakery algorithm, so a group needs no leader, and its jobs may lie on any nodes:
//!
//! 1. A new job draws a *place* above all places that the nodes know (`places.rs`).
//! 2. Before a worker gets the job, its node asks the others whether they know an unfinished job with a lower place (`votes.rs`,
//!    and `voter.rs` for the answer).
//!
//! Both steps wait for the nodes that can be reached. In a strict queue these nodes must be a majority, and so must the holders of
//! each job: then every vote meets a holder of every earlier job (docs/protocol/jobs.md, "Groups").

mod places;
mod voter;
mod votes;

use super::Engine;
use super::effect::{Effects, Outgoing};
use super::reply::{Refusal, Reply};
use super::request::{Fenced, FencedAct, JobState};
use crate::bus::{Features, GroupWord, Message};
use crate::types::value::{Value, ValueError, one};
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

/// How long a node waits for a silent node before the answers of the others are enough.
const PATIENCE: Millis = Millis(500);

/// No clock gets here before the year 2255, and JavaScript reads all smaller numbers exactly. Greater numbers are mistakes.
const LATEST: u64 = 1 << 53;

/// What the groups of a queue do while the cluster is cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupOrder {
    /// Each side goes on with the jobs that it knows.
    Soft,
    /// Only a side with most of the nodes goes on.
    Strict,
}

impl Value for GroupOrder {
    fn parse(words: &[&[u8]]) -> Result<Self, ValueError> {
        const EXPECTED: &str = "soft or strict";
        match one(words, EXPECTED)?.to_ascii_lowercase().as_slice() {
            b"soft" => Ok(GroupOrder::Soft),
            b"strict" => Ok(GroupOrder::Strict),
            _ => Err(ValueError::Expected(EXPECTED)),
        }
    }

    fn show(&self) -> Vec<u8> {
        match self {
            GroupOrder::Soft => b"soft".to_vec(),
            GroupOrder::Strict => b"strict".to_vec(),
        }
    }
}

/// What this node has asked about groups, and what it has been asked.
#[derive(Debug, Default)]
pub(super) struct Grouping {
    /// The highest place or token that this node has given or heard of: a logical clock that counts microseconds at least.
    clock: u64,
    places: places::Places,
    votes: votes::Votes,
    refused: voter::Refused,
}

impl Grouping {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        [self.places.next_deadline(), self.votes.next_deadline()].into_iter().flatten().min()
    }

    /// There are no jobs any more.
    pub(super) fn clear(&mut self) {
        *self = Grouping { clock: self.clock, ..Grouping::default() };
    }

    fn hear(&mut self, clock: u64) {
        self.clock = self.clock.max(clock.min(LATEST));
    }
}

impl Engine {
    /// A number above all places and tokens that this node knows.
    fn next_group_number(&mut self) -> u64 {
        self.grouping.hear(self.jobs.groups().last_place().max(self.now.0.saturating_mul(1000)));
        self.grouping.clock += 1;
        self.grouping.clock
    }

    /// The other nodes that this node asks now. Every version that knows keys knows groups.
    fn voters(&self) -> NodeSet {
        self.nodes.acquainted().intersection(self.nodes.those_with(Features::KEYS))
    }

    /// More than half of the members.
    pub(super) fn majority(&self) -> u16 {
        (self.nodes.size() / 2 + 1) as u16
    }

    /// Whether enough other nodes have answered a question that was first asked at `since`.
    fn is_quorum(&self, answered: NodeSet, since: UnixMillis, order: GroupOrder) -> bool {
        let members = self.nodes.members();
        let silent = members.without(answered).without(self.nodes.those_known_without(Features::KEYS));
        let expected = silent.intersection(self.nodes.linked()).intersection(self.nodes.alive());
        if !expected.is_empty() && self.now < since + PATIENCE {
            return false;
        }
        let is_majority = answered.intersection(members).len() + 1 >= u32::from(self.majority());
        // A node that has just started has no links yet, and must not take that for a cut.
        let is_cut_off = silent.intersection(self.nodes.reachable()).is_empty();
        is_majority || (order == GroupOrder::Soft && is_cut_off)
    }

    fn say_of_groups(&mut self, nodes: NodeSet, word: &GroupWord, out: &mut Effects) {
        for node in nodes.iter() {
            self.send(node, Outgoing::Other(Box::new(Message::Group(Box::new(word.clone())))), out);
        }
    }

    /// GROUP: another node asks or answers.
    pub(super) fn group_message(&mut self, sender: NodeIndex, word: GroupWord, out: &mut Effects) {
        match word {
            GroupWord::AskClock { question } => {
                let clock = self.next_group_number();
                self.say_of_groups(NodeSet::only(sender), &GroupWord::Clock { question, clock }, out);
            }
            GroupWord::Clock { question, clock } => self.clock_was_told(sender, question, clock, out),
            GroupWord::AskTurn(motion) => {
                let ballot = self.vote_on(sender, &motion, out);
                self.say_of_groups(NodeSet::only(sender), &GroupWord::Turn(ballot), out);
            }
            GroupWord::Turn(ballot) => self.count_ballot(sender, ballot, out),
            GroupWord::AskAgain { token } => self.drop_vote(token),
        }
    }

    /// Jobs of groups have come or ended in this step: other jobs may be next now.
    pub(super) fn follow_groups(&mut self, out: &mut Effects) {
        for group in self.jobs.groups_mut().take_changed() {
            self.tell_the_refused(group, out);
            if self.jobs.groups().has_members(group)
                && let Some(queue) = self.queues.queue_mut(group.queue)
            {
                queue.follow_group(group, &self.jobs);
                self.signal(group.queue);
            }
        }
    }

    /// Goes on with the questions about groups whose time has come.
    pub(super) fn go_on_grouping(&mut self, out: &mut Effects) {
        self.ask_for_clocks(out);
        self.look_at_due_votes(out);
    }

    /// ACKJOB, NACK or WORKING with TOKEN: acts only for the worker that got the job last.
    pub(super) fn fenced(&mut self, request: &Fenced<'_>, out: &mut Effects) -> Reply {
        let job = self.jobs.find(&request.id).filter(|job| self.jobs[*job].state != JobState::Acked);
        let Some(job) = job.filter(|job| self.last_token_of(*job) <= request.token) else {
            return self.why_over(Some(request.id), Refusal::Stale);
        };
        match request.act {
            FencedAct::Ack { result } => {
                self.hold_replies(super::Hold::Policy);
                Reply::Int(self.ack_job(request.id, result, out).into())
            }
            FencedAct::Nack(failure) => Reply::Int(self.give_back(job, failure, out).into()),
            FencedAct::Working { lease } => self.working(Some(request.id), lease, out),
        }
    }
}
