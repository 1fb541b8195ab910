//! Kinds of jobs, and the jobs that derive from them: batches, keys, topics, dependencies and dead letters.

mod admission;
pub mod after;
mod after_graphs;
mod after_outcomes;
mod atomicity;
mod batches;
mod chains;
mod dead_letters;
mod edge_cases;
mod end_reasons;
mod late_fan_out;
mod moves;
mod origin_policies;
pub mod origins;
mod phases;
mod prepared;
mod replay;
mod replay_order;
mod schedules;
mod statuses;
mod successors;
mod topic_options;
mod topics;
mod uncommitted;
mod unique_keys;
mod whole_batches;
mod without_ttl;
