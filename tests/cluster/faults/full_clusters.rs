//! A cluster whose memory or disks are full recovers when its workers return, while its producers never pause.

use std::collections::BTreeSet;

use disque::engine::{ClientId, Control, DiskBudget};
use disque::types::Millis;

use crate::budget::sized;
use crate::clients::job_in;
use crate::net::{Net, NodeNumber};
use crate::rng::Rng;

const MAXMEMORY: u64 = 1 << 20;
const BODY_LEN: usize = 8000;
/// A disk is nearly full while its node holds more unfinished jobs than this.
const JOBS_PER_DISK: u64 = 90;
const ROUND: Millis = Millis(20);

/// The kinds of adds. `$T` is the timeout, `$B` a body, `$N` a new number, `$D` its last digit, and `$ID` the last confirmed job.
const KINDS: [&str; 11] = [
    "ADDJOB q $B $T",
    "ADDJOB q $B $T DEDUP k$N",
    "ADDJOB q $B $T DEDUP disque-resend:$N",
    "ADDJOB q $B $T DEDUP k$N GROUP g$N",
    "ADDJOB q $B $T GROUP g$D",
    "ADDJOB q $B $T PREPARED 600",
    "ADDJOBS q $T BODIES $B $N",
    "ADDJOB q $B $T AFTER 1 $ID",
    "ADDJOB chained $B $T",
    "ADDJOB topic $B $T",
    "CRON RUN tick",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shortage {
    Memory,
    Disk,
}

/// What a client has sent, with the body or job that it concerns.
enum Sent {
    Add { kind: usize, tag: String },
    Fetch,
    Then { job: String, tag: String },
}

struct Run {
    net: Net,
    rng: Rng,
    shortage: Shortage,
    kinds: Vec<usize>,
    timeout: u64,
    /// How many adds the producer at each node keeps under way.
    depth: usize,
    sent: Vec<(NodeNumber, ClientId, Sent)>,
    last_number: u64,
    last_job: String,
    /// The queue and tag of each job that was confirmed, and of each that was delivered.
    confirmed: BTreeSet<String>,
    delivered: BTreeSet<String>,
    /// The nodes and kinds for which an add has succeeded.
    accepted: BTreeSet<(NodeNumber, usize)>,
}

impl Run {
    fn new(seed: u64, shortage: Shortage, kinds: Vec<usize>, (timeout, depth): (u64, usize)) -> Run {
        let mut net = Net::cluster(3);
        if shortage == Shortage::Disk {
            net.enable_aof(&[0, 1, 2]);
        }
        for place in 0..3 {
            net.nodes[place].is_audited = false;
            net.nodes[place].settings.maxmemory = if shortage == Shortage::Memory { MAXMEMORY } else { 0 };
            net.control(place, Control::Settings(net.nodes[place].settings.clone()));
        }
        for line in ["QBIND topic bound", "CRON SET tick EVERY 1s QUEUE ticks BODY tick"] {
            assert_eq!(net.call(0, line), "+OK");
        }
        let last_job = net.add_job(0, "ADDJOB q first 0");
        net.run(Millis(1000));
        let (sent, confirmed, delivered, accepted) = Default::default();
        let (rng, last_number) = (Rng::new(seed), 0);
        Run {
            net,
            rng,
            shortage,
            kinds,
            timeout,
            depth,
            sent,
            last_number,
            last_job,
            confirmed,
            delivered,
            accepted,
        }
    }

    fn send(&mut self, place: NodeNumber, line: &str, what: Sent) {
        self.sent.push((place, self.net.send(place, line), what));
    }

    fn count_sent(&self, place: NodeNumber, is_meant: fn(&Sent) -> bool) -> usize {
        self.sent.iter().filter(|(at, _, what)| *at == place && is_meant(what)).count()
    }

    fn produce(&mut self, place: NodeNumber) {
        for _ in self.count_sent(place, |what| matches!(what, Sent::Add { .. }))..self.depth {
            self.last_number += 1;
            let kind = self.kinds[self.rng.below(self.kinds.len() as u64) as usize];
            let tag = self.last_number.to_string();
            let line = KINDS[kind].replace("$T", &self.timeout.to_string()).replace("$N", &tag);
            let line = line
                .replace("$D", &tag[tag.len() - 1..])
                .replace("$ID", &self.last_job)
                .replace("$B", &body(&tag));
            self.send(place, &line, Sent::Add { kind, tag });
        }
    }

    fn fetch(&mut self, place: NodeNumber) {
        if self.count_sent(place, |what| !matches!(what, Sent::Add { .. })) == 0 {
            self.send(place, "GETJOB TIMEOUT 100 COUNT 4 FROM ticks next bound chained q", Sent::Fetch);
        }
    }

    fn add_successor(&mut self, place: NodeNumber, job: String, tag: String) {
        let line = format!("ACKJOB {job} THEN ADDJOB next {} 500", body(&tag));
        self.send(place, &line, Sent::Then { job, tag });
    }

    fn take_answer(&mut self, place: NodeNumber, what: Sent, answer: &str) {
        match what {
            Sent::Add { .. } | Sent::Fetch if answer.starts_with('-') => {}
            Sent::Add { kind, tag } => {
                self.accepted.insert((place, kind));
                let queue = KINDS[kind].split(' ').nth(1).expect("a second word").replace("topic", "bound");
                self.confirmed.extend((queue != "RUN").then(|| format!("{queue} {tag}")));
                self.last_job =
                    job_in(&format!(" {answer}").replace(" +", " ")).unwrap_or(self.last_job.clone());
                if KINDS[kind].contains("PREPARED") {
                    self.net.send(place, &format!("ENQUEUE {}", self.last_job));
                }
            }
            Sent::Then { job, tag } if answer.starts_with('-') => self.add_successor(place, job, tag),
            Sent::Then { tag, .. } => _ = self.confirmed.insert(format!("next {tag}")),
            Sent::Fetch => {
                let words: Vec<&str> =
                    answer.split(' ').filter(|word| !word.starts_with(['*', '$'])).collect();
                for row in words.as_chunks::<3>().0 {
                    let (queue, job, tag) = (row[0], row[1], row[2].trim_end_matches('.'));
                    self.delivered.insert(format!("{queue} {tag}"));
                    match queue {
                        "chained" => self.add_successor(place, job.to_owned(), tag.to_owned()),
                        _ => _ = self.net.send(place, &format!("ACKJOB {job}")),
                    }
                }
            }
        }
    }

    /// Runs the clients until `is_done`, or until `limit`. Returns whether they are done.
    fn run(
        &mut self,
        (produces, works): (bool, bool),
        limit: Millis,
        is_done: impl Fn(&Run) -> bool,
    ) -> bool {
        let end = self.net.now + limit;
        while !is_done(self) && self.net.now < end {
            // The node that comes first takes the space that workers have freed.
            let first = self.rng.below(3) as NodeNumber;
            for place in (first..3).chain(0..first) {
                if self.shortage == Shortage::Disk {
                    let engine = &mut self.net.nodes[place].engine;
                    let [_, active, queued, _] = engine.job_counts();
                    let budget =
                        DiskBudget { is_low: active + queued > JOBS_PER_DISK, ..DiskBudget::UNLIMITED };
                    engine.segments_mut().set_disk_space(budget, u64::MAX);
                    self.net.nodes[place].file.clear();
                }
                produces.then(|| self.produce(place));
                works.then(|| self.fetch(place));
            }
            self.net.run(ROUND);
            for (place, client, what) in std::mem::take(&mut self.sent) {
                match self.net.answer(place, client) {
                    Some(answer) => self.take_answer(place, what, &answer),
                    None => self.sent.push((place, client, what)),
                }
            }
        }
        is_done(self)
    }

    fn fill_and_recover(mut self, name: &str) {
        self.run((true, false), Millis(3000), |_| false);
        let is_full = |node: &crate::net::Node| {
            node.engine.header().features.is_some_and(|own| own.bits() & 1 << 21 != 0)
        };
        assert!(self.net.nodes.iter().filter(|node| is_full(node)).count() >= 2, "{name}: it is not full");

        let backlog = self.confirmed.clone();
        let has_run = self.run((true, true), Millis(30_000), |run| run.delivered.is_superset(&backlog));
        assert!(has_run, "{name}: {:?} did not run", backlog.difference(&self.delivered).collect::<Vec<_>>());
        self.accepted.clear();
        self.run((true, true), Millis(30_000), |run| run.accepted.len() == 3 * run.kinds.len());
        assert_eq!(
            self.accepted.len(),
            3 * self.kinds.len(),
            "{name}: only {:?} succeed again",
            self.accepted
        );

        let is_empty = |run: &Run| {
            run.delivered.is_superset(&run.confirmed)
                && run.sent.iter().all(|(.., what)| matches!(what, Sent::Fetch))
        };
        assert!(self.run((false, true), Millis(30_000), is_empty), "{name}: jobs or producers remain");
        self.net.nodes.iter().for_each(|node| node.engine.audit().expect("nothing contradicts itself"));
    }
}

fn body(tag: &str) -> String {
    tag.to_owned() + &".".repeat(BODY_LEN)
}

#[test]
fn a_full_cluster_recovers_under_each_kind_of_add() {
    for shortage in [Shortage::Memory, Shortage::Disk] {
        // The last kind, a schedule, would not fill the cluster by itself.
        for (kind, line) in KINDS.iter().enumerate().take(sized(3, KINDS.len() - 1)) {
            Run::new(0, shortage, vec![kind], (100, 8)).fill_and_recover(&format!("{shortage:?}, {line}"));
        }
    }
}

#[test]
fn a_full_cluster_recovers_under_all_kinds_of_adds_at_once() {
    for seed in 0..sized(4, 60) {
        let shortage = [Shortage::Memory, Shortage::Disk][seed % 2];
        let load = [(100, 8), (0, 16), (1000, 40)][seed / 2 % 3];
        let run = Run::new(seed as u64, shortage, (0..KINDS.len()).collect(), load);
        run.fill_and_recover(&format!("seed {seed}"));
    }
}

#[test]
fn nodes_that_are_filled_with_unconfirmed_jobs_do_not_wait_for_each_other() {
    for kind in [0, 1] {
        let mut run = Run::new(0, Shortage::Memory, vec![kind], (0, 150));
        assert!(run.run((true, true), Millis(20_000), |run| run.delivered.len() > 300), "{}", KINDS[kind]);
    }
}

#[test]
fn a_keyed_add_beside_full_peers_waits_in_order_and_leaves_no_job_at_its_timeout() {
    let mut net = Net::cluster(3);
    let known = net.add_job(0, "ADDJOB other x 0 DEDUP known");
    (1..3).for_each(|peer| net.set_short_of_memory(peer, true));
    net.run(Millis(300));
    assert!(net.call(0, "ADDJOB q x 200 DEDUP late").starts_with("-NOREPL"));
    assert_eq!(net.jobs(), 3);
    assert_eq!(net.call_within(0, "ADDJOB other x 0 DEDUP known", Millis(0))[1..], known);
    assert!(net.call_within(0, "ADDJOB other x 0 DEDUP long MAXLEN 1", Millis(10)).starts_with("-MAXLEN"));
    assert!(net.call_within(0, "ADDJOB other x 0 DEDUP alone REPLICATE 1", Millis(10)).starts_with('+'));

    let clients: Vec<_> = (0..20).map(|n| net.send(0, &format!("ADDJOB q {n} 0 DEDUP k{n}"))).collect();
    net.run(Millis(5000));
    let rival = net.send(1, "ADDJOB q rival 0 DEDUP k0");
    net.set_short_of_memory(1, false);
    net.run(Millis(400));
    let jobs: Vec<_> = clients.iter().map(|client| net.answer(0, *client).expect("a reply")).collect();
    assert_eq!(net.answer(1, rival).as_ref(), Some(&jobs[0]));
    jobs.iter().for_each(|job| assert_eq!(net.take(0, "q").as_deref(), Some(&job[1..])));
}

#[test]
fn a_keyed_add_that_waits_beside_full_peers_can_be_cancelled_and_purged() {
    let removals = [(1, "CANCEL KEY q k"), (0, "QPURGE q"), (1, "QPURGE q*"), (0, "QPURGE q WHERE kind=old")];
    for (place, removal) in removals {
        let mut net = Net::cluster(3);
        (1..3).for_each(|peer| net.set_short_of_memory(peer, true));
        net.run(Millis(300));
        let producer = net.send(0, "ADDJOB q x 0 DEDUP k ATTR kind old");
        let bystander = net.send(0, "ADDJOB other x 0 DEDUP k ATTR kind old");
        net.run(Millis(100));
        let answer = net.call_within(place, removal, Millis(1000));
        assert!([":1", "+OK"].contains(&&*answer), "{removal}: {answer}");
        net.run(Millis(100));
        (1..3).for_each(|peer| net.set_short_of_memory(peer, false));
        net.run(Millis(2000));
        assert!(net.answer(0, producer).is_some(), "{removal}");
        assert_eq!(net.take(0, "q"), None, "{removal}");
        let job = net.answer(0, bystander).expect("a reply");
        assert_eq!(net.take(0, "other").as_deref(), Some(&job[1..]), "{removal}");
    }
}

#[test]
fn tentative_jobs_take_a_bounded_share_of_memory() {
    let mut run = Run::new(0, Shortage::Memory, vec![2], (100, 8));
    run.net.call(0, "CRON DEL tick");
    run.net.lose = Some(Box::new(|_, _, message| message.name() == "REPLJOB"));
    run.run((true, false), Millis(5000), |_| false);
    let [tentative, ..] = run.net.nodes[0].engine.job_counts();
    assert!((1..=MAXMEMORY / 8 / BODY_LEN as u64 + 1).contains(&tentative), "{tentative}");
    run.net.lose = None;
    assert!(run.run((true, true), Millis(1500), |run| run.accepted.len() == 3));
}

#[test]
fn keyed_jobs_that_wait_for_a_third_replica_hold_up_no_other_keyed_job() {
    let mut net = Run::new(0, Shortage::Memory, Vec::new(), (0, 0)).net;
    net.set_short_of_memory(2, true);
    for key in 0..40 {
        net.send(0, &format!("ADDJOB q {} 0 REPLICATE 3 DEDUP {key}", body(&key.to_string())));
    }
    net.run(Millis(200));
    assert_eq!(net.nodes[0].engine.job_counts()[0], 40);
    net.add_job(0, "ADDJOB other x 100 DEDUP k");
}
