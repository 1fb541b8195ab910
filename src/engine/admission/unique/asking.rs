//! What nodes ask each other about a key, and who goes first if several are about to add a job with it.

use rand::Rng as _;

use super::{Known, SearchStage, Searches, find_key, is_id_used, show};
use crate::bus::internal::Message;
use crate::bus::{KeyAnswer, KeyStage};
use crate::engine::api::{Effects, Outgoing};
use crate::engine::cluster::capabilities::KEYS;
use crate::engine::cluster::placement::PlaceName;
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::types::extras::PREPARED;
use crate::types::{JobId, JobImage, KeyMark, Millis, NodeIndex, NodeSet};

/// How long a node that is asked may be silent, or one that should be there may lack its link. Then it counts as one that does
/// not know the key, and as lagging, so that the next searches do not wait for it.
pub(super) const ANSWER_TIME: Millis = Millis(500);
/// How often it is looked whether there is a link.
const LINK_CHECK: Millis = Millis(20);
/// How many nodes are asked first.
const FIRST_ASKED: usize = 2;
/// How long a node waits that gives way to another one: so long, and up to three times as long by chance.
const GIVE_WAY: Millis = Millis(20);

/// Stands for the ID of a job that will get a random one.
const NO_JOB: JobId = JobId::from_bytes([0; 24]);

impl Searches {
    /// Asks the next nodes whether they know the key. When all have answered, it is free.
    pub(super) fn ask_on(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        key: KeyMark,
        out: &mut Effects,
    ) {
        let search = &self.by_key[&key];
        // A leaving node still holds jobs, and may be adding one.
        let answering = local.nodes.members().without(local.nodes.unresponsive());
        let others =
            local.nodes.reachable().union(answering).intersection(local.nodes.those_maybe_with(KEYS));
        let rest = others.without(search.asked);
        let able = rest.intersection(local.nodes.linked()).intersection(local.nodes.holders_of_keys());
        if able.is_empty() {
            // A node that has just been started finds the others in a moment.
            let missing = rest.without(local.nodes.lagging());
            if !missing.is_empty() && local.store.now.since(search.began) < ANSWER_TIME {
                return self.plan_search(local, key, local.store.now + LINK_CHECK);
            }
            local.nodes.note_timeout(missing, search.began, local.store.now);
            return self.key_is_free(local, replicator, key, out);
        }
        let place = PlaceName::within_queue(&search.queue, &search.key);
        let asked =
            if search.asked.is_empty() { local.nodes.nearest_to(place, able, FIRST_ASKED) } else { able };

        let search = self.by_key.get_mut(&key).expect("it was there a moment ago");
        search.asked = search.asked.union(asked);
        search.silent = asked.without(local.nodes.lagging());
        search.unheard = search.unheard.union(asked.without(search.silent));
        let is_answered = search.silent.is_empty();
        let adds = search.askers.front().is_some_and(|asker| asker.wish.takes_key());
        let job = search.derived_id.unwrap_or(NO_JOB);
        let message = Message::AskKey { key, question: search.question, job, adds };
        local.nodes.send_all(asked, &message, out);
        if is_answered {
            return self.ask_on(local, replicator, key, out);
        }
        self.plan_search(local, key, local.store.now + ANSWER_TIME);
    }

    /// ASKKEY: another node looks for a key.
    pub(crate) fn ask_key(
        &self,
        local: &mut Local,
        sender: NodeIndex,
        key: KeyMark,
        question: u64,
        (job, adds): (JobId, bool),
        out: &mut Effects,
    ) {
        let (answer, found) = if adds && self.goes_before(local, sender, key) {
            (KeyAnswer::Wait, None)
        } else {
            // A repeated THEN must hear that its job has existed, even if another one has the key now.
            let is_used = job != NO_JOB && is_id_used(&local.store, &job);
            match find_key(&local.store, key).filter(|known| !is_used || known.id == job) {
                Some(Known { id, stage, is_prepared }) => {
                    // Only its image tells that a job is prepared.
                    let image =
                        if adds && !is_prepared { None } else { show::image_for_show(local, id, out) };
                    (KeyAnswer::Known(id, stage), image)
                }
                None if is_used => (KeyAnswer::Used, None),
                None => (KeyAnswer::Free, None),
            }
        };
        let message = Message::KeyIs { key, question, answer, job: found.map(Box::new) };
        local.nodes.send(sender, Outgoing::Other(Box::new(message)), out);
    }

    /// Whether this node is about to add a job with the key, and the other one has to wait.
    fn goes_before(&self, local: &Local, other: NodeIndex, key: KeyMark) -> bool {
        let Some(search) = self.by_key.get(&key) else { return false };
        let adds = search.askers.front().is_some_and(|asker| asker.wish.takes_key());
        match search.stage {
            SearchStage::Suspending | SearchStage::Creating => true,
            SearchStage::Ready | SearchStage::GivingWay => false,
            SearchStage::Asking if !adds => false,
            SearchStage::Asking => {
                let has_answered = search.asked.contains(other) && !search.silent.contains(other);
                let both = NodeSet::only(other).union(NodeSet::only(NodeIndex::MYSELF));
                let place = PlaceName::within_queue(&search.queue, &search.key);
                has_answered || local.nodes.home_of(place, both) == Some(NodeIndex::MYSELF)
            }
        }
    }

    /// KEYIS: what another node knows of a key.
    pub(crate) fn key_is(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        sender: NodeIndex,
        key: KeyMark,
        question: u64,
        (answer, job): (KeyAnswer, Option<&JobImage<'_>>),
        out: &mut Effects,
    ) {
        local.nodes.note_answer(sender);
        let Some(search) = self.by_key.get_mut(&key) else { return };
        if search.stage != SearchStage::Asking
            || search.question != question
            || !search.silent.contains(sender)
        {
            return;
        }
        search.silent.remove(sender);
        match answer {
            KeyAnswer::Free => {}
            KeyAnswer::Used => search.is_used = true,
            KeyAnswer::Wait => {
                search.stage = SearchStage::GivingWay;
                let pause = GIVE_WAY.0 + local.rt.rng.next_u64() % (2 * GIVE_WAY.0);
                return self.plan_search(local, key, local.store.now + Millis(pause));
            }
            KeyAnswer::Known(id, stage) if stage == KeyStage::Over || !local.store.is_over(&id) => {
                let is_prepared = job.is_some_and(|job| job.extras.get(PREPARED).is_some());
                let known = Known { id, stage, is_prepared };
                if self.settles(key, known) {
                    return self.key_is_known(local, replicator, key, known, job, out);
                }
            }
            KeyAnswer::Known(id, _) => search.note_other_job(id),
        }
        if self.by_key[&key].silent.is_empty() {
            self.ask_on(local, replicator, key, out);
        }
    }
}
