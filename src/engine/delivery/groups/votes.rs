//! Calls a vote when a worker wants a grouped job, and counts the ballots. `mod.rs` defines the terms.
//!
//! A vote moves the head of a group through its [`Stage`]s:
//!
//! | From | Event | To |
//! |---|---|---|
//! | `Ready` | a worker wants the job | `Asked`, or `Granted` if the job needs no vote |
//! | `Asked` | a ballot objects | `Refused` |
//! | `Asked` | a quorum has answered | as [`rules::decide`] says |
//! | `Granted` | the grant expires | `Asked`, up to [`MAX_RENEWALS`] times, and then `Ready` |
//! | `Asked`, `Refused` | the vote or its retry delay expires, or ASKAGAIN arrives | `Ready` |

use std::collections::BTreeSet;

use rand::Rng as _;

use super::rules::{self, Candidate, Decision, Objection, Turnout};
use super::tokens::last_token_of;
use super::vote_table::{Attempt, Vote};
use super::{GroupLine, voter};
use crate::bus::{Ballot, GroupMessage, Motion, Verdict};
use crate::engine::api::Effects;
use crate::engine::api::policy::values::GroupOrder;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::replication::add_variants::quorum;
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::Store;
use crate::engine::store::queue::groups::{Head, Stage};
use crate::engine::timeouts::{QUORUM_TIMEOUT, VOTE_LIFETIME, VOTE_RETENTION, VOTE_RETENTION_WITHOUT_TTL};
use crate::types::extras::{BARRIER, GROUP, TOKEN};
use crate::types::ttl::is_unlimited;
use crate::types::{ExpBackoff, Millis, NodeIndex, NodeSet, UnixMillis};

/// How often a strict vote is repeated for a job that no worker fetches. The worker that wanted the job may have taken
/// another one meanwhile, and must find this one granted when it returns.
const MAX_RENEWALS: u8 = 30;

/// The upper bound of the random delay before a vote is retried with a higher token.
const TOKEN_CONFLICT_BACKOFF: ExpBackoff = ExpBackoff::new(Millis(10), MAX_RETRY_DELAY);
/// The delay before a vote on a taken or blocked job is retried. ASKAGAIN usually ends it earlier.
const REFUSAL_BACKOFF: ExpBackoff = ExpBackoff::new(Millis(1000), MAX_RETRY_DELAY);
const MAX_RETRY_DELAY: Millis = Millis(16_000);

/// The maximum number of votes that one GETJOB starts, and of timers that one run of background work fires.
const MAX_VOTES_PER_CALL: usize = 1000;

/// Each time that this many votes in a row find their group blocked, a queue runs one more vote in parallel, up to
/// [`MAX_EXTRA_VOTES`]. A worker thus gets past many blocked groups in few round trips.
const BLOCKED_PER_EXTRA_VOTE: usize = 8;
const MAX_EXTRA_VOTES: usize = 128;

impl Delivery {
    /// Calls votes on the next grouped jobs of a queue: one for each blocked client, and `extra_jobs` more.
    #[cold]
    #[inline(never)]
    pub(in crate::engine::delivery) fn call_votes(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        extra_jobs: u64,
        out: &mut Effects,
    ) {
        let store = &mut local.store;
        // Revoke the expired grants. Their timers may not have fired, because timers are held back after a stall.
        while let Some(job) = store.queues.queue(queue_id).and_then(|queue| queue.lapsed_grant(store.now)) {
            set_stage(store, job, Stage::Ready);
        }
        let blocked = self.grouping.votes.blocked_in_a_row.get(&queue_id).copied().unwrap_or(0);
        let extra_votes = extra_jobs.min(MAX_VOTES_PER_CALL as u64) as usize
            + (blocked / BLOCKED_PER_EXTRA_VOTE).min(MAX_EXTRA_VOTES);
        while let Some(job) =
            local.store.queues.queue(queue_id).and_then(|queue| queue.next_to_vote_on(extra_votes, 0))
        {
            self.begin_vote(local, job, new_attempt(local, 0), out);
        }
    }

