//! Workers that fetch and acknowledge in a loop while simulated time passes.

use std::collections::BTreeMap;

use disque::engine::ClientId;
use disque::types::{Millis, UnixMillis};

use crate::net::{Net, NodeNumber};
use crate::support::values;

struct Worker {
    place: NodeNumber,
    fetch: String,
    /// How long it is away after a job, and after a null reply.
    job_time: Millis,
    idle_time: Millis,
    client: Option<ClientId>,
    back_at: UnixMillis,
}

pub struct Delivery {
    pub place: NodeNumber,
    pub queue: String,
    pub id: String,
}

#[derive(Default)]
pub struct Crew {
    workers: Vec<Worker>,
    pub deliveries: Vec<Delivery>,
    /// Whether the workers keep their jobs instead of acknowledging them.
    pub keeps_jobs: bool,
}

impl Crew {
    /// Returns a crew with one worker at each of `places`, which needs no time for a job.
    pub fn at(places: &[NodeNumber], fetch: &str) -> Crew {
        let mut crew = Crew::default();
        places.iter().for_each(|place| crew.hire(*place, fetch, Millis(0)));
        crew
    }

    pub fn hire(&mut self, place: NodeNumber, fetch: &str, job_time: Millis) {
        let (fetch, idle_time) = (fetch.to_owned(), Millis(20));
        self.workers.push(Worker { place, fetch, job_time, idle_time, client: None, back_at: UnixMillis(0) });
    }

    pub fn dismiss(&mut self, net: &mut Net) {
        for worker in self.workers.drain(..) {
            worker.client.into_iter().for_each(|client| net.hang_up(worker.place, client));
        }
    }

    pub fn run(&mut self, net: &mut Net, span: Millis) {
        self.run_until(net, span, |_| false);
    }

    /// Works until `is_done`, and returns how long that took.
    pub fn run_until(
        &mut self,
        net: &mut Net,
        limit: Millis,
        is_done: impl Fn(&Crew) -> bool,
    ) -> Option<Millis> {
        let start = net.now;
        loop {
            (0..self.workers.len()).for_each(|number| self.serve(net, number));
            if is_done(self) {
                return Some(net.now.since(start));
            }
            if net.now >= start + limit {
                return None;
            }
            net.run(Millis(1));
        }
    }

    /// Lets a worker handle its replies and fetch again, until it blocks or is away.
    fn serve(&mut self, net: &mut Net, number: usize) {
        let worker = &mut self.workers[number];
        while worker.back_at <= net.now {
            let client = *worker.client.get_or_insert_with(|| net.send(worker.place, &worker.fetch));
            let Some(answer) = net.answer(worker.place, client) else { return };
            let jobs = values(&answer);
            worker.client = None;
            worker.back_at = net.now + if jobs.is_empty() { worker.idle_time } else { worker.job_time };
            for [queue, id, _] in jobs.as_chunks().0.iter().cloned() {
                if !self.keeps_jobs {
                    net.send(worker.place, &format!("ACKJOB {id}"));
                }
                self.deliveries.push(Delivery { place: worker.place, queue, id });
            }
        }
    }

    pub fn jobs_by_queue(&self) -> BTreeMap<&str, usize> {
        let mut counts = BTreeMap::new();
        self.deliveries.iter().for_each(|delivery| *counts.entry(&*delivery.queue).or_default() += 1);
        counts
    }
}
