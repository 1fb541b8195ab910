//! Finds the queues of jobs that a restricted user names at a node without a replica.
//!
//! Rights are per queue, and a job ID does not tell its queue. So the command waits while the other nodes are asked, and then
//! runs for the jobs that the user has a right to. The request is the dashboard's search by ID, which earlier releases answer too.

use std::collections::{BTreeMap, BTreeSet};

use super::Security;
use crate::acl::User;
use crate::command::internal::CommandSpec;
use crate::engine::internal::{Engine, Request};
use crate::engine::{AskPiece, ClientId};
use crate::net::connections::{Client, Connections};
use crate::types::extras::{ENDED, ENDED_IN};
use crate::types::{Args, JobId, JobSearch, Millis, Piece, UnixMillis};

/// The commands that can change or reveal a job on another node.
const COMMANDS: [&str; 7] = ["ackjob", "fastack", "nack", "working", "enqueue", "cancel", "waitjob"];
/// How long a command waits for a node that has stopped answering.
const TIMEOUT: Millis = Millis(1000);
/// How many jobs of one command are asked for at a time. An answer carries up to 64 KiB of the body.
const JOBS_AT_ONCE: usize = 256;
/// Sets these request numbers apart from the dashboard's.
const FIRST_NUMBER: u64 = 1 << 62;

/// A command that waits for the queues of its jobs.
#[derive(Debug)]
pub(in crate::net) struct Lookup {
    slot: u32,
    client: ClientId,
    spec: &'static CommandSpec,
    words: Vec<Vec<u8>>,
    may_wait: bool,
    unasked: Vec<JobId>,
    /// The jobs of the current round that are not found yet, and how many of its requests are unanswered.
    open: BTreeSet<JobId>,
    unanswered: usize,
    /// Whether the current round leaves members out.
    misses_members: bool,
    deadline: UnixMillis,
    findings: Findings,
}

/// What the other nodes have said about the jobs of a command.
#[derive(Debug, Default)]
struct Findings {
    queues: BTreeMap<JobId, Vec<u8>>,
    /// The jobs that were not found while some member did not answer.
    unresolved: BTreeSet<JobId>,
}

/// A command whose lookup is complete.
pub(in crate::net) struct ReadyCommand {
    pub(in crate::net) slot: u32,
    pub(in crate::net) spec: &'static CommandSpec,
    pub(in crate::net) words: Vec<Vec<u8>>,
    pub(in crate::net) may_wait: bool,
}

/// All commands that wait.
#[derive(Debug, Default)]
pub(in crate::net) struct Lookups {
    /// By the request number of the current round.
    rounds: BTreeMap<u64, Lookup>,
    last_number: u64,
    /// What was found for the command that is running.
    findings: Findings,
}

impl Lookups {
    /// The queue of a job that the running command names.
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

    pub(in crate::net) fn next_deadline(&self) -> Option<UnixMillis> {
        self.rounds.values().map(|lookup| lookup.deadline).min()
    }
}

impl Security {
    /// Blocks the client if its command cannot be checked without other nodes. [`Security::start_round`] must then follow.
    #[cold]
    #[inline(never)]
    pub(in crate::net) fn begin_lookup(
        &self,
        slot: u32,
        client: &mut Client,
        spec: &'static CommandSpec,
        args: &Args<'_>,
        may_wait: bool,
        engine: &Engine,
    ) -> Option<Lookup> {
        let may_use_any =
            |user: &User| user.has_all_queues() || (spec.name == "waitjob" && user.may_read(b"*"));
        if !COMMANDS.contains(&spec.name)
            || engine.is_alone()
            || self.user_of(client).is_none_or(|user| may_use_any(user))
        {
            return None;
        }
        let ids = args.iter().filter_map(|word| JobId::parse(word).ok());
        let unasked: Vec<JobId> = ids.filter(|id| engine.queue_of(id).is_none()).collect();
        (!unasked.is_empty()).then(|| Lookup {
            slot,
            client: client.block(),
            spec,
            words: args.to_vecs(),
            may_wait,
            unasked,
            open: BTreeSet::new(),
            unanswered: 0,
            misses_members: false,
            deadline: UnixMillis(0),
            findings: Findings::default(),
        })
    }

