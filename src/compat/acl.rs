//! The released API of `acl`, as a facade over the server's internal types (see `compat/mod.rs`).
//!
//! Released types cannot gain variants or fields, so they are frozen copies of those that the core uses.
//! These functions accept the copies. A `Need` is one permission that a request requires, and a `Need` for
//! the queue `*` requires the right on all queues.

use super::command::{CommandSpec, ShellCommand};
use super::engine::Request;
use crate::acl::needs::{
    need_of_move_target, needs_of_cron, needs_of_job, needs_of_policy_change, needs_of_topic,
};
use crate::acl::{Denied, Need, Right, User, internal};
use crate::engine::{Global, KeyRequest, OnceAdded, QConf, ReplayJobs};
use crate::types::{Args, JobId};

impl User {
    /// Checks that the user may run a command. Individual subcommands may have other permissions.
    pub fn may_run(&self, spec: &CommandSpec) -> Result<(), Denied> {
        self.may_run_command(&spec.to_core())
    }
}

/// Returns the commands of a category, or `None` if there is no such category.
pub fn commands_of(category: &[u8]) -> Option<impl Iterator<Item = &'static CommandSpec>> {
    Some(internal::commands_of(category)?.filter_map(CommandSpec::released))
}

/// Returns the permission that a command outside the engine needs, if any.
pub fn shell_needs(command: ShellCommand, args: &Args<'_>) -> Option<Need<'static>> {
    internal::shell_needs(command.to_core(), args)
}

// This repeats the core's function, because a `Need` borrows from the request, which therefore cannot be
// converted first. A test compares the two.
/// Calls `see` with each permission that a request needs.
pub fn needs<'a>(request: &'a Request<'a>, see: &mut dyn FnMut(Need<'a>)) {
    let mut jobs = |ids: &crate::types::ArgList<'a>, right| {
        ids.iter().filter_map(|id| JobId::parse(id).ok()).for_each(|id| see(Need::Job(id, right)));
    };
    match request {
        Request::AddJob(add) => needs_of_job(add, see),
        Request::AddJobs(add) => needs_of_job(&add.model, see),
        Request::AddUnique(add) => {
            needs_of_job(&add.job, see);
            if let Some(OnceAdded::EndJob { id, .. }) = &add.unique.once_added {
                see(Need::Job(*id, Right::Read));
            }
        }
        Request::Key(KeyRequest::Show { queue, .. }) => see(Need::Queue(queue, Right::Read)),
        Request::Key(KeyRequest::Cancel { queue, .. }) => see(Need::Queue(queue, Right::Write)),
        Request::GetJob(get) => get.queues.iter().for_each(|queue| see(Need::Queue(queue, Right::Read))),
        Request::GetByPattern(get) => see(Need::Queue(get.pattern, Right::Read)),
        Request::WaitJob(wait) => jobs(&wait.ids, Right::Read),
        Request::AckJob { ids, .. }
        | Request::FastAck { ids }
        | Request::DelJob { ids }
        | Request::Enqueue { ids }
        | Request::Nack { ids, .. }
        | Request::Dequeue { ids } => jobs(ids, Right::Read),
        Request::Fenced(fenced) => see(Need::Job(fenced.id, Right::Read)),
        Request::Cancel { ids } => jobs(ids, Right::Write),
        Request::Working { id, .. } | Request::Show { id, .. } => {
            id.iter().for_each(|id| see(Need::Job(*id, Right::Read)));
        }
        Request::QLen { queue }
        | Request::QPeek { queue, .. }
        | Request::QStat { queue }
        | Request::Global(Global::Len(queue) | Global::Queue(queue))
        | Request::Pause { queue, change: None, broadcast: false } => see(Need::Queue(queue, Right::Read)),
        Request::Pause { queue, .. } | Request::QPurge { queue, .. } => see(Need::Queue(queue, Right::Both)),
        Request::QConf(request) => needs_of_qconf(request, see),
        Request::Move { from, what } => {
            see(Need::Queue(from, Right::Both));
            need_of_move_target(what).into_iter().for_each(see);
        }
        Request::ReadKept(read) => see(Need::Queue(read.queue, Right::Read)),
        Request::Replay { queue, what } => {
            see(Need::Queue(queue, Right::Both));
            if let ReplayJobs::Start { into: Some(into), .. } = &**what {
                see(Need::Queue(into, Right::Write));
            }
        }
        Request::Topic(topic) => needs_of_topic(topic, see),
        Request::JScan(scan) => match (scan.queue, &scan.filter) {
            (Some(queue), _) => see(Need::Queue(queue, Right::Read)),
            // The cursor would reveal whether other users' jobs match the filter.
            (None, Some(_)) => see(Need::Queue(b"*", Right::Read)),
            // The network layer filters the reply by the user's permissions, as it does for QSCAN.
            (None, None) => {}
        },
        Request::QScan(_) => {}
        Request::Order { search, .. } => {
            see(Need::Queue(search.queue.as_deref().unwrap_or(b"*"), Right::Both))
        }
        Request::Cron(cron) => needs_of_cron(cron, see),
        Request::AskPiece(_) => see(Need::AllQueues),
        // The cursor of this scan is derived from a queue's name.
        Request::Global(Global::Scan { .. }) => see(Need::Queue(b"*", Right::Read)),
        Request::Hello => {}
        Request::Cluster(_) | Request::FlushAll => see(Need::Operator),
    }
}

fn needs_of_qconf<'a>(request: &'a QConf<'a>, see: &mut dyn FnMut(Need<'a>)) {
    match request {
        QConf::List => {}
        QConf::Get { queue, .. } => see(Need::Queue(queue, Right::Read)),
        QConf::Del { queue, fields } => {
            needs_of_policy_change(queue, fields.iter().map(|field| (field.to_core(), None)), see)
        }
        QConf::Set { queue, values } => needs_of_policy_change(
            queue,
            values.iter().map(|(field, value)| (field.to_core(), Some(&**value))),
            see,
        ),
    }
}
