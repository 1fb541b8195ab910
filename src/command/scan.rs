//! The specifications and parsers of QSCAN and JSCAN, which iterate over queues and jobs with a cursor.

use super::arguments;
use super::error::CommandError;
use super::options::{self, OptionRow};
use super::spec::{ArgDoc, ArgType, Arity, CommandSpec, Flags, Group, Runs};
use crate::engine::{Global, JScan, JScanReply, JobStates, QScan, Query, QueueRequest, Request, ScanBudget};
use crate::types::{Args, Filter};

const CURSOR: ArgDoc =
    ArgDoc::optional("cursor", ArgType::Integer, "the cursor from the previous call; 0 to start");

/// The default page size.
const DEFAULT_COUNT: i64 = 100;

pub(super) const QSCAN: CommandSpec = CommandSpec {
    name: "qscan",
    arity: Arity::AtLeast(1),
    flags: Flags::READONLY,
    group: Group::Queues,
    summary: "Iterates over queues.",
    complexity: "O(COUNT) per call",
    args: &[CURSOR],
    options: &QSCAN_DOCS,
    runs: Runs::InEngine(parse_qscan),
    ..CommandSpec::BASE
};

pub(super) const JSCAN: CommandSpec = CommandSpec {
    name: "jscan",
    arity: Arity::AtLeast(1),
    flags: Flags::READONLY,
    group: Group::Jobs,
    summary: "Iterates over this node's jobs.",
    complexity: "O(COUNT) per call",
    args: &[CURSOR],
    options: &JSCAN_DOCS,
    runs: Runs::InEngine(parse_jscan),
    ..CommandSpec::BASE
};

/// The options that both scans share: the cursor and the page size.
struct Paging {
    cursor: Option<u64>,
    count: i64,
    busy_loop: bool,
}

impl Paging {
    const START: Paging = Paging { cursor: None, count: DEFAULT_COUNT, busy_loop: false };

    /// Takes an argument that is not an option as the cursor, which may stand anywhere among the options.
    fn set_cursor(&mut self, word: &[u8]) -> Result<(), CommandError> {
        // A second argument that is not an option is an error, even if it is a number.
        if self.cursor.is_some() {
            return Err(CommandError::Syntax);
        }
        self.cursor = Some(arguments::cursor(word)?);
        Ok(())
    }

    fn set_count(&mut self, value: &[u8]) -> Result<(), CommandError> {
        self.count = arguments::integer(value)?;
        Ok(())
    }

    fn budget(&self) -> ScanBudget {
        if self.busy_loop { ScanBudget::BusyLoop } else { ScanBudget::Count(self.count) }
    }
}

/// The options of QSCAN.
struct QScanOptions {
    paging: Paging,
    min_len: Option<i64>,
    max_len: Option<i64>,
    import_rate: Option<i64>,
    global: bool,
}

const COUNT_HELP: &str = "approximate page size; default 100";
const BUSYLOOP_HELP: &str = "scan everything in one call, blocking the server";

static QSCAN_OPTIONS: [OptionRow<QScanOptions>; 6] = [
    OptionRow::<QScanOptions>::value("COUNT", "count", ArgType::Integer, COUNT_HELP, |options, value| {
        options.paging.set_count(value)
    })
    .replaceable(),
    OptionRow::flag("BUSYLOOP", "busyloop", BUSYLOOP_HELP, |options| options.paging.busy_loop = true),
    OptionRow::<QScanOptions>::value(
        "MINLEN",
        "length",
        ArgType::Integer,
        "minimum queue length",
        |options, value| {
            options.min_len = optional_bound(value)?;
            Ok(())
        },
    )
    .replaceable(),
    OptionRow::<QScanOptions>::value(
        "MAXLEN",
        "length",
        ArgType::Integer,
        "maximum queue length",
        |options, value| {
            options.max_len = optional_bound(value)?;
            Ok(())
        },
    )
    .replaceable(),
    OptionRow::<QScanOptions>::value(
        "IMPORTRATE",
        "rate",
        ArgType::Integer,
        "minimum jobs imported per second",
        |options, value| {
            options.import_rate = optional_bound(value)?;
            Ok(())
        },
    )
    .replaceable(),
    OptionRow::flag(
        "GLOBAL",
        "global",
        "scan all nodes and include statistics; combines only with COUNT",
        |options| options.global = true,
    ),
];

static QSCAN_DOCS: [ArgDoc; 6] = options::docs(&QSCAN_OPTIONS);

/// Parses a bound of QSCAN. The documented value −1 means no bound.
fn optional_bound(value: &[u8]) -> Result<Option<i64>, CommandError> {
    Ok(Some(arguments::integer(value)?).filter(|bound| *bound != -1))
}

