//! The jobs of one queue that belong to groups, and which of them is next.
//!
//! Only the first waiting job of a group, its *head*, can be next. A head passes through the [`Stage`]s: the jobs before it end,
//! a worker wants it, the nodes agree (`delivery/groups/votes.rs`), and the worker gets it.
//!
//! What `audit` checks: each group has its first waiting job as head, and the lists of heads agree with their stages.

use std::collections::{BTreeMap, BTreeSet};

use super::lanes::Lanes;
use super::rules::{Rules, Turn};
use crate::engine::runtime::handles::JobIndex;
use crate::engine::store::job_table::JobTable;
use crate::engine::store::job_table::groups::{GroupId, Member};
use crate::types::UnixMillis;

/// How far the head of a group has come. The numbers are the tokens of votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Unfinished jobs on this node come first.
    Behind,
    /// This node knows no reason to keep the job back. The job may go to another node.
    Ready,
    /// A worker wants the job, and the nodes vote.
    Asked(u64),
    /// Unfinished jobs on other nodes come first.
    Refused(u64),
    /// The next worker gets the job, until this time.
    Granted(u64, UnixMillis),
}

/// The first waiting job of a group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Head {
    pub(crate) member: Member,
    pub(crate) stage: Stage,
    /// How often the nodes have refused the job.
    pub(crate) refusals: u8,
    turn: Turn,
}

/// The grouped jobs that wait in a queue.
#[derive(Default)]
pub(super) struct Groups {
    /// All jobs in order of creation.
    pub(super) by_age: Lanes,
    /// The same jobs by group and place.
    waiting: BTreeSet<Member>,
    heads: BTreeMap<GroupId, Head>,
    ready: BTreeSet<(Turn, JobIndex)>,
    granted: BTreeMap<(Turn, JobIndex), UnixMillis>,
    asked: usize,
    /// The last number that a group has drawn to wait for its fair turn.
    last_ticket: u64,
}

impl Groups {
    /// How many groups have waiting jobs.
    pub(super) fn count(&self) -> usize {
        self.heads.len()
    }

    /// How many jobs could go now, or after a vote that has not begun.
    pub(super) fn may_go(&self, rules: Rules) -> usize {
        if rules.group_in_flight == 0 {
            self.by_age.len() - self.asked
        } else {
            self.ready.len() + self.granted.len()
        }
    }

    /// About how many jobs the nodes vote at the moment.
    pub(super) fn asked(&self) -> usize {
        self.asked
    }

    pub(super) fn first_ready(&self) -> Option<(Turn, JobIndex)> {
        self.ready.first().copied()
    }

    /// The job that the next worker gets, and until when.
    pub(super) fn first_granted(&self) -> Option<(JobIndex, UnixMillis)> {
        self.granted.first_key_value().map(|((_, job), until)| (*job, *until))
    }

    pub(super) fn head(&self, group: GroupId) -> Option<Head> {
        self.heads.get(&group).copied()
    }

    /// A place at the end of the round in which groups take turns.
    pub(super) fn draw_ticket(&mut self) -> u64 {
        self.last_ticket += 1;
        self.last_ticket
    }

    pub(super) fn push(&mut self, member: Member, rules: Rules, jobs: &mut JobTable) {
        self.by_age.push(jobs, member.job);
        self.waiting.insert(member);
        if self.heads.get(&member.group).is_none_or(|head| member < head.member) {
            self.follow(member.group, rules, jobs);
        }
    }

    pub(super) fn remove(&mut self, member: Member, rules: Rules, jobs: &mut JobTable) {
        self.by_age.remove(jobs, member.job);
        self.waiting.remove(&member);
        self.follow(member.group, rules, jobs);
    }

    /// A group may have another head than before, or other jobs before its head.
    pub(super) fn follow(&mut self, group: GroupId, rules: Rules, jobs: &JobTable) {
        let Some(&member) = self.waiting.range(group.range()).next() else {
            return self.heads.remove(&group).into_iter().for_each(|head| self.unlist(head));
        };
        let is_behind = is_behind(member, rules, jobs);
        if self
            .head(group)
            .is_some_and(|head| head.member == member && (head.stage == Stage::Behind) == is_behind)
        {
            return;
        }
        let stage = if is_behind { Stage::Behind } else { Stage::Ready };
        let turn = rules.turn(jobs, member.job, self.draw_ticket());
        self.put(Head { member, stage, refusals: 0, turn });
    }

    /// The queue has other rules: all groups line up anew, and votes under the old rules do not count.
    pub(super) fn follow_rules(&mut self, rules: Rules, jobs: &JobTable) {
        let mut heads: Vec<Head> = std::mem::take(&mut self.heads).into_values().collect();
        heads.sort_unstable_by_key(|head| jobs[head.member.job].order());
        for head in heads {
            self.unlist(head);
            self.follow(head.member.group, rules, jobs);
        }
    }

    /// Takes the head of a group to another stage.
    pub(super) fn set_stage(&mut self, head: Head, stage: Stage) {
        let refusals = head.refusals.saturating_add(u8::from(matches!(stage, Stage::Refused(_))));
        self.put(Head { stage, refusals, ..head });
    }

    fn put(&mut self, head: Head) {
        if let Some(old) = self.heads.insert(head.member.group, head) {
            self.unlist(old);
        }
        match head.stage {
            Stage::Behind | Stage::Refused(_) => {}
            Stage::Ready => _ = self.ready.insert((head.turn, head.member.job)),
            Stage::Asked(_) => self.asked += 1,
            Stage::Granted(_, until) => _ = self.granted.insert((head.turn, head.member.job), until),
        }
    }

    fn unlist(&mut self, head: Head) {
        match head.stage {
            Stage::Behind | Stage::Refused(_) => {}
            Stage::Ready => _ = self.ready.remove(&(head.turn, head.member.job)),
            Stage::Asked(_) => self.asked -= 1,
            Stage::Granted(..) => _ = self.granted.remove(&(head.turn, head.member.job)),
        }
    }

    pub(super) fn audit(&self, rules: Rules, jobs: &JobTable) -> Result<(), String> {
        self.by_age.audit(jobs)?;
        let members: Option<BTreeSet<Member>> = self.by_age.iter(jobs).map(|job| jobs.member(job)).collect();
        if members.as_ref() != Some(&self.waiting) {
            return Err("the grouped jobs by age differ from those by place".into());
        }
        let mut firsts: Vec<Member> = self.waiting.iter().copied().collect();
        firsts.dedup_by_key(|member| member.group);
        let expected = firsts.into_iter().map(|member| (member, is_behind(member, rules, jobs)));
        if !expected.eq(self.heads.values().map(|head| (head.member, head.stage == Stage::Behind))) {
            return Err("the head of a group is not its first job, or is kept back without a reason".into());
        }
        let mut again = Groups::default();
        self.heads.values().for_each(|head| again.put(*head));
        if (&again.ready, &again.granted, again.asked) != (&self.ready, &self.granted, self.asked) {
            return Err("the lists of heads differ from their stages".into());
        }
        Ok(())
    }
}

/// Whether as many unfinished jobs stand before this one as workers may have of a group.
fn is_behind(member: Member, rules: Rules, jobs: &JobTable) -> bool {
    let last = usize::from(rules.group_in_flight).checked_sub(1);
    last.is_some_and(|last| jobs.groups().before(member).nth(last).is_some())
}
