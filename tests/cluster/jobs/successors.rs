//! Replacing a job by its successor, a dead letter or a moved job: every operation against every fault after each message.

use std::cell::Cell;
use std::rc::Rc;

use disque::bus::Message;
use disque::engine::{Control, JobState};
use disque::types::Millis;

use crate::budget::sample;
use crate::clients::job_in;
use crate::net::{Net, NodeNumber};
use crate::support::{cluster, each, pairs};

/// The node that owns the source job, and the holder that may be sick.
const OWNER: NodeNumber = 0;
const THIRD: NodeNumber = 2;

/// The TTL of every job here. It is longer than all waiting in a case, except for [`Event::TtlEnds`].
const TTL_SECONDS: u64 = 600;

/// No operation sends more messages about jobs than this.
const MOST_MESSAGES: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Operation {
    Reject,
    Expire,
    Move,
    Redrive,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Destination {
    Queue,
    Topic,
}

/// The state of the third holder during the operation.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Third {
    Healthy,
    Frozen,
    Full,
    Paused,
    Leaving,
    Restarting,
}

/// What happens once the owner has sent a number of messages.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Event {
    OwnerRestarts,
    OwnerIsLost,
    LinkBreaks,
    TtlEnds,
    Cancel,
}

const OPERATIONS: [Operation; 4] =
    [Operation::Reject, Operation::Expire, Operation::Move, Operation::Redrive];
const THIRDS: [Third; 6] =
    [Third::Healthy, Third::Frozen, Third::Full, Third::Paused, Third::Leaving, Third::Restarting];

type Setting = ((Operation, Destination), Third);

fn settings() -> Vec<Setting> {
    pairs(&pairs(&OPERATIONS, &[Destination::Queue, Destination::Topic]), &THIRDS)
}

/// Three nodes with one source job, just before the operation.
struct Case {
    net: Net,
    operation: Operation,
    third: Third,
    source: String,
    /// The queue of the successor, and the one from which workers get its body.
    successor_queue: &'static str,
    worker_queue: &'static str,
}

impl Case {
    fn new(((operation, destination), third): Setting) -> Case {
        let mut net = cluster(3);
        let ttl = TTL_SECONDS;
        net.call_ok(OWNER, &format!("QCONF SET q ttl {ttl}s dead-ttl {ttl}s retry 5s"));
        let mut source = match operation {
            Operation::Expire => {
                net.call_ok(OWNER, "QCONF SET q dead-expired yes");
                net.add_job(OWNER, "ADDJOB q x 0 TTL 3")
            }
            _ => net.add_job(OWNER, "ADDJOB q x 0"),
        };
        if operation == Operation::Redrive {
            net.call_ok(OWNER, &format!("NACK {source} DEAD"));
            source = net.only_job("q.dead").id;
        }
        let successor_queue = match operation {
            Operation::Reject | Operation::Expire => "q.dead",
            Operation::Move => "other",
            Operation::Redrive => "q",
        };
        let worker_queue = match destination {
            Destination::Queue => successor_queue,
            Destination::Topic => {
                net.call_ok(OWNER, &format!("QCONF DEL {successor_queue} retry"));
                net.call_ok(OWNER, &format!("QBIND {successor_queue} bound"));
                "bound"
            }
        };
        // The policies reach the disks, and the first job settles.
        net.run(Millis(1000));
        let mut case = Case { net, operation, third, source, successor_queue, worker_queue };
        case.set_third_sick(true);
        case
    }

    fn set_third_sick(&mut self, is_sick: bool) {
        let net = &mut self.net;
        match self.third {
            Third::Healthy => {}
            Third::Frozen if is_sick => net.freeze(THIRD),
            Third::Frozen => net.thaw(THIRD),
            Third::Full => net.set_short_of_memory(THIRD, is_sick),
            Third::Paused => {
                let state = if is_sick { "in" } else { "none" };
                net.call_ok(THIRD, &format!("PAUSE {} {state}", self.successor_queue));
            }
            Third::Leaving => {
                net.call_ok(THIRD, if is_sick { "CLUSTER LEAVING yes" } else { "CLUSTER LEAVING no" });
            }
            Third::Restarting if is_sick => net.kill(THIRD),
            Third::Restarting => restart(net, THIRD),
        }
    }

