//! The append-only file: what survives the end of the process, how files come and go, and what is said of them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use disque::resp::Value;

use crate::clusters::join;
use crate::support::{Connection, Scratch, Server, free_port, lacks};
use crate::tools::{
    Errno, PROGRAM, bodies, error, info, info_number, launch, signal, strerror, text, wait_until, words,
};

const FSYNC: [&str; 3] = ["always", "everysec", "no"];

pub fn start(dir: &Path, more: &str) -> Server {
    // The small disks of the tests are in memory, where bodies do not spill by default.
    let options = "--bind 127.0.0.1 --appendonly yes --spill-max-bytes 100gb";
    launch(dir, |port| words(&format!("--port {port} {options} {more}")))
}

pub fn kill(mut server: Server) {
    server.child.kill().expect("it runs");
    server.child.wait().expect("it is ours");
}

/// The files of the log, sorted.
pub fn files(dir: &Path) -> Vec<String> {
    let names = fs::read_dir(dir).expect("it is there").flatten();
    let mut names: Vec<String> = names.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.retain(|name| {
        name.starts_with("disque.aof") && ![".lock", ".live", ".off"].iter().any(|end| name.ends_with(end))
    });
    names.sort();
    names
}

fn ids(value: &Value) -> Vec<String> {
    let Value::Array(rows) = value else { return Vec::new() };
    let id = |row: &Value| match row {
        Value::Array(fields) => text(&fields[1]),
        other => panic!("not a job: {other:?}"),
    };
    rows.iter().map(id).collect()
}

/// A field of SHOW.
fn shown(client: &mut Connection, id: &str, field: &str) -> Value {
    let Value::Array(fields) = client.run(&format!("SHOW {id}")) else { panic!("{id} is not known") };
    let at = fields.iter().position(|value| *value == Value::bulk(field)).expect("SHOW tells the field");
    fields[at + 1].clone()
}

fn recorded(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/rc1_formats/vectors").join(name)
}

/// Waits until the node has `expected` jobs. The recorded files also hold a job whose TTL has ended, which a timer
/// removes just after the start.
fn await_recorded_jobs(client: &mut Connection, expected: u64) {
    wait_until("the expired job is removed", || info_number(client, "registered_jobs") <= expected);
    assert_eq!(info_number(client, "registered_jobs"), expected);
}

#[test]
fn confirmed_adds_and_acks_survive_a_kill() {
    for fsync in FSYNC {
        let dir = Scratch::new();
        let server = start(dir.path(), &format!("--appendfsync {fsync}"));
        let mut client = server.connect();
        let mut left = Vec::new();
        for n in 0..200 {
            let id = text(&client.run(&format!("ADDJOB q body{n} 0")));
            if n % 3 == 0 {
                assert_eq!(client.run(&format!("ACKJOB {id}")), Value::Int(1));
            } else {
                left.push(format!("body{n}"));
            }
        }
        kill(server);
        let server = start(dir.path(), &format!("--appendfsync {fsync}"));
        let mut client = server.connect();
        assert_eq!(client.run("QLEN q"), Value::Int(left.len() as i64), "{fsync}");
        assert_eq!(bodies(&client.run("GETJOB COUNT 1000 FROM q")), left, "{fsync}: in their order");
        assert_eq!(client.run("DEBUG AUDIT"), Value::ok());
    }
}

