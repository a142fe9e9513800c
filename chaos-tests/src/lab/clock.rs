//! Fake wall clocks: preloads libfaketime into each host's process and controls it through a file. Monotonic time and
//! timers are unaffected.

use anyhow::{Context, Result};
use raftsman_util::atomic_file::{self, DEFAULT_MODE, Durability};
use std::path::{Path, PathBuf};

/// Debian's libfaketime, relative to the architecture's library directory.
const LIBRARY: &str = "faketime/libfaketimeMT.so.1";

pub(crate) const LINKAGE_ADVICE: &str = "clock faults use LD_PRELOAD, which a static binary ignores: set RAFTSMAN to the path that \
    `scripts/build.sh --dynamic` or `scripts/build.sh --optimized --dynamic` prints";

/// The environment variable that names the control file.
const TIMESTAMP_FILE_VAR: &str = "FAKETIME_TIMESTAMP_FILE";

/// Whether a process with this environment (`/proc/PID/environ`) uses a fake clock.
pub(super) fn uses_fake_clock(environment: &[u8]) -> bool {
    let is_timestamp_var =
        |entry: &[u8]| entry.strip_prefix(TIMESTAMP_FILE_VAR.as_bytes()).is_some_and(|rest| rest.starts_with(b"="));
    environment.split(|byte| *byte == 0).any(is_timestamp_var)
}

/// Locates libfaketime. Debian names the directory after the CPU architecture, followed by "linux-gnu".
fn find_library() -> Option<PathBuf> {
    let native_dir = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let dirs = std::fs::read_dir("/usr/lib").into_iter().flatten().flatten().map(|entry| entry.path());
    [PathBuf::from(native_dir), PathBuf::from("/usr/lib"), PathBuf::from("/usr/lib64")]
        .into_iter()
        // Debian's name for some architectures differs from Rust's. Most machines have only one such directory.
        .chain(dirs.filter(|path| path.to_string_lossy().contains("-linux-gnu")))
        .map(|path| path.join(LIBRARY))
        .find(|path| path.exists())
}

/// One control file per host, and the environment that makes a process use it.
#[derive(Debug, Clone)]
pub struct FakeClocks {
    dir: PathBuf,
    library: PathBuf,
}

impl FakeClocks {
    /// Keeps the control files in `dir`.
    ///
    /// # Errors
    /// libfaketime is missing.
    pub fn new(dir: &Path) -> Result<Self> {
        let library = find_library().with_context(|| format!("{LIBRARY} is missing: apt-get install libfaketime"))?;
        std::fs::create_dir_all(dir).with_context(|| dir.display().to_string())?;
        Ok(Self { dir: dir.to_owned(), library })
    }

    fn file(&self, host: &str) -> PathBuf {
        self.dir.join(host)
    }

    /// Sets a host's clock offset in seconds.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn set(&self, host: &str, seconds: i64) -> Result<()> {
        let temp_path = self.dir.join(format!(".{host}"));
        let offset = format!("{seconds:+}\n");
        atomic_file::write_via(&self.file(host), &temp_path, offset.as_bytes(), DEFAULT_MODE, Durability::Volatile)
            .context("clock file")
    }

    /// The environment for a host's process, one variable per line.
    pub fn environment(&self, host: &str) -> String {
        let library = self.library.display();
        let file = self.file(host);

        // The "monotonic fix" ends every timed wait on a monotonic condition variable at once, so jemalloc's thread would spin.
        format!(
            "LD_PRELOAD={library}\n{TIMESTAMP_FILE_VAR}={}\nFAKETIME_CACHE_DURATION=1\nFAKETIME_DONT_FAKE_MONOTONIC=1\n\
             FAKETIME_FORCE_MONOTONIC_FIX=0\nFAKETIME_DONT_RESET=1\nNO_FAKE_STAT=1\n",
            file.display()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_fake_clock_from_environment() {
        assert!(uses_fake_clock(b"HOME=/\0FAKETIME_TIMESTAMP_FILE=/run/m1\0LANG=C\0"));
        assert!(!uses_fake_clock(b"HOME=/\0NO_FAKETIME_TIMESTAMP_FILE=x\0") && !uses_fake_clock(b""));
    }
}
