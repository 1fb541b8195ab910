//! Drops a purge from the policies once it can affect no job at any member.
//!
//! Each QPURGE is stored in the policy map (`purge.rs`), so an application that purges often would fill the map. But a
//! purge that is dropped too early lets a member bring the purged jobs back. So all members must have *applied* it,
//! which means at each of them:
//!
//! - The background passes that remove the purged jobs and outcomes have ended.
//! - The removals are on disk.
//! - No topic job from before the purge can still fan out into a purged queue.
//!
//! Any node finds that out in a round, in which a purge is named by the digest of its row:
//!
//! 1. The node sends ASKPURGED, with the purges that it has applied.
//! 2. Each member answers PURGED, with those of them that it has applied too.
//! 3. The node deletes the purges that all members have named.
//!
//! While there are at most [`FEW`] purges, each stays for an hour, in case a node is restored or joins again with old
//! jobs. If there are more, they are dropped as soon as possible. Beyond `Store::max_stored_purges`, QPURGE is answered
//! no faster than they are dropped. While a member is unreachable or runs RC1, all stay.

use std::collections::BTreeSet;

use super::purge::Purges;
use crate::bus::Message;
use crate::engine::api::{ClientId, Effects, Hold, Reply};
use crate::engine::features::qconf::publish;
use crate::engine::local::Local;
use crate::engine::store::Store;
use crate::engine::store::policy::map::StoredPurge;
use crate::types::{ExpBackoff, Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// How long a purge stays if there are no more than [`FEW`].
const RETENTION: Millis = Millis(3_600_000);
const FEW: usize = 16;
/// The time between two rounds while there are few purges.
const CALM_INTERVAL: Millis = Millis(600_000);
/// The time between two rounds while there are many. It grows with each round in a row that drops none.
const BUSY_INTERVAL: ExpBackoff = ExpBackoff::new(Millis(25), Millis(60_000));
/// After this many rounds in a row that drop no purge, QPURGE no longer waits. Otherwise an unreachable member would
/// block it.
const MAX_AWAITED_ROUNDS: u8 = 6;
/// How often the end of the passes is checked for.
const POLL_INTERVAL: Millis = Millis(10);
/// The time that the disk gets for the removals, after it was told to sync them.
const SYNC_TIME: Millis = Millis(100);
/// The most purges in one round.
const MAX_PER_ROUND: usize = 1024;

/// The state of applying purges, and of this node's round.
#[derive(Debug, Default)]
pub(crate) struct Retirement {
    /// The purges up to this serial number (`StoredPurge::serial`) have had their passes, and their removals are on
    /// disk.
    applied: u64,
    /// The next value of `applied`, and when the disk has synced it.
    syncing: Option<(u64, UnixMillis)>,
    /// When the end of the passes is checked for next.
    check_at: Option<UnixMillis>,
    next_round: Option<UnixMillis>,
    /// How many rounds have begun since one has dropped a purge.
    fruitless_rounds: u8,
    round: Option<Round>,
    /// The clients whose QPURGE is done, and waits for purges to be dropped.
    slowed: Vec<ClientId>,
}

#[derive(Debug)]
struct Round {
    /// The purges that all answers so far have named.
    digests: BTreeSet<u64>,
    /// The members that have answered, by ID because the index of a forgotten node is reused.
    answered: Vec<NodeId>,
}

impl Retirement {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.check_at.into_iter().chain(self.next_round).min()
    }

    /// Plans the work for purges that this node has just learned of or loaded.
    pub(crate) fn purges_were_stored(&mut self, store: &mut Store) {
        let check_at = *self.check_at.get_or_insert(store.now);
        let round_at = store.now + self.interval(store);
        let round_at = *self.next_round.insert(self.next_round.map_or(round_at, |at| at.min(round_at)));
        store.agenda.work_by(check_at.min(round_at));
    }

    /// Answers a QPURGE that is done, or holds the reply if purges arrive faster than they are dropped.
    pub(crate) fn answer(&mut self, local: &mut Local, client: ClientId, out: &mut Effects) {
        if self.is_behind(&local.store) {
            self.slowed.push(client);
        } else {
            local.rt.blocked.answer(client, Reply::Ok, out);
        }
    }

    /// Whether too many purges are stored, while the rounds can still be expected to drop some.
    fn is_behind(&self, store: &Store) -> bool {
        self.fruitless_rounds < MAX_AWAITED_ROUNDS
            && self.next_round.is_some()
            && store.queues.policies.purges().len() > store.max_stored_purges()
    }

    fn interval(&self, store: &Store) -> Millis {
        let has_many = store.queues.policies.purges().len() > FEW;
        if has_many { BUSY_INTERVAL.delay(self.fruitless_rounds) } else { CALM_INTERVAL }
    }

    /// Checks whether the passes have ended, and begins a round, if either is due.
    pub(crate) fn continue_retiring(&mut self, local: &mut Local, purges: &mut Purges, out: &mut Effects) {
        let now = local.store.now;
        if self.check_at.is_some_and(|at| at <= now || self.syncing.is_none()) {
            self.check_at = self.check_passes(&mut local.store, purges);
        }
        if self.next_round.is_some_and(|at| at <= now) {
            self.begin_round(local, purges, out);
            let has_purges = local.store.queues.policies.purges().len() > 0;
            self.next_round = has_purges.then(|| now + self.interval(&local.store));
            self.release_clients(local, out);
        }
    }

    /// Advances `applied` as far as the passes and the disk allow. Returns when to check again.
    fn check_passes(&mut self, store: &mut Store, purges: &Purges) -> Option<UnixMillis> {
        if store.disk.fails {
            self.syncing = None;
            return Some(store.now + Millis(1000));
        }
        if let Some((serial, _)) = self.syncing.take() {
            self.applied = serial;
        }
        let serial = store.queues.policies.last_purge_serial();
        if serial == self.applied {
            return None;
        }
        if purges.has_work() || store.is_applying_policies() {
            return Some(store.now + POLL_INTERVAL);
        }
        store.log_purged_at_start();
        let mut synced_at = store.now;
        if store.journal.has_file() {
            store.journal.hold_replies(Hold::Disk);
            synced_at += SYNC_TIME;
        }
        Some(self.syncing.insert((serial, synced_at)).1)
    }

    /// Whether this node has applied a purge.
    fn has_applied(&self, store: &Store, purges: &Purges, purge: &StoredPurge) -> bool {
        // This node's clock must have passed the purge's time. Once the purge is dropped here, new jobs are dated by
        // that clock, and a node that still has the purge would remove earlier ones.
        purge.serial <= self.applied && purge.until < store.now && !awaits_fan_out(purges, purge)
    }

    /// Asks the members about the purges that are due and applied here.
    fn begin_round(&mut self, local: &mut Local, purges: &mut Purges, out: &mut Effects) {
        let (store, policies) = (&local.store, &local.store.queues.policies);
        let has_many = policies.purges().len() > FEW;
        let due = policies.purges().filter(|(_, purge)| has_many || purge.until + RETENTION <= store.now);
        let applied = due.filter(|(_, purge)| self.has_applied(store, purges, purge));
        let digests: Vec<u64> = applied.map(|(digest, _)| digest).take(MAX_PER_ROUND).collect();
        if policies.purges().any(|(_, purge)| purge.serial <= self.applied && awaits_fan_out(purges, purge)) {
            // Only another pass can show that those topic jobs are gone.
            purges.request_pass(&mut local.store);
        }
        // A round that only waits for this node's own passes does not count as fruitless. They will end, because QPURGE
        // is slowed down meanwhile.
        let awaits_passes = digests.is_empty() && self.check_at.is_some() && !local.store.disk.fails;
        self.fruitless_rounds =
            if has_many { self.fruitless_rounds.saturating_add(u8::from(!awaits_passes)) } else { 0 };
        if digests.is_empty() {
            return;
        }
        self.round = Some(Round { digests: digests.iter().copied().collect(), answered: Vec::new() });
        local.nodes.send_if_supported(local.nodes.members(), &Message::AskPurged { digests }, out);
        self.complete_round(local, out);
    }

    /// Handles ASKPURGED.
    pub(crate) fn ask_purged_message(
        &self,
        local: &mut Local,
        purges: &Purges,
        sender: NodeIndex,
        mut digests: Vec<u64>,
        out: &mut Effects,
    ) {
        let store = &local.store;
        digests.retain(|digest| {
            store.queues.policies.purge(*digest).is_some_and(|purge| self.has_applied(store, purges, purge))
        });
        local.nodes.send_if_supported(NodeSet::only(sender), &Message::Purged { digests }, out);
    }

    /// Handles PURGED. What a member has applied stays applied, so an answer to an earlier round counts too.
    pub(crate) fn purged_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        digests: Vec<u64>,
        out: &mut Effects,
    ) {
        let Some(round) = &mut self.round else { return };
        round.digests = digests.into_iter().filter(|digest| round.digests.contains(digest)).collect();
        round.answered.push(local.nodes.id(sender));
        self.complete_round(local, out);
        self.release_clients(local, out);
    }

    /// Deletes the purges of the round if all members have answered.
    fn complete_round(&mut self, local: &mut Local, out: &mut Effects) {
        let nodes = &local.nodes;
        let is_complete =
            |round: &mut Round| nodes.members().iter().all(|node| round.answered.contains(&nodes.id(node)));
        let Some(round) = self.round.take_if(is_complete) else { return };
        let policies = &local.store.queues.policies;
        let mut rows: Vec<_> =
            round.digests.iter().filter_map(|digest| Some(policies.purge(*digest)?.tombstone())).collect();
        if !rows.is_empty() {
            self.fruitless_rounds = 0;
            rows.sort_by(|one, other| one.queue.cmp(&other.queue));
            publish::change_rows(local, &rows, out);
        }
    }

    fn release_clients(&mut self, local: &mut Local, out: &mut Effects) {
        if !self.is_behind(&local.store) {
            self.slowed.drain(..).for_each(|client| local.rt.blocked.answer(client, Reply::Ok, out));
        }
    }
}

/// Whether a topic job from before the purge was waiting to fan out into a purged queue, at the last pass.
fn awaits_fan_out(purges: &Purges, purge: &StoredPurge) -> bool {
    let awaited = purges.oldest_topic_jobs();
    match purge.name.strip_suffix(b"*") {
        Some(prefix) => {
            let from = awaited.range(Box::<[u8]>::from(prefix)..);
            from.take_while(|(queue, _)| queue.starts_with(prefix))
                .any(|(_, created)| *created <= purge.until)
        }
        None => awaited.get(&purge.name).is_some_and(|created| *created <= purge.until),
    }
}
