//! Queue policies, topics and bindings, for the dashboard and the metrics.
//!
//! The data comes from the engine requests behind QCONF and QBINDINGS, whose replies are rows of three words.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde_json::{Value, json};

use super::cluster::{QUEUE_CACHE_FACTOR, Queues, Sources};
use super::json;
use super::partitions::{covers, overlap};
use crate::engine::{Binder, PolicyField, QConf, QueueRequest, Reply, Request, TopicRequest};
use crate::net::http::App;
use crate::net::http::call::Call;
use crate::net::http::caller::Caller;
use crate::net::http::mailbox::Unavailable;
use crate::net::http::response::Response;
use crate::types::QueueFigures;

/// The most topics in one response.
const MAX_TOPICS: usize = 1000;

/// A table that the HTTP thread can read from the engine.
pub(in crate::net) enum Table {
    /// The fields that apply to a queue.
    Policy(Vec<u8>),
    /// All fields that are set, for any name.
    Policies,
    /// All bindings.
    Bindings,
}

/// Field, value and source for `Table::Policy`; name, field and value for `Table::Policies`; topic, queue and filter
/// for `Table::Bindings`.
pub(in crate::net::http) type Row = [Vec<u8>; 3];

impl Table {
    pub(in crate::net) fn request(&self) -> Request<'_> {
        match self {
            Table::Policy(queue) => {
                Request::Queue(QueueRequest::QConf(QConf::Get { queue, fields: Vec::new() }))
            }
            Table::Policies => Request::Queue(QueueRequest::QConf(QConf::List)),
            Table::Bindings => {
                Request::Queue(QueueRequest::Topic(TopicRequest::List { topic: None }, Binder::Owner))
            }
        }
    }

    pub(in crate::net) fn rows(reply: Option<&Reply>) -> Vec<Row> {
        let Some(Reply::Words(rows)) = reply else { return Vec::new() };
        rows.iter().filter_map(|row| row.first_chunk().cloned()).collect()
    }
}

/// What the dashboard needs to know about the policies of all names.
#[derive(Default)]
pub(in crate::net::http) struct Outline {
    /// Each shared limit, with each name whose `limit` it is.
    pub(super) limit_users: Vec<(Vec<u8>, Vec<u8>)>,
    /// The names whose `pause` is `none`, so that the pause of a prefix does not reach them.
    pub(super) exempt: Vec<Vec<u8>>,
    /// The names that have a `rate`, a `cost-rate` or an `in-flight`.
    pub(super) limited: BTreeSet<Vec<u8>>,
}

impl Outline {
    /// Returns the names that draw on a shared limit, which `name` is or is a customer of.
    pub(super) fn tasks_of<'a>(&'a self, name: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        let root = name.split(|byte| *byte == b'/').next().unwrap_or(name);
        self.limit_users.iter().filter(move |(limit, _)| limit == root).map(|(_, task)| &task[..])
    }
}

impl App {
    pub(super) async fn policy_outline(&self) -> Result<Rc<Outline>, Unavailable> {
        let scan = async {
            let mut outline = Outline::default();
            for [name, field, value] in self.event_loop.call(|to| Call::Table(Table::Policies, to)).await? {
                match (&field[..], &value[..]) {
                    (b"pause", b"none") => outline.exempt.push(name),
                    (b"limit", limit) if limit != b"none" => outline.limit_users.push((value, name)),
                    (b"rate" | b"cost-rate" | b"in-flight", _) => _ = outline.limited.insert(name),
                    _ => {}
                }
            }
            Ok((outline, Sources::default()))
        };
        self.policy_cache.get_or_scan(QUEUE_CACHE_FACTOR, scan).await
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
    let queue = name.clone();
    let is_topic = app.event_loop.read(move |engine, _| engine.policies().is_only_topic(&queue)).await?;
    let fields = fields.iter().map(|[field, value, source]| {
        let known = PolicyField::named(field);
        let reset =
            Request::Queue(QueueRequest::QConf(QConf::Del { queue: &name, fields: Vec::from_iter(known) }));
        json!({
            "field": json::bytes(field),
            "value": json::bytes(value),
            "source": json::bytes(source),
            "help": known.map(|field| field.doc().concat().trim().to_owned()),
            "unit": known.map(unit),
            "default": known.map(|field| json::bytes(&field.default_value())),
            "may_set": caller.check_command("qconf|set").is_ok() && caller.may(&reset),
            "ignored": is_topic && known.is_some_and(|field| !field.acts_on_topic()),
        })
    });
    let (mut bindings, hidden) = bindings(caller, app).await?;
    bindings.retain(|binding| covers(&name, &binding.queue) || overlap(&binding.topic, &name));
    let queues = app.cluster_queues().await?.seen_by(&caller.user);
    let bindings = bindings.iter().map(|Binding { topic, queue, filter }| {
        // A queue that the name covers is paused as one of its own, and not as a bound queue.
        let is_paused = !covers(&name, queue) && queues.get(queue).is_some_and(|queue| queue.paused_out > 0);
        json!({ "topic": json::bytes(topic), "queue": json::bytes(queue), "filter": json::bytes(filter), "paused": is_paused })
    });
    let is_hidden = |it: &Binding| covers(&name, &it.queue) || overlap(&it.topic, &name);
    Ok(json!({
        "fields": fields.collect::<Value>(),
        "bindings": bindings.collect::<Value>(),
        "hides_bindings": hidden.iter().any(is_hidden) || caller.check_command("qbindings").is_err(),
    }))
}

/// Describes the values that a field takes.
fn unit(field: PolicyField) -> &'static str {
    use PolicyField::*;
    match field {
        Ttl | DeadTtl => "none, seconds, or a duration such as 10m, 2h or 7d",
        Retry | WorkingLimit | Keep | Aging | IdleDelete | Burst => {
            "seconds, or a duration such as 500ms, 10m, 2h or 7d"
        }
        Backoff => "two durations, such as 10s..1h",
        Replicate => "a number of replicas",
        MaxDeliveries => "a number of deliveries",
        InFlight | GroupInFlight | MaxLength | TenantMaxJobs => "a number of jobs",
        TenantMaxConnections => "a number of connections",
        MaxBytes | TenantMaxBytes => "bytes, or a size such as 64kb, 500mb or 2gb",
        Rate | TenantRate => "jobs per second, minute or hour, such as 100/s",
        CostRate => "cost per second, minute or hour, such as 600000/m",
        Weight => "a number from 1 to 1000",
        Limit => "the name of a shared limit, or none",
        DeadExpired | Fair | KeepBody => "yes or no",
        DeadQueue => "the name of a queue",
        Pause | Order | GroupOrder | Overflow | Unmatched => "one of the words above",
        PurgedUntil => "Unix time in milliseconds",
    }
}

