//! The ASKKEY and KEYIS exchange of a key search, and the tie-break between nodes that want to add a job with
//! the same key. `mod.rs` describes the algorithm.
//!
//! A *search* asks the other nodes whether a job has a deduplication key, on behalf of the first request that
//! waits for that key (its first waiter). The searching node runs `ask_next_nodes`, each asked node answers
//! in `ask_key`, and `key_is` handles the answers. A node is *lagging* if it has let a request time out: it
//! is still asked, but not waited for.

use rand::Rng as _;

use super::{
    KeyLookups, KeyOperation, Known, Search, SearchStage, Waiter, conflicts, find_key, following, is_id_used,
    show,
};
use crate::bus::{KeyAnswer, KeyStage, Message};
use crate::engine::api::{Effects, OnceAdded, Outgoing};
use crate::engine::cluster::placement::RendezvousKey;
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::replication::add_variants::tentative;
use crate::engine::timeouts::KEY_TIMEOUT;
use crate::types::extras::PREPARED;
use crate::types::{JobId, JobImage, KeyMark, Millis, NodeIndex, NodeSet};

/// How often to check whether a missing link has come up.
const LINK_CHECK_INTERVAL: Millis = Millis(20);
/// How many nodes are asked in the first round.
const FIRST_ASKED: usize = 2;
/// The minimum delay after yielding to another node. Jitter makes it up to three times as long.
pub(super) const YIELD_DELAY: Millis = Millis(20);

/// The placeholder in ASKKEY for a job that will get a random ID.
const NO_JOB: JobId = JobId::from_bytes([0; 24]);

/// The fields of ASKKEY.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyQuestion {
    pub(crate) key: KeyMark,
    pub(crate) request_id: u64,
    /// The ID that the sender's new job must have, or `NO_JOB`.
    pub(crate) job: JobId,
    /// Whether the sender wants to give the key to a job, and not only to show or cancel one.
    pub(crate) adds: bool,
}

/// The fields of KEYIS.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyReply<'a> {
    pub(crate) key: KeyMark,
    pub(crate) request_id: u64,
    pub(crate) answer: KeyAnswer,
    /// The job that has the key, if the asker needs more than its ID.
    pub(crate) job: Option<&'a JobImage<'a>>,
}

impl KeyLookups {
    /// Sends ASKKEY to the next nodes. If all nodes have answered, continues with the key as free.
    pub(super) fn ask_next_nodes(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        key: KeyMark,
        out: &mut Effects,
    ) {
        let search = &self.by_key[&key];
        // A leaving node still holds jobs, and may be adding one.
        let answering = local.nodes.members().without(local.nodes.absent_peers());
        let others = local
            .nodes
            .expected_targets()
            .union(answering)
            .intersection(local.nodes.current_or_unknown_members());
        let rest = others.without(search.asked);
        // The nodes that can be asked now: they have a link, and have announced that they support keys.
        let able = rest.intersection(local.nodes.recipients()).intersection(local.nodes.current_members());
        if able.is_empty() {
            // Wait for missing links, because a node that has just started connects to the others shortly.
            let missing = rest.without(local.nodes.unawaited_links(local.store.now));
            if !missing.is_empty() && local.store.now.since(search.began) < KEY_TIMEOUT {
                return self.schedule_search(local, key, local.store.now + LINK_CHECK_INTERVAL);
            }
            local.nodes.note_timeout(missing, search.began, local.store.now);
            return self.key_is_free(local, replicator, key, out);
        }
        let rendezvous_key = RendezvousKey::within_queue(&search.queue, &search.key);
        // The first round asks the likeliest nodes to hold the job, and the second all the others.
        // One round for all keeps the jobs of a batch in their order.
        let is_of_batch = matches!(search.waiters.front(), Some(Waiter { operation: KeyOperation::Add(add), .. })
            if matches!(add.unique.once_added, Some(OnceAdded::BatchPart { .. })));
        let asked = if search.asked.is_empty() && !is_of_batch {
            local.nodes.top_ranked(rendezvous_key, able, FIRST_ASKED)
        } else {
            able
        };

        let search = self.by_key.get_mut(&key).expect("it was there a moment ago");
        search.asked = search.asked.union(asked);
        search.silent = asked.without(local.nodes.unawaited_for_keys(local.store.now));
        search.timed_out = search.timed_out.union(asked.without(search.silent));
        let is_answered = search.silent.is_empty();
        let adds = search.waiters.front().is_some_and(|waiter| waiter.operation.takes_key());
        let job = search.derived_id.unwrap_or(NO_JOB);
        let message = Message::AskKey { key, request_id: search.request_id, job, adds };
        local.nodes.send_all(asked, &message, out);
        // All nodes of this round are lagging, so there is no answer to wait for.
        if is_answered {
            return self.ask_next_nodes(local, replicator, key, out);
        }
        self.schedule_search(local, key, local.store.now + KEY_TIMEOUT);
    }

