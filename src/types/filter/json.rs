//! Looks up fields in a JSON body for the BODY conditions of filters.
//!
//! An object or array is parsed lazily, when the first condition looks into it, so all filters of a topic
//! share that work. Numbers stay text, which keeps them exact.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::{Found, Path};
use crate::types::callback;
use crate::types::decimal::without_exponent;

/// The lazily parsed body of one job.
pub(crate) struct JsonBody<'a> {
    /// `None` if the body is not available.
    root: Option<Node<'a>>,
    /// The arguments of a task's callback. Paths begin there, as they do for the task's other jobs.
    callback_data: Option<Box<Node<'a>>>,
}

struct Node<'a> {
    json: Cow<'a, [u8]>,
    content: OnceCell<Content<'a>>,
}

enum Content<'a> {
    /// `null`, or no JSON at all.
    Nothing,
    Text(Cow<'a, [u8]>),
    Object(BTreeMap<Box<[u8]>, Node<'a>>),
    Array(Vec<Node<'a>>),
}

impl<'a> JsonBody<'a> {
    /// A longer body is treated as having no fields, so that one job cannot stall the event loop.
    pub(crate) const MAX_LEN: usize = 1 << 20;

    pub(crate) fn new(body: &'a [u8]) -> JsonBody<'a> {
        let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
        let json = if body.len() <= JsonBody::MAX_LEN { body.trim_ascii_start() } else { b"" };
        JsonBody {
            root: Some(Node::root(json)),
            callback_data: callback::data_of(json).map(|data| Box::new(Node::root(data))),
        }
    }

    /// Represents a body that is not available. All conditions on it hold, so a filter admits the job if it
    /// could with any body.
    pub(crate) fn unknown() -> JsonBody<'a> {
        JsonBody { root: None, callback_data: None }
    }

    pub(crate) fn is_unknown(&self) -> bool {
        self.root.is_none()
    }

    pub(super) fn find(&self, path: &Path) -> Found<'_> {
        let Some(root) = &self.root else { return Found::Unknown };
        let names_envelope = || path.first().is_some_and(|key| matches!(&**key, b"$after" | b"$body"));
        let root = self.callback_data.as_deref().filter(|_| !names_envelope()).unwrap_or(root);
        match path.iter().try_fold(root, |node, key| node.child(key)).map(Node::content) {
            None | Some(Content::Nothing) => Found::Nothing,
            Some(Content::Text(text)) => Found::Text(text),
            Some(Content::Object(_) | Content::Array(_)) => Found::Container,
        }
    }
}

impl<'a> Node<'a> {
    /// Returns the node of a text that need not be JSON. Only an object or an array has fields.
    fn root(text: &'a [u8]) -> Node<'a> {
        Node::new(if matches!(text.first(), Some(b'{' | b'[')) { text } else { b"" })
    }

    fn new(json: &'a [u8]) -> Node<'a> {
        Node { json: json.into(), content: OnceCell::new() }
    }

    fn into_owned<'b>(self) -> Node<'b> {
        Node { json: self.json.into_owned().into(), content: OnceCell::new() }
    }

    fn child(&self, key: &[u8]) -> Option<&Node<'a>> {
        match self.content() {
            Content::Object(members) => members.get(key),
            Content::Array(items) => items.get(str::from_utf8(key).ok()?.parse::<usize>().ok()?),
            Content::Nothing | Content::Text(_) => None,
        }
    }

    fn content(&self) -> &Content<'a> {
        self.content.get_or_init(|| {
            let content = match &self.json {
                Cow::Borrowed(json) => {
                    // Retry invalid JSON with `NaN` and `Infinity` replaced. The result must then own its
                    // text.
                    parse(json).or_else(|| Some(parse(&with_finite_numbers(json)?)?.into_owned()))
                }
                Cow::Owned(json) => parse(json).map(Content::into_owned),
            };
            content.unwrap_or(Content::Nothing)
        })
    }
}

impl Content<'_> {
    fn into_owned<'b>(self) -> Content<'b> {
        match self {
            Content::Nothing => Content::Nothing,
            Content::Text(text) => Content::Text(text.into_owned().into()),
            Content::Object(members) => {
                Content::Object(members.into_iter().map(|(key, node)| (key, node.into_owned())).collect())
            }
            Content::Array(items) => Content::Array(items.into_iter().map(Node::into_owned).collect()),
        }
    }
}

/// Replaces `NaN` and `Infinity`, which Python's `json` module writes, with valid JSON. Returns `None` if the
/// text has neither.
///
/// `NaN` becomes `null`, and `Infinity` a number beyond all 64-bit floats.
fn with_finite_numbers(json: &[u8]) -> Option<Vec<u8>> {
    let (mut valid, mut rest, mut is_in_string) = (Vec::new(), json, false);
    while let Some(first) = rest.first() {
        let (taken, written): (usize, &[u8]) = match first {
            // Copy an escape whole, so that an escaped quote does not end the string.
            b'\\' if rest.len() > 1 => (2, &rest[..2]),
            b'N' if !is_in_string && rest.starts_with(b"NaN") => (3, b"null"),
            b'I' if !is_in_string && rest.starts_with(b"Infinity") => (8, b"1e309"),
            _ => (1, &rest[..1]),
        };
        is_in_string ^= *first == b'"';
        valid.extend_from_slice(written);
        rest = &rest[taken..];
    }
    (valid != json).then_some(valid)
}

