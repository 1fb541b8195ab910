//! Retries and expiry: what counts as a delivery, when a job is dead-lettered, and who may say so.

use disque::types::Millis;

use crate::net::Net;
use crate::support::{DAY, HOUR, Job, assert_error, cluster, each, pairs};

#[test]
fn only_a_delivery_to_a_worker_counts_against_max_deliveries() {
    each(["restart", "stall", "drain", "kill", "dequeue"], |event| {
        let mut net = cluster(3);
        net.call_ok(0, "QCONF SET q max-deliveries 2");
        let jobs: Vec<String> = (0..4).map(|n| net.add_job(0, &format!("ADDJOB q {n} 0 RETRY 1"))).collect();
        match event {
            "restart" => _ = net.reboot(0),
            // The other holders queue the jobs of an overloaded node.
            "stall" => {
                for place in [0, 1, 2, 0] {
                    net.freeze(place);
                    net.run(Millis(2000));
                    net.thaw(place);
                }
            }
            "drain" => {
                net.call_ok(0, "CLUSTER LEAVING yes");
                net.stop_when_drained(0);
            }
            "kill" => net.kill(0),
            _ => _ = net.call_ok(0, &format!("DEQUEUE {}", jobs.join(" "))),
        }
        net.run(Millis(4000));
        assert_eq!(net.bodies("q.dead"), [""; 0]);
        let deliveries = net.work_for(3, "q", "NACK %");
        for job in &jobs {
            assert_eq!(deliveries.iter().filter(|delivery| delivery.id == *job).count(), 2);
        }
        assert_eq!(net.waiting("q.dead").len(), 4);
    });
}

#[test]
fn expired_leases_count_against_max_deliveries_on_whichever_node() {
    let mut net = cluster(3);
    net.call_ok(0, "QCONF SET q max-deliveries 3");
    net.call_ok(0, "ADDJOB q x 0 RETRY 1");
    for place in 0..3 {
        assert_eq!(net.bodies("q.dead"), [""; 0]);
        net.fetch(place, "FROM q");
        net.run(Millis(6000));
    }
    assert_eq!(["q", "q.dead"].map(|queue| net.bodies(queue).len()), [0, 1]);
}

#[test]
fn a_job_whose_next_attempt_would_fall_after_its_ttl_is_dead_lettered() {
    let cases = [
        ("max-deliveries 5 backoff 1s..1m", "NACK %"),
        ("backoff 1s..1m", "NACK %"),
        ("max-deliveries 50", "NACK % DELAY 1s"),
        ("max-deliveries 0", "NACK % DELAY 1m"),
        // The worker says nothing.
        ("max-deliveries 5 backoff 1s..1m retry 1s", "SHOW %"),
        ("max-deliveries 5 retry 1m", "SHOW %"),
    ];
    each(pairs(&cases, &[1, 3]), |((policy, command), nodes)| {
        let mut net = cluster(nodes);
        net.call_ok(0, "QCONF SET q ttl 4s retry 2s");
        net.call_ok(0, &format!("QCONF SET q {policy}"));
        net.call_ok(0, "ADDJOB q x 0");
        net.work_for(6, "q", command);
        let letter = net.only_job("q.dead");
        assert_eq!(net.field_of(letter.place, &format!("SHOW {}", letter.id), "reason").unwrap(), "expired");
        assert_eq!(net.jobs(), nodes);
    });
}

#[test]
fn without_a_retry_policy_a_failing_job_just_expires() {
    let mut net = cluster(1);
    net.call_ok(0, "ADDJOB q x 0 TTL 4 RETRY 2");
    assert!(net.work_for(6, "q", "NACK %").len() > 1);
    assert_eq!(net.jobs(), 0);
}

/// A job that was added two days before it was due, and that a worker has just fetched.
fn fetched_after_two_days(option: &str, worker: usize) -> (Net, Job) {
    let mut net = cluster(3);
    net.call_ok(0, "QCONF SET q ttl 1d");
    let due = net.now.0 / 1000 + 2 * DAY;
    net.call_ok(0, &format!("ADDJOB q x 0 {}", option.replace('%', &due.to_string())));
    net.skip_seconds(2 * DAY - 5);
    assert_eq!(net.bodies("q"), [""; 0]);
    net.run(Millis(6000));
    let job = net.fetch(worker, "LEASE 2d FROM q");
    (net, job)
}

#[test]
fn the_ttl_of_a_policy_and_its_half_count_from_the_due_time() {
    each(pairs(&["DELAY 2d", "AT %"], &[0, 1]), |(option, worker)| {
        let (mut net, job) = fetched_after_two_days(option, worker);
        assert_eq!(net.call(worker, &format!("WORKING {}", job.id)), ":300");
        assert!(net.number(&job, "ttl").abs_diff(DAY) < 10);
        net.skip(Millis::from_secs(11 * HOUR));
        assert_eq!(net.call(worker, &format!("WORKING {}", job.id)), ":300");
        net.skip(Millis::from_secs(2 * HOUR));
        assert_error(&net.call(worker, &format!("WORKING {}", job.id)), "TOOLATE");
    });
}

