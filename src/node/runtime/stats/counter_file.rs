//! A kernel statistics file that stays open between reads, because opening costs several times as much as reading.

use nix::sys::resource::{Resource, getrlimit};
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::LazyLock;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The kernel returns as many whole lines as fit in a page, so a shorter read is the last.
const SHORT_READ: usize = 2048;

/// A quarter of `RLIMIT_NOFILE`. A pod needs about a dozen; files beyond the budget are closed after each read.
static DESCRIPTORS: LazyLock<Semaphore> = LazyLock::new(|| {
    let limit = getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(soft, _)| soft / 4);
    Semaphore::new(usize::try_from(limit).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS))
});

/// The default has no path and cannot be read.
#[derive(Debug, Default)]
pub(super) struct CounterFile {
    path: Option<PathBuf>,
    open: Option<(File, SemaphorePermit<'static>)>,
}

impl CounterFile {
    /// Does no I/O.
    pub(super) fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: Some(path.into()), open: None }
    }

    /// `None` if the file cannot be read.
    pub(super) fn read(&mut self) -> Option<String> {
        // The open file fails if its cgroup was removed, even if the cgroup has been created again.
        if let Some(text) = self.open.as_ref().and_then(|(file, _)| read_from_start(file)) {
            return Some(text);
        }
        self.open = None;
        let file = File::open(self.path.as_ref()?).ok()?;
        let text = read_from_start(&file)?;
        self.open = DESCRIPTORS.try_acquire().ok().map(|permit| (file, permit));
        Some(text)
    }

    /// Reads a file that holds one number.
    pub(super) fn number(&mut self) -> Option<u64> {
        self.read()?.trim().parse().ok()
    }
}

fn read_from_start(file: &File) -> Option<String> {
    let mut bytes = Vec::new();
    let mut chunk = [0; 4096];

    loop {
        let length = file.read_at(&mut chunk, bytes.len() as u64).ok()?;
        bytes.extend_from_slice(&chunk[..length]);
        if length < SHORT_READ {
            // An interface name may be any bytes.
            let text =
                String::from_utf8(bytes).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned());
            return Some(text);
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
