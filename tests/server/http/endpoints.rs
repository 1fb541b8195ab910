//! The HTTP port: metrics, health, the dashboard's API, and what it refuses.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpStream};
use std::time::Duration;

use disque::admin;
use disque::resp::Value;

use crate::clusters::join;
use crate::support::{PATIENCE, Server, free_port};
use crate::tools::{alone, text, wait_until};

/// What came back.
pub struct Answer {
    pub code: u16,
    head: String,
    pub body: String,
}

impl Answer {
    pub fn json(&self) -> serde_json::Value {
        assert_eq!(self.code, 200, "{}", self.body);
        serde_json::from_str(&self.body).expect("the answer is JSON")
    }
}

/// A server with an HTTP port.
pub struct Http {
    pub server: Server,
    pub port: u16,
}

impl Http {
    pub fn start(args: &[&str]) -> Http {
        let port = free_port();
        let number = port.to_string();
        let server = Server::start(&[&["--http-port", &number], args].concat());
        Http { server, port }
    }

    /// Nodes that all reach each other.
    pub fn cluster<const N: usize>(args: &[&str]) -> [Http; N] {
        let nodes = [(); N].map(|()| Http::start(args));
        join(nodes.iter().map(|node| &node.server));
        nodes
    }

    pub fn stream(&self) -> TcpStream {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).expect("HTTP is served");
        stream.set_read_timeout(Some(PATIENCE)).expect("a timeout can be set");
        stream
    }

    /// Sends these bytes and reads until the server closes.
    pub fn exchange(&self, bytes: &[u8]) -> Answer {
        let mut stream = self.stream();
        stream.write_all(bytes).expect("the server reads");
        let mut all = Vec::new();
        stream.read_to_end(&mut all).expect("an answer comes, and the end");
        answer(&all)
    }

    pub fn get_with(&self, path: &str, fields: &str) -> Answer {
        let request = format!("GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n{fields}\r\n");
        self.exchange(request.as_bytes())
    }

    pub fn get(&self, path: &str) -> Answer {
        self.get_with(path, "")
    }

    /// The first answer that covers the whole cluster: a node that takes more than a second is left out as silent.
    pub fn get_from_all(&self, path: &str, fields: &str) -> serde_json::Value {
        let mut told = serde_json::Value::Null;
        wait_until("no node is silent", || {
            let answer = self.get_with(path, fields);
            // `/metrics/queue` refuses to answer zero then.
            told = if answer.code == 503 { serde_json::Value::Null } else { answer.json() };
            told["silent"] == 0
        });
        told
    }

    pub fn post(&self, path: &str, fields: &str, body: &str) -> Answer {
        let length = body.len();
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\nContent-Length: {length}\r\n\
             {fields}\r\n{body}"
        );
        self.exchange(request.as_bytes())
    }

    pub fn metric(&self, series: &str) -> f64 {
        let all = self.get("/metrics").body;
        let value = all.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("{series} in\n{all}")).parse().expect("values are numbers")
    }
}

pub fn answer(bytes: &[u8]) -> Answer {
    let all = String::from_utf8_lossy(bytes).into_owned();
    let (head, body) = all.split_once("\r\n\r\n").unwrap_or_else(|| panic!("no HTTP: {all:?}"));
    let code = head.split(' ').nth(1).and_then(|code| code.parse().ok()).expect("a status line");
    Answer { code, head: head.to_owned(), body: body.to_owned() }
}

#[test]
fn metrics_include_every_family_and_count_jobs() {
    let http = Http::start(&[]);
    let mut connection = http.server.connect();
    for body in ["a", "b", "c"] {
        connection.run(&format!("ADDJOB mail {body} 0"));
    }
    connection.run("GETJOB FROM mail");
    connection.run("QCONF SET mail* dead-queue failed");
    let answer = http.get("/metrics");
    assert_eq!(answer.code, 200);
    assert!(answer.head.contains("Content-Type: text/plain; version=0.0.4; charset=utf-8"));
    let typed: Vec<&str> = answer.body.lines().filter_map(|line| line.strip_prefix("# TYPE ")).collect();
    let told: Vec<&str> = typed.iter().filter_map(|line| line.split(' ').next()).collect();
    let known: Vec<&str> = admin::metrics().map(|metric| metric.name).collect();
    assert_eq!(told, known);
    let has =
        |line: &str| assert!(answer.body.lines().any(|found| found == line), "{line} in\n{}", answer.body);
    has("disque_jobs{state=\"queued\"} 2");
    has("disque_queue_jobs{queue=\"mail\"} 2");
    has("disque_queue_jobs_in_flight{queue=\"mail\"} 1");
    has("disque_queue_jobs_in_total{queue=\"mail\"} 3");
    has("disque_queue_jobs_out_total{queue=\"mail\"} 1");
    has("disque_dead_letter_queue{queue=\"failed\"} 1");
    has("disque_command_calls_total{command=\"addjob\"} 3");
    has("disque_cluster_nodes{state=\"good\"} 1");
}

