//! The form in which nodes of 0.13.0 exchange dashboard pages: the messages ASKPIECE and PIECE. Newer nodes use it only
//! with such a peer, and otherwise send ASKPAGE and PAGE (`batch/pages.rs`). ORDER still carries its search in this form.
//!
//! Do not extend this form. The messages have only a cursor, a [`JobSearch`] and a [`Piece`], so 0.13.0 packs everything
//! else into those fields:
//!
//! | Data | On the wire |
//! | --- | --- |
//! | kind of page | the range of the cursor; a next cursor of 0 ends the listing |
//! | criteria other than FIND, job IDs | the search text: [`MARK`], then six fields, each after its length in four bytes |
//! | the mode of a search | the upper half of `most` |
//! | failure group | a queue row, whose name is a list of extras: texts with the tags 0 to 3, numbers with 4 to 8 |
//! | activity | the first five numbers of a queue row |
//! | changes | the row of the sum, and then for each queue its row and that of its activity |
//! | fingerprints, report | the name of the only queue row |

use super::Message;
use crate::types::criteria::Criteria;
use crate::types::extras::Tag;
use crate::types::failure::{FailureGroup, FailureKey};
use crate::types::pages::{Answer, Matches, Page, PageRequest, Report};
use crate::types::search::{Mode, Search};
use crate::types::{Activity, Extras, JobId, JobSearch, Piece, QueueFigures, UnixMillis};

// The first cursor of each kind of page without a search. Tallies begin at 0.
const FIRST_QUEUE: u64 = 1 << 40;
const FIRST_FAILURE: u64 = 2 << 40;
const FIRST_ACTIVITY: u64 = 3 << 40;
/// The seconds follow in eight bits, and the slot in 32.
const FIRST_CHANGES: u64 = 4 << 40;
const AFTER_CHANGES: u64 = 5 << 40;
/// The cursor of each page of workers but the first is this number plus a connection slot.
const MORE_WORKERS: u64 = 1 << 63;
const FIRST_WORKERS: u64 = u64::MAX - 1;
const NODE_REPORT: u64 = u64::MAX;

/// With a search, cursors from this value on hold a position among the completion records, without its lowest two bits.
const FIRST_OUTCOME: u64 = 1 << 62;
/// A cursor past the last job of any node. It marks a search for a list of IDs.
const BEYOND_ALL_JOBS: u64 = (1 << 32) - 1;

/// The upper 16 bits of a search's `most` for each mode.
const MODES: [(Mode, u32); 3] =
    [(Mode::ByPriority, 0xd101), (Mode::ReportsUnknownName, 0xd102), (Mode::Prefix, 0xd103)];

const MARK: &[u8] = b"\0\xffdisque-criteria\0";

