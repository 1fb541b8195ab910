//! A worker wants a job of a group: this node asks all nodes whether the job's turn has come, and counts their answers.
//!
//! Each vote has a number, which becomes the token of the delivery. A vote counts only while the head of its group names that
//! number. So nobody has to cancel a vote when its job ends or moves.

use std::collections::{BTreeMap, BTreeSet};

use rand::Rng as _;

use super::{BARRIER_MOTION, last_token_of, voter};
use crate::bus::{Ballot, Features, GroupWord, Motion, Verdict};
use crate::engine::api::Effects;
use crate::engine::api::policy::values::GroupOrder;
use crate::engine::delivery::Delivery;
use crate::engine::local::Local;
use crate::engine::replication::quorum::{self, QUORUM_TIMEOUT};
use crate::engine::runtime::{JobIndex, QueueId};
use crate::engine::store::Store;
use crate::engine::store::queue::groups::{Head, Stage};
use crate::types::extras::{BARRIER, GROUP, TOKEN};
use crate::types::{ExpBackoff, JobId, Millis, NodeIndex, NodeSet, UnixMillis};

/// How long after the question the answers count. In a strict queue the job goes to a worker within this time, or not at all.
const VOTE_LIFETIME: Millis = Millis(2000);

/// How often a strict vote is repeated for a job that no worker fetches. The worker that wanted the job may have taken another
/// one meanwhile, and must find the job granted at its return.
const RENEWALS: u8 = 30;

/// The longest pause before a refused job is tried again. The node that refused usually says earlier when to ask again.
const LONGEST_PAUSE: Millis = Millis(16_000);

/// How long the nodes remember a strict vote that all members have heard.
const VOTE_RETENTION: Millis = Millis(60_000);

/// Most votes that one call begins or looks at.
const AT_ONCE: usize = 1000;

/// Voters tell when a job that waits behind others may go, so its retry only repairs a lost message. While no loss is suspected,
/// so many of these retries are made in each period, however many groups are blocked.
const RETRIES_PER_PERIOD: usize = 100;
const RETRY_PERIOD: Millis = Millis(400);

/// For so many refusals in a row a queue keeps one more vote open, up to a limit: a worker gets past many blocked groups in few
/// round trips.
const REFUSALS_PER_EXTRA_VOTE: usize = 8;
const MOST_EXTRA_VOTES: usize = 128;

#[derive(Debug)]
struct Vote {
    job: JobId,
    asked_at: UnixMillis,
    attempt: Attempt,
    due: UnixMillis,
    answered: NodeSet,
    /// The jobs that come first, at any node that has answered.
    ahead: BTreeSet<JobId>,
    /// Whether all members must answer, since a later job of the group has had its turn already.
    is_overtaken: bool,
    /// Whether the job was refused because of jobs ahead, whose end the voters will report.
    is_blocked: bool,
}

/// What a vote takes over from the vote before it.
#[derive(Clone, Copy, Debug)]
struct Attempt {
    since: UnixMillis,
    /// Whether the voters were told that members may be missing.
    is_partial: bool,
    renewals: u8,
}

/// The votes that this node has called, by their tokens.
#[derive(Debug, Default)]
pub(crate) struct Votes {
    by_token: BTreeMap<u64, Vote>,
    due: BTreeSet<(UnixMillis, u64)>,
    /// The due times of blocked votes.
    retries: BTreeSet<(UnixMillis, u64)>,
    /// When the current period of retries ends, and how many it has had.
    period: (UnixMillis, usize),
    /// How many votes each queue has had blocked since its last grant.
    refusals_in_a_row: BTreeMap<QueueId, usize>,
}

impl Votes {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.due.first().copied().into_iter().chain(self.next_retry()).min().map(|(at, _)| at)
    }

    /// Voters may have forgotten this node's blocked jobs, or told of their turn in vain. Their next retry is not limited.
    pub(super) fn expect_lost_messages(&mut self) {
        self.due.append(&mut self.retries);
    }

    fn next_retry(&self) -> Option<(UnixMillis, u64)> {
        let ((due, token), (period_end, retries)) = (*self.retries.first()?, self.period);
        Some((if retries >= RETRIES_PER_PERIOD { due.max(period_end) } else { due }, token))
    }

    /// The token of a vote that is due. The caller removes the vote.
    fn next_due(&mut self, now: UnixMillis) -> Option<u64> {
        if let Some((_, token)) = self.due.first().filter(|(at, _)| *at <= now) {
            return Some(*token);
        }
        let (_, token) = self.next_retry().filter(|(at, _)| *at <= now)?;
        let (end, retries) = self.period;
        self.period = if end <= now { (now + RETRY_PERIOD, 1) } else { (end, retries + 1) };
        Some(token)
    }

    fn timers(&mut self, vote: &Vote) -> &mut BTreeSet<(UnixMillis, u64)> {
        if vote.is_blocked { &mut self.retries } else { &mut self.due }
    }

    fn remove(&mut self, token: u64) -> Option<Vote> {
        let vote = self.by_token.remove(&token)?;
        _ = self.due.remove(&(vote.due, token)) || self.retries.remove(&(vote.due, token));
        Some(vote)
    }
}

