//! Replies that wait for a write to the AOF which keeps failing.

use disque::resp::Value;

use crate::http::endpoints::Http;
use crate::limits::memory_relief::ids_of;
use crate::storage::aof::{kill, start};
use crate::storage::spill::add;
use crate::support::{Connection, Scratch, Server, lacks};
use crate::tools::{error, freeze, info_number, limit_files, text, wait_until};

const IOERR: &str = "IOERR This node cannot write to its disk. The unanswered commands may have taken effect; repeat them at another node";

/// Sends each request on its own connection, so that all run before the server notices that its writes fail.
fn send_as_writes_fail(server: &Server, requests: &[String]) -> Vec<Connection> {
    let mut clients: Vec<Connection> = requests.iter().map(|_| server.connect()).collect();
    clients.iter_mut().for_each(|client| _ = client.run("PING"));
    let _frozen = freeze(server);
    limit_files(server, "10000");
    for (client, request) in clients.iter_mut().zip(requests) {
        client.send_raw(format!("{request}\r\n").as_bytes());
    }
    clients
}

fn waiting_replies_get_an_error(policy: &str) {
    if lacks("prlimit") {
        return;
    }
    let dir = Scratch::new();
    let server = start(dir.path(), &format!("--appendfsync {policy}"));
    let mut operator = server.connect();
    let ids = add(&mut operator, "q", 0..20, "");
    add(&mut operator, "once", 0..1, "RETRY 0");
    let requests = [
        "GETJOB FROM once".to_owned(),
        "ADDJOB new x 0".to_owned(),
        format!("ADDJOB new {} 0", "x".repeat(9000)),
        "ADDJOB new x 0 SYNC".to_owned(),
        "ADDJOBS new 0 BODIES x y".to_owned(),
        "MULTI\r\nADDJOB new x 0\r\nEXEC".to_owned(),
    ];
    let mut clients = send_as_writes_fail(&server, &requests);
    for (client, request) in clients.iter_mut().zip(&requests).skip(1) {
        assert_eq!((client.reply(), client.rest()), (error(IOERR), Vec::new()), "{request:.30}");
    }
    assert_eq!(clients[0].rest(), b"", "a delivery is withdrawn by closing its connection");

    // These arrive when the records are already overdue.
    let acknowledged = if policy == "always" { error(IOERR) } else { Value::Int(1) };
    assert_eq!(server.connect().run(&format!("ACKJOB {}", ids[1])), acknowledged);
    assert!(text(&operator.run("ADDJOB new x 0")).starts_with("MISCONF"));
    assert_eq!(ids_of(&operator.run("GETJOB FROM q")).len(), 1);
    assert_eq!(operator.run("QCONF SET q max-deliveries 3"), Value::ok(), "the node table can be saved");
    assert!(!text(&operator.run("INFO health")).contains("condition_disk_stalled"));

    limit_files(&server, "unlimited");
    wait_until("jobs are accepted", || !ids_of(&operator.run("ADDJOB last x 0 SYNC")).is_empty());
    let jobs = info_number(&mut operator, "registered_jobs");
    kill(server);
    let server = start(dir.path(), "");
    wait_until("all jobs are back", || info_number(&mut server.connect(), "registered_jobs") == jobs);
}

#[test]
fn waiting_replies_get_an_error_under_always() {
    waiting_replies_get_an_error("always");
}

#[test]
fn waiting_replies_get_an_error_under_everysec() {
    waiting_replies_get_an_error("everysec");
}

#[test]
fn waiting_replies_get_an_error_without_fsync() {
    waiting_replies_get_an_error("no");
}

#[test]
fn a_waiting_http_request_gets_an_error() {
    if lacks("prlimit") {
        return;
    }
    let http = Http::start(&["--appendonly", "yes", "--http-commands", "yes"]);
    add(&mut http.server.connect(), "q", 0..20, "");
    limit_files(&http.server, "10000");
    let answer = http.get("/addjob/q/x/0");
    assert!(answer.code == 400 && answer.body.contains(IOERR), "{}: {}", answer.code, answer.body);
}

/// The packages of all releases resend such a job after a lost connection, and not after an error.
#[test]
fn a_client_that_uses_keys_loses_its_connection_instead() {
    if lacks("prlimit") {
        return;
    }
    let dir = Scratch::new();
    let server = start(dir.path(), "");
    let ids = add(&mut server.connect(), "q", 0..20, "");
    let then = format!("ACKJOB {} THEN ADDJOB new x 0", ids[0]);
    let requests =
        ["ADDJOB q x 0 DEDUP disque-resend:1", "ADDJOB q x 0 DEDUP mine", &then].map(str::to_owned);
    for mut client in send_as_writes_fail(&server, &requests) {
        assert_eq!(client.rest(), b"");
    }
}
