//! Finished work never stops new work: a node or a tenant gives up what remains of it before it refuses a job.

use disque::engine::{Control, Persistence};
use disque::types::Millis;

use crate::budget::{is_full, sample};
use crate::net::Net;

const MAXMEMORY: u64 = 2 << 20;

fn small(nodes: usize) -> Net {
    let mut net = Net::cluster(nodes);
    for place in 0..nodes {
        net.nodes[place].is_audited = false;
        net.nodes[place].settings.maxmemory = MAXMEMORY;
        net.control(place, Control::Settings(net.nodes[place].settings.clone()));
    }
    net
}

/// Sends a command that must not be refused.
fn run(net: &mut Net, line: &str) -> String {
    let client = net.send(0, line);
    let answer =
        net.await_answer(0, client, Millis(5000)).unwrap_or_else(|| panic!("no answer to {line:.80}"));
    assert!(!answer.starts_with('-'), "{line:.80}: {answer}");
    net.nodes[0].clients.remove(&client);
    answer
}

/// Adds a job to `queue`, takes it, and acknowledges it with `ending`. Returns its ID.
fn finish(net: &mut Net, queue: &str, options: &str, ending: &str) -> String {
    let job = run(net, format!("ADDJOB {queue} x 1000 {options}").trim_end())[1..].to_owned();
    run(net, &format!("GETJOB FROM {queue}"));
    run(net, format!("ACKJOB {job} {ending}").trim_end());
    job
}

fn text(len: usize) -> String {
    "x".repeat(len)
}

