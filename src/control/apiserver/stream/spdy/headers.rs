//! SPDY header blocks. All blocks in one direction form a single zlib stream.

use super::dictionary::dictionary;
use miniz_oxide::inflate::TINFLStatus;
use miniz_oxide::inflate::core::{DecompressorOxide, decompress, inflate_flags::TINFL_FLAG_HAS_MORE_INPUT};
use std::collections::HashMap;
use std::io;

/// The size of zlib's sliding window.
const WINDOW_SIZE: usize = 32 * 1024;
/// Maximum decompressed size of one header block.
const MAX_BLOCK_BYTES: usize = 64 * 1024;

fn invalid(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("SPDY headers: {message}"))
}

pub(crate) struct HeaderDecoder {
    state: Box<DecompressorOxide>,
    window: Vec<u8>,
    at: usize,
    started: bool,
}

impl HeaderDecoder {
    pub fn new() -> Self {
        // The inflater accepts matches only into its own output, so the dictionary passes through it as a stored block.
        let dictionary = dictionary();
        let length = dictionary.len() as u16;
        let block = [&[0][..], &length.to_le_bytes(), &(!length).to_le_bytes(), &dictionary].concat();

        let mut state = Box::<DecompressorOxide>::default();
        let mut window = vec![0; WINDOW_SIZE];
        let (_, _, at) = decompress(&mut state, &block, &mut window, 0, TINFL_FLAG_HAS_MORE_INPUT);

        Self { state, window, at, started: false }
    }

    /// Decompresses and parses a header block.
    ///
    /// # Errors
    ///
    /// The block is truncated, corrupt or too long.
    pub fn read(&mut self, mut block: &[u8]) -> io::Result<HashMap<String, String>> {
        if !std::mem::replace(&mut self.started, true) {
            // Skip the two-byte zlib header and, if its FDICT flag is set, the dictionary's checksum.
            let dictionary = block.get(1).is_some_and(|flags| flags & 0x20 != 0);
            block = block.get(if dictionary { 6 } else { 2 }..).ok_or_else(|| invalid("truncated"))?;
        }

        let mut plain = Vec::new();
        loop {
            let (status, read, written) =
                decompress(&mut self.state, block, &mut self.window, self.at, TINFL_FLAG_HAS_MORE_INPUT);
            plain.extend_from_slice(self.window.get(self.at..self.at + written).unwrap_or_default());
            self.at = (self.at + written) % WINDOW_SIZE;
            block = block.get(read..).unwrap_or_default();

            if plain.len() > MAX_BLOCK_BYTES {
                return Err(invalid("too long"));
            }
            match status {
                TINFLStatus::HasMoreOutput => {}
                TINFLStatus::NeedsMoreInput | TINFLStatus::Done => return parse(&plain),
                _ => return Err(invalid("corrupt")),
            }
        }
    }
}

fn parse(mut plain: &[u8]) -> io::Result<HashMap<String, String>> {
    let number = |from: &mut &[u8]| -> io::Result<usize> {
        let (bytes, rest) = from.split_first_chunk::<4>().ok_or_else(|| invalid("truncated"))?;
        *from = rest;
        usize::try_from(u32::from_be_bytes(*bytes)).map_err(io::Error::other)
    };

    let count = number(&mut plain)?;
    let mut headers = HashMap::new();
    for _ in 0..count {
        let mut text = || -> io::Result<String> {
            let length = number(&mut plain)?;
            let (text, rest) = plain.split_at_checked(length).ok_or_else(|| invalid("truncated"))?;
            plain = rest;
            Ok(String::from_utf8_lossy(text).into_owned())
        };
        let name = text()?.to_ascii_lowercase();
        headers.insert(name, text()?);
    }

    Ok(headers)
}

/// Encodes an empty header block, the only kind that the server sends. It is a stored deflate block, since four bytes
/// do not compress. An empty stored block follows as a sync flush.
pub(super) fn empty_block(first: bool) -> Vec<u8> {
    let mut out = if first { vec![0x78, 0x01] } else { Vec::new() };
    out.extend([0, 4, 0, 0xfb, 0xff, 0, 0, 0, 0]);
    out.extend([0, 0, 0, 0xff, 0xff]);
    out
}
