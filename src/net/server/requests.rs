//! The path of a request: parses a connection's input, runs the checks in their documented order, and passes the
//! request to the engine or to the subsystem that answers it.
//!
//! The path is `serve`, `run_requests`, `execute`, `admit_command`, `run_command` and `run_spec`. From there
//! a command goes to `ask_engine`, through `run_checked` if it needs a permission check, or to
//! `run_in_shell`. The shell is the part of the server outside the engine. `slot` identifies the client's
//! connection.

use super::Server;
use super::step::Requester;
use crate::command::{
    self, ClusterInShell, CommandError, CommandSpec, Flags, Runs, ShellCommand, command_reply, refusal_text,
    write_command_info,
};
use crate::engine::{FencedAct, GetJob, Input, QueueRequest, Refusal, Reply, Request, Wait, WorkerRequest};
use crate::net::connections::{Budget, ONLY_SUBSCRIPTIONS, QueuedCommand, RunOutcome};
use crate::net::security::{Access, Authorized, Denial, HeldCommand, with_shown_args};
use crate::net::telemetry::Timing;
use crate::resp::{Next, RequestReader, Value};
use crate::types::{Args, BodyArg, JobId, Span};

/// Whether a command may block before it replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Waiting {
    Allowed,
    /// It may block, but its user is restricted, so the engine request needs a permission check.
    WithinLimits,
    /// It runs inside EXEC, whose replies are sent together. GETJOB returns the available jobs without blocking.
    Forbidden,
}

/// Why a command cannot take the normal path.
enum NotAdmitted {
    Refused(CommandError),
    /// Its user may run the command, but has restricted permissions that need further checks.
    Restricted(&'static CommandSpec),
}

impl From<CommandError> for NotAdmitted {
    fn from(error: CommandError) -> NotAdmitted {
        NotAdmitted::Refused(error)
    }
}

impl Server {
    /// Reads and runs a client's requests until its input is exhausted, it has to wait, or its budget is used up.
    pub(super) fn serve(&mut self, slot: u32) {
        // An EXEC that was blocked must finish before further input is read.
        if !self.continue_exec(slot) {
            return;
        }
        let mut reading = self.connections.begin_reading(slot);
        while let Some((bytes, reader, budget)) =
            self.connections.next_input(&mut reading, &self.engine, self.telemetry.traffic())
        {
            let outcome = self.run_requests(slot, reader, bytes, budget);
            self.connections.keep_rest(&mut reading, outcome);
        }
        let withdrawn = self.connections.end_reading(reading);
        if !withdrawn.is_empty() {
            self.cancel(withdrawn);
        }
    }

    /// Runs the requests in `buffer` one after the other. The result says up to where the buffer was
    /// consumed.
    fn run_requests(
        &mut self,
        slot: u32,
        reader: &mut RequestReader,
        buffer: &[u8],
        budget: &mut Budget,
    ) -> RunOutcome {
        let mut at = 0;
        loop {
            let rest = &buffer[at..];
            if !self.connections.may_run(slot, budget, reader, rest) {
                return RunOutcome::Held { at };
            }
            match reader.next(rest) {
                Ok(Next::Request { .. })
                    if (self.connections.paused_until().is_some()
                        || self.storage.throttles()
                        || self.reactor.ending().is_some()
                        || self.is_starting())
                        && self.must_pause(&reader.args(rest)) =>
                {
                    self.connections.client_mut(slot).pause();
                    return RunOutcome::Held { at };
                }
                Ok(Next::Request { end }) => {
                    // `effort` is a running total of expensive work, whose increase is charged to the client.
                    let before = self.engine.effort();
                    self.execute(slot, reader.args(rest));
                    reader.finish();
                    at += end;
                    budget.charge(self.engine.effort().since(before));
                }
                Ok(Next::NeedMore { keep }) if self.connections.refuse_if_too_large(slot, reader, keep) => {
                    return RunOutcome::NeedMore { at: buffer.len(), keep: 0 };
                }
                Ok(Next::NeedMore { keep }) => return RunOutcome::NeedMore { at, keep },
                Err(error) => {
                    self.connections.refuse_protocol_error(slot, error);
                    return RunOutcome::Held { at: buffer.len() };
                }
            }
        }
    }

    /// Whether a request must wait until CLIENT PAUSE is over, bodies have moved to disk, or the start barrier has opened.
    /// A stopping node runs no request.
    #[cold]
    fn must_pause(&self, args: &Args<'_>) -> bool {
        let is_paused = self.connections.paused_until().is_some();
        let waits =
            |spec: &CommandSpec| if is_paused { spec.waits_for_pause() } else { spec.may_carry_bodies(args) };
        self.is_starting()
            || self.reactor.ending().is_some()
            || command::resolve(self.security.commands(), args).is_ok_and(waits)
    }

