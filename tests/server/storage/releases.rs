//! Data directories that released versions wrote (`tests/releases/record` and `record-cluster`) open whole.

use std::path::Path;
use std::process::Command;

use disque::resp::Value;

use crate::security::acl::{OPEN_DEFAULT, all_text, is_denied, log_in};
use crate::storage::aof::kill;
use crate::storage::spill;
use crate::storage::spill_faults::tool;
use crate::support::{Connection, Scratch, Server, free_port};
use crate::tools::{bodies, info_number, launch, launch_at, run_to_end, text, wait_until, words};

fn copy_of(version: &str) -> Scratch {
    let dir = Scratch::new();
    let recorded = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases").join(version);
    assert!(
        Command::new("cp")
            .arg("-R")
            .arg(recorded.join("."))
            .arg(dir.path())
            .status()
            .expect("cp runs")
            .success()
    );
    dir
}

/// Checks a copy of the directory as it was recorded, and again after this version has rewritten it.
fn open(version: &str, options: &str, jobs: u64, check: impl Fn(&Server, &mut Connection, &str)) -> Scratch {
    open_in(copy_of(version), options, jobs, check)
}

fn open_in(
    dir: Scratch,
    options: &str,
    jobs: u64,
    check: impl Fn(&Server, &mut Connection, &str),
) -> Scratch {
    let table = std::fs::read_to_string(dir.path().join("nodes.conf")).expect("there is a node table");
    for _ in 0..2 {
        let mut server =
            launch(dir.path(), |port| words(&format!("--port {port} --bind 127.0.0.1 {options}")));
        let mut operator = server.connect();
        wait_until("the file is loaded", || info_number(&mut operator, "loading") == 0);
        assert!(table.contains(&text(&operator.run("CLUSTER MYID"))));
        assert_eq!(info_number(&mut operator, "registered_jobs"), jobs);
        for part in ["base", "log"] {
            assert_eq!(
                bodies(&operator.run(&format!("QPEEK {part}.waiting 9"))),
                ["first", "zweiter Auftrag ✓"]
            );
            shows(
                &mut operator,
                &format!("JSCAN BUSYLOOP QUEUE {part}.delayed STATE delayed REPLY all"),
                "later",
            );
            shows(
                &mut operator,
                &format!("JSCAN BUSYLOOP QUEUE {part}.leased STATE active REPLY all"),
                "running",
            );
            shows(&mut operator, &format!("PAUSE {part}.paused state"), "out");
            check(&server, &mut operator, part);
        }
        operator.send(&["SHUTDOWN", "REWRITE-AOF"]);
        assert_eq!(server.wait(), Some(0));
    }
    dir
}

fn shows(connection: &mut Connection, request: &str, expected: &str) {
    let reply = all_text(&connection.run(request));
    assert!(reply.contains(expected), "{request}: {reply}");
}

#[test]
fn data_of_0_1_0_opens_whole() {
    open("0.1.0", "--appendonly yes", 8, |_, _, _| {});
}

#[test]
fn data_of_3518359_opens_whole() {
    open("3518359", "--appendonly yes", 16, has_extensions);
}

fn has_extensions(server: &Server, operator: &mut Connection, part: &str) {
    for (request, expected) in [
        ("QPEEK $.extras 1", "high"),
        ("SHOW KEY $.extras key", "region eu"),
        ("JSCAN BUSYLOOP QUEUE $.extras REPLY all", "group g"),
        ("QREAD $.kept", "retained"),
        ("JSCAN BUSYLOOP STATE done REPLY all", "outcome"),
        ("JSCAN BUSYLOOP QUEUE $.failing.dead REPLY all", "smtp"),
        ("QPEEK $.purged 9", "spared"),
        ("QCONF GET $.any ttl", "18250d"),
        ("QBINDINGS $.topic", "region = eu"),
        ("CRON GET $", "Europe/Berlin"),
        ("CRON GET $", "paused"),
    ] {
        shows(operator, &request.replace('$', part), expected);
    }
    let mut worker = log_in(server, "worker");
    assert_eq!(worker.run("CLIENT SETNAME w"), Value::ok());
    assert_eq!(is_denied(&worker.run(&format!("GETJOB NOHANG FROM {part}.empty"))), part == "base");
    assert!(is_denied(&worker.run("ACL LIST")));
}

