//! The rule for what holds a queue back, which the reference of PAUSE states, checked against a model.

use std::collections::{BTreeMap, BTreeSet};

use disque::types::Millis;
use testkit::budget::is_full;
use testkit::rng::Rng;

use crate::net::Net;
use crate::support::{cluster, each};

const NODES: usize = 2;
/// Less specific names come first.
const NAMES: [&str; 8] = ["*", "m*", "o*", "m.a*", "m.ab", "m.c", "orders", "other"];
const QUEUES: [&str; 3] = ["m.ab", "m.c", "other"];
const BINDINGS: [(&str, &str); 4] = [("orders", "m.ab"), ("orders", "other"), ("o*", "m.c"), ("m.c", "m.ab")];

/// A state is a set of these bits, and an index into `WORDS`.
type State = usize;
const IN: State = 1;
const OUT: State = 2;
const WORDS: [&str; 4] = ["none", "in", "out", "all"];

type Name = &'static str;

fn covers(name: &str, other: &str) -> bool {
    name.strip_suffix('*').map_or(name == other, |prefix| other.starts_with(prefix))
}

#[derive(Default)]
struct Model {
    shared: BTreeMap<Name, State>,
    /// The names whose shared `none` is a lasting exemption.
    lasting: BTreeSet<Name>,
    local: [BTreeMap<Name, State>; NODES],
    /// The step at which each timed pause ends.
    timed: BTreeMap<(Name, State), u64>,
    bindings: BTreeSet<(Name, Name)>,
}

impl Model {
    fn own(&self, node: Option<usize>, name: &str) -> Option<State> {
        node.and_then(|node| self.local[node].get(name)).or(self.shared.get(name)).copied()
    }

    fn timed(&self, name: &str) -> State {
        self.timed.keys().filter(|(paused, _)| *paused == name).map(|(_, direction)| direction).sum()
    }

    /// The state of `name` at a node, or without local states, from the names that `counts` accepts.
    fn state(&self, node: Option<usize>, name: &str, counts: impl Fn(&str) -> bool) -> State {
        let (mut state, mut timed) = (0, 0);
        for above in NAMES.into_iter().filter(|above| covers(above, name) && counts(above)) {
            state = self.own(node, above).map_or(state, |own| if own == 0 { 0 } else { own | state });
            timed = self.timed(above) | if self.own(node, above) == Some(0) { 0 } else { timed };
        }
        state | timed
    }

    fn inherited(&self, node: Option<usize>, name: &str) -> State {
        self.state(node, name, |above| above != name)
    }

    fn is_held_by_topic(&self, node: usize, queue: &str) -> bool {
        let is_bound = |name: &str| self.bindings.iter().any(|(_, bound)| *bound == name);
        self.bindings.iter().filter(|(_, bound)| *bound == queue).any(|(topic, _)| {
            let is_topic = |name: &&str| name == topic || (covers(topic, name) && !is_bound(name));
            let is_paused = |name| self.state(Some(node), name, |above| !covers(above, queue)) & OUT > 0;
            NAMES.into_iter().filter(is_topic).any(is_paused)
        })
    }

    fn set_everywhere(&mut self, name: Name, state: Option<State>) {
        self.lasting.remove(name);
        self.local.iter_mut().for_each(|local| _ = local.remove(name));
        self.shared.remove(name);
        self.shared.extend(state.map(|state| (name, state)));
    }

    fn end_timed(&mut self, name: Name) {
        self.timed.retain(|(paused, _), _| *paused != name);
    }

    fn resume_everywhere(&mut self, node: usize, name: Name, is_qconf: bool) {
        let is_paused = |above: &str| {
            [Some(node), None].iter().any(|node| self.own(*node, above) > Some(0)) || self.timed(above) > 0
        };
        let is_during_pause =
            NAMES.iter().any(|above| *above != name && covers(above, name) && is_paused(above));
        let lasts = if is_during_pause { self.lasting.contains(name) } else { is_qconf };
        self.set_everywhere(name, Some(0));
        self.lasting.extend(lasts.then_some(name));
        self.end_timed(name);
    }

    /// Ends the timed pauses that are due, and each exemption where no pause needs it.
    fn settle(&mut self, step: u64) {
        self.timed.retain(|_, end| *end > step);
        for name in NAMES {
            if self.shared.get(name) == Some(&0)
                && !self.lasting.contains(name)
                && self.inherited(None, name) == 0
            {
                self.shared.remove(name);
                self.local.iter_mut().for_each(|local| _ = local.entry(name).or_insert(0));
            }
            for node in 0..NODES {
                let otherwise = self.shared.get(name).copied().unwrap_or(self.inherited(Some(node), name));
                if otherwise == 0 && self.local[node].get(name) == Some(&0) {
                    self.local[node].remove(name);
                }
            }
        }
    }

