//! A workload: queues with their policies and jobs, and workers that serve all of them. Times are simulated microseconds.

use std::fmt;

use super::super::plan::{MS, SECOND};
use super::super::rng::Rng;

/// All queues start with this, so that a pattern can match them.
pub(super) const PREFIX: &str = "w.";
/// The time for which the nodes run before the workload, so that they know each other and all limits are granted in full.
pub(super) const START: u64 = 10 * SECOND;

#[derive(Clone, Debug)]
pub struct Workload {
    pub seed: u64,
    pub nodes: usize,
    /// The longest one-way latency between two nodes.
    pub latency: u64,
    pub duration: u64,
    /// The arguments of each QCONF SET.
    pub policies: Vec<String>,
    pub sources: Vec<Source>,
    /// How many queues that never get a job the workers name before the others.
    pub empty_queues: usize,
    /// When the last node joins the others, from the start of the workload. It has no workers.
    pub joins_at: Option<u64>,
    pub workers: Vec<Worker>,
    pub fetch: Fetch,
    /// The mean time that a worker needs for a job, and by how many percent that varies in both directions.
    pub job_time: u64,
    pub jitter_percent: u64,
}

/// A series of similar jobs in one queue.
#[derive(Clone, Debug)]
pub struct Source {
    pub queue: String,
    pub supply: Supply,
    /// The nodes at which the jobs are added, drawn at random for each.
    pub nodes: Vec<usize>,
    /// Over how many groups the jobs are spread. With 0, they have none.
    pub groups: u64,
    pub priority: i64,
    pub delay: u64,
}

#[derive(Clone, Copy, Debug)]
pub enum Supply {
    /// More jobs than the workers can take are added before they start.
    Backlog,
    /// Like `Backlog`, but spread over this many sources.
    PartOfBacklog(u64),
    /// One job is added in each such interval, at a random time in its first half.
    Trickle(u64),
}

#[derive(Clone, Copy, Debug)]
pub struct Worker {
    pub node: usize,
    /// When it starts and stops fetching, from the start of the workload.
    pub from: u64,
    pub until: u64,
}

/// How all workers fetch. A worker runs the jobs of a reply one after the other, and acknowledges each.
#[derive(Clone, Copy, Debug)]
pub struct Fetch {
    pub count: u64,
    /// With NOHANG, the pause after a null reply.
    pub nohang: Option<u64>,
    /// The TIMEOUT, after which the worker fetches again at once.
    pub timeout: Option<u64>,
    pub is_pattern: bool,
    /// Whether each fetch begins with the next queue.
    pub rotates: bool,
}

impl Source {
    pub fn new(queue: &str, supply: Supply, nodes: &[usize]) -> Source {
        Source {
            queue: format!("{PREFIX}{queue}"),
            supply,
            nodes: nodes.to_vec(),
            groups: 0,
            priority: 0,
            delay: 0,
        }
    }
}

impl Workload {
    /// Returns a workload without jobs on three nodes, with one worker at each of `workers`, which blocks for one job.
    pub fn new(workers: &[usize], job_time: u64) -> Workload {
        Workload {
            seed: 0,
            nodes: 3,
            latency: 250,
            // Long enough for the shares to show, and for a node to notice that its workers are busy.
            duration: (100 * job_time).max(5 * SECOND),
            policies: Vec::new(),
            sources: Vec::new(),
            empty_queues: 0,
            joins_at: None,
            workers: workers.iter().map(|node| Worker { node: *node, from: 0, until: u64::MAX }).collect(),
            fetch: Fetch { count: 1, nohang: None, timeout: None, is_pattern: false, rotates: false },
            job_time,
            jitter_percent: 0,
        }
    }

