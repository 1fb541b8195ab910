//! `SHOW … GLOBAL`: what has become of a job, according to the node that knows best.
//!
//! That is the job's owner, or any node that knows of its end. A node with a replica therefore asks only the owner (ASKSHOW), and a
//! node without one asks all. The reply goes out as soon as an answer (SHOWN) is conclusive.
//!
//! A dead job lives on as a dead letter, and after a redrive as another job. Their IDs derive from the job's, so one
//! request covers this *chain* of IDs. A node answers with a *view* of each ID that it knows (`views.rs`), and
//! `findings.rs` interprets the views. A view is *conclusive* if it comes from the owner or reports an end.
//!
//! A job may change its owner or end between two answers, so that none is conclusive. The inquiry then begins another round.
//!
//! A found job goes on to `why.rs`, and then to its batch. MEMBERS and CANCEL BATCH find their jobs in the same way.
//! ENQUEUE makes an inquiry too, about a job that this node does not know (`commits.rs`).

mod findings;
mod views;

use std::collections::BTreeMap;

use crate::bus::Message;
use crate::engine::api::reply::StatusReport;
use crate::engine::api::request::{ShowGlobal, ShowPurpose};
use crate::engine::api::{ClientId, Effects, Refusal, Reply};
use crate::engine::local::Local;
use crate::engine::runtime::event::Lookup;
use crate::engine::runtime::{Event, WaitsFor};
use crate::engine::store::dependencies::Subscribers;
use crate::engine::store::outcomes::uncommitted::end_before_commit;
use crate::types::batch::BatchAct;
use crate::types::extras::{HISTORY, WHY};
use crate::types::job_view::{Detail, JobView};
use crate::types::why::Why;
use crate::types::{EndReason, JobId, Millis, NodeId, NodeIndex, NodeSet, UnixMillis};
use findings::{Finding, may_have_been_missed, may_know};
use views::{View, local_views};

/// How long a client waits for other nodes, in all rounds together.
const TIMEOUT: Millis = Millis(1000);
/// How many rounds look for the owner of a job. After those, the reply is that of the replica with the latest term.
const MAX_ROUNDS: u8 = 3;

/// A client's request, and the answers of its current round.
#[derive(Debug)]
struct Inquiry {
    client: ClientId,
    request: ShowGlobal,
    /// The start of the chain. It advances along the redrives.
    first: JobId,
    detail: Detail,
    deadline: UnixMillis,
    round: u8,
    asked: NodeSet,
    answered: NodeSet,
    views: Vec<View>,
}

/// What an inquiry does next.
enum Step {
    /// Asks those of these nodes that it has not asked, and waits.
    Ask(NodeSet),
    /// Begins another round, with the chain of this job.
    Repeat(JobId),
    /// Ends with this report, which comes from this node.
    Found(Box<StatusReport>, NodeId),
    Reply(Reply),
    /// Tells ENQUEUE why the job ended before its commit, if it did.
    CommitChecked(Option<EndReason>),
}

impl Inquiry {
    fn may_see(&self, view: &View) -> bool {
        self.request.restriction.as_ref().is_none_or(|user| user.may_read(view.queue()))
    }

    /// A node that does not answer cannot undo the commit, which was forwarded, so its silence is no error.
    fn next_step_of_commit(&self, local: &Local) -> Step {
        let found = self.views.iter().find(|view| view.details.id == self.first && view.is_conclusive());
        let awaited = local.nodes.current_members().intersection(local.nodes.query_recipients());
        let awaited = awaited.without(self.answered);
        if found.is_none() && !awaited.is_empty() && local.store.now < self.deadline {
            return Step::Ask(awaited);
        }
        Step::CommitChecked(found.and_then(|view| end_before_commit(&view.details.extras)))
    }

