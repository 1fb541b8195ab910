//! Polls all nodes of a cluster. A node that fails stays in the list while it is a member, and is retried at each poll.

use std::collections::BTreeSet;
use std::time::Instant;

use super::queues::Queue;
use crate::cli::cluster::{Cluster, Fault, Node, all_nodes};
use crate::client::connection::Address;

/// The maximum number of queues requested from a node.
pub(super) const MOST_QUEUES: usize = 1000;

/// Which queue statistics each poll requests, in addition to INFO.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Asked {
    /// All queues, up to [`MOST_QUEUES`] per node.
    Queues,
    /// Only the named queue.
    Queue(Vec<u8>),
}

/// The nodes, in the order in which they were found.
pub(super) struct View {
    cluster: Cluster,
    asked: Asked,
    pub(super) places: Vec<Place>,
}

/// A known node, reachable or not, with its last two samples.
pub(super) struct Place {
    pub(super) address: Address,
    pub(super) id: String,
    /// The connection, or `None` until the next poll opens one.
    node: Option<Node>,
    /// Why the node could not be polled, if it could not.
    pub(super) fault: Option<String>,
    pub(super) before: Option<Sample>,
    pub(super) last: Option<Sample>,
}

/// The result of polling one node once.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) at: Instant,
    info: String,
    pub(super) queues: Vec<Queue>,
    /// Flags of its own row, without `myself`.
    pub(super) flags: Vec<String>,
    /// The number of other nodes that it is linked to, and the number that it knows.
    pub(super) links: (usize, usize),
}

impl View {
    /// Finds all nodes from the one that the options name.
    pub(super) fn open(cluster: Cluster, asked: Asked) -> Result<View, Fault> {
        let first = cluster.node(None)?;
        let (nodes, missing) = all_nodes(&cluster, first);
        let found = nodes.into_iter().map(|node| {
            let (address, id) = (node.address().clone(), node.id.clone());
            Place { address, id, node: Some(node), fault: None, before: None, last: None }
        });
        let lost = missing.into_iter().filter_map(|(member, why)| {
            let address = member.dial()?;
            Some(Place { address, id: member.id, node: None, fault: Some(why), before: None, last: None })
        });
        let mut view = View { places: found.chain(lost).collect(), cluster, asked };
        view.refresh();
        Ok(view)
    }

    /// Polls all nodes in parallel, including unreachable and newly found ones.
    pub(super) fn refresh(&mut self) {
        let (cluster, asked) = (&self.cluster, &self.asked);
        std::thread::scope(|scope| {
            for place in &mut self.places {
                scope.spawn(move || place.refresh(cluster, asked));
            }
        });
        self.add_new_nodes();
        self.drop_removed_nodes();
    }

    /// Drops the unreachable nodes that no reachable node lists as a member any more.
    fn drop_removed_nodes(&mut self) {
        let reachable: Vec<&Node> = self.places.iter().filter_map(|place| place.node.as_ref()).collect();
        if reachable.is_empty() {
            return;
        }
        let members: BTreeSet<String> =
            reachable.into_iter().flat_map(Node::others).map(|member| member.id.clone()).collect();
        self.places.retain(|place| place.node.is_some() || members.contains(&place.id));
    }

    /// Adds the nodes that have joined. They are first polled in the next round.
    fn add_new_nodes(&mut self) {
        let members: Vec<_> = self
            .places
            .iter()
            .filter_map(|place| place.node.as_ref())
            .flat_map(Node::others)
            .cloned()
            .collect();
        for member in members {
            let known = self.places.iter().any(|place| place.id == member.id);
            if let Some(address) = member.dial().filter(|_| !known) {
                let id = member.id;
                self.places.push(Place { address, id, node: None, fault: None, before: None, last: None });
            }
        }
    }

    /// Whether all nodes answer.
    pub(super) fn all_reachable(&self) -> bool {
        self.places.iter().all(|place| place.fault.is_none())
    }
}

impl Place {
    fn refresh(&mut self, cluster: &Cluster, asked: &Asked) {
        match self.sample(cluster, asked) {
            Ok(sample) => {
                self.before = self.last.replace(sample);
                self.fault = None;
            }
            Err(fault) => {
                self.node = None;
                // Discard the samples, because the node's counters start from zero if it restarts.
                (self.before, self.last) = (None, None);
                self.fault = Some(fault.to_string().lines().next().unwrap_or_default().to_string());
            }
        }
    }

    fn sample(&mut self, cluster: &Cluster, asked: &Asked) -> Result<Sample, Fault> {
        if self.node.is_none() {
            self.node = Some(cluster.open(self.address.clone())?);
        }
        let node = self.node.as_mut().expect("it was opened above");
        node.refresh()?;
        let at = Instant::now();
        let queues = match asked {
            Asked::Queues => node.queue_names(MOST_QUEUES).and_then(|names| node.queue_stats(&names))?,
            Asked::Queue(name) => node.queue_stats(std::slice::from_ref(name))?,
        };
        let flags = node.own().map(|own| own.flags.clone()).unwrap_or_default();
        let others = node.others();
        let (linked, known) =
            others.fold((0, 0), |(linked, known), other| (linked + usize::from(other.connected), known + 1));
        Ok(Sample {
            at,
            info: node.info().to_string(),
            queues: queues.iter().filter_map(Queue::read).collect(),
            flags: flags.into_iter().filter(|flag| flag != "myself").collect(),
            links: (linked, known),
        })
    }

    /// Returns a numeric INFO field, or `None` while the node is unreachable.
    pub(super) fn number(&self, field: &str) -> Option<u64> {
        self.last.as_ref().map(|sample| sample.number(field))
    }

    /// Returns the increase per second of an INFO counter between the last two polls.
    pub(super) fn rate(&self, field: &str) -> Option<f64> {
        let (before, last) = (self.before.as_ref()?, self.last.as_ref()?);
        Some(per_second(before, last, before.number(field), last.number(field)))
    }
}

/// Computes a counter's increase per second. A counter that decreased is assumed to have restarted from zero.
pub(super) fn per_second(before: &Sample, last: &Sample, from: u64, to: u64) -> f64 {
    let seconds = last.at.duration_since(before.at).as_secs_f64();
    let grown = if to >= from { to - from } else { to };
    if seconds > 0.0 { grown as f64 / seconds } else { 0.0 }
}

impl Sample {
    pub(super) fn number(&self, field: &str) -> u64 {
        self.text(field).and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    pub(super) fn text(&self, field: &str) -> Option<&str> {
        self.info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':')).map(str::trim)
    }
}