    /// Draws a workload with 1 to 200 queues, up to nine nodes, and round trips of up to 40 ms.
    pub fn draw(seed: u64) -> Workload {
        let (mut workload, rng) = (Workload::draw_small(seed), &mut Rng::new(seed).split(21));
        if rng.permille(200) {
            workload.nodes = rng.between(workload.nodes as u64, 9) as usize;
        }
        if rng.permille(300) {
            workload.latency = rng.spread(5 * MS, 20 * MS);
        }
        if workload.fetch.nohang.is_none() && rng.permille(250) {
            workload.fetch.timeout = Some(rng.spread(10, 1000).max(workload.duration / MS / 2000) * MS);
        }
        match rng.below(4) {
            0 if !workload.fetch.is_pattern => workload.empty_queues = rng.spread(1, 197) as usize,
            1 => workload.draw_customers(rng),
            _ => {}
        }
        if Rng::new(seed).split(22).permille(150) {
            workload.share_a_limit(&mut Rng::new(seed).split(23));
        }
        if seed.is_multiple_of(5) {
            workload.ungroup_fair_backlogs();
        }
        // A change of members holds the permits of limits back for a while.
        let has_limits = workload.queues().iter().any(|queue| workload.is_limited(queue));
        if workload.nodes > 3 && !has_limits && rng.permille(300) {
            let last = workload.nodes - 1;
            if workload.workers.iter().all(|worker| worker.node != last) {
                workload.joins_at = Some(rng.below(workload.duration / 2));
            }
        }
        workload
    }

    /// Leaves groups only to the rare jobs of fair queues, so that a node may have none.
    fn ungroup_fair_backlogs(&mut self) {
        for at in 0..self.sources.len() {
            let Source { queue, supply, .. } = &self.sources[at];
            if matches!(supply, Supply::Backlog) && self.has_policy(queue, "fair") {
                self.sources[at].groups = 0;
            }
        }
    }

    /// Lets the first queue and some of the others draw on one limit.
    pub fn share_a_limit(&mut self, rng: &mut Rng) {
        let per_minute = (60 * SECOND * rng.between(10, 120) / 100 / self.time_between_jobs()).max(1);
        self.policies.push(match rng.below(3) {
            0 => format!("shared rate {per_minute}/m"),
            1 => format!("shared cost-rate {per_minute}/m"),
            _ => format!("shared in-flight {}", rng.between(1, self.slots() + 1)),
        });
        let queues = self.queues().into_iter().enumerate().filter(|(at, _)| *at == 0 || rng.permille(600));
        let policies = Vec::from_iter(queues.map(|(_, queue)| format!("{queue} limit shared")));
        self.policies.extend(policies);
    }

    /// Adds many similar queues before the others, as of one task's customers.
    fn draw_customers(&mut self, rng: &mut Rng) {
        let (count, nodes) = (rng.spread(4, 197), self.draw_producers(rng));
        let supply = match self.draw_trickle(rng) {
            Supply::Trickle(interval) if rng.permille(400) => Supply::Trickle(interval * count),
            _ => Supply::PartOfBacklog(count),
        };
        let per_minute = 60 * SECOND * rng.between(10, 120) / 100 / self.time_between_jobs() / count;
        let policy = rng.pick(&[None, Some("in-flight"), Some("rate")]);
        for number in (0..count).rev() {
            let source = Source::new(&format!("customer{number}"), supply, &nodes);
            self.policies.extend(policy.map(|field| match field {
                "rate" => format!("{} rate {}/h", source.queue, (60 * per_minute).max(1)),
                _ => format!("{} in-flight 1", source.queue),
            }));
            self.sources.insert(0, source);
        }
    }

