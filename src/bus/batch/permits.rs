//! Encodes and decodes the messages about permits and limits. `mod.rs` defines numbers and names.
//!
//! An *amount* is the numbers of jobs and calls, and their cost. A signed number is sent as its two's complement.
//!
//! | Message | Contents |
//! | --- | --- |
//! | DEMANDS | for each queue: round, received, used, wanted, held, calls, jobs per call: numbers; the amount spent; the cost per job plus one, or 0: number; 1 byte: 1 for a try; queue: name; the first priority, its jobs, the priority of the rest: numbers; 1 byte: interest |
//! | GRANTS | for each queue: its name; round, total, the finished permits of a shortage plus one or 0, its limit or 0: numbers; 1 byte: 1 if the queue is in line |
//! | ASKLIMIT | request ID, cost, longest wait: numbers; 1 byte: TAKE, CHARGE or GET; the limit's name |
//! | LIMITED | request ID, wait: numbers; 1 byte: the answer. For GET then two levels, running calls, active and waiting queues: numbers; an amount; and for each queue its name, an amount, its running calls, and 1 byte: 1 if it waits |
//!
//! Nodes of 0.13.0 send ASKBUDGETS, which is one row of DEMANDS up to the name, and TRYPERMITS.

use super::decode::{Decoded, Input};
use super::payload::Payload;
use crate::bus::{Demand, Grant, Interest, LimitAnswer, Message, Shortage, Urgency};
use crate::types::{Amount, HeldBy, LimitAct, LimitUse, Millis, QueueUse};

/// Appends the payload of a message about permits or limits.
pub(super) fn put_permits<'o>(message: &Message<'_>, to: Payload<'o>) -> Payload<'o> {
    match message {
        Message::Demands { rows } => to.each(rows, |to, (queue, demand)| {
            let Urgency { first, jobs, rest } = demand.urgency;
            to.demand(demand)
                .name(queue)
                .numbers(&[first.cast_unsigned(), jobs.into(), rest.cast_unsigned()])
                .bytes(&[demand.interest as u8])
        }),
        Message::Grants { rows } => {
            to.each(rows, |to, (queue, Grant { round, total, is_in_line, shortage })| {
                let finished = shortage.map_or(0, |shortage| shortage.finished.saturating_add(1));
                let limit = shortage.and_then(|shortage| shortage.limit).map_or(0, HeldBy::number);
                to.name(queue).numbers(&[*round, *total, finished, limit]).flag(*is_in_line)
            })
        }
        Message::TryPermits { queue, round, received, used, wanted } => {
            to.numbers(&[*round, *received, (*used).into(), (*wanted).into()]).name(queue)
        }
        Message::AskBudgets { queue, demand } => to.demand(demand).name(queue),
        Message::AskLimit { request_id, name, act } => {
            let (kind, cost, within) = match *act {
                LimitAct::Take { cost, within } => (0, cost.into(), within.0),
                LimitAct::Charge { cost } => (1, cost.cast_unsigned(), 0),
                LimitAct::Get => (2, 0, 0),
            };
            to.numbers(&[*request_id, cost, within]).bytes(&[kind]).name(name)
        }
        Message::Limited { request_id, answer } => {
            let (kind, wait, usage) = match answer {
                LimitAnswer::Reserved(wait) => (0, wait.0, None),
                LimitAnswer::RetryIn(wait) => (1, wait.0, None),
                LimitAnswer::Charged => (2, 0, None),
                LimitAnswer::OutOfMemory => (3, 0, None),
                LimitAnswer::TenantFull => (4, 0, None),
                LimitAnswer::Use(usage) => (5, 0, Some(&**usage)),
            };
            to.numbers(&[*request_id, wait]).bytes(&[kind]).each(usage, Payload::limit_use)
        }
        _ => unreachable!("{} is not about limits", message.name()),
    }
}

