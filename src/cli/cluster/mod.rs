//! `--cluster`: creates, changes and checks a cluster, using only the ordinary commands of its nodes.
//!
//! Each action connects to the nodes directly, and reads each node's view of the others from CLUSTER NODES. It never
//! relies on a single node's view of the whole cluster.

mod change;
mod drain;
mod health;
mod hint;
mod info;
mod inspect;
mod node;
mod progress;
mod split;
mod trouble;
mod wait;
mod waiting;
mod zones;

use std::fmt;
use std::io;
use std::time::Duration;

use clap::ValueEnum;

use super::Exit;
use crate::client::connection::Address;
use crate::client::session::{Target, Trust};
use crate::client::url::ServerUrl;
use crate::types::JobId;
pub(super) use node::{Node, all as all_nodes, short};

/// The default time to wait for the nodes to agree. It allows for a failed handshake, which is retried within 15 s.
const DEFAULT_WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for each request to a node.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// What `--cluster` can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Action {
    /// ADDRESS ADDRESS...: joins standalone nodes into a cluster
    Create,
    /// NEW EXISTING: adds a standalone node
    Add,
    /// NODE-ID|ADDRESS: drains a node and makes all others forget it
    Remove,
    /// [ADDRESS]: checks the cluster's health; exit code 1 on faults
    Check,
    /// [ADDRESS]: shows the nodes
    Info,
    /// [ADDRESS]: lists stuck jobs and queues; exit code 1 if there are any
    Stuck,
    /// [ADDRESS] [JOB-ID]: lists recent dead letters, or that of one job; exit code 1 if there are any
    Failed,
    /// [ADDRESS]: moves a node's jobs to the others
    Drain,
    /// ADDRESS...: separates these nodes from an accidentally merged cluster
    Split,
    /// [ADDRESS]: waits until every job has its replicas, so that one more node can be taken away
    Wait,
}

impl Action {
    /// Whether the action is a read-only report that supports `--json`.
    fn prints_json(self) -> bool {
        matches!(self, Action::Check | Action::Info | Action::Stuck | Action::Failed)
    }
}

/// Why an action ended early.
#[derive(Debug)]
pub(super) enum Fault {
    /// The action does not take these arguments.
    Usage(String),
    /// A node that is needed cannot be reached.
    Unreachable(String),
    /// A node refuses, or the cluster is not in the state that the action needs.
    Refused(String),
    /// The wait timed out.
    Late(String),
    /// Somebody pressed Ctrl-C.
    Interrupted(String),
    /// Reading or writing the standard streams failed, or another call to the operating system.
    Output(io::Error),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Usage(text)
            | Fault::Unreachable(text)
            | Fault::Refused(text)
            | Fault::Late(text)
            | Fault::Interrupted(text) => f.write_str(text),
            Fault::Output(error) => error.fmt(f),
        }
    }
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Fault {
        Fault::Output(error)
    }
}

/// The connection settings and options that all cluster actions share.
pub(super) struct Cluster {
    /// The node of the connection options, and the password for all nodes.
    pub(super) target: Target,
    /// Whether the options name that node explicitly. If so, the action's arguments must not name another.
    pub(super) target_is_named: bool,
    /// How long to wait for the nodes; `None` is the default of the action.
    pub(super) wait_timeout: Option<Duration>,
    /// Whether results are printed as JSON.
    pub(super) json: bool,
}

