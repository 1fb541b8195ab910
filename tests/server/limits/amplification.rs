//! Requests whose replies, records or parsed forms are many times their own size.

use std::io::{Read as _, Write as _};

use disque::resp::Value;

use crate::http::endpoints::Http;
use crate::storage::spill;
use crate::support::{Connection, Scratch, Server, request};
use crate::tools::{bodies, info_number, peak_rss_kib, text, wait_blocked, wait_until};

const TOO_LARGE: &str = "ERR The reply would exceed maxmemory-clients; ask for less at once";
const JSON: &str = "Content-Type: application/json\r\n";

fn start() -> (Server, Connection) {
    let server = Server::start(&["--maxmemory-clients", "16mb"]);
    let client = server.connect();
    (server, client)
}

#[track_caller]
fn assert_peak_below(server: &Server, megabytes: u64) {
    let peak = peak_rss_kib(server) / 1024;
    assert!(peak < megabytes, "the server took {peak} MB");
}

#[test]
fn command_docs_has_each_command_once() {
    let (_server, mut client) = start();
    let repeated = client.run(&format!("COMMAND DOCS{}", " addjob ADDJOB getjob".repeat(100)));
    assert!(repeated == client.run("COMMAND DOCS addjob getjob"));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn command_info_takes_no_more_memory_than_its_reply() {
    let (server, mut client) = start();
    client.run("CLIENT ID");
    let before = peak_rss_kib(&server) / 1024;
    client.send_raw(
        &[request(&[&["COMMAND", "INFO"], &["ping"; 100_000][..]].concat()), request(&["QUIT"])].concat(),
    );
    assert!(client.rest().starts_with(b"*100000\r\n*6\r\n$4\r\nping\r\n"));
    assert_peak_below(&server, before + 20);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn waitjob_refuses_to_repeat_a_result_beyond_the_limit() {
    let (server, mut client) = start();
    let job = text(&client.run("ADDJOB q x 0"));
    let wait = |times: usize| [&["WAITJOB"], &vec![job.as_str(); times][..]].concat();
    let mut blocked = server.connect();
    blocked.send(&wait(2000));
    wait_blocked(&mut client, 1);
    client.run(&format!("ACKJOB {job} RESULT {}", "r".repeat(65_000)));
    assert_eq!(text(&blocked.reply()), TOO_LARGE);
    client.send(&wait(2000));
    assert_eq!(text(&client.reply()), TOO_LARGE);
    client.send(&wait(3));
    assert!(matches!(client.reply(), Value::Array(rows) if rows.len() == 3 && rows[0] == rows[2]));
    assert_peak_below(&server, 80);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn clients_that_wait_for_the_same_jobs_share_their_results() {
    let (server, mut client) = start();
    let Value::Array(jobs) = client.run(&format!("ADDJOBS q 0 BODIES{}", " x".repeat(51))) else { panic!() };
    let jobs: Vec<String> = jobs.iter().map(text).collect();
    client.run(&format!("ACKJOB {} RESULT {}", jobs[1..].join(" "), "r".repeat(65_000)));
    let mut waiting: Vec<Connection> = (0..40).map(|_| server.connect()).collect();
    waiting.iter_mut().for_each(|it| it.send(&[&["WAITJOB".to_owned()], &jobs[..]].concat()));
    wait_blocked(&mut client, 40);
    assert_peak_below(&server, 80);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn qconf_does_not_multiply_a_long_name_by_repeated_fields() {
    let (server, mut client) = start();
    let name = "n".repeat(50_000);
    client.run(&format!("QCONF SET {name} retry 1m"));
    assert_eq!(client.run(&format!("QCONF SET {name}{} retry 2m", " retry 120".repeat(2000))), Value::ok());
    assert_eq!(text(&client.run(&format!("QCONF GET {name}{}", " retry".repeat(2000)))), TOO_LARGE);
    let Value::Array(rows) = client.run(&format!("QCONF GET {name} retry ttl retry")) else { panic!() };
    assert!(rows.len() == 3 && rows[0] == rows[2] && rows[0] != rows[1]);
    assert!(matches!(&rows[0], Value::Array(row) if text(&row[1]) == "2m"));
    assert_peak_below(&server, 80);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn replies_with_jobs_do_not_multiply_a_long_name_beyond_the_limit() {
    let (server, mut client) = start();
    let name = "n".repeat(100_000);
    client.run(&format!("ADDJOBS {name} 0 BODIES{}", " x".repeat(2000)));
    assert_eq!(text(&client.run(&format!("QPEEK {name} -2000"))), TOO_LARGE);
    assert_eq!(text(&client.run("JSCAN 0 BUSYLOOP REPLY all")), TOO_LARGE);
    assert_eq!(bodies(&client.run(&format!("QPEEK {name} 3"))).len(), 3);
    let mut left = 2000;
    for from in [name.as_str(), "PATTERN n*"] {
        let fetched = bodies(&client.run(&format!("GETJOB COUNT 2000 FROM {from}"))).len() as i64;
        assert!((100..170).contains(&fetched), "{fetched} jobs");
        left -= fetched;
        assert_eq!(client.run(&format!("QLEN {name}")), Value::Int(left));
    }
    assert_peak_below(&server, 100);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn a_transaction_whose_replies_exceed_the_limit_runs_whole_and_loses_its_connection() {
    let (server, mut client) = start();
    client.run(&format!("ADDJOBS {} 0 BODIES{}", "n".repeat(1000), " x".repeat(1000)));
    client.run("ADDJOB fetched x 0 RETRY 0");
    let peeks = format!("QPEEK {} 1000\r\n", "n".repeat(1000)).repeat(150);
    let mut greedy = server.connect();
    greedy.send_raw(format!("MULTI\r\n{peeks}GETJOB FROM fetched\r\nADDJOB last x 0\r\nEXEC\r\n").as_bytes());
    wait_until("it has run", || client.run("QLEN last") == Value::Int(1));
    assert!(greedy.rest().len() < 20 << 20);
    assert_eq!(client.run("QLEN fetched"), Value::Int(1));
    assert_peak_below(&server, 80);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn a_command_that_would_log_more_than_maxmemory_at_once_is_refused() {
    let server = Server::start(&["--maxmemory", "64mb", "--appendonly", "yes"]);
    let mut client = server.connect();
    client.send_raw((0..300).map(|n| format!("QBIND topic q{n}\r\n")).collect::<String>().as_bytes());
    (0..300).for_each(|_| assert_eq!(client.reply(), Value::ok()));
    let Value::Array(jobs) = client.run(&format!("ADDJOBS q 0 BODIES{}", " x".repeat(5000))) else {
        panic!()
    };
    let jobs: Vec<String> = jobs.iter().map(text).collect();
    let fan_out = text(&client.run(&format!("ADDJOB topic {} 0", "x".repeat(1 << 20))));
    assert!(fan_out.starts_with("OOM The AOF records for the queues bound to this topic"), "{fan_out}");
    for line in [
        format!("ADDJOBS {} 0 BODIES{}", "n".repeat(100_000), " x".repeat(3000)),
        format!("ACKJOB {} RESULT {}", jobs.join(" "), "r".repeat(65_000)),
    ] {
        assert!(text(&client.run(&line)).starts_with("OOM The AOF records"), "{line:.20}");
    }
    assert_eq!(client.run("QLEN q"), Value::Int(5000));
    assert_peak_below(&server, 80);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn a_burst_of_fan_outs_copies_no_body_for_each_queue_on_its_way_to_the_aof() {
    let dir = Scratch::new();
    let (server, mut client) = spill::start(dir.path(), "--maxmemory 64mb");
    (0..100).for_each(|queue| _ = client.run(&format!("QBIND topic q{queue}")));
    wait_until("the format changes", || spill::major_version(dir.path()) == 4);
    let bodies: String = (0..120).map(|number| format!(" {number:020000}")).collect();
    let words = format!("ADDJOBS topic 0 BODIES{bodies}");
    assert!(matches!(client.run(&words), Value::Array(_)));
    wait_until("all are queued", || client.run("QLEN q99") == Value::Int(120));
    assert_peak_below(&server, 80);
}

#[test]
fn a_topic_spills_each_body_once() {
    let dir = Scratch::new();
    let (_server, mut client) = spill::start(dir.path(), "--maxmemory 8mb");
    (0..50).for_each(|queue| _ = client.run(&format!("QBIND topic q{queue}")));
    let body = |number: usize| format!("{number:060000}");
    for number in 0..100 {
        assert!(text(&client.run(&format!("ADDJOB topic {} 0", body(number)))).starts_with("D-"));
    }
    wait_until("bodies have spilled", || info_number(&mut client, "spill_bodies") >= 1000);
    let size = info_number(&mut client, "spill_disk_bytes");
    assert!(size < 2 * 100 * 60_000, "the segments have {size} bytes");
    assert_eq!(bodies(&client.run("GETJOB COUNT 3 FROM q49")), Vec::from_iter((0..3).map(body)));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn an_http_command_with_too_many_arguments_is_refused_before_they_are_collected() {
    let http = Http::start(&["--http-commands", "yes"]);
    let answer = http.post("/", JSON, &format!(r#"["PING"{}]"#, ",0".repeat(3_000_000)));
    assert_eq!(
        (answer.code, answer.body.as_str()),
        (400, r#"{"error":"ERR a command has at most 1048576 arguments"}"#)
    );
    let answer = http.post("/pipeline", JSON, &format!(r#"[["PING"]{}]"#, ",[0]".repeat(2_000_000)));
    assert!(answer.code == 400 && answer.body.contains("at most 10000 commands"), "{}", answer.body);
    assert_peak_below(&http.server, 100);
}

#[test]
fn http_responses_that_nobody_reads_share_a_limit_and_refused_jobs_return() {
    let http = Http::start(&["--http-commands", "yes", "--maxmemory-clients", "16mb"]);
    let mut client = http.server.connect();
    // Each of these bytes takes six in JSON.
    client.run(&format!("ADDJOB q {} 0 RETRY 0", "\0".repeat(3_000_000)));
    let mut slow = http.stream();
    slow.write_all(b"GET /qpeek/q/1 HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n").expect("the server reads");
    slow.read_exact(&mut [0]).expect("the response begins");
    assert_eq!(http.get("/getjob/from/q").code, 507);
    wait_until("the job is back", || http.get("/qlen/q").json()["result"] == 1);
    drop(slow);
    wait_until("the memory is free again", || http.get("/getjob/from/q").code == 200);
}