fn has_spilled_bodies(operator: &mut Connection, part: &str) {
    let body = |name: &str| format!("{part}-{name}-{:0300}", 0);
    assert_eq!(bodies(&operator.run(&format!("QPEEK {part}.spilled 9"))), ["1", "2", "3"].map(body));
    assert_eq!(bodies(&operator.run(&format!("QPEEK {part}.bounced.dead 9"))), [body("dead")]);
    assert_eq!(bodies(&operator.run(&format!("QREAD {part}.archive"))), [body("retained")]);
}

#[test]
fn data_of_0_2_0_opens_whole_with_its_segments() {
    open_with_segments("0.2.0");
}

#[test]
fn data_of_0_4_0_opens_whole_with_its_segments() {
    open_with_segments("0.4.0");
}

fn open_with_segments(version: &str) {
    assert_eq!(tool(copy_of(version).path(), "disque.aof", "").code, Some(0));
    open(version, "--appendonly yes", 24, |server, operator, part| {
        assert_eq!(info_number(operator, "spill_bodies"), 10);
        has_extensions(server, operator, part);
        has_spilled_bodies(operator, part);
    });
}

#[test]
fn data_of_0_5_8_opens_whole_with_its_shared_bodies() {
    open_with_shared_bodies("0.5.8", 40, |_, _| {});
}

#[test]
fn data_of_0_6_0_opens_whole_with_the_attempts_of_its_jobs() {
    open_with_shared_bodies("0.6.0", 42, |operator, part| {
        let request = format!("JSCAN BUSYLOOP QUEUE {part}.attempts REPLY all");
        shows(operator, &request, "last-error timeout max-deliveries Int(7) backoff 0..0");
        // The failure followed a snooze.
        let Value::Array(scan) = operator.run(&format!("JSCAN BUSYLOOP QUEUE {part}.attempts")) else {
            panic!("no scan")
        };
        shows(operator, &format!("SHOW {} HISTORY", all_text(&scan[1]).trim()), "attempt Int(2)");
    });
}

#[test]
fn data_of_0_7_0_opens_whole_with_its_dependencies() {
    open_with_dependencies("0.7.0", 46, |_, _| {});
}

#[test]
fn data_of_0_8_0_opens_whole_with_the_members_of_its_jobs() {
    open_with_member_lists("0.8.0");
}

#[test]
fn data_of_0_9_0_opens_whole() {
    open_with_member_lists("0.9.0");
}

#[test]
fn data_of_0_10_0_opens_whole() {
    open_with_member_lists("0.10.0");
}

#[test]
fn data_of_0_11_0_opens_whole_with_its_marked_exemptions() {
    open_with_exemptions("0.11.0", 48, |_, _| {});
}

#[test]
fn data_of_0_12_0_opens_whole() {
    open_with_exemptions("0.12.0", 48, |_, _| {});
}

#[test]
fn data_of_0_13_0_opens_whole_with_its_costs_and_its_jobs_without_a_ttl() {
    open_with_exemptions("0.13.0", 52, |operator, part| {
        let request = format!("JSCAN BUSYLOOP QUEUE {part}-costly/acme REPLY all");
        for expected in ["body tokens", "cost Int(1500)", "default-max-deliveries Int(14)"] {
            shows(operator, &request, expected);
        }
        shows(operator, &format!("QCONF GET {part}-costly limit"), &format!("{part}-account"));
        shows(operator, &format!("QCONF GET {part}-account cost-rate"), "40000/m");
        for queue in [format!("{part}-costly/acme"), format!("{part}-endless.dead")] {
            let Value::Array(scan) = operator.run(&format!("JSCAN BUSYLOOP QUEUE {queue}")) else {
                panic!("no scan")
            };
            let shown = all_text(&operator.run(&format!("SHOW {}", all_text(&scan[1]).trim())));
            let ttl = shown.split_once("ttl Int(").and_then(|(_, rest)| rest.split_once(')')?.0.parse().ok());
            assert!(ttl.is_some_and(|seconds: u64| seconds > 1 << 30), "{shown}");
        }
    });
}

