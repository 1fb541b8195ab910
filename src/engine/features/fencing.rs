//! Fencing for ACKJOB, NACK and WORKING: with TOKEN, they act only for the worker that got the job last. The exception
//! is a success outside groups ([`is_any_token_enough`]).
//!
//! Only the job's owner can check a token. A node without a replica forwards the command to all other nodes, and the
//! owner runs it, so a worker may reconnect to any node. If no owner answers, one of the other holders is asked to
//! acquire the job and run the command. For THEN, the owner only verifies the token, and the client's node runs the
//! command.
//!
//! Forwarded commands and their results are encoded as `Extras`.

use super::job_commands::{Act, Caller, Context, JobCommands};
use super::{replacing, retry, worker};
use crate::bus::Message;
use crate::engine::admission::owned::OwnedThen;
use crate::engine::admission::unique::resolve::{UNVERIFIED_TOKEN, refusal_unless_repeated};
use crate::engine::api::reply::NackState;
use crate::engine::api::request::fenced::{Fenced, FencedAct};
use crate::engine::api::request::{Attempt, Failure, NackReply};
use crate::engine::api::{AddUnique, ClientId, Effects, OnceAdded, Refusal, Reply};
use crate::engine::delivery::groups::tokens::{TokenUse, is_token_current};
use crate::engine::local::Local;
use crate::engine::replication::ends::collect;
use crate::engine::replication::ends::outcome::known_end;
use crate::engine::runtime::{Event, Gather, Gathered, WaitsFor};
use crate::engine::store::{Phase, Store, successor_of};
use crate::engine::timeouts::ACQUIRING_TIMEOUT;
use crate::types::error_text;
use crate::types::extras::{self, GROUP, LAST_ERROR, PROGRESS, RESULT, TOKEN, Tag};
use crate::types::{
    Derivation, EndReason, Extras, JobId, Millis, NodeId, NodeIndex, NodeSet, Span32, UnixMillis,
};
use std::borrow::Cow;

/// How long a node waits for the result of a forwarded command.
const TIMEOUT: Millis = Millis(1000);

// The fields of a forwarded command and its result, beside TOKEN, RESULT, LAST_ERROR and PROGRESS.
const COMMAND: Tag = Tag(1000);
const SPAN: Tag = Tag(1001);
const NUMBER: Tag = Tag(1002);
const REFUSAL: Tag = Tag(1003);
// The tag 1004 is retired.
/// In a result: the sender holds the job, but does not own it. In a command: the receiver is to acquire it.
const HOLDER: Tag = Tag(1006);
/// NACK's NOCOUNT.
const UNCOUNTED: Tag = Tag(1005);
/// In a command: NACK's WITHSTATE. In a result: the state.
const STATE: Tag = Tag(1007);

/// The options that [`Fenced`] has no field for.
#[derive(Clone, Copy, Default)]
pub(crate) struct Options<'a> {
    pub(super) progress: Option<&'a [u8]>,
    pub(super) attempt: Attempt,
    pub(super) reply: NackReply,
}

/// The states that a holder can return for a forwarded NACK. The position in this list is sent on the wire.
const STATES: [NackState; 5] = [
    NackState::Unchanged,
    NackState::Retrying,
    NackState::Dead,
    NackState::AlreadyDead,
    NackState::Cancelled,
];

/// The refusals that a holder can return for a forwarded command. The position in this list is sent on the wire.
const REFUSALS: [Refusal; 5] =
    [Refusal::Stale, Refusal::Cancelled, Refusal::TooLate, Refusal::OlderThanWorkingLimit, Refusal::Acked];

/// The command that only asks whether a token is current. Its result is 1 or 0.
const VERIFY: &[u8] = b"verify";

/// The commands that this node has forwarded.
#[derive(Debug, Default)]
pub(crate) struct Forwards {
    /// The pending requests. Each holds its worker's command until a holder has answered.
    rounds: Gather<Option<ForwardedCommand>>,
    /// THEN requests that are ready to continue in this step.
    verified: Vec<(Option<ClientId>, OwnedThen)>,
}

