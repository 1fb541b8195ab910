//! What every layer above needs: settings, randomness, blocked clients, events, the outbox, and scatter-gather.

pub(crate) mod blocked;
pub(crate) mod effort;
pub(crate) mod event;
pub(crate) mod gather;
pub(crate) mod handles;
mod outbox;
mod sent_bodies;

use crate::engine::api::EngineSettings;
use crate::types::UnixMillis;

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use crate::types::NodeSet;
use blocked::Blocked;
use outbox::Outbox;
use sent_bodies::SentBodies;

// What most files of the higher layers need.
pub(crate) use blocked::WaitsFor;
pub(crate) use event::{Event, Lifecycle};
pub(crate) use gather::{Gather, Gathered};
pub(crate) use handles::{JobIndex, QueueId};

/// The surroundings of a step.
pub(crate) struct Runtime {
    pub(crate) settings: EngineSettings,
    /// Cryptographic, for job and node IDs, which nobody must be able to guess.
    pub(crate) ids: StdRng,
    /// For everything else, so that one more draw here does not change every ID of a test.
    pub(crate) rng: StdRng,
    pub(crate) blocked: Blocked,
    pub(crate) outbox: Outbox,
    pub(crate) sent_bodies: SentBodies,
    /// This node has just joined or restarted, and may not know all members and policies yet.
    pub(crate) is_joining: bool,
    /// When that was last over, if it has peers.
    pub(crate) joined_at: Option<UnixMillis>,
    /// The nodes that have just returned, and are being sent the ends that they have missed (`features/catch_up.rs`).
    pub(crate) catching_up: NodeSet,
}

impl Runtime {
    /// Returns the runtime, and the seed for hash tables.
    pub(crate) fn new(settings: EngineSettings, seed: [u8; 32]) -> (Runtime, u64) {
        // Any other seed will do for the second generator, as long as it follows from the first.
        let (mut ids, rng) = (StdRng::from_seed(seed), StdRng::from_seed(seed.map(|byte| !byte)));
        let table_seed = ids.next_u64();
        let (blocked, outbox, sent_bodies) =
            (Blocked::new(table_seed), Outbox::default(), SentBodies::default());
        (
            Runtime {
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
