//! The Rust client and its worker.

pub mod basics;
pub mod connection_limit;
pub mod deployments;
pub mod limits;
pub mod methods;
pub mod tls;
pub mod worker;
