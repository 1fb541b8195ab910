//! Every phase of a job, with everything that an operator or the clock can do to it.
//!
//! Each case brings a job into a phase at one node of three, lets the event happen, and removes whatever kept the job in
//! its phase. Then workers take all that comes: the test counts the deliveries, and expects every node to end up empty.

use std::ops::RangeInclusive;

use disque::bus::{Message, Notice};
use disque::engine::ClientId;
use disque::types::{Millis, UnixMillis};

use self::Phase::{
    AwaitingFanOut, AwaitingJobs, BackingOff, Delayed, Ended, HandingOff, Leased, LeasedAtMostOnce, Prepared,
    Queued, Replicating, Reserved, Standby, Suspended,
};
use crate::net::{Net, NodeNumber};
use crate::support::{HOUR, cluster, each, pairs, values};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Replicating,
    Queued,
    Ended,
    Leased,
    LeasedAtMostOnce,
    Standby,
    Delayed,
    BackingOff,
    Suspended,
    HandingOff,
    Prepared,
    AwaitingFanOut,
    AwaitingJobs,
    Reserved,
}

const PHASES: [Phase; 14] = [
    Replicating,
    Queued,
    Ended,
    Leased,
    LeasedAtMostOnce,
    Standby,
    Delayed,
    BackingOff,
    Suspended,
    HandingOff,
    Prepared,
    AwaitingFanOut,
    AwaitingJobs,
    Reserved,
];

/// The queue of the job, and the one that MOVE and fan-out lead to.
const QUEUES: [&str; 2] = ["q", "next"];

struct Case {
    net: Net,
    phase: Phase,
    /// The node at which the job is in the phase.
    place: NodeNumber,
    job: String,
    /// The job that it waits for.
    member: Option<String>,
    /// The producer at node 0, if it still waits.
    producer: Option<ClientId>,
    /// The end of the job's delay, lease or backoff.
    not_before: UnixMillis,
    /// Whether the job's commit was refused, because the job had ended.
    is_gone: bool,
}

