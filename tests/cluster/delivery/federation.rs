//! Jobs flow to their consumers (docs/internals/protocol/jobs.md).

use disque::bus::{Counts, Message, Notice};
use disque::engine::Control;
use disque::types::{JobId, Millis};

use crate::clients::job_in;
use crate::net::Net;

#[test]
fn a_blocked_consumer_is_served_from_another_node_within_some_round_trips() {
    // In RC1 it may wait for the next request to everybody, up to 30 seconds.
    let mut net = Net::cluster(3);
    for wait in [10, 3_000, 70_000] {
        let client = net.send(2, "GETJOB FROM q");
        net.run(Millis(wait));
        let begin = net.now;
        let job = net.add_job(0, "ADDJOB q hello 0 REPLICATE 1");
        let answer = net.await_answer(2, client, Millis(1000)).expect("it is served");
        assert_eq!(job_in(&answer), Some(job.clone()));
        assert!(
            net.now.since(begin) <= Millis(10),
            "after {wait} ms of waiting it took {:?}",
            net.now.since(begin)
        );
        net.call(2, &format!("ACKJOB {job}"));
        net.run(Millis(100));
        assert_eq!(net.jobs(), 0);
    }
}

#[test]
fn a_consumer_finds_what_already_waits_elsewhere() {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, "ADDJOB q hello 0 REPLICATE 1");
    let client = net.send(2, "GETJOB FROM q");
    let answer = net.await_answer(2, client, Millis(100)).expect("it is served");
    assert_eq!(job_in(&answer), Some(job));
}

#[test]
fn a_node_that_waits_for_jobs_of_rc1_asks_as_rc1_does() {
    let mut net = Net::cluster(2);
    net.turn_rc1(0, true);
    let client = net.send(1, "GETJOB FROM q");
    net.run(Millis(100));
    let job = net.add_job(0, "ADDJOB q hello 0 REPLICATE 1");
    let answer =
        net.await_answer(1, client, Millis(5000)).expect("the second request comes after 4 s at most");
    assert_eq!(job_in(&answer), Some(job));
}

#[test]
fn an_importing_node_becomes_a_holder() {
    let mut net = Net::cluster(2);
    let job = net.add_job(0, "ADDJOB q hello 0 REPLICATE 1 RETRY 3");
    let client = net.send(1, "GETJOB FROM q");
    net.await_answer(1, client, Millis(100)).expect("it is served");
    for place in 0..2 {
        assert_eq!(net.show(place, &job, "nodes-delivered"), Some("2".to_owned()), "node {place}");
    }
    // The source does not deliver it while the worker holds it, and does when the worker's node is gone.
    net.run(Millis(2_900));
    assert_eq!(net.take(0, "q"), None);
    net.kill(1);
    net.run(Millis(4_000));
    assert_eq!(net.take(0, "q"), Some(job));
}

#[test]
fn an_at_most_once_job_leaves_its_source() {
    let mut net = Net::cluster(2);
    let job = net.add_job(0, "ADDJOB q hello 0 REPLICATE 1 RETRY 0");
    let client = net.send(1, "GETJOB FROM q");
    net.await_answer(1, client, Millis(100)).expect("it is served");
    net.run(Millis(10));
    assert_eq!(net.states(&job), ["-", "active"]);
}

/// Fetches a job of `q` at a node, waiting for up to ten seconds.
fn fetch(net: &mut Net, place: usize) -> Option<String> {
    job_in(&net.call_within(place, "GETJOB TIMEOUT 10000 FROM q", Millis(11_000)))
}

/// Drains a node until the job is queued at `to`.
fn drain_to(net: &mut Net, job: &str, from: usize, to: usize) {
    net.call(to, "CLUSTER LEAVING no");
    net.call(from, "CLUSTER LEAVING yes");
    net.run_until(Millis(30_000), |net| net.states(job)[to] == "queued").expect("the job moves");
}

