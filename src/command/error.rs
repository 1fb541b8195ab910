//! The errors that reject a command before it runs, and their texts. Clients match on the texts, so they must
//! not change (docs/internals/protocol/clients.md).

use std::borrow::Cow;
use std::fmt;

use crate::engine::{PolicyField, TimingError};
use crate::types::FilterError;
use crate::types::pem::is_key_text;
use crate::types::value::ValueError;

/// Why a command is rejected before it runs: its arguments are invalid, or a check in dispatch fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandError {
    /// There is no such command. Holds the name that was sent.
    UnknownCommand(Vec<u8>),
    /// Wrong number of arguments for the command with this built-in name.
    WrongArity(&'static str),
    /// The client has not authenticated.
    NoAuth,
    /// The user lacks a permission. Holds the explanation.
    NoPermission(String),
    /// More memory is used than `maxmemory` allows.
    #[cfg_attr(not(feature = "internals"), expect(dead_code))]
    OutOfMemory,
    /// The append-only file could not be written, with the text of the operating system.
    AofBroken(String),
    /// The data is being loaded.
    Loading,
    /// The list of options is malformed.
    Syntax,
    /// This word is no option, or lacks its value. The text is that of `Syntax`, which RC1's programs expect.
    UnknownOption(Vec<u8>),
    /// The same in CRON SET, whose text names the word.
    UnknownCronOption(Vec<u8>),
    /// An argument is not an integer of 64 bits.
    NotAnInteger,
    /// A mistake in LIMIT or in a cost, with its text.
    Limit(&'static str),
    /// Any other mistake in the options of a command, with its text.
    Form(&'static str),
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
    /// BARRIER was parsed as the name of an attribute, but is followed by an option.
    BarrierAmongAttributes,
    /// AFTER is wrong, as the text says.
    After(&'static str),
    /// PRIORITY is out of its range.
    PriorityRange,
    /// GROUP with no name, or with one that is too long.
    GroupLength,
    /// TOKEN without a number, or with several jobs.
    TokenForm,
    /// NACK has WITHSTATE, but no TOKEN.
    StateWithoutToken,
    /// AT is not a point in time.
    NotATime,
    /// KEEP is not a duration.
    KeepNotADuration,
    /// The key of DEDUP is empty or too long.
    KeyLength,
    /// ADDJOB has an option that only works together with DEDUP, and no DEDUP.
    KeyMissing,
    /// The NAME of REPLAY is too long.
    ReplayNameTooLong,
    /// ADDJOBS without BODIES.
    BodiesMissing,
    /// ADDJOBS has too many bodies.
    TooManyBodies,
    /// ADDJOBS has DEDUP, or an option that depends on it.
    KeyForSeveral,
    /// ADDJOBS has both KEYED and PREPARED.
    PreparedWithKeys,
    /// PREPARED is not a positive duration.
    PreparedNotPositive,
    /// PATTERN of GETJOB does not end with a star.
    PatternForm,
    /// The names after FROM include PATTERN and a prefix.
    PatternAmongNames,
    /// The list of a GETJOB has something other than pairs of QUEUE or PATTERN and a text.
    SourceForm,
    /// COUNT of QREAD is out of range.
    ReadCount,
    /// FROM or TO of QREAD or REPLAY is not a time.
    NotACreation,
    /// A filter is invalid.
    Filter(FilterError),
    /// QBIND with the same name twice.
    BoundToItself,
    /// WINDOW is not a duration.
    WindowNotADuration,
    /// THEN of ACKJOB is not followed by an ADDJOB, or follows several job IDs.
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
    /// The state of ENQUEUE IN or CANCEL IN is missing or invalid.
    BadOrderState,
    /// The text of CONTAINS is too long.
    SearchTextTooLong,
    /// The list of IDS is too long.
    TooManySearchIds,
    /// IDS is combined with another condition than STATE.
    IdsWithConditions,
    /// The text of FIND or CONTAINS is empty.
    EmptySearchText,
    /// The destination of MOVE or REPLAY is empty.
    EmptyDestination,
    /// An option that must not be overridden has two different values. Holds its token as it was sent.
    RepeatedOption(Vec<u8>),
    /// The text of ERROR is blank.
    BlankError,
    /// REPLY of JSCAN is neither ID nor ALL.
    BadReplyType,
    /// A client sent LOADJOB, which is valid only in an AOF of Disque 1.0.
    LoadjobFromClient,
    /// CLUSTER has no such subcommand, or the subcommand has a wrong number of arguments.
    ClusterSubcommand,
    /// A Redis Cluster client asks for slots.
    NoSlots,
    /// The port of CLUSTER MEET is not an integer.
    BadPort(Vec<u8>),
    /// The address of CLUSTER MEET cannot be read.
    BadAddress {
        /// The address as it was sent.
        ip: Vec<u8>,
        /// The port as it was sent.
        port: Vec<u8>,
    },
    /// The ID of a node that CLUSTER FORGET got is too long or too short.
    BadNodeId,
    /// CLUSTER FORGET got a text that cannot be the ID of a node.
    UnknownNode(Vec<u8>),
    /// CLUSTER LEAVING got neither yes nor no.
    LeavingArgument,
    /// The arguments of CRON are invalid. Holds the error text.
    Cron(&'static str),
    /// A schedule's expression, interval or time zone is invalid.
    Timing(TimingError),
    /// The arguments after the queue name of MOVE are invalid.
    MoveForm,
    /// The destination of MOVE looks like a subcommand.
    MoveSubcommand,
    /// FROM of REPLAY is later than its TO.
    EmptyRange,
    /// A filter compares with a value that counts as missing.
    NullInFilter,
    /// PAUSE … FOR lacks a direction or a duration.
    PauseForm,
    /// DEFAULT precedes an option that has no default, or RETRY 0.
    DefaultForm,
    /// QPURGE got a filter with BODY.
    PurgeByBody,
    /// QCONF has no such subcommand, or the subcommand has a wrong number of arguments.
    QconfSubcommand,
    /// QCONF names a field that policies of queues do not have.
    UnknownPolicyField(Vec<u8>),
    /// QCONF SET got a value that the field does not accept.
    PolicyValue {
        /// The field's name.
        field: &'static str,
        /// What the field accepts.
        error: ValueError,
        /// What was sent.
        value: Vec<u8>,
    },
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
    /// A transaction exceeds the connection's limit on commands or bytes.
    TransactionTooLarge,
    /// A command is not allowed inside MULTI. Holds its built-in name.
    NotInsideMulti(&'static str),
    /// A name has a wildcard other than one star at its end.
    Wildcard,
    /// The text of PROGRESS is too long.
    ProgressTooLong,
}

/// The maximum number of bytes of an argument that an error text repeats.
const ECHO_MAX: usize = 128;

const KEY_LENGTH: &str = "ERR the key of DEDUP has 1 to 1024 bytes; take a hash of a longer one";
const RESULT_LENGTH: &str = "ERR a RESULT has at most 65536 bytes; store a longer one and give its place";

const THEN_FORM: &str =
    "ERR ACKJOB id [RESULT data] THEN is followed by ADDJOB and its arguments; it takes one job";

const TOO_MANY_ATTRIBUTES: &str = "ERR a job has at most 16 attributes with 4096 bytes of names and values in all; put the rest into its body";

const NOT_A_TIME: &str =
    "ERR AT must be a time with its offset, such as 2027-03-01T09:00:00+02:00, or milliseconds since 1970";

const PAUSE_FORM: &str =
    "ERR PAUSE with FOR takes in, out or all, and a duration above zero, as in PAUSE queue out FOR 30s";
const PURGE_BY_BODY: &str =
    "ERR QPURGE cannot filter by BODY; MOVE the matching jobs to another queue and purge that";
const MOVE_SUBCOMMAND: &str = "ERR MOVE has only the subcommands STATE and STOP; if this word is the destination, \
                               append an option such as RATE 10000";
pub(crate) const NULL_IN_FILTER: &str = "ERR a filter counts null and NaN as missing; test with EXISTS, or quote the word to compare with that text";
const MOVE_FORM: &str = "ERR MOVE takes queue [to] [COUNT count] [RATE jobs-per-second] [WHERE filter], or queue STATE, or queue STOP; \
                         the numbers are above zero, and the queues differ";

const OUT_OF_MEMORY: &str = "OOM command not allowed: jobs and queues use more than 95 % of 'maxmemory'; fetch and acknowledge jobs, or raise it";

impl CommandError {
    /// Returns the text of the error reply, with its error code and without the leading `-`. It is always a
    /// single line.
    #[expect(clippy::too_many_lines, reason = "one exhaustive table")]
    pub fn text(&self) -> Cow<'static, [u8]> {
        let text = match self {
            CommandError::UnknownCommand(name) if is_key_text(name) => {
                return echo(&[b"ERR unknown command '(not shown)'"]);
            }
            CommandError::UnknownCommand(name) => return echo(&[b"ERR unknown command '", name, b"'"]),
            CommandError::WrongArity(name) => {
                return echo(&[b"ERR wrong number of arguments for '", name.as_bytes(), b"' command"]);
            }
            CommandError::AofBroken(why) => {
                return echo(&[b"MISCONF Errors writing to the AOF file: ", why.as_bytes()]);
            }
            CommandError::NoPermission(why) => return echo(&[b"NOPERM ", why.as_bytes()]),
            CommandError::BadPort(port) => return echo(&[b"ERR Invalid TCP port specified: ", port]),
            CommandError::BadAddress { ip, port } => {
                return echo(&[b"ERR Invalid node address specified: ", ip, b":", port]);
            }
            CommandError::RepeatedOption(token) if token.eq_ignore_ascii_case(b"WHERE") => {
                return Cow::Borrowed(
                    b"ERR WHERE is given twice; join the conditions with AND in one filter",
                );
            }
            CommandError::RepeatedOption(token) => {
                return echo(&[
                    b"ERR ",
                    &token.to_ascii_uppercase(),
                    b" is given twice, with different values",
                ]);
            }
            CommandError::UnknownNode(id) => return echo(&[b"ERR Unknown node ", id]),
            CommandError::UnknownPolicyField(name) => {
                let fields: Vec<&str> = PolicyField::ALL.iter().map(|field| field.name()).collect();
                let fields = fields.join(", ");
                let mut text =
                    echo(&[b"ERR queues have no field '", name, b"'; the fields are: "]).into_owned();
                text.extend_from_slice(fields.as_bytes());
                return Cow::Owned(text);
            }
            CommandError::PolicyValue { field, error, value } => {
                let error = error.to_string();
                return echo(&[b"ERR ", field.as_bytes(), b" ", error.as_bytes(), b", not '", value, b"'"]);
            }
            CommandError::Filter(error) => return echo(&[b"ERR ", error.to_string().as_bytes()]),
            CommandError::UnknownCronOption(word) => {
                return echo(&[
                    b"ERR syntax error at '",
                    word,
                    b"'; CRON SET takes TZ, QUEUE, BODY, MISSED and the options of ADDJOB",
                ]);
            }
            CommandError::Cron(text) => text,
            CommandError::Timing(error) => return Cow::Owned(format!("ERR {error}").into_bytes()),
            CommandError::NotInsideMulti(name) => {
                return echo(&[b"ERR '", name.as_bytes(), b"' is not allowed inside MULTI"]);
            }
            CommandError::NoAuth => "NOAUTH Authentication required.",
            CommandError::OutOfMemory => OUT_OF_MEMORY,
            CommandError::Loading => "LOADING Disque is loading the dataset in memory",
            CommandError::Syntax | CommandError::UnknownOption(_) => "ERR syntax error",
            CommandError::NotAnInteger => "ERR value is not an integer or out of range",
            CommandError::TimeoutNotAnInteger => "ERR timeout is not an integer or out of range",
            CommandError::TimeoutNegative => "ERR timeout is negative",
            CommandError::ReplicateRange => "ERR REPLICATE must be between 1 and 65535",
            CommandError::TtlNotPositive => "ERR TTL must be a number > 0",
            CommandError::RetryNotADuration => "ERR RETRY time must be a non negative number",
            CommandError::DelayNotADuration => "ERR DELAY time must be a non negative number",
            CommandError::NotATime => NOT_A_TIME,
            CommandError::PriorityRange => "ERR PRIORITY must be a whole number from -32768 to 32767",
            CommandError::GroupLength => "ERR GROUP takes a name of 1 to 1024 bytes",
            CommandError::TokenForm => "ERR TOKEN follows one job ID, with the number from GETJOB WITHTOKEN",
            CommandError::StateWithoutToken => "ERR WITHSTATE needs one job ID and its TOKEN",
            CommandError::KeepNotADuration => "ERR KEEP must be a duration such as 90, 10m or 7d",
            CommandError::KeyLength => KEY_LENGTH,
            CommandError::KeyMissing => "ERR WINDOW, REPLACE and WITHSTATE go with DEDUP key",
            CommandError::BodiesMissing => {
                "ERR ADDJOBS queue ms-timeout [options] ends with BODIES body [body ...], or KEYED key body [key body ...]"
            }
            CommandError::TooManyBodies => {
                "ERR ADDJOBS takes at most 10000 bodies; send the others in another ADDJOBS"
            }
            CommandError::KeyForSeveral => {
                "ERR DEDUP, WINDOW, REPLACE and WITHSTATE are about one job; add it with ADDJOB, or give each job a key with KEYED"
            }
            CommandError::PreparedWithKeys => "ERR KEYED cannot be combined with PREPARED",
            CommandError::PreparedNotPositive => "ERR PREPARED takes a time above zero, such as 30s or 10m",
            CommandError::ReadCount => {
                "ERR COUNT of QREAD must be from 1 to 10000; read the next ones from the last ctime on"
            }
            CommandError::NotACreation => {
                "ERR FROM and TO take a date such as 2027-03-01T09:00:00+02:00, milliseconds since 1970, or a ctime"
            }
            CommandError::BoundToItself => {
                "ERR a queue cannot be bound to itself; bind another one to the topic"
            }
            CommandError::WindowNotADuration => "ERR WINDOW must be a duration such as 90, 10m or 7d",
            CommandError::ThenForm => THEN_FORM,
            CommandError::ResultTooLong => RESULT_LENGTH,
            CommandError::ReplayNameTooLong => "ERR the NAME of a REPLAY has at most 1024 bytes",
            CommandError::TooManyAttributes => TOO_MANY_ATTRIBUTES,
            CommandError::After(text) | CommandError::Limit(text) | CommandError::Form(text) => text,
            CommandError::BarrierAmongAttributes => {
                "ERR BARRIER after ATTR would be an attribute; put it before ATTR, or write ATTR BARRIER value"
            }
            CommandError::MaxlenNotPositive => "ERR MAXLEN must be a positive number",
            CommandError::SyncAndAsync => {
                "ERR SYNC waits until the job is on disks, and ASYNC for nothing; give one of them"
            }
            CommandError::CountNotPositive => "ERR COUNT must be a number greater than zero",
            CommandError::LeaseNotPositive => "ERR LEASE and FOR take a time above zero, such as 30s or 10m",
            CommandError::BadJobId => "BADID Invalid Job ID format.",
            CommandError::PatternForm => {
                "ERR PATTERN takes the beginning of the queues' names and a star, such as news.*; \
                 to fetch from a queue that is called PATTERN, write QUEUE before each name instead of FROM"
            }
            CommandError::PatternAmongNames => {
                "ERR FROM takes names or one PATTERN; for more, leave FROM out, as in QUEUE urgent PATTERN a.* PATTERN b.*"
            }
            CommandError::SourceForm => {
                "ERR after the first QUEUE or PATTERN, GETJOB takes only further pairs of QUEUE name or PATTERN prefix*"
            }
            CommandError::Wildcard => {
                "ERR the only wildcard is one * at the end of a name, as in ev.*; to select jobs further, use attributes and WHERE"
            }
            CommandError::ProgressTooLong => "ERR PROGRESS must be at most 1024 bytes",
            CommandError::BadCursor => "ERR invalid cursor or option name",
            CommandError::GlobalGoesWithCount => "ERR Of the options only COUNT goes with GLOBAL",
            CommandError::BadJobState => "ERR Invalid job state name",
            CommandError::BadOrderState => {
                "ERR STATE must be waiting, delayed, running, retrying or failed, or for CANCEL also any"
            }
            CommandError::SearchTextTooLong => "ERR CONTAINS takes at most 4096 bytes",
            CommandError::TooManySearchIds => "ERR IDS takes at most 200 IDs",
            CommandError::IdsWithConditions => "ERR IDS takes no other condition than STATE",
            CommandError::EmptySearchText => {
                "ERR the text of FIND or CONTAINS is empty; omit the option to select all jobs"
            }
            CommandError::EmptyDestination => "ERR the name of the destination queue is empty",
            CommandError::BlankError => "ERR ERROR needs the line of an exception",
            CommandError::BadReplyType => "ERR Invalid REPLY type, try ID or ALL",
            CommandError::LoadjobFromClient => "ERR LOADJOB is a special command only processed from AOF",
            CommandError::ClusterSubcommand => "ERR Wrong CLUSTER subcommand or number of arguments",
            CommandError::NoSlots => "ERR This instance has cluster support disabled",
            CommandError::BadNodeId => "ERR Invalid node identifier",
            CommandError::LeavingArgument => "ERR Wrong argument for CLUSTER LEAVING. Use 'yes' or 'no'",
            CommandError::MoveForm => MOVE_FORM,
            CommandError::MoveSubcommand => MOVE_SUBCOMMAND,
            CommandError::EmptyRange => "ERR FROM is later than TO",
            CommandError::NullInFilter => NULL_IN_FILTER,
            CommandError::DefaultForm => {
                "ERR DEFAULT is followed by RETRY above 0, KEEP, MAXDELIVERIES or BACKOFF"
            }
            CommandError::PauseForm => PAUSE_FORM,
            CommandError::PurgeByBody => PURGE_BY_BODY,
            CommandError::QconfSubcommand => {
                "ERR QCONF takes SET queue field value [field value ...], GET queue [field ...], \
                 DEL queue [field ...] or LIST"
            }
            CommandError::CommandSubcommand => "ERR Unknown subcommand or wrong number of arguments.",
            CommandError::MultiNested => "ERR MULTI calls can not be nested",
            CommandError::ExecWithoutMulti => "ERR EXEC without MULTI",
            CommandError::DiscardWithoutMulti => "ERR DISCARD without MULTI",
            CommandError::WatchInsideMulti => "ERR WATCH inside MULTI is not allowed",
            CommandError::ExecAborted => "EXECABORT Transaction discarded because of previous errors.",
            CommandError::TransactionTooLarge => {
                "ERR Transaction is too large: send EXEC after fewer or smaller commands"
            }
        };
        Cow::Borrowed(text.as_bytes())
    }
}

/// Joins the parts into a single line. Each part is truncated at its first NUL and at [`ECHO_MAX`] bytes, and
/// line breaks become spaces.
fn echo(parts: &[&[u8]]) -> Cow<'static, [u8]> {
    let clean = |byte: u8| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte };
    let cut = |part: &[u8]| {
        let len = part.iter().take(ECHO_MAX).position(|byte| *byte == 0).unwrap_or(part.len().min(ECHO_MAX));
        part[..len].iter().map(|byte| clean(*byte)).collect::<Vec<u8>>()
    };
    Cow::Owned(parts.iter().flat_map(|part| cut(part)).collect())
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.text()))
    }
}

