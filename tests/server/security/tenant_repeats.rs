//! A tenant gets the default user's answers, without reaching the jobs and queues of others.

use disque::resp::Value;

use crate::clusters::start_cluster;
use crate::security::acl::{all_text, log_in};
use crate::support::{Connection, Server};
use crate::tools::{info_number, text, wait_until};

const TENANT: &str = "ACL SETUSER tenant on >secret ~mine.* +@all";

/// Adds and fetches a job. Returns its ID and token.
fn working(client: &mut Connection, queue: &str) -> (String, String) {
    let id = text(&client.run(&format!("ADDJOB {queue} x 0")));
    let job = all_text(&client.run(&format!("GETJOB WITHTOKEN FROM {queue}")));
    (id, job.rsplit("Int(").next().expect("a token").replace(')', ""))
}

#[test]
fn a_repeated_then_gets_its_successor_or_the_cancellation_at_any_node() {
    let servers: [Server; 2] = start_cluster(&[]);
    servers.iter().for_each(|server| assert_eq!(server.connect().run(TENANT), Value::ok()));
    let mut tenants = servers.each_ref().map(|server| log_in(server, "tenant"));
    let wait_until_gone = |jobs| {
        let has_jobs = |server: &Server| info_number(&mut server.connect(), "registered_jobs") == jobs;
        wait_until("the ended jobs are removed", || servers.iter().all(has_jobs))
    };
    for (has_token, key) in [(false, ""), (true, ""), (false, " DEDUP k"), (true, " DEDUP k")] {
        let then = |(id, token): &(String, String)| {
            let token = if has_token { format!(" TOKEN {token}") } else { String::new() };
            format!("ACKJOB {id}{token} THEN ADDJOB mine.b y 0{key}")
        };
        let command = then(&working(&mut tenants[0], "mine.a"));
        let successor = tenants[0].run(&command);
        wait_until_gone(1);
        tenants.iter_mut().for_each(|tenant| assert_eq!(tenant.run(&command), successor, "{command}"));
        tenants[0].run(&format!("ACKJOB {}", text(&successor)));
        wait_until_gone(0);
        tenants.iter_mut().for_each(|tenant| assert_eq!(tenant.run(&command), successor, "{command}"));

        let job = working(&mut tenants[0], "mine.a");
        tenants[0].run(&format!("CANCEL {}", job.0));
        tenants[0].run(&format!("NACK {}", job.0));
        wait_until_gone(0);
        for tenant in &mut tenants {
            assert!(text(&tenant.run(&then(&job))).starts_with("CANCELLED"), "{}", then(&job));
        }
    }
}

#[test]
fn a_then_with_a_taken_key_does_not_end_a_foreign_job() {
    let [holder, other]: [Server; 2] = start_cluster(&[]);
    other.connect().run(TENANT);
    let (mut operator, mut tenant) = (holder.connect(), log_in(&other, "tenant"));
    let foreign = text(&operator.run("ADDJOB theirs x 0 REPLICATE 1"));
    let own = tenant.run("ADDJOB mine.b kept 0 DEDUP k");
    for (token, code) in [("", "NOJOB"), (" TOKEN 1", "STALE")] {
        for options in ["", " DEDUP k", " DEDUP k REPLACE"] {
            let command = format!("ACKJOB {foreign}{token} THEN ADDJOB mine.b y 0{options}");
            assert!(text(&tenant.run(&command)).starts_with(code), "{command}");
        }
    }
    assert!(all_text(&tenant.run("GETJOB FROM mine.b")).contains(&text(&own)));
    assert_eq!(operator.run(&format!("ACKJOB {foreign}")), Value::Int(1));
}

#[test]
fn a_tenants_pause_of_a_topic_stops_no_foreign_queue() {
    let server = Server::start(&[]);
    let mut operator = server.connect();
    operator.run(&format!("{TENANT} %W~inbox"));
    let mut tenant = log_in(&server, "tenant");
    let mut delivers = |queue: &str| {
        operator.run(&format!("ADDJOB {queue} x 0"));
        operator.run(&format!("GETJOB NOHANG FROM {queue}")) != Value::NullArray
    };
    tenant.run("QBIND mine.orders mine.invoices");
    assert_eq!(tenant.run("QBIND mine.orders inbox"), Value::ok());
    assert_eq!(text(&tenant.run("PAUSE mine.orders out")), "out");
    assert_eq!([delivers("mine.invoices"), delivers("inbox")], [false, true]);
    tenant.run("PAUSE mine.orders none");

    server.connect().run("QBIND mine.orders theirs");
    assert!(text(&tenant.run("PAUSE mine.orders out")).starts_with("ERR This is a topic"));
    for pause in ["mine.orders all", "mine.* out bcast", "mine.o* out FOR 1h"] {
        assert!(!matches!(tenant.run(&format!("PAUSE {pause}")), Value::Error(_)), "{pause}");
        assert!(delivers("theirs"), "{pause}");
    }
    tenant.run("QCONF DEL mine.orders");
    assert!(delivers("theirs"));
    server.connect().run("PAUSE mine.orders out bcast");
    assert!(!delivers("theirs"));
}
