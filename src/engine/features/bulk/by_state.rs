//! ENQUEUE IN and CANCEL IN: enqueue or cancel every job that a search finds, on all nodes.
//!
//! Each node handles only the jobs that it is responsible for, so that none is handled twice, and reports its count at
//! the end. Enqueueing a dead letter redrives it, as MOVE does. The client gets the sum if all members report within a
//! minute and none has skipped a job. Otherwise it gets the error PARTIAL, and work that has begun continues.
//!
//! An *operation* is one client's command, and a *task* is one node's part of it. A redrive is a hand-off, so its job
//! is in transit until the other holders have confirmed it. A spilled body must be read before it can be searched.
//!
//! `CANCEL IN … STATE any` runs twice. A job without replicas can move to a node whose scan has passed it, but only to be
//! delivered there. `task.rs` covers the jobs that have replicas.

use std::collections::VecDeque;

use super::error_group::GroupSearch;
use super::mistakes;
use super::names::{self, KnownQueues, Meaning, NameReports};
use super::task::{Leftovers, PAUSE, Task, run_batch};
use super::turns::{BulkCall, Turn, Turns, UserName};
use crate::bus::Message;
use crate::engine::api::refusal::PartialCause;
use crate::engine::api::request::Order;
use crate::engine::api::request::states::JobStates;
use crate::engine::api::{ClientId, Effects, Outgoing, Refusal, Reply};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::runtime::{Gather, Gathered, WaitsFor};
use crate::engine::store::{BodyReads, JobScan, Phase};
use crate::types::search::{Mode, Search};
use crate::types::{Ctime, Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// How many tasks run at the same time.
const MOST_TASKS: usize = 100;
/// How long a client waits at most.
const TIMEOUT: Millis = Millis(60_000);
/// The memory limit for queued tasks. It allows about 20,000 with short names and search texts.
const MOST_WAITING_BYTES: usize = 4 << 20;

/// The causes in ORDERINCOMPLETE with which a node answers [`Mode::ReportsUnknownName`]. They omit no job.
const HAS_QUEUE: u64 = 5;
const HAS_NO_QUEUE: u64 = 6;

/// Why a node has skipped jobs. The numbers are part of the bus protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Omission {
    Busy = 0,
    Refused = 1,
    Unreadable = 2,
    /// A cause that only a later version defines.
    Other = 3,
    /// The node is draining, and neither it nor the receiver finds the jobs that are in transit.
    Draining = 4,
}

impl Omission {
    fn from_number(number: u64) -> Omission {
        let mut known =
            [Omission::Busy, Omission::Refused, Omission::Unreadable, Omission::Draining].into_iter();
        known.find(|cause| *cause as u64 == number).unwrap_or(Omission::Other)
    }

    const fn cause(self) -> PartialCause {
        match self {
            Omission::Busy => PartialCause::Busy,
            Omission::Refused => PartialCause::Refused,
            Omission::Unreadable => PartialCause::Unreadable,
            Omission::Draining => PartialCause::Draining,
            Omission::Other => PartialCause::Other,
        }
    }
}

/// The result of one node, or the sum of the results reported so far.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct BulkResult {
    pub(super) jobs: u64,
    pub(super) omission: Option<Omission>,
}

/// An operation that began at this node.
#[derive(Debug)]
struct Operation {
    client: Option<ClientId>,
    user: Option<UserName>,
    /// How many jobs it names by their IDs, if it does. It is then complete as soon as that many are handled.
    named: Option<u64>,
    result: BulkResult,
    /// The reply in place of a count of 0.
    if_none: Option<Refusal>,
    /// While it runs for the exact name: the command, its deadline, and what the nodes say about that name.
    maybe_prefix: Option<Box<(BulkCall, UnixMillis, NameReports)>>,
    /// The run that follows this one.
    again: Option<Box<Start>>,
}

/// A run of a command that is to start.
#[derive(Clone, Debug)]
struct Start {
    call: BulkCall,
    user: Option<UserName>,
    deadline: UnixMillis,
    /// The nodes that may be asked.
    nodes: NodeSet,
    /// For a second run: how many jobs the first has handled.
    handled: Option<u64>,
}

/// The bulk operations that have not finished.
#[derive(Debug, Default)]
pub(crate) struct BulkOperations {
    tasks: Vec<Task>,
    /// The tasks that wait because [`MOST_TASKS`] are running, oldest first.
    waiting: VecDeque<Task>,
    waiting_bytes: usize,
    counts: Gather<Operation>,
    turns: Turns,
    /// The operations that are about to run again.
    reruns: Vec<Start>,
    known_queues: KnownQueues,
}

