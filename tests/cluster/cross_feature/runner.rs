//! Runs a script, and checks the invariants.
//!
//! A script is `3 nodes` and steps, with `;` between them. A step is the number of a node, and a command or a fault (in lower
//! case). No time passes but by `wait`. `$taken0` is the last job that a worker got, `$any1` the last but one in any answer.

use std::collections::{BTreeMap, BTreeSet};

use disque::engine::{ClientId, Control, Engine, Input, Persistence, Request, Walk};
use disque::types::{JobId, Millis, UnixMillis};

use super::generator::{QUEUES, is_fault, may_destroy};
use crate::net::{Net, NodeNumber, id};

/// How long workers look for jobs after the last step: some of the default retry times.
const DRAINING: Millis = Millis(1_500_000);
/// Longer than any job or acknowledgement lives.
const AGES: Millis = Millis(50 * 86_400_000);

#[derive(Default)]
struct Stage {
    net: Net,
    /// Where the latest process of each node is.
    places: Vec<NodeNumber>,
    /// Clients that have no answer yet, with their commands and when they sent them.
    waiting: Vec<(NodeNumber, ClientId, String, UnixMillis)>,
    taken: Vec<String>,
    named: Vec<String>,
    has_faults: bool,
    /// From when on no worker may get these jobs.
    over: BTreeMap<String, UnixMillis>,
    /// The jobs that DEQUEUE or WORKING has named.
    taken_out: BTreeSet<String>,
    /// Bodies.
    confirmed: BTreeSet<String>,
    delivered: BTreeSet<String>,
}

/// Panics if the script breaks one of the rules in `mod.rs`.
pub fn play(script: &str) {
    let mut steps = script.split(';').map(|step| {
        let (node, what) = step.trim().split_once(' ').expect("a number and a step");
        (node.parse::<usize>().expect("a number"), what)
    });
    let (nodes, _) = steps.next().expect("the number of nodes");
    let mut stage = Stage { net: Net::cluster(nodes), places: (0..nodes).collect(), ..Stage::default() };
    stage.net.enable_aof(&stage.places);
    (stage.has_faults, stage.net.drops_unknown) = (is_fault(script), true);
    steps.for_each(|(node, what)| stage.step(node, what));
    stage.calm_down();
    if may_destroy(script) {
        stage.drain(Millis(70_000));
        stage.net.skip(AGES);
        stage.drain(Millis(70_000));
    } else {
        stage.drain(DRAINING);
        let lost: Vec<_> = stage.confirmed.difference(&stage.delivered).collect();
        assert!(lost.is_empty(), "no worker got {lost:?}");
    }
    assert!(stage.waiting.is_empty(), "no answer to {:?}", stage.waiting);
    for place in stage.places {
        let node = &stage.net.nodes[place];
        assert!(
            node.clients.range(ClientId(2)..).all(|(_, answers)| answers.is_empty()),
            "an answer too many"
        );
        assert!(
            node.engine.job_count() == 0,
            "jobs are left: {}",
            stage.net.call(place, "JSCAN 0 BUSYLOOP REPLY all")
        );
    }
}

