//! Computes the SHA-256 of a stream.

use sha2::{Digest as _, Sha256};
use std::io::{self, Read};

/// Hashes what is read through it.
pub(super) struct HashingReader<R> {
    pub inner: R,
    pub hash: Sha256,
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.hash.update(&buffer[..read]);
        Ok(read)
    }
}

/// Reads `stream` to its end. Returns its hash, which can be continued, and its length.
pub(super) fn hash_stream(stream: impl Read) -> io::Result<(Sha256, u64)> {
    let mut reader = HashingReader { inner: stream, hash: Sha256::new() };
    let length = io::copy(&mut reader, &mut io::sink())?;

    Ok((reader.hash, length))
}
