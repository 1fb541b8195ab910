//! The server's I/O: event loop, connections, links, files, clock and signals.
//!
//! This layer decodes input, passes it to the engine, performs the engine's effects in order, and runs the commands
//! that need connections or the process. It makes no decisions about jobs. This file builds the components that own the
//! I/O state and starts the event loop. ARCHITECTURE.md, "Networking", describes them. `docs/internals/networking.md`
//! defines the terms.

mod allocator;
mod config_file;
mod connections;
mod durable;
mod fragmentation;
mod http;
mod log_limit;
mod machine_defaults;
mod peers;
mod process;
mod reactor;
mod secret_path;
mod security;
mod server;

mod socket;
mod storage;
mod telemetry;
mod writable;

use std::io::Write as _;
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, fs, io, thread};

use mio::{Poll, Waker};
use rand::TryRng as _;
use rand::rngs::SysRng;

use crate::bus::NodesConf;
use crate::command::{CommandTable, RenameError};
use crate::config::{BindAddress, Configuration, Invocation, Problem, SettingSet, Startup, Warning};
use crate::engine::{Engine, Seed};
use crate::types::{Millis, NodeId, UnixMillis};
use config_file::ConfigFile;
use connections::Connections;
use peers::{BusListener, Peers, Resolver};
use reactor::{Ending, Reactor, Signals, tokens};
use security::{Security, certificates, secrets};
use server::{Parts, RunError, Server};
use socket::listener::{self, Listener};
use socket::tls::Acceptor;
use storage::{NodesFile, StartMarker, Storage, take_cluster_name};
use telemetry::{LogFile, Telemetry, notify};
use writable::{check_directory_of, check_writable};

pub use socket::listener::{ListenError, Place};
pub use storage::{
    AofError, CRASH_LOOP_WINDOW, NodesFileError, OutputHold, Progress as AofProgress, WRITE_TIMEOUT,
    Watchdog, WriteClock,
};

/// Why the server could not start, or had to end.
#[derive(Debug)]
pub enum ServeError {
    /// A directory, file or socket that the configuration names cannot be used.
    Setup {
        /// What was tried.
        what: String,
        /// The system's error.
        error: io::Error,
    },
    /// A listening socket cannot be opened.
    Listen(ListenError),
    /// The configuration leaves nothing to listen on.
    NowhereToListen,
    /// The configuration asks for a cluster, but gives the node no TCP port by which other nodes identify it.
    NoPortForCluster,
    /// The node table cannot be used.
    Nodes(NodesFileError),
    /// A line of the configuration is invalid, which only the command table could reveal.
    Config(crate::config::ConfigError),
    /// The append-only file cannot be used.
    Aof(AofError),
    /// The cluster secret's file, a certificate or key file, or the users' file cannot be used.
    Secret(String),
    /// The event loop failed.
    Loop(io::Error),
}

impl fmt::Display for ServeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ServeError::Setup { what, error } => write!(f, "{what}: {error}"),
            ServeError::Listen(error) => error.fmt(f),
            ServeError::NowhereToListen => f.write_str(
                "Configured to not listen anywhere, exiting. Set a port (--port 7711) or a unixsocket.",
            ),
            ServeError::NoPortForCluster => f.write_str(
                "cluster-port and cluster-seeds need a TCP port, by which the other nodes know this one; set port, or \
                 remove them.",
            ),
            ServeError::Nodes(error) => error.fmt(f),
            ServeError::Config(error) => error.fmt(f),
            ServeError::Aof(error) => error.fmt(f),
            ServeError::Secret(error) => f.write_str(error),
            ServeError::Loop(error) => write!(f, "the event loop failed: {error}"),
        }
    }
}

impl std::error::Error for ServeError {}

fn setup<T>(what: impl Into<String>, result: io::Result<T>) -> Result<T, ServeError> {
    result.map_err(|error| ServeError::Setup { what: what.into(), error })
}

