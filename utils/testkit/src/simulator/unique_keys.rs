//! Checks that each key, and each tick of a schedule, has one job.
//!
//! Two clients add jobs with the same key repeatedly, at each node in turn, and take the jobs of a schedule. The checker
//! remembers the first job of each key and tick.
//!
//! A *key* is the argument of ADDJOB's DEDUP, and a *tick* is one due time of a CRON schedule. A second job is
//! *exempted*, which means counted but allowed, if a listed fault hit the nodes of the two jobs.

use std::collections::BTreeMap;

use super::checker::{Id, text};
use super::history::{Exemptions, History};
use super::plan::{Kind, MS, Plan, SECOND};
use super::resp;
use super::rng::Rng;

/// The queues that only these clients and the workers of the recovery phase use.
pub const QUEUES: [&[u8]; 2] = [b"once", b"ticks"];
/// How long a key is in use. Its job is only fetched in the recovery phase.
const KEY_LASTS: u64 = 120 * SECOND;

/// The faults during which a key may have two jobs, because nodes cannot communicate or lose their state.
const EXCUSES_KEYS: [Kind; 27] = [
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
    Kind::Join,
    Kind::Leave,
    Kind::Forget,
    Kind::NewId,
    Kind::Merge,
    Kind::DiskFull,
    Kind::SyncFails,
    Kind::DiskBroken,
    Kind::DiskLost,
    Kind::BitFlip,
    Kind::DiskStop,
    Kind::Flush,
];

/// The faults during which a tick may have two jobs. Crashes, freezes and joining nodes are not among them.
const EXCUSES_TICKS: [Kind; 18] = [
    Kind::Delay,
    Kind::Loss,
    Kind::OneWayCut,
    Kind::PairCut,
    Kind::Halves,
    Kind::Bridge,
    Kind::Flapping,
    Kind::Slow,
    Kind::ClockJump,
    Kind::Forget,
    Kind::NewId,
    Kind::Merge,
    Kind::DiskFull,
    Kind::DiskBroken,
    Kind::DiskLost,
    Kind::BitFlip,
    Kind::DiskStop,
    Kind::Flush,
];

#[derive(Debug, Default)]
pub struct Names {
    /// The first job of each key, and when it was seen. `ticks` holds the same for each tick.
    keys: BTreeMap<u64, (Id, u64)>,
    ticks: BTreeMap<Vec<u8>, (Id, u64)>,
    pub answers: u64,
    /// The keys that had a second job, and the fault that explains it best.
    pub doubled: BTreeMap<u64, Kind>,
    pub exemptions: Exemptions,
}

/// What the client asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wish {
    /// Create the schedule.
    Schedule,
    /// Add a job with this key.
    Key(u64),
    /// Fetch the schedule's jobs.
    Ticks,
}

/// Whether the run has these clients. Nodes that speak only the protocol of Disque 1.0 RC1 rule them out.
pub fn is_played(plan: &Plan) -> bool {
    plan.rc1 == 0
}

/// Draws the next request. Returns its kind and its encoding.
pub fn request(rng: &mut Rng, now: u64, plan: &Plan) -> (Wish, Vec<u8>) {
    match rng.below(10) {
        // The schedule spreads to all nodes. Setting it again restores it at a node that has lost it.
        0 => (Wish::Schedule, resp::request(&words("CRON SET beat EVERY 10s QUEUE ticks BODY x RETRY 20"))),
        1..=3 => (Wish::Ticks, resp::request(&words("GETJOB NOHANG COUNT 20 WITHATTRS FROM ticks"))),
        _ => {
            let (key, copies) = (now / KEY_LASTS, plan.nodes.min(2));
            let line = format!("ADDJOB once x 2000 REPLICATE {copies} RETRY 120 DEDUP {key}");
            (Wish::Key(key), resp::request(&words(&line)))
        }
    }
}

/// Returns the request that deletes the schedule.
pub fn end() -> Vec<u8> {
    resp::request(&words("CRON DEL beat"))
}

fn words(line: &str) -> Vec<&[u8]> {
    line.split(' ').map(str::as_bytes).collect()
}

fn mask(kinds: &[Kind]) -> u64 {
    kinds.iter().fold(0, |mask, kind| mask | 1 << *kind as u8)
}

impl Names {
    /// How many keys there were in all, and how many had a second job, by cause.
    pub fn key_counts(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::from([("in all".to_owned(), self.keys.len() as u64)]);
        self.doubled
            .values()
            .for_each(|cause| *counts.entry(format!("doubled: {cause:?}")).or_default() += 1);
        counts
    }

    /// Checks the job that a node has named for a key. Returns the violation, if there is one.
    pub fn has_key(&mut self, key: u64, id: Id, history: &History, now: u64) -> Option<String> {
        self.answers += 1;
        let (first, since) = *self.keys.entry(key).or_insert((id, now));
        let exemption =
            History::chief(history.between(history.holders([first, id]), since, now) & mask(&EXCUSES_KEYS));
        if let Some(cause) = exemption.filter(|_| first != id && !self.doubled.contains_key(&key)) {
            self.doubled.insert(key, cause);
            self.exemptions.count("two jobs of one key", &format!("{cause:?}"));
        }
        (first != id && exemption.is_none())
            .then(|| format!("key {key} has the jobs {} and {}", text(&first), text(&id)))
    }

    /// Checks a delivered job of the schedule. Returns the violation, if there is one.
    pub fn has_tick(
        &mut self,
        due: &[u8],
        id: Id,
        history: &History,
        plan: &Plan,
        now: u64,
    ) -> Option<String> {
        let (first, since) = *self.ticks.entry(due.to_vec()).or_insert((id, now));
        let from = since.saturating_sub(60 * SECOND);
        let faults = history.between(history.holders([first, id]), from, now) & mask(&EXCUSES_TICKS);
        let is_exempt = faults != 0 || plan.wall_skew > plan.node_timeout_ms * MS;
        match faults {
            _ if first == id || !is_exempt => {}
            0 => self.exemptions.count("two jobs for one time", "clock skew above the node timeout"),
            _ => self.exemptions.count_fault("two jobs for one time", faults),
        }
        (first != id && !is_exempt)
            .then(|| format!("{} has the jobs {} and {}", text(due), text(&first), text(&id)))
    }
}
