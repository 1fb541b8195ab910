//! Logins: AUTH, and HELLO with a protocol version.
//!
//! A login is provisional while the node loads its AOF and cannot yet have heard of changes to the users from
//! other nodes. Its connection is closed if the user turns out to have changed. `slot` identifies the
//! client's connection.

use std::borrow::Cow;
use std::sync::Arc;

use super::Security;
use crate::acl::{User, Verified};
use crate::command::{CommandError, integer};
use crate::config::Configuration;
use crate::engine::Engine;
use crate::net::connections::{BAD_NAME, Cause, Connections};
use crate::net::log_limit::LogTopic;
use crate::resp::Protocol;
use crate::types::limits::is_client_name;
use crate::types::{Args, Millis};

/// The user name for a login that gives none.
const DEFAULT_USER: &[u8] = b"default";
const WRONG_PASS: &str = "WRONGPASS invalid username-password pair or user is disabled.";
const TENANT_FULL: &str =
    "ERR max number of clients reached for this tenant (tenant-max-connections of QCONF)";

/// The delay before a failed login is answered. The connection is blocked meanwhile, which limits it to four
/// guesses per second even with pipelining.
const FAILED_LOGIN_DELAY: Millis = Millis(250);

/// The validated options of a HELLO command.
#[derive(Debug, Default)]
struct Handshake {
    user: Option<Verified>,
    name: Option<Vec<u8>>,
}

impl Security {
    /// Runs `AUTH [user] password`. `is_provisional` is set while the users may be out of date.
    pub(in crate::net) fn auth(
        &mut self,
        slot: u32,
        args: &Args<'_>,
        connections: &mut Connections,
        engine: &Engine,
        config: &Configuration,
        is_provisional: bool,
    ) {
        let (user, password) = match args.len() {
            2 => (None, args.at(1)),
            3 => (Some(args.at(1)), args.at(2)),
            _ => return connections.refuse(slot, &CommandError::WrongArity("auth").text()),
        };
        let expected = config.requirepass.bytes();
        let name = user.unwrap_or(DEFAULT_USER);
        match self.users.verify(name, password, expected) {
            // `Anybody` means that the default user needs no password.
            Some(Verified::Anybody) if user.is_none() => {
                connections.refuse(slot, b"ERR Client sent AUTH, but no password is set");
            }
            Some(verified) if is_tenant_full(slot, &verified, connections, engine) => {
                self.refuse_after_delay(slot, TENANT_FULL.as_bytes().into(), connections)
            }
            // This includes `Anybody` with a user name, because client libraries send a name and a password
            // whenever the application has them.
            Some(verified) => {
                self.log_in(slot, verified, connections, is_provisional);
                connections.reply_ok(slot);
            }
            // Without users or a password there is nothing to guess, so the error is not delayed.
            None if !self.checks_permissions => connections.refuse(slot, WRONG_PASS.as_bytes()),
            None => {
                self.log_failed_login(slot, b"AUTH", name, connections);
                if name != DEFAULT_USER {
                    return self.refuse_password(slot, WRONG_PASS, connections, is_provisional);
                }
                // A failed login as the default user also ends the connection's earlier login.
                self.change_user(slot, None, connections);
                self.refuse_password(slot, "ERR invalid password", connections, is_provisional);
            }
        }
    }

    /// Runs HELLO with a protocol version, the handshake of Redis clients. The connection changes only if all
    /// options are valid.
    pub(in crate::net) fn handshake(
        &mut self,
        slot: u32,
        args: &Args<'_>,
        connections: &mut Connections,
        engine: &Engine,
        config: &Configuration,
        is_provisional: bool,
    ) {
        let protocol = match integer(args.at(1)) {
            Ok(2) => Protocol::Resp2,
            Ok(3) => Protocol::Resp3,
            Ok(_) => return connections.refuse(slot, b"NOPROTO unsupported protocol version"),
            Err(_) => {
                return connections.refuse(slot, b"ERR Protocol version is not an integer or out of range");
            }
        };
        match self.read_handshake(slot, args, connections, config) {
            Ok(Handshake { user: Some(user), .. }) if is_tenant_full(slot, &user, connections, engine) => {
                self.refuse_after_delay(slot, TENANT_FULL.as_bytes().into(), connections);
            }
            Ok(handshake) => {
                if let Some(verified) = handshake.user {
                    self.log_in(slot, verified, connections, is_provisional);
                }
                connections.greet(slot, protocol, handshake.name, engine.me());
            }
            Err(error) if error == WRONG_PASS.as_bytes() && self.checks_permissions => {
                self.refuse_password(slot, WRONG_PASS, connections, is_provisional);
            }
            Err(error) => connections.refuse(slot, &error),
        }
    }

