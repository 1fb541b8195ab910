//! Answers a motion, in which a node asks whether it may deliver a grouped job. `mod.rs` defines the terms.
//!
//! The voter names the jobs that come first, and sends ASKAGAIN when one of them has ended. For a strict group it also
//! keeps a *group record* of the last job that it has agreed to, so that a node which has missed an acknowledgement cannot
//! deliver an old job after a later one. The record is stored as an outcome (`store/outcomes.rs`), and so survives a
//! restart.
//!
//! `Motion::place` is the job's sequence number in its group.

use std::collections::{BTreeMap, BTreeSet};

use super::rules::{self, Agreed, BARRIER_MOTION};
use super::tokens::last_token_of;
use super::{GroupLine, votes};
use crate::bus::{Ballot, Counts, GroupMessage, Motion, Verdict};
use crate::engine::api::{Effects, Hold};
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::replication::add_variants::quorum;
use crate::engine::replication::ownership;
use crate::engine::runtime::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::job_table::groups::{GroupEntry, GroupId};
use crate::engine::store::queue::groups::Stage;
use crate::engine::store::sequence::{GroupRecordId, LastTurn};
use crate::types::extras::{PLACE, TOKEN};
use crate::types::{Extras, JobId, Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// A vote to which this node has answered with jobs that come first.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlockedVote {
    /// The node that has called the vote.
    node: NodeId,
    token: u64,
    /// The position of the vote's job in its group.
    position: GroupEntry,
    /// Whether the job is a barrier, which only earlier jobs block.
    is_barrier: bool,
    /// How many jobs the ballot has named; at least one.
    jobs_ahead: usize,
}

/// The votes that wait for the end of jobs which this node holds. For each group and node, it has at most one vote on a
/// barrier and one on another job.
pub(super) type BlockedVotes = BTreeMap<GroupId, Vec<BlockedVote>>;

/// The groups in which the lease of a later job blocks an earlier job, by the time of their next check. They need a
/// timer because the expiry of a lease does not mark its group as changed.
pub(super) type LeaseChecks = BTreeSet<(UnixMillis, GroupId)>;

const LEASE_CHECK_INTERVAL: Millis = Millis(1000);
/// The maximum number of groups that one run of background work checks.
const LEASE_CHECKS_PER_RUN: usize = 1000;

impl Delivery {
    /// Returns this node's ballot on the motion of `caller`, which may be this node.
    pub(super) fn vote_on(
        &mut self,
        local: &mut Local,
        caller: NodeIndex,
        motion: &Motion,
        out: &mut Effects,
    ) -> Ballot {
        local.store.group_clock.observe(motion.token);
        let mut ahead = Vec::new();
        let verdict = if is_taken(&local.store, motion.job) {
            send_job_state(local, caller, motion.job, out);
            Verdict::Taken
        } else {
            ahead = self.collect_jobs_ahead(local, caller, motion);
            // The token of a blocked job is not recorded. The caller sees from `ahead` that the vote has failed.
            if ahead.len() < rules::blocking_count(motion) {
                try_to_agree(&mut local.store, motion)
            } else {
                Verdict::Open
            }
        };
        Ballot { token: motion.token, clock: local.store.group_clock.get(), verdict, ahead }
    }

    /// Returns the jobs that come before the job of a motion, but no more than it takes to block that job. Records that
    /// the caller waits for their end, and restarts this node's own votes on later jobs.
    fn collect_jobs_ahead(&mut self, local: &mut Local, caller: NodeIndex, motion: &Motion) -> Vec<JobId> {
        let Some(queue_id) = local.store.queues.find(&motion.queue) else { return Vec::new() };
        let group = local.store.jobs.groups().group(queue_id, &motion.group);
        let position = group.search_key(motion.place, &motion.job);
        let is_barrier = motion.in_flight == BARRIER_MOTION;
        if caller != NodeIndex::MYSELF {
            restart_later_vote(&mut local.store, position, motion, GroupLine::Barriers);
            // A barrier does not block the later jobs of the other line.
            if !is_barrier {
                restart_later_vote(&mut local.store, position, motion, GroupLine::OtherJobs);
            }
        }
        let ahead = ahead_of(&local.store, position, is_barrier).take(rules::blocking_count(motion));
        let ahead: Vec<JobId> = ahead.map(|job| local.store.jobs[job].id).collect();
        if !ahead.is_empty() {
            let node = local.nodes.id(caller);
            let blocked = self.grouping.blocked.entry(group).or_default();
            blocked.retain(|vote| (vote.node, vote.is_barrier) != (node, is_barrier));
            blocked.push(BlockedVote {
                node,
                token: motion.token,
                position,
                is_barrier,
                jobs_ahead: ahead.len(),
            });
            self.schedule_lease_check(&mut local.store, group);
        }
        ahead
    }

    /// Schedules a check of a group if one of its blocked votes waits for the end of a lease.
    fn schedule_lease_check(&mut self, store: &mut Store, group: GroupId) {
        let mut blocked = self.grouping.blocked.get(&group).into_iter().flatten();
        if blocked.any(|vote| !vote.is_barrier && leased_from(store, vote.position).next().is_some()) {
            // Round up to a multiple of the interval, so that repeated calls add only one entry for the group.
            let at = UnixMillis((store.now.0 / LEASE_CHECK_INTERVAL.0 + 1) * LEASE_CHECK_INTERVAL.0);
            self.grouping.lease_checks.insert((at, group));
            store.agenda.work_by(at);
        }
    }