    /// Draws a command for `node`, and applies it.
    fn draw(&mut self, rng: &mut Rng, node: usize, step: u64) -> String {
        let (name, state) = (rng.pick(&NAMES), rng.pick(&[0, 0, 0, 0, IN, OUT, OUT, IN | OUT]));
        let word = WORDS[state];
        match rng.below(10) {
            0..=2 => {
                self.local[node].insert(name, state);
                (state == 0).then(|| self.end_timed(name));
                format!("PAUSE {name} {word}")
            }
            kind @ 3..=6 => {
                match state {
                    0 => self.resume_everywhere(node, name, kind == 6),
                    _ => self.set_everywhere(name, Some(state)),
                }
                if kind == 6 {
                    format!("QCONF SET {name} pause {word}")
                } else {
                    format!("PAUSE {name} {word} bcast")
                }
            }
            7 | 8 if state > 0 => {
                let steps = rng.between(1, 8);
                for direction in [IN, OUT].into_iter().filter(|direction| state & direction > 0) {
                    let end = self.timed.entry((name, direction)).or_default();
                    *end = (step + steps).max(*end);
                }
                format!("PAUSE {name} {word} FOR {}", steps * 10 + 5)
            }
            7 => {
                self.shared.contains_key(name).then(|| self.set_everywhere(name, None));
                self.end_timed(name);
                format!("QCONF DEL {name} pause")
            }
            _ => {
                let (topic, queue) = rng.pick(&BINDINGS);
                let is_bound = !self.bindings.remove(&(topic, queue)) && self.bindings.insert((topic, queue));
                format!("{} {topic} {queue}", if is_bound { "QBIND" } else { "QUNBIND" })
            }
        }
    }
}

fn compare(net: &mut Net, model: &Model, history: &[String]) {
    for node in 0..NODES {
        for name in NAMES {
            let expected = format!("+{}", WORDS[model.state(Some(node), name, |_| true)]);
            assert_eq!(
                net.call(node, &format!("PAUSE {name} state")),
                expected,
                "{name} at {node}: {history:#?}"
            );
        }
        for queue in QUEUES {
            let is_held = model.is_held_by_topic(node, queue);
            let topic = net.field_of(node, &format!("QSTAT {queue}"), "paused-topic");
            assert_eq!(topic.is_some(), is_held, "{queue} at {node}: {history:#?}");
            let delivers = !is_held && model.state(Some(node), queue, |_| true) & OUT == 0;
            let job = net.try_fetch(node, &format!("FROM {queue}"));
            assert_eq!(job.is_some(), delivers, "{queue} at {node}: {history:#?}");
        }
    }
}

#[test]
fn pauses_exemptions_and_topics_follow_one_rule() {
    const STEPS: u64 = 40;
    each(0..if is_full() { 500 } else { 15 }, |seed| {
        let (mut net, mut model, mut rng) = (cluster(NODES), Model::default(), Rng::new(seed));
        let bodies = " x".repeat(2 * STEPS as usize);
        for (node, queue) in (0..NODES).flat_map(|node| QUEUES.map(|queue| (node, queue))) {
            net.call_ok(node, &format!("ADDJOBS {queue} 0 REPLICATE 1 RETRY 1h BODIES{bodies}"));
        }
        let mut history = Vec::new();
        // A step takes ten seconds, and timed pauses end in its middle.
        for step in 0..STEPS {
            let (node, end) = (rng.below(NODES as u64) as usize, net.now + Millis(10_000));
            let command = model.draw(&mut rng, node, step);
            net.call_ok(node, &command);
            history.push(format!("{node}: {command}"));
            net.run(Millis(100));
            model.settle(step.saturating_sub(1));
            compare(&mut net, &model, &history);
            net.run(end.since(net.now));
            model.settle(step);
        }
    });
}

#[test]
fn a_topics_pause_outlasts_a_restart_and_is_accepted_while_a_node_is_down() {
    let mut net = cluster(3);
    net.call_ok(0, "QBIND orders invoices");
    net.call_ok(0, "ADDJOB orders x 1000");
    net.stop(2);
    net.run(Millis(20_000));
    assert_eq!(net.call(0, "PAUSE orders out bcast"), "+out");
    net.restart(2);
    let place = net.reboot(0);
    let worker = net.send(place, "GETJOB FROM invoices");
    net.run(Millis(20_000));
    assert_eq!(net.answer(place, worker), None);
    net.call_ok(1, "PAUSE orders none bcast");
    assert!(net.await_answer(place, worker, Millis(5000)).is_some());
}

#[test]
fn a_pause_of_only_a_topic_is_refused_beside_an_rc1_node_even_if_that_is_down() {
    let mut net = cluster(3);
    net.turn_rc1(2, true);
    net.call_ok(0, "QBIND orders invoices");
    net.call_ok(0, "QBIND orders parcels");
    for _ in 0..2 {
        for line in ["PAUSE orders out", "PAUSE orders out FOR 1m", "QCONF SET orders pause out"] {
            let reply = net.call(0, line);
            assert!(
                reply.starts_with("-ERR This is a topic") && reply.ends_with(": invoices, parcels"),
                "{reply}"
            );
        }
        net.cut_off(2);
        net.run(Millis(20_000));
    }
    assert_eq!(net.call(0, "PAUSE orders all"), "+all");
}
