//! Works out from the nodes' views of a chain of IDs what has become of its first job. `mod.rs` defines the terms.
//!
//! In the chain, jobs and their dead letters alternate. It is followed for as long as each job is dead and its dead
//! letter is gone. Say that a job was dead-lettered and redriven, and that the redriven job is running. The finding is
//! then that running job, or the dead first job if the request does not follow redrives.

use super::views::{View, chain};
use crate::engine::api::reply::{JobDetails, StatusReport};
use crate::engine::local::Local;
use crate::engine::store::derived::dead_letter_source;
use crate::engine::store::outcomes::Outcome;
use crate::types::extras::{DEAD_LETTER, ENDED, ENDED_IN, Pairs};
use crate::types::job_view::JobStatus;
use crate::types::{EndReason, Extras, JobId, NodeSet, attempts};

/// The latest job of a chain of which anything is known.
#[derive(Clone, Copy, Debug)]
pub(super) enum Finding<'a> {
    /// A job that is not dead.
    Job(&'a View),
    /// The dead letter of the job `id`, which waits for a redrive. The job's own outcome may be gone.
    Letter {
        id: JobId,
        outcome: Option<&'a View>,
        letter: &'a View,
    },
    /// A dead job without a dead letter. A node that has not answered may have that, or a redriven job.
    Dead(&'a View),
    Nothing,
}

impl<'a> Finding<'a> {
    /// Follows the chain of `first`, using the best view of each ID. `follows` says whether to continue with redriven
    /// jobs.
    pub(super) fn of(first: JobId, follows: bool, best: impl Fn(JobId) -> Option<&'a View>) -> Finding<'a> {
        let (mut ids, mut finding) = (chain(first, follows), Finding::Nothing);
        while let Some(id) = ids.next() {
            let job = best(id);
            match job {
                // A dead letter that is moved to another queue gets the ID that a redrive would give it.
                Some(job) if id != first && !job.may_be_redriven() => break,
                Some(job) if !job.is_dead() => return Finding::Job(job),
                _ => {}
            }
            if let Some(letter) = ids.next().and_then(&best).filter(|letter| !letter.has_ended()) {
                return Finding::Letter { id, outcome: job, letter };
            }
            finding = job.map_or(finding, Finding::Dead);
        }
        finding
    }

    /// Returns the view on which the finding rests: that of the job, or of its dead letter. The finding is final if
    /// that view is conclusive.
    pub(super) fn basis(self) -> Option<&'a View> {
        match self {
            Finding::Job(view) | Finding::Letter { letter: view, .. } => Some(view),
            Finding::Dead(_) | Finding::Nothing => None,
        }
    }

    pub(super) fn report(self, local: &Local) -> Option<StatusReport> {
        let report = |job: JobDetails, status, attempt| StatusReport {
            job,
            status,
            attempt,
            letter: None,
            worker: None,
            with_worker: false,
            silent: 0,
            members: None,
            why: None,
            silent_about_queue: 0,
        };
        Some(match self {
            Finding::Job(View { details, status, worker, .. })
            | Finding::Dead(View { details, status, worker, .. }) => {
                let failures = attempts::failed_deliveries(details.nacks.into(), &details.extras);
                let attempt = failures.saturating_add((*status == JobStatus::Running).into());
                StatusReport { worker: worker.clone(), ..report(details.clone(), *status, attempt) }
            }
            Finding::Letter { id, outcome, letter: View { details: letter, .. } } => {
                let job = outcome
                    .map_or_else(|| outcome_from_letter(local, id, letter), |view| view.details.clone());
                StatusReport {
                    letter: Some(letter.clone()),
                    ..report(job, JobStatus::Failed, deliveries_before(letter))
                }
            }
            Finding::Nothing => return None,
        })
    }
}

/// Returns those of the `missing` nodes that may have a job which no other node knows. A failed node's jobs are with
/// the other holders, unless it has added them without replicas.
pub(super) fn may_know(local: &Local, missing: NodeSet, job: JobId) -> NodeSet {
    missing.filter(|node| local.nodes.possible_holders().contains(node) || job.is_from(&local.nodes.id(node)))
}

/// Whether a job that no node has reported in its `round`th round may still exist. An at-most-once job has no replicas,
/// so it can move from a node that answers late to one that has answered early.
pub(super) fn may_have_been_missed(job: JobId, round: u8) -> bool {
    !job.is_at_least_once() && round == 1
}

/// Returns the details of a dead job that has left no outcome.
fn outcome_from_letter(local: &Local, id: JobId, letter: &JobDetails) -> JobDetails {
    let queue = dead_letter_source(&letter.extras).unwrap_or_default();
    let extras = Extras::of(&[(ENDED, EndReason::Dead.word().as_bytes()), (ENDED_IN, queue)]);
    local.outcome_details(id, &Outcome { until: local.store.now + letter.ttl, extras })
}

/// Returns how often the job of a dead letter was delivered.
fn deliveries_before(letter: &JobDetails) -> u32 {
    let mut origin = Pairs::new(letter.extras.get(DEAD_LETTER).unwrap_or_default());
    origin
        .find(|(name, _)| *name == b"deliveries")
        .and_then(|(_, count)| str::from_utf8(count).ok()?.parse().ok())
        .unwrap_or(0)
}