#[derive(Debug)]
struct ForwardedCommand {
    caller: Caller,
    id: JobId,
    command: WorkerCommand,
    /// The job that the worker adds with THEN.
    then: Option<Box<OwnedThen>>,
    /// A node that holds the job without owning it.
    holder: Option<NodeIndex>,
    /// Whether some node has not answered. That node may own the job, or have run the command.
    was_silent: bool,
    /// Whether some node has the dead letter that a NACK with this token has made.
    is_already_dead: bool,
}

impl ForwardedCommand {
    fn new(
        caller: Caller,
        id: JobId,
        command: WorkerCommand,
        then: Option<Box<OwnedThen>>,
    ) -> ForwardedCommand {
        ForwardedCommand {
            caller,
            id,
            command,
            then,
            holder: None,
            was_silent: false,
            is_already_dead: false,
        }
    }
}

impl Forwards {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.rounds.next_deadline()
    }

    pub(crate) fn forget_node(&mut self, node: NodeIndex, now: UnixMillis) {
        self.rounds.forget_node(node, now);
    }
}

impl Forwards {
    /// Handles a client's command with a token: forwards it, runs it now, or runs it once the job is acquired.
    pub(crate) fn fenced(
        &mut self,
        cx: &mut Context<'_>,
        commands: &mut JobCommands,
        client: ClientId,
        request: &Fenced<'_>,
        options: Options<'_>,
    ) {
        let (id, command) = (request.id, || WorkerCommand::new(Some(request.token), request.act, options));
        let asks_for_state = options.reply == NackReply::State;
        if asks_for_state && retry::is_dead_by_nack(&cx.local.store, &id, request.token) {
            cx.out.reply(client, Reply::Nacked(NackState::AlreadyDead));
        } else if needs_holder(cx.local, &id) || asks_for_state && may_be_dead_elsewhere(cx.local, &id) {
            self.forward(
                cx.local,
                ForwardedCommand::new(Caller::Client(client), id, command(), None),
                peers(cx.local),
                cx.out,
            );
        } else if is_any_token_enough(&cx.local.store, request) || cx.has_job(&id) {
            let reply = run(cx, id, Some(request.token), request.act, options);
            cx.out.reply(client, reply);
        } else {
            commands.block(cx, id, client, Act::Worker(command()));
        }
    }

