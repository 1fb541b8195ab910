//! The log: its formats, where it goes, and what is not in it.

use std::fs;
use std::io::Read as _;

use crate::http::endpoints::Http;
use crate::support::{Connection, Scratch, free_port};
use crate::tools::{launch, launch_piped, signal, text, wait_until, words};

#[test]
fn a_line_of_the_json_log_is_an_object_with_its_fields_at_the_top() {
    let dir = Scratch::new();
    let mut server = launch(dir.path(), |port| {
        words(&format!("--port {port} --bind 127.0.0.1 --logfile my.log --log-format json"))
    });
    server.connect().run("CONFIG SET timeout 100");
    server.connect().send(&["SHUTDOWN"]);
    server.wait();
    let log = fs::read_to_string(dir.path().join("my.log")).expect("it is text");
    let lines: Vec<serde_json::Value> =
        log.lines().map(|line| serde_json::from_str(line).expect("a line is an object")).collect();
    for line in &lines {
        let has = |field: &str| line[field].as_str().is_some_and(|text| !text.is_empty());
        assert!(has("timestamp") && has("level") && has("message"), "{line}");
    }
    let changed = lines.iter().find(|line| line["message"] == "configuration changed").expect("it is logged");
    assert_eq!((&changed["parameter"], &changed["level"]), (&"timeout".into(), &"INFO".into()));
}

#[test]
fn the_start_up_log_names_the_build_the_persistence_and_the_dashboard() {
    let log_with = |args: &str| {
        let dir = Scratch::new();
        let _server =
            launch(dir.path(), |port| words(&format!("--port {port} --bind 127.0.0.1 --logfile log {args}")));
        fs::read_to_string(dir.path().join("log")).expect("it is text")
    };
    let log = log_with(&format!("--appendonly no --http-port {}", free_port()));
    assert_eq!(log.contains("debug build"), cfg!(debug_assertions), "{log}");
    assert!(log.contains("only in memory") && !log.contains("dashboard"), "{log}");
    let port = free_port();
    let log = log_with(&format!("--http-port {port} --http-page yes"));
    assert!(log.contains(&format!("The dashboard is at http://127.0.0.1:{port}/\n")), "{log}");
    assert!(!log.contains("only in memory"), "{log}");
}

#[test]
fn the_logfile_may_be_standard_error() {
    let dir = Scratch::new();
    let (mut child, port) = launch_piped(dir.path(), "--logfile /dev/stderr");
    Connection::open(port).send(&["SHUTDOWN"]);
    assert_eq!(child.wait().expect("the child is ours").code(), Some(0));
    let (mut out, mut error) = (String::new(), String::new());
    child.stdout.take().expect("piped").read_to_string(&mut out).expect("it is text");
    child.stderr.take().expect("piped").read_to_string(&mut error).expect("it is text");
    assert_eq!(out, "");
    assert!(error.contains("ready to accept connections"), "{error}");
}

#[test]
fn a_rewrite_of_the_append_only_file_is_one_line_with_sizes_and_time() {
    let dir = Scratch::new();
    let server = launch(dir.path(), |port| {
        words(&format!("--port {port} --bind 127.0.0.1 --logfile my.log --appendonly yes"))
    });
    let log = || fs::read_to_string(dir.path().join("my.log")).expect("it is text");
    let mut client = server.connect();
    let body = "x".repeat(50_000);
    for _ in 0..20 {
        let id = text(&client.run(&format!("ADDJOB q {body} 0")));
        client.run(&format!("ACKJOB {id}"));
    }
    let before = log().lines().count();
    client.run("BGREWRITEAOF");
    wait_until("it is rewritten", || log().contains("append-only file rewritten: "));
    assert_eq!(log().lines().count(), before + 1, "{}", log());
}

