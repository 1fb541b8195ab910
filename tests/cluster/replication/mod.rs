//! Replicas, owners and acknowledgements.

mod absent_nodes;
mod acks;
mod arbitration;
mod at_most_once;
mod attributes_and_results;
mod availability;
mod background_replicas;
mod backlog;
mod durability;
mod failover;
mod final_ends;
mod handoff;
mod late_replicas;
mod message_cost;
mod one_owner;
mod partners;
pub mod pipelines;
mod repair;
mod replicas;
pub mod resends;
