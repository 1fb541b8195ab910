//! ADDJOB … AFTER across nodes, restarts and versions, and with many jobs.

use disque::engine::Control;
use disque::types::Millis;

use crate::net::Net;
use crate::support::{DAY, HOUR, assert_error, cluster, each, pairs, values};

const FOREIGN: &str = "D-00000000-AAAAAAAAAAAAAAAAAAAAAAAA-05a1";

pub(super) fn after(members: &[String]) -> String {
    members.iter().fold(format!("AFTER {}", members.len()), |words, id| words + " " + id)
}

fn is_queued(net: &mut Net, queue: &str) -> bool {
    net.living().into_iter().any(|place| net.call(place, &format!("QLEN {queue}")) != ":0")
}

/// Asserts that the queue gets a job within the time.
#[track_caller]
fn await_queued(net: &mut Net, queue: &str, limit: Millis) {
    assert!(net.run_until(limit, |net| is_queued(net, queue)).is_some(), "{queue} stays empty");
}

#[track_caller]
fn assert_waits(net: &mut Net, queue: &str, span: Millis) {
    net.run(span);
    assert!(!is_queued(net, queue), "{queue} has a job");
}

/// Adds jobs with one replica at a node, and returns their IDs.
fn add_many(net: &mut Net, place: usize, count: usize) -> Vec<String> {
    values(&net.call_ok(place, &format!("ADDJOBS members 1000 REPLICATE 1 BODIES{}", " x".repeat(count))))
}

#[test]
fn a_diamond_runs_in_order_and_each_job_is_queued_within_100_ms() {
    each([1, 2, 3], |replicas| {
        let mut net = cluster(3);
        let mut add = |place, queue: &str, members: &[String]| {
            net.add_job(place, &format!("ADDJOB {queue} x 1000 REPLICATE {replicas} {}", after(members)))
        };
        let top = add(0, "top", &[]);
        let sides = [add(1, "left", std::slice::from_ref(&top)), add(2, "right", std::slice::from_ref(&top))];
        add(0, "bottom", &sides);
        assert_waits(&mut net, "left", Millis(30_000));
        net.call_ok(0, &format!("ACKJOB {top}"));
        await_queued(&mut net, "left", Millis(100));
        await_queued(&mut net, "right", Millis(100));
        net.call_ok(2, &format!("ACKJOB {}", sides[1]));
        assert_waits(&mut net, "bottom", Millis(100_000));
        net.call_ok(1, &format!("ACKJOB {}", sides[0]));
        await_queued(&mut net, "bottom", Millis(100));
    });
}

#[test]
fn every_end_of_a_member_on_another_node_releases_the_job() {
    let ends = ["ACKJOB $", "FASTACK $", "NACK $ DEAD", "CANCEL $", "DELJOB $", "QPURGE m", "MOVE m other"];
    each(ends, |end| {
        let mut net = cluster(3);
        let member = net.add_job(1, "ADDJOB m x 1000 REPLICATE 1");
        net.add_job(0, &format!("ADDJOB q x 1000 REPLICATE 1 AFTER 1 {member}"));
        assert_waits(&mut net, "q", Millis(1000));
        net.call_ok(1, &end.replace('$', &member));
        await_queued(&mut net, "q", Millis(100));
    });
}

#[test]
fn members_that_have_expired_or_never_existed_hold_nothing_up() {
    let mut net = cluster(3);
    let member = net.add_job(1, "ADDJOB m x 1000 REPLICATE 1 TTL 2");
    net.add_job(0, &format!("ADDJOB q x 1000 AFTER 3 {FOREIGN} {member} {FOREIGN}"));
    assert_waits(&mut net, "q", Millis(1500));
    await_queued(&mut net, "q", Millis(600));
}

#[test]
fn deleting_one_replica_of_a_member_does_not_release_the_job() {
    let mut net = cluster(3);
    let member = net.add_job(1, "ADDJOB m x 1000 KEEP 1h");
    net.add_job(0, &format!("ADDJOB q x 1000 AFTER 1 {member}"));
    net.call_ok(0, &format!("DELJOB {member}"));
    assert_waits(&mut net, "q", Millis(20_000));
}

#[test]
fn a_silent_holder_makes_the_job_wait_until_it_is_declared_failed() {
    each([Net::kill, Net::freeze], |silence| {
        let mut net = cluster(3);
        let member = net.add_job(2, "ADDJOB m x 1000 REPLICATE 1");
        net.add_job(0, &format!("ADDJOB q x 1000 AFTER 1 {member}"));
        net.run(Millis(100));
        silence(&mut net, 2);
        net.run(Millis(2500));
        assert_eq!(net.call(0, "QLEN q"), ":0");
        assert!(net.run_until(Millis(20_000), |net| net.call(0, "QLEN q") == ":1").is_some());
    });
}

