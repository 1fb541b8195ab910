//! What each ACL category allows, tried with every command of the table.

use disque::command::COMMANDS;
use disque::resp::Value;

use crate::security::acl::{WAYS, all_text, is_denied, log_in};
use crate::support::{Connection, Server};
use crate::tools::text;

/// Requests that administer the server, or expose its secrets or its other clients.
const ADMINISTRATION: &str = "CONFIG SET maxmemory 2gb;CONFIG GET requirepass;CONFIG REWRITE;CONFIG RESETSTAT;\
    ACL SETUSER other on;ACL DELUSER other;ACL GETUSER default;ACL LIST;ACL USERS;ACL LOG;ACL SAVE;ACL LOAD;\
    ACL DRYRUN default PING;CLIENT LIST;CLIENT KILL ID 999;CLIENT PAUSE 1;CLIENT UNPAUSE;CLUSTER LEAVING yes;\
    CLUSTER RESET;CLUSTER SAVECONFIG;CLUSTER NODES;SLOWLOG GET;SLOWLOG RESET;LATENCY RESET;BGREWRITEAOF;\
    QCONF SET q* tenant-max-jobs 1;DEBUG FLUSHALL;MONITOR;SHUTDOWN";

/// Requests that client libraries send by themselves.
const SESSION: &str = "PING;ECHO x;SELECT 0;TIME;COMMAND COUNT;HELLO;CLIENT SETNAME x;CLIENT ID;ACL WHOAMI;\
    READONLY;READWRITE;WATCH x;UNWATCH;MULTI;DISCARD;EXEC;\
    SENTINEL MASTERS;ROLE;SUBSCRIBE x;UNSUBSCRIBE;PSUBSCRIBE x;PUNSUBSCRIBE";

const READS: &str = "INFO;QSCAN;PAUSE q state;QCONF GET q;QCONF LIST;CRON LIST;CRON GET c;MOVE q STATE;\
    MEMBERS D-00000000-AAAAAAAAAAAAAAAAAAAAAAAA-05a1 0";

const WRITES: &str = "PAUSE q all;PAUSE q state in;PAUSE q state bcast;QCONF SET q max-length 1;CRON RUN c;\
    CRON PAUSE c;CRON RESUME c;CRON DEL c;CRON SET d EVERY 1d QUEUE q BODY x;MOVE q state COUNT 1;LOADJOB x";

fn requests() -> impl Iterator<Item = &'static str> {
    let listed = [SESSION, READS, WRITES, ADMINISTRATION].into_iter().flat_map(|list| list.split(';'));
    WAYS.iter().copied().chain(listed)
}

fn user_with(server: &Server, rules: &str) -> Connection {
    assert_eq!(server.connect().run(&format!("ACL SETUSER ann reset on >secret {rules}")), Value::ok());
    log_in(server, "ann")
}

fn state(operator: &mut Connection) -> String {
    let views = "JSCAN BUSYLOOP;JSCAN BUSYLOOP STATE queued;QCONF LIST;QBINDINGS;CRON LIST;PAUSE q state;\
        MOVE q STATE;REPLAY q STATE;CONFIG GET *;ACL LIST;CLUSTER LEAVING;CLUSTER MYID";
    views.split(';').map(|view| all_text(&operator.run(view)) + "\n").collect()
}

#[test]
fn the_requests_cover_the_command_table() {
    for spec in COMMANDS.iter().filter(|spec| !spec.is_allowed_without_auth()) {
        let name = spec.name.to_uppercase();
        assert!(requests().any(|request| request.split(' ').next() == Some(&name)), "{name}");
    }
}

#[test]
fn no_read_command_changes_state() {
    let server = Server::start(&[]);
    let mut operator = server.connect();
    let job = text(&operator.run("ADDJOB q x 0 DEDUP k"));
    operator.run("PAUSE q out");
    operator.run("CRON SET c EVERY 9000d QUEUE q BODY x");
    for category in ["read", "inspect", "connection"] {
        let mut user = user_with(&server, &format!("~* +@{category}"));
        let before = state(&mut operator);
        for request in requests() {
            user.run(&request.replace("$queue", "q").replace("$job", &job));
            assert_eq!(state(&mut operator), before, "+@{category}: {request}");
        }
    }
    let mut reader = user_with(&server, "~* +@read");
    for (list, denied) in [(SESSION, false), (READS, false), (WRITES, true)] {
        list.split(';').for_each(|request| assert_eq!(is_denied(&reader.run(request)), denied, "{request}"));
    }
}

#[test]
fn only_the_administrative_categories_administer_the_server() {
    let server = Server::start(&[]);
    let ordinary =
        "+@read +@write +@connection +@transaction +@produce +@consume +@inspect +@fast +@blocking";
    for rules in [ordinary, "+@all -@admin", "+@all -@dangerous"] {
        let mut user = user_with(&server, &format!("~* {rules}"));
        for request in ADMINISTRATION.split(';') {
            assert!(is_denied(&user.run(request)), "{rules}: {request}");
        }
        SESSION.split(';').for_each(|request| assert!(!is_denied(&user.run(request)), "{rules}: {request}"));
    }
    user_with(&server, "~* +@admin");
    for request in ADMINISTRATION.split(';') {
        assert_eq!(server.connect().run(&format!("ACL DRYRUN ann {request}")), Value::ok(), "{request}");
    }
}

#[test]
fn rules_name_single_subcommands() {
    let server = Server::start(&[]);
    for (rules, allowed, denied) in [
        ("~* +config|get +acl", "CONFIG GET port", "ACL LIST"),
        ("~* +config|get", "config get port", "CONFIG SET maxmemory 2gb"),
        ("~* +@all -acl|setuser", "ACL LIST", "acl SETUSER x"),
        ("~* +@connection +config", "CONFIG GET port", "ACL SETUSER x"),
        ("~q +client|setname +config|get", "CLIENT SETNAME x", "CONFIG GET port"),
        ("%R~q +pause", "PAUSE q state", "PAUSE q state bcast"),
    ] {
        let mut user = user_with(&server, rules);
        assert!(!is_denied(&user.run(allowed)), "{rules}: {allowed}");
        assert!(is_denied(&user.run(denied)), "{rules}: {denied}");
    }
    let listed = all_text(&server.connect().run("ACL CAT read"));
    let has = |name| listed.split(' ').any(|word| word == name);
    assert!(has("qlen") && has("qconf|get") && !has("qconf") && !has("acl"), "{listed}");
}

#[test]
fn a_chained_job_needs_the_right_to_addjob() {
    let server = Server::start(&[]);
    let job = text(&server.connect().run("ADDJOB q x 0"));
    let chain = format!("ACKJOB {job} THEN ADDJOB next x 0");
    let mut worker = user_with(&server, "~* +@all -addjob");
    assert!(is_denied(&worker.run(&chain)));
    for request in ["MULTI", &chain, "EXEC"] {
        worker.run(request);
    }
    assert_eq!((worker.run("QLEN q"), worker.run("QLEN next")), (Value::Int(1), Value::Int(0)));
    assert!(text(&user_with(&server, "~* +ackjob +addjob").run(&chain)).starts_with("D-"));
}
