//! Admission control: any memory that a client makes this node hold is checked here against the limits of the node and
//! its tenants, before it is allocated.
//!
//! The caller states a [`Cost`] and a [`Purpose`]. The purpose selects the limits, so that a full node or tenant
//! refuses new work first, and the operations that free memory last:
//!
//! | Purpose | Node | Tenant |
//! | --- | --- | --- |
//! | `Jobs` | 95 % of `maxmemory`; a batch, a fan-out, a successor or a moved job up to the hard limit | the quota |
//! | `Progress` | 95 % | the quota |
//! | `Note` | the hard limit | twice the quota |
//! | `Result` | no limit if older results may be evicted, else `maxmemory` | twice the quota |
//! | `Wait`, `Settings` | the hard limit, but the headroom in any case | the quota |
//!
//! Jobs, queues and policies are counted by their tables from then on. A blocked request keeps a [`Reservation`] instead.
//! Connections have their own limit, which bounds each reply (`api/effect/limit.rs`).
//!
//! The *hard limit* is `maxmemory` plus a headroom of a tenth of it.

use std::collections::BTreeMap;

use crate::engine::api::{Policy, Refusal};
use crate::engine::store::Store;
use crate::engine::store::memory::Memory;
use crate::engine::store::queue_table::ledger::name_cost;

/// What memory is needed for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// New jobs, including the memory that they will need later.
    Jobs,
    /// A worker's progress report.
    Progress,
    /// Growth of a stored job: the reason of a NACK, or the fan-out of a dead letter or a moved job. Tenants also
    /// charge a successor of THEN under this purpose.
    Note,
    /// The result of a job.
    Result,
    /// A blocked request, and the queues that it creates.
    Wait,
    /// Policies, pauses, bindings and schedules.
    Settings,
}

/// An amount of memory in bytes, split into the categories that tenants account for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cost {
    /// The number of jobs, not bytes.
    pub(crate) jobs: u64,
    /// Bodies, attributes, progress reports and outcomes.
    pub(crate) payload: u64,
    /// The rest of jobs: records, other extras, and what they reserve for their fan-out and their outcome.
    pub(crate) records: u64,
    pub(crate) queues: u64,
    pub(crate) waits: u64,
    pub(crate) settings: u64,
}

impl Cost {
    pub(crate) const NONE: Cost = Cost { jobs: 0, payload: 0, records: 0, queues: 0, waits: 0, settings: 0 };

    pub(crate) const fn payload(bytes: usize) -> Cost {
        Cost { payload: bytes as u64, ..Cost::NONE }
    }

    pub(crate) const fn records(bytes: usize) -> Cost {
        Cost { records: bytes as u64, ..Cost::NONE }
    }

    /// The cost of creating the queue `name`.
    pub(crate) const fn queue(name: &[u8]) -> Cost {
        Cost { queues: name_cost(name), ..Cost::NONE }
    }

    pub(crate) const fn wait(bytes: usize) -> Cost {
        Cost { waits: bytes as u64, ..Cost::NONE }
    }

    pub(crate) const fn settings(bytes: usize) -> Cost {
        Cost { settings: bytes as u64, ..Cost::NONE }
    }

    #[inline]
    pub(crate) fn gain(&mut self, more: Cost) {
        self.jobs += more.jobs;
        self.payload += more.payload;
        self.records += more.records;
        self.queues += more.queues;
        self.waits += more.waits;
        self.settings += more.settings;
    }

    #[inline]
    pub(crate) fn lose(&mut self, less: Cost) {
        self.jobs -= less.jobs;
        self.payload -= less.payload;
        self.records -= less.records;
        self.queues -= less.queues;
        self.waits -= less.waits;
        self.settings -= less.settings;
    }

    fn bytes(self) -> u64 {
        self.payload + self.records + self.queues + self.waits + self.settings
    }
}

/// Costs by the name of a tenant.
type Shares = BTreeMap<Box<[u8]>, Cost>;

/// The memory that a request will hold while it is blocked. The request may involve the queues or jobs of several
/// tenants.
#[derive(Debug, Default)]
pub(crate) struct Charge {
    total: Cost,
    shares: Option<Box<Shares>>,
}

/// A charge that was granted. It counts until [`Store::release`], or until a flush, after which it must be dropped.
#[derive(Debug, Default)]
#[must_use]
pub(crate) struct Reservation {
    bytes: usize,
    shares: Option<Box<Shares>>,
}