    /// Runs one request of a client, and answers it unless it blocks.
    fn execute(&mut self, slot: u32, args: Args<'_>) {
        match self.admit_command(slot, &args) {
            Ok(Some(spec)) => self.run_command(slot, spec, args, Waiting::Allowed),
            Ok(None) => {}
            Err(NotAdmitted::Refused(error)) => self.connections.reject(slot, &error.text()),
            Err(NotAdmitted::Restricted(spec)) => {
                self.execute_within_limits(slot, spec, args);
                // An ADDJOB that waits for a lookup has not run yet, so the next one must not overtake it.
                if self.security.holds_command_of(self.connections.client_mut(slot)) {
                    return;
                }
            }
        }
        self.connections.end_command(slot);
    }

    /// Runs the checks that precede a command. Returns `None` if the command was answered or queued for EXEC.
    fn admit_command(
        &mut self,
        slot: u32,
        args: &Args<'_>,
    ) -> Result<Option<&'static CommandSpec>, NotAdmitted> {
        let spec = command::resolve(self.security.commands(), args)?;
        let client = self.connections.client_mut(slot);
        if self.security.is_restricted(client)
            && !spec.is_allowed_without_auth()
            && let Access::Restricted = self.security.check_command(client, spec, args, self.reactor.now())?
        {
            return Err(NotAdmitted::Restricted(spec));
        }
        Ok(self.admit_now(slot, spec, args)?)
    }

    /// Runs a command for a user who may use it, but only on some queues.
    #[inline(never)]
    fn execute_within_limits(&mut self, slot: u32, spec: &'static CommandSpec, args: Args<'_>) {
        let is_queued = self.connections.client_mut(slot).is_in_transaction();
        if is_queued
            && let Err(text) = self.security.authorize_queued(
                self.connections.client_mut(slot),
                spec,
                args.iter(),
                &self.engine,
                self.reactor.now(),
            )
        {
            return self.connections.reject(slot, &text);
        }
        match self.admit_now(slot, spec, &args) {
            Ok(Some(spec)) => self.run_command(slot, spec, args, Waiting::WithinLimits),
            Ok(None) => {}
            Err(error) => self.connections.reject(slot, &error.text()),
        }
    }

