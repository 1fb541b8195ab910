//! Drives the spilling of bodies as `src/net/storage/spill` does, but moves every body to a segment as soon as
//! possible.
//!
//! A read completes immediately, but its reply or link is delayed by the disk's latency.
//!
//! A *segment* is a file of job bodies that have left memory. A *fetch* is work of the engine that continues once
//! its bodies are read. For each step of the engine, `process.rs` calls `read_bodies`, performs the effects, and
//! calls `after_reads`.

use std::collections::VecDeque;
use std::sync::Arc;

use disque::aof::{FileLayer as _, Names, NewSegment, SegmentReader, Seq, list_segments};
use disque::engine::{Effects, Engine, Fetch, HandedJob, Input, LinkId, SpillInput, SpillLimits};
use disque::types::{PendingBody, ReadFailure, SpilledBody};

use super::log::NAME;
use super::node::Node;
use super::plan::MS;
use super::sim_disk::SimDisk;
use super::world::{Event, Part, World};

/// A process's pending work on its segments.
#[derive(Debug, Default)]
pub struct Segments {
    pub to_write: VecDeque<Arc<NewSegment>>,
    fetches: Vec<Fetch>,
    /// Unused segments, and the AOF position that must be durable before they are deleted.
    unused: Option<(Vec<u32>, Seq)>,
    /// Whether unused segments must be kept, because loading skipped references and no rewrite has finished since.
    pub are_kept: bool,
    /// When `work_on_segments` is scheduled to run next.
    wake_at: u64,
    /// The bodies that the current step could not read. The next two fields name the links and deliveries that fail as a
    /// result.
    pub failed: Vec<PendingBody>,
    pub broken_links: Vec<LinkId>,
    pub unsent: Vec<HandedJob>,
    /// When the current step's reads complete in simulated time.
    pub ready_at: u64,
}

/// Registers the segments on a disk with an engine that is about to load.
pub fn register(disk: &SimDisk, engine: &mut Engine) -> Result<(), String> {
    let listed = list_segments(&mut disk.clone(), &Names::new(NAME)).map_err(|error| error.to_string())?;
    listed.into_iter().for_each(|(number, size)| engine.segments_mut().set_size(number, Some(size)));
    Ok(())
}

/// Reads a spilled body for the census, regardless of disk faults.
pub fn peek(disk: &SimDisk, at: SpilledBody) -> Vec<u8> {
    let file = disk.get(&Names::new(NAME).segment(at.segment)).expect("a segment that is referred to exists");
    // The body follows eight bytes of checksums.
    file[at.offset as usize + 8..][..at.len as usize].to_vec()
}

impl World {
    /// Completes the reads of a step.
    pub fn read_bodies(&mut self, node: usize, effects: &mut Effects) {
        self.nodes[node].segments.ready_at = 0;
        if !effects.needs_reads() {
            return;
        }
        let mut fetches = effects.take_fetches();
        let state = &mut self.nodes[node];
        let all = effects.pending_bodies().iter().chain(fetches.iter().flat_map(|fetch| &fetch.bodies));
        for body in all.filter(|body| !body.is_complete()) {
            body.complete(match self.now < state.disk.unreadable_until && self.disk_rng.permille(700) {
                true => Err(ReadFailure::Unreadable),
                false => SegmentReader::default().read(
                    &mut state.disk.files,
                    &Names::new(NAME),
                    body.at(),
                    body.wanted(),
                ),
            });
            state.segments.failed.extend(body.failure().map(|_| body.clone()));
            self.bodies_read += 1;
        }
        state.segments.fetches.append(&mut fetches);
        state.segments.ready_at =
            self.now + self.disk_rng.spread(self.plan.disk_latency.0, self.plan.disk_latency.1);
    }

    /// Handles failed reads and schedules the next work on segments. Call this after the effects of a step.
    pub fn after_reads(&mut self, node: usize) {
        let segments = &mut self.nodes[node].segments;
        let (links, failed) =
            (std::mem::take(&mut segments.broken_links), std::mem::take(&mut segments.failed));
        let mut unsent = std::mem::take(&mut segments.unsent);
        for link in links {
            if let Some(conn) = self.nodes[node].links.remove(&link) {
                self.close(conn, 0);
                self.step(node, Input::LinkDown { link });
            }
        }
        for body in failed {
            if body.failure() == Some(ReadFailure::Corrupt) {
                self.violate("corrupt body", format!("node {node} has lost the body of {}", body.job()));
            }
            self.step(node, Input::Spill(SpillInput::ReadFailed(&body)));
            if let Some(at) = unsent.iter().position(|job| job.id == body.job()) {
                let job = unsent.remove(at);
                self.step(node, Input::Spill(SpillInput::Postpone(&job)));
            }
        }
        if !unsent.is_empty() {
            self.step(node, Input::NotReached { jobs: &unsent });
        }
        self.plan_segment_work(node);
    }

    /// Schedules `work_on_segments` for the earliest pending work, unless it is already scheduled in time.
    pub fn plan_segment_work(&mut self, node: usize) {
        let now = self.now;
        let Node { engine: Some(engine), log: Some(log), segments, clock, life, .. } = &mut self.nodes[node]
        else {
            return;
        };
        if !self.plan.spills {
            return;
        }
        // Spilling stops while the AOF cannot be written.
        engine.segments_mut().set_limits(log.failure.is_none().then(SpillLimits::everything));
        let has_work = !segments.to_write.is_empty() || !segments.fetches.is_empty();
        let may_delete = !segments.are_kept && engine.segments().unused().next().is_some();
        let times = [
            has_work.then_some(now),
            engine
                .segments()
                .next_work()
                .map(|at| if at <= clock.tick(now) { now } else { clock.when(now, at) }),
            may_delete.then_some(now + 200 * MS),
        ];
        let Some(at) = times.into_iter().flatten().min() else { return };
        if segments.wake_at <= now || at + 3 * MS < segments.wake_at {
            segments.wake_at = at + self.disk_rng.spread(50, 3 * MS);
            let (at, life) = (segments.wake_at, *life);
            self.at(at, Event::Disk { node, life, part: Part::Segments });
        }
    }

    /// Resumes the fetches, writes one segment, deletes unused segments once that is safe, and lets the engine plan
    /// more.
    pub fn work_on_segments(&mut self, node: usize) {
        for fetch in std::mem::take(&mut self.nodes[node].segments.fetches) {
            self.step(node, Input::Spill(SpillInput::Resume(Box::new(fetch))));
        }
        let (names, state) = (Names::new(NAME), &mut self.nodes[node]);
        if state.engine.is_some()
            && let Some(segment) = state.segments.to_write.pop_front()
        {
            let result = segment.write(&mut state.disk.files, &names).ok();
            self.step(node, Input::Spill(SpillInput::Written { number: segment.number(), result }));
        }
        let Node { engine: Some(engine), log: Some(log), segments, disk, .. } = &mut self.nodes[node] else {
            return;
        };
        if !segments.are_kept && engine.segments().unused().next().is_some() {
            let (numbers, position) =
                segments.unused.get_or_insert_with(|| (engine.segments().unused().collect(), log.position()));
            if log.await_durable(*position) {
                for number in
                    numbers.drain(..).filter(|number| disk.files.remove(&names.segment(*number)).is_ok())
                {
                    engine.segments_mut().set_size(number, None);
                }
                segments.unused = None;
            }
        }
        self.step(node, Input::Spill(SpillInput::Work));
    }
}