    /// Draws a workload with up to three queues, seven nodes, and round trips of up to 10 ms.
    pub fn draw_small(seed: u64) -> Workload {
        let rng = &mut Rng::new(seed).split(20);
        let (nodes, job_time) = (rng.pick(&[3, 3, 3, 4, 5, 7]), rng.spread(MS, 10 * SECOND));
        let most_workers = if job_time < 10 * MS { 3 } else { 8 };
        let worker_nodes = rng.between(1, nodes as u64);
        let workers =
            Vec::from_iter((0..rng.between(1, most_workers)).map(|_| rng.below(worker_nodes) as usize));
        let mut workload = Workload {
            seed,
            nodes,
            latency: rng.spread(100, 5 * MS),
            jitter_percent: rng.pick(&[0, 10, 50]),
            ..Workload::new(&workers, job_time)
        };
        workload.draw_fetch(rng);
        if rng.permille(250) {
            workload.draw_shifts(rng);
        }
        for queue in &["a", "b", "c"][..rng.pick(&[1, 2, 2, 2, 3])] {
            workload.draw_queue(queue, rng);
        }
        workload
    }

    fn draw_fetch(&mut self, rng: &mut Rng) {
        let is_pattern = rng.permille(250);
        self.fetch = Fetch {
            count: rng.pick(&[1, 1, 1, 2, 4]),
            nohang: rng.permille(250).then(|| rng.spread(10 * MS, SECOND).min(self.duration / 100)),
            timeout: None,
            is_pattern,
            rotates: !is_pattern && rng.permille(300),
        };
        if is_pattern && rng.permille(500) {
            self.policies.push(format!("{PREFIX}* fair yes"));
        }
    }

    /// Lets all workers but the first come late, leave early, or both.
    fn draw_shifts(&mut self, rng: &mut Rng) {
        let half = self.duration / 2;
        for worker in &mut self.workers[1..] {
            worker.from = rng.below(half) * rng.below(2);
            worker.until = if rng.permille(600) { half + rng.below(half) } else { u64::MAX };
        }
    }

    /// Adds a queue with up to two features.
    fn draw_queue(&mut self, name: &str, rng: &mut Rng) {
        let supply = if rng.permille(600) { Supply::Backlog } else { self.draw_trickle(rng) };
        let mut source = Source::new(name, supply, &self.draw_producers(rng));
        let mut features = [rng.below(9), rng.below(9)].to_vec();
        features.dedup();
        for feature in features {
            // The jobs of this source come beside the others, and overtake them.
            let beside = Source::new(name, self.draw_trickle(rng), &self.draw_producers(rng));
            let queue = &source.queue;
            match feature {
                0 => {
                    let per_minute = 60 * SECOND * rng.between(10, 120) / 100 / self.time_between_jobs();
                    self.policies.push(format!("{queue} rate {}/m", per_minute.max(1)));
                }
                1 => self.policies.push(format!("{queue} in-flight {}", rng.between(1, self.slots() + 1))),
                2 => source.groups = rng.pick(&[1, 3, 20, 200]),
                3 => {
                    self.policies.push(format!("{queue} fair yes"));
                    source.groups = source.groups.max(3);
                    self.sources.push(Source { groups: 1, ..beside });
                }
                4 => self.sources.push(Source { priority: 5, ..beside }),
                5 => source.delay = rng.spread(MS, self.duration / 10),
                _ => {}
            }
        }
        self.sources.push(source);
    }

    /// Draws a trickle that takes between 3% and 30% of the workers' time.
    fn draw_trickle(&self, rng: &mut Rng) -> Supply {
        Supply::Trickle(self.time_between_jobs() * 100 / rng.spread(3, 30))
    }

    /// Draws a node with workers, any one node, or all nodes.
    fn draw_producers(&self, rng: &mut Rng) -> Vec<usize> {
        match rng.below(4) {
            0 => vec![rng.pick(&self.workers).node],
            1 => vec![self.nodes - 1],
            2 => self.workers.iter().map(|worker| worker.node).collect(),
            _ => (0..self.nodes).collect(),
        }
    }

    /// Returns the time between two jobs that all workers together finish.
    pub(super) fn time_between_jobs(&self) -> u64 {
        self.job_time / self.workers.len() as u64
    }

    /// Returns how many jobs the workers can have at once.
    pub(super) fn slots(&self) -> u64 {
        self.workers.len() as u64 * self.fetch.count
    }

