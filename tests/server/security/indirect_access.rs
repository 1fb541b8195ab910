//! What a user can reach without naming it, how operators end access, and what the logs say of it.

use disque::resp::Value;

use crate::security::acl::{OPEN_DEFAULT, all_text, is_denied, log_in};
use crate::storage::policies::all_succeed;
use crate::support::{Connection, Scratch, Server, free_port};
use crate::tools::{
    client_line, freeze, info_number, launch, run_to_end, text, wait_blocked, wait_until, words,
};

fn ok(client: &mut Connection, lines: &[&str]) {
    for line in lines {
        assert_eq!(client.run(line), Value::ok(), "{line}");
    }
}

/// A server, an operator, and the user `a` with these rules.
fn start(args: &[&str], rules: &str) -> (Server, Connection, Connection) {
    let server = Server::start(args);
    let mut operator = server.connect();
    ok(&mut operator, &[&format!("ACL SETUSER a on >secret {rules} +@all")]);
    let user = log_in(&server, "a");
    (server, operator, user)
}

fn len(client: &mut Connection, queue: &str) -> Value {
    client.run(&format!("QLEN {queue}"))
}

fn add_dead_letter(client: &mut Connection, queue: &str) {
    let id = text(&client.run(&format!("ADDJOB {queue} x 0")));
    client.run(&format!("GETJOB FROM {queue}"));
    assert_eq!(client.run(&format!("NACK {id} DEAD")), Value::Int(1));
}

#[test]
fn a_redrive_skips_dead_letters_of_queues_that_the_user_may_not_write() {
    let (_server, mut operator, mut tenant) = start(&[], "~a.*");
    ok(&mut operator, &["QCONF SET b.x dead-queue a.graves", "QCONF SET a.x dead-queue a.graves"]);
    ["b.x", "b.y", "a.x"].into_iter().for_each(|queue| add_dead_letter(&mut operator, queue));
    // No policy tells any more where two of the letters come from.
    operator.run("QCONF DEL b.x");
    ok(&mut operator, &["MOVE b.y.dead a.graves"]);
    wait_until("all letters are there", || len(&mut operator, "a.graves") == Value::Int(3));
    ok(&mut tenant, &["MOVE a.graves"]);
    wait_until("the move is over", || !all_text(&tenant.run("MOVE a.graves STATE")).contains("running"));
    let lengths = ["a.x", "b.x", "b.y", "a.graves"].map(|queue| len(&mut operator, queue));
    assert_eq!(lengths, [1, 0, 0, 2].map(Value::Int));
    assert_eq!(all_text(&tenant.run("MOVE a.graves STATE")), "state partial moved 1");
}

#[test]
fn a_writer_cannot_bind_a_queue_that_idle_delete_would_then_remove() {
    let (_server, mut operator, mut writer) = start(&[], "~a.* %W~b.*");
    ok(&mut operator, &["QCONF SET b.screen.* idle-delete 1h", "QCONF SET a.* idle-delete 1h"]);
    assert!(is_denied(&writer.run("QBIND a.topic b.screen.1")));
    ok(&mut writer, &["QBIND a.topic b.inbox", "QBIND a.topic a.own"]);
    ok(&mut operator, &["QBIND a.topic b.screen.2"]);
    ok(&mut writer, &["QBIND a.topic b.screen.2 WHERE x=1"]);
}

#[test]
fn the_binding_of_a_writer_does_not_count_for_a_later_idle_delete() {
    let (_server, mut operator, mut writer) = start(&[], "~a.* %W~b.*");
    ok(&mut writer, &["QBIND a.topic b.inbox", "QBIND a.topic b.screen", "QBIND a.topic b.inbox WHERE x=1"]);
    writer.run("ADDJOB a.topic x 0 ATTR x 1");
    assert_eq!(
        (writer.run("QCONF DEL a.topic"), all_text(&writer.run("QCONF LIST"))),
        (Value::Int(0), String::new())
    );
    // The owner makes one binding its own. That queue is removed later than the other would be.
    ok(
        &mut operator,
        &[
            "QBIND a.topic b.screen",
            "QCONF SET b.inbox idle-delete 100ms",
            "QCONF SET b.screen idle-delete 500ms",
        ],
    );
    wait_until("the owner's queue is removed", || len(&mut operator, "b.screen") == Value::Int(0));
    assert_eq!(len(&mut operator, "b.inbox"), Value::Int(1));
    assert!(all_text(&operator.run("QBINDINGS")).contains("b.inbox"));
}

