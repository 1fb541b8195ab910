//! Decides whether clients must log in, and whether clients of other machines are refused. `net/security` checks the
//! logins themselves.

use std::sync::Arc;

use super::{Closing, Connections};
use crate::acl::User;
use crate::config::Configuration;

#[derive(Debug, Default)]
pub(super) struct Access {
    /// Whether clients must log in before they run commands.
    pub(super) demands_login: bool,
    /// Whether remote clients are refused, regardless of `bind`.
    pub(super) is_local_only: bool,
}

impl Connections {
    pub(in crate::net) fn set_demands_login(&mut self, demands_login: bool) {
        self.access.demands_login = demands_login;
    }

    /// Whether protected mode is in force because nothing restricts access: no password, user or specific `bind`.
    pub(in crate::net) fn is_protected(&self, config: &Configuration) -> bool {
        !self.access.demands_login && config.refuses_other_machines()
    }

    pub(in crate::net) fn is_http_protected(&self, config: &Configuration) -> bool {
        !self.access.demands_login && config.refuses_other_machines_over_http()
    }

    pub(in crate::net) fn set_local_only(&mut self, is_local_only: bool) {
        self.access.is_local_only = is_local_only;
    }

    /// Whether a client has yet to log in.
    pub(in crate::net) fn is_anonymous(&self, slot: u32) -> bool {
        self.access.demands_login
            && self.get(slot).is_some_and(|client| !client.authenticated && client.user().is_none())
    }

    /// Returns the users of all connections except the one in `slot` and those that are about to be closed.
    pub(in crate::net) fn other_users(&self, slot: u32) -> impl Iterator<Item = &Arc<User>> {
        let others =
            self.iter().filter(move |(other, client)| *other != slot && client.closing != Closing::Now);
        others.filter_map(|(_, client)| client.user())
    }
}
