//! One keepalive per pair of nodes in place of a timer per waiting job (docs/internals/protocol/jobs.md, "Waiting jobs").
//!
//! Every message here is a keepalive, followed by releases and claims. When a primary falls silent, or its keepalive shows
//! that a release was missed, a pass over the job table restarts the timers of its replicas. From there on `arbitration.rs`
//! applies.

use rand::Rng as _;

use super::{Replicator, arbitration};
use crate::bus::internal::{Keepalive, Message};
use crate::bus::{Counts, Features};
use crate::engine::api::effect::{Effects, Outgoing};
use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::claims::{Announcements, BATCHING};
use crate::engine::store::job::SHORTEST_PATIENCE;
use crate::engine::store::job_scan::JobScan;
use crate::engine::store::phase::Phase;
use crate::types::{JobId, Millis, NodeIndex, NodeSet, UnixMillis};

/// The longest silence that a replica accepts before it runs its timer again.
const LONGEST_TIMEOUT: Millis = Millis(60_000);
/// Keepalives at a shorter interval than this replace the random pings.
const PING_INTERVAL: Millis = Millis(1000);

/// What this node and another one rely on each other for.
#[derive(Clone, Copy, Debug, Default)]
struct Peer {
    /// The number of releases sent to it, counted from a random start.
    sent_version: Option<u32>,
    /// The same of the releases received from it.
    received_version: Option<u32>,
    /// The shortest patience among the jobs whose primary it is.
    own_timeout: Millis,
    /// The same of its jobs whose primary this node is, while it keeps asking.
    its_timeout: Option<Millis>,
    heard_at: UnixMillis,
    /// When it last confirmed its claims.
    confirmed_at: UnixMillis,
    /// Whether that is recent enough for replicas to be dormant.
    is_live: bool,
    /// Since when the timers run that the next pass restarts.
    unattended_since: UnixMillis,
    send_at: UnixMillis,
}

impl Peer {
    /// The silence after which one of the two nodes acts. `None` if neither relies on the other.
    fn timeout(&self, is_relied_on: bool) -> Option<Millis> {
        is_relied_on.then_some(self.own_timeout).into_iter().chain(self.its_timeout).min()
    }

    fn silent_at(&self, is_relied_on: bool) -> Option<UnixMillis> {
        (is_relied_on && self.is_live).then(|| self.confirmed_at + self.own_timeout)
    }

    fn stops_asking_at(&self) -> Option<UnixMillis> {
        self.its_timeout.map(|timeout| self.heard_at + timeout)
    }
}

/// The time between two keepalives. The rest of the timeout allows for delays.
fn interval(timeout: Millis) -> Millis {
    Millis(timeout.0 / 4 * 3)
}

/// The primaries whose replicas a pass attends to.
#[derive(Clone, Copy, Debug, Default)]
struct Suspects {
    /// Their claims stand, and count again with their next keepalive.
    silent: NodeSet,
    /// Their claims are void.
    revoked: NodeSet,
}

impl Suspects {
    fn all(self) -> NodeSet {
        self.silent.union(self.revoked)
    }
}

/// The keepalives of all pairs that this node is part of.
#[derive(Debug, Default)]
pub(crate) struct Keepalives {
    /// By row; empty until the first claim.
    peers: Vec<Peer>,
    /// The rows that are in use.
    known: NodeSet,
    scan: JobScan,
    running: Suspects,
    next: Suspects,
}

impl Keepalives {
    fn peer(&mut self, node: NodeIndex) -> &mut Peer {
        self.peers.resize(NodeSet::CAPACITY as usize, Peer::default());
        self.known.insert(node);
        &mut self.peers[usize::from(node.0)]
    }

    pub(super) fn next_deadline(&self, store: &Store) -> Option<UnixMillis> {
        let of_peers = self.known.iter().flat_map(|node| {
            let (peer, is_relied_on) = (&self.peers[usize::from(node.0)], store.claims.relies_on(node));
            let send_at = peer.timeout(is_relied_on).map(|_| peer.send_at);
            [send_at, peer.silent_at(is_relied_on), peer.stops_asking_at()]
        });
        let pass = (self.scan.is_running() || !self.next.all().is_empty()).then_some(store.rt.now);
        of_peers.chain([pass, store.claims.next_deadline()]).flatten().min()
    }

