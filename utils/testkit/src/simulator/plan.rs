//! The plan that a seed draws before the run: the cluster's size, its clients, and its faults with their times. Most seeds
//! switch whole kinds of faults off (swarm testing), because a mix of all faults hides the bugs that need many of one kind.
//!
//! The faults are a list, so that the shrinker can remove some while everything else stays the same.
//!
//! Times are simulated microseconds, unless a name ends in `_ms`. RC1 is Disque 1.0 RC1, the original server.

use disque::aof::SyncPolicy;

use super::addresses::Addresses;
use super::rng::Rng;

pub const MS: u64 = 1_000;
pub const SECOND: u64 = 1_000 * MS;
/// How long data between nodes may stay unacknowledged before the connection is reset. The server sets this as a socket
/// option (`src/net/peers/link.rs`).
pub const OLDEST_BYTES: u64 = 30 * SECOND;
pub const MINUTE: u64 = 60 * SECOND;

/// The kinds of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Kind {
    /// A connection between two nodes breaks, often in the middle of a frame.
    LinkReset,
    /// Packets between two nodes take longer.
    Delay,
    /// Packets are lost on all links. TCP retransmits them, which delays the data behind them.
    Loss,
    /// Nothing arrives in one direction.
    OneWayCut,
    /// The link between two nodes is cut in both directions.
    PairCut,
    /// A partition splits the cluster into two sides.
    Halves,
    /// A partition splits the cluster into two sides, but one node still reaches both.
    Bridge,
    /// The link between two nodes is cut and restored repeatedly.
    Flapping,
    /// A process crashes and loses its memory. Its connections are closed or reset.
    Crash,
    /// A machine loses power. Its peers are not notified.
    PowerLoss,
    /// A process ends between two effects of one step.
    CrashMidStep,
    /// A process ends, and again while it recovers.
    CrashAgain,
    /// A process is frozen, as by SIGSTOP.
    Pause,
    /// A machine is suspended: the process and its monotonic clock stand still.
    Freeze,
    /// Everything at a node takes longer.
    Slow,
    /// A wall clock jumps.
    ClockJump,
    /// A clock runs too fast or too slow.
    Drift,
    /// A new node joins.
    Join,
    /// A node starts to drain, and the drain is later cancelled.
    Leave,
    /// A node is forgotten by the others, and met again later.
    Forget,
    /// A node comes back without its node table, under a new identity.
    NewId,
    /// CLUSTER MEET joins two separate clusters.
    Merge,
    /// A node uses more than 75 % of its memory.
    MemoryHigh,
    /// A node uses more than 95 % of its memory.
    MemoryCritical,
    /// The node table cannot be saved, nor anything appended.
    DiskFull,
    /// Syncs fail, and the kernel discards the data that was to be synced.
    SyncFails,
    /// All disk calls fail.
    DiskBroken,
    /// A process ends, and its AOF is deleted.
    DiskLost,
    /// A process ends, and some bits of its AOF are flipped.
    BitFlip,
    /// The power fails during a disk call, often in the middle of a rewrite.
    DiskStop,
    /// The connections of all clients of a node break.
    ClientsCut,
    /// An operator pauses a queue, and opens it again.
    QueuePause,
    /// An operator removes all jobs of a node.
    Flush,
}

impl Kind {
    pub const ALL: [Kind; 33] = [
        Kind::LinkReset,
        Kind::Delay,
        Kind::Loss,
        Kind::OneWayCut,
        Kind::PairCut,
        Kind::Halves,
        Kind::Bridge,
        Kind::Flapping,
        Kind::Crash,
        Kind::PowerLoss,
        Kind::CrashMidStep,
        Kind::CrashAgain,
        Kind::Pause,
        Kind::Freeze,
        Kind::Slow,
        Kind::ClockJump,
        Kind::Drift,
        Kind::Join,
        Kind::Leave,
        Kind::Forget,
        Kind::NewId,
        Kind::Merge,
        Kind::MemoryHigh,
        Kind::MemoryCritical,
        Kind::DiskFull,
        Kind::SyncFails,
        Kind::DiskBroken,
        Kind::DiskLost,
        Kind::BitFlip,
        Kind::DiskStop,
        Kind::ClientsCut,
        Kind::QueuePause,
        Kind::Flush,
    ];

