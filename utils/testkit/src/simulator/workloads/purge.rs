//! QPURGE: a purged job stays purged, and a job that was added later survives.
//!
//! A purge compares wall-clock times, so it guarantees nothing for jobs that were added within the clock skew of it.
//!
//! This is one of the feature workloads of `mod.rs`. `book.orders` lists the purges. An `Exposure` is the set of
//! faults since some time. Its `demand` reports a failed condition unless the second argument exempts it.

use super::super::history::ALL_NODES;
use super::super::plan::{Kind, SECOND};
use super::super::rng::Rng;
use super::{About, Book, CheckContext, Delivery, Entry, Exposure, LOSSES, Move, Play, TERMS, Verdict};

/// How long a healthy cluster needs until every pair of nodes has compared its policies.
const SPREADING: u64 = 40 * SECOND;

pub struct Purge;

/// Returns the largest possible skew between two nodes' clocks, or `None` once a fault has changed a clock.
fn skew(cx: &CheckContext<'_>) -> Option<u64> {
    let drift = 2 * cx.plan.drift_ppm * cx.now / 1_000_000;
    (cx.ever(&[Kind::ClockJump, Kind::Drift, Kind::Freeze]) == 0)
        .then_some(2 * cx.plan.wall_skew + drift + SECOND / 100)
}

impl Play for Purge {
    fn queues(&self) -> &'static [&'static str] {
        &["purged"]
    }

    fn produce(&self, book: &mut Book, rng: &mut Rng, now: u64) -> Move {
        if rng.permille(100) {
            book.orders.push(Entry { asked_at: now, ..Entry::default() });
            return Move { line: "QPURGE purged".to_owned(), about: About::Order(book.orders.len() - 1) };
        }
        book.add(1, now, |number| format!("ADDJOB purged {number} 2000 {TERMS} DELAY {}", number % 2 * 30))
    }

    /// Acknowledges only in the recovery phase, so that during the fault phase only a purge ends a job.
    fn work(&self, delivery: &Delivery, is_calm: bool, _: &mut Rng) -> Vec<Move> {
        is_calm.then(|| delivery.ack()).into_iter().collect()
    }

    fn check(&self, cx: &CheckContext<'_>, delivery: &Delivery) -> Verdict {
        let (Some(skew), Some(added)) = (skew(cx), cx.book.jobs[delivery.number].confirmed_at) else {
            return Ok(());
        };
        // A purge that was certainly later than the job, and confirmed a second before this delivery, forbids the
        // delivery.
        let later = cx.book.orders.iter().filter(|purge| added + skew < purge.asked_at);
        let times: Vec<u64> =
            later.filter_map(|purge| purge.confirmed_at).filter(|at| at + SECOND < delivery.sent).collect();
        // A purge is a policy, which any node may have to pass on.
        let after = |since| Exposure { cx, nodes: ALL_NODES, since };
        let has_spread = |at: &u64| {
            after(*at).faults(&Kind::ALL) == 0
                || (after(*at).faults(LOSSES) == 0
                    && cx.history.was_whole_for(ALL_NODES, SPREADING, *at, delivery.sent))
        };
        after(added).demand(
            times.is_empty(),
            || !times.iter().any(has_spread),
            "purged job is back",
            || format!("job {}", delivery.number),
        )
    }

    fn check_at_rest(&self, cx: &CheckContext<'_>, number: usize) -> Verdict {
        let Some(skew) = skew(cx) else { return Ok(()) };
        // The job must survive only if every purge was certainly earlier.
        let is_earlier =
            |purge: &Entry| purge.confirmed_at.is_some_and(|at| at + skew < cx.book.jobs[number].asked_at);
        if cx.book.orders.iter().all(is_earlier) { cx.must_be_delivered(number, "purged") } else { Ok(()) }
    }
}