#[test]
fn queues_beyond_the_limit_are_summed() {
    let http = Http::start(&["--http-metrics-queues", "2"]);
    let mut connection = http.server.connect();
    for queue in ["a", "b", "b", "c", "c", "c"] {
        connection.run(&format!("ADDJOB {queue} x 0"));
    }
    let told = || -> BTreeMap<String, String> {
        let all = http.get("/metrics").body;
        let samples = all.lines().filter_map(|line| line.strip_prefix("disque_queue_jobs{"));
        let samples = samples.filter_map(|sample| sample.split_once("} "));
        samples.map(|(label, value)| (label.to_owned(), value.to_owned())).collect()
    };
    let expected = [("queue=\"b\"", "2"), ("queue=\"c\"", "3"), ("rest=\"yes\"", "1")];
    assert_eq!(told(), expected.map(|(label, value)| (label.to_owned(), value.to_owned())).into());
    connection.run("CONFIG SET http-metrics-queues 3");
    assert_eq!(told().len(), 3);
    assert!(!told().contains_key("rest=\"yes\""));
}

#[test]
fn the_queues_of_a_prefix_share_one_series() {
    let http = Http::start(&["--http-metrics-prefixes", "sync/*", "sync/gold*"]);
    let mut connection = http.server.connect();
    for queue in ["sync", "sync/a", "sync/a", "sync/b", "sync/b.dead", "sync/gold"] {
        connection.run(&format!("ADDJOB {queue} x 0"));
    }
    connection.run("GETJOB FROM sync/a");
    connection.run("PAUSE sync/b out");
    let samples = |name: &str| -> Vec<String> {
        let all = http.get("/metrics").body;
        all.lines().filter_map(|line| line.strip_prefix(name)).map(|rest| rest.replace('"', "")).collect()
    };
    let jobs = ["sync} 1", "sync/*} 2", "sync/*.dead} 1", "sync/gold*} 1"];
    assert_eq!(samples("disque_queue_jobs{queue="), jobs);
    assert_eq!(samples("disque_queue_paused{queue=\"sync/*\","), ["direction=in} 0", "direction=out} 0"]);
    assert!(!http.get("/metrics").body.contains("sync/a"), "no family has a series for one customer");
    connection.run("PAUSE sync/a out");
    assert_eq!(samples("disque_queue_paused{queue=\"sync/*\","), ["direction=in} 0", "direction=out} 1"]);
    connection.send(&["CONFIG", "SET", "http-metrics-prefixes", ""]);
    assert_eq!(connection.reply(), disque::resp::Value::ok());
    assert_eq!(samples("disque_queue_jobs{queue=").len(), 5);
}

#[test]
fn a_limit_shows_its_debt_and_the_jobs_that_it_holds_back_in_all_its_queues() {
    let http = Http::start(&[]);
    let mut connection = http.server.connect();
    for command in [
        "QCONF SET llm cost-rate 10/h",
        "QCONF SET embed limit llm",
        "QCONF SET summarize limit llm",
        "ADDJOB embed x 0 COST 500",
        "GETJOB NOHANG FROM embed",
        "ADDJOB embed x 0",
        "ADDJOB summarize x 0",
        "GETJOB NOHANG FROM embed summarize",
    ] {
        connection.run(command);
    }
    let metrics = http.get("/metrics").body;
    let value = |name: &str| -> Option<f64> {
        let series = format!("{name}{{limit=\"llm\",field=\"cost-rate\"}} ");
        metrics.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
    };
    assert_eq!(value("disque_limit_jobs_held"), Some(2.0), "{metrics}");
    assert!(value("disque_limit_level").is_some_and(|level| (-500.0..-490.0).contains(&level)), "{metrics}");
}

