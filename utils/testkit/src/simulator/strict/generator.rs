//! Draws a scenario from a seed: a random subset of the catalog's features, used together on a few queues.
//!
//! A *feature* is a command, option or policy field in `catalog.rs`, or a kind of *disruption* (a routine operation
//! or a fault). `generate` draws the features, and then the steps: disruptions, configuration, and the load of
//! producers and workers. Times are milliseconds, and shares and rates are per thousand. Adding or reordering a
//! random draw changes the scenario of every seed.

use std::collections::BTreeSet;

use disque::aof::SyncPolicy;
use disque::command::COMMANDS as COMMAND_TABLE;

use super::super::rng::Rng;
use super::catalog::{COMMANDS, CONFLICTS, LONG_WAIT, NEEDS, OPTIONS, PLANNED, POLICIES, Role, SINGLE_COPY};
use super::disruption::Kind;
use super::scenario::{Action, Clause, Command, FollowUp, Nodes, Scenario, Session, Step};

/// When the configuration is sent, in milliseconds. The nodes have met by then.
const CONFIGURE_AT: u64 = 2000;
/// When producers and workers begin.
const LOAD_AT: u64 = 3000;
const QUEUES: [&str; 3] = ["m.a", "m.b", "n"];
const MOST_HOSTS: usize = 7;

/// Restricts what is drawn.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// No faults, only routine operations.
    pub routine: bool,
    /// Whether every run is targeted (see `is_aimed`), not only those with odd seeds.
    pub aimed: bool,
    /// Every node has an AOF, and moves every body to a segment.
    pub spill: bool,
    /// Every run is a long partial partition with plain jobs (`broken_links.rs`). Only `most_nodes` applies then.
    pub broken_links: bool,
    /// If given, every run has exactly these features, operations and faults.
    pub only: Option<Vec<String>>,
    /// Features that every run has.
    pub with: Vec<String>,
    /// Features that no run has.
    pub without: Vec<String>,
    pub most_nodes: Option<usize>,
}

impl Selection {
    /// Whether the run is targeted: it has few features and faults, and sends most of its requests near the start or
    /// end of a fault. This makes races between a request and a fault more likely.
    pub fn is_aimed(&self, seed: u64) -> bool {
        self.aimed || seed % 2 == 1
    }
}

/// The names that a [`Selection`] takes.
pub fn features() -> BTreeSet<&'static str> {
    let mut features: BTreeSet<&str> = COMMANDS.iter().map(|row| row.0).collect();
    features.extend(OPTIONS.iter().map(|row| row.0));
    features.extend(POLICIES.iter().map(|row| first_word(row)));
    features.extend(Kind::ALL.iter().map(|kind| kind.name()));
    features.remove("");
    features
}

fn first_word(text: &str) -> &str {
    text.split(' ').next().unwrap_or_default()
}

/// False for a feature in `PLANNED` whose keyword the server does not know yet.
fn is_implemented(feature: &str) -> bool {
    let mut arguments = COMMAND_TABLE.iter().flat_map(|spec| spec.arguments());
    !PLANNED.contains(&feature) || arguments.any(|argument| argument.token == Some(feature))
}

/// Draws a scenario. The same seed and selection always give the same one.
pub fn generate(seed: u64, selection: &Selection) -> Scenario {
    let mut rng = Rng::new(seed).split(29);
    let always = Some(SyncPolicy::Always);
    let scenario = Scenario {
        seed,
        nodes: rng.pick(&[3, 3, 3, 4, 4, 5, 5, 6, 7]).min(selection.most_nodes.unwrap_or(7).max(3)),
        aof: rng
            .pick(&[None, always, always, Some(SyncPolicy::EverySecond), Some(SyncPolicy::No)])
            .or(always.filter(|_| selection.spill)),
        spills: selection.spill,
        zones: Rng::new(seed).split(31).pick(&[0, 0, 0, 0, 2, 3]),
        node_timeout_ms: rng.pick(&[1000, 2000, 2000, 5000, 15_000]),
        latency: rng.pick(&[200, 2000, 2000, 20_000]),
        skew: rng.pick(&[0, 0, 10_000]),
        steps: Vec::new(),
    };
    if selection.broken_links {
        return Scenario { steps: super::broken_links::steps(&mut rng, scenario.nodes), ..scenario };
    }
    let enabled = draw_features(&mut rng, selection, &scenario);
    let mut generator = Generator {
        duration: rng.between(8000, 30_000),
        option_rate: rng.pick(&[250, 500, 800]),
        queues: QUEUES[..rng.between(2, 3) as usize].to_vec(),
        has_defaults: scenario.node_timeout_ms == 15_000 && rng.permille(500),
        is_aimed: selection.is_aimed(seed),
        hosts: scenario.nodes,
        queue: "",
        other: "",
        rng,
        enabled,
        scenario,
    };
    generator.disruptions();
    generator.configuration();
    generator.load();
    generator.scenario.steps.sort_by_key(|step| step.at_ms);
    generator.scenario
}