#[test]
fn jobs_leave_no_lines_in_the_log_above_debug() {
    let dir = Scratch::new();
    let server = launch(dir.path(), |port| {
        words(&format!("--port {port} --bind 127.0.0.1 --logfile my.log --appendonly yes"))
    });
    let lines = || fs::read_to_string(dir.path().join("my.log")).expect("it is text").lines().count();
    let mut client = server.connect();
    client.run("PING");
    let before = lines();
    for _ in 0..50 {
        let id = text(&client.run("ADDJOB q x 0 RETRY 50ms TTL 1h"));
        client.run("GETJOB FROM q");
        client.run(&format!("NACK {id}"));
        client.run(&format!("WORKING {id}"));
        client.run("GETJOB FROM q");
        client.run(&format!("ACKJOB {id}"));
        client.run("ADDJOB gone x 0 TTL 20ms");
    }
    wait_until("jobs that nobody wants are over", || client.run("QLEN gone") == disque::resp::Value::Int(0));
    // One line a minute may tell that jobs of a queue expired before anybody had done them.
    assert!(lines() <= before + 1);
}

#[test]
fn a_maxmemory_above_what_the_machine_has_is_a_warning_with_both_numbers() {
    let dir = Scratch::new();
    let server = launch(dir.path(), |port| {
        words(&format!("--port {port} --bind 127.0.0.1 --logfile my.log --maxmemory 1000000000000000"))
    });
    server.connect().run("PING");
    let log = fs::read_to_string(dir.path().join("my.log")).expect("it is text");
    let line = log.lines().find(|line| line.contains("maxmemory is more than")).expect("the server warns");
    assert!(line.contains("maxmemory=1000000000000000") && line.contains("limit="), "{line}");
}

#[test]
fn a_refused_tick_of_a_schedule_is_logged_once_and_counted_each_time() {
    let dir = Scratch::new();
    let (log, http_port) = (dir.path().join("my.log"), free_port());
    let server = launch(dir.path(), |port| {
        words(&format!("--port {port} --bind 127.0.0.1 --http-port {http_port} --logfile my.log"))
    });
    let http = Http { server, port: http_port };
    let mut connection = http.server.connect();
    connection.run("PAUSE q in");
    connection.run("CRON SET beat EVERY 1s QUEUE q BODY x");
    wait_until("two ticks are refused", || http.metric("disque_scheduled_jobs_refused_total") >= 2.0);
    let log = fs::read_to_string(log).expect("it is text");
    let lines: Vec<&str> = log.lines().filter(|line| line.contains("schedule was refused")).collect();
    assert!(matches!(lines[..], [line] if line.contains("beat") && line.contains("paused")), "{log}");
}

#[test]
fn a_reload_says_what_it_has_read_and_which_edits_need_a_command() {
    let dir = Scratch::new();
    let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).expect("it can be written");
    let base = "logfile log\naclfile users.acl\nrequirepass-file password\ntimeout 7\n";
    write("disque.conf", &format!("{base}maxmemory 100mb\n"));
    write("users.acl", "user shop on >old ~* +@all\n");
    write("password", "secret");
    let server =
        launch(dir.path(), |port| words(&format!("disque.conf --port {port} --bind 127.0.0.1 --timeout 9")));
    let reload = || {
        fs::remove_file(dir.path().join("log")).expect("it exists");
        signal(&server, "HUP");
        let log = || fs::read_to_string(dir.path().join("log")).unwrap_or_default();
        wait_until("the reload is logged", || log().contains("reload finished"));
        log()
    };
    let log = reload();
    assert!(log.contains("read=requirepass-file") && !log.contains("WARN"), "{log}");

    write("disque.conf", &format!("{base}maxmemory 200mb\ntcp-backlog 77\n"));
    write("users.acl", "user shop on >new ~* +@all\n");
    let log = reload();
    for line in
        ["use CONFIG SET settings=maxmemory\n", "restart the node settings=tcp-backlog\n", "run ACL LOAD"]
    {
        assert!(log.contains(line), "{line}: {log}");
    }

    write("disque.conf", &format!("{base}maxmemory 200mb\n"));
    let mut client = server.connect();
    for command in ["AUTH secret", "CONFIG SET maxmemory 200mb", "ACL LOAD", "CONFIG REWRITE"] {
        assert_eq!(text(&client.run(command)), "OK", "{command}");
    }
    let log = reload();
    assert!(!log.contains("WARN"), "{log}");
    write("disque.conf", &format!("{base}maxmemory 100mb\n"));
    assert!(reload().contains("settings=maxmemory"));
    write("disque.conf", "maxmemory much\n");
    write("users.acl", "nonsense\n");
    let log = reload();
    assert_eq!(log.matches("the next start will fail").count(), 2, "{log}");
}
