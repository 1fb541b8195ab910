//! Reads bytes in the form of each language. `docs/reference/task-format.md` lists the forms.
//!
//! Every type of bytes reads an array of numbers, also within a flattened struct or a tagged enum, where no deserializer
//! could intervene. So this module edits the text, and finds out by trial where the type asks for bytes.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::value::RawValue;

const TYPES_KEY: &str = "$disque.types";
/// Holds data that is no object, so that the list can stand beside it.
const VALUE_KEY: &str = "$disque.value";
/// The limit of serde_json.
const DEPTH_MAX: usize = 128;
/// How many fields may want text for their bytes while others want bytes. Each costs a trial.
const TEXT_FIELDS_MAX: usize = 64;
/// Only a type that reads the raw bytes of a string, such as `ByteBuf`, accepts this.
const LONE_SURROGATE: &str = r#""\ud800""#;
/// Replaces invalid base64, so that the job does not fit.
const NO_BYTES: &str = "{}";

/// Whether base64 that is in no object, and so in no list, may stand for bytes.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Origin {
    Body,
    Result,
}

/// Decodes a text as the receiver's type, and drops the value.
type Trial<'a> = &'a dyn Fn(&str) -> serde_json::Result<()>;

/// Returns the JSON without its lists of types, and with arrays for the bytes that the type asks for. Returns `None`
/// if the JSON needs no change.
pub(super) fn rewrite(json: &[u8], origin: Origin, trial: Trial) -> Option<String> {
    let text = str::from_utf8(json).ok()?;
    let may_be_bare = origin == Origin::Body && text.trim_start().starts_with(['"', '[']);
    if !may_be_bare && !text.contains(TYPES_KEY) && !text.contains(r#""Buffer""#) {
        return None;
    }
    let mut pieces = Pieces { origin, spots: Vec::new(), tail: String::new() };
    pieces.add(serde_json::from_str(text).ok()?, &Place::default());
    Some(pieces.choose(trial))
}

#[derive(Clone, Copy, PartialEq)]
enum Form {
    /// Python's text, or the object of a `Buffer`. A type that accepts it as it is gets the right value.
    Literal,
    /// `ByteBuf` would accept it, and get the bytes of the text.
    Base64,
    /// The same without an entry in a list, so it may be ordinary text.
    MaybeBase64,
}

/// A value that may stand for bytes.
struct Spot<'a> {
    /// The text between the previous spot and this one.
    before: String,
    plain: &'a str,
    numbers: String,
    form: Form,
    /// Its pointer without the indices. The elements of an array are treated alike.
    field: String,
}

/// JSON, split at its spots.
struct Pieces<'a> {
    origin: Origin,
    spots: Vec<Spot<'a>>,
    tail: String,
}

type Types = BTreeMap<String, serde_json::Value>;

#[derive(Default)]
struct Place<'a> {
    /// The list of the outermost object, where `pointer` begins. It is `None` outside of any object.
    types: Option<&'a Types>,
    pointer: String,
    field: String,
    depth: usize,
}

