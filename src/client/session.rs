//! A session: a connection to one server, with the handshake that negotiates the protocol version and logs in. The
//! CLI and the client library both build on it.

use std::fmt;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::connection::{Address, Connection, Interrupter, Lost, Writer, reason};

use super::options::bounded;
use crate::resp::Reply;

/// The user name and password to log in with.
#[derive(Clone, PartialEq)]
pub(crate) struct Credentials {
    /// `None` is the default user.
    pub(crate) user: Option<Vec<u8>>,
    pub(crate) password: Vec<u8>,
}

// Implemented by hand, so that no password gets into a panic message.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}

/// The TLS settings of a client: the trusted certificate authorities and its own certificate.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Trust {
    /// The file with the trusted certificate authorities. `None` uses the system's.
    pub(crate) authorities: Option<PathBuf>,
    /// The files with the client certificate and its key.
    pub(crate) identity: Option<(PathBuf, PathBuf)>,
    /// The host names that the user configured. A node that is dialed by IP address may present a certificate for one
    /// of them, because nodes announce IP addresses by default and many certificates carry only DNS names.
    pub(crate) seed_names: Vec<String>,
}

impl Trust {
    /// Adds the host names among these addresses to [`Trust::seed_names`].
    pub(crate) fn with_seeds<'a>(mut self, seeds: impl IntoIterator<Item = &'a Address>) -> Trust {
        self.seed_names.extend(seeds.into_iter().filter_map(|seed| match seed {
            Address::Tcp { host, .. } if host.parse::<IpAddr>().is_err() => Some(host.clone()),
            _ => None,
        }));
        self
    }
}

/// Which protocol to speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// RESP3 where the server knows it, RESP2 otherwise.
    Best,
    Resp2,
    Resp3,
}

/// Everything that decides how to connect.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) address: Address,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) protocol: Protocol,
    /// Encrypts the connection, unless it is a Unix socket.
    pub(crate) tls: Option<Trust>,
    /// Bounds the connection attempt and each step of the handshake.
    pub(crate) timeout: Option<Duration>,
}

/// Why connecting or the handshake failed.
#[derive(Debug, PartialEq)]
pub(crate) enum ConnectError {
    Unreachable {
        address: Address,
        reason: String,
    },
    /// The server did not accept the password.
    Denied(String),
    /// RESP3 was demanded, and the server does not speak it.
    NoResp3(String),
}

/// The advice for a local address at which no server answers.
const START: &str = "Is a server running there? This starts one: disque-server";

/// Whether the name or address surely means this machine.
fn is_local(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Whether an error says that the node or the user's tenant has no room for another connection.
pub(super) fn is_connection_limit(error: &[u8]) -> bool {
    error.starts_with(b"ERR max number of clients")
}

/// Whether the reason for a failed connection quotes the first byte of a TLS alert, as the decoder of replies does.
pub(super) fn is_tls_alert(reason: &str) -> bool {
    reason.contains("it begins with '\\u{15}'")
}

/// Returns what to do if the reason for a failed connection shows that the port speaks another protocol.
pub(crate) fn wrong_protocol_advice(reason: &str) -> Option<&'static str> {
    if is_tls_alert(reason) {
        return Some("This port speaks TLS. Connect with --tls, or with a disques:// URL.");
    }
    // The first is the first byte of an HTTP response, as the decoder of replies quotes it.
    let known = [
        (
            "it begins with 'H'",
            "This port speaks HTTP, as http-port does. Connect to the port for clients, 7711 by default.",
        ),
        ("InvalidContentType", "Connect without TLS, or to the server's tls-port."),
    ];
    known.into_iter().find(|(sign, _)| reason.contains(sign)).map(|(_, advice)| advice)
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConnectError::Unreachable { address, reason } => {
                writeln!(
                    f,
                    "Could not connect to disque at {address}: {}",
                    crate::types::tls_advice::explained(reason)
                )?;
                if let Some(advice) = wrong_protocol_advice(reason) {
                    return f.write_str(advice);
                }
                match address {
                    _ if is_connection_limit(reason.as_bytes()) => {
                        f.write_str("Close other connections, or raise the limit.")
                    }
                    Address::Unix(path) => write!(f, "{START} --unixsocket {}", path.display()),
                    Address::Tcp { host, port } if is_local(host) => write!(f, "{START} --port {port}"),
                    Address::Tcp { .. } if reason.contains("lookup") => {
                        f.write_str("Is the name spelt right, and does this machine's name service know it?")
                    }
                    Address::Tcp { .. } => f.write_str(
                        "Is a server running there, does it listen on that address (bind), and does no firewall keep \
                         this machine out?",
                    ),
                }
            }
            ConnectError::Denied(text) => write!(f, "The server did not accept the password: {text}"),
            ConnectError::NoResp3(text) => write!(f, "The server does not speak RESP3 (-3): {text}"),
        }
    }
}

