//! Reads the body of a task's callback: `{"$after":[[QUEUE,ID],…],"$body":DATA}` (`docs/internals/workers.md`).

use super::JobId;

const START: &[u8] = br#"{"$after":["#;
/// A queue's name cannot contain this, because its quotes are escaped.
const END_OF_MEMBERS: &[u8] = br#"],"$body":"#;
const ONLY_IF_SUCCEEDED: &[u8] = b" only-if-succeeded";

/// Returns the data of a callback: the arguments of its task. Returns `None` for any other body, and for one that is
/// cut off before its data.
#[inline]
pub(crate) fn data_of(body: &[u8]) -> Option<&[u8]> {
    let rest = body.strip_prefix(START)?;
    let data = &rest[memchr::memmem::find(rest, END_OF_MEMBERS)? + END_OF_MEMBERS.len()..];
    let data = data.strip_suffix(ONLY_IF_SUCCEEDED).unwrap_or(data);
    Some(data.strip_suffix(b"}").unwrap_or(data))
}

/// Returns the queue and ID of each member of a callback, as far as the body reaches.
pub(crate) fn members_of(body: &[u8]) -> impl Iterator<Item = (String, JobId)> {
    let mut rest = body.strip_prefix(START);
    std::iter::from_fn(move || {
        let mut values = serde_json::Deserializer::from_slice(rest?).into_iter::<(String, String)>();
        let (queue, id) = values.next()?.ok()?;
        rest = rest?[values.byte_offset()..].strip_prefix(b",");
        Some((queue, JobId::parse(id.as_bytes()).ok()?))
    })
}
