//! Encodes and decodes ASKPAGE and PAGE, in which nodes exchange the dashboard's pages (`types/pages.rs`).
//!
//! ASKPAGE is a request ID and a request. PAGE is the request ID, a page, and a byte that is 1 if the request for the
//! next page follows. A request and a page each begin with their kind, in one byte. A *list* is the number of its items,
//! and then the items. A message with an unknown kind is skipped.
//!
//! | Kind | Request | Page |
//! | --- | --- | --- |
//! | 0 jobs | slot: number; search | matches |
//! | 1 outcomes | position: number; search | matches; list of fingerprints, 8 bytes each |
//! | 2 states | list of job IDs | answered with kind 0 |
//! | 3 tallies | slot: number | answered with kind 4 |
//! | 4 queues | slot: number | list of statistics |
//! | 5 failures | slot: number | list of failure groups |
//! | 6 activity | slot: number | list of queue names, each with its activity |
//! | 7 changes | slot: number; seconds: 1 byte | list of statistics, each with its activity; statistics of the sum |
//! | 8 node report | nothing | 1 byte: 1 if the report follows, as a name |
//! | 9 workers | connection slot: number | answered with kind 8 |
//!
//! | Part | Fields |
//! | --- | --- |
//! | search | 4 bytes: states, dead, latest first, mode; most: number; optional queue; optional places after and before, each a number and a job ID; find, contains, filter, error, group: names; list of job IDs |
//! | matches | count: number; list of jobs, each after its sort time and its size |
//! | failure group | queue, pattern, schedule, example: names; count, first time, last time: numbers; 2 bytes: is dead, is uniform |
//! | activity | failed, waits, their milliseconds, runs, their milliseconds: numbers |
//!
//! An optional field follows a byte that is 1 if the field is present.

use super::decode::{Decoded, Input, MAX_REPLY_ENTRIES};
use super::payload::Payload;
use crate::bus::Message;
use crate::types::criteria::Criteria;
use crate::types::failure::{FailureGroup, FailureKey};
use crate::types::pages::{Answer, Matches, Page, PageRequest, Report};
use crate::types::search::{Mode, Search};
use crate::types::{Activity, Ctime, FoundJob, Place, UnixMillis};

const JOBS: u8 = 0;
const OUTCOMES: u8 = 1;
const STATES: u8 = 2;
const TALLIES: u8 = 3;
const QUEUES: u8 = 4;
const FAILURES: u8 = 5;
const ACTIVITY: u8 = 6;
const CHANGES: u8 = 7;
const REPORT: u8 = 8;
const WORKERS: u8 = 9;

