//! The secret of a cluster between real servers: who is let in, who is not, and where the secret shows.

use std::process::{Command, Stdio};

use disque::resp::Value;

use crate::clusters::meet;
use crate::support::{Connection, Scratch, Server, free_port};
use crate::tools::{
    PROGRAM, answers, finish, info_number, launch, run_to_end, signal, text, wait_until, words,
};

const SECRET: &str = "0123456789abcdef0123456789abcdef";
const OTHER: &str = "fedcba9876543210fedcba9876543210";

fn node(dir: &Scratch, more: &str) -> Server {
    launch(dir.path(), |port| words(&format!("--bind 127.0.0.1 --logfile log --port {port} {more}")))
}

fn log(dir: &Scratch) -> String {
    std::fs::read_to_string(dir.path().join("log")).unwrap_or_default()
}

fn members(connection: &mut Connection) -> u64 {
    info_number(connection, "cluster_size")
}

#[test]
fn nodes_with_the_secret_are_a_cluster_and_others_see_nothing_of_it() {
    let dirs: [Scratch; 4] = std::array::from_fn(|_| Scratch::new());
    std::fs::write(dirs[1].path().join("secret"), format!("{SECRET}\n")).expect("it can be written");
    let nodes = [
        node(&dirs[0], &format!("--cluster-secret {SECRET}")),
        node(&dirs[1], "--cluster-secret-file secret"),
        node(&dirs[2], ""),
        node(&dirs[3], &format!("--cluster-secret {OTHER}")),
    ];
    let mut clients = nodes.each_ref().map(Server::connect);
    let [first, member, strangers @ ..] = &mut clients;
    meet(first, nodes[1].port);
    for client in [&mut *first, member] {
        wait_until("both are members, and have proved it", || {
            members(client) == 2 && info_number(client, "cluster_links_sealed") == 2
        });
    }
    let added = first.run("ADDJOB q secret 5000 REPLICATE 2 RETRY 60");
    assert!(matches!(added, Value::Status(_)), "{added:?}");
    // From either side.
    strangers.iter_mut().for_each(|stranger| meet(stranger, nodes[0].port));
    meet(first, nodes[2].port);
    for stranger in strangers {
        wait_until("it was refused", || info_number(stranger, "cluster_links_connecting") == 0);
        assert_eq!(members(stranger), 1);
        assert_eq!(stranger.run("QLEN q"), Value::Int(0));
    }
    wait_until("several links were refused", || info_number(first, "cluster_links_cut_distrusted") > 3);
    assert_eq!((members(first), members(member)), (2, 2));
    assert_eq!(first.run("QLEN q"), Value::Int(1));
    let log = log(&dirs[0]);
    assert!(log.contains("the other has not proved that it belongs to this cluster"), "{log}");
}

#[test]
fn a_secret_shows_nowhere_and_short_ones_are_refused() {
    let dir = Scratch::new();
    let server =
        node(&dir, &format!("--cluster-secret {SECRET} --loglevel debug --slowlog-log-slower-than 0"));
    let mut client = server.connect();
    assert_eq!(client.run(&format!("CONFIG SET cluster-secret {OTHER}")), Value::ok());
    assert!(matches!(client.run("CONFIG SET cluster-secret short"), Value::Error(_)));
    for command in ["CONFIG GET *", "CONFIG GET cluster-secret", "SLOWLOG GET 100", "INFO", "CLIENT LIST"] {
        let reply = crate::security::acl::all_text(&client.run(command));
        assert!(!reply.contains(SECRET) && !reply.contains(OTHER), "{command}: {reply}");
    }
    assert!(!log(&dir).contains(SECRET) && !log(&dir).contains(OTHER));
    let refused = run_to_end(dir.path(), &["--cluster-secret", "tooshort"], b"");
    assert!(refused.stderr.contains("openssl rand -hex 32"), "{}", refused.stderr);
    assert!(!refused.stderr.contains("tooshort"), "{}", refused.stderr);
    let refused = run_to_end(
        Scratch::new().path(),
        &["--port", &free_port().to_string(), "--cluster-secret-file", "missing"],
        b"",
    );
    assert_eq!(refused.code, Some(1));
    assert!(refused.stderr.contains("cluster-secret-file"), "{}", refused.stderr);
}

