//! `disque --cluster` on clusters that were split, have lost nodes, or have a sick one.

use crate::cli_cluster::{address, cluster, created, members, start};
use crate::support::Server;
use crate::tools::{text, wait_until};

#[test]
fn a_node_that_was_split_off_can_be_added_again() {
    let servers: [Server; 3] = start();
    created(&servers);
    let (code, output) = cluster(&["split", &address(&servers[2])]);
    assert_eq!(code, Some(0), "{output}");
    let (code, output) = cluster(&["add", &address(&servers[2]), &address(&servers[0])]);
    assert_eq!(code, Some(0), "{output}");
    assert_eq!(servers.each_ref().map(members), [3, 3, 3]);
}

#[test]
fn two_lost_nodes_can_be_removed_one_after_the_other() {
    let servers: [Server; 4] = start();
    created(&servers);
    let [first, second, lost @ ..] = servers;
    let ids = lost.map(|server| text(&server.connect().run("CLUSTER MYID")));
    first.connect().run("CONFIG SET cluster-node-timeout 2000");
    wait_until("the nodes are seen to be down", || {
        let nodes = text(&first.connect().run("CLUSTER NODES"));
        ids.iter().all(|id| nodes.lines().any(|line| line.starts_with(id) && line.contains("fail")))
    });
    for id in &ids {
        let (code, output) = cluster(&["remove", "-p", &first.port.to_string(), id]);
        assert_eq!(code, Some(0), "{output}");
    }
    assert_eq!([&first, &second].map(members), [2, 2]);
}

#[test]
fn wait_does_not_approve_a_step_beside_a_node_that_takes_no_jobs() {
    let servers: [Server; 3] = start();
    created(&servers);
    let mut client = servers[2].connect();
    client.run(&format!("ADDJOB q {} 0 REPLICATE 1", "x".repeat(1 << 20)));
    client.run("CONFIG SET maxmemory 1mb");
    wait_until("it knows that it is full", || text(&client.run("INFO health")).contains("memory_full"));
    let (code, output) = cluster(&["wait", "--wait", "1", &address(&servers[0])]);
    assert!(code != Some(0) && output.contains(&address(&servers[2])), "{output}");
}
