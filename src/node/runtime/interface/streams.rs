//! Types for exec, attach and container logs.

use bytes::Bytes;
use std::time::{Duration, SystemTime};
use tokio::sync::mpsc;

/// A terminal's size in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TerminalSize {
    /// Columns.
    pub width: u16,
    /// Rows.
    pub height: u16,
}

/// A command to run in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecRequest {
    /// The container's name.
    pub container: String,
    /// The command and its arguments.
    pub command: Vec<String>,
    /// Allocate a terminal.
    pub tty: bool,
    /// If true, the command keeps running when the call is dropped or the agent exits, and its output is discarded.
    /// Otherwise it is killed.
    pub outlives_agent: bool,
}

/// The caller's ends of the standard streams; `None` if a stream was not requested. With a terminal, stderr is merged
/// into stdout.
#[derive(Debug)]
pub struct AttachIo {
    /// Closing this channel closes the container's stdin.
    pub stdin: Option<mpsc::Receiver<Bytes>>,
    pub stdout: Option<mpsc::Sender<Bytes>>,
    pub stderr: Option<mpsc::Sender<Bytes>>,
    /// Terminal resize events.
    pub resize: Option<mpsc::Receiver<TerminalSize>>,
}

/// Log selection and format (`PodLogOptions`).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogOptions {
    /// Keep streaming until the container exits.
    pub follow: bool,
    /// Read the previous container instance.
    pub previous: bool,
    /// Only the last lines.
    pub tail_lines: Option<u64>,
    /// Only lines since this time.
    pub since: Option<SystemTime>,
    /// Only lines younger than this.
    pub since_seconds: Option<Duration>,
    pub limit_bytes: Option<u64>,
    /// Each line begins with its RFC 3339 time.
    pub timestamps: bool,
}