#[test]
fn working_for_renews_until_the_ttl_ends_and_plain_working_for_half_of_it() {
    let mut net = cluster(1);
    net.call_ok(0, "ADDJOB q x 0 TTL 100");
    let Job { id, token, .. } = net.fetch(0, "LEASE 95 FROM q");
    net.skip_seconds(90);
    assert_error(&net.call(0, &format!("WORKING {id}")), "TOOLATE");
    assert_eq!(net.call(0, &format!("WORKING {id} FOR 7")), ":7");
    assert_eq!(net.call(0, &format!("WORKING {id} FOR 9 TOKEN {token}")), ":9");
    net.run(Millis(8000));
    assert_eq!(net.bodies("q"), [""; 0]);
    net.run(Millis(3000));
    assert_error(&net.call(0, &format!("WORKING {id} FOR 7")), "NOJOB");
}

#[test]
fn a_redrive_moves_only_the_dead_letters_that_existed_at_its_start() {
    let commands = ["MOVE q.dead", "MOVE q.dead q", "MOVE q.dead WHERE n=1", "MOVE q.dead RATE 5"];
    each(pairs(&commands, &[0, 1]), |(command, place)| {
        let mut net = cluster(3);
        net.call_ok(0, "QCONF SET q max-deliveries 1");
        net.call_ok(0, "ADDJOBS q 0 ATTR n 1 BODIES a b c");
        assert_eq!(net.work_for(1, "q", "NACK %").len(), 3);
        net.call_ok(place, command);
        assert_eq!(net.work_for(11, "q", "NACK %").len(), 3);
        assert_eq!(net.waiting("q.dead").len(), 3);
        assert_eq!(net.field_of(place, "MOVE q.dead STATE", "state").unwrap(), "ended");
    });
}

#[test]
fn a_redriven_job_keeps_its_retry_time() {
    let ways = [("MOVE q.dead", "q"), ("ENQUEUE IN q STATE dead", "q"), ("MOVE q.dead slow", "slow")];
    each(ways, |(command, queue)| {
        let mut net = cluster(3);
        let job = net.add_job(0, "ADDJOB q x 0 RETRY 2h");
        net.call_ok(0, &format!("NACK {job} DEAD"));
        net.call_ok(1, command);
        net.run(Millis(500));
        let job = net.only_job(queue);
        assert_eq!(net.number(&job, "retry"), 2 * HOUR);
    });
}

#[test]
fn a_dead_letter_that_was_moved_to_another_queue_can_be_dead_lettered_again() {
    each([("NACK %", 2), ("NACK % DEAD", 1)], |(command, deliveries)| {
        let mut net = cluster(3);
        net.call_ok(0, "QCONF SET slow max-deliveries 2");
        let job = net.add_job(0, "ADDJOB q x 0");
        net.call_ok(0, &format!("NACK {job} DEAD"));
        net.call_ok(0, "MOVE q.dead slow");
        assert_eq!(net.work_for(2, "slow", command).len(), deliveries);
        assert_eq!(net.bodies("slow.dead"), ["x"]);
    });
}

#[test]
fn find_sees_the_reason_of_a_nack_that_any_node_received() {
    each(pairs(&["ENQUEUE", "CANCEL"], &[false, true]), |(verb, loses_node)| {
        let mut net = cluster(3);
        for number in 0..12 {
            net.call_ok(number % 3, "ADDJOB q x 0");
            let job = net.fetch(number % 3, "FROM q");
            let reason = if number < 9 { "smtp" } else { "dns" };
            net.call_ok(number / 3 % 3, &format!("NACK {} DELAY 1h REASON {reason}", job.id));
        }
        if loses_node {
            net.remove(0);
        }
        assert_eq!(net.call_ok(1, &format!("{verb} IN q STATE retrying FIND smtp")), ":9");
        assert_eq!(net.waiting("q").len(), if verb == "ENQUEUE" { 9 } else { 0 });
        assert_eq!(net.call_ok(2, "CANCEL IN q STATE retrying"), ":3");
    });
}

