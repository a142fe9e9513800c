//! The settings of the whole machine that a kubelet makes when it starts.
//!
//! Mirrors `setupKernelTunables` in Kubernetes' `pkg/kubelet/cm/container_manager_linux.go`.

use std::fs;
use std::io;
use std::path::Path;

/// The link of the initial PID namespace, whose inode the kernel fixes.
const INITIAL_PID_NAMESPACE: &str = "pid:[4026531836]";

#[derive(Clone, Copy)]
enum Value {
    Exactly(i64),
    AtLeast(i64),
}

const SETTINGS: [(&str, Value); 6] = [
    // Cgroups limit memory. The kernel's heuristic would refuse the fork of a large process, such as Redis.
    ("vm/overcommit_memory", Value::Exactly(1)),
    // A pod that exhausts the memory is killed, and the machine runs on.
    ("vm/panic_on_oom", Value::Exactly(0)),
    // A machine with a broken kernel reboots, instead of running its pods unreliably.
    ("kernel/panic", Value::Exactly(10)),
    ("kernel/panic_on_oops", Value::Exactly(1)),
    // Each container has a session keyring.
    ("kernel/keys/root_maxkeys", Value::AtLeast(1_000_000)),
    ("kernel/keys/root_maxbytes", Value::AtLeast(25_000_000)),
];

/// Makes the settings, if this process is the machine's service. A failure is only logged, because pods run without them.
pub fn apply() {
    if !is_machine_service(Path::new("/proc"), std::os::unix::process::parent_id()) {
        return;
    }

    for (name, value) in SETTINGS {
        if let Err(error) = set(&Path::new("/proc/sys").join(name), value) {
            tracing::warn!(setting = name, %error, "failed to set sysctl");
        }
    }
}

/// Whether the machine's own systemd started this process in its own network namespace. A host of a local cluster or in a
/// container is a guest on its machine, and changes nothing outside its namespaces.
fn is_machine_service(proc: &Path, parent: u32) -> bool {
    let link = |path: &str| fs::read_link(proc.join(path)).ok();

    parent == 1
        && fs::read_to_string(proc.join("1/comm")).is_ok_and(|name| name.trim() == "systemd")
        && link("self/ns/pid").is_some_and(|namespace| namespace == Path::new(INITIAL_PID_NAMESPACE))
        && crate::host_name::is_in_machine_network(proc)
}

fn set(path: &Path, value: Value) -> io::Result<()> {
    let current: i64 = fs::read_to_string(path)?.trim().parse().map_err(io::Error::other)?;
    let wanted = match value {
        Value::Exactly(wanted) => wanted,
        Value::AtLeast(minimum) => current.max(minimum),
    };

    if current == wanted { Ok(()) } else { fs::write(path, wanted.to_string()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    fn is_service(init: &str, pid_namespace: &str, net_namespace: &str, parent: u32) -> bool {
        let proc = tempfile::tempdir().unwrap();
        for (link, target) in [("self/ns/pid", pid_namespace), ("self/ns/net", net_namespace), ("1/ns/net", "net:[1]")]
        {
            let link = proc.path().join(link);
            fs::create_dir_all(link.parent().unwrap()).unwrap();
            symlink(target, link).unwrap();
        }
        fs::write(proc.path().join("1/comm"), format!("{init}\n")).unwrap();

        is_machine_service(proc.path(), parent)
    }

    #[test]
    fn only_the_machines_service_changes_it() {
        assert!(is_service("systemd", INITIAL_PID_NAMESPACE, "net:[1]", 1));
        assert!(!is_service("systemd", INITIAL_PID_NAMESPACE, "net:[2]", 1), "a host of a local cluster");
        assert!(!is_service("systemd", "pid:[2]", "net:[1]", 1), "a container with its own systemd");
        assert!(!is_service("systemd", INITIAL_PID_NAMESPACE, "net:[1]", 77), "started from a shell");
        assert!(!is_service("tini", INITIAL_PID_NAMESPACE, "net:[1]", 1));
    }

    #[test]
    fn higher_quota_is_kept() {
        let file = tempfile::NamedTempFile::new().unwrap();

        for (value, expected) in [(Value::AtLeast(3), "5\n"), (Value::AtLeast(7), "7"), (Value::Exactly(3), "3")] {
            fs::write(file.path(), "5\n").unwrap();
            set(file.path(), value).unwrap();
            assert_eq!(fs::read_to_string(file.path()).unwrap(), expected);
        }
    }
}
