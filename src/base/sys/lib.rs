//! Narrow, safe wrappers over the system calls that `nix` lacks. All `unsafe` code is here, except the fork
//! handling in `runtime`.

#![allow(unsafe_code, reason = "system calls that nix lacks: this crate is their safe wrapper")]

mod allocator;
mod block;
mod clock;
mod environment;
mod fragmentation;
mod fsctl;
mod inotify;
mod kernel;
mod lease;
mod memory;
mod mount_table;
mod mounts;
mod nss;
mod packet;
mod page;
mod pipes;
mod priority;
mod process;
mod proctitle;
mod readiness;
mod reclaim;
mod remove;
mod shared_memory;
mod sockets;
mod tcp_queue;
mod tcp_rto;
mod terminal;
mod userns;

pub use allocator::{
    pin_malloc_thresholds, purge_heap_in_background, purge_heap_on_free, restore_transparent_huge_pages,
};
pub use block::{
    configure_loop_device, free_loop_device, freeze_file_system, grow_ext4, refresh_loop_capacity, thaw_file_system,
};
pub use clock::{boottime, sleep_until};
pub use environment::take_env_var;
pub use fragmentation::forbid_fragmentation;
pub use fsctl::ensure_private_dir;
pub use fsctl::{
    cwd_is_below_root, get_xattr, lock_exclusive, lock_shared, open_beneath, open_in_root, open_on_mount, proc_fd_path,
    set_xattr, sync_file_system,
};
pub use fsctl::{is_shut_down, shut_down_file_system, start_writeback};
pub use inotify::{Inotify, InotifyEvent, WatchDescriptor};
pub use kernel::has_syscall;
pub use kernel::missing_syscalls;
pub use lease::take_read_lease;
pub use memory::unmap_binary_pages;
pub use mount_table::Mount;
pub use mounts::mounts_below;
pub use mounts::{
    bind_fd, bind_file, clone_tree, detach, is_mount_point, is_shared_mount, make_private, make_shared,
    make_slave_tree, mount_tmpfs, move_tree, other_agent_mounts, remount_noexec, self_bind, unmount_below,
};
pub use nss::disable_nss_modules;
pub use packet::{exchange_frames, send_frame};
pub use page::{SharedPage, futex_wait, futex_wake};
pub use pipes::{bytes_available, splice};
pub use priority::{set_nice, set_thread_realtime};
pub use process::{
    ExitInfo, PidFd, become_subreaper, children, has_live_thread, kill_pid, peek_exited_child, session_of, start_time,
    state_of, wait_child,
};
pub use proctitle::set_process_title;
pub use readiness::register;
pub use reclaim::{lock_used_memory, set_io_flusher};
pub use remove::remove_tree;
pub use shared_memory::SharedMemory;
pub use sockets::{bind_listener, connect_path, loopback_up, recv_with_fds, send_with_fds};
pub use tcp_queue::unacknowledged_bytes;
pub use tcp_rto::cap_tcp_rto;
pub use terminal::set_terminal_size;
pub use userns::{make_read_only, map_ids, owning_user_namespace};

/// The last OS error, prefixed with the failed operation.
pub(crate) fn os_error(operation: impl std::fmt::Display) -> std::io::Error {
    let error = std::io::Error::last_os_error();
    std::io::Error::new(error.kind(), format!("{operation}: {error}"))
}
