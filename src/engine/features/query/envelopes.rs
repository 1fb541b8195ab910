//! Searches the *envelopes* in which Celery, Django, Laravel and Symfony wrap a task's name and arguments (`written.rs`).
//!
//! An envelope is a JSON object that is recognized by its first fields. Fields that the framework does not define are the
//! application's. The text may be cut off anywhere, since FIND sees only the start of a body.

use memchr::{memchr, memmem};

use super::written::Sought;

/// The fields of an object that a framework defines. Each list has names that are separated by spaces, and a final `*`
/// stands for any rest of a name.
struct Fields {
    /// The user wrote the value.
    written: &'static str,
    /// The value is an ID that logs show. It matches only as a whole.
    ids: &'static str,
    generated: &'static str,
    /// The fields whose values need a search of their own.
    nested: &'static [(&'static str, Search)],
}

type Search = fn(&[u8], Sought<'_>) -> bool;

/// The first fields of each envelope, and all its fields.
const ENVELOPES: [(&str, &Fields); 5] = [
    ("body content-encoding content-type headers", &CELERY),
    ("status result traceback children", &CELERY_RESULT),
    ("task args kwargs queue_name priority status", &DJANGO),
    ("uuid displayName job maxTries", &LARAVEL),
    ("class body headers", &SYMFONY),
];

const NONE: Fields = Fields { written: "", ids: "", generated: "", nested: &[] };
const CELERY: Fields = Fields {
    generated: "content-encoding content-type properties",
    nested: &[
        ("body", search_celery_body),
        ("headers", |value, sought| CELERY_HEADERS.search(value, sought)),
    ],
    ..NONE
};
const CELERY_HEADERS: Fields = Fields {
    written: "task shadow argsrepr kwargsrepr stamps",
    ids: "id root_id parent_id group",
    generated: "lang eta expires group_index retries timelimit origin ignore_result replaced_task_nesting \
        stamped_headers compression traceparent tracestate",
    ..NONE
};
const CELERY_RESULT: Fields = Fields {
    written: "result traceback name args kwargs",
    ids: "task_id parent_id group_id",
    generated: "status children date_done worker retries queue",
    ..NONE
};
const DJANGO: Fields = Fields {
    written: "task args kwargs errors return_value",
    generated: "queue_name priority status worker_ids format run_after enqueued_at started_at last_attempted_at finished_at",
    ..NONE
};
const LARAVEL: Fields = Fields {
    written: "displayName",
    ids: "uuid",
    generated: "job maxTries maxExceptions failOnTimeout backoff timeout retryUntil createdAt delay",
    nested: &[("data", |value, sought| LARAVEL_DATA.search(value, sought))],
};
const LARAVEL_DATA: Fields = Fields { written: "commandName command", ids: "batchId", ..NONE };
const SYMFONY: Fields = Fields {
    written: "class",
    nested: &[
        ("body", search_symfony_body),
        ("headers", |value, sought| SYMFONY_HEADERS.search(value, sought)),
    ],
    ..NONE
};
const SYMFONY_HEADERS: Fields = Fields { generated: "type Content-Type X-Message-Stamp-*", ..NONE };

/// Returns whether the user's part of an envelope contains the text, or `None` if `data` is no envelope.
pub(super) fn search(data: &[u8], sought: Sought<'_>) -> Option<bool> {
    let first_name = data.strip_prefix(b"{\"")?.split(|byte| *byte == b'"').next();
    let (first, fields) =
        ENVELOPES.iter().find(|(first, _)| first.split(' ').next().map(str::as_bytes) == first_name)?;
    let mut names = fields_of(data).map(|field| field.name);
    for (at, expected) in first.split(' ').enumerate() {
        match names.next() {
            Some(name) if name == expected.as_bytes() => {}
            // Celery's arguments may fill all that FIND sees.
            None if (at >= 2 || data.starts_with(br#"{"body": "[["#))
                && !data.trim_ascii_end().ends_with(b"}") =>
            {
                break;
            }
            _ => return None,
        }
    }
    Some(fields.search(data, sought))
}

/// Searches a Django task, of which any fields may be left out.
pub(super) fn search_django(data: &[u8], sought: Sought<'_>) -> bool {
    DJANGO.search(data, sought)
}

impl Fields {
    fn search(&self, object: &[u8], sought: Sought<'_>) -> bool {
        if !object.starts_with(b"{") {
            return (sought.is_in)(object);
        }
        fields_of(object).any(|Field { name, value, whole }| {
            let is_among = |list: &str| {
                list.split_ascii_whitespace().map(str::as_bytes).any(|known| {
                    known.strip_suffix(b"*").map_or(known == name, |start| name.starts_with(start))
                })
            };
            match self.nested.iter().find(|(known, _)| known.as_bytes() == name) {
                Some((_, search)) => search(value, sought),
                None if is_among(self.written) => value != b"null" && (sought.is_in)(value),
                None if is_among(self.ids) => {
                    unquoted(value).is_some_and(|id| id.eq_ignore_ascii_case(sought.text))
                }
                None => !is_among(self.generated) && (sought.is_in)(whole),
            }
        })
    }
}

/// Celery's body is a text with the arguments, followed by the task's links to other tasks. A binary one is in Base64,
/// and the headers then repeat the arguments.
fn search_celery_body(value: &[u8], sought: Sought<'_>) -> bool {
    let is_base64 = |text: &[u8]| {
        text.len().is_multiple_of(4)
            && text.iter().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(byte))
    };
    let (arguments, links) =
        value.split_at(memmem::rfind(value, br#"{\"callbacks\":"#).unwrap_or(value.len()));
    !unquoted(value).is_some_and(is_base64)
        && ((sought.is_in)(arguments) || search_celery_links(links, sought))
}

/// Each linked task begins with these fields, in this order. The user wrote the values of all but the last.
fn search_celery_links(mut rest: &[u8], sought: Sought<'_>) -> bool {
    const NAMES: [&[u8]; 4] = [br#"\"task\":"#, br#"\"args\":"#, br#"\"kwargs\":"#, br#"\"options\":"#];
    for (at, name) in NAMES.iter().enumerate().cycle() {
        let Some(end) = memmem::find(rest, name) else { break };
        if at > 0 && (sought.is_in)(&rest[..end]) {
            return true;
        }
        rest = &rest[end + name.len()..];
    }
    false
}

/// Symfony's default serializer writes the stamps of a message, and then the message.
fn search_symfony_body(value: &[u8], sought: Sought<'_>) -> bool {
    const MESSAGE: &[u8] = br"Envelope\\0message";
    if !value.starts_with(br#""O:36:\\\"Symfony"#) {
        return (sought.is_in)(value);
    }
    memmem::find(value, MESSAGE).is_some_and(|at| (sought.is_in)(&value[at + MESSAGE.len()..]))
}

fn unquoted(value: &[u8]) -> Option<&[u8]> {
    value.strip_prefix(b"\"")?.strip_suffix(b"\"")
}

/// A field of a JSON object, as it is written.
struct Field<'a> {
    name: &'a [u8],
    value: &'a [u8],
    /// Both.
    whole: &'a [u8],
}

/// Returns the fields of a JSON object without validating it. Returns none for any other text.
fn fields_of(object: &[u8]) -> impl Iterator<Item = Field<'_>> {
    let mut rest = object.strip_prefix(b"{");
    std::iter::from_fn(move || {
        let text = rest?.trim_ascii_start();
        let (whole, after) = text.split_at(end_of_field(text));
        rest = after.strip_prefix(b",");
        let quoted = whole.strip_prefix(b"\"")?;
        let (name, after_name) = quoted.split_at(memchr(b'"', quoted)?);
        let value = &after_name[memchr(b':', after_name)? + 1..];
        Some(Field { name, value: value.trim_ascii(), whole })
    })
}

/// Returns the position of the comma or brace that ends the field at the start of `text`, or its length if it is cut off.
fn end_of_field(text: &[u8]) -> usize {
    let (mut depth, mut is_in_string, mut is_escaped) = (0_usize, false, false);
    for (at, byte) in text.iter().enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            b'{' | b'[' => depth += 1,
            b',' | b'}' | b']' if depth == 0 => return at,
            b'}' | b']' => depth -= 1,
            _ => {}
        }
    }
    text.len()
}
