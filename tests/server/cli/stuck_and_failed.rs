//! `disque --cluster stuck` and `failed` on real servers.

use std::process::{Command, Stdio};
use std::time::Duration;

use disque::resp::Value;

use crate::http::endpoints::Http;
use crate::http::statistics::fetch;
use crate::support::{Connection, Server};
use crate::tools::{addr_of, text, wait_until, wait_within};

/// Runs an action and returns its exit code and what it printed.
fn cluster(action: &str, server: &Server) -> (Option<i32>, String) {
    disque(&["--cluster", action], server)
}

pub fn disque(args: &[&str], server: &Server) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_disque"));
    command.args(["-p", &server.port.to_string()]).args(args).stdin(Stdio::null());
    let output = command.env_remove("DISQUE_PASSWORD").output().expect("the client runs");
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// Returns the server's sentence about why the jobs of a queue wait, up to its first number.
fn reason_of(client: &mut Connection, queue: &str) -> String {
    let Value::Array(fields) = client.run(&format!("QSTAT {queue} GLOBAL")) else { panic!("{queue} exists") };
    let sentence = fields.iter().skip_while(|name| **name != Value::Bulk(b"wait-text".to_vec())).nth(1);
    text(sentence.expect("its jobs wait")).chars().take_while(|letter| !letter.is_ascii_digit()).collect()
}

#[test]
fn stuck_gives_the_servers_reason_for_workers_at_another_node() {
    let nodes = Http::cluster::<3>(&[]);
    let [mut producer, mut worker] = [&nodes[0], &nodes[1]].map(|node| node.server.connect());
    producer.run("QCONF SET llm cost-rate 10/h");
    producer.run("QCONF SET embed limit llm rate 100/s");
    for queue in ["embed", "render"] {
        producer.run(&format!("ADDJOB {queue} x 0 COST 500"));
        fetch(&mut worker, queue);
        producer.run(&format!("ADDJOB {queue} x 0"));
    }
    worker.send(&["GETJOB", "FROM", "embed"]);
    wait_within(Duration::from_secs(60), "the jobs have waited for ten seconds", || {
        let Value::Array(fields) = producer.run("QSTAT render GLOBAL") else { return false };
        let seconds = fields.iter().skip_while(|name| **name != Value::Bulk(b"oldest".to_vec())).nth(1);
        matches!(seconds, Some(Value::Int(10..)))
    });
    let (code, output) = cluster("stuck", &nodes[2].server);
    let lines = Vec::from_iter(output.lines());
    assert_eq!((code, lines.len()), (Some(1), 2), "{output}");
    assert!(lines[0].contains(&reason_of(&mut producer, "embed")), "{output}");
    assert!(lines[0].ends_with(" See LIMIT GET llm"), "{output}");
    assert!(lines[1].contains(&reason_of(&mut producer, "render")), "{output}");
}

#[test]
fn stuck_says_of_each_queue_why_its_jobs_do_not_go_on() {
    let server = Server::start(&[]);
    assert_eq!(cluster("stuck", &server), (Some(0), "No stuck jobs.\n".to_owned()));
    let (mut worker, mut client) = (server.connect(), server.connect());
    client.run("ADDJOB forgotten a 0");
    client.run("ADDJOB paused a 0");
    client.run("PAUSE paused out");
    let abandoned = text(&client.run("ADDJOB abandoned a 0 RETRY 600"));
    worker.run("GETJOB FROM abandoned");
    assert_eq!(worker.run("PING"), Value::status("PONG"), "it has got the job");
    let gone = addr_of(&worker);
    drop(worker);
    wait_until("its connection is closed", || !text(&client.run("CLIENT LIST")).contains(&gone));
    let failing = text(&client.run("ADDJOB failing a 0 RETRY 600"));
    client.run("GETJOB FROM failing");
    client.run(&format!("NACK {failing} DELAY 1h REASON out-of-paper"));
    let (code, output) = cluster("stuck", &server);
    let lines: Vec<&str> = output.lines().collect();
    assert_eq!((code, lines.len()), (Some(1), 4), "{output}");
    assert!(
        lines[0].starts_with(&format!("abandoned: {abandoned} is leased to a disconnected worker.")),
        "{output}"
    );
    assert!(lines[1].starts_with("failing: 1 job has failed, and the next attempt is in "), "{output}");
    assert!(lines[1].ends_with(". Last error: out-of-paper"), "{output}");
    assert!(lines[2].starts_with("forgotten: 1 job waits, the oldest for "), "{output}");
    assert!(lines[2].contains(&reason_of(&mut client, "forgotten")), "{output}");
    assert!(lines[3].contains(&reason_of(&mut client, "paused")), "{output}");
    assert!(lines[3].ends_with(". To let them go: PAUSE paused none BCAST"), "{output}");
    client.run("PAUSE paused none BCAST");
    assert!(!cluster("stuck", &server).1.contains("To let them go"), "the advice helps");
    client.run("PAUSE pau* out FOR 1h");
    assert!(cluster("stuck", &server).1.contains("To let them go: PAUSE 'pau*' none BCAST"));
}

