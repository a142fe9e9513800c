//! Makes the kernel count block I/O by cgroup on v1.
//!
//! blkio's counters belong to its throttling policy, which recent kernels start on a disk only when a rule for that
//! disk is first written. A rule of 0 means no limit, and the counting continues after its cgroup is removed.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::DirEntryExt as _;
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};

/// Never has a process, so that its rules cannot replace anyone's limit.
const SCRATCH_CGROUP: &str = "raftsman-disk-accounting";
const RULE_FILE: &str = "blkio.throttle.read_bps_device";
/// Devices that are backed by memory, or by a file on another disk.
const VIRTUAL_PREFIXES: [&str; 3] = ["loop", "ram", "zram"];

#[derive(Debug)]
pub(super) struct DiskAccounting {
    scratch_cgroup: PathBuf,
    sys_block: PathBuf,
    /// The inodes of the disks' entries, because a new disk may get the name and number of a detached one.
    known: BTreeSet<u64>,
    writer: Option<JoinHandle<()>>,
}

impl DiskAccounting {
    /// Does no I/O.
    pub(super) fn new(blkio_mount: &Path, sys_block: &Path) -> Self {
        let (scratch_cgroup, sys_block) = (blkio_mount.join(SCRATCH_CGROUP), sys_block.to_owned());
        Self { scratch_cgroup, sys_block, known: BTreeSet::new(), writer: None }
    }

    /// Starts the counting on disks that have appeared since the last call. A disk's first rule waits for its requests
    /// in flight, which may never end, so the rules are written on another thread.
    pub(super) fn enable_for_new_disks(&mut self) {
        if self.writer.as_ref().is_some_and(|writer| !writer.is_finished()) {
            return;
        }
        let devices = self.new_devices();
        if devices.is_empty() {
            return;
        }
        let cgroup = self.scratch_cgroup.clone();
        let writer = thread::Builder::new().name("disk-accounting".to_owned()).spawn(move || enable(&cgroup, &devices));
        self.writer = writer.inspect_err(|error| tracing::warn!(%error, "cannot enable I/O accounting")).ok();
    }

    /// `MAJOR:MINOR` of each disk that the previous call did not find.
    fn new_devices(&mut self) -> Vec<String> {
        let known = std::mem::take(&mut self.known);
        let mut devices = Vec::new();
        for entry in fs::read_dir(&self.sys_block).into_iter().flatten().flatten() {
            self.known.insert(entry.ino());
            let is_virtual = |prefix: &&str| entry.file_name().to_string_lossy().starts_with(*prefix);
            if !known.contains(&entry.ino())
                && !VIRTUAL_PREFIXES.iter().any(is_virtual)
                && let Ok(device) = fs::read_to_string(entry.path().join("dev"))
            {
                devices.push(device.trim().to_owned());
            }
        }
        devices
    }
}

fn enable(cgroup: &Path, devices: &[String]) {
    for device in devices {
        if let Err(error) = write_rule(cgroup, device) {
            tracing::info!(device, %error, "cannot enable I/O accounting; the disk may have no container_fs_* series");
        }
    }
    // Another agent on this machine may have removed it.
    let _ = fs::remove_dir(cgroup);
}

fn write_rule(cgroup: &Path, device: &str) -> io::Result<()> {
    fs::create_dir_all(cgroup)?;
    // The kernel takes one rule from each write.
    fs::OpenOptions::new().append(true).open(cgroup.join(RULE_FILE))?.write_all(format!("{device} 0\n").as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_one_rule_without_a_limit_for_each_new_disk() {
        let root = tempfile::tempdir().unwrap();
        let (sys_block, rules) = (root.path().join("block"), root.path().join(SCRATCH_CGROUP).join(RULE_FILE));
        fs::create_dir(root.path().join(SCRATCH_CGROUP)).unwrap();
        fs::write(&rules, "").unwrap();
        let mut accounting = DiskAccounting::new(root.path(), &sys_block);
        let mut attach = |name: &str, device: &str| {
            fs::create_dir_all(sys_block.join(name)).unwrap();
            fs::write(sys_block.join(name).join("dev"), format!("{device}\n")).unwrap();
            accounting.enable_for_new_disks();
            if let Some(writer) = accounting.writer.take() {
                writer.join().unwrap();
            }
            fs::read_to_string(&rules).unwrap()
        };
        assert_eq!(attach("vda", "254:0"), "254:0 0\n");
        assert_eq!(attach("loop0", "7:0"), "254:0 0\n");
        assert_eq!(attach("sda", "8:0"), "254:0 0\n8:0 0\n");
    }
}
