//! A pause of a topic that holds back another tenant's queue is weakened only by a user who could have set it.

use disque::resp::Value;

use crate::clusters::start_cluster;
use crate::security::acl::{all_text, log_in};
use crate::support::{Connection, Server};
use crate::tools::{text, wait_until};

const TENANT: &str = "ACL SETUSER tenant on >secret ~mine.* %W~theirs +@all";
const REFUSAL: &str = "NOPERM this pause holds back a bound queue that the user may not pause";

pub fn run_all(client: &mut Connection, commands: &str) {
    for command in commands.split("; ") {
        let reply = client.run(command);
        assert!(!matches!(reply, Value::Error(_)), "{command}: {}", text(&reply));
    }
}

fn is_held(operator: &mut Connection) -> bool {
    all_text(&operator.run("QSTAT theirs")).contains("paused-topic")
}

#[test]
fn a_tenant_cannot_weaken_an_operators_pause() {
    let server = Server::start(&[]);
    let mut operator = server.connect();
    run_all(&mut operator, TENANT);
    let mut tenant = log_in(&server, "tenant");
    let of_any_pause = "PAUSE mine.t none; PAUSE mine.t none BCAST; PAUSE mine.t in; PAUSE mine.t in BCAST; \
        QCONF SET mine.t pause none; QCONF SET mine.t ttl 1h pause in; QUNBIND BOUND theirs";
    let of_own_name = "PAUSE NAME all FOR 200ms; PAUSE NAME out FOR 200ms; PAUSE NAME all; PAUSE NAME all BCAST; \
        PAUSE NAME none; QCONF SET NAME pause all; QCONF DEL NAME pause; QCONF DEL NAME";
    let mut failures = Vec::new();
    for (bound, name) in [("mine.t", "mine.t"), ("mine.t", "mine.*"), ("mine.*", "mine.t")] {
        for pause in ["out", "out BCAST", "all FOR 1h"] {
            for command in of_any_pause.split("; ").chain(of_own_name.split("; ")) {
                let command = command.replace("NAME", name).replace("BOUND", bound);
                let setup = format!("QBIND {bound} theirs; ADDJOB theirs x 0; PAUSE {name} {pause}");
                run_all(&mut operator, &format!("DEBUG FLUSHALL; {setup}"));
                let reply = all_text(&tenant.run(&command));
                if !reply.contains(REFUSAL) || !is_held(&mut operator) {
                    failures.push(format!("{setup}; {command}: {reply}, held: {}", is_held(&mut operator)));
                }
            }
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");

    // A queue that is bound itself is no topic of a prefix's binding.
    run_all(&mut operator, "DEBUG FLUSHALL; QBIND mine.t* theirs; ADDJOB theirs x 0; PAUSE mine.t out");
    assert_eq!(text(&tenant.run("QBIND mine.other mine.t")), REFUSAL);
    assert!(is_held(&mut operator));
}

#[test]
fn a_tenant_keeps_the_commands_that_release_no_foreign_queue() {
    let server = Server::start(&[]);
    let mut operator = server.connect();
    run_all(
        &mut operator,
        &format!("{TENANT}; QBIND mine.t theirs; ADDJOB theirs x 0; PAUSE mine.t out BCAST"),
    );
    run_all(&mut operator, "QBIND mine.own mine.bound; PAUSE mine.own out");
    let mut tenant = log_in(&server, "tenant");
    run_all(
        &mut tenant,
        "PAUSE mine.t state; PAUSE mine.t in FOR 1h; QCONF SET mine.t ttl 1h; QCONF DEL mine.t ttl; \
        PAUSE mine.* all BCAST; PAUSE mine.* none BCAST; QCONF DEL mine.*; PAUSE mine.q out; PAUSE mine.q none; \
        QBIND mine.t mine.bound; QUNBIND mine.t mine.bound; QBIND mine.t theirs; PAUSE mine.own none",
    );
    assert!(is_held(&mut operator));

    run_all(&mut operator, "PAUSE mine.t none BCAST; PAUSE mine.* out");
    run_all(&mut tenant, "PAUSE mine.t all FOR 1h; PAUSE mine.t all; QCONF DEL mine.t; PAUSE mine.q none");
    assert!(is_held(&mut operator));

    run_all(&mut operator, "PAUSE mine.* none");
    run_all(
        &mut tenant,
        "PAUSE mine.t none; PAUSE mine.t all; PAUSE mine.t none BCAST; QUNBIND mine.t theirs",
    );
    assert!(!is_held(&mut operator));
}

#[test]
fn a_pause_of_one_node_is_not_weakened_through_another() {
    let servers: [Server; 2] = start_cluster(&[]);
    let [mut operator, mut far] = servers.each_ref().map(Server::connect);
    [&mut operator, &mut far].into_iter().for_each(|client| run_all(client, TENANT));
    let mut tenant = log_in(&servers[1], "tenant");
    // A node's changes of policies arrive in order.
    let mut round = 0;
    let mut run_and_spread = |operator: &mut Connection, commands: &str| {
        round += 1;
        run_all(operator, &format!("{commands}; QCONF SET round{round} ttl 1h"));
        let has_arrived = || all_text(&far.run("QCONF LIST")).contains(&format!("round{round}"));
        wait_until("the other node has the change", has_arrived);
    };
    run_and_spread(&mut operator, "QBIND mine.t theirs; ADDJOB theirs x 0");
    for resumption in ["PAUSE mine.t none", "PAUSE mine.t none BCAST", "QCONF SET mine.t pause in"] {
        run_and_spread(&mut operator, "PAUSE mine.t out");
        for command in ["PAUSE mine.t none BCAST", "PAUSE mine.t all FOR 200ms", "PAUSE mine.t all"] {
            assert_eq!(text(&tenant.run(command)), REFUSAL, "{command}");
        }
        assert!(is_held(&mut operator));
        assert!(!all_text(&operator.run("QCONF LIST")).contains("pause-"));
        run_and_spread(&mut operator, resumption);
        assert_eq!(text(&tenant.run("PAUSE mine.t none")), "none", "after {resumption}");
    }
}