#[test]
fn deliveries_leases_delays_counters_and_pauses_survive() {
    let dir = Scratch::new();
    let server = start(dir.path(), "");
    let mut client = server.connect();
    let once = text(&client.run("ADDJOB once gone 0 RETRY 0"));
    client.run("ADDJOB once waits 0 RETRY 0");
    assert_eq!(ids(&client.run("GETJOB FROM once")), std::slice::from_ref(&once));
    let leased = text(&client.run("ADDJOB least x 0 RETRY 100"));
    client.run("GETJOB FROM least");
    let nacked = text(&client.run("ADDJOB least y 0 RETRY 100"));
    client.run("GETJOB FROM least");
    client.run(&format!("NACK {nacked}"));
    let delayed = text(&client.run("ADDJOB least z 0 DELAY 1000 RETRY 100"));
    let late_once = text(&client.run("ADDJOB once late 0 DELAY 1000 RETRY 0"));
    client.run("PAUSE stopped all");
    client.run("PAUSE resumed all");
    client.run("PAUSE resumed none");
    kill(server);

    let server = start(dir.path(), "");
    let mut client = server.connect();
    assert_eq!(
        bodies(&client.run("GETJOB NOHANG COUNT 10 FROM once")),
        ["waits"],
        "the other was handed out"
    );
    assert_eq!(shown(&mut client, &once, "state"), Value::bulk("active"));
    assert_eq!(
        ids(&client.run("GETJOB NOHANG COUNT 10 FROM least")),
        std::slice::from_ref(&nacked),
        "the other is leased"
    );
    assert_eq!(shown(&mut client, &nacked, "nacks"), Value::Int(1));
    for (id, most) in [(&leased, 100_000), (&delayed, 1_000_000), (&late_once, 1_000_000)] {
        let Value::Int(left) = shown(&mut client, id, "next-requeue-within") else { panic!("it has a time") };
        assert!(left <= most && left > most - 90_000, "{left} of {most} ms are left");
    }
    assert_eq!(client.run("PAUSE stopped state"), Value::status("all"));
    assert_eq!(client.run("PAUSE resumed state"), Value::status("none"));
    assert_eq!(client.run("ADDJOB stopped x 0"), error("PAUSED Queue paused in input, try later"));
}

#[test]
fn a_clean_shutdown_flushes_the_aof() {
    for end in ["TERM", "SHUTDOWN", "SHUTDOWN REWRITE-AOF"] {
        let dir = Scratch::new();
        let mut server = start(dir.path(), "--appendfsync no");
        let mut client = server.connect();
        client.run("ADDJOB q one 0");
        match end {
            "TERM" => signal(&server, "TERM"),
            command => client.send(&words(command)),
        }
        assert_eq!(server.wait(), Some(0), "{end}");
        let expected: &[&str] = match end {
            "SHUTDOWN REWRITE-AOF" => &["disque.aof.2.base", "disque.aof.2.log"],
            _ => &["disque.aof.1.log"],
        };
        assert_eq!(files(dir.path()), expected, "{end}");
        let server = start(dir.path(), "");
        assert_eq!(server.connect().run("QLEN q"), Value::Int(1), "{end}");
    }
}

#[test]
fn shutdown_nosave_ends_at_once() {
    let dir = Scratch::new();
    let mut server = start(dir.path(), "");
    let mut client = server.connect();
    client.run("ADDJOB q one 0");
    client.send(&["SHUTDOWN", "NOSAVE"]);
    assert_eq!(server.wait(), Some(0));
}

#[test]
fn a_rewrite_keeps_live_jobs_and_shrinks_the_aof() {
    let dir = Scratch::new();
    let server = start(dir.path(), "");
    let mut client = server.connect();
    for n in 0..2000 {
        let id = text(&client.run(&format!("ADDJOB q body{n} 0")));
        if n % 2 == 0 {
            client.run(&format!("ACKJOB {id}"));
        }
    }
    let before = info_number(&mut client, "aof_current_size");
    assert_eq!(client.run("BGREWRITEAOF"), Value::status("Background append only file rewriting started"));
    let mut other = server.connect();
    let added = text(&other.run("ADDJOB q during 0"));
    wait_until("it is rewritten", || info(&mut client, "aof_last_rewrite_time_sec") != "-1");
    assert_eq!(info(&mut client, "aof_rewrite_in_progress"), "0");
    assert_eq!(info(&mut client, "aof_last_bgrewrite_status"), "ok");
    assert!(info_number(&mut client, "aof_current_size") < before);
    assert_eq!(files(dir.path()), ["disque.aof.2.base", "disque.aof.2.log"]);
    other.run("ADDJOB q after 0");
    kill(server);
    let server = start(dir.path(), "");
    let mut client = server.connect();
    assert_eq!(client.run("QLEN q"), Value::Int(1002));
    assert_eq!(shown(&mut client, &added, "state"), Value::bulk("queued"));
}

