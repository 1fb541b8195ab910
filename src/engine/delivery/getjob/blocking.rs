//! Blocks the clients that have found no job, and unblocks them when there is one, or they time out or disconnect.
//!
//! A blocked client is in the line of each queue that it names (`waiters.rs`), and is listed under each of its prefixes. The
//! client that has waited longest is served first. One in a line gets a deliverable job directly. In all other cases the client is
//! *woken*: its fetch runs again, and finds the job or asks for it.
//!
//! A queue that is marked as ready is served at the end of the engine's current step.

use super::askers::Awaited;
use super::charges::{charge_for, reserve_lines};
use super::taking::Terms;
use super::waiters::{OwnedSources, Waiter};
use super::{Fetch, MAX_ROUNDS, Sources, rules};
use crate::engine::api::request::{Chunk, Source, Wait};
use crate::engine::api::{Effects, Refusal, Reply};
use crate::engine::delivery::Delivery;
use crate::engine::delivery::limits::awaits_permit;
use crate::engine::local::Local;
use crate::engine::runtime::{QueueId, WaitsFor};
use crate::engine::store::queue::line::WaiterKey;
use crate::engine::store::queue::requester::Requester;
use crate::engine::store::{Queue, Store};
use crate::engine::timeouts::LAG_TIMEOUT;
use crate::types::{Millis, UnixMillis};

/// How long a fetch that finds no job may wait beyond its deadline while a wildcard policy is applied to its queues.
const MAX_SWEEP_WAIT: Millis = Millis(1000);
/// For how long a queue wakes no client after one has found no job.
const WAKE_PAUSE: Millis = Millis(10);

/// What a queue does for the blocked client that has waited longest.
enum Service {
    Deliver(WaiterKey),
    Wake(WaiterKey),
}

