//! Preflight checks for starting a local cluster. Each failure is a one-line error.

use crate::command::kernel::{HostKernel, Kernel};
use anyhow::{Context, bail};
use std::path::Path;

const MIN_FREE_BYTES: u64 = 2 << 30;
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];

/// Runs the checks that do not depend on the cluster.
pub fn check(dir: &Path) -> anyhow::Result<()> {
    check_on(&HostKernel, dir)
}

pub fn require_root() -> anyhow::Result<()> {
    require_root_on(&HostKernel)
}

pub(crate) fn require_capabilities() -> anyhow::Result<()> {
    require_capabilities_on(&HostKernel)
}

fn check_on(kernel: &impl Kernel, dir: &Path) -> anyhow::Result<()> {
    require_root_on(kernel)?;
    require_capabilities_on(kernel)?;
    if let Some(problem) = kernel.version_problem() {
        bail!(problem);
    }
    check_overlayfs(kernel)?;
    check_nf_tables(kernel)?;
    check_controllers(kernel)?;
    check_disk(kernel, dir)
}

fn require_root_on(kernel: &impl Kernel) -> anyhow::Result<()> {
    if !kernel.is_root() {
        bail!("must run as root: network namespaces, mounts and cgroups need it; try `sudo raftsman ...`");
    }
    Ok(())
}

fn require_capabilities_on(kernel: &impl Kernel) -> anyhow::Result<()> {
    if !kernel.has_admin_capabilities() {
        bail!(
            "CAP_SYS_ADMIN or CAP_NET_ADMIN is missing: network namespaces, mounts and cgroups need them; start the container as root with --privileged"
        );
    }
    Ok(())
}

/// Checks that IPv6 is enabled, for dual-stack clusters.
pub fn check_ipv6() -> anyhow::Result<()> {
    const SETTING: &str = "/proc/sys/net/ipv6/conf/all/disable_ipv6";
    if std::fs::read_to_string(SETTING).is_ok_and(|disabled| disabled.trim() == "0") {
        return Ok(());
    }
    bail!("--dual-stack: IPv6 is unavailable on this machine, or {SETTING} is not 0; enable IPv6 or omit the flag")
}

fn check_overlayfs(kernel: &impl Kernel) -> anyhow::Result<()> {
    let is_available = || kernel.filesystems().lines().any(|line| line.split_whitespace().last() == Some("overlay"));
    if !is_available() {
        kernel.load_module("overlay");
    }
    if !is_available() {
        bail!(
            "this kernel has no overlayfs (/proc/filesystems lacks overlay); `modprobe overlay` or use a kernel with it"
        );
    }
    Ok(())
}

fn check_nf_tables(kernel: &impl Kernel) -> anyhow::Result<()> {
    if kernel.check_nf_tables().is_ok() {
        return Ok(());
    }
    kernel.load_module("nf_tables");
    kernel
        .check_nf_tables()
        .context("this kernel has no nf_tables, which services need; `modprobe nf_tables` or use a kernel with it")
}

fn check_controllers(kernel: &impl Kernel) -> anyhow::Result<()> {
    let mut available = kernel.cgroup_v2_controllers();

    // v1: name, hierarchy, number of groups, enabled. A hierarchy of 0 is not mounted, unless v2 has it.
    for line in kernel.cgroup_v1_controllers().lines() {
        let fields: Vec<&str> = line.split_whitespace().collect();
        if let [name, hierarchy, _, "1"] = fields[..]
            && hierarchy != "0"
        {
            available.push_str(&format!(" {name}"));
        }
    }

    let missing: Vec<&str> = CONTROLLERS
        .into_iter()
        .filter(|required| !available.split_whitespace().any(|name| name == *required))
        .collect();
    if !missing.is_empty() {
        bail!(
            "cgroup controllers are missing: {}; mount them below /sys/fs/cgroup or enable them at boot",
            missing.join(", ")
        );
    }

    Ok(())
}

fn check_disk(kernel: &impl Kernel, dir: &Path) -> anyhow::Result<()> {
    let existing = dir.ancestors().find(|dir| dir.exists()).unwrap_or(Path::new("/"));
    let free = kernel.free_bytes(existing).with_context(|| existing.display().to_string())?;
    if free < MIN_FREE_BYTES {
        bail!(
            "insufficient disk space: {} has {} MiB free below {}, a cluster requires 2048 MiB; free some space, or choose another directory with --dir",
            dir.display(),
            free >> 20,
            existing.display()
        );
    }
    Ok(())
}