    /// Returns the requests by which the engine asks the other nodes for the next jobs of a lookup.
    pub(in crate::net) fn start_round(
        &mut self,
        mut lookup: Lookup,
        engine: &Engine,
        now: UnixMillis,
    ) -> Vec<Request<'static>> {
        let (mut nodes, missing) = engine.nodes_to_ask();
        lookup.misses_members = missing > 0;
        nodes.retain(|node| *node != engine.me());
        let first = lookup.unasked.len().saturating_sub(JOBS_AT_ONCE);
        lookup.open = lookup.unasked.drain(first..).collect();
        lookup.unanswered = lookup.open.len() * nodes.len();
        lookup.deadline = if nodes.is_empty() { now } else { now + TIMEOUT };
        self.lookups.last_number += 1;
        let question = FIRST_NUMBER + self.lookups.last_number;
        let pairs = lookup.open.iter().flat_map(|id| nodes.iter().map(move |node| (id, *node)));
        let requests = pairs.map(|(id, node)| {
            let search = Some(JobSearch { text: id.text().to_vec().into(), ..JobSearch::default() });
            Request::AskPiece(Box::new(AskPiece { node, question, cursor: 0, search }))
        });
        let requests = requests.collect();
        self.lookups.rounds.insert(question, lookup);
        requests
    }

    /// Takes a node's answer, if it belongs to a lookup.
    #[cold]
    pub(in crate::net) fn take_lookup_answer(&mut self, number: u64, piece: &Piece<'_>, now: UnixMillis) {
        let Some(lookup) = self.lookups.rounds.get_mut(&number) else { return };
        for job in piece.jobs.iter().map(|found| &found.job) {
            let queue =
                if job.extras.get(ENDED).is_some() { job.extras.get(ENDED_IN) } else { Some(&*job.queue) };
            if let Some(queue) = queue.filter(|_| lookup.open.remove(&job.id)) {
                lookup.findings.queues.insert(job.id, queue.to_vec());
            }
        }
        lookup.unanswered = lookup.unanswered.saturating_sub(1);
        lookup.deadline = if lookup.open.is_empty() || lookup.unanswered == 0 { now } else { now + TIMEOUT };
    }

    /// The lookups whose round is over.
    pub(in crate::net) fn take_finished_rounds(&mut self, now: UnixMillis) -> Vec<Lookup> {
        if self.lookups.rounds.is_empty() {
            return Vec::new();
        }
        let finished = self.lookups.rounds.extract_if(.., |_, lookup| lookup.deadline <= now);
        let close = |(_, mut lookup): (u64, Lookup)| {
            if lookup.misses_members || lookup.unanswered > 0 {
                lookup.findings.unresolved.extend(&lookup.open);
            }
            lookup
        };
        finished.map(close).collect()
    }

    /// Checks permissions with what the lookup has found, until [`Security::end_lookup`].
    pub(in crate::net) fn apply_lookup(&mut self, lookup: Lookup) -> ReadyCommand {
        let Lookup { slot, spec, words, may_wait, findings, .. } = lookup;
        self.lookups.findings = findings;
        ReadyCommand { slot, spec, words, may_wait }
    }

    /// The command has run. Its outcomes get the names of their queues.
    pub(in crate::net) fn end_lookup(&mut self, engine: &mut Engine) {
        for (id, queue) in std::mem::take(&mut self.lookups.findings).queues {
            engine.set_queue_of_outcome(id, &queue);
        }
    }
}

impl Lookup {
    /// Whether its client still waits for it.
    pub(in crate::net) fn is_awaited(&self, connections: &Connections) -> bool {
        connections.still_waits(self.slot, self.client)
    }

    /// Whether all of its jobs were asked for.
    pub(in crate::net) fn is_complete(&self) -> bool {
        self.unasked.is_empty()
    }
}
