//! Reads and writes the append-only file of RC1, which consists of LOADJOB and DELJOB commands in the client protocol.
//!
//! The format has no checksums, and a job body may contain bytes that look like a record. The reader
//! therefore never resumes after malformed bytes. If anything that looks like a record follows them, the file
//! is refused with the offset. Otherwise they are a torn tail, left by an interrupted write. A well-framed
//! LOADJOB whose job is inconsistent is skipped.
//!
//! RC1 would run any command that it finds in the file. This reader accepts only the two that RC1 writes.

use std::collections::VecDeque;
use std::fmt;

use super::reader::Next;
use super::record::{JobRecord, MAX_PAYLOAD, Record};
use super::window::Window;
use crate::types::limits::MAX_ARGS;
use crate::types::{Form, JobId, JobImage};

/// The longest `*` or `$` line, as in RC1.
const MAX_LINE: usize = 127;

/// Where and why an RC1 file is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rc1Error {
    /// The offset of the malformed record.
    pub at: u64,
    /// What is wrong with it.
    pub flaw: Flaw,
}

/// What is wrong with a record of RC1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// A `*`, a `$`, a number or a line end was expected.
    Framing,
    /// It is neither LOADJOB with one argument nor DELJOB with at least one.
    Command,
    /// The record is truncated, but further records follow.
    Cut,
}

impl fmt::Display for Rc1Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.flaw {
            Flaw::Framing => "Bad file format reading the append only file",
            Flaw::Command => "Unknown command reading the append only file",
            Flaw::Cut => {
                "Bad file format reading the append only file (a record is cut off and others follow)"
            }
        };
        write!(
            f,
            "{what} at offset {}: make a backup of it, then cut it there with 'disque-check-aof --fix <filename>'",
            self.at
        )
    }
}

/// The parser state for an RC1 file.
#[derive(Debug, Default)]
pub(super) struct Rc1 {
    /// The IDs of a multi-job DELJOB that are still to be returned. `at` and `end` delimit that record.
    deleted: VecDeque<JobId>,
    at: u64,
    end: u64,
    /// The first malformed record. Once it is set, the parser only searches for further records, and returns
    /// none.
    flaw: Option<Rc1Error>,
}

/// The result of parsing the record at the start of some bytes. `len` is the record's length, `payload` has
/// the start and end of the encoded job, and `Cut` means that the bytes end within the record.
enum Parsed {
    LoadJob { payload: (usize, usize), len: usize },
    DelJob { ids: Vec<Result<JobId, ()>>, len: usize },
    Flawed(Flaw),
    Cut,
}

impl Rc1 {
    /// Consumes and returns the next item of the file. `window` holds the buffered bytes.
    pub(super) fn advance<'a>(&mut self, window: &'a mut Window) -> Result<Next<'a>, Rc1Error> {
        if let Some(id) = self.deleted.pop_front() {
            return Ok(Next::Record { at: self.at, end: self.end, record: Record::Forgotten { id } });
        }
        if self.flaw.is_some() {
            return self.scan_after_flaw(window);
        }
        if window.rest().is_empty() {
            return Ok(if window.ended() {
                Next::End { at: window.offset(), tail: 0 }
            } else {
                Next::NeedMore
            });
        }
        let at = window.offset();
        let flaw = match parse(window.rest()) {
            Parsed::LoadJob { payload: (from, to), len } => {
                let end = at + len as u64;
                return Ok(match job(&window.take(len)[from..to]) {
                    Some(record) => Next::Record { at, end, record },
                    None => Next::Damaged { at, len: len as u64 },
                });
            }
            Parsed::DelJob { ids, len } => {
                window.take(len);
                return Ok(self.begin_deletions(at, ids, len as u64));
            }
            Parsed::Cut if !window.ended() => return Ok(Next::NeedMore),
            Parsed::Cut => Flaw::Cut,
            Parsed::Flawed(flaw) => flaw,
        };
        self.flaw = Some(Rc1Error { at, flaw });
        // Skips the first byte of the malformed record, so that the search does not find it again.
        window.take(1);
        self.scan_after_flaw(window)
    }

    /// Returns the first ID of a DELJOB, and queues the others. A malformed ID invalidates the whole record.
    fn begin_deletions<'a>(&mut self, at: u64, ids: Vec<Result<JobId, ()>>, len: u64) -> Next<'a> {
        (self.at, self.end) = (at, at + len);
        match ids.into_iter().collect::<Result<VecDeque<JobId>, ()>>() {
            Ok(ids) => self.deleted = ids,
            Err(()) => return Next::Damaged { at, len },
        }
        let id = self.deleted.pop_front().expect("a DELJOB has at least one argument");
        Next::Record { at, end: self.end, record: Record::Forgotten { id } }
    }

    /// Scans the bytes after the malformed record. Fails if anything in them looks like a record, and
    /// otherwise reports them as a torn tail.
    fn scan_after_flaw<'a>(&mut self, window: &'a mut Window) -> Result<Next<'a>, Rc1Error> {
        let flaw = self.flaw.expect("it is looked behind a flaw");
        loop {
            let rest = window.rest();
            let skipped = rest.iter().position(|byte| *byte == b'*').unwrap_or(rest.len());
            match parse(&rest[skipped..]) {
                _ if skipped == rest.len() => {
                    window.take(skipped);
                    return Ok(match window.ended() {
                        true => Next::End { at: flaw.at, tail: window.end_offset() - flaw.at },
                        false => Next::NeedMore,
                    });
                }
                Parsed::LoadJob { payload: (from, to), .. } if job(&rest[skipped..][from..to]).is_some() => {
                    return Err(flaw);
                }
                Parsed::DelJob { ids, .. } if ids.iter().all(Result::is_ok) => return Err(flaw),
                Parsed::Cut if !window.ended() => {
                    window.take(skipped);
                    return Ok(Next::NeedMore);
                }
                _ => {
                    window.take(skipped + 1);
                }
            }
        }
    }
}

