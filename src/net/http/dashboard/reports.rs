//! Reports data that only a node's network layer has: its resource use and its connected workers.
//!
//! A report is requested like any other page, and is sent as JSON.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{json, partitions};
use crate::admin::Condition;
use crate::bus::Message;
use crate::config::Configuration;
use crate::engine::Engine;
use crate::net::connections::{Client, Connections};
use crate::net::http::App;
use crate::net::http::call::Call;
use crate::net::http::caller::Caller;
use crate::net::http::mailbox::Unavailable;
use crate::net::http::response::Response;
use crate::net::storage::Storage;
use crate::net::telemetry::Telemetry;
use crate::types::pages::{Answer, Page, PageRequest, Report};
use crate::types::{JobId, NodeId, UnixMillis};

/// The most workers in one page of a node's report, and in one response.
const MAX_WORKERS: usize = 500;
/// A page of workers also ends once it names this many queues.
const MAX_QUEUES_PER_PAGE: usize = 4096;
/// The longest name of a worker, or of its job's queue, in a report.
const MAX_NAME_LEN: usize = 256;
/// How many of a worker's latest deliveries are checked for jobs that are still in flight.
const DELIVERIES_CHECKED: usize = 256;

impl Report {
    /// Returns the request for the page that follows this one, if there is one.
    fn after(page: &Value) -> Option<Report> {
        u32::try_from(page["next"].as_u64()?).ok().map(Report::Workers)
    }

    /// The report that another node's message asks for, with the number of its request.
    #[inline]
    pub(in crate::net) fn requested_by(message: &Message<'_>) -> Option<(Report, u64)> {
        match message {
            Message::AskPage { request_id, request } if let PageRequest::Report(report) = **request => {
                Some((report, *request_id))
            }
            Message::AskPiece { request_id, cursor, search: None }
                if let PageRequest::Report(report) = PageRequest::from_wire(*cursor, None) =>
            {
                Some((report, *request_id))
            }
            _ => None,
        }
    }

    /// Returns the page that carries a report to another node.
    pub(in crate::net) fn answer(report: &Value) -> Answer {
        let page = Page::Report(Some(report.to_string().into_bytes().into()));
        Answer { page, next: Report::after(report).map(PageRequest::Report) }
    }

    /// Builds this node's report.
    pub(in crate::net) fn build(
        self,
        engine: &Engine,
        config: &Configuration,
        storage: &Storage,
        connections: &Connections,
        telemetry: &Telemetry,
    ) -> Value {
        let now = connections.now();
        match self {
            Report::Node => {
                let spill = storage.spill_stats(engine, config);
                json!({
                    "version": env!("CARGO_PKG_VERSION"),
                    "uptime": now.since(telemetry.started()).0,
                    "memory": { "used": engine.memory_use().total(), "max": config.maxmemory.0 },
                    "jobs": engine.job_count(),
                    "clients": connections.len(),
                    "conditions": telemetry.conditions().active().iter().map(condition).collect::<Value>(),
                    "aof": {
                        "enabled": storage.has_aof(),
                        "bytes": storage.aof_stats(now).details.current_size,
                        "failure": storage.aof_failure().or(storage.lack_of_space()),
                    },
                    "spill": {
                        "status": spill.state.word(),
                        "bodies": spill.bodies,
                        "bytes": spill.disk_bytes,
                        "max": spill.max_bytes,
                    },
                })
            }
            Report::Workers(first) => {
                let clients = connections.iter().skip_while(|(slot, _)| *slot < first);
                let orphans = renewed_orphans(connections, engine);
                let mut workers = clients.filter_map(|(slot, client)| {
                    Some((slot, worker(client, |id| orphans.get(id) == Some(&slot), engine, now)?))
                });
                let (mut listed, mut queues) = (Vec::new(), 0);
                while listed.len() < MAX_WORKERS
                    && queues < MAX_QUEUES_PER_PAGE
                    && let Some((_, worker)) = workers.next()
                {
                    queues += worker["queues"].as_array().map_or(0, Vec::len);
                    listed.push(worker);
                }
                json!({ "workers": listed, "next": workers.next().map(|(slot, _)| slot) })
            }
        }
    }
}

