//! Users in a cluster of real servers: who hears of them, what outlives a restart, and jobs that lie on other nodes.

use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

use disque::resp::Value;

use crate::clusters::meet;
use crate::security::acl::{OPEN_DEFAULT, all_text, is_denied, log_in};
use crate::support::{Connection, Scratch, Server, free_port, request};
use crate::tools::{PROGRAM, freeze, info_number, launch, text, wait_blocked, wait_until, words};

const CLOSED: &str = "--cluster-secret 0123456789abcdef";

fn node(dir: &Scratch, more: &str) -> Server {
    launch(dir.path(), |port| words(&format!("--port {port} --bind 127.0.0.1 {more}")))
}

fn join(one: &Server, other: &Server) {
    meet(&mut one.connect(), other.port);
    for mut client in [one.connect(), other.connect()] {
        wait_until("they are a cluster", || info_number(&mut client, "cluster_size") == 2);
    }
}

fn ok(server: &Server, command: &str) {
    assert_eq!(server.connect().run(command), Value::ok(), "{command}");
}

fn users(server: &Server) -> String {
    all_text(&server.connect().run("ACL USERS"))
}

fn wait_for_users(server: &Server, names: &str) {
    let mut client = server.connect();
    wait_until(names, || all_text(&client.run("ACL USERS")) == names);
}

/// Waits until `to` has heard all that `from` has told it so far.
fn wait_until_heard(from: &Server, to: &Server, mark: &str) {
    ok(from, &format!("QCONF SET {mark} retry 1m"));
    let mut client = to.connect();
    wait_until("the other has heard it", || all_text(&client.run("QCONF LIST")).contains(mark));
}

fn write_users(dir: &Scratch, names: &[&str]) {
    let lines: Vec<String> = names.iter().map(|name| format!("user {name} on >secret ~q +@all")).collect();
    std::fs::write(dir.path().join("users.acl"), OPEN_DEFAULT.to_owned() + &lines.join("\n"))
        .expect("it can be written");
}

#[test]
fn users_reach_all_nodes_and_outlive_a_restart_as_hashes() {
    let dirs = [Scratch::new(), Scratch::new()];
    let [first, second] = dirs.each_ref().map(|dir| node(dir, CLOSED));
    ok(&first, "ACL SETUSER ann on >secret ~q +@all");
    join(&first, &second);
    ok(&second, "ACL SETUSER bob on >secret ~q +@all");
    wait_for_users(&first, "ann bob default");
    wait_for_users(&second, "ann bob default");
    let mut bob = log_in(&second, "bob");
    assert_eq!(first.connect().run("ACL DELUSER bob"), Value::Int(1));
    wait_for_users(&second, "ann default");
    bob.send(&["PING"]);
    assert_eq!(bob.rest(), b"");
    drop(first);
    assert_eq!(second.connect().run("QCONF LIST"), Value::Array(Vec::new()));
    assert_eq!(second.connect().run("QCONF DEL ann"), Value::Int(0));
    ok(&second, "DEBUG FLUSHALL");
    ok(&second, "CLUSTER RESET");
    drop(second);
    let table = dirs[1].path().join("nodes.conf");
    assert_eq!(std::fs::metadata(&table).expect("it is there").mode() & 0o777, 0o600);
    assert!(!std::fs::read_to_string(&table).expect("it is there").contains("secret"));
    let second = node(&dirs[1], CLOSED);
    assert_eq!(users(&second), "ann default");
    assert!(is_denied(&log_in(&second, "ann").run("QLEN other")));
}

#[test]
fn users_are_not_shared_with_a_node_whose_cluster_auth_is_optional() {
    let dirs = [Scratch::new(), Scratch::new()];
    let (closed, open) =
        (node(&dirs[0], CLOSED), node(&dirs[1], &format!("{CLOSED} --cluster-auth optional")));
    join(&closed, &open);
    ok(&closed, "ACL SETUSER ann on");
    ok(&open, "ACL SETUSER bob on");
    wait_until_heard(&closed, &open, "there");
    wait_until_heard(&open, &closed, "back");
    assert_eq!([users(&closed), users(&open)], ["ann default", "bob default"]);
    ok(&open, "CONFIG SET cluster-auth required");
    wait_for_users(&closed, "ann bob default");
    wait_for_users(&open, "ann bob default");
}

