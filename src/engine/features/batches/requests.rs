//! Brings the requests about a batch to its record, and their answers back.

use super::additions::{Check, CheckKind, LateJobs};
use super::asking::{Need, need_of};
use super::lines::Key;
use super::record::{Purpose, Record};
use super::serving::{Asker, Request, Served};
use super::{Batches, Context, REQUEST_LIFETIME, walk};
use crate::bus::Message;
use crate::engine::api::request::{Restriction, ShowPurpose};
use crate::engine::api::{ClientId, Reply};
use crate::engine::runtime::event::Lookup;
use crate::types::batch::{BatchAct, BatchAnswer};
use crate::types::extras::CANCELLED_WITH_BATCH;
use crate::types::{JobId, NodeIndex, NodeSet, UnixMillis, after};

impl Batches {
    /// Continues a client's SHOW … GLOBAL, MEMBERS or CANCEL BATCH, whose job was found.
    pub(in crate::engine::features) fn job_found(&mut self, cx: &mut Context<'_>, lookup: Box<Lookup>) {
        let (client, has_body) = (lookup.client, lookup.request.purpose != ShowPurpose::Brief);
        let (job, act, mut lookup) = match need_of(lookup) {
            Need::Reply(reply) => {
                if has_body {
                    cx.local.store.jobs.request_bodies_for_reply(&reply, cx.out);
                }
                return cx.local.rt.blocked.answer(client, reply, cx.out);
            }
            Need::Cancel(job) => {
                cx.replicator.cancel(cx.local, &[job], cx.out);
                return cx.local.rt.blocked.answer(client, Reply::Int(1), cx.out);
            }
            Need::Record(job, act, lookup) => (job, act, lookup),
        };
        // Any node can build a record. That of the owner is preferred, so that only one becomes deep.
        let nodes = &cx.local.nodes;
        let server = nodes.find_member(&lookup.node).filter(|node| !nodes.runs_last_release(*node));
        let user = Restriction::to_bytes(lookup.request.restriction.as_ref());
        lookup.node = server.map_or(nodes.me(), |node| nodes.id(node));
        let (node, request_id) = (nodes.me(), self.askers.insert(lookup, act, cx.local.store.now));
        match server {
            Some(server) => {
                let message = Message::AskBatch { request_id, job, act, user };
                cx.local.nodes.send_if_supported(NodeSet::only(server), &message, cx.out)
            }
            None => self.begin_request(cx, job, Asker { node, request_id }, act, &user),
        }
    }

    /// Handles ASKBATCH and BATCHIS.
    pub(in crate::engine::features) fn on_message(
        &mut self,
        cx: &mut Context<'_>,
        sender: NodeIndex,
        message: Message<'_>,
    ) {
        match message {
            Message::AskBatch { request_id, job, act, user } => {
                self.begin_request(cx, job, Asker { node: cx.local.nodes.id(sender), request_id }, act, &user)
            }
            Message::BatchIs { request_id, answer } => {
                self.askers.answer(cx.local, request_id, *answer, cx.out)
            }
            _ => unreachable!("the router passes only these messages"),
        }
    }

    fn begin_request(&mut self, cx: &mut Context<'_>, job: JobId, asker: Asker, act: BatchAct, user: &[u8]) {
        let expires_at = cx.local.store.now + REQUEST_LIFETIME;
        let key = match self.by_job.get(&job) {
            Some(key) => *key,
            None => self.insert(Record::new(job, Purpose::Request, None), expires_at),
        };
        self.by_job.insert(job, key);
        let batch = self.by_key.get_mut(&key).expect("every key has its batch");
        // A record without inner batches is the same at any depth, and one that seeks a cycle stays deep.
        let has_own_lines = !batch.record.inners.is_empty() && !batch.record.may_have_cycle;
        if batch.record.purpose == Purpose::Request || batch.is_held && has_own_lines {
            batch.expires_at = expires_at;
        }
        let request = Request::new(cx.local, cx.watch, Some(asker), act, user);
        self.add_request(cx, key, request);
    }

