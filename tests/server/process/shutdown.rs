//! Signals, shutdowns and restarts: what ends, what stays, and who the node is afterwards.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use disque::resp::Value;

use crate::clusters::{join, start_cluster};
use crate::http::endpoints::Http;
use crate::support::{Connection, Scratch, Server, free_port};
use crate::tools::{
    Errno, PROGRAM, answers, freeze, info, info_number, launch, launch_piped, let_pass, signal, strerror,
    text, wait_blocked, wait_until, words,
};

#[test]
fn a_shutdown_exits_0_and_removes_the_pidfile_and_socket() {
    for end in ["TERM", "INT", "SHUTDOWN", "shutdown"] {
        let dir = Scratch::new();
        let mut server = launch(dir.path(), |port| {
            words(&format!("--port {port} --bind 127.0.0.1 --pidfile my.pid --unixsocket my.sock"))
        });
        let pid = fs::read_to_string(dir.path().join("my.pid")).expect("it is written");
        assert_eq!(pid, format!("{}\n", server.child.id()));
        let mut client = server.connect();
        let mut waiting = server.connect();
        waiting.send(&["GETJOB", "FROM", "q"]);
        client.run("PING");
        match end {
            "TERM" | "INT" => signal(&server, end),
            command => client.send(&[command]),
        }
        assert_eq!(server.wait(), Some(0), "{end}");
        assert_eq!(client.rest(), b"", "{end}: no reply, but an end");
        assert_eq!(waiting.rest(), b"");
        let mut left: Vec<_> =
            fs::read_dir(dir.path()).expect("it is there").flatten().map(|entry| entry.file_name()).collect();
        left.sort();
        assert_eq!(left, ["disque.aof.1.log", "disque.aof.live", "disque.aof.lock", "nodes.conf"], "{end}");
    }
}

#[test]
fn commands_after_shutdown_get_no_reply() {
    let mut server = Server::start(&[]);
    let mut client = server.connect();
    client.send_raw(b"PING\r\nSHUTDOWN\r\nADDJOB q x 0\r\nPING\r\n");
    assert_eq!(client.rest(), b"+PONG\r\n");
    assert_eq!(server.wait(), Some(0));
}

#[test]
fn a_hang_up_signal_opens_the_log_again() {
    let dir = Scratch::new();
    let server =
        launch(dir.path(), |port| words(&format!("--port {port} --bind 127.0.0.1 --logfile my.log")));
    let (log, moved) = (dir.path().join("my.log"), dir.path().join("my.log.1"));
    assert!(fs::read_to_string(&log).expect("it is text").contains("ready to accept connections"));
    fs::rename(&log, &moved).expect("it is there");
    let mut client = server.connect();
    client.run("CONFIG SET timeout 100");
    assert!(!log.exists());
    signal(&server, "HUP");
    wait_until("there is a new log", || log.exists());
    client.run("CONFIG SET timeout 200");
    let holds = |path: &Path, n: usize| {
        fs::read_to_string(path).is_ok_and(|text| text.matches("configuration changed").count() == n)
    };
    wait_until("the new log is written", || holds(&log, 1));
    assert!(holds(&moved, 1), "and the old one no longer");
}

#[test]
fn a_closed_log_pipe_does_not_stop_the_server() {
    let dir = Scratch::new();
    let (mut child, port) = launch_piped(dir.path(), "--loglevel debug");
    drop((child.stdout.take(), child.stderr.take()));
    for _ in 0..3 {
        let mut client = Connection::open(port);
        assert_eq!(client.run("CONFIG SET timeout 0"), Value::ok());
    }
    Connection::open(port).send(&["SHUTDOWN"]);
    assert_eq!(child.wait().expect("the child is ours").code(), Some(0));
}

fn start_again(dir: &Path) -> Server {
    launch(dir, |port| words(&format!("--port {port} --bind 127.0.0.1")))
}

#[test]
fn the_node_id_survives_shutdowns_and_kills() {
    let dir = Scratch::new();
    let mut server = start_again(dir.path());
    let node = server.connect().run("CLUSTER MYID");
    server.connect().send(&["SHUTDOWN"]);
    server.wait();
    for _ in 0..3 {
        let server = start_again(dir.path());
        assert_eq!(server.connect().run("CLUSTER MYID"), node);
        assert_eq!(server.connect().run("CLUSTER LEAVING yes"), Value::ok());
        drop(server); // Which kills it.
    }
    let server = start_again(dir.path());
    assert_eq!(server.connect().run("CLUSTER LEAVING"), Value::status("yes"), "confirmed is kept");
}

