//! The types of the engine's interface: inputs, requests, replies, effects, settings and policies.

pub(crate) mod body;
pub(crate) mod effect;
pub(crate) mod input;
pub(crate) mod policy;
pub(crate) mod refusal;
pub(crate) mod reply;
pub(crate) mod request;
pub(crate) mod schedule;
pub(crate) mod settings;
pub(crate) mod spill;

// Re-exports of the types that most engine files need.
pub(crate) use body::{BodyView, JobBody};
pub(crate) use effect::{Effect, Effects, Hold, Outgoing};
pub(crate) use input::ClientId;
pub(crate) use policy::{Policy, PolicyField};
pub(crate) use refusal::Refusal;
pub(crate) use reply::Reply;
pub(crate) use request::states::JobState;
pub(crate) use request::{AddJob, AddUnique, OnceAdded, PauseState, Replication, Request, Unique};
pub(crate) use settings::EngineSettings;
