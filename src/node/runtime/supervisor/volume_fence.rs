//! Shuts down the file systems of a pod's fenced volumes, so that the kernel writes nothing more to their devices.
//!
//! Each step blocks for as long as the storage is unreachable, so a child process does the work, with a thread for each
//! volume.

#![allow(unsafe_code, reason = "fork, and what its child may do")]

use crate::interface::{FencedVolume, FencingLease};
use crate::supervisor::{guard, log_error};
use nix::unistd::{ForkResult, fork};
use raftsman_sys as sys;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

/// How long after the lease's expiry unsynced data may still be flushed. The leader waits 3 s.
const FLUSH_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// The volumes that a pod's supervisor and guard shut down when a lease epoch ends.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct VolumeFence {
    pub epoch: u32,
    pub volumes: Vec<FencedVolume>,
}

impl VolumeFence {
    /// Starts the shutdown without waiting for it. Repeating it writes nothing. The caller must be single-threaded.
    pub(crate) fn shut_down(&self, lease: FencingLease) {
        if self.volumes.is_empty() {
            return;
        }

        // In a later epoch, the expiry is unknown and the volumes may already be attached elsewhere.
        let flush_until =
            if lease.epoch == self.epoch { lease.until.saturating_add(FLUSH_GRACE_PERIOD) } else { Duration::ZERO };

        // SAFETY: this process is single-threaded, so the child is not limited to async-signal-safe calls.
        match unsafe { fork() } {
            Ok(ForkResult::Parent { .. }) => {}
            Ok(ForkResult::Child) => {
                guard::detach_from_supervisor(None, c"volume-fence");
                self.shut_down_in_parallel(flush_until);
                // SAFETY: exits immediately, without flushing or dropping any of the parent's state.
                unsafe { libc::_exit(0) }
            }
            Err(_) => self.volumes.iter().for_each(|volume| shut_down_and_log(volume, Duration::ZERO)),
        }
    }

    fn shut_down_in_parallel(&self, flush_until: Duration) {
        thread::scope(|scope| {
            for volume in &self.volumes {
                if thread::Builder::new().spawn_scoped(scope, move || shut_down_and_log(volume, flush_until)).is_err() {
                    shut_down_and_log(volume, Duration::ZERO);
                }
            }
        });
    }
}

/// Opens the volume's file system. Fails if the mount point shows another one, as it does after an unmount.
pub(crate) fn open(volume: &FencedVolume) -> io::Result<File> {
    let root = File::options().read(true).custom_flags(libc::O_DIRECTORY).open(&volume.mount_point)?;
    if root.metadata()?.dev() != volume.device_number {
        let device = volume.device.display();
        let path = volume.mount_point.display();
        return Err(io::Error::other(format!("{device} is not mounted at {path} in the pod's mount namespace")));
    }
    Ok(root)
}

/// Shuts down a volume's file system without flushing it. Blocks while the storage is unreachable.
///
/// # Errors
/// The volume is not mounted, or a system call failed.
pub fn shut_down_volume(volume: &FencedVolume) -> io::Result<()> {
    shut_down(volume, Duration::ZERO)
}

fn shut_down_and_log(volume: &FencedVolume, flush_until: Duration) {
    let path = volume.mount_point.display();
    match shut_down(volume, flush_until) {
        Ok(()) => log_error(&format!("shut down the file system at {path}\n")),
        Err(error) => log_error(&format!("failed to shut down the file system at {path}: {error}\n")),
    }
}

fn shut_down(volume: &FencedVolume, flush_until: Duration) -> io::Result<()> {
    let root = match open(volume) {
        // XFS cannot be opened after a shutdown.
        Err(_) if sys::is_shut_down(&volume.mount_point) => return Ok(()),
        root => root?,
    };

    flush(&root, flush_until);
    sys::shut_down_file_system(&root)?;

    // ext4 keeps committed metadata in the device's page cache, and would write it back even after a shutdown.
    let device = File::open(&volume.device)?;
    if device.metadata()?.rdev() != volume.device_number {
        return Err(io::Error::other(format!("{} is now another device", volume.device.display())));
    }
    device.sync_all()
}

/// Saves as much unsynced data as time allows. The shutdown discards the rest, as a power loss would.
fn flush(root: &File, until: Duration) {
    let timeout = until.saturating_sub(sys::boottime());
    let Some(root) = root.try_clone().ok().filter(|_| !timeout.is_zero()) else { return };
    let (done, finished) = mpsc::channel();
    if thread::Builder::new().spawn(move || done.send(sys::sync_file_system(&root).is_ok())).is_ok() {
        let _ = finished.recv_timeout(timeout);
    }
}
