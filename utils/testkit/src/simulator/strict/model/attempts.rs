//! Checks that SHOW … HISTORY lists only failures that happened, each once, and omits none without a cause.
//!
//! A job's *family* consists of the added job and all jobs derived from it, such as its dead letter. A job *has a
//! twin* if another job has the same ID; such jobs are skipped, because a command could mean either. Quotations are
//! from the manual in `docs/`.

use super::super::history::{Call, Reply, duration};
use super::{Model, SKEW, Tracked};

/// The length limit of a history, which keeps the first failure and the last four.
const MOST_ENTRIES: usize = 5;

impl<'a> Model<'a> {
    pub(super) fn check_failure_lists(&self) {
        for job in self.jobs.iter().filter(|job| !job.has_twin) {
            for call in job.effective(&["SHOW"]).filter(|call| call.has("HISTORY")) {
                // An ended job has no history: "A dead letter inherits them".
                let is_live = |shown: &&Reply| {
                    field(shown, "state")
                        .and_then(Reply::text)
                        .is_some_and(|state| ["wait-repl", "active", "queued"].contains(&state))
                };
                let Some(shown) = call.reply().filter(is_live) else { continue };
                let Some(history) = field(shown, "history") else {
                    self.report(
                        "history-missing",
                        call.finished,
                        &job.body,
                        format!("SHOW lists no history of {}", job.id),
                    );
                    continue;
                };
                if let Some(kind) = self.flaw_of(job, call, history.items()) {
                    self.report(
                        kind,
                        call.finished,
                        &job.body,
                        format!("{} has the history {history}", job.id),
                    );
                }
            }
        }
    }

    /// Returns the name of the rule that `entries`, the history in the reply to `show`, breaks, if any.
    fn flaw_of(&self, job: &Tracked<'a>, show: &Call, entries: &[Reply]) -> Option<&'static str> {
        let is_failure =
            |nack: &&Call| nack.sent <= show.finished && (!nack.has("NOCOUNT") || nack.has("DEAD"));
        let with_cause = |cause: &'static str| {
            entries.iter().filter(move |entry| field(entry, "cause").and_then(Reply::text) == Some(cause))
        };
        // A snooze that would outlast the TTL "fails the attempt".
        let outlasts_ttl = |job: &Tracked<'a>, nack: &Call| {
            nack.option("DELAY")
                .is_some_and(|delay| nack.finished.saturating_add(duration(delay) + SKEW) >= job.expires)
        };
        // A job inherits the failures of the job that it has replaced. NOCOUNT has no effect on an at-most-once job.
        let mut reasons: Vec<Option<&str>> = self
            .members(job.family)
            .flat_map(|job| {
                job.effective(&["NACK"])
                    .filter(move |nack| is_failure(nack) || job.retry == 0 || outlasts_ttl(job, nack))
            })
            .map(|nack| nack.option("REASON"))
            .collect();
        // Each entry uses up the reason of one NACK, so that no NACK explains two entries.
        let were_sent = with_cause("nack").all(|entry| {
            let reason = field(entry, "reason").and_then(Reply::text);
            reasons.iter().position(|sent| *sent == reason).map(|at| reasons.swap_remove(at)).is_some()
        });
        // Each delivery and each WORKING starts a lease that can time out once.
        let leases: usize = self
            .members(job.family)
            .map(|job| job.deliveries.len() + job.effective(&["WORKING"]).count())
            .sum();
        let numbers = entries.iter().map(|entry| match field(entry, "attempt") {
            Some(Reply::Int(attempt)) => *attempt,
            _ => 0,
        });
        let must_be_known = |nack: &Call| {
            nack.has_returned_job()
                && self.settled(nack) <= show.sent
                && self.timeline.is_quiet(nack.sent, show.finished)
        };
        // Attempt numbers must be positive and strictly increasing.
        let is_ordered = std::iter::once(0).chain(numbers).is_sorted_by(|a, b| a < b);
        if entries.len() > MOST_ENTRIES || !is_ordered {
            Some("history-out-of-order")
        } else if !were_sent || with_cause("timeout").count() > leases {
            Some("failure-invented")
        } else if entries.is_empty() && job.effective(&["NACK"]).filter(is_failure).any(must_be_known) {
            Some("history-missing")
        } else {
            None
        }
    }
}

/// Returns the value that follows `name` in a list of names and values.
fn field<'r>(reply: &'r Reply, name: &str) -> Option<&'r Reply> {
    reply.items().chunks(2).find(|pair| pair[0].text() == Some(name))?.get(1)
}
