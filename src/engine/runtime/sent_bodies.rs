//! Which replica last carried a shared body to a node, so that the next ones can refer to it.

use std::sync::{Arc, Weak};

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use crate::engine::api::BodyView;
use crate::types::{JobId, NodeIndex, SpilledBody};

/// The table starts anew at this size. The jobs of one fan-out are sent close together.
const MOST_BODIES: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Location {
    Memory(usize),
    Disk(SpilledBody),
}

impl Location {
    /// `None` for a body that one job has alone.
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
    /// Keeps the address from being reused, without keeping the bytes.
    _address: Option<Weak<Vec<u8>>>,
}

/// Only looked up and never iterated, so addresses do not affect the engine's output.
#[derive(Debug, Default)]
pub(crate) struct SentBodies(HashMap<(Location, NodeIndex), Sent, FixedState>);

impl SentBodies {
    /// Another job that has carried this body to the node. Without one, `job` is noted as the one that does.
    pub(crate) fn carrier(&mut self, body: BodyView<'_>, node: NodeIndex, job: JobId) -> Option<JobId> {
        let key = (Location::of(body)?, node);
        if let Some(sent) = self.0.get(&key) {
            return (sent.job != job).then_some(sent.job);
        }
        if self.0.len() >= MOST_BODIES {
            self.0.clear();
        }
        let address = if let BodyView::Shared(bytes) = body { Some(Arc::downgrade(bytes)) } else { None };
        self.0.insert(key, Sent { job, _address: address });
        None
    }

    /// The node does not have this job, or not any more.
    pub(crate) fn forget(&mut self, body: BodyView<'_>, node: NodeIndex, job: JobId) {
        let key = Location::of(body).map(|location| (location, node));
        if let Some(key) = key.filter(|key| self.0.get(key).is_some_and(|sent| sent.job == job)) {
            self.0.remove(&key);
        }
    }
}
