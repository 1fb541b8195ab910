//! Bodies that the system refuses to read. A bad sector looks like this, and so does a passing fault.

use std::collections::BTreeMap;

use crate::types::{Millis, SpilledBody, UnixMillis};

/// A body whose reads fail for so long counts as lost.
const PERSISTENT: Millis = Millis(2000);
/// After so long without another failure, the fault is taken to have passed.
const FORGOTTEN_AFTER: Millis = Millis(60_000);
const MOST_BODIES: usize = 10_000;

/// The first and the last failure of each body.
#[derive(Debug, Default)]
pub(crate) struct Unreadable(BTreeMap<SpilledBody, (UnixMillis, UnixMillis)>);

impl Unreadable {
    /// Notes a failed read. True if the fault has lasted.
    pub(crate) fn persists(&mut self, at: SpilledBody, now: UnixMillis) -> bool {
        if self.0.len() >= MOST_BODIES && !self.0.contains_key(&at) {
            self.0.pop_first();
        }
        let (first, last) = self.0.entry(at).or_insert((now, now));
        if now.since(std::mem::replace(last, now)) > FORGOTTEN_AFTER {
            *first = now;
        }
        now.since(*first) >= PERSISTENT
    }
}
