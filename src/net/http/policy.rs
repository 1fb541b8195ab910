//! Queue policies, topics and bindings, for the dashboard and the metrics.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::caller::Caller;
use super::cluster::Queues;
use super::response::Response;
use super::{App, json};
use crate::engine::internal::{Reply, Request};
use crate::engine::{QConf, TopicRequest};
use crate::net::server::Server;
use crate::types::{EndReason, QueueFigures};

/// The most topics in one response.
const MAX_TOPICS: usize = 1000;

struct Binding {
    topic: Vec<u8>,
    queue: Vec<u8>,
    filter: Vec<u8>,
}

/// The policy that applies to a queue, and the bindings from and to it.
pub(super) async fn of_queue(name: Vec<u8>, caller: &Caller, app: &App) -> Result<Value, Response> {
    let queue = name.clone();
    let get = move |server: &mut Server| {
        triples(server.query(Request::QConf(QConf::Get { queue: &queue, fields: Vec::new() })))
    };
    let fields = app.event_loop.call_loaded(get).await?;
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
    let list =
        |server: &mut Server| triples(server.query(Request::Topic(TopicRequest::List { topic: None })));
    let rows = app.event_loop.call_loaded(list).await?.into_iter();
    let rows =
        rows.filter(|[topic, ..]| caller.may(&Request::Topic(TopicRequest::List { topic: Some(topic) })));
    Ok(rows.map(|[topic, queue, filter]| Binding { topic, queue, filter }).collect())
}

/// The queues that policies name as `dead-queue`.
pub(super) fn dead_letter_queues(server: &mut Server) -> BTreeSet<Vec<u8>> {
    if server.storage.is_loading() {
        return BTreeSet::new();
    }
    let rows = triples(server.query(Request::QConf(QConf::List))).into_iter();
    rows.filter(|[_, field, value]| field == b"dead-queue" && value != b"default")
        .map(|[.., name]| name)
        .collect()
}

fn triples(reply: Option<&Reply>) -> Vec<[Vec<u8>; 3]> {
    let Some(Reply::Words(rows)) = reply else { return Vec::new() };
    rows.iter().filter_map(|row| row.first_chunk().cloned()).collect()
}
