//! Decodes a single message of a batch frame.
//!
//! `entries.rs` finds the messages in a batch and calls these methods. `mod.rs` specifies the wire format.
//!
//! A `request_id` is repeated by the reply, and `word` is a message's subtype.

use std::borrow::Cow;

use super::super::error::BatchFault;
use super::super::message::{
    Counts, MAX_JOBS, Message, Notice, PAUSE_INPUT, PAUSE_OUTPUT, Totals, flag as frame_flag, kind,
};
use super::super::words::{Ballot, GroupMessage, KeyAnswer, KeyStage, Matching, Motion, Sibling, Verdict};
use super::{HAS_EXTRAS, JOB_MIN_LEN, flag};
use crate::types::job_view::{Detail, JobStatus, JobView, WorkerFacts};
use crate::types::limits::MAX_BULK_LEN;
use crate::types::{
    BodyArg, Ctime, Extras, Form, FoundJob, HybridClock, JobId, JobImage, JobSearch, KeyMark, Millis, NodeId,
    Piece, PolicyRow, QueueFigures, Span32, Stamp, UnixMillis,
};

pub(super) type Decoded<T> = Result<T, BatchFault>;

/// A cursor over the unread bytes of a batch. Each method decodes one value from the front.
#[derive(Clone)]
pub(super) struct Input<'a> {
    pub(super) rest: &'a [u8],
    /// The time against which the durations in the batch are converted to deadlines.
    pub(super) now: UnixMillis,
}

