//! What the tests and the development tools share.
//!
//! | Module | Contents |
//! | --- | --- |
//! | [`simulator`] | the simulated network and clocks, the node driver, workloads and checkers |
//! | [`sim_disk`] | a simulated disk with faults and power loss |
//! | [`spilling`] | drives one engine's spilling on that disk |
//! | [`planting`] | applies the mutants of `tests/sim/planted` to a copy of the source |
//! | [`support`] | real server processes, and connections to them |
//! | [`rng`] | seeded random numbers |
//! | [`budget`] | how many seeds a test tries |
#![allow(
    clippy::new_without_default,
    clippy::should_implement_trait,
    reason = "conventions for published libraries"
)]

pub mod budget;
pub mod planting;
pub mod rng;
pub mod sim_disk;
pub mod simulator;
pub mod spilling;
pub mod support;
