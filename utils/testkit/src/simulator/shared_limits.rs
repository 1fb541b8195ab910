//! Checks a shared limit with costs, in a cluster with or without faults. Times are simulated microseconds.
//!
//! Several tasks with partitions draw on `api`, and have more jobs than it allows. In any interval, the calls may exceed a rate
//! only by its burst and by the error of the open estimates, which is at most one call for each worker. Without faults, they must
//! also reach the limit, fill their chunks, and serve each customer alike.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use disque::engine::ClientId;

use super::plan::{Fault, Kind, MS, SECOND};
use super::process::{FIRST_LOCAL_CLIENT, LocalReply};
use super::resp::{self, Value};
use super::rng::Rng;
use super::trace::Talk;
use super::world::World;

const CONFIGURE_AT: u64 = 3 * SECOND;
const START: u64 = 8 * SECOND;
const DURATION: u64 = 30 * SECOND;
/// The faults end in time for the limit to be granted again.
const LAST_FAULT_ENDS: u64 = START + 20 * SECOND;
const MAX_COST: u64 = 10_000;
const FAULTS: [Kind; 6] =
    [Kind::Crash, Kind::PowerLoss, Kind::Pause, Kind::Halves, Kind::PairCut, Kind::LinkReset];
/// Without faults, the share of the limit, of a full chunk and of an equal part that must be reached.
const MIN_RATE_PERCENT: u64 = 85;
const MIN_CHUNK_PERCENT: u64 = 75;
const MIN_CUSTOMER_PERCENT: u64 = 70;

#[derive(Debug)]
struct Workload {
    nodes: usize,
    latency: u64,
    tasks: u64,
    customers: u64,
    workers: usize,
    /// The CHUNK of each fetch.
    chunk: u64,
    max_cost: u64,
    /// The limits per second, of `api` and of each `api/*`.
    rate: u64,
    cost_rate: u64,
    customer_cost_rate: Option<u64>,
    in_flight: Option<usize>,
    burst: u64,
    call_time: u64,
    faults: Vec<Fault>,
}

#[derive(Clone, Copy, Debug)]
struct Call {
    at: u64,
    customer: u64,
    jobs: u64,
    cost: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Action {
    /// The worker acknowledges its jobs, and fetches.
    Continue {
        worker: usize,
    },
    BeginFault(usize),
    EndFault(usize),
}

#[derive(Default)]
struct Worker {
    node: usize,
    jobs: Vec<String>,
    is_fetching: bool,
}

struct Run {
    workload: Workload,
    world: World,
    rng: Rng,
    agenda: BinaryHeap<Reverse<(u64, Action)>>,
    workers: Vec<Worker>,
    /// The worker of each request that is a fetch.
    requests: Vec<Option<usize>>,
    calls: Vec<Call>,
    most_in_flight: usize,
}

/// Runs a seed, and returns how many calls there were, or the description of a broken rule.
pub fn check(seed: u64) -> Result<usize, String> {
    let mut rng = Rng::new(seed);
    let workload = Workload::draw(&mut rng);
    let world = World::healthy(seed, (workload.nodes, workload.nodes), workload.latency, (Talk::Silent, 0));
    let workers = Vec::from_iter(
        (0..workload.workers)
            .map(|_| Worker { node: rng.below(workload.nodes as u64) as usize, ..Worker::default() }),
    );
    let faults = workload.faults.iter().enumerate().flat_map(|(index, fault)| {
        [(fault.at, Action::BeginFault(index)), (fault.at + fault.lasts, Action::EndFault(index))]
    });
    let agenda = (0..workers.len())
        .map(|worker| (START, Action::Continue { worker }))
        .chain(faults)
        .map(Reverse)
        .collect();
    let mut run = Run {
        workload,
        world,
        rng,
        agenda,
        workers,
        requests: Vec::new(),
        calls: Vec::new(),
        most_in_flight: 0,
    };
    run.run_until(CONFIGURE_AT);
    run.configure();
    run.run_until(START + DURATION);
    let verdict = run.check_bounds().and_then(|()| run.check_progress());
    verdict.map(|()| run.calls.len()).map_err(|why| format!("seed {seed}: {why}\n{:?}", run.workload))
}

impl Workload {
    fn draw(rng: &mut Rng) -> Workload {
        let (nodes, workers) = (rng.pick(&[1, 3, 3, 3, 5, 7]), rng.between(4, 10) as usize);
        let (chunk, max_cost, customers) =
            (rng.pick(&[1, 8, 32]), rng.spread(1, MAX_COST), rng.between(1, 6));
        let (rate, mean_call) = (rng.between(8, 20), chunk * (max_cost + 1) / 2);
        let cost_rate = mean_call * rng.between(8, 20);
        let mut at = START + rng.below(5 * SECOND);
        let fault_count = if nodes > 1 { rng.pick(&[0, 1, 2]) } else { 0 };
        let faults = (0..fault_count).map(|_| {
            let (a, lasts) = (rng.below(nodes as u64) as usize, rng.between(SECOND / 2, 7 * SECOND));
            let fault = Fault { at, lasts, kind: rng.pick(&FAULTS), a, b: (a + 1) % nodes, amount: 1 << a };
            at = (at + lasts + SECOND / 2).min(LAST_FAULT_ENDS);
            fault
        });
        Workload {
            faults: faults.collect(),
            nodes,
            latency: rng.spread(100, 5 * MS),
            tasks: rng.between(1, 3),
            customers,
            workers,
            chunk,
            max_cost,
            rate,
            cost_rate,
            customer_cost_rate: rng.permille(400).then(|| cost_rate * rng.between(70, 200) / 100 / customers),
            in_flight: rng.permille(400).then(|| rng.between(3, 5) as usize),
            burst: rng.pick(&[100 * MS, 500 * MS, 2 * SECOND]),
            call_time: rng.spread(MS, 60 * MS),
        }
    }
}

impl Run {
    fn configure(&mut self) {
        let Workload { rate, cost_rate, burst, tasks, customers, chunk, max_cost, nodes, .. } = self.workload;
        let in_flight = self.workload.in_flight.unwrap_or(0);
        self.send(
            0,
            None,
            &format!(
                "QCONF SET api rate {rate}/s cost-rate {cost_rate}/s burst {}ms in-flight {in_flight}",
                burst / MS
            ),
        );
        self.send(
            0,
            None,
            &format!("QCONF SET api/* cost-rate {}/s", self.workload.customer_cost_rate.unwrap_or(0)),
        );
        (0..tasks).for_each(|task| self.send(0, None, &format!("QCONF SET task{task} limit api fair yes")));
        self.run_until(CONFIGURE_AT + SECOND);
        let jobs = chunk * (rate * (DURATION + burst) / SECOND * 3 / 2 / tasks / customers + 2);
        for (task, customer) in
            (0..tasks).flat_map(|task| (0..customers).map(move |customer| (task, customer)))
        {
            // ADDJOBS takes at most 10,000 jobs.
            let parts = jobs.div_ceil(10_000).max(2);
            for part in (0..parts).map(|number| (jobs + number) / parts) {
                let costs =
                    String::from_iter((0..part).map(|_| format!(" {}", self.rng.between(1, max_cost))));
                let (node, bodies) = (self.rng.below(nodes as u64) as usize, " x".repeat(part as usize));
                self.send(
                    node,
                    None,
                    &format!("ADDJOBS task{task}/{customer} 0 RETRY 3 COSTS {part}{costs} BODIES{bodies}"),
                );
            }
        }
    }

