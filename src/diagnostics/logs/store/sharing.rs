//! Two stores under one size limit. Each may take what the other leaves, and always half.

use super::Limits;
use std::fs::{self, DirEntry};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Default)]
pub(crate) struct Sharing {
    other_directory: OnceLock<PathBuf>,
    other_bytes: AtomicU64,
}

impl Sharing {
    pub(crate) fn share_with(&self, directory: PathBuf) {
        self.other_directory.get_or_init(|| directory);
    }

    /// Measures the other store, which another process writes. Blocks.
    pub(crate) fn measure(&self) {
        let Some(directory) = self.other_directory.get() else { return };
        let is_stream = |entry: &DirEntry| entry.file_name().to_string_lossy().parse::<u64>().is_ok();

        let files = entries(directory).filter(is_stream).flat_map(|stream| entries(&stream.path()));
        let bytes = files.filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum();

        self.other_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn own_limits(&self, shared: Limits) -> Limits {
        let taken = self.other_bytes.load(Ordering::Relaxed).min(shared.max_bytes / 2);
        Limits { max_bytes: shared.max_bytes - taken, ..shared }
    }
}

fn entries(directory: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_yields_only_what_the_other_uses_and_at_most_half() {
        let other = tempfile::tempdir().unwrap();
        fs::create_dir(other.path().join("0")).unwrap();

        let sharing = Sharing::default();
        sharing.share_with(other.path().to_owned());

        for (other_bytes, expected) in [(0, 100), (10, 90), (100, 50)] {
            fs::write(other.path().join("0/segment"), vec![0_u8; other_bytes]).unwrap();
            sharing.measure();

            assert_eq!(sharing.own_limits(Limits { max_bytes: 100, ..Limits::default() }).max_bytes, expected);
        }
    }
}
