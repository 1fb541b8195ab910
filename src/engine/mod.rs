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

pub use admission::unique::KeyTotals;
pub(crate) use admission::unique::resolve::allow_only_as_repetition;
#[cfg(test)]
pub(crate) use api::body::{BodyView, JobBody};
pub use api::effect::{
    BodyRef, Effect, Effects, Hold, Image, Images, JobRow, Outgoing, Rows, SendTo, Siblings,
};
pub use api::input::{
    ChangedUser, ClientId, Control, HandedJob, Input, LinkId, PeerLinkId, Persistence, UnresolvedSeeds,
    UserRules, UsersChange, Via,
};
pub(crate) use api::policy::declaration::{DECLARED_FAILURE_HOOK, DECLARED_FAIR, DECLARED_LEASE};
pub use api::policy::{PolicyField, policy_manual};
pub use api::refusal::{PartialCause, Refusal};
pub(crate) use api::reply::StatusReport;
pub use api::reply::{
    ClusterInfo, GlobalAbout, GlobalFigures, HelloNode, JobDetails, JobEnd, LimitDetails, Moved,
    QueueDetails, QueueFacts, Reply, ScheduleDetails,
};
pub use api::request::pages::AskPages;
pub(crate) use api::request::pages::{FoundQueues, PAGE_TIMEOUT};
pub use api::request::repeats::Repeat;
pub use api::request::{
    ActiveJob, AddJob, AddJobs, AddUnique, Attempt, Binder, Chunk, ClusterRequest, Failure, Fenced,
    FencedAct, GetFromSources, GetJob, Global, JScan, JScanReply, JobState, JobStates, KeyRequest,
    LimitRequest, MoveJobs, NackReply, OnceAdded, Order, PauseState, QConf, QScan, Query, QueueRequest,
    ReadKept, ReplayJobs, Replication, Request, Restriction, ScanBudget, Source, TopicRequest, Unique, Wait,
    WaitJob, With, WorkerRequest,
};
pub(crate) use api::request::{BatchKeys, JobKey};
pub use api::request::{ShowGlobal, ShowPurpose};
pub(crate) use api::schedule::TASK_SCHEDULE_PREFIX;
pub use api::schedule::{
    CronRequest, TaskSchedules,
    definition::{Missed, Schedule},
    timing::TimingError,
};
pub use api::settings::{EngineSettings, EvictionPolicy};
pub use api::spill::{Fetch, SpillInput, SpillLimits};
pub(crate) use features::query::dashboard::MAX_JOBS_PER_PAGE;
pub use monitoring::{Monitoring, PeerTrouble, TroubledPeer};
pub use replication::repair::shortage_scan::ReplicaShortage;
pub use router::Engine;
pub(crate) use runtime::effort::Effort;
pub(crate) use sentinel::MASTER_NAME;
pub use sentinel::{Demotion, Failover, FailoverDetector, SentinelView};
pub(crate) use store::derived::{derived_suffix, is_derived_queue_hidden_from, is_result_queue};
pub use store::disk::DiskBudget;
pub(crate) use store::footprint::Footprint;
pub use store::journal::Walk;
pub use store::memory::{MemoryLevel, MemoryUse};
pub(crate) use store::policy::map::restrictions::Permissions;
pub use store::restore::Requeueing;
pub(crate) use stored::RowWalk;
pub(crate) use timeouts::MAX_RANGE_DELAY;

/// The seed of all of an engine's random numbers.
#[derive(Clone, Copy, Debug)]
pub struct Seed(pub [u8; 32]);
