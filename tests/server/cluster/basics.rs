//! Several servers as one cluster: they meet, move, leave, are killed and come back, and hand each other jobs.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use disque::resp::Value;

use crate::budget::is_full;
use crate::clusters::{self, join, meet};
use crate::support::{Connection, Scratch, Server, free_port, request};
use crate::tools::{
    PROGRAM, alone, bodies, error, freeze, info, info_number, launch, launch_at, let_pass, text, wait_until,
    words,
};

/// A server and the directory that outlives it.
struct Node {
    server: Server,
    dir: Scratch,
    id: String,
}

/// Settings that all nodes of these tests have. With a short node timeout, a busy machine would end handshakes and make
/// nodes refuse jobs.
const COMMON: &str = "--bind 127.0.0.1 --logfile log --loglevel verbose";

impl Node {
    fn start(more: &str) -> Node {
        let dir = Scratch::new();
        let server = run(dir.path(), more);
        let id = text(&server.connect().run("CLUSTER MYID"));
        Node { server, dir, id }
    }

    fn run(&self, words: &str) -> Value {
        self.connect().run(words)
    }

    fn connect(&self) -> Connection {
        self.server.connect()
    }

    fn port(&self) -> u16 {
        self.server.port
    }

    /// Ends the process without a warning.
    fn kill(&mut self) {
        self.server.child.kill().expect("the child is ours");
        self.server.child.wait().expect("the child is ours");
    }