impl<'a> Input<'a> {
    /// Decodes a message without a length prefix, other than the frequent kinds that `entries.rs` decodes
    /// directly.
    pub(super) fn message(&mut self, message_kind: u16, flags: u8) -> Decoded<Message<'a>> {
        Ok(match message_kind {
            kind::YOURJOBS => Message::YourJobs { jobs: self.jobs()? },
            kind::FAIL => Message::Fail { node: self.node()? },
            kind::NEEDJOBS => {
                let count = self.number(u64::MAX)?.clamp(1, u64::from(MAX_JOBS)) as u32;
                Message::NeedJobs { queue: Cow::Borrowed(self.name("queue name")?), count }
            }
            kind::PAUSE => Message::Pause {
                queue: Cow::Borrowed(self.name("queue name")?),
                input: flags & PAUSE_INPUT as u8 != 0,
                output: flags & PAUSE_OUTPUT as u8 != 0,
            },
            kind::HOLDERS => Message::Holders { job: self.job_id()?, nodes: Cow::Owned(self.nodes()?) },
            kind::SYNCJOB => Message::SyncJob { job: self.job()? },
            kind::LOSTJOBS => Message::LostJobs,
            _ => return Err(BatchFault::Kind),
        })
    }

    /// Splits off a length-prefixed message, and returns its kind and its payload.
    pub(super) fn split_off_message(&mut self) -> Decoded<(u16, Input<'a>)> {
        let kind = self.number(u64::from(u16::MAX))? as u16;
        let len = u32::from_le_bytes(self.array()?);
        Ok((kind, Input { rest: self.bytes(u64::from(len))?, now: self.now }))
    }

    /// Decodes the payload of a length-prefixed message. Returns `None` for an unknown kind. Trailing bytes
    /// are fields of a newer version, and are ignored.
    pub(super) fn message_with_length(&mut self, message_kind: u16) -> Decoded<Option<Message<'a>>> {
        Ok(Some(match message_kind {
            kind::POLICYDIGESTS => {
                let digests = self.rest.as_chunks().0.iter().map(|digest| u64::from_le_bytes(*digest));
                Message::PolicyDigests { digests: digests.collect() }
            }
            kind::POLICIES => {
                let mut rows = Vec::with_capacity(self.rest.len() / POLICY_MIN_LEN);
                while !self.rest.is_empty() {
                    rows.push(self.policy()?);
                }
                Message::Policies { rows }
            }
            kind::ASKFIGURES => {
                let (request_id, after) = (self.number(u64::MAX)?, self.number(u64::MAX)?);
                let count = self.number(u64::from(u32::MAX))? as u32;
                let queue = if self.rest.is_empty() { None } else { Some(self.name("queue name")?.into()) };
                Message::AskFigures { request_id, queue, after, count }
            }
            kind::FIGURES => self.statistics_reply()?,
            kind::CANCELLED => Message::Cancelled { jobs: self.job_ids() },
            kind::COMMIT => Message::Commit { jobs: self.job_ids() },
            kind::LACKJOBS => Message::LackJobs { jobs: self.job_ids() },
            kind::REPLJOBS => Message::ReplJobs { first: Box::new(self.job()?), others: self.siblings()? },
            kind::ASKKEPT => self.ask_kept()?,
            kind::KEPT => {
                let (request_id, [whole]) = (self.number(u64::MAX)?, self.array()?);
                Message::Kept { request_id, whole: whole != 0, jobs: self.retained_jobs()? }
            }
            kind::WANTJOBS => self.want_jobs()?,
            kind::HAVEJOBS => self.have_jobs()?,
            kind::DEMANDS => self.demands()?,
            kind::GRANTS => self.grants()?,
            kind::TRYPERMITS => self.try_permits()?,
            kind::ASKBUDGETS => self.ask_budgets()?,
            kind::ASKLIMIT => return self.ask_limit(),
            kind::LIMITED => return self.limited(),
            kind::ASKENDS => Message::AskEnds { jobs: self.job_ids() },
            kind::OPENJOBS => Message::OpenJobs { jobs: self.job_ids() },
            kind::GOTJOBS => Message::GotJobs { jobs: self.job_ids() },
            kind::MATCH => return self.matching(),
            kind::GROUP => return Ok(self.group_message()?.map(|word| Message::Group(Box::new(word)))),
            kind::NEEDMATCHES => Message::NeedMatches {
                queue: self.name("queue name")?.into(),
                filter: self.name("filter")?.into(),
            },
            kind::TRACE => {
                let (job, left) = (self.job_id()?, Millis(self.number(u64::MAX)?));
                Message::Trace { job, left, extras: self.extras()? }
            }
            kind::ASKEND => Message::AskEnd { job: self.job_id()? },
            kind::ASKKEY => {
                let (key, request_id) = (KeyMark(self.array()?), self.number(u64::MAX)?);
                let (job, [adds]) = (self.job_id()?, self.array()?);
                Message::AskKey { key, request_id, job, adds: adds != 0 }
            }
            kind::KEYIS => {
                let (key, request_id) = (KeyMark(self.array()?), self.number(u64::MAX)?);
                let Some(answer) = self.key_answer()? else { return Ok(None) };
                let job = if self.rest.is_empty() { None } else { Some(Box::new(self.job()?)) };
                Message::KeyIs { key, request_id, answer, job }
            }
            _ => return self.search_message(message_kind),
        }))
    }

    /// Decodes the length-prefixed messages of cluster-wide searches and bulk operations. Passes any other
    /// kind to `ownership_message`.
    fn search_message(&mut self, message_kind: u16) -> Decoded<Option<Message<'a>>> {
        Ok(Some(match message_kind {
            kind::ASKSHOW => {
                let (request_id, job, [follows]) = (self.number(u64::MAX)?, self.job_id()?, self.array()?);
                let detail = Detail::from_number(self.rest.first().copied().unwrap_or_default());
                Message::AskShow { request_id, job, follows: follows != 0, detail }
            }
            kind::ASKSHOWS => Message::AskShows { request_id: self.number(u64::MAX)?, jobs: self.job_ids() },
            kind::SHOWN => self.shown()?,
            kind::ASKFATES..=kind::BATCHIS => return self.fates_message(message_kind),
            kind::ASKPAGE => return self.ask_page(),
            kind::PAGE => return self.page_answer(),
            kind::ASKPIECE => {
                let (request_id, cursor) = (self.number(u64::MAX)?, self.number(u64::MAX)?);
                let search = if self.rest.is_empty() { None } else { Some(Box::new(self.search()?)) };
                Message::AskPiece { request_id, cursor, search }
            }
            kind::ORDER => {
                let (number, [ends]) = (self.number(u64::MAX)?, self.array()?);
                Message::Order { number, ends: ends != 0, search: Box::new(self.search()?) }
            }
            kind::ORDERDONE => {
                Message::OrderDone { number: self.number(u64::MAX)?, jobs: self.number(u64::MAX)? }
            }
            kind::ASKUNWRITTEN => Message::AskUnwritten {
                request_id: self.number(u64::MAX)?,
                age: Millis(self.number(u64::MAX)?),
                queue: self.name("queue name")?.into(),
            },
            kind::UNWRITTEN => {
                let (request_id, [is_writing, is_failing]) = (self.number(u64::MAX)?, self.array()?);
                Message::Unwritten { request_id, is_writing: is_writing != 0, is_failing: is_failing != 0 }
            }
            kind::PIECE => {
                Message::Piece { request_id: self.number(u64::MAX)?, piece: Box::new(self.result_page()?) }
            }
            _ => return self.ownership_message(message_kind),
        }))
    }

    /// Decodes the payload of GROUP. Returns `None` for a subtype or verdict of a later version.
    fn group_message(&mut self) -> Decoded<Option<GroupMessage>> {
        let ([word], number) = (self.array()?, self.number(u64::MAX)?);
        Ok(Some(match word {
            0 => GroupMessage::AskClock { question: number },
            1 => GroupMessage::Clock { question: number, clock: self.number(u64::MAX)? },
            2 => GroupMessage::AskTurn(Motion {
                token: number,
                place: self.number(u64::MAX)?,
                in_flight: self.number(u64::from(u16::MAX))? as u16,
                remember: Millis(self.number(u64::MAX)?),
                job: self.job_id()?,
                queue: self.name("queue name")?.into(),
                group: self.name("group")?.into(),
            }),
            3 => {
                let (clock, [verdict]) = (self.number(u64::MAX)?, self.array()?);
                let Some(&verdict) = Verdict::ALL.get(usize::from(verdict)) else { return Ok(None) };
                GroupMessage::Turn(Ballot { token: number, clock, verdict, ahead: self.job_ids() })
            }
            4 => GroupMessage::AskAgain { token: number },
            _ => return Ok(None),
        }))
    }

    /// Decodes FIGURES, the reply with queue statistics.
    fn statistics_reply(&mut self) -> Decoded<Message<'a>> {
        let request_id = self.number(u64::MAX)?;
        let [whole] = self.array()?;
        let mut queues = Vec::with_capacity((self.rest.len() / BYTES_PER_QUEUE).min(MAX_REPLY_ENTRIES));
        while !self.rest.is_empty() {
            if queues.len() == MAX_REPLY_ENTRIES {
                let part = "list of queues";
                return Err(BatchFault::TooLong { part, len: MAX_REPLY_ENTRIES as u64 + 1 });
            }
            queues.push(self.queue_statistics()?);
        }
        Ok(Message::Figures { request_id, whole: whole != 0, queues })
    }

    /// Decodes ASKKEPT, which requests the finished jobs that a queue retains.
    fn ask_kept(&mut self) -> Decoded<Message<'a>> {
        let request_id = self.number(u64::MAX)?;
        let (from, to) = (Ctime(self.number(u64::MAX)?), Ctime(self.number(u64::MAX)?));
        let count = self.number(u64::from(u32::MAX))? as u32;
        let (queue, filter) = (self.name("queue name")?.into(), self.name("filter")?.into());
        Ok(Message::AskKept { request_id, queue, from, to, count, filter })
    }

    /// Decodes SHOWN.
    fn shown(&mut self) -> Decoded<Message<'a>> {
        let (request_id, mut views) = (self.number(u64::MAX)?, Vec::new());
        while !self.rest.is_empty() {
            let (job, term) = (self.job()?, self.number(u32::MAX.into())? as u32);
            let next_requeue = self.number(u64::MAX)?.checked_sub(1).map(Millis);
            let [status, lacks_body, has_owner, has_worker] = self.array()?;
            let owner = if has_owner != 0 { Some(NodeId::from_bytes(self.array()?)) } else { None };
            let worker = if has_worker != 0 { Some(self.worker()?) } else { None };
            views.push(JobView {
                job,
                lacks_body: lacks_body != 0,
                status: JobStatus::from_number(status),
                owner,
                term,
                next_requeue,
                worker,
            });
        }
        Ok(Message::Shown { request_id, views })
    }

    fn worker(&mut self) -> Decoded<WorkerFacts> {
        let since = UnixMillis(self.number(u64::MAX)?);
        let address = String::from_utf8_lossy(self.name("address of a worker")?).into_owned();
        Ok(WorkerFacts { address, name: self.name("name of a worker")?.into(), since })
    }

    /// Decodes the rest of the message as a list of job IDs.
    fn job_ids(&self) -> Vec<JobId> {
        self.rest.as_chunks().0.iter().map(|id| JobId::from_bytes(*id)).collect()
    }

    /// Decodes the rest of the message as retained jobs: each is an ID and the retained bytes.
    pub(super) fn retained_jobs(&mut self) -> Decoded<Vec<(JobId, Vec<u8>)>> {
        let mut jobs = Vec::new();
        while !self.rest.is_empty() {
            jobs.push((self.job_id()?, self.name("kept job")?.to_vec()));
        }
        Ok(jobs)
    }

    /// Decodes the rest of a REPLJOBS message: the jobs that were added together with the first one.
    fn siblings(&mut self) -> Decoded<Vec<Sibling<'a>>> {
        let mut others =
            Vec::with_capacity((self.rest.len() / BYTES_PER_SIBLING).min(MAX_PREALLOCATED_SIBLINGS));
        while !self.rest.is_empty() {
            let (id, ctime) = (self.job_id()?, Ctime(u64::from_le_bytes(self.array()?)));
            others.push(Sibling { id, ctime, body: BodyArg::Borrowed(self.name("body")?) });
        }
        Ok(others)
    }

    /// Decodes the statistics of one queue: its name, the number of values, and the values.
    pub(super) fn queue_statistics(&mut self) -> Decoded<QueueFigures> {
        let (name, mut numbers) = (self.name("queue name")?.into(), [0; QueueFigures::NUMBERS]);
        // A newer node may send more statistics than this version knows.
        for at in 0..self.number(u64::from(u8::MAX))? as usize {
            let number = self.number(u64::MAX)?;
            if let Some(known) = numbers.get_mut(at) {
                *known = number;
            }
        }
        Ok(QueueFigures::new(name, numbers))
    }

    /// Decodes the criteria of a job search. The flags say which optional fields follow.
    fn search(&mut self) -> Decoded<JobSearch<'a>> {
        const HAS_QUEUE: u8 = 1;
        const LATEST_FIRST: u8 = 2;
        const HAS_AFTER: u8 = 4;
        const HAS_BEFORE: u8 = 8;
        const DEAD: u8 = 16;
        let [states, flags] = self.array()?;
        let most = self.number(u64::from(u32::MAX))? as u32;
        let text = self.name("text")?.into();
        let queue = if flags & HAS_QUEUE != 0 { Some(self.name("queue name")?.into()) } else { None };
        let after =
            if flags & HAS_AFTER != 0 { Some((self.number(u64::MAX)?, self.job_id()?)) } else { None };
        let before =
            if flags & HAS_BEFORE != 0 { Some((self.number(u64::MAX)?, self.job_id()?)) } else { None };
        Ok(JobSearch {
            queue,
            dead: flags & DEAD != 0,
            states,
            text,
            latest_first: flags & LATEST_FIRST != 0,
            after,
            before,
            most,
        })
    }

    /// Decodes one page of search results.
    fn result_page(&mut self) -> Decoded<Piece<'a>> {
        let (next, matches) = (self.number(u64::MAX)?, self.number(u64::MAX)?);
        let mut page = Piece { next, matches, ..Piece::default() };
        for _ in 0..self.number(MAX_REPLY_ENTRIES as u64)? {
            page.queues.push(self.queue_statistics()?);
        }
        for _ in 0..self.number(MAX_REPLY_ENTRIES as u64)? {
            let (at, size) = (Ctime(self.number(u64::MAX)?), self.number(u64::MAX)?);
            page.jobs.push(FoundJob { at, size, job: self.job()? });
        }
        Ok(page)
    }

    /// Decodes one field of a queue's policy, with the time and the node of its last change.
    fn policy(&mut self) -> Decoded<PolicyRow> {
        let clock = HybridClock(u64::from_le_bytes(self.array()?));
        let stamp = Some(Stamp { clock, node: self.node()? });
        let [has_value] = self.array()?;
        let (queue, field) = (self.name("queue name")?.into(), self.name("field")?.into());
        let value = self.name("value")?;
        Ok(PolicyRow { queue, field, value: (has_value != 0).then(|| value.into()), stamp })
    }

    /// Decodes the payload of MATCH, a message to or from a queue's coordinator. Returns `None` for an
    /// unknown subtype.
    fn matching(&mut self) -> Decoded<Option<Message<'a>>> {
        let [number, _unused_flag] = self.array()?;
        let jobs = self.number(u64::from(u32::MAX))? as u32;
        let (queue, _unused_node) = (Cow::Borrowed(self.name("queue name")?), self.node()?);
        let word = match number {
            9 => Matching::InUse,
            7 => Matching::AskPermits {
                round: self.number(u64::MAX)?,
                received: self.number(u64::MAX)?,
                used: self.number(u64::from(u32::MAX))? as u32,
                wanted: jobs,
            },
            8 => Matching::Permits { round: self.number(u64::MAX)?, total: self.number(u64::MAX)? },
            _ => return Ok(None),
        };
        Ok(Some(Message::Match { queue, word }))
    }

    /// Decodes the answer in KEYIS. Returns `None` for an unknown answer code.
    fn key_answer(&mut self) -> Decoded<Option<KeyAnswer>> {
        let [word] = self.array()?;
        Ok(Some(match word {
            0 => KeyAnswer::Free,
            1 => KeyAnswer::Used,
            2 => KeyAnswer::Wait,
            3 => KeyAnswer::Known(self.job_id()?, KeyStage::Waits),
            4 => KeyAnswer::Known(self.job_id()?, KeyStage::Working),
            5 => KeyAnswer::Known(self.job_id()?, KeyStage::Over),
            _ => return Ok(None),
        }))
    }

    /// Decodes a notice: a short message about one job, which begins with the job's ID.
    pub(super) fn notice(&mut self, message_kind: u16, flags: u8) -> Decoded<(JobId, Notice)> {
        let job = self.job_id()?;
        let notice = match message_kind {
            kind::GOTJOB => Notice::GotJob,
            kind::ENQUEUE => Notice::Enqueue { delay: self.span()? },
            kind::QUEUED => Notice::Queued {
                counts: Counts {
                    nack: flags & frame_flag::INCR_NACKS != 0,
                    delivery: flags & frame_flag::INCR_DELIV != 0,
                },
                totals: if flags & flag::TOTALS != 0 { Some(self.totals()?) } else { None },
            },
            kind::SETACK => Notice::SetAck {
                done: flags & flag::DONE != 0,
                digest: u32::from_le_bytes(self.array()?),
                nodes_known: self.number(u64::from(u32::MAX))? as u32,
            },
            kind::WILLQUEUE => Notice::WillQueue,
            kind::GOTACK => Notice::GotAck { known: flags & flag::KNOWN != 0 },
            kind::DELJOB => Notice::DelJob,
            kind::WORKING => Notice::Working,
            _ => return Err(BatchFault::Kind),
        };
        Ok((job, notice))
    }

    fn totals(&mut self) -> Decoded<Totals> {
        Ok(Totals {
            nacks: u16::from_le_bytes(self.array()?),
            additional_deliveries: u16::from_le_bytes(self.array()?),
        })
    }

    /// Decodes the jobs of YOURJOBS: their number, then each job.
    fn jobs(&mut self) -> Decoded<Vec<JobImage<'a>>> {
        let count = self.number(u64::MAX)?;
        if !(1..=u64::from(MAX_JOBS)).contains(&count) {
            return Err(BatchFault::JobCount(count));
        }
        let mut jobs = Vec::with_capacity((count as usize).min(self.rest.len() / JOB_MIN_LEN));
        for _ in 0..count {
            jobs.push(self.job()?);
        }
        Ok(jobs)
    }

    pub(super) fn job(&mut self) -> Decoded<JobImage<'a>> {
        let id = self.job_id()?;
        let [state, flags] = self.array()?;
        let form = Form::Message { now: self.now };
        Ok(JobImage {
            id,
            // The low four bits are the state. `HAS_EXTRAS` is the next one.
            state: state & 15,
            flags: form.flags(flags),
            replicate: u16::from_le_bytes(self.array()?),
            ctime: Ctime(u64::from_le_bytes(self.array()?)),
            expires_at: self.now + Millis(self.number(u64::MAX)?),
            delay: self.span()?,
            retry: self.span()?,
            nacks: self.number(u64::from(u16::MAX))? as u16,
            additional_deliveries: self.number(u64::from(u16::MAX))? as u16,
            queue: Cow::Borrowed(self.name("queue name")?),
            body: BodyArg::Borrowed(self.name("body")?),
            nodes: Cow::Owned(self.nodes()?),
            extras: if state & HAS_EXTRAS == 0 { Extras::NONE } else { self.extras()? },
        })
    }

    pub(super) fn extras(&mut self) -> Decoded<Extras<'a>> {
        Extras::parse(self.name("extras")?).ok_or(BatchFault::Extras)
    }

    pub(super) fn job_id(&mut self) -> Decoded<JobId> {
        Ok(JobId::from_bytes(self.array()?))
    }

    fn node(&mut self) -> Decoded<NodeId> {
        Ok(NodeId::from_bytes(self.array()?))
    }

    pub(super) fn nodes(&mut self) -> Decoded<Vec<NodeId>> {
        let len = self.number(u64::MAX)?;
        if len > JobImage::MAX_NODES as u64 {
            return Err(BatchFault::TooLong { part: "list of nodes", len });
        }
        let ids = self.bytes(len * NODE_LEN as u64)?;
        Ok(ids.as_chunks::<NODE_LEN>().0.iter().map(|id| NodeId::from_bytes(*id)).collect())
    }

    /// Decodes a duration in milliseconds, clamped to the longest that a job can have.
    fn span(&mut self) -> Decoded<Span32> {
        Ok(Span32::new(Millis(self.number(u64::MAX)?)))
    }

    /// Decodes a length-prefixed byte string. `part` names the field in the error.
    pub(super) fn name(&mut self, part: &'static str) -> Decoded<&'a [u8]> {
        let len = self.number(u64::MAX)?;
        if len > MAX_BULK_LEN as u64 {
            return Err(BatchFault::TooLong { part, len });
        }
        self.bytes(len)
    }

    /// Decodes a LEB128 varint that must not exceed `max`, which must be at least 127.
    pub(super) fn number(&mut self, max: u64) -> Decoded<u64> {
        // Most numbers fit in one byte. They need no range check, because no field has a maximum below 128.
        if let Some((&byte @ ..0x80, rest)) = self.rest.split_first() {
            self.rest = rest;
            return Ok(byte.into());
        }
        self.long_number(max)
    }

    fn long_number(&mut self, max: u64) -> Decoded<u64> {
        let mut number = 0_u64;
        for shift in (0..u64::BITS).step_by(7) {
            let [byte] = self.array()?;
            let bits = u64::from(byte & 0x7f);
            // The number has more than 64 bits.
            if bits << shift >> shift != bits {
                return Err(BatchFault::Number);
            }
            number |= bits << shift;
            if byte < 0x80 {
                return if number <= max { Ok(number) } else { Err(BatchFault::Number) };
            }
        }
        Err(BatchFault::Number)
    }

    fn bytes(&mut self, len: u64) -> Decoded<&'a [u8]> {
        let len = usize::try_from(len).map_err(|_| BatchFault::Cut)?;
        self.rest.split_off(..len).ok_or(BatchFault::Cut)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Decoded<[u8; N]> {
        let (head, rest) = self.rest.split_first_chunk().ok_or(BatchFault::Cut)?;
        self.rest = rest;
        Ok(*head)
    }
}

/// The encoded length of the shortest policy row: a stamp, a flag and three empty strings.
const POLICY_MIN_LEN: usize = 32;
/// The most queues, or found jobs, in one reply. A limit is needed because a decoded entry can take more
/// memory than its encoding.
pub(super) const MAX_REPLY_ENTRIES: usize = 10_000;
/// One sibling job is preallocated per this many bytes of a REPLJOBS message.
const BYTES_PER_SIBLING: usize = 34;
/// The most sibling jobs to preallocate.
const MAX_PREALLOCATED_SIBLINGS: usize = 10_000;
/// One queue is preallocated per this many bytes of a FIGURES message. The shortest encoded queues are far
/// smaller.
const BYTES_PER_QUEUE: usize = 64;
/// The length of a binary node ID.
const NODE_LEN: usize = 20;
