//! The configuration interface of release 0.2, as a view of the current one.
//!
//! Programs may construct [`Config`] and match [`Parameter`] exhaustively, so neither can gain a member. The list below
//! therefore never changes: new parameters exist only in [`Configuration`] and [`Setting`], which the server uses.

use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};

use super::load::parse_checked;
use super::*;
use crate::engine::EvictionPolicy;
use crate::types::Millis;

/// Declares `Config` and `Parameter` from rows `Variant, field: Type;` that name rows of the parameter table.
macro_rules! released {
    ($( $title:literal { $( $variant:ident, $field:ident: $type:ty; )+ } )+) => {
        /// The parameters of release 0.2. [`Configuration`] has all of them, and converts from and to this type.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Config {
            $($(
                #[doc = concat!("See [`Configuration::", stringify!($field), "`].")]
                pub $field: $type,
            )+)+
            /// See [`Configuration::set_by_includes`].
            pub set_by_includes: ParameterSet,
        }

        /// The name of a parameter of release 0.2. [`Setting`] has all of them.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Parameter {
            $($(
                #[doc = concat!("See [`Setting::", stringify!($variant), "`].")]
                $variant,
            )+)+
        }

        impl Parameter {
            /// All parameters, in the order of `disque.conf`.
            pub const ALL: &[Parameter] = &[$($( Parameter::$variant, )+)+];

            /// All parameters, by subject.
            pub const SECTIONS: &[Section] =
                &[$( Section { title: $title, parameters: &[$( Parameter::$variant, )+] }, )+];

            const fn setting(self) -> Setting {
                match self {
                    $($( Parameter::$variant => Setting::$variant, )+)+
                }
            }
        }

        /// Later parameters get their defaults.
        impl From<Config> for Configuration {
            fn from(config: Config) -> Configuration {
                Configuration {
                    $($( $field: config.$field, )+)+
                    set_by_includes: config.set_by_includes.0,
                    ..Configuration::default()
                }
            }
        }

        /// Later parameters are dropped.
        impl From<Configuration> for Config {
            fn from(config: Configuration) -> Config {
                Config {
                    $($( $field: config.$field, )+)+
                    set_by_includes: ParameterSet(config.set_by_includes),
                }
            }
        }
    };
}

released! {
    "Network" {
        Port, port: u16;
        Bind, bind: BindAddresses;
        UnixSocket, unixsocket: Option<PathBuf>;
        UnixSocketPerm, unixsocketperm: FileMode;
        TcpBacklog, tcp_backlog: u32;
        TcpKeepalive, tcp_keepalive: KeepAlive;
        Timeout, timeout: Seconds;
        MaxClients, maxclients: u32;
        ClientOutputBufferLimit, client_output_buffer_limit: OutputLimit;
    }
    "Access" {
        ProtectedMode, protected_mode: bool;
        RequirePass, requirepass: Password;
        RequirePassFile, requirepass_file: Option<PathBuf>;
        AclFile, aclfile: Option<PathBuf>;
    }
    "Record of what was done" {
        AuditLog, audit_log: Option<PathBuf>;
    }
    "Encryption (TLS)" {
        TlsPort, tls_port: u16;
        TlsCertFile, tls_cert_file: Option<PathBuf>;
        TlsKeyFile, tls_key_file: Option<PathBuf>;
        TlsCaCertFile, tls_ca_cert_file: Option<PathBuf>;
        TlsAuthClients, tls_auth_clients: TlsAuthClients;
        TlsProtocols, tls_protocols: TlsProtocols;
        TlsCluster, tls_cluster: TlsCluster;
        TlsHttp, tls_http: bool;
    }
    "Metrics, health and web page" {
        HttpPort, http_port: u16;
        HttpBind, http_bind: BindAddresses;
        HttpPage, http_page: bool;
        HttpCommands, http_commands: bool;
        HttpMetricsQueues, http_metrics_queues: u32;
    }
    "Process, files and log" {
        Dir, dir: Directory;
        LogFile, logfile: Option<PathBuf>;
        LogLevel, loglevel: LogLevel;
        LogFormat, log_format: LogFormat;
        PidFile, pidfile: Option<PathBuf>;
        CoreDumps, core_dumps: bool;
        Daemonize, daemonize: bool;
        Hz, hz: Hertz;
    }
    "Memory" {
        MaxMemory, maxmemory: ByteSize;
        MaxMemoryPolicy, maxmemory_policy: EvictionPolicy;
        MaxMemoryClients, maxmemory_clients: ClientMemory;
    }
    "Append-only file" {
        AppendOnly, appendonly: bool;
        AppendFileName, appendfilename: FileName;
        AppendFsync, appendfsync: Fsync;
        NoAppendFsyncOnRewrite, no_appendfsync_on_rewrite: bool;
        AutoAofRewritePercentage, auto_aof_rewrite_percentage: u32;
        AutoAofRewriteMinSize, auto_aof_rewrite_min_size: ByteSize;
        AofRewriteIncrementalFsync, aof_rewrite_incremental_fsync: bool;
        AofLoadTruncated, aof_load_truncated: bool;
        AofEnqueueJobsOnce, aof_enqueue_jobs_once: bool;
    }
    "Cluster" {
        ClusterNodeTimeout, cluster_node_timeout: Millis;
        ClusterConfigFile, cluster_config_file: FilePath;
        ClusterPort, cluster_port: u16;
        ClusterSeeds, cluster_seeds: Seeds;
        ClusterName, cluster_name: ClusterName;
        ClusterSecret, cluster_secret: ClusterSecret;
        ClusterSecretFile, cluster_secret_file: Option<PathBuf>;
        ClusterAuth, cluster_auth: ClusterAuth;
        ClusterAnnounceIp, cluster_announce_ip: AnnouncedIp;
        ClusterAnnouncePort, cluster_announce_port: u16;
        ClusterAnnounceBusPort, cluster_announce_bus_port: u16;
        DefaultReplicateMin, default_replicate_min: u16;
        ClusterLinkSendbufLimit, cluster_link_sendbuf_limit: ByteSize;
    }
    "Slow commands and latency" {
        SlowlogLogSlowerThan, slowlog_log_slower_than: SlowerThan;
        SlowlogMaxLen, slowlog_max_len: u32;
        LatencyMonitorThreshold, latency_monitor_threshold: Millis;
    }
}