fn parse_qscan(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    let mut options = QScanOptions {
        paging: Paging::START,
        min_len: None,
        max_len: None,
        import_rate: None,
        global: false,
    };
    options::parse(&QSCAN_OPTIONS, &args, 1, &mut options, |options, word| options.paging.set_cursor(word))?;
    if options.global {
        let filters = [options.min_len, options.max_len, options.import_rate];
        if options.paging.busy_loop || filters.iter().any(Option::is_some) {
            return Err(CommandError::GlobalGoesWithCount);
        }
        let count = options.paging.count.clamp(1, i64::from(u32::MAX)) as u32;
        return Ok(Request::Queue(QueueRequest::Global(Global::Scan {
            cursor: options.paging.cursor.unwrap_or(0),
            count,
        })));
    }
    Ok(Request::Query(Query::QScan(QScan {
        cursor: options.paging.cursor.unwrap_or(0),
        budget: options.paging.budget(),
        min_len: options.min_len,
        max_len: options.max_len,
        import_rate: options.import_rate,
    })))
}

/// The options of JSCAN.
struct JScanOptions {
    paging: Paging,
    /// The index of the argument after QUEUE.
    queue: Option<usize>,
    states: JobStates,
    reply: JScanReply,
    filter: Option<Box<Filter>>,
}

static JSCAN_OPTIONS: [OptionRow<JScanOptions>; 6] = [
    OptionRow::<JScanOptions>::value("COUNT", "count", ArgType::Integer, COUNT_HELP, |options, value| {
        options.paging.set_count(value)
    })
    .replaceable(),
    OptionRow::flag("BUSYLOOP", "busyloop", BUSYLOOP_HELP, |options| options.paging.busy_loop = true),
    OptionRow::<JScanOptions>::index("QUEUE", "queue", "only jobs of this queue", |options, at| {
        options.queue = Some(at)
    })
    .replaceable(),
    OptionRow::value(
        "STATE",
        "state",
        ArgType::Text,
        "only jobs that are prepared, delayed, waiting, running or retrying, or retained outcomes that are succeeded, \
         failed, cancelled or expired; also done for all outcomes, working for running, and wait-repl, active, queued or acked",
        |options: &mut JScanOptions, value| {
            if options.states.insert(value) { Ok(()) } else { Err(CommandError::BadJobState) }
        },
    )
    .accumulating(),
    OptionRow::<JScanOptions>::value(
        "REPLY",
        "id|all",
        ArgType::Text,
        "return IDs (the default) or the fields of SHOW",
        |options, value| {
            options.reply = if value.eq_ignore_ascii_case(b"id") {
                JScanReply::Id
            } else if value.eq_ignore_ascii_case(b"all") {
                JScanReply::All
            } else {
                return Err(CommandError::BadReplyType);
            };
            Ok(())
        },
    )
    .replaceable(),
    OptionRow::value(
        "WHERE",
        "filter",
        ArgType::Text,
        "only jobs that match, such as \"region = eu AND total > 100\"",
        |options, value| {
            options.filter = Some(Box::new(arguments::only_filter(value, options.filter.as_deref())?));
            Ok(())
        },
    ),
];

static JSCAN_DOCS: [ArgDoc; 6] = options::docs(&JSCAN_OPTIONS);

fn parse_jscan(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    let mut options = JScanOptions {
        paging: Paging::START,
        queue: None,
        states: JobStates::default(),
        reply: JScanReply::Id,
        filter: None,
    };
    options::parse(&JSCAN_OPTIONS, &args, 1, &mut options, |options, word| options.paging.set_cursor(word))?;
    Ok(Request::Query(Query::JScan(JScan {
        cursor: options.paging.cursor.unwrap_or(0),
        budget: options.paging.budget(),
        queue: options.queue.map(|at| args.into_arg(at)),
        states: options.states,
        reply: options.reply,
        filter: options.filter,
    })))
}

#[cfg(test)]
mod tests {
    use crate::command::testing::check_parsing;

    fn qscan(cursor: &str, budget: &str, filters: [&str; 3]) -> String {
        let [min, max, rate] = filters;
        format!(
            "QScan {{ cursor: {cursor}, budget: {budget}, min_len: {min}, max_len: {max}, import_rate: {rate} }}"
        )
    }

