//! The part of `stuck` that reports waiting jobs. `QSTAT … GLOBAL` says why they wait; this decides only when to report it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::node::Node;
use super::trouble::{Finding, LONG, MOST_QUEUES, bytes, number};
use super::{Fault, hint};
use crate::cli::format::{readable_line, shown_name, span};
use crate::client::connection::Address;
use crate::resp::Reply;
use crate::types::counted;

/// After how many seconds a job is reported if something holds it back that usually passes by itself.
const BRIEF: u64 = 10;
/// While a node is silent, each answer takes a second. The queues that are left after this time are reported without a reason.
const TIME_FOR_REASONS: Duration = Duration::from_secs(20);
/// How many queues are asked about in one pipeline. All their answers must arrive within `REPLY_TIMEOUT`.
const ASKED_AT_ONCE: usize = 4;

/// The waiting jobs of a queue, on all nodes.
#[derive(Default)]
struct Backlog {
    jobs: u64,
    /// The age of the oldest, in seconds.
    oldest: u64,
}

/// Finds the queues whose jobs are held back. The jobs of `dead` queues are meant to wait for an operator.
pub(super) fn held_queues(nodes: &mut [Node], dead: &BTreeSet<Vec<u8>>) -> Result<Vec<Finding>, Fault> {
    let mut backlogs = Vec::from_iter(backlogs(nodes)?);
    backlogs.retain(|(name, backlog)| backlog.jobs > 0 && !dead.contains(name));
    backlogs.sort_by_key(|(_, backlog)| Reverse(backlog.oldest));
    let (node, began, mut found) = (&mut nodes[0], Instant::now(), Vec::new());
    for queues in backlogs.chunks(ASKED_AT_ONCE) {
        let requests = Vec::from_iter(queues.iter().map(|(name, _)| vec![&b"QSTAT"[..], name, b"GLOBAL"]));
        let answers =
            if began.elapsed() < TIME_FOR_REASONS { node.request_many(&requests)? } else { Vec::new() };
        for (at, (name, backlog)) in queues.iter().enumerate() {
            let why = explain(backlog, answers.get(at), node.address());
            found.extend(why.map(|why| Finding { queue: shown_name(name), why }));
        }
    }
    Ok(found)
}

fn backlogs(nodes: &mut [Node]) -> Result<BTreeMap<Vec<u8>, Backlog>, Fault> {
    let mut backlogs: BTreeMap<Vec<u8>, Backlog> = BTreeMap::new();
    for node in nodes {
        let names = node.queue_names(MOST_QUEUES)?;
        for (name, stat) in names.iter().zip(node.queue_stats(&names)?) {
            let backlog = backlogs.entry(name.clone()).or_default();
            backlog.jobs += number(&stat, "len");
            backlog.oldest = backlog.oldest.max(number(&stat, "oldest"));
        }
    }
    Ok(backlogs)
}

/// Words the server's answer about a queue, unless its jobs have not waited long enough for that reason to matter.
fn explain(&Backlog { jobs, oldest }: &Backlog, answer: Option<&Reply>, address: &Address) -> Option<String> {
    let waits = format!("{}, the oldest for {}.", counted(jobs, "job waits", "jobs wait"), span(oldest));
    let Some(answer) = answer else {
        return Some(format!("{waits} There was no time to ask why, since the nodes answer slowly."));
    };
    let (reason, holder) = (bytes(answer, "wait-reason"), bytes(answer, "wait-on"));
    let (patience, advice) = match reason {
        b"pause" => (0, Some(("To let them go:", vec![&b"PAUSE"[..], holder, b"none", b"BCAST"]))),
        b"no-worker" => (0, None),
        b"limit" => (BRIEF, Some(("See", vec![&b"LIMIT"[..], b"GET", holder]))),
        b"group" => (BRIEF, Some(("See", vec![&b"SHOW"[..], holder, b"GLOBAL"]))),
        b"" | b"jobs-ahead" | b"delivery" => (LONG, None),
        _ => (BRIEF, None),
    };
    let sentence = match readable_line(bytes(answer, "wait-text")) {
        text if text.is_empty() => "The server gives no reason".to_owned(),
        text => text,
    };
    let advice = advice.filter(|_| !holder.is_empty());
    let advice = advice.map(|(lead, words)| format!(" {lead} {}", hint::for_prompt(address, &words)));
    (oldest >= patience)
        .then(|| format!("{waits} {}.{}", sentence.trim_end_matches('.'), advice.unwrap_or_default()))
}
