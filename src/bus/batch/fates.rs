//! The batch encoding of the messages about the ends of jobs, and about a callback's members. `mod.rs` defines the terms number
//! and name.
//!
//! | kind         | what follows |
//! |--------------|--------------|
//! | 107 ASKFATES | request ID: number; for each job its ID, and 1 byte: what is wanted |
//! | 108 FATES    | request ID: number; for each job its ID, and extras: as a name |
//! | 109 ASKBATCH | request ID: number; job ID; 1 byte: 0 counts, 1 cancels, 2 lists; 1 byte: the state plus one, or 0; cursor, count: numbers; user: name |
//! | 110 BATCHIS  | request ID, silent nodes, count or cursor: numbers; the tally, or nothing: as a name; for each member its ID, the latest job's ID, 1 byte state, queue: name |

use super::super::message::{Message, kind};
use super::decode::{Decoded, Input};
use super::payload::Payload;
use crate::types::batch::{BatchAct, BatchAnswer, Curiosity, MemberRow, MemberState, Tally};

pub(super) fn put_fates<'o>(message: &Message<'_>, to: Payload<'o>) -> Payload<'o> {
    match message {
        Message::AskFates { round, jobs } => {
            to.numbers(&[*round]).each(jobs, |to, (job, curiosity)| to.id(job).bytes(&[*curiosity as u8]))
        }
        Message::Fates { round, jobs } => {
            to.numbers(&[*round]).each(jobs, |to, (job, fate)| to.id(job).name(fate))
        }
        Message::AskBatch { request_id, job, act, user } => {
            let (kind, state, cursor, count) = match *act {
                BatchAct::Count => (0, None, 0, 0),
                BatchAct::Cancel => (1, None, 0, 0),
                BatchAct::List { cursor, count, state } => (2, state, cursor, count),
            };
            let to =
                to.numbers(&[*request_id]).id(job).bytes(&[kind, state.map_or(0, |state| state as u8 + 1)]);
            to.numbers(&[cursor.into(), count.into()]).name(user)
        }
        Message::BatchIs { request_id, answer } => to
            .numbers(&[*request_id, answer.silent.into(), answer.number.into()])
            .name(&answer.tally.map_or(Vec::new(), Tally::to_bytes))
            .each(&answer.rows, |to, row| {
                to.id(&row.member).id(&row.latest).bytes(&[row.state as u8]).name(&row.queue)
            }),
        _ => unreachable!("{} is not about the ends of jobs", message.name()),
    }
}

impl<'a> Input<'a> {
    /// Decodes one of these messages. Returns `None` for a request of a later version.
    pub(super) fn fates_message(&mut self, message_kind: u16) -> Decoded<Option<Message<'a>>> {
        let request_id = self.number(u64::MAX)?;
        Ok(Some(match message_kind {
            kind::ASKFATES => {
                let jobs =
                    self.list(|input| Ok((input.job_id()?, Curiosity::from_number(input.array::<1>()?[0]))))?;
                Message::AskFates { round: request_id, jobs }
            }
            kind::FATES => Message::Fates { round: request_id, jobs: self.retained_jobs()? },
            kind::ASKBATCH => {
                let (job, [kind, state]) = (self.job_id()?, self.array()?);
                let (cursor, count) = (self.count()?, self.count()?);
                let act = match kind {
                    0 => BatchAct::Count,
                    1 => BatchAct::Cancel,
                    2 => BatchAct::List { cursor, count, state: state.checked_sub(1).map(member_state) },
                    _ => return Ok(None),
                };
                Message::AskBatch { request_id, job, act, user: self.name("permissions")?.into() }
            }
            _ => {
                let (silent, number) = (self.count()?, self.count()?);
                let tally = self.name("tally")?.first_chunk().map(Tally::from_bytes);
                let answer = BatchAnswer { tally, silent, number, rows: self.list(Input::member_row)? };
                Message::BatchIs { request_id, answer: Box::new(answer) }
            }
        }))
    }

    fn member_row(&mut self) -> Decoded<MemberRow> {
        let (member, latest, [state]) = (self.job_id()?, self.job_id()?, self.array()?);
        Ok(MemberRow { member, latest, state: member_state(state), queue: self.name("queue name")?.into() })
    }
}

/// Decodes a state. That of a later version counts as unknown.
fn member_state(number: u8) -> MemberState {
    MemberState::ALL.get(usize::from(number)).copied().unwrap_or(MemberState::Unknown)
}
