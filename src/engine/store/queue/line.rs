//! The clients that wait for a job of one queue, in order of arrival.

use std::collections::VecDeque;

/// A generational handle of a waiting client. A stale key matches no client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WaiterKey {
    pub(crate) slot: u32,
    pub(crate) serial: u32,
}

/// A flag in `Line::polling`: a pattern in use matches the queue. It shares that field because the queue's record has
/// no byte to spare.
const WATCHED: u32 = 1 << 31;

/// The clients waiting for one queue, first come, first served.
#[derive(Debug, Default)]
pub(crate) struct Line {
    /// How many clients wait. `places` may have more entries, because stale ones are removed lazily.
    waiting: u32,
    /// How many of the clients are non-blocking and wait only while other nodes are polled, plus the flag [`WATCHED`].
    polling: u32,
    /// `None` while no client waits, so that most queues need no allocation.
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

    /// The number of blocking clients.
    pub(crate) fn blocking_count(&self) -> u32 {
        self.waiting - (self.polling & !WATCHED)
    }

    /// Whether workers fetch by a pattern that matches the queue (`queue_table/prefixes.rs`).
    pub(crate) fn is_watched(&self) -> bool {
        self.polling & WATCHED != 0
    }

    pub(crate) fn set_watched(&mut self, is_watched: bool) {
        let flag = if is_watched { WATCHED } else { 0 };
        self.polling = (self.polling & !WATCHED) | flag;
    }

    /// Whether a client waits or the queue is watched, so that a new job must be signalled.
    #[inline]
    pub(crate) fn has_listeners(&self) -> bool {
        self.waiting | self.polling != 0
    }

    /// Counts a client that leaves. Its entry is removed lazily: when it is popped, or when most entries are stale.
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

    /// Appends a client. `is_poll` says that it waits only while other nodes are polled.
    pub(crate) fn join(&mut self, key: WaiterKey, is_poll: bool) {
        self.places.get_or_insert_default().push_back(key);
        self.polling += u32::from(is_poll);
        self.waiting += 1;
    }

    /// Returns the entries in order. Some may be stale.
    pub(crate) fn entries(&self) -> impl Iterator<Item = WaiterKey> {
        self.places.iter().flat_map(|places| places.iter().copied())
    }

    /// Takes the first entry, which may be stale.
    pub(crate) fn pop_entry(&mut self) -> Option<WaiterKey> {
        self.places.as_mut()?.pop_front()
    }
}
