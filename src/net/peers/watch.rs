//! What happens to links without anybody saying anything: connections that take too long, frames that are not
//! finished, links that ended.

use super::CHECK_PERIOD;
use crate::admin::Cut;
use crate::engine::internal::Input;
use crate::net::log_limit::Said;
use crate::net::server::Server;
use crate::types::Millis;

/// A frame may stand still for this long at least before its link is closed.
const MIN_STALL: Millis = Millis(1_000);

impl Server {
    /// Looks after the links; called once in a turn.
    pub(in crate::net) fn watch_links(&mut self) {
        self.give_up_connecting();
        if self.reactor.now() >= self.peers.next_check {
            self.peers.next_check = self.reactor.now() + CHECK_PERIOD;
            self.cut_stalled();
        }
        self.review_claims();
        self.report_lost_links();
        for slot in std::mem::take(&mut self.peers.unwritten) {
            self.peers.mark_dirty(slot);
        }
        self.peers.made_room = false;
    }

    fn give_up_connecting(&mut self) {
        while let Some((at, slot)) = self.peers.connecting.first().copied()
            && at <= self.reactor.now()
        {
            self.peers.lose(slot, self.reactor.registry(), "connecting took too long");
        }
    }

    /// Closes links that began a frame and do not go on with it.
    fn cut_stalled(&mut self) {
        let patience = self.config.cluster_node_timeout.max(MIN_STALL);
        let (now, links) = (self.reactor.now(), &self.peers.links);
        let is_stalled = |slot: &u32| {
            links
                .get(*slot)
                .filter(|link| !link.identity.is_held())
                .is_some_and(|link| link.reader.pending() > 0 && now.since(link.last_input) >= patience)
        };
        let stalled: Vec<u32> = links.iter().map(|(slot, _)| slot).filter(is_stalled).collect();
        for slot in stalled {
            self.peers.traffic.count_cut(Cut::Stalled);
            if let (Some(link), Some(unsaid)) =
                (self.peers.links.get(slot), self.peers.log.due(Said::Stalled, now))
            {
                tracing::warn!(
                    address = %link.address(), bytes = link.reader.pending(), silent_ms = patience.0, unsaid,
                    "closing a link between nodes: it stopped in the middle of a frame"
                );
            }
            self.peers.lose(slot, self.reactor.registry(), "stalled");
        }
    }

    /// Tells the engine which of its links ended; those that end meanwhile have their turn in the next turn.
    fn report_lost_links(&mut self) {
        for _ in 0..self.peers.downs.len() {
            let Some(link) = self.peers.downs.pop_front() else { return };
            self.step(Input::LinkDown { link });
        }
    }
}
