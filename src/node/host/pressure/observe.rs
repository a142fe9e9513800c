//! Reads the current values of the eviction signals.

use super::signal::{Observation, Observations, Signal};
use nix::sys::statvfs::statvfs;
use std::fs;
use std::path::Path;

fn parse_field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok())
}

/// Available memory as the kubelet counts it: free plus inactive file cache. `/proc/meminfo` is in KiB.
fn parse_memory(meminfo: &str) -> Option<Observation> {
    let free = parse_field(meminfo, "MemFree:")?.saturating_add(parse_field(meminfo, "Inactive(file):")?);
    let capacity = parse_field(meminfo, "MemTotal:")?;
    Some(Observation { available: free.saturating_mul(1024), capacity: capacity.saturating_mul(1024) })
}

/// Available PIDs. The fourth field of `/proc/loadavg` is `running/total` threads.
fn parse_pids(loadavg: &str, limits: &[String]) -> Option<Observation> {
    let threads = loadavg.split_whitespace().nth(3)?.split_once('/')?.1.parse().ok()?;
    let capacity = limits.iter().filter_map(|limits| limits.trim().parse::<u64>().ok()).min()?;
    Some(Observation { available: capacity.saturating_sub(threads), capacity })
}

/// Observes all signals. `pods` is a path on nodefs and `images` one on imagefs. Blocks.
pub fn observe(pods: &Path, images: &Path) -> Observations {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let mut observations = Observations::new();
    observations.extend(parse_memory(&read("/proc/meminfo")).map(|memory| (Signal::Memory, memory)));

    for (path, disk, inodes) in
        [(pods, Signal::NodeFs, Signal::NodeFsInodes), (images, Signal::ImageFs, Signal::ImageFsInodes)]
    {
        let Ok(file_system) = statvfs(path) else { continue };
        let bytes = |blocks: u64| blocks.saturating_mul(file_system.fragment_size());
        observations.insert(
            disk,
            Observation { available: bytes(file_system.blocks_available()), capacity: bytes(file_system.blocks()) },
        );
        // Some filesystems have no fixed inode count.
        if file_system.files() > 0 {
            observations.insert(
                inodes,
                Observation { available: file_system.files_available(), capacity: file_system.files() },
            );
        }
    }

    observations.extend(observe_pids().map(|processes| (Signal::Pids, processes)));
    observations
}

/// Reads only procfs, so it does not wait for a disk.
fn observe_pids() -> Option<Observation> {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let limits = ["/proc/sys/kernel/pid_max", "/proc/sys/kernel/threads-max"].map(read);

    parse_pids(&read("/proc/loadavg"), &limits)
}

/// How many processes and threads the host can run.
pub fn pid_capacity() -> Option<u64> {
    observe_pids().map(|pids| pids.capacity)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_meminfo_and_loadavg() {
        let text = "MemTotal:       1000 kB\nMemFree:        100 kB\nInactive:  9 kB\nInactive(file):   50 kB\n";
        assert_eq!(parse_memory(text), Some(Observation { available: 150 << 10, capacity: 1000 << 10 }));
        assert_eq!(parse_memory(""), None);
        let max = ["4194304\n".to_owned(), "1000\n".to_owned()];
        assert_eq!(parse_pids("0.5 0.4 0.3 2/300 4711\n", &max), Some(Observation { available: 700, capacity: 1000 }));
        assert_eq!(parse_pids("", &max), None);
    }

    #[test]
    fn observes_this_machine() {
        let observations = observe(Path::new("/tmp"), Path::new("/tmp"));
        for signal in [Signal::Memory, Signal::NodeFs, Signal::ImageFs, Signal::Pids] {
            assert!(
                observations[&signal].available > 0
                    && observations[&signal].available <= observations[&signal].capacity,
                "{signal:?}"
            );
        }
    }
}
