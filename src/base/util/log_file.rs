//! Limits the size of a file that processes have open as their standard error.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Names the file that is a host's standard error, for a launcher that has no journal to limit it.
pub const STDERR_FILE_VARIABLE: &str = "RAFTSMAN_STDERR_FILE";

const MAX_BYTES: u64 = 8 << 20;
const BYTES_BETWEEN_CHECKS: usize = 256 << 10;

/// Moves the content of a long log to the same name with the extension `1`. Its writers hold the file open, so it is
/// truncated rather than renamed. Lines that others write between the two steps are lost. Blocks.
///
/// # Errors
///
/// If the file could not be copied or truncated.
pub fn rotate_if_long(log: &Path) -> io::Result<()> {
    if !fs::metadata(log).is_ok_and(|file| file.len() > MAX_BYTES) {
        return Ok(());
    }

    // A host with both roles has two processes, and the second must not replace the copy with the emptied log.
    let file = File::options().write(true).open(log)?;
    match file.try_lock() {
        Ok(()) if file.metadata()?.len() > MAX_BYTES => {}
        Ok(()) | Err(TryLockError::WouldBlock) => return Ok(()),
        Err(TryLockError::Error(error)) => return Err(error),
    }

    // On a full disk the copy fails, and the log must shrink all the more.
    let copied = fs::copy(log, log.with_extension("1"));
    file.set_len(0)?;

    copied.and(Ok(()))
}

/// Rotates the file that its inner writer appends to.
pub struct RotatingWriter<W> {
    inner: W,
    path: PathBuf,
    bytes_until_check: usize,
}

impl<W> RotatingWriter<W> {
    /// The first write checks the size, so that short-lived writers cannot add up to more than the limit.
    pub fn new(inner: W, path: PathBuf) -> Self {
        Self { inner, path, bytes_until_check: 0 }
    }
}

impl<W: Write> Write for RotatingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.bytes_until_check == 0 {
            self.bytes_until_check = BYTES_BETWEEN_CHECKS;
            if let Err(error) = rotate_if_long(&self.path) {
                // Not through `tracing`, which is the caller.
                writeln!(self.inner, "failed to rotate {}: {error}", self.path.display())?;
            }
        }

        let written = self.inner.write(bytes)?;
        self.bytes_until_check = self.bytes_until_check.saturating_sub(written);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(log: &Path) -> File {
        File::options().create(true).append(true).open(log).unwrap()
    }

    #[test]
    fn a_long_log_is_rotated_while_its_writer_keeps_it_open() {
        let directory = tempfile::tempdir().unwrap();
        let [log, previous] = ["log", "log.1"].map(|name| directory.path().join(name));
        rotate_if_long(&log).unwrap();

        let mut stderr = open(&log);
        stderr.set_len(MAX_BYTES).unwrap();
        rotate_if_long(&log).unwrap();
        assert!(!previous.exists());

        stderr.write_all(b"old").unwrap();
        stderr.lock().unwrap();
        rotate_if_long(&log).unwrap();
        assert!(!previous.exists(), "another process is rotating it");

        stderr.unlock().unwrap();
        rotate_if_long(&log).unwrap();
        stderr.write_all(b"new").unwrap();

        assert_eq!(fs::read(&log).unwrap(), b"new");
        assert!(fs::read(&previous).unwrap().ends_with(b"old"));
    }

    #[test]
    fn a_writer_rotates_its_file_and_loses_no_line() {
        let line = [b'x'; 1024];
        let lines = 9 * 1024;

        for lines_per_writer in [lines, 3] {
            let directory = tempfile::tempdir().unwrap();
            let [log, previous] = ["log", "log.1"].map(|name| directory.path().join(name));

            for _ in 0..lines / lines_per_writer {
                let mut writer = RotatingWriter::new(open(&log), log.clone());
                for _ in 0..lines_per_writer {
                    writer.write_all(&line).unwrap();
                }
            }

            let [current, rotated] = [log, previous].map(|path| fs::read(path).unwrap().len());
            assert!(current <= 1 << 20, "{current}");
            assert_eq!(current + rotated, lines * line.len());
        }
    }
}
