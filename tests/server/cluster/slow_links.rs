//! Bulk work on a slow link between healthy nodes: it finishes, and no link is closed.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use disque::resp::Value;

use crate::clusters::wait_until_joined;
use crate::support::{Connection, Server, free_port, request};
use crate::tools::{freeze, info_number, let_pass, text, wait_until, words};

/// With `maxmemory 64mb`, a link may hold 6.7 MB. The jobs are more than that and the sockets' buffers together.
const TOTAL_BYTES: usize = 18_000_000;
const JOBS: usize = 18;
/// A slow link takes a millisecond for this many bytes, which is 200 Mbit/s.
const CHUNK: usize = 25_000;

/// The way to a node's bus port.
#[derive(Default)]
struct Relay {
    /// How many milliseconds a chunk takes.
    slowness: AtomicUsize,
    connections: AtomicUsize,
}

impl Relay {
    fn listen(self: Arc<Relay>, listener: TcpListener, bus_port: u16) {
        for near in listener.incoming().flatten() {
            let Ok(far) = TcpStream::connect(("127.0.0.1", bus_port)) else { return };
            self.connections.fetch_add(1, Ordering::Relaxed);
            for (from, to) in [(near.try_clone().unwrap(), far.try_clone().unwrap()), (far, near)] {
                let relay = Arc::clone(&self);
                thread::spawn(move || relay.forward(from, to));
            }
        }
    }

    fn forward(&self, mut from: TcpStream, mut to: TcpStream) {
        let mut chunk = vec![0; CHUNK];
        _ = to.set_nodelay(true);
        while let Ok(len @ 1..) = from.read(&mut chunk)
            && to.write_all(&chunk[..len]).is_ok()
        {
            let_pass(Duration::from_micros(
                (1000 * self.slowness.load(Ordering::Relaxed) * len / CHUNK) as u64,
            ));
        }
        _ = to.shutdown(Shutdown::Both);
    }
}

/// Two nodes whose links pass through relays. The first does the work.
struct Pair {
    nodes: [Server; 2],
    relay: Arc<Relay>,
    client: Connection,
    /// The CLUSTER MEET that joins them.
    meet: String,
    jobs: usize,
}

impl Pair {
    fn start(options: &str) -> Pair {
        let mut pair = Pair::apart(options);
        pair.join();
        pair
    }

    fn apart(options: &str) -> Pair {
        let relay = Arc::new(Relay::default());
        let nodes = [(); 2].map(|()| {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            // The kernel would otherwise buffer much of what waits for the relay.
            socket2::SockRef::from(&listener).set_recv_buffer_size(128 << 10).unwrap();
            let (announced, bus_port) = (listener.local_addr().unwrap().port(), free_port());
            let ports = format!("--cluster-port {bus_port} --cluster-announce-bus-port {announced}");
            let args = words(&format!("--maxmemory 64mb --cluster-announce-ip 127.0.0.1 {ports} {options}"));
            let relay = Arc::clone(&relay);
            thread::spawn(move || relay.listen(listener, bus_port));
            (Server::start(&Vec::from_iter(args.iter().map(String::as_str))), announced)
        });
        let client = nodes[0].0.connect();
        let meet = format!("CLUSTER MEET 127.0.0.1 {} {}", nodes[1].0.port, nodes[1].1);
        Pair { nodes: nodes.map(|(node, _)| node), relay, client, meet, jobs: JOBS }
    }

    fn join(&mut self) {
        assert_eq!(self.client.run(&self.meet), Value::ok());
        wait_until_joined(&self.nodes);
    }

    fn add(&mut self, options: &str) -> Vec<String> {
        let body = "x".repeat(TOTAL_BYTES / self.jobs);
        let add = request(&[&words("ADDJOB q")[..], &[body], &words(&format!("0 {options}"))].concat());
        let ids = Vec::from_iter((0..self.jobs).map(|_| {
            self.client.send_raw(&add);
            text(&self.client.reply())
        }));
        assert!(ids.iter().all(|id| id.starts_with("D-")), "{ids:?}");
        ids
    }

    fn run(&mut self, command: &str) -> Value {
        let reply = self.client.run(command);
        assert!(!matches!(reply, Value::Error(_)), "{command}: {}", text(&reply));
        reply
    }

    /// How many jobs of a queue a node holds, in any state.
    fn held(&self, node: usize, queue: &str) -> usize {
        let reply = self.nodes[node].connect().run(&format!("JSCAN BUSYLOOP QUEUE {queue}"));
        let Value::Array(reply) = reply else { panic!("no scan") };
        let Value::Array(ids) = &reply[1] else { panic!("no IDs") };
        ids.len()
    }

    /// Slows the links down, starts the work, and waits until the second node holds all jobs in `queue`.
    fn finishes(&mut self, queue: &str, work: impl FnOnce(&mut Pair)) {
        self.relay.slowness.fetch_max(1, Ordering::Relaxed);
        let connections = self.relay.connections.load(Ordering::Relaxed);
        work(self);
        // A link's bound is checked only when a message is sent.
        let mut other_work = self.nodes.each_ref().map(Server::connect);
        wait_until("the second node has the jobs", || {
            other_work.iter_mut().for_each(|client| _ = client.run("QCONF SET other retry 1m"));
            self.held(1, queue) == self.jobs
        });
        for node in &self.nodes {
            assert_eq!(info_number(&mut node.connect(), "cluster_links_cut_overflow"), 0);
        }
        assert_eq!(self.relay.connections.load(Ordering::Relaxed), connections, "a link was closed");
    }
}

