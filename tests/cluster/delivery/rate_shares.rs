//! A coordinator's share of a rate changes when a node fails or returns. All nodes have default settings.

use std::cell::RefCell;
use std::rc::Rc;

use disque::engine::{ClientId, Control, Persistence};
use disque::types::{Millis, UnixMillis};

use crate::budget::sized;
use crate::net::{Net, NodeNumber};
use crate::support::{each, pairs};

const SICK: NodeNumber = 2;
const STEP: Millis = Millis(100);

/// A queue with a backlog and as many waiting workers, all at one node.
struct Backlog {
    place: NodeNumber,
    workers: Vec<ClientId>,
    deliveries: Vec<UnixMillis>,
}

impl Backlog {
    fn new(net: &mut Net, place: NodeNumber, queue: &str, jobs: usize) -> Backlog {
        net.call_ok(place, &format!("ADDJOBS {queue} 1000 REPLICATE 1 BODIES{}", " x".repeat(jobs)));
        let workers = (0..jobs).map(|_| net.send(place, &format!("GETJOB FROM {queue}"))).collect();
        Backlog { place, workers, deliveries: Vec::new() }
    }

    fn gaps(&self) -> Vec<u64> {
        self.deliveries.windows(2).map(|pair| pair[1].since(pair[0]).0).collect()
    }
}

fn cluster(rate: &str) -> Net {
    let mut net = Net::cluster(3);
    for place in 0..3 {
        net.control(place, Control::Persist(Persistence::On));
        net.nodes[place].is_audited = false;
    }
    net.call_ok(0, &format!("QCONF SET q* rate {rate}"));
    net.run(Millis(3000));
    net
}

/// Lets time pass, and records the deliveries to the precision of a step.
fn run(net: &mut Net, backlogs: &mut [Backlog], span: Millis) {
    for _ in 0..span.0 / STEP.0 {
        net.run(STEP);
        for Backlog { place, workers, deliveries } in backlogs.iter_mut() {
            let served = workers.extract_if(.., |worker| net.answer(*place, *worker).is_some()).count();
            deliveries.extend(std::iter::repeat_n(net.now, served));
        }
    }
}

#[test]
fn a_short_outage_does_not_cost_a_slow_rate_several_intervals() {
    each(["crash", "restart", "freeze"], |outage| {
        let mut net = cluster("6/m");
        // The queues have different coordinators, and their permits are due at different times.
        let mut backlogs = Vec::new();
        for number in 0..100 {
            backlogs.push(Backlog::new(&mut net, 0, &format!("q{number}"), 8));
            run(&mut net, &mut backlogs, STEP);
        }
        match outage {
            "crash" => net.kill(SICK),
            "restart" => net.stop(SICK),
            _ => net.freeze(SICK),
        }
        run(&mut net, &mut backlogs, Millis(if outage == "freeze" { 6000 } else { 3000 }));
        match outage {
            "freeze" => net.thaw(SICK),
            _ => _ = net.restart_from_file(SICK),
        }
        run(&mut net, &mut backlogs, Millis(40_000));
        // Two of three nodes have a permit every 15 seconds, and a change of coordinator can delay one by a few more.
        for backlog in backlogs {
            let gaps = backlog.gaps();
            assert!(gaps.len() >= 3 && gaps.iter().all(|gap| (9700..19_000).contains(gap)), "{gaps:?}");
        }
    });
}

#[test]
fn a_slow_rate_keeps_flowing_while_a_link_fails_every_second() {
    let mut net = cluster("12/m");
    let mut backlogs = Vec::from_iter((0..12).map(|n| Backlog::new(&mut net, 0, &format!("q{n}"), 20)));
    for _ in 0..60 {
        net.cut_link(1, SICK);
        net.cut_link(SICK, 1);
        run(&mut net, &mut backlogs, Millis(500));
        net.heal();
        run(&mut net, &mut backlogs, Millis(500));
    }
    // The smallest share allows a permit every 15 seconds.
    let counts = Vec::from_iter(backlogs.iter().map(|backlog| backlog.deliveries.len()));
    assert!(counts.iter().all(|count| (4..=13).contains(count)), "{counts:?}");
}

