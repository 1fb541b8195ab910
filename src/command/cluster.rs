//! The specifications and parsers of CLUSTER and HELLO. HELLO without arguments lists the cluster's nodes,
//! and with a protocol version it is the handshake of Redis clients.

use std::net::IpAddr;

use super::arguments;
use super::error::CommandError;
use super::spec::{ArgDoc, ArgType, Arity, CommandSpec, Flags, Group, Runs, ShellCommand};
use crate::engine::{ClusterRequest, Request};
use crate::types::{Args, NodeId, limits};

pub(super) const CLUSTER: CommandSpec = CommandSpec {
    name: "cluster",
    arity: Arity::AtLeast(2),
    flags: Flags::READONLY.union(Flags::ADMIN),
    group: Group::Cluster,
    summary: "Inspects and changes cluster membership.",
    complexity: "O(N) in the number of nodes, or of jobs for RESET",
    args: &[
        ArgDoc::required("subcommand", ArgType::Text, "the subcommand"),
        ArgDoc::optional("argument", ArgType::Text, "its arguments").multiple(),
    ],
    runs: Runs::InEngine(parse_cluster),
    ..CommandSpec::BASE
};

/// HELLO's index in the command table. The handshake form shares it.
pub(super) const HELLO_INDEX: u8 = 13;

pub(super) const HELLO: CommandSpec = CommandSpec { with_arguments: Some(&HELLO_HANDSHAKE), ..HELLO_NODES };

/// HELLO without arguments.
const HELLO_NODES: CommandSpec = CommandSpec {
    name: "hello",
    arity: Arity::AtLeast(1),
    flags: Flags::READONLY.union(Flags::FAST),
    group: Group::Cluster,
    summary: "Lists the cluster's nodes or, with a protocol version, performs the Redis handshake.",
    complexity: "O(N) in the number of nodes",
    args: &[
        ArgDoc::optional("protocol-version", ArgType::Integer, "2 or 3"),
        ArgDoc { token: Some("AUTH"), ..ArgDoc::required("username password", ArgType::Text, "credentials") }
            .into_optional(),
        ArgDoc {
            token: Some("SETNAME"),
            ..ArgDoc::required("name", ArgType::Text, "a name for the connection")
        }
        .into_optional(),
    ],
    runs: Runs::InEngine(|_| Ok(Request::Hello)),
    ..CommandSpec::BASE
};

/// HELLO with arguments. It concerns the connection, so it runs in the shell (the event loop in `net`).
static HELLO_HANDSHAKE: CommandSpec = CommandSpec {
    flags: Flags::READONLY
        .union(Flags::LOADING)
        .union(Flags::FAST)
        .union(Flags::NO_AUTH)
        .union(Flags::NO_MULTI)
        .union(Flags::SECRET),
    runs: Runs::InShell(ShellCommand::HelloHandshake),
    index: HELLO_INDEX,
    ..HELLO_NODES
};

/// A form of CLUSTER that its parser refuses, because the event loop has to handle it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ClusterInShell {
    /// HELP, which is answered with [`CLUSTER_HELP`].
    Help,
    /// READY. The released `ClusterRequest` cannot gain a variant for it.
    Ready,
    /// MEET with this host name. It runs again with the name's address as the argument [`MEET_HOST`].
    MeetByName(String),
}

/// The position of the host among the words of CLUSTER MEET.
pub(crate) const MEET_HOST: usize = 2;

pub(crate) const CLUSTER_HELP: [&str; 10] = [
    "MEET host port [bus-port]: joins this node's cluster with that node's",
    "NODES: lists the members",
    "MYID: returns this node's ID",
    "INFO: returns node and message counts",
    "FORGET id: removes a member; run it on every node",
    "LEAVING [yes|no]: starts, cancels or reports a drain",
    "READY: ends this node's wait for its replicas, although jobs may be at risk",
    "RESET [SOFT|HARD]: forgets all nodes, jobs, queues and policies; HARD also changes the ID",
    "SAVECONFIG: writes nodes.conf",
    "HELP: lists these subcommands",
];

impl CommandSpec {
    /// Whether the command is CLUSTER.
    #[inline]
    pub(crate) fn is_cluster(&self) -> bool {
        self.group == Group::Cluster && self.name == CLUSTER.name
    }
}

