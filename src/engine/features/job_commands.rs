//! Runs the commands that change a job on the job's owner: ENQUEUE, NACK, WORKING, and all commands with a token.
//!
//! A holder that is not the owner first acquires the job, which takes a round trip, and then runs the command. A node
//! without a replica forwards the command (`commits.rs`, `fencing.rs`).
//!
//! A command waits in `JobCommands::parked` until `job_acquired` runs it. NACK and ENQUEUE take several jobs and reply with
//! a count, so `JobCommands::tallies` adds up their results until each job has one.

use std::collections::BTreeMap;

use super::commits::{ForwardedCommits, Scope};
use super::fencing::{self, Options, WorkerCommand};
use super::query::status::StatusQueries;
use super::{FeatureSet, commits, replacing, retry, worker};
use crate::engine::admission::owned::OwnedThen;
use crate::engine::admission::unique::KeyLookups;
use crate::engine::api::request::fenced::FencedAct;
use crate::engine::api::request::{Attempt, Failure, WorkerRequest};
use crate::engine::api::{ClientId, Effects, Refusal, Reply};
use crate::engine::local::Local;
use crate::engine::replication::Replicator;
use crate::engine::runtime::WaitsFor;
use crate::engine::store::details::job_ids;
use crate::types::{ArgList, EndReason, JobId, KeyMark, Millis, NodeId};

/// What a command does to one job.
#[derive(Debug)]
pub(super) enum Act {
    Enqueue(Scope),
    /// Commits a prepared job whose key has been resolved.
    Commit,
    Worker(WorkerCommand),
    /// ACKJOB … TOKEN … THEN.
    Then(Box<OwnedThen>),
}

/// The recipient of a command's result.
#[derive(Clone, Copy, Debug)]
pub(super) enum Caller {
    Client(ClientId),
    /// A client that gets the sum over several jobs.
    Counting(ClientId),
    Node {
        id: NodeId,
        request: u64,
    },
    /// The lookup of a unique key, which suspends this job in order to replace it (`replacing.rs`).
    Key(KeyMark),
    Nobody,
}

/// The parts of the engine that such a command needs.
pub(crate) struct Context<'a> {
    pub(crate) local: &'a mut Local,
    pub(crate) replicator: &'a mut Replicator,
    pub(crate) searches: &'a mut KeyLookups,
    pub(crate) out: &'a mut Effects,
}

/// The commands that wait for their jobs to be acquired, or for the jobs' keys to be resolved.
#[derive(Debug, Default)]
pub(crate) struct JobCommands {
    parked: BTreeMap<JobId, Vec<(Caller, Act)>>,
    tallies: BTreeMap<ClientId, CommandProgress>,
    pub(super) forwarded_commits: ForwardedCommits,
}

/// The progress of a command on several jobs.
#[derive(Debug, Default)]
struct CommandProgress {
    /// How many jobs the command has changed so far.
    count: i64,
    /// How many jobs have no result yet.
    open: usize,
    /// Why one of the jobs of an ENQUEUE has ended before its commit.
    end_before_commit: Option<EndReason>,
}

impl CommandProgress {
    fn reply(&self) -> Reply {
        match self.end_before_commit {
            Some(why) => Reply::Refused(Refusal::EndedBeforeCommit(why)),
            None => Reply::Int(self.count),
        }
    }
}

impl Context<'_> {
    /// Returns whether a command on this job can run now. If it cannot, starts acquiring the job.
    #[inline]
    pub(super) fn has_job(&mut self, id: &JobId) -> bool {
        self.local
            .store
            .jobs
            .find(id)
            .is_none_or(|index| self.replicator.acquire(self.local, index, self.out))
    }
}

