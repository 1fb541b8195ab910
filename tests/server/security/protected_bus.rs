//! Protected mode refuses the nodes of other machines that this node was not told to meet.
//!
//! Each test runs in a network namespace of its own. A node of "another machine" is bound to one address there, from
//! which its links come, and reaches the protected node at another.

use std::process::Command;

use disque::resp::Value;

use crate::support::{Connection, Scratch, Server, free_port, run_again, runs_again, skip_without};
use crate::tools::{info_number, launch, launch_at, wait_until, words};

pub const HERE: &str = "192.0.2.1";
const THERE: &str = "192.0.2.2";

/// Returns false in the test program, which runs the calling test again in a new namespace.
pub fn enter_network() -> bool {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--user", "--map-root-user", "--net"]);
        command
    };
    if runs_again() {
        let setup = format!("ip link set lo up && ip addr add {HERE} dev lo && ip addr add {THERE} dev lo");
        assert!(Command::new("sh").args(["-c", &setup]).status().expect("sh runs").success());
    } else if unshare().args(["ip", "link"]).output().is_ok_and(|output| output.status.success()) {
        run_again(unshare(), std::thread::current().name().expect("a test's thread has its name"));
    } else {
        skip_without("ip, and unshare with user namespaces");
    }
    runs_again()
}

struct Node {
    server: Server,
    operator: Connection,
    dir: Scratch,
}

impl Node {
    fn start(options: &str) -> Node {
        let dir = Scratch::new();
        let server = launch(dir.path(), |port| words(&format!("--port {port} --logfile log {options}")));
        Node { operator: server.connect(), server, dir }
    }

    fn remote(options: &str) -> Node {
        Node::start(&format!("--bind {THERE} 127.0.0.1 {options}"))
    }

    fn meet(&mut self, ip: &str, other: &Node) {
        assert_eq!(self.operator.run(&format!("CLUSTER MEET {ip} {}", other.server.port)), Value::ok());
    }

    fn await_peer(&mut self) {
        wait_until("the nodes have met", || info_number(&mut self.operator, "cluster_reachable_nodes") == 1);
    }

    fn await_log(&self, text: &str) {
        let path = self.dir.path().join("log");
        wait_until(text, || std::fs::read_to_string(&path).is_ok_and(|log| log.contains(text)));
    }
}

#[test]
fn a_remote_node_joins_a_default_server_only_after_that_was_told_to_meet_it() {
    if !enter_network() {
        return;
    }
    let (mut protected, mut remote) = (Node::start(""), Node::remote(""));
    protected.operator.run("ADDJOB q secret 0");
    remote.meet(HERE, &protected);
    protected.await_log("protected mode refuses a node of another machine");
    remote.await_log("another node refuses this one, since it is in protected mode");
    assert_eq!(info_number(&mut protected.operator, "cluster_known_nodes"), 1);
    assert_eq!(remote.operator.run("GETJOB NOHANG FROM q"), Value::NullArray);

    protected.meet(THERE, &remote);
    remote.await_peer();
    assert!(matches!(remote.operator.run("GETJOB TIMEOUT 15000 FROM q"), Value::Array(_)));

    // After a restart, it accepts its member without being told. Its own handshake may end later than the other
    // node's, and the node table is saved in the background.
    protected.await_peer();
    assert_eq!(protected.operator.run("CLUSTER SAVECONFIG"), Value::ok());
    let Node { server, dir, .. } = protected;
    let port = server.port;
    drop(server);
    let server = launch_at(port, dir.path(), &words(&format!("--port {port}")), b"").expect("it starts");
    let mut producer = server.connect();
    wait_until("jobs are replicated", || {
        matches!(producer.run("ADDJOB q x 1000 REPLICATE 2"), Value::Status(_))
    });
}

#[test]
fn a_wildcard_address_does_not_open_the_bus() {
    if !enter_network() {
        return;
    }
    let (protected, mut remote) = (Node::start("--bind 0.0.0.0"), Node::remote(""));
    remote.meet(HERE, &protected);
    protected.await_log("protected mode refuses a node of another machine");
}

#[test]
fn nodes_join_as_before_on_one_machine_and_with_a_seed_a_secret_an_open_bus_or_bind() {
    if !enter_network() {
        return;
    }
    let secret = "--cluster-secret 0123456789abcdef0123456789abcdef";
    // Nothing listens at this seed, so only the remote node's own link can make it a member.
    let seed = format!("--cluster-seeds {THERE}:{}", free_port());
    let bound = format!("--bind {HERE} 127.0.0.1");
    for (own, shared) in [
        (&*seed, ""),
        ("", secret),
        ("--requirepass x --cluster-auth off", ""),
        (&*bound, ""),
        ("--protected-mode no", ""),
    ] {
        let (mut first, mut remote) = (Node::start(&format!("{own} {shared}")), Node::remote(shared));
        first.operator.run("AUTH x");
        remote.meet(HERE, &first);
        first.await_peer();
    }
    let (mut first, mut second) = (Node::start(""), Node::start(""));
    second.meet(HERE, &first);
    first.await_peer();
}