    /// Runs the checks that apply to all users. Returns `None` if the command was answered or queued for EXEC.
    #[inline(always)]
    fn admit_now(
        &mut self,
        slot: u32,
        spec: &'static CommandSpec,
        args: &Args<'_>,
    ) -> Result<Option<&'static CommandSpec>, CommandError> {
        let client = self.connections.client_mut(slot);
        client.set_last_command(Some(spec));
        if client.subscriptions_forbid(spec) {
            self.connections.refuse(slot, ONLY_SUBSCRIPTIONS);
            return Ok(None);
        }
        if let Some(why) = self.storage.refusal_of(spec) {
            return Err(self.explain_aof_refusal(slot, why.to_owned()));
        }
        let client = self.connections.client_mut(slot);
        if self.storage.is_loading() && !spec.is_allowed_while_loading() {
            return Err(CommandError::Loading);
        }
        if client.is_in_transaction() && !spec.flags.has(Flags::AT_ONCE) {
            return self.connections.queue_command(slot, spec, args).map(|()| None);
        }
        Ok(Some(spec))
    }

    /// Runs a command, and records it in the audit log, MONITOR and the statistics.
    fn run_command(&mut self, slot: u32, spec: &'static CommandSpec, args: Args<'_>, waiting: Waiting) {
        if self.security.has_audit_log() {
            self.security.audit(
                self.connections.client_mut(slot),
                spec,
                &args,
                self.reactor.clock().now_us(),
            );
        }
        if self.connections.has_monitors() {
            let now_us = self.reactor.clock().now_us();
            with_shown_args(spec, &args, |args| self.connections.show_monitors(slot, spec, args, now_us));
        }
        match self.telemetry.begin(spec, args.len()) {
            Timing::Untimed => self.run_spec(slot, spec, args, waiting),
            Timing::Sample(begin) => {
                self.run_spec(slot, spec, args, waiting);
                self.telemetry.sampled(spec, begin.elapsed());
            }
            Timing::Each(begin) => {
                let kept = with_shown_args(spec, &args, |args| self.telemetry.keep_args(spec, args));
                self.run_spec(slot, spec, args, waiting);
                self.telemetry.ended(spec, begin.elapsed(), kept, self.reactor.now());
            }
        }
    }

    /// Dispatches a command to the engine or to the shell.
    fn run_spec(&mut self, slot: u32, spec: &'static CommandSpec, args: Args<'_>, waiting: Waiting) {
        if spec.is_cluster() {
            self.connections.client_mut(slot).note_cluster_command();
            if self.refuse_meet(slot, &args) {
                return;
            }
            if let Some(form) = ClusterInShell::of(spec, &args) {
                return self.run_cluster_in_shell(slot, spec, &args, form);
            }
        }
        match spec.runs {
            Runs::InEngine(_) if waiting != Waiting::Allowed => {
                self.run_checked(slot, spec, args, waiting != Waiting::Forbidden)
            }
            Runs::InEngine(parse) => match parse(args) {
                Ok(request) => self.ask_engine(Requester { slot, listing: None }, request),
                Err(error) => self.connections.refuse(slot, &error.text()),
            },
            Runs::InShell(command) => self.run_in_shell(slot, command, args),
        }
    }

    /// Runs an engine command after checking it against the user's permissions.
    #[inline(never)]
    pub(super) fn run_checked(
        &mut self,
        slot: u32,
        spec: &'static CommandSpec,
        mut args: Args<'_>,
        may_wait: bool,
    ) {
        let Runs::InEngine(parse) = spec.runs else { unreachable!("the shell's commands name no jobs") };
        let (lent, filled) = args.lend();
        let request = match parse(lent) {
            Ok(request) => request,
            Err(error) => return self.connections.refuse(slot, &error.text()),
        };
        if may_wait
            && self.security.allows_unchanged(self.connections.client_mut(slot), &request, &self.engine)
        {
            return self.ask_engine(Requester { slot, listing: None }, request);
        }
        let unknown =
            self.security.jobs_to_look_up(self.connections.client_mut(slot), &request, &self.engine);
        if unknown.is_empty() {
            return self.authorize_and_run(slot, request, may_wait);
        }
        // The request borrows from the read buffer, so the command is parsed again after the lookup.
        let bodies = owned_bodies(request);
        args.put_back(filled, bodies);
        let command = HeldCommand { slot, spec, words: args.to_vecs(), may_wait };
        // A node without peers answers in the same step. Running the command at once keeps a transaction there atomic.
        let runs_at_once = self.engine.is_alone() && !self.security.has_finished_lookups();
        let lookup = self.security.begin_lookup(self.connections.client_mut(slot), command, unknown);
        self.step(lookup);
        if runs_at_once && let Some(command) = self.security.next_looked_up(&self.connections) {
            self.run_looked_up(command);
        }
    }

    /// Makes all permission checks on a request, and passes the part that is allowed to the engine.
    #[inline(never)]
    fn authorize_and_run(&mut self, slot: u32, request: Request<'_>, may_wait: bool) {
        let (client, mut spans) = (self.connections.client_mut(slot), Vec::new());
        match self.security.authorize(client, request, &mut spans, &self.engine, self.reactor.now()) {
            Ok(Authorized { request, listing }) if may_wait => {
                self.ask_engine(Requester { slot, listing }, request)
            }
            Ok(Authorized { request, listing }) => {
                self.ask_engine_in_exec(Requester { slot, listing }, request)
            }
            Err(Denial::Error(text)) => self.connections.refuse(slot, &text),
            // The request has a fencing token, but no node has its job. Ask the engine only whether the job
            // was cancelled, to choose the error.
            Err(Denial::UnknownJob(id)) => {
                let refusal = match self.query(Request::Worker(WorkerRequest::Working {
                    id: Some(id),
                    lease: None,
                    progress: None,
                })) {
                    Some(Reply::Refused(Refusal::Cancelled)) => Refusal::Cancelled,
                    _ => Refusal::Stale,
                };
                self.connections.refuse(slot, &refusal_text(refusal));
            }
        }
    }

    /// Runs the commands whose permission checks waited for other nodes to report their jobs' queues.
    pub(super) fn continue_lookups(&mut self) {
        while let Some(command) = self.security.next_looked_up(&self.connections) {
            let slot = command.slot;
            self.run_looked_up(command);
            self.connections.resume_if_answered(slot);
        }
    }

    fn run_looked_up(&mut self, HeldCommand { slot, spec, mut words, may_wait }: HeldCommand) {
        self.connections.client_mut(slot).unblock();
        let spans: Vec<Span> = (0..words.len() as u32).map(Span::Large).collect();
        self.run_checked(slot, spec, Args::new(&spans, &[], &mut words), may_wait);
        self.security.end_lookup(&mut self.engine);
    }

    /// Passes a request to the engine. The client is blocked until the reply, which usually comes in the same step.
    pub(super) fn ask_engine(&mut self, requester: Requester, request: Request<'_>) {
        let slot = requester.slot;
        // The dashboard shows which jobs each worker has.
        let renewed = if self.config.http_page { renewed_job(&request) } else { None };
        let client = self.connections.client_mut(slot);
        if matches!(request, Request::GetJob(_) | Request::GetFromSources(_)) {
            client.note_fetched_queues(&request);
        }
        client.has_sent_key |= matches!(request, Request::AddUnique(_));
        let client = client.block();
        self.effects.clear();
        self.engine.step(self.reactor.now(), Input::Request { client, request }, &mut self.effects);
        if let Some(job) = renewed.and_then(|id| self.engine.monitoring().delivery_of(&id)) {
            self.connections.client_mut(slot).note_renewal(job);
        }
        self.perform(Some(requester));
    }

    /// Passes a request of a transaction to the engine, in a form that does not wait.
    fn ask_engine_in_exec(&mut self, requester: Requester, request: Request<'_>) {
        let client = self.connections.client_mut(requester.slot);
        match request.purged_queues().and_then(|name| client.may_purge(name)) {
            Some(true) => {
                self.ask_engine(requester, Request::Queue(QueueRequest::CheckedPurge(Box::new(request))))
            }
            Some(false) => self.connections.refuse(requester.slot, &refusal_text(Refusal::HandOffsUnwritten)),
            None => self.ask_engine(requester, without_waiting(request)),
        }
    }

    /// Runs a command outside the engine, because it needs connections, files or the process.
    fn run_in_shell(&mut self, slot: u32, command: ShellCommand, args: Args<'_>) {
        match command {
            ShellCommand::Auth => {
                let is_provisional = self.awaits_users();
                self.security.auth(
                    slot,
                    &args,
                    &mut self.connections,
                    &self.engine,
                    &self.config,
                    is_provisional,
                );
            }
            ShellCommand::Ping => self.connections.ping(slot, &args),
            ShellCommand::Echo => self.connections.reply(slot, Value::bulk(args.at(1))),
            ShellCommand::Select => self.connections.select(slot, args.at(1)),
            ShellCommand::Quit => self.connections.quit(slot),
            ShellCommand::Reset => self.connections.reset(slot),
            ShellCommand::HelloHandshake => {
                let is_provisional = self.awaits_users();
                self.security.handshake(
                    slot,
                    &args,
                    &mut self.connections,
                    &self.engine,
                    &self.config,
                    is_provisional,
                );
            }
            ShellCommand::Info => {
                let info = self.info(&args);
                self.connections.reply(slot, info);
            }
            ShellCommand::Config => self.config_command(slot, &args),
            ShellCommand::Client => {
                let withdrawn = self.connections.client_command(slot, args, self.security.users());
                self.cancel(withdrawn);
            }
            ShellCommand::Acl => self.acl_command(slot, &args),
            ShellCommand::Slowlog => {
                let answer = self.telemetry.slowlog_command(&args);
                self.connections.reply(slot, answer);
            }
            ShellCommand::Latency => {
                let answer = self.telemetry.latency_command(&args, self.reactor.now());
                self.connections.reply(slot, answer);
            }
            ShellCommand::Monitor => self.connections.monitor(slot),
            ShellCommand::Discovery(command) => self.run_discovery(slot, command, &args),
            ShellCommand::Debug => self.debug(slot, &args),
            ShellCommand::Command => self.command(slot, &args),
            ShellCommand::Time => self.time(slot),
            ShellCommand::Shutdown => self.shutdown_command(slot, &args),
            ShellCommand::Bgrewriteaof => match self.ask_for_rewrite() {
                Ok(()) => self
                    .connections
                    .reply(slot, Value::status("Background append only file rewriting started")),
                Err(text) => self.connections.refuse(slot, text),
            },
            ShellCommand::Multi => self.connections.multi(slot),
            ShellCommand::Exec => self.exec(slot),
            ShellCommand::Discard => self.connections.discard(slot),
            ShellCommand::Watch => self.connections.watch(slot),
            ShellCommand::Unwatch | ShellCommand::Readonly | ShellCommand::Readwrite => {
                self.connections.reply_ok(slot)
            }
        }
    }

    fn command(&mut self, slot: u32, args: &Args<'_>) {
        let protocol = self.connections.client_mut(slot).protocol();
        if args.get(1).is_some_and(|word| word.eq_ignore_ascii_case(b"info")) {
            return self.connections.reply_with(slot, |protocol, out| {
                write_command_info(self.security.commands(), args, protocol, out)
            });
        }
        match command_reply(self.security.commands(), args, protocol) {
            Ok(answer) => self.connections.reply(slot, answer),
            Err(error) => self.connections.refuse(slot, &error.text()),
        }
    }

    fn time(&mut self, slot: u32) {
        let us = self.reactor.clock().now_us();
        let parts = [us / 1_000_000, us % 1_000_000];
        self.connections.reply(slot, parts.iter().map(|part| Value::bulk(part.to_string())).collect());
    }

    /// Whether logins are provisional, because peers cannot yet have reported changes to the users.
    fn awaits_users(&self) -> bool {
        self.storage.is_loading() && self.peers.requires_secret() && !self.engine.is_alone()
    }

    /// Runs EXEC: executes the queued commands in order. GETJOB does not block. ADDJOB waits for its replicas, and
    /// other clients are served meanwhile.
    fn exec(&mut self, slot: u32) {
        let transaction = match self.connections.take_transaction(slot) {
            Ok(transaction) => transaction,
            Err(error) => return self.connections.refuse(slot, &error.text()),
        };
        if let Err(why) = self.check_again(slot, transaction.commands()) {
            let text = [b"EXECABORT Transaction discarded because of: ", &why[..]].concat();
            return self.connections.refuse(slot, &text);
        }
        let purged_queues = transaction.purged_queues();
        self.connections.begin_exec(slot, transaction);
        for name in purged_queues {
            let client = self.connections.client_mut(slot).await_purge_check();
            self.step(Input::Request { client, request: Request::Queue(QueueRequest::CheckPurge(&name)) });
        }
        self.continue_exec(slot);
    }

    /// Runs the remaining commands of an EXEC until one blocks. Returns false if the EXEC is not finished.
    fn continue_exec(&mut self, slot: u32) -> bool {
        while let Some(((spec, mut words), exec)) =
            self.connections.next_of_exec(slot, self.effects.reply_limit())
        {
            let spans: Vec<Span> = (0..words.len() as u32).map(Span::Large).collect();
            self.run_command(slot, spec, Args::new(&spans, &[], &mut words), Waiting::Forbidden);
            let client = self.connections.client_mut(slot);
            client.set_last_command(exec);
            client.review_purge_checks(spec);
        }
        self.connections.pause_exec(slot)
    }

    /// Repeats the checks whose outcome may have changed since the commands were queued.
    fn check_again(&mut self, slot: u32, commands: &[QueuedCommand]) -> Result<(), Vec<u8>> {
        let is_restricted = self.security.is_restricted(self.connections.client_mut(slot));
        for (spec, words) in commands {
            if let Some(why) = self.storage.refusal_of(spec) {
                return Err(self.explain_aof_refusal(slot, why.to_owned()).text().to_vec());
            }
            if is_restricted {
                self.security.authorize_queued(
                    self.connections.client_mut(slot),
                    spec,
                    words.iter().map(Vec::as_slice),
                    &self.engine,
                    self.reactor.now(),
                )?;
            }
        }
        Ok(())
    }
}

