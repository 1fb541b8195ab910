//! What a node answers when it is asked whether the turn of a grouped job has come.
//!
//! The node names the jobs that come first, and tells the asking node when one of them has ended. Of a strict group it also
//! remembers the last job that it has agreed to. So a node that missed an acknowledgement cannot deliver an old job behind a later
//! one. That memory is an outcome (`outcomes.rs`), and survives a restart like other outcomes.

use std::collections::{BTreeMap, BTreeSet};

use super::{BARRIER_MOTION, last_token_of, votes};
use crate::bus::{Ballot, Counts, GroupWord, Motion, Verdict};
use crate::engine::api::{Effects, Hold};
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::replication::{ownership, quorum};
use crate::engine::runtime::JobIndex;
use crate::engine::store::Store;
use crate::engine::store::job_table::groups::{GroupId, Member};
use crate::engine::store::queue::groups::Stage;
use crate::engine::store::sequence::{LastTurn, group_record_id};
use crate::types::extras::{PLACE, TOKEN};
use crate::types::{Extras, JobId, Millis, NodeId, NodeIndex, NodeSet, UnixMillis};

/// A node that was told of jobs which come before its own.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asker {
    node: NodeId,
    token: u64,
    position: Member,
    /// Whether only earlier jobs count.
    is_barrier: bool,
    /// How many jobs the node was told of.
    ahead: usize,
}

/// The nodes that wait for the end of jobs that this node holds, each once for a group's barriers and once for its other jobs.
pub(crate) type Refused = BTreeMap<GroupId, Vec<Asker>>;

/// The groups in which a lease holds up an earlier job, by the time of the next look. The end of a lease does not change its group.
pub(crate) type Rechecks = BTreeSet<(UnixMillis, GroupId)>;

const RECHECK_EVERY: Millis = Millis(1000);
const RECHECKS_PER_ROUND: usize = 1000;

impl Delivery {
    /// This node's answer to a node, which may be this one.
    pub(super) fn vote_on(
        &mut self,
        local: &mut Local,
        asker: NodeIndex,
        motion: &Motion,
        out: &mut Effects,
    ) -> Ballot {
        local.store.group_clock.observe(motion.token);
        let mut ahead = Vec::new();
        let verdict = if is_taken(local, asker, motion.job, out) {
            Verdict::Taken
        } else {
            ahead = self.jobs_ahead(local, asker, motion);
            if ahead.len() < limit_of(motion) { agree(&mut local.store, motion) } else { Verdict::Open }
        };
        Ballot { token: motion.token, clock: local.store.group_clock.get(), verdict, ahead }
    }

    /// The jobs that come first, as many as matter. Notes that the asking node waits for their end.
    fn jobs_ahead(&mut self, local: &mut Local, asker: NodeIndex, motion: &Motion) -> Vec<JobId> {
        let Some(name) = local.store.queues.find(&motion.queue) else { return Vec::new() };
        let group = local.store.jobs.groups().group(name, &motion.group);
        let position = group.position(motion.place, &motion.job);
        let is_barrier = motion.in_flight == BARRIER_MOTION;
        if asker != NodeIndex::MYSELF {
            restart_later_vote(&mut local.store, position, motion, true);
            if !is_barrier {
                restart_later_vote(&mut local.store, position, motion, false);
            }
        }
        let ahead = ahead_of(&local.store, position, is_barrier).take(limit_of(motion));
        let ahead: Vec<JobId> = ahead.map(|job| local.store.jobs[job].id).collect();
        if !ahead.is_empty() {
            let node = local.nodes.id(asker);
            let askers = self.grouping.refused.entry(group).or_default();
            askers.retain(|asker| (asker.node, asker.is_barrier) != (node, is_barrier));
            askers.push(Asker { node, token: motion.token, position, is_barrier, ahead: ahead.len() });
            self.watch_leases(&mut local.store, group);
        }
        ahead
    }

    /// Plans a recheck of a group if a refused node waits for the end of a lease.
    fn watch_leases(&mut self, store: &mut Store, group: GroupId) {
        let mut askers = self.grouping.refused.get(&group).into_iter().flatten();
        if askers.any(|asker| !asker.is_barrier && leased_from(store, asker.position).next().is_some()) {
            // Whole periods, so that a group has one entry.
            let at = UnixMillis((store.now.0 / RECHECK_EVERY.0 + 1) * RECHECK_EVERY.0);
            self.grouping.rechecks.insert((at, group));
            store.agenda.work_by(at);
        }
    }

    pub(crate) fn recheck_refusals(&mut self, local: &mut Local, out: &mut Effects) {
        for _ in 0..RECHECKS_PER_ROUND {
            let Some(&(at, group)) = self.grouping.rechecks.first().filter(|(at, _)| *at <= local.store.now)
            else {
                return;
            };
            self.grouping.rechecks.remove(&(at, group));
            self.notify_refused_nodes(local, group, out);
            self.watch_leases(&mut local.store, group);
        }
    }

