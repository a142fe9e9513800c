//! Server warnings. The count is per process, like the standard error that they are printed to.

use anyhow::bail;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

static COUNT: AtomicUsize = AtomicUsize::new(0);
static TREAT_AS_ERRORS: AtomicBool = AtomicBool::new(false);

/// Prints and counts a warning.
pub fn warn(text: &str) {
    COUNT.fetch_add(1, Ordering::Relaxed);
    super::write_diagnostic(format_args!("Warning: {}", super::escape(text)));
}

/// Makes the command fail at its end if it received a warning (`--warnings-as-errors`).
pub fn treat_as_errors() {
    TREAT_AS_ERRORS.store(true, Ordering::Relaxed);
}

/// The final result of a command that otherwise succeeded.
///
/// # Errors
/// Warnings were received and are treated as errors.
pub fn check() -> anyhow::Result<()> {
    match COUNT.load(Ordering::Relaxed) {
        0 => Ok(()),
        _ if !TREAT_AS_ERRORS.load(Ordering::Relaxed) => Ok(()),
        1 => bail!("1 warning received"),
        count => bail!("{count} warnings received"),
    }
}
