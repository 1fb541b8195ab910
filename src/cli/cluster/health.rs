//! What a node says about its own health in INFO: its conditions, and its jobs with too few replicas.
//!
//! Each condition is one line of INFO: `condition_CODE:` followed by `since=`, `cause=` and `remedy=`,
//! separated by commas.

use serde_json::{Value, json};

use super::node::Node;
use crate::types::counted;

/// A health problem, as the node itself describes it.
pub(super) struct Condition<'a> {
    node: &'a Node,
    code: String,
    since: u64,
    cause: &'a str,
    remedy: &'a str,
}

impl Condition<'_> {
    /// Whether the condition is about another node that is down. Every running node would report it.
    pub(super) fn is_about_absent_peer(&self) -> bool {
        matches!(self.code.as_str(), "peer-failed" | "peer-replaced")
    }

    /// Whether the condition is only informational, since the cluster still works. Any resulting lack of replicas is
    /// reported as a separate condition.
    pub(super) fn is_note(&self) -> bool {
        self.code == "refusing-replicas"
    }

    /// Whether the condition would keep the node from taking over the jobs of a node that is removed.
    pub(super) fn keeps_node_from_storing(&self) -> bool {
        matches!(
            self.code.as_str(),
            "disk-failing" | "disk-stalled" | "disk-full" | "memory-full" | "peer-lagging" | "removed"
        )
    }

    pub(super) fn text(&self) -> String {
        format!("{} {} [{}]. {}", self.node.name(), self.cause, self.code, self.remedy)
    }

    pub(super) fn json(&self) -> Value {
        json!({ "node": self.node.id, "code": self.code, "cause": self.cause, "since": self.since, "remedy": self.remedy })
    }
}

impl Node {
    /// False for a node before 0.6, which lists no conditions and counts no replicas.
    pub(super) fn reports_health(&self) -> bool {
        self.field("health_conditions").is_some()
    }

    pub(super) fn conditions(&self) -> impl Iterator<Item = Condition<'_>> {
        self.info().lines().filter_map(|line| {
            let (name, value) = line.strip_prefix("condition_")?.split_once(':')?;
            let part =
                |name: &str| value.split(',').find_map(|part| part.strip_prefix(name)?.strip_prefix('='));
            Some(Condition {
                node: self,
                code: name.replace('_', "-"),
                since: part("since")?.parse().ok()?,
                cause: part("cause")?,
                remedy: part("remedy")?,
            })
        })
    }

    pub(super) fn under_replicated_jobs(&self) -> u64 {
        self.number("under_replicated_jobs")
    }

    /// Whether the node counts its retryable jobs that have a single replica. Nodes before 0.7 do not.
    pub(super) fn counts_unreplicated_jobs(&self) -> bool {
        self.field("unreplicated_jobs").is_some()
    }

    pub(super) fn unreplicated_jobs(&self) -> u64 {
        self.number("unreplicated_jobs")
    }

    /// Says how many jobs would be lost with this node, and how to avoid that. Returns `None` if there are none.
    pub(super) fn unreplicated_note(&self) -> Option<String> {
        let jobs = self.unreplicated_jobs();
        (jobs > 0).then(|| {
            format!(
                "{} only at {}. Before you take that node away: disque --cluster drain {}",
                counted(jobs, "retryable job exists", "retryable jobs exist"),
                self.name(),
                self.address()
            )
        })
    }

    /// Whether [`Node::under_replicated_jobs`] may be too low, since a node has just come or gone.
    pub(super) fn is_counting_replicas(&self) -> bool {
        self.number("counting_replicas") == 1
    }
}
