//! Which waiting jobs this node has claimed, and whose claims it has accepted for the others
//! (docs/internals/protocol/jobs.md, "Waiting jobs").
//!
//! A replica whose primary is alive is dormant: the wheel wakes it only when it expires. `replication/keepalive.rs` exchanges
//! the messages and watches the primaries. Jobs that end within their first retry period never appear here.

use std::collections::VecDeque;

use super::Store;
use super::job::{Job, SHORTEST_PATIENCE};
use super::lifecycle::due::{Due, next_awake};
use super::phase::Phase;
use crate::bus::Features;
use crate::engine::runtime::handles::JobIndex;
use crate::types::{JobId, Millis, NodeIndex, NodeSet, UnixMillis};

/// How long claims and releases are collected before they are sent.
pub(crate) const BATCHING: Millis = Millis(50);
/// The most claims, and the most releases, in one message.
const BATCH: usize = 1000;
/// How long before its due time a queued job is claimed, so that no replica has to ask: due times have up to 500 ms of
/// jitter, and replicas ask 500 ms ahead.
const CLAIM_AHEAD: Millis = Millis(1200);

/// What is noted for one slot of the job table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Note {
    /// The row of the node whose claim was accepted. That of this node, 0, stands for none.
    primary: u8,
    flags: u8,
}

/// This node has claimed the job, and owes the other holders a release.
const CLAIMED: u8 = 1;
/// The replica is dormant until the input of its queue is resumed.
const PAUSED: u8 = 2;
/// The job was queued here before a restart, or its delay ended during it, and no other holder has reported it since.
const RESTORED: u8 = 4;

/// The notes, and what the other holders have yet to be told.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    /// By slot; as long as the highest slot with a note requires.
    notes: Vec<Note>,
    /// How many notes are not empty, and how many of them are `PAUSED`.
    noted: usize,
    paused: usize,
    /// How many claims of each node are accepted, by row.
    accepted: Vec<u32>,
    to_claim: VecDeque<JobId>,
    to_release: VecDeque<(JobId, NodeSet)>,
    send_at: Option<UnixMillis>,
}

/// Claims and releases that are to be sent now, each with the holders of its job.
#[derive(Debug, Default)]
pub(crate) struct Announcements {
    pub(crate) releases: Vec<(JobId, NodeSet)>,
    /// With whether the job is queued; otherwise it is suspended.
    pub(crate) claims: Vec<(JobId, NodeSet, bool)>,
}

impl Claims {
    #[inline]
    fn note(&self, JobIndex(slot): JobIndex) -> Note {
        self.notes.get(slot as usize).copied().unwrap_or_default()
    }

    fn set(&mut self, index: JobIndex, new: Note) {
        let (old, slot) = (self.note(index), index.0 as usize);
        if old == new {
            return;
        }
        if self.notes.len() <= slot {
            self.notes.resize(slot + 1, Note::default());
            self.accepted.resize(NodeSet::CAPACITY as usize, 0);
        }
        self.notes[slot] = new;
        let is_noted = |note: Note| usize::from(note != Note::default());
        self.noted = self.noted + is_noted(new) - is_noted(old);
        self.paused =
            self.paused + usize::from(new.flags & PAUSED != 0) - usize::from(old.flags & PAUSED != 0);
        self.accepted[usize::from(new.primary)] += u32::from(new.primary != 0);
        self.accepted[usize::from(old.primary)] -= u32::from(old.primary != 0);
    }

    /// Sets or clears a flag, and returns whether it was set.
    #[inline]
    fn replace(&mut self, index: JobIndex, flag: u8, is_set: bool) -> bool {
        if !is_set && self.noted == 0 {
            return false;
        }
        let note = self.note(index);
        self.set(index, Note { flags: if is_set { note.flags | flag } else { note.flags & !flag }, ..note });
        note.flags & flag != 0
    }

    /// The node whose claim to the job this node has accepted.
    #[inline]
    pub(crate) fn primary(&self, index: JobIndex) -> Option<NodeIndex> {
        Some(NodeIndex(self.note(index).primary.into())).filter(|node| *node != NodeIndex::MYSELF)
    }

    pub(crate) fn accept(&mut self, index: JobIndex, primary: NodeIndex) {
        self.set(index, Note { primary: primary.0 as u8, ..self.note(index) });
    }

    /// The job has no primary any more. The caller restarts its timer.
    pub(crate) fn revoke(&mut self, index: JobIndex) {
        self.accept(index, NodeIndex::MYSELF);
    }

    /// Whether any job has this node as its primary.
    pub(crate) fn relies_on(&self, node: NodeIndex) -> bool {
        self.accepted.get(usize::from(node.0)).is_some_and(|count| *count > 0)
    }

    pub(crate) fn any_awaits_resumption(&self) -> bool {
        self.paused > 0
    }

    pub(crate) fn awaits_resumption(&self, index: JobIndex) -> bool {
        self.note(index).flags & PAUSED != 0
    }

    pub(crate) fn is_restored(&self, index: JobIndex) -> bool {
        self.note(index).flags & RESTORED != 0
    }

    /// Notes whether the job is late for its queue because of a restart. Returns whether that was so.
    #[inline]
    pub(crate) fn set_restored(&mut self, index: JobIndex, is_restored: bool) -> bool {
        self.replace(index, RESTORED, is_restored)
    }

    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.send_at
    }
}

