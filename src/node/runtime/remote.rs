//! Network file system mounts (NFS). mount(2) can block indefinitely on an unresponsive server, so it runs in a child
//! process that can be abandoned.

use crate::supervisor;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{gethostname, sethostname};
use serde::{Deserialize, Serialize};
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

/// Re-exec argument that takes the place of the pod directory on the supervisor command line.
pub(crate) const SUBCOMMAND: &str = "mount";

/// The environment variable that distinguishes the nodes of one machine to NFS servers.
pub const NFS_CLIENT_VARIABLE: &str = "RAFTSMAN_NFS_CLIENT";
/// The kernel's limit.
const MAX_HOSTNAME_BYTES: usize = 64;

/// The mount(2) arguments for a network file system.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteMount {
    /// File system type, such as `nfs`.
    pub kind: String,
    /// `server:/path`.
    pub source: String,
    /// An existing directory.
    pub target: PathBuf,
    /// File-system-independent options, named as in mount(8). Unknown names are ignored.
    pub flags: Vec<String>,
    /// Comma-separated options specific to the file system.
    pub data: String,
}

fn parse_flag(name: &str) -> MsFlags {
    match name {
        "ro" => MsFlags::MS_RDONLY,
        "nosuid" => MsFlags::MS_NOSUID,
        "nodev" => MsFlags::MS_NODEV,
        "noexec" => MsFlags::MS_NOEXEC,
        "sync" => MsFlags::MS_SYNCHRONOUS,
        "dirsync" => MsFlags::MS_DIRSYNC,
        "noatime" => MsFlags::MS_NOATIME,
        "nodiratime" => MsFlags::MS_NODIRATIME,
        "relatime" => MsFlags::MS_RELATIME,
        "strictatime" => MsFlags::MS_STRICTATIME,
        _ => MsFlags::empty(),
    }
}

impl RemoteMount {
    /// The names accepted in [`RemoteMount::flags`].
    pub const FLAGS: [&str; 10] =
        ["ro", "nosuid", "nodev", "noexec", "sync", "dirsync", "noatime", "nodiratime", "relatime", "strictatime"];

    fn mount_in_process(&self) -> io::Result<()> {
        if let Some(client) = std::env::var_os(NFS_CLIENT_VARIABLE) {
            prefix_hostname(&client)?;
        }

        let flags = self.flags.iter().map(|name| parse_flag(name)).fold(MsFlags::empty(), |flags, bit| flags | bit);
        let source = self.source.as_str();
        let kind = self.kind.as_str();
        let data = self.data.as_str();
        mount(Some(source), &self.target, Some(kind), flags, Some(data)).map_err(io::Error::from)
    }
}

/// Changes the hostname for the calling thread only.
///
/// Each network namespace is a separate NFSv4 client, identified by the hostname at its first mount. A server treats two
/// clients with one name as a client that keeps rebooting, and discards their open files and locks.
fn prefix_hostname(prefix: &OsStr) -> io::Result<()> {
    let machine = gethostname()?;
    let mut hostname = [prefix.as_bytes(), machine.as_bytes()].join(&b'.');
    hostname.truncate(MAX_HOSTNAME_BYTES);

    unshare(CloneFlags::CLONE_NEWUTS)?;
    sethostname(OsStr::from_bytes(&hostname))?;

    Ok(())
}

/// Mounts the file system, giving up after `timeout`. An abandoned mount may still complete in the kernel.
///
/// # Errors
/// The errno of mount(2), or a timeout.
pub async fn mount_remote(request: &RemoteMount, timeout: Duration) -> io::Result<()> {
    let json = serde_json::to_string(request)?;
    let mut command = Command::new("/proc/self/exe");
    command.args([supervisor::COMMAND, SUBCOMMAND, &json]);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true);

    let Ok(output) = tokio::time::timeout(timeout, command.output()).await else {
        let message = format!("{} did not respond within {timeout:?}", request.source);
        return Err(io::Error::new(io::ErrorKind::TimedOut, message));
    };
    let output = output?;

    if output.status.success() {
        return Ok(());
    }

    match String::from_utf8_lossy(&output.stdout).trim().parse() {
        Ok(errno) => Err(io::Error::from_raw_os_error(errno)),
        Err(_) => Err(io::Error::other(format!("mounting {} failed: {}", request.source, output.status))),
    }
}

/// Entry point of the child process.
pub(crate) fn run(args: &[String]) -> i32 {
    let request = args.first().and_then(|json| serde_json::from_str::<RemoteMount>(json).ok());
    match request.map(|request| request.mount_in_process()) {
        Some(Ok(())) => 0,
        Some(Err(error)) => {
            supervisor::report(&error.raw_os_error().unwrap_or(0).to_string());
            1
        }
        None => 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_listed_flag_is_recognized() {
        for name in RemoteMount::FLAGS {
            assert_ne!(parse_flag(name), MsFlags::empty(), "{name}");
        }
    }

    #[test]
    fn client_name_does_not_rename_the_machine() {
        let machine = gethostname().unwrap();
        let prefix = "n".repeat(MAX_HOSTNAME_BYTES - 1);
        let expected = format!("{prefix}.");

        let client = std::thread::spawn(move || {
            prefix_hostname(OsStr::new(&prefix)).unwrap();
            gethostname().unwrap()
        });

        assert_eq!(client.join().unwrap().to_str(), Some(expected.as_str()));
        assert_eq!(gethostname().unwrap(), machine);
    }

    #[test]
    fn mount_failure_keeps_errno() {
        let dir = tempfile::tempdir().unwrap();
        let request = RemoteMount { kind: "no-such-fs".into(), target: dir.path().into(), ..RemoteMount::default() };
        assert_eq!(request.mount_in_process().unwrap_err().raw_os_error(), Some(libc::ENODEV));
    }
}
