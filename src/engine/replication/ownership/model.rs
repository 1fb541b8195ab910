//! A model of ownership, takeover and end for one job with three holders, which is checked exhaustively.
//!
//! The engine's own functions in `rules.rs` make every decision. Links keep the order of messages, and may lose any of
//! them. A link that has lost one eventually comes up again, and its sender then repeats what it knows, as
//! `repair/resync.rs` does.
//!
//! `mod.rs` defines records, terms, transfers and bids. Nodes are numbered from 0, and `at` is the node that
//! acts. The `stateright` checker tries every order of the actions that a `Budget` allows.

use std::collections::VecDeque;

use stateright::{Checker, Model, Property};

use super::rules::{self, Answer, Merge, Rank, ReceivedBid, Role};
use crate::types::ownership::Version;
use crate::types::{JobId, NodeId};

const NODES: usize = 3;
const JOB: JobId = JobId::from_bytes([7; 24]);

fn id(node: usize) -> NodeId {
    NodeId::from_bytes([node as u8 + 1; 20])
}

fn others(node: usize) -> impl Iterator<Item = usize> {
    (0..NODES).filter(move |other| *other != node)
}

/// The part of an ownership record that the decisions depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Record {
    version: Version,
    is_leased: bool,
}

/// The record of a new job, which node 0 owns.
const FIRST: Record =
    Record { version: Version { term: 0, owner: NodeId::from_bytes([1; 20]), step: 0 }, is_leased: false };

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Message {
    State(Record),
    Bid { record: Record, number: u8, is_for_command: bool },
    Consent(u8),
    Lack,
    End,
}

/// What a node has of the job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Holding {
    Live,
    Ended,
    /// The node has restarted without its data.
    Lost,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct OpenBid {
    number: u8,
    awaited: [bool; NODES],
    is_for_command: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Node {
    holding: Holding,
    record: Record,
    is_contested: bool,
    bid: Option<OpenBid>,
    last_bid: u8,
}

const NEW: Node = Node { holding: Holding::Live, record: FIRST, is_contested: false, bid: None, last_bid: 0 };

/// How often each kind of action may still happen, which bounds the state space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Budget {
    suspicions: u8,
    commands: u8,
    transfers: u8,
    deliveries: u8,
    ends: u8,
    losses: u8,
    restarts: u8,
    timeouts: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    nodes: [Node; NODES],
    /// The messages in transit, by sender and then by receiver.
    links: [[VecDeque<Message>; NODES]; NODES],
    /// The links that have lost a message, indexed like `links`.
    needs_resync: [[bool; NODES]; NODES],
    budget: Budget,
    /// Whether silence has counted as consent to some bid.
    has_timed_out: bool,
}

/// What a node finds in its AOF when it restarts.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Disk {
    Current,
    /// The job, without any later record.
    Stale,
    Empty,
}

/// A step of the model. A variant with two numbers has a sender and a receiver, and one with a single number the node
/// that acts.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Receive(usize, usize),
    Lose(usize, usize),
    Resync(usize, usize),
    /// A holder bids because it believes that the owner is gone, rightly or not.
    Suspect(usize),
    Command(usize),
    /// A holder bids because its record names no owner that it could rely on.
    BidWithoutOwner(usize),
    TimeOut(usize),
    Transfer(usize, usize),
    Deliver(usize),
    End(usize),
    Restart(usize, Disk),
}

struct Protocol {
    budget: Budget,
    /// Whether a node that has consented to a bid ignores a transfer from the former owner. One test turns this rule
    /// off.
    voids_transfers: bool,
}

impl State {
    fn owns(&self, at: usize) -> bool {
        let node = &self.nodes[at];
        node.holding == Holding::Live && node.record.version.owner == id(at) && !node.is_contested
    }

    fn owners(&self) -> usize {
        (0..NODES).filter(|at| self.owns(*at)).count()
    }

    fn may_bid(&self, at: usize) -> bool {
        self.nodes[at].holding == Holding::Live && !self.owns(at) && self.nodes[at].bid.is_none()
    }

    /// Whether the node's record names no other owner, although the node does not own the job.
    fn must_bid(&self, at: usize) -> bool {
        self.may_bid(at) && [id(at), Version::UNKNOWN_OWNER].contains(&self.nodes[at].record.version.owner)
    }

