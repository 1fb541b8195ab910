//! Commands that race at different nodes act as if one node had run them in turn.

use disque::engine::Control;
use disque::types::Millis;

use crate::clients::job_in;
use crate::support::{DAY, assert_error, cluster, each, pairs, values};

#[test]
fn a_job_that_is_committed_at_two_nodes_at_once_runs_once() {
    each([(0, 1), (1, 2), (2, 0)], |(one, other)| {
        let mut net = cluster(3);
        let job = net.add_job(0, "ADDJOB q x 1000 PREPARED 1h");
        let workers = [0, 1, 2].map(|place| (place, net.send(place, "GETJOB FROM q")));
        [one, other].into_iter().for_each(|place| _ = net.send(place, &format!("ENQUEUE {job}")));
        net.run(Millis(3000));
        assert_eq!(workers.into_iter().filter_map(|(place, worker)| net.answer(place, worker)).count(), 1);
    });
}

#[test]
fn replace_spares_a_job_that_a_worker_gets_meanwhile() {
    let moments: Vec<u64> = (0..12).collect();
    each(
        pairs(&[(0, 0), (0, 1), (1, 0), (1, 2), (3, 0), (3, 1)], &moments),
        |((producer, consumer), after)| {
            let mut net = cluster(4);
            let old = net.add_job(0, "ADDJOB q old 1000 DEDUP k REPLICATE 2");
            let client = net.send(producer, "ADDJOB q new 1000 DEDUP k REPLACE");
            net.run(Millis(after));
            let job = net.fetch(consumer, "FROM q");
            net.run(Millis(100));
            let reply = net.answer(producer, client).expect("a reply");
            let new = job_in(&reply[1..]).expect("an ID");
            assert!(new != old && (job.id == old || job.id == new), "{old} and {new}");
            assert_eq!(net.call(consumer, &format!("ACKJOB {} TOKEN {}", job.id, job.token)), ":1");
            // The new job follows a spared one.
            assert_eq!(net.work_for(3, "q", "ACKJOB %").len(), usize::from(job.id == old));
        },
    );
}

#[test]
fn replace_finds_room_in_a_full_queue_and_a_refused_one_leaves_the_job_queued() {
    each(pairs(&[1, 3], &["", " DELAY 1h"]), |(nodes, delay)| {
        let mut net = cluster(nodes);
        net.call_ok(0, "QCONF SET q max-length 1");
        net.call_ok(0, &format!("ADDJOB q old 1000 DEDUP k{delay}"));
        net.call(0, "ADDJOB q other 1000");
        net.call_ok(0, &format!("ADDJOB q new 1000 DEDUP k REPLACE{delay}"));
        let queued = net.bodies("q");
        assert_eq!(queued, [if delay.is_empty() { "new" } else { "other" }]);
        assert_error(&net.call(0, "ADDJOB q newer 1000 DEDUP k REPLACE REPLICATE 5"), "NOREPL");
        assert_eq!(net.bodies("q"), queued);
    });
}

#[test]
fn a_token_gets_the_same_answer_at_every_node() {
    each(pairs(&[0, 1, 2, 3], &[false, true]), |(place, is_redelivered)| {
        let mut net = cluster(4);
        net.call_ok(0, "ADDJOB q x 1000 REPLICATE 2 RETRY 1");
        let job = net.fetch(0, "FROM q");
        net.run(Millis(1500));
        let ack = format!("ACKJOB {} TOKEN {}", job.id, job.token);
        if is_redelivered {
            net.fetch(1, "FROM q");
            assert_error(&net.call(place, &format!("NACK {} TOKEN {}", job.id, job.token)), "STALE");
        }
        assert_eq!(net.call(place, &ack), ":1");
    });
}

#[test]
fn a_late_result_of_a_dead_lettered_job_is_kept() {
    each(0..4, |place| {
        let mut net = cluster(4);
        let id = net.add_job(0, "ADDJOB q x 1000 RETRY 1 MAXDELIVERIES 1 KEEP 1h");
        net.fetch(0, "FROM q");
        net.run(Millis(2000));
        net.only_job("q.dead");
        net.call_ok(place, &format!("ACKJOB {id} RESULT late"));
        for other in 0..4 {
            let end = values(&net.call(other, &format!("WAITJOB TIMEOUT 500 {id}")));
            assert!(
                ["acknowledged", "late"].iter().all(|word| end.contains(&(*word).to_owned())),
                "{other}: {end:?}"
            );
        }
        assert_eq!(net.waiting("q.dead"), []);
    });
}

#[test]
fn a_then_that_is_repeated_after_its_successor_has_ended_adds_nothing() {
    each(0..3, |place| {
        let mut net = cluster(3);
        net.call_ok(0, "ADDJOB q x 1000");
        let then = format!("ACKJOB {} THEN ADDJOB next y 1000 DEDUP k", net.fetch(0, "FROM q").id);
        net.call_ok(0, &then);
        assert_eq!(net.work_for(1, "next", "ACKJOB %").len(), 1);
        net.run(Millis(70_000));
        net.call_ok(place, &then);
        assert_eq!(net.waiting("next"), []);
    });
}

#[test]
fn working_for_shortens_a_lease_and_a_delay_does_not_age_a_job() {
    let mut net = cluster(3);
    net.call_ok(0, "QCONF SET q working-limit 5s aging 1s");
    net.call_ok(0, "ADDJOB q delayed 1000 DELAY 10");
    net.run(Millis(9000));
    net.call_ok(0, "ADDJOB q urgent 1000 PRIORITY 1");
    net.run(Millis(1000));
    assert_eq!(net.field_of(0, "QSTAT q", "oldest").as_deref(), Some("1"));
    assert_eq!(net.fetch(0, "FROM q").body, "urgent");
    let job = net.fetch(0, "FROM q");
    assert_eq!(net.call(1, &format!("WORKING {} FOR 1", job.id)), ":1");
    net.run(Millis(1100));
    assert_eq!(net.only_job("q").id, job.id);
}

