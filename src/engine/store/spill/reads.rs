//! Read access to bodies that may be spilled, by optimistic execution and retry.
//!
//! Code that needs the contents of bodies runs without side effects, and sees missing bodies as empty. If any were
//! missing, it discards its result and fetches them. When they arrive, it runs again from the start.
//!
//! An *attempt* is one run of such code: it creates a `BodyReads` from the bodies fetched so far, reads through it, and
//! ends with `fetch_missing`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use crate::engine::api::Effects;
use crate::engine::api::spill::{Fetch, Purpose};
use crate::engine::store::job::Job;
use crate::types::{Extras, JobId, PendingBody, SpilledBody, inline_retained_body};

/// The spilled bodies that one attempt has available, and those that it has accessed.
#[derive(Debug, Default)]
pub(crate) struct BodyReads {
    fetched: BTreeMap<SpilledBody, PendingBody>,
    used: RefCell<BTreeMap<SpilledBody, PendingBody>>,
    used_bytes: Cell<usize>,
}

impl BodyReads {
    /// Begins an attempt with the bodies that have been fetched for it.
    pub(crate) fn of(fetched: &[PendingBody]) -> BodyReads {
        BodyReads {
            fetched: fetched.iter().map(|read| (read.at(), read.clone())).collect(),
            ..BodyReads::default()
        }
    }

    /// At most the first 256 bytes of a job's body.
    #[inline]
    pub(crate) fn head<'a>(&'a self, job: &'a Job) -> &'a [u8] {
        match job.body().bytes() {
            Ok(bytes) => &bytes[..bytes.len().min(SpilledBody::HEAD)],
            Err(at) => self.read(at, || PendingBody::head(job.id, at)),
        }
    }

    /// A job's body. Empty if it is spilled and has not been fetched.
    pub(crate) fn whole<'a>(&'a self, job: &'a Job) -> &'a [u8] {
        job.body().bytes().unwrap_or_else(|at| self.read(at, || PendingBody::whole(job.id, at)))
    }

    /// The extras of an outcome as they would be if its retained body were in memory.
    pub(crate) fn outcome<'a>(&self, id: JobId, extras: &'a Extras<'_>) -> Extras<'a> {
        match SpilledBody::of(extras) {
            Some(at) => inline_retained_body(extras, self.read(at, || PendingBody::whole(id, at))),
            None => extras.borrowed(),
        }
    }

    /// Returns a fetched body, or an empty one, and records the access. An attempt reads either only heads or only
    /// whole bodies, so the location identifies a read.
    #[cold]
    fn read(&self, at: SpilledBody, new: impl FnOnce() -> PendingBody) -> &[u8] {
        let fetched = self.fetched.get(&at);
        self.used.borrow_mut().entry(at).or_insert_with(|| {
            let read = fetched.cloned().unwrap_or_else(new);
            self.used_bytes.set(self.used_bytes.get() + read.wanted());
            read
        });
        fetched.and_then(PendingBody::bytes).unwrap_or_default()
    }

    /// How many bytes of spilled bodies the attempt has asked for so far.
    pub(crate) fn used_bytes(&self) -> usize {
        self.used_bytes.get()
    }

    /// Whether reading any of the accessed bodies has failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.used.borrow().values().any(|read| read.failure().is_some())
    }

    /// Fetches the bodies that the attempt lacked. Returns false if it lacked none, in which case its result is valid.
    pub(crate) fn fetch_missing(&self, purpose: impl FnOnce() -> Purpose, out: &mut Effects) -> bool {
        let used = self.used.borrow();
        let has_missed = used.values().any(|read| !read.is_complete());
        if has_missed {
            out.fetch(Fetch { bodies: used.values().cloned().collect(), purpose: purpose() });
        }
        has_missed
    }
}