    /// Calls votes until a queue has a vote for each claimed job, and `ahead` more.
    pub(in crate::engine::delivery) fn call_votes_for_claims(
        &mut self,
        local: &mut Local,
        queue_id: QueueId,
        ahead: u32,
        out: &mut Effects,
    ) {
        self.call_votes(local, queue_id, 0, out);
        while let Some(job) =
            local.store.queues.queue(queue_id).and_then(|queue| queue.next_to_vote_on(0, ahead))
        {
            self.begin_vote(local, job, new_attempt(local, 0), out);
        }
    }

    /// Draws a token for the head of a group, and starts a vote on it. Grants the job at once if it needs no vote.
    fn begin_vote(&mut self, local: &mut Local, index: JobIndex, attempt: Attempt, out: &mut Effects) {
        debug_assert!(
            as_head(&local.store, index).is_some_and(|head| head.stage != Stage::Behind),
            "only a head that no local job blocks is voted on"
        );
        local.store.group_clock.observe(last_token_of(&local.store, index));
        let token = local.store.next_group_number();
        let job = &local.store.jobs[index];
        let policy = local.store.queues.policy(job.queue);
        let candidate = Candidate {
            order: policy.group_order,
            group_in_flight: policy.group_in_flight,
            is_barrier: local.store.jobs.extras_at(index).get(BARRIER).is_some(),
        };
        let may_be_blocked = || !local.nodes.is_alone() || voter::is_overtaken_here(&local.store, index);
        if !candidate.needs_vote(may_be_blocked) {
            local.store.jobs.set_extra(index, TOKEN, &token.to_le_bytes());
            return set_stage(&mut local.store, index, Stage::Granted { token, until: UnixMillis::NEVER });
        }
        let motion = Motion {
            queue: local.store.queues.name(job.queue).into(),
            group: local.store.jobs.extras(job).get(GROUP).unwrap_or_default().into(),
            job: job.id,
            place: local.store.jobs.group_entry(index).expect("only grouped jobs are heads").sequence_number,
            token,
            in_flight: candidate.motion_limit(),
            remember: match candidate.order {
                GroupOrder::Soft => Millis(0),
                // A missing member can return with an earlier job for as long as jobs live.
                GroupOrder::Strict if attempt.has_long_retention => {
                    let life = job.expires_at().since(local.store.now).max(policy.ttl.millis());
                    if is_unlimited(life) { VOTE_RETENTION_WITHOUT_TTL } else { life }
                }
                GroupOrder::Strict => VOTE_RETENTION,
            },
        };
        let vote = Vote {
            job: job.id,
            asked_at: local.store.now,
            attempt,
            due: local.store.now,
            answered: NodeSet::EMPTY,
            ahead: BTreeSet::new(),
            is_overtaken: false,
            is_blocked: false,
        };
        self.store_vote(local, token, vote, local.store.now + QUORUM_TIMEOUT);
        set_stage(&mut local.store, index, Stage::Asked(token));
        // This node votes first. If it objects, the other nodes need not be asked.
        let own_ballot = self.vote_on(local, NodeIndex::MYSELF, &motion, out);
        self.count_ballot(local, NodeIndex::MYSELF, own_ballot, out);
        if as_head(&local.store, index).is_some_and(|head| !matches!(head.stage, Stage::Refused(_))) {
            self.grouping.last_motion = token;
            send_motion(local, motion, out);
        }
    }