#[test]
fn the_bulk_commands_of_a_tenant_wait_at_its_node() {
    let (server, mut operator, _) = start(&["--cluster-node-timeout", "60000"], "~a.*");
    let other = Server::start(&["--cluster-node-timeout", "60000"]);
    ok(
        &mut operator,
        &["QCONF SET a.* tenant-max-bytes 1mb", &format!("CLUSTER MEET 127.0.0.1 {}", other.port)],
    );
    wait_until("both nodes take part", || {
        info_number(&mut operator, "cluster_reachable_nodes") == 1
            && operator.run("CANCEL IN q STATE waiting") == Value::Int(0)
    });
    // No operation ends while the other node is stopped.
    let frozen = freeze(&other);
    let (mut blocked, long) = (Vec::new(), "x".repeat(400_000));
    for count in 1..=12 {
        let mut tenant = log_in(&server, "a");
        tenant.send(&[
            "CANCEL",
            "IN",
            "a.q",
            "STATE",
            "waiting",
            "FIND",
            if count > 10 { &long } else { "x" },
        ]);
        wait_blocked(&mut operator, count);
        blocked.push(tenant);
    }
    let refusal = text(&log_in(&server, "a").run(&format!("CANCEL IN a.q STATE waiting FIND {long}")));
    assert!(refusal.starts_with("PARTIAL") && refusal.contains("busy"), "{refusal}");
    let mut bystander = server.connect();
    operator.run("ADDJOB b.q x 0 REPLICATE 1");
    bystander.send(&["CANCEL", "IN", "b.q", "STATE", "waiting"]);
    wait_until("another user's operation runs", || len(&mut operator, "b.q") == Value::Int(0));
    drop(frozen);
    assert_eq!(bystander.reply(), Value::Int(1));
    blocked.iter_mut().for_each(|tenant| assert_eq!(tenant.reply(), Value::Int(0)));
    assert_eq!(log_in(&server, "a").run("CANCEL IN a.q STATE waiting"), Value::Int(0));
}

#[test]
fn the_moves_and_replays_of_a_tenant_keep_nobody_from_starting_theirs() {
    let (server, mut operator, mut tenant) = start(&[], "~a.*");
    ok(&mut operator, &["ACL SETUSER b on >secret ~b.* +@all", "QCONF SET * keep 1h keep-body yes"]);
    // The tasks go on for as long as their destination is paused.
    operator.run("PAUSE a.closed in");
    for number in 0..=100 {
        let id = text(&tenant.run(&format!("ADDJOB a.{number} x 0")));
        tenant.run(&format!("ACKJOB {id}"));
        tenant.run(&format!("ADDJOB a.{number} x 0"));
    }
    let mut other = log_in(&server, "b");
    for command in ["MOVE NAME.# NAME.closed", "REPLAY NAME.# INTO NAME.closed"] {
        all_succeed(&mut tenant, 0..100, &command.replace("NAME", "a"));
        let refusal = all_text(&tenant.run(&command.replace("NAME", "a").replace('#', "100")));
        assert!(refusal.starts_with("ERR") && refusal.contains("100 queues"), "{refusal}");
        all_succeed(&mut other, 0..150, &command.replace("NAME", "b"));
        all_succeed(&mut operator, 0..1, &command.replace("NAME", "c"));
    }
}

#[test]
fn an_oversized_schedule_is_refused_before_it_is_parsed() {
    let server = Server::start(&[]);
    let mut client = server.connect();
    // Each would be refused with another error after parsing.
    let (long, many) = ("1,".repeat(40_000), vec!["ASYNC"; 2000]);
    for (when, options) in [(long.as_str(), &[][..]), ("never", &many)] {
        client.send(&[&["CRON", "SET", "s", when, "QUEUE", "q", "BODY", "x"], options].concat());
        assert!(text(&client.reply()).starts_with("ERR a schedule with its job has at most 16384 bytes"));
    }
}

