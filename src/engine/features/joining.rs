//! The start barrier: a node that has just joined, restarted or stalled serves no client until it has caught up.
//!
//! It must learn the cluster's members, users and policies, and which of its jobs have ended. Otherwise it would admit
//! deleted users, deliver jobs that are cancelled, purged or paused, and choose too few replicas. The driver holds back
//! the clients. The engine holds back new jobs and schedules, and after a restart or a stall also the timers of jobs
//! and other nodes' requests for jobs.
//!
//! The node catches up with each peer in two steps:
//!
//! 1. It probes the peer. The reply proves that the peer accepts it as a member, and says how many nodes the peer can
//!    reach.
//! 2. It asks for the policies and probes again. That reply arrives after the policies and the job ends
//!    (`catch_up.rs`).
//!
//! It waits for every peer, except those that refuse its connection or are silent for [`PEER_TIMEOUT`].
//!
//! A *stall* is a time in which this process did not run.

use std::collections::VecDeque;

use super::qconf::gossip;
use crate::bus::Message;
use crate::engine::admission::owned::OwnedAdd;
use crate::engine::api::{ClientId, Effects, Refusal, Reply};
use crate::engine::local::Local;
use crate::engine::replication::adding::replica_wait;
use crate::engine::runtime::{Event, WaitsFor};
use crate::engine::store::Reservation;
use crate::types::{Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

const PEER_TIMEOUT: Millis = Millis(1000);
/// After a stall of this length, peers may have closed their links or taken jobs over.
///
/// `cluster-takeover-timeout` caps it, because a node that may have lost its jobs must pass the start barrier
/// before it delivers any.
const LONG_STALL: Millis = Millis(2000);
/// A node that restarts with this many jobs may take seconds to catch up, so others coordinate its limits meanwhile.
const MANY_JOBS: usize = 10_000;
/// The maximum number of deferred messages. Further ones are dropped, and their senders repeat them.
const MAX_DEFERRED: usize = 10_000;
/// Probes are repeated at this interval, because a peer ignores them until its own handshake is done.
const PROBE_INTERVAL: Millis = Millis(10);

/// The state of the start barrier, and the requests and messages that it holds back.
#[derive(Debug, Default)]
pub(crate) struct Joining {
    wait: Option<Wait>,
    held: VecDeque<Held>,
    reservation: Reservation,
    deferred: Vec<(NodeId, Message<'static>)>,
    /// A node without peers waits only for its first handshake, because its seeds may never answer.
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
    /// The deadline of the wait. An answer from a peer that is still sending extends it.
    until: UnixMillis,
    began: UnixMillis,
    /// When the peers that have not sent everything are asked again, in case a link has lost the request.
    repeat_at: UnixMillis,
    probe_at: UnixMillis,
    /// Whether this node was alone before, and so has yet to meet all members.
    is_new_member: bool,
    /// Whether this node has jobs from before its restart or stall.
    has_restored_jobs: bool,
    /// The peers that were asked for their policies, and those that have sent everything.
    asked: NodeSet,
    synced: NodeSet,
    /// The largest number of nodes that any peer can reach.
    reached_by_peers: u32,
}

impl Joining {
    /// Whether requests that add jobs must be held back.
    #[inline(always)]
    pub(crate) fn is_waiting(&self) -> bool {
        self.wait.is_some()
    }

    /// Whether jobs must stay as they are, since they may have ended while this node was down.
    #[inline]
    pub(crate) fn holds_jobs(&self) -> bool {
        self.wait.as_ref().is_some_and(|wait| wait.has_restored_jobs)
    }

    /// Defers a message in which a peer may ask for jobs.
    pub(crate) fn defer(&mut self, sender: NodeId, message: &Message<'_>) {
        if self.deferred.len() < MAX_DEFERRED {
            self.deferred.push((sender, message.to_static()));
        }
    }

    /// Takes the deferred messages, once the wait is over.
    pub(crate) fn take_deferred(&mut self) -> Vec<(NodeId, Message<'static>)> {
        if self.is_waiting() { Vec::new() } else { std::mem::take(&mut self.deferred) }
    }

    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.wait.as_ref().map(|wait| wait.probe_at.min(wait.until))
    }

    /// Raises the barrier at startup, if the node has members or untried seeds.
    pub(crate) fn node_started(&mut self, local: &mut Local) {
        if !local.nodes.is_alone() || local.nodes.has_untried_seeds() {
            self.begin(local, local.nodes.is_alone());
            // The queues that a node coordinates get no jobs from other nodes until its barrier opens.
            local.nodes.set_catching_up(self.holds_jobs() && local.store.jobs.len() >= MANY_JOBS);
        }
    }

    /// Raises the barrier if the process was stalled for long enough that its peers may have moved on.
    pub(crate) fn node_stalled(&mut self, local: &mut Local, time: Millis) {
        if time >= LONG_STALL.min(local.nodes.takeover_timeout(local.rt.settings.node_timeout))
            && !local.nodes.is_alone()
        {
            self.begin(local, self.wait.as_ref().is_some_and(|wait| wait.is_new_member));
            local.note_absence(time);
            local.store.emit(Event::WasSilent);
        }
    }

    /// Raises the barrier if this node, which was alone before the last change of its node table, is joining a cluster.
    pub(crate) fn was_alone(&mut self, local: &mut Local) {
        let may_join = local.nodes.known() > 1 || local.nodes.has_untried_seeds();
        if !local.nodes.is_alone() || (may_join && !self.has_waited) {
            self.begin(local, true);
        }
    }

    /// Raises the barrier, or restarts the wait if it is already raised.
    fn begin(&mut self, local: &mut Local, is_new_member: bool) {
        let (now, none) = (local.store.now, NodeSet::EMPTY);
        // Held requests keep their deadline.
        let earlier = self.wait.as_ref().filter(|_| !self.held.is_empty());
        let until = earlier.map_or(now + PEER_TIMEOUT, |wait| wait.until);
        self.wait = Some(Wait {
            until,
            began: now,
            repeat_at: now + PEER_TIMEOUT,
            probe_at: now,
            is_new_member,
            has_restored_jobs: !is_new_member && local.store.jobs.len() > 0,
            asked: none,
            synced: none,
            reached_by_peers: 0,
        });
        (self.has_waited, local.rt.is_joining) = (true, true);
        local.store.agenda.work_by(now);
    }

    /// Holds a request back. The time counts towards its timeout.
    #[cold]
    #[inline(never)]
    pub(crate) fn hold(&mut self, local: &mut Local, client: ClientId, request: OwnedAdd) {
        local.store.memory.extend(&mut self.reservation, request.bytes());
        local.rt.blocked.insert(client, WaitsFor::Nodes);
        self.held.push_back(Held {
            client,
            deadline: replica_wait::replication_deadline(&local.store, request.timeout()),
            request,
        });
    }

    /// Drops the reservation, because a flush has reset the memory accounting. The held requests stay, since their jobs
    /// do not exist yet.
    pub(super) fn jobs_were_flushed(&mut self) {
        self.reservation = Reservation::default();
    }

    /// Probes again, or ends the wait. Returns the requests that are to run now, in their order.
    pub(crate) fn continue_joining(
        &mut self,
        local: &mut Local,
        out: &mut Effects,
    ) -> Vec<(ClientId, OwnedAdd)> {
        let now = local.store.now;
        let Some(wait) = self.wait.as_mut().filter(|wait| wait.probe_at.min(wait.until) <= now) else {
            return Vec::new();
        };
        if wait.until > now && !wait.is_over(local) {
            wait.probe_at = now + PROBE_INTERVAL;
            wait.probe(local, out);
            self.held.retain(|held| {
                if held.deadline <= now {
                    local.rt.blocked.answer(held.client, Reply::Refused(Refusal::NotReplicated), out);
                }
                held.deadline > now
            });
            return Vec::new();
        }
        (self.wait, local.rt.is_joining) = (None, false);
        local.nodes.set_catching_up(false);
        local.rt.joined_at = (!local.nodes.is_alone()).then_some(now);
        local.store.release(std::mem::take(&mut self.reservation));
        let connected = self.held.drain(..).filter(|held| local.rt.blocked.remove(held.client).is_some());
        connected
            .map(|Held { client, mut request, deadline }| {
                // Pass on what is left of the request's timeout.
                if !deadline.is_never() {
                    request.job_mut().timeout = deadline.since(now).max(Millis(1));
                }
                (client, request)
            })
            .collect()
    }

    /// Handles a peer's reply to a probe.
    pub(crate) fn probe_answered(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        follows_policies: bool,
        reached: u32,
        out: &mut Effects,
    ) {
        let Some(wait) = &mut self.wait else { return };
        wait.reached_by_peers = wait.reached_by_peers.max(reached);
        if !wait.synced.contains(sender) {
            // The peer is still sending, so extend the wait, up to a node timeout in total.
            let latest = wait.began + local.rt.settings.node_timeout;
            wait.until = wait.until.max(latest.min(local.store.now + PEER_TIMEOUT));
        }
        if follows_policies && wait.asked.contains(sender) {
            wait.synced.insert(sender);
        } else if !wait.asked.contains(sender) {
            wait.asked.insert(sender);
            ask_for_everything(local, sender, out);
        }
        if wait.is_over(local) {
            wait.probe_at = local.store.now;
            local.store.agenda.work_by(local.store.now);
        }
    }
}

impl Wait {
    /// Whether every peer that may be up has sent everything, and a new member reaches as many nodes as its peers do.
    fn is_over(&self, local: &Local) -> bool {
        let maybe_up = local.nodes.barrier_peers();
        if maybe_up.is_empty() {
            return !local.nodes.is_meeting();
        }
        // RC1 cannot be probed.
        self.synced.contains_all(maybe_up.intersection(local.nodes.current_or_unknown_members()))
            && (!self.is_new_member || local.nodes.expected_targets().len() >= self.reached_by_peers)
    }

    /// Probes the peers that have not sent everything. A new member also pings one, to learn of the other members.
    fn probe(&mut self, local: &mut Local, out: &mut Effects) {
        let awaited = local.nodes.recipients().without(self.synced);
        local.nodes.send_if_supported(awaited, &Message::Probe { follows_policies: false }, out);
        if self.repeat_at <= local.store.now {
            self.repeat_at = local.store.now + PEER_TIMEOUT;
            awaited.intersection(self.asked).iter().for_each(|peer| ask_for_everything(local, peer, out));
        }
        if self.is_new_member && local.nodes.known() <= u64::from(self.reached_by_peers) {
            // Each PONG names a few members.
            let peer = self.asked.iter().next().map_or(NodeSet::EMPTY, NodeSet::only);
            local.nodes.send_all(peer, &Message::Ping { gossip: Vec::new() }, out);
        }
    }
}

/// Starts step 2 with a peer: asks for its policies, and sends the probe whose answer follows them.
fn ask_for_everything(local: &mut Local, peer: NodeIndex, out: &mut Effects) {
    gossip::ask_for_policies(local, peer, out);
    local.nodes.send_if_supported(NodeSet::only(peer), &Message::Probe { follows_policies: true }, out);
}
