//! A mapped file whose content outlives the process.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::sync::atomic::{Ordering, compiler_fence};

/// The smallest page size of any supported machine.
const PAGE_BYTES: usize = 4096;

/// A shared mapping of a whole file, which must not shrink.
///
/// Other processes can change the bytes, so they are only ever copied, never borrowed. Changes are made in program order: a
/// process that is killed leaves a prefix of them. As with a slice, a range that is out of bounds panics.
#[derive(Debug)]
pub struct SharedMemory {
    start: *mut u8,
    length: usize,
}

// SAFETY: the value owns the mapping, which is not tied to a thread.
unsafe impl Send for SharedMemory {}

impl SharedMemory {
    pub fn map(file: &File) -> io::Result<Self> {
        let length = usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?;
        let protection = libc::PROT_READ | libc::PROT_WRITE;

        // SAFETY: a new mapping at an address of the kernel's choice; the result is checked.
        let start =
            unsafe { libc::mmap(std::ptr::null_mut(), length, protection, libc::MAP_SHARED, file.as_raw_fd(), 0) };
        if start == libc::MAP_FAILED {
            return Err(super::os_error("map shared memory"));
        }

        Ok(Self { start: start.cast(), length })
    }

    fn pointer_to(&self, range: &Range<usize>) -> *mut u8 {
        assert!(range.start <= range.end && range.end <= self.length, "{range:?} is outside the shared memory");
        self.start.wrapping_add(range.start)
    }

    pub fn to_vec(&self, range: Range<usize>) -> Vec<u8> {
        let source = self.pointer_to(&range);
        let mut bytes = Vec::with_capacity(range.len());

        // SAFETY: the source is within the mapping, and the copy initializes as many bytes as the vector has room for.
        unsafe {
            std::ptr::copy_nonoverlapping(source, bytes.as_mut_ptr(), range.len());
            bytes.set_len(range.len());
        }
        bytes
    }

    pub fn write(&mut self, offset: usize, bytes: &[u8]) {
        let target = self.pointer_to(&(offset..offset.saturating_add(bytes.len())));

        // SAFETY: the target is within the mapping, which no slice refers to.
        unsafe { std::ptr::copy_nonoverlapping(bytes.as_ptr(), target, bytes.len()) };
        compiler_fence(Ordering::SeqCst);
    }

    /// Makes one read(2) from `source` into `range`, and returns the number of bytes read.
    pub fn fill_from(&mut self, source: &File, range: Range<usize>) -> io::Result<usize> {
        let target = self.pointer_to(&range);

        // SAFETY: a valid descriptor, and a target within the mapping.
        let result = unsafe { libc::read(source.as_raw_fd(), target.cast(), range.len()) };
        usize::try_from(result).map_err(|_| io::Error::last_os_error())
    }

    /// Maps the pages of a range that starts at a page boundary for writing, without changing their content.
    pub fn prefault(&mut self, range: Range<usize>) {
        let first = self.pointer_to(&range);

        for offset in (0..range.len()).step_by(PAGE_BYTES) {
            let byte = first.wrapping_add(offset);
            // SAFETY: the byte is within the mapping.
            unsafe { byte.write_volatile(byte.read_volatile()) };
        }
    }
}

impl Drop for SharedMemory {
    fn drop(&mut self) {
        // SAFETY: the mapping is ours, and nothing refers to it.
        unsafe { libc::munmap(self.start.cast(), self.length) };
    }
}
