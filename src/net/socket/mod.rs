//! Listeners and byte streams, plain or with TLS.

pub(super) mod listener;
pub(super) mod stream;
pub(super) mod tls;
