//! A producer sends a keyed job again, because its node has stalled or is cut off.

use disque::bus::Message;
use disque::engine::Control;
use disque::types::Millis;

use crate::net::{Net, NodeNumber, id};

const ADD: &str = "ADDJOB q body 1000 DEDUP k WINDOW 2m";

fn reply(net: &mut Net, place: NodeNumber, line: &str) -> String {
    let client = net.send(place, line);
    net.await_answer(place, client, Millis(3000)).expect("a reply")
}

#[track_caller]
fn assert_norepl(net: &mut Net, place: NodeNumber, line: &str) {
    let answer = reply(net, place, line);
    assert!(answer.starts_with("-NOREPL"), "{line}: {answer}");
}

/// Returns a cluster whose first node is cut off, and has answered `line` with NOREPL.
fn refused_at_a_cut(line: &str) -> Net {
    let mut net = Net::cluster(3);
    net.cut_off(0);
    assert_norepl(&mut net, 0, line);
    net
}

/// Heals the network, then runs all jobs and returns their IDs.
pub fn heal_and_run_jobs(net: &mut Net) -> Vec<String> {
    net.heal();
    net.run(Millis(20_000));
    let mut jobs = Vec::new();
    for place in 0..net.nodes.len() {
        while let Some(job) = net.take(place, "q") {
            net.call(place, &format!("ACKJOB {job}"));
            jobs.push(job);
        }
    }
    net.run(Millis(3000));
    assert_eq!(net.jobs(), 0);
    jobs
}

#[test]
fn a_job_that_is_under_way_at_a_cut_is_not_doubled() {
    for (options, cut) in [("", 0), ("", 40_000), (" GROUP g", 0), (" GROUP g", 40_000), (" REPLICATE 2", 0)]
    {
        let add = format!("{ADD}{options}");
        let mut net = refused_at_a_cut(&add);
        let job = reply(&mut net, 1, &add.replace("1000", "2500"));
        net.run(Millis(cut));
        assert_eq!(net.call(0, "QLEN q"), ":0", "{add}");
        assert_eq!(heal_and_run_jobs(&mut net), [&job[1..]], "{add}, {cut}");
    }
}

#[test]
fn a_job_is_not_doubled_if_the_resent_one_has_finished() {
    let mut net = refused_at_a_cut(ADD);
    let job = reply(&mut net, 1, ADD);
    net.call(1, &format!("ACKJOB {}", &job[1..]));
    assert_eq!(heal_and_run_jobs(&mut net), [""; 0]);
    assert_eq!(reply(&mut net, 0, ADD), job);
}

#[test]
fn jobs_whose_node_stalls_before_it_sends_their_replicas_are_not_doubled() {
    // The timeout ends during the stall, or after it.
    for timeout in [2000, 60_000] {
        let add = |key| format!("ADDJOB q body {timeout} DEDUP disque-resend:{key} WINDOW 60");
        let mut net = Net::cluster(3);
        net.cut_off(0);
        let clients = [0, 1, 2].map(|key| net.send(0, &add(key)));
        net.stall(0);
        net.heal();
        net.run(Millis(4000));
        let resent = [0, 1].map(|key| net.add_job(1, &add(key)));
        net.nodes[0].up = true;
        net.control(0, Control::Stalled(Millis(4000)));
        net.thaw(0);
        let jobs = heal_and_run_jobs(&mut net);
        assert_eq!(jobs.len(), 3, "{timeout}");
        assert!(resent.iter().all(|job| jobs.contains(job)));
        if timeout > 4000 {
            assert_eq!(net.answer(0, clients[0]), Some(format!("+{}", resent[0])));
        }
    }
}

#[test]
fn a_resend_does_not_confirm_a_job_without_replicas() {
    for add in [ADD.to_owned(), format!("{ADD} GROUP g")] {
        let mut net = refused_at_a_cut(&add);
        for pause in [0, 3000, 30_000] {
            net.run(Millis(pause));
            assert_norepl(&mut net, 0, &add);
        }
        assert_norepl(&mut net, 0, &add.replace("1000", "0"));
        assert_eq!(heal_and_run_jobs(&mut net).len(), 1);
    }
}

#[test]
fn a_job_that_its_peers_refused_is_confirmed_once_they_store_it() {
    for place in [0, 1] {
        let mut net = Net::cluster(3);
        (1..3).for_each(|peer| net.set_disk_failing(peer, true));
        assert_norepl(&mut net, 0, ADD);
        assert_norepl(&mut net, place, ADD);
        net.run(Millis(60_000));
        (1..3).for_each(|peer| net.set_disk_failing(peer, false));
        let answer = reply(&mut net, place, &format!("{ADD} WITHSTATE"));
        assert!(answer.ends_with("known"), "{answer}");
        net.run(Millis(10));
        assert_eq!(net.jobs(), 3);
    }
}

#[test]
fn a_job_that_its_peers_refused_holds_up_its_group_only_until_they_recover() {
    for outage in [40_000, 43_000, 46_000] {
        let mut net = Net::cluster(3);
        (1..3).for_each(|peer| net.set_disk_failing(peer, true));
        assert_norepl(&mut net, 0, &format!("{ADD} GROUP g"));
        net.run(Millis(outage));
        (1..3).for_each(|peer| net.set_disk_failing(peer, false));
        net.add_job(0, "ADDJOB q later 1000 GROUP g");
        let worker = net.send(0, "GETJOB FROM q");
        assert!(net.await_answer(0, worker, Millis(1500)).is_some(), "{outage}");
    }
}

#[test]
fn a_job_that_another_holder_has_confirmed_survives_its_timeout() {
    let mut net = Net::cluster(3);
    (1..3).for_each(|peer| net.cut(peer, 0));
    assert_norepl(&mut net, 0, ADD);
    let job = net.add_job(1, ADD);
    assert_eq!(heal_and_run_jobs(&mut net), [job]);
}

