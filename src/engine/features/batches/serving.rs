//! Serves the requests about a batch at the node that has its record: counts, pages of members, and cancellation.
//!
//! A request is answered when the record is up to date, and the other nodes have answered a round that began after it. Every end
//! that a client has seen before is then counted.

use super::record::{InnerStage, Line, Progress, Record, Target};
use crate::engine::api::request::Restriction;
use crate::engine::api::{Effects, Hold};
use crate::engine::features::watch::{JobWatch, Ticket};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::types::batch::{BatchAct, BatchAnswer, MemberRow, MemberState};
use crate::types::{JobId, Millis, NodeId, UnixMillis};

/// How long a request waits for other nodes, and how long a cancellation may take in all.
pub(super) const ANSWER_TIMEOUT: Millis = Millis(700);
pub(super) const CANCEL_TIMEOUT: Millis = Millis(30_000);
/// A cancellation gives up on the silent nodes if it has found nothing to cancel for so long.
const STALL_TIMEOUT: Millis = Millis(1500);
/// How many jobs a cancellation ends in one step, and how many lines it visits.
const CANCELS_PER_STEP: usize = 256;
const LINES_PER_STEP: usize = 16_384;

/// Who gets the answer to a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Asker {
    pub(super) node: NodeId,
    pub(super) request_id: u64,
}

#[derive(Debug)]
pub(super) struct Request {
    /// `None` for the late additions to a cancelled batch.
    pub(super) asker: Option<Asker>,
    pub(super) act: BatchAct,
    user: Option<Restriction>,
    ticket: Ticket,
    deadline: UnixMillis,
    cancellation: Cancellation,
}

/// The progress of CANCEL BATCH. It ends the callback, then the inner callbacks, and then the other descendants, so that no end
/// releases a job which is about to be cancelled.
#[derive(Debug, Default)]
struct Cancellation {
    stage: CancelStage,
    /// The next line of the current pass, and whether that pass has cancelled any job.
    cursor: usize,
    has_found_any: bool,
    count: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum CancelStage {
    #[default]
    Callback,
    InnerCallbacks,
    Descendants,
    /// The jobs that a silent node may have. It gets their ends when it is back.
    Unanswered,
}

/// Where a request stands after a step.
pub(super) enum Served {
    Answered(BatchAnswer),
    /// It continues at this time, or when the record or the silent nodes change.
    Until(UnixMillis),
}

impl Request {
    pub(super) fn new(
        local: &Local,
        watch: &mut JobWatch,
        asker: Option<Asker>,
        act: BatchAct,
        user: &[u8],
    ) -> Request {
        let timeout = if act == BatchAct::Cancel { STALL_TIMEOUT } else { ANSWER_TIMEOUT };
        let (user, ticket) = (Restriction::from_bytes(user), watch.sync(&local.store));
        Request {
            asker,
            act,
            user,
            ticket,
            deadline: local.store.now + timeout,
            cancellation: Cancellation::default(),
        }
    }

    /// Does the next step of the request.
    pub(super) fn serve(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        watch: &mut JobWatch,
        record: &mut Record,
        out: &mut Effects,
    ) -> Served {
        let silent = watch.silent_since(local, self.ticket);
        let is_known =
            record.is_up_to_date() && silent.intersection(local.nodes.query_recipients()).is_empty();
        let may_go_on = is_known || self.deadline <= local.store.now;
        if self.act == BatchAct::Cancel && self.cancel_some(local, replicator, record, may_go_on, out) {
            // The nodes handle the ends ahead of the round, so the answers also show that they have kept up.
            (self.ticket, self.deadline) = (watch.sync(&local.store), local.store.now + STALL_TIMEOUT);
            return Served::Until(local.store.now + Millis(1));
        }
        if self.cancellation.cursor > 0 || record.has_work() && (self.act == BatchAct::Cancel || !may_go_on) {
            return Served::Until(local.store.now);
        }
        if !may_go_on {
            return Served::Until(self.deadline);
        }
        if self.act == BatchAct::Cancel && self.begin_next_stage(record, is_known && silent.is_empty()) {
            return Served::Until(local.store.now);
        }
        let is_incomplete = !record.is_up_to_date() || record.has_skipped && self.act == BatchAct::Count;
        let mut answer =
            BatchAnswer { silent: silent.len().max(is_incomplete.into()), ..BatchAnswer::default() };
        match self.act {
            BatchAct::Count => {}
            BatchAct::Cancel => {
                local.store.journal.hold_replies(Hold::Policy);
                answer.number = self.cancellation.count;
            }
            BatchAct::List { cursor, count, state } => {
                // A silent node matters only if it may have a member that no other node knows.
                answer.silent *= u32::from(is_incomplete);
                (answer.rows, answer.number) = self.page(record, cursor as usize, count as usize, state);
            }
        }
        answer.tally = (!record.lines.is_empty()).then(|| match &self.user {
            Some(user) => record.by_queue().sum(|queue| user.may_read(queue)),
            None => record.total(),
        });
        answer.tally.iter_mut().for_each(|tally| tally.add(record.unlisted()));
        Served::Answered(answer)
    }