impl Payload<'_> {
    pub(super) fn page_request(self, request: &PageRequest) -> Self {
        match request {
            PageRequest::Jobs { search, slot } => self.bytes(&[JOBS]).numbers(&[*slot]).page_search(search),
            PageRequest::Outcomes { search, position } => {
                self.bytes(&[OUTCOMES]).numbers(&[*position]).page_search(search)
            }
            PageRequest::States(ids) => self.bytes(&[STATES]).list(ids, Payload::id),
            PageRequest::Tallies { slot } => self.bytes(&[TALLIES]).numbers(&[*slot]),
            PageRequest::Queues { slot } => self.bytes(&[QUEUES]).numbers(&[*slot]),
            PageRequest::Failures { slot } => self.bytes(&[FAILURES]).numbers(&[*slot]),
            PageRequest::Activity { slot } => self.bytes(&[ACTIVITY]).numbers(&[*slot]),
            PageRequest::Changes { slot, seconds } => {
                self.bytes(&[CHANGES]).numbers(&[*slot]).bytes(&[*seconds])
            }
            PageRequest::Report(Report::Node) => self.bytes(&[REPORT]),
            PageRequest::Report(Report::Workers(slot)) => self.bytes(&[WORKERS]).numbers(&[u64::from(*slot)]),
        }
    }

    pub(super) fn page_answer(self, answer: &Answer) -> Self {
        let to = match &answer.page {
            Page::Jobs(matches) => self.bytes(&[JOBS]).matches(matches),
            Page::Outcomes(matches, fingerprints) => self
                .bytes(&[OUTCOMES])
                .matches(matches)
                .list(fingerprints, |to, fingerprint| to.bytes(&fingerprint.to_le_bytes())),
            Page::Queues(queues) => self.bytes(&[QUEUES]).list(queues, Payload::statistics),
            Page::Failures(groups) => {
                self.bytes(&[FAILURES]).list(groups, |to, (key, group)| to.failure_group(key, group))
            }
            Page::Activity(queues) => {
                self.bytes(&[ACTIVITY]).list(queues, |to, (name, activity)| to.name(name).activity(activity))
            }
            Page::Changes(queues, sum) => self
                .bytes(&[CHANGES])
                .list(queues, |to, (queue, activity)| to.statistics(queue).activity(activity))
                .statistics(sum),
            Page::Report(text) => self.bytes(&[REPORT]).optional(text.as_deref(), Payload::name),
        };
        to.optional(answer.next.as_ref(), Payload::page_request)
    }

    fn page_search(self, search: &Search) -> Self {
        let Criteria { find, contains, filter, error, group, ids } = &search.criteria;
        let place = |to: Self, (time, job): Place| to.numbers(&[time]).id(&job);
        self.bytes(&[search.states, search.dead.into(), search.latest_first.into(), search.mode as u8])
            .numbers(&[search.most.into()])
            .optional(search.queue.as_deref(), Payload::name)
            .optional(search.after, place)
            .optional(search.before, place)
            .each([find, contains, filter, error, group], |to, text| to.name(text))
            .list(ids, Payload::id)
    }

    fn matches(self, matches: &Matches) -> Self {
        self.numbers(&[matches.count])
            .list(&matches.jobs, |to, found| to.numbers(&[found.at.0, found.size]).job(&found.job))
    }

    fn failure_group(self, key: &FailureKey, group: &FailureGroup) -> Self {
        self.each([&key.queue, &key.pattern, &key.schedule, &group.example], |to, text| to.name(text))
            .numbers(&[group.count, group.first.0, group.last.0])
            .flag(key.is_dead)
            .flag(group.is_uniform)
    }

    fn activity(self, activity: &Activity) -> Self {
        self.numbers(&[activity.failed, activity.waits, activity.wait_ms, activity.runs, activity.run_ms])
    }

    fn list<T>(self, items: &[T], put: impl FnMut(Self, &T) -> Self) -> Self {
        self.numbers(&[items.len() as u64]).each(items, put)
    }

    fn optional<T>(self, field: Option<T>, put: impl FnMut(Self, T) -> Self) -> Self {
        self.flag(field.is_some()).each(field, put)
    }
}

