//! Configures glibc's host name lookup (NSS).

unsafe extern "C" {
    /// glibc (nss.h): sets the sources of a database, overriding `/etc/nsswitch.conf`.
    fn __nss_configure_lookup(database: *const libc::c_char, sources: *const libc::c_char) -> libc::c_int;
}

/// Keeps a statically linked binary from loading the NSS modules of the host's libc, which may be another version.
/// Host name lookups then use only `/etc/hosts` and DNS. Call it before any lookup.
pub fn disable_nss_modules() {
    if cfg!(target_feature = "crt-static") {
        // SAFETY: both strings are NUL-terminated, and glibc copies what it needs of them.
        unsafe {
            __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr());
        }
    }
}