    /// Defers a THEN request whose token this node cannot check yet. Returns any other request unchanged.
    pub(super) fn verify_token<'a>(
        &mut self,
        cx: &mut Context<'_>,
        commands: &mut JobCommands,
        client: ClientId,
        request: AddUnique<'a>,
    ) -> Option<AddUnique<'a>> {
        let (Some(OnceAdded::EndJob { id, .. }), Some(token)) =
            (&request.unique.once_added, request.job.extras.get(TOKEN))
        else {
            return Some(request);
        };
        let id = *id;
        if refusal_unless_repeated(request.job.extras.number(TOKEN)).is_some() {
            return Some(request);
        } else if needs_holder(cx.local, &id) {
            let command = WorkerCommand(Extras::NONE.with(COMMAND, VERIFY).with(TOKEN, token));
            let worker = ForwardedCommand::new(
                Caller::Client(client),
                id,
                command,
                Some(Box::new(OwnedThen::new(request))),
            );
            self.forward(cx.local, worker, peers(cx.local), cx.out);
        } else if cx.has_job(&id) {
            return Some(request);
        } else {
            commands.block(cx, id, client, Act::Then(Box::new(OwnedThen::new(request))));
        }
        None
    }

    /// Runs the command `word`, with an optional duration, on the job's owner, whichever node that is.
    pub(super) fn run_at_owner(
        &mut self,
        cx: &mut Context<'_>,
        commands: &mut JobCommands,
        id: JobId,
        caller: Caller,
        word: &[u8],
        span: Option<Millis>,
    ) {
        let (local, mut command) = (&*cx.local, WorkerCommand(Extras::NONE.with(COMMAND, word)));
        span.iter().for_each(|span| command.0.set(SPAN, &span.0.to_le_bytes()));
        // An at-most-once job cannot be acquired.
        let is_elsewhere = !id.is_at_least_once()
            && local.store.jobs.find(&id).is_some_and(|index| !local.store.jobs[index].is_owned());
        if needs_holder(local, &id) || is_elsewhere && !peers(local).is_empty() {
            self.forward(cx.local, ForwardedCommand::new(caller, id, command, None), peers(cx.local), cx.out);
        } else {
            commands.submit(cx, id, caller, Act::Worker(command));
        }
    }

    /// Takes the THEN requests that may continue, each with its client if that is still connected.
    pub(super) fn take_verified(&mut self) -> Vec<(Option<ClientId>, OwnedThen)> {
        std::mem::take(&mut self.verified)
    }

    /// Sends a command to the nodes `asked`, and blocks its client until the round ends.
    fn forward(&mut self, local: &mut Local, worker: ForwardedCommand, asked: NodeSet, out: &mut Effects) {
        let (id, command) = (worker.id, worker.command.0.clone());
        let deadline =
            local.store.now + if command.get(HOLDER).is_some() { ACQUIRING_TIMEOUT } else { TIMEOUT };
        if let Caller::Client(client) = worker.caller {
            local.rt.blocked.insert(client, WaitsFor::Nodes);
        }
        // A holder that is asked to acquire the job is the last resort, so it is waited for even if it lags.
        let awaited =
            if command.get(HOLDER).is_some() { asked } else { asked.without(local.nodes.unawaited_peers()) };
        let request = self.rounds.begin(Some(worker), asked, awaited, deadline);
        local.nodes.send_if_supported(asked, &Message::Forward { job: id, request, command }, out);
        // This node takes part in every round, and has nothing to add. If no other node is awaited, that ends the
        // round.
        if let Some(gathered) = self.rounds.reply(request, NodeIndex::MYSELF, |_| {}) {
            return self.end_forward(local, gathered, out);
        }
        local.store.agenda.work_by(deadline);
    }

    /// Completes a forwarded command with a holder's reply, or with `None` if no holder will answer.
    fn settle(
        &mut self,
        local: &mut Local,
        worker: ForwardedCommand,
        reply: Option<Reply>,
        out: &mut Effects,
    ) {
        let client = match worker.caller {
            Caller::Client(client) => client,
            Caller::Key(key) => {
                return local.store.emit(replacing::answer(
                    key,
                    worker.id,
                    &reply.unwrap_or(Reply::NoJob),
                    local.store.now,
                ));
            }
            _ => return,
        };
        let stale =
            local.store.tombstones.refusal_for_ended(Some(worker.id), Refusal::Stale, local.store.now);
        if reply.is_none()
            && matches!(stale, Reply::Refused(Refusal::Stale))
            && worker.command.is_ungrouped_success(worker.id)
        {
            let result = worker.command.0.get(RESULT).map(Box::from);
            return local.store.emit(Event::SuccessUnclaimed { job: worker.id, client, result });
        }
        match (worker.then, reply) {
            // No silent node can have run the command on a job that is known to be cancelled.
            (None, None | Some(Reply::Refused(Refusal::Stale)))
                if worker.was_silent && matches!(stale, Reply::Refused(Refusal::Stale)) =>
            {
                local.rt.blocked.answer(client, Reply::Refused(Refusal::OwnerUnanswered), out)
            }
            (None, reply) => local.rt.blocked.answer(client, reply.unwrap_or(stale), out),
            // The owner has answered VERIFY: the token is out of date.
            (Some(_), Some(Reply::Int(0))) => local.rt.blocked.answer(client, stale, out),
            (Some(mut then), reply) => {
                // A request that keeps its token succeeds only as the repetition of one that has succeeded.
                if reply.is_some() {
                    then.job.extras.remove(TOKEN);
                } else if worker.was_silent && local.store.jobs.find(&worker.id).is_none() {
                    then.job.extras.set(TOKEN, &UNVERIFIED_TOKEN.to_le_bytes());
                }
                self.verified.push((local.rt.blocked.remove(client).map(|_| client), *then));
            }
        }
    }

    /// Ends a round of forwarding. If no owner has run the command, asks another holder, but only once.
    fn end_forward(
        &mut self,
        local: &mut Local,
        gathered: Gathered<Option<ForwardedCommand>>,
        out: &mut Effects,
    ) {
        let (worker, silent) = match gathered {
            Gathered::Complete(worker) => (worker, NodeSet::EMPTY),
            Gathered::Partial(worker, silent) => (worker, silent),
        };
        let Some(mut worker) = worker else { return };
        if worker.is_already_dead {
            return self.settle(local, worker, Some(Reply::Nacked(NackState::AlreadyDead)), out);
        }
        // A member without a link may be restarting, with the job in its AOF. A node that joins does not know all members yet.
        worker.was_silent |= !silent.is_empty()
            || !peers(local).contains_all(possible_peers(local))
            || !collect::knows_all_members(local);
        // Ask a node that has said that it holds the job.
        let asked = worker.holder.map_or(NodeSet::EMPTY, NodeSet::only).intersection(peers(local));
        if asked.is_empty()
            || worker.command.0.get(HOLDER).is_some()
            || matches!(worker.caller, Caller::Client(client) if local.rt.blocked.waits_for(client).is_none())
        {
            return self.settle(local, worker, None, out);
        }
        worker.command.0.set(HOLDER, b"");
        self.forward(local, worker, asked, out);
    }

    /// Handles a node's response to a forwarded command: the result, or that the node does not own the job.
    pub(crate) fn forwarded_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        request: u64,
        result: &Extras<'_>,
        out: &mut Effects,
    ) {
        let refusal = result.get(REFUSAL).and_then(|code| REFUSALS.get(usize::from(*code.first()?)));
        let state = result.get(STATE).and_then(|code| STATES.get(usize::from(*code.first()?)));
        let reply = state
            .map(|state| Reply::Nacked(*state))
            .or(result.integer(NUMBER).map(Reply::Int))
            .or(refusal.map(|why| Reply::Refused(*why)));
        local.nodes.note_answer(sender);
        // "Already dead" does not end the round, because this very request may have made the dead letter. Its holders can
        // then answer before the owner does.
        let is_already_dead = state == Some(&NackState::AlreadyDead);
        let mut answered = None;
        let gathered = self.rounds.reply(request, sender, |worker| {
            if let Some(worker) = worker {
                worker.holder = worker.holder.or(result.get(HOLDER).map(|_| sender));
                worker.is_already_dead |= is_already_dead;
            }
            answered = worker.take_if(|_| reply.is_some() && !is_already_dead);
        });
        if let Some(worker) = answered {
            self.settle(local, worker, reply, out);
        }
        if let Some(gathered) = gathered {
            self.end_forward(local, gathered, out);
        }
    }

    /// Ends the rounds whose deadline has passed, and marks the nodes that did not answer as lagging.
    pub(super) fn time_out_forwards(&mut self, local: &mut Local, out: &mut Effects) {
        while let Some(gathered) = self.rounds.pop_overdue(local.store.now) {
            if let Gathered::Partial(_, silent) = &gathered {
                local.nodes.note_timeout(*silent, local.store.now - TIMEOUT, local.store.now);
            }

            self.end_forward(local, gathered, out);
        }
    }
}

