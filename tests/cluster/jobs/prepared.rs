//! How long prepared jobs wait for their status checks and their commit, and what a commit that comes too late is told.

use disque::types::Millis;

use crate::net::Net;
use crate::support::{assert_error, each, pairs};

const HOUR: u64 = 3_600_000;

#[test]
fn a_prepared_job_outlives_a_night_in_which_its_node_did_not_run() {
    let mut net = Net::of(1);
    let job = net.add_job(0, "ADDJOB q hello 0 TTL 7d PREPARED 10s");
    net.skip(Millis(12 * HOUR));
    net.run(Millis(1000));
    assert!(net.take(0, "q.check").is_some());
    assert_eq!(net.call(0, &format!("ENQUEUE {job}")), ":1");
    assert_eq!(net.show(0, &job, "additional-deliveries").as_deref(), Some("0"));
    assert_eq!(net.take(0, "q"), Some(job));
}

#[test]
fn a_prepared_job_gets_hourly_status_checks_until_its_ttl_ends() {
    let mut net = Net::of(1);
    let job = net.add_job(0, "ADDJOB q hello 0 TTL 3d PREPARED 1h");
    net.run(Millis(70 * HOUR + 1000));
    assert!(net.take(0, "q.check").is_some());
    assert_eq!(net.show(0, &job, "additional-deliveries").as_deref(), Some("70"));
    net.run(Millis(2 * HOUR));
    assert_eq!(net.show(0, &job, "ended").as_deref(), Some("expired"));
}

#[test]
fn a_committed_job_fails_over_after_its_retry_time() {
    let mut net = Net::cluster(2);
    let job = net.add_job(0, "ADDJOB q hello 0 RETRY 5 PREPARED 1h");
    assert_eq!(net.call(1, &format!("ENQUEUE {job}")), ":1");
    net.run(Millis(10));
    net.kill(1);
    net.run(Millis(7000));
    assert_eq!(net.take(0, "q"), Some(job));
}

#[test]
fn a_rollback_leaves_the_job_of_another_transaction_with_the_same_key() {
    for (nodes, rolled_back) in [(1, 0), (1, 1), (3, 0), (3, 1)] {
        let mut net = Net::cluster(nodes);
        let places = [0, nodes - 1];
        let jobs = places.map(|place| net.add_job(place, "ADDJOB q x 0 PREPARED 1m DEDUP k"));
        let committed = 1 - rolled_back;
        assert_eq!(net.call(places[rolled_back], &format!("CANCEL {}", jobs[rolled_back])), ":1");
        net.run(Millis(10));
        assert_eq!(net.call(places[committed], &format!("ENQUEUE {}", jobs[committed])), ":1");
        assert_eq!(net.take(places[committed], "q").as_ref(), Some(&jobs[committed]));
    }
}

#[test]
fn of_two_committed_transactions_with_the_same_key_the_first_runs() {
    let mut net = Net::cluster(3);
    let jobs = [0, 2].map(|place| net.add_job(place, "ADDJOB q x 0 PREPARED 1m DEDUP k"));
    for job in jobs.iter().rev() {
        assert_eq!(net.call(1, &format!("ENQUEUE {job}")), ":1");
    }
    net.run(Millis(100));
    assert_eq!([net.take(1, "q"), net.take(1, "q")], [Some(jobs[1].clone()), None]);
    assert_eq!(net.holders(&jobs[0]), 0);
}

/// The commits, or a commit and a plain add, come at once or a second apart, at nodes that hold only their own job.
#[test]
fn a_commit_takes_its_key_in_the_whole_cluster() {
    let cases = [1, 2, 3].into_iter().flat_map(|replicas| [(replicas, 0), (replicas, 1000)]);
    for (replicas, pause) in cases {
        let mut net = Net::cluster(5);
        for key in 0..10 {
            let add = format!("ADDJOB q x 0 REPLICATE {replicas} DEDUP {key}");
            let [first, second] = [0, 1].map(|place| net.add_job(place, &format!("{add} PREPARED 1m")));
            let rival = if key % 2 == 0 { format!("ENQUEUE {second}") } else { add };
            net.send(1, &rival);
            net.run(Millis(pause));
            assert_eq!(net.call(0, &format!("ENQUEUE {first} {first}")), ":1");
            net.run(Millis(200));
        }
        let queued: u64 =
            (0..5).map(|place| net.call(place, "QLEN q")[1..].parse::<u64>().expect("a number")).sum();
        assert_eq!(queued, 10, "{replicas} replicas, {pause} ms apart");
    }
}

#[test]
fn the_commit_of_a_replacement_spares_a_job_that_runs_at_another_node() {
    let mut net = Net::cluster(3);
    let old = net.add_job(0, "ADDJOB q old 1000 DEDUP k");
    let new = net.add_job(1, "ADDJOB q new 1000 DEDUP k REPLACE PREPARED 60");
    assert_eq!(net.take(0, "q").as_ref(), Some(&old));
    assert_eq!(net.call(2, &format!("ENQUEUE {new}")), ":1");
    net.run(Millis(100));
    assert_eq!(net.call(0, &format!("WORKING {old}")), ":300");
    assert_eq!(net.holders(&new), 3, "a committed job is never dropped for a running one");
}

