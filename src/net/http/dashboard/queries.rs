//! Runs the commands that views need, as the caller. A view thus shows what any client of that user would get.

use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use super::actions::Words;
use super::json;
use crate::net::http::App;
use crate::net::http::caller::Caller;
use crate::net::http::session::Session;
use crate::resp::Reply;

/// How long a view waits for the details that it can do without. A silent node delays each answer by a second.
const TIME_FOR_DETAILS: Duration = Duration::from_millis(1500);

/// Runs one command. A failure of the session is an error reply.
pub(super) async fn ask(words: &[&[u8]], caller: &Caller, app: &App) -> Reply {
    let reply = async { Session::open(caller, app).await?.ask(words, app).await };
    reply.await.unwrap_or_else(|(_, why)| Reply::Error(why.into_bytes()))
}

/// Runs the commands in turn, and returns the replies that arrive within [`TIME_FOR_DETAILS`].
pub(super) async fn ask_in_time(commands: &[Words], caller: &Caller, app: &App) -> Vec<Reply> {
    let (deadline, mut replies) = (Instant::now() + TIME_FOR_DETAILS, Vec::new());
    if !commands.is_empty()
        && let Ok(Ok(mut session)) = timeout_at(deadline, Session::open(caller, app)).await
    {
        for words in commands {
            let Ok(Ok(reply)) = timeout_at(deadline, session.ask(words, app)).await else { break };
            replies.push(reply);
        }
    }
    replies
}

/// Returns a field of a reply that has names and values.
pub(super) fn field<'a>(reply: &'a Reply, name: &str) -> Option<&'a Reply> {
    reply.pairs()?.into_iter().find(|(key, _)| key.bytes() == Some(name.as_bytes())).map(|(_, value)| value)
}

/// Converts a field that is a number or a text. Anything else is null.
pub(super) fn value(reply: &Reply, name: &str) -> Value {
    match field(reply, name) {
        Some(Reply::Integer(number)) => (*number).into(),
        other => other.and_then(Reply::bytes).map(json::bytes).into(),
    }
}

/// Converts the fields with these names. `prefix` precedes each name in the reply.
pub(super) fn values(reply: &Reply, prefix: &str, names: &[&str]) -> Value {
    names.iter().map(|name| (name.replace('-', "_"), value(reply, &format!("{prefix}{name}")))).collect()
}
