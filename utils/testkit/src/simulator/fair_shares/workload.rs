//! A workload: tasks that share one limit, their customers, and the workers of each task. Times are simulated microseconds.

use super::super::plan::{MS, SECOND};
use super::super::rng::Rng;

/// When the workers start.
pub(super) const START: u64 = 10 * SECOND;
/// About how many calls a run has.
const CALLS: u64 = 400;

#[derive(Debug)]
pub(super) struct Workload {
    pub(super) seed: u64,
    pub(super) nodes: usize,
    /// The longest one-way latency between two nodes.
    pub(super) latency: u64,
    pub(super) limit: Limit,
    /// The mean time between two calls that the limit allows, and how long a call takes.
    interval: u64,
    pub(super) call_time: u64,
    /// By customer.
    pub(super) customers: Vec<Customer>,
    pub(super) tasks: Vec<Task>,
    pub(super) queues: Vec<Queue>,
}

/// The rates are per second.
#[derive(Clone, Copy, Debug)]
pub(super) enum Limit {
    Rate(u64),
    CostRate(u64),
    InFlight(u64),
}

#[derive(Debug)]
pub(super) struct Customer {
    /// The name that has its `weight`.
    pub(super) name: String,
    pub(super) weight: u64,
}

#[derive(Debug)]
pub(super) struct Task {
    /// The node of each worker.
    pub(super) workers: Vec<usize>,
    /// Whether they fetch its partitions by a pattern.
    pub(super) is_pattern: bool,
    /// How long a job of the backlog outside the limit takes, which keeps them busy. Without one, they block.
    pub(super) bulk_time: Option<u64>,
    /// Whether they fetch less often than the limit allows calls.
    is_slow: bool,
}

#[derive(Debug)]
pub(super) struct Queue {
    pub(super) name: String,
    pub(super) task: usize,
    pub(super) customer: usize,
    /// The cost of each job.
    pub(super) cost: u64,
    /// The node that has its backlog.
    pub(super) node: usize,
}

impl Workload {
    pub(super) fn draw(seed: u64) -> Workload {
        let rng = &mut Rng::new(seed).split(24);
        let (nodes, interval) = (rng.pick(&[1, 1, 3, 3, 5, 7]), rng.spread(40 * MS, 400 * MS));
        let (kind, slots) = (rng.below(3), rng.between(1, 4));
        let mut workload = Workload {
            seed,
            nodes,
            latency: rng.spread(100, 5 * MS),
            limit: Limit::InFlight(slots),
            interval,
            call_time: if kind == 2 { interval * slots } else { rng.spread(MS, interval) },
            customers: Vec::new(),
            tasks: Vec::new(),
            queues: Vec::new(),
        };
        let keys = rng.between(1, 4) as usize;
        for task in 0..rng.between(2, 3) as usize {
            let keys = if rng.permille(600) { keys } else { 0 };
            workload.draw_queues(task, keys, kind == 1, rng);
            // One task can always use what the others leave.
            let is_slow = task > 0 && rng.permille(200);
            let count = if is_slow { 1 } else { slots + rng.between(2, 3) };
            let bulk_time = match is_slow {
                true => rng.spread(4 * interval, 12 * interval),
                false => rng.spread(interval / 8, interval / 2),
            };
            workload.tasks.push(Task {
                workers: (0..count).map(|_| rng.below(nodes as u64) as usize).collect(),
                is_pattern: keys > 0 && rng.permille(600),
                bulk_time: (is_slow || rng.permille(500)).then_some(bulk_time),
                is_slow,
            });
        }
        let calls_per_cost: f64 = workload.queues.iter().map(|it| workload.share(it) / it.cost as f64).sum();
        let rate = (SECOND as f64 / interval as f64 / calls_per_cost).round() as u64;
        workload.limit = [Limit::Rate(rate), Limit::CostRate(rate), workload.limit][kind as usize];
        workload
    }

    /// Adds the queues of a task: so many partitions, or its own queue.
    fn draw_queues(&mut self, task: usize, keys: usize, has_costs: bool, rng: &mut Rng) {
        let partitions = (0..keys).map(|key| (format!("task{task}/{key}"), format!("api/{key}")));
        let own = (keys == 0).then(|| (format!("task{task}"), format!("task{task}")));
        for (name, customer) in partitions.chain(own) {
            let known = self.customers.iter().position(|known| known.name == customer);
            if known.is_none() {
                self.customers.push(Customer { name: customer, weight: rng.pick(&[1, 1, 1, 2, 3]) });
            }
            self.queues.push(Queue {
                name,
                task,
                customer: known.unwrap_or(self.customers.len() - 1),
                cost: if has_costs { rng.spread(500, 2000) } else { 1 },
                node: rng.below(self.nodes as u64) as usize,
            });
        }
    }

    pub(super) fn end(&self) -> u64 {
        START + CALLS * self.interval
    }

    /// Returns the part of the limit that is due to a queue.
    pub(super) fn share(&self, queue: &Queue) -> f64 {
        let weights: u64 = self.customers.iter().map(|customer| customer.weight).sum();
        let tasks = self.queues.iter().filter(|other| other.customer == queue.customer).count() as u64;
        self.customers[queue.customer].weight as f64 / (weights * tasks) as f64
    }

    /// Returns the longest time between two fetches of a task's workers.
    pub(super) fn gap(&self, task: &Task) -> u64 {
        task.bulk_time.unwrap_or(0).max(self.call_time)
    }

    pub(super) fn workers_keep_up(&self) -> bool {
        !self.tasks.iter().any(|task| task.is_slow)
    }
}