    /// Whether the protocol has nothing left to do.
    fn is_at_rest(&self) -> bool {
        self.links.iter().flatten().all(VecDeque::is_empty)
            && !self.needs_resync.as_flattened().contains(&true)
            && (0..NODES).all(|at| self.nodes[at].bid.is_none() && !self.must_bid(at))
    }

    fn count(&self, holding: Holding) -> usize {
        self.nodes.iter().filter(|node| node.holding == holding).count()
    }

    /// Sends STATE. Like the engine, an owner first advances a version that is only implied.
    fn report(&mut self, from: usize, to: usize) {
        if self.owns(from) && self.nodes[from].record.version.is_implied() {
            self.nodes[from].record.version.step = 1;
        }
        self.links[from][to].push_back(Message::State(self.nodes[from].record));
    }

    fn announce(&mut self, from: usize) {
        others(from).for_each(|to| self.report(from, to));
    }

    /// Makes the node the owner in this term.
    fn assume(&mut self, at: usize, term: u32) {
        let node = &mut self.nodes[at];
        (node.record.version, node.is_contested, node.bid) =
            (Version { term, owner: id(at), step: 1 }, false, None);
    }

    fn win(&mut self, at: usize) {
        self.assume(at, rules::term_after_bid(self.nodes[at].record.version.term));
        self.announce(at);
    }

    fn issue_term(&mut self, from: usize, to: usize) {
        let version = &mut self.nodes[from].record.version;
        *version = Version { term: version.term + 1, owner: id(to), step: 0 };
    }

    fn open_bid(&mut self, at: usize, is_for_command: bool) {
        let node = &mut self.nodes[at];
        node.last_bid += 1;
        let awaited = std::array::from_fn(|other| other != at);
        node.bid = Some(OpenBid { number: node.last_bid, awaited, is_for_command });
        others(at).for_each(|to| self.send_bid(at, to));
    }

    fn send_bid(&mut self, from: usize, to: usize) {
        if let Node { record, bid: Some(OpenBid { number, is_for_command, .. }), .. } = self.nodes[from] {
            self.links[from][to].push_back(Message::Bid { record, number, is_for_command });
        }
    }

    /// Counts a consent to the bid `number`, or with `None` the answer that `from` has no replica.
    fn count_answer(&mut self, at: usize, from: usize, number: Option<u8>) {
        if let Some(bid) =
            self.nodes[at].bid.as_mut().filter(|bid| number.is_none_or(|number| number == bid.number))
        {
            bid.awaited[from] = false;
            if !bid.awaited.contains(&true) {
                self.win(at);
            }
        }
    }

    fn end(&mut self, at: usize) {
        self.nodes[at] = Node { holding: Holding::Ended, ..NEW };
        others(at).for_each(|to| self.links[at][to].push_back(Message::End));
    }

    fn restart(&mut self, at: usize, disk: Disk) {
        let node = &mut self.nodes[at];
        (node.bid, node.is_contested) = (None, true);
        match disk {
            Disk::Current => {}
            Disk::Stale => (node.holding, node.record) = (Holding::Live, FIRST),
            Disk::Empty => (node.holding, node.record) = (Holding::Lost, FIRST),
        }
        if node.record.version.owner == id(at) {
            // The step of a restored record, `Version::RESTORED_STEP`.
            node.record.version.step = u16::MAX;
        }
        for other in others(at) {
            self.links[other][at].clear();
            self.resync(at, other);
            self.resync(other, at);
        }
    }

    fn resync(&mut self, from: usize, to: usize) {
        self.needs_resync[from][to] = false;
        match self.nodes[from].holding {
            Holding::Live => self.report(from, to),
            Holding::Ended => self.links[from][to].push_back(Message::End),
            Holding::Lost => {}
        }
    }
}

impl Protocol {
    fn merge(&self, state: &mut State, from: usize, at: usize, received: Record) -> Merge {
        let node = state.nodes[at];
        let role = match state.owns(at) {
            true => Role::Owner { defends: node.record.is_leased && !received.is_leased },
            false => Role::Replica { contested: node.is_contested && self.voids_transfers },
        };
        let merged = rules::merge(id(at), role, &node.record.version, &received.version);
        match merged {
            Merge::Ignore => {}
            Merge::Correct => state.report(at, from),
            Merge::Reassert => {
                state.assume(at, rules::term_after_bid(received.version.term));
                state.announce(at);
            }
            Merge::Assume => {
                state.nodes[at].record = received;
                state.assume(at, received.version.term);
            }
            Merge::Doubt | Merge::Follow => {
                let version = if merged == Merge::Doubt {
                    Version { owner: id(at), ..node.record.version }
                } else {
                    received.version
                };
                let is_contested =
                    version.leaves_contested(id(at), node.is_contested, node.record.version.term);
                state.nodes[at] =
                    Node { record: Record { version, ..received }, is_contested, bid: None, ..node };
                // A node that withdraws its bid reports to the owner, as `record_changed` does in `merge.rs`.
                let owner = others(at).find(|owner| id(*owner) == version.owner && *owner != from);
                owner.filter(|_| node.bid.is_some()).into_iter().for_each(|owner| state.report(at, owner));
            }
        }
        merged
    }

