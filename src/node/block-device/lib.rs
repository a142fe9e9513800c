//! Mounts a [`BlockStore`] as an ext4 file system: ext4, on a loop device, on a FUSE file system that is one file.
//!
//! Three processes take part, and each can restart while the file system stays mounted:
//!
//! - The owner of a [`Volume`] creates, formats, mounts, freezes, grows and removes it.
//! - The engine has the store, and answers the kernel's requests in a [`Server`].
//! - One keeper per volume ([`run_keeper`]) holds the FUSE connection open, so that I/O waits while there is no engine.
//!
//! If the engine and the keeper are dead at the same time, the kernel fails all I/O of that mount for good.
//!
//! The crate knows nothing of replication or of Kubernetes. Its processes stay in the cgroup of whoever starts them, which
//! must not be a pod's.

mod connection;
mod error;
mod ext4;
mod fuse;
mod host;
mod keeper;
mod loop_device;
mod process;
mod store;
mod volume;

pub use error::Error;
pub use fuse::{ServeEnd, Server};
pub use host::{Unsupported, check_host};
pub use keeper::{KeeperCommand, run_keeper};
pub use process::{MissingProtection, prepare_engine_process};
pub use store::{BLOCK_SIZE, BlockStore, MAX_IO_BYTES, StoreError};
pub use volume::Volume;
