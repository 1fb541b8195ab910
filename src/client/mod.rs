//! A blocking client, with typed job commands, failover between nodes, a connection pool and a worker loop.
//!
//! ```no_run
//! use disque::client::{AddOptions, Client, Config, Worker};
//! use std::time::Duration;
//!
//! # fn main() -> Result<(), disque::client::Error> {
//! let config = Config::new("disque://queue-1.example,queue-2.example:7712")?;
//! let mut client = Client::connect(config.clone())?;
//! let id = client.add_job("emails", "welcome alice")?;
//! println!("{id}");
//! client.add_job_with("emails", "remind bob", &AddOptions::new().delay(Duration::from_secs(60)))?;
//!
//! let worker = Worker::new(config, ["emails"]);
//! let stop = worker.stop_handle(); // stop.stop() from another thread or a signal handler ends run()
//! let report = worker.run(|job| {
//!     println!("{}", String::from_utf8_lossy(&job.body));
//!     Ok::<(), std::io::Error>(())
//! })?;
//! println!("{} jobs done", report.done);
//! # drop(stop); Ok(())
//! # }
//! ```
//!
//! * A client is connected to one node, and discovers the others with HELLO. It prefers the node with the best
//!   priority, moves away from a node that is leaving, and fails over when the connection is lost, in a bounded
//!   number of rounds with exponential backoff.
//! * No call waits for ever: [`Config`] bounds connecting, replies and whole calls.
//! * A command whose reply was lost is sent again only if it is idempotent, or at worst causes a duplicate
//!   delivery. ADDJOB without a key, NACK, [`Client::take_limit`], [`Client::charge_limit`] and anything sent with
//!   [`Client::command`] are not resent: the call fails with [`Error::Lost`].

mod config;
pub(crate) mod connection;
mod context;
mod dead_letters;
mod error;
mod failure;
mod global;
mod history;
mod jobs;
mod lease;
mod limits;
mod nodes;
mod options;
mod panics;
mod partitions;
mod peers;
mod policy;
mod pool;
mod reach;
mod renewal;
mod rerun;
#[cfg(feature = "tools")]
pub(crate) mod resolve;
mod schedules;
#[cfg(feature = "tls")]
mod seed_names;
pub(crate) mod session;
mod sharing;
mod silence;
mod stop;
mod successor;
#[cfg(feature = "tasks")]
pub mod tasks;
#[cfg(feature = "tls")]
mod tls;
mod topics;
mod topology;
pub(crate) mod url;
mod version;
mod worker;

use std::sync::Arc;
use std::time::{Duration, Instant};

use connection::{Address, Lost};
use nodes::HelloReply;
use peers::Peer;
use session::{ConnectError, Session, is_connection_limit};

pub use crate::resp::Reply;
pub use crate::types::JobId;
pub use config::Config;
pub use context::{Aborted, JobContext};
pub use dead_letters::DeadLetter;
pub use error::Error;
pub use failure::Failure;
pub use history::FailedAttempt;
pub use jobs::{End, Fields, Job};
pub use limits::{Limit, LimitQueue};
pub use nodes::Node;
pub use options::{AddOptions, GetOptions};
pub use policy::{PauseDirection, Policy};
pub use pool::{Pool, PooledClient};
pub use schedules::Schedule;
pub use stop::Stop;
pub use topics::Binding;
pub use worker::{Report, Worker};

/// The maximum number of times that one command is sent when nodes turn out to be leaving, loading or gone.
const MAX_ATTEMPTS: u32 = 3;

/// Whether a command may be sent again after its reply was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Resend {
    Safe,
    Unsafe,
    /// The caller sends another form of the command.
    #[cfg(feature = "tasks")]
    ByCaller,
}

