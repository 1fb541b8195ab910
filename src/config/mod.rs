//! The parameter table behind the file, the command line, CONFIG and disque.conf.
//!
//! `parameters.rs` declares every parameter once, with its type, default, limits and explanation. The struct
//! [`Configuration`], which the rest of the server reads, and all texts that list parameters are generated from it.
//!
//! This module applies no settings: it does not change to `dir`, open `logfile`, raise the descriptor limit or rename
//! commands. Its only I/O is [`read_source`], which the caller passes to [`parse`]. A rewrite turns the old text into
//! the new one, and the caller writes the file.
//!
//! Invariants:
//! * A [`Configuration`] holds only values that the table accepts. A refused change leaves it unchanged.
//! * A value printed by CONFIG GET or written to a file parses back to the same value.
//! * No input, whatever its bytes, causes a panic.
//!
//! Where it differs from Disque 1.0-rc1 (RC1): numbers and units are strict (RC1 reads `timeout abc` as 0 and
//! `5tb` as 5 bytes); the file and CONFIG SET take the same values; `maxmemory 0` means no limit;
//! `tcp-keepalive` is a number of seconds everywhere; patterns of CONFIG GET ignore case.

mod access;
mod bind;
mod client_memory;
mod error;
mod kinds;
mod load;
#[cfg(feature = "internals")]
mod manual;
mod parameters;
mod prefixes;
mod reference;
mod retired;
mod rewrite;
#[cfg(feature = "internals")]
mod sample;
mod secret;
mod seeds;
mod system;
mod table;
mod tls;
mod value_warnings;
mod words;

pub use crate::types::value::{ByteSize, Seconds, ValueError};
pub use bind::{BindAddress, BindAddresses};
pub use client_memory::ClientMemory;
pub use error::{ConfigError, Place, Problem, SetError, Source, Warning};
pub use kinds::{
    DebugClients, Directory, FileMode, FileName, FilePath, Fsync, Hertz, KeepAlive, LogFormat, LogLevel,
    OutputLimit, Password, SlowerThan,
};
pub use load::{Invocation, ReadSource, RenamedCommand, Startup, parse};
#[cfg(feature = "internals")]
pub use manual::manual;
pub use parameters::{Configuration, Setting};
pub use prefixes::QueuePrefixes;
#[cfg(feature = "internals")]
pub use sample::sample;
pub use secret::{ClusterAuth, ClusterName, ClusterSecret};
pub use seeds::{AnnouncedIp, Hostname, Seed, Seeds};
pub use system::read_source;
pub use table::{Change, SettingSet};
pub use tls::{TlsAuthClients, TlsCluster, TlsProtocols};

use std::path::{Path, PathBuf};

use crate::engine::EngineSettings;
use crate::types::limits::BUS_PORT_OFFSET;

impl Configuration {
    /// Returns the settings that the engine needs. After a change, pass them to the engine again if they differ.
    pub fn engine(&self) -> EngineSettings {
        EngineSettings {
            port: announced(self.cluster_announce_port, self.client_port()),
            bus_port: announced(self.cluster_announce_bus_port, self.bus_port().unwrap_or(0)),
            announce_ip: self.cluster_announce_ip.0,
            maxmemory: self.maxmemory.0,
            maxmemory_policy: self.maxmemory_policy,
            node_timeout: self.cluster_node_timeout,
            default_replicate_min: self.default_replicate_min,
        }
    }

    /// Whether protected mode refuses remote clients, because there is no password and `bind` has a wildcard.
    pub fn refuses_other_machines(&self) -> bool {
        self.protected_mode && self.requirepass.bytes().is_none() && self.bind.has_wildcard()
    }

    /// Whether protected mode refuses them on the HTTP port, which a wildcard in `http-bind` exposes too.
    pub(crate) fn refuses_other_machines_over_http(&self) -> bool {
        let has_wildcard = self.bind.has_wildcard() || self.http_bind.has_wildcard();
        self.protected_mode && self.requirepass.bytes().is_none() && has_wildcard
    }

    /// The cluster bus port. `None` if there is no TCP client port, since a node without an address cannot join a
    /// cluster.
    pub fn bus_port(&self) -> Option<u16> {
        let port = self.client_port();
        (port != 0).then(|| announced(self.cluster_port, port + BUS_PORT_OFFSET))
    }

    /// The port by which clients and other nodes know this node: `port`, or `tls-port` if `port` is 0.
    pub fn client_port(&self) -> u16 {
        announced(self.port, self.tls_port)
    }

    /// The port announced to TLS clients, if it differs from the announced client port.
    pub(crate) fn separate_tls_port(&self) -> Option<u16> {
        // A mapped client port says nothing about how the TLS port is mapped.
        let is_separate = self.port != 0 && self.cluster_announce_port == 0;
        let port = announced(self.cluster_announce_tls_port, if is_separate { self.tls_port } else { 0 });
        (port != 0).then_some(port)
    }

    /// Resolves a configured path. Relative paths start from `dir`.
    pub fn path_of(&self, path: &Path) -> PathBuf {
        self.dir.path().join(path)
    }
}

/// Returns `number`, or `real` if `number` is 0, which means unset.
fn announced(number: u16, real: u16) -> u16 {
    if number == 0 { real } else { number }
}

#[cfg(test)]
mod tests;
