//! HTTP connections: concurrency, limits, keep-alive, body framing, and clients that leave.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};

use disque::resp::Value;

use crate::http::endpoints::{Answer, Http, answer};
use crate::support::descriptor_limit;
use crate::tools::{alone, bodies, info_number, text, wait_blocked, wait_until};

/// A keep-alive connection.
struct Client(BufReader<TcpStream>);

/// A child process that another test is starting holds a copy of the socket, which would delay the close.
impl Drop for Client {
    fn drop(&mut self) {
        _ = self.0.get_ref().shutdown(std::net::Shutdown::Write);
    }
}

impl Client {
    fn open(http: &Http) -> Client {
        Client(BufReader::new(http.stream()))
    }

    fn send(&mut self, text: &str) {
        self.0.get_mut().write_all(text.as_bytes()).expect("the server reads");
    }

    fn start(&mut self, path: &str) {
        self.send(&format!("GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"));
    }

    fn start_post(&mut self, path: &str, headers: &str) {
        self.send(&format!(
            "POST {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\n{headers}\r\n"
        ));
    }

    fn post(&mut self, path: &str, body: &str) {
        self.start_post(path, &format!("Content-Length: {}\r\n", body.len()));
        self.send(body);
    }

    fn response(&mut self) -> Answer {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert!(self.0.read_line(&mut head).expect("a response comes") > 0, "closed after {head:?}");
        }
        let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        self.0.read_exact(&mut body).expect("the body comes");
        answer(&[head.into_bytes(), body].concat())
    }

    fn get(&mut self, path: &str) -> Answer {
        self.start(path);
        self.response()
    }
}

fn start(args: &[&str]) -> Http {
    Http::start(&[&["--http-commands", "yes"], args].concat())
}

#[test]
fn two_thousand_long_polls_and_two_hundred_producers_are_served_while_health_and_metrics_answer() {
    const JOBS_EACH: usize = 10;
    // A server that is short of descriptors runs as many requests as a quarter of them.
    let producers = (descriptor_limit() / 8 / JOBS_EACH).min(200);
    let poll_count = producers * JOBS_EACH;
    let _alone = alone();
    let http = start(&[]);
    let is_done = AtomicBool::new(false);
    let poll = |_| {
        let mut client = Client::open(&http);
        client.start("/getjob/from/q");
        client
    };
    let produce = |producer: usize| {
        let mut client = Client::open(&http);
        (0..JOBS_EACH).for_each(|job| drop(client.get(&format!("/addjob/q/{producer}-{job}/0")).json()));
    };
    let load = || {
        let mut polls: Vec<Client> = (0..poll_count).map(poll).collect();
        wait_blocked(&mut http.server.connect(), poll_count as u64);
        assert_eq!(http.metric("disque_queue_clients_waiting{queue=\"q\"}"), poll_count as f64);
        std::thread::scope(|scope| {
            (0..producers).for_each(|producer| drop(scope.spawn(move || produce(producer))))
        });
        polls
            .iter_mut()
            .map(|poll| poll.response().json()["result"][0][2].to_string())
            .collect::<BTreeSet<_>>()
    };
    let delivered = std::thread::scope(|scope| {
        let load = scope.spawn(load);
        while !is_done.swap(load.is_finished(), Ordering::Relaxed) {
            for path in ["/health/live", "/health/ready", "/metrics"] {
                assert_eq!(http.get(path).code, 200, "{path}");
            }
        }
        load.join().expect("all requests succeed")
    });
    assert_eq!(delivered.len(), poll_count);
    assert!(!http.get("/metrics").body.contains("code=\"503\""));
}

