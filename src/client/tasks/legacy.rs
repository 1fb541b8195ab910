//! Reads the signs that jobs of releases before 0.14.0 have instead of a marker. `docs/reference/task-format.md` lists
//! them.

use std::collections::BTreeMap;
use std::ops::Range;

use super::adding::RESEND_PREFIX;
use super::options::Declared;
use crate::client::{Fields, Reply};

/// In seconds, the TTLs above the default of 0.12.0. SHOW gives a job without a TTL more.
const LONG_TTL: Range<i64> = 86_401..1 << 30;
/// Follows the name of an unset field. No JSON string has a bare tab.
const AFTER_UNSET_NAME: &str = "\" \t :";

/// Whether a job without the marker is clearly a task's. A plain job would be kept from running by mistake.
pub(super) fn is_task(shown: &Fields, declared: &Declared) -> bool {
    let has_any = |fields: &[&str]| fields.iter().any(|field| shown.get(field).is_some());
    // The server gives a declared `keep` to plain jobs too.
    let may_be_own_keep = declared.keep.is_none() || has_any(&["default-max-deliveries", "default-backoff"]);
    let weak_signs = [
        has_any(&["max-deliveries", "default-max-deliveries", "backoff"]),
        has_any(&["keep"]) && may_be_own_keep,
        has_long_ttl(shown),
    ];
    shown.text("key").is_some_and(|key| key.starts_with(RESEND_PREFIX))
        || has_two_spaces(shown)
        || weak_signs.into_iter().filter(|sign| *sign).count() > 1
}

/// Whether a job without the marker or a key has any sign of a task.
pub(super) fn may_be_task(shown: &Fields) -> bool {
    let limit = shown.get("max-deliveries").or(shown.get("default-max-deliveries"));
    limit.is_some() || has_long_ttl(shown) || has_two_spaces(shown)
}

fn has_long_ttl(shown: &Fields) -> bool {
    shown.number("ttl").is_some_and(|ttl| LONG_TTL.contains(&ttl))
}

fn has_two_spaces(shown: &Fields) -> bool {
    shown.get("body").and_then(Reply::bytes).is_some_and(|body| body.ends_with(b"  "))
}

/// Returns the names of the fields that white space marks as unset.
pub(super) fn unset_fields(json: &str) -> impl Iterator<Item = String> {
    json.match_indices(AFTER_UNSET_NAME)
        .filter_map(|(end, _)| serde_json::from_str(&json[json[..end].rfind('"')?..=end]).ok())
}

/// Whether the body only marks the end of a group in its queue. Such a job runs no function.
pub(super) fn is_barrier(body: &[u8]) -> bool {
    let is_flag = |fields| fields == BTreeMap::from([("$barrier", true)]);
    body.contains(&b'$') && serde_json::from_slice::<BTreeMap<&str, bool>>(body).is_ok_and(is_flag)
}
