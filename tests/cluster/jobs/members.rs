//! The members of a job with AFTER, on five nodes: their counts, their successors, and their cancellation.

use disque::types::Millis;

use crate::jobs::after::after;
use crate::net::{Net, NodeNumber};
use crate::support::{assert_error, cluster, each, field, pairs, values};

/// Adds members at all nodes in turn, and a job that waits for them.
fn add_batch(net: &mut Net, per_node: usize, options: &str) -> (Vec<String>, String) {
    let add = format!("ADDJOBS m 1000 KEEP 1h {options} BODIES{}", " x".repeat(per_node));
    let members = Vec::from_iter((0..5).flat_map(|place| values(&net.call_ok(place, &add))));
    let callback = net.add_job(0, &format!("ADDJOB q x 1000 KEEP 1h {}", after(&members)));
    (members, callback)
}

/// Returns the counts of open, succeeded, failed or cancelled, and unknown members, and of silent nodes.
fn counts(net: &mut Net, place: NodeNumber, callback: &str) -> [usize; 5] {
    let reply = net.call_within(place, &format!("SHOW {callback} GLOBAL FOLLOW BRIEF"), Millis(2100));
    let count =
        |name: &str| field(&reply, name).unwrap_or_else(|| panic!("{reply}")).parse::<usize>().unwrap();
    let [open, succeeded, failed, cancelled, unknown] =
        ["open", "succeeded", "failed", "cancelled", "unknown"]
            .map(|state| count(&format!("members-{state}")));
    [open, succeeded, failed + cancelled, unknown, count("silent")]
}

fn assert_counts(net: &mut Net, callback: &str, members: &[String], expected: [usize; 3]) {
    for place in net.living() {
        let status = |id| net.field_of(place, &format!("SHOW {id} GLOBAL FOLLOW"), "status").unwrap();
        let statuses = Vec::from_iter(members.iter().map(status));
        let own = [&["waiting", "running"][..], &["succeeded"], &["failed", "cancelled"]]
            .map(|words| statuses.iter().filter(|status| words.contains(&status.as_str())).count());
        assert_eq!(own, expected, "at {place}");
        assert_eq!(counts(net, place, callback), [own[0], own[1], own[2], 0, 0], "at {place}");
    }
}

/// Fetches a member at `place`, and runs a command in which `$` is its ID.
fn settle(net: &mut Net, place: NodeNumber, command: &str) -> String {
    let id = net.fetch(place, "FROM m").id;
    let reply = net.call_ok(place, &command.replace('$', &id));
    net.run(Millis(20));
    reply
}

#[test]
fn the_counts_agree_with_the_members_at_every_node_after_a_redrive_and_a_kill() {
    each(0..5, |victim| {
        let mut net = cluster(5);
        let (members, callback) = add_batch(&mut net, 4, "REPLICATE 3");
        assert_counts(&mut net, &callback, &members, [20, 0, 0]);
        for place in 0..4 {
            for command in ["ACKJOB $", "NACK $ DEAD", "CANCEL $"] {
                settle(&mut net, place, command);
            }
        }
        assert_counts(&mut net, &callback, &members, [8, 4, 8]);
        net.call_ok(0, "ENQUEUE IN m STATE dead");
        net.run(Millis(100));
        assert_counts(&mut net, &callback, &members, [12, 4, 4]);
        net.kill(victim);
        net.run(Millis(40_000));
        assert_counts(&mut net, &callback, &members, [12, 4, 4]);
        (0..11).for_each(|_| _ = settle(&mut net, (victim + 1) % 5, "ACKJOB $"));
        assert_counts(&mut net, &callback, &members, [1, 15, 4]);
    });
}

#[test]
fn beside_a_silent_node_the_counts_are_partial_until_it_is_back() {
    each([false, true], |has_polled| {
        let mut net = cluster(5);
        let (members, callback) = add_batch(&mut net, 2, "REPLICATE 1");
        if has_polled {
            counts(&mut net, 1, &callback);
        }
        net.freeze(4);
        assert_eq!(counts(&mut net, 1, &callback), [10, 0, 0, 0, 1]);
        net.thaw(4);
        net.run(Millis(3000));
        net.call_ok(4, &format!("ACKJOB {}", members[9]));
        assert_eq!(counts(&mut net, 1, &callback), [9, 1, 0, 0, 0]);
    });
}

#[test]
fn a_poll_sends_the_same_for_few_members_as_for_many() {
    let [few, many] = [2, 240].map(|per_node| {
        let mut net = cluster(5);
        net.nodes.iter_mut().for_each(|node| node.is_audited = false);
        let (_, callback) = add_batch(&mut net, per_node, "REPLICATE 3");
        (0..5).for_each(|place| _ = counts(&mut net, place, &callback));
        let (before, bytes) = (net.delivered.clone(), net.traffic().1);
        (0..5).for_each(|place| assert_eq!(counts(&mut net, place, &callback)[0], 5 * per_node));
        // The list of the members alone would take more.
        assert!(net.traffic().1 - bytes < 24 * 1200, "{}", net.traffic().1 - bytes);
        ["ASKSHOW", "SHOWN", "ASKBATCH", "BATCHIS", "ASKFATES", "FATES"]
            .map(|name| net.delivered[name] - before[name])
    });
    assert_eq!(few, many);
}

