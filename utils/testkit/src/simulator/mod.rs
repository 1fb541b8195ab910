//! Simulates a cluster of real engines in one thread, under faults, and checks the guarantees. Simulated time advances only
//! when no event is due.
//!
//! One seed determines the run. `plan` draws the cluster's size, its clients and its faults, and `world` runs them. Requests
//! and messages pass as bytes through the server's codecs. Nothing reads a real clock, uses system randomness or depends on the
//! order of a hash map, so a seed takes the same course in every build.
//!
//! | File | Contents |
//! | --- | --- |
//! | `../rng.rs` | random numbers |
//! | `clock.rs` | the clocks of a node |
//! | `plan.rs`, `addresses.rs` | what a seed draws in advance |
//! | `world.rs` | the queue of events |
//! | `wire.rs`, `streams.rs` | connections, and how bytes travel |
//! | `node.rs`, `process.rs` | a machine, its disk, and what the server does with its engine |
//! | `log.rs`, `aof_scheduler.rs` | the append-only file of a node, and what waits for it |
//! | `spill.rs` | its segments, in the strict mode |
//! | `client.rs`, `client_driver.rs`, `resp.rs` | producers and workers |
//! | `faults.rs` | fault injection |
//! | `recovery.rs`, `idle_traffic.rs` | the recovery phase: the cluster must become idle, and then send few messages |
//! | `checker.rs`, `history.rs` | the invariant checker, and the faults that exempt a job from a check |
//! | `unique_keys.rs` | one job for each key, and for each tick of a schedule |
//! | `rate.rs` | no more deliveries than a limit allows |
//! | `workloads/` | groups, topics, batches, prepared jobs, purges and replays, each with its checker |
//! | `node_checks.rs` | what nodes know of jobs, compared with what they knew and with each other |
//! | `coverage.rs`, `trace.rs`, `report.rs` | coverage, event traces and statistics |
//! | `shrink.rs` | the smallest schedule that still fails |
//! | `strict/` | the strict mode: bounded faults, all features together, and a reference model |
//! | `shared_limits` | a shared limit with costs, with and without faults |
//! | `fair_shares/` | how a shared limit is divided, against absolute bounds |
//! | `statuses` | `SHOW … GLOBAL` in a healthy cluster |
//! | `turns/` | a healthy cluster with busy workers, compared with one node |

mod addresses;
mod aof_scheduler;
pub mod checker;
mod client;
mod client_driver;
mod clock;
pub mod coverage;
pub mod fair_shares;
mod faults;
mod healthy;
pub mod history;
mod idle_traffic;
mod log;
mod matching;
mod node;
mod node_checks;
pub mod plan;
mod process;
mod rate;
mod recovery;
pub mod report;
mod resp;
pub mod shared_limits;
pub mod shrink;
mod spill;
pub mod statuses;
mod streams;
pub mod strict;
mod trace;
pub mod turns;
mod unique_keys;
mod wire;
pub mod workloads;
mod world;

pub use crate::{rng, sim_disk};
pub use plan::Plan;
pub use report::{Outcome, Totals};
pub use trace::Talk;
use world::World;

/// Runs a plan to its end. A panic, in the engine or in the simulation itself, is a violation like any other.
/// `talk` says how to trace the events from the time `from` on.
pub fn run(plan: Plan, talk: Talk, from: u64) -> Outcome {
    let mut world = None;
    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        world.insert(World::new(plan.clone(), talk, from)).run();
    }));
    let Some(mut world) = world else { panic!("seed {} cannot begin", plan.seed) };
    if let Err(panic) = result {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        world.violate("panic", text.unwrap_or_default());
    }
    Outcome::of(world)
}