/// Observes connection attempts, so that another thread can interrupt the wait for a reply.
pub(crate) trait Watch {
    /// Called when a connection attempt begins. The attempt itself cannot be interrupted.
    fn connecting(&self);
    /// Called when the attempt has failed.
    fn gave_up(&self);
    /// Called when the connection is open. `interrupter` interrupts its waits, including those of the handshake.
    fn watch(&self, interrupter: Interrupter);
}

/// A server to send commands to, and the connection to it if there is one.
pub(crate) struct Session {
    target: Target,
    connection: Option<Connection>,
}

impl Session {
    /// Creates a session that is not connected yet.
    pub(crate) fn new(target: Target) -> Session {
        Session { target, connection: None }
    }

    /// Creates another unconnected session to the same server, with this connect timeout.
    pub(crate) fn another(&self, timeout: Duration) -> Session {
        Session::new(Target { timeout: Some(timeout), ..self.target.clone() })
    }

    /// Returns the server's address.
    pub(crate) fn address(&self) -> &Address {
        &self.target.address
    }

    /// Closes the connection, and points the session at another address.
    pub(crate) fn redirect(&mut self, address: Address) {
        self.connection = None;
        self.target.address = address;
    }

    /// Uses these credentials from the next connection on.
    pub(crate) fn remember(&mut self, credentials: Credentials) {
        self.target.credentials = Some(credentials);
    }

    /// Whether the session has a connection. Does not check that the connection is still open.
    pub(crate) fn is_connected(&self) -> bool {
        self.connection.is_some()
    }

    /// Whether the server has closed the connection since the last reply.
    pub(crate) fn was_closed_meanwhile(&mut self) -> bool {
        self.connection.as_mut().is_some_and(Connection::is_closed)
    }

    /// Opens a new connection and runs the handshake, which can be interrupted like any wait for a reply.
    pub(crate) fn connect(&mut self, interrupts: Option<&dyn Watch>) -> Result<(), ConnectError> {
        self.connection = None;
        let opened = self.open(interrupts);
        if let (Err(_), Some(interrupts)) = (&opened, interrupts) {
            interrupts.gave_up();
        }
        self.connection = Some(opened.map_err(|error| self.unreachable(reason(&error)))?);
        let outcome = self.handshake().and_then(|()| self.clear_read_timeout());
        if outcome.is_err() {
            self.connection = None;
        }
        outcome
    }

    fn open(&self, interrupts: Option<&dyn Watch>) -> io::Result<Connection> {
        let timeout = self.target.timeout;
        if let Some(interrupts) = interrupts {
            interrupts.connecting();
        }
        let connection = Connection::open(&self.target.address, timeout, self.target.tls.as_ref())?;
        connection.limit_reads(timeout)?;
        if let Some(interrupts) = interrupts {
            interrupts.watch(connection.interrupter()?);
        }
        Ok(connection)
    }

    /// Removes the read timeout after the handshake, since GETJOB may block for days.
    fn clear_read_timeout(&self) -> Result<(), ConnectError> {
        let unlimited = self.connection.as_ref().map_or(Ok(()), |connection| connection.limit_reads(None));
        unlimited.map_err(|error| self.unreachable(reason(&error)))
    }

    /// Negotiates the protocol and logs in on an open connection. Safe to repeat.
    pub(crate) fn handshake(&mut self) -> Result<(), ConnectError> {
        if self.target.protocol != Protocol::Resp2 && self.hello()? {
            return Ok(());
        }
        self.authenticate()
    }

    /// Sends a command and waits for its reply. After an error the session is no longer connected.
    pub(crate) fn request(&mut self, args: &[Vec<u8>]) -> Result<Reply, Lost> {
        let outcome = match &mut self.connection {
            Some(connection) => connection.send(args).and_then(|()| connection.receive()),
            None => Err(Lost::Closed),
        };
        if outcome.is_err() {
            self.connection = None;
        }
        outcome
    }

