//! The environment of this process.

use std::ffi::OsString;
use std::io;

/// Removes a variable, so that no child process inherits it, and returns its value.
///
/// # Errors
/// The variable is set and the process already has a second thread.
pub fn take_env_var(name: &str) -> io::Result<Option<OsString>> {
    let Some(value) = std::env::var_os(name) else { return Ok(None) };
    if std::fs::read_dir("/proc/self/task")?.count() != 1 {
        return Err(io::Error::other(format!("cannot unset {name} in a process with several threads")));
    }
    // SAFETY: this is the only thread, so nothing else reads the environment.
    unsafe { std::env::remove_var(name) };
    Ok(Some(value))
}
