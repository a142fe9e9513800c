//! Preflight checks: reports what the host lacks for running containers.

use crate::cgroup::Hierarchies;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use raftsman_sys as sys;
use std::fs;
use std::path::Path;

/// Checks the requirements for containers: root, the necessary system calls, overlayfs (tested in `directory`, which
/// will hold images and pods), and the memory, cpu and pids cgroup controllers. Returns one message, with a remedy, for
/// each unmet requirement.
pub fn preflight(directory: &Path) -> Vec<String> {
    let mut missing = Vec::new();
    if !nix::unistd::geteuid().is_root() {
        missing.push("must run as root (try sudo)".to_owned());
        return missing;
    }

    missing.extend(check_kernel());
    // The agent must start on a full disk, because only it can evict and delete the pods that fill it.
    if let Err(error) = try_overlay(directory)
        && !crate::supervisor::spill::is_out_of_space(&error)
    {
        missing.push(format!(
            "overlayfs does not work in {}: {error}; load the kernel module (modprobe overlay), or choose a directory \
             on ext4 or xfs; in a container, mount a volume there (--volume raftsman:/var/lib/raftsman)",
            directory.display()
        ));
    }

    match Hierarchies::detect() {
        Ok(hierarchies) => missing.extend(check_controllers(&hierarchies)),
        Err(error) => missing.push(format!("failed to read cgroups: {error}")),
    }
    if !Path::new("/proc/self/ns/pid").exists() {
        missing.push("the kernel has no namespaces (/proc/self/ns/pid is missing)".to_owned());
    }

    missing
}

/// Returns an error message if the kernel lacks a system call that every container needs.
pub fn check_kernel() -> Option<String> {
    old_kernel_message(&sys::missing_syscalls())
}

/// Whether the host supports user namespaces for pods. Support for ID-mapped mounts is only detected at mount time.
pub fn has_user_namespaces() -> bool {
    fs::read_to_string("/proc/sys/user/max_user_namespaces").is_ok_and(|limit| limit.trim() != "0")
        && Path::new("/proc/self/ns/user").exists()
}

fn old_kernel_message(calls: &[&str]) -> Option<String> {
    (!calls.is_empty()).then(|| {
        format!(
            "the kernel is too old: it has no {}, which containers require; use Linux 5.12 or newer",
            calls.join(", ")
        )
    })
}

fn check_controllers(hierarchies: &Hierarchies) -> Vec<String> {
    let needed = ["memory", "cpu", "pids"];
    let absent = needed.into_iter().filter(|name| hierarchies.controller(name).is_none());
    let mut missing: Vec<String> = absent
        .map(|name| {
            format!(
                "the kernel offers no {name} cgroup controller; enable it (kernel command line cgroup_enable={name}) and \
                 mount cgroups below /sys/fs/cgroup"
            )
        })
        .collect();

    let v2_only = hierarchies.unusable_controllers(&needed).join(",");
    if !v2_only.is_empty() {
        missing.push(format!(
            "the cgroup controllers {v2_only} are in v2 and others in v1, so not all container limits can be applied; move all to v2 (kernel command line systemd.unified_cgroup_hierarchy=1) or all to v1 (remove {v2_only} from cgroup_no_v1=)"
        ));
    }

    missing
}

fn try_overlay(directory: &Path) -> std::io::Result<()> {
    fs::create_dir_all(directory)?;
    let scratch = tempfile::Builder::new().prefix(".overlay-").tempdir_in(directory)?;
    for name in ["lower", "upper", "work", "merged"] {
        fs::create_dir(scratch.path().join(name))?;
    }
    let path = scratch.path().display();
    let options = format!("lowerdir={path}/lower,upperdir={path}/upper,workdir={path}/work");
    let target = scratch.path().join("merged");
    mount(Some("overlay"), &target, Some("overlay"), MsFlags::empty(), Some(options.as_str()))?;
    umount2(&target, MntFlags::MNT_DETACH)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cgroup::fake::{CgroupMode, FakeCgroups};

    #[test]
    fn old_kernel_message_lists_missing_syscalls() {
        assert_eq!(check_kernel(), None, "the test host must be able to run containers");
        let message = old_kernel_message(&["openat2", "mount_setattr"]).unwrap_or_default();
        assert!(message.contains("no openat2, mount_setattr,") && message.contains("Linux 5.12"), "{message}");
        // No system call has this number.
        assert!(!sys::has_syscall(100_000));
    }

    #[test]
    fn limits_must_be_in_one_version() {
        for kind in [CgroupMode::V1, CgroupMode::V2] {
            assert_eq!(check_controllers(&FakeCgroups::new(kind).hierarchies), Vec::<String>::new(), "{kind:?}");
        }
        let problems = check_controllers(&FakeCgroups::new(CgroupMode::Hybrid).hierarchies);
        assert!(problems.len() == 1 && problems[0].contains("controllers memory,pids are in v2"), "{problems:?}");
        let problems = check_controllers(&Hierarchies::default());
        assert!(problems.len() == 3 && problems[0].contains("no memory cgroup controller"), "{problems:?}");
    }
}
