//! The node-wide metric families.

use super::text::Samples;
use super::{Metric, MetricKind, MetricsSource, family};
use crate::admin::conditions::ConditionCode;
use crate::admin::info::AofState;
use crate::types::{SpillState, SpillStats};

/// A metric, and the function that writes its samples.
pub(super) struct Family {
    pub(super) metric: Metric,
    pub(super) samples: fn(&MetricsSource<'_>, &mut Samples<'_>),
}

/// Exponents of the bucket bounds for event-loop iterations: powers of two from 32 µs to about a second.
const TURN_BOUND_BITS: std::ops::RangeInclusive<u32> = 5..=20;

/// New families go at the end.
pub(super) const FAMILIES: &[Family] = &[
    family!(Gauge "disque_build_info" ["version"]
        "Always 1; labelled with the server version.",
        |_, out| out.labelled(&[("version", env!("CARGO_PKG_VERSION"))], 1)),
    family!(Gauge "disque_loading" [""]
        "Whether the AOF is loading.",
        |source, out| out.flag(source.info.loading.is_some())),
    family!(Gauge "disque_loading_bytes" [""]
        "Size of the AOF being loaded, or 0.",
        |source, out| out.int(source.info.loading.map_or(0, |loading| loading.total_bytes))),
    family!(Gauge "disque_loading_loaded_bytes" [""]
        "Bytes of the AOF loaded so far.",
        |source, out| out.int(source.info.loading.map_or(0, |loading| loading.loaded_bytes))),
    family!(Gauge "disque_leaving" [""]
        "Whether this node is leaving the cluster.",
        |source, out| out.flag(source.leaving)),
    family!(Gauge "disque_clients_connected" [""]
        "Connected clients.",
        |source, out| out.int(source.info.clients.connected)),
    family!(Gauge "disque_clients_blocked" [""]
        "Clients waiting for a job or for replication.",
        |source, out| out.int(source.info.clients.blocked)),
    family!(Gauge "disque_clients_max" [""]
        "Connection limit (maxclients).",
        |source, out| out.int(source.info.clients.maxclients)),
    family!(Counter "disque_connections_total" [""]
        "Client connections accepted.",
        |source, out| out.int(source.info.traffic.connections())),
    family!(Counter "disque_connections_rejected_total" [""]
        "Connections refused by maxclients.",
        |source, out| out.int(source.info.traffic.rejected())),
    family!(Counter "disque_commands_total" [""]
        "Commands executed.",
        |source, out| out.int(source.info.traffic.commands())),
    family!(Counter "disque_command_calls_total" ["command"]
    "Calls by command.",
    |source, out| {
        source.info.commands.iter().for_each(|used| out.labelled(&[("command", used.name)], used.calls));
    }),
    family!(Counter "disque_command_seconds_total" ["command"]
    "Execution time by command, sampled for short commands.",
    |source, out| {
        let seconds = |nanos: u64| nanos as f64 / 1e9;
        source.info.commands.iter().for_each(|used| {
            out.labelled(&[("command", used.name)], seconds(used.nanos));
        });
    }),
    family!(Counter "disque_net_input_bytes_total" [""]
        "Bytes received from clients.",
        |source, out| out.int(source.info.traffic.input())),
    family!(Counter "disque_net_output_bytes_total" [""]
        "Bytes sent to clients.",
        |source, out| out.int(source.info.traffic.output())),
    family!(Gauge "disque_memory_used_bytes" [""]
        "Memory counted against maxmemory.",
        |source, out| out.int(source.info.memory.used)),
    family!(Gauge "disque_memory_used_peak_bytes" [""]
        "Peak memory counted against maxmemory.",
        |source, out| out.int(source.info.memory.peak)),
    family!(Gauge "disque_memory_max_bytes" [""]
        "Memory limit (maxmemory); 0 means none.",
        |source, out| out.int(source.info.memory.maxmemory)),
    family!(Gauge "disque_jobs" ["state"]
        "Jobs on this node by state: wait-repl, active, queued, acked.",
        jobs),
    family!(Counter "disque_jobs_ended_total" ["reason"]
    "Jobs ended, by reason: acknowledged, expired, dead, dropped and others.",
    |source, out| {
        let ended = source.info.jobs.unwrap_or_default().ended;
        ended.iter().for_each(|(reason, count)| out.labelled(&[("reason", reason.word())], count));
    }),
    family!(Counter "disque_unique_jobs_total" ["state"]
    "ADDJOB calls with DEDUP, by outcome: new or known.",
    |source, out| {
        out.labelled(&[("state", "new")], source.info.names.keys_new);
        out.labelled(&[("state", "known")], source.info.names.keys_known);
    }),
    family!(Gauge "disque_schedules" [""]
        "Active schedules.",
        |source, out| out.int(source.info.names.schedules)),
    family!(Counter "disque_scheduled_jobs_total" [""]
        "Jobs that this node added for schedules.",
        |source, out| out.int(source.info.names.scheduled_jobs)),
    family!(Gauge "disque_queues" [""]
        "Queues, including empty ones.",
        |source, out| out.int(source.info.registered_queues)),
    family!(Gauge "disque_aof_enabled" [""]
        "Whether the AOF is enabled.",
        |source, out| out.flag(source.info.aof.state != AofState::Off)),
    family!(Gauge "disque_aof_write_failing" [""]
        "Whether AOF writes are failing.",
        |source, out| out.flag(source.info.aof.last_write_failed)),
    family!(Gauge "disque_aof_rewrite_failed" [""]
        "Whether the last AOF rewrite failed.",
        |source, out| out.flag(source.info.aof.last_rewrite_failed)),
    family!(Gauge "disque_aof_rewrite_in_progress" [""]
        "Whether an AOF rewrite is running.",
        |source, out| out.flag(source.info.aof.rewrite_in_progress)),
    family!(Gauge "disque_aof_rewrite_last_duration_seconds" [""]
        "Duration of the last AOF rewrite, or 0.",
        |source, out| out.int(source.info.aof.last_rewrite_secs.unwrap_or(0))),
    family!(Gauge "disque_aof_size_bytes" [""]
        "Size of the AOF.",
        |source, out| out.int(source.info.aof.details.current_size)),
    family!(Gauge "disque_aof_base_size_bytes" [""]
        "Size of the AOF after the last rewrite or at startup.",
        |source, out| out.int(source.info.aof.details.base_size)),
    family!(Gauge "disque_aof_buffer_bytes" [""]
        "Bytes waiting to be written to the AOF.",
        |source, out| out.int(source.info.aof.details.buffer_length)),
    family!(Counter "disque_aof_fsync_delayed_total" [""]
        "AOF writes that waited for an fsync.",
        |source, out| out.int(source.info.aof.details.delayed_fsync)),
    family!(Histogram "disque_loop_turn_seconds" [""]
        "Duration of event loop iterations, excluding idle time.",
        turns),
    family!(Gauge "disque_loop_turn_max_seconds" [""]
        "Longest event loop iteration.",
        |source, out| out.float(source.info.loop_turns.max() as f64 / 1e6)),
    family!(Gauge "disque_cluster_nodes" ["state"]
    "Nodes, including this one, by state: good, suspected, failing, handshake.",
    |source, out| {
        let nodes = &source.nodes;
        let states = [
            ("good", nodes.good),
            ("suspected", nodes.suspected),
            ("failing", nodes.failing),
            ("handshake", nodes.handshakes),
        ];
        states.iter().for_each(|(state, count)| out.labelled(&[("state", state)], count));
    }),
    family!(Gauge "disque_cluster_nodes_leaving" [""]
        "Leaving nodes, including this one.",
        |source, out| out.int(source.nodes.leaving)),
    family!(Gauge "disque_cluster_reachable_nodes" [""]
        "Other nodes that have not failed and are not leaving.",
        |source, out| out.int(source.info.cluster.reachable_nodes)),
    family!(Gauge "disque_cluster_size" [""]
        "Members, including this node and failed ones.",
        |source, out| out.int(source.info.cluster.size)),
    family!(Gauge "disque_cluster_links" ["kind"]
    "Bus links by kind: own (outbound), connecting, peer (inbound).",
    |source, out| {
        let bus = &source.info.bus;
        let kinds =
            [("own", bus.links_own), ("connecting", bus.links_connecting), ("peer", bus.links_peer)];
        kinds.iter().for_each(|(kind, count)| out.labelled(&[("kind", kind)], count));
    }),
    family!(Gauge "disque_cluster_link_output_bytes" [""]
        "Bytes waiting to be sent to other nodes.",
        |source, out| out.int(source.info.bus.output_bytes)),
    family!(Counter "disque_cluster_sent_bytes_total" [""]
        "Bytes sent to other nodes.",
        |source, out| bus_total(source, "cluster_stats_bytes_sent", out)),
    family!(Counter "disque_cluster_received_bytes_total" [""]
        "Bytes received from other nodes.",
        |source, out| bus_total(source, "cluster_stats_bytes_received", out)),
    family!(Counter "disque_cluster_messages_sent_total" [""]
        "Messages sent to other nodes.",
        |source, out| bus_total(source, "cluster_stats_messages_sent", out)),
    family!(Counter "disque_cluster_messages_received_total" [""]
        "Messages received from other nodes.",
        |source, out| bus_total(source, "cluster_stats_messages_received", out)),
    family!(Counter "disque_cluster_frames_dropped_total" ["reason"]
        "Bus frames dropped, by reason.",
        |source, out| bus_totals(source, "cluster_frames_dropped_", out)),
    family!(Counter "disque_cluster_links_cut_total" ["reason"]
        "Bus links closed by this node, by reason.",
        |source, out| bus_totals(source, "cluster_links_cut_", out)),
    family!(Gauge "disque_uptime_seconds" [""]
        "Server uptime.",
        |source, out| out.int(source.info.now.since(source.info.server.started).0 / 1000)),
    family!(Counter "disque_http_requests_total" ["code"]
    "HTTP requests by status code.",
    |source, out| {
        for (code, count) in &source.http.requests {
            out.labelled(&[("code", &code.to_string())], count);
        }
    }),
    family!(Counter "disque_http_loop_seconds_total" [""]
        "Event loop time spent on HTTP requests.",
        |source, out| out.float(source.http.loop_nanos as f64 / 1e9)),
    family!(Gauge "disque_http_loop_max_seconds" [""]
        "Longest event loop stall caused by an HTTP request.",
        |source, out| out.float(source.http.longest_nanos as f64 / 1e9)),
    family!(Gauge "disque_memory_part_bytes" ["part"]
    "Memory counted against maxmemory, by use. The parts are the `mem_` fields of INFO.",
    |source, out| {
        let parts = source.info.memory_parts.unwrap_or_default().named();
        parts.into_iter().for_each(|(part, bytes)| out.labelled(&[("part", part)], bytes));
    }),
    family!(Counter "disque_jobs_unmatched_total" [""]
        "Jobs that matched no binding of their topic, and so reached no queue.",
        |source, out| out.int(source.info.unmatched_jobs.unwrap_or_default())),
    family!(Counter "disque_results_evicted_total" [""]
        "Results evicted to make room for jobs.",
        |source, out| out.int(source.info.memory_parts.unwrap_or_default().evicted_results)),
    family!(Counter "disque_outcomes_evicted_total" [""]
        "Whole outcomes evicted to make room for jobs.",
        |source, out| out.int(source.info.memory_parts.unwrap_or_default().evicted_outcomes)),
    family!(Counter "disque_errors_shortened_total" [""]
        "Jobs whose error text or history was shortened to make room for jobs.",
        |source, out| out.int(source.info.memory_parts.unwrap_or_default().shortened_errors)),
    family!(Counter "disque_scheduled_jobs_refused_total" [""]
        "Attempts of this node to add a job for a schedule that were refused. `CRON GET` shows why.",
        |source, out| out.int(source.refused_scheduled_jobs)),
    family!(Gauge "disque_tls_certificate_expiry_timestamp_seconds" [""]
        "When the certificate in use, its issuer or its authority in tls-ca-cert-file expires, in seconds since 1970. No sample without TLS.",
        |source, out| source.certificate_expiry.iter().for_each(|expiry| out.float(expiry.secs() as f64))),
    family!(Gauge "disque_spill_blocked" [""]
        "1 while no body can spill: `spill_status` is `full`, `disk-full` or `error`.",
        |source, out| out.int(u64::from(!matches!(spill(source).state, SpillState::Off | SpillState::Ok)))),
    family!(Gauge "disque_spill_bodies" [""]
        "Jobs and retained jobs whose bodies are on disk.",
        |source, out| out.int(spill(source).bodies)),
    family!(Gauge "disque_spill_live_bytes" [""]
        "Bytes of segments that these need.",
        |source, out| out.int(spill(source).live_bytes)),
    family!(Gauge "disque_spill_disk_bytes" [""]
        "Size of all segments.",
        |source, out| out.int(spill(source).disk_bytes)),
    family!(Gauge "disque_spill_max_bytes" [""]
        "The limit for that size.",
        |source, out| out.int(spill(source).max_bytes)),
    family!(Counter "disque_spill_written_bytes_total" [""]
        "Bytes written to segments.",
        |source, out| out.int(spill(source).written_bytes)),
    family!(Counter "disque_spill_reads_total" [""]
        "Reads of spilled bodies.",
        |source, out| out.int(spill(source).reads)),
    family!(Counter "disque_spill_cached_reads_total" [""]
        "Those that the page cache served without waiting.",
        |source, out| out.int(spill(source).cached_reads)),
    family!(Gauge "disque_spill_pending_reads" [""]
        "Reads that wait for the disk.",
        |source, out| out.int(spill(source).pending_reads)),
    family!(Counter "disque_spill_read_errors_total" [""]
        "Reads that the system refused.",
        |source, out| out.int(spill(source).read_errors)),
    family!(Counter "disque_spill_corrupt_bodies_total" [""]
        "Replicas dropped because their bodies were corrupt.",
        |source, out| out.int(spill(source).corrupt_bodies)),
    family!(Gauge "disque_aof_disk_free_bytes" [""]
        "Free space on the AOF's disk.",
        |source, out| out.int(source.info.reserve.unwrap_or_default().free_bytes)),
    family!(Gauge "disque_aof_disk_reserve_bytes" [""]
        "Space that must stay free to finish the existing jobs.",
        |source, out| out.int(source.info.reserve.unwrap_or_default().reserve_bytes)),
    family!(Gauge "disque_aof_disk_low" [""]
        "Whether only that reserve is left, so new jobs are refused.",
        |source, out| out.flag(source.info.reserve.unwrap_or_default().is_low)),
    family!(Gauge "disque_condition" ["code"]
    "1 while the node has the condition with this code. `INFO health` has its cause and remedy.",
    |source, out| {
        let active = source.info.health.unwrap_or_default().conditions;
        for code in ConditionCode::ALL {
            out.labelled(&[("code", code.word())], u8::from(active.iter().any(|found| found.code == code)));
        }
    }),
    family!(Gauge "disque_jobs_under_replicated" [""]
        "Jobs with too few replicas. Each job counts at one node.",
        |source, out| out.int(source.info.health.unwrap_or_default().under_replicated_jobs)),
    family!(Counter "disque_log_dropped_lines_total" [""] "Lines that the log could not take.",
        |source, out| out.int(source.info.server.dropped_log_lines)),
];

