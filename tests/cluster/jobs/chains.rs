//! Chains (ACKJOB … THEN) and transactions (PREPARED) together with keys, tokens, delays and patterns.

use disque::types::Millis;

use crate::support::{assert_error, cluster, each, pairs};

#[test]
fn the_next_job_of_a_chain_may_have_the_key_of_the_one_it_follows() {
    each([(1, 0), (3, 0), (3, 1)], |(nodes, place)| {
        let mut net = cluster(nodes);
        net.call_ok(0, "ADDJOB q 1 0 DEDUP k");
        for step in ["2", "3"] {
            let job = net.fetch_anywhere("q").expect("the chain goes on");
            let command = format!("ACKJOB {} THEN ADDJOB q {step} 0 DEDUP k", job.id);
            let next = net.call_ok(place, &command);
            assert_eq!(net.call_ok(place, &command), next, "it is idempotent");
            assert_eq!(net.bodies("q"), [step]);
            assert_eq!(net.call_ok(0, "ADDJOB q other 0 DEDUP k"), next, "the next job holds the key");
        }
        assert_eq!(net.jobs(), nodes);
    });
}

#[test]
fn a_chain_ends_with_a_cancelled_job() {
    let commands = ["CANCEL %", "CANCEL KEY q k", "CANCEL IN q STATE working", "QPURGE q"];
    each(pairs(&commands, &[(1, 0), (3, 0), (3, 1)]), |(command, (nodes, place))| {
        let mut net = cluster(nodes);
        net.call_ok(0, "ADDJOB q 1 0 DEDUP k");
        let job = net.fetch(0, "FROM q");
        net.call_ok(nodes - 1, &command.replace('%', &job.id));
        assert_error(&net.call(place, &format!("ACKJOB {} THEN ADDJOB next 2 0", job.id)), "CANCELLED");
        net.run(Millis(100));
        assert_eq!(net.jobs(), 0);
    });
}

#[test]
fn only_the_current_token_continues_a_chain() {
    each(pairs(&["", " GROUP g", " REPLICATE 2", " REPLICATE 1"], &[0, 1, 2]), |(options, place)| {
        let mut net = cluster(3);
        net.call_ok(0, &format!("ADDJOB q 1 0 RETRY 1{options}"));
        let late = net.fetch(0, "FROM q");
        net.run(Millis(1200));
        let current = net.fetch(0, "LEASE 1m FROM q");
        net.run(Millis(20));
        let then =
            |token, body| format!("ACKJOB {} TOKEN {token} RESULT r THEN ADDJOB next {body} 0", late.id);
        assert_error(&net.call(place, &then(late.token, "late")), "STALE");
        let next = net.call_ok(place, &then(current.token, "current"));
        assert_eq!(net.call_ok(place, &then(current.token, "current")), next, "it is idempotent");
        assert_eq!(net.bodies("next"), ["current"]);
        assert_eq!(net.jobs(), 3);
    });
}

#[test]
fn a_rollback_releases_the_key_and_its_window() {
    each([(1, 0), (3, 0), (3, 1)], |(nodes, place)| {
        let mut net = cluster(nodes);
        let first = net.add_job(0, "ADDJOB q 1 0 PREPARED 30s DEDUP k WINDOW 10m");
        net.call_ok(place, &format!("CANCEL {first}"));
        let second = net.add_job(place, "ADDJOB q 2 0 PREPARED 30s DEDUP k WINDOW 10m");
        assert_eq!(net.call_ok(place, &format!("ENQUEUE {second}")), ":1");
        assert_eq!(net.bodies("q"), ["2"]);
        net.work_for(1, "q", "ACKJOB %");
        assert_eq!(net.add_job(0, "ADDJOB q 3 0 DEDUP k"), second, "the commit starts the window");
    });
}

#[test]
fn a_rollback_leaves_the_committed_job_with_the_same_key_alone() {
    each(pairs(&["", " REPLACE"], &[1, 3]), |(option, nodes)| {
        let mut net = cluster(nodes);
        let committed = net.add_job(0, "ADDJOB q 1 0 DEDUP k");
        let prepared = net.add_job(nodes - 1, &format!("ADDJOB q 2 0 PREPARED 30s DEDUP k{option}"));
        net.call_ok(nodes - 1, &format!("CANCEL {prepared}"));
        assert_eq!(net.only_job("q").id, committed);
        assert_eq!(net.add_job(0, "ADDJOB q 3 0 DEDUP k"), committed);
    });
}

