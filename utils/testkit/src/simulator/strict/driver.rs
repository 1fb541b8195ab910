//! Runs a scenario. Afterwards it gives the cluster time to repair, lifts all limits, and has workers finish every job.
//!
//! The driver plays the clients. A *session* is a client's script: a command, and *follow-ups* that are sent for
//! each job in the reply, such as the ACKJOB after a GETJOB. The `Operator` carries out routine operations and
//! faults. The caller uses `new`, `run` and `into_history`, in that order. Times are simulated microseconds, unless
//! a name ends in `_ms`.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::super::clock::WALL_AT_START;
use super::super::trace::Talk;
use super::cluster::Cluster;
use super::history::{Call, History, Reply};
use super::operator::{Operator, Order};
use super::scenario::{Action, Command, FollowUp, Scenario, Session, nodes_in};
use super::wait::{self, Wait};
use super::{MS, SECOND, Violation};

/// How often the operator checks the running operations.
const TICK: u64 = 20 * MS;
/// The ID of a job that no node has ever had.
const FOREIGN_ID: &str = "D-00000000-AAAAAAAAAAAAAAAAAAAAAAAA-05a1";
/// The time limit for finishing all jobs: two default leases and a hand-off. A job that remains after that is stuck.
const FINISH_WITHIN: u64 = 700 * SECOND;
/// Longer than any request's timeout.
const REPLY_WITHIN: u64 = 90 * SECOND;
/// Exceeding these numbers of jobs or events means that the cluster generates work endlessly.
const MOST_JOBS: usize = 5000;
const MOST_EVENTS: u64 = 3_000_000;

/// The next request of a client.
#[derive(Clone)]
struct Task {
    session: Rc<Session>,
    node: usize,
    /// How many more times the session's first command is sent, including this time.
    rounds_left: u32,
    /// `None` if the request is the session's first command.
    follow_up: Option<Following>,
    /// The request to resend after a lost connection.
    repeat: Option<Vec<String>>,
}

/// A client's position in the follow-ups for one job.
#[derive(Clone)]
struct Following {
    /// The index of the next follow-up in the session.
    index: usize,
    /// The call whose reply named the job.
    call: usize,
    job: String,
    token: i64,
}

/// Something that is scheduled in the agenda.
enum Item {
    Request(Task),
    Disrupt(Order),
}

pub struct Driver {
    cluster: Cluster,
    operator: Operator,
    wait: Wait,
    /// The scheduled items, by time and then by sequence number.
    agenda: BTreeMap<(u64, u64), Item>,
    sequence: u64,
    /// The clients that wait for a reply, by the number of their call.
    waiting: BTreeMap<usize, Task>,
    /// How many job bodies have been generated. Each body contains its number, so it is unique.
    bodies: u64,
    violations: Vec<Violation>,
}

impl Driver {
    pub fn new(scenario: &Scenario, talk: Talk, from: u64) -> Driver {
        let mut driver = Driver {
            cluster: Cluster::new(scenario, talk, from),
            operator: Operator::new(scenario),
            wait: Wait::default(),
            agenda: BTreeMap::new(),
            sequence: 0,
            waiting: BTreeMap::new(),
            bodies: 0,
            violations: Vec::new(),
        };
        for step in &scenario.steps {
            let (at, node) = (step.at_ms * MS, step.node);
            match step.action {
                Action::Client(ref session) => driver.start(at, node, session.clone()),
                Action::Disrupt { kind, lasts_ms, others } => {
                    driver.schedule(at, Item::Disrupt(Order { kind, node, others, lasts: lasts_ms * MS }));
                }
            }
        }
        driver
    }

