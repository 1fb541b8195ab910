//! A node that has just joined or restarted holds new jobs back until it knows the cluster's members and policies.
//!
//! Otherwise it would ignore pauses, limits and bindings, choose too few replicas, and look for keys at too few nodes.
//! Schedules and acknowledgements of unknown jobs wait too, and deletions of policies apply to values that are yet to come.
//!
//! It probes its peers. A reply proves that the peer takes it for a member, and says how many nodes the peer reaches. Then
//! it asks for the policies and probes again: that reply arrives behind them. A new member needs it from every peer, a
//! restarted one from any. It goes on with what it knows if it can connect to nobody, or after [`LONGEST_WAIT`].

use std::collections::VecDeque;

use super::qconf::gossip;
use crate::bus::{Extension, Features, Message};
use crate::engine::admission::owned::OwnedAdd;
use crate::engine::api::effect::Effects;
use crate::engine::api::input::ClientId;
use crate::engine::api::reply::{Refusal, Reply};
use crate::engine::replication::copy;
use crate::engine::runtime::blocked::WaitsFor;
use crate::engine::store::Store;
use crate::types::{JobId, Millis, NodeIndex, NodeSet, UnixMillis};

const LONGEST_WAIT: Millis = Millis(1000);
/// A peer ignores probes until its own handshake is done.
const PROBE_EVERY: Millis = Millis(10);
const NO_JOB: JobId = JobId::from_bytes([0; 24]);

/// The wait, if there is one, and the requests that it holds back.
#[derive(Debug, Default)]
pub(crate) struct Joining {
    wait: Option<Wait>,
    held: VecDeque<Held>,
    held_bytes: usize,
    /// A lone node waits for its first handshake only: its seeds may never answer.
    has_waited: bool,
}

#[derive(Debug)]
struct Held {
    client: ClientId,
    request: OwnedAdd,
    deadline: UnixMillis,
}

#[derive(Debug)]
struct Wait {
    until: UnixMillis,
    probe_at: UnixMillis,
    is_new_member: bool,
    /// The peers that were asked for their policies, and those whose policies have come.
    asked: NodeSet,
    synced: NodeSet,
    /// The most nodes that any peer reaches.
    reached_by_peers: u32,
}

