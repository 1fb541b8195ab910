//! The jobs of one queue that belong to groups, and which of them is next.
//!
//! The jobs of a group are delivered in the order of their sequence numbers. A `GroupEntry` is a job with its position in
//! that order. A `Turn` is the sort key that decides which group's head goes first (`rules.rs`).
//!
//! Only the first waiting job of a group, its head, can be next. A head passes through the [`Stage`]s: the jobs
//! before it end, a worker wants it, the nodes vote for it (`delivery/groups/votes.rs`), and the worker gets it.
//!
//! A barrier is a job that waits until all earlier jobs of its group have ended. A group's barriers wait in a separate
//! line with its own head, so that they do not block later jobs.
//!
//! What `audit` checks: each group has its first waiting job as head, and the lists of heads agree with their stages.

use std::collections::{BTreeMap, BTreeSet};

use super::lanes::Lanes;
use super::rules::{Rules, Turn};
use crate::engine::runtime::JobIndex;
use crate::engine::store::heap::{table_entry_bytes, tree_bytes};
use crate::engine::store::job_table::JobTable;
use crate::engine::store::job_table::entry_set::{ENTRY_BYTES, EntrySet};
use crate::engine::store::job_table::groups::{GroupEntry, GroupId};
use crate::engine::store::sharded::{Hashed, ShardedTable};
use crate::types::UnixMillis;
use crate::types::extras::BARRIER;

/// The progress of a group's head towards delivery. The `u64` in a variant is the token that identifies the vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Unfinished jobs on this node come first.
    Behind,
    /// This node knows of nothing that blocks the job. The job may be transferred to another node.
    Ready,
    /// A worker wants the job, and the nodes are voting.
    Asked(u64),
    /// Unfinished jobs on other nodes come first.
    Refused(u64),
    /// The vote has succeeded. The next worker gets the job with this token if it asks before `until`.
    Granted { token: u64, until: UnixMillis },
}

/// The first waiting job of a group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Head {
    pub(crate) entry: GroupEntry,
    pub(crate) stage: Stage,
    /// How often the nodes have refused the job.
    pub(crate) refusals: u8,
    pub(crate) is_barrier: bool,
    /// The head's sort key among the heads of all groups.
    turn: Turn,
}

impl Head {
    fn line(&self) -> Line {
        Line { group: self.entry.group, is_barrier: self.is_barrier }
    }

    /// Whether the head is a barrier that no known job blocks.
    fn is_due_barrier(&self) -> bool {
        self.is_barrier && !matches!(self.stage, Stage::Behind | Stage::Refused(_))
    }
}

/// Identifies one of a group's two lines: its barriers, or its other jobs.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Line {
    group: GroupId,
    is_barrier: bool,
}

impl Line {
    fn hash(self) -> u32 {
        self.group.hash()
    }
}

/// The waiting jobs of one line.
struct Waiting {
    head: Head,
    /// Includes the head.
    entries: EntrySet,
}

impl Hashed for Waiting {
    fn hash(&self) -> u32 {
        self.head.entry.group.hash()
    }
}

/// The heads of all groups by their stages.
#[derive(Default, PartialEq, Eq)]
struct Stages {
    /// The `Ready` heads, the next one first.
    ready: BTreeSet<(Turn, JobIndex)>,
    /// The `Granted` heads, with the times at which their grants expire.
    granted: BTreeMap<(Turn, JobIndex), UnixMillis>,
    /// How many heads are `Asked`.
    asked: usize,
    /// How many heads are barriers that no known job blocks.
    due_barriers: usize,
}

impl Stages {
    fn insert(&mut self, head: &Head) {
        self.due_barriers += usize::from(head.is_due_barrier());
        match head.stage {
            Stage::Behind | Stage::Refused(_) => {}
            Stage::Ready => _ = self.ready.insert((head.turn, head.entry.job)),
            Stage::Asked(_) => self.asked += 1,
            Stage::Granted { until, .. } => _ = self.granted.insert((head.turn, head.entry.job), until),
        }
    }

