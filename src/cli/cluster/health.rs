//! What a node says about its own health in INFO: its conditions, and its jobs with too few replicas.
//!
//! Each condition is one line of INFO: `condition_CODE:` followed by `since=`, `cause=` and `remedy=`,
//! separated by commas.

use serde_json::{Value, json};

use super::node::{Member, Node, short};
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

    /// Returns the advice to add the node that has taken the address of `member`, if this condition has it.
    fn offer_to_add(&self, member: &Member) -> Option<&str> {
        let (first, rest) = self.remedy.split_once(". ")?;
        (self.code == "peer-replaced" && rest.ends_with(&member.id)).then_some(first)
    }

    /// Returns the addresses at which this condition reports non-members in the place of members.
    pub(super) fn replacements(&self) -> impl Iterator<Item = &str> {
        let offers = self.remedy.split("--cluster add ").skip(1).filter(|_| self.code == "peer-replaced");
        offers.filter_map(|offer| offer.split(' ').next())
    }

    pub(super) fn is_removal(&self) -> bool {
        self.code == "removed"
    }

    pub(super) fn is_not_joined(&self) -> bool {
        self.code == "not-joined"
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
            "disk-failing"
                | "disk-stalled"
                | "disk-full"
                | "memory-full"
                | "peer-lagging"
                | "removed"
                | "not-ready"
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
    /// False for RC1, which lists no conditions and counts no replicas.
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

    /// Whether the node counts its retryable jobs that have a single replica. RC1 does not.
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

    /// Whether the node is drained or draining, and so keeps no replicas.
    pub(super) fn is_leaving(&self) -> bool {
        self.own().is_some_and(|own| own.has("leaving"))
    }

    /// Returns the shell command that makes a leaving node keep jobs again.
    pub(super) fn command_to_stay(&self) -> String {
        super::hint::for_shell(self.address(), &[b"CLUSTER", b"LEAVING", b"no"])
    }

    /// Says that the node is leaving, and how to undo that. Returns `None` if it stays.
    pub(super) fn leaving_note(&self) -> Option<String> {
        self.is_leaving().then(|| {
            let jobs = counted(self.number("registered_jobs"), "job", "jobs");
            format!(
                "{} is leaving and holds {jobs}. If it is to stay: {}",
                self.name(),
                self.command_to_stay()
            )
        })
    }

    /// Whether the node has started without its jobs, and still waits for its replicas.
    pub(super) fn is_bootstrapping(&self) -> bool {
        self.number("bootstrapping") == 1
    }

    /// Whether [`Node::under_replicated_jobs`] may be too low, since a node has just come or gone.
    pub(super) fn is_counting_replicas(&self) -> bool {
        self.number("counting_replicas") == 1
    }
}

/// Returns the advice to add a node that runs at the address of a `missing` member, as after the loss of its directory.
pub(super) fn replacement_advice(nodes: &[Node], missing: &Member) -> Option<String> {
    nodes.iter().flat_map(Node::conditions).find_map(|found| found.offer_to_add(missing).map(str::to_owned))
}

/// Returns one of `nodes` that gets answers from a `missing` member, which is therefore not down.
fn node_that_reaches<'a>(nodes: &'a [Node], missing: &Member) -> Option<&'a Node> {
    nodes.iter().find(|node| node.others().any(|row| row.id == missing.id && row.answers_pings()))
}

/// Returns the advice for a `missing` member that only this program cannot reach, or `None` if it may be down.
pub(super) fn announced_address_advice(nodes: &[Node], missing: &Member) -> Option<String> {
    Some(format!(
        "It answers {}, but this program cannot reach it at its announced address, {}. Run the command where \
         clients can, or check that node's cluster-announce settings, certificate and password",
        node_that_reaches(nodes, missing)?.name(),
        missing.dial()?
    ))
}

/// Counts the nodes that are not leaving. Only those keep replicas.
pub(super) fn count_staying(nodes: &[Node]) -> usize {
    nodes.iter().filter(|node| !node.is_leaving()).count()
}

/// Returns a warning if drains have left fewer than two nodes that keep replicas. One leaving node of two is no reason,
/// because that is how a cluster is scaled down to one.
pub(super) fn too_few_stay_warning(nodes: &[Node]) -> Option<String> {
    let commands = Vec::from_iter(nodes.iter().filter(|node| node.is_leaving()).map(Node::command_to_stay));
    (commands.len() > 1 && count_staying(nodes) < 2).then(|| {
        format!(
            "{} of {} running nodes are leaving, so no job has a second replica. To make a node stay: {}",
            commands.len(),
            nodes.len(),
            commands.join("; ")
        )
    })
}

/// Whether some member may hold the last replica of a job, as far as the running `nodes` know.
pub(super) fn has_unverified_nodes(nodes: &[Node]) -> bool {
    nodes.iter().any(|node| node.number("unverified_nodes") > 0)
}

/// Returns a warning if replicated jobs may exist only on the `missing` members, where no running node can count them.
pub(super) fn stranded_jobs_warning(nodes: &[Node], missing: &[(Member, String)]) -> Option<String> {
    let members = missing.iter().map(|(member, _)| member);
    let down = Vec::from_iter(members.filter(|member| node_that_reaches(nodes, member).is_none()));
    let lost = Vec::from_iter(down.iter().filter(|member| !member.has("noaddr")));
    // The nodes know nothing of a loss before they suspect the member, and RC1 never does.
    let is_unknown = lost.iter().any(|member| !member.is_failing())
        || nodes.iter().all(|node| node.field("unverified_nodes").is_none());
    (!lost.is_empty() && down.len() > 1 && (is_unknown || has_unverified_nodes(nodes))).then(|| {
        format!(
            "jobs may exist only on the nodes that are down ({}). Those jobs return only if the nodes rejoin with their data",
            Vec::from_iter(lost.iter().map(|member| short(&member.id))).join(", ")
        )
    })
}
