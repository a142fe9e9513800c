//! The pod's namespaces and the supervisor's own surroundings.

use crate::cgroup::Hierarchies;
use crate::supervisor::protocol::{Boot, IDS, ProcessId};
use crate::supervisor::users::{self, Users};
use crate::supervisor::{pause, shared};
use crate::sys;
use nix::sched::{CloneFlags, setns, unshare};
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

/// What was made on the way.
pub(crate) struct Pod {
    /// Pid 1 of the pod's pid namespace, where it has one and this supervisor started it.
    pub pause: Option<ProcessId>,
    /// The machine's cgroups.
    pub hierarchies: Hierarchies,
    /// The host's mounts.
    pub host: File,
    /// The pod's user namespace, if it has one.
    pub users: Option<Users>,
}

/// Makes or joins the pod's namespaces and leaves the agent's session, cgroup and mounts.
pub(crate) fn enter(directory: &Path, boot: &Boot) -> io::Result<Pod> {
    // A new session: signals to the agent's terminal or group do not come here. Fails only if it is one already.
    let _ = nix::unistd::setsid();
    nix::unistd::setgroups(&[])?;
    sys::become_subreaper()?;
    // The kernel should take a container first. A machine without CAP_SYS_RESOURCE does not allow it.
    let _ = fs::write("/proc/self/oom_score_adj", "-999");
    let mut fresh_network = false;
    let kinds = [
        ("net", CloneFlags::CLONE_NEWNET, boot.host_network),
        ("ipc", CloneFlags::CLONE_NEWIPC, boot.host_ipc),
        ("uts", CloneFlags::CLONE_NEWUTS, false),
    ];
    let own = kinds.into_iter().filter(|(_, _, shared_with_host)| !shared_with_host);
    let own: Vec<_> = own.map(|(name, flag, _)| (name, flag, pinned(&boot.pins.join(name)))).collect();
    let any_pin = own.iter().find_map(|(_, _, pin)| pin.as_ref());
    let users = boot.first_id.map(|first| Users::open(first, any_pin)).transpose()?;
    for (name, flag, pin) in own {
        fresh_network |= name == "net" && pin.is_none();
        match (pin, &users) {
            (Some(pin), _) => setns(pin, flag)?,
            (None, Some(users)) => setns(users.unshare(name, flag)?, flag)?,
            (None, None) => unshare(flag)?,
        }
    }
    let pid_pin = pinned(&boot.pins.join("pid"));
    let host = shared::namespace()?;
    own_mounts(directory, boot)?;
    // Read only now, when few mounts are left.
    let hierarchies = Hierarchies::detect()?;
    hierarchies.enter(&boot.cgroup, std::process::id() as i32)?;
    nix::unistd::sethostname(&boot.hostname)?;
    if fresh_network {
        sys::loopback_up()?;
    }
    match &users {
        Some(users) => {
            // Those of an ipc namespace only its own root may set, and groups are meant as the pod has them.
            users.as_root(|| set_sysctls(boot, fresh_network))?;
            bind_handle(&users.namespace, &directory.join(users::HANDLE))?;
        }
        None => set_sysctls(boot, fresh_network)?,
    }

    if !boot.share_pid || boot.host_pid {
        return Ok(Pod { pause: None, hierarchies, host, users });
    }
    let handle = directory.join(pause::HANDLE);
    if let Some(pin) = pid_pin {
        bind_handle(&pin, &handle)?;
        return Ok(Pod { pause: None, hierarchies, host, users });
    }
    let pause = pause::spawn(directory, users.as_ref())?;
    sys::bind_file(Path::new(&format!("/proc/{}/ns/pid", pause.pid)), &handle)?;
    Ok(Pod { pause: Some(pause), hierarchies, host, users })
}

fn bind_handle(namespace: &File, at: &Path) -> io::Result<()> {
    sys::bind_file(Path::new(&format!("/proc/self/fd/{}", namespace.as_raw_fd())), at)
}

fn set_sysctls(boot: &Boot, fresh_network: bool) -> io::Result<()> {
    if fresh_network {
        // In a network of its own a pod needs no privilege to listen on any port, nor to ping: containerd's defaults.
        let groups = format!("0 {}", boot.first_id.map_or(i32::MAX as u32, |_| IDS - 1));
        for (name, value) in [("ip_unprivileged_port_start", "0"), ("ping_group_range", groups.as_str())] {
            // A kernel that refuses leaves such ports and pings to root, and the pod runs all the same.
            let _ = fs::write(format!("/proc/sys/net/ipv4/{name}"), value);
        }
    }
    for (name, value) in &boot.sysctls {
        let path = format!("/proc/sys/{}", name.replace('.', "/"));
        fs::write(&path, value)
            .map_err(|error| io::Error::new(error.kind(), format!("set sysctl {name} to \"{value}\": {error}")))?;
    }
    Ok(())
}

/// An open handle on a pinned namespace; `None` if that file is no namespace (any more).
fn pinned(path: &Path) -> Option<File> {
    const NSFS_MAGIC: i64 = 0x6e73_6673;
    let file = File::open(path).ok()?;
    let kind = nix::sys::statfs::fstatfs(&file).ok()?.filesystem_type();
    (kind.0 == NSFS_MAGIC).then_some(file)
}

/// A mount namespace with few mounts: what the host has, this pod's own and no other pod's. Volumes that the agent
/// mounts later arrive, nothing leaves.
fn own_mounts(directory: &Path, boot: &Boot) -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    sys::make_slave_tree()?;
    let own = sys::clone_tree(directory)?;
    for others in [&boot.pods, &boot.all_pins].into_iter().chain(&boot.others) {
        sys::detach(others)?;
    }
    sys::move_tree(&own, directory)
}
