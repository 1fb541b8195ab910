//! The simulated cluster as the strict mode sees it: nodes that take requests, and a census of their jobs.
//!
//! `driver.rs` calls `send` for each request and `observe` after each event, and then collects the calls in
//! `finished`. A *call* is a request with its reply, identified by its index in `calls`. The *census* records which
//! nodes store each job. The *start barrier* keeps a node from serving clients until it has caught up with the
//! others.

use std::collections::BTreeMap;

use disque::command::Runs;
use disque::engine::{ClientId, Engine, HandedJob, Input};
use disque::net::OutputHold;
use disque::resp::RequestReader;

use super::super::addresses::Addresses;
use super::super::plan::Plan;
use super::super::process::{COMMANDS, FIRST_LOCAL_CLIENT, LocalReply};
use super::super::resp;
use super::super::trace::Talk;
use super::super::world::{Part, World};
use super::MS;
use super::census::Census;
use super::history::{Call, Reply, text};
use super::scenario::{Nodes, Scenario};

/// A value that changes whenever a node's set of jobs does: its job counts, and its memory use plus 1. The default
/// value therefore matches no node, and assigning it forces a scan.
type Fingerprint = ([u64; 4], u64);

/// A request whose client has no reply yet.
struct Open {
    /// The number of the node's process that received the request.
    life: u32,
    /// The AOF write that the reply must wait for, if any.
    hold: Option<OutputHold>,
    /// When its bodies are read; `None` if its connection is closed for a failed read.
    ready_at: Option<u64>,
    /// The jobs that the reply delivers.
    jobs: Vec<HandedJob>,
}

pub struct Cluster {
    pub world: World,
    pub census: Census,
    pub calls: Vec<Call>,
    /// The calls that have not finished, by their index.
    open: BTreeMap<usize, Open>,
    /// The nodes whose writes were overdue at the last check.
    overdue: Nodes,
    /// The calls that have finished since the driver last looked.
    pub finished: Vec<usize>,
    /// For each node: its process number, step count and fingerprint at the last check.
    looked: Vec<(u32, u64, Fingerprint)>,
}

impl Cluster {
    /// Starts the scenario's first nodes and introduces them to each other. `talk` says whether to trace events from
    /// the time `from` on.
    pub fn new(scenario: &Scenario, talk: Talk, from: u64) -> Cluster {
        let hosts = scenario.hosts();
        let plan = Plan {
            nodes: scenario.nodes,
            joiners: hosts - scenario.nodes,
            second_cluster: 0,
            rc1: 0,
            spills: scenario.spills,
            zones: scenario.zones,
            node_timeout_ms: scenario.node_timeout_ms,
            addresses: Addresses::One,
            latency: (scenario.latency / 4, scenario.latency),
            loss_permille: 0,
            drift_ppm: 0,
            wall_skew: scenario.skew,
            logs: vec![scenario.aof; hosts],
            disk_latency: (50, 10 * MS),
            rewrite_min: 1 << 20,
            faults: Vec::new(),
            ..Plan::draw(scenario.seed, 1)
        };
        let (mut world, _) = World::with_nodes(plan, talk, from);
        for node in 0..scenario.nodes {
            (0..node).for_each(|other| world.meet(other, node));
        }
        Cluster {
            world,
            census: Census::default(),
            calls: Vec::new(),
            open: BTreeMap::new(),
            overdue: 0,
            finished: Vec::new(),
            looked: vec![Default::default(); hosts],
        }
    }

    pub fn now(&self) -> u64 {
        self.world.now
    }

    pub fn engine(&self, node: usize) -> Option<&Engine> {
        self.world.nodes.get(node)?.engine.as_ref()
    }

    /// Whether the process runs and is not stalled. After a stall the server holds its clients back until the barrier opens.
    pub fn responds(&self, node: usize) -> bool {
        let state = &self.world.nodes[node];
        self.engine(node).is_some_and(|engine| state.paused_at == 0 || !engine.is_starting())
            && !state.is_busy()
    }

    /// Sends a request on a new connection, and returns the number of the call. `after` is the call that it follows
    /// up.
    pub fn send(&mut self, node: usize, words: Vec<String>, after: Option<usize>) -> usize {
        let (index, now) = (self.calls.len(), self.now());
        let args: Vec<&[u8]> = words.iter().map(String::as_bytes).collect();
        let mut result = parse_error(&args).map(|error| (now, Reply::Invalid(error)));
        let life = self.world.nodes[node].life;
        self.open.insert(index, Open { life, hold: None, ready_at: Some(0), jobs: Vec::new() });
        if result.is_none() {
            // An error from outside the engine is stored in `operator_reply`.
            self.world.operator_reply = None;
            self.world.request_as(ClientId(FIRST_LOCAL_CLIENT + index as u64), node, &args);
            result = self.world.operator_reply.take().map(|bytes| (now, decode(&bytes)));
        }
        self.calls.push(Call { node, words, sent: now, result, finished: u64::MAX, answered: false, after });
        self.looked[node].2 = Fingerprint::default();
        self.observe();
        index
    }

