//! Why jobs wait, as `SHOW … GLOBAL` and `QSTAT … GLOBAL` say it. The dashboard has no rules of its own for this.

use serde_json::Value;

use super::{json, queries};
use crate::net::http::App;
use crate::net::http::caller::Caller;
use crate::resp::Reply;

/// Returns the reason in the reply to one of these commands, or null if it has none.
pub(super) fn reason_in(reply: &Reply) -> Value {
    let wait = queries::values(reply, "wait-", &["reason", "on", "until", "text"]);
    if wait["reason"].is_null() { Value::Null } else { wait }
}

/// Adds `wait` to the descriptions of those queues that have waiting jobs, as far as the time allows.
pub(super) async fn explain(queues: &mut [Value], caller: &Caller, app: &App) {
    let mut held = Vec::from_iter(queues.iter_mut().filter(|queue| queue["waiting"] != 0));
    let names = held.iter().map(|queue| json::name(&queue["name"]).unwrap_or_default());
    let commands = Vec::from_iter(names.map(|name| vec![b"QSTAT".to_vec(), name, b"GLOBAL".to_vec()]));
    for (queue, reply) in held.iter_mut().zip(queries::ask_in_time(&commands, caller, app).await) {
        queue["wait"] = reason_in(&reply);
    }
}
