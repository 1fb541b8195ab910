//! The dashboard's API for debugging failures, and the counts for autoscalers.

use std::io::{Read as _, Write as _};
use std::net::Shutdown;

use disque::resp::Value as Reply;
use serde_json::{Value, json};

use crate::http::endpoints::Http;
use crate::http::statistics::fetch;
use crate::support::Connection;
use crate::tools::{alone, freeze, text, wait_blocked, wait_until};

const TENANT: &str = "Authorization: Bearer shop:secret\r\n";
const ACTION: &str = "Content-Type: application/json\r\nX-Disque-Action: yes\r\n";

/// Fetches a job of the queue, fails it with these options of NACK, and returns its ID.
fn fail(worker: &mut Connection, queue: &str, options: &[&str], reason: &str) -> String {
    let id = fetch(worker, queue);
    worker.send(&[&["NACK", &id, "REASON", reason], options].concat());
    assert_eq!(worker.reply(), Reply::Int(1));
    id
}

/// Waits until the value at a JSON pointer of a response is the expected one, since scans are cached.
fn wait_for(node: &Http, path: &str, pointer: &str, expected: Value) -> Value {
    let mut answer = Value::Null;
    wait_until(&format!("{path} has {expected} at {pointer}"), || {
        answer = node.get(path).json();
        answer.pointer(pointer) == Some(&expected)
    });
    answer
}

fn query(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02x}")).collect()
}

/// Redrives a group of the queue `mail` as the dashboard does, and returns the number of jobs.
fn redrive(node: &Http, error: &str) -> Value {
    let ids = node.get(&format!("/api/resume?queue=mail&error={}", query(error))).json()["ids"].take();
    let action = json!({ "order": "queue", "queue": "mail", "state": "dead", "ids": ids });
    node.post("/api/order", ACTION, &action.to_string()).json()["jobs"].take()
}

#[test]
fn failures_are_grouped_by_exception_and_one_group_is_redriven() {
    let nodes = Http::cluster::<3>(&["--http-page", "yes"]);
    let frames = "  File \"mail.py\", line 3\n    send(job)\n".repeat(200);
    for (number, node) in nodes.iter().enumerate() {
        let mut worker = node.server.connect();
        worker.run("ADDJOBS mail 0 BODIES a b c");
        fail(
            &mut worker,
            "mail",
            &["DEAD"],
            &format!("Traceback (most recent call last):\n{frames}KeyError: {number}"),
        );
        fail(&mut worker, "mail", &["DEAD"], "KeyError: 7");
        fail(&mut worker, "mail", if number == 0 { &["DELAY", "1h"] } else { &["DEAD"] }, "OSError: full");
    }
    let groups = wait_for(&nodes[0], "/api/causes", "/groups/0/count", json!(6))["groups"].take();
    let summary = |group: &Value| json!([group["error"], group["state"], group["count"], group["uniform"]]);
    let expected = json!([
        ["KeyError: *", "dead", 6, false],
        ["OSError: full", "dead", 2, true],
        ["OSError: full", "retrying", 1, true]
    ]);
    assert_eq!(groups.as_array().expect("a list").iter().map(summary).collect::<Value>(), expected);
    assert!(groups[0]["first"].as_u64() <= groups[0]["last"].as_u64());
    assert_eq!(
        nodes[1].get_from_all(&format!("/api/jobs?state=dead&error={}", query("KeyError: 99")), "")["matches"],
        6
    );
    assert_eq!(redrive(&nodes[0], "KeyError: *"), 6);
    wait_for(&nodes[0], "/api/causes", "/total", json!(2));
}

