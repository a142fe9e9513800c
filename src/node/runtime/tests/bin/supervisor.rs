//! The pod supervisor as a standalone binary, for this crate's tests.

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    std::process::exit(raftsman_runtime::supervisor::main(&args));
}

/// Overrides libc's `setrlimit` so that it never fails.
///
/// libcgroups raises `RLIMIT_MEMLOCK` before loading the cgroup v2 device BPF program, and aborts if that is not
/// permitted. The kernel has not applied that limit to BPF since 5.11, so this lets containers be tested on v2 without
/// `CAP_SYS_RESOURCE`.
#[allow(unsafe_code, reason = "a symbol that C code and libcgroups look for")]
// SAFETY: has the signature and effect of the libc function that it replaces.
#[unsafe(no_mangle)]
unsafe extern "C" fn setrlimit(resource: libc::__rlimit_resource_t, limit: *const libc::rlimit) -> libc::c_int {
    // SAFETY: the caller guarantees that the pointer is valid; nothing is written back.
    unsafe { libc::prlimit(0, resource, limit, std::ptr::null_mut()) };
    0
}