#[test]
fn a_late_replica_and_a_repeated_term_do_not_revive_an_at_most_once_job() {
    let ends = ["ACKJOB", "FASTACK", "DELJOB", "CANCEL", "drain"].map(|end| (end, 0));
    // So many later transfers displace the job's past terms.
    for (end, later_transfers) in ends.into_iter().chain([("ACKJOB", 2100)]) {
        let mut net = Net::cluster(4);
        net.nodes[2].is_audited = later_transfers == 0;
        net.nodes[2].settings.maxmemory = 1 << 20;
        net.control(2, Control::Settings(net.nodes[2].settings.clone()));
        [1, 3].into_iter().for_each(|place| _ = net.call(place, "CLUSTER LEAVING yes"));
        net.run(Millis(1000));
        let job = net.add_job(0, "ADDJOB q hello 0 REPLICATE 1 RETRY 0");
        // The replica for node 2 is delayed, and the job reaches that node through node 1.
        net.buffer(0, 2);
        net.call(0, "CLUSTER LEAVING yes");
        net.run(Millis(1000));
        drain_to(&mut net, &job, 0, 1);
        // The former owners hear only that node 2 has the second replica, so node 1 repeats the term.
        let id = job.clone();
        net.lose = Some(Box::new(move |from, to, message| {
            let is_confirmation = matches!(message, Message::Notice { notice: Notice::GotJob, .. });
            from == 2 && (to == 0 || to == 1 && !is_confirmation) && format!("{message:?}").contains(&id)
        }));
        drain_to(&mut net, &job, 1, 2);
        if end == "drain" {
            drain_to(&mut net, &job, 2, 3);
            assert_eq!(net.take(3, "q").as_ref(), Some(&job));
            net.call(2, "CLUSTER LEAVING no");
        } else {
            assert_eq!(net.take(2, "q").as_ref(), Some(&job));
            net.call(2, &format!("{end} {job}"));
        }
        for _ in 0..later_transfers {
            net.add_job(3, "ADDJOB other hello 0 REPLICATE 1 RETRY 0");
        }
        net.run(Millis(100));
        net.heal();
        assert_eq!(fetch(&mut net, 2), None, "{end} {later_transfers}");
        net.lose = None;
        net.run(Millis(5000));
        assert_eq!(net.states(&job)[..3], ["-"; 3], "{end}");
    }
}

#[test]
fn an_at_most_once_job_can_return_to_a_former_owner() {
    let mut net = Net::cluster(2);
    let job = net.add_job(0, "ADDJOB q hello 0 REPLICATE 1 RETRY 0");
    for (from, to) in [(0, 1), (1, 0), (0, 1), (1, 0)] {
        drain_to(&mut net, &job, from, to);
        net.run(Millis(100));
    }
    assert_eq!(net.take(0, "q"), Some(job));
}

#[test]
fn moves_of_at_most_once_jobs_leave_a_small_node_its_memory() {
    const MAXMEMORY: u64 = 1 << 20;
    let mut net = Net::cluster(2);
    for place in 0..2 {
        net.nodes[place].is_audited = false;
        net.nodes[place].settings.maxmemory = MAXMEMORY;
        net.control(place, Control::Settings(net.nodes[place].settings.clone()));
    }
    let jobs: Vec<_> = (0..400).map(|_| net.add_job(0, "ADDJOB q hello 0 REPLICATE 1 RETRY 0")).collect();
    let mut used = Vec::new();
    for _ in 0..12 {
        for (from, to) in [(0, 1), (1, 0)] {
            drain_to(&mut net, &jobs[0], from, to);
            net.run_until(Millis(30_000), |net| net.call(to, "QLEN q") == ":400").expect("all jobs move");
        }
        used.push(net.nodes[0].engine.memory_use().total());
    }
    assert!(used[11] < used[0] + MAXMEMORY / 16, "{used:?}");
}

#[test]
fn an_at_most_once_job_that_is_added_at_a_leaving_node_is_delivered_by_an_rc1_node() {
    let mut net = Net::cluster(2);
    net.turn_rc1(1, true);
    net.call(0, "CLUSTER LEAVING yes");
    let job = net.add_job(0, "ADDJOB q hello 0 REPLICATE 1 RETRY 0");
    assert_eq!(fetch(&mut net, 1).as_ref(), Some(&job));
    assert_eq!(fetch(&mut net, 1), None);
    assert_eq!(net.states(&job), ["-", "active"]);
}

#[test]
fn successive_at_most_once_jobs_of_one_key_reach_a_worker_elsewhere() {
    let mut net = Net::cluster(2);
    for _ in 0..3 {
        let job = net.add_job(0, "ADDJOB q hello 0 REPLICATE 1 RETRY 0 DEDUP key");
        assert_eq!(fetch(&mut net, 1).as_ref(), Some(&job));
        net.call(1, &format!("ACKJOB {job}"));
        net.run(Millis(100));
    }
}

/// Found by the simulated cluster: what the source had said of it before arrived by an older connection, and took the job
/// from the only queue that it was in.
#[test]
fn a_late_queued_notice_does_not_dequeue_an_imported_at_most_once_job() {
    for (from, to) in [(0, 1), (1, 0)] {
        let mut net = Net::cluster(2);
        // It asks nodes of RC1 for more than its clients need.
        net.turn_rc1(from, true);
        let jobs: Vec<String> =
            (0..20).map(|_| net.add_job(from, "ADDJOB q hello 0 REPLICATE 1 RETRY 0")).collect();
        let client = net.send(to, "GETJOB FROM q");
        net.await_answer(to, client, Millis(100)).expect("it is served");
        net.run(Millis(10));
        let moved: Vec<&String> = jobs.iter().filter(|job| net.states(job)[to] == "queued").collect();
        assert!(moved.len() > 3, "others came with it");
        for job in &moved {
            assert_eq!(net.show(to, job, "nodes-delivered"), Some("1".to_owned()));
            let id = JobId::parse(job.as_bytes()).expect("an ID");
            let notice = Notice::Queued { counts: Counts::NONE, totals: None };
            let (header, ip) = (net.nodes[from].engine.header(), net.nodes[from].ip);
            net.inject(to, ip, &header, Message::Notice { job: id, notice });
        }
        assert_eq!(net.call(to, "QLEN q"), format!(":{}", moved.len()));
    }
}

