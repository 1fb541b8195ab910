//! A connection to one node, with its cached INFO and its view of the cluster.

use std::io::{self, Write};
use std::net::IpAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::{Cluster, Fault, REPLY_TIMEOUT};
use crate::client::connection::Address;
use crate::client::resolve::listening_address;
use crate::client::session::{ConnectError, Session, Target, Trust};
use crate::resp::Reply;
use crate::types::quoting::shell_word;

/// The default offset of the cluster bus port from the client port.
const BUS_PORT_OFFSET: u64 = 10_000;

/// A member that leaves a ping unanswered for this long may be frozen, although its link is open.
const PONG_DELAY_MAX_MS: i64 = 1000;

/// A connected node, with its state as of the last call to `refresh`.
pub(in crate::cli) struct Node {
    session: Session,
    /// The TLS settings used to verify it, including the user-supplied host names through which it was found.
    pub(super) trust: Option<Trust>,
    pub(in crate::cli) id: String,
    /// All rows of its CLUSTER NODES, including its own.
    pub(in crate::cli) members: Vec<Member>,
    /// Its reply to INFO.
    info: String,
    announced: Announced,
}

/// What a node tells others to use in place of its own address and ports, as with the mapped ports of containers.
#[derive(Default)]
struct Announced {
    ip: Option<String>,
    port: Option<u16>,
    bus_port: Option<u16>,
}

impl Announced {
    /// Parses the reply to `CONFIG GET cluster-announce-*`. Old nodes have no such parameters.
    fn from_reply(reply: &Reply) -> Announced {
        let pairs = reply.pairs().unwrap_or_default();
        let value = |name: &str| {
            let (_, value) = pairs.iter().find(|(key, _)| key.bytes() == Some(name.as_bytes()))?;
            let text = String::from_utf8_lossy(value.bytes()?).into_owned();
            Some(text).filter(|text| !text.is_empty())
        };
        let port = |name: &str| value(name)?.parse().ok().filter(|port| *port != 0);
        Announced {
            ip: value("cluster-announce-ip"),
            port: port("cluster-announce-port"),
            bus_port: port("cluster-announce-bus-port"),
        }
    }
}

/// A row of CLUSTER NODES.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::cli) struct Member {
    pub(in crate::cli) id: String,
    pub(in crate::cli) address: String,
    /// Its `cluster-announce-hostname`.
    pub(in crate::cli) hostname: Option<String>,
    /// The port that HELLO gives this connection, if it differs: the TLS port of a node that has both.
    tls_port: Option<u16>,
    pub(in crate::cli) flags: Vec<String>,
    pub(in crate::cli) connected: bool,
    /// When it was sent the ping that it has not answered yet, or 0.
    ping_sent: i64,
    /// When it last answered a ping, by the clock of the node that lists it.
    pub(super) pong_received: u64,
}

impl Member {
    pub(in crate::cli) fn has(&self, flag: &str) -> bool {
        self.flags.iter().any(|known| known == flag)
    }

    /// Whether it is suspected or has failed.
    pub(super) fn is_failing(&self) -> bool {
        self.flags.iter().any(|flag| flag.starts_with("fail"))
    }

    /// Whether it answers the node that lists it.
    pub(super) fn answers_pings(&self) -> bool {
        let is_late = self.ping_sent != 0 && millis_now().saturating_sub(self.ping_sent) > PONG_DELAY_MAX_MS;
        self.connected && !self.is_failing() && !is_late
    }

    fn port(&self) -> Option<u16> {
        self.address.rsplit_once(':')?.1.parse().ok()
    }

    /// Where clients reach it; `None` if the row does not know.
    pub(in crate::cli) fn dial(&self) -> Option<Address> {
        let (host, _) = self.address.rsplit_once(':')?;
        let port = self.tls_port.or(self.port()).filter(|port| *port > 0)?;
        let host = self.hostname.as_deref().unwrap_or(host.trim_start_matches('[').trim_end_matches(']'));
        (!host.is_empty()).then(|| Address::Tcp { host: host.to_string(), port })
    }
}

/// Builds the shell command that removes node `id` from the cluster of the node at `address`.
pub(super) fn removal(address: &Address, id: &str) -> String {
    format!("{} --cluster remove {}", super::hint::client_at(address), shell_word(id.as_bytes()))
}

