//! Limits on memory, on tenants, and on the work of one event-loop iteration.

pub mod accounting;
pub mod amplification;
pub mod full_memory;
pub mod loop_budgets;
pub mod memory_relief;
pub mod resident_memory;
pub mod tenants;
pub mod timers_and_eviction;
