//! REPLAY: each retained job is replayed as exactly one job, however often and on whichever nodes the replay is stopped
//! and repeated.

use disque::engine::JobDetails;

use super::super::chance::Chance;
use super::super::plan::Kind;
use super::{About, Book, Court, Delivery, Move, Play, TERMS, Verdict};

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

    fn produce(&self, book: &mut Book, chance: &mut Chance, now: u64) -> Move {
        match chance.below(12) {
            0 => replay(),
            1 => Move { line: "REPLAY kept STOP".to_owned(), about: About::Nothing },
            _ => book.add(1, now, |number| format!("ADDJOB kept {number} 2000 {TERMS}")),
        }
    }

    fn wind_up(&self, _: &[JobDetails]) -> Vec<Move> {
        vec![replay()]
    }

    fn judge(&self, court: &Court<'_>, delivery: &Delivery) -> Verdict {
        court.must_be_one_job(delivery)
    }

    fn judge_at_rest(&self, court: &Court<'_>, number: usize) -> Verdict {
        let was_kept =
            court.book.jobs[number].acked.iter().any(|(queue, at)| queue == "kept" && *at < court.plan.storm);
        // A replay's range ends at the current time, which excludes some jobs once a clock has been set back.
        let is_in_range = court.ever(&[Kind::ClockJump]) == 0;
        court.must_be_delivered(number, if was_kept && is_in_range { "again" } else { "kept" })
    }
}