/// A client of a cluster, connected to the best available node.
pub struct Client {
    config: Config,
    /// The other nodes according to the last HELLO reply, best first.
    known: Vec<Node>,
    current: Option<Current>,
    /// The connection that [`Client::run_at`] used last.
    direct: Option<Current>,
    /// When the nodes were last compared (`reach.rs`).
    compared: Instant,
}

/// A connection to a node, with that node's last HELLO reply.
struct Current {
    session: Session,
    greeting: HelloReply,
    /// When `greeting` was received.
    greeted: Instant,
    /// Tells `sharing.rs` that the connection is open.
    registration: Option<Arc<Peer>>,
}

impl Client {
    /// Connects to the best node that can be reached.
    pub fn connect(config: Config) -> Result<Client, Error> {
        let mut client = Client::new(config);
        client.session()?;
        Ok(client)
    }

    /// Creates a client that connects when it is first used.
    pub fn new(config: Config) -> Client {
        Client { config, known: Vec::new(), current: None, direct: None, compared: Instant::now() }
    }

    /// Returns the connected node as `host:port`, or `None` if the client is not connected.
    pub fn node(&self) -> Option<String> {
        self.current.as_ref().map(|current| current.session.address().to_string())
    }

    /// Returns the other nodes of the cluster, best first, as the connected node last reported them.
    pub fn other_nodes(&self) -> &[Node] {
        &self.known
    }

    /// Sends any command once and returns its reply; an error of the server is [`Error::Refused`].
    ///
    /// Blocking commands sent this way are bounded by the reply timeout. Those with a method of their own get extra
    /// time.
    pub fn command<Word: AsRef<[u8]>>(&mut self, words: &[Word]) -> Result<Reply, Error> {
        let words: Vec<_> = words.iter().map(|word| word.as_ref().to_vec()).collect();
        self.run(&words, Resend::Unsafe, Duration::ZERO)
    }

    /// Sends a command that may block on the server for up to `timeout`.
    ///
    /// Retries on another node if this one is leaving, is loading or cannot write to disk. After a lost connection,
    /// retries only if `resend` allows it.
    fn run(&mut self, words: &[Vec<u8>], resend: Resend, timeout: Duration) -> Result<Reply, Error> {
        for attempt in 1.. {
            let last = attempt >= MAX_ATTEMPTS;
            let address = self.session()?.address().clone();
            let node = address.to_string();
            match self.request(words, resend, timeout) {
                Ok(Reply::Error(text)) => {
                    let refused = refusal(node, &text);
                    if refused.code() == Some("NOREPL")
                        && self.move_to_better_node()
                        && !may_exist(&text)
                        && !last
                    {
                        continue;
                    }
                    if !needs_another_node(&refused) {
                        return Err(refused);
                    }
                    self.current = None;
                    if last {
                        return Err(refused);
                    }
                }
                Ok(reply) => return Ok(reply),
                Err(lost) => {
                    self.current = None;
                    let error = self.lost(&address, words, &lost);
                    if last || resend != Resend::Safe {
                        return Err(error);
                    }
                }
            }
        }
        unreachable!("the last sending returns")
    }

    /// Builds the error for a lost connection. After a timeout it also marks the node as failed, so that the
    /// node is tried last.
    fn lost(&self, node: &Address, words: &[Vec<u8>], lost: &Lost) -> Error {
        let would_block =
            matches!(lost, Lost::Failed(error) if error.kind() == std::io::ErrorKind::WouldBlock);
        if would_block || matches!(lost, Lost::TimedOut) {
            self.config.topology.record_failure(node);
        }
        Error::Lost { node: node.to_string(), command: name_of(words), reason: lost.to_string() }
    }

