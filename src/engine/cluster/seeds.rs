//! Discovery through `cluster-seeds`: addresses that this node contacts to join a cluster without CLUSTER MEET, and
//! to find its members again when all their addresses have changed.
//!
//! A seed is retried with exponential backoff until the node there is a member and answers. A seed that turns out
//! to be this node, or a forgotten node, is skipped. While a member is missing, this node's own address from its
//! previous run is tried too, since nodes that restart together may swap addresses.
//!
//! A new node counts the seeds that it has not met as members that are down, so that its jobs get the replicas of the cluster
//! that it is to join.

use rand::Rng as _;
use std::net::{IpAddr, SocketAddr};

use super::handshake::Origin;
use super::node_table::Address;
use super::{Cluster, StepContext};
use crate::bus::NodeLine;
use crate::engine::api::input::UnresolvedSeeds;
use crate::types::{ExpBackoff, Millis, NodeId, UnixMillis};

/// The maximum number of seeds, which equals the maximum size of a cluster.
const MAX_SEEDS: usize = 64;
/// The backoff between attempts: its initial and its maximum delay.
const RETRY: ExpBackoff = ExpBackoff::new(Millis(1000), Millis(30_000));

#[derive(Clone, Copy, Debug)]
struct Seed {
    address: Address,
    /// The node that answered at this address.
    met: Option<NodeId>,
    /// Whether the latest connection to this address was refused.
    refuses: bool,
    /// Whether another process with this node's ID was the last to answer there.
    has_duplicate_id: bool,
}

impl Seed {
    fn new(address: Address) -> Seed {
        Seed { address, met: None, refuses: false, has_duplicate_id: false }
    }
}

/// The seed addresses and the schedule for trying them.
#[derive(Debug)]
pub(super) struct Seeds {
    list: Vec<Seed>,
    /// This node's own address in its previous run.
    former: Option<Seed>,
    next_try: UnixMillis,
    /// The number of attempts since the backoff was last reset.
    tries: u32,
    /// The host names that have not been resolved yet.
    unresolved: UnresolvedSeeds,
    /// Whether this node started without members, and no member has been removed since.
    is_new: bool,
    /// How many seeds a new node has yet to meet.
    unmet: u16,
}

impl Seeds {
    pub(super) fn none() -> Seeds {
        Seeds {
            list: Vec::new(),
            former: None,
            next_try: UnixMillis::NEVER,
            tries: 0,
            unresolved: UnresolvedSeeds::default(),
            is_new: false,
            unmet: 0,
        }
    }

    /// Starts without seeds, except for this node's previous address from `nodes.conf`.
    pub(super) fn of_last_run(myself: &NodeLine, is_new: bool, now: UnixMillis) -> Seeds {
        let address = myself.ip.and_then(|ip| Address::new(ip, myself.port, myself.bus_port));
        let former = address.map(Seed::new);
        // Delay the first attempt: usually no address has changed, and all members are found before then.
        let next_try = if former.is_some() { now + RETRY.delay(0_u8) } else { UnixMillis::NEVER };
        Seeds { former, next_try, is_new, ..Seeds::none() }
    }

    /// Stops counting unmet seeds as members. Call this when a member is removed, since the seeds then no longer
    /// give the size of the cluster.
    pub(super) fn stop_counting(&mut self) {
        (self.is_new, self.unmet) = (false, 0);
    }

    /// Recomputes `unmet`. Each unresolved host name counts as one seed.
    fn count_unmet(&mut self) {
        // A host name may resolve to both an IPv4 and an IPv6 address, while its node listens on only one. Once
        // seeds of just one family have answered, the other family is not counted.
        let answered = || self.list.iter().filter(|seed| seed.met.is_some() || seed.has_duplicate_id);
        let has_answered = |is_ipv4| answered().any(|seed| seed.address.ip.is_ipv4() == is_ipv4);
        let counts = |is_ipv4: bool| has_answered(is_ipv4) || !has_answered(!is_ipv4);
        let unmet =
            self.list.iter().filter(|seed| seed.met.is_none() && counts(seed.address.ip.is_ipv4())).count();
        self.unmet = if self.is_new { self.unresolved.count.saturating_add(unmet as u16) } else { 0 };
    }