#[test]
fn neither_idle_connections_nor_long_polls_lock_out_health_checks() {
    let http = start(&["--maxclients", "11"]);
    let mut operator = http.server.connect();
    let mut polls: Vec<Client> = (0..10).map(|_| Client::open(&http)).collect();
    polls.iter_mut().for_each(|poll| poll.start("/getjob/from/q"));
    wait_blocked(&mut operator, 10);
    let refused = http.get("/ping");
    assert_eq!(
        (refused.code, refused.body.as_str()),
        (503, r#"{"error":"ERR max number of clients reached"}"#)
    );
    let mut idle: Vec<Client> = Vec::new();
    for _ in 0..100 {
        idle.push(Client::open(&http));
        assert_eq!(idle.last_mut().expect("just added").get("/health/live").code, 200);
    }
    assert_eq!(idle[0].0.read(&mut [0]).ok(), Some(0), "the oldest idle connection has made room");
    assert_eq!(idle[99].get("/metrics").code, 200);
    operator.run("ADDJOBS q 0 BODIES 0 1 2 3 4 5 6 7 8 9");
    polls.iter_mut().for_each(|poll| assert!(poll.response().json()["result"].is_array()));
}

#[test]
fn a_connection_outlives_its_session() {
    let http = start(&["--timeout", "1"]);
    let mut client = Client::open(&http);
    assert_eq!(client.get("/ping").code, 200);
    // The operator connects when the timeout is off, or it could be closed as well.
    wait_until("the session times out", || http.metric("disque_clients_connected") == 0.0);
    assert_eq!(client.get("/config/set/timeout/0").json()["result"], "OK");
    let id = client.get("/client/id").json()["result"].clone();
    let mut operator = http.server.connect();
    assert_eq!(operator.run(&format!("CLIENT KILL ID {id}")), Value::Int(1));
    wait_until("the session is closed", || info_number(&mut operator, "connected_clients") == 1);
    assert_eq!(client.get("/ping").code, 200);
    client.post("/multi-exec", r#"[["PING"],["NOSUCH"]]"#);
    assert_eq!(client.response().code, 400);
    assert_eq!(client.get("/ping").json()["result"], "PONG", "the transaction is over");
}

#[test]
fn bodies_may_be_chunked_and_may_wait_for_100_continue() {
    let http = start(&[]);
    let mut client = Client::open(&http);
    client.start_post("/addjob/q?0", "Transfer-Encoding: chunked\r\n");
    client.send("6\r\nGET /<\r\n2\r\na>\r\n0\r\n\r\n");
    assert_eq!(client.response().code, 200);
    client.start_post("/addjob/q?0", "Expect: 100-continue\r\nContent-Length: 8\r\n");
    assert_eq!(client.response().code, 100);
    client.send("GET /<b>");
    assert_eq!(client.response().code, 200);
    assert_eq!(bodies(&http.server.connect().run("GETJOB COUNT 9 FROM q")), ["GET /<a>", "GET /<b>"]);
    client.start_post("/addjob/q?0", "Expect: 100-continue\r\nContent-Length: 70000000\r\n");
    assert_eq!(client.response().code, 413);
}

#[test]
fn only_authenticated_callers_may_send_large_bodies() {
    let http = start(&["--requirepass", "sekret"]);
    let chunks = format!("4000\r\n{}\r\n", "x".repeat(0x4000)).repeat(4) + "0\r\n\r\n";
    for (token, code) in [("wrong", 413), ("sekret", 200)] {
        let mut client = Client::open(&http);
        client.start_post(
            "/addjob/q?0",
            &format!("Authorization: Bearer {token}\r\nTransfer-Encoding: chunked\r\n"),
        );
        client.send(&chunks);
        assert_eq!(client.response().code, code);
    }
}

#[test]
fn a_body_with_a_doubtful_length_runs_nothing() {
    let http = start(&[]);
    for (headers, body) in [
        ("Content-Length: 1\r\nContent-Length: 2\r\n", "ab"),
        ("Content-Length: +2\r\n", "ab"),
        ("Content-Length: 3\r\n", "ab"),
        ("Transfer-Encoding: chunked\r\n", "2\r\nab\r\n"),
    ] {
        let mut client = Client::open(&http);
        client.start_post("/addjob/q?0", headers);
        client.send(body);
        // The server may have refused the head and closed already.
        let _ = client.0.get_ref().shutdown(Shutdown::Write);
        assert_eq!(client.response().code, 400, "{headers}");
    }
    assert_eq!(http.server.connect().run("QLEN q"), Value::Int(0));
}

#[test]
fn a_client_that_closes_its_side_still_gets_its_response() {
    let http = start(&[]);
    let mut client = Client::open(&http);
    client.start("/ping");
    let id = client.response().json();
    client.start("/health/live");
    client.0.get_ref().shutdown(Shutdown::Write).expect("it is connected");
    assert_eq!((id["result"].as_str(), client.response().code), (Some("PONG"), 200));
}

#[test]
fn jobs_of_an_unfinished_pipeline_return_to_their_queue() {
    let http = start(&[]);
    let mut operator = http.server.connect();
    operator.run("ADDJOB q x 0 RETRY 3000");
    let mut client = Client::open(&http);
    client.post("/pipeline", r#"[["GETJOB","FROM","q"],["GETJOB","FROM","empty"]]"#);
    wait_blocked(&mut operator, 1);
    assert_eq!(operator.run("QLEN q"), Value::Int(0));
    drop(client);
    wait_until("the job is back", || operator.run("QLEN q") == Value::Int(1));
}

#[test]
fn jobs_return_unless_their_whole_response_was_written() {
    const JOBS: i64 = 24;
    let http = start(&[]);
    let mut operator = http.server.connect();
    // More than socket buffers hold.
    let add = format!("ADDJOB q {} 0 RETRY 3000", "x".repeat(1 << 20));
    (0..JOBS).for_each(|_| drop(operator.run(&add)));
    let mut client = Client::open(&http);
    client.start(&format!("/getjob/count/{JOBS}/from/q"));
    client.0.fill_buf().expect("the response begins");
    drop(client);
    wait_until("the jobs are back", || operator.run("QLEN q") == Value::Int(JOBS));
    assert_eq!(http.get("/getjob/from/q").code, 200);
    // This passes through the mailbox behind any jobs that are returned.
    http.get("/health/live");
    assert_eq!(operator.run("QLEN q"), Value::Int(JOBS - 1));
}

#[test]
fn at_most_once_jobs_of_an_unfinished_pipeline_return_to_their_queue() {
    let http = start(&[]);
    let mut operator = http.server.connect();
    operator.run("ADDJOB q x 0 RETRY 0");
    let mut client = Client::open(&http);
    client.post("/pipeline", r#"[["GETJOB","FROM","q"],["GETJOB","FROM","empty"]]"#);
    wait_blocked(&mut operator, 1);
    drop(client);
    wait_until("the job is back", || operator.run("QLEN q") == Value::Int(1));
    assert_eq!(http.get("/getjob/withcounters/from/q").json()["result"][0][6], 0, "no delivery has counted");
}

#[test]
fn at_most_once_jobs_return_if_the_client_leaves_without_reading() {
    let http = start(&[]);
    let mut operator = http.server.connect();
    // More than the client's socket buffer holds, and less than the server's.
    operator.run(&format!("ADDJOB q {} 0 RETRY 0", "x".repeat(1 << 20)));
    for (path, body) in [("/", r#"["GETJOB","FROM","q"]"#), ("/multi-exec", r#"[["GETJOB","FROM","q"]]"#)] {
        let mut client = Client::open(&http);
        client.post(path, body);
        client.0.fill_buf().expect("the response begins");
        drop(client);
        wait_until("the job is back", || operator.run("QLEN q") == Value::Int(1));
    }
    assert_eq!(http.get("/getjob/from/q").code, 200);
    http.get("/health/live");
    assert_eq!(operator.run("QLEN q"), Value::Int(0), "a delivered job stays delivered");
}

#[test]
fn a_client_that_has_left_behind_many_requests_gets_no_job() {
    let http = start(&[]);
    let mut operator = http.server.connect();
    let mut client = Client::open(&http);
    client.start("/getjob/from/q");
    wait_blocked(&mut operator, 1);
    client.send(&"GET /ping HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n".repeat(500));
    drop(client);
    http.get("/health/live");
    operator.run("ADDJOB q x 0 RETRY 0");
    wait_until("the job waits", || operator.run("QLEN q") == Value::Int(1));
}

#[test]
fn a_client_that_leaves_does_not_end_the_lease_of_the_next_worker() {
    let http = start(&[]);
    let mut operator = http.server.connect();
    let job = text(&operator.run("ADDJOB q x 0 RETRY 3000"));
    operator.run("ADDJOB witness x 0 RETRY 3000");
    let mut client = Client::open(&http);
    client.post("/pipeline", r#"[["GETJOB","COUNT",2,"FROM","q","witness"],["GETJOB","FROM","empty"]]"#);
    wait_blocked(&mut operator, 1);
    operator.run(&format!("NACK {job}"));
    assert_eq!(bodies(&operator.run("GETJOB FROM q")), ["x"]);
    drop(client);
    wait_until("its other job is back", || operator.run("QLEN witness") == Value::Int(1));
    assert_eq!(operator.run("QLEN q"), Value::Int(0));
}
