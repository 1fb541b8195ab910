//! Transactions that are refused, or whose replies do not arrive. The rest is in tests/script/cases/transactions.txt.

use std::io::Read as _;

use disque::resp::Value;

use crate::http::endpoints::Http;
use crate::security::acl::{is_denied, log_in};
use crate::support::Server;
use crate::tools::{freeze, text, wait_until};

const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";

#[test]
fn a_transaction_with_a_forbidden_queue_or_job_runs_nothing() {
    let server = Server::start(&[]);
    let mut operator = server.connect();
    operator.run("ACL SETUSER tenant on >secret ~mine.* +@all");
    let [own, theirs] = ["mine.a", "theirs"].map(|queue| text(&operator.run(&format!("ADDJOB {queue} x 0"))));
    let mut tenant = log_in(&server, "tenant");
    for (forbidden, error) in [
        ("ADDJOB theirs x 0".to_owned(), "NOPERM "),
        (format!("ADDJOB theirs {} 0", "x".repeat(200_000)), "NOPERM "),
        (format!("ACKJOB {theirs}"), "NOPERM "),
        (format!("ACKJOB {own} THEN ADDJOB theirs x 0"), "NOPERM "),
        ("GETJOB FROM mine.a theirs".to_owned(), "NOPERM "),
        (format!("ADDJOB mine.{} x 0", "n".repeat(4000)), "ERR This user can write"),
    ] {
        tenant.run("MULTI");
        assert_eq!(tenant.run(&format!("ACKJOB {own}")), Value::status("QUEUED"));
        assert!(text(&tenant.run(&forbidden)).starts_with(error), "{forbidden:.60}");
        assert_eq!(text(&tenant.run("EXEC")), ABORTED);
        assert_eq!(operator.run("QLEN mine.a"), Value::Int(1));
    }
    let body = "x".repeat(200_000);
    let lines = ["MULTI", &format!("ADDJOB mine.b {body} 0"), "EXEC"];
    assert!(!lines.iter().any(|line| is_denied(&tenant.run(line))));
    assert_eq!(crate::tools::bodies(&tenant.run("GETJOB FROM mine.b")), [body]);
}

#[test]
fn a_command_that_has_become_forbidden_since_it_was_queued_aborts_the_transaction() {
    let server = Server::start(&[]);
    let mut operator = server.connect();
    operator.run("ACL SETUSER tenant on >secret ~mine.* +@all");
    let mut tenant = log_in(&server, "tenant");
    tenant.run("MULTI");
    tenant.run("ADDJOB mine.a x 0");
    assert_eq!(tenant.run("MOVE mine.morgue"), Value::status("QUEUED"));
    operator.run("QCONF SET theirs dead-queue mine.morgue");
    let reply = tenant.run("EXEC");
    assert!(matches!(&reply, Value::Error(text) if text.starts_with(b"EXECABORT ")), "{reply:?}");
    assert_eq!(operator.run("QLEN mine.a"), Value::Int(0));
}

#[test]
fn a_transaction_over_http_with_a_forbidden_queue_runs_nothing() {
    let http = Http::start(&["--http-commands", "yes"]);
    let mut operator = http.server.connect();
    operator.run("ACL SETUSER tenant on >secret ~mine.* +@all");
    let headers = "Content-Type: application/json\r\nAuthorization: Bearer tenant:secret\r\n";
    let answer =
        http.post("/multi-exec", headers, r#"[["ADDJOB","mine.a","x",0],["ADDJOB","theirs","x",0]]"#);
    assert_eq!(
        (answer.code, answer.body.as_str()),
        (400, r#"{"error":"NOPERM No permissions to access a key"}"#)
    );
    assert_eq!(operator.run("QLEN mine.a"), Value::Int(0));
}

#[test]
fn jobs_that_a_transaction_fetched_return_if_its_reply_is_not_sent() {
    let server = Server::start(&[]);
    let mut operator = server.connect();
    // More than socket buffers hold.
    operator.send(&["ADDJOB", "q", &"x".repeat(16 << 20), "0", "RETRY", "0"]);
    operator.reply();
    let mut worker = server.connect();
    worker.run("MULTI");
    worker.run("GETJOB FROM q");
    worker.send(&["EXEC"]);
    worker.stream.read_exact(&mut [0]).expect("the reply begins");
    drop(worker);
    wait_until("the job is back", || operator.run("QLEN q") == Value::Int(1));
}

/// Starts three nodes, of which the first knows that the others have an AOF.
pub fn cluster_with_aof() -> [Server; 3] {
    let nodes = [(); 3].map(|()| Server::start(&["--appendonly", "yes"]));
    crate::cli::cluster::created(&nodes);
    let mut producer = nodes[0].connect();
    wait_until("all have an AOF", || {
        text(&producer.run("ADDJOB first x 0 REPLICATE 3 SYNC")).starts_with("D-")
    });
    nodes
}

#[test]
fn no_client_runs_between_a_purge_and_the_next_command_of_its_transaction() {
    for purge in ["QPURGE q", "QCONF SET q purged-until 4000000000000"] {
        let nodes = cluster_with_aof();
        // The purges wait for this node, so both transactions are under way at once.
        let _frozen = freeze(&nodes[2]);
        let mut clients = [(); 2].map(|()| nodes[0].connect());
        for client in &mut clients {
            ["MULTI", purge, "ADDJOB q x 0 REPLICATE 1", "QLEN q"]
                .iter()
                .for_each(|line| _ = client.run(line));
        }
        clients.iter_mut().for_each(|client| client.send_raw(b"EXEC\r\nPING\r\n"));
        for client in &mut clients {
            let Value::Array(replies) = client.reply() else { panic!("EXEC has failed") };
            assert_eq!([&replies[0], &replies[2]], [&Value::ok(), &Value::Int(1)], "{purge}");
            assert_eq!(client.reply(), Value::status("PONG"));
        }
    }
}

#[test]
fn a_transaction_with_purges_runs_although_its_client_has_finished_sending() {
    let nodes = cluster_with_aof();
    let mut client = nodes[0].connect();
    client.send_raw(b"MULTI\r\nQPURGE q\r\nQPURGE first\r\nQLEN first\r\nEXEC\r\n");
    client.stream.shutdown(std::net::Shutdown::Write).expect("it is connected");
    assert!(client.rest().ends_with(b"*3\r\n+OK\r\n+OK\r\n:0\r\n"));
}