impl Delivery {
    /// Calls votes on the next grouped jobs of a queue: one for each client that waits, and `others` more.
    #[cold]
    #[inline(never)]
    pub(crate) fn call_votes(&mut self, local: &mut Local, name: QueueId, others: u64, out: &mut Effects) {
        let store = &mut local.store;
        // Timers stand still after a pause of the process, so they have not ended the grants whose time is over.
        while let Some(job) = store.queues.queue(name).and_then(|queue| queue.lapsed_grant(store.now)) {
            set_stage(store, job, Stage::Ready);
        }
        let refusals = self.grouping.votes.refusals_in_a_row.get(&name).copied().unwrap_or(0);
        let others =
            others.min(AT_ONCE as u64) as usize + (refusals / REFUSALS_PER_EXTRA_VOTE).min(MOST_EXTRA_VOTES);
        while let Some(job) = local.store.queues.queue(name).and_then(|queue| queue.next_to_vote_on(others)) {
            self.begin_vote(local, job, fresh_attempt(local, 0), out);
        }
    }

    fn begin_vote(&mut self, local: &mut Local, index: JobIndex, attempt: Attempt, out: &mut Effects) {
        local.store.group_clock.observe(last_token_of(&local.store, index));
        let token = local.store.next_group_number();
        let job = &local.store.jobs[index];
        let policy = local.store.queues.policy(job.queue);
        let is_strict = policy.group_order == GroupOrder::Strict;
        let is_barrier = local.store.jobs.extras_at(index).get(BARRIER).is_some();
        if (policy.group_in_flight == 0 && !is_barrier)
            || (local.nodes.is_alone() && !is_strict && !voter::is_overtaken_here(&local.store, index))
        {
            local.store.jobs.set_extra(index, TOKEN, &token.to_le_bytes());
            return set_stage(&mut local.store, index, Stage::Granted(token, UnixMillis::NEVER));
        }
        let motion = Motion {
            queue: local.store.queues.name(job.queue).into(),
            group: local.store.jobs.extras(job).get(GROUP).unwrap_or_default().into(),
            job: job.id,
            place: local.store.jobs.member(index).expect("only members of groups are heads").sequence_number,
            token,
            // In an ordered group every job is a barrier, and must also wait for a later job that a worker has.
            in_flight: if is_barrier && policy.group_in_flight != 1 {
                BARRIER_MOTION
            } else {
                policy.group_in_flight
            },
            remember: match (is_strict, attempt.is_partial) {
                (false, _) => Millis(0),
                (true, false) => VOTE_RETENTION,
                // A missing member may come back with an earlier job for as long as jobs live.
                (true, true) => job.expires_at().since(local.store.now).max(policy.ttl.millis()),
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
        self.keep_vote(local, token, vote, local.store.now + QUORUM_TIMEOUT);
        set_stage(&mut local.store, index, Stage::Asked(token));
        let own = self.vote_on(local, NodeIndex::MYSELF, &motion, out);
        self.count_ballot(local, NodeIndex::MYSELF, own, out);
        if head_with(&local.store, index).is_some_and(|head| !matches!(head.stage, Stage::Refused(_))) {
            ask_voters(local, motion, out);
        }
    }

    /// A node, which may be this one, has answered.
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
            let due = vote.due;
            return self.keep_vote(local, token, vote, due);
        }
        vote.answered.insert(voter);
        vote.ahead.extend(ahead);
        vote.is_overtaken |= verdict == Verdict::Overtaken;
        let most = if head.is_barrier {
            1
        } else {
            usize::from(local.store.queues.policy(head.member.group.queue).group_in_flight)
        };
        let doubled = |first: u64| ExpBackoff::new(Millis(first), LONGEST_PAUSE).delay(head.refusals);
        let pause = match verdict {
            // Two nodes may want the same job: chance lets one of them go first.
            Verdict::LowToken => Millis(1 + local.rt.rng.next_u64() % doubled(10).0),
            _ if verdict == Verdict::Taken || vote.ahead.len() >= most => doubled(1000),
            _ => return self.decide(local, token, vote, head, out),
        };
        vote.is_blocked = vote.ahead.len() >= most && matches!(verdict, Verdict::Open | Verdict::Overtaken);
        if vote.is_blocked {
            *self.grouping.votes.refusals_in_a_row.entry(head.member.group.queue).or_default() += 1;
        }
        set_stage(&mut local.store, head.member.job, Stage::Refused(token));
        self.keep_vote(local, token, vote, local.store.now + pause);
    }

