//! What connections may do whose users may not do everything. Nobody else comes here: whoever may do everything, or must only give
//! the one password, is let through by the one check in front of each command.

use std::sync::Arc;

use super::{Security, filter};
use crate::acl::{self, Denied, LogEntry, Need, Right, User};
use crate::command::internal::{CommandError, CommandSpec, Runs, refusal_text};
use crate::config::Configuration;
use crate::engine::internal::{Binder, Engine, Reply, Request};
use crate::engine::{ClientId, PolicyField, TopicRequest};
use crate::net::connections::{Client, Connections};
use crate::net::log_limit::Said;
use crate::types::extras::{MAX_ENDED_IN, PREPARED};
use crate::types::{Args, JobId, Span, UnixMillis};

const SHARE_IS_FULL: &str = "ERR This user's share of the space for policies, bindings and schedules is full";

/// Outcomes record shorter queue names only, and no quota would count the others. This leaves room for `.dead` and `.check`.
const MAX_QUEUE_NAME: usize = MAX_ENDED_IN - 96;
const NAME_IS_TOO_LONG: &str = "ERR This user can write to queues with names of up to 4000 bytes";

/// What becomes of a command of a connection that may not do everything.
pub(in crate::net) enum Standing {
    /// It may do everything after all.
    Unrestricted,
    /// It may run this command, and the engine must be asked for no more than its queues.
    Restricted,
}

/// A request that its user may make.
pub(in crate::net) struct Authorized<'a> {
    pub(in crate::net) request: Request<'a>,
    /// If it lists rows of all queues: the right that a row needs, for [`Security::filter_reply`].
    pub(in crate::net) listing: Option<Right>,
}

/// Why a request does not reach the engine.
pub(in crate::net) enum Denial {
    /// The error that answers it.
    Error(Vec<u8>),
    /// It has a fencing token for a job that no node has. The engine would forward it unchecked.
    UnknownJob(JobId),
}

/// An HTTP request that was answered with 401 or 403.
pub(in crate::net) struct HttpDenial {
    pub(in crate::net) status: u16,
    /// Without the parts that may be arguments.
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
    /// Who is at the other end, if that is known: a user that has logged in, or the default user if it has no password.
    pub(super) fn user_of<'a>(&'a self, client: &'a Client) -> Option<&'a Arc<User>> {
        client.user().or_else(|| self.is_open.then(|| self.users.default_user()))
    }

    /// Judges a command, as far as its name and its words tell.
    #[cold]
    #[inline(never)]
    pub(in crate::net) fn check_command(
        &mut self,
        client: &mut Client,
        spec: &'static CommandSpec,
        args: &Args<'_>,
        now: UnixMillis,
    ) -> Result<Standing, CommandError> {
        let Some(user) = self.user_of(client).map(Arc::clone) else { return Err(CommandError::NoAuth) };
        if user.is_unrestricted() {
            // A connection that has proved nothing is judged anew when the default user changes.
            client.set_unrestricted();
            return Ok(Standing::Unrestricted);
        }
        let may = user.may_send(spec, args);
        may.map(|()| Standing::Restricted).map_err(|denied| self.deny_request(client, &user, denied, now))
    }

    /// Whether the commands of a client are checked. This is all that an unrestricted client pays.
    #[inline]
    pub(in crate::net) fn is_restricted(&self, client: &Client) -> bool {
        self.checks_permissions && !client.is_unrestricted()
    }