#[test]
fn a_node_in_the_minority_keeps_waiting() {
    let mut net = cluster(3);
    let member = net.add_job(2, "ADDJOB m x 1000 REPLICATE 1");
    net.add_job(0, &format!("ADDJOB q x 1000 REPLICATE 1 AFTER 1 {member}"));
    [(0, 1), (1, 0), (0, 2), (2, 0)].into_iter().for_each(|(from, to)| net.cut(from, to));
    assert_waits(&mut net, "q", Millis(60_000));
    net.call_ok(2, &format!("ACKJOB {member}"));
    net.heal();
    await_queued(&mut net, "q", Millis(20_000));
}

#[test]
fn a_new_owner_goes_on_waiting() {
    let changes: [fn(&mut Net); 4] = [
        |net| net.kill(0),
        |net| _ = net.reboot(0),
        |net| (0..3).for_each(|place| _ = net.reboot(place)),
        |net| {
            net.call_ok(0, "CLUSTER LEAVING yes");
            net.stop_when_drained(0);
        },
    ];
    each(changes, |change| {
        let mut net = cluster(3);
        let members = [0, 1].map(|_| net.add_job(0, "ADDJOB m x 1000"));
        net.add_job(0, &format!("ADDJOB q x 1000 {}", after(&members)));
        net.call_ok(0, &format!("ACKJOB {}", members[0]));
        change(&mut net);
        assert_waits(&mut net, "q", Millis(30_000));
        let place = net.living()[0];
        assert_eq!(net.field_of(place, "QSTAT q GLOBAL", "delayed").as_deref(), Some("1"));
        net.call_ok(place, &format!("ACKJOB {}", members[1]));
        await_queued(&mut net, "q", Millis(100));
    });
}

#[test]
fn a_member_that_a_drain_moves_is_followed() {
    let mut net = cluster(3);
    let member = net.add_job(2, "ADDJOB m x 1000 REPLICATE 1");
    net.add_job(0, &format!("ADDJOB q x 1000 REPLICATE 1 AFTER 1 {member}"));
    net.call_ok(2, "CLUSTER LEAVING yes");
    assert_waits(&mut net, "q", Millis(30_000));
    assert_eq!(net.nodes[2].engine.job_count(), 0);
    net.call_ok(0, &format!("ACKJOB {member}"));
    await_queued(&mut net, "q", Millis(100));
}

#[test]
fn a_released_job_does_not_wait_again_at_a_new_owner() {
    let mut net = cluster(3);
    let member = net.add_job(0, "ADDJOB m x 1000");
    let job = net.add_job(0, &format!("ADDJOB q x 1000 AFTER 1 {member}"));
    assert_eq!(net.call_ok(1, &format!("ENQUEUE {job}")), ":1");
    net.run(Millis(100));
    net.kill(1);
    await_queued(&mut net, "q", Millis(5000));
}

#[test]
fn a_job_that_expires_while_it_waits_becomes_one_dead_letter() {
    let mut net = cluster(3);
    let member = net.add_job(0, "ADDJOB m x 1000");
    net.add_job(1, &format!("ADDJOB q late 1000 TTL 2 AFTER 1 {member}"));
    net.run(Millis(10_000));
    assert_eq!(net.bodies("q.dead"), ["late"]);
}

#[test]
fn the_wait_counts_neither_as_age_nor_towards_the_working_limit() {
    let mut net = cluster(3);
    net.call_ok(0, "QCONF SET q working-limit 1m");
    let member = net.add_job(0, "ADDJOB m x 1000");
    let job = net.add_job(0, &format!("ADDJOB q x 1000 AFTER 1 {member}"));
    net.skip_seconds(HOUR);
    net.call_ok(0, &format!("ACKJOB {member}"));
    await_queued(&mut net, "q", Millis(100));
    net.fetch(1, "FROM q");
    net.call_ok(1, &format!("WORKING {job}"));
}

#[test]
fn after_is_refused_while_a_node_is_too_old() {
    let mut net = cluster(3);
    net.turn_rc1(2, true);
    net.run(Millis(10_000));
    let reply = net.call(0, &format!("ADDJOB q x 1000 AFTER 1 {FOREIGN}"));
    assert_error(&reply, "ERR");
    assert!(reply.contains("too old for AFTER"), "{reply}");
}

#[test]
fn one_job_waits_for_thousands_on_another_node() {
    each([false, true], |first_ends_last| {
        let mut net = cluster(3);
        let mut members = add_many(&mut net, 1, 3000);
        net.add_job(0, &format!("ADDJOB q x 1000 {}", after(&members)));
        let last = members.remove(if first_ends_last { 0 } else { 2999 });
        net.call_ok(1, &format!("ACKJOB {}", members.join(" ")));
        assert_waits(&mut net, "q", Millis(1000));
        net.call_ok(1, &format!("ACKJOB {last}"));
        await_queued(&mut net, "q", Millis(100));
    });
}

