//! Records when `disque --cluster wait` would report that every job has its replicas.
//!
//! It polls as that program does (`src/cli/cluster/wait.rs`), and reads the values behind INFO and CLUSTER NODES. The
//! model compares each success with the census.

use disque::bus::NodeFlags;
use disque::engine::{Engine, MemoryLevel, PeerTrouble};

use super::cluster::Cluster;
use super::scenario::{Nodes, nodes_in};
use super::{MS, SECOND};

/// How often the program polls, and for how long the cluster must look safe.
pub const POLL_INTERVAL: u64 = 100 * MS;
const STEADY_FOR: u64 = SECOND;

/// A poll at which the program would have succeeded.
#[derive(Clone, Copy, Debug)]
pub struct Success {
    /// When the program began, at the latest.
    pub began: u64,
    pub at: u64,
    /// The nodes that it reports as up.
    pub nodes: Nodes,
}

#[derive(Default)]
pub struct Wait {
    pub successes: Vec<Success>,
    safe_since: Option<u64>,
}

impl Wait {
    /// Polls the `members` once.
    pub fn poll(&mut self, cluster: &Cluster, members: Nodes) {
        let at = cluster.now();
        let nodes =
            nodes_in(members).filter(|node| cluster.responds(*node)).fold(0, |set, node| set | 1 << node);
        if !looks_safe(cluster, nodes) {
            self.safe_since = None;
        } else if at >= *self.safe_since.get_or_insert(at) + STEADY_FOR {
            self.successes.push(Success { began: at - STEADY_FOR, at, nodes });
        }
    }
}

/// Whether the `running` nodes show no obstacle, and no reason for a note that withholds the advice to go on.
fn looks_safe(cluster: &Cluster, running: Nodes) -> bool {
    let engines = Vec::from_iter(nodes_in(running).filter_map(|node| cluster.engine(node)));
    let staying = engines.iter().filter(|engine| !engine.is_leaving()).count();
    let has_failing_disk =
        |node: usize| cluster.world.nodes[node].log.as_ref().is_some_and(|log| log.failure.is_some());
    // Each node has a link to all running ones, and has given up on the others.
    let has_links = |engine: &&Engine| {
        let rows = engine.known_nodes().nodes;
        let is_running = |id| engines.iter().any(|engine| engine.me() == id);
        engines.iter().all(|other| rows.iter().any(|row| row.id == other.me()))
            && rows.iter().filter(|row| !row.flags.has(NodeFlags::HANDSHAKE)).all(|row| {
                let is_failing = row.flags.has(NodeFlags::PFAIL) || row.flags.has(NodeFlags::FAIL);
                if is_running(row.id) { row.connected && !is_failing } else { is_failing }
            })
    };
    staying >= 3
        && !nodes_in(running).any(has_failing_disk)
        && engines.iter().all(|engine| reports_no_obstacle(engine))
        && engines.iter().all(has_links)
}

fn reports_no_obstacle(engine: &Engine) -> bool {
    let monitoring = engine.monitoring();
    monitoring.replica_shortage() == Default::default()
        && monitoring.unverified_nodes() == 0
        && !monitoring.is_bootstrapping()
        && !monitoring.is_removed()
        && !engine.cluster_info().refused
        && engine.memory_level() != MemoryLevel::Critical
        && monitoring.troubled_peers().iter().all(|peer| peer.trouble != PeerTrouble::Lagging)
}