/// Whether a command is an ACKJOB that needs neither the current token nor the job's owner.
///
/// Only a group needs the refusal, to keep its order. Any other job is done once one attempt has succeeded, or else a job
/// that always outlasts its lease would run forever. THEN stays fenced, because workers also use it to retry a job.
fn is_any_token_enough(store: &Store, request: &Fenced<'_>) -> bool {
    match store.jobs.find_live(&request.id) {
        Some(job) => {
            matches!(request.act, FencedAct::Ack { .. }) && store.jobs.extras_at(job).get(GROUP).is_none()
        }
        None => {
            request.is_ungrouped_success() && !store.tombstones.cancelled.contains(&request.id, store.now)
        }
    }
}

/// Runs a forwarded ACKJOB that no holder has answered, as one without a token. That withdraws a dead letter of the job,
/// and reaches the silent nodes when they return.
pub(crate) fn acknowledge_unclaimed(
    cx: &mut Context<'_>,
    id: JobId,
    client: ClientId,
    result: Option<&[u8]>,
) {
    let reply = run(cx, id, None, FencedAct::Ack { result }, Options::default());
    cx.local.rt.blocked.answer(client, reply, cx.out);
}

/// Runs a worker's command at the job's owner.
fn run(
    cx: &mut Context<'_>,
    id: JobId,
    token: Option<u64>,
    act: FencedAct<'_>,
    Options { progress, attempt, reply }: Options<'_>,
) -> Reply {
    let Context { local, replicator, out, .. } = cx;
    let usage = if matches!(act, FencedAct::Working { .. }) { TokenUse::Renewal } else { TokenUse::Other };
    let job = local.store.jobs.find_live(&id);
    if reply == NackReply::State
        && token.is_some_and(|token| retry::is_dead_by_nack(&local.store, &id, token))
    {
        return Reply::Nacked(NackState::AlreadyDead);
    }
    if let Some(token) = token
        && !is_any_token_enough(&local.store, &Fenced { id, token, act })
        && !job.is_some_and(|job| is_token_current(&local.store, job, token, usage))
    {
        return local.store.tombstones.refusal_for_ended(Some(id), Refusal::Stale, local.store.now);
    }
    match act {
        FencedAct::Ack { result } => {
            local.store.journal.hold_replies_to_ends();
            Reply::Int(replicator.ack_job(local, id, result, out).into())
        }
        FencedAct::Nack(failure) => {
            let state = job.map_or(NackState::Unchanged, |job| {
                retry::nack_job(local, replicator, job, failure, attempt, out)
            });
            match reply {
                NackReply::Count => Reply::Int(state.is_returned().into()),
                NackReply::State => Reply::Nacked(state),
            }
        }
        FencedAct::Working { lease } => worker::working(local, Some(id), lease, progress),
    }
}

