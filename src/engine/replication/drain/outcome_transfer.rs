//! Transfers a leaving node's outcomes: the records of ended jobs, with their results, reserved keys and retained
//! bodies.
//!
//! An outcome has no list of holders. So it is offered to one node after another, until one that lacked it has stored
//! it, or all have it. That preserves its number of replicas.
//!
//! An *offer* is the OUTCOME message, which the receiver answers through `outcome_offered`. The *transfer
//! window* limits the bytes of the offers that await an answer.

use std::collections::BTreeMap;

use crate::bus::Message;
use crate::engine::api::spill::Purpose;
use crate::engine::api::{Effects, Hold};
use crate::engine::cluster::placement::RendezvousKey;
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::runtime::Bulk;
use crate::engine::store::{BodyReads, MemoryLevel, Store};
use crate::types::extras::{PLACE, SPILLED, TOKEN};
use crate::types::{Extras, JobId, Millis, NodeIndex, NodeSet, UnixMillis};

/// The most outcomes that await confirmation at a time.
const MAX_OPEN_OFFERS: usize = 1000;
/// How long an offer may stay unanswered before the next node is asked.
const OFFER_TIMEOUT: Millis = Millis(1000);

/// The progress of one outcome.
#[derive(Debug, Default)]
struct Offer {
    /// The nodes that already had the outcome.
    had_it: NodeSet,
    /// The nodes that did not answer.
    silent: NodeSet,
    /// The offer that awaits an answer.
    asked: Option<Asked>,
    /// The outcome's size, which counts against the transfer window.
    bytes: usize,
}

/// The node that was last asked to store an outcome, and when.
#[derive(Clone, Copy, Debug)]
struct Asked {
    node: NodeIndex,
    at: UnixMillis,
}

/// The progress of a leaving node.
#[derive(Debug, Default)]
pub(crate) struct OutcomeTransfer {
    /// The position of the first outcome that has not been offered, or `None` if all have been.
    cursor: Option<u64>,
    /// An estimate of the number of outcomes from the cursor on.
    remaining: usize,
    offers: BTreeMap<JobId, Offer>,
}

impl Replicator {
    /// Starts the transfer from the first outcome, discarding any earlier progress.
    pub(in crate::engine::replication) fn begin_outcome_transfer(&mut self, store: &mut Store) {
        self.outcome_transfer =
            OutcomeTransfer { cursor: Some(0), remaining: store.outcomes.len(), offers: BTreeMap::new() };
    }

    /// Returns how many outcomes a leaving node still has to transfer. Returns 0 if no member could ever take them.
    pub(crate) fn outcomes_to_hand_over(&self, local: &Local) -> usize {
        if !local.nodes.is_leaving() || local.nodes.current_or_unknown_members().is_empty() {
            return 0;
        }
        let transfer = &self.outcome_transfer;
        transfer.offers.len()
            + transfer.cursor.map_or(0, |_| transfer.remaining.max(1).min(local.store.outcomes.len()))
    }

    /// Adds an outcome that this node has recorded while leaving.
    pub(crate) fn offer_outcome(&mut self, store: &mut Store, id: JobId) {
        self.outcome_transfer.offers.insert(id, Offer::default());
        store.agenda.work_by(store.now);
    }

    /// Offers the next outcomes, and repeats offers that were not answered.
    pub(super) fn hand_over_outcomes(&mut self, local: &mut Local, out: &mut Effects) {
        let targets = super::target_nodes(local).intersection(local.nodes.current_members());
        if targets.is_empty() {
            return;
        }
        self.fill_outcome_window(&mut local.store);
        let mut offers = std::mem::take(&mut self.outcome_transfer.offers);
        // Keeps the offers that are still open, and sends those that are due.
        offers.retain(|id, offer| {
            if local.store.outcomes.get(id).is_none() {
                return false;
            }
            match offer.asked {
                Some(Asked { at, .. }) if local.store.now.since(at) < OFFER_TIMEOUT => return true,
                Some(Asked { node, .. }) => offer.silent.insert(node),
                None => {}
            }
            let lacking = targets.without(offer.had_it);
            // Every node that may lack the outcome has stayed silent, so start another round.
            if offer.silent.contains_all(lacking) {
                offer.silent = NodeSet::EMPTY;
            }
            // Rendezvous hashing of the job's ID picks the node. If none is left, all have the outcome.
            let Some(node) = local
                .nodes
                .coordinator_of(RendezvousKey::of_queue(id.bytes()), lacking.without(offer.silent))
            else {
                return false;
            };
            offer.asked = Some(Asked { node, at: local.store.now });
            local.rt.windows.count(Bulk::Drain, offer.bytes as u64);
            send_outcome(local, *id, node, &BodyReads::default(), out);
            true
        });
        self.outcome_transfer.offers = offers;
    }

