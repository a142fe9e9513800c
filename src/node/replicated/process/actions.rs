//! The system calls on a volume's file system that wait for a quorum. They run in a child of the agent.
//!
//! The wait is uninterruptible. In one of the agent's threads, it would keep the agent from exiting, and so from restarting.

use super::OWN_PROGRAM;
use raftsman_node_block_device::{Error, Volume};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, Write as _};
use std::process::Stdio;
use tokio::process::Command;

/// The subcommand of the child. Its arguments are the action, the volume's directory and the cgroup to enter.
pub const ACTION_COMMAND: &str = "volume-action";

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Action {
    Mount { may_format: bool },
    Flush,
    Grow,
    RemountReadOnly,
    Unmount,
}

impl Action {
    /// The child goes on if this is cancelled.
    pub(crate) async fn run(self, volume: &Volume, cgroup: &str) -> io::Result<()> {
        let mut command = Command::new(OWN_PROGRAM);
        command
            .arg0("raftsman")
            .arg(ACTION_COMMAND)
            .arg(serde_json::to_string(&self)?)
            .arg(volume.directory())
            .arg(cgroup);

        let output = command.stdin(Stdio::null()).process_group(0).output().await?;
        let message = String::from_utf8_lossy(&output.stderr);
        if !output.status.success() {
            return Err(io::Error::other(format!("{} ({})", message.trim(), output.status)));
        }

        if !message.is_empty() {
            tracing::warn!(directory = %volume.directory().display(), "{}", message.trim());
        }
        Ok(())
    }
}

/// The main function of the child. Call it before any thread starts.
pub fn action_main(arguments: &[String]) -> io::Result<()> {
    let [action, directory, cgroup] = arguments else { return Err(io::Error::other("no action was given")) };
    let action: Action = serde_json::from_str(action)?;
    raftsman_runtime::enter_new_cgroup(cgroup)?;

    // The child of an earlier agent may still be at work.
    let lock = File::open(directory)?;
    lock.lock()?;

    let volume = Volume::new(directory.into());
    let is_mounted = raftsman_sys::is_mount_point(&volume.mount_point());

    match action {
        Action::Mount { may_format } => mount(&volume, may_format && !is_mounted).map_err(io::Error::other),
        Action::Grow => volume.grow().map_err(io::Error::other),
        // Without the ext4 mount there is nothing to flush, and perhaps nobody to answer.
        Action::Flush | Action::RemountReadOnly | Action::Unmount if !is_mounted => Ok(()),
        Action::Flush => raftsman_sys::sync_file_system(&File::open(volume.mount_point())?),
        Action::RemountReadOnly => volume.remount_read_only().map_err(io::Error::other),
        // Only the first attempt flushes, so a failure is no reason to repeat it.
        Action::Unmount => {
            volume.unmount().or_else(|error| writeln!(io::stderr(), "the unmount was not clean: {error}"))
        }
    }
}

/// The record may be older than the file system, so a volume that holds data is mounted all the same.
fn mount(volume: &Volume, may_format: bool) -> Result<(), Error> {
    if may_format {
        match volume.format() {
            Ok(()) | Err(Error::NotBlank(_)) => {}
            Err(error) => return Err(error),
        }
    }

    volume.mount()
}
