//! What connections may do whose users may not do everything. Nobody else comes here: whoever may do everything, or must only give
//! the one password, is let through by the one check in front of each command.

use std::sync::Arc;

use super::filter;
use crate::acl::{self, Denied, LogEntry, Need, Right, User};
use crate::command::internal::{CommandError, CommandSpec, refusal_text};
use crate::engine::internal::{Refusal, Reply, Request};
use crate::engine::{PolicyField, TopicRequest};
use crate::net::connections::Closing;
use crate::net::server::{Server, Waiting, without_waiting};
use crate::types::extras::{MAX_ENDED_IN, PREPARED};
use crate::types::{Args, JobId, Span};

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

impl Server {
    /// Who is at the other end, if that is known: a user that has logged in, or the default user if it has no password.
    pub(in crate::net) fn user_of(&self, slot: u32) -> Option<&Arc<User>> {
        let known = self.connections.get(slot).and_then(|client| client.about.user.as_ref());
        let open = || self.users.is_open(self.config.requirepass.bytes()).then(|| self.users.default_user());
        known.or_else(open)
    }

    /// Judges a command, as far as its name and its words tell.
    #[cold]
    #[inline(never)]
    pub(in crate::net) fn check_rights(
        &mut self,
        slot: u32,
        spec: &'static CommandSpec,
        args: &Args<'_>,
    ) -> Result<Standing, CommandError> {
        let Some(user) = self.user_of(slot).map(Arc::clone) else { return Err(CommandError::NoAuth) };
        if user.is_unrestricted() {
            // A connection that has proved nothing is judged anew when the default user changes.
            self.connections.acting(slot).authenticated = true;
            return Ok(Standing::Unrestricted);
        }
        let may = user.may_send(spec, args);
        may.map(|()| Standing::Restricted).map_err(|denied| self.deny_request(slot, &user, denied))
    }

    /// Whether the requests of a client are checked against its user's queues.
    pub(in crate::net) fn is_restricted(&mut self, slot: u32) -> bool {
        self.telemetry.needs_password && !self.connections.acting(slot).authenticated
    }

    /// Hands a request to the engine if it asks for no more than the user's queues.
    #[cold]
    #[inline(never)]
    pub(in crate::net) fn ask_within_limits(&mut self, slot: u32, request: Request<'_>, waiting: Waiting) {
        let is_restricted = self.is_restricted(slot);
        let mut room = Vec::new();
        let request =
            match if is_restricted { self.within_limits(slot, request, &mut room) } else { Ok(request) } {
                Ok(request) => request,
                Err(text) => return self.refuse(slot, &text),
            };
        self.listing = filter::listing(&request).filter(|_| is_restricted);
        self.ask_engine(slot, if waiting == Waiting::Forbidden { without_waiting(request) } else { request });
        self.listing = None;
    }