    #[test]
    fn qscan_reads_options_and_cursor_in_any_order() {
        let none = ["None"; 3];
        for (line, expected) in [
            ("QSCAN", qscan("0", "Count(100)", none)),
            ("QSCAN 5", qscan("5", "Count(100)", none)),
            ("QSCAN ''", qscan("0", "Count(100)", none)),
            ("QSCAN -1", qscan("18446744073709551615", "Count(100)", none)),
            ("QSCAN COUNT 10 5", qscan("5", "Count(10)", none)),
            ("QSCAN 5 count 10", qscan("5", "Count(10)", none)),
            ("QSCAN COUNT -7", qscan("0", "Count(-7)", none)),
            ("QSCAN COUNT 0 COUNT 3", qscan("0", "Count(3)", none)),
            ("QSCAN BUSYLOOP", qscan("0", "BusyLoop", none)),
            ("QSCAN BUSYLOOP COUNT 1 7", qscan("7", "BusyLoop", none)),
            ("QSCAN MINLEN 5", qscan("0", "Count(100)", ["Some(5)", "None", "None"])),
            ("QSCAN MAXLEN 5", qscan("0", "Count(100)", ["None", "Some(5)", "None"])),
            ("QSCAN IMPORTRATE 1", qscan("0", "Count(100)", ["None", "None", "Some(1)"])),
            ("QSCAN MINLEN 5 MINLEN -1", qscan("0", "Count(100)", none)),
            ("QSCAN MINLEN -2", qscan("0", "Count(100)", ["Some(-2)", "None", "None"])),
        ] {
            check_parsing(line, &expected);
        }
    }

    #[test]
    fn a_word_that_is_no_option_is_the_cursor() {
        for (line, expected) in [
            ("QSCAN NOSUCH", "-ERR invalid cursor or option name"),
            ("QSCAN COUNT", "-ERR invalid cursor or option name"),
            ("QSCAN 5 COUNT", "-ERR syntax error"),
            ("QSCAN 5 6", "-ERR syntax error"),
            ("QSCAN 5 NOSUCH", "-ERR syntax error"),
            ("QSCAN COUNT x", "-ERR value is not an integer or out of range"),
            ("QSCAN MINLEN x", "-ERR value is not an integer or out of range"),
            ("QSCAN MAXLEN 1.5", "-ERR value is not an integer or out of range"),
            ("QSCAN IMPORTRATE x", "-ERR value is not an integer or out of range"),
            ("QSCAN x COUNT x", "-ERR invalid cursor or option name"),
            ("QSCAN QUEUE q", "-ERR invalid cursor or option name"),
            ("JSCAN NOSUCH", "-ERR invalid cursor or option name"),
            ("JSCAN QUEUE", "-ERR invalid cursor or option name"),
            ("JSCAN STATE", "-ERR invalid cursor or option name"),
            ("JSCAN 1 REPLY", "-ERR syntax error"),
            ("JSCAN MINLEN 5", "-ERR invalid cursor or option name"),
            ("JSCAN STATE over", "-ERR Invalid job state name"),
            ("JSCAN STATE ''", "-ERR Invalid job state name"),
            ("JSCAN REPLY both", "-ERR Invalid REPLY type, try ID or ALL"),
            ("JSCAN STATE over REPLY both", "-ERR Invalid job state name"),
            ("JSCAN COUNT x", "-ERR value is not an integer or out of range"),
        ] {
            check_parsing(line, expected);
        }
    }

    #[test]
    fn jscan_combines_states_and_keeps_the_last_of_other_options() {
        let jscan = |queue: &str, states: &str, reply: &str| {
            format!(
                "JScan {{ cursor: 0, budget: Count(100), queue: {queue}, states: JobStates({states}), reply: {reply} }}"
            )
        };
        for (line, expected) in [
            ("JSCAN", jscan("None", "0", "Id")),
            ("JSCAN QUEUE a QUEUE b", jscan("Some(\"b\")", "0", "Id")),
            ("JSCAN QUEUE ''", jscan("Some(\"\")", "0", "Id")),
            ("JSCAN QUEUE COUNT", jscan("Some(\"COUNT\")", "0", "Id")),
            ("JSCAN STATE queued", jscan("None", "4", "Id")),
            ("JSCAN STATE WAIT-REPL STATE acked STATE active", jscan("None", "11", "Id")),
            ("JSCAN REPLY all", jscan("None", "0", "All")),
            ("JSCAN REPLY ALL REPLY ID", jscan("None", "0", "Id")),
            ("JSCAN BUSYLOOP", jscan("None", "0", "Id").replace("Count(100)", "BusyLoop")),
            ("JSCAN QUEUE q 7", jscan("Some(\"q\")", "0", "Id").replace("cursor: 0", "cursor: 7")),
        ] {
            check_parsing(line, &expected);
        }
    }
}
