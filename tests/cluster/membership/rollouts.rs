//! An impatient operator replaces every node of a busy cluster, each as soon as readiness or `--cluster wait` allows.
//!
//! A seed chooses the cluster, the way of replacing, and the trouble in each step. The operator does not know of the
//! trouble, which lasts for longer than any timeout. No confirmed job may be lost, no removed node may get back in, and
//! the rollout must complete. `ROLLOUT_SEEDS=7..8` runs the given seeds.

use std::collections::BTreeSet;
use std::net::IpAddr;

use disque::bus::{NodeFlags, NodesConf};
use disque::engine::{ClientId, Control, EngineSettings, Persistence};
use disque::types::{Millis, NodeId};

use crate::budget::tries;
use crate::clients::job_in;
use crate::net::{Net, NodeNumber, id, ip};
use crate::rng::Rng;
use crate::support::{cluster, each};

const POLL_INTERVAL: Millis = Millis(50);
/// Four node timeouts.
const TROUBLE_TIME: Millis = Millis(12_000);
/// The longest time for a step once there is no trouble. It covers the backoff of repair.
const STEP_LIMIT: Millis = Millis(45_000);
const JOB_OPTIONS: [&str; 6] =
    ["", " REPLICATE 2", " REPLICATE 2", " REPLICATE 2 DELAY 3600", " PREPARED 1h", " GROUP g"];