#[test]
fn the_node_table_is_whole_whenever_the_process_is_killed() {
    const KILLS: u32 = 16;
    let dir = Scratch::new();
    let mut server = start_again(dir.path());
    for round in 0..KILLS {
        let mut client = server.connect();
        assert_eq!(client.run("CLUSTER RESET HARD"), Value::ok());
        let confirmed = text(&client.run("CLUSTER MYID"));
        // Killed while it saves another identity, a little later each time.
        client.send(&["CLUSTER", "RESET", "HARD"]);
        let_pass(Duration::from_micros(100) * round);
        server.child.kill().expect("it lives");
        server.child.wait().expect("the child is ours");
        let later_was_confirmed = !client.rest().is_empty();
        let table = fs::read_to_string(dir.path().join("nodes.conf")).expect("it is text");
        assert!(table.contains(" myself ") && table.ends_with('\n'), "{table:?}");
        server = start_again(dir.path());
        let now = text(&server.connect().run("CLUSTER MYID"));
        assert!(table.starts_with(&now), "{table:?}");
        assert!(now != confirmed || !later_was_confirmed, "what was confirmed is lost");
    }
}

#[test]
fn a_failed_save_of_the_node_table_is_reported_and_retried() {
    let server = Server::start(&[]);
    let mut client = server.connect();
    fs::remove_dir_all(server.dir.path()).expect("the directory is ours");
    for command in ["CLUSTER SAVECONFIG", "CLUSTER LEAVING yes", "CLUSTER RESET HARD"] {
        let error = format!("ERR error saving the cluster node config: {}", strerror(Errno::ENOENT));
        assert_eq!(client.run(command), Value::error(error.as_str()), "{command}");
    }
    // Found by the simulated cluster: once the disk had room again the old table stood there until the next change.
    fs::create_dir(server.dir.path()).expect("it can be made");
    let node = text(&client.run("CLUSTER MYID"));
    wait_until("the node table is saved", || {
        let table = fs::read_to_string(server.dir.path().join("nodes.conf"));
        table.is_ok_and(|table| table.starts_with(&node))
    });
}

#[test]
fn debug_restarts_keep_the_process_and_the_node() {
    let dir = Scratch::new();
    fs::create_dir(dir.path().join("data")).expect("it can be made");
    fs::write(dir.path().join("my.conf"), "dir data\nbind 127.0.0.1\nappendonly no\n")
        .expect("it is writable");
    // The path of the file is relative to the directory of the start, which `dir` is not.
    let server = launch(dir.path(), |port| {
        words(&format!("my.conf --port {port} --unixsocket my.sock --pidfile my.pid"))
    });
    let pid = server.child.id();
    let node = server.connect().run("CLUSTER MYID");
    for restart in
        ["DEBUG RESTART", "DEBUG RESTART 10", "DEBUG CRASH-AND-RECOVER", "DEBUG CRASH-AND-RECOVER 10"]
    {
        let mut client = server.connect();
        client.run("ADDJOB q x 0");
        let run = info(&mut client, "run_id");
        client.run("CONFIG SET maxclients 123");
        let requests = [restart.as_bytes(), b"\r\nPING\r\n"].concat();
        client.stream.write_all(&requests).expect("the server reads");
        assert_eq!(client.rest(), b"", "{restart}");
        wait_until("it is back", || answers(pid, server.port));
        let mut client = server.connect();
        assert_ne!(info(&mut client, "run_id"), run);
        assert_eq!(client.run("CLUSTER MYID"), node);
        assert_eq!(client.run("QLEN q"), Value::Int(0), "jobs are in memory only");
        assert!(dir.path().join("data/my.sock").exists() && dir.path().join("data/my.pid").exists());
    }
    let mut client = server.connect();
    let maxclients = client.run("CONFIG GET maxclients");
    assert_eq!(
        maxclients,
        Value::Array(vec!["maxclients".into(), "123".into()]),
        "RESTART rewrites the file"
    );
}

#[test]
fn a_crash_leaves_a_report_in_the_log() {
    let dir = Scratch::new();
    let mut server =
        launch(dir.path(), |port| words(&format!("--port {port} --bind 127.0.0.1 --logfile my.log")));
    let mut client = server.connect();
    client.send(&["DEBUG", "ASSERT"]);
    assert_eq!(client.rest(), b"");
    assert_eq!(server.wait(), None, "by a signal");
    let log = fs::read_to_string(dir.path().join("my.log")).expect("it is text");
    assert!(
        log.contains("=== DISQUE BUG REPORT: ") && log.contains("DEBUG ASSERT asked for a crash"),
        "{log}"
    );
}

