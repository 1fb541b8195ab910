//! Every origin of a job, with every limit, policy and option of its destination.

use disque::engine::Control;
use disque::types::Millis;
use disque::types::limits::MAX_TTL;

use self::Origin::{Batch, Client, CronRun, DeadLetter, FanOut, Move, Replay, StatusCheck, Then, Tick};
use crate::net::Net;
use crate::support::{DAY, HOUR, Job, assert_error, cluster, each, pairs, values};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Client,
    Batch,
    Then,
    CronRun,
    Tick,
    Move,
    Replay,
    DeadLetter,
    StatusCheck,
    FanOut,
}

pub(super) const ORIGINS: [Origin; 10] =
    [Client, Batch, Then, CronRun, Tick, Move, Replay, DeadLetter, StatusCheck, FanOut];

/// What happens to a job whose destination is at a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AtLimit {
    Refused,
    Waits,
    Accepted,
}

impl Origin {
    pub(super) fn at_limit(self) -> AtLimit {
        match self {
            Client | Batch | Then | CronRun => AtLimit::Refused,
            Tick | Move | Replay => AtLimit::Waits,
            DeadLetter | StatusCheck | FanOut => AtLimit::Accepted,
        }
    }

    /// Whether the options are given for the job itself, and not for the job from which it derives.
    pub(super) fn is_direct(self) -> bool {
        matches!(self, Client | Batch | Then | CronRun | Tick)
    }
}

/// A job with the body `x` that is about to enter `queue` at node 0.
pub(super) struct Arrival {
    pub(super) net: Net,
    pub(super) queue: &'static str,
    /// The command that adds it, unless a timer does.
    command: Option<String>,
}

impl Arrival {
    /// `setup` runs first; in it `%` is the destination.
    pub(super) fn new(origin: Origin, nodes: usize, setup: &[&str], options: &str) -> Arrival {
        let mut net = cluster(nodes);
        let queue = if origin == StatusCheck { "src.check" } else { "dst" };
        setup.iter().for_each(|command| _ = net.call_ok(0, &command.replace('%', queue)));
        let options = if options.is_empty() { String::new() } else { format!(" {options}") };
        let source = format!("ADDJOB src x 0{options}");
        let mut run = |commands: &[&str]| commands.iter().for_each(|command| _ = net.call_ok(0, command));
        match origin {
            Client | Batch | Then => {}
            CronRun => run(&[&format!("CRON SET c EVERY 1d QUEUE dst BODY x{options}")]),
            Tick => run(&[&format!("CRON SET c EVERY 1m QUEUE dst BODY x{options}")]),
            Move => run(&[&source]),
            Replay => run(&["QCONF SET src keep 1m keep-body yes"]),
            DeadLetter => run(&[
                "QCONF SET src max-deliveries 1 dead-queue dst dead-ttl 3d",
                &source,
                "GETJOB LEASE 1 FROM src",
            ]),
            StatusCheck => run(&[&format!("{source} PREPARED 1m")]),
            FanOut => run(&["QBIND src dst", &format!("{source} DELAY 1")]),
        }
        let command = match origin {
            Client => Some(format!("ADDJOB dst x 0{options}")),
            Batch => Some(format!("ADDJOBS dst 0{options} BODIES x")),
            Then => Some(format!("ACKJOB {} THEN ADDJOB dst x 0{options}", net.add_job(0, "ADDJOB src y 0"))),
            CronRun => Some("CRON RUN c".to_owned()),
            Move => Some("MOVE src dst".to_owned()),
            Replay => {
                net.finish_job(0, "src", &format!("x 0{options}"));
                Some("REPLAY src INTO dst".to_owned())
            }
            Tick | DeadLetter | StatusCheck | FanOut => None,
        };
        match origin {
            Tick => net.skip(Millis(59_000 - net.now.0 % 60_000)),
            StatusCheck => net.skip(Millis(59_000)),
            _ => {}
        }
        Arrival { net, queue, command }
    }

    /// Lets the job arrive, and returns the reply to its command.
    pub(super) fn happen(&mut self) -> String {
        let reply = self.command.as_ref().map(|command| self.net.call(0, command));
        self.net.run(Millis(1500));
        reply.unwrap_or_default()
    }

    pub(super) fn arrived(&mut self) -> usize {
        self.net.bodies(self.queue).iter().filter(|body| *body == "x").count()
    }
}