#[test]
fn startup_applies_acl_file_edits_but_revives_no_deleted_user() {
    let (dir, new_dir) = (Scratch::new(), Scratch::new());
    let args = format!("{CLOSED} --aclfile users.acl");
    write_users(&dir, &["fired", "erased"]);
    let server = node(&dir, &args);
    assert_eq!(server.connect().run("ACL DELUSER fired"), Value::Int(1));
    ok(&server, "ACL SETUSER hired on");
    drop(server);
    write_users(&dir, &["fired", "written"]);
    let server = node(&dir, &args);
    assert_eq!(users(&server), "default hired written");
    write_users(&new_dir, &["fired", "erased", "new"]);
    let new = node(&new_dir, &args);
    join(&new, &server);
    wait_for_users(&new, "default hired new written");
    wait_for_users(&server, "default hired new written");
    ok(&server, "ACL LOAD");
    wait_for_users(&new, "default fired written");
}

#[test]
fn a_foreign_job_id_gives_no_access_at_a_node_without_a_replica() {
    let dirs = [Scratch::new(), Scratch::new()];
    let [holder, other] = dirs.each_ref().map(|dir| node(dir, CLOSED));
    join(&holder, &other);
    ok(&holder, "ACL SETUSER tenant on >secret ~mine.* +@all");
    wait_for_users(&other, "default tenant");
    let (mut operator, mut tenant) = (holder.connect(), log_in(&other, "tenant"));
    let [job, own] = ["theirs", "mine.a"]
        .map(|queue| text(&operator.run(&format!("ADDJOB {queue} x 0 REPLICATE 1 KEEP 1h"))));
    for command in ["ACKJOB", "FASTACK", "CANCEL", "DELJOB", "NACK"] {
        assert_eq!(tenant.run(&format!("{command} {job}")), Value::Int(0), "{command}");
    }
    assert!(text(&tenant.run(&format!("ACKJOB {job} THEN ADDJOB mine.b x 0"))).starts_with("NOJOB"));
    let unknown = all_text(&tenant.run(&format!("WAITJOB TIMEOUT 10s {job}")));
    assert!(unknown.contains("unknown"), "{unknown}");
    assert!(!all_text(&tenant.run(&format!("WAITJOB TIMEOUT 1s {own}"))).contains("unknown"));
    wait_until_heard(&other, &holder, "mark");
    assert_eq!(operator.run(&format!("ACKJOB {job} RESULT hidden")), Value::Int(1), "it was still there");
    assert_eq!(operator.run(&format!("ACKJOB {own} RESULT shown")), Value::Int(1));
    assert_eq!(all_text(&tenant.run(&format!("WAITJOB {job}"))), unknown);
    wait_until("its own result comes", || all_text(&tenant.run(&format!("WAITJOB {own}"))).contains("shown"));
}

#[test]
fn a_restarted_node_serves_nobody_before_it_knows_what_it_has_missed() {
    let dirs = [Scratch::new(), Scratch::new()];
    let http_port = free_port();
    let args = format!("{CLOSED} --appendonly yes --appendfsync always --http-port {http_port}");
    let (first, second) = (node(&dirs[0], CLOSED), node(&dirs[1], &args));
    join(&first, &second);
    ok(&first, "ACL SETUSER ann on >secret ~* +@all");
    ok(&first, "ACL SETUSER bob on >secret ~* +@all");
    wait_for_users(&second, "ann bob default");
    let add = |queue| text(&second.connect().run(&format!("ADDJOB {queue} x 0 REPLICATE 1")));
    let [cancelled, ..] = ["cancelled", "purged", "paused"].map(add);
    drop(second);
    ok(&first, "ACL SETUSER bob -info");
    for command in
        ["ACL DELUSER ann", &format!("CANCEL {cancelled}"), "QPURGE purged", "PAUSE paused out bcast"]
    {
        assert!(!matches!(first.connect().run(command), Value::Error(_)), "{command}");
    }
    // The requests are there before the peer can answer.
    let frozen = freeze(&first);
    let dir = dirs[1].path().to_str().expect("the path is text");
    let second = Server::start(&args.split(' ').chain(["--dir", dir]).collect::<Vec<_>>());
    let (mut ann, mut worker, mut browser) =
        (second.connect(), second.connect(), Connection::open(http_port));
    ann.send(&["AUTH", "ann", "secret"]);
    worker.send(&["GETJOB", "NOHANG", "FROM", "cancelled", "purged", "paused"]);
    browser.send_raw(b"GET /metrics HTTP/1.0\r\nAuthorization: Bearer bob:secret\r\n\r\n");
    drop(frozen);
    assert!(matches!(ann.reply(), Value::Error(text) if text.starts_with(b"WRONGPASS")));
    assert_eq!(worker.reply(), Value::NullArray);
    let response = String::from_utf8_lossy(&browser.rest()).into_owned();
    assert_eq!(response.split(' ').nth(1), Some("403"), "{response}");
}

