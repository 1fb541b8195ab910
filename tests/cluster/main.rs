//! Engines in one process that make a cluster: joining, failing, moving, leaving, forgetting, the odd ones, and the life
//! of a job on several nodes.
#![allow(missing_docs, unreachable_pub, reason = "a test program has no public interface")]

use testkit::{budget, rng};

mod absent_nodes;
mod acks;
mod arbitration;
mod atomicity;
mod attributes_and_results;
mod availability;
mod backlog;
mod batch_fetches;
mod batches;
mod clients;
mod combined;
mod cross_feature;
mod damaged_policies;
mod dead_letters;
mod degraded_nodes;
mod delivery_order;
mod durability;
mod edge_cases;
mod end_reasons;
mod failure_detection;
mod faults;
mod federation;
mod filters;
mod forgetting;
mod full_clusters;
mod global_statistics;
mod groups;
mod growth;
mod health;
mod idle_traffic;
mod invalid_messages;
mod joining;
mod late_replicas;
mod leaving;
mod limits;
mod matching;
mod message_cost;
mod mild_faults;
mod moves;
mod nack_nocount;
mod net;
mod networks;
mod node_changes;
mod partners;
mod patterns;
mod pipelines;
mod policy;
mod policy_space;
mod prepared;
mod purge_guard;
mod rate_shares;
mod reclaiming;
mod releases;
mod removals;
mod repair;
mod replacing;
mod replay;
mod replication;
mod resends;
mod rollouts;
mod scaling;
mod schedules;
mod searches;
mod selection;
mod sentinel;
mod stalled_coordinators;
mod throttling;
mod topics;
mod unique_keys;

// What an operator sees of all jobs, and does to them.
mod bulk_commands;
mod dashboard_pages;
