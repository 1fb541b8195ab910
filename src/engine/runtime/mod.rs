//! What every layer above needs: the time, randomness, blocked clients, events, the outbox, and scatter-gather.

pub(crate) mod blocked;
pub(crate) mod effort;
pub(crate) mod event;
pub(crate) mod gather;
pub(crate) mod handles;
mod outbox;
mod sent_bodies;

use std::collections::VecDeque;

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use crate::engine::api::settings::EngineSettings;
use crate::types::UnixMillis;
use blocked::Blocked;
use effort::Effort;
use event::Event;
use outbox::Outbox;
use sent_bodies::SentBodies;

/// The surroundings of a step.
pub(crate) struct Runtime {
    pub(crate) settings: EngineSettings,
    pub(crate) now: UnixMillis,
    /// Cryptographic, for job and node IDs, which nobody must be able to guess.
    pub(crate) ids: StdRng,
    /// For everything else, so that one more draw here does not change every ID of a test.
    pub(crate) rng: StdRng,
    pub(crate) blocked: Blocked,
    /// What the router has yet to deliver, in order.
    pub(crate) events: VecDeque<Event>,
    pub(crate) outbox: Outbox,
    pub(crate) sent_bodies: SentBodies,
    /// Until then there is no background work to do.
    pub(crate) work_at: UnixMillis,
    pub(crate) effort: Effort,
    /// This node has just joined or restarted, and may not know all members and policies yet.
    pub(crate) is_joining: bool,
}

impl Runtime {
    /// Returns the runtime, and the seed for hash tables.
    pub(crate) fn new(settings: EngineSettings, seed: [u8; 32], now: UnixMillis) -> (Runtime, u64) {
        // Any other seed will do for the second generator, as long as it follows from the first.
        let (mut ids, rng) = (StdRng::from_seed(seed), StdRng::from_seed(seed.map(|byte| !byte)));
        let table_seed = ids.next_u64();
        let blocked = Blocked::new(table_seed);
        let (events, work_at, effort) = (VecDeque::new(), UnixMillis::NEVER, Effort::default());
        let (outbox, sent_bodies, is_joining) = (Outbox::default(), SentBodies::default(), false);
        (
            Runtime {
                settings,
                now,
                ids,
                rng,
                blocked,
                events,
                outbox,
                sent_bodies,
                work_at,
                effort,
                is_joining,
            },
            table_seed,
        )
    }

    /// There is background work that must go on at this time, if not before.
    #[inline]
    pub(crate) fn work_by(&mut self, at: UnixMillis) {
        self.work_at = self.work_at.min(at);
    }
}
