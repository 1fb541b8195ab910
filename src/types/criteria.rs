//! The conditions of a job search beyond its queue and state.

use super::JobId;

/// The longest text for [`Criteria::contains`]. Each page of a search converts it to lower case again.
pub(crate) const MAX_SEARCH_TEXT: usize = 4096;

/// The most [`Criteria::ids`] of one command, so that a bulk operation handles them in one batch.
pub(crate) const MAX_SEARCH_IDS: usize = 200;

/// Conditions that a job must all meet. An empty field is no condition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Criteria {
    /// A job ID, or a text in the first 256 bytes of the body or in the key, an attribute or the last error.
    pub find: Vec<u8>,
    /// A job ID, or a text in those fields or anywhere in the body. Case is ignored, and the text also matches where
    /// JSON escapes spell it.
    pub contains: Vec<u8>,
    /// The text of a filter.
    pub filter: Vec<u8>,
    /// The pattern of the job's last failure (`failure.rs`).
    pub error: Vec<u8>,
    /// The name of the job's group.
    pub group: Vec<u8>,
    /// The IDs of the jobs, which bulk operations look up directly.
    pub ids: Vec<JobId>,
}

impl Criteria {
    /// Returns the criteria that only look for a text or an ID, which every release supports.
    pub(crate) fn finding(text: &[u8]) -> Criteria {
        Criteria { find: text.to_vec(), ..Criteria::default() }
    }

    /// Returns the criteria that look for a text anywhere in the body, or that fetch one job with its list of members.
    pub(crate) fn containing(text: &[u8]) -> Criteria {
        Criteria { contains: text.to_vec(), ..Criteria::default() }
    }

    /// Returns the total length of the conditions, in bytes.
    pub(crate) fn len(&self) -> usize {
        let Criteria { find, contains, filter, error, group, ids } = self;
        find.len() + contains.len() + filter.len() + error.len() + group.len() + size_of_val(&ids[..])
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns whether there is no condition other than `find` and `contains`.
    pub(crate) fn is_text_only(&self) -> bool {
        self.len() == self.find.len() + self.contains.len()
    }

    /// Returns the job that the search names by its ID.
    pub(crate) fn job_id(&self) -> Option<JobId> {
        JobId::parse(&self.find).or_else(|_| JobId::parse(&self.contains)).ok()
    }
}
