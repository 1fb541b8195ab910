//! Only a user who may set a pause or a limit can lift it.

use super::topic_pauses::run_all;
use crate::clusters::start_cluster;
use crate::security::acl::{all_text, log_in};
use crate::support::{Connection, Server};
use crate::tools::{text, wait_until};

const TENANT: &str = "ACL SETUSER tenant on >secret ~shop.* ~sync/acme ~llm/acme ~own ~own/* +@all";

fn start() -> (Server, Connection, Connection) {
    let server = Server::start(&[]);
    let mut operator = server.connect();
    run_all(&mut operator, TENANT);
    let tenant = log_in(&server, "tenant");
    (server, operator, tenant)
}

fn state(client: &mut Connection, queue: &str) -> String {
    text(&client.run(&format!("PAUSE {queue} state")))
}

#[test]
fn a_tenant_cannot_resume_under_a_foreign_pause() {
    let (_server, mut operator, mut tenant) = start();
    let names =
        [("*", "shop.q"), ("*", "shop.*"), ("sh*", "shop.q"), ("sync", "sync/acme"), ("llm", "llm/acme")];
    for (paused, own) in names {
        for pause in ["out", "out bcast", "out FOR 1h"] {
            run_all(&mut operator, &format!("DEBUG FLUSHALL; PAUSE {paused} {pause}"));
            let refusal = format!(
                "NOPERM this would lift the pause of '{paused}', which needs permission for that name"
            );
            for resume in
                ["PAUSE Q none", "PAUSE Q none bcast", "PAUSE Q in none", "QCONF SET Q ttl 1h pause none"]
            {
                assert_eq!(
                    text(&tenant.run(&resume.replace(" Q", &format!(" {own}")))),
                    refusal,
                    "{pause}: {resume}"
                );
            }
            run_all(&mut tenant, &format!("PAUSE {own} in bcast; QCONF DEL {own}; PAUSE {own} out FOR 1ms"));
            assert_eq!(state(&mut operator, own), "out");
        }
    }
}

#[test]
fn an_exemption_of_a_tenant_lifts_only_the_tenants_own_pauses() {
    let (_server, mut operator, mut tenant) = start();
    for (queue, exemption) in [
        ("shop.q", "QCONF SET shop.q pause none; PAUSE shop.* all bcast"),
        ("shop.q", "PAUSE shop.* all bcast; PAUSE shop.q none bcast"),
        ("shop.q", "PAUSE shop.* all FOR 1h; PAUSE shop.q none"),
        ("shop.q", "PAUSE shop.* all; PAUSE shop.q none bcast"),
        ("shop.q", "PAUSE shop.q all bcast; PAUSE shop.q none"),
        ("shop.q", "PAUSE shop.q all; PAUSE shop.q out FOR 1h; PAUSE shop.q none bcast"),
        ("shop.q", "QCONF SET shop.* pause none"),
        ("own/a", "PAUSE own all bcast; PAUSE own/a none bcast"),
    ] {
        for pause in ["out", "out bcast", "out FOR 1h"] {
            run_all(&mut operator, "DEBUG FLUSHALL");
            run_all(&mut tenant, &format!("{exemption}; ADDJOB {queue} x 0"));
            assert_eq!(state(&mut tenant, queue), "none", "{exemption}");
            run_all(&mut operator, &format!("PAUSE * {pause}"));
            assert_eq!(state(&mut tenant, queue), "out", "{exemption}; {pause}");
            assert!(!all_text(&tenant.run(&format!("GETJOB NOHANG FROM {queue}"))).contains("D-"));
            assert!(!all_text(&operator.run("QCONF LIST")).contains("pause-"));
            run_all(&mut operator, &format!("PAUSE {queue} none bcast"));
            assert_eq!(
                state(&mut tenant, queue),
                "none",
                "an operator can still exempt it: {exemption}; {pause}"
            );
        }
    }
}

