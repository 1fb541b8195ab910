//! What an operator sees of all jobs, and does to them.

mod bulk_commands;
mod bulk_faults;
mod damaged_policies;
mod dashboard_pages;
mod filters;
mod global_statistics;
mod partitions;
mod pauses;
mod policy;
mod policy_space;
mod purge_guard;
mod purge_times;
mod queue_controls;
mod searches;
mod selection;
mod wait_reasons;
mod written_texts;
