//! Parses the bulk operations ENQUEUE IN and CANCEL IN, which apply to all jobs that match a search.

use std::collections::BTreeSet;

use super::arguments;
use super::error::CommandError;
use super::options::{self, OptionRow};
use super::spec::{ArgDoc, ArgType};
use crate::engine::{JobStates, Order, QueueRequest, Request};
use crate::types::criteria::{Criteria, MAX_SEARCH_IDS, MAX_SEARCH_TEXT};
use crate::types::search::Search;
use crate::types::{Args, JobId, error_text, failure};

/// Documents the IN form of both commands.
pub(super) const IN_FORM: ArgDoc = ArgDoc {
    token: Some("IN"),
    ..ArgDoc::optional(
        "queue STATE state",
        ArgType::Text,
        "all waiting, delayed, running, retrying or failed jobs of a queue, or of a prefix followed by *, on all nodes; \
         CANCEL also takes any, for all but the failed; working means running, and dead means failed; \
         append FIND text to search IDs, keys, attributes, last errors and the start of bodies, \
         or CONTAINS text, WHERE filter, ERROR exception or IDS id,id,…",
    )
};

#[derive(Default)]
struct InOptions {
    states: JobStates,
    /// Whether STATE is `failed` or `dead`, which selects the queue's dead letters instead of `states`.
    dead: bool,
    criteria: Criteria,
}

static OPTIONS: [OptionRow<InOptions>; 6] = [
    OptionRow::value("STATE", "state", ArgType::Text, "the state in which they are", |options, value| {
        let known = [b"waiting".as_slice(), b"queued", b"delayed", b"retrying", b"running", b"working"];
        options.dead = value.eq_ignore_ascii_case(b"failed") || value.eq_ignore_ascii_case(b"dead");
        let is_known = known.iter().any(|word| value.eq_ignore_ascii_case(word));
        let is_any = value.eq_ignore_ascii_case(b"any");
        options.states = if is_any { JobStates::ANY } else { JobStates::default() };
        if options.dead || is_any || (is_known && options.states.insert(value)) {
            Ok(())
        } else {
            Err(CommandError::BadOrderState)
        }
    }),
    OptionRow::value("FIND", "text", ArgType::Text, "what they contain", |options, value| {
        options.criteria.find = search_text(value)?;
        Ok(())
    }),
    OptionRow::value("CONTAINS", "text", ArgType::Text, "like FIND, in whole bodies", |options, value| {
        if value.len() > MAX_SEARCH_TEXT {
            return Err(CommandError::SearchTextTooLong);
        }
        options.criteria.contains = search_text(value)?;
        Ok(())
    }),
    OptionRow::value("WHERE", "filter", ArgType::Text, "a filter that they pass", |options, value| {
        options.criteria.filter = arguments::filter(value)?.text().to_vec();
        Ok(())
    }),
    OptionRow::value(
        "ERROR",
        "exception",
        ArgType::Text,
        "their last error, apart from values",
        |options, value| {
            options.criteria.error = failure::pattern(error_text::summary(value));
            // An empty pattern would select all jobs.
            if options.criteria.error.is_empty() { Err(CommandError::BlankError) } else { Ok(()) }
        },
    ),
    OptionRow::value("IDS", "list", ArgType::Text, "their IDs, separated by commas", |options, value| {
        options.criteria.ids = id_list(value)?;
        Ok(())
    }),
];

/// Parses IDs that are separated by commas, and returns each once.
fn id_list(text: &[u8]) -> Result<Vec<JobId>, CommandError> {
    let ids = text.split(|byte| *byte == b',').take(MAX_SEARCH_IDS + 1).map(JobId::parse);
    let mut ids: Vec<JobId> = ids.collect::<Result<_, _>>().map_err(|_| CommandError::BadJobId)?;
    if ids.len() > MAX_SEARCH_IDS {
        return Err(CommandError::TooManySearchIds);
    }
    let mut seen = BTreeSet::new();
    ids.retain(|id| seen.insert(*id));
    Ok(ids)
}

/// Refuses an empty text, as from an unset shell variable, which would select all jobs.
fn search_text(text: &[u8]) -> Result<Vec<u8>, CommandError> {
    if text.is_empty() { Err(CommandError::EmptySearchText) } else { Ok(text.to_vec()) }
}

