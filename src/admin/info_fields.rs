//! Describes the fields of INFO for the manual. A test checks that the table matches what INFO prints.

use std::fmt::Write as _;

/// A section of INFO, and what its fields mean, in the order in which they are printed.
pub(super) struct Section {
    pub(super) name: &'static str,
    /// A note on when the section, or part of it, appears. Empty if it always does.
    when: &'static str,
    /// Name and meaning.
    pub(super) fields: &'static [(&'static str, &'static str)],
}

/// All sections but `commandstats`, whose fields are named after commands.
pub(super) const SECTIONS: [Section; 11] = [
    Section {
        name: "server",
        when: "",
        fields: &[
            ("disque_version", "server version"),
            ("disque_git_sha1", "always `00000000`"),
            ("disque_git_dirty", "always 0"),
            ("disque_build_id", "always 0"),
            ("os", "operating system and architecture"),
            ("arch_bits", "pointer width"),
            ("multiplexing_api", "`epoll` on Linux, and `kqueue` on macOS"),
            ("gcc_version", "always `none`"),
            ("process_id", "process ID"),
            ("run_id", "random ID that changes at every start"),
            ("tcp_port", "client port"),
            ("uptime_in_seconds", "uptime"),
            ("uptime_in_days", "uptime in days"),
            ("hz", "has no effect"),
            ("executable", "path of the binary"),
            ("config_file", "path of the configuration file, if any"),
            ("redis_version", "version reported for Redis clients"),
            ("redis_mode", "always `standalone`"),
            ("disque_compatible_version", "the Disque version that this server is compatible with"),
        ],
    },
    Section {
        name: "clients",
        when: "",
        fields: &[
            ("connected_clients", "client connections"),
            ("client_longest_output_list", "longest reply buffer, in blocks"),
            ("client_biggest_input_buf", "largest request buffer, in bytes"),
            ("blocked_clients", "clients waiting for a job or for replication"),
            ("maxclients", "effective connection limit"),
            ("paused_timeout_milliseconds", "remaining time of `CLIENT PAUSE`"),
        ],
    },
    Section {
        name: "memory",
        when: "",
        fields: &[
            ("used_memory", "bytes that `maxmemory` limits: the sum of `mem_jobs` to `mem_fragmentation`"),
            ("used_memory_human", "the same, with a unit"),
            ("used_memory_rss", "resident set size"),
            ("used_memory_peak", "peak of `used_memory`"),
            ("used_memory_peak_human", "the same, with a unit"),
            ("mem_fragmentation_ratio", "`used_memory_rss` divided by `used_memory`"),
            ("mem_allocator", "always `libc`"),
            ("mem_clients_normal", "bytes of client buffers; limited by `maxmemory-clients`"),
            ("maxmemory", "limit in bytes; 0 means none"),
            ("maxmemory_human", "the same, with a unit"),
            ("maxmemory_policy", "`acks` or `noeviction`"),
            ("mem_jobs", "records and bodies of jobs; a shared body counts once"),
            ("mem_job_options", "their attributes, keys, groups and errors"),
            ("mem_reserved", "reserved for their outcomes and for pending fan-out"),
            ("mem_outcomes", "outcomes of finished jobs, and keys within their window"),
            ("mem_results", "results in outcomes"),
            ("mem_retained", "jobs retained by `keep-body`"),
            ("mem_tombstones", "IDs of recently ended jobs"),
            ("mem_queues", "queues, with their priorities, groups and limits"),
            ("mem_policies", "policies, bindings and schedules"),
            ("mem_blocked_clients", "state of blocked clients"),
            ("mem_bus", "bus buffers"),
            (
                "mem_fragmentation",
                "resident memory that no job can use, [beyond what is tolerated](../operations/sizing.md#memory)",
            ),
            ("evicted_results", "results evicted to make room for jobs"),
            ("evicted_outcomes", "whole outcomes evicted to make room for jobs"),
            ("shortened_errors", "jobs whose error text or history was shortened to make room for jobs"),
        ],
    },
    Section {
        name: "jobs",
        when: "",
        fields: &[
            ("registered_jobs", "jobs on this node, in any state"),
            ("jobs_wait_repl", "jobs awaiting replication"),
            ("jobs_active", "leased or delayed jobs, and replicas of jobs queued elsewhere"),
            ("jobs_queued", "jobs queued on this node"),
            ("jobs_acked", "acknowledged jobs that some holder has not confirmed"),
            ("jobs_ended_acknowledged", "jobs acknowledged here since startup"),
            ("jobs_ended_expired", "jobs that reached their TTL"),
            ("jobs_ended_deleted", "jobs removed by `DELJOB`"),
            ("jobs_ended_cancelled", "jobs ended by `CANCEL`"),
            ("jobs_ended_purged", "jobs ended by `QPURGE`, counted on one holder"),
            ("jobs_ended_moved", "jobs replaced by `MOVE`"),
            (
                "jobs_ended_evicted",
                "delivered at-most-once jobs, and results of Celery and Django, that were evicted",
            ),
            ("jobs_ended_dead", "dead-lettered jobs"),
            ("jobs_ended_dropped", "jobs dropped from a full queue"),
            ("jobs_ended_distributed", "jobs fanned out from a topic"),
            ("jobs_ended_unanswered", "prepared jobs that were never committed"),
            ("jobs_unmatched", "jobs that matched no binding of their topic"),
        ],
    },
    Section {
        name: "queues",
        when: "",
        fields: &[("registered_queues", "queues on this node, including empty ones")],
    },
    Section {
        name: "persistence",
        when: "The fields from `aof_current_size` to `aof_disk_low` appear while the AOF is in use, and `loading_*` while it loads.",
        fields: &[
            ("loading", "1 while the AOF is loading"),
            ("aof_enabled", "1 while the AOF is in use; 0 during loading"),
            ("aof_state", "`off`, `on`, or `wait-rewrite` until the first base is complete"),
            ("aof_rewrite_in_progress", "1 during a rewrite"),
            ("aof_rewrite_scheduled", "1 if a requested rewrite has not begun"),
            ("aof_last_rewrite_time_sec", "duration of the last rewrite, or -1"),
            ("aof_current_rewrite_time_sec", "duration of the running rewrite, or -1"),
            ("aof_last_bgrewrite_status", "`ok`, or `err` if the last rewrite failed"),
            ("aof_last_write_status", "`ok`, or `err` while writes fail"),
            ("aof_current_size", "size in bytes"),
            ("aof_base_size", "size after the last rewrite or at startup"),
            ("aof_pending_rewrite", "the same as `aof_rewrite_scheduled`"),
            ("aof_buffer_length", "bytes not yet written"),
            ("aof_rewrite_buffer_length", "bytes of the rewrite not yet written"),
            ("aof_pending_bio_fsync", "1 during an fsync"),
            ("aof_delayed_fsync", "writes that waited for an fsync"),
            ("aof_load_damages", "corrupt regions skipped at startup"),
            ("aof_load_cut_bytes", "bytes truncated at startup"),
            ("aof_disk_free", "free bytes on its disk"),
            ("aof_disk_reserve", "bytes that must stay free to finish the existing jobs"),
            ("aof_disk_low", "1 while only that reserve is left, and new jobs are refused"),
            (
                "spill_status",
                "`off`, `ok`, `full` at `spill-max-bytes`, `disk-full`, or `error` while writes fail",
            ),
            ("spill_bodies", "jobs and retained jobs whose bodies are on disk"),
            ("spill_live_bytes", "bytes of segments that these need"),
            ("spill_disk_bytes", "size of all segments"),
            ("spill_max_bytes", "the limit for that size"),
            ("spill_segments", "segment files"),
            ("spill_written_bytes", "bytes written to segments since startup"),
            ("spill_reads", "reads of spilled bodies since startup"),
            ("spill_cached_reads", "those that the page cache served without waiting"),
            ("spill_pending_reads", "reads that wait for the disk"),
            ("spill_read_errors", "reads that the system refused"),
            ("spill_corrupt_bodies", "replicas dropped because their bodies were corrupt"),
            ("loading_start_time", "start of loading, in Unix seconds"),
            ("loading_total_bytes", "bytes to load"),
            ("loading_loaded_bytes", "bytes loaded"),
            ("loading_loaded_perc", "percentage loaded"),
            ("loading_eta_seconds", "estimated time remaining"),
        ],
    },
    Section {
        name: "stats",
        when: "Totals count from startup or `CONFIG RESETSTAT`.",
        fields: &[
            ("total_connections_received", "connections accepted"),
            ("total_commands_processed", "commands executed"),
            ("instantaneous_ops_per_sec", "current throughput in commands per second"),
            ("total_net_input_bytes", "bytes read from clients"),
            ("total_net_output_bytes", "bytes written to clients"),
            ("instantaneous_input_kbps", "current KiB read per second"),
            ("instantaneous_output_kbps", "current KiB written per second"),
            ("rejected_connections", "connections refused by `maxclients`"),
            ("latest_fork_usec", "always 0"),
            ("loop_turns", "event loop iterations"),
            ("loop_turn_p50_usec", "median iteration time"),
            ("loop_turn_p99_usec", "99th percentile iteration time"),
            ("loop_turn_max_usec", "longest iteration"),
            ("log_dropped_lines", "lines that the log could not take, since startup"),
        ],
    },
    Section {
        name: "replication",
        when: "",
        fields: &[("role", "always `master`, for Redis load balancers"), ("connected_slaves", "always 0")],
    },
    Section {
        name: "cpu",
        when: "",
        fields: &[
            ("used_cpu_sys", "system CPU seconds"),
            ("used_cpu_user", "user CPU seconds"),
            ("used_cpu_sys_children", "always 0.00"),
            ("used_cpu_user_children", "always 0.00"),
        ],
    },
    Section {
        name: "cluster",
        when: "`CONFIG RESETSTAT` resets the fields from `cluster_stats_bytes_sent` on.",
        fields: &[
            ("cluster_bus_port", "bus port, or 0"),
            ("cluster_known_nodes", "known nodes, including this one and handshakes"),
            ("cluster_reachable_nodes", "other nodes that have not failed and are not leaving"),
            ("cluster_size", "members, including this node and failed ones"),
            ("cluster_state", "`ok`, or `fail` if the cluster rejects this node"),
            ("cluster_translated_nodes", "members that connect through NAT"),
            ("cluster_links_own", "established outbound links"),
            ("cluster_links_connecting", "outbound links being opened"),
            ("cluster_links_peer", "inbound links"),
            ("cluster_links_sealed", "links authenticated by `cluster-secret`"),
            ("cluster_links_tls", "links that use TLS"),
            ("cluster_links_output_bytes", "bytes waiting to be sent"),
            ("cluster_jobs_came", "jobs imported for local workers"),
            ("cluster_jobs_went", "jobs exported to other nodes' workers"),
            ("cluster_matching_sent", "routing messages sent"),
            ("cluster_stats_bytes_sent", "bytes sent"),
            ("cluster_stats_bytes_received", "bytes received"),
            ("cluster_stats_frames_sent", "frames sent; one may hold many messages"),
            ("cluster_stats_frames_received", "frames received, including dropped ones"),
            ("cluster_stats_messages_sent", "messages sent"),
            ("cluster_stats_messages_received", "messages received"),
            ("cluster_frames_dropped_version", "frames with another protocol version"),
            ("cluster_frames_dropped_unknown_type", "frames of an unknown type"),
            ("cluster_frames_dropped_length", "frames with a wrong length"),
            ("cluster_frames_dropped_identity", "frames with a malformed ID"),
            ("cluster_frames_dropped_job", "frames with a malformed job"),
            ("cluster_frames_dropped_checksum", "frames with a wrong checksum"),
            ("cluster_frames_dropped_batch", "batches with a malformed message"),
            ("cluster_frames_dropped_distrusted", "frames that failed authentication"),
            ("cluster_links_cut_garbage", "links closed for invalid framing"),
            ("cluster_links_cut_stalled", "links closed for a stalled or oversized frame"),
            ("cluster_links_cut_overflow", "links closed because too much waited to be sent"),
            ("cluster_links_cut_too_many", "links closed because there were too many"),
            ("cluster_links_cut_distrusted", "links closed for failed authentication"),
            (
                "cluster_unmet_seeds",
                "seeds that a new node has not met, while it lacks nodes for three replicas",
            ),
        ],
    },
    Section {
        name: "health",
        when: "Each active [condition](../operations/monitoring.md#conditions) adds a field such as `condition_disk_full`, with its start \
               (`since`, in Unix seconds), `cause` and `remedy`. These texts have colons only if the section is requested by \
               its name.",
        fields: &[
            ("health_conditions", "number of active conditions"),
            (
                "under_replicated_jobs",
                "jobs with too few replicas; each counts at one node, so add up all nodes",
            ),
            ("counting_replicas", "1 while that number may be too low, just after a node has come or gone"),
            ("unreplicated_jobs", "retryable jobs with a single replica, which would be lost with this node"),
            ("bootstrapping", "1 while a node that started without its jobs waits for its replicas"),
            ("unverified_nodes", "members that may hold the last replica of a job, since another was lost"),
            ("cluster_zone", "the node's `cluster-zone`, if it has one"),
        ],
    },
];

/// The fields of INFO, section by section, for the manual.
pub fn info_manual() -> String {
    let mut text = String::new();
    for Section { name, when, fields } in &SECTIONS {
        let gap = if text.is_empty() { "" } else { "\n" };
        let when = if when.is_empty() { String::new() } else { format!("{when}\n\n") };
        writeln!(text, "{gap}## INFO {name}\n\n{when}| Field | Meaning |\n| --- | --- |").expect(ENDLESS);
        for (field, meaning) in *fields {
            writeln!(text, "| `{field}` | {meaning} |").expect(ENDLESS);
        }
    }
    text
}

/// Why writing to a `String` cannot fail.
const ENDLESS: &str = "a String takes everything";
