//! The released `CommandError`, a frozen copy of the server's internal enum (see `compat/mod.rs`).
//!
//! Programs may match the enum exhaustively, so it cannot gain variants. `released_enum!` declares it and
//! converts it to the internal enum. The `from_core` block converts the errors that were added later.

use std::borrow::Cow;
use std::fmt;

use crate::command::internal::CommandError as CoreError;
use crate::compat::{Convert, released_enum};
use crate::engine::TimingError;
use crate::types::FilterError;
use crate::types::value::ValueError;

released_enum! {
    /// Why a command is refused before it runs: its arguments are invalid, or a check during dispatch fails.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum CommandError = CoreError {
        /// There is no command with this name, which is given as it was sent.
        UnknownCommand(value: Vec<u8>),
        /// Wrong number of arguments for the command with this built-in name.
        WrongArity(value: &'static str),
        /// The password has not been given.
        NoAuth,
        /// The user lacks a permission. The value is the reason.
        NoPermission(value: String),
        /// More memory is used than `maxmemory` allows.
        OutOfMemory,
        /// The append-only file could not be written, with the text of the operating system.
        AofBroken(value: String),
        /// The data is being loaded.
        Loading,
        /// The list of options is malformed.
        Syntax,
        /// An argument is not an integer of 64 bits.
        NotAnInteger,
        /// A timeout is not an integer.
        TimeoutNotAnInteger,
        /// A timeout is negative.
        TimeoutNegative,
        /// REPLICATE is out of its range.
        ReplicateRange,
        /// TTL is not a duration, or is zero.
        TtlNotPositive,
        /// RETRY is not a duration.
        RetryNotADuration,
        /// DELAY is not a duration.
        DelayNotADuration,
        /// ADDJOB gives a job too many attributes, or their text is too long.
        TooManyAttributes,
        /// PRIORITY is out of its range.
        PriorityRange,
        /// GROUP with no name, or with one that is too long.
        GroupLength,
        /// TOKEN without a number, or with several jobs.
        TokenForm,
        /// AT is not a point in time.
        NotATime,
        /// KEEP is not a duration.
        KeepNotADuration,
        /// The key of DEDUP is empty or too long.
        KeyLength,
        /// ADDJOB has an option that only works together with DEDUP, and no DEDUP.
        KeyMissing,
        /// ADDJOBS has no BODIES.
        BodiesMissing,
        /// ADDJOBS has too many bodies.
        TooManyBodies,
        /// ADDJOBS with an option that gives a key.
        KeyForSeveral,
        /// PREPARED is not a positive duration.
        PreparedNotPositive,
        /// PATTERN of GETJOB does not end with a star.
        PatternForm,
        /// COUNT of QREAD is out of its range.
        ReadCount,
        /// FROM or TO of QREAD or REPLAY is not a time.
        NotACreation,
        /// A filter is malformed.
        Filter(value: FilterError),
        /// QBIND with the same name twice.
        BoundToItself,
        /// WINDOW is not a duration.
        WindowNotADuration,
        /// THEN of ACKJOB is not followed by an ADDJOB, or follows several jobs.
        ThenForm,
        /// A result is too long.
        ResultTooLong,
        /// MAXLEN is not above zero.
        MaxlenNotPositive,
        /// ADDJOB has both SYNC and ASYNC.
        SyncAndAsync,
        /// COUNT of GETJOB is not above zero.
        CountNotPositive,
        /// LEASE of GETJOB, or FOR of WORKING, is not a duration, or is zero.
        LeaseNotPositive,
        /// An argument does not look like the ID of a job.
        BadJobId,
        /// A word of a scan is neither an option nor a cursor.
        BadCursor,
        /// QSCAN has GLOBAL together with an option other than COUNT.
        GlobalGoesWithCount,
        /// STATE of JSCAN names a state that jobs cannot be in.
        BadJobState,
        /// The state of ENQUEUE IN or CANCEL IN is missing or not allowed.
        BadOrderState,
        /// REPLY of JSCAN is neither ID nor ALL.
        BadReplyType,
        /// A client sent LOADJOB, which is valid only in the append-only files of Disque 1.0.
        LoadjobFromClient,
        /// CLUSTER has no such subcommand, or the subcommand has a wrong number of arguments.
        ClusterSubcommand,
        /// A Redis Cluster client asks for slots.
        NoSlots,
        /// The port of CLUSTER MEET is not an integer.
        BadPort(value: Vec<u8>),
        /// The address of CLUSTER MEET cannot be read.
        BadAddress { ip: Vec<u8>, port: Vec<u8> },
        /// The ID of a node that CLUSTER FORGET got is too long or too short.
        BadNodeId,
        /// CLUSTER FORGET got a text that cannot be the ID of a node.
        UnknownNode(value: Vec<u8>),
        /// CLUSTER LEAVING got neither yes nor no.
        LeavingArgument,
        /// An invalid CRON command, or a later error that has no variant here. The value is the error text.
        Cron(value: &'static str),
        /// The times of a schedule cannot be read.
        Timing(value: TimingError),
        /// The arguments of MOVE after the queue's name are malformed.
        MoveForm,
        /// QCONF has no such subcommand, or the subcommand has a wrong number of arguments.
        QconfSubcommand,
        /// QCONF names a field that policies of queues do not have.
        UnknownPolicyField(value: Vec<u8>),
        /// QCONF SET got a value that the field does not accept.
        PolicyValue { field: &'static str, error: ValueError, value: Vec<u8> },
        /// COMMAND has no such subcommand, or the subcommand has a wrong number of arguments.
        CommandSubcommand,
        /// MULTI inside MULTI.
        MultiNested,
        /// EXEC without MULTI.
        ExecWithoutMulti,
        /// DISCARD without MULTI.
        DiscardWithoutMulti,
        /// WATCH inside MULTI.
        WatchInsideMulti,
        /// EXEC after a command that was refused while it was being queued.
        ExecAborted,
        /// More commands or bytes between MULTI and EXEC than one connection may have.
        TransactionTooLarge,
        /// The command with this built-in name is not allowed inside MULTI.
        NotInsideMulti(value: &'static str),
    }
    from_core -> CommandError {
        CoreError::UnknownOption(_) => CommandError::Syntax,
        // `Cron` can hold any constant text. An error with a computed text has to become `Syntax`.
        later => match later.text() {
            Cow::Borrowed(text) => str::from_utf8(text).map_or(CommandError::Syntax, CommandError::Cron),
            Cow::Owned(_) => CommandError::Syntax,
        },
    }
}

impl CommandError {
    /// Returns the text of the error reply, with its code and without the leading `-`. It is always one line.
    pub fn text(&self) -> Cow<'static, [u8]> {
        CoreError::text(&self.clone().convert())
    }
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.text()))
    }
}

impl std::error::Error for CommandError {}
