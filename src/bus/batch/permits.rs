//! Decodes the messages about permits and budgets.

use super::decode::{Decoded, Input};
use crate::bus::{LimitAnswer, Message, PermitRequest};
use crate::types::{LimitAct, Millis};

impl<'a> Input<'a> {
    /// Decodes TRYPERMITS.
    pub(super) fn try_permits(&mut self) -> Decoded<Message<'a>> {
        let (round, received) = (self.number(u64::MAX)?, self.number(u64::MAX)?);
        let (used, wanted) = (self.count()?, self.count()?);
        Ok(Message::TryPermits { queue: self.name("queue name")?.into(), round, received, used, wanted })
    }

    /// Decodes ASKBUDGETS.
    pub(super) fn ask_budgets(&mut self) -> Decoded<Message<'a>> {
        let request = PermitRequest {
            round: self.number(u64::MAX)?,
            received: self.number(u64::MAX)?,
            used: self.count()?,
            wanted: self.count()?,
            held: self.count()?,
            calls: self.count()?,
            jobs_per_call: self.count()?,
            spent: [self.number(u64::MAX)?, self.number(u64::MAX)?, self.number(u64::MAX)?]
                .map(u64::cast_signed),
            cost_per_job: self.number(u64::from(u32::MAX) + 1)?.checked_sub(1).map(|cost| cost as u32),
            is_try: self.array()? != [0],
        };
        Ok(Message::AskBudgets { queue: self.name("queue name")?.into(), request: Box::new(request) })
    }

    /// Decodes ASKLIMIT. Returns `None` for a subcommand of a later version.
    pub(super) fn ask_limit(&mut self) -> Decoded<Option<Message<'a>>> {
        let (request_id, cost) = (self.number(u64::MAX)?, self.number(u64::MAX)?);
        let within = Millis(self.number(u64::MAX)?);
        let act = match self.array()? {
            [0] => LimitAct::Take { cost: u32::try_from(cost).unwrap_or(u32::MAX), within },
            [1] => LimitAct::Charge { cost: cost.cast_signed() },
            _ => return Ok(None),
        };
        Ok(Some(Message::AskLimit { request_id, name: self.name("name of a limit")?.into(), act }))
    }

    /// Decodes LIMITED. Returns `None` for an answer of a later version.
    pub(super) fn limited(&mut self) -> Decoded<Option<Message<'a>>> {
        let (request_id, wait) = (self.number(u64::MAX)?, Millis(self.number(u64::MAX)?));
        let answers = [
            LimitAnswer::Reserved(wait),
            LimitAnswer::RetryIn(wait),
            LimitAnswer::Charged,
            LimitAnswer::OutOfMemory,
            LimitAnswer::TenantFull,
        ];
        let [kind] = self.array()?;
        Ok(answers.get(usize::from(kind)).map(|&answer| Message::Limited { request_id, answer }))
    }

    fn count(&mut self) -> Decoded<u32> {
        Ok(self.number(u32::MAX.into())? as u32)
    }
}