    /// Stops waiting for the answers of a node that has sent STOPPING.
    pub(crate) fn stop_awaiting(&mut self, local: &mut Local, node: NodeIndex) {
        let awaits =
            |search: &&mut Search| search.stage == SearchStage::Asking && search.silent.contains(node);
        let mut answered = Vec::new();
        for (key, search) in self.by_key.iter_mut().filter(|(_, search)| awaits(search)) {
            search.silent.remove(node);
            search.timed_out.insert(node);
            answered.extend(search.silent.is_empty().then_some(*key));
        }
        answered.into_iter().for_each(|key| self.schedule_search(local, key, local.store.now));
    }

    /// Handles ASKKEY: answers another node's search for a key.
    pub(crate) fn ask_key(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        sender: NodeIndex,
        KeyQuestion { key, request_id, job, adds }: KeyQuestion,
        out: &mut Effects,
    ) {
        if !adds {
            self.end_wait_for_capacity(local, replicator, key, out);
        }
        let (answer, found) = if adds && self.wins_tie_break(local, sender, key) {
            (KeyAnswer::Wait, None)
        } else {
            // A repeated THEN must learn that its job has existed, even if another job has the key now.
            let is_used = job != NO_JOB && is_id_used(&local.store, &job);
            match find_key(&local.store, key).filter(|known| !is_used || known.id == job) {
                Some(known) if adds && known.is_tentative => {
                    tentative::retry_soon(&mut local.store, &known.id);
                    (KeyAnswer::Wait, None)
                }
                Some(Known { id, stage, is_prepared, follows, .. }) => {
                    // The sender can see that a job is prepared or follows another only from its image.
                    let image = if adds && !is_prepared && follows.is_none() {
                        None
                    } else {
                        show::image_for_show(local, id, out)
                    };
                    (KeyAnswer::Known(id, stage), image)
                }
                None if is_used => (KeyAnswer::Used, None),
                None => (KeyAnswer::Free, None),
            }
        };
        let message = Message::KeyIs { key, request_id, answer, job: found.map(Box::new) };
        local.nodes.send(sender, Outgoing::Other(Box::new(message)), out);
    }

    /// Whether this node is about to add a job with the key and wins the tie-break, so that `other` must
    /// wait.
    fn wins_tie_break(&self, local: &Local, other: NodeIndex, key: KeyMark) -> bool {
        let Some(search) = self.by_key.get(&key) else { return false };
        let adds = search.waiters.front().is_some_and(|waiter| waiter.operation.takes_key());
        match search.stage {
            SearchStage::Suspending | SearchStage::AwaitingCapacity | SearchStage::Creating => true,
            SearchStage::Ready | SearchStage::Yielding => false,
            SearchStage::Asking if !adds => false,
            SearchStage::Asking => {
                // This node wins if `other` has already answered its request. Otherwise the higher rank for
                // the key wins.
                let has_answered = search.asked.contains(other) && !search.silent.contains(other);
                let both = NodeSet::only(other).union(NodeSet::only(NodeIndex::MYSELF));
                let rendezvous_key = RendezvousKey::within_queue(&search.queue, &search.key);
                has_answered || local.nodes.coordinator_of(rendezvous_key, both) == Some(NodeIndex::MYSELF)
            }
        }
    }

    /// Handles KEYIS: another node's answer about a key.
    pub(crate) fn key_is(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        sender: NodeIndex,
        KeyReply { key, request_id, answer, job }: KeyReply<'_>,
        out: &mut Effects,
    ) {
        local.nodes.note_answer(sender);
        if let KeyAnswer::Known(id, stage) = answer
            && let Some(index) = conflicts::refused_job(&local.store, key, request_id)
        {
            return self.key_is_taken(local, replicator, sender, index, Known::new(id, stage), out);
        }
        let Some(search) = self.by_key.get_mut(&key) else { return };
        // Ignore an answer that is late, repeated, or from a node that was not waited for.
        if search.stage != SearchStage::Asking
            || search.request_id != request_id
            || !search.silent.contains(sender)
        {
            return;
        }
        search.silent.remove(sender);
        match answer {
            KeyAnswer::Free => {}
            KeyAnswer::Used => search.is_used = true,
            KeyAnswer::Wait => {
                search.stage = SearchStage::Yielding;
                let delay = YIELD_DELAY.0 + local.rt.rng.next_u64() % (2 * YIELD_DELAY.0);
                return self.schedule_search(local, key, local.store.now + Millis(delay));
            }
            KeyAnswer::Known(id, stage) if stage == KeyStage::Over || !local.store.has_ended(&id) => {
                let is_prepared = job.is_some_and(|job| job.extras.get(PREPARED).is_some());
                let follows = job.and_then(|job| following::followed_by(&job.extras));
                let known = Known { is_prepared, follows, ..Known::new(id, stage) };
                if self.resolves(key, known) {
                    return self.key_is_known(local, replicator, key, known, job, out);
                }
            }
            // The sender reports a job as unfinished, but this node knows that it has ended.
            KeyAnswer::Known(id, _) => search.note_other_job(id),
        }
        if self.by_key[&key].silent.is_empty() {
            self.ask_next_nodes(local, replicator, key, out);
        }
    }
}
