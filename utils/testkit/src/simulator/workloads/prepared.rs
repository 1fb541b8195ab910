//! Prepared jobs: workers get the jobs whose transactions were committed, and no others.
//!
//! Transactions with even numbers commit. Every third producer crashes before it reports the outcome to the server.
//!
//! This is one of the feature workloads of `mod.rs`. A prepared job waits for ENQUEUE (commit) or CANCEL (rollback).
//! If neither comes, the server adds a *status check* to `prepared.check`, and the worker that gets it reports the
//! outcome.

use disque::engine::JobDetails;
use disque::types::extras::PREPARED;

use super::super::rng::Rng;
use super::{About, Book, CheckContext, Delivery, Move, Play, TERMS, Verdict, demand};

pub struct Prepared;

/// Returns the request that reports a transaction's outcome.
fn outcome(number: usize, id: &str) -> Move {
    match number % 2 {
        0 => Move { line: format!("ENQUEUE {id}"), about: About::Commit(number) },
        _ => Move { line: format!("CANCEL {id}"), about: About::Nothing },
    }
}

impl Play for Prepared {
    fn queues(&self) -> &'static [&'static str] {
        &["prepared", "prepared.check"]
    }

    fn produce(&self, book: &mut Book, _: &mut Rng, now: u64) -> Move {
        book.add(1, now, |number| format!("ADDJOB prepared {number} 2000 {TERMS} PREPARED 10s"))
    }

    fn added(&self, number: usize, id: &str) -> Option<Move> {
        (!number.is_multiple_of(3)).then(|| outcome(number, id))
    }

    fn work(&self, delivery: &Delivery, _: bool, _: &mut Rng) -> Vec<Move> {
        // The last attribute of a status check is the ID of its prepared job.
        let answer =
            (delivery.queue == "prepared.check").then(|| outcome(delivery.number, &delivery.attribute));
        answer.into_iter().chain([delivery.ack()]).collect()
    }

    /// Resolves the undecided jobs directly, because the next status check of an old job may be an hour away.
    fn wind_up(&self, jobs: &[JobDetails]) -> Vec<Move> {
        let number = |job: &JobDetails| {
            String::from_utf8_lossy(job.body.as_ref().expect("it is not over").bytes())
                .parse()
                .expect("bodies are numbers")
        };
        let undecided = jobs.iter().filter(|job| job.extras.get(PREPARED).is_some());
        undecided.map(|job| outcome(number(job), &job.id.to_string())).collect()
    }

    fn check(&self, cx: &CheckContext<'_>, delivery: &Delivery) -> Verdict {
        let is_committed = cx.book.jobs[delivery.number].commit_sent_at.is_some();
        demand(is_committed || delivery.queue != "prepared", "delivered without commit", || {
            format!("job {}", delivery.number)
        })
    }

    fn check_at_rest(&self, cx: &CheckContext<'_>, number: usize) -> Verdict {
        if number % 2 == 1 { Ok(()) } else { cx.must_be_delivered(number, "prepared") }
    }
}