impl Stage {
    fn step(&mut self, node: usize, what: &str) {
        let (net, place) = (&mut self.net, self.places[node]);
        let (verb, rest) = what.split_once(' ').unwrap_or((what, ""));
        let number = rest.parse::<usize>().unwrap_or_default();
        match verb {
            "wait" => net.run(Millis(number as u64)),
            "heal" => {
                net.heal();
                net.lose = None;
            }
            // Every nth message, as if links broke for a moment.
            "lose" => {
                let mut turns = (1..=number).cycle();
                net.lose = Some(Box::new(move |_, _, _| turns.next() == Some(number)));
            }
            "start" if net.nodes[place].up => {}
            "start" => {
                let file = net.nodes[place].file.clone();
                let place = net.restart_from_file(place);
                net.nodes[place].file = file;
                net.control(place, Control::Persist(Persistence::On));
                self.places[node] = place;
            }
            _ if !net.nodes[place].up => {}
            "stop" => {
                net.kill(place);
                self.waiting.retain(|(at, ..)| *at != place);
            }
            "restart" => ["stop", "start"].into_iter().for_each(|what| self.step(node, what)),
            "wipe" => {
                net.nodes[place].file.clear();
                self.step(node, "stop");
            }
            "flush" => net.step(place, Input::Request { client: ClientId(1), request: Request::FlushAll }),
            "cut" => net.cut_link(place, self.places[number]),
            "meet" => net.meet(place, self.places[number]),
            "forget" => self.command(place, &format!("CLUSTER FORGET {}", id(number + 1))),
            "memory" => {
                net.set_short_of_memory(place, rest != "free");
                if rest == "full" {
                    net.control(place, Control::ShellMemory(net.nodes[place].settings.maxmemory));
                }
            }
            "disk" => net.control(place, Control::DiskFailing(rest == "fails")),
            "clock" => net.nodes[place].skew.0 += number as u64,
            "one-copy" => net.set_default_replicate_min(place, 1),
            "rewrite" => net.nodes[place].file = snapshot(&net.nodes[place].engine),
            "hang-up" => {
                if let Some((place, client, ..)) = self.waiting.pop() {
                    net.hang_up(place, client);
                }
            }
            _ => self.command(place, what),
        }
        self.hear_answers();
    }

    /// Sends a command, unless it names a job that does not exist yet, or has options that exclude each other.
    fn command(&mut self, place: NodeNumber, line: &str) {
        let words = line.split(' ').map(|word| {
            let (jobs, back) = match (word.strip_prefix("$taken"), word.strip_prefix("$any")) {
                (Some(back), _) => (&self.taken, back),
                (_, Some(back)) => (&self.named, back),
                _ => return Some(word),
            };
            jobs.iter().rev().cycle().nth(back.parse().expect("a number")).map(String::as_str)
        });
        let Some(words) = words.collect::<Option<Vec<&str>>>() else { return };
        let line = words.join(" ");
        if line.starts_with("DEQUEUE") || line.starts_with("WORKING") {
            self.taken_out.extend(words_with("D-", &line));
        }
        match self.net.try_send(place, &line) {
            Ok(client) => self.waiting.push((place, client, line, self.net.now)),
            Err(error) => log(&self.net, place, &line, &error),
        }
    }

    fn hear_answers(&mut self) {
        for (place, client, line, sent) in std::mem::take(&mut self.waiting) {
            let Some(answer) = self.net.answer(place, client) else {
                self.waiting.push((place, client, line, sent));
                continue;
            };
            log(&self.net, place, &line, &answer);
            let jobs = words_with("D-", &answer);
            if line.starts_with("GETJOB") {
                jobs.iter().for_each(|job| self.was_taken(job, sent));
                self.delivered.extend(words_with("body", &answer));
            }
            if line.starts_with("ACKJOB") && !answer.starts_with('-') {
                // The IDs behind THEN are the members of the successor, and are not acknowledged.
                let acknowledgement = line.split_once(" THEN ").map_or(&line[..], |(before, _)| before);
                for job in words_with("D-", acknowledgement) {
                    self.over.entry(job).or_insert(self.net.now + Millis(1000));
                }
            }
            // A key may have had a job before, and a job without confirmed copies may end with its node.
            let is_promised = !line.contains("DEDUP") && !line.contains("ASYNC");
            if line.starts_with("ADDJOB") && is_promised && !jobs.is_empty() {
                self.confirmed.extend(words_with("body", &line));
            }
            self.named.extend(jobs);
        }
    }

    fn was_taken(&mut self, job: &str, asked_at: UnixMillis) {
        assert!(self.has_faults || self.over.get(job).is_none_or(|at| asked_at < *at), "{job} comes again");
        if JobId::parse(job.as_bytes()).is_ok_and(|id| !id.is_at_least_once()) {
            self.over.insert(job.to_owned(), UnixMillis(0));
        }
        self.taken.push(job.to_owned());
    }