#[test]
fn a_job_that_falls_due_during_an_input_pause_is_queued_when_the_pause_ends() {
    let pauses = [(1, "in", "none"), (3, "in bcast", "none bcast"), (3, "all bcast", "out bcast")];
    each(pairs(&["delay", "backoff", "lease"], &pauses), |(wait, (nodes, pause, resume))| {
        let mut net = cluster(nodes);
        net.call_ok(0, if wait == "delay" { "ADDJOB q x 0 DELAY 1" } else { "ADDJOB q x 0" });
        if wait != "delay" {
            let job = net.fetch(0, "LEASE 1 FROM q");
            if wait == "backoff" {
                net.call_ok(0, &format!("NACK {} DELAY 1s", job.id));
            }
        }
        net.call_ok(0, &format!("PAUSE q {pause}"));
        net.run(Millis(2500));
        assert_eq!(net.bodies("q"), [""; 0]);
        net.call_ok(nodes - 1, &format!("PAUSE q {resume}"));
        net.run(Millis(100));
        assert_eq!(net.bodies("q"), ["x"]);
    });
}

#[test]
fn a_worker_whose_lease_ran_out_cannot_touch_the_next_delivery() {
    let commands = ["NACK %", "NACK % DEAD", "WORKING %"];
    each(pairs(&commands, &[0, 1]), |(command, second_worker)| {
        let mut net = cluster(3);
        net.call_ok(0, "QCONF SET q max-deliveries 2");
        net.call_ok(0, "ADDJOB q x 0 REPLICATE 2 RETRY 1");
        let late = net.fetch(0, "FROM q");
        net.run(Millis(1200));
        let current = net.fetch(second_worker, "LEASE 1m FROM q");
        net.run(Millis(20));
        for place in 0..3 {
            let line = format!("{} TOKEN {}", command.replace('%', &late.id), late.token);
            assert_error(&net.call(place, &line), "STALE");
        }
        assert_eq!((late.token, current.token), (1, 2));
        assert_eq!(["q", "q.dead"].map(|queue| net.bodies(queue).len()), [0, 0]);
        assert_eq!(net.call_ok(second_worker, &format!("ACKJOB {} TOKEN 2", current.id)), ":1");
        assert_eq!(net.jobs(), 0);
    });
}

#[test]
fn a_node_without_a_replica_accepts_the_current_token() {
    let cases = [
        ("WORKING % FOR 60", ":60", [0, 0]),
        ("ACKJOB %", ":1", [0, 0]),
        ("NACK % DEAD", ":1", [0, 1]),
        ("NACK %", ":1", [1, 0]),
    ];
    each(pairs(&cases, &["", " GROUP g"]), |((command, reply, lengths), options)| {
        let mut net = cluster(3);
        net.call_ok(0, &format!("ADDJOB q x 0 REPLICATE 2 RETRY 2{options}"));
        let job = net.fetch(0, "FROM q");
        let place = net.states(&job.id).iter().position(|state| state == "-").expect("two replicas");
        assert_eq!(net.call(place, &format!("{} TOKEN {}", command.replace('%', &job.id), job.token)), reply);
        net.run(Millis(if command == "NACK %" { 100 } else { 4000 }));
        assert_eq!(["q", "q.dead"].map(|queue| net.bodies(queue).len()), lengths);
    });
}

#[test]
fn another_holder_runs_a_forwarded_command_if_the_responsible_one_is_frozen() {
    each(
        [
            "ACKJOB % TOKEN 1",
            "NACK % TOKEN 1",
            "WORKING % TOKEN 1",
            "ACKJOB % TOKEN 1 THEN ADDJOB next x 0 REPLICATE 1",
        ],
        |command| {
            // The ID of a job decides which holder is responsible.
            for earlier_jobs in 0..6 {
                let mut net = cluster(3);
                (0..earlier_jobs).for_each(|_| _ = net.call_ok(0, "ADDJOB other x 0"));
                net.call_ok(0, "ADDJOB q x 0 REPLICATE 2");
                let job = net.fetch(0, "FROM q");
                let place = if net.show(1, &job.id, "state").is_none() { 1 } else { 2 };
                net.freeze(0);
                let worker = net.send(place, &command.replace('%', &job.id));
                let reply = net.await_answer(place, worker, Millis(2500)).expect("a reply");
                assert!(!reply.starts_with('-'), "{reply}");
            }
        },
    );
}

#[test]
fn a_search_finds_the_root_cause_of_a_long_trace() {
    let frames = "\n\tat com.example.shop.Orders.place(Orders.java:42)".repeat(200);
    let trace =
        format!("java.lang.RuntimeException: no{frames}\nCaused by: java.net.ConnectException{frames}");
    each(0..3, |place| {
        let mut net = cluster(3);
        net.call_ok(0, "ADDJOB q x 0 REPLICATE 2");
        let job = net.fetch(0, "FROM q");
        net.call_ok(place, &format!("NACK {} TOKEN {} DEAD REASON \"{trace}\"", job.id, job.token));
        assert_eq!(net.call(0, "ENQUEUE IN q STATE dead FIND ConnectException"), ":1");
    });
}
