//! The process killed, or the power cut, at every call: nothing that was confirmed is lost or comes back.

use disque::aof::{Health, LoadError, Seq, SyncPolicy};

use super::Rng;
use super::node::{Jobs, Node, load};
use super::sim_disk::{Fault, SimDisk};
use crate::budget::tries;

/// A history of changes and rewrites, the same for a seed. Ends early if the machine stops.
fn live(node: &mut Node, seed: u64, turns: u32) {
    let mut rng = Rng(seed);
    node.sync_turns = (seed % 3 * 3) as u32;
    for _ in 0..turns {
        for _ in 0..rng.draw(6) {
            let job = rng.draw(40) as u32;
            if rng.draw(3) == 0 { node.forget(job) } else { node.put(job) }
        }
        node.turn(rng.draw(700));
        match rng.draw(12) {
            0 if !node.is_rewriting() => {
                node.begin_rewrite();
            }
            _ if node.is_rewriting() => {
                node.go_on(8);
            }
            _ => {}
        }
        if node.disk.is_stopped() {
            return;
        }
    }
}

fn start(disk: &SimDisk, policy: SyncPolicy) -> Node {
    Node::start(disk, policy).expect("an empty disk can be used").0
}

const POLICIES: [SyncPolicy; 3] = [SyncPolicy::Always, SyncPolicy::EverySecond, SyncPolicy::No];

#[test]
fn confirmed_records_survive_a_crash_at_any_call() {
    let (mut points, mut images) = (0_u64, 0_u64);
    for (seed, policy) in (0..u64::from(tries(6))).flat_map(|seed| POLICIES.map(|policy| (seed, policy))) {
        let whole = SimDisk::new();
        live(&mut start(&whole, policy), seed, 60);
        for call in 0..whole.calls() {
            let disk = SimDisk::new();
            let mut node = match Node::start(&stop_at(&disk, call), policy) {
                Ok((node, _)) => node,
                Err(_) => {
                    assert!(disk.is_stopped());
                    continue;
                }
            };
            live(&mut node, seed, 60);
            assert!(disk.is_stopped(), "the same history has the same calls");
            let what = format!("seed {seed}, {policy:?}, stopped at call {call}");
            let progress = node.writer.progress();
            check(&node, progress.written, &disk.after_kill(), &format!("{what}, killed"));
            let mut rng = Rng(seed << 32 | call);
            for cut in 0..10 {
                let after = disk.after_power_cut(|below| rng.draw(below));
                check(&node, progress.durable, &after, &format!("{what}, power cut {cut}"));
                images += 1;
            }
            points += 1;
        }
    }
    let enough = u64::from(tries(1_500));
    assert!(points > enough && images > 10 * enough, "{points} points, {images} images");
}

fn stop_at(disk: &SimDisk, call: u64) -> SimDisk {
    disk.fault_at(call, Fault::Stop);
    disk.clone()
}

fn check(node: &Node, confirmed: Seq, after: &SimDisk, what: &str) {
    let (found, ready) = load(after, true).unwrap_or_else(|error| panic!("{what}: {error}"));
    node.expect(confirmed, &found).unwrap_or_else(|error| panic!("{what}: {error}"));
    let damages = ready.summary.damage_count;
    assert!(damages == 0 || node.writer.progress().durable < node.writer.progress().written, "{what}");
}

#[test]
fn a_crash_during_startup_loses_nothing() {
    for seed in 0..20 {
        let disk = SimDisk::new();
        let mut node = start(&disk, SyncPolicy::Always);
        live(&mut node, seed, 40);
        let mut rng = Rng(seed);
        // In the middle of a write, so that there is a tail to cut off.
        let before = if seed % 2 == 0 { disk.after_kill() } else { disk.after_power_cut(|n| rng.draw(n)) };
        let (jobs, _) = load(&copy(&before), true).expect("it can be loaded");
        let calls = {
            let disk = copy(&before);
            load(&disk, true).expect("it can be loaded");
            disk.calls()
        };
        for call in 0..calls {
            let disk = copy(&before);
            disk.fault_at(call, Fault::Stop);
            assert!(load(&disk, true).is_err());
            for after in [disk.after_kill(), disk.after_power_cut(|n| rng.draw(n))] {
                let (again, _) = load(&after, true).expect("it can be loaded again");
                assert_eq!(again, jobs, "seed {seed}, stopped at call {call}");
            }
        }
    }
}

fn copy(disk: &SimDisk) -> SimDisk {
    disk.after_kill()
}

#[test]
fn synced_jobs_survive_repeated_power_cuts() {
    for seed in 0..30 {
        let mut rng = Rng(seed);
        let mut disk = SimDisk::new();
        let mut jobs = None;
        for life in 0..8 {
            let policy = POLICIES[rng.draw(3) as usize];
            let (mut node, summary) = Node::start(&disk, policy).expect("it can be started");
            assert_eq!(summary.damage_count, 0);
            assert_eq!(jobs.take().unwrap_or_default(), node.jobs, "seed {seed}, life {life}");
            live(&mut node, seed * 100 + life, 30);
            node.writer.sync_now(node.now);
            assert_eq!(node.writer.progress().health, Health::Good);
            assert_eq!(node.writer.progress().durable, node.writer.progress().written);
            jobs = Some(node.jobs.clone());
            disk = disk.after_power_cut(|below| rng.draw(below));
        }
    }
}

