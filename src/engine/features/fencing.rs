//! ACKJOB, NACK and WORKING with TOKEN: they act only for the worker that got the job last.
//!
//! Only a holder can check a token. A node without a replica forwards the command to all others, and the responsible holder
//! runs it. So a worker may reconnect to any node. For THEN the holder only verifies the token, and the node goes on itself.
//! If the responsible holder stays silent, the command is forwarded once more, and the next holder runs it.

use super::{retry, worker};
use crate::bus::Features;
use crate::bus::internal::Message;
use crate::engine::admission::owned::OwnedAdd;
use crate::engine::api::effect::{Effects, Hold};
use crate::engine::api::input::ClientId;
use crate::engine::api::reply::{Refusal, Reply};
use crate::engine::api::request::fenced::{Fenced, FencedAct};
use crate::engine::api::request::{AddUnique, Attempt, Failure, OnceAdded};
use crate::engine::replication::Replicator;
use crate::engine::runtime::blocked::WaitsFor;
use crate::engine::runtime::gather::{Gather, Gathered};
use crate::engine::store::Store;
use crate::engine::store::phase::Phase;
use crate::types::extras::{self, LAST_ERROR, PROGRESS, RESULT, TOKEN, Tag};
use crate::types::{Extras, JobId, Millis, NodeId, NodeIndex, NodeSet, Span32, UnixMillis};

/// How long a node waits for the result of a forwarded command.
const TIMEOUT: Millis = Millis(1000);

// The fields of a forwarded command and its result, beside TOKEN, RESULT, LAST_ERROR and PROGRESS.
const COMMAND: Tag = Tag(1000);
const SPAN: Tag = Tag(1001);
const NUMBER: Tag = Tag(1002);
const REFUSAL: Tag = Tag(1003);
/// The IDs of the nodes that did not answer the first time.
const SILENT: Tag = Tag(1004);
/// NACK's NOCOUNT. A holder of an earlier release ignores it, and counts the failure.
const UNCOUNTED: Tag = Tag(1005);

/// The options that [`Fenced`] has no field for: WORKING's PROGRESS, and NACK's NOCOUNT.
type Options<'a> = (Option<&'a [u8]>, Attempt);

/// What a holder can refuse such a command with. The position in this list travels.
const REFUSALS: [Refusal; 5] =
    [Refusal::Stale, Refusal::Cancelled, Refusal::TooLate, Refusal::OlderThanWorkingLimit, Refusal::Acked];

/// The command that only asks whether a token is current. Its result is 1 or 0.
const VERIFY: &[u8] = b"verify";

/// The commands that this node has forwarded.
#[derive(Debug, Default)]
pub(crate) struct Forwards {
    /// Each with its worker, until a holder has answered.
    rounds: Gather<Option<Worker>>,
    /// THEN requests that are to go on in this step.
    verified: Vec<(Option<ClientId>, OwnedAdd)>,
}

#[derive(Debug)]
struct Worker {
    client: ClientId,
    id: JobId,
    command: Extras<'static>,
    /// The job that it adds with THEN.
    then: Option<Box<OwnedAdd>>,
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
    pub(crate) fn fenced(
        &mut self,
        store: &mut Store,
        replicator: &mut Replicator,
        client: ClientId,
        request: &Fenced<'_>,
        options: Options<'_>,
        out: &mut Effects,
    ) {
        if !needs_holder(store, &request.id) {
            let reply = run_fenced(store, replicator, request, options, out);
            return out.reply(client, reply);
        }
        let worker = Worker { client, id: request.id, command: write_command(request, options), then: None };
        self.forward(store, worker, peers(store), out);
    }