    /// Returns this node's address in its previous run.
    pub(super) fn former(&self) -> Option<Address> {
        self.former.map(|seed| seed.address)
    }

    pub(super) fn has_ip(&self, ip: IpAddr) -> bool {
        self.list.iter().any(|seed| seed.address.ip == ip)
    }

    /// Returns when the seeds are next tried.
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        Some(self.next_try).filter(|at| !at.is_never())
    }

    /// Resets the backoff and schedules an attempt, because a lost node may be found again at a seed's address.
    pub(super) fn retry_soon(&mut self, now: UnixMillis) {
        if !self.list.is_empty() || self.former.is_some() {
            self.tries = 0;
            self.next_try = self.next_try.min(now + RETRY.delay(0_u8));
        }
    }

    /// Records that node `id` answered at `address`.
    pub(super) fn met(&mut self, address: Address, id: NodeId) {
        for seed in self.list.iter_mut().chain(&mut self.former).filter(|seed| seed.address == address) {
            (seed.met, seed.has_duplicate_id) = (Some(id), false);
        }
        self.count_unmet();
    }

    /// Records that another process with this node's ID answered at `address`.
    pub(super) fn note_duplicate_id(&mut self, address: Address) {
        self.list
            .iter_mut()
            .filter(|seed| seed.address == address)
            .for_each(|seed| seed.has_duplicate_id = true);
        self.count_unmet();
    }

    /// Records that a connection to `address` was refused.
    pub(super) fn note_refusal(&mut self, address: Address) {
        self.list.iter_mut().filter(|seed| seed.address == address).for_each(|seed| seed.refuses = true);
    }

    /// Records that a connection to `address` was accepted, or failed in a way that does not show whether a node is there.
    pub(super) fn clear_refusal(&mut self, address: Address) {
        self.list.iter_mut().filter(|seed| seed.address == address).for_each(|seed| seed.refuses = false);
    }
}

impl Cluster {
    /// Replaces the seed addresses, and schedules an immediate attempt.
    pub(in crate::engine) fn meet_seeds(&mut self, seeds: Vec<SocketAddr>, step: &StepContext<'_>) {
        let mut list: Vec<Seed> = Vec::new();
        for seed in seeds {
            let Some(address) = Address::new(seed.ip(), seed.port(), None) else {
                tracing::warn!(%seed, "no node can be at this address of cluster-seeds");
                continue;
            };
            let before = self.seeds.list.iter().find(|old| old.address == address);
            let member = self.table.members().iter().find(|node| self.table[*node].address == Some(address));
            // Keep what is known of the address: the node that answered there earlier, or else the member that has it.
            let met = before.and_then(|old| old.met).or(member.map(|node| self.table.id(node)));
            if list.len() < MAX_SEEDS && !list.iter().any(|other| other.address == address) {
                list.push(Seed { met, ..before.copied().unwrap_or(Seed::new(address)) });
            }
        }
        (self.seeds.list, self.seeds.next_try, self.seeds.tries) = (list, step.now, 0);
        self.seeds.count_unmet();
    }

    pub(in crate::engine) fn set_unresolved_seeds(&mut self, unresolved: UnresolvedSeeds) {
        self.seeds.unresolved = unresolved;
        self.seeds.count_unmet();
    }

    pub(in crate::engine) fn has_seeds(&self) -> bool {
        !self.seeds.list.is_empty() || self.seeds.unresolved.count > 0
    }

    /// How many seeds this node has yet to meet, if it is new.
    #[inline]
    pub(in crate::engine) fn unmet_seeds(&self) -> u16 {
        self.seeds.unmet
    }

