//! The container image's health check, against real servers.

use std::path::Path;
use std::process::Command;

use crate::security::hardened::Hardened;
use crate::support::Server;
use crate::tools::{PROGRAM, wait_until};

fn is_healthy(server: &Server, environment: &[(&str, &str)]) -> bool {
    let programs = Path::new(PROGRAM).parent().expect("the programs have a directory");
    let socket = server.dir.path().join("health.sock");
    // Without it, the script would try the default port.
    wait_until("the socket exists", || socket.exists());
    let mut check = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/utils/packaging/docker/healthcheck"));
    let check = check.arg(socket).env_clear().env("PATH", programs).envs(environment.iter().copied());
    check.status().expect("the script runs").success()
}

#[test]
fn the_health_check_passes_with_tls_only_and_fails_without_a_server() {
    let mut node = Hardened::start(&["--unixsocket", "health.sock"]);
    assert!(is_healthy(&node.server, &[]));
    node.server.child.kill().expect("it is our child");
    node.server.wait();
    assert!(!is_healthy(&node.server, &[]));
}

#[test]
fn the_health_check_uses_the_password_of_the_environment() {
    let server = Server::start(&["--unixsocket", "health.sock", "--requirepass", "sekret"]);
    assert!(is_healthy(&server, &[("DISQUE_REQUIREPASS", "sekret")]));
    assert!(!is_healthy(&server, &[("DISQUE_REQUIREPASS", "wrong")]));
    assert!(is_healthy(&server, &[("DISQUE_REQUIREPASS", "outdated"), ("DISQUE_PASSWORD", "sekret")]));
}