fn lose(net: &mut Net, is_lost: fn(&Message<'_>) -> bool) {
    net.lose = Some(Box::new(move |_, _, message| is_lost(message)));
}

fn jobs_at(net: &mut Net, place: NodeNumber) -> Vec<String> {
    values(&net.call(place, "JSCAN BUSYLOOP QUEUE q")).split_off(1)
}

impl Case {
    fn new(phase: Phase) -> Case {
        let mut net = cluster(3);
        match phase {
            Replicating => lose(&mut net, |message| message.name() == "REPLJOB"),
            AwaitingFanOut => _ = net.call_ok(0, "QBIND q next"),
            // The job leaves a dead letter if it expires.
            AwaitingJobs => _ = net.call_ok(0, "QCONF SET q dead-ttl 1s"),
            Reserved => {
                net.set_short_of_memory(0, true);
                lose(&mut net, |message| matches!(message, Message::Notice { notice: Notice::GotJob, .. }));
            }
            _ => {}
        }
        let member = (phase == AwaitingJobs).then(|| net.add_job(0, "ADDJOB member x 1000 TTL 1h"));
        let after = member.as_ref().map_or(String::new(), |member| format!(" AFTER 1 {member}"));
        let options = match phase {
            LeasedAtMostOnce | Reserved => "REPLICATE 1 RETRY 0",
            Delayed | AwaitingFanOut => "REPLICATE 2 RETRY 3 DELAY 6",
            Suspended => "REPLICATE 2 RETRY 3 DELAY 100ms",
            Prepared => "REPLICATE 2 RETRY 3 PREPARED 2h",
            _ => "REPLICATE 2 RETRY 3",
        };
        let is_timed = matches!(phase, Leased | Delayed | BackingOff | AwaitingFanOut);
        let not_before = net.now + Millis(if is_timed { 6000 } else { 0 });
        let producer = net.send(0, &format!("ADDJOB q x 0 TTL 1h {options}{after}"));
        net.run(Millis(10));
        let producer = net.answer(0, producer).is_none().then_some(producer);
        assert_eq!(producer.is_some(), matches!(phase, Replicating | Reserved));
        let job = jobs_at(&mut net, 0).remove(0);
        let place = match phase {
            // The owner ends a source at once. The other holder keeps it while it lacks the successor.
            Standby | HandingOff | Reserved => {
                (1..3).find(|place| !jobs_at(&mut net, *place).is_empty()).expect("a replica")
            }
            _ => 0,
        };
        let commands: &[&str] = match phase {
            Ended => {
                lose(&mut net, |message| ["STORED", "GOTACK"].contains(&message.name()));
                &["ACKJOB %"]
            }
            HandingOff => {
                lose(&mut net, |message| message.name() == "REPLJOB");
                &["MOVE q next COUNT 1"]
            }
            Leased | LeasedAtMostOnce => &["GETJOB LEASE 6 FROM q"],
            BackingOff => &["GETJOB FROM q", "NACK % DELAY 6"],
            Suspended => &["PAUSE q in bcast"],
            Replicating | Queued | Standby | Delayed | Prepared | AwaitingFanOut | AwaitingJobs
            | Reserved => &[],
        };
        commands.iter().for_each(|command| _ = net.call_ok(0, &command.replace('%', &job)));
        net.run(Millis(if phase == Suspended { 200 } else { 10 }));
        let state = match phase {
            Replicating => "wait-repl",
            Queued => "queued",
            Ended => "acked",
            _ => "active",
        };
        assert_eq!(net.show(place, &job, "state").as_deref(), Some(state));
        Case { net, phase, place, job, member, producer, not_before, is_gone: false }
    }

    /// Removes what keeps the job in its phase.
    fn release(&mut self) {
        let net = &mut self.net;
        if matches!(self.phase, Suspended | Prepared | AwaitingJobs) {
            assert_eq!(QUEUES.map(|queue| net.waiting(queue).len()), [0, 0], "queued too early");
        }
        net.lose = None;
        let place = *net.living().last().expect("a node");
        if let Some(member) = self.member.as_ref().filter(|member| net.holders(member) > 0) {
            net.call_ok(place, &format!("ACKJOB {member}"));
        }
        match self.phase {
            Suspended => _ = net.call_ok(place, "PAUSE q none bcast"),
            Prepared => {
                let reply = net.call(place, &format!("ENQUEUE {}", self.job));
                self.is_gone = reply.starts_with("-GONE");
                assert!(self.is_gone || !reply.starts_with('-'), "{reply}");
            }
            _ => {}
        }
    }

    /// Works until all nodes are empty, and checks the number of deliveries.
    fn expect(mut self, deliveries: RangeInclusive<usize>) {
        let (net, mut count) = (&mut self.net, 0);
        for _ in 0..100 {
            for queue in QUEUES {
                while let Some(job) = net.fetch_anywhere(queue) {
                    assert!(
                        net.now >= self.not_before,
                        "delivered {:?} early",
                        self.not_before.since(net.now)
                    );
                    net.call_ok(job.place, &format!("ACKJOB {}", job.id));
                    count += 1;
                }
            }
            if net.jobs() == 0 {
                break;
            }
            net.run(Millis(500));
        }
        assert!(deliveries.contains(&count), "{count} deliveries instead of {deliveries:?}");
        assert!(!self.is_gone || count == 0, "a job was delivered whose commit was refused");
        // An at-most-once job that nobody will deliver stays until its TTL ends.
        if matches!(self.phase, LeasedAtMostOnce | Reserved) {
            net.skip_seconds(HOUR);
        }
        assert_eq!(net.jobs(), 0, "{:?}", net.states(&self.job));
        if let Some(producer) = self.producer.filter(|_| net.nodes[0].up) {
            let reply = net.answer(0, producer).expect("the producer has a reply");
            assert!(count == 0 || reply.starts_with('+'), "{reply}");
        }
    }

    /// The deliveries of a job that nothing has happened to.
    fn undisturbed(&self) -> RangeInclusive<usize> {
        match self.phase {
            Ended | LeasedAtMostOnce => 0..=0,
            Replicating | Queued | Leased | Standby | Delayed | BackingOff | Suspended | HandingOff
            | Prepared | AwaitingFanOut | AwaitingJobs | Reserved => 1..=1,
        }
    }

    /// The same if its node has crashed: a job whose producer had no reply may be lost.
    fn after_crash(&self) -> RangeInclusive<usize> {
        if self.producer.is_some() { 0..=1 } else { self.undisturbed() }
    }
}

#[test]
fn the_table_has_every_phase_of_the_engine() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/engine/store/phase.rs");
    let source = std::fs::read_to_string(path).expect("the source");
    let variants = source.split_once("enum Phase {").and_then(|(_, rest)| rest.split_once("\n}"));
    let lines = variants.expect("the enum").0.lines().map(str::trim).filter(|line| !line.starts_with('/'));
    let engine: Vec<&str> = lines.filter_map(|line| line.strip_suffix(',')).collect();
    let table = PHASES
        .iter()
        .filter(|phase| ![LeasedAtMostOnce, Reserved].contains(phase))
        .map(|phase| format!("{phase:?}"));
    assert_eq!(table.collect::<Vec<_>>(), engine);
}

