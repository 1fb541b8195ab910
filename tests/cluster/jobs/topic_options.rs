//! Topics and filters beside delays, batches and quotas, and options that could be misread.

use disque::types::Millis;

use crate::support::{assert_error, cluster, values};

#[test]
fn the_delay_of_a_topic_job_is_not_the_age_of_its_bound_jobs() {
    let mut net = cluster(3);
    net.call_ok(0, "QBIND topic q");
    net.call_ok(0, "QCONF SET q working-limit 4");
    net.call_ok(0, "ADDJOB topic x 0 DELAY 5");
    net.run(Millis(5500));
    let oldest = net.field_of(0, "QSTAT q GLOBAL", "oldest").expect("a job waits");
    assert!(oldest.parse::<u64>().is_ok_and(|age| age <= 1000) && oldest != "5", "{oldest}");
    let job = net.fetch(1, "FROM q");
    net.call_ok(1, &format!("WORKING {}", job.id));
    net.run(Millis(4000));
    assert_error(&net.call(1, &format!("WORKING {}", job.id)), "TOOLATE");
}

#[test]
fn a_batch_is_charged_for_the_queues_that_its_bodies_reach() {
    let mut net = cluster(1);
    net.call_ok(0, "QCONF SET app:* tenant-max-bytes 10mb");
    (0..100)
        .for_each(|n| _ = net.call_ok(0, &format!("QBIND app:topic app:{n} WHERE \"BODY(cust) = c{n}\"")));
    let bodies: String = (0..1000).map(|n| format!(r#" {{"cust":"c{}"}}"#, n % 100)).collect();
    net.call_ok(0, &format!("ADDJOBS app:topic 0 BODIES{bodies}"));
    net.run(Millis(1000));
    assert_eq!(net.bodies("app:7"), [r#"{"cust":"c7"}"#; 10]);
    assert_eq!(net.jobs(), 1000);
}

#[test]
fn a_committed_job_counts_as_added() {
    let mut net = cluster(3);
    let id = net.add_job(0, "ADDJOB q x 0 PREPARED 60");
    net.call_ok(0, &format!("ENQUEUE {id}"));
    assert_eq!(net.field_of(0, "QSTAT q", "added").as_deref(), Some("1"));
}

#[test]
fn a_barrier_is_not_taken_for_an_attribute() {
    let mut net = cluster(1);
    for options in ["ATTR run 7 BARRIER DEDUP k WITHSTATE", "attr run 7 barrier sync"] {
        let error = net.try_send(0, &format!("ADDJOB q x 0 GROUP g {options}")).expect_err(options);
        assert!(error.contains("put it before ATTR"), "{error}");
    }
    for options in ["ATTR run 7 barrier sync", "ATTR run 7 BARRIER high", "ATTR run 7 ATTR BARRIER SYNC"] {
        let id = net.add_job(0, &format!("ADDJOB q x 0 GROUP g {options}"));
        let value = options.rsplit(' ').next().expect("it has words");
        assert!(values(&net.call(0, &format!("SHOW {id}"))).iter().any(|word| word == value), "{options}");
    }
}

#[test]
fn ended_pauses_leave_nothing_behind_while_a_node_is_down() {
    let mut net = cluster(3);
    net.kill(2);
    let before = net.nodes[0].engine.memory_use().total();
    (0..200).for_each(|n| _ = net.call(0, &format!("PAUSE q{n}* out bcast FOR 1")));
    net.run(Millis(2000));
    for place in [0, 1] {
        assert!(net.nodes[place].engine.memory_use().total() < before + 10_000);
    }
}

#[test]
fn a_resumed_pause_does_not_return_with_a_node_after_a_shorter_one_has_ended() {
    let mut net = cluster(3);
    net.call_ok(0, "PAUSE q out bcast FOR 1h");
    net.run(Millis(1000));
    net.freeze(2);
    (0..2).for_each(|place| net.cut(place, 2));
    (0..2).for_each(|place| net.cut(2, place));
    net.call_ok(0, "PAUSE q none bcast");
    net.call_ok(0, "PAUSE q out bcast FOR 1");
    net.run(Millis(5000));
    net.heal();
    net.thaw(2);
    net.run(Millis(10_000));
    (0..3).for_each(|place| assert_eq!(net.call(place, "PAUSE q state"), "+none"));
}
