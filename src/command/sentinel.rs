//! The specifications of the commands with which Redis libraries find a node in their Sentinel mode. They all
//! run in the shell (the event loop in `net`).

use super::spec::{ArgDoc, ArgType, Arity, CommandSpec, Flags, Group, Runs, ShellCommand};

/// The commands of a library's Sentinel mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Discovery {
    /// SENTINEL.
    Sentinel,
    /// ROLE.
    Role,
    /// SUBSCRIBE or PSUBSCRIBE.
    Subscribe(SubscriptionKind),
    /// UNSUBSCRIBE or PUNSUBSCRIBE.
    Unsubscribe(SubscriptionKind),
}

/// How a subscription selects its channels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubscriptionKind {
    /// By their exact name.
    Channel,
    /// By a glob pattern.
    Pattern,
}

const fn runs(command: Discovery) -> Runs {
    Runs::InShell(ShellCommand::Discovery(command))
}

const BASE: CommandSpec = CommandSpec { group: Group::Cluster, since: "0.8.0", ..CommandSpec::BASE };

pub(super) const SENTINEL: CommandSpec = CommandSpec {
    name: "sentinel",
    arity: Arity::AtLeast(2),
    // A loading node answers that it knows no master. Some libraries try no other node after LOADING.
    flags: Flags::READONLY.union(Flags::LOADING).union(Flags::FAST),
    summary: "Tells a Redis library in Sentinel mode which node to use.",
    complexity: "O(N) in the number of nodes",
    args: &[
        ArgDoc::required(
            "subcommand",
            ArgType::Text,
            "GET-MASTER-ADDR-BY-NAME, MASTER, MASTERS, SENTINELS, REPLICAS or SLAVES",
        ),
        ArgDoc::optional("name", ArgType::Text, "`disque`; omitted for MASTERS"),
    ],
    runs: runs(Discovery::Sentinel),
    ..BASE
};

pub(super) const ROLE: CommandSpec = CommandSpec {
    name: "role",
    arity: Arity::Exactly(1),
    flags: Flags::READONLY.union(Flags::FAST),
    summary: "Returns `master` on every node, because every node accepts jobs.",
    runs: runs(Discovery::Role),
    ..BASE
};

const CHANNELS: ArgDoc = ArgDoc::required("channel", ArgType::Text, "any text").multiple();
const PATTERNS: ArgDoc = ArgDoc::required("pattern", ArgType::Text, "any text").multiple();

pub(super) const SUBSCRIBE: CommandSpec = CommandSpec {
    name: "subscribe",
    arity: Arity::AtLeast(2),
    flags: Flags::READONLY.union(Flags::LOADING).union(Flags::FAST).union(Flags::NO_MULTI),
    summary: "Subscribes to failover events.",
    complexity: "O(N) per argument, for N subscriptions of the connection",
    args: &[CHANNELS],
    runs: runs(Discovery::Subscribe(SubscriptionKind::Channel)),
    ..BASE
};

pub(super) const PSUBSCRIBE: CommandSpec = CommandSpec {
    name: "psubscribe",
    summary: "Subscribes to the failover events whose channels match a glob pattern.",
    args: &[PATTERNS],
    runs: runs(Discovery::Subscribe(SubscriptionKind::Pattern)),
    ..SUBSCRIBE
};

pub(super) const UNSUBSCRIBE: CommandSpec = CommandSpec {
    name: "unsubscribe",
    arity: Arity::AtLeast(1),
    summary: "Unsubscribes from these channels, or from all.",
    args: &[CHANNELS.into_optional()],
    runs: runs(Discovery::Unsubscribe(SubscriptionKind::Channel)),
    ..SUBSCRIBE
};

pub(super) const PUNSUBSCRIBE: CommandSpec = CommandSpec {
    name: "punsubscribe",
    summary: "Unsubscribes from these patterns, or from all.",
    args: &[PATTERNS.into_optional()],
    runs: runs(Discovery::Unsubscribe(SubscriptionKind::Pattern)),
    ..UNSUBSCRIBE
};

impl CommandSpec {
    /// Whether the command adds or removes subscriptions. It then has one reply for each of them.
    pub(crate) const fn changes_subscriptions(&self) -> bool {
        matches!(
            self.runs,
            Runs::InShell(ShellCommand::Discovery(Discovery::Subscribe(_) | Discovery::Unsubscribe(_)))
        )
    }
}
