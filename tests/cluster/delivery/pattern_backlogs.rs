//! A backlog in many queues, whose workers fetch by a pattern: jobs move about as often as they are delivered.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use disque::types::Millis;

use crate::crew::Crew;
use crate::net::{Net, NodeNumber};
use crate::support::{cluster, each};

const PATTERN: &str = "GETJOB FROM PATTERN t.*";

fn unaudited(nodes: usize, policy: &str) -> Net {
    let mut net = cluster(nodes);
    net.nodes.iter_mut().for_each(|node| node.is_audited = false);
    net.call_ok(0, &format!("QCONF SET t.* {policy}"));
    net
}

fn add(net: &mut Net, place: NodeNumber, queue: &str, priority: usize) {
    net.send(place, &format!("ADDJOB {queue} x 0 REPLICATE 1 PRIORITY {priority}"));
}

fn moves(net: &mut Net) -> u64 {
    (0..net.nodes.len()).map(|place| net.info(place).jobs_came).sum()
}

/// Seven nodes with a steady backlog of 4,900 jobs, and one worker each.
#[derive(Clone, Copy, Debug)]
struct Backlog {
    policy: &'static str,
    queues: usize,
    priorities: usize,
    job_time: Millis,
    /// How many of the workers name ten queues instead.
    named: usize,
    /// The time between the jobs of the initial backlog.
    gap: Millis,
}

const PLAIN: Backlog = Backlog {
    policy: "fair no",
    queues: 200,
    priorities: 1,
    job_time: Millis(200),
    named: 0,
    gap: Millis(0),
};

impl Backlog {
    fn moves_per_delivery(self) -> f64 {
        let (mut net, mut crew, mut added) = (unaudited(7, self.policy), Crew::default(), 0);
        let names: String = (0..10).map(|number| format!(" t.{number}")).collect();
        for place in 0..7 {
            let fetch = if place < self.named { format!("GETJOB FROM{names}") } else { PATTERN.to_owned() };
            crew.hire(place, &fetch, Millis(self.job_time.0 + place as u64));
        }
        for _ in 0..200 {
            while added < 4900 + crew.deliveries.len() {
                let drawn = BuildHasherDefault::<DefaultHasher>::default().hash_one(added) as usize;
                add(
                    &mut net,
                    drawn % 7,
                    &format!("t.{}", drawn / 7 % self.queues),
                    (drawn >> 32) % self.priorities,
                );
                added += 1;
                if added < 4900 && self.gap > Millis(0) {
                    net.run(self.gap);
                }
            }
            crew.run(&mut net, Millis(self.job_time.0 / 2));
        }
        assert!(crew.deliveries.len() >= 7 * 80, "{} deliveries", crew.deliveries.len());
        moves(&mut net) as f64 / crew.deliveries.len() as f64
    }
}

#[test]
fn jobs_stay_at_nodes_whose_workers_fetch_by_a_pattern() {
    let cases = [
        PLAIN,
        Backlog { policy: "fair yes", ..PLAIN },
        Backlog { priorities: 3, ..PLAIN },
        Backlog { policy: "rate 10/s", ..PLAIN },
        Backlog { policy: "in-flight 1", ..PLAIN },
        Backlog { queues: 3000, ..PLAIN },
        Backlog { queues: 3000, policy: "rate 10/s", ..PLAIN },
        Backlog { named: 3, ..PLAIN },
        Backlog { gap: Millis(28), ..PLAIN },
        Backlog { gap: Millis(28), queues: 3000, ..PLAIN },
        Backlog { gap: Millis(28), policy: "fair yes", ..PLAIN },
        Backlog { job_time: Millis(20), ..PLAIN },
    ];
    let ratios = cases.map(Backlog::moves_per_delivery);
    assert!(ratios.iter().all(|ratio| *ratio <= 1.2), "{ratios:?}");
}