    /// Whether this kind needs more than one node.
    const fn needs_others(self) -> bool {
        matches!(
            self,
            Kind::LinkReset
                | Kind::Delay
                | Kind::OneWayCut
                | Kind::PairCut
                | Kind::Halves
                | Kind::Bridge
                | Kind::Flapping
                | Kind::Join
                | Kind::Forget
                | Kind::NewId
                | Kind::Merge
        )
    }

    /// Whether this kind needs a node with an AOF.
    const fn needs_a_file(self) -> bool {
        matches!(self, Kind::SyncFails | Kind::DiskBroken | Kind::DiskLost | Kind::BitFlip | Kind::DiskStop)
    }

    /// Returns the range of this kind's duration, in microseconds.
    const fn lasts(self) -> (u64, u64) {
        match self {
            Kind::LinkReset | Kind::ClockJump | Kind::ClientsCut | Kind::Flush => (0, 0),
            Kind::Pause | Kind::Freeze => (100 * MS, 60 * SECOND),
            Kind::Crash | Kind::PowerLoss | Kind::CrashMidStep | Kind::CrashAgain => (200 * MS, 120 * SECOND),
            Kind::Join | Kind::Merge => (0, 0),
            Kind::Leave | Kind::Forget | Kind::NewId => (5 * SECOND, 180 * SECOND),
            _ => (200 * MS, 120 * SECOND),
        }
    }
}

/// One fault of the schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    pub at: u64,
    pub lasts: u64,
    pub kind: Kind,
    /// The affected node. `b` is the second node, for kinds that need two.
    pub a: usize,
    pub b: usize,
    /// A parameter whose meaning depends on the kind, such as a mask of nodes or a delay.
    pub amount: u64,
}

/// How often workers behave in each unusual way, per thousand jobs. The remaining jobs are acknowledged normally.
#[derive(Clone, Copy, Debug)]
pub struct Manners {
    /// The worker disconnects without finishing its jobs.
    pub vanish: u64,
    pub ack_twice: u64,
    /// The worker acknowledges after its lease has ended.
    pub ack_late: u64,
    /// The worker sends its command to another node.
    pub ack_elsewhere: u64,
    pub nack: u64,
    pub working: u64,
    pub working_forever: u64,
    pub fast_ack: u64,
    /// How often a worker sends a command for a job that it does not hold, or a read-only command.
    pub meddle: u64,
}

/// How often producers use each ADDJOB option, per thousand jobs, and the ranges of the values.
#[derive(Clone, Copy, Debug)]
pub struct Wishes {
    pub asynchronous: u64,
    pub sync: u64,
    pub at_most_once: u64,
    pub delayed: u64,
    pub short_ttl: u64,
    pub retry_ms: (u64, u64),
    pub body: (u64, u64),
    pub maxlen: u64,
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    /// Whether nodes with an AOF spill every body to a segment.
    pub spills: bool,
    /// Over how many zones the nodes are spread, in turn. With 0, they have none.
    pub zones: usize,
    /// The number of initial nodes. `joiners` more may join later.
    pub nodes: usize,
    pub joiners: usize,
    /// How many of the last nodes form a second cluster, which is merged into the first later.
    pub second_cluster: usize,
    /// Nodes that speak only the protocol of RC1, as a mask.
    pub rc1: u64,
    /// The length of the fault phase. The recovery phase follows it.
    pub storm: u64,
    pub node_timeout_ms: u64,
    pub addresses: Addresses,
    /// One-way latency between two nodes in microseconds, as a range from which each pair draws its own.
    pub latency: (u64, u64),
    pub loss_permille: u64,
    /// How fast or slow a clock may run, in parts per million.
    pub drift_ppm: u64,
    /// How far a wall clock may be off at the start.
    pub wall_skew: u64,
    pub queues: u64,
    pub producers: usize,
    pub workers: usize,
    /// Time between two requests of one producer.
    pub think: (u64, u64),
    /// Time a worker needs for a job.
    pub work: (u64, u64),
    /// The clients' timeout for a reply.
    pub patience: u64,
    /// How often a client reconnects to the same node after a failure, per thousand.
    pub sticky: u64,
    pub manners: Manners,
    pub wishes: Wishes,
    /// Each node's AOF sync policy, or `None` if it has no AOF.
    pub logs: Vec<Option<SyncPolicy>>,
    /// The range of the latency of one disk operation, in microseconds.
    pub disk_latency: (u64, u64),
    /// Files smaller than this are not rewritten.
    pub rewrite_min: u64,
    pub faults: Vec<Fault>,
}