#[test]
fn a_repeated_chain_prepares_one_job() {
    for key in ["", " DEDUP k", " DEDUP k REPLACE"] {
        let mut net = Net::cluster(3);
        let first = net.add_job(0, "ADDJOB q one 1000");
        let chain = format!("ACKJOB {first} THEN ADDJOB next two 1000 PREPARED 1m{key}");
        assert_eq!(net.add_job(0, &chain), net.add_job(1, &chain), "{key}");
    }
}

#[test]
fn a_job_passes_its_key_on_to_a_prepared_successor_whatever_its_window() {
    for nodes in [1, 3] {
        let mut net = Net::cluster(nodes);
        let first = net.add_job(0, "ADDJOB q one 0 DEDUP k WINDOW 1m");
        let next = net.add_job(0, &format!("ACKJOB {first} THEN ADDJOB q two 0 DEDUP k PREPARED 60"));
        net.run(Millis(100));
        assert_eq!(net.call(0, &format!("ENQUEUE {next}")), ":1");
        assert_eq!(net.take(0, "q"), Some(next));
    }
}

#[test]
fn a_commit_with_prepared_is_safe_to_repeat_at_each_node_and_a_plain_enqueue_then_requeues() {
    let mut net = Net::cluster(5);
    let job = net.add_job(0, "ADDJOB q x 0 REPLICATE 3 PREPARED 1m ATTR disque-commit prepared");
    let commit_everywhere = |net: &mut Net| {
        for node in (0..5).rev() {
            net.call(node, &format!("ENQUEUE {job} PREPARED"));
        }
        net.run(Millis(100));
    };
    commit_everywhere(&mut net);
    assert_eq!(net.take(0, "q").as_ref(), Some(&job));
    commit_everywhere(&mut net);
    assert_eq!(net.take(0, "q"), None);
    assert_eq!(net.call(0, &format!("ENQUEUE {job}")), ":1");
    assert_eq!(net.take(0, "q"), Some(job));
}

/// Returns a cluster of three with a prepared job of node 0, and the one node that has no replica of it.
fn with_prepared_job(options: &str) -> (Net, String, usize) {
    let mut net = Net::cluster(3);
    let job = net.add_job(0, &format!("ADDJOB q hello 0 PREPARED 1h {options}"));
    let outsider = (1..3).find(|node| net.show(*node, &job, "state").is_none()).expect("one has no replica");
    (net, job, outsider)
}

#[test]
fn a_forwarded_commit_arrives_although_its_link_breaks() {
    for options in ["REPLICATE 1", "REPLICATE 2", "REPLICATE 2 DEDUP key", "REPLICATE 1 RETRY 0"] {
        // The link closes before or after the commit, or silently drops it; briefly, or beyond the node timeout.
        for (fault, seconds) in pairs(&["closed before", "closed after", "silent"], &[1, 120]) {
            let (mut net, job, outsider) = with_prepared_job(options);
            match fault {
                "closed before" => net.cut_link(outsider, 0),
                _ => net.cut(outsider, 0),
            }
            assert_eq!(net.call(outsider, &format!("ENQUEUE {job} PREPARED")), ":0");
            if fault == "closed after" {
                net.cut_link(outsider, 0);
            }
            net.run(Millis(seconds * 1000));
            // TCP delivers what a link has buffered, unless the link is replaced.
            net.cut_link(outsider, 0);
            net.heal();
            net.run(Millis(20_000));
            let delivered = Vec::from_iter((0..3).filter_map(|node| net.take(node, "q")));
            assert_eq!(delivered, [job], "{options}, {fault}, {seconds} s");
        }
    }
}

#[test]
fn a_forwarded_commit_outlasts_the_owner_of_its_job() {
    let (mut net, job, outsider) = with_prepared_job("REPLICATE 2");
    net.freeze(0);
    assert_eq!(net.call(outsider, &format!("ENQUEUE {job}")), ":0");
    net.run(Millis(30_000));
    assert_eq!(net.take(3 - outsider, "q"), Some(job));
}

#[test]
fn a_repeated_commit_leaves_a_running_job_with_its_worker_and_is_then_forgotten() {
    let (mut net, job, outsider) = with_prepared_job("REPLICATE 2 RETRY 600");
    net.call(outsider, &format!("ENQUEUE {job}"));
    net.run(Millis(100));
    assert_eq!(net.take(0, "q"), Some(job));
    let mut commits_after_new_link = |wait| {
        net.run(Millis(wait));
        let before = net.delivered["COMMIT"];
        net.cut_link(outsider, 0);
        net.heal();
        net.run(Millis(3000));
        assert_eq!(net.take(0, "q"), None);
        net.delivered["COMMIT"] - before
    };
    assert_ne!(commits_after_new_link(0), 0);
    assert_eq!(commits_after_new_link(60_000), 0);
}

