//! Groups: no worker gets a job before all earlier jobs of its group are acknowledged.
//!
//! Neither crashes nor partitions exempt a strict queue, whose tokens must also increase in job order. A soft queue is
//! exempted by a partition, and by two crashes, which can make all replicas of a job unreachable.
//!
//! This is one of the feature workloads of `mod.rs`. A job's group is its number modulo `GROUPS`. An *exposure* is
//! the set of faults that hit the nodes of some jobs. Its `demand` reports a failed condition unless the second
//! argument exempts it.

use super::super::plan::{Kind, SECOND};
use super::super::rng::Rng;
use super::{About, Book, CUTS, CheckContext, Delivery, Exposure, KILLS, LOSSES, Move, Play, TERMS, Verdict};

const GROUPS: usize = 3;

pub struct Groups {
    is_strict: bool,
}

pub const STRICT: Groups = Groups { is_strict: true };
pub const SOFT: Groups = Groups { is_strict: false };

impl Groups {
    fn is_exempt(&self, exposure: &Exposure<'_>) -> bool {
        let is_apart = exposure.faults(CUTS) > 0 || exposure.faults(KILLS) > 1 || exposure.may_have_lost();
        exposure.faults(LOSSES) > 0 || (!self.is_strict && is_apart)
    }
}

impl Play for Groups {
    fn queues(&self) -> &'static [&'static str] {
        if self.is_strict { &["strict"] } else { &["soft"] }
    }

    fn setup(&self) -> &'static [&'static str] {
        &["QCONF SET strict group-order strict", "QCONF SET soft fair yes"]
    }

    fn produce(&self, book: &mut Book, _: &mut Rng, now: u64) -> Move {
        book.add(1, now, |number| {
            format!("ADDJOB {} {number} 2000 {TERMS} GROUP {}", self.queues()[0], number % GROUPS)
        })
    }

    fn work(&self, delivery: &Delivery, is_calm: bool, rng: &mut Rng) -> Vec<Move> {
        let Delivery { id, token, .. } = delivery;
        // In the fault phase, workers abandon a tenth of the jobs, and give another tenth back.
        match rng.below(10) {
            0 if !is_calm => Vec::new(),
            1 if !is_calm => vec![Move { line: format!("NACK {id} TOKEN {token}"), about: About::Nothing }],
            _ => vec![Move { line: format!("ACKJOB {id} TOKEN {token}"), ..delivery.ack() }],
        }
    }

    fn check(&self, cx: &CheckContext<'_>, delivery: &Delivery) -> Verdict {
        let (number, job) = (delivery.number, &cx.book.jobs[delivery.number]);
        for (other, entry) in cx.book.jobs.iter().enumerate().skip(number % GROUPS).step_by(GROUPS) {
            // Compare with each job of the same group. It is open if no ACKJOB had been sent for it by this
            // delivery.
            let is_open = other != number && entry.ack_sent_at.is_none_or(|at| at > delivery.sent);
            let is_early = is_open && entry.precedes(job);
            // Both jobs were delivered within one millisecond.
            let is_beside = is_open
                && entry.deliveries.iter().any(|its| its.sent.abs_diff(delivery.sent) < SECOND / 1000);
            let is_against_order = |its: &Delivery| {
                its.token == delivery.token
                    || if its.token < delivery.token { job.precedes(entry) } else { entry.precedes(job) }
            };
            let grows = !self.is_strict || !entry.deliveries.iter().any(is_against_order);
            if !is_early && !is_beside && grows {
                continue;
            }
            let exposure = cx.exposure(&[number, other], Some(delivery));
            exposure.demand(
                !is_early,
                || self.is_exempt(&exposure),
                "out of order",
                || format!("job {number} came before job {other} was done"),
            )?;
            exposure.demand(
                !is_beside,
                || exposure.faults(&Kind::ALL) > 0,
                "two of a group",
                || format!("jobs {number} and {other} came together"),
            )?;
            // A node above 95 % of its memory forgets acknowledgements, and other holders then deliver the jobs again.
            let is_exempt = || self.is_exempt(&exposure) || exposure.faults(&[Kind::MemoryCritical]) > 0;
            exposure.demand(grows, is_exempt, "token out of order", || {
                format!("the tokens of jobs {number} and {other} contradict their order")
            })?;
        }
        Ok(())
    }
}