    /// Starts it again, on another port.
    fn come_back(&mut self) {
        self.server = run(self.dir.path(), "--cluster-node-timeout 1000");
        assert_eq!(text(&self.run("CLUSTER MYID")), self.id, "it is still the same node");
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    /// What this node tells of another: a line of CLUSTER NODES.
    fn line_about(&self, other: &Node) -> Option<String> {
        let all = text(&self.run("CLUSTER NODES"));
        all.lines().find(|line| line.starts_with(&other.id)).map(str::to_owned)
    }

    /// Whether this node can reach so many others, and knows no more.
    fn reaches(&self, others: usize) -> bool {
        clusters::reaches(&self.server, others)
    }
}

fn run(dir: &Path, more: &str) -> Server {
    launch(dir, |port| words(&format!("{COMMON} --port {port} {}", more.replace("PORT", port))))
}

fn wait_until_joined(nodes: &[Node]) {
    clusters::wait_until_joined(nodes.iter().map(|node| &node.server));
}

/// Nodes that met each other through the first.
fn cluster(size: usize, more: &str) -> Vec<Node> {
    let nodes: Vec<Node> = (0..size).map(|_| Node::start(more)).collect();
    join(nodes.iter().map(|node| &node.server));
    nodes
}

/// Kills one node, and has the others find that out in a second or two.
fn fail(nodes: &mut [Node], which: usize) {
    nodes[which].kill();
    for other in nodes.iter().filter(|other| other.id != nodes[which].id) {
        assert_eq!(other.run("CONFIG SET cluster-node-timeout 1000"), Value::ok());
    }
}

fn wait_until_forgotten(nodes: &[Node]) {
    for node in nodes {
        let mut connection = node.connect();
        wait_until("nobody knows the job any more", || info(&mut connection, "registered_jobs") == "0");
    }
}

#[test]
fn nodes_discover_all_members_and_store_them() {
    let nodes = cluster(3, "");
    for node in &nodes {
        for other in &nodes {
            let line = node.line_about(other).expect("each knows each");
            assert!(line.contains(&format!("127.0.0.1:{}", other.port())), "{line}");
        }
        let mut connection = node.connect();
        wait_until("each has a link to and from each", || {
            info(&mut connection, "cluster_links_own") == "2"
                && info(&mut connection, "cluster_links_peer") == "2"
        });
        let file = std::fs::read_to_string(node.dir.path().join("nodes.conf")).expect("it is there");
        for other in &nodes {
            assert!(file.contains(&other.id), "{file}");
        }
        assert_eq!(node.run("DEBUG AUDIT"), Value::ok());
        for field in ["version", "unknown_type", "length", "identity", "job", "checksum", "batch"] {
            assert_eq!(info(&mut connection, &format!("cluster_frames_dropped_{field}")), "0", "{field}");
        }
    }
}

/// A producer waits for one turn of the slowest holder: REPLJOB is read, kept and confirmed in the same one. The
/// turns that timers begin meanwhile are in what is counted here.
#[test]
fn a_replica_costs_less_than_two_loop_iterations() {
    const JOBS: u64 = 1000;
    // The AOF's thread begins turns too.
    let nodes = cluster(3, "--appendonly no");
    let mut holders = [nodes[1].connect(), nodes[2].connect()];
    let mut turns = || holders.each_mut().map(|holder| info_number(holder, "loop_turns"));
    let mut producer = nodes[0].connect();
    let before = turns();
    for _ in 0..JOBS {
        assert!(matches!(producer.run("ADDJOB q x 5000 REPLICATE 3"), Value::Status(_)));
    }
    for (before, after) in before.into_iter().zip(turns()) {
        let per_job = (after - before) as f64 / JOBS as f64;
        println!("{per_job:.3} turns of a holder per job");
        assert!(per_job < 2.0, "{per_job} turns per job");
    }
}

/// Nodes that knew each other by another address than their connections come from once asked each other about that without end:
/// tens of thousands of frames a second, at one start of four with five nodes.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "binds 127.0.0.2")]
fn nodes_that_are_known_by_another_address_are_quiet() {
    let (starts, size) = if is_full() { (4, 5) } else { (1, 3) };
    for _ in 0..starts {
        let ports: Vec<u16> = (0..size).map(|_| free_port()).collect();
        let seeds: String = ports.iter().map(|port| format!(" 127.0.0.2:{port}")).collect();
        let nodes = ports.iter().map(|port| {
            let args = format!(
                "--bind 127.0.0.1 127.0.0.2 --cluster-node-timeout 1000 --port {port} --cluster-seeds{seeds}"
            );
            let dir = Scratch::new();
            let server = launch_at(*port, dir.path(), &words(&args), b"").expect("the port is free");
            (server, dir)
        });
        let nodes: Vec<(Server, Scratch)> = nodes.collect();
        let mut clients: Vec<Connection> = nodes.iter().map(|(server, _)| server.connect()).collect();
        let others = size as u64 - 1;
        wait_until("the nodes are one cluster, with a link each way", || {
            clients.iter_mut().all(|client| {
                ["cluster_reachable_nodes", "cluster_links_own", "cluster_links_peer"]
                    .iter()
                    .all(|field| info_number(client, field) == others)
            })
        });
        let mut sent =
            || clients.iter_mut().map(|client| info_number(client, "cluster_stats_frames_sent")).sum::<u64>();
        // Two pings a second for each other node and one for any, and the answers to those of the others.
        let plain = 2 * (2 * others + 1);
        // Joining goes on after the links are up: the nodes announce their zones, and ask for their replicas.
        wait_until("the nodes are quiet for a second", || {
            let (begin, before) = (Instant::now(), sent());
            let_pass(Duration::from_secs(1));
            let frames = (sent() - before) as f64 / begin.elapsed().as_secs_f64() / size as f64;
            println!("{frames} frames a second, {plain} in a plain cluster");
            frames <= 2.0 * plain as f64
        });
    }
}

#[test]
fn seeds_may_be_host_names_or_the_node_itself() {
    let first = Node::start("--cluster-seeds 127.0.0.1:PORT");
    let seeds = format!("--cluster-seeds localhost:{} 127.0.0.1:PORT nowhere.invalid:7711", first.port());
    // The name may also stand for ::1, where nobody answers. That handshake counts as a node until it times out.
    let seeds = format!("--cluster-node-timeout 1000 {seeds}");
    let nodes = [first, Node::start(&seeds), Node::start(&seeds)];
    wait_until_joined(&nodes);
    wait_until("what cannot be found is said", || {
        nodes[1].log().contains("cannot find a node of cluster-seeds")
            && nodes[1].log().contains("nowhere.invalid")
    });
}

#[test]
fn a_new_node_whose_seeds_do_not_resolve_confirms_no_job_with_one_replica() {
    // A label of 64 characters is refused without asking a name server.
    let seeds = format!("--cluster-seeds {}:7711 127.0.0.1:PORT", "n".repeat(64));
    let mut new = Node::start(&seeds);
    for _ in 0..2 {
        assert!(matches!(new.run("ADDJOB q x 0"), Value::Error(text) if text.starts_with(b"NOREPL")));
        let mut check = Command::new(env!("CARGO_BIN_EXE_disque"));
        let report =
            check.args(["-p", &new.port().to_string(), "--cluster", "check"]).output().expect("it runs");
        assert!(String::from_utf8_lossy(&report.stdout).contains("has not met 1 node of its cluster-seeds"));
        assert_eq!(report.status.code(), Some(1));
        new.kill();
        new.server = run(new.dir.path(), &seeds);
    }
    let nodes = [new, Node::start(""), Node::start("")];
    join([&nodes[0].server, &nodes[1].server]);
    assert!(text(&nodes[0].run("ADDJOB q x 0")).starts_with("D-"));
    meet(&mut nodes[0].connect(), nodes[2].port());
    wait_until("the job has a third replica", || info(&mut nodes[2].connect(), "registered_jobs") == "1");
}

#[test]
fn a_node_that_is_its_only_seed_takes_jobs() {
    let node = Node::start("--cluster-seeds localhost:PORT");
    wait_until("it has met itself", || matches!(node.run("ADDJOB q x 0"), Value::Status(_)));
}

#[test]
fn a_node_that_was_killed_is_found_again_at_another_port() {
    let mut nodes = cluster(3, "");
    let old_port = nodes[1].port();
    fail(&mut nodes, 1);
    for node in [&nodes[0], &nodes[2]] {
        wait_until("it is missed", || node.line_about(&nodes[1]).is_some_and(|line| line.contains("fail")));
    }
    nodes[1].come_back();
    assert_ne!(nodes[1].port(), old_port);
    wait_until_joined(&nodes);
    for node in &nodes {
        let line = node.line_about(&nodes[1]).expect("it is known");
        assert!(line.contains(&format!("127.0.0.1:{}", nodes[1].port())), "{line}");
    }
    // Who is told by another that a node is failing says so instead.
    let logs = nodes[0].log() + &nodes[2].log();
    for said in [
        " does not answer since ",
        "; jobs that need 3 replicas or more are refused",
        " answers again after ",
    ] {
        assert!(logs.contains(said), "{said}: {logs}");
    }
}

#[test]
fn hello_ranks_a_leaving_node_last_and_forget_removes_it() {
    let mut nodes = cluster(3, "");
    assert_eq!(nodes[2].run("CLUSTER LEAVING yes"), Value::ok());
    let priority = |of: &Node, about: &Node| -> Option<String> {
        let Value::Array(rows) = of.run("HELLO") else { panic!("HELLO is an array") };
        rows[2..].iter().find_map(|row| match row {
            Value::Array(fields) if text(&fields[0]) == about.id => Some(text(&fields[3])),
            _ => None,
        })
    };
    for node in &nodes[..2] {
        wait_until("the others know", || priority(node, &nodes[2]).as_deref() == Some("100"));
    }
    assert!(matches!(nodes[0].run("ADDJOB q x 500 REPLICATE 3"), Value::Error(_)), "nothing is given to it");
    assert!(matches!(nodes[0].run("ADDJOB q x 5000 REPLICATE 2"), Value::Status(_)));
    nodes[2].kill();
    for node in &nodes[..2] {
        assert_eq!(node.run(&format!("CLUSTER FORGET {}", nodes[2].id)), Value::ok());
    }
    for node in &nodes[..2] {
        wait_until("two are left", || node.reaches(1) && node.line_about(&nodes[2]).is_none());
    }
}

#[test]
fn a_job_is_added_here_fetched_there_and_acknowledged_elsewhere() {
    let nodes = cluster(3, "");
    let added = nodes[0].run("ADDJOB q hello 5000 REPLICATE 3 RETRY 60");
    let Value::Status(id) = &added else { panic!("{added:?}") };
    for node in &nodes {
        let mut connection = node.connect();
        assert_eq!(
            info(&mut connection, "registered_jobs"),
            "1",
            "each has a copy when the client is answered"
        );
    }
    let mut worker = nodes[1].connect();
    assert_eq!(bodies(&worker.run("GETJOB TIMEOUT 10000 FROM q")), ["hello"]);
    assert_eq!(nodes[2].run(&format!("ACKJOB {id}")), Value::Int(1));
    wait_until_forgotten(&nodes);
    for node in &nodes {
        assert_eq!(node.run("DEBUG AUDIT"), Value::ok());
    }
}

#[test]
fn a_worker_that_waits_elsewhere_gets_the_job() {
    let nodes = cluster(2, "");
    let mut worker = nodes[1].connect();
    worker.send(&words("GETJOB FROM q"));
    let mut operator = nodes[1].connect();
    wait_until("it waits", || info(&mut operator, "blocked_clients") == "1");
    let added = nodes[0].run("ADDJOB q hello 5000 REPLICATE 1 RETRY 60");
    let Value::Status(id) = &added else { panic!("{added:?}") };
    assert_eq!(bodies(&worker.reply()), ["hello"]);
    assert_eq!(worker.run(&format!("ACKJOB {id}")), Value::Int(1));
    wait_until_forgotten(&nodes);
}

#[test]
fn a_job_outlives_the_node_that_took_it() {
    let mut nodes = cluster(3, "");
    let mut client = nodes[0].connect();
    for number in 0..20 {
        let added = client.run(&format!("ADDJOB q job-{number} 5000 REPLICATE 3 RETRY 1"));
        assert!(matches!(added, Value::Status(_)), "{added:?}");
    }
    fail(&mut nodes, 0);
    let mut worker = nodes[1].connect();
    let mut seen = std::collections::BTreeSet::new();
    while seen.len() < 20 {
        let jobs = worker.run("GETJOB WITHCOUNTERS COUNT 20 FROM q");
        let Value::Array(rows) = &jobs else { panic!("{jobs:?}") };
        seen.extend(bodies(&jobs));
        for row in rows {
            let Value::Array(fields) = row else { panic!("{row:?}") };
            worker.run(&format!("ACKJOB {}", text(&fields[1])));
        }
    }
    nodes[0].come_back();
    wait_until_joined(&nodes);
    wait_until_forgotten(&nodes);
}

#[test]
fn copies_that_cannot_be_made_are_refused() {
    let nodes = cluster(2, "");
    let refused = nodes[0].run("ADDJOB q x 5000 REPLICATE 3");
    assert_eq!(refused, error("NOREPL Not enough reachable nodes for the requested replication level"));
    wait_until_forgotten(&nodes);
}

/// A node that is stopped takes nothing: what waits for it is bounded, and neither clients nor the third node wait.
#[test]
fn a_frozen_peer_blocks_no_client_and_catches_up() {
    let _turn = alone();
    let nodes = cluster(3, "--cluster-link-sendbuf-limit 1mb");
    let frozen = freeze(&nodes[2].server);
    let mut client = nodes[0].connect();
    let body = "b".repeat(500_000);
    client.send(&["ADDJOB", "q", "x", "0", "REPLICATE", "3", "ASYNC", "RETRY", "600"]);
    assert!(matches!(client.reply(), Value::Status(_)));
    let mut cut = false;
    for _ in 0..400 {
        // An ASYNC job would pass over the node once it lags. This job needs it, so it is always sent there.
        client.send(&["ADDJOB", "q", &body, "1", "REPLICATE", "3"]);
        let refused = client.reply();
        assert!(text(&refused).starts_with("NOREPL"), "{refused:?}");
        cut |= info_number(&mut client, "cluster_links_cut_overflow") > 0;
        assert!(info_number(&mut client, "cluster_links_output_bytes") < 4 << 20);
        if cut {
            break;
        }
    }
    assert!(cut, "the link to the stopped node was closed");
    assert!(nodes[0].log().contains("the other takes too slowly what it is sent"), "{}", nodes[0].log());
    drop(frozen);
    wait_until_joined(&nodes);
    let mut other = nodes[2].connect();
    assert!(matches!(client.run("ADDJOB late x 10000 REPLICATE 3"), Value::Status(_)));
    wait_until("it takes copies again", || info_number(&mut other, "registered_jobs") > 0);
}

#[test]
fn many_jobs_of_one_connection_are_copied_at_the_same_time_and_answered_in_order() {
    let nodes = cluster(3, "");
    let mut connection = nodes[0].connect();
    assert_eq!(connection.run("PAUSE closed in"), Value::status("in"));
    let mut bytes = Vec::new();
    let mut ask = |words: String| bytes.extend(request(&words.split(' ').collect::<Vec<_>>()));
    for number in 0..500 {
        match number % 100 {
            50 => ask("ADDJOB closed body 5000 REPLICATE 3".to_owned()),
            70 => ask("ADDJOB q body soon".to_owned()),
            // The job before it is there, and the one behind it is not.
            80 => ask(format!("QLEN q{}", number - 1)),
            81 => ask(format!("QLEN q{}", number + 1)),
            _ => ask(format!("ADDJOB q{number} body 5000 REPLICATE 3")),
        }
    }
    let mut other = nodes[1].connect();
    let frames_before = info_number(&mut other, "cluster_stats_frames_sent");
    connection.send_raw(&bytes);
    for number in 0..500 {
        let reply = connection.reply();
        match number % 100 {
            50 => assert!(text(&reply).starts_with("PAUSED"), "{number}: {reply:?}"),
            70 => assert!(text(&reply).starts_with("ERR timeout"), "{number}: {reply:?}"),
            80 => assert_eq!(reply, Value::Int(1), "{number}"),
            81 => assert_eq!(reply, Value::Int(0), "{number}"),
            _ => {
                let shown = format!("{:?}", other.run(&format!("SHOW {}", text(&reply))));
                let queue = format!("{:?}", Value::Bulk(format!("q{number}").into_bytes()));
                assert!(shown.contains(&queue), "{number}: {shown}");
            }
        }
    }
    // One by one, each of the 480 jobs would be confirmed by a frame of its own.
    let frames = info_number(&mut other, "cluster_stats_frames_sent") - frames_before;
    assert!(frames < 200, "{frames} frames");
}

/// A server at an address of its own. Its directory outlives it.
struct Housed(Child);

impl Housed {
    fn start(dir: &Path, ip: &str, port: u16, seeds: &str) -> Housed {
        let mut server = Command::new(PROGRAM);
        server.args(words(&format!("--bind {ip} --port {port} --cluster-node-timeout 1000 {seeds}")));
        Housed(server.arg("--dir").arg(dir).stdout(Stdio::null()).spawn().expect("the server can be started"))
    }
}

impl Drop for Housed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The reply to a subcommand of CLUSTER from the server at an address; empty if it does not answer.
fn cluster_command_at(ip: &str, port: u16, subcommand: &str) -> String {
    let words = ["-h", ip, "-p", &port.to_string(), "CLUSTER", subcommand];
    let output = Command::new(env!("CARGO_BIN_EXE_disque")).args(words).output().expect("the client runs");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// All pods of a StatefulSet may come back with new addresses, or with each other's.
#[test]
fn nodes_that_are_restarted_at_other_addresses_find_each_other() {
    let port = free_port();
    let dirs = [Scratch::new(), Scratch::new(), Scratch::new()];
    let start = |ips: [u8; 3], seed: Option<u8>| {
        let seeds = seed.map_or(String::new(), |ip| format!("--cluster-seeds 127.0.0.{ip}:{port}"));
        let ips = ips.map(|ip| format!("127.0.0.{ip}"));
        let nodes: Vec<Housed> =
            dirs.iter().zip(&ips).map(|(dir, ip)| Housed::start(dir.path(), ip, port, &seeds)).collect();
        wait_until(&format!("the nodes at {ips:?} are one cluster"), || {
            ips.iter().all(|ip| {
                let table = cluster_command_at(ip, port, "NODES");
                let connected = table.lines().filter(|line| line.ends_with(" connected"));
                // A handshake is shown as connected too, but is not stored.
                connected.count() == 3
                    && !table.contains("handshake")
                    && ips.iter().all(|ip| table.contains(&format!("{ip}:{port} ")))
            })
        });
        // A node saves its table in the background, and the nodes are killed next.
        ips.iter().for_each(|ip| assert_eq!(cluster_command_at(ip, port, "SAVECONFIG").trim(), "OK"));
        nodes
    };
    drop(start([11, 12, 13], Some(11)));
    drop(start([21, 22, 23], Some(21)));
    // From here on nobody names an address.
    drop(start([22, 23, 21], None));
    drop(start([23, 22, 21], None));
}

#[test]
fn meet_resolves_a_host_name_also_in_a_transaction_and_says_when_it_cannot() {
    let servers = [(); 3].map(|()| Server::start(&[]));
    let mut client = servers[0].connect();
    assert_eq!(client.run(&format!("CLUSTER MEET localhost {}", servers[1].port)), Value::ok());
    client.run("MULTI");
    client.run(&format!("CLUSTER MEET localhost {}", servers[2].port));
    client.run("PING");
    assert_eq!(client.run("EXEC"), Value::Array(vec![Value::ok(), Value::status("PONG")]));
    wait_until("the nodes have met", || info_number(&mut client, "cluster_reachable_nodes") == 2);
    // A label of 64 characters is rejected without a DNS query.
    let Value::Error(error) = client.run(&format!("CLUSTER MEET {} 7711", "n".repeat(64))) else {
        panic!("no error")
    };
    assert!(String::from_utf8_lossy(&error).contains(":7711 (the name cannot be resolved: "));
}

#[test]
fn help_lists_the_subcommands_of_the_manual() {
    let Value::Array(lines) = Server::start(&[]).connect().run("CLUSTER HELP") else { panic!("no list") };
    let manual = include_str!("../../../docs/reference/commands/cluster.md");
    let documented = manual.lines().skip_while(|line| !line.starts_with("| Subcommand")).skip(2);
    let first_word =
        |line: &str| line.split([' ', ':', '`', '|']).find(|word| !word.is_empty()).map(str::to_owned);
    assert_eq!(
        Vec::from_iter(lines.iter().map(|line| first_word(&crate::tools::text(line)))),
        Vec::from_iter(documented.take_while(|line| !line.is_empty()).map(first_word))
    );
}

#[test]
fn the_logs_say_why_a_meet_has_failed() {
    let node = Node::start("--cluster-node-timeout 1000");
    let (with_secret, unused_port) =
        (Node::start(&format!("--cluster-secret {}", "0123".repeat(16))), free_port());
    for port in [with_secret.port(), unused_port] {
        meet(&mut node.connect(), port);
    }
    let silence =
        format!("CLUSTER MEET led to nothing: no node answers at 127.0.0.1:{}", unused_port + 10_000);
    wait_until("the address is logged", || node.log().contains(&silence));
    wait_until("the refusal is logged", || with_secret.log().contains("need the same cluster-secret"));
}
