//! The client's configuration: node addresses, credentials, TLS, timeouts and retries.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::connection::Address;
use super::error::Error;
use super::session::{Credentials, Protocol, Target, Trust};
use super::sharing::Sharing;
use super::topology::Topology;
use super::url::ServerUrls;

/// The addresses, password and timeouts of a client.
///
/// [`Config::new`] takes a comma-separated list of URLs or `host:port` pairs, such as `disque://:secret@a,b:7712`.
/// The first password in the list is used for all nodes, since nodes that are discovered later have only an
/// address. If any URL uses `disques://`, the connections to all nodes use
/// TLS. A node that is announced by IP address may present a certificate for the host name of any of these
/// addresses.
///
/// Clients made from clones of one `Config` share what they learn about the cluster, so only one of them has to wait
/// for a node that does not answer.
#[derive(Clone, Debug)]
pub struct Config {
    /// The addresses that the user gave. The other nodes are discovered through them.
    pub(super) seeds: Vec<Address>,
    credentials: Option<Credentials>,
    tls: Option<Trust>,
    pub(super) connect_timeout: Duration,
    pub(super) reply_timeout: Duration,
    pub(super) rounds: u32,
    pub(super) backoff_min: Duration,
    pub(super) backoff_max: Duration,
    pub(super) refresh: Duration,
    /// What is known about the cluster, shared by all clones.
    pub(super) topology: Arc<Topology>,
    /// For CLIENT SETNAME.
    pub(super) name: Option<String>,
    /// Whether a node that has fallen silent is left before the reply timeout (`silence.rs`).
    pub(super) leaves_silent_nodes: bool,
    /// Set for the clients of one worker or producer, which share their connections at a connection limit.
    pub(super) sharing: Option<Arc<Sharing>>,
}

impl Config {
    /// Parses a list of addresses, and uses the default timeouts.
    pub fn new(addresses: &str) -> Result<Config, Error> {
        let mut urls = ServerUrls::default();
        urls.read(addresses).map_err(|fault| Error::BadAddress {
            address: format!("(entry {} of the list)", urls.addresses.len() + 1),
            reason: fault.to_string(),
        })?;
        let ServerUrls { addresses: seeds, credentials, is_encrypted } = urls;
        Ok(Config {
            seeds,
            credentials,
            tls: is_encrypted.then(Trust::default),
            connect_timeout: Duration::from_secs(3),
            reply_timeout: Duration::from_secs(10),
            rounds: 5,
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_secs(2),
            refresh: Duration::from_secs(10),
            topology: Arc::default(),
            name: None,
            leaves_silent_nodes: false,
            sharing: None,
        })
    }

    /// Sets the timeout for each connection attempt and for each step of the handshake. The default is 3 s.
    #[must_use]
    pub fn connect_timeout(self, connect_timeout: Duration) -> Config {
        Config { connect_timeout, ..self }
    }

    /// Sets how long to wait for a reply, in addition to the command's own timeout (that of GETJOB or ADDJOB). The
    /// default is 10 s.
    #[must_use]
    pub fn reply_timeout(self, reply_timeout: Duration) -> Config {
        Config { reply_timeout, ..self }
    }

    /// Sets how many times all known nodes are tried before a call fails. The delay between rounds doubles from 50
    /// ms to 2 s. The default is 5, and the minimum 1.
    #[must_use]
    pub fn rounds(self, rounds: u32) -> Config {
        Config { rounds: rounds.max(1), ..self }
    }

    /// Sets how often the client refreshes its list of nodes, which is how it notices that its node is leaving. The
    /// default is 10 s.
    #[must_use]
    pub fn refresh(self, refresh: Duration) -> Config {
        Config { refresh, ..self }
    }

    /// Enables TLS, and trusts the certificate authorities in this PEM file instead of the system's.
    #[must_use]
    pub fn authorities(self, file: impl Into<PathBuf>) -> Config {
        let trust = Trust { authorities: Some(file.into()), ..self.tls.unwrap_or_default() };
        Config { tls: Some(trust), ..self }
    }

    /// Enables TLS, and presents this client certificate to servers that ask for one. Both files are in PEM format.
    #[must_use]
    pub fn certificate(self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Config {
        let identity = Some((certificate.into(), key.into()));
        Config { tls: Some(Trust { identity, ..self.tls.unwrap_or_default() }), ..self }
    }

    /// Names the connections `host:pid`.
    pub(super) fn named_after_process(self) -> Config {
        let host =
            std::fs::read_to_string("/proc/sys/kernel/hostname").or_else(|_| std::env::var("HOSTNAME"));
        let host = host.as_deref().map_or("unknown", str::trim).replace(|c: char| !c.is_ascii_graphic(), "_");
        Config { name: Some(format!("{host}:{}", std::process::id())), ..self }
    }

    /// Returns the settings for a connection to `address`.
    pub(super) fn target(&self, address: Address) -> Target {
        Target {
            address,
            credentials: self.credentials.clone(),
            protocol: Protocol::Resp2,
            tls: self.tls.clone().map(|trust| trust.with_seeds(&self.seeds)),
            timeout: Some(self.connect_timeout),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_may_mix_urls_and_plain_addresses() {
        let config = Config::new("disque://:se%2Ccret@a, b:2,[::1]:3").expect("well-formed");
        let seeds: Vec<_> = config.seeds.iter().map(Address::to_string).collect();
        assert_eq!(seeds, ["a:7711", "b:2", "[::1]:3"]);
        let credentials =
            config.target(config.seeds[1].clone()).credentials.expect("the first counts for all");
        assert_eq!(credentials.password, b"se,cret");
    }

    #[test]
    fn a_bad_address_is_named_by_its_position() {
        let error = Config::new("a:1,disque://u:secret@h:0").expect_err("port 0");
        assert!(
            error.to_string().starts_with("invalid address (entry 2 of the list): the port must be"),
            "{error}"
        );
        assert!(Config::new("").is_err());
    }
}
