//! The kinds of routine operations and faults, and a timeline of when and where each was in effect.
//!
//! A *disruption* is either of the two: a routine operation, such as a restart or a drain, or a fault. `operator.rs`
//! fills the timeline, and the model asks it whether a guarantee applied at some time. A period is *quiet* if no
//! disruption, including its recovery time, overlaps it. Times are simulated microseconds.

use disque::aof::SyncPolicy;

use super::scenario::Nodes;
use super::{MS, SECOND};

/// Within this time a message reaches every node of a healthy cluster, and its record reaches the disk.
pub const PROPAGATION: u64 = 500 * MS;
/// Stands for every node.
pub const ALL_NODES: Nodes = Nodes::MAX;

/// Defines the enum `Kind`, with the name that each variant has in scenarios.
macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident = $name:literal,)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Kind {
            $($(#[$doc])* $kind,)+
        }

        impl Kind {
            pub const ALL: &[Kind] = &[$(Kind::$kind,)+];

            pub fn name(self) -> &'static str {
                match self {
                    $(Kind::$kind => $name,)+
                }
            }
        }
    };
}

kinds! {
    /// SHUTDOWN and start, with an AOF.
    Restart = "restart",
    /// The node is drained, restarted and put back into service.
    Drain = "drain",
    /// A drain that the operator calls off.
    Leave = "leave",
    /// The node is drained, forgotten and stopped.
    Remove = "remove",
    Join = "join",
    /// BGREWRITEAOF.
    Rewrite = "rewrite",
    /// kill -9.
    Crash = "crash",
    /// kill -9 between two effects of one engine step.
    CrashMidStep = "crash-mid-step",
    PowerLoss = "power-loss",
    /// All machines lose power at once, with `appendfsync always`.
    Blackout = "blackout",
    /// The node comes back without its AOF.
    DiskLoss = "disk-loss",
    /// The machine never comes back, and the operator removes it with CLUSTER FORGET.
    NodeLoss = "node-loss",
    /// The nodes named cannot talk to the others.
    Partition = "partition",
    /// The first node's packets do not reach the others named.
    OneWay = "one-way",
    LinkReset = "link-reset",
    /// 700 ms more latency between the first node and the others named.
    Latency = "latency",
    /// One packet in twenty is lost on all links, and repeated.
    PacketLoss = "packet-loss",
    /// SIGSTOP.
    Stall = "stall",
    /// The node's messages, timers and disk are late by 300 to 1,500 ms, and its links stay open.
    Slow = "slow",
    DiskFull = "disk-full",
    /// Writes do not complete. After three seconds they count as failed.
    DiskHang = "disk-hang",
    /// 80 % of `maxmemory` are in use.
    MemoryHigh = "memory-high",
    /// 97 % of `maxmemory` are in use.
    MemoryFull = "memory-full",
    /// Most reads of spilled bodies fail.
    ReadErrors = "read-errors",
}

impl Kind {
    /// Whether this is a planned operation, as opposed to a fault.
    pub fn is_routine(self) -> bool {
        matches!(self, Kind::Restart | Kind::Drain | Kind::Leave | Kind::Remove | Kind::Join | Kind::Rewrite)
    }

    /// Whether the operator runs this kind one at a time: read errors, and everything that stops a process or
    /// changes the membership. As an exception, crashes that lose no data may overlap each other.
    pub fn is_exclusive(self) -> bool {
        self.is_crash() || self == Kind::ReadErrors || (self.is_routine() && self != Kind::Rewrite)
    }

    pub fn is_crash(self) -> bool {
        use Kind::{Blackout, Crash, CrashMidStep, DiskLoss, NodeLoss, PowerLoss};
        matches!(self, Crash | CrashMidStep | PowerLoss | Blackout | DiskLoss | NodeLoss)
    }

    /// Whether the node cannot write its AOF and its node table.
    pub fn stops_writes(self) -> bool {
        matches!(self, Kind::DiskFull | Kind::DiskHang)
    }

    pub fn drains(self) -> bool {
        matches!(self, Kind::Drain | Kind::Leave | Kind::Remove)
    }

    /// Whether the node may lose what it has confirmed.
    pub fn loses_data(self, aof: Option<SyncPolicy>) -> bool {
        match self {
            Kind::DiskLoss | Kind::NodeLoss => true,
            Kind::Crash | Kind::CrashMidStep => aof.is_none(),
            Kind::PowerLoss => aof != Some(SyncPolicy::Always),
            _ => false,
        }
    }

