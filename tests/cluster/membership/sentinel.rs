//! Which node libraries in Sentinel mode are sent to, and when their subscriptions get an event.

use disque::engine::{Control, Demotion, FailoverDetector, SentinelView};
use disque::types::{Millis, NodeId};

use crate::net::{Net, NodeNumber};

const STEP: Millis = Millis(100);

fn view(net: &Net, place: NodeNumber) -> SentinelView {
    SentinelView::of(&net.nodes[place].engine)
}

fn me(net: &Net, place: NodeNumber) -> NodeId {
    net.nodes[place].engine.me()
}

/// The master that a node names, if any.
fn answer(net: &Net, place: NodeNumber) -> Option<NodeId> {
    Some(view(net, place)).filter(|view| !view.is_cut_off).map(|view| view.master.id)
}

/// A cluster, and its nodes in the order in which they become the master.
fn cluster<const SIZE: usize>() -> (Net, [NodeNumber; SIZE]) {
    let mut net = Net::cluster(SIZE);
    net.run(Millis(2000));
    let ranked = view(&net, 0).available;
    let place_of =
        |rank: usize| (0..SIZE).find(|place| me(&net, *place) == ranked[rank].id).expect("a member");
    let places = std::array::from_fn(place_of);
    (net, places)
}

struct Subscriber(NodeNumber, FailoverDetector);

impl Subscriber {
    fn at(net: &Net, place: NodeNumber) -> Subscriber {
        Subscriber(place, FailoverDetector::new(&view(net, place)))
    }

    /// Lets time pass, and returns the node that each event names as the new master.
    fn listen(&mut self, net: &mut Net, millis: u64) -> Vec<Option<NodeId>> {
        let events = (0..millis / STEP.0).filter_map(|_| {
            net.run(STEP);
            self.1.update(&view(net, self.0), net.now)
        });
        events.map(|event| event.to.map(|node| node.id)).collect()
    }
}

#[test]
fn a_calm_cluster_agrees_and_never_switches() {
    let (mut net, places) = cluster::<5>();
    for place in places {
        assert_eq!(Subscriber::at(&net, place).listen(&mut net, 10_000), []);
        assert_eq!(answer(&net, place), Some(me(&net, places[0])));
    }
}

#[test]
fn the_loss_of_the_master_is_published_once_and_in_time() {
    let drain: fn(&mut Net, NodeNumber) = |net, place| _ = net.call(place, "CLUSTER LEAVING yes");
    for (fault, millis) in
        [(drain, 100), (Net::stop, 100), (Net::kill, 100), (Net::freeze, 3300), (Net::cut_off, 3300)]
    {
        let (mut net, [first, second, third]) = cluster();
        let (mut subscriber, next) = (Subscriber::at(&net, third), Some(me(&net, second)));
        fault(&mut net, first);
        assert_eq!(subscriber.listen(&mut net, millis), [next]);
        assert_eq!(answer(&net, second), next);
        assert_eq!(subscriber.listen(&mut net, 20_000), []);
    }
}

#[test]
fn a_short_stall_or_the_loss_of_another_node_moves_nobody() {
    let (mut net, [first, second, third]) = cluster();
    let mut subscriber = Subscriber::at(&net, third);
    net.stall(first);
    assert_eq!(subscriber.listen(&mut net, 1500), []);
    net.thaw(first);
    net.kill(second);
    assert_eq!(subscriber.listen(&mut net, 20_000), []);
}

#[test]
fn a_node_that_is_cut_off_names_no_master_until_it_is_back() {
    let (mut net, [first, _, _]) = cluster();
    let mut subscriber = Subscriber::at(&net, first);
    net.cut_off(first);
    assert_eq!(subscriber.listen(&mut net, 3300), [None]);
    assert_eq!(subscriber.listen(&mut net, 20_000), []);
    assert_eq!(answer(&net, first), None);
    net.heal();
    assert_eq!(subscriber.listen(&mut net, 20_000), [Some(me(&net, first))]);
}

#[test]
fn the_survivor_of_exited_nodes_and_half_of_a_cluster_name_a_master() {
    let (mut net, [first, second, third]) = cluster();
    net.kill(first);
    net.stop(second);
    assert_eq!(answer_after(&mut net, third, 1500), Some(me(&net, third)));
    assert_eq!(answer_after(&mut net, third, 20_000), Some(me(&net, third)));
    let (mut net, [first, second]) = cluster();
    net.freeze(first);
    assert_eq!(answer_after(&mut net, second, 3300), Some(me(&net, second)));
}

