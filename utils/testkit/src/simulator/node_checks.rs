//! Inspects the nodes' jobs from outside. It checks that an end is final, that no node forgets an acknowledgement while another
//! would still deliver the job, and that some other holder knows of each replica.
//!
//! A *holder* is a node that stores a replica. `process.rs` calls `look_at_acks` at each *audit*, the periodic check
//! of a node. The *ledger* is the checker that knows what clients were told.

use disque::aof::{JobRecord, Record};
use disque::bus::{NodeFlags, NodeLine};
use disque::engine::{Engine, Walk};
use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet};

use disque::types::{NodeId, UnixMillis};

use super::checker::{Id, text};
use super::plan::{Kind, SECOND};
use super::world::World;

pub type IdSet = HashSet<Id, FixedState>;

/// The minimum time for which a node keeps the tombstone of a removed job, so that a late message does not bring it
/// back.
const REMEMBERED: u64 = 50 * SECOND;

/// What a node knows of jobs, or knew when its process ended.
#[derive(Clone, Debug, Default)]
pub struct Known {
    /// The jobs that have not ended.
    pub active: IdSet,
    /// The jobs whose acknowledgement the node remembers.
    pub acked: IdSet,
    /// The jobs of `acked` of which the node is a holder. A non-holder may leave it to such a node to spread the
    /// acknowledgement.
    pub collects: IdSet,
    /// At-most-once jobs of `active` that wait in their queue or for their time. Nobody else will queue them.
    pub waiting_once: IdSet,
    /// The jobs that were just transferred here, and whose records were not yet safe. The node had not confirmed them.
    pub arriving: IdSet,
    /// How many holders each job had, if the disk may lack records.
    pub holders: HashMap<Id, usize, FixedState>,
    /// Whether everything that the node has confirmed must survive the end of its process.
    pub keeps: bool,
    /// Whether everything that was confirmed with SYNC must survive it.
    pub keeps_synced: bool,
}

/// What one audit saw, for comparison in the next.
#[derive(Debug, Default)]
pub struct Seen {
    at: u64,
    acked: IdSet,
    collects: IdSet,
}

impl Known {
    pub fn of(engine: &Engine) -> Known {
        let mut known = Known::default();
        walk(engine, |record| match record {
            Record::Job(job) => {
                let id = job.image.id.text();
                known.active.insert(id);
                let waits = job.image.state == JobRecord::QUEUED || !job.requeue_at.is_never();
                if job.image.retry.is_zero() && waits {
                    known.waiting_once.insert(id);
                }
            }
            Record::Acked(acked) => {
                known.acked.insert(acked.id.text());
                if acked.holders.contains(&engine.me()) {
                    known.collects.insert(acked.id.text());
                }
            }
            _ => {}
        });
        known
    }
}

/// When the jobs of a node expire, by its clock.
pub fn lives(engine: &Engine) -> Vec<(Id, UnixMillis)> {
    let mut lives = Vec::new();
    walk(engine, |record| {
        if let Record::Job(job) = record {
            lives.push((job.image.id.text(), job.image.expires_at));
        }
    });
    lives
}

/// Returns how many holders a node knows for each unfinished job.
pub fn holder_counts(engine: &Engine) -> HashMap<Id, usize, FixedState> {
    let mut counts = HashMap::default();
    walk(engine, |record| {
        if let Record::Job(JobRecord { image, .. }) = record {
            counts.insert(image.id.text(), image.nodes.len());
        }
    });
    counts
}

