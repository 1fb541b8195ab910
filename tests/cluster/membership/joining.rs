//! How nodes become members.

use std::net::SocketAddr;

use disque::bus::{Message, NodeFlags, NodesConf};
use disque::engine::{ClusterRequest, Control, EngineSettings, Refusal, Reply};
use disque::types::Millis;

use crate::budget::sized;
use crate::net::{Net, NodeNumber, id, ip};

fn seeds(net: &Net, places: &[NodeNumber]) -> Control {
    let address = |place: &NodeNumber| SocketAddr::new(net.nodes[*place].ip, net.nodes[*place].settings.port);
    Control::Seeds(places.iter().map(address).collect())
}

fn heartbeats(net: &Net) -> usize {
    ["MEET", "PING", "PONG"].iter().filter_map(|name| net.delivered.get(name)).sum()
}

#[test]
fn one_meet_makes_two_nodes_members_of_each_other() {
    let mut net = Net::of(2);
    net.meet(0, 1);
    assert!(net.run_until(Millis(20), Net::agrees).is_some(), "a few round trips are enough");
    assert!(net.nodes[0].disk.nodes.iter().any(|line| line.id == id(2)), "it is stored");
    assert_eq!(net.nodes[1].disk.myself().and_then(|line| line.ip), Some(ip(2)), "it learns its own address");
    let info = net.info(0);
    assert_eq!((info.known_nodes, info.reachable_nodes, info.size), (2, 1, 2));
    assert_eq!(heartbeats(&net), 4, "MEET, PONG, and the same back");
    net.run(Millis(50));
    let [one, other] = [0, 1].map(|place| net.info(place));
    assert_eq!((one.messages_sent, one.messages_received), (other.messages_received, other.messages_sent));
}

#[test]
fn a_whole_cluster_agrees_after_two_seconds() {
    for count in [3, 5, 25, 50] {
        let mut net = Net::of(count);
        for place in 1..count {
            net.meet(place, 0);
        }
        let took = net.run_until(Millis(2000), Net::agrees);
        assert!(took.is_some(), "{count} nodes that join at once");
        // Each pair greets both ways, and each greeting is answered; a third of that again for those who met twice.
        // A node that still misses members asks for more.
        let (frames, bytes) = net.traffic();
        assert!(heartbeats(&net) <= 3 * count * (count - 1) + 2 * count, "{} heartbeats", heartbeats(&net));
        // Each new member also probes each peer twice, and asks for its policies.
        assert!(frames <= 10 * count * (count - 1), "{frames} frames");
        println!("{count} nodes that join at once: {took:?}, {frames} frames, {bytes} bytes");
    }
}

/// RC1 says MEET once. If it is lost, PING follows, and the node that was to be met
/// never makes the other a member.
#[test]
fn a_lost_meet_is_sent_again() {
    let mut net = Net::of(2);
    let mut lost = 0;
    net.lose = Some(Box::new(move |_, _, message| {
        lost += 1;
        lost <= 3 && matches!(message, Message::Meet { .. })
    }));
    net.meet(0, 1);
    assert!(net.run_until(Millis(5000), Net::agrees).is_some());
}

#[test]
fn a_node_that_is_not_there_yet_is_met_when_it_comes() {
    let mut net = Net::of(2);
    net.kill(1);
    net.meet(0, 1);
    net.run(Millis(2000));
    net.restart(1);
    assert!(net.run_until(Millis(1000), Net::agrees).is_some());
    assert_eq!(net.delivered["MEET"], 1);
}

/// MEET lost by another way: the greeting is answered, but the way back is closed until the other side has
/// given up its handshake.
#[test]
fn a_node_that_could_not_connect_back_learns_of_the_member_later() {
    let mut net = Net::of(2);
    net.kill(0);
    let hidden = EngineSettings { bus_port: 1, ..net.nodes[0].settings.clone() };
    let disk = net.nodes[0].disk.clone();
    let place = net.start(ip(9), hidden, disk);
    net.nodes[place].rc1 = true;
    net.meet(place, 1);
    net.run(Millis(60_000));
    assert_eq!(net.members(place).len(), 1, "it has been answered");
    assert_eq!(net.members(1).len(), 0, "nobody answers where it says that it is");
    net.nodes[place].rc1 = false;
    assert!(net.run_until(Millis(10_000), Net::agrees).is_some(), "now it says where it really is");
}

