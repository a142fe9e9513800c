//! Memory allocator settings, and the resident pages of the binary.

use std::ffi::{c_int, c_long, c_void};
use std::ops::Range;

/// `mi_option_purge_delay` of mimalloc 2, which the crate does not name.
const PURGE_DELAY: c_int = 15;

/// Sets how long mimalloc keeps freed memory before returning it to the OS.
pub fn set_purge_delay(milliseconds: c_long) {
    // SAFETY: plain integers; the allocator reads its options at each use.
    unsafe { libmimalloc_sys::mi_option_set(PURGE_DELAY, milliseconds) }
}

/// Removes the binary's code and constants from this process's page tables. They stay in the page cache, where the kernel
/// reclaims them before mapped pages; those still in use are mapped again by minor faults.
///
/// # Errors
/// The kernel refused, for example because the pages are locked.
pub fn unmap_program_pages() -> std::io::Result<()> {
    // SAFETY: a plain integer.
    let page = usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).map_err(std::io::Error::other)?;
    for segment in read_only_segments() {
        let (start, end) = (segment.start.next_multiple_of(page), segment.end / page * page);
        // SAFETY: whole pages of a file mapping that is never written, so they read the same after the next fault.
        if start < end && unsafe { libc::madvise(start as *mut c_void, end - start, libc::MADV_DONTNEED) } != 0 {
            return Err(crate::os_error("madvise"));
        }
    }
    Ok(())
}

/// The addresses of the binary's segments that are not writable. Relocated constants are in a writable one.
fn read_only_segments() -> Vec<Range<usize>> {
    unsafe extern "C" fn collect(info: *mut libc::dl_phdr_info, _: usize, segments: *mut c_void) -> c_int {
        // SAFETY: the C library passes a valid description, and the pointer that `read_only_segments` gave it.
        let (info, segments) = unsafe { (&*info, &mut *segments.cast::<Vec<Range<usize>>>()) };
        // SAFETY: `dlpi_phdr` points to `dlpi_phnum` program headers.
        let headers = unsafe { std::slice::from_raw_parts(info.dlpi_phdr, info.dlpi_phnum.into()) };
        for header in headers.iter().filter(|it| it.p_type == libc::PT_LOAD && it.p_flags & libc::PF_W == 0) {
            let start = (info.dlpi_addr + header.p_vaddr) as usize;
            segments.push(start..start + header.p_filesz as usize);
        }
        // Stop after the first object, which is the program.
        1
    }
    let mut segments: Vec<Range<usize>> = Vec::new();
    // SAFETY: `collect` uses the pointer only during the call, and with its type.
    unsafe { libc::dl_iterate_phdr(Some(collect), (&raw mut segments).cast()) };
    segments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unmapped_constants_leave_the_page_tables_and_keep_their_value() {
        use std::os::unix::fs::FileExt as _;
        static CONSTANTS: [u8; 8 << 20] = [7; 8 << 20];
        let byte = &CONSTANTS[4 << 20];
        let is_mapped = || {
            // SAFETY: a plain integer.
            let page = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as u64;
            let (mut entry, offset) = ([0; 8], std::ptr::from_ref(byte) as u64 / page * 8);
            std::fs::File::open("/proc/self/pagemap").unwrap().read_exact_at(&mut entry, offset).unwrap();
            u64::from_ne_bytes(entry) >> 63 == 1
        };
        assert_eq!((*std::hint::black_box(byte), is_mapped()), (7, true));
        unmap_program_pages().unwrap();
        assert!(!is_mapped());
        assert_eq!(*std::hint::black_box(byte), 7);
    }

    #[test]
    fn option_number_is_purge_delay() {
        let delay = || {
            // SAFETY: a plain integer.
            unsafe { libmimalloc_sys::mi_option_get(PURGE_DELAY) }
        };
        assert_eq!(delay(), 10, "the default or the option number has changed with the mimalloc version");
        set_purge_delay(25);
        assert_eq!(delay(), 25);
    }
}