impl BulkOperations {
    /// `may_send` says whether the tasks' send window is open.
    pub(crate) fn next_deadline(&self, may_send: bool) -> Option<UnixMillis> {
        // Time 0 means at once.
        let turn = (self.turns.is_due() || !self.reruns.is_empty()).then_some(UnixMillis(0));
        let batches = self.tasks.iter().filter(|_| may_send).map(|task| task.next_at);
        batches.chain(self.counts.next_deadline()).chain(turn).min()
    }

    pub(crate) fn jobs_were_flushed(&mut self) {
        self.turns.jobs_were_flushed();
    }

    pub(crate) fn is_busy(&self) -> bool {
        !self.tasks.is_empty()
    }

    /// Returns when the oldest unfinished task of this kind reached this node.
    pub(crate) fn busy_since(&self, order: Order) -> Option<UnixMillis> {
        self.tasks.iter().chain(&self.waiting).find(|task| task.order == order).map(|task| task.began)
    }

    /// Stops waiting for the nodes that have stopped answering since an operation began.
    pub(crate) fn give_up_on_silent_nodes(&mut self, local: &mut Local) {
        self.counts.stop_waiting_for(local.nodes.lost_coordinators(), local.store.now);
        self.counts.next_deadline().into_iter().for_each(|at| local.store.agenda.work_by(at));
    }

    pub(crate) fn forget_node(&mut self, node: NodeIndex, now: UnixMillis) {
        self.counts.forget_node(node, now);
    }
}

impl BulkOperations {
    /// Starts an operation, or queues it behind the user's other operations. `user` is set only for a user who is
    /// restricted to some queues.
    pub(crate) fn begin_bulk(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        mut call: BulkCall,
        user: Option<UserName>,
        out: &mut Effects,
    ) {
        let (client, deadline) = (call.client, local.store.now + TIMEOUT);
        if let Some(client) = client {
            local.rt.blocked.insert(client, WaitsFor::Nodes);
        }
        // Only a client can mean a prefix. `idle-delete` names one queue.
        let may_be_prefix = client.is_some() && call.search.prefix().is_some();
        call.search.mode = if may_be_prefix { Mode::ReportsUnknownName } else { Mode::Plain };
        let turn = match &user {
            Some(user) => self.turns.ask(&mut local.store, user, call, deadline),
            None => Turn::Now(call),
        };
        match turn {
            Turn::Now(call) => self.start(
                local,
                replicator,
                Start { call, user, deadline, nodes: local.nodes.members(), handled: None },
                out,
            ),
            Turn::Later => {}
            Turn::Refused => answer(local, client, count_reply(0, Some(PartialCause::Busy)), out),
        }
    }

    /// Starts an operation on this node, and on those of `nodes` that can be reached.
    fn start(&mut self, local: &mut Local, replicator: &mut Replicator, start: Start, out: &mut Effects) {
        let is_any = start.call.search.states == JobStates::ANY.bits();
        let again =
            (is_any && start.handled.is_none() && !local.nodes.is_alone()).then(|| Box::new(start.clone()));
        let Start { call, user, deadline, nodes, handled } = start;
        let maybe_prefix = (call.search.mode == Mode::ReportsUnknownName)
            .then(|| Box::new((call.clone(), deadline, NameReports::default())));
        let (BulkCall { client, order, search }, asked) =
            (call, local.nodes.query_recipients().intersection(nodes));
        let named = search.criteria.job_id().map_or(search.criteria.ids.len() as u64, |_| 1);
        let named = (named > 0).then_some(named);
        let if_none = mistakes::refusal_if_none(&local.store, order, &search);
        let result = BulkResult { jobs: handled.unwrap_or(0), omission: None };
        let operation = Operation { client, user, named, result, if_none, maybe_prefix, again };
        let number = self.counts.begin(operation, local.nodes.members(), asked, deadline);
        let message =
            Message::Order { number, ends: order == Order::End, search: Box::new(search.to_wire()) };
        local.nodes.send_all(asked, &message, out);
        self.bulk_message(local, replicator, NodeIndex::MYSELF, number, order, *search, out);
    }

    /// Starts an operation that was queued behind another operation of the same user.
    pub(crate) fn start_waiting_bulk(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        out: &mut Effects,
    ) {
        match self.turns.next_call(&mut local.store) {
            Some((call, user, deadline)) if deadline <= local.store.now => {
                self.turns.end(&mut local.store, user);
                answer(local, call.client, count_reply(0, Some(PartialCause::Busy)), out);
            }
            Some((call, user, deadline)) => self.start(
                local,
                replicator,
                Start { call, user: Some(user), deadline, nodes: local.nodes.members(), handled: None },
                out,
            ),
            None => {}
        }
    }