#[test]
fn failed_shows_dead_letters_and_how_to_try_them_again() {
    let server = Server::start(&[]);
    assert_eq!(cluster("failed", &server), (Some(0), "No dead letters.\n".to_owned()));
    let mut client = server.connect();
    client.run("QCONF SET sms dead-queue morgue");
    for queue in ["emails", "sms"] {
        let job = text(&client.run(&format!("ADDJOB {queue} a 0")));
        client.run(&format!("GETJOB FROM {queue}"));
        assert_eq!(client.run(&format!("NACK {job} DEAD REASON no-{queue}-today")), Value::Int(1));
    }
    let (code, output) = cluster("failed", &server);
    let lines: Vec<&str> = output.lines().collect();
    assert_eq!((code, lines.len()), (Some(1), 5), "{output}");
    assert!(lines[0].starts_with("queue ") && lines[0].ends_with("last error"), "{output}");
    for (line, queue) in [(1, "sms"), (2, "emails")] {
        let words: Vec<&str> = lines[line].split_whitespace().collect();
        let error = format!("no-{queue}-today");
        assert_eq!([words[0], words[2], words[3], words[5]], [queue, "1", "rejected", &error], "{output}");
    }
    let advice = format!("1 dead letter. To redrive them: disque -h 127.0.0.1 -p {} MOVE", server.port);
    assert_eq!(
        lines[3..],
        [format!("emails.dead: {advice} emails.dead"), format!("morgue: {advice} morgue")]
    );
    client.run("MOVE emails.dead");
    client.run("MOVE morgue");
    wait_until("they are back", || {
        ["emails", "sms"].iter().all(|queue| client.run(&format!("QLEN {queue}")) == Value::Int(1))
    });
    assert_eq!(cluster("failed", &server).0, Some(0));
}

#[test]
fn stuck_counts_each_failing_job_once() {
    let nodes = Http::cluster::<3>(&[]);
    let mut client = nodes[0].server.connect();
    client.run(&format!("ADDJOBS mail 0 BODIES {}", "x ".repeat(120)));
    for _ in 0..120 {
        let id = fetch(&mut client, "mail");
        client.run(&format!("NACK {id} DELAY 1h"));
    }
    let (_, output) = cluster("stuck", &nodes[1].server);
    assert!(output.starts_with("mail: 120 jobs have failed,") && output.lines().count() == 1, "{output}");
}

#[test]
fn a_worker_keeps_its_long_job_while_it_does_many_others() {
    let server = Server::start(&[]);
    let mut worker = server.connect();
    worker.run("CLIENT SETNAME host:42");
    worker.run("ADDJOB slow x 0");
    let slow = fetch(&mut worker, "slow");
    for _ in 0..150 {
        worker.run("ADDJOB quick x 0");
        let id = fetch(&mut worker, "quick");
        worker.run(&format!("ACKJOB {id}"));
    }
    assert_eq!(cluster("stuck", &server), (Some(0), "No stuck jobs.\n".to_owned()));
    assert!(disque(&["SHOW", &slow, "WORKER"], &server).1.contains("\nworker-name\nhost:42\n"));
}

#[test]
fn a_stack_trace_is_summarized_in_lists_and_shown_in_full_by_show() {
    let trace = "Traceback (most recent call last):\n  File \"a.py\", line 1\n\tf(\u{1b})\nKeyError: \"é\"\n";
    let server = Server::start(&[]);
    let mut client = server.connect();
    let [_, retrying] = [&["DEAD"][..], &["DELAY", "1h"]].map(|fate| {
        client.run("ADDJOB mail x 0");
        let id = fetch(&mut client, "mail");
        client.send(&[&["NACK", &id, "REASON", trace], fate].concat());
        assert_eq!(client.reply(), Value::Int(1));
        id
    });
    for action in ["stuck", "failed"] {
        let (_, output) = cluster(action, &server);
        assert!(output.contains(" KeyError: \"é\"\n") && !output.contains("Traceback"), "{output}");
    }
    let json = disque(&["--json", "--cluster", "failed"], &server).1;
    let letter = &serde_json::from_str::<serde_json::Value>(&json).expect("JSON")["letters"][0];
    assert_eq!(letter["error"], trace);
    assert!(letter["first_failed_seconds_ago"].as_u64().is_some_and(|ago| ago < 86_400), "{letter}");
    let (_, shown) = disque(&["--no-raw", "SHOW", &retrying], &server);
    let margin = " ".repeat("additional-deliveries: ".len());
    let lines = format!(
        "last):\n{margin}  File \"a.py\", line 1\n{margin}    f(\\u{{1b}})\n{margin}KeyError: \"é\"\n"
    );
    assert!(shown.contains(&lines), "{shown}");
}

#[test]
fn a_snoozed_job_is_not_stuck_but_one_whose_lease_has_expired_is() {
    let server = Server::start(&[]);
    let mut client = server.connect();
    client.run("ADDJOB mail x 0");
    let id = fetch(&mut client, "mail");
    assert_eq!(client.run(&format!("NACK {id} NOCOUNT DELAY 1h REASON busy")), Value::Int(1));
    assert_eq!(cluster("stuck", &server), (Some(0), "No stuck jobs.\n".to_owned()));
    client.run("ADDJOB slow x 0 RETRY 1 BACKOFF 1h");
    fetch(&mut client, "slow");
    wait_until("the lease expires", || cluster("stuck", &server).1.starts_with("slow: 1 job has failed"));
}
