//! ADDJOB: the checks, in their published order, and what is taken if an option is not given.

use std::num::NonZeroU16;

use super::effect::Effects;
use super::groups::GroupOrder;
use super::input::ClientId;
use super::job::Job;
use super::life::{Draft, Then};
use super::memory::MemoryLevel;
use super::policy::Policy;
use super::queue::Queue;
use super::replication::DISKS;
use super::reply::Refusal;
use super::request::{AddJob, Replication};
use super::{Engine, QueueId};
use crate::types::extras::GROUP;
use crate::types::{JobId, Millis, NodeSet, Span32, limits};

/// How many copies of a new job there are to be.
#[derive(Clone, Copy, Debug)]
struct Copies {
    wanted: u16,
    /// As many are enough while no more nodes are there; the others are made when nodes return.
    fewest: u16,
}

/// What holds for a new job.
struct Terms {
    ttl: Millis,
    retry: Span32,
    copies: Copies,
    /// Its queue has more to say about it, which few queues have.
    more: bool,
    /// Why its queue takes no jobs, if it takes none.
    refusal: Option<Refusal>,
}

impl Engine {
    pub(super) fn add_job(&mut self, client: ClientId, request: AddJob<'_>, out: &mut Effects) {
        self.add(request, None, Then::Reply(client), out);
    }

    /// Adds a job, with an ID of its own or this one.
    ///
    /// Inlined, so that ADDJOB pays nothing for the others.
    #[inline(always)]
    pub(super) fn add(&mut self, request: AddJob<'_>, id: Option<JobId>, then: Then, out: &mut Effects) {
        self.draft(
            request,
            id,
            out,
            #[inline(always)]
            |engine, draft, out| match draft {
                Ok(draft) => engine.create(draft, then, out),
                Err(refusal) => engine.not_created(then, refusal, out),
            },
        );
    }

    /// Hands over the job that a request asks for, if it may be added now. It is large: returning it would move it.
    #[inline(always)]
    pub(super) fn draft(
        &mut self,
        mut request: AddJob<'_>,
        id: Option<JobId>,
        out: &mut Effects,
        then: impl FnOnce(&mut Engine, Result<Draft, Refusal>, &mut Effects),
    ) {
        if let Some(at) = request.at {
            // A date in the past is now.
            request.delay = Span32::new(at.since(self.now));
        }
        let name = self.queues.find(request.queue);
        let mut terms = match name.and_then(|name| self.queues.queue(name)) {
            Some(queue) => self.terms(&request, &queue.policy, queue.refuses()),
            None => {
                let policy = self.queues.policies.told(request.queue);
                self.terms(&request, &policy, policy.pause.input.then_some(Refusal::Paused))
            }
        };
        if !request.extras.is_empty() && request.extras.get(GROUP).is_some() {
            match self.copies_in_group(&request, name, terms.copies, terms.retry) {
                Ok(copies) => terms.copies = copies,
                Err(refusal) => return then(self, Err(refusal), out),
            }
        }
        let external = self.keeps_no_copies(terms.copies.wanted);
        if let Err(refusal) = self.check_add(&request, name, &terms, external) {
            return then(self, Err(refusal), out);
        }
        let Terms { ttl, mut retry, copies, more, .. } = terms;
        if more {
            match self.add_by_policy(&mut request, name, ttl, retry) {
                Ok(told) => retry = told,
                Err(refusal) => return then(self, Err(refusal), out),
            }
        }
        let draft = Draft {
            id,
            holders: NodeSet::EMPTY,
            queue: name.unwrap_or_else(|| self.queues.intern(request.queue)),
            body: request.body.into_body(),
            extras: request.extras,
            ttl,
            delay: request.delay,
            retry,
            replicate: copies.wanted,
            replicate_min: copies.fewest,
            replication: request.replication,
            timeout: request.timeout,
            kept_here: !external,
        };
        then(self, Ok(draft), out);
    }

    /// Whether such a job would be delivered once at the most.
    pub(super) fn may_come_once(&self, queue: &[u8], request: &AddJob<'_>) -> bool {
        let policy = self.policy_by_name(self.queues.find(queue), queue);
        self.terms(request, &policy, None).retry.is_zero()
    }

    /// What holds for a new job: what its options say, else what its queue is told, else the defaults.
    fn terms(&self, request: &AddJob<'_>, policy: &Policy, refusal: Option<Refusal>) -> Terms {
        // The time to live counts from the date of a job that has one, or far dates would need a long one.
        let until_start = request.at.map_or(Millis(0), |at| at.since(self.now));
        let ttl = request.ttl.unwrap_or(policy.ttl.millis());
        let ttl = Millis(ttl.0.saturating_add(until_start.0));
        let retry = request.retry.or(policy.retry).unwrap_or_else(|| default_retry(ttl));
        let copies = self.copies_wanted(request.replicate.map(NonZeroU16::get).or(policy.replicate));
        Terms { ttl, retry, copies, more: policy.says_more, refusal }
    }