impl App {
    /// Returns the pages of each node's report, with the node's ID as `id`, and how many nodes have sent none.
    pub(super) async fn reports(&self, report: Report) -> Result<(Vec<Value>, u64), Unavailable> {
        let _permit = self.dashboard_scans.acquire().await;
        // First this node's pages, which come directly from the event loop.
        let (mut pages, mut reporting, mut next) = (Vec::new(), BTreeSet::new(), Some(report));
        while let Some(report) = next {
            let (me, page) = self.event_loop.call(|to| Call::Report(report, to)).await?;
            next = Report::after(&page);
            reporting.insert(me);
            pages.push(with_id(page, me));
        }
        // The scan includes this node, but its engine answers with an empty page, so its report is not duplicated.
        let (sources, _) = self
            .scan_nodes(PageRequest::Report(report), |node, _, page, _| {
                if let Page::Report(Some(text)) = page
                    && let Ok(page @ Value::Object(_)) = serde_json::from_slice(&text)
                {
                    reporting.insert(node);
                    pages.push(with_id(page, node));
                }
            })
            .await?;
        Ok((pages, (sources.nodes + sources.silent).saturating_sub(reporting.len() as u64)))
    }
}

fn condition(Condition { code, cause, remedy, since }: &Condition) -> Value {
    json!({ "code": code.word(), "cause": cause, "remedy": remedy, "since": since.0 })
}

fn with_id(mut report: Value, node: NodeId) -> Value {
    report["id"] = node.to_string().into();
    report
}

/// The workers of all nodes that fetch from `queue`, or from any queue that the caller may read. `has_unknown` says
/// that there may be more, because the queues of some workers are not known.
pub(super) async fn workers(queue: Option<&[u8]>, caller: &Caller, app: &App) -> Result<Value, Response> {
    if queue.is_some() {
        caller.check_queue(queue)?;
    }
    let (reports, silent) = app.reports(Report::Workers(0)).await?;
    let is_readable = |name: &Value| json::name(name).is_some_and(|name| caller.user.may_read(&name));
    let is_wanted =
        |name: &Value| queue.zip(json::name(name)).is_none_or(|(a, b)| partitions::overlap(a, &b));
    let sees_all = caller.user.may_read(b"*");
    let (mut workers, mut has_unknown) = (Vec::new(), false);
    for report in &reports {
        for worker in report["workers"].as_array().into_iter().flatten().filter(|worker| worker.is_object()) {
            let queues: Vec<&Value> =
                worker["queues"].as_array().into_iter().flatten().filter(|name| is_readable(name)).collect();
            if queues.iter().any(|name| is_wanted(name)) || (sees_all && queue.is_none()) {
                let mut worker = worker.clone();
                (worker["node"], worker["queues"]) = (report["id"].clone(), json!(queues));
                let running = worker["running"].take();
                if !sees_all {
                    (worker["job"], worker["jobs"]) = visible_jobs(&running, &worker["job"], is_readable);
                }
                workers.push(worker);
            } else {
                has_unknown |= worker["has_all_queues"] != true;
            }
        }
    }
    let truncated = workers.len() > MAX_WORKERS;
    workers.truncate(MAX_WORKERS);
    Ok(json!({
        "workers": workers,
        "truncated": truncated,
        "silent": silent,
        "has_unknown": has_unknown,
        "sees_all": sees_all,
    }))
}