/// Runs the program `disque-server` with the arguments of this process.
pub fn main() -> ExitCode {
    let start_dir = match std::env::current_dir() {
        Ok(dir) => dir,
        Err(error) => {
            eprintln!("disque-server: cannot tell the current directory: {error}");
            return ExitCode::FAILURE;
        }
    };
    let (checks, args): (Vec<_>, Vec<_>) = std::env::args_os().skip(1).partition(|arg| arg == "--check");
    let action = if checks.is_empty() { run } else { check };
    match crate::config::parse(args, &start_dir, &mut crate::config::read_source) {
        Ok(Invocation::Print(text)) => {
            // The reader may have left, as `head` does.
            _ = writeln!(io::stdout(), "{}", text.trim_end());
            ExitCode::SUCCESS
        }
        Ok(Invocation::Run(loaded)) => action(*loaded).unwrap_or_else(|error| {
            tracing::error!("{error}");
            eprintln!("disque-server: {error}");
            ExitCode::FAILURE
        }),
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs `disque-server --check`, which returns the error with which a start would fail.
///
/// It works beside the node's running server, because it takes no lock and no port, and changes none of the node's data.
/// It does not read the AOF, or detect a port that another program uses.
fn check(loaded: Startup) -> Result<ExitCode, ServeError> {
    let commands = renamed_commands(&loaded)?;
    let mut config = loaded.config;
    enter_dir(&config)?;
    check_log_file(&config)?;
    secrets::take(&mut config).map_err(ServeError::Secret)?;
    take_cluster_name(&mut config).map_err(ServeError::Secret)?;
    check_listen_config(&config)?;
    let nodes = peek_at_nodes(&config).map_err(ServeError::Nodes)?;
    check_addresses(&config).map_err(ServeError::Listen)?;
    peers::secret_of(&config).map_err(ServeError::Secret)?;
    let now = reactor::Clock::new().now();
    let mut engine = Engine::new(config.engine(), &nodes, Seed([0; 32]), now);
    let mut security = Security::new(commands, tls_acceptor(&config)?);
    security.read_certificates(&config).map_err(ServeError::Secret)?;
    security.copy_changed_users(&mut engine);
    security.prepare_start(&engine, &config, now).map_err(ServeError::Secret)?;
    _ = writeln!(io::stdout(), "The configuration is valid.");
    Ok(ExitCode::SUCCESS)
}

fn check_log_file(config: &Configuration) -> Result<(), ServeError> {
    // The server does not open `/dev/stdout` and `/dev/stderr`, but uses its descriptors.
    let Some(path) = config.logfile.as_ref().filter(|path| !path.starts_with("/dev")) else { return Ok(()) };
    let path = config.path_of(path);
    setup(format!("cannot open the log file {}", path.display()), check_writable(&path))
}

/// Returns the stored node table, or that of a new node.
fn peek_at_nodes(config: &Configuration) -> Result<NodesConf, NodesFileError> {
    let path = config.path_of(config.cluster_config_file.path());
    check_writable(&path).map_err(|error| NodesFileError::Io(path.clone(), error))?;
    let stored = storage::read_nodes_file(&path)?;
    Ok(stored.unwrap_or_else(|| NodesConf::alone(new_identity(&[1; 40]), config.client_port())))
}

fn check_addresses(config: &Configuration) -> Result<(), ListenError> {
    check_machine_has(config.bind.addresses(), config.client_port(), Place::Tcp)?;
    check_machine_has(config.http_bind.addresses(), config.http_port, Place::Http)?;
    let Some(path) = config.unixsocket.as_ref().map(|path| config.path_of(path)) else { return Ok(()) };
    check_directory_of(&path).map_err(|error| ListenError { place: Place::Unix(path), error })
}

/// Fails if the machine lacks an address that is not optional. The running server has `port`, so this binds another.
fn check_machine_has(
    addresses: &[BindAddress],
    port: u16,
    place: fn(SocketAddr) -> Place,
) -> Result<(), ListenError> {
    for address in addresses.iter().filter(|address| port != 0 && !address.optional) {
        let place = place(SocketAddr::new(address.ip, port));
        UdpSocket::bind((address.ip, 0)).map_err(|error| ListenError { place, error })?;
    }
    Ok(())
}

/// Runs a server with this configuration until it is shut down.
///
/// Installs the process-wide log and signal handlers, so it can be called once per process. The exit code is 0
/// after a clean shutdown.
fn run(loaded: Startup) -> Result<ExitCode, ServeError> {
    let mut config = loaded.config.clone();
    let commands = renamed_commands(&loaded)?;
    let start_dir = setup("cannot tell the current directory", std::env::current_dir())?;
    let config_file = ConfigFile::new(loaded.file.as_ref().map(|path| start_dir.join(path)), &start_dir);
    enter_dir(&config)?;
    let log = open_log(&config)?;
    log_panics();
    for warning in &loaded.warnings {
        match warning {
            // Running with the defaults is no reason for a warning.
            Warning::NoConfigFile => tracing::info!("{warning}"),
            warning => tracing::warn!("{warning}"),
        }
    }
    loaded.value_warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    secrets::take(&mut config).map_err(ServeError::Secret)?;
    take_cluster_name(&mut config).map_err(ServeError::Secret)?;
    grant_descriptors(&mut config);
    machine_defaults::apply(&mut config, loaded.named);
    process::warn_of_memory_limit(config.maxmemory.0);
    let mut server =
        Server::new(assemble(config, loaded.named, commands, log, config_file)?).map_err(ServeError::Loop)?;
    server.start().map_err(ServeError::Secret)?;
    run_loop(server, &start_dir)
}

fn enter_dir(config: &Configuration) -> Result<(), ServeError> {
    let dir = config.dir.path();
    let what = format!("cannot use the directory {} (make it, or choose another with --dir)", dir.display());
    setup(what, std::env::set_current_dir(dir))
}

fn open_log(config: &Configuration) -> Result<LogFile, ServeError> {
    let path = config.logfile.as_ref().map(|path| config.path_of(path));
    let shown = path.as_deref().unwrap_or(Path::new("")).display();
    let what =
        format!("cannot open the log file {shown} (make its directory, or choose another with --logfile)");
    setup(what, LogFile::install(path.as_deref(), config.loglevel, config.log_format))
}

/// Builds the command table with the configuration's renamed commands.
fn renamed_commands(loaded: &Startup) -> Result<CommandTable, ServeError> {
    let mut commands = CommandTable::new();
    for renamed in &loaded.renamed_commands {
        commands
            .rename(&renamed.from, &renamed.to)
            .map_err(|error| ServeError::Config(renamed.error(problem_of(error))))?;
    }
    Ok(commands)
}

fn problem_of(error: RenameError) -> Problem {
    match error {
        RenameError::NoSuchCommand => Problem::NoSuchCommand,
        RenameError::NameTaken => Problem::CommandExists,
    }
}

/// Raises the limit of open files to what `maxclients` needs, and lowers `maxclients` if that fails.
fn grant_descriptors(config: &mut Configuration) {
    match process::reserve_descriptors(config.maxclients) {
        Ok(granted) if granted >= config.maxclients => {}
        Ok(granted) => {
            tracing::warn!(
                asked = config.maxclients,
                granted,
                "maxclients lowered: the limit of open files is too low; raise it with 'ulimit -n'"
            );
            config.maxclients = granted.max(1);
        }
        Err(error) => tracing::warn!(%error, "cannot read the limit of open files"),
    }
}

/// Opens the node table (`nodes.conf`), the listeners and the AOF, and builds the engine and the server's other
/// parts.
fn assemble(
    config: Configuration,
    named: SettingSet,
    commands: CommandTable,
    log: LogFile,
    config_file: ConfigFile,
) -> Result<Parts, ServeError> {
    let poll = setup("cannot create the event loop", Poll::new())?;
    // A `Poll` supports only one waker, so all other threads share it.
    let waker = setup("cannot create the event loop", Waker::new(poll.registry(), tokens::waker()))?;
    let signals = setup("cannot handle signals", Signals::install(poll.registry()))?;
    let reactor = Reactor::new(poll, waker, signals);
    let (now, waker) = (reactor.now(), reactor.waker());
    let mut seed = [0; 32];
    // The first half becomes the ID of a new node, and the second half the run ID of this process.
    let mut identity = [0; 40];
    let random = SysRng.try_fill_bytes(&mut seed).and_then(|()| SysRng.try_fill_bytes(&mut identity));
    setup("the system gives no random bytes", random.map_err(io::Error::other))?;

    check_listen_config(&config)?;
    // Lock the node table before opening the Unix socket, so that the socket of another running server is not replaced.
    let nodes_path = config.path_of(config.cluster_config_file.path());
    let (mut nodes_file, nodes) = NodesFile::open(&nodes_path).map_err(ServeError::Nodes)?;
    let tls = tls_acceptor(&config)?;
    let listeners = open_listeners(&config, tls.as_ref()).map_err(ServeError::Listen)?;
    let bus_listeners = open_bus_listeners(&config).map_err(ServeError::Listen)?;
    let resolver = setup("cannot look up cluster-seeds", start_resolver(&config, waker, now))?;
    let has_identity = nodes.is_some();
    let nodes = match nodes {
        Some(nodes) => {
            tracing::info!("Node configuration loaded, I'm {}", nodes.myself().expect("it was checked").id);
            nodes
        }
        None => {
            let me = new_identity(&identity);
            tracing::info!("No cluster configuration found, I'm {me}");
            NodesConf::alone(me, config.client_port())
        }
    };
    let engine = Engine::new(config.engine(), &nodes, Seed(seed), now);
    // Save even if nothing has changed, to find out now if the file cannot be written.
    match nodes_file.save_loaded(&nodes) {
        // Start despite a full disk, because only a running node can free it. The file has all that was loaded, and is
        // saved again later.
        Err(error) if has_identity && durable::is_full(&error) => {
            tracing::error!(%error, "cannot save the node table")
        }
        saved => saved.map_err(|error| ServeError::Nodes(NodesFileError::Io(nodes_path, error)))?,
    }
    let peers = Peers::start(bus_listeners, resolver, &engine.stored().node_table(), &config, now);
    let run_id = identity[20..].iter().map(|byte| format!("{byte:02x}")).collect();
    let http = http::start(&config, waker).map_err(ServeError::Listen)?;
    let storage = Storage::open(nodes_file, &config, named, &reactor).map_err(ServeError::Aof)?;
    let security = Security::new(commands, tls.clone());
    let connections = Connections::new(listeners, tls, &config, &reactor).map_err(ServeError::Loop)?;
    let telemetry = Telemetry::new(&config, now, log, run_id);
    Ok(Parts { reactor, engine, config, config_file, connections, peers, storage, security, telemetry, http })
}

/// Rejects a configuration that leaves no address for clients, or none for the other nodes of a cluster.
fn check_listen_config(config: &Configuration) -> Result<(), ServeError> {
    if config.client_port() != 0 {
        return Ok(());
    }
    if config.unixsocket.is_none() {
        return Err(ServeError::NowhereToListen);
    }
    if config.cluster_port != 0 || !config.cluster_seeds.seeds().is_empty() {
        return Err(ServeError::NoPortForCluster);
    }
    Ok(())
}

/// Returns the state for the connections of the TLS port, if that is set.
fn tls_acceptor(config: &Configuration) -> Result<Option<Rc<Acceptor>>, ServeError> {
    let tls = (config.tls_port != 0).then(|| certificates::for_clients(config, config.tls_auth_clients));
    Ok(tls.transpose().map_err(ServeError::Secret)?.map(Acceptor::new))
}

fn open_listeners(config: &Configuration, tls: Option<&Rc<Acceptor>>) -> Result<Vec<Listener>, ListenError> {
    let mut listeners = Vec::new();
    if config.port != 0 {
        let tcp =
            listener::open_tcp(config.bind.addresses(), config.port, listener::backlog(config), Place::Tcp)?;
        listeners.extend(tcp.into_iter().map(Listener::Tcp));
    }
    if let Some(acceptor) = tls {
        let tcp = listener::open_tcp(
            config.bind.addresses(),
            config.tls_port,
            listener::backlog(config),
            Place::Tls,
        )?;
        listeners.extend(tcp.into_iter().map(|listener| Listener::Tls(listener, Rc::clone(acceptor))));
    }
    if let Some(path) = &config.unixsocket {
        listeners.push(listener::open_unix(&config.path_of(path), config.unixsocketperm.0)?);
    }
    Ok(listeners)
}

/// Opens the cluster bus listeners. They use the same addresses as clients, because other nodes know this node by one
/// of those.
fn open_bus_listeners(config: &Configuration) -> Result<Vec<BusListener>, ListenError> {
    match config.bus_port() {
        Some(port) => {
            listener::open_tcp(config.bind.addresses(), port, listener::backlog(config), Place::Bus)
        }
        None => Ok(Vec::new()),
    }
}

/// Starts the thread that resolves `cluster-seeds`, if there are any.
fn start_resolver(
    config: &Configuration,
    waker: &Arc<Waker>,
    now: UnixMillis,
) -> io::Result<Option<Resolver>> {
    let seeds = config.cluster_seeds.seeds();
    if seeds.is_empty() {
        return Ok(None);
    }
    Resolver::start(seeds, Arc::clone(waker), now).map(Some)
}

/// Returns the ID for a new node.
fn new_identity(random: &[u8; 40]) -> NodeId {
    let mut bytes = [0; 20];
    bytes.copy_from_slice(&random[..20]);
    NodeId::from_bytes(bytes)
}

/// Runs the event loop, and then shuts down or restarts.
fn run_loop(mut server: Server, start_dir: &Path) -> Result<ExitCode, ServeError> {
    // Resolve the paths now, because `dir` may change while the server runs.
    let pidfile = server.config().pidfile.as_ref().map(|path| server.config().path_of(path));
    let unixsocket = server.config().unixsocket.as_ref().map(|path| server.config().path_of(path));
    if let Some(path) = &pidfile
        && let Err(error) = fs::write(path, format!("{}\n", std::process::id()))
    {
        tracing::warn!(%error, path = %path.display(), "cannot write the pid file");
    }
    // The marker records starts and clean stops, so that the next process can detect a crash loop.
    let marker = StartMarker::beside(&server.config().path_of(server.config().cluster_config_file.path()));
    server.check_for_crash_loop(&marker);
    server.announce();
    let ending = server.run().map_err(|error| match error {
        RunError::Loop(error) => ServeError::Loop(error),
        RunError::Aof(error) => ServeError::Aof(error),
    })?;
    if let Ending::CrashAndRestart(delay) = ending {
        return Err(start_again(delay, start_dir));
    }
    tracing::info!("User requested shutdown...");
    if !matches!(ending, Ending::Restart(_)) {
        notify::send_state(notify::State::Stopping);
    }
    if ending != Ending::NoSave {
        server.close_aof();
    }
    if server.finish_saving_nodes() {
        marker.record_stop();
    }
    // Send the replies that were waiting for the disk.
    server.release_held();
    server.flush_dirty();
    if let Some(path) = &pidfile {
        tracing::info!("Removing the pid file.");
        let _ = fs::remove_file(path);
    }
    if let Some(path) = &unixsocket {
        tracing::info!("Removing the unix socket file.");
        let _ = fs::remove_file(path);
    }
    tracing::info!("Disque is now ready to exit, bye bye...");
    server.close();
    match ending {
        Ending::Restart(delay) => Err(start_again(delay, start_dir)),
        _ => Ok(ExitCode::SUCCESS),
    }
}

/// Restarts the server with `exec`, keeping the process ID and the arguments. Runs in `start_dir`, because the
/// arguments may contain relative paths. Returns only on failure.
fn start_again(delay: Millis, start_dir: &Path) -> ServeError {
    thread::sleep(Duration::from_millis(delay.0));
    let mut arguments = std::env::args_os();
    let program =
        std::env::current_exe().map(Into::into).ok().or_else(|| arguments.next()).unwrap_or_default();
    let error = Command::new(program).args(std::env::args_os().skip(1)).current_dir(start_dir).exec();
    ServeError::Setup { what: "cannot start the server again".to_owned(), error }
}

/// Installs a panic hook that logs the panic with a backtrace and aborts the process, whichever thread panics. A panic
/// is always a bug in the server.
fn log_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let backtrace = std::backtrace::Backtrace::force_capture();
        let panic = panic.to_string().replacen('\n', " ", 1);
        for line in std::iter::once(panic.as_str()).chain(backtrace.to_string().lines()) {
            tracing::error!("=== DISQUE BUG REPORT: {line}");
        }
        std::process::abort();
    }));
}