impl Store {
    /// Whether the job is late for its queue because of a restart.
    pub(crate) fn is_restored(&self, job: &Job) -> bool {
        self.claims.noted > 0 && self.jobs.find(&job.id).is_some_and(|index| self.claims.is_restored(index))
    }

    /// The timer of a queued job has fired. Claims the job if its replicas are about to ask for it, and sets the timer.
    pub(crate) fn claim_in_time(&mut self, index: JobIndex) {
        self.wake_in_time(index);
        let job = &self.jobs[index];
        // With a shorter retry time the claim would be due at once, also for jobs that are fetched in a moment.
        if !job.is_shared()
            || job.retry.millis().0 < 2 * SHORTEST_PATIENCE.0
            || self.claims.note(index).flags & CLAIMED != 0
        {
            return;
        }
        let at = job.requeue_at - CLAIM_AHEAD;
        if at <= self.rt.now {
            self.claim_for(job.holders(), index);
        } else if at < job.awake_at {
            self.wake_at(index, at);
        }
    }

    /// Claims a job with the next batch, if one of these nodes accepts claims.
    pub(crate) fn claim_for(&mut self, nodes: NodeSet, index: JobIndex) {
        let job = &self.jobs[index];
        if !job.is_at_most_once() && !nodes.intersection(self.nodes.those_with(Features::CLAIMS)).is_empty() {
            self.claims.to_claim.push_back(job.id);
            self.announce_soon();
        }
    }

    /// If this node has claimed the job, the other holders must not rely on that any more.
    pub(super) fn release_claim(&mut self, index: JobIndex) {
        if self.claims.replace(index, CLAIMED, false) {
            let job = &self.jobs[index];
            self.claims.to_release.push_back((job.id, job.holders()));
            self.announce_soon();
        }
    }

    /// The job's record is about to go.
    #[inline]
    pub(super) fn drop_claims(&mut self, index: JobIndex) {
        if self.claims.noted > 0 {
            self.drop_note(index);
        }
    }

    #[cold]
    #[inline(never)]
    fn drop_note(&mut self, index: JobIndex) {
        self.release_claim(index);
        self.claims.set(index, Note::default());
    }

    fn announce_soon(&mut self) {
        let is_full = self.claims.to_claim.len().max(self.claims.to_release.len()) >= BATCH;
        let at = if is_full { self.rt.now } else { self.rt.now + BATCHING };
        self.claims.send_at = Some(self.claims.send_at.map_or(at, |before| before.min(at)));
        self.rt.work_by(at);
    }

    /// The next batch, if it is due. Only jobs that still wait here are claimed.
    pub(crate) fn take_announcements(&mut self) -> Announcements {
        let (claims, mut batch) = (&mut self.claims, Announcements::default());
        if claims.send_at.is_none_or(|at| at > self.rt.now) {
            return batch;
        }
        batch.releases.extend(claims.to_release.drain(..claims.to_release.len().min(BATCH)));
        for _ in 0..BATCH {
            let Some(id) = claims.to_claim.pop_front() else { break };
            let Some(index) = self.jobs.find(&id) else { continue };
            let job = &self.jobs[index];
            if matches!(job.phase, Phase::Queued | Phase::Suspended) {
                claims.set(index, Note { primary: 0, flags: CLAIMED });
                batch.claims.push((id, job.holders(), job.phase == Phase::Queued));
            }
        }
        if claims.to_claim.is_empty() && claims.to_release.is_empty() {
            claims.send_at = None;
            claims.to_claim.shrink_to(BATCH);
            claims.to_release.shrink_to(BATCH);
        }
        batch
    }

    /// Stops the timer of a replica. No other holder may rely on a node that does not watch the job itself.
    pub(crate) fn make_dormant(&mut self, index: JobIndex) {
        self.release_claim(index);
        let at = self.jobs[index].expires_at;
        self.wake_at(index, at);
    }

    /// The same for a replica that nobody has objected to queueing, while the input of its queue is paused.
    pub(crate) fn await_resumption(&mut self, index: JobIndex) {
        self.claims.replace(index, PAUSED, true);
        self.make_dormant(index);
    }

    /// The pause that a replica has waited for is over.
    pub(crate) fn end_awaiting_resumption(&mut self, index: JobIndex) {
        self.claims.replace(index, PAUSED, false);
        self.restart_timer(index, self.rt.now);
    }

    /// If the replica is dormant, it runs its timer again, as if another holder had last reported the job at `since`.
    pub(crate) fn restart_timer(&mut self, index: JobIndex, since: UnixMillis) {
        let job = &self.jobs[index];
        if job.phase == Phase::Standby && job.awake_at > next_awake(job).max(self.rt.now) {
            self.set_due(index, Due::Unattended(since));
        }
    }

    /// Whether the job may be without a timer.
    pub(super) fn may_be_dormant(&self, index: JobIndex) -> bool {
        self.jobs[index].phase == Phase::Standby
            && (self.claims.primary(index).is_some() || self.claims.awaits_resumption(index))
    }

    pub(super) fn audit_claims(&self) -> Result<(), String> {
        let noted = self.jobs.iter().filter(|(index, _)| self.claims.note(*index) != Note::default()).count();
        if noted == self.claims.noted {
            Ok(())
        } else {
            Err(format!("{noted} jobs have a note about claims, {} are counted", self.claims.noted))
        }
    }
}