/// Parses the IN form of a command. `order` says whether to queue or to end the jobs. Returns `None` if the
/// first argument is not IN, a word that cannot be mistaken for a job ID.
pub(super) fn parse<'a>(args: &Args<'a>, order: Order) -> Result<Option<Request<'a>>, CommandError> {
    if !args.get(1).is_some_and(|word| word.eq_ignore_ascii_case(b"IN")) {
        return Ok(None);
    }
    let queue = args.get(2).ok_or(CommandError::Syntax)?.to_vec();
    let mut found = InOptions::default();
    options::parse(&OPTIONS, args, 3, &mut found, options::refuse)?;
    options::refuse_repeats(args, 3)?;
    if !found.dead && found.states == JobStates::default()
        || order == Order::Queue && found.states == JobStates::ANY
    {
        return Err(CommandError::BadOrderState);
    }
    // All bodies would be searched in one batch, without the usual limit.
    let has_other_conditions = found.criteria.len() > size_of_val(&found.criteria.ids[..]);
    if !found.criteria.ids.is_empty() && has_other_conditions {
        return Err(CommandError::IdsWithConditions);
    }
    let search = Search {
        queue: (queue != b"*").then_some(queue),
        dead: found.dead,
        states: found.states.bits(),
        criteria: found.criteria,
        ..Search::default()
    };
    Ok(Some(Request::Queue(QueueRequest::Order { order, search: Box::new(search), restriction: None })))
}

#[cfg(test)]
mod tests {
    use super::super::testing::check_parsing;

    #[test]
    fn a_condition_that_cannot_be_read_is_refused() {
        let line = format!("CANCEL IN q STATE dead CONTAINS {}", "x".repeat(4097));
        check_parsing(&line, "-ERR CONTAINS takes at most 4096 bytes");
        check_parsing("CANCEL IN q STATE dead WHERE a=", "-ERR the filter lacks a value at its end");
    }

    #[test]
    fn a_list_has_at_most_200_ids_and_no_other_condition() {
        let line = |ids| {
            format!(
                "CANCEL IN q STATE dead IDS {}",
                vec!["D-d4b00577-BCslPUWLwDHs4w7On7XFOoD4-05a1"; ids].join(",")
            )
        };
        check_parsing(&line(200), "End q dead \"\"");
        check_parsing(&line(201), "-ERR IDS takes at most 200 IDs");
        check_parsing(&(line(1) + " FIND a"), "-ERR IDS takes no other condition than STATE");
        check_parsing(&(line(1) + ","), "-BADID Invalid Job ID format.");
    }

    #[test]
    fn an_option_of_a_bulk_command_is_not_overridden() {
        for (line, token) in [
            ("CANCEL IN q STATE waiting CONTAINS ann contains mail", "CONTAINS"),
            ("ENQUEUE IN q STATE dead FIND ann FIND mail", "FIND"),
            ("CANCEL IN q STATE dead STATE waiting", "STATE"),
            ("MOVE q other COUNT 1 COUNT 9", "COUNT"),
            ("REPLAY q INTO a INTO b", "INTO"),
        ] {
            check_parsing(line, &format!("-ERR {token} is given twice, with different values"));
        }
    }

    #[test]
    fn the_state_must_be_named() {
        check_parsing("ENQUEUE IN q STATE retrying", "Queue q retrying \"\"");
        check_parsing("cancel in * find 7 state dead", "End * dead \"7\"");
        check_parsing("CANCEL IN q STATE running", "End q working \"\"");
        check_parsing("ENQUEUE IN q STATE FAILED", "Queue q dead \"\"");
        for line in [
            "ENQUEUE IN q",
            "CANCEL IN q STATE succeeded",
            "CANCEL IN q STATE done",
            "CANCEL IN q STATE active",
            "ENQUEUE IN q STATE any",
        ] {
            check_parsing(
                line,
                "-ERR STATE must be waiting, delayed, running, retrying or failed, or for CANCEL also any",
            );
        }
        check_parsing("ENQUEUE IN q STATE dead now", "-ERR syntax error");
    }
}
