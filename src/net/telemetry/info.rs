//! INFO, and the statistics that the metrics share with it.

use std::path::Path;

use super::Telemetry;
use crate::admin::{
    self, AofFacts, BusFacts, ClientFacts, ClusterFacts, CpuFacts, HealthFacts, InfoSource, JobCounts,
    Loading, MemoryFacts, NameFacts, ReserveStats, ServerFacts,
};
use crate::command::COMMANDS;
use crate::config::Configuration;
use crate::engine::{Engine, EvictionPolicy};
use crate::net::process;
use crate::resp::Value;
use crate::types::{Args, SpillStats, UnixMillis};

/// The allocator name in INFO. The standard library uses the platform's allocator.
const ALLOCATOR: &str = "libc";

/// The statistics of the other subsystems.
pub(in crate::net) struct OwnerStats<'a> {
    pub(in crate::net) clients: ClientFacts,
    pub(in crate::net) bus: BusFacts<'a>,
    pub(in crate::net) loading: Option<Loading>,
    pub(in crate::net) aof: AofFacts,
    pub(in crate::net) spill: SpillStats,
    pub(in crate::net) reserve: Option<ReserveStats>,
}

impl Telemetry {
    /// Brings the rates and the memory peak up to date before they are reported.
    pub(in crate::net) fn refresh(&mut self, engine: &Engine, now: UnixMillis) {
        // This advances the clock of the per-second rates.
        self.traffic.turn(now);
        self.saw_memory(engine.memory_use().total());
    }

    /// Builds the reply to INFO.
    pub(in crate::net) fn info(
        &self,
        source: InfoSource<'_>,
        args: &Args<'_>,
        config: &Configuration,
        config_path: Option<&Path>,
        client_memory: u64,
    ) -> Value {
        let os = process::os_name();
        let executable = std::env::current_exe().map(|path| path.display().to_string()).unwrap_or_default();
        let config_file = config_path.map(|path| path.display().to_string()).unwrap_or_default();
        let server = ServerFacts {
            os: &os,
            multiplexing_api: if cfg!(target_os = "linux") { "epoll" } else { "kqueue" },
            process_id: std::process::id(),
            run_id: &self.run_id,
            tcp_port: config.client_port(),
            hz: u32::from(config.hz.0),
            executable: &executable,
            config_file: &config_file,
            ..source.server
        };
        let memory = MemoryFacts {
            rss: process::resident_bytes(),
            allocator: ALLOCATOR,
            clients: client_memory,
            maxmemory_policy: match config.maxmemory_policy {
                EvictionPolicy::Acks => "acks",
                EvictionPolicy::NoEviction => "noeviction",
            },
            ..source.memory
        };
        Value::bulk(admin::render(&InfoSource { server, memory, ..source }, args.iter().skip(1)))
    }

    /// Collects the statistics that INFO and the metrics share.
    pub(in crate::net) fn info_source<'a>(
        &'a self,
        owners: OwnerStats<'a>,
        engine: &Engine,
        config: &'a Configuration,
        now: UnixMillis,
    ) -> InfoSource<'a> {
        let (sys_micros, user_micros) = process::cpu_micros();
        let names: Vec<&str> = COMMANDS.iter().map(|spec| spec.name).collect();
        // `counts` is in the order of `JobState::ALL`.
        let (counts, shortage) = (engine.job_counts(), engine.monitoring().replica_shortage());
        InfoSource {
            now,
            server: ServerFacts {
                started: self.started,
                dropped_log_lines: self.log.dropped_lines(),
                ..ServerFacts::default()
            },
            clients: owners.clients,
            memory: MemoryFacts {
                used: engine.memory_use().total(),
                peak: self.used_memory_peak,
                maxmemory: config.maxmemory.0,
                ..MemoryFacts::default()
            },
            registered_jobs: engine.job_count() as u64,
            jobs: Some(JobCounts {
                wait_repl: counts[0],
                active: counts[1],
                queued: counts[2],
                acked: counts[3],
                ended: engine.ended(),
            }),
            registered_queues: engine.queue_count() as u64,
            names: name_stats(engine),
            loading: owners.loading,
            aof: owners.aof,
            traffic: &self.traffic,
            loop_turns: &self.turns,
            cpu: CpuFacts { sys_micros, user_micros },
            cluster: cluster_stats(engine, config),
            bus: owners.bus,
            commands: self.stats.used(&names),
            memory_parts: Some(engine.monitoring().memory_parts()),
            unmatched_jobs: Some(engine.monitoring().unmatched_jobs()),
            spill: Some(owners.spill),
            reserve: owners.reserve,
            unmet_seeds: Some(engine.unmet_seeds()),
            health: Some(HealthFacts {
                conditions: self.conditions.active(),
                under_replicated_jobs: shortage.jobs,
                is_counting_replicas: shortage.is_outdated,
                unreplicated_jobs: engine.monitoring().unreplicated_jobs(),
                is_bootstrapping: engine.monitoring().is_bootstrapping(),
                unverified_nodes: engine.monitoring().unverified_nodes(),
                zone: config.cluster_zone.as_str(),
            }),
        }
    }
}

fn name_stats(engine: &Engine) -> NameFacts {
    let (keys, schedules) = (engine.key_totals(), engine.schedule_totals());
    NameFacts {
        schedules: schedules.active as u64,
        scheduled_jobs: schedules.added,
        keys_new: keys.added,
        keys_known: keys.found,
    }
}

fn cluster_stats(engine: &Engine, config: &Configuration) -> ClusterFacts {
    let info = engine.cluster_info();
    ClusterFacts {
        bus_port: config.bus_port().unwrap_or(0),
        known_nodes: info.known_nodes,
        reachable_nodes: info.reachable_nodes,
        state: info.state(),
        translated_nodes: info.translated_nodes,
        size: info.size,
        matching_sent: info.matching_sent,
        jobs_came: info.jobs_came,
        jobs_went: info.jobs_went,
    }
}
