//! The table of parameters: the one place where a parameter is declared.
//!
//! The file, the command line, CONFIG GET, SET and REWRITE, `--help` and `disque.conf` all come from these
//! rows. To add a parameter, add a row anywhere and read its field of [`Configuration`]. Then regenerate `disque.conf`
//! and the reference: `UPDATE_GOLDEN=1 cargo test --lib --test docs`.
//!
//! A row has the form `Variant = "name", field: Type = default, when it may change`, optionally followed by a
//! range and a check. `table.rs` has the macro. The comment of a row is its text in the manual.

use std::path::{Path, PathBuf};

use super::bind::BindAddresses;
use super::client_memory::ClientMemory;
use super::kinds::{
    DebugClients, Directory, FileMode, FileName, FilePath, Fsync, Hertz, KeepAlive, LogFormat, LogLevel,
    OutputLimit, Password, SlowerThan,
};
use super::prefixes::QueuePrefixes;
use super::secret::{ClusterAuth, ClusterName, ClusterSecret};
use super::seeds::{AnnouncedIp, Hostname, Seeds, Zone};
use super::table::{Change, Group, SettingSet, parameters};
use super::tls::{TlsAuthClients, TlsCluster, TlsProtocols};
use crate::engine::EvictionPolicy;
use crate::types::Millis;
use crate::types::limits::{
    DEFAULT_REPLICATE_MAX, DEFAULT_RESTART_HOLD, DEFAULT_TAKEOVER_TIMEOUT, MAX_CLIENT_PORT,
};
use crate::types::value::{ByteSize, Seconds, Value, ValueError, check_range};

/// The largest value of plain numbers: what Disque 1.0-rc1 held in its integers.
const MAX_INTEGER: u64 = i32::MAX as u64;