impl<'a> Pieces<'a> {
    fn choose(&self, trial: Trial) -> String {
        let with = |form: Form, probe: &'static str| {
            self.join(|spot| if spot.form == form { probe } else { spot.plain })
        };
        let has = |form: Form| self.spots.iter().any(|spot| spot.form == form);
        let plain = self.join(|spot| spot.plain);
        let is_right = self.spots.is_empty()
            || trial(&plain).is_ok()
                && (!has(Form::Base64) || trial(&with(Form::Base64, "false")).is_ok())
                && (!has(Form::MaybeBase64) || trial(&with(Form::MaybeBase64, LONE_SURROGATE)).is_err());
        if is_right { plain } else { self.with_most_arrays(trial).unwrap_or(plain) }
    }

    /// Begins with an array at each spot, and takes back those of each field that rejects one.
    fn with_most_arrays(&self, trial: Trial) -> Option<String> {
        let mut text_fields = BTreeSet::new();
        while text_fields.len() <= TEXT_FIELDS_MAX {
            let json = self.join(|spot| spot.text(&text_fields));
            let Err(error) = trial(&json) else { return Some(json) };
            let lines = json.split_inclusive('\n').take(error.line().checked_sub(1)?);
            let (offset, mut end) = (lines.map(str::len).sum::<usize>() + error.column(), 0);
            let rejected = self.spots.iter().find(|spot| {
                let start = end + spot.before.len();
                end = start + spot.text(&text_fields).len();
                (start..=end).contains(&offset)
            })?;
            if !text_fields.insert(rejected.field.as_str()) {
                break;
            }
        }
        None
    }

    fn join<'b>(&'b self, text_of: impl Fn(&'b Spot<'a>) -> &'b str) -> String {
        let spots = self.spots.iter().flat_map(|spot| [spot.before.as_str(), text_of(spot)]);
        spots.chain([self.tail.as_str()]).collect()
    }

    fn add(&mut self, value: &'a RawValue, place: &Place) {
        let text = value.get();
        let may_have_spots = place.types.is_none_or(|types| {
            let next = types.range(place.pointer.clone()..).next();
            next.is_some_and(|(pointer, _)| pointer.starts_with(&place.pointer))
                || text.contains(r#""Buffer""#)
        });
        let added = match text.as_bytes()[0] {
            _ if !may_have_spots || place.depth == DEPTH_MAX => None,
            b'"' => self.add_string(text, place),
            b'[' => self.add_array(text, place),
            b'{' => self.add_object(text, place),
            _ => None,
        };
        if added.is_none() {
            self.tail.push_str(text);
        }
    }

    fn add_string(&mut self, text: &'a str, place: &Place) -> Option<()> {
        let form = match place.types {
            None => (self.origin == Origin::Body).then_some(Form::MaybeBase64)?,
            Some(types) => match types.get(&place.pointer)?.as_str()? {
                "utf8" => Form::Literal,
                "base64" => Form::Base64,
                _ => return None,
            },
        };
        let content: String = serde_json::from_str(text).ok()?;
        let bytes =
            if form == Form::Literal { Ok(content.into_bytes()) } else { BASE64_STANDARD.decode(content) };
        match bytes {
            Ok(bytes) => self.add_spot(text, serde_json::to_string(&bytes).ok()?, form, place),
            Err(_) if form == Form::MaybeBase64 => return None,
            Err(_) => self.tail.push_str(NO_BYTES),
        }
        Some(())
    }

    fn add_array(&mut self, text: &'a str, place: &Place) -> Option<()> {
        let elements: Vec<&RawValue> = serde_json::from_str(text).ok()?;
        self.tail.push('[');
        for (index, element) in elements.into_iter().enumerate() {
            self.tail.push_str(if index == 0 { "" } else { "," });
            self.add(element, &place.of(&index.to_string(), ""));
        }
        self.tail.push(']');
        Some(())
    }

    fn add_object(&mut self, text: &'a str, place: &Place) -> Option<()> {
        let mut fields: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
        if place.types.is_some() {
            self.add_fields(text, fields, place);
            return Some(());
        }
        let list = fields.get(TYPES_KEY).and_then(|list| serde_json::from_str::<Types>(list.get()).ok());
        let has_list = list.is_some() && fields.remove(TYPES_KEY).is_some();
        let types = list.unwrap_or_default();
        let place = Place {
            types: Some(&types),
            pointer: String::new(),
            field: place.field.clone(),
            depth: place.depth,
        };
        match fields.get(VALUE_KEY).copied() {
            Some(value) if has_list && fields.len() == 1 => self.add(value, &place.of(VALUE_KEY, "")),
            _ => self.add_fields(text, fields, &place),
        }
        Some(())
    }

    fn add_fields(&mut self, text: &'a str, fields: BTreeMap<String, &'a RawValue>, place: &Place) {
        let field = |name: &str| fields.get(name).map(|value| value.get());
        if let (2, Some(r#""Buffer""#), Some(numbers)) = (fields.len(), field("type"), field("data"))
            && numbers.starts_with('[')
        {
            return self.add_spot(text, numbers.to_owned(), Form::Literal, place);
        }
        let mut fields = Vec::from_iter(fields);
        // The values are slices of one text, so this restores their order.
        fields.sort_by_key(|(_, value)| value.get().as_ptr());
        self.tail.push('{');
        for (index, (name, value)) in fields.into_iter().enumerate() {
            let quoted = serde_json::Value::from(name.as_str()).to_string();
            self.tail.extend([if index == 0 { "" } else { "," }, quoted.as_str(), ":"]);
            let token = name.replace('~', "~0").replace('/', "~1");
            self.add(value, &place.of(&token, &token));
        }
        self.tail.push('}');
    }

    fn add_spot(&mut self, plain: &'a str, numbers: String, form: Form, place: &Place) {
        let before = std::mem::take(&mut self.tail);
        self.spots.push(Spot { before, plain, numbers, form, field: place.field.clone() });
    }
}

impl Spot<'_> {
    fn text(&self, text_fields: &BTreeSet<&str>) -> &str {
        if text_fields.contains(self.field.as_str()) { self.plain } else { &self.numbers }
    }
}

impl<'a> Place<'a> {
    fn of(&self, token: &str, name: &str) -> Place<'a> {
        let (pointer, field) = (format!("{}/{token}", self.pointer), format!("{}/{name}", self.field));
        Place { types: self.types, pointer, field, depth: self.depth + 1 }
    }
}
