//! From one request to its execution: who may run what, in the published order of checks.

use super::Server;
use super::step::Requester;
use crate::admin::trace_line;
use crate::command::internal::{CommandError, CommandSpec, Runs, refusal_text};
use crate::command::{self, Flags};
use crate::engine::internal::{Input, Refusal, Reply, Request};
use crate::engine::{GetJob, Wait};
use crate::net::connections::ReplyMode;
use crate::net::security::{Authorized, Denial, Lookup, ReadyCommand, Standing};
use crate::net::telemetry::Timing;
use crate::resp::Value;
use crate::types::{Args, Span};

/// Whether a command may wait before it answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::net) enum Waiting {
    Allowed,
    /// The same for a user that may not do everything: what is asked of the engine is looked at.
    WithinLimits,
    /// Inside EXEC, whose replies come together: GETJOB takes what there is.
    Forbidden,
}

/// Why a command does not run as it is.
enum NotAdmitted {
    Refused(CommandError),
    /// Its user may run it, but may not do everything.
    Restricted(&'static CommandSpec),
}

impl From<CommandError> for NotAdmitted {
    fn from(error: CommandError) -> NotAdmitted {
        NotAdmitted::Refused(error)
    }
}

impl Server {
    /// Runs one request of a client, and answers it unless it blocks.
    pub(in crate::net) fn execute(&mut self, slot: u32, args: Args<'_>) {
        match self.admit_command(slot, &args) {
            Ok(Some(spec)) => self.run_command(slot, spec, args, Waiting::Allowed),
            Ok(None) => {}
            Err(NotAdmitted::Refused(error)) => self.reject(slot, &error.text()),
            Err(NotAdmitted::Restricted(spec)) => self.execute_within_limits(slot, spec, args),
        }
        let client = self.connections.acting(slot);
        if !client.is_blocked() {
            client.end_skip();
        } else if client.last_command.is_some_and(CommandSpec::adds_a_job) && client.replies == ReplyMode::On
        {
            // Others may be added while its copies are made, so that one connection can keep a cluster busy.
            self.connections.await_answer(slot);
        }
    }

    /// The checks before a command runs; `None` if it was kept for EXEC instead.
    fn admit_command(
        &mut self,
        slot: u32,
        args: &Args<'_>,
    ) -> Result<Option<&'static CommandSpec>, NotAdmitted> {
        let spec = command::internal::resolve(self.security.commands(), args)?;
        let client = self.connections.acting(slot);
        if self.security.is_restricted(client)
            && !spec.is_allowed_without_auth()
            && let Standing::Restricted =
                self.security.check_command(client, spec, args, self.reactor.now())?
        {
            return Err(NotAdmitted::Restricted(spec));
        }
        Ok(self.admit_now(slot, spec, args)?)
    }

    /// Runs a command of a user that may run it, but not with every queue.
    #[cold]
    #[inline(never)]
    fn execute_within_limits(&mut self, slot: u32, spec: &'static CommandSpec, args: Args<'_>) {
        let is_queued = self.connections.acting(slot).about.transaction.is_some();
        if is_queued
            && let Err(text) = self.security.authorize_queued(
                self.connections.acting(slot),
                spec,
                args.iter(),
                &self.engine,
                self.reactor.now(),
            )
        {
            return self.reject(slot, &text);
        }
        match self.admit_now(slot, spec, &args) {
            Ok(Some(spec)) => self.run_command(slot, spec, args, Waiting::WithinLimits),
            Ok(None) => {}
            Err(error) => self.reject(slot, &error.text()),
        }
    }