/// Draws the features of a run, adds those that they need, and removes those that do not fit the cluster.
fn draw_features(rng: &mut Rng, selection: &Selection, scenario: &Scenario) -> BTreeSet<&'static str> {
    let aof = scenario.aof;
    let kind_of = |feature: &str| Kind::ALL.iter().copied().find(|kind| kind.name() == feature);
    let named = |list: &[String], feature: &str| list.iter().any(|name| name == feature);
    let share =
        rng.pick(if selection.is_aimed(scenario.seed) { &[20, 40, 80] } else { &[80, 150, 300, 600] });
    let routine_share = rng.pick(&[0, 300, 600]) + if selection.routine { 200 } else { 0 };
    let fault_share = rng.pick(&[0, 100, 200, 400]);
    // The empty name is the feature of the catalog's rows that are always enabled.
    let mut enabled = BTreeSet::from([""]);
    for feature in features() {
        // A stream per feature, so that a new row in the catalog leaves the other features of a seed as they are.
        let mut own = feature.bytes().fold(rng.split(1), |stream, byte| stream.split(u64::from(byte)));
        let drawn = own.permille(match kind_of(feature) {
            Some(kind) if kind.is_routine() => routine_share,
            Some(_) => fault_share,
            None => share,
        });
        if selection.only.as_ref().map_or(drawn, |only| named(only, feature))
            || named(&selection.with, feature)
        {
            enabled.insert(feature);
        }
    }
    for (feature, needed) in NEEDS {
        if enabled.contains(feature) {
            enabled.insert(needed);
        }
    }
    let is_possible = |feature: &&str| {
        let fits = kind_of(feature)
            .is_none_or(|kind| kind.applies_to(aof) && (kind.is_routine() || !selection.routine));
        fits && is_implemented(feature)
            && !named(&selection.without, feature)
            && (*feature != Kind::ReadErrors.name() || selection.spill)
            && (*feature != Kind::NodeLoss.name() || scenario.nodes > 3)
            && (*feature != "SYNC" || aof.is_some())
    };
    enabled.retain(is_possible);
    let faults = Kind::ALL.iter().filter(|kind| !kind.is_routine()).map(|kind| kind.name());
    let faults: Vec<&str> = faults.filter(is_possible).collect();
    // If faults are possible, enable at least one.
    if selection.only.is_none() && !faults.is_empty() && !faults.iter().any(|fault| enabled.contains(fault)) {
        enabled.insert(rng.pick(&faults));
    }
    if Kind::ALL.iter().any(|kind| kind.loses_data(aof) && enabled.contains(kind.name())) {
        enabled.retain(|feature| !SINGLE_COPY.contains(feature));
    }
    enabled
}

struct Generator {
    rng: Rng,
    scenario: Scenario,
    enabled: BTreeSet<&'static str>,
    /// The duration of the load, in milliseconds.
    duration: u64,
    /// In how many of 1,000 commands an enabled option appears.
    option_rate: u64,
    queues: Vec<&'static str>,
    /// The node timeout is the default, and no producer gives a RETRY.
    has_defaults: bool,
    is_aimed: bool,
    /// How many nodes there are, including those that have been drawn to join.
    hosts: usize,
    /// What `<queue>` and `<other>` stand for in the current step.
    queue: &'static str,
    other: &'static str,
}

impl Generator {
    /// Draws the time of a step. A quarter of all steps fall during or just before an operation or a fault. In a
    /// targeted run, half of them fall near its start or end.
    fn time(&mut self) -> u64 {
        let spans = self.scenario.steps.iter().filter_map(|step| match step.action {
            Action::Disrupt { lasts_ms, .. } => Some((step.at_ms, lasts_ms)),
            Action::Client(_) => None,
        });
        let spans: Vec<(u64, u64)> = spans.collect();
        let is_at_edge = self.is_aimed && self.rng.permille(500);
        if spans.is_empty() || !is_at_edge && self.rng.permille(750) {
            return LOAD_AT + self.rng.below(self.duration);
        }
        let (start, lasts) = self.rng.pick(&spans);
        let at = if is_at_edge {
            self.time_at_edge(start, lasts)
        } else {
            start - 500 + self.rng.below(lasts.min(3000) + 1000)
        };
        at.max(LOAD_AT)
    }

