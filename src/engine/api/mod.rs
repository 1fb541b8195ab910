//! The vocabulary of the engine's contract: inputs, requests, replies, effects, settings and policies.

pub(crate) mod body;
pub(crate) mod effect;
pub(crate) mod input;
pub(crate) mod policy;
pub(crate) mod reply;
pub(crate) mod request;
pub(crate) mod schedule;
pub(crate) mod settings;
pub(crate) mod spill;
