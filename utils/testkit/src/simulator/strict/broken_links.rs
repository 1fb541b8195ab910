//! Draws the steps of a partial partition that lasts long enough for `model/reachability.rs` to check it: random links are
//! cut, and each queue has producers at two nodes and a worker at one. Times are milliseconds.

use super::super::rng::Rng;
use super::disruption::Kind;
use super::scenario::{Action, Command, FollowUp, Session, Step};

const CUT_AT: u64 = 4000;
const HEAL_AT: u64 = 30_000;
const QUEUES: usize = 8;
/// Each form of GETJOB, with `#` for the queue, and how often a worker sends it to last through most of the partition.
const FETCHES: [(&str, u32); 7] = [
    ("GETJOB TIMEOUT 6000 FROM #", 30),
    ("GETJOB TIMEOUT 500 COUNT 3 FROM other #", 60),
    ("GETJOB NOHANG FROM #", 150),
    ("GETJOB NOHANG COUNT 3 FROM #", 150),
    ("GETJOB NOHANG FROM other #", 150),
    ("GETJOB TIMEOUT 2000 FROM PATTERN #*", 40),
    ("GETJOB NOHANG FROM PATTERN #*", 60),
];

pub fn steps(rng: &mut Rng, nodes: usize) -> Vec<Step> {
    let mut steps = Vec::new();
    for (one, other) in draw_cuts(rng, nodes) {
        let at_ms = CUT_AT + rng.below(1000);
        for (node, to) in [(one, other), (other, one)].into_iter().take(rng.pick(&[1, 2, 2])) {
            let action = Action::Disrupt { kind: Kind::OneWay, lasts_ms: HEAL_AT - at_ms, others: 1 << to };
            steps.push(Step { at_ms, node, action });
        }
    }
    for queue in (0..QUEUES).map(|number| format!("q{number}")) {
        for _ in 0..2 {
            steps.extend(producer(rng, nodes, &queue));
        }
        steps.push(worker(rng, nodes, &queue));
    }
    steps.sort_by_key(|step| step.at_ms);
    steps
}

/// Returns the links to cut: either random ones, or all between two sides that one node joins.
fn draw_cuts(rng: &mut Rng, nodes: usize) -> Vec<(usize, usize)> {
    loop {
        let links = (0..nodes).flat_map(|one| (0..one).map(move |other| (one, other)));
        let cuts: Vec<_> = if rng.permille(500) {
            let share = rng.pick(&[150, 300, 600]);
            links.filter(|_| rng.permille(share)).collect()
        } else {
            let (bridge, side) = (rng.below(nodes as u64) as usize, rng.next());
            let is_cut = |&(one, other): &(usize, usize)| {
                (side >> one ^ side >> other) & 1 == 1 && one != bridge && other != bridge
            };
            links.filter(is_cut).collect()
        };
        if !cuts.is_empty() {
            return cuts;
        }
    }
}

/// Returns the steps of a producer, which adds either a few jobs or a stream that keeps the worker served.
fn producer(rng: &mut Rng, nodes: usize, queue: &str) -> Vec<Step> {
    let (node, start) = (rng.below(nodes as u64) as usize, rng.between(CUT_AT - 1000, HEAL_AT - 10_000));
    let (jobs, interval) = rng.pick(&[(1, 0), (3, 4000), (20, 450)]);
    let command =
        Command::of(&format!("ADDJOB {queue} $body 1000 REPLICATE {} RETRY 60s", rng.between(1, 2)));
    let step = |number: u64| Step {
        at_ms: start + number * interval,
        node,
        action: Action::Client(Session::once(command.clone())),
    };
    (0..jobs).map(step).collect()
}

fn worker(rng: &mut Rng, nodes: usize, queue: &str) -> Step {
    let (fetch, rounds) = rng.pick(&FETCHES);
    let ack = FollowUp { after_ms: 1, node: None, command: Command::of("ACKJOB $job") };
    let session =
        Session { follow_ups: vec![ack], rounds, ..Session::once(Command::of(&fetch.replace('#', queue))) };
    Step {
        at_ms: rng.between(CUT_AT - 1000, HEAL_AT / 2),
        node: rng.below(nodes as u64) as usize,
        action: Action::Client(session),
    }
}
