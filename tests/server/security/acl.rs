//! Users and their rights, tried at a real server by every way there is.

use disque::command::{COMMANDS, Group};
use disque::resp::Value;

use crate::security::hardened::Hardened;
use crate::support::{Connection, Scratch, Server, free_port};
use crate::tools::{info_number, launch, run_to_end, text, wait_blocked, words};

/// The line of an ACL file that admits clients without a login.
pub const OPEN_DEFAULT: &str = "user default on nopass ~* +@all\n";

/// A server with a user that may do everything with the queues `mine.*`, and a job that is not theirs.
fn start() -> (Server, Connection, Connection, String) {
    let server = Server::start(&[]);
    let mut operator = server.connect();
    assert_eq!(operator.run("ACL SETUSER tenant on >secret ~mine.* +@all"), Value::ok());
    let job = text(&operator.run("ADDJOB theirs hidden 0 RETRY 600"));
    let tenant = log_in(&server, "tenant");
    (server, operator, tenant, job)
}

pub fn log_in(server: &Server, user: &str) -> Connection {
    let mut connection = server.connect();
    assert_eq!(connection.run(&format!("AUTH {user} secret")), Value::ok());
    connection
}

pub fn is_denied(reply: &Value) -> bool {
    matches!(reply, Value::Error(text) if text.starts_with(b"NOPERM "))
}

/// All of a reply as text.
pub fn all_text(reply: &Value) -> String {
    match reply {
        Value::Array(parts) => parts.iter().map(all_text).collect::<Vec<_>>().join(" "),
        Value::Status(_) | Value::Error(_) | Value::Bulk(_) => text(reply),
        other => format!("{other:?}"),
    }
}

#[test]
fn a_user_without_commands_can_run_none() {
    let node = Hardened::start(&[]);
    assert_eq!(node.operator().run("ACL SETUSER nobody on >secret ~*"), Value::ok());
    let (mut nobody, mut stranger) = (node.log_in("nobody", "secret"), node.connect());
    // That configuration has no DEBUG.
    for spec in COMMANDS.iter().filter(|spec| !spec.is_allowed_without_auth() && spec.name != "debug") {
        let count = (1..10).find(|count| spec.takes(*count)).expect("it takes some number of words");
        let request = spec.name.to_owned() + &" x".repeat(count - 1);
        assert!(is_denied(&nobody.run(&request)), "{request}");
        assert!(text(&stranger.run(&request)).starts_with("NOAUTH"), "{request}");
    }
}

/// The ways to a queue, or to a job in it.
pub const WAYS: &[&str] = &[
    "ADDJOB $queue x 0",
    "ADDJOB $queue x 0 DEDUP k",
    "ADDJOBS $queue 0 BODIES x y",
    "QLEN $queue",
    "QLEN $queue GLOBAL",
    "QPEEK $queue 1",
    "QSTAT $queue",
    "QSTAT $queue GLOBAL",
    "PAUSE $queue state",
    "PAUSE $queue none",
    "QCONF GET $queue",
    "QCONF SET $queue retry 1m",
    "QCONF DEL $queue",
    "DECLARE $queue",
    "QCONF DEL $queue declared",
    "JSCAN QUEUE $queue",
    "SHOW $job",
    "SHOW KEY $queue k",
    "CANCEL KEY $queue k",
    "ENQUEUE $job",
    "ENQUEUE IN $queue STATE delayed",
    "DEQUEUE $job",
    "GETJOB NOHANG FROM $queue",
    "GETJOB NOHANG FROM PATTERN $queue*",
    "WORKING $job",
    "WORKING $job TOKEN 1",
    "NACK $job",
    "MOVE $queue mine.b",
    "MOVE mine.c $queue",
    "QBIND $queue mine.b",
    "QBINDINGS $queue",
    "QUNBIND $queue mine.b",
    "QBIND mine.topic $queue",
    "QUNBIND mine.topic $queue",
    "QREAD $queue",
    "REPLAY $queue STATE",
    "REPLAY mine.b INTO $queue",
    "ADDJOB mine.b x 0 AFTER 1 $job",
    "ADDJOBS mine.b 0 AFTER 1 $job BODIES x",
    "ACKJOB $job THEN ADDJOB mine.b x 0",
    "ACKJOB $job",
    "FASTACK $job",
    "DELJOB $job",
    "CANCEL $job",
    "CANCEL IN $queue STATE delayed",
    "QPURGE $queue",
    "LIMIT TAKE $queue",
    "LIMIT CHARGE $queue 1",
    "WAITJOB TIMEOUT 1 $job",
];

