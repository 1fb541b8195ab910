//! The table of parameters: the one place where a parameter is declared.
//!
//! The file, the command line, CONFIG GET, SET and REWRITE, `--help` and `disque.conf` all come from these
//! rows. To add a parameter, add a row anywhere and read its field of [`Configuration`]. Then regenerate `disque.conf`
//! and the reference: `UPDATE_GOLDEN=1 cargo test --lib --test docs`.

use std::path::{Path, PathBuf};

use super::bind::BindAddresses;
use super::client_memory::ClientMemory;
use super::kinds::{
    Directory, FileMode, FileName, FilePath, Fsync, Hertz, KeepAlive, LogFormat, LogLevel, OutputLimit,
    Password, SlowerThan,
};
use super::secret::{ClusterAuth, ClusterName, ClusterSecret};
use super::seeds::{AnnouncedIp, Seeds};
use super::table::{Change, Group, SettingSet, parameters};
use super::tls::{TlsAuthClients, TlsCluster, TlsProtocols};
use crate::engine::EvictionPolicy;
use crate::types::Millis;
use crate::types::limits::{DEFAULT_REPLICATE_MAX, MAX_CLIENT_PORT};
use crate::types::value::{ByteSize, Seconds, Value, ValueError, check_range};

/// The largest value of plain numbers: what RC1 held in its integers.
const MAX_INTEGER: u64 = i32::MAX as u64;