#[test]
fn a_password_that_0_12_0_has_revoked_does_not_return_with_an_outdated_aclfile() {
    let dir = copy_of("0.12.0");
    let path = dir.path().join("users.acl");
    let users = std::fs::read_to_string(&path).expect("it was recorded");
    std::fs::write(path, users.replace("rotated on >secret", "rotated on >revoked")).expect("it is ours");
    let options = "--bind 127.0.0.1 --aclfile users.acl --appendonly yes";
    let server = launch(dir.path(), |port| words(&format!("--port {port} {options}")));
    shows(&mut server.connect(), "AUTH rotated revoked", "WRONGPASS");
    shows(&mut server.connect(), "AUTH rotated newer", "OK");
    // That file has no line for the default user.
    shows(&mut server.connect(), "PING", "NOAUTH");
}

fn open_with_exemptions(version: &str, jobs: u64, check: impl Fn(&mut Connection, &str)) {
    open_with_dependencies(version, jobs, |operator, part| {
        check(operator, part);
        shows(operator, &format!("JSCAN BUSYLOOP QUEUE {part}.released REPLY all"), "members D-");
        operator.run(&format!("PAUSE {part}.ended.* out bcast"));
        for (queue, state) in [("renewed.exempt", "none"), ("renewed.other", "all"), ("ended.exempt", "out")]
        {
            shows(operator, &format!("PAUSE {part}.{queue} state"), state);
        }
    });
}

#[test]
fn the_row_checksums_of_0_10_0_reveal_damage() {
    for (row, damaged) in
        [("base.paused/pause/here/out", "base.paused/pause/here/all"), ("viewer/", "viewes/")]
    {
        let dir = copy_of("0.10.0");
        let path = dir.path().join("nodes.conf");
        let table = std::fs::read_to_string(&path).expect("there is a node table");
        std::fs::write(path, table.replace(row, damaged)).expect("it is ours");
        let refused =
            run_to_end(dir.path(), &["--port", &free_port().to_string(), "--bind", "127.0.0.1"], b"");
        assert!(refused.code == Some(1) && refused.stderr.contains("checksum"), "{row}: {refused:?}");
    }
}

fn open_with_member_lists(version: &str) {
    open_with_dependencies(version, 48, |operator, part| {
        shows(operator, &format!("JSCAN BUSYLOOP QUEUE {part}.released REPLY all"), "members D-");
    });
}

#[test]
fn a_node_of_0_8_0_or_later_keeps_waiting_for_its_replicas_and_its_lost_peers() {
    ["0.8.0", "0.9.0", "0.10.0", "0.11.0", "0.12.0", "0.13.0"].into_iter().for_each(open_waiting_node);
}

fn open_waiting_node(version: &str) {
    let dir = copy_of(&format!("{version}/readiness"));
    // The node keeps dialling its peers, so their ports are replaced by ones that this test owns.
    let peers = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").expect("a free port"));
    let bus_port = |peer: usize| peers[peer].local_addr().expect("it is bound").port();
    let path = dir.path().join("nodes.conf");
    let table = std::fs::read_to_string(&path).expect("there is a node table");
    let table = table.replace(":7712", &format!(":{}", bus_port(0) - 10_000));
    std::fs::write(path, table.replace(":7713", &format!(":{}", bus_port(1) - 10_000))).expect("it is ours");
    // The second round loads what this version has written.
    for _ in 0..2 {
        let mut server = launch(dir.path(), |port| words(&format!("--port {port} --bind 127.0.0.1")));
        let mut operator = server.connect();
        assert_eq!(
            ["bootstrapping", "unverified_nodes"].map(|field| info_number(&mut operator, field)),
            [1, 2]
        );
        assert_eq!(operator.run("CLUSTER SAVECONFIG"), Value::ok());
        operator.send(&["SHUTDOWN"]);
        assert_eq!(server.wait(), Some(0));
    }
}