/// Decodes the job of a LOADJOB. Rejects states 0 (waiting for replicas) and 3 (acknowledged), which RC1
/// never writes and a restart must not load.
fn job(payload: &[u8]) -> Option<Record<'_>> {
    let (image, rest) = JobImage::decode(payload, Form::Storage).ok()?;
    let known = matches!(image.state, JobRecord::ACTIVE | JobRecord::QUEUED);
    (rest.is_empty() && known).then_some(Record::Job(JobRecord { image, requeue_at: JobRecord::DUE_UNKNOWN }))
}

fn parse(bytes: &[u8]) -> Parsed {
    let mut input = Input { bytes, at: 0 };
    match input.command() {
        Ok(parsed) => parsed,
        Err(Stop::Cut) => Parsed::Cut,
        Err(Stop::Flaw(flaw)) => Parsed::Flawed(flaw),
    }
}

/// Why parsing a command stopped: the bytes ran out, or they are malformed.
enum Stop {
    Cut,
    Flaw(Flaw),
}

/// A cursor over the bytes of one command.
struct Input<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl Input<'_> {
    fn command(&mut self) -> Result<Parsed, Stop> {
        let count = self.number(b'*', MAX_ARGS)?;
        if count == 0 {
            return Err(Stop::Flaw(Flaw::Framing));
        }
        let (from, to) = self.argument()?;
        let name = &self.bytes[from..to];
        if name.eq_ignore_ascii_case(b"LOADJOB") && count == 2 {
            let payload = self.argument()?;
            Ok(Parsed::LoadJob { payload, len: self.at })
        } else if name.eq_ignore_ascii_case(b"DELJOB") && count >= 2 {
            let mut ids = Vec::new();
            for _ in 1..count {
                let (from, to) = self.argument()?;
                ids.push(JobId::parse(&self.bytes[from..to]).map_err(|_| ()));
            }
            Ok(Parsed::DelJob { ids, len: self.at })
        } else {
            Err(Stop::Flaw(Flaw::Command))
        }
    }

    /// Returns the start and end of the next argument. Like RC1, it skips the two bytes after it without
    /// checking that they are CR LF.
    fn argument(&mut self) -> Result<(usize, usize), Stop> {
        let len = self.number(b'$', MAX_PAYLOAD)?;
        let from = self.at;
        let to = from + len;
        if self.bytes.len() < to + 2 {
            return Err(Stop::Cut);
        }
        self.at = to + 2;
        Ok((from, to))
    }

    /// Parses a line that consists of `sign` and a number of at most `max`.
    fn number(&mut self, sign: u8, max: usize) -> Result<usize, Stop> {
        let rest = &self.bytes[self.at..];
        match rest.first() {
            None => return Err(Stop::Cut),
            Some(first) if *first != sign => return Err(Stop::Flaw(Flaw::Framing)),
            Some(_) => {}
        }
        let line = match rest.iter().take(MAX_LINE).position(|byte| *byte == b'\n') {
            Some(end) => &rest[1..end],
            None if rest.len() < MAX_LINE => return Err(Stop::Cut),
            None => return Err(Stop::Flaw(Flaw::Framing)),
        };
        // `line` excludes the sign and the line feed.
        self.at += line.len() + 2;
        let digits = line.strip_suffix(b"\r").unwrap_or(line);
        let number = std::str::from_utf8(digits).ok().filter(|text| !text.starts_with('+'));
        let number = number.and_then(|text| text.parse::<usize>().ok()).filter(|number| *number <= max);
        number.ok_or(Stop::Flaw(Flaw::Framing))
    }
}

/// Appends a job, or its deletion, in the format that RC1 loads. Other records have no RC1 equivalent, and
/// are skipped.
///
/// RC1 counts in seconds, so expiry, delay and retry are rounded up.
pub fn encode_rc1(record: &Record<'_>, out: &mut Vec<u8>) {
    match record {
        Record::Job(job) => {
            out.extend_from_slice(
                format!("*2\r\n$7\r\nLOADJOB\r\n${}\r\n", job.image.encoded_len()).as_bytes(),
            );
            job.image.encode(Form::Storage, out);
            out.extend_from_slice(b"\r\n");
        }
        Record::Acked(super::Acked { id, .. }) | Record::Forgotten { id } => {
            out.extend_from_slice(b"*2\r\n$6\r\nDELJOB\r\n$40\r\n");
            out.extend_from_slice(&id.text());
            out.extend_from_slice(b"\r\n");
        }
        Record::Standing(_)
        | Record::Holders { .. }
        | Record::Pause { .. }
        | Record::Flushed
        | Record::End { .. }
        | Record::Slots { .. }
        | Record::Trace { .. } => {}
    }
}
