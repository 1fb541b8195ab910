//! What the engine must know of a user with limited queues, for work that goes on after the request was checked.

use std::collections::BTreeSet;

use crate::types::{JobId, glob};

/// The user that starts a MOVE, a REPLAY or a bulk operation, and its permissions at that time.
#[derive(Clone, Debug)]
pub struct Restriction {
    pub(crate) user: Box<[u8]>,
    /// The patterns of the queues that it may add jobs to.
    pub(crate) writable: Vec<Box<[u8]>>,
}

impl Restriction {
    pub(crate) fn may_write(&self, queue: &[u8]) -> bool {
        self.writable.iter().any(|pattern| glob::matches(pattern, queue))
    }
}

/// What the engine must know of a user with limited queues that waits for jobs.
#[derive(Debug, Default)]
pub struct Sight {
    /// The jobs that it may not see. They are treated as if no node knew them.
    pub(crate) hidden: BTreeSet<JobId>,
    /// A name within its tenant, which pays for the jobs whose queue is unknown.
    pub(crate) payer: Option<Box<[u8]>>,
}
