//! Queries the operating system for this process's resource usage and limits, and raises the limit of open files.

use std::fs;
use std::io;
use std::path::Path;

use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage, setrlimit};
use nix::sys::time::TimeValLike as _;

use crate::types::NodeSet;

/// Descriptors that are not client connections: listeners, log, node table, epoll, HTTP with its listeners, and two links
/// for each other node of the largest cluster.
const RESERVED_DESCRIPTORS: u64 = 64 + HTTP_DESCRIPTORS + 2 * NodeSet::CAPACITY as u64;
const HTTP_DESCRIPTORS: u64 = 48;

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
    let Ok(status) = fs::read_to_string("/proc/self/status") else { return 0 };
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.split_whitespace().next()).and_then(|kib| kib.parse::<u64>().ok());
    kib.unwrap_or(0) * 1024
}

/// How much memory the process may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemoryLimit {
    pub(crate) bytes: u64,
    /// What imposes the limit, as a phrase for the log.
    pub(crate) of: &'static str,
}

/// Returns the lowest of the machine's memory and the limits of this process's control groups, which containers and
/// services set. `root` is the root of the file system. Returns `None` if no limit can be read.
pub(crate) fn memory_limit(root: &Path) -> Option<MemoryLimit> {
    let meminfo = fs::read_to_string(root.join("proc/meminfo")).unwrap_or_default();
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let total = total.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    let machine = total.map(|kib| MemoryLimit { bytes: kib * 1024, of: "the machine" });
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let limits = groups.lines().filter_map(|line| {
        // The format is number:controllers:path. In cgroup v2 the list of controllers is empty.
        let mut fields = line.splitn(3, ':').skip(1);
        let (mount, file) = match fields.next()? {
            "" => ("sys/fs/cgroup", "memory.max"),
            controllers if controllers.split(',').any(|name| name == "memory") => {
                ("sys/fs/cgroup/memory", "memory.limit_in_bytes")
            }
            _ => return None,
        };
        let path = Path::new(fields.next()?.trim_start_matches('/'));
        // The parent groups limit the process too. "max" means no limit, and fails to parse.
        let read = |group: &Path| fs::read_to_string(root.join(mount).join(group).join(file)).ok();
        path.ancestors().filter_map(read).filter_map(|text| text.trim().parse::<u64>().ok()).min()
    });
    let groups = limits.map(|bytes| MemoryLimit { bytes, of: "the container or service" });
    machine.into_iter().chain(groups).min_by_key(|limit| limit.bytes)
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

/// Returns the text of an I/O error without the "(os error N)" that Rust appends.
pub(crate) fn os_text(error: &io::Error) -> String {
    let text = error.to_string();
    match text.split_once(" (os error") {
        Some((text, _)) => text.to_owned(),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_limit_of_machine_and_groups_holds() {
        let root = std::env::temp_dir().join(format!("disque-memory-limit-{}", std::process::id()));
        let write = |path: &str, text: &str| {
            let path = root.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        let limit = || memory_limit(&root).map(|limit| (limit.bytes, limit.of));
        assert_eq!(limit(), None);
        write("proc/meminfo", "MemTotal:        1000 kB\nMemFree: 1 kB\n");
        assert_eq!(limit(), Some((1_024_000, "the machine")));
        write("proc/self/cgroup", "0::/system.slice/disque.service\n");
        write("sys/fs/cgroup/system.slice/disque.service/memory.max", "max\n");
        assert_eq!(limit(), Some((1_024_000, "the machine")));
        write("sys/fs/cgroup/system.slice/memory.max", "5000\n");
        assert_eq!(limit(), Some((5000, "the container or service")), "the group around it");
        write("proc/self/cgroup", "5:cpu,cpuacct:/\n4:memory:/docker/x\n");
        write("sys/fs/cgroup/memory/docker/x/memory.limit_in_bytes", "4000\n");
        assert_eq!(limit(), Some((4000, "the container or service")), "the first version of control groups");
        fs::remove_dir_all(&root).unwrap();
    }
}
