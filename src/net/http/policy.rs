//! Queue policies, topics and bindings, for the dashboard and the metrics.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::call::Call;
use super::caller::Caller;
use super::cluster::Queues;
use super::mailbox::Unavailable;
use super::response::Response;
use super::{App, json};
use crate::engine::internal::Binder;
use crate::engine::internal::{Reply, Request};
use crate::engine::{QConf, TopicRequest};
use crate::types::{EndReason, QueueFigures};

/// The most topics in one response.
const MAX_TOPICS: usize = 1000;

/// A list of the engine.
pub(in crate::net) enum Table {
    /// The fields that apply to a queue.
    Policy(Vec<u8>),
    Policies,
    Bindings,
}

pub(super) type Row = [Vec<u8>; 3];

impl Table {
    pub(in crate::net) fn request(&self) -> Request<'_> {
        match self {
            Table::Policy(queue) => Request::QConf(QConf::Get { queue, fields: Vec::new() }),
            Table::Policies => Request::QConf(QConf::List),
            Table::Bindings => Request::Topic(TopicRequest::List { topic: None }, Binder::Owner),
        }
    }

    pub(in crate::net) fn rows(reply: Option<&Reply>) -> Vec<Row> {
        let Some(Reply::Words(rows)) = reply else { return Vec::new() };
        rows.iter().filter_map(|row| row.first_chunk().cloned()).collect()
    }
}

struct Binding {
    topic: Vec<u8>,
    queue: Vec<u8>,
    filter: Vec<u8>,
}

/// The policy that applies to a queue, and the bindings from and to it.
pub(super) async fn of_queue(name: Vec<u8>, caller: &Caller, app: &App) -> Result<Value, Response> {
    let fields = app.event_loop.call(|to| Call::Table(Table::Policy(name.clone()), to)).await?;
    let fields = fields.iter().map(|[field, value, source]| {
        json!({ "field": json::bytes(field), "value": json::bytes(value), "source": json::bytes(source) })
    });
    let mut bindings = bindings(caller, app).await?;
    bindings.retain(|binding| binding.queue == name || covers(&binding.topic, &name));
    let bindings = bindings.iter().map(|Binding { topic, queue, filter }| {
        json!({ "topic": json::bytes(topic), "queue": json::bytes(queue), "filter": json::bytes(filter) })
    });
    Ok(json!({ "fields": fields.collect::<Value>(), "bindings": bindings.collect::<Value>() }))
}

/// Each topic with the number of jobs published to it, and its bound queues.
pub(super) async fn topics(caller: &Caller, app: &App) -> Result<Value, Response> {
    let queues = app.cluster_queues().await?.seen_by(&caller.user);
    let mut topics: BTreeMap<Vec<u8>, Vec<Value>> = BTreeMap::new();
    for Binding { topic, queue, filter } in bindings(caller, app).await? {
        let statistics = queues.get(&queue);
        topics.entry(topic).or_default().push(json!({
            "queue": json::bytes(&queue),
            "filter": json::bytes(&filter),
            "waiting": statistics.map(|queue| queue.len),
            "in": statistics.map(|queue| queue.jobs_in),
        }));
    }
    let total = topics.len();
    let rows = topics.into_iter().take(MAX_TOPICS).map(|(name, bindings)| {
        json!({ "name": json::bytes(&name), "published": published(&name, &queues), "bindings": bindings })
    });
    Ok(json!({ "now": queues.now.0, "total": total, "topics": rows.collect::<Value>() }))
}

fn published(topic: &[u8], queues: &Queues) -> u64 {
    let first = topic.strip_suffix(b"*").unwrap_or(topic);
    let rows = queues.rows[queues.rows.partition_point(|row| *row.name < *first)..].iter();
    let count = |row: &QueueFigures| row.ended.by(EndReason::Distributed);
    rows.take_while(|row| covers(topic, &row.name)).map(count).sum()
}

/// Whether jobs added to `name` are published to the topic.
fn covers(topic: &[u8], name: &[u8]) -> bool {
    topic.strip_suffix(b"*").map_or(topic == name, |prefix| name.starts_with(prefix))
}

/// The bindings that QBINDINGS would show the caller.
async fn bindings(caller: &Caller, app: &App) -> Result<Vec<Binding>, Response> {
    if caller.check_command("qbindings").is_err() {
        return Ok(Vec::new());
    }
    let rows = app.event_loop.call(|to| Call::Table(Table::Bindings, to)).await?.into_iter();
    let rows = rows.filter(|[topic, ..]| {
        caller.may(&Request::Topic(TopicRequest::List { topic: Some(topic) }, Binder::Owner))
    });
    Ok(rows.map(|[topic, queue, filter]| Binding { topic, queue, filter }).collect())
}

/// The queues that policies name as `dead-queue`.
pub(super) async fn dead_letter_queues(app: &App) -> Result<BTreeSet<Vec<u8>>, Unavailable> {
    let rows = match app.event_loop.call(|to| Call::Table(Table::Policies, to)).await {
        Err(Unavailable::Loading) => Vec::new(),
        rows => rows?,
    };
    let dead = rows.into_iter().filter(|[_, field, value]| field == b"dead-queue" && value != b"default");
    Ok(dead.map(|[.., name]| name).collect())
}
