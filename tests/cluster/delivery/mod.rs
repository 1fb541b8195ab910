//! Which worker gets which job and when: matching, order, limits and retries.

mod attempts;
mod barriers;
mod batch_fetches;
mod busy_workers;
mod crowds;
mod delivery_order;
mod fair_limits;
mod fairness;
mod federation;
mod fetch_costs;
mod groups;
mod held_queues;
mod late_acks;
mod late_nodes;
mod limit_order;
mod limits;
mod matching;
pub mod nack_nocount;
mod nack_state;
mod pattern_backlogs;
mod patterns;
mod rate_shares;
mod rates_per_key;
mod retries;
mod scaling;
mod shared_limits;