    pub fn run(&mut self) {
        self.run_while(|driver| driver.has_active_clients() || !driver.operator.is_idle());
        if self.has_failed() {
            return;
        }
        let settled = self.operator.timeline.settled(self.cluster.now());
        self.run_while(|driver| driver.cluster.now() < settled);
        // Delete the schedules, which would otherwise add jobs forever.
        self.for_each_call(|call| match (call.name(), call.word(1)) {
            ("CRON", "SET") => Some(format!("CRON DEL {}", call.word(2))),
            ("CRON", "DECLARE") => Some(format!("CRON DEL disque-task:{}:{}", call.word(2), call.word(3))),
            _ => None,
        });
        let timeline = &self.operator.timeline;
        let repaired =
            if timeline.entries.is_empty() { settled } else { settled + timeline.repair_time } + 2 * SECOND;
        self.run_while(|driver| driver.cluster.now() < repaired);
        self.lift_limits();
        let known = self.finish_jobs();
        self.ask_about_results();
        self.run_while(Driver::has_active_clients);
        // A MOVE or REPLAY that paused until after the workers had left may have added more jobs.
        if self.cluster.census.live.iter().any(|index| *index >= known) {
            self.finish_jobs();
            self.run_while(Driver::has_active_clients);
        }
        (0..self.cluster.world.nodes.len()).for_each(|node| self.cluster.world.audit(node));
    }

    fn has_active_clients(&self) -> bool {
        let may_get_reply = |call: &usize| self.cluster.now() < self.cluster.calls[*call].sent + REPLY_WITHIN;
        !self.agenda.is_empty() || self.waiting.keys().any(may_get_reply)
    }

    /// Whether the run was aborted. Its history is then incomplete.
    pub fn has_failed(&self) -> bool {
        !self.violations.is_empty() || !self.cluster.world.ledger.violations.is_empty()
    }

    pub fn fail(&mut self, kind: &'static str, text: String) {
        self.violations.push(Violation { kind, at: self.cluster.now(), body: None, text });
    }

    pub fn into_history(self) -> History {
        let Driver { cluster: Cluster { world, census, calls, .. }, operator, wait, mut violations, .. } =
            self;
        violations.extend(world.ledger.violations.into_iter().map(|found| Violation {
            kind: "engine-invariant",
            at: found.at,
            body: None,
            text: format!("{}: {}", found.kind, found.text),
        }));
        violations.extend(operator.violations);
        let (jobs, timeline, aof) = (census.jobs, operator.timeline, world.plan.logs[0]);
        let in_zone = |zone| {
            let members = world.nodes.iter().filter(|node| node.zone == Some(zone));
            members.fold(0, |nodes, node| nodes | 1 << node.index)
        };
        let zones = (0..world.plan.zones).map(in_zone).collect();
        History { calls, jobs, timeline, aof, zones, waits: wait.successes, end: world.now, violations }
    }

    /// Runs the cluster's events and the agenda in order of time. `condition` is checked once per `TICK`.
    fn run_while(&mut self, condition: impl Fn(&Driver) -> bool) {
        while condition(self) && !self.has_failed() {
            let tick = (self.cluster.now() / TICK + 1) * TICK;
            loop {
                let next = self.agenda.first_key_value().map_or(u64::MAX, |((at, _), _)| *at);
                if self.cluster.world.run_next(next.min(tick)) {
                    self.cluster.observe();
                } else if next <= tick {
                    self.cluster.world.now = next;
                    match self.agenda.pop_first().expect("the agenda has an item").1 {
                        Item::Request(task) => self.send(task),
                        Item::Disrupt(order) => self.operator.order(&mut self.cluster, order),
                    }
                } else {
                    break;
                }
                self.continue_sessions();
                if self.cluster.census.jobs.len() > MOST_JOBS || self.cluster.world.events_done > MOST_EVENTS
                {
                    return self.fail("runaway", format!("{} jobs so far", self.cluster.census.jobs.len()));
                }
            }
            self.cluster.world.now = tick;
            if tick.is_multiple_of(SECOND / 2) {
                self.cluster.distrust_fingerprints();
            }
            if !self.operator.is_idle() {
                self.operator.poll(&mut self.cluster);
                self.continue_sessions();
            }
            if tick.is_multiple_of(wait::POLL_INTERVAL) {
                self.wait.poll(&self.cluster, self.operator.members);
            }
        }
    }

