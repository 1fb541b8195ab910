//! Batches: workers get all jobs of an ADDJOBS or none, and all if the producer received their IDs.
//!
//! This is one of the feature workloads of `mod.rs`. Jobs are numbered consecutively, so a batch begins at a
//! multiple of `SIZE`. An *exposure* is the set of faults that hit the nodes of some jobs. Its `demand` reports a
//! failed condition unless the second argument exempts it.

use super::super::rng::Rng;
use super::{Book, CheckContext, Delivery, Move, Play, TERMS, Verdict};

const SIZE: usize = 3;

pub struct Batches;

impl Play for Batches {
    fn queues(&self) -> &'static [&'static str] {
        &["batches"]
    }

    fn produce(&self, book: &mut Book, _: &mut Rng, now: u64) -> Move {
        book.add(SIZE, now, |first| {
            format!("ADDJOBS batches 2000 {TERMS} BODIES {first} {} {}", first + 1, first + 2)
        })
    }

    fn check(&self, cx: &CheckContext<'_>, delivery: &Delivery) -> Verdict {
        cx.must_be_one_job(delivery)
    }

    fn check_at_rest(&self, cx: &CheckContext<'_>, number: usize) -> Verdict {
        cx.must_be_delivered(number, "batches")?;
        let (job, first) = (&cx.book.jobs[number], &cx.book.jobs[number - number % SIZE]);
        let is_whole = job.deliveries.is_empty() == first.deliveries.is_empty();
        let exposure = cx.exposure(&[number, number - number % SIZE], None);
        // An unconfirmed batch may have had only one replica.
        let may_have_lost = exposure.faults(super::KILLS) + exposure.faults(super::LOSSES) > 0;
        // A holder that learns too late that a batch was aborted has already delivered part of it.
        let was_given_up_late = job.confirmed_at.is_none() && exposure.faults(super::CUTS) > 0;
        exposure.demand(
            is_whole,
            || may_have_lost || was_given_up_late,
            "part of a batch",
            || format!("job {number} and the first of its batch differ"),
        )
    }
}
