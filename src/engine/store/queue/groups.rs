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
use crate::engine::store::heap::{table_entry_bytes, tree_bytes};
use crate::engine::store::job_table::JobTable;
use crate::engine::store::job_table::groups::{GroupId, Member};
use crate::engine::store::job_table::member_set::{MEMBER_BYTES, MemberSet};
use crate::engine::store::sharded::{Hashed, ShardedTable};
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

/// A group with jobs that wait in the queue.
struct Waiting {
    head: Head,
    /// The head is one of them.
    members: MemberSet,
}

impl Hashed for Waiting {
    fn hash(&self) -> u32 {
        self.head.member.group.hash()
    }
}

/// The heads of all groups by their stages.
#[derive(Default, PartialEq, Eq)]
struct Stages {
    ready: BTreeSet<(Turn, JobIndex)>,
    granted: BTreeMap<(Turn, JobIndex), UnixMillis>,
    asked: usize,
}

impl Stages {
    fn insert(&mut self, head: &Head) {
        match head.stage {
            Stage::Behind | Stage::Refused(_) => {}
            Stage::Ready => _ = self.ready.insert((head.turn, head.member.job)),
            Stage::Asked(_) => self.asked += 1,
            Stage::Granted(_, until) => _ = self.granted.insert((head.turn, head.member.job), until),
        }
    }

    fn remove(&mut self, head: &Head) {
        match head.stage {
            Stage::Behind | Stage::Refused(_) => {}
            Stage::Ready => _ = self.ready.remove(&(head.turn, head.member.job)),
            Stage::Asked(_) => self.asked -= 1,
            Stage::Granted(..) => _ = self.granted.remove(&(head.turn, head.member.job)),
        }
    }

    fn replace(&mut self, head: &mut Head, new: Head) {
        self.remove(head);
        self.insert(&new);
        *head = new;
    }
}

/// The grouped jobs that wait in a queue.
#[derive(Default)]
pub(super) struct Groups {
    /// All jobs in order of creation.
    pub(super) by_age: Lanes,
    /// The same jobs by group and place.
    waiting: ShardedTable<Waiting>,
    stages: Stages,
    /// The last number that a group has drawn to wait for its fair turn.
    last_ticket: u64,
}

impl Groups {
    /// How many groups have waiting jobs.
    pub(super) fn count(&self) -> usize {
        self.waiting.len()
    }

    /// How many jobs could go now, or after a vote that has not begun.
    pub(super) fn may_go(&self, rules: Rules) -> usize {
        if rules.group_in_flight == 0 {
            self.by_age.len() - self.stages.asked
        } else {
            self.stages.ready.len() + self.stages.granted.len()
        }
    }

    /// About how many jobs the nodes vote at the moment.
    pub(super) fn asked(&self) -> usize {
        self.stages.asked
    }

    pub(super) fn first_ready(&self) -> Option<(Turn, JobIndex)> {
        self.stages.ready.first().copied()
    }

    /// The job that the next worker gets, and until when.
    pub(super) fn first_granted(&self) -> Option<(JobIndex, UnixMillis)> {
        self.stages.granted.first_key_value().map(|((_, job), until)| (*job, *until))
    }

    pub(super) fn head(&self, group: GroupId) -> Option<Head> {
        self.waiting.find(group.hash(), is_of(group)).map(|waiting| waiting.head)
    }

    /// A place at the end of the round in which groups take turns.
    pub(super) fn draw_ticket(&mut self) -> u64 {
        self.last_ticket += 1;
        self.last_ticket
    }

    pub(super) fn push(&mut self, member: Member, rules: Rules, jobs: &mut JobTable) {
        self.by_age.push(jobs, member.job);
        if let Some(waiting) = self.waiting.find_mut(member.group.hash(), is_of(member.group)) {
            waiting.members.insert(member.position());
            if member < waiting.head.member {
                self.follow(member.group, rules, jobs);
            }
        } else {
            let head = new_head(member, is_behind(member, rules, jobs), rules, jobs, self.draw_ticket());
            self.stages.insert(&head);
            self.waiting.insert(Waiting { head, members: MemberSet::One(member.position()) });
        }
    }

    pub(super) fn remove(&mut self, member: Member, rules: Rules, jobs: &mut JobTable) {
        self.by_age.remove(jobs, member.job);
        let waiting = self.waiting.find_mut(member.group.hash(), is_of(member.group));
        waiting.expect("a job that waits has its group").members.remove(member.position());
        self.follow(member.group, rules, jobs);
    }