    fn schedule(&mut self, at: u64, item: Item) {
        self.sequence += 1;
        self.agenda.insert((at, self.sequence), item);
    }

    /// Schedules the first request of a session, once for each of its connections.
    fn start(&mut self, at: u64, node: usize, session: Session) {
        let task = Task {
            node,
            rounds_left: session.rounds,
            follow_up: None,
            repeat: None,
            session: Rc::new(session),
        };
        (0..task.session.connections).for_each(|_| self.schedule(at, Item::Request(task.clone())));
    }

    /// Sends a client's next request, or schedules another try if no node can take it yet.
    fn send(&mut self, mut task: Task) {
        let session = Rc::clone(&task.session);
        let step = task.follow_up.as_ref().map(|following| &session.follow_ups[following.index]);
        let command = step.map_or(&session.command, |step| &step.command);
        let wanted = step.and_then(|step| step.node).unwrap_or(task.node);
        let Some(node) = self.route(wanted) else {
            let is_joining =
                self.cluster.engine(wanted).is_some() && self.operator.is_joining(&self.cluster, wanted);
            return self
                .schedule(self.cluster.now() + if is_joining { MS } else { TICK }, Item::Request(task));
        };
        // The real server holds all clients at its start barrier. Here only a GETJOB that could find a job is held. One
        // that cannot represents a worker that was already blocked.
        let is_held =
            self.cluster.engine(node).is_some_and(|engine| engine.is_starting() && engine.job_count() > 0);
        if is_held && command.words().next() == Some("GETJOB") {
            return self.schedule(self.cluster.now() + MS, Item::Request(task));
        }
        let words = task
            .repeat
            .take()
            .unwrap_or_else(|| command.words().map(|word| self.substitute(word, &task)).collect());
        // Follow-ups go to the node that took the first command, unless they name another.
        if step.is_none() {
            task.node = node;
        }
        let call = self.cluster.send(node, words, task.follow_up.as_ref().map(|following| following.call));
        self.waiting.insert(call, task);
    }

    /// The node that takes a request for `wanted`. `None`: the client waits.
    fn route(&self, wanted: usize) -> Option<usize> {
        let members = self.operator.members;
        let is_member = members & (1 << wanted) != 0;
        if self.operator.is_joining(&self.cluster, wanted) {
            return None;
        }
        if is_member && self.cluster.engine(wanted).is_some() {
            return self.cluster.responds(wanted).then_some(wanted);
        }
        let serves =
            |node: &usize| self.cluster.responds(*node) && !self.operator.is_joining(&self.cluster, *node);
        // `wanted` is down or no member. Use the next serving member in cyclic order.
        nodes_in(members).filter(serves).min_by_key(|node| node.wrapping_sub(wanted))
    }

    /// Fills in a placeholder of the scenario's text form (see `scenario.rs`).
    fn substitute(&mut self, word: &str, task: &Task) -> String {
        match (word, &task.follow_up) {
            ("$job", Some(following)) => following.job.clone(),
            ("$token", Some(following)) => following.token.to_string(),
            ("$body", _) => {
                self.bodies += 1;
                format!("j{:03}", self.bodies)
            }
            ("$added", _) => {
                let adds = self.cluster.calls.iter().rev().filter(|call| call.name().starts_with("ADDJOB"));
                let recent: Vec<&str> = adds.filter_map(Call::reply).flat_map(Reply::ids).take(5).collect();
                self.sequence += 1;
                recent.get(self.sequence as usize % 5).copied().unwrap_or(FOREIGN_ID).to_owned()
            }
            ("$json", _) => format!("[\"{}\"]", self.substitute("$body", task)),
            _ => match word.strip_prefix("$now").and_then(|offset| offset.parse().ok()) {
                Some(offset) => {
                    ((WALL_AT_START + self.cluster.now()) / MS).saturating_add_signed(offset).to_string()
                }
                None => word.replace('_', " "),
            },
        }
    }