    /// Counts the ballot of a node, which may be this one. Ignores it if the vote is already decided or out of date.
    pub(super) fn count_ballot(
        &mut self,
        local: &mut Local,
        voter: NodeIndex,
        ballot: Ballot,
        out: &mut Effects,
    ) {
        let Ballot { token, clock, verdict, ahead } = ballot;
        local.store.group_clock.observe(clock);
        local.nodes.note_answer(voter);
        let Some((mut vote, head)) = self.take_vote(&mut local.store, token) else { return };
        if head.stage != Stage::Asked(token) {
            // The vote is already granted or refused. Put it back unchanged. A fetch may have waited for this ballot.
            local.store.signal(head.entry.group.queue);
            let due = vote.due;
            return self.store_vote(local, token, vote, due);
        }
        vote.answered.insert(voter);
        vote.ahead.extend(ahead);
        vote.is_overtaken |= verdict == Verdict::Overtaken;
        // The job must wait if this many earlier jobs of its group are unfinished.
        let jobs_that_block = if head.is_barrier {
            1
        } else {
            usize::from(local.store.queues.policy(head.entry.group.queue).group_in_flight)
        };
        match rules::objection(verdict, vote.ahead.len(), jobs_that_block) {
            Some(objection) => self.refuse(local, token, vote, head, objection),
            None => self.try_to_conclude(local, token, vote, head, out),
        }
    }

    /// Refuses the job of a running vote, and schedules the retry.
    fn refuse(&mut self, local: &mut Local, token: u64, mut vote: Vote, head: Head, objection: Objection) {
        debug_assert_eq!(head.stage, Stage::Asked(token));
        let delay = match objection {
            // If two nodes want the same job, a random delay lets one of them go first.
            Objection::LowToken => {
                Millis(1 + local.rt.rng.next_u64() % TOKEN_CONFLICT_BACKOFF.delay(head.refusals).0)
            }
            Objection::Taken | Objection::Blocked => REFUSAL_BACKOFF.delay(head.refusals),
        };
        vote.is_blocked = objection == Objection::Blocked;
        if vote.is_blocked {
            *self.grouping.votes.blocked_in_a_row.entry(head.entry.group.queue).or_default() += 1;
        }
        set_stage(&mut local.store, head.entry.job, Stage::Refused(token));
        self.store_vote(local, token, vote, local.store.now + delay);
    }

    /// Concludes a vote to which nobody has objected, if it has expired or has a quorum. Otherwise keeps waiting.
    fn try_to_conclude(&mut self, local: &mut Local, token: u64, vote: Vote, head: Head, out: &mut Effects) {
        debug_assert_eq!(head.stage, Stage::Asked(token));
        let (job, queue_id) = (head.entry.job, head.entry.group.queue);
        let order = local.store.queues.policy(queue_id).group_order;
        let expires_at = vote.asked_at + VOTE_LIFETIME;
        if expires_at <= local.store.now {
            return set_stage(&mut local.store, job, Stage::Ready);
        }
        quorum::note_timeouts(local, vote.answered, vote.asked_at);
        if !quorum::is_quorum(local, vote.answered, vote.attempt.started_at, order) {
            // Wait until the quorum timeout, and after that until the vote expires.
            let due = if vote.due > local.store.now { vote.due } else { expires_at };
            return self.store_vote(local, token, vote, due);
        }
        self.grouping.votes.blocked_in_a_row.remove(&queue_id);
        let turnout = Turnout {
            order,
            is_complete: vote.answered.contains_all(local.nodes.members()),
            is_overtaken: vote.is_overtaken,
            has_long_retention: vote.attempt.has_long_retention,
        };
        match rules::decide(turnout) {
            Decision::Grant => {
                set_stage(&mut local.store, job, Stage::Granted { token, until: UnixMillis::NEVER })
            }
            Decision::GrantUntilExpiry => {
                set_stage(&mut local.store, job, Stage::Granted { token, until: expires_at });
                self.store_vote(local, token, vote, expires_at);
            }
            Decision::Refuse => {
                set_stage(&mut local.store, job, Stage::Refused(token));
                self.store_vote(local, token, vote, expires_at);
            }
            Decision::RepeatWithLongRetention => {
                self.begin_vote(local, job, Attempt { has_long_retention: true, ..vote.attempt }, out);
            }
        }
    }

