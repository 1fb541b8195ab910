//! MULTI and EXEC. A transaction runs whole, or not at all if one of its commands is rejected.

use super::client::{Closing, ReplyMode, Transaction};
use crate::command::Flags;
use crate::command::internal::{CommandError, CommandSpec};
use crate::net::server::{Server, Waiting};
use crate::resp::write;
use crate::types::{Args, Span};

/// Most commands and bytes that may wait between MULTI and EXEC on one connection.
const TRANSACTION_COMMANDS: usize = 100_000;
const TRANSACTION_BYTES: usize = 64 * 1024 * 1024;

impl Server {
    pub(in crate::net) fn multi(&mut self, slot: u32) {
        let about = &mut self.connections.acting(slot).about;
        if about.transaction.is_some() {
            return self.connections.refuse(slot, &CommandError::MultiNested.text());
        }
        about.transaction = Some(Transaction::default());
        self.connections.reply_ok(slot);
    }

    pub(in crate::net) fn discard(&mut self, slot: u32) {
        match self.connections.acting(slot).about.transaction.take() {
            Some(_) => self.connections.reply_ok(slot),
            None => self.connections.refuse(slot, &CommandError::DiscardWithoutMulti.text()),
        }
    }

    /// WATCH: nothing can change, so outside MULTI it has nothing to do.
    pub(in crate::net) fn watch(&mut self, slot: u32) {
        match self.connections.acting(slot).about.transaction {
            Some(_) => self.connections.refuse(slot, &CommandError::WatchInsideMulti.text()),
            None => self.connections.reply_ok(slot),
        }
    }

    /// EXEC: runs what was kept, one after the other. GETJOB takes what there is instead of waiting. ADDJOB waits for
    /// its copies, as nobody else may tell whether they exist; other clients are served meanwhile.
    pub(in crate::net) fn exec(&mut self, slot: u32) {
        let client = self.connections.acting(slot);
        let transaction = match client.about.transaction.take() {
            None => return self.connections.refuse(slot, &CommandError::ExecWithoutMulti.text()),
            Some(transaction) if transaction.failed => {
                return self.connections.refuse(slot, &CommandError::ExecAborted.text());
            }
            Some(transaction) => transaction,
        };
        if let Err(why) = self.check_again(slot, &transaction) {
            return self
                .connections
                .refuse(slot, &[b"EXECABORT Transaction discarded because of: ", &why[..]].concat());
        }
        let client = self.connections.acting(slot);
        if client.replies == ReplyMode::On {
            write::array(client.output.bytes_mut(), transaction.commands.len());
        }
        client.about.executing_bytes = transaction.bytes;
        client.about.executing = transaction.commands.into();
        self.connections.mark_dirty(slot);
        self.go_on_executing(slot);
    }

    /// Runs what is left of an EXEC, until a command waits: ADDJOB for its copies. False if something is left.
    pub(in crate::net) fn go_on_executing(&mut self, slot: u32) -> bool {
        loop {
            let client = self.connections.acting(slot);
            if client.is_blocked() || client.closing != Closing::No {
                return client.about.executing.is_empty();
            }
            let Some((spec, mut command)) = client.about.executing.pop_front() else { break };
            // The transaction must run to its end, but its replies need not be kept.
            client.about.has_lost_replies |= client.output.len() > self.effects.reply_limit();
            if client.about.has_lost_replies {
                client.replies = ReplyMode::Off;
            }
            // A reply with jobs counts as a delivery only if GETJOB has asked for it.
            let exec = client.last_command;
            if spec.fetches_jobs() {
                client.last_command = Some(spec);
            }
            let spans: Vec<Span> = (0..command.len() as u32).map(Span::Large).collect();
            self.run_command(slot, spec, Args::new(&spans, &[], &mut command), Waiting::Forbidden);
            self.connections.acting(slot).last_command = exec;
        }
        if self.connections.acting(slot).about.has_lost_replies {
            self.log_eviction(slot);
            self.connections.close(slot, Closing::Now);
        }
        true
    }

    /// Refuses a command before it runs or is queued. EXEC then runs nothing.
    #[cold]
    pub(in crate::net) fn reject(&mut self, slot: u32, text: &[u8]) {
        if let Some(transaction) = &mut self.connections.acting(slot).about.transaction {
            transaction.failed = true;
        }
        self.connections.refuse(slot, text);
    }

    /// Repeats the checks whose outcome may have changed since the commands were queued.
    fn check_again(&mut self, slot: u32, transaction: &Transaction) -> Result<(), Vec<u8>> {
        let is_restricted = self.security.is_restricted(self.connections.acting(slot));
        for (spec, words) in &transaction.commands {
            if let Some(why) = self.storage.aof_failure().filter(|_| spec.needs_working_aof()) {
                return Err(CommandError::AofBroken(why.to_owned()).text().to_vec());
            }
            if is_restricted {
                self.security.authorize_queued(
                    self.connections.acting(slot),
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

impl Transaction {
    /// Keeps a command for EXEC.
    pub(in crate::net) fn keep(
        &mut self,
        spec: &'static CommandSpec,
        args: &Args<'_>,
    ) -> Result<(), CommandError> {
        if spec.flags.has(Flags::NO_MULTI) {
            return Err(CommandError::NotInsideMulti(spec.name));
        }
        self.bytes += args.iter().map(|arg| arg.len() + size_of::<Vec<u8>>()).sum::<usize>();
        if self.commands.len() >= TRANSACTION_COMMANDS || self.bytes > TRANSACTION_BYTES {
            self.commands = Vec::new();
            return Err(CommandError::TransactionTooLarge);
        }
        self.commands.push((spec, args.to_vecs()));
        Ok(())
    }
}