#[test]
fn the_access_tests_cover_every_job_and_queue_command() {
    // The first needs all queues, the next two show a user only its own, and clients cannot run the last.
    let apart = ["cron", "qscan", "members", "loadjob"];
    for spec in COMMANDS.iter().filter(|spec| matches!(spec.group, Group::Jobs | Group::Queues)) {
        let is_tried = WAYS.iter().any(|way| way.starts_with(&(spec.name.to_uppercase() + " ")));
        assert!(is_tried || apart.contains(&spec.name), "no test tries {} on a queue of others", spec.name);
    }
}

#[test]
fn users_see_only_their_own_queues_jobs_and_outcomes() {
    let (_server, mut operator, mut tenant, _) = start();
    let own = text(&tenant.run("ADDJOB mine.a x 0"));
    assert_eq!(all_text(&tenant.run("QSCAN BUSYLOOP")), "0 mine.a");
    assert_eq!(all_text(&tenant.run("JSCAN BUSYLOOP")), format!("0 {own}"));
    let all = all_text(&tenant.run("JSCAN BUSYLOOP REPLY all"));
    assert!(all.contains("mine.a") && !all.contains("theirs"), "{all}");
    let over = text(&operator.run("ADDJOB theirs x 0"));
    operator.run(&format!("ACKJOB {over} RESULT hidden"));
    tenant.run(&format!("ACKJOB {own} RESULT shown"));
    assert_eq!(all_text(&tenant.run("JSCAN BUSYLOOP STATE done")), format!("0 {own}"));
    assert_eq!(tenant.run(&format!("MEMBERS {over} 0")), Value::NullBulk);
    for command in ["SHOW", "WAITJOB"] {
        assert!(is_denied(&tenant.run(&format!("{command} {over}"))), "{command}");
        assert!(all_text(&tenant.run(&format!("{command} {own}"))).contains("shown"), "{command}");
    }
}

#[test]
fn losing_a_permission_disconnects_blocked_clients_and_monitors() {
    let (server, mut operator, mut worker, _) = start();
    operator.run("ACL SETUSER watcher on >secret ~* +@all");
    let mut watcher = log_in(&server, "watcher");
    assert_eq!(watcher.run("MONITOR"), Value::ok());
    worker.send(&["GETJOB", "FROM", "mine.a"]);
    wait_blocked(&mut operator, 1);
    operator.run("ACL SETUSER tenant ~more");
    assert_eq!(info_number(&mut operator, "blocked_clients"), 1, "a right more ends nothing");
    operator.run("ACL SETUSER tenant resetkeys");
    operator.run("ACL SETUSER watcher -monitor");
    operator.run("ADDJOB mine.a hidden 0");
    assert_eq!(worker.rest(), b"");
    assert!(!String::from_utf8_lossy(&watcher.rest()).contains("hidden"));
}

#[test]
fn every_command_confines_a_tenant_to_its_queues() {
    let node = Hardened::start(&[]);
    let mut operator = node.operator();
    assert_eq!(operator.run("ACL SETUSER tenant on >secret ~mine.* +@all"), Value::ok());
    let job = text(&operator.run("ADDJOB theirs hidden 0 RETRY 600"));
    let mut tenant = node.log_in("tenant", "secret");
    let added = text(&tenant.run("ADDJOB mine.a x 0 RETRY 600"));
    for way in WAYS {
        let reply = tenant.run(&way.replace("$queue", "theirs").replace("$job", &job));
        assert!(is_denied(&reply), "{way}: {}", all_text(&reply));
        let reply = tenant.run(&way.replace("$queue", "mine.a").replace("$job", &added));
        assert!(!is_denied(&reply), "{way}: {}", all_text(&reply));
    }
    // What would tell names of other queues, or change the server.
    for command in [
        "QSCAN GLOBAL",
        "JSCAN WHERE a=1",
        "QPURGE *",
        "QPURGE m*",
        "QCONF SET m* retry 1m",
        "QCONF SET mine.a dead-queue theirs",
        "MONITOR",
        "SLOWLOG GET",
        "CONFIG GET *",
        "CLIENT LIST",
        "CLIENT KILL 1.1.1.1:1",
        "ACL LIST",
        "ACL SETUSER tenant ~*",
        "SHUTDOWN",
        "CLUSTER NODES",
        "GETJOB NOHANG FROM mine.a theirs",
    ] {
        let reply = tenant.run(command);
        assert!(is_denied(&reply), "{command}: {reply:?}");
    }
    for command in [
        "CRON SET theirs @daily QUEUE theirs BODY x",
        "QBIND theirs.topic theirs",
        "QCONF SET theirs retry 1m",
    ] {
        assert_eq!(operator.run(command), Value::ok());
    }
    for command in ["CRON LIST", "QBINDINGS", "QCONF LIST"] {
        assert!(all_text(&operator.run(command)).contains("theirs"), "{command}");
        assert!(!all_text(&tenant.run(command)).contains("theirs"), "{command}");
    }
    // Nor inside a transaction.
    tenant.run("MULTI");
    assert!(is_denied(&tenant.run("QLEN theirs")));
    assert!(text(&tenant.run("EXEC")).starts_with("EXECABORT "));
    assert_eq!(operator.run("QLEN theirs"), Value::Int(1), "nothing has happened to the job");
    assert!(matches!(operator.run("ACL LOG"), Value::Array(entries) if !entries.is_empty()));
}