fn walk(engine: &Engine, mut show: impl FnMut(&Record<'_>)) {
    let mut walk = Walk::Start;
    while walk != Walk::Done {
        walk = engine.walk(walk, usize::MAX, &mut show);
    }
}

/// The at-most-once jobs that are in no queue, and that the node will not queue by itself.
pub fn parked(engine: &Engine) -> Vec<Id> {
    let mut parked = Vec::new();
    walk(engine, |record| {
        if let Record::Job(JobRecord { image, requeue_at }) = record
            && image.retry.is_zero()
            && image.state == JobRecord::ACTIVE
            && requeue_at.is_never()
            && image.nodes.len() > 1
        {
            parked.push(image.id.text());
        }
    });
    parked
}

impl World {
    /// Returns what a node knows, or what it knew when its process ended.
    pub fn known_at(&self, node: usize) -> Known {
        let state = &self.nodes[node];
        match (&state.engine, &state.remembers) {
            (Some(engine), _) => Known::of(engine),
            (None, Some(known)) => known.clone(),
            (None, None) => Known::default(),
        }
    }

    /// Counts a node's unacknowledged jobs, except those that still wait for replication.
    pub fn unfinished_jobs(&self, node: usize) -> u64 {
        let counts = self.nodes[node].engine.as_ref().map(Engine::job_counts);
        counts.map_or(0, |[_, active, queued, _]| active + queued)
    }

    /// Records that a draining node has removed its replica after another node confirmed one. That counts as a loss of data
    /// only if fewer nodes stay than the producer was promised replicas. Otherwise the drain had to keep that number. For a
    /// SYNC job, a node counts only if the draining node can know that it has an AOF.
    pub fn copy_was_removed(&mut self, node: usize, id: &Id) {
        // A fault may have taken the new copy while its confirmation was on the way. Then that copy was the last one.
        if self.ledger.has_lost_a_copy(id) {
            let is_gone = (0..self.nodes.len()).all(|other| !self.known_at(other).active.contains(id));
            self.ledger.unstored_copy_lost(id, is_gone);
        }
        let Some(engine) = &self.nodes[node].engine else { return };
        let (reachable, promised) =
            (engine.cluster_info().reachable_nodes, self.ledger.replicas_guaranteed(id));
        let on_disks = self.ledger.is_on_disks(id);
        let counts = |other: &usize| *other != node && (!on_disks || self.nodes[*other].log.is_some());
        let others: Vec<usize> = (0..self.nodes.len()).filter(counts).collect();
        let takers = others.iter().filter(|other| !on_disks || self.can_learn_of_aof(node, **other)).count();
        if reachable.min(takers as u64) >= u64::from(promised) {
            return;
        }
        let copies = others.into_iter().filter(|other| self.known_at(*other).active.contains(id)).count();
        if copies < promised as usize {
            self.ledger.copy_withdrawn(id, self.nodes[node].log.is_some());
        }
    }

    /// Whether a node has a working link to another one that stays, with a protocol version that says whether it has an AOF.
    fn can_learn_of_aof(&self, node: usize, other: usize) -> bool {
        let (Some(engine), Some(peer)) = (&self.nodes[node].engine, &self.nodes[other].engine) else {
            return false;
        };
        let is_well = |line: &NodeLine| line.connected && line.flags == NodeFlags::NONE;
        self.plan.rc1 & (1 << node | 1 << other) == 0
            && engine.known_nodes().nodes.iter().any(|line| line.id == peer.header().sender && is_well(line))
    }

    /// Compares a node's acknowledgements with those at the previous audit.
    pub fn look_at_acks(&mut self, node: usize) {
        let now = self.now;
        let Some(engine) = &self.nodes[node].engine else { return };
        let known = Known::of(engine);
        let before = std::mem::take(&mut self.nodes[node].seen);
        if now < before.at + REMEMBERED {
            let again = before.acked.iter().find(|id| known.active.contains(*id));
            if let Some(id) = again {
                let text = format!("{} at node {node}", text(id));
                self.violate("acknowledged job is active again", text);
            }
            self.check_forgotten(node, now, &before.collects, &known);
        }
        self.nodes[node].seen = Seen { at: now, acked: known.acked, collects: known.collects };
    }

    /// Checks that a node forgets an acknowledgement only when all holders know of it. Skipped during faults that remove
    /// replicas or acknowledgements.
    fn check_forgotten(&mut self, node: usize, now: u64, before: &IdSet, known: &Known) {
        // With 85 % of memory in use, a few more jobs are enough to cause the eviction of acknowledgements.
        let takes_away =
            [Kind::Forget, Kind::NewId, Kind::Flush, Kind::Merge, Kind::MemoryHigh, Kind::MemoryCritical];
        let is_checked = self.plan.rc1 == 0
            && self.plan.second_cluster == 0
            && !self.plan.faults.iter().any(|fault| takes_away.contains(&fault.kind));
        if !is_checked {
            return;
        }
        let mut forgotten: Vec<Id> = before.difference(&known.acked).copied().collect();
        if forgotten.is_empty() {
            return;
        }
        // A node that leaves has given the acknowledgement to one that stays.
        for other in (0..self.nodes.len()).filter(|other| *other != node && self.is_leaving(node)) {
            let collects = self.known_at(other).collects;
            forgotten.retain(|id| !collects.contains(id));
        }
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            let others = self.known_at(other);
            let left = forgotten.iter().find(|id| {
                let ended = self.ledger.may_have_expired(id, now);
                others.active.contains(*id) && self.ledger.is_done(id) && !ended
            });
            if let Some(id) = left {
                let text = format!("{} by node {node}, and node {other} has it", text(id));
                return self.violate("forgotten while somebody has it", text);
            }
        }
    }

    /// Returns the jobs for which some node has a completion record.
    pub fn jobs_with_outcome(&self) -> IdSet {
        let mut with_outcome = IdSet::default();
        for engine in self.nodes.iter().filter_map(|node| node.engine.as_ref()) {
            walk(engine, |record| {
                if let Record::Trace { id, .. } = record {
                    with_outcome.insert(id.text());
                }
            });
        }
        with_outcome
    }

    /// Counts replicas, and those that none of the other holders knows of.
    pub fn count_holders(&mut self) {
        let mut holders: HashMap<Id, Vec<(NodeId, Vec<NodeId>)>, FixedState> = HashMap::default();
        for state in &self.nodes {
            let Some(engine) = &state.engine else { continue };
            walk(engine, |record| {
                if let Record::Job(job) = record {
                    let known = job.image.nodes.to_vec();
                    holders.entry(job.image.id.text()).or_default().push((engine.me(), known));
                }
            });
        }
        for views in holders.values().filter(|views| views.len() > 1) {
            for (holder, _) in views {
                let others = views.iter().filter(|(other, _)| other != holder);
                let known = others.into_iter().any(|(_, nodes)| nodes.contains(holder));
                self.ledger.counts.copies_seen += 1;
                self.ledger.counts.copies_unknown += u64::from(!known);
            }
        }
    }
}
