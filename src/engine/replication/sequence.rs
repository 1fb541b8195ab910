//! A new job draws its place in its group.
//!
//! The place must be above the place of every job whose producer had its answer before, at whichever node, and whatever the wall
//! clocks say. So the node reads the logical clocks of the others first. The job waits meanwhile as it does for its copies, which
//! are made once it has its place. One question serves all jobs that a turn of the event loop has added.

use std::collections::{BTreeMap, VecDeque};

use super::pending::{Then, Waiting};
use super::{Replicator, quorum, replica_wait};
use crate::bus::GroupWord;
use crate::engine::api::policy::values::GroupOrder;
use crate::engine::api::{Effects, Refusal};
use crate::engine::local::Local;
use crate::engine::runtime::{Event, JobIndex};
use crate::types::{JobId, Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// How often the node asks again while jobs wait: a question or an answer may be lost with its link.
const REQUEST_INTERVAL: Millis = Millis(100);

#[derive(Clone, Copy, Debug)]
struct Unplaced {
    job: JobId,
    /// Answers count from this question on.
    question: u64,
    since: UnixMillis,
}

/// The jobs that wait for their places.
#[derive(Debug, Default)]
pub(crate) struct Places {
    /// In the order of their arrival, by [`GroupOrder`]: strict jobs must not hold up soft ones.
    jobs: [VecDeque<Unplaced>; 2],
    /// The last question that each node has answered.
    answered: BTreeMap<NodeId, u64>,
    ask_at: Option<UnixMillis>,
}

impl Places {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.ask_at
    }
}

impl Replicator {
    /// A new job waits for its place before it waits for its copies.
    pub(super) fn wait_for_sequence_number(&mut self, local: &mut Local, index: JobIndex, waiting: Waiting) {
        let question = local.store.next_group_number();
        let job = &local.store.jobs[index];
        let order = local.store.queues.policy(job.queue).group_order;
        let places = &mut self.places;
        places.jobs[order as usize].push_back(Unplaced { job: job.id, question, since: local.store.now });
        places.ask_at = Some(local.store.now);
        local.store.agenda.work_by(local.store.now);
        replica_wait::plan_next_try(local, index, waiting);
    }

    /// The timer of a job without a place has fired.
    pub(super) fn continue_waiting_for_sequence_number(
        &mut self,
        local: &mut Local,
        index: JobIndex,
        mut waiting: Waiting,
        out: &mut Effects,
    ) {
        if waiting.deadline <= local.store.now {
            let Then::HasKey(key) = waiting.then else {
                return self.fail_replication(local, index, Refusal::NotReplicated, out);
            };
            // Other producers of the key may know the job's ID, so the job must come into being some time.
            local.store.emit(Event::KeyedJobLate { key, job: local.store.jobs[index].id });
            waiting = Waiting { then: Then::Nothing, deadline: UnixMillis::NEVER, ..waiting };
            self.pending.insert(index, &local.store.jobs[index], waiting);
        }
        replica_wait::plan_next_try(local, index, waiting);
    }

    /// Asks the other nodes for their clocks, if it is time to.
    pub(super) fn ask_for_clocks(&mut self, local: &mut Local, out: &mut Effects) {
        if self.places.ask_at.is_none_or(|at| at > local.store.now) {
            return;
        }
        self.assign_sequence_numbers(local, out);
        if self.places.jobs.iter().all(VecDeque::is_empty) {
            self.places = Places::default();
            return;
        }
        self.places.ask_at = Some(local.store.now + REQUEST_INTERVAL);
        let question = local.store.next_group_number();
        quorum::send_group_message(local, quorum::voters(local), &GroupWord::AskClock { question }, out);
    }

    pub(crate) fn on_clock_received(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        question: u64,
        clock: u64,
        out: &mut Effects,
    ) {
        // The answer may be meant for an earlier process of this node: later questions must differ from its question.
        local.store.group_clock.observe(clock.max(question));
        local.nodes.note_answer(sender);
        self.places.answered.insert(local.nodes.id(sender), question);
        self.assign_sequence_numbers(local, out);
    }

    /// Gives places to the jobs for which enough nodes have answered, and has these jobs copied.
    fn assign_sequence_numbers(&mut self, local: &mut Local, out: &mut Effects) {
        for order in [GroupOrder::Soft, GroupOrder::Strict] {
            while let Some(&Unplaced { job, question, since }) = self.places.jobs[order as usize].front() {
                let index = local.store.jobs.find(&job).filter(|index| {
                    self.pending.is_waited_for(*index) && local.store.jobs.lacks_sequence_number(*index)
                });
                if index.is_some() {
                    let answered = self.nodes_that_answered(local, question);
                    quorum::note_timeouts(local, answered, since);
                    if !quorum::is_quorum(local, answered, since, order) {
                        break;
                    }
                }
                self.places.jobs[order as usize].pop_front();
                if let Some(index) = index {
                    local.store.assign_sequence_number(index);
                    local.store.jobs.marks(index).flags_mut().set_tries(0);
                    self.begin_replication(local, index, self.pending.of(index), out);
                }
            }
        }
    }

    fn nodes_that_answered(&self, local: &Local, question: u64) -> NodeSet {
        let nodes = self.places.answered.iter().filter(|(_, last)| **last >= question);
        nodes
            .filter_map(|(id, _)| local.nodes.find_member(id))
            .map(NodeSet::only)
            .fold(NodeSet::EMPTY, NodeSet::union)
    }
}
