//! What the server calls to keep `nodes.conf` and its users up to date without a copy of all policies.

use super::Engine;
use super::store::policy::map::Cursor;
use super::store::policy::users::ChangedUser;
use crate::bus::NodesConf;
use crate::types::policy::RowRef;

/// The node table without policies and users.
pub(crate) fn node_table(engine: &Engine) -> NodesConf {
    engine.store.node_table()
}

/// All policies and users.
pub(crate) fn rows(engine: &Engine) -> impl Iterator<Item = RowRef<'_>> {
    engine.store.policy_rows()
}

/// A number that changes when the stored rows and their changes are no longer right.
pub(crate) fn replacements(engine: &Engine) -> u64 {
    engine.store.storing_policies.replacements
}

/// The users that have changed since the last call. The first call has all.
pub(crate) fn take_changed_users(engine: &mut Engine) -> Vec<ChangedUser> {
    engine.store.users.take_changed()
}

/// A visit of [`rows`] in pieces, between which the engine may take steps.
#[derive(Debug, Default)]
pub(crate) struct RowWalk {
    policies: Cursor,
    users: Cursor,
}

impl RowWalk {
    /// Shows the next piece. False if none follows.
    pub(crate) fn go_on(&mut self, engine: &Engine, mut visit: impl FnMut(RowRef<'_>)) -> bool {
        engine.store.queues.policies.visit_piece(&mut self.policies, &mut visit)
            || engine.store.users.visit_piece(&mut self.users, &mut visit)
    }
}
