//! The clients that wait for a job of one queue, in order of arrival.

use std::collections::VecDeque;

/// A generational handle of a waiting client. A stale key matches no client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WaiterKey {
    pub(crate) slot: u32,
    pub(crate) serial: u32,
}

/// The clients waiting for one queue, first come, first served.
#[derive(Debug, Default)]
pub(crate) struct Line {
    /// How many clients wait. `places` may have more entries, because stale ones are removed lazily.
    waiting: u32,
    /// Whether workers of any node fetch by a pattern that matches the queue (`queue_table/prefixes.rs`).
    pub(crate) matches_pattern: bool,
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

    /// Whether a client waits or a pattern matches, so that a new job must be signalled.
    #[inline]
    pub(crate) fn has_listeners(&self) -> bool {
        self.waiting != 0 || self.matches_pattern
    }

    /// Counts a client that leaves. Its entry is removed lazily: when it is popped, or when most entries are stale.
    pub(crate) fn leave(&mut self, is_live: impl Fn(WaiterKey) -> bool) {
        const SLACK: usize = 16;
        self.waiting -= 1;
        if self.waiting == 0 {
            self.places = None;
        } else if let Some(places) = &mut self.places
            && places.len() > 2 * self.waiting as usize + SLACK
        {
            places.retain(|key| is_live(*key));
        }
    }

    /// Appends a client. Returns false if it has just joined, as when its request names the queue twice.
    pub(crate) fn join(&mut self, key: WaiterKey) -> bool {
        let places = self.places.get_or_insert_default();
        let is_new = places.back() != Some(&key);
        if is_new {
            places.push_back(key);
            self.waiting += 1;
        }
        is_new
    }

    /// Returns the client that has waited longest, and drops the stale entries before it.
    pub(crate) fn first(&mut self, is_live: impl Fn(WaiterKey) -> bool) -> Option<WaiterKey> {
        let places = self.places.as_mut()?;
        while places.pop_front_if(|key| !is_live(*key)).is_some() {}
        places.front().copied()
    }
}
