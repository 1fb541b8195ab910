//! Encodes each variant of the engine's [`Reply`] as RESP.
//!
//! `Effects` is the output of one call of the engine, and holds the jobs (rows) to which a reply refers.

use super::refusal::{dead_letter_purge_text, partition_name_text, refusal_text, topic_pause_text};
use super::{ReplyContext, details, job_and_worker_with, last_release};
use crate::engine::{BodyRef, ClusterInfo, Effects, HelloNode, JobEnd, Reply, Rows, With};
use crate::resp::{Output, Protocol, Value, write};
use crate::types::attempts;
use crate::types::extras::{
    BATCH_FAILURE, COST, ENDED, GROUP, MORE_ATTEMPTS, NO_RESULT, RESULT, SUCCESSOR, TASK_FORMAT, TOKEN, Tag,
};
use crate::types::{Body, Extras, JobId, NodeId, PendingBody};

/// Appends a reply to the output. `effects` must be those that contain the reply, because they hold its job
/// rows.
#[inline]
pub fn encode_reply(reply: &Reply, effects: &Effects, ctx: &ReplyContext, out: &mut Output) {
    let protocol = ctx.protocol;
    let bytes = out.bytes_mut();
    match reply {
        Reply::JobId(id) => job_status(id, bytes),
        Reply::JobIds(ids) => {
            write::array(bytes, ids.len());
            ids.iter().for_each(|id| job_id(id, bytes));
        }
        Reply::JobWithKey { id, is_new } => {
            write::array(bytes, 2);
            job_id(id, bytes);
            write::bulk(bytes, if *is_new { b"new" } else { b"known" });
        }
        Reply::Nacked(state) => write::bulk(bytes, state.word().as_bytes()),
        Reply::Int(n) => write::int(bytes, *n),
        Reply::Jobs { rows, with } => jobs(effects, *rows, *with, protocol, out),
        Reply::NoJob | Reply::NoSuchQueue => write::null_array(bytes, protocol),
        Reply::NoSuchJob => write::null(bytes, protocol),
        Reply::Ok => write::status(bytes, b"OK"),
        Reply::Schedules(list) => {
            write::array(bytes, list.len());
            list.iter().for_each(|schedule| details::schedule(schedule).encode(protocol, bytes));
        }
        Reply::Schedule(schedule) => details::schedule(schedule).encode(protocol, bytes),
        Reply::Ends { ends: jobs, with_successor } => {
            ends(jobs, &[ENDED, RESULT, SUCCESSOR][..2 + usize::from(*with_successor)], protocol, bytes)
        }
        Reply::Pause(state) => write::status(bytes, state.word().as_bytes()),
        Reply::Limit(limit) => details::limit(limit).encode(protocol, bytes),
        Reply::Words(rows) => words(rows, bytes),
        Reply::Leaving(leaving) => write::status(bytes, if *leaving { b"yes" } else { b"no" }),
        Reply::Job(job) => details::job(job, effects, protocol, out),
        // The engine does not know connections. A caller that knows the worker encodes this reply itself.
        Reply::JobAndWorker(job) => job_and_worker_with(job, None, effects, protocol, out),
        Reply::Status(report) => details::status_with(report, report.worker.as_ref(), effects, protocol, out),
        Reply::Members { cursor, rows } => details::members(*cursor, rows).encode(protocol, bytes),
        Reply::Queue(queue) => details::queue(queue, None).encode(protocol, bytes),
        Reply::QueueOfPausedTopic(queue, topic) => details::queue(queue, Some(topic)).encode(protocol, bytes),
        // These replies are for the server itself, and are never sent to a client.
        Reply::Pages { .. } | Reply::FoundQueues(_) | Reply::PurgeChecked { .. } => {
            write::null(bytes, protocol)
        }
        Reply::Global(figures) => details::global(figures).encode(protocol, bytes),
        Reply::QueueScan { cursor, queues } => {
            scan_head(*cursor, queues.len(), bytes);
            queues.iter().for_each(|queue| write::bulk(bytes, queue));
        }
        Reply::JobScan { cursor, jobs } => {
            scan_head(*cursor, jobs.len(), bytes);
            jobs.iter().for_each(|id| job_status(id, bytes));
        }
        Reply::JobScanAll { cursor, jobs } => {
            scan_head(*cursor, jobs.len(), bytes);
            jobs.iter().for_each(|job| details::job(job, effects, protocol, out));
        }
        Reply::Hello { me, nodes } => {
            hello(me, nodes, |node| node_address(me, node, ctx)).encode(protocol, bytes)
        }
        Reply::NodeId(id) => write::bulk(bytes, &id.text()),
        Reply::Nodes(conf) => {
            // Clients expect six words per line, so omit the fields that only `nodes.conf` has.
            let lines: String = conf.nodes.iter().map(|node| format!("{node}\n")).collect();
            write::bulk(bytes, lines.as_bytes());
        }
        Reply::ClusterInfo(info) => write::bulk(bytes, cluster_info(info).as_bytes()),
        Reply::IsTopic(bound) => write::error(bytes, topic_pause_text(bound).as_bytes()),
        Reply::NamesDeadLetters(pattern) => write::error(bytes, dead_letter_purge_text(pattern).as_bytes()),
        Reply::NamesPartition(name) => write::error(bytes, partition_name_text(name).as_bytes()),
        Reply::Refused(refusal) => write::error(bytes, &refusal_text(*refusal)),
    }
}

