//! Every part of an HTTP request becomes an argument, or the request is refused.

use disque::resp::Value;

use crate::http::Http;
use crate::tools::bodies;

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
fn arguments_without_a_place_are_refused() {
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