    fn run_until(&mut self, end: u64) {
        loop {
            while !self.world.local_replies.is_empty() {
                std::mem::take(&mut self.world.local_replies)
                    .into_iter()
                    .for_each(|reply| self.receive(reply));
            }
            let next = self.agenda.peek().map_or(end, |next| next.0.0.min(end));
            if !self.world.run_next(next) {
                self.world.now = next;
                let Some(&Reverse((_, action))) = self.agenda.peek().filter(|action| action.0.0 <= end)
                else {
                    return;
                };
                self.agenda.pop();
                self.act(action);
            }
        }
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Continue { worker } => self.fetch(worker),
            Action::EndFault(index) => self.world.end_fault(&self.workload.faults[index]),
            Action::BeginFault(index) => {
                self.world.apply(index, &self.workload.faults[index]);
                for (number, worker) in self.workers.iter_mut().enumerate() {
                    if !self.world.nodes[worker.node].runs() && std::mem::take(&mut worker.is_fetching) {
                        self.agenda.push(Reverse((self.world.now, Action::Continue { worker: number })));
                    }
                }
            }
        }
    }

    fn fetch(&mut self, worker: usize) {
        let node = self.workers[worker].node;
        if !self.world.nodes[node].runs() || self.world.nodes[node].paused > 0 {
            self.workers[worker].node = (node + 1) % self.workload.nodes;
            return self.agenda.push(Reverse((self.world.now + 100 * MS, Action::Continue { worker })));
        }
        let jobs = std::mem::take(&mut self.workers[worker].jobs);
        if !jobs.is_empty() {
            self.send(node, None, &format!("ACKJOB {}", jobs.join(" ")));
        }
        let (tasks, first) = (self.workload.tasks, self.rng.below(self.workload.tasks));
        let sources =
            String::from_iter((0..tasks).map(|task| {
                format!(" PATTERN task{}/* CHUNK {}", (first + task) % tasks, self.workload.chunk)
            }));
        self.workers[worker].is_fetching = true;
        self.send(node, Some(worker), &format!("GETJOB TIMEOUT 2000{sources}"));
    }

    fn send(&mut self, node: usize, worker: Option<usize>, line: &str) {
        let client = ClientId(FIRST_LOCAL_CLIENT + self.requests.len() as u64);
        self.requests.push(worker);
        self.world.request_as(client, node, &Vec::from_iter(line.split_whitespace().map(str::as_bytes)));
    }

