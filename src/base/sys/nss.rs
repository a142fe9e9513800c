//! Configures glibc's host name lookup (NSS).

unsafe extern "C" {
    /// glibc (nss.h): sets the sources of a database, overriding `/etc/nsswitch.conf`.
    fn __nss_configure_lookup(database: *const libc::c_char, sources: *const libc::c_char) -> libc::c_int;
}

/// Keeps a statically linked binary from loading the NSS modules of the host's libc, which may be another version.
/// Host name lookups then use only `/etc/hosts` and DNS. Call it before any lookup.
pub fn disable_nss_modules() {
    if is_statically_linked() {
        // SAFETY: both strings are NUL-terminated, and glibc copies what it needs of them.
        unsafe {
            __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr());
        }
    }
}

/// Asks the kernel whether it loaded a dynamic linker. This crate is compiled once for both kinds of link, so `cfg!` cannot tell.
fn is_statically_linked() -> bool {
    // SAFETY: getauxval only reads the auxiliary vector, and accepts any key.
    unsafe { libc::getauxval(libc::AT_BASE) == 0 }
}
