//! Backups of a cluster: making, verifying and restoring them, also beside the original.

use std::collections::BTreeSet;
use std::fs;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use disque::resp::Value;

use crate::clusters::{self, meet};
use crate::security::hardened::{Hardened, Secure};
use crate::storage::spill;
use crate::support::{Scratch, Server, free_port, skip_without};
use crate::tools::{Outcome, bodies, finish, freeze, info_number, launch, signal, text, wait_until, words};

fn tool(dir: &Path, args: &str) -> Outcome {
    let mut command = Command::new(env!("CARGO_BIN_EXE_disque-check-aof"));
    command.args(words(args)).current_dir(dir);
    finish(command, b"")
}

pub fn succeed(dir: &Path, args: &str) -> String {
    let outcome = tool(dir, args);
    assert_eq!(outcome.code, Some(0), "{args}: {outcome:?}");
    outcome.stdout
}

pub fn assert_fails(dir: &Path, args: &str, cause: &str) {
    let outcome = tool(dir, args);
    assert!(outcome.code == Some(1) && outcome.stdout.contains(cause), "{args}: {outcome:?}");
}

fn append(path: &Path, text: &str) {
    fs::write(path, fs::read_to_string(path).unwrap() + text).unwrap();
}

fn join(nodes: &[Hardened]) {
    nodes[1..].iter().for_each(|other| nodes[0].meet(other));
    for mut operator in nodes.iter().map(Hardened::operator) {
        wait_until("all are linked", || {
            operator.info("cluster_links_sealed") == 4 && operator.info("cluster_reachable_nodes") == 2
        });
    }
}

fn run_all(client: &mut Secure, lines: &[&str]) {
    lines.iter().for_each(|line| assert_eq!(client.run(line), Value::ok(), "{line}"));
}

/// Everything that a node stores beside jobs.
fn definitions(node: &Hardened) -> Vec<Value> {
    let mut operator = node.operator();
    ["QCONF LIST", "QBINDINGS", "CRON LIST", "ACL LIST", "PAUSE held STATE"]
        .map(|line| operator.run(line))
        .into()
}

/// Takes and acknowledges the jobs of a queue until no node holds any job, and returns their bodies.
fn drain(nodes: &[Hardened], queue: &str) -> Vec<String> {
    let (mut clients, mut delivered): (Vec<_>, Vec<_>) =
        (nodes.iter().map(Hardened::operator).collect(), Vec::new());
    wait_until("no job is left", || {
        for client in &mut clients {
            let jobs = client.run(&format!("GETJOB NOHANG COUNT 100 FROM {queue}"));
            delivered.extend(bodies(&jobs));
            let Value::Array(jobs) = jobs else { continue };
            let ids = jobs
                .iter()
                .map(|job| if let Value::Array(fields) = job { text(&fields[1]) } else { unreachable!() });
            client.run(&format!("ACKJOB {}", ids.collect::<Vec<_>>().join(" ")));
        }
        clients.iter_mut().all(|client| client.info("registered_jobs") == 0)
    });
    delivered.sort();
    delivered
}

/// Backs up each node while producers add jobs at all of them. Returns the jobs confirmed before the backups, and all jobs.
fn back_up_under_load(nodes: &[Hardened], to: &Path) -> (BTreeSet<String>, BTreeSet<String>) {
    let (added, stop) = (Mutex::new(BTreeSet::new()), AtomicBool::new(false));
    let before = std::thread::scope(|scope| {
        for (number, node) in nodes.iter().enumerate() {
            let (added, stop, mut producer) = (&added, &stop, node.log_in("shop", "new"));
            scope.spawn(move || {
                for body in (0..2000)
                    .map(|job| format!("{number}-{job}"))
                    .take_while(|_| !stop.load(Ordering::Relaxed))
                {
                    assert!(
                        text(&producer.run(&format!("ADDJOB shop.q {body} 0 REPLICATE 3 RETRY 8")))
                            .starts_with("D-")
                    );
                    added.lock().unwrap().insert(body);
                }
            });
        }
        wait_until("there is a backlog", || added.lock().unwrap().len() >= 150);
        let before = added.lock().unwrap().clone();
        nodes[0].operator().run("BGREWRITEAOF");
        for (number, node) in nodes.iter().enumerate() {
            succeed(
                to,
                &format!(
                    "--backup {number} --config {}",
                    node.server.dir.path().join("disque.conf").display()
                ),
            );
        }
        stop.store(true, Ordering::Relaxed);
        before
    });
    (before, added.into_inner().unwrap())
}

