//! Assigns a new job its sequence number in its ordered group.
//!
//! The number must exceed that of every job whose producer was answered earlier, at any node and whatever the wall
//! clocks show. So this node first reads the logical clocks of the others (ASKCLOCK and CLOCK). Meanwhile the job waits
//! as it does for its replicas, which are sent once it has its number. One request serves all jobs that an iteration of
//! the event loop has added.
//!
//! The jobs of an ordered group are delivered in the order of these numbers. A strict group needs the
//! answers of a majority, and a soft one can do without (`quorum.rs`).

use std::collections::{BTreeMap, VecDeque};

use super::quorum;
use crate::bus::GroupMessage;
use crate::engine::api::policy::values::GroupOrder;
use crate::engine::api::{Effects, Refusal};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::replication::adding::pending::{ReplicaWait, Requester};
use crate::engine::replication::adding::replica_wait;
use crate::engine::runtime::{Event, JobIndex};
use crate::engine::store::Phase;
use crate::types::{JobId, Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// How often the request is repeated while jobs wait, since it or an answer may be lost with its link.
const REQUEST_INTERVAL: Millis = Millis(100);

/// A job that waits for its sequence number.
#[derive(Clone, Copy, Debug)]
struct UnnumberedJob {
    job: JobId,
    /// Only the answers to this request or a later one count for the job.
    request: u64,
    since: UnixMillis,
}

/// The jobs that wait for their sequence numbers.
#[derive(Debug, Default)]
pub(crate) struct Sequencer {
    /// The jobs in order of arrival, indexed by [`GroupOrder`], so that strict groups do not block soft ones.
    jobs: [VecDeque<UnnumberedJob>; 2],
    /// The last request that each node has answered.
    answered: BTreeMap<NodeId, u64>,
    ask_at: Option<UnixMillis>,
}

impl Sequencer {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.ask_at
    }
}

impl Replicator {
    /// Makes a new job wait for its sequence number, before it waits for its replicas.
    pub(in crate::engine::replication) fn wait_for_sequence_number(
        &mut self,
        local: &mut Local,
        index: JobIndex,
        wait: ReplicaWait,
    ) {
        debug_assert_eq!(local.store.jobs[index].phase, Phase::Replicating);
        debug_assert!(local.store.jobs.lacks_sequence_number(index));
        // Requests are numbered by the logical clock, so the next one that is sent has a higher number.
        let request = local.store.next_group_number();
        let job = &local.store.jobs[index];
        let order = local.store.queues.policy(job.queue).group_order;
        let sequencer = &mut self.sequencer;
        sequencer.jobs[order as usize].push_back(UnnumberedJob {
            job: job.id,
            request,
            since: local.store.now,
        });
        sequencer.ask_at = Some(local.store.now);
        local.store.agenda.work_by(local.store.now);
        replica_wait::schedule_next_attempt(local, index, wait);
    }

    /// Handles the timer of a job that has no sequence number yet.
    pub(in crate::engine::replication) fn continue_waiting_for_sequence_number(
        &mut self,
        local: &mut Local,
        index: JobIndex,
        mut wait: ReplicaWait,
        out: &mut Effects,
    ) {
        if wait.deadline <= local.store.now {
            let Requester::KeyLookup(key) = wait.requester else {
                return self.fail_replication(local, index, Refusal::NotReplicated, out);
            };
            // Other producers of the key may know the job's ID, so the job must be created eventually.
            local.store.emit(Event::KeyedJobLate { key, job: local.store.jobs[index].id });
            wait = ReplicaWait { requester: Requester::Nobody, deadline: UnixMillis::NEVER, ..wait };
            self.pending.insert(&mut local.store, index, wait);
        }
        replica_wait::schedule_next_attempt(local, index, wait);
    }

    /// Asks the other nodes for their clocks, if that is due.
    pub(in crate::engine::replication) fn ask_for_clocks(&mut self, local: &mut Local, out: &mut Effects) {
        if self.sequencer.ask_at.is_none_or(|at| at > local.store.now) {
            return;
        }
        self.assign_sequence_numbers(local, out);
        if self.sequencer.jobs.iter().all(VecDeque::is_empty) {
            self.sequencer = Sequencer::default();
            return;
        }
        self.sequencer.ask_at = Some(local.store.now + REQUEST_INTERVAL);
        let request = local.store.next_group_number();
        quorum::send_group_message(
            local,
            local.nodes.voters(),
            &GroupMessage::AskClock { question: request },
            out,
        );
    }

    /// Handles CLOCK, a node's answer to the request with the number `request`.
    pub(crate) fn on_clock_received(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        request: u64,
        clock: u64,
        out: &mut Effects,
    ) {
        // The answer may be meant for an earlier process of this node, so later requests must have higher numbers than
        // this one.
        local.store.group_clock.observe(clock.max(request));
        local.nodes.note_answer(sender);
        self.sequencer.answered.insert(local.nodes.id(sender), request);
        self.assign_sequence_numbers(local, out);
    }

    /// Numbers the jobs for which enough nodes have answered, and starts their replication.
    fn assign_sequence_numbers(&mut self, local: &mut Local, out: &mut Effects) {
        for order in [GroupOrder::Soft, GroupOrder::Strict] {
            while let Some(&UnnumberedJob { job, request, since }) =
                self.sequencer.jobs[order as usize].front()
            {
                // `None` if the job no longer waits, in which case its entry is only removed.
                let index = local.store.jobs.find(&job).filter(|index| {
                    self.pending.is_waited_for(*index) && local.store.jobs.lacks_sequence_number(*index)
                });
                if index.is_some() {
                    let answered = self.nodes_that_answered(local, request);
                    quorum::note_timeouts(local, answered, since);
                    if !quorum::is_quorum(local, answered, since, order) {
                        break;
                    }
                }
                self.sequencer.jobs[order as usize].pop_front();
                if let Some(index) = index {
                    local.store.assign_sequence_number(index);
                    local.store.jobs.marks(index).set_replication_attempts(0);
                    self.begin_replication(local, index, self.pending.of(index), out);
                }
            }
        }
    }

    /// Returns the members that have answered `request` or a later one.
    fn nodes_that_answered(&self, local: &Local, request: u64) -> NodeSet {
        let nodes = self.sequencer.answered.iter().filter(|(_, last)| **last >= request);
        nodes
            .filter_map(|(id, _)| local.nodes.find_member(id))
            .map(NodeSet::only)
            .fold(NodeSet::EMPTY, NodeSet::union)
    }
}