impl<'a> Input<'a> {
    /// Decodes ASKPAGE.
    pub(super) fn ask_page(&mut self) -> Decoded<Option<Message<'a>>> {
        let request_id = self.any_number()?;
        Ok(self.page_request()?.map(|request| Message::AskPage { request_id, request: Box::new(request) }))
    }

    /// Decodes PAGE.
    pub(super) fn page_answer(&mut self) -> Decoded<Option<Message<'a>>> {
        let request_id = self.any_number()?;
        let Some(page) = self.page()? else { return Ok(None) };
        let next = match self.optional(Input::page_request)? {
            Some(None) => return Ok(None),
            next => next.flatten(),
        };
        Ok(Some(Message::Page { request_id, answer: Box::new(Answer { page, next }) }))
    }

    fn page_request(&mut self) -> Decoded<Option<PageRequest>> {
        let [kind] = self.array()?;
        Ok(Some(match kind {
            JOBS | OUTCOMES => {
                let start = self.any_number()?;
                let Some(search) = self.page_search()? else { return Ok(None) };
                if kind == JOBS {
                    PageRequest::Jobs { search, slot: start }
                } else {
                    PageRequest::Outcomes { search, position: start }
                }
            }
            STATES => PageRequest::States(self.counted_list(Input::job_id)?),
            TALLIES => PageRequest::Tallies { slot: self.any_number()? },
            QUEUES => PageRequest::Queues { slot: self.any_number()? },
            FAILURES => PageRequest::Failures { slot: self.any_number()? },
            ACTIVITY => PageRequest::Activity { slot: self.any_number()? },
            CHANGES => {
                PageRequest::Changes { slot: self.any_number()?, seconds: u8::from_le_bytes(self.array()?) }
            }
            REPORT => PageRequest::Report(Report::Node),
            WORKERS => PageRequest::Report(Report::Workers(self.number(u32::MAX.into())? as u32)),
            _ => return Ok(None),
        }))
    }

    fn page(&mut self) -> Decoded<Option<Page>> {
        let [kind] = self.array()?;
        Ok(Some(match kind {
            JOBS => Page::Jobs(self.matches()?),
            OUTCOMES => Page::Outcomes(
                self.matches()?,
                self.counted_list(|input| input.array().map(u64::from_le_bytes))?,
            ),
            QUEUES => Page::Queues(self.counted_list(Input::queue_statistics)?),
            FAILURES => Page::Failures(self.counted_list(Input::failure_group)?),
            ACTIVITY => {
                Page::Activity(self.counted_list(|input| Ok((input.text()?.into(), input.activity()?)))?)
            }
            CHANGES => Page::Changes(
                self.counted_list(|input| Ok((input.queue_statistics()?, input.activity()?)))?,
                Box::new(self.queue_statistics()?),
            ),
            REPORT => Page::Report(self.optional(Input::text)?.map(Vec::into_boxed_slice)),
            _ => return Ok(None),
        }))
    }

    /// Decodes a search. Returns `None` if its mode is unknown.
    fn page_search(&mut self) -> Decoded<Option<Search>> {
        const MODES: [Mode; 4] = [Mode::Plain, Mode::ByPriority, Mode::ReportsUnknownName, Mode::Prefix];
        let [states, dead, latest_first, mode] = self.array()?;
        let Some(mode) = MODES.into_iter().find(|known| *known as u8 == mode) else { return Ok(None) };
        let place = |input: &mut Self| Ok((input.any_number()?, input.job_id()?));
        Ok(Some(Search {
            states,
            dead: dead != 0,
            latest_first: latest_first != 0,
            mode,
            most: self.number(u32::MAX.into())? as u32,
            queue: self.optional(Input::text)?,
            after: self.optional(place)?,
            before: self.optional(place)?,
            criteria: Criteria {
                find: self.text()?,
                contains: self.text()?,
                filter: self.text()?,
                error: self.text()?,
                group: self.text()?,
                ids: self.counted_list(Input::job_id)?,
            },
        }))
    }

    fn matches(&mut self) -> Decoded<Matches> {
        let found = |input: &mut Self| {
            let (at, size) = (Ctime(input.any_number()?), input.any_number()?);
            Ok(FoundJob { at, size, job: input.job()?.to_static() })
        };
        Ok(Matches { count: self.any_number()?, jobs: self.counted_list(found)? })
    }

    fn failure_group(&mut self) -> Decoded<(FailureKey, FailureGroup)> {
        let (queue, pattern, schedule, example) = (self.text()?, self.text()?, self.text()?, self.text()?);
        let count = self.any_number()?;
        let (first, last) = (UnixMillis(self.any_number()?), UnixMillis(self.any_number()?));
        let [is_dead, is_uniform] = self.array()?.map(|flag| flag != 0);
        Ok((
            FailureKey { queue, is_dead, pattern, schedule },
            FailureGroup { count, first, last, example, is_uniform },
        ))
    }

    fn activity(&mut self) -> Decoded<Activity> {
        Ok(Activity {
            failed: self.any_number()?,
            waits: self.any_number()?,
            wait_ms: self.any_number()?,
            runs: self.any_number()?,
            run_ms: self.any_number()?,
        })
    }

    fn any_number(&mut self) -> Decoded<u64> {
        self.number(u64::MAX)
    }

    fn text(&mut self) -> Decoded<Vec<u8>> {
        self.name("text").map(Vec::from)
    }

    fn counted_list<T>(&mut self, item: impl Fn(&mut Self) -> Decoded<T>) -> Decoded<Vec<T>> {
        (0..self.number(MAX_REPLY_ENTRIES as u64)?).map(|_| item(self)).collect()
    }

    fn optional<T>(&mut self, field: impl Fn(&mut Self) -> Decoded<T>) -> Decoded<Option<T>> {
        let [is_present] = self.array()?;
        (is_present != 0).then(|| field(self)).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::super::payload;
    use super::*;
    use crate::types::{JobId, QueueFigures};

    fn encoded(message: &Message<'_>) -> Vec<u8> {
        let mut bytes = Vec::new();
        payload::put(message, UnixMillis(0), &mut bytes);
        bytes
    }

    fn decoded(kind: u16, bytes: &[u8]) -> Decoded<Option<Message<'_>>> {
        Input { rest: bytes, now: UnixMillis(0) }.message_with_length(kind)
    }

    /// One request of each kind, with a page that answers it. No two fields have the same value.
    fn exchanges() -> Vec<(PageRequest, Page)> {
        let job = |byte| JobId::from_bytes([byte; 24]);
        let [find, contains, filter, error, group] = [b"a", b"b", b"c", b"d", b"e"].map(Vec::from);
        let search = Search {
            queue: Some(b"q".into()),
            dead: true,
            states: 6,
            criteria: Criteria { find, contains, filter, error, group, ids: vec![job(1)] },
            latest_first: false,
            after: Some((2, job(3))),
            before: Some((4, job(5))),
            most: 70_000,
            mode: Mode::ByPriority,
        };
        let matches = Matches { count: 2, jobs: Vec::new() };
        let key =
            FailureKey { queue: b"q".into(), is_dead: true, pattern: b"p".into(), schedule: b"s".into() };
        let (first, last) = (UnixMillis(2), UnixMillis(3));
        let group = FailureGroup { count: 1, first, last, example: b"e".into(), is_uniform: false };
        let activity = Activity { failed: 1, waits: 2, wait_ms: 3, runs: 4, run_ms: 5 };
        let queue = QueueFigures { len: 3, ..QueueFigures::default() };
        vec![
            (PageRequest::Jobs { search: Search::default(), slot: 7 }, Page::Jobs(matches.clone())),
            (PageRequest::Outcomes { search, position: u64::MAX }, Page::Outcomes(matches, vec![1, 2])),
            (PageRequest::States(vec![job(1), job(2)]), Page::Jobs(Matches::default())),
            (PageRequest::Tallies { slot: 7 }, Page::Queues(Vec::new())),
            (PageRequest::Queues { slot: 7 }, Page::Queues(vec![queue.clone()])),
            (PageRequest::Failures { slot: 7 }, Page::Failures(vec![(key, group)])),
            (PageRequest::Activity { slot: 7 }, Page::Activity(vec![(b"q"[..].into(), activity)])),
            (
                PageRequest::Changes { slot: 7, seconds: 4 },
                Page::Changes(vec![(queue, activity)], Box::default()),
            ),
            (PageRequest::Report(Report::Node), Page::Report(Some(b"{}"[..].into()))),
            (PageRequest::Report(Report::Workers(7)), Page::Report(None)),
        ]
    }

    #[test]
    fn every_request_and_page_reads_back_and_a_truncated_one_is_an_error() {
        for (request, page) in exchanges() {
            let answer = Box::new(Answer { page, next: Some(request.clone()) });
            let asked = Message::AskPage { request_id: 9, request: Box::new(request) };
            for message in [asked, Message::Page { request_id: 9, answer }] {
                let bytes = encoded(&message);
                assert_eq!(decoded(message.kind(), &bytes), Ok(Some(message.clone())));
                for len in 0..bytes.len() {
                    assert!(decoded(message.kind(), &bytes[..len]).is_err(), "{len} bytes of {message:?}");
                }
            }
        }
    }

    #[test]
    fn a_request_of_a_later_version_is_skipped() {
        let asked = Message::AskPage { request_id: 9, request: Box::new(PageRequest::Report(Report::Node)) };
        assert_eq!(encoded(&asked), [9, REPORT]);
        assert_eq!(decoded(asked.kind(), &[9, WORKERS + 1]), Ok(None));
    }
}
