//! The dashboard's API for workers, nodes, policies, topics and tenants.

use serde_json::{Value, json};

use crate::clusters::meet;
use crate::http::endpoints::Http;
use crate::support::{Connection, Server};
use crate::tools::{alone, text, wait_blocked, wait_until};

const TENANT: &str = "Authorization: Bearer shop:secret\r\n";

/// A node with a dashboard and a user whose patterns overlap, and whose queues begin with `shop.` or match `e?`.
fn start() -> (Http, Connection) {
    let http = Http::start(&["--http-page", "yes"]);
    let mut operator = http.server.connect();
    operator.run("ACL SETUSER shop on >secret ~shop.* ~shop.a ~shop.b* ~e? %W~other +@all");
    (http, operator)
}

fn column(rows: &Value, name: &str) -> Value {
    rows.as_array().expect("a list").iter().map(|row| row[name].clone()).collect()
}

#[test]
fn a_tenant_lists_its_jobs_among_many_of_others() {
    let (http, mut operator) = start();
    operator.run(&format!("ADDJOBS other 0 BODIES {}", "hidden ".repeat(600).trim()));
    for queue in ["shop.a", "shop.b1", "e1", "e11"] {
        operator.run(&format!("ADDJOB {queue} {queue} 0"));
    }
    for queue in ["shop.c", "other.c"] {
        let id = text(&operator.run(&format!("ADDJOB {queue} dead-{queue} 0")));
        operator.run(&format!("GETJOB FROM {queue}"));
        operator.run(&format!("NACK {id} DEAD"));
    }
    let list = |query: &str| http.get_with(&format!("/api/jobs?{query}"), TENANT).json();
    wait_until("the queue statistics know e1", || list("state=waiting")["matches"] == 3);
    let mut bodies = column(&list("state=waiting")["jobs"], "body").as_array().expect("a list").clone();
    bodies.sort_by_key(Value::to_string);
    assert_eq!(bodies, ["e1", "shop.a", "shop.b1"]);
    let first = list("state=waiting&limit=1");
    assert_eq!((&first["matches"], first["jobs"].as_array().map(Vec::len)), (&json!(3), Some(1)));
    assert_eq!(column(&list("state=dead")["jobs"], "body"), json!(["dead-shop.c"]));
    assert_eq!(list("find=hidden")["matches"], 0);
}

#[test]
fn the_done_list_of_a_queue_has_only_its_own_jobs() {
    let (http, mut operator) = start();
    let ids = ["shop.a", "shop.ab", "other"].map(|queue| text(&operator.run(&format!("ADDJOB {queue} x 0"))));
    ids.iter().for_each(|id| drop(operator.run(&format!("ACKJOB {id} RESULT fine"))));
    for user in ["", TENANT] {
        let done = http.get_with("/api/jobs?queue=shop.a&state=done", user).json();
        assert_eq!((&done["matches"], column(&done["jobs"], "id")), (&json!(1), json!([ids[0]])));
    }
    assert_eq!(http.get_with("/api/jobs?state=done", TENANT).json()["matches"], 2);
    assert_eq!(http.get("/api/jobs?state=done").json()["matches"], 3);
}

#[test]
fn policies_bindings_and_topic_traffic_are_shown() {
    let (http, mut operator) = start();
    for command in [
        "QCONF SET shop.* retry 2m",
        "QBIND shop.events.* shop.mail",
        "QBIND shop.events.* shop.large WHERE total>100",
        "QBIND other other.audit",
        "ADDJOB shop.events.eu x 0 ATTR total 5",
        "ADDJOB shop.events.us x 0 ATTR total 500",
    ] {
        operator.run(command);
    }
    let policy = http.get_with("/api/policy?name=shop.large", TENANT).json();
    let fields = policy["fields"].as_array().expect("a list");
    let retry = fields.iter().find(|field| field["field"] == "retry").expect("retry is listed");
    assert_eq!((&retry["value"], &retry["source"]), (&json!("2m"), &json!("set for shop.*")));
    assert_eq!(column(&policy["bindings"], "topic"), json!(["shop.events.*"]));
    let topics = || http.get_with("/api/topics", TENANT).json()["topics"].clone();
    wait_until("both jobs are counted", || column(&topics()[0]["bindings"], "waiting") == json!([1, 2]));
    assert_eq!(column(&topics()[0]["bindings"], "queue"), json!(["shop.large", "shop.mail"]));
    assert_eq!(http.get("/api/topics").json()["total"], 2);
}

