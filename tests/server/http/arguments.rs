//! Every part of an HTTP request becomes an argument, or the request is refused.

use disque::resp::Value;

use crate::http::endpoints::Http;
use crate::tools::{bodies, text};

const JSON: &str = "Content-Type: application/json\r\n";

fn start() -> Http {
    let http = Http::start(&["--http-commands", "yes", "--http-page", "yes"]);
    for number in 1..=4 {
        http.server.connect().run(&format!("ADDJOB q {number} 0 ATTR r {number}"));
    }
    http
}

#[test]
fn the_body_and_the_query_follow_the_path() {
    let http = start();
    http.post("/qpurge/q?WHERE=r%20%3D%201", JSON, "").json();
    http.post("/qpurge/q?WHERE=r+%3D+2", JSON, "").json();
    http.post("/qpurge/q/WHERE", JSON, "r = 3").json();
    http.post("/addjob/q?0&PRIORITY=1", JSON, r#"{"a": "b+c%20"}"#).json();
    assert_eq!(bodies(&http.server.connect().run("GETJOB COUNT 9 FROM q")), [r#"{"a": "b+c%20"}"#, "4"]);
}

#[test]
fn numbers_in_json_keep_their_digits() {
    let http = start();
    http.post("/", JSON, r#"["ADDJOBS","n",0,"BODIES",123456789012345678901234, 1.10 ]"#).json();
    let jobs = http.server.connect().run("GETJOB COUNT 9 FROM n");
    assert_eq!(bodies(&jobs), ["123456789012345678901234", "1.10"]);
}

#[test]
fn arguments_that_would_be_ignored_are_refused() {
    let http = start();
    let page =
        format!("{JSON}Origin: http://127.0.0.1\r\nSec-Fetch-Site: same-origin\r\nX-Disque-Action: 1\r\n");
    for (path, fields, body) in [
        ("/?WHERE=r%3D1", JSON, r#"["QPURGE","q"]"#),
        ("/pipeline?WHERE=r%3D1", JSON, r#"[["QPURGE","q"]]"#),
        ("/qpurge/q", JSON, r#"["WHERE","r = 1"]"#),
        ("/api/order?find=1", &page, r#"{"order":"end","queue":"q","state":"waiting"}"#),
        ("/api/order", &page, r#"{"order":"end","queue":"q","state":"waiting","find":1}"#),
        ("/api/order", &page, r#"{"order":"end","qeue":"other","state":"waiting"}"#),
        ("/api/order", &page, r#"{"order":"end","queue":"q","state":"waiting","contains":""}"#),
        ("/api/order", &page, r#"{"order":"end","queue":"q","state":"waiting","where":""}"#),
        ("/api/order", &page, r#"{"order":"end","queue":"q","state":"waiting","where":"r=9","where":"r=1"}"#),
        ("/cancel/in/q/state/waiting?CONTAINS=", JSON, ""),
        ("/cancel/in/q/state/waiting?WHERE=r=9&WHERE=r=1", JSON, ""),
        ("/move/q/", JSON, ""),
    ] {
        assert_eq!(http.post(path, fields, body).code, 400, "{path} {body}");
    }
    assert_eq!(http.server.connect().run("QLEN q"), Value::Int(4));
}

#[test]
fn head_and_options_change_nothing() {
    let http = start();
    let code = |line: &str| {
        http.exchange(format!("{line} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n").as_bytes())
            .code
    };
    for line in ["HEAD /getjob/nohang/from/q", "HEAD /pause/q/all", "OPTIONS /qpurge/q", "TRACE /qpurge/q"] {
        assert_eq!(code(line), 405, "{line}");
    }
    assert_eq!(http.server.connect().run("QLEN q"), Value::Int(4));
    assert_eq!(code("HEAD /ping"), 200, "load balancers probe with it");
}

#[test]
fn job_ids_need_no_escaping_in_a_path_or_query() {
    let http = start();
    let mut connection = http.server.connect();
    let ids = std::iter::repeat_with(|| text(&connection.run("ADDJOB ids x 0")));
    let ids: Vec<String> = ids.filter(|id| id.contains('/') && id.contains('+')).take(3).collect();
    let shown = http.get(&format!("/show/{}", ids[0])).json();
    assert_eq!(shown["result"][1], ids[0].as_str());
    assert_eq!(http.get(&format!("/ackjob/{}/{}?{}", ids[0], ids[1], ids[2])).json()["result"], 3);
}

#[test]
fn a_job_is_given_back_without_a_failure() {
    let http = start();
    let id = text(&http.server.connect().run("ADDJOB once x 0 MAXDELIVERIES 1"));
    for token in 1..=2 {
        assert_eq!(http.get("/getjob/nohang/from/once").json()["result"][0][1], id.as_str());
        assert_eq!(http.get(&format!("/nack/{id}/token/{token}/nocount")).json()["result"], 1);
    }
}

#[test]
fn a_filter_in_the_query_needs_no_escaping() {
    let http = start();
    assert_eq!(http.get("/echo/<a>#`").json()["result"], "<a>#`");
    http.get("/qpurge/q?WHERE=r>\"1\"+AND+r<4").json();
    assert_eq!(bodies(&http.server.connect().run("GETJOB COUNT 9 FROM q")), ["1", "4"]);
}

#[test]
fn json_may_begin_with_a_byte_order_mark() {
    let http = start();
    assert_eq!(http.post("/", JSON, "\u{feff}[\"QLEN\",\"q\"]\r\n").json()["result"], 4);
    for path in ["/pipeline", "/multi-exec"] {
        assert_eq!(http.post(path, JSON, "\u{feff}[[\"QLEN\",\"q\"]]").json()[0]["result"], 4);
    }
    let action = "Content-Type: application/json; charset=utf-8\r\nX-Disque-Action: 1\r\n";
    let paused = http.post("/api/pause", action, "\u{feff}{\"queue\":\"q\",\"state\":\"in\"}");
    assert_eq!(paused.code, 200);
    assert_eq!(
        http.post("/echo", JSON, "\u{feff}data").json()["result"],
        "\u{feff}data",
        "an argument is data"
    );
    assert!(http.post("/", JSON, r#"["PING",]"#).body.contains("trailing comma at line 1 column 9"));
    let padded =
        |nuls: usize| r#"["PING"]"#.chars().map(|c| format!("{c}{}", "\0".repeat(nuls))).collect::<String>();
    assert!(http.post("/", JSON, &padded(1)).body.contains("UTF-16 without a byte order mark"));
    assert!(http.post("/", JSON, &padded(3)).body.contains("UTF-32"));
}

#[test]
fn multi_exec_runs_all_commands_or_none() {
    let http = start();
    let results =
        http.post("/multi-exec", JSON, r#"[["ADDJOB","t","a",0],["ACKJOB","bad"],["GETJOB","FROM","none"]]"#);
    let results = results.json();
    assert!(results[0]["result"].is_string() && results[1]["error"].is_string(), "{results}");
    assert_eq!(results[2], serde_json::json!({ "result": null }), "GETJOB does not block in a transaction");
    let refused = http.post("/multi-exec", JSON, r#"[["ADDJOB","t","b",0],["NOSUCH"]]"#);
    assert_eq!((refused.code, refused.body.as_str()), (400, r#"{"error":"ERR unknown command 'NOSUCH'"}"#));
    http.server.connect().run("ACL SETUSER single on >secret ~* +@all -multi");
    let single = format!("{JSON}Authorization: Bearer single:secret\r\n");
    assert!(http.post("/multi-exec", &single, r#"[["ADDJOB","t","c",0]]"#).body.contains("NOPERM"));
    assert_eq!(bodies(&http.server.connect().run("GETJOB COUNT 9 FROM t")), ["a"]);
}
