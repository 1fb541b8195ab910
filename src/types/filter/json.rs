//! The fields of a JSON body, as filters see them.
//!
//! An object or array is split when the first condition looks into it, so all filters of a topic share that work. Numbers stay
//! text, which keeps them exact.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::{Found, Path};

/// Numbers with a larger exponent are compared as text. It covers all 64-bit floats.
const MAX_EXPONENT: u16 = 400;

/// The body of one job.
pub(crate) struct JsonBody<'a>(Option<Node<'a>>);

struct Node<'a> {
    json: &'a [u8],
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
    /// A longer body has no fields, so that one job cannot stall the event loop.
    pub(crate) const MAX_LEN: usize = 1 << 20;

    pub(crate) fn new(body: &'a [u8]) -> JsonBody<'a> {
        let json = if body.len() <= JsonBody::MAX_LEN { body.trim_ascii_start() } else { b"" };
        JsonBody(Some(Node::new(if matches!(json.first(), Some(b'{' | b'[')) { json } else { b"" })))
    }

    /// A body that is not at hand. All conditions on it hold, so a filter admits the job if it could with any body.
    pub(crate) fn unknown() -> JsonBody<'a> {
        JsonBody(None)
    }

    pub(super) fn find(&self, path: &Path) -> Found<'_> {
        let Some(root) = &self.0 else { return Found::Unknown };
        match path.iter().try_fold(root, |node, key| node.child(key)).map(Node::content) {
            None | Some(Content::Nothing) => Found::Nothing,
            Some(Content::Text(text)) => Found::Text(text),
            Some(Content::Object(_) | Content::Array(_)) => Found::Container,
        }
    }
}

impl<'a> Node<'a> {
    fn new(json: &'a [u8]) -> Node<'a> {
        Node { json, content: OnceCell::new() }
    }

    fn child(&self, key: &[u8]) -> Option<&Node<'a>> {
        match self.content() {
            Content::Object(members) => members.get(key),
            Content::Array(items) => items.get(str::from_utf8(key).ok()?.parse::<usize>().ok()?),
            Content::Nothing | Content::Text(_) => None,
        }
    }

    fn content(&self) -> &Content<'a> {
        self.content.get_or_init(|| parse(self.json).unwrap_or(Content::Nothing))
    }
}

/// Reads one level. Below the root, `json` is known to be valid.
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

/// `1.5e3` as `1500`, since filters know only plain decimals. `None` for anything without an exponent.
fn without_exponent(number: &[u8]) -> Option<String> {
    let (mantissa, exponent) = str::from_utf8(number).ok()?.split_once(['e', 'E'])?;
    let exponent = exponent.parse::<i16>().ok().filter(|exponent| exponent.unsigned_abs() <= MAX_EXPONENT)?;
    let (sign, mantissa) = mantissa.split_at(usize::from(mantissa.starts_with('-')));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let zeros = "0".repeat(exponent.unsigned_abs().into());
    let (digits, point) = match exponent {
        ..0 => (format!("{zeros}{whole}{fraction}"), whole.len()),
        0.. => (format!("{whole}{fraction}{zeros}"), whole.len() + zeros.len()),
    };
    let (whole, fraction) = (digits[..point].trim_start_matches('0'), digits[point..].trim_end_matches('0'));
    let (zero, point) = (if whole.is_empty() { "0" } else { "" }, if fraction.is_empty() { "" } else { "." });
    Some(format!("{sign}{zero}{whole}{point}{fraction}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Extras, Filter};

    fn admits(filter: &str, body: &str) -> bool {
        Filter::parse(filter.as_bytes())
            .expect(filter)
            .admits_job(&Extras::NONE, &JsonBody::new(body.as_bytes()))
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
