//! Thousands of workers that wait for the same jobs of another node: the work is linear, and done in batches.

use disque::engine::ClientId;
use disque::types::Millis;

use crate::net::Net;
use crate::support::{cluster, each, pairs, values};

/// Returns a cluster with `high` at the last node, and the clients that have just asked the first node for it.
fn crowd(workers: usize) -> (Net, Vec<ClientId>) {
    let mut net = cluster(3);
    net.nodes.iter_mut().for_each(|node| node.is_audited = false);
    for (place, queue) in [(2, "high"), (0, "default"), (0, "low")] {
        net.call_ok(place, &format!("ADDJOBS {queue} 0 REPLICATE 1 BODIES{}", " x".repeat(workers)));
    }
    let clients = Vec::from_iter((0..workers).map(|_| net.send(0, "GETJOB FROM high default low")));
    (net, clients)
}

/// Ends the waits of a crowd, and returns the first node's effort for that.
fn effort_of(ending: &str, workers: usize) -> usize {
    let (mut net, clients) = crowd(workers);
    let before = net.nodes[0].engine.effort();
    match ending {
        "disconnect" => clients.iter().rev().for_each(|client| net.hang_up(0, *client)),
        "timeout" => net.stall(2),
        _ => {}
    }
    net.run(Millis(250));
    assert_eq!((net.nodes[0].engine.blocked_count(), net.nodes[0].engine.audit()), (0, Ok(())));
    let expected = if ending == "answer" { "high" } else { "default" };
    for client in clients.into_iter().filter(|_| ending != "disconnect") {
        assert_eq!(values(&net.answer(0, client).expect("it has a job"))[0], expected);
    }
    net.nodes[0].engine.effort().since(before)
}

#[test]
fn each_worker_costs_a_constant_effort() {
    each(pairs(&["answer", "disconnect", "timeout"], &[800, 3200]), |(ending, workers)| {
        let effort = effort_of(ending, workers) / workers;
        assert!(effort <= 64, "{effort}");
    });
}

#[test]
fn workers_whose_waits_end_together_are_served_in_batches() {
    each(["no job is left", "timeout"], |ending| {
        let (mut net, _) = crowd(800);
        match ending {
            "timeout" => net.stall(2),
            _ => _ = net.send(2, "GETJOB COUNT 800 FROM high"),
        }
        net.run(Millis(250));
        assert_eq!((net.nodes[0].engine.blocked_count(), net.nodes[0].engine.audit()), (0, Ok(())));
        assert!(net.most_replies <= 512, "{} replies in one step", net.most_replies);
    });
}
