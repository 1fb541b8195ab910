//! MULTI and EXEC. A transaction runs whole, or not at all if one of its commands is rejected.
//!
//! To run EXEC, the event loop calls `take_transaction` and `begin_exec`, then `next_of_exec` until that returns
//! `None`, and then `pause_exec`. If a command blocks, the last two are repeated once it is answered.

use super::Connections;
use super::client::{Closing, ReplyMode, Transaction};
use crate::command::{CommandError, CommandSpec, Flags};
use crate::resp::{Value, write};
use crate::types::Args;

/// The limits on the commands queued between MULTI and EXEC on one connection: their number and their total size.
const TRANSACTION_COMMANDS: usize = 100_000;
const TRANSACTION_BYTES: usize = 64 * 1024 * 1024;

/// A command queued between MULTI and EXEC, with its arguments.
pub(in crate::net) type QueuedCommand = (&'static CommandSpec, Vec<Vec<u8>>);

impl Connections {
    pub(in crate::net) fn multi(&mut self, slot: u32) {
        let details = &mut self.client_mut(slot).details;
        if details.transaction.is_some() {
            return self.refuse(slot, &CommandError::MultiNested.text());
        }
        details.transaction = Some(Transaction::default());
        self.reply_ok(slot);
    }

    pub(in crate::net) fn discard(&mut self, slot: u32) {
        match self.client_mut(slot).details.transaction.take() {
            Some(_) => self.reply_ok(slot),
            None => self.refuse(slot, &CommandError::DiscardWithoutMulti.text()),
        }
    }

    /// Runs WATCH. There are no keys that could change, so outside MULTI it only replies OK.
    pub(in crate::net) fn watch(&mut self, slot: u32) {
        match self.client_mut(slot).details.transaction {
            Some(_) => self.refuse(slot, &CommandError::WatchInsideMulti.text()),
            None => self.reply_ok(slot),
        }
    }

    /// Queues a command for EXEC, and replies QUEUED.
    #[cold]
    pub(in crate::net) fn queue_command(
        &mut self,
        slot: u32,
        spec: &'static CommandSpec,
        args: &Args<'_>,
    ) -> Result<(), CommandError> {
        self.client_mut(slot)
            .details
            .transaction
            .as_mut()
            .map_or(Ok(()), |transaction| transaction.keep(spec, args))?;
        self.count_held(slot);
        self.reply(slot, Value::status("QUEUED"));
        Ok(())
    }

    /// Takes the client's transaction for EXEC. Fails if there is none, or if one of its commands was rejected.
    pub(in crate::net) fn take_transaction(&mut self, slot: u32) -> Result<Transaction, CommandError> {
        match self.client_mut(slot).details.transaction.take() {
            None => Err(CommandError::ExecWithoutMulti),
            Some(transaction) if transaction.failed => Err(CommandError::ExecAborted),
            Some(transaction) => Ok(transaction),
        }
    }

    /// Begins the reply to EXEC. [`Connections::next_of_exec`] then gives the commands.
    pub(in crate::net) fn begin_exec(&mut self, slot: u32, transaction: Transaction) {
        let client = self.client_mut(slot);
        if client.replies == ReplyMode::On {
            write::array(client.output.bytes_mut(), transaction.commands.len());
        }
        client.details.executing_bytes = transaction.bytes;
        client.details.executing = transaction.commands.into();
        self.mark_dirty(slot);
    }

    /// Takes the next command of a running EXEC, unless the client is blocked or closing. Also returns the value to
    /// which the caller must restore `last_command` after running it.
    #[inline]
    pub(in crate::net) fn next_of_exec(
        &mut self,
        slot: u32,
        reply_limit: usize,
    ) -> Option<(QueuedCommand, Option<&'static CommandSpec>)> {
        let client = self.client_mut(slot);
        if client.awaits_engine() || client.closing != Closing::No {
            return None;
        }
        let (spec, args) = client.details.executing.pop_front()?;
        // The transaction must run to its end, but its replies need not be kept.
        client.details.has_lost_replies |= client.output.len() > reply_limit;
        if client.details.has_lost_replies {
            client.replies = ReplyMode::Off;
        }
        // A reply with jobs is recorded as a delivery only if `last_command` is GETJOB, so set that for the duration
        // of the command.
        let previous = client.last_command;
        if spec.fetches_jobs() {
            client.last_command = Some(spec);
        }
        Some(((spec, args), previous))
    }

    /// Call this when [`Connections::next_of_exec`] returns `None`. Returns false if commands of the EXEC remain.
    /// Closes the connection if the finished transaction had to drop replies.
    #[inline]
    pub(in crate::net) fn pause_exec(&mut self, slot: u32) -> bool {
        let client = self.client_mut(slot);
        if client.awaits_engine() || client.closing != Closing::No {
            return client.details.executing.is_empty();
        }
        if client.details.has_lost_replies {
            // The reply to EXEC is incomplete, so the connection cannot continue.
            self.log_eviction(slot);
            self.close(slot, Closing::Now);
        }
        true
    }

    /// Refuses a command before it runs or is queued. Inside MULTI, this also makes EXEC fail.
    #[cold]
    pub(in crate::net) fn reject(&mut self, slot: u32, text: &[u8]) {
        if let Some(transaction) = &mut self.client_mut(slot).details.transaction {
            transaction.failed = true;
        }
        self.refuse(slot, text);
    }
}

impl Transaction {
    pub(in crate::net) fn commands(&self) -> &[QueuedCommand] {
        &self.commands
    }

    /// Adds a command, unless it is not allowed in a transaction or exceeds the limits.
    pub(super) fn keep(&mut self, spec: &'static CommandSpec, args: &Args<'_>) -> Result<(), CommandError> {
        if spec.flags.has(Flags::NO_MULTI) {
            return Err(CommandError::NotInsideMulti(spec.name));
        }
        self.bytes += args.iter().map(|arg| arg.len() + size_of::<Vec<u8>>()).sum::<usize>();
        if self.commands.len() >= TRANSACTION_COMMANDS || self.bytes > TRANSACTION_BYTES {
            // The transaction will fail, so free its memory now.
            self.commands = Vec::new();
            return Err(CommandError::TransactionTooLarge);
        }
        self.commands.push((spec, args.to_vecs()));
        Ok(())
    }
}