#[test]
fn thousands_of_dependents_cause_the_traffic_of_one() {
    let traffic = [1, 3000].map(|count| {
        let mut net = cluster(3);
        let member = net.add_job(1, "ADDJOB m x 1000 REPLICATE 1");
        net.call_ok(0, &format!("ADDJOBS q 1000 REPLICATE 1 AFTER 1 {member} BODIES{}", " x".repeat(count)));
        net.run(Millis(1000));
        let before = net.traffic().1;
        assert_waits(&mut net, "q", Millis(20_000));
        let bytes = net.traffic().1 - before;
        net.call_ok(1, &format!("ACKJOB {member}"));
        net.run(Millis(100));
        assert_eq!(net.call(0, "QLEN q"), format!(":{count}"));
        bytes
    });
    assert!(traffic[1] < traffic[0] * 5 / 4, "{traffic:?}");
}

#[test]
fn a_bulk_cancel_starts_no_job_that_it_removes_and_releases_the_others() {
    each([1, 3], |nodes| {
        let mut net = cluster(nodes);
        let bodies = " x".repeat(250);
        let member = values(&net.call_ok(0, &format!("ADDJOBS q 1000 DELAY 600 BODIES{bodies}"))).remove(0);
        net.call_ok(nodes - 1, &format!("ADDJOBS q 1000 AFTER 1 {member} BODIES{bodies}"));
        net.add_job(0, &format!("ADDJOB other x 1000 AFTER 1 {member}"));
        assert_eq!(net.call_ok(0, "CANCEL IN q STATE delayed"), ":500");
        await_queued(&mut net, "other", Millis(100));
    });
}

#[test]
fn a_removal_that_arrives_after_the_end_of_the_member_does_not_start_the_job() {
    each(pairs(&["CANCEL IN q STATE delayed", "QPURGE q", "CANCEL $"], &[1, 3]), |(command, replicas)| {
        let mut net = cluster(3);
        let member = net.add_job(1, &format!("ADDJOB q x 1000 REPLICATE {replicas} DELAY 600"));
        let job = net.add_job(2, &format!("ADDJOB q x 1000 REPLICATE {replicas} AFTER 1 {member}"));
        let worker = net.send(2, "GETJOB FROM q");
        net.run(Millis(100));
        net.slow_link = Some((0, 2));
        net.call_ok(0, &command.replace('$', &format!("{member} {job}")));
        assert_eq!(net.await_answer(2, worker, Millis(5000)), None);
        assert_eq!(net.nodes[2].engine.job_count(), 0);
    });
}

#[test]
fn a_cancelled_member_releases_the_job_although_the_only_other_node_is_down() {
    let mut net = cluster(2);
    let member = net.add_job(0, "ADDJOB m x 1000");
    net.add_job(0, &format!("ADDJOB q x 1000 AFTER 1 {member}"));
    net.kill(1);
    net.call_ok(0, &format!("CANCEL {member}"));
    await_queued(&mut net, "q", Millis(3100));
}

#[test]
fn a_chain_behind_a_long_delay_runs_in_order() {
    each([1, 3], |replicas| {
        let mut net = cluster(3);
        let mut options = "DELAY 3d".to_owned();
        for step in 0..3 {
            options =
                after(&[net.add_job(step, &format!("ADDJOB q {step} 1000 REPLICATE {replicas} {options}"))]);
        }
        net.skip_seconds(3 * DAY - 10);
        assert_waits(&mut net, "q", Millis(9000));
        let order: Vec<String> = net.work_for(3, "q", "ACKJOB %").into_iter().map(|job| job.body).collect();
        assert_eq!(order, ["0", "1", "2"]);
    });
}

#[test]
fn a_released_job_that_expires_becomes_a_dead_letter_unless_it_has_had_its_only_delivery() {
    let mut net = cluster(3);
    let member = net.add_job(0, "ADDJOB m x 1000");
    net.add_job(1, &format!("ADDJOB once x 1000 TTL 3 RETRY 0 REPLICATE 1 AFTER 1 {member}"));
    net.add_job(1, &format!("ADDJOB q late 1000 TTL 3 AFTER 1 {member}"));
    net.call_ok(0, &format!("ACKJOB {member}"));
    net.fetch(1, "FROM once");
    (0..3).for_each(|place| _ = net.reboot(place));
    assert_waits(&mut net, "once.dead", Millis(10_000));
    let letter = net.only_job("q.dead");
    assert_eq!(net.field_of(letter.place, &format!("SHOW {}", letter.id), "members"), Some(member));
}

