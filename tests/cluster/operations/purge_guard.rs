//! A purge waits until the holders have written which jobs have left its queue.

use disque::types::Millis;

use crate::net::Net;

/// The commands after which a job leaves the queue `a.from`, with `ID` for the job.
const HAND_OFFS: [&[&str]; 4] = [
    &["QBIND a.from to", "ADDJOB a.from x 0 REPLICATE 1 DELAY 1"],
    &["ADDJOB a.from x 0 REPLICATE 1", "NACK ID DEAD"],
    &["QCONF SET a.from dead-expired yes", "ADDJOB a.from x 0 REPLICATE 1 TTL 1"],
    &["ADDJOB a.from x 0 REPLICATE 1", "MOVE a.from to"],
];

/// Returns three nodes, of which the first has handed a job off while its disk was hanging.
fn after_an_unwritten_hand_off(commands: &[&str]) -> Net {
    let mut net = Net::cluster(3);
    net.enable_aof(&[0, 1, 2]);
    net.let_disk_hang(0, true);
    let mut id = String::new();
    for command in commands {
        id = net.call(0, &command.replace("ID", &id))[1..].to_owned();
    }
    net.run(Millis(1100));
    net
}

#[test]
fn a_purge_is_refused_at_every_node_until_the_holder_can_write_again() {
    for commands in HAND_OFFS {
        let mut net = after_an_unwritten_hand_off(commands);
        net.set_disk_failing(0, true);
        let purges = [
            "QPURGE a.from",
            "QPURGE a.*",
            "QPURGE a.from WHERE n=1",
            "QCONF SET a.from purged-until 1900000000000",
        ];
        for place in [0, 1] {
            for purge in purges {
                assert!(net.call(place, purge).starts_with("-MISCONF"), "{commands:?}: {purge} at {place}");
            }
            for other in ["QPURGE a.other", "QPURGE b*", "QPURGE a.from KEYS", "QCONF SET a.from ttl 1h"] {
                assert_eq!(net.call(place, other), "+OK", "{commands:?}: {other} at {place}");
            }
        }
        net.set_disk_failing(0, false);
        net.let_disk_hang(0, false);
        purges.into_iter().for_each(|purge| assert_eq!(net.call(1, purge), "+OK"));
    }
}

#[test]
fn a_purge_waits_for_a_slow_disk_but_not_for_ever() {
    for place in [0, 1] {
        let mut net = after_an_unwritten_hand_off(HAND_OFFS[0]);
        assert!(net.call_within(place, "QPURGE a.from", Millis(11_000)).starts_with("-MISCONF"));
        let client = net.send(place, "QPURGE a.from");
        assert_eq!(net.await_answer(place, client, Millis(2000)), None);
        net.let_disk_hang(0, false);
        assert_eq!(net.await_answer(place, client, Millis(20)).as_deref(), Some("+OK"));
    }
}

#[test]
fn hand_offs_that_were_written_before_the_disk_failed_hold_up_no_purge() {
    let mut net = after_an_unwritten_hand_off(HAND_OFFS[1]);
    net.let_disk_hang(0, false);
    (0..3).for_each(|place| net.set_disk_failing(place, true));
    assert_eq!(net.call(1, "QPURGE a.from"), "+OK");
}

#[test]
fn a_purge_passes_over_members_that_cannot_answer() {
    let mut net = after_an_unwritten_hand_off(HAND_OFFS[0]);
    net.freeze(0);
    assert_eq!(net.call_within(1, "QPURGE a.from", Millis(600)), "+OK");
    assert_eq!(net.call_within(1, "QPURGE a.from", Millis(5)), "+OK", "only the first one waits");

    let mut net = Net::cluster(3);
    net.turn_rc1(0, true);
    net.enable_aof(&[0, 1, 2]);
    assert_eq!(net.call(1, "QPURGE q"), "+OK");
    assert_eq!(net.delivered["ASKUNWRITTEN"], 1, "an RC1 node is not asked");
}

#[test]
fn a_purge_takes_effect_although_its_client_has_gone() {
    let mut net = Net::cluster(3);
    net.enable_aof(&[0, 1, 2]);
    net.add_job(0, "ADDJOB q x 0");
    let client = net.send(1, "QPURGE q");
    net.hang_up(1, client);
    net.run(Millis(1000));
    assert_eq!((net.jobs(), net.nodes[1].engine.blocked_count()), (0, 0));
}

#[test]
fn a_job_that_is_added_while_a_purge_waits_stays() {
    for purge in ["QPURGE q", "QPURGE q WHERE a=1", "QCONF SET q purged-until 4000000000000"] {
        let mut net = Net::cluster(3);
        net.enable_aof(&[0, 1, 2]);
        let old = net.add_job(0, "ADDJOB q old 0 ATTR a 1");
        net.freeze(2);
        let client = net.send(1, purge);
        net.run(Millis(100));
        let new = [0, 1].map(|place| net.add_job(place, "ADDJOB q new 0 REPLICATE 1 ATTR a 1"));
        assert_eq!(net.await_answer(1, client, Millis(600)).as_deref(), Some("+OK"));
        net.run(Millis(100));
        assert_eq!([net.take(0, "q"), net.take(1, "q")], new.map(Some), "{purge} was to end only {old}");
    }
}
