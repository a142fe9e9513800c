//! Loop devices, and the requests that freeze and grow a mounted file system.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

const LOOP_SET_CAPACITY: libc::Ioctl = 0x4C07;
const LOOP_CONFIGURE: libc::Ioctl = 0x4C0A;
const LOOP_CTL_GET_FREE: libc::Ioctl = 0x4C82;
const LO_FLAGS_AUTOCLEAR: u32 = 4;
const LO_FLAGS_DIRECT_IO: u32 = 16;

/// `struct loop_config` of linux/loop.h, without names for the fields that stay zero.
#[repr(C)]
struct LoopConfig {
    fd: u32,
    block_size: u32,
    before_flags: [u32; 13],
    flags: u32,
    after_flags: [u64; 30],
}

const _: () = assert!(size_of::<LoopConfig>() == 304 && std::mem::offset_of!(LoopConfig, flags) == 60);

/// Keeps the error number, on which callers branch.
fn check(result: libc::c_int) -> io::Result<u32> {
    u32::try_from(result).map_err(|_| io::Error::last_os_error())
}

/// The number of an unused loop device. It is not reserved, so [`configure_loop_device`] may still fail with EBUSY.
pub fn free_loop_device(control: &File) -> io::Result<u32> {
    // SAFETY: a valid descriptor, and a request without an argument.
    check(unsafe { libc::ioctl(control.as_raw_fd(), LOOP_CTL_GET_FREE, 0) })
}

/// Puts a loop device on `backing`, with direct I/O. The kernel detaches it once it is neither open nor mounted.
pub fn configure_loop_device(device: &File, backing: &File, block_size: u32) -> io::Result<()> {
    let config = LoopConfig {
        fd: backing.as_raw_fd().cast_unsigned(),
        block_size,
        before_flags: [0; 13],
        flags: LO_FLAGS_AUTOCLEAR | LO_FLAGS_DIRECT_IO,
        after_flags: [0; 30],
    };

    // SAFETY: a valid descriptor, and a pointer to the structure that this request reads.
    check(unsafe { libc::ioctl(device.as_raw_fd(), LOOP_CONFIGURE, &raw const config) }).map(drop)
}

/// Makes a loop device adopt the size of its backing file.
pub fn refresh_loop_capacity(device: &File) -> io::Result<()> {
    // SAFETY: a valid descriptor, and a request without an argument.
    check(unsafe { libc::ioctl(device.as_raw_fd(), LOOP_SET_CAPACITY, 0) }).map(drop)
}

/// Flushes the file system that contains `file`, and blocks its writers (`FIFREEZE`). Fails with EBUSY if it is frozen.
pub fn freeze_file_system(file: &File) -> io::Result<()> {
    let request = nix::request_code_readwrite!(b'X', 119, size_of::<libc::c_int>());
    // SAFETY: a valid descriptor, and a request that ignores its argument.
    check(unsafe { libc::ioctl(file.as_raw_fd(), request, 0) }).map(drop)
}

/// Undoes [`freeze_file_system`] (`FITHAW`). Fails with EINVAL if the file system is not frozen.
pub fn thaw_file_system(file: &File) -> io::Result<()> {
    let request = nix::request_code_readwrite!(b'X', 120, size_of::<libc::c_int>());
    // SAFETY: a valid descriptor, and a request that ignores its argument.
    check(unsafe { libc::ioctl(file.as_raw_fd(), request, 0) }).map(drop)
}

/// Grows the mounted ext4 file system that contains `file` (`EXT4_IOC_RESIZE_FS`). Needs `CAP_SYS_RESOURCE`.
pub fn grow_ext4(file: &File, blocks: u64) -> io::Result<()> {
    let request = nix::request_code_write!(b'f', 16, size_of::<u64>());
    // SAFETY: a valid descriptor, and a pointer to the 64-bit count that this request reads.
    check(unsafe { libc::ioctl(file.as_raw_fd(), request, &raw const blocks) }).map(drop)
}
