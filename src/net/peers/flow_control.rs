//! Tells when the links have written what bulk work has sent, so that it may send more. `engine/runtime/send_windows.rs`
//! has the other half.
//!
//! A member that reads nothing for some seconds is not waited for. Its link then reaches its bound, and is closed (`backlog.rs`).

use super::Peers;
use super::send::LinkContext;
use crate::types::UnixMillis;

/// The state of the wait for the links.
#[derive(Debug, Default)]
pub(super) struct FlowControl {
    /// How many send windows were full at the last check.
    full_windows: usize,
    /// When the last of them became full, until the links' bytes are counted for it.
    uncounted_since: Option<UnixMillis>,
    /// When the wait for the first of the awaited members ends.
    pub(super) deadline: Option<UnixMillis>,
}

impl Peers {
    /// Whether the links have written the bytes that they held when the last of the engine's `full_windows` became full. Call
    /// this after each flush, until it returns true.
    ///
    /// `deferred_since` is the time of the oldest message that has not reached its link, because its body is still on disk.
    pub(in crate::net) fn has_written_bulk(
        &mut self,
        full_windows: usize,
        deferred_since: Option<UnixMillis>,
        cx: LinkContext<'_>,
    ) -> bool {
        if std::mem::replace(&mut self.flow.full_windows, full_windows) < full_windows {
            self.flow.uncounted_since = Some(cx.now);
        }
        self.flow.deadline = None;
        if self.flow.uncounted_since.zip(deferred_since).is_some_and(|(full, deferred)| deferred <= full) {
            return false;
        }
        let counts = self.flow.uncounted_since.take().is_some();
        if counts {
            // Messages that wait for company would hold up the bulk work.
            self.flush_due(UnixMillis::NEVER, cx.registry);
        }
        for slot in Vec::from_iter(self.own.values().copied()) {
            let Some(link) = self.links.get_mut(slot) else { continue };
            if counts {
                link.backlog.ahead_of_bulk = link.output.pending();
            }
            // The kernel reports a socket as writable only when a third of its buffer is free, which takes long on a slow link.
            if link.backlog.ahead_of_bulk > 0 && link.backlog.is_unread(cx.now) {
                self.write(slot, cx.registry);
            }
            let awaited = self.links.get_mut(slot).filter(|link| link.backlog.ahead_of_bulk > 0);
            let deadline = awaited.map(|link| link.backlog.bulk_deadline(cx.now)).filter(|at| *at > cx.now);
            self.flow.deadline = self.flow.deadline.into_iter().chain(deadline).min();
        }
        if self.flow.deadline.is_none() {
            self.flow.full_windows = 0;
        }
        self.flow.deadline.is_none()
    }
}
