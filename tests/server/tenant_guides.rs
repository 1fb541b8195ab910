//! A tenant uses every feature within its own queues, and none outside of them.

use disque::resp::Value;

use crate::support::{Connection, Server};
use crate::tools::{bodies, text, wait_until};

fn start(more: &[&str]) -> (Server, Connection, Connection) {
    let server = Server::start(more);
    let (mut operator, mut tenant) = (server.connect(), server.connect());
    assert_eq!(operator.run("ACL SETUSER shop on >pw ~shop.* +@all"), Value::ok());
    assert_eq!(tenant.run("AUTH shop pw"), Value::ok());
    (server, operator, tenant)
}

fn assert_denied(client: &mut Connection, lines: &[&str]) {
    for line in lines {
        let reply = client.run(line);
        assert!(matches!(&reply, Value::Error(text) if text.starts_with(b"NOPERM")), "{line}: {reply:?}");
    }
}

fn rows(client: &mut Connection, line: &str) -> usize {
    match client.run(line) {
        Value::Array(rows) => rows.len(),
        other => panic!("{line}: {other:?}"),
    }
}

#[test]
fn a_tenant_redrives_its_dead_letters() {
    let (_server, mut operator, mut tenant) = start(&[]);
    assert_eq!(tenant.run("QCONF SET shop.b dead-queue shop.failed"), Value::ok());
    for (queue, dead) in [("shop.a", "shop.a.dead"), ("shop.b", "shop.failed")] {
        assert_eq!(tenant.run(&format!("QCONF SET {queue} max-deliveries 1")), Value::ok());
        let id = text(&tenant.run(&format!("ADDJOB {queue} x 0")));
        tenant.run(&format!("GETJOB FROM {queue}"));
        tenant.run(&format!("NACK {id}"));
        wait_until("it is a dead letter", || tenant.run(&format!("QLEN {dead}")) == Value::Int(1));
        assert_eq!(tenant.run(&format!("MOVE {dead}")), Value::ok());
        assert_eq!(bodies(&tenant.run(&format!("GETJOB FROM {queue}"))), ["x"]);
    }
    operator.run("QCONF SET other dead-queue shop.failed");
    assert_denied(&mut tenant, &["MOVE shop.failed", "MOVE other.dead", "QCONF SET shop.b dead-queue other"]);
}

#[test]
fn a_tenant_manages_and_lists_only_its_own_schedules_policies_and_bindings() {
    let (_server, mut operator, mut tenant) = start(&[]);
    for (client, name) in [(&mut operator, "other"), (&mut tenant, "shop.a")] {
        for line in
            ["CRON SET NAME @daily QUEUE NAME BODY x", "QCONF SET NAME retry 5", "QBIND NAME.topic NAME"]
        {
            assert_eq!(client.run(&line.replace("NAME", name)), Value::ok(), "{line}");
        }
    }
    for line in ["CRON LIST", "QCONF LIST", "QBINDINGS"] {
        assert_eq!((rows(&mut operator, line), rows(&mut tenant, line)), (2, 1), "{line}");
    }
    operator.run("CRON SET shop.foreign @daily QUEUE other BODY x");
    assert_eq!(rows(&mut tenant, "CRON LIST"), 1);
    assert_denied(
        &mut tenant,
        &["CRON GET other", "CRON DEL other", "CRON GET shop.foreign", "CRON RUN shop.foreign"],
    );
    for (name, queue) in [("other", "shop.a"), ("shop.b", "other"), ("shop.foreign", "shop.a")] {
        assert_denied(&mut tenant, &[&format!("CRON SET {name} @daily QUEUE {queue} BODY x")]);
    }
    tenant.run("CRON RUN shop.a");
    assert_eq!((tenant.run("QLEN shop.a"), tenant.run("CRON DEL shop.a")), (Value::Int(1), Value::Int(1)));
}

#[test]
fn a_producer_commits_its_prepared_job_and_only_bulk_enqueues_are_audited() {
    let (server, mut operator, mut tenant) = start(&["--audit-log", "audit"]);
    assert_eq!(
        operator.run("ACL SETUSER producer on >pw %W~shop.* +@produce +@connection +enqueue"),
        Value::ok()
    );
    let mut producer = server.connect();
    producer.run("AUTH producer pw");
    for client in [&mut tenant, &mut producer] {
        let id = text(&client.run("ADDJOB shop.a x 0 PREPARED 1m"));
        assert_eq!(client.run(&format!("ENQUEUE {id}")), Value::Int(1));
    }
    let delayed = text(&producer.run("ADDJOB shop.a x 0 DELAY 1m"));
    let foreign = text(&operator.run("ADDJOB other x 0 PREPARED 1m"));
    assert_denied(&mut producer, &[&format!("ENQUEUE {delayed}"), &format!("ENQUEUE {foreign}")]);
    assert_eq!(tenant.run("ENQUEUE IN shop.a STATE delayed"), Value::Int(1));
    let audit = std::fs::read_to_string(server.dir.path().join("audit")).unwrap();
    assert!(
        audit.matches("ENQUEUE").count() == 1 && audit.contains(r#"shop] "ENQUEUE" "IN" "shop.a""#),
        "{audit}"
    );
}
