//! Settings of the memory allocators: jemalloc for Rust code, and the C library's for RocksDB.

use nix::sys::prctl::set_thp_disable;
use std::ffi::CStr;
use std::io;
use std::ptr::null_mut;

/// The time over which freed pages are returned to the OS. Without a delay, a busy master keeps faulting in the pages that
/// it has just returned.
const PURGE_DELAY_MS: isize = 5000;

/// The options that jemalloc reads before `main`. Free space is reused only within its arena, and with the default of four
/// arenas per CPU, most threads would have one to themselves.
// SAFETY: replaces jemalloc's weak symbol, which is a pointer to a C string.
#[unsafe(export_name = "_rjem_malloc_conf")]
#[used]
static JEMALLOC_OPTIONS: &u8 = &c"narenas:4".to_bytes_with_nul()[0];

/// Has a higher priority than jemalloc's constructor, whose sparse metadata would otherwise take whole huge pages.
// SAFETY: the function needs neither the heap nor the Rust runtime.
#[unsafe(link_section = ".init_array.00101")]
#[used]
static CONSTRUCTOR: extern "C" fn() = disable_transparent_huge_pages;

/// Transparent huge pages would multiply the memory of a pod's supervisor.
extern "C" fn disable_transparent_huge_pages() {
    // A failure leaves the machine's policy in place.
    let _ = set_thp_disable(true);
}

/// Applies the machine's policy for transparent huge pages again. Call it before executing a user's program, which
/// would otherwise inherit raftsman's setting.
pub fn restore_transparent_huge_pages() {
    // Fails only where disabling them has failed too.
    let _ = set_thp_disable(false);
}

/// Starts a thread that returns freed pages to the OS. Without it, jemalloc purges only while the process allocates, so
/// memory that was freed at the end of a burst stays resident. Call it before starting other threads.
///
/// # Errors
/// The thread cannot be started.
pub fn purge_heap_in_background() -> io::Result<()> {
    set_purge_delay(PURGE_DELAY_MS)?;
    // SAFETY: these options are a `size_t` and a `bool`.
    unsafe {
        set_jemalloc_option(c"max_background_threads", 1_usize)?;
        set_jemalloc_option(c"background_thread", true)
    }
}

/// Makes jemalloc return freed pages to the OS at once, for a process in which memory matters more than throughput. It
/// starts no thread. Call it before starting other threads.
///
/// # Errors
/// jemalloc rejects the setting.
pub fn purge_heap_on_free() -> io::Result<()> {
    set_purge_delay(0)
}

/// Sets the delay for the main thread's arena, which already exists, and for those that later threads create.
fn set_purge_delay(milliseconds: isize) -> io::Result<()> {
    // SAFETY: both options are an `ssize_t`.
    unsafe {
        set_jemalloc_option(c"arena.0.dirty_decay_ms", milliseconds)?;
        set_jemalloc_option(c"arenas.dirty_decay_ms", milliseconds)
    }
}

/// # Safety
/// `T` is the option's type, and the option invalidates no allocation.
unsafe fn set_jemalloc_option<T>(name: &CStr, mut value: T) -> io::Result<()> {
    let value = (&raw mut value).cast();
    // SAFETY: the name and the value outlive the call, and the old value is not requested.
    match unsafe { tikv_jemalloc_sys::mallctl(name.as_ptr(), null_mut(), null_mut(), value, size_of::<T>()) } {
        0 => Ok(()),
        code => Err(io::Error::other(format!("set jemalloc option {name:?}: {}", io::Error::from_raw_os_error(code)))),
    }
}

/// Makes the C library's allocator, which RocksDB uses, return large blocks to the OS when they are freed. Call it before
/// starting threads.
///
/// By default glibc raises its mmap threshold to the largest block freed so far. The 1 MiB blocks of later memtables then
/// come from a heap, where one small allocation above them keeps them all resident after the flush.
pub fn pin_malloc_thresholds() {
    #[cfg(target_env = "gnu")]
    for (parameter, bytes) in [(libc::M_MMAP_THRESHOLD, 512 << 10), (libc::M_TRIM_THRESHOLD, 2 << 20)] {
        // SAFETY: plain integers. A rejected value leaves the default in place.
        unsafe { libc::mallopt(parameter, bytes) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;
    use std::time::{Duration, Instant};

    /// The settings apply to the whole process, which the tests share under `cargo test`.
    static SETTINGS: Mutex<()> = Mutex::new(());

    /// Fills and frees a block. It is too large for a thread's cache, and too small to be purged for its size alone.
    fn freed_block() -> usize {
        let size = 1 << 20;
        // SAFETY: the block has this size, is freed once, and is not accessed afterwards.
        unsafe {
            let block = tikv_jemalloc_sys::malloc(size).cast::<u8>();
            block.write_bytes(1, size);
            assert!(is_resident(block as usize));
            tikv_jemalloc_sys::free(block.cast());
            block as usize
        }
    }

    fn is_resident(page: usize) -> bool {
        let mut status = 0;
        // SAFETY: writes one byte for one page, without accessing the page.
        assert_eq!(unsafe { libc::mincore(page as *mut _, 1, &raw mut status) }, 0);
        status & 1 == 1
    }

    #[test]
    fn freed_pages_are_returned_without_further_allocations() {
        let _settings = SETTINGS.lock();
        // Freed first, because the thread misses a wake-up between its first scan and its first sleep.
        let block = freed_block();
        let deadline = Instant::now() + Duration::from_secs(60);
        purge_heap_in_background().unwrap();
        while is_resident(block) {
            assert!(Instant::now() < deadline, "the block is still resident");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    #[test]
    fn purge_on_free_returns_pages_at_once() {
        let _settings = SETTINGS.lock();
        // SAFETY: the option is an `unsigned`. A supervisor's only thread uses this arena.
        unsafe { set_jemalloc_option(c"thread.arena", 0_u32) }.unwrap();
        purge_heap_on_free().unwrap();
        assert!(!is_resident(freed_block()));
    }

    #[test]
    fn jemalloc_reads_the_options() {
        let mut arenas = 0_u32;
        let mut size = size_of::<u32>();
        // SAFETY: the option is an `unsigned`.
        unsafe {
            tikv_jemalloc_sys::mallctl(c"opt.narenas".as_ptr(), (&raw mut arenas).cast(), &raw mut size, null_mut(), 0)
        };
        assert_eq!(arenas, 4);
    }

    #[test]
    fn transparent_huge_pages_are_disabled_before_main() {
        assert!(nix::sys::prctl::get_thp_disable().unwrap());
    }

    #[test]
    #[cfg(target_env = "gnu")]
    fn memtable_blocks_are_mapped_even_after_a_larger_block_was_freed() {
        pin_malloc_thresholds();
        for size in [16 << 20, 1 << 20] {
            // SAFETY: the block is freed once, and not used afterwards.
            let usable = unsafe {
                let block = std::hint::black_box(libc::malloc(size));
                let usable = libc::malloc_usable_size(block);
                libc::free(block);
                usable
            };

            // A mapped block is rounded up to whole pages, and a block from a heap to 16 bytes.
            assert!(usable > size + 1024, "{usable} usable bytes of {size}");
        }
    }
}