impl Plan {
    pub fn draw(seed: u64, max_nodes: usize) -> Plan {
        let rng = &mut Rng::new(seed).split(1);
        let nodes = if rng.permille(80) { 1 } else { rng.pick(&[2, 3, 3, 3, 3, 4, 4, 5, 5, 5, 7, 9]) };
        let nodes = nodes.min(max_nodes);
        let many = nodes > 1;
        // One run in ten has no faults at all.
        let calm = rng.permille(100);
        let second_cluster = if many && nodes >= 4 && !calm && rng.permille(60) { nodes / 2 } else { 0 };
        let mut plan = Plan {
            seed,
            spills: false,
            zones: 0,
            nodes,
            joiners: if many && !calm && rng.permille(300) { rng.between(1, 2) as usize } else { 0 },
            second_cluster,
            rc1: if many && rng.permille(200) { rng.below(1 << nodes) } else { 0 },
            storm: rng.spread(4 * MINUTE, 120 * MINUTE),
            node_timeout_ms: rng.pick(&[1_000, 2_000, 5_000, 15_000]),
            addresses: Addresses::draw(&mut Rng::new(seed).split(8)),
            latency: rng.pick(&[(50, 200), (100, 2 * MS), (500, 10 * MS), (5 * MS, 80 * MS)]),
            loss_permille: if calm || rng.permille(700) { 0 } else { rng.between(1, 20) },
            drift_ppm: rng.pick(&[0, 20, 200]),
            wall_skew: rng.pick(&[0, 0, 50 * MS, 10 * SECOND, 600 * SECOND]),
            queues: rng.spread(1, 16),
            producers: rng.between(1, 5) as usize,
            workers: rng.between(1, 8) as usize,
            think: (10 * MS, 0),
            work: rng.pick(&[(MS, 10 * MS), (MS, 200 * MS), (50 * MS, 5 * SECOND)]),
            patience: rng.pick(&[100 * MS, 500 * MS, 2 * SECOND, 10 * SECOND]),
            sticky: rng.pick(&[1000, 1000, 900, 500]),
            manners: draw_manners(rng),
            wishes: draw_wishes(rng),
            logs: Vec::new(),
            disk_latency: (0, 0),
            rewrite_min: 0,
            faults: Vec::new(),
        };
        plan.draw_load(rng);
        plan.draw_disks(&mut Rng::new(seed).split(7));
        if !calm {
            plan.draw_faults(&mut Rng::new(seed).split(2));
        }
        plan
    }

    /// Shortens the fault phase to a few minutes, so that many seeds can be run.
    pub fn brief(mut self) -> Plan {
        self.storm = self.storm.min(5 * MINUTE);
        let storm = self.storm;
        self.faults.retain(|fault| fault.at < storm);
        self
    }

    /// Sets the producers' pace so that a run has a few thousand jobs, however long its fault phase is.
    fn draw_load(&mut self, rng: &mut Rng) {
        let jobs = rng.spread(512, 8_500);
        let each = self.storm / jobs * self.producers as u64;
        self.think = (each / 4, each + each * 3 / 4);
    }

    /// Draws the disk settings, with either one sync policy for all nodes or one for each.
    fn draw_disks(&mut self, rng: &mut Rng) {
        const EACH: [Option<SyncPolicy>; 4] =
            [None, Some(SyncPolicy::Always), Some(SyncPolicy::EverySecond), Some(SyncPolicy::No)];
        let mixed = rng.permille(350);
        let shares: &[usize] = if mixed { &[0, 1, 1, 2, 2, 3] } else { &[0, 0, 1, 1, 1, 2] };
        let all = rng.pick(shares);
        for _ in 0..self.nodes + self.joiners {
            self.logs.push(EACH[if mixed { rng.pick(shares) } else { all }]);
        }
        self.disk_latency = rng.pick(&[(20, 200), (MS, 10 * MS), (5 * MS, 200 * MS)]);
        self.rewrite_min = rng.spread(16 << 10, 1 << 20);
    }