#[test]
fn a_late_working_for_grants_the_lease_that_it_names() {
    each([0, 1], |place| {
        let mut net = cluster(3);
        net.call_ok(0, "ADDJOB q x 1000");
        let job = net.fetch(0, "LEASE 1s FROM q");
        net.run(Millis(1500));
        assert_eq!(net.call(place, &format!("WORKING {} FOR 2", job.id)), ":2");
        net.run(Millis(1900));
        assert_eq!(net.waiting("q"), []);
        net.run(Millis(200));
        assert_eq!(net.only_job("q").id, job.id);
    });
}

#[test]
fn a_queue_with_only_delayed_jobs_has_global_statistics() {
    let mut net = cluster(3);
    net.call_ok(0, "ADDJOB q x 1000 DELAY 1h REPLICATE 1");
    assert_eq!(net.field_of(1, "QSTAT q GLOBAL", "len").as_deref(), Some("0"));
}

#[test]
fn a_redrive_returns_a_job_to_its_own_queue_with_its_own_ttl() {
    let mut net = cluster(3);
    ["QBIND o.* o.audit", "QBIND o.* mail", "ADDJOB o.new x 1000 TTL 30d"]
        .iter()
        .for_each(|line| _ = net.call_ok(0, line));
    let job = net.fetch(0, "FROM o.audit");
    net.call_ok(0, &format!("NACK {} DEAD", job.id));
    net.call_ok(0, "MOVE o.audit.dead");
    net.run(Millis(500));
    let job = net.only_job("o.audit");
    assert!(net.number(&job, "ttl") > 29 * DAY);
    net.only_job("mail");
}

#[test]
fn a_bound_queue_with_retry_0_gets_its_job_at_most_once() {
    let mut net = cluster(3);
    ["QBIND t once", "QBIND t again", "QCONF SET once retry 0", "ADDJOB t x 1000 TTL 20"]
        .iter()
        .for_each(|line| _ = net.call_ok(0, line));
    let job = net.only_job("once");
    assert_eq!((net.number(&job, "retry"), net.holders(&job.id)), (0, 1));
    net.fetch(1, "FROM once");
    net.fetch(1, "FROM again");
    net.run(Millis(5000));
    assert_eq!((net.waiting("once").len(), net.waiting("again").len()), (0, 1));
}

#[test]
fn a_queue_with_retry_0_gives_its_jobs_one_replica() {
    let mut net = cluster(3);
    net.call_ok(0, "QCONF SET once retry 0");
    let job = net.add_job(0, "ADDJOB once x 1000");
    assert_eq!(net.holders(&job), 1);
    assert_error(&net.call(0, "ADDJOB once x 1000 REPLICATE 2"), "ERR");
}

#[test]
fn a_node_that_has_stalled_learns_what_has_ended_before_it_serves_clients() {
    let mut net = cluster(3);
    net.add_job(0, "ADDJOB q x 1000");
    net.freeze(0);
    net.run(Millis(60_000));
    let job = net.fetch(1, "FROM q");
    net.call_ok(1, &format!("ACKJOB {}", job.id));
    net.thaw(0);
    // It finds the links closed that the others have given up.
    for other in [1, 2] {
        net.cut_link(0, other);
    }
    net.heal();
    net.control(0, Control::Stalled(Millis(60_000)));
    assert!(net.nodes[0].engine.is_starting());
    net.run_until(Millis(900), |net| !net.nodes[0].engine.is_starting()).expect("it catches up");
    assert_eq!(net.call(0, "QLEN q"), ":0");
}

#[test]
fn a_holder_that_cancels_a_job_as_it_fans_out_gets_the_bound_jobs() {
    each(0..6, |before| {
        let mut net = cluster(3);
        net.call_ok(0, "QBIND t q");
        let (due, job) = (net.now + Millis(1000), net.add_job(0, "ADDJOB t x 1000 DELAY 1"));
        net.run((due - Millis(before)).since(net.now));
        net.call_ok(1, &format!("CANCEL {job}"));
        net.run(Millis(1000));
        assert!(net.waiting("q").into_iter().all(|job| net.holders(&job.id) == 3));
    });
}

#[test]
fn a_job_whose_timer_is_late_is_not_delivered_after_its_ttl() {
    let mut net = cluster(1);
    net.add_job(0, "ADDJOB q short 1000 TTL 2");
    let long = net.add_job(0, "ADDJOB q long 1000");
    net.freeze(0);
    net.run(Millis(4000));
    net.thaw(0);
    assert_eq!(net.fetch(0, "FROM q").id, long);
    net.run(Millis(100));
    assert_eq!(net.call(0, "QLEN q"), ":0");
}

#[test]
fn a_replacement_that_stays_after_norepl_ends_the_old_job() {
    each(["", " GROUP g"], |group| {
        let mut net = cluster(3);
        net.call_ok(0, &format!("ADDJOB q old 1000 DEDUP k{group}"));
        net.freeze(2);
        for body in ["new", "newer"] {
            let client = net.send(0, &format!("ADDJOB q {body} 800 DEDUP k REPLACE REPLICATE 3{group}"));
            net.run(Millis(2000));
            assert_error(&net.answer(0, client).expect("a reply"), "NOREPL");
        }
        net.thaw(2);
        net.run(Millis(5000));
        assert_eq!(net.bodies("q"), ["newer"]);
    });
}