fn words(rows: &[Vec<Vec<u8>>], bytes: &mut Vec<u8>) {
    write::array(bytes, rows.len());
    for row in rows {
        write::array(bytes, row.len());
        row.iter().for_each(|word| write::bulk(bytes, word));
    }
}

/// Encodes the jobs of GETJOB or QPEEK: queue, ID and body, then the counters, token, attributes, attempt and cost
/// if requested.
fn jobs(effects: &Effects, rows: Rows, with: With, protocol: Protocol, out: &mut Output) {
    let is_plain = with == With::default();
    let is_for_last_release = !is_plain && last_release::is_old_fetch(with);
    write::array(out.bytes_mut(), rows.len());
    for row in effects.rows(rows) {
        let bytes = out.bytes_mut();
        if is_plain {
            bytes.extend_from_slice(b"*3\r\n");
        } else {
            let extras = if with.extras { details::extras_for_workers().count() } else { 0 };
            let numbers = 2 * usize::from(with.counters)
                + usize::from(with.token)
                + usize::from(with.attempt)
                + usize::from(with.chunk)
                + if with.task_format { 1 + effects.extras(row).get(BATCH_FAILURE).iter().len() } else { 0 };
            // Queue, ID and body, and then a name and a value for each further field.
            write::array(bytes, 3 + 2 * (numbers + extras));
        }
        write::bulk(bytes, effects.queue(row));
        job_id(&row.id, bytes);
        match (effects.pending_body(row), effects.body(row)) {
            _ if is_for_last_release && last_release::needs_signs(effects, row) => {
                last_release::write_body(effects, row, out)
            }
            (Some(body), _) => spilled_bulk(body, out),
            (None, BodyRef::Inline(body)) => write::bulk(bytes, body),
            (None, BodyRef::Shared(body)) => shared_bulk(body, out),
        }
        if is_plain {
            continue;
        }
        if with.counters {
            let bytes = out.bytes_mut();
            write::bulk(bytes, b"nacks");
            write::int(bytes, i64::from(row.nacks));
            write::bulk(bytes, b"additional-deliveries");
            write::int(bytes, i64::from(row.additional_deliveries));
        }
        if with.token {
            write::bulk(out.bytes_mut(), b"token");
            let extras = effects.extras(row);
            // A grouped job carries its token. For other jobs the token is the number of the delivery,
            // including the deliveries that overflowed the two 16-bit counters (`MORE_ATTEMPTS`).
            let counted = 1 + i64::from(row.nacks) + i64::from(row.additional_deliveries);
            let attempt = extras.integer(MORE_ATTEMPTS).unwrap_or(0).saturating_add(counted);
            let token = extras.integer(TOKEN).filter(|_| extras.get(GROUP).is_some());
            write::int(out.bytes_mut(), token.unwrap_or(attempt));
        }
        if with.extras {
            let extras = effects.extras(row);
            for field in details::extras_for_workers() {
                write::bulk(out.bytes_mut(), field.name.as_bytes());
                details::extra(field, extras.get(field.tag).unwrap_or_default())
                    .encode(protocol, out.bytes_mut());
            }
        }
        if with.attempt {
            let failures = attempts::failed_deliveries(row.nacks.into(), &effects.extras(row));
            write::bulk(out.bytes_mut(), b"attempt");
            write::int(out.bytes_mut(), i64::from(failures) + 1);
        }
        if with.chunk {
            write::bulk(out.bytes_mut(), b"cost");
            write::int(out.bytes_mut(), effects.extras(row).integer(COST).unwrap_or(1));
        }
        if with.task_format {
            task_fields(&effects.extras(row), out.bytes_mut());
        }
    }
}

/// Writes the fields of GETJOB … WITHTASKFORMAT.
fn task_fields(extras: &Extras<'_>, bytes: &mut Vec<u8>) {
    write::bulk(bytes, b"task-format");
    write::int(bytes, extras.integer(TASK_FORMAT).unwrap_or(0));
    if let Some(failure) = extras.get(BATCH_FAILURE) {
        write::bulk(bytes, b"batch-failure");
        write::bulk(bytes, failure);
    }
}