parameters! {
    "Network" {
        /// The TCP port for clients. 0 listens on no TCP port; then set unixsocket.
        /// Nodes talk to each other on the port 10000 above it, so it is at most 55535, and both must be open
        /// between the nodes.
        Port = "port", port: u16 = 7711, AtStart, in 0..=u64::from(MAX_CLIENT_PORT);

        /// The addresses to listen on, 1 to 16 of them, separated by blanks; none means all, IPv4 and IPv6.
        /// Anybody who reaches the port can add, take and delete jobs, so outside a closed network name the
        /// addresses of the inner side here. The other nodes must reach at least one of them.
        /// One with a minus in front may be missing on this machine; * means all of IPv4, ::* all of IPv6.
        /// Example: bind 127.0.0.1 -::1 10.0.0.5
        Bind = "bind", bind: BindAddresses = BindAddresses::default(), AtStart;

        /// A Unix socket to listen on, in addition to the TCP port; the empty string means none.
        /// Clients on the same machine save a little by it. A file in its place is removed at the start.
        UnixSocket = "unixsocket", unixsocket: Option<PathBuf> = None, AtStart;

        /// The permissions of the Unix socket, in octal; 0 leaves them as the system made them.
        /// 770 admits the user and the group of the server, 777 everybody on the machine.
        UnixSocketPerm = "unixsocketperm", unixsocketperm: FileMode = FileMode(0), AtStart;

        /// How many connections may wait to be accepted.
        /// Raise it if many clients connect at the same moment. Linux cuts it to net.core.somaxconn.
        TcpBacklog = "tcp-backlog", tcp_backlog: u32 = 511, AtStart, in 0..=MAX_INTEGER;

        /// After how many seconds of silence the system probes whether a client is still there; 0 never does.
        /// A client that vanished with its machine or network is given up after twice this time. Until then a job may
        /// be delivered to it, and waits for its RETRY, five minutes as a rule: hence less than the 300 of Redis.
        /// Yes means 300, no means 0.
        TcpKeepalive = "tcp-keepalive", tcp_keepalive: KeepAlive = KeepAlive(Seconds(60)), AtRunTime,
            in 0..=MAX_INTEGER;

        /// Close clients that have been idle for more than this many seconds; 0 never does.
        /// Clients that wait for jobs are not idle. Against clients that vanish prefer tcp-keepalive.
        Timeout = "timeout", timeout: Seconds = Seconds(0), AtRunTime, in 0..=MAX_INTEGER;

        /// How many clients may be connected at the same time; more are refused with an error.
        /// Each needs a file descriptor. If the system grants fewer, the number is lowered, with a warning.
        MaxClients = "maxclients", maxclients: u32 = 10_000, AtRunTime, in 1..=MAX_INTEGER;

        /// Close clients that read their replies too slowly: normal HARD SOFT SECONDS; zeros mean no limit.
        /// A client is closed as soon as HARD bytes wait for it, or when SOFT bytes have waited for more than
        /// SECONDS. Units are allowed. Limit it if you do not trust all clients: what waits takes memory.
        /// Example: client-output-buffer-limit normal 256mb 64mb 60
        ClientOutputBufferLimit = "client-output-buffer-limit", client_output_buffer_limit: OutputLimit =
            OutputLimit::default(), AtRunTime;
    }

    "Access" {
        /// Refuse clients of other machines while there is neither a password nor an address in bind.
        /// So a server that was only started to try it is not open to the network. Set requirepass, or name addresses in
        /// bind, such as * for all. Say no if something else keeps strangers away, as the network of containers does.
        ProtectedMode = "protected-mode", protected_mode: bool = true, AtRunTime;

        /// The password that clients must give with AUTH, up to 512 bytes; the empty string asks for none.
        /// Attackers can try very many passwords in a second, so take a long random one. It travels and is
        /// stored in clear text: it protects against mistakes more than against listeners. A change holds at
        /// once for every connection that has not authenticated.
        RequirePass = "requirepass", requirepass: Password = Password::NONE, AtRunTime;

        /// A file that holds the password instead of requirepass, so that no other file and no list of processes has it.
        /// It is read at the start and on SIGHUP. The environment variable DISQUE_REQUIREPASS sets the password, too.
        RequirePassFile = "requirepass-file", requirepass_file: Option<PathBuf> = None, AtStart;

        /// A file with the users and what each may do, for operators who keep them outside of the cluster, too.
        /// ACL SAVE writes it, ACL LOAD reads it again, and a start applies the lines that were edited. It must exist:
        /// make an empty one to begin with.
        AclFile = "aclfile", aclfile: Option<PathBuf> = None, AtStart;
    }

    "Record of what was done" {
        /// The file to append a line to for each command that changes the server, its users or whole queues.
        /// Each line says when, from where and which user, and never a password or the body of a job. SIGHUP opens it
        /// again, as logfile.
        AuditLog = "audit-log", audit_log: Option<PathBuf> = None, AtStart;
    }

    "Encryption (TLS)" {
        /// The port for clients that encrypt their connection with TLS; 0 means none.
        /// With port 0 it is the only one. The names of these parameters, and what they mean, are those of Redis.
        TlsPort = "tls-port", tls_port: u16 = 0, AtStart, in 0..=u64::from(MAX_CLIENT_PORT);

        /// The file with the certificate of the server, and those between it and the authority, in PEM format.
        /// It is read again on SIGHUP, and when it is set; connections that are open keep the old one.
        TlsCertFile = "tls-cert-file", tls_cert_file: Option<PathBuf> = None, AtRunTime;

        /// The file with the private key of the certificate, in PEM format, without a password.
        TlsKeyFile = "tls-key-file", tls_key_file: Option<PathBuf> = None, AtRunTime;

        /// The file with the authorities whose certificates clients and other nodes may show, in PEM format.
        TlsCaCertFile = "tls-ca-cert-file", tls_ca_cert_file: Option<PathBuf> = None, AtRunTime;

        /// Whether clients must show a certificate: yes, optional or no.
        /// A certificate of one of the authorities lets a client connect; a password is asked for all the same.
        TlsAuthClients = "tls-auth-clients", tls_auth_clients: TlsAuthClients = TlsAuthClients::Yes, AtRunTime;

        /// The versions of TLS that are spoken: TLSv1.2, TLSv1.3, or both. Older ones are not safe, and not served.
        TlsProtocols = "tls-protocols", tls_protocols: TlsProtocols = TlsProtocols::Both, AtRunTime;

        /// Whether links between nodes use TLS: no, accept, connect or yes.
        /// Both ends show tls-cert-file, and demand a certificate for servers from tls-ca-cert-file. A running cluster
        /// takes the steps in between: accept takes links with and without TLS, and connect also opens its own with it.
        TlsCluster = "tls-cluster", tls_cluster: TlsCluster = TlsCluster::No, AtRunTime;

        /// Serve HTTPS instead of HTTP on http-port.
        /// With tls-auth-clients yes, callers without a certificate get nothing but /health.
        TlsHttp = "tls-http", tls_http: bool = false, AtRunTime;
    }

    "Metrics, health and web page" {
        /// The port of HTTP: /metrics for Prometheus, /health/live and /health/ready; 0 serves no HTTP.
        /// The names of the metrics are in docs/metrics.md, a dashboard and alerts in utils/monitoring. With
        /// requirepass or users, all but /health asks for a password: by HTTP basic, or as bearer token. Only tls-http
        /// encrypts it.
        HttpPort = "http-port", http_port: u16 = 0, AtStart;

        /// The addresses on which http-port is served, 1 to 16 of them, separated by blanks; "" means all.
        /// Prometheus and health checks of containers come from other addresses: name an address that they reach.
        HttpBind = "http-bind", http_bind: BindAddresses = BindAddresses::loopback(), AtStart;

        /// Serve a web page on http-port too, at /, with nodes, queues and waiting jobs.
        /// It shows bodies of jobs and can pause queues. Without requirepass the server gives it only to
        /// browsers that ask for an IP address or localhost, so that no other web page can read it.
        HttpPage = "http-page", http_page: bool = false, AtRunTime;

        /// Run commands that programs send to http-port, such as curl, as JSON or as a path: /addjob/emails/hello/0.
        /// With requirepass they send it as Authorization: Bearer; without it, only programs of the same machine may. Web
        /// pages may not. See "Commands over HTTP" in the manual.
        HttpCommands = "http-commands", http_commands: bool = false, AtRunTime;

        /// How many queues have figures of their own in /metrics; the others are added up.
        /// The queues with most jobs so far come first. Each queue costs Prometheus seven time series.
        HttpMetricsQueues = "http-metrics-queues", http_metrics_queues: u32 = 1000, AtRunTime, in 0..=100_000;
    }

    "Process, files and log" {
        /// The working directory; relative names of files, logfile too, start from it.
        /// Give each node its own: nodes.conf, which holds the node's identity, is kept there. A relative
        /// include is looked for in the directory that was set above it.
        Dir = "dir", dir: Directory = Directory::new(Path::new(".")), AtRunTime;

        /// The file to append the log to; the empty string logs to the standard output, /dev/stderr to the other.
        /// Under systemd or in a container leave it empty: the system collects the output and rotates it. A file is
        /// opened again on SIGHUP, so logrotate moves it away and then sends that signal (postrotate).
        LogFile = "logfile", logfile: Option<PathBuf> = None, AtStart;

        /// How much to log: debug, verbose, notice or warning.
        /// Notice suits production. Debug writes about single jobs, which costs speed and disk.
        LogLevel = "loglevel", loglevel: LogLevel = LogLevel::Notice, AtRunTime;

        /// How a line of the log looks: plain for people, or json, an object per line.
        LogFormat = "log-format", log_format: LogFormat = LogFormat::Plain, AtStart;

        /// A file to write the process ID to; the empty string writes none.
        /// Only needed by tools that find the process by it. Systemd does not.
        PidFile = "pidfile", pidfile: Option<PathBuf> = None, AtStart;

        /// Let the system write the memory of the process to a file if it crashes.
        /// Such a file holds passwords, keys and jobs. The log tells where the server crashed without it.
        CoreDumps = "core-dumps", core_dumps: bool = false, AtStart;

        /// Must be no: the server stays in the foreground.
        /// To run it in the background use systemd, or: setsid disque-server disque.conf &
        Daemonize = "daemonize", daemonize: bool = false, AtStart, check foreground_only;

        /// Has no effect: timers fire exactly when they are due, not so many times in a second.
        /// Kept, from 1 to 500, because INFO shows it and tools of Disque 1.0 read it.
        Hz = "hz", hz: Hertz = Hertz(10), AtRunTime;
    }

    "Memory" {
        /// How many bytes jobs and queues may use, with a unit or without; 0 means no limit.
        /// Units: k, m, g count by 1000; kb, mb, gb by 1024. Above 75 % a node asks others to keep new
        /// jobs, if there are enough others. Above 95 % maxmemory-policy decides. What connections hold comes on top,
        /// so leave room: start with two thirds of the memory that the process may use.
        MaxMemory = "maxmemory", maxmemory: ByteSize = ByteSize(1 << 30), AtRunTime;

        /// What to do above 95 % of maxmemory: acks or noeviction.
        /// With acks, jobs that are already acknowledged, and jobs with RETRY 0 that are already delivered,
        /// are forgotten early. No job that must still be delivered is lost, but an acknowledged one may in
        /// rare cases be delivered again. With noeviction, commands that need memory fail instead.
        MaxMemoryPolicy = "maxmemory-policy", maxmemory_policy: EvictionPolicy =
            EvictionPolicy::Acks, AtRunTime;

        /// How much all connections of clients may hold together: bytes, or a percentage of maxmemory; 0 means no limit.
        /// They hold replies that nobody reads, and requests that are not complete. When it is too much, the server
        /// closes the connections that hold most. A percentage comes to 16mb at least. No single job can be larger.
        /// Example: maxmemory-clients 256mb
        MaxMemoryClients = "maxmemory-clients", maxmemory_clients: ClientMemory = ClientMemory::Percent(25),
            AtRunTime;
    }

    "Append-only file" {
        /// Write what happens to jobs to a file, so that they survive the end of the process, and of the machine.
        /// Jobs survive a node without it as long as another node that holds a copy lives; see REPLICATE of ADDJOB.
        /// With it a restarted node takes up its jobs, delays, leases and acknowledgements where they were.
        AppendOnly = "appendonly", appendonly: bool = false, AtRunTime;

        /// How the names of the append-only files begin, in the directory dir.
        /// The files are NAME.N.base, with all jobs of one moment, and NAME.N.log, with the changes since. A file called
        /// just NAME is a file of Disque 1.0. The server loads it if there is no base.
        AppendFileName = "appendfilename", appendfilename: FileName = FileName::new("disque.aof"), AtStart;

        /// When to force the file to the disk: always, everysec or no.
        /// Always loses nothing that was answered: replies wait for the disk, all of a moment together. With everysec
        /// replies wait until the system has the data, so that the end of the process loses nothing, but a failure of
        /// the machine may lose the last second or two. No leaves it to the system, some 30 seconds.
        AppendFsync = "appendfsync", appendfsync: Fsync = Fsync::EverySecond, AtRunTime;

        /// Leave it to the end of a rewrite to force the new file to the disk.
        /// Syncs of the log go on in any case: a disk that cannot do both is too slow for always.
        NoAppendFsyncOnRewrite = "no-appendfsync-on-rewrite", no_appendfsync_on_rewrite: bool = false,
            AtRunTime;

        /// Rewrite the file when it has grown by this many percent since the last rewrite; 0 never does.
        /// Lower keeps the file smaller and works the disk more. With 100 the files take at most twice the size
        /// of the jobs, and three times during a rewrite.
        AutoAofRewritePercentage = "auto-aof-rewrite-percentage", auto_aof_rewrite_percentage: u32 = 100,
            AtRunTime, in 0..=MAX_INTEGER;

        /// Do not rewrite the file by itself while it is smaller than this.
        /// Reading 64mb takes a fraction of a second at the next start, so smaller gains little.
        AutoAofRewriteMinSize = "auto-aof-rewrite-min-size", auto_aof_rewrite_min_size: ByteSize =
            ByteSize(64 << 20), AtRunTime;

        /// Force the file to the disk piece by piece while it is being rewritten, not all at the end.
        /// Avoids one long pause of the disk.
        AofRewriteIncrementalFsync = "aof-rewrite-incremental-fsync", aof_rewrite_incremental_fsync: bool =
            true, AtRunTime;

        /// Start even if the end of the file is missing, as after a power failure.
        /// Under appendfsync always, nobody got a reply about the missing part. With no, the server refuses
        /// to start until an operator has repaired the file with disque-check-aof --fix.
        AofLoadTruncated = "aof-load-truncated", aof_load_truncated: bool = true, AtRunTime;

        /// Load the file at the next start, whatever appendonly says, and queue again all jobs that were queued; once.
        /// For a controlled restart: set it, CONFIG REWRITE, SHUTDOWN REWRITE-AOF, start. It then turns itself off.
        /// Otherwise jobs of which other nodes hold copies wait until the nodes agree on who queues them.
        AofEnqueueJobsOnce = "aof-enqueue-jobs-once", aof_enqueue_jobs_once: bool = false, AtRunTime;
    }

    "Cluster" {
        /// How many milliseconds a node may be silent before the others suspect that it has failed.
        /// Shorter finds failures sooner; below some round trips, or the longest pause of a busy machine, it
        /// finds failures that are none. Use the same on all nodes.
        ClusterNodeTimeout = "cluster-node-timeout", cluster_node_timeout: Millis = Millis(15_000), AtRunTime,
            in 1..=MAX_INTEGER;

        /// The file in which the node keeps its identity and the list of other nodes. Do not edit it.
        /// Relative to dir. Each node needs its own: nodes that share it would take each other's identity.
        ClusterConfigFile = "cluster-config-file", cluster_config_file: FilePath =
            FilePath::new("nodes.conf"), AtStart;

        /// The port on which the other nodes connect to this one; 0 means 10000 above port.
        /// It listens on the same addresses as port. Nodes of Disque 1.0 look for it 10000 above port, so leave it
        /// at 0 in a cluster with such.
        ClusterPort = "cluster-port", cluster_port: u16 = 0, AtStart;

        /// Nodes to join, as HOST:PORT with the ports for clients, separated by blanks; none joins nobody.
        /// Names are looked up, all addresses of a name count, and this node itself may be among them: the same
        /// line can stand on all nodes. While the node has joined nobody it tries again, within half a minute. The
        /// seeds must listen for other nodes 10000 above these ports; for others use CLUSTER MEET.
        /// Without seeds, join nodes with CLUSTER MEET.
        /// Example: cluster-seeds disque-0.example.com:7711 disque-1.example.com:7711 10.0.0.5:7711
        ClusterSeeds = "cluster-seeds", cluster_seeds: Seeds = Seeds::default(), AtStart;

        /// The name of the cluster: nodes with different names refuse each other, so a wrong CLUSTER MEET merges nothing.
        /// A node without a name is heard by all and hears all. The name is no secret, and keeps no attacker out.
        ClusterName = "cluster-name", cluster_name: ClusterName = ClusterName::default(), AtRunTime;

        /// A secret that all nodes of the cluster share: nobody else can join, read along or speak for a node.
        /// Make one with: openssl rand -hex 32. Without it, whoever reaches the port for nodes can read and delete
        /// all jobs, whatever requirepass says. "OLD,NEW" takes both and uses the first, so that a running cluster
        /// can change its secret: see "The cluster's secret" in docs/manual/security.md.
        ClusterSecret = "cluster-secret", cluster_secret: ClusterSecret = ClusterSecret::default(), AtRunTime;

        /// A file that holds the cluster's secret instead of cluster-secret, so that no other file has it.
        /// It is read at the start, on SIGHUP, and when this parameter is set. The environment variable
        /// DISQUE_CLUSTER_SECRET sets the secret, too.
        ClusterSecretFile = "cluster-secret-file", cluster_secret_file: Option<PathBuf> = None, AtRunTime;

        /// What nodes that do not know the secret may do: off, optional or required.
        /// With required they are not heard. Optional hears them, for as long as a cluster gets its secret node by
        /// node, or has nodes of Disque 1.0. With off, and without a secret, nothing is asked of anybody.
        ClusterAuth = "cluster-auth", cluster_auth: ClusterAuth = ClusterAuth::Required, AtRunTime;

        /// The address to announce to other nodes and to clients. Empty: other nodes use the address that the
        /// connections of this node come from.
        /// Needed behind a translation of addresses, as with the port mappings of containers. Nodes of Disque 1.0
        /// do not know it.
        ClusterAnnounceIp = "cluster-announce-ip", cluster_announce_ip: AnnouncedIp = AnnouncedIp(None),
            AtRunTime;

        /// The port for clients to announce. 0: the value of port.
        ClusterAnnouncePort = "cluster-announce-port", cluster_announce_port: u16 = 0, AtRunTime,
            in 0..=u64::from(MAX_CLIENT_PORT);

        /// The port for other nodes to announce. 0: the port on which this node listens for them.
        ClusterAnnounceBusPort = "cluster-announce-bus-port", cluster_announce_bus_port: u16 = 0, AtRunTime;

        /// With how many copies a job of ADDJOB without REPLICATE is taken while nodes are away.
        /// Such a job gets 3 copies, or one per node in a smaller cluster. While nodes are restarting or
        /// have failed, this many are enough, and the others are made when nodes return. A node that knows
        /// no others needs no copies. REPLICATE n always means n.
        DefaultReplicateMin = "default-replicate-min", default_replicate_min: u16 = 2, AtRunTime,
            in 1..=u64::from(DEFAULT_REPLICATE_MAX);

        /// Close the connection to another node when so many bytes wait to be sent to it; 0 means no limit.
        /// Waiting bytes take memory. The node connects again, and the nodes repair the loss: jobs
        /// whose copies did not arrive are copied again, or elsewhere.
        ClusterLinkSendbufLimit = "cluster-link-sendbuf-limit", cluster_link_sendbuf_limit: ByteSize =
            ByteSize(256 << 20), AtRunTime;
    }

    "Slow commands and latency" {
        /// Remember commands that took at least this many microseconds; 0 remembers all, -1 none.
        /// Only the time of the execution counts, not the waiting for jobs. Read them with SLOWLOG GET.
        SlowlogLogSlowerThan = "slowlog-log-slower-than", slowlog_log_slower_than: SlowerThan =
            SlowerThan(Some(10_000)), AtRunTime;

        /// How many slow commands to remember; older ones are forgotten.
        /// Each takes some memory, which SLOWLOG RESET gives back.
        SlowlogMaxLen = "slowlog-max-len", slowlog_max_len: u32 = 128, AtRunTime, in 0..=MAX_INTEGER;

        /// Remember pauses of the server of at least this many milliseconds; 0 remembers none.
        /// Turn it on when you hunt latency, with what you want to find, say 100. Read them with LATENCY.
        LatencyMonitorThreshold = "latency-monitor-threshold", latency_monitor_threshold: Millis = Millis(0),
            AtRunTime, in 0..=MAX_INTEGER;
    }
}

/// A set of parameters is 128 bits.
const _: () = assert!(Setting::ALL.len() <= 128);

impl Setting {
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
