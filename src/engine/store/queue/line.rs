//! The clients that wait for a job of one queue, in order of arrival.

use std::collections::VecDeque;

/// A waiting client's place; a stale key hits nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WaiterKey {
    pub(crate) slot: u32,
    pub(crate) serial: u32,
}

/// Marks a queue that a pattern in use matches. It shares a field because the record of a queue has no byte to spare.
const WATCHED: u32 = 1 << 31;

/// The clients waiting for one queue, first come, first served.
#[derive(Debug, Default)]
pub(crate) struct Line {
    waiting: u32,
    /// How many of them want an answer at once, which other nodes are asked for; and [`WATCHED`].
    polling: u32,
    /// `None` if nobody waited since the line was empty: most queues need no room for it.
    #[allow(clippy::box_collection, reason = "8 bytes instead of 32 in the record of every queue")]
    places: Option<Box<VecDeque<WaiterKey>>>,
}

impl Line {
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting == 0
    }

    pub(crate) fn len(&self) -> u32 {
        self.waiting
    }

    /// How many wait until there is a job.
    pub(crate) fn waiting_for_long(&self) -> u32 {
        self.waiting - (self.polling & !WATCHED)
    }

    pub(crate) fn is_watched(&self) -> bool {
        self.polling & WATCHED != 0
    }

    pub(crate) fn set_watched(&mut self, is_watched: bool) {
        self.polling = self.polling & !WATCHED | if is_watched { WATCHED } else { 0 };
    }

    /// Whether a client waits or the queue is watched, so that a new job must be signalled.
    #[inline]
    pub(crate) fn has_listeners(&self) -> bool {
        self.waiting | self.polling != 0
    }

    /// A client leaves the line. Its place stays until it is skipped, or the line is mostly void.
    pub(crate) fn leave(&mut self, is_poll: bool, is_live: impl Fn(WaiterKey) -> bool) {
        const SLACK: usize = 16;
        self.waiting -= 1;
        self.polling -= u32::from(is_poll);
        if self.waiting == 0 {
            self.places = None;
        } else if let Some(places) = &mut self.places
            && places.len() > 2 * self.waiting as usize + SLACK
        {
            places.retain(|key| is_live(*key));
        }
    }

    pub(crate) fn join(&mut self, key: WaiterKey, is_poll: bool) {
        self.places.get_or_insert_default().push_back(key);
        self.polling += u32::from(is_poll);
        self.waiting += 1;
    }

    /// Takes the first place, which may be void.
    pub(crate) fn pop_place(&mut self) -> Option<WaiterKey> {
        self.places.as_mut()?.pop_front()
    }
}
