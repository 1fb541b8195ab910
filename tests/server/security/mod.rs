//! Users, permissions, TLS, secrets and protected mode.

pub mod acl;
pub mod acl_categories;
pub mod acl_cluster;
pub mod acl_file_edits;
pub mod acl_http;
pub mod attacks;
pub mod certificates;
pub mod declarations;
mod escaping;
pub mod hardened;
pub mod indirect_access;
mod misplaced_secrets;
pub mod password_leaks;
pub mod protected_bus;
mod remote_access;
mod required_logins;
mod restrictions;
pub mod secrets;
pub mod shared_limits;
mod tenant_permissions;
mod tenant_repeats;
pub mod tls;
pub mod topic_pauses;
mod unauthenticated;