impl Node {
    pub(super) fn open(target: Target) -> Result<Node, Fault> {
        let trust = target.tls.clone();
        let mut session = Session::new(target);
        session.connect(None).map_err(|error| match error {
            ConnectError::Unreachable { .. } => Fault::Unreachable(error.to_string()),
            ConnectError::Denied(_) | ConnectError::NoResp3(_) => Fault::Refused(error.to_string()),
        })?;
        let mut node = Node {
            session,
            trust,
            id: String::new(),
            members: Vec::new(),
            info: String::new(),
            announced: Announced::default(),
        };
        node.refresh()?;
        node.announced = Announced::from_reply(&node.request(&["CONFIG", "GET", "cluster-announce-*"])?);
        Ok(node)
    }

    /// Refreshes the cached node ID, member list and INFO.
    pub(in crate::cli) fn refresh(&mut self) -> Result<(), Fault> {
        self.id = self.text(&["CLUSTER", "MYID"])?;
        self.members = self.text(&["CLUSTER", "NODES"])?.lines().filter_map(member).collect();
        self.take_hostnames();
        self.info = self.text(&["INFO"])?;
        // Only `INFO health` has the addresses in conditions with their colons.
        if let Some((others, _)) =
            self.info.clone().split_once("# Health").filter(|_| self.number("health_conditions") > 0)
        {
            self.info = others.to_owned() + &self.text(&["INFO", "health"])?;
        }
        Ok(())
    }

    /// Adds the host names and TLS ports from HELLO to the members. If the user may not run HELLO, the members keep
    /// their addresses.
    fn take_hostnames(&mut self) {
        let Ok(hello) = self.request(&["HELLO"]) else { return };
        for row in hello.elements().unwrap_or_default().iter().filter_map(Reply::elements) {
            // A row of HELLO is the ID, the host, the port and the priority.
            let word = |at: usize| std::str::from_utf8(row.get(at)?.bytes()?).ok();
            if let Some(member) = self.members.iter_mut().find(|member| word(0) == Some(&member.id)) {
                member.hostname = word(1)
                    .filter(|host| !host.is_empty() && host.parse::<IpAddr>().is_err())
                    .map(str::to_owned);
                member.tls_port =
                    word(2).and_then(|port| port.parse().ok()).filter(|port| Some(*port) != member.port());
            }
        }
    }

    /// Where it was reached.
    pub(in crate::cli) fn address(&self) -> &Address {
        self.session.address()
    }

    /// Address and the start of the ID.
    pub(super) fn name(&self) -> String {
        format!("{} ({})", self.address(), short(&self.id))
    }

    /// All of INFO.
    pub(in crate::cli) fn info(&self) -> &str {
        &self.info
    }

    /// Returns up to `most` of the node's queue names.
    pub(in crate::cli) fn queue_names(&mut self, most: usize) -> Result<Vec<Vec<u8>>, Fault> {
        let mut names: Vec<Vec<u8>> = Vec::new();
        let mut cursor = "0".to_string();
        loop {
            let reply = self.request(&["QSCAN", cursor.as_str(), "COUNT", &most.to_string()])?;
            let parts = reply.elements().unwrap_or_default();
            let (Some(next), Some(found)) = (parts.first().and_then(Reply::bytes), parts.get(1)) else {
                return Err(self.unexpected_reply("QSCAN", &reply));
            };
            cursor = String::from_utf8_lossy(next).into_owned();
            names.extend(
                found.elements().unwrap_or_default().iter().filter_map(Reply::bytes).map(<[u8]>::to_vec),
            );
            if cursor == "0" || names.len() >= most {
                names.truncate(most);
                return Ok(names);
            }
        }
    }

    /// What QSTAT says about each of these queues.
    pub(in crate::cli) fn queue_stats(&mut self, names: &[Vec<u8>]) -> Result<Vec<Reply>, Fault> {
        let requests: Vec<Vec<&[u8]>> = names.iter().map(|name| vec![b"QSTAT".as_slice(), name]).collect();
        self.request_many(&requests)
    }

    /// Sends commands as one pipeline. Errors are among the replies.
    pub(super) fn request_many(&mut self, requests: &[Vec<&[u8]>]) -> Result<Vec<Reply>, Fault> {
        let replies = self.session.request_many(requests, REPLY_TIMEOUT);
        replies.map_err(|lost| Fault::Unreachable(format!("connection to {} lost: {lost}", self.address())))
    }

    /// A field of INFO.
    pub(super) fn field(&self, name: &str) -> Option<&str> {
        self.info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
    }

    /// A field of INFO that is a number; 0 if it is missing.
    pub(super) fn number(&self, name: &str) -> u64 {
        self.field(name).and_then(|value| value.parse().ok()).unwrap_or(0)
    }

    /// Its own row.
    pub(in crate::cli) fn own(&self) -> Option<&Member> {
        self.members.iter().find(|member| member.id == self.id)
    }

