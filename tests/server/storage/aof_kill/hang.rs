//! A disk that does not answer: a thread of the server stands still in its call, and everything goes on that need not wait.
//! No time is measured: what must happen meanwhile is waited for, and what must not has had its chance.

use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;

use disque::resp::Value;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::in_own_process;
use super::trace::{Hang, Traced, spawn};
use crate::clusters::meet;
use crate::storage::aof::has_answer;
use crate::support::{Connection, Scratch, free_port};
use crate::tools::wait_until;

fn arguments(port: u16, more: &str) -> Vec<String> {
    let line = format!("--port {port} --bind 127.0.0.1 --cluster-node-timeout 1000 {more}");
    line.split(' ').map(str::to_owned).collect()
}

fn connect(port: u16) -> Connection {
    wait_until("the server listens", || TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok());
    let mut client = Connection::open(port);
    wait_until("it has loaded its file", || client.run("PING") == Value::status("PONG"));
    client
}

fn id(value: &Value) -> String {
    match value {
        Value::Status(id) => id.clone(),
        other => panic!("no ID: {other:?}"),
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        other => panic!("no text: {other:?}"),
    }
}

fn join(client: &mut Connection, others: &[u16]) {
    for port in others {
        meet(client, *port);
    }
    let size = format!("cluster_reachable_nodes:{}", others.len());
    wait_until("they are joined", || text(&client.run("CLUSTER INFO")).contains(&size));
}

/// When a node last heard of the only other one, and whether it thinks well of it.
fn heard(client: &mut Connection) -> (String, bool) {
    let lines = text(&client.run("CLUSTER NODES"));
    let line = lines.lines().find(|line| !line.contains("myself")).expect("there is another node");
    let words: Vec<&str> = line.split(' ').collect();
    (words[4].to_owned(), !words[2].contains("fail") && words[5] == "connected")
}

/// Gossip goes on: three more answers of the other node come, and it is not suspected then. In between it may be, if the
/// machine has so much to do that an answer takes a second.
fn gossip_goes_on(client: &mut Connection) {
    let mut last = heard(client).0;
    for _ in 0..3 {
        wait_until("the other node answers once more", || {
            let (now, well) = heard(client);
            let more = now != last;
            last = now;
            more && well
        });
    }
}

/// Traces a server while `act` runs on a thread of its own, and ends the server afterwards.
fn trace(dir: &Path, arguments: Vec<String>, act: impl FnOnce(&Hang) + Send + 'static) {
    let hang = Arc::new(Hang::default());
    let traced = Traced::start(dir, arguments);
    let pid = traced.pid();
    let seen = Arc::clone(&hang);
    let acting: JoinHandle<()> = std::thread::spawn(move || {
        let _end = End(pid);
        act(&seen);
    });
    traced.run_with(&hang);
    if let Err(panic) = acting.join() {
        std::panic::resume_unwind(panic);
    }
}

/// Ends the server, also when the test fails.
struct End(Pid);

impl Drop for End {
    fn drop(&mut self) {
        let _ = kill(self.0, Signal::SIGKILL);
    }
}

