//! What happens to links without anybody saying anything: connections that take too long, frames that are not
//! finished, links that ended.

use super::send::Carrier;
use super::{CHECK_PERIOD, Peers};
use crate::admin::Cut;
use crate::engine::internal::Input;
use crate::net::log_limit::Said;
use crate::types::Millis;

/// A frame may stand still for this long at least before its link is closed.
const MIN_STALL: Millis = Millis(1_000);

impl Peers {
    /// Looks after the links; called once in a turn.
    pub(in crate::net) fn check_links(&mut self, by: Carrier<'_>) {
        self.give_up_connecting(by);
        if by.now >= self.next_check {
            self.next_check = by.now + CHECK_PERIOD;
            self.cut_stalled(by);
        }
        for slot in std::mem::take(&mut self.unwritten) {
            self.mark_dirty(slot);
        }
        self.made_room = false;
    }

    fn give_up_connecting(&mut self, by: Carrier<'_>) {
        while let Some((at, slot)) = self.connecting.first().copied()
            && at <= by.now
        {
            self.lose(slot, by.registry, "connecting took too long");
        }
    }

    /// Closes links that began a frame and do not go on with it.
    fn cut_stalled(&mut self, by: Carrier<'_>) {
        let patience = by.config.cluster_node_timeout.max(MIN_STALL);
        let (now, links) = (by.now, &self.links);
        let is_stalled = |slot: &u32| {
            links
                .get(*slot)
                .filter(|link| !link.identity.is_held())
                .is_some_and(|link| link.reader.pending() > 0 && now.since(link.last_input) >= patience)
        };
        let stalled: Vec<u32> = links.iter().map(|(slot, _)| slot).filter(is_stalled).collect();
        for slot in stalled {
            self.traffic.count_cut(Cut::Stalled);
            if let (Some(link), Some(unsaid)) = (self.links.get(slot), self.log.due(Said::Stalled, now)) {
                tracing::warn!(
                    address = %link.address(), bytes = link.reader.pending(), silent_ms = patience.0, unsaid,
                    "closing a link between nodes: it stopped in the middle of a frame"
                );
            }
            self.lose(slot, by.registry, "stalled");
        }
    }

    /// How many own links have ended without the engine knowing.
    pub(in crate::net) fn lost_links(&self) -> usize {
        self.downs.len()
    }

    /// What the engine must be told about the first of them.
    pub(in crate::net) fn take_lost_link(&mut self) -> Option<Input<'static>> {
        let (link, is_refused) = self.downs.pop_front()?;
        Some(if is_refused { Input::LinkRefused { link } } else { Input::LinkDown { link } })
    }
}