#[test]
fn a_lone_node_is_ready_unless_it_is_leaving() {
    let http = Http::start(&[]);
    assert_eq!((http.get("/health/live").code, http.get("/health/live").body.as_str()), (200, "alive\n"));
    assert_eq!((http.get("/health/ready").code, http.get("/health/ready").body.as_str()), (200, "ready\n"));
    http.server.connect().run("CLUSTER LEAVING yes");
    let answer = http.get("/health/ready");
    assert_eq!((answer.code, answer.body.as_str()), (503, "leaving the cluster\n"));
    assert_eq!(http.get("/health/live").code, 200);
    http.server.connect().run("CLUSTER LEAVING no");
    assert_eq!(http.get("/health/ready").code, 200);
}

#[test]
fn a_node_is_not_ready_exactly_while_addjob_answers_oom() {
    let http = Http::start(&["--maxmemory", "2mb"]);
    let mut connection = http.server.connect();
    let add = format!("ADDJOB q {} 0", "x".repeat(50_000));
    loop {
        let ready = http.get("/health/ready");
        let is_refused = text(&connection.run(&add)).starts_with("OOM");
        assert_eq!(ready.code, if is_refused { 503 } else { 200 }, "{}", ready.body);
        if is_refused {
            assert!(ready.body.starts_with("out of memory"), "{}", ready.body);
            break;
        }
    }
    assert_eq!(http.get("/health/ready?exclude=memory").code, 200);
    assert_eq!(http.get("/health/ready?exclude=disk").code, 400);
    connection.run("CANCEL IN q STATE waiting");
    assert_eq!(http.get("/health/ready").code, 200);
}

#[test]
fn a_stuck_event_loop_is_neither_alive_nor_ready() {
    let http = Http::start(&[]);
    http.server.connect().send(&["DEBUG", "SLEEP", "8"]);
    wait_until("the loop sleeps", || http.get("/health/live").code == 503);
    let answer = http.get("/health/ready");
    assert_eq!((answer.code, answer.body.as_str()), (503, "the event loop has not answered for 2 seconds\n"));
    wait_until("it is awake again", || http.get("/health/live").code == 200);
}

#[test]
fn only_health_checks_need_no_password() {
    let http = Http::start(&["--requirepass", "sekret", "--http-page", "yes"]);
    for path in ["/health/live", "/health/ready"] {
        assert_eq!(http.get(path).code, 200, "{path}");
    }
    for path in ["/metrics", "/", "/page.js", "/api/overview", "/api/queues", "/nothing"] {
        let refused = http.get(path);
        assert_eq!(refused.code, 401, "{path}");
        assert!(refused.head.to_lowercase().contains("www-authenticate: basic realm=\"disque\""));
        assert_eq!(http.get_with(path, "Authorization: Bearer sekre\r\n").code, 401, "{path}");
    }
    // user:sekret
    for field in ["Authorization: Basic dXNlcjpzZWtyZXQ=\r\n", "Authorization: Bearer sekret\r\n"] {
        assert_eq!(http.get_with("/metrics", field).code, 200);
        assert_eq!(http.get_with("/", field).code, 200);
    }
    let mut connection = http.server.connect();
    connection.run("AUTH sekret");
    connection.run("CONFIG SET requirepass other");
    assert_eq!(http.get_with("/metrics", "Authorization: Bearer sekret\r\n").code, 401);
}

#[test]
fn the_dashboard_is_off_by_default() {
    let http = Http::start(&[]);
    for path in ["/", "/page.js", "/api/overview", "/api/queue?name=q"] {
        assert_eq!(http.get(path).code, 404, "{path}");
    }
    http.server.connect().run("CONFIG SET http-page yes");
    for path in ["/", "/page.js", "/page.css", "/api/overview", "/api/queues"] {
        let answer = http.get(path);
        assert_eq!(answer.code, 200, "{path}");
        assert!(
            answer.head.contains("Content-Security-Policy: default-src 'none'; script-src 'self'"),
            "{path}"
        );
        assert!(answer.head.contains("X-Content-Type-Options: nosniff"), "{path}");
    }
    let foreign = http.exchange(b"GET /api/overview HTTP/1.0\r\nHost: evil.example\r\n\r\n");
    assert_eq!(foreign.code, 403, "a name that others can choose");
}