#[test]
fn a_hung_disk_blocks_neither_reads_nor_fetches_nor_gossip() {
    if !in_own_process("hang::a_hung_disk_blocks_neither_reads_nor_fetches_nor_gossip") {
        return;
    }
    for (policy, call) in [("always", Hang::SYNC), ("everysec", Hang::WRITE), ("no", Hang::WRITE)] {
        let (dir, other_dir) = (Scratch::new(), Scratch::new());
        let (port, other_port) = (free_port(), free_port());
        let other = spawn(other_dir.path(), arguments(other_port, "--appendonly no"));
        let line = format!("--appendonly yes --appendfsync {policy}");
        trace(dir.path(), arguments(port, &line), move |hang| {
            let (mut client, mut neighbour) = (connect(port), connect(other_port));
            join(&mut client, &[other_port]);
            let first = id(&client.run("ADDJOB q first 0 REPLICATE 1"));
            hang.begin(call);
            let mut producer = connect(port);
            producer.send(&["ADDJOB", "q", "second", "0", "REPLICATE", "1"]);
            wait_until("the disk hangs", || hang.hangs());
            assert_eq!(client.run("QLEN q"), Value::Int(2), "{policy}");
            let Value::Array(rows) = client.run("GETJOB NOHANG WITHCOUNTERS FROM q") else { panic!("a job") };
            assert!(format!("{rows:?}").contains(&format!("{:?}", Value::bulk(first.as_str()))), "{rows:?}");
            assert!(matches!(client.run(&format!("SHOW {first}")), Value::Array(_)));

            gossip_goes_on(&mut client);
            gossip_goes_on(&mut neighbour);
            let is_error = |reply: Value, code: &str| matches!(reply, Value::Error(text) if text.starts_with(code.as_bytes()));
            assert!(is_error(producer.reply(), "IOERR"), "{policy}: it is not confirmed before it is safe");
            assert!(is_error(client.run("ADDJOB q third 0 REPLICATE 1"), "MISCONF"), "{policy}");
            assert!(text(&client.run("INFO health")).contains("condition_disk_stalled"), "{policy}");
            hang.end();
            wait_until("jobs are accepted again", || {
                matches!(client.run("ADDJOB q fourth 0 REPLICATE 1"), Value::Status(_))
            });
        });
        other.end_now();
    }
}

/// Commands in the forms that store something. `ID` stands for a job, and `PEER` for the port of another node.
const STORING: &[&str] = &[
    "ADDJOB q x 0 REPLICATE 1 SYNC",
    "NACK ID REASON why",
    "ACKJOB ID RESULT done THEN ADDJOB next x 0 REPLICATE 1",
    "PAUSE q out",
    "PAUSE q all bcast FOR 1ms",
    "QCONF SET q max-deliveries 3",
    "QCONF DEL q",
    "QBIND topic q",
    "QUNBIND topic q",
    "QPURGE next",
    "CRON SET tick EVERY 1 QUEUE ticks BODY x",
    "CRON DEL tick",
    "ACL SETUSER ann on >secret +@all",
    "ACL DELUSER ann",
    "CLUSTER MEET 127.0.0.1 PEER",
    "CLUSTER LEAVING yes",
    "CLUSTER LEAVING no",
    "CLUSTER SAVECONFIG",
    "CONFIG SET appendfsync always",
    "BGREWRITEAOF",
    "INFO everything",
];

#[test]
fn the_event_loop_makes_no_call_that_can_wait_for_a_disk() {
    if !in_own_process("hang::the_event_loop_makes_no_call_that_can_wait_for_a_disk") {
        return;
    }
    let (dir, other_dir) = (Scratch::new(), Scratch::new());
    let (port, other_port) = (free_port(), free_port());
    let other = spawn(other_dir.path(), arguments(other_port, "--appendonly no"));
    trace(dir.path(), arguments(port, "--appendonly yes --maxmemory 4mb"), move |hang| {
        let mut client = connect(port);
        connect(other_port);
        assert!(!hang.take_calls_of_loop().is_empty(), "the files are opened at startup");
        let expect_no_call = |what: &str| assert_eq!(hang.take_calls_of_loop(), [""; 0], "{what}");
        let job = id(&client.run("ADDJOB q x 0 REPLICATE 1"));
        for command in STORING {
            let reply = client.run(&command.replace("ID", &job).replace("PEER", &other_port.to_string()));
            assert!(!matches!(reply, Value::Error(_)), "{command}: {reply:?}");
            expect_no_call(command);
        }
        let body = "x".repeat(100_000);
        (0..60).for_each(|_| _ = id(&client.run(&format!("ADDJOB large {body} 0 REPLICATE 1"))));
        client.run("GETJOB COUNT 10 FROM large");
        expect_no_call("spilling bodies, and reading them");
        for spec in disque::command::COMMANDS.iter().filter(|spec| spec.name != "shutdown") {
            for arguments in ["", " q", " q 1"] {
                let mut client = connect(port);
                client.run(&format!("{}{arguments}", spec.name));
            }
            expect_no_call(spec.name);
        }
    });
    other.end_now();
}