    fn announce_work(&self, store: &mut Store) {
        store.rt.work_by(self.next_deadline(store).unwrap_or(UnixMillis::NEVER));
    }

    /// The row may be given to another node.
    pub(super) fn forget_node(&mut self, store: &mut Store, node: NodeIndex) {
        if self.known.contains(node) {
            self.revoke_claims(store, node);
            let peer = self.peer(node);
            *peer = Peer { unattended_since: peer.unattended_since, ..Peer::default() };
            self.known.remove(node);
            self.announce_work(store);
        }
    }

    fn revoke_claims(&mut self, store: &Store, node: NodeIndex) {
        if store.claims.relies_on(node) {
            self.begin_suspecting(node);
            self.next.revoked.insert(node);
        }
    }

    fn fall_silent(&mut self, store: &Store, node: NodeIndex) {
        if std::mem::take(&mut self.peer(node).is_live) && store.claims.relies_on(node) {
            self.begin_suspecting(node);
            self.next.silent.insert(node);
        }
    }

    fn begin_suspecting(&mut self, node: NodeIndex) {
        // Timers that a pass has yet to restart keep their earlier start.
        if !self.running.revoked.union(self.next.revoked).contains(node) {
            let peer = self.peer(node);
            peer.unattended_since = peer.confirmed_at;
        }
    }

    /// Notices silence, sends what is due, and goes on with the pass.
    pub(super) fn work(&mut self, store: &mut Store, out: &mut Effects) {
        let (now, batch) = (store.rt.now, store.take_announcements());
        let claimed = batch.claims.iter().fold(NodeSet::EMPTY, |all, (_, holders, _)| all.union(*holders));
        let (able, mut frequent) = (store.nodes.those_with(Features::CLAIMS), NodeSet::EMPTY);
        for node in self.known.union(claimed.intersection(able)).iter() {
            let is_relied_on = store.claims.relies_on(node);
            if self.peer(node).silent_at(is_relied_on).is_some_and(|at| at <= now) {
                self.fall_silent(store, node);
            }
            let peer = self.peer(node);
            let mut is_due = peer.timeout(is_relied_on).is_some() && peer.send_at <= now;
            if peer.stops_asking_at().is_some_and(|at| at <= now) {
                // It may still hear this node, and must learn at once that its own messages do not arrive.
                (peer.its_timeout, is_due) = (None, true);
            }
            let is_frequent = |timeout| interval(timeout) < PING_INTERVAL && now < peer.heard_at + timeout;
            if peer.timeout(is_relied_on).is_some_and(is_frequent) {
                frequent.insert(node);
            }
            peer.send(store, node, &batch, (is_due, able.contains(node)), out);
        }
        store.nodes.spare_random_pings(frequent);
        self.continue_pass(store);
    }

    fn continue_pass(&mut self, store: &mut Store) {
        if !self.scan.is_running() {
            self.running = std::mem::take(&mut self.next);
            self.scan = JobScan::START;
        }
        let Suspects { silent, revoked } = self.running;
        let is_silent = |node: &NodeIndex| !self.peers[usize::from(node.0)].is_live;
        let suspects =
            silent.iter().filter(is_silent).fold(revoked, |all, node| all.union(NodeSet::only(node)));
        let mut found = Vec::new();
        if suspects.is_empty() {
            self.scan = JobScan::default();
        } else {
            self.scan.visit(&store.jobs, store.scan_slots.take(), |index, _| {
                let primary = store.claims.primary(index).filter(|node| suspects.contains(*node));
                found.extend(primary.map(|node| (index, node)));
                true
            });
        }
        for (index, node) in found {
            if revoked.contains(node) {
                store.claims.revoke(index);
            }
            store.restart_timer(index, self.peers[usize::from(node.0)].unattended_since);
        }
        if !self.scan.is_running() {
            self.running = Suspects::default();
        }
    }
}

