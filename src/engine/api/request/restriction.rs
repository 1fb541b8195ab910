//! The ACL permissions that the engine needs for work that continues after a request has passed its
//! permission check.

use std::collections::BTreeSet;

use crate::types::extras::Tag;
use crate::types::{Extras, JobId, glob};

// The fields of an encoded restriction. Each pattern has its own.
const USER: Tag = Tag(1000);
const WRITABLE: Tag = Tag(1001);
const READABLE: Tag = Tag(1002);

/// The user that starts a MOVE, a REPLAY, a bulk operation or a SHOW … GLOBAL, and its permissions at that time.
#[derive(Clone, Debug)]
pub struct Restriction {
    pub(crate) user: Box<[u8]>,
    /// The patterns of the queues that it may add jobs to.
    pub(crate) writable: Vec<Box<[u8]>>,
    /// The patterns of the queues whose jobs it may see.
    pub(crate) readable: Vec<Box<[u8]>>,
}

impl Restriction {
    /// Encodes a restriction for another node, in the form of extras. A user without one has no bytes.
    pub(crate) fn to_bytes(restriction: Option<&Restriction>) -> Box<[u8]> {
        let Some(Restriction { user, writable, readable }) = restriction else { return Box::default() };
        let mut fields = vec![(USER, &**user)];
        fields.extend(writable.iter().map(|pattern| (WRITABLE, &**pattern)));
        fields.extend(readable.iter().map(|pattern| (READABLE, &**pattern)));
        Extras::of(&fields).bytes().into()
    }

    /// Reverses [`Restriction::to_bytes`]. Malformed bytes permit nothing.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Restriction> {
        let fields = Extras::parse(bytes).unwrap_or_default();
        let all =
            |wanted| fields.iter().filter(|(tag, _)| *tag == wanted).map(|(_, value)| value.into()).collect();
        let user = fields.get(USER).unwrap_or_default().into();
        (!bytes.is_empty()).then(|| Restriction { user, writable: all(WRITABLE), readable: all(READABLE) })
    }

    /// Whether the user may cancel the jobs of a queue.
    pub(crate) fn may_cancel(&self, queue: Option<&[u8]>) -> bool {
        self.may_read(queue) && self.may_write(queue.unwrap_or(b"*"))
    }

    /// Whether the user may see the jobs of a queue. A job of an unknown queue may be any user's.
    pub(crate) fn may_read(&self, queue: Option<&[u8]>) -> bool {
        self.readable
            .iter()
            .any(|pattern| queue.map_or(**pattern == *b"*", |queue| glob::matches(pattern, queue)))
    }

    pub(crate) fn may_write(&self, queue: &[u8]) -> bool {
        self.writable.iter().any(|pattern| glob::matches(pattern, queue))
    }
}

/// The ACL restrictions on a WAITJOB from a user that may use only some queues.
#[derive(Debug, Default)]
pub struct WaitRestriction {
    /// The jobs that the user may not see. They are treated as if no node knew them.
    pub(crate) hidden: BTreeSet<JobId>,
    /// The jobs whose queues could not be looked up, so that they may be another user's.
    pub(crate) unchecked: BTreeSet<JobId>,
    /// A name within the user's tenant. That tenant is charged for waiting on jobs whose queue is unknown.
    pub(crate) payer: Option<Box<[u8]>>,
}
