//! The records of a step, and what its output waits for.

use std::sync::{Arc, OnceLock};

use super::{Effects, Hold};
use crate::aof::{OwnerRecord, Record, group};

/// Records for the append-only file, encoded.
#[derive(Debug, Default)]
pub(crate) struct Appended {
    records: Vec<(u8, u32)>,
    pub(super) bytes: Vec<u8>,
    /// The bodies with which records end, by the number of the record. A fan-out would otherwise copy one for each queue.
    bodies: Vec<(usize, Arc<Vec<u8>>)>,
    /// The records with those bodies, for callers that need each in one piece. The box keeps `Effects` free of inner mutability.
    joined: Option<Box<OnceLock<Vec<Vec<u8>>>>>,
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

    /// The last record is that of a job with an empty body, and this is its body.
    pub(crate) fn add_body(&mut self, body: Arc<Vec<u8>>) {
        self.bodies.push((self.records.len() - 1, body));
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
        if !self.bodies.is_empty() {
            (self.bodies, self.joined) = Default::default();
        }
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
    /// What is to be appended to the append-only file: kinds and payloads of records. It must be appended before any
    /// other effect is performed.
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

    /// The same without copying: each payload has two parts, of which the second is a job's body or empty.
    #[inline]
    pub(crate) fn appended_parts(&self) -> impl Iterator<Item = (u8, &[u8], &[u8])> {
        let (mut rest, mut bodies) = (&self.appended.bytes[..], &self.appended.bodies[..]);
        self.appended.records.iter().enumerate().map(move |(number, (kind, len))| {
            let (head, behind) = rest.split_at(*len as usize);
            rest = behind;
            match bodies {
                [(of, body), later @ ..] if *of == number => {
                    bodies = later;
                    (*kind, head, &body[..])
                }
                _ => (*kind, head, &[][..]),
            }
        })
    }

    /// Takes records over; `log` is empty afterwards.
    pub(crate) fn append(&mut self, log: &mut Appended) {
        let own = &mut self.appended;
        (own.hold, own.weight) = (own.hold.max(log.hold), own.weight.max(log.weight));
        let earlier = own.records.len();
        if !log.bodies.is_empty() {
            own.bodies.extend(log.bodies.drain(..).map(|(of, body)| (earlier + of, body)));
            own.joined = Some(Box::default());
        }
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
    pub(crate) fn only_ends_jobs(&self) -> bool {
        self.appended.weight == Weight::Redelivery
    }
}