#[test]
fn a_hardened_cluster_is_backed_up_under_load_and_restored_beside_the_original() {
    let persist = |dir: &Path| append(&dir.join("disque.conf"), "appendonly yes\n");
    let original = [(); 3].map(|()| Hardened::start_with(&[], &persist));
    join(&original);
    let mut operator = original[0].operator();
    run_all(
        &mut operator,
        &["QCONF SET shop.* max-deliveries 7", "QBIND events sink", "ACL SETUSER shop resetpass >new"],
    );
    run_all(&mut operator, &["CRON SET yearly @yearly QUEUE reports BODY x"]);
    operator.run("PAUSE held all bcast");
    let defined = definitions(&original[0]);
    for node in &original {
        wait_until("all have the definitions", || definitions(node) == defined);
        assert_eq!(node.operator().run("CLUSTER SAVECONFIG"), Value::ok());
    }
    let backups = Scratch::new();
    let (before, all) = back_up_under_load(&original, backups.path());
    let verified = succeed(backups.path(), "--verify 0 1 2");
    assert_eq!(
        verified.matches("1 policy field, 1 pause, 1 schedule, 1 binding, 3 users").count(),
        3,
        "{verified}"
    );
    assert_fails(backups.path(), "--verify 0 1", "its backup is not among these");

    // The copies keep the original's secret, certificates and name, and even have it as their seed.
    let seed = format!("127.0.0.1:{}", original[0].server.port);
    let copies = [0, 1, 2].map(|number| {
        Hardened::start_with(&["--cluster-seeds", &seed], &|dir| {
            persist(dir);
            succeed(backups.path(), &format!("--restore {number} {} --separate drill", dir.display()));
        })
    });
    join(&copies);
    for copy in &copies {
        assert_eq!(definitions(copy), defined);
        assert!(
            text(&copy.connect().run("AUTH shop CHANGE-ME-2")).starts_with("WRONGPASS"),
            "the old password stays revoked"
        );
    }
    let restored = drain(&copies, "shop.q");
    let distinct: BTreeSet<String> = restored.iter().cloned().collect();
    assert_eq!(restored.len(), distinct.len(), "each job is delivered once");
    assert!(distinct.is_superset(&before) && distinct.is_subset(&all));

    copies[0].operator().run("QPURGE shop.q");
    run_all(&mut copies[0].operator(), &["QCONF SET shop.* max-deliveries 1", "ACL SETUSER shop off"]);
    wait_until("the original has turned a copy away", || original[0].log().contains("another cluster-name"));
    for node in &original {
        assert_eq!((definitions(node), node.operator().info("cluster_known_nodes")), (defined.clone(), 3));
    }
    assert_eq!(drain(&original, "shop.q"), Vec::from_iter(all));
}

fn start(dir: &Path, more: &str) -> Server {
    launch(dir, |port| {
        words(&format!("--port {port} --bind 127.0.0.1 --appendonly yes --logfile log {more}"))
    })
}

fn log(dir: &Path) -> String {
    fs::read_to_string(dir.join("log")).unwrap()
}

fn knows_at(server: &Server, other: &Server) -> bool {
    let nodes = text(&server.connect().run("CLUSTER NODES"));
    nodes
        .lines()
        .any(|line| line.contains(&format!(":{} noflags", other.port)) && line.ends_with(" connected"))
}

/// Two nodes without a cluster name and with one job, and a backup of the first in `backup`.
fn backed_up_pair(root: &Path) -> [Server; 2] {
    let nodes = ["a", "b"].map(|name| {
        fs::create_dir(root.join(name)).unwrap();
        start(&root.join(name), "")
    });
    clusters::join(&nodes);
    assert!(text(&nodes[1].connect().run("ADDJOB q live 0 REPLICATE 2")).starts_with("D-"));
    succeed(root, "--backup backup a/disque.aof");
    nodes
}