#[test]
fn a_confirmed_job_survives_when_its_creator_withdraws_it() {
    let mut net = Net::cluster(3);
    net.cut_off(2);
    net.cut(1, 0);
    assert_norepl(&mut net, 0, ADD);
    let confirmed = [reply(&mut net, 1, ADD), reply(&mut net, 2, &format!("{ADD} REPLICATE 1"))];
    net.heal();
    net.cut(1, 0);
    net.run(Millis(2000));
    let jobs = heal_and_run_jobs(&mut net);
    assert!(confirmed.iter().all(|job| jobs.contains(&job[1..].to_owned())), "{confirmed:?}: {jobs:?}");
}

#[test]
fn two_jobs_without_replicas_do_not_withdraw_each_other() {
    let mut net = Net::cluster(2);
    net.cut_off(0);
    let clients = [0, 1].map(|place| (place, net.send(place, "ADDJOB q body 0 DEDUP k")));
    net.run(Millis(1000));
    let jobs = heal_and_run_jobs(&mut net);
    for (place, client) in clients {
        assert!(jobs.contains(&net.answer(place, client).expect("a reply")[1..].to_owned()));
    }
}

#[test]
fn a_key_can_be_reused_although_the_peers_have_missed_the_end_of_its_job() {
    let mut net = Net::cluster(3);
    let first = net.add_job(0, "ADDJOB q one 1000 DEDUP k");
    net.lose = Some(Box::new(|_, _, message| matches!(message, Message::End { .. })));
    net.call(0, &format!("ACKJOB {first}"));
    let client = net.send(0, "ADDJOB q two 1000 DEDUP k REPLICATE 3");
    let second = net.await_answer(0, client, Millis(20)).expect("a reply");
    assert_eq!(net.states(&first), ["acked", "active", "active"]);
    assert_eq!(net.states(&second[1..]), ["queued", "active", "active"]);
}

#[test]
fn a_job_without_replicas_can_be_cancelled_or_replaced_and_expires() {
    let mut net = refused_at_a_cut(ADD);
    assert_eq!(net.call(0, "CANCEL KEY q k"), ":1");
    assert_eq!(heal_and_run_jobs(&mut net), [""; 0]);

    let mut net = refused_at_a_cut(ADD);
    net.heal();
    let newer = reply(&mut net, 0, &format!("{ADD} REPLACE"));
    assert_eq!(heal_and_run_jobs(&mut net), [&newer[1..]]);

    let mut net = refused_at_a_cut(&format!("{ADD} TTL 5"));
    net.run(Millis(6000));
    assert_eq!(net.jobs(), 0);
}

#[test]
fn a_job_without_replicas_is_delivered_once_its_node_is_the_only_member() {
    let mut net = refused_at_a_cut(ADD);
    (2..4).for_each(|peer| net.forget(0, id(peer)));
    let job = reply(&mut net, 0, ADD);
    assert_eq!(net.take(0, "q").as_deref(), Some(&job[1..]));
}

#[test]
fn resent_tasks_are_not_doubled_in_a_large_cluster() {
    for (nodes, options, is_finished) in
        [(5, "", false), (6, "", true), (6, " GROUP g#", false), (9, "", false)]
    {
        let add = |key: usize| {
            format!("ADDJOB q body 2000 DEDUP disque-resend:# WINDOW 60{options}")
                .replace('#', &key.to_string())
        };
        let mut net = Net::cluster(nodes);
        (1..nodes)
            .for_each(|peer| [(0, peer), (peer, 0)].into_iter().for_each(|(from, to)| net.buffer(from, to)));
        (0..8).for_each(|key| _ = net.send(0, &add(key)));
        net.run(Millis(2500));
        for key in 0..8 {
            let answer = reply(&mut net, 1, &format!("{} WITHSTATE", add(key)));
            let job = &answer[answer.find("D-").expect(&answer)..][..40];
            is_finished.then(|| net.call(1, &format!("ACKJOB {job}")));
        }
        net.run(Millis(10));
        assert_eq!(heal_and_run_jobs(&mut net).len(), if is_finished { 0 } else { 8 }, "{nodes}{options}");
    }
}

#[test]
fn only_a_resend_beside_a_silent_member_gets_more_replicas() {
    let mut net = Net::cluster(6);
    let replicas = |net: &mut Net, key: &str| {
        let before = net.jobs();
        reply(net, 1, &format!("ADDJOB q body 2000 DEDUP {key}"));
        net.jobs() - before
    };
    assert_eq!(replicas(&mut net, "disque-resend:a WITHSTATE"), 3);
    net.freeze(0);
    net.run(Millis(3000));
    let keys = ["disque-resend:b", "own WITHSTATE", "disque-resend:c WITHSTATE"];
    assert_eq!(keys.map(|key| replicas(&mut net, key)), [3, 3, 5]);
    net.kill(0);
    net.run(Millis(30_000));
    assert_eq!(replicas(&mut net, "disque-resend:d WITHSTATE"), 3);
}

#[test]
fn a_first_sending_that_arrives_after_its_resend_adds_no_job() {
    let mut net = Net::cluster(8);
    for (key, window) in (0..16).zip(["1m", "1h"].into_iter().cycle()) {
        let add = format!("ADDJOB q body 2000 DEDUP disque-resend:{key} WINDOW {window}");
        let resent = reply(&mut net, 1, &format!("{add} WITHSTATE"));
        assert!(resent.contains(&net.add_job(0, &add)));
    }
    assert_eq!(heal_and_run_jobs(&mut net).len(), 16);
}