impl PageRequest {
    /// Returns this request as ASKPIECE.
    pub(crate) fn packed(&self, request_id: u64) -> Message<'static> {
        let (cursor, search) = self.to_wire();
        Message::AskPiece { request_id, cursor, search: search.map(Box::new) }
    }

    /// Returns the cursor and the search of ASKPIECE.
    fn to_wire(&self) -> (u64, Option<JobSearch<'static>>) {
        let search = match self {
            PageRequest::Jobs { search, .. } | PageRequest::Outcomes { search, .. } => Some(search.to_wire()),
            PageRequest::States(ids) => {
                let criteria = Criteria { ids: ids.clone(), ..Criteria::default() };
                Some(Search { criteria, ..Search::default() }.to_wire())
            }
            PageRequest::Tallies { .. }
            | PageRequest::Queues { .. }
            | PageRequest::Failures { .. }
            | PageRequest::Activity { .. }
            | PageRequest::Changes { .. }
            | PageRequest::Report(_) => None,
        };
        (self.cursor(), search)
    }

    pub(crate) fn from_wire(cursor: u64, search: Option<&JobSearch<'_>>) -> PageRequest {
        match search.map(Search::from_wire) {
            Some(search) if !search.criteria.ids.is_empty() => PageRequest::States(search.criteria.ids),
            search => PageRequest::at(cursor, search),
        }
    }

    fn cursor(&self) -> u64 {
        match *self {
            PageRequest::Jobs { slot, .. } | PageRequest::Tallies { slot } => slot,
            PageRequest::Outcomes { position, .. } => FIRST_OUTCOME | position >> 2,
            PageRequest::States(_) => BEYOND_ALL_JOBS,
            PageRequest::Queues { slot } => FIRST_QUEUE + slot,
            PageRequest::Failures { slot } => FIRST_FAILURE + slot,
            PageRequest::Activity { slot } => FIRST_ACTIVITY + slot,
            PageRequest::Changes { slot, seconds } => FIRST_CHANGES + (u64::from(seconds) << 32) + slot,
            PageRequest::Report(Report::Node) => NODE_REPORT,
            PageRequest::Report(Report::Workers(0)) => FIRST_WORKERS,
            PageRequest::Report(Report::Workers(slot)) => MORE_WORKERS + u64::from(slot),
        }
    }

    fn at(cursor: u64, search: Option<Search>) -> PageRequest {
        let connection_slot = cursor.checked_sub(MORE_WORKERS).and_then(|slot| u32::try_from(slot).ok());
        match (search, cursor) {
            (Some(search), ..FIRST_OUTCOME) => PageRequest::Jobs { search, slot: cursor },
            // The shift drops the bit `FIRST_OUTCOME`.
            (Some(search), FIRST_OUTCOME..) => PageRequest::Outcomes { search, position: cursor << 2 },
            (None, ..FIRST_QUEUE) => PageRequest::Tallies { slot: cursor },
            (None, FIRST_QUEUE..FIRST_FAILURE) => PageRequest::Queues { slot: cursor - FIRST_QUEUE },
            (None, FIRST_FAILURE..FIRST_ACTIVITY) => PageRequest::Failures { slot: cursor - FIRST_FAILURE },
            (None, FIRST_CHANGES..AFTER_CHANGES) => {
                PageRequest::Changes { slot: u64::from(cursor as u32), seconds: (cursor >> 32) as u8 }
            }
            (None, NODE_REPORT) => PageRequest::Report(Report::Node),
            (None, FIRST_WORKERS) => PageRequest::Report(Report::Workers(0)),
            (None, _) if let Some(slot) = connection_slot => PageRequest::Report(Report::Workers(slot)),
            // A cursor of a later version is past the last queue, so its page is empty.
            (None, FIRST_ACTIVITY..) => PageRequest::Activity { slot: cursor - FIRST_ACTIVITY },
        }
    }
}

impl Answer {
    /// Returns this answer as PIECE.
    pub(crate) fn packed(self, request_id: u64) -> Message<'static> {
        Message::Piece { request_id, piece: Box::new(self.into_wire()) }
    }

    fn into_wire(self) -> Piece<'static> {
        let named = |name: Box<[u8]>| QueueFigures { name, ..QueueFigures::default() };
        let (matches, queues) = match self.page {
            Page::Jobs(matches) => (matches, Vec::new()),
            Page::Outcomes(matches, fingerprints) => {
                let name: Box<[u8]> = fingerprints.into_iter().flat_map(u64::to_be_bytes).collect();
                (matches, if name.is_empty() { Vec::new() } else { vec![named(name)] })
            }
            Page::Queues(queues) => (Matches::default(), queues),
            Page::Failures(groups) => (
                Matches::default(),
                groups.iter().map(|(key, group)| named(failure_text(key, group))).collect(),
            ),
            Page::Activity(queues) => (
                Matches::default(),
                queues.into_iter().map(|(name, activity)| activity_row(name, activity)).collect(),
            ),
            Page::Changes(queues, sum) => {
                let rows = queues
                    .into_iter()
                    .flat_map(|(row, activity)| [row, activity_row(Box::default(), activity)]);
                (Matches::default(), std::iter::once(*sum).chain(rows).collect())
            }
            Page::Report(text) => (Matches::default(), text.into_iter().map(named).collect()),
        };
        let next = self.next.as_ref().map_or(0, PageRequest::cursor);
        Piece { next, queues, matches: matches.count, jobs: matches.jobs }
    }

    /// Decodes the answer to `request`. PIECE does not say which kind of page it is.
    pub(crate) fn from_wire(mut request: PageRequest, wire: Piece<'static>) -> Answer {
        let Piece { next, queues: rows, matches: count, jobs } = wire;
        let page = match request {
            PageRequest::Jobs { .. } | PageRequest::States(_) => Page::Jobs(Matches { count, jobs }),
            PageRequest::Outcomes { .. } => {
                let fingerprints = rows.iter().take(1).flat_map(|row| row.name.as_chunks().0);
                Page::Outcomes(
                    Matches { count, jobs },
                    fingerprints.copied().map(u64::from_be_bytes).collect(),
                )
            }
            PageRequest::Tallies { .. } | PageRequest::Queues { .. } => Page::Queues(rows),
            PageRequest::Failures { .. } => {
                Page::Failures(rows.iter().filter_map(|row| parse_failure(&row.name)).collect())
            }
            PageRequest::Activity { .. } => Page::Activity(rows.into_iter().map(parse_activity).collect()),
            PageRequest::Changes { .. } => {
                let mut rows = rows.into_iter();
                let sum = Box::new(rows.next().unwrap_or_default());
                Page::Changes(
                    std::iter::from_fn(|| Some((rows.next()?, parse_activity(rows.next()?).1))).collect(),
                    sum,
                )
            }
            PageRequest::Report(_) => Page::Report(rows.into_iter().next().map(|row| row.name)),
        };
        Answer {
            page,
            next: (next != 0).then(|| PageRequest::at(next, request.search_mut().map(std::mem::take))),
        }
    }
}