#[test]
fn a_login_during_loading_does_not_outlast_a_password_that_has_changed() {
    let dirs = [Scratch::new(), Scratch::new()];
    let args = format!("{CLOSED} --appendonly yes");
    let (first, mut second) = (node(&dirs[0], CLOSED), node(&dirs[1], &args));
    join(&first, &second);
    ok(&first, "ACL SETUSER ann on >old ~* +@all");
    ok(&first, "ACL SETUSER bob on >same ~* +@all");
    wait_for_users(&second, "ann bob default");
    let (mut client, body) = (second.connect(), "x".repeat(1000));
    let many = request(&["ADDJOB", "q", &body, "0", "REPLICATE", "1"]).repeat(100);
    for _ in 0..500 {
        client.send_raw(&many);
        (0..100).for_each(|_| drop(client.reply()));
    }
    client.send(&["SHUTDOWN"]);
    assert_eq!(second.wait(), Some(0));
    ok(&first, "ACL SETUSER ann resetpass >new");
    // The server writes its pid file after it listens and before it loads. A FIFO holds it there until the requests are sent.
    let (port, pidfile) = (free_port(), dirs[1].path().join("pid"));
    assert!(Command::new("mkfifo").arg(&pidfile).status().expect("mkfifo runs").success());
    let child = Command::new(PROGRAM)
        .args(words(&format!("--port {port} --bind 127.0.0.1 {args} --logfile log --pidfile pid")))
        .current_dir(dirs[1].path())
        .spawn()
        .expect("the server program was built");
    let _second = Server { port, child, dir: Scratch::new() };
    wait_until("it listens", || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok());
    let [mut old, mut new, mut same] =
        [["ann", "old"], ["ann", "new"], ["bob", "same"]].map(|[user, password]| {
            let mut client = Connection::open(port);
            client.send(&["AUTH", user, password]);
            client
        });
    let _reader = std::fs::File::options().read(true).write(true).open(&pidfile).expect("it is there");
    assert_eq!((old.reply(), same.reply()), (Value::ok(), Value::ok()));
    assert!(matches!(new.reply(), Value::Error(text) if text.starts_with(b"LOADING")));
    wait_until("the new password holds", || new.run("AUTH ann new") == Value::ok());
    assert_eq!(old.rest(), b"");
    assert_eq!(same.run("QLEN q"), Value::Int(50_000));
}

#[test]
fn a_job_waits_for_its_users_jobs_on_other_nodes_and_treats_those_of_others_as_unknown() {
    let dirs = [Scratch::new(), Scratch::new()];
    let [holder, other] = dirs.each_ref().map(|dir| node(dir, CLOSED));
    join(&holder, &other);
    ok(&holder, "ACL SETUSER tenant on >secret ~mine.* +@all");
    wait_for_users(&other, "default tenant");
    let (mut operator, mut tenant) = (holder.connect(), log_in(&other, "tenant"));
    let [foreign, own] =
        ["theirs", "mine.a"].map(|queue| text(&operator.run(&format!("ADDJOB {queue} x 0 REPLICATE 1"))));
    // In a pipeline, the lookup of the members overlaps with the replication of the job before.
    tenant.send_raw(format!("ADDJOB mine.b first 0\r\nADDJOB mine.c second 0 AFTER 2 {foreign} {own}\r\nADDJOB mine.b third 0\r\n").as_bytes());
    let shown =
        [(); 3].map(|()| text(&tenant.reply())).map(|id| all_text(&tenant.run(&format!("SHOW {id}"))));
    assert!(shown[0].contains("body first") && shown[2].contains("body third"), "{shown:?}");
    assert!(shown[1].ends_with(&format!("body second after {own}")), "{}", shown[1]);
    operator.run(&format!("ACKJOB {own}"));
    assert!(all_text(&tenant.run("GETJOB FROM mine.c")).ends_with("second"));
}

