//! Checks new callbacks against jobs that may be at other nodes.
//!
//! - A keyed callback may be repeated with more members. The job that has the key would then run too early, so the repeat is refused.
//! - A member may add jobs while its batch is being cancelled. They meet the batch when the member returns a callback over them, and
//!   are cancelled then.

use std::collections::{BTreeMap, BTreeSet};

use crate::engine::api::{ClientId, Effects, Hold, Refusal, Reply};
use crate::engine::features::watch::{Fate, JobWatch};
use crate::engine::local::Local;
use crate::types::batch::Curiosity;
use crate::types::extras::CANCELLED_WITH_BATCH;
use crate::types::{JobId, Millis, UnixMillis, after};

/// How long a repeat waits for the members of the job that has its key, and how long a predecessor is watched for its end.
const REPEAT_TIMEOUT: Millis = Millis(1000);
const PREDECESSOR_TIMEOUT: Millis = Millis(60_000);

/// The members of a new callback, and what is checked about another job because of them.
#[derive(Debug)]
pub(super) struct Check {
    pub(super) members: Vec<JobId>,
    pub(super) kind: CheckKind,
}

#[derive(Debug)]
pub(super) enum CheckKind {
    /// The job has the callback's key. The client gets this reply if it has all the members.
    Repeat(ClientId, Box<Reply>),
    /// The job is the callback's predecessor.
    Predecessor,
}

/// Jobs that have joined a cancelled batch.
pub(super) struct LateJobs {
    pub(super) predecessor: JobId,
    pub(super) members: Vec<JobId>,
    /// The permissions under which the batch was cancelled.
    pub(super) user: Box<[u8]>,
}

#[derive(Debug, Default)]
pub(super) struct Checks {
    /// By the watched job and a serial number, each with its deadline.
    open: BTreeMap<(JobId, u64), (UnixMillis, Check)>,
    deadlines: BTreeSet<(UnixMillis, JobId, u64)>,
    last_number: u64,
    pub(super) bytes: usize,
}

impl Checks {
    pub(super) fn next_deadline(&self) -> Option<UnixMillis> {
        self.deadlines.first().map(|(at, ..)| *at)
    }

    /// Begins a check about a job. Call [`Checks::look_at`] next.
    pub(super) fn insert(&mut self, local: &mut Local, watch: &mut JobWatch, job: JobId, check: Check) {
        let timeout =
            if let CheckKind::Repeat(..) = check.kind { REPEAT_TIMEOUT } else { PREDECESSOR_TIMEOUT };
        watch.watch(&mut local.store, job);
        (self.last_number, self.bytes) = (self.last_number + 1, self.bytes + size_of_val(&check.members[..]));
        self.deadlines.insert((local.store.now + timeout, job, self.last_number));
        self.open.insert((job, self.last_number), (local.store.now + timeout, check));
    }

    fn remove(&mut self, local: &mut Local, watch: &mut JobWatch, job: JobId, number: u64) -> Check {
        let (deadline, check) = self.open.remove(&(job, number)).expect("the caller has found it");
        self.deadlines.remove(&(deadline, job, number));
        self.bytes -= size_of_val(&check.members[..]);
        watch.unwatch(&mut local.store, job);
        check
    }

    /// Finishes the checks about a job that can be decided now.
    pub(super) fn look_at(
        &mut self,
        local: &mut Local,
        watch: &mut JobWatch,
        job: JobId,
        out: &mut Effects,
    ) -> Vec<LateJobs> {
        let mut late = Vec::new();
        for number in
            Vec::from_iter(self.open.range((job, 0)..=(job, u64::MAX)).map(|((_, number), _)| *number))
        {
            if let CheckKind::Repeat(..) = self.open[&(job, number)].1.kind {
                let Some(known) = watch.members(&local.store, job) else { continue };
                let Check { members, kind } = self.remove(local, watch, job, number);
                reply(local, kind, after::lacks_any(&known, &members).then_some(Refusal::MoreMembers), out);
                continue;
            }
            let user = match watch.fate(&local.store, job, Curiosity::End) {
                Fate::Pending | Fate::Open(_) => continue,
                Fate::Ended(end) => end.get(CANCELLED_WITH_BATCH).map(Box::from),
                Fate::Unknown => None,
            };
            let members = self.remove(local, watch, job, number).members;
            late.extend(user.map(|user| LateJobs { predecessor: job, members, user }));
        }
        late
    }

    /// Drops the checks whose deadlines are not later than `until`.
    pub(super) fn time_out(
        &mut self,
        local: &mut Local,
        watch: &mut JobWatch,
        until: UnixMillis,
        out: &mut Effects,
    ) {
        while let Some(&(_, job, number)) = self.deadlines.first().filter(|(at, ..)| *at <= until) {
            let check = self.remove(local, watch, job, number);
            reply(local, check.kind, Some(Refusal::NotReplicated), out);
        }
    }
}

fn reply(local: &mut Local, kind: CheckKind, refusal: Option<Refusal>, out: &mut Effects) {
    if let CheckKind::Repeat(client, reply) = kind {
        // The existing job may not be durable yet.
        local.store.journal.hold_replies(Hold::Policy);
        local.rt.blocked.answer(client, refusal.map_or(*reply, Reply::Refused), out);
    }
}