#[test]
fn a_grown_aof_is_rewritten_automatically() {
    let dir = Scratch::new();
    let server = start(dir.path(), "--auto-aof-rewrite-min-size 64kb");
    let mut client = server.connect();
    wait_until("it is rewritten", || {
        // What is added during a rewrite counts for the size after it, and a rewrite may take any time.
        if info(&mut client, "aof_rewrite_in_progress") == "0" {
            let id = text(&client.run(&format!("ADDJOB q {:01000} 0", 0)));
            client.run(&format!("ACKJOB {id}"));
        }
        info(&mut client, "aof_last_rewrite_time_sec") != "-1"
    });
    assert!(info_number(&mut client, "aof_base_size") < 64 << 10);
}

/// The size of the log before the rewrite was taken for that of the new one when the writer had not come to the new one yet.
#[test]
fn info_reports_the_true_aof_size_after_a_rewrite() {
    let dir = Scratch::new();
    let server = start(dir.path(), "--auto-aof-rewrite-percentage 0");
    let mut client = server.connect();
    let body = "x".repeat(100_000);
    for number in 2..12 {
        let id = text(&client.run(&format!("ADDJOB q {body} 0")));
        client.run(&format!("ACKJOB {id}"));
        client.run("BGREWRITEAOF");
        let names = [format!("disque.aof.{number}.base"), format!("disque.aof.{number}.log")];
        wait_until("it is rewritten", || {
            files(dir.path()) == names && info(&mut client, "aof_rewrite_in_progress") == "0"
        });
        let on_disk = names.map(|name| std::fs::metadata(dir.path().join(name)).expect("it is there").len());
        for field in ["aof_base_size", "aof_current_size"] {
            assert_eq!(info_number(&mut client, field), on_disk.iter().sum::<u64>(), "{field}");
        }
    }
}

#[test]
fn the_aof_is_turned_on_and_off_at_run_time() {
    let dir = Scratch::new();
    let server = launch(dir.path(), |port| words(&format!("--port {port} --bind 127.0.0.1 --appendonly no")));
    let mut client = server.connect();
    client.run("ADDJOB q before 0");
    assert_eq!(info(&mut client, "aof_state"), "off");
    assert_eq!(client.run("CONFIG SET appendonly yes"), Value::ok());
    client.run("ADDJOB q after 0");
    wait_until("it is on", || info(&mut client, "aof_state") == "on");
    assert_eq!(client.run("CONFIG SET appendonly no"), Value::ok());
    client.run("ADDJOB q never 0");
    let written = files(dir.path());
    assert_eq!(written, ["disque.aof.2.base", "disque.aof.2.log", "disque.aof.3.stale"]);
    // What there is from before must not come back.
    client.run("DEBUG FLUSHALL");
    client.run("ADDJOB q later 0");
    assert_eq!(client.run("CONFIG SET appendonly yes"), Value::ok());
    wait_until("it is on", || info(&mut client, "aof_state") == "on");
    kill(server);
    let server = start(dir.path(), "");
    assert_eq!(bodies(&server.connect().run("GETJOB COUNT 9 FROM q")), ["later"]);
}

#[test]
fn a_rewrite_with_the_aof_off_writes_one_snapshot() {
    let dir = Scratch::new();
    let server = launch(dir.path(), |port| words(&format!("--port {port} --bind 127.0.0.1 --appendonly no")));
    let mut client = server.connect();
    client.run("ADDJOB q kept 0");
    assert_eq!(client.run("BGREWRITEAOF"), Value::status("Background append only file rewriting started"));
    wait_until("it is off again", || info(&mut client, "aof_state") == "off");
    client.run("ADDJOB q not-kept 0");
    kill(server);
    let server = start(dir.path(), "");
    assert_eq!(bodies(&server.connect().run("GETJOB COUNT 9 FROM q")), ["kept"]);
}