/// Two nodes with the user `tenant`, who has this permission.
fn pair_with_tenant(dirs: &[Scratch; 2], permission: &str) -> [Server; 2] {
    let nodes = dirs.each_ref().map(|dir| node(dir, CLOSED));
    join(&nodes[0], &nodes[1]);
    ok(&nodes[0], &format!("ACL SETUSER tenant on >secret {permission} +@all"));
    wait_for_users(&nodes[1], "default tenant");
    nodes
}

#[test]
fn at_every_node_a_job_waits_for_a_member_that_its_user_may_only_write() {
    let dirs = [Scratch::new(), Scratch::new()];
    let nodes = pair_with_tenant(&dirs, "%W~mine.*");
    let mut clients = nodes.each_ref().map(|node| log_in(node, "tenant"));
    let member = text(&clients[0].run("ADDJOB mine.a x 0 REPLICATE 1"));
    for client in &mut clients {
        for add in ["ADDJOB mine.b x 0 $", "ADDJOB mine.b x 0 DEDUP k $", "ADDJOBS mine.b 0 $ BODIES x"] {
            assert!(!is_denied(&client.run(&add.replace('$', &format!("AFTER 1 {member}")))), "{add}");
        }
        client.run(&format!("ACKJOB {member} THEN ADDJOB mine.c x 0 AFTER 1 {member}"));
    }
    let mut operator = nodes[0].connect();
    assert!(all_text(&operator.run("QSTAT mine.b GLOBAL")).contains("delayed Int(5)"));
    assert_eq!(operator.run(&format!("ACKJOB {member}")), Value::Int(1));
}

#[test]
fn bodies_of_any_size_outlast_the_lookup_of_a_member() {
    let dirs = [Scratch::new(), Scratch::new()];
    let [holder, other] = pair_with_tenant(&dirs, "~mine.*");
    let (mut tenant, long) = (log_in(&other, "tenant"), "x".repeat(1 << 20));
    let member = text(&holder.connect().run("ADDJOB mine.a x 0 REPLICATE 1"));
    let bodies = ["short", &long, "", &long[1..]];
    let add = [&["ADDJOBS", "mine.b", "0", "AFTER", "1", &member, "BODIES"][..], &bodies].concat();
    [&add[..], &["MULTI"], &add, &["EXEC"]].into_iter().for_each(|words| tenant.send(words));
    let [plain, _, _, in_transaction] = [(); 4].map(|()| all_text(&tenant.reply()));
    for (id, body) in plain.split(' ').zip(bodies).chain(in_transaction.split(' ').zip(bodies)) {
        assert!(
            all_text(&tenant.run(&format!("SHOW {id}"))).ends_with(&format!("body {body} after {member}"))
        );
    }
}

#[test]
fn a_user_gets_the_result_that_a_node_without_a_replica_has_received() {
    let dirs = [Scratch::new(), Scratch::new()];
    let [holder, other] = pair_with_tenant(&dirs, "~mine.*");
    for mut worker in [other.connect(), log_in(&other, "tenant")] {
        let [early, late, foreign] = ["mine.a", "mine.a", "theirs"]
            .map(|queue| text(&holder.connect().run(&format!("ADDJOB {queue} x 0 REPLICATE 1 KEEP 1h"))));
        let mut tenant = log_in(&other, "tenant");
        tenant.send(&["WAITJOB", &early]);
        wait_blocked(&mut other.connect(), 1);
        worker.run(&format!("ACKJOB {early} {late} {foreign} RESULT answer"));
        assert!(all_text(&tenant.reply()).ends_with("answer"));
        assert!(all_text(&tenant.run(&format!("WAITJOB {late}"))).ends_with("answer"));
        assert!(!all_text(&tenant.run(&format!("WAITJOB TIMEOUT 1 {foreign}"))).contains("answer"));
    }
}