    /// A group has changed: the nodes whose jobs have fewer jobs ahead than they were told shall ask again.
    pub(super) fn notify_refused_nodes(&mut self, local: &mut Local, group: GroupId, out: &mut Effects) {
        let Some(askers) = self.grouping.refused.remove(&group) else { return };
        let (waiting, freed): (Vec<Asker>, _) = askers.into_iter().partition(|asker| {
            ahead_of(&local.store, asker.position, asker.is_barrier).nth(asker.ahead - 1).is_some()
        });
        if !waiting.is_empty() {
            self.grouping.refused.insert(group, waiting);
        }
        for Asker { node, token, .. } in freed {
            if node == local.nodes.me() {
                self.drop_vote(&mut local.store, token);
            } else if let Some(node) = local.nodes.find_member(&node) {
                quorum::send_group_message(local, NodeSet::only(node), &GroupWord::AskAgain { token }, out);
            }
        }
    }
}

/// So many jobs ahead hold the job back.
fn limit_of(motion: &Motion) -> usize {
    if motion.in_flight == BARRIER_MOTION { 1 } else { motion.in_flight.into() }
}

/// Another node's job may be younger than the answers that this node has collected for the head of one of the group's lines.
fn restart_later_vote(store: &mut Store, position: Member, motion: &Motion, of_barrier: bool) {
    if let Some(queue) = store.queues.queue(position.group.queue)
        && let Some(head) = queue.head_of(position.group, of_barrier)
        && head.member >= position
        && matches!(head.stage, Stage::Asked(_) | Stage::Granted(..))
        && (store.jobs[head.member.job].id != motion.job
            || last_token_of(store, head.member.job) < motion.token)
    {
        votes::set_stage(store, head.member.job, Stage::Ready);
    }
}

/// Whether the job is over, or a worker of this node has it. Tells the asking node which of the two.
fn is_taken(local: &mut Local, asker: NodeIndex, id: JobId, out: &mut Effects) -> bool {
    let index = local.store.jobs.find(&id);
    let is_taken = local.store.has_ended(&id)
        || index.is_some_and(|index| local.store.jobs[index].is_leased(local.store.now));
    if is_taken && let Some(index) = ownership::live_job(local, asker, id, out) {
        local.store.add_holders(index, NodeSet::only(asker));
        local.store.announce(index, Counts::NONE);
    }
    is_taken
}

/// The unfinished jobs before a position, and except for a barrier the later jobs that workers of this node have already.
fn ahead_of(store: &Store, position: Member, is_barrier: bool) -> impl Iterator<Item = JobIndex> {
    let later = (!is_barrier).then(|| leased_from(store, position));
    store.jobs.groups().before(position).chain(later.into_iter().flatten())
}

fn leased_from(store: &Store, position: Member) -> impl Iterator<Item = JobIndex> {
    store.jobs.groups().begun_from(position).filter(|job| store.jobs[*job].is_leased(store.now))
}

/// Whether this node has let a later job of the same group go before this job.
pub(super) fn is_overtaken_here(store: &Store, index: JobIndex) -> bool {
    store
        .jobs
        .member(index)
        .is_some_and(|member| store.jobs.groups().begun_from(member).any(|job| job != index))
}

/// Takes the token as the job's latest one, unless this node knows a higher token.
fn agree(store: &mut Store, motion: &Motion) -> Verdict {
    let index = store.jobs.find(&motion.job);
    let outcome = (motion.remember > Millis(0)).then(|| group_record_id(&motion.queue, &motion.group));
    let last = outcome.map_or(LastTurn::default(), |outcome| store.outcomes.last_turn(&outcome));
    let of_job = index.and_then(|index| store.jobs.extras_at(index).number(TOKEN));
    let highest = last.token.max(of_job.unwrap_or(0));
    if motion.token <= highest {
        store.group_clock.observe(highest);
        return Verdict::LowToken;
    }
    if let Some(index) = index {
        store.jobs.set_extra(index, TOKEN, &motion.token.to_le_bytes());
    }
    let Some(outcome) = outcome else { return Verdict::Open };
    let mut extras = Extras::NONE;
    extras.set(PLACE, &last.sequence_number.max(motion.place).to_le_bytes());
    extras.set(TOKEN, &motion.token.to_le_bytes());
    store.put_outcome(outcome, last.until.max(store.now + motion.remember), extras);
    store.journal.hold_replies(Hold::Policy);
    // With several jobs in flight, a job that failed comes again behind later ones.
    if motion.place < last.sequence_number && motion.in_flight == 1 {
        Verdict::Overtaken
    } else {
        Verdict::Open
    }
}