#[test]
fn the_dashboard_api_returns_queues_and_jobs_as_json() {
    let http = Http::start(&[]);
    let mut connection = http.server.connect();
    connection.send(&["ADDJOB", "<b>", "<script>alert(1)</script>", "0"]);
    let id = text(&connection.reply());
    connection.send(&[b"ADDJOB".as_slice(), b"raw\xff", b"\x00\xfe", b"0"]);
    connection.reply();
    // Not before: the page samples the queues by itself, and answers from its last sample for a while.
    connection.run("CONFIG SET http-page yes");
    let overview = http.get("/api/overview").json();
    assert_eq!(overview["nodes"][0]["myself"], true);
    let queues = http.get("/api/queues?sort=name").json();
    let names: Vec<_> =
        queues["queues"].as_array().expect("a list").iter().map(|queue| &queue["name"]).collect();
    assert_eq!(names, [&serde_json::json!("<b>"), &serde_json::json!({"base64": "cmF3/w=="})]);
    let found = http.get("/api/queues?find=B%3E&limit=1").json();
    assert_eq!(
        (&found["total"], &found["found"], &found["queues"][0]["name"]),
        (&2.into(), &1.into(), &"<b>".into())
    );
    let queue = http.get("/api/queue?name=%3Cb%3E").json();
    assert_eq!(queue["queue"]["waiting"], 1);
    let jobs = http.get("/api/jobs?queue=%3Cb%3E&state=waiting").json();
    assert_eq!(jobs["jobs"][0]["body"], "<script>alert(1)</script>");
    let raw = http.get("/api/jobs?queue=raw%ff").json();
    assert_eq!(raw["jobs"][0]["body"], serde_json::json!({"base64": "AP4="}));
    let job = http.get(&format!("/api/job?id={id}").replace('+', "%2B")).json()["job"].clone();
    assert_eq!((&job["state"], &job["queue"], &job["size"]), (&"waiting".into(), &"<b>".into(), &25.into()));
    assert_eq!(http.get("/api/job?id=D-1").code, 400);
    assert_eq!(http.get("/api/jobs?state=lost").code, 400);
    assert_eq!(http.get("/api/jobs?after=there").code, 400);
    assert_eq!(http.get("/api/queue?name=none").json()["queue"]["waiting"], 0);
}

#[test]
fn job_lists_resume_at_their_cursor() {
    let http = Http::start(&["--http-page", "yes"]);
    let mut connection = http.server.connect();
    (0..25).for_each(|number| drop(connection.run(&format!("ADDJOB q job-{number} 0"))));
    for order in ["", "&order=latest"] {
        let (mut after, mut seen) = (String::new(), Vec::new());
        loop {
            let page = http.get(&format!("/api/jobs?queue=q&limit=10{order}{after}")).json();
            assert_eq!(page["matches"], 25);
            let jobs = page["jobs"].as_array().expect("a list").clone();
            if jobs.is_empty() {
                break;
            }
            seen.extend(jobs.iter().map(|job| job["body"].as_str().expect("text").to_owned()));
            after = format!("&after={}", page["after"].as_str().expect("a place").replace('+', "%2B"));
        }
        // Jobs of one millisecond come in any order.
        seen.sort_by_key(|body| body["job-".len()..].parse::<u32>().expect("a number"));
        assert_eq!(seen, (0..25).map(|number| format!("job-{number}")).collect::<Vec<_>>());
    }
}

