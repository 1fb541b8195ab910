//! Checks the commands and requests of restricted users against their ACL permissions.
//!
//! Unrestricted clients, including those that only gave `requirepass`, skip all of this after one check per
//! command: [`Security::is_restricted`].
//!
//! For other clients, `check_command` checks the command's name, `authorize` checks the parsed request, and
//! `filter_reply` hides other users' queues in the reply. `needs` lists the permissions that a request
//! requires, each a `Need` for a queue, a job or all queues. A job whose queue is unknown passes these
//! checks, and is then removed from the request. The queue name `*` stands for all queues.

use std::sync::Arc;

use super::{Security, filter};
use crate::acl::{self, Denied, LogEntry, Need, Right, User};
use crate::command::{CommandError, CommandSpec, Runs};
use crate::config::Configuration;
use crate::engine::{
    AddJob, Binder, ClientId, Engine, OnceAdded, Permissions, PolicyField, Query, QueueRequest, Reply,
    Request, TopicRequest, WorkerRequest,
};
use crate::net::connections::{Client, Connections};
use crate::net::log_limit::LogTopic;
use crate::types::extras::{IF_SUCCEEDED, MAX_ENDED_IN, PREPARED};
use crate::types::{ArgList, Args, JobId, Span, UnixMillis, after};

const SHARE_IS_FULL: &str = "ERR This user's share of the space for policies, bindings and schedules is full";

const PAUSE_HOLDS_FOREIGN_QUEUE: &str = "this pause holds back a bound queue that the user may not pause";

/// The longest queue name that a restricted user may write to. Completion records store names only up to
/// `MAX_ENDED_IN` bytes, so longer ones would escape the quotas. The margin leaves space for the suffixes `.dead`
/// and `.check`.
const MAX_QUEUE_NAME: usize = MAX_ENDED_IN - 96;
const NAME_IS_TOO_LONG: &str = "ERR This user can write to queues with names of up to 4000 bytes";

/// The result of a successful [`Security::check_command`].
pub(in crate::net) enum Access {
    /// The user turns out to have all permissions.
    Unrestricted,
    /// The user may run the command, but its request must still be checked against the user's queues.
    Restricted,
}

/// A request that its user may make.
pub(in crate::net) struct Authorized<'a> {
    pub(in crate::net) request: Request<'a>,
    /// If the request lists rows of all queues, the permission needed to see a row. Used by
    /// [`Security::filter_reply`].
    pub(in crate::net) listing: Option<Right>,
}

/// Why a request does not reach the engine.
pub(in crate::net) enum Denial {
    /// The request is refused with this error.
    Error(Vec<u8>),
    /// The request has a fencing token for a job that no node has. The engine would forward it unchecked.
    UnknownJob(JobId),
}

/// An HTTP request that was answered with 401 or 403.
pub(in crate::net) struct HttpDenial {
    pub(in crate::net) status: u16,
    /// The request path, without the segments that may be arguments.
    pub(in crate::net) path: String,
    pub(in crate::net) user: Vec<u8>,
    pub(in crate::net) peer: String,
}

impl From<Vec<u8>> for Denial {
    fn from(text: Vec<u8>) -> Denial {
        Denial::Error(text)
    }
}

impl Security {
    /// Returns the client's user: the one who has logged in, or else the default user if that needs no password.
    pub(super) fn user_of<'a>(&'a self, client: &'a Client) -> Option<&'a Arc<User>> {
        client.user().or_else(|| self.is_open.then(|| self.users.default_user()))
    }

    pub(in crate::net) fn is_operator(&self, client: &Client) -> bool {
        self.user_of(client).is_some_and(|user| user.is_operator())
    }

