//! What is known about a batch: how many of its members are in each state, and what nodes ask each other about it
//! (`engine/features/batches/`).

use std::collections::BTreeMap;

use super::extras::{BATCH_COUNTS, Pairs};
use super::{EndReason, Extras, JobId};

/// What has become of a member, by its latest redrive or successor. The numbers are stored, and sent between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    /// It has not ended.
    Open = 0,
    /// It was acknowledged, or has fanned out.
    Succeeded = 1,
    /// It has ended in any other way.
    Failed = 2,
    /// It was cancelled.
    Cancelled = 3,
    /// No node remembers it, or the user may not read it.
    Unknown = 4,
}

impl MemberState {
    /// All states, in the order of their numbers.
    pub(crate) const ALL: [MemberState; 5] = [
        MemberState::Open,
        MemberState::Succeeded,
        MemberState::Failed,
        MemberState::Cancelled,
        MemberState::Unknown,
    ];

    pub(crate) fn word(self) -> &'static str {
        ["open", "succeeded", "failed", "cancelled", "unknown"][self as usize]
    }

    pub(crate) fn after_end(why: Option<EndReason>) -> MemberState {
        match why {
            Some(EndReason::Acknowledged | EndReason::Distributed) => MemberState::Succeeded,
            Some(EndReason::Cancelled) => MemberState::Cancelled,
            _ => MemberState::Failed,
        }
    }
}

/// How many members are in each state. Both arrays are indexed by the number of the state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// The members that the callback names.
    pub(crate) members: [u32; 5],
    /// The members at all levels, including those.
    pub(crate) descendants: [u32; 5],
}

impl Tally {
    /// The length of the encoding: four bytes for each count.
    pub(crate) const LEN: usize = 40;

    /// Returns the tally of one member. `is_direct` is false for the member of an inner batch.
    pub(crate) fn of(state: MemberState, is_direct: bool) -> Tally {
        let mut tally = Tally::default();
        (tally.members[state as usize], tally.descendants[state as usize]) = (is_direct.into(), 1);
        tally
    }

    /// Returns what an inner batch with this tally adds to the batch around it.
    pub(crate) fn as_inner(self) -> Tally {
        Tally { members: [0; 5], ..self }
    }

    pub(crate) fn add(&mut self, other: Tally) {
        self.combine(other, u32::saturating_add);
    }

    pub(crate) fn subtract(&mut self, other: Tally) {
        self.combine(other, u32::saturating_sub);
    }

    fn combine(&mut self, other: Tally, operation: fn(u32, u32) -> u32) {
        let own = self.members.iter_mut().chain(&mut self.descendants);
        own.zip(other.counts()).for_each(|(own, other)| *own = operation(*own, other));
    }

    fn counts(self) -> impl Iterator<Item = u32> {
        self.members.into_iter().chain(self.descendants)
    }

    /// Counts all members as unknown.
    fn hidden(self) -> Tally {
        let hide = |counts: [u32; 5]| [0, 0, 0, 0, counts.into_iter().fold(0, u32::saturating_add)];
        Tally { members: hide(self.members), descendants: hide(self.descendants) }
    }

    pub(crate) fn to_bytes(self) -> Vec<u8> {
        self.counts().flat_map(u32::to_le_bytes).collect()
    }

    pub(crate) fn from_bytes(bytes: &[u8; Tally::LEN]) -> Tally {
        let count = |at: usize| u32::from_le_bytes(bytes.as_chunks().0[at]);
        Tally { members: std::array::from_fn(count), descendants: std::array::from_fn(|at| count(5 + at)) }
    }
}

/// The tallies of a batch by queue, so that each user sees only the queues that it may read. The empty name stands for the
/// queues that are not known.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueueTallies(BTreeMap<Box<[u8]>, Tally>);

impl QueueTallies {
    /// How many queues the final counts name, and the longest such name. The other queues count as not known.
    const MAX_STORED: usize = 32;
    const MAX_STORED_NAME: usize = 512;