    /// Returns the session to use. Reconnects, possibly to another node, if the connection is closed, the node has
    /// failed, or a refreshed HELLO names a better node.
    fn session(&mut self) -> Result<&mut Session, Error> {
        self.drop_stale_connection();
        if let Some(current) = &mut self.current
            && current.greeted.elapsed() >= self.config.refresh
        {
            match greet(&mut current.session, &self.config) {
                Ok(greeting) if !greeting.has_better_node() => {
                    self.known = greeting.others();
                    current.greeting = greeting;
                    current.greeted = Instant::now();
                }
                _ => self.current = None,
            }
        }
        let current = match self.current.take().or_else(|| self.borrow_connection(None)) {
            Some(current) => current,
            None => self.connect_to_any_node()?,
        };
        Ok(&mut self.current.insert(current).session)
    }

    /// Drops the connection if it is closed, or if its node is known to have failed.
    fn drop_stale_connection(&mut self) {
        self.current.take_if(|current| {
            // Another client of the same `Config` may have seen the node fail. Leaving it helps only if there
            // are other nodes.
            let has_failed =
                self.config.topology.has_failed_since(current.session.address(), current.greeted);
            (has_failed && !self.known.is_empty()) || current.session.was_closed_meanwhile()
        });
    }

    /// Connects to some node, trying all known addresses in rounds with backoff.
    fn connect_to_any_node(&mut self) -> Result<Current, Error> {
        let mut delay = self.config.backoff_min;
        let mut tried = Vec::new();
        for round in 0..self.config.rounds {
            if round > 0 {
                std::thread::sleep(delay);
                delay = (delay * 2).min(self.config.backoff_max);
            }
            tried.clear();
            if let Some(current) = self.try_each_address(&mut tried)?.or_else(|| self.borrow_connection(None))
            {
                return Ok(current);
            }
        }
        Err(Error::Unreachable { tried })
    }

    /// Tries each address once, the best first. A node that reports better nodes is used only if those fail.
    ///
    /// Fails if every node that answers refuses the login. One alone may be new, and have no users yet.
    fn try_each_address(&mut self, tried: &mut Vec<(String, String)>) -> Result<Option<Current>, Error> {
        let mut visited: Vec<Address> = Vec::new();
        let mut fallback: Option<Current> = None;
        let (mut denial, mut may_accept_later) = (None, false);
        while let Some(address) = self.candidate(&visited, fallback.as_ref()) {
            visited.push(address.clone());
            let current = match open(&self.config, address.clone()) {
                Ok(current) => current,
                Err(AttemptError::Denied(text)) => {
                    tried.push((address.to_string(), text.clone()));
                    denial.get_or_insert(Error::Denied { node: address.to_string(), text });
                    continue;
                }
                Err(AttemptError::Failed(reason) | AttemptError::Full(reason)) => {
                    may_accept_later |=
                        reason.starts_with("LOADING") || is_connection_limit(reason.as_bytes());
                    tried.push((address.to_string(), reason));
                    continue;
                }
            };
            self.known = current.greeting.others();
            if !current.greeting.has_better_node() {
                return Ok(Some(current));
            }
            let priority = |current: &Current| current.greeting.own_priority();
            if fallback.as_ref().is_none_or(|second| priority(&current) < priority(second)) {
                fallback = Some(current);
            }
        }
        denial.filter(|_| fallback.is_none() && !may_accept_later).map_or(Ok(fallback), Err)
    }

    /// Returns the best address that has not been tried: nodes that this client knows, then the seeds, then nodes
    /// that other clients know. Load balancers come first, and nodes that failed recently last.
    fn candidate(&self, visited: &[Address], fallback: Option<&Current>) -> Option<Address> {
        let topology = &self.config.topology;
        let in_use = fallback.map(|current| current.greeting.id.as_str());
        let known = self.known.iter().filter(|node| Some(node.id.as_str()) != in_use).map(Node::address);
        let all = known.chain(self.config.seeds.iter().cloned()).chain(topology.members());
        all.filter(|address| !visited.contains(address))
            .min_by_key(|address| (topology.has_failed(address), !topology.is_balancer(address)))
    }
}

/// Why one node cannot be used.
enum AttemptError {
    /// Another node may work.
    Failed(String),
    /// The login was refused.
    Denied(String),
    /// The node works, but has reached a connection limit.
    Full(String),
}

