//! GETJOB COUNT gets several jobs when the backlog is on another node.

use disque::types::Millis;

use crate::net::Net;

fn jobs_in(answer: &str) -> usize {
    answer.matches(" D-").count()
}

/// Three nodes, of which the first has a backlog in `queue`.
fn with_backlog(queue: &str, jobs: usize, replicate: usize) -> Net {
    let mut net = Net::cluster(3);
    net.call(0, &format!("ADDJOBS {queue} 0 REPLICATE {replicate} BODIES {}", "x ".repeat(jobs).trim()));
    net.run(Millis(50));
    net
}

#[test]
fn a_worker_gets_its_count_from_another_node() {
    for queue in ["a", "b", "c", "d", "e", "f"] {
        for (wait, replicate) in [("", 1), ("", 3), ("NOHANG ", 1), ("NOHANG ", 3)] {
            let mut net = with_backlog(queue, 40, replicate);
            let answer = net.call(1, &format!("GETJOB {wait}COUNT 10 FROM {queue}"));
            assert_eq!(jobs_in(&answer), 10, "{queue} {wait}{replicate}");
        }
    }
}

#[test]
fn a_short_backlog_comes_as_soon_as_one_job_would() {
    for wait in ["", "NOHANG "] {
        let [(one, time_for_one), (all, time_for_all)] = [1, 10].map(|count| {
            let mut net = with_backlog("q", 3, 3);
            let (client, mut answer) = (net.send(1, &format!("GETJOB {wait}COUNT {count} FROM q")), None);
            let time = net.run_until(Millis(1000), |net| {
                answer = answer.take().or_else(|| net.answer(1, client));
                answer.is_some()
            });
            (jobs_in(&answer.expect("the jobs come")), time)
        });
        assert_eq!((one, all, time_for_all), (1, 3, time_for_one), "{wait}");
    }
}

#[test]
fn blocked_workers_share_the_jobs_that_arrive_together() {
    let mut net = Net::cluster(3);
    let clients = [(); 3].map(|()| net.send(1, "GETJOB COUNT 10 FROM q"));
    net.call(0, "PAUSE q out");
    net.call(0, "ADDJOBS q 0 BODIES a b c d e f");
    net.run(Millis(50));
    net.call(0, "PAUSE q none");
    let answers = clients.map(|client| net.await_answer(1, client, Millis(100)).expect("jobs come"));
    assert_eq!(answers.map(|answer| jobs_in(&answer)), [2, 2, 2]);
}

#[test]
fn the_unused_part_of_a_count_does_not_keep_jobs_from_other_workers() {
    let mut net = Net::cluster(3);
    let first = net.send(1, "GETJOB COUNT 10 FROM q");
    net.run(Millis(20));
    let second = net.send(2, "GETJOB COUNT 10 FROM q");
    net.run(Millis(20));
    for (place, client) in [(1, first), (2, second)] {
        net.add_job(0, "ADDJOB q x 0");
        assert_eq!(net.await_answer(place, client, Millis(20)).as_deref().map(jobs_in), Some(1));
    }
}

#[test]
fn a_limit_on_jobs_in_flight_holds() {
    let mut net = with_backlog("q", 40, 3);
    net.call(0, "QCONF SET q in-flight 2");
    net.run(Millis(50));
    assert!((1..=2).contains(&jobs_in(&net.call(1, "GETJOB COUNT 10 FROM q"))));
}
