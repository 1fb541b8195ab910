//! Bootstrap: a node that has started without its jobs is not ready until the members show that the jobs are safe.
//!
//! The node works as usual meanwhile. A rollout that replaces one node after the other takes the next one only when
//! this one is ready, which needs two things:
//!
//! 1. This node holds every job that has too few replicas.
//! 2. No member may hold the last replica of a job (`cluster/unverified.rs`).
//!
//! The node asks the members in rounds (`verification.rs`). There is no timeout, and `nodes.conf` carries the wait over
//! a restart. Only CLUSTER READY ends it early.

use std::collections::BTreeMap;

use crate::bus::{Message, ReplicaStatus};
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::replication::adding::replica_receiver::has_capacity_for_replicas;
use crate::types::{Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

const ASK_INTERVAL: Millis = Millis(100);
/// How many rounds in a row must find no obstacle. A member may answer the first before it has read which replicas
/// this node lacks.
const CLEAN_ROUNDS: u8 = 2;
/// A wait is overdue once it has lasted for the node timeout and this time.
const OVERDUE_MARGIN: Millis = Millis(10_000);

/// The progress of this node's bootstrap.
#[derive(Debug)]
pub(crate) enum Bootstrap {
    /// The node is still loading, or has no members yet.
    Pending {
        has_aof: bool,
    },
    Waiting(Wait),
    /// The bootstrap is over, or was not needed.
    Done,
}

#[derive(Debug, Default)]
pub(crate) struct Wait {
    began: UnixMillis,
    /// Whether the node has restarted without the jobs that it had.
    has_lost_jobs: bool,
    /// Whether the node is new, or has not finished its previous bootstrap.
    is_newcomer: bool,
    ask_at: UnixMillis,
    /// The request ID of the running round. It is never 0, which marks the requests outside a bootstrap.
    round: u32,
    answers: BTreeMap<NodeId, ReplicaStatus>,
    clean_rounds: u8,
    /// What the last complete round has found.
    obstacle: Option<Obstacle>,
}

/// Why the jobs are not known to be safe, with the node concerned.
#[derive(Clone, Copy, Debug)]
enum Obstacle {
    NoReport(NodeId),
    NeedsReplicas(NodeId),
    Unverified(NodeId),
}

impl Default for Bootstrap {
    fn default() -> Bootstrap {
        Bootstrap::Pending { has_aof: false }
    }
}

impl Bootstrap {
    /// Returns the wait, unless the node is leaving. It gets no replicas then, so the wait resumes if it stays.
    pub(crate) fn wait(&self, local: &Local) -> Option<&Wait> {
        match self {
            Bootstrap::Waiting(wait) if !local.nodes.is_leaving() => Some(wait),
            _ => None,
        }
    }

    pub(in crate::engine::replication) fn next_deadline(&self) -> Option<UnixMillis> {
        if let Bootstrap::Waiting(wait) = self { Some(wait.ask_at) } else { None }
    }

    /// Records whether the node has found an AOF at its start.
    pub(crate) fn set_has_aof(&mut self, local: &mut Local, has_aof: bool) {
        local.nodes.note_aof(has_aof);
        if let Bootstrap::Pending { .. } = self {
            let has_jobs = local.store.jobs.len() > 0 && !local.nodes.is_bootstrapping();
            *self = if has_jobs { Bootstrap::Done } else { Bootstrap::Pending { has_aof } };
        }
    }

    /// Decides whether the node must wait, once it has members.
    pub(in crate::engine::replication) fn begin(&mut self, local: &mut Local) {
        let (nodes, now) = (&mut local.nodes, local.store.now);
        let has_aof = match *self {
            Bootstrap::Pending { has_aof } => has_aof,
            // The node has loaded jobs, and then learned that it stands in for a member (`cluster/expectation.rs`).
            Bootstrap::Done if nodes.is_bootstrapping() => true,
            Bootstrap::Done | Bootstrap::Waiting(_) => return,
        };
        if nodes.is_alone() {
            return;
        }
        let is_new = nodes.former_members().is_empty();
        let must_wait = if is_new {
            // A standalone node that is in use stays ready when others join it.
            nodes.has_seeds()
                || nodes.is_bootstrapping()
                || local.store.jobs.iter().all(|(_, job)| job.is_shared())
        } else {
            nodes.is_bootstrapping() || !has_aof || nodes.is_leaving()
        };
        if !must_wait {
            return self.finish(local);
        }
        let has_lost_jobs = !is_new && !has_aof && !nodes.is_leaving();
        if has_lost_jobs {
            nodes.note_empty_restart(NodeIndex::MYSELF);
        }
        *self = Bootstrap::Waiting(Wait {
            began: now,
            has_lost_jobs,
            is_newcomer: is_new || nodes.is_bootstrapping(),
            ask_at: now,
            round: 1,
            ..Wait::default()
        });
        nodes.set_bootstrapping(true);
        local.store.agenda.work_by(now);
    }

    /// Runs CLUSTER READY.
    pub(crate) fn skip(&mut self, local: &mut Local) {
        if let Some(wait) = self.wait(local) {
            tracing::warn!(reason = wait.reason(local), "CLUSTER READY has ended the wait for replicas");
        }
        local.nodes.confirm_release();
        self.finish(local);
    }

    fn finish(&mut self, local: &mut Local) {
        *self = Bootstrap::Done;
        local.nodes.set_bootstrapping(false);
    }

    /// Records a member's answer. A round without an obstacle ends at once.
    pub(super) fn note_status(&mut self, local: &mut Local, sender: NodeIndex, status: ReplicaStatus) {
        let Bootstrap::Waiting(wait) = self else { return };
        if status.round == wait.round {
            wait.answers.insert(local.nodes.id(sender), status);
            if wait.awaited(local).is_empty() && wait.find_obstacle(local).is_none() {
                wait.ask_at = local.store.now;
                local.store.agenda.work_by(wait.ask_at);
            }
        }
    }

    /// Asks the members again, or ends the wait.
    pub(in crate::engine::replication) fn advance(&mut self, local: &mut Local, out: &mut Effects) {
        self.begin(local);
        let now = local.store.now;
        let Bootstrap::Waiting(wait) = self else { return };
        if local.nodes.is_alone() {
            return self.finish(local);
        }
        if wait.ask_at > now {
            return;
        }
        wait.ask_at = now + ASK_INTERVAL;
        if local.nodes.is_leaving() {
            return;
        }
        if wait.awaited(local).is_empty() {
            wait.end_round(local);
        }
        if wait.clean_rounds == CLEAN_ROUNDS {
            return self.finish(local);
        }
        let request = Message::AskReplicas { round: wait.round, has_lost_jobs: wait.has_lost_jobs };
        local.nodes.send_if_supported(wait.awaited(local), &request, out);
    }
}

impl Wait {
    /// Whether the wait has lasted for longer than failure detection explains.
    pub(crate) fn is_overdue(&self, local: &Local) -> bool {
        local.store.now > self.began + local.rt.settings.node_timeout + OVERDUE_MARGIN
    }

    /// Says what the node waits for.
    pub(crate) fn reason(&self, local: &Local) -> String {
        let awaited = self.awaited(local).iter().next().map(|node| Obstacle::NoReport(local.nodes.id(node)));
        match self.obstacle.or(awaited) {
            Some(Obstacle::NeedsReplicas(_)) if !has_capacity_for_replicas(&local.store) => {
                "this node has no room for them; raise its maxmemory or give it more disk space".to_owned()
            }
            Some(Obstacle::NeedsReplicas(id)) => format!("node {id} has more to send"),
            Some(Obstacle::NoReport(id)) => format!("node {id} has not reported on its jobs"),
            Some(Obstacle::Unverified(id))
                if local.nodes.members_of_old_releases().iter().any(|node| local.nodes.id(node) == id) =>
            {
                format!("node {id} may hold the last replica of some jobs, and runs a release before 0.13.0")
            }
            Some(Obstacle::Unverified(id)) => format!(
                "node {id} may hold the last replica of some jobs; if it is down, start it, or give those jobs up with \
                 disque --cluster remove {id}"
            ),
            None => "the members have not reported on their jobs".to_owned(),
        }
    }

    /// Returns the members whose answers the running round lacks.
    fn awaited(&self, local: &Local) -> NodeSet {
        let able = local.nodes.readiness_sources().intersection(local.nodes.current_members());
        able.filter(|node| !self.answers.contains_key(&local.nodes.id(node)))
    }

    fn end_round(&mut self, local: &Local) {
        self.obstacle = self.find_obstacle(local);
        self.clean_rounds = if self.obstacle.is_none() { self.clean_rounds + 1 } else { 0 };
        self.round = self.round.checked_add(1).unwrap_or(1);
        self.answers.clear();
    }

    /// Examines the answers of a complete round.
    fn find_obstacle(&self, local: &Local) -> Option<Obstacle> {
        let nodes = &local.nodes;
        let ids = |set: NodeSet| set.iter().map(|node| nodes.id(node));
        let sender = |test: fn(&ReplicaStatus) -> bool| {
            self.answers.iter().find(|(_, status)| test(status)).map(|(id, _)| *id)
        };
        let heard = nodes.readiness_sources();
        // Newcomers know nothing of earlier losses, so unless another node answers, every member must.
        let are_all_new = self.is_newcomer
            && nodes.current_members().contains_all(heard)
            && sender(|status| !status.is_bootstrapping).is_none();
        let unheard = if are_all_new || heard.is_empty() {
            nodes.returnable_members().without(heard)
        } else {
            NodeSet::EMPTY
        };
        let emptied = nodes.exited_without_aof(local.store.journal.has_file(), local.store.now);
        let mut unverified = ids(nodes.unverified().union(unheard))
            .chain(self.answers.values().flat_map(|status| status.unverified.iter().copied()))
            .filter(|id| !nodes.find_member(id).is_some_and(|node| emptied.contains(node)));
        let mut unreached =
            self.answers.values().flat_map(|status| status.counted.iter().copied()).filter(|id| {
                *id != nodes.me() && !nodes.find_member(id).is_some_and(|node| heard.contains(node))
            });
        sender(|status| status.needs_receiver)
            .map(Obstacle::NeedsReplicas)
            .or_else(|| sender(|status| status.is_counting).or(unreached.next()).map(Obstacle::NoReport))
            .or_else(|| unverified.next().map(Obstacle::Unverified))
    }
}