impl Search {
    pub(crate) fn to_wire(&self) -> JobSearch<'static> {
        let Search { ref queue, dead, states, ref criteria, latest_first, after, before, most, mode } = *self;
        let mark = MODES.iter().find(|(known, _)| *known == mode);
        let most = mark.map_or(most, |(_, mark)| mark << 16 | most.min(0xffff));
        let text = if criteria.is_extended() { marked_text(criteria) } else { criteria.find.clone() };
        JobSearch {
            queue: queue.clone().map(Into::into),
            dead,
            states,
            text: text.into(),
            latest_first,
            after,
            before,
            most,
        }
    }

    /// A text that is malformed or has fields of a later version is searched for literally, and so selects no
    /// job by mistake.
    pub(crate) fn from_wire(search: &JobSearch<'_>) -> Search {
        let JobSearch { ref queue, dead, states, ref text, latest_first, after, before, most } = *search;
        let criteria = parse_marked_text(text).unwrap_or_else(|| Criteria::finding(text));
        let marked = MODES.iter().find(|(_, mark)| *mark == most >> 16);
        let (mode, most) = marked.map_or((Mode::Plain, most), |(mode, _)| (*mode, most & 0xffff));
        Search {
            queue: queue.as_deref().map(Vec::from),
            dead,
            states,
            criteria,
            latest_first,
            after,
            before,
            most,
            mode,
        }
    }
}

impl Criteria {
    /// Returns whether these criteria go beyond the plain text search.
    pub(crate) fn is_extended(&self) -> bool {
        self.len() > self.find.len() || self.find.starts_with(MARK)
    }
}

fn marked_text(Criteria { find, contains, filter, error, group, ids }: &Criteria) -> Vec<u8> {
    let ids: Vec<u8> = ids.iter().flat_map(|id| *id.bytes()).collect();
    let mut text = MARK.to_vec();
    for field in [&find[..], contains, filter, error, group, &ids] {
        text.extend((field.len() as u32).to_le_bytes());
        text.extend(field);
    }
    text
}

fn parse_marked_text(text: &[u8]) -> Option<Criteria> {
    let mut rest = text.strip_prefix(MARK)?;
    let mut fields = [&b""[..]; 6];
    for field in &mut fields {
        let (len, behind) = rest.split_first_chunk()?;
        (*field, rest) = behind.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    }
    let [texts @ .., ids] = fields;
    let [find, contains, filter, error, group] = texts.map(Vec::from);
    let (ids, []) = ids.as_chunks() else { return None };
    let ids = ids.iter().copied().map(JobId::from_bytes).collect();
    rest.is_empty().then_some(Criteria { find, contains, filter, error, group, ids })
}

fn failure_text(key: &FailureKey, group: &FailureGroup) -> Box<[u8]> {
    let numbers = [group.count, group.first.0, group.last.0, group.is_uniform.into(), key.is_dead.into()];
    let numbers = numbers.map(u64::to_le_bytes);
    let texts = [&key.queue, &key.pattern, &key.schedule, &group.example].map(Vec::as_slice);
    let values = texts.into_iter().chain(numbers.iter().map(|number| &number[..]));
    let fields: Vec<(Tag, &[u8])> = (0..).map(Tag).zip(values).collect();
    Extras::of(&fields).bytes().into()
}

fn parse_failure(text: &[u8]) -> Option<(FailureKey, FailureGroup)> {
    let fields = Extras::parse(text)?;
    let (text, number) = (|tag| fields.get(Tag(tag)).map(<[u8]>::to_vec), |tag| fields.number(Tag(tag)));
    let key = FailureKey { queue: text(0)?, pattern: text(1)?, schedule: text(2)?, is_dead: number(8)? != 0 };
    let (first, last) = (UnixMillis(number(5)?), UnixMillis(number(6)?));
    Some((
        key,
        FailureGroup { example: text(3)?, count: number(4)?, first, last, is_uniform: number(7)? != 0 },
    ))
}