impl JobCommands {
    /// Handles a worker's command that another node has forwarded.
    pub(crate) fn forward_message(
        &mut self,
        cx: &mut Context<'_>,
        sender: NodeIndex,
        id: JobId,
        request: u64,
        command: &Extras<'_>,
    ) {
        let local = &*cx.local;
        let job = local
            .store
            .jobs
            .find(&id)
            .map(|index| &local.store.jobs[index])
            .filter(|job| job.phase != Phase::Ended);
        let runs = job.is_some_and(|job| job.is_owned() || command.get(HOLDER).is_some());
        let is_repeated_nack = command.get(STATE).is_some()
            && command.number(TOKEN).is_some_and(|token| retry::is_dead_by_nack(&local.store, &id, token));
        if is_repeated_nack {
            let to = local.nodes.id(sender);
            return send_result(cx.local, &to, id, request, &Reply::Nacked(NackState::AlreadyDead), cx.out);
        }
        if runs {
            let caller = Caller::Node { id: local.nodes.id(sender), request };
            return self.submit(cx, id, caller, Act::Worker(WorkerCommand(command.to_static())));
        }
        let result = if job.is_some() { Extras::NONE.with(HOLDER, b"") } else { Extras::NONE };
        cx.local.nodes.send_if_supported(
            NodeSet::only(sender),
            &Message::Forwarded { job: id, request, result },
            cx.out,
        );
    }
}

/// Sends the result of a forwarded command to the node that forwarded it.
pub(super) fn send_result(
    local: &mut Local,
    to: &NodeId,
    job: JobId,
    request: u64,
    reply: &Reply,
    out: &mut Effects,
) {
    let result = match reply {
        Reply::Int(number) => Extras::NONE.with(NUMBER, &number.to_le_bytes()),
        Reply::Nacked(state) => {
            Extras::NONE.with(STATE, &[STATES.iter().position(|known| known == state).unwrap_or(0) as u8])
        }
        Reply::Refused(why) => {
            Extras::NONE.with(REFUSAL, &[REFUSALS.iter().position(|known| known == why).unwrap_or(0) as u8])
        }
        _ => Extras::NONE,
    };
    let to = local.nodes.find_member(to).map_or(NodeSet::EMPTY, NodeSet::only);
    local.nodes.send_if_supported(to, &Message::Forwarded { job, request, result }, out);
}

/// Returns the members to which a command can be forwarded now.
fn peers(local: &Local) -> NodeSet {
    local.nodes.request_recipients()
}

/// The members that take forwarded commands when they can be reached.
fn possible_peers(local: &Local) -> NodeSet {
    local.nodes.current_or_unknown_members()
}

/// Whether only another node can check a token of this job.
fn needs_holder(local: &Local, id: &JobId) -> bool {
    !possible_peers(local).is_empty() && !local.store.remembers(id)
}

