//! The members of a callback's batch, as the server counts and lists them.

use crate::client::global::SERVER_WAIT;
use crate::client::jobs::{job_id, unexpected};
use crate::client::{Client, Error, Fields, JobId, Reply, Resend, lossy, words};

/// How many members one MEMBERS asks for.
const PAGE: &[u8] = b"1000";
/// The cursor that begins and ends a listing.
pub(super) const START: &[u8] = b"0";

/// How many members of a callback are in each state. A member has that of its latest redrive or successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BatchProgress {
    /// Those that have not ended.
    pub open: u64,
    /// Those that a worker has finished.
    pub succeeded: u64,
    /// Those that were dead-lettered, or have expired.
    pub failed: u64,
    /// Those that were cancelled.
    pub cancelled: u64,
    /// Those that no node remembers, or that this user may not read.
    pub unknown: u64,
    /// The same counts for the members at all levels.
    pub descendants: Descendants,
    /// Whether a node has not answered, so that the counts may be out of date.
    pub is_partial: bool,
}

/// Counts a callback's members together with those of the callbacks among them and their successors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Descendants {
    /// Those that have not ended.
    pub open: u64,
    /// Those that a worker has finished.
    pub succeeded: u64,
    /// Those that were dead-lettered, or have expired.
    pub failed: u64,
    /// Those that were cancelled.
    pub cancelled: u64,
    /// Those that no node remembers, or that this user may not read.
    pub unknown: u64,
}

/// Where a member stands, by its latest redrive or successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemberState {
    /// It has not ended.
    Open,
    /// A worker has finished it.
    Succeeded,
    /// It was dead-lettered, or has expired.
    Failed,
    /// It was cancelled.
    Cancelled,
    /// No node remembers it, or this user may not read it.
    Unknown,
}

/// An entry of [`Handle::members`](super::Handle::members).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BatchMember {
    /// Its ID, as the callback has named it.
    pub id: JobId,
    /// Where it stands.
    pub state: MemberState,
    /// The latest job that stands for it: itself, a redrive or a successor.
    pub latest: JobId,
    /// That job's queue, if it is known.
    pub queue: Option<String>,
}

/// The number of jobs in each state, in the order of [`MemberState::ALL`].
pub(super) type Counts = [u64; 5];

impl BatchProgress {
    /// Returns the number of members.
    pub fn total(&self) -> u64 {
        self.open + self.succeeded + self.failed + self.cancelled + self.unknown
    }

    pub(super) fn new(members: Counts, descendants: Counts, is_partial: bool) -> BatchProgress {
        let [open, succeeded, failed, cancelled, unknown] = descendants;
        let descendants = Descendants { open, succeeded, failed, cancelled, unknown };
        let [open, succeeded, failed, cancelled, unknown] = members;
        BatchProgress { open, succeeded, failed, cancelled, unknown, descendants, is_partial }
    }

    pub(super) fn of(shown: &Fields) -> Option<BatchProgress> {
        let count = |name: &str| shown.number(name).map_or(0, i64::unsigned_abs);
        let counts = |level| MemberState::ALL.map(|state| count(&format!("{level}-{}", state.name())));
        shown.number("members-open")?;
        Some(BatchProgress::new(counts("members"), counts("descendants"), count("silent") > 0))
    }
}

impl Descendants {
    /// Returns the number of descendants.
    pub fn total(&self) -> u64 {
        self.open + self.succeeded + self.failed + self.cancelled + self.unknown
    }
}

impl MemberState {
    pub(super) const ALL: [MemberState; 5] =
        [Self::Open, Self::Succeeded, Self::Failed, Self::Cancelled, Self::Unknown];

    fn name(self) -> &'static str {
        match self {
            MemberState::Open => "open",
            MemberState::Succeeded => "succeeded",
            MemberState::Failed => "failed",
            MemberState::Cancelled => "cancelled",
            MemberState::Unknown => "unknown",
        }
    }
}

/// One reply to MEMBERS.
pub(super) struct Page {
    pub(super) next_cursor: Vec<u8>,
    pub(super) members: Vec<BatchMember>,
}

/// Returns `None` if no node knows the callback.
pub(super) fn page(
    client: &mut Client,
    id: &JobId,
    cursor: &[u8],
    state: Option<MemberState>,
) -> Result<Option<Page>, Error> {
    let mut command = words(&[b"MEMBERS", &id.text(), cursor, b"COUNT", PAGE]);
    command.extend(state.into_iter().flat_map(|state| words(&[b"STATE", state.name().as_bytes()])));
    let reply = client.run(&command, Resend::Safe, SERVER_WAIT)?;
    if reply.is_nil() {
        return Ok(None);
    }
    read_page(&reply).map(Some).ok_or_else(|| unexpected(&command, &reply))
}

fn read_page(reply: &Reply) -> Option<Page> {
    let [cursor, rows] = reply.elements()? else { return None };
    let next_cursor = match cursor {
        Reply::Integer(cursor) => cursor.to_string().into_bytes(),
        cursor => cursor.bytes()?.to_vec(),
    };
    Some(Page { next_cursor, members: rows.elements()?.iter().map(read_member).collect::<Option<_>>()? })
}

fn read_member(row: &Reply) -> Option<BatchMember> {
    let [id, state, latest, queue, ..] = row.elements()? else { return None };
    let state = MemberState::ALL.into_iter().find(|known| state.bytes() == Some(known.name().as_bytes()))?;
    Some(BatchMember { id: job_id(id)?, state, latest: job_id(latest)?, queue: queue.bytes().map(lossy) })
}
