//! The part of the configuration that the engine needs.

use std::net::IpAddr;

use crate::types::Millis;

/// What may be evicted when memory runs short (`maxmemory-policy`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvictionPolicy {
    /// Acknowledged jobs, and delivered at-most-once jobs.
    Acks,
    /// Nothing: refuse new jobs at once.
    NoEviction,
}

/// Settings of the engine; all may change at run time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineSettings {
    /// The client port that is announced to others.
    pub port: u16,
    /// The bus port that is announced to others.
    pub bus_port: u16,
    /// The address that is announced to other nodes. With `None`, they use the source address of this node's
    /// links.
    pub announce_ip: Option<IpAddr>,
    /// Bytes that jobs and queues may use; 0 means no limit.
    pub maxmemory: u64,
    /// What to evict above 95 % of `maxmemory`.
    pub maxmemory_policy: EvictionPolicy,
    /// How long a node may be silent before it is suspected to fail.
    pub node_timeout: Millis,
    /// The minimum number of replicas that an ADDJOB without REPLICATE accepts while nodes are down.
    pub default_replicate_min: u16,
}

impl Default for EngineSettings {
    fn default() -> EngineSettings {
        EngineSettings {
            port: 7711,
            bus_port: 17711,
            announce_ip: None,
            maxmemory: 1 << 30,
            maxmemory_policy: EvictionPolicy::Acks,
            node_timeout: Millis(15_000),
            default_replicate_min: 2,
        }
    }
}
