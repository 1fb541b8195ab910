//! Simulated producers and workers. Like real clients, they send one request at a time per connection, time out, and then
//! reconnect, possibly to another node.
//!
//! A client does no I/O. `client_driver.rs` calls `next` for its next action, and then `replied` or `failed`. The client
//! reports each request and reply to the *ledger*, the invariant checker. The *plan* holds the settings that the
//! seed has drawn. Times are simulated microseconds. RC1 is Disque 1.0 RC1, whose protocol some nodes are limited
//! to.

use std::collections::VecDeque;

use super::checker::{self, Id, Ledger, Wish};
use super::plan::{MS, Plan, SECOND};
use super::resp::{self, Value};
use super::rng::Rng;
use super::unique_keys::{self, Wish as Name};
use super::workloads::{self, About, Delivery, Move};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Producer,
    Worker,
    /// Uses keys and schedules; see `unique_keys.rs`.
    Namer,
    /// Uses one more feature; see `workloads/`.
    Player,
    /// A worker of the recovery phase. It takes all jobs, and acknowledges them at once.
    Drainer,
}

/// A client's next action.
#[derive(Debug)]
pub enum Act {
    /// Connects to its node.
    Connect,
    /// Sends a request, with this timeout.
    Send(Vec<u8>, u64),
    /// Closes its connection, and continues after this delay.
    HangUp(u64),
    Sleep(u64),
}

/// The kind of the request whose reply is awaited.
#[derive(Clone, Debug)]
enum Asked {
    Add(usize),
    Get,
    Ack(Id),
    FastAck(Id),
    Working(Id),
    /// NACK with DELAY: how long the job is to wait.
    HoldBack(Id, u64),
    Named(Name),
    Played(About),
    Other,
}

/// What a worker plans to do with a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Intent {
    Ack,
    AckTwice,
    FastAck,
    Nack,
    /// Disconnect, and abandon all jobs.
    Vanish,
    /// Send WORKING, repeat it this many times, then send ACKJOB.
    Working(u32),
}

/// A job that a worker has received and not finished.
#[derive(Clone, Copy, Debug)]
struct Held {
    id: Id,
    retry: u64,
    intent: Intent,
    /// When the worker acts on its intent.
    due: u64,
    /// Whether the worker first reconnects to another node.
    elsewhere: bool,
}

pub struct Client {
    pub role: Role,
    /// The node whose network the client shares.
    pub home: usize,
    /// The node it talks to.
    pub node: usize,
    pub conn: Option<u64>,
    /// Bytes of a reply that is not complete.
    pub input: Vec<u8>,
    /// The number of its current timer. An earlier timer is ignored when it fires.
    pub turn: u32,
    /// Whether it waits for a connection or a reply, so that its timer means a timeout.
    pub waits: bool,
    rng: Rng,
    asked: Asked,
    /// The jobs that it works on.
    hand: VecDeque<Held>,
    /// Its pending commands for the jobs of the feature workload.
    moves: VecDeque<Move>,
    /// The earliest time of its next new request.
    next_think: u64,
    /// Whether this worker of the recovery phase has deleted the schedule.
    ended_schedule: bool,
}

impl Client {
    pub fn new(role: Role, home: usize, rng: Rng) -> Client {
        Client {
            role,
            home,
            node: home,
            conn: None,
            input: Vec::new(),
            turn: 0,
            waits: false,
            rng,
            asked: Asked::Other,
            hand: VecDeque::new(),
            moves: VecDeque::new(),
            next_think: 0,
            ended_schedule: false,
        }
    }

    /// Whether it waits for the reply to a GETJOB.
    pub fn waits_for_jobs(&self) -> bool {
        self.waits && matches!(self.asked, Asked::Get)
    }

    /// Decides the client's next action.
    pub fn next(&mut self, now: u64, plan: &Plan, ledger: &mut Ledger) -> Act {
        if self.conn.is_none() {
            return Act::Connect;
        }
        match self.role {
            Role::Producer => self.produce(now, plan, ledger),
            Role::Namer => self.use_names(now, plan),
            Role::Player => self.play(now, plan, ledger),
            Role::Worker | Role::Drainer => self.work(now, plan, ledger),
        }
    }

