//! Schedules: each time has one job, whichever nodes are there.

use disque::types::Millis;

use crate::net::{Net, NodeNumber};

const BEAT: &str = "CRON SET beat EVERY 1m QUEUE q BODY x RETRY 1h";

/// Takes all jobs of the queue at a node, and tells for which times they are.
fn dates(net: &mut Net, place: NodeNumber) -> Vec<String> {
    let mut dates = Vec::new();
    loop {
        let answer = net.call(place, "GETJOB NOHANG WITHATTRS FROM q");
        let Some(id) = answer.split(' ').find(|word| word.starts_with("D-")) else { break };
        net.call(place, &format!("ACKJOB {id}"));
        let date = answer.split(' ').find(|word| word.starts_with("2027-")).expect("the date of a schedule");
        dates.push(date[11..16].to_owned());
    }
    dates.sort();
    dates
}

/// The node that adds the jobs: it has the first of them first.
fn home(net: &mut Net) -> NodeNumber {
    (0..net.nodes.len()).max_by_key(|place| net.nodes[*place].engine.schedule_totals().added).expect("nodes")
}

#[test]
fn each_tick_adds_one_job_in_the_cluster() {
    let mut net = Net::cluster(5);
    assert_eq!(net.call(3, BEAT), "+OK");
    net.run(Millis(300_000));
    assert_eq!(dates(&mut net, 1), ["08:01", "08:02", "08:03", "08:04", "08:05"]);
    for place in 0..5 {
        assert!(net.call(place, "CRON GET beat").contains("last-run $25 2027-01-15T08:05:00+00:00"));
    }
    let added: Vec<u64> = net.nodes.iter().map(|node| node.engine.schedule_totals().added).collect();
    assert_eq!(added.iter().filter(|jobs| **jobs > 0).count(), 1, "one node adds them: {added:?}");
}

#[test]
fn clocks_that_differ_by_the_node_timeout_make_no_second_job() {
    for ahead in 0..3 {
        let mut net = Net::cluster(3);
        net.nodes[ahead].skew = net.nodes[ahead].settings.node_timeout;
        net.call(0, BEAT);
        net.run(Millis(290_000));
        let dates = dates(&mut net, 1);
        assert!(dates.starts_with(&["08:01", "08:02", "08:03", "08:04"].map(str::to_owned)), "{dates:?}");
        assert!(dates.len() <= 5, "{dates:?}");
    }
}

#[test]
fn another_node_goes_on_when_the_one_that_adds_the_jobs_is_killed() {
    let mut net = Net::cluster(3);
    net.call(0, BEAT);
    net.run(Millis(130_000));
    let home = home(&mut net);
    let other = (home + 1) % 3;
    assert_eq!(dates(&mut net, other), ["08:01", "08:02"]);
    net.kill(home);
    net.run(Millis(110_000));
    assert_eq!(dates(&mut net, other), ["08:03", "08:04"]);
    net.restart(home);
    net.run(Millis(60_000));
    assert_eq!(dates(&mut net, other), ["08:05"]);
}

#[test]
fn a_node_that_was_stopped_for_a_while_does_not_repeat_what_the_others_did() {
    for seconds in [5, 16, 31, 70, 600] {
        let mut net = Net::cluster(3);
        net.call(0, BEAT);
        net.run(Millis(70_000));
        let home = home(&mut net);
        net.run(Millis(48_000));
        net.freeze(home);
        net.run(Millis(seconds * 1000));
        net.thaw(home);
        net.run(Millis(60_000));
        let mut all = dates(&mut net, (home + 1) % 3);
        let count = all.len();
        all.dedup();
        assert_eq!(count, all.len(), "{seconds} s: {all:?}");
        let expected = (70 + 48 + seconds + 60) / 60;
        assert!(count as u64 + 1 >= expected, "{seconds} s: {all:?}");
    }
}

#[test]
fn after_a_stop_of_all_nodes_missed_times_are_dealt_with_as_the_schedule_says() {
    for (missed, expected) in [("skip", vec![]), ("one", vec!["08:10"]), ("all", vec!["08:05", "08:10"])] {
        let mut net = Net::cluster(2);
        net.call(0, &format!("CRON SET beat EVERY 5m QUEUE q BODY x MISSED {missed}"));
        net.kill(0);
        net.kill(1);
        net.run(Millis(720_000));
        let first = net.restart(0);
        net.restart(1);
        net.run(Millis(60_000));
        assert_eq!(dates(&mut net, first), expected, "{missed}");
        net.run(Millis(150_000));
        assert_eq!(dates(&mut net, first), ["08:15"], "{missed}");
    }
}

