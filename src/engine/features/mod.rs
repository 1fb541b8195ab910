//! The features that are built on the layers below, such as retries, dead letters, topics, schedules and queries. Each
//! feature keeps its state, if it has any, in a private struct in [`FeatureSet`].

pub(crate) mod adding;
mod batches;
pub(crate) mod bulk;
mod catch_up;
pub(crate) mod commits;
pub(crate) mod dead_letter;
pub(crate) mod declarations;
pub(crate) mod fencing;
pub(crate) mod history;
pub(crate) mod job_commands;
pub(crate) mod joining;
mod keyed_batches;
pub(crate) mod lifecycle;
pub(crate) mod overflow;
pub(crate) mod partition_names;
pub(crate) mod prepared;
pub(crate) mod qconf;
pub(crate) mod query;
mod replacing;
pub(crate) mod retry;
pub(crate) mod schedules;
mod task_limit;
pub(crate) mod timers;
pub(crate) mod topics;
pub(crate) mod versions;
pub(crate) mod waitjob;
mod watch;
mod watching;
pub(crate) mod why;
pub(crate) mod worker;

use batches::Batches;
use bulk::by_state::BulkOperations;
use bulk::moving::Moves;
use bulk::purge::Purges;
use bulk::purge_guard::PurgeGuard;
use bulk::purge_retirement::Retirement;
use bulk::shipments::Shipments;
use fencing::Forwards;
use history::read::RetainedReads;
use history::replay::Replays;
use joining::Joining;
use qconf::deletions::Deletions;
use qconf::transfers::Transfers;
use query::global::GlobalQueries;
use query::pages::Pages;
use query::status::StatusQueries;
use schedules::Schedules;
use timers::Resumption;
use topics::fan_out::MissedBindings;
use topics::subscriptions::Subscriptions;
use waitjob::EndWaits;
use watch::JobWatch;

/// The state of all features.
#[derive(Default)]
pub(crate) struct FeatureSet {
    /// WAITJOB.
    pub(crate) end_waits: EndWaits,
    /// ADDJOB … AFTER.
    pub(crate) batches: Batches,
    /// The ends of jobs, for those two.
    pub(crate) watch: JobWatch,
    /// ADDJOBS … KEYED.
    keyed_batches: keyed_batches::KeyedBatches,
    pub(crate) schedules: Schedules,
    /// Bound queues with `idle-delete`.
    pub(crate) subscriptions: Subscriptions,
    pub(crate) purges: Purges,
    /// The purges that wait for the AOFs.
    pub(crate) purge_guard: PurgeGuard,
    /// The agreement on dropping purges.
    pub(crate) retirement: Retirement,
    /// QLEN, QSTAT and QSCAN with GLOBAL.
    pub(crate) global_queries: GlobalQueries,
    /// SHOW … GLOBAL.
    pub(crate) statuses: StatusQueries,
    pub(crate) pages: Pages,
    pub(crate) bulk: BulkOperations,
    pub(crate) moves: Moves,
    pub(crate) shipments: Shipments,
    pub(crate) replays: Replays,
    pub(crate) readings: RetainedReads,
    pub(crate) resumption: Resumption,
    pub(crate) missed_bindings: MissedBindings,
    /// Workers' commands that were forwarded to the owner of their job.
    pub(crate) forwards: Forwards,
    pub(crate) catch_ups: catch_up::CatchUps,
    pub(crate) commands: job_commands::JobCommands,
    pub(crate) joining: Joining,
    /// Policies that are being sent to other nodes.
    pub(crate) transfers: Transfers,
    /// The agreement on dropping the tombstones of deleted policies.
    pub(crate) deletions: Deletions,
}
