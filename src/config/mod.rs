//! The parameter table behind the file, the command line, CONFIG and disque.conf.
//!
//! `parameters.rs` declares every parameter once, with its type, default, limits, and explanation. From that
//! come the struct [`Configuration`], which the rest of the server reads fields of, and all texts that name
//! parameters. [`Config`], [`Parameter`] and [`load`] are the interface of release 0.2, which cannot gain members.
//!
//! This room applies nothing: it does not enter `dir`, open `logfile`, raise the limit of descriptors or
//! rename commands. It reads no files either, but for [`read_source`]; [`parse`] gets that passed. Rewriting
//! is text to text; the caller writes the file.
//!
//! Invariants:
//! * A [`Configuration`] only ever holds values that its table takes; a refused change leaves it as it was.
//! * What a value is printed as, in CONFIG GET or in a file, reads as the same value.
//! * No text, of any bytes, makes it panic.
//!
//! Where it differs from RC1: numbers and units are strict (RC1 reads `timeout abc` as 0 and `5tb` as 5
//! bytes); the file and CONFIG SET take the same values; `maxmemory 0` means no limit;
//! `tcp-keepalive` is a number of seconds everywhere; patterns of CONFIG GET ignore case.

mod access;
mod bind;
mod client_memory;
mod error;
mod kinds;
mod load;
mod manual;
mod parameters;
mod reference;
mod released;
mod retired;
mod rewrite;
mod sample;
mod secret;
mod seeds;
mod system;
mod table;
mod tls;
mod words;

pub use crate::types::value::{ByteSize, Seconds, ValueError};
pub use bind::{BindAddress, BindAddresses};
pub use client_memory::ClientMemory;
pub use error::{ConfigError, Place, Problem, SetError, Source, Warning};
pub use kinds::{
    Directory, FileMode, FileName, FilePath, Fsync, Hertz, KeepAlive, LogFormat, LogLevel, OutputLimit,
    Password, SlowerThan,
};
pub use load::{Invocation, ReadSource, RenamedCommand, Startup, parse};
pub use manual::manual;
pub use parameters::{Configuration, Setting};
pub use released::{Config, Loaded, Parameter, ParameterSet, Section, StartAction, load};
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
    /// The part that the engine needs. After a change, tell the engine if this differs from before.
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

    /// Whether clients of other machines are refused, since nobody has thought of them yet.
    pub fn refuses_other_machines(&self) -> bool {
        self.protected_mode && self.requirepass.bytes().is_none() && self.bind.addresses().is_empty()
    }

    /// The port on which the other nodes connect; `None` if no TCP port is listened on, since a node that nobody
    /// can name cannot be in a cluster.
    pub fn bus_port(&self) -> Option<u16> {
        let port = self.client_port();
        (port != 0).then(|| announced(self.cluster_port, port + BUS_PORT_OFFSET))
    }

    /// The port by which clients and other nodes know this one: that for encrypted connections, if it is the only one.
    pub fn client_port(&self) -> u16 {
        announced(self.port, self.tls_port)
    }

    /// The port that TLS clients are told, if it is not the announced client port.
    pub(crate) fn separate_tls_port(&self) -> Option<u16> {
        // A mapped client port says nothing about how the TLS port is mapped.
        let is_separate = self.port != 0 && self.cluster_announce_port == 0;
        let port = announced(self.cluster_announce_tls_port, if is_separate { self.tls_port } else { 0 });
        (port != 0).then_some(port)
    }

    /// Where a file is whose path an operator gave: relative paths start from `dir`.
    pub fn path_of(&self, path: &Path) -> PathBuf {
        self.dir.path().join(path)
    }
}

/// The number that is announced, unless it is 0, else the real one.
fn announced(number: u16, real: u16) -> u16 {
    if number == 0 { real } else { number }
}

#[cfg(test)]
mod tests;
