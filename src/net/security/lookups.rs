//! Looks up the queues of jobs that a restricted user names on a node that has no replica of them.
//!
//! Permissions are per queue, and a job ID does not contain its queue. So the command waits while the engine asks
//! the other nodes and looks for the job's dead letter, and then runs for the jobs that the user has permission for.
//!
//! The server calls `begin_lookup` if there are `jobs_to_look_up`, and `queues_found` with the engine's reply. It then
//! takes the command with `next_looked_up`, runs it, and calls `end_lookup`.

use std::collections::{BTreeMap, VecDeque};

use super::Security;
use crate::acl::{self, Need, User};
use crate::command::CommandSpec;
use crate::engine::{ClientId, Engine, FoundQueues, Input, QueueRequest, Request};
use crate::net::connections::{Client, Connections};
use crate::types::{JobId, UnixMillis};

/// A command that waits for the queues of its jobs.
#[derive(Debug)]
pub(in crate::net) struct HeldCommand {
    pub(in crate::net) slot: u32,
    pub(in crate::net) spec: &'static CommandSpec,
    pub(in crate::net) words: Vec<Vec<u8>>,
    /// Whether the command itself may block, which it may not inside EXEC.
    pub(in crate::net) may_wait: bool,
}

/// The commands that wait for a lookup, and the lookup results.
#[derive(Debug, Default)]
pub(in crate::net) struct Lookups {
    held: BTreeMap<ClientId, HeldCommand>,
    /// The engine's replies. They are queued because a command cannot run while the effects of a step are being
    /// performed.
    answered: VecDeque<(ClientId, FoundQueues)>,
    /// What was found for the command that is running.
    findings: FoundQueues,
    /// Whether the command that is running has had its lookup.
    has_findings: bool,
}

impl Lookups {
    /// Returns the queue of a job that the running command names, from local state or from the lookup.
    pub(super) fn queue_of<'a>(&'a self, id: &JobId, engine: &'a Engine) -> Option<&'a [u8]> {
        engine.queue_of(id).or_else(|| self.findings.queues.get(id).map(Vec::as_slice))
    }

    /// Whether a member that has not answered may hold a job that the running command names.
    pub(super) fn may_be_out_of_reach(&self, id: &JobId) -> bool {
        self.findings.unresolved.contains(id)
    }

    /// Treats a job of another node as unknown again.
    pub(super) fn forget(&mut self, id: &JobId) {
        self.findings.queues.remove(id);
    }

    /// Returns time 0, which means at once, if a command is ready to run.
    pub(in crate::net) fn next_deadline(&self) -> Option<UnixMillis> {
        (!self.answered.is_empty()).then_some(UnixMillis(0))
    }
}

impl Security {
    /// Returns the jobs whose queues the other nodes must report before a request can be authorized.
    pub(in crate::net) fn jobs_to_look_up(
        &self,
        client: &Client,
        request: &Request<'_>,
        engine: &Engine,
    ) -> Vec<JobId> {
        // Only these requests can reveal or change a job on another node.
        let only_waits = match request {
            Request::WaitJob(..) | Request::AddJob(_) | Request::AddJobs(_) => true,
            Request::AddUnique(add) => add.unique.once_added.is_none(),
            Request::AckJob { .. }
            | Request::FastAck { .. }
            | Request::Worker(_)
            | Request::Cancel { .. } => false,
            _ => return Vec::new(),
        };
        // No lookup is needed for a user who has the request's permission on every queue.
        let may_use_any = |user: &User| user.has_all_queues() || (only_waits && user.may_read(b"*"));
        if self.lookups.has_findings || self.user_of(client).is_none_or(|user| may_use_any(user)) {
            return Vec::new();
        }
        let mut unknown = Vec::new();
        acl::needs(request, &mut |need| {
            if let Need::Job(id, _) = need
                && engine.queue_of(&id).is_none()
            {
                unknown.push(id);
            }
        });
        unknown
    }

    /// Blocks the client and holds its command. Returns the lookup request for the engine.
    pub(in crate::net) fn begin_lookup(
        &mut self,
        client: &mut Client,
        command: HeldCommand,
        jobs: Vec<JobId>,
    ) -> Input<'static> {
        let client = client.block();
        self.lookups.held.insert(client, command);
        Input::Request { client, request: Request::Queue(QueueRequest::FindQueues(jobs)) }
    }

    /// Whether the client's command waits for a lookup.
    #[inline]
    pub(in crate::net) fn holds_command_of(&self, client: &Client) -> bool {
        !self.lookups.held.is_empty()
            && client.pending_requests().any(|id| self.lookups.held.contains_key(&id))
    }

    /// Queues the engine's reply to a lookup.
    #[cold]
    pub(in crate::net) fn queues_found(&mut self, client: ClientId, found: &FoundQueues) {
        self.lookups.answered.push_back((client, found.clone()));
    }

    /// Whether the result of a lookup has yet to be taken.
    pub(in crate::net) fn has_finished_lookups(&self) -> bool {
        !self.lookups.answered.is_empty()
    }

    /// Takes the next command whose lookup has finished. Permission checks use its results until
    /// [`Security::end_lookup`].
    pub(in crate::net) fn next_looked_up(&mut self, connections: &Connections) -> Option<HeldCommand> {
        while let Some((client, found)) = self.lookups.answered.pop_front() {
            if let Some(command) = self.lookups.held.remove(&client)
                && connections.still_waits(command.slot, client)
            {
                (self.lookups.findings, self.lookups.has_findings) = (found, true);
                return Some(command);
            }
        }
        None
    }

    /// Clears the lookup results after the command has run, and stores the queue names in the jobs' completion
    /// records.
    pub(in crate::net) fn end_lookup(&mut self, engine: &mut Engine) {
        self.lookups.has_findings = false;
        for (id, queue) in std::mem::take(&mut self.lookups.findings).queues {
            engine.set_queue_of_outcome(id, &queue);
        }
    }
}
