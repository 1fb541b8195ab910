//! GETJOB WITHATTEMPT, and what is kept of the reason of a failure.

use disque::resp::Value;

use crate::limits::memory_relief::ids_of;
use crate::security::acl::all_text;
use crate::support::{Connection, Server};
use crate::tools::text;

/// What follows the body of the one job in a reply.
fn fields(client: &mut Connection, command: &str) -> Vec<Value> {
    let Value::Array(jobs) = client.run(command) else { panic!("{command} returns no job") };
    let [Value::Array(job)] = &jobs[..] else { panic!("{command} returns {jobs:?}") };
    job[3..].to_vec()
}

#[test]
fn only_failed_deliveries_raise_the_attempt() {
    let server = Server::start(&[]);
    let mut client = server.connect();
    let id = ids_of(&client.run("ADDJOB withattempt x 0")).remove(0);
    let attempt = |number| [Value::bulk("attempt"), Value::Int(number)];
    assert_eq!(fields(&mut client, "GETJOB WITHATTEMPT FROM withattempt"), attempt(1));
    client.run(&format!("NACK {id} NOCOUNT"));
    assert_eq!(fields(&mut client, "GETJOB withattempt LEASE 1ms FROM PATTERN with*"), attempt(1));
    assert_eq!(fields(&mut client, "GETJOB WITHATTEMPT WITHCOUNTERS FROM withattempt")[4..], attempt(2));
    client.run(&format!("NACK {id} DELAY 0"));
    assert_eq!(fields(&mut client, "QPEEK withattempt 1"), []);
    assert_eq!(fields(&mut client, "GETJOB WITHATTEMPT FROM withattempt"), attempt(3));
    client.run(&format!("NACK {id} DELAY 0"));
    assert_eq!(fields(&mut client, "GETJOB FROM withattempt"), []);
}

#[test]
fn a_long_reason_is_cut_between_characters() {
    let server = Server::start(&[]);
    let mut client = server.connect();
    let id = ids_of(&client.run("ADDJOB q x 0")).remove(0);
    client.run("GETJOB FROM q");
    client.run(&format!("NACK {id} REASON {}", "€".repeat(2000)));
    let Value::Array(shown) = client.run(&format!("SHOW {id}")) else { panic!("the job exists") };
    let expected = Value::bulk(format!("{} ... {}", "€".repeat(1022), "€".repeat(341)));
    assert!(shown.chunks(2).any(|pair| text(&pair[0]) == "last-error" && pair[1] == expected));
}

#[test]
fn a_lease_that_expires_after_its_connection_has_closed_is_recorded_as_a_crash() {
    let server = Server::start(&[]);
    let mut client = server.connect();
    let id = ids_of(&client.run("ADDJOB q x 0 RETRY 1 TASKFORMAT 1 BACKOFF 1ms..1ms")).remove(0);
    server.connect().run("GETJOB FROM q");
    client.run("GETJOB FROM q");
    assert!(all_text(&client.run(&format!("SHOW {id} HISTORY"))).contains("the worker has disconnected"));
}
