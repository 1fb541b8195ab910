//! Accounts for the memory of each tenant's queue names.
//!
//! A new tenant may already have queues, so a background scan counts them in batches. Until the scan ends, the account
//! tracks changes only in the slots that the scan has passed.

use std::collections::{BTreeMap, BTreeSet};

use super::QueueTable;
use crate::engine::runtime::QueueId;
use crate::engine::store::tenants::tenant_matches;

/// How many slots one batch of the scan visits.
const BATCH_SLOTS: usize = 16_384;

/// Returns what a tenant is charged for a name, including its queue and that queue's usual structures.
pub(crate) const fn name_cost(name: &[u8]) -> u64 {
    512 + name.len() as u64
}

/// How a tenant's name selects its queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TenantKind {
    /// The tenant is the one queue of that name.
    Queue,
    /// The name ends in `*`, and the tenant is all queues with that prefix.
    Prefix,
}

/// The accounts of all tenants.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// The accounts, indexed by [`TenantKind`], and keyed by the queue name or the prefix.
    accounts: [BTreeMap<Box<[u8]>, Account>; 2],
    /// The lengths of all tenants' prefixes. It may also contain the lengths of removed ones.
    prefix_lengths: BTreeSet<usize>,
    /// How many accounts use over half of their limit.
    over_half_quota: usize,
}

#[derive(Debug, Default)]
struct Account {
    bytes: u64,
    limit: u64,
    /// The first slot that the scan has not counted, or `usize::MAX` after the scan.
    counted_to: usize,
}

impl Account {
    /// Whether the tenant's idle queues are removed early, to leave memory for its jobs and its queues in use.
    fn is_over_half_quota(&self) -> bool {
        self.bytes > self.limit / 2
    }
}

/// Returns the kind of a tenant, and the key of its account.
fn account_key(tenant: &[u8]) -> (TenantKind, &[u8]) {
    tenant.strip_suffix(b"*").map_or((TenantKind::Queue, tenant), |prefix| (TenantKind::Prefix, prefix))
}

/// Returns the kinds and keys of the accounts that a queue may belong to.
fn account_keys_for<'a>(
    lengths: &'a BTreeSet<usize>,
    queue: &'a [u8],
) -> impl Iterator<Item = (TenantKind, &'a [u8])> {
    // As in `tenant_matches`, a trailing `*` in the queue's name is ignored when matching a prefix.
    let text = queue.strip_suffix(b"*").unwrap_or(queue);
    let prefixes = lengths.range(..=text.len()).map(move |len| (TenantKind::Prefix, &text[..*len]));
    prefixes.chain([(TenantKind::Queue, queue)])
}

/// Applies `change` to an account, and keeps the count of accounts over half of their quota correct.
fn update(account: &mut Account, over_half_quota: &mut usize, change: impl FnOnce(&mut Account)) {
    *over_half_quota -= usize::from(account.is_over_half_quota());
    change(account);
    *over_half_quota += usize::from(account.is_over_half_quota());
}

impl Ledger {
    /// Opens the account of a tenant, changes its limit, or closes it.
    pub(crate) fn set_limit(&mut self, tenant: &[u8], limit: Option<u64>) {
        let (kind, key) = account_key(tenant);
        if let Some(limit) = limit {
            self.prefix_lengths.extend((kind == TenantKind::Prefix).then_some(key.len()));
            let account = self.accounts[kind as usize].entry(key.into()).or_default();
            update(account, &mut self.over_half_quota, |account| account.limit = limit);
        } else if let Some(account) = self.accounts[kind as usize].remove(key) {
            self.over_half_quota -= usize::from(account.is_over_half_quota());
        }
    }

    pub(crate) fn bytes_of(&self, tenant: &[u8]) -> u64 {
        let (kind, key) = account_key(tenant);
        self.accounts[kind as usize].get(key).map_or(0, |account| account.bytes)
    }

    #[inline]
    pub(crate) fn has_tenants_over_half_quota(&self) -> bool {
        self.over_half_quota > 0
    }

    /// Whether the queues of one of this queue's tenants take over half of their limit.
    pub(crate) fn is_over_half_quota(&self, queue: &[u8]) -> bool {
        account_keys_for(&self.prefix_lengths, queue)
            .any(|(kind, key)| self.accounts[kind as usize].get(key).is_some_and(Account::is_over_half_quota))
    }

    /// Updates the accounts for a name that is added or removed. `change` combines an account's bytes with the cost of
    /// the name.
    pub(super) fn account_for_name(&mut self, id: QueueId, name: &[u8], change: fn(u64, u64) -> u64) {
        if self.accounts.iter().all(BTreeMap::is_empty) {
            return;
        }
        for (kind, key) in account_keys_for(&self.prefix_lengths, name) {
            if let Some(account) = self.accounts[kind as usize].get_mut(key)
                && (id.0 as usize) < account.counted_to
            {
                update(account, &mut self.over_half_quota, |it| it.bytes = change(it.bytes, name_cost(name)));
            }
        }
    }

    /// Resets all accounts after all names were removed.
    pub(super) fn forget_names(&mut self) {
        self.accounts.iter_mut().flat_map(BTreeMap::values_mut).for_each(|account| account.bytes = 0);
        self.over_half_quota = 0;
    }
}

impl QueueTable {
    /// Runs one batch of the scan for a new tenant. Returns true if more remains.
    pub(crate) fn count_names_of(&mut self, tenant: &[u8]) -> bool {
        let (kind, key) = account_key(tenant);
        let Some(from) = self.ledger.accounts[kind as usize].get(key).map(|account| account.counted_to)
        else {
            return false;
        };
        let to = from.saturating_add(BATCH_SLOTS);
        let (bytes, is_finished) = (self.cost_of_names(tenant, from, to), to >= self.entries.len());
        let account = self.ledger.accounts[kind as usize].get_mut(key).expect("it was found above");
        account.counted_to = if is_finished { usize::MAX } else { to };
        update(account, &mut self.ledger.over_half_quota, |account| account.bytes += bytes);
        !is_finished
    }

    /// Sums the cost of the tenant's names in the slots `from..to`.
    fn cost_of_names(&self, tenant: &[u8], from: usize, to: usize) -> u64 {
        let entries = self.entries.get(from..to.min(self.entries.len())).unwrap_or_default();
        let names = entries.iter().flatten().map(|entry| entry.name.bytes());
        names.filter(|name| tenant_matches(tenant, name)).map(name_cost).sum()
    }

    /// Checks the account of a tenant against the names in the table.
    pub(crate) fn audit_names_of(&self, tenant: &[u8]) -> Result<(), String> {
        let (kind, key) = account_key(tenant);
        let Some(account) = self.ledger.accounts[kind as usize].get(key) else { return Ok(()) };
        match self.cost_of_names(tenant, 0, account.counted_to) {
            exist if exist == account.bytes => Ok(()),
            exist => Err(format!("tenant {}: names take {exist} bytes: {account:?}", tenant.escape_ascii())),
        }
    }
}
