//! Typed tasks in Rust beside a node that freezes, or loses its peers.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use disque::tasks::{AddOptions, Disque, Error, Job, State};
use tokio::sync::Semaphore;

use crate::client::basics::{client, config, pair};
use crate::clusters::start_cluster;
use crate::support::{PATIENCE, Server};
use crate::tasks::producer::{SECOND, SEND, block_on, mail};
use crate::tasks::worker::{Running, enqueue, send, worker};
use crate::tools::{freeze, info_number, wait_until};

/// Returns how many nodes this one takes for working, including itself.
fn reach(server: &Server) -> usize {
    1 + client(server).other_nodes().iter().filter(|node| node.priority == 1).count()
}

#[test]
fn acknowledgements_and_cancellations_leave_a_node_that_has_lost_its_peers() -> Result<(), Error> {
    let nodes = start_cluster::<3>(&[]);
    wait_until("the nodes find each other", || nodes.iter().all(|node| reach(node) == 3));
    let [cut_off, healthy] = [&nodes[0], &nodes[1]].map(|node| Disque::with_config(config(&[node])));
    // An acknowledgement may still go to the old node in the first second. The job then runs again.
    let task = SEND.lease(SECOND).max_attempts(0).backoff(SECOND / 10, SECOND / 10);
    let running = Running::start(worker(&cut_off).task(task, send));
    block_on(enqueue(task, &cut_off, mail("opens all connections")).result())?;

    // With a secret that the others lack, the node closes its links and can open no new ones.
    let secret = "0123456789abcdef".repeat(4);
    client(&nodes[0]).command(&["CONFIG", "SET", "cluster-secret", &secret, "cluster-auth", "required"])?;
    wait_until("the others have noticed", || reach(&nodes[1]) == 2);
    assert_eq!(block_on(enqueue(task, &healthy, mail("alice")).result())?, 5);
    let delayed =
        block_on(task.enqueue_with(&healthy, &mail("bob"), &AddOptions::new().delay(SECOND * 600)))?;
    wait_until("the cancellation arrives", || {
        drop(block_on(task.handle(&cut_off, delayed.id()).cancel()));
        block_on(delayed.status()).is_ok_and(|status| status.state == State::Cancelled)
    });
    running.stop()
}

#[test]
fn a_worker_leaves_a_frozen_node_before_its_reply_timeout() -> Result<(), Error> {
    let (one, two) = pair();
    let patient = Disque::with_config(config(&[&one]).reply_timeout(SECOND * 3600));
    let producer = Disque::with_config(config(&[&two]));
    let (turns, (started, starts)) = (Arc::new(Semaphore::new(1)), mpsc::channel());
    let awaited = Arc::clone(&turns);
    let running = Running::start(worker(&patient).task(SEND, move |mail, job| {
        _ = started.send(());
        let awaited = Arc::clone(&awaited);
        async move {
            awaited.acquire().await?.forget();
            send(mail, job).await
        }
    }));
    block_on(enqueue(SEND, &producer, mail("opens all connections")).result())?;
    let in_flight = enqueue(SEND, &producer, mail("alice"));
    (0..2).for_each(|_| starts.recv_timeout(PATIENCE).expect("it starts"));

    let _frozen = freeze(&one);
    turns.add_permits(9);
    let later = block_on(SEND.enqueue_with(&producer, &mail("bob"), &AddOptions::new().replicate(1)))?;
    assert_eq!((block_on(in_flight.result())?, block_on(later.result())?), (5, 3));
    running.stop()
}

#[test]
fn cancelling_a_forgotten_job_does_not_connect_to_a_frozen_node() -> Result<(), Error> {
    let (one, two) = pair();
    let disque = Disque::with_config(config(&[&one]).refresh(Duration::MAX));
    let mut operator = two.connect();
    let connections_before = info_number(&mut operator, "total_connections_received");
    let frozen = freeze(&two);
    assert!(!block_on(SEND.handle(&disque, Job::for_test(&disque).id()).cancel())?);
    drop(frozen);
    // A connection would be in the node's backlog, which it accepts before this new one.
    let connections = info_number(&mut two.connect(), "total_connections_received") - connections_before;
    assert_eq!(connections, 1);
    Ok(())
}
