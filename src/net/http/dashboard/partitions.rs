//! Lets the dashboard show the partitions of a task, the queues `TASK/KEY`, as one queue `TASK/*`.
//!
//! The server does not know which tasks are partitioned, so it *folds* many queues whose names agree up to their last
//! slash.

use std::borrow::Cow;
use std::collections::BTreeMap;

use percent_encoding::percent_decode;

use crate::net::http::caller::Caller;
use crate::types::QueueFigures;
use crate::types::text_search::Needle;

/// The queue list folds at least this many queues. Fewer may well be different tasks with a common `queue_prefix`.
pub(super) const MIN_LISTED: usize = 20;
/// The same for queues with failures, where each cause keeps its row.
pub(super) const MIN_FAILING: usize = 4;

/// Whether `name` is that of the queue, or a prefix of it followed by `*`.
pub(super) fn covers(name: &[u8], queue: &[u8]) -> bool {
    name.strip_suffix(b"*").map_or(name == queue, |prefix| queue.starts_with(prefix))
}

/// Whether some queue is covered by both names.
pub(super) fn overlap(a: &[u8], b: &[u8]) -> bool {
    covers(a, b) || covers(b, a)
}

/// Returns a queue's name up to and including its last slash.
pub(super) fn prefix_of(queue: &[u8]) -> Option<&[u8]> {
    queue.iter().rposition(|byte| *byte == b'/').map(|at| &queue[..=at])
}

/// Returns the prefixes that at least `min` of these distinct names have, and that the caller may search.
pub(super) fn shared_prefixes<'a>(
    names: impl IntoIterator<Item = &'a [u8]>,
    min: usize,
    caller: &Caller,
) -> Vec<&'a [u8]> {
    let (mut counts, mut taken) = (BTreeMap::<&[u8], usize>::new(), Vec::new());
    for name in names {
        if let Some(prefix) = prefix_of(name) {
            *counts.entry(prefix).or_default() += 1;
            taken.extend((&name[prefix.len()..] == b"*").then_some(prefix));
        }
    }
    // `shop/*` would also select the queues of `shop/sync/`, and a queue may be named `shop/*` itself.
    let is_exact = |prefix: &[u8]| {
        let next = counts.range(prefix..).nth(1);
        !(taken.contains(&prefix) || next.is_some_and(|(next, _)| next.starts_with(prefix)))
    };
    let shared = counts.iter().filter(|(_, count)| **count >= min).map(|(prefix, _)| *prefix);
    shared.filter(|prefix| is_exact(prefix) && caller.user.may_read(&pattern(prefix))).collect()
}

/// Returns the one of the sorted `prefixes` under which a queue is folded.
pub(super) fn folded_under<'a>(queue: &'a [u8], prefixes: &[&[u8]]) -> Option<&'a [u8]> {
    prefix_of(queue).filter(|prefix| prefixes.binary_search(prefix).is_ok())
}

pub(super) fn pattern(prefix: &[u8]) -> Vec<u8> {
    [prefix, b"*"].concat()
}

/// Returns whether a queue's name has the text: as it is, with the key of a partition percent-decoded, or as the
/// dashboard shows it.
pub(super) fn has_text(queue: &[u8], needle: &Needle) -> bool {
    let (task, key) = queue.split_at(prefix_of(queue).map_or(0, <[u8]>::len));
    let is_quoted = |[open, close]: [&str; 2]| {
        needle.is_in(&[task, open.as_bytes(), &Cow::from(percent_decode(key)), close.as_bytes()].concat())
    };
    let is_decoded = || {
        needle.is_in(&Cow::from(percent_decode(queue)))
            || [["“", "”"], ["\"", "\""]].into_iter().any(is_quoted)
    };
    needle.is_in(queue)
        || (queue.contains(&b'%') && is_decoded())
        || (str::from_utf8(queue).is_err() && needle.is_in(queue.escape_ascii().to_string().as_bytes()))
}

/// The statistics of all queues under a prefix.
pub(super) struct Sum {
    /// It has the name `PREFIX*`, and is paused on as many nodes as all its queues are.
    pub(super) figures: QueueFigures,
    pub(super) queues: usize,
    /// How many of the queues are paused.
    pub(super) paused: usize,
}

impl Sum {
    /// `rows` are sorted by name.
    pub(super) fn of(prefix: &[u8], rows: &[QueueFigures]) -> Sum {
        let from = &rows[rows.partition_point(|row| *row.name < *prefix)..];
        let rows = &from[..from.partition_point(|row| row.name.starts_with(prefix))];
        let mut figures = QueueFigures { name: pattern(prefix).into(), ..QueueFigures::default() };
        rows.iter().for_each(|row| figures.add(row));
        figures.len = figures.len.saturating_sub(figures.letters);
        // A worker that waits for the prefix is counted in each of its queues.
        figures.blocked = rows.iter().map(|row| row.blocked).max().unwrap_or(0);
        figures.paused_in = rows.iter().map(|row| row.paused_in).min().unwrap_or(0);
        figures.paused_out = rows.iter().map(|row| row.paused_out).min().unwrap_or(0);
        let paused = rows.iter().filter(|row| row.paused_in + row.paused_out > 0).count();
        Sum { figures, queues: rows.len(), paused }
    }
}

/// Returns the queues with failed jobs, with one sum for the partitions of a task.
pub(super) fn failing(rows: &[QueueFigures], caller: &Caller) -> Vec<QueueFigures> {
    let failing = || rows.iter().filter(|row| row.dead + row.retrying > 0);
    let prefixes = shared_prefixes(failing().map(|row| &*row.name), MIN_FAILING, caller);
    let single = failing().filter(|row| folded_under(&row.name, &prefixes).is_none()).cloned();
    single.chain(prefixes.iter().map(|prefix| Sum::of(prefix, rows).figures)).collect()
}
