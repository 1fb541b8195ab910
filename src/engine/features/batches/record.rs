//! A batch's *record*: a line for each member, the inner batches, and their counts. `lines.rs` keeps it up to date.

use std::collections::VecDeque;
use std::sync::Arc;

use super::cycles::Ways;
use crate::types::batch::{MemberState, QueueTallies, Tally};
use crate::types::{EndReason, JobId, UnixMillis};

/// A line's index in its record.
pub(super) type LineNumber = u32;
/// An inner batch's index in the record.
pub(super) type InnerNumber = u32;

/// One member, and the jobs that have come to stand for it.
#[derive(Debug)]
pub(super) struct Line {
    pub(super) member: JobId,
    /// The latest job that is known to stand for it: the member itself, a redrive or a successor.
    pub(super) job: JobId,
    /// The job that the line watches, unless `target` is `Nothing`.
    pub(super) at: JobId,
    pub(super) target: Target,
    /// Whether `at` is yet to be added to the jobs that were passed.
    pub(super) is_visiting: bool,
    /// How many IDs in a row no node has known.
    pub(super) gaps: u8,
    /// The inner batch that has this member, or `None` if the callback itself names it.
    pub(super) parent: Option<InnerNumber>,
    /// The inner batch of `job`, if that is a callback.
    pub(super) inner: Option<InnerNumber>,
    /// Why `job` has ended.
    pub(super) why: Option<EndReason>,
    /// Whether the line is in the list of those to look at again.
    pub(super) is_stale: bool,
    /// Whether CANCEL BATCH has been sent for `job`.
    pub(super) is_cancelled: bool,
    standing: Standing,
    queue: Option<Arc<[u8]>>,
}

/// What kind of job a line watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// The member or a successor.
    Job,
    /// The dead letter that the job before would have.
    Letter,
    /// What a move would make of the dead letter before: a redriven job, or a dead letter in another queue.
    Moved,
    /// The dead job again, whose letter was withdrawn.
    Revised,
    /// The job that no node has known, nor anything that may have come of it.
    Lost,
    Nothing,
}

/// What a line means for its batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Standing {
    pub(super) state: MemberState,
    pub(super) progress: Progress,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// Other nodes have yet to answer.
    Pending,
    /// The callback waits for the line.
    Blocking,
    Settled,
}

impl Line {
    pub(super) fn is_direct(&self) -> bool {
        self.parent.is_none()
    }

    pub(super) fn standing(&self) -> Standing {
        self.standing
    }

    pub(super) fn queue(&self) -> Option<&[u8]> {
        self.queue.as_deref()
    }

    fn tally(&self) -> Tally {
        Tally::of(self.standing.state, self.is_direct())
    }
}

/// A callback among the descendants. Its redrives have the same members, and so the same entry.
#[derive(Debug)]
pub(super) struct Inner {
    pub(super) job: JobId,
    /// The line that has reached the callback.
    pub(super) line: LineNumber,
    pub(super) stage: InnerStage,
    /// Whether its members have lines, or are about to.
    pub(super) is_expanded: bool,
    /// Its final counts, which stand for its members unless it is expanded.
    counts: Option<QueueTallies>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InnerStage {
    Waiting,
    /// It is unfinished or dead, but no longer waits.
    Released,
    /// It has ended after all its descendants.
    Finished,
    /// It has ended, and its descendants may not have.
    Abandoned,
}

/// A list of members that are to get lines.
#[derive(Debug)]
pub(super) struct List {
    /// The callback that has them, and its entry unless it is the record's own.
    pub(super) job: JobId,
    pub(super) inner: Option<InnerNumber>,
    /// The members that are left, once they are known.
    pub(super) members: Option<std::vec::IntoIter<JobId>>,
}

/// What a record is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// This node holds the callback or its dead letter, and keeps the members' outcomes.
    Callback,
    /// This node holds a job that REPLACE has made wait for the key's running job, and for nothing that comes of that.
    Follower,
    /// A request has come for a callback that has ended, or is elsewhere.
    Request,
}

