//! The records of a step, and what its output waits for.

use super::{Effects, Hold};
use crate::aof::{OwnerRecord, Record, group};

/// Records for the append-only file, encoded.
#[derive(Debug, Default)]
pub(crate) struct Appended {
    pub(super) records: Vec<(u8, u32)>,
    pub(super) bytes: Vec<u8>,
    pub(super) hold: Hold,
    /// The greatest among the records that are waited for.
    pub(super) weight: Weight,
}

/// Where the mark of a group is, and how many records there are with it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupStart {
    at: usize,
    records: usize,
}

impl Appended {
    pub(crate) fn add(&mut self, record: &Record<'_>, hold: Hold) {
        self.weight = self.weight.max(Weight::of(record, hold));
        let before = self.bytes.len();
        record.encode(&mut self.bytes);
        self.records.push((record.kind(), (self.bytes.len() - before) as u32));
        self.hold(hold);
    }

    pub(crate) fn add_owner(&mut self, record: &OwnerRecord, hold: Hold) {
        let before = self.bytes.len();
        record.encode(&mut self.bytes);
        self.records.push((OwnerRecord::KIND, (self.bytes.len() - before) as u32));
        self.hold(hold);
    }

    /// The records up to `end_group` are loaded all or none.
    pub(crate) fn begin_group(&mut self) -> GroupStart {
        let at = self.bytes.len();
        self.add(&group::mark(0), Hold::No);
        GroupStart { at, records: self.records.len() }
    }

    pub(crate) fn end_group(&mut self, start: GroupStart) {
        let mut mark = Vec::new();
        group::mark(self.records.len() - start.records).encode(&mut mark);
        self.bytes[start.at..][..mark.len()].copy_from_slice(&mark);
        self.add(&group::mark(0), Hold::No);
    }

    pub(crate) fn hold(&mut self, hold: Hold) {
        self.hold = self.hold.max(hold);
    }

    /// The replies confirm that jobs have ended, even if the step logs nothing.
    pub(crate) fn hold_for_ends(&mut self) {
        self.weight = self.weight.max(Weight::Redelivery);
        self.hold(Hold::Policy);
    }

    pub(super) fn clear(&mut self) {
        self.records.clear();
        self.bytes.clear();
        (self.hold, self.weight) = (Hold::No, Weight::None);
    }
}

/// What the loss of a record would mean.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Weight {
    #[default]
    None,
    /// A job that has ended is delivered again.
    Redelivery,
    /// A job is lost, or an at-most-once job is delivered twice.
    BrokenGuarantee,
}

impl Weight {
    #[inline]
    fn of(record: &Record<'_>, hold: Hold) -> Weight {
        match record {
            Record::Acked(_) | Record::Forgotten { .. } => Weight::Redelivery,
            Record::Job(_) | Record::Standing(_) if hold != Hold::No => Weight::BrokenGuarantee,
            _ => Weight::None,
        }
    }
}

impl Effects {
    /// Whether the step has ended jobs, and has logged nothing whose loss would be worse than their redelivery.
    #[inline]
    pub(crate) fn only_ends_jobs(&self) -> bool {
        self.appended.weight == Weight::Redelivery
    }
}
