//! Checks that `SHOW … GLOBAL` was true at some moment of the call, in a cluster without faults. Times are simulated microseconds.
//!
//! Each job has a queue and a client of its own, which leads it through a random life with one command at a time. A status can
//! begin once its command is sent, and has ended once the next command has its reply. Meanwhile other clients ask at random nodes.

use std::collections::BTreeMap;

use disque::engine::ClientId;

use super::plan::{MS, SECOND};
use super::process::{FIRST_LOCAL_CLIENT, LocalReply};
use super::resp::{self, Value};
use super::rng::Rng;
use super::trace::Talk;
use super::world::World;

const JOBS: usize = 12;
const START: u64 = 4 * SECOND;
const END: u64 = START + 3 * SECOND;
/// The delay of an add, a retry or a snooze, and how far from its end the timer may fire.
const DELAY: u64 = 30 * MS;
const TIMER_MARGIN: u64 = 2 * MS;
/// The status of a job that no node knows.
const UNKNOWN: &str = "unknown";

/// A status that a job may have had between two times.
#[derive(Debug)]
struct Period {
    status: &'static str,
    from: u64,
    until: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Command {
    Add,
    Fetch,
    Finish,
    Redrive,
}

struct Job {
    first_id: Option<String>,
    /// The ID and the node of its latest delivery.
    delivery: (String, usize),
    is_kept: bool,
    is_at_most_once: bool,
    deaths: u32,
    /// The next command, and when it is sent. While one is open, that time is `u64::MAX`.
    next: (Command, u64),
    /// How many of the periods end with the reply to the open command.
    ending: usize,
    periods: Vec<Period>,
}

/// A finished `SHOW … GLOBAL FOLLOW`.
#[derive(Debug)]
struct Answer {
    job: usize,
    status: String,
    sent_at: u64,
    replied_at: u64,
}

struct Run {
    world: World,
    rng: Rng,
    jobs: Vec<Job>,
    /// For each request: its job, its command unless it is a question, and when it was sent.
    requests: Vec<(usize, Option<Command>, u64)>,
    answers: Vec<Answer>,
}

/// Runs a seed. Returns how often each status was the answer, or the description of an answer that was never true.
pub fn check(seed: u64) -> Result<BTreeMap<String, u64>, String> {
    let mut rng = Rng::new(seed);
    let nodes = rng.between(3, 7) as usize;
    let world = World::healthy(seed, (nodes, nodes), rng.spread(100, 5 * MS), (Talk::Silent, 0));
    let jobs = (0..JOBS).map(|_| Job::draw(&mut rng)).collect();
    let mut run = Run { world, rng, jobs, requests: Vec::new(), answers: Vec::new() };
    run.advance_to(START);
    while run.world.now < END {
        (0..JOBS).for_each(|job| run.send_due_command(job));
        run.ask();
        let pause = run.rng.below(MS / 2);
        run.advance_to(run.world.now + pause);
    }
    let mut counts = BTreeMap::new();
    for answer in run.answers {
        let periods = &run.jobs[answer.job].periods;
        let fits = |period: &Period| {
            period.status == answer.status
                && period.from <= answer.replied_at
                && answer.sent_at <= period.until
        };
        if !periods.iter().any(fits) {
            return Err(format!("seed {seed}: {answer:?} fits none of {periods:?}"));
        }
        *counts.entry(answer.status).or_default() += 1;
    }
    Ok(counts)
}

impl Job {
    fn draw(rng: &mut Rng) -> Job {
        Job {
            first_id: None,
            delivery: Default::default(),
            is_kept: rng.permille(500),
            is_at_most_once: rng.permille(200),
            deaths: 0,
            next: (Command::Add, rng.between(START, END - 200 * MS)),
            ending: 0,
            periods: Vec::new(),
        }
    }

    fn begin(&mut self, status: &'static str, from: u64) {
        self.periods.push(Period { status, from, until: u64::MAX });
    }

    /// Begins a status that lasts for [`DELAY`], after which the job waits.
    fn begin_delay(&mut self, status: &'static str, from: u64) {
        self.periods.push(Period { status, from, until: from + DELAY + TIMER_MARGIN });
        self.begin("waiting", from + DELAY - TIMER_MARGIN);
    }
}

impl Run {
    fn advance_to(&mut self, time: u64) {
        loop {
            std::mem::take(&mut self.world.local_replies).into_iter().for_each(|reply| self.receive(reply));
            if !self.world.run_next(time) {
                self.world.now = time;
                return;
            }
        }
    }

    fn send(&mut self, job: usize, command: Option<Command>, node: usize, line: &str) {
        let client = ClientId(FIRST_LOCAL_CLIENT + self.requests.len() as u64);
        self.requests.push((job, command, self.world.now));
        self.world.request_as(client, node, &Vec::from_iter(line.split_whitespace().map(str::as_bytes)));
    }

