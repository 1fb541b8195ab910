//! The released arguments of GETJOB. They lack WITHATTEMPT, so the facade ignores that option.

use crate::compat::Convert;
use crate::engine::{Wait, internal};
use crate::types::{ArgList, Millis};

/// The arguments of GETJOB.
#[derive(Debug)]
pub struct GetJob<'a> {
    /// The queues, in the order in which they are visited; at least one.
    pub queues: ArgList<'a>,
    /// The maximum number of jobs to return, above zero.
    pub count: u64,
    /// What to do if no job is available.
    pub wait: Wait,
    /// The fields to include in addition to queue, ID and body.
    pub with: With,
    /// The lease duration. `None` means the job's retry time.
    pub lease: Option<Millis>,
}

/// The arguments of GETJOB with a pattern instead of names.
#[derive(Debug)]
pub struct GetByPattern<'a> {
    /// A prefix of queue names, followed by `*`.
    pub pattern: &'a [u8],
    /// The maximum number of jobs to return, above zero. After blocking, only one is returned.
    pub count: u64,
    /// What to do if no job is available.
    pub wait: Wait,
    /// The fields to include in addition to queue, ID and body.
    pub with: With,
    /// The lease duration. `None` means the job's retry time.
    pub lease: Option<Millis>,
}

/// The fields that a reply includes for each job in addition to queue, ID and body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct With {
    /// The counts of NACKs and other redeliveries.
    pub counters: bool,
    /// The fencing token of the delivery.
    pub token: bool,
    /// The extras that are meant for workers, such as attributes.
    pub extras: bool,
}

impl Convert<internal::With> for With {
    fn convert(self) -> internal::With {
        let With { counters, token, extras } = self;
        internal::With { counters, token, extras, ..Default::default() }
    }
}

impl Convert<With> for internal::With {
    fn convert(self) -> With {
        With { counters: self.counters, token: self.token, extras: self.extras }
    }
}

impl<'a> Convert<internal::GetJob<'a>> for GetJob<'a> {
    fn convert(self) -> internal::GetJob<'a> {
        let GetJob { queues, count, wait, with, lease } = self;
        internal::GetJob { queues, count, wait, with: with.convert(), lease }
    }
}

impl<'a> Convert<Box<internal::GetByPattern<'a>>> for Box<GetByPattern<'a>> {
    fn convert(self) -> Box<internal::GetByPattern<'a>> {
        let GetByPattern { pattern, count, wait, with, lease } = *self;
        Box::new(internal::GetByPattern { pattern, count, wait, with: with.convert(), lease })
    }
}

impl<'a> Convert<GetJob<'a>> for internal::GetJob<'a> {
    fn convert(self) -> GetJob<'a> {
        let internal::GetJob { queues, count, wait, with, lease } = self;
        GetJob { queues, count, wait, with: with.convert(), lease }
    }
}

impl<'a> Convert<Box<GetByPattern<'a>>> for Box<internal::GetByPattern<'a>> {
    fn convert(self) -> Box<GetByPattern<'a>> {
        let internal::GetByPattern { pattern, count, wait, with, lease } = *self;
        Box::new(GetByPattern { pattern, count, wait, with: with.convert(), lease })
    }
}