    fn at_all_nodes(&mut self, what: &str) {
        (0..self.places.len()).for_each(|node| self.step(node, what));
    }

    /// Ends all faults, and all that holds jobs back or makes new ones.
    fn calm_down(&mut self) {
        for what in ["heal", "start", "memory free", "disk works", "CLUSTER LEAVING no"] {
            self.at_all_nodes(what);
        }
        (0..self.places.len()).for_each(|other| self.at_all_nodes(&format!("meet {other}")));
        self.step(0, "wait 20000");
        self.at_all_nodes("CRON DEL c");
        for queue in QUEUES {
            for what in ["MOVE % STOP", "REPLAY % STOP", "PAUSE % none"] {
                self.at_all_nodes(&what.replace('%', queue));
            }
        }
        QUEUES.iter().chain(&["a*", "*"]).for_each(|queue| self.at_all_nodes(&format!("QCONF DEL {queue}")));
    }

    /// Workers at all nodes do all jobs, and commit prepared ones, until nothing is left or the time is over.
    fn drain(&mut self, limit: Millis) {
        let (end, mut pause) = (self.net.now + limit, 10);
        while self.net.now < end && (self.net.jobs() > 0 || !self.waiting.is_empty()) {
            for node in 0..self.places.len() {
                // `*` leaves out dead letters and status checks. Only the patterns that match a queue of this node are worth a wait.
                let queues = self.net.call(self.places[node], "QSCAN 0 BUSYLOOP");
                let derived = [
                    "a.d",
                    "a.c",
                    "b.d",
                    "b.c",
                    "a.dead.c",
                    "a.dead.d",
                    "a.check.c",
                    "a.check.d",
                    "b.check.d",
                    "a.check.check.d",
                    "a.dead.check.d",
                ];
                for prefix in
                    derived.into_iter().filter(|prefix| queues.contains(&format!(" {prefix}"))).chain([""])
                {
                    let wait = if prefix.is_empty() { "NOHANG" } else { "TIMEOUT 1" };
                    self.step(node, &format!("GETJOB {wait} COUNT 1000 FROM PATTERN {prefix}*"));
                    for job in std::mem::take(&mut self.taken) {
                        self.step(node, &format!("ACKJOB {job}"));
                        pause = 10;
                    }
                }
                self.queue_waiting_for_enqueue(node);
            }
            self.step(0, &format!("wait {pause}"));
            pause = (pause * 2).min(20_000);
        }
    }

    /// Queues the jobs that only ENQUEUE can: prepared ones, and at-most-once jobs that DEQUEUE or WORKING has taken out.
    fn queue_waiting_for_enqueue(&mut self, node: usize) {
        let jobs = self.net.call(self.places[node], "JSCAN 0 BUSYLOOP STATE active REPLY all");
        for job in jobs.split("$2 id ").skip(1) {
            let id = &words_with("D-", job)[0];
            if job.contains(" prepared ") || job.contains(" retry :0 ") && self.taken_out.contains(id) {
                self.step(node, &format!("ENQUEUE {id}"));
            }
        }
    }
}

/// The records of an append-only file that was written anew.
fn snapshot(engine: &Engine) -> Vec<(u8, Vec<u8>)> {
    let (mut records, mut walk) = (Vec::new(), Walk::Start);
    while !matches!(walk, Walk::Done) {
        walk = engine.walk(walk, 1000, |record| {
            let mut payload = Vec::new();
            record.encode(&mut payload);
            records.push((record.kind(), payload));
        });
    }
    records
}

fn words_with(start: &str, text: &str) -> Vec<String> {
    text.trim_start_matches('+')
        .split(' ')
        .filter(|word| word.starts_with(start))
        .map(str::to_owned)
        .collect()
}

fn log(net: &Net, place: NodeNumber, line: &str, answer: &str) {
    if std::env::var_os("DISQUE_CROSS_SCRIPT").is_some() {
        println!("{:>8} ms  {place}: {line} -> {answer}", net.now.since(crate::net::START).0);
    }
}