#[test]
fn a_handshake_that_nobody_answers_ends_with_the_node_timeout() {
    let mut net = Net::of(1);
    for _ in 0..2 {
        let request = ClusterRequest::Meet { ip: ip(7), port: 7711, bus_port: 17711 };
        assert!(matches!(net.ask(0, request), Reply::Ok));
    }
    let lines = net.lines(0);
    assert_eq!(lines.len(), 2, "one handshake for one address");
    assert!(lines[1].flags == NodeFlags::HANDSHAKE && lines[1].ip == Some(ip(7)));
    assert_eq!((net.info(0).known_nodes, net.info(0).size), (2, 1));
    assert_eq!(net.nodes[0].disk.nodes.len(), 1, "handshakes are not stored");
    net.run(Millis(15_000));
    assert_eq!(net.lines(0).len(), 2);
    net.run(Millis(200));
    assert_eq!(net.lines(0).len(), 1);
    assert_eq!(net.nodes[0].engine.next_deadline(), None, "a node that is alone sleeps");
}

#[test]
fn a_node_that_meets_itself_stays_alone() {
    let mut net = Net::of(1);
    net.meet(0, 0);
    net.run(Millis(1000));
    assert_eq!(net.lines(0).len(), 1);
    assert_eq!(net.nodes[0].engine.next_deadline(), None);
    assert_eq!(net.nodes[0].opened.len(), 1);
}

#[test]
fn two_clusters_that_meet_are_one() {
    let mut net = Net::of(6);
    for (place, other) in [(1, 0), (2, 0), (4, 3), (5, 3)] {
        net.meet(place, other);
    }
    net.run(Millis(5000));
    assert!((0..6).all(|place| net.members(place).len() == 2));
    net.meet(1, 4);
    assert!(net.run_until(Millis(20_000), Net::agrees).is_some());
}

#[test]
fn seeds_are_met_automatically() {
    let mut net = Net::of(3);
    for place in 0..3 {
        let control = seeds(&net, &[0, 1, 2]);
        net.control(place, control);
    }
    assert!(net.run_until(Millis(100), Net::agrees).is_some());
    net.run(Millis(5000));
    let to_itself =
        |place: NodeNumber| net.nodes[place].opened.iter().filter(|(_, to)| to.ip() == ip(place + 1)).count();
    assert_eq!([0, 1, 2].map(to_itself), [1, 1, 1], "each finds out that one of the seeds is itself");
}

/// Two nodes that greet each other at the same moment need no further message to know that they know each other.
#[test]
fn a_new_cluster_makes_copies_at_once() {
    for count in [2, 3, 5] {
        let mut net = Net::of(count);
        let all: Vec<NodeNumber> = (0..count).collect();
        for place in 0..count {
            let seeds = seeds(&net, &all);
            net.control(place, seeds);
        }
        net.run_until(Millis(2000), Net::agrees).expect("they find each other");
        for place in 0..count {
            let client = net.send(place, &format!("ADDJOB q hello 1000 REPLICATE {count}"));
            assert!(net.await_answer(place, client, Millis(20)).is_some(), "node {place} of {count}");
        }
    }
}

#[test]
fn a_seed_that_is_down_is_met_when_it_comes_even_after_hours() {
    let mut net = Net::of(2);
    net.kill(1);
    let control = seeds(&net, &[1]);
    net.control(0, control);
    net.run(Millis(3 * 3_600_000));
    let attempts = net.nodes[0].opened.len();
    assert!(attempts < 10_000, "{attempts} connections, not one every 100 ms");
    net.restart(1);
    assert!(net.run_until(Millis(60_000), Net::agrees).is_some());
}

#[test]
fn a_seed_whose_node_goes_by_another_address_is_met_once() {
    let mut net = Net::of(1);
    let settings = EngineSettings { announce_ip: Some(ip(200)), ..net.nodes[0].settings.clone() };
    let place = net.add_node(2, settings);
    let control = seeds(&net, &[place]);
    (net.nodes[place].ip, net.nodes[place].speaks_from) = (ip(200), Some(ip(2)));
    net.nodes[place].hears_there = true;
    net.control(0, control);
    net.run(Millis(120_000));
    let to_seed = net.nodes[0].opened.iter().filter(|(_, to)| to.ip() == ip(2)).count();
    assert_eq!(to_seed, 1);
}

