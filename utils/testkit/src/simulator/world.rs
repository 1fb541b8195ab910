//! The simulation's state and its event queue. Events run in order of time, and then in the order in which they were scheduled.
//!
//! A run has a fault phase and then a recovery phase (`calm`). The other files of the simulator add methods to
//! `World`. Times are simulated microseconds. `life` in an event numbers the node's process, so that events of an
//! earlier process are ignored.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use disque::engine::EngineSettings;
use disque::types::Millis;
use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::checker::Ledger;
use super::client::{Client, Role};
use super::clock::NodeClock;
use super::coverage::Coverage;
use super::history::Scope;
use super::idle_traffic::Said;
use super::matching::Meeting;
use super::node::Node;
use super::plan::{Kind, MS, Plan, SECOND};
use super::rng::Rng;
use super::trace::{Talk, Trace};
use super::wire::{Conn, Net};
use super::{unique_keys, workloads};

/// A scheduled event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    /// A deadline of a node's engine is due.
    Wake { node: usize, life: u32 },
    /// The first segment of a pipe arrives. `way` is the direction.
    Arrive { conn: u64, way: usize },
    /// A connection attempt reaches the other machine, or is retried.
    Connect { conn: u64 },
    /// The side that opened a connection learns that it is established.
    Up { conn: u64 },
    /// One end learns that its connection is closed.
    Gone { conn: u64, end: usize },
    /// A client's timer.
    Client { client: usize, turn: u32 },
    /// A scheduled fault begins, ends, or takes its next step.
    Fault { index: usize, phase: Phase },
    /// The fault phase ends, and the recovery phase begins.
    Calm,
    /// One of a node's disk threads, or its event loop, continues its work on the AOF.
    Disk { node: usize, life: u32, part: Part },
    /// The operator repairs the membership, and checks whether the cluster is idle.
    Operate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Begin,
    /// The next step of a fault that repeats, such as a flapping link.
    Flap,
    End,
}

/// The part of the server that a disk event runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// The writer thread returns from a disk call.
    Writer,
    /// The writer thread's timer fires.
    Timer,
    /// The helper thread runs a background task.
    Helper,
    /// The event loop continues a rewrite.
    Walk,
    /// The loop checks whether a rewrite can begin, and whether a write is overdue.
    Look,
    /// The threads that write and read segments continue.
    Segments,
}

pub struct World {
    pub plan: Plan,
    pub now: u64,
    events: BinaryHeap<Reverse<(u64, u64, Event)>>,
    sequence: u64,
    pub events_done: u64,
    pub nodes: Vec<Node>,
    pub clients: Vec<Client>,
    pub conns: HashMap<u64, Conn, FixedState>,
    pub next_conn: u64,
    pub net: Net,
    /// Pipes whose first segment waits for a partition to heal.
    pub stalled: BTreeSet<(u64, usize)>,
    /// Client connections whose next request can be run.
    pub resume: Vec<u64>,
    /// The output of the current step, by connection and direction.
    pub out: Vec<super::process::Written>,
    /// Buffers to use again.
    pub spare: Vec<Vec<u8>>,
    /// The random numbers of the network. Faults and disks have their own, so that one does not shift the draws of
    /// another.
    pub net_chance: Rng,
    pub fault_chance: Rng,
    pub disk_rng: Rng,
    /// The invariant checker.
    pub ledger: Ledger,
    pub trace: Trace,
    pub coverage: Coverage,
    /// Whether the recovery phase has begun.
    pub calm: bool,
    pub calm_since: u64,
    /// The stage of the check that a waiting worker gets a job from another node.
    pub meeting: Meeting,
    /// Whether the nodes of each initial cluster have all met.
    pub founded: bool,
    /// Faults that have ended and after which not all nodes have met yet.
    pub unmet: Vec<(Kind, Scope)>,
    /// Whether the holders of jobs were counted.
    pub counted: bool,
    /// The message counts at the time when the cluster became idle.
    pub rests_since: Option<Said>,
    /// When the final checks ran, which ends the run.
    pub rest_at: Option<u64>,
    /// Queues for which a PAUSE was broadcast.
    pub broadcast_pauses: BTreeSet<u8>,
    /// How often the operator has changed a queue policy.
    pub policy_changes: u64,
    pub messages: u64,
    /// The longest travel time of a segment since a reader has reset this.
    pub slowest_transit: u64,
    pub requests: u64,
    pub bodies_read: u64,
    pub faults_done: u64,
    /// The reply to the operator's last request.
    pub operator_reply: Option<Vec<u8>>,
    /// Replies to clients that run on the node's machine. The strict mode collects them.
    pub local_replies: Vec<super::process::LocalReply>,
}