#[test]
fn one_node_shows_the_memory_and_the_workers_of_all() {
    let _alone = alone();
    let (http, mut operator) = start();
    let remote = Server::start(&["--maxmemory", "7mb", "--http-page", "yes"]);
    meet(&mut operator, remote.port);
    let mut nodes = Value::Null;
    wait_until("both report", || {
        nodes = http.get("/api/nodes").json()["nodes"].take();
        nodes.as_array().is_some_and(|nodes| nodes.len() == 2)
    });
    let memory = column(&nodes, "memory");
    assert!(column(&memory, "max").as_array().expect("a list").contains(&json!(7 << 20)), "{memory}");

    let (mut busy, mut idle) = (remote.connect(), http.server.connect());
    busy.run("CLIENT SETNAME busy");
    let id = text(&busy.run("ADDJOB shop.a x 0 REPLICATE 1"));
    busy.run("GETJOB FROM shop.a other.secret");
    idle.send(&["GETJOB", "FROM", "other.idle"]);
    wait_blocked(&mut operator, 1);
    let workers =
        |query: &str, user| http.get_from_all(&format!("/api/workers{query}"), user)["workers"].clone();
    wait_until("both are listed", || workers("", "").as_array().is_some_and(|workers| workers.len() == 2));
    assert_eq!(column(&workers("?queue=other.idle", ""), "waiting"), json!([true]));
    let own = workers("", TENANT);
    assert_eq!((column(&own, "name"), column(&own, "queues")), (json!(["busy"]), json!([["shop.a"]])));
    assert_eq!(own[0]["job"]["id"], id.as_str());
    busy.run(&format!("ACKJOB {id}"));
    assert_eq!(column(&workers("", TENANT), "job"), json!([null]));
    assert_eq!(http.get_with("/api/workers?queue=other.idle", TENANT).code, 403);
}

#[test]
fn the_done_list_of_a_queue_needs_no_users() {
    let http = Http::start(&["--http-page", "yes"]);
    let mut client = http.server.connect();
    let ids = ["a", "b"].map(|queue| text(&client.run(&format!("ADDJOB {queue} x 0 KEEP 1m"))));
    client.run(&format!("ACKJOB {}", ids.join(" ")));
    assert_eq!(column(&http.get("/api/jobs?queue=a&state=done").json()["jobs"], "id"), json!([ids[0]]));
}

#[test]
fn a_worker_is_listed_for_each_of_its_queues() {
    let (http, mut operator) = start();
    let mut worker = http.server.connect();
    worker.run("ADDJOB at-its-limit x 0");
    worker.run("GETJOB FROM at-its-limit");
    let queues: Vec<String> = (0..300).map(|number| format!("task-{number}")).collect();
    worker.send(&[vec!["GETJOB", "FROM"], queues.iter().map(String::as_str).collect()].concat());
    wait_blocked(&mut operator, 1);
    for (queue, workers) in [("task-8", 1), ("task-299", 1), ("at-its-limit", 1), ("other", 0)] {
        let list = http.get(&format!("/api/workers?queue={queue}")).json();
        assert_eq!(list["workers"].as_array().map(Vec::len), Some(workers), "{queue}");
        assert_eq!(list["has_unknown"], false);
    }
}

#[test]
fn a_list_of_workers_says_when_it_may_lack_some() {
    let [node, other] = Http::cluster(&["--http-page", "yes"]);
    let (mut operator, mut worker) = (other.server.connect(), other.server.connect());
    let names = Vec::from_iter((0..400).map(|number| format!("{number:0200}")));
    worker.send(&Vec::from_iter(["GETJOB", "FROM"].into_iter().chain(names.iter().map(String::as_str))));
    wait_blocked(&mut operator, 1);
    assert_eq!(node.get_from_all(&format!("/api/workers?queue={}", names[399]), "")["has_unknown"], true);
}
