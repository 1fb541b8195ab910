//! Queries the operating system for this process's resource usage and limits, and raises the limit of open files.

use std::fs;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage, setrlimit};
use nix::sys::time::TimeValLike as _;

use crate::disk::memory_limit;
use crate::types::NodeSet;

/// Descriptors that are not client connections: listeners, log, node table, epoll, HTTP with its listeners, and two links
/// for each other node of the largest cluster.
const RESERVED_DESCRIPTORS: u64 = 64 + HTTP_DESCRIPTORS + 2 * NodeSet::CAPACITY as u64;
const HTTP_DESCRIPTORS: u64 = 48;
/// The most descriptors that keep segments open.
const MAX_SPARE_DESCRIPTORS: u64 = 1 << 16;

/// The descriptors that `maxclients` and the reserved ones need.
static NEEDED_DESCRIPTORS: AtomicU64 = AtomicU64::new(0);

/// Returns the CPU time used, in microseconds: system time, then user time.
pub(crate) fn cpu_micros() -> (u64, u64) {
    match getrusage(UsageWho::RUSAGE_SELF) {
        Ok(usage) => {
            (usage.system_time().num_microseconds() as u64, usage.user_time().num_microseconds() as u64)
        }
        Err(_) => (0, 0),
    }
}

/// Returns the resident memory in bytes, or 0 if the system does not report it.
pub(crate) fn resident_bytes() -> u64 {
    // The event loop asks ten times a second, so the file stays open.
    static STATUS: LazyLock<Option<fs::File>> = LazyLock::new(|| fs::File::open("/proc/self/status").ok());
    let mut buffer = [0; 8192];
    let len = STATUS.as_ref().and_then(|file| file.read_at(&mut buffer, 0).ok()).unwrap_or(0);
    let status = String::from_utf8_lossy(&buffer[..len]);
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.split_whitespace().next()).and_then(|kib| kib.parse::<u64>().ok());
    kib.unwrap_or(0) * 1024
}

/// Warns if `maxmemory` exceeds the memory that the process may use, because the system would then kill it without
/// notice.
pub(crate) fn warn_of_memory_limit(maxmemory: u64) {
    if let Some(limit) = memory_limit(Path::new("/")).filter(|limit| maxmemory > limit.bytes) {
        tracing::warn!(
            maxmemory,
            limit = limit.bytes,
            advised = limit.bytes / 3 * 2,
            "maxmemory is more than {} has: the system will kill the server before it refuses jobs. Set two thirds of the \
             limit at the most",
            limit.of
        );
    }
}

/// System name, release and machine.
pub(crate) fn os_name() -> String {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    format!("{} {} {}", std::env::consts::OS, release.trim(), std::env::consts::ARCH)
}

/// Raises the limit of open files so that `maxclients` connections fit, and returns how many do. Never lowers the hard
/// limit.
pub(crate) fn reserve_descriptors(maxclients: u32) -> io::Result<u32> {
    let wanted = u64::from(maxclients) + RESERVED_DESCRIPTORS;
    NEEDED_DESCRIPTORS.store(wanted, Ordering::Relaxed);
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    if soft >= wanted {
        return Ok(maxclients);
    }
    // A privileged process may raise the hard limit too. Otherwise the soft limit is raised as far as the hard limit.
    if setrlimit(Resource::RLIMIT_NOFILE, wanted, hard.max(wanted)).is_err() {
        setrlimit(Resource::RLIMIT_NOFILE, wanted.min(hard), hard)?;
    }
    let (soft, _) = getrlimit(Resource::RLIMIT_NOFILE)?;
    Ok(soft.min(wanted).saturating_sub(RESERVED_DESCRIPTORS) as u32)
}

/// Returns how many descriptors neither clients nor the server need, after raising the soft limit for them.
pub(crate) fn spare_descriptors() -> usize {
    let needed = NEEDED_DESCRIPTORS.load(Ordering::Relaxed);
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return 0 };
    let wanted = hard.min(needed + MAX_SPARE_DESCRIPTORS);
    let is_granted = soft >= wanted || setrlimit(Resource::RLIMIT_NOFILE, wanted, hard).is_ok();
    let limit = if is_granted { wanted } else { soft };
    limit.saturating_sub(needed) as usize
}

/// Returns the text of an I/O error without the "(os error N)" that Rust appends.
pub(crate) fn os_text(error: &io::Error) -> String {
    let text = error.to_string();
    match text.split_once(" (os error") {
        Some((text, _)) => text.to_owned(),
        None => text,
    }
}
