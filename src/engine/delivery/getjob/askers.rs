//! The table of the clients that ask (`asking.rs`), indexed so that no operation on one client visits the others.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::asking::Request;
use crate::engine::runtime::QueueId;
use crate::engine::store::queue::line::WaiterKey;

/// What a client waits for.
#[derive(Debug)]
pub(super) enum Awaited {
    /// The answers to the request for reports with this ID.
    Reports(u64),
    /// The same, also from the nodes that stall, while the client is blocked.
    AllReports(u64),
    /// What its claims lack.
    Claims(Box<[Request]>),
}

impl Awaited {
    pub(super) fn requests(&self) -> &[Request] {
        if let Awaited::Claims(requests) = self { requests } else { &[] }
    }

    /// Returns the queues whose changes concern the client. `None` stands for the answers to requests for reports.
    fn subjects(&self) -> impl Iterator<Item = Option<QueueId>> {
        let reports = (!matches!(self, Awaited::Claims(_))).then_some(None);
        self.requests().iter().map(|request| Some(request.claim.queue_id)).chain(reports)
    }
}

/// All clients that wait for answers. Each has a *number*, its position in the order in which they began to.
#[derive(Debug, Default)]
pub(super) struct Askers {
    by_number: BTreeMap<u64, (WaiterKey, Awaited)>,
    numbers_by_slot: BTreeMap<u32, u64>,
    by_subject: BTreeSet<(Option<QueueId>, u64)>,
    next_number: u64,
}

impl Askers {
    pub(super) fn insert(&mut self, key: WaiterKey, awaited: Awaited) {
        let number = self.next_number;
        self.next_number += 1;
        self.by_subject.extend(awaited.subjects().map(|subject| (subject, number)));
        self.numbers_by_slot.insert(key.slot, number);
        self.by_number.insert(number, (key, awaited));
    }

    /// Removes the waiter in `slot`, if it asks.
    pub(super) fn remove(&mut self, slot: u32) -> Option<Awaited> {
        let number = self.numbers_by_slot.remove(&slot)?;
        let (_, awaited) = self.by_number.remove(&number)?;
        awaited.subjects().for_each(|subject| _ = self.by_subject.remove(&(subject, number)));
        Some(awaited)
    }

    /// Returns what the waiter in `slot` waits for, if it asks.
    pub(super) fn in_slot(&self, slot: u32) -> Option<&Awaited> {
        self.by_number.get(self.numbers_by_slot.get(&slot)?).map(|(_, awaited)| awaited)
    }

    /// Returns a range with the numbers of all present clients, and of no later one.
    pub(super) fn numbers(&self) -> Range<u64> {
        0..self.next_number
    }

    /// Returns the first client among `numbers` that a subject concerns, and advances the range past it.
    pub(super) fn next(
        &self,
        subject: Option<QueueId>,
        numbers: &mut Range<u64>,
    ) -> Option<&(WaiterKey, Awaited)> {
        let (_, number) = self.by_subject.range((subject, numbers.start)..(subject, numbers.end)).next()?;
        numbers.start = number + 1;
        self.by_number.get(number)
    }

    pub(super) fn requests(&self) -> impl Iterator<Item = &Request> {
        self.by_number.values().flat_map(|(_, awaited)| awaited.requests())
    }
}