fn spill(source: &MetricsSource<'_>) -> SpillStats {
    source.info.spill.unwrap_or_default()
}

fn jobs(source: &MetricsSource<'_>, out: &mut Samples<'_>) {
    let jobs = source.info.jobs.unwrap_or_default();
    let states = [
        ("wait-repl", jobs.wait_repl),
        ("active", jobs.active),
        ("queued", jobs.queued),
        ("acked", jobs.acked),
    ];
    states.iter().for_each(|(state, count)| out.labelled(&[("state", state)], count));
}

/// Writes the histogram of the durations of event-loop iterations.
fn turns(source: &MetricsSource<'_>, out: &mut Samples<'_>) {
    let turns = source.info.loop_turns;
    for bits in TURN_BOUND_BITS {
        let bound = (1_u64 << bits) as f64 / 1e6;
        out.part("_bucket", &[("le", &bound.to_string())], turns.below(1 << bits));
    }
    out.part("_bucket", &[("le", "+Inf")], turns.total());
    out.part("_sum", &[], turns.sum() as f64 / 1e6);
    out.part("_count", &[], turns.total());
}

/// Writes the bus counter that has this field name in INFO.
fn bus_total(source: &MetricsSource<'_>, field: &str, out: &mut Samples<'_>) {
    let total = source.info.bus.traffic.fields().find(|(name, _)| name == field);
    out.int(total.expect("the totals of the bus have this field").1);
}

/// Writes the bus counters whose names begin with `prefix`. The rest of each name becomes the `reason` label.
fn bus_totals(source: &MetricsSource<'_>, prefix: &str, out: &mut Samples<'_>) {
    for (name, total) in source.info.bus.traffic.fields() {
        if let Some(reason) = name.strip_prefix(prefix) {
            out.labelled(&[("reason", reason)], total);
        }
    }
}
