//! Limits hold over the whole cluster, wherever jobs are added and workers wait.

use std::collections::BTreeMap;

use disque::engine::ClientId;
use disque::types::{Millis, UnixMillis};

use crate::clients::job_in;
use crate::net::{Net, NodeNumber};

/// Workers that always want a job of one queue, and take some time for each.
struct Crew {
    waiting: Vec<(NodeNumber, ClientId)>,
    /// Jobs with workers, by when they are done.
    at_work: BTreeMap<(UnixMillis, String), NodeNumber>,
    work: Millis,
    /// When each job was handed out, and how many were in flight then.
    handed_out: Vec<UnixMillis>,
    most_in_flight: usize,
}

impl Crew {
    fn new(net: &mut Net, places: &[NodeNumber], each: usize, work: Millis) -> Crew {
        let workers = places.iter().flat_map(|place| std::iter::repeat_n(*place, each));
        let waiting = workers.map(|place| (place, net.send(place, "GETJOB FROM q"))).collect();
        Crew { waiting, at_work: BTreeMap::new(), work, handed_out: Vec::new(), most_in_flight: 0 }
    }

    fn run(&mut self, net: &mut Net, span: Millis) {
        let end = net.now + span;
        while net.now < end {
            net.run(Millis(2));
            while self.at_work.first_key_value().is_some_and(|((due, _), _)| *due <= net.now) {
                let ((_, job), place) = self.at_work.pop_first().expect("it is there");
                assert_eq!(net.call(place, &format!("ACKJOB {job}")), ":1");
                self.waiting.push((place, net.send(place, "GETJOB FROM q")));
            }
            for (place, client) in std::mem::take(&mut self.waiting) {
                match net.answer(place, client) {
                    Some(answer) => {
                        let job = job_in(&answer).expect("it waits for ever");
                        self.at_work.insert((net.now + self.work, job), place);
                        self.handed_out.push(net.now);
                    }
                    None => self.waiting.push((place, client)),
                }
            }
            self.most_in_flight = self.most_in_flight.max(self.at_work.len());
        }
    }

    /// The most jobs that were handed out within any span of this length.
    fn most_within(&self, span: Millis) -> usize {
        let ends = self.handed_out.iter().enumerate();
        let begins = |end: UnixMillis| self.handed_out.partition_point(|at| end.since(*at) >= span);
        ends.map(|(at, end)| at + 1 - begins(*end)).max().unwrap_or(0)
    }
}

/// A cluster, a queue with this policy, and so many jobs at each node.
fn limited(nodes: usize, policy: &str, jobs: usize) -> Net {
    let mut net = Net::cluster(nodes);
    net.run(Millis(30_000));
    net.call(1, &format!("QCONF SET q {policy}"));
    net.run(Millis(100));
    for place in 0..nodes {
        for _ in 0..jobs {
            net.add_job(place, "ADDJOB q hello 1000 REPLICATE 1 RETRY 600");
        }
    }
    net
}

#[test]
fn workers_at_all_nodes_share_the_rate() {
    let mut net = limited(3, "rate 100/s", 400);
    let mut crew = Crew::new(&mut net, &[0, 1, 2], 4, Millis(20));
    crew.run(&mut net, Millis(10_000));
    assert!(crew.most_within(Millis(1000)) <= 111, "{} in a second", crew.most_within(Millis(1000)));
    assert!(crew.handed_out.len() >= 950, "{} in ten seconds", crew.handed_out.len());
}

#[test]
fn workers_at_one_node_can_use_the_whole_limit() {
    for place in 0..3 {
        let mut net = limited(3, "in-flight 5", 200);
        let mut crew = Crew::new(&mut net, &[place], 20, Millis(200));
        crew.run(&mut net, Millis(10_000));
        assert_eq!(crew.most_in_flight, 5);
        // 250 would be all of it.
        assert!(crew.handed_out.len() >= 238, "{} in ten seconds", crew.handed_out.len());
    }
}

#[test]
fn a_rate_holds_during_and_after_a_partition() {
    let mut net = limited(3, "rate 10/s", 400);
    let mut crew = Crew::new(&mut net, &[0, 1, 2], 1, Millis(20));
    crew.run(&mut net, Millis(2000));
    for other in [1, 2] {
        net.cut(0, other);
    }
    crew.run(&mut net, Millis(45_000));
    let during = crew.handed_out.len();
    net.heal();
    crew.run(&mut net, Millis(12_000));
    assert!(crew.most_within(Millis(1000)) <= 13, "{} in a second", crew.most_within(Millis(1000)));
    assert!(crew.handed_out.len() - during >= 95, "{} after it", crew.handed_out.len() - during);
    assert!(during >= 200, "the sides went on: {during}");
}

