//! Listeners and byte streams, plain or with TLS.

mod diagnostics;
pub(super) mod listener;
pub(super) mod stream;
pub(super) mod tls;
