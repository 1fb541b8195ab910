//! Records which nodes store each job, after every event that changes a node's jobs.
//!
//! The census reads what JSCAN shows. It supplies facts that the model has to explain, such as a job that is gone or has too
//! few replicas. It does not read why the engine ended a job.
//!
//! `cluster.rs` calls `scan` for one node at a time. Jobs are identified by their index in `jobs`. Each job gets a
//! new `Sample` whenever the set of nodes that store or queue it changes.

use std::collections::BTreeSet;

use disque::aof::{JobRecord, Record};
use disque::engine::{Engine, Walk};
use disque::types::extras::{ATTRIBUTES, DEAD_LETTER, GROUP, PREPARED, PRIORITY, Pairs};
use disque::types::{BodyArg, JobId, JobImage, SpilledBody};
use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::super::sim_disk::SimDisk;
use super::super::spill;
use super::MS;
use super::history::{Job, Sample, from_unix_ms, text};
use super::scenario::Nodes;

#[derive(Default)]
pub struct Census {
    /// Every job that has been seen, in the order of first appearance.
    pub jobs: Vec<Job>,
    /// The jobs of which a node has a copy.
    pub live: BTreeSet<usize>,
    /// The jobs that were prepared and not committed when they were first seen.
    pub prepared: BTreeSet<usize>,
    /// The jobs that have each ID. There can be several, because the two sides of a partition can each create a
    /// successor of one job (`ACKJOB … THEN`), with the same ID and different bodies.
    by_id: HashMap<JobId, Vec<usize>, FixedState>,
    /// For each job, the number of the last scan that saw it, and whether it was queued.
    seen: Vec<(u64, bool)>,
    /// The number of the latest scan.
    scans: u64,
}

impl Census {
    /// Records which jobs `node` stores and queues now. Bodies that are spilled are read from `disk`.
    pub fn scan(&mut self, node: usize, engine: &Engine, disk: &SimDisk, now: u64) {
        self.scans += 1;
        let mut walk = Walk::Start;
        while matches!(walk, Walk::Start | Walk::Jobs(_)) {
            walk = engine.walk(walk, usize::MAX, |record| {
                if let Record::Job(JobRecord { image, .. }) = record {
                    let index = match SpilledBody::of(&image.extras) {
                        Some(at) => self.index_of(&JobImage {
                            body: BodyArg::Owned(spill::peek(disk, at)),
                            ..image.clone()
                        }),
                        None => self.index_of(image),
                    };
                    self.seen[index] = (self.scans, image.state == JobRecord::QUEUED);
                    // The job is new, or no node had it any more, so it is not in `live`.
                    if self.jobs[index].samples.last().is_none_or(|sample| sample.held == 0) {
                        self.live.insert(index);
                    }
                }
            });
        }
        self.update(node, now);
    }

    /// Records that the node has lost all its jobs.
    pub fn clear(&mut self, node: usize, now: u64) {
        self.scans += 1;
        self.update(node, now);
    }

    /// Adds a sample to each job whose state at `node` has changed with the latest scan, and removes from `live` the
    /// jobs that no node stores.
    fn update(&mut self, node: usize, now: u64) {
        let bit: Nodes = 1 << node;
        let set_bit = |set: Nodes, is_in: bool| if is_in { set | bit } else { set & !bit };
        self.live.retain(|index| {
            let (scan, queued) = self.seen[*index];
            let samples = &mut self.jobs[*index].samples;
            let (last, is_here) = (samples.last().copied().unwrap_or_default(), scan == self.scans);
            let next = Sample {
                at: now,
                held: set_bit(last.held, is_here),
                queued: set_bit(last.queued, is_here && queued),
            };
            if (next.held, next.queued) != (last.held, last.queued) {
                samples.push(next);
            }
            next.held != 0
        });
    }

    /// Returns the index of the job that `image` is a replica of, and adds the job if it is new. Also records the
    /// replica's expiry time.
    fn index_of(&mut self, image: &JobImage<'_>) -> usize {
        let known = self.by_id.entry(image.id).or_default();
        // The jobs of a schedule share their body, so their `due` attribute tells them apart.
        let due =
            Pairs::new(image.extras.get(ATTRIBUTES).unwrap_or_default()).find(|(name, _)| *name == b"due");
        let is_same = |job: &Job| {
            job.body.as_bytes() == image.body.bytes()
                && job.queue.as_bytes() == &*image.queue
                && job.attribute("due").map(str::as_bytes) == due.map(|(_, time)| time)
        };
        if let Some(index) = known.iter().find(|index| is_same(&self.jobs[**index])) {
            // A replica's TTL is longer by the latency of its link.
            let job = &mut self.jobs[*index];
            let expires = from_unix_ms(image.expires_at.0);
            job.expires = job.expires.min(expires);
            job.expires_last = job.expires_last.max(expires);
            return *index;
        }
        let index = self.jobs.len();
        known.push(index);
        if image.extras.get(PREPARED).is_some() {
            self.prepared.insert(index);
        }
        self.jobs.push(describe(image));
        self.seen.push((0, false));
        index
    }
}

/// Converts a replica into the history's record of a job, as yet without samples.
fn describe(image: &JobImage<'_>) -> Job {
    let pairs = |tag| {
        Pairs::new(image.extras.get(tag).unwrap_or_default()).map(|(name, value)| (text(name), text(value)))
    };
    Job {
        id: text(&image.id.text()),
        queue: text(&image.queue),
        body: text(image.body.bytes()),
        attributes: pairs(ATTRIBUTES)
            .chain(super::model::filters::body_field(&text(image.body.bytes())))
            .collect(),
        group: image.extras.get(GROUP).map(text),
        priority: image.extras.integer(PRIORITY).unwrap_or(0),
        dead_from: pairs(DEAD_LETTER).find(|(name, _)| name == "from").map(|(_, queue)| queue),
        created: from_unix_ms(image.ctime.millis().0),
        expires: from_unix_ms(image.expires_at.0),
        expires_last: from_unix_ms(image.expires_at.0),
        retry: image.retry.millis().0 * MS,
        replicate: image.replicate,
        samples: Vec::new(),
    }
}
