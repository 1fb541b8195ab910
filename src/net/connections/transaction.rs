//! MULTI and EXEC. A transaction runs whole, or not at all if one of its commands is rejected.

use super::Connections;
use super::client::{Closing, ReplyMode, Transaction};
use crate::command::Flags;
use crate::command::internal::{CommandError, CommandSpec};
use crate::resp::{Value, write};
use crate::types::Args;

/// Most commands and bytes that may wait between MULTI and EXEC on one connection.
const TRANSACTION_COMMANDS: usize = 100_000;
const TRANSACTION_BYTES: usize = 64 * 1024 * 1024;

/// A command between MULTI and EXEC, with its words.
pub(in crate::net) type QueuedCommand = (&'static CommandSpec, Vec<Vec<u8>>);

impl Connections {
    pub(in crate::net) fn multi(&mut self, slot: u32) {
        let about = &mut self.acting(slot).about;
        if about.transaction.is_some() {
            return self.refuse(slot, &CommandError::MultiNested.text());
        }
        about.transaction = Some(Transaction::default());
        self.reply_ok(slot);
    }

    pub(in crate::net) fn discard(&mut self, slot: u32) {
        match self.acting(slot).about.transaction.take() {
            Some(_) => self.reply_ok(slot),
            None => self.refuse(slot, &CommandError::DiscardWithoutMulti.text()),
        }
    }

    /// WATCH: nothing can change, so outside MULTI it has nothing to do.
    pub(in crate::net) fn watch(&mut self, slot: u32) {
        match self.acting(slot).about.transaction {
            Some(_) => self.refuse(slot, &CommandError::WatchInsideMulti.text()),
            None => self.reply_ok(slot),
        }
    }

    /// Keeps a command for EXEC.
    #[cold]
    pub(in crate::net) fn queue_command(
        &mut self,
        slot: u32,
        spec: &'static CommandSpec,
        args: &Args<'_>,
    ) -> Result<(), CommandError> {
        self.acting(slot)
            .about
            .transaction
            .as_mut()
            .map_or(Ok(()), |transaction| transaction.keep(spec, args))?;
        self.count_held(slot);
        self.reply(slot, Value::status("QUEUED"));
        Ok(())
    }

    /// EXEC: takes the transaction out of the client, if it may run.
    pub(in crate::net) fn take_transaction(&mut self, slot: u32) -> Result<Transaction, CommandError> {
        match self.acting(slot).about.transaction.take() {
            None => Err(CommandError::ExecWithoutMulti),
            Some(transaction) if transaction.failed => Err(CommandError::ExecAborted),
            Some(transaction) => Ok(transaction),
        }
    }

    /// Begins the reply to EXEC. [`Connections::next_of_exec`] then gives the commands.
    pub(in crate::net) fn begin_exec(&mut self, slot: u32, transaction: Transaction) {
        let client = self.acting(slot);
        if client.replies == ReplyMode::On {
            write::array(client.output.bytes_mut(), transaction.commands.len());
        }
        client.about.executing_bytes = transaction.bytes;
        client.about.executing = transaction.commands.into();
        self.mark_dirty(slot);
    }

    /// The next command of an EXEC, unless one waits, and what must be the client's last command again after it.
    #[inline]
    pub(in crate::net) fn next_of_exec(
        &mut self,
        slot: u32,
        reply_limit: usize,
    ) -> Option<(QueuedCommand, Option<&'static CommandSpec>)> {
        let client = self.acting(slot);
        if client.is_blocked() || client.closing != Closing::No {
            return None;
        }
        let (spec, words) = client.about.executing.pop_front()?;
        // The transaction must run to its end, but its replies need not be kept.
        client.about.has_lost_replies |= client.output.len() > reply_limit;
        if client.about.has_lost_replies {
            client.replies = ReplyMode::Off;
        }
        // A reply with jobs counts as a delivery only if GETJOB has asked for it.
        let exec = client.last_command;
        if spec.fetches_jobs() {
            client.last_command = Some(spec);
        }
        Some(((spec, words), exec))
    }

    /// No command of an EXEC can run now. False if some are left.
    #[inline]
    pub(in crate::net) fn pause_exec(&mut self, slot: u32) -> bool {
        let client = self.acting(slot);
        if client.is_blocked() || client.closing != Closing::No {
            return client.about.executing.is_empty();
        }
        if client.about.has_lost_replies {
            self.log_eviction(slot);
            self.close(slot, Closing::Now);
        }
        true
    }

    /// Refuses a command before it runs or is queued. EXEC then runs nothing.
    #[cold]
    pub(in crate::net) fn reject(&mut self, slot: u32, text: &[u8]) {
        if let Some(transaction) = &mut self.acting(slot).about.transaction {
            transaction.failed = true;
        }
        self.refuse(slot, text);
    }
}

impl Transaction {
    pub(in crate::net) fn commands(&self) -> &[QueuedCommand] {
        &self.commands
    }

    /// Keeps a command for EXEC.
    pub(super) fn keep(&mut self, spec: &'static CommandSpec, args: &Args<'_>) -> Result<(), CommandError> {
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