    /// Tells the node that this is no Redis library, which it would disconnect when it can no longer be the master.
    pub(crate) fn stay_on_node(&mut self) {
        // A refusal does no harm, and the next request reports a lost connection.
        let _ = self.request(&[b"HELLO".to_vec()]);
    }

    /// Sends a command and waits up to `limit` for its reply. After an error the session is no longer connected.
    pub(crate) fn request_within<Word: AsRef<[u8]>>(
        &mut self,
        args: &[Word],
        limit: Duration,
    ) -> Result<Reply, Lost> {
        let deadline = Instant::now() + bounded(limit);
        let outcome = match &mut self.connection {
            Some(connection) => (|| {
                connection.limit_writes(limit)?;
                connection.send(args)?;
                connection.receive_by(deadline)
            })(),
            None => Err(Lost::Closed),
        };
        if outcome.is_err() {
            self.connection = None;
        }
        outcome
    }

    /// Like [`Session::request_many`], but whenever the replies are late, `patience` says how much longer to wait for
    /// them. A connection whose replies are given up is reset, and `replies` has those that have come.
    pub(crate) fn request_while(
        &mut self,
        requests: &[&[Vec<u8>]],
        replies: &mut Vec<Reply>,
        first: Duration,
        limit: Duration,
        mut patience: impl FnMut() -> Option<Duration>,
    ) -> Result<(), Lost> {
        let mut connection = self.connection.take().ok_or(Lost::Closed)?;
        let deadline = Instant::now() + bounded(limit);
        let mut receive_within = |connection: &mut Connection, wait| {
            let end = deadline.min(Instant::now() + bounded(wait));
            while replies.len() < requests.len() {
                replies.push(connection.receive_by(end)?);
            }
            Ok(())
        };
        let mut outcome = connection.limit_writes(limit).map_err(Lost::from).and_then(|()| {
            connection.send_many(requests)?;
            receive_within(&mut connection, first)
        });
        while matches!(outcome, Err(Lost::TimedOut))
            && Instant::now() < deadline
            && let Some(longer) = patience()
        {
            outcome = receive_within(&mut connection, longer);
        }
        match outcome {
            Ok(_) => self.connection = Some(connection),
            Err(_) => connection.reset(),
        }
        outcome
    }

    /// Pipelines commands and waits up to `limit` for all replies. After an error the session is no longer
    /// connected.
    pub(crate) fn request_many<Word: AsRef<[u8]>>(
        &mut self,
        requests: &[impl AsRef<[Word]>],
        limit: Duration,
    ) -> Result<Vec<Reply>, Lost> {
        let deadline = Instant::now() + bounded(limit);
        let outcome = match &mut self.connection {
            Some(connection) => (|| {
                connection.limit_writes(limit)?;
                connection.send_many(requests)?;
                requests.iter().map(|_| connection.receive_by(deadline)).collect()
            })(),
            None => Err(Lost::Closed),
        };
        if outcome.is_err() {
            self.connection = None;
        }
        outcome
    }

    /// Returns a handle with which another thread sends commands, whose replies `next_reply_within` reads.
    pub(crate) fn writer(&self) -> io::Result<Writer> {
        match &self.connection {
            Some(connection) => connection.writer(),
            None => Err(io::ErrorKind::NotConnected.into()),
        }
    }

    /// Waits up to `limit` for the next reply. After [`Lost::TimedOut`] the reply may still come. After any other
    /// error the session is no longer connected.
    pub(crate) fn next_reply_within(&mut self, limit: Duration) -> Result<Reply, Lost> {
        let deadline = Instant::now() + bounded(limit);
        let outcome =
            self.connection.as_mut().map_or(Err(Lost::Closed), |connection| connection.receive_by(deadline));
        if !matches!(outcome, Ok(_) | Err(Lost::TimedOut)) {
            self.connection = None;
        }
        outcome
    }

    /// Waits for one more reply, as MONITOR sends them. After an error the session is no longer connected.
    pub(crate) fn next_reply(&mut self) -> Result<Reply, Lost> {
        let outcome = self.connection.as_mut().map_or(Err(Lost::Closed), Connection::receive);
        if outcome.is_err() {
            self.connection = None;
        }
        outcome
    }