    fn draw_faults(&mut self, rng: &mut Rng) {
        // Each kind is either enabled or not, and each enabled kind gets its own rate.
        let share = rng.pick(&[100, 300, 300, 600]);
        let mut rates = Vec::new();
        for kind in Kind::ALL {
            if self.is_possible(kind) && rng.permille(share) {
                rates.push((kind, rng.spread(1, 16)));
            }
        }
        if rates.is_empty() {
            let kind = if self.nodes > 1 { Kind::Halves } else { Kind::Crash };
            rates.push((kind, 1));
        }
        let total: u64 = rates.iter().map(|(_, rate)| rate).sum();
        let count = rng.spread(8, 96);
        // The durations of all faults are divided by this.
        let gentle = rng.pick(&[1, 1, 4]);
        for _ in 0..count {
            // Choose a kind with a probability that is proportional to its rate.
            let mut at = rng.below(total);
            let kind = rates.iter().find(|(_, rate)| {
                let found = at < *rate;
                at = at.wrapping_sub(*rate);
                found
            });
            let kind = kind.expect("the rates add up").0;
            let fault = self.draw_fault(kind, gentle, rng);
            self.faults.push(fault);
        }
        for joiner in 0..self.joiners {
            let at = rng.between(MINUTE, self.storm / 2 + MINUTE);
            self.faults.push(Fault {
                at,
                lasts: 0,
                kind: Kind::Join,
                a: self.nodes + joiner,
                b: 0,
                amount: 0,
            });
        }
        if self.second_cluster > 0 {
            let at = rng.between(MINUTE, self.storm / 2 + MINUTE);
            let a = self.nodes - 1;
            self.faults.push(Fault { at, lasts: 0, kind: Kind::Merge, a, b: 0, amount: 0 });
        }
        self.faults.sort_by_key(|fault| fault.at);
    }

    fn is_possible(&self, kind: Kind) -> bool {
        match kind {
            // These are drawn separately.
            Kind::Join | Kind::Merge => false,
            Kind::Bridge => self.nodes >= 3,
            kind if kind.needs_a_file() => self.logs[..self.nodes].iter().any(Option::is_some),
            kind => self.nodes > 1 || !kind.needs_others(),
        }
    }

    fn draw_fault(&self, kind: Kind, gentle: u64, rng: &mut Rng) -> Fault {
        let nodes = self.nodes as u64;
        let a = rng.below(nodes) as usize;
        let with_file: Vec<usize> = (0..self.nodes).filter(|node| self.logs[*node].is_some()).collect();
        let a = if kind.needs_a_file() { with_file[a % with_file.len()] } else { a };
        let b = (a + 1 + rng.below(nodes.max(2) - 1) as usize) % self.nodes;
        let (min, max) = kind.lasts();
        let lasts = if max == 0 { 0 } else { rng.spread(min, max) / gentle };
        let amount = match kind {
            Kind::Halves | Kind::Bridge => rng.between(1, (1 << nodes) - 2),
            Kind::Delay => rng.spread(10 * MS, 3 * SECOND),
            Kind::Slow => rng.spread(MS, 500 * MS),
            Kind::Loss => rng.between(10, 200),
            Kind::ClockJump => rng.spread(100 * MS, 24 * 60 * MINUTE),
            Kind::Drift => rng.between(1_000, 10_000),
            Kind::QueuePause => rng.below(8),
            Kind::DiskStop => 2 * rng.spread(1, 400) + rng.below(2),
            _ => rng.next(),
        };
        Fault { at: rng.between(20 * SECOND, self.storm), lasts, kind, a, b, amount }
    }
}

fn draw_manners(rng: &mut Rng) -> Manners {
    // Each behaviour is absent from half of all runs.
    let mut some = |most: u64| if rng.permille(500) { 0 } else { rng.between(1, most) };
    Manners {
        vanish: some(100),
        ack_twice: some(100),
        ack_late: some(60),
        ack_elsewhere: some(300),
        nack: some(100),
        working: some(100),
        working_forever: some(5),
        fast_ack: some(100),
        meddle: some(20),
    }
}

fn draw_wishes(rng: &mut Rng) -> Wishes {
    let low = rng.pick(&[1_000, 2_000, 10_000]);
    let high = low * rng.between(1, 10);
    let mut some = |most: u64| if rng.permille(500) { 0 } else { rng.between(1, most) };
    Wishes {
        asynchronous: some(300),
        sync: some(300),
        at_most_once: some(300),
        delayed: some(300),
        short_ttl: some(100),
        retry_ms: (low, high),
        body: (0, 300),
        maxlen: some(50),
    }
}