    /// No node has objected so far: grants the job if enough nodes have answered.
    fn decide(&mut self, local: &mut Local, token: u64, vote: Vote, head: Head, out: &mut Effects) {
        let (job, order) = (head.member.job, local.store.queues.policy(head.member.group.queue).group_order);
        let (until, is_whole) =
            (vote.asked_at + VOTE_LIFETIME, vote.answered.contains_all(local.nodes.members()));
        if until <= local.store.now {
            return set_stage(&mut local.store, job, Stage::Ready);
        }
        quorum::note_timeouts(local, vote.answered, vote.asked_at);
        if !quorum::is_quorum(local, vote.answered, vote.attempt.since, order) {
            let due = if vote.due > local.store.now { vote.due } else { until };
            return self.keep_vote(local, token, vote, due);
        }
        self.grouping.votes.refusals_in_a_row.remove(&head.member.group.queue);
        if order == GroupOrder::Soft {
            set_stage(&mut local.store, job, Stage::Granted(token, UnixMillis::NEVER));
        } else if !is_whole && vote.is_overtaken {
            // Only a missing member can tell whether the job is done, or has just come late.
            set_stage(&mut local.store, job, Stage::Refused(token));
            self.keep_vote(local, token, vote, until);
        } else if !is_whole && !vote.attempt.is_partial {
            self.begin_vote(local, job, Attempt { is_partial: true, ..vote.attempt }, out);
        } else {
            set_stage(&mut local.store, job, Stage::Granted(token, until));
            self.keep_vote(local, token, vote, until);
        }
    }

    pub(crate) fn review_due_votes(&mut self, local: &mut Local, out: &mut Effects) {
        for _ in 0..AT_ONCE {
            let Some(token) = self.grouping.votes.next_due(local.store.now) else { return };
            let Some((vote, head)) = self.take_vote(&mut local.store, token) else { continue };
            match head.stage {
                Stage::Asked(_) => self.decide(local, token, vote, head, out),
                Stage::Granted(..) if vote.attempt.renewals < RENEWALS => {
                    self.begin_vote(
                        local,
                        head.member.job,
                        fresh_attempt(local, vote.attempt.renewals + 1),
                        out,
                    );
                }
                _ => set_stage(&mut local.store, head.member.job, Stage::Ready),
            }
        }
    }

    /// The answers of a vote are out of date: the next worker calls another vote.
    pub(super) fn drop_vote(&mut self, store: &mut Store, token: u64) {
        if let Some((_, head)) = self.take_vote(store, token) {
            set_stage(store, head.member.job, Stage::Ready);
        }
    }

    /// Removes a vote, and returns it if it still counts.
    fn take_vote(&mut self, store: &mut Store, token: u64) -> Option<(Vote, Head)> {
        let vote = self.grouping.votes.remove(token)?;
        let head = head_with(store, store.jobs.find(&vote.job)?)?;
        let counts = matches!(head.stage, Stage::Asked(its) | Stage::Refused(its) | Stage::Granted(its, _) if its == token);
        counts.then_some((vote, head))
    }

    fn keep_vote(&mut self, local: &mut Local, token: u64, vote: Vote, due: UnixMillis) {
        self.grouping.votes.timers(&vote).insert((due, token));
        self.grouping.votes.by_token.insert(token, Vote { due, ..vote });
        local.store.agenda.work_by(due);
    }
}

fn ask_voters(local: &mut Local, motion: Motion, out: &mut Effects) {
    let mut voters = quorum::voters(local);
    if motion.in_flight == BARRIER_MOTION {
        // An older node that has joined since would name no job under this limit.
        let older = voters.without(local.nodes.members_with(Features::QUEUE_CONTROLS));
        quorum::send_group_message(
            local,
            older,
            &GroupWord::AskTurn(Motion { in_flight: 1, ..motion.clone() }),
            out,
        );
        voters = voters.without(older);
    }
    quorum::send_group_message(local, voters, &GroupWord::AskTurn(motion), out);
}

fn fresh_attempt(local: &Local, renewals: u8) -> Attempt {
    Attempt {
        since: local.store.now,
        is_partial: !quorum::voters(local).contains_all(local.nodes.members()),
        renewals,
    }
}

/// The head of the job's group, if that is the job.
fn head_with(store: &Store, job: JobIndex) -> Option<Head> {
    let group = store.jobs.member(job)?.group;
    let queue = store.queues.queue(group.queue)?;
    let head = |is_barrier| queue.head_of(group, is_barrier).filter(|head| head.member.job == job);
    head(false).or_else(|| head(true))
}

/// Takes a job that is the head of its group to another stage.
pub(crate) fn set_stage(store: &mut Store, job: JobIndex, stage: Stage) {
    let head = head_with(store, job).expect("callers have found the job as a head");
    let name = head.member.group.queue;
    if let Stage::Granted(..) = stage {
        store.jobs.groups_mut().begin(head.member);
    }
    store.queues.open(name, store.now).set_stage(head, stage, &store.jobs);
    store.signal(name);
}
