//! Pod cgroups on v1, v2 and hybrid hosts. Each controller is used wherever it is mounted.
//!
//! libcontainer creates a container's cgroup from its OCI spec. This module manages the pod cgroups above it and the
//! supervisors' cgroup, reads OOM kill counts, and removes cgroups.

mod console;
#[cfg(test)]
pub(crate) mod fake;
mod freezer;
mod huge_pages;
mod limits;
mod mounts;
mod parent;

pub(crate) use console::deny_console;
pub(crate) use freezer::Freezer;
pub(crate) use huge_pages::{POOLS_DIR, limit_huge_pages, require_huge_page_limits};
pub(crate) use limits::PodLimits;
pub(crate) use mounts::{Controller, Hierarchies, cgroup_path};
pub(crate) use parent::{limit_node, node_usage};

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The PIDs in a cgroup and its descendants, across all hierarchies.
pub(crate) fn processes(hierarchies: &Hierarchies, group: &str) -> Vec<i32> {
    let mut pids: Vec<i32> =
        hierarchies.paths(group).iter().flat_map(|path| tree(path)).flat_map(|path| direct_processes(&path)).collect();
    pids.sort_unstable();
    pids.dedup();
    pids
}

/// Whether a cgroup or a descendant may have a process. Unlike in [`processes`], a read error does not mean empty.
pub(crate) fn may_be_populated(hierarchies: &Hierarchies, group: &str) -> bool {
    hierarchies.paths(group).iter().any(|path| is_populated(path).unwrap_or(true))
}

fn is_populated(path: &Path) -> io::Result<bool> {
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        result => result?,
    };

    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir() && is_populated(&entry.path())? {
            return Ok(true);
        }
    }

    Ok(!fs::read(path.join("cgroup.procs"))?.is_empty())
}

fn direct_processes(path: &Path) -> Vec<i32> {
    let text = fs::read_to_string(path.join("cgroup.procs")).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).filter(|pid| *pid > 0).collect()
}

/// The cgroup and its descendants, deepest first.
fn tree(path: &Path) -> Vec<PathBuf> {
    let mut groups = Vec::new();
    if let Ok(entries) = fs::read_dir(path) {
        for entry in entries.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
            groups.extend(tree(&entry.path()));
        }
        groups.push(path.to_owned());
    }
    groups
}

/// Sends SIGKILL to every process in a cgroup until it is empty or the timeout expires.
pub(crate) fn kill_all(hierarchies: &Hierarchies, group: &str, timeout: Duration) -> io::Result<()> {
    let deadline = Instant::now() + timeout;
    loop {
        let pids = processes(hierarchies, group);
        if pids.is_empty() {
            return Ok(());
        }

        for pid in &pids {
            raftsman_sys::kill_pid(*pid, libc::SIGKILL);
        }
        // On v1, a frozen process dies only once thawed; it runs no further code.
        hierarchies.paths(group).iter().flat_map(|path| tree(path)).for_each(|path| freezer::thaw_if_frozen(&path));

        if Instant::now() > deadline {
            return Err(io::Error::other(format!("cgroup {group}: processes {pids:?} did not exit")));
        }

        // v1 has no notification for an empty cgroup, so poll.
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Kills all processes in a cgroup, including any that are just starting, and removes it.
pub(crate) fn kill_and_remove(hierarchies: &Hierarchies, group: &str, timeout: Duration) -> io::Result<()> {
    let deadline = Instant::now() + timeout;
    loop {
        let killed = kill_all(hierarchies, group, timeout);
        let removed = remove(hierarchies, group);
        if removed.is_ok() || Instant::now() > deadline || processes(hierarchies, group).is_empty() {
            return killed.and(removed);
        }
    }
}

/// Removes a cgroup and its descendants from every hierarchy, continuing past failures. Retries while the last
/// processes exit.
pub(crate) fn remove(hierarchies: &Hierarchies, group: &str) -> io::Result<()> {
    // About two seconds, counted in tries rather than by the clock: while the host is paused, no process can exit.
    let mut tries = 400;
    let mut removed = Ok(());

    for path in hierarchies.paths(group).iter().flat_map(|path| tree(path)) {
        loop {
            match fs::remove_dir(&path) {
                Ok(()) => break,
                Err(error) if error.kind() == io::ErrorKind::NotFound => break,
                Err(error) if tries == 0 => {
                    let text = format!("remove cgroup {}: {error}", path.display());
                    removed = removed.and(Err(io::Error::new(error.kind(), text)));
                    break;
                }
                Err(_) => {
                    tries -= 1;
                    std::thread::sleep(Duration::from_millis(5));
                }
            }
        }
    }

    removed
}

/// Removes the empty ancestors of a removed cgroup.
pub(crate) fn remove_empty_parents(hierarchies: &Hierarchies, group: &str) {
    let mut parent = Path::new(group).parent();
    while let Some(ancestor) = parent.and_then(Path::to_str).filter(|ancestor| ancestor.len() > 1) {
        for path in hierarchies.paths(ancestor) {
            // Fails if the cgroup has children or processes.
            let _ = fs::remove_dir(path);
        }
        parent = Path::new(ancestor).parent();
    }
}

/// Memory usage of a cgroup, in bytes.
pub(crate) fn memory_usage(hierarchies: &Hierarchies, group: &str) -> Option<u64> {
    let Controller { mount, is_v2 } = hierarchies.controller("memory")?;
    let file = if is_v2 { "memory.current" } else { "memory.usage_in_bytes" };
    fs::read_to_string(mounts::cgroup_path(mount, group).join(file)).ok()?.trim().parse().ok()
}

/// The number of processes and threads in a cgroup, or 0 without a pids controller.
pub(crate) fn task_count(hierarchies: &Hierarchies, group: &str) -> u64 {
    let count =
        |mount| fs::read_to_string(mounts::cgroup_path(mount, group).join("pids.current")).ok()?.trim().parse().ok();
    hierarchies.controller("pids").and_then(|pids| count(pids.mount)).unwrap_or(0)
}

/// The number of OOM kills in a cgroup.
pub(crate) fn oom_kills(hierarchies: &Hierarchies, group: &str) -> u64 {
    let Some(Controller { mount, is_v2 }) = hierarchies.controller("memory") else {
        return 0;
    };
    let file = if is_v2 { "memory.events" } else { "memory.oom_control" };
    let text = fs::read_to_string(mounts::cgroup_path(mount, group).join(file)).unwrap_or_default();
    parse_oom(&text)
}

fn parse_oom(text: &str) -> u64 {
    text.lines().find_map(|line| line.strip_prefix("oom_kill ")?.trim().parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_oom_count_of_v1_and_v2() {
        assert_eq!(parse_oom("oom_kill_disable 0\nunder_oom 0\noom_kill 3\n"), 3);
        assert_eq!(parse_oom("low 0\nhigh 0\nmax 12\noom 2\noom_kill 1\noom_group_kill 0\n"), 1);
        assert_eq!(parse_oom(""), 0);
    }
}
