//! Runs system commands.

use anyhow::{Context, Result, bail};
use std::process::{Command, Stdio};

/// Runs a command and returns its standard output.
///
/// # Errors
/// The command fails; the error includes its standard error.
pub fn run(program: &str, args: &[&str]) -> Result<String> {
    let mut command = Command::new(program);
    let output = command.args(args).stdin(Stdio::null()).output().with_context(|| format!("run {program}"))?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!("{program} {}: {}", args.join(" "), stderr.trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a command and ignores failure.
pub fn try_run(program: &str, args: &[&str]) {
    // Used to undo things that may never have been done.
    let _ = run(program, args);
}
