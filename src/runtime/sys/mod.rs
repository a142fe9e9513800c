//! Narrow, safe wrappers over the system calls that `nix` lacks. Most of the crate's `unsafe` is here.

#![allow(unsafe_code, reason = "system calls that nix lacks: this module is their safe wrapper")]

mod arguments;
mod clock;
mod frame;
mod fsctl;
mod inotify;
mod kernel;
mod memory;
mod mounts;
mod names;
mod page;
mod pipes;
mod priority;
mod process;
mod readiness;
mod remove;
mod resend;
mod sockets;
mod terminal;
mod users;

pub(crate) use arguments::show_as;
pub(crate) use clock::{boottime, sleep_until};
pub use frame::{ask_link, send_frame};
pub use fsctl::private_directory;
pub(crate) use fsctl::{
    by_descriptor, file_lock, get_xattr, is_below_root, open_beneath, open_in_root, open_on_mount, set_xattr,
    sync_file_system, write_atomic, write_passing,
};
pub(crate) use inotify::Inotify;
#[cfg(test)]
pub(crate) use kernel::has_call;
pub(crate) use kernel::missing_calls;
pub(crate) use memory::keep_freed;
pub use mounts::mounts_below;
pub(crate) use mounts::{
    bind_file, bind_open, clone_tree, detach, is_mount_point, is_shared_mount, make_harmless, make_private,
    make_shared, make_slave_tree, mount_tmpfs, mounts_of_others, move_tree, self_bind, unmount_below,
};
pub(crate) use names::resolve_without_modules;
pub(crate) use page::{Page, wait_while, wake};
pub(crate) use pipes::{readable, splice};
pub(crate) use priority::{hurry, real_time};
pub(crate) use process::{
    PidFd, Waited, become_subreaper, children, ended_child, has_live_thread, kill_pid, session_of, start_time,
    state_of, wait_child,
};
pub(crate) use readiness::register;
pub(crate) use remove::remove_tree;
pub use resend::resend_soon;
pub(crate) use sockets::{bind_listener, connect_path, loopback_up, recv_with_fds, send_with_fds};
pub(crate) use terminal::set_terminal_size;
pub(crate) use users::{make_read_only, map_ids, owner_of};

/// The last operating system error with what was being done.
pub(crate) fn os_error(what: impl std::fmt::Display) -> std::io::Error {
    let error = std::io::Error::last_os_error();
    std::io::Error::new(error.kind(), format!("{what}: {error}"))
}