impl ClusterInShell {
    /// Recognizes such a form in a command.
    #[inline]
    pub(crate) fn of(spec: &CommandSpec, args: &Args<'_>) -> Option<ClusterInShell> {
        if !spec.is_cluster() {
            return None;
        }
        let is = |word: &str| args.at(1).eq_ignore_ascii_case(word.as_bytes());
        match args.len() {
            2 if is("help") => Some(ClusterInShell::Help),
            2 if is("ready") => Some(ClusterInShell::Ready),
            4 | 5 if is("meet") && is_host_name(args.at(MEET_HOST)) && client_port(args.at(3)).is_some() => {
                Some(ClusterInShell::MeetByName(String::from_utf8_lossy(args.at(MEET_HOST)).into_owned()))
            }
            _ => None,
        }
    }
}

/// Text without a letter is no name but a mistyped IP address, which a resolver might read in some other way.
fn is_host_name(text: &[u8]) -> bool {
    text.iter().any(u8::is_ascii_alphabetic)
        && text.iter().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(byte))
}

fn parse_cluster(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    let is = |word: &str| args.at(1).eq_ignore_ascii_case(word.as_bytes());
    let request = match args.len() {
        2 if is("nodes") => ClusterRequest::Nodes,
        2 if is("myid") => ClusterRequest::MyId,
        2 if is("info") => ClusterRequest::Info,
        2 if is("saveconfig") => ClusterRequest::SaveConfig,
        2 if is("reset") => ClusterRequest::Reset { hard: false },
        2 if is("leaving") => ClusterRequest::IsLeaving,
        2 if is("slots") || is("shards") => return Err(CommandError::NoSlots),
        3 if is("reset") => ClusterRequest::Reset { hard: parse_reset_mode(args.at(2))? },
        3 if is("leaving") => ClusterRequest::SetLeaving(leaving(args.at(2))?),
        3 if is("forget") => return forget(args),
        4 | 5 if is("meet") => meet(args)?,
        _ => return Err(CommandError::ClusterSubcommand),
    };
    Ok(Request::Cluster(request))
}

/// Returns true for HARD, and false for SOFT.
fn parse_reset_mode(word: &[u8]) -> Result<bool, CommandError> {
    if word.eq_ignore_ascii_case(b"hard") {
        Ok(true)
    } else if word.eq_ignore_ascii_case(b"soft") {
        Ok(false)
    } else {
        Err(CommandError::Syntax)
    }
}

fn leaving(word: &[u8]) -> Result<bool, CommandError> {
    if word.eq_ignore_ascii_case(b"yes") {
        Ok(true)
    } else if word.eq_ignore_ascii_case(b"no") {
        Ok(false)
    } else {
        Err(CommandError::LeavingArgument)
    }
}

fn forget(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    let text = args.into_arg(2);
    if text.len() != NodeId::TEXT_LEN {
        return Err(CommandError::BadNodeId);
    }
    // A malformed ID cannot be in the node table, so there is no need to ask the engine.
    let id = NodeId::parse(text).ok_or_else(|| CommandError::UnknownNode(text.to_vec()))?;
    Ok(Request::Cluster(ClusterRequest::Forget { id }))
}

/// Parses `CLUSTER MEET ip port [bus-port]`. The client port plus the default offset must be a valid port
/// even if a bus port is given, because Disque 1.0-rc1 nodes that learn of the new node refuse it otherwise.
fn meet(args: Args<'_>) -> Result<ClusterRequest, CommandError> {
    let (ip, port) = (args.at(MEET_HOST), args.at(3));
    arguments::integer(port).map_err(|_| CommandError::BadPort(port.to_vec()))?;
    let bad = || CommandError::BadAddress { ip: ip.to_vec(), port: port.to_vec() };
    let number = client_port(port).ok_or_else(bad)?;
    let text = std::str::from_utf8(ip).map_err(|_| bad())?;
    let ip = text.parse::<IpAddr>().map_err(|_| bad())?;
    let bus_port = match args.len() {
        4 => number + limits::BUS_PORT_OFFSET,
        _ => bus_port(args.at(4))?,
    };
    Ok(ClusterRequest::Meet { ip, port: number, bus_port })
}

fn client_port(text: &[u8]) -> Option<u16> {
    let number = u16::try_from(arguments::integer(text).ok()?).ok()?;
    (1..=limits::MAX_CLIENT_PORT).contains(&number).then_some(number)
}

fn bus_port(text: &[u8]) -> Result<u16, CommandError> {
    let number = arguments::integer(text).ok().and_then(|number| u16::try_from(number).ok());
    number.filter(|number| *number > 0).ok_or_else(|| CommandError::BadPort(text.to_vec()))
}

#[cfg(test)]
mod tests {
    use crate::command::testing::check_parsing;

    const NODE: &str = "9be310b6f70a7b5c1430f7f83f94145a407ecdc6";