#[test]
fn the_dashboard_of_one_node_shows_the_whole_cluster() {
    let _alone = alone();
    let http = Http::start(&["--http-page", "yes"]);
    let others = [Server::start(&[]), Server::start(&[])];
    join([&http.server, &others[0], &others[1]]);
    for (number, server) in others.iter().enumerate() {
        let mut connection = server.connect();
        connection.run(&format!("ADDJOB q from-{number} 0 REPLICATE 1"));
        connection.run(&format!("ADDJOB q late-{number} 0 REPLICATE 1 DELAY 1000"));
    }
    // A node is asked for what it knows once it has said on its link what it understands.
    wait_until("all tell", || {
        let told = http.get("/api/queues").json();
        told["nodes"] == 3 && told["totals"]["waiting"] == 2 && told["totals"]["delayed"] == 2
    });
    let late = http.get_from_all("/api/jobs?state=delayed&find=LATE", "");
    assert_eq!((&late["matches"], &late["nodes"], &late["silent"]), (&2.into(), &3.into(), &0.into()));
    let id = late["jobs"][0]["id"].as_str().expect("an ID").replace('+', "%2B");
    wait_until("its node answers in time", || {
        let shown = http.get(&format!("/api/job?id={id}"));
        shown.code == 200 && shown.json()["job"]["state"] == "delayed"
    });
}

const OWN: &str = "X-Disque-Action: pause\r\nContent-Type: application/json\r\n";