#[test]
fn each_node_refuses_the_commit_of_a_job_that_has_ended_even_hours_later() {
    let jobs = ["REPLICATE 1", "REPLICATE 2", "REPLICATE 2 DEDUP key", "REPLICATE 1 RETRY 0"];
    each(pairs(&jobs, &[0, 1, 2]), |(options, canceller)| {
        let (mut net, job, _) = with_prepared_job(options);
        net.call(canceller, &format!("CANCEL {job}"));
        for wait in [10, 3 * HOUR] {
            net.skip(Millis(wait));
            net.run(Millis(2000));
            for (node, form) in pairs(&[0, 1, 2], &["", " PREPARED"]) {
                let reply = net.call(node, &format!("ENQUEUE {job}{form}"));
                assert_error(&reply, "GONE A prepared job has ended before its commit (cancelled)");
            }
        }
    });
}

#[test]
fn a_commit_is_refused_after_all_nodes_have_restarted() {
    let mut net = Net::cluster(3);
    net.enable_aof(&[0, 1, 2]);
    let job = net.add_job(0, "ADDJOB q x 0 REPLICATE 2 PREPARED 1m");
    net.call(0, &format!("CANCEL {job}"));
    net.run(Millis(2000));
    (0..3).for_each(|node| net.kill(node));
    let nodes = [0, 1, 2].map(|node| net.restart_from_file(node));
    net.run(Millis(5000));
    nodes.into_iter().for_each(|node| assert_error(&net.call(node, &format!("ENQUEUE {job}")), "GONE"));
}

#[test]
fn no_node_refuses_a_repeated_commit_or_an_unknown_job() {
    each(
        pairs(&["ACKJOB", "CANCEL", "FASTACK"], &["REPLICATE 2", "REPLICATE 2 KEEP 1h"]),
        |(end, options)| {
            let (mut net, job, outsider) = with_prepared_job(options);
            assert_eq!(net.call(0, &format!("ENQUEUE {job}")), ":1");
            net.run(Millis(10));
            net.call(outsider, &format!("{end} {job}"));
            net.run(Millis(100));
            for node in 0..3 {
                assert_eq!(
                    net.call(node, &format!("ENQUEUE {job} D-00000000-AAAAAAAAAAAAAAAAAAAAAAAA-05a1")),
                    ":0"
                );
            }
        },
    );
}

/// Lets the hours pass one by one, so that each status check is added.
fn pass_hours(net: &mut Net, hours: u64) {
    for _ in 0..hours {
        net.skip(Millis(HOUR));
        net.run(Millis(3000));
    }
}

#[test]
fn an_unresolved_job_becomes_a_dead_letter_that_a_redrive_delivers() {
    let jobs = [
        "REPLICATE 2",
        "REPLICATE 1 RETRY 0",
        "REPLICATE 2 ATTR disque-checks none",
        "REPLICATE 2 TTL 23h ATTR disque-checks none",
    ];
    each(jobs, |options| {
        let (mut net, _, outsider) = with_prepared_job(options);
        pass_hours(&mut net, 22);
        assert_eq!(net.take(0, "q.dead"), None);
        pass_hours(&mut net, 4);
        let letter = net.only_job("q.dead");
        let reason = net.field_of(letter.place, &format!("SHOW {}", letter.id), "reason");
        assert_eq!((reason.as_deref(), net.bodies("q").len()), (Some("uncommitted"), 0));
        assert_eq!(net.call(outsider, "ENQUEUE IN q STATE dead"), ":1");
        net.run(Millis(100));
        assert_eq!(net.bodies("q"), ["hello"]);
    });
}

#[test]
fn an_unresolved_job_frees_its_group_after_a_day_of_status_checks() {
    let mut net = Net::of(1);
    net.add_job(0, "ADDJOB q first 0 GROUP g PREPARED 1h");
    let second = net.add_job(0, "ADDJOB q second 0 GROUP g");
    // No check is answered while the node does not run, so that time does not count.
    net.skip(Millis(48 * HOUR));
    pass_hours(&mut net, 22);
    assert_eq!(net.take(0, "q"), None);
    pass_hours(&mut net, 4);
    assert_eq!(net.take(0, "q"), Some(second));
}

#[test]
fn a_holder_that_cannot_store_the_dead_letter_never_delivers_the_job() {
    let mut net = Net::cluster(2);
    net.add_job(0, "ADDJOB q x 0 REPLICATE 2 RETRY 5 PREPARED 1h ATTR disque-checks none");
    pass_hours(&mut net, 23);
    net.set_disk_failing(1, true);
    pass_hours(&mut net, 1);
    net.kill(0);
    net.set_disk_failing(1, false);
    pass_hours(&mut net, 2);
    assert_eq!((net.call(1, "QLEN q"), net.call(1, "QLEN q.dead")), (":0".to_owned(), ":1".to_owned()));
}