#[test]
fn a_client_gets_one_job_and_the_others_stay() {
    let mut net = Net::cluster(2);
    for _ in 0..10 {
        net.add_job(0, "ADDJOB q hello 0 REPLICATE 1");
    }
    let client = net.send(1, "GETJOB FROM q");
    net.await_answer(1, client, Millis(100)).expect("it is served");
    net.run(Millis(5));
    assert_eq!(net.call(0, "QLEN q"), ":9");
}

#[test]
fn a_consumer_elsewhere_drains_a_queue_without_pauses() {
    let mut net = Net::cluster(3);
    for _ in 0..500 {
        net.add_job(0, "ADDJOB q hello 0 REPLICATE 1 RETRY 600");
    }
    let begin = net.now;
    for _ in 0..500 {
        let client = net.send(1, "GETJOB FROM q");
        let answer = net.await_answer(1, client, Millis(1000)).expect("it is served");
        let job = job_in(&answer).expect("a job");
        net.call(1, &format!("ACKJOB {job}"));
    }
    assert!(net.now.since(begin) < Millis(3_000), "{:?}", net.now.since(begin));
    net.run(Millis(5_000));
    assert_eq!(net.jobs(), 0);
}

#[test]
fn a_queue_that_is_paused_in_output_gives_nothing_away() {
    let mut net = Net::cluster(2);
    net.add_job(0, "ADDJOB q hello 0 REPLICATE 1");
    net.call(0, "PAUSE q out");
    let client = net.send(1, "GETJOB FROM q");
    assert_eq!(net.await_answer(1, client, Millis(1000)), None);
    net.call(0, "PAUSE q none");
    assert!(net.await_answer(1, client, Millis(100)).is_some(), "it is told when the pause ends");
}

#[test]
fn a_leaving_node_exports_jobs_but_imports_none() {
    let mut net = Net::cluster(2);
    let job = net.add_job(0, "ADDJOB q hello 0 REPLICATE 1");
    net.call(0, "CLUSTER LEAVING yes");
    net.run(Millis(100));
    assert!(net.call(0, "GETJOB FROM empty").starts_with("-LEAVING"));
    let client = net.send(1, "GETJOB FROM q");
    let answer = net.await_answer(1, client, Millis(1000)).expect("it is drained by others");
    assert_eq!(job_in(&answer), Some(job));
}

#[test]
fn a_job_stays_queued_if_the_requester_is_unreachable() {
    // RC1 takes it out of the queue and loses it.
    let mut net = Net::cluster(2);
    let job = net.add_job(0, "ADDJOB q hello 0 REPLICATE 1 RETRY 0");
    net.cut_link(0, 1);
    net.send(1, "GETJOB FROM q");
    net.run(Millis(5));
    assert_eq!(net.take(0, "q"), Some(job));
}

#[test]
fn a_ten_minute_wait_causes_no_burst_of_requests() {
    // RC1's pause overflows after some nine minutes.
    let mut net = Net::cluster(2);
    net.send(1, "GETJOB FROM q");
    net.run(Millis(600_000));
    assert!(!net.delivered.contains_key("NEEDJOBS"), "nobody here is old");
    assert!(net.delivered["WANTJOBS"] <= 61, "{:?}", net.delivered);
}

#[test]
fn the_import_rate_is_shown() {
    let mut net = Net::cluster(2);
    for _ in 0..20 {
        net.add_job(0, "ADDJOB q hello 0 REPLICATE 1");
    }
    let client = net.send(1, "GETJOB COUNT 3 FROM q");
    net.await_answer(1, client, Millis(1000)).expect("it is served");
    let stat = net.call(1, "QSTAT q");
    assert!(stat.contains("import-rate :60"), "{stat}");
}

/// Found by the simulated cluster: the server stopped, since the row of the node was free.
#[test]
fn qstat_omits_forgotten_nodes_from_its_import_sources() {
    let mut net = Net::cluster(2);
    let job = net.add_job(1, "ADDJOB q hello 1000 REPLICATE 1");
    let client = net.send(0, "GETJOB FROM q");
    let answer = net.await_answer(0, client, Millis(1_000)).expect("it comes from the other node");
    assert!(answer.contains(&job), "{answer}");
    assert!(net.call(0, "QSTAT q").contains(&net.nodes[1].engine.me().to_string()));
    net.call(0, &format!("ACKJOB {job}"));
    net.run(Millis(1_000));
    let other = net.nodes[1].engine.me();
    net.forget(0, other);
    net.run(Millis(500));
    assert!(!net.call(0, "QSTAT q").contains(&other.to_string()));
}
