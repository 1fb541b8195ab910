//! LIMIT GET and LIMIT LIST, which show the limits and their use.

use std::collections::BTreeMap;

use crate::engine::api::reply::LimitDetails;
use crate::engine::api::{PolicyField, Reply};
use crate::engine::store::Store;
use crate::engine::store::budgets::Terms;
use crate::engine::store::policy::map::parents::parents_of;
use crate::types::value::Value as _;
use crate::types::{LimitUse, Meter, QueueUse};

/// The most queues that LIMIT GET lists.
const MAX_QUEUES: usize = 100;

/// Returns a row for each name that has a limit: the name, and its fields with their values.
pub(crate) fn list_limits(store: &Store) -> Reply {
    let mut rows = BTreeMap::<Vec<u8>, Vec<Vec<u8>>>::new();
    let fields = [PolicyField::Rate, PolicyField::CostRate, PolicyField::InFlight];
    for row in store.queues.policies.rows() {
        let field = fields.iter().find(|field| field.name().as_bytes() == row.field);
        if let Some(value) =
            field.and_then(|field| row.value.filter(|value| **value != *field.default_value()))
        {
            let words = rows.entry(row.queue.to_vec()).or_insert_with(|| vec![row.queue.to_vec()]);
            words.extend([row.field.to_vec(), value.to_vec()]);
        }
    }
    Reply::Words(rows.into_values().collect())
}

/// Returns what this node knows as the coordinator of the budget `name`. It visits all queues.
pub(super) fn use_of(store: &mut Store, name: &[u8], terms: Terms<'_>) -> LimitUse {
    let queues = &store.queues;
    let draw = terms.draws.list.iter().find(|draw| *draw.name == *name);
    let mut usage = draw.map_or_default(|draw| queues.budgets.usage(terms, draw));
    let limiters =
        (0..queues.slots()).filter_map(|slot| queues.slot(slot)).filter_map(|(queue_id, queue)| {
            let (limiter, own) = (queue.limiter()?, queues.name(queue_id));
            let draws_on_it =
                own == name || limiter.requester.draws.list.iter().any(|draw| *draw.name == *name);
            draws_on_it.then(|| (own, limiter.ledger.usage(terms.now)))
        });
    let mut active = Vec::from_iter(limiters.filter(|(_, queue)| *queue != QueueUse::default()));
    usage.running = active.iter().map(|(_, queue)| queue.running).sum();
    usage.active_queues = active.len() as u64;
    usage.waiting_queues = active.iter().filter(|(_, queue)| queue.is_waiting).count() as u64;
    let by_cost = |one: &(&[u8], QueueUse), other: &(&[u8], QueueUse)| {
        other.1.recent.cost.cmp(&one.1.recent.cost).then(one.0.cmp(other.0))
    };
    if active.len() > MAX_QUEUES {
        active.select_nth_unstable_by(MAX_QUEUES, by_cost);
        active.truncate(MAX_QUEUES);
    }
    active.sort_unstable_by(by_cost);
    usage.queues = active.into_iter().map(|(name, queue)| QueueUse { name: name.into(), ..queue }).collect();
    store.agenda.effort.add_jobs(usage.active_queues as usize);
    usage
}

/// Adds the values of the limit `name` to what its coordinator has reported.
pub(super) fn details_of(store: &Store, name: &[u8], usage: LimitUse) -> Reply {
    let policies = &store.queues.policies;
    let draws = policies.draws_of(name);
    let limits = draws.list.iter().find(|draw| *draw.name == *name).map_or(draws.own, |draw| draw.limits);
    let rate = |meter| limits.rate_of(meter).unwrap_or_default().show();
    Reply::Limit(Box::new(LimitDetails {
        name: name.into(),
        rates: [Meter::Rate, Meter::CostRate].map(rate),
        in_flight: limits.in_flight.unwrap_or(0),
        burst: limits.burst,
        weight: limits.weight,
        tasks: policies.names_with_limit(parents_of(name).next().unwrap_or(name)).cloned().collect(),
        usage,
    }))
}