#[derive(Debug)]
pub(super) struct Record {
    pub(super) job: JobId,
    pub(super) purpose: Purpose,
    /// For a redriven callback that needs all members to succeed: its time. It waits for the dead letters from before then.
    pub(super) redriven_at: Option<UnixMillis>,
    /// Whether the callback has a group, in which a descendant may stand behind it.
    pub(super) has_group: bool,
    /// The lines of the callback's own members come first, in their order.
    pub(super) lines: Vec<Line>,
    pub(super) inners: Vec<Inner>,
    /// The jobs that lines have passed, and whether each line is direct.
    pub(super) passed: Vec<(JobId, bool)>,
    pub(super) stale: VecDeque<LineNumber>,
    pub(super) lists: VecDeque<List>,
    /// The lists that other nodes have yet to send.
    pub(super) awaited_lists: u32,
    /// Whether the members of unfinished inner batches get lines too. Those of abandoned ones always do.
    pub(super) is_deep: bool,
    /// Whether a line has reached a waiting callback through a successor or a redrive. Every cycle of callbacks has such a step.
    pub(super) may_have_cycle: bool,
    pub(super) ways: Ways,
    /// A descendant that stands behind the callback in its group.
    pub(super) blocked_in_group: Option<JobId>,
    /// Whether a descendant was cancelled or purged.
    pub(super) has_removal: bool,
    /// Whether an inner batch was not expanded for lack of memory.
    pub(super) has_skipped: bool,
    /// How many lines are pending, and how many blocking.
    pending: u32,
    blocking: u32,
    total: Tally,
    /// Built when a restricted user first asks.
    by_queue: Option<Box<QueueTallies>>,
    /// The queue that was last stored in a line, which the next line usually shares.
    last_queue: Option<Arc<[u8]>>,
}

impl Record {
    /// Begins the record of a callback. `members` is `None` if they must be looked up.
    pub(super) fn new(job: JobId, purpose: Purpose, members: Option<Vec<JobId>>) -> Record {
        Record {
            job,
            purpose,
            redriven_at: None,
            has_group: false,
            lines: Vec::new(),
            inners: Vec::new(),
            passed: Vec::new(),
            stale: VecDeque::new(),
            lists: VecDeque::from([List { job, inner: None, members: members.map(Vec::into_iter) }]),
            awaited_lists: 0,
            is_deep: false,
            may_have_cycle: false,
            ways: Ways::default(),
            blocked_in_group: None,
            has_removal: false,
            has_skipped: false,
            pending: 0,
            blocking: 0,
            total: Tally::default(),
            by_queue: None,
            last_queue: None,
        }
    }

    /// The bytes that count against the memory limit.
    pub(super) fn bytes(&self) -> usize {
        self.lines.capacity() * size_of::<Line>()
            + self.inners.capacity() * size_of::<Inner>()
            + self.passed.capacity() * size_of::<(JobId, bool)>()
            + self.ways.bytes()
    }

    pub(super) fn has_work(&self) -> bool {
        !self.stale.is_empty() || !self.lists.is_empty()
    }

    /// Whether every descendant has a line with its state.
    pub(super) fn is_up_to_date(&self) -> bool {
        !self.has_work() && self.awaited_lists == 0 && self.pending == 0
    }

    /// Whether all descendants have ended.
    pub(super) fn is_complete(&self) -> bool {
        self.is_up_to_date() && self.blocking == 0
    }

    /// How many lines the callback waits for.
    pub(super) fn unfinished(&self) -> u32 {
        self.pending + self.blocking
    }

    /// Counts as open the members that are yet to get their lines.
    pub(super) fn unlisted(&self) -> Tally {
        self.lists.iter().fold(Tally::default(), |mut sum, list| {
            let (open, count) =
                (MemberState::Open as usize, list.members.as_ref().map_or(0, |rest| rest.len() as u32));
            sum.members[open] += if list.inner.is_none() { count } else { 0 };
            sum.descendants[open] += count;
            sum
        })
    }