    /// Asks the holders about the token of a THEN request that this node cannot check. Returns any other request.
    pub(super) fn verify_token<'a>(
        &mut self,
        store: &mut Store,
        client: ClientId,
        request: AddUnique<'a>,
        out: &mut Effects,
    ) -> Option<AddUnique<'a>> {
        let (Some(OnceAdded::EndJob { id, .. }), Some(token)) =
            (&request.unique.once_added, request.job.extras.get(TOKEN))
        else {
            return Some(request);
        };
        if !needs_holder(store, id) {
            return Some(request);
        }
        let (id, command) = (*id, Extras::NONE.with(COMMAND, VERIFY).with(TOKEN, token));
        let then = Some(Box::new(OwnedAdd::unique(request)));
        self.forward(store, Worker { client, id, command, then }, peers(store), out);
        None
    }

    pub(super) fn take_verified(&mut self) -> Vec<(Option<ClientId>, OwnedAdd)> {
        std::mem::take(&mut self.verified)
    }

    fn forward(&mut self, store: &mut Store, worker: Worker, asked: NodeSet, out: &mut Effects) {
        let (id, command) = (worker.id, worker.command.clone());
        store.rt.blocked.insert(worker.client, WaitsFor::Nodes);
        let request = self.rounds.begin(Some(worker), asked, asked, store.rt.now + TIMEOUT);
        self.rounds.reply(request, NodeIndex::MYSELF, |_| {});
        store.rt.work_by(store.rt.now + TIMEOUT);
        store.send_if_supported(asked, &Message::Forward { job: id, request, command }, out);
    }

    /// A holder has answered, or none will.
    fn settle(&mut self, store: &mut Store, worker: Worker, reply: Option<Reply>, out: &mut Effects) {
        let (client, stale) = (worker.client, Reply::Refused(Refusal::Stale));
        match (worker.then, reply) {
            (None, reply) => store.rt.blocked.answer(client, reply.unwrap_or(stale), out),
            (Some(_), Some(Reply::Int(0))) => store.rt.blocked.answer(client, stale, out),
            (Some(mut then), reply) => {
                // A request that keeps its token succeeds only as the repetition of one that has succeeded.
                if reply.is_some() {
                    then.job_mut().extras.remove(TOKEN);
                }
                self.verified.push((store.rt.blocked.remove(client).map(|_| client), *then));
            }
        }
    }

    /// If no holder has run the command, the worker must take the job for lost to it, whether all nodes have answered or not.
    fn end_forward(&mut self, store: &mut Store, gathered: Gathered<Option<Worker>>, out: &mut Effects) {
        match gathered {
            Gathered::Partial(Some(mut worker), silent)
                if worker.command.get(SILENT).is_none()
                    && !peers(store).without(silent).is_empty()
                    && store.rt.blocked.waits_for(worker.client).is_some() =>
            {
                let ids: Vec<u8> = silent.iter().flat_map(|node| *store.nodes.id(node).bytes()).collect();
                worker.command.set(SILENT, &ids);
                self.forward(store, worker, peers(store).without(silent), out);
            }
            Gathered::Complete(Some(worker)) | Gathered::Partial(Some(worker), _) => {
                self.settle(store, worker, None, out)
            }
            Gathered::Complete(None) | Gathered::Partial(None, _) => {}
        }
    }

    /// A node has run a forwarded command, or has nothing to do with it.
    pub(crate) fn forwarded_message(
        &mut self,
        store: &mut Store,
        sender: NodeIndex,
        request: u64,
        result: &Extras<'_>,
        out: &mut Effects,
    ) {
        let refusal = result.get(REFUSAL).and_then(|code| REFUSALS.get(usize::from(*code.first()?)));
        let reply = result.integer(NUMBER).map(Reply::Int).or(refusal.map(|why| Reply::Refused(*why)));
        let mut answered = None;
        let gathered =
            self.rounds.reply(request, sender, |worker| answered = worker.take_if(|_| reply.is_some()));
        if let Some(worker) = answered {
            self.settle(store, worker, reply, out);
        }
        if let Some(gathered) = gathered {
            self.end_forward(store, gathered, out);
        }
    }

    pub(super) fn time_out_forwards(&mut self, store: &mut Store, out: &mut Effects) {
        while let Some(gathered) = self.rounds.pop_overdue(store.rt.now) {
            self.end_forward(store, gathered, out);
        }
    }
}

fn run_fenced(
    store: &mut Store,
    replicator: &mut Replicator,
    request: &Fenced<'_>,
    (progress, attempt): Options<'_>,
    out: &mut Effects,
) -> Reply {
    let renews = matches!(request.act, FencedAct::Working { .. });
    let job = store.jobs.find(&request.id).filter(|job| store.jobs[*job].phase != Phase::Ended);
    let Some(job) = job.filter(|job| store.is_token_current(*job, request.token, renews)) else {
        return store.why_over(Some(request.id), Refusal::Stale);
    };
    match request.act {
        FencedAct::Ack { result } => {
            store.hold_replies(Hold::Policy);
            Reply::Int(replicator.ack_job(store, request.id, result, out).into())
        }
        FencedAct::Nack(failure) => {
            Reply::Int(retry::give_back(store, replicator, job, failure, attempt, out).into())
        }
        FencedAct::Working { lease } => worker::working(store, Some(request.id), lease, progress, out),
    }
}