#[test]
fn the_dashboard_runs_only_its_own_actions() {
    let http = Http::start(&["--http-page", "yes"]);
    let wish = |state: &str| format!(r#"{{"queue": "q", "state": "{state}"}}"#);
    http.post("/api/pause", OWN, &wish("in")).json();
    let mut connection = http.server.connect();
    assert_eq!(text(&connection.run("PAUSE q state")), "in");
    assert!(matches!(connection.run("ADDJOB q x 0"), Value::Error(text) if text.starts_with(b"PAUSED")));
    http.post("/api/pause", OWN, &wish("none")).json();
    assert_eq!(text(&connection.run("PAUSE q state")), "none");
    assert_eq!(http.post("/api/pause", OWN, &wish("gone")).code, 400);
    for (fields, why) in [
        ("Content-Type: application/json\r\n".to_owned(), "a form of another page cannot send the field"),
        (format!("{OWN}Origin: http://evil.example\r\n"), "another page"),
        (format!("{OWN}Sec-Fetch-Site: cross-site\r\n"), "another site"),
    ] {
        assert_eq!(http.post("/api/pause", &fields, &wish("all")).code, 403, "{why}");
    }
    assert_eq!(text(&connection.run("PAUSE q state")), "none");
    assert_eq!(http.get("/api/pause").code, 405);
    for path in ["/", "/metrics", "/api/queues", "/health/live", "/health/ready"] {
        assert_eq!(http.post(path, OWN, "{}").code, 405, "{path}");
    }
    assert_eq!(http.post("/api/delete", OWN, "{}").code, 404);
    connection.run("ADDJOB q x 0");
    let order = |what: &str| {
        http.post("/api/order", OWN, &format!(r#"{{"order": "{what}", "queue": "q", "state": "waiting"}}"#))
    };
    assert_eq!(order("flushall").code, 400);
    assert_eq!(order("end").json()["jobs"], 1);
    assert_eq!(http.post("/api/order", &format!("{OWN}Sec-Fetch-Site: cross-site\r\n"), "{}").code, 403);
}

#[test]
fn the_dashboard_shows_and_runs_schedules() {
    let http = Http::start(&["--http-page", "yes"]);
    let mut connection = http.server.connect();
    connection.run("CRON SET <b> EVERY 7d QUEUE q BODY x");
    let row = || http.get("/api/schedules").json()["schedules"][0].clone();
    let told = row();
    assert_eq!(
        (&told["name"], &told["schedule"], &told["paused"]),
        (&"<b>".into(), &"EVERY 7d".into(), &false.into())
    );
    let act = |action: &str| {
        let wish = format!(r#"{{"name": "<b>", "action": "{action}"}}"#);
        http.post("/api/schedule", OWN, &wish).code
    };
    assert_eq!((act("run"), act("pause")), (200, 200));
    assert_eq!(connection.run("QLEN q"), Value::Int(1));
    assert_eq!(row()["paused"], true);
    assert_eq!((act("resume"), act("shred")), (200, 400));
    assert_eq!(row()["paused"], false);
    assert_eq!(http.post("/api/schedule", "", "{}").code, 403);
}

#[test]
fn a_connection_carries_many_requests_and_their_pipelines() {
    let http = Http::start(&[]);
    let mut stream = http.stream();
    let three = "GET /health/live HTTP/1.1\r\n\r\nHEAD /health/live HTTP/1.1\r\n\r\n\
                 GET /health/ready HTTP/1.1\r\nConnection: close\r\n\r\n";
    stream.write_all(three.as_bytes()).expect("the server reads");
    let mut all = String::new();
    stream.read_to_string(&mut all).expect("the server closes after the last");
    assert_eq!(all.matches("HTTP/1.1 200 OK").count(), 3);
    assert_eq!(all.matches("alive\n").count(), 1, "HEAD has no body");
    assert!(all.ends_with("ready\n"));
}

#[test]
fn malformed_requests_get_an_error_status() {
    let http = Http::start(&[]);
    let long = format!("GET / HTTP/1.1\r\nX: {}\r\n\r\n", "x".repeat(70_000));
    let large = "POST /api/pause HTTP/1.1\r\nContent-Length: 100000\r\n\r\n".to_owned();
    let chunked = "POST /api/pause HTTP/1.1\r\nTransfer-Encoding: gzip, chunked\r\n\r\n".to_owned();
    let cases = [("*1\r\n$4\r\nPING\r\n\r\n".to_owned(), 400), (long, 431), (large, 413), (chunked, 501)];
    for (bytes, code) in cases {
        let mut stream = http.stream();
        // The server may close before it has read all.
        let _ = stream.write_all(bytes.as_bytes());
        let _ = stream.shutdown(Shutdown::Write);
        let mut all = Vec::new();
        let _ = stream.read_to_end(&mut all);
        assert_eq!(answer(&all).code, code, "{bytes:.60}");
    }
    assert_eq!(http.exchange(b"BREW / HTTP/1.0\r\n\r\n").code, 404);
    assert_eq!(http.exchange(b"BREW /metrics HTTP/1.0\r\n\r\n").code, 405);
}

#[test]
fn a_scrape_of_many_queues_holds_nobody_up() {
    let _alone = alone();
    let http = Http::start(&["--http-metrics-queues", "100000"]);
    let mut connection = http.server.connect();
    const QUEUES: usize = 10_000;
    for batch in 0..QUEUES / 500 {
        let wire: Vec<u8> = (0..500)
            .flat_map(|n| {
                crate::support::request(&["ADDJOB", &format!("queue-{:05}", batch * 500 + n), "x", "0"])
            })
            .collect();
        connection.send_raw(&wire);
        (0..500).for_each(|_| drop(connection.reply()));
    }
    let begin = std::time::Instant::now();
    let all = http.get("/metrics");
    let took = begin.elapsed();
    let told: BTreeSet<&str> =
        all.body.lines().filter(|line| line.starts_with("disque_queue_jobs{")).collect();
    assert_eq!(told.len(), QUEUES);
    let spent = http.metric("disque_http_loop_seconds_total");
    let longest = http.metric("disque_http_loop_max_seconds");
    // Not asserted: it depends on the machine. One request is about 512 queues, whatever there is to tell.
    println!(
        "scrape of {QUEUES} queues: {} bytes in {took:?}; the event loop spent {:?}, at most {:?} at a time",
        all.body.len(),
        Duration::from_secs_f64(spent),
        Duration::from_secs_f64(longest),
    );
    // Not before the queues are there: the page would answer from a sample of some of them.
    connection.run("CONFIG SET http-page yes");
    let queues = http.get("/api/queues?sort=jobs&limit=50").json();
    assert_eq!((&queues["total"], queues["queues"].as_array().map(Vec::len)), (&QUEUES.into(), Some(50)));
}

#[test]
fn a_port_that_is_taken_keeps_the_server_from_starting() {
    let http = Http::start(&[]);
    let output = std::process::Command::new(crate::tools::PROGRAM)
        .args(["--port", &free_port().to_string(), "--http-port", &http.port.to_string(), "--dir"])
        .arg(http.server.dir.path().join(".."))
        .args(["--cluster-config-file", &format!("taken-{}.conf", http.port)])
        .output()
        .expect("the program runs");
    let _ = std::fs::remove_file(http.server.dir.path().join(format!("../taken-{}.conf", http.port)));
    assert_eq!(output.status.code(), Some(1));
    let said =
        String::from_utf8_lossy(&output.stderr).into_owned() + &String::from_utf8_lossy(&output.stdout);
    assert!(said.contains("choose another port with --http-port"), "{said}");
}

const JSON: &str = "Content-Type: application/json\r\n";

#[test]
fn commands_run_over_http_once_they_are_turned_on() {
    let http = Http::start(&[]);
    assert_eq!(http.get("/addjob/emails/hello/0").code, 404, "they are off at first");
    http.server.connect().run("CONFIG SET http-commands yes");
    let added: serde_json::Value = http.get("/addjob/emails/hello%20world/0").json();
    let job = added["result"].as_str().expect("an ID").to_owned();
    let got = http.post("/", JSON, r#"["GETJOB","FROM","emails"]"#).json();
    assert_eq!(got, serde_json::json!({ "result": [["emails", job, "hello world"]] }));
    let many = format!(r#"[["ACKJOB","{job}"],["NOSUCH"],["QLEN","emails"]]"#);
    let answers = http.post("/pipeline", JSON, &many).json();
    assert_eq!(answers[0], serde_json::json!({ "result": 1 }));
    assert_eq!(answers[1], serde_json::json!({ "error": "ERR unknown command 'NOSUCH'" }));
    assert_eq!(answers[2], serde_json::json!({ "result": 0 }));
    let refused = http.post("/", JSON, r#"["ADDJOB","q","b","0","TTL","0"]"#);
    assert_eq!((refused.code, refused.body.as_str()), (400, r#"{"error":"ERR TTL must be a number > 0"}"#));
    assert_eq!(http.get("/metrics").code, 200, "the rest is where it was");
}

#[test]
fn cross_site_requests_cannot_run_commands() {
    let http = Http::start(&["--http-commands", "yes"]);
    let add = r#"["ADDJOB","q","evil","0"]"#;
    for fields in ["Content-Type: text/plain\r\n", "", &format!("{JSON}Origin: http://evil.example\r\n")] {
        assert_eq!(http.post("/", fields, add).code, 403, "{fields}");
    }
    for field in
        ["Referer: http://evil.example/\r\n", "User-Agent: Mozilla/5.0\r\n", "Sec-Fetch-Site: cross-site\r\n"]
    {
        assert_eq!(http.get_with("/addjob/q/evil/0", field).code, 403, "{field}");
    }
    assert_eq!(http.server.connect().run("QLEN q"), Value::Int(0));
}

#[test]
fn commands_over_http_need_the_password_as_a_bearer_token() {
    let http = Http::start(&["--http-commands", "yes", "--requirepass", "sekret"]);
    assert_eq!(http.get("/ping").code, 401);
    // any:sekret, which a browser would remember.
    assert_eq!(http.get_with("/ping", "Authorization: Basic YW55OnNla3JldA==\r\n").code, 401);
    let answer = http.get_with("/ping", "Authorization: Bearer sekret\r\n");
    assert_eq!(answer.json(), serde_json::json!({ "result": "PONG" }));
    let encoded = http.get_with("/ping", "Authorization: Bearer sekret\r\nUpstash-Encoding: base64\r\n");
    assert_eq!(encoded.json(), serde_json::json!({ "result": "UE9ORw==" }));
}

#[test]
fn a_waiting_getjob_is_answered_over_http_and_one_whose_client_left_gets_nothing() {
    let http = Http::start(&["--http-commands", "yes"]);
    let mut connection = http.server.connect();
    let blocked = |connection: &mut crate::support::Connection| -> String {
        text(&connection.run("INFO clients"))
            .lines()
            .find(|line| line.starts_with("blocked_clients:"))
            .map(str::to_owned)
            .unwrap_or_default()
    };
    let ask = |http: &Http| {
        let mut stream = http.stream();
        stream
            .write_all(b"GET /getjob/from/q HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n")
            .expect("it reads");
        stream
    };
    let leaves = ask(&http);
    wait_until("it waits", || blocked(&mut connection) == "blocked_clients:1");
    drop(leaves);
    wait_until("it waits no longer", || blocked(&mut connection) == "blocked_clients:0");
    let mut stays = ask(&http);
    wait_until("the other waits", || blocked(&mut connection) == "blocked_clients:1");
    connection.run("ADDJOB q late 0");
    let mut all = Vec::new();
    stays.read_to_end(&mut all).expect("an answer comes");
    assert_eq!(answer(&all).json()["result"][0][2], "late");
}