    /// Whether this kind is part of the fault model for this sync policy.
    pub fn applies_to(self, aof: Option<SyncPolicy>) -> bool {
        match self {
            Kind::Blackout => aof == Some(SyncPolicy::Always),
            Kind::Restart
            | Kind::Rewrite
            | Kind::DiskLoss
            | Kind::DiskFull
            | Kind::DiskHang
            | Kind::ReadErrors => aof.is_some(),
            _ => true,
        }
    }
}

/// One routine operation or fault, as it was carried out.
#[derive(Clone, Debug)]
pub struct Disruption {
    pub kind: Kind,
    pub node: usize,
    /// All nodes that it names, `node` included.
    pub nodes: Nodes,
    pub from: u64,
    /// `u64::MAX` while it lasts.
    pub until: u64,
    pub loses_data: bool,
}

impl Disruption {
    /// When the nodes have reconnected and caught up. TCP retransmits at intervals as long as the outage was.
    pub fn recovered(&self) -> u64 {
        let outage = self.until - self.from;
        let recovery = match self.kind {
            Kind::Partition | Kind::OneWay | Kind::PowerLoss | Kind::Blackout => {
                outage.saturating_add(3 * SECOND)
            }
            Kind::PacketLoss => 7 * SECOND,
            // A message that was sent just before the end is still delayed, and so is the timer that it triggers.
            Kind::Slow => 4 * SECOND,
            Kind::DiskFull | Kind::DiskHang => outage.saturating_add(2 * SECOND),
            _ => 2 * SECOND,
        };
        self.until.saturating_add(recovery)
    }

    /// Whether the disruption or its recovery time overlaps the period from `from` to `to`.
    pub fn overlaps(&self, from: u64, to: u64) -> bool {
        self.from <= to && self.recovered() >= from
    }

    /// Whether it hits one of these nodes, or a link between two of them.
    pub fn affects(&self, nodes: Nodes) -> bool {
        let inside = nodes & self.nodes;
        match self.kind {
            // A partition matters only if the nodes are on both of its sides.
            Kind::Partition => inside != 0 && inside != nodes,
            Kind::OneWay | Kind::LinkReset | Kind::Latency => {
                inside & (1 << self.node) != 0 && inside.count_ones() > 1
            }
            Kind::PacketLoss => nodes.count_ones() > 1,
            _ => inside != 0,
        }
    }
}

/// The schedule as it was carried out.
#[derive(Clone, Debug, Default)]
pub struct Timeline {
    pub entries: Vec<Disruption>,
    /// Each change in the number of members that are not leaving: its time, and the new number.
    pub staying: Vec<(u64, u32)>,
    /// How long a healthy cluster may take to restore missing replicas.
    pub repair_time: u64,
    pub node_timeout: u64,
}

impl Timeline {
    /// Returns the disruptions that were in effect or in recovery at any time between `from` and `to`.
    pub fn during(&self, from: u64, to: u64) -> impl Iterator<Item = &Disruption> {
        self.entries.iter().filter(move |entry| entry.overlaps(from, to))
    }

    /// Whether neither a fault nor a routine operation was in effect.
    pub fn is_quiet(&self, from: u64, to: u64) -> bool {
        self.during(from, to).next().is_none()
    }

    /// Whether a fault affected these nodes. Routine operations are no faults.
    pub fn has_fault(&self, nodes: Nodes, from: u64, to: u64) -> bool {
        self.during(from, to).any(|entry| !entry.kind.is_routine() && entry.affects(nodes))
    }

    /// The nodes whose process had ended before this time, and not started again.
    pub fn stopped(&self, at: u64) -> Nodes {
        let stops = self.entries.iter().filter(|entry| entry.kind.is_crash() || entry.kind == Kind::Restart);
        stops.filter(|entry| entry.from < at && at < entry.until).fold(0, |nodes, entry| nodes | entry.nodes)
    }

    /// How many of these nodes lost data.
    pub fn data_losses(&self, nodes: Nodes, from: u64, to: u64) -> u32 {
        self.during(from, to).filter(|entry| entry.loses_data && entry.affects(nodes)).count() as u32
    }

