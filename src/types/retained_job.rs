//! The encoding of a retained job, which is stored in the job's outcome if its queue has `keep-body yes`.
//!
//! An outcome's extra `RETAINED` holds the retained job for QREAD and REPLAY, and `SPILLED` the location of its body if
//! that is on disk.

use super::extras::{ATTRIBUTES, RETAINED, SPILLED};
use super::{Ctime, Extras, Filter, JsonBody, SpilledBody};

/// A retained job. It is encoded as the creation time and four length-prefixed byte strings. Versions before
/// 0.3 wrote and read only the first three strings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RetainedJob<'a> {
    pub(crate) created: Ctime,
    pub(crate) queue: &'a [u8],
    pub(crate) attributes: &'a [u8],
    /// Empty if the outcome has a reference to a spilled body.
    pub(crate) body: &'a [u8],
    /// The extras that determine the job's delivery order: its group, its sequence number and its priority.
    pub(crate) ordering: &'a [u8],
}

impl<'a> RetainedJob<'a> {
    pub(crate) fn write(&self) -> Vec<u8> {
        let mut bytes = self.created.0.to_le_bytes().to_vec();
        for text in [self.queue, self.attributes, self.body, self.ordering] {
            bytes.extend_from_slice(&(text.len() as u32).to_le_bytes());
            bytes.extend_from_slice(text);
        }
        bytes
    }

    /// Decodes the result of `write`. Returns `None` if one of the first three strings is incomplete.
    pub(crate) fn read(bytes: &'a [u8]) -> Option<RetainedJob<'a>> {
        let (created, mut rest) = bytes.split_first_chunk()?;
        let mut text = || {
            let (len, mut tail) = rest.split_first_chunk()?;
            let text = tail.split_off(..u32::from_le_bytes(*len) as usize)?;
            rest = tail;
            Some(text)
        };
        let created = Ctime(u64::from_le_bytes(*created));
        Some(RetainedJob {
            created,
            queue: text()?,
            attributes: text()?,
            body: text()?,
            ordering: text().unwrap_or_default(),
        })
    }

    /// Whether the job's attributes and body match the filter. Without a filter, every job passes.
    pub(crate) fn passes(&self, filter: Option<&Filter>) -> bool {
        let Some(filter) = filter else { return true };
        let mut extras = Extras::NONE;
        extras.set(ATTRIBUTES, self.attributes);
        filter.admits_job(&extras, &JsonBody::new(self.body))
    }
}

/// Returns the outcome with `body` stored in its retained job, and without a reference to a spilled body.
pub(crate) fn inline_retained_body(outcome: &Extras<'_>, body: &[u8]) -> Extras<'static> {
    let outcome = outcome.without(SPILLED);
    match outcome.get(RETAINED).and_then(RetainedJob::read) {
        Some(retained) => outcome.with(RETAINED, &RetainedJob { body, ..retained }.write()),
        None => outcome.to_static(),
    }
}

/// Returns the outcome with the body of its retained job replaced by a reference to a spilled body.
pub(crate) fn spill_retained_body(outcome: &Extras<'_>, at: SpilledBody) -> Extras<'static> {
    inline_retained_body(outcome, b"").with(SPILLED, &at.to_bytes())
}
