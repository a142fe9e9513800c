//! Runs async work from the blocking threads on which volumes are set up.

use crate::VolumeError;
use tokio::runtime::Handle;

/// Blocks this thread until `work` completes.
///
/// # Errors
///
/// `work` failed, or there is no Tokio runtime.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T, VolumeError>>) -> Result<T, VolumeError> {
    let runtime = Handle::try_current()?;
    runtime.block_on(work)
}
