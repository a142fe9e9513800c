//! The resident pages of the binary.

use std::ffi::c_void;
use std::ops::Range;

/// Removes the binary's code and constants from this process's page tables. They stay in the page cache, and those still
/// in use are mapped again by minor faults.
///
/// # Errors
/// `/proc` is not mounted, or the pages are locked.
pub fn unmap_binary_pages() -> std::io::Result<()> {
    let binary = std::fs::read_link("/proc/self/exe")?;
    for pages in unmodified_mappings(&std::fs::read_to_string("/proc/self/smaps")?, &binary.to_string_lossy()) {
        // SAFETY: the binary stays mapped, and this mapping is read-only and has no private pages, so it reads the same
        // after the next fault.
        if unsafe { libc::madvise(pages.start as *mut c_void, pages.len(), libc::MADV_DONTNEED) } != 0 {
            return Err(crate::os_error("madvise"));
        }
    }
    Ok(())
}

/// The read-only mappings of `file` that have no private pages, such as relocated constants or a debugger's breakpoints.
fn unmodified_mappings(smaps: &str, file: &str) -> Vec<Range<usize>> {
    let mut mappings = Vec::new();
    let mut current = None;
    let mut has_private_pages = false;

    for line in smaps.lines() {
        let mut fields = line.split_whitespace();
        match (fields.next(), fields.next()) {
            (Some("Anonymous:" | "Swap:"), size) => has_private_pages |= size != Some("0"),
            // The last line of a mapping.
            (Some("VmFlags:"), _) => {
                let is_modified = std::mem::take(&mut has_private_pages);
                mappings.extend(current.take().filter(|_| !is_modified));
            }
            (Some(range), Some("r--p" | "r-xp")) if line.find('/').is_some_and(|path| &line[path..] == file) => {
                let address = |text| usize::from_str_radix(text, 16).ok();
                current = range.split_once('-').and_then(|(start, end)| Some(address(start)?..address(end)?));
            }
            _ => {}
        }
    }

    mappings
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
            let mut entry = [0; 8];
            let offset = std::ptr::from_ref(byte) as u64 / page * 8;
            std::fs::File::open("/proc/self/pagemap").unwrap().read_exact_at(&mut entry, offset).unwrap();
            u64::from_ne_bytes(entry) >> 63 == 1
        };

        assert_eq!((*std::hint::black_box(byte), is_mapped()), (7, true));

        unmap_binary_pages().unwrap();
        assert!(!is_mapped());
        assert_eq!(*std::hint::black_box(byte), 7);
    }

    #[test]
    fn only_unmodified_read_only_mappings_of_the_binary_are_chosen() {
        let mapping =
            |(head, anonymous, swap)| format!("{head}\nAnonymous: {anonymous} kB\nSwap: {swap} kB\nVmFlags: rd\n");
        let smaps = [
            ("1000-2000 r--p 0 fe:00 7   /bin/a b", 4, 0),
            ("2000-3000 r-xp 0 fe:00 7   /bin/a b", 0, 0),
            ("3000-4000 r--p 0 fe:00 7   /bin/a b", 0, 4),
            ("4000-5000 rw-p 0 fe:00 7   /bin/a b", 0, 0),
            ("5000-6000 r-xp 0 fe:00 8   /usr/bin/a b", 0, 0),
            ("6000-7000 r-xp 0 00:00 0", 0, 0),
            ("7000-8000 r--p 0 fe:00 7   /bin/a b", 0, 0),
        ];
        assert_eq!(unmodified_mappings(&smaps.map(mapping).concat(), "/bin/a b"), [0x2000..0x3000, 0x7000..0x8000]);
    }
}
