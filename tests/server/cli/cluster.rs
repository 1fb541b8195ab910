//! `disque --cluster` on real servers: what it does to them, what it says, how it exits.

use std::io::{BufRead as _, BufReader};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::{Command, Output, Stdio};

use crate::budget::is_full;
use crate::clusters::{meet, wait_until_joined};
use crate::support::{PATIENCE, Server};
use crate::tools::{pid_of, wait_until};
use disque::resp::Value;
use nix::sys::signal::{Signal, kill};

fn disque(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_disque"));
    command.args(args).stdin(Stdio::null()).env_remove("DISQUE_PASSWORD");
    command
}

/// Runs `disque --cluster` and returns its exit code and what it printed, both streams in a row.
pub fn cluster(args: &[&str]) -> (Option<i32>, String) {
    let Output { status, stdout, stderr } =
        disque(&[&["--cluster"], args].concat()).output().expect("the client runs");
    (status.code(), String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned())
}

pub fn start<const N: usize>() -> [Server; N] {
    std::array::from_fn(|_| Server::start(&[]))
}

pub fn address(server: &Server) -> String {
    format!("127.0.0.1:{}", server.port)
}

fn text(server: &Server, command: &str) -> String {
    match server.connect().run(command) {
        Value::Bulk(text) => String::from_utf8_lossy(&text).into_owned(),
        other => panic!("{command}: {other:?}"),
    }
}

pub fn members(server: &Server) -> usize {
    text(server, "CLUSTER NODES").lines().count()
}

pub fn created(servers: &[Server]) {
    let addresses: Vec<_> = servers.iter().map(address).collect();
    let words: Vec<_> = ["create"].into_iter().chain(addresses.iter().map(String::as_str)).collect();
    let (code, output) = cluster(&words);
    assert_eq!(code, Some(0), "{output}");
    assert!(output.ends_with(&format!("A cluster of {} nodes.\n", servers.len())), "{output}");
}

#[test]
fn create_is_idempotent_and_passes_check() {
    let servers: [Server; 3] = start();
    created(&servers);
    assert_eq!(servers.iter().map(members).collect::<Vec<_>>(), [3, 3, 3]);
    created(&servers);
    let (code, output) = cluster(&["check", &address(&servers[1])]);
    let expected = "All is well: 3 nodes that know each other, all links up, clocks together.\n";
    assert_eq!((code, output.as_str()), (Some(0), expected));
}

