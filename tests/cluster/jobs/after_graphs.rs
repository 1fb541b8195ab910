//! Random graphs of jobs with AFTER, against a model of which jobs are queued and which are dead letters.

use std::collections::BTreeSet;

use disque::types::{Derivation, JobId, Millis, UnixMillis};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use crate::budget::tries;
use crate::jobs::after::after;
use crate::net::{Net, NodeNumber};
use crate::support::{DAY, cluster, each};

const QUEUES: [&str; 2] = ["a", "b"];
/// All actions of one run take less time than this, apart from the skips.
const MARGIN: Millis = Millis(60_000);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Waiting,
    Queued,
    Dead,
    Gone,
}

/// A vertex of the graph, with its latest job. The job's body is the step's index.
#[derive(Debug)]
struct Step {
    id: String,
    queue: &'static str,
    state: State,
    members: Vec<usize>,
    /// The IDs that the members had when the job was added or redriven.
    awaited: Vec<String>,
    has_one_replica: bool,
    redrives: usize,
    added_at: UnixMillis,
    /// The last time at which it was known to wait.
    waited_until: UnixMillis,
    due: UnixMillis,
    expires: UnixMillis,
}

impl Step {
    fn is_unfinished(&self) -> bool {
        matches!(self.state, State::Waiting | State::Queued)
    }
}

struct Run {
    net: Net,
    rng: StdRng,
    steps: Vec<Step>,
}

#[test]
fn jobs_are_queued_exactly_when_their_members_have_ended() {
    each(0..u64::from(tries(120)), |seed| {
        let net = cluster([1, 3, 5][seed as usize % 3]);
        let mut run = Run { net, rng: StdRng::seed_from_u64(seed), steps: Vec::new() };
        run.send(0, "QCONF SET * ttl 1d");
        for turn in 0..40 {
            match if turn < 6 { 0 } else { run.below(12) } {
                0..4 => run.add(),
                4..8 => run.end_one(),
                8 => run.end_in_bulk(),
                9 => run.skip_to_next_deadline(),
                _ => run.redrive(),
            }
            run.check();
        }
    });
}

impl Run {
    fn below(&mut self, bound: usize) -> usize {
        self.rng.next_u32() as usize % bound
    }

    fn any_node(&mut self) -> NodeNumber {
        self.below(self.net.nodes.len())
    }

    fn send(&mut self, place: NodeNumber, line: &str) -> String {
        println!("{place}> {line}");
        self.net.call_ok(place, line)
    }

    fn steps_where(&self, is_wanted: impl Fn(&Step) -> bool) -> Vec<usize> {
        (0..self.steps.len()).filter(|at| is_wanted(&self.steps[*at])).collect()
    }

    /// Returns a node that has the job, and when the job expires.
    fn locate(&mut self, id: &str) -> (NodeNumber, UnixMillis) {
        let ttl_at = |place| Some((place, self.net.field_of(place, &format!("SHOW {id}"), "ttl")?));
        let (place, ttl) = (0..).find_map(ttl_at).expect("a node has the job");
        (place, self.net.now + Millis::from_secs(ttl.parse().expect("seconds")))
    }

    fn add(&mut self) {
        let (at, place, queue) = (self.steps.len(), self.any_node(), QUEUES[self.below(2)]);
        let members: Vec<usize> =
            (0..self.below(4).min(at)).map(|_| at - 1 - self.below(at.min(5))).collect();
        let awaited: Vec<String> = members.iter().map(|member| self.steps[*member].id.clone()).collect();
        let (option, delay) = [("", 0), ("", 0), (" DELAY 3d", 3 * DAY), (" TTL 1h", 0)][self.below(4)];
        let replicas = 1 + self.any_node().min(2);
        let line = format!("ADDJOB {queue} {at} 1000 REPLICATE {replicas}{option} {}", after(&awaited));
        let id = self.send(place, &line)[1..].to_owned();
        let (due, expires) = (self.net.now + Millis::from_secs(delay), self.locate(&id).1);
        let (state, has_one_replica) = (State::Waiting, replicas == 1);
        self.steps.push(Step {
            id,
            queue,
            state,
            members,
            awaited,
            has_one_replica,
            redrives: 0,
            added_at: self.net.now,
            waited_until: UnixMillis(0),
            due,
            expires,
        });
        if !option.contains("TTL") {
            self.assert_outlasts_members(at);
        }
    }

    fn assert_outlasts_members(&self, at: usize) {
        let (step, horizon) = (&self.steps[at], self.net.now + Millis::from_secs(45 * DAY));
        for member in self.steps.iter().filter(|it| it.is_unfinished() && step.awaited.contains(&it.id)) {
            assert!(step.expires > member.expires.min(horizon), "{step:?} expires before {member:?}");
        }
    }

    fn end_one(&mut self) {
        let command =
            ["ACKJOB $", "FASTACK $", "CANCEL $", "DELJOB $", "NACK $ DEAD", "NACK $ DEAD"][self.below(6)];
        let fitting = self.steps_where(|step| match command {
            "CANCEL $" => step.is_unfinished(),
            "DELJOB $" => step.is_unfinished() && step.has_one_replica,
            _ => step.state == State::Queued,
        });
        let Some(&at) = fitting.get(self.below(fitting.len().max(1))) else { return };
        let id = self.steps[at].id.clone();
        let place = self.locate(&id).0;
        self.send(place, &command.replace('$', &id));
        self.steps[at].state = if command.ends_with("DEAD") { State::Dead } else { State::Gone };
    }

