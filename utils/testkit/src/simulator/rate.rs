//! Checks rate limits. In some plans the first queue has one, and workers must get no more jobs than the manual allows.
//!
//! A queue's *coordinator* is the node that enforces its rate, by granting a *permit* for each delivery. Times are
//! simulated microseconds, and `plan.storm` is the end of the fault phase.

use super::history::History;
use super::plan::{Kind, Plan, SECOND};

/// The rate, and the time between two jobs that follows from it.
pub const RATE: &[u8] = b"20/m";
const APART: u64 = 3 * SECOND;
/// All nodes know of the rate after this time.
const KNOWN_AFTER: u64 = 60 * SECOND;
/// The span over which deliveries are counted through any faults.
const LONG_SPAN: u64 = 120 * SECOND;
/// How many jobs any number of faults may add in that span: half of what the rate allows.
const MOST_ADDED: usize = 19;
/// The span over which deliveries are counted during one partition. Few partitions last for the long span.
const SHORT_SPAN: u64 = 21 * SECOND;
/// The coordinator on each side of a partition may grant one permit at once.
const ADDED_BY_A_CUT: usize = 2;

/// Whether the first queue has a rate limit. That needs one cluster whose nodes do not lose their policies.
pub fn is_limited(plan: &Plan) -> bool {
    let forgets = [Kind::NewId, Kind::Flush, Kind::Forget];
    plan.rc1 == 0
        && plan.second_cluster == 0
        && plan.seed % 4 == 1
        && !plan.faults.iter().any(|fault| forgets.contains(&fault.kind))
}

/// The recent delivery times of the first queue's jobs.
#[derive(Debug, Default)]
pub struct Meter(Vec<u64>);

impl Meter {
    /// Records a delivery and checks the rate. The error says how many jobs were delivered in what time.
    pub fn count(&mut self, sent: u64, history: &History, plan: &Plan) -> Result<(), String> {
        if !is_limited(plan) || !(KNOWN_AFTER..=plan.storm).contains(&sent) {
            return Ok(());
        }
        self.0.push(sent);
        self.0.retain(|before| before + LONG_SPAN > sent);
        if let Some(Kind::Halves | Kind::Bridge | Kind::PairCut) = history.only_fault(sent - SHORT_SPAN, sent)
        {
            self.check(sent, SHORT_SPAN, ADDED_BY_A_CUT)?;
        }
        // The manual allows one more job for each node that becomes the coordinator, and for each worker whose permit was
        // delayed. All nodes serve the queue, so the faults of all nodes count.
        let faults =
            history.count(&Kind::ALL, super::history::ALL_NODES, sent.saturating_sub(LONG_SPAN), sent);
        self.check(sent, LONG_SPAN, MOST_ADDED.min(faults * (plan.nodes + plan.workers)))
    }

    /// Checks that the `span` before `end` has no more deliveries than the rate allows, plus one, plus `added` for
    /// faults.
    fn check(&self, end: u64, span: u64, added: usize) -> Result<(), String> {
        let jobs = self.0.iter().filter(|sent| *sent + span > end).count();
        let most = (span / APART) as usize + 1 + added;
        if jobs <= most { Ok(()) } else { Err(format!("{jobs} jobs in {} s", span / SECOND)) }
    }
}