impl Delivery {
    /// Blocks a client that has found no job. Replies at once if it does not want to wait, or may not.
    pub(super) fn block<'a>(
        &mut self,
        local: &mut Local,
        fetch: Fetch,
        sources: &impl Sources<'a>,
        out: &mut Effects,
    ) {
        let now = local.store.now;
        let is_sweeping = |source: Source<&[u8]>| {
            source.prefix().is_some_and(|prefix| local.store.queues.is_sweeping(prefix))
        };
        let reply = match fetch.wait {
            // A transaction cannot wait for a permit, and it would be wrong to reply that there is no job.
            Wait::No if sources().any(|source| lacks_only_permit(local, source)) => {
                Reply::Refused(Refusal::PermitInTransaction)
            }
            Wait::No => Reply::NoJob,
            // A queue that a wildcard policy has just resumed may not be in the index yet.
            _ if fetch.deadline <= now
                && now < fetch.deadline + MAX_SWEEP_WAIT
                && sources().any(is_sweeping) =>
            {
                return self.retry_soon(local, fetch, sources);
            }
            _ if fetch.deadline <= now => Reply::NoJob,
            Wait::Moment if fetch.rounds >= MAX_ROUNDS => Reply::NoJob,
            Wait::Moment
                if fetch.first_request.is_some_and(|id| !self.routing.awaits_any_peer(local, id)) =>
            {
                Reply::NoJob
            }
            Wait::Moment if !local.coordinators.can_ask(&local.nodes) => Reply::NoJob,
            _ if local.nodes.is_leaving() => Reply::Refused(Refusal::Leaving),
            _ => match self.join_lines(local, fetch, sources, out) {
                Ok(()) => return,
                Err(refusal) => Reply::Refused(refusal),
            },
        };
        out.reply(fetch.client, reply);
    }

    /// Adds a client to the lines of its queues and under its prefixes, and has the other nodes report their jobs.
    fn join_lines<'a>(
        &mut self,
        local: &mut Local,
        mut fetch: Fetch,
        sources: &impl Sources<'a>,
        out: &mut Effects,
    ) -> Result<(), Refusal> {
        let (mut lines, reservation) = reserve_lines(&mut local.store, sources())?;
        let rounds = fetch.rounds.saturating_add(fetch.first_request.is_none().into());
        // NOHANG waits only until the other nodes have reported what they have now.
        let request = (fetch.wait == Wait::Moment)
            .then(|| fetch.first_request.unwrap_or_else(|| self.routing.request_answers()));
        (fetch.wanted, fetch.is_answered, fetch.first_request) = (fetch.count, false, request);
        (fetch.rounds, fetch.has_claimed) =
            if request.is_some() { (rounds, fetch.has_claimed) } else { (0, false) };
        fetch.was_blocked = request.is_some();
        let store = &mut local.store;
        let key = self.waiters.insert(|key| {
            lines.retain(|queue_id| store.queues.open(*queue_id, store.now).line.join(key));
            lines.iter().for_each(|queue_id| note_change_of_line(store, *queue_id));
            let mut has_patterns = false;
            for prefix in sources().filter_map(Source::prefix) {
                store.queues.add_prefix_waiter(prefix, fetch.ticket, key);
                has_patterns = true;
            }
            let sources =
                if has_patterns || fetch.with.chunk { owned(sources) } else { OwnedSources::default() };
            Waiter { fetch, lines: lines.into(), sources, is_blocked: true, reservation }
        });
        set_timer(local, &fetch, key, fetch.deadline);
        if let Some(request_id) = request {
            self.asking.askers.insert(key, Awaited::AllReports(request_id));
        }
        if !local.nodes.is_alone() {
            self.watch_for_blocked(local, key.slot, out);
            if request.is_none() && self.routing.request_in_outbox().is_some() {
                let fetch = self.waiters.fetch_mut(key.slot);
                (fetch.rounds, fetch.was_blocked) = (1, true);
            }
        }
        Ok(())
    }

    /// Lets a client wait in no line. Its fetch runs again at `until` at the latest.
    pub(super) fn suspend<'a>(
        &mut self,
        local: &mut Local,
        fetch: Fetch,
        sources: &impl Sources<'a>,
        until: UnixMillis,
    ) -> WaiterKey {
        let (reservation, sources) = (local.store.grant(charge_for(&local.store, sources())), owned(sources));
        let key = self.waiters.insert(|_| Waiter {
            fetch,
            lines: Box::default(),
            sources,
            is_blocked: false,
            reservation,
        });
        set_timer(local, &fetch, key, until);
        key
    }

    /// Has a fetch run again after the next run of background work.
    pub(super) fn retry_soon<'a>(&mut self, local: &mut Local, fetch: Fetch, sources: impl Sources<'a>) {
        self.suspend(local, fetch, &sources, local.store.now + Millis(1));
    }

    /// Serves the clients that wait for a queue, until it runs out of jobs or of clients.
    #[inline]
    pub(crate) fn serve_waiters(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        let Some(queue) = local.store.queues.queue(queue_id) else { return };
        let (has_listeners, has_claims) = (queue.line.has_listeners(), queue.claimed() > 0);
        if queue.line.matches_pattern {
            update_indexes(&mut local.store, queue_id);
        }
        if has_claims {
            self.resume_askers(local, Some(queue_id), out);
        }
        if has_listeners && local.rt.is_joining {
            // A node that has just started or stalled delivers nothing until it knows what it has missed.
            self.held_by_start_barrier.insert(queue_id);
        } else if has_listeners {
            self.serve_blocked(local, queue_id, out);
        }
    }

    fn serve_blocked(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        while let Some(service) = self.next_service(local, queue_id, out) {
            let is_served = match service {
                Service::Deliver(key) => self.deliver_to_blocked(local, queue_id, key, out),
                Service::Wake(key) => self.wake(local, queue_id, key, out),
            };
            if !is_served {
                return;
            }
        }
    }

    fn next_service(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) -> Option<Service> {
        let queue = local.store.queues.queue(queue_id)?;
        if !queue.has_next() || queue.has_groups() {
            self.prepare_queue_head(local, queue_id, out);
        }
        let in_line = local.store.queues.queue_mut(queue_id)?.line.first(|key| self.waiters.is_live(key));
        let queue = local.store.queues.queue(queue_id)?;
        let by_pattern =
            queue.line.matches_pattern.then(|| local.store.queues.first_prefix_waiter(queue_id)).flatten();
        let is_first = |key: &WaiterKey| {
            by_pattern.is_none_or(|(ticket, _)| {
                self.waiters.in_slot(key.slot).is_some_and(|it| it.fetch.ticket <= ticket)
            })
        };
        let by_pattern = by_pattern.map(|(_, key)| key);
        if queue.has_unclaimed_job() {
            let is_paused =
                queue.traffic.as_ref().is_some_and(|traffic| local.store.now < traffic.wakes_none_until);
            // Nothing is pulled for clients that wait for a permit, so it may belong to a job of another node.
            let plans_again = !is_paused
                && queue.requester().is_some()
                && self.asking.could_resume()
                && (queue.lacks_jobs_for_chunk()
                    || self.routing.peers(local).have_earlier_job(&local.store, queue));
            return in_line
                .filter(|key| is_paused || is_first(key))
                .map(if plans_again { Service::Wake } else { Service::Deliver })
                .or(by_pattern.map(Service::Wake));
        }
        // The votes and permits of local jobs are requested for the clients in the line, where they keep their order.
        let lacks_jobs =
            || queue.line.len() + queue.claimed() > queue.candidate_count().saturating_add(queue.incoming());
        let in_line = in_line.filter(|_| !queue.suppliers().is_empty() && lacks_jobs());
        let key = in_line.filter(is_first).or(by_pattern)?;
        let peers = self.routing.peers(local);
        let facts = self.facts_of(local, queue_id, queue, peers);
        let has_chance = if Some(key) == in_line { facts.remote > 0 } else { true }
            && rules::unclaimed(facts) > 0
            || queue.next_to_vote_on(1, 0).is_some() && Some(key) != in_line
            || peers.may_pull_from_late(queue, local.store.now);
        // A late node that owes many answers gets no pull, and those answers need not mention this queue.
        if !has_chance && peers.may_pull_from_late_soon(queue) {
            let at = local.store.now + LAG_TIMEOUT;
            self.review_queue_by(&mut local.store, queue_id, at);
        }
        has_chance.then_some(Service::Wake(key))
    }

    /// Returns how many jobs the client that has waited longest in a queue's line takes in one call.
    pub(in crate::engine::delivery) fn jobs_per_call_in_line(
        &self,
        store: &mut Store,
        queue_id: QueueId,
    ) -> Option<u32> {
        let key = store.queues.queue_mut(queue_id)?.line.first(|key| self.waiters.is_live(key))?;
        Some(self.chunk_of(store, key, queue_id).map_or(1, |chunk| chunk.size.get()))
    }

    /// Returns for how many clients in its line a queue requests permits. A refused try is not renewed for `NOHANG`, since
    /// it would stand after that client has left.
    pub(in crate::engine::delivery) fn clients_needing_permits(
        &self,
        store: &mut Store,
        queue_id: QueueId,
    ) -> u32 {
        let Some(queue) = store.queues.queue_mut(queue_id) else { return 0 };
        let first =
            queue.line.first(|key| self.waiters.is_live(key)).and_then(|key| self.waiters.in_slot(key.slot));
        let is_poll = first.is_some_and(|waiter| waiter.fetch.wait == Wait::Moment);
        if is_poll && queue.requester().is_some_and(Requester::awaits_invitation) {
            0
        } else {
            queue.line.len()
        }
    }

    /// Returns the CHUNK with which a client in a queue's line has named it.
    fn chunk_of(&self, store: &Store, key: WaiterKey, queue_id: QueueId) -> Option<Chunk> {
        let waiter = self.waiters.in_slot(key.slot).filter(|waiter| waiter.fetch.with.chunk)?;
        let mut sources = waiter.sources.iter().map(Source::as_ref);
        sources.find(|source| source.queue() == Some(store.queues.name(queue_id)))?.chunk()
    }

    /// Removes purged jobs from the front of a queue, and calls the votes on grouped jobs that the clients in its line need.
    fn prepare_queue_head(&mut self, local: &mut Local, queue_id: QueueId, out: &mut Effects) {
        if local.store.queues.queue(queue_id).is_some_and(Queue::is_purging) {
            local.store.skip_purged(queue_id);
        }
        if local
            .store
            .queues
            .queue(queue_id)
            .is_some_and(|queue| queue.has_groups() && !queue.line.is_empty())
        {
            self.call_votes(local, queue_id, 0, out);
        }
    }

    /// Replies to a client in a queue's line with jobs. Returns false if the store has set them aside instead, for example
    /// because their bodies are in an unreadable segment file.
    fn deliver_to_blocked(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        key: WaiterKey,
        out: &mut Effects,
    ) -> bool {
        let fetch = self.waiters.in_slot(key.slot).expect("the client waits").fetch;
        let (mark, terms) = (out.rows_mark(), Terms { lease: fetch.lease, prefix: None, permits: 1 });
        if let Some(chunk) = self.chunk_of(&local.store, key, queue_id) {
            self.deliver_chunk(local, queue_id, chunk, fetch.lease, None, out);
        } else {
            let mut wanted =
                if fetch.count == 1 { 1 } else { share_of_blocked(&local.store, queue_id).min(fetch.count) };
            while wanted > 0 && self.deliver_one(local, queue_id, wanted, terms, out) && !out.is_reply_full()
            {
                wanted -= 1;
            }
        }
        let rows = out.rows_since(mark);
        if !rows.is_empty() {
            self.unblock(local, key.slot);
            out.reply(fetch.client, Reply::Jobs { rows, with: fetch.with });
        }
        !rows.is_empty()
    }

    /// Runs the fetch of a blocked client again. Returns false if the queue should wake no further client for now.
    fn wake(&mut self, local: &mut Local, queue_id: QueueId, key: WaiterKey, out: &mut Effects) -> bool {
        let now = local.store.now;
        let traffic = local.store.queues.queue(queue_id).and_then(|queue| queue.traffic.as_ref());
        let mut not_before = traffic.map_or(now, |traffic| traffic.wakes_none_until.max(now));
        if not_before == now && (local.nodes.is_alone() || self.asking.may_resume()) {
            let client =
                self.resume(local, key.slot, Some(share_of_blocked(&local.store, queue_id)), out).client;
            let slot = local.rt.blocked.waits_for(client).and_then(WaitsFor::job_slot);
            let has_blocked =
                slot.and_then(|slot| self.waiters.in_slot(slot)).is_some_and(|waiter| waiter.is_blocked);
            update_indexes(&mut local.store, queue_id);
            if !has_blocked {
                return true;
            }
            // A parked queue wakes nobody, and a refused permit was the likely cause.
            if local.store.queues.queue(queue_id).is_none_or(Queue::is_parked) {
                return false;
            }
            not_before = now + WAKE_PAUSE;
            local.store.queues.open(queue_id, now).traffic_mut(now).wakes_none_until = not_before;
        }
        self.review_queue_by(&mut local.store, queue_id, not_before);
        false
    }

    /// Ends the wait of the client in `slot`, and runs its fetch again, for at most `share` jobs if that is given.
    pub(super) fn resume(
        &mut self,
        local: &mut Local,
        slot: u32,
        share: Option<u64>,
        out: &mut Effects,
    ) -> Fetch {
        let Waiter { mut fetch, lines, sources, .. } = self.unblock(local, slot);
        fetch.wanted = share.map_or(fetch.wanted, |share| share.min(fetch.count));
        let sources = match sources.is_empty() {
            true => lines
                .iter()
                .map(|queue_id| Source::Queue(local.store.queues.name(*queue_id).into()))
                .collect(),
            false => sources,
        };
        self.run_listed(local, fetch, &Vec::from_iter(sources.iter().map(Source::as_ref)), out);
        fetch
    }

    /// Removes the waiter in `slot` from all tables. The caller must reply or run its fetch again, unless the client has
    /// disconnected.
    fn unblock(&mut self, local: &mut Local, slot: u32) -> Waiter {
        let mut waiter = self.waiters.remove(slot);
        local.rt.blocked.remove(waiter.fetch.client);
        if !waiter.is_blocked || waiter.fetch.first_request.is_some() {
            waiter.fetch.is_answered = self.end_asking(local, slot);
        }
        let store = &mut local.store;
        store.release(std::mem::take(&mut waiter.reservation));
        waiter
            .prefixes()
            .for_each(|prefix| store.queues.remove_prefix_waiter(prefix, waiter.fetch.ticket, store.now));
        for queue_id in &waiter.lines {
            let queue = store.queues.queue_mut(*queue_id).expect("a queue with waiting clients stays");
            queue.line.leave(|key| self.waiters.is_live(key));
            note_change_of_line(store, *queue_id);
            store.queues.watch_idle(*queue_id, store.now);
        }
        waiter
    }

    /// Handles the timer of the waiter in `slot`.
    pub(crate) fn time_out_waiter(&mut self, local: &mut Local, slot: u32, out: &mut Effects) {
        self.note_missing_answers(local, slot);
        if self.waiters.in_slot(slot).is_some_and(|waiter| waiter.sources.is_empty()) {
            out.reply(self.unblock(local, slot).fetch.client, Reply::NoJob);
        } else {
            self.resume(local, slot, None, out);
        }
    }

    /// Removes the waiter in `slot`, whose client has disconnected.
    pub(crate) fn drop_waiter(&mut self, local: &mut Local, slot: u32) {
        self.unblock(local, slot);
    }

    /// Refuses all waiting clients because this node is leaving, so that they connect to another node.
    pub(in crate::engine::delivery) fn redirect_waiters(&mut self, local: &mut Local, out: &mut Effects) {
        for slot in 0..self.waiters.slots() {
            if self.waiters.in_slot(slot).is_some() {
                out.reply(self.unblock(local, slot).fetch.client, Reply::Refused(Refusal::Leaving));
            }
        }
    }
}

