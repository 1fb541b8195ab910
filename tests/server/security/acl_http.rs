//! Users over HTTP: commands, metrics, and what the web page shows and does.

use disque::resp::Value;

use crate::http::endpoints::Http;
use crate::support::Connection;
use crate::tools::text;

/// `tenant:secret`, as a browser sends it.
const TENANT: &str = "Authorization: Basic dGVuYW50OnNlY3JldA==\r\n";

fn bearer(user: &str) -> String {
    format!("Authorization: Bearer {user}:secret\r\n")
}

/// A server with three users, and the ID of a job that is not the tenant's.
fn start() -> (Http, Connection, String) {
    let http = Http::start(&["--http-page", "yes", "--http-commands", "yes", "--audit-log", "audit.log"]);
    let mut operator = http.server.connect();
    for command in [
        "ACL SETUSER operator on >secret ~* +@all",
        "ACL SETUSER tenant on >secret ~mine.* +@all",
        "ACL SETUSER viewer on >secret %R~* +@inspect",
        "ACL SETUSER producer on >secret ~* +@produce",
        "AUTH operator secret",
        "ACL SETUSER default off",
        "CRON SET nightly EVERY 1d QUEUE elsewhere BODY payslip",
    ] {
        let reply = operator.run(command);
        assert!(!matches!(reply, Value::Error(_)), "{command}: {}", text(&reply));
    }
    operator.run("ADDJOB mine.a shown 0");
    let job = text(&operator.run("ADDJOB theirs payslip 0"));
    (http, operator, job)
}

#[test]
fn the_dashboard_and_metrics_hide_the_queues_of_other_users() {
    let (http, mut operator, job) = start();
    let over = text(&operator.run("ADDJOB theirs x 0"));
    operator.run(&format!("ACKJOB {over} RESULT payslip"));
    operator.run("QCONF SET theirs retry 5");
    let tells = |body: &str| body.contains("theirs") || body.contains("payslip") || body.contains("nightly");
    // The page may have figures of a moment ago.
    crate::tools::wait_until("the page has the queues", || {
        tells(&http.get_with("/api/queues", &bearer("viewer")).body)
    });
    for (path, status) in [
        ("/metrics", 403),
        ("/api/queues", 200),
        ("/api/queue?name=theirs", 403),
        ("/api/jobs", 200),
        ("/api/jobs?queue=theirs", 403),
        ("/api/jobs?state=done", 200),
        ("/api/policy?name=theirs", 403),
        (&format!("/api/jobs?queue=mine.a&find={job}"), 200),
        (&format!("/api/job?id={job}"), 404),
        (&format!("/api/job?id={over}"), 404),
        ("/api/schedules", 200),
    ] {
        assert!(tells(&http.get_with(path, &bearer("operator")).body), "{path}");
        let answer = http.get_with(path, TENANT);
        assert_eq!((answer.code, tells(&answer.body)), (status, false), "{path}: {}", answer.body);
        assert_eq!(http.get_with(path, &bearer("producer")).code, 403, "{path}");
        assert_eq!(http.get_with(path, "").code, 401, "{path}");
    }
    let queues = http.get_with("/api/queues", TENANT).json();
    assert_eq!([&queues["total"], &queues["totals"]["waiting"]], [1, 1]);
    for (query, status) in [("", 403), ("?queue=theirs", 403), ("?queue=mine.a", 200)] {
        assert_eq!(http.get_with(&format!("/api/job-ids{query}"), TENANT).code, status, "{query}");
    }
    assert!(http.get_with("/api/jobs?queue=mine.a", TENANT).body.contains("shown"));
    assert_eq!(http.get_with("/metrics", &bearer("viewer")).code, 200);
}

#[test]
fn dashboard_actions_run_and_are_audited_as_their_user() {
    let (http, mut operator, _) = start();
    operator.run("QBIND mine.topic bound");
    operator.run("PAUSE mine.topic out");
    for (user, path, body, status) in [
        ("tenant", "/api/pause", r#"{"queue":"mine.topic","state":"none"}"#, 403),
        ("tenant", "/api/pause", r#"{"queue":"theirs","state":"all"}"#, 403),
        ("viewer", "/api/pause", r#"{"queue":"theirs","state":"all"}"#, 403),
        ("tenant", "/api/pause", r#"{"queue":"mine.a","state":"in"}"#, 200),
        ("tenant", "/api/order", r#"{"order":"end","queue":"theirs","state":"waiting"}"#, 403),
        ("tenant", "/api/order", r#"{"order":"end","queue":"mine.a","state":"waiting"}"#, 200),
        ("tenant", "/api/schedule", r#"{"name":"nightly","action":"run"}"#, 403),
        ("operator", "/api/schedule", r#"{"name":"nightly","action":"pause"}"#, 200),
    ] {
        let fields = bearer(user) + "Content-Type: application/json\r\nX-Disque-Action: yes\r\n";
        let answer = http.post(path, &fields, body);
        assert_eq!(answer.code, status, "{user} {body}: {}", answer.body);
    }
    assert_eq!(
        ["theirs", "mine.a"].map(|queue| operator.run(&format!("QLEN {queue}"))),
        [1, 0].map(Value::Int)
    );
    let log = std::fs::read_to_string(http.server.dir.path().join("audit.log")).expect("it is there");
    assert!(log.contains(r#" operator] "CRON" "PAUSE" "nightly""#), "{log}");
}

#[test]
fn each_request_on_a_connection_runs_as_its_own_user() {
    let (http, mut operator, _) = start();
    let request = |user, more| format!("GET /qlen/theirs HTTP/1.1\r\nHost: h\r\n{}{more}\r\n", bearer(user));
    let both =
        http.exchange((request("operator", "") + &request("tenant", "Connection: close\r\n")).as_bytes());
    assert!(both.body.starts_with(r#"{"result":1}"#) && both.body.contains("NOPERM"), "{}", both.body);
    assert_eq!(http.get_with("/qlen/mine.a", TENANT).code, 401, "browsers send HTTP basic unasked");
    assert_eq!(http.get_with("/qlen/mine.a", &bearer("tenant")).json()["result"], 1);
    operator.run("ACL SETUSER tenant off");
    assert_eq!(http.get_with("/qlen/mine.a", &bearer("tenant")).code, 401);
}

#[test]
fn denied_requests_are_in_the_acl_log_without_passwords_or_arguments() {
    let (http, mut operator, _) = start();
    assert_eq!(http.get_with("/addjob/q/hidden/0", "Authorization: Bearer viewer:hidden\r\n").code, 401);
    assert_eq!(http.get_with("/api/queues", "Authorization: Bearer hidden:hidden\r\n").code, 401);
    assert_eq!(http.get_with("/metrics", TENANT).code, 403);
    let mut log = String::new();
    crate::tools::wait_until("the last one is logged", || {
        let Value::Array(entries) = operator.run("ACL LOG") else { panic!("ACL LOG gives a list") };
        log = entries.iter().map(crate::security::acl::all_text).collect();
        log.contains("/metrics")
    });
    for entry in [
        "reason auth context toplevel object /addjob username viewer",
        "reason auth context toplevel object /api/queues username default",
        "reason command context toplevel object /metrics username tenant",
    ] {
        assert!(log.contains(entry) && !log.contains("hidden"), "{entry}: {log}");
    }
}