#[test]
fn a_prepared_job_replaces_the_job_with_its_key_at_the_commit() {
    each([1, 3], |nodes| {
        let mut net = cluster(nodes);
        net.call_ok(0, "ADDJOB q 1 0 DEDUP k");
        let prepared = net.add_job(nodes - 1, "ADDJOB q 2 0 PREPARED 30s DEDUP k REPLACE");
        assert_eq!(net.bodies("q"), ["1"]);
        net.call_ok(nodes - 1, &format!("ENQUEUE {prepared}"));
        assert_eq!(net.bodies("q"), ["2"]);
    });
}

#[test]
fn a_repeated_commit_does_not_redeliver_a_running_job() {
    each([false, true], |restarts| {
        let mut net = cluster(3);
        let job = net.add_job(0, "ADDJOB q x 0 REPLICATE 2 PREPARED 30s");
        assert_eq!(net.call_ok(0, &format!("ENQUEUE {job}")), ":1");
        net.fetch(0, "FROM q");
        if restarts {
            (0..3).for_each(|place| _ = net.reboot(place));
        }
        for place in net.living() {
            assert_eq!(net.call_ok(place, &format!("ENQUEUE {job}")), ":0");
            assert_eq!(net.bodies("q"), [""; 0]);
        }
    });
}

#[test]
fn a_committed_job_waits_for_its_due_time() {
    each(pairs(&["AT %", "DELAY 5"], &[0, 1, 2]), |(option, place)| {
        let mut net = cluster(3);
        let option = option.replace('%', &(net.now.0 / 1000 + 5).to_string());
        let job = net.add_job(0, &format!("ADDJOB q x 0 REPLICATE 2 PREPARED 1h {option}"));
        net.run(Millis(1000));
        for _ in 0..2 {
            net.call_ok(place, &format!("ENQUEUE {job}"));
        }
        net.run(Millis(3500));
        assert_eq!(net.bodies("q"), [""; 0]);
        net.run(Millis(1000));
        assert_eq!(net.bodies("q"), ["x"]);
    });
}

#[test]
fn a_commit_or_a_rollback_withdraws_the_status_check() {
    each(pairs(&["ENQUEUE", "CANCEL"], &[0, 1, 2]), |(verb, place)| {
        let mut net = cluster(3);
        let job = net.add_job(0, "ADDJOB q x 0 REPLICATE 2 PREPARED 2s");
        net.run(Millis(2200));
        assert_eq!(net.bodies("q.check"), ["x"]);
        net.call_ok(place, &format!("{verb} {job}"));
        assert_eq!(net.bodies("q.check"), [""; 0]);
        assert_eq!(net.jobs(), if verb == "ENQUEUE" { 2 } else { 0 });
    });
}

#[test]
fn derived_queues_match_only_a_pattern_that_names_them() {
    each(pairs(&["m.a.check", "m.a.dead"], &[0, 1]), |(queue, worker)| {
        let mut net = cluster(2);
        if queue == "m.a.check" {
            net.call_ok(0, "ADDJOB m.a x 0 PREPARED 10s");
        } else {
            let job = net.add_job(0, "ADDJOB m.a x 0");
            net.call_ok(0, &format!("NACK {job} DEAD"));
        }
        net.run(Millis(10_100));
        assert_eq!(net.bodies(queue), ["x"]);
        let mut fetch = |pattern: &str| {
            let client = net.send(worker, &format!("GETJOB TIMEOUT 2500 FROM PATTERN {pattern}"));
            net.await_answer(worker, client, Millis(3000)).expect("a reply")
        };
        assert_eq!([fetch("m.*"), fetch("*")], ["*-1"; 2]);
        assert!(fetch(&format!("{queue}*")).contains(queue));
    });
}

#[test]
fn a_repeated_then_is_recognized_for_ten_minutes_or_by_its_successor_or_token() {
    each(
        [(595, true, false), (3600, false, false), (3600, true, true)],
        |(seconds, is_finished, has_token)| {
            let mut net = cluster(3);
            net.call_ok(0, "ADDJOB q x 1000");
            let job = net.fetch(0, "FROM q");
            let token = if has_token { format!(" TOKEN {}", job.token) } else { String::new() };
            let then = format!("ACKJOB {}{token} THEN ADDJOB next y 1000", job.id);
            let first = net.call_ok(0, &then);
            if is_finished {
                assert_eq!(net.work_for(1, "next", "ACKJOB %").len(), 1);
            }
            net.skip_seconds(seconds);
            for place in 0..3 {
                let again = net.call(place, &then);
                if has_token {
                    assert_error(&again, "STALE")
                } else {
                    assert_eq!(again, first)
                }
                assert_eq!(net.waiting("next").len(), usize::from(!is_finished));
            }
        },
    );
}
