//! `SHOW … GLOBAL` at random times and nodes, while jobs move, fail and are redriven.

use std::collections::BTreeSet;

use crate::budget::sized;
use crate::simulator::statuses::check;

#[test]
fn a_status_was_true_at_some_moment_of_its_call() {
    let answers = (0..sized(6, 2000)).map(|seed| check(seed).unwrap_or_else(|why| panic!("{why}")));
    let seen = BTreeSet::from_iter(answers.flat_map(|counts| counts.into_keys()));
    assert_eq!(
        Vec::from_iter(seen),
        ["delayed", "failed", "retrying", "running", "succeeded", "unknown", "waiting"]
    );
}