/// Each topic that the caller may read, with the rate of jobs published to it. It has no bindings if the caller may not list them.
pub(super) async fn topics(caller: &Caller, app: &App) -> Result<Value, Response> {
    let queues = app.cluster_queues().await?.seen_by(&caller.user);
    let mut topics: BTreeMap<Vec<u8>, Vec<Value>> = BTreeMap::new();
    let (bindings, hidden) = bindings(caller, app).await?;
    topics.extend(hidden.into_iter().map(|binding| (binding.topic, Vec::new())));
    let history = app.history.borrow();
    let interval = history.traffic();
    for Binding { topic, queue, filter } in bindings {
        let statistics = queues.get(&queue);
        topics.entry(topic).or_default().push(json!({
            "queue": json::bytes(&queue),
            "filter": json::bytes(&filter),
            "waiting": statistics.map(|queue| queue.len),
            "rate": statistics.and_then(|queue| interval.per_second(interval.of(&queue.name).enqueued)),
        }));
    }
    let total = topics.len();
    let rows = topics.into_iter().take(MAX_TOPICS).map(|(name, bindings)| {
        let published = covered_by(&name, &queues).map(|row| interval.of(&row.name).published).sum();
        json!({
            "name": json::bytes(&name),
            "rate": interval.per_second(published),
            "bindings": bindings,
        })
    });
    Ok(json!({ "now": queues.now.0, "total": total, "topics": rows.collect::<Value>() }))
}

/// Returns the queues whose jobs are published to a topic.
fn covered_by<'a>(topic: &'a [u8], queues: &'a Queues) -> impl Iterator<Item = &'a QueueFigures> {
    // The rows are sorted by name, so the matches are adjacent.
    let first = topic.strip_suffix(b"*").unwrap_or(topic);
    let rows = queues.rows[queues.rows.partition_point(|row| *row.name < *first)..].iter();
    rows.take_while(|row| covers(topic, &row.name))
}

/// The bindings that QBINDINGS would show the caller, and the other bindings of the topics that the caller may read.
async fn bindings(caller: &Caller, app: &App) -> Result<(Vec<Binding>, Vec<Binding>), Response> {
    if caller.check_command("qbindings").is_err() {
        return Ok(Default::default());
    }
    let rows = app.event_loop.call(|to| Call::Table(Table::Bindings, to)).await?.into_iter();
    let readable = rows.filter(|[topic, ..]| caller.user.may_read(topic));
    Ok(readable.map(|[topic, queue, filter]| Binding { topic, queue, filter }).partition(|binding| {
        let list = TopicRequest::List { topic: Some(&binding.topic) };
        caller.may(&Request::Queue(QueueRequest::Topic(list, Binder::Owner)))
    }))
}

/// The queues that policies name as `dead-queue`.
pub(in crate::net::http) async fn dead_letter_queues(app: &App) -> Result<BTreeSet<Vec<u8>>, Unavailable> {
    let rows = match app.event_loop.call(|to| Call::Table(Table::Policies, to)).await {
        Err(Unavailable::Loading) => Vec::new(),
        rows => rows?,
    };
    let dead = rows.into_iter().filter(|[_, field, value]| field == b"dead-queue" && value != b"default");
    Ok(dead.map(|[.., name]| name).collect())
}