/// Three nodes after the arrival of the job, which must be the only one in its queue.
pub(super) fn admitted(origin: Origin, setup: &[&str], options: &str) -> (Net, Job) {
    let mut arrival = Arrival::new(origin, 3, setup, options);
    let reply = arrival.happen();
    assert!(!reply.starts_with('-'), "{reply}");
    if origin == StatusCheck && options.contains("DEDUP") {
        // No node counts as the creator of a keyed job, so each gives the others time to ask first.
        arrival.net.run(Millis(2000));
    }
    let job = arrival.net.only_job(arrival.queue);
    (arrival.net, job)
}

#[derive(Clone, Copy, Debug)]
enum Limit {
    Memory,
    /// The headroom above `maxmemory` is used up too.
    Headroom,
    Pause,
    Length,
    Bytes,
    TenantJobs,
    TenantBytes,
}

impl Limit {
    /// Imposes the limit on a queue that has one job at each node, or lifts it. Returns the code of its refusals.
    fn set(self, net: &mut Net, queue: &str, on: bool) -> &'static str {
        let number = u8::from(on);
        let (policy, code) = match self {
            Limit::Memory | Limit::Headroom => {
                for place in net.living() {
                    net.set_short_of_memory(place, on);
                    let factor = if matches!(self, Limit::Headroom) { 3 } else { 1 };
                    net.control(place, Control::ShellMemory(factor * net.nodes[place].settings.maxmemory));
                }
                return "OOM";
            }
            Limit::Pause => (format!(" pause {}", if on { "in" } else { "none" }), "PAUSED"),
            Limit::Length => (format!(" max-length {number}"), "FULL"),
            Limit::Bytes => (format!(" max-bytes {number}"), "FULL"),
            Limit::TenantJobs => (format!("* tenant-max-jobs {number}"), "FULL"),
            Limit::TenantBytes => (format!("* tenant-max-bytes {number}"), "FULL"),
        };
        net.call_ok(0, &format!("QCONF SET {queue}{policy}"));
        code
    }
}

fn check_limit(origin: Origin, limit: Limit, nodes: usize) {
    let mut arrival = Arrival::new(origin, nodes, &[], "");
    let queue = arrival.queue;
    (0..nodes).for_each(|place| _ = arrival.net.call_ok(place, &format!("ADDJOB {queue} y 0 REPLICATE 1")));
    let code = limit.set(&mut arrival.net, queue, true);
    let reply = arrival.happen();
    let expected = match (origin, limit) {
        // They replace a job. A successor needs a little more than its predecessor, and a moved job nothing.
        (Then, Limit::Memory) | (Move, Limit::Memory | Limit::Headroom) => AtLimit::Accepted,
        _ => origin.at_limit(),
    };
    if expected == AtLimit::Refused {
        assert_error(&reply, code);
    }
    // Nodes without memory take no replicas, so the source stays until they have some again.
    if !(matches!(limit, Limit::Memory | Limit::Headroom)
        && nodes > 1
        && matches!(origin, DeadLetter | StatusCheck))
    {
        assert_eq!(arrival.arrived(), usize::from(expected == AtLimit::Accepted), "at the limit: {reply}");
    }
    let net = &mut arrival.net;
    match origin {
        _ if expected == AtLimit::Accepted => {}
        Then => assert_eq!(net.bodies("src"), ["y"], "the job is not acknowledged without its successor"),
        Move => {
            assert_eq!(net.bodies("src"), ["x"]);
            assert!(net.field_of(0, "MOVE src STATE", "waiting").is_some());
        }
        Replay => assert!(net.field_of(0, "REPLAY src STATE", "waiting").is_some()),
        _ => {}
    }
    limit.set(net, queue, false);
    net.run(Millis(if expected == AtLimit::Refused { 1000 } else { 7000 }));
    assert_eq!(arrival.arrived(), usize::from(expected != AtLimit::Refused), "after the limit was lifted");
}

#[test]
fn a_limit_refuses_delays_or_admits_a_job_according_to_its_origin() {
    use Limit::{Bytes, Headroom, Length, Memory, Pause, TenantBytes, TenantJobs};
    let limits = [Memory, Headroom, Pause, Length, Bytes, TenantJobs, TenantBytes];
    each(pairs(&pairs(&ORIGINS, &limits), &[1, 3]), |((origin, limit), nodes)| {
        check_limit(origin, limit, nodes);
    });
}

