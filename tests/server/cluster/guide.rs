//! The cluster of the manual's page on cluster operations, started with that page's own commands. Only hosts and ports differ.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use disque::resp::Value;

use crate::support::{Connection, Scratch, Server, free_port, lacks};
use crate::tools::{Outcome, finish, info_number, launch_at, text, wait_until, words};

/// The lines of the section on creating a cluster that begin so.
fn commands(prefix: &str) -> Vec<&'static str> {
    let section = include_str!("../../../docs/operations/cluster.md")
        .split("\n## ")
        .find(|part| part.starts_with("Create a cluster"));
    let lines: Vec<_> = section.expect("it exists").lines().filter(|line| line.starts_with(prefix)).collect();
    assert!(!lines.is_empty(), "the manual has no command {prefix}");
    lines
}

/// A command for these ports of this machine instead of three machines.
fn local(command: &str, ports: [u16; 3]) -> String {
    (1..).zip(ports).fold(command.to_owned(), |command, (number, port)| {
        command
            .replace(&format!("queue-{number}:7711"), &format!("127.0.0.1:{port}"))
            .replace(&format!("-h queue-{number}"), &format!("-h 127.0.0.1 -p {port}"))
    })
}

fn shell(dir: &Path, lines: &[&str]) -> Outcome {
    let mut command = Command::new("bash");
    let script = format!("disque() {{ \"$0\" \"$@\"; }}\n{}", lines.join("\n"));
    command.args(["-ec", &script, env!("CARGO_BIN_EXE_disque")]).current_dir(dir);
    finish(command, b"")
}

/// Starts the node at `port` in a new directory, with the secrets in `home`.
fn start_empty_node(home: &Path, port: u16, ports: [u16; 3]) -> (Server, Scratch) {
    let dir = Scratch::new();
    for name in ["password", "secret"] {
        std::fs::copy(home.join(name), dir.path().join(name)).expect("it was generated");
    }
    let addresses =
        format!("--port {port} --bind 127.0.0.1 --http-port {} --http-bind 127.0.0.1", free_port());
    let line = format!("{} {addresses}", local(commands("disque-server ")[0], ports));
    (launch_at(port, dir.path(), &words(&line)[1..], b"").expect("it starts"), dir)
}

#[test]
fn three_nodes_started_as_the_manual_says_add_deliver_and_acknowledge_jobs() {
    if lacks("openssl") {
        return;
    }
    let (home, ports) = (Scratch::new(), std::array::from_fn(|_| free_port()));
    assert_eq!(shell(home.path(), &commands("openssl ")).code, Some(0));
    let nodes = ports.map(|port| start_empty_node(home.path(), port, ports));
    let run = |line: &str| shell(home.path(), &[commands("export ")[0], &local(line, ports)]);
    let password = std::fs::read_to_string(home.path().join("password")).expect("it was generated");
    let mut operators = nodes.each_ref().map(|(server, _)| server.connect());
    for operator in &mut operators {
        assert_eq!(operator.run(&format!("AUTH {}", password.trim())), Value::ok());
        wait_until("the nodes have met", || info_number(operator, "cluster_reachable_nodes") == 2);
    }
    let Value::Array(setting) = operators[0].run("CONFIG GET http-page") else { panic!("no setting") };
    assert_eq!(text(&setting[1]), "yes");
    wait_until("the cluster is healthy", || run(commands("disque --cluster check")[0]).code == Some(0));
    for worker in 0..3 {
        let added = run(commands("disque -h ")[0]);
        assert_eq!(added.code, Some(0), "{added:?}");
        let id = added.stdout.trim();
        for operator in &mut operators {
            assert!(
                matches!(operator.run(&format!("SHOW {id}")), Value::Array(_)),
                "each node has a replica"
            );
        }
        let Value::Array(jobs) = operators[worker].run("GETJOB FROM emails") else { panic!("no job") };
        let Value::Array(job) = &jobs[0] else { panic!("no job: {jobs:?}") };
        assert_eq!(Vec::from_iter(job.iter().map(text)), ["emails", id, "welcome bob"]);
        assert_eq!(operators[worker].run(&format!("ACKJOB {id}")), Value::Int(1));
    }
    for operator in &mut operators {
        wait_until("the jobs are deleted", || info_number(operator, "registered_jobs") == 0);
    }
}