#[test]
fn a_redrive_takes_one_status_code_and_all_names() {
    let nodes = Http::cluster::<2>(&["--http-page", "yes"]);
    for (number, name) in ["ann", "bob", "eve", "joe"].into_iter().enumerate() {
        let mut worker = nodes[number % 2].server.connect();
        let status = ["429 Too Many Requests", "404 Not Found"][number / 3];
        worker.run("ADDJOBS mail 0 BODIES a b");
        let error = format!("HTTPStatusError: Client error '{status}' for url 'https://example.com/{name}'");
        fail(&mut worker, "mail", &["DEAD"], &error);
        fail(&mut worker, "mail", &["DEAD"], &format!("LookupError: no mailbox for {name}"));
    }
    let groups = wait_for(&nodes[0], "/api/causes", "/groups/0/count", json!(4))["groups"].take();
    assert_eq!(groups[0]["error"], "LookupError: no mailbox for <name>");
    let alike =
        nodes[0].get(&format!("/api/causes?error={}", query("LookupError: no mailbox for eve"))).json();
    assert_eq!(alike["groups"][0]["count"], 4);
    for (group, jobs) in [4, 3, 1].into_iter().enumerate() {
        assert_eq!(redrive(&nodes[0], groups[group]["error"].as_str().expect("a text")), jobs);
    }
}

#[test]
fn a_snoozed_job_is_delayed_and_has_not_failed() {
    let [node, other] = Http::cluster(&["--http-page", "yes"]);
    let mut worker = other.server.connect();
    let (snooze, failure) = (&["NOCOUNT", "DELAY", "1h"][..], &["DELAY", "1h"][..]);
    for (queue, first, last, state, failures) in [
        ("healthy", snooze, snooze, "delayed", 0),
        ("recovered", failure, snooze, "delayed", 1),
        ("failing", snooze, failure, "retrying", 1),
    ] {
        worker.run(&format!("ADDJOB {queue} x 0"));
        let id = fail(&mut worker, queue, first, "first");
        worker.run(&format!("ENQUEUE {id}"));
        fail(&mut worker, queue, last, "last");
        let job = node.get_from_all(&format!("/api/jobs?queue={queue}&state={state}"), "")["jobs"][0].take();
        assert_eq!((&job["state"], &job["failures"]), (&json!(state), &json!(failures)), "{queue}");
        assert_eq!(job["failure"].is_null(), failures == 0, "{queue}");
    }
    let only_failing = json!([{ "name": "failing", "dead": 0, "retrying": 1 }]);
    let queues = wait_for(&node, "/api/queues", "/failing/queues", only_failing);
    assert_eq!(queues["totals"]["delayed"], 2);
    assert_eq!(node.get_from_all("/api/causes", "")["total"], 1);
    assert_eq!(worker.run("ENQUEUE IN healthy STATE retrying"), Reply::Int(1), "as in earlier releases");
}

#[test]
fn an_action_on_listed_jobs_is_one_command_for_200() {
    let nodes = Http::cluster::<2>(&["--http-page", "yes"]);
    for node in &nodes {
        let mut worker = node.server.connect();
        worker.run(&format!("ADDJOBS mail 0 BODIES {}", "x ".repeat(151).trim()));
        (0..151).for_each(|_| drop(fail(&mut worker, "mail", &["DEAD"], "no")));
    }
    let list = wait_for(&nodes[0], "/api/causes", "/groups/0/count", json!(302));
    assert_eq!(list["total"], 1);
    let mut ids = nodes[0].get("/api/job-ids?state=dead").json()["ids"].take();
    ids.as_array_mut().expect("a list").truncate(300);
    let redrive = json!({ "order": "queue", "queue": "mail", "state": "dead", "ids": ids }).to_string();
    assert_eq!(nodes[0].post("/api/order", ACTION, &redrive).json()["jobs"], 300);
    assert_eq!(nodes[0].metric("disque_command_calls_total{command=\"enqueue\"}"), 2.0);
    wait_for(&nodes[0], "/api/jobs?state=dead", "/matches", json!(2));
}