#[test]
fn a_file_of_rc1_is_loaded_and_converted_by_the_next_rewrite() {
    let dir = Scratch::new();
    fs::copy(recorded("appendonly.aof"), dir.path().join("disque.aof")).expect("it can be copied");
    fs::copy(recorded("nodes.conf"), dir.path().join("nodes.conf")).expect("it can be copied");
    let server = start(dir.path(), "");
    let mut client = server.connect();
    await_recorded_jobs(&mut client, 7);
    for queue in ["emails", "later", "from"] {
        assert_eq!(
            client.run(&format!("QLEN {queue}")),
            Value::Int(0),
            "nothing is queued by a normal start"
        );
    }
    let id = "D-8633cd53-JRASElh4+KrgYAjQELXHx3S4-ffff";
    assert_eq!(shown(&mut client, id, "state"), Value::bulk("active"));
    let Value::Int(left) = shown(&mut client, id, "next-requeue-within") else { panic!("it has a time") };
    assert!((30_000..=60_500).contains(&left), "{left} ms");
    assert_eq!(files(dir.path()), ["disque.aof", "disque.aof.1.log"]);
    client.run("BGREWRITEAOF");
    wait_until("it is converted", || info(&mut client, "aof_last_rewrite_time_sec") != "-1");
    assert_eq!(files(dir.path()), ["disque.aof.2.base", "disque.aof.2.log", "disque.aof.rc1"]);
    kill(server);
    let server = start(dir.path(), "");
    assert_eq!(info(&mut server.connect(), "registered_jobs"), "7");
}

#[test]
fn a_controlled_restart_queues_what_was_queued_and_only_once() {
    let dir = Scratch::new();
    fs::copy(recorded("appendonly-rewritten.aof"), dir.path().join("disque.aof")).expect("it can be copied");
    fs::copy(recorded("nodes.conf"), dir.path().join("nodes.conf")).expect("it can be copied");
    let conf = dir.path().join("disque.conf");
    fs::write(&conf, "aof-enqueue-jobs-once yes\n").expect("it can be written");
    let server = launch(dir.path(), |port| words(&format!("disque.conf --port {port} --bind 127.0.0.1")));
    let mut client = server.connect();
    await_recorded_jobs(&mut client, 8);
    assert_eq!(client.run("QLEN emails"), Value::Int(3));
    client.send(&["QLEN", "retry me"]);
    assert_eq!(client.reply(), Value::Int(1));
    client.send(&["QLEN", "two words"]);
    assert_eq!(client.reply(), Value::Int(0), "it had been delivered");
    client.send(&[&b"QLEN"[..], b"bin \x00q\xff\x0d\x0a\"x"]);
    assert_eq!(client.reply(), Value::Int(1), "an at-most-once job that was not delivered is");
    let counters = shown(&mut client, "D-8633cd53-JRASElh4+KrgYAjQELXHx3S4-ffff", "additional-deliveries");
    assert_eq!(counters, Value::Int(0), "a restart is no delivery");
    let text = fs::read_to_string(&conf).expect("it is text");
    assert!(text.contains("aof-enqueue-jobs-once no"), "{text}");
}

#[test]
fn a_controlled_restart_of_this_server_keeps_the_queues() {
    let dir = Scratch::new();
    let conf = dir.path().join("disque.conf");
    fs::write(&conf, "appendonly no\n").expect("it can be written");
    let launch = || launch(dir.path(), |port| words(&format!("disque.conf --port {port} --bind 127.0.0.1")));
    let mut server = launch();
    let mut client = server.connect();
    client.run("ADDJOB q waits 0 RETRY 0");
    client.run("ADDJOB p taken 0 RETRY 0");
    client.run("GETJOB FROM p");
    client.run("CONFIG SET aof-enqueue-jobs-once yes");
    client.run("CONFIG REWRITE");
    client.send(&["SHUTDOWN", "REWRITE-AOF"]);
    assert_eq!(server.wait(), Some(0));
    let server = launch();
    let mut client = server.connect();
    assert_eq!(bodies(&client.run("GETJOB NOHANG FROM q p")), ["waits"]);
    assert_eq!(client.run("CONFIG GET aof-enqueue-jobs-once"), words_value(&["aof-enqueue-jobs-once", "no"]));
    assert_eq!(info(&mut client, "aof_state"), "off");
}

