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

#[test]
fn a_producer_needs_no_further_permission_to_commit_with_prepared() {
    let (server, mut operator, _) = start(&[]);
    operator.run("ACL SETUSER producer on >pw %W~shop.* +@produce +@connection");
    operator.run("ACL SETUSER worker on >pw ~* +@consume +@connection");
    let [mut producer, mut worker] = ["producer", "worker"].map(|name| {
        let mut client = server.connect();
        client.run(&format!("AUTH {name} pw"));
        client
    });
    let id = text(&producer.run("ADDJOB shop.a x 0 PREPARED 1m"));
    let foreign = text(&operator.run("ADDJOB other x 0 PREPARED 1m"));
    let commit = format!("ENQUEUE {id} PREPARED");
    assert_denied(&mut worker, &[&commit]);
    let others: [&str; 3] = [
        &format!("ENQUEUE {id}"),
        &format!("ENQUEUE {foreign} PREPARED"),
        "ENQUEUE IN shop.a STATE dead FIND PREPARED",
    ];
    assert_denied(&mut producer, &others);
    assert_eq!([producer.run(&commit), producer.run(&commit)], [Value::Int(1), Value::Int(0)]);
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
        for command in ["NACK", "WORKING"] {
            let reply = text(&tenant.run(&format!("{command} {id} TOKEN 1")));
            assert!(reply.starts_with("STALE"), "{command}: {reply}");
        }
        for command in [format!("ACKJOB {id} TOKEN 1"), format!("CANCEL {id}"), format!("ENQUEUE {prepared}")]
        {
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

/// Every command and subcommand that concerns the server, or a queue or job of another user. `ID` is such a job.
const CLOSED_TO_TENANTS: &str = "ADDJOB other x 0, ADDJOBS other 0 BODIES x, CANCEL ID, GETJOB NOHANG FROM other, \
    ACKJOB ID, FASTACK ID, NACK ID, WORKING ID, SHOW ID, QLEN other, QPEEK other 1, QSTAT other, JSCAN 0 QUEUE other, \
    WAITJOB TIMEOUT 1 ID, QBINDINGS other, QREAD other, PAUSE other state, PAUSE other in, QCONF GET other, \
    QCONF SET other retry 1, QCONF DEL other, CRON GET other, CRON SET other @daily QUEUE other BODY x, CRON DEL other, \
    CRON PAUSE other, CRON RESUME other, CRON RUN other, MOVE other STATE, MOVE other shop.a, REPLAY other STATE, \
    REPLAY other, DELJOB ID, ENQUEUE ID, DEQUEUE ID, QPURGE other, QBIND other shop.a, QUNBIND other shop.a, \
    LIMIT TAKE other, LIMIT CHARGE other 1, DECLARE other, CRON DECLARE other, \
    SHUTDOWN, MONITOR, DEBUG FLUSHALL, BGREWRITEAOF, CONFIG GET port, CONFIG SET maxmemory 1mb, CONFIG RESETSTAT, \
    CONFIG REWRITE, CONFIG HELP, CLIENT LIST, CLIENT KILL ID 1, CLIENT PAUSE 1, CLIENT UNPAUSE, CLIENT HELP, \
    ACL SETUSER shop ~*, ACL GETUSER default, ACL DELUSER shop, ACL LIST, ACL USERS, ACL LOG, ACL DRYRUN default PING, \
    ACL SAVE, ACL LOAD, CLUSTER MEET 127.0.0.1 PORT, CLUSTER MEET localhost PORT, CLUSTER NODES, CLUSTER MYID, \
    CLUSTER INFO, CLUSTER SAVECONFIG, CLUSTER FORGET 0000000000000000000000000000000000000000, CLUSTER RESET, \
    CLUSTER LEAVING yes, CLUSTER READY, SLOWLOG GET, SLOWLOG LEN, SLOWLOG RESET, SLOWLOG HELP, LATENCY LATEST, \
    LATENCY HISTORY command, LATENCY GRAPH command, LATENCY DOCTOR, LATENCY RESET, LATENCY HELP";

/// The others, which concern only the connection, list only the user's own queues, or do nothing.
const OPEN_TO_TENANTS: &str = "AUTH shop pw, PING, ECHO x, SELECT 0, RESET, QUIT, READONLY, READWRITE, TIME, HELLO, INFO, \
    MULTI, EXEC, DISCARD, WATCH x, UNWATCH, COMMAND COUNT, COMMAND DOCS, COMMAND INFO, COMMAND LIST, COMMAND HELP, \
    CLIENT ID, CLIENT INFO, CLIENT GETNAME, CLIENT SETNAME x, CLIENT SETINFO LIB-NAME x, CLIENT REPLY ON, \
    CLIENT NO-EVICT on, CLIENT NO-TOUCH on, CLIENT TRACKING off, CLIENT MAINT_NOTIFICATIONS off, ACL WHOAMI, ACL CAT, \
    ACL GENPASS, ACL HELP, CLUSTER HELP, MEMBERS D-00000000-AAAAAAAAAAAAAAAAAAAAAAAA-05a1 0, \
    QSCAN 0, QCONF LIST, CRON LIST, LOADJOB x, SENTINEL MASTERS, ROLE, \
    SUBSCRIBE +switch-master, PSUBSCRIBE *, UNSUBSCRIBE, PUNSUBSCRIBE";

/// Returns the words of each command and subcommand that the server lists in its command table, categories and help texts.
fn listed_commands(client: &mut Connection) -> Vec<Vec<String>> {
    let mut list = |line: &str| match client.run(line) {
        Value::Array(rows) => rows.iter().map(|row| text(row).to_uppercase()).collect(),
        _ => Vec::new(),
    };
    let mut names = [list("COMMAND LIST"), list("ACL CAT fast"), list("ACL CAT slow")].concat();
    for command in ["ACL", "CLIENT", "CLUSTER", "COMMAND", "CONFIG", "LATENCY", "SLOWLOG"] {
        let help = list(&format!("{command} HELP"));
        let words = help.iter().filter_map(|line| line.split([' ', ':']).next());
        names.extend(
            words.filter(|word| !["", command].contains(word)).map(|word| format!("{command}|{word}")),
        );
    }
    names.iter().map(|name| name.split('|').map(str::to_owned).collect()).collect()
}

#[test]
fn no_command_lets_a_tenant_reach_beyond_its_queues() {
    let (server, mut operator, _) = start(&[]);
    let lines = |table: &'static str| table.split(", ");
    let is_tried = |name: &Vec<String>| {
        let mut all = lines(CLOSED_TO_TENANTS).chain(lines(OPEN_TO_TENANTS)).map(str::to_uppercase);
        all.any(|line| {
            line.starts_with(&name[0]) && name.iter().all(|word| line.split(' ').any(|own| own == word))
        })
    };
    let listed = listed_commands(&mut operator);
    assert!(listed.contains(&vec!["CLUSTER".to_owned(), "READY".to_owned()]));
    assert_eq!(Vec::from_iter(listed.iter().filter(|name| !is_tried(name))), Vec::<&Vec<String>>::new());

    let job = text(&operator.run("ADDJOB other x 0"));
    let answers_of_tenant = |lines: &[&str]| {
        let mut tenant = server.connect();
        tenant.run("AUTH shop pw");
        lines.iter().map(|line| all_text(&tenant.run(line))).collect::<String>()
    };
    for line in lines(CLOSED_TO_TENANTS) {
        let line = if line.starts_with("CLIENT") {
            line.to_owned()
        } else {
            line.replace(" ID", &format!(" {job}"))
        };
        let line = line.replace("PORT", &server.port.to_string());
        for commands in [&[&line[..]][..], &["MULTI", &line, "EXEC"]] {
            let answers = answers_of_tenant(commands);
            assert!(answers.contains("NOPERM"), "{commands:?}: {answers}");
        }
    }
    for line in lines(OPEN_TO_TENANTS) {
        let answer = answers_of_tenant(&[line]);
        assert!(!answer.starts_with("NOPERM"), "{line}: {answer}");
    }
}

#[test]
fn a_tenants_transaction_that_names_an_unknown_job_is_atomic_at_a_standalone_node() {
    let (_server, mut operator, mut tenant) = start(&[]);
    let ended = text(&tenant.run("ADDJOB shop.q x 0"));
    assert_eq!(tenant.run(&format!("ACKJOB {ended}")), Value::Int(1));
    let ack = format!("ACKJOB {ended}");
    for line in ["MULTI", "ADDJOB shop.q x 0"].into_iter().chain([&*ack; 500]).chain(["ADDJOB shop.q x 0"]) {
        tenant.run(line);
    }
    std::thread::scope(|scope| {
        scope.spawn(|| tenant.run("EXEC"));
        let mut length = Value::Int(0);
        while length == Value::Int(0) {
            length = operator.run("QLEN shop.q");
        }
        assert_eq!(length, Value::Int(2));
    });
}
