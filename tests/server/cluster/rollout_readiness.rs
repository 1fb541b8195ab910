//! A rollout that waits only for `/health/ready` loses no job, even if it replaces each node by an empty one.

use std::collections::BTreeSet;
use std::net::TcpListener;

use disque::resp::Value;

use crate::cli::cluster::{address, cluster, created, start};
use crate::http::endpoints::Http;
use crate::support::{Connection, free_port};
use crate::tools::{info_number, signal, text, wait_until};

const JOBS: usize = 700;

/// Starts an empty node at a new address, and waits until it is ready.
fn join(member: &Http) -> Http {
    let node = Http::start(&[
        "--appendonly",
        "yes",
        "--cluster-seeds",
        &format!("127.0.0.1:{}", member.server.port),
    ]);
    wait_until("the new node is ready", || node.get("/health/ready?exclude=memory").code == 200);
    node
}

#[test]
fn jobs_of_a_single_node_survive_its_growth_and_the_replacement_of_every_node() {
    let mut nodes = vec![Http::start(&["--appendonly", "yes"])];
    let mut producer = nodes[0].server.connect();
    let added: BTreeSet<String> =
        (0..JOBS).map(|job| text(&producer.run(&format!("ADDJOB q {job} 0")))).collect();
    for _ in 0..2 {
        nodes.push(join(&nodes[0]));
    }
    for _ in 0..3 {
        let mut old = nodes.remove(0);
        signal(&old.server, "TERM");
        assert_eq!(old.server.wait(), Some(0));
        nodes.push(join(&nodes[0]));
        assert_eq!(info_number(&mut nodes[2].server.connect(), "registered_jobs"), JOBS as u64);
    }
    let (mut worker, mut done) = (nodes[0].server.connect(), BTreeSet::new());
    while done.len() < JOBS {
        let Value::Array(jobs) = worker.run("GETJOB TIMEOUT 15000 FROM q") else {
            panic!("{} jobs came", done.len())
        };
        let Value::Array(job) = &jobs[0] else { panic!("no job: {jobs:?}") };
        assert_eq!(worker.run(&format!("ACKJOB {}", text(&job[1]))), Value::Int(1));
        done.insert(text(&job[1]));
    }
    assert_eq!(done, added);
}

#[test]
fn a_new_node_holds_a_rollout_back_only_while_one_of_its_seeds_may_be_running() {
    let (down, silent) = (free_port(), free_port());
    let _bus =
        TcpListener::bind(("127.0.0.1", silent + 10_000)).expect("the bus port of a free port is free");
    let start = |seeds: String| Http::start(&["--cluster-node-timeout", "500", "--cluster-seeds", &seeds]);
    // A label of 64 characters is refused without asking a name server.
    let waiting =
        [format!("127.0.0.1:{down},127.0.0.1:{silent}"), format!("{}:7711", "n".repeat(64))].map(start);
    // This node starts last, so the timeouts of the others are over when its own is.
    let alone = start(format!("127.0.0.1:{down}"));
    wait_until("the rollout may go on", || alone.get("/health/ready?exclude=memory").code == 200);
    assert_eq!(alone.get("/health/ready").code, 503);
    assert_eq!(waiting.map(|node| node.get("/health/ready?exclude=memory").code), [503; 2]);
}

#[test]
fn a_node_without_room_for_its_replicas_says_so_until_an_operator_declares_it_ready() {
    let first = Http::start(&[]);
    first.server.connect().run(&format!("ADDJOBS q 0 BODIES{}", format!(" {:04000}", 0).repeat(10)));
    let seed = format!("127.0.0.1:{}", first.server.port);
    let small = Http::start(&["--maxmemory", "1", "--cluster-seeds", &seed]);
    let probe = || small.get("/health/ready?exclude=memory");
    wait_until("it says why it is not ready", || probe().body.contains("this node has no room"));
    assert_eq!(info_number(&mut small.server.connect(), "bootstrapping"), 1);
    assert_eq!(small.server.connect().run("CLUSTER READY"), Value::ok());
    assert_eq!(probe().code, 200);
}

#[test]
fn a_new_node_that_may_work_alone_is_ready_only_if_no_seed_may_be_running() {
    let (down, silent) = (free_port(), free_port());
    let _bus =
        TcpListener::bind(("127.0.0.1", silent + 10_000)).expect("the bus port of a free port is free");
    let [waiting, alone] = [silent, down].map(|port| {
        Http::start(&["--default-replicate-min", "1", "--cluster-seeds", &format!("127.0.0.1:{port}")])
    });
    wait_until("the first node of a cluster is ready", || alone.get("/health/ready").code == 200);
    assert!(waiting.get("/health/ready").body.contains("no node of cluster-seeds has answered"));
}

#[test]
fn neither_readiness_nor_wait_passes_while_an_emptied_member_has_not_joined() {
    let nodes = start::<3>();
    created(&nodes);
    let [lost, second, _third] = nodes;
    let (port, member) = (lost.port, address(&second));
    drop(lost);
    let empty = Http::start(&["--port", &port.to_string()]);
    wait_until("it is not ready", || {
        empty.get("/health/ready?exclude=memory").body.contains("has not joined")
    });
    let offer = format!("disque --cluster add 127.0.0.1:{port} ");
    wait_until("wait says what to do", || {
        let (code, output) = cluster(&["wait", &member, "--wait", "2"]);
        assert_eq!(code, Some(1), "{output}");
        output.contains(&offer)
    });
    assert_eq!(Connection::open(port).run("CLUSTER READY"), Value::ok());
    assert_eq!(
        (empty.get("/health/ready").code, cluster(&["wait", &member, "--wait", "30"]).0),
        (200, Some(0))
    );
}
