//! Metrics, health checks and the dashboard's API against known workloads.

use disque::resp::Value;
use serde_json::json;

use crate::http::endpoints::Http;
use crate::support::Connection;
use crate::tools::{info_number, let_pass, text, wait_until};

/// Fetches a job and returns its ID.
pub fn fetch(worker: &mut Connection, queue: &str) -> String {
    let reply = worker.run(&format!("GETJOB FROM {queue}"));
    let Value::Array(jobs) = &reply else { panic!("no job: {reply:?}") };
    let Value::Array(job) = &jobs[0] else { panic!("no job: {reply:?}") };
    text(&job[1])
}

#[test]
fn a_job_that_changes_its_node_is_counted_once() {
    let nodes @ [a, b, _] = &Http::cluster(&["--http-page", "yes"]);
    let (mut producer, mut worker) = (a.server.connect(), b.server.connect());
    for _ in 0..20 {
        producer.run("ADDJOB mail x 0 KEEP 1h");
    }
    for _ in 0..20 {
        let id = fetch(&mut worker, "mail");
        worker.run(&format!("ACKJOB {id}"));
    }
    let total = |family: &str| {
        [a, b].map(|node| node.metric(&format!("{family}{{queue=\"mail\"}}"))).iter().sum::<f64>()
    };
    assert_eq!(total("disque_queue_jobs_out_total"), 40.0, "the released counter stays as it is");
    assert_eq!(
        (total("disque_queue_jobs_added_total"), total("disque_queue_jobs_delivered_total")),
        (20.0, 20.0)
    );
    for node in nodes {
        let mut queue = json!(null);
        wait_until("the statistics are fresh", || {
            queue = node.get_from_all("/api/queue?name=mail", "")["queue"].take();
            queue["ended"]["acknowledged"] == 20
        });
        assert_eq!((&queue["in"], &queue["out"]), (&json!(20), &json!(20)));
    }
}

#[test]
fn a_completed_job_is_counted_once_however_many_nodes_keep_its_record() {
    let nodes = Http::cluster::<3>(&["--http-page", "yes"]);
    for (node, replicate) in nodes.iter().zip([3, 2, 1]) {
        let mut client = node.server.connect();
        for _ in 0..7 {
            let id = text(&client.run(&format!("ADDJOB mail x 0 KEEP 1h REPLICATE {replicate}")));
            client.run(&format!("ACKJOB {id}"));
        }
    }
    wait_until("all holders know", || {
        nodes.iter().all(|node| info_number(&mut node.server.connect(), "registered_jobs") == 0)
    });
    for query in ["", "&limit=2", "&queue=mail&limit=2"] {
        assert_eq!(
            nodes[0].get_from_all(&format!("/api/jobs?state=done{query}"), "")["matches"],
            21,
            "{query}"
        );
    }
}

#[test]
fn histograms_show_how_long_jobs_waited_and_ran() {
    let http = Http::start(&["--http-metrics-queues", "1"]);
    let mut client = http.server.connect();
    let of_mail = |part: &str| http.metric(&format!("disque_queue_{part}{{queue=\"mail\"}}"));
    client.run("ADDJOBS mail 0 BODIES a b");
    let_pass(std::time::Duration::from_millis(60));
    let (first, second) = (fetch(&mut client, "mail"), fetch(&mut client, "mail"));
    assert_eq!((of_mail("wait_seconds_count"), of_mail("run_seconds_count")), (2.0, 0.0));
    let_pass(std::time::Duration::from_millis(60));
    client.run(&format!("FASTACK {first}"));
    client.run(&format!("NACK {second}"));
    let again = fetch(&mut client, "mail");
    client.run(&format!("ACKJOB {again}"));
    assert_eq!((of_mail("wait_seconds_count"), of_mail("run_seconds_count")), (2.0, 3.0));
    assert!(of_mail("wait_seconds_sum") > 0.1 && of_mail("run_seconds_sum") > 0.1);
    assert_eq!(http.metric("disque_queue_wait_seconds_bucket{queue=\"mail\",le=\"0.05\"}"), 0.0);
    assert_eq!(http.metric("disque_queue_run_seconds_bucket{queue=\"mail\",le=\"+Inf\"}"), 3.0);
    client.run("ADDJOB rare x 0");
    fetch(&mut client, "rare");
    assert_eq!(http.metric("disque_queue_wait_seconds_count{rest=\"yes\"}"), 1.0);
}