#[test]
fn a_move_keeps_its_links() {
    for command in ["MOVE q to", "MOVE q to WHERE \"n = 1\""] {
        let mut pair = Pair::start("");
        pair.add("ATTR n 1");
        pair.finishes("to", |pair| pair.client.send_raw(format!("{command}\r\n").as_bytes()));
    }
}

#[test]
fn a_move_of_spilled_bodies_keeps_its_links() {
    let mut pair = Pair::start("--appendonly yes --maxmemory 24mb");
    pair.add("");
    wait_until("bodies are on disk", || info_number(&mut pair.client, "spill_bodies") > 0);
    pair.finishes("to", |pair| _ = pair.run("MOVE q to"));
}

#[test]
fn a_move_waits_for_a_node_that_reads_nothing_for_a_moment() {
    let mut pair = Pair::start("--appendonly yes --maxmemory 24mb");
    pair.add("");
    wait_until("bodies are on disk", || info_number(&mut pair.client, "spill_bodies") > 0);
    pair.finishes("to", |pair| {
        let _frozen = freeze(&pair.nodes[1]);
        pair.client.run("MOVE q to");
        let_pass(Duration::from_millis(800));
    });
}

#[test]
fn a_move_of_the_jobs_of_another_node_keeps_its_links() {
    for command in ["MOVE q to", "MOVE q to WHERE \"n = 1\""] {
        let mut pair = Pair::start("");
        pair.add("REPLICATE 1 ATTR n 1");
        let mut other = pair.nodes[1].connect();
        pair.finishes("to", |_| other.send_raw(format!("{command}\r\n").as_bytes()));
    }
}

#[test]
fn dead_letters_and_their_redrive_keep_their_links() {
    for redrive in ["MOVE q.dead", "ENQUEUE IN q STATE dead"] {
        let mut pair = Pair::start("");
        let ids = pair.add("").join(" ");
        pair.finishes("q.dead", |pair| _ = pair.run(&format!("NACK {ids} DEAD")));
        wait_until("the sources are gone", || pair.held(1, "q") == 0);
        // The reply is not read. It is PARTIAL if a busy machine delays the other node, and the work goes on.
        pair.finishes("q", |pair| pair.client.send_raw(format!("{redrive}\r\n").as_bytes()));
    }
}

#[test]
fn dead_letters_cross_a_very_slow_link_about_once_although_their_ends_are_repeated() {
    let mut pair = Pair::start("");
    let ids = pair.add("").join(" ");
    // Four times the time per byte makes the last END wait for about three seconds.
    pair.relay.slowness.store(4, Ordering::Relaxed);
    let before = info_number(&mut pair.client, "cluster_stats_bytes_sent");
    pair.finishes("q.dead", |pair| _ = pair.run(&format!("NACK {ids} DEAD")));
    let total = ["cluster_stats_bytes_sent", "cluster_links_output_bytes"]
        .map(|field| info_number(&mut pair.client, field));
    assert!(total[0] + total[1] - before < TOTAL_BYTES as u64 * 5 / 4, "{total:?} after {before}");
}

#[test]
fn a_replay_keeps_its_links() {
    let mut pair = Pair::start("--maxmemory 128mb");
    // Larger bodies are not retained.
    pair.jobs = 150;
    pair.run("QCONF SET q keep 1h keep-body yes");
    let ids = pair.add("").join(" ");
    pair.run(&format!("ACKJOB {ids}"));
    pair.finishes("to", |pair| _ = pair.run("REPLAY q INTO to"));
}

#[test]
fn a_drain_keeps_its_links() {
    let mut pair = Pair::start("");
    pair.add("REPLICATE 1");
    pair.finishes("q", |pair| _ = pair.run("CLUSTER LEAVING yes"));
}

#[test]
fn repair_keeps_its_links() {
    let mut pair = Pair::apart("");
    pair.add("");
    pair.relay.slowness.store(1, Ordering::Relaxed);
    pair.join();
    pair.finishes("q", |_| {});
}

#[test]
fn a_move_finishes_beside_producers_that_fill_the_link() {
    let mut pair = Pair::start("--maxmemory 96mb");
    pair.add("");
    let (mut producer, is_done) = (pair.nodes[0].connect(), AtomicBool::new(false));
    let adds = request(&["ADDJOB", "busy", &"x".repeat(TOTAL_BYTES / JOBS), "0"]).repeat(8);
    thread::scope(|scope| {
        scope.spawn(|| {
            // The count only bounds a failing test.
            for _ in (0..200).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                producer.send_raw(&adds);
                let ids = Vec::from_iter((0..8).map(|_| text(&producer.reply())));
                producer.run(&format!("ACKJOB {}", ids.join(" ")));
            }
        });
        pair.finishes("to", |pair| _ = pair.run("MOVE q to"));
        is_done.store(true, Ordering::Relaxed);
    });
}

#[test]
fn a_move_does_not_wait_for_a_frozen_node() {
    let mut pair = Pair::start("--cluster-node-timeout 600000");
    pair.add("");
    let _frozen = freeze(&pair.nodes[1]);
    pair.client.run("MOVE q to");
    wait_until("the jobs are moved", || pair.client.run("QLEN to") == Value::Int(JOBS as i64));
}
