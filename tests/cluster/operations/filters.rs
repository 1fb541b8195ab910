//! MOVE and QPURGE with WHERE find their jobs on all nodes, and leave the other jobs where they are.

use disque::types::Millis;

use crate::net::Net;
use disque::engine::Control;

/// Three nodes; at each wait 1,200 jobs for `us`, and behind them 150 for `eu`.
fn two_regions() -> Net {
    let mut net = Net::cluster(3);
    for place in 0..3 {
        for (region, jobs) in [("us", 1200), ("eu", 150)] {
            net.call(
                place,
                &format!("ADDJOBS q 1000 REPLICATE 2 ATTR region {region} BODIES{}", " x".repeat(jobs)),
            );
        }
    }
    net
}

#[test]
fn move_takes_the_matches_of_all_nodes() {
    let mut net = two_regions();
    assert_eq!(net.call(0, "MOVE q europe WHERE \"region = eu\""), "+OK");
    net.run(Millis(15_000));
    assert!(net.call(0, "MOVE q STATE").contains("ended"));
    assert_eq!(net.call(0, "QLEN europe"), ":450");
    assert_eq!([0, 1, 2].map(|place| net.call(place, "QLEN q")), [":1200"; 3]);
}

#[test]
fn a_purge_with_a_filter_reaches_a_node_that_was_away_and_spares_later_jobs() {
    let mut net = two_regions();
    (0..3).for_each(|place| net.control(place, Control::TakeoverTimeout(Millis(15_000))));
    net.freeze(2);
    assert_eq!(net.call(0, "QPURGE q WHERE \"region = eu\""), "+OK");
    net.add_job(0, "ADDJOB q later 1000 REPLICATE 1 ATTR region eu");
    net.run(Millis(1000));
    net.thaw(2);
    net.run(Millis(30_000));
    assert_eq!([0, 1, 2].map(|place| net.call(place, "QLEN q")), [":1201", ":1200", ":1200"]);
    assert_eq!(net.jobs(), 2 * 3600 + 1);
}

#[test]
fn a_purge_compares_numbers_exactly_and_quoted_values_as_text() {
    for (filter, purged, kept) in [
        ("n = 1234567890123456789", "1234567890123456789", "1234567890123456790"),
        ("n <= 0.1", "+.10", "0.10000000000000000001"),
        ("n = '007'", "007", "7"),
        ("n > '100'", "99", "0200"),
    ] {
        let mut net = Net::cluster(3);
        let jobs = [purged, kept].map(|n| net.add_job(0, &format!("ADDJOB q x 1000 ATTR n {n}")));
        net.call(1, &format!("QPURGE q WHERE \"{filter}\""));
        net.run(Millis(1000));
        assert_eq!(jobs.map(|job| net.holders(&job)), [0, 3], "{filter}");
    }
}