    /// The rows of the other members, excluding unfinished handshakes.
    pub(in crate::cli) fn others(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.id != self.id && !member.has("handshake"))
    }

    /// Whether the node's table holds exactly `ids`, with every other node connected and not failing.
    pub(super) fn agrees(&self, ids: &[String]) -> bool {
        let good = |member: &Member| member.id == self.id || (member.connected && !member.is_failing());
        let complete =
            ids.iter().all(|id| self.members.iter().any(|member| member.id == *id && good(member)));
        complete && self.members.len() == ids.len()
    }

    /// Returns how far the node's clock is ahead of this machine's, and the margin of error, in milliseconds.
    pub(super) fn clock_ahead(&mut self) -> Result<(i64, i64), Fault> {
        let before = millis_now();
        let reply = self.request(&["TIME"])?;
        let after = millis_now();
        let part = |index: usize| -> Option<i64> {
            std::str::from_utf8(reply.elements()?.get(index)?.bytes()?).ok()?.parse().ok()
        };
        let (Some(secs), Some(micros)) = (part(0), part(1)) else {
            return Err(self.unexpected_reply("TIME", &reply));
        };
        let theirs = secs.saturating_mul(1000).saturating_add(micros / 1000);
        Ok((theirs - i64::midpoint(before, after), (after - before) / 2 + 1))
    }

    /// Sends this node a CLUSTER MEET for `other`.
    pub(super) fn meet(&mut self, other: &Node) -> Result<(), Fault> {
        self.request(&other.meet_command()?).map(drop)
    }

    /// Builds the CLUSTER MEET command that points other nodes to this one, preferring its announced address.
    pub(super) fn meet_command(&self) -> Result<Vec<String>, Fault> {
        let Address::Tcp { host, port } = self.address() else {
            let text = format!("{}: other nodes need a host and a port", self.address());
            return Err(Fault::Usage(format!("... {text}")));
        };
        let ip = match &self.announced.ip {
            Some(ip) => ip.clone(),
            None => resolve_host(host, *port)?.to_string(),
        };
        // If this connection uses a separate TLS port, other nodes must get the plain one.
        let plain_port = self.own().filter(|own| own.tls_port.is_some()).and_then(Member::port);
        let port = self.announced.port.or(plain_port.filter(|port| *port > 0)).unwrap_or(*port);
        let mut words = vec!["CLUSTER".to_string(), "MEET".into(), ip, port.to_string()];
        // Add the bus port only if it is not the default. Old nodes do not accept this argument, and do not need it.
        match self.bus_port() {
            0 => {}
            bus_port if bus_port == u64::from(port) + BUS_PORT_OFFSET => {}
            bus_port => words.push(bus_port.to_string()),
        }
        Ok(words)
    }

    /// The port at which other nodes reach it; 0 if it does not say.
    pub(super) fn bus_port(&self) -> u64 {
        self.announced.bus_port.map_or_else(|| self.number("cluster_bus_port"), u64::from)
    }

    /// Sends a command that changes the node table. The change takes effect even if the node cannot save it, which is only
    /// worth a warning: a node with a broken disk is the one that must be drained.
    pub(super) fn change(&mut self, words: &[&str]) -> Result<(), Fault> {
        match self.request(words) {
            Err(Fault::Refused(text)) if text.contains("ERR error saving the cluster node config") => {
                let (name, command) = (self.name(), words.join(" "));
                writeln!(
                    io::stderr(),
                    "{name} cannot save its node table, so it forgets {command} if it restarts."
                )?;
                Ok(())
            }
            reply => reply.map(drop),
        }
    }

    /// Sends a command, and converts an error reply into a `Fault`.
    pub(super) fn request<Word: AsRef<[u8]>>(&mut self, words: &[Word]) -> Result<Reply, Fault> {
        match self.session.request_within(words, REPLY_TIMEOUT) {
            Ok(Reply::Error(text)) => {
                let text = String::from_utf8_lossy(&text).into_owned();
                Err(Fault::Refused(format!("{} refused: {text}", self.address())))
            }
            Ok(reply) => Ok(reply),
            Err(lost) => Err(Fault::Unreachable(format!("connection to {} lost: {lost}", self.address()))),
        }
    }

    fn text(&mut self, words: &[&str]) -> Result<String, Fault> {
        let reply = self.request(words)?;
        match reply.bytes() {
            Some(bytes) => Ok(String::from_utf8_lossy(bytes).into_owned()),
            None => Err(self.unexpected_reply(&words.join(" "), &reply)),
        }
    }

    fn unexpected_reply(&self, command: &str, reply: &Reply) -> Fault {
        Fault::Refused(format!("{} answered {command} by {reply:?}; is it a disque server?", self.address()))
    }
}

