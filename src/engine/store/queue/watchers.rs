//! The nodes that have subscribed to this node's supply of one queue, and what each was last told
//! (`delivery/routing/watching.rs`).

use super::suppliers::WATCH_LIFETIME;
use crate::bus::pulls::{Availability, Supply};
use crate::types::{Millis, NodeIndex, NodeSet, UnixMillis};

/// How long a new job is not reported. A job that a local or a blocked worker gets within this time costs no message.
pub(crate) const HEAD_START: Millis = Millis(10);

#[derive(Clone, Copy, Debug)]
struct Watcher {
    node: NodeIndex,
    until: UnixMillis,
    /// `None` if the last report may have been lost.
    told: Option<Supply>,
}

/// The subscribers of one queue.
#[derive(Clone, Debug, Default)]
pub(crate) struct Watchers {
    all: Vec<Watcher>,
    /// When the current change of the supply is reported, if it lasts.
    report_at: Option<UnixMillis>,
    /// Until this time, new supply is not reported. This node has pulled those jobs in advance for its own workers, and
    /// other nodes should not pull them away.
    pub(crate) stock_until: UnixMillis,
}

impl Watchers {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Begins or renews a node's subscription. `known` is what that node now believes the supply to be, or `None` if
    /// its belief is unchanged.
    pub(crate) fn subscribe(&mut self, node: NodeIndex, known: Option<Supply>, now: UnixMillis) {
        let before = self.all.extract_if(.., |watcher| watcher.node == node).next();
        let told = known.or(before.map_or(Some(Supply::default()), |before| before.told));
        self.all.push(Watcher { node, until: now + WATCH_LIFETIME, told });
    }

    /// Returns the nodes that must be sent `supply` now, and when to check again.
    ///
    /// A change is normally reported only if it lasts for [`HEAD_START`]. Two changes are reported at once:
    ///
    /// - The availability has fallen. Otherwise a worker of another node would wait for a pull in vain.
    /// - The jobs were held, and this node has no workers. Otherwise each job of a group would wait for the head start.
    pub(crate) fn review(
        &mut self,
        supply: Supply,
        has_workers: bool,
        now: UnixMillis,
    ) -> (NodeSet, Option<UnixMillis>) {
        self.all.retain(|watcher| watcher.until > now);
        let report_at = self.report_at.take().unwrap_or(now + HEAD_START).max(self.stock_until);
        let is_urgent = |told: Supply| {
            supply.availability < told.availability || told.availability == Availability::Held && !has_workers
        };
        let mut to_tell = NodeSet::EMPTY;
        for watcher in
            self.all.iter_mut().filter(|watcher| watcher.told.is_none_or(|told| supply.differs_from(told)))
        {
            if report_at <= now || watcher.told.is_none_or(is_urgent) {
                watcher.told = Some(supply);
                to_tell.insert(watcher.node);
            } else {
                self.report_at = Some(report_at);
            }
        }
        (to_tell, self.all.iter().map(|watcher| watcher.until).chain(self.report_at).min())
    }

    /// Has the next review repeat the reports.
    pub(crate) fn expect_lost_messages(&mut self) {
        self.all.iter_mut().for_each(|watcher| watcher.told = None);
    }
}
