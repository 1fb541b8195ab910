//! Tells the dead letters that only follow from other failures apart from their causes, for one user.
//!
//! A step is *blocked* if it was dead-lettered because a member had failed, and one of its members is still a dead
//! letter. Every other dead letter is a *cause*. Such a step is a *stranded* cause if it would fail again, because a
//! member has failed for good. A job that the user may not see counts as unknown.

use std::collections::{HashMap, HashSet};

use super::members::Status;
use super::steps::Steps;
use crate::net::http::caller::Caller;

/// An index of dead letters, as one user sees it. Steps are named by their positions in the index.
pub(super) struct Consequences<'a> {
    steps: &'a Steps,
    /// The user's permissions for each kind of step.
    may_read: Vec<bool>,
    may_redrive: Vec<bool>,
}

/// The steps that wait for some causes: blocked ones, and those that were redriven before a cause failed again.
pub(super) struct Plan {
    pub(super) waiting: HashSet<usize>,
    /// The blocked steps that can succeed once the causes do, each after its members, and the number of the others.
    pub(super) resumed: Vec<usize>,
    pub(super) held: usize,
}

impl<'a> Consequences<'a> {
    pub(super) fn new(steps: &'a Steps, caller: &Caller) -> Consequences<'a> {
        let queues = || steps.kinds().iter().map(|kind| &kind.queue[..]);
        Consequences {
            steps,
            may_read: queues().map(|queue| caller.user.may_read(queue)).collect(),
            may_redrive: queues().map(|queue| caller.may_change(queue, "enqueue")).collect(),
        }
    }

    pub(super) fn is_dead(&self, at: usize) -> bool {
        let kind = self.steps[at].kind;
        self.may_read[kind] && self.steps.kinds()[kind].pattern.is_some()
    }

    pub(super) fn is_blocked(&self, at: usize) -> bool {
        self.steps[at].is_consequence && self.is_dead(at) && self.dead_members(at).next().is_some()
    }

    pub(super) fn is_stranded(&self, at: usize) -> bool {
        self.steps[at].is_consequence && self.is_dead(at) && !self.is_blocked(at) && !self.can_succeed(at)
    }

    /// Returns up to `limit` of the causes that block a step.
    pub(super) fn causes_of(&self, at: usize, limit: usize) -> Vec<usize> {
        let (mut causes, mut seen) = (Vec::new(), HashSet::new());
        let mut open = Vec::from_iter(self.is_blocked(at).then_some(at));
        while let Some(at) = open.pop().filter(|_| causes.len() < limit) {
            if self.is_blocked(at) {
                open.extend(self.dead_members(at).filter(|member| seen.insert(*member)));
            } else {
                causes.push(at);
            }
        }
        causes
    }

    /// Decides which steps to redrive together with `causes`.
    pub(super) fn plan(&self, mut causes: Vec<usize>) -> Plan {
        causes.retain(|at| self.is_dead(*at));
        // For each waiting step, how many of its members are dead letters that are not yet in the plan.
        let mut missing: HashMap<usize, usize> = HashMap::new();
        let mut open = causes.clone();
        while let Some(at) = open.pop() {
            for &later in &self.steps[at].dependents {
                let is_redriven = self.steps[later].is_redriven && self.may_read[self.steps[later].kind];
                if !missing.contains_key(&later) && (is_redriven || self.is_blocked(later)) {
                    missing.insert(later, self.dead_members(later).count());
                    open.push(later);
                }
            }
        }
        // This is Kahn's topological sort, one level at a time.
        let (mut resumed, mut level) = (Vec::new(), causes);
        level.retain(|at| !self.is_stranded(*at));
        while !level.is_empty() {
            let dependents = level.iter().flat_map(|at| &self.steps[*at].dependents).copied();
            let is_ready = |later: &usize| {
                let Some(count) = missing.get_mut(later) else { return false };
                *count -= 1;
                *count == 0
                    && self.is_dead(*later)
                    && self.may_redrive[self.steps[*later].kind]
                    && self.can_succeed(*later)
            };
            level = dependents.filter(is_ready).collect();
            // One command redrives the steps of one queue.
            level.sort_by_key(|at| self.steps.queue(*at));
            resumed.extend(&level);
        }
        let held = missing.keys().filter(|at| self.is_dead(**at)).count() - resumed.len();
        Plan { waiting: missing.into_keys().collect(), resumed, held }
    }

    fn dead_members(&self, at: usize) -> impl Iterator<Item = usize> {
        self.steps[at].members.iter().copied().filter(|member| self.is_dead(*member))
    }

    /// Whether none of a step's members is cancelled, deleted or unknown, which would fail it again.
    fn can_succeed(&self, at: usize) -> bool {
        self.steps[at].members.iter().all(|&member| {
            let step = &self.steps[member];
            self.is_dead(member)
                || self.may_read[step.kind]
                    && !matches!(step.status, Status::Failed | Status::Cancelled | Status::Unknown)
        })
    }
}
