//! The end of a job reaches nodes that the acknowledging node does not know as its holders.

use disque::types::Millis;

use crate::net::{Net, NodeNumber};
use crate::support::cluster;

fn holders(net: &Net) -> Vec<NodeNumber> {
    net.living().into_iter().filter(|place| net.nodes[*place].engine.job_count() > 0).collect()
}

#[test]
fn fastack_at_any_node_withdraws_the_dead_letter() {
    let mut net = cluster(4);
    let job = net.add_job(0, "ADDJOB q x 0 REPLICATE 2");
    net.call_ok(0, &format!("NACK {job} DEAD"));
    net.run(Millis(1000));
    let with_letter = holders(&net);
    assert_eq!(with_letter.len(), 2);
    let other = (0..4).find(|place| !with_letter.contains(place)).expect("two nodes have none");
    net.call_ok(other, &format!("FASTACK {job}"));
    net.run(Millis(1000));
    assert_eq!(holders(&net), [0; 0]);
}

#[test]
fn a_replica_made_in_a_partition_hears_of_the_end_although_its_creator_lost_its_state() {
    let mut net = cluster(5);
    let job = net.add_job(0, "ADDJOB q x 0 REPLICATE 2 RETRY 3600");
    let creator = holders(&net)[1];
    let others: Vec<NodeNumber> = (1..5).filter(|place| *place != creator).collect();
    for place in 1..5 {
        net.cut(0, place);
        net.cut(place, 0);
    }
    net.run(Millis(15_000));
    let taker = *others.iter().find(|place| holders(&net).contains(place)).expect("the job is repaired");
    net.kill(creator);
    net.freeze(taker);
    net.heal();
    net.call_ok(0, &format!("ACKJOB {job}"));
    net.restart(creator);
    // Longer than a tombstone lasts.
    net.run(Millis(150_000));
    net.thaw(taker);
    net.run(Millis(30_000));
    assert_eq!(holders(&net), [0; 0]);
}
