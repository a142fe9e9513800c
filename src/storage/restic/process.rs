//! One run of restic.

use crate::CONNECTIONS;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::{Child, ChildStdout, Command};
use tokio_util::task::AbortOnDropHandle;

/// Searched after `PATH`, which a service may lack.
const DIRECTORIES: [&str; 2] = ["/usr/local/bin", "/usr/bin"];

/// `restic backup` has saved a snapshot, but could not read some files.
const EXIT_INCOMPLETE: i32 = 3;

const MAX_STDERR_BYTES: u64 = 64 << 10;
const MAX_LINE_CHARS: usize = 300;

#[derive(Debug, thiserror::Error)]
pub enum ResticError {
    #[error("restic is not installed; install version 0.14 or later")]
    NotInstalled,
    #[error("failed to run restic: {0}")]
    Io(#[from] io::Error),
    #[error("restic failed ({status}): {message}")]
    Failed { status: ExitStatus, message: String },
}

/// Finds the program.
///
/// # Errors
/// It is not installed.
pub fn locate() -> Result<PathBuf, ResticError> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories =
        std::env::split_paths(&path).filter(|dir| dir.is_absolute()).chain(DIRECTORIES.map(PathBuf::from));

    directories.map(|dir| dir.join("restic")).find(|file| file.is_file()).ok_or(ResticError::NotInstalled)
}

/// Gives a command that runs restic its repository, and an existing directory for its cache and temporary files. It
/// inherits no environment, so no proxy either.
pub fn configure(command: &mut Command, repository_url: &str, scratch: &Path) {
    command.env_clear().env("RESTIC_REPOSITORY", repository_url);
    command.env("RESTIC_CACHE_DIR", scratch.join("cache")).env("TMPDIR", scratch);
    command.arg("--option").arg(format!("rest.connections={CONNECTIONS}"));
}

/// The result of a command that has not failed.
#[derive(Debug)]
pub struct Output {
    pub stdout: Vec<u8>,
    /// For a snapshot that lacks files: the first error.
    pub incompleteness: Option<String>,
}

/// A running restic, which is killed when this is dropped.
pub struct Process {
    child: Child,
    pub stdout: ChildStdout,
    stderr: AbortOnDropHandle<Vec<u8>>,
}

impl Process {
    /// # Errors
    /// The process cannot be started.
    pub fn spawn(command: &mut Command) -> Result<Self, ResticError> {
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn()?;

        let pipes = child.stdout.take().zip(child.stderr.take());
        let (stdout, stderr) = pipes.ok_or_else(|| io::Error::other("the process has no pipes"))?;
        Ok(Self { child, stdout, stderr: AbortOnDropHandle::new(raftsman_util::task::spawn(read_start(stderr))) })
    }

    /// Reads the rest of the output, and waits for the exit.
    ///
    /// # Errors
    /// restic failed or was killed.
    pub async fn finish(mut self) -> Result<Output, ResticError> {
        let mut stdout = Vec::new();
        self.stdout.read_to_end(&mut stdout).await?;
        let status = self.child.wait().await?;
        let message = summarize(&String::from_utf8_lossy(&self.stderr.await.unwrap_or_default()));

        match status.code() {
            Some(0) => Ok(Output { stdout, incompleteness: None }),
            Some(EXIT_INCOMPLETE) => Ok(Output { stdout, incompleteness: Some(message) }),
            _ => Err(ResticError::Failed { status, message }),
        }
    }
}

/// Discards the rest, so that the process does not block.
async fn read_start(mut pipe: impl AsyncRead + Unpin) -> Vec<u8> {
    let mut start = Vec::new();
    let _ = (&mut pipe).take(MAX_STDERR_BYTES).read_to_end(&mut start).await;
    let _ = tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await;
    start
}

/// The first line, which usually has the cause, and the line with restic's conclusion.
fn summarize(stderr: &str) -> String {
    let mut lines = stderr.lines().map(str::trim).filter(|line| !line.is_empty());
    let first = lines.next().unwrap_or("it printed no error");
    let conclusion = lines.find(|line| line.starts_with("Fatal:"));

    let shorten = |line: &str| line.chars().take(MAX_LINE_CHARS).collect::<String>();
    std::iter::once(first).chain(conclusion).map(shorten).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn run(script: &str) -> Result<Output, ResticError> {
        Process::spawn(Command::new("sh").args(["-c", script]))?.finish().await
    }

    #[tokio::test]
    async fn only_exit_code_0_is_a_complete_result() {
        let complete = run("echo out; echo warning >&2").await.unwrap();
        assert_eq!((&complete.stdout[..], complete.incompleteness), (&b"out\n"[..], None));

        assert_eq!(run("exit 3").await.unwrap().incompleteness.unwrap(), "it printed no error");
        assert!(run("kill -9 $$").await.is_err());

        let error = run("echo no space >&2; echo Fatal: 2 errors >&2; seq 100000 >&2; exit 1").await.unwrap_err();
        assert_eq!(error.to_string(), "restic failed (exit status: 1): no space; Fatal: 2 errors");
    }
}
