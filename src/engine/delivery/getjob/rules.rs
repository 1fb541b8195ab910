//! The decisions of a fetch in a cluster, as pure functions.

use crate::engine::store::queue::requester::Prospect;

/// What a node knows about one queue of a fetch.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Facts {
    /// The jobs that are here or on their way, and lack at most a vote and a permit.
    pub(super) local: u32,
    /// The jobs that a pull may bring.
    pub(super) remote: u32,
    /// The local jobs that lack nothing.
    pub(super) deliverable: u32,
    /// The jobs that earlier fetches will take.
    pub(super) claimed: u32,
    /// `None` without a limit.
    pub(super) permits: Option<Permits>,
}

/// What a node knows about the permits of a limited queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Permits {
    pub(super) held: u32,
    /// How many the limits may allow now, including those.
    pub(super) possible: u32,
    /// `None` if this node grants them, and so has its answer at once.
    pub(super) prospect: Option<Prospect>,
}

/// What a fetch can expect of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outlook {
    Nothing,
    /// Up to this many jobs.
    Jobs(u32),
    /// The same, but a refusal would be no surprise. The fetch asks for a permit of its next queue too, and pulls no job
    /// before it has one.
    Doubtful(u32),
}

/// Returns how many jobs of a queue no other fetch will take.
pub(super) fn unclaimed(facts: Facts) -> u32 {
    let possible = facts.permits.map_or(u32::MAX, |permits| permits.possible);
    facts.local.saturating_add(facts.remote).min(possible).saturating_sub(facts.claimed)
}

/// Returns how many queues a fetch doubts although nothing is known of their permits. At first it hopes for the best, since
/// every needless permit must be returned. After a refusal it doubts a few, and in its last round all.
pub(super) fn doubts(was_refused: bool, is_last_round: bool) -> usize {
    match (was_refused, is_last_round) {
        (false, _) => 0,
        (true, false) => 3,
        (true, true) => usize::MAX,
    }
}

/// Decides what a fetch can expect of a queue.
pub(super) fn outlook(facts: Facts, doubts_unknown: bool) -> Outlook {
    let lacks_permit =
        facts.permits.filter(|permits| permits.held <= facts.claimed && facts.deliverable == 0);
    match (unclaimed(facts).max(facts.deliverable), lacks_permit.and_then(|permits| permits.prospect)) {
        (0, _) => Outlook::Nothing,
        (jobs, Some(Prospect::Contested)) => Outlook::Doubtful(jobs),
        (jobs, Some(Prospect::Unknown)) if doubts_unknown => Outlook::Doubtful(jobs),
        (jobs, _) => Outlook::Jobs(jobs),
    }
}

#[cfg(test)]
mod tests {
    use super::Outlook::{Doubtful, Jobs, Nothing};
    use super::Prospect::{Contested, Likely, Unknown};
    use super::*;

    #[test]
    fn the_outlook_follows_from_the_jobs_the_claims_and_the_permits() {
        let plain =
            |local, remote, claimed| Facts { local, remote, deliverable: local, claimed, permits: None };
        let limited = |held, possible, prospect| Facts {
            permits: Some(Permits { held, possible, prospect }),
            ..plain(0, 9, 0)
        };
        // The facts, and the outlook without and with doubts.
        let table = [
            (plain(0, 0, 0), Nothing, Nothing),
            (plain(2, 3, 1), Jobs(4), Jobs(4)),
            (plain(0, 3, 3), Nothing, Nothing),
            (plain(1, 0, 1), Jobs(1), Jobs(1)),
            (limited(0, 0, Some(Contested)), Nothing, Nothing),
            (limited(0, 1, Some(Likely)), Jobs(1), Jobs(1)),
            (limited(0, 99, Some(Unknown)), Jobs(9), Doubtful(9)),
            (limited(0, 99, Some(Contested)), Doubtful(9), Doubtful(9)),
            (limited(1, 1, Some(Contested)), Jobs(1), Jobs(1)),
            (limited(0, 99, None), Jobs(9), Jobs(9)),
            (Facts { claimed: 1, ..limited(0, 1, Some(Likely)) }, Nothing, Nothing),
            (Facts { claimed: 1, ..limited(1, 99, Some(Contested)) }, Doubtful(8), Doubtful(8)),
        ];
        for (facts, first, later) in table {
            assert_eq!((outlook(facts, false), outlook(facts, true)), (first, later), "{facts:?}");
        }
    }
}
