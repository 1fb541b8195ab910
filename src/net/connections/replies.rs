//! Writes replies into the output of their clients, in the order of the requests. `output.rs` sends them.

use super::client::{ClientDetails, InputState, ReplyMode};
use super::{Addresses, Client, Connections, slot_of};
use crate::command::reply::{self, ReplyContext, WorkerFacts};
use crate::command::{CommandSpec, encode_reply};
use crate::config::Configuration;
use crate::engine::{ClientId, Effects, HandedJob, HelloNode, JobDetails, JobRow, Reply, StatusReport};
use crate::net::peers::Members;
use crate::net::storage::OutputHold;
use crate::resp::{Output, Protocol, Value, write};
use crate::types::NodeId;
use crate::types::why::Why;

/// Describes the engine step that produced a reply.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::net) struct Cause {
    /// The slot whose request is being run. Other clients that get a reply must be resumed.
    pub(in crate::net) requester: Option<u32>,
    /// The disk writes that the step's replies must wait for.
    pub(in crate::net) hold: OutputHold,
}

impl Connections {
    /// Encodes the engine's reply into the client's output, or drops it if the connection is gone. `port` is this
    /// node's port for HELLO.
    pub(in crate::net) fn reply_from_engine(
        &mut self,
        id: ClientId,
        reply: &Reply,
        effects: &Effects,
        cause: Cause,
        port: u16,
    ) {
        match reply {
            Reply::JobAndWorker(job) => return self.reply_with_worker(id, job, effects, cause),
            Reply::Status(_) | Reply::Global(_) if let Some(amended) = self.with_busy_workers(reply) => {
                return self.reply_from_engine(id, &amended, effects, cause, port);
            }
            Reply::Status(report) => return self.reply_with_status(id, report, effects, cause),
            _ => {}
        }
        self.answer(id, cause, |client| {
            let context = ReplyContext { protocol: client.protocol, local_ip: None, port };
            move |output: &mut Output| encode_reply(reply, effects, &context, output)
        });
        match reply {
            Reply::Jobs { rows, .. } => self.record_deliveries(id, effects.rows(*rows)),
            Reply::Refused(_) => self.note_refusal(slot_of(id)),
            _ => {}
        }
    }

    /// Returns a corrected reply if the engine, which does not know this node's busy workers, has given the wrong reason for a wait.
    #[cold]
    fn with_busy_workers(&self, reply: &Reply) -> Option<Reply> {
        let correct =
            |why: &Option<Why>, queue: &[u8]| why.as_ref()?.corrected(|| self.workers_of(queue) > 0);
        match reply {
            Reply::Status(report) => {
                let why = Some(correct(&report.why, report.job.queue.as_deref()?)?);
                Some(Reply::Status(Box::new(StatusReport { why, ..(**report).clone() })))
            }
            Reply::Global(found) => {
                let why = correct(&found.why, &found.queues.first()?.name)?;
                let mut found = found.clone();
                found.why = Some(why);
                Some(Reply::Global(found))
            }
            _ => None,
        }
    }

    /// Writes a job's details together with the connection of its worker, which the engine does not know.
    #[cold]
    fn reply_with_worker(&mut self, id: ClientId, job: &JobDetails, effects: &Effects, cause: Cause) {
        let worker = self.worker_of(job);
        self.answer(id, cause, |client| {
            let protocol = client.protocol;
            move |output: &mut Output| {
                reply::job_and_worker_with(job, worker.as_ref(), effects, protocol, output)
            }
        });
    }

    /// Writes the reply to SHOW … GLOBAL, with the job's worker if that uses this node.
    #[cold]
    fn reply_with_status(&mut self, id: ClientId, report: &StatusReport, effects: &Effects, cause: Cause) {
        let worker =
            report.worker.clone().or_else(|| report.with_worker.then(|| self.worker_of(&report.job))?);
        self.answer(id, cause, |client| {
            let protocol = client.protocol;
            move |output: &mut Output| reply::status_with(report, worker.as_ref(), effects, protocol, output)
        });
    }

    /// Writes the reply to HELLO, with the host names that nodes announce, and for a TLS client with their TLS ports.
    #[cold]
    pub(in crate::net) fn reply_hello(
        &mut self,
        id: ClientId,
        me: &NodeId,
        nodes: &[HelloNode],
        members: &Members,
        config: &Configuration,
        cause: Cause,
    ) {
        let addresses = Addresses { me: *me, members, config };
        if let Some(client) = self.get_mut(slot_of(id)) {
            client.details.knows_nodes = true;
        }
        self.answer(id, cause, |client| {
            let (hello, protocol) =
                (reply::hello(me, nodes, |node| addresses.of(node, client)), client.protocol);
            move |output: &mut Output| hello.encode(protocol, output.bytes_mut())
        });
    }