#[test]
fn client_kill_ends_the_connections_of_one_user() {
    let (server, mut operator, mut first) = start(&[], "~a.*");
    let (mut second, mut bystander) = (log_in(&server, "a"), server.connect());
    assert_eq!(text(&bystander.run("PING")), "PONG");
    for (client, end) in [(&first, " user=a"), (&bystander, " user=default")] {
        assert!(client_line(&mut operator, client).is_some_and(|line| line.ends_with(end)), "{end}");
    }
    assert!(is_denied(&first.run("CLIENT KILL USER default")));
    assert_eq!(text(&operator.run("CLIENT KILL USER A")), "ERR No such user 'A'");
    assert_eq!(operator.run("CLIENT KILL USER a"), Value::Int(2));
    assert_eq!([first.rest(), second.rest()], [b""; 2]);
    assert_eq!(text(&bystander.run("PING")), "PONG");
}

#[test]
fn access_can_be_taken_away_when_the_user_table_is_full() {
    let (_server, mut operator, _) = start(&[], "~a.*");
    ok(&mut operator, &["ACL SETUSER root on >secret ~* +@all", "AUTH root secret"]);
    let mut number = 0;
    let mut fill = |operator: &mut Connection, name: &dyn Fn(usize) -> String| {
        for size in [60_000, 4000, 200, 1] {
            let mut grow = || {
                number += 1;
                operator.run(&format!("ACL SETUSER {} ~{number}{}", name(number), "x".repeat(size)))
            };
            while grow() == Value::ok() {}
        }
    };
    fill(&mut operator, &|number| format!("u{number}"));
    ok(&mut operator, &["ACL SETUSER a -qpurge", "ACL SETUSER a >another"]);
    // Existing users can use up the reserve too.
    fill(&mut operator, &|number| format!("u{}", 1 + number % 50));
    ok(&mut operator, &["ACL SETUSER a off", "ACL SETUSER default off", "ACL SETUSER u1 resetkeys"]);
}

#[test]
fn an_emptied_acl_file_does_not_open_the_server() {
    let dir = Scratch::new();
    let file = dir.path().join("users.acl");
    std::fs::write(&file, "user default off\nuser root on >secret ~* +@all\n").expect("it can be written");
    let server =
        launch(dir.path(), |port| words(&format!("--port {port} --bind 127.0.0.1 --aclfile users.acl")));
    std::fs::write(&file, "# nothing\n\n").expect("it can be written");
    assert!(text(&log_in(&server, "root").run("ACL LOAD")).contains("defines no user"));
    assert!(text(&server.connect().run("QLEN q")).starts_with("NOAUTH"));
    drop(server);
    let port = free_port().to_string();
    let refused =
        run_to_end(dir.path(), &["--port", &port, "--bind", "127.0.0.1", "--aclfile", "users.acl"], b"");
    assert!(refused.stderr.contains("would let everybody do everything"), "{}", refused.stderr);
}

#[test]
fn acl_save_takes_many_iterations_and_its_file_undoes_no_later_change() {
    let dir = Scratch::new();
    std::fs::write(dir.path().join("users.acl"), format!("{OPEN_DEFAULT}user gone on\n"))
        .expect("it can be written");
    let args = |port: &str| words(&format!("--port {port} --bind 127.0.0.1 --aclfile users.acl"));
    let server = launch(dir.path(), args);
    let mut operator = server.connect();
    all_succeed(&mut operator, 0..3000, "ACL SETUSER u# on");
    operator.run("ACL DELUSER gone");
    let before = info_number(&mut operator, "loop_turns");
    ok(&mut operator, &["ACL SAVE"]);
    assert!(info_number(&mut operator, "loop_turns") - before > 6);
    ok(&mut operator, &["ACL SETUSER u7 off", "ACL SETUSER gone on"]);
    assert_eq!(operator.run("ACL DELUSER u0 u2999"), Value::Int(2));
    let users = operator.run("ACL LIST");
    drop(server);
    assert!(launch(dir.path(), args).connect().run("ACL LIST") == users);
}