#[test]
fn both_sides_of_repeated_partitions_together_keep_to_a_slow_rate() {
    each([31_000, 5000, 12_000, 200_000].map(Millis).into_iter().take(sized(1, 4)), |outage| {
        let mut net = cluster("6/m");
        let queues = (0..6).flat_map(|number| [0, SICK].map(|place| (format!("q{number}"), place)));
        let mut backlogs =
            Vec::from_iter(queues.map(|(queue, place)| Backlog::new(&mut net, place, &queue, 40)));
        let start = net.now;
        while net.now.since(start) < Millis(200_000) {
            for other in [0, 1] {
                net.cut_link(other, SICK);
                net.cut_link(SICK, other);
            }
            run(&mut net, &mut backlogs, outage);
            net.heal();
            run(&mut net, &mut backlogs, Millis(7000));
        }
        let allowed = net.now.since(start).0 as usize / 10_000 + 1;
        let jobs = |sides: &[Backlog]| sides.iter().map(|side| side.deliveries.len()).sum::<usize>();
        let counts = Vec::from_iter(backlogs.chunks(2).map(jobs));
        assert!(
            counts.iter().all(|count| (allowed / 2..=allowed + 1).contains(count)),
            "{counts:?} of {allowed}"
        );
    });
}

/// TCP can deliver a message that was sent during a partition many seconds after its end.
#[test]
fn a_delayed_record_of_an_earlier_permit_does_not_cost_another_interval() {
    let mut net = cluster("6/m");
    net.kill(SICK);
    net.run(Millis(5000));
    let sent = Rc::new(RefCell::new(Vec::new()));
    let seen = sent.clone();
    net.lose = Some(Box::new(move |from, _, message| {
        if message.name() == "OUTCOME" {
            seen.borrow_mut().push((from, message.to_static()));
        }
        false
    }));
    let mut backlogs = [Backlog::new(&mut net, 0, "q", 8)];
    run(&mut net, &mut backlogs, Millis(12_000));
    let (coordinator, record) = sent.borrow()[0].clone();
    let header = net.nodes[1 - coordinator].engine.header();
    net.inject(coordinator, net.nodes[1 - coordinator].ip, &header, record);
    run(&mut net, &mut backlogs, Millis(20_000));
    let gaps = backlogs[0].gaps();
    assert!(gaps.len() == 2 && gaps.iter().all(|gap| (14_700..15_300).contains(gap)), "{gaps:?}");
}

#[test]
fn a_refunded_permit_does_not_count_after_a_restart_but_a_used_one_does() {
    each([false, true], |is_used| {
        let mut net = cluster("1/m");
        // The queues have different coordinators.
        let queues = ["q0", "q1", "q2", "q3", "q4", "q5"];
        let fetch_from_each = |net: &mut Net, place| {
            let fetch = |queue| net.send(place, &format!("GETJOB TIMEOUT 3000 FROM {queue}"));
            let workers = Vec::from_iter(queues.iter().map(fetch));
            net.run(Millis(4000));
            let answers = workers.into_iter().map(|worker| net.answer(place, worker).expect("it has ended"));
            answers.filter(|answer| answer.contains(" D-")).count()
        };
        for (queue, place) in pairs(&queues, &[0, 2]) {
            net.call_ok(place, &format!("ADDJOBS {queue} 1000 BODIES x x x"));
        }
        assert_eq!([0, 2].map(|place| fetch_from_each(&mut net, place)), [6, 0]);
        // The refused requests stand, and get their permits when no worker is left.
        net.run(Millis(60_000));
        assert!(!is_used || fetch_from_each(&mut net, 0) == 6);
        let [place, ..] = [0, 1, 2].map(|place| {
            net.stop(place);
            let place = net.restart_from_file(place);
            net.run(Millis(2000));
            place
        });
        assert_eq!(fetch_from_each(&mut net, place), if is_used { 0 } else { 6 });
    });
}
