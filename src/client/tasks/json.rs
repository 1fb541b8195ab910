//! Converts the data and results of tasks to JSON and back.

use std::borrow::Cow;
use std::mem::discriminant;

use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::census::Census;
use super::tags;

/// The data of a task without arguments. Python needs an object; Node.js sends `null`.
const NO_ARGUMENTS: &str = "{}";
/// Begins the last key of a Python model's object, which lists the fields that have a value but were never set.
const UNSET_MARKER: &str = r#","$disque.unset":"#;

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

/// Appends two spaces to data that has fields. For a job without a generated key, they tell Python and Node.js workers
/// that a field which they do not know must wait for a newer worker.
pub(super) fn mark_as_typed(json: String) -> String {
    if json.contains("\":") { json + "  " } else { json }
}

/// Reads the data of a job. A type without content, such as `()`, takes both ways to say that there are no arguments.
pub(super) fn decode_data<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<Decoded<T>> {
    if size_of::<T>() == 0 && (json == NO_ARGUMENTS.as_bytes() || json == b"null") {
        return decode(b"null").or_else(|_| decode(NO_ARGUMENTS.as_bytes()));
    }
    decode(json)
}

pub(super) fn decode<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<Decoded<T>> {
    let (json, mut unset) = remove_markers(json);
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

/// Returns the JSON without its lists of unset fields, and the names in those lists.
///
/// It edits the text, because a `serde_json::Value` would round large integers and may sort the keys.
fn remove_markers(json: &[u8]) -> (Cow<'_, [u8]>, Vec<String>) {
    let Some(text) = str::from_utf8(json).ok().filter(|text| text.contains(UNSET_MARKER)) else {
        return (Cow::Borrowed(json), Vec::new());
    };
    let mut parts = text.split(UNSET_MARKER);
    let (mut plain, mut unset) = (parts.next().unwrap_or_default().to_owned(), Vec::new());
    for part in parts {
        let mut list = serde_json::Deserializer::from_str(part).into_iter::<Vec<String>>();
        match list.next() {
            Some(Ok(names)) => {
                unset.extend(names);
                plain.push_str(&part[list.byte_offset()..]);
            }
            _ => plain.extend([UNSET_MARKER, part]),
        }
    }
    (Cow::Owned(plain.into_bytes()), unset)
}
