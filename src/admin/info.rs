//! Formats the reply to INFO from the statistics that the I/O layer collects.
//!
//! Sections, fields and their order follow Disque 1.0 RC1. Newer fields come at the end of their section. No value
//! contains `#`, because some clients split the text at that character.

mod health;
mod page;

use self::page::Page;
use super::bus_traffic::BusTraffic;
use super::command_stats::CommandUse;
use super::conditions::HealthFacts;
use super::histogram::Histogram;
use super::reserve::ReserveStats;
use super::traffic::Traffic;
use crate::types::{Ended, MemoryParts, SpillStats, UnixMillis};

/// All the data that INFO reports.
#[derive(Clone, Debug)]
pub(crate) struct InfoSource<'a> {
    /// The time of the request. [`Traffic::turn`] must already have been called with it.
    pub(crate) now: UnixMillis,
    /// The process.
    pub(crate) server: ServerFacts<'a>,
    /// The connections.
    pub(crate) clients: ClientFacts,
    /// The memory.
    pub(crate) memory: MemoryFacts<'a>,
    /// Jobs that this node knows, in any state.
    pub(crate) registered_jobs: u64,
    /// Job counts by state, if available.
    pub(crate) jobs: Option<JobCounts>,
    /// Queues in memory, empty ones included.
    pub(crate) registered_queues: u64,
    /// Schedules and unique jobs.
    pub(crate) names: NameFacts,
    /// How far the AOF is loaded, if it is being loaded.
    pub(crate) loading: Option<Loading>,
    /// The append-only file.
    pub(crate) aof: AofFacts,
    /// Totals and rates.
    pub(crate) traffic: &'a Traffic,
    /// The durations of the event-loop iterations.
    pub(crate) loop_turns: &'a Histogram,
    /// CPU time.
    pub(crate) cpu: CpuFacts,
    /// The other nodes.
    pub(crate) cluster: ClusterFacts,
    /// The bus links to the other nodes.
    pub(crate) bus: BusFacts<'a>,
    /// The commands that ran, in the order to show.
    pub(crate) commands: Vec<CommandUse<'a>>,
    /// What uses the memory, if known.
    pub(crate) memory_parts: Option<MemoryParts>,
    /// How many jobs have matched no binding of their topic, if known.
    pub(crate) unmatched_jobs: Option<u64>,
    /// The bodies on disk, if known.
    pub(crate) spill: Option<SpillStats>,
    /// The disk of the AOF, while that is in use.
    pub(crate) reserve: Option<ReserveStats>,
    /// How many seed nodes a new node has not yet contacted, if known.
    pub(crate) unmet_seeds: Option<u16>,
    /// What is wrong with the node, if known.
    pub(crate) health: Option<HealthFacts<'a>>,
}

/// Statistics of schedules and of unique (deduplicated) jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NameFacts {
    /// Schedules that are not paused.
    pub schedules: u64,
    /// Jobs that this node has added for them.
    pub scheduled_jobs: u64,
    /// Jobs added with a new deduplication key.
    pub keys_new: u64,
    /// Requests to add a job whose deduplication key already existed.
    pub keys_known: u64,
}

/// The process and its machine.
#[derive(Clone, Debug, Default)]
pub struct ServerFacts<'a> {
    /// The first 8 digits of the commit, if known.
    pub git_sha1: Option<&'a str>,
    /// Whether the sources differed from that commit.
    pub git_dirty: bool,
    /// Identifies the build.
    pub build_id: u64,
    /// System name, release and machine.
    pub os: &'a str,
    /// How the event loop waits: `epoll`, `kqueue`.
    pub multiplexing_api: &'a str,
    /// The process ID.
    pub process_id: u32,
    /// 40 hex digits, new at every start.
    pub run_id: &'a str,
    /// The client port.
    pub tcp_port: u16,
    /// When the server started.
    pub started: UnixMillis,
    /// The parameter `hz`.
    pub hz: u32,
    /// Absolute path of the program.
    pub executable: &'a str,
    /// Absolute path of the configuration, or empty.
    pub config_file: &'a str,
    /// How many lines of the log could not be written.
    pub dropped_log_lines: u64,
}

/// Client connections; links between nodes do not count.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClientFacts {
    /// How many there are.
    pub connected: u64,
    /// The longest reply buffer of any client, in blocks.
    pub longest_output_list: u64,
    /// The largest request buffer of any client, in bytes.
    pub biggest_input_buf: u64,
    /// How many wait in GETJOB or in a replicating ADDJOB.
    pub blocked: u64,
    /// The parameter `maxclients`.
    pub maxclients: u64,
    /// For how many milliseconds clients are still paused; 0 if they are not.
    pub paused_ms: u64,
}

