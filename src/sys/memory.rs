//! Memory allocator settings.

use std::ffi::{c_int, c_long};

/// `mi_option_purge_delay` of mimalloc 2, which the crate does not name.
const PURGE_DELAY: c_int = 15;

/// Sets how long mimalloc keeps freed memory before returning it to the OS.
pub fn set_purge_delay(milliseconds: c_long) {
    // SAFETY: plain integers; the allocator reads its options at each use.
    unsafe { libmimalloc_sys::mi_option_set(PURGE_DELAY, milliseconds) }
}

#[cfg(test)]
mod tests {
    use super::*;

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
