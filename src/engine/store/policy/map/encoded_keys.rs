//! Relates the two spellings of a partition's name. The packages put the jobs of the customer `acme.com` into `sync/acme%2Ecom`, and
//! an operator is likely to pause `sync/acme.com`.
//!
//! A node that knows the queue refuses that command (`features/partition_names.rs`). Any other cannot tell which spelling is in
//! use, so a pause of the output stops both, and a limit or a weight applies to both.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};

use super::parents::parents_of;
use super::pauses::Scope;
use super::{Name, PolicyMap};
use crate::engine::api::{Policy, PolicyField};

/// The bytes that the packages encode.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b'-');

/// The fields that reach both spellings. None of them removes a job.
const SHARED_FIELDS: [PolicyField; 5] = [
    PolicyField::Rate,
    PolicyField::CostRate,
    PolicyField::InFlight,
    PolicyField::Burst,
    PolicyField::Weight,
];

type Values<'a> = Vec<(PolicyField, &'a [u8])>;

/// Returns a partition's name with its key percent-encoded, if that is another name.
pub(crate) fn encoded_name(name: &[u8]) -> Option<Name> {
    let task = parents_of(name).next().filter(|_| !name.ends_with(b"*"))?;
    let (prefix, key) = name.split_at(task.len() + 1);
    let encoded = percent_encode(key, ENCODED).to_string();
    (encoded.as_bytes() != key).then(|| [prefix, encoded.as_bytes()].concat().into())
}

/// The inverse of [`encoded_name`].
fn decoded_name(name: &[u8]) -> Option<Name> {
    let (prefix, key) = name.split_at(parents_of(name).next()?.len());
    let decoded = [prefix, &Vec::from_iter(percent_decode(key))].concat();
    encoded_name(&decoded).filter(|encoded| **encoded == *name).map(|_| decoded.into())
}

impl PolicyMap {
    /// Returns the name with a decoded key, and the values that it lends to `name`, which has none of its own for them.
    pub(super) fn lent_values(&self, name: &[u8]) -> Option<(Name, Values<'_>)> {
        let decoded = decoded_name(name)?;
        let entry = self.queues.get(&decoded)?;
        let fields = SHARED_FIELDS.into_iter().filter(|field| !self.is_set_exactly(name, *field));
        let values = fields.filter_map(|field| Some((field, entry.value(field.name().as_bytes())?)));
        Some((decoded, values.collect()))
    }

    /// Returns the name with a decoded key, of a partition or of its shared limit, whose output is paused.
    pub(super) fn paused_spelling(&self, queue: &[u8], policy: &Policy) -> Option<Name> {
        let decoded = decoded_name(queue)?;
        let mut names = self.limit_name(&decoded, policy).into_iter().chain([decoded]);
        names.find(|name| self.queues.get(name).is_some_and(|entry| entry.pause(Scope::Node).output))
    }
}