    /// Draws a time within a few round trips of the start or the end of a disruption, or of a timeout that fires during it.
    fn time_at_edge(&mut self, start: u64, lasts: u64) -> u64 {
        let timeout = self.rng.pick(&[500, 1000, 2000, 3000, self.scenario.node_timeout_ms]);
        let edge = start + self.rng.pick(&[0, 0, lasts, timeout.min(lasts)]);
        let distance = self.rng.spread(1, 30 + 4 * self.scenario.latency / 1000) - 1;
        if self.rng.permille(600) { edge - distance } else { edge + distance }
    }

    fn node(&mut self) -> usize {
        self.rng.below(self.hosts as u64) as usize
    }

    fn push(&mut self, at_ms: u64, node: usize, action: Action) {
        self.scenario.steps.push(Step { at_ms, node, action });
    }

    fn disruptions(&mut self) {
        let kinds: Vec<Kind> =
            Kind::ALL.iter().copied().filter(|kind| self.enabled.contains(kind.name())).collect();
        if kinds.is_empty() {
            return;
        }
        let faults: Vec<Kind> = kinds.iter().copied().filter(|kind| !kind.is_routine()).collect();
        let (mut at, mut node) = (self.time(), self.node());
        for number in 0..self.rng.between(1, if self.is_aimed { 3 } else { 6 }) {
            // A run that may have faults has at least one.
            let kind = self.rng.pick(if number == 0 && !faults.is_empty() { &faults } else { &kinds });
            // Faults that overlap at one node are the hard cases.
            (at, node) = if self.rng.permille(300) {
                let is_elsewhere = kind.is_crash() && self.rng.permille(500);
                (at + self.rng.spread(1, 2000), if is_elsewhere { self.node() } else { node })
            } else {
                (self.time(), self.node())
            };
            let lasts_ms = self.rng.spread(100, if kind.is_routine() { 4000 } else { 12_000 });
            let action = Action::Disrupt { kind, lasts_ms, others: self.other_nodes(kind, node) };
            match kind {
                Kind::Join if self.hosts < MOST_HOSTS => self.join(at, action),
                Kind::Join => {}
                // A rolling operation: the operator takes the nodes one after another.
                Kind::Restart | Kind::Drain if self.rng.permille(250) => {
                    (0..self.hosts).for_each(|node| self.push(at, node, action.clone()));
                }
                _ => self.push(at, node, action),
            }
        }
    }

    /// Draws the further nodes that a disruption of `node` names. A fault of the network always cuts or slows some link.
    fn other_nodes(&mut self, kind: Kind, node: usize) -> Nodes {
        let candidates: Nodes = ((1 << self.hosts) - 1) & !(1 << node);
        let some = self.rng.below(1 << self.hosts) as Nodes & candidates;
        let neighbour = 1 << ((node + 1) % self.hosts);
        match kind {
            Kind::OneWay | Kind::LinkReset | Kind::Latency => {
                if some == 0 {
                    neighbour
                } else {
                    some
                }
            }
            // With all nodes on one side nothing would be cut, so isolate `node` alone.
            Kind::Partition if some == candidates => 0,
            Kind::Partition | Kind::MemoryHigh if self.rng.permille(500) => some,
            _ => 0,
        }
    }

    /// A node joins, and producers use it at once.
    fn join(&mut self, at: u64, action: Action) {
        let node = self.hosts;
        self.hosts += 1;
        self.push(at, node, action);
        for _ in 0..2 {
            let session = self.producer();
            self.push(at + 1, node, Action::Client(session));
        }
    }

    /// Adds the steps that set policies, bindings and schedules. Most come before the load.
    fn configuration(&mut self) {
        let policies = POLICIES.iter().filter(|row| self.enabled.contains(first_word(row)));
        let mut templates: Vec<String> = policies.map(|row| format!("QCONF SET <target> {row}")).collect();
        templates.extend(self.templates(Role::Configure).into_iter().map(str::to_owned));
        let loses_data = Kind::ALL
            .iter()
            .any(|kind| kind.loses_data(self.scenario.aof) && self.enabled.contains(kind.name()));
        for template in templates {
            for round in 0..self.rng.pick(&[1, 1, 2, 3]) {
                self.choose_queues();
                // A job with one replica would not survive a loss of data, so remove that choice.
                let template = if loses_data {
                    template.replace("replicate {1|", "replicate {")
                } else {
                    template.clone()
                };
                let command = self.command(&template);
                let is_early = self.rng.permille(if round == 0 { 850 } else { 400 });
                let at = if is_early { CONFIGURE_AT + self.rng.below(200) } else { self.time() };
                let node = self.rng.below(self.scenario.nodes as u64) as usize;
                self.push(at, node, Action::Client(Session::once(command)));
            }
        }
    }