    fn next_step(&self, local: &Local) -> Step {
        if self.request.purpose == ShowPurpose::Commit {
            return self.next_step_of_commit(local);
        }
        let own_views = local_views(local, self.first, self.request.follows, self.detail);
        // Of equal views the last counts, and this node's is the freshest.
        let views = self.views.iter().chain(&own_views).filter(|view| self.may_see(view));
        let best = |id| views.clone().filter(|view| view.details.id == id).max_by_key(|view| view.rank());
        let finding = Finding::of(self.first, self.request.follows, best);
        if finding.basis().is_some_and(View::is_conclusive) {
            return self.conclude(local, finding, NodeSet::EMPTY);
        }
        if let Finding::Dead(job) = finding
            && job.details.id != self.first
        {
            return Step::Repeat(job.details.id);
        }
        let owner = finding.basis().and_then(|view| view.owner);
        let needed = match owner.and_then(|id| local.nodes.find_member(&id)) {
            Some(owner) => NodeSet::only(owner),
            None if owner == Some(local.nodes.me()) => NodeSet::EMPTY,
            None => local.nodes.members(),
        };
        let (missing, able) = (needed.without(self.answered), local.nodes.current_members());
        let awaited = missing.intersection(able).intersection(local.nodes.query_recipients());
        let may_have_moved = finding.basis().is_some() || may_have_been_missed(self.first, self.round);
        let has_time = local.store.now < self.deadline;
        if !awaited.is_empty() && has_time {
            Step::Ask(awaited)
        } else if !missing.without(able).without(local.nodes.absent_peers()).is_empty() {
            Step::Reply(Reply::Refused(Refusal::MemberTooOld))
        } else if missing.is_empty() && may_have_moved && has_time && self.round < MAX_ROUNDS {
            Step::Repeat(self.first)
        } else {
            self.conclude(local, finding, missing)
        }
    }

    /// Builds the report. The nodes in `missing` might have known better.
    fn conclude(&self, local: &Local, finding: Finding<'_>, missing: NodeSet) -> Step {
        let Some(mut report) = finding.report(local) else {
            return Step::Reply(match self.request.purpose {
                _ if !may_know(local, missing, self.first).is_empty() => {
                    Reply::Refused(Refusal::JobUnanswered)
                }
                ShowPurpose::Batch(BatchAct::Cancel) | ShowPurpose::Commit => Reply::Int(0),
                ShowPurpose::Whole | ShowPurpose::Brief | ShowPurpose::Batch(_) => Reply::NoSuchJob,
            });
        };
        (report.silent, report.with_worker) = (missing.len(), self.request.worker);
        for job in std::iter::once(&mut report.job).chain(&mut report.letter) {
            let history = job.extras.get(HISTORY).unwrap_or_default().to_vec();
            if self.request.history { job.extras.set(HISTORY, &history) } else { job.extras.remove(HISTORY) }
        }
        Step::Found(Box::new(report), finding.basis().map_or(local.nodes.me(), |view| view.node))
    }
}

/// The `SHOW … GLOBAL` requests that wait for other nodes.
#[derive(Debug, Default)]
pub(crate) struct StatusQueries {
    /// By the request ID of their current round. Its low byte counts the rounds, and the other bytes number the
    /// inquiries. All have the same timeout, so the first entry has the earliest deadline.
    open: BTreeMap<u64, Inquiry>,
    begun: u64,
}

impl StatusQueries {
    pub(crate) fn next_deadline(&self) -> Option<UnixMillis> {
        self.open.first_key_value().map(|(_, inquiry)| inquiry.deadline)
    }

    /// Asks the other nodes whether a job has ended before its commit. [`Event::CommitChecked`] has the answer.
    pub(crate) fn check_commit(
        &mut self,
        local: &mut Local,
        client: ClientId,
        job: JobId,
        out: &mut Effects,
    ) {
        let request = ShowGlobal {
            purpose: ShowPurpose::Commit,
            key: None,
            id: Some(job),
            worker: false,
            history: false,
            follows: false,
            restriction: None,
        };
        self.begin(local, client, request, job, Detail::Fate, out);
    }

    /// Handles `SHOW … GLOBAL`, `MEMBERS` and `CANCEL BATCH`.
    pub(crate) fn show_global(
        &mut self,
        local: &mut Local,
        client: ClientId,
        request: ShowGlobal,
        out: &mut Effects,
    ) {
        let Some(first) = request.id else { return out.reply(client, Reply::NoSuchJob) };
        let detail = if request.purpose == ShowPurpose::Whole { Detail::Whole } else { Detail::Brief };
        local.rt.blocked.insert(client, WaitsFor::Nodes);
        self.begin(local, client, request, first, detail, out);
    }

    fn begin(
        &mut self,
        local: &mut Local,
        client: ClientId,
        request: ShowGlobal,
        first: JobId,
        detail: Detail,
        out: &mut Effects,
    ) {
        let (deadline, [asked, answered]) = (local.store.now + TIMEOUT, [NodeSet::EMPTY; 2]);
        self.begun += 1;
        let inquiry = Inquiry {
            client,
            request,
            first,
            detail,
            deadline,
            round: 1,
            asked,
            answered,
            views: Vec::new(),
        };
        self.advance(local, self.begun << 8, inquiry, out);
    }

