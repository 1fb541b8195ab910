//! What clients of other machines get from DEBUG, and from the HTTP port in protected mode.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use disque::resp::Value;

use super::protected_bus::{HERE, enter_network};
use crate::support::{PATIENCE, Scratch, free_port};
use crate::tools::{launch, text, words};

const LOCAL: &str = "127.0.0.1";

fn answer(host: &str, port: u16, request: &str) -> String {
    let mut stream = TcpStream::connect((host, port)).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

fn get(host: &str, port: u16, path: &str, token: Option<&str>) -> String {
    let login = token.map(|token| format!("Authorization: Bearer {token}\r\n")).unwrap_or_default();
    answer(host, port, &format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{login}Connection: close\r\n\r\n"))
}

#[test]
fn only_local_clients_get_debug_by_default() {
    if !enter_network() {
        return;
    }
    for (option, allowed) in [
        ("", [true, false]),
        ("--enable-debug-command yes", [true, true]),
        ("--enable-debug-command no", [false, false]),
    ] {
        let (dir, http) = (Scratch::new(), free_port());
        let options =
            format!("--requirepass secret --http-port {http} --http-bind * --http-commands yes {option}");
        let server = launch(dir.path(), |port| words(&format!("--port {port} {options}")));
        for (host, is_allowed) in [LOCAL, HERE].into_iter().zip(allowed) {
            let requests = "AUTH secret\r\nADDJOB q x 0\r\nMULTI\r\nDEBUG FLUSHALL\r\nEXEC\r\nDEBUG FLUSHALL\r\nQLEN q\r\nQUIT\r\n";
            let replies = answer(host, server.port, requests);
            assert_eq!(replies.ends_with(":0\r\n+OK\r\n"), is_allowed, "{option} {host}: {replies}");
            assert_eq!(replies.contains("enable-debug-command yes"), !is_allowed, "{replies}");
            let over_http = get(host, http, "/debug/audit", Some("secret"));
            assert!(is_allowed || !over_http.starts_with("HTTP/1.1 200"), "{over_http}");
        }
        let mut operator = server.connect();
        operator.run("AUTH secret");
        assert!(
            text(&operator.run("CONFIG SET enable-debug-command yes")).contains("cannot change at run time")
        );
    }
}

#[test]
fn protected_mode_serves_other_machines_only_the_health_checks() {
    if !enter_network() {
        return;
    }
    let specific = format!("{LOCAL} {HERE}");
    for (bind, http_bind, is_protected) in
        [("*", "*", true), (LOCAL, "0.0.0.0", true), ("*", &*specific, true), (LOCAL, &*specific, false)]
    {
        let (dir, http) = (Scratch::new(), free_port());
        let options =
            format!("--http-port {http} --http-bind {http_bind} --http-page yes --http-commands yes");
        let server = launch(dir.path(), |port| words(&format!("--port {port} --bind {bind} {options}")));
        let mut operator = server.connect();
        operator.run("ADDJOB customer x 0");
        for user in ["guest on nopass ~* +@all", "monitor on >secret %R~* +info"] {
            assert_eq!(operator.run(&format!("ACL SETUSER {user}")), Value::ok());
        }
        let status = |host, path, token| get(host, http, path, token)[9..12].to_owned();
        for path in ["/metrics", "/metrics/queue?name=customer", "/", "/api/queues"] {
            assert_eq!(status(LOCAL, path, None), "200", "{path}");
            for token in [None, Some("any"), Some("guest:any")] {
                let expected = if is_protected { "403" } else { "200" };
                assert_eq!(status(HERE, path, token), expected, "{bind}, {http_bind}: {path} {token:?}");
            }
        }
        assert_eq!(status(HERE, "/qlen/customer", Some("guest:any")) == "403", is_protected);
        assert_eq!(status(HERE, "/metrics", Some("monitor:secret")), "200");
        for path in ["/health/live", "/health/ready"] {
            let response = get(HERE, http, path, None);
            assert!(response.starts_with("HTTP/1.1 200") && !response.contains("customer"), "{response}");
        }
    }
}
