//! Authentication and authorization: users, permissions, logins, the audit log and certificates.
//!
//! * `login.rs`: AUTH and HELLO;
//! * `bus.rs`: whether other nodes may join, given that clients must log in;
//! * `permissions.rs`, `filter.rs` and `lookups.rs`: the requests and replies of restricted users;
//! * `users.rs` and `acl.rs`: where users come from, and the ACL command, with SAVE and LOAD in `saving.rs`;
//! * `redaction.rs`: the secrets in a CONFIG SET that is refused;
//! * `start.rs`: what a start and its check share;
//! * `secrets.rs`, `certificates/` and `audit.rs`: the files of the operator.

mod acl;
mod audit;
mod bus;
pub(super) mod certificates;
pub(super) mod filter;
mod login;
mod lookups;
mod permissions;
mod redaction;
mod saving;
pub(super) mod secrets;
mod start;
mod users;

use std::borrow::Cow;
use std::collections::VecDeque;
use std::fs::File;
use std::rc::Rc;

use super::connections::Connections;
use super::log_limit::LogLimit;
use super::socket::tls::Acceptor;
use crate::acl::Users;
use crate::command::CommandTable;
use crate::config::Configuration;
use crate::engine::{ClientId, UsersChange};
use crate::types::UnixMillis;
use certificates::Certificates;
use lookups::Lookups;
use saving::Saving;
use users::Revocations;

pub(super) use acl::AclChange;
pub(super) use bus::BUS_UNPROTECTED;
pub(in crate::net) use certificates::Expiry;
pub(super) use certificates::HttpTls;
pub(super) use lookups::HeldCommand;
pub(super) use permissions::{Access, Authorized, Denial, HttpDenial};
pub(super) use redaction::with_shown_args;
pub(super) use saving::{SaveStep, TABLE_NOT_SAVED, remove_interrupted_save};

/// Owns the users, the permission checks, the audit log and the certificates.
pub(in crate::net) struct Security {
    /// The command table, after `rename-command` has been applied.
    commands: CommandTable,
    users: Users,
    /// The engine's version number of the users that `users` reflects.
    users_version: u64,
    /// Whether there is a password or a user, so that permissions are checked at all.
    checks_permissions: bool,
    /// Whether a connection that has not logged in is the default user.
    is_open: bool,
    refuses_all_nodes: bool,
    /// What the start's edits of `aclfile` take away, until this node has caught up with the others.
    revocations: Option<Revocations>,
    /// Whether `aclfile` defined no user when it was last read.
    has_empty_file: bool,
    saving: Saving,
    /// The failed logins that wait for their delayed error. All have the same delay, so the queue is sorted by due
    /// time.
    refusals: VecDeque<(UnixMillis, ClientId, Cow<'static, [u8]>)>,
    lookups: Lookups,
    /// The open `audit-log` file.
    audit: Option<File>,
    certificates: Certificates,
    log: LogLimit,
}

impl Security {
    /// Creates the state without users. [`Security::adopt_users`] must follow before a client is served.
    pub(in crate::net) fn new(commands: CommandTable, acceptor: Option<Rc<Acceptor>>) -> Security {
        Security {
            commands,
            users: Users::default(),
            users_version: 0,
            checks_permissions: true,
            is_open: false,
            refuses_all_nodes: false,
            revocations: None,
            has_empty_file: false,
            saving: Saving::default(),
            refusals: VecDeque::new(),
            lookups: Lookups::default(),
            audit: None,
            certificates: Certificates::new(acceptor),
            log: LogLimit::default(),
        }
    }

    /// Recomputes whether logins are required and remote clients and other nodes are allowed. Call this when the
    /// users or the configuration change.
    pub(in crate::net) fn configure(&mut self, config: &Configuration, connections: &mut Connections) {
        let password = config.requirepass.bytes();
        // `are_told` is true once any user was added or changed.
        self.checks_permissions = self.users.are_told() || password.is_some();
        self.is_open = self.users.is_open(password);
        self.refuses_all_nodes = self.would_refuse_all_nodes(config, &UsersChange::default());
        connections.set_demands_login(self.checks_permissions && !self.is_open);
        connections.set_local_only(self.is_local_only(config));
    }

    /// Whether protected mode applies regardless of `bind`: an `aclfile` is configured, but there are no users yet.
    pub(in crate::net) fn is_local_only(&self, config: &Configuration) -> bool {
        self.has_empty_file && !self.checks_permissions && config.protected_mode
    }

    #[inline]
    pub(in crate::net) fn commands(&self) -> &CommandTable {
        &self.commands
    }

    pub(in crate::net) fn users(&self) -> &Users {
        &self.users
    }

    /// Returns when the event loop must next call this module. Time 0 means at once.
    pub(in crate::net) fn next_deadline(&self, config: &Configuration) -> Option<UnixMillis> {
        let refusal = self.refusals.front().map(|(at, ..)| *at);
        let saving = self.saving.next_deadline();
        [refusal, saving, self.lookups.next_deadline(), self.next_certificate_check(config)]
            .into_iter()
            .flatten()
            .min()
    }
}
