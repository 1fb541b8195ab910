//! The recovery phase. All faults end, the operator repairs the membership, and workers take the remaining jobs. The cluster
//! must then become idle within a computed time.
//!
//! `begin_recovery` runs once, and sets `calm`. The *operator* is a simulated administrator, whose `operate` runs
//! periodically in both phases. The *ledger* is the invariant checker. A *play* is the workload of one feature
//! (`workloads/`), and the *meeting* is the check in `matching.rs`. The cluster is *at rest* when no job or client has
//! work left.

use std::collections::BTreeSet;

use disque::engine::{Engine, JobState};
use disque::types::NodeId;

use super::checker::{self, queue_name};
use super::client::Role;
use super::matching::Meeting;
use super::plan::{Kind, MS, SECOND};
use super::world::{Event, World};
use super::{rate, workloads};

const OPERATE_EVERY: u64 = 5 * SECOND;
/// How long the operator waits in the recovery phase before repairing the membership.
const PATIENCE: u64 = 20 * SECOND;

impl World {
    /// Ends all faults, restarts the nodes, and replaces the clients with one worker per node that takes all jobs.
    pub fn begin_recovery(&mut self) {
        let now = self.now;
        self.trace.note(now, || "CALM".to_owned());
        self.calm = true;
        self.calm_since = now;
        self.ledger.history.end_all(now);
        self.net.heal_everything();
        for node in 0..self.nodes.len() {
            if !self.nodes[node].exists {
                continue;
            }
            self.nodes[node].dies_after = None;
            self.nodes[node].disk.mend();
            self.nodes[node].clock.set_drift(now, 0);
            self.nodes[node].clock.set_suspended(now, false);
            if !self.net.powered[node] {
                self.restore_power(node);
            }
            self.start_node(node);
            if self.nodes[node].is_busy() {
                // Several faults may have frozen the process, and `resume_node` ends only one.
                self.nodes[node].paused = 1;
                self.resume_node(node);
            }
        }
        self.heal();
        for client in 0..self.clients.len() {
            self.retire(client);
        }
        self.ledger.unpause_all(None);
        for node in 0..self.nodes.len() {
            if self.nodes[node].exists {
                self.settle_node(node);
                self.add_client(Role::Drainer, node, SECOND);
            }
        }
    }

    /// Lifts a node's memory limit, drain, pauses and rate limit.
    fn settle_node(&mut self, node: usize) {
        self.set_maxmemory(node, 0);
        drop(self.ask(node, &[b"CLUSTER", b"LEAVING", b"no"]));
        for queue in 0..self.plan.queues as u8 {
            drop(self.ask(node, &[b"PAUSE", &queue_name(queue), b"none"]));
        }
        if rate::is_limited(&self.plan) {
            drop(self.ask(node, &[b"QCONF", b"SET", &queue_name(0), b"rate", b"0"]));
        }
    }

    /// Runs one round of the operator, and schedules the next. In the fault phase it changes policies and introduces
    /// nodes. In the recovery phase it repairs the membership, and ends the run once the cluster is idle or the time
    /// is up.
    pub fn operate(&mut self) {
        if !self.calm {
            self.change_policies();
            self.watch_meeting(false);
            if !self.founded {
                self.founded = self.repair_membership(self.plan.second_cluster == 0);
            }
            if !self.unmet.is_empty() && self.introduce() {
                for (kind, scope) in std::mem::take(&mut self.unmet) {
                    self.ledger.history.end(kind, scope, self.now);
                }
            }
        } else {
            if self.now >= self.calm_since + PATIENCE && !std::mem::replace(&mut self.counted, true) {
                self.count_holders();
            }
            // A CRON SET that a partition has delayed may arrive long after the clients' CRON DEL.
            for node in 0..self.nodes.len() {
                if self.counted
                    && self.nodes[node]
                        .engine
                        .as_ref()
                        .is_some_and(|engine| engine.schedule_totals().active > 0)
                {
                    self.say(node, "CRON DEL beat");
                }
            }
            let agreed = self.repair_membership(true);
            let is_whole = agreed && self.now >= self.calm_since + PATIENCE;
            let was_meeting = self.meeting != Meeting::Over;
            self.watch_meeting(is_whole);
            let winds_up = is_whole && self.finish_workload();
            let over = self.now > self.calm_since + self.recovery_time_limit();
            let rests = agreed && !winds_up && !was_meeting && self.is_at_rest();
            if self.has_rested(rests) || over {
                return self.check(agreed);
            }
            if self.now > self.calm_since + 10 * SECOND {
                // A broadcast that was still in transit may have paused a queue again.
                for node in 0..self.nodes.len() {
                    if self.nodes[node].exists && !self.broadcast_pauses.is_empty() {
                        self.settle_node(node);
                    }
                }
            }
        }
        self.at(self.now + OPERATE_EVERY, Event::Operate);
    }