#[test]
fn each_side_of_a_partition_adds_a_job_with_its_own_id() {
    let mut net = Net::cluster(2);
    net.call(0, &BEAT.replace("RETRY", "REPLICATE 1 RETRY"));
    net.run(Millis(1000));
    net.cut(0, 1);
    net.cut(1, 0);
    net.wear_out();
    net.run(Millis(100_000));
    let ids: Vec<String> = (0..2).map(|place| net.call(place, "QPEEK q 1")).collect();
    assert!(ids.iter().all(|id| id.contains("D-")), "{ids:?}");
    assert_ne!(ids[0], ids[1]);
}

#[test]
fn cron_run_adds_no_job_while_the_memory_is_full() {
    let mut net = Net::cluster(1);
    net.call(0, "CRON SET report EVERY 1h QUEUE q BODY x");
    net.set_short_of_memory(0, true);
    net.control(0, disque::engine::Control::ShellMemory(net.nodes[0].settings.maxmemory));
    assert!(net.call(0, "CRON RUN report").starts_with("-OOM"));
}

/// How many jobs wait in the queue, at all nodes.
fn queued(net: &mut Net, places: [NodeNumber; 3]) -> u64 {
    places.into_iter().map(|place| net.call(place, "QLEN q")[1..].parse::<u64>().expect("a length")).sum()
}

#[test]
fn a_schedule_that_has_fallen_behind_catches_up_at_once() {
    for (missed, by_restart) in [("all", false), ("one", false), ("all", true), ("skip", true)] {
        let mut net = Net::cluster(3);
        net.call(0, &format!("CRON SET beat EVERY 1s QUEUE q BODY x RETRY 1h MISSED {missed}"));
        let mut places = [0, 1, 2];
        if by_restart {
            (0..3).for_each(|place| net.kill(place));
            net.run(Millis(20_000));
            places = places.map(|place| net.restart(place));
        } else {
            net.call(0, "PAUSE q in bcast");
            net.run(Millis(20_000));
            net.call(0, "PAUSE q none bcast");
        }
        net.run(Millis(20_500));
        let jobs = queued(&mut net, places);
        assert!((40..=41).contains(&jobs), "MISSED {missed}, restart {by_restart}: {jobs} jobs");
    }
}

#[test]
fn the_next_node_adds_the_jobs_that_the_first_one_must_refuse() {
    let mut net = Net::cluster(3);
    net.call(0, "CRON SET beat EVERY 5s QUEUE q BODY x RETRY 1h");
    net.run(Millis(10_000));
    let home = home(&mut net);
    net.set_disk_failing(home, true);
    for ticks in 3..=20 {
        net.run(Millis(5000));
        let jobs = queued(&mut net, [0, 1, 2]);
        assert!((ticks - 1..=ticks).contains(&jobs), "{jobs} jobs after {ticks} ticks");
    }
}

#[test]
fn a_restart_of_all_nodes_repeats_no_tick_of_a_schedule_with_a_key() {
    let mut net = Net::cluster(3);
    net.call(0, &format!("{BEAT} DEDUP k"));
    assert!(net.run_until(Millis(61_000), |net| net.jobs() > 0).is_some());
    net.run(Millis(1000));
    assert_eq!(dates(&mut net, 0), ["08:01"]);
    (0..3).for_each(|place| net.kill(place));
    let places = [0, 1, 2].map(|place| net.restart(place));
    net.run(Millis(40_000));
    assert_eq!(queued(&mut net, places), 0);
}

#[test]
fn a_tick_that_fell_due_in_an_outage_of_under_a_minute_is_not_missed() {
    let mut net = Net::cluster(3);
    net.call(0, "CRON SET beat EVERY 5m QUEUE q BODY x MISSED skip");
    assert!(net.run_until(Millis(301_000), |net| net.jobs() > 0).is_some());
    net.run(Millis(1000));
    assert_eq!(dates(&mut net, 0), ["08:05"]);
    net.run(Millis(289_000));
    (0..3).for_each(|place| net.kill(place));
    net.run(Millis(60_000));
    let places = [0, 1, 2].map(|place| net.restart(place));
    net.run(Millis(3000));
    assert_eq!(dates(&mut net, places[0]), ["08:10"]);
}

#[test]
fn a_schedule_keeps_its_pace_while_no_other_node_takes_replicas() {
    for is_frozen in [false, true] {
        let mut net = Net::cluster(3);
        net.call(0, "CRON SET beat EVERY 1s QUEUE q BODY x RETRY 1h REPLICATE 3");
        net.run(Millis(3000));
        let home = home(&mut net);
        let before = net.nodes[home].engine.schedule_totals().added;
        if is_frozen {
            net.freeze((home + 1) % 3);
        } else {
            [1, 2].into_iter().for_each(|other| net.set_short_of_memory((home + other) % 3, true));
        }
        net.run(Millis(12_000));
        let added = net.nodes[home].engine.schedule_totals().added - before;
        assert!((11..=13).contains(&added), "{added} jobs in 12 s; frozen: {is_frozen}");
    }
}