/// Another node forwards the command of its worker.
pub(crate) fn forward_message(
    store: &mut Store,
    replicator: &mut Replicator,
    sender: NodeIndex,
    id: JobId,
    request: u64,
    command: &Extras<'_>,
    out: &mut Effects,
) {
    let mut others = store.nodes.responsive().without(NodeSet::only(sender));
    let silent = command.get(SILENT).unwrap_or_default().as_chunks().0.iter();
    silent
        .filter_map(|id| store.nodes.find_member(&NodeId::from_bytes(*id)))
        .for_each(|node| others.remove(node));
    let is_responsible = store.jobs.find(&id).is_some_and(|index| {
        let job = &store.jobs[index];
        job.is_in_flight() || store.is_first_of(job.replicas.confirmed().intersection(others), id)
    });
    let attempt = command.get(UNCOUNTED).map_or(Attempt::Counted, |_| Attempt::Uncounted);
    let reply = match command.get(COMMAND) {
        _ if !is_responsible => None,
        Some(VERIFY) => verify(store, &id, command),
        _ => read_command(id, command)
            .map(|fenced| run_fenced(store, replicator, &fenced, (command.get(PROGRESS), attempt), out)),
    };
    let result = match reply {
        Some(Reply::Int(number)) => Extras::NONE.with(NUMBER, &number.to_le_bytes()),
        Some(Reply::Refused(why)) => {
            Extras::NONE.with(REFUSAL, &[REFUSALS.iter().position(|known| *known == why).unwrap_or(0) as u8])
        }
        _ => Extras::NONE,
    };
    store.send_if_supported(NodeSet::only(sender), &Message::Forwarded { job: id, request, result }, out);
}

fn peers(store: &Store) -> NodeSet {
    store.nodes.responsive().intersection(store.nodes.those_with(Features::EXTENSIONS))
}

/// Whether only another node can check a token of this job.
fn needs_holder(store: &Store, id: &JobId) -> bool {
    !peers(store).is_empty() && !store.remembers(id)
}

/// Whether the token of a command is current; `None` if the job is over.
fn verify(store: &Store, id: &JobId, command: &Extras<'_>) -> Option<Reply> {
    let job = store.jobs.find(id).filter(|job| store.jobs[*job].phase != Phase::Ended)?;
    Some(Reply::Int(store.is_token_current(job, command.number(TOKEN)?, false).into()))
}

fn write_command(request: &Fenced<'_>, (progress, attempt): Options<'_>) -> Extras<'static> {
    let (word, span, text) = match request.act {
        FencedAct::Ack { result } => ("ack", None, result.map(|result| (RESULT, result))),
        FencedAct::Nack(Failure { delay, reason, dead }) => (
            if dead { "dead" } else { "nack" },
            delay,
            reason.map(|reason| (LAST_ERROR, &reason[..reason.len().min(extras::MAX_ERROR_BYTES)])),
        ),
        FencedAct::Working { lease } => ("working", lease, progress.map(|text| (PROGRESS, text))),
    };
    let mut command = Extras::NONE.with(COMMAND, word.as_bytes());
    command.set(TOKEN, &request.token.to_le_bytes());
    if let Some(span) = span {
        command.set(SPAN, &span.0.to_le_bytes());
    }
    if let Some((tag, text)) = text {
        command.set(tag, text);
    }
    if attempt == Attempt::Uncounted {
        command.set(UNCOUNTED, b"");
    }
    command
}

fn read_command<'a>(id: JobId, command: &'a Extras<'_>) -> Option<Fenced<'a>> {
    let span = command.number(SPAN).map(|span| Span32::new(Millis(span)).millis());
    let act = match command.get(COMMAND)? {
        b"ack" => {
            FencedAct::Ack { result: command.get(RESULT).filter(|result| result.len() <= extras::MAX_RESULT) }
        }
        word @ (b"nack" | b"dead") => {
            FencedAct::Nack(Failure { delay: span, reason: command.get(LAST_ERROR), dead: word == b"dead" })
        }
        b"working" => FencedAct::Working { lease: span },
        _ => return None,
    };
    Some(Fenced { id, token: command.number(TOKEN)?, act })
}
