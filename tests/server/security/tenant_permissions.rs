//! A tenant uses every feature within its own queues, and none outside of them.

use disque::resp::Value;

use crate::cluster::rolling_changes::Member;
use crate::security::acl::all_text;
use crate::support::{Connection, Server};
use crate::tools::{bodies, freeze, text, wait_until};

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

/// Three nodes, an operator at the first, and at the second a tenant and a producer. Jobs with `REPLICATE 1` stay on the first.
fn apart_from_the_holder() -> (Vec<Member>, [Connection; 3]) {
    let members = Member::three();
    let [operator, mut tenant, mut producer] = [0, 1, 1].map(|node| members[node].server.connect());
    tenant.run("ACL SETUSER shop on >pw ~shop.* +@all");
    tenant.run("ACL SETUSER producer on >pw %W~shop.* +@produce +@connection +enqueue");
    wait_until("all nodes can be asked", || {
        text(&tenant.run("ADDJOB warm x 1000 REPLICATE 3 TTL 1")).starts_with("D-")
    });
    assert_eq!([tenant.run("AUTH shop pw"), producer.run("AUTH producer pw")], [Value::ok(), Value::ok()]);
    (members, [operator, tenant, producer])
}

#[test]
fn a_tenant_commits_and_ends_its_jobs_at_a_node_without_a_replica() {
    let (_members, [mut holder, mut tenant, mut producer]) = apart_from_the_holder();
    for client in [&mut tenant, &mut producer] {
        let id = text(&holder.run("ADDJOB shop.prepared x 0 REPLICATE 1 PREPARED 10m"));
        assert!(matches!(client.run(&format!("ENQUEUE {id}")), Value::Int(_)));
        assert_eq!(bodies(&holder.run("GETJOB TIMEOUT 15s FROM shop.prepared")), ["x"]);
    }
    for (command, ends_as) in [
        ("ACKJOB ID RESULT fine", "fine"),
        ("ACKJOB ID TOKEN 1", "acknowledged"),
        ("ACKJOB ID THEN ADDJOB shop.next y 0", "acknowledged"),
        ("FASTACK ID", "acknowledged"),
        ("CANCEL ID", "cancelled"),
    ] {
        let id = text(&holder.run("ADDJOB shop.a x 0 REPLICATE 1 KEEP 1m"));
        holder.run("GETJOB FROM shop.a");
        assert!(matches!(tenant.run(&format!("WORKING {id} TOKEN 1")), Value::Int(_)));
        let reply = tenant.run(&command.replace("ID", &id));
        assert!(!matches!(reply, Value::Error(_)), "{command}: {}", text(&reply));
        for client in [&mut holder, &mut tenant] {
            let end = all_text(&client.run(&format!("WAITJOB TIMEOUT 15s {id}")));
            assert!(end.contains(ends_as), "{command}: {end}");
        }
    }
    // More jobs than one round asks for, in a transaction, with a command behind it.
    let Value::Array(ids) =
        holder.run(&format!("ADDJOBS shop.many 0 REPLICATE 1 BODIES{}", " x".repeat(600)))
    else {
        panic!("the batch is refused")
    };
    let ids: Vec<String> = ids.iter().map(text).collect();
    tenant.send_raw(format!("MULTI\r\nACKJOB {}\r\nECHO a\r\nEXEC\r\nECHO b\r\n", ids.join(" ")).as_bytes());
    let replies: Vec<Value> = (0..5).map(|_| tenant.reply()).collect();
    assert_eq!(replies[3..], [Value::Array(vec![Value::Int(0), Value::bulk("a")]), Value::bulk("b")]);
    wait_until("all are acknowledged", || holder.run("QLEN shop.many") == Value::Int(0));
}

#[test]
fn a_tenant_cannot_touch_the_jobs_of_others_at_a_node_without_a_replica() {
    let (members, [mut holder, mut tenant, _]) = apart_from_the_holder();
    let prepared = text(&holder.run("ADDJOB other x 0 REPLICATE 1 PREPARED 10m"));
    let id = text(&holder.run("ADDJOB other x 0 REPLICATE 1"));
    holder.run("GETJOB FROM other");
    let mut try_all = || {
        for command in ["ACKJOB", "NACK", "WORKING"] {
            let reply = text(&tenant.run(&format!("{command} {id} TOKEN 1")));
            assert!(reply.starts_with("STALE"), "{command}: {reply}");
        }
        for command in [format!("CANCEL {id}"), format!("ENQUEUE {prepared}")] {
            assert_eq!(tenant.run(&command), Value::Int(0), "{command}");
        }
    };
    let frozen = freeze(&members[0].server);
    try_all();
    drop(frozen);
    try_all();
    // The holder gets this replica after all that the tenant's node has sent before.
    assert!(text(&tenant.run("ADDJOB shop.a x 15000 REPLICATE 3")).starts_with("D-"));
    assert_eq!(
        [holder.run("QLEN other"), holder.run(&format!("ACKJOB {id}"))],
        [Value::Int(0), Value::Int(1)]
    );
}