    fn any_node(&mut self) -> usize {
        self.rng.below(self.world.nodes.len() as u64) as usize
    }

    fn ask(&mut self) {
        let (job, node) = (self.rng.below(JOBS as u64) as usize, self.any_node());
        if let Some(id) = &self.jobs[job].first_id {
            self.send(job, None, node, &format!("SHOW {id} GLOBAL FOLLOW"));
        }
    }

    fn send_due_command(&mut self, index: usize) {
        let (now, (command, at)) = (self.world.now, self.jobs[index].next);
        if now < at {
            return;
        }
        let (mut node, choice) = (self.any_node(), self.rng.below(6));
        let job = &mut self.jobs[index];
        (job.ending, job.next.1) = (job.periods.len(), u64::MAX);
        let line = match command {
            Command::Add => add(job, index, choice, now),
            Command::Fetch => {
                job.begin("running", now);
                format!("GETJOB FROM q{index}")
            }
            Command::Finish => {
                node = job.delivery.1;
                finish(job, choice, now)
            }
            Command::Redrive => {
                // MOVE replies before it moves the job, so the job may be dead until its next delivery.
                job.ending = 0;
                job.begin("waiting", now);
                format!("MOVE q{index}.dead")
            }
        };
        if command == Command::Fetch {
            job.delivery.1 = node;
        }
        self.send(index, Some(command), node, &line);
    }

    fn receive(&mut self, LocalReply { client, bytes, .. }: LocalReply) {
        let (reply, now) = (resp::parse(&bytes).expect("a reply is complete").0, self.world.now);
        let (index, command, sent_at) = self.requests[(client.0 - FIRST_LOCAL_CLIENT) as usize];
        if let Value::Error(text) = reply {
            // The previous MOVE of the queue is still running.
            assert!(command == Some(Command::Redrive), "{}", text.escape_ascii());
            self.jobs[index].periods.pop();
            self.jobs[index].next = (Command::Redrive, now + DELAY);
            return;
        }
        let text =
            |value: &Value<'_>| String::from_utf8_lossy(value.bytes().unwrap_or_default()).into_owned();
        let Some(command) = command else {
            let field = reply.items().chunks(2).find(|field| field[0].bytes() == Some(b"status"));
            let status = field.map_or(UNKNOWN.to_owned(), |field| text(&field[1]));
            return self.answers.push(Answer { job: index, status, sent_at, replied_at: now });
        };
        let job = &mut self.jobs[index];
        job.periods[..job.ending].iter_mut().for_each(|period| period.until = period.until.min(now));
        let next = match (command, job.periods.last().map(|period| period.status)) {
            (Command::Add, _) => {
                job.first_id = Some(text(&reply));
                // The delay may count from the confirmation of the replicas.
                job.periods[0].until = job.periods[0].until.saturating_add(now - sent_at);
                Command::Fetch
            }
            (Command::Fetch, _) => {
                job.delivery.0 = text(&reply.items()[0].items()[1]);
                Command::Finish
            }
            (_, Some("waiting")) => Command::Fetch,
            (_, Some("failed")) => Command::Redrive,
            _ => return,
        };
        job.next = (next, now + self.rng.spread(100, 2 * DELAY));
    }
}

fn add(job: &mut Job, index: usize, choice: u64, now: u64) -> String {
    let replicas = if job.is_at_most_once { "1 RETRY 0".to_owned() } else { (1 + choice % 3).to_string() };
    let keep = if job.is_kept { "KEEP 100" } else { "" };
    let delay = if choice < 3 { format!("DELAY {}ms", DELAY / MS) } else { String::new() };
    if delay.is_empty() {
        job.begin("waiting", now)
    } else {
        job.begin_delay("delayed", now)
    }
    format!("ADDJOB q{index} x 0 REPLICATE {replicas} {keep} {delay}")
}

/// Returns the command with which the worker ends a delivery.
fn finish(job: &mut Job, choice: u64, now: u64) -> String {
    let (id, delay) = (job.delivery.0.clone(), DELAY / MS);
    // Without outcomes, only three redrives can be followed.
    let may_die = job.is_kept || job.deaths < 3;
    match choice {
        0 if !job.is_at_most_once => {
            job.begin_delay("retrying", now);
            format!("NACK {id} DELAY {delay}ms")
        }
        1 if !job.is_at_most_once => {
            job.begin_delay("delayed", now);
            format!("NACK {id} DELAY {delay}ms NOCOUNT")
        }
        2..=4 if may_die => {
            job.begin("failed", now);
            job.deaths += 1;
            format!("NACK {id} DEAD")
        }
        _ => {
            job.begin("succeeded", now);
            if !job.is_kept {
                job.begin(UNKNOWN, now);
            }
            format!("ACKJOB {id}")
        }
    }
}
