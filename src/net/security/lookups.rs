//! Looks up the queues of jobs that a restricted user names on a node that has no replica of them.
//!
//! Permissions are per queue, and a job ID does not contain its queue. So the command waits while the engine asks
//! the other nodes, and then runs for the jobs that the user has permission for.
//!
//! The server calls `begin_lookup` before such a command, and `queues_found` with the engine's reply. It then
//! takes the command with `next_looked_up`, runs it, and calls `end_lookup`.

use std::collections::{BTreeMap, VecDeque};

use super::Security;
use crate::acl::User;
use crate::command::internal::CommandSpec;
use crate::engine::ClientId;
use crate::engine::internal::{Engine, FoundQueues, Input, QueueRequest, Request};
use crate::net::connections::{Client, Connections};
use crate::types::{Args, JobId, UnixMillis};

/// The commands that can change a job on another node. WAITJOB and the option AFTER can reveal one.
const COMMANDS: [&str; 6] = ["ackjob", "fastack", "nack", "working", "enqueue", "cancel"];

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
    /// Blocks the client if its command cannot be authorized without asking other nodes, and returns the lookup
    /// request for the engine.
    #[inline(never)]
    pub(in crate::net) fn begin_lookup(
        &mut self,
        slot: u32,
        client: &mut Client,
        spec: &'static CommandSpec,
        args: &Args<'_>,
        may_wait: bool,
        engine: &Engine,
    ) -> Option<Input<'static>> {
        if engine.is_alone() {
            return None;
        }
        // No lookup is needed for a user who has the command's permission on every queue.
        let only_waits = spec.name == "waitjob"
            || spec.name.starts_with("addjob") && args.iter().any(|word| word.eq_ignore_ascii_case(b"AFTER"));
        let may_use_any = |user: &User| user.has_all_queues() || (only_waits && user.may_read(b"*"));
        if !(only_waits || COMMANDS.contains(&spec.name))
            || self.user_of(client).is_none_or(|user| may_use_any(user))
        {
            return None;
        }
        let ids = args.iter().filter_map(|word| JobId::parse(word).ok());
        let unknown: Vec<JobId> = ids.filter(|id| engine.queue_of(id).is_none()).collect();
        if unknown.is_empty() {
            return None;
        }
        let client = client.block();
        self.lookups.held.insert(client, HeldCommand { slot, spec, words: args.to_vecs(), may_wait });
        Some(Input::Request { client, request: Request::Queue(QueueRequest::FindQueues(unknown)) })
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

    /// Takes the next command whose lookup has finished. Permission checks use its results until
    /// [`Security::end_lookup`].
    pub(in crate::net) fn next_looked_up(&mut self, connections: &Connections) -> Option<HeldCommand> {
        while let Some((client, found)) = self.lookups.answered.pop_front() {
            if let Some(command) = self.lookups.held.remove(&client)
                && connections.still_waits(command.slot, client)
            {
                self.lookups.findings = found;
                return Some(command);
            }
        }
        None
    }

    /// Clears the lookup results after the command has run, and stores the queue names in the jobs' completion
    /// records.
    pub(in crate::net) fn end_lookup(&mut self, engine: &mut Engine) {
        for (id, queue) in std::mem::take(&mut self.lookups.findings).queues {
            engine.set_queue_of_outcome(id, &queue);
        }
    }
}
