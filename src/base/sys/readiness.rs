//! Registers file descriptors with Tokio's reactor.

use std::io;
use std::os::fd::AsRawFd;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// A type that owns its descriptor and always returns the same one.
pub trait OwnsFd: AsRawFd {}

impl OwnsFd for std::fs::File {}
impl OwnsFd for super::PidFd {}
impl OwnsFd for super::Inotify {}
impl OwnsFd for std::sync::Arc<super::Inotify> {}

/// Registers an owned descriptor. Must be called within a Tokio runtime.
pub fn register<T: OwnsFd>(inner: T, interest: Interest) -> io::Result<AsyncFd<T>> {
    // SAFETY: an `OwnsFd` type returns one descriptor, which stays open for its lifetime. AsyncFd owns the value and
    // offers no way to close it before it is deregistered.
    unsafe { AsyncFd::register_with_interest(inner, interest) }.map_err(|error| error.into_parts().1)
}