/// Returns a worker's oldest job in the readable queues, and how many it has in them. A node of 0.13.0 reports only its
/// `oldest` job of all.
fn visible_jobs(running: &Value, oldest: &Value, is_readable: impl Fn(&Value) -> bool) -> (Value, Value) {
    let by_queue = running.as_array().map_or(std::slice::from_ref(oldest), Vec::as_slice);
    let visible = Vec::from_iter(by_queue.iter().filter(|job| is_readable(&job["queue"])));
    let jobs: u64 = visible.iter().map(|job| job["jobs"].as_u64().unwrap_or(1)).sum();
    (visible.first().map_or(Value::Null, |job| Value::clone(job)), jobs.into())
}

/// Returns the running jobs whose deliveries no connection remembers, as after a restart, each with the slot of a
/// connection that renews its lease.
fn renewed_orphans(connections: &Connections, engine: &Engine) -> BTreeMap<JobId, u32> {
    let renewed = connections.iter().flat_map(|(slot, client)| client.renewals().map(move |job| (job, slot)));
    let running = renewed.filter(|(job, _)| engine.monitoring().is_leased(job));
    let mut orphans: BTreeMap<JobId, u32> = running.map(|(job, slot)| (job.id, slot)).collect();
    for (job, _) in connections.iter().flat_map(|(_, client)| client.deliveries()) {
        if orphans.contains_key(&job.id) && engine.monitoring().is_leased(&job) {
            orphans.remove(&job.id);
        }
    }
    orphans
}

/// Describes a client as a worker. Returns `None` if it has never fetched jobs, and has adopted no orphan.
fn worker(
    client: &Client,
    has_adopted: impl Fn(&JobId) -> bool,
    engine: &Engine,
    now: UnixMillis,
) -> Option<Value> {
    let (is_waiting, latest) = (client.waits_for_jobs(), client.deliveries().next());
    let deliveries = client.deliveries().take(DELIVERIES_CHECKED).map(|(job, at)| (job, Some(at)));
    let jobs = deliveries.chain(client.renewals().filter(|job| has_adopted(&job.id)).map(|job| (job, None)));
    let leases: Vec<_> = jobs.filter(|(handed, _)| engine.monitoring().is_leased(handed)).collect();
    if !is_waiting && latest.is_none() && leases.is_empty() && client.fetched_queues().is_empty() {
        return None;
    }
    // For each queue the job that the worker has had longest, and the number of its jobs. The oldest comes first.
    let mut running: Vec<(&[u8], JobId, Option<UnixMillis>, u64)> = Vec::new();
    for (handed, at) in leases.iter().rev() {
        let Some(queue) = engine.queue_of(&handed.id).filter(|queue| queue.len() <= MAX_NAME_LEN) else {
            continue;
        };
        match running.iter_mut().find(|(known, ..)| *known == queue) {
            Some((.., jobs)) => *jobs += 1,
            None => running.push((queue, handed.id, *at, 1)),
        }
    }
    // Add the queues of its jobs, because a worker stops asking for a task that is at its concurrency limit.
    let queues: BTreeSet<&[u8]> =
        client.fetched_queues().iter().chain(running.iter().map(|it| it.0)).collect();
    let running = Vec::from_iter(running.into_iter().map(|(queue, id, at, jobs)| {
        json!({ "id": id.to_string(), "queue": json::bytes(queue), "for": at.map(|at| now.since(at).0), "jobs": jobs })
    }));
    Some(json!({
        "address": client.peer(),
        "name": String::from_utf8_lossy(&client.name()[..client.name().len().min(MAX_NAME_LEN)]),
        "user": client.user().map(|user| json::bytes(user.name())),
        "connected": now.since(client.connected_at()).0,
        "waiting": is_waiting,
        "queues": queues.into_iter().map(json::bytes).collect::<Value>(),
        "has_all_queues": client.fetched_queues().is_complete() || !is_waiting && latest.is_none(),
        "last_delivery": latest.map(|(_, at)| now.since(at).0),
        "jobs": leases.len(),
        "job": running.first(),
        "running": running,
    }))
}
