//! Reads the end of a host's log from where it is kept, so that it includes earlier runs and their crashes.

use std::io::{self, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncSeekExt as _};

const MAX_LOG_BYTES: u64 = 2 << 20;
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const DEFAULT_UNIT: &str = "raftsman.service";

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogSource {
    File(PathBuf),
    /// The journal of a systemd unit.
    Journal(String),
}

/// Why a host's log is missing from its report.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TailError {
    #[error("{}: {source}", .path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("journalctl: {0}")]
    Journal(#[source] io::Error),
    #[error("not read within {} s", READ_TIMEOUT.as_secs())]
    Timeout,
}

impl LogSource {
    /// Where this process logs to.
    pub fn of_this_process() -> Self {
        let stderr = Path::new("/proc/self/fd/2");
        if stderr.is_file() {
            return Self::File(stderr.to_owned());
        }
        let cgroups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let unit = cgroups.split(['/', '\n']).rfind(|name| name.ends_with(".service"));
        // Without `JOURNAL_STREAM`, that is the unit of whatever started this process, such as sshd.
        Self::Journal(unit.filter(|_| std::env::var_os("JOURNAL_STREAM").is_some()).unwrap_or(DEFAULT_UNIT).to_owned())
    }

    /// Where the host with this configuration file logs to. A local cluster has the log next to it.
    pub fn of_host(config: &Path) -> Self {
        let file = config.with_file_name("log");
        if file.is_file() { Self::File(file) } else { Self::Journal(DEFAULT_UNIT.to_owned()) }
    }

    /// The newest lines, oldest first. No line is cut, because the rest of a secret would not be recognized.
    pub(crate) async fn tail(&self) -> Result<String, TailError> {
        let read = async {
            match self {
                Self::File(path) => {
                    file_tail(path).await.map_err(|source| TailError::File { path: path.clone(), source })
                }
                Self::Journal(unit) => journal_tail(unit).await.map_err(TailError::Journal),
            }
        };

        tokio::time::timeout(READ_TIMEOUT, read).await.map_err(|_| TailError::Timeout)?
    }
}

async fn file_tail(path: &Path) -> io::Result<String> {
    let mut file = tokio::fs::File::open(path).await?;
    let start = file.metadata().await?.len().saturating_sub(MAX_LOG_BYTES);
    file.seek(SeekFrom::Start(start)).await?;
    Ok(whole_lines(&read_bounded(file).await?).skip(usize::from(start > 0)).collect())
}

async fn journal_tail(unit: &str) -> io::Result<String> {
    let mut child = tokio::process::Command::new("journalctl")
        .args(["--unit", unit, "--reverse", "--quiet", "--no-pager", "--output=short-iso"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;

    let output = child.stdout.take().ok_or_else(|| io::Error::other("no output"))?;
    let text: String = whole_lines(&read_bounded(output).await?).rev().collect();
    if text.is_empty() {
        return Err(io::Error::other(format!("no readable entries of {unit}")));
    }

    Ok(text)
}

async fn read_bounded(reader: impl AsyncRead + Unpin) -> io::Result<String> {
    let mut bytes = Vec::new();
    reader.take(MAX_LOG_BYTES).read_to_end(&mut bytes).await?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn whole_lines(text: &str) -> impl DoubleEndedIterator<Item = &str> {
    text.split_inclusive('\n').filter(|line| line.ends_with('\n'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_long_file_gives_its_last_whole_lines() {
        let directory = tempfile::tempdir().unwrap();
        let long = "x".repeat(MAX_LOG_BYTES as usize);
        std::fs::write(directory.path().join("log"), format!("first\n{long}\nsecond\nthird\npartial")).unwrap();
        let source = LogSource::of_host(&directory.path().join("config.yaml"));
        assert_eq!(source.tail().await.unwrap(), "second\nthird\n");
    }
}
