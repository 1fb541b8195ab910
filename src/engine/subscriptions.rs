//! `idle-delete`: a queue that is bound to topics goes when its workers have gone.
//!
//! Each node looks at such a queue several times in its idle time, and tells all others (INUSE) if a worker has asked here. The
//! node that has heard nothing for the whole time ends the bindings and cancels the jobs. Each node counts by its own clock, anew
//! after a restart and while a member is away: a queue may go late, and never early.

use std::collections::{BTreeMap, BTreeSet};

use super::Engine;
use super::effect::Effects;
use super::job::QueueId;
use super::request::{Order, QConf};
use super::topics::BIND;
use crate::bus::{Matching, Message};
use crate::types::{JobSearch, Millis, UnixMillis};

/// The time between two looks at a queue is a quarter of its idle time, within these bounds. The upper bound keeps the record of
/// the queue alive, which notices workers.
const LOOKS: (Millis, Millis) = (Millis(100), Millis(60_000));

/// How long after a change of the policies this node looks which queues to watch: many changes cost one look.
const AFTER_CHANGE: Millis = Millis(100);

/// The bound queues that have an idle time.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    /// When each queue was last known to be in use.
    used_at: BTreeMap<Box<[u8]>, UnixMillis>,
    looks: BTreeSet<(UnixMillis, Box<[u8]>)>,
    list_at: Option<UnixMillis>,
}

impl Subscriptions {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.looks.first().map(|(at, _)| *at).into_iter().chain(self.list_at).min()
    }
}

impl Engine {
    /// The policies have changed: other queues may be bound, or have an idle time.
    pub(super) fn subscriptions_have_changed(&mut self) {
        if !self.subscriptions.used_at.is_empty() || self.queues.policies.bound_queues().next().is_some() {
            let at = *self.subscriptions.list_at.get_or_insert(self.now + AFTER_CHANGE);
            self.work_by(at);
        }
    }

    /// INUSE: a worker has asked another node.
    pub(super) fn subscription_is_in_use(&mut self, name: QueueId) {
        if let Some(used_at) = self.subscriptions.used_at.get_mut(self.queues.name(name)) {
            *used_at = self.now;
        }
    }

    /// Looks at the next queue whose time has come.
    pub(super) fn look_at_subscriptions(&mut self, out: &mut Effects) {
        if self.subscriptions.list_at.take_if(|at| *at <= self.now).is_some() {
            self.list_subscriptions();
        }
        if self.subscriptions.looks.first().is_some_and(|(at, _)| *at <= self.now)
            && let Some((_, name)) = self.subscriptions.looks.pop_first()
        {
            self.look_at_subscription(name, out);
        }
    }

    fn list_subscriptions(&mut self) {
        let (policies, Subscriptions { used_at, looks, .. }) =
            (&self.queues.policies, &mut self.subscriptions);
        let names: BTreeSet<&[u8]> =
            policies.bound_queues().filter(|name| !policies.told(name).idle_delete.is_zero()).collect();
        used_at.retain(|name, _| names.contains(&**name));
        // A queue whose idle time became shorter begins anew: the other nodes have reported its workers too seldom.
        looks.retain(|(at, name)| {
            names.contains(&**name) && *at <= self.now + look_every(policies.told(name).idle_delete.millis())
        });
        let watched: BTreeSet<Box<[u8]>> = looks.iter().map(|(_, name)| name.clone()).collect();
        for name in names.into_iter().filter(|name| !watched.contains(*name)) {
            used_at.insert(name.into(), self.now);
            looks.insert((self.now, name.into()));
        }
    }

    fn look_at_subscription(&mut self, name: Box<[u8]>, out: &mut Effects) {
        let id = self.queues.intern(&name);
        let queue = self.queues.open(id, self.now);
        queue.last_access = self.now;
        let idle = queue.policy.idle_delete.millis();
        let is_used = queue.take_sign_of_workers() || self.queues.in_flight(id) > 0;
        if is_used {
            let message = Message::Match { queue: name.to_vec().into(), word: Matching::InUse };
            self.send_all(self.able_to_tell(), &message, out);
        }
        let hears_all =
            !self.nodes.misses_members() && self.able_to_tell().contains_all(self.nodes.members());
        let used_at = self.subscriptions.used_at.entry(name.clone()).or_insert(self.now);
        if is_used || !hears_all {
            *used_at = self.now;
        }
        let pause = look_every(idle);
        // Another node tells of its workers up to one pause late, and a cut shows only after a node timeout.
        let unseen = if self.nodes.is_alone() {
            Millis(0)
        } else {
            Millis(pause.0 + 2 * self.settings.node_timeout.0)
        };
        if idle == Millis(0) {
            self.subscriptions.used_at.remove(&name);
        } else if *used_at + idle + unseen <= self.now && self.orders.next_deadline().is_none() {
            self.remove_subscription(&name, out);
        } else {
            self.subscriptions.looks.insert((self.now + pause, name));
        }
    }

    fn remove_subscription(&mut self, name: &[u8], out: &mut Effects) {
        let queue = name.escape_ascii();
        tracing::info!(
            "no worker has asked for queue {queue} within its idle-delete: its bindings and jobs are removed"
        );
        self.subscriptions.used_at.remove(name);
        let field: Box<[u8]> = [BIND, name].concat().into();
        for row in
            self.queues.policies.rows().into_iter().filter(|row| row.field == field && row.value.is_some())
        {
            self.change_policy(&row.queue, vec![(row.field, None)], out);
        }
        if !name.ends_with(b"*") {
            self.qconf(QConf::Del { queue: name, fields: Vec::new() }, out);
        }
        self.order_all_nodes(
            Order::End,
            &JobSearch { queue: Some(name.into()), ..JobSearch::default() },
            out,
        );
    }
}

fn look_every(idle: Millis) -> Millis {
    Millis(idle.0 / 4).clamp(LOOKS.0, LOOKS.1)
}
