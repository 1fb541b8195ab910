//! Checks fencing tokens. A worker gets a token with each delivery, and presents it with later commands, so that a
//! worker whose job was redelivered can be refused.
//!
//! In a group the token is the number of the vote that allowed the delivery (`votes.rs`). Outside groups it is the number
//! of the attempt, which every holder knows from the job's counters.

use crate::engine::api::policy::values::GroupOrder;
use crate::engine::runtime::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::sequence::GroupRecordId;
use crate::types::attempts::{self, FailureCause};
use crate::types::extras::{GROUP, HISTORY, PLACE, TOKEN};
use crate::types::ownership::Stage;

/// What a worker presents its token for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenUse {
    /// To renew its lease, with WORKING.
    Renewal,
    /// For anything that needs no running lease, such as ACKJOB or NACK.
    Other,
}

/// Whether a worker with this token may still act on a job, because no other worker can have got the job since. The job
/// must not have ended.
pub(crate) fn is_token_current(store: &Store, index: JobIndex, token: u64, usage: TokenUse) -> bool {
    let (job, renews) = (&store.jobs[index], usage == TokenUse::Renewal);
    if store.jobs.group_entry(index).is_some() {
        let last = last_token_of(store, index);
        // A higher token comes from a vote that this node has missed, so it is current too.
        return last < token || last == token && !(renews && was_nacked(store, index));
    }
    // While the job waits here, the worker of the previous attempt is still its last worker, but has no lease to renew.
    let accepts_previous_attempt =
        !renews && matches!(job.stage(), Stage::Waiting | Stage::BackingOff | Stage::HandingOff);
    // Outside groups, a token is the number of its attempt. The token 0 stands for none.
    let previous_attempt = store.jobs.earlier_attempts(index);
    let (is_of_current_attempt, is_of_previous_attempt) =
        (token > previous_attempt, token == previous_attempt);
    token == 0 || is_of_current_attempt || (is_of_previous_attempt && accepts_previous_attempt)
}

/// Returns the highest token of a grouped job that this node knows, or 0 if it knows none.
pub(super) fn last_token_of(store: &Store, index: JobIndex) -> u64 {
    let job = &store.jobs[index];
    let extras = store.jobs.extras_at(index);
    let job_token = extras.number(TOKEN).unwrap_or(0);
    let policy = store.queues.policy(job.queue);
    let has_group_record = policy.group_order == GroupOrder::Strict && policy.group_in_flight == 1;
    let Some(group) = extras.get(GROUP).filter(|_| has_group_record) else { return job_token };
    // The token in the job does not survive a restart, but the one in the group's record (`voter.rs`) does.
    let last = store.outcomes.last_turn(GroupRecordId::new(store.queues.name(job.queue), group));
    // The record's token counts only if the record is about this job. `PLACE` is the job's sequence number.
    if extras.number(PLACE) == Some(last.sequence_number) { job_token.max(last.token) } else { job_token }
}

/// Whether a job waits because its last worker has sent NACK. A renewal that the worker sent just before must not lease
/// the job again.
fn was_nacked(store: &Store, index: JobIndex) -> bool {
    let history = store.jobs.extras_at(index).get(HISTORY).unwrap_or_default();
    match (attempts::entries(history).last().map(|failure| failure.cause), store.jobs[index].stage()) {
        (Some(FailureCause::Nack), Stage::Waiting | Stage::BackingOff) => true,
        // NACK with NOCOUNT leaves no entry in the history.
        (None, Stage::BackingOff) => true,
        _ => false,
    }
}