    pub(super) fn round_trip(&self) -> u64 {
        2 * self.latency
    }

    /// Returns the longest time between two fetches of a worker.
    pub(super) fn fetch_time(&self) -> u64 {
        let working = self.fetch.count * self.job_time * (100 + self.jitter_percent) / 100;
        working.max(self.fetch.nohang.unwrap_or(0))
    }

    /// Whether a backlog comes before a source's jobs: their own, or the older jobs of another queue under a pattern.
    pub(super) fn is_behind_backlog(&self, source: usize) -> bool {
        let goes_by_age = self.fetch.is_pattern
            && !self.policies.iter().any(|policy| policy.starts_with(&format!("{PREFIX}* ")));
        self.sources.iter().enumerate().any(|(index, other)| {
            !matches!(other.supply, Supply::Trickle(_))
                && (index == source || goes_by_age && other.queue != self.sources[source].queue)
        })
    }

    /// Whether a source's jobs overtake others in a queue whose turns go to the nodes one by one: the permits of a limit, or the
    /// turns that a pattern gives by the age of each node's jobs.
    pub(super) fn overtakes_per_node(&self, source: usize) -> bool {
        let queue = &self.sources[source].queue;
        let is_shared = self.sources.iter().filter(|other| other.queue == *queue).count() > 1;
        is_shared && (self.fetch.is_pattern || self.is_limited(queue))
    }

    /// Returns with how many groups of other sources a source's jobs take turns. Ungrouped jobs count as one group.
    pub(super) fn competing_fair_groups(&self, source: usize) -> u64 {
        let Source { queue, priority, .. } = &self.sources[source];
        let competes = |(index, other): &(usize, &Source)| {
            *index != source
                && other.queue == *queue
                && other.priority == *priority
                && self.has_policy(queue, "fair")
        };
        self.sources.iter().enumerate().filter(competes).map(|(_, other)| other.groups.max(1)).sum()
    }

    /// Whether every fetch could get a job at once on one node.
    pub(super) fn always_has_a_job(&self) -> bool {
        self.sources.iter().any(|source| {
            matches!(source.supply, Supply::Backlog)
                && (source.groups, source.delay) == (0, 0)
                && !self.is_limited(&source.queue)
        })
    }

    fn is_limited(&self, queue: &str) -> bool {
        ["rate", "in-flight", "limit"].iter().any(|field| self.has_policy(queue, field))
    }

    fn has_policy(&self, queue: &str, field: &str) -> bool {
        self.policies.iter().any(|policy| policy.starts_with(&format!("{queue} {field} ")))
    }

    /// Returns the queues in the order in which workers name them.
    pub fn queues(&self) -> Vec<&str> {
        let mut queues = Vec::from_iter(self.sources.iter().map(|source| source.queue.as_str()));
        queues.dedup();
        queues
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Workload { seed, nodes, latency, duration, job_time, jitter_percent, fetch, .. } = self;
        write!(
            f,
            "seed {seed}: {nodes} nodes, links of up to {latency} µs, {} ms from {} ms on, ",
            duration / MS,
            START / MS
        )?;
        writeln!(f, "jobs of {job_time} µs ± {jitter_percent}%\n{fetch:?}, policies {:?}", self.policies)?;
        let shift = |worker: &Worker| match (worker.from, worker.until) {
            (0, u64::MAX) => worker.node.to_string(),
            (from, until) => format!("{} ({}..{})", worker.node, from / MS, until.min(*duration) / MS),
        };
        writeln!(f, "{} empty queues, last node joins at {:?} µs", self.empty_queues, self.joins_at)?;
        writeln!(f, "workers at {}", Vec::from_iter(self.workers.iter().map(shift)).join(", "))?;
        self.sources.iter().enumerate().try_for_each(|(index, source)| writeln!(f, "{index} {source:?}"))
    }
}
