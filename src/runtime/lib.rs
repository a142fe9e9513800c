//! Containers on one machine: images, pod supervisors, libcontainer, cgroups, logs and streams.
//!
//! What lives here: everything that touches a container's processes, root file system, cgroup or log, the pod
//! supervisor (this binary run again, one single-threaded process per pod) and all `unsafe` and fork handling of
//! raftsman. What must not: Kubernetes objects (the agent in `node` translates them into [`border`]'s types),
//! addresses and interfaces (`network`), and any decision about *whether* something should run: the agent plans,
//! this room executes.

pub mod border;
mod cgroup;
mod contained;
mod hex;
mod images;
mod parts;
mod pods;
mod preflight;
mod remote;
mod stats;
pub mod supervisor;
mod sys;
mod watch;

pub use contained::{NOT_FOUND, WORKPLACE, contained};
pub use images::{ImageStore, ImageStoreConfig, OWN_IMAGE};
pub use parts::{mount_part, read_part};
pub use pods::{LocalPods, PodsConfig, has_app_armor, purge};
pub use preflight::{has_user_namespaces, old_kernel, preflight};
pub use remote::{RemoteMount, mount_remote};
pub use sys::{ask_link, mounts_below, private_directory, resend_soon, send_frame};
pub use watch::DirectoryWatch;

/// Time since the machine was started, on CLOCK_BOOTTIME: what promises are measured by.
pub fn boottime() -> std::time::Duration {
    sys::boottime()
}

/// Makes a directory a mount of its own, if it is none, and one that is shared: what is mounted below it in one mount namespace
/// is there in all that have it.
///
/// # Errors
/// The kernel refuses.
pub fn share_mounts(directory: &std::path::Path) -> std::io::Result<()> {
    sys::self_bind(directory)?;
    sys::make_shared(directory)
}

/// Something is mounted exactly there. A file server that does not answer is not asked.
pub fn is_mounted(path: &std::path::Path) -> bool {
    sys::is_mount_point(path)
}

/// Unmounts what is mounted at a path, whether it answers or not: who uses it keeps it to the end.
///
/// # Errors
/// The kernel refuses.
pub fn unmount(path: &std::path::Path) -> std::io::Result<()> {
    sys::detach(path)
}

/// Moves this process into a control group that is there, in every hierarchy.
///
/// # Errors
/// There is no such group, or this process may not.
pub fn enter_group(group: &str) -> std::io::Result<()> {
    cgroup::Hierarchies::detect()?.enter(group, std::process::id() as i32)
}

/// Freed memory stays with this process for a second, and not for the hundredth of one that is usual: for a program that frees
/// objects by the thousand and needs as much again at once. Where the system takes it back each time and gives it anew, that is a
/// tenth of a busy master's time.
pub fn keep_freed_memory() {
    sys::keep_freed(1000);
}

/// In a program that carries its own C library, host names are looked up in `/etc/hosts` and by DNS alone: what `/etc/nsswitch.conf`
/// may name besides are modules for the machine's library. Before anything else looks for a host.
pub fn resolve_without_modules() {
    sys::resolve_without_modules();
}

/// Puts the calling thread before everything ordinary on the machine, where this process may. For a thread on which a
/// promise depends, and that never works for long.
pub fn hurry_this_thread() {
    sys::hurry(-15);
}

/// Puts a thread of this process, by the kernel's number, before all that is not scheduled in real time, or back among ordinary
/// ones, where it interrupts nobody; if this process may.
/// For a thread on which elections depend, while niceness does not do: a kernel that groups by session or control group weighs
/// it only within the group. Corosync schedules its own heartbeats the same way.
pub fn urge_thread(thread: i32, urgent: bool) {
    if let Err(error) = sys::real_time(thread, urgent) {
        tracing::debug!(%error, thread, "this thread cannot be put first");
    }
}