/// A kind of state: its name, about how many bytes one use would keep, and what creates it under a new name.
type Kind = (&'static str, u64, fn(&mut Net, &str));

const KINDS: &[Kind] = &[
    ("results", 8000, |net, _| drop(finish(net, "t.q", "KEEP 3600", &format!("RESULT {}", text(8000))))),
    ("generated keys", 1400, |net, name| {
        finish(net, "t.q", &format!("DEDUP disque-resend:{name}{} WINDOW 86400", text(900)), "");
    }),
    ("keys of Django 0.6.0", 1400, |net, name| {
        let key = format!(r#"{{"task":"{}","nonce":"{name}"}}"#, text(900));
        finish(net, "t.q", &format!("DEDUP {key} WINDOW 86400"), "");
    }),
    ("delivered at-most-once jobs", 8000, |net, _| {
        run(net, &format!("ADDJOB t.once {} 1000 RETRY 0 REPLICATE 1", text(8000)));
        run(net, "GETJOB FROM t.once");
    }),
    ("results of Celery", 8000, |net, name| {
        run(net, &format!("ADDJOB celery.results {} 1000 DEDUP celery-task-meta-{name} REPLACE", text(8000)));
    }),
    ("records of Django", 8000, |net, name| {
        run(net, &format!("ADDJOB t.django.results {} 1000 DEDUP {name} DELAY 3600", text(8000)));
    }),
    ("purged names", 4000, |net, name| drop(run(net, &format!("QPURGE t.{name}{}", text(500))))),
    ("filtered purges", 4000, |net, name| {
        run(net, &format!("QPURGE t.q WHERE \"user = {name}{}\"", text(900)));
    }),
    ("deleted policies", 3000, |net, name| {
        run(net, &format!("QCONF SET t.{name}{} retry 5s", text(500)));
        run(net, &format!("QCONF DEL t.{name}{}", text(500)));
    }),
    ("removed bindings", 3000, |net, name| {
        run(net, &format!("QBIND t.{name}{} t.bound", text(200)));
        run(net, &format!("QUNBIND t.{name}{} t.bound", text(200)));
    }),
    ("ended pauses", 3000, |net, name| {
        // A pause by prefix creates no queue. A tenant's empty queues last two seconds, so the next kind is slower.
        run(net, &format!("PAUSE t.{name}{}* all bcast", text(500)));
        run(net, &format!("PAUSE t.{name}{}* none bcast", text(500)));
    }),
    ("empty queues and groups", 3000, |net, name| {
        finish(net, &format!("t.{name}{}", text(500)), &format!("GROUP {name}"), "");
        net.run(Millis(50));
    }),
];

/// Creates each kind for twice as long as `bytes` would last, or ten times in a full run, and adds a plain job after each use.
fn accepts_jobs_throughout(kinds: &[Kind], make: impl Fn() -> Net, bytes: u64) {
    for (kind, size, create) in kinds {
        eprintln!("{kind}");
        let mut net = make();
        for number in 0..if is_full() { 10 } else { 2 } * bytes / size {
            create(&mut net, &format!("n{number}"));
            finish(&mut net, "t.plain", "", "");
            net.run(Millis(1));
            // Nothing restarts here, and the harness would search the whole stored file at each save.
            net.nodes.iter_mut().for_each(|node| node.disk.policies.clear());
        }
        net.nodes.iter().for_each(|node| node.engine.audit().expect(kind));
    }
}

#[test]
fn a_small_node_accepts_jobs_whatever_was_done_before() {
    accepts_jobs_throughout(KINDS, || small(1), MAXMEMORY);
}

#[test]
fn a_small_cluster_accepts_jobs_whatever_was_done_before() {
    accepts_jobs_throughout(&sample(KINDS.to_vec()), || small(3), MAXMEMORY);
}

#[test]
fn a_small_tenant_accepts_jobs_whatever_was_done_before() {
    let with_tenant = || {
        let mut net = Net::of(1);
        net.nodes[0].is_audited = false;
        run(&mut net, "QCONF SET t.* tenant-max-bytes 100kb tenant-max-jobs 100");
        net
    };
    accepts_jobs_throughout(KINDS, with_tenant, 1 << 20);
}

fn has_result(net: &mut Net, job: &str) -> bool {
    net.show(0, job, "result").is_some()
}

#[test]
fn a_tenant_loses_its_oldest_results_beyond_its_quota_even_if_it_is_made_later() {
    let mut net = Net::of(1);
    let result = format!("RESULT {}", text(50_000));
    let add = |net: &mut Net| {
        net.run(Millis(1));
        finish(net, "t.q", "KEEP 3600", &result)
    };
    let mut jobs: Vec<String> = (0..60).map(|_| add(&mut net)).collect();
    run(&mut net, "QCONF SET t.* tenant-max-bytes 2mb");
    jobs.extend((0..10).map(|_| add(&mut net)));
    net.run(Millis(10));
    let kept: Vec<bool> = jobs.iter().map(|job| has_result(&mut net, job)).collect();
    assert!(kept.is_sorted() && kept.iter().filter(|is_kept| **is_kept).count() == 41, "{kept:?}");
    assert_eq!(net.show(0, &jobs[0], "result-dropped").as_deref(), Some("tenant-max-bytes"));
}

#[test]
fn the_load_of_others_spares_the_results_of_a_small_tenant_until_it_is_removed() {
    for others in ["big.q", "plain"] {
        let mut net = small(1);
        run(&mut net, "QCONF SET big.* tenant-max-bytes 1gb");
        run(&mut net, "QCONF SET small.* tenant-max-bytes 1mb");
        let result = format!("RESULT {}", text(8000));
        let spared = finish(&mut net, "small.q", "KEEP 3600", &result);
        let load = |net: &mut Net| {
            net.run(Millis(10));
            (0..500).for_each(|_| drop(finish(net, others, "KEEP 3600", &result)));
        };
        load(&mut net);
        assert!(has_result(&mut net, &spared));
        run(&mut net, "QCONF DEL small.* tenant-max-bytes");
        run(&mut net, "QCONF DEL big.* tenant-max-bytes");
        load(&mut net);
        assert!(!has_result(&mut net, &spared));
        net.nodes[0].engine.audit().unwrap();
    }
}

#[test]
fn pending_jobs_the_state_of_chords_and_the_keys_of_users_are_never_given_up() {
    let mut net = small(3);
    let pending = [
        "t.once x 1000 RETRY 0 REPLICATE 1",
        "celery.results x 1000 DEDUP chord-1",
        "my.results x 1000 DEDUP k",
    ]
    .map(|job| net.add_job(0, &format!("ADDJOB {job}")));
    let keyed = finish(&mut net, "t.q", "DEDUP order-1 WINDOW 3600", "");
    for number in 0..600 {
        run(&mut net, &format!("ADDJOB celery.results {} 1000 DEDUP celery-task-meta-{number}", text(8000)));
        finish(&mut net, "t.q", "KEEP 3600", &format!("RESULT {}", text(8000)));
    }
    assert_eq!(pending.map(|job| net.show(0, &job, "state")), [(); 3].map(|_| Some("queued".to_owned())));
    assert_eq!(net.add_job(1, "ADDJOB t.q x 1000 DEDUP order-1 WINDOW 3600"), keyed);
    assert!(net.call(1, "SHOW KEY celery.results celery-task-meta-599").contains(&text(8000)));
    assert_eq!(net.call(1, "SHOW KEY celery.results celery-task-meta-0"), "$-1");
}

fn stored_purges(net: &Net, place: usize) -> usize {
    let rows = net.nodes[place].disk.policies.iter();
    rows.filter(|row| row.field.starts_with(b"purged-until") && row.value.is_some()).count()
}

fn purge_many(net: &mut Net) {
    (0..40).for_each(|number| drop(run(net, &format!("QPURGE other-{number}"))));
    net.run(Millis(5000));
}

#[test]
fn a_purge_goes_after_an_hour() {
    let mut net = Net::cluster(3);
    run(&mut net, "QPURGE q");
    net.run(Millis(3_000_000));
    assert_eq!([0, 1, 2].map(|place| stored_purges(&net, place)), [1; 3]);
    net.run(Millis(1_300_000));
    assert_eq!([0, 1, 2].map(|place| stored_purges(&net, place)), [0; 3]);
}

#[test]
fn a_purge_stays_for_a_member_that_is_down_and_its_jobs_stay_gone_through_later_restarts() {
    let mut net = Net::cluster(3);
    net.enable_aof(&[0, 1, 2]);
    let job = net.add_job(2, "ADDJOB q x 1000");
    net.run(Millis(1000));
    net.kill(2);
    run(&mut net, "QPURGE q");
    purge_many(&mut net);
    assert_eq!(stored_purges(&net, 0), 41);

    // The node has stored the purge, but its file lacks the removal of the job.
    let file = net.nodes[2].file.clone();
    net.nodes[2].disk.policies = net.nodes[0].disk.policies.clone();
    let back = net.restart_from_file(2);
    net.nodes[back].file = file;
    net.control(back, Control::Persist(Persistence::On));
    net.run(Millis(70_000));
    assert_eq!([0, 1, back].map(|place| stored_purges(&net, place)), [0; 3]);

    net.run(Millis(300_000));
    net.kill(back);
    let back = net.restart_from_file(back);
    assert_eq!(net.show(back, &job, "state"), None);
}

#[test]
fn a_purge_stays_until_the_older_jobs_of_a_topic_have_fanned_out() {
    let mut net = Net::cluster(3);
    run(&mut net, "QBIND news purged");
    run(&mut net, "QBIND news spared");
    net.add_job(0, "ADDJOB news x 1000 DELAY 60");
    net.run(Millis(10));
    run(&mut net, "QPURGE purged");
    purge_many(&mut net);
    assert!((1..=16).contains(&stored_purges(&net, 0)));
    net.run(Millis(60_000));
    assert_eq!([net.take(1, "purged").is_some(), net.take(1, "spared").is_some()], [false, true]);
    purge_many(&mut net);
    purge_many(&mut net);
    assert!(net.nodes[0].disk.policies.iter().all(|row| &*row.queue != b"purged" || row.value.is_none()));
}

#[test]
fn a_generated_key_is_searched_for_only_if_it_may_have_been_sent_before() {
    let mut net = Net::cluster(5);
    let asked = |net: &Net| net.delivered.get("ASKKEY").copied().unwrap_or(0);
    let add = "ADDJOB q x 1000 REPLICATE 2 WINDOW 60 DEDUP disque-resend:a";
    // No package gives up on a node after so short a stall.
    net.control(0, Control::Stalled(Millis(100)));
    let job = net.add_job(0, add);
    assert_eq!(asked(&net), 0);
    for place in 0..5 {
        let answer = net.call(place, &format!("{add} WITHSTATE"));
        assert!(answer.contains(&job) && answer.contains("known"), "{answer}");
    }
    assert!(asked(&net) > 0);
    // A node that was frozen reads a first request after its repetition has succeeded elsewhere.
    for place in 0..5 {
        net.control(place, Control::Stalled(Millis(1500)));
        assert_eq!(net.add_job(place, add), job);
    }
}

#[test]
fn the_delay_of_a_topic_job_does_not_count_for_aging() {
    let mut net = Net::of(1);
    run(&mut net, "QCONF SET q aging 1s");
    run(&mut net, "QBIND news q");
    net.add_job(0, "ADDJOB news delayed 0 DELAY 60");
    net.run(Millis(60_100));
    let urgent = net.add_job(0, "ADDJOB q urgent 0 PRIORITY 5");
    assert_eq!(net.take(0, "q"), Some(urgent));
}

#[test]
fn keys_that_fill_a_cluster_can_be_released_without_losing_a_job() {
    let mut net = small(3);
    let pending = net.add_job(0, "ADDJOB t.q x 1000 DELAY 600 DEDUP pending WINDOW 86400");
    let other = finish(&mut net, "other", "DEDUP k WINDOW 86400", "");
    let add = |number: u32| format!("ADDJOB t.q x 100 DEDUP {number}{} WINDOW 86400", text(900));
    let first = net.add_job(0, &add(0));
    let mut answer = format!("+{first}");
    for number in 1.. {
        let Some(job) = answer.strip_prefix('+') else { break };
        run(&mut net, &format!("ACKJOB {job}"));
        answer = net.call(0, &add(number));
    }
    assert!(answer.starts_with("-NOREPL"), "{answer}");
    run(&mut net, "QPURGE t.* KEYS");
    net.run(Millis(2000));
    assert_ne!(net.add_job(1, &add(0)), first);
    assert_eq!(net.add_job(1, "ADDJOB t.q x 1000 DEDUP pending"), pending);
    assert_eq!(net.add_job(1, "ADDJOB other x 1000 DEDUP k"), other);
}

#[test]
fn expired_results_leave_no_dead_letters() {
    let mut net = small(3);
    run(&mut net, "QCONF SET * dead-expired yes");
    for queue in ["celery.results", "shop.django.results", "my.results"] {
        run(&mut net, &format!("ADDJOB {queue} x 1000 DEDUP k TTL 2"));
    }
    net.run(Millis(10_000));
    let letters =
        ["celery", "shop.django", "my"].map(|name| net.bodies(&format!("{name}.results.dead")).len());
    assert_eq!(letters, [0, 0, 1]);
}

#[test]
fn a_waiting_task_counts_enough_memory_for_its_outcome_but_not_both() {
    let memory_of = |options: &str| {
        let mut net = small(1);
        let used = |net: &Net| net.nodes[0].engine.memory_use().total();
        let (empty, add) = (used(&net), format!("ADDJOB q {} 0 {options}DEDUP disque-resend:", text(100)));
        let jobs = Vec::from_iter((0..2000).map(|number| run(&mut net, &format!("{add}{number:016}"))));
        let waiting = used(&net) - empty;
        jobs.iter().for_each(|job| _ = run(&mut net, &format!("ACKJOB {}", &job[1..])));
        (waiting, used(&net).saturating_sub(empty))
    };
    let ((waiting, ended), (plain, _)) = (memory_of("KEEP 3600 WINDOW 60 "), memory_of(""));
    assert!(
        ended <= waiting && waiting < plain * 5 / 4,
        "{waiting} bytes, then {ended}; {plain} without KEEP"
    );
}