/// Starts two nodes that are a cluster.
fn pair(dirs: &[Scratch; 2]) -> [Server; 2] {
    let start = |dir: &Scratch| {
        launch(dir.path(), |port| words(&format!("--port {port} --bind 127.0.0.1 --logfile my.log")))
    };
    let nodes = dirs.each_ref().map(start);
    join(&nodes);
    nodes
}

#[test]
fn a_stopping_node_answers_the_add_that_it_replicates_and_takes_no_new_one() {
    for end in ["TERM", "SHUTDOWN", "SHUTDOWN REWRITE-AOF"] {
        let dirs = [Scratch::new(), Scratch::new()];
        let [mut node, peer] = pair(&dirs);
        let (mut producer, mut operator, mut late) = (node.connect(), node.connect(), node.connect());
        late.run("PING");
        let frozen = freeze(&peer);
        producer.send(&words("ADDJOBS q 0 REPLICATE 2 BODIES a b c"));
        wait_blocked(&mut operator, 1);
        match end {
            "TERM" => signal(&node, end),
            command => operator.send(&words(command)),
        }
        let log = || fs::read_to_string(dirs[0].path().join("my.log")).expect("it is text");
        wait_until("it is stopping", || log().contains("Answering the open adds"));
        late.send(&words("ADDJOB q late 0 REPLICATE 1"));
        drop(frozen);
        assert!(matches!(producer.reply(), Value::Array(ids) if ids.len() == 3), "{end}");
        assert_eq!(late.rest(), b"", "{end}");
        drop(late);
        assert_eq!(node.wait(), Some(0));
    }
}

/// Has a producer send adds without reading their replies, until `dismiss` has made its node close the connection. Returns how
/// many were confirmed.
pub fn confirmed_to_late_reader(node: &Server, dismiss: impl FnOnce()) -> u64 {
    let (mut producer, mut operator) = (node.connect(), node.connect());
    let mut sender = producer.stream.try_clone().unwrap();
    let adds = b"ADDJOB q x 0 REPLICATE 1\r\n".repeat(200);
    std::thread::scope(|scope| {
        // The count only bounds a failing test.
        scope.spawn(|| (0..2500).all(|_| sender.write_all(&adds).is_ok()));
        // The replies to these jobs exceed the producer's receive buffer.
        wait_until("many jobs are stored", || info_number(&mut operator, "registered_jobs") > 20_000);
        dismiss();
        // The node has answered its last command when it closes the idle connection.
        operator.rest();
        let mut replies = Vec::new();
        _ = producer.stream.read_to_end(&mut replies);
        _ = producer.stream.shutdown(std::net::Shutdown::Both);
        replies.iter().filter(|byte| **byte == b'\n').count() as u64
    })
}

#[test]
fn a_stopping_node_confirms_every_stored_job_to_a_producer_that_reads_late() {
    for (end, has_open_add) in [("TERM", false), ("SHUTDOWN", false), ("TERM", true)] {
        let dir = Scratch::new();
        let start =
            || launch(dir.path(), |port| words(&format!("--port {port} --bind 127.0.0.1 --appendonly yes")));
        let (mut node, peer) = (start(), Server::start(&[]));
        join([&node, &peer]);
        let mut other = node.connect();
        let frozen = has_open_add.then(|| freeze(&peer));
        other.send(&words("ADDJOB other x 0 REPLICATE 2"));
        let confirmed = confirmed_to_late_reader(&node, || match end {
            "TERM" => signal(&node, end),
            command => node.connect().send(&[command]),
        });
        drop(frozen);
        assert_eq!(node.wait(), Some(0));
        let node = start();
        let mut operator = node.connect();
        wait_until("it has loaded its jobs", || info_number(&mut operator, "loading") == 0);
        assert_eq!(operator.run("QLEN q"), Value::Int(confirmed as i64), "{end}, {has_open_add}");
    }
}

#[test]
fn a_client_that_never_reads_does_not_keep_the_server_from_stopping() {
    let mut node = Server::start(&[]);
    let mut stuck = node.connect();
    stuck.run(&format!("ADDJOB q {} 0", "x".repeat(1 << 20)));
    stuck.send_raw(&b"QPEEK q 1\r\n".repeat(16));
    stuck.stream.peek(&mut [0]).unwrap();
    signal(&node, "TERM");
    assert_eq!(node.wait(), Some(0));
}