    /// Returns the members from `cursor` on that are in a state, and the cursor of the next page or 0.
    fn page(
        &self,
        record: &Record,
        cursor: usize,
        count: usize,
        state: Option<MemberState>,
    ) -> (Vec<MemberRow>, u32) {
        let (lines, mut rows) = (record.direct_lines(), Vec::new());
        for (at, line) in lines.iter().enumerate().skip(cursor) {
            let is_visible = self.user.as_ref().is_none_or(|user| user.may_read(line.queue()));
            let (member, shown) =
                (line.member, if is_visible { line.standing().state } else { MemberState::Unknown });
            if state.is_none_or(|wanted| wanted == shown) {
                if rows.len() == count {
                    return (rows, at as u32);
                }
                let (latest, queue) = if is_visible { (line.job, line.queue()) } else { (member, None) };
                rows.push(MemberRow {
                    member,
                    state: shown,
                    latest,
                    queue: queue.unwrap_or_default().into(),
                });
            }
        }
        (rows, 0)
    }
}

// CANCEL BATCH.
impl Request {
    /// Continues the pass over the lines, and returns whether it has cancelled any job.
    fn cancel_some(
        &mut self,
        local: &mut Local,
        replicator: &mut Replicator,
        record: &mut Record,
        may_go_on: bool,
        out: &mut Effects,
    ) -> bool {
        let Cancellation { stage, cursor, .. } = self.cancellation;
        let mut jobs = Vec::new();
        if stage == CancelStage::Callback {
            // The callback's replica may be the only place that has its members.
            if record.lines.is_empty() && !may_go_on {
                return false;
            }
            // The node that was asked has checked the permission, and counts the job.
            let is_open =
                !local.store.has_ended(&record.job) && local.store.outcomes.get(&record.job).is_none();
            jobs.extend((is_open && self.asker.is_some()).then_some(record.job));
            self.cancellation.stage = CancelStage::InnerCallbacks;
        } else {
            let end = record.lines.len().min(cursor + LINES_PER_STEP);
            let mut at = cursor;
            while at < end && jobs.len() < CANCELS_PER_STEP {
                if self.is_due(record, &record.lines[at]) {
                    let line = &mut record.lines[at];
                    line.is_cancelled = true;
                    jobs.push(line.job);
                    self.cancellation.count += u32::from(stage != CancelStage::Unanswered);
                }
                at += 1;
            }
            self.cancellation.cursor = if at == record.lines.len() { 0 } else { at };
            self.cancellation.has_found_any =
                cursor > 0 && self.cancellation.has_found_any || !jobs.is_empty();
        }
        self.cancel(local, replicator, &jobs, out);
        !jobs.is_empty()
    }

    fn is_due(&self, record: &Record, line: &Line) -> bool {
        let standing = line.standing();
        let is_open = standing.state == MemberState::Open && standing.progress == Progress::Blocking;
        let is_in_turn = match self.cancellation.stage {
            CancelStage::Callback => false,
            CancelStage::InnerCallbacks => {
                is_open
                    && line
                        .inner
                        .is_some_and(|inner| record.inners[inner as usize].stage == InnerStage::Waiting)
            }
            CancelStage::Descendants => is_open,
            CancelStage::Unanswered => matches!(line.target, Target::Job | Target::Lost),
        };
        is_in_turn
            && !line.is_cancelled
            && self.user.as_ref().is_none_or(|user| user.may_cancel(line.queue()))
    }

    fn cancel(&self, local: &mut Local, replicator: &mut Replicator, jobs: &[JobId], out: &mut Effects) {
        if !jobs.is_empty() {
            replicator.cancel_with_batch(local, jobs, &Restriction::to_bytes(self.user.as_ref()), out);
        }
    }

    /// Begins the next pass after one has come to its end. Returns false if the cancellation is over.
    fn begin_next_stage(&mut self, record: &Record, is_certain: bool) -> bool {
        let cancellation = &mut self.cancellation;
        cancellation.stage = match cancellation.stage {
            stage if std::mem::take(&mut cancellation.has_found_any) => stage,
            CancelStage::Callback => CancelStage::InnerCallbacks,
            CancelStage::InnerCallbacks => CancelStage::Descendants,
            CancelStage::Descendants if !is_certain && !record.lines.is_empty() => CancelStage::Unanswered,
            CancelStage::Descendants | CancelStage::Unanswered => return false,
        };
        true
    }
}