    fn remove(&mut self, head: &Head) {
        self.due_barriers -= usize::from(head.is_due_barrier());
        match head.stage {
            Stage::Behind | Stage::Refused(_) => {}
            Stage::Ready => _ = self.ready.remove(&(head.turn, head.entry.job)),
            Stage::Asked(_) => self.asked -= 1,
            Stage::Granted { .. } => _ = self.granted.remove(&(head.turn, head.entry.job)),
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
    /// The same jobs by group and sequence number.
    waiting: ShardedTable<Waiting>,
    stages: Stages,
    /// How many of the jobs are barriers.
    barriers: usize,
    /// How many groups have two lines.
    split_groups: usize,
    /// The last ticket drawn for the fair round-robin among groups.
    last_ticket: u64,
}

impl Groups {
    /// How many groups have waiting jobs.
    pub(super) fn count(&self) -> usize {
        self.waiting.len() - self.split_groups
    }

    /// How many jobs could be delivered now, or after a vote that has not started yet.
    pub(super) fn transferable_count(&self, rules: Rules) -> usize {
        // Without an in-flight limit, a job need not wait for the earlier ones of its group, unless it is a barrier.
        if rules.group_in_flight == 0 {
            self.by_age.len() - self.barriers + self.stages.due_barriers - self.stages.asked
        } else {
            self.stages.ready.len() + self.stages.granted.len()
        }
    }

    /// The number of jobs on which the nodes are currently voting.
    pub(super) fn asked(&self) -> usize {
        self.stages.asked
    }

    /// The number of jobs that have won their vote.
    pub(super) fn granted(&self) -> usize {
        self.stages.granted.len()
    }

    pub(super) fn first_ready(&self) -> Option<(Turn, JobIndex)> {
        self.stages.ready.first().copied()
    }

    /// Returns the job that the next worker gets, and when its grant expires.
    pub(super) fn first_granted(&self) -> Option<(JobIndex, UnixMillis)> {
        self.stages.granted.first_key_value().map(|((_, job), until)| (*job, *until))
    }

    /// The first waiting barrier of a group, or the first of its other waiting jobs.
    pub(super) fn head(&self, group: GroupId, is_barrier: bool) -> Option<Head> {
        if is_barrier && self.barriers == 0 {
            return None;
        }
        self.waiting.find(group.hash(), is_of(Line { group, is_barrier })).map(|waiting| waiting.head)
    }

    fn has_other_line(&self, line: Line) -> bool {
        self.head(line.group, !line.is_barrier).is_some()
    }

    /// Returns a position at the end of the round-robin among groups.
    pub(super) fn draw_ticket(&mut self) -> u64 {
        self.last_ticket += 1;
        self.last_ticket
    }

    /// Adds a queued job to its line, and updates the line's head.
    pub(super) fn push(&mut self, entry: GroupEntry, rules: Rules, jobs: &mut JobTable) {
        self.by_age.push(jobs, entry.job);
        let line = line_of(entry, jobs);
        self.barriers += usize::from(line.is_barrier);
        if let Some(waiting) = self.waiting.find_mut(line.hash(), is_of(line)) {
            waiting.entries.insert(entry.position());
            if entry < waiting.head.entry {
                self.follow_line(line, rules, jobs);
            }
        } else {
            let head =
                new_head(entry, line, is_behind(entry, line, rules, jobs), rules, jobs, self.draw_ticket());
            self.split_groups += usize::from(self.has_other_line(line));
            self.stages.insert(&head);
            self.waiting.insert(Waiting { head, entries: EntrySet::One(entry.position()) });
        }
    }

    pub(super) fn remove(&mut self, entry: GroupEntry, rules: Rules, jobs: &mut JobTable) {
        self.by_age.remove(jobs, entry.job);
        // Without barriers, the lookup in the job's extras (its optional fields) is unnecessary.
        let line = if self.barriers == 0 {
            Line { group: entry.group, is_barrier: false }
        } else {
            line_of(entry, jobs)
        };
        self.barriers -= usize::from(line.is_barrier);
        let waiting = self.waiting.find_mut(line.hash(), is_of(line));
        waiting.expect("a job that waits has its line").entries.remove(entry.position());
        self.follow_line(line, rules, jobs);
    }

    /// Updates a group whose head, or the jobs before its head, may have changed.
    pub(super) fn follow(&mut self, group: GroupId, rules: Rules, jobs: &JobTable) {
        self.follow_line(Line { group, is_barrier: false }, rules, jobs);
        if self.barriers > 0 {
            self.follow_line(Line { group, is_barrier: true }, rules, jobs);
        }
    }

    /// Replaces the head of a line if another job is now first, or if the head has become blocked or unblocked.
    /// Removes the line if it is empty.
    fn follow_line(&mut self, line: Line, rules: Rules, jobs: &JobTable) {
        let Some(waiting) = self.waiting.find_mut(line.hash(), is_of(line)) else { return };
        let Some(entry) = waiting.entries.first().map(|first| line.group.entry_at(first)) else {
            self.stages.remove(&waiting.head);
            self.waiting.remove(line.hash(), is_of(line));
            self.split_groups -= usize::from(self.has_other_line(line));
            return;
        };
        let is_behind = is_behind(entry, line, rules, jobs);
        if waiting.head.entry != entry || (waiting.head.stage == Stage::Behind) != is_behind {
            self.last_ticket += 1;
            self.stages
                .replace(&mut waiting.head, new_head(entry, line, is_behind, rules, jobs, self.last_ticket));
        }
    }

    /// Recomputes all heads after the queue's rules have changed. Votes under the old rules are discarded.
    pub(super) fn follow_rules(&mut self, rules: Rules, jobs: &JobTable) {
        let mut firsts: Vec<(GroupEntry, Line)> =
            self.waiting.iter().map(|waiting| (waiting.head.entry, waiting.head.line())).collect();
        firsts.sort_unstable_by_key(|(entry, _)| jobs[entry.job].order());
        for (entry, line) in firsts {
            let head =
                new_head(entry, line, is_behind(entry, line, rules, jobs), rules, jobs, self.draw_ticket());
            self.replace_head(head);
        }
    }

    /// Moves the head of a group to another stage.
    pub(super) fn set_stage(&mut self, head: Head, stage: Stage) {
        let refusals = head.refusals.saturating_add(u8::from(matches!(stage, Stage::Refused(_))));
        self.replace_head(Head { stage, refusals, ..head });
    }

    fn replace_head(&mut self, head: Head) {
        let waiting = self.waiting.find_mut(head.line().hash(), is_of(head.line()));
        self.stages.replace(&mut waiting.expect("a head has its group").head, head);
    }

    /// What the groups count against the memory limit, beyond the queue entry that every job has.
    pub(super) fn heap_bytes(&self) -> usize {
        if !self.waiting.is_allocated() {
            return 0;
        }
        // The smallest table has four buckets. Every head may become ready.
        let lines = self.waiting.len();
        let heads = (lines + 2) * table_entry_bytes::<Waiting>() + tree_bytes::<(Turn, JobIndex)>(lines);
        let granted = tree_bytes::<(Turn, JobIndex, UnixMillis)>(self.stages.granted.len());
        heads + granted + (self.by_age.len() - lines) * ENTRY_BYTES + self.by_age.spare_bytes()
    }

    pub(super) fn audit(&self, rules: Rules, jobs: &JobTable) -> Result<(), String> {
        self.by_age.audit(jobs)?;
        let by_age: Option<BTreeSet<GroupEntry>> =
            self.by_age.iter(jobs).map(|job| jobs.group_entry(job)).collect();
        let (mut by_place, mut stages) = (Vec::new(), Stages::default());
        for Waiting { head, entries } in self.waiting.iter() {
            by_place.extend(entries.iter().map(|position| head.entry.group.entry_at(position)));
            stages.insert(head);
            if entries.first() != Some(head.entry.position())
                || !entries.iter().is_sorted()
                || (head.stage == Stage::Behind) != is_behind(head.entry, head.line(), rules, jobs)
            {
                return Err(
                    "the head of a group is not its first job, or is kept back without a reason".into()
                );
            }
        }
        by_place.sort_unstable();
        let barriers = by_place.iter().filter(|entry| line_of(**entry, jobs).is_barrier).count();
        let groups = by_place.chunk_by(|a, b| a.group == b.group).count();
        if (barriers, groups) != (self.barriers, self.count()) {
            return Err("the barriers or the groups are miscounted".into());
        }
        if !by_age.is_some_and(|by_age| by_age.into_iter().eq(by_place)) {
            return Err("the grouped jobs by age differ from those by place".into());
        }
        if stages != self.stages {
            return Err("the lists of heads differ from their stages".into());
        }
        Ok(())
    }
}

fn line_of(entry: GroupEntry, jobs: &JobTable) -> Line {
    Line { group: entry.group, is_barrier: jobs.extras_at(entry.job).get(BARRIER).is_some() }
}

/// Returns the predicate that finds `line` in the table.
fn is_of(line: Line) -> impl Fn(&Waiting) -> bool {
    move |waiting| waiting.head.line() == line
}

fn new_head(
    entry: GroupEntry,
    line: Line,
    is_behind: bool,
    rules: Rules,
    jobs: &JobTable,
    ticket: u64,
) -> Head {
    // A blocked head needs no turn: it is recreated with a new one when it becomes ready.
    let (stage, turn) = match is_behind {
        true => (Stage::Behind, Turn::default()),
        false => (Stage::Ready, rules.turn(jobs, entry.job, ticket)),
    };
    Head { entry, stage, refusals: 0, is_barrier: line.is_barrier, turn }
}

/// Whether the unfinished jobs before this one reach the group's in-flight limit. For a barrier, one such job is
/// enough.
fn is_behind(entry: GroupEntry, line: Line, rules: Rules, jobs: &JobTable) -> bool {
    // The position, counted from 0, of the earlier job that reaches the limit. A limit of 0 means none.
    let last = if line.is_barrier { Some(0) } else { usize::from(rules.group_in_flight).checked_sub(1) };
    last.is_some_and(|last| jobs.groups().before(entry).nth(last).is_some())
}
