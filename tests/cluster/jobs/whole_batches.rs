//! A batch is delivered whole or not at all, also after NOREPL.

use disque::engine::Control;
use disque::types::Millis;

use crate::support::{assert_error, cluster, each, pairs, values};

const SIZE: usize = 40;

fn batch(timeout: u64, options: &str, body_len: usize) -> String {
    let bodies: Vec<String> = (0..SIZE).map(|number| format!("{number:0body_len$}")).collect();
    format!("ADDJOBS q {timeout} REPLICATE 3 RETRY 5{options} BODIES {}", bodies.join(" "))
}

#[test]
fn a_holder_that_has_begun_to_deliver_a_refused_batch_delivers_all_of_it() {
    each(pairs(&["", " SYNC"], &[0, 7000]), |(options, partition)| {
        let mut net = cluster(3);
        net.set_short_of_memory(2, true);
        let producer = net.send(0, &batch(200, options, 2));
        net.run(Millis(100));
        net.cut_link(0, 1);
        net.cut_link(2, 1);
        assert_error(&net.await_answer(0, producer, Millis(1000)).expect("a reply"), "NOREPL");
        net.run(Millis(partition));
        let early = usize::from(net.take(1, "q").is_some());
        net.heal();
        net.run(Millis(3000));
        let delivered = net.work_for(3, "q", "ACKJOB %").len();
        assert_eq!((early, delivered), if partition == 0 { (0, 0) } else { (1, SIZE) });
    });
}

#[test]
fn the_work_of_resending_a_batch_grows_linearly_with_its_size() {
    let mut net = cluster(3);
    net.stall(2);
    let before = net.nodes[0].engine.effort();
    let producer = net.send(0, &batch(0, "", 2));
    net.run(Millis(3000));
    let effort = net.nodes[0].engine.effort().since(before);
    net.thaw(2);
    assert_eq!(values(&net.await_answer(0, producer, Millis(5000)).expect("a reply")).len(), SIZE);
    assert!((SIZE..=4 * SIZE).contains(&effort), "{effort} units of work for {SIZE} jobs");
}

#[test]
fn a_holder_with_room_for_a_part_of_a_batch_keeps_all_of_it_or_none() {
    let mut net = cluster(3);
    net.nodes[1].settings.maxmemory = 1 << 20;
    net.control(1, Control::Settings(net.nodes[1].settings.clone()));
    net.set_short_of_memory(2, true);
    net.send(0, &batch(0, "", 30_000));
    net.run(Millis(300));
    net.kill(0);
    let kept = net.nodes[1].engine.job_count();
    assert!(kept == 0 || kept == SIZE, "{kept} jobs");
}

#[test]
fn a_batch_that_travels_job_by_job_has_the_same_holders_throughout() {
    each([" SYNC", " GROUP g"], |options| {
        let mut net = cluster(6);
        let ids = values(&net.call_ok(0, &batch(0, options, 2)));
        assert_eq!(ids.len(), SIZE);
        let mut counts: Vec<usize> = net.nodes.iter().map(|node| node.engine.job_count()).collect();
        counts.sort_unstable();
        assert_eq!(counts, [0, 0, 0, SIZE, SIZE, SIZE]);
    });
}