/// Records why a node cannot be used. A full node has not failed: other clients must keep their connections to it.
fn attempt_failed(config: &Config, address: &Address, reason: String) -> AttemptError {
    if is_connection_limit(reason.as_bytes()) {
        config.sharing.as_ref().inspect(|sharing| sharing.record_refusal());
        return AttemptError::Full(reason);
    }
    config.topology.record_failure(address);
    AttemptError::Failed(reason)
}

/// Connects to one address, logs in, and sends HELLO.
fn open(config: &Config, address: Address) -> Result<Current, AttemptError> {
    let mut session = Session::new(config.target(address));
    session.connect(None).map_err(|error| match error {
        ConnectError::Unreachable { address, reason } => attempt_failed(config, &address, reason),
        ConnectError::Denied(text) | ConnectError::NoResp3(text) => AttemptError::Denied(text),
    })?;
    let greeting = greet(&mut session, config)?;
    // A refusal of the name does no harm: the user may lack the permission.
    let naming = config.name.as_ref().map(|name| vec!["CLIENT", "SETNAME", name]);
    let requests = Vec::from_iter(std::iter::once(vec!["HELLO", "2"]).chain(naming));
    match session.request_many(&requests, config.connect_timeout) {
        Ok(replies) => {
            version::warn_if_old(session.address(), &replies[0]);
        }
        Err(lost) => return Err(attempt_failed(config, session.address(), lost.to_string())),
    }
    let mut current = Current { session, greeting, greeted: Instant::now(), registration: None };
    current.registration = config.sharing.as_ref().map(|sharing| sharing.register(current.peer()));
    Ok(current)
}

/// Sends HELLO, and records the node list or the failure in the shared topology.
fn greet(session: &mut Session, config: &Config) -> Result<HelloReply, AttemptError> {
    let reason = match session.request_within(&["HELLO"], config.connect_timeout) {
        Ok(Reply::Error(text)) if text.starts_with(b"NOAUTH") => {
            return Err(AttemptError::Denied(lossy(&text)));
        }
        Ok(Reply::Error(text)) if text.starts_with(b"LOADING") || is_connection_limit(&text) => lossy(&text),
        Ok(reply) => {
            // A server whose HELLO reply describes no cluster is treated as a single node.
            let greeting = HelloReply::from_reply(&reply).unwrap_or_default();
            config.topology.learn(session.address(), &greeting);
            return Ok(greeting);
        }
        Err(lost) => lost.to_string(),
    };
    Err(attempt_failed(config, session.address(), reason))
}

/// Converts an error reply into an `Error`.
fn refusal(node: String, text: &[u8]) -> Error {
    let text = lossy(text);
    let code = text.split(' ').next().unwrap_or_default().to_string();
    match &*code {
        "NOAUTH" | "WRONGPASS" => Error::Denied { node, text },
        _ => Error::Refused { node, code, text },
    }
}

/// Whether the node has refused because it is leaving, is loading or cannot write to disk.
fn needs_another_node(error: &Error) -> bool {
    matches!(error.code(), Some("LEAVING" | "LOADING" | "MISCONF"))
}

/// Whether an error reply is one of the two kinds of NOREPL after which the job may exist.
fn may_exist(error: &[u8]) -> bool {
    error.starts_with(b"NOREPL Timeout") || error.starts_with(b"NOREPL job removed")
}

/// Builds a command from borrowed arguments.
fn words(words: &[&[u8]]) -> Vec<Vec<u8>> {
    words.iter().map(|word| word.to_vec()).collect()
}

fn name_of(words: &[Vec<u8>]) -> String {
    lossy(words.first().map_or(&[], Vec::as_slice)).to_uppercase()
}

fn lossy(text: &[u8]) -> String {
    String::from_utf8_lossy(text).into_owned()
}
