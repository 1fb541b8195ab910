//! Groups on real servers: many workers at three nodes, of which some are slow and some die with a job in hand.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use disque::client::{Client, Config, GetOptions};
use disque::resp::Value;

use crate::budget::is_full;
use crate::cluster::rolling_changes::{Member, config};
use crate::support::{PATIENCE, request};
use crate::tools::alone;

const EACH: usize = 20;
const WORKERS: usize = 50;

/// What the workers have done.
struct Progress {
    /// For each group, how many of its jobs.
    of_groups: Vec<AtomicUsize>,
    in_all: AtomicUsize,
    deliveries: AtomicUsize,
}

/// Adds the next job of all groups at one node, then the job after it at the next node.
fn produce(members: &[Member], groups: usize) {
    for number in 0..EACH {
        let mut connection = members[number % members.len()].server.connect();
        for some in (0..groups).collect::<Vec<_>>().chunks(250) {
            let add = |group: &usize| {
                request(&["ADDJOB", "q", &format!("{group} {number}"), "0", "GROUP", &group.to_string()])
            };
            connection.send_raw(&some.iter().flat_map(add).collect::<Vec<u8>>());
            some.iter().for_each(|_| assert!(matches!(connection.reply(), Value::Status(_))));
        }
    }
}

fn work(config: &Config, is_slow: bool, progress: &Progress) {
    let mut client = Client::new(config.clone());
    let (mut seen, mut seen_at) = (0, Instant::now());
    while seen < progress.of_groups.len() * EACH {
        for job in
            client.get_jobs(&["q"], GetOptions::new().timeout(Duration::from_millis(200))).unwrap_or_default()
        {
            let body = String::from_utf8_lossy(&job.body);
            let numbers: Vec<usize> = body.split(' ').filter_map(|word| word.parse().ok()).collect();
            let (done, number) = (&progress.of_groups[numbers[0]], numbers[1]);
            assert!(number <= done.load(SeqCst), "job {body} came before the job in front of it was done");
            if number < 2
                && progress.deliveries.fetch_add(1, SeqCst) % 100 == 99
                && job.additional_deliveries == 0
            {
                // The worker dies, and another one is started.
                client = Client::new(config.clone());
                continue;
            }
            if is_slow {
                std::thread::sleep(Duration::from_millis(20));
            }
            if done.compare_exchange(number, number + 1, SeqCst, SeqCst).is_ok() {
                progress.in_all.fetch_add(1, SeqCst);
            }
            // Without the acknowledgement the job comes again.
            drop(client.ack(&[job.id]));
        }
        if std::mem::replace(&mut seen, progress.in_all.load(SeqCst)) < seen {
            seen_at = Instant::now();
        }
        assert!(seen_at.elapsed() < 3 * PATIENCE, "the workers got no further than {seen} jobs");
    }
}

#[test]
fn the_jobs_of_every_group_finish_in_order() {
    let _turn = alone();
    let (groups, retry) = if is_full() { (10_000, 15) } else { (200, 2) };
    let members = Member::three();
    for member in &members {
        member.server.connect().run(&format!("QCONF SET q retry {retry}"));
    }
    let of_groups = (0..groups).map(|_| AtomicUsize::new(0)).collect();
    let progress = Progress { of_groups, in_all: AtomicUsize::new(0), deliveries: AtomicUsize::new(0) };
    std::thread::scope(|scope| {
        for worker in 0..WORKERS {
            let (config, progress) = (config(&members, worker), &progress);
            scope.spawn(move || work(&config, worker % 10 == 0, progress));
        }
        produce(&members, groups);
    });
}
