//! Who sends a request: the user that its `Authorization` names and proves, and what that user may see.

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
}

/// Somebody who may come in.
pub(super) struct Caller {
    pub(super) user: Arc<User>,
    /// What proved it; `None` for the default user if that needs no password.
    pub(super) password: Option<Vec<u8>>,
    /// Whether it came as a bearer token, which no browser sends by itself.
    pub(super) is_bearer: bool,
    pub(super) peer: SocketAddr,
}

impl Authenticator {
    /// Who asks; `None` if the request proves nothing and must.
    ///
    /// HTTP basic brings user and password; a name that no user has means the default user. A bearer token is `user:password`,
    /// or the password of the default user.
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

    /// The user that a request claims to be. It is always one that exists, so no part of a password.
    pub(super) fn claimed_user(&self, request: &Request) -> Vec<u8> {
        let (token, is_bearer) = request.header("authorization").and_then(token).unwrap_or_default();
        self.credentials(&token, is_bearer).0.to_vec()
    }

    /// The user and the password in a token.
    fn credentials<'a>(&self, token: &'a [u8], is_bearer: bool) -> (&'a [u8], &'a [u8]) {
        match token.iter().position(|byte| *byte == b':').map(|at| (&token[..at], &token[at + 1..])) {
            Some((name, password)) if self.users.get(name).is_some() => (name, password),
            Some((_, password)) if !is_bearer => (b"default", password),
            _ => (b"default", token),
        }
    }
}

/// What the field brings, and whether it is a bearer token.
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
    /// Refuses what the user could not learn by this command, either.
    pub(super) fn check_command(&self, name: &str) -> Result<(), Response> {
        self.user.may_run_named(name).map_err(|denied| Response::text(403, denied.text(&self.user) + "\n"))
    }

    /// Refuses a look at a queue that is not the user's; `None` stands for all queues.
    pub(super) fn check_queue(&self, queue: Option<&[u8]>) -> Result<(), Response> {
        match queue {
            _ if self.user.may_read(queue.unwrap_or(b"*")) => Ok(()),
            Some(_) => Err(Response::text(403, "the user has no right to this queue\n")),
            None => {
                Err(Response::text(403, "this is about all queues, and the user has a right to some only\n"))
            }
        }
    }

    /// Whether the user may see a job or a completion record.
    pub(super) fn sees(&self, found: &FoundJob<'_>) -> bool {
        self.user.may_read(queue_of(found).unwrap_or(b"*"))
    }

    /// Returns whether the user may run a command that changes a queue or a schedule with this name.
    pub(super) fn may_change(&self, name: &[u8], command: &str) -> bool {
        self.user.may_run_named(command).is_ok()
            && self.user.may(Need::Queue(name, Right::Both), |_| None).is_ok()
    }

    /// Returns which actions the dashboard offers on a queue and its jobs. `*` stands for all queues.
    pub(super) fn actions_on(&self, queue: &[u8]) -> Value {
        let may = |command| self.may_change(queue, command);
        json!({ "queue": may("enqueue"), "end": may("cancel"), "pause": may("pause"), "set_policy": may("qconf|set") })
    }

    /// Returns the actions on a job. Those on a dead letter name the queue that it comes from.
    pub(super) fn actions_on_job(&self, found: &FoundJob<'_>) -> Value {
        let mut metadata = Pairs::new(found.job.extras.get(DEAD_LETTER).unwrap_or_default());
        self.actions_on(
            metadata.find(|(name, _)| *name == b"from").map_or(&found.job.queue, |(_, queue)| queue),
        )
    }

    /// Whether the user has the queue permissions for an engine request that names no job.
    pub(super) fn may(&self, request: &engine::internal::Request<'_>) -> bool {
        let mut is_allowed = true;
        acl::internal::needs(request, &mut |need| is_allowed &= self.user.may(need, |_| None).is_ok());
        is_allowed
    }
}

/// The queue of a job, or of a completion record that names one.
pub(super) fn queue_of<'a>(found: &'a FoundJob<'_>) -> Option<&'a [u8]> {
    let extras = &found.job.extras;
    if extras.get(ENDED).is_some() { extras.get(ENDED_IN) } else { Some(&found.job.queue) }
}