fn activity_row(
    queue: Box<[u8]>,
    Activity { failed, waits, wait_ms, runs, run_ms }: Activity,
) -> QueueFigures {
    let mut numbers = [0; QueueFigures::NUMBERS];
    numbers[..5].copy_from_slice(&[failed, waits, wait_ms, runs, run_ms]);
    QueueFigures::new(queue, numbers)
}

fn parse_activity(row: QueueFigures) -> (Box<[u8]>, Activity) {
    let [failed, waits, wait_ms, runs, run_ms, ..] = row.numbers();
    (row.name, Activity { failed, waits, wait_ms, runs, run_ms })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::types::failure::LastFailure;

    fn search(criteria: Criteria) -> Search {
        Search { criteria, ..Search::default() }
    }

    #[test]
    fn criteria_travel_as_releases_expect() {
        assert_eq!(*search(Criteria::finding(b"alice")).to_wire().text, *b"alice");
        let marked = search(Criteria { error: b"E".to_vec(), ..Criteria::finding(b"a") }).to_wire().text;
        assert_eq!(
            *marked,
            *b"\0\xffdisque-criteria\0\x01\0\0\0a\0\0\0\0\0\0\0\0\x01\0\0\0E\0\0\0\0\0\0\0\0"
        );
        let lookalike = search(Criteria::finding(&marked));
        assert_eq!(Search::from_wire(&lookalike.to_wire()), lookalike);
    }

    #[test]
    fn each_page_has_its_released_cursor_and_reads_back() {
        let (search, matches) = (search(Criteria::finding(b"a")), Matches { count: 2, jobs: Vec::new() });
        let key =
            FailureKey { queue: b"q".into(), is_dead: true, pattern: b"E".into(), schedule: b"s".into() };
        let group = FailureGroup::of(LastFailure { line: b"E 1", times: None }, UnixMillis(5));
        let activity = Activity { failed: 1, waits: 2, wait_ms: 3, runs: 4, run_ms: 5 };
        let queues = Page::Queues(vec![QueueFigures { len: 3, ..QueueFigures::default() }]);
        for (request, cursor, page) in [
            (PageRequest::Jobs { search: search.clone(), slot: 7 }, 7, Page::Jobs(matches.clone())),
            (
                PageRequest::Outcomes { search, position: 28 },
                (1 << 62) + 7,
                Page::Outcomes(matches, vec![1, 2]),
            ),
            (PageRequest::Tallies { slot: 7 }, 7, queues.clone()),
            (PageRequest::Queues { slot: 7 }, (1 << 40) + 7, queues),
            (PageRequest::Failures { slot: 7 }, (2 << 40) + 7, Page::Failures(vec![(key, group)])),
            (
                PageRequest::Activity { slot: 7 },
                (3 << 40) + 7,
                Page::Activity(vec![(b"q"[..].into(), activity)]),
            ),
            (
                PageRequest::Changes { slot: 7, seconds: 4 },
                (4 << 40) + (4 << 32) + 7,
                Page::Changes(vec![(QueueFigures::default(), activity)], Box::default()),
            ),
            (PageRequest::Report(Report::Node), u64::MAX, Page::Report(Some(b"{}"[..].into()))),
            (PageRequest::Report(Report::Workers(0)), u64::MAX - 1, Page::Report(None)),
            (PageRequest::Report(Report::Workers(7)), (1 << 63) + 7, Page::Report(None)),
        ] {
            let (sent_cursor, sent_search) = request.to_wire();
            assert_eq!(sent_cursor, cursor, "{request:?}");
            assert_eq!(PageRequest::from_wire(cursor, sent_search.as_ref()), request);
            let answer = Answer { page, next: Some(request.clone()) };
            assert_eq!(Answer::from_wire(request, answer.clone().into_wire()), answer);
        }
    }

    #[test]
    fn a_list_of_ids_reads_back_and_is_no_search_for_all_jobs() {
        let request = PageRequest::States(vec![JobId::from_bytes([1; 24]), JobId::from_bytes([2; 24])]);
        let (cursor, sent) = request.to_wire();
        assert_eq!(PageRequest::from_wire(cursor, sent.as_ref()), request);
        assert!(sent.is_some_and(|sent| !Search::from_wire(&sent).criteria.is_empty()));
    }

    proptest! {
        #[test]
        fn criteria_read_back(fields: [Vec<u8>; 5], ids: Vec<[u8; 24]>) {
            let [find, contains, filter, error, group] = fields;
            let ids = ids.into_iter().map(JobId::from_bytes).collect();
            let search = search(Criteria { find, contains, filter, error, group, ids });
            prop_assert_eq!(Search::from_wire(&search.to_wire()), search);
        }
    }
}
