//! A machine with a server on it: process, clock, disk, connections.
//!
//! The *node table* is the list of members and policies in `nodes.conf`. Times are simulated microseconds, and
//! `axis` is the time that the engine sees (`clock.rs`).

use std::collections::{BTreeSet, VecDeque};

use disque::aof::SyncPolicy;
use disque::bus::{CHANGES_FOLLOW, NodesConf, change_lines};
use disque::engine::{ClientId, Control, Effects, Engine, EngineSettings, Input, LinkId, PeerLinkId, Seed};
use disque::net::CRASH_LOOP_WINDOW;
use disque::types::{Millis, NodeId};
use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::clock::NodeClock;
use super::log::{self, Log};
use super::node_checks::{Known, Seen};
use super::rng::Rng;
use super::sim_disk::{EIO, SimDisk};
use super::spill::{self, Segments};
use super::world::Event;

/// A node's disk. The server replaces `nodes.conf` atomically, so after any crash one of the two versions is complete, and a
/// full disk keeps the old one. Changed policies are appended to it. The AOF is simulated call by call, in `files`.
#[derive(Debug, Default)]
pub struct Disk {
    pub nodes_conf: Option<Vec<u8>>,
    /// The node table has changes that could not be saved.
    pub unsaved: bool,
    /// The value of `Stored::replacements` when the node table was last written.
    replacements: u64,
    /// How many active faults fill the disk. The next two fields count those that fail syncs, and all calls.
    pub full: u32,
    pub sync_fails: u32,
    pub broken: u32,
    pub files: SimDisk,
    /// A sync has failed since the last rewrite finished, so the kernel may show data that is not on the disk.
    pub suspect: bool,
    /// The running process has loaded such data.
    pub untrusted: bool,
    /// A fault has corrupted the files.
    pub damaged: bool,
    /// Until then most reads of spilled bodies fail.
    pub unreadable_until: u64,
    /// How many faults make its writes hang.
    pub hangs: u32,
    /// The work of the disk threads that waits for the end of the hang.
    pub stuck: Vec<Event>,
    /// A process was started during the hang, and waits to read the disk.
    pub is_start_stuck: bool,
    /// When the last process started as a member of a cluster, unless it has stopped in order.
    pub started_at: Option<u64>,
}

impl Disk {
    /// Makes the disk's calls fail according to the active faults.
    pub fn set_faults(&mut self) {
        self.files.set_full(self.full > 0);
        self.files.set_sync_error((self.sync_fails > 0).then_some(EIO));
        self.files.set_broken((self.broken > 0).then_some(EIO));
        self.suspect |= self.sync_fails > 0 || self.broken > 0;
    }

    pub fn mend(&mut self) {
        (self.full, self.sync_fails, self.broken) = (0, 0, 0);
        self.files.mend();
    }
}

/// Why a process does not start.
#[derive(Debug)]
pub enum StartError {
    Conf(String),
    Log(String),
}

pub struct Node {
    pub index: usize,
    /// `None`: the process does not run.
    pub engine: Option<Engine>,
    /// How often a process was started. Events of an earlier process are ignored.
    pub life: u32,
    pub clock: NodeClock,
    pub settings: EngineSettings,
    pub disk: Disk,
    /// The AOF's sync policy. `None` if the node has no AOF.
    pub policy: Option<SyncPolicy>,
    pub log: Option<Log>,
    /// The pending work on the files that hold spilled bodies.
    pub segments: Segments,
    pub spills: bool,
    /// The number of its `cluster-zone`.
    pub zone: Option<usize>,
    /// The jobs that the node had when its process ended, for comparison after the restart.
    pub remembers: Option<Known>,
    /// When the pending `Part::Timer` and `Part::Look` events fire.
    pub disk_timers: [u64; 2],
    /// How many active faults freeze the process.
    pub paused: u32,
    pub paused_at: u64,
    /// The events that wait until the frozen process resumes.
    pub held: VecDeque<Event>,
    /// The connection number of each bus link that this node has opened. `peers` has those that it has accepted, and
    /// `clients` those of its clients.
    pub links: HashMap<LinkId, u64, FixedState>,
    pub peers: HashMap<PeerLinkId, u64, FixedState>,
    pub clients: HashMap<ClientId, u64, FixedState>,
    /// All connections with an end here.
    pub conns: BTreeSet<u64>,
    /// When the engine's timers run next, or `u64::MAX` if no wake-up is scheduled.
    pub wake_at: u64,
    /// The time of the last wake-up, and how many there were at that time. This detects a busy loop.
    pub woken_at: u64,
    pub woken: u32,
    pub steps: u64,
    /// The value of `steps` at which the engine's invariants are next checked.
    pub next_audit: u64,
    /// What the last audit saw of acknowledgements.
    pub seen: Seen,
    /// If set, the process crashes after this many more effects.
    pub dies_after: Option<u32>,
    /// The ID of the next accepted connection.
    pub next_id: u64,
    pub effects: Effects,
    /// Whether the node has been started. Nodes that join are started later.
    pub exists: bool,
    /// Identities that it had before.
    pub former: Vec<NodeId>,
    /// How many corrupt records and truncated tails the last start found.
    pub loaded: (u64, u64),
    rng: Rng,
}