/// Memory, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemoryFacts<'a> {
    /// In use, the number that `maxmemory` limits.
    pub used: u64,
    /// The resident set size.
    pub rss: u64,
    /// The peak of `used`.
    pub peak: u64,
    /// The allocator's name.
    pub allocator: &'a str,
    /// Used by client buffers.
    pub clients: u64,
    /// The limit; 0 means none.
    pub maxmemory: u64,
    /// What happens at the limit: `acks`, `noeviction`.
    pub maxmemory_policy: &'a str,
}

/// The jobs of this node by state.
#[derive(Clone, Copy, Debug, Default)]
pub struct JobCounts {
    /// Waiting for replication.
    pub wait_repl: u64,
    /// Delivered or delayed, not in a queue of this node.
    pub active: u64,
    /// In a queue of this node.
    pub queued: u64,
    /// Acknowledged but not yet deleted.
    pub acked: u64,
    /// How many have ended since the start, and why.
    pub ended: Ended,
}

/// How far the AOF is loaded.
#[derive(Clone, Copy, Debug)]
pub struct Loading {
    /// When it began.
    pub started: UnixMillis,
    /// Size of the file.
    pub total_bytes: u64,
    /// How much of it is done.
    pub loaded_bytes: u64,
}

/// The append-only file.
#[derive(Clone, Copy, Debug, Default)]
pub struct AofFacts {
    /// Whether it is written.
    pub state: AofState,
    /// Whether it is being rewritten.
    pub rewrite_in_progress: bool,
    /// Whether a requested rewrite has yet to start.
    pub rewrite_scheduled: bool,
    /// Seconds that the last rewrite took, if there was one.
    pub last_rewrite_secs: Option<u64>,
    /// Seconds since the running rewrite began, if one runs.
    pub current_rewrite_secs: Option<u64>,
    /// Whether the last rewrite failed.
    pub last_rewrite_failed: bool,
    /// Whether the last write failed.
    pub last_write_failed: bool,
    /// Shown unless the state is off.
    pub details: AofDetails,
}

/// Whether the append-only file is written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AofState {
    /// The AOF is disabled.
    #[default]
    Off,
    /// The AOF is enabled.
    On,
    /// The AOF was enabled, and its initial rewrite is still running.
    WaitRewrite,
}

/// Statistics that are reported only while the append-only file is in use.
#[derive(Clone, Copy, Debug, Default)]
pub struct AofDetails {
    /// Bytes in the file.
    pub current_size: u64,
    /// Bytes in it after the last rewrite or at the start.
    pub base_size: u64,
    /// Whether a rewrite is due.
    pub pending_rewrite: bool,
    /// Bytes that wait to be written.
    pub buffer_length: u64,
    /// Bytes that wait to be written to the file of a running rewrite.
    pub rewrite_buffer_length: u64,
    /// Corrupt regions that were skipped while the files were loaded.
    pub load_damages: u64,
    /// Bytes truncated from the ends of the files while they were loaded.
    pub load_cut_bytes: u64,
    /// Requested fsyncs that have not completed.
    pub pending_fsync: u64,
    /// Writes that had to wait for a sync.
    pub delayed_fsync: u64,
}

/// Processor time of the process, in microseconds. There are no child processes.
#[derive(Clone, Copy, Debug, Default)]
pub struct CpuFacts {
    /// Time in kernel mode.
    pub sys_micros: u64,
    /// Time in user mode.
    pub user_micros: u64,
}

/// What this node knows of its cluster.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClusterFacts {
    /// The port for other nodes; 0 if there is none.
    pub bus_port: u16,
    /// Nodes in the table, handshakes and this node included.
    pub known_nodes: u64,
    /// Other nodes that could store a replica.
    pub reachable_nodes: u64,
    /// `ok`, or `fail` if no other node regards this one as a member.
    pub state: &'static str,
    /// Members that connect from an address other than their known one, as happens behind NAT.
    pub translated_nodes: u64,
    /// Members, this node and failing ones included.
    pub size: u64,
    /// Messages sent to route jobs to workers, since startup.
    pub matching_sent: u64,
    /// Jobs imported from the queues of other nodes, since startup.
    pub jobs_came: u64,
    /// Jobs exported to other nodes.
    pub jobs_went: u64,
}