    fn load(&mut self) {
        let producers = self.rng.spread(8, 40);
        let consumers = self.rng.spread(3, 30);
        let operators = (self.templates(Role::Operate).len() as u64 * 2).min(12);
        let inspectors = self.templates(Role::Inspect).len() as u64;
        for (role, count) in [
            (Role::Produce, producers),
            (Role::Consume, consumers),
            (Role::Operate, operators),
            (Role::Inspect, inspectors),
        ] {
            let (mut at, mut node) = (self.time(), self.node());
            for _ in 0..count {
                // Some commands follow each other closely, so that they race.
                at = if self.rng.permille(300) { at + self.rng.spread(1, 500) - 1 } else { self.time() };
                let session = match role {
                    Role::Produce => self.producer(),
                    Role::Consume => self.worker(),
                    _ => self.operator(role),
                };
                // An operator who repeats a command does so at the same node.
                node = if role == Role::Operate && self.rng.permille(500) { node } else { self.node() };
                self.push(at, node, Action::Client(session));
            }
        }
    }

    fn producer(&mut self) -> Session {
        self.choose_queues();
        let mut session = Session::once(self.draw(Role::Produce).expect("ADDJOB is always enabled"));
        if self.rng.permille(120) {
            session.connections = self.rng.between(2, 8) as u32;
        }
        if session.command.words().any(|word| word == "PREPARED") {
            // The producer of a prepared job stays silent, rolls back, commits, commits twice, or commits too late.
            let answers: [&[&str]; 6] = [
                &[],
                &["CANCEL"],
                &["ENQUEUE"],
                &["ENQUEUE PREPARED"],
                &["ENQUEUE", "ENQUEUE PREPARED"],
                &["CANCEL", "ENQUEUE"],
            ];
            for answer in self.rng.pick(&answers) {
                let (name, option) = answer.split_once(' ').unwrap_or((answer, ""));
                let next = self.follow_up(Command::of(format!("{name} $job {option}").trim_end()), 4000, 200);
                session.follow_ups.push(next);
            }
        } else if self.rng.permille(300)
            && let Some(command) = self.draw(Role::AfterAdd)
        {
            let next = self.follow_up(command, 6000, 300);
            session.follow_ups.push(next);
        }
        session
    }

    fn worker(&mut self) -> Session {
        self.choose_queues();
        let template = self.template(Role::Consume).expect("GETJOB is always enabled");
        let subscribes = self.enabled.contains("QBIND") && self.rng.permille(400);
        let command = self.command(&if subscribes {
            template.replace("FROM <queue> ", "FROM sub <queue> ")
        } else {
            template.into()
        });
        let mut session = Session { rounds: self.rng.spread(1, 12) as u32, ..Session::once(command) };
        if session.command.words().any(|word| word == LONG_WAIT) {
            session.rounds = session.rounds.min(2);
        }
        let slowest = self.rng.pick(&[50, 800, 800, 6000]);
        for _ in 0..self.rng.below(3) {
            if let Some(command) = self.draw(Role::Working) {
                let next = self.follow_up(command, slowest, 120);
                session.follow_ups.push(next);
            }
        }
        // The remaining workers crash without finishing their job.
        if self.rng.permille(920) {
            let command = self.draw(Role::Finish).expect("ACKJOB is always enabled");
            let next = self.follow_up(command, slowest, 120);
            session.follow_ups.push(next);
        }
        let has = |keyword| session.commands().any(|command| command.words().any(|word| word == keyword));
        // A follow-up needs the token, so the shrinker must not remove WITHTOKEN.
        if has("TOKEN") {
            session.command.0.retain(|clause| clause.text != "WITHTOKEN");
            session.command.0.insert(1, Clause { text: "WITHTOKEN".to_owned(), optional: false });
        }
        session
    }

    fn operator(&mut self, role: Role) -> Session {
        self.choose_queues();
        let mut session = Session::once(self.draw(role).expect("the role has a command"));
        let words: Vec<&str> = session.command.words().collect();
        if words[0] == "PAUSE" && words[2] != "state" && !words.contains(&"FOR") {
            let resume = format!("PAUSE {} none {}", words[1], words.get(3).unwrap_or(&""));
            let after_ms = self.rng.spread(500, 10_000);
            session.follow_ups.push(FollowUp {
                after_ms,
                node: None,
                command: Command::of(resume.trim_end()),
            });
        }
        session
    }