impl Charge {
    /// Adds a cost, and also charges it to each tenant of `queue`.
    #[inline]
    pub(crate) fn add(&mut self, store: &Store, queue: Option<&[u8]>, cost: Cost) {
        self.total.gain(cost);
        if let Some(queue) = queue.filter(|_| store.tenants.exist()) {
            self.share(&store.queues.policies.policy_of(queue), cost);
        }
    }

    #[inline(never)]
    fn share(&mut self, policy: &Policy, cost: Cost) {
        for tenant in &policy.tenants {
            let shares = self.shares.get_or_insert_default();
            match shares.get_mut(tenant) {
                Some(share) => share.gain(cost),
                None => _ = shares.insert(tenant.clone(), cost),
            }
        }
    }
}

impl Memory {
    /// Adds `bytes` to the reservation of a request that was already admitted. They count against the node, but not its
    /// tenants.
    pub(crate) fn extend(&mut self, reservation: &mut Reservation, bytes: usize) {
        self.waiters += bytes;
        reservation.bytes += bytes;
    }

    /// Undoes [`Memory::extend`].
    pub(crate) fn shrink(&mut self, reservation: &mut Reservation, bytes: usize) {
        self.waiters -= bytes;
        reservation.bytes -= bytes;
    }

    /// Returns how many bytes of bodies background work may have in transit to other nodes.
    pub(crate) fn transfer_window(&self) -> u64 {
        const LARGEST: u64 = 64 << 20;
        match self.limit {
            0 => LARGEST,
            max => (max / 16).min(LARGEST),
        }
    }
}

impl Store {
    /// Checks that `cost` fits the limits of this node and of the tenants of a queue with `policy`.
    pub(crate) fn check_capacity(
        &self,
        purpose: Purpose,
        policy: &Policy,
        cost: Cost,
    ) -> Result<(), Refusal> {
        self.check_node(purpose, cost)?;
        policy.tenants.iter().try_for_each(|tenant| self.check_tenant(tenant, purpose, cost))
    }

    /// Checks that `cost` fits the limits of this node, ignoring tenants.
    #[inline]
    pub(crate) fn check_node(&self, purpose: Purpose, cost: Cost) -> Result<(), Refusal> {
        let (max, bytes) = (self.memory.limit, cost.bytes());
        let fits = || self.used_memory() + bytes <= max.saturating_add(self.memory.headroom());
        // Whether this kind of use, which already holds `held` bytes, stays within the size of the headroom.
        let has_headroom = |held: usize| held as u64 + bytes <= self.memory.headroom();
        let has_room = max == 0
            || match purpose {
                Purpose::Jobs | Purpose::Note => fits(),
                Purpose::Progress => !self.is_short_of_memory(),
                Purpose::Result => !self.refuses_results(bytes as usize),
                // The memory of a backlog's queues must not keep workers from waiting on them.
                Purpose::Wait if cost.queues == 0 => has_headroom(self.memory.waiters) || fits(),
                Purpose::Wait => has_headroom(self.memory.waiters + self.queues.bytes()) || fits(),
                Purpose::Settings => has_headroom(self.queues.policies.heap_bytes()) || fits(),
            };
        if has_room { Ok(()) } else { Err(Refusal::OutOfMemory) }
    }

    /// Checks whether a charge would be granted.
    #[inline]
    pub(crate) fn check_charge(&self, charge: &Charge) -> Result<(), Refusal> {
        self.check_node(Purpose::Wait, charge.total)?;
        let Some(shares) = &charge.shares else { return Ok(()) };
        shares.iter().try_for_each(|(tenant, cost)| self.check_tenant(tenant, Purpose::Wait, *cost))
    }

    /// Grants a charge if it fits. Its queues are counted only when the caller creates them.
    #[inline]
    pub(crate) fn reserve(&mut self, charge: Charge) -> Result<Reservation, Refusal> {
        self.check_charge(&charge)?;
        Ok(self.grant(charge))
    }

    /// Grants the charge of an already admitted request, without checking the limits.
    #[inline]
    pub(crate) fn grant(&mut self, Charge { total, shares }: Charge) -> Reservation {
        self.memory.waiters += total.waits as usize;
        if let Some(shares) = &shares {
            shares.iter().for_each(|(tenant, cost)| self.tenants.begin_wait(tenant, cost.waits));
        }
        Reservation { bytes: total.waits as usize, shares }
    }

    /// Gives back the memory of a request that no longer blocks.
    #[inline]
    pub(crate) fn release(&mut self, Reservation { bytes, shares }: Reservation) {
        self.memory.waiters -= bytes;
        if let Some(shares) = shares {
            shares.iter().for_each(|(tenant, cost)| self.tenants.end_wait(tenant, cost.waits));
        }
    }
}