#[test]
fn a_rate_holds_when_one_node_reaches_both_sides_of_a_partition() {
    for (one, other) in [(0, 1), (0, 2), (1, 2)] {
        let mut net = limited(3, "rate 10/s", 400);
        let mut crew = Crew::new(&mut net, &[0, 1, 2], 1, Millis(20));
        net.cut(one, other);
        crew.run(&mut net, Millis(60_000));
        let most = crew.most_within(Millis(10_000));
        assert!(most <= 104, "{most} jobs in ten seconds");
    }
}

#[test]
fn a_rate_holds_when_one_node_still_reaches_a_failing_coordinator() {
    for failing in 0..5 {
        let mut net = limited(5, "rate 10/s", 200);
        let mut crew = Crew::new(&mut net, &[0, 1, 2, 3, 4], 1, Millis(20));
        (1..=3).for_each(|other| net.cut(failing, (failing + other) % 5));
        crew.run(&mut net, Millis(60_000));
        let most = crew.most_within(Millis(10_000));
        assert!(most <= 104, "{most} jobs in ten seconds");
    }
}

#[test]
fn a_slow_rate_holds_although_the_queue_is_idle_between_two_jobs() {
    let mut net = Net::of(1);
    net.call(0, "QCONF SET q rate 1/h");
    let job = net.add_job(0, "ADDJOB q x 0");
    assert_eq!(net.take(0, "q"), Some(job.clone()));
    net.call(0, &format!("ACKJOB {job}"));
    net.run(Millis(1_800_000));
    let job = net.add_job(0, "ADDJOB q x 0");
    assert_eq!(net.take(0, "q"), None);
    net.run(Millis(1_800_000));
    assert_eq!(net.take(0, "q"), Some(job.clone()));
    net.call(0, &format!("ACKJOB {job}"));
    net.run(Millis(3_600_000));
    assert_eq!(net.nodes[0].engine.queue_count(), 0, "the queue goes when its rate allows the next job");
}

#[test]
fn a_worker_that_does_not_wait_gets_the_jobs_that_the_rate_allows() {
    for (nodes, place) in [(1, 0), (3, 0), (3, 1), (3, 2)] {
        for from in ["FROM q", "COUNT 5 FROM q", "FROM PATTERN q*"] {
            let mut net = Net::cluster(nodes);
            net.call(0, "QCONF SET q rate 1/s");
            net.call(0, &format!("ADDJOBS q 1000 BODIES{}", " x".repeat(40)));
            let (end, mut jobs) = (net.now + Millis(20_000), 0);
            while net.now < end {
                net.run(Millis(230));
                jobs += net.call(place, &format!("GETJOB NOHANG {from}")).matches(" D-").count();
            }
            assert!((15..=21).contains(&jobs), "{jobs} jobs at node {place} of {nodes}, {from}");
        }
    }
}

/// As a node that has just joined.
#[test]
fn a_limit_holds_before_its_coordinator_learns_of_it() {
    for place in 0..2 {
        let mut net = Net::cluster(2);
        net.lose = Some(Box::new(|_, _, message| message.name() == "POLICIES"));
        net.call(place, "QCONF SET q rate 1/m");
        net.call(place, "ADDJOBS q 1000 BODIES a b c");
        let workers = [(); 3].map(|()| net.send(place, "GETJOB FROM q"));
        net.run(Millis(2000));
        net.lose = None;
        net.run(Millis(10_000));
        assert_eq!(workers.iter().filter_map(|worker| net.answer(place, *worker)).count(), 1);
    }
}

#[test]
fn a_higher_rate_holds_at_once() {
    let mut net = Net::of(1);
    net.call(0, "ADDJOBS q 0 BODIES a b");
    for (rate, gets_one) in [("1/h", true), ("1/h", false), ("100/s", true)] {
        net.call(0, &format!("QCONF SET q rate {rate}"));
        assert_eq!(net.take(0, "q").is_some(), gets_one, "{rate}");
    }
}

#[test]
fn the_sides_of_a_partition_split_a_limit_on_jobs_in_flight() {
    for minority in 0..3 {
        let mut net = limited(3, "in-flight 6", 8);
        net.cut_off(minority);
        net.run(Millis(8000));
        let fetched = [minority, (minority + 1) % 3]
            .map(|place| std::iter::from_fn(|| net.try_fetch(place, "FROM q")).count());
        assert_eq!(fetched, [2, 4], "node {minority} is cut off");
    }
}