    /// Handles ORDER: creates this node's task for an operation that a client started here or on another node.
    pub(crate) fn bulk_message(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        sender: NodeIndex,
        request: u64,
        order: Order,
        search: Search,
        out: &mut Effects,
    ) {
        let asked_by = local.nodes.id(sender);
        if let Some(name) = search.queue.as_deref().filter(|_| search.mode == Mode::ReportsUnknownName) {
            let cause = if names::has_queue(&local.store, name) { HAS_QUEUE } else { HAS_NO_QUEUE };
            self.report_cause(local, sender, request, cause, out);
        }
        local.store.agenda.work_by(local.store.now + PAUSE);
        // For dead letters, fix the latest creation time of the jobs that exist now, in any queue.
        let created_until = if search.dead { local.store.close_generation(b"*") } else { Ctime(u64::MAX) };
        let is_draining = local.nodes.is_leaving()
            && local.store.jobs.len() as u64 > local.store.jobs.count_in(Phase::Ended);
        let task = Task {
            order,
            leftovers: (search.states == JobStates::ANY.bits()).then_some(Leftovers::NONE),
            group_search: GroupSearch::new(&search).map(Box::new),
            search,
            scan: JobScan::START,
            created_until,
            in_transit: Vec::new(),
            done: BulkResult { jobs: 0, omission: is_draining.then_some(Omission::Draining) },
            began: local.store.now,
            next_at: local.store.now,
            asked_by,
            request,
        };
        if self.tasks.len() < MOST_TASKS {
            self.tasks.push(task);
        } else if self.waiting_bytes + task.bytes() <= MOST_WAITING_BYTES {
            self.waiting_bytes += task.bytes();
            return self.waiting.push_back(task);
        } else {
            let done = BulkResult { jobs: 0, omission: Some(Omission::Busy) };
            return self.report_count(local, asked_by, request, done, out);
        }
        // Run the first batch now, so that a small operation completes in this step.
        self.continue_bulk(local, replicator, out);
    }

    /// Runs the next batch of each due task, starts queued tasks, and replies to the operations that have timed out.
    pub(crate) fn continue_bulk(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        out: &mut Effects,
    ) {
        // The tasks share one send window, so those that have waited longest go first.
        self.tasks.sort_by_key(|task| task.next_at);
        for mut task in std::mem::take(&mut self.tasks) {
            if task.next_at <= local.store.now && task.scan.is_running() {
                run_batch(local, replicator, &mut task, &BodyReads::default(), out);
            }
            if task.scan.is_running() {
                self.tasks.push(task);
            } else {
                self.report_count(local, task.asked_by, task.request, task.done, out);
            }
        }
        while self.tasks.len() < MOST_TASKS
            && let Some(task) = self.waiting.pop_front()
        {
            self.waiting_bytes -= task.bytes();
            self.tasks.push(Task { next_at: local.store.now + PAUSE, ..task });
            local.store.agenda.work_by(local.store.now + PAUSE);
        }
        while let Some(gathered) = self.counts.pop_overdue(local.store.now) {
            self.finish(local, gathered, out);
        }
        if let Some(start) = self.reruns.pop() {
            self.start(local, replicator, start, out);
        }
    }

    /// Resumes a task once the spilled bodies that its next batch searches have been read.
    pub(crate) fn resume_bulk(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        asked_by: NodeId,
        request: u64,
        reads: &BodyReads,
        out: &mut Effects,
    ) {
        if let Some(task) =
            self.tasks.iter_mut().find(|task| task.asked_by == asked_by && task.request == request)
        {
            run_batch(local, replicator, task, reads, out);
            local.store.agenda.work_by(task.next_at);
            self.continue_bulk(local, replicator, out);
        }
    }

    /// Sends a finished task's result to the node that began the operation, which may be this one.
    fn report_count(
        &mut self,
        local: &mut Local,
        asked_by: NodeId,
        number: u64,
        BulkResult { jobs, omission }: BulkResult,
        out: &mut Effects,
    ) {
        let is_mine = asked_by == local.nodes.me();
        let Some(node) = is_mine.then_some(NodeIndex::MYSELF).or_else(|| local.nodes.find_member(&asked_by))
        else {
            return;
        };
        if let Some(omission) = omission {
            self.report_cause(local, node, number, omission as u64, out);
        }
        if is_mine {
            self.count_message(local, node, number, jobs, out);
        } else {
            local.nodes.send(node, Outgoing::Other(Box::new(Message::OrderDone { number, jobs })), out);
        }
    }

