//! Keeps the cluster bus from bypassing the clients' login.
//!
//! A member can fetch every job. So once clients must log in, `cluster-auth required` admits only nodes that prove who they
//! are, by the cluster secret or by a certificate. A node that can check neither *refuses all nodes*. Only a node on its own
//! may be in that state: a member refuses to start in it, and refuses the commands that lead to it.

use super::Security;
use crate::acl::Users;
use crate::config::{ClusterAuth, Configuration, TlsAuthClients, TlsCluster};
use crate::engine::{Engine, UsersChange};

/// Why a node refuses all nodes, with the remedies.
pub(in crate::net) const BUS_UNPROTECTED: &str = "clients must log in, but any node could join and read all jobs. Give all \
    nodes the same cluster-secret (docs/operations/security.md has the steps for running nodes), or set cluster-auth off \
    if only your nodes can reach the bus port";

const USERS_NOT_SHARED: &str = "this would restrict the default user on this node only, since nodes share their users only \
    with a cluster-secret and cluster-auth required. Set both on all nodes, or set cluster-auth off and change each node";

impl Security {
    /// Whether this node accepts no other node, because [`BUS_UNPROTECTED`].
    #[inline]
    pub(in crate::net) fn refuses_all_nodes(&self) -> bool {
        self.refuses_all_nodes
    }

    /// Whether this node would refuse all nodes under `config`, after `change`.
    pub(super) fn would_refuse_all_nodes(&self, config: &Configuration, change: &UsersChange) -> bool {
        let needs_certificate =
            config.port == 0 && config.tls_port != 0 && config.tls_auth_clients == TlsAuthClients::Yes;
        let needs_login =
            config.requirepass.bytes().is_some() || needs_certificate || !self.is_default_open_after(change);
        let checks_nodes = has_secret(config) || config.tls_cluster == TlsCluster::Yes;
        needs_login && config.cluster_auth == ClusterAuth::Required && !checks_nodes
    }

    /// Whether the default user may fetch all jobs without a password once `change` is made.
    fn is_default_open_after(&self, change: &UsersChange) -> bool {
        let (default, mut changed) = (self.users.default_user(), Users::default());
        let rules = change.set.get(default.name());
        if rules.is_none() && !change.removed.iter().any(|name| **name == *default.name()) {
            return default.is_open_to_all_jobs();
        }
        changed.adopt_user(default.name(), rules.map(|rules| &**rules));
        changed.default_user().is_open_to_all_jobs()
    }

    /// Refuses a configuration, together with a change of the users, under which a member could not talk to its cluster.
    pub(in crate::net) fn check_bus(
        &self,
        config: &Configuration,
        change: &UsersChange,
        engine: &Engine,
    ) -> Result<(), String> {
        if is_in_cluster(config, engine) && self.would_refuse_all_nodes(config, change) {
            return Err(format!("In a cluster, this is unsafe: {BUS_UNPROTECTED}"));
        }
        Ok(())
    }

    /// Refuses an ACL command that would require a login at this member, but not at the others.
    pub(in crate::net) fn check_reach(
        &self,
        change: &UsersChange,
        config: &Configuration,
        engine: &Engine,
    ) -> Result<(), String> {
        let is_local = match config.cluster_auth {
            ClusterAuth::Off => return Ok(()),
            ClusterAuth::Optional => true,
            ClusterAuth::Required => !has_secret(config),
        };
        let locks = self.users.default_user().is_open_to_all_jobs() && !self.is_default_open_after(change);
        if locks && is_local && is_in_cluster(config, engine) {
            Err(USERS_NOT_SHARED.to_owned())
        } else {
            Ok(())
        }
    }
}

fn has_secret(config: &Configuration) -> bool {
    // A secret file must not be empty.
    config.cluster_secret_file.is_some() || config.cluster_secret.secrets().next().is_some()
}

fn is_in_cluster(config: &Configuration, engine: &Engine) -> bool {
    !engine.is_alone() || !config.cluster_seeds.seeds().is_empty()
}