/// The number of steps between two audits of a node. A node with many jobs is audited less often.
pub const AUDIT_EVERY: u64 = 500;

impl World {
    pub fn new(plan: Plan, talk: Talk, from: u64) -> World {
        let (mut world, rng) = World::with_nodes(plan, talk, from);
        world.populate(rng);
        world
    }

    /// Starts nodes that have not met, without clients or faults. Also returns the random number generator that set their
    /// clocks.
    pub fn with_nodes(plan: Plan, talk: Talk, from: u64) -> (World, Rng) {
        let seed = Rng::new(plan.seed);
        let hosts = plan.nodes + plan.joiners;
        let mut net_chance = seed.split(3);
        let latency = (0..hosts)
            .map(|from| {
                (0..hosts)
                    .map(|to| if from == to { 30 } else { net_chance.spread(plan.latency.0, plan.latency.1) })
                    .collect()
            })
            .collect();
        let mut world = World {
            now: 0,
            events: BinaryHeap::new(),
            sequence: 0,
            events_done: 0,
            nodes: Vec::new(),
            clients: Vec::new(),
            conns: HashMap::default(),
            next_conn: 1,
            net: Net::new(latency, plan.loss_permille),
            stalled: BTreeSet::new(),
            resume: Vec::new(),
            out: Vec::new(),
            spare: Vec::new(),
            net_chance,
            fault_chance: seed.split(4),
            disk_rng: seed.split(6),
            ledger: Ledger::default(),
            trace: Trace::new(talk, from),
            coverage: Coverage::default(),
            calm: false,
            calm_since: 0,
            meeting: Meeting::WorkerWaits,
            founded: false,
            unmet: Vec::new(),
            counted: false,
            rests_since: None,
            rest_at: None,
            broadcast_pauses: BTreeSet::new(),
            policy_changes: 0,
            messages: 0,
            slowest_transit: 0,
            requests: 0,
            bodies_read: 0,
            faults_done: 0,
            operator_reply: None,
            local_replies: Vec::new(),
            plan,
        };
        let rng = world.start_nodes(&seed);
        (world, rng)
    }

    /// Creates all machines, and starts the initial nodes. Returns the random number generator that set their
    /// clocks.
    fn start_nodes(&mut self, seed: &Rng) -> Rng {
        let hosts = self.plan.nodes + self.plan.joiners;
        let mut rng = seed.split(5);
        for index in 0..hosts {
            let drift = rng.below(2 * self.plan.drift_ppm + 1) as i64 - self.plan.drift_ppm as i64;
            let skew = rng.below(2 * self.plan.wall_skew + 1) as i64 - self.plan.wall_skew as i64;
            let settings = EngineSettings {
                node_timeout: Millis(self.plan.node_timeout_ms),
                port: 7711,
                bus_port: 17711,
                maxmemory: 0,
                ..EngineSettings::default()
            };
            let clock = NodeClock::new(drift, skew);
            let mut node = Node::new(index, clock, settings, seed.split(100 + index as u64));
            (node.policy, node.spills) = (self.plan.logs[index], self.plan.spills);
            node.zone = index.checked_rem(self.plan.zones);
            self.nodes.push(node);
        }
        if self.plan.loss_permille > 0 {
            self.ledger.history.begin(Kind::Loss, Scope::EVERYWHERE, 0);
        }
        for index in 0..self.plan.nodes {
            self.start_node(index);
        }
        rng
    }

