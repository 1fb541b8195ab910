//! Reads the body of a task's callback: `{"$after":[[QUEUE,ID],…],"$body":DATA}` (`docs/internals/workers.md`).

use super::JobId;

/// How the body of a callback begins.
pub(crate) const START: &[u8] = br#"{"$after":["#;
/// A queue's name cannot contain this, because its quotes are escaped.
const END_OF_MEMBERS: &[u8] = br#"],"$body":"#;
/// Follows the body of a callback from before 0.14.0 whose worker must check that all members have succeeded.
pub(crate) const ONLY_IF_SUCCEEDED: &[u8] = b" only-if-succeeded";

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

/// Returns whether an error, or its pattern, is the one with which the packages give up a callback because a member
/// has failed.
pub(crate) fn blames_member(error: &[u8]) -> bool {
    let Some(at) = memchr::memmem::find(error, b"the member ") else { return false };
    // Only the name of the exception's class may come first.
    let class = error[..at].strip_suffix(b": ").unwrap_or(&error[..at]);
    !class.contains(&b' ') && memchr::memmem::find(&error[at..], b" has not succeeded: ").is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::failure;

    #[test]
    fn only_the_error_of_the_packages_blames_a_member() {
        let own = "the member D-da584d4c-nITAwKSg4Lm+fvdj4/V9fZLS-05a1 of mail has not succeeded: dead";
        for (error, expected) in [
            (own.to_owned(), true),
            (format!("GiveUp: {own}"), true),
            (format!("RuntimeError: no report, since {own}"), false),
            ("LookupError: the member 7 has left".to_owned(), false),
        ] {
            let error = error.as_bytes();
            assert_eq!([blames_member(error), blames_member(&failure::pattern(error))], [expected; 2]);
        }
    }
}
