//! Groups: no worker gets a job before all earlier jobs of its group are acknowledged.
//!
//! Neither kills nor cuts excuse a strict queue, whose tokens must also grow with the order of the jobs. A soft queue is excused by
//! a cut, and by two kills, which can put all copies of a job out of reach.

use super::super::chance::Chance;
use super::super::plan::{Kind, SECOND};
use super::{About, Book, CUTS, Court, Delivery, KILLS, LOSSES, Move, Play, TERMS, Verdict, demand};

const GROUPS: usize = 3;

pub struct Groups {
    is_strict: bool,
}

pub const STRICT: Groups = Groups { is_strict: true };
pub const SOFT: Groups = Groups { is_strict: false };

impl Groups {
    fn is_excused(&self, court: &Court<'_>, since: u64) -> bool {
        let is_apart =
            court.faults(CUTS, since) > 0 || court.faults(KILLS, since) > 1 || court.may_have_lost(since);
        court.faults(LOSSES, since) > 0 || (!self.is_strict && is_apart)
    }
}

impl Play for Groups {
    fn queues(&self) -> &'static [&'static str] {
        if self.is_strict { &["strict"] } else { &["soft"] }
    }

    fn setup(&self) -> &'static [&'static str] {
        &["QCONF SET strict group-order strict", "QCONF SET soft fair yes"]
    }

    fn produce(&self, book: &mut Book, _: &mut Chance, now: u64) -> Move {
        book.add(1, now, |number| {
            format!("ADDJOB {} {number} 2000 {TERMS} GROUP {}", self.queues()[0], number % GROUPS)
        })
    }

    fn work(&self, delivery: &Delivery, is_calm: bool, chance: &mut Chance) -> Vec<Move> {
        let Delivery { id, token, .. } = delivery;
        match chance.below(10) {
            0 if !is_calm => Vec::new(),
            1 if !is_calm => vec![Move { line: format!("NACK {id} TOKEN {token}"), about: About::Nothing }],
            _ => vec![Move { line: format!("ACKJOB {id} TOKEN {token}"), ..delivery.ack() }],
        }
    }

    fn judge(&self, court: &Court<'_>, delivery: &Delivery) -> Verdict {
        let (number, job) = (delivery.number, &court.book.jobs[delivery.number]);
        for (other, entry) in court.book.jobs.iter().enumerate().skip(number % GROUPS).step_by(GROUPS) {
            let since = entry.asked_at.min(job.asked_at);
            let is_open = other != number && entry.ack_sent_at.is_none_or(|at| at > delivery.sent);
            let is_early = is_open && entry.precedes(job);
            demand(!is_early || self.is_excused(court, since), "out of order", || {
                format!("job {number} came before job {other} was done")
            })?;

            let is_beside = is_open
                && entry.deliveries.iter().any(|its| its.sent.abs_diff(delivery.sent) < SECOND / 1000);
            demand(!is_beside || court.faults(&Kind::ALL, since) > 0, "two of a group", || {
                format!("jobs {number} and {other} came together")
            })?;

            let is_against_order = |its: &Delivery| {
                its.token == delivery.token
                    || if its.token < delivery.token { job.precedes(entry) } else { entry.precedes(job) }
            };
            // A node above 95 % of its memory forgets acknowledgements, and other holders then deliver the jobs again.
            let is_excused =
                || self.is_excused(court, since) || court.faults(&[Kind::MemoryCritical], since) > 0;
            let grows = !self.is_strict || !entry.deliveries.iter().any(is_against_order) || is_excused();
            demand(grows, "token out of order", || {
                format!("the tokens of jobs {number} and {other} contradict their order")
            })?;
        }
        Ok(())
    }
}
