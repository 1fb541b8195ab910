//! Which faults were active when and where, and which nodes each job has been at. A fault exempts a job from a check only if
//! it hits one of those nodes, or a link between two of them.

use std::collections::BTreeMap;

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::checker::Id;
use super::plan::{Fault, Kind, SECOND};

/// A set of nodes, one bit each.
pub type Nodes = u64;
pub const ALL_NODES: Nodes = Nodes::MAX;

/// The nodes or links that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    Nodes(Nodes),
    /// The links between two sets of nodes.
    Links(Nodes, Nodes),
}

impl Scope {
    pub const EVERYWHERE: Scope = Scope::Nodes(ALL_NODES);

    /// Returns what a fault affects. It must interpret `amount` as `faults.rs` does.
    pub fn of(fault: &Fault) -> Scope {
        let (a, b, side) = (1 << fault.a, 1 << fault.b, fault.amount);
        match fault.kind {
            Kind::Loss | Kind::Merge => Scope::EVERYWHERE,
            Kind::LinkReset if fault.amount.is_multiple_of(8) => Scope::Links(a, !a),
            Kind::LinkReset | Kind::Delay | Kind::OneWayCut | Kind::PairCut | Kind::Flapping => {
                Scope::Links(a, b)
            }
            Kind::Halves => Scope::Links(side, !side),
            Kind::Bridge => Scope::Links(side & !a, !side & !a),
            // PAUSE … BCAST.
            Kind::QueuePause if fault.amount & 4 != 0 => Scope::EVERYWHERE,
            _ => Scope::Nodes(a),
        }
    }

    fn affects(self, nodes: Nodes) -> bool {
        match self {
            Scope::Nodes(hit) => hit & nodes != 0,
            Scope::Links(one, other) => one & nodes != 0 && other & nodes != 0,
        }
    }
}