    /// Sends HELLO 3, with the credentials if there are any. Returns whether the server has switched to RESP3.
    fn hello(&mut self) -> Result<bool, ConnectError> {
        let mut args = vec![b"HELLO".to_vec(), b"3".to_vec()];
        if let Some(Credentials { user, password }) = self.target.credentials.clone() {
            args.extend([b"AUTH".to_vec(), user.unwrap_or_else(|| b"default".to_vec()), password]);
        }
        let refusal = match self.request_in_handshake(&args)? {
            Reply::Map(_) => return Ok(true),
            Reply::Error(text) if text.starts_with(b"WRONGPASS") => {
                return Err(ConnectError::Denied(String::from_utf8_lossy(&text).into_owned()));
            }
            // After these errors, AUTH would fail too.
            Reply::Error(text) if text.starts_with(b"DENIED") || is_connection_limit(&text) => {
                return Err(self.unreachable(String::from_utf8_lossy(&text).into_owned()));
            }
            // RESP3 support can only be determined after the user has authenticated.
            Reply::Error(text) if text.starts_with(b"NOAUTH") => return Ok(false),
            Reply::Error(text) => String::from_utf8_lossy(&text).into_owned(),
            // Some Disque servers ignore the arguments and describe their cluster.
            _ => "it answered HELLO 3 with its own greeting".to_string(),
        };
        match self.target.protocol {
            Protocol::Resp3 => Err(ConnectError::NoResp3(refusal)),
            Protocol::Best | Protocol::Resp2 => Ok(false),
        }
    }

    /// Sends AUTH if there are credentials.
    fn authenticate(&mut self) -> Result<(), ConnectError> {
        let Some(Credentials { user, password }) = self.target.credentials.clone() else {
            return Ok(());
        };
        let mut args = vec![b"AUTH".to_vec()];
        args.extend(user);
        args.push(password);
        match self.request_in_handshake(&args)? {
            Reply::Error(text) if is_connection_limit(&text) => {
                Err(self.unreachable(String::from_utf8_lossy(&text).into_owned()))
            }
            Reply::Error(text) => {
                let text = String::from_utf8_lossy(&text).into_owned();
                // Ignore the error if the server requires no password.
                let needless = ["no password is set", "without any password configured"];
                if needless.iter().any(|words| text.contains(words)) {
                    return Ok(());
                }
                Err(ConnectError::Denied(text))
            }
            _ => Ok(()),
        }
    }

    fn request_in_handshake(&mut self, args: &[Vec<u8>]) -> Result<Reply, ConnectError> {
        self.request(args).map_err(|lost| {
            self.unreachable(match lost {
                Lost::Failed(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    "it accepted the connection but did not answer in time".to_string()
                }
                other => other.to_string(),
            })
        })
    }

    fn unreachable(&self, reason: String) -> ConnectError {
        ConnectError::Unreachable { address: self.target.address.clone(), reason }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_names_the_place_and_the_remedy() {
        let tcp = |host: &str, reason: &str| {
            let address = Address::Tcp { host: host.into(), port: 7712 };
            ConnectError::Unreachable { address, reason: reason.into() }.to_string()
        };
        assert_eq!(
            tcp("127.0.0.1", "Connection refused"),
            "Could not connect to disque at 127.0.0.1:7712: Connection refused\n\
             Is a server running there? This starts one: disque-server --port 7712"
        );
        let elsewhere = tcp("10.0.0.1", "Connection refused");
        assert!(elsewhere.contains("firewall") && !elsewhere.contains("This starts one"), "{elsewhere}");
        let unknown = tcp("nosuch", "failed to lookup address information: Name or service not known");
        assert!(unknown.contains("spelt right") && !unknown.contains("This starts one"), "{unknown}");
        let unix = ConnectError::Unreachable {
            address: Address::Unix("/tmp/d".into()),
            reason: "No such file".into(),
        };
        assert!(unix.to_string().ends_with("disque-server --unixsocket /tmp/d"));
    }

    #[test]
    fn debug_output_has_no_password() {
        let credentials = Credentials { user: None, password: b"hunter2".to_vec() };
        assert_eq!(format!("{credentials:?}"), "Credentials { user: None, .. }");
    }
}
