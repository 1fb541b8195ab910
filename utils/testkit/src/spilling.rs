//! Drives an engine so that every body is in a segment before the next step, and every read is complete at once.
//!
//! A *segment* is a file of job bodies that have left memory. A *fetch* is work of the engine that continues once
//! its bodies are read. A test calls `start` once, and `after_step` after each step of the engine.

use disque::aof::{FileLayer as _, Names, SegmentReader};
use disque::engine::{Control, Effect, Effects, Engine, Input, Persistence, SpillInput, SpillLimits};
use disque::types::{PendingBody, UnixMillis};

use super::sim_disk::SimDisk;

#[derive(Default)]
pub struct Spilling {
    disk: SimDisk,
    /// How many bodies were read.
    pub reads: u64,
}

impl Spilling {
    pub fn start(engine: &mut Engine, now: UnixMillis) -> Spilling {
        // Use `Once`, because a permanent AOF would change the reply to SYNC.
        engine.step(now, Input::Control(Control::Persist(Persistence::Once)), &mut Effects::new());
        engine.segments_mut().set_limits(Some(SpillLimits::everything()));
        Spilling::default()
    }

    /// Completes the effects of a step.
    pub fn after_step(&mut self, engine: &mut Engine, now: UnixMillis, effects: &mut Effects) {
        let names = Names::new("disque.aof");
        let mut fetches = effects.take_fetches();
        while let Some(fetch) = fetches.pop() {
            self.read(&fetch.bodies, &names);
            engine.step(now, Input::Spill(SpillInput::Resume(Box::new(fetch))), effects);
            fetches.append(&mut effects.take_fetches());
        }
        self.read(effects.pending_bodies(), &names);
        while engine.segments().next_work().is_some_and(|at| at <= now) {
            let mut work = Effects::new();
            engine.step(now, Input::Spill(SpillInput::Work), &mut work);
            for effect in work.iter() {
                let Effect::WriteSegment(segment) = effect else {
                    panic!("nobody notices spilling: {effect:?}")
                };
                let result = Some(segment.write(&mut self.disk, &names).expect("the disk works"));
                let written = SpillInput::Written { number: segment.number(), result };
                engine.step(now, Input::Spill(written), &mut Effects::new());
            }
        }
        for number in engine.segments().unused().collect::<Vec<_>>() {
            self.disk.remove(&names.segment(number)).expect("it exists");
            engine.segments_mut().set_size(number, None);
        }
    }

    fn read(&mut self, bodies: &[PendingBody], names: &Names) {
        for body in bodies {
            self.reads += 1;
            body.complete(SegmentReader::default().read(&mut self.disk, names, body.at(), body.wanted()));
            assert_eq!(body.failure(), None);
        }
    }
}
