//! Drives an engine so that every body is in a segment before the next step, and every read is complete at once.
//!
//! A *segment* is a file of job bodies that have left memory. A *fetch* is work of the engine that continues once
//! its bodies are read. A test calls `start` once, and `after_step` after each step of the engine.

use disque::aof::{FileLayer as _, Names, SegmentReader};
use disque::engine::spill::{self, SpillLimits};
use disque::engine::{Control, Effects, Engine, Input, Persistence};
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
        spill::set_limits(engine, Some(SpillLimits::everything()));
        Spilling::default()
    }

    /// Completes the effects of a step.
    pub fn after_step(&mut self, engine: &mut Engine, now: UnixMillis, effects: &mut Effects) {
        let names = Names::new("disque.aof");
        let mut fetches = effects.take_fetches();
        while let Some(fetch) = fetches.pop() {
            self.read(&fetch.bodies, &names);
            spill::resume(engine, now, fetch, effects);
            fetches.append(&mut effects.take_fetches());
        }
        self.read(effects.pending_bodies(), &names);
        while spill::next_work(engine).is_some_and(|at| at <= now) {
            let mut own = Effects::new();
            if let Some(segment) = spill::work(engine, now, &mut own).to_write {
                let unmoved = segment.write(&mut self.disk, &names).expect("the disk works");
                spill::written(engine, now, segment.number(), Some(unmoved));
            }
            assert!(own.is_empty(), "nobody notices spilling: {own:?}");
        }
        for number in spill::unused(engine).collect::<Vec<_>>() {
            self.disk.remove(&names.segment(number)).expect("it exists");
            spill::set_segment_size(engine, number, None);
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
