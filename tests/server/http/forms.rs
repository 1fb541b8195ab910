//! The dashboard's forms run as commands of their user.

use disque::resp::Value;
use serde_json::json;

use crate::http::endpoints::{Answer, Http};

fn submit(http: &Http, path: &str, user: &str, form: &serde_json::Value) -> Answer {
    let fields = format!("Content-Type: application/json\r\nX-Disque-Action: 1\r\n{user}");
    http.post(path, &fields, &form.to_string())
}

#[test]
fn a_schedule_that_is_saved_unchanged_keeps_all_its_options() {
    let http = Http::start(&["--http-page", "yes"]);
    let mut client = http.server.connect();
    for (when, options) in [
        (
            "0 3 * * *",
            "TZ Europe/Berlin MISSED all REPLICATE 1 TTL 90d RETRY 0 DELAY 1500ms MAXLEN 9 ASYNC KEEP 1h",
        ),
        ("EVERY 10h", "MAXDELIVERIES 3 BACKOFF 1s..1m PRIORITY -2 GROUP \"g' ATTR TZ é ATTR ttl \u{1}\\"),
        ("@daily", "DEDUP key WINDOW 2d REPLACE"),
        ("@daily", "PREPARED 5m"),
        ("@daily", "ATTR a b DEFAULT RETRY 1m DEFAULT KEEP 1h COST 7"),
        ("@daily", "DEFAULT MAXDELIVERIES 3 DEFAULT BACKOFF 1s..1m TASKFORMAT 1 RETRY 5"),
    ] {
        let head = ["CRON", "SET", "nightly", when, "QUEUE", "q", "BODY", "two\r\nlines"];
        client.send(&head.into_iter().chain(options.split(' ')).collect::<Vec<_>>());
        assert_eq!(client.reply(), Value::ok(), "{options}");
        let before = client.run("CRON GET nightly");
        let mut form = http.get("/api/schedules").json()["schedules"][0].take();
        let names = ["name", "schedule", "tz", "queue", "body", "options"];
        form.as_object_mut().expect("a row").retain(|name, _| names.contains(&name.as_str()));
        assert_eq!(submit(&http, "/api/set-schedule", "", &form).json(), json!({}));
        assert_eq!(client.run("CRON GET nightly"), before, "{form}");
    }
}

#[test]
fn only_an_authenticated_caller_may_send_a_large_form() {
    let http = Http::start(&["--http-page", "yes", "--requirepass", "secret"]);
    let form = json!({ "queue": "q", "body": "\"".repeat(13_000) });
    for (password, code) in [("wrong", 413), ("secret", 200)] {
        let user = format!("Authorization: Bearer {password}\r\n");
        assert_eq!(submit(&http, "/api/add-job", &user, &form).code, code);
    }
}

#[test]
fn forms_obey_permissions_and_report_bad_input() {
    let http = Http::start(&["--http-page", "yes"]);
    let mut client = http.server.connect();
    client.run("ACL SETUSER shop on >secret ~shop.* +@all");
    let tenant = "Authorization: Bearer shop:secret\r\n";
    for (path, form, code) in [
        ("add-job", json!({ "queue": "shop.a", "body": "", "options": "DEDUP k WITHSTATE" }), 200),
        ("add-job", json!({ "queue": "other", "body": "x" }), 403),
        ("add-job", json!({ "queue": "shop.a", "body": "x", "options": "TTL soon" }), 400),
        ("add-job", json!({ "queue": "shop.a", "body": "x", "options": "GROUP \"open" }), 400),
        ("add-job", json!({ "queue": "shop.a" }), 400),
        ("set-policy", json!({ "queue": "shop.a", "field": "retry", "value": "2m" }), 200),
        ("set-policy", json!({ "queue": "shop.a", "field": "retry" }), 400),
        ("set-policy", json!({ "queue": "shop.a", "field": "rtry", "value": "2m" }), 400),
        ("set-policy", json!({ "queue": "other", "field": "retry", "value": null }), 403),
        (
            "set-schedule",
            json!({ "name": "shop.s", "schedule": "@daily", "queue": "other", "body": "" }),
            403,
        ),
        (
            "set-schedule",
            json!({ "name": "shop.s", "schedule": "never", "queue": "shop.a", "body": "" }),
            400,
        ),
    ] {
        let path = format!("/api/{path}");
        let answer = submit(&http, &path, tenant, &form);
        assert_eq!(answer.code, code, "{form}: {}", answer.body);
        assert_eq!(http.post(&path, "", &form.to_string()).code, 403, "the action header is missing");
    }
    assert_eq!(client.run("QLEN shop.a"), Value::Int(1));
}