#[test]
fn replicas_follow_the_option_the_policy_and_the_source() {
    each(pairs(&ORIGINS, &[(1, 2), (3, 2)]), |(origin, (option, policy))| {
        let setup = format!("QCONF SET % replicate {policy}");
        let (mut net, job) = admitted(origin, &[&setup], &format!("REPLICATE {option}"));
        let expected = match origin {
            Client | Batch | Then | CronRun | Tick => option,
            // Its source has finished.
            Replay => policy,
            Move | DeadLetter | StatusCheck | FanOut => option.max(policy),
        };
        assert_eq!(net.holders(&job.id), expected);
    });
}

#[test]
fn defaults_come_from_the_policy_of_the_destination() {
    each(ORIGINS, |origin| {
        let (mut net, job) = admitted(origin, &["QCONF SET % ttl 7d retry 77 keep 1h replicate 2"], "");
        let (ttl, retry) = match origin {
            Client | Batch | Then | CronRun | Tick | Replay | FanOut => (7 * DAY, 77),
            // It remains the same job.
            Move => (MAX_TTL.0 / 1000, 300),
            DeadLetter => (3 * DAY, 77),
            // It lasts until the next check.
            StatusCheck => (120, 77),
        };
        assert!(net.number(&job, "ttl").abs_diff(ttl) < 5, "{}", net.number(&job, "ttl"));
        assert_eq!(net.number(&job, "retry"), retry);
        assert_eq!(net.number(&job, "keep"), HOUR);
        assert_eq!(net.holders(&job.id), if origin.is_direct() || origin == Replay { 2 } else { 3 });
    });
}

#[test]
fn the_bindings_of_the_destination_apply_to_all_but_fanned_out_jobs() {
    each(ORIGINS, |origin| {
        let setup = ["QBIND % all", "QBIND % eu WHERE r=eu", "QBIND % us WHERE r=us"];
        let mut arrival = Arrival::new(origin, 3, &setup, "ATTR r eu");
        arrival.happen();
        let lengths = [arrival.queue, "all", "eu", "us"].map(|queue| arrival.net.bodies(queue).len());
        assert_eq!(lengths, if origin == FanOut { [1, 0, 0, 0] } else { [0, 1, 1, 0] });
    });
}

#[test]
fn the_order_and_overflow_policies_apply_to_every_origin() {
    let cases: [(&str, &[&str], usize); 4] = [
        ("order lifo", &["x", "y"], 0),
        ("max-length 1 overflow drop-oldest", &["x"], 0),
        ("max-length 1 overflow drop-newest", &["y"], 0),
        ("max-length 1 overflow dead dead-queue letters", &["x"], 1),
    ];
    each(pairs(&ORIGINS, &cases), |(origin, (policy, delivered, letters))| {
        let waits = matches!(origin, Move | Replay) && policy.contains("overflow");
        let (delivered, letters) = if waits { (&["y", "x"][..], 0) } else { (delivered, letters) };
        let mut arrival = Arrival::new(origin, 1, &[&format!("QCONF SET % {policy}"), "ADDJOB % y 0"], "");
        arrival.happen();
        let jobs = arrival.net.work_for(1, arrival.queue, "ACKJOB %");
        assert_eq!(jobs.iter().map(|job| &job.body).collect::<Vec<_>>(), delivered);
        assert_eq!(arrival.net.waiting("letters").len(), letters);
    });
}

#[test]
fn the_delivery_policies_apply_to_every_origin() {
    let policies = [("pause out", "pause none"), ("in-flight 1", "in-flight 0"), ("rate 1/h", "rate 0")];
    each(pairs(&ORIGINS, &policies), |(origin, (limit, lifted))| {
        let setup = format!("QCONF SET % {limit}");
        // Another job uses up the limit.
        let setup = ["ADDJOB % y 0", &setup, "GETJOB TIMEOUT 50 FROM %"];
        let (mut net, job) = admitted(origin, if limit == "pause out" { &setup[1..2] } else { &setup }, "");
        let from = format!("FROM {}", job.queue);
        assert_eq!(net.try_fetch(job.place, &from), None);
        net.call_ok(0, &format!("QCONF SET {} {lifted}", job.queue));
        assert_eq!(net.fetch(job.place, &from).id, job.id);
    });
}