#[test]
fn three_nodes_started_as_the_manual_says_lose_no_job_while_each_is_replaced_by_an_empty_one() {
    if lacks("openssl") {
        return;
    }
    let (home, ports) = (Scratch::new(), std::array::from_fn(|_| free_port()));
    assert_eq!(shell(home.path(), &commands("openssl ")).code, Some(0));
    let mut nodes = ports.map(|port| Some(start_empty_node(home.path(), port, ports)));
    let run = |line: &str| shell(home.path(), &[commands("export ")[0], &local(line, ports)]);
    let password = std::fs::read_to_string(home.path().join("password")).expect("it was generated");
    let connect = |place: usize| {
        let mut client = Connection::open(ports[place]);
        assert_eq!(client.run(&format!("AUTH {}", password.trim())), Value::ok());
        client
    };
    let await_replicas = || {
        let waited = run("disque --wait 60 --cluster wait queue-1:7711");
        assert_eq!(waited.code, Some(0), "{waited:?}");
    };
    let (mut added, mut done) = (BTreeSet::new(), BTreeSet::new());
    let mut finish_job = |client: &mut Connection| {
        let Value::Array(jobs) = client.run("GETJOB TIMEOUT 20000 FROM q") else { panic!("a job is lost") };
        let Value::Array(job) = &jobs[0] else { panic!("no job: {jobs:?}") };
        client.run(&format!("ACKJOB {}", text(&job[1])));
        done.insert(text(&job[2]));
        done.len()
    };
    await_replicas();
    for place in 0..3 {
        let mut producer = connect(place);
        for body in (0..100).map(|job| format!("{place}-{job}")) {
            assert!(text(&producer.run(&format!("ADDJOB q {body} 0"))).starts_with("D-"));
            added.insert(body);
        }
        nodes[place] = None;
        nodes[place] = Some(start_empty_node(home.path(), ports[place], ports));
        let mut worker = connect((place + 1) % 3);
        (0..20).for_each(|_| _ = finish_job(&mut worker));
        await_replicas();
    }
    let check = run("disque --cluster check --json queue-1:7711").stdout;
    assert!(
        check.contains(r#""code":"peer-replaced""#) && check.contains(r#""under_replicated_jobs":0"#),
        "{check}"
    );
    let mut worker = connect(0);
    while finish_job(&mut worker) < added.len() {}
    assert_eq!(done, added);
}

#[test]
fn the_nodes_of_the_local_cluster_serve_the_dashboard_on_consecutive_ports() {
    let two_ports =
        || std::iter::repeat_with(free_port).find(|first| free_port() == first + 1).expect("it is endless");
    let (dir, port, http_port) = (Scratch::new(), two_ports(), two_ports());
    std::fs::write(dir.path().join("conf"), format!("http-port {http_port}\n"))
        .expect("the directory is writable");
    let programs =
        Path::new(env!("CARGO_BIN_EXE_disque")).parent().expect("a program is in a directory").display();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/utils/cluster");
    let lines = [
        format!(
            "export DISQUE_BIN='{programs}' CLUSTER_DIR=$PWD/cluster CLUSTER_CONF=conf CLUSTER_PORT={port}"
        ),
        format!("trap \"'{script}' wipe\" EXIT; '{script}' start 2"),
        format!(
            "exec 3<>/dev/tcp/127.0.0.1/{}; printf 'GET / HTTP/1.0\\r\\nHost: localhost\\r\\n\\r\\n' >&3; head -1 <&3",
            http_port + 1
        ),
    ];
    let outcome = shell(dir.path(), &lines.each_ref().map(String::as_str));
    let expected = format!("dashboard: http://127.0.0.1:{http_port}/\nHTTP/1.0 200 OK\r\n");
    assert!(outcome.stdout.ends_with(&expected), "{outcome:?}");
}
