//! Rate and concurrency limits keep the order of queues, and their pace.

use disque::bus::Message;
use disque::engine::EngineSettings;
use disque::types::Millis;

use crate::support::{HOUR, cluster, each, pairs};

#[test]
fn a_queue_under_its_limit_is_served_before_the_queues_named_after_it() {
    each(pairs(&["in-flight 100", "rate 1000/s"], &[0, 1, 2]), |(limit, place)| {
        let mut net = cluster(3);
        net.call_ok(0, &format!("QCONF SET hi {limit}"));
        net.call_ok(place, "ADDJOBS lo 0 BODIES a b c");
        net.call_ok(place, "ADDJOBS hi 0 BODIES a b c");
        let queues: Vec<String> = (0..6).map(|_| net.fetch(place, "FROM hi lo").queue).collect();
        assert_eq!(queues, ["hi", "hi", "hi", "lo", "lo", "lo"]);
    });
}

#[test]
fn a_queue_at_its_limit_does_not_hold_up_the_queues_named_after_it() {
    each(pairs(&["in-flight 1", "rate 1/h"], &[0, 1, 2]), |(limit, place)| {
        let mut net = cluster(3);
        net.call_ok(0, &format!("QCONF SET hi {limit}"));
        net.call_ok(place, "ADDJOBS lo 0 BODIES a b");
        net.call_ok(place, "ADDJOBS hi 0 BODIES a b");
        let queues: Vec<String> = (0..3).map(|_| net.fetch(place, "FROM hi lo").queue).collect();
        assert_eq!(queues, ["hi", "lo", "lo"]);
    });
}

#[test]
fn a_move_keeps_a_rate_that_is_no_multiple_of_a_hundred() {
    each([7_usize, 67, 150, 199, 350], |rate| {
        let mut net = cluster(1);
        net.call_ok(0, &format!("ADDJOBS q 0 BODIES{}", " x".repeat(2 * rate)));
        net.call(0, &format!("MOVE q other RATE {rate}"));
        net.run(Millis(1000));
        let moved = net.waiting("other").len();
        assert!(moved.abs_diff(rate) <= 1 + rate / 50, "{moved} jobs in a simulated second");
    });
}

#[test]
fn a_rate_limit_holds_across_a_restart() {
    let cases: [(usize, &[usize]); 5] = [(1, &[0]), (3, &[0]), (3, &[1]), (3, &[2]), (3, &[0, 1, 2])];
    each(cases, |(nodes, restarted)| {
        let mut net = cluster(nodes);
        net.call_ok(0, "QCONF SET q rate 1/h");
        net.call_ok(0, "ADDJOBS q 0 RETRY 2 BODIES a b c");
        assert_eq!(net.work_for(1, "q", "ACKJOB %").len(), 1);
        restarted.iter().for_each(|place| _ = net.reboot(*place));
        assert_eq!(net.work_for(5, "q", "ACKJOB %"), []);
        net.skip_seconds(HOUR);
        assert_eq!(net.work_for(3, "q", "ACKJOB %").len(), 1);
    });
}

#[test]
fn a_joining_coordinator_counts_the_running_jobs_however_late_it_learns_the_limit() {
    each([0, 900, 1900], |late| {
        let mut net = cluster(3);
        net.call_ok(0, "QCONF SET q* in-flight 1");
        let running = (0..12).map(|n| {
            net.call_ok(0, &format!("ADDJOBS q{n} 0 BODIES a b"));
            net.fetch(0, &format!("FROM q{n}"))
        });
        let running: Vec<_> = running.collect();
        let settings = EngineSettings { maxmemory: 0, node_timeout: Millis(3000), ..Default::default() };
        let joiner = net.add_node(4, settings);
        net.lose = Some(Box::new(move |_, to, message| {
            let is_last = matches!(message, Message::ProbeReply { follows_policies: true, .. });
            to == joiner && (is_last || matches!(message, Message::Policies { .. }))
        }));
        net.meet(joiner, 0);
        net.run(Millis(late));
        net.lose = None;
        net.run(Millis(2000));
        for job in running {
            assert_eq!(net.try_fetch(1, &format!("FROM {}", job.queue)), None);
            net.call_ok(0, &format!("ACKJOB {}", job.id));
            net.fetch(1, &format!("FROM {}", job.queue));
        }
    });
}
