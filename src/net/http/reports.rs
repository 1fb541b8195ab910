//! What only a node's network layer knows: its resource use and its connected workers.
//!
//! A report is requested like a page of queues, with a reserved cursor. It travels as JSON in the name of the page's only row.
//! A node of an older release answers with an empty page, and is counted as silent.

use serde_json::{Value, json};

use super::caller::Caller;
use super::mailbox::Unavailable;
use super::response::Response;
use super::{App, json};
use crate::bus::internal::Message;
use crate::command::internal::CommandSpec;
use crate::engine::HandedJob;
use crate::engine::internal::{Effect, Input, Request};
use crate::net::connections::Client;
use crate::net::peers::Carrier;
use crate::net::server::Server;
use crate::types::{NodeId, Piece, QueueFigures};

/// The most workers in one node's report, and in one response.
const MAX_WORKERS: usize = 500;
/// How many of a worker's latest deliveries are checked for a job that is still in flight.
const DELIVERIES_CHECKED: usize = 16;
/// How much of a GETJOB's queue names is remembered.
const MAX_QUEUES: usize = 8;
const MAX_NAME_LEN: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Report {
    Node,
    Workers,
}

impl Report {
    fn cursor(self) -> u64 {
        u64::MAX - self as u64
    }

    fn of_cursor(cursor: u64) -> Option<Report> {
        [Report::Node, Report::Workers].into_iter().find(|report| report.cursor() == cursor)
    }
}

impl App {
    /// Each node's report with the node's ID as `id`, and how many nodes have sent none.
    pub(super) async fn reports(&self, report: Report) -> Result<(Vec<Value>, u64), Unavailable> {
        let _permit = self.dashboard_scans.acquire().await;
        let (me, own) =
            self.event_loop.call_loaded(move |server| (server.engine.me(), server.report(report))).await?;
        let mut reports = Vec::new();
        let (sources, _) = self
            .scan_nodes(report.cursor(), &mut None, |node, page, _| {
                let sent = page.queues.first().and_then(|row| serde_json::from_slice(&row.name).ok());
                let found = if node == me { Some(own.clone()) } else { sent.filter(Value::is_object) };
                reports.extend(found.map(|found| with_id(found, node)));
            })
            .await?;
        let silent = (sources.nodes + sources.silent).saturating_sub(reports.len() as u64);
        Ok((reports, silent))
    }
}

fn with_id(mut report: Value, node: NodeId) -> Value {
    report["id"] = node.to_string().into();
    report
}

/// The workers of all nodes that fetch from `queue`, or from any queue that the caller may read.
pub(super) async fn workers(queue: Option<&[u8]>, caller: &Caller, app: &App) -> Result<Value, Response> {
    if queue.is_some() {
        caller.check_queue(queue)?;
    }
    let (reports, silent) = app.reports(Report::Workers).await?;
    let is_readable = |name: &Value| json::name(name).is_some_and(|name| caller.user.may_read(&name));
    let is_wanted = |name: &Value| {
        let (Some(queue), Some(name)) = (queue, json::name(name)) else { return true };
        name.strip_suffix(b"*").map_or(name == queue, |prefix| queue.starts_with(prefix))
    };
    let sees_all = caller.user.may_read(b"*");
    let (mut workers, mut truncated) = (Vec::new(), false);
    for report in &reports {
        truncated |= report["truncated"] == true;
        for worker in report["workers"].as_array().into_iter().flatten().filter(|worker| worker.is_object()) {
            let queues: Vec<&Value> =
                worker["queues"].as_array().into_iter().flatten().filter(|name| is_readable(name)).collect();
            if queues.iter().any(|name| is_wanted(name)) || (sees_all && queue.is_none()) {
                let mut worker = worker.clone();
                (worker["node"], worker["queues"]) = (report["id"].clone(), json!(queues));
                if !is_readable(&worker["job"]["queue"]) {
                    worker["job"] = Value::Null;
                }
                workers.push(worker);
            }
        }
    }
    truncated |= workers.len() > MAX_WORKERS;
    workers.truncate(MAX_WORKERS);
    Ok(json!({ "workers": workers, "truncated": truncated, "silent": silent }))
}

impl Server {
    /// Remembers which queues a worker fetches from.
    #[cold]
    pub(in crate::net) fn note_fetched_queues(&mut self, slot: u32, request: &Request<'_>) {
        let known = &mut self.connections.acting(slot).about.fetched_queues;
        match request {
            Request::GetJob(get) => {
                let names = || get.queues.iter().filter(|name| name.len() <= MAX_NAME_LEN).take(MAX_QUEUES);
                if !known.iter().map(Vec::as_slice).eq(names()) {
                    *known = names().map(<[u8]>::to_vec).collect();
                }
            }
            Request::GetByPattern(get) if get.pattern.len() <= MAX_NAME_LEN => {
                *known = vec![get.pattern.to_vec()]
            }
            _ => {}
        }
    }