    /// Runs the [`LeaseChecks`] that are due.
    pub(in crate::engine::delivery) fn recheck_refusals(&mut self, local: &mut Local, out: &mut Effects) {
        for _ in 0..LEASE_CHECKS_PER_RUN {
            let Some(&(at, group)) =
                self.grouping.lease_checks.first().filter(|(at, _)| *at <= local.store.now)
            else {
                return;
            };
            self.grouping.lease_checks.remove(&(at, group));
            self.notify_refused_nodes(local, group, out);
            self.schedule_lease_check(&mut local.store, group);
        }
    }

    /// Sends ASKAGAIN for each blocked vote of a group that now has fewer jobs ahead than this node's ballot named.
    pub(super) fn notify_refused_nodes(&mut self, local: &mut Local, group: GroupId, out: &mut Effects) {
        let Some(blocked) = self.grouping.blocked.remove(&group) else { return };
        let (still_blocked, outdated): (Vec<BlockedVote>, _) = blocked.into_iter().partition(|vote| {
            ahead_of(&local.store, vote.position, vote.is_barrier).nth(vote.jobs_ahead - 1).is_some()
        });
        if !still_blocked.is_empty() {
            self.grouping.blocked.insert(group, still_blocked);
        }
        for BlockedVote { node, token, .. } in outdated {
            if node == local.nodes.me() {
                self.drop_vote(&mut local.store, token);
            } else if let Some(node) = local.nodes.find_member(&node) {
                quorum::send_group_message(
                    local,
                    NodeSet::only(node),
                    &GroupMessage::AskAgain { token },
                    out,
                );
            }
        }
    }
}

/// Discards this node's vote or grant for the head of `line`, if another node's motion is for an earlier job, or for the
/// same job with a higher token. The ballots that this node has collected may be older than that job or motion.
fn restart_later_vote(store: &mut Store, position: GroupEntry, motion: &Motion, line: GroupLine) {
    if let Some(queue) = store.queues.queue(position.group.queue)
        && let Some(head) = line.head(queue, position.group)
        && head.entry >= position
        && matches!(head.stage, Stage::Asked(_) | Stage::Granted { .. })
        && (store.jobs[head.entry.job].id != motion.job
            || last_token_of(store, head.entry.job) < motion.token)
    {
        votes::set_stage(store, head.entry.job, Stage::Ready);
    }
}

/// Whether a job has ended, or a worker of this node has it.
fn is_taken(store: &Store, id: JobId) -> bool {
    store.has_ended(&id) || store.jobs.find(&id).is_some_and(|index| store.jobs[index].is_leased(store.now))
}

/// Informs the caller of a vote of the end or the lease of its taken job.
fn send_job_state(local: &mut Local, caller: NodeIndex, id: JobId, out: &mut Effects) {
    // `live_job` itself answers for a job that has ended.
    if let Some(index) = ownership::live_job(local, caller, id, out) {
        local.store.add_holders(index, NodeSet::only(caller));
        local.store.announce(index, Counts::NONE);
    }
}

/// Returns the jobs that block a job at `position`: the unfinished earlier jobs and, except for a barrier, the later
/// jobs that workers of this node already have.
pub(super) fn ahead_of(
    store: &Store,
    position: GroupEntry,
    is_barrier: bool,
) -> impl Iterator<Item = JobIndex> {
    let later = (!is_barrier).then(|| leased_from(store, position));
    store.jobs.groups().before(position).chain(later.into_iter().flatten())
}

/// Returns the jobs at or after `position` in its group that workers of this node have.
fn leased_from(store: &Store, position: GroupEntry) -> impl Iterator<Item = JobIndex> {
    store.jobs.groups().begun_from(position).filter(|job| store.jobs[*job].is_leased(store.now))
}

/// Whether this node has released a later job of the same group to its workers before this job.
pub(super) fn is_overtaken_here(store: &Store, index: JobIndex) -> bool {
    store
        .jobs
        .group_entry(index)
        .is_some_and(|entry| store.jobs.groups().begun_from(entry).any(|job| job != index))
}

/// Returns the verdict on a job that is neither taken nor blocked. Unless the motion's token is too low, records it as the
/// job's latest token, and in the group record if the queue is strict.
fn try_to_agree(store: &mut Store, motion: &Motion) -> Verdict {
    let index = store.jobs.find(&motion.job);
    // Only the motions of a strict queue ask to be remembered.
    let record_id = (motion.remember > Millis(0)).then(|| GroupRecordId::new(&motion.queue, &motion.group));
    let last = record_id.map_or(LastTurn::default(), |id| store.outcomes.last_turn(id));
    let job_token = index.and_then(|index| store.jobs.extras_at(index).number(TOKEN));
    let agreed =
        Agreed { token: last.token.max(job_token.unwrap_or(0)), sequence_number: last.sequence_number };
    let verdict = rules::verdict(motion, agreed);
    if verdict == Verdict::LowToken {
        // The ballot carries the clock, so the caller's next token is high enough.
        store.group_clock.observe(agreed.token);
        return verdict;
    }
    if let Some(index) = index {
        store.jobs.set_extra(index, TOKEN, &motion.token.to_le_bytes());
    }
    if let Some(id) = record_id.map(GroupRecordId::outcome_id) {
        let mut extras = Extras::NONE;
        extras.set(PLACE, &last.sequence_number.max(motion.place).to_le_bytes());
        extras.set(TOKEN, &motion.token.to_le_bytes());
        store.put_outcome(id, last.until.max(store.now + motion.remember), extras);
        // Do not send the ballot before the record is as durable as the AOF policy requires.
        store.journal.hold_replies(Hold::Policy);
    }
    verdict
}