    fn receive(&self, state: &mut State, from: usize, at: usize, message: Message) {
        match (state.nodes[at].holding, message) {
            (Holding::Lost, Message::State(_) | Message::Bid { .. }) => {
                state.links[at][from].push_back(Message::Lack)
            }
            (Holding::Ended, Message::State(_) | Message::Bid { .. }) => {
                state.links[at][from].push_back(Message::End)
            }
            (Holding::Lost | Holding::Ended, _) => {}
            (Holding::Live, Message::End) => state.end(at),
            (Holding::Live, Message::State(received)) => _ = self.merge(state, from, at, received),
            (Holding::Live, Message::Consent(number)) => state.count_answer(at, from, Some(number)),
            (Holding::Live, Message::Lack) => {
                let owner = &mut state.nodes[at].record.version.owner;
                *owner = if *owner == id(from) { Version::UNKNOWN_OWNER } else { *owner };
                state.count_answer(at, from, None);
            }
            (Holding::Live, Message::Bid { record, number, is_for_command }) => {
                let merged = self.merge(state, from, at, record);
                let node = state.nodes[at];
                let own_rank = node.bid.map(|_| Rank::of(&JOB, id(at), node.record.version.owner));
                let rank = Rank::of(&JOB, id(from), record.version.owner);
                match rules::answer(ReceivedBid {
                    is_owner: state.owns(at),
                    merged,
                    own_rank,
                    rank,
                    is_for_command,
                }) {
                    Answer::HandOver => {
                        state.issue_term(at, from);
                        state.announce(at);
                    }
                    Answer::Refuse => {
                        state.nodes[at].record.version.step += 1;
                        state.report(at, from);
                    }
                    Answer::Nothing => {}
                    Answer::Outbid => state.send_bid(at, from),
                    Answer::Consent => {
                        (state.nodes[at].bid, state.nodes[at].is_contested) = (None, true);
                        state.links[at][from].push_back(Message::Consent(number));
                    }
                }
            }
        }
    }
}

