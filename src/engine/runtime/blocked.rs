//! The registry of clients that wait for a reply, shared by all blocking commands.
//!
//! A client is registered from the step that defers its reply until it is answered or disconnects, so it gets
//! at most one reply.

use std::collections::BTreeSet;

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::handles::JobIndex;
use crate::engine::api::{ClientId, Effects, Reply};
use crate::types::UnixMillis;

/// What a client waits for. The variant determines which component replies, and holds that component's handle
/// for the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitsFor {
    /// GETJOB: a job, in this slot of the waiting workers.
    Job(u32),
    /// ADDJOB: the replicas of its job.
    Replicas(JobIndex),
    /// ADDJOBS: the replicas of the batch with this number.
    Batch(u64),
    /// DEDUP, SHOW KEY and CANCEL KEY: the search for a key.
    Key,
    /// WAITJOB: the end of jobs.
    Outcomes,
    /// The replies of other nodes. The scatter-gather round runs to its end even if the client disconnects.
    Nodes,
}

/// All blocked clients.
#[derive(Debug)]
pub(crate) struct Blocked {
    /// What each client waits for, and its deadline or `NEVER`.
    clients: HashMap<ClientId, (WaitsFor, UnixMillis), FixedState>,
    deadlines: BTreeSet<(UnixMillis, ClientId)>,
}

impl WaitsFor {
    /// Returns the slot of the waiter, if the client waits for a job.
    pub(crate) fn job_slot(self) -> Option<u32> {
        if let WaitsFor::Job(slot) = self { Some(slot) } else { None }
    }
}

impl Blocked {
    pub(crate) fn new(seed: u64) -> Blocked {
        Blocked { clients: HashMap::with_hasher(FixedState::with_seed(seed)), deadlines: BTreeSet::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.clients.len()
    }

    pub(crate) fn waits_for(&self, client: ClientId) -> Option<WaitsFor> {
        self.clients.get(&client).map(|(what, _)| *what)
    }

    /// Whether a client waits for the replicas or the key of a new job. Takes linear time.
    pub(crate) fn has_adds(&self) -> bool {
        let is_add =
            |what: &WaitsFor| matches!(what, WaitsFor::Replicas(_) | WaitsFor::Batch(_) | WaitsFor::Key);
        self.clients.values().any(|(what, _)| is_add(what))
    }

    /// Blocks a client without a deadline.
    #[inline(always)]
    pub(crate) fn insert(&mut self, client: ClientId, what: WaitsFor) {
        self.insert_until(client, what, UnixMillis::NEVER);
    }

    /// Blocks a client until `deadline`, when [`Blocked::pop_overdue`] returns it. The caller must announce
    /// the deadline with `Agenda::work_by`.
    #[inline(always)]
    pub(crate) fn insert_until(&mut self, client: ClientId, what: WaitsFor, deadline: UnixMillis) {
        if let Some((_, before)) = self.clients.insert(client, (what, deadline)) {
            self.deadlines.remove(&(before, client));
        }
        if !deadline.is_never() {
            self.deadlines.insert((deadline, client));
        }
    }

    pub(crate) fn remove(&mut self, client: ClientId) -> Option<WaitsFor> {
        let (what, deadline) = self.clients.remove(&client)?;
        if !deadline.is_never() {
            self.deadlines.remove(&(deadline, client));
        }
        Some(what)
    }

    /// Unblocks a client and replies to it, unless it has disconnected or was already answered.
    pub(crate) fn answer(&mut self, client: ClientId, reply: Reply, out: &mut Effects) {
        if self.remove(client).is_some() {
            out.reply(client, reply);
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Removes a client whose deadline has passed. The caller must reply to it, or block it again.
    pub(crate) fn pop_overdue(&mut self, now: UnixMillis) -> Option<(ClientId, WaitsFor)> {
        let (_, client) = *self.deadlines.first().filter(|(at, _)| *at <= now)?;
        Some((client, self.remove(client)?))
    }

    /// All blocked clients, in the order of their IDs.
    pub(crate) fn all(&self) -> Vec<(ClientId, WaitsFor)> {
        let mut all: Vec<_> = self.clients.iter().map(|(client, (what, _))| (*client, *what)).collect();
        all.sort_unstable_by_key(|(client, _)| *client);
        all
    }
}