    /// Forms the clusters, adds the clients, and schedules the faults, the operator and the recovery phase.
    fn populate(&mut self, mut rng: Rng) {
        self.form_initial_clusters();
        let people = [(Role::Producer, self.plan.producers), (Role::Worker, self.plan.workers)];
        for (role, count) in people {
            for _ in 0..count {
                let home = rng.below(self.plan.nodes as u64) as usize;
                self.add_client(role, home, 5 * SECOND + rng.below(SECOND));
            }
        }
        if unique_keys::is_played(&self.plan) {
            for home in [0, self.plan.nodes - 1] {
                self.add_client(Role::Namer, home, 6 * SECOND);
            }
        }
        if workloads::of(&self.plan).is_some() {
            for home in [0, self.plan.nodes - 1] {
                self.add_client(Role::Player, home, 15 * SECOND);
            }
        }
        for (index, fault) in self.plan.faults.clone().into_iter().enumerate() {
            self.at(fault.at, Event::Fault { index, phase: Phase::Begin });
        }
        self.at(10 * SECOND, Event::Operate);
        self.at(self.plan.storm, Event::Calm);
    }

    pub fn add_client(&mut self, role: Role, home: usize, start: u64) {
        let client = self.clients.len();
        let rng = Rng::new(self.plan.seed).split(10_000 + client as u64);
        self.clients.push(Client::new(role, home, rng));
        self.at(self.now + start, Event::Client { client, turn: 0 });
    }

    /// Schedules an event.
    pub fn at(&mut self, time: u64, event: Event) {
        self.sequence += 1;
        self.events.push(Reverse((time.max(self.now), self.sequence, event)));
    }

    /// Runs until the cluster is idle, an invariant is broken, or the recovery phase has timed out.
    pub fn run(&mut self) {
        while self.run_next(u64::MAX) {
            if self.rest_at.is_some() || !self.ledger.violations.is_empty() {
                return;
            }
        }
    }

    /// Runs the next event, unless it is later than `limit`. False if there is none.
    pub fn run_next(&mut self, limit: u64) -> bool {
        let Some(&Reverse((time, _, event))) = self.events.peek().filter(|next| next.0.0 <= limit) else {
            return false;
        };
        self.events.pop();
        self.now = time;
        self.events_done += 1;
        self.trace.mix(time);
        self.handle_event(event);
        true
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::Wake { node, life } => self.wake(node, life),
            Event::Arrive { conn, way } => self.arrive(conn, way),
            Event::Connect { conn } => self.connect(conn),
            Event::Up { conn } => self.up(conn),
            Event::Gone { conn, end } => self.gone(conn, end),
            Event::Client { client, turn } => self.client_timer(client, turn),
            Event::Fault { index, phase } => self.fault(index, phase),
            Event::Calm => self.begin_recovery(),
            Event::Disk { node, life, part } => self.disk_event(node, life, part),
            Event::Operate => self.operate(),
        }
    }

    pub fn violate(&mut self, kind: &'static str, text: String) {
        let now = self.now;
        self.trace.note(now, || format!("VIOLATION {kind}: {text}"));
        self.ledger.violate(now, kind, text);
    }

    /// The time limit of the recovery phase. It allows for all delayed and leased jobs to return, and for two rounds of
    /// repeated acknowledgements at their longest backoff.
    pub fn recovery_time_limit(&self) -> u64 {
        let retry = self.plan.wishes.retry_ms.1 * MS;
        let slow = self.ledger.jobs.iter().any(|job| job.wish.retry.is_none());
        let lease = if slow { 300 * SECOND } else { retry };
        2 * lease + 2 * 190 * SECOND + 30 * SECOND + 4 * self.plan.node_timeout_ms * MS + 120 * SECOND
    }
}
