//! GETJOB: gives a worker the jobs that it would get if the cluster were one node.
//!
//! A fetch *takes* the jobs that are here, *asks* other nodes for what its jobs lack, or *blocks*. After a wait it runs again
//! from the start. Read the files in this order:
//!
//! 1. This file: runs a fetch.
//! 2. `getjob/taking.rs`: takes the jobs that are deliverable now. That is all that a single node needs.
//!    `getjob/chunks.rs` does so for `CHUNK`.
//! 3. `getjob/plan.rs` and `getjob/rules.rs`: choose the queues of the cluster from which the jobs should come.
//!    `getjob/rivals.rs` reorders those that wait for one limit.
//! 4. `getjob/asking.rs`: requests their jobs, permits and votes, and waits for the answers. `getjob/askers.rs` lists the clients.
//! 5. `getjob/blocking.rs`: blocks clients, and serves, wakes or times them out.
//! 6. `getjob/waiters.rs` and `getjob/charges.rs`: the table of all waiting clients, and their memory.
//!
//! Every job passes through this file, so the rare cases are in functions that are marked as cold or never inlined.

mod askers;
pub(super) mod asking;
mod blocking;
pub(super) mod charges;
mod chunks;
mod plan;
mod rivals;
mod rules;
mod taking;
pub(super) mod waiters;

use super::Delivery;
use crate::engine::api::request::{GetFromSources, GetJob, Source, Wait, With};
use crate::engine::api::{ClientId, Effects, Reply};
use crate::engine::local::Local;
use crate::engine::runtime::QueueId;
use crate::types::{Millis, UnixMillis};

/// How often a fetch asks other nodes before it settles for any job that is here.
const MAX_ROUNDS: u8 = 3;
/// The longest time for which `NOHANG` waits for other nodes.
const NOHANG_TIMEOUT: Millis = Millis(250);

/// Returns the sources of a fetch, in the order in which its client prefers them.
pub(super) trait Sources<'a>: Fn() -> Self::Iter {
    type Iter: Iterator<Item = Source<&'a [u8]>>;
}

impl<'a, I: Iterator<Item = Source<&'a [u8]>>, F: Fn() -> I> Sources<'a> for F {
    type Iter = I;
}

/// One GETJOB, without its sources.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fetch {
    client: ClientId,
    /// Its position in the order of arrival.
    ticket: u64,
    /// Its `COUNT`, and how many jobs it takes in this run. A client that was blocked shares the jobs with others.
    count: u64,
    wanted: u64,
    with: With,
    lease: Option<Millis>,
    wait: Wait,
    deadline: UnixMillis,
    /// How often it has asked since it began, or was last blocked.
    rounds: u8,
    /// Whether one of those rounds was for jobs, and whether the last has brought them all.
    has_claimed: bool,
    is_answered: bool,
    /// Whether it was blocked in its last round, and may still await the other answers of that round.
    was_blocked: bool,
    /// Whether its sources that wait for one limit have been put in turn.
    is_in_turn: bool,
    /// The first request for reports that it has sent. When that is answered, it knows all jobs that existed when it began.
    first_request: Option<u64>,
}

impl Delivery {
    /// Handles `GETJOB … FROM` with names.
    #[inline]
    pub(crate) fn get_job(
        &mut self,
        local: &mut Local,
        client: ClientId,
        request: &GetJob<'_>,
        out: &mut Effects,
    ) {
        let fetch = self.begin_fetch(local, client, request.count, request.wait, request.with, request.lease);
        self.run(local, fetch, || request.queues.iter().map(Source::Queue), out);
    }

    /// Handles a GETJOB that may have patterns.
    pub(crate) fn get_from_sources(
        &mut self,
        local: &mut Local,
        client: ClientId,
        request: &GetFromSources<'_>,
        out: &mut Effects,
    ) {
        for prefix in request.sources.iter().filter_map(|source| source.prefix()) {
            if let Err(refusal) = self.patterns.admit(&mut local.store, prefix, request.wait) {
                return out.reply(client, Reply::Refused(refusal));
            }
        }
        let fetch = self.begin_fetch(local, client, request.count, request.wait, request.with, request.lease);
        self.run_listed(local, fetch, &request.sources, out);
    }