fn owned<'a>(sources: &impl Sources<'a>) -> OwnedSources {
    sources().map(Source::to_owned).collect()
}

fn set_timer(local: &mut Local, fetch: &Fetch, key: WaiterKey, at: UnixMillis) {
    local.rt.blocked.insert_until(fetch.client, WaitsFor::Job(key.slot), at);
    local.store.agenda.work_by(at);
}

/// Has a queue reviewed whose jobs are held. Its requests for permits and its supply depend on the length of its line.
fn note_change_of_line(store: &mut Store, queue_id: QueueId) {
    if store.queues.queue(queue_id).is_some_and(|queue| !queue.is_empty() || !queue.suppliers().is_empty()) {
        store.agenda.mark_ready(queue_id);
    }
}

/// Updates a queue's entries in the indexes of patterns.
fn update_indexes(store: &mut Store, queue_id: QueueId) {
    if let Some(queue) = store.queues.queue_mut(queue_id).filter(|queue| queue.requester().is_some()) {
        let jobs = queue.obtainable_count();
        // `apply_limits` follows, and sets the timer.
        queue.requester_mut().into_iter().for_each(|requester| requester.review_rest(jobs, store.now));
    }
    store.queues.update_prefixes(queue_id, &store.jobs);
}

/// Returns how many jobs of a queue one of its blocked clients may take. The jobs of other nodes are divided equally among them.
/// A job that is added on this node wakes one client with one job, as in Disque 1.0-rc1.
fn share_of_blocked(store: &Store, queue_id: QueueId) -> u64 {
    let is_remote = |queue: &&Queue| {
        !queue.suppliers().is_empty()
            || queue.traffic.as_ref().is_some_and(|traffic| traffic.is_importing(store.now))
    };
    let Some(queue) = store.queues.queue(queue_id).filter(is_remote) else { return 1 };
    match store.queues.blocked(queue_id, queue, &store.jobs) {
        ..=1 => u64::MAX,
        clients => queue.obtainable_count().saturating_sub(queue.claimed()).div_ceil(clients).max(1).into(),
    }
}

/// Whether a source has a job whose permit another node may grant at once.
fn lacks_only_permit(local: &Local, source: Source<&[u8]>) -> bool {
    match source.prefix() {
        Some(prefix) => local.store.queues.with_jobs(prefix).any(|queue_id| awaits_permit(local, queue_id)),
        None => local.store.queues.find(source.text()).is_some_and(|queue_id| awaits_permit(local, queue_id)),
    }
}