fn answer_after(net: &mut Net, place: NodeNumber, millis: u64) -> Option<NodeId> {
    net.run(Millis(millis));
    answer(net, place)
}

#[test]
fn a_master_that_returns_briefly_repeats_the_event() {
    let (mut net, [first, second, third]) = cluster();
    let (mut subscriber, next) = (Subscriber::at(&net, third), Some(me(&net, second)));
    net.kill(first);
    assert_eq!(subscriber.listen(&mut net, 1000), [next]);
    let first = net.restart(first);
    assert_eq!(subscriber.listen(&mut net, 2000), []);
    net.kill(first);
    assert_eq!(subscriber.listen(&mut net, 100), [next]);
    let first = net.restart(first);
    assert_eq!(subscriber.listen(&mut net, 11_000), [Some(me(&net, first))]);
}

#[test]
fn an_rc1_node_is_never_named_but_counts_as_reached() {
    let (mut net, [first, second, third]) = cluster();
    net.turn_rc1(first, true);
    assert_eq!(answer(&net, third), Some(me(&net, second)));
    net.freeze(second);
    assert_eq!(answer_after(&mut net, third, 3300), Some(me(&net, third)));
}

#[test]
fn a_full_node_is_named_only_if_all_are_full() {
    let (mut net, places @ [first, second, third]) = cluster();
    net.set_disk_failing(first, true);
    net.run(Millis(2000));
    assert_eq!(places.map(|place| answer(&net, place)), [Some(me(&net, second)); 3]);
    net.set_short_of_memory(second, true);
    net.set_short_of_memory(third, true);
    net.run(Millis(2000));
    assert_eq!(places.map(|place| answer(&net, place)), [Some(me(&net, first)); 3]);
}

#[test]
fn a_master_at_maxclients_keeps_its_clients_until_it_is_lost() {
    let (mut net, [first, second, third]) = cluster();
    let mut subscriber = Subscriber::at(&net, third);
    for (is_at_maxclients, named) in [(true, second), (false, first), (true, second)] {
        net.control(first, Control::AtMaxClients(is_at_maxclients));
        assert_eq!(subscriber.listen(&mut net, 3000), []);
        assert_eq!(answer(&net, third), Some(me(&net, named)));
    }
    net.freeze(first);
    assert_eq!(subscriber.listen(&mut net, 5000), [Some(me(&net, second))]);
}

#[test]
fn a_node_at_its_memory_limit_switches_once_in_ten_seconds() {
    let (mut net, [first, _, _]) = cluster();
    let mut subscriber = Subscriber::at(&net, first);
    let events = (0..95).flat_map(|round| {
        net.set_short_of_memory(first, round % 2 == 0);
        subscriber.listen(&mut net, 100)
    });
    assert_eq!(events.count(), 1);
}

/// Lets time pass. Returns after how many milliseconds a node disconnects its clients, each time that it does.
fn dismissals(net: &mut Net, place: NodeNumber, demotion: &mut Demotion, millis: u64) -> Vec<u64> {
    let due = (1..=millis / STEP.0).filter(|_| {
        net.run(STEP);
        let is_due = demotion.update(&view(net, place), net.now);
        let is_named_by = |other: NodeNumber| other != place && answer(net, other) == Some(me(net, place));
        assert!(!is_due || !(0..net.nodes.len()).any(is_named_by), "the clients would be sent back");
        is_due
    });
    due.map(|step| step * STEP.0).collect()
}

#[test]
fn a_node_that_can_no_longer_be_the_master_disconnects_its_clients_once_within_seconds() {
    let faults: [fn(&mut Net, [NodeNumber; 3]); 6] = [
        |net, [master, ..]| _ = net.call(master, "CLUSTER LEAVING yes"),
        |net, [master, ..]| net.set_disk_failing(master, true),
        |net, [master, others @ ..]| others.into_iter().for_each(|other| net.forget(other, me(net, master))),
        |net, [master, ..]| net.cut_off(master),
        |net, [master, others @ ..]| others.into_iter().for_each(|other| net.cut(other, master)),
        |net, [master, others @ ..]| others.into_iter().for_each(|other| net.cut(master, other)),
    ];
    for (number, fault) in faults.iter().enumerate() {
        // The fault falls on different moments between two pings.
        for (calm, is_in_use) in [(1000, true), (1300, true), (1600, true), (1900, true), (1000, false)] {
            let (mut net, places) = cluster::<3>();
            is_in_use.then(|| net.control(places[2], Control::SentinelUsed));
            let mut demotion = Demotion::default();
            assert_eq!(dismissals(&mut net, places[0], &mut demotion, calm), [0; 0]);
            fault(&mut net, places);
            let times = dismissals(&mut net, places[0], &mut demotion, 20_000);
            // A node that still receives pings sends its own later.
            let limit = if number == faults.len() - 1 { 5500 } else { 4500 };
            assert!(
                times.len() == usize::from(is_in_use) && times.iter().all(|at| *at <= limit),
                "{number}: {times:?}"
            );
        }
    }
}

