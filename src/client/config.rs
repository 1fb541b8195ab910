//! Where to connect, and how long to try.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::connection::Address;
use super::error::Error;
use super::session::{Credentials, Protocol, Target, Trust};
use super::topology::Topology;
use super::url::{ServerUrl, without_secrets};

/// Addresses, password and time-outs of a client.
///
/// From a text: URLs or `host:port`, with commas between them, such as `disque://:secret@a,b:7712`. A password counts
/// for all nodes, since the others of a cluster become known by address only; the first one given is taken. A comma
/// in a password is written `%2C`. With `disques://` connections are encrypted, those with all nodes.
/// A node that is announced by IP address may present a certificate for the host name of any of these addresses.
///
/// Clients made from clones of one `Config` share what they learn about the cluster, so only one of them has to wait
/// for a node that does not answer.
#[derive(Clone, Debug)]
pub struct Config {
    pub(super) seeds: Vec<Address>,
    credentials: Option<Credentials>,
    tls: Option<Trust>,
    pub(super) connect_timeout: Duration,
    pub(super) reply_timeout: Duration,
    pub(super) rounds: u32,
    pub(super) backoff_min: Duration,
    pub(super) backoff_max: Duration,
    pub(super) refresh: Duration,
    pub(super) topology: Arc<Topology>,
    /// For CLIENT SETNAME.
    pub(super) name: Option<String>,
}

impl Config {
    /// The addresses of a text, with the default time-outs.
    pub fn new(addresses: &str) -> Result<Config, Error> {
        let mut seeds = Vec::new();
        let (mut credentials, mut is_encrypted) = (None, false);
        let parts: Vec<&str> = addresses.split(',').map(str::trim).collect();
        for (at, part) in parts.iter().enumerate() {
            let url = if part.contains("://") { part.to_string() } else { format!("disque://{part}") };
            let url: ServerUrl = url.parse().map_err(|fault: super::url::UrlError| Error::BadAddress {
                // All that stands before a later @ may be a password with a comma in it.
                address: match parts[at + 1..].iter().any(|later| later.contains('@')) {
                    true => format!("(entry {} of the list)", at + 1),
                    false => without_secrets(part).to_owned(),
                },
                reason: fault.to_string(),
            })?;
            credentials = credentials.or(url.credentials);
            is_encrypted |= url.is_encrypted;
            seeds.push(url.address);
        }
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
        })
    }

    /// Bounds each attempt to connect, and each step of the handshake. 3 s unless said otherwise.
    #[must_use]
    pub fn connect_timeout(self, connect_timeout: Duration) -> Config {
        Config { connect_timeout, ..self }
    }

    /// Bounds the wait for a reply, beyond the time that the command itself may take (the timeouts of GETJOB and
    /// ADDJOB). 10 s unless said otherwise.
    #[must_use]
    pub fn reply_timeout(self, reply_timeout: Duration) -> Config {
        Config { reply_timeout, ..self }
    }

    /// How often all known nodes are tried before giving up, with doubling pauses of 50 ms to 2 s between. 5 unless
    /// said otherwise, at least 1.
    #[must_use]
    pub fn rounds(self, rounds: u32) -> Config {
        Config { rounds: rounds.max(1), ..self }
    }

    /// How old the knowledge about the cluster may become before the node is asked again, so that a client leaves a
    /// node that is leaving. 10 s unless said otherwise.
    #[must_use]
    pub fn refresh(self, refresh: Duration) -> Config {
        Config { refresh, ..self }
    }

    /// Encrypts connections, and believes servers that the authorities in this file vouch for (PEM), instead of those that
    /// the system trusts.
    #[must_use]
    pub fn authorities(self, file: impl Into<PathBuf>) -> Config {
        let trust = Trust { authorities: Some(file.into()), ..self.tls.unwrap_or_default() };
        Config { tls: Some(trust), ..self }
    }

    /// Encrypts connections, and shows servers that ask for it this certificate (PEM), with its key.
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
    fn a_bad_address_is_named_without_its_password() {
        let error = Config::new("a:1,disque://u:secret@h:0").expect_err("port 0");
        assert!(
            error.to_string().starts_with("\"h:0\" is no address of a server: the port must be"),
            "{error}"
        );
        assert!(Config::new("").is_err());
    }
}