#[test]
fn a_job_in_any_phase_survives_a_restart_of_its_node() {
    each(PHASES, |phase| {
        let mut case = Case::new(phase);
        case.net.reboot(case.place);
        case.release();
        let deliveries = case.after_crash();
        case.expect(deliveries);
    });
}

#[test]
fn a_job_in_any_phase_survives_a_restart_of_all_nodes() {
    each(PHASES, |phase| {
        let mut case = Case::new(phase);
        (0..3).for_each(|place| case.net.kill(place));
        (0..3).for_each(|place| _ = case.net.reboot(place));
        case.release();
        let deliveries = case.after_crash();
        case.expect(deliveries);
    });
}

#[test]
fn a_job_in_any_phase_survives_a_drain_of_its_node() {
    each(PHASES, |phase| {
        let mut case = Case::new(phase);
        case.net.call_ok(case.place, "CLUSTER LEAVING yes");
        case.net.run(Millis(1500));
        case.net.lose = None;
        case.net.stop_when_drained(case.place);
        case.release();
        let deliveries = case.undisturbed();
        case.expect(deliveries);
    });
}

#[test]
fn a_job_in_any_phase_survives_when_its_node_is_forgotten() {
    each(PHASES, |phase| {
        let mut case = Case::new(phase);
        case.net.remove(case.place);
        case.release();
        let deliveries = case.after_crash();
        case.expect(deliveries);
    });
}

#[test]
fn a_job_in_any_phase_survives_when_the_other_holder_is_forgotten() {
    each(PHASES, |phase| {
        let mut case = Case::new(phase);
        let others = || (0..3).filter(|place| *place != case.place);
        let holder = others().find(|place| !jobs_at(&mut case.net, *place).is_empty());
        case.net.remove(holder.or(others().next()).expect("three nodes"));
        case.release();
        let deliveries = if phase == Reserved { case.after_crash() } else { case.undisturbed() };
        case.expect(deliveries);
    });
}

#[test]
fn a_purge_ends_a_job_in_any_phase() {
    each(PHASES, |phase| {
        let mut case = Case::new(phase);
        case.net.call_ok(2, "QPURGE q");
        case.release();
        // The moved job belongs to the other queue already.
        case.expect(if phase == HandingOff { 1..=1 } else { 0..=0 });
    });
}

#[test]
fn a_cancellation_at_any_node_ends_a_job_in_any_phase() {
    each(pairs(&PHASES, &[0, 1, 2]), |(phase, place)| {
        let mut case = Case::new(phase);
        case.net.call_ok(place, &format!("CANCEL {}", case.job));
        case.release();
        // The moved job has another ID.
        case.expect(if phase == HandingOff { 1..=1 } else { 0..=0 });
    });
}

#[test]
fn a_pause_holds_a_job_in_any_phase_and_loses_none() {
    each(pairs(&PHASES, &["out", "all"]), |(phase, pause)| {
        let mut case = Case::new(phase);
        case.release();
        let set = |net: &mut Net, state| {
            // The output of a topic cannot be paused by itself.
            let is_topic = |queue| phase == AwaitingFanOut && queue == "q" && state == "out";
            for queue in QUEUES.into_iter().filter(|queue| !is_topic(*queue)) {
                net.call_ok(1, &format!("PAUSE {queue} {state} bcast"));
            }
        };
        set(&mut case.net, pause);
        case.net.run(Millis(8000));
        for place in 0..3 {
            assert_eq!(case.net.try_fetch(place, "FROM q next"), None);
        }
        set(&mut case.net, "none");
        let deliveries = case.undisturbed();
        case.expect(deliveries);
    });
}

#[test]
fn a_job_in_any_phase_ends_with_its_ttl() {
    each(PHASES, |phase| {
        let mut case = Case::new(phase);
        case.net.skip_seconds(HOUR + 2);
        assert_eq!(case.net.jobs(), 0);
        case.release();
        case.expect(0..=0);
    });
}