#[test]
fn an_interrupted_acl_save_undoes_no_change_and_hides_no_edit() {
    let dir = Scratch::new();
    let file = dir.path().join("users.acl");
    std::fs::write(&file, format!("{OPEN_DEFAULT}user back on\n")).expect("it can be written");
    let args = |port: &str| words(&format!("--port {port} --bind 127.0.0.1 --aclfile users.acl"));
    let server = launch(dir.path(), args);
    let (mut operator, mut saver) = (server.connect(), server.connect());
    all_succeed(&mut operator, 0..5000, "ACL SETUSER u# on");
    operator.run("ACL DELUSER back");
    // The changes come just after the snapshot, and the save needs ten to record the last user.
    saver.run("PING");
    let frozen = freeze(&server);
    saver.send(&["ACL", "SAVE"]);
    operator
        .send_raw(b"GETJOB TIMEOUT 1 FROM q\r\nACL SETUSER u999 off\r\nACL SETUSER back on\r\nSHUTDOWN\r\n");
    drop(frozen);
    operator.rest();
    let saved = || std::fs::read_to_string(&file).expect("it is there");
    wait_until("the file is written", || saved().contains("user u999 o"));
    drop(server);
    std::fs::write(&file, saved().replace("user u998 on", "user u998 off")).expect("it can be written");
    let server = launch(dir.path(), args);
    let users = all_text(&server.connect().run("ACL LIST"));
    for user in ["user u999 off", "user back on", "user u998 off", "user u997 on"] {
        assert!(users.contains(user), "{user}");
    }
    assert!(!dir.path().join("nodes.conf.acl-save").exists());
}

#[test]
fn the_audit_log_has_whole_commands_without_bodies() {
    let (server, mut operator, _) = start(&["--audit-log", "audit"], "~a.*");
    let logged = [
        "QBIND orders state",
        "QUNBIND orders state",
        "MOVE a b COUNT 5 RATE 7 WHERE region=eu",
        "CANCEL IN q STATE delayed FIND user=alice",
        "REPLAY q INTO r NAME n WHERE region=eu",
        "CRON SET s @daily QUEUE q BODY private TTL 1h",
        "ACL LOG RESET",
        "SLOWLOG RESET",
    ];
    for command in
        logged.iter().chain(&["MOVE a STATE", "REPLAY q STATE", "ACL LOG", "SLOWLOG GET", "CRON LIST"])
    {
        operator.run(command);
    }
    let log = std::fs::read_to_string(server.dir.path().join("audit")).expect("it is there");
    let commands = log.lines().skip(1).filter_map(|line| Some(line.split_once("] ")?.1.replace('"', "")));
    assert_eq!(commands.collect::<Vec<_>>(), logged.map(|line| line.replace("private", "(redacted)")));
}

#[test]
fn no_log_shows_the_secret_in_a_mistyped_command() {
    let (server, mut operator, _) =
        start(&["--audit-log", "audit", "--slowlog-log-slower-than", "0"], "~a.*");
    let mut monitor = server.connect();
    ok(&mut monitor, &["MONITOR"]);
    for command in [
        "CONFIG SET masterauth hunter2",
        "CONFIG SET loglevel notice requirepas hunter2",
        "CONFIG SET requirepass=hunter2",
        "CONFIG STE requirepass hunter2",
        "ACL SETUSR ann >hunter2",
    ] {
        assert!(matches!(operator.run(command), Value::Error(_)), "{command}");
    }
    operator.run("ECHO end");
    let traced: Vec<String> =
        std::iter::repeat_with(|| text(&monitor.reply())).take_while(|line| !line.contains("ECHO")).collect();
    let audit = std::fs::read_to_string(server.dir.path().join("audit")).expect("it is there");
    for log in [traced.concat(), all_text(&operator.run("SLOWLOG GET 100")), audit] {
        assert!(log.contains("masterauth") && !log.contains("hunter2"), "{log}");
    }
}

#[test]
fn other_clients_are_served_while_acl_load_waits_for_its_file() {
    let dir = Scratch::new();
    let file = dir.path().join("users.acl");
    std::fs::write(&file, format!("{OPEN_DEFAULT}user first on\n")).expect("it can be written");
    let server =
        launch(dir.path(), |port| words(&format!("--port {port} --bind 127.0.0.1 --aclfile users.acl")));
    // Reading a FIFO blocks until its writer closes it, as reading from a hung disk does.
    std::fs::remove_file(&file).expect("it is there");
    assert!(std::process::Command::new("mkfifo").arg(&file).status().expect("mkfifo runs").success());
    let (mut loader, mut other) = (server.connect(), server.connect());
    loader.send(&["ACL", "LOAD"]);
    // Opening returns once the server has opened the other end.
    let mut writer = std::fs::File::create(&file).expect("it can be opened");
    assert_eq!(other.run("QLEN q"), Value::Int(0));
    std::io::Write::write_all(&mut writer, format!("{OPEN_DEFAULT}user second on\n").as_bytes())
        .expect("it can be written");
    drop(writer);
    assert_eq!(loader.reply(), Value::ok());
    assert!(all_text(&other.run("ACL USERS")).contains("second"));
}