    /// Returns the final counts in the extras of a callback or its outcome.
    pub(crate) fn stored_in(extras: &Extras<'_>) -> Option<QueueTallies> {
        let entry =
            |(queue, tally): (&[u8], &[u8])| Some((queue.into(), Tally::from_bytes(tally.first_chunk()?)));
        Some(QueueTallies(Pairs::new(extras.get(BATCH_COUNTS)?).filter_map(entry).collect()))
    }

    /// Returns the value of the extra `BATCH_COUNTS`: pairs of a queue and its tally.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let (mut bytes, mut others, mut named) = (Vec::new(), Tally::default(), 0);
        for (queue, tally) in self.iter() {
            if named < QueueTallies::MAX_STORED && (1..=QueueTallies::MAX_STORED_NAME).contains(&queue.len())
            {
                Pairs::push(&mut bytes, queue, &tally.to_bytes());
                named += 1;
            } else {
                others.add(tally);
            }
        }
        if others != Tally::default() {
            Pairs::push(&mut bytes, b"", &others.to_bytes());
        }
        bytes
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], Tally)> {
        self.0.iter().map(|(queue, tally)| (&**queue, *tally))
    }

    /// Changes the tally of one queue.
    pub(crate) fn change(&mut self, queue: &[u8], change: impl FnOnce(&mut Tally)) {
        match self.0.get_mut(queue) {
            Some(tally) => change(tally),
            None => change(self.0.entry(queue.into()).or_default()),
        }
    }

    /// Sums the tallies. The members in a queue for which `may_read` is false count as unknown.
    pub(crate) fn sum(&self, may_read: impl Fn(Option<&[u8]>) -> bool) -> Tally {
        self.iter().fold(Tally::default(), |mut sum, (queue, tally)| {
            sum.add(if may_read(Some(queue).filter(|name| !name.is_empty())) {
                tally
            } else {
                tally.hidden()
            });
            sum
        })
    }
}

/// What a client wants of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchAct {
    /// Its counts.
    Count,
    /// The cancellation of the callback and its open descendants.
    Cancel,
    /// A page of its members.
    List {
        /// The position of the first member to consider.
        cursor: u32,
        /// The most members to return.
        count: u32,
        /// The state that they must have.
        state: Option<MemberState>,
    },
}

/// A member in the reply to MEMBERS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberRow {
    pub(crate) member: JobId,
    pub(crate) state: MemberState,
    /// The latest job that stands for the member, and its queue, which is empty if it is not known.
    pub(crate) latest: JobId,
    pub(crate) queue: Box<[u8]>,
}

/// The result of a [`BatchAct`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BatchAnswer {
    /// `None` if no node has the list of the members.
    pub(crate) tally: Option<Tally>,
    /// How many nodes that might know better have not answered. It is at least 1 if the answer is incomplete for any reason.
    pub(crate) silent: u32,
    /// How many jobs were cancelled, or the cursor of the next page.
    pub(crate) number: u32,
    pub(crate) rows: Vec<MemberRow>,
}

/// Why a node asks about a job (`engine/features/watch/`). The numbers are sent between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Curiosity {
    /// It wants to know the job's end.
    End = 0,
    /// The same for the member of a batch, whose outcome must not get lost.
    EndOfMember = 1,
    /// It wants the job's own members.
    Members = 2,
}

impl Curiosity {
    /// Decodes a number. That of a later version counts as `End`.
    pub(crate) fn from_number(number: u8) -> Curiosity {
        let all = [Curiosity::End, Curiosity::EndOfMember, Curiosity::Members];
        all.get(usize::from(number)).copied().unwrap_or(Curiosity::End)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_counts_keep_their_sum_and_hide_the_queues_that_they_do_not_name() {
        let mut tallies = QueueTallies::default();
        for number in 10..50 {
            let tally = Tally::of(MemberState::Succeeded, number % 2 == 0);
            tallies.change(format!("q{number}").as_bytes(), |sum| sum.add(tally));
        }
        let stored = QueueTallies::stored_in(&Extras::NONE.with(BATCH_COUNTS, &tallies.to_bytes())).unwrap();
        assert_eq!(stored.sum(|_| true), Tally { members: [0, 20, 0, 0, 0], descendants: [0, 40, 0, 0, 0] });
        assert_eq!(stored.sum(|queue| queue.is_some()).descendants, [0, 32, 0, 0, 8]);
    }
}