/// The links between this node and others.
#[derive(Clone, Copy, Debug)]
pub struct BusFacts<'a> {
    /// Links that this node opened and that are connected.
    pub links_own: u64,
    /// Links that are being connected.
    pub links_connecting: u64,
    /// Links that other nodes opened.
    pub links_peer: u64,
    /// Bytes that wait to be sent.
    pub output_bytes: u64,
    /// Inbound and outbound links on which both ends have authenticated with the cluster secret.
    pub links_sealed: u64,
    /// Links on which the peer has presented a node certificate.
    pub links_tls: u64,
    /// Totals.
    pub traffic: &'a BusTraffic,
}

/// Renders the named sections of INFO, each once and in the standard order. Unknown names are ignored.
///
/// `default` and no name mean all sections but commandstats, `all` and `everything` mean all.
pub(crate) fn render<'a>(source: &InfoSource<'_>, sections: impl Iterator<Item = &'a [u8]>) -> String {
    let mut wanted: Vec<Vec<u8>> = sections.map(<[u8]>::to_ascii_lowercase).collect();
    if wanted.is_empty() {
        wanted.push(b"default".to_vec());
    }
    let mut page = Page::default();
    for (name, in_default, write) in SECTIONS {
        let includes = |word: &Vec<u8>| match word.as_slice() {
            b"default" => in_default,
            b"all" | b"everything" => true,
            word => word == name.as_bytes(),
        };
        if wanted.iter().any(includes) {
            page.is_section_named = wanted.iter().any(|word| word == name.as_bytes());
            write(source, &mut page);
        }
    }
    page.text
}

