//! The services that all higher layers of the engine use: settings, random numbers, blocked clients, events,
//! the outbox, send windows, and scatter-gather.

pub(crate) mod blocked;
pub(crate) mod effort;
pub(crate) mod event;
pub(crate) mod gather;
pub(crate) mod handles;
mod outbox;
mod send_windows;
mod sent_bodies;

use crate::engine::api::EngineSettings;
use crate::types::UnixMillis;

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use crate::types::NodeSet;
use blocked::Blocked;
use outbox::Outbox;
use send_windows::SendWindows;
use sent_bodies::SentBodies;

// Re-exports of the types that most engine files need.
pub(crate) use blocked::WaitsFor;
pub(crate) use event::{Event, Lifecycle};
pub(crate) use gather::{Gather, Gathered};
pub(crate) use handles::{JobIndex, QueueId};
pub(crate) use send_windows::Bulk;

/// The engine's state that concerns neither jobs nor membership.
pub(crate) struct Runtime {
    pub(crate) settings: EngineSettings,
    /// The generator for job and node IDs. It is cryptographic, because IDs must not be guessable.
    pub(crate) ids: StdRng,
    /// The generator for everything else. It is separate, so that an added draw does not change every ID in a
    /// test.
    pub(crate) rng: StdRng,
    pub(crate) blocked: Blocked,
    pub(crate) outbox: Outbox,
    pub(crate) sent_bodies: SentBodies,
    pub(crate) windows: SendWindows,
    /// This node has just joined or restarted, and may not know all members and policies yet.
    pub(crate) is_joining: bool,
    /// When this node last finished joining, if it has peers.
    pub(crate) joined_at: Option<UnixMillis>,
    /// The nodes that have just returned, and are being sent the job ends that they missed
    /// (`features/catch_up.rs`).
    pub(crate) catching_up: NodeSet,
}

impl Runtime {
    /// Returns the runtime, and the seed for hash tables.
    pub(crate) fn new(settings: EngineSettings, seed: [u8; 32]) -> (Runtime, u64) {
        // The second generator needs a different seed that is derived from the first.
        let (mut ids, rng) = (StdRng::from_seed(seed), StdRng::from_seed(seed.map(|byte| !byte)));
        let table_seed = ids.next_u64();
        let (blocked, outbox, sent_bodies) =
            (Blocked::new(table_seed), Outbox::default(), SentBodies::default());
        (
            Runtime {
                windows: SendWindows::new(settings.maxmemory),
                settings,
                ids,
                rng,
                blocked,
                outbox,
                sent_bodies,
                is_joining: false,
                joined_at: None,
                catching_up: NodeSet::EMPTY,
            },
            table_seed,
        )
    }
}