#[test]
fn a_copy_of_a_live_node_is_refused_and_a_node_that_moved_rejoins() {
    let scratch = Scratch::new();
    let root = scratch.path();
    let [a, b] = backed_up_pair(root);
    succeed(root, "--restore backup copy");
    let copy = start(&root.join("copy"), "");
    copy.connect().run("QPURGE q");
    wait_until("the copy is refused", || {
        log(&root.join("copy")).contains("the cluster refuses this process")
    });
    assert!(log(&root.join("b")).contains("refusing a second process"));
    assert_eq!(b.connect().run("QLEN q"), Value::Int(1));

    // A member that has just started knows the original only by its address.
    let port = b.port;
    drop(b);
    let args = words(&format!("--port {port} --bind 127.0.0.1 --appendonly yes --logfile log"));
    let b = crate::tools::launch_at(port, &root.join("b"), &args, b"").unwrap();
    wait_until("the copy is refused again", || {
        log(&root.join("b")).matches("refusing a second process").count() > 1
    });

    drop(a);
    let refusals = || info_number(&mut b.connect(), "cluster_links_cut_distrusted");
    let so_far = refusals();
    wait_until("the copy stays refused while the original is down", || refusals() > so_far + 1);
    let moved = start(&root.join("a"), "");
    wait_until("the original is found at its new port", || knows_at(&b, &moved));
    assert_eq!(bodies(&b.connect().run("GETJOB TIMEOUT 15s FROM q")), ["live"]);
}

/// Copies the node table of `a`, as a disk snapshot would, and starts a node on it.
fn start_file_copy(root: &Path) -> Server {
    fs::create_dir(root.join("copy")).unwrap();
    fs::copy(root.join("a/nodes.conf"), root.join("copy/nodes.conf")).unwrap();
    start(&root.join("copy"), "")
}

#[test]
fn a_restored_copy_of_an_unreachable_node_waits_for_the_operator() {
    let scratch = Scratch::new();
    let root = scratch.path();
    let [a, b] = backed_up_pair(root);
    drop(a);
    succeed(root, "--restore backup copy");
    let copy = start(&root.join("copy"), "");
    copy.connect().run("QCONF SET q retry 1m");
    wait_until("the copy is not accepted", || log(&root.join("copy")).contains("does not accept this node"));
    assert!(!knows_at(&b, &copy) && b.connect().run("QCONF LIST") == Value::Array(Vec::new()));
    meet(&mut b.connect(), copy.port);
    wait_until("it has joined", || {
        knows_at(&b, &copy) && b.connect().run("QCONF LIST") != Value::Array(Vec::new())
    });
    wait_until("it is an ordinary node", || !root.join("copy/nodes.conf.restored").exists());
}

#[test]
fn nodes_that_are_restored_together_accept_each_other_at_new_addresses() {
    let scratch = Scratch::new();
    let root = scratch.path();
    let [a, b] = backed_up_pair(root);
    succeed(root, "--backup backup-b b/disque.aof");
    drop((a, b));
    succeed(root, "--restore backup new-a");
    succeed(root, "--restore backup-b new-b");
    let b = start(&root.join("new-b"), "");
    let a = start(&root.join("new-a"), &format!("--cluster-seeds 127.0.0.1:{}", b.port));
    wait_until("they have found each other", || knows_at(&a, &b) && knows_at(&b, &a));
}

#[test]
fn a_copy_does_not_replace_a_frozen_original() {
    let scratch = Scratch::new();
    let root = scratch.path();
    let [a, b] = backed_up_pair(root);
    b.connect().run("CONFIG SET cluster-node-timeout 1000");
    let frozen = freeze(&a);
    let copy = start_file_copy(root);
    copy.connect().run("QPURGE q");
    wait_until("the copy is not accepted", || log(&root.join("b")).contains("the original may be alive"));
    drop(frozen);
    wait_until("the copy is refused", || log(&root.join("b")).contains("refusing a second process"));
    wait_until("the original is a member", || knows_at(&b, &a));
    assert_eq!(b.connect().run("QLEN q"), Value::Int(1));
}

/// Forwards connections from one local port to another, until it is dropped.
struct Relay(u16, Arc<AtomicBool>, Option<JoinHandle<()>>);

