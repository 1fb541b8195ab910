//! Limits and defaults that several modules need. A constant with a single user is defined next to that user.

use super::Millis;

/// Longest argument of a request, and so the longest queue name or job body: 512 MiB.
pub const MAX_BULK_LEN: usize = 512 * 1024 * 1024;

/// The maximum number of arguments of one request.
pub const MAX_ARGS: usize = 1_048_576;

/// The maximum length of an inline request or a length line, in bytes, without the line feed.
pub const MAX_LINE_LEN: usize = 65_536;

/// Unparsed input one client may have pending before it is closed: 1 GiB.
pub const MAX_QUERY_BUFFER: usize = 1024 * 1024 * 1024;

/// Longest password.
pub const MAX_PASSWORD_LEN: usize = 512;

/// Longest retry period that is chosen by default: five minutes.
pub const DEFAULT_RETRY_MAX: Millis = Millis(300_000);
/// How the key of a job with ONCE begins. The token follows.
pub const ONCE_KEY_PREFIX: &[u8] = b"disque-once:";
/// For how long a job with ONCE is recognized, unless it has a WINDOW.
pub const ONCE_WINDOW: Millis = Millis(120_000);
/// How the key of a job with RERUN begins if another job has the key that follows.
pub const SECOND_RUN_KEY_PREFIX: &[u8] = b"disque-rerun:1:";

/// The default number of replicas, if the cluster is large enough.
pub const DEFAULT_REPLICATE_MAX: u16 = 3;

/// The maximum TTL: 2³¹ − 1 seconds, or 68 years. Longer ones are capped, because RC1 stores the expiry as
/// Unix seconds in 32 bits, which would wrap.
#[cfg_attr(not(feature = "internals"), expect(dead_code))]
pub const MAX_TTL: Millis = super::Span32::MAX;

/// The offset of the cluster bus port from the client port.
pub const BUS_PORT_OFFSET: u16 = 10_000;

/// The highest client port for which the default bus port is valid.
pub const MAX_CLIENT_PORT: u16 = 65_535 - BUS_PORT_OFFSET;

/// Whether `name` is a valid name for a client connection: printable ASCII without spaces.
pub fn is_client_name(name: &[u8]) -> bool {
    name.iter().all(|b| (b'!'..=b'~').contains(b))
}

/// How long ACKJOB … THEN stays safe to repeat, even if the successor has already ended.
pub(crate) const THEN_REPEATABLE: Millis = Millis(600_000);

/// The window of the keys of an ADDJOBS that names none. It outlasts the default retries of a task that adds the batch.
#[cfg(feature = "server")]
pub(crate) const BATCH_KEY_WINDOW: Millis = Millis(3 * 3_600_000);

/// The job that ACKJOB … THEN adds needs a deduplication key. If it has none, its key is this text followed
/// by the ID of the acknowledged job.
#[cfg(feature = "server")]
pub(crate) const THEN_KEY_PREFIX: &str = "after ";

/// The default of `cluster-restart-hold`.
pub(crate) const DEFAULT_RESTART_HOLD: Millis = Millis(60_000);

/// The default of `cluster-takeover-timeout`.
pub(crate) const DEFAULT_TAKEOVER_TIMEOUT: Millis = Millis(2000);

/// How long a job may lack a confirmed replica before it is reported as under-replicated.
pub(crate) const TIME_TO_CONFIRM: Millis = Millis(750);