/// Turns a blocking GETJOB into one that returns at once.
fn without_waiting(request: Request<'_>) -> Request<'_> {
    match request {
        Request::GetJob(get) => Request::GetJob(GetJob { wait: Wait::No, ..get }),
        Request::GetFromSources(mut get) => {
            get.wait = Wait::No;
            Request::GetFromSources(get)
        }
        other => other,
    }
}

/// Returns the bodies that parsing has moved from the arguments into the request.
fn owned_bodies(request: Request<'_>) -> Vec<Vec<u8>> {
    let bodies = match request {
        Request::AddJob(job) => vec![job.body],
        Request::AddJobs(jobs) => jobs.bodies,
        Request::AddUnique(unique) => vec![unique.job.body],
        _ => Vec::new(),
    };
    bodies
        .into_iter()
        .filter_map(|body| if let BodyArg::Owned(bytes) = body { Some(bytes) } else { None })
        .collect()
}

/// Returns the job of a WORKING.
fn renewed_job(request: &Request<'_>) -> Option<JobId> {
    match request {
        Request::Worker(WorkerRequest::Working { id, .. }) => *id,
        Request::Worker(WorkerRequest::Fenced(fenced, ..)) => {
            matches!(fenced.act, FencedAct::Working { .. }).then_some(fenced.id)
        }
        _ => None,
    }
}