parameters! {
    "Network" {
        /// The TCP port for clients; 0 disables it.
        /// The cluster bus uses this port plus 10000, so the maximum is 55535. Open both between nodes.
        Port = "port", port: u16 = 7711, AtStart, in 0..=u64::from(MAX_CLIENT_PORT);

        /// Up to 16 IP addresses to listen on, or localhost, separated by spaces or commas; empty means all.
        /// Other nodes must reach at least one. * means all IPv4 addresses, and ::* all IPv6. A leading minus marks
        /// an address as optional.
        /// Example: bind 127.0.0.1 -::1 10.0.0.5
        Bind = "bind", bind: BindAddresses = BindAddresses::default(), AtStart;

        /// A Unix socket to listen on as well.
        /// A start removes a file at this path, unless a running server listens there.
        UnixSocket = "unixsocket", unixsocket: Option<PathBuf> = None, AtStart;

        /// The permissions of the Unix socket, in octal, such as 770; 0 keeps the system default.
        UnixSocketPerm = "unixsocketperm", unixsocketperm: FileMode = FileMode(0), AtStart;

        /// The length of the accept queue. Linux caps it at net.core.somaxconn.
        TcpBacklog = "tcp-backlog", tcp_backlog: u32 = 511, AtStart, in 0..=MAX_INTEGER;

        /// Seconds of silence before TCP keepalive probes start; 0 or no disables them, and yes means 300.
        /// An unreachable client is closed after twice this time. Until then it may receive a job, which stays
        /// leased for its retry time. A client that only stops reading stays connected. If it then becomes unreachable,
        /// noticing that can take six minutes.
        TcpKeepalive = "tcp-keepalive", tcp_keepalive: KeepAlive = KeepAlive(Seconds(60)), AtRunTime,
            in 0..=MAX_INTEGER;

        /// Close clients that are idle for this many seconds; 0 disables it. Blocked clients are not idle.
        Timeout = "timeout", timeout: Seconds = Seconds(0), AtRunTime, in 0..=MAX_INTEGER;

        /// The maximum number of connected clients.
        /// It is lowered, with a warning, if there are too few file descriptors.
        MaxClients = "maxclients", maxclients: u32 = 10_000, AtRunTime, in 1..=MAX_INTEGER;

        /// Close clients that read too slowly: normal HARD SOFT SECONDS; 0 means no limit.
        /// A client is closed when its pending output reaches HARD bytes, or stays above SOFT bytes for SECONDS.
        /// Example: client-output-buffer-limit normal 256mb 64mb 60
        ClientOutputBufferLimit = "client-output-buffer-limit", client_output_buffer_limit: OutputLimit =
            OutputLimit::default(), AtRunTime;
    }

    "Access" {
        /// Refuse remote clients while there is no password, and bind is empty or has a wildcard such as 0.0.0.0.
        /// On http-port, a wildcard in http-bind counts too, and only /health/* stays open.
        /// Without a cluster-secret, also refuse remote nodes that are no members, unless CLUSTER MEET or cluster-seeds
        /// has named them here.
        /// Disable it only if something else restricts access, such as a container network.
        ProtectedMode = "protected-mode", protected_mode: bool = true, AtRunTime;

        /// Which clients may run DEBUG, which can delete all jobs or crash the server: no, local or yes.
        /// Local clients connect from a loopback address or through the Unix socket.
        EnableDebugCommand = "enable-debug-command", enable_debug_command: DebugClients = DebugClients::Local, AtStart;

        /// The password for AUTH, up to 512 bytes; empty means none.
        /// Use a long random one. Without TLS it is sent in plaintext. A change affects only connections that have
        /// not authenticated. In a cluster, it needs a cluster-secret; see cluster-auth.
        RequirePass = "requirepass", requirepass: Password = Password::NONE, AtRunTime;

        /// A file that holds the password, read at startup and on SIGHUP.
        /// It overrides the environment variable DISQUE_REQUIREPASS, which overrides requirepass.
        RequirePassFile = "requirepass-file", requirepass_file: Option<PathBuf> = None, AtStart;

        /// A file of users. It must exist. While it is empty and nothing else restricts access, protected-mode refuses
        /// remote clients whatever bind is.
        /// ACL SAVE writes it, ACL LOAD reads it, and startup applies edited lines. If it has users but no line for
        /// default, only requirepass admits that user.
        AclFile = "aclfile", aclfile: Option<PathBuf> = None, AtStart;
    }

    "Audit log" {
        /// A file that records each command that changes the server, its users or whole queues.
        /// It contains no passwords or job bodies. SIGHUP reopens it.
        AuditLog = "audit-log", audit_log: Option<PathBuf> = None, AtStart;
    }

    "Encryption (TLS)" {
        /// The TLS port for clients; 0 disables it. Set port to 0 to allow only TLS.
        TlsPort = "tls-port", tls_port: u16 = 0, AtStart, in 0..=u64::from(MAX_CLIENT_PORT);

        /// The server's certificate chain, in PEM format.
        /// It is reloaded when it changes, on SIGHUP and when set, unless the new one is expired or not yet valid.
        TlsCertFile = "tls-cert-file", tls_cert_file: Option<PathBuf> = None, AtRunTime;

        /// The certificate's private key, in unencrypted PEM format.
        TlsKeyFile = "tls-key-file", tls_key_file: Option<PathBuf> = None, AtRunTime;

        /// The CA certificates that verify clients and other nodes, in PEM format.
        TlsCaCertFile = "tls-ca-cert-file", tls_ca_cert_file: Option<PathBuf> = None, AtRunTime;

        /// How often, in seconds, the three files above are checked for changes; 0 disables the check.
        TlsReloadInterval = "tls-reload-interval", tls_reload_interval: Seconds = Seconds(10), AtRunTime,
            in 0..=MAX_INTEGER;

        /// Whether clients need a certificate: yes, optional or no. It does not replace the password.
        TlsAuthClients = "tls-auth-clients", tls_auth_clients: TlsAuthClients = TlsAuthClients::Yes, AtRunTime;

        /// The accepted TLS versions: TLSv1.2, TLSv1.3 or both.
        TlsProtocols = "tls-protocols", tls_protocols: TlsProtocols = TlsProtocols::Both, AtRunTime;

        /// Whether the cluster bus uses mutual TLS: no, accept, connect or yes.
        /// The middle values migrate a running cluster: accept takes links with and without TLS, and connect also
        /// opens its own links with TLS.
        TlsCluster = "tls-cluster", tls_cluster: TlsCluster = TlsCluster::No, AtRunTime;

        /// Serve HTTPS on http-port. With tls-auth-clients yes, only /health/* works without a certificate.
        TlsHttp = "tls-http", tls_http: bool = false, AtRunTime;
    }

    "HTTP" {
        /// The HTTP port for /metrics, /health/live and /health/ready; 0 disables it.
        /// With requirepass or users, every path except /health/* needs basic authentication or a bearer token.
        HttpPort = "http-port", http_port: u16 = 0, AtStart;

        /// Up to 16 addresses for http-port, separated by spaces; "" means all.
        HttpBind = "http-bind", http_bind: BindAddresses = BindAddresses::loopback(), AtStart;

        /// Serve the web dashboard on http-port.
        /// It shows job bodies and can change jobs and queues. Without a password it is served only under an IP
        /// address or localhost.
        HttpPage = "http-page", http_page: bool = false, AtRunTime;

        /// Run commands sent to http-port, as JSON or as a path such as /addjob/emails/hello/0.
        /// Without a password, only local programs may send them. See docs/reference/http.md.
        HttpCommands = "http-commands", http_commands: bool = false, AtRunTime;

        /// How many queues, busiest first, get their own time series in /metrics. The others are summed.
        HttpMetricsQueues = "http-metrics-queues", http_metrics_queues: u32 = 1000, AtRunTime, in 0..=100_000;

        /// Prefixes whose queues share one time series in /metrics, such as the partitions of a task.
        /// Example: http-metrics-prefixes sync/* export/*
        HttpMetricsPrefixes = "http-metrics-prefixes", http_metrics_prefixes: QueuePrefixes = QueuePrefixes::default(),
            AtRunTime;
    }

    "Process, files and log" {
        /// The working directory, from which relative paths start.
        /// Each node needs its own, because it holds the node's identity in nodes.conf.
        Dir = "dir", dir: Directory = Directory::new(Path::new(".")), AtRunTime;

        /// The log file; empty means standard output. SIGHUP reopens it, for log rotation.
        LogFile = "logfile", logfile: Option<PathBuf> = None, AtStart;

        /// The log level: debug, verbose, notice or warning. Debug logs single jobs and is slow.
        LogLevel = "loglevel", loglevel: LogLevel = LogLevel::Notice, AtRunTime;

        /// The log format: plain, or json for one object per line.
        LogFormat = "log-format", log_format: LogFormat = LogFormat::Plain, AtStart;

        /// A file to write the process ID to; empty means none.
        PidFile = "pidfile", pidfile: Option<PathBuf> = None, AtStart;

        /// Allow core dumps. They contain passwords, keys and jobs.
        CoreDumps = "core-dumps", core_dumps: bool = false, AtStart;

        /// Must be no. To run in the background, use systemd or: setsid disque-server disque.conf &
        Daemonize = "daemonize", daemonize: bool = false, AtStart, check foreground_only;

        /// Has no effect, because timers fire when they are due. INFO reports it for Disque 1.0-rc1 tools.
        Hz = "hz", hz: Hertz = Hertz(10), AtRunTime;
    }

    "Memory" {
        /// The memory limit for jobs and queues; 0 means none.
        /// Above 75%, the node places new jobs on other nodes if it can. Above 95%, maxmemory-policy applies.
        /// Connection buffers are extra, so use two thirds of the memory available to the process. The default is
        /// lowered to that.
        MaxMemory = "maxmemory", maxmemory: ByteSize = ByteSize(1 << 30), AtRunTime;

        /// What to do when memory runs short: acks or noeviction.
        /// With acks, the node evicts the oldest results and delivered RETRY 0 jobs from 70% of maxmemory on, or 85%
        /// on a single node. Above 95% it evicts acknowledged jobs, which can cause a redelivery but loses no job.
        /// With noeviction, commands that need memory fail.
        MaxMemoryPolicy = "maxmemory-policy", maxmemory_policy: EvictionPolicy =
            EvictionPolicy::Acks, AtRunTime;

        /// The limit for all client buffers together, in bytes or as a percentage of maxmemory; 0 means none.
        /// Above it, the connections with the largest buffers are closed. It also caps the size of a job. A
        /// percentage gives at least 16mb.
        /// Example: maxmemory-clients 256mb
        MaxMemoryClients = "maxmemory-clients", maxmemory_clients: ClientMemory = ClientMemory::Percent(25),
            AtRunTime;
    }

    "Append-only file" {
        /// Log jobs to an append-only file (AOF), so that they survive a restart.
        /// With no, a job survives only while another node holds a replica.
        /// If the node has run on without its files, a start may be refused. To load them anyway, state yes explicitly.
        AppendOnly = "appendonly", appendonly: bool = true, AtRunTime;

        /// The prefix of the AOF's files in dir: NAME.N.base (snapshot) and NAME.N.log (later changes).
        /// A Disque 1.0-rc1 file called NAME is loaded if there is no base.
        AppendFileName = "appendfilename", appendfilename: FileName = FileName::new("disque.aof"), AtStart;

        /// When to fsync the AOF: always, everysec or no.
        /// A process crash loses nothing that was confirmed. A power loss loses nothing with always, a second or
        /// two with everysec, and about 30 seconds with no.
        AppendFsync = "appendfsync", appendfsync: Fsync = Fsync::EverySecond, AtRunTime;

        /// Sync a rewritten base only when it is complete. The log is still synced as usual.
        NoAppendFsyncOnRewrite = "no-appendfsync-on-rewrite", no_appendfsync_on_rewrite: bool = false,
            AtRunTime;

        /// Rewrite a partly dead AOF when it has grown by this percentage, and a mostly dead one anyway.
        /// 0 disables both. Lower values trade disk writes for smaller files.
        AutoAofRewritePercentage = "auto-aof-rewrite-percentage", auto_aof_rewrite_percentage: u32 = 100,
            AtRunTime, in 0..=MAX_INTEGER;

        /// The size below which the AOF is not rewritten automatically.
        AutoAofRewriteMinSize = "auto-aof-rewrite-min-size", auto_aof_rewrite_min_size: ByteSize =
            ByteSize(64 << 20), AtRunTime;

        /// Sync a rewritten base incrementally, which avoids one long disk stall.
        AofRewriteIncrementalFsync = "aof-rewrite-incremental-fsync", aof_rewrite_incremental_fsync: bool =
            true, AtRunTime;

        /// Start even if the end of the AOF is missing, as after a power loss.
        /// With no, repair it first with disque-check-aof --fix.
        AofLoadTruncated = "aof-load-truncated", aof_load_truncated: bool = true, AtRunTime;

        /// The disk space for job bodies that do not fit in memory; 0 keeps all bodies in memory.
        /// With the AOF, bodies move to files NAME.N.bodies while over half of maxmemory is in use. The default is
        /// lowered to half of the free space, and is 0 if dir is in memory (tmpfs).
        SpillMaxBytes = "spill-max-bytes", spill_max_bytes: ByteSize = ByteSize(100 << 30), AtRunTime;

        /// At the next start only, load the AOF regardless of appendonly, and queue all waiting jobs at once.
        /// For a planned restart: set it, then run CONFIG REWRITE and SHUTDOWN REWRITE-AOF.
        AofEnqueueJobsOnce = "aof-enqueue-jobs-once", aof_enqueue_jobs_once: bool = false, AtRunTime;
    }

    "Cluster" {
        /// Milliseconds without a response before a node is suspected of having failed.
        /// Keep it well above round trips and process pauses, and equal on all nodes.
        ClusterNodeTimeout = "cluster-node-timeout", cluster_node_timeout: Millis = Millis(15_000), AtRunTime,
            in 1..=MAX_INTEGER;

        /// The file with this node's identity and cluster state, relative to dir. Do not edit or share it.
        ClusterConfigFile = "cluster-config-file", cluster_config_file: FilePath =
            FilePath::new("nodes.conf"), AtStart;

        /// The cluster bus port; 0 means port plus 10000. Keep 0 in clusters with Disque 1.0-rc1 nodes.
        ClusterPort = "cluster-port", cluster_port: u16 = 0, AtStart;

        /// Nodes to join, as HOST:PORT with their client ports, separated by spaces or commas.
        /// All addresses of a name count. The list may include this node, so all nodes can share it. A node without
        /// peers retries within 30 seconds. Seeds must use the default bus port; otherwise use CLUSTER MEET.
        /// Example: cluster-seeds disque-0.example.com:7711 disque-1.example.com:7711 10.0.0.5:7711
        ClusterSeeds = "cluster-seeds", cluster_seeds: Seeds = Seeds::default(), AtStart;

        /// Nodes with different names refuse each other, which prevents accidental merges.
        /// A node without a name accepts all names except those that begin with restored:. The name is not a secret.
        ClusterName = "cluster-name", cluster_name: ClusterName = ClusterName::default(), AtRunTime;

        /// A shared secret that authenticates and encrypts the cluster bus: openssl rand -hex 32.
        /// A cluster whose clients must log in needs one. "OLD,NEW" accepts both and uses the first, for rotation; see
        /// docs/operations/security.md.
        ClusterSecret = "cluster-secret", cluster_secret: ClusterSecret = ClusterSecret::default(), AtRunTime;

        /// A file that holds the cluster secret, read at startup, on SIGHUP and when set.
        /// It overrides the environment variable DISQUE_CLUSTER_SECRET, which overrides cluster-secret.
        ClusterSecretFile = "cluster-secret-file", cluster_secret_file: Option<PathBuf> = None, AtRunTime;

        /// Whether other nodes must know the cluster secret: off, optional or required.
        /// With required, a node whose clients must log in joins no cluster without a secret or tls-cluster yes.
        /// The other values let anyone who reaches the bus port read all jobs. Use optional while adding a secret, and
        /// either with Disque 1.0-rc1 nodes.
        ClusterAuth = "cluster-auth", cluster_auth: ClusterAuth = ClusterAuth::Required, AtRunTime;

        /// The address to announce to nodes and clients; empty means the source address of this node's links.
        /// Set it behind NAT, such as container port mappings. Disque 1.0-rc1 nodes ignore it.
        ClusterAnnounceIp = "cluster-announce-ip", cluster_announce_ip: AnnouncedIp = AnnouncedIp(None),
            AtRunTime;

        /// The host name that HELLO gives clients in place of this node's address; empty means the address.
        /// Clients verify the node's TLS certificate against it. Nodes still connect to each other by address.
        ClusterAnnounceHostname = "cluster-announce-hostname", cluster_announce_hostname: Hostname =
            Hostname::default(), AtRunTime;

        /// This node's zone, such as a rack or an availability zone; empty means that it is a zone of its own.
        /// The replicas of each job are spread over at least two zones, so that the loss of one loses no job.
        ClusterZone = "cluster-zone", cluster_zone: Zone = Zone::default(), AtRunTime;

        /// The client port to announce; 0 means port.
        ClusterAnnouncePort = "cluster-announce-port", cluster_announce_port: u16 = 0, AtRunTime,
            in 0..=u64::from(MAX_CLIENT_PORT);

        /// The port that HELLO gives TLS clients.
        /// 0 means cluster-announce-port if that is set, else tls-port.
        ClusterAnnounceTlsPort = "cluster-announce-tls-port", cluster_announce_tls_port: u16 = 0, AtRunTime;

        /// The bus port to announce; 0 means the one that this node listens on.
        ClusterAnnounceBusPort = "cluster-announce-bus-port", cluster_announce_bus_port: u16 = 0, AtRunTime;

        /// The fewest replicas that ADDJOB without REPLICATE accepts while nodes are down.
        /// Such a job normally gets 3, or one per node in a smaller cluster. Missing replicas are created when
        /// nodes return. REPLICATE n always requires n.
        DefaultReplicateMin = "default-replicate-min", default_replicate_min: u16 = 2, AtRunTime,
            in 1..=u64::from(DEFAULT_REPLICATE_MAX);

        /// Take over the waiting jobs of a node as soon as it has stopped, refuses connections or has failed.
        /// A job that it delivered in its last second may then run twice. With "no", its jobs wait for their RETRY time.
        ClusterFastTakeover = "cluster-fast-takeover", cluster_fast_takeover: bool = true, AtRunTime;

        /// How many milliseconds a node may leave a ping unanswered before other nodes coordinate its limits.
        /// If a majority finds it silent, they take its jobs over too. Set the same value on all nodes.
        /// `cluster-node-timeout` applies if it is shorter.
        ClusterTakeoverTimeout = "cluster-takeover-timeout", cluster_takeover_timeout: Millis = DEFAULT_TAKEOVER_TIMEOUT, AtRunTime,
            in 500..=MAX_INTEGER;

/// How many milliseconds a restarted node holds back its replicated jobs while it reaches no other node.
        /// The others may have finished those jobs meanwhile. After this time the node delivers them anyway.
        ClusterRestartHold = "cluster-restart-hold", cluster_restart_hold: Millis = DEFAULT_RESTART_HOLD, AtRunTime,
            in 0..=MAX_INTEGER;

        /// Close a bus link when this many bytes wait to be sent on it; 0 means no limit.
        /// A link is also closed if its peer stays behind by a tenth of `maxmemory`, unless this is 0.
        /// The node reconnects and resends missing replicas.
        ClusterLinkSendbufLimit = "cluster-link-sendbuf-limit", cluster_link_sendbuf_limit: ByteSize =
            ByteSize(256 << 20), AtRunTime;
    }

    "Slow commands and latency" {
        /// Record commands that run for at least this many microseconds in SLOWLOG; -1 disables it.
        /// Time spent blocked does not count.
        SlowlogLogSlowerThan = "slowlog-log-slower-than", slowlog_log_slower_than: SlowerThan =
            SlowerThan(Some(10_000)), AtRunTime;

        /// The number of entries that SLOWLOG keeps.
        SlowlogMaxLen = "slowlog-max-len", slowlog_max_len: u32 = 128, AtRunTime, in 0..=MAX_INTEGER;

        /// Record stalls of at least this many milliseconds for LATENCY; 0 disables it.
        LatencyMonitorThreshold = "latency-monitor-threshold", latency_monitor_threshold: Millis = Millis(0),
            AtRunTime, in 0..=MAX_INTEGER;
    }
}

/// `SettingSet` has one bit for each parameter, in a `u128`.
const _: () = assert!(Setting::ALL.len() <= 128);

impl Setting {
    /// The parameters that hold a secret, or name a file of secrets whose contents may be given by mistake.
    pub(super) const OF_SECRETS: [Setting; 5] = [
        Setting::RequirePass,
        Setting::RequirePassFile,
        Setting::ClusterSecret,
        Setting::ClusterSecretFile,
        Setting::TlsKeyFile,
    ];

    /// The parameter called `name`, in any case.
    pub fn named(name: &[u8]) -> Option<Setting> {
        Setting::ALL.iter().find(|parameter| parameter.name().as_bytes().eq_ignore_ascii_case(name)).copied()
    }
}

fn foreground_only(daemonize: &bool) -> Result<(), ValueError> {
    refuse_yes(
        *daemonize,
        "this server does not go into the background by itself; \
         set daemonize no and use systemd, or start it with: setsid disque-server … &",
    )
}

fn refuse_yes(yes: bool, remedy: &'static str) -> Result<(), ValueError> {
    if yes { Err(ValueError::Unavailable(remedy)) } else { Ok(()) }
}