#[test]
fn a_pause_of_one_node_is_not_lifted_through_another() {
    let servers: [Server; 2] = start_cluster(&[]);
    let [mut operator, mut far] = servers.each_ref().map(Server::connect);
    run_all(&mut far, TENANT);
    run_all(&mut operator, "PAUSE * out");
    let mut tenant = log_in(&servers[1], "tenant");
    run_all(&mut tenant, "PAUSE shop.a none bcast; QCONF SET shop.b pause none; PAUSE shop.* in bcast");
    run_all(&mut tenant, "PAUSE shop.c none bcast; QCONF SET shop.last ttl 1h");
    wait_until("the changes have arrived", || all_text(&operator.run("QCONF LIST")).contains("shop.last"));
    assert_eq!(
        ["shop.a", "shop.b", "shop.c"].map(|queue| state(&mut operator, queue)),
        ["all", "out", "out"]
    );
}

#[test]
fn a_tenant_can_tighten_the_limits_of_a_foreign_name_but_not_loosen_them() {
    let (_server, mut operator, mut tenant) = start();
    for (limit, looser, allowed) in [
        ("rate 10/s", "rate 0, rate 601/m, burst 1h", "rate 600/m, rate 1/s, in-flight 0, group-in-flight 5"),
        ("cost-rate 10/s burst 1m", "cost-rate 0, cost-rate 11/s, burst 61s", "cost-rate 9/s, burst 1s"),
        ("in-flight 5", "in-flight 0, in-flight 6", "in-flight 5, in-flight 1, burst 1h"),
        ("group-in-flight 2", "group-in-flight 0, group-in-flight 3", "group-in-flight 1"),
        ("max-length 5", "max-length 0, ttl 1h max-length 6", "max-length 4, ttl 1h"),
        ("max-bytes 1mb", "max-bytes 0, max-bytes 2mb", "max-bytes 1kb"),
    ] {
        for (foreign, own) in [("*", "shop.q"), ("*", "shop.*"), ("llm/*", "llm/acme")] {
            run_all(&mut operator, &format!("DEBUG FLUSHALL; QCONF SET {foreign} {limit}"));
            for values in looser.split(", ") {
                let reply = text(&tenant.run(&format!("QCONF SET {own} {values}")));
                assert!(
                    reply.starts_with("NOPERM this would lift"),
                    "{foreign} {limit}; {own} {values}: {reply}"
                );
            }
            allowed.split(", ").for_each(|values| run_all(&mut tenant, &format!("QCONF SET {own} {values}")));
            run_all(&mut tenant, &format!("QCONF DEL {own}"));
        }
    }
    run_all(
        &mut operator,
        "DEBUG FLUSHALL; QCONF SET sync rate 1/s; QCONF SET * in-flight 1; QCONF SET shop.q in-flight 9",
    );
    run_all(&mut tenant, "QCONF SET shop.* rate 1/s; QCONF SET shop.q rate 0 in-flight 9");
    // The task's rate is a total, which still applies.
    run_all(&mut tenant, "QCONF SET sync/acme rate 5/s");
}

#[test]
fn leaving_or_refunding_a_shared_limit_needs_the_permission_for_it() {
    let (_server, mut operator, mut tenant) = start();
    run_all(
        &mut operator,
        "QCONF SET llm cost-rate 1000/h; QCONF SET shop.q limit llm; QCONF SET shop.p* limit llm",
    );
    run_all(
        &mut tenant,
        "QCONF SET shop.api rate 1/s; QCONF SET shop.q ttl 1h; QCONF DEL shop.q ttl; QCONF DEL shop.p1",
    );
    run_all(&mut tenant, "LIMIT TAKE llm/acme COST 1; LIMIT CHARGE llm/acme 5");
    let lifting = "QCONF DEL shop.q limit; QCONF DEL shop.q; QCONF DEL shop.p*; QCONF SET shop.p1 limit none; \
        QCONF SET shop.p2 limit shop.api; QCONF SET shop.p3 limit shop.p3; LIMIT CHARGE llm/acme -1000";
    for command in lifting.split("; ") {
        let reply = text(&tenant.run(command));
        assert!(reply.starts_with("NOPERM this would lift") && reply.contains("'llm'"), "{command}: {reply}");
    }
    run_all(&mut tenant, "QBIND shop.topic shop.q; QCONF SET shop.q idle-delete 1s");
    wait_until("the idle queue is deleted", || {
        !all_text(&operator.run("QCONF LIST")).contains("idle-delete")
    });
    assert!(all_text(&operator.run("QCONF GET shop.q limit")).contains("llm"));
    run_all(&mut operator, "ACL SETUSER tenant %W~llm");
    run_all(&mut tenant, lifting);
}