impl JobCommands {
    /// Handles NACK. Replies with the number of jobs that were returned.
    pub(crate) fn nack(
        &mut self,
        cx: &mut Context<'_>,
        client: ClientId,
        ids: ArgList<'_>,
        failure: Failure<'_>,
        attempt: Attempt,
    ) {
        let mut tally = CommandProgress::default();
        for id in job_ids(ids) {
            // Skip a job that waits for its commit or its fan-out (`Phase::is_parked`): no worker can have it.
            let Some(index) =
                cx.local.store.jobs.find(&id).filter(|index| !cx.local.store.jobs[*index].phase.is_parked())
            else {
                continue;
            };
            if cx.replicator.acquire(cx.local, index, cx.out) {
                tally.count += i64::from(
                    retry::nack_job(cx.local, cx.replicator, index, failure, attempt, cx.out).is_returned(),
                );
            } else {
                tally.open += 1;
                self.park(
                    id,
                    Caller::Counting(client),
                    Act::Worker(WorkerCommand::new(
                        None,
                        FencedAct::Nack(failure),
                        Options { attempt, ..Options::default() },
                    )),
                );
            }
        }
        self.begin_tally(cx, client, tally);
    }

    /// Handles WORKING without a token.
    pub(crate) fn working(
        &mut self,
        cx: &mut Context<'_>,
        client: ClientId,
        id: Option<JobId>,
        lease: Option<Millis>,
        progress: Option<&[u8]>,
    ) {
        let is_parked = |id: &JobId| {
            cx.local.store.jobs.find(id).is_some_and(|index| cx.local.store.jobs[index].phase.is_parked())
        };
        // Block only if another node owns the job. For a job that waits for its commit or its fan-out, reply at once.
        match id.filter(|id| !is_parked(id)).filter(|id| !cx.has_job(id)) {
            Some(id) => {
                let command = WorkerCommand::new(
                    None,
                    FencedAct::Working { lease },
                    Options { progress, ..Options::default() },
                );
                self.block(cx, id, client, Act::Worker(command));
            }
            None => cx.out.reply(client, worker::working(cx.local, id, lease, progress)),
        }
    }

    /// Handles ENQUEUE. Replies with the number of jobs that were queued or committed, or with an error if one of them
    /// has ended before its commit.
    fn enqueue(
        &mut self,
        cx: &mut Context<'_>,
        statuses: &mut StatusQueries,
        client: ClientId,
        ids: ArgList<'_>,
        scope: Scope,
    ) {
        self.commit_elsewhere(cx.local, job_ids(ids), cx.out);
        let end_before_commit =
            job_ids(ids).find_map(|id| commits::known_end_before_commit(&cx.local.store, &id));
        let mut tally = CommandProgress { end_before_commit, ..CommandProgress::default() };
        for id in job_ids(ids) {
            if commits::only_others_know(cx.local, &id) {
                statuses.check_commit(cx.local, client, id, cx.out);
                tally.open += 1;
            }
        }
        for id in job_ids(ids).filter(|id| scope.includes(&cx.local.store, id)).collect::<Vec<_>>() {
            // The outer `None` means that the job is being acquired, and the inner one that its key is being resolved.
            let result = cx.has_job(&id).then(|| commits::enqueue(cx, &id, scope, Some(client), false));
            if result.is_none() {
                self.park(id, Caller::Counting(client), Act::Enqueue(scope));
            }
            match result.flatten() {
                Some(is_queued) => tally.count += i64::from(is_queued),
                None => tally.open += 1,
            }
        }
        self.begin_tally(cx, client, tally);
    }

    /// Replies with the count if all jobs have their result. Otherwise blocks the client until they do.
    fn begin_tally(&mut self, cx: &mut Context<'_>, client: ClientId, tally: CommandProgress) {
        if tally.open == 0 {
            return cx.out.reply(client, tally.reply());
        }
        cx.local.rt.blocked.insert(client, WaitsFor::Nodes);
        self.tallies.insert(client, tally);
    }

    fn park(&mut self, id: JobId, caller: Caller, act: Act) {
        self.parked.entry(id).or_default().push((caller, act));
    }

    /// Blocks a client until its job is acquired.
    pub(super) fn block(&mut self, cx: &mut Context<'_>, id: JobId, client: ClientId, act: Act) {
        cx.local.rt.blocked.insert(client, WaitsFor::Nodes);
        self.park(id, Caller::Client(client), act);
    }

