//! ACKJOB, NACK and WORKING with TOKEN: they act only for the worker that got the job last.
//!
//! Only a holder can check a token. A node without a replica forwards the command to all others, and the responsible holder
//! runs it. So a worker may reconnect to any node.

use super::{retry, worker};
use crate::bus::{Extension, Features};
use crate::engine::api::effect::{Effects, Hold};
use crate::engine::api::input::ClientId;
use crate::engine::api::reply::{Refusal, Reply};
use crate::engine::api::request::Failure;
use crate::engine::api::request::fenced::{Fenced, FencedAct};
use crate::engine::replication::Replicator;
use crate::engine::runtime::blocked::WaitsFor;
use crate::engine::runtime::gather::{Gather, Gathered};
use crate::engine::store::Store;
use crate::engine::store::phase::Phase;
use crate::types::extras::{self, LAST_ERROR, RESULT, TOKEN, Tag};
use crate::types::{Extras, JobId, Millis, NodeIndex, NodeSet, Span32, UnixMillis};

/// How long a node waits for the result of a forwarded command.
const TIMEOUT: Millis = Millis(1000);

// The fields of a forwarded command and its result, beside TOKEN, RESULT and LAST_ERROR.
const COMMAND: Tag = Tag(1000);
const SPAN: Tag = Tag(1001);
const NUMBER: Tag = Tag(1002);
const REFUSAL: Tag = Tag(1003);

/// What a holder can refuse such a command with. The position in this list travels.
const REFUSALS: [Refusal; 5] =
    [Refusal::Stale, Refusal::Cancelled, Refusal::TooLate, Refusal::OlderThanWorkingLimit, Refusal::Acked];

/// The commands that this node has forwarded, each with its client until that has its reply.
#[derive(Debug, Default)]
pub(crate) struct Forwards(Gather<Option<ClientId>>);

impl Forwards {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.0.next_deadline()
    }

    pub(crate) fn forget_node(&mut self, node: NodeIndex, now: UnixMillis) {
        self.0.forget_node(node, now);
    }
}

impl Forwards {
    pub(crate) fn fenced(
        &mut self,
        store: &mut Store,
        replicator: &mut Replicator,
        client: ClientId,
        request: &Fenced<'_>,
        out: &mut Effects,
    ) {
        let asked = store.nodes.responsive().intersection(store.nodes.those_with(Features::EXTENSIONS));
        if asked.is_empty() || store.remembers(&request.id) {
            let reply = run_fenced(store, replicator, request, out);
            return out.reply(client, reply);
        }
        let number = self.0.begin(Some(client), asked, asked, store.rt.now + TIMEOUT);
        self.0.reply(number, NodeIndex::MYSELF, |_| {});
        store.rt.blocked.insert(client, WaitsFor::Nodes);
        store.rt.work_by(store.rt.now + TIMEOUT);
        store.send_extension(
            asked,
            request.id,
            &Extension::Forward { request: number, command: write_command(request) },
            out,
        );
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
        let mut reply = result.integer(NUMBER).map(Reply::Int).or(refusal.map(|why| Reply::Refused(*why)));
        let mut answered = None;
        let gathered = self.0.reply(request, sender, |client| answered = client.take_if(|_| reply.is_some()));
        if let Some((client, reply)) = answered.zip(reply.take()) {
            store.rt.blocked.answer(client, reply, out);
        }
        if let Some(gathered) = gathered {
            end_forward(store, gathered, out);
        }
    }

    pub(super) fn time_out_forwards(&mut self, store: &mut Store, out: &mut Effects) {
        while let Some(gathered) = self.0.pop_overdue(store.rt.now) {
            end_forward(store, gathered, out);
        }
    }
}

fn run_fenced(
    store: &mut Store,
    replicator: &mut Replicator,
    request: &Fenced<'_>,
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
        FencedAct::Nack(failure) => Reply::Int(retry::give_back(store, replicator, job, failure, out).into()),
        FencedAct::Working { lease } => worker::working(store, Some(request.id), lease, out),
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
    let others = store.nodes.responsive().without(NodeSet::only(sender));
    let is_responsible = store.jobs.find(&id).is_some_and(|index| {
        let job = &store.jobs[index];
        job.is_in_flight() || store.is_first_of(job.replicas.confirmed().intersection(others), id)
    });
    let result = match read_command(id, command)
        .filter(|_| is_responsible)
        .map(|command| run_fenced(store, replicator, &command, out))
    {
        Some(Reply::Int(number)) => Extras::NONE.with(NUMBER, &number.to_le_bytes()),
        Some(Reply::Refused(why)) => {
            Extras::NONE.with(REFUSAL, &[REFUSALS.iter().position(|known| *known == why).unwrap_or(0) as u8])
        }
        _ => Extras::NONE,
    };
    store.send_extension(NodeSet::only(sender), id, &Extension::Forwarded { request, result }, out);
}

/// If no holder has run the command, the worker must take the job for lost to it, whether all nodes have answered or not.
fn end_forward(store: &mut Store, gathered: Gathered<Option<ClientId>>, out: &mut Effects) {
    if let Gathered::Complete(Some(client)) | Gathered::Partial(Some(client), _) = gathered {
        store.rt.blocked.answer(client, Reply::Refused(Refusal::Stale), out);
    }
}

fn write_command(request: &Fenced<'_>) -> Extras<'static> {
    let (word, span, text) = match request.act {
        FencedAct::Ack { result } => ("ack", None, result.map(|result| (RESULT, result))),
        FencedAct::Nack(Failure { delay, reason, dead }) => (
            if dead { "dead" } else { "nack" },
            delay,
            reason.map(|reason| (LAST_ERROR, &reason[..reason.len().min(extras::MAX_ERROR_BYTES)])),
        ),
        FencedAct::Working { lease } => ("working", lease, None),
    };
    let mut command = Extras::NONE.with(COMMAND, word.as_bytes());
    command.set(TOKEN, &request.token.to_le_bytes());
    if let Some(span) = span {
        command.set(SPAN, &span.0.to_le_bytes());
    }
    if let Some((tag, text)) = text {
        command.set(tag, text);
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
