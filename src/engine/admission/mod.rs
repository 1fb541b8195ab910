//! Admission control. Every new job passes through here, whether it comes from a client or from a feature
//! such as dead-lettering. Start with `admit.rs`.

pub(crate) mod add;
pub(crate) mod admit;
pub(crate) mod capacity;
pub(crate) mod costs;
mod defaults;
pub(crate) mod origin;
pub(crate) mod owned;
mod routes;
pub(crate) mod targets;
pub(crate) mod unique;