    /// Introduces nodes that do not know each other, unless a fault is meant to keep them apart. New identities can split a
    /// cluster, because the node that met one may stop before it has gossiped that. Returns true if all nodes run and know each
    /// other.
    fn introduce(&mut self) -> bool {
        let unmet = |kind| self.unmet.iter().filter(|(other, _)| *other == kind).count();
        // A fault in `unmet` only waits for this introduction. Any other active one is meant to keep nodes apart.
        if [Kind::Merge, Kind::Forget].iter().any(|kind| self.ledger.history.lasting(*kind) > unmet(*kind)) {
            return false;
        }
        let here: Vec<usize> = (0..self.nodes.len()).filter(|node| self.nodes[*node].runs()).collect();
        let mut whole = (0..self.nodes.len()).all(|node| !self.nodes[node].exists || self.nodes[node].runs());
        for node in here.iter().copied() {
            let known = self.nodes[node].engine.as_ref().map(Engine::nodes_conf);
            let Some(known) = known.map(|conf| conf.nodes) else { return false };
            for other in here.iter().copied() {
                if self.id_of(other).is_some_and(|id| !known.iter().any(|line| line.id == id)) {
                    whole = false;
                    self.meet(node, other);
                }
            }
        }
        whole
    }

    /// Introduces missing members, and forgets identities that no longer exist. Returns true if all nodes agreed
    /// already. If `all` is false, because two clusters must stay separate for now, it does nothing and returns
    /// true.
    fn repair_membership(&mut self, all: bool) -> bool {
        let here: Vec<usize> = (0..self.nodes.len()).filter(|node| self.nodes[*node].runs()).collect();
        let ids: BTreeSet<NodeId> = here.iter().filter_map(|node| self.id_of(*node)).collect();
        let mut agreed = true;
        if !all {
            return true;
        }
        // At first the nodes get time to repair the membership by themselves.
        let patient = self.calm && self.now < self.calm_since + PATIENCE;
        for node in here.iter().copied() {
            let conf = self.nodes[node].engine.as_ref().expect("it runs").nodes_conf();
            let known: BTreeSet<NodeId> = conf.nodes.iter().map(|line| line.id).collect();
            agreed &= known == ids && self.reaches_all(node, ids.len());
            if patient || known == ids {
                continue;
            }
            for other in here.iter().copied() {
                if self.id_of(other).is_some_and(|id| !known.contains(&id)) {
                    self.meet(node, other);
                }
            }
        }
        if self.calm && !patient {
            self.forget_former_ids(&here, &ids);
        }
        agreed
    }

    /// Whether a node counts all others as reachable. Always true in the fault phase, which does not require that.
    fn reaches_all(&mut self, node: usize, members: usize) -> bool {
        let info = self.ask(node, &[b"CLUSTER", b"INFO"]).unwrap_or_default();
        let wanted = format!("cluster_reachable_nodes:{}\r\n", members - 1);
        !self.calm || info.windows(wanted.len()).any(|window| window == wanted.as_bytes())
    }

    /// Makes all nodes forget the identities that no machine has any more. A node may know one only as a holder of its jobs.
    fn forget_former_ids(&mut self, here: &[usize], ids: &BTreeSet<NodeId>) {
        let former: BTreeSet<NodeId> =
            self.nodes.iter().flat_map(|node| node.former.iter().copied()).collect();
        for id in former.difference(ids) {
            for node in here {
                drop(self.ask(*node, &[b"CLUSTER", b"FORGET", &id.text()]));
            }
        }
    }

    /// Changes the policy of an unused queue, at each node in turn. The first call also sets up the rate limit and the feature
    /// workload.
    fn change_policies(&mut self) {
        self.policy_changes += 1;
        let change = self.policy_changes;
        if change == 1 && rate::is_limited(&self.plan) {
            for node in (0..self.nodes.len()).filter(|node| self.nodes[*node].runs()).collect::<Vec<_>>() {
                drop(self.ask(node, &[b"QCONF", b"SET", &queue_name(0), b"rate", rate::RATE]));
            }
        }
        if let Some(play) = workloads::of(&self.plan).filter(|_| change == 1) {
            for node in 0..self.nodes.len() {
                play.setup().iter().for_each(|line| self.say(node, line));
            }
        }
        let node = change as usize % self.nodes.len();
        let (queue, retry) = (format!("policy.{}", change % 4), change.to_string());
        let (queue, retry) = (queue.as_bytes(), retry.as_bytes());
        if change.is_multiple_of(3) {
            drop(self.ask(node, &[b"QCONF", b"DEL", queue]));
        } else {
            drop(self.ask(node, &[b"QCONF", b"SET", queue, b"retry", retry]));
        }
    }

    /// Sends the operator's command `line` to a node, and ignores the reply.
    fn say(&mut self, node: usize, line: &str) {
        drop(self.ask(node, &workloads::words(line).iter().map(Vec::as_slice).collect::<Vec<_>>()));
    }

