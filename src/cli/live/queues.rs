//! Parses QSTAT, and sums each queue's statistics over all nodes.

use std::collections::BTreeMap;

use super::view::{Place, per_second};
use crate::resp::Reply;

/// A queue on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Queue {
    pub(super) name: Vec<u8>,
    pub(super) jobs: u64,
    /// `jobs_in` and `jobs_out` exclude transfers between nodes, which a sum over nodes would count twice.
    pub(super) jobs_in: u64,
    pub(super) jobs_out: u64,
    /// Clients that wait for a job.
    pub(super) waiting: u64,
    /// Jobs held by workers. RC1 does not report this.
    pub(super) in_flight: Option<u64>,
    /// Seconds since the first job was created. RC1 does not report this.
    pub(super) oldest: Option<u64>,
    /// Jobs dead-lettered since the queue was created.
    pub(super) dead: u64,
    pub(super) pause: String,
    /// Groups with waiting jobs.
    pub(super) groups: u64,
    /// `groups` or `limits`, if these keep jobs from workers.
    pub(super) held_by: Option<&'static str>,
}

impl Queue {
    /// Parses a reply to QSTAT. Returns `None` if the queue no longer exists.
    pub(super) fn read(reply: &Reply) -> Option<Queue> {
        let (mut queue, mut came, mut went) = (Queue::default(), 0, 0);
        let pairs = reply.pairs().filter(|pairs| !pairs.is_empty())?;
        for (name, value) in pairs {
            let number = match value {
                Reply::Integer(number) => u64::try_from(*number).unwrap_or(0),
                _ => 0,
            };
            match name.bytes()? {
                b"name" => queue.name = value.bytes()?.to_vec(),
                b"len" => queue.jobs = number,
                b"jobs-in" => queue.jobs_in = number,
                b"jobs-out" => queue.jobs_out = number,
                // The transfers from and to other nodes.
                b"jobs-came" => came = number,
                b"jobs-went" => went = number,
                b"blocked" => queue.waiting = number,
                b"oldest" => queue.oldest = Some(number),
                b"dead" => queue.dead = number,
                b"groups" => queue.groups = number,
                b"held-by" => {
                    queue.held_by =
                        ["groups", "limits"].into_iter().find(|word| value.bytes() == Some(word.as_bytes()))
                }
                b"in-flight" => queue.in_flight = Some(number),
                b"pause" => queue.pause = String::from_utf8_lossy(value.bytes()?).into_owned(),
                _ => {}
            }
        }
        Some(Queue {
            jobs_in: queue.jobs_in.saturating_sub(came),
            jobs_out: queue.jobs_out.saturating_sub(went),
            ..queue
        })
    }
}

/// A queue on all nodes together.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Total {
    pub(super) jobs: u64,
    /// The sum over the nodes that report it; `None` if none does.
    pub(super) in_flight: Option<u64>,
    /// Jobs that entered the queue per second; `None` until the second poll.
    pub(super) into: Option<f64>,
    /// Jobs that left the queue per second; `None` until the second poll.
    pub(super) out: Option<f64>,
    pub(super) waiting: u64,
    /// Dead-lettered jobs.
    pub(super) dead: u64,
    /// The highest age of a first job on any node, in seconds.
    pub(super) oldest: Option<u64>,
    /// How many nodes have it, and how many have paused it.
    pub(super) nodes: usize,
    pub(super) paused: usize,
    /// The most groups with waiting jobs on any node.
    pub(super) groups: u64,
    /// What blocks delivery on some node, other than a pause.
    pub(super) held_by: Option<&'static str>,
}

/// Sums the last poll of all nodes by queue name. Rates compare that poll with the one before.
pub(super) fn totals(places: &[Place]) -> BTreeMap<Vec<u8>, Total> {
    let mut totals: BTreeMap<Vec<u8>, Total> = BTreeMap::new();
    for place in places {
        let Some(last) = &place.last else { continue };
        let earlier: BTreeMap<&[u8], &Queue> = place
            .before
            .iter()
            .flat_map(|before| &before.queues)
            .map(|queue| (queue.name.as_slice(), queue))
            .collect();
        for queue in &last.queues {
            let total = totals.entry(queue.name.clone()).or_default();
            total.add(queue);
            let Some(before) = &place.before else { continue };
            let (was_in, was_out) =
                earlier.get(queue.name.as_slice()).map_or((0, 0), |was| (was.jobs_in, was.jobs_out));
            *total.into.get_or_insert(0.0) += per_second(before, last, was_in, queue.jobs_in);
            *total.out.get_or_insert(0.0) += per_second(before, last, was_out, queue.jobs_out);
        }
    }
    totals
}

impl Total {
    fn add(&mut self, queue: &Queue) {
        self.jobs += queue.jobs;
        if let Some(in_flight) = queue.in_flight {
            *self.in_flight.get_or_insert(0) += in_flight;
        }
        self.waiting += queue.waiting;
        self.dead += queue.dead;
        self.groups = self.groups.max(queue.groups);
        self.held_by = self.held_by.max(queue.held_by);
        self.oldest = self.oldest.max(queue.oldest);
        self.nodes += 1;
        self.paused += usize::from(!matches!(queue.pause.as_str(), "none" | ""));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_of_qstat_are_read_by_name() {
        let text = |text: &str| Reply::Text(text.as_bytes().to_vec());
        let fields =
            vec![text("name"), text("q"), text("new"), Reply::Integer(1), text("len"), Reply::Integer(5)];
        let queue = Queue::read(&Reply::Array(fields)).expect("a queue");
        assert_eq!((queue.name.as_slice(), queue.jobs, queue.oldest), (b"q".as_slice(), 5, None));
        assert_eq!(Queue::read(&Reply::Nil), None);
    }

    #[test]
    fn transfers_are_not_throughput() {
        let fields = [("jobs-in", 30), ("jobs-out", 25), ("jobs-came", 10), ("jobs-went", 20)];
        let fields = fields.map(|(name, number)| [Reply::Text(name.into()), Reply::Integer(number)]);
        let queue = Queue::read(&Reply::Array(fields.concat())).expect("a queue");
        assert_eq!((queue.jobs_in, queue.jobs_out), (20, 5));
    }

    #[test]
    fn queues_are_summed_over_nodes() {
        let mut total = Total::default();
        let open = Queue { pause: "none".into(), ..Queue::default() };
        total.add(&open);
        assert_eq!(total.in_flight, None, "a server of old does not say");
        total.add(&Queue { jobs: 2, in_flight: Some(3), oldest: Some(7), ..open.clone() });
        total.add(&Queue {
            jobs: 3,
            in_flight: Some(4),
            waiting: 1,
            oldest: Some(4),
            pause: "in".into(),
            ..open
        });
        let Total { jobs, in_flight, waiting, oldest, nodes, paused, .. } = total;
        assert_eq!((jobs, in_flight, waiting, oldest, nodes, paused), (5, Some(7), 1, Some(7), 3, 1));
    }
}