    /// Schedules the next requests of the clients whose calls have finished.
    fn continue_sessions(&mut self) {
        for index in std::mem::take(&mut self.cluster.finished) {
            let Some(task) = self.waiting.remove(&index) else { continue };
            let (now, call) = (self.cluster.now(), &self.cluster.calls[index]);
            if let Some(following) = task.follow_up.clone() {
                // A worker repeats an ACKJOB whose connection was lost.
                if !call.answered && call.name() == "ACKJOB" {
                    let repeat = Some(call.words.clone());
                    self.schedule(now + TICK, Item::Request(Task { repeat, ..task }));
                } else {
                    self.follow(&task, Following { index: following.index + 1, ..following });
                }
                continue;
            }
            let jobs = jobs_in(call);
            // The milliseconds until the next round: a short pause after an empty reply, or else the time that the
            // follow-ups take.
            let busy = if jobs.is_empty() {
                200
            } else {
                1 + task.session.follow_ups.iter().map(|next| next.after_ms).sum::<u64>()
            };
            for (job, token) in jobs {
                self.follow(&task, Following { index: 0, call: index, job, token });
            }
            if task.rounds_left > 1 {
                self.schedule(
                    now + busy * MS,
                    Item::Request(Task { rounds_left: task.rounds_left - 1, ..task }),
                );
            }
        }
    }

    /// Schedules the follow-up at `following.index`, if the session has that many.
    fn follow(&mut self, task: &Task, following: Following) {
        if let Some(next) = task.session.follow_ups.get(following.index) {
            let at = self.cluster.now() + next.after_ms * MS;
            self.schedule(at, Item::Request(Task { follow_up: Some(following), ..task.clone() }));
        }
    }

    fn request(&mut self, node: usize, line: &str) {
        self.start(self.cluster.now(), node, Session::once(Command::of(line)));
    }

    /// Derives a request from each earlier call with `answer`, and sends each distinct one to that call's node.
    fn for_each_call(&mut self, answer: impl Fn(&Call) -> Option<String>) {
        let lines: BTreeSet<_> =
            self.cluster.calls.iter().filter_map(|call| Some((call.node, answer(call)?))).collect();
        lines.iter().for_each(|(node, line)| self.request(*node, line));
    }

    /// Undoes every pause, rate limit and in-flight limit that the scenario has set.
    fn lift_limits(&mut self) {
        self.for_each_call(|call| (call.name() == "PAUSE").then(|| format!("PAUSE {} none", call.word(1))));
        for (field, value) in
            [("pause", "none"), ("rate", "0"), ("in-flight", "0"), ("cost-rate", "0"), ("limit", "none")]
        {
            self.for_each_call(|call| match call.name() {
                "QCONF" if call.word(1) == "SET" && call.has(field) => {
                    Some(format!("QCONF SET {} {field} {value}", call.word(2)))
                }
                "PAUSE" if field == "pause" && call.has("bcast") => {
                    Some(format!("PAUSE {} none bcast", call.word(1)))
                }
                _ => None,
            });
        }
    }

    /// Commits the prepared jobs, cancels those that are due in days, and acknowledges all others. Returns how many
    /// jobs the census had at the last check.
    fn finish_jobs(&mut self) -> usize {
        let (start, mut known) = (self.cluster.now(), 0);
        let (mut handled, mut busy_at) = (BTreeSet::new(), start);
        // A MOVE or REPLAY pauses when it meets a full queue, so wait longer for it.
        let has_task = self.cluster.calls.iter().any(|call| ["REPLAY", "MOVE"].contains(&call.name()));
        let idle = if has_task { 5 * SECOND } else { 2 * SECOND };
        while self.cluster.now() < (busy_at + idle).min(start + FINISH_WITHIN) && !self.has_failed() {
            let (now, mut queues) = (self.cluster.now(), BTreeSet::new());
            known = self.cluster.census.jobs.len();
            for index in self.cluster.census.live.clone() {
                let job = &self.cluster.census.jobs[index];
                let sample = job.at(now);
                // topics.md: a dead letter waits for room "as a delayed job, and is queued in the topic itself after ten minutes".
                let may_wait = job.dead_from.is_some() && job.samples.iter().all(|sample| sample.queued == 0);
                // Another at-most-once job that is not queued by now has been delivered, or never will be.
                if job.retry > 0
                    || may_wait
                    || sample.queued != 0
                    || now < job.born().max(start) + 10 * SECOND
                {
                    queues.insert(job.queue.clone());
                }
                if handled.insert(index)
                    && let Some(line) = self.final_command_for(index)
                {
                    self.request(sample.held.trailing_zeros() as usize, &line);
                }
            }
            if !queues.is_empty() {
                busy_at = now;
                let line = format!("GETJOB TIMEOUT 900 COUNT 50 FROM {}", Vec::from_iter(queues).join(" "));
                let ack = FollowUp { after_ms: 1, node: None, command: Command::of("ACKJOB $job") };
                let worker =
                    Session { follow_ups: vec![ack], rounds: 2, ..Session::once(Command::of(&line)) };
                let node = (now / (8 * SECOND)) as usize % self.cluster.world.nodes.len();
                self.start(now, node, worker);
            }
            self.run_while(|driver| driver.cluster.now() < now + SECOND / 2);
        }
        known
    }