#[test]
fn a_rewrite_leaves_one_base_and_one_log() {
    let disk = SimDisk::new();
    let mut node = start(&disk, SyncPolicy::EverySecond);
    for round in 0..20 {
        for job in 0..50 {
            node.put(job);
        }
        node.turn(10);
        assert!(node.begin_rewrite());
        while node.go_on(10) == super::node::Rewrite::Running {
            node.turn(10);
        }
        node.turn(2000);
        let mut names = disk.names();
        names.sort();
        let number = round + 2;
        assert_eq!(names, [format!("disque.aof.{number}.base"), format!("disque.aof.{number}.log")]);
    }
}

/// What a killed process has written is in the system's memory. The next process reads it from there and tells others
/// of it, so it must not be lost after that.
#[test]
fn records_loaded_at_startup_survive_a_power_cut() {
    let disk = SimDisk::new();
    let mut node = start(&disk, SyncPolicy::EverySecond);
    node.put(1);
    node.turn(0);
    assert_eq!(node.writer.progress().durable, Seq(0), "it is only written");
    let next = start(&disk, SyncPolicy::Always);
    assert!(next.jobs.contains_key(&1));
    let (found, _) = load(&disk.after_power_cut(|_| 0), true).expect("the file can be read");
    assert_eq!(found, next.jobs);
}

/// A base is synced before it gets its name: if it is empty, or zeros, the disk has lost it. What the logs add to it would look
/// like a whole, nearly empty server.
#[test]
fn a_base_without_a_header_is_refused() {
    for left in [0, 50, 4000] {
        let disk = SimDisk::new();
        let mut node = start(&disk, SyncPolicy::Always);
        node.put(1);
        node.turn(0);
        assert!(node.begin_rewrite());
        while node.is_rewriting() {
            node.go_on(5);
        }
        node.turn(0);
        disk.put("disque.aof.2.base", &vec![0; left]);
        let error = load(&disk, true).map(drop).expect_err("most jobs are missing");
        assert_eq!(
            error,
            LoadError::NoBase { file: "disque.aof.2.base".to_owned() },
            "{left} bytes are left"
        );
    }
}

/// A node whose old log has a durable job and two more records, and whose new log is written while the old one is being synced.
fn overlapping(disk: &SimDisk) -> Node {
    let mut node = start(disk, SyncPolicy::No);
    node.put(1);
    node.turn(0);
    node.writer.sync_now(node.now);
    node.sync_turns = 5;
    for job in [2, 3] {
        node.put(job);
        node.turn(0);
    }
    assert!(node.begin_rewrite());
    node.forget(1);
    node.turn(0);
    node.put(4);
    node.turn(0);
    assert!(node.writer.is_overlapping());
    assert_eq!(node.writer.progress().written, node.position());
    node
}

fn numbers(jobs: &Jobs) -> Vec<u32> {
    jobs.keys().copied().collect()
}

/// Job 3 could be the dead letter of job 1.
#[test]
fn a_power_cut_during_a_switch_leaves_no_unnoticed_gap_between_the_logs() {
    let (disk, mut rng) = (SimDisk::new(), Rng(1));
    let _node = overlapping(&disk);
    let history = [vec![1], vec![1, 2], vec![1, 2, 3], vec![2, 3], vec![2, 3, 4]];
    let mut seen = [false; 5];
    for cut in 0..500 {
        let after = disk.after_power_cut(|below| rng.draw(below));
        let (mut next, found) = Node::start(&after, SyncPolicy::Always).expect("it can be started");
        if found.damage_count == 0 {
            let moment = history.iter().position(|jobs| *jobs == numbers(&next.jobs));
            seen[moment.unwrap_or_else(|| panic!("cut {cut}: it never had {:?}", next.jobs))] = true;
        }
        next.put(5);
        next.turn(0);
        assert_eq!(load(&after, true).expect("it can be loaded").0, next.jobs, "cut {cut}");
    }
    assert_eq!(seen, [true; 5]);
}

#[test]
fn damage_to_an_old_log_that_was_durable_does_not_cost_the_next_one() {
    for restarts in [false, true] {
        let disk = SimDisk::new();
        let mut node = overlapping(&disk);
        if restarts {
            start(&disk, SyncPolicy::No);
        } else {
            (0..5).for_each(|_| node.turn(0));
        }
        let old = disk.get("disque.aof.1.log").expect("it is there");
        disk.put("disque.aof.1.log", &old[..old.len() - 1]);
        let (jobs, ready) = load(&disk, true).expect("it can be loaded");
        assert_eq!((numbers(&jobs), ready.summary.damage_count), (vec![2, 4], 1));
    }
}

#[test]
fn a_failed_sync_of_the_old_log_stops_confirmations_until_the_base_is_finished() {
    let disk = SimDisk::new();
    let mut node = overlapping(&disk);
    let before = node.writer.progress();
    disk.fault_at(disk.calls(), Fault::Error(super::sim_disk::EIO));
    (0..5).for_each(|_| node.turn(0));
    node.put(5);
    node.turn(0);
    node.writer.sync_now(node.now);
    let progress = node.writer.progress();
    assert!(matches!(progress.health, Health::Recovering(_)), "{progress:?}");
    assert_eq!((progress.written, progress.durable), (before.written, before.durable));
    node.go_on(10);
    let progress = node.writer.progress();
    assert_eq!((progress.health, progress.durable), (Health::Good, node.position()));
    assert_eq!(load(&disk.after_power_cut(|_| 0), true).expect("it can be loaded").0, node.jobs);
}
