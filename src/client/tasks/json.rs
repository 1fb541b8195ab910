//! Converts the data and results of tasks to JSON and back.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::census::count_parts;

/// The data of a task without arguments. Python needs an object; Node.js sends `null`.
const NO_ARGUMENTS: &str = "{}";

/// Data as a worker has read it.
pub(super) struct Decoded<T> {
    pub(super) value: T,
    /// The path of the first field that `T` does not have.
    pub(super) unknown_field: Option<String>,
}

/// Returns the JSON of a value, or why the value would not arrive as it is.
pub(super) fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Result<String, String> {
    let json = serde_json::to_string(value).map_err(|error| error.to_string())?;
    let arrived =
        decode::<T>(json.as_bytes()).map_err(|error| format!("its JSON cannot be read back: {error}"))?;
    if let Some(field) = arrived.unknown_field {
        return Err(format!("the field {field} is written, but not read back"));
    }
    if json.contains("null") && count_parts(value).ok() != count_parts(&arrived.value).ok() {
        return Err("a part of it would arrive as None, as Some(f64::NAN) and Some(None) do".to_owned());
    }
    Ok(json)
}

/// Like [`encode`], for the data of a job.
pub(super) fn encode_data<T: Serialize + DeserializeOwned>(data: &T) -> Result<String, String> {
    encode(data)
        .map(|json| if size_of::<T>() == 0 && json == "null" { NO_ARGUMENTS.to_owned() } else { json })
}

/// Reads the data of a job. A type without content, such as `()`, takes both ways to say that there are no arguments.
pub(super) fn decode_data<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<Decoded<T>> {
    if size_of::<T>() == 0 && (json == NO_ARGUMENTS.as_bytes() || json == b"null") {
        return decode(b"null").or_else(|_| decode(NO_ARGUMENTS.as_bytes()));
    }
    decode(json)
}

fn decode<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<Decoded<T>> {
    let mut reader = serde_json::Deserializer::from_slice(json);
    let mut unknown_field = None;
    let value = serde_ignored::deserialize(&mut reader, |path| {
        unknown_field.get_or_insert_with(|| path.to_string());
    })?;
    reader.end()?;
    Ok(Decoded { value, unknown_field })
}