#[test]
fn all_nodes_list_the_announced_client_port_of_a_node_that_was_met_at_its_real_one() {
    let mut net = Net::cluster(2);
    let place = net.add_node(3, EngineSettings { port: 8000, ..net.nodes[0].settings.clone() });
    let meet = ClusterRequest::Meet { ip: ip(3), port: 7711, bus_port: 17711 };
    assert!(matches!(net.ask(0, meet), Reply::Ok));
    net.run(Millis(10_000));
    assert_eq!([0, 1, place].map(|place| net.hello(place, id(3)).port), [8000; 3]);
}

#[test]
fn a_full_table_refuses_another_node_and_says_so() {
    let (mut net, span) = (Net::of(65), Millis(sized(200, 30_000)));
    for place in 1..64 {
        net.meet(place, 0);
    }
    net.run(span);
    assert_eq!(net.members(0).len(), 63);
    let request = ClusterRequest::Meet { ip: ip(65), port: 7711, bus_port: 17711 };
    assert!(matches!(net.ask(0, request), Reply::Refused(Refusal::TooManyNodes)));
    net.meet(64, 0);
    net.run(span);
    assert_eq!(net.members(0).len(), 63);
    net.forget(0, id(64));
    assert_eq!(net.members(0).len(), 62);
}

/// The first greetings cannot tell other nodes' ports, so that those who heard them called where nobody was.
#[test]
fn nodes_with_ports_of_their_own_join_as_fast_as_others() {
    let join = |bus_port| {
        let mut net = Net::default();
        net.now = crate::net::START;
        for n in 1..=10 {
            let settings = EngineSettings { bus_port, maxmemory: 0, ..EngineSettings::default() };
            net.add_node(n, settings);
        }
        for place in 1..10 {
            net.meet(0, place);
        }
        let took = net.run_until(Millis(60_000), Net::agrees).expect("they join");
        let elsewhere =
            |node: &crate::net::Node| node.opened.iter().filter(|(_, to)| to.port() != bus_port).count();
        assert_eq!(net.nodes.iter().map(elsewhere).sum::<usize>(), 0, "nobody is looked for at another port");
        took
    };
    let (usual, unusual) = (join(17_711), join(4000));
    assert!(unusual.0 <= usual.0 + 200, "{unusual:?} instead of {usual:?}");
}

fn takes_jobs(net: &mut Net, place: NodeNumber) -> bool {
    let answer = net.call(place, "ADDJOB queue body 100 REPLICATE 1");
    assert!(
        answer.starts_with('+')
            || answer.starts_with("-NOREPL No other node of the cluster accepts this one"),
        "{answer}"
    );
    answer.starts_with('+')
}

/// A node that joins by its seeds gets a PONG from everybody, and took jobs that nobody could fetch.
#[test]
fn a_node_that_all_peers_refuse_reports_it_and_takes_no_jobs() {
    // The others have no room: 63 nodes that are down fill the table.
    let mut full = Net::of(1);
    let others = (100..163).map(|n| format!("{} 10.9.0.{n}:7711 noflags 0 0 connected\n", id(n)));
    let text = format!("{} 10.0.0.1:7711 myself 0 0 connected\n{}", id(1), others.collect::<String>());
    let disk = NodesConf::parse(text.as_bytes()).expect("a node table");
    full.kill(0);
    let settings = full.nodes[0].settings.clone();
    let crowded = full.start(ip(1), settings.clone(), disk);
    let late = full.add_node(2, settings);
    let control = seeds(&full, &[crowded]);
    full.control(late, control);
    // Its seed does not answer its probes.
    full.run(Millis(1500));
    assert!(takes_jobs(&mut full, late), "nobody has refused it yet");
    full.run(Millis(7000));
    assert!(full.info(late).refused && !full.info(crowded).refused);
    assert!(!takes_jobs(&mut full, late));
    full.forget(crowded, id(100));
    full.run(Millis(10_000));
    assert!(!full.info(late).refused, "there is room now");
    assert!(takes_jobs(&mut full, late));

    // The others were told to forget it, which nobody has told itself.
    let mut net = Net::cluster(3);
    net.forget(0, id(3));
    net.run(Millis(60_000));
    assert!(!net.info(2).refused, "one still knows it");
    net.forget(1, id(3));
    net.run(Millis(31_000));
    assert_eq!([0, 1, 2].map(|place| net.info(place).refused), [false, false, true]);
    net.meet(0, 2);
    net.run(Millis(10_000));
    assert!(!net.info(2).refused);
}