/// Runs an action with its arguments.
pub(super) fn run(cluster: &Cluster, action: Action, words: &[String]) -> io::Result<Exit> {
    let outcome = match (action, words) {
        (action, _) if cluster.json && !action.prints_json() => {
            let text = "--cluster check|info|stuck|failed --json [ADDRESS]: the other actions print no JSON";
            Err(Fault::Usage(text.into()))
        }
        (Action::Create, [_, _, ..]) => change::create(cluster, words),
        (Action::Add, [new, existing]) => change::add(cluster, new, existing),
        (Action::Remove, [node]) => drain::remove(cluster, node),
        (Action::Check, [] | [_]) => inspect::check(cluster, words.first()),
        (Action::Info, [] | [_]) => info::info(cluster, words.first()),
        (Action::Stuck, [] | [_]) => trouble::stuck(cluster, words.first()),
        (Action::Failed, [address @ .., id])
            if address.len() <= 1
                && let Ok(id) = JobId::parse(id.as_bytes()) =>
        {
            trouble::failed_job(cluster, address.first(), id)
        }
        (Action::Failed, [] | [_]) => trouble::failed(cluster, words.first()),
        (Action::Drain, [] | [_]) => drain::drain(cluster, words.first()),
        (Action::Split, [_, ..]) => split::split(cluster, words),
        (Action::Wait, [] | [_]) => wait::wait(cluster, words.first()),
        (Action::Wait, _) => Err(Fault::Usage("--cluster wait [ADDRESS]".into())),
        (Action::Split, _) => Err(Fault::Usage("--cluster split ADDRESS...".into())),
        (Action::Create, _) => Err(Fault::Usage("--cluster create ADDRESS ADDRESS...".into())),
        (Action::Add, _) => Err(Fault::Usage("--cluster add NEW EXISTING".into())),
        (Action::Remove, _) => Err(Fault::Usage("--cluster remove NODE-ID|ADDRESS".into())),
        (Action::Check, _) => Err(Fault::Usage("--cluster check [ADDRESS]".into())),
        (Action::Info, _) => Err(Fault::Usage("--cluster info [ADDRESS]".into())),
        (Action::Stuck, _) => Err(Fault::Usage("--cluster stuck [ADDRESS]".into())),
        (Action::Failed, _) => Err(Fault::Usage("--cluster failed [ADDRESS] [JOB-ID]".into())),
        (Action::Drain, _) => Err(Fault::Usage("--cluster drain [ADDRESS]".into())),
    };
    let fault = match outcome {
        Ok(exit) => return Ok(exit),
        Err(Fault::Output(error)) => return Err(error),
        Err(fault) => fault,
    };
    Ok(fault.report())
}

impl Fault {
    /// Prints the error on standard error, and returns the exit code.
    pub(super) fn report(&self) -> Exit {
        let usage = if let Fault::Usage(_) = self { "usage: disque " } else { "" };
        eprintln!("{usage}{self}");
        match self {
            Fault::Usage(_) => Exit::Usage,
            Fault::Unreachable(_) => Exit::Disconnected,
            Fault::Interrupted(_) => Exit::Interrupted,
            _ => Exit::Refused,
        }
    }
}

impl Cluster {
    /// Connects to the node at `address`, or to that of the connection options if there is none.
    pub(super) fn node(&self, address: Option<&String>) -> Result<Node, Fault> {
        let address = match address {
            Some(_) if self.target_is_named => {
                let text = "... name nodes either as words after the action or by -h, -p, -s or -u";
                return Err(Fault::Usage(text.to_string()));
            }
            Some(text) => parse(text)?,
            None => self.target.address.clone(),
        };
        self.open(address)
    }

    /// Connects to the node at an address that the user gave.
    pub(super) fn open(&self, address: Address) -> Result<Node, Fault> {
        let tls = self.target.tls.clone().map(|trust| trust.with_seeds([&self.target.address, &address]));
        self.open_with(address, tls)
    }

    /// Connects to the node at an address that `other` reported. If that is an IP address, the node's certificate may
    /// instead name the seed through which `other` was found.
    fn open_from(&self, other: &Node, address: Address) -> Result<Node, Fault> {
        self.open_with(address, other.trust.clone())
    }

    fn open_with(&self, address: Address, tls: Option<Trust>) -> Result<Node, Fault> {
        let timeout = Some(self.target.timeout.unwrap_or(REPLY_TIMEOUT));
        Node::open(Target { address, timeout, tls, ..self.target.clone() })
    }

    fn wait_timeout_or_default(&self) -> Duration {
        self.wait_timeout.unwrap_or(DEFAULT_WAIT_TIMEOUT)
    }
}

/// Parses a node's address, given as `host:port` or as a URL without credentials.
fn parse(text: &str) -> Result<Address, Fault> {
    let url = if text.contains("://") { text.to_string() } else { format!("disque://{text}") };
    let url: ServerUrl = url.parse().map_err(|fault| Fault::Usage(format!("... ADDRESS: {fault}")))?;
    match url.credentials {
        Some(_) => {
            Err(Fault::Usage("... the password goes to DISQUE_PASSWORD, it counts for all nodes".into()))
        }
        None => Ok(url.address),
    }
}