    /// Checks a command by its name and arguments, before it is parsed into a request.
    #[inline(never)]
    pub(in crate::net) fn check_command(
        &mut self,
        client: &mut Client,
        spec: &'static CommandSpec,
        args: &Args<'_>,
        now: UnixMillis,
    ) -> Result<Access, CommandError> {
        let Some(user) = self.user_of(client) else { return Err(CommandError::NoAuth) };
        if user.is_unrestricted() {
            // Skip further checks. If the client has not logged in, it is checked again when the default user
            // changes.
            client.set_unrestricted();
            return Ok(Access::Unrestricted);
        }
        let Err(denied) = user.may_send(spec, args) else { return Ok(Access::Restricted) };
        let user = Arc::clone(user);
        Err(self.deny_request(client, &user, denied, now))
    }

    /// Whether a client's commands must be checked. This test is the only cost of ACLs for an unrestricted client.
    #[inline]
    pub(in crate::net) fn is_restricted(&self, client: &Client) -> bool {
        self.checks_permissions && !client.is_unrestricted()
    }

    /// Whether a request is one that producers and workers send for every job, and its user has the permissions for all
    /// that it names. Such a request needs no [`Security::authorize`]. Decides in one pass and without allocating.
    #[inline]
    pub(in crate::net) fn allows_unchanged(
        &self,
        client: &Client,
        request: &Request<'_>,
        engine: &Engine,
    ) -> bool {
        let Some(user) = self.user_of(client) else { return false };
        let mut is_allowed = match request {
            Request::AddJob(_) | Request::AddJobs(_) | Request::GetJob(_) => true,
            Request::AckJob { .. } | Request::FastAck { .. } => true,
            Request::Worker(_) => true,
            // ACKJOB … THEN makes this request too, and also needs the permission for ADDJOB.
            Request::AddUnique(add) => add.unique.once_added.is_none(),
            _ => return false,
        };
        acl::needs(request, &mut |need| {
            is_allowed &= match need {
                Need::Queue(name, right) => name.len() <= MAX_QUEUE_NAME && user.has_right(name, right),
                Need::Job(id, right) => {
                    engine.queue_of(&id).is_some_and(|queue| user.has_right(queue, right))
                }
                Need::AllQueues | Need::Operator => false,
            };
        });
        is_allowed
    }

