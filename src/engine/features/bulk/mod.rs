//! Operations on many jobs at once.

pub(crate) mod by_state;
mod error_group;
pub(crate) mod matches;
mod mistakes;
pub(crate) mod moving;
mod names;
pub(crate) mod purge;
pub(crate) mod purge_guard;
pub(crate) mod purge_names;
pub(crate) mod purge_retirement;
pub(crate) mod shipments;
mod task;
pub(crate) mod turns;