/// Parses one level of nesting. Below the root, `json` is known to be valid.
fn parse(json: &[u8]) -> Option<Content<'_>> {
    fn node(raw: &RawValue) -> Node<'_> {
        Node::new(raw.get().as_bytes())
    }
    Some(match json.first()? {
        b'{' => {
            let members: BTreeMap<String, &RawValue> = serde_json::from_slice(json).ok()?;
            Content::Object(
                members.into_iter().map(|(key, raw)| (key.into_bytes().into(), node(raw))).collect(),
            )
        }
        b'[' => Content::Array(
            serde_json::from_slice::<Vec<&RawValue>>(json).ok()?.into_iter().map(node).collect(),
        ),
        b'"' => Content::Text(serde_json::from_slice::<String>(json).ok()?.into_bytes().into()),
        b'n' => Content::Nothing,
        _ => Content::Text(without_exponent(json).map_or(json.into(), |text| text.into_bytes().into())),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Extras, Filter};

    #[test]
    fn exponents_byte_order_marks_and_numbers_of_python_are_read() {
        let python =
            r#"{"a": NaN, "s": "NaN \" Infinity", "in": {"up": Infinity, "down": [-Infinity]}, "n": 7}"#;
        for (filter, body, expected) in [
            ("BODY(n) > 1e3", r#"{"n": 200}"#, false),
            ("BODY(n) > 1e3", r#"{"n": 1001}"#, true),
            ("BODY(n) <= 2.5E-1", r#"{"n": 0.25}"#, true),
            ("BODY(n) = 1e3", r#"{"n": 1000}"#, true),
            ("BODY(n) != 1e3", r#"{"n": 1e3}"#, false),
            ("BODY(n) = 1e3", r#"{"n": "1e3"}"#, true),
            ("BODY(n) = '1e3'", r#"{"n": 1000}"#, false),
            ("BODY(n) = 7", "\u{feff}{\"n\": 7}", true),
            ("BODY(n) = 7 AND BODY(in.up) > 1e308 AND BODY(in.down.0) < 0", python, true),
            ("BODY(s) = 'NaN \" Infinity'", python, true),
            ("BODY(a) EXISTS", python, false),
        ] {
            let parsed = Filter::parse(filter.as_bytes()).expect("it is a filter");
            assert_eq!(
                parsed.admits_job(&Extras::NONE, &JsonBody::new(body.as_bytes())),
                expected,
                "{filter} of {body}"
            );
        }
    }

    fn admits(filter: &str, body: &str) -> bool {
        Filter::parse(filter.as_bytes())
            .expect(filter)
            .admits_job(&Extras::NONE, &JsonBody::new(body.as_bytes()))
    }

    #[test]
    fn paths_begin_at_the_arguments_of_a_callback() {
        let body = r#"{"$after":[["a],\"$body\":","D-1"]],"$body":{"n":7}  }"#;
        assert!(admits("BODY(n) = 7", body) && !admits("BODY(n) != 7", body));
        assert!(admits("BODY(n) = 7", &format!("{body} only-if-succeeded")));
        assert!(admits("BODY('$body', n) = 7 AND BODY('$after', 0) EXISTS", body));
        assert!(!admits("BODY(n) = 7", r#"{"list":[],"$body":{"n":7}}"#));
    }

    #[test]
    fn fields_compare_like_attributes() {
        let body = r#" {"user": {"id": 12345678901234567891, "name": "\u00e9 b"}, "items": [{"n": 1.5e3}, -25E-3],
                        "a.b": true, "none": null, "no": false}"#;
        for (filter, passes) in [
            ("BODY(user.id) = 12345678901234567891", true),
            ("BODY(user.id) = 12345678901234567890", false),
            ("body(user, name) = 'é b'", true),
            ("BODY(items.0.n) IN (1500)", true),
            ("BODY(items.1) = '-0.025'", true),
            ("BODY(items.2) EXISTS", false),
            ("BODY('a.b') = true AND BODY(no) = false", true),
            ("BODY(a.b) EXISTS", false),
            ("BODY(none) EXISTS", false),
            ("BODY(none) != 1", true),
            ("BODY(user) EXISTS", true),
            ("BODY(user) > 1", false),
            ("BODY(user.name.first) EXISTS", false),
        ] {
            assert_eq!(admits(filter, body), passes, "{filter}");
        }
    }

    #[test]
    fn a_body_that_is_no_json_or_too_long_has_no_fields() {
        let padded = |len: usize| format!("{{\"a\": 1}}{}", " ".repeat(len - 8));
        assert!(admits("BODY(a) = 1", &padded(JsonBody::MAX_LEN)));
        let deep = "[".repeat(100_000);
        for body in ["", "a", "1", r#"{"a": 1"#, r#"{"a": 1} x"#, &deep, &padded(JsonBody::MAX_LEN + 1)] {
            assert!(!admits("BODY(a) EXISTS OR BODY(0) EXISTS", body));
        }
    }
}
