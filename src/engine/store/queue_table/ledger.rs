//! What the queue names of each tenant cost.
//!
//! A new tenant may have queues. A pass counts them in pieces, and its account follows only the slots that the pass has left
//! behind.

use std::collections::{BTreeMap, BTreeSet};

use super::QueueTable;
use crate::engine::runtime::QueueId;
use crate::engine::store::tenants::stands_for;

/// How many slots one piece of a pass looks at.
const SLOTS_AT_ONCE: usize = 16_384;

/// What a tenant pays for a name, with its queue and that queue's usual structures.
pub(crate) const fn name_cost(name: &[u8]) -> u64 {
    512 + name.len() as u64
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// By the name of a tenant that is one queue, and by the prefix of any other.
    accounts: [BTreeMap<Box<[u8]>, Account>; 2],
    /// The lengths of those prefixes, and of some that are gone.
    prefix_lengths: BTreeSet<usize>,
    /// How many accounts are crowded.
    crowded: usize,
}

#[derive(Debug, Default)]
struct Account {
    bytes: u64,
    limit: u64,
    /// The first slot that the pass has not counted; `usize::MAX` after the pass.
    counted_to: usize,
}

impl Account {
    /// Whether its idle queues go early, so that they leave room for jobs and for queues in use.
    fn is_crowded(&self) -> bool {
        self.bytes > self.limit / 2
    }
}

/// The table and the key of a tenant's account.
fn place_of(tenant: &[u8]) -> (usize, &[u8]) {
    tenant.strip_suffix(b"*").map_or((0, tenant), |prefix| (1, prefix))
}

/// The places of the accounts that a queue may belong to.
fn places_for<'a>(lengths: &'a BTreeSet<usize>, queue: &'a [u8]) -> impl Iterator<Item = (usize, &'a [u8])> {
    let text = queue.strip_suffix(b"*").unwrap_or(queue);
    lengths.range(..=text.len()).map(move |len| (1, &text[..*len])).chain([(0, queue)])
}

fn update(account: &mut Account, crowded: &mut usize, change: impl FnOnce(&mut Account)) {
    *crowded -= usize::from(account.is_crowded());
    change(account);
    *crowded += usize::from(account.is_crowded());
}

impl Ledger {
    /// Opens the account of a tenant, changes its limit, or closes it.
    pub(crate) fn set_limit(&mut self, tenant: &[u8], limit: Option<u64>) {
        let (table, key) = place_of(tenant);
        if let Some(limit) = limit {
            self.prefix_lengths.extend((table == 1).then_some(key.len()));
            let account = self.accounts[table].entry(key.into()).or_default();
            update(account, &mut self.crowded, |account| account.limit = limit);
        } else if let Some(account) = self.accounts[table].remove(key) {
            self.crowded -= usize::from(account.is_crowded());
        }
    }

    pub(crate) fn bytes_of(&self, tenant: &[u8]) -> u64 {
        let (table, key) = place_of(tenant);
        self.accounts[table].get(key).map_or(0, |account| account.bytes)
    }

    #[inline]
    pub(crate) fn has_crowded_tenants(&self) -> bool {
        self.crowded > 0
    }

    /// Whether the queues of one of this queue's tenants take over half of their limit.
    pub(crate) fn is_crowded(&self, queue: &[u8]) -> bool {
        places_for(&self.prefix_lengths, queue)
            .any(|(table, key)| self.accounts[table].get(key).is_some_and(Account::is_crowded))
    }

    /// A name is added or removed: `change` gets the bytes of an account and the cost of the name.
    pub(super) fn book(&mut self, id: QueueId, name: &[u8], change: fn(u64, u64) -> u64) {
        if self.accounts.iter().all(BTreeMap::is_empty) {
            return;
        }
        for (table, key) in places_for(&self.prefix_lengths, name) {
            if let Some(account) = self.accounts[table].get_mut(key)
                && (id.0 as usize) < account.counted_to
            {
                update(account, &mut self.crowded, |it| it.bytes = change(it.bytes, name_cost(name)));
            }
        }
    }

    /// All names are gone.
    pub(super) fn forget_names(&mut self) {
        self.accounts.iter_mut().flat_map(BTreeMap::values_mut).for_each(|account| account.bytes = 0);
        self.crowded = 0;
    }
}

impl QueueTable {
    /// Does a piece of the pass of a new tenant. True if more is left.
    pub(crate) fn count_names_of(&mut self, tenant: &[u8]) -> bool {
        let (table, key) = place_of(tenant);
        let Some(from) = self.ledger.accounts[table].get(key).map(|account| account.counted_to) else {
            return false;
        };
        let to = from.saturating_add(SLOTS_AT_ONCE);
        let (bytes, is_over) = (self.cost_of_names(tenant, from, to), to >= self.entries.len());
        let account = self.ledger.accounts[table].get_mut(key).expect("it was found above");
        account.counted_to = if is_over { usize::MAX } else { to };
        update(account, &mut self.ledger.crowded, |account| account.bytes += bytes);
        !is_over
    }

    fn cost_of_names(&self, tenant: &[u8], from: usize, to: usize) -> u64 {
        let entries = self.entries.get(from..to.min(self.entries.len())).unwrap_or_default();
        let names = entries.iter().flatten().map(|entry| entry.name.bytes());
        names.filter(|name| stands_for(tenant, name)).map(name_cost).sum()
    }

    /// Recounts the account of a tenant.
    pub(crate) fn audit_names_of(&self, tenant: &[u8]) -> Result<(), String> {
        let (table, key) = place_of(tenant);
        let Some(account) = self.ledger.accounts[table].get(key) else { return Ok(()) };
        match self.cost_of_names(tenant, 0, account.counted_to) {
            exist if exist == account.bytes => Ok(()),
            exist => Err(format!("tenant {}: names take {exist} bytes: {account:?}", tenant.escape_ascii())),
        }
    }
}
