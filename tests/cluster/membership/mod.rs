//! Nodes that join, fail, move, leave and are replaced.

mod failure_detection;
mod first_jobs;
mod forgetting;
mod growth;
mod health;
mod idle_traffic;
mod invalid_messages;
mod joining;
mod leaving;
mod node_changes;
mod removals;
mod replacing;
mod rollouts;
mod sentinel;
