//! The conditions of a job search beyond its queue and state.
//!
//! They travel in [`JobSearch::text`](super::JobSearch), because that released struct cannot gain fields. A search that uses
//! only `FIND` is sent as the plain text, as earlier releases expect. Any other search is [`MARK`] followed by the fields in
//! their order, each as four bytes of length, little-endian, and the value. A node of an earlier release looks for that whole
//! text in its jobs, and so finds nothing.

use super::JobId;

const MARK: &[u8] = b"\0\xffdisque-criteria\0";

/// The longest text for [`Criteria::contains`]. Each page of a search converts it to lower case again.
pub(crate) const MAX_SEARCH_TEXT: usize = 4096;

/// Conditions that a job must all meet. An empty field is no condition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Criteria<'a> {
    /// A job ID, or a text in the first 256 bytes of the body or in the key, an attribute or the last error.
    pub(crate) find: &'a [u8],
    /// A job ID, or a text in those fields or anywhere in the body. Case is ignored, and the text also matches where
    /// JSON escapes spell it.
    pub(crate) contains: &'a [u8],
    /// The text of a [`Filter`](super::Filter).
    pub(crate) filter: &'a [u8],
    /// The [pattern](super::failure::pattern) of the job's last failure.
    pub(crate) error: &'a [u8],
    /// The name of the job's group.
    pub(crate) group: &'a [u8],
    /// Binary job IDs, one after the other. They replace the search with a lookup of each job's state.
    pub(crate) ids: &'a [u8],
}

impl<'a> Criteria<'a> {
    /// Encodes the criteria as the text of a search.
    pub(crate) fn encode(&self) -> Vec<u8> {
        if !self.is_extended() {
            return self.find.to_vec();
        }
        let mut text = MARK.to_vec();
        for field in [self.find, self.contains, self.filter, self.error, self.group, self.ids] {
            text.extend((field.len() as u32).to_le_bytes());
            text.extend(field);
        }
        text
    }

    /// Decodes the text of a search. A text that is malformed, or has fields of a later version, is searched for literally.
    pub(crate) fn decode(text: &'a [u8]) -> Criteria<'a> {
        Criteria::decode_fields(text).unwrap_or(Criteria { find: text, ..Criteria::default() })
    }

    fn decode_fields(text: &'a [u8]) -> Option<Criteria<'a>> {
        let mut rest = text.strip_prefix(MARK)?;
        let mut fields = [&b""[..]; 6];
        for field in &mut fields {
            let (len, behind) = rest.split_first_chunk()?;
            (*field, rest) = behind.split_at_checked(u32::from_le_bytes(*len) as usize)?;
        }
        let [find, contains, filter, error, group, ids] = fields;
        rest.is_empty().then_some(Criteria { find, contains, filter, error, group, ids })
    }

    /// Returns whether nodes of earlier releases cannot evaluate these criteria.
    pub(crate) fn is_extended(&self) -> bool {
        *self != Criteria { find: self.find, ..Criteria::default() } || self.find.starts_with(MARK)
    }

    /// Returns the job that the search names by its ID.
    pub(crate) fn job_id(&self) -> Option<JobId> {
        JobId::parse(self.find).or_else(|_| JobId::parse(self.contains)).ok()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_plain_text_travels_as_earlier_releases_expect() {
        assert_eq!(Criteria { find: b"alice", ..Criteria::default() }.encode(), b"alice");
    }

    #[test]
    fn a_text_that_looks_like_criteria_stays_a_text() {
        let inner = Criteria { error: b"KeyError", ..Criteria::default() }.encode();
        let criteria = Criteria { find: &inner, ..Criteria::default() };
        assert_eq!(Criteria::decode(&criteria.encode()), criteria);
    }

    proptest! {
        #[test]
        fn criteria_read_back(fields: [Vec<u8>; 6]) {
            let [find, contains, filter, error, group, ids] = fields.each_ref().map(Vec::as_slice);
            let criteria = Criteria { find, contains, filter, error, group, ids };
            let encoded = criteria.encode();
            prop_assert_eq!(Criteria::decode(&encoded), criteria);
        }
    }
}
