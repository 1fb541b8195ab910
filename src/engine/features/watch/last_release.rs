//! Translates between ASKFATES and FATES and the messages that nodes of 0.13.0 have instead, for a rolling upgrade.
//!
//! Such a node sends outcomes as TRACE, which the store keeps for a watched job. It answers ASKJOBS with JOBSTATES, and reports a
//! change with JOBSTATES or JOBLEFT.

use super::{UNASKED, fate};
use crate::bus::Message;
use crate::engine::api::Effects;
use crate::engine::local::Local;
use crate::engine::replication::ends::outcome::{announce_outcome, known_end};
use crate::engine::store::Store;
use crate::engine::store::dependencies::Subscribers;
use crate::engine::store::outcomes::SHORT_KEEP;
use crate::types::batch::Curiosity;
use crate::types::extras::CREATED_AT;
use crate::types::{EndReason, Extras, JobId, NodeIndex, NodeSet};

/// The round of an ASKJOBS that only extends the life of outcomes, which the holders of a callback now do by themselves.
const RENEWAL: u64 = 1;

/// Jobs with their encoded fates.
type Reports = Vec<(JobId, Vec<u8>)>;

/// Sends the request of a round.
pub(super) fn ask(
    local: &mut Local,
    nodes: NodeSet,
    round: u64,
    jobs: &[(JobId, Curiosity)],
    out: &mut Effects,
) {
    if !nodes.is_empty() {
        let jobs = Vec::from_iter(jobs.iter().map(|(job, _)| *job));
        local.nodes.send_if_supported(nodes, &Message::AskEnds { jobs: jobs.clone() }, out);
        local.nodes.send_if_supported(nodes, &Message::AskJobs { round, jobs }, out);
    }
}

/// Reports that a subscribed job has ended or left.
pub(super) fn report_change(local: &mut Local, nodes: NodeSet, job: JobId, out: &mut Effects) {
    if nodes.is_empty() {
        return;
    }
    announce_outcome(local, nodes, job, out);
    // The receiver must confirm the end of a removed job, since the same command may remove the job that waits for it.
    let message = match known_end(&local.store, &job) {
        None | Some(EndReason::Deleted | EndReason::Cancelled | EndReason::Purged) => {
            Message::JobLeft { job }
        }
        Some(_) => job_states(&local.store, UNASKED, Vec::new(), vec![job]),
    };
    local.nodes.send_if_supported(nodes, &message, out);
}

/// Answers a request, or returns the round and the jobs of the FATES that a message stands for.
pub(super) fn on_message(
    local: &mut Local,
    sender: NodeIndex,
    message: Message<'_>,
    out: &mut Effects,
) -> Option<(u64, Reports)> {
    let to_ask_again =
        |jobs: Vec<JobId>| Some((UNASKED, jobs.into_iter().map(|job| (job, Vec::new())).collect()));
    match message {
        Message::JobLeft { job } => return to_ask_again(vec![job]),
        Message::JobStates { round: UNASKED, ended, .. } => return to_ask_again(ended),
        Message::JobStates { round, unfinished, .. } => {
            let open = Extras::NONE.with(CREATED_AT, &local.store.now.0.to_le_bytes());
            return Some((round, unfinished.into_iter().map(|job| (job, open.bytes().to_vec())).collect()));
        }
        Message::AskEnd { job } => answer_with_outcomes(local, sender, vec![job], out),
        Message::AskEnds { jobs } => answer_with_outcomes(local, sender, jobs, out),
        Message::AskJobs { round, jobs } if round != RENEWAL => {
            let (unfinished, mut ended) = subscribe(&mut local.store, sender, jobs);
            ended.retain(|id| {
                local.store.outcomes.get(id).is_some() || fate::remembered_end(&local.store, id).is_some()
            });
            let message = job_states(&local.store, round, unfinished, ended);
            local.nodes.send_if_supported(NodeSet::only(sender), &message, out);
        }
        _ => {}
    }
    None
}

fn answer_with_outcomes(local: &mut Local, sender: NodeIndex, jobs: Vec<JobId>, out: &mut Effects) {
    let (to, (open, others)) = (NodeSet::only(sender), subscribe(&mut local.store, sender, jobs));
    for job in others {
        let implied = local.store.jobs.find(&job).and_then(|index| local.store.jobs.implied_outcome(index));
        match implied.filter(|_| local.store.outcomes.get(&job).is_none()) {
            Some(extras) => {
                local.nodes.send_if_supported(to, &Message::Trace { job, left: SHORT_KEEP, extras }, out)
            }
            None => announce_outcome(local, to, job, out),
        }
    }
    if !open.is_empty() {
        local.nodes.send_if_supported(to, &Message::OpenJobs { jobs: open }, out);
    }
}

/// Subscribes a node to those of the jobs that are unfinished here. Returns them, and the others.
fn subscribe(store: &mut Store, node: NodeIndex, jobs: Vec<JobId>) -> (Vec<JobId>, Vec<JobId>) {
    let (open, others): (Vec<_>, _) = jobs.into_iter().partition(|id| store.jobs.find_live(id).is_some());
    open.iter().for_each(|id| store.outcomes.dependencies.subscribe(*id, Subscribers::only(node)));
    (open, others)
}

fn job_states(store: &Store, round: u64, unfinished: Vec<JobId>, ended: Vec<JobId>) -> Message<'static> {
    let successors = ended.iter().filter_map(|id| Some((*id, store.successor_after(id)?))).collect();
    Message::JobStates { round, unfinished, ended, successors }
}
