//! Remembers which replica carried a shared body to each node, so that later replicas can refer to that job
//! instead of repeating the body.

use std::sync::{Arc, Weak};

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use crate::engine::api::BodyView;
use crate::types::{JobId, NodeIndex, SpilledBody};

/// The table is cleared at this size. That loses little, because the jobs of one fan-out are sent close
/// together.
const MAX_BODIES: usize = 4096;

/// Identifies a body by its address in memory, or by its place on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Location {
    Memory(usize),
    Disk(SpilledBody),
}

impl Location {
    /// Returns `None` for a small body, which is never shared.
    fn of(body: BodyView<'_>) -> Option<Location> {
        match body {
            BodyView::Small(_) => None,
            BodyView::Shared(bytes) => Some(Location::Memory(Arc::as_ptr(bytes).addr())),
            BodyView::Spilled(at) => Some(Location::Disk(at)),
        }
    }
}

#[derive(Debug)]
struct Sent {
    job: JobId,
    /// Prevents the address from being reused, without keeping the bytes alive.
    _address: Option<Weak<Vec<u8>>>,
}

/// The job that carried each body to each node. The map is never iterated, so memory addresses do not affect
/// the engine's output.
#[derive(Debug, Default)]
pub(crate) struct SentBodies(HashMap<(Location, NodeIndex), Sent, FixedState>);

impl SentBodies {
    /// Returns another job that has carried this body to `node`. If there is none, records `job` as the
    /// carrier.
    pub(crate) fn carrier(&mut self, body: BodyView<'_>, node: NodeIndex, job: JobId) -> Option<JobId> {
        let key = (Location::of(body)?, node);
        if let Some(sent) = self.0.get(&key) {
            return (sent.job != job).then_some(sent.job);
        }
        if self.0.len() >= MAX_BODIES {
            self.0.clear();
        }
        let address = if let BodyView::Shared(bytes) = body { Some(Arc::downgrade(bytes)) } else { None };
        self.0.insert(key, Sent { job, _address: address });
        None
    }

    /// Removes `job` as the carrier of this body, because `node` does not have that job.
    pub(crate) fn forget(&mut self, body: BodyView<'_>, node: NodeIndex, job: JobId) {
        let key = Location::of(body).map(|location| (location, node));
        if let Some(key) = key.filter(|key| self.0.get(key).is_some_and(|sent| sent.job == job)) {
            self.0.remove(&key);
        }
    }
}