type WriteSection = fn(&InfoSource<'_>, &mut Page);

/// For each section: its name, whether `default` includes it, and the function that writes it.
const SECTIONS: [(&str, bool, WriteSection); 12] = [
    ("server", true, server),
    ("clients", true, clients),
    ("memory", true, memory),
    ("jobs", true, jobs),
    ("queues", true, queues),
    ("persistence", true, persistence),
    ("stats", true, stats),
    ("replication", true, replication),
    ("cpu", true, cpu),
    ("cluster", true, cluster),
    ("health", true, health::write),
    ("commandstats", false, command_stats),
];

fn server(source: &InfoSource<'_>, page: &mut Page) {
    let server = &source.server;
    let uptime = source.now.since(server.started).0 / 1000;
    page.section("Server");
    page.field("disque_version", env!("CARGO_PKG_VERSION"));
    page.field("disque_git_sha1", server.git_sha1.unwrap_or("00000000"));
    page.flag("disque_git_dirty", server.git_dirty);
    page.field("disque_build_id", format_args!("{:x}", server.build_id));
    page.field("os", server.os);
    page.field("arch_bits", usize::BITS);
    page.field("multiplexing_api", server.multiplexing_api);
    // No part of the server is compiled by gcc. The field stays, because RC1 has it and programs may read it.
    page.field("gcc_version", "none");
    page.field("process_id", server.process_id);
    page.field("run_id", server.run_id);
    page.field("tcp_port", server.tcp_port);
    page.field("uptime_in_seconds", uptime);
    page.field("uptime_in_days", uptime / 86_400);
    page.field("hz", server.hz);
    page.field("executable", server.executable);
    page.field("config_file", server.config_file);
    // Redis clients and dashboards decide by these two fields which commands they use.
    page.field("redis_version", "7.2.0");
    page.field("redis_mode", "standalone");
    page.field("disque_compatible_version", "1.0-rc1");
}

fn clients(source: &InfoSource<'_>, page: &mut Page) {
    let clients = &source.clients;
    page.section("Clients");
    page.field("connected_clients", clients.connected);
    page.field("client_longest_output_list", clients.longest_output_list);
    page.field("client_biggest_input_buf", clients.biggest_input_buf);
    page.field("blocked_clients", clients.blocked);
    page.field("maxclients", clients.maxclients);
    page.field("paused_timeout_milliseconds", clients.paused_ms);
}

fn memory(source: &InfoSource<'_>, page: &mut Page) {
    let memory = &source.memory;
    page.section("Memory");
    page.field("used_memory", memory.used);
    page.field("used_memory_human", human(memory.used));
    page.field("used_memory_rss", memory.rss);
    page.field("used_memory_peak", memory.peak);
    page.field("used_memory_peak_human", human(memory.peak));
    page.field("mem_fragmentation_ratio", format_args!("{:.2}", ratio(memory.rss, memory.used)));
    page.field("mem_allocator", memory.allocator);
    page.field("mem_clients_normal", memory.clients);
    page.field("maxmemory", memory.maxmemory);
    page.field("maxmemory_human", human(memory.maxmemory));
    page.field("maxmemory_policy", memory.maxmemory_policy);
    source.memory_parts.iter().for_each(|parts| memory_parts(parts, page));
}

fn memory_parts(parts: &MemoryParts, page: &mut Page) {
    for (part, bytes) in parts.named() {
        page.field(&format!("mem_{part}"), bytes);
    }
    page.field("evicted_results", parts.evicted_results);
    page.field("evicted_outcomes", parts.evicted_outcomes);
    page.field("shortened_errors", parts.shortened_errors);
}

fn spill(facts: &SpillStats, page: &mut Page) {
    page.field("spill_status", facts.state.word());
    page.field("spill_bodies", facts.bodies);
    page.field("spill_live_bytes", facts.live_bytes);
    page.field("spill_disk_bytes", facts.disk_bytes);
    page.field("spill_max_bytes", facts.max_bytes);
    page.field("spill_segments", facts.segments);
    page.field("spill_written_bytes", facts.written_bytes);
    page.field("spill_reads", facts.reads);
    page.field("spill_cached_reads", facts.cached_reads);
    page.field("spill_pending_reads", facts.pending_reads);
    page.field("spill_read_errors", facts.read_errors);
    page.field("spill_corrupt_bodies", facts.corrupt_bodies);
}

fn jobs(source: &InfoSource<'_>, page: &mut Page) {
    page.section("Jobs");
    page.field("registered_jobs", source.registered_jobs);
    if let Some(jobs) = source.jobs {
        page.field("jobs_wait_repl", jobs.wait_repl);
        page.field("jobs_active", jobs.active);
        page.field("jobs_queued", jobs.queued);
        page.field("jobs_acked", jobs.acked);
        for (reason, count) in jobs.ended.iter() {
            page.field(&format!("jobs_ended_{}", reason.word()), count);
        }
    }
    if let Some(count) = source.unmatched_jobs {
        page.field("jobs_unmatched", count);
    }
}

fn queues(source: &InfoSource<'_>, page: &mut Page) {
    page.section("Queues");
    page.field("registered_queues", source.registered_queues);
}

fn persistence(source: &InfoSource<'_>, page: &mut Page) {
    let aof = &source.aof;
    // While it is being loaded, nothing is appended.
    let state = if source.loading.is_some() { AofState::Off } else { aof.state };
    page.section("Persistence");
    page.flag("loading", source.loading.is_some());
    page.flag("aof_enabled", state != AofState::Off);
    page.field("aof_state", state.name());
    page.flag("aof_rewrite_in_progress", aof.rewrite_in_progress);
    page.flag("aof_rewrite_scheduled", aof.rewrite_scheduled);
    page.secs("aof_last_rewrite_time_sec", aof.last_rewrite_secs);
    page.secs("aof_current_rewrite_time_sec", aof.current_rewrite_secs);
    page.status("aof_last_bgrewrite_status", aof.last_rewrite_failed);
    page.status("aof_last_write_status", aof.last_write_failed);
    if state != AofState::Off {
        let details = &aof.details;
        page.field("aof_current_size", details.current_size);
        page.field("aof_base_size", details.base_size);
        page.flag("aof_pending_rewrite", details.pending_rewrite);
        page.field("aof_buffer_length", details.buffer_length);
        page.field("aof_rewrite_buffer_length", details.rewrite_buffer_length);
        page.field("aof_pending_bio_fsync", details.pending_fsync);
        page.field("aof_delayed_fsync", details.delayed_fsync);
        page.field("aof_load_damages", details.load_damages);
        page.field("aof_load_cut_bytes", details.load_cut_bytes);
    }
    if let Some(reserve) = source.reserve {
        page.field("aof_disk_free", reserve.free_bytes);
        page.field("aof_disk_reserve", reserve.reserve_bytes);
        page.flag("aof_disk_low", reserve.is_low);
    }
    if let Some(loading) = source.loading {
        page.field("loading_start_time", loading.started.secs());
        page.field("loading_total_bytes", loading.total_bytes);
        page.field("loading_loaded_bytes", loading.loaded_bytes);
        let loaded = ratio(loading.loaded_bytes, loading.total_bytes) * 100.0;
        page.field("loading_loaded_perc", format_args!("{loaded:.2}"));
        page.field("loading_eta_seconds", loading.eta_secs(source.now));
    }
    source.spill.iter().for_each(|facts| spill(facts, page));
}

fn stats(source: &InfoSource<'_>, page: &mut Page) {
    let (traffic, turns) = (source.traffic, source.loop_turns);
    page.section("Stats");
    page.field("total_connections_received", traffic.connections());
    page.field("total_commands_processed", traffic.commands());
    page.field("instantaneous_ops_per_sec", traffic.commands_per_sec());
    page.field("total_net_input_bytes", traffic.input());
    page.field("total_net_output_bytes", traffic.output());
    page.field("instantaneous_input_kbps", format_args!("{:.2}", traffic.input_kib_per_sec()));
    page.field("instantaneous_output_kbps", format_args!("{:.2}", traffic.output_kib_per_sec()));
    page.field("rejected_connections", traffic.rejected());
    // The AOF is rewritten without fork.
    page.field("latest_fork_usec", 0);
    page.field("loop_turns", turns.total());
    page.field("loop_turn_p50_usec", turns.quantile(500));
    page.field("loop_turn_p99_usec", turns.quantile(990));
    page.field("loop_turn_max_usec", turns.max());
    page.field("log_dropped_lines", source.server.dropped_log_lines);
}

/// Reports the role `master`. Redis load balancers use it to find a server that accepts writes, and every node does.
fn replication(_: &InfoSource<'_>, page: &mut Page) {
    page.section("Replication");
    page.field("role", "master");
    page.field("connected_slaves", 0);
}

fn cpu(source: &InfoSource<'_>, page: &mut Page) {
    let secs = |micros: u64| format!("{:.2}", micros as f64 / 1e6);
    page.section("CPU");
    page.field("used_cpu_sys", secs(source.cpu.sys_micros));
    page.field("used_cpu_user", secs(source.cpu.user_micros));
    page.field("used_cpu_sys_children", secs(0));
    page.field("used_cpu_user_children", secs(0));
}

fn cluster(source: &InfoSource<'_>, page: &mut Page) {
    let (cluster, bus) = (&source.cluster, &source.bus);
    page.section("Cluster");
    page.field("cluster_bus_port", cluster.bus_port);
    page.field("cluster_known_nodes", cluster.known_nodes);
    page.field("cluster_reachable_nodes", cluster.reachable_nodes);
    page.field("cluster_size", cluster.size);
    page.field("cluster_state", cluster.state);
    page.field("cluster_translated_nodes", cluster.translated_nodes);
    page.field("cluster_links_own", bus.links_own);
    page.field("cluster_links_connecting", bus.links_connecting);
    page.field("cluster_links_peer", bus.links_peer);
    page.field("cluster_links_sealed", bus.links_sealed);
    page.field("cluster_links_tls", bus.links_tls);
    page.field("cluster_links_output_bytes", bus.output_bytes);
    page.field("cluster_jobs_came", cluster.jobs_came);
    page.field("cluster_jobs_went", cluster.jobs_went);
    page.field("cluster_matching_sent", cluster.matching_sent);
    bus.traffic.fields().for_each(|(name, total)| page.field(&name, total));
    source.unmet_seeds.iter().for_each(|seeds| page.field("cluster_unmet_seeds", seeds));
}

fn command_stats(source: &InfoSource<'_>, page: &mut Page) {
    page.section("Commandstats");
    source.commands.iter().for_each(|command| page.line(format_args!("{command}")));
}

impl AofState {
    fn name(self) -> &'static str {
        match self {
            AofState::Off => "off",
            AofState::On => "on",
            AofState::WaitRewrite => "wait-rewrite",
        }
    }
}

impl Loading {
    /// Estimates the remaining seconds from the average speed so far. Returns 1 until the speed can be measured.
    fn eta_secs(&self, now: UnixMillis) -> u64 {
        let elapsed = now.since(self.started).0 / 1000;
        if elapsed == 0 || self.loaded_bytes == 0 {
            return 1;
        }
        let rest = u128::from(self.total_bytes.saturating_sub(self.loaded_bytes));
        u64::try_from(u128::from(elapsed) * rest / u128::from(self.loaded_bytes)).unwrap_or(u64::MAX)
    }
}

/// Formats a byte count in human-readable form: `512B`, `809.60K`, `1.00G`.
fn human(bytes: u64) -> String {
    if bytes < 1024 {
        return format!("{bytes}B");
    }
    // The power of 1024: 1 for K, up to 5 for P.
    let step = (bytes.ilog2() / 10).min(5);
    let unit = ["K", "M", "G", "T", "P"][step as usize - 1];
    format!("{:.2}{unit}", bytes as f64 / (1u64 << (10 * step)) as f64)
}

/// Returns `part / whole`, or 0 if `whole` is 0.
fn ratio(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 / whole as f64 }
}

#[cfg(test)]
mod tests;
