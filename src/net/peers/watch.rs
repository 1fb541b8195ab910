//! Periodic link maintenance: connect timeouts, stalled frames, and reporting ended links to the engine.

use super::send::LinkContext;
use super::{CHECK_PERIOD, Peers};
use crate::admin::Cut;
use crate::engine::Input;
use crate::net::log_limit::LogTopic;
use crate::types::Millis;

/// The minimum time that an incomplete frame may stall before its link is closed.
const MIN_STALL: Millis = Millis(1_000);

impl Peers {
    /// Enforces the timeouts, and schedules the flushes that ran out of budget. Call this once per event-loop
    /// iteration.
    pub(in crate::net) fn check_links(&mut self, cx: LinkContext<'_>) {
        self.expire_connect_attempts(cx);
        if cx.now >= self.next_check {
            self.next_check = cx.now + CHECK_PERIOD;
            self.close_stalled(cx);
        }
        for slot in std::mem::take(&mut self.unwritten) {
            self.mark_dirty(slot);
        }
        // Allow one more search for an incoming link to evict. There is at most one per iteration.
        self.has_tried_eviction = false;
    }

    /// Ends the connection attempts that are past their deadline. `drop_link` removes each from `connecting`.
    fn expire_connect_attempts(&mut self, cx: LinkContext<'_>) {
        while let Some((at, slot)) = self.connecting.first().copied()
            && at <= cx.now
        {
            self.drop_link(slot, cx.registry, "connecting took too long");
        }
    }

    /// Closes the links that have stopped in the middle of a frame.
    fn close_stalled(&mut self, cx: LinkContext<'_>) {
        let timeout = cx.config.cluster_node_timeout.max(MIN_STALL);
        let (now, links) = (cx.now, &self.links);
        // A link that is held until its sender is accepted is not read, so its silence means nothing.
        let is_stalled = |slot: &u32| {
            links
                .get(*slot)
                .filter(|link| !link.identity.is_held())
                .is_some_and(|link| link.reader.pending() > 0 && now.since(link.last_input) >= timeout)
        };
        let stalled: Vec<u32> = links.iter().map(|(slot, _)| slot).filter(is_stalled).collect();
        for slot in stalled {
            self.traffic.count_cut(Cut::Stalled);
            if let (Some(link), Some(unsaid)) = (self.links.get(slot), self.log.due(LogTopic::Stalled, now)) {
                tracing::warn!(
                    address = %link.address(), bytes = link.reader.pending(), silent_ms = timeout.0, unsaid,
                    "closing a link between nodes: it stopped in the middle of a frame"
                );
            }
            self.drop_link(slot, cx.registry, "stalled");
        }
    }

    /// Returns how many ended outgoing links have not been reported to the engine yet.
    pub(in crate::net) fn lost_links(&self) -> usize {
        self.downs.len()
    }

    /// Takes the engine input for the oldest unreported end of an outgoing link.
    pub(in crate::net) fn take_lost_link(&mut self) -> Option<Input<'static>> {
        let (link, is_refused) = self.downs.pop_front()?;
        Some(if is_refused { Input::LinkRefused { link } } else { Input::LinkDown { link } })
    }
}
