//! `SHOW … GLOBAL`: what has become of a job, according to the node that knows best.
//!
//! That is the job's owner, or any node that knows of its end. A node with a replica therefore asks only the owner (ASKSHOW), and a
//! node without one asks all. The reply goes out as soon as an answer (SHOWN) is conclusive.
//!
//! A dead job lives on as a dead letter, and after a redrive as another job. Their IDs derive from the job's, so one
//! request covers this *chain* of IDs. A node answers with a *view* of each ID that it knows (`views.rs`), and
//! `findings.rs` interprets the views. A view is *conclusive* if it comes from the owner or reports an end.
//!
//! A job may change its owner or end between two answers, so that none is conclusive. The inquiry then begins another *round*.

mod findings;
mod views;

use std::collections::BTreeMap;

use crate::bus::Message;
use crate::engine::api::request::ShowGlobal;
use crate::engine::api::{ClientId, Effects, Refusal, Reply};
use crate::engine::local::Local;
use crate::engine::runtime::WaitsFor;
use crate::types::extras::HISTORY;
use crate::types::job_view::JobView;
use crate::types::{JobId, Millis, NodeIndex, NodeSet, UnixMillis};
use findings::Finding;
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
    Reply(Reply),
}

impl Inquiry {
    fn may_see(&self, view: &View) -> bool {
        self.request.restriction.as_ref().is_none_or(|user| user.may_read(view.queue()))
    }

    fn next_step(&self, local: &Local) -> Step {
        let own_views = local_views(local, self.first, self.request.follows);
        // Of equal views the last counts, and this node's is the freshest.
        let views = self.views.iter().chain(&own_views).filter(|view| self.may_see(view));
        let finding = Finding::of(self.first, self.request.follows, views);
        if finding.basis().is_some_and(View::is_conclusive) {
            return Step::Reply(self.reply(local, finding, NodeSet::EMPTY));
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
        // An at-most-once job has no replicas, so it can move from a node that answers late to one that has answered early.
        let may_have_moved = finding.basis().is_some() || !self.first.is_at_least_once() && self.round == 1;
        let has_time = local.store.now < self.deadline;
        if !awaited.is_empty() && has_time {
            Step::Ask(awaited)
        } else if !missing.without(able).without(local.nodes.absent_peers()).is_empty() {
            Step::Reply(Reply::Refused(Refusal::MemberTooOld))
        } else if missing.is_empty() && may_have_moved && has_time && self.round < MAX_ROUNDS {
            Step::Repeat(self.first)
        } else {
            Step::Reply(self.reply(local, finding, missing))
        }
    }

    /// Builds the reply. The nodes in `missing` might have known better.
    fn reply(&self, local: &Local, finding: Finding<'_>, missing: NodeSet) -> Reply {
        let Some(mut report) = finding.report(local) else {
            // A failed node's jobs are with the other holders, unless it has added them without replicas.
            let may_know = |node| {
                local.nodes.possible_holders().contains(node) || self.first.is_from(&local.nodes.id(node))
            };
            return if missing.iter().any(may_know) {
                Reply::Refused(Refusal::JobUnanswered)
            } else {
                Reply::NoSuchJob
            };
        };
        (report.silent, report.with_worker) = (missing.len(), self.request.worker);
        for job in std::iter::once(&mut report.job).chain(&mut report.letter) {
            let history = job.extras.get(HISTORY).unwrap_or_default().to_vec();
            if self.request.history { job.extras.set(HISTORY, &history) } else { job.extras.remove(HISTORY) }
        }
        Reply::Status(Box::new(report))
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

    /// Handles `SHOW … GLOBAL`.
    pub(crate) fn show_global(
        &mut self,
        local: &mut Local,
        client: ClientId,
        request: ShowGlobal,
        out: &mut Effects,
    ) {
        let Some(first) = request.id else { return out.reply(client, Reply::NoSuchJob) };
        let (deadline, [asked, answered]) = (local.store.now + TIMEOUT, [NodeSet::EMPTY; 2]);
        local.rt.blocked.insert(client, WaitsFor::Nodes);
        self.begun += 1;
        let inquiry =
            Inquiry { client, request, first, deadline, round: 1, asked, answered, views: Vec::new() };
        self.advance(local, self.begun << 8, inquiry, out);
    }

    /// Replies to an inquiry, or asks the nodes that it needs and stores it.
    fn advance(&mut self, local: &mut Local, mut request_id: u64, mut inquiry: Inquiry, out: &mut Effects) {
        loop {
            match inquiry.next_step(local) {
                Step::Ask(nodes) => {
                    let message =
                        Message::AskShow { request_id, job: inquiry.first, follows: inquiry.request.follows };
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
                Step::Reply(reply) => {
                    local.store.jobs.request_bodies_for_reply(&reply, out);
                    return local.rt.blocked.answer(inquiry.client, reply, out);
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
        let Some(mut inquiry) = self.open.remove(&request_id) else { return };
        inquiry.answered.insert(sender);
        inquiry.views.extend(
            views.into_iter().map(|view| View::from_wire(&local.store, local.nodes.id(sender), view)),
        );
        self.advance(local, request_id, inquiry, out);
    }

    /// Replies to the inquiries whose time is over, with what they have found.
    pub(crate) fn time_out_inquiries(&mut self, local: &mut Local, out: &mut Effects) {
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

/// Handles ASKSHOW: answers with this node's views of the chain of `job`.
pub(crate) fn answer_show(
    local: &mut Local,
    sender: NodeIndex,
    request_id: u64,
    (job, follows): (JobId, bool),
    out: &mut Effects,
) {
    let views =
        local_views(local, job, follows).into_iter().map(|view| view.into_wire(&local.store, out)).collect();
    local.nodes.send_if_supported(NodeSet::only(sender), &Message::Shown { request_id, views }, out);
}
