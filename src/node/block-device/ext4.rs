//! Creates and mounts a volume's file system.

use crate::store::BLOCK_SIZE;
use nix::mount::MsFlags;
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};

/// A volume moves between hosts, so it gets only features that the oldest supported kernel can mount, whatever the defaults
/// of this host's e2fsprogs are.
const FEATURES: &str = "none,has_journal,ext_attr,resize_inode,dir_index,filetype,extent,64bit,flex_bg,sparse_super,\
    large_file,huge_file,dir_nlink,extra_isize,metadata_csum";

/// A blank volume has nothing to discard, and the kernel initializes the inode tables in the background.
const EXTENDED_OPTIONS: &str = "nodiscard,lazy_itable_init=1";

/// A store's writes are durable once they are acknowledged. Barriers would add two requests that do nothing to each commit.
const MOUNT_OPTIONS: &str = "errors=remount-ro,barrier=0";

fn run_mkfs(configure: impl FnOnce(&mut Command) -> &mut Command) -> io::Result<()> {
    let mut command = Command::new("mkfs.ext4");
    let output = configure(command.env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").stdin(Stdio::null())).output()?;
    if output.status.success() {
        return Ok(());
    }

    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("mkfs.ext4 failed ({}): {}", output.status, stderr.trim())))
}

pub(crate) fn check_mkfs() -> io::Result<()> {
    run_mkfs(|command| command.arg("-V"))
}

pub(crate) fn format(device: &Path) -> io::Result<()> {
    // As in the kubelet, no blocks are reserved for root.
    let options = ["-q", "-m0", "-I256", "-O", FEATURES, "-E", EXTENDED_OPTIONS];
    run_mkfs(|command| command.args(options).arg(format!("-b{BLOCK_SIZE}")).arg(device))
}

pub(crate) fn mount(device: &Path, target: &Path, flags: MsFlags) -> nix::Result<()> {
    nix::mount::mount(Some(device), target, Some("ext4"), flags | MsFlags::MS_NODEV, Some(MOUNT_OPTIONS))
}

/// Applies to the file system, and so to its bind mounts too.
pub(crate) fn remount_read_only(target: &Path) -> nix::Result<()> {
    let flags = MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY | MsFlags::MS_NODEV;
    nix::mount::mount(None::<&str>, target, None::<&str>, flags, Some(MOUNT_OPTIONS))
}
