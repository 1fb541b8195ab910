//! Reads the memory limit of this process from `/proc` and `/sys`, for the server and `disque-check-aof`.

use std::fs;
use std::path::Path;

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
        let (mount, files) = match fields.next()? {
            // Above `memory.high`, the system slows the process until it stands still.
            "" => ("sys/fs/cgroup", ["memory.max", "memory.high"]),
            controllers if controllers.split(',').any(|name| name == "memory") => {
                ("sys/fs/cgroup/memory", ["memory.limit_in_bytes", "memory.stat"])
            }
            _ => return None,
        };
        let path = Path::new(fields.next()?.trim_start_matches('/'));
        // The parent groups limit the process too. "max" means no limit, and fails to parse.
        let paths = path.ancestors().flat_map(|group| files.iter().map(move |file| group.join(file)));
        paths.filter_map(|path| limit_in(&fs::read_to_string(root.join(mount).join(path)).ok()?)).min()
    });
    let groups = limits.map(|bytes| MemoryLimit { bytes, of: "the container or service" });
    machine.into_iter().chain(groups).min_by_key(|limit| limit.bytes)
}

/// Parses a file with one number, or the statistics of cgroup v1, which have the limit of the groups that a container
/// cannot see.
fn limit_in(text: &str) -> Option<u64> {
    let inherited = text.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
    inherited.unwrap_or(text).trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_of_machine_and_cgroup_limits_applies() {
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
        write("sys/fs/cgroup/system.slice/disque.service/memory.high", "4500\n");
        assert_eq!(limit(), Some((4500, "the container or service")), "MemoryHigh");
        write("proc/self/cgroup", "5:cpu,cpuacct:/\n4:memory:/docker/x\n");
        write("sys/fs/cgroup/memory/docker/x/memory.limit_in_bytes", "4000\n");
        assert_eq!(limit(), Some((4000, "the container or service")), "the first version of control groups");
        write("sys/fs/cgroup/memory/memory.stat", "cache 1\nhierarchical_memory_limit 3000\n");
        assert_eq!(limit(), Some((3000, "the container or service")), "a group outside the container");
        fs::remove_dir_all(&root).unwrap();
    }
}
