//! Finds the queues of jobs that a restricted user names at a node without a replica.
//!
//! Rights are per queue, and a job ID does not tell its queue. So the command waits while the other nodes are asked, and then
//! runs for the jobs that the user has a right to. The request is the dashboard's search by ID, which earlier releases answer too.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::internal::CommandSpec;
use crate::engine::internal::{Engine, Request};
use crate::engine::{AskPiece, ClientId};
use crate::net::connections::Closing;
use crate::net::server::{Server, Waiting};
use crate::types::extras::{ENDED, ENDED_IN};
use crate::types::{Args, JobId, JobSearch, Millis, Piece, Span, UnixMillis};

/// The commands that can change a job on another node.
const COMMANDS: [&str; 6] = ["ackjob", "fastack", "nack", "working", "enqueue", "cancel"];
/// How long a command waits for a node that has stopped answering.
const TIMEOUT: Millis = Millis(1000);
/// How many jobs of one command are asked for at a time. An answer carries up to 64 KiB of the body.
const JOBS_AT_ONCE: usize = 256;
/// Sets these request numbers apart from the dashboard's.
const FIRST_NUMBER: u64 = 1 << 62;

/// A command that waits for the queues of its jobs.
#[derive(Debug)]
struct Lookup {
    slot: u32,
    client: ClientId,
    spec: &'static CommandSpec,
    words: Vec<Vec<u8>>,
    waiting: Waiting,
    unasked: Vec<JobId>,
    /// The jobs of the current round that are not found yet, and how many of its requests are unanswered.
    open: BTreeSet<JobId>,
    unanswered: usize,
    deadline: UnixMillis,
    found: BTreeMap<JobId, Vec<u8>>,
}

/// All commands that wait.
#[derive(Debug, Default)]
pub(in crate::net) struct Lookups {
    /// By the request number of the current round.
    rounds: BTreeMap<u64, Lookup>,
    last_number: u64,
    /// What was found for the command that is running.
    found: BTreeMap<JobId, Vec<u8>>,
}

impl Lookups {
    /// The queue of a job that the running command names.
    pub(in crate::net) fn queue_of<'a>(&'a self, id: &JobId, engine: &'a Engine) -> Option<&'a [u8]> {
        engine.queue_of(id).or_else(|| self.found.get(id).map(Vec::as_slice))
    }

    /// Treats a job of another node as unknown again.
    pub(in crate::net) fn forget(&mut self, id: &JobId) {
        self.found.remove(id);
    }

    pub(in crate::net) fn next_deadline(&self) -> Option<UnixMillis> {
        self.rounds.values().map(|lookup| lookup.deadline).min()
    }

    /// Takes a node's answer, if it belongs to a lookup.
    #[cold]
    pub(in crate::net) fn take_answer(&mut self, number: u64, piece: &Piece<'_>, now: UnixMillis) {
        let Some(lookup) = self.rounds.get_mut(&number) else { return };
        for job in piece.jobs.iter().map(|found| &found.job) {
            let queue =
                if job.extras.get(ENDED).is_some() { job.extras.get(ENDED_IN) } else { Some(&*job.queue) };
            if let Some(queue) = queue.filter(|_| lookup.open.remove(&job.id)) {
                lookup.found.insert(job.id, queue.to_vec());
            }
        }
        lookup.unanswered = lookup.unanswered.saturating_sub(1);
        lookup.deadline = if lookup.open.is_empty() || lookup.unanswered == 0 { now } else { now + TIMEOUT };
    }
}

impl Server {
    /// Blocks the client if its command cannot be judged without other nodes. False if the command can run now.
    #[cold]
    #[inline(never)]
    pub(in crate::net) fn begin_lookup(
        &mut self,
        slot: u32,
        spec: &'static CommandSpec,
        args: &Args<'_>,
        waiting: Waiting,
    ) -> bool {
        if !COMMANDS.contains(&spec.name)
            || self.engine.is_alone()
            || self.user_of(slot).is_none_or(|user| user.has_all_queues())
        {
            return false;
        }
        let ids = args.iter().filter_map(|word| JobId::parse(word).ok());
        let unasked: Vec<JobId> = ids.filter(|id| self.engine.queue_of(id).is_none()).collect();
        if unasked.is_empty() {
            return false;
        }
        let client = self.connections.acting(slot);
        client.blocked = true;
        let lookup = Lookup {
            slot,
            client: client.id,
            spec,
            words: args.to_vecs(),
            waiting,
            unasked,
            open: BTreeSet::new(),
            unanswered: 0,
            deadline: self.reactor.now(),
            found: BTreeMap::new(),
        };
        self.ask_for_queues(lookup);
        true
    }

    fn ask_for_queues(&mut self, mut lookup: Lookup) {
        let mut nodes = self.engine.nodes_to_ask().0;
        nodes.retain(|node| *node != self.engine.me());
        let first = lookup.unasked.len().saturating_sub(JOBS_AT_ONCE);
        lookup.open = lookup.unasked.drain(first..).collect();
        lookup.unanswered = lookup.open.len() * nodes.len();
        lookup.deadline = if nodes.is_empty() { self.reactor.now() } else { self.reactor.now() + TIMEOUT };
        self.lookups.last_number += 1;
        let question = FIRST_NUMBER + self.lookups.last_number;
        for (id, node) in lookup.open.iter().flat_map(|id| nodes.iter().map(move |node| (id, *node))) {
            let search = Some(JobSearch { text: id.text().to_vec().into(), ..JobSearch::default() });
            self.query(Request::AskPiece(Box::new(AskPiece { node, question, cursor: 0, search })));
        }
        self.lookups.rounds.insert(question, lookup);
    }

    /// Goes on with the commands whose round is over.
    pub(in crate::net) fn continue_lookups(&mut self) {
        if self.lookups.rounds.is_empty() {
            return;
        }
        let now = self.reactor.now();
        let over: Vec<_> = self.lookups.rounds.extract_if(.., |_, lookup| lookup.deadline <= now).collect();
        for (_, lookup) in over {
            let still_waits = self.connections.get(lookup.slot).is_some_and(|client| {
                client.id == lookup.client && client.blocked && client.closing == Closing::No
            });
            match still_waits {
                true if lookup.unasked.is_empty() => self.run_after_lookup(lookup),
                true => self.ask_for_queues(lookup),
                false => {}
            }
        }
    }

    fn run_after_lookup(&mut self, lookup: Lookup) {
        let Lookup { slot, spec, mut words, waiting, found, .. } = lookup;
        self.connections.acting(slot).blocked = false;
        self.lookups.found = found;
        let spans: Vec<Span> = (0..words.len() as u32).map(Span::Large).collect();
        self.run_judged(slot, spec, Args::new(&spans, &[], &mut words), waiting);
        for (id, queue) in std::mem::take(&mut self.lookups.found) {
            self.engine.set_queue_of_outcome(id, &queue);
        }
        let client = self.connections.acting(slot);
        if !client.blocked {
            client.end_skip();
            self.connections.mark_resume(slot);
        }
    }
}
