//! Limits in the dashboard: which shared limits there are, and the use of a limit as `LIMIT GET` reports it.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::cluster::Queues;
use super::policy::Outline;
use super::{actions, json, partitions, queries};
use crate::net::http::App;
use crate::net::http::caller::Caller;
use crate::net::http::response::Response;
use crate::resp::Reply;
use crate::types::text_search::Needle;

/// How many limits the queue list names.
const LIMITS_SHOWN: usize = 20;

const FIELDS: [&str; 12] = [
    "rate",
    "cost-rate",
    "in-flight",
    "burst",
    "weight",
    "rate-level",
    "cost-level",
    "running",
    "calls",
    "cost",
    "active-queues",
    "waiting-queues",
];

/// Returns the values and the use of a limit, or null for `limit` if the name has none.
pub(super) async fn usage(name: &[u8], caller: &Caller, app: &App) -> Result<Value, Response> {
    let reply = queries::ask(&[b"LIMIT", b"GET", name], caller, app).await;
    if let Reply::Error(text) = &reply {
        return Err(actions::refusal(text));
    }
    let list = |name| queries::field(&reply, name).and_then(Reply::elements).unwrap_or_default().iter();
    let mut limit = queries::values(&reply, "", &FIELDS);
    limit["queues"] = list("queues")
        .map(|queue| queries::values(queue, "", &["name", "running", "calls", "cost", "waiting"]))
        .collect();
    let outline = app.policy_outline().await?;
    let tasks = outline.tasks_of(name).filter(|task| caller.user.may_read(task));
    Ok(
        json!({ "limit": (!reply.is_nil()).then_some(limit), "tasks": tasks.map(json::bytes).collect::<Value>() }),
    )
}

/// Names the shared limits that match a search of the queue list. A search also finds their customers.
pub(super) fn matching(find: &[u8], outline: &Outline, all: &Queues, caller: &Caller) -> Value {
    let mut names: BTreeSet<Vec<u8>> = outline.limit_users.iter().map(|(limit, _)| limit.clone()).collect();
    if !find.is_empty() {
        for (limit, task) in &outline.limit_users {
            let prefix = [task, &b"/"[..]].concat();
            let from = all.rows[all.rows.partition_point(|row| *row.name < *prefix)..].iter();
            let keys = from.map_while(|row| row.name.strip_prefix(&prefix[..]));
            names.extend(keys.map(|key| [limit, &b"/"[..], key].concat()));
        }
    }
    let needle = Needle::new(find);
    let found = names.iter().filter(|name| partitions::has_text(name, &needle) && caller.user.may_read(name));
    found.take(LIMITS_SHOWN).map(|name| json::bytes(name)).collect()
}