    /// Runs the feature workload: produces and consumes in turn, at each node in turn. It sends a few hundred requests, however
    /// long the fault phase is.
    fn play(&mut self, now: u64, plan: &Plan, ledger: &mut Ledger) -> Act {
        let play = workloads::of(plan).expect("only seeds with a play have players");
        if now < self.next_think {
            return Act::Sleep(self.next_think - now);
        }
        self.next_think =
            now + self.rng.spread(10 * MS, if self.moves.is_empty() { plan.storm / 30 } else { 2 * SECOND });
        let next = match self.moves.pop_front() {
            Some(next) => next,
            None if self.rng.permille(200) => {
                self.node = self.rng.below(plan.nodes as u64) as usize;
                return Act::HangUp(0);
            }
            None if self.rng.permille(400) => play.produce(&mut ledger.play, &mut self.rng, now),
            None => {
                let line = format!(
                    "GETJOB TIMEOUT 1000 COUNT 5 WITHTOKEN WITHATTRS FROM {}",
                    play.queues().join(" ")
                );
                Move { line, about: About::Fetch }
            }
        };
        self.make_move(next, now, plan, ledger)
    }

    /// Records and sends a request of the feature workload.
    fn make_move(&mut self, next: Move, now: u64, plan: &Plan, ledger: &mut Ledger) -> Act {
        ledger.play.sent(&next.about, now);
        self.asked = Asked::Played(next.about);
        let words = workloads::words(&next.line);
        Act::Send(
            resp::request(&words.iter().map(Vec::as_slice).collect::<Vec<_>>()),
            plan.patience.max(3 * SECOND),
        )
    }

    /// Uses keys and the schedule, at each node in turn.
    fn use_names(&mut self, now: u64, plan: &Plan) -> Act {
        if let Some(held) = self.hand.pop_front() {
            return Act::Send(resp::request(&[b"ACKJOB", &held.id]), plan.patience);
        }
        if now < self.next_think {
            return Act::Sleep(self.next_think - now);
        }
        self.next_think = now + self.rng.between(SECOND, 5 * SECOND);
        if self.rng.permille(300) {
            self.node = self.rng.below(plan.nodes as u64) as usize;
            return Act::HangUp(0);
        }
        let (wish, request) = unique_keys::request(&mut self.rng, now, plan);
        self.asked = Asked::Named(wish);
        Act::Send(request, plan.patience.max(3 * SECOND))
    }

    fn produce(&mut self, now: u64, plan: &Plan, ledger: &mut Ledger) -> Act {
        if now < self.next_think {
            return Act::Sleep(self.next_think - now);
        }
        self.next_think = now + self.rng.between(plan.think.0, plan.think.1);
        let (wish, mut args) = self.wish(plan);
        let number = ledger.add(wish.clone(), now);
        if checker::has_attribute(number, plan) {
            args.extend(["ATTR".to_owned(), "number".to_owned(), number.to_string()]);
        }
        if let Some(priority) = checker::priority(number, plan) {
            args.extend(["PRIORITY".to_owned(), priority.to_string()]);
        }
        self.asked = Asked::Add(number);
        if checker::retains_outcome(number, plan) {
            args.extend(["KEEP".to_owned(), "7d".to_owned()]);
        }
        let (queue, body) = (checker::queue_name(wish.queue), checker::body(number, wish.body_len));
        let timeout = format!("{}", plan.patience / MS / 2);
        let mut all: Vec<&[u8]> = vec![b"ADDJOB", &queue, &body, timeout.as_bytes()];
        all.extend(args.iter().map(String::as_bytes));
        Act::Send(resp::request(&all), plan.patience)
    }

