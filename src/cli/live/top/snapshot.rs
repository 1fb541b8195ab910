//! The result of one poll, as rows to sort and display.

use super::super::queues::{Total, totals};
use super::super::stat::{number, rate, state};
use super::super::view::{Place, View};
use crate::cli::cluster::short;
use crate::cli::format::{shown_name, span};
use crate::types::counted;

/// A snapshot of the cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct Snapshot {
    pub(super) nodes: Vec<NodeRow>,
    pub(super) queues: Vec<QueueRow>,
}

/// The formatted table row of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NodeRow {
    pub(super) cells: Vec<String>,
    /// Whether the node's state is `ok`.
    pub(super) is_well: bool,
}

/// A queue on all nodes.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct QueueRow {
    pub(super) name: String,
    pub(super) total: Total,
}

/// A column of a table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Column {
    pub(super) title: &'static str,
    /// If the terminal is too narrow, the column with priority 1 is dropped first. One without a priority stays.
    pub(super) drop_priority: Option<u8>,
}

pub(super) const NODE_COLUMNS: [Column; 11] = [
    Column { title: "Node", drop_priority: None },
    Column { title: "ID", drop_priority: Some(1) },
    Column { title: "State", drop_priority: None },
    Column { title: "Jobs", drop_priority: Some(9) },
    Column { title: "Queued", drop_priority: Some(5) },
    Column { title: "Active", drop_priority: Some(3) },
    Column { title: "Memory", drop_priority: Some(8) },
    Column { title: "AOF", drop_priority: Some(2) },
    Column { title: "Clients", drop_priority: Some(4) },
    Column { title: "Cmd/s", drop_priority: Some(6) },
    Column { title: "Links", drop_priority: Some(7) },
];

pub(super) const QUEUE_COLUMNS: [Column; 11] = [
    Column { title: "Queue", drop_priority: None },
    Column { title: "Jobs", drop_priority: None },
    Column { title: "Flight", drop_priority: Some(5) },
    Column { title: "In/s", drop_priority: Some(8) },
    Column { title: "Out/s", drop_priority: Some(9) },
    Column { title: "Oldest", drop_priority: Some(6) },
    Column { title: "Blocked", drop_priority: Some(4) },
    Column { title: "Dead", drop_priority: Some(7) },
    Column { title: "Nodes", drop_priority: Some(1) },
    Column { title: "Groups", drop_priority: Some(2) },
    Column { title: "Held by", drop_priority: Some(3) },
];

impl Snapshot {
    pub(super) fn of(view: &View) -> Snapshot {
        let queues = totals(&view.places).into_iter();
        Snapshot {
            nodes: view.places.iter().map(node).collect(),
            queues: queues.map(|(name, total)| QueueRow { name: shown_name(&name), total }).collect(),
        }
    }
}

fn node(place: &Place) -> NodeRow {
    let state = state(place);
    let count = |field: &str| place.number(field).map_or("-".to_string(), |number| number.to_string());
    let last = place.last.as_ref();
    let text = |field: &str| last.and_then(|sample| sample.text(field)).unwrap_or("-").to_string();
    let memory = match (place.number("used_memory"), place.number("maxmemory")) {
        (Some(used), Some(max @ 1..)) => format!("{} {}%", text("used_memory_human"), used * 100 / max),
        _ => text("used_memory_human"),
    };
    let aof = match place.number("aof_current_size") {
        Some(bytes @ 1..) => format!("{} {} MB", text("aof_state"), bytes.div_ceil(1_000_000)),
        _ => text("aof_state"),
    };
    NodeRow {
        is_well: state == "ok",
        cells: vec![
            place.address.to_string(),
            short(&place.id).to_string(),
            state,
            count("registered_jobs"),
            count("jobs_queued"),
            count("jobs_active"),
            memory,
            aof,
            format!("{} ({} blocked)", count("connected_clients"), count("blocked_clients")),
            rate(place.rate("total_commands_processed")),
            // The other nodes that it is linked to, out of those that it knows.
            last.map_or("-".to_string(), |sample| format!("{}/{}", sample.links.0, sample.links.1)),
        ],
    }
}

/// The cells of a queue, in the order of `QUEUE_COLUMNS`.
pub(super) fn queue_cells(row: &QueueRow) -> Vec<String> {
    let total = &row.total;
    vec![
        row.name.clone(),
        total.jobs.to_string(),
        number(total.in_flight),
        rate(total.into),
        rate(total.out),
        total.oldest.filter(|_| total.jobs > 0).map_or("-".to_string(), span),
        total.waiting.to_string(),
        total.dead.to_string(),
        total.nodes.to_string(),
        if total.groups == 0 { String::new() } else { total.groups.to_string() },
        // The column "Held by": what keeps the jobs from workers, which is groups, limits or a pause.
        if total.paused == 0 {
            total.held_by.unwrap_or_default().to_string()
        } else {
            format!("pause on {}", counted(total.paused, "node", "nodes"))
        },
    ]
}
