//! The commands that need connections, files or the process: everything that the engine must not know.

mod debug;

use super::connections::Closing;
use super::reactor::Ending;
use super::server::Server;
use crate::command::internal::{CommandError, ShellCommand, command_reply};
use crate::command::write_command_info;
use crate::resp::Value;
use crate::types::Args;

impl Server {
    pub(in crate::net) fn run_in_shell(&mut self, slot: u32, command: ShellCommand, args: Args<'_>) {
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
            ShellCommand::Ping => self.ping(slot, &args),
            ShellCommand::Echo => self.connections.reply(slot, Value::bulk(args.at(1))),
            ShellCommand::Select => self.select(slot, args.at(1)),
            ShellCommand::Quit => self.quit(slot),
            ShellCommand::Reset => self.reset(slot),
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
            ShellCommand::Client => self.client_command(slot, args),
            ShellCommand::Acl => self.acl_command(slot, &args),
            ShellCommand::Slowlog => {
                let answer = self.telemetry.slowlog_command(&args);
                self.connections.reply(slot, answer);
            }
            ShellCommand::Latency => {
                let answer = self.telemetry.latency_command(&args, self.reactor.now());
                self.connections.reply(slot, answer);
            }
            ShellCommand::Monitor => self.monitor(slot),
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
            ShellCommand::Multi => self.multi(slot),
            ShellCommand::Exec => self.exec(slot),
            ShellCommand::Discard => self.discard(slot),
            ShellCommand::Watch => self.watch(slot),
            ShellCommand::Unwatch | ShellCommand::Readonly | ShellCommand::Readwrite => {
                self.connections.reply_ok(slot)
            }
        }
    }

    fn syntax_error(&mut self, slot: u32) {
        self.connections.refuse(slot, &CommandError::Syntax.text());
    }

    fn command(&mut self, slot: u32, args: &Args<'_>) {
        let protocol = self.connections.acting(slot).protocol;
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

    /// A second MONITOR on the same connection changes nothing, but it is answered.
    fn monitor(&mut self, slot: u32) {
        self.connections.reply_ok(slot);
        let client = self.connections.acting(slot);
        if !client.is_monitor {
            client.is_monitor = true;
            self.connections.monitors.push(slot);
        }
    }

    /// The loop ends with this turn. Nothing that the client sent behind the command is run: it would be confirmed
    /// and lost.
    fn end(&mut self, slot: u32, ending: Ending) {
        self.reactor.end(ending);
        self.connections.close(slot, Closing::AfterReply);
    }

    fn shutdown_command(&mut self, slot: u32, args: &Args<'_>) {
        match args.get(1) {
            None if args.len() == 1 => self.end(slot, Ending::Shutdown),
            Some(word) if args.len() == 2 && word.eq_ignore_ascii_case(b"NOSAVE") => {
                self.end(slot, Ending::NoSave);
            }
            Some(word) if args.len() == 2 && word.eq_ignore_ascii_case(b"REWRITE-AOF") => {
                match self.rewrite_for_shutdown() {
                    Ok(()) => self.end(slot, Ending::Shutdown),
                    Err(error) => {
                        tracing::error!(%error, "the append-only file cannot be rewritten");
                        self.connections.refuse(slot, b"ERR Errors trying to SHUTDOWN. Check logs.");
                    }
                }
            }
            _ => self.syntax_error(slot),
        }
    }
}