    /// Draws the properties of a new job, and the ADDJOB options for them.
    fn wish(&mut self, plan: &Plan) -> (Wish, Vec<String>) {
        let (rng, wishes) = (&mut self.rng, &plan.wishes);
        let nodes = plan.nodes as u64;
        let at_most_once = rng.permille(wishes.at_most_once);
        let retry = rng.between(wishes.retry_ms.0, wishes.retry_ms.1) * MS;
        // RC1 only knows whole seconds, so mixed clusters use those.
        let retry = if plan.rc1 != 0 { retry.div_ceil(SECOND) * SECOND } else { retry };
        let ttl = if rng.permille(wishes.short_ttl) { rng.between(2, 120) * SECOND } else { 86_400 * SECOND };
        let given_retry = ttl < 86_400 * SECOND || !rng.permille(20);
        let delay = rng.permille(wishes.delayed).then(|| rng.between(1, 30) * SECOND);
        let asynchronous = rng.permille(wishes.asynchronous);
        let wish = Wish {
            queue: rng.below(plan.queues) as u8,
            body_len: rng.between(plan.wishes.body.0, plan.wishes.body.1) as usize
                + if rng.permille(20) { 3000 } else { 16 },
            replicate: if at_most_once {
                Some(1)
            } else {
                rng.permille(800).then(|| rng.between(1, nodes.min(4)) as u16)
            },
            retry: if at_most_once { Some(0) } else { given_retry.then_some(retry.min(ttl)) },
            ttl,
            delay: delay.filter(|delay| *delay < ttl).unwrap_or(0),
            asynchronous,
            sync: !asynchronous && plan.logs.iter().any(Option::is_some) && rng.permille(wishes.sync),
        };
        let mut args = Vec::new();
        let mut option = |name: &str, value: String| args.extend([name.to_owned(), value]);
        if let Some(n) = wish.replicate {
            option("REPLICATE", n.to_string());
        }
        if let Some(retry) = wish.retry {
            option("RETRY", span(retry));
        }
        if wish.ttl != 86_400 * SECOND {
            option("TTL", span(wish.ttl));
        }
        if wish.delay > 0 {
            option("DELAY", span(wish.delay));
        }
        if rng.permille(wishes.maxlen) {
            option("MAXLEN", rng.spread(10, 1000).to_string());
        }
        if wish.asynchronous {
            args.push("ASYNC".to_owned());
        }
        if wish.sync {
            args.push("SYNC".to_owned());
        }
        (wish, args)
    }

    /// Decides a worker's next action: it finishes the jobs that it has, and then fetches more.
    fn work(&mut self, now: u64, plan: &Plan, ledger: &mut Ledger) -> Act {
        if let Some(next) = self.moves.pop_front() {
            return self.make_move(next, now, plan, ledger);
        }
        let due = (0..self.hand.len()).find(|at| self.hand[*at].due <= now);
        if let Some(at) = due {
            return self.act_on(at, now, plan, ledger);
        }
        // A job that is due more than a minute from now does not keep the worker from fetching.
        let busy = self.hand.iter().filter(|held| held.due < now + 60 * SECOND).count();
        if busy > 0 {
            let next = self.hand.iter().map(|held| held.due).min().expect("there is one");
            return Act::Sleep(next.saturating_sub(now));
        }
        if now < self.next_think {
            return Act::Sleep(self.next_think - now);
        }
        if self.role == Role::Drainer && !self.ended_schedule {
            self.ended_schedule = true;
            return Act::Send(unique_keys::end(), plan.patience.max(3 * SECOND));
        }
        if self.role == Role::Worker && self.rng.permille(plan.manners.meddle) {
            return self.meddle(plan, ledger, now);
        }
        self.asked = Asked::Get;
        let (args, wait) = self.get(now, plan);
        let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
        Act::Send(resp::request(&args), plan.patience.max(500 * MS) + wait)
    }

    /// Draws a GETJOB. Returns its arguments, and how long it may block.
    fn get(&mut self, now: u64, plan: &Plan) -> (Vec<Vec<u8>>, u64) {
        let mut args = vec![b"GETJOB".to_vec()];
        let mut wait = 0;
        // A worker that has jobs to finish does not block for long.
        if self.hand.is_empty() && !self.rng.permille(200) {
            wait = self.rng.spread(50 * MS, 20 * SECOND);
            args.extend([b"TIMEOUT".to_vec(), (wait / MS).to_string().into_bytes()]);
        } else {
            // A worker that polls pauses in between.
            args.push(b"NOHANG".to_vec());
            self.next_think = now + self.rng.spread(50 * MS, 2 * SECOND);
        }
        let drains = self.role == Role::Drainer;
        let count = if drains { 20 } else { self.rng.pick(&[1, 1, 1, 5, 20]) };
        if count > 1 {
            args.extend([b"COUNT".to_vec(), count.to_string().into_bytes()]);
        }
        if self.rng.permille(300) {
            args.push(b"WITHCOUNTERS".to_vec());
        }
        args.extend([b"WITHTOKEN".to_vec(), b"WITHATTRS".to_vec()]);
        args.push(b"FROM".to_vec());
        let all = drains || self.rng.permille(700);
        let first = self.rng.below(plan.queues) as u8;
        let many = if all { plan.queues } else { 1 };
        args.extend((0..many as u8).map(|n| checker::queue_name((first + n) % plan.queues as u8)));
        if drains || self.rng.permille(100) {
            args.extend((0..plan.queues as u8).map(checker::dead_queue_name));
        }
        if drains {
            args.extend(unique_keys::QUEUES.map(<[u8]>::to_vec));
            args.extend(
                workloads::of(plan)
                    .into_iter()
                    .flat_map(|play| play.queues())
                    .map(|queue| queue.as_bytes().to_vec()),
            );
        }
        (args, wait)
    }

