//! `idle-delete`: removes a queue that is bound to topics when it has had no workers for a given time.
//!
//! Each node checks such a queue several times per idle time, and broadcasts INUSE if a local worker has asked for its
//! jobs. A node that has seen no use for the whole time removes the bindings and cancels the jobs. Each node counts by
//! its own clock, and starts over after a restart and while a member is unreachable. A queue may therefore be removed
//! late, but never early.

use std::collections::{BTreeMap, BTreeSet};

use crate::bus::{Matching, Message};
use crate::engine::api::Effects;
use crate::engine::api::PolicyField;
use crate::engine::api::request::{Order, QConf};
use crate::engine::features::bulk::by_state::BulkOperations;
use crate::engine::features::bulk::turns::BulkCall;
use crate::engine::features::qconf;
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::store::Store;
use crate::types::search::Search;
use crate::types::{Millis, UnixMillis};

/// The bounds on the interval between two checks of a queue, which is otherwise a quarter of its idle time. The upper
/// bound keeps the queue's record alive, which is what notices workers.
const CHECK_INTERVAL_BOUNDS: (Millis, Millis) = (Millis(100), Millis(60_000));

/// The delay between a policy change and the update of the list of watched queues, so that many changes cost one
/// update.
const RELIST_DELAY: Millis = Millis(100);

/// The bound queues that have an idle time.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    /// When each queue was last known to be in use.
    used_at: BTreeMap<Box<[u8]>, UnixMillis>,
    checks: BTreeSet<(UnixMillis, Box<[u8]>)>,
    list_at: Option<UnixMillis>,
}

impl Subscriptions {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.checks.first().map(|(at, _)| *at).into_iter().chain(self.list_at).min()
    }
}

impl Subscriptions {
    /// Schedules an update of the watched queues, because the bindings or idle times may have changed.
    pub(crate) fn subscriptions_have_changed(&mut self, store: &mut Store) {
        if !self.used_at.is_empty() || store.queues.policies.bound_queues().next().is_some() {
            let at = *self.list_at.get_or_insert(store.now + RELIST_DELAY);
            store.agenda.work_by(at);
        }
    }

    /// Handles the INUSE message: a worker has asked another node for jobs of the queue.
    pub(crate) fn subscription_is_in_use(&mut self, store: &mut Store, name: &[u8]) {
        if let Some(used_at) = self.used_at.get_mut(name) {
            *used_at = store.now;
        }
    }

    /// Checks the next queue that is due.
    pub(crate) fn check_subscriptions(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        bulk: &mut BulkOperations,
        out: &mut Effects,
    ) {
        if self.list_at.take_if(|at| *at <= local.store.now).is_some() {
            self.list_subscriptions(&mut local.store);
        }
        if self.checks.first().is_some_and(|(at, _)| *at <= local.store.now)
            && let Some((_, name)) = self.checks.pop_first()
        {
            self.check_subscription(local, replicator, bulk, name, out);
        }
    }

    /// Brings the watched queues up to date with the policies. A newly watched queue counts as used now.
    fn list_subscriptions(&mut self, store: &mut Store) {
        let (policies, Subscriptions { used_at, checks, .. }) = (&store.queues.policies, self);
        let names: BTreeSet<&[u8]> = policies.queues_deleted_if_idle().collect();
        used_at.retain(|name, _| names.contains(&**name));
        // Start over for a queue whose idle time became shorter, because the other nodes have reported its workers too
        // rarely for the new time.
        checks.retain(|(at, name)| {
            names.contains(&**name)
                && *at <= store.now + check_interval(policies.policy_of(name).idle_delete.millis())
        });
        let watched: BTreeSet<Box<[u8]>> = checks.iter().map(|(_, name)| name.clone()).collect();
        for name in names.into_iter().filter(|name| !watched.contains(*name)) {
            used_at.insert(name.into(), store.now);
            checks.insert((store.now, name.into()));
        }
    }

    /// Checks whether a queue has workers. Removes it if it has been idle for long enough, or schedules its next
    /// check.
    fn check_subscription(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        bulk: &mut BulkOperations,
        name: Box<[u8]>,
        out: &mut Effects,
    ) {
        let store = &mut local.store;
        let id = store.queues.intern(&name);
        store.update_policy_now(id);
        let queue = store.queues.open(id, store.now);
        queue.touch(store.now);
        let idle = queue.policy().idle_delete.millis();
        let is_used = queue.take_worker_activity()
            || store.queues.in_flight(id) > 0
            || store.queues.is_wanted_by_pattern(id, store.now - check_interval(idle), &store.jobs);
        if is_used {
            let message = Message::Match { queue: name.to_vec().into(), word: Matching::InUse };
            local.nodes.send_all(local.nodes.request_recipients(), &message, out);
        }
        let reaches_all = !local.nodes.misses_members()
            && local.nodes.request_recipients().contains_all(local.nodes.members());
        let used_at = self.used_at.entry(name.clone()).or_insert(store.now);
        if is_used || !reaches_all {
            *used_at = store.now;
        }
        let interval = check_interval(idle);
        // Another node reports its workers up to one interval late, and a network partition is detected only after a
        // node timeout.
        let margin = if local.nodes.is_alone() {
            Millis(0)
        } else {
            Millis(interval.0 + 2 * local.rt.settings.node_timeout.0)
        };
        if idle == Millis(0) {
            self.used_at.remove(&name);
        } else if *used_at + idle + margin <= local.store.now && !bulk.is_busy() {
            self.remove_subscription(local, replicator, bulk, &name, out);
        } else {
            self.checks.insert((local.store.now + interval, name));
        }
    }

    /// Removes an idle queue's bindings and policy, and cancels its jobs on all nodes.
    fn remove_subscription(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        bulk: &mut BulkOperations,
        name: &[u8],
        out: &mut Effects,
    ) {
        let queue = name.escape_ascii();
        tracing::info!(
            "no worker has asked for queue {queue} within its idle-delete: its bindings and jobs are removed"
        );
        self.used_at.remove(name);
        for topic in local.store.queues.policies.topics_of(name) {
            super::unbind(local, &topic, name, out);
        }
        // QCONF DEL would read such a name as a pattern, and delete the policy of other queues.
        if !name.ends_with(b"*") {
            let fields = fields_to_delete(local, name);
            qconf::qconf(local, QConf::Del { queue: name, fields }, out);
            qconf::qconf(local, QConf::DelDeclared { queue: name }, out);
        }
        let search = Box::new(Search { queue: Some(name.to_vec()), ..Search::default() });
        bulk.begin_bulk(local, replicator, BulkCall { client: None, order: Order::End, search }, None, out);
    }
}

/// Returns the fields for the QCONF DEL of an idle queue; none stands for all. Its `limit` stays, because a user who may set
/// `idle-delete` may not be allowed to leave the shared limit.
fn fields_to_delete(local: &Local, queue: &[u8]) -> Vec<PolicyField> {
    if !local.store.queues.policies.is_set_exactly(queue, PolicyField::Limit) {
        return Vec::new();
    }
    let stays = |field: &PolicyField| {
        matches!(field, PolicyField::Limit | PolicyField::PurgedUntil)
            || PolicyField::OF_TENANTS.contains(field)
    };
    PolicyField::ALL.iter().copied().filter(|field| !stays(field)).collect()
}

fn check_interval(idle: Millis) -> Millis {
    Millis(idle.0 / 4).clamp(CHECK_INTERVAL_BOUNDS.0, CHECK_INTERVAL_BOUNDS.1)
}
