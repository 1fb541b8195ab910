//! Hash keys for indexing filters, so that a topic finds the filters that a job may pass without testing each
//! one.
//!
//! A filter that requires a value of an attribute or of a field of the body has a key for each value that it allows. A job has a key
//! for each of its attributes, and for each field that some filter asks for. It can pass only a filter with which it shares a key.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};

use super::{Comparison, Expression, Filter, Found, JsonBody, Path, Subject, Test};
use crate::types::Extras;
use crate::types::decimal::Decimal;
use crate::types::extras::{ATTRIBUTES, Pairs};

/// The maximum number of keys of a filter. A filter that allows more values has no keys.
const MAX_KEYS: usize = 16;

/// A field of a JSON body.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BodyField(Box<Path>);

/// The index key of one value that a filter allows.
#[derive(Clone, Debug)]
pub(crate) struct FilterKey {
    pub(crate) hash: u64,
    /// The body field that must have the value, or `None` for an attribute.
    pub(crate) field: Option<BodyField>,
}

impl Filter {
    /// Returns the filter's keys. Every job that passes has at least one of them. The list is empty if the
    /// filter requires no value, or allows too many.
    pub(crate) fn keys(&self) -> Vec<FilterKey> {
        self.root.keys().unwrap_or_default()
    }

    /// Returns one key for each attribute of a job.
    pub(crate) fn keys_of_attributes(extras: &Extras<'_>) -> impl Iterator<Item = u64> {
        Pairs::new(extras.get(ATTRIBUTES).unwrap_or_default()).map(|(name, value)| hash(name, value))
    }
}

impl BodyField {
    /// Returns the key of this field's value in `body`, if the field has a scalar value.
    pub(crate) fn key_in(&self, body: &JsonBody<'_>) -> Option<u64> {
        match body.find(&self.0) {
            Found::Text(value) => Some(hash(&self.0, value)),
            Found::Nothing | Found::Container | Found::Unknown => None,
        }
    }
}

impl Expression {
    /// Returns keys of which every passing job has one, or `None` if there is no such list. OR needs the keys
    /// of all its parts. For AND, those of any one part are enough.
    fn keys(&self) -> Option<Vec<FilterKey>> {
        let keys = match self {
            Expression::Any(parts) => parts.iter().map(Self::keys).collect::<Option<Vec<_>>>()?.concat(),
            Expression::All(parts) => parts.iter().find_map(Self::keys)?,
            Expression::Condition(subject, Test::Is(Comparison::Equal, token)) => {
                vec![subject.key(&token.text)]
            }
            Expression::Condition(subject, Test::In(values)) => {
                values.iter().map(|value| subject.key(value)).collect()
            }
            Expression::Condition(..) => return None,
        };
        (keys.len() <= MAX_KEYS).then_some(keys)
    }
}

impl Subject {
    fn key(&self, value: &[u8]) -> FilterKey {
        match self {
            Subject::Attribute(name) => FilterKey { hash: hash(name, value), field: None },
            Subject::Body(path) => {
                FilterKey { hash: hash(path, value), field: Some(BodyField(path.clone())) }
            }
        }
    }
}

/// Hashes a name with its value. All spellings of a number have the same hash.
fn hash(name: impl Hash, value: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one((name, Decimal::parse(value).ok_or(value)))
}