/// How often each check was waived, and for which kind of fault.
#[derive(Clone, Debug, Default)]
pub struct Exemptions(pub BTreeMap<&'static str, BTreeMap<String, u64>>);

impl Exemptions {
    pub fn count(&mut self, check: &'static str, cause: &str) {
        *self.0.entry(check).or_default().entry(cause.to_owned()).or_default() += 1;
    }

    /// Counts one exemption, under the most significant fault kind in the bit set `faults`.
    pub fn count_fault(&mut self, check: &'static str, faults: u64) {
        self.count(
            check,
            &History::chief(faults).map_or("an earlier fault".to_owned(), |kind| format!("{kind:?}")),
        );
    }

    pub fn add(&mut self, other: &Exemptions) {
        for (check, causes) in &other.0 {
            let sums = self.0.entry(check).or_default();
            causes.iter().for_each(|(cause, count)| *sums.entry(cause.clone()).or_default() += count);
        }
    }
}

/// How long a fault may still have effects after it ends: suspicions are withdrawn, links reconnect, and delayed
/// messages arrive.
pub const AFTERMATH: u64 = 60 * SECOND;

/// One fault, and when it was active.
#[derive(Clone, Copy, Debug)]
struct Span {
    kind: Kind,
    scope: Scope,
    begin: u64,
    /// `u64::MAX` while it lasts.
    end: u64,
}

#[derive(Debug, Default)]
pub struct History {
    spans: Vec<Span>,
    /// For each job, the nodes that have sent or received a replica of it, or exchanged its ID with a client.
    holders: HashMap<Id, Nodes, FixedState>,
}

impl History {
    pub fn begin(&mut self, kind: Kind, scope: Scope, now: u64) {
        self.spans.push(Span { kind, scope, begin: now, end: u64::MAX });
    }

    /// Ends the oldest active fault of this kind and scope.
    pub fn end(&mut self, kind: Kind, scope: Scope, now: u64) {
        let is_it = |span: &&mut Span| span.kind == kind && span.scope == scope && span.end == u64::MAX;
        if let Some(span) = self.spans.iter_mut().find(is_it) {
            span.end = now;
        }
    }

    pub fn add_holders(&mut self, id: Id, nodes: Nodes) {
        *self.holders.entry(id).or_default() |= nodes;
    }

    /// Returns the nodes that these jobs have been on. Returns all nodes if none of the jobs was seen, as with real
    /// processes.
    pub fn holders(&self, ids: impl IntoIterator<Item = Id>) -> Nodes {
        ids.into_iter()
            .filter_map(|id| self.holders.get(&id).copied())
            .reduce(|one, other| one | other)
            .unwrap_or(ALL_NODES)
    }

    /// Returns how many faults of this kind are active.
    pub fn lasting(&self, kind: Kind) -> usize {
        self.spans.iter().filter(|span| span.kind == kind && span.end == u64::MAX).count()
    }

    pub fn end_all(&mut self, now: u64) {
        self.spans.iter_mut().for_each(|span| span.end = span.end.min(now));
    }

    /// Returns a bit set of the fault kinds that affected these nodes between `from` and `to`, including their
    /// aftermath.
    pub fn between(&self, nodes: Nodes, from: u64, to: u64) -> u64 {
        self.felt(nodes, from, to).fold(0, |mask, span| mask | 1 << span.kind as u8)
    }

    /// Counts the faults of these kinds that affected these nodes between `from` and `to`, including their aftermath.
    pub fn count(&self, kinds: &[Kind], nodes: Nodes, from: u64, to: u64) -> usize {
        self.felt(nodes, from, to).filter(|span| kinds.contains(&span.kind)).count()
    }

    /// Returns the faults of any time that affect these nodes.
    fn at(&self, nodes: Nodes) -> impl Iterator<Item = &Span> {
        self.spans.iter().filter(move |span| span.scope.affects(nodes))
    }

    /// Returns the faults that affected these nodes between `from` and `to`, including their aftermath.
    fn felt(&self, nodes: Nodes, from: u64, to: u64) -> impl Iterator<Item = &Span> {
        self.at(nodes).filter(move |span| span.begin <= to && span.end.saturating_add(AFTERMATH) >= from)
    }

    /// Returns the kind of the fault that was active throughout `from..=to`, if no other fault was active then.
    pub fn only_fault(&self, from: u64, to: u64) -> Option<Kind> {
        let mut active = self.spans.iter().filter(|span| span.begin <= to && span.end >= from);
        let first = active.next().filter(|span| span.begin <= from && span.end >= to)?;
        active.next().is_none().then_some(first.kind)
    }

    /// Returns the summed duration of the faults at these nodes between `from` and `to`. Overlapping faults each count.
    pub fn overlap(&self, nodes: Nodes, from: u64, to: u64) -> u64 {
        let overlap = |span: &Span| span.end.min(to).saturating_sub(span.begin.max(from));
        self.at(nodes).map(overlap).sum()
    }

    /// Whether these nodes had a fault-free period of length `len` between `from` and `to`.
    pub fn was_whole_for(&self, nodes: Nodes, len: u64, from: u64, to: u64) -> bool {
        // A fault-free period can begin at `from` or when a fault ends.
        let starts = std::iter::once(from).chain(self.spans.iter().map(|span| span.end));
        starts.filter(|start| (from..to).contains(start)).any(|start| {
            let end = start.saturating_add(len);
            end <= to && !self.at(nodes).any(|span| span.begin < end && span.end > start)
        })
    }

    /// Returns the most significant kind in a bit set: the one that is most likely to explain an anomaly.
    pub fn chief(mask: u64) -> Option<Kind> {
        const ORDER: [Kind; 33] = [
            Kind::Flush,
            Kind::NewId,
            Kind::DiskLost,
            Kind::BitFlip,
            Kind::DiskStop,
            Kind::Crash,
            Kind::PowerLoss,
            Kind::CrashMidStep,
            Kind::CrashAgain,
            Kind::Forget,
            Kind::Halves,
            Kind::Bridge,
            Kind::PairCut,
            Kind::OneWayCut,
            Kind::Flapping,
            Kind::Pause,
            Kind::Freeze,
            Kind::MemoryCritical,
            Kind::Merge,
            Kind::LinkReset,
            Kind::Delay,
            Kind::Loss,
            Kind::Slow,
            Kind::MemoryHigh,
            Kind::Leave,
            Kind::ClientsCut,
            Kind::ClockJump,
            Kind::Drift,
            Kind::Join,
            Kind::QueuePause,
            Kind::SyncFails,
            Kind::DiskBroken,
            Kind::DiskFull,
        ];
        ORDER.into_iter().find(|kind| mask & (1 << *kind as u8) != 0)
    }
}
