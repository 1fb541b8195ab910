//! Every origin of a job, with the policies of its destination that need other jobs or more time to show.

use disque::types::Millis;

use crate::jobs::origins::Origin::{DeadLetter, Replay, StatusCheck};
use crate::jobs::origins::{Arrival, AtLimit, ORIGINS, admitted};
use crate::support::{assert_error, each, pairs};

#[test]
fn aging_lets_an_old_job_pass_a_new_one_of_higher_priority() {
    each(pairs(&ORIGINS, &[("0", ["y", "x"]), ("1s", ["x", "y"])]), |(origin, (aging, order))| {
        let mut arrival = Arrival::new(origin, 1, &[&format!("QCONF SET % aging {aging}")], "");
        arrival.happen();
        let Arrival { net, queue, .. } = &mut arrival;
        net.run(Millis(3000));
        net.call_ok(0, &format!("ADDJOB {queue} y 0 PRIORITY 1"));
        assert_eq!([(); 2].map(|()| net.fetch(0, &format!("FROM {queue}")).body), order);
    });
}

#[test]
fn a_fair_queue_serves_the_job_before_the_backlog_of_another_group() {
    each(pairs(&ORIGINS, &[("no", 3), ("yes", 1)]), |(origin, (fair, turn))| {
        let policy = format!("QCONF SET % fair {fair} group-in-flight 0");
        let mut arrival =
            Arrival::new(origin, 1, &[&policy, "ADDJOBS % 0 GROUP big BODIES y y y"], "GROUP g");
        arrival.happen();
        let jobs = arrival.net.work_for(1, arrival.queue, "ACKJOB %");
        // Jobs outside groups have the first turn.
        let turn = if fair == "yes" && matches!(origin, DeadLetter | StatusCheck) { 0 } else { turn };
        assert_eq!(jobs.iter().position(|job| job.body == "x"), Some(turn));
    });
}

#[test]
fn the_job_waits_for_a_running_job_of_its_group_as_the_policy_says() {
    each(pairs(&ORIGINS, &[1, 2]), |(origin, limit)| {
        let policy = format!("QCONF SET % group-in-flight {limit}");
        let mut arrival =
            Arrival::new(origin, 3, &[&policy, "ADDJOB % y 0 GROUP g", "GETJOB FROM %"], "GROUP g");
        arrival.happen();
        // A status check has no group, and a dead letter waits for no other job.
        let is_free = limit == 2 || matches!(origin, DeadLetter | StatusCheck);
        assert_eq!(arrival.net.try_fetch(0, &format!("FROM {}", arrival.queue)).is_some(), is_free);
    });
}

#[test]
fn a_strictly_ordered_job_is_held_by_a_majority() {
    each(pairs(&ORIGINS, &[("soft", 1), ("strict", 2)]), |(origin, (order, holders))| {
        let policy = format!("QCONF SET % group-order {order} replicate 1");
        let (mut net, job) = admitted(origin, &[&policy], "GROUP g REPLICATE 1");
        assert_eq!(net.holders(&job.id), if origin == StatusCheck { 1 } else { holders });
    });
}

#[test]
fn an_expired_job_is_dead_lettered_if_the_policy_says_so() {
    each(ORIGINS, |origin| {
        let (mut net, job) = admitted(origin, &["QCONF SET % dead-expired yes dead-queue letters"], "");
        net.call(0, "CRON DEL c");
        let ttl = net.number(&job, "ttl");
        net.skip_seconds(ttl + 2);
        net.run(Millis(3000));
        let letters = net.waiting("letters").len();
        assert_eq!(letters, usize::from(origin != DeadLetter));
    });
}

#[test]
fn the_working_limit_ends_renewals() {
    each(ORIGINS, |origin| {
        let (mut net, job) = admitted(origin, &["QCONF SET % working-limit 10s"], "");
        net.fetch(job.place, &format!("FROM {}", job.queue));
        net.call_ok(job.place, &format!("WORKING {}", job.id));
        net.run(Millis(10_000));
        assert_error(&net.call(job.place, &format!("WORKING {}", job.id)), "TOOLATE");
    });
}

#[test]
fn an_idle_subscription_is_deleted_with_the_job() {
    each(ORIGINS, |origin| {
        let (mut net, job) = admitted(origin, &[], "");
        net.call_ok(0, &format!("QBIND other {}", job.queue));
        net.call_ok(0, &format!("QCONF SET {} idle-delete 3s", job.queue));
        net.run(Millis(15_000));
        assert_eq!(net.waiting(&job.queue), []);
    });
}

#[test]
fn a_tenants_rate_counts_the_jobs_that_have_no_source() {
    each(ORIGINS, |origin| {
        let mut arrival = Arrival::new(origin, 1, &[], "");
        let queue = arrival.queue;
        arrival.net.call_ok(0, &format!("QCONF SET {queue}* tenant-rate 1/h"));
        arrival.net.call_ok(0, &format!("ADDJOB {queue} y 0"));
        let reply = arrival.happen();
        assert_eq!(reply.starts_with('-'), origin.at_limit() == AtLimit::Refused, "{reply}");
        let has_source = !origin.is_direct() && origin != Replay;
        assert_eq!(arrival.arrived(), usize::from(has_source));
    });
}
