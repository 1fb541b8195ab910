//! The bodies of callbacks, which the server holds until a batch of other jobs has ended.
//!
//! A callback's body is `{"$after":[[queue,id],…],"$body":data}`, as in the other packages. It names the members again,
//! so that the handler can get their handles.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::legacy;
use crate::client::JobId;

/// A job of a batch.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Member {
    pub(super) queue: String,
    pub(super) id: JobId,
}

/// What a callback waits for. Any other job has no members.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Batch {
    pub(super) members: Vec<Member>,
    /// A new job says this with IFSUCCEEDED. In a delivered job it is set only by the suffix of earlier releases.
    pub(super) only_if_succeeded: bool,
}

/// The content of a job's body.
pub(super) struct Content {
    /// The task's data as JSON, or `None` for a barrier.
    pub(super) data: Option<Vec<u8>>,
    pub(super) batch: Batch,
}

/// Returns the body of a job that has this data, and waits for this batch.
pub(super) fn wrap(json: String, batch: &Batch) -> String {
    // Data that might have a reserved shape is wrapped too, so that it arrives as data.
    let has_reserved_name = ["\"$after\"", "\"$barrier\""].iter().any(|name| json.contains(name));
    if batch.members.is_empty() && !has_reserved_name {
        return json;
    }
    let members = batch.members.iter().map(|member| serde_json::json!([member.queue, member.id.to_string()]));
    format!(r#"{{"$after":{},"$body":{json}}}"#, serde_json::Value::from_iter(members))
}

pub(super) fn unwrap(body: Vec<u8>) -> Content {
    if legacy::is_barrier(&body) {
        return Content { data: None, batch: Batch::default() };
    }
    let reserved = body.contains(&b'$').then(|| parse_reserved(&body)).flatten();
    reserved.unwrap_or(Content { data: Some(body), batch: Batch::default() })
}

fn parse_reserved(body: &[u8]) -> Option<Content> {
    let stripped = body.strip_suffix(legacy::ONLY_IF_SUCCEEDED.as_bytes());
    let only_if_succeeded = stripped.is_some();
    let fields: BTreeMap<&str, &RawValue> = serde_json::from_slice(stripped.unwrap_or(body)).ok()?;
    let [("$after", members), ("$body", data)] = Vec::from_iter(fields)[..] else { return None };
    let members: Vec<(String, String)> = serde_json::from_str(members.get()).ok()?;
    let member =
        |(queue, id): (String, String)| Some(Member { queue, id: JobId::parse(id.as_bytes()).ok()? });
    let members = members.into_iter().map(member).collect::<Option<_>>()?;
    Some(Content { data: Some(data.get().into()), batch: Batch { members, only_if_succeeded } })
}