    /// Fires the timers of votes that are due.
    pub(in crate::engine::delivery) fn review_due_votes(&mut self, local: &mut Local, out: &mut Effects) {
        for _ in 0..MAX_VOTES_PER_CALL {
            let Some(token) = self.grouping.votes.next_due(local.store.now) else { return };
            let Some((vote, head)) = self.take_vote(&mut local.store, token) else { continue };
            match head.stage {
                Stage::Asked(_) => self.try_to_conclude(local, token, vote, head, out),
                Stage::Granted { .. } if vote.attempt.renewals < MAX_RENEWALS => {
                    let attempt = new_attempt(local, vote.attempt.renewals + 1);
                    self.begin_vote(local, head.entry.job, attempt, out);
                }
                _ => set_stage(&mut local.store, head.entry.job, Stage::Ready),
            }
        }
    }

    /// Discards a vote whose ballots are out of date. The next worker that wants the job starts a new one.
    pub(super) fn drop_vote(&mut self, store: &mut Store, token: u64) {
        if let Some((_, head)) = self.take_vote(store, token) {
            set_stage(store, head.entry.job, Stage::Ready);
        }
    }

    /// Removes a vote from the table. Returns it with its job's head if the head's stage still names its token.
    fn take_vote(&mut self, store: &mut Store, token: u64) -> Option<(Vote, Head)> {
        let vote = self.grouping.votes.remove(token)?;
        let head = as_head(store, store.jobs.find(&vote.job)?)?;
        let is_current = match head.stage {
            Stage::Asked(current) | Stage::Refused(current) | Stage::Granted { token: current, .. } => {
                current == token
            }
            Stage::Behind | Stage::Ready => false,
        };
        is_current.then_some((vote, head))
    }

    /// Puts a vote into the table, with its timer set to `due`.
    fn store_vote(&mut self, local: &mut Local, token: u64, vote: Vote, due: UnixMillis) {
        self.grouping.votes.insert(token, Vote { due, ..vote });
        local.store.agenda.work_by(due);
    }
}

/// Sends a motion to all other voters.
fn send_motion(local: &mut Local, motion: Motion, out: &mut Effects) {
    let voters = local.nodes.voters();
    quorum::send_group_message(local, voters, &GroupMessage::AskTurn(motion), out);
}

/// Starts an attempt. If some member cannot vote, the voters are at once asked to remember the vote until it may be back.
fn new_attempt(local: &Local, renewals: u8) -> Attempt {
    Attempt {
        started_at: local.store.now,
        has_long_retention: !local.nodes.voters().contains_all(local.nodes.members()),
        renewals,
    }
}

/// Returns a job's [`Head`] if it is the first waiting barrier of its group, or the first of its other waiting jobs.
fn as_head(store: &Store, job: JobIndex) -> Option<Head> {
    let group = store.jobs.group_entry(job)?.group;
    let queue = store.queues.queue(group.queue)?;
    let head_in = |line: GroupLine| line.head(queue, group).filter(|head| head.entry.job == job);
    head_in(GroupLine::OtherJobs).or_else(|| head_in(GroupLine::Barriers))
}

/// Moves the head of a group to another stage, and has its queue served at the end of the step.
pub(super) fn set_stage(store: &mut Store, job: JobIndex, stage: Stage) {
    debug_assert_ne!(stage, Stage::Behind, "only the queue decides that local jobs come first");
    let head = as_head(store, job).expect("callers have found the job as a head");
    let queue_id = head.entry.group.queue;
    if let Stage::Granted { .. } = stage {
        store.jobs.groups_mut().mark_begun(head.entry);
    }
    store.queues.open(queue_id, store.now).set_stage(head, stage, &store.jobs);
    store.signal(queue_id);
}
