//! REPLAY: each retained job is replayed as exactly one job, however often and on whichever nodes the replay is stopped
//! and repeated.
//!
//! This is one of the feature workloads of `mod.rs`. The queue `kept` retains its acknowledged jobs, and every
//! replay copies them to `again` under the same name, so that a repetition skips those that are done.

use disque::engine::JobDetails;

use super::super::plan::Kind;
use super::super::rng::Rng;
use super::{About, Book, CheckContext, Delivery, Move, Play, TERMS, Verdict};

pub struct Replay;

fn replay() -> Move {
    Move { line: "REPLAY kept INTO again NAME once".to_owned(), about: About::Nothing }
}

impl Play for Replay {
    fn queues(&self) -> &'static [&'static str] {
        &["kept", "again"]
    }

    fn setup(&self) -> &'static [&'static str] {
        &["QCONF SET kept keep 300d keep-body yes", "QCONF SET again retry 10 ttl 300d"]
    }

    fn produce(&self, book: &mut Book, rng: &mut Rng, now: u64) -> Move {
        match rng.below(12) {
            0 => replay(),
            1 => Move { line: "REPLAY kept STOP".to_owned(), about: About::Nothing },
            _ => book.add(1, now, |number| format!("ADDJOB kept {number} 2000 {TERMS}")),
        }
    }

    fn wind_up(&self, _: &[JobDetails]) -> Vec<Move> {
        vec![replay()]
    }

    fn check(&self, cx: &CheckContext<'_>, delivery: &Delivery) -> Verdict {
        cx.must_be_one_job(delivery)
    }

    fn check_at_rest(&self, cx: &CheckContext<'_>, number: usize) -> Verdict {
        // A job that was acknowledged in the fault phase (`storm`) was retained before the final replay.
        let was_kept =
            cx.book.jobs[number].acked.iter().any(|(queue, at)| queue == "kept" && *at < cx.plan.storm);
        // A replay's range ends at the current time, which excludes some jobs once a clock has been set back.
        let is_in_range = cx.ever(&[Kind::ClockJump]) == 0;
        cx.must_be_delivered(number, if was_kept && is_in_range { "again" } else { "kept" })
    }
}
