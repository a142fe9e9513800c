//! Mounts the file system of a block device, and creates one first if the device is blank.

use nix::mount::{MsFlags, mount};
use std::fs::{self, File};
use std::io::{self, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::{Command, Output};

const DEFAULT_FS_TYPE: &str = "ext4";
/// The exit code of `blkid` when it finds no signature, and also when it cannot read the device.
const BLKID_NOTHING_FOUND: i32 = 2;
/// How much of each end of a device must be zero before it is formatted. Formats keep their metadata there.
const BLANK_BYTES: usize = 1 << 20;

#[derive(Debug, PartialEq, Eq)]
enum Signature {
    Absent,
    PartitionTable,
    /// A file system, or another format such as `crypto_LUKS`.
    Format(String),
}

pub(crate) struct Disk<'a> {
    pub device: &'a Path,
    /// If absent, any file system is mounted, and a blank device gets the default one.
    pub fs_type: Option<&'a str>,
    /// A blank device is not formatted.
    pub read_only: bool,
}

fn run(command: &mut Command) -> io::Result<Output> {
    let program = command.get_program().to_string_lossy().into_owned();
    command.output().map_err(|error| io::Error::other(format!("cannot run {program}: {error}; install it on the node")))
}

fn failure(program: &str, output: &Output) -> io::Error {
    let stderr = String::from_utf8_lossy(&output.stderr);
    io::Error::other(format!("{program} failed ({}): {}", output.status, stderr.trim()))
}

/// `blkid` also finds nothing on a device with raw application data, headerless encryption or a damaged superblock, and on
/// one that it cannot read.
fn is_blank(mut device: &File) -> io::Result<bool> {
    let size = device.seek(SeekFrom::End(0))?;
    let mut bytes = vec![0_u8; BLANK_BYTES];
    for offset in [0, size.saturating_sub(BLANK_BYTES as u64)] {
        device.read_exact_at(&mut bytes, offset)?;
        if bytes.iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
    }
    Ok(true)
}

impl Disk<'_> {
    /// Mounts the device at `target` unless it is mounted there. Each pod has a mount of its own; the kernel shares the file
    /// system between them. Blocks.
    pub fn mount_at(&self, target: &Path, flags: MsFlags, options: &str) -> io::Result<()> {
        if raftsman_sys::is_mount_point(target) {
            return Ok(());
        }
        let fs_type = self.ensure_file_system()?;
        let requested = self.fs_type.unwrap_or(&fs_type);
        fs::create_dir_all(target)?;
        mount(Some(self.device), target, Some(requested), flags, Some(options)).map_err(|error| {
            io::Error::other(format!(
                "cannot mount the device, which holds {fs_type}, as {requested}: {error}; check fsType and mountOptions"
            ))
        })
    }

    /// Returns the type of the device's file system.
    fn ensure_file_system(&self) -> io::Result<String> {
        // Otherwise two pods that start together could both find the device blank.
        let device = File::open(self.device)?;
        device.lock()?;

        match self.probe()? {
            Signature::Format(fs_type) => Ok(fs_type),
            Signature::PartitionTable => {
                Err(io::Error::other("the device has a partition table: set local.path to one of its partitions"))
            }
            Signature::Absent if self.read_only => {
                Err(io::Error::other("the device has no file system, and a read-only volume is not formatted"))
            }
            Signature::Absent if is_blank(&device)? => self.create_file_system(),
            Signature::Absent => Err(io::Error::other(
                "the device holds data but no known file system: use volumeMode Block, repair it, or run mkfs to erase it",
            )),
        }
    }

    fn probe(&self) -> io::Result<Signature> {
        let output = run(Command::new("blkid").args(["-p", "-o", "export"]).arg(self.device))?;
        let found_nothing = output.status.code() == Some(BLKID_NOTHING_FOUND) && output.stderr.is_empty();
        if !output.status.success() && !found_nothing {
            return Err(failure("blkid", &output));
        }

        let text = String::from_utf8_lossy(&output.stdout);
        let tag = |prefix: &str| text.lines().find_map(|line| line.strip_prefix(prefix)).map(str::to_owned);
        Ok(match (tag("TYPE="), tag("PTTYPE=")) {
            // A file system signature beside a partition table may be stale, and mounting it would overwrite the partitions.
            (_, Some(_)) => Signature::PartitionTable,
            (Some(fs_type), None) => Signature::Format(fs_type),
            (None, None) => Signature::Absent,
        })
    }

    fn create_file_system(&self) -> io::Result<String> {
        let fs_type = self.fs_type.unwrap_or(DEFAULT_FS_TYPE);
        // It becomes part of a program's name.
        if !fs_type.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            return Err(io::Error::other(format!("fsType {fs_type:?} is not the name of a file system")));
        }

        let program = format!("mkfs.{fs_type}");
        let mut command = Command::new(&program);
        if fs_type.starts_with("ext") {
            // As in the kubelet: accept a whole disk, and reserve no blocks for root.
            command.args(["-F", "-m0"]);
        }

        tracing::info!(device = %self.device.display(), fs_type, "formatting the blank device of a local volume");
        let output = run(command.arg(self.device))?;
        if output.status.success() { Ok(fs_type.to_owned()) } else { Err(failure(&program, &output)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::NamedTempFile;

    /// `blkid` and `mkfs` treat a file as they treat a device.
    fn blank_image() -> NamedTempFile {
        let image = NamedTempFile::new().unwrap();
        image.as_file().set_len(8 << 20).unwrap();
        image
    }

    #[test]
    fn formats_a_blank_device_only_once() {
        let image = blank_image();
        let disk = Disk { device: image.path(), fs_type: None, read_only: false };
        assert_eq!(disk.ensure_file_system().unwrap(), "ext4");
        let formatted = fs::read(image.path()).unwrap();
        assert_eq!(Disk { fs_type: Some("ext2"), ..disk }.ensure_file_system().unwrap(), "ext4");
        assert!(fs::read(image.path()).unwrap() == formatted);
    }

    #[test]
    fn does_not_format_for_a_reader_or_with_an_invalid_type() {
        let image = blank_image();
        for (fs_type, read_only, expected) in [(None, true, "read-only"), (Some("x/../y"), false, "is not the name")] {
            let disk = Disk { device: image.path(), fs_type, read_only };
            let error = disk.ensure_file_system().unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
            assert_eq!(disk.probe().unwrap(), Signature::Absent);
        }
    }

    #[test]
    fn does_not_format_data_without_a_signature() {
        for offset in [0, (8 << 20) - 4] {
            let image = blank_image();
            image.as_file().write_all_at(b"data", offset).unwrap();
            let disk = Disk { device: image.path(), fs_type: None, read_only: false };
            let error = disk.ensure_file_system().unwrap_err().to_string();
            assert!(error.contains("holds data"), "{error}");
        }
    }

    #[test]
    fn does_not_format_a_partitioned_device() {
        let image = blank_image();
        // An MBR with one Linux partition of 2,048 sectors.
        image.as_file().write_all_at(&[0, 0, 0, 0, 0x83, 0, 0, 0, 0, 8, 0, 0, 0, 8, 0, 0], 446).unwrap();
        image.as_file().write_all_at(&[0x55, 0xaa], 510).unwrap();
        let disk = Disk { device: image.path(), fs_type: None, read_only: false };
        let error = disk.ensure_file_system().unwrap_err().to_string();
        assert!(error.contains("partition table"), "{error}");
    }
}