    /// Sends ORDERINCOMPLETE to the node that began the operation, which may be this one.
    fn report_cause(
        &mut self,
        local: &mut Local,
        to: NodeIndex,
        request: u64,
        cause: u64,
        out: &mut Effects,
    ) {
        if to == NodeIndex::MYSELF {
            self.incomplete_message(to, request, cause);
        } else {
            local.nodes.send_if_supported(
                NodeSet::only(to),
                &Message::OrderIncomplete { request, cause },
                out,
            );
        }
    }

    /// Records that a node has skipped jobs, or whether it has a queue of the exact name. Its count arrives later.
    pub(crate) fn incomplete_message(&mut self, sender: NodeIndex, number: u64, cause: u64) {
        let Some(Operation { result, maybe_prefix, .. }) = self.counts.merged_mut(number) else { return };
        match (cause, maybe_prefix.as_deref_mut()) {
            (HAS_QUEUE, Some((.., reports))) => reports.with_queue.insert(sender),
            (HAS_NO_QUEUE, Some((.., reports))) => reports.without_queue.insert(sender),
            _ => result.omission = Some(Omission::from_number(cause)),
        }
    }

    /// Handles ORDERDONE: adds a node's count of handled jobs.
    pub(crate) fn count_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        number: u64,
        jobs: u64,
        out: &mut Effects,
    ) {
        let merge = |Operation { result, maybe_prefix, .. }: &mut Operation| {
            result.jobs = result.jobs.saturating_add(jobs);
            maybe_prefix.iter_mut().for_each(|pending| pending.2.answered.insert(sender));
        };
        if let Some(gathered) = self.counts.reply(number, sender, merge) {
            self.finish(local, gathered, out);
        }
    }

    /// Replies to a finished operation, or has it run again for a prefix. A plain count guarantees that no matching job
    /// was skipped; otherwise the reply is PARTIAL.
    fn finish(&mut self, local: &mut Local, gathered: Gathered<Operation>, out: &mut Effects) {
        let (Operation { client, user, named, result, if_none, maybe_prefix, again }, missing) =
            match gathered {
                Gathered::Complete(operation) => (operation, 0),
                Gathered::Partial(operation, missing) => (operation, missing.len()),
            };
        let cause = match missing {
            _ if named.is_some_and(|named| result.jobs >= named) => None,
            0 => result.omission.map(Omission::cause),
            _ => Some(PartialCause::Unanswered(missing)),
        };
        let mut meaning_of = |(call, _, reports): &(BulkCall, _, NameReports)| {
            let name = call.search.queue.as_deref().unwrap_or_default();
            self.known_queues.meaning(name, reports.meaning(result.jobs), local.store.now)
        };
        let reply = match maybe_prefix.map(|pending| (meaning_of(&pending), *pending)) {
            Some((Meaning::Prefix, (mut call, deadline, reports))) if deadline > local.store.now => {
                call.search.mode = Mode::Prefix;
                self.reruns.push(Start { call, user, deadline, nodes: reports.without_queue, handled: None });
                return local.store.agenda.work_by(local.store.now);
            }
            Some((Meaning::Unknown, _)) => Reply::Refused(Refusal::MemberTooOld),
            Some((Meaning::Prefix, _)) => count_reply(0, cause.or(Some(PartialCause::Busy))),
            _ if let Some(mut start) =
                again.filter(|start| cause.is_none() && start.deadline > local.store.now) =>
            {
                // The first run has settled what the name means.
                if start.call.search.mode == Mode::ReportsUnknownName {
                    start.call.search.mode = Mode::Plain;
                }
                self.reruns.push(Start { handled: Some(result.jobs), ..*start });
                return local.store.agenda.work_by(local.store.now);
            }
            _ if let (0, None, Some(why)) = (result.jobs, cause, if_none) => Reply::Refused(why),
            Some((Meaning::Queue, _)) | None => count_reply(result.jobs, cause),
        };
        if let Some(user) = user {
            self.turns.end(&mut local.store, user);
        }
        answer(local, client, reply, out);
    }
}

/// Returns the number of jobs, or PARTIAL if there is a `cause`.
fn count_reply(jobs: u64, cause: Option<PartialCause>) -> Reply {
    cause.map_or(Reply::Int(jobs as i64), |cause| Reply::Refused(Refusal::Partial { jobs, cause }))
}

/// Replies, unless the client has left.
fn answer(local: &mut Local, client: Option<ClientId>, reply: Reply, out: &mut Effects) {
    if let Some(client) = client {
        local.rt.blocked.answer(client, reply, out);
    }
}