#[test]
fn a_file_with_another_secret_is_read_on_a_signal_and_a_bad_one_changes_nothing() {
    let dirs: [Scratch; 2] = std::array::from_fn(|_| Scratch::new());
    let write = |dir: &Scratch, text: &str| {
        std::fs::write(dir.path().join("secret"), text).expect("it can be written");
    };
    dirs.iter().for_each(|dir| write(dir, SECRET));
    let nodes = dirs.each_ref().map(|dir| node(dir, "--cluster-secret-file secret"));
    let mut clients = nodes.each_ref().map(Server::connect);
    meet(&mut clients[0], nodes[1].port);
    let mut sealed = |count| {
        for client in &mut clients {
            wait_until("links are sealed", || {
                members(client) == 2 && info_number(client, "cluster_links_sealed") == count
            });
        }
    };
    sealed(2);
    write(&dirs[0], "short");
    signal(&nodes[0], "HUP");
    wait_until("it is refused", || log(&dirs[0]).contains("the secret of the cluster stays as it was"));
    sealed(2);
    write(&dirs[0], OTHER);
    signal(&nodes[0], "HUP");
    sealed(0);
    write(&dirs[1], OTHER);
    signal(&nodes[1], "HUP");
    sealed(2);
    assert!(text(&clients[0].run("CLUSTER NODES")).contains(" connected"));
}

#[test]
fn a_config_set_that_fails_leaves_the_secret_as_it_was() {
    let dirs: [Scratch; 2] = std::array::from_fn(|_| Scratch::new());
    let nodes = dirs.each_ref().map(|dir| node(dir, &format!("--cluster-secret {SECRET}")));
    let mut client = nodes[0].connect();
    let reply = client.run(&format!("CONFIG SET dir missing cluster-secret {OTHER}"));
    assert!(matches!(reply, Value::Error(_)), "{reply:?}");
    meet(&mut client, nodes[1].port);
    wait_until("the nodes still share a secret", || members(&mut client) == 2);
}

#[test]
fn a_wrong_meet_merges_no_clusters_with_different_names() {
    let dirs: [Scratch; 3] = std::array::from_fn(|_| Scratch::new());
    let named = |number: usize, name: &str| node(&dirs[number], &format!("--cluster-name={name}"));
    let nodes = [named(0, "shop"), named(1, "staging"), named(2, "")];
    let [mut shop, mut staging, _] = nodes.each_ref().map(Server::connect);
    meet(&mut shop, nodes[1].port);
    wait_until("it is refused", || log(&dirs[1]).contains("the other has another cluster-name"));
    assert_eq!((members(&mut shop), members(&mut staging)), (1, 1));
    meet(&mut shop, nodes[2].port);
    wait_until("a node without a name joins", || members(&mut shop) == 2);
}

#[test]
fn the_password_file_is_reloaded_unless_it_is_empty() {
    let dir = Scratch::new();
    let write = |text: &str| std::fs::write(dir.path().join("password"), text).expect("it can be written");
    write("first\n");
    let server = node(&dir, "--requirepass-file password");
    write("\n");
    signal(&server, "HUP");
    wait_until("it is refused", || log(&dir).contains("the password stays as it was"));
    assert!(text(&server.connect().run("PING")).starts_with("NOAUTH"));
    assert_eq!(server.connect().run("AUTH first"), Value::ok());
    write("second");
    signal(&server, "HUP");
    wait_until("the new one holds", || server.connect().run("AUTH second") == Value::ok());
}

#[test]
fn secrets_come_from_the_environment_and_an_empty_one_stops_the_start() {
    let command = |dir: &Scratch, port: u16, password: &str| {
        let mut command = Command::new(PROGRAM);
        command
            .args(words(&format!("--bind 127.0.0.1 --port {port}")))
            .current_dir(dir.path())
            .stdout(Stdio::null());
        command.env("DISQUE_REQUIREPASS", password).env("DISQUE_CLUSTER_SECRET", SECRET);
        command
    };
    let (dir, port) = (Scratch::new(), free_port());
    let refused = finish(command(&dir, port, ""), b"");
    assert!(refused.stderr.contains("DISQUE_REQUIREPASS must hold a password"), "{refused:?}");
    let port = free_port();
    let server = Server { port, child: command(&dir, port, "sesame\n").spawn().expect("it was built"), dir };
    wait_until("it answers", || answers(server.child.id(), port));
    let mut client = server.connect();
    assert_eq!(client.run("AUTH sesame"), Value::ok());
    client.send(&["AUTH", "sesame\n"]);
    assert_eq!(client.reply(), Value::ok(), "a client may read the same secret as the server");
    assert_eq!(
        crate::security::acl::all_text(&client.run("CONFIG GET cluster-secret")),
        "cluster-secret (set)"
    );
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn a_core_dump_holds_no_memory_unless_that_is_asked_for() {
    let filter = |pid: u32| std::fs::read_to_string(format!("/proc/{pid}/coredump_filter")).ok();
    // Not every kernel has such a filter.
    let inherited = filter(std::process::id());
    let (default, asked) = (Server::start(&[]), Server::start(&["--core-dumps", "yes"]));
    assert_eq!(filter(default.child.id()), inherited.as_ref().map(|_| "00000000\n".to_owned()));
    assert_eq!(filter(asked.child.id()), inherited);
}