impl Payload<'_> {
    fn demand(self, demand: &Demand) -> Self {
        let counts = [demand.used, demand.wanted, demand.held, demand.calls, demand.jobs_per_call];
        self.numbers(&[demand.round, demand.received])
            .numbers(&counts.map(u64::from))
            .amount(demand.spent)
            .numbers(&[demand.cost_per_job.map_or(0, |cost| u64::from(cost) + 1)])
            .flag(demand.is_try)
    }

    fn amount(self, Amount { jobs, calls, cost }: Amount) -> Self {
        self.numbers(&[jobs, calls, cost].map(i64::cast_unsigned))
    }

    fn limit_use(self, usage: &LimitUse) -> Self {
        self.numbers(&usage.levels.map(i64::cast_unsigned))
            .numbers(&[usage.running, usage.active_queues, usage.waiting_queues])
            .amount(usage.recent)
            .each(&usage.queues, |to, queue| {
                to.name(&queue.name).amount(queue.recent).numbers(&[queue.running]).flag(queue.is_waiting)
            })
    }
}

impl<'a> Input<'a> {
    /// Decodes DEMANDS.
    pub(super) fn demands(&mut self) -> Decoded<Message<'a>> {
        let mut rows = Vec::new();
        while !self.rest.is_empty() {
            let (demand, queue) = (self.demand()?, self.name("queue name")?.into());
            let urgency = Urgency { first: self.signed()?, jobs: self.count()?, rest: self.signed()? };
            let interest = match self.array()? {
                [0] => Interest::NoJobs,
                [2] => Interest::Parked,
                [3] => Interest::Left,
                _ => Interest::Open,
            };
            rows.push((queue, Demand { urgency, interest, ..demand }));
        }
        Ok(Message::Demands { rows })
    }

    /// Decodes GRANTS.
    pub(super) fn grants(&mut self) -> Decoded<Message<'a>> {
        let mut rows = Vec::new();
        while !self.rest.is_empty() {
            let queue = self.name("queue name")?.into();
            let (round, total) = (self.number(u64::MAX)?, self.number(u64::MAX)?);
            let finished = self.number(u64::MAX)?.checked_sub(1);
            let limit = HeldBy::from_number(self.number(u64::MAX)?);
            let shortage = finished.map(|finished| Shortage { finished, limit });
            rows.push((queue, Grant { round, total, is_in_line: self.array()? != [0], shortage }));
        }
        Ok(Message::Grants { rows })
    }

    /// Decodes TRYPERMITS.
    pub(super) fn try_permits(&mut self) -> Decoded<Message<'a>> {
        let (round, received) = (self.number(u64::MAX)?, self.number(u64::MAX)?);
        let (used, wanted) = (self.count()?, self.count()?);
        Ok(Message::TryPermits { queue: self.name("queue name")?.into(), round, received, used, wanted })
    }

    /// Decodes ASKBUDGETS.
    pub(super) fn ask_budgets(&mut self) -> Decoded<Message<'a>> {
        let demand = Box::new(self.demand()?);
        Ok(Message::AskBudgets { queue: self.name("queue name")?.into(), demand })
    }

    /// Decodes ASKLIMIT. Returns `None` for a subcommand of a later version.
    pub(super) fn ask_limit(&mut self) -> Decoded<Option<Message<'a>>> {
        let (request_id, cost) = (self.number(u64::MAX)?, self.number(u64::MAX)?);
        let within = Millis(self.number(u64::MAX)?);
        let act = match self.array()? {
            [0] => LimitAct::Take { cost: u32::try_from(cost).unwrap_or(u32::MAX), within },
            [1] => LimitAct::Charge { cost: cost.cast_signed() },
            [2] => LimitAct::Get,
            _ => return Ok(None),
        };
        Ok(Some(Message::AskLimit { request_id, name: self.name("name of a limit")?.into(), act }))
    }

    /// Decodes LIMITED. Returns `None` for an answer of a later version.
    pub(super) fn limited(&mut self) -> Decoded<Option<Message<'a>>> {
        let (request_id, wait) = (self.number(u64::MAX)?, Millis(self.number(u64::MAX)?));
        let answer = match self.array()? {
            [0] => LimitAnswer::Reserved(wait),
            [1] => LimitAnswer::RetryIn(wait),
            [2] => LimitAnswer::Charged,
            [3] => LimitAnswer::OutOfMemory,
            [4] => LimitAnswer::TenantFull,
            [5] => LimitAnswer::Use(Box::new(self.limit_use()?)),
            _ => return Ok(None),
        };
        Ok(Some(Message::Limited { request_id, answer }))
    }

    fn demand(&mut self) -> Decoded<Demand> {
        Ok(Demand {
            round: self.number(u64::MAX)?,
            received: self.number(u64::MAX)?,
            used: self.count()?,
            wanted: self.count()?,
            held: self.count()?,
            calls: self.count()?,
            jobs_per_call: self.count()?,
            spent: self.amount()?,
            cost_per_job: self.number(u64::from(u32::MAX) + 1)?.checked_sub(1).map(|cost| cost as u32),
            is_try: self.array()? != [0],
            ..Demand::default()
        })
    }

    fn limit_use(&mut self) -> Decoded<LimitUse> {
        let mut usage = LimitUse {
            levels: [self.signed()?, self.signed()?],
            running: self.number(u64::MAX)?,
            active_queues: self.number(u64::MAX)?,
            waiting_queues: self.number(u64::MAX)?,
            recent: self.amount()?,
            queues: Vec::new(),
        };
        while !self.rest.is_empty() {
            usage.queues.push(QueueUse {
                name: self.name("queue name")?.into(),
                recent: self.amount()?,
                running: self.number(u64::MAX)?,
                is_waiting: self.array()? != [0],
            });
        }
        Ok(usage)
    }

    fn amount(&mut self) -> Decoded<Amount> {
        Ok(Amount { jobs: self.signed()?, calls: self.signed()?, cost: self.signed()? })
    }

    fn signed(&mut self) -> Decoded<i64> {
        self.number(u64::MAX).map(u64::cast_signed)
    }

    pub(super) fn count(&mut self) -> Decoded<u32> {
        Ok(self.number(u32::MAX.into())? as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::super::payload::put;
    use super::*;
    use crate::types::UnixMillis;

    #[test]
    fn demands_grants_and_reports_survive_the_wire_and_cut_ones_are_refused() {
        let (name, spent) = (Box::<[u8]>::from(*b"q"), Amount { jobs: 1, calls: -2, cost: i64::MAX });
        let (urgency, interest) = (Urgency { first: 7, jobs: 8, rest: -9 }, Interest::Parked);
        let counts =
            Demand { round: 1, received: 2, used: 3, held: 4, calls: 5, wanted: 6, ..Demand::default() };
        let demand = Demand { spent, urgency, interest, is_try: true, cost_per_job: Some(0), ..counts };
        let shortage = Some(Shortage { finished: 0, limit: HeldBy::from_number(0x50_0201) });
        let grants = [None, shortage]
            .map(|shortage| (name.clone(), Grant { round: 1, total: 2, is_in_line: true, shortage }));
        let queues = vec![QueueUse { name: name.clone(), recent: spent, running: 3, is_waiting: true }];
        let usage = LimitUse {
            levels: [-1, 2],
            recent: spent,
            running: 3,
            active_queues: 4,
            waiting_queues: 5,
            queues,
        };
        for message in [
            Message::Demands { rows: vec![(name.clone(), demand), (name, counts)] },
            Message::Grants { rows: grants.to_vec() },
            Message::Limited { request_id: 1, answer: LimitAnswer::Use(Box::new(usage)) },
        ] {
            let (now, mut bytes) = (UnixMillis(0), Vec::new());
            put(&message, now, &mut bytes);
            let decode = |rest| Input { rest, now }.message_with_length(message.kind()).ok().flatten();
            assert_eq!(decode(&bytes[..bytes.len() - 1]), None);
            assert_eq!(decode(&bytes).as_ref(), Some(&message));
        }
    }
}