    fn add_request(&mut self, cx: &mut Context<'_>, key: Key, request: Request) {
        let batch = self.by_key.get_mut(&key).expect("the caller has it");
        let needs_depth = !matches!(request.act, BatchAct::List { .. });
        batch.requests.push(request);
        if needs_depth {
            walk(cx, &mut self.index, key, batch, &mut 0).deepen();
        }
        self.make_ready(key);
    }

    /// Does the next step of a batch's requests, and returns when they are due again.
    pub(super) fn serve_requests(&mut self, cx: &mut Context<'_>, key: Key) -> UnixMillis {
        let batch = self.by_key.get_mut(&key).expect("the caller has it");
        let (mut answers, mut due) = (Vec::new(), UnixMillis::NEVER);
        batch.requests.retain_mut(|request| {
            match request.serve(cx.local, cx.replicator, cx.watch, &mut batch.record, cx.out) {
                Served::Until(at) => due = due.min(at),
                Served::Answered(answer) => {
                    answers.extend(request.asker.map(|asker| (asker, answer)));
                    return false;
                }
            }
            true
        });
        answers.into_iter().for_each(|(asker, answer)| self.send_answer(cx, asker, answer));
        due
    }

    fn send_answer(&mut self, cx: &mut Context<'_>, Asker { node, request_id }: Asker, answer: BatchAnswer) {
        if node == cx.local.nodes.me() {
            return self.askers.answer(cx.local, request_id, answer, cx.out);
        }
        let to = cx.local.nodes.find_member(&node).map_or(NodeSet::EMPTY, NodeSet::only);
        cx.local.nodes.send_if_supported(
            to,
            &Message::BatchIs { request_id, answer: Box::new(answer) },
            cx.out,
        );
    }
}

// New callbacks.
impl Batches {
    /// Gives a client `reply` if the callback `job` has all these members, and refuses its ADDJOB otherwise.
    pub(in crate::engine::features) fn check_repeat(
        &mut self,
        cx: &mut Context<'_>,
        client: ClientId,
        job: JobId,
        members: Vec<JobId>,
        reply: Box<Reply>,
    ) {
        self.checks.insert(
            cx.local,
            cx.watch,
            job,
            Check { members, kind: CheckKind::Repeat(client, reply) },
        );
        self.finish_checks(cx, job);
    }

    /// Has the members of a successor cancelled if its predecessor is cancelled with its batch.
    pub(in crate::engine::features) fn check_predecessor(
        &mut self,
        cx: &mut Context<'_>,
        job: JobId,
        members: Vec<JobId>,
    ) {
        self.checks.insert(cx.local, cx.watch, job, Check { members, kind: CheckKind::Predecessor });
        self.finish_checks(cx, job);
    }

    pub(super) fn finish_checks(&mut self, cx: &mut Context<'_>, job: JobId) {
        self.checks
            .look_at(cx.local, cx.watch, job, cx.out)
            .into_iter()
            .for_each(|late| self.cancel_late(cx, late));
    }

    /// Cancels the successor that a job has got while it was being cancelled with its batch.
    pub(super) fn cancel_successor(&mut self, cx: &mut Context<'_>, predecessor: JobId) {
        let Some(extras) = cx.local.store.outcomes.get(&predecessor).map(|outcome| &outcome.extras) else {
            return;
        };
        if let Some((successor, user)) = after::successor_in(extras).zip(extras.get(CANCELLED_WITH_BATCH)) {
            self.cancel_late(cx, LateJobs { predecessor, members: vec![successor], user: user.into() });
        }
    }

    fn cancel_late(&mut self, cx: &mut Context<'_>, LateJobs { predecessor, members, user }: LateJobs) {
        let key = self.insert(Record::new(predecessor, Purpose::Request, Some(members)), cx.local.store.now);
        let request = Request::new(cx.local, cx.watch, None, BatchAct::Cancel, &user);
        self.add_request(cx, key, request);
    }
}