#[test]
fn a_job_waits_for_the_successors_of_a_member_wherever_they_are_added() {
    each(
        pairs(&["REPLICATE 1", "REPLICATE 2", "REPLICATE 1 RETRY 0", "KEEP 1h"], &[0, 1, 2, 3, 4]),
        |(options, start)| {
            let mut net = cluster(5);
            let mut part = net.add_job(1, &format!("ADDJOB m x 1000 {options}"));
            let callback = net.add_job(0, &format!("ADDJOB q x 1000 REPLICATE 1 AFTER 1 {part}"));
            for place in (start..start + 4).map(|place| place % 5) {
                part = net.add_job(place, &format!("ACKJOB {part} THEN ADDJOB m x 1000 {options}"));
                net.run(Millis(4000));
                assert_eq!(
                    (net.waiting("q").len(), counts(&mut net, place, &callback)),
                    (0, [1, 0, 0, 0, 0])
                );
            }
            let late = net.add_job(start, &format!("ADDJOB q x 1000 AFTER 1 {part}"));
            net.call_ok(start, &format!("ACKJOB {part}"));
            net.run(Millis(4000));
            assert_eq!(net.waiting("q").len(), 2, "{late}");
        },
    );
}

#[test]
fn a_chain_that_outlasts_its_keep_time_still_holds_the_job_back() {
    let mut net = cluster(5);
    let [blocker, mut part] = [0, 1].map(|place| net.add_job(place, "ADDJOB m x 1000 REPLICATE 1 KEEP 1h"));
    let callback = net.add_job(0, &format!("ADDJOB q x 1000 REPLICATE 1 AFTER 2 {blocker} {part}"));
    for place in 1..5 {
        part = net.add_job(place, &format!("ACKJOB {part} THEN ADDJOB m x 1000 REPLICATE 1 KEEP 1h"));
    }
    (0..18).for_each(|_| net.skip_seconds(600));
    net.call_ok(0, &format!("ACKJOB {blocker}"));
    net.run(Millis(4000));
    assert_eq!((net.waiting("q").len(), counts(&mut net, 2, &callback)), (0, [1, 1, 0, 0, 0]));
    net.call_ok(4, &format!("ACKJOB {part}"));
    net.run(Millis(100));
    assert_eq!(net.only_job("q").id, callback);
}

#[test]
fn cancelling_a_batch_at_any_node_ends_its_open_members_and_never_delivers_the_job() {
    each(pairs(&["REPLICATE 1", "REPLICATE 3"], &[0, 1, 2, 3, 4]), |(options, place)| {
        let mut net = cluster(5);
        let (_, callback) = add_batch(&mut net, 2, options);
        for command in
            ["ACKJOB $", "NACK $ DEAD", "NACK $ DELAY 60", "WORKING $", "ACKJOB $ THEN ADDJOB m x 1000"]
        {
            settle(&mut net, 2, command);
        }
        net.call_ok(0, "ENQUEUE IN m STATE dead");
        let worker = net.send(0, "GETJOB FROM q");
        assert_eq!(values(&net.call_ok(place, &format!("CANCEL BATCH {callback}"))), ["10"]);
        net.run(Millis(5000));
        assert_eq!((net.answer(0, worker), net.jobs()), (None, 0));
    });
}

#[test]
fn cancelling_a_batch_beside_a_silent_node_is_partial_and_reaches_it_later() {
    let mut net = cluster(5);
    let (_, callback) = add_batch(&mut net, 2, "REPLICATE 1");
    net.cut_off(4);
    assert_error(&net.call_within(0, &format!("CANCEL BATCH {callback}"), Millis(3000)), "PARTIAL");
    net.heal();
    net.run(Millis(60_000));
    assert_eq!(net.jobs(), 0);
}

#[test]
fn the_job_that_a_replacement_follows_is_no_member_of_it() {
    each(0..5, |place| {
        let mut net = cluster(5);
        let running = net.add_job(0, "ADDJOB q first 1000 DEDUP k REPLACE");
        net.fetch(1, "FROM q");
        let follower = net.add_job(2, "ADDJOB q second 1000 DEDUP k REPLACE");
        assert_eq!(net.field_of(place, &format!("SHOW {follower} GLOBAL BRIEF"), "members-open"), None);
        assert_eq!(net.call(place, &format!("CANCEL BATCH {follower}")), ":1");
        assert_eq!(
            net.field_of(place, &format!("SHOW {running} GLOBAL"), "status").as_deref(),
            Some("running")
        );
    });
}

#[test]
fn the_job_that_a_replacement_follows_is_no_member_of_its_dead_letter() {
    let mut net = cluster(3);
    let running = net.add_job(0, "ADDJOB q first 1000 DEDUP k REPLACE");
    net.fetch(1, "FROM q");
    net.add_job(2, "ADDJOB q second 1000 DEDUP k REPLACE TTL 1");
    net.run(Millis(2000));
    let letter = net.only_job("q.dead").id;
    assert_eq!(net.call(0, &format!("CANCEL BATCH {letter}")), ":1");
    assert_eq!(net.field_of(0, &format!("SHOW {running} GLOBAL"), "status").as_deref(), Some("running"));
}