    #[test]
    fn cluster_subcommands_are_told_apart_by_word_and_number() {
        for (line, expected) in [
            ("CLUSTER NODES", "Nodes"),
            ("cluster nodes", "Nodes"),
            ("CLUSTER MYID", "MyId"),
            ("CLUSTER INFO", "Info"),
            ("CLUSTER SAVECONFIG", "SaveConfig"),
            ("CLUSTER RESET", "Reset { hard: false }"),
            ("CLUSTER RESET SOFT", "Reset { hard: false }"),
            ("CLUSTER RESET hard", "Reset { hard: true }"),
            ("CLUSTER LEAVING", "IsLeaving"),
            ("CLUSTER LEAVING yes", "SetLeaving(true)"),
            ("CLUSTER LEAVING No", "SetLeaving(false)"),
        ] {
            check_parsing(line, &format!("Cluster({expected})"));
        }
        check_parsing(&format!("CLUSTER FORGET {NODE}"), &format!("Cluster(Forget {{ id: {NODE} }})"));
    }

    #[test]
    fn cluster_refuses_with_the_published_texts() {
        const WRONG: &str = "-ERR Wrong CLUSTER subcommand or number of arguments";
        let unknowable = NODE.to_uppercase();
        for (line, expected) in [
            ("CLUSTER", "-ERR wrong number of arguments for 'cluster' command"),
            ("CLUSTER NOSUCH", WRONG),
            ("CLUSTER ''", WRONG),
            ("CLUSTER NODES x", WRONG),
            ("CLUSTER FORGET", WRONG),
            ("CLUSTER RESET HARD x", WRONG),
            ("CLUSTER LEAVING yes x", WRONG),
            ("CLUSTER MEET 127.0.0.1", WRONG),
            ("CLUSTER MEET 127.0.0.1 7711 17711 x", WRONG),
            ("CLUSTER SLOTS", "-ERR This instance has cluster support disabled"),
            ("CLUSTER SHARDS", "-ERR This instance has cluster support disabled"),
            ("CLUSTER RESET harder", "-ERR syntax error"),
            ("CLUSTER LEAVING maybe", "-ERR Wrong argument for CLUSTER LEAVING. Use 'yes' or 'no'"),
            ("CLUSTER FORGET abc", "-ERR Invalid node identifier"),
            (&format!("CLUSTER FORGET {unknowable}"), &format!("-ERR Unknown node {unknowable}")),
        ] {
            check_parsing(line, expected);
        }
    }

    #[test]
    fn meet_takes_an_address_and_maybe_a_bus_port() {
        for (address, expected) in [
            ("127.0.0.1 7711", "Cluster(Meet { ip: 127.0.0.1, port: 7711, bus_port: 17711 })"),
            ("::1 55535", "Cluster(Meet { ip: ::1, port: 55535, bus_port: 65535 })"),
            ("10.0.0.1 1 65535", "Cluster(Meet { ip: 10.0.0.1, port: 1, bus_port: 65535 })"),
            ("127.0.0.1 x", "-ERR Invalid TCP port specified: x"),
            ("nonsense x", "-ERR Invalid TCP port specified: x"),
            ("127.0.0.1 0", "-ERR Invalid node address specified: 127.0.0.1:0"),
            ("127.0.0.1 ''", "-ERR Invalid node address specified: 127.0.0.1:"),
            ("127.0.0.1 55536", "-ERR Invalid node address specified: 127.0.0.1:55536"),
            ("127.0.0.1 -1", "-ERR Invalid node address specified: 127.0.0.1:-1"),
            ("127.0.0.1 4294975111", "-ERR Invalid node address specified: 127.0.0.1:4294975111"),
            ("127.0.0.01 7711", "-ERR Invalid node address specified: 127.0.0.01:7711"),
            ("localhost 7711", "-ERR Invalid node address specified: localhost:7711"),
            ("127.0.0.1 7711 0", "-ERR Invalid TCP port specified: 0"),
            ("127.0.0.1 7711 65536", "-ERR Invalid TCP port specified: 65536"),
            ("127.0.0.1 7711 x", "-ERR Invalid TCP port specified: x"),
        ] {
            check_parsing(&format!("CLUSTER MEET {address}"), expected);
        }
    }

    #[test]
    fn hello_lists_nodes_without_arguments_and_is_a_handshake_with_them() {
        check_parsing("HELLO", "Hello");
        check_parsing("HELLO 3", "shell HelloHandshake");
        check_parsing("hello 2 AUTH default secret", "shell HelloHandshake");
    }
}