    #[inline]
    fn begin_fetch(
        &mut self,
        local: &Local,
        client: ClientId,
        count: u64,
        wait: Wait,
        with: With,
        lease: Option<Millis>,
    ) -> Fetch {
        let deadline = match wait {
            Wait::Moment if local.coordinators.can_ask(&local.nodes) => local.store.now + NOHANG_TIMEOUT,
            Wait::No | Wait::Moment => local.store.now,
            Wait::Forever => UnixMillis::NEVER,
            Wait::For(span) => local.store.now + span,
        };
        let ticket = self.waiters.next_ticket();
        Fetch {
            client,
            ticket,
            count,
            wanted: count,
            with,
            lease,
            wait,
            deadline,
            rounds: 0,
            has_claimed: false,
            is_answered: false,
            was_blocked: false,
            is_in_turn: false,
            first_request: None,
        }
    }

    #[inline(never)]
    fn run_listed(&mut self, local: &mut Local, fetch: Fetch, sources: &[Source<&[u8]>], out: &mut Effects) {
        let mut prefixes = sources.iter().filter_map(|source| source.prefix());
        if prefixes.all(|prefix| self.patterns.note_use(&mut local.store, prefix)) {
            self.run(local, fetch, || sources.iter().copied(), out)
        } else {
            self.retry_soon(local, fetch, || sources.iter().copied())
        }
    }

    /// Runs a fetch until it has its reply, or waits.
    #[inline(always)]
    fn run<'a>(&mut self, local: &mut Local, mut fetch: Fetch, sources: impl Sources<'a>, out: &mut Effects) {
        self.limit_workers.current = fetch.client.connection();
        let mut queues = std::mem::take(&mut self.queue_buffer);
        queues.clear();
        queues.extend(sources().map(|source| find_queue(local, source)));
        if self.asking.openings > 0
            && queues.len() > 1
            && !std::mem::replace(&mut fetch.is_in_turn, true)
            && let Some(sources) = rivals::in_turn(&local.store, &sources, &queues)
        {
            self.queue_buffer = queues;
            return self.run_listed(local, fetch, &sources, out);
        }
        let may_ask = local.coordinators.can_ask(&local.nodes) && local.store.now < fetch.deadline;
        let asks_first = may_ask && fetch.rounds < MAX_ROUNDS && !fetch.is_answered;
        if !(asks_first && self.ask(local, &mut fetch, &sources, &mut queues, out)) {
            // Each delivered job is appended to `out` as a row, and the reply refers to the rows after this mark.
            let mark = out.rows_mark();
            if fetch.with.chunk {
                self.take_with_chunks(local, &fetch, sources().zip(queues.iter().copied()).collect(), out);
            } else {
                self.take(local, &fetch, &sources, &queues, out);
            }
            let rows = out.rows_since(mark);
            if !local.nodes.rc1_members().is_empty() {
                self.ask_rc1_nodes_for_empty_queues(local, sources().filter_map(Source::queue), out);
            }
            let may_go_on = fetch.rounds < MAX_ROUNDS || fetch.wait != Wait::Moment;
            if !rows.is_empty() {
                out.reply(fetch.client, Reply::Jobs { rows, with: fetch.with });
            } else if !(may_ask
                && !asks_first
                && may_go_on
                && self.ask(local, &mut fetch, &sources, &mut queues, out))
            {
                self.block(local, fetch, &sources, out);
            }
        }
        self.queue_buffer = queues;
    }
}

/// Returns the queue that a source names, if it exists. It counts as in use for `idle-delete`, even if the client gets its jobs
/// from another one.
#[inline]
fn find_queue(local: &mut Local, source: Source<&[u8]>) -> Option<QueueId> {
    let queue_id = local.store.queues.find(source.queue()?)?;
    local.store.queues.queue_mut(queue_id)?.note_worker_activity();
    Some(queue_id)
}