fn open_with_dependencies(version: &str, jobs: u64, check: impl Fn(&mut Connection, &str)) {
    let dir = open_with_shared_bodies(version, jobs, |operator, part| {
        assert_eq!(operator.run(&format!("QLEN {part}.callback")), Value::Int(0));
        check(operator, part);
    });
    let server =
        launch(dir.path(), |port| words(&format!("--port {port} --bind 127.0.0.1 --appendonly yes")));
    let mut operator = server.connect();
    wait_until("the file is loaded", || info_number(&mut operator, "loading") == 0);
    for part in ["base", "log"] {
        assert_eq!(operator.run(&format!("CANCEL IN {part}.members STATE waiting")), Value::Int(1));
        assert_eq!(bodies(&operator.run(&format!("GETJOB FROM {part}.callback"))), ["waits"]);
    }
}

fn open_with_shared_bodies(version: &str, jobs: u64, check: impl Fn(&mut Connection, &str)) -> Scratch {
    let recorded = copy_of(version);
    assert_eq!(spill::major_version(recorded.path()), 4);
    assert_eq!(tool(recorded.path(), "disque.aof", "").code, Some(0));
    open(version, "--appendonly yes", jobs, |server, operator, part| {
        check(operator, part);
        assert_eq!(info_number(operator, "spill_bodies"), 18);
        has_extensions(server, operator, part);
        has_spilled_bodies(operator, part);
        for reader in 1..=8 {
            let waiting = bodies(&operator.run(&format!("QPEEK {part}.reader{reader} 9")));
            assert_eq!(waiting, [format!("{part}-shared-{:060}", 0)]);
        }
    })
}

/// Starts the recorded nodes on free ports, which replace `old_ports` in their node tables.
fn start_pair(dirs: &[Scratch; 2], old_ports: [u16; 2]) -> [Server; 2] {
    let ports = [free_port(), free_port()];
    [0, 1].map(|node| {
        let path = dirs[node].path().join("nodes.conf");
        let mut table = std::fs::read_to_string(&path).expect("there is a node table");
        for (old, new) in old_ports.into_iter().zip(ports) {
            table = table.replace(&format!("127.0.0.1:{old}"), &format!("127.0.0.1:{new}"));
        }
        std::fs::write(&path, table).expect("it is writable");
        let options = format!("--port {} --bind 127.0.0.1 --appendonly yes --logfile log", ports[node]);
        launch_at(ports[node], dirs[node].path(), &words(&options), b"").expect("the node starts")
    })
}

#[test]
fn a_cluster_of_0_5_8_opens_whole_and_each_job_keeps_its_owner() {
    open_cluster("0.5.8");
}

#[test]
fn a_cluster_of_0_6_0_opens_whole_and_each_job_keeps_its_owner() {
    open_cluster("0.6.0");
}

#[test]
fn a_cluster_of_0_7_0_opens_whole_and_each_job_keeps_its_owner() {
    open_cluster("0.7.0");
}

#[test]
fn a_cluster_of_0_8_0_opens_whole_and_each_job_keeps_its_owner() {
    open_cluster("0.8.0");
}

#[test]
fn a_cluster_of_0_9_0_opens_whole_and_each_job_keeps_its_owner() {
    open_cluster("0.9.0");
}

#[test]
fn a_cluster_of_0_10_0_opens_whole_and_each_job_keeps_its_owner() {
    open_cluster("0.10.0");
}

#[test]
fn a_cluster_of_0_11_0_opens_whole_and_each_job_keeps_its_owner() {
    open_cluster("0.11.0");
}

#[test]
fn a_cluster_of_0_12_0_opens_whole_and_each_job_keeps_its_owner() {
    open_cluster("0.12.0");
}

#[test]
fn a_cluster_of_0_13_0_opens_whole_and_each_job_keeps_its_owner() {
    open_cluster("0.13.0");
}