#[test]
fn a_job_that_expired_while_it_waited_waits_again_after_a_redrive() {
    each(["MOVE q.dead q", "ENQUEUE IN q STATE dead"], |redrive| {
        let mut net = cluster(3);
        let member = net.add_job(0, "ADDJOB m x 1000");
        net.add_job(1, &format!("ADDJOB q late 1000 TTL 2 AFTER 1 {member}"));
        net.run(Millis(5000));
        net.call_ok(1, redrive);
        assert_waits(&mut net, "q", Millis(2000));
        net.kill(1);
        assert_waits(&mut net, "q", Millis(10_000));
        net.call_ok(0, &format!("ACKJOB {member}"));
        await_queued(&mut net, "q", Millis(100));
    });
}

#[test]
fn move_redrives_a_member_on_another_node_before_the_job_that_waits_for_it() {
    each(pairs(&[1, 3], &[0, 1, 2]), |(replicas, place)| {
        let mut net = cluster(3);
        let member = net.add_job(1, &format!("ADDJOB q member 1000 REPLICATE {replicas}"));
        let job = net.add_job(0, &format!("ADDJOB q job 1000 REPLICATE {replicas} AFTER 1 {member}"));
        for (owner, id) in [(1, member), (0, job)] {
            net.call_ok(owner, &format!("NACK {id} DEAD"));
            net.run(Millis(100));
        }
        net.call_ok(place, "MOVE q.dead RATE 10");
        net.run(Millis(2000));
        assert_eq!(net.only_job("q").body, "member");
        assert_eq!(net.work_for(2, "q", "ACKJOB %").len(), 2);
    });
}

#[test]
fn redriven_jobs_that_wait_again_do_not_make_their_queue_overflow() {
    let mut net = cluster(3);
    let jobs = values(&net.call_ok(0, &format!("ADDJOBS q 1000 AFTER 1 {FOREIGN} BODIES a b c d e")));
    net.run(Millis(100));
    assert_eq!(net.call_ok(0, &format!("NACK {} DEAD", jobs.join(" "))), ":5");
    net.call_ok(0, "QCONF SET q max-length 2 overflow drop-oldest");
    net.call_ok(0, "MOVE q.dead q");
    assert_eq!(net.work_for(2, "q", "ACKJOB %").len(), 5);
}

#[test]
fn running_at_most_once_jobs_are_evicted_unless_they_are_awaited() {
    each(pairs(&[0, 1], &[80, 100]), |(place, percent)| {
        let mut net = cluster(2);
        net.nodes[0].settings.maxmemory = 100 << 20;
        net.control(0, Control::Settings(net.nodes[0].settings.clone()));
        let add = format!("ADDJOB m {} 1000 RETRY 0 REPLICATE 1", "x".repeat(4 << 20));
        let [first, last, other] = [(); 3].map(|()| net.add_job(0, &add));
        net.add_job(place, &format!("ADDJOB q x 1000 AFTER 1501{} {last}", format!(" {first}").repeat(1500)));
        net.call_ok(0, "GETJOB COUNT 3 FROM m");
        net.control(0, Control::ShellMemory(percent << 20));
        assert_waits(&mut net, "q", Millis(1000));
        assert_eq!(
            [other, first, last].map(|id| net.call_ok(0, &format!("ACKJOB {id}"))),
            [":0", ":1", ":1"]
        );
        await_queued(&mut net, "q", Millis(100));
    });
}

#[test]
fn a_running_at_most_once_job_is_not_evicted_while_a_client_waits_for_it() {
    each([0, 1], |place| {
        let mut net = cluster(2);
        net.nodes[0].settings.maxmemory = 100 << 20;
        net.control(0, Control::Settings(net.nodes[0].settings.clone()));
        let add = format!("ADDJOB m {} 1000 RETRY 0 REPLICATE 1", "x".repeat(4 << 20));
        let [awaited, given_up, other] = [(); 3].map(|()| net.add_job(0, &add));
        let waiter = net.send(place, &format!("WAITJOB {awaited}"));
        let impatient = net.send(0, &format!("WAITJOB {given_up}"));
        net.call_ok(0, "GETJOB COUNT 3 FROM m");
        net.run(Millis(1000));
        net.control(0, Control::ShellMemory(80 << 20));
        net.run(Millis(1000));
        assert_eq!(
            [&awaited, &given_up, &other].map(|id| net.show(0, id, "body").is_some()),
            [true, true, false]
        );
        net.hang_up(0, impatient);
        net.control(0, Control::ShellMemory(81 << 20));
        net.run(Millis(1000));
        assert_eq!(net.call_ok(0, &format!("ACKJOB {given_up}")), ":0");
        assert_eq!(net.call_ok(0, &format!("ACKJOB {awaited} RESULT done")), ":1");
        assert!(net.await_answer(place, waiter, Millis(1000)).is_some_and(|answer| answer.contains("done")));
    });
}