impl Parameter {
    /// See [`Setting::name`].
    pub const fn name(self) -> &'static str {
        self.setting().name()
    }

    /// See [`Setting::doc`].
    pub const fn doc(self) -> &'static [&'static str] {
        self.setting().doc()
    }

    /// See [`Setting::change`].
    pub const fn change(self) -> Change {
        self.setting().change()
    }

    /// The parameter called `name`, in any case.
    pub fn named(name: &[u8]) -> Option<Parameter> {
        let setting = Setting::named(name)?;
        Parameter::ALL.iter().copied().find(|parameter| parameter.setting() == setting)
    }
}

/// A group of parameters that belong together.
#[derive(Debug)]
pub struct Section {
    /// Its heading in `disque.conf`.
    pub title: &'static str,
    /// Its parameters, in the order of `disque.conf`.
    pub parameters: &'static [Parameter],
}

/// A set of parameters.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct ParameterSet(SettingSet);

impl ParameterSet {
    /// Adds `parameter`.
    pub fn insert(&mut self, parameter: Parameter) {
        self.0.insert(parameter.setting());
    }

    /// Whether `parameter` is in the set.
    pub fn contains(self, parameter: Parameter) -> bool {
        self.0.contains(parameter.setting())
    }
}

impl fmt::Debug for ParameterSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Default for Config {
    fn default() -> Config {
        Configuration::default().into()
    }
}

impl Config {
    /// Converts to the server's `Configuration`, in which later parameters have their defaults.
    fn current(&self) -> Configuration {
        self.clone().into()
    }

    /// See [`Configuration::engine`].
    pub fn engine(&self) -> EngineSettings {
        self.current().engine()
    }

    /// See [`Configuration::refuses_other_machines`].
    pub fn refuses_other_machines(&self) -> bool {
        self.current().refuses_other_machines()
    }

    /// See [`Configuration::bus_port`].
    pub fn bus_port(&self) -> Option<u16> {
        self.current().bus_port()
    }

    /// See [`Configuration::client_port`].
    pub fn client_port(&self) -> u16 {
        self.current().client_port()
    }

    /// See [`Configuration::path_of`].
    pub fn path_of(&self, path: &Path) -> PathBuf {
        self.current().path_of(path)
    }

    /// See [`Configuration::get`].
    pub fn get(&self, pattern: &[u8]) -> Vec<(&'static str, Vec<u8>)> {
        self.get_all([pattern].into_iter())
    }

