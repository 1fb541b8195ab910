//! The clients that wait for the answer to SHOW … BRIEF, MEMBERS or CANCEL BATCH from the node that has the batch's record.

use std::collections::{BTreeMap, BTreeSet};

use super::serving::{ANSWER_TIMEOUT, CANCEL_TIMEOUT};
use crate::engine::api::refusal::PartialCause;
use crate::engine::api::request::ShowPurpose;
use crate::engine::api::{Effects, Refusal, Reply};
use crate::engine::local::Local;
use crate::engine::runtime::event::Lookup;
use crate::types::batch::{BatchAct, BatchAnswer, QueueTallies};
use crate::types::extras::{AFTER, ENDED, HAS_MEMBERS, MEMBERS};
use crate::types::{JobId, Millis, UnixMillis, after};

/// The time for the messages to and from that node.
const TRAVEL_TIME: Millis = Millis(300);

#[derive(Debug, Default)]
pub(super) struct Askers {
    by_request: BTreeMap<u64, (UnixMillis, Box<Lookup>)>,
    deadlines: BTreeSet<(UnixMillis, u64)>,
    last_request: u64,
}

/// What a client's request needs.
pub(super) enum Need {
    Reply(Reply),
    /// A job without members is to be cancelled.
    Cancel(JobId),
    /// The record of this job's batch must answer.
    Record(JobId, BatchAct, Box<Lookup>),
}

/// Decides what a request needs whose job was found.
pub(super) fn need_of(mut lookup: Box<Lookup>) -> Need {
    let Lookup { request, report, .. } = &mut *lookup;
    // Cancelling a failed callback leaves its dead letter, as it does for any job.
    let letter = report.letter.as_ref().filter(|_| request.purpose != ShowPurpose::Batch(BatchAct::Cancel));
    let (job, user) = (letter.unwrap_or(&report.job), request.restriction.as_ref());
    let (id, is_callback, is_open) =
        (job.id, after::is_callback(&job.extras), report.job.extras.get(ENDED).is_none());
    let final_counts = QueueTallies::stored_in(&job.extras).filter(|_| job.extras.get(ENDED).is_some());
    match request.purpose {
        ShowPurpose::Whole | ShowPurpose::Commit => Need::Reply(Reply::Status(Box::new(lookup.report))),
        ShowPurpose::Brief => {
            for job in std::iter::once(&mut report.job).chain(&mut report.letter) {
                job.body = None;
                [AFTER, MEMBERS, HAS_MEMBERS].into_iter().for_each(|tag| job.extras.remove(tag));
            }
            report.members =
                final_counts.map(|counts| counts.sum(|queue| user.is_none_or(|user| user.may_read(queue))));
            if is_callback && report.members.is_none() {
                return Need::Record(id, BatchAct::Count, lookup);
            }
            Need::Reply(Reply::Status(Box::new(lookup.report)))
        }
        ShowPurpose::Batch(BatchAct::Cancel)
            if is_open && user.is_some_and(|user| !user.may_cancel(job.queue.as_deref())) =>
        {
            Need::Reply(Reply::Refused(Refusal::MayNotCancel))
        }
        ShowPurpose::Batch(act) if is_callback => Need::Record(id, act, lookup),
        ShowPurpose::Batch(BatchAct::Cancel) if is_open => Need::Cancel(id),
        ShowPurpose::Batch(BatchAct::Cancel) => Need::Reply(Reply::Int(0)),
        ShowPurpose::Batch(_) => Need::Reply(Reply::Members { cursor: 0, rows: Vec::new() }),
    }
}

impl Askers {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Registers a client, and returns the ID of its request.
    pub(super) fn insert(&mut self, lookup: Box<Lookup>, act: BatchAct, now: UnixMillis) -> u64 {
        // IDs start from the time, so that a late answer from before a restart matches no request.
        self.last_request = (self.last_request + 1).max(now.0 << 10);
        let deadline =
            now + if act == BatchAct::Cancel { CANCEL_TIMEOUT } else { ANSWER_TIMEOUT } + TRAVEL_TIME;
        self.deadlines.insert((deadline, self.last_request));
        self.by_request.insert(self.last_request, (deadline, lookup));
        self.last_request
    }

    /// Replies to a client.
    pub(super) fn answer(
        &mut self,
        local: &mut Local,
        request_id: u64,
        answer: BatchAnswer,
        out: &mut Effects,
    ) {
        let Some((deadline, lookup)) = self.by_request.remove(&request_id) else { return };
        self.deadlines.remove(&(deadline, request_id));
        let Lookup { client, request, mut report, .. } = *lookup;
        let BatchAnswer { tally, silent, number, rows } = answer;
        let reply = match request.purpose {
            ShowPurpose::Batch(BatchAct::Cancel) => {
                let jobs = u64::from(number) + u64::from(report.job.extras.get(ENDED).is_none());
                // Without the list of the members, which a node of 0.13.0 does not send, they were left out.
                match silent.max((tally.is_none() && report.job.extras.get(ENDED).is_none()).into()) {
                    0 => Reply::Int(jobs as i64),
                    nodes => {
                        Reply::Refused(Refusal::Partial { jobs, cause: PartialCause::Unanswered(nodes) })
                    }
                }
            }
            ShowPurpose::Batch(_) if silent > 0 => Reply::Refused(Refusal::JobUnanswered),
            ShowPurpose::Batch(_) => Reply::Members { cursor: number, rows },
            _ => {
                (report.members, report.silent) = (tally, report.silent.max(silent));
                Reply::Status(Box::new(report))
            }
        };
        local.rt.blocked.answer(client, reply, out);
    }

    /// Replies to the clients whose answer is overdue, or was to come from a node that has gone since.
    pub(super) fn time_out(&mut self, local: &mut Local, out: &mut Effects) {
        while let Some(&(_, request_id)) = self.deadlines.first().filter(|(at, _)| *at <= local.store.now) {
            self.answer(local, request_id, BatchAnswer { silent: 1, ..BatchAnswer::default() }, out);
        }
    }

    /// Makes the requests overdue whose node is no longer reachable.
    pub(super) fn give_up_on_absent_nodes(&mut self, local: &Local) {
        for (request_id, (deadline, lookup)) in &mut self.by_request {
            let node = local.nodes.find_member(&lookup.node);
            if lookup.node != local.nodes.me()
                && node.is_none_or(|node| local.nodes.absent_peers().contains(node))
            {
                self.deadlines.remove(&(*deadline, *request_id));
                *deadline = local.store.now;
                self.deadlines.insert((*deadline, *request_id));
            }
        }
    }
}