#[test]
fn sync_waits_for_the_disk_of_another_node_and_makes_nobody_else_wait() {
    if !in_own_process("hang::sync_waits_for_the_disk_of_another_node_and_makes_nobody_else_wait") {
        return;
    }
    let (dir, other_dir) = (Scratch::new(), Scratch::new());
    let (port, other_port) = (free_port(), free_port());
    let other = spawn(other_dir.path(), arguments(other_port, "--appendonly yes --appendfsync no"));
    trace(dir.path(), arguments(port, "--appendonly yes --appendfsync no"), move |hang| {
        let (mut client, mut neighbour) = (connect(port), connect(other_port));
        join(&mut neighbour, &[port]);
        wait_until("its file is known", || {
            matches!(neighbour.run("ADDJOB w x 5000 REPLICATE 2 SYNC"), Value::Status(_))
        });
        // Here the holder that was asked.
        hang.begin(Hang::SYNC);
        let mut producer = connect(other_port);
        producer.send(&["ADDJOB", "q", "safe", "0", "REPLICATE", "2", "SYNC"]);
        wait_until("the disk hangs", || hang.hangs());
        // Its confirmation would have come before that of this one, on the same link.
        wait_until("an ordinary job is confirmed", || {
            matches!(neighbour.run("ADDJOB q ordinary 5000 REPLICATE 2"), Value::Status(_))
        });
        assert!(!has_answer(&producer));
        let waiting = format!("{:?}", neighbour.run("JSCAN 0 COUNT 1000 STATE wait-repl REPLY id"));
        assert!(waiting.contains("D-"), "{waiting}");
        hang.end();
        client.run("PING");
        id(&producer.reply());
        // And the node itself.
        hang.begin(Hang::SYNC);
        let mut producer = connect(port);
        producer.send(&["ADDJOB", "q", "safe", "0", "REPLICATE", "1", "SYNC"]);
        wait_until("the disk hangs", || hang.hangs());
        id(&client.run("ADDJOB q ordinary 0 REPLICATE 1"));
        assert!(!has_answer(&producer));
        hang.end();
        client.run("PING");
        id(&producer.reply());
    });
    other.end_now();
}

#[test]
fn a_read_that_hangs_holds_up_only_its_connection_and_keeps_its_lease() {
    if !in_own_process("hang::a_read_that_hangs_holds_up_only_its_connection_and_keeps_its_lease") {
        return;
    }
    let (dir, port) = (Scratch::new(), free_port());
    trace(dir.path(), arguments(port, "--appendonly yes --maxmemory 2mb"), move |hang| {
        let (mut client, mut worker) = (connect(port), connect(port));
        let spilled = crate::storage::spill::add(&mut client, "q", 0..1, "RETRY 300ms").remove(0);
        crate::storage::spill::push_out(&mut client, "filler");
        hang.begin(Hang::READ);
        worker.send_raw(b"GETJOB WITHCOUNTERS FROM q\r\nPING\r\n");
        wait_until("the disk hangs", || hang.hangs());
        id(&client.run("ADDJOB other fresh 0"));
        assert!(matches!(client.run("GETJOB FROM other"), Value::Array(_)));
        assert_eq!(
            client.run("GETJOB TIMEOUT 1500 FROM q"),
            Value::NullArray,
            "five retry times have passed"
        );
        hang.end();
        client.run("PING");
        let jobs = worker.reply();
        assert_eq!(crate::limits::memory_relief::ids_of(&jobs), [spilled]);
        assert_eq!(crate::tools::bodies(&jobs), [crate::storage::spill::body(0)]);
        assert_eq!(worker.reply(), Value::status("PONG"));
    });
}