/// Fails if the port is in use on this address.
pub fn check_port_free(address: std::net::Ipv4Addr, port: u16) -> anyhow::Result<()> {
    match std::net::TcpListener::bind((address, port)) {
        Ok(_) => Ok(()),
        Err(error) => {
            bail!("port {port} on {address} is in use ({error}); find the process with `ss -ltnp`")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    /// A kernel that passes all checks by default.
    struct FakeKernel {
        root: bool,
        privileged: bool,
        too_old: bool,
        filesystems: &'static str,
        nf_tables: bool,
        controllers: (&'static str, &'static str),
        free: u64,
        /// A module that can be loaded.
        loadable: &'static str,
        loaded: RefCell<Vec<String>>,
    }

    impl Default for FakeKernel {
        fn default() -> Self {
            Self {
                root: true,
                privileged: true,
                too_old: false,
                filesystems: "nodev\tsysfs\n\text4\nnodev\toverlay\n",
                nf_tables: true,
                controllers: ("cpuset cpu io memory pids\n", ""),
                free: MIN_FREE_BYTES,
                loadable: "",
                loaded: RefCell::default(),
            }
        }
    }

    impl Kernel for FakeKernel {
        fn is_root(&self) -> bool {
            self.root
        }
        fn has_admin_capabilities(&self) -> bool {
            self.privileged
        }
        fn version_problem(&self) -> Option<String> {
            self.too_old.then(|| "the kernel is too old".to_owned())
        }
        fn filesystems(&self) -> String {
            let loaded = self.loaded.borrow().iter().any(|module| module == "overlay");
            format!("{}{}", self.filesystems, if loaded { "nodev\toverlay\n" } else { "" })
        }
        fn check_nf_tables(&self) -> std::io::Result<()> {
            let loaded = self.loaded.borrow().iter().any(|module| module == "nf_tables");
            if self.nf_tables || loaded { Ok(()) } else { Err(std::io::Error::from_raw_os_error(libc::EINVAL)) }
        }
        fn cgroup_v2_controllers(&self) -> String {
            self.controllers.0.to_owned()
        }
        fn cgroup_v1_controllers(&self) -> String {
            self.controllers.1.to_owned()
        }
        fn free_bytes(&self, _: &Path) -> std::io::Result<u64> {
            Ok(self.free)
        }
        fn load_module(&self, module: &str) {
            if module == self.loadable {
                self.loaded.borrow_mut().push(module.to_owned());
            }
        }
    }

    fn run_checks(fake: &FakeKernel) -> Result<(), String> {
        check_on(fake, Path::new("/there/is/none")).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn each_failure_is_one_line() {
        let no_overlay = "nodev\tsysfs\n\toverlayx\n";

        for (fake, expected) in [
            (FakeKernel { root: false, ..FakeKernel::default() }, "must run as root"),
            (FakeKernel { privileged: false, ..FakeKernel::default() }, "with --privileged"),
            (FakeKernel { too_old: true, ..FakeKernel::default() }, "the kernel is too old"),
            (FakeKernel { filesystems: no_overlay, ..FakeKernel::default() }, "this kernel has no overlayfs"),
            (FakeKernel { nf_tables: false, ..FakeKernel::default() }, "this kernel has no nf_tables"),
            (
                FakeKernel { controllers: ("cpu io\n", ""), ..FakeKernel::default() },
                "cgroup controllers are missing: memory, pids",
            ),
            (
                FakeKernel { controllers: ("cpu pids\n", "memory 0 9 1\n"), ..FakeKernel::default() },
                "are missing: memory;",
            ),
            (
                FakeKernel { free: MIN_FREE_BYTES - 1, ..FakeKernel::default() },
                "insufficient disk space: /there/is/none has 2047 MiB free below /,",
            ),
        ] {
            let error = run_checks(&fake).unwrap_err();
            assert!(error.contains(expected) && !error.contains('\n'), "{error}");
        }
    }

    #[test]
    fn accepts_present_or_loadable_features() {
        assert_eq!(run_checks(&FakeKernel::default()), Ok(()));
        assert_eq!(
            run_checks(&FakeKernel { filesystems: "\text4\n", loadable: "overlay", ..FakeKernel::default() }),
            Ok(())
        );
        assert_eq!(
            run_checks(&FakeKernel { nf_tables: false, loadable: "nf_tables", ..FakeKernel::default() }),
            Ok(())
        );
        let v1_cgroups = "#subsys_name hierarchy num_cgroups enabled\nmemory 4 9 1\npids 5 9 1\ncpu 2 9 1\n";
        assert_eq!(run_checks(&FakeKernel { controllers: ("", v1_cgroups), ..FakeKernel::default() }), Ok(()));
    }
}