    /// The checks that are the same for all users.
    #[inline(always)]
    fn admit_now(
        &mut self,
        slot: u32,
        spec: &'static CommandSpec,
        args: &Args<'_>,
    ) -> Result<Option<&'static CommandSpec>, CommandError> {
        let client = self.connections.acting(slot);
        client.last_command = Some(spec);
        if spec.needs_working_aof()
            && let Some(why) = self.storage.aof_failure()
        {
            return Err(CommandError::AofBroken(why.to_owned()));
        }
        if self.storage.is_loading() && !spec.is_allowed_while_loading() {
            return Err(CommandError::Loading);
        }
        match client.about.transaction.as_mut() {
            Some(transaction) if !spec.flags.has(Flags::AT_ONCE) => {
                transaction.keep(spec, args)?;
                self.connections.count_held(slot);
                self.connections.reply(slot, Value::status("QUEUED"));
                Ok(None)
            }
            _ => Ok(Some(spec)),
        }
    }

    /// Runs a command and keeps the books about it.
    pub(in crate::net) fn run_command(
        &mut self,
        slot: u32,
        spec: &'static CommandSpec,
        args: Args<'_>,
        waiting: Waiting,
    ) {
        if self.security.has_audit_log() {
            self.security.audit(self.connections.acting(slot), spec, &args, self.reactor.clock().now_us());
        }
        if !self.connections.monitors.is_empty() {
            self.show_monitors(slot, spec, &args);
        }
        match self.telemetry.begin(spec, args.len()) {
            Timing::Untimed => self.run_spec(slot, spec, args, waiting),
            Timing::Sample(begin) => {
                self.run_spec(slot, spec, args, waiting);
                self.telemetry.sampled(spec, begin.elapsed());
            }
            Timing::Each(begin) => {
                let kept = self.telemetry.keep_args(spec, &args);
                self.run_spec(slot, spec, args, waiting);
                self.telemetry.ended(spec, begin.elapsed(), kept, self.reactor.now());
            }
        }
    }

    fn run_spec(&mut self, slot: u32, spec: &'static CommandSpec, args: Args<'_>, waiting: Waiting) {
        match spec.runs {
            Runs::InEngine(_) if waiting != Waiting::Allowed => {
                let (client, may_wait) = (self.connections.acting(slot), waiting != Waiting::Forbidden);
                match self.security.begin_lookup(slot, client, spec, &args, may_wait, &self.engine) {
                    Some(lookup) => self.look_up(lookup),
                    None => self.run_checked(slot, spec, args, may_wait),
                }
            }
            Runs::InEngine(parse) => match parse(args) {
                Ok(request) => self.ask_engine(Requester { slot, listing: None }, request),
                Err(error) => self.connections.refuse(slot, &error.text()),
            },
            Runs::InShell(command) => self.run_in_shell(slot, command, args),
        }
    }

    /// Runs a command of the engine within the permissions of its user.
    #[cold]
    #[inline(never)]
    fn run_checked(&mut self, slot: u32, spec: &CommandSpec, args: Args<'_>, may_wait: bool) {
        let Runs::InEngine(parse) = spec.runs else { unreachable!("the shell's commands name no jobs") };
        let request = match parse(args) {
            Ok(request) => request,
            Err(error) => return self.connections.refuse(slot, &error.text()),
        };
        let (client, mut room) = (self.connections.acting(slot), Vec::new());
        match self.security.authorize(client, request, &mut room, &self.engine, self.reactor.now()) {
            Ok(Authorized { request, listing }) => {
                self.ask_engine(
                    Requester { slot, listing },
                    if may_wait { request } else { without_waiting(request) },
                );
            }
            Err(Denial::Error(text)) => self.connections.refuse(slot, &text),
            Err(Denial::UnknownJob(id)) => {
                let refusal = match self.query(Request::Working { id: Some(id), lease: None, progress: None })
                {
                    Some(Reply::Refused(Refusal::Cancelled)) => Refusal::Cancelled,
                    _ => Refusal::Stale,
                };
                self.connections.refuse(slot, &refusal_text(refusal));
            }
        }
    }

    /// Asks the other nodes for the queues of the jobs that a restricted user names.
    fn look_up(&mut self, lookup: Lookup) {
        for request in self.security.start_round(lookup, &self.engine, self.reactor.now()) {
            self.query(request);
        }
    }

    /// Goes on with the commands whose round of a lookup is over.
    pub(super) fn continue_lookups(&mut self) {
        for lookup in self.security.take_finished_rounds(self.reactor.now()) {
            if !lookup.is_awaited(&self.connections) {
                continue;
            }
            if !lookup.is_complete() {
                self.look_up(lookup);
                continue;
            }
            let ReadyCommand { slot, spec, mut words, may_wait } = self.security.apply_lookup(lookup);
            self.connections.acting(slot).unblock();
            let spans: Vec<Span> = (0..words.len() as u32).map(Span::Large).collect();
            self.run_checked(slot, spec, Args::new(&spans, &[], &mut words), may_wait);
            self.security.end_lookup(&mut self.engine);
            self.connections.resume_if_answered(slot);
        }
    }

    /// Hands a request to the engine; the client is blocked until the reply comes, most often in the same step.
    pub(in crate::net) fn ask_engine(&mut self, requester: Requester, request: Request<'_>) {
        let slot = requester.slot;
        if self.config.http_page {
            self.note_fetched_queues(slot, &request);
        }
        let client = self.connections.acting(slot).block();
        self.step_for(Some(requester), Input::Request { client, request });
    }

    /// Shows the command to everybody who watches (MONITOR), before it runs.
    fn show_monitors(&mut self, slot: u32, spec: &CommandSpec, args: &Args<'_>) {
        let client = self.connections.acting(slot);
        let peer = match client.about.peer.strip_suffix(":0") {
            Some(path) if client.stream.is_unix() => format!("unix:{path}"),
            _ => client.about.peer.clone(),
        };
        let mut line = Vec::new();
        trace_line(self.reactor.clock().now_us(), &peer, spec.name, args.iter(), &mut line);
        for monitor in self.connections.monitors.clone() {
            if let Some(client) = self.connections.get_mut(monitor) {
                client.output.bytes_mut().extend_from_slice(&line);
                self.connections.mark_dirty(monitor);
            }
        }
    }
}

pub(in crate::net) fn without_waiting(request: Request<'_>) -> Request<'_> {
    match request {
        Request::GetJob(get) => Request::GetJob(GetJob { wait: Wait::No, ..get }),
        Request::GetByPattern(mut get) => {
            get.wait = Wait::No;
            Request::GetByPattern(get)
        }
        other => other,
    }
}
