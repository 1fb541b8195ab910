//! Converts the data and results of tasks to JSON and back.

use std::borrow::Cow;
use std::mem::discriminant;

use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::byte_forms::{self, Origin};
use super::census::Census;
use super::{legacy, tags};

/// The data of a task without arguments. Python needs an object; Node.js sends `null`.
const NO_ARGUMENTS: &str = "{}";
/// The key in a Python model's object that lists the fields which have a value, but were never set.
const UNSET_KEY: &str = r#""$disque.unset""#;

/// Data as a worker has read it.
pub(super) struct Decoded<T> {
    pub(super) value: T,
    /// The path of the first field that `T` does not have, and that its sender has set.
    pub(super) unknown_field: Option<String>,
}

/// Returns the JSON of a value, or why the value would change its meaning.
pub(super) fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Result<String, String> {
    let json = serde_json::to_string(value).map_err(|error| error.to_string())?;
    let arrived =
        decode::<T>(json.as_bytes()).map_err(|error| format!("its JSON cannot be read back: {error}"))?;
    let census = |value| Census::of(value).map_err(|error| error.to_string());
    let (before, after) = (census(value)?, census(&arrived.value)?);
    if before.has_other_fields(&after) || is_other_variant(value, &arrived.value) {
        return Err("an enum would arrive as another variant; give it a tag".to_owned());
    }
    if let Some(field) = arrived.unknown_field {
        return Err(format!("the field {field} is written, but not read back"));
    }
    if json.contains("null") && before.parts != after.parts {
        return Err("a part of it would arrive as None, as Some(f64::NAN) and Some(None) do".to_owned());
    }
    Ok(json)
}

/// Ignores the enums of the standard library, because a borrowed `Cow` always arrives as an owned one.
fn is_other_variant<T>(sent: &T, arrived: &T) -> bool {
    let is_standard = ["alloc::", "core::"].iter().any(|name| std::any::type_name::<T>().starts_with(name));
    discriminant(sent) != discriminant(arrived) && !is_standard
}

/// Like [`encode`], for the data of a job.
pub(super) fn encode_data<T: Serialize + DeserializeOwned>(data: &T) -> Result<String, String> {
    encode(data)
        .map(|json| if size_of::<T>() == 0 && json == "null" { NO_ARGUMENTS.to_owned() } else { json })
}

/// Reads the data of a job. A type without content, such as `()`, takes both ways to say that there are no arguments.
pub(super) fn decode_data<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<Decoded<T>> {
    let is_empty =
        || json.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).eq(NO_ARGUMENTS.bytes());
    if size_of::<T>() == 0 && (is_empty() || json.trim_ascii() == b"null") {
        return decode(b"null").or_else(|_| decode(NO_ARGUMENTS.as_bytes()));
    }
    decode_from(json, Origin::Body)
}

pub(super) fn decode<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<Decoded<T>> {
    decode_from(json, Origin::Result)
}

fn decode_from<T: DeserializeOwned>(json: &[u8], origin: Origin) -> serde_json::Result<Decoded<T>> {
    let (json, mut unset) = remove_markers(json);
    let rewritten =
        byte_forms::rewrite(&json, origin, &|text| serde_json::from_slice::<T>(text.as_bytes()).map(drop));
    let json = rewritten.map_or(json, |text| Cow::Owned(text.into_bytes()));
    let mut reader = serde_json::Deserializer::from_slice(&json);
    let (mut unknown_field, mut are_tags) = (None, None);
    let value = serde_ignored::deserialize(&mut reader, |path| {
        // Only data with an ignored field is read a second time.
        let are_tags =
            are_tags.get_or_insert_with(|| tags::among_ignored::<T>(&json).unwrap_or_default().into_iter());
        if are_tags.next() == Some(true) {
            return;
        }
        let is_named = |name: &String| matches!(&path, serde_ignored::Path::Map { key, .. } if key == name);
        match unset.iter().position(is_named) {
            Some(at) => _ = unset.swap_remove(at),
            None => _ = unknown_field.get_or_insert_with(|| path.to_string()),
        }
    })?;
    reader.end()?;
    Ok(Decoded { value, unknown_field })
}

pub(super) fn is_valid(json: &[u8]) -> bool {
    str::from_utf8(json).is_ok_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok())
}

/// Returns the JSON without its lists of unset fields, and the names of all unset fields.
///
/// It edits the text, because a `serde_json::Value` would round large integers and may sort the keys.
fn remove_markers(json: &[u8]) -> (Cow<'_, [u8]>, Vec<String>) {
    let text = str::from_utf8(json).unwrap_or_default();
    let mut unset = Vec::from_iter(legacy::unset_fields(text));
    let Some((first, rest)) = text.split_once(UNSET_KEY) else { return (Cow::Borrowed(json), unset) };
    let mut plain = first.to_owned();
    for part in rest.split(UNSET_KEY) {
        let head = plain.trim_end();
        let Some((names, tail)) = read_names(part).filter(|_| head.ends_with(['{', ','])) else {
            plain.extend([UNSET_KEY, part]);
            continue;
        };
        unset.extend(names);
        // One comma goes with the list: the one before it, or else the one after it.
        if let Some(head) = head.strip_suffix(',') {
            plain.truncate(head.len());
            plain.push_str(tail);
        } else {
            plain.push_str(tail.trim_start().strip_prefix(',').unwrap_or(tail));
        }
    }
    (Cow::Owned(plain.into_bytes()), unset)
}

/// Reads the colon and the list of names after a key, and also returns the rest of the text.
fn read_names(text: &str) -> Option<(Vec<String>, &str)> {
    let text = text.trim_start().strip_prefix(':')?;
    let mut list = serde_json::Deserializer::from_str(text).into_iter();
    Some((list.next()?.ok()?, &text[list.byte_offset()..]))
}