#[test]
fn a_job_that_left_only_its_dead_letter_is_its_tenants_on_every_node_and_nobody_elses() {
    let dirs = [Scratch::new(), Scratch::new()];
    let [holder, other] = dirs.each_ref().map(|dir| node(dir, CLOSED));
    ok(&holder, "ACL SETUSER shop on >secret ~shop.* +@all");
    ok(&holder, "ACL SETUSER spy on >secret ~spy.* +@all");
    join(&holder, &other);
    wait_for_users(&other, "default shop spy");
    let mut worker = log_in(&holder, "shop");
    for server in [&holder, &other] {
        let job = text(&worker.run("ADDJOB shop.q x 0 REPLICATE 1"));
        let token = all_text(&worker.run("GETJOB WITHTOKEN FROM shop.q"));
        let token =
            token.rsplit(' ').next().expect("it has a token").trim_matches(|c: char| !c.is_ascii_digit());
        let nack = format!("NACK {job} DEAD TOKEN {token} WITHSTATE");
        assert_eq!(text(&worker.run(&nack)), "dead");

        let mut spy = log_in(server, "spy");
        assert!(text(&spy.run(&nack)).starts_with("STALE "));
        assert_eq!(spy.run(&format!("ACKJOB {job}")), Value::Int(0));
        let callback = text(&spy.run(&format!("ADDJOB spy.q x 0 REPLICATE 1 AFTER 1 {job}")));
        assert!(!all_text(&spy.run(&format!("SHOW {callback}"))).contains("members"));

        let mut shop = log_in(server, "shop");
        assert_eq!(text(&shop.run(&nack)), "already-dead");
        shop.run(&format!("ACKJOB {job}"));
        wait_until("the dead letter is withdrawn", || worker.run("QLEN shop.q.dead") == Value::Int(0));
    }
}

#[test]
fn a_user_counts_lists_and_cancels_only_its_own_descendants_at_any_node() {
    let dirs = [Scratch::new(), Scratch::new()];
    let [holder, other] = dirs.each_ref().map(|dir| node(dir, CLOSED));
    ok(&holder, "ACL SETUSER shop on >secret ~shop.* +@all");
    join(&holder, &other);
    wait_for_users(&other, "default shop");
    let mut operator = holder.connect();
    for server in [&holder, &other] {
        let mut add = |job: &str| text(&operator.run(&format!("ADDJOB {job} REPLICATE 1")));
        let [own, foreign, direct] = ["shop.page x 0", "secret x 0", "secret x 0"].map(&mut add);
        let inner = add(&format!("shop.merge x 0 AFTER 2 {own} {foreign}"));
        let report = add(&format!("shop.report x 0 AFTER 2 {inner} {direct}"));

        let mut shop = log_in(server, "shop");
        let shown = all_text(&shop.run(&format!("SHOW {report} GLOBAL BRIEF")));
        for count in ["members-open Int(1)", "members-unknown Int(1)", "descendants-open Int(2)"] {
            assert!(shown.contains(count), "{shown}");
        }
        let members = all_text(&shop.run(&format!("MEMBERS {report} 0")));
        assert!(members.contains(&format!("{direct} unknown")) && !members.contains("secret"), "{members}");
        assert_eq!(shop.run(&format!("CANCEL BATCH {report}")), Value::Int(3));
        assert_eq!(operator.run(&format!("ACKJOB {own} {foreign} {direct}")), Value::Int(2));
    }
}

#[test]
fn deleting_a_user_closes_a_connection_whose_add_waits_for_replicas() {
    let dirs = [Scratch::new(), Scratch::new()];
    let [first, second] = dirs.each_ref().map(|dir| node(dir, CLOSED));
    join(&first, &second);
    ok(&first, "ACL SETUSER ann on >secret ~q +@all");
    let (mut ann, mut operator) = (log_in(&first, "ann"), first.connect());
    wait_until("jobs get two replicas", || {
        matches!(operator.run("ADDJOB other x 0 REPLICATE 2"), Value::Status(_))
    });
    let _frozen = freeze(&second);
    ann.send(&["ADDJOB", "q", "x", "0", "REPLICATE", "2"]);
    wait_until("the add waits", || info_number(&mut operator, "registered_jobs") == 2);
    assert_eq!(operator.run("ACL DELUSER ann"), Value::Int(1));
    assert_eq!(ann.rest(), b"");
}