#[test]
fn a_search_ends_when_its_client_has_left() {
    let [node, other] = Http::cluster(&["--http-page", "yes"]);
    let search = |is_frozen: bool| {
        // The search waits a second for a frozen node.
        let _frozen = is_frozen.then(|| freeze(&other.server));
        let (mut stream, mut response) = (node.stream(), String::new());
        stream
            .write_all(b"GET /api/jobs?find=a HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
            .expect("the server reads");
        stream.shutdown(Shutdown::Write).expect("the connection is open");
        stream.read_to_string(&mut response).expect("the server closes the connection");
        response
    };
    wait_until("a client that has only half-closed gets a quick result", || {
        search(false).starts_with("HTTP/1.1 200")
    });
    wait_until("a slow search ends without a response", || search(true).is_empty());
}

#[test]
fn a_jobs_id_leads_to_its_dead_letter_for_its_tenant_only() {
    let http = Http::start(&["--http-page", "yes"]);
    let mut worker = http.server.connect();
    worker.run("ACL SETUSER shop on >secret ~shop.* +@all");
    let [own, kept, foreign] =
        [("shop.mail", ""), ("shop.mail", " KEEP 1h"), ("other", "")].map(|(queue, options)| {
            worker.run(&format!("ADDJOB {queue} x 0{options}"));
            query(&fail(&mut worker, queue, &["DEAD"], "no"))
        });
    let get = |path: String| http.get_with(&path, TENANT);
    assert_eq!(get(format!("/api/job?id={own}")).json()["job"]["queue"], "shop.mail.dead");
    assert_eq!(get(format!("/api/job?id={kept}")).json()["job"]["queue"], "shop.mail.dead");
    assert_eq!(get(format!("/api/jobs?state=dead&find={own}")).json()["matches"], 1);
    assert_eq!(get(format!("/api/job?id={foreign}")).code, 404);
    assert_eq!(get(format!("/api/jobs?state=dead&find={foreign}")).json()["matches"], 0);
    let failures = get("/api/causes".into()).json();
    assert_eq!((&failures["total"], &failures["groups"][0]["count"]), (&json!(1), &json!(2)));
    assert_eq!(get("/api/causes?queue=other".into()).code, 403);
}

#[test]
fn a_search_reads_whole_bodies_and_takes_a_filter() {
    let http = Http::start(&["--http-page", "yes"]);
    let body = format!(r#"{{"pad":"{}","name":"M\u00fcller","n":7}}"#, "x".repeat(100_000));
    http.server.connect().run(&format!("ADDJOBS q 0 BODIES {} other", [body.as_str(); 8].join(" ")));
    let search = |name: &str, text: &str| http.get(&format!("/api/jobs?{name}={}", query(text)));
    assert_eq!(search("find", "müller").json()["matches"], 8);
    assert_eq!(search("where", "BODY(n) > 6 AND BODY(name) = Müller").json()["matches"], 8);
    let refused = search("where", "n >");
    assert_eq!((refused.code, refused.body.as_str()), (400, "the filter lacks a value at its end\n"));
}

#[test]
fn a_schedule_shows_its_dead_jobs_and_refusals_and_is_deleted() {
    let http = Http::start(&["--http-page", "yes"]);
    let mut worker = http.server.connect();
    worker.run("ADDJOB forged x 0 ATTR schedule nightly");
    worker.run("CRON SET nightly EVERY 1s QUEUE reports BODY x");
    fail(&mut worker, "forged", &["DEAD"], "no");
    assert!(!http.get("/metrics").body.contains("{schedule="));
    fail(&mut worker, "reports", &["DEAD"], "KeyError: 1");
    worker.run("PAUSE reports in");
    let list = wait_for(&http, "/api/schedules", "/schedules/0/failures/0/count", json!(1));
    let failures = &list["schedules"][0]["failures"];
    assert_eq!((&failures[0]["example"], &failures[1]), (&json!("KeyError: 1"), &Value::Null));
    assert!(http.metric("disque_schedule_last_dead_letter_timestamp_seconds{schedule=\"nightly\"}") > 1e9);
    wait_until("it is refused", || {
        http.get("/metrics").body.contains("disque_schedule_refused{schedule=\"nightly\"} 1")
    });
    http.post("/api/schedule", ACTION, r#"{"name": "nightly", "action": "delete"}"#).json();
    assert_eq!(http.get("/api/schedules").json()["schedules"], json!([]));
    assert!(!http.get("/metrics").body.contains("{schedule="));
}

#[test]
fn queues_are_sorted_by_their_present_rate_and_a_returning_node_adds_none() {
    let [node, other] = Http::cluster(&["--http-page", "yes"]);
    other.server.connect().run(&format!("ADDJOBS once 0 BODIES {}", "x ".repeat(999).trim()));
    let mut worker = node.server.connect();
    wait_until("the busy queue comes first", || {
        worker.run("ADDJOB busy x 0");
        fail(&mut worker, "busy", &["DELAY", "1h"], "no");
        let queues = node.get("/api/queues?sort=in").json()["queues"].take();
        queues[0]["name"] == "busy"
            && queues[0]["rates"]["failed"].as_f64() > Some(0.0)
            && queues[1]["rates"]["in"] == 0.0
    });
    let plots = || node.get("/api/plots?queue=busy").json();
    assert!(["failed", "wait", "run"].iter().all(|series| {
        plots()[series].as_array().is_some_and(|points| points.last().is_some_and(Value::is_u64))
    }));
    let samples = || node.get("/api/plots?queue=once").json()["in"].as_array().expect("a list").clone();
    let before = samples().len();
    let frozen = freeze(&other.server);
    wait_until("a sample lacks the node", || samples().len() > before + 1);
    drop(frozen);
    wait_until("a sample has it again", || {
        node.get("/api/plots?queue=once").json()["waiting"].as_array().and_then(|all| all.last())
            == Some(&json!(999))
    });
    assert!(samples()[before..].iter().all(|jobs| jobs == 0), "{:?}", samples());
    assert_eq!(node.get("/api/queue?name=once").json()["queue"]["rates"]["in"], 0.0);
}

#[test]
fn a_tenant_sees_its_worker_behind_many_of_others() {
    let _turn = alone();
    let nodes = Http::cluster::<2>(&["--http-page", "yes"]);
    let mut operator = nodes[1].server.connect();
    nodes
        .iter()
        .for_each(|node| drop(node.server.connect().run("ACL SETUSER shop on >secret ~shop.* +@all")));
    let wait_at = |queue: &str| {
        let mut worker = nodes[1].server.connect();
        worker.send(&["GETJOB", "FROM", queue]);
        worker
    };
    let _others: Vec<Connection> = (0..520).map(|_| wait_at("other")).collect();
    let _own = wait_at("shop.mail");
    wait_blocked(&mut operator, 521);
    for node in &nodes {
        let list = node.get_from_all("/api/workers", TENANT);
        assert_eq!(
            (&list["workers"][0]["queues"], &list["truncated"]),
            (&json!(["shop.mail"]), &json!(false))
        );
    }
}

#[test]
fn a_batch_counts_its_members_by_outcome() {
    let [node, other] = Http::cluster(&["--http-page", "yes"]);
    let mut client = other.server.connect();
    let members = ["KEEP 1h", "KEEP 1h", "RETRY 60", "KEEP 1h"]
        .map(|options| text(&client.run(&format!("ADDJOB q x 0 REPLICATE 1 {options}"))));
    client.run(&format!("ACKJOB {} {}", members[0], members[2]));
    fail(&mut client, "q", &["DEAD"], "no");
    let callback = query(&text(&client.run(&format!("ADDJOB report x 0 AFTER 4 {}", members.join(" ")))));
    let counts = json!({ "open": 1, "succeeded": 1, "failed": 1, "cancelled": 0, "unknown": 1 });
    let expected = json!({ "members": counts, "descendants": counts, "silent": 0 });
    wait_for(&node, &format!("/api/job?id={callback}"), "/job/batch", expected);
    let open = json!({ "members": [{ "id": members[3], "queue": "q" }], "next": null });
    wait_for(&node, &format!("/api/members?id={callback}&state=open"), "", open);
    client.run("ADDJOBS imports 0 GROUP run-7 BODIES a b");
    client.run("ADDJOB imports c 0 GROUP run-8");
    let barrier = query(&text(&client.run("ADDJOB imports finish 0 GROUP run-7 BARRIER")));
    wait_for(&node, &format!("/api/barrier?id={barrier}"), "", json!({ "group": "run-7", "unfinished": 2 }));
}

#[test]
fn later_steps_are_counted_under_their_cause_and_resumed_after_it() {
    let [node, other] = Http::cluster(&["--http-page", "yes"]);
    let mut worker = other.server.connect();
    let mut add_dead = |queue: &str, members: &[&String], error: &str| {
        let members = Vec::from_iter(members.iter().map(|id| json!(["q", id])));
        worker.run(&format!("ADDJOB {queue} {} 0", json!({ "$after": members, "$body": {} })));
        fail(&mut worker, queue, &["DEAD"], error)
    };
    let blame = |id: &str| format!("GiveUp: the member {id} of q has not succeeded: dead");
    let (left, right) = (add_dead("left", &[], "OSError"), add_dead("right", &[], "KeyError"));
    let second = add_dead("second", &[&left], &blame(&left));
    add_dead("last", &[&left, &second], &blame(&left));
    add_dead("both", &[&left, &right], &blame(&left));
    wait_for(&node, "/api/causes?brief=yes", "/total", json!(5));
    let groups = wait_for(&node, "/api/causes", "/total", json!(2))["groups"].take();
    let counts = |at: usize| {
        json!([groups[at]["queue"], groups[at]["later"]["waiting"], groups[at]["later"]["resumed"]])
    };
    assert_eq!([counts(0), counts(1)], [json!(["left", 3, 2]), json!(["right", 1, 0])]);
    let plan = node.get("/api/resume?queue=left").json();
    let queues = Vec::from_iter(plan["later"].as_array().expect("a list").iter().map(|run| &run["queue"]));
    assert_eq!((json!(queues), &plan["held"]), (json!(["second", "last"]), &json!(1)));
    assert_eq!(node.get("/api/resume?queue=both").json()["ids"], json!([]), "a blocked step is no cause");
}

#[test]
fn an_autoscaler_gets_the_counts_of_the_cluster_without_the_dashboard() {
    let [node, other] = Http::cluster(&[]);
    let counts = |name, waiting, in_flight, delayed| json!({ "name": name, "waiting": waiting, "in_flight": in_flight, "delayed": delayed, "backlog": waiting + in_flight, "silent": 0 });
    assert_eq!(node.get_from_all("/metrics/queue?name=unknown", ""), counts("unknown", 0, 0, 0));
    let mut client = other.server.connect();
    client.run("ADDJOBS mail 0 BODIES a b c");
    client.run("ADDJOB mail later 0 DELAY 1h");
    fetch(&mut client, "mail");
    assert_eq!(node.get_from_all("/metrics/queue?name=mail", ""), counts("mail", 2, 1, 1));
    node.server.connect().run("ACL SETUSER shop on >secret %R~shop.* +qstat");
    assert_eq!(node.get_with("/metrics/queue?name=shop.a", TENANT).code, 200);
    assert_eq!(node.get_with("/metrics/queue?name=mail", TENANT).code, 403);
    assert_eq!(node.get("/metrics/queue").code, 400);
}

#[test]
fn an_autoscaler_gets_the_sum_of_a_pattern_and_no_doubtful_zero() {
    let [node, other] = Http::cluster(&[]);
    let mut client = other.server.connect();
    for command in ["ADDJOBS mail.a 0 BODIES a b c", "ADDJOBS mail.b 0 BODIES a b", "ADDJOB mailing x 0"] {
        client.run(command);
    }
    client.run("ADDJOB mail.django.results x 0 DEDUP k");
    fetch(&mut client, "mail.a");
    fail(&mut client, "mail.b", &["DEAD"], "no");
    let counts = |name: &str| node.get_from_all(&format!("/metrics/queue?name={name}"), "");
    wait_until("the dead letter is counted", || counts("mail.b.de*")["backlog"] == 1);
    assert_eq!((&counts("mail.*")["waiting"], &counts("mail.*")["backlog"]), (&json!(3), &json!(4)));
    node.server.connect().run("ACL SETUSER shop on >secret %R~mail.* +qstat");
    let code = |query: &str, user| node.get_with(&format!("/metrics/queue?{query}"), user).code;
    assert_eq!([code("name=mail.*", TENANT), code("name=mail*", TENANT)], [200, 403]);
    assert_eq!([code("name=*.a", ""), code("name=none&name=mail.a", "")], [400, 400]);
    node.server.connect().run("ADDJOB local x 0 REPLICATE 1");
    let _frozen = freeze(&other.server);
    assert_eq!([code("name=none", ""), code("name=local", "")], [503, 200]);
    wait_until("the cached counts have expired", || code("name=none*", "") == 503);
}

#[test]
fn the_cookies_of_a_sign_on_proxy_are_accepted() {
    let http = Http::start(&["--http-page", "yes"]);
    assert_eq!(http.get_with("/", &format!("Cookie: session={}\r\n", "x".repeat(30_000))).code, 200);
}
