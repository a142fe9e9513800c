//! Counts what the current thread allocates. Unlike time, this is the same on every machine and in every run.
#![allow(unsafe_code, reason = "a global allocator")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

/// Total allocations, whether or not they were freed: an upper bound on memory, and a measure of work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// Sum of the sizes of all allocations.
    pub bytes: usize,
    /// Number of allocations.
    pub allocations: usize,
}

thread_local! {
    static USED: Cell<Usage> = const { Cell::new(Usage { bytes: 0, allocations: 0 }) };
}

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

// SAFETY: every call goes to the system allocator unchanged, and the counter neither allocates nor has a destructor. The provided
// `realloc` and `alloc_zeroed` call `alloc`, so they are counted too.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Usage { bytes, allocations } = USED.get();
        USED.set(Usage { bytes: bytes.wrapping_add(layout.size()), allocations: allocations.wrapping_add(1) });
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: `pointer` came from `System.alloc` with this layout.
        unsafe { System.dealloc(pointer, layout) }
    }
}

/// The result of `work`, and what it allocated.
pub(crate) fn measure<T>(work: impl FnOnce() -> T) -> (T, Usage) {
    let before = USED.get();
    let result = work();
    let after = USED.get();
    (result, Usage { bytes: after.bytes - before.bytes, allocations: after.allocations - before.allocations })
}