impl Relay {
    fn open(port: u16, target: u16) -> Relay {
        let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
        let is_closed = Arc::new(AtomicBool::new(false));
        let closed = Arc::clone(&is_closed);
        let thread = thread::spawn(move || {
            let mut streams = Vec::new();
            for near in listener.incoming().flatten().take_while(|_| !closed.load(Ordering::SeqCst)) {
                let Ok(far) = TcpStream::connect(("127.0.0.1", target)) else { continue };
                for (from, to) in [(&near, &far), (&far, &near)] {
                    let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                    thread::spawn(move || std::io::copy(&mut from, &mut to));
                }
                streams.extend([near, far]);
            }
            streams.iter().for_each(|stream| drop(stream.shutdown(Shutdown::Both)));
        });
        Relay(port, is_closed, Some(thread))
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.1.store(true, Ordering::SeqCst);
        let _ = TcpStream::connect(("127.0.0.1", self.0));
        let _ = self.2.take().map(JoinHandle::join);
    }
}

#[test]
fn an_original_that_was_cut_off_takes_its_place_back_from_a_file_copy() {
    let scratch = Scratch::new();
    let (root, relayed) = (scratch.path(), free_port());
    let [a, b] = [("a", format!("--cluster-announce-bus-port {relayed}")), ("b", String::new())].map(
        |(name, more)| {
            fs::create_dir(root.join(name)).unwrap();
            start(&root.join(name), &more)
        },
    );
    let relay = Relay::open(relayed, a.port + 10_000);
    clusters::join([&a, &b]);
    assert!(text(&a.connect().run("ADDJOB q x 0 REPLICATE 2")).starts_with("D-"));
    let frozen = freeze(&a);
    drop(relay);
    let copy = start_file_copy(root);
    wait_until("the copy is taken for the node", || knows_at(&b, &copy));
    let _relay = Relay::open(relayed, a.port + 10_000);
    drop(frozen);
    wait_until("the original is back", || knows_at(&b, &a));
    wait_until("the copy is refused", || {
        log(&root.join("copy")).contains("the cluster refuses this process")
    });
    assert!(text(&b.connect().run("ADDJOB after x 15000 REPLICATE 2")).starts_with("D-"));
    assert!(crate::security::acl::all_text(&a.connect().run("JSCAN QUEUE after BUSYLOOP")).contains("D-"));
}

#[test]
fn a_separate_copy_does_not_link_to_an_original_without_a_name() {
    let scratch = Scratch::new();
    let root = scratch.path();
    let [a, b] = backed_up_pair(root);
    drop(a);
    succeed(root, "--restore backup copy --separate drill");
    let copy = start(&root.join("copy"), &format!("--cluster-seeds 127.0.0.1:{}", b.port));
    copy.connect().run("QPURGE q");
    wait_until("the copy is turned away", || log(&root.join("b")).contains("another cluster-name"));
    assert!(!knows_at(&b, &copy) && !knows_at(&copy, &b));
    assert_eq!(b.connect().run("QLEN q"), Value::Int(1));
    succeed(root, "--backup again copy/disque.aof");
    assert_fails(root, "--restore again second --separate drill", "choose another");
    succeed(root, "--restore again second");
    assert_eq!(fs::read_to_string(root.join("second/nodes.conf.cluster-name")).unwrap(), "restored:drill\n");
}

#[test]
fn a_damaged_or_incomplete_backup_is_not_restored_and_nothing_is_overwritten() {
    let scratch = Scratch::new();
    let root = scratch.path();
    drop(backed_up_pair(root));
    assert_fails(root, "--restore backup b", "already has");
    assert_fails(root, "--verify backup backup", "has 2 backups");
    append(&root.join("backup/nodes.conf"), "\n");
    assert_fails(root, "--verify backup", "nodes.conf has");
    assert_fails(root, "--restore backup new", "nodes.conf has");
    assert!(!root.join("new").exists());
    assert_fails(root, "--verify a", "this is no backup");
    fs::rename(root.join("a/nodes.conf"), root.join("table")).unwrap();
    assert!(succeed(root, "--backup partial a/disque.aof").contains("WARNING"));
    assert_fails(root, "--verify partial", "incomplete");
    assert!(succeed(root, "--restore partial anonymous").contains("WARNING: the backup has no node table"));
    let anonymous = start(&root.join("anonymous"), "");
    wait_until("it has the job", || info_number(&mut anonymous.connect(), "registered_jobs") == 1);
    succeed(root, "--backup whole a/disque.aof --nodes table");
    assert!(succeed(root, "--restore whole new").contains("--cluster-config-file table"));
}