    /// Opens offers for further outcomes, once fewer than half of the allowed number are open.
    fn fill_outcome_window(&mut self, store: &mut Store) {
        let transfer = &mut self.outcome_transfer;
        let Some(cursor) = transfer.cursor.filter(|_| transfer.offers.len() < MAX_OPEN_OFFERS / 2) else {
            return;
        };
        let mut bytes: usize = transfer.offers.values().map(|offer| offer.bytes).sum();
        transfer.cursor = None;
        for (position, id, outcome) in store.outcomes.from(cursor) {
            if transfer.offers.len() >= MAX_OPEN_OFFERS || bytes >= super::window_bytes(store) {
                transfer.cursor = Some(position);
                break;
            }
            bytes += outcome.bytes();
            transfer.offers.entry(id).or_default().bytes = outcome.bytes();
            transfer.remaining = transfer.remaining.saturating_sub(1);
        }
    }

    /// Handles the answer to an offer. `is_new` says that the node lacked the outcome, which completes its transfer.
    pub(crate) fn outcome_stored(&mut self, sender: NodeIndex, id: JobId, is_new: bool) {
        let offers = &mut self.outcome_transfer.offers;
        if is_new {
            offers.remove(&id);
        } else if let Some(offer) = offers.get_mut(&id) {
            offer.had_it.insert(sender);
            offer.asked = None;
        }
    }
}

/// Offers an outcome with its retained body. If the body cannot be read, the offer times out and is repeated.
pub(crate) fn send_outcome(
    local: &mut Local,
    id: JobId,
    node: NodeIndex,
    reads: &BodyReads,
    out: &mut Effects,
) {
    let Some(outcome) = local.store.outcomes.get(&id) else { return };
    let (left, extras) =
        (outcome.until.since(local.store.now), reads.outcome(id, &outcome.extras).to_static());
    // If the body is on disk, `fetch_missing` starts the read, after which the router calls this function
    // again.
    if !reads.fetch_missing(|| Purpose::Outcome { id, to: local.nodes.id(node) }, out) && !reads.has_failed()
    {
        local.nodes.send_if_supported(NodeSet::only(node), &Message::Outcome { job: id, left, extras }, out);
    }
}

/// Stores an outcome that a leaving node offers. A node that cannot store it stays silent, so the sender asks another.
pub(crate) fn outcome_offered(
    local: &mut Local,
    sender: NodeIndex,
    id: JobId,
    left: Millis,
    extras: &Extras<'_>,
    out: &mut Effects,
) {
    if local.nodes.is_leaving() || local.store.disk.fails || local.store.memory_level() >= MemoryLevel::High {
        return;
    }
    let is_new = adopt_outcome(local, id, local.store.now + left, extras);
    // The sender relies on the answer, so the answer waits for the AOF.
    local.store.journal.hold_replies(Hold::Policy);
    local.nodes.send_if_supported(NodeSet::only(sender), &Message::OutcomeStored { job: id, is_new }, out);
}

/// Merges another node's outcome into this node's. Returns whether it added anything.
fn adopt_outcome(local: &mut Local, id: JobId, until: UnixMillis, extras: &Extras<'_>) -> bool {
    let (mut merged, known_until) = match local.store.outcomes.get(&id) {
        Some(known) => (known.extras.clone(), known.until),
        None => (Extras::NONE, UnixMillis(0)),
    };
    let mut is_new = false;
    for (tag, value) in extras.iter().filter(|(tag, _)| *tag != SPILLED) {
        // The records of groups and rate limits hold counters that only grow, so the higher value wins.
        let is_higher = [PLACE, TOKEN].contains(&tag) && extras.number(tag) > merged.number(tag);
        if is_higher || merged.get(tag).is_none() {
            merged.set(tag, value);
            is_new = true;
        }
    }
    if is_new {
        local.store.put_outcome(id, until.max(known_until), merged);
        local.store.purge_adopted_outcome(id);
        local.store.report_to_watchers(id);
    }
    is_new
}
