//! A kernel statistics file that stays open between reads, because opening costs several times as much as reading.

use nix::sys::resource::{Resource, getrlimit};
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::LazyLock;

/// With a lower `RLIMIT_NOFILE`, files are closed after each read: a container needs about ten.
const MIN_DESCRIPTOR_LIMIT: u64 = 65_536;

/// The kernel returns as many whole lines as fit in a page, so a shorter read is the last.
const SHORT_READ: usize = 2048;

static KEEP_OPEN: LazyLock<bool> =
    LazyLock::new(|| getrlimit(Resource::RLIMIT_NOFILE).is_ok_and(|(soft, _)| soft >= MIN_DESCRIPTOR_LIMIT));

/// The default has no path and cannot be read.
#[derive(Debug, Default)]
pub(super) struct CounterFile {
    path: Option<PathBuf>,
    file: Option<File>,
}

impl CounterFile {
    /// Does no I/O.
    pub(super) fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: Some(path.into()), file: None }
    }

    /// `None` if the file cannot be read.
    pub(super) fn read(&mut self) -> Option<String> {
        // The open file fails if its cgroup was removed, even if the cgroup has been created again.
        let (text, file) = match self.file.take().and_then(read_from_start) {
            Some(read) => read,
            None => read_from_start(File::open(self.path.as_ref()?).ok()?)?,
        };
        self.file = KEEP_OPEN.then_some(file);
        Some(text)
    }

    /// Reads a file that holds one number.
    pub(super) fn number(&mut self) -> Option<u64> {
        self.read()?.trim().parse().ok()
    }
}

fn read_from_start(file: File) -> Option<(String, File)> {
    let (mut bytes, mut chunk) = (Vec::new(), [0; 4096]);
    loop {
        let length = file.read_at(&mut chunk, bytes.len() as u64).ok()?;
        bytes.extend_from_slice(&chunk[..length]);
        if length < SHORT_READ {
            // An interface name may be any bytes.
            let text =
                String::from_utf8(bytes).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned());
            return Some((text, file));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_read_returns_the_whole_current_content() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("counter");
        let mut file = CounterFile::new(&path);
        assert_eq!(file.read(), None);
        for text in ["long\n".repeat(3000), "7\n".to_owned()] {
            std::fs::write(&path, &text).unwrap();
            assert_eq!(file.read(), Some(text));
        }
        assert_eq!(file.number(), Some(7));
        assert_eq!(CounterFile::default().read(), None);
    }
}
