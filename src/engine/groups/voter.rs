//! What a node answers when it is asked whether the turn of a grouped job has come.
//!
//! The node names the jobs that come first, and tells the asking node when one of them has ended. Of a strict group it also
//! remembers the last job that it has agreed to. So a node that missed an acknowledgement cannot deliver an old job behind a later
//! one. That memory is a trace (`traces.rs`), and survives a restart like other traces.

use std::collections::BTreeMap;

use super::super::Engine;
use super::super::effect::Effects;
use super::super::job::JobIndex;
use super::super::job_table::{GroupId, Member};
use super::super::persist::Hold;
use super::super::queue::Stage;
use super::super::request::JobState;
use crate::bus::{Ballot, GroupWord, Motion, Verdict};
use crate::types::extras::{GROUP, PLACE, TOKEN};
use crate::types::{Extras, JobId, Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// A node that was told of jobs which come before its own.
#[derive(Clone, Copy, Debug)]
pub(super) struct Asker {
    node: NodeId,
    token: u64,
    position: Member,
    /// How many jobs the node was told of.
    ahead: usize,
}

/// The nodes that wait for the end of jobs that this node holds, each once for a group.
pub(super) type Refused = BTreeMap<GroupId, Vec<Asker>>;

/// The last turn in a strict group that this node has agreed to.
#[derive(Clone, Copy, Debug, Default)]
struct LastTurn {
    place: u64,
    token: u64,
    until: UnixMillis,
}

/// The ID of a group's trace. No job with a key has this number.
fn trace_of(queue: &[u8], group: &[u8]) -> JobId {
    JobId::with_key(queue, group, u64::MAX, true)
}

impl Engine {
    /// This node's answer to a node, which may be this one.
    pub(super) fn vote_on(&mut self, asker: NodeIndex, motion: &Motion, out: &mut Effects) -> Ballot {
        self.grouping.hear(motion.token);
        let mut ahead = Vec::new();
        let verdict = if self.is_taken(asker, motion.job, out) {
            Verdict::Taken
        } else {
            ahead = self.jobs_ahead(asker, motion);
            if ahead.len() < usize::from(motion.in_flight) { self.agree(motion) } else { Verdict::Open }
        };
        Ballot { token: motion.token, clock: self.grouping.clock, verdict, ahead }
    }

    /// Whether the job is over, or a worker of this node has it. Tells the asking node which of the two.
    fn is_taken(&mut self, asker: NodeIndex, id: JobId, out: &mut Effects) -> bool {
        let is_taken = match self.jobs.find(&id).map(|index| &self.jobs[index]) {
            Some(job) => job.state == JobState::Acked || job.is_leased(self.now),
            None => self.recently_removed.contains(&id, self.now),
        };
        if is_taken {
            self.will_queue(asker, id, out);
        }
        is_taken
    }

    /// The jobs that come first, as many as matter. Notes that the asking node waits for their end.
    fn jobs_ahead(&mut self, asker: NodeIndex, motion: &Motion) -> Vec<JobId> {
        let Some(name) = self.queues.find(&motion.queue) else { return Vec::new() };
        let group = self.jobs.groups().group(name, &motion.group);
        let position = group.position(motion.place, &motion.job);
        if asker != NodeIndex::MYSELF
            && let Some(head) = self.queues.queue(name).and_then(|queue| queue.head_of(group))
            && head.member >= position
            && matches!(head.stage, Stage::Asked(_) | Stage::Granted(..))
            && (self.jobs[head.member.job].id != motion.job
                || self.last_token_of(head.member.job) < motion.token)
        {
            // The other node's job may be younger than the answers that this node has collected for its own.
            self.set_stage(head.member.job, Stage::Ready);
        }
        let ahead = self.ahead_of(position).take(usize::from(motion.in_flight));
        let ahead: Vec<JobId> = ahead.map(|job| self.jobs[job].id).collect();
        if !ahead.is_empty() {
            let node = self.nodes.id(asker);
            let askers = self.grouping.refused.entry(group).or_default();
            askers.retain(|asker| asker.node != node);
            askers.push(Asker { node, token: motion.token, position, ahead: ahead.len() });
        }
        ahead
    }

    /// The unfinished jobs before a position, and the later jobs that workers of this node have already.
    fn ahead_of(&self, position: Member) -> impl Iterator<Item = JobIndex> {
        let groups = self.jobs.groups();
        groups
            .before(position)
            .chain(groups.begun_from(position).filter(|job| self.jobs[*job].is_leased(self.now)))
    }

    /// Whether this node has let a later job of the same group go before this job.
    pub(super) fn is_overtaken_here(&self, index: JobIndex) -> bool {
        self.jobs
            .member(index)
            .is_some_and(|member| self.jobs.groups().begun_from(member).any(|job| job != index))
    }

    /// Takes the token as the job's latest one, unless this node knows a higher token.
    fn agree(&mut self, motion: &Motion) -> Verdict {
        let index = self.jobs.find(&motion.job);
        let trace = (motion.remember > Millis(0)).then(|| trace_of(&motion.queue, &motion.group));
        let last = trace.map_or(LastTurn::default(), |trace| self.last_turn(&trace));
        let of_job = index.and_then(|index| self.jobs.extras(&self.jobs[index]).number(TOKEN));
        let highest = last.token.max(of_job.unwrap_or(0));
        if motion.token <= highest {
            self.grouping.hear(highest);
            return Verdict::LowToken;
        }
        if let Some(index) = index {
            self.jobs.set_extra(index, TOKEN, &motion.token.to_le_bytes());
        }
        let Some(trace) = trace else { return Verdict::Open };
        let mut extras = Extras::NONE;
        extras.set(PLACE, &last.place.max(motion.place).to_le_bytes());
        extras.set(TOKEN, &motion.token.to_le_bytes());
        self.put_trace(trace, last.until.max(self.now + motion.remember), extras);
        self.hold_replies(Hold::Policy);
        // With several jobs in flight, a job that failed comes again behind later ones.
        if motion.place < last.place && motion.in_flight == 1 { Verdict::Overtaken } else { Verdict::Open }
    }

    fn last_turn(&self, trace: &JobId) -> LastTurn {
        self.traces.get(trace).map_or(LastTurn::default(), |trace| {
            let number = |tag| trace.extras.number(tag).unwrap_or(0);
            LastTurn { place: number(PLACE), token: number(TOKEN), until: trace.until }
        })
    }

    /// The highest token of a job that this node knows; 0 if it knows none.
    pub(super) fn last_token_of(&self, index: JobIndex) -> u64 {
        let job = &self.jobs[index];
        let extras = self.jobs.extras(job);
        let known = extras.number(TOKEN).unwrap_or(0);
        let policy = self.policy(job.queue);
        let is_remembered = policy.group_order == super::GroupOrder::Strict && policy.group_in_flight == 1;
        let Some(group) = extras.get(GROUP).filter(|_| is_remembered) else { return known };
        // The job's own token does not survive a restart.
        let last = self.last_turn(&trace_of(self.queues.name(job.queue), group));
        if extras.number(PLACE) == Some(last.place) { known.max(last.token) } else { known }
    }

    /// A group has changed: the nodes whose jobs have fewer jobs ahead than they were told shall ask again.
    pub(super) fn tell_the_refused(&mut self, group: GroupId, out: &mut Effects) {
        let Some(askers) = self.grouping.refused.remove(&group) else { return };
        let (waiting, freed): (Vec<Asker>, _) = askers
            .into_iter()
            .partition(|asker| self.ahead_of(asker.position).nth(asker.ahead - 1).is_some());
        if !waiting.is_empty() {
            self.grouping.refused.insert(group, waiting);
        }
        for Asker { node, token, .. } in freed {
            if node == self.nodes.me() {
                self.drop_vote(token);
            } else if let Some(node) = self.nodes.find_member(&node) {
                self.say_of_groups(NodeSet::only(node), &GroupWord::AskAgain { token }, out);
            }
        }
    }
}