    /// Replies to an inquiry, or asks the nodes that it needs and stores it.
    fn advance(&mut self, local: &mut Local, mut request_id: u64, mut inquiry: Inquiry, out: &mut Effects) {
        loop {
            match inquiry.next_step(local) {
                Step::Ask(nodes) => {
                    let (job, follows, detail) = (inquiry.first, inquiry.request.follows, inquiry.detail);
                    let message = Message::AskShow { request_id, job, follows, detail };
                    local.nodes.send_if_supported(nodes.without(inquiry.asked), &message, out);
                    inquiry.asked = inquiry.asked.union(nodes);
                    local.store.agenda.work_by(inquiry.deadline);
                    self.open.insert(request_id, inquiry);
                    return;
                }
                Step::Repeat(first) => {
                    inquiry.round = if first == inquiry.first { inquiry.round + 1 } else { 1 };
                    inquiry.views.retain(View::has_ended);
                    (inquiry.first, inquiry.asked, inquiry.answered) =
                        (first, NodeSet::EMPTY, NodeSet::EMPTY);
                    // Count the round in the low byte, so that late answers to the previous one are ignored.
                    request_id = request_id & !0xff | (request_id + 1) & 0xff;
                }
                Step::Found(report, node) => {
                    let Inquiry { client, request, .. } = inquiry;
                    return local.store.emit(Event::JobFound(Box::new(Lookup {
                        client,
                        request,
                        report: *report,
                        node,
                    })));
                }
                Step::Reply(reply) => return local.rt.blocked.answer(inquiry.client, reply, out),
                Step::CommitChecked(end) => {
                    let (job, client) = (inquiry.first, inquiry.client);
                    return local.store.emit(Event::CommitChecked { job, client, end });
                }
            }
        }
    }

    /// Handles SHOWN, another node's answer.
    pub(crate) fn shown_message(
        &mut self,
        local: &mut Local,
        sender: NodeIndex,
        request_id: u64,
        views: Vec<JobView<'_>>,
        out: &mut Effects,
    ) {
        let views = views.into_iter().map(|view| View::from_wire(&local.store, local.nodes.id(sender), view));
        let views: Vec<View> = views.collect();
        let Some(mut inquiry) = self.open.remove(&request_id) else { return };
        inquiry.answered.insert(sender);
        inquiry.views.extend(views);
        self.advance(local, request_id, inquiry, out);
    }

    /// Replies to the inquiries whose time is over, with what they have found.
    pub(crate) fn continue_inquiries(&mut self, local: &mut Local, out: &mut Effects) {
        while let Some(oldest) =
            self.open.first_entry().filter(|oldest| oldest.get().deadline <= local.store.now)
        {
            let (request_id, inquiry) = oldest.remove_entry();
            self.advance(local, request_id, inquiry, out);
        }
    }

    /// Forgets a former member, whose index another node may get.
    pub(crate) fn forget_node(&mut self, node: NodeIndex) {
        for inquiry in self.open.values_mut() {
            inquiry.asked.remove(node);
            inquiry.answered.remove(node);
        }
    }
}

/// Handles ASKSHOW: answers with this node's views of the chain of `job`. `why` says what an unfinished job waits for.
pub(crate) fn answer_show(
    local: &mut Local,
    sender: NodeIndex,
    request_id: u64,
    (job, follows, detail): (JobId, bool, Detail),
    why: impl Fn(&Local, &JobId) -> Option<Why>,
    out: &mut Effects,
) {
    let mut views = local_views(local, job, follows, detail);
    if let Some(view) = views.last_mut()
        && let Some(why) = why(local, &view.details.id)
    {
        view.details.extras.set(WHY, &why.to_bytes());
    }
    let views = views.into_iter().map(|view| view.into_wire(&local.store, detail, out)).collect();
    local.nodes.send_if_supported(NodeSet::only(sender), &Message::Shown { request_id, views }, out);
}

/// Handles ASKSHOWS, by which a node of 0.13.0 counts the members of a batch, and subscribes it to the unfinished ones.
pub(crate) fn answer_shows(
    local: &mut Local,
    sender: NodeIndex,
    request_id: u64,
    jobs: &[JobId],
    out: &mut Effects,
) {
    const MAX_JOBS: usize = 512;
    let views = Vec::from_iter(
        jobs.iter().take(MAX_JOBS).flat_map(|job| local_views(local, *job, true, Detail::Fate)),
    );
    for view in views.iter().filter(|view| !view.has_ended()) {
        local.store.outcomes.dependencies.subscribe(view.details.id, Subscribers::only(sender));
    }
    let views = views.into_iter().map(|view| view.into_wire(&local.store, Detail::Fate, out)).collect();
    local.nodes.send_if_supported(NodeSet::only(sender), &Message::Shown { request_id, views }, out);
}