#[test]
fn the_retry_policies_apply_to_every_origin() {
    each(ORIGINS, |origin| {
        let setup = ["QCONF SET % max-deliveries 2 backoff 1s..1s dead-queue letters"];
        let (mut net, job) = admitted(origin, &setup, "");
        for attempt in 1..=2 {
            assert_eq!(net.fetch(job.place, &format!("FROM {}", job.queue)).token, attempt);
            net.call_ok(job.place, &format!("NACK {}", job.id));
            assert_eq!(net.waiting(&job.queue), []);
            net.run(Millis(1200));
        }
        // A dead letter is never dead-lettered again.
        let expected = if origin == DeadLetter { [1, 0] } else { [0, 1] };
        assert_eq!([&job.queue, "letters"].map(|queue| net.waiting(queue).len()), expected);
    });
}

#[test]
fn options_apply_to_the_job_and_to_those_derived_jobs_that_inherit_them() {
    // The option, the field of SHOW with its value, and the derived jobs that have it too.
    let options: [(&str, &str, &str, &[Origin]); 9] = [
        ("MAXDELIVERIES 1", "max-deliveries", "1", &[Move, DeadLetter, FanOut]),
        ("BACKOFF 7s..9s", "backoff", "7s..9s", &[Move, DeadLetter, FanOut]),
        ("ATTR color blue", "color", "blue", &[Move, Replay, DeadLetter, StatusCheck, FanOut]),
        ("PRIORITY 5", "priority", "5", &[Move, Replay, DeadLetter, FanOut]),
        ("GROUP g", "group", "g", &[Move, Replay, DeadLetter, FanOut]),
        ("KEEP 2h", "keep", "7200", &[Move, DeadLetter, FanOut]),
        ("RETRY 77", "retry", "77", &[Move, FanOut]),
        ("TTL 1000", "retry", "100", &[Move, FanOut]),
        ("DEDUP k WINDOW 1h", "key", "k", &[]),
    ];
    each(pairs(&ORIGINS, &options), |(origin, (option, name, value, heirs))| {
        if (origin, name) == (Batch, "key") {
            return assert!(cluster(1).try_send(0, "ADDJOBS q 0 DEDUP k BODIES x").is_err());
        }
        let (mut net, job) = admitted(origin, &[], option);
        for place in 0..3 {
            let shown = values(&net.call(place, &format!("SHOW {}", job.id)));
            let has_it = origin.is_direct() || heirs.contains(&origin);
            assert_eq!(
                shown.windows(2).any(|pair| pair == [name, value]),
                has_it,
                "node {place} shows {shown:?}"
            );
        }
    });
}

#[test]
fn the_options_that_hold_a_job_back_or_refuse_it_apply_to_every_direct_origin() {
    let direct: Vec<Origin> = ORIGINS.into_iter().filter(|origin| origin.is_direct()).collect();
    each(pairs(&direct, &["DELAY 3", "PREPARED 3", "MAXLEN 1", "SYNC", "ASYNC"]), |(origin, option)| {
        let mut arrival = Arrival::new(origin, 3, &[], option);
        (0..3).for_each(|place| _ = arrival.net.call_ok(place, "ADDJOB dst y 0"));
        let reply = arrival.happen();
        assert_eq!(reply.starts_with("-MAXLEN"), option == "MAXLEN 1" && origin != Tick, "{reply}");
        assert_eq!(arrival.arrived(), usize::from(option.ends_with("SYNC")));
        arrival.net.run(Millis(5000));
        assert_eq!(arrival.arrived(), usize::from(option.ends_with("SYNC") || option == "DELAY 3"));
        assert_eq!(arrival.net.waiting("dst.check").len(), usize::from(option == "PREPARED 3"));
    });
}

#[test]
fn an_at_most_once_job_keeps_one_replica_whatever_the_policy_of_its_destination() {
    each([Client, Batch, Then, CronRun, Tick, Move, DeadLetter, FanOut], |origin| {
        let (policy, options) = ("QCONF SET dst replicate 3 retry 1", "RETRY 0 REPLICATE 1");
        let (mut net, job) = if matches!(origin, DeadLetter | FanOut) {
            // It has no lease that could run out, and a producer cannot add it to a topic.
            let mut net = cluster(3);
            let id = net.add_job(0, &format!("ADDJOB src x 0 {options}"));
            for command in [policy, "QCONF SET src dead-queue dst", "QBIND t dst"] {
                net.call_ok(0, command);
            }
            net.call_ok(
                0,
                &if origin == FanOut { "MOVE src t".to_owned() } else { format!("NACK {id} DEAD") },
            );
            let job = net.only_job("dst");
            (net, job)
        } else {
            admitted(origin, &[policy], options)
        };
        assert_eq!(net.holders(&job.id), 1);
        assert_eq!(net.work_for(3, "dst", "SHOW %").len(), 1);
    });
}