    /// Whether another node asks for a report.
    #[inline]
    pub(in crate::net) fn requests_report(message: &Message<'_>) -> bool {
        matches!(message, Message::AskPiece { cursor, .. } if Report::of_cursor(*cursor).is_some())
    }

    /// Handles such a request. The engine decides whether the sender gets an answer, and on which link. The report is sent
    /// ahead of the engine's empty page, which the sender then ignores.
    #[cold]
    pub(in crate::net) fn send_report(&mut self, input: Input<'_>) {
        let Input::Message { message: Message::AskPiece { question, cursor, .. }, .. } = input else {
            return;
        };
        self.effects.clear();
        self.engine.step(self.reactor.now(), input, &mut self.effects);
        let link = self.effects.iter().find_map(|effect| match effect {
            Effect::Send { to, message }
                if matches!(self.effects.message(message), Message::Piece { .. }) =>
            {
                Some(*to)
            }
            _ => None,
        });
        if let (Some(to), Some(report)) = (link, Report::of_cursor(cursor)) {
            let name = self.report(report).to_string().into_bytes().into();
            let piece = Box::new(Piece {
                queues: vec![QueueFigures { name, ..Default::default() }],
                ..Default::default()
            });
            let by = Carrier::new(&self.reactor, &self.config);
            self.peers.send(to, &self.engine.header(), &Message::Piece { question, piece }, by);
        }
        self.perform(None);
    }

    fn report(&self, report: Report) -> Value {
        match report {
            Report::Node => json!({
                "version": env!("CARGO_PKG_VERSION"),
                "uptime": self.reactor.now().since(self.telemetry.started()).0,
                "memory": { "used": self.engine.memory_use().total(), "max": self.config.maxmemory.0 },
                "jobs": self.engine.job_count(),
                "clients": self.connections.len(),
                "aof": {
                    "enabled": self.storage.has_aof(),
                    "bytes": self.storage.aof_facts(self.reactor.now()).details.current_size,
                    "failure": self.storage.aof_failure(),
                },
                "spill": self.spill_report(),
            }),
            Report::Workers => {
                let mut workers = self.connections.iter().filter_map(|(_, client)| self.worker(client));
                let listed: Value = workers.by_ref().take(MAX_WORKERS).collect();
                json!({ "workers": listed, "truncated": workers.next().is_some() })
            }
        }
    }

    fn spill_report(&self) -> Value {
        let facts = self.storage.spill_facts(&self.engine, &self.config);
        json!({ "status": facts.state.word(), "bodies": facts.bodies, "bytes": facts.disk_bytes, "max": facts.max_bytes })
    }

    /// `None` for a client that has never fetched jobs.
    fn worker(&self, client: &Client) -> Option<Value> {
        let about = &client.about;
        let is_waiting = client.is_blocked() && client.last_command.is_some_and(CommandSpec::fetches_jobs);
        let latest = client.handed.latest_first().next();
        if !is_waiting && latest.is_none() && about.fetched_queues.is_empty() {
            return None;
        }
        let job = client.handed.latest_first().take(DELIVERIES_CHECKED).find_map(|(handed, at)| {
            let job = self.engine.job(&handed.id).filter(|job| job.in_flight)?;
            let current =
                HandedJob { id: job.id, nacks: job.nacks, additional_deliveries: job.additional_deliveries };
            let queue = job.queue.filter(|queue| current == handed && queue.len() <= MAX_NAME_LEN)?;
            Some((job.id, queue, at))
        });
        // GETJOB is only recorded on nodes whose own dashboard is on.
        let mut queues: Vec<&[u8]> = about.fetched_queues.iter().map(Vec::as_slice).collect();
        queues.extend(job.as_ref().map(|(_, queue, _)| &**queue).filter(|_| about.fetched_queues.is_empty()));
        Some(json!({
            "address": about.peer,
            "name": String::from_utf8_lossy(&about.name[..about.name.len().min(MAX_NAME_LEN)]),
            "user": about.user.as_ref().map(|user| json::bytes(user.name())),
            "connected": self.reactor.now().since(about.created).0,
            "waiting": is_waiting,
            "queues": queues.into_iter().map(json::bytes).collect::<Value>(),
            "last_delivery": latest.map(|(_, at)| self.reactor.now().since(at).0),
            "job": job.as_ref().map(|(id, queue, at)| json!({
                "id": String::from_utf8_lossy(&id.text()),
                "queue": json::bytes(queue),
                "for": self.reactor.now().since(*at).0,
            })),
        }))
    }
}