fn words_value(words: &[&str]) -> Value {
    Value::Array(words.iter().map(|word| Value::bulk(*word)).collect())
}

/// What a start that fails says, and its exit status.
fn refusal(dir: &Path, more: &str) -> (Option<i32>, String) {
    let output = Command::new(PROGRAM)
        .args(words(&format!("--port {} --bind 127.0.0.1 --appendonly yes {more}", free_port())))
        .current_dir(dir)
        .stdin(Stdio::null())
        .output()
        .expect("the server program was built");
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn files_that_cannot_be_used_are_refused_by_name() {
    let dir = Scratch::new();
    let put = |name: &str, bytes: &[u8]| fs::write(dir.path().join(name), bytes).expect("it can be written");
    let recorded = |name: &str| fs::read(recorded(name)).expect("it is there");
    for (name, bytes, more, expected) in [
        (
            "disque.aof",
            recorded("appendonly-corrupt-framing.aof"),
            "",
            "Bad file format reading the append only",
        ),
        (
            "disque.aof",
            recorded("appendonly-truncated.aof"),
            "--aof-load-truncated no",
            "Unexpected end of file",
        ),
        ("disque.aof", b"hello".to_vec(), "--aof-load-truncated no", "Unexpected end of file"),
        ("disque.aof.2.log", Vec::new(), "", "the file disque.aof.2.base is missing"),
    ] {
        put(name, &bytes);
        let (code, text) = refusal(dir.path(), more);
        assert_eq!(code, Some(1), "{name}: {text}");
        assert!(text.contains(expected), "{name}: {text}");
        assert!(fs::read(dir.path().join(name)).expect("it is there") == bytes, "{name} is as it was");
        fs::remove_file(dir.path().join(name)).expect("it is there");
    }
    put("disque.aof.1.log", b"");
    put("disque.aof.1.base", &[b'x'; 200]);
    let (code, text) = refusal(dir.path(), "");
    assert!(code == Some(1) && text.contains("this is no append-only file"), "{text}");
    fs::remove_file(dir.path().join("disque.aof.1.log")).expect("it is there");
    fs::remove_file(dir.path().join("disque.aof.1.base")).expect("it is there");
    let once = "--appendonly no --aof-enqueue-jobs-once yes";
    let (code, text) = refusal(dir.path(), once);
    assert!(code == Some(1) && text.contains("can't open the append log file for reading"), "{text}");
}

#[test]
fn a_cut_file_of_rc1_is_cut_where_rc1_cuts_it() {
    for (name, size, jobs) in
        [("appendonly-truncated.aof", 2187, 7), ("appendonly-truncated-header.aof", 2352, 8)]
    {
        let dir = Scratch::new();
        fs::copy(recorded(name), dir.path().join("disque.aof")).expect("it can be copied");
        let server = start(dir.path(), "");
        await_recorded_jobs(&mut server.connect(), jobs);
        assert_eq!(fs::metadata(dir.path().join("disque.aof")).expect("it is there").len(), size);
    }
}

#[test]
fn damage_in_the_middle_costs_the_damaged_job_and_the_node_starts() {
    let dir = Scratch::new();
    let server = start(dir.path(), "");
    let mut client = server.connect();
    for n in 0..10 {
        client.run(&format!("ADDJOB q body{n} 0"));
    }
    kill(server);
    let path = dir.path().join("disque.aof.1.log");
    let mut bytes = fs::read(&path).expect("it is there");
    let at = bytes.windows(5).position(|window| window == b"body4").expect("bodies are not hidden");
    bytes[at] ^= 1;
    bytes.extend_from_slice(&[0; 4096]);
    fs::write(&path, &bytes).expect("it can be written");
    let server = start(dir.path(), "--logfile disque.log");
    let expected: Vec<String> = (0..10).filter(|n| *n != 4).map(|n| format!("body{n}")).collect();
    let mut client = server.connect();
    assert_eq!(bodies(&client.run("GETJOB COUNT 20 FROM q")), expected);
    assert_eq!(info(&mut client, "aof_load_damages"), "1");
    assert_eq!(info(&mut client, "aof_load_cut_bytes"), "4096");
    let log = fs::read_to_string(dir.path().join("disque.log")).expect("it is text");
    assert!(log.contains("the append-only file is damaged") && log.contains("short read"), "{log}");
    let now = fs::read(&path).expect("it is there");
    let whole = bytes.len() - 4096;
    assert!(
        now[..whole] == bytes[..whole] && !now[whole..].starts_with(&[0; 12]),
        "the zeros are cut off, nothing else"
    );
}

#[test]
fn one_process_at_a_time_uses_the_files() {
    let dir = Scratch::new();
    let _server = start(dir.path(), "");
    let (code, text) = refusal(dir.path(), "--cluster-config-file other.conf");
    assert_eq!(code, Some(1));
    assert!(text.contains("used by another process") && text.contains("disque.aof.lock"), "{text}");
}

/// Loading happens in slices, and clients are answered in between.
#[test]
fn clients_get_loading_errors_while_the_aof_loads() {
    let dir = Scratch::new();
    let mut server = start(dir.path(), "");
    let mut client = server.connect();
    let body = "x".repeat(1000);
    let many: Vec<u8> =
        (0..100).flat_map(|_| crate::support::request(&["ADDJOB", "q", &body, "0"])).collect();
    for _ in 0..1000 {
        client.send_raw(&many);
        (0..100).for_each(|_| drop(client.reply()));
    }
    client.send(&["SHUTDOWN"]);
    assert_eq!(server.wait(), Some(0));
    let port = free_port();
    // The server writes its pid file after it listens and before it loads. A FIFO holds it there until the request is sent.
    let pidfile = dir.path().join("pid");
    assert!(Command::new("mkfifo").arg(&pidfile).status().expect("mkfifo runs").success());
    let child = Command::new(PROGRAM)
        .args(words(&format!("--port {port} --bind 127.0.0.1 --appendonly yes --logfile disque.log")))
        .args(["--pidfile", "pid"])
        .current_dir(dir.path())
        .spawn()
        .expect("the server program was built");
    let mut server = Server { port, child, dir: Scratch::new() };
    let connected = || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok();
    wait_until("it listens", connected);
    let mut client = Connection::open(port);
    client.send(&["QLEN", "q"]);
    let _reader = fs::File::options().read(true).write(true).open(&pidfile).expect("it is there");
    assert_eq!(client.reply(), error("LOADING Disque is loading the dataset in memory"));
    wait_until("all is loaded", || client.run("QLEN q") == Value::Int(100_000));
    assert_eq!(info(&mut client, "loading"), "0");
    let log = fs::read_to_string(dir.path().join("disque.log")).expect("it is text");
    assert!(log.contains("append-only file loaded: ") && log.contains(" with 100000 jobs, "), "{log}");
    client.send(&["SHUTDOWN", "NOSAVE"]);
    server.wait();
}

#[test]
fn debug_loadaof_reloads_the_jobs() {
    let dir = Scratch::new();
    let server = start(dir.path(), "");
    let mut client = server.connect();
    for n in 0..100 {
        client.run(&format!("ADDJOB q body{n} 0"));
    }
    assert_eq!(client.run("DEBUG LOADAOF"), Value::ok());
    assert_eq!(client.run("QLEN q"), Value::Int(100));
    client.run("ADDJOB q more 0");
    assert_eq!(client.run("DEBUG LOADAOF"), Value::ok());
    assert_eq!(client.run("QLEN q"), Value::Int(101));
    let off = Server::start(&[]);
    assert_eq!(off.connect().run("DEBUG LOADAOF"), error("ERR the append-only file is off"));
}

/// The size that the process may give its files ends where a disk would be full, and grows again without a restart.
#[test]
fn a_full_disk_refuses_new_jobs_and_is_waited_for() {
    if lacks("prlimit") {
        return;
    }
    let dir = Scratch::new();
    let port = free_port();
    let arguments = words(&format!("--port {port} --bind 127.0.0.1 --appendonly yes --appendfsync always"));
    let child = Command::new("/bin/sh")
        .args(["-c", "ulimit -S -f 200; exec \"$0\" \"$@\"", PROGRAM])
        .args(&arguments)
        .current_dir(dir.path())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .spawn()
        .expect("there is a shell");
    let mut server = Server { port, child, dir };
    wait_until("it answers", || {
        let connected = std::net::TcpStream::connect(("127.0.0.1", port)).is_ok();
        connected && Connection::open(port).run("PING") == Value::status("PONG")
    });
    let (mut operator, mut producer) = (server.connect(), server.connect());
    let mut queued_early = server.connect();
    queued_early.run("MULTI");
    queued_early.run("ADDJOB q early 0");
    let body = "x".repeat(5000);
    let mut confirmed = Vec::new();
    loop {
        producer.send(&["ADDJOB", "q", &body, "0"]);
        wait_until("it is answered, or the disk is full", || {
            has_answer(&producer) || info(&mut operator, "aof_last_write_status") == "err"
        });
        if info(&mut operator, "aof_last_write_status") == "err" {
            break;
        }
        confirmed.push(text(&producer.reply()));
    }
    let full = &*format!("MISCONF Errors writing to the AOF file: {}", strerror(Errno::EFBIG));
    let mut worker = server.connect();
    assert_eq!(worker.run("PING"), error(full));
    assert_eq!(worker.run("ADDJOB q more 0"), error(full));
    let replies = ["MULTI", "GETJOB FROM q", "ADDJOB q more 0", "EXEC"].map(|line| text(&worker.run(line)));
    assert_eq!(replies[2..], [full, "EXECABORT Transaction discarded because of previous errors."]);
    assert_eq!(
        text(&queued_early.run("EXEC")),
        format!("EXECABORT Transaction discarded because of: {full}")
    );
    assert_eq!(worker.run("QLEN q"), Value::Int(confirmed.len() as i64 + 1), "reading goes on");
    let taken = ids(&worker.run("GETJOB FROM q"));
    assert_eq!(taken, confirmed[..1], "a worker can go on");
    let pid = server.child.id().to_string();
    let raised = Command::new("prlimit").args(["--pid", &pid, "--fsize=unlimited"]).status();
    assert!(raised.expect("prlimit runs").success());
    // The reply waits for its record until that is overdue.
    confirmed.extend(Some(text(&producer.reply())).filter(|reply| !reply.starts_with("IOERR")));
    wait_until("it is over", || info(&mut operator, "aof_last_write_status") == "ok");
    confirmed.push(text(&worker.run("ADDJOB q more 0")));
    server.child.kill().expect("it runs");
    server.child.wait().expect("it is ours");
    let again = start(server.dir.path(), "");
    let mut client = again.connect();
    for id in &confirmed {
        assert!(matches!(client.run(&format!("SHOW {id}")), Value::Array(_)), "{id} was confirmed");
    }
}

/// Whether something came that was not read.
pub fn has_answer(client: &Connection) -> bool {
    client.stream.set_nonblocking(true).expect("it can be set");
    let there = client.stream.peek(&mut [0]).is_ok_and(|n| n > 0);
    client.stream.set_nonblocking(false).expect("it can be set");
    there
}

/// The job of one damaged record comes back from the node with the other copy, long before it is due anywhere.
#[test]
fn a_node_whose_file_is_damaged_gets_its_copies_from_the_others() {
    let cluster = "--logfile disque.log";
    let (dir, other_dir) = (Scratch::new(), Scratch::new());
    let server = start(dir.path(), cluster);
    let other = start(other_dir.path(), cluster);
    let mut client = server.connect();
    join([&server, &other]);
    let add = |n: u32| format!("ADDJOB q body{n} 5000 REPLICATE 2 RETRY 3600");
    let jobs: Vec<String> = (0..10).map(|n| text(&client.run(&add(n)))).collect();
    kill(server);
    let path = dir.path().join("disque.aof.1.log");
    let mut bytes = fs::read(&path).expect("it is there");
    let at = bytes.windows(5).position(|window| window == b"body4").expect("bodies are not hidden");
    bytes[at] ^= 1;
    fs::write(&path, &bytes).expect("it can be written");
    let server = start(dir.path(), cluster);
    let mut client = server.connect();
    assert_eq!(info(&mut client, "aof_load_damages"), "1");
    wait_until("its copy is there again", || info(&mut client, "registered_jobs") == "10");
    assert_eq!(shown(&mut client, &jobs[4], "body"), Value::bulk("body4"));
    for client in [&mut client, &mut other.connect()] {
        let Value::Array(holders) = shown(client, &jobs[4], "nodes-delivered") else { panic!("a list") };
        assert_eq!(holders.len(), 2);
    }
    let log = fs::read_to_string(other_dir.path().join("disque.log")).expect("it is text");
    assert!(log.contains("a node has lost records"), "{log}");
}

/// What a start that failed had turned off was off at the next one.
#[test]
fn a_controlled_restart_that_fails_can_be_tried_again() {
    let dir = Scratch::new();
    fs::copy(recorded("appendonly-truncated.aof"), dir.path().join("disque.aof")).expect("it can be copied");
    let conf = dir.path().join("disque.conf");
    let text = "aof-enqueue-jobs-once yes\nappendonly yes\naof-load-truncated no\n";
    fs::write(&conf, text).expect("it can be written");
    let output = Command::new(PROGRAM)
        .args(words(&format!("disque.conf --port {} --bind 127.0.0.1", free_port())))
        .current_dir(dir.path())
        .stdin(Stdio::null())
        .output()
        .expect("the server program was built");
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(fs::read_to_string(&conf).expect("it is text"), text);
}

#[test]
fn failures_of_a_large_job_are_logged_without_its_body_and_survive_a_restart() {
    let dir = Scratch::new();
    let server = start(dir.path(), "");
    let mut client = server.connect();
    client.send(&["ADDJOB", "q", &"x".repeat(100_000), "0", "MAXDELIVERIES", "4"]);
    let id = text(&client.reply());
    for reason in ["", "REASON second", ""] {
        client.run("GETJOB FROM q");
        assert_eq!(client.run(&format!("NACK {id} DELAY 0 {reason}")), Value::Int(1));
    }
    let history = |client: &mut Connection| match client.run(&format!("SHOW {id} HISTORY")) {
        Value::Array(fields) => fields.into_iter().skip_while(|name| *name != Value::bulk("history")).nth(1),
        other => panic!("not a job: {other:?}"),
    };
    let before = history(&mut client);
    assert!(matches!(&before, Some(Value::Array(entries)) if entries.len() == 3), "{before:?}");
    let size = info_number(&mut client, "aof_current_size");
    assert!((100_000..110_000).contains(&size), "{size}");
    kill(server);

    let server = start(dir.path(), "");
    let mut client = server.connect();
    wait_until("it has loaded its files", || client.run("PING") == Value::status("PONG"));
    assert_eq!(
        (history(&mut client), shown(&mut client, &id, "last-error")),
        (before, Value::bulk("second"))
    );
    client.run("GETJOB FROM q");
    client.run(&format!("NACK {id}"));
    assert_eq!((client.run("QLEN q.dead"), client.run("DEBUG AUDIT")), (Value::Int(1), Value::ok()));
}