    /// Parses the options of HELLO and verifies its credentials, without changing the connection. The error
    /// is the text of the reply.
    fn read_handshake(
        &mut self,
        slot: u32,
        args: &Args<'_>,
        connections: &mut Connections,
        config: &Configuration,
    ) -> Result<Handshake, Vec<u8>> {
        let mut handshake = Handshake::default();
        let mut credentials = None;
        let mut at = 2;
        while let Some(word) = args.get(at) {
            match (word.to_ascii_lowercase().as_slice(), args.get(at + 1), args.get(at + 2)) {
                (b"auth", Some(user), Some(password)) => {
                    credentials = Some((user, password));
                    at += 3;
                }
                (b"setname", Some(name), _) => {
                    handshake.name = Some(name.to_vec());
                    at += 2;
                }
                _ => return Err([b"ERR Syntax error in HELLO option '", word, b"'"].concat()),
            }
        }
        if let Some((user, password)) = credentials {
            let verified = self.users.verify(user, password, config.requirepass.bytes());
            if verified.is_none() {
                self.log_failed_login(slot, b"HELLO", user, connections);
            }
            handshake.user = Some(verified.ok_or_else(|| WRONG_PASS.as_bytes().to_vec())?);
        } else if connections.is_anonymous(slot) {
            return Err(NOAUTH_HELLO.to_vec());
        }
        match &handshake.name {
            Some(name) if !is_client_name(name) => Err(BAD_NAME.to_vec()),
            _ => Ok(handshake),
        }
    }

    fn log_in(&self, slot: u32, verified: Verified, connections: &mut Connections, is_provisional: bool) {
        connections.client_mut(slot).set_login_provisional(is_provisional);
        let user = match verified {
            // No password was checked, so a password that is set later must still be given.
            Verified::Anybody => None,
            Verified::User(user) => Some(user),
        };
        self.change_user(slot, user, connections);
    }

    /// Changes a connection's user, and ends the streams that the new one could not have started.
    fn change_user(&self, slot: u32, user: Option<Arc<User>>, connections: &mut Connections) {
        let client = connections.client_mut(slot);
        client.set_user(user);
        let may_run = |command| self.user_of(client).is_some_and(|user| user.may_run_named(command).is_ok());
        // Subscriptions need the permission for HELLO.
        let (may_monitor, may_subscribe) = (may_run("monitor") && self.is_operator(client), may_run("hello"));
        if !may_monitor {
            connections.end_monitoring(slot);
        }
        if !may_subscribe {
            connections.end_subscriptions(slot);
        }
    }

    fn log_failed_login(&mut self, slot: u32, command: &[u8], user: &[u8], connections: &mut Connections) {
        let now = connections.now();
        self.log_denial(connections.client_mut(slot), "auth", command.to_vec(), user.to_vec(), now);
    }

    /// Refuses a wrong password after a delay. While the users may be out of date, the error is LOADING, so that
    /// the client retries.
    fn refuse_password(
        &mut self,
        slot: u32,
        text: &'static str,
        connections: &mut Connections,
        is_provisional: bool,
    ) {
        if is_provisional {
            return self.refuse_after_delay(slot, CommandError::Loading.text(), connections);
        }
        self.refuse_after_delay(slot, text.as_bytes().into(), connections);
        if let Some(unsaid) = self.log.due(LogTopic::WrongPassword, connections.now()) {
            tracing::warn!(peer = %connections.client_mut(slot).peer(), unsaid, "A client gave a wrong password");
        }
    }

    /// Refuses a login after [`FAILED_LOGIN_DELAY`], so that retries cannot keep the server busy.
    fn refuse_after_delay(&mut self, slot: u32, text: Cow<'static, [u8]>, connections: &mut Connections) {
        let client = connections.client_mut(slot).block();
        self.refusals.push_back((connections.now() + FAILED_LOGIN_DELAY, client, text));
    }

    /// Answers the failed logins that have waited long enough.
    pub(in crate::net) fn answer_failed_logins(&mut self, connections: &mut Connections) {
        let now = connections.now();
        while let Some((_, client, text)) = self.refusals.pop_front_if(|(at, ..)| *at <= now) {
            connections.reply_failure(client, &text, Cause::default());
        }
    }
}

/// Whether any tenant of this user has reached its connection limit, not counting the connection in `slot`.
fn is_tenant_full(slot: u32, verified: &Verified, connections: &Connections, engine: &Engine) -> bool {
    let Verified::User(user) = verified else { return false };
    engine.connection_limits().filter(|(tenant, _)| user.belongs_to(tenant)).any(|(tenant, limit)| {
        connections.other_users(slot).filter(|user| user.belongs_to(tenant)).count() >= limit as usize
    })
}

const NOAUTH_HELLO: &[u8] = b"NOAUTH HELLO must be called with the client already authenticated, otherwise the \
    HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol \
    version at the same time";
