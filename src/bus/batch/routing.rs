//! Encodes and decodes the messages that route jobs to workers. `mod.rs` defines numbers and names.
//!
//! WANTJOBS has a request ID, and then rows. Each is a name and a byte that says what is wanted:
//!
//! | Byte | Want | What follows |
//! | --- | --- | --- |
//! | 0 | reports | |
//! | 1 | reports by prefix | |
//! | 2 | jobs | needed, extra: numbers; 3 bytes: 1 if last, 1 if a lowest priority follows, 1 if a creation time follows; those numbers |
//! | 3, 4 | nothing; 4 if the sender is busy | |
//!
//! HAVEJOBS has a request ID, a byte that is 1 after a loss, and then rows. Each is a name; the numbers priority, oldest,
//! next created, jobs and missing; and 3 bytes: availability, 1 if the sender has workers, 1 if it is an offer.

use super::super::message::Message;
use super::super::routing::{Availability, Pull, Report, Request, Supply, Want};
use super::decode::{Decoded, Input};
use super::encode::{put_name, put_number};
use crate::types::Ctime;

pub(super) fn put_request(Request { name, want }: &Request, out: &mut Vec<u8>) {
    put_name(name, out);
    match *want {
        Want::Reports => out.push(0),
        Want::ReportsByPrefix => out.push(1),
        Want::Jobs(Pull { needed, extra, min_priority, created_before, is_last }) => {
            out.push(2);
            [needed, extra].into_iter().for_each(|jobs| put_number(jobs.into(), out));
            out.extend([is_last, min_priority.is_some(), created_before.is_some()].map(u8::from));
            let bounds = [min_priority.map(i64::cast_unsigned), created_before.map(|time| time.0)];
            bounds.into_iter().flatten().for_each(|number| put_number(number, out));
        }
        Want::Nothing { is_busy } => out.push(3 + u8::from(is_busy)),
    }
}

pub(super) fn put_supply_report(Report { queue, supply, missing, is_offer }: &Report, out: &mut Vec<u8>) {
    put_name(queue, out);
    let Supply { availability, priority, oldest, next_created, jobs, has_workers, takes_turns } = *supply;
    let numbers = [priority.cast_unsigned(), oldest.0, next_created.0, jobs.into(), (*missing).into()];
    numbers.into_iter().for_each(|number| put_number(number, out));
    out.extend([availability as u8, u8::from(has_workers) | u8::from(takes_turns) << 1, (*is_offer).into()]);
}

impl<'a> Input<'a> {
    /// Decodes WANTJOBS. A later release may know further wants, so the rows end at an unknown one.
    pub(super) fn want_jobs(&mut self) -> Decoded<Message<'a>> {
        let (request_id, mut rows) = (self.number(u64::MAX)?, Vec::new());
        while !self.rest.is_empty() {
            let name = self.name("queue name")?.into();
            let want = match self.array()? {
                [0] => Want::Reports,
                [1] => Want::ReportsByPrefix,
                [2] => Want::Jobs(self.wanted_jobs()?),
                [kind @ (3 | 4)] => Want::Nothing { is_busy: kind == 4 },
                _ => break,
            };
            rows.push(Request { name, want });
        }
        Ok(Message::WantJobs { request_id, rows })
    }

    fn wanted_jobs(&mut self) -> Decoded<Pull> {
        let (needed, extra) = (self.job_count()?, self.job_count()?);
        let [is_last, has_priority, has_time] = self.array()?.map(|flag| flag != 0);
        let min_priority = has_priority.then(|| self.priority()).transpose()?;
        let created_before = has_time.then(|| self.creation_time()).transpose()?;
        Ok(Pull { needed, extra, min_priority, created_before, is_last })
    }

    /// Decodes HAVEJOBS.
    pub(super) fn have_jobs(&mut self) -> Decoded<Message<'a>> {
        let (request_id, [follows_loss], mut rows) = (self.number(u64::MAX)?, self.array()?, Vec::new());
        while !self.rest.is_empty() {
            let (queue, priority) = (self.name("queue name")?.into(), self.priority()?);
            let (oldest, next_created) = (self.creation_time()?, self.creation_time()?);
            let (jobs, missing) = (self.job_count()?, self.job_count()?);
            let [availability, flags, is_offer] = self.array()?;
            let (availability, has_workers, takes_turns) =
                (availability_of(availability), flags & 1 != 0, flags & 2 != 0);
            let supply =
                Supply { availability, priority, oldest, next_created, jobs, has_workers, takes_turns };
            rows.push(Report { queue, supply, missing, is_offer: is_offer != 0 });
        }
        Ok(Message::HaveJobs { request_id, follows_loss: follows_loss != 0, rows })
    }

    fn job_count(&mut self) -> Decoded<u32> {
        Ok(self.number(u32::MAX.into())? as u32)
    }

    fn priority(&mut self) -> Decoded<i64> {
        self.number(u64::MAX).map(u64::cast_signed)
    }

    fn creation_time(&mut self) -> Decoded<Ctime> {
        self.number(u64::MAX).map(Ctime)
    }
}

fn availability_of(byte: u8) -> Availability {
    match byte {
        0 => Availability::NoJobs,
        1 => Availability::Held,
        _ => Availability::Ready,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::UnixMillis;

    #[test]
    fn requests_survive_the_wire_and_end_at_an_unknown_want() {
        let bounded = Pull {
            needed: 3,
            extra: u32::MAX,
            min_priority: Some(-7),
            created_before: Some(Ctime(9)),
            is_last: true,
        };
        let wants = [
            Want::Reports,
            Want::ReportsByPrefix,
            Want::Jobs(Pull::default()),
            Want::Jobs(bounded),
            Want::Nothing { is_busy: false },
            Want::Nothing { is_busy: true },
        ];
        let (rows, mut bytes) =
            (wants.map(|want| Request { name: (*b"q").into(), want }).to_vec(), Vec::new());
        put_number(5, &mut bytes);
        rows.iter().for_each(|row| put_request(row, &mut bytes));
        put_name(b"later", &mut bytes);
        bytes.extend([99, 1, 2]);
        let decoded = Input { rest: &bytes, now: UnixMillis(0) }.want_jobs();
        assert_eq!(decoded.ok(), Some(Message::WantJobs { request_id: 5, rows }));
    }

    #[test]
    fn a_report_survives_the_wire_and_a_cut_one_is_refused() {
        let supply = Supply {
            availability: Availability::Held,
            priority: -2,
            oldest: Ctime(3),
            next_created: Ctime(4),
            jobs: 5,
            has_workers: true,
            takes_turns: true,
        };
        let (row, mut bytes) =
            (Report { queue: (*b"q").into(), supply, missing: 6, is_offer: true }, Vec::new());
        put_number(7, &mut bytes);
        bytes.push(1);
        put_supply_report(&row, &mut bytes);
        let decode = |rest| Input { rest, now: UnixMillis(0) }.have_jobs().ok();
        assert_eq!(
            decode(&bytes),
            Some(Message::HaveJobs { request_id: 7, follows_loss: true, rows: vec![row] })
        );
        assert_eq!(decode(&bytes[..bytes.len() - 1]), None);
    }
}
