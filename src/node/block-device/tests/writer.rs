//! Writes a file in which every block can be checked.

use nix::libc::O_DIRECT;
use raftsman_util::splitmix::SplitMix64;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

const BLOCK: usize = 4096;
const BLOCKS: usize = 1024;
const MAX_WRITE_BLOCKS: usize = 300;

pub struct CheckedWriter {
    path: PathBuf,
    file: File,
    random: SplitMix64,
    /// The file's content, as far as it has been synced.
    expected: Vec<u8>,
    /// What the last write was about to change, if it failed.
    uncertain: std::ops::Range<usize>,
    /// The distance of the buffer from a page boundary.
    misalignment: usize,
}

impl CheckedWriter {
    /// Seeds take turns: the page cache, direct I/O, and direct I/O from a buffer that is not aligned to a page.
    pub fn create(path: &Path, seed: u64) -> Self {
        let (flags, misalignment) = [(0, 0), (O_DIRECT, 0), (O_DIRECT, 512)][seed as usize % 3];
        let file = File::options().read(true).write(true).create_new(true).custom_flags(flags).open(path).unwrap();
        file.set_len((BLOCKS * BLOCK) as u64).unwrap();
        file.sync_all().unwrap();

        let expected = vec![0; BLOCKS * BLOCK];
        Self { path: path.to_owned(), file, random: SplitMix64::new(seed), expected, uncertain: 0..0, misalignment }
    }

    /// Writes and syncs a random range, and reads it back.
    pub fn step(&mut self) -> io::Result<()> {
        let longest = if self.random.below(4) == 0 { MAX_WRITE_BLOCKS } else { 2 };
        let length = (longest - self.random.below(longest as u64 / 2) as usize) * BLOCK;
        let offset = self.random.below((BLOCKS - length / BLOCK) as u64) as usize * BLOCK;

        let mut memory = vec![0_u8; length + 2 * BLOCK];
        let start = memory.as_ptr().align_offset(BLOCK) + self.misalignment;
        let buffer = &mut memory[start..start + length];
        for sector in buffer.chunks_mut(512) {
            sector[..8].copy_from_slice(&self.random.next_u64().to_le_bytes());
        }

        self.uncertain = offset..offset + length;
        self.file.write_all_at(buffer, offset as u64)?;
        self.file.sync_all()?;
        self.expected[std::mem::take(&mut self.uncertain)].copy_from_slice(buffer);

        buffer.copy_from_slice(&vec![0; length]);
        self.file.read_exact_at(buffer, offset as u64)?;
        assert!(*buffer == self.expected[offset..offset + length], "{length} bytes at {offset} differ");
        Ok(())
    }

    /// Closes the file, and returns a check of its synced content, for after the next mount.
    pub fn finish(self) -> impl Fn() + Send {
        let Self { path, expected, uncertain, .. } = self;

        move || {
            let actual = std::fs::read(&path).unwrap();
            assert!(actual[..uncertain.start] == expected[..uncertain.start], "{} differs", path.display());
            assert!(actual[uncertain.end..] == expected[uncertain.end..], "{} differs", path.display());
        }
    }
}