    /// Checks a request against the user's queue permissions, and returns it reduced to what the engine may run.
    /// `spans` provides the storage for a filtered list of job IDs.
    pub(in crate::net) fn authorize<'a>(
        &mut self,
        client: &Client,
        mut request: Request<'a>,
        spans: &'a mut Vec<Span>,
        engine: &Engine,
        now: UnixMillis,
    ) -> Result<Authorized<'a>, Denial> {
        if !self.is_restricted(client) {
            return Ok(Authorized { request, listing: None });
        }
        let listing = filter::listing(&request);
        let user =
            self.user_of(client).map(Arc::clone).ok_or_else(|| CommandError::NoAuth.text().to_vec())?;
        // Treat forbidden jobs of other nodes as unknown, since a denial would reveal that they exist.
        acl::needs(&request, &mut |need| {
            if let Need::Job(id, _) = need
                && engine.queue_of(&id).is_none()
                && self.check_need(&user, &request, need, engine).is_err()
            {
                self.lookups.forget(&id);
            }
        });
        self.check_request(client, &request, engine, now)?;
        if user.has_all_queues() {
            return Ok(Authorized { request, listing });
        }
        self.restrict(&mut request, &user, engine);
        // Policies, bindings and schedules share one limited map, of which this user may fill only a part.
        let is_own = |name: &[u8]| user.may(Need::Queue(name, Right::Both), |_| None).is_ok();
        if !engine.policies().is_within_share(&request, is_own) {
            return Err(Denial::Error(SHARE_IS_FULL.into()));
        }
        if let Request::Queue(pause) = &request
            && let Some((name, _)) = pause.pause_of_output()
            && engine.policies().may_hold_back(name, |queue| !is_own(queue))
        {
            request = Request::Queue(QueueRequest::SparingBoundQueues(Box::new(request)));
        }
        if let Request::Queue(resumption) = &request
            && let Some(name) = resumption.resumed_name()
        {
            let widest = with_permissions(&user, |permissions| permissions.widest_name(name));
            request = Request::Queue(QueueRequest::ResumingWithin { widest, request: Box::new(request) });
        }
        // `Fenced` is an ACKJOB, NACK or WORKING with a fencing token.
        if let Request::Worker(WorkerRequest::Fenced(fenced, ..)) = &request
            && self.lookups.queue_of(&fenced.id, engine).is_none()
        {
            if fenced.is_ungrouped_success() {
                return Ok(Authorized {
                    request: Request::AckJob { ids: ArgList::EMPTY, result: None },
                    listing,
                });
            }
            return Err(Denial::UnknownJob(fenced.id));
        }
        let is_unknown = |id: &JobId| self.lookups.queue_of(id, engine).is_none();
        let request = filter::without_unknown_jobs(request, is_unknown, spans);
        Ok(Authorized { request, listing })
    }

    /// Limits a permitted request where it can reach jobs or queues that it does not name.
    fn restrict(&self, request: &mut Request<'_>, user: &User, engine: &Engine) {
        // A job whose holder is out of reach may be the user's own, and must not be treated as unknown.
        let is_hidden =
            |id: &JobId| self.lookups.queue_of(id, engine).is_none() && !self.lookups.may_be_out_of_reach(id);
        // Other users' jobs count as unknown members, which matter only with IFSUCCEEDED.
        let hide_members = |job: &mut AddJob<'_>| {
            if after::is_awaiting(&job.extras) && !user.may_read(b"*") {
                let needs_success = job.extras.get(IF_SUCCEEDED).is_some();
                after::replace_members(&mut job.extras, |id| {
                    if is_hidden(&id) { needs_success.then(|| id.stand_in()) } else { Some(id) }
                });
            }
        };
        match request {
            Request::AddJob(job) => hide_members(job),
            Request::AddJobs(jobs) => hide_members(&mut jobs.model),
            Request::AddUnique(unique) => hide_members(&mut unique.job),
            // A completion record without a queue name may belong to any user, so it needs read access to all
            // queues.
            Request::Query(Query::Show { id, .. }) => {
                *id = id.filter(|id| user.may_read(engine.queue_of(id).unwrap_or(b"*")))
            }
            Request::Queue(QueueRequest::ShowGlobal(show)) => show.restriction = Some(user.restriction()),
            Request::WaitJob(wait, restriction) if !user.may_read(b"*") => {
                let ids = wait.ids.iter().filter_map(|id| JobId::parse(id).ok());
                let unknown = ids.filter(|id| self.lookups.queue_of(id, engine).is_none());
                (restriction.hidden, restriction.unchecked) = unknown.partition(is_hidden);
                // The memory for waiting on jobs of unknown queues is charged to the user's tenant.
                restriction.payer =
                    user.patterns().find(|name| engine.policies().has_tenant(name)).map(Into::into);
            }
            // A user who may only add jobs must not make `idle-delete` remove the queue through a binding.
            Request::Queue(QueueRequest::Topic(TopicRequest::Bind { queue, .. }, binder))
                if !user.may_read(queue) =>
            {
                *binder = Binder::Writer;
            }
            // These run as background tasks, which the engine checks itself. `Order` is ENQUEUE IN or CANCEL
            // IN.
            Request::Queue(
                QueueRequest::Move { restriction, .. }
                | QueueRequest::Replay { restriction, .. }
                | QueueRequest::Order { restriction, .. },
            ) => {
                *restriction = Some(Box::new(user.restriction()));
            }
            _ => {}
        }
    }

    /// Checks that the client's user may make a request, including the limit on queue names. Logs ACL denials.
    fn check_request(
        &mut self,
        client: &Client,
        request: &Request<'_>,
        engine: &Engine,
        now: UnixMillis,
    ) -> Result<(), Vec<u8>> {
        let user =
            self.user_of(client).map(Arc::clone).ok_or_else(|| CommandError::NoAuth.text().to_vec())?;
        if let Err(why) = self.check_permissions(&user, request, engine) {
            let is_about_pause =
                matches!(why, Denied::AllQueues) && releases_foreign_queue(&user, request, engine);
            let error = self.deny_request(client, &user, why, now);
            let error = if is_about_pause {
                CommandError::NoPermission(PAUSE_HOLDS_FOREIGN_QUEUE.into())
            } else {
                error
            };
            return Err(error.text().to_vec());
        }
        let mut has_long_name = false;
        // A background task stores the name of its queue, so the limit applies whichever permission it needs.
        let is_task = matches!(
            request,
            Request::Queue(
                QueueRequest::Move { .. } | QueueRequest::Replay { .. } | QueueRequest::Order { .. }
            )
        );
        acl::needs(request, &mut |need| {
            if let Need::Queue(name, right) = need {
                has_long_name |= name.len() > MAX_QUEUE_NAME && (is_task || right == Right::Write);
            }
        });
        let only_removes = matches!(
            request,
            Request::Queue(QueueRequest::Topic(TopicRequest::Unbind { .. }, _)) | Request::Key(_)
        );
        if has_long_name && !only_removes && !user.has_all_queues() {
            Err(NAME_IS_TOO_LONG.into())
        } else {
            Ok(())
        }
    }

    /// Checks that a user has every permission that a request needs.
    pub(super) fn check_permissions(
        &self,
        user: &User,
        request: &Request<'_>,
        engine: &Engine,
    ) -> Result<(), Denied> {
        if let Request::AddUnique(_) = request {
            // ACKJOB … THEN makes this request too.
            user.may_run_named("addjob")?;
        }
        let mut outcome = Ok(());
        acl::needs(request, &mut |need: Need<'_>| {
            if outcome.is_ok() {
                outcome = self.check_need(user, request, need, engine);
            }
        });
        outcome?;
        // Some requests need further permissions that depend on the node's current state.
        match request {
            _ if releases_foreign_queue(user, request, engine) => Err(Denied::AllQueues),
            Request::Queue(request)
                if let Some(lifted) =
                    with_permissions(user, |user| engine.policies().lifted_by(request, user)) =>
            {
                Err(Denied::Lifting(lifted.field.name(), lifted.name))
            }
            // The policy of a task covers its partitions.
            Request::Queue(request)
                if let Some(task) = request.changed_policy().filter(|name| !name.ends_with(b"*"))
                    && let partitions = [task, b"/*"].concat()
                    && !user.has_right(&partitions, Right::Both)
                    && (engine.policies().has_partitions(task) || self.has_user_of_partitions(task)) =>
            {
                Err(Denied::Queue(partitions))
            }
            // So does its declaration.
            Request::Queue(QueueRequest::Declare { queue: task, .. })
                if let partitions = [task, &b"/*"[..]].concat()
                    && !user.has_right(&partitions, Right::Read)
                    && (engine.policies().has_partitions(task) || self.has_user_of_partitions(task)) =>
            {
                Err(Denied::Queue(partitions))
            }
            // An existing schedule also needs the permission for the queue to which it adds jobs.
            Request::Queue(QueueRequest::Cron(cron)) => acl::schedule_of(cron)
                .and_then(|(name, right)| Some((engine.policies().queue_of_schedule(name)?, right)))
                .map_or(Ok(()), |(queue, right)| user.may(Need::Queue(&queue, right), |_| None)),
            // A binding that lets `idle-delete` remove the queue with its jobs needs full access to the
            // queue.
            Request::Queue(QueueRequest::Topic(TopicRequest::Bind { topic, queue, .. }, _))
                if engine.policies().exposes_to_idle_delete(topic, queue) =>
            {
                user.may(Need::Queue(queue, Right::Both), |_| None)
            }
            _ => Ok(()),
        }
    }

    /// Whether a user's patterns name partitions of `task`, which that user may create at any time.
    fn has_user_of_partitions(&self, task: &[u8]) -> bool {
        let names_partitions =
            |pattern: &[u8]| pattern.strip_prefix(task).is_some_and(|rest| rest.starts_with(b"/"));
        self.users.iter().any(|user| user.patterns().any(names_partitions))
    }

    fn check_need(
        &self,
        user: &User,
        request: &Request<'_>,
        need: Need<'_>,
        engine: &Engine,
    ) -> Result<(), Denied> {
        let queue_of = |id: &JobId| self.lookups.queue_of(id, engine).map(Into::into);
        user.may(need, queue_of)
            .or_else(|denied| self.allow_weaker_permission(user, request, need, denied, engine))
    }

    /// Overrides a denial if the node's state shows that a weaker permission is enough.
    fn allow_weaker_permission(
        &self,
        user: &User,
        request: &Request<'_>,
        need: Need<'_>,
        denied: Denied,
        engine: &Engine,
    ) -> Result<(), Denied> {
        let may_write = |queue: &[u8]| user.may(Need::Queue(queue, Right::Write), |_| None).is_ok();
        let is_enough = match (request, need) {
            // Committing a prepared job only completes adding it, so write access is enough. On a node without a
            // replica, committing is all that ENQUEUE can do.
            (Request::Worker(WorkerRequest::Enqueue { .. }), Need::Job(id, _)) => {
                self.lookups.queue_of(&id, engine).is_some_and(may_write)
                    && engine.job(&id).is_none_or(|job| job.extras.get(PREPARED).is_some())
            }
            // A producer may wait for the jobs that it may add, but not end one of them with THEN.
            (Request::AddUnique(add), Need::Job(id, _)) if matches!(add.unique.once_added, Some(OnceAdded::EndJob { id: ended, .. }) if ended == id) => {
                false
            }
            (Request::AddJob(_) | Request::AddJobs(_) | Request::AddUnique(_), Need::Job(id, _)) => {
                self.lookups.queue_of(&id, engine).is_some_and(may_write)
            }
            // Dead letters return to the queues that use `from` as their dead-letter queue, so write access to
            // those is enough. The engine also checks each dead letter, since policies change and dead letters can
            // be moved.
            (Request::Queue(QueueRequest::Move { from, .. }), Need::AllQueues) => {
                let mut senders = engine.stored().rows().filter(|row| {
                    *row.field == *PolicyField::DeadQueue.name().as_bytes() && row.value == Some(from)
                });
                from.strip_suffix(b".dead").is_none_or(may_write) && senders.all(|row| may_write(&row.queue))
            }
            _ => false,
        };
        if is_enough { Ok(()) } else { Err(denied) }
    }

    /// Records a denial in ACL LOG, and returns the error for the client.
    fn deny_request(
        &mut self,
        client: &Client,
        user: &User,
        denied: Denied,
        now: UnixMillis,
    ) -> CommandError {
        let (reason, object) = match &denied {
            Denied::Command(name) => ("command", name.as_bytes().to_vec()),
            Denied::Queue(name) | Denied::Lifting(_, name) => ("key", name.clone()),
            Denied::AllQueues | Denied::Operator => ("key", b"*".to_vec()),
        };
        self.log_denial(client, reason, object, user.name().to_vec(), now);
        CommandError::NoPermission(denied.text(user))
    }

    pub(super) fn log_denial(
        &mut self,
        client: &Client,
        reason: &'static str,
        object: Vec<u8>,
        username: Vec<u8>,
        now: UnixMillis,
    ) {
        let peer = client.peer().to_owned();
        self.users.log(LogEntry { count: 1, reason, object, username, peer, at: now });
    }

    /// Adds a denial of the HTTP thread to ACL LOG and to the server's log.
    pub(in crate::net) fn log_http_denial(&mut self, denial: HttpDenial, now: UnixMillis) {
        let HttpDenial { status, path, user, peer } = denial;
        if let Some(unsaid) = self.log.due(LogTopic::HttpDenied, now) {
            tracing::warn!(%peer, status, path, user = %user.escape_ascii(), unsaid, "An HTTP request was denied");
        }
        let reason = if status == 401 { "auth" } else { "command" };
        self.users.log(LogEntry {
            count: 1,
            reason,
            object: path.into_bytes(),
            username: user,
            peer,
            at: now,
        });
    }

    /// Re-evaluates all connections after the users or the password have changed.
    ///
    /// Closes a connection if its user was removed, if its provisional login is outdated, or if it has lost a
    /// permission while it is blocked, monitoring or in a transaction. Returns the pending requests of those
    /// connections, which the engine must cancel.
    #[must_use]
    pub(in crate::net) fn recheck_connections(
        &mut self,
        earlier_default: &Arc<User>,
        config: &Configuration,
        connections: &mut Connections,
    ) -> Vec<ClientId> {
        self.configure(config, connections);
        let default_user = self.is_open.then(|| Arc::clone(self.users.default_user()));
        let mut withdrawn = Vec::new();
        for slot in connections.slots() {
            let client = connections.client_mut(slot);
            let earlier = client.user().cloned();
            // `earlier` is `None` for a client that has not logged in, and so acts as the default user.
            let current = earlier.as_ref().map_or(default_user.as_ref(), |user| self.users.get(user.name()));
            let has_lost = current
                .is_none_or(|user| !user.has_kept_rights_of(earlier.as_ref().unwrap_or(earlier_default)));
            let relies_on_old_rights = client.relies_on_earlier_checks();
            let is_outdated = |earlier| current.is_some_and(|user| !Arc::ptr_eq(user, earlier));
            let is_gone = earlier.as_ref().is_some_and(|earlier| {
                current.is_none() || (client.is_login_provisional() && is_outdated(earlier))
            });
            client.set_user(earlier.and(current.cloned()));
            if is_gone || (has_lost && relies_on_old_rights) {
                withdrawn.extend(connections.revoke(slot));
            }
        }
        withdrawn
    }

    /// Checks a restricted user's rights to the queues and jobs of a command, without running it. A command with invalid
    /// arguments passes, and fails when it runs.
    pub(in crate::net) fn authorize_queued<'a>(
        &mut self,
        client: &Client,
        spec: &CommandSpec,
        words: impl Iterator<Item = &'a [u8]>,
        engine: &Engine,
        now: UnixMillis,
    ) -> Result<(), Vec<u8>> {
        let Runs::InEngine(parse) = spec.runs else { return Ok(()) };
        // Parsing takes the body out of the arguments, so it gets a copy.
        let mut words: Vec<Vec<u8>> = words.map(<[u8]>::to_vec).collect();
        let spans: Vec<Span> = (0..words.len() as u32).map(Span::Large).collect();
        parse(Args::new(&spans, &[], &mut words))
            .map_or(Ok(()), |request| self.check_request(client, &request, engine, now))
    }

    /// Returns a copy of the reply with only what the user may see, or `None` if it needs no filtering.
    #[cold]
    pub(in crate::net) fn filter_reply(
        &self,
        reply: &Reply,
        user: Option<&Arc<User>>,
        listing: Option<Right>,
        engine: &Engine,
    ) -> Option<Reply> {
        let user = user.unwrap_or(self.users.default_user());
        match (reply, listing) {
            (Reply::Words(rows), Some(right)) => Some(filter::visible_rows(rows, user, right)),
            _ => filter::filter_reply(reply, user, engine),
        }
    }
}

/// Whether a request may weaken the pause of a topic that holds back a queue which the user may not pause.
fn releases_foreign_queue(user: &User, request: &Request<'_>, engine: &Engine) -> bool {
    engine.policies().weakens_hold(request, |queue| !user.has_right(queue, Right::Both))
}

fn with_permissions<T>(user: &User, check: impl FnOnce(Permissions<'_>) -> T) -> T {
    check(Permissions {
        may_manage: &|name| user.has_right(name, Right::Both),
        may_draw_on: &|name| user.has_right(name, Right::Write),
    })
}