    /// Returns the client address of a seed at which another process with this node's ID runs, while this node is new.
    pub(in crate::engine) fn seed_with_duplicate_id(&self) -> Option<SocketAddr> {
        let is_duplicate = |seed: &&Seed| seed.has_duplicate_id && seed.met.is_none() && !seed.refuses;
        self.seeds
            .list
            .iter()
            .find(is_duplicate)
            .filter(|_| self.seeds.is_new)
            .map(|seed| seed.address.client())
    }

    /// Whether no other seed is running, after they have had `timeout` to start: each address is this node's own, or refuses
    /// connections. A seed that is silent or rejects this node may be running, and so may all seeds if no name resolves.
    pub(in crate::engine) fn are_seeds_down(&self, timeout: Millis, now: UnixMillis) -> bool {
        now.since(self.started_at) >= timeout && !self.seeds.list.is_empty() && !self.may_seed_be_running()
    }

    /// Whether a name is still being resolved, or the address of another seed does not refuse connections.
    pub(in crate::engine) fn may_seed_be_running(&self) -> bool {
        self.seeds.unresolved.is_pending
            || self.seeds.list.iter().any(|seed| !seed.refuses && seed.met != Some(self.table.me()))
    }

    /// Whether this node is new and has seeds that it has not tried yet, or is still resolving.
    pub(in crate::engine) fn has_untried_seeds(&self) -> bool {
        self.seeds.unmet > 0
            && (self.seeds.unresolved.is_pending
                || (self.seeds.tries == 0 && self.seeds.next_deadline().is_some()))
    }

    /// Whether some seed leads to no member.
    pub(in crate::engine) fn has_unsettled_seeds(&self, now: UnixMillis) -> bool {
        self.seeds.next_deadline().is_some() && self.seeds.list.iter().any(|seed| !self.is_settled(seed, now))
    }

    /// Begins a handshake with every unsettled seed, if an attempt is due.
    pub(super) fn try_seeds(&mut self, step: &mut StepContext<'_>) {
        if self.seeds.next_try > step.now {
            return;
        }
        let needs_handshake = |seed: &&Seed| !self.is_settled(seed, step.now);
        let unsettled: Vec<Address> =
            self.seeds.list.iter().filter(needs_handshake).map(|seed| seed.address).collect();
        let misses_members = self.misses_members();
        let former =
            self.seeds.former.iter().filter(|seed| misses_members && self.ip != Some(seed.address.ip));
        let former: Vec<Address> = former.filter(needs_handshake).map(|seed| seed.address).collect();
        if unsettled.is_empty() && former.is_empty() {
            self.seeds.next_try = UnixMillis::NEVER;
            return;
        }
        // A handshake that is refused now is retried in the next attempt. Two cases only search for existing
        // members: a full table cannot take a new node, and a node with possibly outdated jobs must not send MEET
        // to a new node, which would accept it as a member.
        let origin = if self.table.is_full() || self.holds_back_shared_jobs() {
            Origin::Search
        } else if self.seeds.is_new {
            Origin::Seed
        } else {
            Origin::Rejoin
        };
        for address in unsettled {
            let _ = self.begin_handshake(address, origin, step);
        }
        for address in former {
            let _ = self.begin_handshake(address, Origin::Search, step);
        }
        let seeds = &mut self.seeds;
        let delay = RETRY.jittered(seeds.tries, step.rng.next_u64());
        seeds.tries = seeds.tries.saturating_add(1);
        seeds.next_try = step.now + delay;
    }

    /// Whether a seed needs no handshake: it is this node or a forgotten one, its node already answers, or a
    /// member's link already dials its address.
    fn is_settled(&self, seed: &Seed, now: UnixMillis) -> bool {
        let table = &self.table;
        let answers = |id| table.find_member(&id).is_some_and(|node| table[node].answers());
        match seed.met {
            Some(id) if id == table.me() => true,
            Some(id) if answers(id) || self.forgotten.contains(&id, now) => true,
            _ => table.members().iter().any(|node| table[node].address == Some(seed.address)),
        }
    }
}
