//! Sets up the pod's namespaces and the supervisor's own session, cgroup and mounts.

use crate::cgroup::Hierarchies;
use crate::supervisor::protocol::{BootConfig, ProcessId, USERNS_ID_COUNT};
use crate::supervisor::userns::{self, UserNamespace};
use crate::supervisor::{pause, propagation};
use nix::sched::{CloneFlags, setns, unshare};
use raftsman_sys as sys;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

/// The result of the sandbox setup.
pub(crate) struct Sandbox {
    /// PID 1 of the pod's shared PID namespace, if this supervisor started it.
    pub pause: Option<ProcessId>,
    pub hierarchies: Hierarchies,
    /// The host's mount namespace.
    pub host: File,
    /// The pod's user namespace, if it has one.
    pub users: Option<UserNamespace>,
}

/// Creates or joins the pod's namespaces, and leaves the agent's session, cgroup and mount namespace.
pub(crate) fn enter(directory: &Path, boot: &BootConfig) -> io::Result<Sandbox> {
    // A new session keeps signals for the agent's terminal or process group away. Fails only if this is already a
    // session leader.
    let _ = nix::unistd::setsid();
    nix::unistd::setgroups(&[])?;
    sys::become_subreaper()?;
    // For the pause process, which the pod's containers can see.
    super::keyring::join_new_session()?;

    // The OOM killer should prefer containers. This fails without CAP_SYS_RESOURCE.
    let _ = fs::write("/proc/self/oom_score_adj", "-999");

    let mut fresh_network = false;
    let kinds = [
        ("net", CloneFlags::CLONE_NEWNET, boot.host_network),
        ("ipc", CloneFlags::CLONE_NEWIPC, boot.host_ipc),
        ("uts", CloneFlags::CLONE_NEWUTS, false),
    ];
    let namespaces = kinds.into_iter().filter(|(_, _, shared_with_host)| !shared_with_host);
    let namespaces: Vec<_> =
        namespaces.map(|(name, flag, _)| (name, flag, open_pinned(&boot.pins.join(name)))).collect();
    let any_pin = namespaces.iter().find_map(|(_, _, pin)| pin.as_ref());
    let users = boot.first_id.map(|first| UserNamespace::open(first, any_pin)).transpose()?;

    for (name, flag, pin) in namespaces {
        fresh_network |= name == "net" && pin.is_none();
        match (pin, &users) {
            (Some(pin), _) => setns(pin, flag)?,
            (None, Some(users)) => setns(users.unshare(name, flag)?, flag)?,
            (None, None) => unshare(flag)?,
        }
    }

    let pid_pin = open_pinned(&boot.pins.join("pid"));
    let host = propagation::open_mount_namespace()?;
    enter_mount_namespace(directory, boot)?;

    // Read the mount table only now that it is short.
    let hierarchies = Hierarchies::detect()?;
    hierarchies.enter(&boot.cgroup, std::process::id() as i32)?;

    nix::unistd::sethostname(&boot.hostname)?;
    if fresh_network {
        sys::loopback_up()?;
    }
    match &users {
        Some(users) => {
            // Only the namespace's own root may set IPC sysctls, and group IDs in the values are relative to the pod.
            users.as_root(|| set_sysctls(boot, fresh_network))?;
            bind_handle(&users.namespace, &directory.join(userns::NAMESPACE_FILE))?;
        }
        None => set_sysctls(boot, fresh_network)?,
    }

    if !boot.share_pid || boot.host_pid {
        return Ok(Sandbox { pause: None, hierarchies, host, users });
    }

    let handle = directory.join(pause::NAMESPACE_FILE);
    if let Some(pin) = pid_pin {
        bind_handle(&pin, &handle)?;
        return Ok(Sandbox { pause: None, hierarchies, host, users });
    }

    let pause = pause::spawn(directory, users.as_ref())?;
    sys::bind_file(Path::new(&format!("/proc/{}/ns/pid", pause.pid)), &handle)?;
    Ok(Sandbox { pause: Some(pause), hierarchies, host, users })
}

fn bind_handle(namespace: &File, target: &Path) -> io::Result<()> {
    sys::bind_file(Path::new(&format!("/proc/self/fd/{}", namespace.as_raw_fd())), target)
}

fn set_sysctls(boot: &BootConfig, fresh_network: bool) -> io::Result<()> {
    if fresh_network {
        // As in containerd, a pod with its own network namespace may bind any port and ping without privileges.
        let groups = format!("0 {}", boot.first_id.map_or(i32::MAX as u32, |_| USERNS_ID_COUNT - 1));
        for (name, value) in [("ip_unprivileged_port_start", "0"), ("ping_group_range", groups.as_str())] {
            // If the kernel rejects this, the pod still runs, with low ports and ping restricted to root.
            let _ = fs::write(format!("/proc/sys/net/ipv4/{name}"), value);
        }
    }

    for (name, value) in &boot.sysctls {
        fs::write(sysctl_path(name), value)
            .map_err(|error| io::Error::new(error.kind(), format!("set sysctl {name} to \"{value}\": {error}")))?;
    }
    Ok(())
}

/// The file of a sysctl in dot notation, where `/` stands for a dot in an interface name.
fn sysctl_path(name: &str) -> String {
    let components: Vec<String> = name.split('.').map(|component| component.replace('/', ".")).collect();
    format!("/proc/sys/{}", components.join("/"))
}

/// Opens a pinned namespace. Returns `None` if the file is not, or no longer, a namespace.
fn open_pinned(path: &Path) -> Option<File> {
    const NSFS_MAGIC: i64 = 0x6e73_6673;
    let file = File::open(path).ok()?;
    let kind = nix::sys::statfs::fstatfs(&file).ok()?.filesystem_type();
    (kind.0 == NSFS_MAGIC).then_some(file)
}

/// Enters a mount namespace with the host's mounts and this pod's, but no other pod's. Volumes that the agent mounts
/// later propagate in; nothing propagates out.
fn enter_mount_namespace(directory: &Path, boot: &BootConfig) -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    sys::make_slave_tree()?;
    let pod_tree = sys::clone_tree(directory)?;
    for others in [&boot.pods, &boot.all_pins].into_iter().chain(&boot.others) {
        sys::detach(others)?;
    }
    sys::move_tree(&pod_tree, directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sysctl_path_restores_dot_in_interface_name() {
        assert_eq!(sysctl_path("net.core.somaxconn"), "/proc/sys/net/core/somaxconn");
        assert_eq!(sysctl_path("net.ipv4.conf.eth0/100.forwarding"), "/proc/sys/net/ipv4/conf/eth0.100/forwarding");
    }
}