    /// Sends the command that is due for one of the worker's jobs.
    fn act_on(&mut self, at: usize, now: u64, plan: &Plan, ledger: &mut Ledger) -> Act {
        let held = self.hand[at];
        if held.elsewhere && plan.nodes > 1 {
            self.hand[at].elsewhere = false;
            self.node = (self.node + 1 + self.rng.below(plan.nodes as u64 - 1) as usize) % plan.nodes;
            return Act::HangUp(0);
        }
        let one = |name: &[u8]| resp::request(&[name, &held.id]);
        let request = match held.intent {
            Intent::Vanish => {
                self.hand.clear();
                return Act::HangUp(self.rng.between(MS, 5 * SECOND));
            }
            Intent::Ack | Intent::AckTwice => {
                ledger.ack_sent(&held.id);
                self.asked = Asked::Ack(held.id);
                one(b"ACKJOB")
            }
            Intent::FastAck => {
                ledger.cancel_sent(&held.id);
                self.asked = Asked::FastAck(held.id);
                one(b"FASTACK")
            }
            Intent::Nack => {
                ledger.nack_sent(&held.id, now);
                self.asked = Asked::Other;
                match self.rng.below(4) {
                    0 => {
                        let pause = self.rng.between(2, 60);
                        ledger.retry_asked_for(&held.id, now + pause * SECOND, plan.nodes);
                        // RC1 has no backoff beyond the retry time.
                        if plan.rc1 == 0 {
                            self.asked = Asked::HoldBack(held.id, pause * SECOND);
                        }
                        resp::request(&[b"NACK", &held.id, b"DELAY", pause.to_string().as_bytes()])
                    }
                    1 => {
                        ledger.rejected(&held.id, plan.nodes);
                        // As if another worker had the job too, and succeeded.
                        if self.rng.permille(300) && plan.rc1 == 0 {
                            self.hand.push_back(Held { intent: Intent::Ack, due: now + SECOND, ..held });
                        }
                        resp::request(&[b"NACK", &held.id, b"DEAD"])
                    }
                    _ => one(b"NACK"),
                }
            }
            Intent::Working(_) => {
                self.asked = Asked::Working(held.id);
                one(b"WORKING")
            }
        };
        // Plan the next command for this job, or drop the job if that was the last.
        match held.intent {
            Intent::AckTwice => {
                self.hand[at].intent = Intent::Ack;
                self.hand[at].due = now + self.rng.spread(MS, 100 * SECOND);
            }
            Intent::Working(more) if more > 0 => {
                self.hand[at].intent = Intent::Working(more - 1);
                self.hand[at].due = now + held.retry.clamp(SECOND, 60 * SECOND) / 2;
            }
            Intent::Working(_) => self.hand[at].intent = Intent::Ack,
            _ => drop(self.hand.remove(at)),
        }
        Act::Send(request, plan.patience)
    }

    /// Sends a command for a job that this worker does not have, or a read-only command.
    fn meddle(&mut self, plan: &Plan, ledger: &mut Ledger, now: u64) -> Act {
        self.asked = Asked::Other;
        let recent = ledger.jobs.len().min(500) as u64;
        let known = (recent > 0).then(|| ledger.jobs.len() - 1 - self.rng.below(recent) as usize);
        let id = known.and_then(|number| ledger.jobs[number].id);
        id.inspect(|id| ledger.touched_by_other_client(id));
        let queue = checker::queue_name(self.rng.below(plan.queues) as u8);
        let request = match (self.rng.below(14), id) {
            (0, Some(id)) => {
                ledger.asked_for_again(&id, now);
                resp::request(&[b"ENQUEUE", &id])
            }
            (1, Some(id)) => {
                ledger.meddled(&id);
                // After DEQUEUE, an at-most-once job returns only by ENQUEUE.
                ledger.exempt(&id);
                resp::request(&[b"DEQUEUE", &id])
            }
            (2, Some(id)) => {
                ledger.asked_for_again(&id, now);
                resp::request(&[b"NACK", &id])
            }
            (3, Some(id)) => {
                self.asked = Asked::Working(id);
                ledger.meddled(&id);
                // It is taken out of its queue, as by DEQUEUE.
                ledger.exempt(&id);
                resp::request(&[b"WORKING", &id])
            }
            (4, Some(id)) => {
                ledger.ack_sent(&id);
                self.asked = Asked::Ack(id);
                resp::request(&[b"ACKJOB", &id])
            }
            (5, Some(id)) => {
                ledger.cancel_sent(&id);
                resp::request(&[b"DELJOB", &id])
            }
            (6, Some(id)) => resp::request(&[b"SHOW", &id]),
            (7, _) => resp::request(&[b"QPEEK", &queue, b"-5"]),
            (8, _) => resp::request(&[b"QSTAT", &queue]),
            (9, _) => resp::request(&[b"QLEN", &queue]),
            (10, _) => resp::request(&[b"JSCAN", b"0", b"COUNT", b"10", b"REPLY", b"all"]),
            (11, _) => resp::request(&[b"QSCAN", b"0", b"BUSYLOOP"]),
            (12, _) => resp::request(&[b"CLUSTER", b"NODES"]),
            _ => resp::request(&[b"HELLO"]),
        };
        Act::Send(request, plan.patience)
    }

