//! A shared memory page of atomics, and futex waits on it.

use std::fs::OpenOptions;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::Duration;

const SIZE: usize = 4096;

/// The content of a page. Its users define the meaning; the layout is fixed, because supervisors outlive an upgrade.
#[repr(C)]
#[derive(Debug)]
pub struct PageFields {
    pub u32s: [AtomicU32; 2],
    pub u64s: [AtomicU64; 3],
}

/// A mapped page. Dropping it does not unmap it, so forked children can keep using it.
#[derive(Debug)]
pub struct SharedPage(NonNull<PageFields>);

// SAFETY: nothing but atomics is reached through it, and it stays mapped while the value exists.
unsafe impl Send for SharedPage {}
// SAFETY: as above.
unsafe impl Sync for SharedPage {}

impl SharedPage {
    /// Maps an anonymous page, shared with children forked later.
    pub fn anonymous() -> io::Result<Self> {
        Self::map(libc::MAP_SHARED | libc::MAP_ANONYMOUS, -1)
    }

    /// Maps a file, created zero-filled if missing. It should be on a tmpfs, so that a store never waits for a disk.
    pub fn from_file(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        if file.metadata()?.len() < SIZE as u64 {
            file.set_len(SIZE as u64)?;
        }
        Self::map(libc::MAP_SHARED, file.as_raw_fd())
    }

    /// For a process that maps ever new pages.
    pub fn unmap(self) {
        // SAFETY: this value owns the mapping, and every reference into it borrows from the value, which ends here.
        unsafe { libc::munmap(self.0.as_ptr().cast(), SIZE) };
    }

    fn map(flags: i32, fd: RawFd) -> io::Result<Self> {
        // SAFETY: a new mapping at an address of the kernel's choice; the result is checked.
        let address =
            unsafe { libc::mmap(std::ptr::null_mut(), SIZE, libc::PROT_READ | libc::PROT_WRITE, flags, fd, 0) };
        if address == libc::MAP_FAILED {
            return Err(super::os_error("map a shared page"));
        }
        NonNull::new(address.cast()).map(Self).ok_or_else(|| io::Error::other("map a shared page: at address 0"))
    }
}

impl std::ops::Deref for SharedPage {
    type Target = PageFields;

    fn deref(&self) -> &PageFields {
        // SAFETY: a page is larger than the words and aligned for them, all bit patterns are valid, and it stays
        // mapped while the value exists.
        unsafe { self.0.as_ref() }
    }
}

/// Waits while `word` equals `value`, for at most `timeout`. May return early.
pub fn futex_wait(word: &AtomicU32, value: u32, timeout: Duration) {
    let timeout = libc::timespec {
        tv_sec: libc::time_t::try_from(timeout.as_secs()).unwrap_or(libc::time_t::MAX),
        tv_nsec: timeout.subsec_nanos().into(),
    };
    // SAFETY: futex(2) FUTEX_WAIT with a valid word in shared memory and a valid time.
    unsafe {
        libc::syscall(libc::SYS_futex, word.as_ptr(), libc::FUTEX_WAIT, value, std::ptr::from_ref(&timeout), 0, 0);
    }
}

/// Wakes all waiters on `word`, in every process.
pub fn futex_wake(word: &AtomicU32) {
    // SAFETY: futex(2) FUTEX_WAKE with a valid word.
    unsafe {
        libc::syscall(libc::SYS_futex, word.as_ptr(), libc::FUTEX_WAKE, i32::MAX, 0, 0, 0);
    }
}
