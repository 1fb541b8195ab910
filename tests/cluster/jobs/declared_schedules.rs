//! CRON DECLARE: a task's schedules follow the deploys of its workers.

use disque::types::Millis;

use crate::net::Net;
use crate::support::{assert_error, cluster, each, values};

const OLD: &str = "CRON DECLARE q a 4 EVERY 1s BODY old b 4 EVERY 1h BODY old";
const NEW: &str = "CRON DECLARE q a 4 EVERY 1s BODY new";
const NONE: &str = "CRON DECLARE q";

/// Lets workers repeat their declarations, each at another node.
fn run(net: &mut Net, seconds: u64, workers: &[&str]) {
    for _ in 0..seconds / 5 {
        for (place, declaration) in workers.iter().enumerate() {
            net.call_ok(place % net.nodes.len(), declaration);
        }
        net.run(Millis(5000));
    }
}

fn schedules(net: &mut Net) -> Vec<String> {
    let names = values(&net.call(0, "CRON LIST"));
    names.iter().filter_map(|name| Some(name.strip_prefix("disque-task:q:")?.to_owned())).collect()
}

#[test]
fn a_deploy_and_its_rollback_change_the_schedules_once_and_lose_no_tick() {
    each([1, 3], |nodes| {
        let mut net = cluster(nodes);
        let start = net.now;
        run(&mut net, 40, &[OLD, OLD]);
        assert_eq!(schedules(&mut net), ["a", "b"]);
        let old = net.waiting("q").len();
        run(&mut net, 60, &[NEW, OLD]);
        assert_eq!(schedules(&mut net), ["a"]);
        assert_eq!(net.bodies("q").iter().filter(|body| *body == "old").count(), old);
        run(&mut net, 45, &[OLD]);
        assert_eq!(schedules(&mut net), ["a", "b"]);
        assert_eq!(net.waiting("q").len() as u64, net.now.0 / 1000 - start.0 / 1000);
    });
}

#[test]
fn a_version_without_schedules_removes_them_when_the_other_has_stopped() {
    let mut net = cluster(3);
    net.call_ok(0, "CRON SET disque-task:q2 EVERY 1h QUEUE q2 BODY x");
    run(&mut net, 60, &[OLD, NONE]);
    assert_eq!(schedules(&mut net), ["a", "b"]);
    run(&mut net, 45, &[NONE]);
    assert!(schedules(&mut net).is_empty());
    assert!(net.call(0, "CRON LIST").contains("disque-task:q2"));
}

#[test]
fn schedules_stay_while_no_worker_runs() {
    let mut net = cluster(1);
    run(&mut net, 5, &[OLD]);
    net.skip_seconds(600);
    let place = net.reboot(0);
    assert!(net.call(place, "CRON LIST").contains("disque-task:q:b"));
}

#[test]
fn a_deleted_schedule_returns_and_a_paused_one_stays_paused() {
    let mut net = cluster(3);
    run(&mut net, 5, &[OLD]);
    net.call_ok(1, "CRON PAUSE disque-task:q:a");
    let ticks = net.waiting("q").len();
    net.call_ok(1, "CRON DEL disque-task:q:a");
    net.call_ok(1, "CRON DEL disque-task:q:b");
    run(&mut net, 10, &[OLD]);
    assert_eq!(schedules(&mut net), ["a", "b"]);
    run(&mut net, 10, &[NEW]);
    assert_eq!(net.waiting("q").len(), ticks);
}

#[test]
fn a_worker_of_0_13_does_not_read_its_record_while_a_declared_version_runs() {
    let mut net = cluster(3);
    let read = |net: &mut Net| net.call(2, "SHOW KEY q.schedules owner");
    assert!(!read(&mut net).starts_with('-'));
    for _ in 0..12 {
        net.call_ok(0, NEW);
        assert_error(&read(&mut net), "LOADING");
        net.run(Millis(5000));
    }
    let may_go_on = (0..9).any(|_| {
        net.run(Millis(5000));
        !read(&mut net).starts_with('-')
    });
    assert!(may_go_on, "after a rollback");
}

#[test]
fn a_wrong_declaration_changes_nothing() {
    let mut net = cluster(1);
    net.call_ok(0, NEW);
    for words in
        ["q*", "q a", "q a 9 @daily BODY x", "q a 3 @never BODY x", "q a 3 @daily BODY x a 3 @daily BODY x"]
    {
        assert!(net.try_send(0, &format!("CRON DECLARE {words}")).expect_err(words).starts_with("ERR"));
    }
    net.call_ok(0, "CRON SET disque-task:q:c @daily QUEUE other BODY x");
    assert_error(&net.call(0, "CRON DECLARE q b 3 @daily BODY x c 3 @daily BODY x"), "ERR");
    assert_eq!(schedules(&mut net), ["a", "c"]);
}
