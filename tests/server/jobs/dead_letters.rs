//! A thousand e-mails, sent by four workers of which some crash, some give up and some hang; 13 that cannot be sent, and 2
//! that kill whoever tries. One command tells the queue what to do about it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use disque::resp::Value;

use crate::support::{Connection, Server};
use crate::tools::{alone, info_number, text};

const EMAILS: usize = 1000;
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/emails.py");
/// Only a failing test takes so long.
const PATIENCE: Duration = Duration::from_secs(90);

/// Workers under a supervisor, which starts those again that have died.
struct Workers<'a> {
    port: u16,
    done: &'a Path,
    running: Vec<(&'static str, Child)>,
}

impl<'a> Workers<'a> {
    fn start(port: u16, done: &'a Path, kinds: &[&'static str]) -> Workers<'a> {
        let running = kinds.iter().map(|kind| (*kind, worker(port, kind, done))).collect();
        Workers { port, done, running }
    }

    fn supervise(&mut self) {
        for (kind, child) in &mut self.running {
            if child.try_wait().expect("it is ours").is_some() {
                *child = worker(self.port, kind, self.done);
            }
        }
    }
}

impl Drop for Workers<'_> {
    fn drop(&mut self) {
        for (_, child) in &mut self.running {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn worker(port: u16, kind: &str, done: &Path) -> Child {
    let mut python = Command::new("python3");
    python.arg(SCRIPT).arg(port.to_string()).arg(kind).arg(done);
    python.spawn().expect("python3 ran before")
}

fn numbers_in(done: &Path) -> BTreeSet<usize> {
    let text = fs::read_to_string(done).unwrap_or_default();
    // The last line may be half written.
    let whole = text.rfind('\n').map_or("", |end| &text[..end]);
    whole.lines().map(|line| line.parse().expect("a number")).collect()
}

/// The value of a field in a list of names and values.
fn field<'a>(list: &'a Value, name: &str) -> Option<&'a Value> {
    let Value::Array(items) = list else { panic!("no list: {list:?}") };
    items.chunks(2).find(|pair| pair[0] == Value::Bulk(name.into())).map(|pair| &pair[1])
}

fn length(client: &mut Connection, queue: &str) -> i64 {
    match client.run(&format!("QLEN {queue}")) {
        Value::Int(length) => length,
        other => panic!("{other:?}"),
    }
}

/// Has the workers go on until so many e-mails are sent and so many were given up, and no other job is left: a worker
/// notes an e-mail before it acknowledges it. How long it took.
fn until(workers: &mut Workers<'_>, client: &mut Connection, sent: usize, given_up: i64) -> Duration {
    let begin = Instant::now();
    loop {
        workers.supervise();
        let state = (numbers_in(workers.done).len(), length(client, "emails.dead"));
        let left = info_number(client, "registered_jobs");
        if state == (sent, given_up) && left == given_up as u64 {
            return begin.elapsed();
        }
        assert!(begin.elapsed() < PATIENCE, "sent, given up: {state:?}; {left} jobs are left");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn failing_emails_are_dead_lettered_and_all_others_are_sent() {
    if !Command::new("python3").arg("--version").output().is_ok_and(|output| output.status.success()) {
        return crate::support::skip_without("python3");
    }
    let _turn = alone();
    let server = Server::start(&[]);
    let mut client = server.connect();
    let told = client.run("QCONF SET emails retry 1s max-deliveries 5 backoff 50ms..200ms");
    assert_eq!(told, Value::Status("OK".into()));
    for number in 0..EMAILS {
        client.run(&format!("ADDJOB emails {number} 0"));
    }

    let done = server.dir.path().join("done");
    let mut workers = Workers::start(server.port, &done, &["steady", "crash", "raise", "hang"]);
    let took = until(&mut workers, &mut client, 985, 15);
    drop(workers);
    println!("985 of 1,000 e-mails were sent and 15 given up after {took:?}");
    assert_eq!(length(&mut client, "emails"), 0);

    let Value::Array(letters) = client.run("QPEEK emails.dead 100") else { panic!("no list") };
    let mut silent = 0;
    for letter in &letters {
        let Value::Array(parts) = letter else { panic!("no job: {letter:?}") };
        let shown = client.run(&format!("SHOW {}", text(&parts[1])));
        let story = field(&shown, "dead-letter").expect("it says why it is here");
        for (name, value) in [("from", "emails"), ("reason", "max-deliveries"), ("deliveries", "5")] {
            assert_eq!(field(story, name), Some(&Value::Bulk(value.into())), "{name} of {shown:?}");
        }
        match field(&shown, "last-error") {
            None => silent += 1,
            Some(error) => assert_eq!(*error, Value::Bulk("no such address".into())),
        }
    }
    assert_eq!((letters.len(), silent), (15, 2), "the two that kill say nothing");

    // The worker is repaired, and gets what was put aside once more.
    assert_eq!(client.run("MOVE emails.dead"), Value::ok());
    let mut workers = Workers::start(server.port, &done, &["repaired"]);
    until(&mut workers, &mut client, EMAILS, 0);
}