    /// Checks a request against the queues of its user, and returns what the engine may hear of it.
    pub(in crate::net) fn authorize<'a>(
        &mut self,
        client: &Client,
        mut request: Request<'a>,
        room: &'a mut Vec<Span>,
        engine: &Engine,
        now: UnixMillis,
    ) -> Result<Authorized<'a>, Denial> {
        if !self.is_restricted(client) {
            return Ok(Authorized { request, listing: None });
        }
        let listing = filter::listing(&request);
        let user =
            self.user_of(client).map(Arc::clone).ok_or_else(|| CommandError::NoAuth.text().to_vec())?;
        // A denial would tell that the job exists.
        acl::internal::needs(&request, &mut |need| {
            if let Need::Job(id, _) = need
                && engine.queue_of(&id).is_none()
                && self.judge_need(&user, &request, need, engine).is_err()
            {
                self.lookups.forget(&id);
            }
        });
        self.check_request(client, &request, engine, now)?;
        if user.has_all_queues() {
            return Ok(Authorized { request, listing });
        }
        self.restrict(&mut request, &user, engine);
        let is_own = |name: &[u8]| user.may(Need::Queue(name, Right::Both), |_| None).is_ok();
        if !engine.policies().is_within_share(&request, is_own) {
            return Err(Denial::Error(SHARE_IS_FULL.into()));
        }
        if let Request::Fenced(fenced, ..) = &request
            && self.lookups.queue_of(&fenced.id, engine).is_none()
        {
            return Err(Denial::UnknownJob(fenced.id));
        }
        let is_unknown = |id: &JobId| self.lookups.queue_of(id, engine).is_none();
        let request = filter::without_unknown_jobs(request, is_unknown, room)
            .map_err(|why| refusal_text(why).into_owned())?;
        Ok(Authorized { request, listing })
    }

    /// Limits a permitted request where it can reach jobs or queues that it does not name.
    fn restrict(&self, request: &mut Request<'_>, user: &User, engine: &Engine) {
        match request {
            // An outcome that does not tell its queue may be anybody's.
            Request::Show { id, .. } => {
                *id = id.filter(|id| user.may_read(engine.queue_of(id).unwrap_or(b"*")))
            }
            Request::WaitJob(wait, sight) if !user.may_read(b"*") => {
                let ids = wait.ids.iter().filter_map(|id| JobId::parse(id).ok());
                // A job whose holder is out of reach may be the user's own, and must not be reported as unknown.
                sight.hidden.extend(ids.filter(|id| {
                    self.lookups.queue_of(id, engine).is_none() && !self.lookups.may_be_out_of_reach(id)
                }));
                sight.payer = user.patterns().find(|name| engine.policies().has_tenant(name)).map(Into::into);
            }
            Request::Topic(TopicRequest::Bind { queue, .. }, binder) if !user.may_read(queue) => {
                *binder = Binder::Writer;
            }
            Request::Move { restriction, .. }
            | Request::Replay { restriction, .. }
            | Request::Order { restriction, .. } => {
                *restriction = Some(Box::new(user.restriction()));
            }
            _ => {}
        }
    }

    /// Whether the user of a client may make a request. A denial is logged.
    fn check_request(
        &mut self,
        client: &Client,
        request: &Request<'_>,
        engine: &Engine,
        now: UnixMillis,
    ) -> Result<(), Vec<u8>> {
        let user =
            self.user_of(client).map(Arc::clone).ok_or_else(|| CommandError::NoAuth.text().to_vec())?;
        self.judge(&user, request, engine)
            .map_err(|why| self.deny_request(client, &user, why, now).text().to_vec())?;
        let mut has_long_name = false;
        // A task keeps the name of its queue.
        let is_task =
            matches!(request, Request::Move { .. } | Request::Replay { .. } | Request::Order { .. });
        acl::internal::needs(request, &mut |need| {
            has_long_name |= matches!(need, Need::Queue(name, right) if name.len() > MAX_QUEUE_NAME && (is_task || right == Right::Write));
        });
        let only_removes =
            matches!(request, Request::Topic(TopicRequest::Unbind { .. }, _) | Request::Key(_));
        if has_long_name && !only_removes && !user.has_all_queues() {
            Err(NAME_IS_TOO_LONG.into())
        } else {
            Ok(())
        }
    }

    /// Whether a user has all that a request needs.
    pub(super) fn judge(&self, user: &User, request: &Request<'_>, engine: &Engine) -> Result<(), Denied> {
        if let Request::AddUnique(_) = request {
            // ACKJOB … THEN makes this request too.
            user.may_run_named("addjob")?;
        }
        let mut outcome = Ok(());
        acl::internal::needs(request, &mut |need: Need<'_>| {
            if outcome.is_ok() {
                outcome = self.judge_need(user, request, need, engine);
            }
        });
        outcome?;
        // What the request needs beyond that in the present state of the node.
        match request {
            Request::Cron(cron) => acl::schedule_of(cron)
                .and_then(|(name, right)| Some((engine.policies().queue_of_schedule(name)?, right)))
                .map_or(Ok(()), |(queue, right)| user.may(Need::Queue(&queue, right), |_| None)),
            Request::Topic(TopicRequest::Bind { topic, queue, .. }, _)
                if engine.policies().exposes_to_idle_delete(topic, queue) =>
            {
                user.may(Need::Queue(queue, Right::Both), |_| None)
            }
            _ => Ok(()),
        }
    }

    fn judge_need(
        &self,
        user: &User,
        request: &Request<'_>,
        need: Need<'_>,
        engine: &Engine,
    ) -> Result<(), Denied> {
        let queue_of = |id: &JobId| self.lookups.queue_of(id, engine).map(Into::into);
        user.may(need, queue_of).or_else(|denied| self.reconsider(user, request, need, denied, engine))
    }

    /// Grants a need that was denied if the state of the node shows that a smaller right is enough.
    fn reconsider(
        &self,
        user: &User,
        request: &Request<'_>,
        need: Need<'_>,
        denied: Denied,
        engine: &Engine,
    ) -> Result<(), Denied> {
        let may_write = |queue: &[u8]| user.may(Need::Queue(queue, Right::Write), |_| None).is_ok();
        let is_enough = match (request, need) {
            // Committing a prepared job completes adding it.
            // Without a replica, ENQUEUE can do nothing else.
            (Request::Enqueue { .. }, Need::Job(id, _)) => {
                self.lookups.queue_of(&id, engine).is_some_and(may_write)
                    && engine.job(&id).is_none_or(|job| job.extras.get(PREPARED).is_some())
            }
            // Dead letters go back to the queues that send theirs to this one. The engine checks each letter too, since
            // policies change, and letters can be moved.
            (Request::Move { from, .. }, Need::AllQueues) => {
                let mut senders = engine.stored().rows().filter(|row| {
                    *row.field == *PolicyField::DeadQueue.name().as_bytes() && row.value == Some(from)
                });
                from.strip_suffix(b".dead").is_none_or(may_write) && senders.all(|row| may_write(&row.queue))
            }
            _ => false,
        };
        if is_enough { Ok(()) } else { Err(denied) }
    }

    fn deny_request(
        &mut self,
        client: &Client,
        user: &User,
        denied: Denied,
        now: UnixMillis,
    ) -> CommandError {
        let (reason, object) = match &denied {
            Denied::Command(name) => ("command", name.as_bytes().to_vec()),
            Denied::Queue(name) => ("key", name.clone()),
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
        if let Some(unsaid) = self.log.due(Said::HttpDenied, now) {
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

    /// Users or the password have changed: all connections are judged anew. Those of users that are gone end. So do those
    /// that have lost a right while they wait, watch or hold commands that were judged by the old rights. Returns the
    /// requests that they withdraw.
    #[must_use]
    pub(in crate::net) fn recheck_connections(
        &mut self,
        earlier_default: &Arc<User>,
        config: &Configuration,
        connections: &mut Connections,
    ) -> Vec<ClientId> {
        self.configure(config, connections);
        let anybody = self.is_open.then(|| Arc::clone(self.users.default_user()));
        let mut withdrawn = Vec::new();
        for slot in connections.slots() {
            let client = connections.acting(slot);
            let earlier = client.user().cloned();
            let now = earlier.as_ref().map_or(anybody.as_ref(), |user| self.users.get(user.name()));
            let has_lost =
                now.is_none_or(|now| !now.has_kept_rights_of(earlier.as_ref().unwrap_or(earlier_default)));
            let is_midway = client.relies_on_earlier_checks();
            let is_outdated = |earlier| now.is_some_and(|now| !Arc::ptr_eq(now, earlier));
            let is_gone = earlier.as_ref().is_some_and(|earlier| {
                now.is_none() || client.is_login_provisional() && is_outdated(earlier)
            });
            client.set_user(earlier.and(now.cloned()));
            if is_gone || (has_lost && is_midway) {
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

    /// A reply with only what the user may see; `None` if it may see all of it.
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
            (Reply::Words(rows), Some(right)) => Some(filter::narrowed_rows(rows, user, right)),
            _ => filter::narrowed(reply, user, engine),
        }
    }
}
