//! Fails a container's start if one of its volumes has been mounted over `/` or `/dev`.
//!
//! libcontainer populates `/dev` by host paths after it has made the mounts, so the links of such a volume would be followed on
//! the host. Where a mount point lies inside another volume, no check beforehand can rule that out: a running container may
//! replace it with a link at any time.
//!
//! The guard is two mounts. Before the volumes, a directory with one randomly named entry is mounted in `/dev`. After them, a
//! tmpfs is mounted at `ENTRY/..` of that directory. libcontainer creates no missing path that contains `..`, so this succeeds
//! only while the real `/dev` is in place. The name is in no mount table, so a volume cannot imitate it.

use serde_json::{Value, json};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Relative to the container's directory.
const SOURCE: &str = "mount-guard";
const DESTINATION: &str = "/dev/.mount-guard";
/// Part of libcontainer's error for every failed mount.
const MOUNT_FAILURE: &str = "failed to prepare rootfs";

#[derive(Debug)]
pub(crate) struct MountGuard {
    source: PathBuf,
    entry: String,
}

impl MountGuard {
    /// `container` is the container's directory.
    pub(crate) fn create(container: &Path) -> io::Result<Self> {
        let entry = fs::read_to_string("/proc/sys/kernel/random/uuid")?.trim().to_owned();
        let source = container.join(SOURCE);
        fs::create_dir_all(source.join(&entry))?;
        Ok(Self { source, entry })
    }

    /// The mount that follows `/dev` and precedes the volumes.
    pub(super) fn first(&self) -> Value {
        let options = ["rbind", "rprivate", "nosuid", "nodev", "noexec", "ro"];
        json!({ "destination": DESTINATION, "type": "bind", "source": self.source, "options": options })
    }

    /// The mount that follows all others.
    pub(super) fn last(&self) -> Value {
        let destination = format!("{DESTINATION}/{}/..", self.entry);
        let options = ["nosuid", "nodev", "noexec", "mode=755", "size=4k", "ro"];
        json!({ "destination": destination, "type": "tmpfs", "source": "tmpfs", "options": options })
    }
}

/// Adds the guard as a possible cause to the error of a failed start.
pub(crate) fn explain(container: &Path, mut message: String) -> String {
    if message.contains(MOUNT_FAILURE) && container.join(SOURCE).exists() {
        message.push_str("; check that no mountPath inside another volume leads through a symbolic link to / or /dev");
    }
    message
}
