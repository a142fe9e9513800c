//! Makes the product's writes fail as on a full disk, without privileges or mounts.
//!
//! With a file size limit of zero, files can still be created, renamed and deleted, but not given any content.

use anyhow::Result;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{SigSet, Signal};
use parking_lot::{Mutex, MutexGuard};

static LOCK: Mutex<()> = Mutex::new(());

/// Keeps simulations in other threads waiting, because the limit applies to the whole process.
pub struct Exclusive {
    _guard: MutexGuard<'static, ()>,
}

impl Exclusive {
    /// Also makes a write beyond the limit an error instead of a signal, in this thread and those that it starts.
    pub fn acquire() -> Result<Self> {
        SigSet::from(Signal::SIGXFSZ).thread_block()?;
        Ok(Self { _guard: LOCK.lock() })
    }
}

/// `work` must wait for its writes.
pub fn during<T>(work: impl FnOnce() -> T) -> Result<T> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_FSIZE)?;

    setrlimit(Resource::RLIMIT_FSIZE, 0, hard)?;
    let result = work();
    setrlimit(Resource::RLIMIT_FSIZE, soft, hard)?;

    Ok(result)
}
