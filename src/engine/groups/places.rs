//! A new job draws its place in its group.
//!
//! The place must be above the place of every job whose producer had its answer before, at whichever node, and whatever the wall
//! clocks say. So the node reads the logical clocks of the others first. The job waits meanwhile as it does for its copies, which
//! are made once it has its place. One question serves all jobs that a turn of the event loop has added.

use std::collections::{BTreeMap, VecDeque};

use super::super::Engine;
use super::super::effect::Effects;
use super::super::job::JobIndex;
use super::super::life::Then;
use super::super::pending::Waiting;
use super::super::reply::Refusal;
use super::GroupOrder;
use crate::bus::GroupWord;
use crate::types::extras::{GROUP, PLACE};
use crate::types::{JobId, Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// How often the node asks again while jobs wait: a question or an answer may be lost with its link.
const ASK_EVERY: Millis = Millis(100);

#[derive(Clone, Copy, Debug)]
struct Unplaced {
    job: JobId,
    /// Answers count from this question on.
    question: u64,
    since: UnixMillis,
}

/// The jobs that wait for their places.
#[derive(Debug, Default)]
pub(super) struct Places {
    /// In the order of their arrival, by [`GroupOrder`]: strict jobs must not hold up soft ones.
    jobs: [VecDeque<Unplaced>; 2],
    /// The last question that each node has answered.
    answered: BTreeMap<NodeId, u64>,
    ask_at: Option<UnixMillis>,
}

impl Places {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.ask_at
    }
}

impl Engine {
    /// Whether the job names a group, and has no place in the group yet.
    #[inline]
    pub(in super::super) fn lacks_place(&self, index: JobIndex) -> bool {
        let job = &self.jobs[index];
        job.has_extras()
            && self.jobs.extras(job).get(GROUP).is_some()
            && self.jobs.extras(job).get(PLACE).is_none()
    }

    /// Puts a job behind all jobs of its group that this node has heard of.
    pub(in super::super) fn give_place(&mut self, index: JobIndex) {
        let place = self.next_group_number();
        self.jobs.set_extra(index, PLACE, &place.to_le_bytes());
    }

    /// A new job waits for its place before it waits for its copies.
    pub(in super::super) fn wait_for_place(&mut self, index: JobIndex, waiting: Waiting) {
        let question = self.next_group_number();
        let job = &self.jobs[index];
        let order = self.policy(job.queue).group_order;
        let places = &mut self.grouping.places;
        places.jobs[order as usize].push_back(Unplaced { job: job.id, question, since: self.now });
        places.ask_at = Some(self.now);
        self.work_by(self.now);
        self.plan_next_try(index, waiting);
    }

    /// The timer of a job without a place has fired.
    pub(in super::super) fn go_on_waiting_for_place(
        &mut self,
        index: JobIndex,
        mut waiting: Waiting,
        out: &mut Effects,
    ) {
        if waiting.deadline <= self.now {
            let Then::HasKey(key) = waiting.then else {
                return self.give_up(index, Refusal::NotReplicated, out);
            };
            // Other producers of the key may know the job's ID, so the job must come into being some time.
            self.key_refused(key, Refusal::NotReplicated, out);
            waiting = Waiting { then: Then::Nothing, deadline: UnixMillis::NEVER, ..waiting };
            self.pending.insert(index, waiting);
        }
        self.plan_next_try(index, waiting);
    }

    /// Asks the other nodes for their clocks, if it is time to.
    pub(super) fn ask_for_clocks(&mut self, out: &mut Effects) {
        if self.grouping.places.ask_at.is_none_or(|at| at > self.now) {
            return;
        }
        self.place_jobs(out);
        if self.grouping.places.jobs.iter().all(VecDeque::is_empty) {
            self.grouping.places = Places::default();
            return;
        }
        self.grouping.places.ask_at = Some(self.now + ASK_EVERY);
        let question = self.next_group_number();
        self.say_of_groups(self.voters(), &GroupWord::AskClock { question }, out);
    }

    pub(super) fn clock_was_told(&mut self, sender: NodeIndex, question: u64, clock: u64, out: &mut Effects) {
        // The answer may be meant for an earlier process of this node: later questions must differ from its question.
        self.grouping.hear(clock.max(question));
        self.grouping.places.answered.insert(self.nodes.id(sender), question);
        self.place_jobs(out);
    }

    /// Gives places to the jobs for which enough nodes have answered, and has these jobs copied.
    fn place_jobs(&mut self, out: &mut Effects) {
        for order in [GroupOrder::Soft, GroupOrder::Strict] {
            while let Some(&Unplaced { job, question, since }) =
                self.grouping.places.jobs[order as usize].front()
            {
                let index = self
                    .jobs
                    .find(&job)
                    .filter(|index| self.pending.is_waited_for(*index) && self.lacks_place(*index));
                if index.is_some() && !self.is_quorum(self.nodes_that_answered(question), since, order) {
                    break;
                }
                self.grouping.places.jobs[order as usize].pop_front();
                if let Some(index) = index {
                    self.give_place(index);
                    self.jobs[index].flags.set_tries(0);
                    self.begin_copying(index, self.pending.of(index), out);
                }
            }
        }
    }

    fn nodes_that_answered(&self, question: u64) -> NodeSet {
        let nodes = self.grouping.places.answered.iter().filter(|(_, last)| **last >= question);
        nodes
            .filter_map(|(id, _)| self.nodes.find_member(id))
            .map(NodeSet::only)
            .fold(NodeSet::EMPTY, NodeSet::union)
    }
}
