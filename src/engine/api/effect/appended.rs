//! The records for the append-only file (AOF) that one step (call) of the engine produces, and how durable
//! they must be before the step's output is sent. That requirement is the `Hold`.
//!
//! The store collects records in its own `Appended`. `Effects::append` moves them into the step's effects,
//! from which the event loop takes them and writes them.

use std::sync::{Arc, OnceLock};

use super::{Effects, Hold};
use crate::aof::{OwnerRecord, Record, group};

/// A buffer of encoded AOF records.
#[derive(Debug, Default)]
pub(crate) struct Appended {
    /// The kind of each record, and its length in `bytes`.
    records: Vec<(u8, u32)>,
    pub(super) bytes: Vec<u8>,
    /// The shared bodies with which records end, by record index. Without this, a fan-out would copy the body
    /// for each queue.
    bodies: Vec<(usize, Arc<Vec<u8>>)>,
    /// Those records joined with their bodies, built on demand for callers that need contiguous bytes. The
    /// box keeps `Effects` free of interior mutability.
    joined: Option<Box<OnceLock<Vec<Vec<u8>>>>>,
    /// The strictest requirement of any record or reply so far.
    pub(super) hold: Hold,
    /// The worst consequence of losing any of the records that the output waits for.
    pub(super) loss_impact: LossImpact,
}

/// The start of an atomic group of records: the offset of its mark, and the record count including that mark.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupStart {
    at: usize,
    records: usize,
}

impl Appended {
    pub(crate) fn add(&mut self, record: &Record<'_>, hold: Hold) {
        self.loss_impact = self.loss_impact.max(LossImpact::of_record(record, hold));
        let before = self.bytes.len();
        record.encode(&mut self.bytes);
        self.records.push((record.kind(), (self.bytes.len() - before) as u32));
        self.hold(hold);
    }

    /// Sets the body of the last record, which must be a job record that was encoded with an empty body.
    pub(crate) fn add_body(&mut self, body: Arc<Vec<u8>>) {
        self.bodies.push((self.records.len() - 1, body));
    }

    /// Adds a record of which node owns a job, and so may deliver it.
    pub(crate) fn add_owner(&mut self, record: &OwnerRecord, hold: Hold) {
        let before = self.bytes.len();
        record.encode(&mut self.bytes);
        self.records.push((OwnerRecord::KIND, (self.bytes.len() - before) as u32));
        self.hold(hold);
    }

    /// Begins an atomic group. The records up to `end_group` are loaded either all or not at all.
    pub(crate) fn begin_group(&mut self) -> GroupStart {
        // A mark with the number of records precedes the group. This one is a placeholder for `end_group`.
        let at = self.bytes.len();
        self.add(&group::mark(0), Hold::No);
        GroupStart { at, records: self.records.len() }
    }

    /// Writes the number of records into the group's first mark. An empty mark follows the group, so that
    /// damage to its last record is not mistaken for an incomplete write (see `aof/group.rs`).
    pub(crate) fn end_group(&mut self, start: GroupStart) {
        let mut mark = Vec::new();
        group::mark(self.records.len() - start.records).encode(&mut mark);
        self.bytes[start.at..][..mark.len()].copy_from_slice(&mark);
        self.add(&group::mark(0), Hold::No);
    }

    /// Raises the requirement to at least `hold`.
    pub(crate) fn hold(&mut self, hold: Hold) {
        self.hold = self.hold.max(hold);
    }

    /// Makes the replies wait for the AOF because they confirm that jobs have ended, even if this step logs
    /// nothing.
    pub(crate) fn hold_for_ends(&mut self) {
        self.loss_impact = self.loss_impact.max(LossImpact::Redelivery);
        self.hold(Hold::Policy);
    }

    #[inline]
    pub(super) fn clear(&mut self) {
        self.records.clear();
        self.bytes.clear();
        if !self.bodies.is_empty() {
            (self.bodies, self.joined) = Default::default();
        }
        (self.hold, self.loss_impact) = (Hold::No, LossImpact::None);
    }
}

/// The consequence of losing a record, in order of severity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LossImpact {
    #[default]
    None,
    /// A job that has ended is delivered again.
    Redelivery,
    /// A job is lost, or an at-most-once job is delivered twice.
    BrokenGuarantee,
}

impl LossImpact {
    #[inline]
    fn of_record(record: &Record<'_>, hold: Hold) -> LossImpact {
        match record {
            Record::Acked(_) | Record::Forgotten { .. } => LossImpact::Redelivery,
            // A job, or a change of its state, breaks a guarantee only if some output confirms it.
            Record::Job(_) | Record::Standing(_) if hold != Hold::No => LossImpact::BrokenGuarantee,
            _ => LossImpact::None,
        }
    }
}

impl Effects {
    /// Returns the kind and payload of each AOF record. They must be appended before any other effect is
    /// performed.
    #[cfg(feature = "internals")]
    pub fn appended(&self) -> impl Iterator<Item = (u8, &[u8])> {
        let join = || {
            let parts = self.appended_parts().filter(|(.., body)| !body.is_empty());
            parts.map(|(_, head, body)| [head, body].concat()).collect()
        };
        let mut joined =
            self.appended.joined.as_ref().map(|joined| joined.get_or_init(join)).into_iter().flatten();
        self.appended_parts().map(move |(kind, head, body)| match body {
            [] => (kind, head),
            _ => (kind, &joined.next().expect("each record with a body is joined")[..]),
        })
    }

    /// Like [`Effects::appended`], but without copying. Each payload has two parts, and the second is a job's
    /// body or empty.
    #[inline]
    pub(crate) fn appended_parts(&self) -> impl Iterator<Item = (u8, &[u8], &[u8])> {
        let (mut rest, mut bodies) = (&self.appended.bytes[..], &self.appended.bodies[..]);
        self.appended.records.iter().enumerate().map(move |(number, (kind, len))| {
            let (head, tail) = rest.split_at(*len as usize);
            rest = tail;
            match bodies {
                [(record_index, body), later @ ..] if *record_index == number => {
                    bodies = later;
                    (*kind, head, &body[..])
                }
                _ => (*kind, head, &[][..]),
            }
        })
    }

    /// Moves all records from `log` into these effects.
    pub(crate) fn append(&mut self, log: &mut Appended) {
        let own = &mut self.appended;
        (own.hold, own.loss_impact) = (own.hold.max(log.hold), own.loss_impact.max(log.loss_impact));
        let earlier = own.records.len();
        if !log.bodies.is_empty() {
            own.bodies
                .extend(log.bodies.drain(..).map(|(record_index, body)| (earlier + record_index, body)));
            own.joined = Some(Box::default());
        }
        // Swap the buffers if there is nothing to append to, which avoids the copy.
        if earlier == 0 {
            std::mem::swap(&mut own.records, &mut log.records);
            std::mem::swap(&mut own.bytes, &mut log.bytes);
        } else {
            own.records.append(&mut log.records);
            own.bytes.append(&mut log.bytes);
        }
        log.clear();
    }

    /// Whether the step has ended jobs, and has logged nothing whose loss would be worse than their redelivery.
    #[inline]
    pub fn only_ends_jobs(&self) -> bool {
        self.appended.loss_impact == LossImpact::Redelivery
    }
}
