//! Checks whether a host can mount volumes.

use crate::loop_device::LoopDevice;
use crate::{connection, ext4};
use std::io;

#[derive(Debug, thiserror::Error)]
pub enum Unsupported {
    #[error("/dev/fuse cannot be opened ({0}); load the fuse module, or give the container this device")]
    Fuse(#[source] io::Error),
    #[error("no loop device is available ({0}); load the loop module, or give the container the host's /dev")]
    LoopDevices(#[source] io::Error),
    #[error("mkfs.ext4 cannot be run ({0}); install e2fsprogs")]
    Mkfs(#[source] io::Error),
}

/// Returns everything that this host lacks. Blocks.
pub fn check_host() -> Vec<Unsupported> {
    let results = [
        connection::open_fuse().map(drop).map_err(Unsupported::Fuse),
        LoopDevice::open_unused().map(drop).map_err(Unsupported::LoopDevices),
        ext4::check_mkfs().map_err(Unsupported::Mkfs),
    ];

    results.into_iter().filter_map(Result::err).collect()
}
