//! The state machine: jobs, queues, waiting clients, timers, membership.
//!
//! The engine is deterministic. Every call passes in the time, all randomness comes from a seed, and all
//! output is one ordered list of effects. It performs no I/O and reads no clock, so the event loop, the
//! scripted tests and the simulator run the same code. Whichever of them calls the engine is its driver.
//!
//! The glossary in `docs/concepts.md` defines the terms that these modules share, such as holder and outcome.
//! `docs/internals/engine.md` adds those that only the source code uses, such as step, owner and extras. A
//! folder's own terms are in its `mod.rs`.
//!
//! The contract between the engine and its driver:
//!
//! 1. `now` should not go back from one call to the next; if it does, the engine keeps its own later time.
//! 2. After every [`Engine::step`] or [`Engine::advance`] the caller performs all effects, in order, before
//!    the next call.
//! 3. The same seed, settings and inputs give the same effects, byte for byte, on every machine.
//! 4. No input can make the engine panic. A panic means that the engine contradicted itself.
//!
//! [`Engine::audit`] checks that all redundant state is consistent.

mod admission;
mod api;

mod background;
mod cluster;
mod delivery;
mod features;
mod local;
mod monitoring;
mod replication;
mod router;
mod runtime;
mod segments;
mod sentinel;
mod store;
mod stored;
#[cfg(test)]
mod tests;
mod timeouts;
mod view;

#[cfg(not(test))]
pub use crate::compat::engine::{
    Control, Effect, Effects, Engine, GetByPattern, GetJob, Input, Outgoing, Policy, PolicyField, QConf,
    Refusal, Reply, Request, With,
};
#[doc(hidden)]
#[cfg(not(test))]
pub use crate::compat::{engine::prepare_to_stop, spill};
pub use admission::unique::KeyTotals;
pub use api::effect::{BodyRef, Hold, Image, Images, JobRow, Rows, SendTo, Siblings};
pub use api::input::{ClientId, HandedJob, LinkId, PeerLinkId, Persistence, UserRules, UsersChange, Via};
pub use api::policy::policy_manual;
pub use api::reply::{
    ClusterInfo, GlobalAbout, GlobalFigures, HelloNode, JobDetails, JobEnd, Moved, QueueDetails, QueueFacts,
    ScheduleDetails,
};
pub use api::request::{
    ActiveJob, AddJob, AddJobs, AddUnique, AskPiece, ClusterRequest, Failure, Fenced, FencedAct, Global,
    JScan, JScanReply, JobState, JobStates, KeyRequest, MoveJobs, OnceAdded, Order, PauseState, QScan,
    ReadKept, ReplayJobs, Replication, ScanBudget, TopicRequest, Unique, Wait, WaitJob,
};
pub use api::schedule::{
    CronRequest,
    definition::{Missed, Schedule},
    timing::TimingError,
};
pub use api::settings::{EngineSettings, EvictionPolicy};
pub(crate) use runtime::effort::Effort;
pub(crate) use store::footprint::Footprint;
pub use store::journal::Walk;
pub use store::memory::{MemoryLevel, MemoryUse};
pub use store::restore::Requeueing;
pub(crate) use stored::RowWalk;

/// The types that the server itself uses. Unlike the released facade in `compat`, they may gain variants and
/// fields.
pub(crate) mod internal {
    pub(crate) use super::admission::unique::resolve::allow_only_as_repetition;
    #[cfg(test)]
    pub(crate) use super::api::body::{BodyView, JobBody};
    pub use super::api::effect::{Effect, Effects, Outgoing};
    pub use super::api::input::{ChangedUser, Control, Input, UnresolvedSeeds};
    pub use super::api::policy::PolicyField;
    pub(crate) use super::api::reply::StatusReport;
    pub use super::api::reply::{PartialCause, Refusal, Reply};
    pub(crate) use super::api::request::ShowGlobal;
    pub(crate) use super::api::request::pages::{AskPages, FoundQueues, PAGE_TIMEOUT};
    pub use super::api::request::{
        Attempt, Binder, GetByPattern, GetJob, NackReply, QConf, Query, QueueRequest, Request, Restriction,
        With, WorkerRequest,
    };
    pub use super::api::spill::{Fetch, SpillInput, SpillLimits};
    pub(crate) use super::features::query::dashboard::MAX_JOBS_PER_PAGE;
    pub use super::monitoring::{Monitoring, PeerTrouble, TroubledPeer};
    pub use super::replication::repair::shortage_scan::ReplicaShortage;
    pub use super::router::Engine;
    pub(crate) use super::sentinel::MASTER_NAME;
    pub use super::sentinel::{Demotion, Failover, FailoverDetector, SentinelView};
    pub(crate) use super::store::derived::{derived_suffix, is_derived_queue_hidden_from, is_result_queue};
    pub use super::store::disk::DiskBudget;
}

/// The types of policy values, which the facade's `Policy` shares with the core's.
#[allow(unused_imports, reason = "the unit tests are built without the facade")]
pub(crate) mod policy_types {
    pub(crate) use super::api::policy::binding::Binding;
    pub(crate) use super::api::policy::purge::Purge;
    pub(crate) use super::api::policy::values::{Backoff, DeadQueue, GroupOrder, Overflow, QueueOrder, Rate};
}

/// The seed of all of an engine's random numbers.
#[derive(Clone, Copy, Debug)]
pub struct Seed(pub [u8; 32]);