    /// A group may have another head than before, or other jobs before its head.
    pub(super) fn follow(&mut self, group: GroupId, rules: Rules, jobs: &JobTable) {
        let Some(waiting) = self.waiting.find_mut(group.hash(), is_of(group)) else { return };
        let Some(member) = waiting.members.first().map(|first| group.member_at(first)) else {
            self.stages.remove(&waiting.head);
            self.waiting.remove(group.hash(), is_of(group));
            return;
        };
        let is_behind = is_behind(member, rules, jobs);
        if waiting.head.member != member || (waiting.head.stage == Stage::Behind) != is_behind {
            self.last_ticket += 1;
            self.stages
                .replace(&mut waiting.head, new_head(member, is_behind, rules, jobs, self.last_ticket));
        }
    }

    /// The queue has other rules: all groups line up anew, and votes under the old rules do not count.
    pub(super) fn follow_rules(&mut self, rules: Rules, jobs: &JobTable) {
        let mut firsts: Vec<Member> = self.waiting.iter().map(|waiting| waiting.head.member).collect();
        firsts.sort_unstable_by_key(|member| jobs[member.job].order());
        for member in firsts {
            let head = new_head(member, is_behind(member, rules, jobs), rules, jobs, self.draw_ticket());
            self.replace_head(head);
        }
    }

    /// Takes the head of a group to another stage.
    pub(super) fn set_stage(&mut self, head: Head, stage: Stage) {
        let refusals = head.refusals.saturating_add(u8::from(matches!(stage, Stage::Refused(_))));
        self.replace_head(Head { stage, refusals, ..head });
    }

    fn replace_head(&mut self, head: Head) {
        let waiting = self.waiting.find_mut(head.member.group.hash(), is_of(head.member.group));
        self.stages.replace(&mut waiting.expect("a head has its group").head, head);
    }

    /// What the groups count against the memory limit, beyond the queue entry that every job has.
    pub(super) fn heap_bytes(&self) -> usize {
        if !self.waiting.is_allocated() {
            return 0;
        }
        // The smallest table has four buckets. Every head may become ready.
        let heads = (self.count() + 2) * table_entry_bytes::<Waiting>()
            + tree_bytes::<(Turn, JobIndex)>(self.count());
        let granted = tree_bytes::<(Turn, JobIndex, UnixMillis)>(self.stages.granted.len());
        heads + granted + (self.by_age.len() - self.count()) * MEMBER_BYTES + self.by_age.spare_bytes()
    }

    pub(super) fn audit(&self, rules: Rules, jobs: &JobTable) -> Result<(), String> {
        self.by_age.audit(jobs)?;
        let by_age: Option<BTreeSet<Member>> = self.by_age.iter(jobs).map(|job| jobs.member(job)).collect();
        let (mut by_place, mut stages) = (Vec::new(), Stages::default());
        for Waiting { head, members } in self.waiting.iter() {
            by_place.extend(members.iter().map(|position| head.member.group.member_at(position)));
            stages.insert(head);
            if members.first() != Some(head.member.position())
                || (head.stage == Stage::Behind) != is_behind(head.member, rules, jobs)
            {
                return Err(
                    "the head of a group is not its first job, or is kept back without a reason".into()
                );
            }
        }
        by_place.sort_by_key(|member| member.group);
        if !by_age.is_some_and(|by_age| by_age.into_iter().eq(by_place)) {
            return Err("the grouped jobs by age differ from those by place".into());
        }
        if stages != self.stages {
            return Err("the lists of heads differ from their stages".into());
        }
        Ok(())
    }
}

fn is_of(group: GroupId) -> impl Fn(&Waiting) -> bool {
    move |waiting| waiting.head.member.group == group
}

fn new_head(member: Member, is_behind: bool, rules: Rules, jobs: &JobTable, ticket: u64) -> Head {
    // A head that is behind becomes ready as a new head, with a new turn.
    let (stage, turn) = match is_behind {
        true => (Stage::Behind, Turn::default()),
        false => (Stage::Ready, rules.turn(jobs, member.job, ticket)),
    };
    Head { member, stage, refusals: 0, turn }
}

/// Whether as many unfinished jobs stand before this one as workers may have of a group.
fn is_behind(member: Member, rules: Rules, jobs: &JobTable) -> bool {
    let last = usize::from(rules.group_in_flight).checked_sub(1);
    last.is_some_and(|last| jobs.groups().before(member).nth(last).is_some())
}