    fn end_in_bulk(&mut self) {
        let (place, queue) = (self.any_node(), QUEUES[self.below(2)]);
        let (command, states): (_, &[State]) = match self.below(4) {
            0 | 1 => ("CANCEL IN $ STATE delayed", &[State::Waiting]),
            2 => ("CANCEL IN $ STATE waiting", &[State::Queued]),
            _ => ("QPURGE $", &[State::Waiting, State::Queued]),
        };
        self.net.slow_link = Some((place, self.any_node()));
        self.send(place, &command.replace('$', queue));
        self.net.run(Millis(100));
        self.net.slow_link = None;
        for at in self.steps_where(|step| step.queue == queue && states.contains(&step.state)) {
            self.steps[at].state = State::Gone;
        }
    }

    /// Skips past the next end of a delay or TTL, and past those that follow it closely.
    fn skip_to_next_deadline(&mut self) {
        let unfinished = self.steps.iter().filter(|step| step.is_unfinished());
        // A job without a TTL shows one of decades, which dead letters share.
        let near = self.net.now + Millis(1)..self.net.now + Millis::from_secs(3650 * DAY);
        let deadlines: BTreeSet<_> =
            unfinished.flat_map(|step| [step.due, step.expires]).filter(|at| near.contains(at)).collect();
        let last = deadlines.into_iter().reduce(|last, next| if next < last + MARGIN { next } else { last });
        let Some(last) = last else { return };
        println!("skip {:?}", last.since(self.net.now));
        self.net.skip(last.since(self.net.now));
        self.net.run(Millis(4000));
        for step in self.steps.iter_mut().filter(|step| step.is_unfinished() && step.expires <= last) {
            step.state = if step.members.is_empty() { State::Gone } else { State::Dead };
        }
    }

    /// Redrives one dead letter of a queue, or all of them.
    fn redrive(&mut self) {
        let (place, queue) = (self.any_node(), QUEUES[self.below(2)]);
        let mut dead = self.steps_where(|step| step.queue == queue && step.state == State::Dead);
        // Only three redrives of a member are followed.
        if dead.is_empty() || dead.iter().any(|at| self.steps[*at].redrives == 3) {
            return;
        }
        let mut line = format!("ENQUEUE IN {queue} STATE dead");
        if self.below(2) == 0 {
            dead = vec![dead[self.below(dead.len())]];
            line += &format!(" FIND {}", self.steps[dead[0]].id);
        }
        assert_eq!(self.send(place, &line), format!(":{}", dead.len()));
        for at in dead {
            let id = JobId::parse(self.steps[at].id.as_bytes()).expect("an ID");
            let id = id.derive(Derivation::DeadLetter, b"").derive(Derivation::Move, b"").to_string();
            let expires = self.locate(&id).1;
            let awaited =
                self.steps[at].members.iter().map(|member| self.steps[*member].id.clone()).collect();
            let step = &mut self.steps[at];
            (step.id, step.awaited, step.due, step.expires) = (id, awaited, self.net.now, expires);
            (step.state, step.redrives, step.added_at) = (State::Waiting, step.redrives + 1, self.net.now);
        }
    }

    fn steps_in(&mut self, suffix: &str) -> Vec<usize> {
        let bodies = QUEUES.iter().flat_map(|queue| self.net.bodies(&format!("{queue}{suffix}")));
        let mut steps: Vec<usize> = bodies.map(|body| body.parse().expect("an index")).collect();
        steps.sort_unstable();
        steps
    }

    fn has_unfinished_descendant(&self, step: &Step) -> bool {
        let mut members = step.members.iter().map(|member| &self.steps[*member]);
        members.any(|member| member.is_unfinished() || self.has_unfinished_descendant(member))
    }

    /// Whether `step` has an unfinished member, also below members that have ended while they and `callback` waited.
    fn must_wait(&self, callback: &Step, step: &Step) -> bool {
        let members = step.members.iter().map(|member| &self.steps[*member]);
        members.filter(|member| step.awaited.contains(&member.id)).any(|member| {
            let was_seen = member.waited_until > callback.added_at;
            member.is_unfinished() || was_seen && self.must_wait(callback, member)
        })
    }

    fn check(&mut self) {
        for step in self.steps.iter_mut().filter(|step| step.state == State::Waiting) {
            step.waited_until = self.net.now + Millis(1);
        }
        self.net.run(Millis(100));
        let queued = self.steps_in("");
        for at in self.steps_where(|step| step.state == State::Waiting && step.due <= self.net.now) {
            let step = &self.steps[at];
            // A job may also wait for a redriven member, and for the members of one that had ended before it was added.
            let may_wait = self.has_unfinished_descendant(step);
            if !self.must_wait(step, step) && (!may_wait || queued.contains(&at)) {
                self.steps[at].state = State::Queued;
            }
        }
        assert_eq!(queued, self.steps_where(|step| step.state == State::Queued), "queued");
        assert_eq!(
            self.steps_in(".dead"),
            self.steps_where(|step| step.state == State::Dead),
            "dead letters"
        );
    }
}