#[test]
fn a_disk_that_refuses_jobs_again_and_again_is_one_incident() {
    let (mut net, [master, ..]) = cluster::<3>();
    net.control(master, Control::SentinelUsed);
    let mut demotion = Demotion::default();
    let mut count = |net: &mut Net, fails, seconds: u64| {
        net.set_disk_failing(master, fails);
        dismissals(net, master, &mut demotion, seconds * 1000).len()
    };
    assert_eq!((0..24).map(|round| count(&mut net, round % 2 == 0, 4)).sum::<usize>(), 1);
    assert_eq!(count(&mut net, true, 62), 1, "clients that have come back must not stay for ever");
    assert_eq!([count(&mut net, false, 62), count(&mut net, true, 4)], [0, 1]);
    assert_eq!([count(&mut net, false, 4), count(&mut net, true, 4)], [0, 0]);
    net.cut_off(master);
    assert_eq!(count(&mut net, true, 5), 1, "a partition is another incident");
}

#[test]
fn no_client_is_disconnected_from_a_node_that_can_still_serve_it_best() {
    let faults: [fn(&mut Net, [NodeNumber; 3]); 5] = [
        |net, all| all.into_iter().for_each(|place| net.set_disk_failing(place, true)),
        |net, [_, second, _]| net.cut_off(second),
        |net, [master, second, _]| net.cut(master, second),
        |net, [master, ..]| net.set_short_of_memory(master, true),
        |net, [_, others @ ..]| others.into_iter().for_each(|other| net.stop(other)),
    ];
    for fault in faults {
        let (mut net, places) = cluster::<3>();
        net.control(places[0], Control::SentinelUsed);
        fault(&mut net, places);
        assert_eq!(dismissals(&mut net, places[0], &mut Demotion::default(), 20_000), [0; 0]);
    }
}

#[test]
fn a_restarted_node_learns_that_sentinel_mode_is_in_use() {
    let (mut net, [master, second, _]) = cluster::<3>();
    net.control(second, Control::SentinelUsed);
    net.run(Millis(500));
    let [_, master] = [second, master].map(|place| {
        net.stop(place);
        let place = net.restart(place);
        net.run(Millis(2000));
        place
    });
    net.call(master, "CLUSTER LEAVING yes");
    let mut demotion = Demotion::default();
    assert!((0..10).any(|_| {
        net.run(STEP);
        demotion.update(&view(&net, master), net.now)
    }));
}

#[test]
fn a_minority_guesses_the_master_of_the_majority() {
    let (mut net, [first, second, third, fourth, fifth]) = cluster::<5>();
    for (inside, outside) in
        [first, second].into_iter().flat_map(|node| [third, fourth, fifth].map(|other| (node, other)))
    {
        net.cut(inside, outside);
        net.cut(outside, inside);
    }
    for time in [4000, 30_000] {
        net.run(Millis(time));
        for place in [first, second] {
            assert_eq!(answer(&net, place), None);
            assert_eq!(view(&net, place).likely_master.map(|node| node.id), answer(&net, fifth));
        }
    }
}

#[test]
fn an_empty_node_at_the_address_of_a_member_names_no_master_and_the_others_repeat_their_event() {
    let (mut net, [master, second, _]) = cluster::<3>();
    let mut subscriber = Subscriber::at(&net, second);
    net.kill(master);
    assert_eq!(subscriber.listen(&mut net, 5000), [Some(me(&net, second))]);
    let settings = net.nodes[master].settings.clone();
    let conf = disque::bus::NodesConf::alone(crate::net::id(9), settings.port);
    let empty = net.start(net.nodes[master].ip, settings, conf);
    assert_eq!(subscriber.listen(&mut net, 8000), [Some(me(&net, second))]);
    assert!(answer(&net, empty).is_none() && view(&net, empty).likely_master.is_none());
    net.control(empty, Control::SkipBootstrap);
    assert_eq!(answer(&net, empty), Some(me(&net, empty)));
}