#[test]
fn a_node_that_cannot_replicate_is_ready_for_workers_only() {
    let [node, other] = Http::cluster(&["--cluster-node-timeout", "1000"]);
    wait_until("it is ready", || node.get("/health/ready").code == 200);
    drop(other);
    let mut client = node.server.connect();
    wait_until(
        "jobs are refused",
        || matches!(client.run("ADDJOB q x 100"), Value::Error(why) if why.starts_with(b"NOREPL Not enough")),
    );
    let answer = node.get("/health/ready");
    let why = "too few nodes are reachable to replicate a job (default-replicate-min), or they are full\n";
    assert_eq!((answer.code, answer.body.as_str()), (503, why));
    assert_eq!(node.get("/health/ready?exclude=memory").code, 200);
    client.run("CONFIG SET default-replicate-min 1");
    assert_eq!(node.get("/health/ready").code, 200);
}

#[test]
fn a_node_is_not_ready_while_the_others_are_full_or_have_been_killed() {
    let [node, other] = Http::cluster(&["--cluster-node-timeout", "600000"]);
    let is_ready = || node.get("/health/ready").code == 200;
    wait_until("it is ready", is_ready);
    other.server.connect().run("CONFIG SET maxmemory 1");
    wait_until("it knows that the other is full", || !is_ready());
    other.server.connect().run("CONFIG SET maxmemory 1gb");
    wait_until("it knows that the other has room", is_ready);
    drop(other);
    wait_until("it knows that the other is gone", || !is_ready());
}

#[test]
fn a_drain_adds_no_jobs() {
    let nodes = Http::cluster::<3>(&["--http-page", "yes"]);
    let mut client = nodes[0].server.connect();
    client.run("ADDJOBS mail 0 BODIES a b c d");
    client.run("ADDJOBS mail 0 REPLICATE 1 BODIES e f");
    client.run("CLUSTER LEAVING yes");
    wait_until("it is empty", || info_number(&mut client, "registered_jobs") == 0);
    client.run("ADDJOB mail through-the-leaving-node 0 REPLICATE 2");
    wait_until("the others have all jobs, each counted once", || {
        let queue = nodes[1].get_from_all("/api/queue?name=mail", "")["queue"].take();
        queue["waiting"] == 7 && queue["in"] == 7
    });
    let added = |node: &Http| {
        let metrics = node.get("/metrics").body;
        let line = metrics
            .lines()
            .find_map(|line| line.strip_prefix("disque_queue_jobs_added_total{queue=\"mail\"} "));
        line.map_or(0, |count| count.parse().expect("a number"))
    };
    assert_eq!(nodes.iter().map(added).sum::<u64>(), 7);
}

#[test]
fn the_history_follows_a_changed_queue_among_quiet_ones_and_their_removal() {
    let [node, other] = Http::cluster(&["--http-page", "yes"]);
    let mut client = other.server.connect();
    (0..600).for_each(|at| _ = client.run(&format!("ADDJOB q{at} x 0 REPLICATE 1")));
    let wait_for_waiting = |query: &str, jobs: u64| {
        wait_until("the chart has the jobs", || {
            let waiting = node.get(&format!("/api/plots{query}")).json()["waiting"].take();
            waiting.as_array().and_then(|points| points.last()) == Some(&json!(jobs))
        })
    };
    wait_for_waiting("", 600);
    client.run("ADDJOBS q599 0 REPLICATE 1 BODIES a b");
    wait_for_waiting("?queue=q599", 3);
    wait_for_waiting("", 602);
    client.run("DEBUG FLUSHALL");
    wait_for_waiting("", 0);
}