    /// Returns the command without which no worker would get this job: CANCEL if it is due in days, or ENQUEUE if it
    /// is prepared and may be uncommitted.
    fn final_command_for(&self, index: usize) -> Option<String> {
        let job = &self.cluster.census.jobs[index];
        let calls = &self.cluster.calls;
        let is_far = |call: &Call| {
            let at = super::history::option(&call.words, "AT").and_then(|at| at.parse::<u64>().ok());
            call.words.iter().any(|word| word == "2d")
                || at.is_some_and(|at| at * MS > WALL_AT_START + 86_400 * SECOND)
        };
        let is_committed = |call: &Call| {
            call.name() == "ENQUEUE"
                && call.word(1) == job.id
                && call.reply() == Some(&Reply::Int(1))
                && self.operator.timeline.is_quiet(call.sent, call.finished + SECOND)
        };
        if calls.iter().any(|call| call.words.contains(&job.body) && is_far(call)) {
            return Some(format!("CANCEL {}", job.id));
        }
        // No worker gets a delivered at-most-once job again, so the jobs that wait for it would do so until its expiry.
        let names_member =
            |call: &Call| call.words.iter().skip_while(|word| *word != "AFTER").any(|word| *word == job.id);
        let is_successor = |call: &Call| call.has("THEN") && call.words.contains(&job.body);
        let has_callbacks = calls.iter().any(|call| call.words.iter().any(|word| word == "AFTER"));
        let may_follow_member = has_callbacks && calls.iter().any(is_successor);
        if job.retry == 0 && (may_follow_member || calls.iter().any(names_member)) {
            return Some(format!("ACKJOB {}", job.id));
        }
        let is_open = self.cluster.census.prepared.contains(&index) && !calls.iter().any(is_committed);
        is_open.then(|| format!("ENQUEUE {}", job.id))
    }

    /// Requests the state of each replay and the result of each job that was given one, for the model to check.
    fn ask_about_results(&mut self) {
        self.for_each_call(|call| {
            (call.name() == "REPLAY").then(|| format!("REPLAY {} STATE", call.word(1)))
        });
        self.for_each_call(|call| {
            call.has("RESULT").then(|| format!("WAITJOB TIMEOUT 3000 {}", call.word(1)))
        });
    }
}

/// Returns the jobs, with their tokens, for which a call's follow-ups are sent. For a command that neither adds nor
/// fetches jobs, they are sent once.
fn jobs_in(call: &Call) -> Vec<(String, i64)> {
    let reply = call.reply().unwrap_or(&Reply::Nil);
    match call.name() {
        "GETJOB" => reply
            .items()
            .iter()
            .filter_map(|row| Some((row.text_at(1)?.to_owned(), row.token().unwrap_or(0))))
            .collect(),
        "ADDJOB" | "ADDJOBS" => reply.ids().into_iter().map(|id| (id.to_owned(), 0)).collect(),
        _ => vec![(String::new(), 0)],
    }
}
