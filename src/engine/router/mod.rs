//! The router: hands messages and events to the owners that handle them. Requests are dispatched by the engine itself.

pub(crate) mod events;
pub(crate) mod inbox;
pub(crate) mod membership;
