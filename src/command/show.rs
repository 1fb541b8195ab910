//! The specification and parser of SHOW, and the KEY form that it shares with CANCEL.

use super::arguments;
use super::error::CommandError;
use super::job::ID;
use super::spec::{ArgDoc, ArgType, Arity, CommandSpec, Flags, Group, Repeats, Runs};
use crate::engine::{JobKey, KeyRequest, Query, QueueRequest, Request, ShowGlobal, ShowPurpose};
use crate::types::Args;

pub(super) const SHOW: CommandSpec = CommandSpec {
    name: "show",
    arity: Arity::Exactly(2),
    beyond: 7,
    flags: Flags::READONLY.union(Flags::FAST),
    group: Group::Jobs,
    summary: "Returns this node's state of a job, or with GLOBAL its status in the cluster. Null if it is unknown.",
    args: &[ID.into_optional()],
    options: &[WITH_WORKER, WITH_HISTORY, IN_CLUSTER, FOLLOW, BRIEF, KEY_FORM],
    runs: Runs::InEngine(parse_show),
    ..CommandSpec::BASE
};

const WITH_WORKER: ArgDoc = ArgDoc {
    token: Some("WORKER"),
    ..ArgDoc::optional("worker", ArgType::Flag, "include the worker that has the job")
};

const WITH_HISTORY: ArgDoc = ArgDoc {
    token: Some("HISTORY"),
    ..ArgDoc::optional("history", ArgType::Flag, "include the first and the last four failed attempts")
};

const IN_CLUSTER: ArgDoc = ArgDoc {
    token: Some("GLOBAL"),
    ..ArgDoc::optional("global", ArgType::Flag, "ask the node that knows best, and include the status")
};

const FOLLOW: ArgDoc = ArgDoc {
    token: Some("FOLLOW"),
    ..ArgDoc::optional(
        "follow",
        ArgType::Flag,
        "with GLOBAL: show the latest job that redrives have made of it",
    )
};

const BRIEF: ArgDoc = ArgDoc {
    token: Some("BRIEF"),
    ..ArgDoc::optional(
        "brief",
        ArgType::Flag,
        "with GLOBAL: leave out the body, and count the members instead of listing them",
    )
};

/// Documents `KEY queue key`, which identifies a job by its deduplication key instead of its ID.
pub(super) const KEY_FORM: ArgDoc = ArgDoc {
    name: "queue key",
    kind: ArgType::Text,
    token: Some("KEY"),
    optional: true,
    repeats: Repeats::Never,
    summary: "instead of an ID, the job's queue and DEDUP key; works on any node",
};

/// Whether the command has the form `KEY queue key`.
pub(super) fn is_key_form(args: &Args<'_>) -> bool {
    args.len() == 4 && args.at(1).eq_ignore_ascii_case(b"KEY")
}

/// Returns the queue and the key of a command for which [`is_key_form`] is true.
pub(super) fn queue_and_key(args: Args<'_>) -> (&[u8], &[u8]) {
    let mut words = args.list_from(2).iter();
    (words.next().unwrap_or_default(), words.next().unwrap_or_default())
}

fn parse_show(args: Args<'_>) -> Result<Request<'_>, CommandError> {
    if is_key_form(&args) {
        let (queue, key) = queue_and_key(args);
        return Ok(Request::Key(KeyRequest::Show { queue, key }));
    }
    // The options follow the ID or the key, or stand between SHOW and KEY as in the command's syntax.
    let key_at = (1..args.len().saturating_sub(2)).find(|at| args.at(*at).eq_ignore_ascii_case(b"KEY"));
    let name = key_at.map_or(1..2, |at| at..at + 3);
    let has = |option: &[u8]| {
        (1..args.len()).any(|at| !name.contains(&at) && args.at(at).eq_ignore_ascii_case(option))
    };
    let [worker, history, global] = [&b"WORKER"[..], b"HISTORY", b"GLOBAL"].map(has);
    let [follows, brief] = [&b"FOLLOW"[..], b"BRIEF"].map(|option| global && has(option));
    if args.len()
        != 1 + name.len()
            + [worker, history, global, follows, brief].into_iter().map(usize::from).sum::<usize>()
    {
        return Err(CommandError::WrongArity("show"));
    }
    let key = key_at.map(|at| JobKey { queue: args.at(at + 1).into(), key: args.at(at + 2).into() });
    let id = if key.is_none() { arguments::job_id(args.at(1))? } else { None };
    // A key may belong to a job of any node.
    if !global && key.is_none() {
        return Ok(Request::Query(Query::Show { id, worker, history }));
    }
    let purpose = if brief { ShowPurpose::Brief } else { ShowPurpose::Whole };
    let show = ShowGlobal { purpose, key, id, worker, history, follows, restriction: None };
    Ok(Request::Queue(QueueRequest::ShowGlobal(Box::new(show))))
}