    /// Draws a follow-up's delay and node. It goes to a random node in `elsewhere` of 1,000 cases.
    fn follow_up(&mut self, command: Command, latest_ms: u64, elsewhere: u64) -> FollowUp {
        let node = self.rng.permille(elsewhere).then(|| self.node());
        let after_ms =
            if self.rng.permille(500) { self.rng.spread(1, latest_ms) } else { self.rng.below(latest_ms) };
        FollowUp { after_ms, node, command }
    }

    /// Draws the two queues of the next step. At least half of all steps use the first queue.
    fn choose_queues(&mut self) {
        let count = self.queues.len() as u64;
        let first = if self.rng.permille(500) { 0 } else { self.rng.below(count) };
        let second = (first + self.rng.between(1, count - 1)) % count;
        (self.queue, self.other) = (self.queues[first as usize], self.queues[second as usize]);
    }

    fn templates(&self, role: Role) -> Vec<&'static str> {
        COMMANDS.iter().filter(|row| row.1 == role && self.enabled.contains(row.0)).map(|row| row.2).collect()
    }

    fn template(&mut self, role: Role) -> Option<&'static str> {
        let templates = self.templates(role);
        (!templates.is_empty()).then(|| self.rng.pick(&templates))
    }

    fn draw(&mut self, role: Role) -> Option<Command> {
        self.template(role).map(|template| self.command(template))
    }

    /// Builds a command from a template of the catalog.
    fn command(&mut self, template: &str) -> Command {
        let mut command = Command(Vec::new());
        for (index, part) in template.split(['[', ']']).enumerate() {
            // The parts with odd indexes were inside brackets.
            if index % 2 == 1 {
                self.add_options(part, template, &mut command);
            } else if !part.trim().is_empty() {
                command.0.push(Clause { text: self.expand(part), optional: false });
            }
        }
        command
    }

    /// Appends a random subset of the enabled options called `name`, in random order and without conflicts. `whole` is the
    /// command's template.
    fn add_options(&mut self, name: &str, whole: &str, command: &mut Command) {
        let mut rows: Vec<_> =
            OPTIONS.iter().filter(|row| row.1 == name && self.enabled.contains(row.0)).collect();
        while !rows.is_empty() {
            let (feature, _, template) = *rows.swap_remove(self.rng.below(rows.len() as u64) as usize);
            let rate = match feature {
                "" if self.has_defaults && template.starts_with("RETRY") => 0,
                "" => 850,
                "FAR" => 80,
                "RETRY-0" | "PREPARED" | "DEDUP" | "WINDOW" | "REPLACE" => self.option_rate * 2 / 3,
                _ => self.option_rate,
            };
            let text = self.expand(template);
            let is_keyword = |word: &&str| word.bytes().all(|byte| byte.is_ascii_uppercase());
            let conflicts = text.split(' ').filter(is_keyword).any(|new| {
                command.words().any(|old| {
                    old == new || CONFLICTS.contains(&(old, new)) || CONFLICTS.contains(&(new, old))
                }) || whole
                    .rsplit(']')
                    .take(1)
                    .flat_map(str::split_whitespace)
                    .any(|later| CONFLICTS.contains(&(later, new)))
            });
            // A batch with a key is refused, which needs no frequent test.
            let is_refused = text.starts_with("DEDUP") && command.words().next() == Some("ADDJOBS");
            if self.rng.permille(if is_refused { 30 } else { rate }) && !conflicts {
                command.0.push(Clause { text, optional: true });
            }
        }
    }

    /// Resolves the `{a|b}` choices and the queue placeholders of a template.
    fn expand(&mut self, template: &str) -> String {
        let mut text = String::new();
        for (index, part) in template.split(['{', '}']).enumerate() {
            text += if index % 2 == 1 { self.rng.pick(&part.split('|').collect::<Vec<_>>()) } else { part };
        }
        let name = if self.queue.starts_with("m.") && self.rng.permille(300) { "m.*" } else { self.queue };
        let target = if self.enabled.contains("QBIND") && self.rng.permille(350) { "sub" } else { name };
        for (placeholder, value) in
            [("<queue>", self.queue), ("<other>", self.other), ("<name>", name), ("<target>", target)]
        {
            text = text.replace(placeholder, value);
        }
        text.split_whitespace().collect::<Vec<_>>().join(" ")
    }
}