/// Sends an HTTP request, and returns what arrives until the connection ends.
fn exchange(mut stream: TcpStream, head: &str) -> String {
    let request = format!("{head} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    let mut answer = String::new();
    _ = stream.write_all(request.as_bytes()).and_then(|()| stream.read_to_string(&mut answer));
    answer
}

#[test]
fn a_stopping_node_sends_workers_and_load_balancers_away_before_it_answers_its_add() {
    let (dir, http_port) = (Scratch::new(), free_port());
    let node =
        launch(dir.path(), |port| words(&format!("--port {port} --bind 127.0.0.1 --http-port {http_port}")));
    let peer = Server::start(&[]);
    join([&node, &peer]);
    let balancer = TcpStream::connect(("127.0.0.1", http_port)).expect("it listens");
    let [mut producer, mut waiting, mut idle] = [(); 3].map(|()| node.connect());
    waiting.send(&words("GETJOB FROM other"));
    wait_blocked(&mut idle, 1);
    let frozen = freeze(&peer);
    producer.send(&words("ADDJOB q x 0 REPLICATE 2"));
    wait_blocked(&mut idle, 2);
    signal(&node, "TERM");
    assert_eq!([waiting.rest(), idle.rest()], [b""; 2]);
    assert!(TcpStream::connect(("127.0.0.1", node.port)).is_err(), "it refuses new connections");
    let answer = exchange(balancer, "GET /health/ready?exclude=memory");
    assert!(answer.starts_with("HTTP/1.1 503") && answer.contains("stopping\n"), "{answer}");
    drop(frozen);
    assert!(text(&producer.reply()).starts_with("D-"));
}

#[test]
fn a_shutdown_over_http_gets_a_response() {
    let mut http = Http::start(&["--http-commands", "yes"]);
    let stream = TcpStream::connect(("127.0.0.1", http.port)).expect("it listens");
    let answer = exchange(stream, "GET /shutdown");
    assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
    assert_eq!(http.server.wait(), Some(0));
}

#[test]
fn an_add_that_waits_for_a_frozen_node_is_refused_and_withdrawn_when_its_node_stops() {
    let [mut node, healthy, peer] = start_cluster(&[]);
    let _frozen = freeze(&peer);
    let adds = ["ADDJOB q x 0 REPLICATE 3", "ADDJOBS q 0 REPLICATE 3 BODIES a b"];
    let producers = adds.map(|add| {
        let mut producer = node.connect();
        producer.send(&words(add));
        producer
    });
    let mut operator = healthy.connect();
    wait_until("the healthy node has the replicas", || info_number(&mut operator, "registered_jobs") == 3);
    signal(&node, "TERM");
    assert_eq!(node.wait(), Some(0));
    for mut producer in producers {
        assert!(text(&producer.reply()).starts_with("NOREPL"));
    }
    wait_until("they are withdrawn", || info_number(&mut operator, "registered_jobs") == 0);
}

#[test]
fn the_connection_of_shutdown_closes_after_the_ports_and_locks_are_free() {
    for command in ["SHUTDOWN", "SHUTDOWN NOSAVE", "SHUTDOWN REWRITE-AOF"].repeat(3) {
        let (dir, http_port) = (Scratch::new(), free_port());
        let server = launch(dir.path(), |port| {
            words(&format!("--port {port} --bind 127.0.0.1 --appendonly yes --http-port {http_port}"))
        });
        let mut client = server.connect();
        client.run("ADDJOB q x 0");
        client.send(&words(command));
        assert_eq!(client.rest(), b"");
        for port in [server.port, server.port + 10_000, http_port] {
            assert!(TcpStream::connect(("127.0.0.1", port)).is_err(), "{command}: a port is open");
        }
        for entry in fs::read_dir(dir.path()).expect("it is there").flatten() {
            let file = fs::File::open(entry.path()).expect("it is there");
            assert!(file.try_lock().is_ok(), "{command}: {:?} is locked", entry.file_name());
        }
    }
}

#[test]
fn no_program_panics_when_nobody_reads_its_help() {
    let programs = ["disque-server", "disque", "disque-check-aof", "disque-benchmark"];
    for (program, option) in programs.into_iter().flat_map(|name| [(name, "--help"), (name, "--version")]) {
        let (reader, writer) = std::io::pipe().expect("descriptors are left");
        drop(reader);
        let mut command = Command::new(Path::new(PROGRAM).with_file_name(program));
        let ended = command.arg(option).stdout(writer).output().expect("it starts");
        assert_eq!(String::from_utf8_lossy(&ended.stderr), "", "{program} {option}");
    }
}