impl Joining {
    /// Whether requests that add jobs must be held back.
    #[inline(always)]
    pub(crate) fn is_waiting(&self) -> bool {
        self.wait.is_some()
    }

    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.wait.as_ref().map(|wait| wait.probe_at.min(wait.until))
    }

    /// This node has started, and its node table may name members.
    pub(crate) fn node_started(&mut self, store: &mut Store) {
        if !store.nodes.is_alone() {
            self.begin(store, false);
        }
    }

    /// This node was alone before the last change of its node table.
    pub(crate) fn was_alone(&mut self, store: &mut Store) {
        if !store.nodes.is_alone() || (store.nodes.known() > 1 && !self.has_waited) {
            self.begin(store, true);
        }
    }

    fn begin(&mut self, store: &mut Store, is_new_member: bool) {
        let (now, none) = (store.rt.now, NodeSet::EMPTY);
        // Held requests keep their deadline.
        let earlier = self.wait.as_ref().filter(|_| !self.held.is_empty());
        let until = earlier.map_or(now + LONGEST_WAIT, |wait| wait.until);
        self.wait = Some(Wait {
            until,
            probe_at: now,
            is_new_member,
            asked: none,
            synced: none,
            reached_by_peers: 0,
        });
        (self.has_waited, store.rt.is_joining) = (true, true);
        store.rt.work_by(now);
    }

    /// Holds a request back. The time counts towards its timeout.
    #[cold]
    #[inline(never)]
    pub(crate) fn hold(&mut self, store: &mut Store, client: ClientId, request: OwnedAdd) {
        self.held_bytes += request.bytes();
        store.memory.waiters += request.bytes();
        store.rt.blocked.insert(client, WaitsFor::Nodes);
        self.held.push_back(Held {
            client,
            deadline: copy::replication_deadline(store, request.timeout()),
            request,
        });
    }

    /// The memory account was reset. Held requests are for jobs that do not exist yet, and stay.
    pub(super) fn jobs_were_flushed(&mut self) {
        self.held_bytes = 0;
    }

    /// Probes again, or ends the wait. Returns the requests that are to run now, in their order.
    pub(crate) fn continue_joining(
        &mut self,
        store: &mut Store,
        out: &mut Effects,
    ) -> Vec<(ClientId, OwnedAdd)> {
        let now = store.rt.now;
        let Some(wait) = self.wait.as_mut().filter(|wait| wait.probe_at.min(wait.until) <= now) else {
            return Vec::new();
        };
        if wait.until > now && !wait.is_over(store) {
            wait.probe_at = now + PROBE_EVERY;
            wait.probe(store, out);
            self.held.retain(|held| {
                if held.deadline <= now {
                    store.rt.blocked.answer(held.client, Reply::Refused(Refusal::NotReplicated), out);
                }
                held.deadline > now
            });
            return Vec::new();
        }
        (self.wait, store.rt.is_joining) = (None, false);
        store.memory.waiters -= std::mem::take(&mut self.held_bytes);
        let connected = self.held.drain(..).filter(|held| store.rt.blocked.remove(held.client).is_some());
        connected
            .map(|Held { client, mut request, deadline }| {
                if !deadline.is_never() {
                    request.job_mut().timeout = deadline.since(now).max(Millis(1));
                }
                (client, request)
            })
            .collect()
    }

    /// A peer has answered a probe.
    pub(crate) fn probe_answered(
        &mut self,
        store: &mut Store,
        sender: NodeIndex,
        (follows_policies, reached): (bool, u32),
        out: &mut Effects,
    ) {
        let Some(wait) = &mut self.wait else { return };
        wait.reached_by_peers = wait.reached_by_peers.max(reached);
        if follows_policies && wait.asked.contains(sender) {
            wait.synced.insert(sender);
        } else if !wait.asked.contains(sender) {
            wait.asked.insert(sender);
            gossip::ask_for_policies(store, sender, out);
            store.send_extension(
                NodeSet::only(sender),
                NO_JOB,
                &Extension::Probe { follows_policies: true },
                out,
            );
        }
        if wait.is_over(store) {
            wait.probe_at = store.rt.now;
            store.rt.work_by(store.rt.now);
        }
    }
}

impl Wait {
    fn is_over(&self, store: &Store) -> bool {
        if store.nodes.is_isolated() {
            return true;
        }
        // Older versions cannot be probed.
        let able = store.nodes.reachable().intersection(store.nodes.those_maybe_with(Features::EXTENSIONS));
        if !self.is_new_member {
            return able.is_empty() || !self.synced.is_empty();
        }
        !store.nodes.is_alone()
            && self.synced.contains_all(able)
            && store.nodes.reachable().len() >= self.reached_by_peers
    }

    fn probe(&self, store: &mut Store, out: &mut Effects) {
        let unasked = store.nodes.linked().without(self.asked);
        store.send_extension(unasked, NO_JOB, &Extension::Probe { follows_policies: false }, out);
        if self.is_new_member && store.nodes.known() <= u64::from(self.reached_by_peers) {
            // Each PONG names a few members.
            let peer = self.asked.iter().next().map_or(NodeSet::EMPTY, NodeSet::only);
            store.nodes.send_all(peer, &Message::Ping { gossip: Vec::new() }, out);
        }
    }
}

/// A node that has just joined or restarted probes this one.
pub(crate) fn answer_probe(store: &mut Store, sender: NodeIndex, follows_policies: bool, out: &mut Effects) {
    let reply = Extension::ProbeReply { follows_policies, reached: store.nodes.reachable().len() };
    store.send_extension(NodeSet::only(sender), NO_JOB, &reply, out);
}