impl Model for Protocol {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let (links, needs_resync) = Default::default();
        vec![State { nodes: [NEW; NODES], links, needs_resync, budget: self.budget, has_timed_out: false }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let mut allow =
            |is_possible: bool, left: u8, action| actions.extend((is_possible && left > 0).then_some(action));
        let left = state.budget;
        for at in 0..NODES {
            let (node, owns) = (state.nodes[at], state.owns(at));
            // A holder that has consented waits for the result of that bid first.
            let defers = state.nodes.iter().any(|node| node.bid.is_some()) && node.last_bid > 0;
            allow(state.must_bid(at) && !defers && node.last_bid < 3, 1, Action::BidWithoutOwner(at));
            allow(state.may_bid(at), left.suspicions, Action::Suspect(at));
            allow(state.may_bid(at), left.commands, Action::Command(at));
            allow(node.bid.is_some(), left.timeouts, Action::TimeOut(at));
            allow(owns && !node.record.is_leased, left.deliveries, Action::Deliver(at));
            allow(node.holding == Holding::Live, left.ends, Action::End(at));
            for disk in [Disk::Current, Disk::Stale, Disk::Empty] {
                allow(true, left.restarts, Action::Restart(at, disk));
            }
            for to in others(at) {
                allow(!state.links[at][to].is_empty(), 1, Action::Receive(at, to));
                allow(!state.links[at][to].is_empty(), left.losses, Action::Lose(at, to));
                allow(state.needs_resync[at][to], 1, Action::Resync(at, to));
                allow(owns && !node.record.is_leased, left.transfers, Action::Transfer(at, to));
            }
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::Receive(from, to) => {
                let message = state.links[from][to].pop_front()?;
                self.receive(&mut state, from, to, message);
            }
            Action::Lose(from, to) => {
                state.budget.losses -= 1;
                state.links[from][to].pop_front();
                state.needs_resync[from][to] = true;
            }
            Action::Resync(from, to) => state.resync(from, to),
            Action::Suspect(at) => {
                state.budget.suspicions -= 1;
                state.open_bid(at, false);
            }
            Action::Command(at) => {
                state.budget.commands -= 1;
                state.open_bid(at, true);
            }
            Action::BidWithoutOwner(at) => state.open_bid(at, false),
            Action::TimeOut(at) => {
                (state.budget.timeouts, state.has_timed_out) = (state.budget.timeouts - 1, true);
                state.win(at);
            }
            Action::Transfer(from, to) => {
                state.budget.transfers -= 1;
                state.issue_term(from, to);
                state.report(from, to);
            }
            Action::Deliver(at) => {
                state.budget.deliveries -= 1;
                let record = &mut state.nodes[at].record;
                (record.is_leased, record.version.step) = (true, record.version.step + 1);
            }
            Action::End(at) => {
                state.budget.ends -= 1;
                state.end(at);
            }
            Action::Restart(at, disk) => {
                state.budget.restarts -= 1;
                state.restart(at, disk);
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Protocol>> {
        vec![
            Property::always("two owners need a timeout", |_, state: &State| {
                state.owners() <= 1 || state.has_timed_out
            }),
            Property::always("at rest, a live job has one owner", |_, state: &State| {
                !state.is_at_rest() || state.owners() == state.count(Holding::Live).min(1)
            }),
            Property::always("at rest, an end has reached all holders", |_, state: &State| {
                !state.is_at_rest() || state.count(Holding::Ended) == 0 || state.count(Holding::Live) == 0
            }),
            Property::sometimes(
                "the job comes to rest with another owner, or ends",
                |model: &Protocol, state: &State| {
                    let has_moved = state.owners() == 1 && !state.owns(0);
                    state.is_at_rest()
                        && if model.budget.ends > 0 { state.count(Holding::Ended) > 1 } else { has_moved }
                },
            ),
        ]
    }
}

fn check(budget: Budget) {
    let checker = Protocol { budget, voids_transfers: true }.checker().spawn_bfs().join();
    println!("{} states for {budget:?}", checker.unique_state_count());
    checker.assert_properties();
}

/// Checks a budget of up to 200,000 states, which is too slow for quick test runs.
fn check_in_full_runs(budget: Budget) {
    if testkit::budget::is_full() {
        check(budget);
    }
}

#[test]
fn rival_bids_and_transfers_leave_one_owner() {
    check(Budget { suspicions: 2, transfers: 1, ..Budget::default() });
    check_in_full_runs(Budget { suspicions: 2, transfers: 2, ..Budget::default() });
    check_in_full_runs(Budget {
        suspicions: 1,
        commands: 1,
        transfers: 1,
        deliveries: 1,
        ..Budget::default()
    });
}

#[test]
fn lost_messages_and_timeouts_leave_one_owner() {
    check(Budget { suspicions: 1, deliveries: 1, losses: 1, timeouts: 1, ..Budget::default() });
    check_in_full_runs(Budget {
        suspicions: 1,
        transfers: 1,
        deliveries: 1,
        losses: 1,
        timeouts: 1,
        ..Budget::default()
    });
    check_in_full_runs(Budget { suspicions: 2, losses: 1, timeouts: 1, ..Budget::default() });
}

#[test]
fn restarts_leave_one_owner() {
    check(Budget { transfers: 1, restarts: 1, ..Budget::default() });
    check_in_full_runs(Budget { suspicions: 1, restarts: 1, ..Budget::default() });
}

#[test]
fn an_end_beats_every_record() {
    check(Budget { suspicions: 1, ends: 1, losses: 1, ..Budget::default() });
    check_in_full_runs(Budget { suspicions: 1, transfers: 1, ends: 1, losses: 1, ..Budget::default() });
    check_in_full_runs(Budget { ends: 1, restarts: 1, ..Budget::default() });
}

#[test]
fn without_void_transfers_two_nodes_own_the_job() {
    let budget = Budget { suspicions: 2, transfers: 2, restarts: 1, ..Budget::default() };
    let checker = Protocol { budget, voids_transfers: false }
        .checker()
        .finish_when(stateright::HasDiscoveries::AnyFailures)
        .spawn_bfs()
        .join();
    assert!(checker.discovery("two owners need a timeout").is_some());
}
