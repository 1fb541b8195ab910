//! `--stat`: periodically prints the rates of each node and queue.
//!
//! A `Place` is one node with its last two polls, and a `Total` is one queue summed over all nodes. `--top`
//! and `--watch` reuse the formatting functions.

use std::io::{self, IsTerminal as _, Write as _};

use serde_json::{Value, json};

use super::queues::{Total, totals};
use super::view::{Asked, MOST_QUEUES, Place, View};
use crate::cli::Exit;
use crate::cli::cluster::{Cluster, Fault, short};
use crate::cli::columns::{Shape, lines, terminal_width};
use crate::cli::format::{json_text, shown_name, span};
use crate::cli::pace::Pace;
use crate::types::counted;

/// How many queues the table shows; JSON has all.
const QUEUES_SHOWN: usize = 15;

const NODES: Shape<10> = Shape {
    header: ["node", "id", "state", "jobs", "queued", "memory", "clients", "blocked", "commands/s", "links"],
    text_columns: 3,
    dispensable: &[1, 9, 4, 6, 8, 7, 5, 3],
};
const QUEUES: Shape<10> = Shape {
    header: ["queue", "paused", "jobs", "in-flight", "in/s", "out/s", "oldest", "blocked", "dead", "nodes"],
    text_columns: 2,
    dispensable: &[9, 7, 3, 1, 6, 8, 4, 5],
};

pub(super) fn run(cluster: Cluster, pace: &mut Pace, as_json: bool) -> Result<Exit, Fault> {
    let mut view = View::open(cluster, Asked::Queues)?;
    let clear = io::stdout().is_terminal() && !as_json;
    while pace.wait() {
        view.refresh();
        let text =
            if as_json { format!("{}\n", object(&view)) } else { tables(&view, clear, terminal_width()) };
        let mut stdout = io::stdout().lock();
        stdout.write_all(text.as_bytes())?;
        stdout.flush()?;
    }
    Ok(if view.all_reachable() { Exit::Success } else { Exit::Refused })
}

/// Formats one report. With `clear`, it begins by clearing the screen.
fn tables(view: &View, clear: bool, width: Option<usize>) -> String {
    let mut text = lines(&NODES, &view.places.iter().map(node_row).collect::<Vec<_>>(), width);
    text.push(String::new());
    let totals = totals(&view.places);
    let mut rows: Vec<(&Vec<u8>, &Total)> = totals.iter().collect();
    let count = rows.len();
    // Active queues first, then long ones.
    let moves = |total: &Total| total.into.unwrap_or(0.0) + total.out.unwrap_or(0.0);
    rows.sort_by(|(_, a), (_, b)| moves(b).total_cmp(&moves(a)).then(b.jobs.cmp(&a.jobs)));
    rows.truncate(QUEUES_SHOWN);
    text.extend(lines(
        &QUEUES,
        &rows.into_iter().map(|(name, total)| queue_row(name, total)).collect::<Vec<_>>(),
        width,
    ));
    if count > QUEUES_SHOWN {
        text.push(format!("... and {}", counted(count - QUEUES_SHOWN, "more queue", "more queues")));
    }
    for place in
        view.places.iter().filter(|place| place.number("registered_queues") > Some(MOST_QUEUES as u64))
    {
        text.push(format!("{} has more queues than the {MOST_QUEUES} that are looked at", place.address));
    }
    text.push(String::new());
    // On a terminal, redraw the screen. Otherwise append each report to the output.
    let start = if clear { "\x1b[H\x1b[2J" } else { "" };
    format!("{start}{}\n", text.join("\n"))
}

fn node_row(place: &Place) -> Vec<String> {
    let count = |field: &str| place.number(field).map_or("-".to_string(), |number| number.to_string());
    let last = place.last.as_ref();
    vec![
        place.address.to_string(),
        short(&place.id).to_string(),
        state(place),
        count("registered_jobs"),
        count("jobs_queued"),
        last.and_then(|sample| sample.text("used_memory_human")).unwrap_or("-").to_string(),
        count("connected_clients"),
        count("blocked_clients"),
        rate(place.rate("total_commands_processed")),
        last.map_or("-".to_string(), |sample| format!("{}/{}", sample.links.0, sample.links.1)),
    ]
}

/// Returns the node's problems and flags, separated by commas, or `ok` if it has none.
pub(super) fn state(place: &Place) -> String {
    let Some(last) = &place.last else { return "unreachable".to_string() };
    let loading = last.number("loading") > 0;
    let broken = last.text("aof_last_write_status").is_some_and(|status| status != "ok");
    let states = [(loading, "loading"), (broken, "aof-failing")];
    let mut words: Vec<&str> = states.iter().filter(|(holds, _)| *holds).map(|(_, word)| *word).collect();
    words.extend(last.flags.iter().map(String::as_str));
    if words.is_empty() { "ok".to_string() } else { words.join(",") }
}

fn queue_row(name: &[u8], total: &Total) -> Vec<String> {
    vec![
        shown_name(name),
        if total.paused == 0 { "-".to_string() } else { format!("{}/{}", total.paused, total.nodes) },
        total.jobs.to_string(),
        number(total.in_flight),
        rate(total.into),
        rate(total.out),
        total.oldest.filter(|_| total.jobs > 0).map_or("-".to_string(), span),
        total.waiting.to_string(),
        total.dead.to_string(),
        total.nodes.to_string(),
    ]
}

/// Formats an optional number, with `-` if the server does not report it.
pub(super) fn number(number: Option<u64>) -> String {
    number.map_or("-".to_string(), |number| number.to_string())
}

/// Formats a rate, with one decimal if it is between 0 and 10.
pub(super) fn rate(rate: Option<f64>) -> String {
    match rate {
        None => "-".to_string(),
        Some(rate) if rate < 10.0 && rate > 0.0 => format!("{rate:.1}"),
        Some(rate) => format!("{rate:.0}"),
    }
}

fn object(view: &View) -> Value {
    let nodes = view.places.iter().map(|place| {
        json!({
            "address": place.address.to_string(),
            "id": place.id,
            "state": state(place),
            "fault": place.fault,
            "jobs": place.number("registered_jobs"),
            "jobs_queued": place.number("jobs_queued"),
            "used_memory": place.number("used_memory"),
            "clients": place.number("connected_clients"),
            "clients_waiting": place.number("blocked_clients"),
            "commands_per_second": place.rate("total_commands_processed"),
            "links": place.last.as_ref().map(|sample| sample.links.0),
        })
    });
    let totals = totals(&view.places);
    let queues: Vec<Value> = totals.iter().map(|(name, total)| queue_object(name, total)).collect();
    json!({ "nodes": nodes.collect::<Vec<_>>(), "queues": queues })
}

pub(super) fn queue_object(name: &[u8], total: &Total) -> Value {
    json!({
        "queue": json_text(name),
        "jobs": total.jobs,
        "jobs_in_flight": total.in_flight,
        "in_per_second": total.into,
        "out_per_second": total.out,
        "oldest_seconds": total.oldest.filter(|_| total.jobs > 0),
        "clients_waiting": total.waiting,
        "dead": total.dead,
        "nodes": total.nodes,
        "nodes_paused": total.paused,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_and_rates_are_abbreviated() {
        for (seconds, text) in [(0, "0s"), (59, "59s"), (200, "3m20s"), (7500, "2h05m"), (273_600, "3d04h")] {
            assert_eq!(span(seconds), text);
        }
        for (number, text) in [(None, "-"), (Some(0.0), "0"), (Some(0.25), "0.2"), (Some(1234.6), "1235")] {
            assert_eq!(rate(number), text);
        }
    }
}
