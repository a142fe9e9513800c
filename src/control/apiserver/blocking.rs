//! Keeps long computations off the runtime's workers, which also serve health checks and node streams.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `work` on this thread, while another one takes over its tasks. Unlike `spawn_blocking`, this can borrow, and
/// can be called from a planner.
pub(crate) fn off_workers<T>(work: impl FnOnce() -> T) -> T {
    let has_workers = Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    if has_workers { tokio::task::block_in_place(work) } else { work() }
}
