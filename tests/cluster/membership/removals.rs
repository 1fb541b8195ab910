//! A removal holds on every member, also on those that were down or joined later.

use disque::engine::Control;
use disque::types::Millis;

use crate::net::{Net, NodeNumber, id, ip};
use crate::support::{each, pairs};

/// Makes the first six addresses a node's seeds.
fn set_seeds(net: &mut Net, place: NodeNumber) {
    net.control(place, Control::Seeds((1..=6).map(|number| (ip(number), 7711).into()).collect()));
}

fn join(net: &mut Net, number: usize) -> NodeNumber {
    let place = net.add_node(number, net.nodes[0].settings.clone());
    set_seeds(net, place);
    net.run(Millis(5000));
    place
}

/// Loses the third node with so many jobs, starts a fourth, removes the third, and finishes the jobs.
fn replace_third_node(jobs: usize) -> Net {
    let mut net = Net::cluster(3);
    net.enable_aof(&[2]);
    (0..jobs).for_each(|_| _ = net.add_job(2, "ADDJOB q x 0 REPLICATE 3"));
    net.kill(2);
    join(&mut net, 4);
    (0..2).for_each(|place| net.forget(place, id(3)));
    assert_eq!(net.work_for(1, "q", "ACKJOB %").len(), jobs);
    net.skip_seconds(1000);
    net
}

#[test]
fn a_removed_node_stays_out_when_the_members_that_removed_it_are_replaced() {
    each(pairs(&[0, 5], &[0, 1, 2]), |(jobs, boots_after)| {
        let mut net = replace_third_node(jobs);
        let mut removed = 2;
        for replaced in 0..3 {
            if replaced == boots_after {
                removed = net.restart_from_file(2);
                set_seeds(&mut net, removed);
            }
            if replaced < 2 {
                net.stop(replaced);
                join(&mut net, 5 + replaced);
            }
        }
        let worker = net.send(removed, "GETJOB FROM q");
        assert_eq!(net.await_answer(removed, worker, Millis(100_000)), None);
        assert!(net.nodes[removed].engine.monitoring().is_removed());
        for place in net.living() {
            assert!(!net.members(place).contains(&id(3)), "node {place}");
        }
    });
}

#[test]
fn an_operator_can_bring_back_a_node_that_later_members_have_banned() {
    let mut net = replace_third_node(0);
    let removed = net.restart_from_file(2);
    net.run(Millis(5000));
    (0..2).for_each(|place| net.meet(removed, place));
    net.run(Millis(40_000));
    assert!(net.agrees());
    assert!(net.living().iter().all(|place| net.nodes[*place].disk.forgotten.is_empty()));
}

#[test]
fn a_member_that_was_down_learns_of_a_removal_and_still_accepts_forget() {
    let mut net = Net::cluster(4);
    net.kill(3);
    net.remove(2);
    let late = net.restart(3);
    net.run(Millis(40_000));
    assert!(net.agrees());
    net.forget(late, id(3));
}