    /// Starts the operation at the owner, and lets no time pass afterwards.
    fn begin(&mut self) {
        match self.operation {
            Operation::Reject => _ = self.net.send(OWNER, &format!("NACK {} DEAD", self.source)),
            Operation::Move => _ = self.net.send(OWNER, "MOVE q other"),
            Operation::Redrive => _ = self.net.send(OWNER, "MOVE q.dead"),
            Operation::Expire => {
                let id = disque::types::JobId::parse(self.source.as_bytes()).expect("an ID");
                let is_gone = |net: &mut Net| net.nodes[OWNER].engine.job(&id).is_none();
                self.net.run_until(Millis(3000), is_gone).expect("the job expires");
            }
        }
    }

    /// Drops all but the first `count` messages about jobs that the owner sends. The result says whether any was dropped.
    fn pass_only(&mut self, count: usize) -> Rc<Cell<bool>> {
        let (was_cut, mut sent) = (Rc::new(Cell::new(false)), 0);
        let result = Rc::clone(&was_cut);
        self.net.lose = Some(Box::new(move |from, _, message| {
            if from != OWNER || matches!(message, Message::Ping { .. } | Message::Pong { .. }) {
                return false;
            }
            sent += 1;
            was_cut.set(sent > count);
            sent > count
        }));
        result
    }

    fn inject(&mut self, event: Event) {
        let net = &mut self.net;
        net.lose = None;
        match event {
            Event::OwnerRestarts => {
                net.kill(OWNER);
                restart(net, OWNER);
            }
            Event::OwnerIsLost => net.kill(OWNER),
            Event::LinkBreaks => {
                (1..3).for_each(|to| net.cut_link(OWNER, to));
                net.heal();
            }
            // A replica that was in transit during the first TTL lasts for a second one.
            Event::TtlEnds => (0..2).for_each(|_| net.skip_seconds(TTL_SECONDS + 2)),
            Event::Cancel => _ = net.send(1, &format!("CANCEL {}", self.source)),
        }
    }
}

fn restart(net: &mut Net, place: NodeNumber) {
    let place = net.restart_from_file(place);
    net.control(place, Control::Persist(disque::engine::Persistence::On));
}

/// How many unfinished jobs a node holds. Each of them has the body.
fn open_jobs(net: &Net, place: NodeNumber) -> u64 {
    let counts = net.nodes[place].engine.job_counts();
    counts.iter().sum::<u64>() - counts[JobState::Acked as usize]
}

fn nodes_with_body(net: &Net) -> usize {
    net.living().into_iter().filter(|place| open_jobs(net, *place) > 0).count()
}

#[test]
fn a_successor_reaches_a_worker_at_once_whatever_the_third_holder_does() {
    each(sample(settings()), |setting| {
        let mut case = Case::new(setting);
        let worker = case.net.send(OWNER, &format!("GETJOB FROM {}", case.worker_queue));
        case.begin();
        let job = case.net.await_answer(OWNER, worker, Millis(20)).and_then(|answer| job_in(&answer));
        case.net.call_ok(OWNER, &format!("ACKJOB {}", job.expect("a delivery")));
        case.set_third_sick(false);
        let took = case.net.run_until(Millis(60_000), |net| net.jobs() == 0);
        assert!(took.is_some(), "the source is released once its successor is done");
    });
}

/// Runs the operation, cuts it short after each message in turn, and checks what is left after healing.
fn check_each_message(setting: Setting, event: Event) {
    let loses_messages = matches!(event, Event::OwnerRestarts | Event::OwnerIsLost | Event::LinkBreaks);
    for step in 0..=MOST_MESSAGES {
        let mut case = Case::new(setting);
        let was_cut = loses_messages.then(|| case.pass_only(step));
        case.begin();
        // A message takes a millisecond, and no exchange more than four.
        case.net.run(Millis(if loses_messages { 4 } else { step as u64 }));
        case.inject(event);
        check_outcome(&mut case, event, step);
        if was_cut.map_or(step == 4, |was_cut| !was_cut.get()) {
            return;
        }
    }
}