impl Node {
    pub fn new(index: usize, clock: NodeClock, settings: EngineSettings, rng: Rng) -> Node {
        Node {
            index,
            engine: None,
            life: 0,
            clock,
            settings,
            disk: Disk::default(),
            policy: None,
            log: None,
            segments: Segments::default(),
            spills: false,
            zone: None,
            remembers: None,
            disk_timers: [0; 2],
            paused: 0,
            paused_at: 0,
            held: VecDeque::new(),
            links: HashMap::default(),
            peers: HashMap::default(),
            clients: HashMap::default(),
            conns: BTreeSet::new(),
            wake_at: u64::MAX,
            woken_at: 0,
            woken: 0,
            steps: 0,
            next_audit: 0,
            seen: Seen::default(),
            dies_after: None,
            next_id: 1,
            effects: Effects::new(),
            exists: false,
            former: Vec::new(),
            loaded: (0, 0),
            rng,
        }
    }

    /// Starts a process from the state on the disk.
    pub fn start(&mut self, now: u64) -> Result<(), StartError> {
        // This ID is used only if the disk has no node table.
        let me = self.new_id();
        let conf = match &self.disk.nodes_conf {
            Some(text) => NodesConf::parse(text)
                .map_err(|why| StartError::Conf(format!("nodes.conf of node {}: {why}", self.index)))?,
            None => NodesConf::alone(me, self.settings.port),
        };
        self.disk.nodes_conf = Some(format!("{conf}{CHANGES_FOLLOW}\n").into_bytes());
        (self.disk.unsaved, self.disk.replacements) = (false, 0);
        self.clock.start_process(now);
        let axis = self.clock.tick(now);
        let seed = Seed(self.rng.bytes32());
        let mut engine = Engine::new(self.settings.clone(), &conf, seed, axis);
        if let Some(policy) = self.policy {
            self.open_log(&mut engine, policy, now)?;
        }
        if let Some(zone) = self.zone {
            let name = format!("zone-{zone}").into_bytes().into();
            engine.step(axis, Input::Control(Control::Zone(name)), &mut Effects::new());
        }
        let previous_start =
            std::mem::replace(&mut self.disk.started_at, (!engine.is_alone()).then_some(now));
        if previous_start.is_some_and(|at| u128::from(now - at) < CRASH_LOOP_WINDOW.as_micros()) {
            engine.step(axis, Input::Control(Control::CrashLoop), &mut Effects::new());
        }
        self.engine = Some(engine);
        self.seen = Seen::default();
        self.life += 1;
        self.exists = true;
        self.wake_at = u64::MAX;
        self.dies_after = None;
        Ok(())
    }

    /// Appends changed policies to the node table, or replaces it, as the server does with a small one. Returns false
    /// if the disk is full or hangs.
    pub fn save_nodes(&mut self, changes: &NodesConf) -> bool {
        let (engine, disk) = (self.engine.as_ref().expect("a node that saves runs"), &mut self.disk);
        let replacements = engine.stored().replacements();
        let may_append = !disk.unsaved && disk.replacements == replacements && changes.nodes.is_empty();
        disk.unsaved = disk.full + disk.hangs > 0;
        match &mut disk.nodes_conf {
            _ if disk.unsaved => return false,
            Some(text) if may_append => text.extend(change_lines(&changes.policies).bytes()),
            text => *text = Some(format!("{}{CHANGES_FOLLOW}\n", engine.nodes_conf()).into_bytes()),
        }
        disk.replacements = replacements;
        true
    }

    /// Loads the AOF into the engine, and opens it for writing.
    fn open_log(&mut self, engine: &mut Engine, policy: SyncPolicy, now: u64) -> Result<(), StartError> {
        let axis = self.clock.tick(now);
        let salt = self.rng.next();
        if self.spills {
            spill::register(&self.disk.files, engine).map_err(StartError::Log)?;
        }
        let loaded = log::load(&self.disk.files, engine, axis, salt);
        let (ready, summary) = loaded.map_err(|why| StartError::Log(why.to_string()))?;
        self.loaded = (summary.damage_count, summary.tails.len() as u64);
        self.disk.untrusted = self.disk.suspect;
        let mono = Millis(self.clock.mono(now) / 1000);
        self.log = Some(Log::start(&self.disk.files, ready, policy, mono, self.rng.split(1)));
        self.disk_timers = [0; 2];
        if let Some(number) = engine.segments().missing().next() {
            return Err(StartError::Conf(format!("node {} lacks the segment {number}", self.index)));
        }
        self.segments = Segments::default();
        self.segments.are_kept = engine.segments_mut().take_skipped_references();
        self.log.iter_mut().filter(|_| self.segments.are_kept).for_each(Log::ask_rewrite);
        Ok(())
    }

    pub fn runs(&self) -> bool {
        self.engine.is_some()
    }

    /// Whether a fault has frozen the process.
    pub fn is_busy(&self) -> bool {
        self.paused > 0
    }

    fn new_id(&mut self) -> NodeId {
        let bytes = self.rng.bytes32();
        NodeId::from_bytes(*bytes.first_chunk().expect("32 bytes are more than 20"))
    }
}