    /// How many copies a producer wants who said `REPLICATE replicate`, or nothing about it.
    fn copies_wanted(&self, replicate: Option<u16>) -> Copies {
        match replicate {
            Some(wanted) => Copies { wanted, fewest: wanted },
            None => {
                let wanted = self.nodes.default_replicate();
                Copies { wanted, fewest: wanted.min(self.settings.default_replicate_min) }
            }
        }
    }

    /// The copies of a job with a group. A strict order needs them on most nodes, whatever the producer says.
    #[cold]
    #[inline(never)]
    fn copies_in_group(
        &self,
        request: &AddJob<'_>,
        name: Option<QueueId>,
        copies: Copies,
        retry: Span32,
    ) -> Result<Copies, Refusal> {
        if retry.is_zero() || request.replication == Replication::Async {
            return Err(Refusal::GroupUnconfirmed);
        }
        let majority = self.majority();
        match self.policy_by_name(name, request.queue).group_order {
            GroupOrder::Soft => Ok(copies),
            GroupOrder::Strict if self.nodes.reachable().len() + 1 < u32::from(majority) => {
                Err(Refusal::NoMajority)
            }
            GroupOrder::Strict => {
                Ok(Copies { wanted: copies.wanted.max(majority), fewest: copies.fewest.max(majority) })
            }
        }
    }

    /// Whether this node keeps no copy of a new job, only asks others to: when it leaves, and when it is short of memory
    /// while there are enough others. Too few others do not make it refuse jobs for which it has room.
    pub(super) fn keeps_no_copies(&self, replicate: u16) -> bool {
        let others = self.nodes.reachable();
        let enough_others = !others.is_empty() && u32::from(replicate) <= others.len();
        self.nodes.is_leaving() || (enough_others && self.memory_level() >= MemoryLevel::High)
    }

    /// The checks after those of form; the first that fails decides.
    #[inline(always)]
    fn check_add(
        &self,
        request: &AddJob<'_>,
        name: Option<QueueId>,
        terms: &Terms,
        external: bool,
    ) -> Result<(), Refusal> {
        if terms.copies.wanted > 1 && terms.retry.is_zero() {
            return Err(Refusal::AtMostOnceReplicated);
        }
        if request.delay.millis() >= terms.ttl {
            return Err(Refusal::DelayNotBelowTtl);
        }
        if self.nodes.is_refused() {
            return Err(Refusal::NoMember);
        }
        self.check_copies(u64::from(terms.copies.fewest), request.replication, external)?;
        if let Some(maxlen) = request.maxlen {
            let queue = name.and_then(|name| self.queues.queue(name));
            if queue.map_or(0, Queue::len) as u64 >= maxlen.get() {
                return Err(Refusal::QueueTooLong);
            }
        }
        terms.refusal.map_or(Ok(()), Err)
    }

    /// Whether so many copies can be made, now or when nodes are back that are only restarting. A node that leaves, or is
    /// short of memory, keeps none itself.
    fn check_copies(&self, replicate: u64, replication: Replication, external: bool) -> Result<(), Refusal> {
        let on_disk = replication == Replication::OnDisk;
        if on_disk && !self.has_file() {
            return Err(Refusal::NoFile);
        }
        let needed = if external { replicate } else { replicate - 1 };
        if needed == 0 {
            return Ok(());
        }
        let reachable = u64::from(self.nodes.reachable().len());
        let disks = || self.nodes.those_maybe_with(DISKS).intersection(self.nodes.reachable()).len();
        match needed <= reachable {
            true if on_disk && needed > u64::from(disks()) => Err(Refusal::NotEnoughDisks),
            true => Ok(()),
            false if !external || needed - 1 != reachable => Err(Refusal::NotEnoughNodes),
            false => Err(Refusal::NotEnoughNodesLeaving),
        }
    }

    /// The queue name of a job, which is absent only in the record of an unknown job's acknowledgement.
    pub(super) fn queue_name_of(&self, job: &Job) -> Option<&[u8]> {
        (job.queue != QueueId::NONE).then(|| self.queues.name(job.queue))
    }
}

/// RETRY when it is not given: a tenth of the time to live in whole seconds, between one second and five minutes.
/// A time to live below a second keeps a tenth of itself: such jobs ask for finer grain than RC1 had.
pub(super) fn default_retry(ttl: Millis) -> Span32 {
    if ttl < Millis(1000) {
        return Span32::new(Millis((ttl.0 / 10).max(1)));
    }
    let tenth = Millis::from_secs(ttl.0 / 1000 / 10);
    Span32::new(tenth.clamp(Millis(1000), limits::DEFAULT_RETRY_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_retry_is_a_tenth_of_the_ttl_within_bounds() {
        for (ttl, retry) in [
            (250, 25),
            (5, 1),
            (1000, 1000),
            (9_000, 1000),
            (19_000, 1000),
            (20_000, 2000),
            (59_000, 5000),
            (2_999_000, 299_000),
            (3_000_000, 300_000),
            (86_400_000, 300_000),
        ] {
            assert_eq!(default_retry(Millis(ttl)).millis(), Millis(retry), "TTL {ttl} ms");
        }
    }
}
