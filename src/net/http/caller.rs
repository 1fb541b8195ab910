//! Authenticates a request by its `Authorization` header, and checks the user's permissions.
//!
//! In permission checks, the queue name `*` stands for all queues.

use std::net::SocketAddr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::request::Request;
use super::response::Response;
use crate::acl::{self, Need, Right, User, Users, Verified};
use crate::engine;
use crate::types::FoundJob;
use crate::types::extras::{DEAD_LETTER, ENDED, ENDED_IN, Pairs};

/// The users and the password, as the event loop last published them.
#[derive(Default)]
pub(super) struct Authenticator {
    pub(super) users: Users,
    pub(super) requirepass: Option<Vec<u8>>,
    /// Other machines are refused until there is a user or a password.
    pub(super) is_local_only: bool,
    /// Protected mode refuses the clients of other machines, so no path may show them jobs or queues either.
    pub(super) is_protected: bool,
}

/// The authenticated sender of a request.
pub(super) struct Caller {
    pub(super) user: Arc<User>,
    /// The verified password. `None` for the default user if it needs no password.
    pub(super) password: Option<Vec<u8>>,
    /// Whether the credentials were a bearer token, which browsers never send automatically.
    pub(super) is_bearer: bool,
    pub(super) peer: SocketAddr,
}

impl Authenticator {
    /// Authenticates a request. Returns `None` if it is refused, for example for missing or wrong credentials.
    ///
    /// HTTP Basic carries a user name and a password; an unknown name means the default user. A bearer token is
    /// `user:password`, or the password of the default user.
    pub(super) fn caller(&self, request: &Request, peer: SocketAddr) -> Option<Caller> {
        if self.is_local_only && !peer.ip().to_canonical().is_loopback() {
            return None;
        }
        let requirepass = self.requirepass.as_deref();
        let Some((token, is_bearer)) = request.header("authorization").and_then(token) else {
            let user = Arc::clone(self.users.default_user());
            return self.users.is_open(requirepass).then_some(Caller {
                user,
                password: None,
                is_bearer: false,
                peer,
            });
        };
        let (name, password) = self.credentials(&token, is_bearer);
        let (user, password) = match self.users.verify(name, password, requirepass)? {
            Verified::User(user) => (user, Some(password.to_vec())),
            Verified::Anybody => (Arc::clone(self.users.default_user()), None),
        };
        Some(Caller { user, password, is_bearer, peer })
    }

    /// Whether protected mode refuses a caller: one of another machine who has proved no password.
    pub(super) fn shuts_out(&self, caller: &Caller) -> bool {
        self.is_protected && caller.user.needs_no_password() && !caller.peer.ip().to_canonical().is_loopback()
    }

    /// Returns the user name that a request claims, for the log. The result is always the name of an existing user, so
    /// it cannot leak part of a password.
    pub(super) fn claimed_user(&self, request: &Request) -> Vec<u8> {
        let (token, is_bearer) = request.header("authorization").and_then(token).unwrap_or_default();
        self.credentials(&token, is_bearer).0.to_vec()
    }

    /// Splits a token into user name and password.
    fn credentials<'a>(&self, token: &'a [u8], is_bearer: bool) -> (&'a [u8], &'a [u8]) {
        match token.iter().position(|byte| *byte == b':').map(|at| (&token[..at], &token[at + 1..])) {
            Some((name, password)) if self.users.get(name).is_some() => (name, password),
            Some((_, password)) if !is_bearer => (b"default", password),
            _ => (b"default", token),
        }
    }
}

/// Parses an `Authorization` header. Returns its credentials, and whether they are a bearer token.
fn token(field: &[u8]) -> Option<(Vec<u8>, bool)> {
    let split = field.iter().position(|byte| *byte == b' ')?;
    let rest = field[split..].trim_ascii();
    match field[..split].to_ascii_lowercase().as_slice() {
        b"bearer" => Some((rest.to_vec(), true)),
        b"basic" => Some((STANDARD.decode(rest).ok()?, false)),
        _ => None,
    }
}

impl Caller {
    /// Returns 403 unless the user may run the command `name`. A view needs the permission for the command that shows
    /// the same data.
    pub(super) fn check_command(&self, name: &str) -> Result<(), Response> {
        self.user.may_run_named(name).map_err(|denied| Response::text(403, denied.text(&self.user) + "\n"))
    }

    /// Returns 403 unless the user may read the queue. `None` stands for all queues.
    pub(super) fn check_queue(&self, queue: Option<&[u8]>) -> Result<(), Response> {
        match queue {
            _ if self.user.may_read(queue.unwrap_or(b"*")) => Ok(()),
            Some(_) => Err(Response::text(403, "the user has no right to this queue\n")),
            None => {
                Err(Response::text(403, "this is about all queues, and the user has a right to some only\n"))
            }
        }
    }

    /// Whether the user may see a job or a completion record. A record that names no queue needs the permission for
    /// all queues.
    pub(super) fn sees(&self, found: &FoundJob<'_>) -> bool {
        self.user.may_read(queue_of(found).unwrap_or(b"*"))
    }

    /// Returns whether the user may run a command that changes a queue or a schedule with this name.
    pub(super) fn may_change(&self, name: &[u8], command: &str) -> bool {
        // The closure would look up the queue of a job, but this check names no job.
        self.user.may_run_named(command).is_ok()
            && self.user.may(Need::Queue(name, Right::Both), |_| None).is_ok()
    }

    /// Returns which actions the dashboard offers on a queue and its jobs. `*` stands for all queues.
    pub(super) fn actions_on(&self, queue: &[u8]) -> Value {
        let may = |command| self.may_change(queue, command);
        json!({ "queue": may("enqueue"), "end": may("cancel"), "pause": may("pause") })
    }

    /// Returns the actions that the dashboard offers on a job. For a dead letter, the permissions on its source queue
    /// apply.
    pub(super) fn actions_on_job(&self, found: &FoundJob<'_>) -> Value {
        self.actions_on(source_queue_of(found))
    }

    /// Whether the user has the queue permissions for an engine request that names no job.
    pub(super) fn may(&self, request: &engine::Request<'_>) -> bool {
        let mut is_allowed = true;
        acl::needs(request, &mut |need| is_allowed &= self.user.may(need, |_| None).is_ok());
        is_allowed
    }
}

/// The queue of a job, or of a completion record that names one.
pub(super) fn queue_of<'a>(found: &'a FoundJob<'_>) -> Option<&'a [u8]> {
    let extras = &found.job.extras;
    // Only a completion record has the field `ENDED`.
    if extras.get(ENDED).is_some() { extras.get(ENDED_IN) } else { Some(&found.job.queue) }
}

/// The queue that a dead letter came from, or the queue of any other job.
pub(super) fn source_queue_of<'a>(found: &'a FoundJob<'_>) -> &'a [u8] {
    let mut metadata = Pairs::new(found.job.extras.get(DEAD_LETTER).unwrap_or_default());
    metadata.find(|(name, _)| *name == b"from").map_or(&found.job.queue, |(_, queue)| queue)
}
