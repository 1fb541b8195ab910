//! The built server as a process: what reaches it over sockets, signals, files and limits.
//!
//! Each test starts servers of its own. What a test must not disturb by its load, or be disturbed in, waits its
//! turn (`tools::alone`). Measured numbers are printed, not asserted: `cargo test --test server -- --nocapture`.
#![allow(missing_docs, unreachable_pub, reason = "a test program has no public interface")]

use testkit::{budget, support};

mod tools;

mod access;
mod acl;
mod acl_categories;
mod acl_cluster;
mod acl_http;
mod amplification;
mod aof;
mod aof_files;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod aof_kill;
mod attacks;
mod attempts;
mod backup;
mod benchmark;
mod budgets;
mod bulky;
mod bus;
mod certificates;
mod check_aof;
mod check_aof_single;
mod cli;
mod cli_cluster;
mod cli_cluster_repairs;
mod cli_hints;
mod cli_live;
mod cli_prompt;
mod cli_trouble;
mod client;
mod client_connection_limit;
mod client_deployments;
mod client_isolation;
mod client_methods;
mod client_tls;
mod client_worker;
mod clients;
mod cluster;
mod cluster_guide;
mod crowd;
mod emails;
mod full_disk;
mod full_memory;
mod groups;
mod guard;
mod hardened;
mod http;
mod http_arguments;
mod http_connections;
mod http_dashboard;
mod http_failures;
mod http_figures;
mod http_forms;
mod leaks;
mod lifetime;
mod logs;
mod memory;
mod memory_relief;
mod meter;
mod notify;
mod orders;
mod packaging;
mod peers;
mod policies;
mod pressure;
mod progress;
mod protected_bus;
mod protocol;
mod releases;
mod rolling;
mod rollout;
mod secret;
mod spill;
mod spill_faults;
mod spill_files;
mod spill_filters;
mod spill_loading;
mod startup;
mod stored_files;
mod tasks;
mod tasks_callbacks;
mod tasks_failover;
mod tasks_isolation;
mod tasks_worker;
mod tenant_guides;
mod tenants;
mod text_files;
mod tls;
mod transactions;
mod unique;
mod user_text;
