//! Relates the two spellings of a partition's name. The packages put the jobs of the customer `acme.com` into `sync/acme%2Ecom`, and
//! an operator is likely to pause `sync/acme.com`.
//!
//! A node that knows the queue refuses that command (`features/partition_names.rs`). Any other cannot tell which spelling is in
//! use, so a pause of the output stops both.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};

use super::parents::parents_of;
use super::pauses::Scope;
use super::{Name, PolicyMap};
use crate::engine::api::Policy;

/// The bytes that the packages encode.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b'-');

/// Returns a partition's name with its key percent-encoded, if that is another name.
pub(crate) fn encoded_name(name: &[u8]) -> Option<Name> {
    let task = parents_of(name).next().filter(|_| !name.ends_with(b"*"))?;
    let (prefix, key) = name.split_at(task.len() + 1);
    let encoded = percent_encode(key, ENCODED).to_string();
    (encoded.as_bytes() != key).then(|| [prefix, encoded.as_bytes()].concat().into())
}

impl PolicyMap {
    /// Returns the name with a decoded key, of a partition or of its shared limit, whose output is paused.
    pub(super) fn paused_spelling(&self, queue: &[u8], policy: &Policy) -> Option<Name> {
        let (prefix, key) = queue.split_at(memchr::memchr(b'%', queue).and(parents_of(queue).next())?.len());
        let decoded = [prefix, &Vec::from_iter(percent_decode(key))].concat();
        encoded_name(&decoded).filter(|name| **name == *queue)?;
        let mut names = self.limit_name(&decoded, policy).into_iter().chain([decoded.into()]);
        names.find(|name| self.queues.get(name).is_some_and(|entry| entry.pause(Scope::Node).output))
    }
}