    /// Handles a reply. `sent` is when the node wrote it.
    pub fn replied(&mut self, value: &Value<'_>, sent: u64, now: u64, plan: &Plan, ledger: &mut Ledger) {
        let asked = std::mem::replace(&mut self.asked, Asked::Other);
        match (asked, value) {
            (Asked::Add(number), Value::Status(id)) => ledger.told(number, id, self.node, sent, now),
            (Asked::Add(number), Value::Error(why)) if leaves_copies(why) => ledger.unknown(number),
            (Asked::Add(number), Value::Error(_)) => ledger.refused(number, now),
            (Asked::Named(Name::Key(key)), Value::Status(id)) => {
                let id: Id = (*id).try_into().expect("an ID has 40 bytes");
                if let Some(why) = ledger.names.has_key(key, id, &ledger.history, now) {
                    ledger.violate(now, "two jobs of one key", why);
                }
            }
            (Asked::Get | Asked::Named(Name::Ticks) | Asked::Played(About::Fetch), Value::Array(jobs)) => {
                let queue_and_body = |job: &Value<'_>| {
                    Some((job.items()[0].bytes()?.to_vec(), job.items()[2].bytes()?.to_vec()))
                };
                ledger.check_order(jobs.iter().filter_map(queue_and_body), now, plan);
                jobs.iter().for_each(|job| self.take(job, sent, now, plan, ledger));
            }
            (Asked::Played(about), _) => {
                ledger.play.answered(&about, value, now);
                if let (About::Add(numbers), Value::Status(id), Some(play)) =
                    (about, value, workloads::of(plan))
                {
                    self.moves.extend(play.added(numbers.start, &checker::text(id)));
                }
            }
            (Asked::Ack(id), Value::Int(_)) => ledger.ack_confirmed(&id, sent),
            (Asked::FastAck(id), Value::Int(_)) => ledger.fast_ack_confirmed(&id, sent),
            (Asked::HoldBack(id, pause), Value::Int(1)) => ledger.held_back(&id, sent, sent + pause),
            (Asked::Working(id), Value::Int(_)) => ledger.working_confirmed(&id, sent),
            (Asked::Working(id), Value::Error(_)) => {
                self.hand.retain(|held| held.id != id || !matches!(held.intent, Intent::Working(_)))
            }
            _ => {}
        }
    }

    /// Checks one job of a GETJOB reply, and plans what to do with it.
    fn take(&mut self, job: &Value<'_>, sent: u64, now: u64, plan: &Plan, ledger: &mut Ledger) {
        let [queue, id, body, ..] = job.items() else { panic!("a job has three parts") };
        let part = |value: &Value<'_>| -> Vec<u8> { value.bytes().expect("parts are strings").to_vec() };
        let (queue, id, body) = (part(queue), part(id), part(body));
        if unique_keys::QUEUES.contains(&queue.as_slice()) {
            return self.take_named(job, &queue, &id, now, plan, ledger);
        }
        if let Some(play) =
            workloads::of(plan).filter(|play| play.queues().iter().any(|name| name.as_bytes() == queue))
        {
            let delivery = Delivery::read(job, sent);
            ledger.check_workload(plan, now, |cx| play.check(cx, &delivery));
            self.moves.extend(play.work(&delivery, self.role == Role::Drainer, &mut self.rng));
            return ledger.play.delivered(delivery);
        }
        let number = ledger.delivered(self.node, &queue, &id, &body, sent, now);
        ledger.check_rate(&queue, sent, now, plan);
        let attributes = job.items().last().map(|list| list.items()).unwrap_or_default();
        let told = attributes.last().and_then(Value::bytes);
        ledger.check_attribute(number, told, now, plan);
        let Ok(id): Result<Id, _> = id.as_slice().try_into() else { return };
        let retry = ledger.jobs.get(number).and_then(|job| job.wish.retry).unwrap_or(10 * SECOND);
        let held = self.intend(id, retry, now, plan);
        self.hand.push_back(held);
    }

    /// Takes a keyed or scheduled job, which the main checker does not track.
    fn take_named(
        &mut self,
        job: &Value<'_>,
        queue: &[u8],
        id: &[u8],
        now: u64,
        plan: &Plan,
        ledger: &mut Ledger,
    ) {
        let Ok(id): Result<Id, _> = id.try_into() else { return };
        let attributes = job.items().last().map(|list| list.items()).unwrap_or_default();
        if queue == b"ticks"
            && let Some(due) = attributes.last().and_then(Value::bytes)
            && let Some(why) = ledger.names.has_tick(due, id, &ledger.history, plan, now)
        {
            ledger.violate(now, "two jobs for one time", why);
        }
        self.hand.push_back(Held { id, retry: 20 * SECOND, intent: Intent::Ack, due: now, elsewhere: false });
    }

    /// Draws what the worker will do with a job, and when.
    fn intend(&mut self, id: Id, retry: u64, now: u64, plan: &Plan) -> Held {
        let (rng, manners) = (&mut self.rng, plan.manners);
        let honest = Held { id, retry, intent: Intent::Ack, due: now, elsewhere: false };
        if self.role == Role::Drainer {
            return honest;
        }
        // A well-behaved worker finishes well within the retry time.
        let work = rng.spread(plan.work.0, plan.work.1).min(retry.max(4 * SECOND) / 4);
        let mut held = Held { due: now + work, elsewhere: rng.permille(manners.ack_elsewhere), ..honest };
        let mut roll = rng.below(1000);
        let choices = [
            (manners.vanish, Intent::Vanish),
            (manners.ack_twice, Intent::AckTwice),
            (manners.fast_ack, Intent::FastAck),
            (manners.nack, Intent::Nack),
            (manners.working, Intent::Working(rng.between(1, 5) as u32)),
            (manners.working_forever, Intent::Working(u32::MAX)),
        ];
        for (share, intent) in choices {
            if roll < share {
                held.intent = intent;
                return held;
            }
            roll -= share;
        }
        if roll < manners.ack_late {
            held.due = now + retry + rng.spread(MS, retry.max(SECOND) * 2);
        }
        held
    }

    /// Handles a lost connection, a failed connection attempt or a timeout. Returns the delay before the client continues.
    pub fn failed(&mut self, plan: &Plan, ledger: &mut Ledger) -> u64 {
        self.input.clear();
        match std::mem::replace(&mut self.asked, Asked::Other) {
            Asked::Add(number) => ledger.unknown(number),
            // Most workers repeat an ACKJOB that got no reply.
            Asked::Ack(id) if self.rng.permille(700) => {
                let due = 0;
                self.hand.push_back(Held { id, retry: SECOND, intent: Intent::Ack, due, elsewhere: false });
            }
            _ => {}
        }
        if !self.rng.permille(plan.sticky) && self.role != Role::Drainer {
            self.node = self.rng.below(plan.nodes as u64) as usize;
        }
        self.rng.spread(10 * MS, SECOND)
    }

    /// Whether it has no job to work on, and no request that may bring one or acknowledges one.
    pub fn has_empty_hands(&self) -> bool {
        self.hand.is_empty() && self.moves.is_empty() && (!self.waits || self.waits_for_jobs())
    }
}

/// Whether replicas of the job may exist despite this error.
fn leaves_copies(why: &[u8]) -> bool {
    why.starts_with(b"NOREPL Timeout")
        || why.starts_with(b"NOREPL job removed")
        || why.starts_with(b"ERR SYNC")
        || why.starts_with(b"LEAVING")
}

/// Formats a duration for ADDJOB.
fn span(micros: u64) -> String {
    if micros.is_multiple_of(SECOND) { (micros / SECOND).to_string() } else { format!("{}ms", micros / MS) }
}