#[test]
fn a_relative_dir_is_explained_and_a_conversion_makes_its_directory() {
    let (home, elsewhere) = (Scratch::new(), Scratch::new());
    let server = crate::storage::aof::start(home.path(), "");
    server.connect().run("ADDJOB q job 0");
    crate::storage::aof::kill(server);
    let config = home.path().join("relative.conf");
    fs::write(&config, "appendonly yes\ndir ./\n").unwrap();
    let backup = format!("--backup copy --config {}", config.display());
    assert_fails(elsewhere.path(), &backup, "run this in the server's working directory");
    succeed(home.path(), &backup);
    assert!(succeed(home.path(), "--to-rc1 new/disque.aof disque.aof").contains("1 jobs written"));
    succeed(home.path(), "new/disque.aof");
}

#[test]
fn a_restore_says_how_many_jobs_have_expired_and_can_extend_their_ttls() {
    let scratch = Scratch::new();
    let root = scratch.path();
    fs::create_dir(root.join("live")).unwrap();
    let server = start(&root.join("live"), "");
    let mut client = server.connect();
    let done = text(&client.run("ADDJOB q done 0 TTL 1h"));
    client.run(&format!("ACKJOB {done}"));
    client.run("ADDJOB q lasting 0 TTL 1d");
    client.run("ADDJOB q short 0 TTL 3s");
    succeed(root, "--backup backup live/disque.aof");
    wait_until("the job has expired", || info_number(&mut client, "jobs_ended_expired") == 1);
    // The backup is an hour older than it was made, so that the extended job outlasts a slow start.
    let manifest = fs::read_to_string(root.join("backup/backup.json")).unwrap();
    let created = manifest.split("\"created_ms\": ").nth(1).unwrap().split(',').next().unwrap();
    let earlier = (created.parse::<u64>().unwrap() - 3_600_000).to_string();
    fs::write(root.join("backup/backup.json"), manifest.replace(created, &earlier)).unwrap();

    assert!(succeed(root, "--restore backup plain").contains("WARNING: 1 job will expire"));
    let plain = start(&root.join("plain"), "");
    wait_until("the expiry is logged", || log(&root.join("plain")).contains("jobs expired before a worker"));
    assert_eq!(info_number(&mut plain.connect(), "jobs_ended_expired"), 1);

    assert!(succeed(root, "--restore backup extended --extend-ttl").contains("saves 1 job"));
    let extended = start(&root.join("extended"), "");
    assert_eq!(bodies(&extended.connect().run("QPEEK q 10")), ["lasting", "short"]);
    assert_fails(root, "--verify backup --extend-ttl", "goes with --restore");
}

#[test]
fn a_backup_with_little_memory_has_the_same_files_and_counts() {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--user", "--map-root-user", "--mount"]);
        command
    };
    if !unshare().arg("true").status().is_ok_and(|status| status.success()) {
        return skip_without("unshare with user namespaces");
    }
    let dir = Scratch::new();
    let (mut server, mut client) = spill::start(dir.path(), "");
    spill::add(&mut client, "first", 0..1500, "KEEP 600");
    spill::add(&mut client, "second", 0..1000, "");
    spill::take(&mut client, "first", 300);
    signal(&server, "TERM");
    assert_eq!(server.wait(), Some(0));
    let whole = succeed(dir.path(), "--backup whole disque.aof");

    // This is room for about 400 jobs at once.
    fs::write(dir.path().join("meminfo"), "MemTotal: 500 kB\n").unwrap();
    let (mut limited, script) =
        (unshare(), r#"mount --bind meminfo /proc/meminfo && "$0" --backup parts disque.aof"#);
    limited.args(["sh", "-c", script, env!("CARGO_BIN_EXE_disque-check-aof")]).current_dir(dir.path());
    let parts = finish(limited, b"");
    assert_eq!(parts.code, Some(0), "{parts:?}");
    assert!(parts.stderr.matches("reading the copy again").count() >= 3, "{parts:?}");
    let without_ages = |report: &str| -> Vec<String> {
        report.lines().map(|line| line.split("; oldest").next().unwrap().to_owned()).collect()
    };
    assert!(whole.contains("\nspilled: "), "{whole}");
    assert_eq!(without_ages(&parts.stdout), without_ages(&whole));
    succeed(dir.path(), "--verify parts");
}
