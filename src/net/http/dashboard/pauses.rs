//! What is paused of a queue, a prefix or a shared limit, and through which name.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::policy::Outline;
use super::{json, partitions};
use crate::acl::Right;
use crate::engine::{self, Engine, PauseState, QueueRequest};
use crate::net::http::App;
use crate::net::http::caller::Caller;
use crate::net::http::mailbox::Unavailable;
use crate::types::{QueueFigures, UnixMillis};

/// How many policies the event loop resolves in one call.
const QUEUES_PER_CALL: usize = 256;
/// How many exempt names a response has.
const EXEMPT_SHOWN: usize = 100;

/// Describes the pause of a name on this node. `by` is the wider name that it comes from, and `exempt` has the names below
/// that it does not reach.
pub(super) async fn of(
    name: &[u8],
    outline: &Outline,
    caller: &Caller,
    app: &App,
) -> Result<Value, Unavailable> {
    let (asked, user) = (name.to_vec(), caller.user.clone());
    let read = app.event_loop.read(move |engine, _| {
        let policies = engine.policies();
        let (pause, ends, topic) = policies.pause_of(&asked);
        let until = |is_paused: bool, end: Option<UnixMillis>| {
            is_paused.then(|| json!({ "end": end.map(|end| end.0) }))
        };
        let limit = policies.paused_limit(&asked).map(|limit| policies.origin_of_pause(&limit).0);
        let by =
            Some(policies.origin_of_pause(&asked).0).filter(|by| pause != PauseState::NONE && *by != asked);
        let resume = QueueRequest::Pause { queue: &asked, change: Some(PauseState::NONE), broadcast: true };
        let is_foreign = |queue: &[u8]| !user.has_right(queue, Right::Both);
        json!({
            "in": until(pause.input, ends[0]),
            "out": until(pause.output, ends[1]),
            "topic": topic.as_deref().map(json::bytes),
            "limit": limit.as_deref().map(json::bytes),
            "by": by.as_deref().map(json::bytes),
            "may_resume": !policies.weakens_hold(&engine::Request::Queue(resume), is_foreign),
        })
    });
    let mut pause = read.await?;
    let below = if name.ends_with(b"*") { name.to_vec() } else { [name, b"/*"].concat() };
    let exempt = outline.exempt.iter().filter(|it| *it != name && partitions::covers(&below, it));
    let visible = exempt.filter(|it| caller.user.may_read(it)).take(EXEMPT_SHOWN);
    pause["exempt"] = visible.map(|it| json::bytes(it)).collect();
    Ok(pause)
}

/// Counts a pause of all nodes also for those nodes that lack the queue, and so report nothing about it. `holders` says how
/// many of the `nodes` have each queue.
pub(super) async fn count_nodes_without_queue(
    queues: &mut BTreeMap<Box<[u8]>, QueueFigures>,
    holders: &BTreeMap<Box<[u8]>, u64>,
    nodes: u64,
    app: &App,
) -> Result<(), Unavailable> {
    let lacking = |queue: &QueueFigures| nodes.saturating_sub(holders.get(&queue.name).copied().unwrap_or(0));
    let may_be_paused =
        |queue: &QueueFigures| queue.paused_in + queue.paused_out > 0 || lacking(queue) == nodes;
    let mut open = Vec::from_iter(queues.values_mut().filter(|it| may_be_paused(it) && lacking(it) > 0));
    for queues in open.chunks_mut(QUEUES_PER_CALL) {
        let names = Vec::from_iter(queues.iter().map(|queue| queue.name.clone()));
        let read =
            move |engine: &Engine, _| Vec::from_iter(names.iter().map(|name| shared_pause(engine, name)));
        for (queue, pause) in queues.iter_mut().zip(app.event_loop.read(read).await?) {
            let lacking = lacking(queue);
            queue.paused_in += if pause.input { lacking } else { 0 };
            queue.paused_out += if pause.output { lacking } else { 0 };
        }
    }
    Ok(())
}

/// Returns what is paused of a queue on all nodes, also through its topic or its limit.
fn shared_pause(engine: &Engine, queue: &[u8]) -> PauseState {
    let policies = engine.policies();
    let is_shared = |name: &[u8]| !policies.origin_of_pause(name).1;
    let (own, _, topic) = policies.pause_of(queue);
    let own = if own != PauseState::NONE && is_shared(queue) { own } else { PauseState::NONE };
    let is_held = topic.or_else(|| policies.paused_limit(queue)).is_some_and(|name| is_shared(&name));
    PauseState { output: own.output || is_held, ..own }
}
