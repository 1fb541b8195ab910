//! The specifications and parsers of the commands that administer whole queues: QCONF, QPURGE and MOVE.

use super::error::CommandError;
use super::spec::{ArgDoc, ArgType, Arity, CommandSpec, Flags, Group, Runs};
use super::topics::WHERE;
use super::{arguments, options};
use crate::engine::{MoveJobs, PolicyField, QConf, QueueRequest, Request};
use crate::types::value::{Value as _, ValueError};
use crate::types::{Args, UnixMillis};

pub(super) const QCONF: CommandSpec = CommandSpec {
    name: "qconf",
    arity: Arity::AtLeast(2),
    flags: Flags::READONLY.union(Flags::ADMIN),
    group: Group::Queues,
    summary: "Reads and changes queue policies on all nodes.",
    complexity: "O(N) in the number of values, or of queues for a prefix",
    args: &[
        ArgDoc::required("subcommand", ArgType::Text, "SET, GET, DEL or LIST"),
        ArgDoc::optional("queue", ArgType::Text, "a queue, or a prefix followed by *"),
        ArgDoc::optional("field", ArgType::Text, "a field, followed by its value for SET").multiple(),
    ],
    runs: Runs::InEngine(parse_qconf),
    ..CommandSpec::BASE
};

pub(super) const QPURGE: CommandSpec = CommandSpec {
    name: "qpurge",
    arity: Arity::AtLeast(2),
    flags: Flags::WRITE.union(Flags::DRAINS),
    group: Group::Queues,
    summary: "Deletes all current jobs of a queue on all nodes.",
    complexity: "O(N) in the queue's length",
    args: &[
        ArgDoc::required("queue", ArgType::Text, "a queue, or a prefix followed by *"),
        ArgDoc {
            token: Some("KEYS"),
            ..ArgDoc::optional("keys", ArgType::Flag, "delete no job, and release the keys of finished jobs")
        },
    ],
    options: &[WHERE],
    runs: Runs::InEngine(parse_qpurge),
    ..CommandSpec::BASE
};

pub(super) const MOVE: CommandSpec = CommandSpec {
    name: "move",
    arity: Arity::AtLeast(2),
    flags: Flags::WRITE,
    group: Group::Queues,
    summary: "Moves waiting jobs on all nodes to another queue, or redrives dead letters.",
    complexity: "O(1), plus one add per job in the background",
    args: &[
        ArgDoc::required("queue", ArgType::Text, "the source queue"),
        ArgDoc::optional("to", ArgType::Text, "the destination; default each dead letter's original queue"),
        ArgDoc {
            token: Some("COUNT"),
            ..ArgDoc::optional("count", ArgType::Integer, "maximum number of jobs; default all")
        },
        ArgDoc {
            token: Some("RATE"),
            ..ArgDoc::optional("jobs", ArgType::Integer, "jobs per second; default 10,000")
        },
        WHERE,
        ArgDoc { token: Some("STATE"), ..ArgDoc::optional("state", ArgType::Flag, "report progress") },
        ArgDoc { token: Some("STOP"), ..ArgDoc::optional("stop", ArgType::Flag, "stop the operation") },
    ],
    runs: Runs::InEngine(parse_move),
    ..CommandSpec::BASE
};

fn parse_qpurge(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    let filter = match args.len() {
        2 => None,
        3 if args.at(2).eq_ignore_ascii_case(b"KEYS") => {
            return Ok(Request::Queue(QueueRequest::ReleaseKeys { queue: args.into_arg(1) }));
        }
        4 if args.at(2).eq_ignore_ascii_case(b"WHERE") => Some(Box::new(arguments::filter(args.at(3))?)),
        _ => return Err(CommandError::Syntax),
    };
    // A purge's filter is applied wherever a job arrives later, and that code cannot wait for a spilled body.
    if filter.as_ref().is_some_and(|filter| filter.reads_body()) {
        return Err(CommandError::PurgeByBody);
    }
    Ok(Request::Queue(QueueRequest::QPurge { queue: args.into_arg(1), filter }))
}

/// Words that an operator may try in place of STATE or STOP. MOVE would take them for the destination of all jobs.
const GUESSED_SUBCOMMANDS: [&str; 13] = [
    "status", "stat", "stats", "progress", "info", "help", "cancel", "abort", "pause", "resume", "all",
    "bcast", "global",
];