impl std::error::Error for CommandError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn echoed_arguments_become_one_short_line() {
        for (name, echoed) in [
            (&b"FOO"[..], "FOO"),
            (b"", ""),
            (b"a\r\nb", "a  b"),
            (b"foo\0bar", "foo"),
            (b"\0", ""),
            (&[b'x'; 128], &"x".repeat(128)),
            (&[b'x'; 129], &"x".repeat(128)),
        ] {
            let error = CommandError::UnknownCommand(name.to_vec());
            assert_eq!(error.to_string(), format!("ERR unknown command '{echoed}'"));
        }
        let raw = CommandError::UnknownCommand(vec![0xff, b'\n']);
        assert_eq!(
            &raw.text()[..],
            b"ERR unknown command '\xff '",
            "bytes that are no text stay as they are"
        );
    }

    #[test]
    fn texts_with_variable_parts_are_as_published() {
        for (error, text) in [
            (CommandError::WrongArity("ping"), "ERR wrong number of arguments for 'ping' command"),
            (
                CommandError::AofBroken("No space left on device".to_owned()),
                "MISCONF Errors writing to the AOF file: No space left on device",
            ),
            (CommandError::NotInsideMulti("auth"), "ERR 'auth' is not allowed inside MULTI"),
            (CommandError::NoAuth, "NOAUTH Authentication required."),
            (
                CommandError::OutOfMemory,
                "OOM command not allowed: jobs and queues use more than 95 % of 'maxmemory'; fetch and acknowledge jobs, or raise it",
            ),
            (CommandError::Loading, "LOADING Disque is loading the dataset in memory"),
            (CommandError::MultiNested, "ERR MULTI calls can not be nested"),
            (CommandError::ExecWithoutMulti, "ERR EXEC without MULTI"),
            (CommandError::DiscardWithoutMulti, "ERR DISCARD without MULTI"),
            (CommandError::WatchInsideMulti, "ERR WATCH inside MULTI is not allowed"),
            (CommandError::ExecAborted, "EXECABORT Transaction discarded because of previous errors."),
        ] {
            assert_eq!(error.to_string(), text);
        }
    }
}