/// Encodes the reply to WAITJOB. Each job has its ID, `done`, `open` or `unknown`, its end reason, and its
/// result. A task's reason for having no result is left out, since a client would take it for the result.
fn ends(jobs: &[(JobId, JobEnd)], fields: &[Tag], protocol: Protocol, out: &mut Vec<u8>) {
    write::array(out, jobs.len());
    for (id, end) in jobs {
        let (word, outcome) = match end {
            JobEnd::Ended(outcome) => ("done", Some(outcome)),
            JobEnd::Open => ("open", None),
            JobEnd::Unknown => ("unknown", None),
        };
        write::array(out, 2 + fields.len());
        job_id(id, out);
        write::bulk(out, word.as_bytes());
        for &tag in fields {
            match outcome.and_then(|outcome| outcome.get(tag)) {
                Some(value) if !value.starts_with(NO_RESULT.as_bytes()) => write::bulk(out, value),
                _ => write::null(out, protocol),
            }
        }
    }
}

/// Appends a job ID as a simple string, with a single fixed-length copy.
fn job_status(id: &JobId, out: &mut Vec<u8>) {
    let mut status = *b"+----------------------------------------\r\n";
    status[1..][..JobId::TEXT_LEN].copy_from_slice(&id.text());
    out.extend_from_slice(&status);
}

/// Appends a job ID as a bulk string, with a single fixed-length copy.
fn job_id(id: &JobId, out: &mut Vec<u8>) {
    let mut string = *b"$40\r\n----------------------------------------\r\n";
    string[5..][..JobId::TEXT_LEN].copy_from_slice(&id.text());
    out.extend_from_slice(&string);
}

/// Appends a bulk string without copying its bytes.
pub(super) fn shared_bulk(body: &std::sync::Arc<Vec<u8>>, out: &mut Output) {
    write::bulk_header(out.bytes_mut(), body.len());
    out.push_shared(body.clone());
    out.bytes_mut().extend_from_slice(b"\r\n");
}

/// Appends a bulk string whose bytes may still be being read from disk.
#[inline(never)]
pub(super) fn spilled_bulk(body: &PendingBody, out: &mut Output) {
    // A short body that has been read already is copied, like one in memory.
    if let Some(bytes) = body.bytes().filter(|bytes| bytes.len() < Body::SHARED_FROM) {
        return write::bulk(out.bytes_mut(), bytes);
    }
    write::bulk_header(out.bytes_mut(), body.wanted());
    out.push_spilled(body.clone());
    out.bytes_mut().extend_from_slice(b"\r\n");
}

/// Appends the start of a scan reply: the cursor, and the header of an array of `len` elements.
fn scan_head(cursor: u64, len: usize, out: &mut Vec<u8>) {
    write::array(out, 2);
    write::bulk(out, cursor.to_string().as_bytes());
    write::array(out, len);
}

/// Builds the reply to HELLO. Each node must have exactly four bulk strings, because client libraries check
/// that.
///
/// `address` returns a node's host and port.
pub(crate) fn hello(
    me: &NodeId,
    nodes: &[HelloNode],
    address: impl Fn(&HelloNode) -> (String, u16),
) -> Value {
    // The 1 is the version of the reply's format.
    let mut items = vec![Value::Int(1), node_id(me)];
    items.extend(nodes.iter().map(|node| {
        let (host, port) = address(node);
        let texts = [host, port.to_string(), node.priority.to_string()];
        let fields = texts.into_iter().map(|text| Value::Bulk(text.into_bytes()));
        Value::Array(std::iter::once(node_id(&node.id)).chain(fields).collect())
    }));
    Value::Array(items)
}

/// Returns a node's IP address and port. If this node does not know its own address, that is the one that the
/// client connected to. Another node without an address gets an empty string.
pub(crate) fn node_address(me: &NodeId, node: &HelloNode, ctx: &ReplyContext) -> (String, u16) {
    let myself = node.id == *me;
    let known = node.ip.or(ctx.local_ip.filter(|_| myself));
    let ip = known.map_or(String::new(), |ip| ip.to_canonical().to_string());
    (ip, if myself && node.ip.is_none() && node.port == 0 { ctx.port } else { node.port })
}

fn node_id(id: &NodeId) -> Value {
    Value::Bulk(id.text().to_vec())
}

fn cluster_info(info: &ClusterInfo) -> String {
    let ClusterInfo { known_nodes, reachable_nodes, size, messages_sent, messages_received, .. } = info;
    let state = info.state();
    format!(
        "cluster_state:{state}\r\ncluster_known_nodes:{known_nodes}\r\ncluster_reachable_nodes:{reachable_nodes}\r\n\
         cluster_size:{size}\r\ncluster_stats_messages_sent:{messages_sent}\r\n\
         cluster_stats_messages_received:{messages_received}\r\n"
    )
}
