//! The released API of `admin` (INFO and metrics), as a facade over the server's internal types (see
//! `compat/mod.rs`).
//!
//! Programs construct the released structs, so these cannot gain fields. `to_core` converts one to the
//! server's own struct, and leaves the later fields empty.

use crate::admin::{
    AofFacts, BusFacts, ClientFacts, ClusterFacts, CommandUse, CpuFacts, Histogram, HttpFacts, JobCounts,
    Loading, MemoryFacts, NameFacts, NodeCounts, ServerFacts, Traffic, internal,
};
use crate::types::UnixMillis;

/// The data from which INFO is rendered.
#[derive(Clone, Debug)]
pub struct InfoSource<'a> {
    /// The time of the request. [`Traffic::turn`] must have been called with it.
    pub now: UnixMillis,
    /// The process.
    pub server: ServerFacts<'a>,
    /// The connections.
    pub clients: ClientFacts,
    /// The memory.
    pub memory: MemoryFacts<'a>,
    /// Jobs that this node knows, in any state.
    pub registered_jobs: u64,
    /// The jobs by state, if they are counted.
    pub jobs: Option<JobCounts>,
    /// Queues in memory, empty ones included.
    pub registered_queues: u64,
    /// Schedules and unique jobs.
    pub names: NameFacts,
    /// How far the AOF is loaded, if it is being loaded.
    pub loading: Option<Loading>,
    /// The append-only file.
    pub aof: AofFacts,
    /// Totals and rates.
    pub traffic: &'a Traffic,
    /// The durations of the event loop's iterations.
    pub loop_turns: &'a Histogram,
    /// The processor.
    pub cpu: CpuFacts,
    /// The other nodes.
    pub cluster: ClusterFacts,
    /// The links to them.
    pub bus: BusFacts<'a>,
    /// The commands that ran, in the order to show.
    pub commands: Vec<CommandUse<'a>>,
}

/// The data from which the metrics of a node are rendered.
#[derive(Clone, Debug)]
pub struct MetricsSource<'a> {
    /// The data of INFO.
    pub info: InfoSource<'a>,
    /// Whether this node is leaving its cluster.
    pub leaving: bool,
    /// The nodes of the cluster by their state as this node sees it.
    pub nodes: NodeCounts,
    /// The statistics of the HTTP server.
    pub http: &'a HttpFacts,
}

impl<'a> InfoSource<'a> {
    fn to_core(&self) -> internal::InfoSource<'a> {
        internal::InfoSource {
            now: self.now,
            server: self.server.clone(),
            clients: self.clients,
            memory: self.memory,
            registered_jobs: self.registered_jobs,
            jobs: self.jobs,
            registered_queues: self.registered_queues,
            names: self.names,
            loading: self.loading,
            aof: self.aof,
            traffic: self.traffic,
            loop_turns: self.loop_turns,
            cpu: self.cpu,
            cluster: self.cluster,
            bus: self.bus,
            commands: self.commands.clone(),
            memory_parts: None,
            unmatched_jobs: None,
            unmet_seeds: None,
            health: None,
            spill: None,
            reserve: None,
        }
    }
}

/// Renders the named sections of INFO, each once and in their fixed order. Unknown sections are ignored.
///
/// `default` and no name mean all sections but commandstats, `all` and `everything` mean all.
pub fn render<'a>(source: &InfoSource<'_>, sections: impl Iterator<Item = &'a [u8]>) -> String {
    internal::render(&source.to_core(), sections)
}

/// Renders the metrics of the node.
pub fn node_metrics(source: &MetricsSource<'_>) -> String {
    let mut text = internal::node_metrics(&internal::MetricsSource {
        info: source.info.to_core(),
        leaving: source.leaving,
        nodes: source.nodes,
        http: source.http,
        refused_scheduled_jobs: 0,
        certificate_expiry: None,
    });
    // The released source has no data for this metric family and those after it.
    text.truncate(text.rfind("# HELP disque_memory_part_bytes ").expect("the family exists"));
    text
}