    /// Updates the census, and hands over the replies that wait for nothing more. Runs after every event.
    pub fn observe(&mut self) {
        let now = self.now();
        (0..self.world.nodes.len()).for_each(|node| self.fail_held_replies(node));
        for (node, state) in self.world.nodes.iter().enumerate() {
            let looked = &mut self.looked[node];
            let Some(engine) = &state.engine else { continue };
            if (looked.0, looked.1) == (state.life, state.steps) {
                continue;
            }
            let fingerprint = (engine.job_counts(), engine.memory_use().total() + 1);
            if (looked.0, looked.2) != (state.life, fingerprint) {
                self.census.scan(node, engine, &state.disk.files, now);
            }
            *looked = (state.life, state.steps, fingerprint);
        }
        for LocalReply { client, bytes, hold, ready_at, jobs } in self.world.local_replies.drain(..) {
            let index = (client.0 - FIRST_LOCAL_CLIENT) as usize;
            let call = &mut self.calls[index];
            assert!(call.result.is_none(), "two replies to {}", call.words.join(" "));
            call.result = ready_at.map(|_| (now, decode(&bytes)));
            self.open.entry(index).and_modify(|open| *open = Open { life: open.life, hold, ready_at, jobs });
        }
        self.open.retain(|index, open| {
            let call = &mut self.calls[*index];
            let state = &self.world.nodes[call.node];
            // The connection is open if the process that took the request still runs and has not closed it.
            let lives = state.runs() && state.life == open.life && open.ready_at.is_some();
            let is_released = |hold| lives && state.log.as_ref().is_some_and(|log| log.allows(hold));
            call.answered =
                call.result.is_some() && open.hold.is_none_or(is_released) && open.ready_at <= Some(now);
            if call.answered || !lives {
                call.finished = now;
                self.finished.push(*index);
            }
            lives && !call.answered
        });
    }

    /// Closes the connections whose replies wait for a write that has just become overdue, as the server does. Their clients
    /// cannot tell whether their commands have taken effect, and the jobs in the replies return to their queues.
    fn fail_held_replies(&mut self, node: usize) {
        let state = &self.world.nodes[node];
        let bit: Nodes = 1 << node;
        let was_overdue = self.overdue & bit != 0;
        let log = state.log.as_ref().filter(|log| log.is_overdue() && log.failure.is_some());
        self.overdue = if log.is_some() { self.overdue | bit } else { self.overdue & !bit };
        let Some(log) = log.filter(|_| !was_overdue) else { return };
        let mut jobs = Vec::new();
        for (index, open) in &mut self.open {
            if self.calls[*index].node == node && open.hold.is_some_and(|hold| !log.allows(hold)) {
                open.ready_at = None;
                jobs.append(&mut open.jobs);
            }
        }
        if !jobs.is_empty() {
            self.world.step(node, Input::NotReached { jobs: &jobs });
        }
    }

    /// Forces a full scan of each node at the next check, in case two changes have cancelled out in its fingerprint.
    pub fn distrust_fingerprints(&mut self) {
        self.looked.iter_mut().for_each(|looked| looked.2 = Fingerprint::default());
    }

    /// Runs SHUTDOWN: finishes writing the AOF, and sends the output that waited for it.
    pub fn shut_down(&mut self, node: usize) {
        let life = self.world.nodes[node].life;
        self.world.prepare_to_stop(node);
        // Each iteration makes one disk call. The loop is bounded because a full disk never finishes.
        for _ in 0..8 {
            if self.world.nodes[node].log.as_ref().is_some_and(|log| log.writer_busy || log.writer_has_work())
            {
                self.world.disk_event(node, life, Part::Writer);
            }
        }
        self.observe();
        self.world.end_process(node, true);
    }
}

fn decode(bytes: &[u8]) -> Reply {
    Reply::of(&resp::parse(bytes).expect("a reply is complete").0)
}

/// Returns the error with which the request is rejected before it reaches the engine, if any.
pub fn parse_error(args: &[&[u8]]) -> Option<String> {
    let bytes = resp::request(args);
    let mut reader = RequestReader::new();
    reader.next(&bytes).expect("the request is well-formed");
    let args = reader.args(&bytes);
    match disque::command::resolve(&COMMANDS, &args).map(|spec| spec.runs) {
        Ok(Runs::InEngine(parse)) => parse(args).err().map(|error| text(&error.text())),
        Ok(_) => Some("ERR the command runs outside the engine".to_owned()),
        Err(error) => Some(text(&error.text())),
    }
}