/// Parses `MOVE queue STATE`, `MOVE queue STOP`, and `MOVE queue [to]` followed by pairs of option and value.
/// The restriction is left empty, for the permission check to fill in.
fn parse_move(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    let is = |at: usize, word: &str| args.at(at).eq_ignore_ascii_case(word.as_bytes());
    let number = |at: usize| {
        // A rate may be written as `100/s`.
        let digits = args.at(at).strip_suffix(b"/s").unwrap_or(args.at(at));
        let number = arguments::integer(digits).ok().and_then(|number| u64::try_from(number).ok());
        number.filter(|number| *number > 0).ok_or(CommandError::MoveForm)
    };
    let len = args.len();
    if len == 3 && (is(2, "state") || is(2, "stop")) {
        let what = if is(2, "state") { MoveJobs::State } else { MoveJobs::Stop };
        return Ok(Request::Queue(QueueRequest::Move { from: args.into_arg(1), what, restriction: None }));
    }
    if len == 3 && GUESSED_SUBCOMMANDS.iter().any(|word| is(2, word)) {
        return Err(CommandError::MoveSubcommand);
    }
    let names_target = len > 2 && !is(2, "count") && !is(2, "rate") && !is(2, "where");
    // By default all jobs move, and a rate of 0 selects the engine's default.
    let (mut count, mut rate, mut filter) = (u64::MAX, 0, None);
    let first_option = if names_target { 3 } else { 2 };
    if !(len - first_option).is_multiple_of(2) || (names_target && args.at(1) == args.at(2)) {
        return Err(CommandError::MoveForm);
    }
    // A filter without its WHERE, or an option of CANCEL IN, would move every job into a queue of that name.
    let is_filter = |word: &[u8]| word.contains(&b' ') && arguments::filter(word).is_ok();
    if names_target && (is_filter(args.at(2)) || is(2, "find") || is(2, "contains")) {
        return Err(CommandError::MoveForm);
    }
    for at in (first_option..len).step_by(2) {
        match () {
            () if is(at, "count") => count = number(at + 1)?,
            () if is(at, "rate") => rate = number(at + 1)?,
            () if is(at, "where") => filter = Some(Box::new(arguments::filter(args.at(at + 1))?)),
            () => return Err(CommandError::MoveForm),
        }
    }
    options::refuse_repeats(&args, first_option)?;
    let mut queues = args.list_from(1).iter();
    let from = queues.next().unwrap_or_default();
    let to = queues.next().filter(|_| names_target).map(arguments::destination).transpose()?;
    Ok(Request::Queue(QueueRequest::Move {
        from,
        what: MoveJobs::Start { to, count, rate, filter },
        restriction: None,
    }))
}

fn parse_qconf(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    let is = |word: &str| args.at(1).eq_ignore_ascii_case(word.as_bytes());
    let request = match args.len() {
        2 if is("list") => QConf::List,
        3.. if is("get") => {
            let fields = args.iter().skip(3).map(field).collect::<Result<_, _>>()?;
            QConf::Get { queue: args.into_arg(2), fields }
        }
        4 if is("del") && args.at(3).eq_ignore_ascii_case(b"declared") => {
            QConf::DelDeclared { queue: args.into_arg(2) }
        }
        3.. if is("del") => {
            let fields = args.iter().skip(3).map(field).collect::<Result<_, _>>()?;
            QConf::Del { queue: args.into_arg(2), fields }
        }
        // `QCONF SET queue`, followed by at least one pair of field and value.
        len @ 5.. if is("set") && len % 2 == 1 => {
            // Refuses the wildcards of other message brokers, such as `a.#`.
            super::arguments::name_or_prefix(args.at(2))?;
            let mut values: Vec<(PolicyField, Box<[u8]>)> = Vec::new();
            for at in (3..len).step_by(2) {
                let (field, value) = value(args.at(at), args.at(at + 1))?;
                match values.iter().find(|(earlier, _)| *earlier == field) {
                    None => values.push((field, value)),
                    Some((_, earlier)) if *earlier == value => {}
                    Some(_) => return Err(CommandError::RepeatedOption(args.at(at).to_vec())),
                }
            }
            QConf::Set { queue: args.into_arg(2), values }
        }
        _ => return Err(CommandError::QconfSubcommand),
    };
    Ok(Request::Queue(QueueRequest::QConf(request)))
}