/// What the operator waits for.
#[derive(Clone, Copy, Debug)]
enum Gate {
    /// The readiness of the new node alone.
    Readiness,
    /// The figures that `disque --cluster wait` reads from all nodes that answer.
    Wait,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Replacement {
    NewAddress,
    SameAddress,
    RestartWithoutAof,
    RestartWithAof,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Trouble {
    None,
    TooSmall,
    /// The new node restarts while it refills, and is then too small.
    Restarts,
    Stalls,
    /// The node that is to be replaced next stalls.
    HolderStalls,
    /// The new node cannot reach the node that is to be replaced next.
    HolderUnreachable,
    RemovedNodeReturns,
}

const TROUBLES: [Trouble; 7] = [
    Trouble::None,
    Trouble::TooSmall,
    Trouble::Restarts,
    Trouble::Stalls,
    Trouble::HolderStalls,
    Trouble::HolderUnreachable,
    Trouble::RemovedNodeReturns,
];

struct Rollout {
    net: Net,
    rng: Rng,
    settings: EngineSettings,
    /// The nodes that the operator runs.
    nodes: Vec<NodeNumber>,
    /// The removed nodes that are down, and those that have booted again.
    removed: Vec<NodeNumber>,
    returned: Vec<NodeNumber>,
    /// Each node that was stalled while one of its members was removed, with that member.
    missed_removals: Vec<(NodeId, NodeId)>,
    producers: Vec<(NodeNumber, ClientId)>,
    confirmed: BTreeSet<String>,
}

impl Rollout {
    fn new(seed: u64) -> Rollout {
        let mut rng = Rng::new(seed);
        let nodes = Vec::from_iter(0..rng.pick(&[2, 3, 3, 3, 4, 5]));
        let net = cluster(nodes.len());
        let settings = net.nodes[0].settings.clone();
        let (removed, returned, missed_removals, producers, confirmed) = Default::default();
        let mut rollout =
            Rollout { net, rng, settings, nodes, removed, returned, missed_removals, producers, confirmed };
        rollout.nodes.clone().into_iter().for_each(|place| rollout.configure(place));
        (0..30).for_each(|_| rollout.use_cluster());
        rollout.pass(Millis(500));
        rollout
    }

    /// Gives a node an AOF, and all addresses that were ever in use as its seeds.
    fn configure(&mut self, place: NodeNumber) {
        let addresses: BTreeSet<IpAddr> = self.net.nodes.iter().map(|node| node.ip).collect();
        self.net.nodes[place].is_audited = false;
        self.net.control(place, Control::Persist(Persistence::On));
        self.net.control(place, Control::Seeds(addresses.into_iter().map(|ip| (ip, 7711).into()).collect()));
    }

    /// Adds a job that must survive and one that need not, and sometimes leases a job for an hour.
    fn use_cluster(&mut self) {
        let (place, options) = (self.rng.pick(&self.nodes), self.rng.pick(&JOB_OPTIONS));
        self.producers.push((place, self.net.send(place, &format!("ADDJOB q x 1000 RETRY 3600{options}"))));
        self.net.send(place, "ADDJOB q x 0 RETRY 5 TTL 10 ASYNC");
        if self.rng.permille(500) {
            self.net.send(self.rng.pick(&self.nodes), "GETJOB TIMEOUT 500 FROM q");
        }
    }

    fn pass(&mut self, time: Millis) {
        if self.rng.permille(100) {
            self.use_cluster();
        }
        self.net.run(time);
        self.producers.retain(|(place, client)| {
            let answer = self.net.answer(*place, *client);
            self.confirmed.extend(answer.as_ref().and_then(|answer| job_in(answer.strip_prefix('+')?)));
            answer.is_none()
        });
    }

    fn replace(&mut self, slot: usize, how: Replacement, gate: Gate) {
        let (old, number) = (self.nodes[slot], 100 + self.net.nodes.len());
        let ways: &[fn(&mut Net, NodeNumber)] = &[Net::stop, Net::kill, Net::freeze];
        self.rng.pick(&ways[..if how == Replacement::NewAddress { 3 } else { 2 }])(&mut self.net, old);
        let pause = Millis(self.rng.spread(5, 5000));
        self.pass(pause);
        let (settings, empty) = (self.settings.clone(), NodesConf::alone(id(number), 7711));
        self.nodes[slot] = match how {
            Replacement::NewAddress => self.net.start(ip(number), settings, empty),
            Replacement::SameAddress => self.net.start(self.net.nodes[old].ip, settings, empty),
            Replacement::RestartWithoutAof => self.net.restart(old),
            Replacement::RestartWithAof => self.restart_with_aof(old),
        };
        self.configure(self.nodes[slot]);
        // Two nodes and a dead member are a cluster of three, whose new jobs lack a replica. `wait` says so.
        let must_remove = self.nodes.len() == 2 && matches!(gate, Gate::Wait);
        if how == Replacement::NewAddress && (self.rng.permille(600) || must_remove) {
            self.remove(old);
        }
    }

    fn remove(&mut self, old: NodeNumber) {
        let id = self.net.nodes[old].engine.me();
        let forget = format!("CLUSTER FORGET {id}");
        let stalled = self.nodes.iter().map(|place| &self.net.nodes[*place]).filter(|node| !node.up);
        let unaware = stalled.filter(|node| node.disk.nodes.iter().any(|line| line.id == id));
        self.missed_removals.extend(unaware.map(|node| (node.engine.me(), id)));
        self.nodes.iter().for_each(|place| _ = self.net.send(*place, &forget));
        self.removed.push(old);
    }

    /// Removes a replaced node that the gate says it waits for. Returns false if there is none.
    fn remove_as_advised(&mut self, slot: usize, gate: Gate) -> bool {
        let me = |place: &NodeNumber| self.net.nodes[*place].engine.me();
        let reason =
            self.net.nodes[self.nodes[slot]].engine.monitoring().bootstrap_obstacle().unwrap_or_default();
        // `wait` also stops for a member that any one node lists as unverified.
        let files = String::from_iter(self.nodes.iter().map(|place| self.net.nodes[*place].disk.to_string()));
        let is_awaited = |id: NodeId| {
            reason.ends_with(&format!("--cluster remove {id}"))
                || matches!(gate, Gate::Wait) && files.contains(&format!("unverified {id}"))
        };
        let old = (0..self.net.nodes.len())
            .filter(|old| is_awaited(me(old)))
            .find(|old| self.nodes.iter().chain(&self.removed).all(|place| me(place) != me(old)));
        old.map(|old| self.remove(old)).is_some()
    }

    fn restart_with_aof(&mut self, old: NodeNumber) -> NodeNumber {
        let file = self.net.nodes[old].file.clone();
        let new = self.net.restart_from_file(old);
        self.net.nodes[new].file = file;
        new
    }

    fn begin_trouble(&mut self, slot: usize, trouble: Trouble) {
        let (new, next) = (self.nodes[slot], self.nodes[(slot + 1) % self.nodes.len()]);
        match trouble {
            Trouble::None => {}
            Trouble::TooSmall => self.net.set_short_of_memory(new, true),
            Trouble::Restarts => {
                self.net.kill(new);
                self.nodes[slot] = self.restart_with_aof(new);
                self.configure(self.nodes[slot]);
                self.net.set_short_of_memory(self.nodes[slot], true);
            }
            Trouble::Stalls => self.net.stall(new),
            Trouble::HolderStalls => self.net.stall(next),
            Trouble::HolderUnreachable => {
                [(new, next), (next, new)].into_iter().for_each(|(from, to)| self.net.cut_link(from, to))
            }
            Trouble::RemovedNodeReturns => {
                for old in std::mem::take(&mut self.removed) {
                    self.net.kill(old);
                    let again = self.restart_with_aof(old);
                    self.configure(again);
                    self.returned.push(again);
                }
            }
        }
    }

    fn end_trouble(&mut self) {
        self.net.heal();
        for place in &self.nodes {
            self.net.thaw(*place);
            self.net.set_short_of_memory(*place, false);
        }
    }

    fn is_ready(&self, place: NodeNumber) -> bool {
        let (node, engine) = (&self.net.nodes[place], &self.net.nodes[place].engine);
        node.up && !engine.is_alone() && !engine.is_starting() && !engine.monitoring().is_bootstrapping()
    }

    fn may_go_on(&mut self, slot: usize, gate: Gate) -> bool {
        let Gate::Wait = gate else { return self.is_ready(self.nodes[slot]) };
        let running = Vec::from_iter(self.nodes.iter().copied().filter(|place| self.net.nodes[*place].up));
        let ids = Vec::from_iter(running.iter().map(|place| self.net.nodes[*place].engine.me()));
        let is_content = |place: &NodeNumber| {
            let monitoring = self.net.nodes[*place].engine.monitoring();
            self.is_ready(*place)
                && monitoring.replica_shortage() == Default::default()
                && monitoring.unverified_nodes() == 0
        };
        running.len() >= self.nodes.len().min(3)
            && running.iter().all(is_content)
            && running.iter().flat_map(|place| self.net.lines(*place)).all(|line| {
                let is_out = [NodeFlags::PFAIL, NodeFlags::FAIL, NodeFlags::HANDSHAKE]
                    .map(|flag| line.flags.has(flag));
                ids.contains(&line.id) != is_out.contains(&true)
            })
    }

    /// Returns whether the operator may go on within `limit`.
    fn wait(&mut self, slot: usize, gate: Gate, limit: Millis) -> bool {
        (0..limit.0 / POLL_INTERVAL.0).any(|_| {
            self.pass(POLL_INTERVAL);
            self.may_go_on(slot, gate)
        })
    }

    /// Returns the answer of each of the operator's nodes to a command that takes no time, even if the node is stalled.
    fn ask_all(&mut self, command: &str) -> Vec<String> {
        let ask = |place: &NodeNumber| {
            let was_up = std::mem::replace(&mut self.net.nodes[*place].up, true);
            let answer = self.net.call_in_transaction(*place, command);
            self.net.nodes[*place].up = was_up;
            answer
        };
        self.nodes.iter().map(ask).collect()
    }

    /// Checks that no confirmed job would be lost, whichever node the operator took next.
    fn check_replicas(&mut self, seed: u64) {
        assert!(self.confirmed.len() >= 30, "seed {seed}: the first jobs are confirmed");
        let scans = self.ask_all("JSCAN 0 BUSYLOOP COUNT 100000");
        let held = Vec::from_iter(
            scans
                .iter()
                .map(|scan| BTreeSet::from_iter(scan.split(' ').map(|word| word.trim_start_matches('+')))),
        );
        let is_at_risk = |job: &&String| held.iter().filter(|jobs| jobs.contains(job.as_str())).count() < 2;
        if let Some(job) = self.confirmed.iter().find(is_at_risk).cloned() {
            panic!("seed {seed}: {job} is at risk: {:#?}", self.ask_all(&format!("SHOW {job}")));
        }
    }

    fn check_removals(&mut self) {
        self.end_trouble();
        // "A member that missed it keeps the removed node for as long as that node answers" (rare-cases.md).
        for (node, removed) in std::mem::take(&mut self.missed_removals) {
            if let Some(place) = self.nodes.iter().find(|place| self.net.nodes[**place].engine.me() == node) {
                self.net.send(*place, &format!("CLUSTER FORGET {removed}"));
            }
        }
        if !self.returned.is_empty() {
            self.net.run(Millis(5000));
        }
        for old in &self.returned {
            let id = self.net.nodes[*old].engine.me();
            assert!(self.nodes.iter().all(|place| !self.net.members(*place).contains(&id)), "{id} is back");
            assert_eq!(self.net.call(*old, "QLEN q"), ":0", "{id} delivers jobs");
        }
    }
}

fn roll_out(seed: u64, troubles: &[Trouble]) {
    use Replacement::{NewAddress, RestartWithAof, RestartWithoutAof, SameAddress};
    let mut rollout = Rollout::new(seed);
    let gate = rollout.rng.pick(&[Gate::Readiness, Gate::Readiness, Gate::Wait]);
    let how = rollout.rng.pick(&[
        NewAddress,
        NewAddress,
        NewAddress,
        SameAddress,
        RestartWithoutAof,
        RestartWithAof,
    ]);
    // A wrong setting affects every replacement, so one kind of trouble prevails.
    let usual = rollout.rng.pick(troubles);
    let mut has_stalled = false;
    for slot in 0..rollout.nodes.len() {
        let trouble = if rollout.rng.permille(600) { usual } else { rollout.rng.pick(troubles) };
        println!("seed {seed}: node {slot} of {}, {how:?}, {gate:?}, {trouble:?}", rollout.nodes.len());
        rollout.replace(slot, how, gate);
        let delay = Millis(rollout.rng.spread(1, 300) - 1);
        rollout.pass(delay);
        rollout.begin_trouble(slot, trouble);
        if !rollout.wait(slot, gate, TROUBLE_TIME) {
            rollout.end_trouble();
            let mut goes_on = rollout.wait(slot, gate, STEP_LIMIT);
            // For a node that was stalled throughout, two replaced members were lost together. It rightly stops the
            // rollout until they are removed.
            while !goes_on && has_stalled && rollout.remove_as_advised(slot, gate) {
                goes_on = rollout.wait(slot, gate, STEP_LIMIT);
            }
            let obstacle = rollout.net.nodes[rollout.nodes[slot]].engine.monitoring().bootstrap_obstacle();
            assert!(
                goes_on,
                "seed {seed} is stuck: {obstacle:?}\n{}",
                rollout.ask_all("CLUSTER NODES").join("\n")
            );
        }
        has_stalled |= rollout.nodes.iter().any(|place| !rollout.net.nodes[*place].up);
        rollout.check_replicas(seed);
    }
    rollout.check_removals();
}

fn seeds(all: u32) -> std::ops::Range<u64> {
    crate::budget::seeds("ROLLOUT_SEEDS", tries(all).into())
}

#[test]
fn a_rollout_without_trouble_completes_and_loses_no_job() {
    each(seeds(80), |seed| roll_out(seed, &[Trouble::None]));
}

#[test]
fn a_rollout_with_trouble_waits_and_loses_no_job() {
    each(seeds(300), |seed| roll_out(seed, &TROUBLES));
}

#[test]
fn two_nodes_that_die_together_soon_after_they_have_met_may_hold_the_last_replicas() {
    each(crate::support::pairs(&[1, 2, 3], &[0, 300, 700]), |(other, delay)| {
        let mut net = Net::of(5);
        (1..4).for_each(|place| net.meet(place, 0));
        net.run(Millis(5000 + delay));
        (0..4).for_each(|place| net.meet(4, place));
        net.run(Millis(250));
        assert!(net.agrees());
        [other, 4].into_iter().for_each(|place| net.kill(place));
        net.run(Millis(20_000));
        for node in net.nodes.iter().filter(|node| node.up) {
            assert_eq!(node.engine.monitoring().unverified_nodes(), 2);
        }
    });
}

/// Returns a cluster without seeds that has ten jobs, and the empty node that runs at the address of its third member.
fn with_an_emptied_member() -> (Net, NodeNumber) {
    let mut net = Net::cluster(3);
    (0..10).for_each(|_| _ = net.add_job(0, "ADDJOB q x 0"));
    net.kill(2);
    let empty = net.start(ip(3), net.nodes[2].settings.clone(), NodesConf::alone(id(9), 7711));
    net.run(Millis(20_000));
    assert!(!is_ready(&net, empty));
    (net, empty)
}

fn is_ready(net: &Net, place: NodeNumber) -> bool {
    net.nodes[place].engine.monitoring().bootstrap_obstacle().is_none()
}

#[test]
fn an_emptied_member_is_ready_only_when_it_has_joined_and_has_its_replicas() {
    let (mut net, empty) = with_an_emptied_member();
    net.stop(empty);
    let empty = net.restart(empty);
    net.add_job(empty, "ADDJOB own x 0 REPLICATE 1");
    net.meet(0, empty);
    net.run_until(STEP_LIMIT, |net| is_ready(net, empty)).expect("it becomes ready");
    assert_eq!(net.nodes[empty].engine.job_count(), 11);
}

#[test]
fn a_node_at_the_address_of_a_member_may_stay_alone_once_none_is_expected_there() {
    let remedies: [fn(&mut Net, NodeNumber); 3] = [
        |net, _| (0..2).for_each(|member| net.forget(member, id(3))),
        |net, empty| net.control(empty, Control::SkipBootstrap),
        |net, _| _ = net.start(ip(20), net.nodes[2].settings.clone(), net.nodes[2].disk.clone()),
    ];
    for (number, remedy) in remedies.iter().enumerate() {
        let (mut net, empty) = with_an_emptied_member();
        remedy(&mut net, empty);
        net.run(Millis(3000));
        assert!(is_ready(&net, empty) && net.nodes[empty].engine.is_alone(), "{number}");
        net.stop(empty);
        let empty = net.restart(empty);
        net.run(Millis(3000));
        assert!(is_ready(&net, empty), "{number}");
    }
}

#[test]
fn an_emptied_member_stays_unready_if_the_others_restart_and_it_is_emptied_again() {
    let (mut net, empty) = with_an_emptied_member();
    let [member, _] = [0, 1].map(|place| {
        net.stop(place);
        net.restart(place)
    });
    net.kill(empty);
    net.run(Millis(10_000));
    let empty = net.start(ip(3), net.nodes[2].settings.clone(), NodesConf::alone(id(10), 7711));
    net.run(Millis(1200));
    assert!(!is_ready(&net, empty));
    assert_eq!(net.lines(member).len(), 3, "no handshake is listed");
    net.forget(member, id(3));
    net.run(Millis(3000));
    assert!(is_ready(&net, empty));
}
