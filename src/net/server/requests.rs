//! From one request to its execution: who may run what, in the published order of checks.

use super::Server;
use crate::admin::trace_line;
use crate::command::internal::{CommandError, CommandSpec, Runs};
use crate::command::{self, Flags};
use crate::engine::internal::{Input, Request};
use crate::engine::{ClientId, GetJob, Wait};
use crate::net::connections::ReplyMode;
use crate::net::security::Standing;
use crate::net::telemetry::Timing;
use crate::resp::{Value, write};
use crate::types::Args;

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
        if !client.blocked {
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
        let spec = command::internal::resolve(&self.commands, args)?;
        let client = self.connections.acting(slot);
        if self.telemetry.needs_password
            && !client.authenticated
            && !spec.is_allowed_without_auth()
            && let Standing::Restricted = self.check_rights(slot, spec, args)?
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
        if is_queued && let Err(text) = self.authorize_queued(slot, spec, args.iter()) {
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
                self.connections.reply_value(slot, &Value::status("QUEUED"));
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
                if !self.begin_lookup(slot, spec, &args, waiting) {
                    self.run_judged(slot, spec, args, waiting);
                }
            }
            Runs::InEngine(parse) => match parse(args) {
                Ok(request) => self.ask_engine(slot, request),
                Err(error) => self.refuse(slot, &error.text()),
            },
            Runs::InShell(command) => self.run_in_shell(slot, command, args),
        }
    }

    /// Runs a command of the engine within the rights of its user.
    #[cold]
    #[inline(never)]
    pub(in crate::net) fn run_judged(
        &mut self,
        slot: u32,
        spec: &CommandSpec,
        args: Args<'_>,
        waiting: Waiting,
    ) {
        let Runs::InEngine(parse) = spec.runs else { unreachable!("the shell's commands name no jobs") };
        match parse(args) {
            Ok(request) => self.ask_within_limits(slot, request, waiting),
            Err(error) => self.refuse(slot, &error.text()),
        }
    }

    /// Hands a request to the engine; the client is blocked until the reply comes, most often in the same step.
    pub(in crate::net) fn ask_engine(&mut self, slot: u32, request: Request<'_>) {
        if self.config.http_page {
            self.note_fetched_queues(slot, &request);
        }
        let client = self.connections.acting(slot);
        client.blocked = true;
        let input = Input::Request { client: client.id, request };
        self.step_for(Some(slot), input);
    }

    /// Takes back the request that the client waits for: nothing is handed to it any more.
    pub(in crate::net) fn withdraw(&mut self, slot: u32) {
        let asked: Vec<ClientId> = self.connections.acting(slot).asked().collect();
        self.connections.acting(slot).blocked = false;
        for client in asked {
            self.step(Input::ClientGone { client });
        }
    }

    /// Answers with an error; the text begins with its code.
    pub(in crate::net) fn refuse(&mut self, slot: u32, text: &[u8]) {
        let client = self.connections.acting(slot);
        if client.replies == ReplyMode::On {
            client.answer_in_order(|output| write::error(output.bytes_mut(), text));
        }
        self.connections.mark_dirty(slot);
    }

    pub(in crate::net) fn reply_ok(&mut self, slot: u32) {
        self.connections.reply_value(slot, &Value::ok());
    }

    /// Shows the command to everybody who watches (MONITOR), before it runs.
    fn show_monitors(&mut self, slot: u32, spec: &CommandSpec, args: &Args<'_>) {
        self.audit(slot, spec, args);
        if self.audit.is_some() && self.connections.monitors.len() == 1 {
            return;
        }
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
