//! The basic types that all other modules share: IDs, times, bodies, extras and filters, with their parsing,
//! formatting and comparison. This module depends on no other module of the crate.

#[cfg(feature = "server")]
pub(crate) mod after;
mod args;
#[cfg(feature = "server")]
pub(crate) mod attempts;
mod backoff;
#[cfg(feature = "server")]
pub mod batch;
mod body;
#[cfg(feature = "server")]
pub(crate) mod callback;
mod counted;
#[cfg(feature = "server")]
pub(crate) mod criteria;
mod decimal;
#[cfg(any(feature = "server", feature = "tools", feature = "tasks"))]
#[cfg_attr(
    not(feature = "server"),
    allow(dead_code, reason = "tools and tasks derive only the IDs of dead letters")
)]
mod derived_id;
mod digits;
mod duration;
#[cfg(feature = "server")]
mod durations;
mod ended;
#[cfg(any(feature = "server", feature = "tools"))]
pub(crate) mod error_text;
pub mod extras;
#[cfg(feature = "server")]
pub(crate) mod failure;
mod figures;
mod filter;
pub(crate) mod glob;
mod job_id;
mod job_image;
pub(crate) mod job_view;
mod limit_use;
pub mod limits;
#[cfg(feature = "server")]
mod memory_parts;
mod node;
pub(crate) mod ownership;
#[cfg(feature = "server")]
pub mod pages;
#[cfg(feature = "tls")]
pub(crate) mod pem;
pub(crate) mod policy;
#[cfg(any(feature = "server", feature = "tools"))]
pub(crate) mod quoting;
#[cfg(feature = "server")]
mod retained_job;
pub(crate) mod search;
#[cfg(any(feature = "server", feature = "tools"))]
mod spelling;
mod spilled;
pub(crate) mod text;
#[cfg(feature = "server")]
pub(crate) mod text_search;
mod time;
pub(crate) mod tls_advice;
#[cfg(feature = "server")]
pub(crate) mod ttl;
pub mod value;
#[cfg(feature = "server")]
pub(crate) mod why;

pub use args::{ArgList, Args, Span};
pub(crate) use backoff::ExpBackoff;
pub use body::{Body, BodyArg};
pub use counted::{counted, size_text};
#[cfg(feature = "server")]
pub use derived_id::{Derivation, KeyMark};
#[cfg(any(feature = "server", feature = "tools"))]
pub(crate) use duration::duration_advice;
pub use duration::parse_duration;
pub(crate) use duration::{duration_unit, parse_duration_with_unit};
#[cfg(feature = "server")]
pub(crate) use durations::{Activity, Durations, JobDurations};
pub use ended::{Comings, EndReason, Ended};
pub use extras::Extras;
pub use figures::{HeldBy, Holdups, Meter, QueueFigures};
#[cfg(feature = "server")]
pub(crate) use filter::{BodyField, FilterKey, JsonBody};
pub use filter::{Filter, FilterError};
pub use job_id::{JobId, JobIdError};
pub use job_image::{Form, ImageError, JobImage};
pub use limit_use::{Amount, LimitAct, LimitUse, QueueUse};
#[cfg(feature = "server")]
pub(crate) use memory_parts::MemoryParts;
pub use node::{NodeId, NodeIndex, NodeSet};
pub use policy::{HybridClock, PolicyRow, Stamp};
#[cfg(feature = "server")]
pub(crate) use retained_job::{RetainedJob, inline_retained_body, spill_retained_body};
pub use search::{FoundJob, JobSearch, Piece, Place};
#[cfg(any(feature = "server", feature = "tools"))]
pub(crate) use spelling::nearest;
pub use spilled::{PendingBody, ReadFailure, SpilledBody};
pub(crate) use spilled::{SegmentKey, SpillState, SpillStats};
#[cfg(feature = "server")]
pub use time::parse_instant;
pub use time::{Ctime, DurationError, Millis, Span32, UnixMillis};
