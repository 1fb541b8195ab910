//! Jobs flow beside nodes of 0.12.0. These nodes take each other for such, and the test sends what their idle workers would.
//! `utils/check-upgrade` runs the real release.

use disque::bus::level::Level;
use disque::bus::{Matching, Message};
use disque::types::Millis;

use crate::crew::Crew;
use crate::net::{Net, NodeNumber};
use crate::support::{assert_error, cluster, each, pairs};

fn inject(net: &mut Net, (from, to): (NodeNumber, NodeNumber), message: Message<'static>) {
    let (header, ip) = (net.nodes[from].engine.header(), net.nodes[from].ip);
    net.inject(to, ip, &header, message);
}

fn earlier_cluster() -> Net {
    let mut net = cluster(3);
    net.lose = Some(Box::new(|_, _, message| matches!(message.name(), "ABOUT" | "WANTJOBS" | "HAVEJOBS")));
    net.run(Millis(10));
    for link in pairs(&[0, 1, 2], &[0, 1, 2]).into_iter().filter(|(from, to)| from != to) {
        let about = Message::About { zone: Vec::new(), wall_time: net.now, level: Level::OLDEST };
        inject(&mut net, link, about);
    }
    net.run(Millis(10));
    net
}

#[test]
fn workers_get_the_jobs_of_such_a_node() {
    let fetches = ["FROM q", "NOHANG FROM q", "COUNT 9 FROM a q", "PATTERN q*", "FROM q bulk"];
    each(pairs(&fetches, &["REPLICATE 3", "RETRY 0 REPLICATE 1"]), |(fetch, options)| {
        let (mut net, mut crew) = (earlier_cluster(), Crew::default());
        net.call_ok(0, &format!("ADDJOBS bulk 0 BODIES{}", " x".repeat(300)));
        crew.hire(0, &format!("GETJOB {fetch}"), Millis(10));
        for added in [20, 40] {
            net.call_ok(1, &format!("ADDJOBS q 0 {options} BODIES{}", " x".repeat(20)));
            let is_done = |crew: &Crew| crew.jobs_by_queue().get("q") == Some(&added);
            assert!(crew.run_until(&mut net, Millis(1500), is_done).is_some(), "{:?}", crew.jobs_by_queue());
        }
    });
}

#[test]
fn the_idle_workers_of_such_a_node_get_jobs_through_the_coordinator() {
    let demands = [Matching::Seek { jobs: 1, in_all: true }, Matching::Poll];
    each(pairs(&demands, &[1, 2]), |(word, supplier)| {
        let mut net = earlier_cluster();
        let mut moved = Vec::new();
        // The names choose different coordinators. The first node gets no message, and so no job of the queues that it coordinates.
        for queue in ["a", "b", "c", "d", "e", "f"] {
            net.call_ok(supplier, &format!("ADDJOBS {queue} 0 BODIES x y z"));
            for _ in 0..2 {
                net.run(Millis(10));
                for to in [1, 2] {
                    inject(&mut net, (0, to), Message::Match { queue: queue.as_bytes().into(), word });
                }
            }
            net.run(Millis(10));
            moved.push(net.call(0, &format!("QLEN {queue}")));
        }
        moved.sort();
        moved.dedup();
        assert_eq!(moved, [":0", ":2"]);
    });
}

#[test]
fn shared_limits_wait_until_all_nodes_are_upgraded() {
    let mut net = earlier_cluster();
    for line in ["QCONF SET q limit api", "QCONF SET q cost-rate 5/s", "QCONF SET q burst 1s", "LIMIT TAKE q"]
    {
        assert_error(&net.call(0, line), "ERR A node of the cluster is too old");
    }
    net.call_ok(0, "QCONF SET sync in-flight 1");
    let mut crew = Crew::at(&[0], "GETJOB FROM PATTERN sync/*");
    crew.keeps_jobs = true;
    let mut add_and_count = |net: &mut Net| {
        (0..6).for_each(|customer| _ = net.call_ok(0, &format!("ADDJOB sync/{customer} x 0")));
        crew.run(net, Millis(2000));
        crew.deliveries.len()
    };
    assert_eq!(add_and_count(&mut net), 6);
    for link in pairs(&[0, 1, 2], &[0, 1, 2]).into_iter().filter(|(from, to)| from != to) {
        let about = Message::About { zone: Vec::new(), wall_time: net.now, level: Level::OURS };
        inject(&mut net, link, about);
    }
    net.lose = None;
    net.run(Millis(1000));
    assert_eq!(add_and_count(&mut net), 6, "the task's total is used up");
}
