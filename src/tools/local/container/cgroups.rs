//! Keeps the cluster's cgroups below the container's own.
//!
//! A privileged container without a cgroup namespace may see the machine's whole hierarchies. Its hosts would then escape
//! the container's limits, and share `raftsman/NAME` with other clusters, whose processes `up` would kill.

use anyhow::{Context, ensure};
use nix::mount::{MsFlags, mount};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Bind-mounts the container's cgroup over each hierarchy that shows more than that.
pub(super) fn confine_to_container() -> anyhow::Result<()> {
    const NONE: Option<&str> = None;

    for (mount_point, own_cgroup) in
        own_cgroups(&read_lossy("/proc/self/mountinfo")?, &read_lossy("/proc/self/cgroup")?)
    {
        ensure!(
            is_exclusive(&own_cgroup),
            "the container has no cgroup of its own in {}; run it with --cgroupns=private, and do not mount /sys/fs/cgroup or disable cgroups",
            mount_point.display()
        );
        if own_cgroup == mount_point {
            continue;
        }

        // The new mount must not propagate to the machine.
        mount(NONE, &mount_point, NONE, MsFlags::MS_PRIVATE, NONE)
            .and_then(|()| mount(Some(&own_cgroup), &mount_point, NONE, MsFlags::MS_BIND, NONE))
            .with_context(|| format!("mount {} at {}", own_cgroup.display(), mount_point.display()))?;
    }
    Ok(())
}

/// The paths of other mounts need not be UTF-8.
fn read_lossy(path: &str) -> anyhow::Result<String> {
    let content = fs::read(path).with_context(|| format!("read {path}"))?;

    Ok(String::from_utf8_lossy(&content).into_owned())
}

/// Whether the cgroup holds this process, and none of another PID namespace, which cgroup v2 lists as 0.
fn is_exclusive(cgroup: &Path) -> bool {
    let pids = fs::read_to_string(cgroup.join("cgroup.procs")).unwrap_or_default();
    let own_pid = std::process::id().to_string();

    pids.lines().any(|pid| pid == own_pid) && pids.lines().all(|pid| pid != "0")
}

/// Maps the mount point of each hierarchy to the directory of the cgroup in `memberships` (`/proc/PID/cgroup`).
fn own_cgroups(mountinfo: &str, memberships: &str) -> BTreeMap<PathBuf, PathBuf> {
    let locate = |line: &str| {
        let (mount_fields, filesystem_fields) = line.split_once(" - ")?;
        let mut mount_fields = mount_fields.split(' ');
        let mount_root = mount_fields.nth(3)?;
        let mount_point = Path::new(mount_fields.next()?);

        let cgroup = memberships.lines().find_map(|membership| path_in_hierarchy(membership, filesystem_fields))?;
        let below_mount = Path::new(cgroup).strip_prefix(mount_root).unwrap_or(Path::new(""));
        Some((mount_point.to_owned(), mount_point.join(below_mount)))
    };

    mountinfo.lines().filter_map(locate).collect()
}

/// The path in a line of `/proc/PID/cgroup`, if the line is about the file system with this type, source and options.
fn path_in_hierarchy<'a>(membership: &'a str, filesystem_fields: &str) -> Option<&'a str> {
    let (_, membership) = membership.split_once(':')?;
    let (controllers, path) = membership.split_once(':')?;

    let mut fields = filesystem_fields.split(' ');
    let is_match = match fields.next()? {
        "cgroup2" => controllers.is_empty(),
        "cgroup" => fields.nth(1)?.split(',').any(|option| controllers.split(',').any(|name| name == option)),
        _ => false,
    };
    is_match.then_some(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_own_cgroup_below_each_mount() {
        let mountinfo = "\
1 0 0:1 / /cg rw - tmpfs tmpfs rw
2 1 0:2 /engine/a /cg/cpu rw - cgroup cgroup rw,cpu,cpuacct
3 1 0:3 / /cg/memory rw - cgroup cgroup rw,memory
4 1 0:4 / /cg/unified rw - cgroup2 cgroup2 rw
";
        let cgroups = own_cgroups(mountinfo, "2:memory:/engine/b\n1:cpu,cpuacct:/engine/a\n0::/engine/c\n");

        let expected = ["/cg/cpu", "/cg/memory/engine/b", "/cg/unified/engine/c"].map(PathBuf::from);
        assert_eq!(cgroups.into_values().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn cgroup_with_outside_processes_is_not_exclusive() {
        let cgroup = tempfile::tempdir().unwrap();
        let own_pid = std::process::id();

        for (pids, expected) in
            [(format!("{own_pid}\n"), true), (format!("0\n{own_pid}\n"), false), (String::new(), false)]
        {
            fs::write(cgroup.path().join("cgroup.procs"), &pids).unwrap();
            assert_eq!(is_exclusive(cgroup.path()), expected, "{pids}");
        }
    }
}