    /// Sends the commands that end the feature workload, once. Returns true if it has just done so, which gives the nodes work
    /// again.
    fn finish_workload(&mut self) -> bool {
        let Some(play) = workloads::of(&self.plan) else { return false };
        if std::mem::replace(&mut self.ledger.play.is_wound_up, true) {
            return false;
        }
        for node in 0..self.nodes.len() {
            for next in play.wind_up(&self.jobs_at(node)) {
                self.ledger.play.sent(&next.about, self.now);
                self.say(node, &next.line);
            }
        }
        true
    }

    /// Returns a node's cluster-wide policies.
    fn policies_of(&self, node: usize) -> Option<Vec<String>> {
        let engine = self.nodes[node].engine.as_ref().filter(|_| !self.is_rc1(node))?;
        let rows = engine.nodes_conf().policies.into_iter().filter(|row| row.stamp.is_some());
        Some(rows.map(|row| row.word()).collect())
    }

    /// Whether all nodes have the same policies, except those that speak only RC1's protocol.
    fn policies_agree(&self) -> bool {
        let mut known = (0..self.nodes.len()).filter_map(|node| self.policies_of(node));
        let first = known.next();
        known.all(|rows| Some(rows) == first)
    }

    /// Whether nothing is pending anywhere.
    fn is_at_rest(&mut self) -> bool {
        let now = self.now;
        if self.now < self.calm_since + PATIENCE || self.ledger.pending(now) > 0 {
            return false;
        }
        if self.clients.iter().any(|client| client.role == Role::Drainer && !client.has_empty_hands()) {
            return false;
        }
        self.policies_agree() && (0..self.nodes.len()).all(|node| self.leftovers(node).is_empty())
    }

    /// Describes the jobs that a node should no longer have.
    fn leftovers(&mut self, node: usize) -> Vec<String> {
        let (now, jobs) = (self.now, self.jobs_at(node));
        let mut left = Vec::new();
        for job in jobs {
            let id = job.id.text();
            let may_stay = job.retry.0 == 0 && job.state != JobState::Acked && self.ledger.may_stay(&id, now);
            if !may_stay {
                let state = job.state.word();
                let number = self.ledger.number(&id);
                let (delivered, confirmed) = (job.nodes_delivered.len(), job.nodes_confirmed.len());
                left.push(format!(
                    "{} (job {number:?}) {state} at node {node}: {delivered} holders, {confirmed} confirmed, retry {} ms, next requeue {:?}, next awake {:?}",
                    checker::text(&id),
                    job.retry.0,
                    job.next_requeue.map(|at| at.0),
                    job.next_awake.map(|at| at.0),
                ));
            }
        }
        left
    }

    /// Runs the final checks, and ends the run.
    fn check(&mut self, agreed: bool) {
        let now = self.now;
        let in_time = agreed && self.is_at_rest();
        if !in_time {
            if !agreed {
                self.check_membership();
            } else if !self.policies_agree() {
                for node in 0..self.nodes.len() {
                    if let Some(rows) = self.policies_of(node) {
                        self.violate("policies differ", format!("node {node} knows {}", rows.join(" ")));
                    }
                }
            }
            for node in 0..self.nodes.len() {
                for left in self.leftovers(node).into_iter().take(5) {
                    self.violate("left over", left);
                }
            }
        }
        self.ledger.check_final_state(now);
        self.ledger.counts.keys = self.ledger.names.key_counts();
        self.ledger.counts.exemptions.add(&self.ledger.names.exemptions);
        if let Some(play) = workloads::of(&self.plan) {
            self.ledger.counts.plays.insert(play.queues()[0].to_owned(), 1);
            let mut numbers = 0..self.ledger.play.jobs.len();
            self.ledger.check_workload(&self.plan, now, |cx| {
                numbers.try_for_each(|number| play.check_at_rest(cx, number))
            });
        }
        let with_outcome = self.jobs_with_outcome();
        self.ledger.check_outcomes(&with_outcome, now, &self.plan);
        for node in 0..self.nodes.len() {
            self.audit(node);
        }
        if !in_time && self.ledger.violations.is_empty() {
            let pending = self.ledger.pending(now);
            let hands = self.clients.iter().filter(|client| !client.has_empty_hands()).count();
            self.violate("no rest", format!("{pending} jobs pending, {hands} clients with jobs"));
        }
        let calm = (now - self.calm_since) / MS;
        self.trace.note(now, || format!("at rest {calm} ms after the storm"));
        self.rest_at = Some(now);
    }

    /// Reports each node's view of the membership as a violation. Call this when the views disagree.
    fn check_membership(&mut self) {
        for node in 0..self.nodes.len() {
            let Some(engine) = &self.nodes[node].engine else { continue };
            let lines: Vec<String> =
                engine.nodes_conf().nodes.iter().map(|line| format!("{} {}", line.id, line.flags)).collect();
            self.violate("membership", format!("node {node} knows {}", lines.join(", ")));
        }
    }
}
