//! A scenario: a cluster and a timed script of commands, routine operations and faults. It has a text form:
//!
//! ```text
//! cluster seed=7 nodes=3 aof=always node-timeout=2000 latency=2000 skew=0
//! 3000 n0 QBIND m.a m.b WHERE r_=_eu
//! 3500 n1 &4 ADDJOB m.a $body 1000 RETRY 2s ; +700 n2 CANCEL $job
//! 4000 n2 x3 GETJOB TIMEOUT 1000 FROM m.b ; +200 WORKING $job ; +100 ACKJOB $job
//! 4100 n2 !crash 2000
//! ```
//!
//! Times are milliseconds; latency and skew are microseconds. `&4` sends a command on four connections at once, and `x3`
//! three times in a row. The commands after `;` follow for each job in the reply, at the same node unless they name one.
//! `_` is a blank within an argument. `$body` is a new body, `$added` the ID of a recently added job,
//! `$job` and `$token` come from the reply, and `$now+500` is a
//! time in milliseconds since 1970. `!` starts an operation or a fault, with its duration and further nodes.

use std::fmt;

use disque::aof::SyncPolicy;

use super::disruption::Kind;

/// A set of nodes, one bit each.
pub type Nodes = u16;

const AOF_WORDS: [(Option<SyncPolicy>, &str); 4] = [
    (None, "off"),
    (Some(SyncPolicy::Always), "always"),
    (Some(SyncPolicy::EverySecond), "everysec"),
    (Some(SyncPolicy::No), "no"),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scenario {
    /// Determines node IDs, job IDs, latencies and which writes a power loss tears.
    pub seed: u64,
    /// The nodes at the start. Those that join have the next numbers.
    pub nodes: usize,
    pub aof: Option<SyncPolicy>,
    /// Every body moves to a segment. It needs an AOF.
    pub spills: bool,
    /// Over how many zones the nodes are spread, in turn. With 0, they have none.
    pub zones: usize,
    pub node_timeout_ms: u64,
    /// The longest one-way latency.
    pub latency: u64,
    /// How far each wall clock may be off.
    pub skew: u64,
    pub steps: Vec<Step>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub at_ms: u64,
    pub node: usize,
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Client(Session),
    Disrupt { kind: Kind, lasts_ms: u64, others: Nodes },
}

/// What one client does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    pub command: Command,
    /// The commands that follow for each job in the reply to `command`.
    pub follow_ups: Vec<FollowUp>,
    /// On how many connections the session runs at once.
    pub connections: u32,
    /// How many times in a row each connection sends `command`.
    pub rounds: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowUp {
    pub after_ms: u64,
    /// `None` is the node that took the session's first command.
    pub node: Option<usize>,
    pub command: Command,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command(pub Vec<Clause>);

/// Some arguments of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Clause {
    pub text: String,
    /// The command is valid without them, so the shrinker may remove them.
    pub optional: bool,
}

impl Command {
    pub fn of(text: &str) -> Command {
        Command(vec![Clause { text: text.to_owned(), optional: false }])
    }

    pub fn words(&self) -> impl Iterator<Item = &str> {
        self.0.iter().flat_map(|clause| clause.text.split_whitespace())
    }
}

impl Session {
    pub fn once(command: Command) -> Session {
        Session { command, follow_ups: Vec::new(), connections: 1, rounds: 1 }
    }

    pub fn commands(&self) -> impl Iterator<Item = &Command> {
        std::iter::once(&self.command).chain(self.follow_ups.iter().map(|next| &next.command))
    }

    fn parse(line: &str) -> Option<Session> {
        let mut parts = line.split(';').map(str::trim);
        let mut first = parts.next()?;
        let connections = take_number(&mut first, "&").unwrap_or(1) as u32;
        let rounds = take_number(&mut first, "x").unwrap_or(1) as u32;
        let follow_up = |mut text| {
            let after_ms = take_number(&mut text, "+")?;
            let node = take_number(&mut text, "n").map(|node| node as usize);
            Some(FollowUp { after_ms, node, command: Command::of(text) })
        };
        let follow_ups = parts.map(follow_up).collect::<Option<_>>()?;
        (!first.is_empty()).then(|| Session { command: Command::of(first), follow_ups, connections, rounds })
    }
}

impl Scenario {
    /// The nodes at the start, and those that join.
    pub fn hosts(&self) -> usize {
        let joins = |step: &&Step| matches!(step.action, Action::Disrupt { kind: Kind::Join, .. });
        self.steps.iter().filter(joins).map(|step| step.node + 1).fold(self.nodes, usize::max)
    }

    pub fn parse(text: &str) -> Result<Scenario, String> {
        let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let header = lines.next().and_then(|line| line.strip_prefix("cluster"));
        let header = header.ok_or("the first line must start with `cluster`")?;
        let mut scenario = Scenario {
            seed: 0,
            nodes: 3,
            aof: None,
            spills: false,
            zones: 0,
            node_timeout_ms: 2000,
            latency: 2000,
            skew: 0,
            steps: Vec::new(),
        };
        for setting in header.split_whitespace() {
            scenario.set(setting).ok_or(format!("invalid setting: {setting}"))?;
        }
        for line in lines {
            scenario.steps.push(parse_step(line).ok_or(format!("invalid step: {line}"))?);
        }
        Ok(scenario)
    }

    fn set(&mut self, setting: &str) -> Option<()> {
        match setting.split_once('=')? {
            ("seed", value) => self.seed = value.parse().ok()?,
            ("nodes", value) => self.nodes = value.parse().ok().filter(|nodes| (1..=12).contains(nodes))?,
            ("aof", value) => self.aof = AOF_WORDS.iter().find(|(_, word)| *word == value)?.0,
            ("node-timeout", value) => self.node_timeout_ms = value.parse().ok()?,
            ("latency", value) => self.latency = value.parse().ok().filter(|latency| *latency >= 100)?,
            ("spill", value) => self.spills = value.parse().ok()?,
            ("zones", value) => self.zones = value.parse().ok()?,
            ("skew", value) => self.skew = value.parse().ok()?,
            _ => return None,
        }
        Some(())
    }
}

fn parse_step(mut line: &str) -> Option<Step> {
    let at_ms = take_number(&mut line, "")?;
    let node = take_number(&mut line, "n").filter(|node| *node < 12)? as usize;
    let Some(rest) = line.strip_prefix('!') else {
        return Some(Step { at_ms, node, action: Action::Client(Session::parse(line)?) });
    };
    let (name, mut rest) = rest.split_once(' ').unwrap_or((rest, ""));
    let kind = *Kind::ALL.iter().find(|kind| kind.name() == name)?;
    let lasts_ms = take_number(&mut rest, "").unwrap_or(0);
    let others =
        std::iter::from_fn(|| take_number(&mut rest, "n")).fold(0, |set, node| set | 1 << node.min(15));
    rest.is_empty().then_some(Step { at_ms, node, action: Action::Disrupt { kind, lasts_ms, others } })
}

/// Removes the first word of `text` if it is `prefix` and a number.
fn take_number(text: &mut &str, prefix: &str) -> Option<u64> {
    let (word, rest) = text.split_once(' ').unwrap_or((text, ""));
    let number = word.strip_prefix(prefix)?.parse().ok()?;
    *text = rest.trim_start();
    Some(number)
}

pub fn nodes_in(set: Nodes) -> impl Iterator<Item = usize> {
    (0..Nodes::BITS as usize).filter(move |node| set & (1 << node) != 0)
}

pub fn show_nodes(set: Nodes) -> String {
    nodes_in(set).map(|node| format!("n{node}")).collect::<Vec<_>>().join(" ")
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.words().collect::<Vec<_>>().join(" "))
    }
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (sign, count) in [('&', self.connections), ('x', self.rounds)] {
            if count > 1 {
                write!(f, "{sign}{count} ")?;
            }
        }
        write!(f, "{}", self.command)?;
        for FollowUp { after_ms, node, command } in &self.follow_ups {
            let node = node.map(|node| format!("n{node} ")).unwrap_or_default();
            write!(f, " ; +{after_ms} {node}{command}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Scenario { seed, nodes, node_timeout_ms, latency, skew, .. } = self;
        let aof = AOF_WORDS.iter().find(|(policy, _)| *policy == self.aof).map_or("", |(_, word)| word);
        let spill = if self.spills { " spill=true" } else { "" };
        let zones = if self.zones > 0 { format!(" zones={}", self.zones) } else { String::new() };
        writeln!(
            f,
            "cluster seed={seed} nodes={nodes} aof={aof} node-timeout={node_timeout_ms} latency={latency} skew={skew}{spill}{zones}"
        )?;
        for Step { at_ms, node, action } in &self.steps {
            let action = match action {
                Action::Client(session) => session.to_string(),
                Action::Disrupt { kind, lasts_ms, others } => {
                    format!("!{} {lasts_ms} {}", kind.name(), show_nodes(*others))
                }
            };
            writeln!(f, "{at_ms} n{node} {}", action.trim_end())?;
        }
        Ok(())
    }
}
