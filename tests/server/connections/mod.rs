//! Client connections: the protocol, blocking, limits and disconnects.

pub mod commands;
pub mod disconnects;
pub mod interleaving;
pub mod isolation;
pub mod keepalive;
pub mod large_requests;
pub mod many_clients;
pub mod protocol;
pub mod transactions;
