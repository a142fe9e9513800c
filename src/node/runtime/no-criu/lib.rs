//! Replaces `rust-criu`, which compiles a second Protocol Buffers library twice, and its code generator.
//!
//! libcontainer needs it only to checkpoint containers, which raftsman does not do. [`Criu::new`] always fails, so the
//! other methods cannot be called.
//!
//! Remove this crate when libcontainer makes checkpoints optional.

use std::io;
use std::os::fd::RawFd;

#[derive(Debug, Clone)]
pub enum CgMode {}

#[derive(Debug)]
pub enum Criu {}

macro_rules! uncallable_methods {
    ($($name:ident($($parameter:ty),*) $(-> $result:ty)?;)*) => {
        $(pub fn $name(&mut self, $(_: $parameter),*) $(-> $result)? {
            match *self {}
        })*
    };
}

impl Criu {
    pub fn new() -> io::Result<Self> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "raftsman does not support container checkpoints"))
    }

    uncallable_methods! {
        add_external(String);
        cgroups_mode(CgMode);
        dump() -> io::Result<()>;
        get_criu_version() -> io::Result<u32>;
        set_empty_net_ns(bool);
        set_ext_unix_sk(bool);
        set_external_mount(String, String);
        set_file_locks(bool);
        set_images_dir_fd(RawFd);
        set_leave_running(bool);
        set_link_remap(bool);
        set_log_file(String);
        set_log_level(i32);
        set_manage_cgroups(bool);
        set_orphan_pts_master(bool);
        set_page_server(String, i32);
        set_pid(i32);
        set_root(String);
        set_shell_job(bool);
        set_tcp_established(bool);
        set_tcp_skip_in_flight(bool);
        set_work_dir_fd(RawFd);
    }
}

/// libcontainer calls this only while it holds a [`Criu`].
pub fn criu_ns_to_key(namespace: &str) -> &str {
    namespace
}