    /// See [`Configuration::get_all`].
    pub fn get_all<'a>(&self, patterns: impl Iterator<Item = &'a [u8]>) -> Vec<(&'static str, Vec<u8>)> {
        let mut found = self.current().get_all(patterns);
        found.retain(|(name, _)| !Setting::named(name.as_bytes()).is_some_and(is_later));
        found
    }

    /// See [`Configuration::set`].
    pub fn set(&mut self, name: &[u8], value: &[u8]) -> Result<Parameter, SetError> {
        let unsupported = || SetError::Unsupported { name: String::from_utf8_lossy(name).into_owned() };
        let parameter = Parameter::named(name).ok_or_else(unsupported)?;
        let mut current = self.current();
        current.set(name, value)?;
        *self = current.into();
        Ok(parameter)
    }

    /// See [`Configuration::rewrite`].
    pub fn rewrite(&self, old: &[u8], changed: ParameterSet) -> Vec<u8> {
        self.current().rewrite(old, changed.0)
    }
}

/// Whether the parameter was added after release 0.2, so that `Config` has no field for it.
fn is_later(setting: Setting) -> bool {
    Parameter::ALL.iter().all(|parameter| parameter.setting() != setting)
}

/// What the command line asks for; see [`Invocation`].
#[derive(Debug)]
pub enum StartAction {
    /// Run with this configuration.
    Run(Box<Loaded>),
    /// Print this text to the standard output and exit with 0.
    Print(String),
}

/// A configuration and what goes with it; see [`Startup`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loaded {
    /// See [`Startup::config`].
    pub config: Config,
    /// See [`Startup::file`].
    pub file: Option<PathBuf>,
    /// See [`Startup::warnings`].
    pub warnings: Vec<Warning>,
    /// See [`Startup::renamed_commands`].
    pub renamed_commands: Vec<RenamedCommand>,
}

impl From<Loaded> for Startup {
    fn from(Loaded { config, file, warnings, renamed_commands }: Loaded) -> Startup {
        Startup { config: config.into(), file, warnings, value_warnings: Vec::new(), renamed_commands }
    }
}

/// [`parse`], for programs that use [`Config`]. A later parameter is refused unless it has its default value, since the
/// result could not hold it.
pub fn load(
    args: impl IntoIterator<Item = OsString>,
    start_dir: &Path,
    read: &mut ReadSource<'_>,
) -> Result<StartAction, ConfigError> {
    Ok(match parse_checked(args, start_dir, read, check_representable)? {
        Invocation::Print(text) => StartAction::Print(text),
        Invocation::Run(startup) => {
            let Startup { config, file, warnings, renamed_commands, .. } = *startup;
            StartAction::Run(Box::new(Loaded { config: config.into(), file, warnings, renamed_commands }))
        }
    })
}

fn check_representable(config: &Configuration, setting: Setting) -> Result<(), ValueError> {
    if is_later(setting) && config.show(setting) != Configuration::default().show(setting) {
        return Err(ValueError::Unavailable("this program must use config::parse and net::run to set it"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load_text(text: &str) -> Result<Loaded, ConfigError> {
        match load(["a.conf".into()], Path::new("/start"), &mut |_| Ok(text.into()))? {
            StartAction::Run(loaded) => Ok(*loaded),
            StartAction::Print(text) => panic!("printed {text}"),
        }
    }

    #[test]
    fn the_released_interface_loads_changes_and_rewrites() {
        let text = sample() + "port 7000\n";
        let mut config = load_text(&text).unwrap().config;
        assert_eq!((config.port, config.bus_port()), (7000, Some(17000)));
        assert_eq!(config.get(b"*").len(), Parameter::ALL.len());
        let mut changed = ParameterSet::default();
        changed.insert(config.set(b"maxmemory", b"2gb").unwrap());
        assert!(changed.contains(Parameter::MaxMemory) && !changed.contains(Parameter::Port));
        let rewritten = String::from_utf8(config.rewrite(text.as_bytes(), changed)).unwrap();
        assert_eq!(load_text(&rewritten).unwrap().config, config);
        assert_eq!(Startup::from(load_text(&rewritten).unwrap()).config.maxmemory, ByteSize(2 << 30));
    }

    #[test]
    fn a_later_parameter_is_never_dropped_silently() {
        let error = load_text("cluster-announce-hostname a.example").unwrap_err();
        assert!(error.to_string().contains("config::parse"), "{error}");
        assert!(matches!(
            Config::default().set(b"tls-reload-interval", b"1"),
            Err(SetError::Unsupported { .. })
        ));
    }
}