#[test]
fn check_notes_a_node_that_takes_no_replicas() {
    let servers: [Server; 3] = start();
    created(&servers);
    servers[2].connect().run("CONFIG SET maxmemory 1mb");
    servers[2].connect().run(&format!("ADDJOB q {} 0 REPLICATE 1", "x".repeat(850_000)));
    let (code, output) = cluster(&["check", &address(&servers[0])]);
    let notes: Vec<_> = output.lines().filter(|line| line.contains("takes no replicas")).collect();
    assert!(code == Some(0) && notes.len() == 1 && notes[0].contains(&address(&servers[2])), "{output}");
    let (_, json) = cluster(&["check", "--json", &address(&servers[0])]);
    let note = notes[0].trim_start_matches("Note: ");
    assert!(json.contains(&format!(r#""notes":["{note}""#)), "{json}");
}

#[test]
fn check_and_wait_count_the_jobs_that_lack_replicas_until_they_are_repaired() {
    let servers: [Server; 2] = start();
    created(&servers);
    let mut producer = servers[0].connect();
    servers[1].connect().run("CONFIG SET maxmemory 1mb");
    let filler = servers[1].connect().run(&format!("ADDJOB filler {} 0 REPLICATE 1", "x".repeat(850_000)));
    (0..5).for_each(|_| _ = producer.run("ADDJOB q x 0 REPLICATE 2 ASYNC"));
    let first = address(&servers[0]);
    wait_until("the jobs are counted", || {
        text(&servers[0], "INFO health").contains("under_replicated_jobs:5")
    });
    let (code, output) = cluster(&["check", &first]);
    assert!(
        code == Some(1) && output.contains("has 5 jobs with too few replicas [under-replicated]"),
        "{output}"
    );
    let (code, output) = cluster(&["wait", "--wait", "0.2", &first]);
    assert!(code == Some(1) && output.contains("5 jobs have too few replicas"), "{output}");

    servers[1].connect().run(&format!("ACKJOB {}", crate::tools::text(&filler)));
    let (code, output) = cluster(&["wait", "--wait", "60", &first]);
    assert!(
        code == Some(0) && output.ends_with("2 nodes are up, and every job has its replicas.\n"),
        "{output}"
    );
    assert!(output.contains("the other refuses new jobs"), "{output}");
    assert!(text(&servers[1], "INFO jobs").contains("jobs_active:5"));
    assert_eq!(cluster(&["check", &first]).0, Some(0));
}

#[test]
fn check_and_wait_name_the_jobs_that_exist_on_one_node_only() {
    let servers: [Server; 3] = start();
    let (mut producer, first) = (servers[0].connect(), address(&servers[0]));
    for options in ["", "REPLICATE 1", "REPLICATE 1 DELAY 100", "RETRY 0"] {
        producer.run(format!("ADDJOB q x 0 {options}").trim_end());
    }
    created(&servers);
    for action in [&["wait", "--wait", "60", &first][..], &["check", &first]] {
        let (code, output) = cluster(action);
        assert!(code == Some(0) && output.contains("2 retryable jobs exist only at"), "{output}");
        assert!(
            output.contains(&format!("disque --cluster drain {first}")) && !output.contains("taken away"),
            "{output}"
        );
    }
    producer.run("QPURGE q");
    let (code, output) = cluster(&["wait", "--wait", "60", &first]);
    assert!(code == Some(0) && output.ends_with("One node can be taken away.\n"), "{output}");
}

#[test]
fn check_of_a_lone_node_says_that_it_is_alone() {
    let server = Server::start(&[]);
    let (code, output) = cluster(&["check", &address(&server)]);
    assert_eq!((code, output.as_str()), (Some(0), "All is well: the node is alone.\n"));
}

#[test]
fn check_names_a_schedule_whose_jobs_pile_up() {
    let server = Server::start(&[]);
    let mut client = server.connect();
    client.run(&format!("ADDJOBS q 0 ATTR schedule disque-task:q BODIES{}", " x".repeat(1000)));
    client.run("CRON SET disque-task:q EVERY 1s QUEUE q BODY x");
    client.run("CRON SET healthy EVERY 1s QUEUE other BODY x");
    let check = || cluster(&["check", &address(&server)]);
    wait_until("a tick is refused", || check().1.starts_with("Note"));
    let (code, output) = check();
    let lines = Vec::from_iter(output.lines());
    assert_eq!((code, lines.len()), (Some(0), 2), "{output}");
    let cause = "Note: the schedule disque-task:q adds no jobs: 1,000 scheduled jobs wait for a worker.";
    assert!(lines[0].starts_with(cause), "{output}");
    assert!(lines[0].ends_with("CRON DEL disque-task:q"), "{output}");
}

#[test]
fn create_refuses_the_same_node_twice_and_nodes_of_other_clusters() {
    let servers: [Server; 3] = start();
    let [one, two, three] = [0, 1, 2].map(|n| address(&servers[n]));
    let (code, output) = cluster(&["create", &one, &one]);
    assert_eq!((code, output), (Some(1), format!("{one} and {one} are the same node\n")));
    created(&servers[..2]);
    let (code, output) = cluster(&["create", &one, &three]);
    assert_eq!(code, Some(1));
    assert!(output.contains("belongs to a cluster already") && output.contains(&two), "{output}");
    assert_eq!(members(&servers[2]), 1);
}

#[test]
fn add_takes_a_lone_node_into_the_cluster_of_another() {
    let servers: [Server; 3] = start();
    created(&servers[..2]);
    let (code, output) = cluster(&["add", &address(&servers[2]), &address(&servers[0])]);
    assert_eq!(code, Some(0), "{output}");
    assert!(output.ends_with("belongs to a cluster of 3 nodes now.\n"), "{output}");
    assert_eq!(servers.iter().map(members).collect::<Vec<_>>(), [3, 3, 3]);
    let (code, output) = cluster(&["add", &address(&servers[2]), &address(&servers[0])]);
    assert_eq!(code, Some(1));
    assert!(output.ends_with("belongs to that cluster already\n"), "{output}");
}

/// Adds a job and returns its ID.
fn add(server: &Server, command: &str) -> String {
    match server.connect().run(command) {
        Value::Status(id) => id,
        other => panic!("{command}: {other:?}"),
    }
}

/// There is no worker anywhere, one job is delayed, and one is with a worker that is silent.
#[test]
fn drain_gives_all_jobs_to_the_others_and_each_is_delivered_there() {
    let servers: [Server; 3] = start();
    created(&servers);
    let mut jobs: Vec<String> =
        (0..300).map(|n| add(&servers[0], &format!("ADDJOB q {n} 5000 RETRY 2"))).collect();
    jobs.push(add(&servers[0], "ADDJOB q later 5000 DELAY 3 RETRY 2"));
    jobs.push(add(&servers[0], "ADDJOB other silent 5000 REPLICATE 1 RETRY 2"));
    assert!(matches!(servers[0].connect().run("GETJOB FROM other"), Value::Array(_)));
    let (code, output) = cluster(&["drain", &address(&servers[0])]);
    let id = text(&servers[0], "CLUSTER MYID");
    // The advice must work when the node is gone, so it names another one.
    let removals = servers[1..].iter().map(|other| {
        let advice = "It can be stopped now.\nSo that the others forget it: disque -h 127.0.0.1 -p";
        format!("{advice} {} --cluster remove {id}\n", other.port)
    });
    assert!(code == Some(0) && removals.into_iter().any(|end| output.ends_with(&end)), "{output}");
    servers[0].connect().send(&["SHUTDOWN"]);
    let mut workers = [servers[1].connect(), servers[2].connect()];
    while !jobs.is_empty() {
        for worker in &mut workers {
            let Value::Array(rows) = worker.run("GETJOB TIMEOUT 100 COUNT 50 FROM q other") else { continue };
            for row in &rows {
                let Value::Array(fields) = row else { panic!("{row:?}") };
                let Value::Bulk(id) = &fields[1] else { panic!("{row:?}") };
                let id = String::from_utf8_lossy(id).into_owned();
                worker.run(&format!("ACKJOB {id}"));
                jobs.retain(|job| *job != id);
            }
        }
    }
}

#[test]
fn an_interrupted_drain_says_what_it_waits_for_and_how_to_take_it_back() {
    let servers: [Server; 2] = start();
    created(&servers);
    add(&servers[0], "ADDJOB q b 0 REPLICATE 1");
    assert_eq!(servers[1].connect().run("CONFIG SET maxmemory 1"), Value::ok());
    let mut child = disque(&["--cluster", "drain", &address(&servers[0])])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the client runs");
    let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
    let mut next = || lines.next().expect("a line").expect("text");
    let waits = format!("{} is leaving and holds 1 job", address(&servers[0]));
    assert_eq!(next(), waits);
    assert_eq!(
        next(),
        format!("{waits}. The others do not take them: look for short memory there (disque --cluster info)")
    );
    kill(pid_of(&child), Signal::SIGINT).expect("the client runs");
    let output = child.wait_with_output().expect("the client ends");
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(130), "{said}");
    let back = format!("To take it back: disque -h 127.0.0.1 -p {} CLUSTER LEAVING no\n", servers[0].port);
    assert!(said.contains(" is still leaving: ") && said.ends_with(&back), "{said}");
    assert_eq!(servers[0].connect().run("CLUSTER LEAVING"), Value::status("yes"));
}

/// Passes on what comes to an address, as mapped ports of containers do.
fn forward(from: &str, to: String) -> u16 {
    let listener = TcpListener::bind(from).expect("an address of this machine");
    let port = listener.local_addr().expect("it listens").port();
    std::thread::spawn(move || {
        for mut near in listener.incoming().flatten() {
            let Ok(mut far) = TcpStream::connect(&to) else { continue };
            let (mut back, mut forth) =
                (far.try_clone().expect("a socket"), near.try_clone().expect("a socket"));
            std::thread::spawn(move || {
                let _ = std::io::copy(&mut near, &mut far);
                let _ = far.shutdown(Shutdown::Write);
            });
            std::thread::spawn(move || {
                let _ = std::io::copy(&mut back, &mut forth);
                let _ = forth.shutdown(Shutdown::Write);
            });
        }
    });
    port
}

/// The servers listen where only the mapping finds them, as in containers.
#[test]
fn create_and_add_meet_nodes_where_they_announce_themselves() {
    let nodes: [(Server, u16); 3] = std::array::from_fn(|n| {
        let inside = format!("127.0.1.{}", n + 1);
        let server = Server::start(&["--bind", "127.0.0.1", &inside]);
        let port = forward("127.0.0.1:0", format!("{inside}:{}", server.port));
        let bus_port = forward("127.0.0.1:0", format!("{inside}:{}", server.port + 10_000));
        let mut connection = server.connect();
        for (name, value) in
            [("ip", "127.0.0.1".to_owned()), ("port", port.to_string()), ("bus-port", bus_port.to_string())]
        {
            assert_eq!(connection.run(&format!("CONFIG SET cluster-announce-{name} {value}")), Value::ok());
        }
        (server, port)
    });
    let [one, two, three] = nodes.each_ref().map(|(_, port)| format!("127.0.0.1:{port}"));
    let (code, output) = cluster(&["create", &one, &two]);
    assert_eq!(code, Some(0), "{output}");
    let (code, output) = cluster(&["add", &three, &one]);
    assert_eq!(code, Some(0), "{output}");
    let (code, output) = cluster(&["check", &one]);
    assert_eq!(code, Some(0), "{output}");
}

#[test]
fn drain_of_a_lone_node_is_refused_and_changes_nothing() {
    let server = Server::start(&[]);
    let (code, output) = cluster(&["drain", &address(&server)]);
    assert_eq!(code, Some(1));
    assert!(output.contains("its jobs have nowhere to go"), "{output}");
    assert_eq!(server.connect().run("CLUSTER LEAVING"), Value::status("no"));
}

#[test]
fn remove_makes_all_others_forget_a_node_that_runs() {
    let servers: [Server; 3] = start();
    created(&servers);
    let (code, output) = cluster(&["remove", &address(&servers[2])]);
    assert_eq!(code, Some(0), "{output}");
    assert!(output.ends_with("is forgotten by 2 nodes. Stop it now.\n"), "{output}");
    assert_eq!((members(&servers[0]), members(&servers[1])), (2, 2));
}

#[test]
fn remove_leaves_no_job_at_a_node_that_runs_a_move() {
    let servers: [Server; 3] = start();
    created(&servers);
    let add = format!("ADDJOBS q 5000 REPLICATE 1 BODIES{}", " x".repeat(1000));
    assert!(matches!(servers[1].connect().run(&add), Value::Array(_)));
    assert_eq!(servers[0].connect().run("MOVE q r RATE 20"), Value::ok());
    let (code, output) = cluster(&["remove", &address(&servers[0])]);
    assert!(code == Some(0) && output.ends_with("Stop it now.\n"), "{output}");
    let Value::Array(rows) = servers[0].connect().run("MOVE q STATE") else { panic!("no rows") };
    assert_eq!(rows[0], Value::Array(vec![Value::bulk("state"), Value::bulk("partial")]));
    let len = |server: &Server, queue| match server.connect().run(&format!("QLEN {queue}")) {
        Value::Int(len) => len,
        other => panic!("{other:?}"),
    };
    assert_eq!(servers[1..].iter().map(|server| len(server, "q") + len(server, "r")).sum::<i64>(), 1000);
}

#[test]
fn a_node_that_died_is_found_by_check_shown_by_info_and_removed_by_its_id() {
    let mut servers: [Server; 3] = start();
    created(&servers);
    let (dead, id) = (address(&servers[2]), text(&servers[2], "CLUSTER MYID"));
    servers[2].child.kill().expect("it runs");
    servers[2].wait();
    let port = servers[0].port.to_string();
    let (code, output) = cluster(&["check", &address(&servers[0])]);
    assert_eq!(code, Some(1));
    let remedy = format!("Wrong: {dead} ({}) cannot be reached", &id[..8]);
    assert!(output.contains(&remedy) && output.contains(&format!("--cluster remove {id}")), "{output}");
    let (code, output) = cluster(&["info", &address(&servers[1])]);
    assert_eq!((code, output.lines().count()), (Some(1), 4), "{output}");
    let row = output.lines().find(|line| line.starts_with(&dead)).expect("the dead node is shown");
    assert_eq!(row.split_whitespace().skip(1).take(2).collect::<Vec<_>>(), [&id[..8], "unreachable"]);
    let (code, output) = cluster(&["remove", &dead]);
    assert_eq!(code, Some(3));
    assert!(output.ends_with("which --cluster check of another node tells\n"), "{output}");
    let removal = disque(&["-p", &port, "--cluster", "remove", &id]).output().expect("the client runs");
    assert_eq!(removal.status.code(), Some(0), "{}", String::from_utf8_lossy(&removal.stderr));
    assert_eq!((members(&servers[0]), members(&servers[1])), (2, 2));
}

#[test]
fn info_shows_each_node_in_a_row() {
    let servers: [Server; 2] = start();
    created(&servers);
    assert!(matches!(
        servers[0].connect().run("ADDJOB q b 0 REPLICATE 1"),
        Value::Status(_) | Value::Bulk(_)
    ));
    let (code, output) = cluster(&["info", &address(&servers[1])]);
    assert_eq!(code, Some(0), "{output}");
    let mut lines = output.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let header = lines.next().expect("a header");
    let row = lines.find(|cells| cells[0] == address(&servers[0])).expect("each node has a row");
    let cell = |name: &str| row[header.iter().position(|title| *title == name).expect("a column")];
    assert_eq!((cell("flags"), cell("jobs"), cell("queues"), cell("links")), ("-", "1", "1", "1/1"));
    assert_eq!(cell("version"), env!("CARGO_PKG_VERSION"));
}

#[test]
fn the_password_is_required_and_used_for_all_nodes() {
    let servers: [Server; 2] = std::array::from_fn(|_| {
        Server::start(&["--requirepass", "secret", "--cluster-secret", "0123456789abcdef"])
    });
    let [one, two] = [0, 1].map(|n| address(&servers[n]));
    let (code, output) = cluster(&["create", &one, &two]);
    assert_eq!(code, Some(1));
    assert!(output.contains("NOAUTH"), "{output}");
    let mut command = disque(&["--cluster", "create", &one, &two]);
    let output = command.env("DISQUE_PASSWORD", "secret").output().expect("the client runs");
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn an_address_as_both_option_and_argument_is_refused() {
    let output = disque(&["-p", "1", "--cluster", "info", "a:1"]).output().expect("the client runs");
    assert_eq!(output.status.code(), Some(2));
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(
        said,
        "usage: disque ... name nodes either as words after the action or by -h, -p, -s or -u\n"
    );
}

#[test]
fn wrong_arguments_exit_2_with_usage() {
    for (words, expected) in [
        (&["create", "a:1"][..], "usage: disque --cluster create ADDRESS ADDRESS...\n"),
        (&["add", "a:1"], "usage: disque --cluster add NEW EXISTING\n"),
        (&["check", "a:0"], "ADDRESS: the port must be a number from 1 to 65535\n"),
        (&["check", "a:1", "b:1"], "usage: disque --cluster check [ADDRESS]\n"),
        (&["check", "--csv"], "For more information, try '--help'.\n"),
    ] {
        let (code, output) = cluster(words);
        assert_eq!(code, Some(2), "{words:?}: {output}");
        assert!(output.ends_with(expected), "{words:?}: {output}");
    }
}

/// Two clusters that met by mistake, with producers at work.
#[test]
fn split_takes_two_clusters_apart_that_met_and_loses_no_job() {
    let each = if is_full() { 10 } else { 3 };
    let servers: Vec<Server> = (0..2 * each).map(|_| Server::start(&[])).collect();
    let (first, second) = servers.split_at(each);
    created(first);
    created(second);
    meet(&mut first[0].connect(), second[0].port);
    wait_until_joined(&servers);
    let (confirmed, confirmations) = std::sync::mpsc::channel();
    let producers_go_on = std::sync::atomic::AtomicBool::new(true);
    let added = std::thread::scope(|scope| {
        let produce = |server| {
            let (go_on, confirmed) = (&producers_go_on, &confirmed);
            scope.spawn(move || {
                let (mut connection, mut added) = (Server::connect(server), 0);
                while go_on.load(std::sync::atomic::Ordering::Relaxed) {
                    // While the sides part, a job may find too few nodes for its copies.
                    if matches!(connection.run("ADDJOB queue body 1000 REPLICATE 2"), Value::Status(_)) {
                        added += 1;
                        let _ = confirmed.send(());
                    }
                    std::thread::sleep(std::time::Duration::from_millis(2));
                }
                added
            })
        };
        let producers = [produce(&first[0]), produce(&second[0])];
        // A panic here would leave the producers running. That they have added jobs is asserted below.
        let _ = confirmations.recv_timeout(PATIENCE);
        let side: Vec<_> = first.iter().map(address).collect();
        let words: Vec<_> = ["split"].into_iter().chain(side.iter().map(String::as_str)).collect();
        let (code, output) = cluster(&words);
        producers_go_on.store(false, std::sync::atomic::Ordering::Relaxed);
        assert_eq!(code, Some(0), "{output}");
        assert!(
            output.contains("a job that has replicas on both sides will be delivered on both"),
            "{output}"
        );
        let (code, output) = cluster(&words);
        assert_eq!(code, Some(1), "{output}");
        assert!(output.contains("are a cluster of their own already"), "{output}");
        producers.map(|producer| producer.join().expect("producers do not fail"))
    });
    assert!(servers.iter().all(|server| members(server) == each));
    let mut ids = std::collections::BTreeSet::new();
    let added: usize = added.iter().sum();
    assert!(added > 0);
    // A second without a job does not mean that none is left.
    wait_until(&format!("all {added} jobs are delivered"), || {
        for server in [&first[1], &second[1]] {
            let mut worker = server.connect();
            while let Value::Array(jobs) = worker.run("GETJOB TIMEOUT 1000 COUNT 100 FROM queue") {
                for job in jobs {
                    let Value::Array(fields) = job else { panic!("a job is an array") };
                    let Value::Bulk(id) = &fields[1] else { panic!("an ID is text") };
                    worker.run(&format!("ACKJOB {}", String::from_utf8_lossy(id)));
                    ids.insert(id.clone());
                }
            }
        }
        ids.len() >= added
    });
}