/// Discovers the cluster from `first`. Returns the reachable nodes, and the unreachable members with the reasons.
pub(in crate::cli) fn all(cluster: &Cluster, first: Node) -> (Vec<Node>, Vec<(Member, String)>) {
    all_of(cluster, vec![first])
}

/// Like `all`, but starts from several nodes, which need not know each other.
pub(super) fn all_of(cluster: &Cluster, mut nodes: Vec<Node>) -> (Vec<Node>, Vec<(Member, String)>) {
    let mut missing: Vec<(Member, String)> = Vec::new();
    let mut next = 0;
    // Read every node's table, since one may list members that the others do not. A table has at most 64 rows.
    while next < nodes.len() {
        let is_known = |member: &Member| {
            nodes.iter().any(|node| node.id == member.id)
                || missing.iter().any(|(other, _)| other.id == member.id)
        };
        let members: Vec<Member> = nodes[next].others().filter(|member| !is_known(member)).cloned().collect();
        let opened = open_together(cluster, &nodes[next], &members);
        for (member, node) in members.into_iter().zip(opened) {
            match node {
                Some(Ok(node)) if node.id == member.id => nodes.push(node),
                Some(Ok(node)) => {
                    let reason = format!("at its address answers {}", short(&node.id));
                    missing.push((member, reason));
                }
                // Only the first line: the advice about starting a server does not help here.
                Some(Err(fault)) => {
                    let reason = fault.to_string().lines().next().unwrap_or_default().to_string();
                    missing.push((member, reason));
                }
                None => missing.push((member, "no address is known".to_string())),
            }
        }
        next += 1;
    }
    (nodes, missing)
}

/// Connects to all `members` of `from` at once, so that several vanished nodes take no longer than one. The result for
/// a member without an address is `None`.
fn open_together(cluster: &Cluster, from: &Node, members: &[Member]) -> Vec<Option<Result<Node, Fault>>> {
    std::thread::scope(|scope| {
        let open = |address| scope.spawn(move || cluster.open_from(from, address));
        let threads: Vec<_> = members.iter().map(|member| member.dial().map(open)).collect();
        threads.into_iter().map(|thread| Some(thread?.join().expect("connecting does not panic"))).collect()
    })
}

/// Abbreviates a node ID to its first 8 characters.
pub(in crate::cli) fn short(id: &str) -> &str {
    id.get(..8).unwrap_or(id)
}

/// Parses a line of CLUSTER NODES.
fn member(line: &str) -> Option<Member> {
    let fields: Vec<_> = line.split(' ').collect();
    let [id, address, flags, ping_sent, pong_received, link] = *fields else { return None };
    Some(Member {
        id: id.to_string(),
        address: address.to_string(),
        hostname: None,
        tls_port: None,
        flags: flags.split(',').filter(|flag| *flag != "noflags").map(str::to_string).collect(),
        ping_sent: ping_sent.parse().unwrap_or(0),
        pong_received: pong_received.parse().unwrap_or(0),
        connected: link == "connected",
    })
}

/// Resolves a host name to an IP address, because the CLUSTER MEET of RC1 accepts no names.
fn resolve_host(host: &str, port: u16) -> Result<IpAddr, Fault> {
    let found = listening_address((host, port)).ok();
    found.map(|address| address.ip()).ok_or_else(|| Fault::Unreachable(format!("{host} has no address")))
}

pub(super) fn millis_now() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    i64::try_from(now.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_of_the_table_are_read() {
        let row = member("81e0 127.0.0.1:7812 fail?,leaving 0 1795314702439 disconnected").expect("a row");
        assert!(row.has("fail?") && row.has("leaving") && !row.has("fail") && !row.connected);
        assert_eq!(row.dial(), Some(Address::Tcp { host: "127.0.0.1".into(), port: 7812 }));
        assert_eq!(member("a ::1:7 noflags 0 0 connected").expect("a row").flags, Vec::<String>::new());
        assert_eq!(member("nonsense"), None);
    }

    #[test]
    fn a_row_without_address_cannot_be_dialled() {
        for address in [":7811", ":0", "h:0", "h"] {
            let row = member(&format!("a {address} myself 0 0 connected")).expect("a row");
            assert_eq!(row.dial(), None, "{address}");
        }
        let six = member("a ::1:7711 noflags 0 0 connected").expect("a row");
        assert_eq!(six.dial(), Some(Address::Tcp { host: "::1".into(), port: 7711 }));
    }
}