#[test]
fn slow_workers_pull_at_most_one_job_from_each_node_however_many_queues_it_has() {
    let cases = [200, 3000].map(|queues| Backlog { queues, job_time: Millis(1000), ..PLAIN });
    let ratios = cases.map(Backlog::moves_per_delivery);
    assert!(ratios.iter().all(|ratio| *ratio <= 6.0), "{ratios:?}");
}

#[test]
fn a_busy_worker_gets_the_older_jobs_of_many_queues_at_a_node_without_workers() {
    each(["fair no", "fair yes", "rate 10/s"], |policy| {
        let mut net = unaudited(3, policy);
        (0..200).for_each(|number| add(&mut net, 2, &format!("t.old{number}"), 0));
        net.run(Millis(1000));
        (0..1000).for_each(|number| add(&mut net, 0, &format!("t.new{}", number % 50), 0));
        let mut crew = Crew::default();
        crew.hire(0, PATTERN, Millis(20));
        let old = |crew: &Crew| crew.deliveries.iter().filter(|job| job.queue.starts_with("t.old")).count();
        crew.run_until(&mut net, Millis(20_000), |crew| old(crew) == 200);
        assert!(crew.deliveries.len() <= 300, "{} deliveries", crew.deliveries.len());
    });
}

#[test]
fn a_busy_worker_gets_the_older_jobs_of_a_node_whose_worker_is_slower() {
    let mut net = unaudited(3, "fair no");
    (0..200).for_each(|number| add(&mut net, 2, &format!("t.old{number}"), 0));
    net.run(Millis(1000));
    (0..1000).for_each(|number| add(&mut net, 0, &format!("t.new{}", number % 50), 0));
    let mut crew = Crew::default();
    crew.hire(0, PATTERN, Millis(20));
    crew.hire(2, PATTERN, Millis(400));
    let old = |crew: &Crew| crew.deliveries.iter().filter(|job| job.queue.starts_with("t.old")).count();
    crew.run_until(&mut net, Millis(20_000), |crew| old(crew) == 200);
    assert!(crew.deliveries.len() <= 400, "{} deliveries", crew.deliveries.len());
}

#[test]
fn a_backlog_at_one_node_is_not_overtaken_by_the_steady_inflow_of_the_others() {
    let (mut net, mut crew, mut added) = (unaudited(7, "fair no"), Crew::default(), 0);
    (0..500).for_each(|number| add(&mut net, 0, &format!("t.{}", number % 200), 0));
    net.run(Millis(500));
    let ids_at_first = |crew: &Crew| {
        let prefix = &crew.deliveries.iter().find(|job| job.place == 0).expect("it has jobs").id[..10];
        crew.deliveries.iter().filter(|job| job.id.starts_with(prefix)).count()
    };
    crew.hire(0, PATTERN, Millis(200));
    (0..12).for_each(|number| crew.hire(1 + number % 6, PATTERN, Millis(200 + number as u64)));
    // For 25 s, the other nodes get as many jobs as their workers take.
    for step in 0..250 {
        while added < 200 + 6 * step {
            let drawn = BuildHasherDefault::<DefaultHasher>::default().hash_one(added) as usize;
            add(&mut net, 1 + drawn % 6, &format!("t.{}", drawn / 6 % 200), 0);
            added += 1;
        }
        crew.run(&mut net, Millis(100));
    }
    assert_eq!(ids_at_first(&crew), 500);
}

#[test]
fn idle_workers_take_over_the_backlogs_of_nodes_whose_workers_are_busy() {
    each(["fair no", "rate 10/s"], |policy| {
        let (mut net, mut crew) = (unaudited(7, policy), Crew::default());
        (0..1200).for_each(|number| add(&mut net, 1 + number % 6, &format!("t.{number}"), 0));
        (1..7).for_each(|place| crew.hire(place, PATTERN, Millis(400)));
        (0..10).for_each(|_| crew.hire(0, PATTERN, Millis(20)));
        // The workers of the first node need 2.4 s.
        let took = crew.run_until(&mut net, Millis(20_000), |crew| crew.deliveries.len() == 1200);
        assert!(took.is_some_and(|took| took < Millis(5000)), "{took:?}");
    });
}