fn field(name: &[u8]) -> Result<PolicyField, CommandError> {
    PolicyField::named(name).ok_or_else(|| CommandError::UnknownPolicyField(name.to_vec()))
}

fn value(name: &[u8], value: &[u8]) -> Result<(PolicyField, Box<[u8]>), CommandError> {
    let field = field(name)?;
    // A stored time may be any number, so this is no part of the field's type.
    let parsed = match field == PolicyField::PurgedUntil
        && arguments::is_mistaken_time(value, UnixMillis::parse(&[value]).ok())
    {
        true => Err(ValueError::Expected("a Unix time in milliseconds")),
        false => field.parse(value),
    };
    let parsed = parsed.map_err(|error| CommandError::PolicyValue {
        field: field.name(),
        error,
        value: value.to_vec(),
    })?;
    Ok((field, parsed))
}

#[cfg(test)]
mod tests {
    use crate::command::testing::check_parsing;

    #[test]
    fn qconf_reads_fields_and_values_by_the_table() {
        const FORM: &str = "-ERR QCONF takes SET queue field value [field value ...], GET queue [field ...], \
                            DEL queue [field ...] or LIST";
        for (line, expected) in [
            ("QCONF SET q retry 300 PAUSE In", "Set \"q\" retry=5m pause=in"),
            ("QCONF get mail.*", "Get \"mail.*\" []"),
            ("QCONF GET q retry pause", "Get \"q\" [Retry, Pause]"),
            ("QCONF DEL q", "Del \"q\" []"),
            ("QCONF LIST", "List"),
            ("QCONF SET q", FORM),
            ("QCONF SET q retry", FORM),
            ("QCONF SET q retry 1 pause", FORM),
            ("QCONF GET", FORM),
            ("QCONF LIST q", FORM),
            ("QCONF what q", FORM),
            ("QCONF", "-ERR wrong number of arguments for 'qconf' command"),
            (
                "QCONF SET q retry soon",
                "-ERR retry must be a number of seconds, or a number with the unit ms, s, m, h or d, not 'soon'",
            ),
            ("QCONF SET q replicate 0", "-ERR replicate must be a whole number from 1 to 65535, not '0'"),
            ("QCONF SET q pause yes", "-ERR pause must be one of none, in, out, all, not 'yes'"),
        ] {
            check_parsing(line, expected);
        }
    }

    #[test]
    fn move_distinguishes_queues_from_options() {
        const FORM: &str = "-ERR MOVE takes queue [to] [COUNT count] [RATE jobs-per-second] [WHERE filter], or queue STATE, or \
                            queue STOP; the numbers are above zero, and the queues differ";
        let all = u64::MAX;
        for (line, expected) in [
            ("MOVE a b", format!("Move \"a\" to \"b\" {all} 0")),
            ("MOVE a.dead", format!("Move \"a.dead\" to where it was {all} 0")),
            ("MOVE a.dead COUNT 5 RATE 100/s", "Move \"a.dead\" to where it was 5 100".to_owned()),
            ("MOVE a b rate 7", format!("Move \"a\" to \"b\" {all} 7")),
            ("MOVE a STATE", "Move \"a\" State".to_owned()),
            ("MOVE a stop", "Move \"a\" Stop".to_owned()),
            ("MOVE a a", FORM.to_owned()),
            ("MOVE a b COUNT 0", FORM.to_owned()),
            ("MOVE a b COUNT", FORM.to_owned()),
            ("MOVE a b c", FORM.to_owned()),
        ] {
            check_parsing(line, &expected);
        }
    }

    #[test]
    fn an_unknown_field_is_answered_with_the_known_ones() {
        for line in ["QCONF SET q retri 5", "QCONF GET q retri", "QCONF DEL q retri"] {
            let table = crate::command::CommandTable::new();
            let words: Vec<&str> = line.split(' ').collect();
            let answer = crate::command::testing::outcome(&table, &words);
            assert!(answer.starts_with("-ERR queues have no field 'retri'; the fields are: pause, retry, "));
        }
    }
}