/// Whether another node may have a dead letter of this job that this node has never seen. An at-most-once job leaves a
/// tombstone without a reason when it goes to its worker's node.
fn may_be_dead_elsewhere(local: &Local, id: &JobId) -> bool {
    !possible_peers(local).is_empty()
        && local.store.jobs.find_live(id).is_none()
        && !local.store.remembers(&successor_of(id, Derivation::DeadLetter))
        && known_end(&local.store, id).map_or(!id.is_at_least_once(), |why| why == EndReason::Dead)
}

/// A worker's command as it is forwarded, or kept while its job is acquired.
#[derive(Debug)]
pub(super) struct WorkerCommand(Extras<'static>);

impl WorkerCommand {
    pub(super) fn new(
        token: Option<u64>,
        act: FencedAct<'_>,
        Options { progress, attempt, reply }: Options<'_>,
    ) -> WorkerCommand {
        let (word, span, text) = match act {
            FencedAct::Ack { result } => ("ack", None, result.map(|result| (RESULT, Cow::from(result)))),
            FencedAct::Nack(Failure { delay, reason, dead }) => (
                if dead { "dead" } else { "nack" },
                delay,
                reason.map(|reason| (LAST_ERROR, error_text::bounded(reason, extras::MAX_ERROR_BYTES))),
            ),
            FencedAct::Working { lease } => ("working", lease, progress.map(|text| (PROGRESS, text.into()))),
        };
        let mut command = Extras::NONE.with(COMMAND, word.as_bytes());
        token.iter().for_each(|token| command.set(TOKEN, &token.to_le_bytes()));
        span.iter().for_each(|span| command.set(SPAN, &span.0.to_le_bytes()));
        text.iter().for_each(|(tag, text)| command.set(*tag, text));
        if attempt == Attempt::Uncounted {
            command.set(UNCOUNTED, b"");
        }
        if reply == NackReply::State {
            command.set(STATE, b"");
        }
        WorkerCommand(command)
    }

    fn is_ungrouped_success(&self, id: JobId) -> bool {
        let ack = |token| Fenced { id, token, act: FencedAct::Ack { result: None } };
        self.0.get(COMMAND) == Some(b"ack")
            && self.0.number(TOKEN).map(ack).is_some_and(|ack| ack.is_ungrouped_success())
    }

    /// Runs the command on this node. A command that only a later version knows returns `NoJob`.
    pub(super) fn run(&self, cx: &mut Context<'_>, id: JobId) -> Reply {
        let (command, token) = (&self.0, self.0.number(TOKEN));
        let span = command.number(SPAN).map(|span| Span32::new(Millis(span)).millis());
        let act = match command.get(COMMAND).unwrap_or_default() {
            b"ack" => FencedAct::Ack {
                result: command.get(RESULT).filter(|result| result.len() <= extras::MAX_RESULT),
            },
            word @ (b"nack" | b"dead") => FencedAct::Nack(Failure {
                delay: span,
                reason: command.get(LAST_ERROR),
                dead: word == b"dead",
            }),
            b"working" => FencedAct::Working { lease: span },
            replacing::SUSPEND => return replacing::suspend(&mut cx.local.store, &id),
            replacing::FOLLOW => return replacing::mark_followed(cx, id),
            replacing::SUPERSEDE => return replacing::mark_superseded(cx, id),
            replacing::RESUME => return replacing::resume(&mut cx.local.store, &id),
            replacing::RESCHEDULE => {
                return replacing::reschedule(&mut cx.local.store, &id, span.unwrap_or(Millis(0)));
            }
            VERIFY => {
                let job = cx
                    .local
                    .store
                    .jobs
                    .find(&id)
                    .filter(|job| cx.local.store.jobs[*job].phase != Phase::Ended);
                let is_current = job
                    .zip(token)
                    .map(|(job, token)| is_token_current(&cx.local.store, job, token, TokenUse::Other));
                return is_current.map_or(Reply::NoJob, |is_current| Reply::Int(is_current.into()));
            }
            _ => return Reply::NoJob,
        };
        let attempt = command.get(UNCOUNTED).map_or(Attempt::Counted, |_| Attempt::Uncounted);
        let reply = command.get(STATE).map_or(NackReply::Count, |_| NackReply::State);
        run(cx, id, token, act, Options { progress: command.get(PROGRESS), attempt, reply })
    }
}