    /// Runs a command as soon as this node owns its job.
    pub(super) fn submit(&mut self, cx: &mut Context<'_>, id: JobId, caller: Caller, act: Act) {
        if cx.has_job(&id) { self.run(cx, id, caller, act) } else { self.park(id, caller, act) }
    }

    /// Runs the commands that waited for a job, which this node now owns or which has ended.
    pub(crate) fn job_acquired(&mut self, cx: &mut Context<'_>, id: JobId) {
        for (caller, act) in self.parked.remove(&id).unwrap_or_default() {
            // Another node may have acquired it since.
            self.submit(cx, id, caller, act);
        }
    }

    /// Runs a command on a job that this node owns or does not have. Answers the caller, unless the result comes
    /// later.
    fn run(&mut self, cx: &mut Context<'_>, id: JobId, caller: Caller, act: Act) {
        let client =
            if let Caller::Client(client) | Caller::Counting(client) = caller { Some(client) } else { None };
        let reply = match act {
            Act::Enqueue(scope) => {
                let is_queued = commits::enqueue(cx, &id, scope, client, true);
                is_queued.map(|is_queued| commits::result(&cx.local.store, &id, is_queued))
            }
            Act::Commit => {
                let is_committed = commits::commit(cx, &id);
                Some(commits::result(&cx.local.store, &id, is_committed))
            }
            Act::Worker(command) => Some(command.run(cx, id)),
            Act::Then(request) => {
                let client = client.filter(|client| cx.local.rt.blocked.remove(*client).is_some());
                request.run(|job| cx.searches.add_unique(cx.local, cx.replicator, client, job, cx.out));
                None
            }
        };
        reply.into_iter().for_each(|reply| self.answer(cx, id, caller, reply));
    }

    /// Passes a command's result for one job to its caller.
    pub(super) fn answer(&mut self, cx: &mut Context<'_>, job: JobId, caller: Caller, reply: Reply) {
        match caller {
            Caller::Client(client) => cx.local.rt.blocked.answer(client, reply, cx.out),
            Caller::Counting(client) => {
                let Some(tally) = self.tallies.get_mut(&client) else { return };
                match reply {
                    Reply::Int(count) => tally.count += count,
                    Reply::Refused(Refusal::EndedBeforeCommit(why)) => tally.end_before_commit = Some(why),
                    _ => {}
                }
                tally.open -= 1;
                if tally.open == 0 {
                    cx.local.rt.blocked.answer(client, tally.reply(), cx.out);
                    self.tallies.remove(&client);
                }
            }
            Caller::Node { id, request } => fencing::send_result(cx.local, &id, job, request, &reply, cx.out),
            Caller::Key(key) => cx.local.store.emit(replacing::answer(key, job, &reply, cx.local.store.now)),
            Caller::Nobody => {}
        }
    }

    /// Answers the clients that wait for a count, after a flush has removed all jobs and the searches for their keys.
    pub(super) fn flush(&mut self, local: &mut Local, out: &mut Effects) {
        for (client, tally) in std::mem::take(&mut self.tallies) {
            local.rt.blocked.answer(client, tally.reply(), out);
        }
    }
}

impl FeatureSet {
    /// Dispatches a client's command that must run on the owner of its jobs.
    pub(crate) fn job_command(&mut self, cx: &mut Context<'_>, client: ClientId, request: WorkerRequest<'_>) {
        let (commands, statuses) = (&mut self.commands, &mut self.statuses);
        match request {
            WorkerRequest::Enqueue { ids } => commands.enqueue(cx, statuses, client, ids, Scope::Any),
            WorkerRequest::Commit { ids } => commands.enqueue(cx, statuses, client, ids, Scope::Prepared),
            WorkerRequest::Nack { ids, failure, attempt } => commands.nack(cx, client, ids, failure, attempt),
            WorkerRequest::Working { id, lease, progress } => {
                commands.working(cx, client, id, lease, progress.as_deref())
            }
            WorkerRequest::Fenced(request, progress, attempt, reply) => {
                let options = Options { progress: progress.as_deref(), attempt, reply };
                self.forwards.fenced(cx, commands, client, &request, options)
            }
        }
    }
}
