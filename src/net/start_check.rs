//! `disque-server --check`: finds out whether a start would accept the configuration.
//!
//! It works beside the node's running server, because it takes no lock and no port, and changes none of the node's data.
//! It does not read the AOF, or detect a port that another program uses.

use std::fs::{self, OpenOptions};
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;

use super::reactor::Clock;
use super::security::{Security, secrets};
use super::storage::{read_nodes_file, take_cluster_name};
use super::{
    ListenError, NodesFileError, Place, ServeError, check_listen_config, enter_dir, new_identity, peers,
    renamed_commands, setup, tls_acceptor,
};
use crate::bus::NodesConf;
use crate::config::{BindAddress, Configuration, Startup};
use crate::engine::{Engine, Seed};

/// Returns the error with which a start would fail.
pub(super) fn check(loaded: Startup) -> Result<(), ServeError> {
    let commands = renamed_commands(&loaded)?;
    let mut config = loaded.config;
    enter_dir(&config)?;
    check_log_file(&config)?;
    secrets::take(&mut config).map_err(ServeError::Secret)?;
    take_cluster_name(&mut config).map_err(ServeError::Secret)?;
    check_listen_config(&config)?;
    let nodes = read_nodes(&config).map_err(ServeError::Nodes)?;
    check_addresses(&config).map_err(ServeError::Listen)?;
    peers::secret_of(&config).map_err(ServeError::Secret)?;
    let now = Clock::new().now();
    let mut engine = Engine::new(config.engine(), &nodes, Seed([0; 32]), now);
    let mut security = Security::new(commands, tls_acceptor(&config)?);
    security.read_certificates(&config).map_err(ServeError::Secret)?;
    security.copy_changed_users(&mut engine);
    security.prepare_start(&engine, &config, now).map_err(ServeError::Secret)?;
    Ok(())
}

fn check_log_file(config: &Configuration) -> Result<(), ServeError> {
    // The server does not open `/dev/stdout` and `/dev/stderr`, but uses its descriptors.
    let Some(path) = config.logfile.as_ref().filter(|path| !path.starts_with("/dev")) else { return Ok(()) };
    let path = config.path_of(path);
    setup(format!("cannot open the log file {}", path.display()), check_writable(&path))
}

/// Returns the stored node table, or that of a new node.
fn read_nodes(config: &Configuration) -> Result<NodesConf, NodesFileError> {
    let path = config.path_of(config.cluster_config_file.path());
    check_writable(&path).map_err(|error| NodesFileError::Io(path.clone(), error))?;
    let stored = read_nodes_file(&path)?;
    Ok(stored.unwrap_or_else(|| NodesConf::alone(new_identity(&[1; 40]), config.client_port())))
}

/// Accepts a file that can be written, and a missing one whose directory exists.
fn check_writable(path: &Path) -> io::Result<()> {
    match OpenOptions::new().append(true).open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => check_directory_of(path),
        opened => opened.map(drop),
    }
}

fn check_directory_of(path: &Path) -> io::Result<()> {
    fs::metadata(path.parent().unwrap_or(path)).map(drop)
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