fn check_outcome(case: &mut Case, event: Event, step: usize) {
    let may_end = matches!(event, Event::TtlEnds | Event::Cancel);
    // Each holder drops an expired job by its own clock, so only its dead letter is checked.
    let keeps_replicas = !may_end && case.operation != Operation::Expire && case.third != Third::Leaving;
    let run_checked = |net: &mut Net, span| {
        let has_lost_replica = |net: &mut Net| keeps_replicas && nodes_with_body(net) < net.living().len();
        assert_eq!(net.run_until(span, has_lost_replica), None, "a node has lost the body in step {step}");
    };
    run_checked(&mut case.net, Millis(5000));
    case.set_third_sick(false);
    run_checked(&mut case.net, Millis(100));

    let (net, queues) = (&mut case.net, [case.worker_queue, "q", "q.dead"]);
    let (mut is_settled, mut counts) = (false, Vec::new());
    for _ in 0..14 {
        run_checked(net, Millis(3000));
        counts = net.living().into_iter().map(|place| open_jobs(net, place)).collect();
        let is_waiting = queues.iter().any(|queue| net.bodies(queue) == ["x"]);
        is_settled = counts.iter().all(|jobs| *jobs == 1) && is_waiting
            || may_end && counts.iter().all(|jobs| *jobs == 0);
        if is_settled {
            break;
        }
    }
    assert!(is_settled, "after step {step}, one job waits and every node has it: {counts:?}");
}

#[test]
fn a_restart_of_the_owner_after_any_message_loses_no_replica() {
    each(sample(settings()), |setting| check_each_message(setting, Event::OwnerRestarts));
}

#[test]
fn the_loss_of_the_owner_after_any_message_loses_no_other_replica() {
    each(sample(settings()), |setting| check_each_message(setting, Event::OwnerIsLost));
}

#[test]
fn a_link_that_breaks_after_any_message_loses_no_replica() {
    each(sample(settings()), |setting| check_each_message(setting, Event::LinkBreaks));
}

#[test]
fn an_expiry_or_a_cancellation_after_any_message_leaves_one_job_or_none() {
    each(sample(pairs(&settings(), &[Event::TtlEnds, Event::Cancel])), |(setting, event)| {
        check_each_message(setting, event)
    });
}

#[test]
fn a_redrive_beside_a_sick_node_delivers_every_dead_letter_within_a_short_ttl() {
    let commands = ["MOVE q.dead", "ENQUEUE IN q STATE dead"];
    each(pairs(&commands, &[Third::Frozen, Third::Full]), |(command, third)| {
        let mut net = cluster(3);
        net.call_ok(OWNER, "QCONF SET q ttl 10s");
        for _ in 0..20 {
            let job = net.add_job(OWNER, "ADDJOB q x 0");
            net.call_ok(OWNER, &format!("NACK {job} DEAD"));
        }
        if third == Third::Frozen {
            net.freeze(THIRD);
        } else {
            net.set_short_of_memory(THIRD, true);
        }
        net.send(OWNER, command);
        assert_eq!(net.work_for(2, "q", "ACKJOB %").len(), 20);
    });
}

#[test]
fn a_move_of_more_jobs_than_its_window_finishes_beside_a_full_node() {
    let mut net = cluster(3);
    net.nodes.iter_mut().for_each(|node| node.is_audited = false);
    for _ in 0..1500 {
        net.send(OWNER, "ADDJOB q x 0");
    }
    net.run(Millis(100));
    net.set_short_of_memory(THIRD, true);
    net.call_ok(OWNER, "MOVE q other");
    net.run(Millis(10_000));
    assert_eq!(net.call(OWNER, "QLEN other"), ":1500");
    assert_eq!(net.field_of(OWNER, "MOVE q STATE", "state").as_deref(), Some("ended"));
    assert_eq!(open_jobs(&net, THIRD), 1500, "the full node keeps the sources");
}