    /// Finds the connection to which an in-flight job was delivered.
    fn worker_of(&self, job: &JobDetails) -> Option<WorkerFacts> {
        let JobDetails { id, nacks, additional_deliveries, .. } = *job;
        job.in_flight.then(|| self.worker_with(HandedJob { id, nacks, additional_deliveries }))?
    }

    /// Finds the connection that has got this delivery of a job.
    pub(in crate::net) fn worker_with(&self, delivered: HandedJob) -> Option<WorkerFacts> {
        self.iter().find_map(|(_, client)| {
            let since = client.delivered.since(&delivered)?;
            let ClientDetails { peer, name, .. } = &*client.details;
            Some(WorkerFacts { address: peer.clone(), name: name.clone(), since })
        })
    }

    /// Records the jobs that GETJOB has delivered to a client. Ignores other replies with jobs, such as QPEEK's.
    fn record_deliveries(&mut self, id: ClientId, rows: &[JobRow]) {
        let now = self.now;
        let Some(client) = self.get_mut(slot_of(id)) else { return };
        if client.last_command.is_some_and(CommandSpec::fetches_jobs) {
            client.delivered.record(rows, client.output.len(), now);
            if let Some(relayed) = &client.details.relayed {
                relayed.add(rows);
            }
        }
    }

    /// Sends an error in place of the engine's reply, because an effect that preceded the reply has failed.
    pub(in crate::net) fn reply_failure(&mut self, id: ClientId, text: &[u8], cause: Cause) {
        self.answer(id, cause, |_| |output: &mut Output| write::error(output.bytes_mut(), text));
        self.note_refusal(slot_of(id));
    }

    /// Writes the reply to request `id` in request order, and resumes the client if it was waiting for it and has
    /// more to run. `writer` looks at the client, and returns the function that encodes the reply.
    #[inline]
    fn answer<W: FnOnce(&mut Output)>(
        &mut self,
        id: ClientId,
        cause: Cause,
        writer: impl FnOnce(&Client) -> W,
    ) {
        let slot = slot_of(id);
        let Some(client) = self.get_mut(slot) else { return };
        client.output_state.wait_for(cause.hold);
        let write = writer(client);
        // Another ID belongs to a pipelined ADDJOB, or to an earlier connection in this slot.
        if client.id != id {
            if client.answer_awaited(id, write) {
                let should_resume =
                    client.awaiting.is_empty() || client.input_state == InputState::BehindReplies;
                if should_resume && Some(slot) != cause.requester && !client.is_idle() {
                    self.mark_resume(slot);
                }
                self.mark_dirty(slot);
            }
            return;
        }
        let was_blocked = client.unblock();
        if client.replies == ReplyMode::On {
            client.answer_in_order(write);
        }
        // The requester is still running, so it needs no resuming, and `end_command` calls `end_skip` for it.
        if was_blocked && Some(slot) != cause.requester {
            client.end_skip();
            if !client.is_idle() {
                self.mark_resume(slot);
            }
        }
        self.mark_dirty(slot);
    }

    /// Writes a reply that the network layer has produced without the engine.
    pub(in crate::net) fn reply(&mut self, slot: u32, value: Value) {
        self.reply_with(slot, |protocol, out| value.encode(protocol, out));
    }

    /// Writes a reply by letting `encode` append it directly to the output.
    pub(in crate::net) fn reply_with(&mut self, slot: u32, encode: impl FnOnce(Protocol, &mut Vec<u8>)) {
        if let Some(client) = self.get_mut(slot) {
            if client.replies == ReplyMode::On {
                encode(client.protocol, client.output.bytes_mut());
            }
            self.mark_dirty(slot);
        }
    }

    pub(in crate::net) fn reply_ok(&mut self, slot: u32) {
        self.reply(slot, Value::ok());
    }

    /// Answers with an error; the text begins with its code.
    pub(in crate::net) fn refuse(&mut self, slot: u32, text: &[u8]) {
        let client = self.client_mut(slot);
        if client.replies == ReplyMode::On {
            client.answer_in_order(|output| write::error(output.bytes_mut(), text));
        }
        self.note_refusal(slot);
        self.mark_dirty(slot);
    }
}
