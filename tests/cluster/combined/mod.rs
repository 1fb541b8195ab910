//! Features in combination with each other, and with restarts, drains and node failures.

mod admission;
mod at_most_once;
mod attempts;
mod barriers;
mod batches;
mod bulk;
mod chains;
mod failover;
mod fairness;
mod final_ends;
mod handoff;
mod joining;
mod late_fan_out;
mod limits;
mod one_owner;
mod origin_policies;
mod origins;
mod phases;
mod purge_times;
mod queue_controls;
mod rates_per_key;
mod replay;
mod retries;
mod routing;
mod successors;
pub mod support;
mod uncommitted;