    fn receive(&mut self, LocalReply { client, bytes, .. }: LocalReply) {
        let reply = resp::parse(&bytes).expect("a reply is complete").0;
        let Some(worker) = self.requests[(client.0 - FIRST_LOCAL_CLIENT) as usize] else {
            return assert!(
                self.world.now >= START || !matches!(reply, Value::Error(_)),
                "{}",
                bytes.escape_ascii()
            );
        };
        let text =
            |value: &Value<'_>| String::from_utf8_lossy(value.bytes().unwrap_or_default()).into_owned();
        let (jobs, now) = (reply.items(), self.world.now);
        self.workers[worker].is_fetching = false;
        self.workers[worker].jobs = jobs.iter().map(|job| text(&job.items()[1])).collect();
        if let Some(first) = jobs.first() {
            let queue = text(&first.items()[0]);
            assert!(jobs.iter().all(|job| text(&job.items()[0]) == queue), "a chunk has one queue");
            let cost = |job: &Value<'_>| {
                if let Some(Value::Int(cost)) = job.items().last() { *cost as u64 } else { 0 }
            };
            let customer = queue.rsplit('/').next().and_then(|key| key.parse().ok()).expect("a partition");
            self.calls.push(Call {
                at: now,
                customer,
                jobs: jobs.len() as u64,
                cost: jobs.iter().map(cost).sum(),
            });
        }
        let in_flight = self.workers.iter().filter(|worker| !worker.jobs.is_empty()).count();
        self.most_in_flight = self.most_in_flight.max(in_flight);
        self.agenda.push(Reverse((now + self.workload.call_time, Action::Continue { worker })));
    }

    fn check_bounds(&self) -> Result<(), String> {
        let workload = &self.workload;
        if workload.faults.is_empty() && workload.in_flight.is_some_and(|limit| self.most_in_flight > limit) {
            return Err(format!("{} calls have run at once", self.most_in_flight));
        }
        // Calls need no estimate. Only a permit that a fault has delayed can come on top.
        let delayed = if workload.faults.is_empty() { 0 } else { workload.workers as u64 };
        self.check_rate("rate", (workload.rate, 1 + delayed), |_| 1)?;
        let error =
            self.calls.iter().map(|call| call.cost).max().unwrap_or(0) * (1 + workload.workers as u64);
        self.check_rate("cost-rate", (workload.cost_rate, error), |call| call.cost)?;
        let rates = workload
            .customer_cost_rate
            .into_iter()
            .flat_map(|rate| (0..workload.customers).map(move |it| (it, rate)));
        for (customer, rate) in rates {
            self.check_rate("a customer's cost-rate", (rate, error), |call| {
                call.cost * u64::from(call.customer == customer)
            })?;
        }
        Ok(())
    }

    /// Checks that no interval has more than a rate and its burst allow, plus `error`. A permit may wait for a vote or a job.
    fn check_rate(
        &self,
        name: &str,
        (rate, error): (u64, u64),
        amount: impl Fn(&Call) -> u64,
    ) -> Result<(), String> {
        let ahead = self.workload.burst + 6 * self.workload.latency + 2 * MS;
        for (position, first) in self.calls.iter().enumerate() {
            let mut sum = 0;
            for last in &self.calls[position..] {
                sum += amount(last);
                let most = (rate * (last.at - first.at + ahead)).div_ceil(SECOND) + error;
                if sum > most {
                    return Err(format!(
                        "{name}: {sum} from {} to {} µs; {most} are allowed",
                        first.at, last.at
                    ));
                }
            }
        }
        Ok(())
    }

    fn check_progress(&self) -> Result<(), String> {
        let workload = &self.workload;
        if self.calls.last().is_none_or(|call| call.at < START + DURATION - SECOND) {
            return Err(format!("the last call is {:?}", self.calls.last()));
        } else if !workload.faults.is_empty() {
            return Ok(());
        }
        let sum = |amount: &dyn Fn(&Call) -> u64| self.calls.iter().map(amount).sum::<u64>();
        let (calls, jobs, cost) = (self.calls.len() as u64, sum(&|call| call.jobs), sum(&|call| call.cost));
        let cost_rate = workload
            .customer_cost_rate
            .map_or(u64::MAX, |rate| rate * workload.customers)
            .min(workload.cost_rate);
        let is_reached = |amount: u64, rate: u64| 100 * amount >= MIN_RATE_PERCENT * rate * DURATION / SECOND;
        let least =
            (0..workload.customers).map(|it| sum(&|call| call.cost * u64::from(call.customer == it))).min();
        if !is_reached(calls, workload.rate) && !is_reached(cost, cost_rate) {
            Err(format!("only {calls} calls, which cost {cost}"))
        } else if 100 * jobs < MIN_CHUNK_PERCENT * calls * workload.chunk {
            Err(format!("only {jobs} jobs in {calls} calls"))
        } else if 100 * least.unwrap_or(0) * workload.customers < MIN_CUSTOMER_PERCENT * cost {
            Err(format!("a customer has got only {least:?} of {cost}"))
        } else {
            Ok(())
        }
    }
}