fn open_cluster(version: &str) {
    let dirs = ["first", "second"].map(|node| copy_of(&format!("{version}/cluster/{node}")));
    let mut ports = [7711, 7712];
    // The second round loads what this version has written.
    for _ in 0..2 {
        let servers = start_pair(&dirs, ports);
        ports = servers.each_ref().map(|server| server.port);
        let mut operators = servers.each_ref().map(Server::connect);
        for operator in &mut operators {
            wait_until("the file is loaded", || info_number(operator, "loading") == 0);
            wait_until("the nodes are one cluster", || info_number(operator, "cluster_reachable_nodes") == 1);
        }
        for (operator, owned) in operators.iter_mut().zip(["stayed", "moved"]) {
            wait_until("only the unfinished jobs are left", || info_number(operator, "registered_jobs") == 6);
            for (part, job) in ["base", "log"]
                .into_iter()
                .flat_map(|part| ["stayed", "moved", "leased"].map(|job| (part, job)))
            {
                shows(
                    operator,
                    &format!("JSCAN BUSYLOOP QUEUE {part}.{job} REPLY all"),
                    &format!("body {job}"),
                );
                let length = Value::Int((job == owned).into());
                wait_until(&format!("{part}.{job} has the length {length:?} beside {owned}"), || {
                    operator.run(&format!("QLEN {part}.{job}")) == length
                });
            }
            spill::rewrite(operator);
        }
        servers.into_iter().for_each(kill);
    }
}

#[test]
fn new_segments_join_those_of_0_2_0_in_a_format_that_it_refuses() {
    let dir = copy_of("0.2.0");
    let (server, mut client) = spill::start(dir.path(), "");
    spill::push_out(&mut client, "filler");
    assert_eq!(spill::major_version(dir.path()), 3);
    kill(server);
    assert_eq!(tool(dir.path(), "disque.aof", "").code, Some(0));
    let (_server, mut client) = spill::start(dir.path(), "");
    assert_eq!(spill::take(&mut client, "filler", 3000), Vec::from_iter(0..3000));
    ["base", "log"].into_iter().for_each(|part| has_spilled_bodies(&mut client, part));
}

/// That release left such a file when it freed a full disk, so the node must start.
#[test]
fn a_segment_of_0_2_0_with_only_its_header_is_reported() {
    let dir = copy_of("0.2.0");
    let path = dir.path().join("disque.aof.1.bodies");
    std::fs::write(&path, &std::fs::read(&path).expect("it exists")[..16]).expect("it is writable");
    let checked = tool(dir.path(), "disque.aof", "");
    assert!(checked.code == Some(1) && checked.stdout.contains("cut off"), "{checked:?}");
    let (_server, mut client) = spill::start(dir.path(), "");
    has_spilled_bodies(&mut client, "log");
    let log = std::fs::read_to_string(dir.path().join("log")).expect("there is a log");
    assert!(log.contains("a segment has lost its bodies"), "{log}");
}

#[test]
fn readers_of_an_acl_file_lose_administration_and_later_changes_stay() {
    let options = "--appendonly yes --aclfile users.acl --logfile server.log";
    let dir = copy_of("3518359");
    let path = dir.path().join("users.acl");
    let users = std::fs::read_to_string(&path).expect("it was recorded");
    std::fs::write(path, users + OPEN_DEFAULT).expect("it is ours");
    let dir = open_in(dir, options, 16, |server, operator, _| {
        shows(operator, "ACL USERS", "default reader rotated viewer worker");
        shows(&mut server.connect(), "AUTH rotated secret", "WRONGPASS");
        for user in ["reader", "rotated"] {
            shows(operator, &format!("ACL DRYRUN {user} SHUTDOWN"), "no permissions");
            shows(operator, &format!("ACL DRYRUN {user} QCONF GET q"), "OK");
        }
    });
    let log = std::fs::read_to_string(dir.path().join("server.log")).expect("there is a log");
    let warnings: Vec<&str> = log.lines().filter(|line| line.contains("+@read")).collect();
    assert!(warnings.len() == 2 && warnings.iter().all(|line| line.contains("viewer")), "{log}");
}