    /// What the engine may hear of a request, or the error that answers it.
    fn within_limits<'a>(
        &mut self,
        slot: u32,
        mut request: Request<'a>,
        room: &'a mut Vec<Span>,
    ) -> Result<Request<'a>, Vec<u8>> {
        let user = self.user_of(slot).map(Arc::clone).ok_or_else(|| CommandError::NoAuth.text().to_vec())?;
        // A denial would tell that the job exists.
        acl::internal::needs(&request, &mut |need| {
            if let Need::Job(id, _) = need
                && self.engine.queue_of(&id).is_none()
                && self.judge_need(&user, &request, need).is_err()
            {
                self.lookups.forget(&id);
            }
        });
        self.authorize(slot, &request)?;
        if user.has_all_queues() {
            return Ok(request);
        }
        let is_own = |name: &[u8]| user.may(Need::Queue(name, Right::Both), |_| None).is_ok();
        if !self.engine.policies().is_within_share(&request, is_own) {
            return Err(SHARE_IS_FULL.into());
        }
        if let Request::Show { id, .. } = &mut request {
            // A trace that does not tell its queue may be anybody's.
            *id = id.filter(|id| user.may_read(self.engine.queue_of(id).unwrap_or(b"*")));
        }
        if let Request::Fenced(fenced, _) = &request
            && self.lookups.queue_of(&fenced.id, &self.engine).is_none()
        {
            return Err(refusal_text(self.refusal_of_token(fenced.id)).into_owned());
        }
        let is_unknown = |id: &JobId| self.lookups.queue_of(id, &self.engine).is_none();
        filter::without_unknown_jobs(request, is_unknown, room).map_err(|why| refusal_text(why).into_owned())
    }

    /// Whether the user of a client may make a request. A denial is logged.
    pub(in crate::net) fn authorize(&mut self, slot: u32, request: &Request<'_>) -> Result<(), Vec<u8>> {
        let user = self.user_of(slot).map(Arc::clone).ok_or_else(|| CommandError::NoAuth.text().to_vec())?;
        self.judge(&user, request).map_err(|why| self.deny_request(slot, &user, why).text().to_vec())?;
        let mut has_long_name = false;
        acl::internal::needs(request, &mut |need| {
            has_long_name |= matches!(need, Need::Queue(name, Right::Write) if name.len() > MAX_QUEUE_NAME);
        });
        let only_removes = matches!(request, Request::Topic(TopicRequest::Unbind { .. }) | Request::Key(_));
        if has_long_name && !only_removes && !user.has_all_queues() {
            Err(NAME_IS_TOO_LONG.into())
        } else {
            Ok(())
        }
    }

    /// Why a command with a token fails for a job that no node has. The engine would forward the command unchecked.
    fn refusal_of_token(&mut self, id: JobId) -> Refusal {
        match self.query(Request::Working { id: Some(id), lease: None, progress: None }) {
            Some(Reply::Refused(Refusal::Cancelled)) => Refusal::Cancelled,
            _ => Refusal::Stale,
        }
    }

    /// Whether a user has all that a request needs.
    pub(in crate::net) fn judge(&self, user: &User, request: &Request<'_>) -> Result<(), Denied> {
        if let Request::AddUnique(_) = request {
            // ACKJOB … THEN makes this request too.
            user.may_run_named("addjob")?;
        }
        let mut outcome = Ok(());
        acl::internal::needs(request, &mut |need: Need<'_>| {
            if outcome.is_ok() {
                outcome = self.judge_need(user, request, need);
            }
        });
        outcome?;
        let Request::Cron(cron) = request else { return Ok(()) };
        let present = acl::schedule_of(cron)
            .and_then(|(name, right)| Some((self.engine.policies().queue_of_schedule(name)?, right)));
        present.map_or(Ok(()), |(queue, right)| user.may(Need::Queue(&queue, right), |_| None))
    }

    fn judge_need(&self, user: &User, request: &Request<'_>, need: Need<'_>) -> Result<(), Denied> {
        let queue_of = |id: &JobId| self.lookups.queue_of(id, &self.engine).map(Into::into);
        user.may(need, queue_of).or_else(|denied| self.reconsider(user, request, need, denied))
    }

    /// Grants a need that was denied if the state of the node shows that a smaller right is enough.
    fn reconsider(
        &self,
        user: &User,
        request: &Request<'_>,
        need: Need<'_>,
        denied: Denied,
    ) -> Result<(), Denied> {
        let may_write = |queue: &[u8]| user.may(Need::Queue(queue, Right::Write), |_| None).is_ok();
        let is_enough = match (request, need) {
            // Committing a prepared job completes adding it.
            // Without a replica, ENQUEUE can do nothing else.
            (Request::Enqueue { .. }, Need::Job(id, _)) => {
                self.lookups.queue_of(&id, &self.engine).is_some_and(may_write)
                    && self.engine.job(&id).is_none_or(|job| job.extras.get(PREPARED).is_some())
            }
            // Dead letters go back to the queues that send theirs to this one.
            (Request::Move { from, .. }, Need::AllQueues) => {
                let mut senders = self.engine.stored().rows().filter(|row| {
                    *row.field == *PolicyField::DeadQueue.name().as_bytes() && row.value == Some(from)
                });
                from.strip_suffix(b".dead").is_none_or(may_write) && senders.all(|row| may_write(&row.queue))
            }
            _ => false,
        };
        if is_enough { Ok(()) } else { Err(denied) }
    }

    fn deny_request(&mut self, slot: u32, user: &User, denied: Denied) -> CommandError {
        let (reason, object) = match &denied {
            Denied::Command(name) => ("command", name.as_bytes().to_vec()),
            Denied::Queue(name) => ("key", name.clone()),
            Denied::AllQueues | Denied::Operator => ("key", b"*".to_vec()),
        };
        self.log_denial(slot, reason, object, user.name().to_vec());
        CommandError::NoPermission(denied.text(user))
    }

    pub(in crate::net) fn log_denial(
        &mut self,
        slot: u32,
        reason: &'static str,
        object: Vec<u8>,
        username: Vec<u8>,
    ) {
        let peer = self.connections.acting(slot).about.peer.clone();
        self.users.log(LogEntry { count: 1, reason, object, username, peer, at: self.reactor.now() });
    }

    /// Users or the password have changed: all connections are judged anew. Those of users that are gone end. So do those
    /// that have lost a right while they wait, watch or hold commands that were judged by the old rights.
    pub(in crate::net) fn rights_changed(&mut self, earlier_default: &Arc<User>) {
        self.telemetry.has_users = self.users.are_told();
        self.telemetry.configure(&self.config);
        self.configure_http();
        let anybody = self
            .users
            .is_open(self.config.requirepass.bytes())
            .then(|| Arc::clone(self.users.default_user()));
        for slot in self.connections.slots() {
            let client = self.connections.acting(slot);
            let earlier = client.about.user.clone();
            let now = earlier.as_ref().map_or(anybody.as_ref(), |user| self.users.get(user.name()));
            let has_lost =
                now.is_none_or(|now| !now.has_kept_rights_of(earlier.as_ref().unwrap_or(earlier_default)));
            let holds_commands = client.about.transaction.is_some() || !client.about.executing.is_empty();
            let is_midway = client.blocked || client.is_monitor || holds_commands;
            let is_outdated = |earlier| now.is_some_and(|now| !Arc::ptr_eq(now, earlier));
            let is_gone = earlier.as_ref().is_some_and(|earlier| {
                now.is_none() || client.about.is_login_provisional && is_outdated(earlier)
            });
            client.about.user = earlier.and(now.cloned());
            client.authenticated = client.about.user.as_ref().is_some_and(|user| user.is_unrestricted());
            if is_gone || (has_lost && is_midway) {
                self.connections.monitors.retain(|monitor| *monitor != slot);
                self.withdraw(slot);
                self.connections.close(slot, Closing::AfterReply);
            }
        }
    }
}
