//! Forms clusters of real servers. All tests wait here for their nodes to meet, so a race at the start has one place.

use disque::resp::Value;

use crate::support::{Connection, Server};
use crate::tools::{info_number, text, wait_until};

/// Starts `N` servers with these arguments, as one cluster.
pub fn start_cluster<const N: usize>(args: &[&str]) -> [Server; N] {
    let servers = [(); N].map(|()| Server::start(args));
    join(&servers);
    servers
}

/// Makes one cluster of exactly these servers, through the first. Each has stored its peers when this returns, so that
/// a test can kill it at once: a node saves `nodes.conf` in the background.
pub fn join<'a>(servers: impl IntoIterator<Item = &'a Server>) {
    let servers = Vec::from_iter(servers);
    let mut first = servers[0].connect();
    servers[1..].iter().for_each(|other| meet(&mut first, other.port));
    wait_until_joined(servers.iter().copied());
    servers.iter().for_each(|server| _ = server.connect().run("CLUSTER SAVECONFIG"));
}

/// Sends CLUSTER MEET, and does not wait for the handshake.
pub fn meet(operator: &mut Connection, port: u16) {
    assert_eq!(operator.run(&format!("CLUSTER MEET 127.0.0.1 {port}")), Value::ok());
}

/// Waits until each of the servers has working links to all the others, and knows no further node.
pub fn wait_until_joined<'a>(servers: impl IntoIterator<Item = &'a Server>) {
    let servers = Vec::from_iter(servers);
    for server in &servers {
        wait_until("the nodes are one cluster", || reaches(server, servers.len() - 1));
    }
}

/// Whether a server knows exactly so many other nodes, and all have answered it.
pub fn reaches(server: &Server, others: usize) -> bool {
    let mut connection = server.connect();
    let table = text(&connection.run("CLUSTER NODES"));
    let has_answered = |line: &str| match Vec::from_iter(line.split(' '))[..] {
        [_, _, flags, _, pong_at, "connected"] => {
            flags.contains("myself") || (pong_at != "0" && !flags.contains("handshake"))
        }
        _ => false,
    };
    table.lines().count() == others + 1
        && table.lines().all(has_answered)
        && info_number(&mut connection, "cluster_reachable_nodes") == others as u64
}