    /// Returns how many nodes a majority may have considered failed during a drain in this period. A drain does not
    /// wait for those.
    pub fn failed_during_drains(&self, from: u64, to: u64) -> u32 {
        let drains = self.during(from, to).filter(|entry| entry.kind.drains());
        let cut_off = |drain: &Disruption| {
            // Only a fault that outlasts the node timeout makes a node count as failed.
            let is_long =
                |fault: &&Disruption| fault.from + self.node_timeout <= fault.recovered().min(drain.until);
            let faults = self.during(drain.from, drain.until).filter(is_long);
            // The manual says "not counting failed ones or those last known to leave". A partitioned node cannot
            // announce that it has cancelled its drain.
            let is_unheard = |earlier: &&Disruption| {
                let mut cuts = self.during(earlier.until, earlier.until.saturating_add(PROPAGATION));
                earlier.kind.drains()
                    && earlier.until < drain.from
                    && cuts.any(|cut| {
                        cut.kind == Kind::Partition
                            && cut.affects(earlier.nodes | drain.nodes)
                            && cut.overlaps(drain.from, drain.from)
                    })
            };
            let unheard = self.entries.iter().filter(is_unheard).count() as u32;
            faults
                .map(|fault| match fault.kind {
                    Kind::Partition => self.fewest_staying(drain.from, drain.from) / 2,
                    Kind::OneWay | Kind::Latency | Kind::Stall | Kind::Slow | Kind::PacketLoss => 1,
                    _ => 0,
                })
                .sum::<u32>()
                .max(unheard)
        };
        drains.map(cut_off).max().unwrap_or(0)
    }

    /// Whether one of these nodes may have forgotten the end of a job: it lost data, it evicted because its memory
    /// was full, or it was stopped while it could not write to its disk.
    pub fn may_forget(&self, nodes: Nodes, from: u64, to: u64) -> bool {
        let had = |test: &dyn Fn(Kind) -> bool| {
            self.during(from, to).any(|entry| test(entry.kind) && entry.affects(nodes))
        };
        self.data_losses(nodes, from, to) > 0
            || had(&|kind| kind == Kind::MemoryFull)
            || (had(&Kind::stops_writes) && had(&Kind::is_exclusive))
    }

    /// The end of the first quiet period of this length from `at` on.
    pub fn quiet_for(&self, length: u64, mut at: u64) -> u64 {
        while let Some(end) = self.during(at, at.saturating_add(length)).map(Disruption::recovered).max() {
            if end == u64::MAX {
                return end;
            }
            at = end + 1;
        }
        at.saturating_add(length)
    }

    /// The periods between these times in which the cluster had recovered from all earlier disruptions.
    pub fn quiet_periods(&self, mut from: u64, to: u64) -> Vec<(u64, u64)> {
        let mut periods = Vec::new();
        while from < to {
            from = self.quiet_for(0, from);
            let end =
                self.entries.iter().map(|entry| entry.from).filter(|start| *start > from).fold(to, u64::min);
            periods.extend((from < end).then_some((from, end)));
            from = from.max(end);
        }
        periods
    }

    /// Returns the time by which all nodes know what one of them knew at `at`.
    pub fn settled(&self, at: u64) -> u64 {
        self.quiet_for(PROPAGATION, at)
    }

    /// Returns the time by which these nodes know what one of them knew at `at`. Disruptions of other nodes do not
    /// delay that.
    pub fn settled_among(&self, nodes: Nodes, mut at: u64) -> u64 {
        loop {
            let in_the_way =
                self.during(at, at.saturating_add(PROPAGATION)).filter(|entry| entry.affects(nodes));
            match in_the_way.map(Disruption::recovered).max() {
                None => return at.saturating_add(PROPAGATION),
                Some(u64::MAX) => return u64::MAX,
                Some(end) => at = end + 1,
            }
        }
    }

    /// Returns the latest time up to `at` at which repair must have restored all replicas.
    pub fn last_repaired(&self, at: u64) -> u64 {
        self.last_quiet(self.repair_time, at)
    }

    /// The end of the last quiet period of this length up to `at`.
    pub fn last_quiet(&self, length: u64, mut at: u64) -> u64 {
        while let Some(start) = self.during(at.saturating_sub(length), at).map(|entry| entry.from).min() {
            if start == 0 {
                return 0;
            }
            at = start - 1;
        }
        at
    }

    /// Returns the smallest number of members that were not leaving, between `from` and `to`.
    pub fn fewest_staying(&self, from: u64, to: u64) -> u32 {
        let first = self.staying.iter().rposition(|(at, _)| *at <= from).unwrap_or(0);
        self.staying[first..].iter().filter(|(at, _)| *at <= to).map(|(_, count)| *count).min().unwrap_or(0)
    }
}
