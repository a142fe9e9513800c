//! The kernel queries that the preflight checks need.

use nix::sys::statvfs::statvfs;
use raftsman_network::nft::NftSocket;
use std::io;
use std::path::Path;
use std::process::Stdio;

/// Abstracts the machine, so that the preflight checks can be tested.
pub trait Kernel {
    fn is_root(&self) -> bool;
    /// Whether the process has `CAP_SYS_ADMIN` and `CAP_NET_ADMIN`.
    fn has_admin_capabilities(&self) -> bool;
    /// A message with the remedy if the kernel is too old for containers.
    fn version_problem(&self) -> Option<String>;
    /// The contents of /proc/filesystems.
    fn filesystems(&self) -> String;
    /// Checks that nf_tables responds.
    fn check_nf_tables(&self) -> io::Result<()>;
    /// The contents of cgroup v2's `cgroup.controllers`.
    fn cgroup_v2_controllers(&self) -> String;
    /// The contents of /proc/cgroups.
    fn cgroup_v1_controllers(&self) -> String;
    /// Free bytes of the file system that holds a directory, which must exist.
    fn free_bytes(&self, dir: &Path) -> io::Result<u64>;
    /// Best effort: callers check for the feature afterwards.
    fn load_module(&self, module: &str);
}

/// The kernel of this machine.
pub struct HostKernel;

impl Kernel for HostKernel {
    fn is_root(&self) -> bool {
        nix::unistd::geteuid().is_root()
    }

    fn has_admin_capabilities(&self) -> bool {
        const CAP_NET_ADMIN: u64 = 1 << 12;
        const CAP_SYS_ADMIN: u64 = 1 << 21;

        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mask = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("CapEff:")?.trim(), 16).ok());
        mask.is_some_and(|mask| mask & CAP_NET_ADMIN != 0 && mask & CAP_SYS_ADMIN != 0)
    }

    fn version_problem(&self) -> Option<String> {
        raftsman_runtime::check_kernel()
    }

    fn filesystems(&self) -> String {
        std::fs::read_to_string("/proc/filesystems").unwrap_or_default()
    }

    fn check_nf_tables(&self) -> io::Result<()> {
        NftSocket::open()?.probe().map_err(io::Error::other)
    }

    fn cgroup_v2_controllers(&self) -> String {
        std::fs::read_to_string("/sys/fs/cgroup/cgroup.controllers").unwrap_or_default()
    }

    fn cgroup_v1_controllers(&self) -> String {
        std::fs::read_to_string("/proc/cgroups").unwrap_or_default()
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        let stat = statvfs(dir)?;
        #[allow(clippy::useless_conversion, reason = "the fields' widths differ between architectures")]
        Ok(u64::from(stat.blocks_available()) * u64::from(stat.fragment_size()))
    }

    fn load_module(&self, module: &str) {
        // modprobe may be missing, and is not always needed.
        let _ = std::process::Command::new("modprobe")
            .arg(module)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status();
    }
}
