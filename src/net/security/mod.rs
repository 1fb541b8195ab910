//! Users, permissions and certificates.

mod acl;
mod audit;
pub(super) mod certificates;
pub(super) mod filter;
mod login;
mod lookups;
mod permissions;
pub(super) mod secrets;
mod users;
pub(in crate::net) use certificates::Certificates;
pub(in crate::net) use lookups::Lookups;
pub(in crate::net) use permissions::Standing;
