//! Readiness, time and signals.

pub(super) mod clock;
pub(super) mod lateness;
pub(super) mod signals;
pub(super) mod tokens;