    pub(super) fn direct_lines(&self) -> &[Line] {
        &self.lines[..self.lines.partition_point(Line::is_direct)]
    }

    /// Appends a line that is open and pending, and returns its number.
    pub(super) fn push_line(&mut self, member: JobId, parent: Option<InnerNumber>) -> LineNumber {
        self.lines.push(Line {
            member,
            job: member,
            at: member,
            target: Target::Nothing,
            is_visiting: false,
            gaps: 0,
            parent,
            inner: None,
            why: None,
            is_stale: false,
            is_cancelled: false,
            standing: Standing { state: MemberState::Open, progress: Progress::Pending },
            queue: None,
        });
        let number = (self.lines.len() - 1) as LineNumber;
        self.count(number, Tally::add, u32::wrapping_add);
        number
    }

    /// Changes what a line means, and its queue if one is given.
    pub(super) fn set(&mut self, number: LineNumber, standing: Standing, queue: Option<&[u8]>) {
        self.count(number, Tally::subtract, u32::wrapping_sub);
        let line = &mut self.lines[number as usize];
        line.standing = standing;
        if let Some(name) = queue.filter(|name| line.queue() != Some(name)) {
            if self.last_queue.as_deref() != Some(name) {
                self.last_queue = Some(name.into());
            }
            line.queue.clone_from(&self.last_queue);
        }
        self.count(number, Tally::add, u32::wrapping_add);
    }

    /// Adds a line to the counts, or takes it out of them.
    fn count(&mut self, number: LineNumber, change: fn(&mut Tally, Tally), step: fn(u32, u32) -> u32) {
        let line = &self.lines[number as usize];
        change(&mut self.total, line.tally());
        if let Some(by_queue) = &mut self.by_queue {
            by_queue.change(line.queue().unwrap_or_default(), |sum| change(sum, line.tally()));
        }
        self.pending = step(self.pending, (line.standing.progress == Progress::Pending).into());
        self.blocking = step(self.blocking, (line.standing.progress == Progress::Blocking).into());
    }

    pub(super) fn push_inner(&mut self, job: JobId, line: LineNumber) -> InnerNumber {
        self.inners.push(Inner { job, line, stage: InnerStage::Waiting, is_expanded: false, counts: None });
        (self.inners.len() - 1) as InnerNumber
    }

    /// Replaces the final counts that stand for the members of an inner batch.
    pub(super) fn set_inner_counts(&mut self, number: InnerNumber, counts: Option<QueueTallies>) {
        let inner = &mut self.inners[number as usize];
        let old = std::mem::replace(&mut inner.counts, counts);
        for (counts, change) in
            [(&old, Tally::subtract as fn(&mut Tally, Tally)), (&inner.counts, Tally::add)]
        {
            for (queue, tally) in counts.iter().flat_map(QueueTallies::iter) {
                change(&mut self.total, tally.as_inner());
                self.by_queue
                    .iter_mut()
                    .for_each(|sums| sums.change(queue, |sum| change(sum, tally.as_inner())));
            }
        }
    }

    pub(super) fn total(&self) -> Tally {
        self.total
    }

    /// Returns the counts by queue, and keeps them up to date from now on.
    pub(super) fn by_queue(&mut self) -> &QueueTallies {
        if self.by_queue.is_none() {
            self.by_queue = Some(Box::new(self.count_by_queue()));
        }
        self.by_queue.get_or_insert_default()
    }

    pub(super) fn count_by_queue(&self) -> QueueTallies {
        let mut sums = QueueTallies::default();
        for lines in self.lines.chunk_by(|one, next| one.queue == next.queue) {
            let add_all = |sum: &mut Tally| lines.iter().for_each(|line| sum.add(line.tally()));
            sums.change(lines[0].queue().unwrap_or_default(), add_all);
        }
        for (queue, tally) in self.inners.iter().flat_map(|inner| &inner.counts).flat_map(QueueTallies::iter)
        {
            sums.change(queue, |sum| sum.add(tally.as_inner()));
        }
        sums
    }
}