impl Peer {
    /// Sends a keepalive with the node's part of the batch. Releases count even if they cannot be sent.
    fn send(
        &mut self,
        store: &mut Store,
        node: NodeIndex,
        batch: &Announcements,
        (is_due, is_able): (bool, bool),
        out: &mut Effects,
    ) {
        let releases = batch.releases.iter().filter(|(_, holders)| holders.contains(node));
        let releases: Vec<_> = releases.map(|(job, _)| *job).collect();
        let claims = batch.claims.iter().filter(|(_, holders, _)| holders.contains(node));
        let claims: Vec<_> = claims.map(|&(job, _, is_queued)| (job, is_queued)).collect();
        if releases.is_empty() && claims.is_empty() && !is_due {
            return;
        }
        let version = *self.sent_version.get_or_insert_with(|| store.rt.rng.next_u32());
        self.sent_version = Some(version.wrapping_add(releases.len() as u32));
        let is_relied_on = store.claims.relies_on(node);
        self.send_at = store.rt.now + interval(self.timeout(is_relied_on).unwrap_or_default());
        if is_able {
            let timeout = is_relied_on.then_some(self.own_timeout);
            let keepalive = Keepalive { version, timeout, confirms: self.its_timeout.is_some() };
            store.nodes.send(
                node,
                Outgoing::Other(Box::new(Message::Keepalive { keepalive, releases, claims })),
                out,
            );
        }
    }
}

impl Replicator {
    /// Whether the job is a replica that needs no timer now.
    pub(crate) fn has_live_primary(&self, store: &Store, index: JobIndex) -> bool {
        let is_live = |node: NodeIndex| self.keepalives.peers[usize::from(node.0)].is_live;
        store.jobs[index].phase == Phase::Standby && store.claims.primary(index).is_some_and(is_live)
    }

    /// KEEPALIVE.
    pub(crate) fn keepalive_message(&mut self, store: &mut Store, sender: NodeIndex, keepalive: Keepalive) {
        let (now, all) = (store.rt.now, &mut self.keepalives);
        if all.peer(sender).received_version.replace(keepalive.version) != Some(keepalive.version) {
            all.revoke_claims(store, sender);
        }
        let peer = all.peer(sender);
        let timeout = keepalive.timeout.map(|timeout| timeout.max(SHORTEST_PATIENCE));
        if timeout.is_some_and(|new| peer.its_timeout.is_none_or(|old| new < old)) {
            peer.send_at = now;
        }
        (peer.its_timeout, peer.heard_at) = (timeout, now);
        if keepalive.confirms {
            (peer.is_live, peer.confirmed_at) = (true, now);
        } else {
            // The sender has not heard this node for a timeout, although its own keepalives arrived.
            peer.confirmed_at = peer.confirmed_at.min(now - peer.own_timeout);
            all.fall_silent(store, sender);
        }
        all.announce_work(store);
    }

    /// CLAIM: the sender has the job queued or suspended, and sees to it until it sends UNCLAIM.
    pub(crate) fn claim_message(
        &mut self,
        store: &mut Store,
        sender: NodeIndex,
        id: JobId,
        is_queued: bool,
        out: &mut Effects,
    ) {
        if is_queued {
            arbitration::queued_message(store, sender, id, Counts::NONE, None, out);
        }
        let Some(index) = store.jobs.find(&id) else { return };
        let job = &store.jobs[index];
        if job.phase != Phase::Standby || job.is_at_most_once() {
            return;
        }
        let (peer, timeout) = (self.keepalives.peer(sender), job.patience().min(LONGEST_TIMEOUT));
        if !store.claims.relies_on(sender) || timeout < peer.own_timeout {
            (peer.own_timeout, peer.send_at) = (timeout, store.rt.now);
            store.rt.work_by(store.rt.now);
        }
        store.claims.accept(index, sender);
        // A replica that was dormant under another primary must not stay so unless this one is live.
        if !peer.is_live {
            store.restart_timer(index, store.rt.now);
        }
    }

    /// UNCLAIM: the sender does not see to the job any more.
    pub(crate) fn unclaim_message(&mut self, store: &mut Store, sender: NodeIndex, id: JobId) {
        let version = &mut self.keepalives.peer(sender).received_version;
        *version = version.map(|version| version.wrapping_add(1));
        if let Some(index) = store.jobs.find(&id).filter(|index| store.claims.primary(*index) == Some(sender))
        {
            store.claims.revoke(index);
            store.restart_timer(index, store.rt.now - BATCHING);
        }
    }
}
