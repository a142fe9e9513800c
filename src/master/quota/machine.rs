//! Measures this machine's disk and memory.

use std::path::Path;

/// Total and free bytes of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    pub total: u64,
    pub free: u64,
}

impl DiskSpace {
    /// `None` if the path is absent or its file system reports no size. Blocks.
    pub fn from_path(path: &Path) -> Option<Self> {
        let stat = nix::sys::statvfs::statvfs(path).ok().filter(|stat| stat.blocks() > 0)?;
        let bytes = |blocks: u64| blocks.saturating_mul(stat.fragment_size());
        // The blocks that a file system keeps for root are available to a master that runs as root.
        let free = if nix::unistd::geteuid().is_root() { stat.blocks_free() } else { stat.blocks_available() };
        Some(Self { total: bytes(stat.blocks()), free: bytes(free) })
    }
}

/// `None` if the path is absent or its file system has no fixed number of inodes. Blocks.
pub(crate) fn free_inodes(path: &Path) -> Option<u64> {
    nix::sys::statvfs::statvfs(path).ok().filter(|stat| stat.files() > 0).map(|stat| stat.files_available())
}

/// The machine's memory, or the lowest limit of this process's cgroup (v1 or v2) and its ancestors. `root` is `/`.
pub(crate) fn memory_limit(root: &Path) -> Option<u64> {
    let read = |path: &Path| std::fs::read_to_string(path).unwrap_or_default();
    let machine = read(&root.join("proc/meminfo")).lines().find_map(|line| {
        let kib: u64 = line.strip_prefix("MemTotal:")?.split_whitespace().next()?.parse().ok()?;
        kib.checked_mul(1024)
    });

    let mut limits = Vec::from_iter(machine);
    for line in read(&root.join("proc/self/cgroup")).lines() {
        let Some((controllers, group)) = line.split_once(':').and_then(|(_, rest)| rest.split_once(':')) else {
            continue;
        };

        let (mount, file) = match controllers {
            "" => ("sys/fs/cgroup", "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => {
                ("sys/fs/cgroup/memory", "memory.limit_in_bytes")
            }
            _ => continue,
        };

        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        limits.extend(
            groups.filter_map(|group| read(&root.join(mount).join(group).join(file)).trim().parse::<u64>().ok()),
        );
    }

    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_lowest_limit_among_ancestor_cgroups() {
        let root = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let path = root.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
            memory_limit(root.path())
        };

        assert_eq!(memory_limit(root.path()), None);
        assert_eq!(write("proc/meminfo", "MemTotal:       8 kB\nMemFree: 1 kB\n"), Some(8192));

        write("proc/self/cgroup", "0::/system.slice/raftsman.service\n");
        assert_eq!(write("sys/fs/cgroup/system.slice/raftsman.service/memory.max", "max\n"), Some(8192));
        assert_eq!(write("sys/fs/cgroup/system.slice/memory.max", "5000\n"), Some(5000));

        // In a container on cgroup v1, the path is the host's and the container's own group is mounted at the top.
        write("proc/self/cgroup", "5:cpu:/docker/a\n4:memory:/docker/a\n");
        assert_eq!(write("sys/fs/cgroup/memory/memory.limit_in_bytes", "3000\n"), Some(3000));
    }
}