#[test]
fn changes_of_users_hold_at_once() {
    let (server, mut operator, mut tenant, _) = start();
    assert!(is_denied(&tenant.run("QLEN theirs")));
    operator.run("ACL SETUSER tenant %R~theirs");
    assert_eq!(tenant.run("QLEN theirs"), Value::Int(1));
    operator.run("ACL SETUSER tenant allkeys");
    assert!(matches!(tenant.run("CONFIG GET port"), Value::Array(_)));
    operator.run("ACL SETUSER tenant resetkeys -config");
    assert!(is_denied(&tenant.run("CONFIG GET port")));
    let mut stranger = server.connect();
    assert_eq!(stranger.run("QLEN theirs"), Value::Int(1), "the default user needs no password yet");
    operator.run("ACL SETUSER admin on >secret ~* +@all");
    let mut admin = log_in(&server, "admin");
    assert_eq!(admin.run("ACL SETUSER default off"), Value::ok());
    assert!(matches!(stranger.run("QLEN theirs"), Value::Error(text) if text.starts_with(b"NOAUTH")));
    assert_eq!(text(&admin.run("ACL WHOAMI")), "admin");
    assert!(
        matches!(server.connect().run("AUTH tenant wrong"), Value::Error(text) if text.starts_with(b"WRONGPASS"))
    );
    assert_eq!(admin.run("ACL DELUSER tenant default"), Value::Int(1), "the default user cannot be deleted");
}

#[test]
fn users_are_kept_in_their_file() {
    let dir = Scratch::new();
    let args = |port: &str| words(&format!("--port {port} --bind 127.0.0.1 --aclfile users.acl"));
    let refused =
        run_to_end(dir.path(), &["--port", &free_port().to_string(), "--aclfile", "users.acl"], b"");
    assert!(
        refused.stderr.contains("aclfile"),
        "a missing file must not mean that everybody may do everything: {}",
        refused.stderr
    );
    std::fs::write(dir.path().join("users.acl"), "").expect("it can be written");
    let server = launch(dir.path(), args);
    let mut operator = server.connect();
    operator.run("ACL SETUSER ann on >secret ~q +@produce");
    operator.run("ACL SETUSER default -debug");
    let before = operator.run("ACL LIST");
    assert_eq!(operator.run("ACL SAVE"), Value::ok());
    operator.run("ACL DELUSER ann");
    assert_eq!(operator.run("ACL LOAD"), Value::ok());
    assert_eq!(operator.run("ACL LIST"), before);
    drop(server);
    let server = launch(dir.path(), args);
    assert_eq!(server.connect().run("ACL LIST"), before);
    assert!(is_denied(&log_in(&server, "ann").run("GETJOB NOHANG FROM q")));
}

#[test]
fn the_audit_log_tells_who_changed_what_and_no_secret() {
    let dir = Scratch::new();
    let server =
        launch(dir.path(), |port| words(&format!("--port {port} --bind 127.0.0.1 --audit-log audit.log")));
    let mut operator = server.connect();
    operator.run("ACL SETUSER ann on >secret ~* +@all");
    let mut ann = log_in(&server, "ann");
    for command in [
        "ADDJOB q hidden 0",
        "QLEN q",
        "CONFIG GET port",
        "PAUSE q state",
        "CONFIG SET requirepass secret",
        "QPURGE q",
    ] {
        ann.run(command);
    }
    let log = std::fs::read_to_string(dir.path().join("audit.log")).expect("it is there");
    let lines: Vec<&str> = log.lines().collect();
    assert_eq!(lines.len(), 3, "{log}");
    assert!(
        lines[0].contains(" default] \"ACL\" \"SETUSER\" \"ann\"")
            && lines[2].ends_with(" ann] \"QPURGE\" \"q\""),
        "{log}"
    );
    assert!(!log.contains("secret") && !log.contains("hidden"), "{log}");
}

#[test]
fn the_refusal_to_pause_a_topic_names_only_the_users_own_queues() {
    let (_server, mut operator, mut tenant, _) = start();
    assert_eq!(operator.run("QBIND * theirs.audit"), Value::ok());
    assert_eq!(tenant.run("QBIND mine.orders mine.invoices"), Value::ok());
    assert!(text(&tenant.run("PAUSE mine.orders out")).ends_with("pause those: mine.invoices"));
    assert!(text(&tenant.run("PAUSE mine.other out")).ends_with("pause those"));
}
