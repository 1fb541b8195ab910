//! Checks a ledger against nodes whose messages are delayed and lost.

use std::collections::VecDeque;

use proptest::prelude::*;

use super::*;
use crate::engine::api::policy::values::Rate;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::limits::{Draw, Draws, Limits, Share, Unit};

fn draws(per_sec: u64, in_flight: Option<u32>) -> Draws {
    let own = Limits { rate: Some(Rate { jobs: per_sec as u32, per: 1 }), in_flight, ..Limits::default() };
    Draws { list: [Draw { name: b"q"[..].into(), limits: own, unit: Unit::Jobs }].into(), customer: 0, own }
}

fn give(ledger: &mut Ledger, budgets: &mut Budgets, draws: &Draws, now: u64) -> Vec<(NodeId, Grant)> {
    let terms = Terms { queue_id: QueueId(0), draws, share: Share::WHOLE, now: UnixMillis(now) };
    ledger.settle(budgets, terms);
    ledger.serve(budgets, terms, Millis(100));
    ledger.take_answers(draws, terms.now)
}

/// Returns the demand of a node that has used all its permits for jobs of cost 1.
fn with_spending(demand: Demand) -> Demand {
    let spent = Amount::default().map(|_| demand.received.cast_signed());
    Demand { spent, calls: demand.used, interest: Interest::Open, ..demand }
}

/// A node whose workers take jobs as soon as they may, and its link to the coordinator, which delays all messages.
#[derive(Default)]
struct Node {
    demand: Demand,
    workers: u32,
    demands: VecDeque<(u64, Demand)>,
    answers: VecDeque<(u64, u64)>,
}

#[derive(Clone, Debug)]
enum Event {
    /// This many workers of a node want a job.
    Want(usize, u32),
    /// This many workers of a node finish their jobs.
    Done(usize, u32),
    /// The messages in transit to and from a node are lost.
    Reset(usize),
}

fn event() -> impl Strategy<Value = (u64, Event)> {
    let node = 0..3usize;
    let event = prop_oneof![
        5 => (node.clone(), 1..20u32).prop_map(|(node, count)| Event::Want(node, count)),
        5 => (node.clone(), 1..20u32).prop_map(|(node, count)| Event::Done(node, count)),
        1 => node.prop_map(Event::Reset),
    ];
    (0..30u64, event)
}

fn id(node: usize) -> NodeId {
    NodeId::from_bytes([node as u8 + 1; 20])
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(testkit::budget::tries(256)))]
    #[test]
    fn permits_stay_within_the_limits(
        events in prop::collection::vec(event(), 1..200),
        per_sec in 1..2000u64,
        in_flight in 1..30u32,
        latency in 0..5u64,
    ) {
        let (draws, mut budgets) = (draws(per_sec, Some(in_flight)), Budgets::new(Default::default()));
        let (mut ledger, mut nodes) = (Ledger::default(), [(); 3].map(|()| Node::default()));
        let mut deliveries: Vec<u64> = Vec::new();
        let mut events = events.into_iter();
        let (mut now, mut next) = (1_000_000, events.next());
        let mut left = 300;
        while next.is_some() || left > 0 {
            now += 1;
            left -= u32::from(next.is_none()).min(left);
            while let Some((wait, event)) = &next {
                if *wait > 0 {
                    next = Some((wait - 1, event.clone()));
                    break;
                }
                match *event {
                    Event::Want(node, count) => nodes[node].workers += count,
                    Event::Done(node, count) => {
                        nodes[node].demand.used = nodes[node].demand.used.saturating_sub(count);
                    }
                    Event::Reset(node) => {
                        nodes[node].demands.clear();
                        nodes[node].answers.clear();
                    }
                }
                next = events.next();
            }
            for (at, node) in nodes.iter_mut().enumerate() {
                node.demand.wanted = node.workers;
                node.demands.push_back((now + latency, node.demand));
                while node.demands.front().is_some_and(|(due, _)| *due <= now) {
                    let (_, demand) = node.demands.pop_front().expect("it is there");
                    ledger.record(id(at), with_spending(demand), UnixMillis(0));
                }
            }
            for (node, given) in give(&mut ledger, &mut budgets, &draws, now) {
                let at = (0..3).find(|at| id(*at) == node).expect("a node");
                nodes[at].answers.push_back((now + latency, given.total));
            }
            for node in &mut nodes {
                while node.answers.front().is_some_and(|(due, _)| *due <= now) {
                    let total = node.answers.pop_front().expect("it is there").1;
                    let fresh = total - node.demand.received;
                    node.demand.received = total;
                    // Each is used at once, or counts as used until it is.
                    node.demand.used += fresh as u32;
                    node.workers = node.workers.saturating_sub(fresh as u32);
                    deliveries.extend((0..fresh).map(|_| now));
                }
            }
            let out: u32 = nodes.iter().map(|node| node.demand.used).sum();
            prop_assert!(out <= in_flight, "{out} jobs are in flight");
        }
        // Any interval has at most as many deliveries as the rate allows, plus one, plus the burst tolerance and
        // the message latency.
        for (first, begin) in deliveries.iter().enumerate() {
            for (last, end) in deliveries.iter().enumerate().skip(first) {
                let most = (end - begin + 100 + 2 * latency) * per_sec / 1000 + 2;
                prop_assert!((last - first) as u64 <= most, "{} in {} ms", last - first + 1, end - begin);
            }
        }
    }
}

#[test]
fn the_rate_is_reached_despite_late_timers_and_messages() {
    for per_sec in [2, 10, 100, 3000] {
        let (draws, mut budgets) = (draws(per_sec, None), Budgets::new(Default::default()));
        let (mut ledger, mut demand, mut now) = (Ledger::default(), Demand::default(), 1_000_000);
        while now < 1_020_000 {
            // The coordinator runs slightly late, and learns slightly later that workers are waiting again.
            let due = ledger.next_at(UnixMillis(now)).map_or(0, |at| at.0);
            now = (now + 2).max(due + 1);
            demand.wanted = 100;
            ledger.record(id(0), with_spending(demand), UnixMillis(0));
            demand.received += give(&mut ledger, &mut budgets, &draws, now)
                .first()
                .map_or(0, |(_, given)| given.total - demand.received);
        }
        assert!(
            demand.received * 100 >= 95 * 20 * per_sec,
            "{} of {} a second",
            demand.received,
            20 * per_sec
        );
    }
}
